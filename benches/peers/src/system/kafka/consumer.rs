//! A consumer of the only partition.
//!
//! Like the Java consumer, it checks the checksum of every batch, and sends the next fetch before
//! it decodes the records of the previous one. It also checks that the offsets have no gaps.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::{Buf, Bytes};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FindCoordinatorRequest, GroupId, ListOffsetsRequest,
    OffsetCommitRequest, TopicName,
};
use kafka_protocol::records::RecordBatchDecoder;
use tokio::task::JoinHandle;

use super::wire::{Connection, check, only};
use crate::wait::{PATIENCE, RETRY_PAUSE};

/// The size of a response (`max.partition.fetch.bytes`). This is the default.
const FETCH_BYTES: i32 = 1 << 20;
/// A broker responds as soon as it has a record, or after this time (`fetch.max.wait.ms`).
const FETCH_WAIT_MS: i32 = 500;

const GROUP: &str = "compare";
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The replica id of a client.
const CLIENT: BrokerId = BrokerId(-1);
/// The timestamp that selects the end of a partition.
const LATEST: i64 = -1;

/// Positions in the header of a record batch. Its length counts the bytes after that field.
const BATCH_LENGTH_AT: usize = 8;
const BATCH_LENGTH_END: usize = 12;
const BATCH_RECORD_COUNT_AT: usize = 57;

/// A consumer. It always has a fetch from `offset` in flight.
pub(super) struct Consumer {
    port: u16,
    connection: Connection,
    topic: TopicName,
    offset: i64,
}

impl Consumer {
    pub(super) async fn from_start(port: u16, topic: TopicName) -> anyhow::Result<Self> {
        Self::open(port, topic, 0).await
    }

    pub(super) async fn from_end(port: u16, topic: TopicName) -> anyhow::Result<Self> {
        let end = end_offset(&mut Connection::open(port).await?, &topic).await?;
        Self::open(port, topic, end).await
    }

    async fn open(port: u16, topic: TopicName, offset: i64) -> anyhow::Result<Self> {
        let mut this = Self {
            port,
            connection: Connection::open(port).await?,
            topic,
            offset,
        };
        this.fetch().await?;
        Ok(this)
    }

    async fn fetch(&mut self) -> anyhow::Result<()> {
        let partition = FetchPartition::default()
            .with_fetch_offset(self.offset)
            .with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default()
            .with_topic(self.topic.clone())
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id(CLIENT)
            .with_min_bytes(1)
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_topics(vec![topic]);
        self.connection.send(&request).await
    }

    /// Returns the values of the next records. There are none at the end of the partition.
    pub(super) async fn poll(&mut self) -> anyhow::Result<Vec<Bytes>> {
        let response = self.connection.receive::<FetchRequest>().await?;
        check(response.error_code)?;
        let partition = only(only(response.responses)?.partitions)?;
        check(partition.error_code)?;

        // The broker prepares the next response while this one is decoded.
        let mut batches = partition.records.unwrap_or_default();
        let count = retain_whole_batches(&mut batches)?;
        let mut expected = self.offset;
        self.offset += i64::try_from(count)?;
        self.fetch().await?;

        let mut values = Vec::with_capacity(count);
        while batches.has_remaining() {
            for record in RecordBatchDecoder::decode(&mut batches)?.records {
                let offset = record.offset;
                ensure!(offset == expected, "got offset {offset}, not {expected}");
                expected += 1;
                values.push(record.value.context("a record without a value")?);
            }
        }
        Ok(values)
    }

    /// Returns the values of all further records.
    pub(super) fn into_stream(self) -> BoxStream<'static, anyhow::Result<Bytes>> {
        let pages = stream::try_unfold(self, async |mut consumer| {
            let values = consumer.poll().await?;
            anyhow::Ok(Some((stream::iter(values).map(anyhow::Ok), consumer)))
        });
        pages.try_flatten().boxed()
    }

    /// Like [`Consumer::into_stream`], and commits the offset for a group in the background, as
    /// `enable.auto.commit` does.
    pub(super) async fn into_committing_stream(
        self,
    ) -> anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>> {
        // The first request of a group creates the topic for offsets, which takes a while.
        let deadline = Instant::now() + PATIENCE;
        let connection = loop {
            let topic = self.topic.clone();
            let offset = self.offset;
            let port = self.port;
            let attempt = async { commit(coordinator(port).await?, topic, offset).await };
            match attempt.await {
                Ok(connection) => break connection,
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        };
        let member = Member {
            consumer: self,
            commit: tokio::spawn(async { Ok(connection) }),
            committed: Instant::now(),
        };
        let pages = stream::try_unfold(member, async |mut member| {
            let values = member.poll().await?;
            anyhow::Ok(Some((stream::iter(values).map(anyhow::Ok), member)))
        });
        Ok(pages.try_flatten().boxed())
    }
}

/// The only member of a group.
struct Member {
    consumer: Consumer,
    /// The last commit, which returns the connection to the coordinator.
    commit: JoinHandle<anyhow::Result<Connection>>,
    committed: Instant,
}

impl Member {
    async fn poll(&mut self) -> anyhow::Result<Vec<Bytes>> {
        if self.committed.elapsed() >= COMMIT_INTERVAL && self.commit.is_finished() {
            let connection = (&mut self.commit).await??;
            let topic = self.consumer.topic.clone();
            self.commit = tokio::spawn(commit(connection, topic, self.consumer.offset));
            self.committed = Instant::now();
        }
        self.consumer.poll().await
    }
}

/// Connects to the group's coordinator.
async fn coordinator(port: u16) -> anyhow::Result<Connection> {
    let request = FindCoordinatorRequest::default().with_key(GROUP.into());
    let found = Connection::open(port).await?.call(&request).await?;
    check(found.error_code)?;
    Connection::open(u16::try_from(found.port)?).await
}

/// Commits the group's offset, and returns the connection for the next commit.
async fn commit(
    mut coordinator: Connection,
    topic: TopicName,
    offset: i64,
) -> anyhow::Result<Connection> {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic)
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(GROUP.into()))
        .with_topics(vec![topic]);
    let response = coordinator.call(&request).await?;
    check(only(only(response.topics)?.partitions)?.error_code).context("a commit failed")?;
    Ok(coordinator)
}

/// Returns the offset after the last committed record.
pub(super) async fn end_offset(leader: &mut Connection, topic: &TopicName) -> anyhow::Result<i64> {
    let partition = ListOffsetsPartition::default().with_timestamp(LATEST);
    let topic = ListOffsetsTopic::default()
        .with_name(topic.clone())
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(CLIENT)
        .with_topics(vec![topic]);
    let partition = only(only(leader.call(&request).await?.topics)?.partitions)?;
    check(partition.error_code)?;
    Ok(partition.offset)
}

/// Removes the last batch if the size limit of the fetch has cut it off. Returns the number of
/// records that remain.
fn retain_whole_batches(batches: &mut Bytes) -> anyhow::Result<usize> {
    let mut end = 0;
    let mut records = 0;
    while let Some(length) = field(&batches[end..], BATCH_LENGTH_AT) {
        let Some(batch) = batches.get(end..end + BATCH_LENGTH_END + length) else {
            break;
        };
        records += field(batch, BATCH_RECORD_COUNT_AT).context("a batch without a header")?;
        end += batch.len();
    }
    batches.truncate(end);
    Ok(records)
}

/// Returns a field of four bytes, or none if the batch ends before it.
fn field(batch: &[u8], at: usize) -> Option<usize> {
    let bytes = batch.get(at..)?.first_chunk()?;
    usize::try_from(u32::from_be_bytes(*bytes)).ok()
}

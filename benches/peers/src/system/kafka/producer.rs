//! A producer with `acks=all` that sends all waiting appends as one record batch.
//!
//! It does not wait for further appends (`linger.ms=0`). It has one request in flight, because a
//! broker starts the next request of a connection only after it has responded to the previous one.
//! An append is never split between batches, so it is atomic.

use std::time::SystemTime;

use anyhow::{Context, anyhow};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Record,
    RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use tokio::sync::{mpsc, oneshot};

use super::wire::{Connection, TIMEOUT_MS, check, only};
use crate::system::Event;

/// A batch with this much event data takes no further append. Brokers accept 1 MiB.
const BATCH_BYTES: usize = 512 << 10;

const ACKS_ALL: i16 = -1;

/// A handle of the producer's task, which ends when all handles are dropped.
#[derive(Clone)]
pub(super) struct Producer {
    appends: mpsc::Sender<Append>,
}

struct Append {
    key: Bytes,
    values: Vec<Bytes>,
    /// Receives the offset after the last record.
    reply: oneshot::Sender<anyhow::Result<i64>>,
}

impl Producer {
    /// Connects to the leader, for this many clients.
    pub(super) async fn connect(
        port: u16,
        topic: TopicName,
        clients: usize,
    ) -> anyhow::Result<Self> {
        let connection = Connection::open(port).await?;
        let (appends, waiting) = mpsc::channel(clients);
        tokio::spawn(run(connection, topic, waiting));
        Ok(Self { appends })
    }

    /// Returns the offset after these events, when all replicas that are in sync have them.
    pub(super) async fn send(&self, stream: &str, events: &[Event]) -> anyhow::Result<i64> {
        let (reply, acknowledged) = oneshot::channel();
        let append = Append {
            key: Bytes::copy_from_slice(stream.as_bytes()),
            values: events.iter().map(|event| event.data.clone()).collect(),
            reply,
        };
        let sent = self.appends.send(append).await;
        sent.map_err(|_| anyhow!("the producer has ended"))?;
        acknowledged.await.context("the producer has ended")?
    }
}

async fn run(mut connection: Connection, topic: TopicName, mut waiting: mpsc::Receiver<Append>) {
    while let Some(first) = waiting.recv().await {
        // Clients whose appends were just acknowledged can still join this batch.
        tokio::task::yield_now().await;
        let mut bytes = first.bytes();
        let mut batch = vec![first];
        while bytes < BATCH_BYTES
            && let Ok(append) = waiting.try_recv()
        {
            bytes += append.bytes();
            batch.push(append);
        }

        let mut result = produce(&mut connection, &topic, &batch).await;
        for append in batch {
            let reply = match &mut result {
                Ok(offset) => {
                    *offset += append.values.len() as i64;
                    Ok(*offset)
                }
                Err(error) => Err(anyhow!("an append failed: {error:#}")),
            };
            // The worker may have been stopped by another one's error.
            let _ = append.reply.send(reply);
        }
    }
}

impl Append {
    fn bytes(&self) -> usize {
        self.values.iter().map(Bytes::len).sum()
    }
}

/// Sends one batch, and returns the offset of its first record.
async fn produce(
    connection: &mut Connection,
    topic: &TopicName,
    batch: &[Append],
) -> anyhow::Result<i64> {
    let partition = PartitionProduceData::default().with_records(Some(encode(batch)?));
    let topic = TopicProduceData::default()
        .with_name(topic.clone())
        .with_partition_data(vec![partition]);
    let request = ProduceRequest::default()
        .with_acks(ACKS_ALL)
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_data(vec![topic]);
    let response = connection.call(&request).await?;
    let partition = only(only(response.responses)?.partition_responses)?;
    check(partition.error_code)?;
    Ok(partition.base_offset)
}

fn encode(batch: &[Append]) -> anyhow::Result<Bytes> {
    let timestamp = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut records = Vec::new();
    for append in batch {
        for value in &append.values {
            let number = i32::try_from(records.len())?;
            records.push(Record {
                transactional: false,
                control: false,
                delete_horizon: false,
                partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
                producer_id: NO_PRODUCER_ID,
                producer_epoch: NO_PRODUCER_EPOCH,
                timestamp_type: TimestampType::Creation,
                offset: number.into(),
                // The encoder starts a new batch unless offsets and sequences advance together.
                sequence: NO_SEQUENCE + number,
                timestamp,
                key: Some(append.key.clone()),
                value: Some(value.clone()),
                headers: Default::default(),
            });
        }
    }
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let data_bytes: usize = batch.iter().map(Append::bytes).sum();
    let mut encoded = BytesMut::with_capacity(2 * data_bytes);
    RecordBatchEncoder::encode(&mut encoded, &records, &options)?;
    Ok(encoded.freeze())
}

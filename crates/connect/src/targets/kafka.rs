//! Kafka: records and checkpoint in one transaction.
//!
//! A new producer with the connector's transactional id fences the previous one, and ends its transaction. Only
//! then is the checkpoint read. Each connector has its own topic for checkpoints: in a shared one, the open
//! transaction of another connector would hide the latest checkpoint.

use std::time::Duration;

use annals_client::connectors::ConnectorMark;
use async_trait::async_trait;
use krafka::admin::{ConfigResource, DescribeConfigsOptions, NewTopic};
use krafka::producer::TransactionalProducer;
use krafka::{Kafka, Record};

use super::SinkTarget;
use crate::access::ConnectorAccess;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::{EraseMessage, KafkaSettings, MessageShape};
use crate::fault::{ConnectorFault, Result, unreachable};
use crate::kafka::{self, fault};
use crate::mapping::{KAFKA_HEADER_NAMES, Outbound, OutboundKind};
use crate::progress::ConnectorProgress;

/// The library requires this to be above the request timeout of 30 s, and below the transaction timeout.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(45);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const CLEANUP_POLICY: &str = "cleanup.policy";
const BATCH_BYTES: usize = 256 * 1024;

pub(super) struct KafkaTarget<'a> {
    kafka: Kafka,
    topic: &'a str,
    /// True if `on_erase` writes tombstones.
    has_tombstones: bool,
    /// `None` until the takeover, because creating it fences the current owner.
    producer: Option<TransactionalProducer>,
}

pub(super) async fn connect<'a>(
    settings: &'a KafkaSettings,
    shape: &MessageShape,
    access: &ConnectorAccess,
) -> Result<KafkaTarget<'a>> {
    Ok(KafkaTarget {
        kafka: kafka::connect(settings, access).await?,
        topic: &settings.topic,
        has_tombstones: matches!(shape.on_erase, Some(EraseMessage::Tombstone)),
        producer: None,
    })
}

#[async_trait]
impl SinkTarget for KafkaTarget<'_> {
    async fn check(&self, _: &[Outbound]) -> Result<Vec<String>> {
        if self.has_tombstones {
            self.check_is_compacted().await?;
        }
        Ok(Vec::new())
    }

    async fn take_over(
        &mut self,
        initial: &TargetCheckpoint,
        _: bool,
        _: &ConnectorProgress,
    ) -> Result<Option<ConnectorMark>> {
        let topic = checkpoint_topic(initial);
        if kafka::partitions(&self.kafka, &topic).await.is_err() {
            self.create_checkpoint_topic(&topic).await?;
        }

        // Fence the previous producer.
        let producer = self
            .kafka
            .producer()
            .delivery_timeout(DELIVERY_TIMEOUT)
            .transaction_timeout(TRANSACTION_TIMEOUT)
            .batch_size(BATCH_BYTES)
            .metrics_push(false)
            .build_transactional(format!("annals-{}", initial.connector));
        self.producer = Some(producer.await.map_err(fault)?);

        // The checkpoint can no longer change.
        let mark = match self.latest_checkpoint(&topic).await? {
            Some(stored) => initial.resume_mark(&stored)?,
            None => initial.mark,
        };
        Ok(Some(mark))
    }

    async fn write(
        &mut self,
        events: &[Outbound],
        initial: &TargetCheckpoint,
        _: &ConnectorProgress,
    ) -> Result<()> {
        let producer = self
            .producer
            .as_ref()
            .expect("a sink takes over before it writes");

        if events[0].kind == OutboundKind::Tombstone {
            self.check_is_compacted().await?;
        }

        // The checkpoint is the last record of the transaction.
        let mut records = Vec::with_capacity(events.len() + 1);
        for outbound in events {
            let mut record =
                Record::new(self.topic, outbound.body.clone()).key(outbound.key.clone());
            if outbound.kind == OutboundKind::Tombstone {
                record = record.without_value();
            }
            record.headers.reserve_exact(KAFKA_HEADER_NAMES.len());
            for (name, value) in outbound.headers(KAFKA_HEADER_NAMES) {
                record = record.header(name, outbound.header_lines.slice_ref(value.as_bytes()));
            }
            records.push(record);
        }
        let checkpoint = initial.encode_at(super::last_mark(events));
        let checkpoint = Record::new(checkpoint_topic(initial), checkpoint);
        records.push(checkpoint.key("checkpoint").partition(0));

        producer.begin().map_err(fault)?;
        match send(producer, records).await {
            Ok(()) => producer.commit().await.map_err(unreachable),
            Err(rejection @ ConnectorFault::Rejected(_)) => {
                // The producer is used again after a rejection, so its transaction must end.
                producer.abort().await.map_err(unreachable)?;
                Err(rejection)
            }
            // The next takeover aborts the transaction.
            Err(other) => Err(other),
        }
    }
}

impl KafkaTarget<'_> {
    /// Fails unless the topic is compacted. In any other topic, a tombstone removes nothing.
    async fn check_is_compacted(&self) -> Result<()> {
        let options =
            DescribeConfigsOptions::default().config_names(vec![CLEANUP_POLICY.to_owned()]);
        let described = self
            .kafka
            .admin()
            .describe_configs([ConfigResource::topic(self.topic)], options)
            .await
            .map_err(fault)?;
        for entries in described.into_values() {
            for entry in entries.map_err(fault)? {
                let value = entry.value.unwrap_or_default();
                if entry.name == CLEANUP_POLICY
                    && value.split(',').any(|policy| policy.trim() == "compact")
                {
                    return Ok(());
                }
            }
        }
        Err(ConnectorFault::Misconfigured(format!(
            "tombstones remove nothing from the topic {}: set {CLEANUP_POLICY}=compact, or use on_erase = \"message\"",
            self.topic
        )))
    }

    /// Creates a compacted topic with one partition and the broker's default replication factor.
    async fn create_checkpoint_topic(&self, name: &str) -> Result<()> {
        let topic = NewTopic::new(name, 1, -1)
            .map_err(fault)?
            .with_config(CLEANUP_POLICY, "compact");
        let results = self
            .kafka
            .admin()
            .create_topics([topic], Default::default())
            .await
            .map_err(fault)?;
        for (_, result) in results {
            result.map_err(fault)?;
        }
        Ok(())
    }

    /// Returns the last committed checkpoint. The last transactions may have been aborted, so it reads increasingly
    /// long suffixes of the topic until it finds one.
    async fn latest_checkpoint(&self, topic: &str) -> Result<Option<TargetCheckpoint>> {
        let (first, end) = kafka::watermarks(&self.kafka, topic, 0).await?;
        let mut from = end;
        let mut latest = None;
        while latest.is_none() && from > first {
            let suffix_length = 16 * (end - from + 1);
            from = (end - suffix_length).max(first);

            let consumer = kafka::consumer(&self.kafka, topic, vec![(0, from)]).await?;
            while consumer
                .position(topic, 0)
                .await
                .is_none_or(|next| next < end)
            {
                let mut records = consumer.poll(POLL_TIMEOUT).await.map_err(fault)?;
                latest = records.pop().or(latest);
            }
            consumer.close().await.map_err(fault)?;
        }

        match latest.and_then(|record| record.value) {
            Some(json) => Ok(Some(TargetCheckpoint::decode(&json)?)),
            None => Ok(None),
        }
    }
}

/// Sends records in the open transaction, and waits for all acknowledgements. A rejection takes precedence over other
/// errors, which may only be its consequence.
async fn send(producer: &TransactionalProducer, records: Vec<Record>) -> Result<()> {
    let mut deliveries = Vec::new();
    let mut errors = Vec::new();
    for record in records {
        match producer.enqueue(record).await {
            Ok(delivery) => deliveries.push(delivery),
            Err(error) => {
                errors.push(error);
                break;
            }
        }
    }
    errors.extend(producer.flush().await.err());
    for delivery in deliveries {
        errors.extend(delivery.await.err());
    }

    let faults: Vec<_> = errors.into_iter().map(kafka::record_fault).collect();
    let rejection = faults
        .iter()
        .find(|fault| matches!(fault, ConnectorFault::Rejected(_)));
    match rejection.or(faults.first()) {
        Some(fault) => Err(fault.clone()),
        None => Ok(()),
    }
}

fn checkpoint_topic(initial: &TargetCheckpoint) -> String {
    format!("annals.checkpoint.{}", initial.connector)
}

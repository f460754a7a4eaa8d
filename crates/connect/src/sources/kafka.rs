//! Appends the records of a Kafka topic to streams, exactly once.
//!
//! The events and the offsets after them are one atomic append, which expects the revision of the previous offsets.
//! That also fences a worker that was replaced. No offsets are committed to Kafka.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use annals_client::connectors::{self, ConnectorEntry};
use annals_client::{ErrorCode, Expected, NewEvent, StreamAppend};
use bytes::Bytes;
use jaq_json::Val;
use krafka::consumer::Consumer;
use krafka::{ConsumerRecord, Kafka};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::bisection::{Bisection, Verdict};
use crate::definition::{ConnectorDefinition, KafkaSourceSettings, KafkaTombstones, StreamsTarget};
use crate::expression::{self, JqInput};
use crate::fault::{ConnectorFault, RejectionReason, Result};
use crate::kafka::{self, fault};
use crate::metrics::METRICS;
use crate::parking::ParkingRule;
use crate::progress::ConnectorProgress;
use crate::state::Transition;

const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which new partitions are discovered. That also detects a broker that has stopped responding.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum size of the values in one append. A larger record is parked without its value.
const APPEND_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The checkpoint of a source, as it is stored in the log.
#[derive(Clone, Default, Serialize, Deserialize)]
struct SourceOffsets {
    generation: u64,
    version: u64,
    topic: String,
    /// The next offset of each partition.
    next: BTreeMap<i32, i64>,
}

impl SourceOffsets {
    /// Returns the offsets at which a version of the connector resumes, given these stored ones.
    fn resume(self, entry: &ConnectorEntry, topic: &str) -> Result<Self> {
        if self.version > entry.version {
            let reason = "a worker with a newer definition has taken over";
            return Err(ConnectorFault::Unreachable(reason.to_owned()));
        }
        // A reset or a change of the topic invalidates the offsets.
        let are_valid = self.generation == entry.generation && self.topic == topic;
        Ok(SourceOffsets {
            generation: entry.generation,
            version: entry.version,
            topic: topic.to_owned(),
            next: if are_valid {
                self.next
            } else {
                BTreeMap::new()
            },
        })
    }
}

struct KafkaSource<'a> {
    progress: &'a ConnectorProgress,
    settings: &'a KafkaSourceSettings,
    target: &'a StreamsTarget,
    parking: ParkingRule<'a>,
    offsets: SourceOffsets,
    /// The revision of the stream of offsets that the next append expects.
    expected: Expected,
}

/// Runs until it fails. It is safe to cancel at any time.
pub(crate) async fn run(
    progress: &ConnectorProgress,
    definition: &ConnectorDefinition,
    entry: &ConnectorEntry,
    settings: &KafkaSourceSettings,
    target: &StreamsTarget,
) -> Result<()> {
    let watchdog = &progress.watchdog;
    let topic = &settings.kafka.topic;
    let kafka = watchdog
        .watch(kafka::connect(&settings.kafka, &definition.access))
        .await?;

    // Recover the offsets from the log.
    let stream = connectors::offsets(&progress.name);
    let (expected, stored): (_, SourceOffsets) =
        progress.client.connectors().latest(&stream).await?;
    let mut source = KafkaSource {
        progress,
        settings,
        target,
        parking: ParkingRule::new(definition, entry),
        offsets: stored.resume(entry, topic)?,
        expected,
    };

    // Alternate between discovering partitions and reading. A new partition needs a new consumer.
    let starts_at_end = entry.after > 0;
    let mut current = None;
    loop {
        let has_new_partitions = watchdog
            .watch(source.discover_partitions(&kafka, starts_at_end))
            .await?;
        let consumer = match current.take() {
            Some(consumer) if !has_new_partitions => consumer,
            _ => {
                let offsets = Vec::from_iter(source.offsets.next.clone());
                watchdog
                    .watch(kafka::consumer(&kafka, topic, offsets))
                    .await?
            }
        };
        source.read_for(&consumer, DISCOVERY_INTERVAL).await?;
        source.commit_consumer_positions(&consumer).await?;
        current = Some(consumer);
    }
}

impl KafkaSource<'_> {
    /// Stores an initial offset for each partition that has none. Returns true if there was such a partition.
    async fn discover_partitions(&mut self, kafka: &Kafka, starts_at_end: bool) -> Result<bool> {
        let topic = &self.settings.kafka.topic;
        let known = self.offsets.next.len();

        // A partition that is added later has only new records, so it is always read from its start.
        let skips_existing = starts_at_end && known == 0;
        for partition in kafka::partitions(kafka, topic).await? {
            if let Entry::Vacant(next) = self.offsets.next.entry(partition) {
                let (first, end) = kafka::watermarks(kafka, topic, partition).await?;
                next.insert(if skips_existing { end } else { first });
            }
        }

        let has_new_partitions = self.offsets.next.len() > known;
        if has_new_partitions {
            self.commit(&[], Vec::new()).await?;
        }
        Ok(has_new_partitions)
    }

    /// Polls and appends records for at least the given time.
    async fn read_for(&mut self, consumer: &Consumer, duration: Duration) -> Result<()> {
        let progress = self.progress;
        let started = Instant::now();
        while started.elapsed() < duration {
            let polling = async { consumer.poll(POLL_TIMEOUT).await.map_err(fault) };
            let records = progress.watchdog.watch(polling).await?;
            let oldest = records
                .first()
                .and_then(|first| first.timestamp.try_into().ok());
            progress.apply(Transition::OldestPending(oldest));

            self.append_or_park(&records).await?;
            progress.apply(Transition::Running);

            let partitions = consumer.lag().await;
            let lag: u64 = partitions
                .values()
                .filter_map(|partition| partition.lag)
                .sum();
            METRICS
                .lag_events
                .with_label_values(&[&progress.name])
                .set(lag as f64);
        }
        Ok(())
    }

    /// Moves the offsets past transaction markers, which the consumer skips. Otherwise Kafka's retention could remove
    /// a stored offset although no record was missed.
    async fn commit_consumer_positions(&mut self, consumer: &Consumer) -> Result<()> {
        let mut has_moved = false;
        for (partition, next) in &mut self.offsets.next {
            let position = consumer
                .position(&self.settings.kafka.topic, *partition)
                .await
                .unwrap_or(0);
            if position > *next {
                *next = position;
                has_moved = true;
            }
        }
        if has_moved {
            self.commit(&[], Vec::new()).await?;
        }
        Ok(())
    }

    /// Appends or parks every record, in order.
    async fn append_or_park(&mut self, records: &[ConsumerRecord]) -> Result<()> {
        // The rejection of a record is permanent, so it gets one attempt.
        let mut bisection = Bisection::new([records], 1);
        while let Some(part) = bisection.next_part() {
            match self.append(part.items).await {
                Ok(()) => {}
                Err(ConnectorFault::Rejected(reason)) => {
                    if let Verdict::Isolated(record) = bisection.rejected(part) {
                        self.park(record, &reason).await?;
                    }
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    /// Appends all of the records, or none of them.
    async fn append(&mut self, records: &[ConsumerRecord]) -> Result<()> {
        // An oversized batch is split like any rejected one, so only a single record is ever parked for this reason.
        let bytes: usize = records
            .iter()
            .filter_map(ConsumerRecord::serialized_value_size)
            .sum();
        if bytes > APPEND_BYTES_MAX {
            let reason = format!("the record has more than {APPEND_BYTES_MAX} bytes");
            return Err(ConnectorFault::Rejected(RejectionReason::plain(reason)));
        }

        let keeps_tombstones = self.settings.reading.tombstones == KafkaTombstones::Event;
        let mut events = Vec::with_capacity(records.len());
        for record in records {
            if keeps_tombstones || !record.is_tombstone() {
                let mapped = self.map(record).map_err(RejectionReason::of_expression);
                events.push(mapped.map_err(ConnectorFault::Rejected)?);
            }
        }

        let written = events.len();
        let filtered = records.len() - written;
        self.commit(records, events).await?;

        let labels = [self.progress.name.as_str()];
        METRICS
            .written
            .with_label_values(&labels)
            .inc_by(written as u64);
        METRICS
            .filtered
            .with_label_values(&labels)
            .inc_by(filtered as u64);
        Ok(())
    }

    /// Parks a record with its value, and moves the offset past it, atomically.
    async fn park(&mut self, record: &ConsumerRecord, reason: &RejectionReason) -> Result<()> {
        let origin = origin(record);
        self.parking.admit(&origin, reason, Instant::now())?;

        let value = match &record.value {
            Some(value) if value.len() <= APPEND_BYTES_MAX => value.clone(),
            _ => Bytes::new(),
        };
        let id = self.parking.event_id(&origin);
        let metadata = json!({ "origin": origin, "key": record.key_str() });
        let event = self
            .parking
            .record(id, "ParkedRecord", value, metadata, reason);
        let stream = connectors::parked(&self.progress.name);

        self.commit(std::slice::from_ref(record), vec![(stream, event)])
            .await?;
        self.parking.observe(&origin, reason);
        Ok(())
    }

    /// Atomically appends `events`, each to its stream, and the offsets after `records`.
    async fn commit(
        &mut self,
        records: &[ConsumerRecord],
        events: Vec<(String, NewEvent)>,
    ) -> Result<()> {
        let mut offsets = self.offsets.clone();
        for record in records {
            offsets.next.insert(record.partition, record.offset + 1);
        }

        // Only the offsets have an expected revision. If it does not match, nothing is appended.
        let mut appends = Vec::with_capacity(events.len() + 1);
        for (stream, event) in events {
            appends.push(StreamAppend::new(stream, Expected::Any, vec![event]));
        }
        let offsets_stream = connectors::offsets(&self.progress.name);
        let offsets_event = NewEvent::new("ConnectorOffsets", true, json!(offsets).to_string());
        appends.push(StreamAppend::new(
            &offsets_stream,
            self.expected,
            vec![offsets_event],
        ));

        let appended = match self.progress.client.append_many(&appends).await {
            Ok(appended) => appended,
            // A record may be mapped to a stream that the worker has no permission to write.
            Err(error)
                if super::is_rejection(&error) || error.code() == Some(ErrorCode::AccessDenied) =>
            {
                return Err(ConnectorFault::Rejected(super::append_rejection(&error)));
            }
            Err(error) => return Err(error.into()),
        };

        let revision = appended.revisions.get(&offsets_stream).copied();
        self.expected = revision.map_or(Expected::NoStream, Expected::Exactly);
        self.offsets = offsets;
        self.progress.apply(Transition::Appended {
            position: appended.position,
        });
        Ok(())
    }

    /// Maps a record to a stream name and an event. The error is the reason for parking it.
    fn map(&self, record: &ConsumerRecord) -> std::result::Result<(String, NewEvent), String> {
        let string = |bytes: &Option<Bytes>| bytes.clone().map(Val::utf8_str).unwrap_or_default();
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), string(value)));
        let fields = [
            ("key", string(&record.key)),
            ("headers", expression::object(headers)),
            ("topic", record.topic.to_string().into()),
            ("partition", Val::from(record.partition as isize)),
            ("offset", Val::from(record.offset as isize)),
        ];
        let data = record.value.clone().unwrap_or_else(|| "null".into());
        let input = JqInput::new(fields, &data, None);

        let origin = origin(record);
        let id = self.parking.event_id(&origin);
        let metadata =
            json!({ "connector": self.progress.name, "origin": origin, "key": record.key_str() });
        super::inbound(self.target, &input, id, data, &metadata)
    }
}

/// Returns the name by which operators refer to a record.
fn origin(record: &ConsumerRecord) -> String {
    format!("{}/{}/{}", record.topic, record.partition, record.offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_count_only_for_their_generation_and_topic_and_fence_older_definitions() {
        let stored = SourceOffsets {
            generation: 5,
            version: 7,
            topic: "orders".to_owned(),
            next: BTreeMap::from([(0, 42)]),
        };
        let resumes_at = |generation, version, topic| {
            let entry = ConnectorEntry {
                generation,
                version,
                ..ConnectorEntry::default()
            };
            let offsets = stored.clone().resume(&entry, topic).ok()?;
            Some(Vec::from_iter(offsets.next))
        };
        assert_eq!(resumes_at(5, 8, "orders"), Some(vec![(0, 42)]));
        assert_eq!(resumes_at(8, 8, "orders"), Some(vec![]));
        assert_eq!(resumes_at(5, 8, "invoices"), Some(vec![]));
        assert_eq!(resumes_at(5, 6, "orders"), None);
    }
}

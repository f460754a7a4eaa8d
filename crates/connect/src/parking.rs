//! Parked (dead-lettered) events.
//!
//! A sink appends the record of a parked event together with its report, so a worker that was replaced cannot
//! park. A worker that reads a parked event again, after a crash or a restore of the target, skips it: only a
//! replay delivers it.

use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

use annals_client::connectors::{self, ConnectorEntry, ParkedRecord};
use annals_client::{Client, Direction, Error, NewEvent, Place, Query};
use bytes::Bytes;
use serde_json::Value;
use uuid::Uuid;

use crate::definition::{AfterRejection, ConnectorDefinition};
use crate::fault::{ConnectorFault, RejectionReason, Result};
use crate::metrics::METRICS;

/// A circuit breaker. If more events than this are rejected in a minute, the cause is probably the definition or the
/// target, so the connector stops instead of parking the whole log.
const PER_MINUTE_MAX: usize = 100;
const MINUTE: Duration = Duration::from_secs(60);

/// Decides whether an event may be parked, and builds its record. There is one for each version of a connector.
pub(crate) struct ParkingRule<'a> {
    definition: &'a ConnectorDefinition,
    generation: u64,
    /// The times of the calls to [`Self::admit`] in the last minute.
    recent: VecDeque<Instant>,
}

impl<'a> ParkingRule<'a> {
    pub(crate) fn new(definition: &'a ConnectorDefinition, entry: &ConnectorEntry) -> Self {
        ParkingRule {
            definition,
            generation: entry.generation,
            recent: VecDeque::new(),
        }
    }

    /// Returns the deterministic id of the event that a source appends for the message at `origin`. It changes with a
    /// reset, so that the message is then appended again.
    pub(crate) fn event_id(&self, origin: &str) -> Uuid {
        let name = format!("{}\n{}\n{origin}", self.definition.name, self.generation);
        Uuid::new_v5(&Uuid::NAMESPACE_URL, name.as_bytes())
    }

    /// Checks that another event may be parked. Otherwise returns the fault that stops the connector.
    pub(crate) fn admit(
        &mut self,
        origin: &str,
        reason: &RejectionReason,
        now: Instant,
    ) -> Result<()> {
        if self.definition.errors.then == Some(AfterRejection::Stop) {
            return Err(ConnectorFault::Stop(format!("{origin}: {reason}")));
        }

        self.recent
            .retain(|parked_at| now.duration_since(*parked_at) < MINUTE);
        self.recent.push_back(now);
        if self.recent.len() > PER_MINUTE_MAX {
            return Err(ConnectorFault::Stop(format!(
                "{PER_MINUTE_MAX} events were parked in a minute; stopped at {origin}: {reason}"
            )));
        }
        Ok(())
    }

    /// Returns the record to append to the stream of parked events. `metadata` is an object that has the `origin`.
    pub(crate) fn record(
        &self,
        id: Uuid,
        event_type: &str,
        data: Bytes,
        mut metadata: Value,
        reason: &RejectionReason,
    ) -> NewEvent {
        metadata["reason"] = self.definition.redact(reason.detail()).into();
        metadata["generation"] = self.generation.into();
        NewEvent {
            id,
            metadata: metadata.to_string().into(),
            ..NewEvent::new(event_type, false, data)
        }
    }

    /// Logs and counts an event that was parked.
    pub(crate) fn observe(&self, origin: &str, reason: &RejectionReason) {
        let connector = &self.definition.name;
        let reason = self.definition.redact(&reason.to_string());
        tracing::warn!(connector, origin, reason, "event parked");
        METRICS.parked.with_label_values(&[connector]).inc();
    }
}

/// Returns the first record at or after a revision, or `None` if there is none.
pub(crate) async fn first_record_from(
    client: &Client,
    name: &str,
    revision: u64,
) -> Result<Option<ParkedRecord>> {
    let query = Query {
        stream: Some(connectors::parked(name)),
        after: revision.checked_sub(1).map(Place::Revision),
        limit: Some(1),
        ..Query::default()
    };
    let reading = client.linearizable().events().read(&query).await?;
    match reading.collect().await {
        Ok(events) => Ok(events.first().map(ParkedRecord::from)),
        Err(Error::StreamNotFound(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the positions after `done` of all events that this generation has ever parked. Also drops the records
/// that the previous generation wrote after a reset, before its worker had learned of the reset.
pub(crate) async fn reconcile(
    client: &Client,
    name: &str,
    generation: u64,
    done: u64,
) -> Result<HashSet<u64>> {
    // Hidden records are included: an event that was replayed or dropped must not be delivered again either.
    let query = Query {
        stream: Some(connectors::parked(name)),
        direction: Direction::Backwards,
        hidden: true,
        ..Query::default()
    };
    let mut reading = client.linearizable().events().read(&query).await?;

    let mut positions = HashSet::new();
    while let Some(resolved) = reading.next_event().await? {
        let Some(event) = resolved.event else {
            continue;
        };
        let record = ParkedRecord::from(&event);

        // This record and all before it belong to earlier generations.
        if record.generation < generation {
            client
                .connectors()
                .drop_parked(name, record.revision + 1)
                .await?;
            break;
        }

        // A record comes after its event in the log, so all remaining records refer to events that are done.
        if event.position <= done {
            break;
        }

        if let Some(position) = record.position
            && position > done
        {
            positions.insert(position);
        }
    }
    Ok(positions)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{event, http_sink};

    fn in_generation(definition: &ConnectorDefinition, generation: u64) -> ParkingRule<'_> {
        let entry = ConnectorEntry {
            generation,
            ..ConnectorEntry::default()
        };
        ParkingRule::new(definition, &entry)
    }

    fn invalid() -> RejectionReason {
        RejectionReason::new("invalid", "invalid address ada@example.com")
    }

    #[test]
    fn a_burst_of_rejections_stops_the_connector() {
        let definition = http_sink("", "");
        let mut rule = in_generation(&definition, 1);
        let now = Instant::now();
        for _ in 0..PER_MINUTE_MAX {
            assert!(rule.admit("0@order-1", &invalid(), now).is_ok());
        }
        let result = rule.admit("0@order-1", &invalid(), now + MINUTE / 2);
        assert!(matches!(result, Err(ConnectorFault::Stop(_))));
    }

    #[test]
    fn a_steady_trickle_of_rejections_is_parked() {
        let definition = http_sink("", "");
        let mut rule = in_generation(&definition, 1);
        let start = Instant::now();
        for second in 0..1_000 {
            let now = start + Duration::from_secs(second);
            assert!(rule.admit("0@order-1", &invalid(), now).is_ok());
        }
    }

    #[test]
    fn the_stop_policy_parks_nothing_and_names_the_event() {
        let definition = http_sink("", "[errors]\nthen = 'stop'");
        let result = in_generation(&definition, 1).admit("0@order-1", &invalid(), Instant::now());
        let Err(ConnectorFault::Stop(message)) = result else {
            panic!("the connector did not stop");
        };
        assert_eq!(message, "0@order-1: invalid");
    }

    #[test]
    fn clients_can_read_a_record() {
        let definition = http_sink("", "");
        let metadata = json!({ "origin": "0@order-1", "position": 42 });
        let appended = in_generation(&definition, 7).record(
            Uuid::nil(),
            "Parked",
            Bytes::new(),
            metadata,
            &invalid(),
        );

        let mut stored = event("parked", "");
        stored.metadata = appended.metadata;
        let record = ParkedRecord::from(&stored);
        assert_eq!(record.origin, "0@order-1");
        assert_eq!(record.reason, "invalid address ada@example.com");
        assert_eq!(record.position, Some(42));
        assert_eq!(record.generation, 7);
    }

    #[test]
    fn an_event_id_is_stable_within_a_generation() {
        let definition = http_sink("", "");
        let id = |generation, origin| in_generation(&definition, generation).event_id(origin);
        assert_eq!(id(1, "topic/0/5"), id(1, "topic/0/5"));
        assert_ne!(id(1, "topic/0/5"), id(1, "topic/0/6"));
        assert_ne!(id(1, "topic/0/5"), id(2, "topic/0/5"));
    }
}

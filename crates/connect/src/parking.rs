//! Parked events.
//!
//! The id of a parked event follows from its connector, its generation and its place. So it is parked once,
//! whoever does it. A worker that meets it again after a crash leaves it out: a replay will send it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use annals_client::connectors::{self, ConnectorEntry};
use annals_client::{Client, Error, Item, NewEvent, Query, Resolved};
use bytes::Bytes;
use serde_json::Value;
use uuid::Uuid;

use crate::definition::{AfterRefusal, ConnectorDefinition};
use crate::fault::{ConnectorFault, Result};
use crate::metrics::METRICS;

/// More events than this in a minute are not to blame themselves.
const PER_MINUTE_MAX: usize = 100;

/// The decision to park, for one version of a connector.
pub(crate) struct ParkingRule<'a> {
    definition: &'a ConnectorDefinition,
    generation: u64,
    recent: VecDeque<Instant>,
}

impl<'a> ParkingRule<'a> {
    pub(crate) fn new(definition: &'a ConnectorDefinition, entry: &ConnectorEntry) -> Self {
        ParkingRule { definition, generation: entry.generation, recent: VecDeque::new() }
    }

    /// Returns the id for what this generation makes of a place.
    pub(crate) fn id(&self, place: &str) -> Uuid {
        Uuid::new_v5(&Uuid::NAMESPACE_URL, format!("{}\n{}\n{place}", self.definition.name, self.generation).as_bytes())
    }

    /// Stops the connector if it may not park one more new event.
    pub(crate) fn admit(&mut self, origin: &str, why: &str) -> Result<()> {
        self.recent.retain(|at| at.elapsed() < Duration::from_secs(60));
        self.recent.push_back(Instant::now());
        if self.definition.errors.then == Some(AfterRefusal::Stop) {
            Err(ConnectorFault::Stop(format!("{origin}: {why}")))
        } else if self.recent.len() > PER_MINUTE_MAX {
            Err(ConnectorFault::Stop(format!("{PER_MINUTE_MAX} events were parked in a minute. Now {origin}: {why}")))
        } else {
            Ok(())
        }
    }

    /// Returns the event for the stream of parked ones. `about` is an object with its `origin`.
    pub(crate) fn event(&self, id: Uuid, event_type: &str, data: Bytes, mut about: Value, why: &str) -> NewEvent {
        let reason = self.definition.redact(why);
        tracing::warn!(
            connector = self.definition.name,
            origin = about["origin"].as_str(),
            reason,
            "an event is parked"
        );
        METRICS.parked.with_label_values(&[&self.definition.name]).inc();
        (about["reason"], about["generation"]) = (reason.into(), self.generation.into());
        NewEvent { id, metadata: about.to_string().into(), ..NewEvent::new(event_type, false, data) }
    }
}

/// Reads a part of a connector's parked events.
pub(crate) async fn read(client: &Client, name: &str, part: Query) -> Result<Vec<Resolved>> {
    let mut reading =
        client.linearizable().events().read(&Query { stream: Some(connectors::parked(name)), ..part }).await?;
    let mut found = Vec::new();
    loop {
        match reading.next().await {
            Ok(Some(Item::Event(resolved))) => found.push(*resolved),
            Ok(Some(_)) => {}
            Ok(None) | Err(Error::StreamNotFound(_)) => return Ok(found),
            Err(error) => return Err(error.into()),
        }
    }
}

//! Operations on the parked (dead-lettered) events of a connector.

use std::time::SystemTime;

use annals_proto::annals::v1;
use annals_proto::annals::v1::change_connector_request::Change;
use annals_system_streams::connectors::ParkedRecordMetadata;

use super::{Connectors, ParkedEvents, ignoring, parked, service};
use crate::client::rpc;
use crate::{Error, Item, Kind, Query, Recorded};

/// The record of a parked event.
#[derive(Clone, Debug)]
pub struct ParkedRecord {
    /// The revision of the record in the stream of parked events.
    pub revision: u64,
    /// The time at which the event was parked.
    pub parked: SystemTime,
    /// `revision@stream`, or `topic/partition/offset` for a source.
    pub origin: String,
    /// The error as the external system reported it, without secrets.
    pub reason: String,
    /// The position of the event in the log. `None` for a source.
    pub position: Option<u64>,
    /// The generation that parked it.
    pub generation: u64,
}

impl From<&Recorded> for ParkedRecord {
    fn from(record: &Recorded) -> Self {
        let metadata: ParkedRecordMetadata =
            annals_json::from_slice(&record.metadata).unwrap_or_default();
        ParkedRecord {
            revision: record.revision,
            parked: record.created,
            origin: metadata.origin,
            reason: metadata.reason,
            position: metadata.position.map(|position| position as u64),
            generation: metadata.generation as u64,
        }
    }
}

impl Connectors {
    /// Returns the revisions of a connector's parked events.
    pub async fn parked(&self, name: &str) -> Result<ParkedEvents, Error> {
        let message = v1::GetConnectorParkedRequest {
            name: name.to_owned(),
        };
        let reply = rpc!(self.client, service.get_parked(&message)).await?;
        Ok(parked_from_proto(reply))
    }

    /// Returns the oldest parked events for which `is_wanted` is true, at most `limit` of them.
    pub async fn parked_records(
        &self,
        name: &str,
        limit: u64,
        is_wanted: impl Fn(&ParkedRecord) -> bool,
    ) -> Result<Vec<ParkedRecord>, Error> {
        let current = self.parked(name).await?;
        let mut reading = self
            .client
            .events()
            .read(&Query {
                stream: Some(parked(name)),
                ..Query::default()
            })
            .await?;
        let mut records = Vec::new();
        while (records.len() as u64) < limit
            && let Some(item) = ignoring(Kind::NotFound, reading.next().await)?
        {
            let Item::Event(resolved) = item else {
                continue;
            };
            let record = resolved.event.as_ref().map(ParkedRecord::from);
            if let Some(record) = record
                && current.contains(record.revision)
                && is_wanted(&record)
            {
                records.push(record);
            }
        }
        Ok(records)
    }

    /// Requests that the parked events before a revision are sent again, when the connector runs.
    ///
    /// # Errors
    /// The connector is a source.
    pub async fn replay(&self, name: &str, before: u64) -> Result<(), Error> {
        self.change(name, Change::ReplayBefore(before)).await
    }

    /// Requests that one parked event, named as `revision@stream`, is sent again. The others stay parked.
    ///
    /// # Errors
    /// The event is not parked, the connector is a source, or 100 such requests are waiting for a worker.
    pub async fn replay_event(&self, name: &str, origin: &str) -> Result<(), Error> {
        self.change(name, Change::ReplayEvent(origin.to_owned()))
            .await
    }

    /// Makes a connector skip one event, named as `revision@stream`, until the next reset. The event may be
    /// parked, or still be ahead of the connector. A connector that has stopped continues.
    ///
    /// A request to the target that is in flight is not cancelled. For a source, only a parked record can be skipped.
    ///
    /// # Errors
    /// The event does not exist, the connector is past it, or it has 100 skipped events still ahead.
    pub async fn skip_event(&self, name: &str, origin: &str) -> Result<(), Error> {
        self.change(name, Change::SkipEvent(origin.to_owned()))
            .await
    }

    /// Drops the parked events before a revision.
    pub async fn drop_parked(&self, name: &str, before: u64) -> Result<(), Error> {
        self.remove_records(name, before, None).await
    }

    /// Drops the parked event whose record has this revision, if it is still there.
    pub async fn remove_parked(&self, name: &str, revision: u64) -> Result<(), Error> {
        self.remove_records(name, 0, Some(revision)).await
    }

    async fn remove_records(
        &self,
        name: &str,
        before: u64,
        single: Option<u64>,
    ) -> Result<(), Error> {
        let message = v1::DropConnectorParkedRequest {
            name: name.to_owned(),
            before,
            revision: single,
        };
        rpc!(self.client, service.drop_parked(&message))
            .await
            .map(drop)
    }
}

pub(super) fn parked_from_proto(parked: v1::ConnectorParked) -> ParkedEvents {
    ParkedEvents {
        revisions: parked.start..parked.end,
        removed: parked.removed.into_iter().collect(),
        redacted: parked.redacted.into_iter().collect(),
    }
}

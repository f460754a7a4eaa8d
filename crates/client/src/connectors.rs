//! Operations on connectors. The node has their rules, and [`annals_system_streams::connectors`] describes their
//! streams.

mod dead_letters;
mod redactions;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1;
use annals_proto::annals::v1::change_connector_request::{Apply, Change, Delete, Reset};
use annals_proto::annals::v1::connectors_client::ConnectorsClient;
use annals_system_streams::names;
use serde::de::DeserializeOwned;
use tonic::Status;
use tonic::transport::Channel;

pub use annals_system_streams::connectors::{
    AnnouncedFile, ConnectorEntry, ConnectorHistory, ConnectorInfo, ConnectorMark, ConnectorReport,
    ConnectorState, DEFINITIONS, DeliveredAhead, EventSelection, EventStub, ExternalSystem,
    PARKED_EVENT, ParkedEvents, REPORT, Removal, SingleReplay, offsets, parked, reports,
};

pub use self::dead_letters::ParkedRecord;
pub use self::redactions::{REDACTIONS, RedactedEvent, Redaction};
use crate::client::{Deadline, MESSAGE_BYTES_MAX, rpc};
use crate::{Client, Direction, Error, Expected, Group, Kind, Query, Recorded};

const OWNERS: &str = names::CONNECTOR_OWNERS;

/// Operations on connectors, for administrators. Changes are durable on return, and workers apply them asynchronously.
///
/// Every operation fails if no leader can be reached, if the caller lacks permission, or if the connector does not
/// exist.
#[derive(Clone)]
pub struct Connectors {
    client: Client,
}

/// Returns the group whose only consumer owns a connector.
pub fn ownership(name: &str) -> Group {
    Group {
        source: OWNERS.to_owned(),
        name: name.to_owned(),
    }
}

/// Returns a time in milliseconds since 1970.
pub fn millis(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

impl<'a> From<&'a RedactedEvent> for EventStub<'a> {
    fn from(event: &'a RedactedEvent) -> Self {
        EventStub {
            stream: &event.stream,
            position: event.position,
            id: event.id,
            event_type: &event.event_type,
        }
    }
}

impl Client {
    /// Operations on connectors. Annals only.
    pub fn connectors(&self) -> Connectors {
        Connectors {
            client: self.linearizable(),
        }
    }
}

impl Connectors {
    /// Returns all connectors by name.
    pub async fn entries(&self) -> Result<BTreeMap<String, ConnectorEntry>, Error> {
        Ok(self.latest(DEFINITIONS).await?.1)
    }

    /// Returns one connector.
    pub async fn info(&self, name: &str) -> Result<ConnectorInfo, Error> {
        let mut found = self.describe(Some(name)).await?;
        found
            .pop()
            .ok_or(Error::Protocol("the connector is missing"))
    }

    /// Returns all connectors in the order of their names.
    pub async fn list(&self) -> Result<Vec<ConnectorInfo>, Error> {
        self.describe(None).await
    }

    /// Creates a connector, or replaces its definition. An existing connector keeps its checkpoint. Only the fields
    /// `definition`, `kind`, `is_source` and `after` of `new` are used.
    pub async fn apply(&self, name: &str, new: ConnectorEntry) -> Result<(), Error> {
        let apply = Apply {
            definition: new.definition,
            kind: new.kind,
            is_source: new.is_source,
            after: new.after,
        };
        self.change(name, Change::Apply(apply)).await
    }

    /// Pauses a connector, or resumes one that is paused or has stopped.
    pub async fn set_paused(&self, name: &str, paused: bool) -> Result<(), Error> {
        self.change(name, Change::Paused(paused)).await
    }

    /// Resets a connector, so that it starts again after a position. Its parked events are dropped.
    pub async fn reset(&self, name: &str, after: u64, truncate: bool) -> Result<(), Error> {
        self.change(name, Change::Reset(Reset { after, truncate }))
            .await
    }

    /// Removes a connector with its parked events. Data in the external system is not deleted.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.change(name, Change::Delete(Delete {})).await
    }

    /// Returns the revision that the next append to one of these streams must expect, and the JSON document in its
    /// latest event. An empty stream has the default document.
    pub async fn latest<T: DeserializeOwned + Default>(
        &self,
        stream: &str,
    ) -> Result<(Expected, T), Error> {
        let Some(event) = self.last_event(stream).await? else {
            return Ok((Expected::NoStream, T::default()));
        };
        let document = annals_json::from_slice(&event.data);
        let document = document.map_err(|error| {
            invalid(&format!(
                "the last event of {stream} cannot be read: {error}"
            ))
        })?;
        Ok((Expected::Exactly(event.revision), document))
    }

    /// Returns the latest event of a stream.
    async fn last_event(&self, stream: &str) -> Result<Option<Recorded>, Error> {
        let query = Query {
            stream: Some(stream.to_owned()),
            direction: Direction::Backwards,
            limit: Some(1),
            ..Query::default()
        };
        let reading = self.client.events().read(&query).await?;
        let mut events = ignoring(Kind::NotFound, reading.collect().await)?;
        Ok(events.pop())
    }

    async fn describe(&self, name: Option<&str>) -> Result<Vec<ConnectorInfo>, Error> {
        let message = v1::ListConnectorsRequest {
            name: name.map(str::to_owned),
        };
        let reply = rpc!(self.client, service.list(&message)).await?;
        reply.connectors.into_iter().map(info_from_proto).collect()
    }

    async fn change(&self, name: &str, change: Change) -> Result<(), Error> {
        let message = v1::ChangeConnectorRequest {
            name: name.to_owned(),
            change: Some(change),
        };
        // A change makes several writes.
        rpc!(self.client, service.change(&message), Deadline::Long)
            .await
            .map(drop)
    }
}

fn info_from_proto(status: v1::ConnectorStatus) -> Result<ConnectorInfo, Error> {
    const UNDECODABLE: &str = "the state of a connector cannot be decoded";
    Ok(ConnectorInfo {
        entry: annals_json::from_str(&status.entry).map_err(|_| Error::Protocol(UNDECODABLE))?,
        report: annals_json::from_str(&status.report).map_err(|_| Error::Protocol(UNDECODABLE))?,
        name: status.name,
        lag_events: status.lag_events,
        lag: Duration::from_millis(status.lag_ms),
        parked: dead_letters::parked_from_proto(status.parked.unwrap_or_default()),
    })
}

fn service(channel: Channel) -> ConnectorsClient<Channel> {
    ConnectorsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Replaces an error of the `harmless` kind with the default value.
fn ignoring<T: Default>(harmless: Kind, result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if error.kind() == harmless => Ok(T::default()),
        other => other,
    }
}

fn invalid(reason: &str) -> Error {
    Status::invalid_argument(reason).into()
}

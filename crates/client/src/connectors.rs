//! Operations on connectors. [`annals_system_streams::connectors`] describes their streams.

mod dead_letters;
mod redactions;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_system_streams::names;
use serde::de::DeserializeOwned;
use serde_json::json;
use tonic::Status;

pub use annals_system_streams::connectors::{
    AnnouncedFile, ConnectorEntry, ConnectorHistory, ConnectorInfo, ConnectorMark, ConnectorReport,
    ConnectorState, DEFINITIONS, DeliveredAhead, EventSelection, EventStub, ExternalSystem,
    PARKED_EVENT, ParkedEvents, REPORT, Removal, SingleReplay, offsets, parked, reports,
};

pub use self::dead_letters::ParkedRecord;
pub use self::redactions::{REDACTIONS, RedactedEvent, Redaction};
use crate::{Client, Direction, Error, Expected, Group, Kind, NewEvent, NewGroup, Query, Recorded};

const OWNERS: &str = names::CONNECTOR_OWNERS;
/// The maximum number of connectors in a cluster. Each uses two of the subscriptions that a worker may have.
const CONNECTORS_MAX: usize = 200;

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
        let mut entries = self.entries().await?;
        let entry = entries.remove(name).ok_or_else(|| missing(name))?;
        self.describe(name, entry).await
    }

    /// Returns all connectors in the order of their names.
    pub async fn list(&self) -> Result<Vec<ConnectorInfo>, Error> {
        let mut all = Vec::new();
        for (name, entry) in self.entries().await? {
            all.push(self.describe(&name, entry).await?);
        }
        Ok(all)
    }

    /// Creates a connector, or replaces its definition. An existing connector keeps its checkpoint.
    pub async fn apply(&self, name: &str, new: ConnectorEntry) -> Result<(), Error> {
        self.prepare(name).await?;
        // A deleted connector of this name may have received its version from a clock that is ahead.
        let (_, report): (_, ConnectorReport) = self.latest(&reports(name)).await?;
        self.rewrite(|all| {
            let version = next_version(all.get(name).map_or(report.version, |old| old.version));
            let entry = match all.remove(name) {
                Some(old) if (&old.kind, old.is_source) != (&new.kind, new.is_source) => {
                    return Err(invalid(
                        "the kind of a connector cannot be changed: delete it first, or use a different name",
                    ));
                }
                Some(old) => ConnectorEntry {
                    definition: new.definition.clone(),
                    version,
                    ..old
                },
                None if all.len() >= CONNECTORS_MAX => {
                    return Err(invalid("there are too many connectors"));
                }
                None => ConnectorEntry {
                    version,
                    generation: version,
                    ..new.clone()
                },
            };
            all.insert(name.to_owned(), entry);
            Ok(())
        })
        .await
    }

    /// Pauses a connector, or resumes one that is paused or has stopped.
    pub async fn set_paused(&self, name: &str, paused: bool) -> Result<(), Error> {
        self.change(name, |entry| {
            entry.paused = paused;
            Ok(())
        })
        .await
    }

    /// Resets a connector, so that it starts again after a position. Its parked events are dropped.
    pub async fn reset(&self, name: &str, after: u64, truncate: bool) -> Result<(), Error> {
        let parked = self.parked(name).await?;
        self.change(name, |entry| {
            entry.generation = entry.version;
            entry.after = after;
            entry.truncate = truncate;
            entry.replay_before = 0;
            entry.single_replays.clear();
            entry.skipped.clear();
            Ok(())
        })
        .await?;
        self.drop_parked(name, parked.revisions.end).await
    }

    /// Removes a connector with its parked events. Data in the external system is not deleted.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.rewrite(|all| all.remove(name).map(drop).ok_or_else(|| missing(name)))
            .await?;
        self.drop_parked(name, u64::MAX).await?;
        let deleted = self.client.groups().delete(&ownership(name)).await;
        ignoring(Kind::NotFound, deleted)?;
        self.report_deletion(name).await
    }

    /// Appends the final report of a deleted connector. It fences the worker, so later events cannot be in the target.
    async fn report_deletion(&self, name: &str) -> Result<(), Error> {
        let stream = reports(name);
        loop {
            let (expected, mut report): (_, ConnectorReport) = self.latest(&stream).await?;
            if expected == Expected::NoStream {
                return Ok(());
            }
            report.history.is_deleted = true;
            report.history.deleted_at = Some(millis(SystemTime::now()));
            report.error = None;

            let event = NewEvent::new(REPORT, true, json!(report).to_string());
            match self.client.append(&stream, expected, vec![event]).await {
                // The worker has reported in the meantime.
                Err(Error::WrongExpectedVersion { .. }) => {}
                other => return other.map(drop),
            }
        }
    }

    /// Returns the revision that the next append to one of these streams must expect, and the JSON document in its
    /// latest event. An empty stream has the default document.
    pub async fn latest<T: DeserializeOwned + Default>(
        &self,
        stream: &str,
    ) -> Result<(Expected, T), Error> {
        let Some(event) = self.first_event(stream, Direction::Backwards).await? else {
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

    /// Returns the first event of a stream in the given direction.
    async fn first_event(
        &self,
        stream: &str,
        direction: Direction,
    ) -> Result<Option<Recorded>, Error> {
        let query = Query {
            stream: Some(stream.to_owned()),
            direction,
            limit: Some(1),
            ..Query::default()
        };
        let reading = self.client.events().read(&query).await?;
        let mut events = ignoring(Kind::NotFound, reading.collect().await)?;
        Ok(events.pop())
    }

    async fn describe(&self, name: &str, entry: ConnectorEntry) -> Result<ConnectorInfo, Error> {
        // A report from before a reset does not apply.
        let (_, mut report): (_, ConnectorReport) = self.latest(&reports(name)).await?;
        if report.generation != entry.generation {
            report = ConnectorReport {
                done: ConnectorMark::at(entry.after),
                ..Default::default()
            };
        }

        // The state in the report is stale if its worker is gone, or has not loaded the current version yet.
        let group = self.client.groups().info(&ownership(name)).await;
        let owners = ignoring(Kind::NotFound, group)?.connections;
        if owners.is_empty() {
            report.worker.clear();
            report.state = if entry.paused {
                ConnectorState::Paused
            } else {
                ConnectorState::Waiting
            };
        } else if report.version != entry.version {
            report.state = ConnectorState::Starting;
        }

        // A sink that has caught up rarely reports, so its distance from the tail is not lag.
        let is_caught_up = report.state == ConnectorState::Running && report.oldest.is_none();
        let lag_events = if entry.is_source || is_caught_up {
            0
        } else {
            let tail = self.client.cluster().status().await?.tail;
            tail.saturating_sub(report.done.position)
        };
        let now = millis(SystemTime::now());
        let lag_ms = report
            .oldest
            .map_or(0, |created| now.saturating_sub(created));

        Ok(ConnectorInfo {
            name: name.to_owned(),
            lag_events,
            lag: Duration::from_millis(lag_ms),
            parked: self.parked(name).await?,
            entry,
            report,
        })
    }

    /// Creates a connector's group, and gives workers their permissions on streams that have no metadata yet.
    async fn prepare(&self, name: &str) -> Result<(), Error> {
        // Workers may read all of these streams. The arguments name who may write events, and who may write metadata.
        let permissions = |write, write_metadata| {
            json!({
                "$r": DEFINITIONS,
                "$w": write,
                "$d": "$admins",
                "$mr": DEFINITIONS,
                "$mw": write_metadata,
            })
        };
        let streams = [
            (
                DEFINITIONS.to_owned(),
                json!({ "$acl": permissions("$admins", "$admins") }),
            ),
            (
                OWNERS.to_owned(),
                json!({ "$acl": permissions("$admins", "$admins") }),
            ),
            (
                reports(name),
                json!({ "$acl": permissions(DEFINITIONS, "$admins") }),
            ),
            (
                offsets(name),
                json!({ "$acl": permissions(DEFINITIONS, "$admins") }),
            ),
            (
                parked(name),
                json!({ "$acl": permissions(DEFINITIONS, DEFINITIONS) }),
            ),
        ];
        for (stream, metadata) in streams {
            let written = self
                .client
                .set_metadata(&stream, Expected::NoStream, metadata.to_string())
                .await;
            ignoring(Kind::Conflict, written.map(drop))?;
        }

        let single_consumer = NewGroup {
            max_consumers: 1,
            ..NewGroup::default()
        };
        let created = self
            .client
            .groups()
            .create(&ownership(name), &single_consumer)
            .await;
        ignoring(Kind::Conflict, created)
    }

    /// Modifies one connector, and gives it a new version.
    async fn change(
        &self,
        name: &str,
        change: impl Fn(&mut ConnectorEntry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.rewrite(|all| {
            let entry = all.get_mut(name).ok_or_else(|| missing(name))?;
            entry.version = next_version(entry.version);
            change(entry)
        })
        .await
    }

    /// Modifies the definitions with optimistic concurrency. After a conflict, `change` is called again.
    async fn rewrite(
        &self,
        change: impl Fn(&mut BTreeMap<String, ConnectorEntry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut last_conflict = None;
        loop {
            let (expected, mut all) = self.latest(DEFINITIONS).await?;
            change(&mut all)?;
            let event = NewEvent::new("$ConnectorsDefined", true, json!(all).to_string());
            match self.client.append(DEFINITIONS, expected, vec![event]).await {
                // Another client has written first. A second conflict at the same revision would repeat forever.
                Err(Error::WrongExpectedVersion { .. }) if last_conflict != Some(expected) => {
                    last_conflict = Some(expected)
                }
                other => return other.map(drop),
            }
        }
    }
}

/// Versions are times, so that a connector is newer than a deleted one whose checkpoint a target still has.
fn next_version(last: u64) -> u64 {
    millis(SystemTime::now()).max(last.saturating_add(1))
}

/// Replaces an error of the `harmless` kind with the default value.
fn ignoring<T: Default>(harmless: Kind, result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if error.kind() == harmless => Ok(T::default()),
        other => other,
    }
}

fn missing(name: &str) -> Error {
    Status::not_found(format!("connector {name} not found")).into()
}

fn invalid(reason: &str) -> Error {
    Status::invalid_argument(reason).into()
}

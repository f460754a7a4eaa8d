//! The streams that store the definitions and the state of connectors. To nodes they are ordinary streams.
//!
//! | stream | its events | written by |
//! |---|---|---|
//! | `$connectors` | all definitions; the latest event applies | administrators |
//! | `$connector-NAME` | state and checkpoint; the latest event applies | the worker that owns it |
//! | `$connector-NAME-parked` | a record for each parked event | the same |
//! | `$connector-NAME-offsets` | the offsets of a source; the latest event applies | the same |
//! | `$connectors-owners` | none. For each connector it has a group that admits one consumer | |

mod dead_letters;
pub mod erasure;
mod history;
mod redactions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_system_streams::names;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tonic::Status;

pub use self::dead_letters::{ParkedEvents, ParkedRecord, SingleReplay};
pub use self::history::{ConnectorHistory, EventSelection, ExternalSystem, Removal};
pub use self::redactions::{REDACTIONS, RedactedEvent, Redaction};
use crate::{Client, Direction, Error, Expected, Group, Kind, NewEvent, NewGroup, Query, Recorded};

/// The stream with the definitions. It is also the name of the group of users that may run workers.
pub const DEFINITIONS: &str = names::CONNECTOR_DEFINITIONS;
/// The type of the record that a sink writes for a parked event. Its data is `revision@stream`.
pub const PARKED_EVENT: &str = "ParkedEvent";
/// The type of a report.
pub const REPORT: &str = "$ConnectorReported";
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

/// The desired state of a connector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectorEntry {
    /// The definition, as TOML.
    pub definition: String,
    /// The kind of the external system, such as `postgres`.
    pub kind: String,
    /// True for a source, which appends events to the log. False for a sink.
    pub is_source: bool,
    /// Increases with each change. It is derived from the time of the change, in milliseconds since 1970.
    pub version: u64,
    /// The version at which the connector was created or last reset. Checkpoints of older generations are ignored.
    pub generation: u64,
    /// A sink starts this generation after this position. A source starts at the start of its topic if this is 0, and
    /// at the end otherwise.
    pub after: u64,
    /// True if this generation starts by truncating the table that the connector has created.
    pub truncate: bool,
    /// True if an operator has paused the connector.
    pub paused: bool,
    /// Parked events before this revision of their stream are to be replayed.
    pub replay_before: u64,
    /// Single parked events that are to be replayed, in the order of the requests. It may list finished ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub single_replays: Vec<SingleReplay>,
    /// The positions of events that this generation must not send.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped: BTreeSet<u64>,
}

/// A connector's checkpoint: its progress through the log and through the requested replays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectorMark {
    /// All events up to this position are processed, inclusive.
    pub position: u64,
    /// The parked events before this revision have been replayed.
    pub replayed: u64,
    /// The replays of single events are done up to the one that was requested with this version, inclusive.
    #[serde(default, rename = "replayedSingle")]
    pub replayed_single: u64,
}

impl ConnectorMark {
    /// Returns the mark for a position, before any replay.
    pub fn at(position: u64) -> Self {
        ConnectorMark {
            position,
            ..ConnectorMark::default()
        }
    }
}

/// The state of a connector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConnectorState {
    /// No worker owns the connector.
    #[default]
    Waiting,
    /// A worker is connecting.
    Starting,
    /// The connector is processing events, or waiting for new ones.
    Running,
    /// The external system or the cluster is unavailable. The connector retries automatically.
    Retrying,
    /// The definition does not match the external system. The connector resumes automatically once either is fixed.
    Misconfigured,
    /// An operator has paused the connector.
    Paused,
    /// The connector has stopped after an error, and runs again only when it is resumed.
    Stopped,
}

/// The state and the checkpoint of a connector, as its worker stores them in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectorReport {
    /// The [version](ConnectorEntry::version) of the definition that the worker runs.
    pub version: u64,
    /// The [generation](ConnectorEntry::generation) to which the checkpoints belong.
    pub generation: u64,
    /// The state at the time of the report.
    pub state: ConnectorState,
    /// The last error. It is kept after the connector has recovered. It never quotes the content of an event.
    pub error: Option<String>,
    /// The worker's host and process.
    pub worker: String,
    /// The last event that the target has acknowledged.
    pub written: ConnectorMark,
    /// The checkpoint. Every event after `written` up to here was parked or not selected.
    pub done: ConnectorMark,
    /// The creation time of the oldest unprocessed event, in ms since 1970. `None` if the connector has caught up.
    pub oldest: Option<u64>,
    /// For files: the file that a worker is about to write, and may still write after it was replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<AnnouncedFile>,
    /// For HTTP: the events after `done` that were delivered while an earlier one was being retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead: Option<DeliveredAhead>,
    /// The systems that may have the connector's events, and the progress of erasures in them.
    pub history: ConnectorHistory,
}

impl ConnectorReport {
    /// True if the event at a position is known to be delivered, parked or not selected.
    pub fn is_done(&self, position: u64) -> bool {
        let is_ahead = |ahead: &DeliveredAhead| {
            position <= ahead.through && ahead.except.binary_search(&position).is_err()
        };
        position <= self.done.position || self.ahead.as_ref().is_some_and(is_ahead)
    }
}

/// A file that a worker has announced before writing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncedFile {
    /// The `path` of the definition.
    pub directory: String,
    /// The name of the file, relative to `directory`.
    pub name: String,
    /// The generation whose events it has.
    pub generation: u64,
}

/// The progress of a connector beyond an event that is still undelivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredAhead {
    /// Every event up to this position is done, inclusive, unless `except` has it.
    pub through: u64,
    /// The positions of the undelivered events, ascending.
    pub except: Vec<u64>,
}

/// The desired and the observed state of a connector. The worker's part is up to five seconds old.
#[derive(Clone, Debug)]
pub struct ConnectorInfo {
    /// The name from the definition.
    pub name: String,
    /// The desired state.
    pub entry: ConnectorEntry,
    /// The last report, with the state corrected for the current owner and version.
    pub report: ConnectorReport,
    /// The number of log positions that a sink has not processed yet. It is 0 for a source.
    pub lag_events: u64,
    /// The age of the oldest event that is not done, if the worker has seen one.
    pub lag: Duration,
    /// The revisions of its parked events.
    pub parked: ParkedEvents,
}

impl ConnectorState {
    /// Returns the name in lower case, as in reports and metrics.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Returns the stream with a connector's reports.
pub fn reports(name: &str) -> String {
    format!("{}{name}", names::CONNECTOR)
}

/// Returns the stream with a connector's parked events. Their metadata has `origin` and `reason`.
pub fn parked(name: &str) -> String {
    format!("{}{name}-parked", names::CONNECTOR)
}

/// Returns the stream with a source's offsets.
pub fn offsets(name: &str) -> String {
    format!("{}{name}-offsets", names::CONNECTOR)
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

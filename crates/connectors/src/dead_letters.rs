//! Operations on the parked (dead-lettered) events of a connector.
//!
//! Records are removed through the metadata of their stream. `$tb` hides all before a revision, and `removed` lists
//! single later ones. Both change in one conditional write, so concurrent removals do not undo each other.
//! An erasure redacts the records of its events, which leaves gaps in the stream.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use annals_core::limits::STREAM_METADATA_BYTES_MAX;
use annals_core::system_streams::connectors::{
    self, ConnectorEntry, ParkedEvents, ParkedRecordMetadata, SingleReplay,
};
use annals_core::{EventType, Permission, Revision, StreamName};
use annals_log::{Failure, blocking};
use annals_reading::metadata::custom_metadata;
use annals_store::{Direction, PageLimit, Store};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::documents::{Written, to_json, unfinished};
use crate::{Connectors, invalid, streams};

/// Bounds on the lists that operations on single events add to the definitions and to the metadata.
const SINGLE_REPLAYS_MAX: usize = 100;
const SKIPPED_MAX: usize = 100;

/// The most parked events that can be dropped or replayed individually while an older one stays parked.
/// Limit (connectors): INVALID_ARGUMENT. Replay or drop the oldest ones first.
const REMOVED_MAX: usize = 1_000;

// The removed revisions are in the metadata of a stream, with at most 20 digits and a comma each.
const _: () = assert!((REMOVED_MAX + SINGLE_REPLAYS_MAX) * 21 < STREAM_METADATA_BYTES_MAX);

/// The most that a search of the parked events holds in memory.
const PAGE: PageLimit = PageLimit {
    records: 1_000,
    bytes: 1024 * 1024,
};

#[derive(Default, Deserialize)]
#[serde(default)]
struct ParkedMetadata {
    removed: BTreeSet<u64>,
}

/// Stream metadata whose values stay unparsed. Never a `Value`: a special key lifts its limit of depth.
type RawMetadata = BTreeMap<String, Box<RawValue>>;

/// The record of a parked event.
struct Found {
    revision: u64,
    /// The position of the event in the log. `None` for a source.
    position: Option<u64>,
}

impl Connectors<'_> {
    /// Returns the revisions of a connector's parked events.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`], or [`Failure::Invalid`] if the metadata of their stream cannot be parsed.
    pub async fn parked(&self, name: &str) -> Result<ParkedEvents, Failure> {
        let stream = StreamName::new(connectors::parked(name))?;
        self.log.permit(self.caller, Permission::Read, &stream)?;
        let store = self.log.store().clone();
        blocking(move || read_parked(&store, &stream)).await
    }

    /// Requests that the parked events before a revision are sent again, when the connector runs.
    ///
    /// # Errors
    /// The connector does not exist, or is a source.
    pub async fn replay(&self, name: &str, before: u64) -> Result<(), Failure> {
        check_can_replay(&self.entry(name).await?)?;
        let before = before.min(self.parked(name).await?.revisions.end);
        self.change(name, |entry| {
            entry.replay_before = entry.replay_before.max(before);
            Ok(())
        })
        .await
    }

    /// Requests that one parked event, named as `revision@stream`, is sent again. The others stay parked.
    ///
    /// # Errors
    /// The event is not parked, the connector is a source, or 100 such requests are waiting for a worker.
    pub async fn replay_event(&self, name: &str, origin: &str) -> Result<(), Failure> {
        check_can_replay(&self.entry(name).await?)?;
        let parked = self.parked(name).await?;
        check_can_remove(&parked)?;
        let records = self.records_of(name, origin).await?;
        let Some(revision) = records.first().map(|record| record.revision) else {
            return Err(invalid(format!("{origin} is not parked")));
        };

        self.change(name, |entry| {
            // A request is finished when its record is gone. Records after the known ones are newer than `parked`.
            let is_open =
                |request: &SingleReplay| parked.contains(request.revision) || request.revision >= parked.revisions.end;
            entry.single_replays.retain(is_open);
            if entry.single_replays.iter().any(|request| request.revision == revision) {
                return Ok(());
            }
            if entry.single_replays.len() >= SINGLE_REPLAYS_MAX {
                return Err(invalid(
                    "too many replays of single events are pending: check that the connector is running",
                ));
            }
            entry.single_replays.push(SingleReplay {
                version: entry.version,
                revision,
            });
            Ok(())
        })
        .await
    }

    /// Makes a connector skip one event, named as `revision@stream`, until the next reset. The event may be
    /// parked, or still be ahead of the connector. A connector that has stopped continues.
    ///
    /// A request to the target that is in flight is not cancelled. For a source, only a parked record can be skipped.
    ///
    /// # Errors
    /// The event does not exist, the connector is past it, or it has 100 skipped events still ahead.
    pub async fn skip_event(&self, name: &str, origin: &str) -> Result<(), Failure> {
        let entry = self.entry(name).await?;
        let report = self.report(name, &entry).await?;
        check_can_remove(&self.parked(name).await?)?;

        // Find the position, and add it to the definition so that the worker never sends the event.
        let records = self.records_of(name, origin).await?;
        let position = match records.first() {
            Some(record) => record.position,
            None if entry.is_source => return Err(invalid(format!("{origin} is not parked"))),
            None => {
                let position = self.position_of(origin).await?;
                if report.is_done(position) {
                    return Err(invalid(format!(
                        "{origin} is not parked, and the connector is already past it"
                    )));
                }
                Some(position)
            }
        };
        let Some(position) = position else {
            return self.drop_records_of(name, origin).await;
        };
        self.change(name, |entry| {
            add_skipped(&mut entry.skipped, position, report.done.position)
        })
        .await?;

        // Search again, because the worker may have parked the event in the meantime.
        self.drop_records_of(name, origin).await.map_err(unfinished)
    }

    /// Drops the parked events before a revision, and the one whose record has the revision `single`. Returns those
    /// that are left.
    ///
    /// # Errors
    /// As [`Connectors::parked`], or the failure of the write.
    pub async fn drop_parked(
        &self,
        name: &str,
        before: u64,
        single: Option<u64>,
    ) -> Result<ParkedEvents, Failure> {
        let metastream = StreamName::new(connectors::parked(name))?.metastream();
        loop {
            let (expected, mut metadata) = self.latest::<RawMetadata>(&metastream).await?;
            let current = self.parked(name).await?;
            let left = current.without(before, single);
            if left == current {
                return Ok(left);
            }

            let start = to_raw_value(&left.revisions.start).expect("a number is JSON");
            let removed = to_raw_value(&left.removed).expect("numbers are JSON");
            metadata.insert("$tb".to_owned(), start);
            metadata.insert("removed".to_owned(), removed);

            // After a conflict, another caller has removed records in the meantime.
            let json = to_json(&metadata);
            if self
                .write(&metastream, expected, EventType::METADATA, json)
                .await?
                == Written::Applied
            {
                return Ok(left);
            }
        }
    }

    async fn drop_records_of(&self, name: &str, origin: &str) -> Result<(), Failure> {
        for record in self.records_of(name, origin).await? {
            self.drop_parked(name, 0, Some(record.revision)).await?;
        }
        Ok(())
    }

    /// Returns the records with which an event is still parked, the oldest first.
    async fn records_of(&self, name: &str, origin: &str) -> Result<Vec<Found>, Failure> {
        let parked = self.parked(name).await?;
        let stream = StreamName::new(connectors::parked(name))?;
        let origin = origin.to_owned();
        let store = self.log.store().clone();
        blocking(move || -> Result<Vec<Found>, Failure> {
            let mut found = Vec::new();
            streams::scan(&store, &stream, Direction::Forward, PAGE, |record| {
                let revision = record.revision().get();
                let metadata: ParkedRecordMetadata =
                    annals_json::from_slice(&custom_metadata(&record)).unwrap_or_default();
                // A replay may have replaced the record by a new one since `parked` was read.
                let is_parked = parked.contains(revision) || revision >= parked.revisions.end;
                if is_parked && metadata.origin == origin {
                    let position = metadata.position.map(|position| position as u64);
                    found.push(Found { revision, position });
                }
                ControlFlow::<()>::Continue(())
            })?;
            Ok(found)
        })
        .await
    }

    /// Looks up `revision@stream`, even if its stream hides the event: a connector sends those too.
    async fn position_of(&self, origin: &str) -> Result<u64, Failure> {
        let parts = origin
            .split_once('@')
            .and_then(|(revision, stream)| Some((Revision::new(revision.parse().ok()?)?, stream)));
        let (revision, stream) =
            parts.ok_or_else(|| invalid("name the event as revision@stream, such as 0@order-5"))?;
        let stream = StreamName::new(stream)?;
        self.log.permit(self.caller, Permission::Read, &stream)?;

        let store = self.log.store().clone();
        let record = blocking(move || store.record_at(&stream, revision)).await?;
        let record = record.ok_or_else(|| invalid(format!("event {origin} not found")))?;
        Ok(record.position().get())
    }
}

/// Reads which records a stream of parked events has. Blocking.
fn read_parked(store: &Store, stream: &StreamName) -> Result<ParkedEvents, Failure> {
    let first = streams::first_event(store, stream, Direction::Forward)?;
    let last = streams::first_event(store, stream, Direction::Backward)?;
    let (Some(first), Some(last)) = (first, last) else {
        return Ok(ParkedEvents::default());
    };
    let revisions = first.revision().get()..last.revision().get() + 1;

    let latest = streams::first_event(store, &stream.metastream(), Direction::Backward)?;
    let mut removed = streams::parse::<ParkedMetadata>(latest.as_ref())?.removed;
    removed.retain(|revision| revisions.contains(revision));

    // Only a redaction after the oldest record can have left a gap.
    let mut redacted = BTreeSet::new();
    if store.head(stream)?.redacted_at > Some(first.position()) {
        redacted = gaps(store, stream, revisions.clone())?;
        redacted.retain(|revision| !removed.contains(revision));
    }
    Ok(ParkedEvents {
        revisions,
        removed,
        redacted,
    })
}

/// Returns the revisions of a range at which a stream has no event. Blocking.
fn gaps(
    store: &Store,
    stream: &StreamName,
    revisions: Range<u64>,
) -> Result<BTreeSet<u64>, Failure> {
    let mut gaps = BTreeSet::new();
    let mut next = revisions.start;
    streams::scan(store, stream, Direction::Forward, PAGE, |record| {
        let revision = record.revision().get();
        gaps.extend(next..revision.min(revisions.end));
        next = next.max(revision + 1);
        ControlFlow::<()>::Continue(())
    })?;
    gaps.extend(next..revisions.end);
    Ok(gaps)
}

fn check_can_replay(entry: &ConnectorEntry) -> Result<(), Failure> {
    if entry.is_source {
        return Err(invalid(
            "a source cannot replay: append its parked records yourself, and then drop them",
        ));
    }
    Ok(())
}

fn check_can_remove(parked: &ParkedEvents) -> Result<(), Failure> {
    if parked.removed.len() >= REMOVED_MAX {
        return Err(invalid(format!(
            "{REMOVED_MAX} parked events were removed individually, which is the limit: replay or drop the oldest \
             ones first"
        )));
    }
    Ok(())
}

/// Adds a position. If the list is full, forgets the oldest one, provided that the connector is past it.
fn add_skipped(skipped: &mut BTreeSet<u64>, position: u64, done: u64) -> Result<(), Failure> {
    if skipped.len() >= SKIPPED_MAX && !skipped.contains(&position) {
        if skipped.first().is_some_and(|oldest| *oldest > done) {
            return Err(invalid(
                "too many skipped events are ahead of the connector: filter them out with `where`",
            ));
        }
        skipped.pop_first();
    }
    skipped.insert(position);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_event_is_forgotten_only_after_the_connector_has_passed_it() {
        let mut skipped = BTreeSet::from_iter(1..=SKIPPED_MAX as u64);
        assert!(add_skipped(&mut skipped, 500, 0).is_err());
        assert!(add_skipped(&mut skipped, 500, 1).is_ok());
        assert_eq!((skipped.first(), skipped.last()), (Some(&2), Some(&500)));
    }
}

//! Operations on the parked (dead-lettered) events of a connector.
//!
//! Records are removed through the metadata of their stream. `$tb` hides all before a revision, and `removed` lists
//! single later ones. Both change in one conditional write, so concurrent removals do not undo each other.
//! An erasure redacts the records of its events, which leaves gaps in the stream.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::SystemTime;

use annals_system_streams::connectors::ParkedRecordMetadata;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::{ConnectorEntry, Connectors, ParkedEvents, SingleReplay, ignoring, invalid, parked};
use crate::scan::{Field, ScanQuery};
use crate::{Direction, Error, Expected, Item, Kind, Place, Query, Recorded};

/// Bounds on the lists that operations on single events add to the definitions and to the metadata.
const SINGLE_REPLAYS_MAX: usize = 100;
const SKIPPED_MAX: usize = 100;
const REMOVED_MAX: usize = 10_000;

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

#[derive(Default, Deserialize)]
#[serde(default)]
struct ParkedMetadata {
    removed: BTreeSet<u64>,
}

impl Connectors {
    /// Returns the revisions of a connector's parked events.
    pub async fn parked(&self, name: &str) -> Result<ParkedEvents, Error> {
        let stream = parked(name);
        let Some(first) = self.first_event(&stream, Direction::Forwards).await? else {
            return Ok(ParkedEvents::default());
        };
        let last = self.first_event(&stream, Direction::Backwards).await?;
        let revisions = last.map_or(0..0, |last| first.revision..last.revision + 1);
        let (_, mut metadata): (_, ParkedMetadata) = self.latest(&format!("$${stream}")).await?;
        metadata
            .removed
            .retain(|revision| revisions.contains(revision));

        // Only a redaction after the oldest record can have left a gap.
        let mut redacted = BTreeSet::new();
        let has_inner_records = revisions.end - revisions.start > 2;
        if has_inner_records
            && let Some(redaction) = self.last_redaction().await?
            && redaction.position > first.position
        {
            redacted = self.gaps(&stream, revisions.clone()).await?;
            redacted.retain(|revision| !metadata.removed.contains(revision));
        }
        Ok(ParkedEvents {
            revisions,
            removed: metadata.removed,
            redacted,
        })
    }

    /// Returns the revisions of a range at which a system stream has no event.
    async fn gaps(&self, stream: &str, revisions: Range<u64>) -> Result<BTreeSet<u64>, Error> {
        let query = ScanQuery {
            streams: vec![stream.to_owned()],
            system: true,
            fields: vec![Field::Revision],
            ..ScanQuery::default()
        };
        let mut scanning = self.client.events().scan(&query).await?;

        let mut gaps = BTreeSet::new();
        let mut next = revisions.start;
        while let Some(page) = scanning.next().await? {
            for revision in page.revisions {
                gaps.extend(next..revision.min(revisions.end));
                next = next.max(revision + 1);
            }
        }
        gaps.extend(next..revisions.end);
        Ok(gaps)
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
        let info = self.info(name).await?;
        check_can_replay(&info.entry)?;
        let before = before.min(info.parked.revisions.end);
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
    pub async fn replay_event(&self, name: &str, origin: &str) -> Result<(), Error> {
        let info = self.info(name).await?;
        check_can_replay(&info.entry)?;
        check_can_remove(&info.parked)?;
        let records = self
            .parked_records(name, 1, |record| record.origin == origin)
            .await?;
        let Some(revision) = records.first().map(|record| record.revision) else {
            return Err(invalid(&format!("{origin} is not parked")));
        };

        self.change(name, |entry| {
            // A request is finished when its record is gone. Records after the known ones are newer than `info`.
            let is_open = |request: &SingleReplay| {
                info.parked.contains(request.revision)
                    || request.revision >= info.parked.revisions.end
            };
            entry.single_replays.retain(is_open);
            if entry
                .single_replays
                .iter()
                .any(|request| request.revision == revision)
            {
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
    pub async fn skip_event(&self, name: &str, origin: &str) -> Result<(), Error> {
        let info = self.info(name).await?;
        check_can_remove(&info.parked)?;
        let is_named = |record: &ParkedRecord| record.origin == origin;

        // Find the position, and add it to the definition so that the worker never sends the event.
        let position = match self.parked_records(name, 1, is_named).await?.pop() {
            Some(record) => record.position,
            None if info.entry.is_source => {
                return Err(invalid(&format!("{origin} is not parked")));
            }
            None => {
                let position = self.position_of(origin).await?;
                if info.report.is_done(position) {
                    return Err(invalid(&format!(
                        "{origin} is not parked, and the connector is already past it"
                    )));
                }
                Some(position)
            }
        };
        if let Some(position) = position {
            self.change(name, |entry| {
                add_skipped(&mut entry.skipped, position, info.report.done.position)
            })
            .await?;
        }

        // Check again, because the worker may have parked the event in the meantime.
        for record in self.parked_records(name, u64::MAX, is_named).await? {
            self.remove_parked(name, record.revision).await?;
        }
        Ok(())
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
        loop {
            // Never as a `Value`: a special key lifts its limit of depth, and the console runs this in a node.
            let (expected, mut metadata): (Expected, BTreeMap<String, Box<RawValue>>) =
                self.latest(&format!("$${}", parked(name))).await?;
            let current = self.parked(name).await?;
            let left = current.without(before, single);
            if left == current {
                return Ok(());
            }

            metadata.insert(
                "$tb".to_owned(),
                to_raw_value(&left.revisions.start).expect("a number is JSON"),
            );
            metadata.insert(
                "removed".to_owned(),
                to_raw_value(&left.removed).expect("numbers are JSON"),
            );
            let metadata = serde_json::to_string(&metadata).expect("its keys are strings");
            match self
                .client
                .set_metadata(&parked(name), expected, metadata)
                .await
            {
                // Another client has removed records in the meantime.
                Err(Error::WrongExpectedVersion { .. }) => {}
                other => return other.map(drop),
            }
        }
    }

    /// Looks up `revision@stream`, even if its stream hides the event: a connector sends those too.
    async fn position_of(&self, origin: &str) -> Result<u64, Error> {
        let parts = origin
            .split_once('@')
            .and_then(|(revision, stream)| Some((revision.parse::<u64>().ok()?, stream)));
        let (revision, stream) =
            parts.ok_or_else(|| invalid("name the event as revision@stream, such as 0@order-5"))?;
        let after = revision.checked_sub(1).map(Place::Revision);
        let query = Query {
            stream: Some(stream.to_owned()),
            after,
            limit: Some(1),
            hidden: true,
            ..Query::default()
        };
        let event = self
            .client
            .events()
            .read(&query)
            .await?
            .collect()
            .await?
            .pop();
        let event = event.filter(|event| event.revision == revision && event.stream == stream);
        Ok(event
            .ok_or_else(|| invalid(&format!("event {origin} not found")))?
            .position)
    }
}

fn check_can_replay(entry: &ConnectorEntry) -> Result<(), Error> {
    if entry.is_source {
        return Err(invalid(
            "a source cannot replay: append its parked records yourself, and then drop them",
        ));
    }
    Ok(())
}

fn check_can_remove(parked: &ParkedEvents) -> Result<(), Error> {
    if parked.removed.len() >= REMOVED_MAX {
        return Err(invalid(
            "too many parked events were removed individually: replay or drop the oldest ones first",
        ));
    }
    Ok(())
}

/// Adds a position. If the list is full, forgets the oldest one, provided that the connector is past it.
fn add_skipped(skipped: &mut BTreeSet<u64>, position: u64, done: u64) -> Result<(), Error> {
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

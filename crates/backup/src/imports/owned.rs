//! Records which events of the target belong to an import.
//!
//! A revision is added only with proof: the cluster has acknowledged it for an event or a stub of this import, or
//! the event there has the id of an event of the source. A record that is outdated after a crash therefore lacks
//! revisions, which the resumed run adds as it repeats their events, but it never has a wrong one.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};

use annals_client::{Place, Query, Recorded};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::Error;
use crate::overlap::Shown;
use crate::target::Target;

/// The revisions of an import in each stream of the target, as ascending ranges that do not touch. A stream has
/// several only if it has other events or stubs between them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owned(HashMap<String, Vec<Range<u64>>>);

impl Owned {
    /// Adds a revision, which must not be that of a tombstone.
    pub(crate) fn add(&mut self, stream: &str, revision: u64) {
        // Most streams never need a second range.
        let entry = self.0.entry(stream.to_owned());
        let ranges = entry.or_insert_with(|| Vec::with_capacity(1));

        // Replace the ranges that contain or touch the revision with their union.
        let first = ranges.partition_point(|range| range.end < revision);
        let end = ranges.partition_point(|range| range.start <= revision + 1);
        let mut union = revision..revision + 1;
        for range in ranges.drain(first..end) {
            union = union.start.min(range.start)..union.end.max(range.end);
        }
        ranges.insert(first, union);
    }

    /// Returns the first revision, from `from` on, that is not the import's.
    pub(crate) fn first_other(&self, stream: &str, from: u64) -> u64 {
        let mut ranges = self.0.get(stream).into_iter().flatten();
        let containing = ranges.find(|range| range.contains(&from));
        containing.map_or(from, |range| range.end)
    }

    /// Returns true if a revision is the import's.
    pub(crate) fn contains(&self, stream: &str, revision: u64) -> bool {
        self.first_other(stream, revision) > revision
    }

    /// Returns the smallest range that has all revisions of the import in a stream.
    pub(crate) fn span(&self, stream: &str) -> Option<Range<u64>> {
        let ranges = self.0.get(stream)?;
        Some(ranges.first()?.start..ranges.last()?.end)
    }

    /// Returns the streams to which the import has written, and those whose metadata it has written.
    pub(crate) fn streams_and_subjects(&self) -> impl Iterator<Item = &str> {
        let subjects = self.0.keys().filter_map(|stream| stream.strip_prefix("$$"));
        let only_described = subjects.filter(|subject| !self.0.contains_key(*subject));
        self.0.keys().map(String::as_str).chain(only_described)
    }

    /// True if the import has written to a stream or to its metadata.
    pub fn includes(&self, stream: &str) -> bool {
        self.0.contains_key(stream) || self.0.contains_key(&format!("$${stream}"))
    }
}

/// The latest event that a cluster has acknowledged to an import. [`Owned`] is valid only for a cluster that has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledged {
    pub(crate) stream: String,
    pub(crate) revision: u64,
    pub(crate) id: Uuid,
    /// The position of the last event of its batch.
    pub(crate) position: u64,
}

impl Acknowledged {
    /// Returns false if a cluster has never had the event, or was restored to a point before it.
    ///
    /// # Errors
    /// The cluster cannot be read.
    pub async fn is_in(&self, target: &Target) -> Result<bool, Error> {
        let stored = event_at(target, &self.stream, self.revision, Shown::AlsoHidden).await?;
        let tail = target.end().await?;
        if tail < self.position {
            return Ok(false);
        }
        if let Some(stored) = stored
            && !stored.is_erased()
        {
            return Ok(stored.id == self.id);
        }

        // After a scavenge or an erasure, only the revision is left to compare.
        let located = target.locate(tail, Some(&self.stream)).await?;
        Ok(located.revision >= Some(self.revision))
    }
}

/// Returns the event at a revision of the target, with a linearizable read.
pub(crate) async fn event_at(
    target: &Target,
    stream: &str,
    revision: u64,
    shown: Shown,
) -> Result<Option<Recorded>, Error> {
    let query = Query {
        stream: Some(stream.to_owned()),
        after: revision.checked_sub(1).map(Place::Revision),
        limit: Some(1),
        hidden: shown == Shown::AlsoHidden,
        ..Query::default()
    };
    let first = target.read(&query, ControlFlow::Break).await?;
    Ok(first.filter(|event| event.revision == revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_between_those_of_an_import_is_not_its_own() {
        let mut owned = Owned::default();
        for revision in [4, 0, 1, 3, 1] {
            owned.add("a", revision);
        }
        assert_eq!(owned.first_other("a", 0), 2);
        assert!(!owned.contains("a", 2) && !owned.contains("b", 0));
        assert_eq!(owned.first_other("a", 3), 5);
        assert_eq!(owned.span("a"), Some(0..5));

        owned.add("a", 2);
        assert_eq!(owned.first_other("a", 0), 5);
    }
}

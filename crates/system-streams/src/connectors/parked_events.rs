//! The parked (dead-lettered) events of a connector.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The records that are in a connector's stream of parked events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParkedEvents {
    /// The revisions from the oldest record to the latest.
    pub revisions: Range<u64>,
    /// The revisions in that range whose events were skipped or replayed individually.
    pub removed: BTreeSet<u64>,
    /// The other revisions in that range that have no record, because it was redacted.
    pub redacted: BTreeSet<u64>,
}

/// The metadata of the record of a parked event.
///
/// An append to several streams stores numbers as doubles. Positions and versions are below 2^53.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ParkedRecordMetadata {
    /// `revision@stream`, or `topic/partition/offset` for a source.
    pub origin: String,
    /// The error as the external system reported it, without secrets.
    pub reason: String,
    /// The position of the event in the log. `None` for a source.
    pub position: Option<f64>,
    /// The generation that parked it.
    pub generation: f64,
}

/// The request to send one parked event again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleReplay {
    /// The version of the connector with which it was requested.
    pub version: u64,
    /// The revision of the event's record.
    pub revision: u64,
}

impl ParkedEvents {
    /// Returns the number of parked events.
    pub fn count(&self) -> u64 {
        self.count_before(u64::MAX)
    }

    /// Returns the number of parked events whose records are before a revision.
    pub fn count_before(&self, revision: u64) -> u64 {
        let records = revision
            .min(self.revisions.end)
            .saturating_sub(self.revisions.start);
        let gaps = self.removed.range(..revision).count() + self.redacted.range(..revision).count();
        records.saturating_sub(gaps as u64)
    }

    /// True if no event is parked.
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// True if the event of this record is still parked.
    pub fn contains(&self, revision: u64) -> bool {
        self.revisions.contains(&revision)
            && !self.removed.contains(&revision)
            && !self.redacted.contains(&revision)
    }

    /// Returns what is left without the records before a revision, and without a single one.
    pub fn without(&self, before: u64, single: Option<u64>) -> Self {
        let mut start = before.clamp(self.revisions.start, self.revisions.end);
        let mut removed = self.removed.clone();
        removed.extend(single.filter(|revision| self.contains(*revision)));
        while removed.contains(&start) || self.redacted.contains(&start) {
            start += 1;
        }
        ParkedEvents {
            revisions: start..self.revisions.end,
            removed: removed.split_off(&start),
            redacted: self.redacted.range(start..).copied().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_can_be_removed_in_any_order() {
        let all = ParkedEvents {
            revisions: 3..7,
            ..ParkedEvents::default()
        };
        let holes = all
            .without(0, Some(4))
            .without(0, Some(6))
            .without(0, Some(99));
        assert_eq!((holes.count(), holes.count_before(5)), (2, 1));
        assert!(holes.contains(5) && !holes.contains(4));
        assert_eq!(
            holes.without(0, Some(3)),
            ParkedEvents {
                revisions: 5..7,
                removed: [6].into(),
                redacted: BTreeSet::new()
            }
        );
        assert_eq!(
            holes.without(6, None),
            ParkedEvents {
                revisions: 7..7,
                ..ParkedEvents::default()
            }
        );
    }

    #[test]
    fn a_redacted_record_is_not_parked() {
        let parked = ParkedEvents {
            revisions: 3..7,
            removed: [5].into(),
            redacted: [4].into(),
        };
        assert_eq!(parked.count(), 2);
        assert!(!parked.contains(4));

        let left = parked.without(0, Some(3));
        assert_eq!(left.revisions, 6..7);
        assert_eq!(left.count(), 1);
    }
}

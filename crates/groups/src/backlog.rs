//! The backlog of a group according to the store: the end of its source, and its parked
//! (dead-lettered) messages.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use annals_core::{Position, Revision, StreamName};
use annals_log::Failure;
use annals_store::Store;

use crate::definition::Definition;
use crate::{journal, source};

/// Backlog statistics, which the runner refreshes about once per second.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog {
    /// The latest revision or position in the source. `None` while the source is empty.
    pub(crate) known: Option<u64>,
    /// The number of parked messages.
    pub(crate) parked: u64,
    /// The age of the oldest parked message, or zero if there is none.
    pub(crate) oldest_parked: Duration,
    pub(crate) gaps: Gaps,
}

/// The parked messages that were redacted. Finding them reads all parked messages, so they are kept
/// until the next redaction in the parked stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    /// The latest redaction in the parked stream that they reflect.
    redacted_at: Option<Position>,
    /// Their revisions, ascending.
    revisions: Arc<[u64]>,
}

impl Backlog {
    /// Reads the current numbers of a group. `known_gaps` are those of the previous read. Blocking.
    pub(crate) fn read(
        store: &Store,
        definition: &Definition,
        known_gaps: Gaps,
    ) -> Result<Backlog, Failure> {
        let stream = journal::streams_of(definition)?.parked;
        let redacted_at = store.head(&stream)?.redacted_at;
        let (first, end) = journal::parked(store, definition)?;
        let gaps = if known_gaps.redacted_at == redacted_at {
            known_gaps
        } else {
            Gaps {
                redacted_at,
                revisions: find_stubs(store, &stream, first..end)?.into(),
            }
        };

        let oldest = match (first..end).find(|revision| !gaps.contains(*revision)) {
            Some(revision) => store.record_at(&stream, Revision::saturating(revision))?,
            None => None,
        };
        Ok(Backlog {
            known: source::end(store, &definition.name)?,
            parked: gaps.messages_in(first..end),
            oldest_parked: oldest.map_or(Duration::ZERO, |record| store.age(record.created())),
            gaps,
        })
    }
}

impl Gaps {
    /// Returns the number of these revisions of the parked stream that still have a message.
    pub(crate) fn messages_in(&self, revisions: Range<u64>) -> u64 {
        let gaps_before = |end: u64| self.revisions.partition_point(|gap| *gap < end) as u64;
        let gaps = gaps_before(revisions.end) - gaps_before(revisions.start);
        revisions.end - revisions.start - gaps
    }

    fn contains(&self, revision: u64) -> bool {
        self.revisions.binary_search(&revision).is_ok()
    }
}

fn find_stubs(
    store: &Store,
    stream: &StreamName,
    revisions: Range<u64>,
) -> Result<Vec<u64>, Failure> {
    let mut stubs = Vec::new();
    for revision in revisions {
        let record = store.record_at(stream, Revision::saturating(revision))?;
        if record.is_none() {
            stubs.push(revision);
        }
    }
    Ok(stubs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacted_messages_are_not_counted() {
        let gaps = Gaps {
            redacted_at: Some(Position::new(9)),
            revisions: [2, 3, 7].into(),
        };
        assert_eq!(gaps.messages_in(0..8), 5);
        assert_eq!(gaps.messages_in(3..7), 3);
        assert_eq!(gaps.messages_in(2..4), 0);
        assert_eq!(gaps.messages_in(7..7), 0);
    }
}

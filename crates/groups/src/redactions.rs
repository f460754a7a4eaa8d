//! The redactions that a group has processed.
//!
//! A group keeps loaded events in memory, where a redaction does not reach them. So its runner follows
//! `$redactions` and discards the messages whose events are named there. The runner may lag, and two
//! checks cover that time:
//!
//! - A message is checked against the store before it is sent ([`crate::visibility`]).
//! - Parking expects `$redactions` to end at the runner's [`RedactionMark`]. The reason of a parked
//!   (dead-lettered) message may quote the event, and must not be written after the erasure has
//!   searched for it.

use std::collections::HashSet;

use annals_core::erasure::redactions_stream;
use annals_core::{Expected, Position, Revision, Role, Target};
use annals_log::Failure;
use annals_reading::{RecordedEvent, ResolvedEvent};
use annals_store::{Record, Store};

/// The maximum number of events of `$redactions` that one read examines.
const READ_EVENTS_MAX: u64 = 256;

/// A point in `$redactions`: all events up to it are processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RedactionMark {
    /// The revision of the last processed event. `None` before the first.
    revision: Option<Revision>,
    /// The position of that event.
    position: Option<Position>,
}

/// The redactions between two marks.
pub(crate) struct RedactionBatch {
    pub(crate) after: RedactionMark,
    pub(crate) through: RedactionMark,
    /// The positions of the redacted events.
    positions: HashSet<Position>,
}

impl RedactionMark {
    /// Returns the current end of `$redactions`. Blocking.
    pub(crate) fn current(store: &Store) -> Result<RedactionMark, Failure> {
        let stream = redactions_stream();
        let revision = store.head(&stream)?.last;
        let position = match revision {
            Some(revision) => store.position_at(&stream, revision)?,
            None => None,
        };
        Ok(RedactionMark { revision, position })
    }

    /// True if the store has applied a later redaction.
    pub(crate) fn is_behind(self, store: &Store) -> bool {
        store.registers().last_redaction > self.position
    }

    /// Returns the condition that rejects an append if there is a later redaction.
    pub(crate) fn fence(self) -> Target {
        Target {
            stream: redactions_stream(),
            expected: self.revision.map_or(Expected::NoStream, Expected::Exactly),
            role: Role::Check,
        }
    }
}

impl RedactionBatch {
    /// Reads the next redactions after a mark. Blocking.
    pub(crate) fn read(store: &Store, after: RedactionMark) -> Result<RedactionBatch, Failure> {
        let stream = redactions_stream();
        let first = Revision::after(after.revision).get();
        let len = Revision::after(store.head(&stream)?.last).get();

        let mut through = after;
        let mut positions = HashSet::new();
        for revision in first..len.min(first + READ_EVENTS_MAX) {
            let revision = Revision::saturating(revision);
            let record = store.record_at(&stream, revision)?;
            if let Some(redacted) = record.as_ref().and_then(Record::redaction) {
                positions.extend(redacted.positions());
            }
            through = RedactionMark {
                revision: Some(revision),
                position: store.position_at(&stream, revision)?,
            };
        }
        Ok(RedactionBatch {
            after,
            through,
            positions,
        })
    }

    /// True if the event was redacted. For a link, also if its target was.
    pub(crate) fn affects(&self, event: &ResolvedEvent<Record>) -> bool {
        parts(event).any(|part| self.positions.contains(&part.position()))
    }
}

fn parts(event: &ResolvedEvent<Record>) -> impl Iterator<Item = &RecordedEvent<Record>> {
    [&event.event, &event.link].into_iter().flatten()
}

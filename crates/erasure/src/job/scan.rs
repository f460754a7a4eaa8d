//! One pass over the log, in search of the events that were derived from erased ones.
//!
//! A copy that is found becomes a cause at once. An effect always follows its cause, so one pass finds a
//! whole chain of them.

use std::collections::HashMap;
use std::ops::ControlFlow;

use annals_background::{Permit, StepSize};
use annals_core::erasure::{CopyKind, RedactedEvent};
use annals_core::{Position, StreamName};
use annals_log::Failure;
use annals_store::{PageLimit, Record, Store};

use crate::derived::{self, Causes};

/// The most that one step of a scan reads.
const SCAN_STEP: StepSize = StepSize {
    entries: 20_000,
    bytes: 4 * 1024 * 1024,
};

/// A scan in progress.
pub(super) struct Scan {
    /// The events whose effects are sought: those of the batch, and the copies that were found so far.
    pub(super) causes: Causes,
    /// The positions of those events.
    pub(super) followed: Vec<u64>,
    /// The last position that was examined.
    pub(super) through: Position,
}

/// An event that a scan has found.
pub(super) struct Found {
    pub(super) event: RedactedEvent,
    pub(super) kind: CopyKind,
}

impl Scan {
    /// Examines the next page of the log, whose size the permit limits. The scan must not be at the tail.
    /// Blocking.
    pub(super) fn next_page(
        &mut self,
        store: &Store,
        permit: Permit,
    ) -> Result<Vec<Found>, Failure> {
        let size = permit.size(SCAN_STEP);
        let limit = PageLimit {
            records: size.entries,
            bytes: size.bytes,
        };

        let after = self.through;
        let mut found = Vec::new();
        let visit = |record: &Record| {
            found.extend(self.examine(record));
            ControlFlow::<()>::Continue(())
        };
        permit.run(|| store.scan_all(after.next(), limit, visit))?;
        assert!(self.through > after, "a page before the tail is not empty");
        Ok(found)
    }

    /// Advances to a record, and returns it if it is related to a cause.
    fn examine(&mut self, record: &Record) -> Option<Found> {
        self.through = record.position();
        self.causes.add_if_link(record);

        let kind = self.causes.kind_of_copy(record)?;
        let event = derived::describe(record);
        self.causes.add(&event, self.through, None);
        self.followed.push(event.position);
        Some(Found { event, kind })
    }
}

/// Returns the events as causes, and for each of them the position after which its copies can be.
pub(super) fn causes_of(
    store: &Store,
    events: &[RedactedEvent],
) -> Result<(Causes, Vec<Position>), Failure> {
    let mut causes = Causes::default();
    let mut starts = Vec::with_capacity(events.len());
    let mut redacted_at: HashMap<&str, Option<Position>> = HashMap::new();
    for event in events {
        let stream = event.stream.as_str();
        let mut start = Position::new(event.position - 1);

        // A snapshot can precede the event in its write. Only the first event of a stream can move that
        // start, and finding it reads the whole write.
        if !redacted_at.contains_key(stream) {
            let head = store.head(&StreamName::new(stream)?)?;
            redacted_at.insert(stream, head.redacted_at);
            start = store.cut_at(start)?.map_or(start, |cut| cut.before);
        }
        causes.add(event, start, redacted_at[stream]);
        starts.push(start);
    }
    Ok((causes, starts))
}

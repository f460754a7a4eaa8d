//! Replays: parked messages that are delivered again.
//!
//! A replay covers the messages that were parked when it was requested. They are loaded in order,
//! as the group has room, and overtake the waiting events of the source. When the last of them is
//! done, all are removed from the parked stream at once. If the leader fails before that, all of
//! them remain parked, and the new leader does not resume the replay. A message that fails again is
//! parked again, at the end.
//!
//! Requests never wait for a replay, which may take forever without a consumer. Another replay
//! request extends it by the messages parked since, and a truncation is rejected.

use std::ops::Range;

use annals_core::Revision;
use annals_log::{Failure, broken};
use annals_store::Store;

use crate::definition::{Definition, GroupStreams};
use crate::feed::READ_BYTES;
use crate::source::{self, Loaded};

/// A replay in progress. All numbers are revisions in the parked stream.
#[derive(Debug)]
pub(crate) struct Replay {
    /// The first message that is still stored as parked.
    first: u64,
    /// The messages before this revision are removed together when all of them are done. Those of
    /// later requests follow in the next round, so that repeated requests do not delay removal.
    round_end: u64,
    /// The first message that was not read yet.
    next: u64,
    /// The revision after the last message.
    end: u64,
    /// True while a step is in progress. Only one step runs at a time.
    busy: bool,
}

/// The next step of a replay.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReplayStep {
    /// Read the messages of `[from, end)`.
    Read {
        /// The first.
        from: u64,
        /// The revision after the last.
        end: u64,
    },
    /// Drop parked messages below this revision: all of them are done.
    Drop(u64),
}

impl Replay {
    /// Starts a replay of the messages in `[first, end)`. Returns `None` if the range is empty.
    pub(crate) fn begin(first: u64, end: u64) -> Option<Replay> {
        if first >= end {
            return None;
        }
        Some(Replay {
            first,
            round_end: end,
            next: first,
            end,
            busy: false,
        })
    }

    /// Adds the messages before this revision to the replay.
    pub(crate) fn extend_to(&mut self, end: u64) {
        self.end = self.end.max(end);
    }

    /// Records that the messages of a round, which ends at this revision, were removed from the
    /// parked stream. The next round has all the others.
    pub(crate) fn removed_before(&mut self, revision: u64) {
        self.first = revision;
        self.round_end = self.end;
    }

    /// Returns true if no message is left and no step is in progress.
    pub(crate) fn is_finished(&self) -> bool {
        self.first == self.end && !self.busy
    }

    /// Returns the revisions of the messages in the replay. They are stored with the parked ones until
    /// all of them are done.
    pub(crate) fn revisions(&self) -> Range<u64> {
        self.first..self.end
    }

    /// Returns the next step, if one can run now. `room` is the free capacity of the group in
    /// messages. `is_done` returns whether all replayed messages before a revision are done.
    pub(crate) fn step(
        &mut self,
        room: usize,
        batch: usize,
        is_done: impl FnOnce(u64) -> bool,
    ) -> Option<ReplayStep> {
        if self.busy {
            return None;
        }
        let read_end = self.end.min(self.next + room.min(batch) as u64);
        let step = if self.next >= self.round_end && is_done(self.round_end) {
            Some(ReplayStep::Drop(self.round_end))
        } else if self.next < read_end {
            Some(ReplayStep::Read {
                from: self.next,
                end: read_end,
            })
        } else {
            None
        };
        self.busy = step.is_some();
        step
    }

    /// Records that all messages before this revision were read, which ends the step.
    pub(crate) fn read_to(&mut self, next: u64) {
        self.next = next;
        self.busy = false;
    }

    /// Ends the current step. If it changed nothing, it is retried.
    pub(crate) fn end_step(&mut self) {
        self.busy = false;
    }
}

/// The parked messages of one step.
pub(crate) struct ReplayBatch {
    /// Each with its revision and its event. Those whose event was deleted or redacted are left out.
    pub(crate) messages: Vec<(u64, Loaded)>,
    /// The revision after the last one that was read.
    pub(crate) end: u64,
}

/// Reads the parked messages of `[from, end)`, until their events have [`READ_BYTES`]. Blocking.
pub(crate) fn read(
    store: &Store,
    definition: &Definition,
    from: u64,
    end: u64,
) -> Result<ReplayBatch, Failure> {
    let mut batch = ReplayBatch {
        messages: Vec::new(),
        end,
    };
    let Some(GroupStreams { parked, .. }) = definition.streams() else {
        return Ok(batch);
    };
    let mut bytes = 0;
    for at in from..end {
        if bytes >= READ_BYTES {
            batch.end = at;
            break;
        }
        let record = store
            .record_at(&parked, Revision::saturating(at))
            .map_err(|error| broken(&error))?;
        if let Some(record) = record
            && let Some(loaded) = source::unpark(store, definition, &record)?
        {
            bytes += loaded.bytes;
            batch.messages.push((at, loaded));
        }
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_are_read_as_there_is_room_and_dropped_when_they_are_done() {
        assert!(Replay::begin(4, 4).is_none());
        let mut replay = Replay::begin(4, 9).expect("five messages");
        assert_eq!(replay.revisions(), 4..9);
        assert_eq!(
            replay.step(3, 20, |_| true),
            Some(ReplayStep::Read { from: 4, end: 7 })
        );
        assert_eq!(replay.step(3, 20, |_| true), None, "one thing at a time");
        replay.read_to(7);
        assert_eq!(replay.step(0, 20, |_| true), None, "no room");
        let last = Some(ReplayStep::Read { from: 7, end: 9 });
        assert_eq!(replay.step(9, 20, |_| true), last);
        replay.end_step();
        assert_eq!(replay.step(9, 20, |_| true), last, "again");
        replay.read_to(9);
        assert_eq!(
            replay.step(9, 20, |_| false),
            None,
            "some are with consumers"
        );
        assert_eq!(
            replay.step(9, 20, |before| before == 9),
            Some(ReplayStep::Drop(9))
        );
        replay.end_step();
        assert_eq!(
            replay.step(9, 20, |_| true),
            Some(ReplayStep::Drop(9)),
            "again"
        );
    }

    #[test]
    fn a_second_request_adds_what_was_parked_since_and_does_not_delay_the_first() {
        let mut replay = Replay::begin(0, 2).expect("two messages");
        assert_eq!(
            replay.step(9, 20, |_| false),
            Some(ReplayStep::Read { from: 0, end: 2 })
        );
        replay.read_to(2);
        replay.extend_to(1);
        replay.extend_to(5);
        assert_eq!(replay.revisions(), 0..5);
        assert_eq!(
            replay.step(9, 20, |_| false),
            Some(ReplayStep::Read { from: 2, end: 5 })
        );
        replay.read_to(5);

        assert_eq!(
            replay.step(9, 20, |before| before == 2),
            Some(ReplayStep::Drop(2))
        );
        replay.removed_before(2);
        replay.end_step();
        assert!(!replay.is_finished());
        assert_eq!(
            replay.step(9, 20, |before| before == 5),
            Some(ReplayStep::Drop(5))
        );
        replay.removed_before(5);
        replay.end_step();
        assert!(replay.is_finished());
    }

    #[test]
    fn a_batch_ends_when_its_events_are_large_enough() {
        let large: &str = "x".repeat(READ_BYTES * 2 / 3).leak();
        let (store, _directory) = source::tests::store_of(&[("order-1", "T", large)]);
        let definition = source::tests::definition("order-1", true);
        let parked = definition.streams().expect("it is stored").parked;
        for _ in 0..5 {
            source::tests::append(&store, parked.as_str(), "$>", "0@order-1");
        }

        for (from, revisions, end) in [(0, vec![0, 1], 2), (4, vec![4], 5)] {
            let batch = read(&store, &definition, from, 5).expect("readable");
            let found: Vec<u64> = batch.messages.iter().map(|(at, _)| *at).collect();
            assert_eq!((found, batch.end), (revisions, end));
        }
    }
}

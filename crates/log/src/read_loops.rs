//! Recognizes a replay that is made of many short reads.
//!
//! A read belongs to a *loop* if it starts where another read of the same account and list has just ended. Other
//! reads of that account are not affected by its loops.
//!
//! The table has a fixed size, and a collision forgets a loop. That only delays its throttling.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use annals_background::Task;
use annals_reading::Bookmark;
use parking_lot::Mutex;
use tokio::time::Instant;

const SLOTS: usize = 4_096;

/// A loop is forgotten if its next read does not start within this time.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The loops that are between two of their reads.
pub(crate) struct ReadLoops {
    hasher: RandomState,
    slots: Mutex<Vec<Option<Box<Paused>>>>,
}

/// The state that one read of a loop passes to the next.
pub(crate) struct ReadLoop {
    /// The events that its reads have returned.
    pub(crate) events: u64,
    /// Its background task, with the credit that lets it keep pace with its list.
    pub(crate) task: Task,
}

struct Paused {
    hash: u64,
    since: Instant,
    state: ReadLoop,
}

impl ReadLoops {
    pub(crate) fn new() -> ReadLoops {
        let slots = std::iter::repeat_with(|| None).take(SLOTS).collect();
        ReadLoops {
            hasher: RandomState::new(),
            slots: Mutex::new(slots),
        }
    }

    /// Records that a read of a loop has ended here.
    pub(crate) fn pause(&self, end: &Bookmark, state: ReadLoop) {
        let hash = self.hash(state.task.owner(), end, end.next);
        let since = Instant::now();
        self.slots.lock()[hash as usize % SLOTS] = Some(Box::new(Paused { hash, since, state }));
    }

    /// True if a read from here continues a loop.
    pub(crate) fn has(&self, owner: &str, start: &Bookmark) -> bool {
        self.find(&self.slots.lock(), owner, start).is_some()
    }

    /// Removes and returns the loop that a read from here continues.
    pub(crate) fn resume(&self, owner: &str, start: &Bookmark) -> Option<ReadLoop> {
        let mut slots = self.slots.lock();
        let slot = self.find(&slots, owner, start)?;
        Some(slots[slot].take()?.state)
    }

    fn find(&self, slots: &[Option<Box<Paused>>], owner: &str, start: &Bookmark) -> Option<usize> {
        // Many clients start at the last event that they have, and skip it. With a count of 1, that would only
        // repeat the previous read.
        let overlap = u64::from(start.wanted > 1);
        let after_overlap = if start.is_forward {
            start.next + overlap
        } else {
            start.next.saturating_sub(overlap)
        };
        for next in [start.next, after_overlap] {
            let hash = self.hash(owner, start, next);
            let slot = hash as usize % SLOTS;
            if let Some(paused) = &slots[slot]
                && paused.hash == hash
                && paused.since.elapsed() <= PAUSE_MAX
            {
                return Some(slot);
            }
        }
        None
    }

    fn hash(&self, owner: &str, place: &Bookmark, next: u64) -> u64 {
        self.hasher
            .hash_one((owner, &place.list, place.is_forward, next))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use annals_background::{Budget, Kind, Settings};
    use annals_core::StreamName;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_prompt_read_of_the_same_account_from_the_same_place_continues_a_loop() {
        let budget = Arc::new(Budget::new(Settings::default()));
        let loops = ReadLoops::new();
        let at = |next| Bookmark {
            list: None,
            is_forward: true,
            next,
            end: 50_000,
            wanted: 100,
        };
        let other_list = Bookmark {
            list: StreamName::new("a-1").ok(),
            ..at(200)
        };
        let repeated = Bookmark {
            wanted: 1,
            ..at(199)
        };
        let backwards = Bookmark {
            is_forward: false,
            ..at(200)
        };
        for (owner, start, pause_ms, continues) in [
            ("ann", at(200), 0, true),
            ("ann", at(199), 9_000, true),
            ("ann", at(200), 11_000, false),
            ("ann", at(201), 0, false),
            ("ann", repeated, 0, false),
            ("bob", at(200), 0, false),
            ("ann", other_list, 0, false),
            ("ann", backwards, 0, false),
        ] {
            let task = Task::new(&budget, Kind::Read, "ann");
            loops.pause(&at(200), ReadLoop { events: 7, task });
            tokio::time::advance(Duration::from_millis(pause_ms)).await;
            assert_eq!(
                loops.resume(owner, &start).is_some(),
                continues,
                "{owner} {start:?}"
            );
            assert!(
                loops.resume(owner, &start).is_none(),
                "it continues only once"
            );
        }
    }
}

//! The walk through the index of timers, and its checkpoint in `$timers`.
//!
//! # Invariants
//! - Every pending timer has a key at or after [`Queue::checkpoint`], and so has every timer that is set later. Any
//!   checkpoint of any leader is therefore valid, and needs no expected revision.
//! - An imported timer waits for the end of its import. The import may still bring the event that has ended the
//!   timer, and would collide with an event that fired into one of its streams.

use std::collections::BTreeMap;

use annals_core::system_streams::names::{TIMER_CHECKPOINTS, TIMER_IMPORTS};
use annals_core::{Append, Command, Event, Expected, Position, StreamName, Timestamp};
use annals_store::{Author, Error, Record, Store, TimerKey};
use uuid::Uuid;

use crate::firing::{Attempt, Firing, Pending};

/// The most keys that one page examines. It also bounds the appends in flight.
pub(crate) const PAGE_KEYS: usize = 256;

/// After this many due keys in a row, the others are background work.
const BACKLOG_KEYS: usize = 1_000;

/// The number of keys after which a checkpoint is written. A new leader examines about as many again.
pub(crate) const CHECKPOINT_KEYS: usize = 1_000;

const CHECKPOINT_TYPE: &str = "$timersCheckpoint";

/// The place of a leader in the index of timers.
pub(crate) struct Queue {
    /// The lowest key that was not examined.
    next: TimerKey,
    /// [`Store::lowest_future_timer`] before the latest page.
    future: TimerKey,
    /// The timers that have to be planned again, because one of their streams has changed.
    retries: BTreeMap<TimerKey, Attempt>,
    /// The position at which the latest import with timers has ended.
    imported_through: Position,
    /// The lowest key that was passed because its import had not ended.
    awaiting_import: Option<TimerKey>,
    saved: TimerKey,
    keys_since_saved: usize,
    /// The number of keys since a page last reached one that was not due.
    due_in_a_row: usize,
}

/// The result of examining some keys.
#[derive(Default)]
pub(crate) struct Page {
    /// The appends to propose, in the order of their keys.
    pub(crate) firings: Vec<Firing>,
    /// The time of the first of them, or else that of the next key.
    pub(crate) next_due: Option<Timestamp>,
    /// The time of the earliest timer that waits for the end of an import, which wakes nobody.
    pub(crate) awaiting_import: Option<Timestamp>,
}

impl Queue {
    /// Starts at the latest checkpoint, or at the first key if none can be read. Blocking.
    pub(crate) fn resume(store: &Store) -> Result<Queue, Error> {
        let latest = last_record(store, TIMER_CHECKPOINTS)?;
        let checkpoint = latest.as_ref().and_then(parse_checkpoint);
        let checkpoint = checkpoint.unwrap_or(TimerKey::FIRST);
        Ok(Queue {
            next: checkpoint,
            future: checkpoint,
            retries: BTreeMap::new(),
            imported_through: Position::START,
            awaiting_import: None,
            saved: checkpoint,
            keys_since_saved: 0,
            due_in_a_row: 0,
        })
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.due_in_a_row > BACKLOG_KEYS
    }

    /// Examines the retries, and the next keys up to `now`. Each firing of the page must be applied or passed to
    /// [`Queue::retry`] before the queue is used again. Blocking.
    pub(crate) fn next_page(&mut self, store: &Store, now: Timestamp) -> Result<Page, Error> {
        // Only imported timers exist while the clock is held, and a migration may need several imports.
        if store.is_clock_held()? {
            let first = store.timer_keys(self.next, 1)?.pop();
            return Ok(Page {
                awaiting_import: first.map(|key| key.time),
                ..Page::default()
            });
        }
        self.rewind(store)?;

        // Take the keys that are due.
        let mut attempts = std::mem::take(&mut self.retries);
        let free = PAGE_KEYS.saturating_sub(attempts.len()).max(1);
        let keys = store.timer_keys(self.next, free + 1)?;
        let due = keys.partition_point(|key| key.time <= now).min(free);
        for &key in &keys[..due] {
            self.next = key.next();
            // The next rewind returns to a key whose entry is not applied completely.
            if key.position < self.future.position {
                attempts.entry(key).or_insert(Attempt::first(key));
            }
        }
        self.keys_since_saved += due;
        self.due_in_a_row = if due == free {
            self.due_in_a_row + due
        } else {
            0
        };

        // Most of them may belong to timers that were cancelled or set again.
        let mut firings: Vec<Firing> = Vec::new();
        while let Some((key, attempt)) = attempts.pop_first() {
            let Some(pending) = Pending::at(store, key, now)? else {
                continue;
            };
            let is_imported = pending.record.marks().author == Author::Import;
            if is_imported && key.position > self.imported_through {
                self.awaiting_import = Some(self.awaiting_import.unwrap_or(key).min(key));
            } else if pending.depends_on(&firings) {
                // It and all later ones wait for the next page, so that the order holds.
                self.retries = std::mem::take(&mut attempts);
                self.retry(attempt);
            } else {
                firings.push(pending.plan(store, attempt)?);
            }
        }

        let first = firings.first().map(|firing| firing.key);
        let next_key = first.or(keys.get(due).copied());
        Ok(Page {
            firings,
            next_due: next_key.map(|key| key.time),
            awaiting_import: self.awaiting_import.map(|key| key.time),
        })
    }

    /// Returns to the keys that were added or released behind `next`.
    fn rewind(&mut self, store: &Store) -> Result<(), Error> {
        // The clock is ahead of the latest event, so `next` can be above the key of a timer that is set later.
        let future = store.lowest_future_timer();
        if future != self.future {
            self.next = self.next.min(self.future);
            self.future = future;
        }

        let latest_import = last_record(store, TIMER_IMPORTS)?;
        let imported_through = latest_import.map_or(Position::START, |end| end.position());
        if imported_through != self.imported_through {
            self.imported_through = imported_through;
            if let Some(first) = self.awaiting_import.take() {
                self.next = self.next.min(first);
            }
        }
        Ok(())
    }

    /// Adds a timer of the latest page to the next one.
    pub(crate) fn retry(&mut self, attempt: Attempt) {
        self.retries.insert(attempt.key, attempt);
    }

    /// Returns the key at which another leader could continue.
    fn checkpoint(&self) -> TimerKey {
        let first_retry = self.retries.keys().next().copied();
        let unfinished = first_retry.into_iter().chain(self.awaiting_import);
        unfinished.fold(self.next.min(self.future), TimerKey::min)
    }

    /// Returns the command that saves the checkpoint, if enough keys were examined since the previous one.
    pub(crate) fn checkpoint_if_due(&mut self) -> Option<Command> {
        let checkpoint = self.checkpoint();
        if self.keys_since_saved < CHECKPOINT_KEYS || checkpoint <= self.saved {
            return None;
        }
        self.saved = checkpoint;
        self.keys_since_saved = 0;

        let data = serde_json::json!({
            "time": checkpoint.time.ticks(),
            "position": checkpoint.position.get(),
        });
        let event = Event::system_json(Uuid::new_v4(), CHECKPOINT_TYPE, data.to_string().into());
        let stream = own_stream(TIMER_CHECKPOINTS);
        let append = Append::single(stream, Expected::Any, vec![event]);
        Some(Command::Append(append))
    }
}

fn parse_checkpoint(record: &Record) -> Option<TimerKey> {
    let data = record.data_slice();
    Some(TimerKey {
        time: Timestamp::from_ticks(annals_json::field(data, "time")?),
        position: Position::new(annals_json::field(data, "position")?),
    })
}

/// Returns the last event of a stream or its stub, whatever the stream's metadata says.
fn last_record(store: &Store, name: &'static str) -> Result<Option<Record>, Error> {
    let stream = own_stream(name);
    match store.head(&stream)?.last {
        Some(last) => store.stored_record_at(&stream, last),
        None => Ok(None),
    }
}

fn own_stream(name: &'static str) -> StreamName {
    StreamName::new(name).expect("our own names are valid")
}

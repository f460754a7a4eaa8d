//! The walk through the index of timers, and its checkpoint in `$timers`.
//!
//! # Invariants
//! - Every pending timer has a key at or after [`Queue::checkpoint`], and so has every timer that is set later. The
//!   exception are imported timers, of which a checkpoint has the lowest key. Any checkpoint of any leader is therefore valid, and needs no expected revision.
//! - An imported timer waits until an administrator releases it. An import may still bring the event that has ended
//!   the timer, and would collide with an event that fired into one of its streams.
//! - Once an account has used its share of a page, all its later timers wait. They are its *backlog*.
//!   The walk passes them, and a second walk for that account follows.

use std::collections::{BTreeMap, HashSet, VecDeque};

use annals_core::system_streams::names::{TIMER_CHECKPOINTS, TIMER_IMPORTS};
use annals_core::{Append, Command, Event, Expected, Position, StreamName, Timestamp};
use annals_quota::{Guard, Key, Pool, table};
use annals_store::{Error, Record, Store, TimerKey};
use uuid::Uuid;

use crate::firing::{Attempt, Firing, Pending};

/// The most keys that one walk examines for a page.
const PAGE_KEYS: usize = 4_096;

/// After this many due keys in a row, the others are background work.
const BACKLOG_KEYS: usize = 1_000;

/// The number of keys after which a checkpoint is written. A new leader examines about as many again.
pub(crate) const CHECKPOINT_KEYS: usize = 1_000;

const CHECKPOINT_TYPE: &str = "$timersCheckpoint";
/// The keys in its data.
const NEXT: &str = "next";
const AWAITING_IMPORT: &str = "awaitingImport";
const IMPORTED_THROUGH: &str = "importedThrough";

/// The place of a leader in the index of timers.
pub(crate) struct Queue {
    /// The lowest key that was not examined.
    next: TimerKey,
    /// [`Store::lowest_future_timer`] before the latest page.
    future: TimerKey,
    /// The timers that have to be planned again, because one of their streams has changed.
    retries: BTreeMap<TimerKey, Attempt>,
    /// The lowest key of each account's backlog.
    backlogs: BTreeMap<String, TimerKey>,
    /// The accounts with a backlog, in the order of their turns.
    turns: VecDeque<String>,
    firings: Pool,
    /// The position of the latest release of imported timers.
    imported_through: Position,
    /// The lowest key that was passed because it was imported and not released.
    awaiting_import: Option<TimerKey>,
    saved: TimerKey,
    keys_since_saved: usize,
    /// The number of keys since a page last reached one that was not due.
    due_in_a_row: usize,
}

/// The result of examining some keys.
#[derive(Default)]
pub(crate) struct Page {
    /// The appends to propose. Those of one account are in the order of their keys.
    pub(crate) firings: Vec<Firing>,
    /// Their parts of the quota, and those of the blocked timers.
    pub(crate) shares: Vec<Guard>,
    /// The targets of the timers that wait for the outcome of this page.
    blocked: HashSet<StreamName>,
    /// The time of the earliest of them, of the backlogs and of the next key.
    pub(crate) next_due: Option<Timestamp>,
    /// The time of the earliest timer that waits for its release, which wakes nobody.
    pub(crate) awaiting_import: Option<Timestamp>,
    /// True if there are keys, but the clock of the log is held. Its release wakes nobody either.
    pub(crate) awaits_clock: bool,
}

impl Queue {
    /// Starts at the latest checkpoint, or at the first key if none can be read. Blocking.
    pub(crate) fn resume(store: &Store) -> Result<Queue, Error> {
        let latest = last_record(store, TIMER_CHECKPOINTS)?;
        let data = latest.as_ref().map_or(&[][..], Record::data_slice);
        let checkpoint = decode_key(data, NEXT).unwrap_or(TimerKey::FIRST);
        let imported_through = annals_json::field(data, IMPORTED_THROUGH);
        Ok(Queue {
            next: checkpoint,
            future: checkpoint,
            retries: BTreeMap::new(),
            backlogs: BTreeMap::new(),
            turns: VecDeque::new(),
            firings: Pool::new(&table::TIMER_FIRINGS),
            imported_through: imported_through.map_or(Position::START, Position::new),
            awaiting_import: decode_key(data, AWAITING_IMPORT),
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
            return Ok(Page {
                awaits_clock: !store.timer_keys(self.next, 1)?.is_empty(),
                ..Page::default()
            });
        }
        self.rewind(store)?;

        // Earlier timers come first: the retries, and the backlog of one account.
        let mut page = Page::default();
        for attempt in std::mem::take(&mut self.retries).into_values() {
            self.examine(store, now, attempt, None, &mut page)?;
        }
        if let Some(account) = self.turns.pop_front() {
            self.walk_backlog(store, now, account, &mut page)?;
        }

        // Then the keys that have become due.
        let keys = store.timer_keys(self.next, PAGE_KEYS + 1)?;
        let due = keys.partition_point(|key| key.time <= now).min(PAGE_KEYS);
        for &key in &keys[..due] {
            self.next = key.next();
            self.examine(store, now, Attempt::first(key), None, &mut page)?;
        }
        self.keys_since_saved += due;
        let has_more = due == PAGE_KEYS || !self.backlogs.is_empty();
        self.due_in_a_row = if has_more { self.due_in_a_row + due } else { 0 };

        let fired = page.firings.iter().map(|firing| firing.key);
        let waiting = self.backlogs.values().chain(keys.get(due)).copied();
        page.next_due = fired.chain(waiting).min().map(|key| key.time);
        page.awaiting_import = self.first_awaiting_import(store, now)?;
        Ok(page)
    }

    /// Examines the next keys of an account's backlog, which ends at `next`.
    fn walk_backlog(
        &mut self,
        store: &Store,
        now: Timestamp,
        account: String,
        page: &mut Page,
    ) -> Result<(), Error> {
        let first = self
            .backlogs
            .remove(&account)
            .expect("an account has turns while it has a backlog");
        for (examined, key) in store
            .timer_keys(first, PAGE_KEYS + 1)?
            .into_iter()
            .enumerate()
        {
            if key >= self.next || self.backlogs.contains_key(&account) {
                break;
            }
            // The clock may have stepped back since the key was passed.
            if examined == PAGE_KEYS || key.time > now {
                self.postpone(&account, key);
                break;
            }
            self.keys_since_saved += 1;
            self.examine(store, now, Attempt::first(key), Some(&account), page)?;
        }
        Ok(())
    }

    /// Adds the timer of a key to the page if it is pending and may fire now. With `only`, it ignores other accounts.
    fn examine(
        &mut self,
        store: &Store,
        now: Timestamp,
        attempt: Attempt,
        only: Option<&str>,
        page: &mut Page,
    ) -> Result<(), Error> {
        // The next rewind returns to a key whose entry is not applied completely.
        let key = attempt.key;
        if key.position >= self.future.position {
            return Ok(());
        }
        let Some(record) = store.record(key.position)? else {
            return Ok(());
        };
        let account = record.created_by().unwrap_or_default().to_owned();
        let is_in_backlog = self
            .backlogs
            .get(&account)
            .is_some_and(|first| *first <= key);
        if is_in_backlog || only.is_some_and(|only| only != account) {
            return Ok(());
        }

        // Most keys may belong to timers that were cancelled or set again. A rewind can repeat those of the page.
        let Some(pending) = Pending::of(store, record, now)? else {
            return Ok(());
        };
        if page.firings.iter().any(|firing| firing.key == key) {
            return Ok(());
        }
        if self.awaits_release(&pending) {
            self.awaiting_import = Some(self.awaiting_import.unwrap_or(key).min(key));
            return Ok(());
        }
        let Ok(share) = self.firings.try_take(&Key::account(&account), 1) else {
            self.postpone(&account, key);
            return Ok(());
        };
        page.shares.push(share);

        // A condition must see the earlier events for its target, and then the later ones must wait too.
        let target = pending.target();
        let earlier = page.firings.iter().rfind(|firing| firing.target == target);
        if page.blocked.contains(&target)
            || earlier.is_some_and(|earlier| pending.depends_on(earlier))
        {
            page.blocked.insert(target);
            self.retry(attempt);
        } else {
            let firing = pending.plan(store, attempt, earlier)?;
            page.firings.push(firing);
        }
        Ok(())
    }

    fn awaits_release(&self, pending: &Pending) -> bool {
        pending.is_imported() && pending.record.position() > self.imported_through
    }

    /// Moves `awaiting_import` past the timers that have ended meanwhile. Returns its time.
    fn first_awaiting_import(
        &mut self,
        store: &Store,
        now: Timestamp,
    ) -> Result<Option<Timestamp>, Error> {
        for _ in 0..PAGE_KEYS {
            let Some(from) = self.awaiting_import else {
                break;
            };
            let key = store.timer_keys(from, 1)?.pop();
            let Some(key) = key.filter(|key| *key < self.next) else {
                self.awaiting_import = None;
                break;
            };
            if let Some(record) = store.record(key.position)?
                && let Some(pending) = Pending::of(store, record, now)?
                && self.awaits_release(&pending)
            {
                return Ok(Some(key.time));
            }
            self.awaiting_import = Some(key.next());
        }
        Ok(self.awaiting_import.map(|key| key.time))
    }

    /// Makes a key the start of its account's backlog.
    fn postpone(&mut self, account: &str, key: TimerKey) {
        match self.backlogs.insert(account.to_owned(), key) {
            Some(previous) => assert!(key < previous, "the keys of a backlog are not examined"),
            None => self.turns.push_back(account.to_owned()),
        }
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
        let unfinished = first_retry
            .into_iter()
            .chain(self.backlogs.values().copied());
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
            NEXT: encode_key(checkpoint),
            AWAITING_IMPORT: self.awaiting_import.map(encode_key),
            IMPORTED_THROUGH: self.imported_through.get(),
        });
        let event = Event::system_json(Uuid::new_v4(), CHECKPOINT_TYPE, data.to_string().into());
        let stream = own_stream(TIMER_CHECKPOINTS);
        let append = Append::single(stream, Expected::Any, vec![event]);
        Some(Command::Append(append))
    }
}

fn encode_key(key: TimerKey) -> [u64; 2] {
    [key.time.ticks(), key.position.get()]
}

fn decode_key(checkpoint: &[u8], field: &str) -> Option<TimerKey> {
    let [time, position]: [u64; 2] = annals_json::field(checkpoint, field)?;
    Some(TimerKey {
        time: Timestamp::from_ticks(time),
        position: Position::new(position),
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

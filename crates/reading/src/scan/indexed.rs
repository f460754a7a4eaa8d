//! Rows that come from the indexes of event types, without their records.
//!
//! A count needs at most the type of each row, and `$et-…` has that. But an index also has entries that are not
//! rows. So a scan divides its range into [`Window`]s, and first finds the positions that an index cannot decide.
//! It checks their records as any other scan does.
//!
//! # Invariant
//! An index decides only an event that is certainly a row:
//! - Its stream is an application's, and has no metadata or tombstone. So retention neither hides nor scavenges it.
//! - The reader may read all such streams.
//! - No redaction follows it.
//! - Its type does not start with `$`. That excludes the stubs of imports, and `$et-$deleted`, which has other types.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use annals_core::access::policies::Policies;
use annals_core::{Position, Revision, StreamName};
use annals_store::{Direction, IndexName, PageLimit, Record, Store};

use super::visibility::LIST_LIFETIME;
use super::{Conditions, Matching, Rows, ScanRange, Stop};
use crate::{Error, ReadScope, RecordedEvent, ResolvedEvent, Sink as _};

/// The fewest entries for which a scan uses windows. The unit tests reach these limits with small logs.
const ENTRIES_MIN: u64 = if cfg!(test) { 1 } else { 4_000 };

/// The most positions of a window.
const WINDOW_POSITIONS: u64 = if cfg!(test) { 32 } else { 32_768 };

/// The most records that are read for a window. With more, it is cheaper to read all of them in order.
const RECORDS_MAX: usize = if cfg!(test) { 24 } else { 4_000 };

/// The most system streams, and the most streams with metadata or a tombstone. Each window looks up all of them.
const STREAMS_MAX: usize = 512;

/// The most types whose indexes are read for a window.
const TYPES_MAX: usize = 64;

/// Passing this many positions of a window costs about as much as reading one record.
const POSITIONS_PER_RECORD: usize = 16;

/// The state of a scan that takes its rows from windows.
#[derive(Clone, Debug, Default)]
pub(super) struct Windows {
    /// Listed in the first step. A later stream has no event in the range.
    system_streams: Option<Arc<[StreamName]>>,
    current: Option<Arc<Window>>,
}

/// What is known about some consecutive positions.
#[derive(Debug)]
pub(super) struct Window {
    after: Position,
    until: Position,
    /// One for each position.
    slots: Vec<Slot>,
    types: Vec<String>,
    listed_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slot {
    /// Not decided yet.
    Unknown,
    /// A row, with the number of its type in [`Window::types`].
    Row(u8),
    /// An event of a type that is not wanted.
    OtherType,
    /// An event of a system stream.
    System,
    /// An event whose record must be checked.
    Record,
}

impl Windows {
    /// Returns `None` unless the conditions name at most types, and enough of the range has these types.
    pub(super) fn new(conditions: &Conditions, range: ScanRange, entries: u64) -> Option<Windows> {
        let types = &conditions.types;
        let only_types = Conditions {
            types: types.clone(),
            snapshot: conditions.snapshot,
            ..Conditions::default()
        };
        let has_indexes = types.len() <= TYPES_MAX && types.iter().all(|name| is_decisive(name));
        let positions = range.until.get() - range.after.get();
        let is_worthwhile = entries >= ENTRIES_MIN.max(positions / POSITIONS_PER_RECORD as u64);
        (*conditions == only_types && has_indexes && is_worthwhile).then(Windows::default)
    }

    /// Returns a window with the first position of `rest`. `None` if the scan must read each record. Blocking.
    pub(super) fn advance(
        &mut self,
        store: &Store,
        scope: &ReadScope,
        types: &BTreeSet<String>,
        rest: ScanRange,
    ) -> Result<Option<Arc<Window>>, Error> {
        if store.registers().last_redaction > Some(rest.after) {
            return Ok(None);
        }
        if let Some(window) = &self.current
            && rest.after < window.until
            && window.listed_at.elapsed() < LIST_LIFETIME
        {
            return Ok(Some(Arc::clone(window)));
        }

        let mut window = Window::starting(rest);
        let Some(restricted) = restricted_streams(store, scope)? else {
            return Ok(None);
        };
        let Some(system) = self.system_streams(store)? else {
            return Ok(None);
        };
        window.select_types(store, types)?;
        window.mark_streams(store, &restricted, Slot::Record)?;
        window.mark_streams(store, &system, Slot::System)?;
        let is_complete = window.discover_types(store)?;
        self.current = is_complete.then(|| Arc::new(window));
        Ok(self.current.clone())
    }

    /// Returns all system streams, unless there are too many.
    fn system_streams(&mut self, store: &Store) -> Result<Option<Arc<[StreamName]>>, Error> {
        if self.system_streams.is_none() {
            let listed = store.list_streams("$", "", STREAMS_MAX + 1, true)?;
            if listed.len() <= STREAMS_MAX {
                self.system_streams = Some(listed.into_iter().map(|(name, _)| name).collect());
            }
        }
        Ok(self.system_streams.clone())
    }
}

/// True if the index of a type has exactly its events, and none of them is the stub of an import.
fn is_decisive(event_type: &str) -> bool {
    let is_ordinary = !event_type.is_empty() && !event_type.starts_with('$');
    is_ordinary && IndexName::EventType(event_type.to_owned()).is_maintained()
}

/// Returns the streams with metadata or a tombstone. `None` if there are too many, or if the reader may not be
/// allowed to read all other application streams.
fn restricted_streams(store: &Store, scope: &ReadScope) -> Result<Option<Vec<StreamName>>, Error> {
    if scope.is_limited() {
        let policies = store.policies()?;
        let has_rules = policies.as_deref().is_some_and(has_rules);
        if has_rules || !scope.includes_streams_with_defaults(store, policies.as_deref())? {
            return Ok(None);
        }
    }
    let mut streams = Vec::new();
    let is_complete = store.visit_restricted_streams(STREAMS_MAX, |name| {
        streams.extend(StreamName::new(String::from_utf8_lossy(name).into_owned()).ok());
    })?;
    Ok(is_complete.then_some(streams))
}

/// Policies that cannot be parsed have no rules, but close every stream as if they had one.
fn has_rules(policies: &Policies) -> bool {
    policies.rule_count() > 0 || policies.rule_for("any").is_some()
}

fn record_at(store: &Store, position: Position) -> Result<Record, Error> {
    let one = PageLimit {
        records: 1,
        bytes: usize::MAX,
    };
    let record = store.records_at(&[position], one)?.pop();
    Ok(record.expect("a page has at least one record"))
}

impl Window {
    fn starting(rest: ScanRange) -> Window {
        let positions = WINDOW_POSITIONS.min(rest.until.get() - rest.after.get());
        Window {
            after: rest.after,
            until: Position::new(rest.after.get() + positions),
            slots: vec![Slot::Unknown; positions as usize],
            types: Vec::new(),
            listed_at: Instant::now(),
        }
    }

    /// Returns the number of its slots up to and including a position.
    fn slots_through(&self, position: Position) -> usize {
        (position.get() - self.after.get()) as usize
    }

    fn position_of(&self, slot: usize) -> Position {
        Position::new(self.after.get() + 1 + slot as u64)
    }

    /// Applies a condition on the type, if there is one.
    fn select_types(&mut self, store: &Store, types: &BTreeSet<String>) -> Result<(), Error> {
        if types.is_empty() {
            return Ok(());
        }
        self.slots.fill(Slot::OtherType);
        for name in types {
            self.mark_type(store, name, Slot::OtherType)?;
        }
        Ok(())
    }

    /// Marks the events of a type as rows, if their slots are `replaced`.
    fn mark_type(&mut self, store: &Store, name: &str, replaced: Slot) -> Result<(), Error> {
        let number = u8::try_from(self.types.len()).expect("a window has few types");
        self.types.push(name.to_owned());

        let index = IndexName::EventType(name.to_owned());
        let first = store.index_len_at(&index, self.after)?;
        let end = store.index_len_at(&index, self.until)?;
        if first == end {
            return Ok(());
        }
        for position in store.index_positions(&index, first..end, Direction::Forward)? {
            let slot = self.slots_through(position) - 1;
            if self.slots[slot] == replaced {
                self.slots[slot] = Slot::Row(number);
            }
        }
        Ok(())
    }

    fn mark_streams(
        &mut self,
        store: &Store,
        streams: &[StreamName],
        mark: Slot,
    ) -> Result<(), Error> {
        for stream in streams {
            for position in self.positions_of(store, stream)? {
                let slot = self.slots_through(position) - 1;
                if self.slots[slot] != Slot::OtherType {
                    self.slots[slot] = mark;
                }
            }
        }
        Ok(())
    }

    /// Returns its positions that have an event or the tombstone of a stream.
    fn positions_of(&self, store: &Store, stream: &StreamName) -> Result<Vec<Position>, Error> {
        let first = store.stream_len_at(stream, self.after)?;
        let end = store.stream_len_at(stream, self.until)?;
        let mut positions = Vec::new();
        if first < end {
            positions = store.stream_positions(stream, first..end, Direction::Forward)?;
        }
        let tombstone = store.position_at(stream, Revision::TOMBSTONE)?;
        positions.extend(tombstone.filter(|at| self.after < *at && *at <= self.until));
        Ok(positions)
    }

    /// Decides the remaining slots. The first record of each type says which index has the others. Returns false
    /// if too many records must be checked.
    fn discover_types(&mut self, store: &Store) -> Result<bool, Error> {
        let mut records = 0;
        for slot in 0..self.slots.len() {
            if self.slots[slot] == Slot::Unknown {
                let record = record_at(store, self.position_of(slot))?;
                if self.types.len() < TYPES_MAX && is_decisive(record.event_type()) {
                    self.mark_type(store, record.event_type(), Slot::Unknown)?;
                } else {
                    self.slots[slot] = Slot::Record;
                }
            }
            records += usize::from(self.slots[slot] == Slot::Record);
            if records > RECORDS_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Passes the next positions to the sink, as many as cost the same as the records of `limit`. Blocking.
    pub(super) fn read<R: Rows>(
        &self,
        limit: PageLimit,
        sink: &mut Matching<'_, R>,
    ) -> Result<(), Stop> {
        let after = sink.progress.last_examined.unwrap_or(self.after);
        let mut cost = 0;
        for slot in self.slots_through(after)..self.slots.len() {
            if sink.progress.rows_left == 0 {
                return Err(Stop::Full);
            }
            let position = self.position_of(slot);
            match self.slots[slot] {
                Slot::Row(number) => sink.entry(position, &self.types[usize::from(number)])?,
                Slot::OtherType => {}
                Slot::System => sink.progress.examined += 1,
                Slot::Record | Slot::Unknown => {
                    sink.check_record(position)?;
                    cost += POSITIONS_PER_RECORD;
                }
            }
            sink.progress.last_examined = Some(position);

            cost += 1;
            if cost >= limit.records * POSITIONS_PER_RECORD || sink.bytes >= limit.bytes {
                break;
            }
        }
        Ok(())
    }
}

impl<R: Rows> Matching<'_, R> {
    /// Takes a row that an index has decided.
    fn entry(&mut self, position: Position, event_type: &str) -> Result<(), Stop> {
        if !self.rows.push_entry(position, event_type) {
            return Err(Stop::Full);
        }
        self.progress.rows_left -= 1;
        self.progress.last_row = Some(position);
        self.progress.examined += 1;
        Ok(())
    }

    fn check_record(&mut self, position: Position) -> Result<(), Stop> {
        let record = record_at(self.store, position)?;
        if record.is_reclaimed() {
            self.reclaimed(&record);
            return Ok(());
        }
        self.event(&ResolvedEvent {
            event: Some(RecordedEvent::Written(&record)),
            link: None,
        })
    }
}

//! Scans: the events that match some conditions, in the order of the log.
//!
//! A scan reads the shortest lists that contain all matching events ([`plan`]). Its sink checks every
//! condition on each record, and then whether a read of the record's stream would return it
//! ([`visibility`]). If rows need no records, most of them come from indexes instead ([`indexed`]).
//!
//! # Invariants
//! - The plan affects the cost of a scan, never its rows.
//! - A scan returns exactly the matches that were visible in its [`Snapshot`] and are not erased, or fails with
//!   [`Error::Overtaken`].
//! - A scan that starts at [`Scan::through`] of another returns exactly the other's remaining rows.

mod conditions;
mod held;
mod indexed;
mod past;
mod plan;
mod visibility;

use std::sync::Arc;

use annals_core::Position;
use annals_core::conventions::CategoryRule;
use annals_store::{Direction, PageLimit, Record, Store};

pub use self::conditions::Conditions;
pub use self::held::{Checked, HeldEvents};
use self::indexed::{Window, Windows};
pub(crate) use self::past::Moment;
pub use self::past::Snapshot;
pub use self::plan::Plan;
use self::visibility::{Shortcut, Visibility};
use crate::{Backlog, Cursor, Error, Page, ReadOptions, ReadScope};
use crate::{RecordedEvent, ResolvedEvent, Sink};

/// The most entries that one step examines, and their bytes. Only the last entry exceeds the bytes.
const STEP_MAX: PageLimit = PageLimit {
    records: 4_000,
    bytes: 1024 * 1024,
};

/// The first step examines as many entries as rows are wanted. Each further one examines this many
/// times more, so that a scan with a small limit reads little more than it returns.
const STEP_GROWTH: usize = 4;

/// Between rows, progress is reported in multiples of this many positions. An exact value would be
/// the position of an index entry that the caller may not be allowed to see.
const PROGRESS_UNIT: u64 = 1_024;

/// The part of the log that a scan covers: `after <= until <= as_of`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanRange {
    /// The exclusive lower bound.
    pub after: Position,
    /// The inclusive upper bound.
    pub until: Position,
    /// The position that the scan reflects. This node has applied it.
    pub as_of: Position,
}

/// The consumer of a scan's rows.
pub trait Rows {
    /// Takes the next row. Returns false if there is no space for it. The step then ends, and the
    /// next one offers the row again.
    fn push(&mut self, record: &Record) -> bool;

    /// As [`Rows::push`], for a row of a scan [without records](Scan::without_records).
    fn push_entry(&mut self, _position: Position, _event_type: &str) -> bool {
        unreachable!("these rows need their records")
    }
}

/// A scan in progress. A clone continues from the same place.
#[derive(Clone, Debug)]
pub struct Scan {
    conditions: Arc<Conditions>,
    category_rule: CategoryRule,
    range: ScanRange,
    moment: Moment,
    direction: Direction,
    cursor: Cursor,
    progress: Progress,
    is_at_end: bool,
    /// True until the first step, if the reader must not learn that the lists are empty.
    is_end_withheld: bool,
    /// The most entries of the next step.
    step_entries: usize,
    shortcut: Shortcut,
    /// Replaces the cursor for as long as the rows can come from indexes.
    windows: Option<Windows>,
    /// True if its lists have all matches of its tags and types.
    reports_unreadable: bool,
}

/// The counters that each examined entry advances.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// The rows that are still wanted.
    rows_left: u64,
    examined: u64,
    /// The examined entries that were stubs of scavenged events.
    stubs: u64,
    last_examined: Option<Position>,
    last_row: Option<Position>,
    /// See [`Scan::omits_unreadable`].
    omits_unreadable: bool,
    /// True if it has passed the stub of an event that may have been a row.
    has_missed_row: bool,
}

impl Scan {
    /// Starts a scan for at most `limit` rows. The plan must have been made for the same conditions
    /// and range. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    ///
    /// # Panics
    /// If the bounds of the range are out of order, or this node has not applied `as_of`.
    pub fn new(
        store: &Store,
        conditions: Conditions,
        range: ScanRange,
        plan: Plan,
        direction: Direction,
        limit: u64,
    ) -> Result<Scan, Error> {
        assert!(range.after <= range.until && range.until <= range.as_of);
        assert!(range.as_of <= store.tail(), "the log reaches the scan");
        let wanted = usize::try_from(limit).unwrap_or(usize::MAX);
        let moment = Moment::new(store, conditions.snapshot)?;
        Ok(Scan {
            conditions: Arc::new(conditions),
            category_rule: store.category_rule(),
            range,
            moment,
            direction,
            is_at_end: plan.entries() == 0,
            is_end_withheld: false,
            shortcut: Shortcut::default(),
            windows: None,
            reports_unreadable: plan.reports_unreadable,
            cursor: plan.into_cursor(store, range, direction)?,
            progress: Progress {
                rows_left: limit,
                ..Progress::default()
            },
            step_entries: wanted.clamp(1, STEP_MAX.records),
        })
    }

    /// Returns the same scan with a limit of this many further rows.
    #[must_use]
    pub fn limited_to(mut self, rows: u64) -> Scan {
        self.progress.rows_left = rows;
        self
    }

    /// Returns the same scan, which needs a step to reach its end even if its lists are empty. Otherwise a
    /// reader could tell that from lists that have only events which it may not read.
    #[must_use]
    pub fn withholding_end(mut self) -> Scan {
        self.is_end_withheld = true;
        self
    }

    /// Returns the same scan for rows that need only their position and type. It may call [`Rows::push_entry`].
    #[must_use]
    pub fn without_records(mut self) -> Scan {
        if self.direction == Direction::Forward {
            let entries = self.entries_left().min(self.progress.rows_left);
            self.windows = Windows::new(&self.conditions, self.range, entries);
        }
        self
    }

    fn entries_left(&self) -> u64 {
        let Backlog::Counted { remaining, .. } = self.cursor.backlog() else {
            unreachable!("a scan is a counted read");
        };
        remaining
    }

    /// Returns its conditions.
    pub fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    /// Returns the rule for the categories of its rows.
    pub fn category_rule(&self) -> CategoryRule {
        self.category_rule
    }

    /// Returns its range.
    pub fn range(&self) -> ScanRange {
        self.range
    }

    /// Returns its cursor, whose backlog decides whether a step is background work.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Returns the most entries that the next step examines.
    pub fn step_entries(&self) -> usize {
        self.step_entries
    }

    /// Returns the number of entries that it has examined, whether or not they were rows.
    pub fn examined(&self) -> u64 {
        self.progress.examined
    }

    /// Returns how many of the examined entries were events that a scavenge has removed. It grows in
    /// every step that passes such events, but most of a long range of them is not examined.
    pub fn scavenged(&self) -> u64 {
        self.progress.stubs
    }

    /// True if it has passed an event with its tags and types that the reader may not read, and the reader may know
    /// that. The event need not meet the other conditions.
    pub fn omits_unreadable(&self) -> bool {
        self.progress.omits_unreadable
    }

    /// True if it has reached the end of its range, or its limit.
    pub fn is_done(&self) -> bool {
        self.reports_end() || self.progress.rows_left == 0
    }

    fn reports_end(&self) -> bool {
        self.is_at_end && !self.is_end_withheld
    }

    /// Returns the place between the rows that were returned and those that were not: forwards,
    /// all rows up to this position were returned; backwards, all rows above it.
    pub fn through(&self) -> Position {
        let after = self.range.after.get();
        let until = self.range.until.get();
        let last_row = self.progress.last_row.map(Position::get);

        // A scan that has reached its limit does not reveal whether its lists have more entries.
        let is_at_limit = self.progress.rows_left == 0;
        let examined = match self.progress.last_examined {
            Some(position) if !is_at_limit => Some(position.get()),
            Some(_) | None => None,
        };
        let through = match self.direction {
            Direction::Forward if self.reports_end() && !is_at_limit => until,
            Direction::Backward if self.reports_end() && !is_at_limit => after,
            Direction::Forward => {
                let rounded = examined.map_or(after, |at| at - at % PROGRESS_UNIT);
                rounded.max(last_row.unwrap_or(after))
            }
            Direction::Backward => {
                let rounded = examined.map_or(until, |at| (at - 1).next_multiple_of(PROGRESS_UNIT));
                rounded.min(last_row.map_or(until, |at| at - 1))
            }
        };
        assert!((after..=until).contains(&through));
        Position::new(through)
    }

    /// Examines the next entries, at most those of `step`, and passes the matching ones to `rows`.
    /// Blocking.
    ///
    /// # Errors
    /// [`Error::Store`]: the scan stays before the entry that cannot be read. [`Error::Overtaken`]: discard the scan
    /// and the rows of this step.
    pub fn read(
        &mut self,
        store: &Store,
        scope: &ReadScope,
        step: PageLimit,
        rows: &mut impl Rows,
    ) -> Result<(), Error> {
        self.is_end_withheld = false;
        if self.is_done() {
            return Ok(());
        }
        let window = self.next_window(store, scope)?;
        if !self.is_at_end {
            let limit = self.next_limit(step);
            self.examine(store, scope, window.as_deref(), limit, rows)?;
        }
        self.check_snapshot(store, scope)
    }

    /// Returns the window for the next step. If there are no more, moves the cursor to the rest of the range.
    fn next_window(
        &mut self,
        store: &Store,
        scope: &ReadScope,
    ) -> Result<Option<Arc<Window>>, Error> {
        let Some(windows) = &mut self.windows else {
            return Ok(None);
        };
        let rest = ScanRange {
            after: self.progress.last_examined.unwrap_or(self.range.after),
            ..self.range
        };
        let window = windows.advance(store, scope, &self.conditions.types, rest)?;
        if window.is_none() {
            let plan = Plan::shortest(store, scope, &self.conditions, rest)?;
            let is_empty = plan.entries() == 0;
            self.cursor = plan.into_cursor(store, rest, self.direction)?;
            self.is_at_end = is_empty;
            self.windows = None;
        }
        Ok(window)
    }

    fn next_limit(&mut self, step: PageLimit) -> PageLimit {
        let remaining = self.entries_left();
        let entries_max = usize::try_from(remaining).unwrap_or(usize::MAX).max(1);
        let limit = PageLimit {
            records: self.step_entries.min(step.records).min(entries_max),
            bytes: STEP_MAX.bytes.min(step.bytes),
        };
        self.step_entries = STEP_MAX.records.min(self.step_entries * STEP_GROWTH);
        limit
    }

    /// Examines the next entries of the window, or else of the cursor.
    fn examine(
        &mut self,
        store: &Store,
        scope: &ReadScope,
        window: Option<&Window>,
        limit: PageLimit,
        rows: &mut impl Rows,
    ) -> Result<(), Error> {
        if !self.conditions.system && window.is_none() {
            let examined = self.progress.examined;
            let remaining = self.entries_left();
            self.shortcut.refresh(store, scope, examined, remaining)?;
        }

        // The permission is checked in each step, because it may have been revoked.
        let mut reportable = None;
        if self.reports_unreadable && !self.progress.omits_unreadable {
            reportable = self.conditions.reportable(store, scope)?;
        }

        let options = ReadOptions {
            resolve_links: false,
            scope: scope.clone(),
        };
        let hidden = self.conditions.hidden;
        let mut sink = Matching {
            store,
            conditions: &self.conditions,
            category_rule: self.category_rule,
            visibility: Visibility::new(store, scope, hidden, &self.shortcut, self.moment),
            reportable,
            moment: self.moment,
            progress: &mut self.progress,
            bytes: 0,
            rows,
        };
        let reached_end = if let Some(window) = window {
            let read = window.read(limit, &mut sink);
            read.map(|()| sink.progress.last_examined == Some(self.range.until))
        } else {
            let mut page = Page::new(store, &options, None, limit, sink).within(limit);
            self.cursor.read(&mut page).map(|step| step.at_end)
        };
        match reached_end {
            Ok(is_at_end) => self.is_at_end = is_at_end,
            Err(Stop::Full) => {}
            Err(Stop::Failed(error)) => return Err(error),
        }
        Ok(())
    }

    /// Fails if the last step may have departed from the snapshot.
    fn check_snapshot(&self, store: &Store, scope: &ReadScope) -> Result<(), Error> {
        if self.progress.has_missed_row {
            return Err(Error::Overtaken);
        }
        match self.conditions.snapshot {
            Some(snapshot) => snapshot.check_permissions(store, scope),
            None => Ok(()),
        }
    }

    /// Makes a short scan check visibility as a long one does.
    #[cfg(test)]
    pub(crate) fn with_shortcut(mut self, store: &Store, scope: &ReadScope) -> Scan {
        if !self.conditions.system {
            let refreshed = self.shortcut.refresh(store, scope, u64::MAX, u64::MAX);
            refreshed.expect("the store is readable");
        }
        self
    }
}

/// The sink of one step.
struct Matching<'a, R> {
    store: &'a Store,
    conditions: &'a Conditions,
    category_rule: CategoryRule,
    visibility: Visibility<'a>,
    /// The conditions whose unreadable matches are reported. `None` if there is nothing more to report.
    reportable: Option<Conditions>,
    moment: Moment,
    progress: &'a mut Progress,
    /// The bytes of the examined records. They bound the step even if no record is a row.
    bytes: usize,
    rows: &'a mut R,
}

/// The reason why a step ends before an entry.
enum Stop {
    /// No more rows are wanted in this step.
    Full,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error)
    }
}

impl<R> Matching<'_, R> {
    /// Records what the reader must know about an event that is not a row.
    fn note_omitted(&mut self, record: &Record) -> Result<(), Error> {
        if let Some(reportable) = &self.reportable
            && reportable.matches(record, self.category_rule)
            && self.visibility.withholds(record)?
        {
            self.progress.omits_unreadable = true;
            self.reportable = None;
        }
        Ok(())
    }

    /// True if a stub could overtake the scan. For hidden events, the caller watches [`Scan::scavenged`] instead.
    fn examines_stubs(&self) -> bool {
        !self.progress.has_missed_row
            && !self.conditions.hidden
            && self.moment.precedes_scavenge(self.store)
    }

    fn count_examined(&mut self, record: &Record) {
        self.bytes += record.encoded().len();
        self.progress.examined += 1;
        self.progress.last_examined = Some(record.position());
    }
}

impl<R: Rows> Sink for Matching<'_, R> {
    type Error = Stop;

    /// A step holds no records, only the fields of its rows.
    const TAKES_EXCESS: bool = true;

    fn event(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), Stop> {
        if self.progress.rows_left == 0 {
            return Err(Stop::Full);
        }
        let record = match event.original() {
            RecordedEvent::Written(record) => *record,
            // The caller may not read its stream.
            RecordedEvent::Withheld(record) => {
                self.count_examined(record);
                return Ok(());
            }
            RecordedEvent::Entry(_) => unreachable!("a scan reads events, not index entries"),
        };
        let is_match = self.conditions.matches(record, self.category_rule);
        if is_match && self.visibility.shows(record)? {
            if !self.rows.push(record) {
                return Err(Stop::Full);
            }
            self.progress.rows_left -= 1;
            self.progress.last_row = Some(record.position());
        } else {
            self.note_omitted(record)?;
        }
        self.count_examined(record);
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn reclaimed(&mut self, stub: &Record) {
        if self.examines_stubs() && self.conditions.may_match(stub, self.category_rule) {
            // If its stream cannot be looked up, the event may have been visible.
            self.progress.has_missed_row = self.visibility.misses(stub).unwrap_or(true);
        }
        self.progress.stubs += 1;
        self.count_examined(stub);
    }

    fn may_skip_stubs_after(&self, _stub: Position) -> bool {
        !self.examines_stubs()
    }
}

//! The cursor: a position in a source, and the one loop that advances it.
//!
//! Every source is a list of numbered entries: revisions in a stream, entry numbers in an index,
//! positions in the log. So one number locates a cursor. Sources differ in where their list ends,
//! how a range of it is fetched, and which entries are returned.
//!
//! A counted read determines the end of its list once, at the start. A subscription determines it
//! again for each page. Truncated events stay hidden while a subscription catches up. Once it is
//! live, every new event is delivered, even one that was truncated before its page was read.

mod backlog;
mod begin;
mod fork;
mod matching;
mod missing;
mod scan;
mod skip;
mod strict;
mod union;

use annals_core::{Position, Revision, State, StreamName};
use annals_store::{
    Direction, IndexName, Link, ListWatch, PageLimit, Record, Store, StreamPage, StreamView,
};

pub use self::backlog::{Backlog, Bookmark};
pub use self::fork::Fork;
use self::matching::Matching;
pub use self::strict::StrictRead;
use self::union::Union;
pub(crate) use self::union::{Slice, tag_positions};
use crate::event::{placeholder, reported_deletion, scavenged_end};
use crate::merged::{self, Part, Stretch};
use crate::span::Bounds;
use crate::start::number_from;
use crate::{Error, Page, SelectedBy, Sink};

/// A position in a source. It advances only past entries that it has fully processed.
#[derive(Clone, Debug)]
pub struct Cursor {
    list: List,
    direction: Direction,
    /// The number of the next entry. None: nothing comes before the first one.
    next: Option<u64>,
    /// The entries that a counted read may show, by their numbers.
    bounds: Bounds,
    /// The number of events that are still wanted. Effectively unlimited for a subscription.
    left: u64,
    /// The log position that a counted read reflects. `None` for a subscription.
    as_of: Option<Position>,
    /// Set for a filtered subscription.
    progress: Option<Progress>,
    /// The snapshot with which a read starts.
    snapshot: Option<Box<LoadedSnapshot>>,
    /// The end of a subscription's list when its last page was read, exclusive. `None` before that.
    known_end: Option<u64>,
    /// The most entries of the next range, shortly after a jump over stubs.
    short_range: Option<u16>,
}

/// A snapshot of the stream that is read.
#[derive(Clone, Copy, Debug)]
struct LoadedSnapshot {
    /// Its position in the log.
    position: Position,
    /// The last revision that it covers.
    through: Revision,
    /// True until it is on a page.
    is_next: bool,
}

/// A list of events, and how far it reaches.
#[derive(Clone, Debug)]
enum List {
    /// The events of a stream, by revision.
    Stream {
        name: StreamName,
        /// `None` if there are no new events.
        view: Option<Box<StreamView>>,
        /// True once a subscription was at the end: nothing is hidden from then on.
        was_live: bool,
        /// In a counted read, a revision below which all events are truncated or have expired.
        first_shown: Revision,
    },
    /// The entries of an index, by number.
    Index {
        index: IndexName,
        name: StreamName,
        len: u64,
    },
    /// The log, by position.
    All {
        by: Option<SelectedBy>,
        tail: Position,
        /// See [`Span::placeholders`](crate::Span::placeholders).
        has_placeholders: bool,
    },
    /// Several streams and indexes, by position.
    Merged {
        parts: Vec<Part>,
        with_deletions: bool,
        tail: Position,
    },
    /// The events of the log that an index contains, by their numbers in the index. Other events
    /// count as examined without being read.
    Selected {
        index: IndexName,
        len: u64,
        tail: Position,
    },
    /// The lists that a scan reads, by position.
    Union(Union),
    /// The events that match a query, by position.
    Matching(Matching),
}

/// The part of the log that a subscription with a selection has examined.
#[derive(Clone, Debug)]
struct Progress {
    /// Everything up to here.
    examined: Position,
    /// Events from one checkpoint to the next.
    every: u64,
    /// Events since the last checkpoint that was due.
    since: u64,
    /// The last position that was reported to the subscriber.
    reported: Position,
}

/// The result of reading a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// True at the end of the source: a counted read is complete, and a subscription must wait.
    pub at_end: bool,
    /// The stream, if it was deleted permanently and its tombstone is on the page: nothing follows.
    pub deleted: Option<StreamName>,
}

/// How much of a range of entries was processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    /// All of it.
    Whole,
    /// Until the page was full.
    Part,
    /// Up to an entry that is beyond the bounds of the read.
    Beyond,
}

impl Cursor {
    /// Returns the log position at which a counted read looks.
    pub fn as_of(&self) -> Option<Position> {
        self.as_of
    }

    /// Returns the stream or index of a counted read if it has no events.
    pub fn missing(&self) -> Option<&StreamName> {
        match &self.list {
            List::Stream {
                name,
                view: Some(view),
                ..
            } if !matches!(view.state, State::Live(_)) => Some(name),
            List::Index { name, len: 0, .. } => Some(name),
            List::Matching(matching) if matching.tail == Position::START => matching.links(),
            List::Stream { .. }
            | List::Matching(_)
            | List::Index { .. }
            | List::All { .. }
            | List::Merged { .. }
            | List::Selected { .. }
            | List::Union(_) => None,
        }
    }

    /// Returns the last revision of the stream that a counted read looks at, or the last number
    /// of the index.
    pub fn last(&self) -> Option<u64> {
        match &self.list {
            List::Stream { view, .. } => match view.as_ref()?.state {
                State::Live(last) => Some(last.get()),
                State::Empty | State::SoftDeleted(_) | State::Tombstoned => None,
            },
            List::Index { len, .. } => len.checked_sub(1),
            List::Matching(matching) => matching
                .links()
                .and(Some(matching.tail.get()).filter(|last| *last > 0)),
            List::All { .. } | List::Merged { .. } | List::Selected { .. } | List::Union(_) => None,
        }
    }

    /// Returns the position of the latest redaction in the stream that a counted read looks at.
    pub fn redacted_at(&self) -> Option<Position> {
        let List::Stream { view, .. } = &self.list else {
            return None;
        };
        view.as_ref()?.head.redacted_at
    }

    /// As [`Cursor::last`], but of an index only as far as [`visible_len`](crate::visible_len)
    /// reveals it. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn last_visible(
        &self,
        store: &Store,
        scope: &crate::ReadScope,
    ) -> Result<Option<u64>, Error> {
        // The newest event with a tag may be one that the reader cannot see.
        if matches!(self.list, List::Matching(_)) && scope.is_limited() {
            return Ok(None);
        }
        let List::Index { index, len, .. } = &self.list else {
            return Ok(self.last());
        };
        Ok(match crate::visible_len(store, scope, index, *len)? {
            crate::VisibleLen::Known(len) => len.checked_sub(1),
            crate::VisibleLen::AtMost(_) => None,
        })
    }

    /// Removes the entries that a reader cannot see from the end of the index of a counted read. If that
    /// leaves none, the index is [missing](Cursor::missing), like one that never had any. The work is
    /// bounded: returns false if it has to be called again. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn trim_hidden_end(
        &mut self,
        store: &Store,
        scope: &crate::ReadScope,
    ) -> Result<bool, Error> {
        let List::Index { index, len, .. } = &mut self.list else {
            return Ok(true);
        };
        let found = crate::visible_len(store, scope, index, *len)?;
        let (crate::VisibleLen::Known(left) | crate::VisibleLen::AtMost(left)) = found;
        *len = left;
        Ok(matches!(found, crate::VisibleLen::Known(_)))
    }

    /// True if places of the source are numbers in an index, which also count the entries that a
    /// reader cannot see.
    pub fn is_of_index(&self) -> bool {
        match &self.list {
            List::Matching(matching) => matching.links().is_some(),
            list => matches!(list, List::Index { .. }),
        }
    }

    /// Returns the number of visible events after the snapshot, or in the whole stream if there is
    /// no snapshot.
    pub fn since_snapshot(&self) -> u64 {
        let shown = match &self.list {
            List::Stream {
                view: Some(view), ..
            } => view.first_visible.get(),
            _ => 0,
        };
        let from = self
            .snapshot
            .as_ref()
            .map_or(shown, |snapshot| snapshot.through.get() + 1);
        self.last()
            .map_or(0, |last| (last + 1).saturating_sub(from))
    }

    /// Returns the number of the next entry. None: there is none in this direction.
    pub fn next(&self) -> Option<u64> {
        self.next
    }

    /// Returns the last place that a subscription has passed: a revision, a number of an index, a
    /// position. `None` at the beginning.
    pub fn passed(&self) -> Option<u64> {
        match &self.progress {
            Some(progress) => Some(progress.examined.get()).filter(|at| *at > 0),
            None => self
                .next
                .and_then(|next| next.checked_sub(1))
                .filter(|at| *at > 0 || !self.is_numbered_by_position()),
        }
    }

    /// True if places of the source are positions in the log.
    pub fn is_of_log(&self) -> bool {
        self.is_numbered_by_position() && !self.is_of_index()
    }

    /// True if the number of each entry is the position of its event.
    fn is_numbered_by_position(&self) -> bool {
        match self.list {
            List::Stream { .. } | List::Index { .. } => false,
            List::Matching(_) => true,
            List::All { .. } | List::Merged { .. } | List::Selected { .. } | List::Union(_) => true,
        }
    }

    /// True if new events can be delivered on an async thread: without reading older ones, and without a costly filter.
    pub fn is_quick_when_live(&self, resolve_links: bool) -> bool {
        match &self.list {
            List::All {
                by: Some(SelectedBy::Filter(filter)),
                ..
            } if !filter.is_cheap() => false,
            // A link event can point to any event.
            List::Stream { .. } | List::All { .. } | List::Selected { .. } => !resolve_links,
            List::Index { .. } => true,
            // Each part looks for its place.
            List::Merged { .. } | List::Union(_) | List::Matching(_) => false,
        }
    }

    /// True if a subscription has examined more of the log than was reported to the subscriber.
    pub fn is_ahead(&self) -> bool {
        self.progress
            .as_ref()
            .is_some_and(|progress| progress.examined > progress.reported)
    }

    /// Returns the position up to which a subscription has examined the log, and marks it as
    /// reported. Returns `None` if it was already reported.
    pub fn take_checkpoint(&mut self) -> Option<Position> {
        let progress = self
            .progress
            .as_mut()
            .filter(|progress| progress.examined > progress.reported)?;
        progress.reported = progress.examined;
        Some(progress.reported)
    }

    /// The lists that a subscription waits for, if not for every entry of the log.
    pub(crate) fn watches(&self, store: &Store) -> Vec<ListWatch> {
        match &self.list {
            List::Stream { name, .. } => {
                // A metastream ends with the stream that it describes.
                let described = name
                    .described()
                    .map(|described| store.watch_stream(&described));
                std::iter::once(store.watch_stream(name))
                    .chain(described)
                    .collect()
            }
            List::Index { index, .. } => vec![store.watch_index(index)],
            List::Merged { parts, .. } => parts.iter().map(|part| part.watch(store)).collect(),
            List::Matching(matching) => matching.watches(store),
            List::All { .. } | List::Selected { .. } | List::Union(_) => Vec::new(),
        }
    }

    /// Rewinds to an event that was already read, identified by its number in its stream or index
    /// and by its position. `events` is added to the remaining count. A subscription delivers the
    /// same events again, even if they are now hidden. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn rewind(
        &mut self,
        store: &Store,
        number: u64,
        position: Position,
        events: u64,
    ) -> Result<(), Error> {
        self.left = self.left.saturating_add(events);
        if let Some(snapshot) = self
            .snapshot
            .as_mut()
            .filter(|snapshot| snapshot.position == position)
        {
            snapshot.is_next = true;
            self.next = Some(snapshot.through.next().get());
            return Ok(());
        }
        self.next = Some(match &mut self.list {
            List::Stream { was_live, .. } => {
                *was_live = true;
                number
            }
            List::Index { .. } => number,
            List::All { .. } | List::Merged { .. } | List::Matching(_) => position.get(),
            List::Selected { index, .. } => number_from(store, index, position)?,
            List::Union(_) => unreachable!("a scan is cloned instead of rewound"),
        });
        if let Some(progress) = &mut self.progress {
            let before = Position::new(position.get().saturating_sub(1));
            *progress = Progress {
                examined: before,
                reported: before,
                since: 0,
                every: progress.every,
            };
        }
        Ok(())
    }

    /// Reads until the page is full or the source ends. Blocking.
    ///
    /// # Errors
    /// The next event cannot be read, or the sink does not take it. The cursor stays before it.
    pub fn read<S: Sink>(&mut self, page: &mut Page<'_, S>) -> Result<Step, S::Error> {
        match self.fill_page(page) {
            Ok(step) => Ok(step),
            Err(error) if page.is_empty() => Err(error),
            // Return the partial page. The next read starts at the failed event and reports the
            // error.
            Err(_) => Ok(Step {
                at_end: false,
                deleted: None,
            }),
        }
    }

    /// As [`Cursor::read`], but never waits for the disk: `None` if it would have to. Reads no more
    /// than the limit says.
    pub fn try_read<S: Sink>(
        &mut self,
        page: &mut Page<'_, S>,
        limit: PageLimit,
    ) -> Option<Result<Step, S::Error>> {
        let (
            List::Stream {
                view: Some(view), ..
            },
            Some(as_of),
        ) = (&self.list, self.as_of)
        else {
            return None;
        };
        page.end_at(as_of);
        if let Some(from) = self.reachable() {
            let limit = PageLimit {
                records: page.limit(self.left).records.min(limit.records),
                ..limit
            };
            let read =
                page.store
                    .try_read_stream(view, Revision::saturating(from), self.direction, limit);
            let taken = match read.map_err(Error::from) {
                Ok(read) => self.take_stream(page, &read?),
                Err(error) => Err(error.into()),
            };
            if let Err(error) = taken {
                return Some(Err(error));
            }
        }
        Some(Ok(Step {
            at_end: self.reachable().is_none(),
            deleted: None,
        }))
    }

    /// The loop of all reads.
    fn fill_page<S: Sink>(&mut self, page: &mut Page<'_, S>) -> Result<Step, S::Error> {
        // A counted read has a fixed end. A subscription looks up the current end for each page.
        let mut is_deleted = false;
        match self.as_of {
            Some(as_of) => page.end_at(as_of),
            None => is_deleted = self.refresh_end(page)?,
        }
        self.show_snapshot(page)?;

        // Read ranges of entries until the page is full or enough entries were examined.
        let mut at_end = false;
        let mut examined = 0;
        while let Some(from) = self.reachable() {
            if page.is_full() || examined >= page.examined_max() || page.numbers_from(from) == 0 {
                break;
            }
            // If no event has matched so far, read a larger range.
            let found_nothing = examined > 0 && page.events() == 0;
            let wanted = if found_nothing || self.is_selective() {
                u64::MAX
            } else {
                self.left
            };
            let wanted = wanted.min(self.short_range.map_or(u64::MAX, u64::from));
            let wanted = wanted.min(page.numbers_from(from));
            let (count, taken) = self.read_range(page, from, wanted)?;
            if taken == Taken::Whole {
                self.skip_stubs(page)?;
            }
            examined += count;
            at_end = taken == Taken::Beyond;
            if at_end || count == 0 || (page.events() > 0 && !self.has_short_ranges()) {
                break;
            }
        }
        at_end |= self.reachable().is_none();
        self.known_end = if at_end { self.next } else { self.list_end() };

        // At the end, a filtered subscription has examined the whole log, whether or not events
        // matched.
        if at_end
            && let Some(progress) = &mut self.progress
            && let List::All { tail, .. }
            | List::Selected { tail, .. }
            | List::Matching(Matching { tail, .. }) = &self.list
        {
            progress.examined = progress.examined.max(*tail);
        }
        if let List::Stream { was_live, view, .. } = &mut self.list {
            *was_live |= at_end;
            if self.as_of.is_none() {
                // A quiet subscription holds nothing but its place.
                *view = None;
            }
        }
        if is_deleted && at_end {
            return self.read_tombstone(page);
        }
        Ok(Step {
            at_end,
            deleted: None,
        })
    }

    /// Updates the end of a subscription's list. Returns true if its stream was tombstoned.
    fn refresh_end<S: Sink>(&mut self, page: &Page<'_, S>) -> Result<bool, Error> {
        let store = page.store;
        match &mut self.list {
            List::Stream {
                name,
                view,
                was_live,
                ..
            } => {
                *view = None;
                let next = self.next.map_or(Revision::FIRST, Revision::saturating);
                // Most wake-ups are for other streams, which the head alone shows.
                let head = store.head(name)?;
                if !head.tombstoned
                    && !name.is_metastream()
                    && head.last.is_none_or(|last| last < next)
                {
                    return Ok(false);
                }
                let mut seen = page.view(name)?;
                let is_deleted = seen.state == State::Tombstoned;
                let Some(last) = seen.head.last.filter(|last| *last >= next) else {
                    return Ok(is_deleted);
                };
                if *was_live {
                    seen.first_visible = Revision::FIRST;
                    seen.not_before = None;
                }
                // The events of a deleted stream are still there, and come before its tombstone.
                if *was_live || is_deleted {
                    seen.state = State::Live(last);
                }
                match seen.state {
                    State::Live(_) => *view = Some(Box::new(seen)),
                    State::Empty | State::SoftDeleted(_) | State::Tombstoned => {
                        self.next = Some(last.next().get())
                    }
                }
                return Ok(is_deleted);
            }
            list => list.end_at(store, page.tail())?,
        }
        Ok(false)
    }

    /// Adds the snapshot with which the read starts. If it was scavenged or redacted in the
    /// meantime, the read starts with the first event of the stream.
    fn show_snapshot<S: Sink>(&mut self, page: &mut Page<'_, S>) -> Result<(), S::Error> {
        let is_wanted = |snapshot: &&mut Box<LoadedSnapshot>| snapshot.is_next && self.left > 0;
        let Some(snapshot) = self.snapshot.as_mut().filter(is_wanted) else {
            return Ok(());
        };
        match page.store.record(snapshot.position).map_err(Error::from)? {
            Some(record) => {
                page.event(&record)?;
                self.left -= 1;
                snapshot.is_next = false;
            }
            None => {
                self.snapshot = None;
                self.next = Some(self.bounds.first);
            }
        }
        Ok(())
    }

    /// Returns the number of the next entry if it is wanted and there.
    fn reachable(&self) -> Option<u64> {
        let next = self
            .next
            .filter(|next| self.left > 0 && self.bounds.include(*next))?;
        let exists = match &self.list {
            List::Stream { view, .. } => match view.as_ref()?.state {
                State::Live(last) => next <= last.get(),
                State::Empty | State::SoftDeleted(_) | State::Tombstoned => false,
            },
            List::Index { len, .. } | List::Selected { len, .. } => next < *len,
            List::All { tail, .. }
            | List::Merged { tail, .. }
            | List::Matching(Matching { tail, .. }) => next > 0 && next <= tail.get(),
            List::Union(union) => union.remaining(next) > 0,
        };
        exists.then_some(next)
    }

    /// True if many entries may have to be examined for one event.
    fn is_selective(&self) -> bool {
        matches!(self.list, List::All { by: Some(_), .. })
    }

    /// True if a page mostly takes several ranges.
    fn has_short_ranges(&self) -> bool {
        self.is_selective()
            || self.short_range.is_some()
            || matches!(
                self.list,
                List::Merged { .. } | List::Union(_) | List::Matching(_)
            )
    }

    /// Reads and processes a range of the list. Returns the number of entries in it.
    fn read_range<S: Sink>(
        &mut self,
        page: &mut Page<'_, S>,
        from: u64,
        wanted: u64,
    ) -> Result<(usize, Taken), S::Error> {
        let store = page.store;
        let direction = self.direction;
        let limit = page.limit(wanted);
        match &self.list {
            List::Stream { view, .. } => {
                let view = view
                    .as_ref()
                    .expect("a stream without a view is not reachable");
                let from = Revision::saturating(from);
                let read = up_to_failure(limit, |limit| {
                    store.read_stream(view, from, direction, limit)
                })?;
                Ok((read.records.len(), self.take_stream(page, &read)?))
            }
            List::Index { index, .. } | List::Selected { index, .. } => {
                let links = up_to_failure(limit, |limit| {
                    store.read_index(index, from, direction, limit)
                })?;
                let entries = links
                    .iter()
                    .map(|Link { revision, record }| (*revision, record));
                Ok((links.len(), self.take(page, entries)?))
            }
            List::All { tail, .. }
                if direction == Direction::Forward && !store.is_recent(Position::new(from)) =>
            {
                self.scan_log(page, Position::new(from), *tail, limit)
            }
            List::All { by, .. } => {
                let from = Position::new(from);
                let records = up_to_failure(limit, |limit| store.read_all(from, direction, limit))?;
                if by.is_none() {
                    page.expect(&records);
                }
                let entries = records
                    .iter()
                    .map(|record| (record.position().get(), record));
                Ok((records.len(), self.take(page, entries)?))
            }
            List::Merged { parts, tail, .. } => {
                let from = Position::new(from);
                let tail = *tail;
                let now = page.now();
                let read = |limit| merged::read(parts, store, from, tail, direction, limit, now);
                let Stretch {
                    records,
                    is_last,
                    first_hidden,
                } = up_to_failure(limit, read)?;
                if let Some(first) = first_hidden {
                    page.hidden(first);
                }
                let taken = self.take(
                    page,
                    records
                        .iter()
                        .map(|record| (record.position().get(), record)),
                )?;
                if taken == Taken::Whole && is_last {
                    self.next = match direction {
                        Direction::Forward => Some(tail.next().get()),
                        Direction::Backward => None,
                    };
                }
                Ok((records.len(), taken))
            }
            List::Union(_) => self.read_union(page, from, wanted),
            List::Matching(_) => self.read_matching(page, from, wanted),
        }
    }

    /// Processes a part of a stream.
    fn take_stream<S: Sink>(
        &mut self,
        page: &mut Page<'_, S>,
        read: &StreamPage,
    ) -> Result<Taken, S::Error> {
        page.expect(&read.records);
        let taken = self.take(
            page,
            read.records
                .iter()
                .map(|record| (record.revision().get(), record)),
        )?;
        if taken == Taken::Whole {
            // A subscription also moves past any hidden events at the end of the stream.
            let is_subscription = self.as_of.is_none();
            self.next = match read.next {
                Some(next) => Some(next.get()),
                None if is_subscription => self.last().map(|last| last + 1),
                None => None,
            };
        }
        Ok(taken)
    }

    /// Processes entries and adds those for the reader to the page. This is the only function that
    /// advances a cursor past an event.
    fn take<'r, S: Sink>(
        &mut self,
        page: &mut Page<'_, S>,
        entries: impl Iterator<Item = (u64, &'r Record)>,
    ) -> Result<Taken, S::Error> {
        for (number, record) in entries {
            if self.left == 0 || page.is_full() {
                return Ok(Taken::Part);
            }
            if !self.bounds.include(number) || page.is_too_new(record) {
                return Ok(Taken::Beyond);
            }
            page.count_entry();
            if record.is_redacted()
                && self.has_placeholders::<S>()
                && !record.stream_name().is_system()
            {
                if self.show(page, number, &placeholder(record))? {
                    self.left -= 1;
                }
            } else if record.is_reclaimed() && !self.shows_stub(record) {
                self.check_stub(page, record)?;
                page.reclaimed(record);
                if self.shows_scavenged_end(page, record)?
                    && self.show(page, number, &scavenged_end(record))?
                {
                    self.left -= 1;
                }
            } else if self.show(page, number, record)? {
                self.left -= 1;
            }
            self.next = match self.direction {
                Direction::Forward => number.checked_add(1),
                Direction::Backward => number.checked_sub(1),
            };
            if let Some(progress) = &mut self.progress
                && progress.examine(record.position())
            {
                page.checkpoint(record.position());
            }
        }
        Ok(Taken::Whole)
    }

    /// True if redacted events are shown as placeholders. The readers of system streams, such as those of
    /// snapshots and of parked events, would mistake one for an entry.
    fn has_placeholders<S: Sink>(&self) -> bool {
        S::TAKES_PLACEHOLDERS
            && match &self.list {
                List::Stream { name, .. } => !name.is_system(),
                List::All {
                    has_placeholders, ..
                } => *has_placeholders,
                List::Index { .. }
                | List::Selected { .. }
                | List::Merged { .. }
                | List::Union(_)
                | List::Matching(_) => false,
            }
    }

    /// True if this is a read of the log with placeholders, and the stub is the last that it meets of an application's
    /// stream. Nothing else would tell the reader at which revision that stream continues.
    fn shows_scavenged_end<S: Sink>(
        &self,
        page: &Page<'_, S>,
        stub: &Record,
    ) -> Result<bool, Error> {
        if !matches!(self.list, List::All { .. }) || !self.has_placeholders::<S>() {
            return Ok(false);
        }
        let stream = stub.stream_name();
        if stream.is_system() || stub.revision() == Revision::TOMBSTONE {
            return Ok(false);
        }
        let next = Revision::saturating(stub.revision().get() + 1);
        for later in [next, Revision::TOMBSTONE] {
            let position = page.store.position_at(&stream, later)?;
            if position.is_some_and(|position| position.get() < self.bounds.end) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// True if the entry of a reclaimed event is still shown.
    fn shows_stub(&self, stub: &Record) -> bool {
        match &self.list {
            List::Index { name, .. } => reported_deletion(name, stub).is_some(),
            List::Stream { .. }
            | List::Matching(_)
            | List::All { .. }
            | List::Merged { .. }
            | List::Selected { .. }
            | List::Union(_) => false,
        }
    }

    /// Puts an entry on the page. False if it is not for the reader.
    fn show<S: Sink>(
        &self,
        page: &mut Page<'_, S>,
        number: u64,
        record: &Record,
    ) -> Result<bool, S::Error> {
        match &self.list {
            List::Index { name, .. } => return page.entry(name, number, record),
            List::Matching(matching) => return matching.show(page, record),
            List::Stream { name, .. } if S::TAKES_SCRIPTS && name.is_system() => {
                let expanded = page.store.expand_restatement(record).map_err(Error::from)?;
                if let Some(expanded) = expanded {
                    return page.event(&expanded).map(|()| true);
                }
            }
            List::Stream { .. } | List::All { by: None, .. } | List::Union(_) => {}
            List::Merged {
                parts,
                with_deletions,
                ..
            } => {
                let selects = |part: &Part| part.selects_metadata(record, *with_deletions);
                if record.is_of_metastream() && !parts.iter().any(selects) {
                    return Ok(false);
                }
            }
            List::All { by: Some(by), .. } => match page.apply_selection(by, record) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(costly) => page.undecided(record, costly)?,
            },
            List::Selected { index, .. } => {
                // A soft deletion has an entry in `$ce-…`, but it is not an event of the category.
                if matches!(index, IndexName::Category(_)) && record.is_of_metastream() {
                    return Ok(false);
                }
                // The subscriber may have requested a position that the log had not reached.
                if self
                    .progress
                    .as_ref()
                    .is_some_and(|progress| record.position() <= progress.examined)
                {
                    return Ok(false);
                }
            }
        }
        page.event(record).map(|()| true)
    }

    /// Reads the tombstone of a stream, which is the last thing that is delivered.
    fn read_tombstone<S: Sink>(&self, page: &mut Page<'_, S>) -> Result<Step, S::Error> {
        let List::Stream { name, .. } = &self.list else {
            return Ok(Step {
                at_end: true,
                deleted: None,
            });
        };
        if page.is_full() {
            return Ok(Step {
                at_end: false,
                deleted: None,
            });
        }
        let tombstone = page
            .store
            .record_at(name, Revision::TOMBSTONE)
            .map_err(Error::from)?;
        if let Some(tombstone) = tombstone {
            if page.is_too_new(&tombstone) {
                return Ok(Step {
                    at_end: true,
                    deleted: None,
                });
            }
            page.event(&tombstone)?;
        }
        Ok(Step {
            at_end: true,
            deleted: Some(name.clone()),
        })
    }
}

impl List {
    /// Lets the list end with the log at the position `last`. An index ends with its current length,
    /// which is read after `last` was, and so includes everything up to it. Blocking.
    fn end_at(&mut self, store: &Store, last: Position) -> Result<(), Error> {
        match self {
            List::Index { index, len, .. } => *len = store.index_len(index)?,
            List::All { tail, .. } | List::Merged { tail, .. } => *tail = last,
            List::Selected { index, len, tail } => {
                *tail = last;
                *len = store.index_len(index)?;
            }
            List::Matching(matching) => matching.end_at(store, last)?,
            List::Stream { .. } => unreachable!("a stream ends with its view"),
            List::Union(_) => unreachable!("a scan is not a subscription"),
        }
        Ok(())
    }
}

impl Progress {
    /// Counts an examined event. True if a checkpoint is due.
    fn examine(&mut self, at: Position) -> bool {
        if at <= self.examined {
            return false;
        }
        self.examined = at;
        self.since += 1;
        if self.since < self.every {
            return false;
        }
        self.since = 0;
        self.reported = at;
        true
    }
}

/// Reads a page of records. If one is unreadable, reads a smaller page that ends before it.
fn up_to_failure<T, E: Into<Error>>(
    mut limit: PageLimit,
    read: impl Fn(PageLimit) -> Result<T, E>,
) -> Result<T, Error> {
    loop {
        match read(limit).map_err(Into::into) {
            Ok(records) => return Ok(records),
            // The store has already ended the page before such an event, and each attempt may take seconds.
            Err(error @ Error::Store(annals_store::Error::Archive { .. })) => return Err(error),
            Err(error) if limit.records <= 1 => return Err(error),
            Err(_) => limit.records /= 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_cannot_be_read_does_not_cost_those_before_it() {
        let limit = PageLimit {
            records: 1_000,
            bytes: 1 << 20,
        };
        let broken = 13;
        let read = |from: usize| {
            up_to_failure(limit, |limit| match from + limit.records {
                end if end > broken => Err(annals_store::Error::Stopped),
                end => Ok(end),
            })
        };
        let mut next = 0;
        while let Ok(end) = read(next) {
            assert!(end > next);
            next = end;
        }
        assert_eq!(next, broken);
    }
}

//! A page being filled: events with their links resolved, for one reader.
//!
//! A page is bounded in events and in bytes, so that what one reader holds in
//! memory is bounded whatever it reads. The bytes are those of the sink: a small
//! link can resolve to a large event.

use std::collections::HashMap;

use annals_core::filter::TooCostly;
use annals_core::tag::Tag;
use annals_core::{EventType, Position, Revision, StreamName, Timestamp, access, limits, query};
use annals_store::{Direction, IndexName, Link, PageLimit, Record, Store, StreamView};

use crate::event::{Entry, reported_deletion};
use crate::scan::Moment;
use crate::view::{self, view};
use crate::{
    Error, ReadScope, RecordedEvent, ResolvedEvent, SelectedBy, failing, is_erased, link_target,
};

/// The most that is reserved beyond the limit of a page for its last event, in bytes. Without it,
/// the last event would make the sink double its buffer.
const LAST_EVENT_BYTES: usize = 4 * 1024;

/// A consumer of events, such as a protocol encoder or a buffer.
pub trait Sink {
    /// The reason why an event cannot be taken or read.
    type Error: From<Error>;

    /// The approximate number of bytes that the sink needs for an event, in addition to its record.
    const OVERHEAD: usize = 0;

    /// True if a range of the log ends with the record that exceeds its bytes, instead of before it. The
    /// database has loaded that record to learn its size, and would load it again for the next range.
    const TAKES_EXCESS: bool = false;

    /// True if a read of an application's stream gives it a placeholder for each redacted event, so that
    /// the revisions have no holes. Clients need that to know the revision that an append must expect.
    const TAKES_PLACEHOLDERS: bool = false;

    /// True if a read of `$projections-NAME` gives it the script with each change of the status, as KurrentDB
    /// does. A sink that stores what it receives must not set this: a redaction would miss its copy.
    const TAKES_SCRIPTS: bool = false;

    /// Takes the next event.
    ///
    /// # Errors
    /// It cannot be taken. The page ends before it.
    fn event(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), Self::Error>;

    /// Returns the bytes that it holds.
    fn bytes(&self) -> usize;

    /// Reserves space for this many more bytes.
    fn reserve(&mut self, _bytes: usize) {}

    /// Records that a subscription has examined everything up to a position.
    fn checkpoint(&mut self, _at: Position) {}

    /// Records that the cursor passes over the stub of an event that was scavenged or redacted.
    fn reclaimed(&mut self, _stub: &Record) {}

    /// True if the cursor may pass the stubs that follow the one at this position without reporting them.
    fn may_skip_stubs_after(&self, _stub: Position) -> bool {
        true
    }

    /// Records that a stream of a merged source hides events: by truncation, age or deletion. The
    /// first of them is at this position, which may be after the end of the page.
    fn hidden(&mut self, _first: Position) {}

    /// Records that the filter cannot decide on the event that comes next.
    ///
    /// # Errors
    /// An error ends the read before that event, and is returned to the client that supplied the
    /// filter.
    fn undecided(&mut self, _at: Position, why: TooCostly) -> Result<(), Self::Error> {
        Err(Error::from(why).into())
    }
}

/// The options and the permissions of a reader.
#[derive(Clone, Debug)]
pub struct ReadOptions {
    /// True: a link is shown with the event that it leads to.
    pub resolve_links: bool,
    /// The streams that links may lead to.
    pub scope: ReadScope,
}

/// The maximum number of entries that are examined for one page, so that a filter that matches
/// nothing does not monopolise a thread.
const EXAMINED_MAX: usize = 10_000;

/// The steps of a filter after which a page ends, for the same reason. Between two pages, a read yields to other
/// work and notices that its client has gone.
const FILTER_STEPS_PER_PAGE: usize = 2 * limits::FILTER_STEPS_MAX;

/// A page being filled. Blocking: it reads the targets of links.
pub struct Page<'a, S> {
    pub(crate) store: &'a Store,
    options: &'a ReadOptions,
    now: Timestamp,
    /// Nothing newer is shown.
    as_of: Option<Position>,
    /// The streams that links on this page lead to; `None` if the reader may not read them.
    views: HashMap<StreamName, Option<StreamView>>,
    limit: PageLimit,
    examined_max: usize,
    filter_steps: usize,
    /// The number of the entry before which the page of a [fork](crate::Fork) ends.
    end: Option<u64>,
    events: usize,
    tally: Tally,
    /// Set for a [strict read](crate::StrictRead).
    past: Option<Past>,
    has_followed_link: bool,
    sink: S,
}

/// The snapshot with which a strict read compares each decision about a stream.
struct Past {
    moment: Moment,
    /// The results of [`Moment::view`] for this page.
    views: HashMap<StreamName, (StreamView, bool)>,
}

impl Past {
    /// Fails unless the snapshot agrees on whether a record's stream shows it, or the record is erased.
    fn confirm_visibility(
        &mut self,
        store: &Store,
        stream: &StreamName,
        record: &Record,
        is_shown: bool,
    ) -> Result<(), Error> {
        if !self.views.contains_key(stream) {
            let view = self.moment.view(store, stream)?;
            self.views.insert(stream.clone(), view);
        }
        let (view, is_exact) = &self.views[stream];
        let was_shown = view::shows(view, record);
        let agrees = was_shown == is_shown && (*is_exact || !was_shown);
        if agrees || (!is_shown && is_erased(store, record)?) {
            return Ok(());
        }
        Err(Error::Overtaken)
    }
}

/// What a cursor has met in a range of entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// All entries, stubs included.
    pub(crate) entries: usize,
    /// The stubs that were not shown.
    pub(crate) stubs: usize,
    /// The position of the last of these.
    pub(crate) last_stub: Option<Position>,
}

impl<'a, S: Sink> Page<'a, S> {
    /// Makes an empty page. It shows nothing that is newer than `as_of`, if that is given. The
    /// limit counts events and the bytes of the sink, and only the last event exceeds it.
    pub fn new(
        store: &'a Store,
        options: &'a ReadOptions,
        as_of: Option<Position>,
        limit: PageLimit,
        sink: S,
    ) -> Self {
        let now = store.now();
        Page {
            store,
            options,
            now,
            as_of,
            views: HashMap::new(),
            limit,
            examined_max: EXAMINED_MAX,
            filter_steps: 0,
            end: None,
            events: 0,
            tally: Tally::default(),
            past: None,
            has_followed_link: false,
            sink,
        }
    }

    /// Lowers the limits of the page to those of a step of background work. The step's records also
    /// bound the entries that are examined, whether or not they are returned.
    #[must_use]
    pub fn within(mut self, step: PageLimit) -> Self {
        self.limit.records = self.limit.records.min(step.records);
        self.limit.bytes = self.limit.bytes.min(step.bytes);
        self.examined_max = self.examined_max.min(step.records);
        self
    }

    /// Ends the page of a forward read before the entry with this number, if one is given.
    #[must_use]
    pub fn before(mut self, end: Option<u64>) -> Self {
        self.end = end;
        self
    }

    /// Returns how many entries the page may have from this number on.
    pub(crate) fn numbers_from(&self, number: u64) -> u64 {
        self.end.map_or(u64::MAX, |end| end.saturating_sub(number))
    }

    /// Makes the page fail where it would have differed at a moment.
    pub(crate) fn compare_with(&mut self, moment: Moment) {
        let views = HashMap::new();
        self.past = Some(Past { moment, views });
    }

    /// True if the read is strict, and a scavenge may have removed events of its snapshot.
    pub(crate) fn precedes_scavenge(&self) -> bool {
        let past = self.past.as_ref();
        past.is_some_and(|past| past.moment.precedes_scavenge(self.store))
    }

    /// True if it has tried to resolve a link event, whatever the result.
    pub(crate) fn has_followed_link(&self) -> bool {
        self.has_followed_link
    }

    /// Returns the permissions of the reader.
    pub(crate) fn scope(&self) -> &ReadScope {
        &self.options.scope
    }

    /// Returns the most entries that are examined for this page.
    pub(crate) fn examined_max(&self) -> usize {
        self.examined_max
    }

    /// Returns the number of events on the page.
    pub fn events(&self) -> usize {
        self.events
    }

    /// Returns the sink with all that was put on the page.
    pub fn into_sink(self) -> S {
        self.sink
    }

    /// True if nothing was put on the page.
    pub(crate) fn is_empty(&self) -> bool {
        self.sink.bytes() == 0
    }

    /// Shows nothing that is newer than a log position.
    pub(crate) fn end_at(&mut self, as_of: Position) {
        self.as_of = Some(self.as_of.map_or(as_of, |before| before.min(as_of)));
    }

    /// True if a record is newer than the page shows.
    pub(crate) fn is_too_new(&self, record: &Record) -> bool {
        self.as_of.is_some_and(|as_of| record.position() > as_of)
    }

    /// Returns the position up to which the page can show the log now.
    pub(crate) fn tail(&self) -> Position {
        let tail = self.store.tail();
        self.as_of.map_or(tail, |as_of| as_of.min(tail))
    }

    /// Returns the limit of what to read for the page where no more than this many events are
    /// wanted.
    pub(crate) fn limit(&self, events: u64) -> PageLimit {
        let events = usize::try_from(events).unwrap_or(usize::MAX);
        PageLimit {
            records: self.limit.records.min(events),
            ..self.limit
        }
    }

    /// Returns the part of the limit that is not used yet.
    pub(crate) fn remaining(&self) -> PageLimit {
        PageLimit {
            records: self.limit.records.saturating_sub(self.events),
            bytes: self.limit.bytes.saturating_sub(self.sink.bytes()),
        }
    }

    /// True if what follows belongs on the next page.
    pub(crate) fn is_full(&self) -> bool {
        self.events >= self.limit.records || self.sink.bytes() >= self.limit.bytes
    }

    /// Reserves space in the sink for these records.
    pub fn expect(&mut self, records: &[Record]) {
        let bytes = records
            .iter()
            .map(|record| record.encoded().len() + S::OVERHEAD)
            .sum();
        self.sink.reserve(usize::min(bytes, self.limit.bytes));
    }

    /// Reserves space in the sink for this many records of the size of `first`.
    pub(crate) fn expect_like(&mut self, first: &Record, records: usize) {
        let each = first.encoded().len() + S::OVERHEAD;
        let most = self.limit.bytes.saturating_add(LAST_EVENT_BYTES);
        self.sink.reserve(each.saturating_mul(records).min(most));
    }

    /// Puts a checkpoint on the page.
    pub(crate) fn checkpoint(&mut self, at: Position) {
        self.sink.checkpoint(at);
    }

    /// Notifies the sink of a reclaimed event.
    pub(crate) fn reclaimed(&mut self, stub: &Record) {
        self.tally.stubs += 1;
        self.tally.last_stub = Some(stub.position());
        self.sink.reclaimed(stub);
    }

    /// Counts an entry that the cursor processes.
    pub(crate) fn count_entry(&mut self) {
        self.tally.entries += 1;
    }

    /// Returns what the cursor has met since the last call.
    pub(crate) fn take_tally(&mut self) -> Tally {
        std::mem::take(&mut self.tally)
    }

    /// See [`Sink::may_skip_stubs_after`].
    pub(crate) fn may_skip_stubs_after(&self, stub: Position) -> bool {
        self.sink.may_skip_stubs_after(stub)
    }

    /// Notifies the sink of hidden events.
    pub(crate) fn hidden(&mut self, first: Position) {
        self.sink.hidden(first);
    }

    /// True if a selection delivers this record. If its filter has used up the page's steps, no other record follows.
    pub(crate) fn apply_selection(
        &mut self,
        by: &SelectedBy,
        record: &Record,
    ) -> Result<bool, TooCostly> {
        let is_selected = by.selects(record, &mut self.filter_steps);
        if self.filter_steps >= FILTER_STEPS_PER_PAGE {
            self.limit.records = self.events;
        }
        is_selected
    }

    /// Notifies the sink that the filter cannot decide on a record.
    pub(crate) fn undecided(&mut self, record: &Record, why: TooCostly) -> Result<(), S::Error> {
        self.sink.undecided(record.position(), why)
    }

    /// Adds an event, or a link and its target.
    ///
    /// # Errors
    /// It cannot be read, or the sink does not take it.
    pub fn event(&mut self, record: &Record) -> Result<(), S::Error> {
        debug_assert!(
            !record.is_reclaimed(),
            "reclaimed events are never returned"
        );
        failing::event()?;
        // Permission to read the log does not include the credentials in it.
        let is_withheld = access::holds_secrets(record.stream_slice())
            && !self.may_read(&record.stream_name())?;
        let event = if is_withheld {
            RecordedEvent::Withheld(record)
        } else {
            RecordedEvent::Written(record)
        };
        if self.options.resolve_links && record.event_type_slice() == EventType::LINK.as_bytes() {
            let target = self.resolve(&event.data())?;
            self.link(target.as_ref(), event)
        } else {
            self.put(&ResolvedEvent {
                event: Some(event),
                link: None,
            })
        }
    }

    /// Adds an entry of the index named `index`, as a link or as its resolved target. Returns
    /// false, and adds nothing, if the reader may not read the target.
    ///
    /// # Errors
    /// As [`Page::event`].
    pub fn entry(
        &mut self,
        index: &StreamName,
        number: u64,
        record: &Record,
    ) -> Result<bool, S::Error> {
        let entry = Entry::new(index, number, record);
        if self.options.scope.is_limited() && !self.may_see(&entry, record)? {
            return Ok(false);
        }
        debug_assert!(
            !record.is_reclaimed() || entry.deleted.is_some(),
            "only deletions outlive a scavenge"
        );
        failing::event()?;
        if !self.options.resolve_links {
            // To a reader that does not resolve links, this looks like a link event.
            let event = Some(RecordedEvent::Entry(Box::new(entry)));
            return self
                .put(&ResolvedEvent { event, link: None })
                .map(|()| true);
        }
        if entry.deleted.is_none() && record.event_type_slice() == EventType::LINK.as_bytes() {
            let target = self.resolve(&entry.data)?;
            self.link(target.as_ref(), RecordedEvent::Entry(Box::new(entry)))?;
        } else {
            // A strict read must compare a stub with its snapshot too, in which the record may have been whole.
            let is_hidden = self.hides(&record.stream_name(), record)? || record.is_reclaimed();
            let target = if is_hidden { None } else { Some(record) };
            self.link(target, RecordedEvent::Entry(Box::new(entry)))?;
        }
        Ok(true)
    }

    fn link(
        &mut self,
        target: Option<&Record>,
        link: RecordedEvent<&Record>,
    ) -> Result<(), S::Error> {
        self.put(&ResolvedEvent {
            event: target.map(RecordedEvent::Written),
            link: Some(link),
        })
    }

    fn put(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), S::Error> {
        self.events += 1;
        self.sink.event(event)
    }

    /// True if the reader may read an event of an index, and what it leads to if it is a link.
    pub(crate) fn may_see(&mut self, entry: &Entry, record: &Record) -> Result<bool, Error> {
        // Readers of a stream learn of its deletion, even if they may not read its metadata.
        if let Some(deleted) = &entry.deleted {
            return Ok(self.target(deleted)?.is_some());
        }
        if self.target(&record.stream_name())?.is_none() {
            return Ok(false);
        }
        let link = if record.event_type() == EventType::LINK {
            link_target(record.data_slice())
        } else {
            None
        };
        let Some((_, stream)) = link else {
            return Ok(true);
        };

        // The admission of an old snapshot does not cover streams without events. To compare the permission on one
        // would reveal when it was closed, and the link leads to nothing anyway, unless it names an index.
        let is_old = |past: &Past| !past.moment.is_recent();
        if self.past.as_ref().is_some_and(is_old)
            && !query::is_index(&stream)
            && !self.scope().includes(self.store, &stream)?
            && self.store.stream_len_at(&stream, self.tail())? == 0
        {
            return Ok(false);
        }
        Ok(self.target(&stream)?.is_some())
    }

    /// Returns the event that a link leads to, unless it is gone or hidden.
    fn resolve(&mut self, data: &[u8]) -> Result<Option<Record>, Error> {
        self.has_followed_link = true;
        let Some((revision, stream)) = link_target(data) else {
            return Ok(None);
        };
        let record = match IndexName::parse(&stream) {
            None if let Some(tag) = Tag::of_stream(&stream) => {
                followed(self.store, tagged_at(self.store, &tag, revision.get())?)?
            }
            None => return self.resolve_in_stream(&stream, revision),
            // A link to an index entry resolves to the target of that entry.
            Some(index) => indexed(self.store, &index, revision)?,
        };
        let target = self.if_shown(record)?;
        // The reason does not count, because a failure would reveal what the index has.
        if target.is_none() && self.precedes_scavenge() {
            return Err(Error::Overtaken);
        }
        Ok(target)
    }

    fn resolve_in_stream(
        &mut self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Record>, Error> {
        let record = self.store.record_at(stream, revision)?;
        if record.is_none() && self.precedes_scavenge() {
            let stub = self.store.stored_record_at(stream, revision)?;
            if self.if_shown(stub.filter(view::is_scavenged))?.is_some() {
                return Err(Error::Overtaken);
            }
        }
        self.if_shown(record)
    }

    fn if_shown(&mut self, record: Option<Record>) -> Result<Option<Record>, Error> {
        match record.filter(|record| !self.is_too_new(record)) {
            Some(record) if !self.hides(&record.stream_name(), &record)? => Ok(Some(record)),
            Some(_) | None => Ok(None),
        }
    }

    /// True if the reader would not get a record by reading its stream.
    pub(crate) fn hides(&mut self, stream: &StreamName, record: &Record) -> Result<bool, Error> {
        let Some(view) = self.target(stream)? else {
            return Ok(true);
        };
        let is_shown = view::shows(view, record);
        if let Some(past) = &mut self.past {
            past.confirm_visibility(self.store, stream, record, is_shown)?;
        }
        Ok(!is_shown)
    }

    fn may_read(&self, stream: &StreamName) -> Result<bool, Error> {
        let scope = &self.options.scope;
        let is_granted = scope.includes(self.store, stream)?;
        if let Some(Past { moment, .. }) = &self.past {
            moment.confirm_permission(self.store, scope, stream, is_granted)?;
        }
        Ok(is_granted)
    }

    /// Returns a stream that links lead to; `None` if the reader may not read it.
    pub(crate) fn target(&mut self, stream: &StreamName) -> Result<Option<&StreamView>, Error> {
        if !self.views.contains_key(stream) {
            let view = if self.may_read(stream)? {
                Some(self.view(stream)?)
            } else {
                None
            };
            self.views.insert(stream.clone(), view);
        }
        Ok(self.views[stream].as_ref())
    }

    /// Returns the time of the page.
    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns a stream as readers see it now.
    pub(crate) fn view(&self, stream: &StreamName) -> Result<StreamView, Error> {
        view(self.store, stream, self.now)
    }
}

/// Returns the event that an entry of an index leads to.
fn indexed(store: &Store, index: &IndexName, number: Revision) -> Result<Option<Record>, Error> {
    let entry = entry_at(store, index, number.get())?;
    followed(store, entry.map(|entry| entry.record))
}

/// Returns the event at a position, if it has this tag and was not reclaimed.
///
/// # Errors
/// [`Error::Store`].
pub fn tagged_at(store: &Store, tag: &Tag, position: u64) -> Result<Option<Record>, Error> {
    if !(1..=store.tail().get()).contains(&position) {
        return Ok(None);
    }
    let record = store.record(Position::new(position))?;
    Ok(record.filter(|record| record.tags().any(|own| own == tag.as_str())))
}

/// Returns an indexed event, or its target if it is a link.
fn followed(store: &Store, record: Option<Record>) -> Result<Option<Record>, Error> {
    let Some(record) = record else {
        return Ok(None);
    };
    if record.is_reclaimed() {
        return Ok(None);
    }
    if record.event_type() != EventType::LINK {
        return Ok(Some(record));
    }
    // Follow only one link, because links can form cycles.
    let Some((revision, stream)) = link_target(record.data_slice()) else {
        return Ok(None);
    };
    Ok(store.record_at(&stream, revision)?)
}

/// Returns an entry of an index, unless there is none or readers no longer see it. Of reclaimed
/// events they see only deletions.
///
/// # Errors
/// [`Error::Store`].
pub fn entry_at(store: &Store, index: &IndexName, number: u64) -> Result<Option<Link>, Error> {
    let one = PageLimit {
        records: 1,
        bytes: 1,
    };
    let entries = store.read_index(index, number, Direction::Forward, one)?;
    let is_shown = |record: &Record| {
        !record.is_reclaimed() || reported_deletion(&index.name(), record).is_some()
    };
    Ok(entries
        .into_iter()
        .next()
        .filter(|entry| entry.revision == number && is_shown(&entry.record)))
}

//! Reading: pages of records, by position, by stream, by index.
//!
//! A page is bounded in records and in bytes, and so is what is read to make it. The latest records
//! come from the ring. On disk, records with consecutive positions are scanned; others are looked
//! up ([`State::look_up`]). A reader that is far behind does not collect a page at all:
//! [`State::scan_all`] passes it one record at a time.

use std::ops::ControlFlow;

use annals_core::{Head, Position, Revision, State as StreamState, StreamName, Timestamp};
use bytes::BytesMut;

use crate::disk::database::{Reach, reading};
use crate::disk::runs::Direction;
use crate::error::Error;
use crate::format::chain::{ChainHash, SAVED_EVERY};
use crate::format::keys::{self, Column, Key, ListId};
use crate::format::record::{Corruption, Record};
use crate::state::{READAHEAD, State, record_among, record_at};

/// The size limit of a page. A page always has at least one record if there is one, so a reader
/// always makes progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLimit {
    /// Records.
    pub records: usize,
    /// Bytes of encoded records.
    pub bytes: usize,
}

/// The visible part of a stream, with its head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamView {
    /// The stream.
    pub stream: StreamName,
    /// Its head.
    pub head: Head,
    /// Its state.
    pub state: StreamState,
    /// The first revision that `$maxCount` and `$tb` leave visible.
    pub first_visible: Revision,
    /// Events created before this are hidden too (`$maxAge`).
    pub not_before: Option<Timestamp>,
}

impl StreamView {
    /// The view that a head gives at a time, which must not be before the latest event's.
    pub(crate) fn new(stream: &StreamName, head: Head, now: Timestamp) -> StreamView {
        StreamView {
            stream: stream.clone(),
            state: head.state(),
            first_visible: head.first_visible(),
            not_before: head
                .metadata
                .max_age_seconds
                .map(|seconds| now.minus_seconds(seconds)),
            head,
        }
    }
}

/// A part of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPage {
    /// The records, in the direction of the read. Never a tombstone.
    pub records: Vec<Record>,
    /// The revision to continue from in the same direction, inclusive. `None` at the end of the
    /// view.
    pub next: Option<Revision>,
}

/// A page that is being filled.
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    left: PageLimit,
}

impl<T> Page<T> {
    /// An empty page for which no more than `there` records exist.
    pub(crate) fn new(limit: PageLimit, there: u64) -> Self {
        let there = usize::try_from(there).unwrap_or(usize::MAX);
        Page {
            items: Vec::new(),
            left: PageLimit {
                records: limit.records.min(there),
                ..limit
            },
        }
    }

    /// Returns true if a record of this size still fits. The first one always fits.
    #[inline]
    fn fits(&self, bytes: usize) -> bool {
        self.items.is_empty() || (self.left.records > 0 && bytes <= self.left.bytes)
    }

    /// Returns true if this record still fits, and counts it.
    #[inline]
    pub(crate) fn takes(&mut self, record: &Record) -> bool {
        self.takes_bytes(record.size())
    }

    #[inline]
    fn takes_bytes(&mut self, bytes: usize) -> bool {
        if !self.fits(bytes) {
            return false;
        }
        if self.items.is_empty() {
            // Reserves for records of this size: a large page that grows step by step is copied
            // often.
            self.items
                .reserve_exact(self.left.records.min(self.left.bytes / bytes).max(1));
        }
        self.left.records = self.left.records.saturating_sub(1);
        self.left.bytes = self.left.bytes.saturating_sub(bytes);
        true
    }

    pub(crate) fn is_full(&self) -> bool {
        !self.items.is_empty() && (self.left.records == 0 || self.left.bytes == 0)
    }
}

/// The bounds of the entries of a list that are decoded at once. The number grows with the page. The lower one is the
/// default page of a consumer group.
const DECODED_MIN: usize = 20;
const DECODED_MAX: usize = 256;

/// The largest record for which a scan reuses its buffer, in bytes. A record that the reader keeps
/// holds the whole buffer, so the buffer must stay small.
const REUSED_BYTES_MAX: usize = 4 * 1024;

impl State {
    /// See [`crate::Store::read_all_local`].
    pub(crate) fn read_all(
        &self,
        from: Position,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Vec<Record>, Error> {
        let tail = self.tail();
        match direction {
            Direction::Forward => {
                if let Some(page) = self.read_recent(from, limit) {
                    return Ok(page);
                }
                let from = from.max(Position::new(1));
                let mut page = Page::new(limit, (tail.get() + 1).saturating_sub(from.get()));
                if from <= tail {
                    self.scan_all(from, page.left, |record| {
                        if !page.takes(record) {
                            return ControlFlow::Break(());
                        }
                        page.items.push(record.clone());
                        ControlFlow::Continue(())
                    })?;
                }
                Ok(page.items)
            }
            Direction::Backward => {
                let from = from.min(tail);
                let mut page = Page::new(limit, from.get());
                let down = |at: Position| {
                    Some(Position::new(at.get() - 1)).filter(|at| *at > Position::START)
                };
                if from > Position::START {
                    self.take_from_ring(from, &mut page, down);
                    let below = page
                        .items
                        .last()
                        .map_or(Some(from), |last: &Record| down(last.position()));
                    if let (Some(below), false) = (below, page.is_full()) {
                        self.scan_backward(below, &mut page)?;
                    }
                }
                Ok(page.items)
            }
        }
    }

    /// Reads a page forward from the ring, so none of its events is evicted. Returns `None` unless it starts there.
    pub(crate) fn read_recent(&self, from: Position, limit: PageLimit) -> Option<Vec<Record>> {
        let tail = self.tail();
        let from = from.max(Position::new(1));
        let mut page = Page::new(limit, (tail.get() + 1).saturating_sub(from.get()));
        let up = |at: Position| (at < tail).then(|| at.next());
        let has_taken = from <= tail && self.take_from_ring(from, &mut page, up);
        has_taken.then_some(page.items)
    }

    /// Takes records from the ring as long as they are there and the page has room. Returns true if
    /// it took any.
    fn take_from_ring(
        &self,
        from: Position,
        page: &mut Page<Record>,
        step: impl Fn(Position) -> Option<Position>,
    ) -> bool {
        let recent = self.recent.read();
        let mut next = Some(from);
        while let Some(at) = next
            && let Some(record) = recent.get(at)
        {
            if !page.takes_bytes(record.encoded().len()) {
                // A page that is full by its bytes may have some left.
                page.left.bytes = 0;
                break;
            }
            page.items.push(record.clone());
            next = step(at);
        }
        !page.items.is_empty()
    }

    /// See [`crate::Store::is_recent`].
    pub(crate) fn is_recent(&self, at: Position) -> bool {
        self.recent.read().get(at).is_some()
    }

    /// See [`crate::Store::scan_all_local`].
    pub(crate) fn scan_all<B>(
        &self,
        from: Position,
        limit: PageLimit,
        mut visit: impl FnMut(&Record) -> ControlFlow<B>,
    ) -> Result<Option<B>, Error> {
        let from = from.max(Position::new(1));
        let available = (self.tail().get() + 1).saturating_sub(from.get());
        if available == 0 {
            return Ok(None);
        }
        let end = from.plus(available.min(limit.records.max(1) as u64));
        let mut records = self.database.scan_page(
            Column::Records,
            &keys::number(from.get()),
            &keys::number(end.get()),
        );
        records.seek_to_first();

        // Unless the visitor keeps a record, the next one overwrites it. The scan then allocates
        // nothing, and each record is still in the CPU's cache when it is visited.
        let mut buffer = BytesMut::new();
        let mut bytes_left = limit.bytes;
        let mut at = from;
        while at < end {
            let record = match records.value() {
                Some(value) if at > from && value.len() > bytes_left => break,
                Some(value) if value.len() <= REUSED_BYTES_MAX => {
                    record_among(at, Some(value), &mut buffer)?
                }
                Some(value) => record_at(at, Some(value))?,
                None => {
                    records.status().map_err(reading)?;
                    record_at(at, None)?
                }
            };
            if let ControlFlow::Break(result) = visit(&record) {
                return Ok(Some(result));
            }
            bytes_left = bytes_left.saturating_sub(record.encoded().len());
            // Moving the iterator loads the next record, which can have 16 MiB.
            if bytes_left == 0 {
                break;
            }
            records.next();
            at = at.next();
        }
        Ok(None)
    }

    fn scan_backward(&self, from: Position, page: &mut Page<Record>) -> Result<(), Error> {
        let first = Position::new(
            (from.get() + 1)
                .saturating_sub(page.left.records.max(1) as u64)
                .max(1),
        );
        let mut records = self.database.scan_page(
            Column::Records,
            &keys::number(first.get()),
            &keys::number(from.next().get()),
        );
        records.seek_to_last();
        let mut at = from;
        loop {
            let value = records.value();
            match value {
                // It is neither verified nor copied.
                Some(value) if !page.fits(value.len()) => return Ok(()),
                Some(_) => {}
                None => records.status().map_err(reading)?,
            }
            let record = record_at(at, value)?;
            // An evicted event is larger than its value.
            if !page.takes(&record) {
                return Ok(());
            }
            page.items.push(record);
            // Moving the iterator loads the previous record, which can have 16 MiB.
            if at == first || page.is_full() {
                return Ok(());
            }
            records.prev();
            at = Position::new(at.get() - 1);
        }
    }

    /// See [`crate::Store::view`].
    pub(crate) fn view(&self, stream: &StreamName, now: Timestamp) -> Result<StreamView, Error> {
        let head = self.head(stream.as_str())?;
        Ok(StreamView::new(
            stream,
            head,
            now.max(self.totals().newest_time),
        ))
    }

    /// See [`crate::Store::read_stream`].
    pub(crate) fn read_stream(
        &self,
        view: &StreamView,
        from: Revision,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<StreamPage, Error> {
        let StreamState::Live(last) = view.state else {
            return Ok(StreamPage::default());
        };
        let stream = view.stream.as_str();
        let known = self.stream_head(
            stream,
            &mut Vec::with_capacity(1 + stream.len()),
            Reach::Disk,
        )?;
        let Some(list) = known.map(|known| known.list) else {
            return Ok(StreamPage::default());
        };
        let first = match view.not_before {
            Some(not_before) => {
                self.first_not_before(list, view.first_visible, last, not_before)?
            }
            None => view.first_visible,
        };
        self.stream_page(list, (first, last), from, direction, limit, Reach::Disk)
    }

    /// See [`crate::Store::first_shown`].
    pub(crate) fn first_shown(&self, view: &StreamView) -> Result<Revision, Error> {
        let (StreamState::Live(last), Some(not_before)) = (view.state, view.not_before) else {
            return Ok(view.first_visible);
        };
        match self.stream_head(view.stream.as_str(), &mut Vec::new(), Reach::Disk)? {
            Some(known) => self.first_not_before(known.list, view.first_visible, last, not_before),
            None => Ok(view.first_visible),
        }
    }

    /// See [`crate::Store::try_read_stream`].
    pub(crate) fn try_read_stream(
        &self,
        view: &StreamView,
        from: Revision,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Option<StreamPage>, Error> {
        let StreamState::Live(last) = view.state else {
            return Ok(Some(StreamPage::default()));
        };
        // The events that age hides are found by binary search, which may read anywhere.
        if view.not_before.is_some() {
            return Ok(None);
        }
        let Some(known) = self.try_head(&view.stream) else {
            return Ok(None);
        };
        let visible = (view.first_visible, last);
        match self.stream_page(known.list, visible, from, direction, limit, Reach::Memory) {
            Ok(page) if page.records.iter().any(Record::is_evicted) => Ok(None),
            Ok(page) => Ok(Some(page)),
            Err(error) if error.is_out_of_reach() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// A page of the visible part of a stream, whose bounds are inclusive.
    fn stream_page(
        &self,
        list: ListId,
        (first, last): (Revision, Revision),
        from: Revision,
        direction: Direction,
        limit: PageLimit,
        reach: Reach,
    ) -> Result<StreamPage, Error> {
        let (from, to) = match direction {
            Direction::Forward => (from.max(first), last),
            Direction::Backward => (from.min(last), first),
        };
        let ahead = |at: Revision| match direction {
            Direction::Forward => at <= to,
            Direction::Backward => at >= to,
        };
        if first > last || !ahead(from) {
            return Ok(StreamPage::default());
        }
        let entries = self.read_list(list, from.get(), to.get(), direction, limit, reach)?;
        let records: Vec<Record> = entries.into_iter().map(|(_, record)| record).collect();
        let next = records
            .last()
            .map(Record::revision)
            .filter(|at| *at != to)
            .map(|at| match direction {
                Direction::Forward => at.next(),
                Direction::Backward => Revision::saturating(at.get() - 1),
            });
        Ok(StreamPage { records, next })
    }

    /// The first revision from `first` to `last` that was created at `time` or later; the one after
    /// `last` if there is none. By binary search: `created` never decreases along a stream.
    fn first_not_before(
        &self,
        list: ListId,
        first: Revision,
        last: Revision,
        time: Timestamp,
    ) -> Result<Revision, Error> {
        let is_visible = |revision: u64| -> Result<bool, Error> {
            let position = self.position_of(list, revision, Reach::Disk)?;
            Ok(self.record(position, Reach::Disk)?.created() >= time)
        };
        let mut low = first.get();
        let mut high = last.get().saturating_add(1);
        // Usually little or nothing is hidden, so check the first event before the binary search.
        if low < high && is_visible(low)? {
            return Ok(first);
        }
        while low < high {
            let middle = low + (high - low) / 2;
            if is_visible(middle)? {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(Revision::saturating(low))
    }

    /// A page of a list: its entries from one number to another, both
    /// inclusive, which the caller knows to exist.
    pub(crate) fn read_list(
        &self,
        list: ListId,
        from: u64,
        to: u64,
        direction: Direction,
        limit: PageLimit,
        reach: Reach,
    ) -> Result<Vec<(u64, Record)>, Error> {
        let mut entries = self.entries(list, from, to, direction, reach)?;
        let mut page: Page<(u64, Record)> = Page::new(limit, from.abs_diff(to).saturating_add(1));
        let mut numbers = Vec::with_capacity(DECODED_MIN);
        let mut positions = Vec::with_capacity(DECODED_MIN);
        loop {
            let grown = (2 * page.items.len()).clamp(DECODED_MIN, DECODED_MAX);
            let count = grown.min(page.left.records).max(1);
            numbers.clear();
            positions.clear();
            for entry in entries.by_ref().take(count) {
                let (number, position) = entry?;
                numbers.push(number);
                positions.push(position);
            }
            if numbers.is_empty() {
                return Ok(page.items);
            }

            for (number, record) in numbers.iter().zip(self.look_up(&positions, reach)) {
                let record = record?;
                if !page.takes(&record) {
                    return Ok(page.items);
                }
                page.items.push((*number, record));
                if page.is_full() {
                    return Ok(page.items);
                }
            }
        }
    }

    /// See [`crate::Store::local_record_at`].
    pub(crate) fn record_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Record>, Error> {
        let Some(position) = self.position_at(stream, revision)? else {
            return Ok(None);
        };
        self.record(position, Reach::Disk).map(Some)
    }

    /// See [`crate::Store::position_at`].
    pub(crate) fn position_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Position>, Error> {
        let stream = stream.as_str();
        let Some(known) = self.stream_head(
            stream,
            &mut Vec::with_capacity(1 + stream.len()),
            Reach::Disk,
        )?
        else {
            return Ok(None);
        };
        let exists = if revision == Revision::TOMBSTONE {
            known.head.tombstoned
        } else {
            Some(revision) <= known.head.last
        };
        if !exists {
            return Ok(None);
        }
        self.position_of(known.list, revision.get(), Reach::Disk)
            .map(Some)
    }

    /// See [`crate::Store::chain`].
    pub(crate) fn chain(&self, at: Position) -> Result<Option<ChainHash>, Error> {
        let totals = self.totals();
        if at > totals.tail {
            return Ok(None);
        }
        if at == totals.tail {
            return Ok(Some(totals.chain));
        }
        let saved = Position::new(at.get() - at.get() % SAVED_EVERY);
        let mut chain = self.saved_chain(saved)?;
        let mut next = saved.next();
        while next <= at {
            let records = self.read_all(
                next,
                Direction::Forward,
                PageLimit {
                    records: usize::try_from(at.get() + 1 - next.get()).expect("below 1,000"),
                    bytes: READAHEAD,
                },
            )?;
            for record in &records {
                chain = chain.then(record);
                next = record.position().next();
            }
        }
        Ok(Some(chain))
    }

    fn saved_chain(&self, at: Position) -> Result<ChainHash, Error> {
        if at == Position::START {
            return Ok(ChainHash::START);
        }
        let corrupt = |source| Error::corrupt(Key::Chain(at), source);
        let bytes = self.database.get(Column::Chain, &keys::number(at.get()))?;
        let bytes = bytes.ok_or(Corruption::Missing).map_err(corrupt)?;
        let hash: [u8; 16] = (*bytes)
            .try_into()
            .map_err(|_| Corruption::Length {
                expected: 16,
                found: bytes.len(),
            })
            .map_err(corrupt)?;
        Ok(ChainHash::from_bytes(hash))
    }
}

//! Several streams and indexes, read as one list in the order of the log.
//!
//! The number of an entry is its position, so one number locates a cursor here too. The offset in
//! each part is found from it by binary search. An event that is in several parts is returned once.

use std::cmp::Reverse;
use std::ops::Range;

use annals_core::{Position, Revision, State, StreamName, Timestamp};
use annals_store::index::DELETIONS;
use annals_store::{
    Direction, IndexName, ListName, ListWatch, PageLimit, Record, Store, StreamView,
};

use crate::Error;
use crate::start::{before, number_from};
use crate::view::{first_unerased, view};

/// A list that is a part of a merged source.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    Stream(StreamName),
    Index(IndexName),
}

/// Records of all parts, in the direction of the read. Empty where nothing follows.
pub(crate) struct Stretch {
    pub(crate) records: Vec<Record>,
    /// True if no part has more.
    pub(crate) is_last: bool,
    /// In a read forwards, the position of the first event that is left out because its stream
    /// hides it. Erased events do not count.
    pub(crate) first_hidden: Option<Position>,
}

impl Part {
    pub(crate) fn new(list: StreamName) -> Self {
        match IndexName::parse(&list) {
            Some(index) => Part::Index(index),
            None => Part::Stream(list),
        }
    }

    pub(crate) fn name(&self) -> ListName<'_> {
        match self {
            Part::Stream(name) => ListName::Stream(name),
            Part::Index(index) => ListName::Index(index),
        }
    }

    pub(crate) fn watch(&self, store: &Store) -> ListWatch {
        match self {
            Part::Stream(name) => store.watch_stream(name),
            Part::Index(index) => store.watch_index(index),
        }
    }

    /// True if this part can have selected an event of a metastream. A category has entries for
    /// soft deletions, but they are not events of the category: it selects them only
    /// `with_deletions`.
    pub(crate) fn selects_metadata(&self, record: &Record, with_deletions: bool) -> bool {
        match self {
            Part::Stream(name) => name.as_str() == record.stream(),
            Part::Index(IndexName::EventType(name)) => {
                name == record.event_type() || name == DELETIONS
            }
            Part::Index(IndexName::Correlation(_)) => !record.metadata_slice().is_empty(),
            Part::Index(IndexName::Category(_)) => with_deletions,
            Part::Index(IndexName::Streams) => false,
        }
    }

    /// Finds its first event from a position on, inclusive, without reading it. Also returns [`Stretch::first_hidden`].
    fn locate(
        &self,
        store: &Store,
        from: Position,
        direction: Direction,
        now: Timestamp,
    ) -> Result<(Option<Rest<'_>>, Option<Position>), Error> {
        // The number of the first entry that is not before the place where the read starts.
        let begin = match direction {
            Direction::Forward => from,
            Direction::Backward => from.next(),
        };
        match self {
            Part::Stream(name) => {
                let view = view(store, name, now)?;
                let len = Revision::after(view.head.last).get();
                if len == 0 {
                    return Ok((None, None));
                }
                let next = store.stream_len_at(name, before(begin))?;

                // A stream hides only its oldest events. A deleted one hides all, and one of snapshots may end early.
                let shown = match view.state {
                    State::Live(last) => {
                        let end = last.next().get();
                        store.first_shown(&view)?.get().min(end)..end
                    }
                    State::Empty | State::SoftDeleted(_) | State::Tombstoned => len..len,
                };
                let mut first_hidden = None;
                if direction == Direction::Forward {
                    let hidden = first_unerased(store, &view, next..shown.start)?;
                    first_hidden = hidden.as_ref().map(Record::position);
                }

                let Some(first) = first_among(shown, next, direction) else {
                    return Ok((None, first_hidden));
                };
                let rest = Rest {
                    position: store.stream_positions(name, first..first + 1, direction)?[0],
                    first,
                    list: Located::Stream(view),
                };
                Ok((Some(rest), first_hidden))
            }
            Part::Index(index) => {
                let len = store.index_len(index)?;
                let next = number_from(store, index, begin)?;
                let Some(first) = first_among(0..len, next, direction) else {
                    return Ok((None, None));
                };
                let rest = Rest {
                    position: store.index_positions(index, first..first + 1, direction)?[0],
                    first,
                    list: Located::Index { index, len },
                };
                Ok((Some(rest), None))
            }
        }
    }
}

/// The entries of a part that a read has not passed. There is at least one.
struct Rest<'a> {
    list: Located<'a>,
    /// The number of the first one, in the direction of the read.
    first: u64,
    /// The position of its event.
    position: Position,
}

/// A part, as a read has found it.
enum Located<'a> {
    Stream(StreamView),
    Index { index: &'a IndexName, len: u64 },
}

impl Rest<'_> {
    /// Reads a page. Also returns true if no entry follows it.
    fn read(
        &self,
        store: &Store,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<(Vec<Record>, bool), Error> {
        match &self.list {
            Located::Stream(view) => {
                let first = Revision::saturating(self.first);
                let page = store.read_stream(view, first, direction, limit)?;
                Ok((page.records, page.next.is_none()))
            }
            Located::Index { index, len } => {
                let links = store.read_index(index, self.first, direction, limit)?;
                let is_last = match direction {
                    Direction::Forward => links.last().is_none_or(|link| link.revision + 1 >= *len),
                    Direction::Backward => links.last().is_none_or(|link| link.revision == 0),
                };
                Ok((links.into_iter().map(|link| link.record).collect(), is_last))
            }
        }
    }
}

/// Returns the first of these entries to read: forwards from `next` on, and backwards from the one before it.
fn first_among(entries: Range<u64>, next: u64, direction: Direction) -> Option<u64> {
    let first = match direction {
        Direction::Forward => next.max(entries.start),
        Direction::Backward => next.min(entries.end).checked_sub(1)?,
    };
    entries.contains(&first).then_some(first)
}

/// Reads all parts from a position, inclusive, as far as all of them are known. Nothing after
/// `tail` is returned, because such an event may appear in one part before it appears in another.
pub(crate) fn read(
    parts: &[Part],
    store: &Store,
    from: Position,
    tail: Position,
    direction: Direction,
    limit: PageLimit,
    now: Timestamp,
) -> Result<Stretch, Error> {
    let mut rests = Vec::new();
    let mut hidden = Vec::new();
    for part in parts {
        let (rest, first_hidden) = part.locate(store, from, direction, now)?;
        rests.extend(rest);
        hidden.extend(first_hidden);
    }
    match direction {
        Direction::Forward => rests.sort_by_key(|rest| rest.position),
        Direction::Backward => rests.sort_by_key(|rest| Reverse(rest.position)),
    }

    // The first record of each part may exceed its share. So the nearest parts come first, until the page is full.
    let share = PageLimit {
        bytes: limit.bytes / parts.len().max(1),
        ..limit
    };
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut ends = Vec::new();
    for rest in &rests {
        if bytes > limit.bytes {
            // The first event of all was read, even if this part has it too.
            let nearest = rests[0].position;
            ends.push(match direction {
                Direction::Forward => before(rest.position).max(nearest),
                Direction::Backward => rest.position.next().min(nearest),
            });
            break;
        }
        let (page, is_last) = rest.read(store, direction, share)?;
        if !is_last {
            ends.extend(page.last().map(Record::position));
        }
        bytes += page.iter().map(Record::size).sum::<usize>();
        records.extend(page);
    }

    // A part that extends beyond the tail has nothing more before it.
    ends.retain(|end| *end <= tail);
    records.retain(|record| record.position() <= tail);
    // Drop records beyond the earliest end of an unfinished part, which may have events before
    // them.
    match direction {
        Direction::Forward => {
            let end = ends.iter().min();
            records.retain(|record| end.is_none_or(|end| record.position() <= *end));
            records.sort_unstable_by_key(Record::position);
        }
        Direction::Backward => {
            let end = ends.iter().max();
            records.retain(|record| end.is_none_or(|end| record.position() >= *end));
            records.sort_unstable_by_key(|record| Reverse(record.position()));
        }
    }
    records.dedup_by_key(|record| record.position());
    Ok(Stretch {
        records,
        is_last: ends.is_empty(),
        first_hidden: hidden.into_iter().min(),
    })
}

//! Several streams and indexes, read as one list in the order of the log.
//!
//! The number of an entry is its position, so one number locates a cursor here too. The offset in
//! each part is found from it by binary search. An event that is in several parts is returned once.

use annals_core::{Position, Revision, StreamName, Timestamp};
use annals_store::index::DELETIONS;
use annals_store::{Direction, IndexName, ListName, ListWatch, PageLimit, Record, Store};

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

    /// Reads on from a position, inclusive.
    fn read(
        &self,
        store: &Store,
        from: Position,
        direction: Direction,
        limit: PageLimit,
        now: Timestamp,
    ) -> Result<Stretch, Error> {
        const NOTHING: Stretch = Stretch {
            records: Vec::new(),
            is_last: true,
            first_hidden: None,
        };
        // The number of the first entry that is not before the place where the read starts.
        let begin = match direction {
            Direction::Forward => from,
            Direction::Backward => from.next(),
        };
        match self {
            Part::Stream(name) => {
                let view = view(store, name, now)?;
                let Some(last) = view.head.last else {
                    return Ok(NOTHING);
                };
                let next = store.stream_len_at(name, before(begin))?;
                let first = next.max(view.first_visible.get()).min(last.get() + 1);
                let Some(first) = beside(first, direction) else {
                    return Ok(NOTHING);
                };
                // The page of a deleted stream is empty.
                let page =
                    store.read_stream(&view, Revision::saturating(first), direction, limit)?;

                // A stream hides only its oldest events: those before the page.
                let mut first_hidden = None;
                if direction == Direction::Forward {
                    let shown = page.records.first().map(Record::revision);
                    let shown = shown.map_or(last.get() + 1, Revision::get);
                    let hidden = first_unerased(store, &view, next..shown)?;
                    first_hidden = hidden.as_ref().map(Record::position);
                }
                Ok(Stretch {
                    records: page.records,
                    is_last: page.next.is_none(),
                    first_hidden,
                })
            }
            Part::Index(index) => {
                let len = store.index_len(index)?;
                let Some(first) = beside(number_from(store, index, begin)?.min(len), direction)
                else {
                    return Ok(NOTHING);
                };
                let links = store.read_index(index, first, direction, limit)?;
                let is_last = match direction {
                    Direction::Forward => links.last().is_none_or(|link| link.revision + 1 >= len),
                    Direction::Backward => links.last().is_none_or(|link| link.revision == 0),
                };
                Ok(Stretch {
                    records: links.into_iter().map(|link| link.record).collect(),
                    is_last,
                    first_hidden: None,
                })
            }
        }
    }
}

/// Returns the first entry to read: `number` when reading forwards, and the one before it when
/// reading backwards.
fn beside(number: u64, direction: Direction) -> Option<u64> {
    match direction {
        Direction::Forward => Some(number),
        Direction::Backward => number.checked_sub(1),
    }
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
    let limit = PageLimit {
        bytes: limit.bytes / parts.len().max(1),
        ..limit
    };
    let mut records = Vec::new();
    let mut ends = Vec::new();
    let mut hidden = Vec::new();
    for part in parts {
        let stretch = part.read(store, from, direction, limit, now)?;
        hidden.extend(stretch.first_hidden);
        if !stretch.is_last {
            // A part that extends beyond the tail has nothing more before it.
            ends.extend(
                stretch
                    .records
                    .last()
                    .map(Record::position)
                    .filter(|at| *at <= tail),
            );
        }
        records.extend(stretch.records);
    }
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
            records.sort_unstable_by_key(|record| std::cmp::Reverse(record.position()));
        }
    }
    records.dedup_by_key(|record| record.position());
    Ok(Stretch {
        records,
        is_last: ends.is_empty(),
        first_hidden: hidden.into_iter().min(),
    })
}

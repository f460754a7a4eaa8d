//! The end of an index as one reader may know it.
//!
//! The length of an index counts events that the reader may not read. A response therefore names
//! the last entry that the reader can see. To continue after that entry gives the same events as to
//! continue after the real end.

use annals_store::{Direction, IndexName, PageLimit, Record, Store};

use crate::{Entry, Error, Page, ReadOptions, ReadScope, ResolvedEvent, Sink};

/// The most entries that one search examines, so that it costs no more than one page of a read. The unit
/// tests reach this with small logs.
const EXAMINED_MAX: u64 = if cfg!(test) { 8 } else { 10_000 };
const BATCH: PageLimit = PageLimit {
    records: 256,
    bytes: 256 * 1024,
};

/// The result of a search for the last entry that a reader can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VisibleLen {
    /// The number of entries up to and including that one; 0 if there is none.
    Known(u64),
    /// It is among this many entries, if there is one. The number counts hidden entries, so it must not be
    /// part of a response.
    AtMost(u64),
}

/// Searches the first `len` entries backwards for one that the reader can see. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn visible_len(
    store: &Store,
    scope: &ReadScope,
    index: &IndexName,
    len: u64,
) -> Result<VisibleLen, Error> {
    if !scope.is_limited() {
        return Ok(VisibleLen::Known(len));
    }
    let options = ReadOptions {
        resolve_links: false,
        scope: scope.clone(),
    };
    let mut page = Page::new(store, &options, None, BATCH, NoEvents);
    let name = index.name();
    let floor = len.saturating_sub(EXAMINED_MAX);

    // The last entry is usually visible, so it is read alone.
    let mut limit = PageLimit {
        records: 1,
        ..BATCH
    };
    let mut end = len;
    while end > floor {
        let links = store.read_index(index, end - 1, Direction::Backward, limit)?;
        for link in links.iter().take_while(|link| link.revision >= floor) {
            if page.may_see(
                &Entry::new(&name, link.revision, &link.record),
                &link.record,
            )? {
                return Ok(VisibleLen::Known(link.revision + 1));
            }
        }
        end = links.last().map_or(floor, |link| link.revision);
        limit = BATCH;
    }
    Ok(match floor {
        0 => VisibleLen::Known(0),
        floor => VisibleLen::AtMost(floor),
    })
}

/// The sink of a page that only checks permissions.
struct NoEvents;

impl Sink for NoEvents {
    type Error = Error;

    fn event(&mut self, _: &ResolvedEvent<&Record>) -> Result<(), Error> {
        Ok(())
    }

    fn bytes(&self) -> usize {
        0
    }
}

//! The end of an index as one reader may know it.
//!
//! The length of an index counts events that the reader may not read. A response therefore names
//! the last entry that the reader can see. To continue after that entry gives the same events as to
//! continue after the real end.

use std::ops::Range;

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
    let floor = len.saturating_sub(EXAMINED_MAX);
    Ok(match last_visible(store, scope, index, floor..len)? {
        Some(last) => VisibleLen::Known(last + 1),
        None if floor == 0 => VisibleLen::Known(0),
        None => VisibleLen::AtMost(floor),
    })
}

/// The entries of an index up to a subscriber's checkpoint that did not exist when it subscribed.
///
/// Rejecting that checkpoint would reveal the length of the index. But once the subscriber may read one of these
/// entries, it may also know its revision, and that it would skip it.
#[derive(Clone, Debug)]
pub struct SkippedEntries {
    index: IndexName,
    /// The first entry that was not examined yet.
    next: u64,
    checkpoint: u64,
}

impl SkippedEntries {
    /// Returns the future entries up to and including `checkpoint`; `None` if the index has that one. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn up_to(store: &Store, index: IndexName, checkpoint: u64) -> Result<Option<Self>, Error> {
        let next = store.index_len(&index)?;
        if next > checkpoint {
            return Ok(None);
        }
        Ok(Some(SkippedEntries {
            index,
            next,
            checkpoint,
        }))
    }

    /// Returns the revision after which the subscriber starts.
    pub fn checkpoint(&self) -> u64 {
        self.checkpoint
    }

    /// Returns true if all of them exist and were examined.
    pub fn is_complete(&self) -> bool {
        self.next > self.checkpoint
    }

    /// Examines those that were added since the last call. Returns true if the reader can see one. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn has_new_visible(&mut self, store: &Store, scope: &ReadScope) -> Result<bool, Error> {
        let len = store.index_len(&self.index)?;
        let added = self.next..len.min(self.checkpoint + 1);
        self.next = added.end;
        Ok(last_visible(store, scope, &self.index, added)?.is_some())
    }
}

/// Returns the last of these entries that the reader can see. Blocking.
fn last_visible(
    store: &Store,
    scope: &ReadScope,
    index: &IndexName,
    entries: Range<u64>,
) -> Result<Option<u64>, Error> {
    let options = ReadOptions {
        resolve_links: false,
        scope: scope.clone(),
    };
    let mut page = Page::new(store, &options, None, BATCH, NoEvents);
    let name = index.name();
    let floor = entries.start;

    // The last entry is usually visible, so it is read alone.
    let mut limit = PageLimit {
        records: 1,
        ..BATCH
    };
    let mut end = entries.end;
    while end > floor {
        let links = store.read_index(index, end - 1, Direction::Backward, limit)?;
        for link in links.iter().take_while(|link| link.revision >= floor) {
            if page.may_see(
                &Entry::new(&name, link.revision, &link.record),
                &link.record,
            )? {
                return Ok(Some(link.revision));
            }
        }
        end = links.last().map_or(floor, |link| link.revision);
        limit = BATCH;
    }
    Ok(None)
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

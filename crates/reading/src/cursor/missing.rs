//! Events that a point-in-time read omits, although they existed at that time.

use annals_core::{Position, Revision, State};
use annals_store::{Direction, PageLimit, Store, StreamView};

use super::{Cursor, List};
use crate::view::{shows, view};
use crate::{Error, Span};

/// The part of a stream that is searched for a redacted event.
const SEARCH_LIMIT: PageLimit = PageLimit {
    records: 10_000,
    bytes: 4 * 1024 * 1024,
};

impl Cursor {
    /// Returns the position of the first event of a stream that is within the span of this counted
    /// read, and is truncated, deleted, expired, scavenged or redacted by now. Events that its snapshot
    /// covers do not count.
    ///
    /// The search for a redacted event is bounded. If it ends early, the result is the first event that
    /// was not examined.
    ///
    /// `None` for indexes and the log. They show what is only hidden, and finding their stubs would
    /// mean reading them. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn first_missing(&self, store: &Store, span: &Span) -> Result<Option<Position>, Error> {
        let List::Stream { name, .. } = &self.list else {
            return Ok(None);
        };
        let present = view(store, name, store.now())?;
        let len = Revision::after(present.head.last).get();
        let wanted = span.of_stream(store, name, len)?;
        let covered = self
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.through.next().get());
        let first = wanted.first.max(covered);
        if !wanted.include(first) {
            return Ok(None);
        }

        // Retention and deletion remove only the oldest events, so the first one decides.
        let first = Revision::saturating(first);
        let record = store.record_at(name, first)?;
        let is_shown = record.is_some_and(|record| span.hidden || shows(&present, &record));
        if !is_shown {
            return Ok(store.position_at(name, first)?);
        }
        if present.head.redacted_at.is_none() {
            return Ok(None);
        }

        // A redaction can remove any event.
        let unfiltered = StreamView {
            state: State::Live(Revision::saturating(wanted.end - 1)),
            first_visible: first,
            not_before: None,
            ..present
        };
        let page = store.read_stream(&unfiltered, first, Direction::Forward, SEARCH_LIMIT)?;
        if let Some(stub) = page.records.iter().find(|record| record.is_reclaimed()) {
            return Ok(Some(stub.position()));
        }
        match page.next {
            Some(unexamined) => Ok(store.position_at(name, unexamined)?),
            None => Ok(None),
        }
    }
}

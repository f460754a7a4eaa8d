//! Events that a point-in-time read omits, although they existed at that time.

use annals_core::{Position, Revision};
use annals_store::Store;

use super::{Cursor, List};
use crate::view::{first_imported_stub, first_unerased, is_scavenged, shows, view};
use crate::{Error, Span};

impl Cursor {
    /// Returns the position of the first event of a stream that is within the span of this counted
    /// read, and is truncated, deleted, expired or scavenged by now, or that an import lacked. Erased events do
    /// not count, and neither do those that its snapshot covers.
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

        // Retention and deletion remove only the oldest events, so the first one decides.
        let revisions = wanted.first.max(covered)..wanted.end;
        let Some(first) = first_unerased(store, &present, revisions)? else {
            return Ok(None);
        };
        let is_shown = !is_scavenged(&first) && (span.hidden || shows(&present, &first));
        if !is_shown {
            return Ok(Some(first.position()));
        }

        // Only an import leaves a gap after an event that is shown.
        first_imported_stub(store, &present, first.revision().get() + 1..wanted.end)
    }
}

//! Strict reads: counted reads that return what they would have returned in a [`Snapshot`], or fail.
//!
//! A strict read applies the deletions, retention and permissions of the present, like any other. It also makes each
//! of these decisions in its snapshot, and fails with [`Error::Overtaken`] if they differ. Exports are strict reads.
//!
//! # Invariants
//! - It returns nothing that a plain read would not. So a forged snapshot can only make it fail.
//! - Whether it fails reveals no more about closed streams than whether a scan does.
//! - The absence of an erased event is no reason to fail, unless its own stream is read.

use std::ops::Range;

use annals_core::{State, StreamName};
use annals_store::{Direction, Record, Store, StreamView};

use super::{Cursor, List, Step};
use crate::scan::Moment;
use crate::{Error, Page, ReadScope, Sink, Snapshot, Span};

/// Compares the pages of one call with a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct StrictRead {
    snapshot: Snapshot,
    moment: Moment,
    /// True once the call has passed the checks that must precede a failure which depends on other streams.
    is_admitted: bool,
    /// True if a stream that is read backwards has lost its oldest events. That matters only if the read gets there.
    lacks_oldest: bool,
}

impl StrictRead {
    /// Starts a read in the snapshot of an `earlier` call, by default in the present state. `begin` makes its cursor
    /// for a span. Blocking.
    ///
    /// # Errors
    /// [`Error::Overtaken`], [`Error::Store`], and those of `begin`.
    pub fn begin(
        store: &Store,
        scope: &ReadScope,
        earlier: Option<Snapshot>,
        mut span: Span,
        begin: impl FnOnce(&Span) -> Result<Cursor, Error>,
    ) -> Result<(StrictRead, Cursor), Error> {
        // A new read of the present chooses the position, so that it succeeds however fast its stream is truncated.
        let mut snapshot = earlier.unwrap_or_else(|| Snapshot::take(store, scope));
        span.as_of = span.as_of.or(earlier.map(|earlier| earlier.position));
        let cursor = begin(&span)?;
        let as_of = cursor.as_of.expect("a counted read has a fixed position");
        snapshot.position = snapshot.position.max(as_of);

        let mut read = StrictRead {
            snapshot,
            moment: Moment::new(store, Some(snapshot))?,
            is_admitted: false,
            lacks_oldest: false,
        };
        match &cursor.list {
            List::Stream { view, .. } if span.as_of.is_some() => {
                let view = view.as_ref().expect("a counted read has a view");
                read.compare_stream(store, &span, view, cursor.direction)?;
            }
            List::Stream { .. } | List::All { .. } | List::Selected { .. } => {}
            List::Index { .. } | List::Matching(_) => read.admit(store, scope)?,
            List::Merged { .. } | List::Union(_) => unreachable!("no client reads these lists"),
        }
        Ok((read, cursor))
    }

    /// Returns the snapshot with which a further call continues.
    pub fn snapshot(&self) -> Snapshot {
        self.snapshot
    }

    /// As [`Cursor::read`], with the cursor that [`StrictRead::begin`] has returned.
    ///
    /// # Errors
    /// Also [`Error::Overtaken`]. Discard the page then.
    pub fn read<S: Sink>(
        &mut self,
        cursor: &mut Cursor,
        page: &mut Page<'_, S>,
    ) -> Result<Step, S::Error> {
        page.compare_with(self.moment);
        let step = cursor.read(page);

        // These checks come last, so that they also detect a change during the read.
        if page.has_followed_link() {
            self.admit(page.store, page.scope())?;
        }
        self.snapshot.check_permissions(page.store, page.scope())?;
        let step = step?;
        if self.lacks_oldest && step.at_end && cursor.left > 0 {
            return Err(Error::Overtaken.into());
        }
        Ok(step)
    }

    /// Reads that consult no other stream skip this, because it fails for old snapshots in large logs.
    fn admit(&mut self, store: &Store, scope: &ReadScope) -> Result<(), Error> {
        if !self.is_admitted {
            self.snapshot.admit_at(store, scope, self.moment)?;
            self.snapshot.check_delegates(store, scope)?;
            self.is_admitted = true;
        }
        Ok(())
    }

    /// Compares the view with which a call reads its stream with the one that it had in the snapshot.
    fn compare_stream(
        &mut self,
        store: &Store,
        span: &Span,
        view: &StreamView,
        direction: Direction,
    ) -> Result<(), Error> {
        let (mut past, is_exact) = self.moment.view(store, &view.stream)?;
        span.clip(store, &view.stream, &mut past)?;
        let then = shown_revisions(store, &past)?;
        let now = shown_revisions(store, view)?;
        if then == now && (is_exact || then.is_none()) {
            return Ok(());
        }

        self.lacks_oldest = direction == Direction::Backward
            && is_exact
            && then
                .zip(now)
                .is_some_and(|(then, now)| then.start < now.start && then.end == now.end);
        if self.lacks_oldest {
            Ok(())
        } else {
            Err(Error::Overtaken)
        }
    }
}

/// Returns the revisions that a view shows, if any. Blocking.
fn shown_revisions(store: &Store, view: &StreamView) -> Result<Option<Range<u64>>, Error> {
    let State::Live(last) = view.state else {
        return Ok(None);
    };
    let revisions = store.first_shown(view)?.get()..last.get() + 1;
    Ok(Some(revisions).filter(|revisions| !revisions.is_empty()))
}

impl Cursor {
    /// Fails if the read is strict, and may have returned this entry before it was scavenged. A stub does not say
    /// when that happened. Blocking.
    pub(super) fn check_stub<S: Sink>(
        &self,
        page: &mut Page<'_, S>,
        stub: &Record,
    ) -> Result<(), Error> {
        if stub.is_redacted() || !page.precedes_scavenge() {
            return Ok(());
        }
        let was_returned = match &self.list {
            List::Index { .. } => may_list(page, &stub.stream_name())?,
            List::Matching(matching) => matching.may_have_shown(page, stub)?,
            List::Stream { .. }
            | List::All { .. }
            | List::Selected { .. }
            | List::Merged { .. }
            | List::Union(_) => true,
        };
        if was_returned {
            return Err(Error::Overtaken);
        }
        Ok(())
    }
}

/// True if an index may list an event of this stream for the reader: as itself, or as the notice of a deletion.
pub(super) fn may_list<S: Sink>(
    page: &mut Page<'_, S>,
    stream: &StreamName,
) -> Result<bool, Error> {
    if let Some(described) = stream.described()
        && page.store.stream_len_at(&described, page.tail())? > 0
        && page.target(&described)?.is_some()
    {
        return Ok(true);
    }
    Ok(page.target(stream)?.is_some())
}

//! The pages of a counted read that are built while the connection sends an earlier one.
//!
//! Usually that is the next page. A replay for which the background budget allows full pages builds two at
//! the same time, from [forks](Fork) of its cursor. If the first does not end where the second starts, the
//! second is discarded.
//!
//! # Invariants
//! - The first page here is the next page of the read.
//! - No page reflects older permissions or deletions than the one before it, which would leave a gap in a stream.
//! - A page that waits for memory is the only one, so a reader never waits for itself.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use annals_core::Position;
use annals_log::Failure;
use annals_reading::{Fork, may_have_changed_visibility};
use tokio_util::task::AbortOnDropHandle;

use super::{BuiltPage, FULL_PAGE, Reading, Started};

/// By default, an account can build this many pages at a time.
const FORKS_MAX: usize = 2;

/// With fewer entries on a page, their sizes vary too much to predict where it ends.
const STRIDE_MIN: u64 = 64;

/// Pages that are being built, in the order of the read. Dropping them frees their memory.
#[derive(Default)]
pub(super) struct PagesAhead(VecDeque<Building>);

struct Building {
    fork: Option<Fork>,
    /// The tail of the log before the page was started.
    since: Position,
    task: AbortOnDropHandle<Started>,
}

impl PagesAhead {
    /// Starts the pages after `reading` that are not being built yet.
    pub(super) fn start(&mut self, reading: &Reading) {
        if reading.is_over {
            return;
        }
        while self.0.len() < FORKS_MAX
            && let Some((fork, forked)) = self.next_fork(reading)
        {
            self.spawn(forked, Some(fork));
        }
        if self.0.is_empty() {
            self.spawn(reading.clone(), None);
        }
    }

    /// Returns the next page, and advances `reading` past it. Returns `None` after the last one.
    pub(super) fn poll_next(
        &mut self,
        reading: &mut Reading,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BuiltPage, Failure>>> {
        // If the reader was parked, no page was started.
        self.start(reading);
        let Some(first) = self.0.front_mut() else {
            return Poll::Ready(None);
        };
        let built = ready!(Pin::new(&mut first.task).poll(cx));
        let (mut advanced, page) =
            built.expect("a read does not panic, and the runtime outlives its calls");
        if let Some(fork) = first.fork.take() {
            fork.join(&reading.cursor, &mut advanced.cursor);
        }
        let since = first.since;
        self.0.pop_front();
        *reading = advanced;

        // While permissions change or streams are deleted, build one page after the other.
        let has_forks = reading.stride.is_some() || !self.0.is_empty();
        if has_forks && may_have_changed_visibility(&reading.store, since) {
            reading.stride = None;
            self.0.clear();
        }

        // Keep the later pages only if they continue this one.
        let next_fork = self.0.front().and_then(|next| next.fork.as_ref());
        let is_continued = next_fork.is_some_and(|fork| fork.follows(&reading.cursor));
        if !is_continued || reading.is_over || reading.lacking.is_some() {
            self.0.clear();
        }
        if page.is_ok() {
            self.start(reading);
        }
        Poll::Ready(Some(page))
    }

    fn next_fork(&self, reading: &Reading) -> Option<(Fork, Reading)> {
        let stride = reading.stride?;
        let start = match self.0.back() {
            Some(last) => last.fork.as_ref()?.end(),
            None => reading.cursor.next()?,
        };
        let (fork, cursor) = reading.cursor.fork(start..start.checked_add(stride)?)?;
        Some((
            fork,
            Reading {
                cursor,
                ..reading.clone()
            },
        ))
    }

    fn spawn(&mut self, reading: Reading, fork: Option<Fork>) {
        let since = reading.store.tail();
        let page = reading.next_page(fork.as_ref().map(Fork::end));
        let task = AbortOnDropHandle::new(tokio::spawn(page));
        self.0.push_back(Building { fork, since, task });
    }
}

/// Returns the number of entries for each of the next forks, after a page that has passed this many. Returns `None`
/// if the page was mostly empty, because a single cursor passes a sparse range in far fewer pages.
pub(super) fn stride_after(
    (page, events): &BuiltPage,
    entries: u64,
    has_completed_fork: bool,
) -> Option<u64> {
    let is_sparse = *events < FULL_PAGE.records / 4 && page.len() < FULL_PAGE.bytes / 4;
    if is_sparse || entries < STRIDE_MIN {
        return None;
    }
    if has_completed_fork {
        return Some(entries);
    }
    // The page was full. Leave a margin for larger or denser events.
    Some(entries / 4 * 3)
}

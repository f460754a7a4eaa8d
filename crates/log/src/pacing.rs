//! Decides which pages of a reader are background work, and admits them.
//!
//! Clients do not say whether a read is a replay, so it is judged by its cursor. A page is foreground
//! work if the reader is live, or if the read is short. Any other page waits for the
//! [budget](annals_background) of the node. A [loop](crate::read_loops) of reads is judged like one long read.

use std::sync::Arc;

use annals_background::{Kind, Permit, Progress, StepSize, Task};
use annals_reading::{Backlog, Cursor};
use annals_store::{PageLimit, Store};

use crate::Log;
use crate::read_loops::{ReadLoop, ReadLoops};

/// A read of one stream with at most this many events is short: an application is loading an
/// aggregate. The same goes for a subscription that resumes this close to the end.
const SHORT_ENTRIES: u64 = 10_000;
/// The limit for counted reads of the log and of indexes. It is lower because some applications
/// replay these with a loop of reads.
const SHORT_ENTRIES_OF_LOG: u64 = 256;
/// The most pages of a short read. Large events or a selective filter can make few events costly.
const SHORT_PAGES: u16 = 4;
/// The limit for a read of one stream, which is about 25 MiB.
const SHORT_PAGES_OF_STREAM: u16 = 8;
/// The limit for a consumer group, whose pages have 20 events by default. After an election, it
/// gets through the events of the outage without waiting.
const SHORT_PAGES_OF_GROUP: u16 = 500;

/// Admits the pages of one reader.
#[derive(Clone)]
pub struct ReadPacer {
    task: Task,
    store: Store,
    kind: Kind,
    /// The pages that were admitted because the read was short.
    short_pages: u16,
    /// Set for a counted read that is far from the end of its list.
    in_loop: Option<Box<InLoop>>,
}

/// The place of a read in its loop, which may have no other read.
#[derive(Clone)]
struct InLoop {
    loops: Arc<ReadLoops>,
    /// The events that the earlier reads have returned.
    earlier_events: u64,
    /// The count of this read.
    count: u64,
}

/// The permission to read one page.
#[must_use = "a page is charged only if it is read through its permit"]
pub struct PagePermit(Permit);

impl Log {
    /// Returns the pacer for a new reader. The readers of one `kind` and `owner` share one turn.
    pub fn read_pacer(&self, kind: Kind, owner: &str) -> ReadPacer {
        ReadPacer {
            task: Task::new(self.background(), kind, owner),
            store: self.store().clone(),
            kind,
            short_pages: 0,
            in_loop: None,
        }
    }

    /// True if a counted read from this cursor continues an earlier one. Creating its pacer takes over that
    /// loop, so a caller that may discard the pacer asks this first.
    pub fn continues_read_loop(&self, owner: &str, cursor: &Cursor) -> bool {
        let start = cursor.bookmark_beyond(SHORT_ENTRIES);
        start.is_some_and(|start| self.read_loops.has(owner, &start))
    }

    /// Returns the pacer for a client's counted read, which starts at this cursor and may continue an earlier
    /// one. Call [`ReadPacer::finish`] after its last page.
    pub fn counted_read_pacer(&self, owner: &str, cursor: &Cursor) -> ReadPacer {
        let mut pacer = self.read_pacer(Kind::Read, owner);
        let Some(start) = cursor.bookmark_beyond(SHORT_ENTRIES) else {
            return pacer;
        };
        let mut earlier_events = 0;
        if let Some(earlier) = self.read_loops.resume(owner, &start) {
            earlier_events = earlier.events;
            pacer.task = earlier.task;
        }
        pacer.in_loop = Some(Box::new(InLoop {
            loops: self.read_loops.clone(),
            earlier_events,
            count: start.wanted,
        }));
        pacer
    }
}

impl ReadPacer {
    /// Waits until the next page of this cursor may be read. The future may be dropped at any time.
    pub async fn admit(&mut self, cursor: &Cursor) -> PagePermit {
        if let Some(permit) = self.admit_if_short(cursor) {
            return permit;
        }
        let permit = match cursor.backlog() {
            Backlog::Following { next, end } => {
                let progress = Progress { done: next, end };
                self.task.admit_at(progress).await
            }
            Backlog::Counted { .. } => match cursor.positions_passed() {
                // With only the minimum share, the load would extend the log far faster than an export
                // or the verification of an import can read it. Like a backup, they earn credit.
                Some(done) if self.kind == Kind::Read => {
                    let end = self.store.tail().get();
                    self.task.admit_at(Progress { done, end }).await
                }
                // Each read of a loop sees a later end, so the loop earns credit like a subscription.
                None if self.is_in_long_loop()
                    && let Some(place) = cursor.bookmark_beyond(0)
                    && place.is_forward =>
                {
                    let progress = Progress {
                        done: place.next,
                        end: place.end,
                    };
                    self.task.admit_at(progress).await
                }
                Some(_) | None => self.task.admit().await,
            },
            // The first page shows how far behind the subscription is.
            Backlog::Unknown => Permit::foreground(),
        };
        PagePermit(permit)
    }

    /// Admits the next page of this cursor if it belongs to a short read. It never waits.
    pub fn admit_if_short(&mut self, cursor: &Cursor) -> Option<PagePermit> {
        if self.is_in_long_loop()
            || self.short_pages >= short_pages_max(self.kind, cursor.backlog())
        {
            return None;
        }
        self.short_pages += 1;
        Some(PagePermit(Permit::foreground()))
    }

    /// True if the read continues others that together were not short. None of its pages is then.
    fn is_in_long_loop(&self) -> bool {
        self.in_loop
            .as_ref()
            .is_some_and(|in_loop| in_loop.earlier_events >= SHORT_ENTRIES)
    }

    /// Records that a counted read has ended at this cursor.
    pub fn finish(&self, cursor: &Cursor) {
        if let Some(in_loop) = &self.in_loop
            && let Some(end) = cursor.bookmark_beyond(SHORT_ENTRIES)
        {
            let events = in_loop.earlier_events + in_loop.count.saturating_sub(end.wanted);
            let task = self.task.clone();
            in_loop.loops.pause(&end, ReadLoop { events, task });
        }
    }
}

/// Returns the number of pages that a reader with this backlog may read as foreground work.
fn short_pages_max(kind: Kind, backlog: Backlog) -> u16 {
    match backlog {
        Backlog::Counted {
            remaining,
            is_of_stream: true,
        } => match remaining {
            ..=SHORT_ENTRIES => SHORT_PAGES_OF_STREAM,
            // A client that looks for the latest event of some type often sets no limit, and
            // stops at the first match.
            _ => 1,
        },
        Backlog::Counted { remaining, .. } if remaining <= SHORT_ENTRIES_OF_LOG => SHORT_PAGES,
        // A live subscription needs none of its short pages.
        Backlog::Following { next, end } if next < end && end - next <= SHORT_ENTRIES => {
            if kind == Kind::Group {
                SHORT_PAGES_OF_GROUP
            } else {
                SHORT_PAGES
            }
        }
        Backlog::Counted { .. } | Backlog::Following { .. } | Backlog::Unknown => 0,
    }
}

impl From<Permit> for PagePermit {
    fn from(permit: Permit) -> PagePermit {
        PagePermit(permit)
    }
}

impl PagePermit {
    /// True if the page is background work, and may have at least this size.
    pub fn has_budget_for(&self, limit: PageLimit) -> bool {
        let wanted = StepSize {
            entries: limit.records,
            bytes: limit.bytes,
        };
        self.0.is_charged() && self.0.size(wanted) == wanted
    }

    /// Reads the page and charges the time that it takes. `read` gets the limit of the step, which it
    /// must apply in addition to its own, for example with [`annals_reading::Page::within`].
    pub fn run<T>(self, read: impl FnOnce(PageLimit) -> T) -> T {
        let size = self.0.size(StepSize {
            entries: usize::MAX,
            bytes: usize::MAX,
        });
        let step = PageLimit {
            records: size.entries,
            bytes: size.bytes,
        };
        self.0.run(|| read(step))
    }
}

#[cfg(test)]
mod tests;

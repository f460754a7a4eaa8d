//! Decides which pages of a reader are background work, and admits them.
//!
//! Clients do not say whether a read is a replay, so it is judged by its cursor. A page is foreground
//! work if the reader is live, or if the read is short. Any other page waits for the
//! [budget](annals_background) of the node.

use annals_background::{Kind, Permit, Progress, StepSize, Task};
use annals_reading::{Backlog, Cursor};
use annals_store::{PageLimit, Store};

use crate::Log;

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
        }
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
                Some(_) | None => self.task.admit().await,
            },
            // The first page shows how far behind the subscription is.
            Backlog::Unknown => Permit::foreground(),
        };
        PagePermit(permit)
    }

    /// Admits the next page of this cursor if it belongs to a short read. It never waits.
    pub fn admit_if_short(&mut self, cursor: &Cursor) -> Option<PagePermit> {
        if self.short_pages >= short_pages_max(self.kind, cursor.backlog()) {
            return None;
        }
        self.short_pages += 1;
        Some(PagePermit(Permit::foreground()))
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

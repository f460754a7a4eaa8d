//! Reading events: one cursor over the store, and the logic that all readers share.
//!
//! A [`Cursor`] is a position in a [`Source`]: a stream, an index, the log with an optional filter,
//! a query, or several streams and indexes merged. A *counted* read has an end and reflects one log
//! position. A *subscription* has no end and follows the log. A counted read can also be limited to
//! an earlier point in time or to a range ([`Span`]). Both are read one [`Page`] at a time by the
//! same loop, and each event goes to a [`Sink`] as soon as it is resolved. The sink converts events
//! for its reader, for example into protocol frames or the messages of a consumer group. It is a
//! type parameter, so there is no dynamic dispatch per event.
//!
//! A [`Scan`] is a counted read whose sink keeps only the events that match some conditions, and
//! that a read of their stream would return. A [`StrictRead`] is a counted read that fails unless it returns what
//! it would have at its start.
//!
//! # Invariants
//! - Only the page loop moves a cursor, and only over entries that it is done with.
//! - A partial page is always returned. If an event cannot be read, the page ends before that event
//!   and the next read returns the error, so one failure never causes other events to be skipped.
//! - A page contains nothing after its log position, and a link never resolves to an event that the
//!   reader may not read.
//! - A page is bounded in events, in bytes, and in entries that are examined for it.
//!
//! Reads may block on the disk, except for functions named `try_…`. This crate knows no protocol
//! and starts no threads. The caller decides when, where and how much to read.
#![forbid(unsafe_code)]

mod access_changes;
mod access_state;
mod cursor;
mod delegation;
mod error;
mod event;
mod failing;
mod index_end;
mod merged;
pub mod metadata;
mod page;
mod remaining;
mod scan;
mod scope;
mod snapshots;
mod source;
mod span;
mod start;
#[cfg(test)]
mod tests;
mod view;
mod wakeup;

pub use access_changes::{may_have_changed_visibility, may_have_read_others};
pub use cursor::{Backlog, Bookmark, Cursor, Fork, Step, StrictRead};
pub use delegation::acts_for;
pub use error::Error;
pub use event::{Entry, RecordedEvent, ResolvedEvent, WITHHELD, link_target};
pub use index_end::{SkippedEntries, VisibleLen, visible_len};
pub use page::{Page, ReadOptions, Sink, entry_at, tagged_at};
pub use remaining::{Remaining, remaining};
pub use scan::{Checked, Conditions, HeldEvents, Plan, Rows, Scan, ScanRange, Snapshot};
pub use scope::{
    ReadScope, index_verdict, indexing_verdict, is_projection_reader, may_read_projection,
    owns_projection, permits, verdict, writers_may_read,
};
pub use source::{SelectedBy, Selection, Source, Start};
pub use span::{Bound, Span};
pub use view::{is_erased, shows, try_view, view};
pub use wakeup::Wakeup;

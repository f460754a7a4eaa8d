//! The pages that a read or a subscription makes, and the connection pulls.

use std::task::{Context, Poll};

use annals_core::Position;
use bytes::Bytes;
use tonic::Status;

/// The source of a reader's pages, in order. Each page consists of whole responses.
pub(super) trait Pages: Send {
    /// Returns the next page. Called only when the page before has been sent.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>>;

    /// Frees pages that were made ahead. They are made again when the next page is requested. If
    /// the end of the last page was dropped, the next one starts with the first event that was
    /// dropped.
    fn park(&mut self, dropped: Option<Dropped>);

    /// Offers the unsent end of the last page, before the reader is parked. A source whose pages are
    /// not made of `ReadResp` messages returns true, and returns these bytes as its next page.
    fn take_back(&mut self, _unsent: &[u8]) -> bool {
        false
    }
}

/// The end of a page that was dropped before it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dropped {
    /// The revision of the first event, or its number in an index.
    pub(super) revision: u64,
    /// Its position.
    pub(super) position: u64,
    /// The number of dropped events.
    pub(super) events: usize,
}

/// A read that has started: its first page, and the source of the others.
pub(super) struct Opened {
    pub(super) first: Bytes,
    /// For a read that starts with a snapshot, the number of events after it.
    pub(super) since_snapshot: Option<u64>,
    /// For a point-in-time read, the position of the first event that is omitted because it was
    /// removed since.
    pub(super) first_missing: Option<Position>,
    /// For a read of a stream, the position of its latest redaction.
    pub(super) redacted_at: Option<Position>,
    /// For a strict read, the snapshot with which a further call continues it.
    pub(super) snapshot: Option<annals_reading::Snapshot>,
    pub(super) rest: Box<dyn Pages>,
}

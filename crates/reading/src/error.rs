//! Errors of reading.

use annals_core::filter::TooCostly;
use annals_core::{Position, StreamName};
use annals_store::IndexName;

/// The reason why nothing more can be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The stream was deleted permanently.
    #[error("the stream {stream} is deleted")]
    Deleted {
        /// The stream.
        stream: StreamName,
        /// The log position at which it was seen to be.
        as_of: Position,
    },
    /// A selection names an index without entries.
    #[error("the index {} has no entries", .index.name())]
    EmptyIndex {
        /// The index.
        index: IndexName,
        /// The log position at which it was seen to be empty.
        as_of: Position,
    },
    /// An event matches a query or a tag whose read must not omit any, and the reader may not read its stream.
    #[error("an event matches the query, but is in a stream that the account may not read")]
    Unreadable,
    /// A scan or a strict read cannot return the rows of its [`Snapshot`](crate::Snapshot) any more.
    #[error("events were removed or permissions have changed since the snapshot of the scan")]
    Overtaken,
    /// The filter cannot decide on the next event.
    #[error(transparent)]
    Undecided(#[from] TooCostly),
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] annals_store::Error),
    /// A failure that a test has injected.
    #[error("this event was chosen to be unreadable")]
    Chosen,
}

impl Error {
    /// Returns the log position that decided, if one did.
    pub fn as_of(&self) -> Option<Position> {
        match self {
            Error::Deleted { as_of, .. } | Error::EmptyIndex { as_of, .. } => Some(*as_of),
            Error::Unreadable
            | Error::Overtaken
            | Error::Undecided(_)
            | Error::Store(_)
            | Error::Chosen => None,
        }
    }
}

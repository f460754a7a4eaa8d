//! Errors of files and their locations.

use annals_core::Position;
use annals_store::{ChainHash, Corruption};

use crate::FORMAT;

/// An error of a file or of its location.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The backup location cannot be read or written.
    #[error("cannot {attempted} {name}")]
    Place {
        /// The operation that failed.
        attempted: &'static str,
        /// The name of the file or folder.
        name: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A location is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The requested location or backup does not exist.
    #[error("{0}")]
    NotFound(String),
    /// A file that a manifest lists does not exist.
    #[error("{file} is damaged: it is missing")]
    Missing {
        /// The file.
        file: String,
    },
    /// A file of a backup is not what was written.
    #[error("{file} is damaged: {why}")]
    Damaged {
        /// The file.
        file: String,
        /// The damage.
        why: String,
    },
    /// A backup is intact, but has a format that this program does not read.
    #[error(
        "{file} has backup format {format}, but this program reads only format {FORMAT}: restore it with the \
         program that wrote it, export the events with that program, and import them with this one"
    )]
    Format {
        /// Its manifest.
        file: String,
        /// Its format.
        format: u32,
    },
    /// A record is damaged.
    #[error("the record at position {position} is damaged")]
    Record {
        /// Its position.
        position: Position,
        /// The damage.
        #[source]
        source: Corruption,
    },
    /// The chain hash of the records is not the one that their writer had.
    #[error("at position {position} the chain hash of the records is {found}, not {expected}")]
    Diverged {
        /// The position.
        position: Position,
        /// The expected hash.
        expected: String,
        /// The hash of the records.
        found: ChainHash,
    },
    /// A thread ended early.
    #[error("the operation was cancelled")]
    Cancelled,
}

impl Error {
    pub(crate) fn place(
        attempted: &'static str,
        name: impl Into<String>,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Error::Place {
            attempted,
            name: name.into(),
            source: source.into(),
        }
    }

    /// Returns [`Error::Damaged`].
    pub fn damaged(file: impl Into<String>, why: impl Into<String>) -> Self {
        Error::Damaged {
            file: file.into(),
            why: why.into(),
        }
    }
}

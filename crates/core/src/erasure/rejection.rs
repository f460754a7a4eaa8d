//! The outcome of a command about an erasure or a hold.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::{HOLDS_MAX, SNAPSHOT_PAUSE_SECONDS};
use crate::Position;
use crate::values::wire::{DecodeError, Input, put_bytes};

/// The outcome of a [`super::Change`], or of another command that a hold or an erasure forbids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The change was applied, now or when it was sent before. Contains the tail of the log after it.
    Applied(Position),
    /// Nothing was changed.
    Rejected(Box<Rejection>),
}

/// The reason why a command was rejected. Its message is for the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The log has no event at a position.
    #[error("There is no event at position {position}.")]
    NoEvent {
        /// The position.
        position: u64,
    },
    /// A stream has no event at a revision.
    #[error("Stream '{stream}' has no event at revision {revision}.")]
    NoRevision {
        /// The name of the stream.
        stream: String,
        /// The revision.
        revision: u64,
    },
    /// The stream to erase never had an event.
    #[error("Stream '{stream}' has no events.")]
    NoStream {
        /// The name of the stream.
        stream: String,
    },
    /// There is no erasure with the id.
    #[error("Erasure '{id}' is not found.")]
    NoErasure {
        /// The id.
        id: String,
    },
    /// The id was already used for another request.
    #[error(
        "Erasure '{id}' already exists, for another request or another account, so nothing was \
         erased. Repeat the request with a new, random id."
    )]
    IdTaken {
        /// The id.
        id: String,
    },
    /// An event cannot be redacted.
    #[error("The event at position {position} cannot be redacted: {why}.")]
    Protected {
        /// Its position.
        position: u64,
        /// What protects it.
        why: Protection,
    },
    /// A hold covers the events to redact.
    #[error("Stream '{stream}' is under the legal hold '{hold}', so its events cannot be erased.")]
    Held {
        /// The name of the hold.
        hold: String,
        /// The name of the stream.
        stream: String,
    },
    /// An immutable hold covers the stream whose events would be hidden.
    #[error(
        "Stream '{stream}' is under the immutable legal hold '{hold}', so it cannot be deleted or \
         truncated, and its retention cannot be shortened."
    )]
    Immutable {
        /// The name of the hold.
        hold: String,
        /// The name of the stream.
        stream: String,
    },
    /// The snapshot may have been computed from an event that was just redacted.
    #[error(
        "An event of stream '{stream}' was erased, so no snapshot of it is accepted for \
         {SNAPSHOT_PAUSE_SECONDS} seconds. Discard any cached state of the stream."
    )]
    SnapshotsPaused {
        /// The name of the stream that the snapshot covers.
        stream: String,
    },
    /// The imported snapshot may have been computed from an event that was redacted in this log.
    #[error(
        "An event of stream '{stream}' was erased, so its snapshots cannot be imported. Run `annals \
         log import` again, which omits them."
    )]
    SnapshotImported {
        /// The name of the stream that the snapshot covers.
        stream: String,
    },
    /// Another hold has the name.
    #[error("A different legal hold with the name '{hold}' exists.")]
    HoldExists {
        /// The name.
        hold: String,
    },
    /// No hold has the name.
    #[error("Legal hold '{hold}' is not found.")]
    NoHold {
        /// The name.
        hold: String,
    },
    /// There are [`HOLDS_MAX`] holds.
    #[error(
        "There are {HOLDS_MAX} legal holds, which is the maximum. One hold can cover a prefix."
    )]
    TooManyHolds,
    /// The report has no row with the key to confirm.
    #[error("The report has no row '{row}', so nothing was confirmed. Its open rows are: {open}.")]
    NoRow {
        /// The key.
        row: String,
        /// The first rows that are not done, each with its state.
        open: String,
    },
    /// The row to confirm is pending.
    #[error(
        "The row '{row}' is pending, and only manual rows can be confirmed, so nothing was \
         confirmed. The open rows are: {open}."
    )]
    RowPending {
        /// The key.
        row: String,
        /// The first rows that are not done, each with its state.
        open: String,
    },
}

/// The reason why an event can never be redacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Protection {
    /// It ends a stream.
    #[error("it is a tombstone, which has no content")]
    Tombstone,
    /// Its stub would keep the data ([`crate::scavenge::keeps_data`]).
    #[error("it is stream metadata or a setting, whose data every node must keep")]
    KeepsData,
    /// The server reads it.
    #[error("the server depends on it")]
    InUse,
}

impl From<Rejection> for Answer {
    fn from(rejection: Rejection) -> Self {
        Answer::Rejected(Box::new(rejection))
    }
}

impl Answer {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Answer::Applied(position) => {
                out.put_u8(1);
                out.put_u64_le(position.get());
            }
            // Rejections are rare and are never stored, so they need no compact encoding.
            Answer::Rejected(rejection) => {
                out.put_u8(2);
                put_bytes(out, &super::to_json(rejection));
            }
        }
    }

    pub(crate) fn read(input: &mut Input) -> Result<Answer, DecodeError> {
        match input.u8()? {
            1 => Ok(Answer::Applied(input.position()?)),
            2 => annals_json::from_slice(&input.bytes()?)
                .map(Answer::Rejected)
                .map_err(|_| DecodeError::Invalid("unknown rejection of an erasure")),
            other => Err(DecodeError::tag("erasure outcome", other)),
        }
    }
}

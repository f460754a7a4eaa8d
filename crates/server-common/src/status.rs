//! Converts failures to the gRPC statuses that clients expect.
//!
//! Handlers return a [`Failure`], which describes the error in our own terms. Only this module
//! knows the forms that the three kinds of clients expect:
//!
//! - **v1 calls**: the trailer `exception`, then further trailers, then the code. A few clients
//!   compare the message text.
//! - **entries of a v1 batch**: a `google.rpc.Status` with exactly one detail.
//! - **v2 calls**: a rich status whose details are `[ErrorInfo, specific]` in this order. The v1
//!   trailers about the leader are added, because half of the clients read only those.
//!
//! The statuses of calls also have the trailers of [`ErrorTrailers`], by which our own programs
//! classify them.
//!
//! The codes carry a guarantee: a failure that [`Failure::may_have_applied`] never has the code of a
//! rejection, in any form.

mod batch;
mod v1;
pub mod v2;

use std::time::Duration;

use annals_core::erasure::Rejection;
use annals_log::Failure;
use annals_proto::google::rpc;
use annals_proto::{ErrorCode, ErrorTrailers};
use prost::Message;
use prost_types::Any;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use self::v2::Recipient;
use crate::request_body::CANCELLED_BY_CLIENT;

/// The forms in which clients receive a [`Failure`].
pub trait ToStatus {
    /// Returns the status of a v1 call.
    fn v1(&self) -> Status;

    /// Returns the error for an append in a v1 batch. None if the whole call must fail with
    /// [`ToStatus::v1`].
    fn entry(&self) -> Option<rpc::Status>;

    /// Returns the status of a v2 call.
    fn v2(&self, recipient: Recipient) -> Status;
}

impl ToStatus for Failure {
    fn v1(&self) -> Status {
        v1::status(self)
    }

    fn entry(&self) -> Option<rpc::Status> {
        batch::entry(self)
    }

    fn v2(&self, recipient: Recipient) -> Status {
        v2::status(self, recipient)
    }
}

/// The maximum size of a gRPC status, in bytes. It is measured as HTTP/2 measures headers. Most clients reject more
/// than 8 KiB of those with another code, and no quota counts the headers of an unread response.
/// Limit (requests): its texts and its list of violations are truncated.
const STATUS_BYTES_MAX: usize = 7 * 1024;

/// The maximum encoded size of a value in a status, in bytes. Every stream name fits.
const VALUE_BYTES_MAX: usize = 3 * annals_core::limits::STREAM_NAME_BYTES_MAX;

/// The size that HTTP/2 adds to each header, in bytes (RFC 9113, section 6.5.2).
const HEADER_OVERHEAD_BYTES: usize = 32;

/// Returns the start of a string that has at most `bytes_max` once it is percent-encoded.
fn truncated(text: &str, bytes_max: usize) -> &str {
    let mut encoded_bytes = 0;
    for (at, byte) in text.bytes().enumerate() {
        let is_plain = byte.is_ascii_graphic() && !b"\"#%<>?`{}".contains(&byte);
        encoded_bytes += if is_plain { 1 } else { 3 };
        if encoded_bytes > bytes_max {
            return &text[..text.floor_char_boundary(at)];
        }
    }
    text
}

/// Returns the bytes that a status with these trailers has left for its message and its details.
fn room_beside(trailers: &MetadataMap) -> usize {
    let headers: &http::HeaderMap = trailers.as_ref();
    let used: usize = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + HEADER_OVERHEAD_BYTES)
        .sum();
    // The code, the message and the details are headers too, with names of at most 32 bytes.
    let reserved = 3 * (32 + HEADER_OVERHEAD_BYTES);
    STATUS_BYTES_MAX.saturating_sub(used + reserved)
}

/// Returns the failure for a request that could not be received completely.
pub fn received(status: &Status) -> Failure {
    let message = status.message().to_owned();
    match status.code() {
        // tonic uses OUT_OF_RANGE for a message above the limit. Clients expect
        // RESOURCE_EXHAUSTED.
        Code::OutOfRange | Code::ResourceExhausted => Failure::MessageTooLarge(message),
        // The message is malformed. INTERNAL would send Rust clients to another node.
        Code::Internal => Failure::invalid("message", message),
        CANCELLED_BY_CLIENT => Failure::Received {
            code: Code::Cancelled.into(),
            message,
        },
        code => Failure::Received {
            code: code.into(),
            message,
        },
    }
}

/// Returns the error code, and the delay before a retry. The delays are those of `RetryInfo` in v2.
fn error_trailers(failure: &Failure) -> ErrorTrailers {
    let retry = |code, seconds| ErrorTrailers {
        code: Some(code),
        retry_after: Some(Duration::from_secs(seconds)),
    };
    let code = match failure {
        Failure::Decided { failure, .. } => return error_trailers(failure),
        Failure::NotReady => return retry(ErrorCode::NoLeader, 5),
        Failure::ProviderUnavailable(_) => return retry(ErrorCode::ProviderUnavailable, 5),
        Failure::ArchiveUnavailable => return retry(ErrorCode::ArchiveUnavailable, 5),
        Failure::Overloaded => return retry(ErrorCode::Unavailable, 5),
        Failure::DiskFull { .. } => return retry(ErrorCode::DiskFull, 5),
        Failure::TooManySubscriptions { .. } => return retry(ErrorCode::LimitExceeded, 5),
        Failure::TooManyCalls { .. } => return retry(ErrorCode::LimitExceeded, 1),
        Failure::Invalid { .. }
        | Failure::SchemaMismatch(_)
        | Failure::MissingMetadata
        | Failure::InvalidPosition
        | Failure::EventTooLarge { .. }
        | Failure::AppendTooLarge { .. }
        | Failure::AnswerTooLarge { .. }
        | Failure::SessionTwice(_)
        | Failure::SessionEmpty => ErrorCode::InvalidRequest,
        Failure::Conventions(_) => ErrorCode::ConventionsFixed,
        Failure::OrderNeedsIndex => ErrorCode::OrderNeedsIndex,
        Failure::Erasure(rejection) => match **rejection {
            Rejection::Held { .. } | Rejection::Immutable { .. } => ErrorCode::LegalHold,
            Rejection::Protected { .. } => ErrorCode::EventProtected,
            Rejection::SnapshotsPaused { .. } | Rejection::SnapshotImported { .. } => {
                ErrorCode::SnapshotsPaused
            }
            Rejection::TooManyHolds => ErrorCode::LimitExceeded,
            _ => ErrorCode::InvalidRequest,
        },
        Failure::InvalidScript(_) => ErrorCode::InvalidScript,
        Failure::MessageTooLarge(_) | Failure::QuotaExceeded(_) => ErrorCode::LimitExceeded,
        Failure::AccessDenied { .. } => ErrorCode::AccessDenied,
        Failure::Unauthenticated => ErrorCode::Unauthenticated,
        Failure::NotLeader { .. } => ErrorCode::NotLeader,
        Failure::Conflict(_) | Failure::Inconsistent(_) => ErrorCode::WrongExpectedRevision,
        Failure::ConditionFailed { .. } => ErrorCode::ConditionFailed,
        Failure::StreamDeleted { .. } => ErrorCode::StreamDeleted,
        Failure::ShuttingDown
        | Failure::TimedOut(_)
        | Failure::Interrupted
        | Failure::Behind { .. }
        | Failure::ProjectionBehind { .. }
        | Failure::GroupDropped(_) => ErrorCode::Unavailable,
        Failure::KeyNotAllowed => ErrorCode::KeyNotAllowed,
        Failure::UserNotFound(_)
        | Failure::KeyNotFound(_)
        | Failure::ProviderNotFound(_)
        | Failure::IndexNotFound(_)
        | Failure::ScavengeNotFound(_)
        | Failure::ErasureNotFound(_)
        | Failure::GroupNotFound(_)
        | Failure::ConnectorNotFound(_)
        | Failure::ProjectionNotFound(_) => ErrorCode::NotFound,
        // These have no error page. Their status code is enough for a program.
        Failure::Received { .. }
        | Failure::UserConflict(_)
        | Failure::ScanOvertaken
        | Failure::GroupFailed { .. }
        | Failure::GroupExists(_)
        | Failure::MaximumSubscribers(_)
        | Failure::ProjectionExists(_)
        | Failure::ProjectionRejected(_)
        | Failure::Broken => return ErrorTrailers::default(),
    };
    ErrorTrailers {
        code: Some(code),
        retry_after: None,
    }
}

/// Returns host and port of an address, with an IPv6 host without its brackets.
fn host_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    (
        host.strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host),
        port,
    )
}

fn any(name: &str, message: &impl Message) -> Any {
    Any {
        type_url: format!("type.googleapis.com/{name}"),
        value: message.encode_to_vec(),
    }
}

#[cfg(test)]
mod tests;

//! The codes of failed requests, each with a page in `docs/errors`.
//!
//! A server sends the code in a trailer. Without one, as from KurrentDB or the transport, it follows from the status.

use std::time::Duration;

use annals_proto::{ErrorCode, ErrorTrailers};
use tonic::{Code, Status};

use crate::Error;
use crate::error::find_cause;

/// The protocol's fixed message for a node without a leader. On servers without our trailers,
/// nothing else identifies this case.
const NOT_READY: &str = "Server Is Not Ready";

impl Error {
    /// Returns the code under which this error is explained, if it has one.
    pub fn code(&self) -> Option<ErrorCode> {
        Some(match self {
            Error::WrongExpectedVersion { .. } => ErrorCode::WrongExpectedRevision,
            Error::ConditionFailed { .. } => ErrorCode::ConditionFailed,
            Error::StreamNotFound(_) => ErrorCode::NotFound,
            Error::StreamDeleted(_) => ErrorCode::StreamDeleted,
            Error::Unauthenticated | Error::PasswordFile { .. } | Error::Token(_) => {
                ErrorCode::Unauthenticated
            }
            Error::AccessDenied(_) => ErrorCode::AccessDenied,
            Error::NoNode(_) => ErrorCode::Unavailable,
            Error::NoLeader { .. } => ErrorCode::NoLeader,
            Error::Tls(_) => ErrorCode::TlsSetup,
            Error::NotLeader { .. } => ErrorCode::NotLeader,
            Error::Protocol(_) => return None,
            Error::Status(status) => {
                return ErrorTrailers::of(status)
                    .code
                    .or_else(|| code_of_status(status));
            }
        })
    }

    /// Returns the time to wait before a retry, if the server rejected the request for a temporary
    /// reason. In that case the request was certainly not applied.
    pub fn retry_after(&self) -> Option<Duration> {
        let Error::Status(status) = self else {
            return None;
        };
        ErrorTrailers::of(status).retry_after
    }
}

/// Returns true if the node has no leader, so the request was not applied and can be retried.
pub(crate) fn is_not_ready(status: &Status) -> bool {
    let trailers = ErrorTrailers::of(status);
    match trailers.code {
        Some(code) => code == ErrorCode::NoLeader && trailers.retry_after.is_some(),
        None => status.code() == Code::Unavailable && status.message() == NOT_READY,
    }
}

fn code_of_status(status: &Status) -> Option<ErrorCode> {
    // A TLS port responds to plaintext with this HTTP/2 error.
    if find_cause::<h2::Error>(status).and_then(h2::Error::reason)
        == Some(h2::Reason::INADEQUATE_SECURITY)
    {
        return Some(ErrorCode::TlsSetup);
    }
    if is_not_ready(status) {
        return Some(ErrorCode::NoLeader);
    }
    Some(match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled => {
            ErrorCode::Unavailable
        }
        Code::NotFound => ErrorCode::NotFound,
        Code::PermissionDenied => ErrorCode::AccessDenied,
        Code::Unauthenticated => ErrorCode::Unauthenticated,
        Code::ResourceExhausted => ErrorCode::LimitExceeded,
        Code::InvalidArgument | Code::OutOfRange => ErrorCode::InvalidRequest,
        _ => return None,
    })
}

//! The errors of the client.

use annals_proto::google::rpc;
use annals_proto::kurrent::rpc::NotLeaderNodeErrorDetails;
use annals_proto::kurrentdb::protocol::v2::streams::errors::{self as v2, consistency_violation};
use prost::Message;
use tonic::{Code, Status};

use crate::Expected;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A concurrency conflict: the stream was not in the expected state. Nothing was written.
    #[error("wrong expected revision for stream \"{stream}\": expected {expected}, found {}", found(*.actual))]
    WrongExpectedVersion {
        /// The stream.
        stream: String,
        /// The expected state.
        expected: Expected,
        /// The revision of the stream's last event. `None` if it has no event.
        actual: Option<u64>,
    },
    /// A concurrency conflict: an event matches the condition of an append. Nothing was written.
    #[error("the append condition failed: the event at position {position} matches it")]
    ConditionFailed {
        /// The position of the newest match that the node knows. Read at least up to there before the next
        /// attempt.
        position: u64,
    },
    /// The stream does not exist, or all its events are deleted.
    #[error("stream \"{0}\" not found")]
    StreamNotFound(String),
    /// The stream is permanently deleted (tombstoned). Nothing was written.
    #[error("stream \"{0}\" is deleted")]
    StreamDeleted(String),
    /// The credentials are missing or invalid.
    #[error(
        "missing or invalid credentials: the password, API key or token is missing, wrong, expired \
         or revoked; an administrator can find the cause in $audit"
    )]
    Unauthenticated,
    /// The account lacks a permission. The message names the account and the permission.
    #[error("access denied: {0}")]
    AccessDenied(String),
    /// No suitable node could be reached.
    #[error("no node is available: {0}")]
    NoNode(String),
    /// Some nodes respond, but none knows a leader. An election takes seconds if a quorum is
    /// available.
    #[error("no leader: {responded} of {contacted} nodes respond, and none knows a leader")]
    NoLeader {
        /// The number of hosts that responded.
        responded: usize,
        /// The number of hosts that were contacted.
        contacted: usize,
    },
    /// The TLS settings are invalid.
    #[error("invalid TLS configuration: {0}")]
    Tls(String),
    /// The file that `passwordFile` names cannot be read, or contains no password.
    #[error("cannot use passwordFile {}: {why}", path.display())]
    PasswordFile {
        /// The file.
        path: std::path::PathBuf,
        /// The cause.
        why: String,
    },
    /// The [`crate::TokenSource`] has no usable token.
    #[error("cannot get a token: {0}")]
    Token(String),
    /// Another node is the leader.
    #[error("the node is not the leader; the leader is {leader}")]
    NotLeader {
        /// Its `host:port`.
        leader: String,
    },
    /// The server's response violates the protocol.
    #[error("invalid response from the server: {0}")]
    Protocol(&'static str),
    /// Any other status.
    #[error("{}", describe(.0))]
    Status(Box<Status>),
}

/// The category of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The requested object does not exist.
    NotFound,
    /// The object is not in the expected state. Nothing was changed.
    Conflict,
    /// The cluster is temporarily unavailable. It is unknown whether anything was changed.
    Unavailable,
    /// Anything else, such as an invalid argument.
    Failed,
}

impl Error {
    /// Returns the category of the error.
    pub fn kind(&self) -> Kind {
        match self {
            Error::StreamNotFound(_) => Kind::NotFound,
            Error::WrongExpectedVersion { .. } | Error::ConditionFailed { .. } => Kind::Conflict,
            Error::NoNode(_) | Error::NoLeader { .. } | Error::NotLeader { .. } => {
                Kind::Unavailable
            }
            Error::StreamDeleted(_)
            | Error::Tls(_)
            | Error::PasswordFile { .. }
            | Error::Token(_)
            | Error::Protocol(_)
            | Error::Unauthenticated
            | Error::AccessDenied(_) => Kind::Failed,
            Error::Status(status) => match status.code() {
                Code::NotFound => Kind::NotFound,
                Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled => {
                    Kind::Unavailable
                }
                Code::FailedPrecondition | Code::AlreadyExists => Kind::Conflict,
                _ => Kind::Failed,
            },
        }
    }

    /// True if a request about a consumer group was rejected. The protocol uses INTERNAL for that.
    pub fn is_group_rejection(&self) -> bool {
        let Error::Status(status) = self else {
            return false;
        };
        trailer(status, "exception").as_deref() == Some("persistent-subscription-failed")
    }

    /// True if a scan or a strict read cannot return the rows of its snapshot any more. A new one may succeed.
    pub fn is_overtaken(&self) -> bool {
        let Error::Status(status) = self else {
            return false;
        };
        trailer(status, "exception").as_deref() == Some("scan-overtaken")
    }

    /// True if the credentials were rejected or could not be obtained. If
    /// [`crate::Client::can_renew_credentials`], a later request may succeed.
    pub fn is_about_credentials(&self) -> bool {
        matches!(
            self,
            Error::Unauthenticated | Error::PasswordFile { .. } | Error::Token(_)
        )
    }

    /// True if a retry of the same request may succeed: the cluster is unavailable, or the connection
    /// broke.
    pub fn is_retryable(&self) -> bool {
        match self {
            // A broken connection produces either code, depending on where it breaks.
            Error::Status(status) if matches!(status.code(), Code::Unknown | Code::Internal) => {
                true
            }
            other => other.kind() == Kind::Unavailable,
        }
    }
}

impl From<Status> for Error {
    /// Converts a status according to the protocol's `exception` trailer.
    fn from(status: Status) -> Self {
        let conflict = trailer(&status, annals_proto::CONFLICT_POSITION_TRAILER);
        if let Some(position) = conflict.and_then(|position| position.parse().ok()) {
            return Error::ConditionFailed { position };
        }
        let stream = || trailer(&status, "stream-name").unwrap_or_default();
        match trailer(&status, "exception").as_deref() {
            Some("not-leader") => match leader(&status) {
                Some((host, port)) => Error::NotLeader {
                    leader: format!("{host}:{port}"),
                },
                None => Error::Status(Box::new(status)),
            },
            Some("access-denied") => match trailer(&status, "login-name").as_deref() {
                Some("") => Error::Unauthenticated,
                who => Error::AccessDenied(denial(&status, who)),
            },
            Some("stream-deleted") => Error::StreamDeleted(stream()),
            Some("stream-not-found") => Error::StreamNotFound(stream()),
            Some("wrong-expected-version") => {
                let number = |name| {
                    trailer(&status, name)
                        .and_then(|text| text.parse::<i64>().ok())
                        .unwrap_or(-1)
                };
                Error::WrongExpectedVersion {
                    stream: stream(),
                    expected: expected(number("expected-version")),
                    actual: u64::try_from(number("actual-version")).ok(),
                }
            }
            _ if status.code() == Code::Unauthenticated => Error::Unauthenticated,
            _ => rejection_v2(&status).unwrap_or_else(|| Error::Status(Box::new(status))),
        }
    }
}

/// Converts an expected state that the protocol gives as a number.
fn expected(number: i64) -> Expected {
    match number {
        -2 => Expected::Any,
        -4 => Expected::Exists,
        // The other negative numbers stand for a stream that does not exist or is deleted.
        revision => u64::try_from(revision).map_or(Expected::NoStream, Expected::Exactly),
    }
}

/// Returns the state of a stream with this last revision, for display.
fn found(last: Option<u64>) -> Expected {
    last.map_or(Expected::NoStream, Expected::Exactly)
}

/// Returns the first error of a type among an error and its causes. Use it to classify the errors
/// of other libraries, whose messages may change and may quote untrusted names.
pub fn find_cause<'a, T: std::error::Error + 'static>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a T> {
    let mut next = Some(error);
    while let Some(cause) = next {
        if let Some(found) = cause.downcast_ref::<T>() {
            return Some(found);
        }
        // The `source` of an I/O error skips the error that it wraps.
        next = match cause
            .downcast_ref::<std::io::Error>()
            .and_then(std::io::Error::get_ref)
        {
            Some(wrapped) => Some(wrapped),
            None => cause.source(),
        };
    }
    None
}

/// Decodes the rejection in the details of a status of protocol version 2.
fn rejection_v2(status: &Status) -> Option<Error> {
    const TOMBSTONED: i64 = -6;
    if let Some((host, port)) = leader(status) {
        return Some(Error::NotLeader {
            leader: format!("{host}:{port}"),
        });
    }
    // The protocol gives this error the code of a timeout, which callers would retry.
    if detail::<()>(status, ".AppendTransactionSizeExceededErrorDetails").is_some() {
        return Some(Error::Status(Box::new(Status::invalid_argument(
            status.message(),
        ))));
    }
    let details: v2::AppendConsistencyViolationErrorDetails =
        detail(status, ".AppendConsistencyViolationErrorDetails")?;
    let consistency_violation::Type::StreamState(first) =
        details.violations.into_iter().next()?.r#type?;
    let stream = first.stream().to_owned();
    Some(match first.actual_state() {
        TOMBSTONED => Error::StreamDeleted(stream),
        actual => Error::WrongExpectedVersion {
            stream,
            expected: expected(first.expected_state()),
            actual: u64::try_from(actual).ok(),
        },
    })
}

/// Decodes the first detail of a status whose type URL ends with `name`.
fn detail<T: Message + Default>(status: &Status, name: &str) -> Option<T> {
    let details = rpc::Status::decode(status.details()).ok()?.details;
    let detail = details
        .iter()
        .find(|detail| detail.type_url.ends_with(name))?;
    T::decode(&detail.value[..]).ok()
}

/// Describes a denial. Only Annals reports the account and the missing permission.
fn denial(status: &Status, who: Option<&str>) -> String {
    let who = who.map_or_else(
        || "the account".to_owned(),
        |who| format!("the account \"{who}\""),
    );
    let Some(operation) = trailer(status, "operation") else {
        return format!("{who} has no permission to do this");
    };
    let stream = trailer(status, "stream-name").filter(|stream| !stream.is_empty());
    let on = stream
        .map(|stream| format!(" on \"{stream}\""))
        .unwrap_or_default();
    let cause = denied_by(status);
    format!("{who} has no permission to {operation}{on}{cause}")
}

/// Returns the rule or ACL that has caused a denial, as the end of a message. Empty if it is not reported.
fn denied_by(status: &Status) -> String {
    let reason = trailer(status, "denied-by");
    reason
        .map(|reason| format!(": {reason}"))
        .unwrap_or_default()
}

/// Returns the leader's address from a not-leader response.
pub(crate) fn leader(status: &Status) -> Option<(String, u16)> {
    if trailer(status, "exception").as_deref() != Some("not-leader") {
        let leader = detail::<NotLeaderNodeErrorDetails>(status, ".NotLeaderNodeErrorDetails")?
            .current_leader?;
        return Some((leader.host, leader.port.try_into().ok()?));
    }
    let host = trailer(status, "leader-endpoint-host")?;
    let port = trailer(status, "leader-endpoint-port")?.parse().ok()?;
    Some((host, port))
}

fn trailer(status: &Status, name: &str) -> Option<String> {
    Some(status.metadata().get(name)?.to_str().ok()?.to_owned())
}

fn describe(status: &Status) -> String {
    use std::error::Error as _;
    let mut text = match status.message() {
        "" => status.code().description().to_owned(),
        message => message.to_owned(),
    };
    text.push_str(&denied_by(status));
    // The message of a transport error is only "transport error". The reason is in its sources.
    let mut source = status.source();
    while let Some(error) = source {
        let cause = error.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        source = error.source();
    }
    text
}

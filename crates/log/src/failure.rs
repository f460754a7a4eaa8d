//! The failures of requests, independent of any protocol. The server converts them to status codes.
//!
//! A failure is either a rejection, after which the request was not applied and never will be, or it leaves
//! the outcome unknown ([`Failure::may_have_applied`]). Code that can fail after it has committed a part of
//! a request must return [`Failure::unfinished`].

use std::fmt::{self, Write as _};

use annals_core::filter::{self, TooCostly};
use annals_core::group::GroupName;
use annals_core::projection::select;
use annals_core::system_streams::names;
use annals_core::{
    Actual, EventId, Expected, Position, Rejection, StreamName, UnexpectedOutcome, Violation,
    event, stream_name,
};
use annals_core::{conventions, erasure};
use annals_proto::ErrorCode;
use annals_raft::{AppendError, BarrierError};

use crate::stream_state::{describe, last_number, v1_number};

/// The maximum length of a reason that is sent to a client, in characters.
const REASON_CHARS_MAX: usize = 500;

/// The maximum number of violations that one message lists.
const VIOLATIONS_LISTED_MAX: usize = 8;

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request is invalid. A retry cannot succeed.
    Invalid {
        /// The part of the request, such as `records[2].schema.name`.
        field: String,
        /// The human-readable reason.
        why: String,
    },
    /// An event does not match the schema of its type. Contains the reason, which quotes no value.
    SchemaMismatch(String),
    /// A script cannot be loaded, regardless of its input. Contains the script's error.
    InvalidScript(String),
    /// An event of a v1 append lacks `type` or `content-type`.
    MissingMetadata,
    /// A position is not valid.
    InvalidPosition,
    /// A message exceeds the size limit.
    MessageTooLarge(String),
    /// Receiving the request's messages failed.
    Received {
        /// The numeric status code of the transport.
        code: i32,
        /// The message of the transport.
        message: String,
    },
    /// An event exceeds the maximum event size.
    EventTooLarge {
        /// The stream to which it was appended.
        stream: StreamName,
        /// The id of the event.
        id: EventId,
        /// The size of the event, in bytes.
        size: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// The events of an append exceed the maximum append size.
    AppendTooLarge {
        /// Their size in bytes, as far as it was counted.
        size: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// A response exceeds the size that clients accept.
    AnswerTooLarge {
        /// The size of the response, in bytes.
        size: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// A limit for subscriptions is reached.
    TooManySubscriptions {
        /// The maximum number of subscriptions.
        max: usize,
        /// True if it is the caller's limit, false if it is this node's.
        of_caller: bool,
    },
    /// An event was deleted while it was being sent in parts.
    Interrupted,
    /// A scan cannot return the rows of its snapshot any more.
    ScanOvertaken,
    /// The caller has exceeded its rate limit.
    TooManyCalls {
        /// The maximum number of calls per second.
        per_second: u64,
    },
    /// The caller lacks a permission.
    AccessDenied {
        /// The operation, such as `streams:write`.
        operation: &'static str,
        /// The stream; empty if there is none.
        stream: String,
        /// The login name of the caller, which is empty without credentials. `None` if no caller
        /// may perform the operation, or if the author is not a caller.
        who: Option<String>,
        /// The rule or ACL that has caused the denial, as a sentence for the caller. It names no member of an
        /// ACL.
        reason: Option<String>,
    },
    /// The credentials are wrong or no longer valid.
    Unauthenticated,
    /// The credentials cannot be checked, because the identity provider of this name is unreachable.
    ProviderUnavailable(String),
    /// An event is evicted, and the archive cannot be read. The cause is in this node's log.
    ArchiveUnavailable,
    /// There is no identity provider of this name.
    ProviderNotFound(String),
    /// There is no account of this name.
    UserNotFound(String),
    /// The account has no API key with this id.
    KeyNotFound(String),
    /// A caller that has authenticated with an API key tried to change an account or an identity
    /// provider.
    KeyNotAllowed,
    /// An account of this name already exists, or it was modified concurrently.
    UserConflict(String),
    /// The client requires the leader, which is another node.
    NotLeader {
        /// The leader's id.
        node: u64,
        /// Its advertised `host:port`.
        address: String,
    },
    /// There is no leader, or this node has not joined the cluster yet.
    NotReady,
    /// The node is overloaded.
    Overloaded,
    /// The process is about to stop.
    ShuttingDown,
    /// The leader's disk is nearly full.
    DiskFull {
        /// The free bytes.
        free: u64,
    },
    /// The outcome of an append is unknown: it may or may not be applied.
    TimedOut(String),
    /// This node did not reach the position that the client requires in time.
    Behind {
        /// The required position.
        wanted: Position,
        /// The last position on this node.
        tail: Position,
    },
    /// Wrong expected revision (a concurrency conflict).
    Conflict(Violation),
    /// The consistency checks of an append failed.
    Inconsistent(Vec<Violation>),
    /// An event matches the condition of an append.
    ConditionFailed {
        /// The position of the newest match that is known.
        position: Position,
    },
    /// The stream was deleted.
    StreamDeleted {
        /// The stream.
        stream: StreamName,
        /// True if it was deleted permanently. False if it is soft-deleted and was expected to
        /// exist.
        tombstoned: bool,
    },
    /// An append session contains a stream twice.
    SessionTwice(StreamName),
    /// An append session contains no stream.
    SessionEmpty,
    /// The index does not exist.
    IndexNotFound(String),
    /// The scavenge with this id is not running. The id is empty if the request named none.
    ScavengeNotFound(String),
    /// An erasure or a legal hold cannot be changed as requested, or forbids the request.
    Erasure(Box<erasure::Rejection>),
    /// The erasure, the legal hold or the events to erase do not exist.
    ErasureNotFound(Box<erasure::Rejection>),
    /// The naming conventions can no longer be changed.
    Conventions(conventions::Rejection),
    /// A consumer group cannot be created or changed as requested.
    GroupFailed {
        /// The group.
        name: GroupName,
        /// The reason.
        why: String,
    },
    /// The consumer group does not exist.
    GroupNotFound(GroupName),
    /// The consumer group already exists.
    GroupExists(GroupName),
    /// A consumer group has reached its consumer limit.
    MaximumSubscribers(GroupName),
    /// A consumer is disconnected because its group was changed or deleted.
    GroupDropped(GroupName),
    /// The connector does not exist.
    ConnectorNotFound(String),
    /// The projection does not exist.
    ProjectionNotFound(String),
    /// The projection already exists.
    ProjectionExists(String),
    /// The projection's current state does not allow the change.
    ProjectionRejected(String),
    /// A quota or a fixed limit is reached. The text says which.
    QuotaExceeded(String),
    /// No index has the order of a select, and its limit is too high to sort without one.
    OrderNeedsIndex,
    /// A projection did not reach the position that the client requires in time.
    ProjectionBehind {
        /// The required position.
        wanted: Position,
        /// The position up to which it has processed all events.
        through: Position,
    },
    /// An internal error. The cause is in this node's log.
    Broken,
    /// A failure that was determined by the state of the log at a known position.
    Decided {
        /// The last position that the decision reflects.
        as_of: Position,
        /// The underlying failure.
        failure: Box<Failure>,
    },
}

impl Failure {
    /// Returns the failure for an invalid request.
    pub fn invalid(field: impl Into<String>, why: impl Into<String>) -> Self {
        Failure::Invalid {
            field: field.into(),
            why: truncate_reason(why.into()),
        }
    }

    /// Returns the failure for a script that cannot be loaded.
    pub fn invalid_script(why: String) -> Self {
        Failure::InvalidScript(truncate_reason(why))
    }

    /// Returns the failure for an internal error. The error is logged here, because the client does
    /// not receive the cause.
    pub fn broken(attempt: &'static str, error: &dyn std::error::Error) -> Self {
        let mut causes = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            let _ = write!(causes, ": {cause}");
            source = cause.source();
        }
        tracing::error!(
            attempt,
            error = causes,
            "request failed with an internal error"
        );
        Failure::Broken
    }

    /// Returns the failure for a rejected command for a single stream: a deleted stream or a
    /// conflict.
    pub fn rejected(violation: Violation) -> Self {
        match (violation.actual, violation.expected) {
            (Actual::Tombstoned, _) => Failure::StreamDeleted {
                stream: violation.stream,
                tombstoned: true,
            },
            (Actual::SoftDeleted(_), Expected::Exists) => Failure::StreamDeleted {
                stream: violation.stream,
                tombstoned: false,
            },
            (Actual::NoStream | Actual::At(_) | Actual::SoftDeleted(_), _) => {
                Failure::Conflict(violation)
            }
        }
    }

    /// Returns the failure for a rejected command that has one target.
    pub fn from_rejection(rejection: Rejection) -> Self {
        match Failure::first_violation(rejection.violations) {
            Ok(failure) => failure.decided(rejection.as_of),
            Err(broken) => broken,
        }
    }

    /// Returns [`Failure::rejected`] for the first of these violations.
    ///
    /// # Errors
    /// [`Failure::Broken`]: there is none.
    pub fn first_violation(violations: Vec<Violation>) -> Result<Self, Failure> {
        match violations.into_iter().next() {
            Some(violation) => Ok(Failure::rejected(violation)),
            None => Err(Failure::broken("responding to a write", &NoViolation)),
        }
    }

    /// Returns the failure of a request that has committed a write, and then failed for this cause. It is no
    /// rejection, whatever the cause is.
    pub fn unfinished(cause: impl fmt::Display) -> Self {
        Failure::TimedOut(format!(
            "the request was applied at least in part, but did not finish: {cause}"
        ))
    }

    /// True if the outcome of the request is unknown. Otherwise it was not applied, and never will be.
    pub fn may_have_applied(&self) -> bool {
        match self {
            // An internal error can also occur after the commit.
            Failure::TimedOut(_) | Failure::Broken => true,
            Failure::Decided { failure, .. } => failure.may_have_applied(),
            Failure::Invalid { .. }
            | Failure::SchemaMismatch(_)
            | Failure::InvalidScript(_)
            | Failure::MissingMetadata
            | Failure::InvalidPosition
            | Failure::MessageTooLarge(_)
            | Failure::Received { .. }
            | Failure::EventTooLarge { .. }
            | Failure::AppendTooLarge { .. }
            | Failure::AnswerTooLarge { .. }
            | Failure::TooManySubscriptions { .. }
            | Failure::Interrupted
            | Failure::ScanOvertaken
            | Failure::TooManyCalls { .. }
            | Failure::AccessDenied { .. }
            | Failure::Unauthenticated
            | Failure::ProviderUnavailable(_)
            | Failure::ArchiveUnavailable
            | Failure::ProviderNotFound(_)
            | Failure::UserNotFound(_)
            | Failure::KeyNotFound(_)
            | Failure::KeyNotAllowed
            | Failure::UserConflict(_)
            | Failure::NotLeader { .. }
            | Failure::NotReady
            | Failure::Overloaded
            | Failure::ShuttingDown
            | Failure::DiskFull { .. }
            | Failure::Behind { .. }
            | Failure::Conflict(_)
            | Failure::Inconsistent(_)
            | Failure::ConditionFailed { .. }
            | Failure::StreamDeleted { .. }
            | Failure::SessionTwice(_)
            | Failure::SessionEmpty
            | Failure::IndexNotFound(_)
            | Failure::ScavengeNotFound(_)
            | Failure::Erasure(_)
            | Failure::ErasureNotFound(_)
            | Failure::Conventions(_)
            | Failure::GroupFailed { .. }
            | Failure::GroupNotFound(_)
            | Failure::GroupExists(_)
            | Failure::MaximumSubscribers(_)
            | Failure::GroupDropped(_)
            | Failure::ConnectorNotFound(_)
            | Failure::ProjectionNotFound(_)
            | Failure::ProjectionExists(_)
            | Failure::ProjectionRejected(_)
            | Failure::QuotaExceeded(_)
            | Failure::OrderNeedsIndex
            | Failure::ProjectionBehind { .. } => false,
        }
    }

    /// Attaches the log position that the failure reflects.
    pub fn decided(self, as_of: Position) -> Self {
        Failure::Decided {
            as_of,
            failure: Box::new(self),
        }
    }

    /// Returns the log position that the failure reflects, if it has one.
    pub fn as_of(&self) -> Option<Position> {
        match self {
            Failure::Decided { as_of, .. } => Some(*as_of),
            _ => None,
        }
    }

    /// Returns the label for metrics, which is one of a fixed set.
    pub fn label(&self) -> &'static str {
        match self {
            Failure::Invalid { .. }
            | Failure::SchemaMismatch(_)
            | Failure::MissingMetadata
            | Failure::InvalidPosition
            | Failure::SessionEmpty => "invalid",
            Failure::MessageTooLarge(_)
            | Failure::EventTooLarge { .. }
            | Failure::AppendTooLarge { .. }
            | Failure::AnswerTooLarge { .. } => "too_large",
            Failure::Received { .. } => "not_received",
            Failure::TooManySubscriptions { .. } | Failure::Overloaded => "overloaded",
            Failure::TooManyCalls { .. } => "rate_limited",
            Failure::Interrupted | Failure::ScanOvertaken => "interrupted",
            Failure::AccessDenied { .. } => "access_denied",
            Failure::Unauthenticated => "unauthenticated",
            Failure::UserConflict(_) => "invalid",
            Failure::KeyNotFound(_) => "not_found",
            Failure::KeyNotAllowed => "access_denied",
            Failure::NotLeader { .. } => "not_leader",
            Failure::NotReady | Failure::ProviderUnavailable(_) | Failure::ArchiveUnavailable => {
                "not_ready"
            }
            Failure::ShuttingDown => "shutting_down",
            Failure::DiskFull { .. } => "disk_full",
            Failure::TimedOut(_) => "timed_out",
            Failure::Behind { .. } | Failure::ProjectionBehind { .. } => "behind",
            Failure::Conflict(_) | Failure::Inconsistent(_) => "wrong_expected_version",
            Failure::ConditionFailed { .. } => "condition_failed",
            Failure::StreamDeleted { .. } => "stream_deleted",
            Failure::SessionTwice(_) | Failure::InvalidScript(_) => "invalid",
            Failure::IndexNotFound(_)
            | Failure::ScavengeNotFound(_)
            | Failure::ErasureNotFound(_)
            | Failure::GroupNotFound(_)
            | Failure::ConnectorNotFound(_)
            | Failure::ProjectionNotFound(_)
            | Failure::ProviderNotFound(_)
            | Failure::UserNotFound(_) => "not_found",
            Failure::GroupFailed { .. }
            | Failure::GroupExists(_)
            | Failure::Erasure(_)
            | Failure::Conventions(_)
            | Failure::ProjectionExists(_)
            | Failure::OrderNeedsIndex
            | Failure::ProjectionRejected(_) => "invalid",
            Failure::MaximumSubscribers(_) | Failure::QuotaExceeded(_) => "overloaded",
            Failure::GroupDropped(_) => "dropped",
            Failure::Broken => "broken",
            Failure::Decided { failure, .. } => failure.label(),
        }
    }

    /// Returns the human-readable message. Official clients parse some of these messages, so those
    /// must not change: see "Errors" in `docs/reference/protocol.md`.
    pub fn message(&self) -> String {
        match self {
            Failure::Invalid { why, .. }
            | Failure::SchemaMismatch(why)
            | Failure::InvalidScript(why) => why.clone(),
            Failure::MissingMetadata => {
                "Required metadata properties are missing: type,content-type".to_owned()
            }
            Failure::InvalidPosition => "Trying to read from an invalid position.".to_owned(),
            Failure::MessageTooLarge(message) | Failure::Received { message, .. } => {
                message.clone()
            }
            Failure::EventTooLarge { id, size, max, .. } => {
                format!("Event {id} has {size} bytes, more than the maximum of {max}.")
            }
            Failure::AppendTooLarge { max, .. } => {
                format!("The append exceeds the maximum of {max} bytes.")
            }
            Failure::AnswerTooLarge { size, max } => {
                format!("The response has {size} bytes, more than the maximum of {max}.")
            }
            Failure::TooManySubscriptions {
                max,
                of_caller: false,
            } => {
                format!("Subscription limit reached: this node serves at most {max} subscriptions.")
            }
            Failure::TooManySubscriptions {
                max,
                of_caller: true,
            } => {
                format!(
                    "Subscription quota exceeded: at most {max} subscriptions \
                     per caller on this node."
                )
            }
            Failure::Interrupted => "An event was deleted while it was being sent. \
                 Resume after the last event received."
                .to_owned(),
            Failure::ScanOvertaken => "The scan was overtaken: since it started, events were \
                 removed or permissions have changed. Repeat it from the start."
                .to_owned(),
            Failure::TooManyCalls { per_second } => {
                format!(
                    "Rate limit exceeded: at most {per_second} calls per second \
                     per caller on this node."
                )
            }
            Failure::AccessDenied { .. } => "Access Denied".to_owned(),
            Failure::Unauthenticated => "Unauthenticated".to_owned(),
            Failure::ProviderUnavailable(name) => {
                format!(
                    "The identity provider '{name}' is unavailable, so the credentials cannot be checked."
                )
            }
            Failure::ArchiveUnavailable => {
                "An event is stored only in the archive, which this node cannot read now."
                    .to_owned()
            }
            Failure::ProviderNotFound(name) => format!("Identity provider '{name}' is not found."),
            Failure::UserNotFound(login) => format!("User '{login}' is not found."),
            Failure::KeyNotFound(id) => format!("API key '{id}' is not found."),
            Failure::KeyNotAllowed => "Access Denied: an API key cannot change accounts, keys, \
                 identity providers or the audit trail. Authenticate in another way."
                .to_owned(),
            Failure::UserConflict(login) => {
                format!("User '{login}' already exists or was modified concurrently.")
            }
            Failure::NotLeader { .. } => "Leader info available".to_owned(),
            Failure::NotReady => "Server Is Not Ready".to_owned(),
            Failure::Overloaded => "Server Is Too Busy".to_owned(),
            Failure::ShuttingDown => "Server Is Shutting Down".to_owned(),
            Failure::DiskFull { free } => {
                let free = free / 1024 / 1024;
                format!(
                    "Rejected: the leader's disk has only {free} MiB left. \
                     Grow the volume or free disk space. See `annals explain {}`.",
                    ErrorCode::DiskFull
                )
            }
            Failure::TimedOut(detail) => format!("Operation timed out: {detail}"),
            Failure::ProjectionBehind { wanted, through } => {
                format!(
                    "The projection is at position {through} \
                     and did not reach position {wanted} in time."
                )
            }
            Failure::Behind { wanted, tail } => {
                format!(
                    "This node is at position {tail} and did not reach position {wanted} in time."
                )
            }
            Failure::Conflict(Violation {
                stream,
                expected,
                actual,
                ..
            }) => format!(
                "Delete failed due to WrongExpectedVersion. Stream: {stream}, \
                 Expected version: {}, Actual version: {}",
                v1_number(*expected),
                last_number(*actual)
            ),
            Failure::Inconsistent(violations) => describe_violations(violations),
            Failure::ConditionFailed { position } => {
                format!("The append condition failed: the event at position {position} matches it.")
            }
            Failure::StreamDeleted { stream, .. } => format!("Event stream '{stream}' is deleted."),
            Failure::SessionTwice(stream) => {
                format!("Stream '{stream}' is already part of this append session.")
            }
            Failure::SessionEmpty => "The append session has no requests.".to_owned(),
            Failure::IndexNotFound(name) => format!("Index '{name}' is not found."),
            Failure::ScavengeNotFound(id) if id.is_empty() => "No scavenge is running.".to_owned(),
            Failure::ScavengeNotFound(id) => format!("Scavenge '{id}' is not running."),
            Failure::Erasure(rejection) | Failure::ErasureNotFound(rejection) => {
                rejection.to_string()
            }
            Failure::Conventions(rejection) => {
                let code = ErrorCode::ConventionsFixed;
                format!("Rejected: {rejection}. See `annals explain {code}`.")
            }
            Failure::GroupFailed { name, why } => {
                format!(
                    "Subscription group {} on stream {} failed: '{why}'",
                    name.group, name.source
                )
            }
            Failure::GroupNotFound(name) => {
                format!(
                    "Subscription group {} on stream {} does not exist.",
                    name.group, name.source
                )
            }
            Failure::GroupExists(name) => {
                format!(
                    "Subscription group {} on stream {} exists.",
                    name.group, name.source
                )
            }
            // The Python client compares the beginning of this text.
            Failure::MaximumSubscribers(name) => {
                format!(
                    "Maximum subscriptions reached for subscription group {} on stream {}.",
                    name.group, name.source
                )
            }
            Failure::GroupDropped(name) => {
                format!(
                    "Subscription group {} on stream {} was dropped.",
                    name.group, name.source
                )
            }
            Failure::ConnectorNotFound(name) => format!("connector {name} not found"),
            Failure::ProjectionNotFound(name) => format!("Projection '{name}' not found"),
            Failure::ProjectionExists(name) => format!("Projection '{name}' already exists"),
            Failure::ProjectionRejected(why) | Failure::QuotaExceeded(why) => why.clone(),
            Failure::OrderNeedsIndex => select::Rejection::OrderNeedsIndex.to_string(),
            // The Python client compares this text.
            Failure::Broken => "Exception was thrown by handler.".to_owned(),
            Failure::Decided { failure, .. } => failure.message(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message())
    }
}

impl From<annals_store::ViewError> for Failure {
    fn from(error: annals_store::ViewError) -> Self {
        use annals_store::ViewError;
        match error {
            ViewError::Store(error) => error.into(),
            // Both are transient.
            ViewError::Gone { .. } | ViewError::Behind { .. } => Failure::NotReady,
        }
    }
}

impl From<annals_store::SelectError> for Failure {
    fn from(error: annals_store::SelectError) -> Self {
        match error {
            annals_store::SelectError::View(error) => error.into(),
            annals_store::SelectError::Rejected(rejection) => rejection.into(),
        }
    }
}

impl From<annals_core::share::Exhausted> for Failure {
    fn from(exhausted: annals_core::share::Exhausted) -> Self {
        Failure::QuotaExceeded(exhausted.to_string())
    }
}

impl From<select::Rejection> for Failure {
    fn from(rejection: select::Rejection) -> Self {
        use select::Rejection;
        match rejection {
            Rejection::Invalid { field, message } => Failure::invalid(field, message),
            Rejection::OrderNeedsIndex => Failure::OrderNeedsIndex,
            Rejection::StaleToken => Failure::ProjectionRejected(rejection.to_string()),
            Rejection::SortKeyTooLong | Rejection::RowTooLarge(_) => {
                Failure::QuotaExceeded(rejection.to_string())
            }
        }
    }
}

impl From<erasure::Rejection> for Failure {
    fn from(rejection: erasure::Rejection) -> Self {
        use erasure::Rejection;
        match rejection {
            Rejection::NoEvent { .. }
            | Rejection::NoRevision { .. }
            | Rejection::NoStream { .. }
            | Rejection::NoErasure { .. }
            | Rejection::NoRow { .. }
            | Rejection::NoHold { .. } => Failure::ErasureNotFound(Box::new(rejection)),
            Rejection::IdTaken { .. }
            | Rejection::Protected { .. }
            | Rejection::Held { .. }
            | Rejection::Immutable { .. }
            | Rejection::SnapshotsPaused { .. }
            | Rejection::SnapshotImported { .. }
            | Rejection::HoldExists { .. }
            | Rejection::RowPending { .. }
            | Rejection::TooManyHolds => Failure::Erasure(Box::new(rejection)),
        }
    }
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::NotLeader { leader } => Failure::from_leader(leader),
            AppendError::Overloaded => Failure::Overloaded,
            AppendError::NotReady(_) => Failure::NotReady,
            AppendError::ShuttingDown => Failure::ShuttingDown,
            AppendError::DiskFull { free } => Failure::DiskFull { free },
            AppendError::TooLarge { bytes, max } => Failure::AppendTooLarge { size: bytes, max },
            AppendError::Unknown(why) => Failure::TimedOut(why),
        }
    }
}

impl From<UnexpectedOutcome> for Failure {
    fn from(error: UnexpectedOutcome) -> Self {
        Failure::broken("responding to a write", &error)
    }
}

impl From<BarrierError> for Failure {
    fn from(error: BarrierError) -> Self {
        match error {
            BarrierError::NotLeader { leader } => Failure::from_leader(leader),
            // No quorum confirmed this node's leader. The client should look for another node.
            BarrierError::NoLeader | BarrierError::TimedOut => Failure::NotReady,
            BarrierError::ShuttingDown => Failure::ShuttingDown,
        }
    }
}

impl Failure {
    /// Returns the failure for a node that is not the leader. If no leader is known, KurrentDB
    /// returns UNKNOWN. We return UNAVAILABLE, which makes all clients look for a leader, as they
    /// should during an election.
    pub fn from_leader(leader: Option<(u64, String)>) -> Self {
        match leader {
            Some((node, address)) => Failure::NotLeader { node, address },
            None => Failure::NotReady,
        }
    }
}

impl From<stream_name::Invalid> for Failure {
    fn from(invalid: stream_name::Invalid) -> Self {
        Failure::invalid("stream", invalid.to_string())
    }
}

impl From<event::InvalidType> for Failure {
    fn from(invalid: event::InvalidType) -> Self {
        Failure::invalid("type", invalid.to_string())
    }
}

impl From<filter::Invalid> for Failure {
    fn from(invalid: filter::Invalid) -> Self {
        Failure::invalid("filter", invalid.to_string())
    }
}

impl From<annals_store::Error> for Failure {
    fn from(error: annals_store::Error) -> Self {
        broken(&error)
    }
}

impl From<annals_reading::Error> for Failure {
    fn from(error: annals_reading::Error) -> Self {
        match error {
            annals_reading::Error::Deleted { stream, .. } => Failure::StreamDeleted {
                stream,
                tombstoned: true,
            },
            annals_reading::Error::EmptyIndex { index, .. } => Failure::IndexNotFound(
                index
                    .name()
                    .to_string()
                    .replacen('$', names::INDEX_FILTER, 1),
            ),
            annals_reading::Error::Unreadable => Failure::AccessDenied {
                operation: annals_core::Permission::Read.operation(),
                stream: String::new(),
                who: None,
                reason: Some(error.to_string()),
            },
            annals_reading::Error::Overtaken => Failure::ScanOvertaken,
            annals_reading::Error::Undecided(costly) => costly.into(),
            annals_reading::Error::Store(error) => broken(&error),
            annals_reading::Error::Chosen => Failure::broken("reading", &error),
        }
    }
}

/// Logs a read error of the store, and returns [`Failure::Broken`]. An error of the archive is no defect of the node,
/// and its reader logs it.
pub fn broken(error: &annals_store::Error) -> Failure {
    if let annals_store::Error::Archive { .. } = error {
        return Failure::ArchiveUnavailable;
    }
    Failure::broken("reading", error)
}

impl From<TooCostly> for Failure {
    fn from(costly: TooCostly) -> Self {
        Failure::invalid("filter", costly.to_string())
    }
}

/// Returns the message for an append whose consistency checks failed.
fn describe_violations(violations: &[Violation]) -> String {
    let mut message = "The append was rejected:".to_owned();
    for (index, violation) in violations.iter().take(VIOLATIONS_LISTED_MAX).enumerate() {
        let separator = if index == 0 { "" } else { ";" };
        let stream = &violation.stream;
        let actual = describe(violation.actual);
        let expected = violation.expected;
        let _ = write!(
            message,
            "{separator} stream '{stream}' is {actual}, not {expected}"
        );
    }
    message
}

/// Truncates a reason, which may quote megabytes of the client's input.
fn truncate_reason(mut why: String) -> String {
    if let Some((end, _)) = why.char_indices().nth(REASON_CHARS_MAX) {
        why.truncate(end);
        why.push('…');
    }
    why
}

/// A rejection without a violation. This is a bug, but it affects only one request.
#[derive(Debug, thiserror::Error)]
#[error("the rejection contains no violation")]
struct NoViolation;

#[cfg(test)]
mod tests;

//! Rich statuses of v2 calls, with the details `[ErrorInfo, specific]`.

use annals_core::{Actual, Expected, Violation};
use annals_log::Failure;
use annals_log::stream_state::{describe, last_number};
use annals_proto::google::rpc;
use annals_proto::kurrent::rpc as kurrent;
use annals_proto::kurrentdb::protocol::v2::streams::errors as v2;
use bytes::Bytes;
use prost::Message;
use prost_types::{Any, Duration};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::v1::put_leader;
use super::{VALUE_BYTES_MAX, any, error_trailers, host_port, room_beside, truncated};

/// The size up to which the violations of an append are listed, in bytes.
const VIOLATIONS_BYTES_MAX: usize = 3 * 1024;

/// The details of a v2 status.
struct Rich {
    reason: &'static str,
    domain: &'static str,
    detail: Option<Any>,
}

/// Properties of a client that change its statuses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Recipient {
    /// True if this node is the only member of its cluster. The client then waits longer before it
    /// retries.
    pub(crate) knows_one_node: bool,
    /// True for Java clients. A stream state below -4 makes them throw an uncaught exception, and
    /// their caller then hangs.
    pub(crate) is_java: bool,
}

impl Recipient {
    /// Returns the properties of the client that sent these headers.
    pub fn of(headers: &MetadataMap) -> Self {
        let agent = headers
            .get("user-agent")
            .and_then(|agent| agent.to_str().ok())
            .unwrap_or_default();
        // For example `grpc-java-netty/1.68.1`. Applications may put their own name before it.
        let is_java = agent
            .split_ascii_whitespace()
            .any(|part| part.starts_with("grpc-java-"));
        Recipient {
            knows_one_node: false,
            is_java,
        }
    }
}

/// Returns the status of a v2 call.
pub fn status(failure: &Failure, recipient: Recipient) -> Status {
    let mut trailers = MetadataMap::new();
    let (code, rich) = match failure {
        Failure::Invalid { field, why } => (Code::InvalidArgument, bad_request(field, why)),
        Failure::SchemaMismatch(why) => (Code::InvalidArgument, bad_request("data", why)),
        Failure::MissingMetadata
        | Failure::InvalidScript(_)
        | Failure::InvalidPosition
        | Failure::IndexNotFound(_) => (Code::InvalidArgument, bad_request("", &failure.message())),
        Failure::MessageTooLarge(message) => {
            (Code::ResourceExhausted, bad_request("message", message))
        }
        Failure::AnswerTooLarge { .. } => (Code::OutOfRange, server("SERVER_MALFUNCTION", None)),
        Failure::Received { code, .. } => (Code::from(*code), server("SERVER_MALFUNCTION", None)),
        Failure::EventTooLarge {
            stream,
            id,
            size,
            max,
        } => {
            let detail = v2::AppendRecordSizeExceededErrorDetails {
                stream: Some(stream.to_string()),
                record_id: Some(id.to_string()),
                size: Some(saturated_i32(*size)),
                max_size: Some(saturated_i32(*max)),
            };
            (
                Code::InvalidArgument,
                streams(
                    "APPEND_RECORD_SIZE_EXCEEDED",
                    "AppendRecordSizeExceeded",
                    &detail,
                ),
            )
        }
        Failure::AppendTooLarge { size, max } => {
            let detail = v2::AppendTransactionSizeExceededErrorDetails {
                size: Some(saturated_i32(*size)),
                max_size: Some(saturated_i32(*max)),
            };
            let rich = streams(
                "APPEND_TRANSACTION_SIZE_EXCEEDED",
                "AppendTransactionSizeExceeded",
                &detail,
            );
            (Code::Aborted, rich)
        }
        Failure::TooManySubscriptions { .. } | Failure::Overloaded => {
            (Code::Unavailable, server("SERVER_OVERLOADED", retry(5)))
        }
        Failure::TooManyCalls { .. } => (
            Code::ResourceExhausted,
            server("SERVER_OVERLOADED", retry(1)),
        ),
        Failure::Interrupted => (Code::Aborted, server("OPERATION_TIMEOUT", retry(1))),
        // The protocol has no reason for this, so clients act on the code.
        Failure::DiskFull { .. } => (
            Code::ResourceExhausted,
            server("SERVER_OVERLOADED", retry(5)),
        ),
        Failure::Conventions(_) | Failure::Erasure(_) => (
            Code::FailedPrecondition,
            bad_request("", &failure.message()),
        ),
        Failure::AccessDenied {
            operation,
            stream,
            who,
            reason,
        } => {
            if let Some(reason) = reason {
                trailers.insert("denied-by", super::v1::trailer(reason));
            }
            let detail = kurrent::AccessDeniedErrorDetails {
                operation: format!("{operation}:{stream}").to_lowercase(),
                username: who.clone().filter(|who| !who.is_empty()),
                permission: None,
            };
            let detail = any("kurrent.rpc.AccessDeniedErrorDetails", &detail);
            (
                Code::PermissionDenied,
                server("ACCESS_DENIED", Some(detail)),
            )
        }
        Failure::NotLeader { node, address } => {
            put_leader(&mut trailers, address);
            let (host, port) = host_port(address);
            let detail = kurrent::NotLeaderNodeErrorDetails {
                current_leader: Some(kurrent::not_leader_node_error_details::NodeInfo {
                    host: host.to_owned(),
                    port: port.parse().unwrap_or_default(),
                    node_id: Some(node.to_string()),
                }),
            };
            let detail = any("kurrent.rpc.NotLeaderNodeErrorDetails", &detail);
            (
                Code::FailedPrecondition,
                server("NOT_LEADER_NODE", Some(detail)),
            )
        }
        Failure::NotReady | Failure::ProviderUnavailable(_) | Failure::ArchiveUnavailable => {
            (Code::Unavailable, server("SERVER_NOT_READY", retry(5)))
        }
        Failure::ShuttingDown => (
            Code::Unavailable,
            server(
                "SERVER_SHUTTING_DOWN",
                retry(if recipient.knows_one_node { 5 } else { 1 }),
            ),
        ),
        Failure::TimedOut(_) | Failure::Behind { .. } => (
            Code::DeadlineExceeded,
            server("OPERATION_TIMEOUT", retry(1)),
        ),
        Failure::Conflict(violation) => {
            let detail = v2::StreamRevisionConflictErrorDetails {
                stream: Some(violation.stream.to_string()),
                expected_revision: Some(violation.expected.wire_number()),
                actual_revision: Some(last_number(violation.actual)),
            };
            (
                Code::FailedPrecondition,
                streams(
                    "STREAM_REVISION_CONFLICT",
                    "StreamRevisionConflict",
                    &detail,
                ),
            )
        }
        Failure::Inconsistent(violations) => {
            let detail = first_violations(violations, recipient);
            (
                Code::FailedPrecondition,
                streams(
                    "APPEND_CONSISTENCY_VIOLATION",
                    "AppendConsistencyViolation",
                    &detail,
                ),
            )
        }
        Failure::StreamDeleted {
            stream,
            tombstoned: true,
        } => {
            let detail = v2::StreamTombstonedErrorDetails {
                stream: Some(stream.to_string()),
            };
            (
                Code::FailedPrecondition,
                streams("STREAM_TOMBSTONED", "StreamTombstoned", &detail),
            )
        }
        Failure::StreamDeleted {
            stream,
            tombstoned: false,
        } => {
            let detail = v2::StreamDeletedErrorDetails {
                stream: Some(stream.to_string()),
            };
            (
                Code::FailedPrecondition,
                streams("STREAM_DELETED", "StreamDeleted", &detail),
            )
        }
        Failure::SessionTwice(stream) => {
            let detail = v2::StreamAlreadyInAppendSessionErrorDetails {
                stream: Some(stream.to_string()),
            };
            (
                Code::Aborted,
                streams(
                    "STREAM_ALREADY_IN_APPEND_SESSION",
                    "StreamAlreadyInAppendSession",
                    &detail,
                ),
            )
        }
        Failure::SessionEmpty => (
            Code::FailedPrecondition,
            Rich {
                reason: "APPEND_SESSION_NO_REQUESTS",
                domain: "streams",
                detail: None,
            },
        ),
        Failure::Unauthenticated => (
            Code::Unauthenticated,
            Rich {
                reason: "UNAUTHENTICATED",
                domain: "server",
                detail: None,
            },
        ),
        Failure::KeyNotAllowed => (Code::PermissionDenied, server("ACCESS_DENIED", None)),
        Failure::ConditionFailed { position } => {
            trailers.insert(
                annals_proto::CONFLICT_POSITION_TRAILER,
                position.get().into(),
            );
            let rich = Rich {
                reason: "APPEND_CONDITION_FAILED",
                domain: "streams",
                detail: None,
            };
            (Code::FailedPrecondition, rich)
        }
        // v2 has no calls for groups, accounts or scavenges.
        Failure::UserNotFound(_)
        | Failure::KeyNotFound(_)
        | Failure::ProviderNotFound(_)
        | Failure::UserConflict(_)
        | Failure::GroupFailed { .. }
        | Failure::ScavengeNotFound(_)
        | Failure::ErasureNotFound(_)
        | Failure::GroupNotFound(_)
        | Failure::GroupExists(_)
        | Failure::MaximumSubscribers(_)
        | Failure::GroupDropped(_)
        | Failure::ScanOvertaken
        | Failure::ConnectorNotFound(_)
        | Failure::ProjectionNotFound(_)
        | Failure::ProjectionExists(_)
        | Failure::ProjectionRejected(_)
        | Failure::ProjectionBehind { .. }
        | Failure::QuotaExceeded(_)
        | Failure::OrderNeedsIndex
        | Failure::Broken => (Code::Internal, server("SERVER_MALFUNCTION", None)),
        Failure::Decided { failure, .. } => return status(failure, recipient),
    };
    error_trailers(failure).write(&mut trailers);
    let info = rpc::ErrorInfo {
        reason: rich.reason.to_owned(),
        domain: rich.domain.to_owned(),
        ..Default::default()
    };
    let mut details = vec![any("google.rpc.ErrorInfo", &info)];
    details.extend(rich.detail);
    let mut status = rpc::Status {
        code: code as i32,
        message: String::new(),
        details,
    };

    // The message is sent twice: by itself, and in the details, whose base64 takes four bytes for three.
    let room = room_beside(&trailers).saturating_sub(status.encoded_len().div_ceil(3) * 4);
    let message = truncated(&v2_message(failure, recipient), room / 7 * 3).to_owned();
    status.message.clone_from(&message);
    Status::with_details_and_metadata(code, message, Bytes::from(status.encode_to_vec()), trailers)
}

fn v2_message(failure: &Failure, recipient: Recipient) -> String {
    match failure {
        // The v1 text of a conflict mentions a delete, because a client parses it.
        Failure::Conflict(Violation {
            stream,
            expected,
            actual,
            ..
        }) => {
            format!(
                "Append failed: stream '{stream}' is {}, not {expected}.",
                describe(*actual)
            )
        }
        Failure::Inconsistent(all) => {
            let listed = first_violations(all, recipient).violations.len();
            if listed == all.len() {
                return failure.message();
            }
            format!(
                "{} checks failed, of which the details list the first {listed}. {}",
                all.len(),
                failure.message()
            )
        }
        other => other.message(),
    }
}

/// Returns the number for the actual state of a stream. It is -5 for a deleted stream only if the
/// last revision would explain nothing, and -6 for a tombstone. Java clients get the number of v1.
pub(super) fn actual_state(expected: Expected, actual: Actual, recipient: Recipient) -> i64 {
    match (actual, expected) {
        _ if recipient.is_java => last_number(actual),
        (Actual::SoftDeleted(_), Expected::Exists) => -5,
        (Actual::Tombstoned, _) => -6,
        (Actual::NoStream | Actual::At(_) | Actual::SoftDeleted(_), _) => last_number(actual),
    }
}

/// Returns the number for the expected state, as the client has sent it. Java clients cannot read
/// -5 and -6, even if they have sent them.
pub(super) fn expected_state(expected: Expected, recipient: Recipient) -> i64 {
    match expected {
        Expected::SoftDeleted if recipient.is_java => -1,
        Expected::Tombstoned if recipient.is_java => i64::MAX,
        expected => expected.wire_number(),
    }
}

/// Returns as many violations as fit into a status.
fn first_violations(
    violations: &[Violation],
    recipient: Recipient,
) -> v2::AppendConsistencyViolationErrorDetails {
    let mut listed = Vec::new();
    let mut listed_bytes = 0;
    for violation in violations {
        let violation = consistency_violation(violation, recipient);
        listed_bytes += prost::encoding::message::encoded_len(1, &violation);
        if listed_bytes > VIOLATIONS_BYTES_MAX {
            break;
        }
        listed.push(violation);
    }
    v2::AppendConsistencyViolationErrorDetails { violations: listed }
}

fn consistency_violation(violation: &Violation, recipient: Recipient) -> v2::ConsistencyViolation {
    use v2::consistency_violation::{StreamStateViolation, Type};
    v2::ConsistencyViolation {
        check_index: Some(i32::try_from(violation.target).unwrap_or(i32::MAX)),
        r#type: Some(Type::StreamState(StreamStateViolation {
            stream: Some(violation.stream.to_string()),
            expected_state: Some(expected_state(violation.expected, recipient)),
            actual_state: Some(actual_state(
                violation.expected,
                violation.actual,
                recipient,
            )),
        })),
    }
}

fn bad_request(field: &str, why: &str) -> Rich {
    let violation = rpc::bad_request::FieldViolation {
        field: truncated(field, VALUE_BYTES_MAX).to_owned(),
        description: truncated(why, VALUE_BYTES_MAX).to_owned(),
    };
    let detail = any(
        "google.rpc.BadRequest",
        &rpc::BadRequest {
            field_violations: vec![violation],
        },
    );
    server("BAD_REQUEST", Some(detail))
}

fn server(reason: &'static str, detail: Option<Any>) -> Rich {
    Rich {
        reason,
        domain: "server",
        detail,
    }
}

fn streams(reason: &'static str, name: &str, detail: &impl Message) -> Rich {
    let name = format!("kurrentdb.protocol.v2.streams.errors.{name}ErrorDetails");
    Rich {
        reason,
        domain: "streams",
        detail: Some(any(&name, detail)),
    }
}

fn retry(seconds: i64) -> Option<Any> {
    let delay = rpc::RetryInfo {
        retry_delay: Some(Duration { seconds, nanos: 0 }),
    };
    Some(any("google.rpc.RetryInfo", &delay))
}

fn saturated_i32(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

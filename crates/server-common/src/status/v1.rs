//! Statuses of v1 calls: trailers, then a code.

use std::fmt::Write as _;

use annals_core::group::GroupName;
use annals_log::Failure;
use annals_log::stream_state::{last_number, v1_number};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::{VALUE_BYTES_MAX, error_trailers, host_port, room_beside, truncated};

/// Returns the status of a v1 call.
pub(super) fn status(failure: &Failure) -> Status {
    let mut trailers = MetadataMap::new();
    let mut put = |name: &'static str, value: &str| {
        trailers.insert(name, trailer(value));
    };
    let code = match failure {
        Failure::Invalid { .. }
        | Failure::SchemaMismatch(_)
        | Failure::InvalidScript(_)
        | Failure::InvalidPosition
        | Failure::SessionTwice(_)
        | Failure::SessionEmpty => Code::InvalidArgument,
        Failure::MissingMetadata => {
            put("exception", "missing-required-metadata-property");
            put("required-metadata-properties", "type,content-type");
            Code::InvalidArgument
        }
        Failure::MessageTooLarge(_)
        | Failure::TooManySubscriptions { .. }
        | Failure::TooManyCalls { .. }
        | Failure::DiskFull { .. } => Code::ResourceExhausted,
        Failure::AnswerTooLarge { .. } => Code::OutOfRange,
        Failure::Received { code, .. } => Code::from(*code),
        Failure::EventTooLarge { id, size, max, .. } => {
            put("exception", "maximum-append-event-size-exceeded");
            put("maximum-append-event-size", &max.to_string());
            put("event-id", &id.to_string());
            put("proposed-append-event-size", &size.to_string());
            Code::InvalidArgument
        }
        Failure::AppendTooLarge { max, .. } => {
            put("exception", "maximum-append-size-exceeded");
            put("maximum-append-size", &max.to_string());
            Code::InvalidArgument
        }
        Failure::AccessDenied {
            operation,
            stream,
            who,
            reason,
        } => {
            put("exception", "access-denied");
            // The following trailers are our own. Official clients ignore them.
            put("operation", operation);
            put("stream-name", stream);
            if let Some(who) = who {
                put("login-name", who);
            }
            if let Some(reason) = reason {
                put("denied-by", reason);
            }
            Code::PermissionDenied
        }
        Failure::Unauthenticated => Code::Unauthenticated,
        Failure::UserNotFound(login) => {
            put("exception", "user-not-found");
            put("login-name", login);
            Code::NotFound
        }
        Failure::UserConflict(login) => {
            put("exception", "user-conflict");
            put("login-name", login);
            Code::FailedPrecondition
        }
        Failure::NotLeader { address, .. } => {
            put_leader(&mut trailers, address);
            Code::NotFound
        }
        Failure::NotReady
        | Failure::Overloaded
        | Failure::ShuttingDown
        | Failure::ProviderUnavailable(_)
        | Failure::ArchiveUnavailable => Code::Unavailable,
        Failure::ProviderNotFound(_) | Failure::KeyNotFound(_) => Code::NotFound,
        // Without the trailer `exception`, so that clients show the message.
        Failure::KeyNotAllowed => Code::PermissionDenied,
        Failure::TimedOut(_) | Failure::Interrupted => Code::Aborted,
        Failure::ScanOvertaken => {
            put("exception", "scan-overtaken");
            Code::FailedPrecondition
        }
        Failure::Behind { .. } | Failure::ProjectionBehind { .. } => Code::DeadlineExceeded,
        Failure::Conflict(violation) => {
            put("exception", "wrong-expected-version");
            put("stream-name", violation.stream.as_str());
            put(
                "expected-version",
                &v1_number(violation.expected).to_string(),
            );
            put("actual-version", &last_number(violation.actual).to_string());
            Code::FailedPrecondition
        }
        Failure::ConditionFailed { position } => {
            put(
                annals_proto::CONFLICT_POSITION_TRAILER,
                &position.to_string(),
            );
            Code::FailedPrecondition
        }
        Failure::Inconsistent(_) | Failure::Conventions(_) | Failure::Erasure(_) => {
            Code::FailedPrecondition
        }
        Failure::StreamDeleted { stream, .. } => {
            put("exception", "stream-deleted");
            put("stream-name", stream.as_str());
            Code::FailedPrecondition
        }
        Failure::IndexNotFound(name) => {
            put("exception", "index-not-found");
            put("index-name", name);
            Code::NotFound
        }
        Failure::ScavengeNotFound(id) => {
            put("exception", "scavenge-not-found");
            put("scavenge-id", id);
            Code::NotFound
        }
        Failure::GroupFailed { name, why } => {
            put_group(&mut trailers, "persistent-subscription-failed", name);
            trailers.insert("reason", trailer(why));
            Code::Internal
        }
        Failure::GroupNotFound(name) => {
            put_group(
                &mut trailers,
                "persistent-subscription-does-not-exist",
                name,
            );
            Code::NotFound
        }
        Failure::GroupExists(name) => {
            put_group(&mut trailers, "persistent-subscription-exists", name);
            Code::AlreadyExists
        }
        Failure::MaximumSubscribers(name) => {
            put_group(&mut trailers, "maximum-subscribers-reached", name);
            Code::FailedPrecondition
        }
        Failure::GroupDropped(name) => {
            put_group(&mut trailers, "persistent-subscription-dropped", name);
            Code::Cancelled
        }
        // Clients identify these by their status code alone.
        Failure::ConnectorNotFound(_)
        | Failure::ProjectionNotFound(_)
        | Failure::ErasureNotFound(_) => Code::NotFound,
        Failure::ProjectionExists(_) => Code::AlreadyExists,
        Failure::ProjectionRejected(_) | Failure::OrderNeedsIndex => Code::FailedPrecondition,
        Failure::QuotaExceeded(_) => Code::ResourceExhausted,
        Failure::Broken => Code::Unknown,
        Failure::Decided { failure, .. } => return status(failure),
    };
    error_trailers(failure).write(&mut trailers);
    let room = room_beside(&trailers);
    Status::with_metadata(code, truncated(&failure.message(), room), trailers)
}

/// Converts a string to a trailer value, which can contain only printable ASCII. Other strings are
/// percent-encoded. Strings that need no encoding are unchanged, because clients compare them.
pub(super) fn trailer(text: &str) -> MetadataValue<Ascii> {
    let text = truncated(text, VALUE_BYTES_MAX);
    let plain = |byte: u8| (0x20..=0x7e).contains(&byte);
    // In HTTP, leading and trailing spaces are not part of a value, and some clients drop the whole
    // response because of them.
    if text.bytes().all(plain) && text.trim_matches(' ') == text {
        return text.parse().expect("printable ASCII is a valid value");
    }
    let inner = text.trim_matches(' ');
    let before = text.len() - text.trim_start_matches(' ').len();
    let after = text.len() - before - inner.len();
    let mut encoded = "%20".repeat(before);
    encoded.reserve(inner.len() * 3);
    for byte in inner.bytes() {
        if plain(byte) && byte != b'%' {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded.push_str(&"%20".repeat(after));
    encoded.parse().expect("printable ASCII is a valid value")
}

fn put_group(trailers: &mut MetadataMap, exception: &'static str, name: &GroupName) {
    trailers.insert("exception", trailer(exception));
    trailers.insert("stream-name", trailer(&name.source));
    trailers.insert("group-name", trailer(&name.group));
}

pub(super) fn put_leader(trailers: &mut MetadataMap, address: &str) {
    let (host, port) = host_port(address);
    trailers.insert("exception", trailer("not-leader"));
    trailers.insert("leader-endpoint-host", trailer(host));
    trailers.insert("leader-endpoint-port", trailer(port));
}

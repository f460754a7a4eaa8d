//! Errors of single appends in a v1 batch: a code and exactly one detail.

use annals_core::{Expected, Violation};
use annals_log::Failure;
use annals_proto::event_store::client as v1;
use annals_proto::google::rpc;
use prost_types::Any;
use tonic::Code;

use super::any;

/// Returns the error for an append in a v1 batch. None if the whole call must fail with
/// [`super::ToStatus::v1`].
pub(super) fn entry(failure: &Failure) -> Option<rpc::Status> {
    let (code, message, detail) = match failure {
        // The client must move all its pending appends to another node.
        Failure::NotLeader { .. }
        | Failure::ShuttingDown
        | Failure::Received { .. }
        | Failure::Unauthenticated => {
            return None;
        }
        Failure::Conflict(violation) => (
            Code::AlreadyExists,
            "WrongExpectedVersion".to_owned(),
            any(
                "event_store.client.WrongExpectedVersion",
                &wrong_expected_version(violation),
            ),
        ),
        Failure::StreamDeleted { stream, .. } => {
            let stream_identifier = Some(v1::StreamIdentifier {
                stream_name: stream.as_bytes().clone(),
            });
            let detail = v1::StreamDeleted { stream_identifier };
            (
                Code::NotFound,
                "StreamDeleted".to_owned(),
                any("event_store.client.StreamDeleted", &detail),
            )
        }
        Failure::AccessDenied { .. } | Failure::KeyNotAllowed => (
            Code::PermissionDenied,
            "AccessDenied".to_owned(),
            any("event_store.client.AccessDenied", &v1::AccessDenied {}),
        ),
        Failure::TimedOut(_) | Failure::Behind { .. } => (
            Code::DeadlineExceeded,
            "Timeout".to_owned(),
            any("event_store.client.Timeout", &v1::Timeout {}),
        ),
        Failure::AppendTooLarge { max, .. } => (
            Code::InvalidArgument,
            "MaximumAppendSizeExceeded".to_owned(),
            any(
                "event_store.client.MaximumAppendSizeExceeded",
                &v1::MaximumAppendSizeExceeded {
                    max_append_size: saturated(*max),
                },
            ),
        ),
        Failure::EventTooLarge { id, size, max, .. } => (
            Code::InvalidArgument,
            "MaximumAppendEventSizeExceeded".to_owned(),
            any(
                "event_store.client.MaximumAppendEventSizeExceeded",
                &v1::MaximumAppendEventSizeExceeded {
                    event_id: id.to_string(),
                    proposed_event_size: saturated(*size),
                    max_append_event_size: saturated(*max),
                },
            ),
        ),
        Failure::Invalid { .. }
        | Failure::SchemaMismatch(_)
        | Failure::InvalidScript(_)
        | Failure::MissingMetadata
        | Failure::InvalidPosition
        | Failure::MessageTooLarge(_)
        | Failure::SessionTwice(_)
        | Failure::SessionEmpty
        | Failure::IndexNotFound(_) => (
            Code::InvalidArgument,
            "BadRequest".to_owned(),
            any(
                "event_store.client.BadRequest",
                &v1::BadRequest {
                    message: failure.message(),
                },
            ),
        ),
        Failure::NotReady
        | Failure::Overloaded
        | Failure::ProviderUnavailable(_)
        | Failure::ArchiveUnavailable => (Code::Unavailable, failure.message(), empty()),
        Failure::TooManySubscriptions { .. }
        | Failure::TooManyCalls { .. }
        | Failure::DiskFull { .. }
        | Failure::AnswerTooLarge { .. } => (Code::ResourceExhausted, failure.message(), empty()),
        Failure::Inconsistent(_)
        | Failure::ConditionFailed { .. }
        | Failure::Conventions(_)
        | Failure::Erasure(_) => (Code::FailedPrecondition, failure.message(), empty()),
        // Cannot happen in a batch, which does not read.
        Failure::Interrupted => (Code::Aborted, failure.message(), empty()),
        // Except for `Broken`, these cannot happen in a batch, which does not concern groups,
        // accounts or scavenges.
        Failure::UserNotFound(_)
        | Failure::KeyNotFound(_)
        | Failure::ProviderNotFound(_)
        | Failure::ScanOvertaken
        | Failure::UserConflict(_)
        | Failure::GroupFailed { .. }
        | Failure::ScavengeNotFound(_)
        | Failure::ErasureNotFound(_)
        | Failure::GroupNotFound(_)
        | Failure::GroupExists(_)
        | Failure::MaximumSubscribers(_)
        | Failure::GroupDropped(_)
        | Failure::ConnectorNotFound(_)
        | Failure::ProjectionNotFound(_)
        | Failure::ProjectionExists(_)
        | Failure::ProjectionRejected(_)
        | Failure::ProjectionBehind { .. }
        | Failure::QuotaExceeded(_)
        | Failure::OrderNeedsIndex
        | Failure::Broken => (Code::Internal, failure.message(), empty()),
        Failure::Decided { failure, .. } => return entry(failure),
    };
    Some(rpc::Status {
        code: code as i32,
        message,
        details: vec![detail],
    })
}

fn wrong_expected_version(violation: &Violation) -> v1::WrongExpectedVersion {
    use v1::wrong_expected_version::{
        CurrentStreamRevisionOption as Current, ExpectedStreamPositionOption as Wanted,
    };
    let current = match violation.actual.last() {
        Some(last) => Current::CurrentStreamRevision(last.get()),
        None => Current::CurrentNoStream(()),
    };
    let expected = match violation.expected {
        Expected::Any => Some(Wanted::ExpectedAny(())),
        Expected::NoStream => Some(Wanted::ExpectedNoStream(())),
        Expected::Exists => Some(Wanted::ExpectedStreamExists(())),
        Expected::Exactly(revision) => Some(Wanted::ExpectedStreamPosition(revision.get())),
        // v1 can express these neither here nor in a request.
        Expected::SoftDeleted | Expected::Tombstoned => None,
    };
    v1::WrongExpectedVersion {
        current_stream_revision_option: Some(current),
        expected_stream_position_option: expected,
    }
}

fn empty() -> Any {
    any("google.protobuf.Empty", &())
}

fn saturated(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

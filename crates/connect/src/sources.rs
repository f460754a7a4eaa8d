//! Sources: connectors that append the messages of an external system to streams.

pub(crate) mod kafka;
pub(crate) mod webhook;

use annals_client::{Error, ErrorCode, NewEvent};
use bytes::Bytes;
use uuid::Uuid;

use crate::definition::StreamsTarget;
use crate::expression::JqInput;
use crate::fault::RejectionReason;
use crate::json::as_json;

/// Maps a message of an external system to a stream name and an event. The error is the reason for rejecting it.
fn inbound(
    target: &StreamsTarget,
    input: &JqInput,
    id: Uuid,
    data: Bytes,
    metadata: &serde_json::Value,
) -> Result<(String, NewEvent), String> {
    let stream = target.stream.string(input)?;
    let event_type = target.r#type.string(input)?;
    // A sender must not be able to write accounts, metadata or links with the worker's permissions.
    if stream.starts_with('$') || event_type.starts_with('$') {
        return Err(
            "stream names and event types that start with $ are reserved for the system".to_owned(),
        );
    }
    let event = NewEvent {
        id,
        event_type,
        json: as_json(&data).is_some(),
        data,
        metadata: metadata.to_string().into(),
    };
    Ok((stream, event))
}

/// Returns the reason for an append that the cluster has rejected. The error can quote names that came from a message.
fn append_rejection(error: &Error) -> RejectionReason {
    let code = error.code().map(|code| format!(" ({code})"));
    let summary = format!("Annals has rejected the event{}", code.unwrap_or_default());
    RejectionReason::new(summary, error.to_string())
}

/// True if the cluster has permanently rejected one of the events of an append.
fn is_rejection(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::StreamDeleted | ErrorCode::InvalidRequest)
    )
}

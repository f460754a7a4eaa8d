//! The events of `$projections-NAME`, which deployment tools for KurrentDB read.
//!
//! Such a tool takes the latest event for the present state of the projection. So that event starts with the keys
//! `enabled` and `deleted`. It is either a *definition*, to which the registry refers, or a *restatement*, which has
//! a new status, the revision of the live definition, and its owner.
//!
//! A script is stored only once. Otherwise a small request could write a large event, and a redaction would leave
//! copies. A client that reads the stream receives a restatement together with its definition ([`expand_restatement`]).
//!
//! The status is replaced as bytes, so the result does not depend on a JSON library. A definition without a status
//! is stored as it is, and never restated.

use bytes::Bytes;

use super::{Projection, RunStatus, UPDATED};
use crate::event::own_id;
use crate::{Content, Event, EventType, Position, Properties, Revision, StreamName};

/// The key that follows the status in a restatement. Its value is the revision of the definition.
const RESTATES: &[u8] = br#""restates":"#;
/// The last key of a restatement. The latest event of the stream decides who may read the results of a deleted
/// projection.
const RUN_AS: &[u8] = br#""runAs":"#;

/// The status of a projection as KurrentDB records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Enabled,
    Disabled,
    Deleted,
}

impl Status {
    /// A projection is enabled unless somebody has stopped it.
    pub(crate) fn of(projection: &Projection) -> Status {
        match projection.status {
            RunStatus::Running | RunStatus::Faulted(_) | RunStatus::Completed => Status::Enabled,
            RunStatus::Stopped | RunStatus::Aborted => Status::Disabled,
        }
    }

    fn json_prefix(self) -> &'static [u8] {
        match self {
            Status::Enabled => br#"{"enabled":true,"deleted":false,"#,
            Status::Disabled => br#"{"enabled":false,"deleted":false,"#,
            Status::Deleted => br#"{"enabled":false,"deleted":true,"#,
        }
    }
}

/// Returns the JSON of a new definition with a status, which the log then keeps up to date.
///
/// # Panics
/// If `json` is not an object with at least one member.
pub fn with_status(json: &[u8]) -> Bytes {
    assert!(json.starts_with(b"{\""), "a definition has members");
    [Status::Enabled.json_prefix(), &json[1..]].concat().into()
}

/// True if this is the data of a restatement, and not of a definition.
pub fn is_restatement(json: &[u8]) -> bool {
    after_status(json).is_some_and(|members| members.starts_with(RESTATES))
}

/// Returns the revision of the definition that a restatement refers to. `None` for any other data.
pub fn restated_revision(json: &[u8]) -> Option<Revision> {
    if !is_restatement(json) {
        return None;
    }
    annals_json::field::<u64>(json, "restates").map(Revision::saturating)
}

/// Returns the data of a definition with the status of its restatement.
pub fn expand_restatement(restatement: &[u8], definition: &[u8]) -> Option<Bytes> {
    let owner_at = restatement
        .windows(RUN_AS.len())
        .position(|bytes| bytes == RUN_AS)?;
    let members = after_status(definition)?;
    Some([&restatement[..owner_at], members].concat().into())
}

/// Returns the event for a new definition. Its metadata is the string `properties` of the definition.
pub(crate) fn definition(
    stream: &StreamName,
    position: Position,
    json: &Bytes,
    status: Status,
) -> Event {
    let data: Bytes = match after_status(json) {
        Some(members) => [status.json_prefix(), members].concat().into(),
        None => json.clone(),
    };
    let properties = annals_json::field::<String>(json, "properties").unwrap_or_default();
    event(stream, position, properties.into(), data)
}

/// Returns the event that restates the definition `json`, which is stored at `revision`.
pub(crate) fn restatement(
    stream: &StreamName,
    position: Position,
    json: &[u8],
    revision: Revision,
    status: Status,
) -> Option<Event> {
    after_status(json)?;
    let number = format!("{},", revision.get());
    let owner = annals_json::last_value(json, "runAs").unwrap_or("null");
    let parts: [&[u8]; 6] = [
        status.json_prefix(),
        RESTATES,
        number.as_bytes(),
        RUN_AS,
        owner.as_bytes(),
        b"}",
    ];
    Some(event(stream, position, Bytes::new(), parts.concat().into()))
}

fn after_status(json: &[u8]) -> Option<&[u8]> {
    [Status::Enabled, Status::Disabled, Status::Deleted]
        .into_iter()
        .find_map(|status| json.strip_prefix(status.json_prefix()))
}

fn event(stream: &StreamName, position: Position, metadata: Bytes, data: Bytes) -> Event {
    Event::new(
        own_id(stream.as_str(), position),
        EventType::new(UPDATED).expect("our own types are valid"),
        Content::Json,
        Properties::Opaque,
        metadata,
        data,
    )
}

//! The JSON form of erasures and legal holds, for the command line and the HTTP API.
//!
//! The doc comments of the fields appear in `docs/openapi.json` and `docs/schemas`.

use std::time::SystemTime;

use serde::Serialize;
use uuid::Uuid;

use super::{CopyStatus, Hold, Kept, Preview, Report, Scope};

/// An erasure, with the state of every copy.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "Erasure", rename_all = "camelCase")]
pub struct ErasureJson<'a> {
    /// The id of the erasure.
    id: Uuid,
    /// Pending while the job runs or any copy is pending; otherwise manual if any copy is manual.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["done", "pending", "manual"])))]
    state: &'static str,
    /// The reason that the request gave.
    reason: &'a str,
    /// The author of the request. Null without authentication.
    requested_by: Option<&'a str>,
    /// The time of the request, in UTC (RFC 3339).
    #[cfg_attr(feature = "schema", schemars(extend("format" = "date-time")))]
    requested_at: String,
    /// The time at which the cluster recorded that the report is done, in UTC (RFC 3339). Null in the other states.
    #[cfg_attr(feature = "schema", schemars(extend("format" = "date-time")))]
    completed_at: Option<String>,
    /// The position of the request in the log.
    position: u64,
    /// True if projections may be rebuilt.
    rebuild: bool,
    /// True if emitted events are redacted.
    emitted: bool,
    /// The positions of the single events that the request names.
    positions: &'a [u64],
    /// The streams that the request names.
    streams: &'a [String],
    /// What the erasure keeps. Null while the job runs, and in a list.
    kept: Option<KeptJson<'a>>,
    /// The copies in the cluster, in backups and in the targets of connectors.
    copies: Vec<CopyJson<'a>>,
    /// The log position that the report reflects.
    as_of: u64,
    /// Whether it names only what the caller may read. The other copies then have neither a name nor a key.
    filtered: bool,
}

/// A copy of the erased content.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "ErasureCopy")]
struct CopyJson<'a> {
    /// For example snapshots, projection-states, node-files, backup or connector. Later releases may add kinds.
    kind: &'a str,
    /// The projection, node, backup or connector, or in a preview a stream. Empty for all copies of the kind.
    name: &'a str,
    /// Done: the content is gone. Pending: it will be removed without further action. Manual: an operator has to remove it.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["done", "pending", "manual"])))]
    state: &'static str,
    /// What was done, what is awaited, or what an operator has to do.
    detail: &'a str,
    /// The name of the row in a confirmation.
    key: &'a str,
    /// True if a confirmation also closes the row in the reports of other erasures.
    shared: bool,
}

/// What an erasure would do.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "ErasurePreview", rename_all = "camelCase")]
pub struct PreviewJson<'a> {
    /// The number of events that it would erase, without their copies.
    event_count: u64,
    /// The first 64 of them.
    events: Vec<ErasedEventJson<'a>>,
    /// The projections and connectors that may have read them, and the streams with derived events, with the state that each would end in. A pending row means that the search was not completed.
    copies: Vec<CopyJson<'a>>,
    /// What it would keep.
    kept: KeptJson<'a>,
    /// The log position that the preview reflects.
    as_of: u64,
    /// Whether it names and counts only what the caller may read.
    filtered: bool,
}

/// The parts of an event that remain in its stub.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "ErasedEvent", rename_all = "camelCase")]
struct ErasedEventJson<'a> {
    /// The position in the log.
    position: u64,
    /// The name of the stream.
    stream: &'a str,
    /// The revision in the stream.
    revision: u64,
    /// The id of the event.
    id: &'a str,
    /// The type of the event.
    r#type: &'a str,
    /// The correlation id, or null if it has none.
    correlation_id: Option<&'a str>,
}

/// The values that an erasure does not remove, and that may be personal data.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "ErasureKept")]
struct KeptJson<'a> {
    /// The distinct values, grouped by kind.
    entries: Vec<KeptEntryJson<'a>>,
    /// True if further values may be kept, or if a value is shortened.
    truncated: bool,
}

/// A value that an erasure keeps.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "KeptEntry")]
struct KeptEntryJson<'a> {
    /// One of stream-name, partition-key, tag, correlation-id, event-type and stream-metadata. Later releases may add kinds.
    kind: &'a str,
    /// The value. For stream metadata, it has the form `stream: key = JSON`.
    value: &'a str,
}

/// A legal hold.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "Hold")]
pub struct HoldJson<'a> {
    /// The name of the hold.
    name: &'a str,
    /// The stream that it covers, or null.
    stream: Option<&'a str>,
    /// The prefix of the streams that it covers, or null.
    prefix: Option<&'a str>,
    /// Why it was placed.
    reason: &'a str,
    /// True if it also rejects deletions, truncations and stricter retention.
    immutable: bool,
}

impl<'a> ErasureJson<'a> {
    /// Returns the JSON form of a report. `format_time` writes a time in UTC (RFC 3339).
    pub fn new(report: &'a Report, format_time: fn(SystemTime) -> String) -> Self {
        ErasureJson {
            id: report.id,
            state: report.state().as_str(),
            reason: &report.reason,
            requested_by: report.requested_by.as_deref(),
            requested_at: format_time(report.requested_at),
            completed_at: report.completed_at.map(format_time),
            position: report.position,
            rebuild: report.rebuild,
            positions: &report.positions,
            streams: &report.streams,
            kept: report.kept.as_ref().map(KeptJson::new),
            emitted: report.emitted,
            copies: report.copies.iter().map(CopyJson::new).collect(),
            filtered: report.filtered,
            as_of: report.as_of,
        }
    }
}

impl<'a> CopyJson<'a> {
    fn new(copy: &'a CopyStatus) -> Self {
        CopyJson {
            kind: &copy.kind,
            name: &copy.name,
            state: copy.state.as_str(),
            detail: &copy.detail,
            key: &copy.key,
            shared: copy.shared,
        }
    }
}

impl<'a> PreviewJson<'a> {
    /// Returns the JSON form of a preview.
    pub fn new(preview: &'a Preview) -> Self {
        let events = preview.events.iter().map(|event| ErasedEventJson {
            position: event.position,
            stream: &event.stream,
            revision: event.revision,
            id: &event.id,
            r#type: &event.event_type,
            correlation_id: event.correlation_id.as_deref(),
        });
        PreviewJson {
            event_count: preview.event_count,
            events: events.collect(),
            copies: preview.copies.iter().map(CopyJson::new).collect(),
            kept: KeptJson::new(&preview.kept),
            filtered: preview.filtered,
            as_of: preview.as_of,
        }
    }
}

impl<'a> HoldJson<'a> {
    /// Returns the JSON form of a hold.
    pub fn new(hold: &'a Hold) -> Self {
        let (stream, prefix) = match &hold.scope {
            Scope::Stream(stream) => (Some(stream.as_str()), None),
            Scope::Prefix(prefix) => (None, Some(prefix.as_str())),
        };
        HoldJson {
            name: &hold.name,
            stream,
            prefix,
            reason: &hold.reason,
            immutable: hold.immutable,
        }
    }
}

impl<'a> KeptJson<'a> {
    fn new(kept: &'a Kept) -> Self {
        let entries = kept.entries.iter().map(|entry| KeptEntryJson {
            kind: &entry.kind,
            value: &entry.value,
        });
        KeptJson {
            entries: entries.collect(),
            truncated: kept.truncated,
        }
    }
}

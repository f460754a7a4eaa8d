//! Prints the report and the preview of an erasure.

use std::io;

use annals_client::erasures::{CopyStatus, Preview, Report, Request, State};
use annals_client::printable;
use schemars::JsonSchema;
use serde::Serialize;

use super::kept::{self, ErasureKept};
use crate::colour;
use crate::output::{self, Format, Time};

/// The notice in the report and the preview of a caller that is no administrator.
const FILTERED: &str = "Filtered: this names and counts only what your account may read. An administrator sees everything.";

/// An erasure, with the state of every copy.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErasureReport {
    /// Id of the erasure.
    id: String,
    /// Pending while the job runs or any copy is pending; otherwise manual if any copy is manual.
    #[schemars(extend("enum" = ["done", "pending", "manual"]))]
    state: &'static str,
    /// Reason that the request gave.
    reason: String,
    /// Author of the request; null without authentication.
    requested_by: Option<String>,
    /// Time of the request.
    requested_at: Time,
    /// Time at which the cluster recorded that the report is done; null in the other states.
    completed_at: Option<Time>,
    /// Position of the request in the log.
    position: u64,
    /// Whether projections may be rebuilt.
    rebuild: bool,
    /// Whether emitted events are redacted.
    emitted: bool,
    /// Positions of the single events that the request names.
    positions: Vec<u64>,
    /// Streams that the request names.
    streams: Vec<String>,
    /// What the erasure keeps; null while the job runs, and in a list.
    kept: Option<ErasureKept>,
    /// Copies in the cluster, in backups and in the targets of connectors.
    copies: Vec<ErasureCopy>,
    /// Whether it names only what the caller may read. The other copies then have neither a name nor a key.
    filtered: bool,
    /// Position that the report reflects.
    as_of: u64,
}

/// A copy of the erased content.
#[derive(Serialize, JsonSchema)]
struct ErasureCopy {
    /// Kind of copy, such as snapshots, projection-states, node-files, backup or connector. Later
    /// releases may add kinds.
    kind: String,
    /// Projection, node, backup or connector, or in a preview a stream; empty for all copies of the kind.
    name: String,
    /// Done: the content is gone. Pending: it will be removed without further action. Manual: an
    /// operator has to remove it.
    #[schemars(extend("enum" = ["done", "pending", "manual"]))]
    state: &'static str,
    /// What was done, what is awaited, or what an operator has to do.
    detail: String,
    /// Name of the row for `annals erasure confirm`.
    key: String,
    /// Whether a confirmation also closes the row in the reports of other erasures.
    shared: bool,
}

/// What an erasure would do.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErasurePreview {
    /// Number of events that it would erase, without their copies.
    event_count: u64,
    /// The first 64 of them.
    events: Vec<ErasedEvent>,
    /// Projections and connectors that may have read them, and streams with derived events, with the state
    /// that each would end in. A pending row means that the search was not completed.
    copies: Vec<ErasureCopy>,
    /// What it would keep.
    kept: ErasureKept,
    /// Whether it names and counts only what the caller may read.
    filtered: bool,
    /// Position that the preview reflects.
    as_of: u64,
}

/// Parts of an event that remain in its stub.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ErasedEvent {
    /// Position in the log.
    position: u64,
    /// Name of the stream.
    stream: String,
    /// Revision in the stream.
    revision: u64,
    /// Id of the event.
    id: String,
    /// Type of the event.
    r#type: String,
    /// Correlation id; null if it has none.
    correlation_id: Option<String>,
}

impl ErasureReport {
    pub(super) fn of(report: &Report) -> Self {
        ErasureReport {
            id: report.id.to_string(),
            state: report.state().as_str(),
            reason: report.reason.clone(),
            requested_by: report.requested_by.clone(),
            requested_at: report.requested_at.into(),
            completed_at: report.completed_at.map(Time::from),
            position: report.position,
            rebuild: report.rebuild,
            positions: report.positions.clone(),
            streams: report.streams.clone(),
            kept: report.kept.as_ref().map(ErasureKept::of),
            emitted: report.emitted,
            copies: report.copies.iter().map(ErasureCopy::of).collect(),
            filtered: report.filtered,
            as_of: report.as_of,
        }
    }
}

impl ErasureCopy {
    fn of(copy: &CopyStatus) -> Self {
        ErasureCopy {
            kind: copy.kind.clone(),
            name: copy.name.clone(),
            state: copy.state.as_str(),
            detail: copy.detail.clone(),
            key: copy.key.clone(),
            shared: copy.shared,
        }
    }
}

impl ErasurePreview {
    pub(super) fn of(preview: &Preview) -> Self {
        let events = preview.events.iter().map(|event| ErasedEvent {
            position: event.position,
            stream: event.stream.clone(),
            revision: event.revision,
            id: event.id.clone(),
            r#type: event.event_type.clone(),
            correlation_id: event.correlation_id.clone(),
        });
        ErasurePreview {
            event_count: preview.event_count,
            events: events.collect(),
            copies: preview.copies.iter().map(ErasureCopy::of).collect(),
            kept: ErasureKept::of(&preview.kept),
            filtered: preview.filtered,
            as_of: preview.as_of,
        }
    }
}

/// Prints a report.
pub(super) fn print(report: &Report, format: Format) -> io::Result<()> {
    if format == Format::Json {
        return output::json(&ErasureReport::of(report));
    }
    let style = match report.state() {
        State::Done => colour::GOOD,
        State::Pending => colour::WARNING,
        State::Manual => colour::BAD,
    };
    let author = match &report.requested_by {
        Some(login) => format!(" by {login}"),
        None => String::new(),
    };
    let requested_at = Time::from(report.requested_at);
    output::line(&format!("erasure    {}", report.id))?;
    output::styled("state      ", style, report.state().as_str(), "")?;
    output::line(&format!("erases     {}", report.subject()))?;
    output::line(&format!("requested  {requested_at}{author}"))?;
    if let Some(completed_at) = report.completed_at {
        output::line(&format!("completed  {}", Time::from(completed_at)))?;
    }
    output::line(&format!("reason     {}", report.reason))?;
    output::line("")?;

    let rows = report.copies.iter().map(|copy| {
        let state = copy.state.to_string();
        vec![state, copy.key.clone(), label(copy), copy.detail.clone()]
    });
    output::table(&["STATE", "ROW", "COPY", "DETAIL"], rows.collect())?;
    output::line("")?;
    if let Some(values) = &report.kept {
        for line in kept::describe(values, report.filtered) {
            output::line(&line)?;
        }
    }
    if report.filtered {
        output::line(FILTERED)?;
    }
    output::line("Not tracked: exports, copies of backups, and what applications have read.")?;

    // Show the command that closes the manual rows.
    let mut keys = Vec::new();
    for copy in &report.copies {
        if copy.state == State::Manual && !copy.key.is_empty() {
            keys.push(printable::shell_name(&copy.key));
        }
    }
    if !keys.is_empty() {
        output::line("")?;
        output::line("When you have dealt with the manual rows, confirm them:")?;
        let keys = keys.join(" ");
        output::line(&format!(
            "  annals erasure confirm {} {keys} --reason TEXT",
            report.id
        ))?;
    }
    Ok(())
}

/// Returns the lines that describe a preview. They are not escaped yet.
pub(super) fn describe_preview(request: &Request, preview: &Preview) -> Vec<String> {
    let count = erased_events(preview);
    let verb = if request.subject.tombstone {
        "Tombstones"
    } else {
        "Deletes"
    };
    let mut lines = Vec::new();
    for stream in &request.subject.streams {
        lines.push(format!("{verb} the stream {stream}."));
    }
    lines.push(format!("Erases the data, metadata and author of {count}:"));

    for event in &preview.events {
        let mut line = format!(
            "  position {}: {}@{}, type {}, id {}",
            event.position, event.stream, event.revision, event.event_type, event.id
        );
        if let Some(id) = &event.correlation_id {
            line.push_str(&format!(", correlation id {id}"));
        }
        lines.push(line);
    }
    let shown = preview.events.len() as u64;
    if preview.event_count > shown {
        lines.push(format!("  and {} more", preview.event_count - shown));
    }
    lines.extend(kept::describe(&preview.kept, preview.filtered));

    if preview.copies.is_empty() {
        lines.push(
            "No copy was found in the log, a projection, a connector or a recorded backup."
                .to_owned(),
        );
    } else {
        lines.push("Affected copies, with the state that each would end in:".to_owned());
    }
    for copy in &preview.copies {
        lines.push(format!(
            "  {:<7}  {}: {}",
            copy.state,
            label(copy),
            copy.detail
        ));
    }
    if preview.filtered {
        lines.push(FILTERED.to_owned());
    }
    if request.rebuild {
        lines.push(
            "A projection that is rebuilt loses the effect of every event that retention has removed."
                .to_owned(),
        );
    }
    lines
}

/// Returns the kind of a copy, followed by its name if it has one.
pub(super) fn label(copy: &CopyStatus) -> String {
    if copy.name.is_empty() {
        copy.kind.clone()
    } else {
        format!("{} {}", copy.kind, copy.name)
    }
}

/// Describes the number of events that a request would erase.
pub(super) fn erased_events(preview: &Preview) -> String {
    let count = events(preview.event_count);
    match (preview.filtered, preview.event_count) {
        (true, 0) => "events that your account may not read".to_owned(),
        (true, _) => format!("at least {count}"),
        (false, _) => count,
    }
}

/// Returns `1 event` or `2 events`.
pub(super) fn events(count: u64) -> String {
    match count {
        1 => "1 event".to_owned(),
        count => format!("{count} events"),
    }
}

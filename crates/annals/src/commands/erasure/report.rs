//! Prints the report and the preview of an erasure.

use std::io;

use annals_client::erasures::{CopyStatus, ErasureJson, Preview, Report, Request, State};
use annals_client::printable;
use annals_server::time::rfc3339;

use super::kept;
use crate::colour;
use crate::output::{self, Format, Time};

/// The notice in the report and the preview of a caller that is no administrator.
const FILTERED: &str = "Filtered: this names and counts only what your account may read. An administrator sees everything.";

/// Prints a report.
pub(super) fn print(report: &Report, format: Format) -> io::Result<()> {
    if format == Format::Json {
        return output::json(&ErasureJson::new(report, rfc3339));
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

//! `annals projection test`: folds events on this machine and prints each step.

use std::path::PathBuf;

use annals_client::system_streams::metadata_keys::TAGS;
use annals_projector::messages::{Emitted, Event, EventKind, Source, StoredState};
use annals_projector::plain_json;
use annals_server::{ProjectionSchema, check_emitted};
use anyhow::Context as _;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::folding::{FoldEffects, Folding};
use super::{gaps, problem, read, selection};
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(clap::Args)]
pub(crate) struct DryRun {
    /// File with the script; - for standard input.
    #[arg(value_name = "FILE|-")]
    file: PathBuf,
    /// File with the events, one JSON object per line.
    #[arg(long, value_name = "FILE")]
    events: PathBuf,
    /// Fold at most this many events.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    limit: usize,
}

/// A line of a dry run: first the events, then the states at the end.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum DryRunLine {
    /// An event and its effects.
    Event(FoldedEvent),
    /// The state of a partition at the end.
    State(PartitionState),
}

/// An event and its effects.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FoldedEvent {
    /// Position in the log.
    position: u64,
    /// Stream of the event, or the deleted stream if the script handles deletions.
    stream: String,
    /// Revision in the stream.
    revision: u64,
    /// Type of the event.
    #[serde(rename = "type")]
    event_type: String,
    /// Partition that it was folded into; null if the event is not for this projection.
    partition: Option<String>,
    /// States that it changed.
    changed: Vec<PartitionState>,
    /// Events that the script emitted.
    emitted: Vec<EmittedEvent>,
    /// Lines that the script logged.
    log: Vec<String>,
}

/// The state of a partition.
#[derive(Serialize, JsonSchema)]
pub(crate) struct PartitionState {
    /// Name of the partition; empty for the state of the whole projection.
    partition: String,
    /// Its state.
    state: Box<RawValue>,
    /// Its result, if the script has transformBy or filterBy; null if it has none now.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Box<RawValue>>,
}

/// An event that a script emitted.
#[derive(Serialize, JsonSchema)]
pub(crate) struct EmittedEvent {
    /// Stream that the event was emitted to.
    stream: String,
    /// Type of the event; $> for a link.
    #[serde(rename = "type")]
    event_type: String,
    /// Its data. For a link, the string that identifies the target, such as 0@order-1.
    data: Box<RawValue>,
    /// Its metadata, without the fields that the server adds.
    metadata: Box<RawValue>,
}

pub(super) async fn run(command: DryRun, format: Format) -> Result<(), Failure> {
    let DryRun {
        file,
        events: path,
        limit,
    } = command;

    // Load the script. Inline projections are JSON and can only run on a server.
    let script = read(&file).await?;
    if annals_json::last_value(script.as_bytes(), "inline").is_some() {
        let instead = format!("annals projection query --file {}", file.display());
        return Err(problem::failure(
            "an inline projection is not a script; test it with: ",
            &instead,
        ));
    }
    let explained = |what: &str, problem: &annals_projector::messages::Problem| {
        let text = problem.to_string();
        problem::failure(
            &format!("{what}: {text}"),
            &problem::pointer(&text, &script, &file).unwrap_or_default(),
        )
    };
    let mut folding = Folding::new(&script)
        .map_err(|problem| explained("the script cannot be used", &problem))?;
    let source = folding.source().clone();

    // The engine passes the columns on without checking them. A server would reject the script.
    ProjectionSchema::declared(source.columns.as_deref(), source.indexes.as_deref())
        .context("the script cannot be used")?;

    // Collect the events, and warn if some are missing.
    let lines = tokio::fs::read_to_string(&path).await;
    let lines = lines.with_context(|| format!("cannot read {}", path.display()))?;
    let events = selection::from_lines(&lines, &source, limit)?;
    gaps::warn_for_file(&lines, |stream| {
        events.iter().any(|event| event.stream == stream)
    });

    if let Some(event) = events.iter().find(|event| event.is_malformed()) {
        eprintln!(
            "warning: scripts skip events that are marked as JSON but have invalid data, the first at position {}",
            event.position
        );
    }

    // Fold the events one at a time and print the effects of each.
    let read = events.len();
    let mut folded = 0;
    let mut emits = false;
    for event in events {
        let failed = format!(
            "{} {}@{} cannot be folded",
            event.r#type, event.revision, event.stream
        );
        let effects = folding
            .fold(event.clone())
            .map_err(|problem| explained(&failed, &problem))?;
        for emitted in &effects.emitted {
            check_emitted(emitted).map_err(|reason| anyhow::anyhow!("{failed}: {reason}"))?;
        }
        folded += usize::from(effects.partition.is_some());
        emits |= !effects.emitted.is_empty();
        match format {
            Format::Json => output::json(&DryRunLine::Event(described(&source, event, effects)?))?,
            Format::Table => print(&source, &event, &effects)?,
        }
    }

    // Print the final states.
    if format == Format::Json {
        for state in folding.states() {
            output::json(&DryRunLine::State(partition_state(&source, state)?))?;
        }
        return Ok(());
    }
    finish(&folding, read, folded)?;
    if emits {
        output::lines("\nThis script emits events: create it with --emit.")?;
    }
    Ok(())
}

/// Re-executes this process with `TZ=UTC`, the time zone that scripts have on a server. The zone
/// is fixed when a process starts. If this fails, only local times in the script differ.
pub(crate) fn ensure_utc() {
    if std::env::var_os("TZ").is_some_and(|zone| zone == "UTC") {
        return;
    }
    if let Ok(program) = std::env::current_exe() {
        let mut command = std::process::Command::new(program);
        command.args(std::env::args_os().skip(1)).env("TZ", "UTC");
        let _ = crate::allocator::exec(&mut command);
    }
}

fn described(source: &Source, event: Event, effects: FoldEffects) -> std::io::Result<FoldedEvent> {
    let changed = effects
        .changes
        .iter()
        .map(|(_, after)| partition_state(source, after));
    Ok(FoldedEvent {
        position: event.position,
        stream: event.stream,
        revision: event.revision,
        event_type: event.r#type,
        partition: effects.partition,
        changed: changed.collect::<Result<_, _>>()?,
        emitted: effects
            .emitted
            .iter()
            .map(emitted)
            .collect::<Result<_, _>>()?,
        log: effects.log,
    })
}

fn partition_state(source: &Source, stored: &StoredState) -> std::io::Result<PartitionState> {
    let json = |json: &Option<bytes::Bytes>| {
        Ok::<_, serde_json::Error>(match json {
            Some(json) => annals_json::from_slice(&plain_json(json))?,
            None => RawValue::NULL.to_owned(),
        })
    };
    Ok(PartitionState {
        partition: stored.partition.clone(),
        state: json(&stored.state)?,
        result: if source.transforms_state {
            Some(json(&stored.result)?)
        } else {
            None
        },
    })
}

fn emitted(event: &Emitted) -> std::io::Result<EmittedEvent> {
    let data = if event.is_json {
        annals_json::from_slice(&event.data)?
    } else {
        to_raw_value(&String::from_utf8_lossy(&event.data))?
    };
    Ok(EmittedEvent {
        stream: event.stream.clone(),
        event_type: event.r#type.clone(),
        data,
        metadata: annals_json::from_slice(&event.metadata)?,
    })
}

/// Prints an event and, below it, what it changed.
fn print(source: &Source, event: &Event, effects: &FoldEffects) -> std::io::Result<()> {
    let Event {
        revision,
        stream,
        r#type,
        ..
    } = event;
    let is_handled = source.handles_type(r#type);
    output::line(&match (event.kind(), &effects.partition) {
        (EventKind::Recorded, Some(_)) => format!("{revision}@{stream}  {type}", type = r#type),
        (EventKind::Recorded, None) if is_handled => {
            format!("{revision}@{stream}  {type}  (not for this projection)", type = r#type)
        }
        (EventKind::Recorded, None) => {
            format!("{revision}@{stream}  {type}  (no handler)", type = r#type)
        }
        (EventKind::SoftDeleted | EventKind::Tombstoned, _) => format!("{stream} is deleted"),
    })?;
    for (before, after) in &effects.changes {
        let name = |what: &str| match after.partition.as_str() {
            "" => what.to_owned(),
            partition => format!("{what} of {partition}"),
        };
        output::line(&format!(
            "    {}: {}",
            name("state"),
            difference(&before.state, &after.state)
        ))?;
        if source.transforms_state && before.result != after.result {
            output::line(&format!("    {}: {}", name("result"), text(&after.result)))?;
        }
    }
    for Emitted {
        stream,
        r#type,
        data,
        metadata,
        ..
    } in &effects.emitted
    {
        let data = String::from_utf8_lossy(data);
        output::line(&match r#type.as_str() {
            "$>" => format!("    links {data} to {stream}"),
            _ => format!("    emits {type} to {stream}: {data}", type = r#type),
        })?;
        let tags: Vec<String> = annals_json::field(metadata, TAGS).unwrap_or_default();
        if !tags.is_empty() {
            output::line(&format!("        tags: {}", Value::from(tags)))?;
        }
    }
    effects
        .log
        .iter()
        .try_for_each(|line| output::line(&format!("    log: {line}")))
}

fn text(json: &Option<bytes::Bytes>) -> String {
    json.as_ref().map_or_else(
        || "none".to_owned(),
        |json| String::from_utf8_lossy(&plain_json(json)).into_owned(),
    )
}

/// Formats a state change: the whole state if it is new, otherwise only the changed fields.
fn difference(before: &Option<bytes::Bytes>, after: &Option<bytes::Bytes>) -> String {
    let fields = |json: &Option<bytes::Bytes>| annals_json::object(json.as_deref()?).ok();
    let (Some(old), Some(new)) = (fields(before), fields(after)) else {
        return text(after);
    };
    let mut parts: Vec<String> = Vec::new();
    for (name, value) in &new {
        if old.get(name) != Some(value) {
            parts.push(format!("{}:{value}", Value::from(name.as_str())));
        }
    }
    if parts.len() == new.len() {
        return text(after);
    }
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    parts.extend(removed.map(|name| format!("{} is removed", Value::from(name.as_str()))));
    format!("{{{}, …}}", parts.join(", "))
}

/// Prints the final states.
fn finish(folding: &Folding, read: usize, folded: usize) -> std::io::Result<()> {
    let events = if read == 1 { "event" } else { "events" };
    output::lines(&format!("\n{read} {events} read, {folded} folded\n"))?;
    let transforms = folding.source().transforms_state;
    let row = |stored: &StoredState| {
        let name = if stored.partition.is_empty() {
            "(whole projection)"
        } else {
            &stored.partition
        };
        let mut row = vec![name.to_owned(), text(&stored.state)];
        if transforms {
            row.push(text(&stored.result));
        }
        row
    };
    let header: &[&str] = if transforms {
        &["PARTITION", "STATE", "RESULT"]
    } else {
        &["PARTITION", "STATE"]
    };
    let rows: Vec<_> = folding.states().map(row).collect();
    if rows.is_empty() {
        output::line("no state")
    } else {
        output::table(header, rows)
    }
}

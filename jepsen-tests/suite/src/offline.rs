//! Adds the content of a stopped node's files to the history, using `annals node verify` to dump it.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use annals_checker::comparable;
use annals_checker::history::{EventId, Final, NodeNumber, Record, Seen, Source};
use annals_workload::Recorder;
use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

/// The number of events per history record.
const PART: usize = 5_000;

#[derive(Deserialize)]
struct Line {
    position: u64,
    stream: Arc<str>,
    revision: u64,
    id: uuid::Uuid,
    r#type: String,
    created: i64,
    #[serde(default)]
    evicted: bool,
    /// Both are absent from an evicted event.
    data: Option<String>,
    metadata: Option<String>,
}

/// The events that a restore of an archive has, by position.
#[derive(Default)]
pub(crate) struct Archived(HashMap<u64, Line>);

impl Archived {
    /// Restores an archive into a new directory.
    pub(crate) fn restore(binary: &Path, archive: &Path, data: &Path) -> Result<Archived> {
        let mut restore = Command::new(binary);
        restore
            .args(["backup", "restore", "--from"])
            .arg(archive)
            .arg("--data")
            .arg(data);
        let ended = restore.stdin(Stdio::null()).output()?;
        ensure!(
            ended.status.success(),
            "{}",
            String::from_utf8_lossy(&ended.stderr).trim()
        );

        let mut archived = Archived::default();
        dump(binary, data, |line| {
            archived.0.insert(line.position, line);
            Ok(())
        })?;
        Ok(archived)
    }
}

/// The numbers of some kinds of events in a node's files.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) evicted: usize,
    /// The events of applications that the archive lacks, or has with another place or content.
    pub(crate) unarchived: usize,
    /// The entries of the audit log for denied requests.
    pub(crate) denials: usize,
}

/// Verifies the files and records every event in them.
///
/// # Errors
/// The files are damaged or cannot be read, or the archive lacks an evicted event.
pub(crate) fn read(
    binary: &Path,
    data: &Path,
    node: NodeNumber,
    archived: &Archived,
    recorder: &Recorder,
) -> Result<Tally> {
    let mut events = Vec::new();
    let mut tally = Tally::default();
    dump(binary, data, |mut line| {
        if line.evicted {
            tally.evicted += 1;
            let whole = archived
                .0
                .get(&line.position)
                .filter(|whole| whole.id == line.id);
            let whole =
                whole.with_context(|| format!("the archive lacks event {}", line.position))?;
            line.data.clone_from(&whole.data);
            line.metadata.clone_from(&whole.metadata);
        }
        tally.denials += usize::from(is_denial(&line)?);
        let event = seen(&line)?;
        if !event.stream.starts_with('$') {
            let copy = archived.0.get(&event.position).map(seen).transpose()?;
            tally.unarchived += usize::from(copy.as_ref() != Some(&event));
        }
        events.push(event);
        if events.len() == PART {
            recorder.record(part(node, std::mem::take(&mut events), false));
        }
        Ok(())
    })?;
    recorder.record(part(node, events, true));
    Ok(tally)
}

/// Verifies a data directory, and passes each of its events to `visit`.
fn dump(binary: &Path, data: &Path, mut visit: impl FnMut(Line) -> Result<()>) -> Result<()> {
    let mut child = Command::new(binary)
        .args(["node", "verify", "--dump", "-", "--data"])
        .arg(data)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("annals node verify cannot be started")?;
    let output = child.stdout.take().expect("piped");
    for line in BufReader::new(output).lines() {
        let line: Line = serde_json::from_str(&line?)
            .context("cannot parse the output of annals node verify")?;
        visit(line)?;
    }
    let ended = child.wait_with_output()?;
    ensure!(
        ended.status.success(),
        "annals node verify: {}: {}",
        ended.status,
        String::from_utf8_lossy(&ended.stderr).trim()
    );
    Ok(())
}

fn part(node: NodeNumber, events: Vec<Seen>, complete: bool) -> Record {
    Record::Final(Final {
        node,
        source: Source::Offline,
        events,
        complete,
    })
}

fn decode(content: Option<&String>) -> Result<Vec<u8>> {
    let text = content.context("an event has no content")?;
    Ok(STANDARD.decode(text)?)
}

fn is_denial(line: &Line) -> Result<bool> {
    if &*line.stream != "$audit" {
        return Ok(false);
    }
    let entry: serde_json::Value = serde_json::from_slice(&decode(line.data.as_ref())?)?;
    Ok(entry["decision"] == "denied")
}

fn seen(line: &Line) -> Result<Seen> {
    let data = decode(line.data.as_ref())?;
    let metadata = decode(line.metadata.as_ref())?;
    Ok(comparable(Seen {
        position: line.position,
        stream: line.stream.clone(),
        revision: line.revision,
        id: EventId(line.id.as_u128()),
        digest: annals_workload::seen_digest(&line.r#type, &data, &metadata),
        created: line.created,
        system: line.r#type.starts_with('$'),
    }))
}

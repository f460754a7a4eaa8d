//! Prints what an erasure keeps.

use annals_client::erasures::Kept;
use schemars::JsonSchema;
use serde::Serialize;

/// The number of values of each kind that the text shows.
const SHOWN_MAX: usize = 20;

/// Values that an erasure does not remove, and that may be personal data.
#[derive(Serialize, JsonSchema)]
pub(super) struct ErasureKept {
    /// Distinct values, grouped by kind.
    entries: Vec<KeptEntry>,
    /// Whether further values may be kept, or a value is shortened.
    truncated: bool,
}

/// A value that an erasure keeps.
#[derive(Serialize, JsonSchema)]
struct KeptEntry {
    /// One of stream-name, partition-key, tag, correlation-id, event-type and stream-metadata. Later releases may
    /// add kinds.
    kind: String,
    /// The value; for stream metadata, `stream: key = JSON`.
    value: String,
}

impl ErasureKept {
    pub(super) fn of(kept: &Kept) -> Self {
        let entries = kept.entries.iter().map(|entry| KeptEntry {
            kind: entry.kind.clone(),
            value: entry.value.clone(),
        });
        ErasureKept {
            entries: entries.collect(),
            truncated: kept.truncated,
        }
    }
}

/// Returns a heading, and a line for each kind. They are not escaped yet.
pub(super) fn describe(kept: &Kept) -> Vec<String> {
    let heading = "Kept permanently, with the id, time, size and checksum of each event:";
    let mut lines = vec![heading.to_owned()];
    for (kind, values) in kept.by_kind() {
        let shown = values.len().min(SHOWN_MAX);
        let mut line = format!("  {kind:<15}  {}", values[..shown].join(", "));
        if values.len() > shown {
            line += &format!(", and {} more (see -o json)", values.len() - shown);
        }
        lines.push(line);
    }
    if kept.truncated {
        lines.push("  This list is truncated: further values may be kept.".to_owned());
    }
    lines
}

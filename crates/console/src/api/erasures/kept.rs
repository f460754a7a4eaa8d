//! The section `kept` of a report and of a preview.

use annals_client::erasures::Kept;
use schemars::JsonSchema;
use serde::Serialize;

/// The values that an erasure does not remove, and that may be personal data.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "ErasureKept")]
pub(super) struct ApiKept<'a> {
    /// The distinct values, grouped by kind.
    entries: Vec<ApiKeptEntry<'a>>,
    /// True if further values may be kept, or if a value is shortened.
    truncated: bool,
}

/// A value that an erasure keeps.
#[derive(Serialize, JsonSchema)]
#[serde(rename = "KeptEntry")]
struct ApiKeptEntry<'a> {
    /// One of stream-name, partition-key, tag, correlation-id, event-type and stream-metadata. Later releases may add kinds.
    kind: &'a str,
    /// The value. For stream metadata, it has the form `stream: key = JSON`.
    value: &'a str,
}

impl<'a> ApiKept<'a> {
    pub(super) fn of(kept: &'a Kept) -> Self {
        let entries = kept.entries.iter().map(|entry| ApiKeptEntry {
            kind: &entry.kind,
            value: &entry.value,
        });
        ApiKept {
            entries: entries.collect(),
            truncated: kept.truncated,
        }
    }
}

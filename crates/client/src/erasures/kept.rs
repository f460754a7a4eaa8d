//! What an erasure keeps.

use annals_proto::annals::v1;

/// The values that an erasure does not remove, and that may be personal data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The distinct values, grouped by kind.
    pub entries: Vec<KeptEntry>,
    /// True if further values may be kept, or if a value is shortened.
    pub truncated: bool,
}

/// One value that an erasure keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptEntry {
    /// `stream-name`, `partition-key`, `tag`, `correlation-id`, `event-type` or `stream-metadata`. Later releases
    /// may add kinds.
    pub kind: String,
    /// The value. For stream metadata, it has the form `stream: key = JSON`.
    pub value: String,
}

impl Kept {
    pub(super) fn new(kept: v1::ErasureKept) -> Kept {
        let entries = kept.entries.into_iter().map(|entry| KeptEntry {
            kind: entry.kind,
            value: entry.value,
        });
        Kept {
            entries: entries.collect(),
            truncated: kept.truncated,
        }
    }

    /// Returns each kind with its values.
    pub fn by_kind(&self) -> Vec<(&str, Vec<&str>)> {
        let mut kinds = Vec::new();
        for entries in self.entries.chunk_by(|a, b| a.kind == b.kind) {
            let values = entries.iter().map(|entry| entry.value.as_str());
            kinds.push((entries[0].kind.as_str(), values.collect()));
        }
        kinds
    }
}

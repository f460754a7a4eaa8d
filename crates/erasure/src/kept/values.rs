//! The distinct values that an erasure keeps, within the size of one reply.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use annals_core::StreamName;
use annals_core::erasure::EVENTS_MAX;
use annals_store::Record;

use super::{Kept, KeptEntry, KeptKind};
use crate::derived;

/// The limits of each kind, so that many correlation ids cannot displace a tag. All kinds together stay far below
/// the 4 MiB that clients accept by default.
const VALUES_MAX: usize = 1_000;
const BYTES_MAX: usize = 128 * 1024;

/// The length at which a value is cut off, in bytes. Only stream metadata can be longer.
const VALUE_BYTES_MAX: usize = 4 * 1024;

/// The values of one kind.
#[derive(Default)]
struct Section {
    /// Each value, with the streams in which it was found.
    values: BTreeMap<String, BTreeSet<StreamName>>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Values {
    sections: BTreeMap<KeptKind, Section>,
    /// The listed streams whose metadata has not been read.
    unexamined: VecDeque<StreamName>,
    is_truncated: bool,
}

impl Values {
    /// Adds what the stub of an event keeps. The event may still be intact.
    pub(super) fn add_redacted(&mut self, record: &Record) {
        let stream = stream_of(record);
        self.add_stream(&stream);
        for tag in record.tags() {
            self.add(KeptKind::Tag, tag, &stream);
        }
        if let Some(id) = record.correlation_id() {
            self.add(KeptKind::CorrelationId, &id, &stream);
        }
        self.add(KeptKind::EventType, record.event_type(), &stream);
    }

    /// Adds the name for which a derived event that stays was recorded.
    pub(super) fn add_staying(&mut self, record: &Record) {
        let stream = stream_of(record);
        if !derived::announces_partition(record) {
            self.add_stream(&stream);
        } else if !record.is_reclaimed() {
            let key = String::from_utf8_lossy(record.data_slice());
            self.add(KeptKind::PartitionKey, &key, &stream);
        }
    }

    /// Adds the data of one event of a metastream.
    pub(super) fn add_metadata(&mut self, metastream: &StreamName, data: &[u8]) {
        let Some(stream) = metastream.described() else {
            return;
        };
        let parsed = annals_json::for_each_field(data, |key, json| {
            // Numbers under reserved keys are retention settings and deletions.
            if !key.starts_with('$') || json.parse::<i64>().is_err() {
                let value = format!("{stream}: {key} = {json}");
                self.add(KeptKind::StreamMetadata, &value, metastream);
            }
        });

        // The server ignores metadata that is not a JSON object, but keeps it.
        if parsed.is_err() && !data.is_empty() {
            let value = format!("{stream}: {}", String::from_utf8_lossy(data));
            self.add(KeptKind::StreamMetadata, &value, metastream);
        }
    }

    /// Returns each listed stream once.
    pub(super) fn next_unexamined_stream(&mut self) -> Option<StreamName> {
        self.unexamined.pop_front()
    }

    pub(super) fn mark_truncated(&mut self) {
        self.is_truncated = true;
    }

    pub(super) fn into_kept(self) -> Kept {
        let mut entries = Vec::new();
        for (kind, section) in self.sections {
            for (value, streams) in section.values {
                entries.push(KeptEntry {
                    kind,
                    value,
                    streams: streams.into_iter().collect(),
                });
            }
        }
        Kept {
            entries,
            is_truncated: self.is_truncated,
        }
    }

    fn add_stream(&mut self, stream: &StreamName) {
        if self.add(KeptKind::StreamName, stream.as_str(), stream) && !stream.is_metastream() {
            self.unexamined.push_back(stream.clone());
        }
    }

    /// Adds a value that was found in a stream. Returns true if that has made a new entry.
    fn add(&mut self, kind: KeptKind, value: &str, stream: &StreamName) -> bool {
        let mut end = value.len().min(VALUE_BYTES_MAX);
        while !value.is_char_boundary(end) {
            end -= 1;
        }
        self.is_truncated |= end < value.len();
        let value = &value[..end];

        let section = self.sections.entry(kind).or_default();
        if let Some(streams) = section.values.get_mut(value) {
            if streams.len() < EVENTS_MAX {
                streams.insert(stream.clone());
            }
            return false;
        }
        if section.values.len() == VALUES_MAX || section.bytes + value.len() > BYTES_MAX {
            self.is_truncated = true;
            return false;
        }
        section.bytes += value.len();
        let streams = BTreeSet::from([stream.clone()]);
        section.values.insert(value.to_owned(), streams);
        true
    }
}

/// Returns a copy of the name, which does not keep the record in memory.
fn stream_of(record: &Record) -> StreamName {
    StreamName::new(record.stream().to_owned()).expect("a copy of a valid name")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> StreamName {
        StreamName::new(text.to_owned()).expect("a valid name")
    }

    fn metadata(revisions: &[&str]) -> Kept {
        let mut values = Values::default();
        for data in revisions {
            values.add_metadata(&name("$$user-1"), data.as_bytes());
        }
        values.into_kept()
    }

    #[test]
    fn a_value_is_listed_once_with_all_its_streams() {
        let mut values = Values::default();
        for stream in ["user-1", "cart-1", "user-1"] {
            values.add(KeptKind::Tag, "email:ada", &name(stream));
        }
        let entry = KeptEntry {
            kind: KeptKind::Tag,
            value: "email:ada".to_owned(),
            streams: vec![name("cart-1"), name("user-1")],
        };
        let kept = values.into_kept();
        assert_eq!(kept.entries, [entry]);
        assert!(!kept.is_truncated);
    }

    #[test]
    fn every_revision_of_stream_metadata_is_listed_without_its_retention() {
        let kept = metadata(&[
            r#"{"owner":"Ada","$maxCount":5}"#,
            r#"{"owner":"Ada","$acl":{"$r":"ada"},"phone":4711}"#,
            r#"{"$tb":9223372036854775807}"#,
            "not JSON",
        ]);
        let listed = Vec::from_iter(kept.entries.iter().map(|entry| entry.value.as_str()));
        let expected = [
            r#"user-1: $acl = {"$r":"ada"}"#,
            "user-1: not JSON",
            r#"user-1: owner = "Ada""#,
            "user-1: phone = 4711",
        ];
        assert_eq!(listed, expected);
        assert!(!kept.is_truncated);
    }

    #[test]
    fn a_shortened_value_truncates_the_list() {
        let long = format!(r#"{{"note":"{}"}}"#, "é".repeat(VALUE_BYTES_MAX));
        let kept = metadata(&[&long]);
        assert!(kept.entries[0].value.len() <= VALUE_BYTES_MAX);
        assert!(kept.is_truncated);
    }

    #[test]
    fn too_many_values_truncate_the_list_but_displace_no_other_kind() {
        let mut values = Values::default();
        let stream = name("user-1");
        for number in 0..=VALUES_MAX {
            values.add(KeptKind::CorrelationId, &number.to_string(), &stream);
        }
        values.add(KeptKind::Tag, "email:ada", &stream);
        let kept = values.into_kept();
        assert_eq!(kept.entries.len(), VALUES_MAX + 1);
        assert_eq!(kept.entries[0].value, "email:ada");
        assert!(kept.is_truncated);
    }
}

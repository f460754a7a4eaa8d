//! The model: what the documentation says that a node holds, in the simplest form.
//!
//! The model is one vector of events. Every query is a search of it, so there is no head,
//! index or cache that could be wrong in the same way as the product's. It uses no crate of the product.
//!
//! It has the events of applications, their metadata and their snapshots. It knows their order, but not
//! their positions, because a node writes system events between them.

mod erasure;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

pub(crate) use self::erasure::{Erasure, Hold, Subject};
use super::projections::{Folded, Projection};

/// The revision of a tombstone, and the `$tb` of a soft-deleted stream.
pub(crate) const DELETED: u64 = i64::MAX as u64;
pub(crate) const LINK: &str = "$>";
pub(crate) const SNAPSHOT_PREFIX: &str = "$snapshot-state@";
/// The name of the timer that is never due.
pub(crate) const PENDING_TIMER: &str = "pending";

/// The schema of the type `Added`. It rejects some amounts, but none of a timer that stays pending.
pub(crate) const SCHEMA: &str = r#"{"properties": {"amount": {"not": {"multipleOf": 5}}}}"#;

/// An event as a client sends it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Draft {
    /// 0 for events that the node makes, whose ids the model does not know.
    pub(crate) id: u64,
    pub(crate) event_type: String,
    /// JSON, or the text of a link.
    pub(crate) data: Value,
    /// A JSON object.
    pub(crate) metadata: Value,
}

impl Draft {
    /// An event without id and metadata.
    pub(crate) fn new(event_type: &str, data: Value) -> Draft {
        Draft {
            id: 0,
            event_type: event_type.to_owned(),
            data,
            metadata: json!({}),
        }
    }

    /// The revision and the stream to which it leads, if it is a link.
    fn target(&self) -> Option<(u64, &str)> {
        if self.event_type != LINK {
            return None;
        }
        let (revision, stream) = self.data.as_str()?.split_once('@')?;
        Some((revision.parse().ok()?, stream))
    }
}

/// An event of the log.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Event {
    pub(crate) stream: String,
    pub(crate) revision: u64,
    pub(crate) draft: Draft,
    /// For an event of the initial history: its day in January 2020. Any `$maxAge` of the test hides it.
    pub(crate) day: Option<usize>,
    /// True once a scavenge or an erasure has removed it.
    pub(crate) is_reclaimed: bool,
    /// True once an erasure has removed it, even after a scavenge.
    pub(crate) is_redacted: bool,
    /// For an emitted event: the index in the log of the event that caused it.
    pub(crate) cause: Option<usize>,
}

impl Event {
    /// The stream that this event deletes, softly or for ever.
    pub(crate) fn deleted_stream(&self) -> Option<&str> {
        if self.revision == DELETED {
            return Some(&self.stream);
        }
        self.stream
            .strip_prefix("$$")
            .filter(|_| self.draft.data["$tb"] == DELETED)
    }

    /// The last revision that this snapshot covers.
    pub(crate) fn through(&self) -> Option<u64> {
        self.draft.metadata["$through"].as_u64()
    }
}

/// The events of an append that go to one stream.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) stream: String,
    /// The last revision that the stream must have. `None`: no check.
    pub(crate) expected: Option<u64>,
    pub(crate) events: Vec<Draft>,
}

/// The answer to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Accepted,
    /// A wrong expected revision, a deleted stream, a legal hold, or a snapshot after an erasure.
    Rejected,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    pub(crate) log: Vec<Event>,
    pub(crate) projections: BTreeMap<Projection, Folded>,
    /// The accepted erasures, oldest first.
    pub(crate) erasures: Vec<Erasure>,
    /// The number of events that each stream had when it was last erased as a whole.
    pub(crate) erased_lengths: BTreeMap<&'static str, u64>,
    /// The legal holds that are in force, oldest first.
    pub(crate) holds: Vec<Hold>,
    /// The streams with a pending timer.
    pub(crate) timers: BTreeSet<&'static str>,
    /// True while [`SCHEMA`] is enforced.
    pub(crate) has_schema: bool,
}

/// The stream that a metastream describes or that a snapshot stream covers; otherwise the stream itself.
fn owner(stream: &str) -> &str {
    stream
        .strip_prefix("$$")
        .or(stream.strip_prefix(SNAPSHOT_PREFIX))
        .unwrap_or(stream)
}

// Questions about streams.
impl Model {
    /// All events of a stream but its tombstone, including hidden and reclaimed ones.
    pub(crate) fn events<'m>(&'m self, stream: &str) -> impl Iterator<Item = &'m Event> {
        self.log
            .iter()
            .filter(move |event| event.stream == stream && event.revision != DELETED)
    }

    pub(crate) fn next_revision(&self, stream: &str) -> u64 {
        self.events(stream).count() as u64
    }

    /// The metadata of a stream; `Null` if it never had any.
    fn metadata(&self, stream: &str) -> Value {
        self.events(&format!("$${stream}"))
            .last()
            .map_or(Value::Null, |event| event.draft.data.clone())
    }

    pub(crate) fn is_tombstoned(&self, stream: &str) -> bool {
        self.log
            .iter()
            .any(|event| event.stream == owner(stream) && event.revision == DELETED)
    }

    pub(crate) fn is_soft_deleted(&self, stream: &str) -> bool {
        self.metadata(stream)["$tb"] == DELETED
    }

    /// True if that many unrelated events would push one of the stream's own out of its `$maxCount`.
    pub(crate) fn would_exceed_max_count(&self, stream: &str, added: u64) -> bool {
        let Some(max_count) = self.metadata(stream)["$maxCount"].as_u64() else {
            return false;
        };
        let first_visible = self.events(stream).find(|event| {
            let has_placeholder = event.is_redacted && !self.is_hidden(event);
            self.is_visible(event) || has_placeholder
        });
        let length = self.next_revision(stream) + added;
        first_visible.is_some_and(|first| length > first.revision + max_count)
    }

    /// The first revision that `$tb`, `$maxCount` and the erasure of the stream leave.
    fn first_kept(&self, stream: &str) -> u64 {
        let metadata = self.metadata(stream);
        let by_count = metadata["$maxCount"]
            .as_u64()
            .map(|count| self.next_revision(stream).saturating_sub(count));
        let by_truncation = metadata["$tb"].as_u64();
        let by_erasure = self.erased_lengths.get(stream).copied();
        by_count.max(by_truncation).max(by_erasure).unwrap_or(0)
    }

    /// The snapshot of a stream that reaches furthest; the later one of two that reach equally far.
    pub(crate) fn furthest_snapshot(&self, stream: &str) -> Option<&Event> {
        self.events(&format!("{SNAPSHOT_PREFIX}{stream}"))
            .max_by_key(|snapshot| snapshot.through())
    }

    /// True if deletion, truncation, age or a replacement hides an event. A scavenge reclaims exactly those.
    pub(crate) fn is_hidden(&self, event: &Event) -> bool {
        let stream = &event.stream;
        if self.is_tombstoned(stream) {
            return true;
        }
        if stream.starts_with("$$") {
            return event.revision + 1 < self.next_revision(stream);
        }
        if let Some(covered) = stream.strip_prefix(SNAPSHOT_PREFIX) {
            // A snapshot ends when its stream keeps no event that was written before it.
            let mut earlier = self.log.iter().take_while(|other| *other != event);
            let keeps_earlier =
                earlier.any(|other| other.stream == covered && self.is_retained(other));
            let is_outlived = self.next_revision(covered) > 0 && !keeps_earlier;
            return is_outlived || self.furthest_snapshot(covered) != Some(event);
        }
        !self.is_retained(event)
    }

    /// True if an event is neither truncated nor expired.
    fn is_retained(&self, event: &Event) -> bool {
        let has_expired = event.day.is_some() && self.metadata(&event.stream)["$maxAge"].is_u64();
        !has_expired && event.revision >= self.first_kept(&event.stream)
    }

    /// True if readers of its stream see an event.
    pub(crate) fn is_visible(&self, event: &Event) -> bool {
        !event.is_reclaimed && !self.is_hidden(event) && !self.is_stale_snapshot(&event.stream)
    }

    pub(crate) fn violates_schema(&self, draft: &Draft) -> bool {
        self.has_schema && draft.event_type == "Added" && draft.id.is_multiple_of(5)
    }

    /// True if an append would succeed without writing anything.
    pub(crate) fn is_retry(&self, parts: &[Part]) -> bool {
        let mut after = self.clone();
        after.append(parts) == Outcome::Accepted && after.log.len() == self.log.len()
    }

    /// True for a link to an event that does not exist yet, which only an administrator may append.
    pub(crate) fn is_dangling(&self, draft: &Draft) -> bool {
        let Some((revision, stream)) = draft.target() else {
            return false;
        };
        revision >= self.next_revision(stream) && !self.is_tombstoned(stream)
    }

    /// True if the latest event with one of these ids is redacted, or reclaimed in a stream with an erasure.
    pub(crate) fn may_repeat_erased_event(&self, part: &Part) -> bool {
        let mut erasures = self.erasures.iter();
        let has_erasure = erasures.any(|erasure| erasure.stream == part.stream);
        part.events.iter().any(|draft| {
            let events = self.events(&part.stream);
            let latest = events.filter(|event| event.draft.id == draft.id).last();
            latest.is_some_and(|event| event.is_redacted || (has_erasure && event.is_reclaimed))
        })
    }

    /// The number of events that the log had at noon of a day in January 2020.
    pub(crate) fn log_len_on(&self, day: usize) -> usize {
        let is_earlier = |event: &&Event| event.day.is_some_and(|own| own <= day);
        self.log.iter().take_while(is_earlier).count()
    }

    /// The event that readers get for this one if they resolve links.
    pub(crate) fn resolve<'m>(&'m self, event: &'m Event) -> Option<&'m Event> {
        if event.draft.event_type != LINK {
            return Some(event).filter(|event| self.is_visible(event));
        }
        let (revision, stream) = event.draft.target()?;
        let target = self
            .events(stream)
            .find(|target| target.revision == revision)?;
        Some(target).filter(|target| self.is_visible(target))
    }
}

// Changes.
impl Model {
    pub(crate) fn push(&mut self, stream: &str, draft: Draft) {
        let revision = self.next_revision(stream);
        self.log.push(Event {
            stream: stream.to_owned(),
            revision,
            draft,
            day: None,
            is_reclaimed: false,
            is_redacted: false,
            cause: None,
        });
    }

    fn push_metadata(&mut self, stream: &str, metadata: Value) {
        self.push(&format!("$${stream}"), Draft::new("$metadata", metadata));
    }

    /// Appends to one or more streams, all or nothing.
    pub(crate) fn append(&mut self, parts: &[Part]) -> Outcome {
        for part in parts {
            let last = self.next_revision(&part.stream).checked_sub(1);
            if self.is_tombstoned(&part.stream)
                || self.is_stale_snapshot(&part.stream)
                || (part.expected.is_some() && part.expected != last)
            {
                return Outcome::Rejected;
            }
        }
        let first = &parts[0];
        let is_stored = |draft: &Draft| {
            let mut events = self.events(&first.stream);
            events.any(|event| event.draft.id == draft.id)
        };
        if is_stored(&first.events[0]) {
            // An export omits reclaimed events, so an import can bring only a part of an append.
            return if first.events.iter().all(is_stored) {
                Outcome::Accepted
            } else {
                Outcome::Rejected
            };
        }

        let mut written: Vec<(&Part, u64)> = parts
            .iter()
            .map(|part| (part, self.next_revision(&part.stream)))
            .collect();
        for part in parts {
            for draft in &part.events {
                self.push(&part.stream, draft.clone());
            }
        }

        // An append recreates a soft-deleted stream, from its first new event on. The node writes that metadata
        // in the order in which the request names the streams, and a request begins with its checks.
        written.sort_by_key(|(part, _)| part.expected.is_none());
        for (part, first_revision) in written {
            if self.is_soft_deleted(&part.stream) {
                self.push_metadata(&part.stream, json!({ "$tb": first_revision }));
            }
        }
        Outcome::Accepted
    }

    pub(crate) fn set_metadata(&mut self, stream: &str, mut metadata: Value) -> Outcome {
        if self.is_tombstoned(stream) || self.forbids_metadata(stream, &metadata) {
            return Outcome::Rejected;
        }
        let was_deleted = self.is_soft_deleted(stream);
        self.push_metadata(stream, metadata.clone());
        if was_deleted {
            metadata["$tb"] = self.next_revision(stream).into();
            self.push_metadata(stream, metadata);
        }
        Outcome::Accepted
    }

    pub(crate) fn delete(&mut self, stream: &str) -> Outcome {
        let exists = self.next_revision(stream) > 0 || !self.metadata(stream).is_null();
        let metadata = json!({ "$tb": DELETED });
        if !exists || self.is_tombstoned(stream) || self.forbids_metadata(stream, &metadata) {
            return Outcome::Rejected;
        }
        self.push_metadata(stream, metadata);
        Outcome::Accepted
    }

    pub(crate) fn tombstone(&mut self, stream: &str) -> Outcome {
        if self.is_tombstoned(stream) || self.is_immutable(stream) {
            return Outcome::Rejected;
        }
        let draft = Draft::new("$streamDeleted", Value::Null);
        self.log.push(Event {
            stream: stream.to_owned(),
            revision: DELETED,
            draft,
            day: None,
            is_reclaimed: false,
            is_redacted: false,
            cause: None,
        });
        Outcome::Accepted
    }

    pub(crate) fn scavenge(&mut self) {
        let before = self.clone();
        for event in &mut self.log {
            let is_kept = event.revision == DELETED || before.is_held(&event.stream);
            event.is_reclaimed |= !is_kept && before.is_hidden(event);
        }
    }

    /// The result of an export and an import into an empty node. Projections, erasures, holds and schemas
    /// stay behind. Redacted events become placeholders, and scavenged ones become stubs of an unknown type.
    pub(crate) fn exported_and_imported(&self) -> Model {
        let mut imported = Model {
            timers: self.timers.clone(),
            ..Model::default()
        };
        for event in &self.log {
            let is_of_application = !event.stream.starts_with('$');
            let has_placeholder = event.is_redacted && is_of_application;
            if event.is_reclaimed && !has_placeholder {
                // In place of a stream's last event, the export has a line with its revision.
                let len = self.next_revision(&event.stream);
                let is_last = event.revision + 1 == len && !self.is_tombstoned(&event.stream);
                if is_of_application && is_last {
                    imported.fill_with_stubs(&event.stream, len);
                }
                continue;
            }

            let mut event = event.clone();
            event.cause = None;
            if event.is_redacted {
                event.draft.event_type = "$erased".to_owned();
                event.draft.data = json!({});
                event.draft.metadata = json!({});
            }
            if let Some(through) = event.through()
                && through >= imported.next_revision(owner(&event.stream))
            {
                event.draft.metadata = json!({});
            }
            if event.revision != DELETED {
                imported.fill_with_stubs(&event.stream, event.revision);
            }
            imported.log.push(event);
        }
        imported
    }

    /// Adds stubs to a stream until it has `len` events. Each has the time of the event before it.
    fn fill_with_stubs(&mut self, stream: &str, len: u64) {
        for revision in self.next_revision(stream)..len {
            let day = self.log.last().map_or(Some(0), |event| event.day);
            self.log.push(Event {
                stream: stream.to_owned(),
                revision,
                draft: Draft::new("$scavenged", json!({})),
                day,
                is_reclaimed: true,
                is_redacted: false,
                cause: None,
            });
        }
    }

    /// The result of restoring a backup of this model to the point at which the model was `earlier`.
    /// Events that were reclaimed since then do not come back, and later erasures are applied again.
    pub(crate) fn restored_to(&self, earlier: &Model) -> Model {
        assert_eq!(self.holds, earlier.holds, "no hold has changed since");
        let mut restored = Model {
            log: self.log[..earlier.log.len()].to_vec(),
            ..earlier.clone()
        };
        for erasure in &self.erasures[earlier.erasures.len()..] {
            // It is rejected if the restored log has none of its events.
            restored.erase(erasure.clone());
        }
        restored
    }
}

//! Recognizes the events that were derived from erased ones.
//!
//! A derived event never precedes the atomic write of its cause. So one pass in log order finds all of them,
//! however long the chain, if each one that is found is added to the [`Causes`].

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use annals_core::conventions::Conventions;
use annals_core::erasure::{CopyKind, RedactedEvent};
use annals_core::system_streams::metadata_keys::DERIVED_FROM;
use annals_core::system_streams::names;
use annals_core::{EventId, EventType, Position, Revision, projection, snapshot};
use annals_reading::link_target;
use annals_reading::metadata::custom_metadata;
use annals_store::{Author, Record};
use memchr::memmem::Finder;
use serde::Deserialize;
use uuid::Uuid;

/// The start of the types of the steps of the toolkit's process managers.
const PROCESS_STEP_PREFIX: &[u8] = b"es.Step.";

/// The ends of the names of the system streams that hold dead letters.
const DEAD_LETTER_SUFFIXES: [&str; 2] = ["-parked", "-failed"];

/// The types of the events in result streams.
const RESULT_TYPES: [&str; 2] = ["Result", "ResultRemoved"];

/// The lengths of a UUID with and without hyphens.
const UUID_LENGTHS: [usize; 2] = [36, 32];

/// The maximum distance from one of [`CAUSE_KEYS`] to the id that follows it, in bytes other than whitespace.
const CAUSATION_GAP_MAX: usize = 24;

static DERIVED_FROM_KEY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(DERIVED_FROM));

/// JSON can spell any character of a key or an id with this escape.
static UNICODE_ESCAPE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\\u"));

/// Match `$causationId` and the spellings of other frameworks, such as `CausationId` and `causation_id`,
/// and the `$causedBy` of an emitted event that was imported from another cluster.
static CAUSE_KEYS: LazyLock<[Finder<'static>; 2]> =
    LazyLock::new(|| [Finder::new("ausation"), Finder::new("ausedBy")]);

/// The relation of an event to the erased ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// It is a copy of this kind, and must be redacted.
    Copy(CopyKind),
    /// An application wrote it, and it may repeat erased content. Only an operator can decide that.
    Suspect,
}

/// The metadata of a consumer group's dead letter for a link.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeadLetter {
    delivered_as: String,
}

/// The data of a step of one of the toolkit's process managers.
#[derive(Deserialize)]
struct ProcessStep {
    /// The position of the event to which it reacted.
    input: u64,
}

/// The erased events of one stream.
#[derive(Debug)]
struct ErasedInStream {
    revisions: HashSet<u64>,
    /// Whatever was derived from the stream up to this position has none of them.
    clean_through: Position,
    /// What is derived from the stream after this position has none of them. `None` while they still
    /// have to be redacted.
    redacted_at: Option<Position>,
}

/// The links to erased events. A link has no content and is not redacted, but whoever resolves it receives
/// the content under the link's position and stream.
#[derive(Debug, Default)]
pub(crate) struct Links {
    positions: HashSet<u64>,
    /// The position of the first such link in each stream that has one.
    first_in_stream: HashMap<String, Position>,
}

impl Links {
    /// True if a record that was derived from a whole stream may have resolved one of these links.
    fn may_be_resolved_in(&self, stream: &str, record: &Record) -> bool {
        let first = self.first_in_stream.get(stream);
        first.is_some_and(|first| *first < record.position())
    }
}

/// The erased events whose derived events are sought.
#[derive(Debug, Default)]
pub(crate) struct Causes {
    positions: HashSet<u64>,
    ids: HashSet<Uuid>,
    streams: HashMap<String, ErasedInStream>,
    /// The links to these events, and to those of earlier scans.
    pub(crate) links: Links,
    conventions: Conventions,
}

impl Causes {
    /// Returns an empty set for a log with these naming conventions.
    pub(crate) fn new(conventions: Conventions) -> Causes {
        Causes {
            conventions,
            ..Causes::default()
        }
    }

    /// Notes a record if it is a link to one of these events.
    pub(crate) fn add_if_link(&mut self, record: &Record) {
        let is_link = record.event_type_slice() == EventType::LINK.as_bytes();
        if !is_link || !self.is_erased(record.data_slice()) {
            return;
        }
        let position = record.position();
        self.links.positions.insert(position.get());
        let first = self
            .links
            .first_in_stream
            .entry(record.stream().to_owned())
            .or_insert(position);
        *first = position.min(*first);
    }

    /// Adds an event. `before_write` is the last position before its atomic write, which may also
    /// contain a snapshot or a view. `redacted_at` is the position of the latest redaction in its stream,
    /// or `None` if the event is not redacted yet.
    pub(crate) fn add(
        &mut self,
        event: &RedactedEvent,
        before_write: Position,
        redacted_at: Option<Position>,
    ) {
        self.positions.insert(event.position);
        self.ids.insert(event.id);
        let erased = self
            .streams
            .entry(event.stream.clone())
            .or_insert_with(|| ErasedInStream {
                revisions: HashSet::new(),
                clean_through: before_write,
                redacted_at,
            });
        erased.revisions.insert(event.revision);
        erased.clean_through = erased.clean_through.min(before_write);
        if redacted_at.is_none() {
            erased.redacted_at = None;
        }
    }

    /// Returns how a record or stub relates to these events, if it does.
    pub(crate) fn relation_of(&self, record: &Record) -> Option<Relation> {
        if record.stream_slice().starts_with(b"$")
            && let Some(kind) = self.copy_in_system_stream(record)
        {
            return Some(Relation::Copy(kind));
        }
        match record.marks().author {
            Author::Projection => self.copy_by_projection(record).map(Relation::Copy),
            Author::Caller | Author::Import => self.relation_of_application_event(record),
        }
    }

    fn copy_in_system_stream(&self, record: &Record) -> Option<CopyKind> {
        // A snapshot is a copy even as a stub, whose file may not be rewritten yet.
        if let Some(covered) = record.stream_name().snapshot_of() {
            let covered = covered.as_str();
            let may_include =
                self.may_include(covered, record) || self.links.may_be_resolved_in(covered, record);
            let is_copy = may_include && record.revision() != Revision::TOMBSTONE;
            return is_copy.then_some(CopyKind::Snapshots);
        }

        // The reason of a dead letter may quote the event.
        let stream = record.stream();
        if !DEAD_LETTER_SUFFIXES.iter().any(|end| stream.ends_with(end)) {
            return None;
        }
        // If a consumer group delivered a link, the data names the link's target.
        let link = annals_json::from_slice::<DeadLetter>(record.metadata_slice());
        let is_copy = self.is_erased(record.data_slice())
            || link.is_ok_and(|link| self.is_erased(link.delivered_as.as_bytes()));
        is_copy.then_some(CopyKind::ParkedEvents)
    }

    /// True if a reference of the form `revision@stream` names an erased event.
    fn is_erased(&self, reference: &[u8]) -> bool {
        let Some((revision, stream)) = link_target(reference) else {
            return false;
        };
        let erased = self.streams.get(stream.as_str());
        erased.is_some_and(|erased| erased.revisions.contains(&revision.get()))
    }

    /// The id of an emitted event names its cause, and a stub keeps the id. So a chain is followed
    /// through events that were scavenged, and after its projection was deleted.
    fn copy_by_projection(&self, record: &Record) -> Option<CopyKind> {
        let cause = projection::claimed_cause(record.id())?.get();
        if !self.positions.contains(&cause) && !self.links.positions.contains(&cause) {
            return None;
        }
        Some(kind_of(&describe(record)))
    }

    fn relation_of_application_event(&self, record: &Record) -> Option<Relation> {
        let metadata = record.metadata_slice();
        let has_escapes = UNICODE_ESCAPE.find(metadata).is_some();
        if has_escapes || DERIVED_FROM_KEY.find(metadata).is_some() {
            // An append to several streams stores its metadata as Protobuf.
            let sources = derived_from(&custom_metadata(record));
            if sources.iter().any(|name| self.may_include(name, record)) {
                return Some(Relation::Copy(CopyKind::DerivedEvents));
            }
            if sources
                .iter()
                .any(|name| self.may_include_indirectly(name, record))
            {
                return Some(Relation::Suspect);
            }
        }
        let is_suspect = self.is_process_step(record)
            || self.names_cause(metadata)
            || (has_escapes && self.names_cause(&annals_json::without_unicode_escapes(metadata)));
        is_suspect.then_some(Relation::Suspect)
    }

    /// True if a record that was derived from a whole stream may include one of its erased events.
    fn may_include(&self, stream: &str, record: &Record) -> bool {
        self.streams.get(stream).is_some_and(|erased| {
            let position = record.position();
            let is_before_redaction = erased.redacted_at.is_none_or(|at| position < at);
            erased.clean_through < position && is_before_redaction
        })
    }

    /// True if a record that was derived from a stream with links, an index or the whole log may include
    /// an erased event. It covers many entities, so it is not redacted automatically.
    fn may_include_indirectly(&self, source: &str, record: &Record) -> bool {
        if !source.starts_with('$') {
            return self.links.may_be_resolved_in(source, record);
        }
        let category = source.strip_prefix(names::CATEGORY);
        let rule = self.conventions.category();
        self.streams.keys().any(|stream| {
            let is_in_source = category.is_none() || category == rule.category_of(stream);
            is_in_source && self.may_include(stream, record)
        })
    }

    /// True if a process manager wrote the record in reaction to an erased event. It is the only copy of
    /// that process's state, so it is not redacted automatically.
    fn is_process_step(&self, record: &Record) -> bool {
        record.event_type_slice().starts_with(PROCESS_STEP_PREFIX)
            && annals_json::from_slice::<ProcessStep>(record.data_slice())
                .is_ok_and(|step| self.positions.contains(&step.input))
    }

    /// True if the metadata names an erased event as its cause. The bytes are searched and not parsed,
    /// which covers JSON and Protobuf alike.
    fn names_cause(&self, metadata: &[u8]) -> bool {
        let mut keys = CAUSE_KEYS.iter().flat_map(|key| key.find_iter(metadata));
        if keys.any(|key_at| self.has_erased_id_near_start(&metadata[key_at..])) {
            return true;
        }

        // The key of the log can have any spelling and any length.
        let Some(key) = self.conventions.custom_causation_key() else {
            return false;
        };
        let mut keys = memchr::memmem::find_iter(metadata, key.as_bytes());
        keys.any(|key_at| self.has_erased_id_near_start(&metadata[key_at + key.len()..]))
    }

    fn has_erased_id_near_start(&self, bytes: &[u8]) -> bool {
        let starts = (0..bytes.len()).filter(|start| !bytes[*start].is_ascii_whitespace());
        for start in starts.take(CAUSATION_GAP_MAX) {
            for length in UUID_LENGTHS {
                let candidate = bytes.get(start..start + length).unwrap_or_default();
                // Most candidates are rejected at their first byte, without parsing.
                if candidate.first().is_some_and(u8::is_ascii_hexdigit)
                    && Uuid::try_parse_ascii(candidate).is_ok_and(|id| self.ids.contains(&id))
                {
                    return true;
                }
            }
        }
        false
    }
}

/// Returns the row of the report that covers a derived event. It depends only on what a stub keeps, so a
/// job that starts again counts as its predecessor did.
pub(crate) fn kind_of(event: &RedactedEvent) -> CopyKind {
    let stream = event.stream.as_str();
    let is_system = stream.starts_with('$');
    if stream.starts_with(snapshot::PREFIX) {
        CopyKind::Snapshots
    } else if is_system && DEAD_LETTER_SUFFIXES.iter().any(|end| stream.ends_with(end)) {
        CopyKind::ParkedEvents
    } else if is_system || RESULT_TYPES.contains(&event.event_type.as_str()) {
        CopyKind::ResultStreams
    } else if EventId::new(event.id)
        .and_then(projection::claimed_cause)
        .is_some_and(|cause| cause.get() < event.position)
    {
        CopyKind::EmittedEvents
    } else {
        CopyKind::DerivedEvents
    }
}

/// Returns the parts of a record that its stub keeps.
pub(crate) fn describe(record: &Record) -> RedactedEvent {
    RedactedEvent {
        stream: record.stream().to_owned(),
        revision: record.revision().get(),
        position: record.position().get(),
        id: record.id().uuid(),
        event_type: record.event_type().to_owned(),
    }
}

/// Returns the streams that [`DERIVED_FROM`] names in JSON metadata. The key may be repeated.
fn derived_from(metadata: &[u8]) -> Vec<String> {
    let mut names = Vec::new();
    annals_json::salvage_each(metadata, DERIVED_FROM, |sources| {
        match annals_json::from_str::<String>(sources) {
            // Some clients of protocol v2 can write a list only as JSON in a string. A name can look the same.
            Ok(text) => {
                names.extend(strings_in(&text));
                names.push(text);
            }
            Err(_) => names.extend(strings_in(sources)),
        }
    });
    names
}

/// Returns the strings in a JSON list. One invalid item does not hide the others.
fn strings_in(list: &str) -> Vec<String> {
    let mut names = Vec::new();
    let add_if_string = |json| names.extend(annals_json::from_str::<String>(json).ok());
    let _ = annals_json::for_each_element(list, add_if_string);
    names
}

#[cfg(test)]
mod tests;

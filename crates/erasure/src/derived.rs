//! Recognizes the events that Annals has derived from erased ones.
//!
//! Only the names of system streams and the ids that the server has assigned count. Nothing that an application
//! writes into an event makes that event a copy.
//!
//! A derived event never precedes the atomic write of its cause. So one pass in log order finds all of them,
//! however long the chain, if each one that is found is added to the [`Causes`].

use std::collections::{HashMap, HashSet};

use annals_core::erasure::{CopyKind, RedactedEvent};
use annals_core::system_streams::metadata_keys::COMMIT_POSITION;
use annals_core::{EventId, EventType, Position, Revision, projection, snapshot, timer};
use annals_reading::link_target;
use annals_store::{Author, Record};
use serde::Deserialize;
use uuid::Uuid;

/// The ends of the names of the system streams that hold dead letters.
const DEAD_LETTER_SUFFIXES: [&str; 2] = ["-parked", "-failed"];

/// What an erasure does with an event that was derived from an erased one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is a copy of this kind, and must be redacted.
    Redact(CopyKind),
    /// A projection has emitted it. It belongs to the application, and is only listed.
    Keep,
}

/// The metadata of a consumer group's dead letter for a link.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeadLetter {
    delivered_as: String,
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
struct Links {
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

/// What one scan passes on to the next.
#[derive(Debug, Default)]
pub(crate) struct Carried {
    /// The links to erased events. A projection may resolve one until it is fenced.
    links: Links,
    /// The positions of the emitted events that are kept, and of all that projections have written for those.
    kept: HashSet<u64>,
}

/// The erased events whose derived events are sought.
#[derive(Debug, Default)]
pub(crate) struct Causes {
    positions: HashSet<u64>,
    streams: HashMap<String, ErasedInStream>,
    /// The ids of the events that the timers among them fire, each with its target streams.
    fired: HashMap<Uuid, HashSet<String>>,
    /// What this scan and the earlier ones have found.
    pub(crate) carried: Carried,
}

impl Causes {
    /// Decides on the next record of the log. A record that must be redacted becomes a cause. `redacts_emitted` is
    /// true if an emitted event in the stream of this record may be redacted.
    pub(crate) fn examine(&mut self, record: &Record, redacts_emitted: bool) -> Option<Verdict> {
        self.add_if_link(record);
        let position = record.position();
        let kind = self.kind_of_copy(record);
        if let Some(kind) = kind
            && (redacts_emitted || kind != CopyKind::EmittedEvents)
        {
            self.add(&describe(record), position, None);
            return Some(Verdict::Redact(kind));
        }

        // Nothing that follows from a kept event is redacted, but the emitted events among it are listed too.
        let kept = &mut self.carried.kept;
        let follows_kept = cause_of(record).is_some_and(|cause| kept.contains(&cause));
        if (kind.is_none() && !follows_kept) || self.positions.contains(&position.get()) {
            return None;
        }
        kept.insert(position.get());
        is_emitted(&describe(record)).then_some(Verdict::Keep)
    }

    /// True if a record has a partition key that a script may have computed from one of these events.
    pub(crate) fn has_derived_key(&self, record: &Record) -> bool {
        if !announces_partition(record) {
            return false;
        }
        let Some(cause) = annals_json::field::<u64>(record.metadata_slice(), COMMIT_POSITION)
        else {
            return false;
        };
        if !self.positions.contains(&cause) && !self.carried.links.positions.contains(&cause) {
            return false;
        }

        // The name of a stream is reported as such.
        let key = String::from_utf8_lossy(record.data_slice());
        !self.streams.contains_key(&*key)
    }

    /// Notes a record if it is a link to one of these events.
    fn add_if_link(&mut self, record: &Record) {
        let is_link = record.event_type_slice() == EventType::LINK.as_bytes();
        if !is_link || !self.is_erased(record.data_slice()) {
            return;
        }
        let position = record.position();
        self.carried.links.positions.insert(position.get());
        let first = self
            .carried
            .links
            .first_in_stream
            .entry(record.stream().to_owned())
            .or_insert(position);
        *first = position.min(*first);
    }

    /// Adds an event. `before_write` is the last position before its atomic write, which may also
    /// contain a snapshot. `redacted_at` is the position of the latest redaction in its stream,
    /// or `None` if the event is not redacted yet.
    pub(crate) fn add(
        &mut self,
        event: &RedactedEvent,
        before_write: Position,
        redacted_at: Option<Position>,
    ) {
        self.positions.insert(event.position);
        if let Some((target, name)) = timer::split(&event.stream)
            && let Some(set_id) = EventId::new(event.id)
        {
            let fired_id = timer::fired_id(name, set_id).uuid();
            let targets = self.fired.entry(fired_id).or_default();
            targets.insert(target.to_owned());
        }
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

    /// Returns the kind of a record or stub that Annals has derived from these events.
    fn kind_of_copy(&self, record: &Record) -> Option<CopyKind> {
        if record.stream_slice().starts_with(b"$")
            && let Some(kind) = self.copy_in_system_stream(record)
        {
            return Some(kind);
        }
        let targets = self.fired.get(&record.id().uuid());
        if targets.is_some_and(|targets| targets.contains(record.stream())) {
            return Some(CopyKind::Timers);
        }
        let cause = cause_of(record)?;
        if !self.positions.contains(&cause) && !self.carried.links.positions.contains(&cause) {
            return None;
        }
        Some(kind_of(&describe(record)))
    }

    fn copy_in_system_stream(&self, record: &Record) -> Option<CopyKind> {
        // A snapshot is a copy even as a stub, whose file may not be rewritten yet.
        if let Some(covered) = record.stream_name().snapshot_of() {
            let covered = covered.as_str();
            let may_include = self.may_include(covered, record)
                || self.carried.links.may_be_resolved_in(covered, record);
            let is_copy = may_include && record.revision() != Revision::TOMBSTONE;
            return is_copy.then_some(CopyKind::Snapshots);
        }

        // The reason of a dead letter may quote the event.
        let stream = record.stream();
        let is_timer = timer::split(stream).is_some();
        if is_timer || !DEAD_LETTER_SUFFIXES.iter().any(|end| stream.ends_with(end)) {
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

    /// True if a record that was derived from a whole stream may include one of its erased events.
    fn may_include(&self, stream: &str, record: &Record) -> bool {
        self.streams.get(stream).is_some_and(|erased| {
            let position = record.position();
            let is_before_redaction = erased.redacted_at.is_none_or(|at| position < at);
            erased.clean_through < position && is_before_redaction
        })
    }
}

/// Returns the position of the event for which a projection has written a record.
///
/// The id names it, and a stub keeps the id. So a chain is followed through events that were scavenged, and
/// after its projection was deleted.
fn cause_of(record: &Record) -> Option<u64> {
    match record.marks().author {
        Author::Projection => projection::claimed_cause(record.id()).map(Position::get),
        Author::Caller | Author::Import => None,
    }
}

/// True for the event with which a projection lists the key of a new partition.
pub(crate) fn announces_partition(record: &Record) -> bool {
    record.event_type_slice() == projection::NEW_PARTITION.as_bytes()
        && record.stream().starts_with(projection::STREAMS)
}

/// Returns the row of the report that covers a derived event. It depends only on what a stub keeps, so a
/// job that starts again counts as its predecessor did.
pub(crate) fn kind_of(event: &RedactedEvent) -> CopyKind {
    let stream = event.stream.as_str();
    let is_system = stream.starts_with('$');
    if stream.starts_with(snapshot::PREFIX) {
        CopyKind::Snapshots
    } else if timer::split(stream).is_some() || timer::is_fired_id(event.id) {
        CopyKind::Timers
    } else if is_system && DEAD_LETTER_SUFFIXES.iter().any(|end| stream.ends_with(end)) {
        CopyKind::ParkedEvents
    } else if is_emitted(event) {
        CopyKind::EmittedEvents
    } else {
        CopyKind::ResultStreams
    }
}

/// True if a script has emitted an event that a projection wrote. The script chooses the stream and the type,
/// so only the id distinguishes it from a result.
fn is_emitted(event: &RedactedEvent) -> bool {
    let Some(id) = EventId::new(event.id) else {
        return false;
    };
    let cause = projection::claimed_cause(id);
    cause.is_some_and(|cause| cause.get() < event.position) && !projection::is_result_id(id)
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

#[cfg(test)]
mod tests;

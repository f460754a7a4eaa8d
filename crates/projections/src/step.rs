//! Builds a [`Step`], the command for the log, from the output of the engines.
//!
//! The output is untrusted, because a script can replace the functions that produce it. This module
//! validates names, JSON and sizes, and adds what only the server knows: event ids, positions and lineage.
//!
//! # Invariants
//! - The id of an emitted event or a result follows from its cause, so the same batch yields the same ids.
//! - Every event in a step is charged to the [`Ledger`] before it is added.

use annals_core::limits::{MESSAGE_BYTES_MAX, STREAM_NAME_BYTES_MAX};
use annals_core::projection::{
    Generation, KeyChange, Partition, Projection, RESULT_NUMBER, ResultEvent, Schema, Step,
    emitted_id,
};
use annals_core::system_streams::metadata_keys::{
    COMMIT_POSITION, COMPUTED_LINK_MEMBER, PREPARE_POSITION, TAGS, VERSION,
};
use annals_core::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE};
use annals_core::tag::{Tag, TagError};
use annals_core::{Content, Event, EventId, EventType, Position, Properties, StreamName};
use annals_projector::causation_metadata;
use annals_projector::messages::{self, Change, Emitted, Folded, Handling, Source};
use annals_store::{InvalidMetadata, Store, ViewError, check_reserved_keys};
use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

use crate::blame::{EventFailure, FailureKind};
use crate::lineage::{Charges, Ledger, Lineage, Runaway, WriteKind};
use crate::states::view_of;

pub(crate) const RESULT: &str = "Result";
pub(crate) const RESULT_REMOVED: &str = "ResultRemoved";

/// Returns a step that follows a generation's checkpoint and has no effects yet.
pub(crate) fn empty(projection: &Projection, generation: &Generation) -> Step {
    let checkpoint = generation.checkpoint.position;
    Step {
        version: projection.version,
        failed: generation.failed,
        ..Step::new(projection.id, generation.number, checkpoint, checkpoint)
    }
}

/// Returns true if a generation must not write events for this cause, because another generation has.
pub(crate) fn is_quiet(projection: &Projection, generation: &Generation, cause: Position) -> bool {
    let is_rebuild = generation.number != projection.live.number;
    is_rebuild || cause <= generation.quiet_through
}

/// Builds the step for a folded batch. The caller sets the new checkpoint. Also returns the charges that
/// the caller adds to the ledger once the step is committed.
///
/// # Errors
/// The effects of an event cannot be written. The failure has that event's index.
pub(crate) fn build(
    projection: &Projection,
    generation: &Generation,
    source: &Source,
    ledger: &Ledger,
    events: &[messages::Event],
    mut folded: Folded,
) -> Result<(Step, Charges), EventFailure> {
    let may_write_for =
        |cause: &messages::Event| !is_quiet(projection, generation, Position::new(cause.position));
    let mut builder = StepBuilder {
        projection,
        source,
        ledger,
        charges: Charges::default(),
        step: empty(projection, generation),
    };

    // Add what each event has caused, in the order of the events.
    for (index, (event, outcome)) in events.iter().zip(folded.outcomes).enumerate() {
        if outcome.handling() == Handling::Folded {
            builder.step.events += 1;
        }
        if may_write_for(event) {
            builder
                .add_outcome(event, outcome)
                .map_err(|failure| failure.at(index))?;
        }
    }

    // Add the final state of each changed partition. Sorting makes the order independent of the number
    // of engines. A partition's last event counts as the cause of its state.
    folded.changes.sort_by_key(|change| change.last_event);
    for change in folded.changes {
        let index = (change.last_event as usize).min(events.len() - 1);
        let cause = &events[index];
        // If every result was reported with its event, the loop above has already added this one.
        let writes_result = !folded.has_every_result && may_write_for(cause);
        builder
            .add_change(cause, change, writes_result)
            .map_err(|failure| failure.at(index))?;
    }
    Ok((builder.step, builder.charges))
}

/// Returns the index keys of each view in a step, before and after it. Blocking.
///
/// The store has the views at which the step starts. If it has later ones, the log rejects the step.
pub(crate) fn key_changes(
    store: &Store,
    schema: &Schema,
    step: &Step,
) -> Result<Vec<KeyChange>, ViewError> {
    let partitions: Vec<&Partition> = step.views.iter().map(|(partition, _)| partition).collect();
    let stored = store.index_keys(step.projection, step.generation, &partitions)?;
    let mut changes = Vec::with_capacity(stored.len());
    for (before, (_, view)) in stored.into_iter().zip(&step.views) {
        let after = view.as_ref().map(|view| schema.index_keys(&view.state));
        changes.push(KeyChange {
            before,
            after: after.unwrap_or_default(),
        });
    }
    Ok(changes)
}

/// A step under construction, with the charges for the events that it writes.
struct StepBuilder<'a> {
    projection: &'a Projection,
    source: &'a Source,
    ledger: &'a Ledger,
    charges: Charges,
    step: Step,
}

impl StepBuilder<'_> {
    /// Adds the events that one source event has caused: a new partition, emitted events and a result.
    fn add_outcome(
        &mut self,
        cause: &messages::Event,
        outcome: messages::Outcome,
    ) -> Result<(), EventFailure> {
        let adds_partition = self.source.produces_results
            && outcome.is_new_partition
            && !outcome.partition.is_empty();
        if !adds_partition && outcome.emitted.is_empty() && outcome.result.is_none() {
            return Ok(());
        }

        let lineage = Lineage::of(cause);
        let position = Position::new(cause.position);
        if adds_partition {
            let metadata = event_metadata(self.projection, position, &lineage, b"{}");
            self.charge(&lineage, None, outcome.partition.len() + metadata.len())?;
            let partition = partition(&outcome.partition)?;
            self.step.partitions.push((partition, metadata));
        }
        for (number, emitted) in (0..RESULT_NUMBER).zip(outcome.emitted) {
            let (stream, event) = emitted_event(self.projection, cause, &lineage, number, emitted)?;
            self.charge(&lineage, Some(&stream), event.size())?;
            self.step.emitted.push((stream, event));
        }
        if let Some(result) = outcome.result {
            self.add_result(cause, &lineage, partition(&outcome.partition)?, result.json)?;
        }
        Ok(())
    }

    /// Adds the state of a partition at the end of the batch, and optionally its result.
    fn add_change(
        &mut self,
        cause: &messages::Event,
        change: Change,
        writes_result: bool,
    ) -> Result<(), EventFailure> {
        let partition = partition(&change.partition)?;

        // An empty state removes the partition.
        let transformed = change.transformed.as_deref().unwrap_or_default();
        for json in [&change.state[..], transformed] {
            if !json.is_empty() {
                check_json("state", json)?;
            }
        }
        let view = view_of(self.source, &change);
        self.step.views.push((partition.clone(), view));

        if writes_result && let Some(result) = change.result {
            self.add_result(cause, &Lineage::of(cause), partition, result.json)?;
        }
        Ok(())
    }

    /// Adds the event for a partition's new result. `json` is `None` if the result was removed.
    fn add_result(
        &mut self,
        cause: &messages::Event,
        lineage: &Lineage,
        partition: Partition,
        json: Option<Bytes>,
    ) -> Result<(), EventFailure> {
        let position = Position::new(cause.position);
        let id = emitted_id(
            self.projection.id,
            self.projection.epoch,
            position,
            RESULT_NUMBER,
        );
        let causation = causation_metadata(cause);
        let metadata = event_metadata(self.projection, position, lineage, causation.as_bytes());
        let result = result(self.projection, self.source, partition, id, metadata, json)?;
        self.charge(lineage, None, result.event.size())?;
        if result.link.is_some() {
            self.charge(lineage, None, result.event.metadata().len())?;
        }
        self.step.results.push(result);
        Ok(())
    }

    /// Charges one event to the ledger. `emitted_to` is `None` for results and new partitions.
    fn charge(
        &mut self,
        cause: &Lineage,
        emitted_to: Option<&StreamName>,
        bytes: usize,
    ) -> Result<(), EventFailure> {
        let kind = if emitted_to.is_some() {
            WriteKind::Emitted
        } else {
            WriteKind::Bookkeeping
        };
        let charged = self
            .ledger
            .charge(&mut self.charges, self.projection.id, cause, kind, bytes);
        charged.map_err(|runaway| {
            // If this projection is not part of the chain, others have made it too long. They may belong
            // to other accounts.
            let is_foreign = runaway == Runaway::Chain && !cause.has_passed(self.projection.id);
            let kind = if is_foreign {
                FailureKind::Input
            } else {
                FailureKind::Loop(emitted_to.map(ToString::to_string))
            };
            EventFailure::new(kind, runaway.to_string())
        })
    }
}

/// Validates an event that the script has emitted, and returns it with its stream. `number` is its
/// sequence number among the events with the same cause.
fn emitted_event(
    projection: &Projection,
    cause: &messages::Event,
    lineage: &Lineage,
    number: u16,
    emitted: Emitted,
) -> Result<(StreamName, Event), EventFailure> {
    // Mark a link to any event other than the cause, so that its readers check permissions.
    let is_computed_link = emitted.r#type == EventType::LINK
        && emitted.data != format!("{}@{}", cause.revision, cause.stream);
    let fields = if is_computed_link {
        with_member(COMPUTED_LINK_MEMBER, &emitted.metadata)
    } else {
        emitted.metadata
    };

    let position = Position::new(cause.position);
    let id = emitted_id(projection.id, projection.epoch, position, number);
    let metadata = event_metadata(projection, position, lineage, &fields);
    validated(
        id,
        Emitted {
            metadata,
            ..emitted
        },
    )
}

/// Checks an event that a script has emitted, as far as that needs no log.
///
/// # Errors
/// The reason with which a server would fail the event that has caused it.
pub fn check_emitted(emitted: &Emitted) -> Result<(), String> {
    match validated(random_id(), emitted.clone()) {
        Ok(_) => Ok(()),
        Err(failure) => Err(failure.reason),
    }
}

/// Returns an emitted event with its stream, if its stream name, type, metadata and size are valid.
fn validated(id: EventId, emitted: Emitted) -> Result<(StreamName, Event), EventFailure> {
    let event_type = EventType::new(emitted.r#type.clone())
        .map_err(|error| EventFailure::new(FailureKind::Name(emitted.r#type), error.to_string()))?;
    let stream = writable_stream(&emitted.stream)?;
    let content = if emitted.is_json {
        Content::Json
    } else {
        Content::Binary
    };
    // The lineage is in the metadata. If that could not be parsed, the event would start a new chain.
    check_json("metadata", &emitted.metadata)?;
    let event = Event::new(
        id,
        event_type,
        content,
        Properties::Opaque,
        emitted.metadata,
        emitted.data,
    );
    // The admission gate checks both too, but cannot determine which event of a batch is to blame.
    let event_type = event.event_type().as_str();
    if [ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE].contains(&event_type) {
        let reason = format!("it emits an event of the reserved type {event_type}");
        let kind = FailureKind::TypeOrTag(event_type.to_owned());
        return Err(EventFailure::new(kind, reason));
    }
    check_reserved_keys(&stream, &event).map_err(|problem| {
        let reason = format!("it emits an event with invalid metadata: {problem}");
        EventFailure::new(metadata_failure(problem, event.metadata()), reason)
    })?;
    Ok((stream, check_size(event)?))
}

/// Returns the kind of failure for a problem with the metadata of an emitted event.
fn metadata_failure(problem: InvalidMetadata, metadata: &[u8]) -> FailureKind {
    match problem {
        InvalidMetadata::Tags(TagError::TooMany) => FailureKind::Input,
        InvalidMetadata::Tags(TagError::Invalid) => {
            let json = annals_json::last_value(metadata, TAGS).unwrap_or_default();
            let tags: Vec<String> = annals_json::from_str(json).unwrap_or_default();
            let invalid = tags.into_iter().find(|tag| Tag::new(tag.as_str()).is_err());
            // The list also has a value that is not a string, if it could not be decoded.
            invalid.map_or(FailureKind::Thrown, FailureKind::Name)
        }
        InvalidMetadata::Tags(
            TagError::NotAList
            | TagError::Unparsable
            | TagError::NotExtensible
            | TagError::ByteOrderMark,
        )
        | InvalidMetadata::OnlyInResponses(_) => FailureKind::Thrown,
    }
}

/// Rejects engine output that is not valid JSON.
fn check_json(part: &str, json: &[u8]) -> Result<(), EventFailure> {
    match annals_json::from_slice::<serde::de::IgnoredAny>(json) {
        Ok(_) => Ok(()),
        Err(error) => Err(EventFailure::new(
            FailureKind::Setup,
            format!("it produces {part} that is not JSON: {error}"),
        )),
    }
}

/// Returns a JSON object with one more member, which comes first.
fn with_member(member: &str, object: &[u8]) -> Bytes {
    match object {
        b"{}" | b"" => format!("{{{member}}}").into(),
        object => [b"{", member.as_bytes(), b",", &object[1..]]
            .concat()
            .into(),
    }
}

/// Returns an event with a random id, for one of the projection's own bookkeeping streams.
pub(crate) fn note(event_type: &'static str, data: Bytes, metadata: Bytes) -> Event {
    let event_type = EventType::new(event_type).expect("our own types are valid");
    Event::new(
        random_id(),
        event_type,
        Content::Binary,
        Properties::Opaque,
        metadata,
        data,
    )
}

fn random_id() -> EventId {
    EventId::new(Uuid::new_v4()).expect("a UUID with a version is not nil")
}

/// Rejects an event that is larger than a client could append, because clients might not be able to read it.
fn check_size(event: Event) -> Result<Event, EventFailure> {
    if event.size() > MESSAGE_BYTES_MAX {
        let reason = format!(
            "it writes an event of {} bytes, more than {MESSAGE_BYTES_MAX}",
            event.size()
        );
        return Err(EventFailure::new(FailureKind::Limit, reason));
    }
    Ok(event)
}

fn partition(name: &str) -> Result<Partition, EventFailure> {
    Partition::new(name.to_owned())
        .map_err(|error| EventFailure::new(FailureKind::Input, error.to_string()))
}

/// Validates a stream name that a script has chosen as a target.
fn writable_stream(name: &str) -> Result<StreamName, EventFailure> {
    let shown = &name[..name.floor_char_boundary(STREAM_NAME_BYTES_MAX)];
    let rejected = |reason: String| Err(EventFailure::target(shown, reason));
    let stream = match StreamName::new(name.to_owned()) {
        Ok(stream) => stream,
        Err(error) => return rejected(format!("it emits to {shown:?}: {error}")),
    };
    if stream.is_virtual() {
        return rejected(format!("it emits to {name}, which is read-only"));
    }
    // The admission gate rejects these too, but cannot determine which event of a batch is to blame.
    if stream.is_system() {
        return rejected(format!(
            "it writes to {name}, and no projection may write to a system stream"
        ));
    }
    Ok(stream)
}

/// Returns the stream for the results of a partition. The root partition's stream also receives links to
/// the results of all others.
pub(crate) fn result_stream(
    projection: &Projection,
    source: &Source,
    partition: &Partition,
) -> Result<StreamName, EventFailure> {
    let default_stream = projection.name.results_of(partition);
    let custom_name = if partition.is_root() {
        source.result_stream.clone()
    } else {
        let pattern = source.partition_result_stream.as_ref();
        pattern.map(|pattern| pattern.replace("{0}", partition.as_str()))
    };

    // The default stream is the only system stream that a script may name.
    if let Some(name) = custom_name {
        let is_default = default_stream
            .as_ref()
            .is_some_and(|stream| stream.as_str() == name);
        if !is_default {
            return writable_stream(&name);
        }
    }
    default_stream.ok_or_else(|| {
        let reason = "the name of its partition does not fit into a stream name";
        EventFailure::new(FailureKind::Input, reason)
    })
}

/// Returns the event for a partition's result, or for its removal if `json` is `None`.
pub(crate) fn result(
    projection: &Projection,
    source: &Source,
    partition: Partition,
    id: EventId,
    metadata: Bytes,
    json: Option<Bytes>,
) -> Result<ResultEvent, EventFailure> {
    let root = result_stream(projection, source, &Partition::root())?;
    let stream = result_stream(projection, source, &partition)?;
    let (event_type, data) = match json {
        Some(json) => (RESULT, json),
        None => (RESULT_REMOVED, Bytes::new()),
    };
    let event_type = EventType::new(event_type).expect("our own types are valid");
    let event = Event::new(
        id,
        event_type,
        Content::Json,
        Properties::Opaque,
        metadata,
        data,
    );
    let link = if partition.is_root() {
        None
    } else {
        Some(root)
    };
    Ok(ResultEvent {
        partition,
        stream,
        event: check_size(event)?,
        link,
    })
}

/// Returns the complete metadata of an event that a projection writes. The server's keys come first: the
/// projection's version, the position of the cause, and the lineage. The members of the JSON object
/// `metadata` follow.
pub(crate) fn event_metadata(
    projection: &Projection,
    cause: Position,
    lineage: &Lineage,
    metadata: &[u8],
) -> Bytes {
    let mut out = BytesMut::with_capacity(metadata.len() + 128);
    let Projection {
        id, epoch, version, ..
    } = projection;
    out.put_slice(format!(r#"{{"{VERSION}":"{id}:{epoch}:{version}:1","#).as_bytes());
    out.put_slice(
        format!(r#""{COMMIT_POSITION}":{cause},"{PREPARE_POSITION}":{cause},"#).as_bytes(),
    );
    out.put_slice(lineage.next_fields(*id).as_bytes());
    match metadata {
        b"{}" | b"" => out.put_u8(b'}'),
        object => {
            out.put_u8(b',');
            out.put_slice(&object[1..]);
        }
    }
    out.freeze()
}

#[cfg(test)]
mod tests {
    use annals_projector::messages::Outcome;

    use super::*;
    use crate::fixtures::{self, event_at};

    /// Builds the step for events at the positions 10 and 20. Each emits to one of `targets`, and they
    /// leave the root partition with `state`.
    fn build_step(
        generation: &Generation,
        targets: [&str; 2],
        state: &'static str,
    ) -> Result<Step, EventFailure> {
        let outcomes = targets.map(|target| Outcome {
            handling: Handling::Folded.into(),
            emitted: vec![Emitted {
                stream: target.to_owned(),
                r#type: "Counted".to_owned(),
                is_json: true,
                data: "{}".into(),
                metadata: "{}".into(),
            }],
            ..Outcome::default()
        });
        let folded = Folded {
            outcomes: outcomes.into(),
            changes: vec![Change {
                state: state.into(),
                last_event: 1,
                ..Change::default()
            }],
            ..Folded::default()
        };
        let events = [event_at(10), event_at(20)];
        let (step, _) = build(
            &fixtures::projection(),
            generation,
            &Source::default(),
            &Ledger::default(),
            &events,
            folded,
        )?;
        Ok(step)
    }

    fn live() -> Generation {
        fixtures::projection().live
    }

    #[test]
    fn a_placeholder_cannot_be_emitted() {
        let emitted = |event_type: &str| Emitted {
            stream: "a".to_owned(),
            r#type: event_type.to_owned(),
            is_json: true,
            data: "{}".into(),
            metadata: "{}".into(),
        };
        assert!(check_emitted(&emitted("erased")).is_ok());
        for reserved in [ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE] {
            let failure = validated(random_id(), emitted(reserved)).expect_err("a reserved type");
            assert_eq!(failure.kind, FailureKind::TypeOrTag(reserved.to_owned()));
        }
    }

    #[test]
    fn the_same_batch_yields_the_same_step() {
        let step = build_step(&live(), ["a", "b"], "{}").expect("a valid batch");
        assert_eq!(step.events, 2);
        assert_eq!(step.emitted.len(), 2);
        assert_eq!(step.views.len(), 1);
        assert_eq!(
            step,
            build_step(&live(), ["a", "b"], "{}").expect("a valid batch")
        );
    }

    #[test]
    fn nothing_is_emitted_again_for_events_of_an_earlier_generation() {
        let generation = Generation {
            quiet_through: Position::new(10),
            ..live()
        };
        let step = build_step(&generation, ["a", "b"], "{}").expect("a valid batch");
        assert_eq!(step.emitted.len(), 1);
        assert_eq!(step.emitted[0].0.as_str(), "b");
    }

    #[test]
    fn a_rebuild_writes_states_but_no_events() {
        let rebuild = Generation {
            number: 2,
            ..live()
        };
        let step = build_step(&rebuild, ["a", "b"], "{}").expect("a valid batch");
        assert!(step.emitted.is_empty());
        assert_eq!(step.views.len(), 1);
    }

    #[test]
    fn the_event_that_emits_to_a_system_stream_fails() {
        let failure = build_step(&live(), ["a", "$b"], "{}").expect_err("a system stream");
        assert_eq!(failure.kind, FailureKind::Target(Some("$b".to_owned())));
        assert_eq!(failure.shorter_batch(100), 1);
    }

    #[test]
    fn an_event_is_emitted_only_if_all_its_tags_will_be_indexed() {
        let cause = event_at(10);
        let lineage = Lineage::of(&cause);
        let failure_of = |metadata: &'static str| {
            let emitted = Emitted {
                stream: "a".to_owned(),
                r#type: "Counted".to_owned(),
                is_json: true,
                data: "{}".into(),
                metadata: metadata.into(),
            };
            let result = emitted_event(&fixtures::projection(), &cause, &lineage, 0, emitted);
            result.err().map(|failure| failure.kind)
        };
        assert_eq!(failure_of(r#"{"$tags":["a"]}"#), None);
        for metadata in [r#"{"$tags":"a"}"#, r#"{"$tags":[null]}"#] {
            assert_eq!(
                failure_of(metadata),
                Some(FailureKind::Thrown),
                "{metadata}"
            );
        }
        assert_eq!(
            failure_of(r#"{"$tags":["a",""]}"#),
            Some(FailureKind::Name(String::new()))
        );
    }

    #[test]
    fn a_test_run_rejects_what_a_step_rejects() {
        let is_valid = |stream: &str, metadata: &'static str| {
            let emitted = Emitted {
                stream: stream.to_owned(),
                r#type: "Counted".to_owned(),
                is_json: true,
                data: "{}".into(),
                metadata: metadata.into(),
            };
            check_emitted(&emitted).is_ok()
        };
        assert!(is_valid("a", r#"{"$tags":["a"]}"#));
        assert!(!is_valid("a", r#"{"$tags":"a"}"#));
        assert!(!is_valid("$a", "{}"));
    }

    #[test]
    fn an_invalid_state_fails_the_last_event_of_its_partition() {
        let failure = build_step(&live(), ["a", "b"], "{").expect_err("invalid JSON");
        assert_eq!(failure.kind, FailureKind::Setup);
        assert_eq!(failure.shorter_batch(100), 1);
    }

    #[test]
    fn the_servers_metadata_precedes_that_of_the_script() {
        let cause = Position::new(10);
        let lineage = Lineage::starting_at(4);
        let metadata = event_metadata(&fixtures::projection(), cause, &lineage, br#"{"a":1}"#);
        assert_eq!(
            metadata,
            r#"{"$v":"7:0:3:1","$c":10,"$p":10,"$origin":4,"$via":[7],"a":1}"#
        );
    }
}

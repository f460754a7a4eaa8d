//! Steps: what the engine has made of some events, as a command.

use annals_core::limits::MESSAGE_BYTES_MAX;
use annals_core::projection::{Generation, Partition, Projection, ResultEvent, Step, emitted_id};
use annals_core::seeded::{self, Bug};
use annals_core::{Content, Event, EventId, EventType, Position, Properties, StreamName};
use annals_projector::messages::{self, Emitted, Folded, Handling, Source};
use bytes::{BufMut, Bytes, BytesMut};
use serde::Deserialize;
use uuid::Uuid;

use super::states::view_of;

/// Events that projections may cause one after the other. Beyond it, one reads what it emits.
const HOPS_MAX: u32 = 100;

const RESULT: &str = "Result";
const RESULT_REMOVED: &str = "ResultRemoved";

/// The number of a result among the events with one cause. A script emits fewer.
const RESULT_NUMBER: u16 = u16::MAX;

/// An event whose effects cannot be written.
pub(super) struct NotBuilt {
    /// Its index in the batch.
    pub(super) index: usize,
    pub(super) why: String,
}

/// Returns a step that leaves a generation as it is.
pub(super) fn empty(projection: &Projection, generation: &Generation) -> Step {
    let at = generation.checkpoint.position;
    Step {
        version: projection.version,
        failed: generation.failed,
        ..Step::new(projection.id, generation.number, at, at)
    }
}

/// True if a generation writes no events for this cause: an earlier one has.
pub(super) fn is_quiet(projection: &Projection, generation: &Generation, cause: Position) -> bool {
    cause <= generation.quiet_through || (generation.number != projection.live.number && !seeded::is(Bug::S42))
}

/// Builds the step for some events, all but the checkpoint to which it leads.
pub(super) fn build(
    projection: &Projection,
    generation: &Generation,
    source: &Source,
    events: &[messages::Event],
    mut folded: Folded,
) -> Result<Step, NotBuilt> {
    let mut step = empty(projection, generation);
    let result_of = |partition, cause: &messages::Event, json| {
        let at = Position::new(cause.position);
        let id = emitted_id(projection.id, projection.epoch, at, RESULT_NUMBER);
        result(projection, source, partition, (id, at, hops_after(cause)?), json)
    };
    for (index, (event, outcome)) in events.iter().zip(folded.outcomes).enumerate() {
        let (cause, wrong) = (Position::new(event.position), |why| NotBuilt { index, why });
        step.events += u32::from(outcome.handling() == Handling::Folded);
        if is_quiet(projection, generation, cause) {
            continue;
        }
        if source.produces_results && outcome.is_new_partition && !outcome.partition.is_empty() {
            step.partitions.push(partition(&outcome.partition).map_err(wrong)?);
        }
        for (number, emitted) in (0..RESULT_NUMBER).zip(outcome.emitted) {
            step.emitted.push(emitted_event(projection, event, number, emitted).map_err(wrong)?);
        }
        if let Some(result) = outcome.result {
            let partition = partition(&outcome.partition).map_err(wrong)?;
            step.results.push(result_of(partition, event, result.json).map_err(wrong)?);
        }
    }
    // The same order for any number of engines.
    folded.changes.sort_by_key(|change| change.last_event);
    for change in folded.changes {
        let index = (change.last_event as usize).min(events.len() - 1);
        let (cause, wrong) = (Position::new(events[index].position), |why| NotBuilt { index, why });
        let partition = partition(&change.partition).map_err(wrong)?;
        step.views.push((partition.clone(), view_of(source, &change)));
        if let Some(result) = change.result
            && !source.every_result
            && !is_quiet(projection, generation, cause)
        {
            step.results.push(result_of(partition, &events[index], result.json).map_err(wrong)?);
        }
    }
    Ok(step)
}

fn emitted_event(
    projection: &Projection,
    cause: &messages::Event,
    number: u16,
    emitted: Emitted,
) -> Result<(StreamName, Event), String> {
    let hops = hops_after(cause)?;
    let cause = Position::new(cause.position);
    let id = emitted_id(projection.id, projection.epoch, cause, number);
    let event_type = EventType::new(emitted.r#type).map_err(|error| error.to_string())?;
    let content = if emitted.is_json { Content::Json } else { Content::Binary };
    let metadata = placed(projection, cause, hops, &emitted.metadata);
    let event = Event::new(id, event_type, content, Properties::Opaque, metadata, emitted.data);
    Ok((writable(&emitted.stream)?, readable(event)?))
}

/// Returns an event for a stream of the projection itself.
pub(super) fn note(event_type: &'static str, data: Bytes, metadata: Bytes) -> Event {
    let event_type = EventType::new(event_type).expect("our own types are valid");
    Event::new(random_id(), event_type, Content::Binary, Properties::Opaque, metadata, data)
}

pub(super) fn random_id() -> EventId {
    EventId::new(Uuid::new_v4()).expect("a UUID with a version is not nil")
}

/// Refuses an event that no client could have appended: clients might not be able to read it.
fn readable(event: Event) -> Result<Event, String> {
    if event.size() > MESSAGE_BYTES_MAX {
        return Err(format!("it writes an event of {} bytes, more than {MESSAGE_BYTES_MAX}", event.size()));
    }
    Ok(event)
}

fn partition(name: &str) -> Result<Partition, String> {
    Partition::new(name.to_owned()).map_err(|error| error.to_string())
}

fn writable(name: &str) -> Result<StreamName, String> {
    let stream = StreamName::new(name.to_owned()).map_err(|error| format!("it emits to {name:?}: {error}"))?;
    if stream.is_virtual() {
        return Err(format!("it emits to {name}, which nobody writes"));
    }
    Ok(stream)
}

/// Returns the event that tells a result, or that a partition has none any more.
pub(super) fn result(
    projection: &Projection,
    source: &Source,
    partition: Partition,
    (id, cause, hops): (EventId, Position, u32),
    json: Option<Bytes>,
) -> Result<ResultEvent, String> {
    let root = match &source.result_stream {
        Some(name) => writable(name)?,
        None => projection.name.results(),
    };
    let stream = match (&source.partition_result_stream, partition.is_root()) {
        (_, true) => root.clone(),
        (Some(pattern), false) => writable(&pattern.replace("{0}", partition.as_str()))?,
        (None, false) => {
            projection.name.results_of(&partition).ok_or("the name of its partition fits into no stream")?
        }
    };
    let (event_type, data) = match json {
        Some(json) => (RESULT, json),
        None => (RESULT_REMOVED, Bytes::new()),
    };
    let event_type = EventType::new(event_type).expect("our own types are valid");
    let metadata = placed(projection, cause, hops, b"{}");
    let event = Event::new(id, event_type, Content::Json, Properties::Opaque, metadata, data);
    let link = (!partition.is_root()).then_some(root);
    Ok(ResultEvent { partition, stream, event: readable(event)?, link })
}

/// Returns the metadata of an emitted event with what only the server knows: the version of the
/// projection, the place of the cause, and how many events in a row were caused by projections.
fn placed(projection: &Projection, cause: Position, hops: u32, metadata: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(metadata.len() + 96);
    let (id, epoch, version) = (projection.id, projection.epoch, projection.version);
    out.put_slice(format!(r#"{{"$v":"{id}:{epoch}:{version}:1","$c":{cause},"$p":{cause}"#).as_bytes());
    if hops > 0 {
        out.put_slice(format!(r#","$hops":{hops}"#).as_bytes());
    }
    match metadata {
        b"{}" | b"" => out.put_u8(b'}'),
        object => {
            out.put_u8(b',');
            out.put_slice(&object[1..]);
        }
    }
    out.freeze()
}

/// Returns the number of events in a row that projections have caused, with one that this event causes.
pub(super) fn hops_after(cause: &messages::Event) -> Result<u32, String> {
    let before = hops(cause.link_metadata.as_deref().unwrap_or_default()).max(hops(&cause.metadata));
    if before >= HOPS_MAX {
        return Err(format!("a projection feeds itself: {HOPS_MAX} events in a row were caused by projections"));
    }
    Ok(before + 1)
}

/// Returns how many events before this one were caused by projections, in a row.
fn hops(metadata: &[u8]) -> u32 {
    #[derive(Deserialize)]
    struct Caused {
        #[serde(rename = "$hops", default)]
        hops: u32,
    }
    // Most events were not caused by one.
    if !metadata.windows(7).any(|part| part == b"\"$hops\"") {
        return 0;
    }
    serde_json::from_slice(metadata).map_or(0, |Caused { hops }| hops)
}

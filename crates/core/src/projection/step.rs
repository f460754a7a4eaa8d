//! The step: the effects of a range of events on a projection, as one atomic command.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_128;

use super::registry::{
    put_optional, read_optional, read_partition, read_position_if, read_revision,
};
use super::{
    Answer, Checkpoint, Digest, Effects, FailedPartition, Folded, Generation, Id, Inline,
    KeyChange, Name, Partition, Projection, failed, inline,
};
use crate::command::{put_bytes, put_event, put_len, read_event, read_stream};
use crate::decide::{Decision, Heads, Placed, Placing, own_id, rejection, state_of, violation};
use crate::event::{Content, Event, EventType};
use crate::head::State;
use crate::values::wire::{DecodeError, Input};
use crate::{Append, Expected, Outcome, Position, Properties, Revision, Role, StreamName, Target};

/// The type of the events that name new partitions. Their data is the key.
pub const NEW_PARTITION: &str = "$partition";

/// The flags of an encoded step.
const COMPLETES_RESULTS: u8 = 1;
const HAS_MISSING: u8 = 2;
const HAS_KEYS: u8 = 4;

/// The state of a partition, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The state, as JSON.
    pub state: Bytes,
    /// The result, as JSON; `None` if it is the state.
    pub result: Option<Bytes>,
}

/// The effects of the events between two positions on the views of one generation, and what they
/// have caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The projection.
    pub projection: Id,
    /// The version of the projection that this step follows.
    pub version: u32,
    /// The number of the generation.
    pub generation: u32,
    /// The position of the checkpoint that this step follows.
    pub after: Position,
    /// The position of the checkpoint to which it leads. If that is `after`, the version moves
    /// instead.
    pub through: Position,
    /// The whole view of each partition that has changed; none removes it.
    pub views: Vec<(Partition, Option<View>)>,
    /// The index keys of each of the `views`. Empty if the generation has no indexes.
    pub keys: Vec<KeyChange>,
    /// The events that the script has emitted, in the order in which they get their positions.
    pub emitted: Vec<(StreamName, Event)>,
    /// New partitions, for [`Name::partitions`], each with the metadata of the event that names it.
    pub partitions: Vec<(Partition, Bytes)>,
    /// Results that are events.
    pub results: Vec<ResultEvent>,
    /// True if the result streams have the results of this generation from now on.
    pub completes_results: bool,
    /// The number of events that were folded.
    pub events: u32,
    /// Partitions that have failed or moved; `None` if one has caught up.
    pub failures: Vec<(Partition, Option<FailedPartition>)>,
    /// The number of failed partitions after this step.
    pub failed: u32,
    /// Events for other streams of the projection.
    pub notes: Vec<(OwnStream, Event)>,
    /// Streams with nothing but what was emitted before a reset, each with the first revision that
    /// stays.
    pub truncated: Vec<(StreamName, Revision)>,
    /// Operations by which `apply` is to fold from here on. If it cannot yet, the step is an
    /// ordinary one.
    pub attach: Option<Arc<Inline>>,
    /// The first event of the source that the runner has passed without folding it, because it is
    /// gone.
    pub first_missing: Option<Position>,
    /// True if an erasure replaces views that were folded from redacted events. Such a step keeps the
    /// checkpoint, and is also applied to a generation that does not run.
    pub is_correction: bool,
}

/// A stream in which a projection keeps notes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnStream {
    /// [`Name::failures`].
    Failures,
    /// [`Name::emitted_streams`].
    EmittedStreams,
}

/// A result that is written to a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultEvent {
    /// Its partition.
    pub partition: Partition,
    /// Its stream: [`Name::results_of`], unless the script names another one.
    pub stream: StreamName,
    /// The event.
    pub event: Event,
    /// The stream that gets a link to it: [`Name::results`], unless the script names another one.
    /// `None` for the root. The link has the same metadata as the event.
    pub link: Option<StreamName>,
}

/// A stream that a step writes.
struct WrittenStream {
    stream: StreamName,
    /// The number of the first event for it, among all of the step.
    first: u32,
    /// True if the stream belongs to the projection, so that its owner needs no permission to it.
    is_own: bool,
}

/// An event that a step writes.
enum PlannedEvent {
    Given(Event),
    /// Names a new partition, with this metadata.
    Partition(Partition, Bytes),
    /// A link to the event before it, with this metadata.
    Link(Bytes),
}

/// The events of a step, in the order of their positions.
#[derive(Default)]
struct Plan {
    streams: Vec<WrittenStream>,
    indexes: BTreeMap<StreamName, u32>,
    /// Each with the index of its stream.
    events: Vec<(u32, PlannedEvent)>,
}

impl Plan {
    fn add(&mut self, stream: StreamName, is_own: bool, entry: PlannedEvent) {
        let first =
            u32::try_from(self.events.len()).expect("limits keep a step far below 2^32 events");
        let next = u32::try_from(self.streams.len()).expect("no more than events");
        let index = *self.indexes.entry(stream.clone()).or_insert(next);
        match self.streams.get_mut(index as usize) {
            Some(known) => known.is_own &= is_own,
            None => self.streams.push(WrittenStream {
                stream,
                first,
                is_own,
            }),
        }
        self.events.push((index, entry));
    }
}

impl Step {
    /// A step that has no effect but the new checkpoint, for a projection that was never changed.
    pub fn new(projection: Id, generation: u32, after: Position, through: Position) -> Step {
        Step {
            projection,
            generation,
            after,
            through,
            views: Vec::new(),
            keys: Vec::new(),
            emitted: Vec::new(),
            partitions: Vec::new(),
            results: Vec::new(),
            version: 0,
            completes_results: false,
            events: 0,
            failures: Vec::new(),
            failed: 0,
            notes: Vec::new(),
            truncated: Vec::new(),
            attach: None,
            first_missing: None,
            is_correction: false,
        }
    }

    /// The digest of the checkpoint to which this step leads from one with the digest `before`.
    pub fn digest_after(&self, before: Digest) -> Digest {
        let mut bytes = BytesMut::with_capacity(16 + self.encoded_len());
        bytes.put_u128_le(before.get());
        self.put(&mut bytes);
        Digest::new(xxh3_128(&bytes))
    }

    /// The streams that are not the projection's own: its owner needs the permission to write them.
    pub fn foreign_streams(&self, name: &Name) -> impl Iterator<Item = StreamName> + use<> {
        let written = self.plan(name).streams.into_iter();
        written
            .filter(|written| !written.is_own)
            .map(|written| written.stream)
    }

    fn plan(&self, name: &Name) -> Plan {
        let mut plan = Plan::default();
        for (stream, event) in &self.emitted {
            plan.add(stream.clone(), false, PlannedEvent::Given(event.clone()));
        }
        let partitions_stream = name.partitions();
        for (partition, metadata) in &self.partitions {
            plan.add(
                partitions_stream.clone(),
                true,
                PlannedEvent::Partition(partition.clone(), metadata.clone()),
            );
        }
        for ResultEvent {
            partition,
            stream,
            event,
            link,
        } in &self.results
        {
            let is_own = name.results_of(partition).as_ref() == Some(stream);
            plan.add(stream.clone(), is_own, PlannedEvent::Given(event.clone()));
            if let Some(link) = link {
                plan.add(
                    link.clone(),
                    *link == name.results(),
                    PlannedEvent::Link(event.metadata().clone()),
                );
            }
        }
        for (stream, event) in &self.notes {
            let stream = match stream {
                OwnStream::Failures => name.failures(),
                OwnStream::EmittedStreams => name.emitted_streams(),
            };
            plan.add(stream, true, PlannedEvent::Given(event.clone()));
        }
        plan
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.projection.get());
        out.put_u32_le(self.generation);
        out.put_u64_le(self.after.get());
        out.put_u64_le(self.through.get());
        put_len(out, self.views.len());
        for (partition, view) in &self.views {
            put_bytes(out, partition.as_bytes());
            match view {
                None => out.put_u8(0),
                Some(View { state, result }) => {
                    out.put_u8(1 + u8::from(result.is_some()));
                    put_bytes(out, state);
                    if let Some(result) = result {
                        put_bytes(out, result);
                    }
                }
            }
        }
        put_len(out, self.emitted.len());
        for (stream, event) in &self.emitted {
            put_bytes(out, stream.as_bytes());
            put_event(out, event);
        }
        put_len(out, self.partitions.len());
        for (partition, metadata) in &self.partitions {
            put_bytes(out, partition.as_bytes());
            put_bytes(out, metadata);
        }
        put_len(out, self.results.len());
        for ResultEvent {
            partition,
            stream,
            event,
            link,
        } in &self.results
        {
            put_bytes(out, partition.as_bytes());
            put_bytes(out, stream.as_bytes());
            // No stream has an empty name.
            put_bytes(out, link.as_ref().map_or(&[], |link| link.as_bytes()));
            put_event(out, event);
        }
        for number in [self.version, self.events, self.failed] {
            out.put_u32_le(number);
        }
        let missing_flag = if self.first_missing.is_some() {
            HAS_MISSING
        } else {
            0
        };
        let keys_flag = if self.keys.is_empty() { 0 } else { HAS_KEYS };
        out.put_u8(missing_flag | keys_flag | u8::from(self.completes_results));
        if let Some(position) = self.first_missing {
            out.put_u64_le(position.get());
        }
        failed::put_all(out, &self.failures);
        put_len(out, self.notes.len());
        for (stream, event) in &self.notes {
            out.put_u8(match stream {
                OwnStream::Failures => 0,
                OwnStream::EmittedStreams => 1,
            });
            put_event(out, event);
        }
        put_len(out, self.truncated.len());
        for (stream, before) in &self.truncated {
            put_bytes(out, stream.as_bytes());
            out.put_u64_le(before.get());
        }
        put_optional(out, self.attach.as_deref(), Inline::put);
        if !self.keys.is_empty() {
            put_len(out, self.keys.len());
            for change in &self.keys {
                change.put(out);
            }
        }
    }

    /// Returns an upper bound for the encoded length, in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        let view = |view: &View| 8 + view.state.len() + view.result.as_ref().map_or(0, Bytes::len);
        let views = self
            .views
            .iter()
            .map(|(partition, own)| 5 + partition.as_str().len() + own.as_ref().map_or(0, view));
        let emitted = self
            .emitted
            .iter()
            .map(|(stream, event)| 37 + stream.as_str().len() + event.size());
        let partitions = self
            .partitions
            .iter()
            .map(|(partition, metadata)| 8 + partition.as_str().len() + metadata.len());
        let results = self.results.iter().map(|result| {
            let link = result.link.as_ref().map_or(0, |link| link.as_str().len());
            45 + result.partition.as_str().len()
                + result.stream.as_str().len()
                + link
                + result.event.size()
        });
        let notes = self.notes.iter().map(|(_, event)| 34 + event.size());
        let truncated = self
            .truncated
            .iter()
            .map(|(stream, _)| 12 + stream.as_str().len());
        let lists: usize = views
            .chain(emitted)
            .chain(partitions)
            .chain(results)
            .chain(notes)
            .chain(truncated)
            .chain(self.keys.iter().map(KeyChange::encoded_len))
            .sum();
        let attach = self
            .attach
            .as_ref()
            .map_or(0, |_| 4 + inline::DEFINITION_BYTES_MAX);
        79 + lists + self.failures.len() * failed::ENCODED_BYTES_MAX + attach
    }

    pub(crate) fn read(input: &mut Input) -> Result<Step, DecodeError> {
        let projection = Id::new(input.u32()?);
        let generation = input.u32()?;
        let after = Position::new(input.u64()?);
        let through = Position::new(input.u64()?);
        let mut step = Step::new(projection, generation, after, through);
        for _ in 0..input.count(5)? {
            let partition = read_partition(input)?;
            let view = match input.u8()? {
                0 => None,
                1 => Some(View {
                    state: input.bytes()?,
                    result: None,
                }),
                2 => Some(View {
                    state: input.bytes()?,
                    result: Some(input.bytes()?),
                }),
                other => return Err(DecodeError::tag("view", other)),
            };
            step.views.push((partition, view));
        }
        for _ in 0..input.count(37)? {
            step.emitted.push((read_stream(input)?, read_event(input)?));
        }
        for _ in 0..input.count(8)? {
            step.partitions
                .push((read_partition(input)?, input.bytes()?));
        }
        for _ in 0..input.count(45)? {
            let partition = read_partition(input)?;
            let stream = read_stream(input)?;
            let link = match input.bytes()? {
                empty if empty.is_empty() => None,
                name => Some(
                    StreamName::from_utf8(name)
                        .map_err(|_| DecodeError::Invalid("invalid stream name"))?,
                ),
            };
            step.results.push(ResultEvent {
                partition,
                stream,
                event: read_event(input)?,
                link,
            });
        }
        step.version = input.u32()?;
        step.events = input.u32()?;
        step.failed = input.u32()?;
        let flags = input.u8()?;
        if flags & !(COMPLETES_RESULTS | HAS_MISSING | HAS_KEYS) != 0 {
            return Err(DecodeError::tag("step flags value", flags));
        }
        step.completes_results = flags & COMPLETES_RESULTS != 0;
        step.first_missing = read_position_if(input, flags & HAS_MISSING != 0)?;
        step.failures = failed::read_all(input)?;
        for _ in 0..input.count(34)? {
            let stream = match input.u8()? {
                0 => OwnStream::Failures,
                1 => OwnStream::EmittedStreams,
                other => return Err(DecodeError::tag("projection stream kind", other)),
            };
            step.notes.push((stream, read_event(input)?));
        }
        for _ in 0..input.count(12)? {
            step.truncated
                .push((read_stream(input)?, read_revision(input)?));
        }
        step.attach = read_optional(input, Inline::read)?.map(Arc::new);
        if flags & HAS_KEYS != 0 {
            for _ in 0..input.count(KeyChange::ENCODED_LEN_MIN)? {
                step.keys.push(KeyChange::read(input)?);
            }
        }
        Ok(step)
    }
}

pub(crate) fn decide_step<H: Heads>(heads: &H, step: &Step) -> Result<Decision, H::Error> {
    let superseded = |checkpoint| {
        let answer = Answer::Superseded(checkpoint);
        Ok(Decision::of(Outcome::Projection(answer)))
    };
    let registry = heads.projections();
    let found = registry.get(step.projection);
    let Some(projection) = found else {
        return superseded(None);
    };
    let Some(generation) = projection.generation(step.generation) else {
        return superseded(None);
    };

    // The step must start exactly at the current checkpoint and version. This makes it take effect
    // once, even if it is proposed twice or by two runners.
    let before = generation.checkpoint;
    let follows = before.position == step.after && projection.version == step.version;
    let is_in_range = step.after <= step.through && step.through <= heads.tail();
    if !follows || !is_in_range || !accepts(projection, step) {
        return superseded(Some(before));
    }

    // A view without its keys would be missing from the indexes.
    let is_indexed = projection.indexed_schema(step.generation).is_some();
    let expected_keys = if is_indexed { step.views.len() } else { 0 };
    if step.keys.len() != expected_keys {
        return superseded(Some(before));
    }

    let events = match place(heads, step, &projection.name)? {
        Ok(events) => events,
        Err(rejected) => return Ok(Decision::of(rejected)),
    };

    // Advance the generation. A step that keeps its checkpoint increments the version instead.
    let checkpoint = Checkpoint {
        position: step.through,
        digest: step.digest_after(before.digest),
    };
    let mut next = projection.with(Generation {
        checkpoint,
        events: generation.events.saturating_add(step.events.into()),
        failed: step.failed,
        results_due: generation.results_due && !step.completes_results,
        first_missing: generation.first_missing.or(step.first_missing),
        ..*generation
    });
    if step.through == step.after {
        next.version = next.version.wrapping_add(1);
    }

    // Hand an inline projection over to `apply`, if the runner requests it and is close to the
    // tail.
    let may_attach =
        step.attach.is_some() && next.rebuild.is_none() && can_attach(heads, step.through);
    next.inline = if may_attach {
        step.attach.clone()
    } else {
        None
    };

    let folded = Folded {
        projection: step.projection,
        generation: step.generation,
        position: step.through,
        views: step.views.clone(),
        keys: step.keys.clone(),
        failures: step.failures.clone(),
        attaches: next.inline.is_some(),
    };
    let effects = Effects {
        registry: Some(registry.with(next.into())),
        removed: Vec::new(),
        folded: Some(folded),
    };
    let outcome = Outcome::Projection(Answer::Stepped(checkpoint));
    Ok(Decision {
        events,
        projections: Some(Box::new(effects)),
        ..Decision::of(outcome)
    })
}

/// True if the status of a projection allows a step for one of its generations.
fn accepts(projection: &Projection, step: &Step) -> bool {
    if !step.is_correction {
        return projection.takes_steps(step.generation);
    }
    // While `apply` folds a projection, its checkpoint does not say which events its views hold.
    step.through == step.after && step.attach.is_none() && projection.inline.is_none()
}

/// True if `apply` can fold the events after a checkpoint now: they are few, and none was
/// reclaimed or redacted. A runner has to pass such an event, so that it is recorded as missing.
///
/// This looks at the registers and not at the events, because a node that catches up has stubs early.
fn can_attach<H: Heads>(heads: &H, checkpoint: Position) -> bool {
    let registers = heads.registers();
    heads.projections().inline().len() < inline::PROJECTIONS_MAX
        && heads.tail().get() - checkpoint.get() <= inline::ATTACH_EVENTS_MAX
        && registers
            .missing_through()
            .is_none_or(|missing| missing <= checkpoint)
}

/// Places the events as an append without any expectation would. The error is the rejection: a
/// stream has a tombstone.
fn place<H: Heads>(
    heads: &H,
    step: &Step,
    name: &Name,
) -> Result<Result<Vec<Placed>, Outcome>, H::Error> {
    let plan = step.plan(name);

    // Reject the whole step if one of its streams is tombstoned.
    let mut targets = Vec::with_capacity(plan.streams.len());
    for WrittenStream { stream, first, .. } in &plan.streams {
        if state_of(heads, stream, &heads.head(stream)?)? == State::Tombstoned {
            let violation = violation(*first, stream.clone(), Expected::Any, State::Tombstoned);
            return Ok(Err(rejection(heads, vec![violation])));
        }
        targets.push(Target {
            stream: stream.clone(),
            expected: Expected::Any,
            role: Role::Write,
        });
    }

    // Place the truncations first, then the planned events.
    let mut place = Placing::new(heads);
    for (stream, before) in &step.truncated {
        place.truncate(stream, *before)?;
    }
    let mut written = Append {
        condition: None,
        targets,
        events: Vec::new(),
    };
    let mut last = None;
    for (index, entry) in &plan.events {
        let stream = &plan.streams[*index as usize].stream;
        let own = |event_type: &'static str, data: Bytes, metadata: &Bytes| {
            let id = own_id(stream.as_str(), place.next_position());
            let event_type = EventType::new(event_type).expect("our own types are valid");
            Event::new(
                id,
                event_type,
                Content::Binary,
                Properties::Opaque,
                metadata.clone(),
                data,
            )
        };
        let event = match entry {
            PlannedEvent::Given(event) => event.clone(),
            PlannedEvent::Partition(partition, metadata) => {
                own(NEW_PARTITION, partition.as_bytes().clone(), metadata)
            }
            PlannedEvent::Link(metadata) => {
                let (revision, linked): &(Revision, &StreamName) =
                    last.as_ref().expect("a link follows its result");
                own(
                    EventType::LINK,
                    format!("{revision}@{linked}").into(),
                    metadata,
                )
            }
        };
        if stream.is_metastream() {
            // Whether a deleted stream is recreated depends on its new metadata.
            written.events.push((*index, event.clone()));
        }
        last = Some((place.event(stream, event)?, stream));
    }

    // Recreate soft-deleted streams. These metadata events come after all planned events.
    let last_planned = place.tail();
    for target in &written.targets {
        place.undelete(target, &written)?;
    }
    let mut events = place.into_events();
    let planned = events.partition_point(|placed| placed.position <= last_planned);
    let (causes, undeletions) = events.split_at_mut(planned);
    inherit_metadata(causes, undeletions);
    Ok(Ok(events))
}

/// Gives each event that recreates a soft-deleted stream the metadata of the write that caused it.
/// A projection can read such an event, and must see that it continues a chain instead of starting
/// one.
fn inherit_metadata(causes: &[Placed], undeletions: &mut [Placed]) {
    if undeletions.is_empty() {
        return;
    }
    let by_stream: BTreeMap<&StreamName, &Bytes> = causes
        .iter()
        .map(|cause| (&cause.stream, cause.event.metadata()))
        .collect();
    for Placed { stream, event, .. } in undeletions {
        let described = stream
            .described()
            .expect("an undeletion is an event of a metastream");
        let Some(metadata) = by_stream
            .get(&described)
            .or_else(|| by_stream.get(&*stream))
        else {
            continue;
        };
        let event_type = EventType::new(EventType::METADATA).expect("our own types are valid");
        let metadata = Bytes::clone(metadata);
        *event = Event::new(
            event.id(),
            event_type,
            Content::Json,
            Properties::Opaque,
            metadata,
            event.data().clone(),
        );
    }
}

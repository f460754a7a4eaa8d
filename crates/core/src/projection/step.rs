//! The step: the effects of a range of events on a projection, as one atomic command.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_128;

use super::registry::{put_optional, read_optional, read_partition, read_position_if};
use super::{Digest, FailedPartition, Id, Inline, KeyChange, Name, Partition, failed, inline};
use crate::event::Event;
use crate::values::wire::{
    DecodeError, Input, put_bytes, put_event, put_len, read_event, read_stream,
};
use crate::{Position, Revision, StreamName};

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
pub(crate) struct WrittenStream {
    pub(crate) stream: StreamName,
    /// The number of the first event for it, among all of the step.
    pub(crate) first: u32,
    /// True if the stream belongs to the projection, so that its owner needs no permission to it.
    is_own: bool,
}

/// An event that a step writes.
pub(crate) enum PlannedEvent {
    Given(Event),
    /// Names a new partition, with this metadata.
    Partition(Partition, Bytes),
    /// A link to the event before it, with this metadata.
    Link(Bytes),
}

/// The events of a step, in the order of their positions.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) streams: Vec<WrittenStream>,
    indexes: BTreeMap<StreamName, u32>,
    /// Each with the index of its stream.
    pub(crate) events: Vec<(u32, PlannedEvent)>,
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

    pub(crate) fn plan(&self, name: &Name) -> Plan {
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
        let after = input.position()?;
        let through = input.position()?;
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
                .push((read_stream(input)?, input.revision()?));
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

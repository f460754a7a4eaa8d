//! The registry: the replicated state of each projection.
//!
//! It is cloned with the applied state for every log entry, so it is a shared list of shared
//! entries. A clone increments a reference count, and a change copies at most [`PROJECTIONS_MAX`]
//! pointers.

use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::{Charge, Inline, Name, Partition, Schema};
use crate::values::wire::{DecodeError, Input, put_bytes, put_len};
use crate::{Position, Revision, StreamName};

/// The maximum number of projections in a cluster. Each adds up to about a KiB to every snapshot,
/// and its schemas.
/// Limit (projections): RESOURCE_EXHAUSTED.
pub const PROJECTIONS_MAX: usize = 1_000;

/// The maximum length of a fault reason, in bytes.
pub const REASON_BYTES_MAX: usize = 1024;

/// Identifies a projection. Never used again, even when the name is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(u32);

impl Id {
    /// The id with this number.
    pub const fn new(number: u32) -> Id {
        Id(number)
    }

    /// Its number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A hash over all steps of a generation.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Digest(u128);

impl Digest {
    /// The digest with this number.
    pub const fn new(number: u128) -> Digest {
        Digest(number)
    }

    /// Its number.
    pub const fn get(self) -> u128 {
        self.0
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The progress of a generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// Everything up to this position is done, inclusive.
    pub position: Position,
    /// The steps that have led there.
    pub digest: Digest,
}

impl Checkpoint {
    pub(super) fn put(self, out: &mut BytesMut) {
        out.put_u64_le(self.position.get());
        out.put_u128_le(self.digest.0);
    }

    pub(super) fn read(input: &mut Input) -> Result<Checkpoint, DecodeError> {
        let position = input.position()?;
        Ok(Checkpoint {
            position,
            digest: Digest(input.u128()?),
        })
    }
}

/// One build of all views of a projection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    /// Its number, from 1 on. Never used again for the same projection.
    pub number: u32,
    /// Its progress.
    pub checkpoint: Checkpoint,
    /// The runner emits nothing for events up to this position, because an earlier run already did.
    pub quiet_through: Position,
    /// The number of events that it has folded by steps.
    pub events: u64,
    /// The number of its partitions that have failed.
    pub failed: u32,
    /// True if the result streams may have the results of an earlier generation.
    pub results_due: bool,
    /// The position of the first event of its source that it could not fold, because that event was
    /// truncated, deleted, expired or scavenged by then. `None` if it has met no such event.
    pub first_missing: Option<Position>,
    /// Set after a restore to a position for which no backup had the states. The generation has
    /// folded events up to this position a second time, so its states may differ from those of the
    /// original cluster.
    pub recomputed_through: Option<Position>,
}

/// The flags of an encoded generation. A flag for a position means that the position follows.
const RESULTS_DUE: u8 = 1;
const HAS_MISSING: u8 = 2;
const IS_RECOMPUTED: u8 = 4;

impl Generation {
    pub(crate) fn new(number: u32) -> Generation {
        let checkpoint = Checkpoint::default();
        let quiet_through = Position::START;
        Generation {
            number,
            checkpoint,
            quiet_through,
            events: 0,
            failed: 0,
            results_due: false,
            first_missing: None,
            recomputed_through: None,
        }
    }

    fn put(&self, out: &mut BytesMut) {
        out.put_u32_le(self.number);
        self.checkpoint.put(out);
        out.put_u64_le(self.quiet_through.get());
        out.put_u64_le(self.events);
        out.put_u32_le(self.failed);
        let mut flags = 0;
        if self.results_due {
            flags |= RESULTS_DUE;
        }
        if self.first_missing.is_some() {
            flags |= HAS_MISSING;
        }
        if self.recomputed_through.is_some() {
            flags |= IS_RECOMPUTED;
        }
        out.put_u8(flags);
        for position in [self.first_missing, self.recomputed_through]
            .into_iter()
            .flatten()
        {
            out.put_u64_le(position.get());
        }
    }

    fn read(input: &mut Input) -> Result<Generation, DecodeError> {
        let number = input.u32()?;
        let checkpoint = Checkpoint::read(input)?;
        let quiet_through = input.position()?;
        let events = input.u64()?;
        let failed = input.u32()?;
        let flags = input.u8()?;
        if flags & !(RESULTS_DUE | HAS_MISSING | IS_RECOMPUTED) != 0 {
            return Err(DecodeError::tag("generation flags value", flags));
        }
        let results_due = flags & RESULTS_DUE != 0;
        let first_missing = read_position_if(input, flags & HAS_MISSING != 0)?;
        let recomputed_through = read_position_if(input, flags & IS_RECOMPUTED != 0)?;
        Ok(Generation {
            number,
            checkpoint,
            quiet_through,
            events,
            failed,
            results_due,
            first_missing,
            recomputed_through,
        })
    }
}

/// A generation that is built beside the live one. It writes no events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuild {
    /// The generation.
    pub generation: Generation,
    /// The revision of its definition, in [`Name::definitions`].
    pub definition: Revision,
    /// The reason why it cannot continue, if there is one.
    pub fault: Option<Reason>,
    /// True if an operator has confirmed that it replaces the live generation even if events are
    /// missing.
    pub is_confirmed: bool,
    /// The columns and indexes of its definition.
    pub schema: Option<Arc<Schema>>,
}

impl Rebuild {
    /// True if it may not replace the live generation until an operator confirms that.
    pub fn needs_confirmation(&self) -> bool {
        self.generation.first_missing.is_some() && !self.is_confirmed
    }

    fn put(&self, out: &mut BytesMut) {
        self.generation.put(out);
        out.put_u64_le(self.definition.get());
        put_optional(out, self.fault.as_ref(), Reason::put);
        out.put_u8(u8::from(self.is_confirmed));
    }

    fn read(input: &mut Input) -> Result<Rebuild, DecodeError> {
        let generation = Generation::read(input)?;
        let definition = input.revision()?;
        let fault = read_optional(input, Reason::read)?;
        Ok(Rebuild {
            generation,
            definition,
            fault,
            is_confirmed: input.flag()?,
            // It follows at the end of the projection.
            schema: None,
        })
    }
}

/// The duration of a projection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Forever.
    Continuous,
    /// Up to the end of the log as it was when the projection was defined.
    OneTime,
    /// As `OneTime`, and deleted a while after it has ended.
    Transient,
}

impl Mode {
    pub(super) fn byte(self) -> u8 {
        match self {
            Mode::Continuous => 0,
            Mode::OneTime => 1,
            Mode::Transient => 2,
        }
    }

    pub(super) fn read(input: &mut Input) -> Result<Mode, DecodeError> {
        Ok(match input.u8()? {
            0 => Mode::Continuous,
            1 => Mode::OneTime,
            2 => Mode::Transient,
            other => return Err(DecodeError::tag("projection mode", other)),
        })
    }
}

/// The reason why a projection or a partition is faulted, at most [`REASON_BYTES_MAX`] bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason(ByteString);

impl Reason {
    /// Creates a reason, truncated to the maximum length.
    pub fn new(text: &str) -> Reason {
        Reason(text[..text.floor_char_boundary(REASON_BYTES_MAX)].into())
    }

    /// Returns it as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_bytes(out, self.0.as_bytes());
    }

    pub(super) fn read(input: &mut Input) -> Result<Reason, DecodeError> {
        Ok(Reason::new(&input.text()?))
    }
}

/// The status of a projection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunStatus {
    /// Its steps are applied.
    Running,
    /// It was disabled.
    Stopped,
    /// It was disabled, and the caller did not want to wait for a checkpoint. As all steps carry
    /// theirs, this differs from `Stopped` in its name only.
    Aborted,
    /// It cannot fold the first event that it selects after its checkpoint.
    Faulted(Reason),
    /// It has reached its end.
    Completed,
}

impl RunStatus {
    fn put(&self, out: &mut BytesMut) {
        match self {
            RunStatus::Running => out.put_u8(0),
            RunStatus::Stopped => out.put_u8(1),
            RunStatus::Aborted => out.put_u8(2),
            RunStatus::Faulted(reason) => {
                out.put_u8(3);
                reason.put(out);
            }
            RunStatus::Completed => out.put_u8(4),
        }
    }

    fn read(input: &mut Input) -> Result<RunStatus, DecodeError> {
        Ok(match input.u8()? {
            0 => RunStatus::Running,
            1 => RunStatus::Stopped,
            2 => RunStatus::Aborted,
            3 => RunStatus::Faulted(Reason::read(input)?),
            4 => RunStatus::Completed,
            other => return Err(DecodeError::tag("projection status", other)),
        })
    }
}

/// An entry of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Projection {
    /// Identifies it.
    pub id: Id,
    /// Its name, which no other one has.
    pub name: Name,
    /// The revision of the definition that counts, in [`Name::definitions`].
    pub definition: Revision,
    /// Its duration.
    pub mode: Mode,
    /// Its status.
    pub status: RunStatus,
    /// True if its script may emit events.
    pub emits: bool,
    /// The number of times that it was reset.
    pub epoch: u32,
    /// Counts its changes, and the steps that left a checkpoint where it was.
    pub version: u32,
    /// The generation whose views are shown.
    pub live: Generation,
    /// The generation that is built beside it, if there is one.
    pub rebuild: Option<Rebuild>,
    /// Its operations, while `apply` folds it. Its views then hold the whole log, whatever the
    /// checkpoint.
    pub inline: Option<Arc<Inline>>,
    /// The node that runs it. None: the leader.
    pub node: Option<u64>,
    /// The highest number of a generation that it ever had.
    pub last_generation: u32,
    /// The columns and indexes of the live generation.
    pub schema: Option<Arc<Schema>>,
    /// The account against whose shares it counts. `None` if its owner is an administrator.
    pub charge: Option<Charge>,
}

/// The format of an entry.
const VERSION: u8 = 2;

impl Projection {
    /// True if its steps are applied.
    pub fn is_running(&self) -> bool {
        self.status == RunStatus::Running
    }

    /// True if it stopped at an event that it cannot fold.
    pub fn is_faulted(&self) -> bool {
        matches!(self.status, RunStatus::Faulted(_))
    }

    /// The revision of the definition of its rebuild if it has one, and otherwise of the live
    /// definition.
    pub fn newest_definition(&self) -> Revision {
        self.rebuild
            .as_ref()
            .map_or(self.definition, |rebuild| rebuild.definition)
    }

    /// The generation with this number, if it has it still.
    pub fn generation(&self, number: u32) -> Option<&Generation> {
        self.generations()
            .find(|generation| generation.number == number)
    }

    /// Its generations: the live one, and the one that is being built.
    pub fn generations(&self) -> impl Iterator<Item = &Generation> {
        [
            Some(&self.live),
            self.rebuild.as_ref().map(|rebuild| &rebuild.generation),
        ]
        .into_iter()
        .flatten()
    }

    /// Returns the schema of the generation with this number, if that has indexes.
    pub fn indexed_schema(&self, generation: u32) -> Option<&Arc<Schema>> {
        let schema = match &self.rebuild {
            _ if generation == self.live.number => self.schema.as_ref(),
            Some(rebuild) if generation == rebuild.generation.number => rebuild.schema.as_ref(),
            Some(_) | None => None,
        };
        schema.filter(|schema| !schema.indexes().is_empty())
    }

    /// Returns the rebuild if it is running. It also runs while the live generation is faulted,
    /// because it may fix the fault.
    pub fn running_rebuild(&self) -> Option<&Rebuild> {
        self.rebuild
            .as_ref()
            .filter(|rebuild| rebuild.fault.is_none() && (self.is_running() || self.is_faulted()))
    }

    /// True if steps of the generation with this number are applied.
    pub fn takes_steps(&self, generation: u32) -> bool {
        if generation == self.live.number {
            return self.is_running() && self.inline.is_none();
        }
        self.running_rebuild()
            .is_some_and(|rebuild| rebuild.generation.number == generation)
    }

    /// The same with a generation in place of the one with its number.
    pub(crate) fn with(&self, generation: Generation) -> Projection {
        let mut next = self.clone();
        match &mut next.rebuild {
            Some(rebuild) if rebuild.generation.number == generation.number => {
                rebuild.generation = generation
            }
            Some(_) | None => next.live = generation,
        }
        next
    }

    /// Its bytes, for the disk and for snapshots.
    pub fn encode(&self) -> Bytes {
        let rebuilt_schema = self.rebuild.as_ref().and_then(|new| new.schema.as_deref());
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u32_le(self.id.0);
        put_bytes(&mut out, self.name.as_bytes());
        out.put_u64_le(self.definition.get());
        out.put_u8(self.mode.byte());
        self.status.put(&mut out);
        out.put_u8(u8::from(self.emits));
        out.put_u32_le(self.epoch);
        out.put_u32_le(self.version);
        out.put_u32_le(self.last_generation);
        self.live.put(&mut out);
        put_optional(&mut out, self.rebuild.as_ref(), Rebuild::put);
        put_optional(&mut out, self.inline.as_deref(), Inline::put);
        put_optional(&mut out, self.node.as_ref(), |node, out| {
            out.put_u64_le(*node)
        });
        put_optional(&mut out, self.schema.as_deref(), Schema::put);
        put_optional(&mut out, rebuilt_schema, Schema::put);
        if let Some(charge) = &self.charge {
            charge.put(&mut out);
        }
        out.freeze()
    }

    /// Decodes the projection.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are invalid or from a newer release.
    pub fn decode(bytes: Bytes) -> Result<Projection, DecodeError> {
        let mut input = Input::new(bytes);
        input.version(VERSION)?;
        let id = Id(input.u32()?);
        let name = read_name(&mut input)?;
        let definition = input.revision()?;
        let mode = Mode::read(&mut input)?;
        let status = RunStatus::read(&mut input)?;
        let emits = input.flag()?;
        let epoch = input.u32()?;
        let version = input.u32()?;
        let last_generation = input.u32()?;
        let live = Generation::read(&mut input)?;
        let mut rebuild = read_optional(&mut input, Rebuild::read)?;
        let inline = read_optional(&mut input, Inline::read)?.map(Arc::new);
        let node = read_optional(&mut input, Input::u64)?;
        let schema = read_optional(&mut input, Schema::read)?.map(Arc::new);
        let rebuilt_schema = read_optional(&mut input, Schema::read)?.map(Arc::new);
        if let Some(rebuild) = &mut rebuild {
            rebuild.schema = rebuilt_schema;
        }
        let charge = if input.is_at_end() {
            None
        } else {
            Some(Charge::read(&mut input)?)
        };
        input.end()?;
        Ok(Projection {
            id,
            name,
            definition,
            mode,
            status,
            emits,
            epoch,
            version,
            live,
            rebuild,
            inline,
            node,
            last_generation,
            schema,
            charge,
        })
    }
}

pub(super) fn read_name(input: &mut Input) -> Result<Name, DecodeError> {
    Name::new(input.text()?).map_err(|_| DecodeError::Invalid("invalid projection name"))
}

pub(super) fn read_partition(input: &mut Input) -> Result<Partition, DecodeError> {
    Partition::new(input.text()?).map_err(|_| DecodeError::Invalid("invalid partition name"))
}

pub(super) fn read_position_if(
    input: &mut Input,
    is_present: bool,
) -> Result<Option<Position>, DecodeError> {
    if is_present {
        Ok(Some(input.position()?))
    } else {
        Ok(None)
    }
}

pub(super) fn put_optional<T>(
    out: &mut BytesMut,
    value: Option<&T>,
    put: impl FnOnce(&T, &mut BytesMut),
) {
    out.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        put(value, out);
    }
}

pub(super) fn read_optional<T>(
    input: &mut Input,
    read: impl FnOnce(&mut Input) -> Result<T, DecodeError>,
) -> Result<Option<T>, DecodeError> {
    input.flag()?.then(|| read(input)).transpose()
}

/// All projections. Copies share it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registry {
    /// The highest id that was ever given.
    last_id: u32,
    /// Ascending by id.
    projections: Arc<Vec<Arc<Projection>>>,
    /// The projections that `apply` folds. `None` if there are none, so that appends pay nothing.
    inline: Option<Arc<[Arc<Projection>]>>,
}

impl Registry {
    /// The registry with these projections, in any order. `last_id` is the highest id that was ever
    /// given.
    pub fn new(last_id: u32, projections: impl IntoIterator<Item = Projection>) -> Registry {
        let mut projections: Vec<_> = projections.into_iter().map(Arc::new).collect();
        projections.sort_by_key(|projection| projection.id);
        let highest = projections.last().map_or(0, |last| last.id.0);
        Registry::of(last_id.max(highest), projections)
    }

    fn of(last_id: u32, projections: Vec<Arc<Projection>>) -> Registry {
        let inline: Vec<_> = projections
            .iter()
            .filter(|projection| projection.inline.is_some())
            .cloned()
            .collect();
        Registry {
            last_id,
            projections: Arc::new(projections),
            inline: (!inline.is_empty()).then(|| inline.into()),
        }
    }

    /// The projections that `apply` folds.
    pub fn inline(&self) -> &[Arc<Projection>] {
        self.inline.as_deref().unwrap_or_default()
    }

    /// True if there never was a projection.
    pub fn is_untouched(&self) -> bool {
        self.last_id == 0
    }

    /// The highest id that was ever given; 0 if none was.
    pub fn last_id(&self) -> u32 {
        self.last_id
    }

    /// The number of projections.
    pub fn len(&self) -> usize {
        self.projections.len()
    }

    /// True if there is no projection.
    pub fn is_empty(&self) -> bool {
        self.projections.is_empty()
    }

    /// Returns the registry after an import has written a stub at this position. The inline projections that read
    /// its stream lack that event, whose type is unknown. `category` is that of the stream.
    #[must_use]
    pub fn with_missing(&self, stream: &str, category: Option<&str>, at: Position) -> Registry {
        let mut registry = self.clone();
        for projection in self.inline() {
            let inline = projection.inline.as_deref();
            let is_read = inline.is_some_and(|inline| inline.reads(stream, category));
            if is_read && projection.live.first_missing.is_none() {
                let mut incomplete = Projection::clone(projection);
                incomplete.live.first_missing = Some(at);
                registry = registry.with(Arc::new(incomplete));
            }
        }
        registry
    }

    /// The projections, in the order in which they were created.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Projection>> {
        self.projections.iter()
    }

    /// The projection with this id.
    pub fn get(&self, id: Id) -> Option<&Arc<Projection>> {
        let index = self
            .projections
            .binary_search_by_key(&id, |projection| projection.id)
            .ok()?;
        self.projections.get(index)
    }

    /// The projection with this name.
    pub fn named(&self, name: &str) -> Option<&Arc<Projection>> {
        self.projections
            .iter()
            .find(|projection| projection.name.as_str() == name)
    }

    /// True if this is the event that defines a projection.
    pub fn is_defined_by(&self, stream: &StreamName, revision: Revision) -> bool {
        let Some(name) = stream.as_str().strip_prefix(super::STREAMS) else {
            return false;
        };
        self.named(name).is_some_and(|projection| {
            projection.definition == revision
                || projection
                    .rebuild
                    .as_ref()
                    .is_some_and(|new| new.definition == revision)
        })
    }

    /// True if both are the same copy. False does not mean that they differ.
    pub fn is_same_copy(&self, other: &Registry) -> bool {
        Arc::ptr_eq(&self.projections, &other.projections) && self.last_id == other.last_id
    }

    /// The same with a projection in place of the one with its id, or in addition.
    pub(crate) fn with(&self, projection: Arc<Projection>) -> Registry {
        let mut projections = Vec::with_capacity(self.projections.len() + 1);
        projections.extend_from_slice(&self.projections);
        let last_id = self.last_id.max(projection.id.0);
        match projections.binary_search_by_key(&projection.id, |own| own.id) {
            Ok(index) => projections[index] = projection,
            Err(index) => projections.insert(index, projection),
        }
        Registry::of(last_id, projections)
    }

    /// The same without a projection.
    pub(crate) fn without(&self, id: Id) -> Registry {
        let others = self
            .projections
            .iter()
            .filter(|own| own.id != id)
            .cloned()
            .collect();
        Registry::of(self.last_id, others)
    }

    /// Its bytes, for snapshots.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u32_le(self.last_id);
        put_len(&mut out, self.projections.len());
        for projection in self.iter() {
            put_bytes(&mut out, &projection.encode());
        }
        out.freeze()
    }

    /// Decodes the registry.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are invalid or from a newer release.
    pub fn decode(bytes: Bytes) -> Result<Registry, DecodeError> {
        let mut input = Input::new(bytes);
        let last_id = input.u32()?;
        let count = input.count(4)?;
        let mut projections = Vec::with_capacity(count);
        for _ in 0..count {
            projections.push(Projection::decode(input.bytes()?)?);
        }
        input.end()?;
        Ok(Registry::new(last_id, projections))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn projection(id: u32, status: RunStatus) -> Projection {
        let generation = |number| Generation {
            number,
            checkpoint: Checkpoint {
                position: Position::new(8),
                digest: Digest(9),
            },
            quiet_through: Position::new(10),
            events: 11,
            failed: 12,
            results_due: true,
            first_missing: (id > 1).then_some(Position::new(15)),
            recomputed_through: id.is_multiple_of(2).then_some(Position::new(16)),
        };
        let schema = Schema::from_json(r#"{"columns":{"a":"text"},"indexes":[["a"]]}"#);
        let schema = Arc::new(schema.expect("valid"));
        Projection {
            id: Id(id),
            name: Name::new(format!("p{id}")).expect("a name"),
            definition: Revision::saturating(3),
            mode: Mode::OneTime,
            status,
            emits: true,
            epoch: 4,
            version: 5,
            live: generation(6),
            rebuild: id.is_multiple_of(2).then(|| Rebuild {
                generation: generation(7),
                definition: Revision::saturating(13),
                fault: (id == 2).then(|| Reason::new("no")),
                is_confirmed: id == 4,
                schema: (id == 4).then(|| schema.clone()),
            }),
            inline: (id == 3).then(|| {
                Inline::parse(r#"{"inline":{"on":{"A":"remove"}}}"#)
                    .expect("valid")
                    .into()
            }),
            node: (id > 2).then_some(14),
            last_generation: 7,
            schema: (id == 5).then_some(schema),
            charge: Charge::of(format!(r#"{{"runAs":"ann","charged":{}}}"#, id > 3).as_bytes()),
        }
    }

    #[test]
    fn a_registry_is_read_as_it_was_written_and_only_in_full() {
        let statuses = [
            RunStatus::Running,
            RunStatus::Stopped,
            RunStatus::Aborted,
            RunStatus::Faulted(Reason::new("no")),
            RunStatus::Completed,
        ];
        let registry = Registry::new(
            99,
            (1..)
                .zip(statuses)
                .map(|(id, status)| projection(id, status)),
        );
        let bytes = registry.encode();
        assert_eq!(Registry::decode(bytes.clone()), Ok(registry));
        for cut in 0..bytes.len() {
            assert!(Registry::decode(bytes.slice(..cut)).is_err());
        }
    }

    #[test]
    fn a_reason_that_is_too_long_is_cut_between_letters() {
        let reason = Reason::new(&"ä".repeat(REASON_BYTES_MAX));
        assert_eq!(reason.as_str().len(), REASON_BYTES_MAX);
        let reason = Reason::new(&format!("x{}", "ä".repeat(REASON_BYTES_MAX)));
        assert_eq!(reason.as_str().len(), REASON_BYTES_MAX - 1);
    }

    #[test]
    fn projections_are_found_by_id_and_by_name() {
        let registry = Registry::new(
            0,
            [
                projection(3, RunStatus::Running),
                projection(1, RunStatus::Stopped),
            ],
        );
        assert_eq!(
            registry.get(Id(3)).map(|found| found.name.as_str()),
            Some("p3")
        );
        assert_eq!(registry.named("p1").map(|found| found.id), Some(Id(1)));
        assert!(registry.get(Id(2)).is_none() && registry.named("p2").is_none());
        let fewer = registry.without(Id(3));
        assert_eq!(
            (fewer.len(), fewer.last_id()),
            (1, 3),
            "the id is not given again"
        );
        let stream = Name::new("p1").expect("a name").definitions();
        assert!(registry.is_defined_by(&stream, Revision::saturating(3)));
        assert!(!registry.is_defined_by(&stream, Revision::saturating(4)));
    }
}

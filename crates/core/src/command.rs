//! Commands: the content of the replicated log.
//!
//! A [`Command`] is atomic: it is applied entirely or not at all. The leader collects commands into
//! a [`Batch`], stamps it with its time and proposes it as one Raft entry. The same encoding is
//! used on disk, between nodes and from a follower to the leader, so an event's bytes are copied
//! but never encoded twice.

use annals_system_streams::StreamKind;
use bytes::{BufMut, Bytes, BytesMut};

use crate::event::{self, Event, EventId, EventType};
use crate::housekeeping::Housekeeping;
use crate::import::{self, Import, Imported};
use crate::origin::SaltSeed;
use crate::projection::Step;
use crate::query::Condition;
use crate::wire::{DecodeError, Input};
use crate::{Expected, Principal, Proof, Revision, StreamName, Timestamp};

/// One decision to be made in `apply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Append events to one or more streams.
    Append(Append),
    /// Soft-delete a stream: it can be appended to again.
    Delete {
        /// The stream, never a metastream.
        stream: StreamName,
        /// The state it must be in.
        expected: Expected,
    },
    /// Permanently delete a stream. It cannot be written again.
    Tombstone {
        /// The stream, never a metastream.
        stream: StreamName,
        /// The state it must be in.
        expected: Expected,
    },
    /// Apply a command if the principal has the permissions for it, and record the principal as the
    /// author of its events. A command without this wrapper comes from the cluster itself, or from a
    /// cluster without authentication.
    For {
        /// The caller.
        principal: Principal,
        /// The seed of the salts, if the events are salted. Boxed, so that it barely increases the
        /// size of every command.
        seed: Option<Box<SaltSeed>>,
        /// The command, never another `For`.
        command: Box<Command>,
    },
    /// Import events that were recorded elsewhere.
    Import(Import),
    /// Commit one step of a projection. Boxed, so that it does not increase the size of every
    /// command.
    Project(Box<Step>),
    /// An internal command of the cluster.
    Housekeeping(Housekeeping),
}

/// Events for one or more streams, under conditions on the same or others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// Each stream once. Violations are reported in this order.
    pub targets: Vec<Target>,
    /// The events in the order in which they get their positions, each with
    /// the index of its stream in `targets`.
    pub events: Vec<(u32, Event)>,
    /// The condition on the whole log. Boxed, so that it barely increases the size of every command.
    pub condition: Option<Box<Condition>>,
}

/// A stream that an append writes or checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The stream.
    pub stream: StreamName,
    /// The state it must be in.
    pub expected: Expected,
    /// Its role in the append.
    pub role: Role,
}

/// The role of a stream in an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Writes it, possibly no event: that still undeletes (docs/reference/protocol.md#append).
    Write,
    /// Only checks its state.
    Check,
}

impl Append {
    /// An append to a single stream.
    pub fn single(stream: StreamName, expected: Expected, events: Vec<Event>) -> Self {
        Append {
            targets: vec![Target {
                stream,
                expected,
                role: Role::Write,
            }],
            events: events.into_iter().map(|event| (0, event)).collect(),
            condition: None,
        }
    }
}

/// Commands that are proposed together, in order, with the leader's time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The leader's clock when it proposed. `apply` takes the later of this and the time of the
    /// latest event.
    pub stamped: Timestamp,
    /// The commands, in the order in which they are decided.
    pub commands: Vec<Command>,
}

const BATCH_VERSION: u8 = 2;

impl Batch {
    /// Encodes a batch from commands that are already encoded.
    pub fn encode(stamped: Timestamp, commands: &[Bytes]) -> Bytes {
        let size: usize = commands.iter().map(|command| command.len() + 4).sum();
        let mut out = BytesMut::with_capacity(13 + size);
        out.put_u8(BATCH_VERSION);
        out.put_u64_le(stamped.ticks());
        put_len(&mut out, commands.len());
        for command in commands {
            put_bytes(&mut out, command);
        }
        out.freeze()
    }

    /// Decodes a batch. Payloads share the memory of `bytes`.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are not a batch that this version can read,
    /// or an event's content does not match its checksum.
    pub fn decode(bytes: Bytes) -> Result<Batch, DecodeError> {
        let mut input = Input::new(bytes);
        input.version(BATCH_VERSION)?;
        let stamped = Timestamp::from_ticks(input.u64()?);
        let count = input.count(4)?;
        let mut commands = Vec::with_capacity(count);
        for _ in 0..count {
            commands.push(Command::decode(input.bytes()?)?);
        }
        input.end()?;
        Ok(Batch { stamped, commands })
    }
}

/// The tag (first byte) of an encoded command. All other tags belong to [`Housekeeping`].
const APPEND: u8 = 1;
const DELETE: u8 = 2;
const TOMBSTONE: u8 = 3;
const FOR: u8 = 5;
const FOR_SALTED: u8 = 6;
/// An append that is followed by its condition.
const CONDITIONAL_APPEND: u8 = 7;
const IMPORT: u8 = 48;
const IMPORT_KEEPING_TIMES: u8 = 49;
const PROJECT: u8 = 81;
/// A step that is a correction. Its own tag exempts it from the disk reserve.
const CORRECT: u8 = 82;

/// The encodings of the proofs that are not the revision of an account. No revision is that high.
const ANONYMOUS: u64 = u64::MAX;
const VOUCHED_BY_NODE: u64 = u64::MAX - 1;
/// Is followed by the two revisions of [`Proof::External`].
const EXTERNAL: u64 = u64::MAX - 2;
const EXTERNAL_REVISIONS_BYTES: usize = 2 * size_of::<u64>();
const NEVER_REVOKED: u64 = u64::MAX;

impl Command {
    /// True if an encoded command is a [`Housekeeping`] command, or a correction of a projection's
    /// states. These are accepted even when the disk is nearly full.
    pub fn is_housekeeping(encoded: &[u8]) -> bool {
        let clients = [
            APPEND,
            CONDITIONAL_APPEND,
            DELETE,
            TOMBSTONE,
            FOR,
            FOR_SALTED,
            IMPORT,
            IMPORT_KEEPING_TIMES,
            PROJECT,
        ];
        let command = match encoded.split_first() {
            Some((&FOR, wrapped)) => skip_principal(wrapped).unwrap_or_default(),
            Some((&FOR_SALTED, salted)) => salted
                .get(size_of::<SaltSeed>()..)
                .and_then(skip_principal)
                .unwrap_or_default(),
            Some(_) | None => encoded,
        };
        command.first().is_some_and(|tag| !clients.contains(tag))
    }

    /// True if the command writes only metadata, tombstones, audit events, the progress of an erasure
    /// or the cluster's own events. Such commands are needed to free disk space, because metadata sets
    /// the retention of a stream.
    pub fn can_free_space(&self) -> bool {
        match self {
            Command::Append(append) => append.events.iter().all(|(target, _)| {
                let stream = append
                    .targets
                    .get(*target as usize)
                    .map(|target| &target.stream);
                stream.is_some_and(|stream| {
                    let kind = annals_system_streams::kind_of(stream.as_str());
                    stream.is_metastream()
                        || matches!(kind, Some(StreamKind::Audit | StreamKind::Erasure))
                })
            }),
            Command::Import(_) => false,
            Command::Project(step) => step.is_correction,
            Command::For { command, .. } => command.can_free_space(),
            Command::Delete { .. } | Command::Tombstone { .. } | Command::Housekeeping(_) => true,
        }
    }

    /// Returns the events that the client wants to write.
    pub fn events_mut(&mut self) -> Box<dyn Iterator<Item = &mut Event> + '_> {
        match self {
            Command::Append(append) => Box::new(append.events.iter_mut().map(|(_, event)| event)),
            Command::Import(import) => {
                Box::new(import.events.iter_mut().map(|imported| &mut imported.event))
            }
            Command::For { command, .. } => command.events_mut(),
            Command::Delete { .. }
            | Command::Tombstone { .. }
            | Command::Project(_)
            | Command::Housekeeping(_) => Box::new(std::iter::empty()),
        }
    }

    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.encoded_len());
        self.put(&mut out);
        out.freeze()
    }

    fn put(&self, out: &mut BytesMut) {
        match self {
            Command::Append(append) => {
                out.put_u8(match append.condition {
                    Some(_) => CONDITIONAL_APPEND,
                    None => APPEND,
                });
                put_len(out, append.targets.len());
                for target in &append.targets {
                    out.put_u8(match target.role {
                        Role::Write => 0,
                        Role::Check => 1,
                    });
                    put_expected(out, target.expected);
                    put_bytes(out, target.stream.as_bytes());
                }
                put_len(out, append.events.len());
                for (target, event) in &append.events {
                    out.put_u32_le(*target);
                    put_event(out, event);
                }
                if let Some(condition) = &append.condition {
                    condition.put(out);
                }
            }
            Command::Delete { stream, expected } => {
                out.put_u8(DELETE);
                put_expected(out, *expected);
                put_bytes(out, stream.as_bytes());
            }
            Command::Tombstone { stream, expected } => {
                out.put_u8(TOMBSTONE);
                put_expected(out, *expected);
                put_bytes(out, stream.as_bytes());
            }
            Command::For {
                principal,
                seed,
                command,
            } => {
                match seed {
                    None => out.put_u8(FOR),
                    Some(seed) => {
                        out.put_u8(FOR_SALTED);
                        out.put_slice(&seed.0);
                    }
                }
                put_principal(out, principal);
                command.put(out);
            }
            Command::Import(Import {
                events,
                keeps_times,
            }) => {
                out.put_u8(if *keeps_times {
                    IMPORT_KEEPING_TIMES
                } else {
                    IMPORT
                });
                put_len(out, events.len());
                for Imported {
                    stream,
                    revision,
                    created,
                    event,
                } in events
                {
                    put_bytes(out, stream.as_bytes());
                    // No revision exceeds TOMBSTONE, so `u64::MAX` can encode `None`.
                    out.put_u64_le(revision.map_or(u64::MAX, Revision::get));
                    out.put_u64_le(created.ticks());
                    put_event(out, event);
                }
            }
            Command::Project(step) => {
                out.put_u8(if step.is_correction { CORRECT } else { PROJECT });
                step.put(out);
            }
            Command::Housekeeping(command) => command.put(out),
        }
    }

    /// Returns the number of bytes to allocate for [`Command::encode`].
    pub fn encoded_len(&self) -> usize {
        match self {
            Command::Append(append) => {
                let targets: usize = append
                    .targets
                    .iter()
                    .map(|target| 14 + target.stream.as_str().len())
                    .sum();
                let events: usize = append
                    .events
                    .iter()
                    .map(|(_, event)| 37 + event.size())
                    .sum();
                let condition = append.condition.as_deref();
                9 + targets + events + condition.map_or(0, Condition::encoded_len)
            }
            Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => {
                14 + stream.as_str().len()
            }
            Command::For {
                principal,
                seed,
                command,
            } => {
                let seed_len = seed.as_ref().map_or(0, |seed| seed.0.len());
                1 + seed_len + principal_len(principal) + command.encoded_len()
            }
            Command::Import(Import { events, .. }) => {
                5 + events
                    .iter()
                    .map(|one| 53 + one.stream.as_str().len() + one.event.size())
                    .sum::<usize>()
            }
            Command::Project(step) => 1 + step.encoded_len(),
            Command::Housekeeping(command) => command.encoded_len(),
        }
    }

    /// Decodes a command. Payloads share the memory of `bytes`.
    ///
    /// # Errors
    /// As [`Batch::decode`].
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let mut input = Input::new(bytes);
        let command = match input.u8()? {
            wrapper @ (FOR | FOR_SALTED) => {
                let mut seed = None;
                if wrapper == FOR_SALTED {
                    seed = Some(Box::new(SaltSeed(input.uuid()?.into_bytes())));
                }
                let principal = read_principal(&mut input)?;
                let command = match input.u8()? {
                    FOR | FOR_SALTED => {
                        return Err(DecodeError::Invalid("nested command for a principal"));
                    }
                    tag => Box::new(Self::read(tag, &mut input)?),
                };
                Command::For {
                    principal,
                    seed,
                    command,
                }
            }
            tag => Self::read(tag, &mut input)?,
        };
        input.end()?;
        Ok(command)
    }

    /// Reads the command that follows its tag.
    fn read(tag: u8, input: &mut Input) -> Result<Command, DecodeError> {
        Ok(match tag {
            APPEND | CONDITIONAL_APPEND => {
                let count = input.count(6)?;
                let mut targets = Vec::with_capacity(count);
                for _ in 0..count {
                    let role = match input.u8()? {
                        0 => Role::Write,
                        1 => Role::Check,
                        other => return Err(DecodeError::tag("role", other)),
                    };
                    let expected = read_expected(input)?;
                    targets.push(Target {
                        stream: read_stream(input)?,
                        expected,
                        role,
                    });
                }
                let count = input.count(37)?;
                let mut events = Vec::with_capacity(count);
                for _ in 0..count {
                    let target = input.u32()?;
                    if target as usize >= targets.len() {
                        return Err(DecodeError::Invalid(
                            "event refers to an unknown target stream",
                        ));
                    }
                    events.push((target, read_event(input)?));
                }
                let mut condition = None;
                if tag == CONDITIONAL_APPEND {
                    condition = Some(Box::new(Condition::read(input)?));
                }
                Command::Append(Append {
                    targets,
                    events,
                    condition,
                })
            }
            DELETE => {
                let expected = read_expected(input)?;
                Command::Delete {
                    stream: read_stream(input)?,
                    expected,
                }
            }
            TOMBSTONE => {
                let expected = read_expected(input)?;
                Command::Tombstone {
                    stream: read_stream(input)?,
                    expected,
                }
            }
            IMPORT => Command::Import(read_import(input, false)?),
            IMPORT_KEEPING_TIMES => Command::Import(read_import(input, true)?),
            PROJECT => Command::Project(Box::new(Step::read(input)?)),
            CORRECT => Command::Project(Box::new(Step {
                is_correction: true,
                ..Step::read(input)?
            })),
            other => Command::Housekeeping(Housekeeping::read(other, input)?),
        })
    }
}

fn principal_len(principal: &Principal) -> usize {
    let revisions_len = match principal.proof {
        Proof::External { .. } => EXTERNAL_REVISIONS_BYTES,
        Proof::Anonymous | Proof::Account(_) | Proof::LocalToken | Proof::Node => 0,
    };
    17 + revisions_len
        + principal.name.len()
        + principal
            .groups
            .iter()
            .map(|group| 4 + group.len())
            .sum::<usize>()
}

fn put_principal(out: &mut BytesMut, principal: &Principal) {
    match principal.proof {
        Proof::Account(revision) => out.put_u64_le(revision.get()),
        Proof::Node => out.put_u64_le(VOUCHED_BY_NODE),
        Proof::Anonymous | Proof::LocalToken => out.put_u64_le(ANONYMOUS),
        Proof::External {
            providers,
            revocation,
        } => {
            out.put_u64_le(EXTERNAL);
            out.put_u64_le(providers.get());
            out.put_u64_le(revocation.map_or(NEVER_REVOKED, Revision::get));
        }
    }
    put_bytes(out, principal.name.as_bytes());
    put_len(out, principal.groups.len());
    for group in &principal.groups {
        put_bytes(out, group.as_bytes());
    }
}

/// Returns the bytes after an encoded principal; `None` if it is truncated.
fn skip_principal(encoded: &[u8]) -> Option<&[u8]> {
    fn skip_string(encoded: &[u8]) -> Option<&[u8]> {
        let (length, rest) = encoded.split_first_chunk()?;
        rest.get(u32::from_le_bytes(*length) as usize..)
    }
    let (proof, mut after_proof) = encoded.split_first_chunk()?;
    if u64::from_le_bytes(*proof) == EXTERNAL {
        after_proof = after_proof.get(EXTERNAL_REVISIONS_BYTES..)?;
    }
    let (groups, mut rest) = skip_string(after_proof)?.split_first_chunk()?;
    for _ in 0..u32::from_le_bytes(*groups) {
        rest = skip_string(rest)?;
    }
    Some(rest)
}

fn read_principal(input: &mut Input) -> Result<Principal, DecodeError> {
    let proof = match input.u64()? {
        VOUCHED_BY_NODE => Proof::Node,
        EXTERNAL => {
            let providers = Revision::new(input.u64()?);
            let revocation = Revision::new(input.u64()?);
            match providers {
                Some(providers) => Proof::External {
                    providers,
                    revocation,
                },
                None => Proof::Anonymous,
            }
        }
        number => Revision::new(number).map_or(Proof::Anonymous, Proof::Account),
    };
    let name = input.text()?.to_string();
    let count = input.count(4)?;
    let mut groups = Vec::with_capacity(count);
    for _ in 0..count {
        groups.push(input.text()?.to_string());
    }
    Ok(Principal {
        name,
        groups,
        proof,
    })
}

fn read_import(input: &mut Input, keeps_times: bool) -> Result<Import, DecodeError> {
    let count = input.count(53)?;
    if count > import::EVENTS_MAX {
        return Err(DecodeError::Invalid("too many events in an import"));
    }
    let mut events = Vec::with_capacity(count);
    for _ in 0..count {
        let stream = read_stream(input)?;
        let revision = Revision::new(input.u64()?);
        let created = Timestamp::from_ticks(input.u64()?);
        events.push(Imported {
            stream,
            revision,
            created,
            event: read_event(input)?,
        });
    }
    Ok(Import {
        events,
        keeps_times,
    })
}

pub(crate) fn put_event(out: &mut BytesMut, event: &Event) {
    out.put_u8(event::flags(event.content, event.properties));
    out.put_u32_le(event.checksum);
    out.put_slice(event.id.uuid().as_bytes());
    put_bytes(out, event.event_type.as_bytes());
    put_bytes(out, &event.metadata);
    put_bytes(out, &event.data);
}

pub(crate) fn read_event(input: &mut Input) -> Result<Event, DecodeError> {
    let (content, properties) =
        event::labels(input.u8()?).ok_or(DecodeError::Invalid("unknown event flags"))?;
    let checksum = input.u32()?;
    let id = EventId::new(input.uuid()?).ok_or(DecodeError::Invalid("nil event id"))?;
    let event_type =
        EventType::new(input.text()?).map_err(|_| DecodeError::Invalid("invalid event type"))?;
    let metadata = input.bytes()?;
    let data = input.bytes()?;
    Event::verified(
        id, event_type, content, properties, metadata, data, checksum,
    )
    .ok_or(DecodeError::Checksum { id })
}

pub(crate) fn read_stream(input: &mut Input) -> Result<StreamName, DecodeError> {
    StreamName::from_utf8(input.bytes()?).map_err(|_| DecodeError::Invalid("invalid stream name"))
}

pub(crate) fn put_expected(out: &mut BytesMut, expected: Expected) {
    match expected {
        Expected::Any => out.put_u8(0),
        Expected::NoStream => out.put_u8(1),
        Expected::Exists => out.put_u8(2),
        Expected::SoftDeleted => out.put_u8(3),
        Expected::Tombstoned => out.put_u8(4),
        Expected::Exactly(revision) => {
            out.put_u8(5);
            out.put_u64_le(revision.get());
        }
    }
}

pub(crate) fn read_expected(input: &mut Input) -> Result<Expected, DecodeError> {
    Ok(match input.u8()? {
        0 => Expected::Any,
        1 => Expected::NoStream,
        2 => Expected::Exists,
        3 => Expected::SoftDeleted,
        4 => Expected::Tombstoned,
        5 => Expected::Exactly(
            Revision::new(input.u64()?).ok_or(DecodeError::Invalid("revision out of range"))?,
        ),
        other => return Err(DecodeError::tag("expected state", other)),
    })
}

pub(crate) fn put_len(out: &mut BytesMut, len: usize) {
    out.put_u32_le(u32::try_from(len).expect("limits keep every length far below 4 GiB"));
}

pub(crate) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.put_slice(bytes);
}

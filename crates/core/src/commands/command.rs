//! Commands: what a [`crate::Proposal`] asks `apply` to do.
//!
//! A [`Command`] is atomic: it is applied entirely or not at all. It never contains another command, and
//! does not say who has sent it.

use bytes::{BufMut, BytesMut};

use crate::event::Event;
use crate::housekeeping::Housekeeping;
use crate::import::{self, Import, Imported};
use crate::projection::Step;
use crate::query::Condition;
use crate::values::wire::{
    DecodeError, Input, put_bytes, put_event, put_len, read_event, read_stream,
};
use crate::{Expected, Revision, StreamName, Timestamp};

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

/// The tag (first byte) of an encoded command. All other tags belong to [`Housekeeping`].
const APPEND: u8 = 1;
const DELETE: u8 = 2;
const TOMBSTONE: u8 = 3;
/// An append that is followed by its condition.
const CONDITIONAL_APPEND: u8 = 7;
const IMPORT: u8 = 48;
const IMPORT_KEEPING_TIMES: u8 = 49;
const PROJECT: u8 = 81;
/// A step that is a correction.
const CORRECT: u8 = 82;

impl Command {
    /// True for a [`Housekeeping`] command, and for a correction of a projection's states. These are
    /// accepted even when the disk is nearly full ([`crate::reserve`]).
    pub fn is_housekeeping(&self) -> bool {
        match self {
            Command::Housekeeping(_) => true,
            Command::Project(step) => step.is_correction,
            Command::Append(_)
            | Command::Delete { .. }
            | Command::Tombstone { .. }
            | Command::Import(_) => false,
        }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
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

    /// Returns an upper bound of the length of its encoding, in bytes.
    pub fn encoded_len(&self) -> usize {
        match self {
            Command::Append(append) => {
                let mut len = 9;
                for target in &append.targets {
                    len += 14 + target.stream.as_str().len();
                }
                for (_, event) in &append.events {
                    len += 37 + event.size();
                }
                if let Some(condition) = &append.condition {
                    len += condition.encoded_len();
                }
                len
            }
            Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => {
                14 + stream.as_str().len()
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

    /// Reads a command. Payloads share the memory of the input.
    pub(crate) fn read(input: &mut Input) -> Result<Command, DecodeError> {
        let tag = input.u8()?;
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
        5 => Expected::Exactly(input.revision()?),
        other => return Err(DecodeError::tag("expected state", other)),
    })
}

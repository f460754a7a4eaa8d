//! The encoding of a change in the replicated log.

use bytes::{BufMut, BytesMut};

use super::{Change, Ending};
use crate::projection::registry::{put_optional, read_name, read_optional, read_partition};
use crate::projection::{FailedPartition, Id, Mode, Name, REASON_BYTES_MAX, Reason, failed};
use crate::values::wire::{DecodeError, Input, put_bytes, put_len};

/// The tag of each change. Tags are stored in the log and must never change.
const CREATE: u8 = 1;
const UPDATE: u8 = 2;
const ENABLE: u8 = 3;
const DISABLE: u8 = 4;
const RESET: u8 = 5;
const DELETE: u8 = 6;
const END: u8 = 7;
const REBUILD: u8 = 8;
const CANCEL_REBUILD: u8 = 9;
const SWITCH: u8 = 10;
const RETRY: u8 = 11;
const SKIP: u8 = 12;
const ASSIGN: u8 = 13;
const CONFIRM_REBUILD: u8 = 14;
const IF_DEFINED: u8 = 15;
const FENCE: u8 = 16;
const REPLACE_REASON: u8 = 17;

impl Change {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        match self {
            Change::Create {
                name,
                mode,
                emits,
                definition,
            } => {
                begin(out, CREATE, name);
                out.put_u8(mode.byte());
                out.put_u8(u8::from(*emits));
                put_bytes(out, definition);
            }
            Change::Update {
                name,
                definition,
                emits,
            } => {
                begin(out, UPDATE, name);
                out.put_u8(emits.map_or(2, u8::from));
                put_bytes(out, definition);
            }
            Change::Enable { name } => begin(out, ENABLE, name),
            Change::Disable { name, abort } => {
                begin(out, DISABLE, name);
                out.put_u8(u8::from(*abort));
            }
            Change::Reset { name } => begin(out, RESET, name),
            Change::Delete { name } => begin(out, DELETE, name),
            Change::Rebuild { name, definition } => {
                begin(out, REBUILD, name);
                put_bytes(out, definition);
            }
            Change::CancelRebuild { name } => begin(out, CANCEL_REBUILD, name),
            Change::ConfirmRebuild { name, generation } => {
                begin(out, CONFIRM_REBUILD, name);
                out.put_u32_le(*generation);
            }
            Change::Switch { name, version } => {
                begin(out, SWITCH, name);
                out.put_u32_le(*version);
            }
            Change::Retry {
                name,
                version,
                failures,
            } => {
                begin(out, RETRY, name);
                out.put_u32_le(*version);
                put_len(out, failures.len());
                for (partition, failure) in failures {
                    put_bytes(out, partition.as_bytes());
                    put_bytes(out, &failure.encode());
                }
            }
            Change::Skip { name, version } => {
                begin(out, SKIP, name);
                out.put_u32_le(*version);
            }
            Change::IfDefined {
                projection,
                definition,
                change,
            } => {
                out.put_u8(IF_DEFINED);
                out.put_u32_le(projection.get());
                out.put_u64_le(definition.get());
                change.put(out);
            }
            Change::Fence { projection } => {
                out.put_u8(FENCE);
                out.put_u32_le(projection.get());
            }
            Change::ReplaceReason {
                projection,
                version,
                generation,
                reason,
            } => {
                out.put_u8(REPLACE_REASON);
                out.put_u32_le(projection.get());
                out.put_u32_le(*version);
                out.put_u32_le(*generation);
                reason.put(out);
            }
            Change::Assign(nodes) => {
                out.put_u8(ASSIGN);
                put_len(out, nodes.len());
                for (projection, node) in nodes {
                    out.put_u32_le(projection.get());
                    put_optional(out, node.as_ref(), |node, out| out.put_u64_le(*node));
                }
            }
            Change::End {
                projection,
                version,
                generation,
                after,
                ending,
            } => {
                out.put_u8(END);
                out.put_u32_le(projection.get());
                out.put_u32_le(*version);
                out.put_u32_le(*generation);
                out.put_u64_le(after.get());
                match ending {
                    Ending::Completed => out.put_u8(0),
                    Ending::Faulted(reason) => {
                        out.put_u8(1);
                        reason.put(out);
                    }
                }
            }
        }
    }

    /// Returns an upper bound for the encoded length, in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        let own = match self {
            Change::Create { definition, .. }
            | Change::Update { definition, .. }
            | Change::Rebuild { definition, .. } => definition.len(),
            Change::Enable { .. }
            | Change::Disable { .. }
            | Change::Reset { .. }
            | Change::Delete { .. }
            | Change::CancelRebuild { .. }
            | Change::ConfirmRebuild { .. }
            | Change::Switch { .. }
            | Change::Skip { .. }
            | Change::Fence { .. } => 0,
            Change::Retry { failures, .. } => failures.len() * failed::ENCODED_BYTES_MAX,
            Change::IfDefined { change, .. } => change.encoded_len(),
            Change::Assign(nodes) => nodes.len() * 13,
            Change::End { .. } | Change::ReplaceReason { .. } => REASON_BYTES_MAX,
        };
        32 + self.name().map_or(0, |name| name.as_str().len()) + own
    }

    pub(crate) fn read(input: &mut Input) -> Result<Change, DecodeError> {
        let tag = input.u8()?;
        if tag != IF_DEFINED {
            return Change::read_unconditional(tag, input);
        }
        let projection = Id::new(input.u32()?);
        let definition = input.revision()?;
        let change = Box::new(Change::read_unconditional(input.u8()?, input)?);
        Ok(Change::IfDefined {
            projection,
            definition,
            change,
        })
    }

    fn read_unconditional(tag: u8, input: &mut Input) -> Result<Change, DecodeError> {
        if tag == END {
            return Ok(Change::End {
                projection: Id::new(input.u32()?),
                version: input.u32()?,
                generation: input.u32()?,
                after: input.position()?,
                ending: match input.u8()? {
                    0 => Ending::Completed,
                    1 => Ending::Faulted(Reason::read(input)?),
                    other => return Err(DecodeError::tag("projection ending", other)),
                },
            });
        }
        if tag == FENCE {
            let projection = Id::new(input.u32()?);
            return Ok(Change::Fence { projection });
        }
        if tag == REPLACE_REASON {
            return Ok(Change::ReplaceReason {
                projection: Id::new(input.u32()?),
                version: input.u32()?,
                generation: input.u32()?,
                reason: Reason::read(input)?,
            });
        }
        if tag == ASSIGN {
            let nodes = (0..input.count(5)?)
                .map(|_| Ok((Id::new(input.u32()?), read_optional(input, Input::u64)?)));
            return nodes.collect::<Result<_, _>>().map(Change::Assign);
        }
        let name = read_name(input)?;
        Ok(match tag {
            CREATE => {
                let mode = Mode::read(input)?;
                let emits = input.flag()?;
                Change::Create {
                    name,
                    mode,
                    emits,
                    definition: input.bytes()?,
                }
            }
            UPDATE => {
                let emits = match input.u8()? {
                    0 => Some(false),
                    1 => Some(true),
                    2 => None,
                    other => return Err(DecodeError::tag("emit setting", other)),
                };
                Change::Update {
                    name,
                    definition: input.bytes()?,
                    emits,
                }
            }
            ENABLE => Change::Enable { name },
            DISABLE => Change::Disable {
                name,
                abort: input.flag()?,
            },
            RESET => Change::Reset { name },
            DELETE => Change::Delete { name },
            REBUILD => Change::Rebuild {
                name,
                definition: input.bytes()?,
            },
            CANCEL_REBUILD => Change::CancelRebuild { name },
            CONFIRM_REBUILD => Change::ConfirmRebuild {
                name,
                generation: input.u32()?,
            },
            SWITCH => Change::Switch {
                name,
                version: input.u32()?,
            },
            RETRY => {
                let version = input.u32()?;
                let mut failures = Vec::new();
                for _ in 0..input.count(8)? {
                    failures.push((
                        read_partition(input)?,
                        FailedPartition::decode(input.bytes()?)?,
                    ));
                }
                Change::Retry {
                    name,
                    version,
                    failures,
                }
            }
            SKIP => Change::Skip {
                name,
                version: input.u32()?,
            },
            other => return Err(DecodeError::tag("projection change", other)),
        })
    }
}

fn begin(out: &mut BytesMut, tag: u8, name: &Name) {
    out.put_u8(tag);
    put_bytes(out, name.as_bytes());
}

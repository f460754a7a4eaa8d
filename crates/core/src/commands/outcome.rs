//! The outcomes of commands. They are the same on every node.

use bytes::{BufMut, Bytes, BytesMut};

use crate::cluster_version::ClusterVersion;
use crate::command::{put_expected, read_expected};
use crate::head::State;
use crate::import::TimeConflict;
use crate::query::Unsatisfied;
use crate::values::wire::{DecodeError, Input, put_bytes, put_len, read_stream};
use crate::{
    Denied, Expected, Permission, Position, Revision, StreamName, Timestamp, conventions, erasure,
    lease, projection, scavenge,
};

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Applied, now or when the same command was sent before.
    Appended(Appended),
    /// Rejected as a whole: streams were not as expected.
    Rejected(Rejection),
    /// The node id that was allocated.
    Node(u64),
    /// Rejected as a whole: the caller lacks a permission, or its account has changed.
    Denied(Denied),
    /// The outcome of a command about a scavenge.
    Scavenge(scavenge::Answer),
    /// The outcome of a command about the maintenance lease.
    Lease(lease::Answer),
    /// The cluster version after a command to raise it.
    ClusterVersion(ClusterVersion),
    /// The outcome of a command about a projection.
    Projection(projection::Answer),
    /// An import was rejected as a whole, because an event would not keep its time.
    TimeConflict(Box<TimeConflict>),
    /// The outcome of a command about an erasure or a legal hold, or the rejection of any command that
    /// one of them forbids.
    Erasure(erasure::Answer),
    /// Rejected as a whole: the condition of an append does not hold, or could not be decided yet.
    Unsatisfied(Unsatisfied),
    /// Rejected as a whole: an event would change naming conventions that are fixed.
    Conventions(conventions::Rejection),
}

/// A command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The position of the command's last event; of the latest event of all when it wrote none.
    pub position: Position,
    /// For each target of the command, the revision of its last event in this
    /// command; the stream's last revision where the command wrote none, and
    /// none where the stream has no event.
    pub revisions: Vec<Option<Revision>>,
    /// True if the command had been applied before.
    pub repeated: bool,
}

/// The rejection of a command because of the state of its streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The tail of the log when the command was decided. The violations describe the streams as of
    /// this position, inclusive.
    pub as_of: Position,
    /// The streams that were not as expected. Never empty, in the order of the command's targets.
    pub violations: Vec<Violation>,
}

/// A stream that was not as a command expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The index of the stream in the command's targets.
    pub target: u32,
    /// The stream.
    pub stream: StreamName,
    /// The expected state.
    pub expected: Expected,
    /// The state that was found.
    pub actual: Actual,
}

/// The actual state of a stream, as reported to clients. It mirrors [`State`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actual {
    /// No event was ever written.
    NoStream,
    /// Its last event has this revision.
    At(Revision),
    /// Soft-deleted; its last event had this revision.
    SoftDeleted(Revision),
    /// Permanently deleted.
    Tombstoned,
}

impl From<State> for Actual {
    fn from(state: State) -> Self {
        match state {
            State::Empty => Actual::NoStream,
            State::Live(last) => Actual::At(last),
            State::SoftDeleted(last) => Actual::SoftDeleted(last),
            State::Tombstoned => Actual::Tombstoned,
        }
    }
}

impl Actual {
    /// The last revision, where there is one to name.
    pub fn last(self) -> Option<Revision> {
        match self {
            Actual::NoStream | Actual::Tombstoned => None,
            Actual::At(last) | Actual::SoftDeleted(last) => Some(last),
        }
    }
}

/// An outcome that does not match its command. This is a bug, but it fails only one request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unexpected outcome for this command: {0:?}")]
pub struct UnexpectedOutcome(Box<Outcome>);

impl From<Outcome> for UnexpectedOutcome {
    fn from(outcome: Outcome) -> Self {
        UnexpectedOutcome(Box::new(outcome))
    }
}

const VERSION: u8 = 1;

impl Outcome {
    /// The outcome of a command that writes to streams.
    ///
    /// # Errors
    /// [`UnexpectedOutcome`]. The inner error is a rejection.
    pub fn into_append(self) -> Result<Result<Appended, Rejection>, UnexpectedOutcome> {
        match self {
            Outcome::Appended(appended) => Ok(Ok(appended)),
            Outcome::Rejected(rejection) => Ok(Err(rejection)),
            Outcome::Node(_)
            | Outcome::Denied(_)
            | Outcome::Scavenge(_)
            | Outcome::Lease(_)
            | Outcome::ClusterVersion(_)
            | Outcome::TimeConflict(_)
            | Outcome::Erasure(_)
            | Outcome::Unsatisfied(_)
            | Outcome::Conventions(_)
            | Outcome::Projection(_) => Err(self.into()),
        }
    }

    /// The node id that [`crate::Housekeeping::AllocateNode`] took.
    ///
    /// # Errors
    /// [`UnexpectedOutcome`].
    pub fn into_node(self) -> Result<u64, UnexpectedOutcome> {
        let Outcome::Node(id) = self else {
            return Err(self.into());
        };
        Ok(id)
    }

    /// The outcome of a command about a scavenge.
    ///
    /// # Errors
    /// [`UnexpectedOutcome`].
    pub fn into_scavenge(self) -> Result<scavenge::Answer, UnexpectedOutcome> {
        let Outcome::Scavenge(answer) = self else {
            return Err(self.into());
        };
        Ok(answer)
    }

    /// The outcome of a command about the maintenance lease.
    ///
    /// # Errors
    /// [`UnexpectedOutcome`].
    pub fn into_lease(self) -> Result<lease::Answer, UnexpectedOutcome> {
        let Outcome::Lease(answer) = self else {
            return Err(self.into());
        };
        Ok(answer)
    }

    /// The outcome of [`crate::Housekeeping::RaiseClusterVersion`].
    ///
    /// # Errors
    /// [`UnexpectedOutcome`].
    pub fn into_cluster_version(self) -> Result<ClusterVersion, UnexpectedOutcome> {
        let Outcome::ClusterVersion(version) = self else {
            return Err(self.into());
        };
        Ok(version)
    }

    /// The outcome of a command about a projection.
    ///
    /// # Errors
    /// [`UnexpectedOutcome`]. The inner error is a rejection: a stream has a tombstone.
    pub fn into_projection(
        self,
    ) -> Result<Result<projection::Answer, Rejection>, UnexpectedOutcome> {
        match self {
            Outcome::Projection(answer) => Ok(Ok(answer)),
            Outcome::Rejected(rejection) => Ok(Err(rejection)),
            Outcome::Appended(_)
            | Outcome::Node(_)
            | Outcome::Denied(_)
            | Outcome::Scavenge(_)
            | Outcome::Lease(_)
            | Outcome::TimeConflict(_)
            | Outcome::Erasure(_)
            | Outcome::Unsatisfied(_)
            | Outcome::Conventions(_)
            | Outcome::ClusterVersion(_) => Err(self.into()),
        }
    }

    /// Encodes the outcome, so that the leader can return it to the node that accepted the command.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        match self {
            Outcome::Appended(appended) => {
                out.put_u8(1);
                out.put_u64_le(appended.position.get());
                out.put_u8(u8::from(appended.repeated));
                put_len(&mut out, appended.revisions.len());
                for revision in &appended.revisions {
                    // No revision exceeds TOMBSTONE, so `u64::MAX` can encode `None`.
                    out.put_u64_le(revision.map_or(u64::MAX, Revision::get));
                }
            }
            Outcome::Rejected(rejection) => {
                out.put_u8(4);
                out.put_u64_le(rejection.as_of.get());
                put_len(&mut out, rejection.violations.len());
                for violation in &rejection.violations {
                    out.put_u32_le(violation.target);
                    put_bytes(&mut out, violation.stream.as_bytes());
                    put_expected(&mut out, violation.expected);
                    let (tag, last) = match violation.actual {
                        Actual::NoStream => (0, 0),
                        Actual::At(last) => (1, last.get()),
                        Actual::SoftDeleted(last) => (2, last.get()),
                        Actual::Tombstoned => (3, 0),
                    };
                    out.put_u8(tag);
                    out.put_u64_le(last);
                }
            }
            Outcome::Node(id) => {
                out.put_u8(3);
                out.put_u64_le(*id);
            }
            Outcome::Denied(Denied::Permission {
                as_of,
                stream,
                permission,
                reason,
            }) => {
                out.put_u8(5);
                out.put_u64_le(as_of.get());
                out.put_u8(*permission as u8);
                put_bytes(&mut out, stream.as_bytes());
                put_bytes(&mut out, reason.as_bytes());
            }
            Outcome::Denied(Denied::Account { as_of }) => {
                out.put_u8(6);
                out.put_u64_le(as_of.get());
            }
            Outcome::Unsatisfied(unsatisfied) => {
                out.put_u8(8);
                unsatisfied.encode(&mut out);
            }
            Outcome::Scavenge(answer) => {
                out.put_u8(16);
                answer.encode(&mut out);
            }
            Outcome::Lease(answer) => {
                out.put_u8(32);
                answer.encode(&mut out);
            }
            Outcome::TimeConflict(conflict) => {
                out.put_u8(48);
                put_bytes(&mut out, conflict.stream.as_bytes());
                out.put_u64_le(conflict.own.ticks());
                out.put_u64_le(conflict.assigned.ticks());
            }
            Outcome::ClusterVersion(version) => {
                out.put_u8(64);
                version.encode(&mut out);
            }
            Outcome::Projection(answer) => {
                out.put_u8(80);
                answer.encode(&mut out);
            }
            Outcome::Erasure(answer) => {
                out.put_u8(96);
                answer.encode(&mut out);
            }
            Outcome::Conventions(rejection) => {
                out.put_u8(112);
                rejection.encode(&mut out);
            }
        }
        out.freeze()
    }

    /// Decodes the outcome.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are invalid or from a newer release.
    pub fn decode(bytes: Bytes) -> Result<Outcome, DecodeError> {
        let mut input = Input::new(bytes);
        input.version(VERSION)?;
        let outcome = match input.u8()? {
            1 => {
                let position = input.position()?;
                let repeated = input.u8()? != 0;
                let count = input.count(8)?;
                let mut revisions = Vec::with_capacity(count);
                for _ in 0..count {
                    revisions.push(Revision::new(input.u64()?));
                }
                Outcome::Appended(Appended {
                    position,
                    revisions,
                    repeated,
                })
            }
            4 => {
                let as_of = input.position()?;
                let count = input.count(18)?;
                let mut violations = Vec::with_capacity(count);
                for _ in 0..count {
                    let target = input.u32()?;
                    let stream = read_stream(&mut input)?;
                    let expected = read_expected(&mut input)?;
                    let tag = input.u8()?;
                    let last = Revision::saturating(input.u64()?);
                    let actual = match tag {
                        0 => Actual::NoStream,
                        1 => Actual::At(last),
                        2 => Actual::SoftDeleted(last),
                        3 => Actual::Tombstoned,
                        other => return Err(DecodeError::tag("state", other)),
                    };
                    violations.push(Violation {
                        target,
                        stream,
                        expected,
                        actual,
                    });
                }
                Outcome::Rejected(Rejection { as_of, violations })
            }
            3 => Outcome::Node(input.u64()?),
            5 => {
                let as_of = input.position()?;
                let tag = input.u8()?;
                let permission = Permission::ALL
                    .get(usize::from(tag))
                    .ok_or(DecodeError::tag("permission", tag))?;
                let stream = read_stream(&mut input)?;
                let reason = Box::from(&*input.text()?);
                Outcome::Denied(Denied::Permission {
                    as_of,
                    stream,
                    permission: *permission,
                    reason,
                })
            }
            6 => Outcome::Denied(Denied::Account {
                as_of: input.position()?,
            }),
            8 => Outcome::Unsatisfied(Unsatisfied::read(&mut input)?),
            16 => Outcome::Scavenge(scavenge::Answer::read(&mut input)?),
            32 => Outcome::Lease(lease::Answer::read(&mut input)?),
            48 => Outcome::TimeConflict(Box::new(TimeConflict {
                stream: read_stream(&mut input)?,
                own: Timestamp::from_ticks(input.u64()?),
                assigned: Timestamp::from_ticks(input.u64()?),
            })),
            64 => Outcome::ClusterVersion(ClusterVersion::read(&mut input)?),
            80 => Outcome::Projection(projection::Answer::read(&mut input)?),
            96 => Outcome::Erasure(erasure::Answer::read(&mut input)?),
            112 => Outcome::Conventions(conventions::Rejection::read(&mut input)?),
            other => return Err(DecodeError::tag("outcome", other)),
        };
        input.end()?;
        Ok(outcome)
    }
}

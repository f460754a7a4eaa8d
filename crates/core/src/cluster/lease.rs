//! The maintenance lease: at most one node of a cluster is being maintained.
//!
//! A node acquires the lease before it restarts, and releases it when it is ready again. So
//! restarts happen one at a time, even with several operators or a controller that does not wait.
//! The lease is replicated state. Time comes from the leader's timestamp in the log, never from a
//! local clock.
//!
//! Rules
//! - It is *held* from the entry that granted it until it is released or expires. A node that never
//!   returns must not block the maintenance of the others.
//! - It is held by one *boot* of one node. A request from the same boot renews it, another boot of
//!   the same node takes it over, and another node is rejected while it is held.
//! - Only a release that names the same node and boot ends it, so that a late command of an earlier
//!   process ends nothing.
//!
//! This module does not know whether a restart is safe now (a voter may be down or lagging). The
//! leader checks that before it proposes the command.

use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

use crate::Timestamp;
use crate::values::wire::{DecodeError, Input};

/// The maximum duration of one grant: a day.
pub const SECONDS_MAX: u32 = 86_400;

/// The maintenance lease, as it was last granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The node that holds it.
    pub node: u64,
    /// Identifies the process of that node that took it.
    pub boot: Uuid,
    /// When it was granted.
    pub since: Timestamp,
    /// The time at which it expires, exclusive, or at which it was released.
    pub until: Timestamp,
    /// True if it was released.
    pub ended: bool,
}

/// A request for the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The node that wants it.
    pub node: u64,
    /// Identifies the process of that node.
    pub boot: Uuid,
    /// The duration in seconds, 1 to [`SECONDS_MAX`].
    pub seconds: u32,
}

/// The outcome of a command about the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// True if the lease was granted, renewed or released.
    pub carried_out: bool,
    /// The lease after the command.
    pub lease: Option<Lease>,
}

const VERSION: u8 = 1;

impl Lease {
    /// The length of its encoding in bytes.
    pub const ENCODED_LEN: usize = 1 + 8 + 16 + 8 + 8 + 1;

    /// True if a node holds it at this time.
    pub fn is_held(&self, now: Timestamp) -> bool {
        !self.ended && now < self.until
    }

    /// Appends its encoding to `out`, [`Lease::ENCODED_LEN`] bytes.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(VERSION);
        out.put_u64_le(self.node);
        out.put_slice(self.boot.as_bytes());
        out.put_u64_le(self.since.ticks());
        out.put_u64_le(self.until.ticks());
        out.put_u8(u8::from(self.ended));
    }

    /// Decodes the lease.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are invalid or from a newer release.
    pub fn decode(bytes: Bytes) -> Result<Lease, DecodeError> {
        let mut input = Input::new(bytes);
        let lease = Self::read(&mut input)?;
        input.end()?;
        Ok(lease)
    }

    fn read(input: &mut Input) -> Result<Lease, DecodeError> {
        input.version(VERSION)?;
        Ok(Lease {
            node: input.u64()?,
            boot: input.uuid()?,
            since: Timestamp::from_ticks(input.u64()?),
            until: Timestamp::from_ticks(input.u64()?),
            ended: match input.u8()? {
                0 => false,
                1 => true,
                other => return Err(DecodeError::tag("lease end flag", other)),
            },
        })
    }
}

impl Acquire {
    /// The length of its encoding in bytes.
    pub(crate) const ENCODED_LEN: usize = 8 + 16 + 4;

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.node);
        out.put_slice(self.boot.as_bytes());
        out.put_u32_le(self.seconds);
    }

    pub(crate) fn read(input: &mut Input) -> Result<Acquire, DecodeError> {
        let acquire = Acquire {
            node: input.u64()?,
            boot: input.uuid()?,
            seconds: input.u32()?,
        };
        if !(1..=SECONDS_MAX).contains(&acquire.seconds) {
            return Err(DecodeError::Invalid("lease duration out of range"));
        }
        Ok(acquire)
    }
}

impl Answer {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(self.carried_out));
        out.put_u8(u8::from(self.lease.is_some()));
        if let Some(lease) = &self.lease {
            lease.encode(out);
        }
    }

    pub(crate) fn read(input: &mut Input) -> Result<Answer, DecodeError> {
        let carried_out = input.u8()? != 0;
        let lease = if input.u8()? != 0 {
            Some(Lease::read(input)?)
        } else {
            None
        };
        Ok(Answer { carried_out, lease })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_read_as_it_was_written() {
        for ended in [false, true] {
            let lease = Lease {
                node: 3,
                boot: Uuid::from_u128(4),
                since: Timestamp::from_ticks(5),
                until: Timestamp::from_ticks(6),
                ended,
            };
            let mut bytes = BytesMut::new();
            lease.encode(&mut bytes);
            assert_eq!(bytes.len(), Lease::ENCODED_LEN);
            let bytes = bytes.freeze();
            assert_eq!(Lease::decode(bytes.clone()), Ok(lease));
            assert!(Lease::decode(bytes.slice(1..)).is_err());
            assert!(Lease::decode(bytes.slice(..bytes.len() - 1)).is_err());
        }
    }
}

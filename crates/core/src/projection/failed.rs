//! Partitions that are blocked at an event which the script could not fold, while the others
//! continue.
//!
//! Their later events are not kept anywhere: a retry reads the source again.

use bytes::{BufMut, Bytes, BytesMut};

use super::{Partition, Reason};
use crate::values::wire::{DecodeError, Input, put_bytes, put_len};
use crate::{Position, Revision};

/// The maximum number of failed partitions in one projection. More failures indicate a bug in the
/// script, so the projection faults.
/// Limit (projections): the projection is faulted.
pub const FAILED_PARTITIONS_MAX: usize = 1_000;

/// A partition that lags behind the checkpoint of its generation because an event failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedPartition {
    /// Its view holds everything up to here, inclusive. The event that failed has the next
    /// position.
    pub through: Position,
    /// The error of the script.
    pub reason: Reason,
    /// The revision of the definition with which it failed. `None` once it is retried.
    pub failed_with: Option<Revision>,
}

impl FailedPartition {
    /// True if the partition is being retried, on request or because the definition has changed.
    pub fn is_retried(&self, definition: Revision) -> bool {
        self.failed_with != Some(definition)
    }

    /// Returns the encoded bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64_le(self.through.get());
        self.reason.put(&mut out);
        if let Some(revision) = self.failed_with {
            out.put_u64_le(revision.get());
        }
        out.freeze()
    }

    /// Decodes the failed partition.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are invalid.
    pub fn decode(bytes: Bytes) -> Result<FailedPartition, DecodeError> {
        let mut input = Input::new(bytes);
        let through = input.position()?;
        let reason = Reason::read(&mut input)?;
        let failed_with = if input.is_at_end() {
            None
        } else {
            Some(input.revision()?)
        };
        input.end()?;
        Ok(FailedPartition {
            through,
            reason,
            failed_with,
        })
    }
}

pub(super) fn put_all(out: &mut BytesMut, failures: &[(Partition, Option<FailedPartition>)]) {
    put_len(out, failures.len());
    for (partition, failure) in failures {
        put_bytes(out, partition.as_bytes());
        put_bytes(
            out,
            &failure
                .as_ref()
                .map(FailedPartition::encode)
                .unwrap_or_default(),
        );
    }
}

pub(super) fn read_all(
    input: &mut Input,
) -> Result<Vec<(Partition, Option<FailedPartition>)>, DecodeError> {
    let mut failures = Vec::new();
    for _ in 0..input.count(8)? {
        let partition = super::registry::read_partition(input)?;
        let failure = Some(input.bytes()?).filter(|bytes| !bytes.is_empty());
        failures.push((partition, failure.map(FailedPartition::decode).transpose()?));
    }
    Ok(failures)
}

/// An upper bound of the bytes of one entry of such a list.
pub(super) const ENCODED_BYTES_MAX: usize =
    28 + super::PARTITION_BYTES_MAX + super::REASON_BYTES_MAX;

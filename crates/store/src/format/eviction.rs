//! The progress of eviction on one node.

use annals_core::Position;
use bytes::{Buf as _, BufMut as _};

use crate::format::record::Corruption;

const ENCODED_BYTES: usize = 16;

/// How far a node has evicted events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Eviction {
    /// Up to this position, every evictable event was evicted and its disk space was freed.
    pub done: Position,
    /// The highest position of an event that was evicted; the start of the log if none was. It can be far beyond
    /// `done`, because a catch-up and a restore bring evicted events.
    pub last: Position,
}

impl Eviction {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENCODED_BYTES);
        out.put_u64_le(self.done.get());
        out.put_u64_le(self.last.get());
        out
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Eviction, Corruption> {
        if bytes.len() != ENCODED_BYTES {
            return Err(Corruption::Length {
                expected: ENCODED_BYTES,
                found: bytes.len(),
            });
        }
        Ok(Eviction {
            done: Position::new(bytes.get_u64_le()),
            last: Position::new(bytes.get_u64_le()),
        })
    }
}

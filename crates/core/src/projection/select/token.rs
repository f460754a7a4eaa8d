//! The token with which a select continues on another call, and possibly on another node.
//!
//! It is not signed. It holds no permission, and a forged one can only skip rows.

use bytes::{BufMut, Bytes, BytesMut};

use crate::projection::Id;
use crate::projection::registry::{put_optional, read_optional};
use crate::values::wire::{DecodeError, Input, put_bytes};

const VERSION: u8 = 1;

/// The place of a row in the order of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// The row was returned as its key was read.
    Key(Vec<u8>),
    /// The row was sorted in memory.
    Sorted {
        /// It was sorted among the rows whose keys have this prefix.
        prefix: Vec<u8>,
        /// Its [sort key](super::Plan::sort_key).
        sort_key: Vec<u8>,
    },
}

/// The plan to which a place belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) projection: Id,
    pub(super) generation: u32,
    /// A hash of the conditions and the order.
    pub(super) fingerprint: u64,
    /// The number of the index that is read, if any.
    pub(super) index: Option<u8>,
}

pub(super) fn encode(origin: Origin, place: &Place) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(VERSION);
    out.put_u32_le(origin.projection.get());
    out.put_u32_le(origin.generation);
    out.put_u64_le(origin.fingerprint);
    put_optional(&mut out, origin.index.as_ref(), |index, out| {
        out.put_u8(*index)
    });
    match place {
        Place::Key(key) => {
            out.put_u8(0);
            put_bytes(&mut out, key);
        }
        Place::Sorted { prefix, sort_key } => {
            out.put_u8(1);
            put_bytes(&mut out, prefix);
            put_bytes(&mut out, sort_key);
        }
    }
    out.freeze()
}

pub(super) fn decode(token: Bytes) -> Result<(Origin, Place), DecodeError> {
    let mut input = Input::new(token);
    input.version(VERSION)?;
    let origin = Origin {
        projection: Id::new(input.u32()?),
        generation: input.u32()?,
        fingerprint: input.u64()?,
        index: read_optional(&mut input, Input::u8)?,
    };
    let place = if input.flag()? {
        Place::Sorted {
            prefix: input.bytes()?.to_vec(),
            sort_key: input.bytes()?.to_vec(),
        }
    } else {
        Place::Key(input.bytes()?.to_vec())
    };
    input.end()?;
    Ok((origin, place))
}

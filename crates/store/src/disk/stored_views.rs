//! How the views of projections and their registry are stored. A view has this value:
//!
//! ```text
//! 0  version    u8    2
//! 1  position   u64   of the checkpoint to which the step led that wrote the view; or of the last
//!                     event that `apply` has folded into it
//! 9  kind       u8    1: the result is the state, 2: it follows it
//! 10 length     u32   of the state
//! 14 length     u16   of the index keys; 0 if it has none
//!    index keys       which name its entries ([`crate::disk::view_index`])
//!    state
//!    result           if it differs
//!    checksum   u32   CRC32C of the key and of all before
//! ```
//!
//! The registry is part of the totals, in memory. Each entry has a key of its own, which is written
//! together with the applied state, when it has changed.

use std::sync::Arc;

use annals_core::Position;
use annals_core::projection::{
    FailedPartition, Id, IndexKeys, Partition, Projection, Registry, View,
};
use bytes::{Buf, BufMut, Bytes};
use rocksdb::{DBPinnableSlice, WriteBatch};

use crate::disk::database::{Columns, Database};
use crate::error::Error;
use crate::format::keys::{Column, Key};
use crate::format::record::Corruption;

/// The format of a view.
const VERSION: u8 = 2;

/// Bytes before the index keys and the state.
const HEADER: usize = 16;

const SAME: u8 = 1;

const DIFFERS: u8 = 2;

/// The parts of a stored value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StoredView<'v> {
    /// The position of the checkpoint with which it was written.
    pub(crate) position: Position,
    pub(crate) state: &'v [u8],
    result: Option<&'v [u8]>,
    /// Validated when it is decoded.
    keys: &'v [u8],
}

impl StoredView<'_> {
    pub(crate) fn to_view(&self) -> View {
        View {
            state: Bytes::copy_from_slice(self.state),
            result: self.result.map(Bytes::copy_from_slice),
        }
    }

    pub(crate) fn index_keys(&self) -> IndexKeys {
        IndexKeys::new(Bytes::copy_from_slice(self.keys)).expect("they were validated")
    }
}

/// The stored value of a view.
pub(crate) fn encode(key: &[u8], position: Position, view: &View, keys: &IndexKeys) -> Vec<u8> {
    let View { state, result } = view;
    let keys = keys.as_bytes();
    let result_len = result.as_ref().map_or(0, Bytes::len);
    let mut out = Vec::with_capacity(HEADER + 4 + keys.len() + state.len() + result_len);
    out.put_u8(VERSION);
    out.put_u64_le(position.get());
    out.put_u8(if result.is_some() { DIFFERS } else { SAME });
    out.put_u32_le(u32::try_from(state.len()).expect("an entry of the log is far below 4 GiB"));
    out.put_u16_le(u16::try_from(keys.len()).expect("index keys have a few KiB at most"));
    out.put_slice(keys);
    out.put_slice(state);
    out.put_slice(result.as_deref().unwrap_or_default());
    out.put_u32_le(checksum(key, &out));
    out
}

/// Verifies a stored value, and splits it into its parts.
pub(crate) fn decode<'v>(key: &[u8], bytes: &'v [u8]) -> Result<StoredView<'v>, Corruption> {
    let Some(len) = bytes.len().checked_sub(4).filter(|len| *len >= HEADER) else {
        return Err(Corruption::Length {
            expected: HEADER + 4,
            found: bytes.len(),
        });
    };
    let (mut value, mut crc) = bytes.split_at(len);
    if crc.get_u32_le() != checksum(key, value) {
        return Err(Corruption::Content);
    }
    if value.get_u8() != VERSION {
        return Err(Corruption::Invalid("its format version is not supported"));
    }
    let position = Position::new(value.get_u64_le());
    let kind = value.get_u8();
    let state_len = value.get_u32_le() as usize;
    let keys_len = usize::from(value.get_u16_le());
    let (keys, value) = value
        .split_at_checked(keys_len)
        .filter(|(keys, _)| IndexKeys::are_valid(keys))
        .ok_or(Corruption::Invalid("its index keys are malformed"))?;
    let (state, result) = value
        .split_at_checked(state_len)
        .ok_or(Corruption::Invalid("its state is truncated"))?;
    let result = match kind {
        SAME if result.is_empty() => None,
        DIFFERS => Some(result),
        _ => return Err(Corruption::Invalid("its result kind is unknown")),
    };
    Ok(StoredView {
        position,
        state,
        result,
        keys,
    })
}

pub(crate) fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}

/// As [`decode`], with an error that names the key.
pub(crate) fn checked<'v>(key: &[u8], value: &'v [u8]) -> Result<StoredView<'v>, Error> {
    decode(key, value).map_err(|source| corrupt(key, source))
}

fn corrupt(key: &[u8], source: Corruption) -> Error {
    Error::corrupt(
        Key::decode(Column::Views, key).unwrap_or(Key::View(Id::new(0), 0, Bytes::new())),
        source,
    )
}

pub(crate) fn partition_of(key: &[u8]) -> Result<Partition, Error> {
    let malformed = || corrupt(key, Corruption::Invalid("its key is malformed"));
    let Some(Key::View(.., name) | Key::FailedPartition(.., name)) =
        Key::decode(Column::Views, key)
    else {
        return Err(malformed());
    };
    std::str::from_utf8(&name)
        .ok()
        .and_then(|name| Partition::new(name.to_owned()).ok())
        .ok_or_else(malformed)
}

pub(crate) fn read_failure(key: &[u8], value: &[u8]) -> Result<FailedPartition, Error> {
    FailedPartition::decode(checked(key, value)?.to_view().state)
        .map_err(|_| corrupt(key, Corruption::Invalid("it cannot be read")))
}

/// Checks the key and the checksum of a view that comes from another node or from a backup.
///
/// # Errors
/// [`Corruption`]: it is not what a store has written.
pub fn verify_stored(key: &[u8], value: &[u8]) -> Result<(), Corruption> {
    let name =
        Key::decode(Column::Views, key).ok_or(Corruption::Invalid("its key is malformed"))?;
    let view = decode(key, value)?;
    if !view.keys.is_empty() && !matches!(name, Key::View(..)) {
        return Err(Corruption::Invalid("a failed partition has index keys"));
    }
    Ok(())
}

/// Puts what differs between two registries into a batch.
pub(crate) fn put_registry(
    columns: &Columns<'_>,
    batch: &mut WriteBatch,
    before: &Registry,
    now: &Registry,
) {
    if now.is_same_copy(before) {
        return;
    }
    let ids = |registry: &Registry| {
        registry
            .iter()
            .map(|projection| projection.id)
            .collect::<Vec<_>>()
    };
    let ids_before = ids(before);
    let ids_now = ids(now);
    if ids_before != ids_now || before.last_id() != now.last_id() {
        let numbers = std::iter::once(now.last_id()).chain(ids_now.iter().map(|id| id.get()));
        let value: Vec<u8> = numbers.flat_map(u32::to_le_bytes).collect();
        batch.put_cf(&columns.meta, Key::Projections.encode(), value);
    }
    for id in ids_before.iter().filter(|id| now.get(**id).is_none()) {
        batch.delete_cf(&columns.meta, Key::Projection(*id).encode());
    }
    for projection in now.iter() {
        let known = before.get(projection.id);
        if known.is_none_or(|known| !Arc::ptr_eq(known, projection)) {
            batch.put_cf(
                &columns.meta,
                Key::Projection(projection.id).encode(),
                projection.encode(),
            );
        }
    }
}

/// The registry, each entry of which has a key of its own.
pub(crate) fn read_registry<'a>(
    read: impl Fn(&Key) -> Result<Option<DBPinnableSlice<'a>>, Error>,
) -> Result<Registry, Error> {
    let Some(list) = read(&Key::Projections)? else {
        return Ok(Registry::default());
    };
    // Not counted as a corruption: a flush may come between two reads, and then it is none.
    let corrupt = |key, reason| Error::Corrupt {
        key,
        source: Corruption::Invalid(reason),
    };
    let (words, _) = list.as_chunks();
    let mut numbers = words.iter().copied().map(u32::from_le_bytes);
    let last_id = numbers
        .next()
        .ok_or_else(|| corrupt(Key::Projections, "it is empty"))?;
    let mut projections = Vec::new();
    for id in numbers.map(Id::new) {
        let value = read(&Key::Projection(id))?
            .ok_or_else(|| corrupt(Key::Projection(id), "it is missing"))?;
        let projection = Projection::decode(Bytes::copy_from_slice(&value));
        projections
            .push(projection.map_err(|_| corrupt(Key::Projection(id), "it cannot be read"))?);
    }
    Ok(Registry::new(last_id, projections))
}

/// The log index from which the views are complete.
pub(crate) fn read_views_from(database: &Database) -> Result<u64, Error> {
    let Some(value) = database.get(Column::Meta, &Key::ViewsFrom.encode())? else {
        return Ok(0);
    };
    let bytes: [u8; 8] = (*value).try_into().map_err(|_| {
        Error::corrupt(
            Key::ViewsFrom,
            Corruption::Length {
                expected: 8,
                found: value.len(),
            },
        )
    })?;
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::keys;

    #[test]
    fn a_view_is_read_as_it_was_written_and_a_changed_bit_is_noticed() {
        let key = keys::view(Id::new(1), 2, b"x");
        let position = Position::new(3);
        let null_key = IndexKeys::new(Bytes::from_static(&[5, 0])).expect("valid");
        for (result, keys) in [
            (None, IndexKeys::default()),
            (Some(Bytes::new()), IndexKeys::default()),
            (Some(Bytes::from_static(b"null")), null_key),
        ] {
            let view = View {
                state: Bytes::from_static(b"{}"),
                result,
            };
            let bytes = encode(&key, position, &view, &keys);
            let stored = decode(&key, &bytes).expect("intact");
            assert_eq!(stored.position, position);
            assert_eq!(stored.to_view(), view);
            assert_eq!(stored.index_keys(), keys);
            assert!(
                decode(&keys::view(Id::new(1), 2, b"y"), &bytes).is_err(),
                "it belongs to its key"
            );
            for at in 0..bytes.len() {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1;
                assert!(decode(&key, &damaged).is_err());
                assert!(decode(&key, &bytes[..at]).is_err());
            }
        }
    }
}

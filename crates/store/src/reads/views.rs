//! The views of projections, and their registry.
//!
//! A *view* is the state of one partition, folded from events by a generation of a projection
//! ([`annals_core::projection`]). Views do not follow from the records, because scripts do not run
//! in `apply`: a step brings them whole.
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
//!
//! - Views are written when their entry is applied, the registry when the state settles. Both are
//!   flushed together, so that a crash leaves them as after one entry.
//! - A reader sees a consistent registry and views, because the writer holds a lock until both are
//!   visible.
//! - Views that came with a catch-up may be later than the registry. They are not shown until the
//!   log is applied as far as they reach ([`ViewError::Behind`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use annals_core::Position;
use annals_core::projection::{
    Checkpoint, FailedPartition, Generation, Id, IndexKeys, Partition, Projection, Registry, View,
};
use bytes::{Buf, BufMut, Bytes};
use rocksdb::{DBPinnableSlice, ReadOptions, WriteBatch};
use xxhash_rust::xxh3::Xxh3;

use crate::disk::database::{Columns, Database, RawIterator, Snapshot, reading};
use crate::error::Error;
use crate::format::keys::{self, Column, Key};
use crate::format::record::Corruption;
use crate::reads::read::PageLimit;
use crate::state::State;

/// The view of a partition as of a log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewAt {
    /// The checkpoint of the generation: the view holds all events up to here, inclusive.
    pub as_of: Position,
    /// The view; `None` if the partition has none.
    pub view: Option<View>,
    /// The failure and the position of the partition, if it has failed.
    pub failure: Option<FailedPartition>,
}

/// A page of views of a generation, all as of one log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewPage {
    /// The checkpoint of the generation: the views hold all events up to here, inclusive.
    pub as_of: Position,
    /// The views, in byte order of their partitions.
    pub views: Vec<(Partition, View)>,
    /// The failed partitions of the generation.
    pub failures: BTreeMap<Partition, FailedPartition>,
}

/// Views as they are stored, for another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredViews {
    /// Keys and values, in the order of the keys.
    pub views: Vec<(Bytes, Bytes)>,
    /// They are complete for a node that has applied the log up to this index.
    pub from: u64,
    /// True if no view follows.
    pub is_last: bool,
}

/// A part of a copy of all projections as of one position ([`crate::Store::export_views`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ViewExport {
    /// The first part.
    Begin {
        /// The position of the latest event when the copy was taken.
        tail: Position,
        /// The registry at that time.
        registry: Registry,
    },
    /// Keys and values of views as they are stored, in the order of the keys. Never empty.
    Views(Vec<(Bytes, Bytes)>),
}

/// A view cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ViewError {
    /// The disk failed.
    #[error(transparent)]
    Store(#[from] Error),
    /// The projection was deleted, or the generation replaced.
    #[error("generation {generation} of projection {projection} does not exist")]
    Gone {
        /// The projection.
        projection: Id,
        /// The number of the generation.
        generation: u32,
    },
    /// This node has caught up and must apply more of the log first.
    #[error(
        "views are not readable until log index {needed} is applied; the applied index is {applied}"
    )]
    Behind {
        /// The index that must be applied.
        needed: u64,
        /// The index that is.
        applied: u64,
    },
}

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

fn read_failure(key: &[u8], value: &[u8]) -> Result<FailedPartition, Error> {
    FailedPartition::decode(checked(key, value)?.to_view().state)
        .map_err(|_| corrupt(key, Corruption::Invalid("it cannot be read")))
}

impl State {
    /// Fails while views that came with a catch-up may be later than what is applied.
    pub(crate) fn check_views_are_whole(&self) -> Result<(), ViewError> {
        let applied = self.mark().map_or(0, |mark| mark.index);
        let needed = self.views_from.load(Ordering::Acquire);
        if applied < needed {
            Err(ViewError::Behind { needed, applied })
        } else {
            Ok(())
        }
    }

    /// Returns a projection, one of its generations and a snapshot of the views, all as of one entry.
    /// The checkpoint of the generation is the tail if `apply` folds it.
    pub(crate) fn snapshot_views(
        &self,
        projection: Id,
        generation: u32,
    ) -> Result<(Arc<Projection>, Generation, Snapshot<'_>), ViewError> {
        let _unchanged = self.folding.read();
        self.check_views_are_whole()?;
        let totals = self.totals();
        let gone = || ViewError::Gone {
            projection,
            generation,
        };
        let known = totals.projections.get(projection).ok_or_else(gone)?;
        let mut found = *known.generation(generation).ok_or_else(gone)?;
        if known.inline.is_some() {
            found.checkpoint.position = totals.tail;
        }
        Ok((known.clone(), found, self.database.snapshot()))
    }

    /// See [`crate::Store::index_keys`].
    pub(crate) fn index_keys(
        &self,
        projection: Id,
        generation: u32,
        partitions: &[&Partition],
    ) -> Result<Vec<IndexKeys>, ViewError> {
        let (_, _, snapshot) = self.snapshot_views(projection, generation)?;
        let column = self.database.column(Column::Views);
        let mut found = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let key = keys::view(projection, generation, partition.as_bytes());
            let value = snapshot.get_pinned_cf(column, &key).map_err(reading)?;
            found.push(match value {
                Some(value) => checked(&key, &value)?.index_keys(),
                None => IndexKeys::default(),
            });
        }
        Ok(found)
    }

    /// See [`crate::Store::failed_partitions`].
    pub(crate) fn failed_partitions(
        &self,
        projection: Id,
        generation: u32,
    ) -> Result<BTreeMap<Partition, FailedPartition>, ViewError> {
        let (_, found, snapshot) = self.snapshot_views(projection, generation)?;
        Ok(self.failures(projection, &found, &snapshot)?)
    }

    pub(crate) fn failures(
        &self,
        projection: Id,
        generation: &Generation,
        snapshot: &Snapshot<'_>,
    ) -> Result<BTreeMap<Partition, FailedPartition>, Error> {
        let mut failures = BTreeMap::new();
        let key = |name| keys::failed(projection, generation.number, name);
        if generation.failed > 0
            && let Some(mut items) = self.scan_views(snapshot, &key(&[]), &key(&[0xff]))
        {
            while let Some((key, value)) = items.item() {
                failures.insert(partition_of(key)?, read_failure(key, value)?);
                items.next();
            }
            items.status().map_err(reading)?;
        }
        Ok(failures)
    }

    /// See [`crate::Store::hash_views`].
    pub(crate) fn hash_views(
        &self,
        projection: Id,
        generation: u32,
    ) -> Result<(Checkpoint, u128), ViewError> {
        let (_, found, snapshot) = self.snapshot_views(projection, generation)?;
        let key = |name| keys::view(projection, generation, name);
        let mut hash = Xxh3::new();
        if let Some(mut items) = self.scan_views(&snapshot, &key(&[]), &key(&[0xff])) {
            while let Some((key, value)) = items.item() {
                hash.update(key);
                hash.update(value);
                items.next();
            }
            items.status().map_err(reading)?;
        }
        Ok((found.checkpoint, hash.digest128()))
    }

    /// See [`crate::Store::projection_view`].
    pub(crate) fn projection_view(
        &self,
        projection: Id,
        generation: u32,
        partition: &Partition,
    ) -> Result<ViewAt, ViewError> {
        let (_, found, snapshot) = self.snapshot_views(projection, generation)?;
        let mut at = ViewAt {
            as_of: found.checkpoint.position,
            view: None,
            failure: None,
        };
        let column = self.database.column(Column::Views);
        let key = keys::view(projection, generation, partition.as_bytes());
        if let Some(value) = snapshot.get_pinned_cf(column, &key).map_err(reading)? {
            at.view = Some(checked(&key, &value)?.to_view());
        }
        if found.failed > 0 {
            let key = keys::failed(projection, generation, partition.as_bytes());
            let value = snapshot.get_pinned_cf(column, &key).map_err(reading)?;
            at.failure = value.map(|value| read_failure(&key, &value)).transpose()?;
        }
        Ok(at)
    }

    /// See [`crate::Store::projection_views`].
    pub(crate) fn projection_views(
        &self,
        projection: Id,
        generation: u32,
        prefix: &str,
        after: Option<&Partition>,
        limit: PageLimit,
    ) -> Result<ViewPage, ViewError> {
        let (_, found, snapshot) = self.snapshot_views(projection, generation)?;
        let mut from = keys::view(projection, generation, prefix.as_bytes());
        let mut to = from.clone();
        // Names hold no byte above 0xF4, so that this follows all of them.
        to.push(0xff);
        if let Some(after) = after {
            let mut next = keys::view(projection, generation, after.as_bytes());
            next.push(0);
            from = from.max(next);
        }
        let mut views = Vec::new();
        let mut bytes = 0;
        if let Some(mut items) = self.scan_views(&snapshot, &from, &to) {
            while let Some((key, value)) = items.item() {
                bytes += key.len() + value.len();
                if !views.is_empty() && (views.len() >= limit.records || bytes > limit.bytes) {
                    break;
                }
                views.push((partition_of(key)?, checked(key, value)?.to_view()));
                items.next();
            }
            items.status().map_err(reading)?;
        }
        Ok(ViewPage {
            as_of: found.checkpoint.position,
            views,
            failures: self.failures(projection, &found, &snapshot)?,
        })
    }

    /// Returns an iterator at the first view in `from..to`. Returns `None` if there cannot be any.
    fn scan_views<'d>(
        &'d self,
        snapshot: &'d Snapshot<'d>,
        from: &[u8],
        to: &[u8],
    ) -> Option<RawIterator<'d>> {
        if from >= to {
            return None;
        }
        let column = self.database.column(Column::Views);
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        let mut items = snapshot.raw_iterator_cf_opt(column, options);
        items.seek_to_first();
        Some(items)
    }

    /// See [`crate::Store::export_views`].
    pub(crate) fn export_views(
        &self,
        page_bytes: usize,
        mut send: impl FnMut(ViewExport) -> bool,
    ) -> Result<(), ViewError> {
        // No view changes between the totals and the snapshot, so both are of the same entry.
        let unchanged = self.folding.read();
        self.check_views_are_whole()?;
        let totals = self.totals();
        let snapshot = self.database.snapshot();
        drop(unchanged);

        let has_projections = !totals.projections.is_empty();
        let begin = ViewExport::Begin {
            tail: totals.tail,
            registry: totals.projections,
        };
        if !send(begin) || !has_projections {
            return Ok(());
        }
        let Some(mut items) = self.scan_views(&snapshot, &[], &keys::VIEWS_END) else {
            return Ok(());
        };
        let mut page = Vec::new();
        let mut bytes = 0;
        while let Some((key, value)) = items.item() {
            // A damaged view must fail the backup, not the restore.
            checked(key, value)?;
            page.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            bytes += key.len() + value.len();
            if bytes >= page_bytes {
                if !send(ViewExport::Views(std::mem::take(&mut page))) {
                    return Ok(());
                }
                bytes = 0;
            }
            items.next();
        }
        items.status().map_err(reading)?;
        if !page.is_empty() {
            send(ViewExport::Views(page));
        }
        Ok(())
    }

    /// See [`crate::Store::stored_views`].
    pub(crate) fn stored_views(
        &self,
        after: &[u8],
        limit: PageLimit,
    ) -> Result<StoredViews, Error> {
        let (from, snapshot) = {
            let _unchanged = self.folding.read();
            let applied = self.mark().map_or(0, |mark| mark.index);
            (
                applied.max(self.views_from.load(Ordering::Acquire)),
                self.database.snapshot(),
            )
        };
        let first = if after.is_empty() {
            Vec::new()
        } else {
            [after, &[0]].concat()
        };
        let mut views = Vec::new();
        let mut bytes = 0;
        let Some(mut items) = self.scan_views(&snapshot, &first, &keys::VIEWS_END) else {
            return Ok(StoredViews {
                views,
                from,
                is_last: true,
            });
        };
        while let Some((key, value)) = items.item() {
            bytes += key.len() + value.len();
            if !views.is_empty() && (views.len() >= limit.records || bytes > limit.bytes) {
                return Ok(StoredViews {
                    views,
                    from,
                    is_last: false,
                });
            }
            views.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            items.next();
        }
        items.status().map_err(reading)?;
        Ok(StoredViews {
            views,
            from,
            is_last: true,
        })
    }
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
    let mut numbers = list
        .chunks_exact(4)
        .map(|number| u32::from_le_bytes(number.try_into().expect("four bytes")));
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

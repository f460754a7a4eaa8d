//! The views of projections, and their registry.
//!
//! A *view* is the state of one partition, folded from events by a generation of a projection
//! ([`annals_core::projection`]). Views do not follow from the records, because scripts do not run
//! in `apply`: a step brings them whole. Their format is in `disk/stored_views`.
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
use bytes::Bytes;
use rocksdb::ReadOptions;
use xxhash_rust::xxh3::Xxh3;

use crate::disk::database::{RawIterator, Snapshot, reading};
pub use crate::disk::stored_views::verify_stored;
use crate::disk::stored_views::{checked, partition_of, read_failure};
use crate::error::Error;
use crate::format::keys::{self, Column};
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

//! Reads the states whose keys are in some ranges, through an index or from the views themselves.

use std::ops::Range;

use annals_core::projection::select::KeyRanges;
use annals_core::projection::{Id, Partition, Projection};
use bytes::Bytes;
use rocksdb::ReadOptions;

use crate::disk::database::{Database, Handle, RawIterator, Snapshot, reading};
use crate::disk::{stored_views, view_index};
use crate::error::Error;
use crate::format::keys::{self, Column, Key};
use crate::format::record::Corruption;

/// The state of a partition.
pub(super) struct StoredState {
    pub(super) partition: Partition,
    pub(super) state: Bytes,
}

/// The views of one generation in a snapshot, and optionally one of their indexes.
pub(super) struct Source<'s> {
    snapshot: &'s Snapshot<'s>,
    projection: Id,
    generation: u32,
    index: Option<u8>,
    views: Handle<'s>,
    /// The column whose keys are read: that of the views or of the indexes.
    column: Handle<'s>,
    /// The bytes with which all of these keys start.
    prefix: Vec<u8>,
    /// True after the first step. From then on, a scan of the views does not fill the block cache.
    pub(super) is_long: bool,
    /// The number of states that were read.
    pub(super) examined: u64,
    /// Their total size.
    pub(super) bytes: u64,
}

impl<'s> Source<'s> {
    pub(super) fn new(
        database: &'s Database,
        snapshot: &'s Snapshot<'s>,
        projection: &Projection,
        index: Option<u8>,
    ) -> Source<'s> {
        let id = projection.id;
        let generation = projection.live.number;
        let (column, prefix) = match index {
            Some(index) => (
                Column::ViewIndexes,
                keys::index_entry(id, generation, index, &[]),
            ),
            None => (Column::Views, keys::view(id, generation, &[])),
        };
        Source {
            snapshot,
            projection: id,
            generation,
            index,
            views: database.column(Column::Views),
            column: database.column(column),
            prefix,
            is_long: false,
            examined: 0,
            bytes: 0,
        }
    }

    /// Returns an iterator at the first key of a range, or `None` if the range cannot have any.
    fn open(&self, range: &Range<Vec<u8>>, is_backwards: bool) -> Option<RawIterator<'s>> {
        if range.is_empty() {
            return None;
        }
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound([&self.prefix[..], &range.start[..]].concat());
        options.set_iterate_upper_bound([&self.prefix[..], &range.end[..]].concat());
        options.fill_cache(self.index.is_some() || !self.is_long);
        let snapshot: &'s Snapshot<'s> = self.snapshot;
        let mut items = snapshot.raw_iterator_cf_opt(self.column, options);
        if is_backwards {
            items.seek_to_last();
        } else {
            items.seek_to_first();
        }
        Some(items)
    }

    /// Returns the state to which a key of the column leads.
    fn state_at(&mut self, key: &[u8], value: &[u8]) -> Result<StoredState, Error> {
        let Some(index) = self.index else {
            return self.decode(stored_views::partition_of(key)?, key, value);
        };
        let name = view_index::split(key).and_then(|(_, name)| std::str::from_utf8(name).ok());
        let Some(partition) = name.and_then(|name| Partition::new(name).ok()) else {
            let rest = Bytes::copy_from_slice(&key[self.prefix.len()..]);
            let entry = Key::IndexEntry(self.projection, self.generation, index, rest);
            return Err(Error::corrupt(
                entry,
                Corruption::Invalid("it is malformed"),
            ));
        };
        self.state_of(partition)
    }

    /// Returns the state of a partition that must have one.
    pub(super) fn state_of(&mut self, partition: Partition) -> Result<StoredState, Error> {
        let key = keys::view(self.projection, self.generation, partition.as_bytes());
        let snapshot: &'s Snapshot<'s> = self.snapshot;
        let value = snapshot.get_pinned_cf(self.views, &key).map_err(reading)?;
        let Some(value) = value else {
            let name = partition.as_bytes().clone();
            let view = Key::View(self.projection, self.generation, name);
            return Err(Error::corrupt(view, Corruption::Missing));
        };
        self.decode(partition, &key, &value)
    }

    fn decode(
        &mut self,
        partition: Partition,
        key: &[u8],
        value: &[u8],
    ) -> Result<StoredState, Error> {
        self.examined += 1;
        self.bytes += value.len() as u64;
        let view = stored_views::checked(key, value)?;
        Ok(StoredState {
            partition,
            state: Bytes::copy_from_slice(view.state),
        })
    }
}

/// A place in some ranges of keys.
pub(super) struct Scanner<'s> {
    /// The keys that were not read yet.
    ranges: KeyRanges,
    /// An iterator over the current range, at the key that was read last.
    items: Option<RawIterator<'s>>,
}

impl<'s> Scanner<'s> {
    pub(super) fn new(ranges: KeyRanges) -> Scanner<'s> {
        Scanner {
            ranges,
            items: None,
        }
    }

    /// Returns the next key, without the prefix of the source, and its state.
    pub(super) fn next(
        &mut self,
        source: &mut Source<'s>,
    ) -> Result<Option<(Vec<u8>, StoredState)>, Error> {
        let is_backwards = self.ranges.is_backwards();
        while let Some(range) = self.ranges.current() {
            match &mut self.items {
                Some(items) if is_backwards => items.prev(),
                Some(items) => items.next(),
                None => self.items = source.open(range, is_backwards),
            }
            if let Some(items) = &self.items {
                if let Some((key, value)) = items.item() {
                    let stored = source.state_at(key, value)?;
                    let key = key[source.prefix.len()..].to_vec();
                    self.ranges.advance(&key);
                    return Ok(Some((key, stored)));
                }
                items.status().map_err(reading)?;
            }
            self.items = None;
            self.ranges.finish_current();
        }
        Ok(None)
    }

    /// Releases the iterator. The next call opens another one.
    pub(super) fn pause(&mut self) {
        self.items = None;
    }
}

//! Reads for scans, which choose positions first and then fetch their records.
//!
//! A scan reads most records once, so they are not added to the block cache, where they would evict
//! the blocks that appends and short reads need. Heads and runs are small, and are cached as usual.

use std::ops::Range;

use annals_core::{Position, Revision, StreamName};

use crate::disk::database::{Reach, reading};
use crate::disk::runs::Direction;
use crate::error::Error;
use crate::format::keys::{self, Column, ListId, ListKind};
use crate::format::record::{Corruption, Record};
use crate::reads::index::{DELETIONS, IndexName};
use crate::reads::read::{Page, PageLimit};
use crate::state::{State, corrupt_head};
use crate::store::Store;

/// The prefix of the names of metastreams.
const METASTREAM: &[u8] = b"$$";

impl Store {
    /// Returns the positions of these revisions of a stream, whether or not the events are hidden.
    ///
    /// # Errors
    /// [`Error`], also if the stream does not have all of these revisions.
    pub fn stream_positions(
        &self,
        stream: &StreamName,
        revisions: Range<u64>,
        direction: Direction,
    ) -> Result<Vec<Position>, Error> {
        let state = self.state();
        let mut key = Vec::new();
        let head = state.stream_head(stream.as_str(), &mut key, Reach::Disk)?;
        let head = head.ok_or_else(|| corrupt_head(&key, Corruption::Missing))?;
        state.positions(head.list, revisions, direction)
    }

    /// Returns the positions of these entries of an index.
    ///
    /// # Errors
    /// [`Error`], also if the index does not have all of these entries.
    pub fn index_positions(
        &self,
        index: &IndexName,
        numbers: Range<u64>,
        direction: Direction,
    ) -> Result<Vec<Position>, Error> {
        let state = self.state();
        let key = index.key();
        let head = state.index_head(&key, Reach::Disk)?;
        let head = head.ok_or_else(|| corrupt_head(&key, Corruption::Missing))?;
        state.positions(head.list, numbers, direction)
    }

    /// Returns the records or stubs at the first of these positions, as many as fit on a page. The
    /// positions must exist, and must ascend or descend.
    ///
    /// # Errors
    /// [`Error`].
    pub fn records_at(
        &self,
        positions: &[Position],
        limit: PageLimit,
    ) -> Result<Vec<Record>, Error> {
        let mut page = self.state().records_at(positions, limit)?;
        self.fetch_evicted(&mut page, |record| record)?;
        Ok(page)
    }

    /// Calls `visit` with the name of every application stream that has metadata or a tombstone, and
    /// possibly with other names. All other application streams show all of their events, and have
    /// the default permissions.
    ///
    /// Returns false if that would take more than `names_max` calls. The names are incomplete then.
    ///
    /// # Errors
    /// [`Error`].
    pub fn visit_restricted_streams(
        &self,
        names_max: usize,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<bool, Error> {
        let state = self.state();

        // This index has every tombstone of an application stream, whatever the type of its event.
        let index = IndexName::EventType(DELETIONS.to_owned());
        let mut deletions = Vec::new();
        if let Some(head) = state.index_head(&index.key(), Reach::Disk)? {
            if head.count > names_max as u64 {
                return Ok(false);
            }
            deletions = state.positions(head.list, 0..head.count, Direction::Forward)?;
        }

        let names_left = names_max - deletions.len();
        if !state.visit_streams_with_metadata(names_left, &mut visit)? {
            return Ok(false);
        }
        state.visit_tombstoned(&deletions, &mut visit)
    }
}

impl State {
    fn positions(
        &self,
        list: ListId,
        numbers: Range<u64>,
        direction: Direction,
    ) -> Result<Vec<Position>, Error> {
        if numbers.is_empty() {
            return Ok(Vec::new());
        }
        let (from, to) = match direction {
            Direction::Forward => (numbers.start, numbers.end - 1),
            Direction::Backward => (numbers.end - 1, numbers.start),
        };
        self.entries(list, from, to, direction, Reach::Disk)?
            .map(|entry| entry.map(|(_, position)| position))
            .collect()
    }

    fn records_at(&self, positions: &[Position], limit: PageLimit) -> Result<Vec<Record>, Error> {
        let mut page: Page<Record> = Page::new(limit, positions.len() as u64);
        let wanted = &positions[..positions.len().min(limit.records.max(1))];
        for record in self.look_up(wanted, Reach::Uncached) {
            let record = record?;
            if !page.takes(&record) {
                break;
            }
            page.items.push(record);
            if page.is_full() {
                break;
            }
        }
        Ok(page.items)
    }

    /// Visits the streams that have a metastream. Returns false if there are more than `names_max`.
    fn visit_streams_with_metadata(
        &self,
        names_max: usize,
        visit: &mut impl FnMut(&[u8]),
    ) -> Result<bool, Error> {
        let mut prefix = Vec::new();
        keys::head(ListKind::Stream, METASTREAM, &mut prefix);

        // Read the delta before the database, so that a head that settles in between is not missed.
        let (_, unsettled) = self.read_point(|delta| {
            let keys = delta.streams.keys();
            let keys = keys.filter(|key| key.starts_with(&prefix));
            keys.cloned().collect::<Vec<_>>()
        });
        let Some(mut names_left) = names_max.checked_sub(unsettled.len()) else {
            return Ok(false);
        };
        for key in &unsettled {
            visit(&key[prefix.len()..]);
        }

        // No name contains the byte 0xff.
        let end = [&prefix[..], &[0xff]].concat();
        let mut heads = self.database.scan(Column::Heads, &prefix, &end, 0);
        heads.seek_to_first();
        while let Some(key) = heads.key() {
            if names_left == 0 {
                return Ok(false);
            }
            names_left -= 1;
            visit(&key[prefix.len()..]);
            heads.next();
        }
        heads.status().map_err(reading)?;
        Ok(true)
    }

    /// Visits the streams of those events that are tombstones. Returns false if the events are too
    /// large to be read at once. Only events that a client has written can be that large.
    fn visit_tombstoned(
        &self,
        positions: &[Position],
        visit: &mut impl FnMut(&[u8]),
    ) -> Result<bool, Error> {
        let limit = PageLimit {
            records: positions.len(),
            bytes: 4 * 1024 * 1024,
        };
        let records = self.records_at(positions, limit)?;
        for record in &records {
            if record.revision() == Revision::TOMBSTONE {
                visit(record.stream_slice());
            }
        }
        Ok(records.len() == positions.len())
    }
}

//! Skip maps: the parts of each list in which a reader finds only stubs.
//!
//! A reclaimed event keeps its entries in the log, in its stream, in the indexes and under its tags,
//! because revisions must not change and conditions count every event. Each of these lists has a *skip
//! map* ([`crate::disk::skip_map`]), with which a reader passes any number of stubs in a few lookups.
//!
//! The map of a stream or an index contains the numbers of its stubs, and that of the log their positions.
//! The entries of a tag have no numbers. Its map contains the position of each stub, and all positions
//! between that stub and the tag's previous entry.
//!
//! # Invariants
//! - A map contains no entry that a reader is shown. That cannot become false later, because a stub stays a
//!   stub and a list grows only at its end. The entry of a deletion outlives its event, so it is never added.
//! - The map of the log has every stub. The archive relies on that to find the files that it must rewrite.
//! - Any other map may lack a stub, which only costs a read. The first entry of a stream, an index or a tag is left
//!   out, so that the many lists with one entry need no key.
//! - No rule reads a map. Each node derives its maps whenever it stores a stub, also in a catch-up or a
//!   restore.

use std::collections::BTreeMap;
use std::ops::Range;

use annals_core::tag::Tag;
use annals_core::{Position, Revision, StreamName};
use rocksdb::WriteBatch;

use crate::disk::database::{Reach, reading};
use crate::disk::runs::{Direction, Run};
use crate::disk::skip_map::{MapId, SkipMap};
use crate::error::Error;
use crate::format::heads::IndexHead;
use crate::format::keys::{self, Column, Key, ListId, ListKind};
use crate::format::record::{Corruption, Record};
use crate::reads::index::{DELETIONS, IndexName, indexes_of};
use crate::state::State;

/// A list whose stubs a reader can skip.
#[derive(Clone, Copy, Debug)]
pub enum ListName<'a> {
    /// The whole log. Its entries are numbered by position.
    Log,
    /// A stream, without its tombstone. Its entries are numbered by revision.
    Stream(&'a StreamName),
    /// An index, whose entries have their own numbers.
    Index(&'a IndexName),
    /// The events with a tag. Its entries are numbered by position.
    Tag(&'a Tag),
}

impl State {
    /// Returns the writes that add these stubs to the maps of their lists. The stubs must be committed.
    pub(crate) fn skips_of(&self, mut stubs: Vec<Record>) -> Result<WriteBatch, Error> {
        stubs.sort_unstable_by_key(Record::position);
        stubs.dedup_by_key(|stub| stub.position());
        let categories = self.totals().registers.category_rule();
        let mut maps: BTreeMap<MapId, SkipMap<'_>> = BTreeMap::new();
        let mut add = |id: MapId, numbers: Range<u64>| {
            maps.entry(id)
                .or_insert_with_key(|id| SkipMap::new(&self.database, id))
                .insert(numbers)
        };
        // For each index, the run that has the previous stub.
        let mut previous_runs: BTreeMap<ListId, Run> = BTreeMap::new();
        let mut key = Vec::new();

        for stub in &stubs {
            let at = stub.position();
            assert!(stub.is_reclaimed(), "the event at {at} is a stub");
            add(MapId::Log, at.get()..at.next().get())?;

            // In a stream, the record has the number of its entry.
            let stream = stub.stream_name();
            let revision = stub.revision();
            if revision != Revision::FIRST
                && revision != Revision::TOMBSTONE
                && let Some(head) = self.stream_head(stream.as_str(), &mut key, Reach::Disk)?
            {
                add(MapId::List(head.list), revision.get()..revision.get() + 1)?;
            }

            // In an index, the number has to be searched for.
            let is_deletion = stub.deleted_stream().is_some();
            indexes_of(stub, &stream, categories, |kind, name| {
                let reports_deletions = kind == ListKind::Category
                    || (kind == ListKind::EventType && name == DELETIONS);
                if is_deletion && reports_deletions {
                    return Ok(());
                }
                keys::head(kind, name.as_bytes(), &mut key);
                let head = self.index_head(&key, Reach::Disk)?;
                let Some(head) = head.filter(|head| head.count > 1) else {
                    return Ok(());
                };
                let previous = previous_runs.get(&head.list).copied();
                let Some(run) = self.run_with(head, at, previous)? else {
                    return Ok(());
                };
                previous_runs.insert(head.list, run);
                match run.last - (run.last_position.get() - at.get()) {
                    0 => Ok(()),
                    number => add(MapId::List(head.list), number..number + 1),
                }
            })?;

            // Under a tag, the stub covers all positions since the previous entry.
            let before = Position::new(at.get() - 1);
            for tag in stub.tags() {
                let previous = self.newest_with_tag(tag, Position::START, before, Reach::Disk)?;
                if let Some(previous) = previous {
                    let positions = previous.next().get()..at.next().get();
                    add(MapId::Tag(tag.to_owned()), positions)?;
                }
            }
        }

        let mut batch = WriteBatch::default();
        for map in maps.values() {
            map.put(&mut batch);
        }
        Ok(batch)
    }

    /// Returns the run of an index that has the entry at a position, if there is one. `previous` is a run
    /// that does not start after that position.
    fn run_with(
        &self,
        head: IndexHead,
        at: Position,
        previous: Option<Run>,
    ) -> Result<Option<Run>, Error> {
        // The entry is usually close to the previous run, so the search starts with small steps there.
        let (mut low, mut step) = match previous {
            Some(run) if at <= run.last_position => return Ok(Some(run)),
            Some(run) => (run.last + 1, 1),
            None => (0, u64::MAX),
        };
        let mut high = head.count;
        while low < high {
            let probe = low + (step - 1).min((high - low) / 2);
            let run = self.run_of(head.list, probe, Reach::Disk)?;
            if run.last_position < at {
                low = run.last + 1;
                step = step.saturating_mul(2);
            } else if run.first_position() > at {
                high = run.first();
            } else {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    /// Returns the id and the length of a stream or an index. `None` if it does not exist, and for lists
    /// that are numbered by position.
    pub(crate) fn numbered(&self, list: ListName<'_>) -> Result<Option<IndexHead>, Error> {
        match list {
            ListName::Index(index) => self.index_head(&index.key(), Reach::Disk),
            ListName::Stream(stream) => {
                let known = self.stream_head(stream.as_str(), &mut Vec::new(), Reach::Disk)?;
                Ok(known.map(|known| IndexHead {
                    list: known.list,
                    count: Revision::after(known.head.last).get(),
                }))
            }
            ListName::Log | ListName::Tag(_) => Ok(None),
        }
    }

    /// Returns the first position from `from` on, inclusive, whose event has a tag.
    pub(crate) fn next_with_tag(
        &self,
        tag: &str,
        from: Position,
        direction: Direction,
    ) -> Result<Option<Position>, Error> {
        if direction == Direction::Backward {
            return self.newest_with_tag(tag, Position::START, from, Reach::Disk);
        }
        let low = keys::tagged(tag.as_bytes(), from);
        let high = keys::tagged(tag.as_bytes(), Position::new(u64::MAX));
        let mut entries = self
            .database
            .stretch(Column::Tags, &low, &high, Reach::Disk);
        entries.seek_to_first();
        let Some(key) = entries.key() else {
            entries.status().map_err(reading)?;
            return Ok(None);
        };
        match keys::tagged_position(key, tag.as_bytes()) {
            Some(position) => Ok(Some(position)),
            None => Err(Error::corrupt(
                Key::Tagged(tag.to_owned().into(), from),
                Corruption::Invalid("a key of its tag is malformed"),
            )),
        }
    }
}

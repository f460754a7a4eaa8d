//! The effects of an event on the state.
//!
//! This is the only code that turns a record into writes: the record itself, its stream's head and
//! run, any metadata it holds, its index entries and the chain hash. Both apply and catch-up use
//! it, so a node that caught up is indistinguishable from one that applied the log.
//!
//! Records, chain hashes and times go into a write batch. Heads and runs, read once and changed in
//! memory, go into the [`Delta`](crate::memory::delta::Delta). Whatever follows from the log alone must be the same on every
//! node. So nothing here may depend on how events are grouped (except runs, see [`crate::disk::runs`]) or
//! on the order of a hash map.

use std::collections::BTreeSet;

use annals_core::access::policies;
use annals_core::cluster_version::{self, ClusterVersion};
use annals_core::erasure::{Redacted, Started};
use annals_core::projection::{self, IndexKeys, Registry};
use annals_core::{Head, Metadata, Position, Registers, Revision, StreamName, Timestamp};
use bytes::Bytes;
use rocksdb::WriteBatch;

use crate::disk::database::{Columns, Reach};
use crate::disk::runs::Run;
use crate::disk::{stored_views, view_index};
use crate::error::Error;
use crate::format::applied_state::Totals;
use crate::format::chain::ChainHash;
use crate::format::heads::{IndexHead, StreamHead};
use crate::format::keys::{self, Column, Key, ListId, ListKind, TimerKey};
use crate::format::record::Record;
use crate::memory::added_tags::AddedTags;
use crate::memory::sealed::{BATCH_RECORD_BYTES_MAX, IndexSlot, Lists, Sealed, StreamSlot};
use crate::reads::index::indexes_of;
use crate::state::State;
use crate::writes::conventions;
use crate::writes::view_writes::ViewWrites;

mod indexes;

/// The effects of some events, not written yet.
pub(crate) struct Effects<'s> {
    state: &'s State,
    /// The storage that lookups may use.
    reach: Reach,
    columns: Columns<'s>,
    batch: WriteBatch,
    totals: Totals,
    records: Vec<Record>,
    /// The bytes of all records that were added.
    record_bytes: usize,
    /// The number of records, at the end of `records`, that are not in `batch`.
    overflow: usize,
    /// Stubs of events of earlier entries.
    stubs: Vec<Record>,
    /// The events that were redacted. Lookups find their whole records until the effects are committed.
    redacted: BTreeSet<Position>,
    lists: Lists,
    tags: AddedTags,
    views: ViewWrites<'s>,
    /// True if the batch changes views.
    folds: bool,
    /// Scratch for keys.
    key: Vec<u8>,
}

impl<'s> Effects<'s> {
    /// No effects yet, on top of this state.
    pub(crate) fn new(state: &'s State) -> Self {
        Self::within(state, Reach::Disk)
    }

    /// The same, with lookups limited to this reach. After an error the effects are of no use.
    pub(crate) fn within(state: &'s State, reach: Reach) -> Self {
        Effects {
            state,
            reach,
            columns: state.database.columns(),
            batch: WriteBatch::default(),
            totals: state.totals(),
            records: Vec::new(),
            record_bytes: 0,
            overflow: 0,
            stubs: Vec::new(),
            redacted: BTreeSet::new(),
            lists: Lists::default(),
            tags: AddedTags::default(),
            views: ViewWrites::new(&state.database, reach),
            folds: false,
            key: Vec::new(),
        }
    }

    /// The position of the latest event.
    pub(crate) fn tail(&self) -> Position {
        self.totals.tail
    }

    pub(crate) fn newest_time(&self) -> Timestamp {
        self.totals.newest_time
    }

    /// True while the clock of the log is held ([`annals_core::clock`]). Reads the latest record.
    pub(crate) fn is_clock_held(&self) -> Result<bool, Error> {
        // The log is empty, or has only events without a time, such as the one that records its
        // cluster version.
        if self.totals.newest_time == Timestamp::default() {
            return Ok(true);
        }
        Ok(self.record(self.totals.tail)?.marks().is_clock_held)
    }

    /// The events that were added after a position. That must be the position of one of them, or of
    /// the last event before them.
    pub(crate) fn added_after(&self, position: Position) -> &[Record] {
        let before = self.totals.tail.get() - self.records.len() as u64;
        let known = position
            .get()
            .checked_sub(before)
            .and_then(|known| usize::try_from(known).ok());
        &self.records[known.expect("none is left out")..]
    }

    pub(crate) fn last_node(&self) -> u64 {
        self.totals.last_node
    }

    pub(crate) fn take_node(&mut self, id: u64) {
        self.totals.last_node = id;
    }

    pub(crate) fn registers(&self) -> Registers {
        self.totals.registers
    }

    /// The position of the event that has the naming conventions, if they were ever set.
    #[inline]
    pub(crate) fn conventions_position(&self) -> Option<Position> {
        let in_force = self.totals.registers.conventions?;
        Some(in_force.position)
    }

    pub(crate) fn set_registers(&mut self, registers: Registers) {
        self.totals.registers = registers;
    }

    pub(crate) fn projections(&self) -> Registry {
        self.totals.projections.clone()
    }

    pub(crate) fn set_projections(&mut self, projections: Registry) {
        self.totals.projections = projections;
    }

    /// Applies a command's effects on projections.
    pub(crate) fn fold(&mut self, effects: projection::Effects) -> Result<(), Error> {
        let projection::Effects {
            registry,
            removed,
            folded,
        } = effects;
        if let Some(registry) = registry {
            self.totals.projections = registry;
        }
        for (projection, generation) in removed {
            let (from, to) = keys::generation(projection, generation);
            self.views.forget(&from, &to);
            self.remove_views(&from, &to);
        }
        let Some(folded) = folded else { return Ok(()) };
        let mut attached = None;
        if folded.attaches {
            attached = self.totals.projections.get(folded.projection).cloned();
        }
        let views_may_be_ahead = self.state.check_views_are_whole().is_err();
        self.views.step(folded, views_may_be_ahead)?;

        // A projection that becomes inline must first fold the events after its checkpoint.
        if let Some(projection) = attached {
            for position in projection.live.checkpoint.position.get() + 1..=self.totals.tail.get() {
                let record = self.record(Position::new(position))?;
                // A stub is of a redacted event, or of one that is in the views that a catch-up has brought.
                if record.is_whole() && !self.redacted.contains(&record.position()) {
                    let categories = self.totals.registers.category_rule();
                    self.views
                        .event(std::slice::from_ref(&projection), &record, categories)?;
                }
            }
            self.views.keep_empty(&projection);
        }
        Ok(())
    }

    /// Folds a new event into the inline projections. A catch-up does not: it pulls their views.
    pub(crate) fn fold_inline(&mut self, record: &Record) -> Result<(), Error> {
        let projections = self.totals.projections.inline();
        if projections.is_empty() {
            return Ok(());
        }
        let categories = self.totals.registers.category_rule();
        self.views.event(projections, record, categories)
    }

    /// Records that inline projections lack the event for which an import writes this stub. A catch-up does not:
    /// it pulls the registry.
    pub(crate) fn mark_inline_incomplete(&mut self, stub: &Record) {
        let stream = stub.stream();
        let category = self.totals.registers.category_rule().category_of(stream);
        let registry = &self.totals.projections;
        self.totals.projections = registry.with_missing(stream, category, stub.position());
    }

    /// Removes all views, and their index entries.
    pub(crate) fn clear_views(&mut self) {
        self.remove_views(&[], &keys::VIEWS_END);
    }

    /// Removes the stored views and index entries from one key to another, the second exclusive.
    fn remove_views(&mut self, from: &[u8], to: &[u8]) {
        self.folds = true;
        for column in [Column::Views, Column::ViewIndexes] {
            let column = self.state.database.column(column);
            self.batch.delete_range_cf(column, from, to);
        }
    }

    /// Stores new views from another node or from a backup, and derives their index entries.
    pub(crate) fn put_stored_views(&mut self, stored: &[(Bytes, Bytes)]) -> Result<(), Error> {
        self.folds = true;
        let database = &self.state.database;
        let column = database.column(Column::Views);
        let indexes = database.column(Column::ViewIndexes);
        let no_keys = IndexKeys::default();
        for (key, value) in stored {
            self.batch.put_cf(column, key, value);
            let keys = stored_views::checked(key, value)?.index_keys();
            view_index::update(indexes, &mut self.batch, key, &no_keys, &keys);
        }
        Ok(())
    }

    /// Notes the log index from which the views are complete.
    pub(crate) fn set_views_from(&mut self, index: u64) {
        self.batch.put_cf(
            self.columns.meta,
            Key::ViewsFrom.encode(),
            index.to_le_bytes(),
        );
    }

    /// Leaves only the stub of an event up to [`Effects::tail`].
    pub(crate) fn reclaim(&mut self, record: &Record) {
        // A lookup may have missed a redaction in this entry, whose stub must keep its flag.
        if !record.is_reclaimed() && !self.redacted.contains(&record.position()) {
            self.put_stub(record.to_stub());
        }
    }

    /// Leaves only the redacted stub of an event up to [`Effects::tail`], even if it was scavenged.
    pub(crate) fn redact_record(&mut self, record: &Record) {
        if !record.is_redacted() && self.redacted.insert(record.position()) {
            self.put_stub(record.to_redacted_stub());
        }
    }

    fn put_stub(&mut self, stub: Record) {
        let position = stub.position();
        self.batch.put_cf(
            self.columns.records,
            keys::number(position.get()),
            stub.encoded(),
        );
        let first = self.totals.tail.get() - self.records.len() as u64 + 1;
        match position
            .get()
            .checked_sub(first)
            .and_then(|index| usize::try_from(index).ok())
        {
            Some(index) => self.records[index] = stub,
            None => self.stubs.push(stub),
        }
    }

    /// The head of a stream.
    pub(crate) fn head(&mut self, stream: &StreamName) -> Result<&Head, Error> {
        self.stream(stream).map(|slot| &slot.head)
    }

    /// The position of the event at a revision, if there is one.
    pub(crate) fn position_of(
        &mut self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<Position>, Error> {
        let state = self.state;
        let reach = self.reach;
        let slot = self.stream(stream)?;
        let exists = if revision == Revision::TOMBSTONE {
            slot.head.tombstoned
        } else {
            Some(revision) <= slot.head.last
        };
        if !exists {
            return Ok(None);
        }
        let Some(list) = slot.list else {
            return Ok(None);
        };
        // Few: an append to a stream is one run.
        if let Some(position) = slot
            .runs
            .iter()
            .find_map(|run| run.position_of(revision.get()))
        {
            return Ok(Some(position));
        }
        state.position_of(list, revision.get(), reach).map(Some)
    }

    /// The record at a position up to [`Effects::tail`].
    pub(crate) fn record(&self, at: Position) -> Result<Record, Error> {
        let first = self.totals.tail.get() - self.records.len() as u64 + 1;
        match at.get().checked_sub(first) {
            Some(index) => {
                Ok(self.records[usize::try_from(index).expect("as many as are in memory")].clone())
            }
            None => self.state.record(at, self.reach),
        }
    }

    /// Adds the event that follows. `stream` is the record's.
    ///
    /// # Panics
    /// If the record is out of sequence, which means that the decision or the state is wrong.
    pub(crate) fn add(&mut self, record: Record, stream: StreamName) -> Result<(), Error> {
        let position = record.position();
        assert_eq!(position, self.totals.tail.next(), "positions are dense");
        assert!(
            record.created() >= self.totals.newest_time,
            "event {position} was created at {:?}, before {:?}",
            record.created(),
            self.totals.newest_time
        );

        // Update the heads and runs of the stream and of its indexes.
        self.add_to_stream(&record, &stream)?;
        if stream.is_system() {
            self.apply_system_event(&record, &stream)?;
        } else if record.fills_gap() {
            self.totals.registers.imported_stub = Some(position);
        }
        self.add_to_indexes(&record, &stream)?;
        self.add_to_tags(&record);

        // Index the first event of each second, for point-in-time reads.
        let second = record.created().ticks() / Timestamp::TICKS_PER_SECOND;
        let newest_second = self.totals.newest_time.ticks() / Timestamp::TICKS_PER_SECOND;
        if second > newest_second || self.totals.tail == Position::START {
            self.batch.put_cf(
                self.columns.times,
                keys::number(second),
                keys::number(position.get()),
            );
        }

        // Extend the chain hash, and store the record.
        self.totals.chain = self.totals.chain.then(&record);
        if ChainHash::is_saved_at(position) {
            self.batch.put_cf(
                self.columns.chain,
                keys::number(position.get()),
                self.totals.chain.to_bytes(),
            );
        }
        // A commit without the disk may fail, and must have written nothing then. It needs one batch.
        self.record_bytes += record.encoded().len();
        if self.record_bytes > BATCH_RECORD_BYTES_MAX && self.reach == Reach::Disk {
            self.overflow += 1;
        } else {
            self.batch.put_cf(
                self.columns.records,
                keys::number(position.get()),
                record.encoded(),
            );
        }
        self.totals.tail = position;
        self.totals.newest_time = record.created();

        // A new cluster version takes effect after the event that raises it.
        if let Some(version) = cluster_version_raised_by(&record) {
            let known = self.state.newest_cluster_version;
            if version > known {
                return Err(Error::ClusterVersion { version, known });
            }
            self.totals.registers.raised_version = Some(version);
        }
        self.records.push(record);
        Ok(())
    }

    fn add_to_stream(&mut self, record: &Record, stream: &StreamName) -> Result<(), Error> {
        let revision = record.revision();
        let slot = self.touched(stream)?;
        assert!(
            !slot.head.tombstoned,
            "no event follows the tombstone of {stream}"
        );
        if revision == Revision::TOMBSTONE {
            slot.head.tombstoned = true;
        } else {
            assert_eq!(
                revision,
                Revision::after(slot.head.last),
                "revisions of {stream} are dense"
            );
            slot.head.last = Some(revision);
        }
        slot.head.has_erasure |= record.is_redacted() || record.fills_gap();
        Run::extend(&mut slot.runs, revision.get(), record.position());
        Ok(())
    }

    /// Updates the heads and registers that a metadata event, a snapshot, a timer, an erasure or a setting affects.
    fn apply_system_event(&mut self, record: &Record, stream: &StreamName) -> Result<(), Error> {
        if let Some(described) = stream.described() {
            self.touched(&described)?
                .head
                .set_metadata(Metadata::parse(record.data_slice()));
        }
        if record.revision() != Revision::TOMBSTONE
            && let Some(covered) = stream.snapshot_of()
            && let Some(through) = record.snapshot_through()
        {
            let covered = self.head(&covered)?.clone();
            self.touched(stream)?.head.add_snapshot(through, &covered);
        }
        if let Some(key) = TimerKey::of(record) {
            let column = self.state.database.column(Column::Timers);
            self.batch.put_cf(column, Key::Timer(key).encode(), []);
            self.lists.has_new_timer = true;
        }
        if let Some(redacted) = record.redaction() {
            self.redact(&redacted, record.position())?;
        }
        if let Some(started) = Started::from_event(stream, record.event_type(), record.data_slice())
        {
            for (erased, length) in started.stream_lengths() {
                let head = &mut self.touched(&erased)?.head;
                head.erased_before = length;
                head.has_erasure = true;
            }
        }
        if stream.as_str() == policies::STREAM && record.revision() != Revision::TOMBSTONE {
            self.totals.registers.policies = Some(record.position());
        }
        if let Some(in_force) = conventions::set_by(record)? {
            self.totals.registers.conventions = Some(in_force);
        }
        Ok(())
    }

    /// Replaces the events that a redaction names with their stubs. `at` is the redaction's position.
    ///
    /// This follows from the record and not from the command. So a catch-up or a restore redacts the
    /// events that it already has, without being told which stubs it lacks.
    fn redact(&mut self, redacted: &Redacted, at: Position) -> Result<(), Error> {
        for position in redacted.positions() {
            let record = self.record(position)?;
            // A copy of the name, because the head must not keep the redacted record in memory.
            let stream =
                StreamName::new(record.stream().to_owned()).expect("a copy of a valid name");
            self.touched(&stream)?.head.redact(record.revision(), at);
            self.redact_record(&record);
        }
        self.totals.registers.last_redaction = Some(at);
        Ok(())
    }

    fn add_to_indexes(&mut self, record: &Record, stream: &StreamName) -> Result<(), Error> {
        let categories = self.totals.registers.category_rule();
        indexes_of(record, stream, categories, |kind, name| {
            self.add_to_index(kind, name, record.position())
        })
    }

    fn add_to_index(
        &mut self,
        kind: ListKind,
        name: &str,
        position: Position,
    ) -> Result<(), Error> {
        keys::head(kind, name.as_bytes(), &mut self.key);
        let slot = match self.lists.indexes.entry_ref(self.key.as_slice()) {
            hashbrown::hash_map::EntryRef::Occupied(entry) => entry.into_mut(),
            hashbrown::hash_map::EntryRef::Vacant(entry) => {
                let head = match self.state.index_head(&self.key, self.reach)? {
                    Some(head) => head,
                    None => IndexHead {
                        list: take_list(&mut self.totals),
                        count: 0,
                    },
                };
                entry.insert(IndexSlot {
                    head,
                    runs: Vec::new(),
                })
            }
        };
        Run::extend(&mut slot.runs, slot.head.count, position);
        slot.head.count += 1;
        Ok(())
    }

    fn stream(&mut self, stream: &StreamName) -> Result<&mut StreamSlot, Error> {
        match self.lists.streams.entry_ref(stream) {
            hashbrown::hash_map::EntryRef::Occupied(entry) => Ok(entry.into_mut()),
            hashbrown::hash_map::EntryRef::Vacant(entry) => {
                let (list, head) =
                    match self
                        .state
                        .stream_head(stream.as_str(), &mut self.key, self.reach)?
                    {
                        Some(StreamHead { list, head }) => (Some(list), head),
                        None => (None, Head::default()),
                    };
                Ok(entry.insert(StreamSlot {
                    list,
                    head,
                    changed: false,
                    runs: Vec::new(),
                }))
            }
        }
    }

    /// A stream that is about to change.
    fn touched(&mut self, stream: &StreamName) -> Result<&mut StreamSlot, Error> {
        // Looked up before the counter is borrowed, and again after.
        self.stream(stream)?;
        let slot = self.lists.streams.get_mut(stream).expect("looked up above");
        slot.changed = true;
        slot.list.get_or_insert_with(|| take_list(&mut self.totals));
        Ok(slot)
    }

    /// Returns the effects, to be committed.
    pub(crate) fn seal(mut self) -> Sealed {
        self.put_tags();
        let Effects {
            mut batch,
            totals,
            records,
            overflow,
            stubs,
            mut lists,
            tags,
            folds,
            views,
            ..
        } = self;
        let folds = folds || !views.is_empty();
        let missed = views.put(&mut batch);
        if overflow > 0 {
            lists.copy_names();
        }
        Sealed {
            batch,
            lists,
            tags,
            records,
            overflow,
            stubs,
            totals,
            folds,
            missed,
        }
    }
}

fn take_list(totals: &mut Totals) -> ListId {
    let list = totals.next_list;
    totals.next_list = list.next();
    list
}

/// Returns the cluster version that takes effect after a record, if the record raises it.
pub(crate) fn cluster_version_raised_by(record: &Record) -> Option<ClusterVersion> {
    // Nearly all belong to other streams.
    if record.stream_slice() != cluster_version::STREAM.as_bytes() {
        return None;
    }
    cluster_version::raised_by(
        record.stream(),
        record.position(),
        record.id(),
        record.event_type(),
        record.data_slice(),
    )
}

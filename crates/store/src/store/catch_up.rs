//! Catch-up: copying another node's records when the replicated log no longer has the entries that
//! this node needs.
//!
//! The records are ingested into a second state, which starts as a copy of the current one (its
//! files are hard-linked). They go through the same effects as applied events, and only the current
//! chunk is in memory. The current state serves requests until [`CatchUp::finish`] has made the
//! second one durable and the pointer file names it. A crash before that leaves the old state, and
//! a directory that the next start removes. A crash after it leaves the new state.
//!
//! Views of projections cannot be derived from records, so all of them are fetched too. The other
//! node keeps applying entries meanwhile, so each view reflects some log index at or after the
//! target mark. Applying the log from the mark overwrites what has changed since. Once this node
//! reaches the highest of those indexes, its views equal those of every other node
//! ([`crate::reads::views`]). Index entries are not fetched, because they would reflect yet another log
//! index. They are derived from each view.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fmt, io};

use annals_core::projection::{Id, Registry, RegistryReplay};
use annals_core::system_streams::Retention;
use annals_core::{Position, Revision, Scavenge, StreamName};
use bytes::Bytes;
use rocksdb::WriteBatch;

use crate::disk::directory::Failed;
use crate::disk::stored_views;
use crate::error::{Error, OpenError};
use crate::format::applied_state::{Mark, Totals};
use crate::format::chain::ChainHash;
use crate::format::keys::{Column, Key};
use crate::format::record::{Author, Corruption, Record};
use crate::reads::views::StoredViews;
use crate::state::State;
use crate::store::{Inner, Store};
use crate::writes::apply::Writer;
use crate::writes::effects::Effects;

/// A second state that is being built. If it is dropped unfinished, its directory is removed.
pub struct CatchUp {
    store: Arc<Inner>,
    number: u64,
    state: Arc<State>,
    taken_over: bool,
    views: Views,
    /// The projections according to the records. Complete only if the records start at the start of
    /// the log.
    replay: RegistryReplay,
    /// The projections of a restored log, if they continue from saved views.
    restored: Option<Registry>,
    /// The position of the last stub among the records that were ingested.
    last_stub: Option<Position>,
}

/// The progress of fetching the views.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Views {
    /// Those of the state that was copied are here.
    Old,
    /// Some views were fetched. They are consistent from this log index on.
    Some(u64),
    All(u64),
}

/// A catch-up cannot continue. The state that is being served is untouched.
#[derive(Debug, thiserror::Error)]
pub enum CatchUpError {
    /// The disk failed.
    #[error(transparent)]
    Store(#[from] Error),
    /// A file or directory operation failed.
    #[error("cannot {attempted} {}", path.display())]
    Io {
        /// The operation that failed.
        attempted: &'static str,
        /// Its path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The second state cannot be made.
    #[error("cannot create the catch-up state")]
    Open(#[from] OpenError),
    /// The pulled bytes are not a record.
    #[error("the data received for position {position} is not a valid record")]
    Record {
        /// The position that was next.
        position: Position,
        /// The cause.
        #[source]
        source: Corruption,
    },
    /// A record is out of sequence.
    #[error("the record at position {position} is out of sequence: {reason}")]
    DoesNotFollow {
        /// Its position.
        position: Position,
        /// The reason.
        reason: &'static str,
    },
    /// The residue cannot be decoded.
    #[error("cannot decode the snapshot's residue")]
    Residue,
    /// The pulled bytes are not a view.
    #[error("received an invalid projection view")]
    View(#[source] Corruption),
    /// Views are still to be pulled.
    #[error("the projection views were not fetched")]
    NoViews,
    /// The records do not end where the mark belongs.
    #[error("fetched records up to position {found}, but the snapshot is at position {expected}")]
    Position {
        /// The position that the mark belongs to.
        expected: Position,
        /// The last position that was ingested.
        found: Position,
    },
    /// The other node has a different log.
    #[error(
        "the logs have diverged: at position {position} the chain hash is {found} on this node and {expected} on the peer"
    )]
    Diverged {
        /// The last position that was ingested.
        position: Position,
        /// The other node's hash.
        expected: ChainHash,
        /// The hash of what is here.
        found: ChainHash,
    },
    /// The current state has meanwhile reached the mark, so switching would move it backwards.
    /// Nothing is lost; continue with the log.
    #[error("the snapshot at log index {mark} is outdated: index {applied} is already applied")]
    Outdated {
        /// The index of the mark.
        mark: u64,
        /// The index that has been applied.
        applied: u64,
    },
}

impl fmt::Debug for CatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CatchUp")
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}

impl From<Failed> for CatchUpError {
    fn from(
        Failed {
            attempted,
            path,
            source,
        }: Failed,
    ) -> Self {
        CatchUpError::Io {
            attempted,
            path,
            source,
        }
    }
}

impl CatchUp {
    pub(crate) fn begin(store: Arc<Inner>) -> Result<CatchUp, CatchUpError> {
        let number = store.directory.states()?.last().map_or(1, |last| last + 1);
        let path = store.directory.state(number);
        // Flush most of the data before the writer is blocked.
        Store {
            inner: Arc::clone(&store),
        }
        .flush()?;
        {
            // The copy flushes the memtables, which must not contain a partial entry.
            let _writer = store.writer.lock();
            let current = store.state.load_full();
            current.settle()?;
            current.database.copy_to(&path)?;
        }
        let state = State::open(path, &store.options, &store.cache, &store.watches)?;
        Ok(CatchUp {
            store,
            number,
            state: Arc::new(state),
            taken_over: false,
            views: Views::Old,
            replay: RegistryReplay::default(),
            restored: None,
            last_stub: None,
        })
    }

    /// The last position that it holds. Later records are to be pulled.
    pub fn position(&self) -> Position {
        self.state.tail()
    }

    /// The chain hash there.
    pub fn chain(&self) -> ChainHash {
        self.state.totals().chain
    }

    /// Verifies and ingests the records after [`CatchUp::position`]. Each is the
    /// [`crate::Record::encoded`] of the other node. All of them are held in memory at once.
    ///
    /// # Errors
    /// After any error, the catch-up must be dropped.
    pub fn ingest(&mut self, records: Vec<Bytes>) -> Result<(), CatchUpError> {
        let mut effects = Effects::new(&self.state);
        let mut eviction = self.state.eviction();
        for bytes in records {
            let position = effects.tail().next();
            let record = Record::from_bytes(bytes)
                .map_err(|source| CatchUpError::Record { position, source })?;
            let stream = verify_follows(&mut effects, &record)?;
            let mut data: &[u8] = &[];
            if record.is_evicted() {
                eviction.last = position;
            } else {
                data = record.data_slice();
            }
            self.replay.event(
                record.stream(),
                position,
                record.id(),
                record.event_type(),
                data,
                record.marks().author == Author::Projection,
            );
            // System streams expire without a scavenge, so their stubs are no sign of one.
            if record.is_reclaimed()
                && !Retention::of(record.stream()).is_automatic()
                && !record.is_definition()
            {
                self.last_stub = Some(position);
            }
            effects.add(record, stream)?;
        }
        self.state.commit(effects.seal(), None)?;
        if eviction != self.state.eviction() {
            self.state.set_eviction(eviction, WriteBatch::default())?;
        }
        Ok(())
    }

    /// True if events up to [`CatchUp::position`] are whole here and have been reclaimed on the
    /// other node, whose `residue` this is. Their stubs are then to be pulled as well
    /// ([`CatchUp::reclaim`]).
    ///
    /// # Errors
    /// [`CatchUpError::Residue`].
    pub fn lacks_stubs(&self, residue: &[u8]) -> Result<bool, CatchUpError> {
        let remote = Totals::from_residue(residue).ok_or(CatchUpError::Residue)?;
        Ok(
            self.state.totals().reclaims() != remote.reclaims()
                && self.position() > Position::START,
        )
    }

    /// Adds stubs of events up to [`CatchUp::position`]. There may be more of them than at the mark
    /// that is caught up to. The commands that reclaim those are still to be applied here, and
    /// decide as if the events were whole.
    ///
    /// # Errors
    /// After any error, the catch-up must be dropped.
    pub fn reclaim(&mut self, stubs: Vec<Bytes>) -> Result<(), CatchUpError> {
        let mut effects = Effects::new(&self.state);
        for bytes in stubs {
            let position = self.position();
            let stub = Record::from_bytes(bytes)
                .map_err(|source| CatchUpError::Record { position, source })?;
            let position = stub.position();
            let does_not_follow = |reason| CatchUpError::DoesNotFollow { position, reason };
            if !stub.is_reclaimed() || position == Position::START || position > self.position() {
                return Err(does_not_follow("it is not the stub of a local event"));
            }
            let record = effects.record(position)?;
            if !record.is_same_event(&stub) {
                return Err(does_not_follow(
                    "the local event at this position is different",
                ));
            }
            if stub.is_redacted() {
                effects.redact_record(&record);
            } else {
                effects.reclaim(&record);
            }
        }
        self.state.commit(effects.seal(), None)?;
        Ok(())
    }

    /// True if the views of projections are still to be pulled from the other node, whose `residue`
    /// this is ([`CatchUp::take_views`]).
    ///
    /// # Errors
    /// [`CatchUpError::Residue`].
    pub fn lacks_views(&self, residue: &[u8]) -> Result<bool, CatchUpError> {
        let remote = Totals::from_residue(residue).ok_or(CatchUpError::Residue)?;
        Ok(self.lacks_views_of(&remote))
    }

    fn lacks_views_of(&self, remote: &Totals) -> bool {
        !remote.projections.is_untouched() && !matches!(self.views, Views::All(_))
    }

    /// Adds the other node's views, from the first one on, page by page
    /// ([`crate::Store::stored_views`]).
    ///
    /// # Errors
    /// After any error, the catch-up must be dropped.
    pub fn take_views(&mut self, page: StoredViews) -> Result<(), CatchUpError> {
        let StoredViews {
            views,
            from,
            is_last,
        } = page;
        let mut effects = Effects::new(&self.state);
        let before = match self.views {
            Views::Old => {
                effects.clear_views();
                0
            }
            Views::Some(from) | Views::All(from) => from,
        };
        for (key, value) in &views {
            stored_views::verify_stored(key, value).map_err(CatchUpError::View)?;
        }
        effects.put_stored_views(&views)?;
        self.state.commit(effects.seal(), None)?;
        let from = from.max(before);
        self.views = if is_last {
            Views::All(from)
        } else {
            Views::Some(from)
        };
        Ok(())
    }

    /// Makes this the store's state: durable, and seen by every reader.
    ///
    /// `mark` and `residue` must come from one [`crate::Store::durable`] of the other node, whose
    /// position must be the last ingested one. Reads that are in progress finish on the old state.
    ///
    /// # Errors
    /// After an error, the old state is still served.
    pub fn finish(mut self, mark: Mark, residue: &[u8]) -> Result<(), CatchUpError> {
        let expected = Totals::from_residue(residue).ok_or(CatchUpError::Residue)?;
        self.verify_same(&expected)?;
        if self.lacks_views_of(&expected) {
            return Err(CatchUpError::NoViews);
        }

        // Copy the values that cannot be derived from records, then make the new state durable.
        let mut effects = Effects::new(&self.state);
        effects.take_node(expected.last_node);
        effects.set_registers(expected.registers);
        effects.set_projections(expected.projections);
        if let Views::All(from) = self.views {
            effects.set_views_from(from);
            self.state.views_from.store(from, Ordering::Release);
        }
        let index = mark.index;
        self.state.commit(effects.seal(), Some(mark))?;
        self.state.settle()?;
        self.state.database.flush()?;
        let remembered = self.state.read_remembered()?;

        // From here on nothing is applied to the state that is replaced.
        let mut writer = self.store.writer.lock();
        let current = self.store.state.load_full();
        if let Some(applied) = current.mark().filter(|applied| applied.index >= index) {
            return Err(CatchUpError::Outdated {
                mark: index,
                applied: applied.index,
            });
        }
        self.store.directory.point_to(self.number)?;
        self.taken_over = true;
        *writer = Writer::new(remembered, self.store.resent.subscribe());
        self.store.state.store(Arc::clone(&self.state));
        current.home.retire();
        drop(writer);

        // Notify all watchers, because anything may have changed.
        let adopted = self.state.totals();
        self.store
            .clock
            .note(adopted.newest_time, &adopted.registers);
        self.store.tail.send_replace(self.state.tail());
        self.store
            .registers
            .send_replace(self.state.totals().registers);
        self.store
            .projections
            .send_replace(self.state.totals().projections);
        self.store.watches.wake_all();
        Ok(())
    }

    /// Makes the projections of a restored log continue from a backup, whose registry is as of the
    /// position `saved_at`. Call it after the last record, and before [`CatchUp::restore_views`].
    /// The `discarded` projections start without views instead.
    ///
    /// # Panics
    /// If `saved_at` is after the last record.
    pub fn restore_registry(&mut self, saved: &Registry, saved_at: Position, discarded: &[Id]) {
        let resumed = self.replay.registry_from(saved, saved_at);
        self.restored = Some(self.replay.discard_views(&resumed, discarded));
    }

    /// Adds views that were saved with that registry. Those of generations that the restored log
    /// does not have are left out, and so are those of the same `discarded` projections.
    ///
    /// # Errors
    /// After any error, the catch-up must be dropped.
    pub fn restore_views(
        &mut self,
        mut saved: Vec<(Bytes, Bytes)>,
        discarded: &[Id],
    ) -> Result<(), CatchUpError> {
        for (key, value) in &saved {
            stored_views::verify_stored(key, value).map_err(CatchUpError::View)?;
        }
        let registry = self.restored_registry();
        saved.retain(|(key, _)| {
            let Some(Key::View(id, number, _) | Key::FailedPartition(id, number, _)) =
                Key::decode(Column::Views, key)
            else {
                return false;
            };
            !discarded.contains(&id)
                && registry
                    .get(id)
                    .is_some_and(|projection| projection.generation(number).is_some())
        });
        let mut effects = Effects::new(&self.state);
        effects.put_stored_views(&saved)?;
        self.state.commit(effects.seal(), None)?;
        Ok(())
    }

    /// Returns the projections with which [`CatchUp::finish_alone`] would end now.
    pub fn restored_registry(&self) -> Registry {
        self.restored
            .clone()
            .unwrap_or_else(|| self.replay.registry())
    }

    /// As [`CatchUp::finish`], for records that are a whole log, as in a backup. No node id was
    /// ever taken. Stubs stay stubs, and of the scavenges that made them only the last position is
    /// known. Without [`CatchUp::restore_registry`], projections have no views and fold their
    /// events again.
    ///
    /// # Errors
    /// As [`CatchUp::finish`].
    pub fn finish_alone(mut self, mark: Mark) -> Result<(), CatchUpError> {
        let mut totals = self.state.totals();
        totals.projections = self.restored_registry();
        if !totals.projections.is_untouched() {
            self.views = Views::All(0);
        }
        totals.registers.scavenge = self.last_stub.map(Scavenge::inherited);
        self.finish(mark, &totals.residue())
    }

    /// Checks that the records have led to the same totals as on the other node.
    fn verify_same(&self, expected: &Totals) -> Result<(), CatchUpError> {
        let found = self.state.totals();
        if found.tail != expected.tail {
            return Err(CatchUpError::Position {
                expected: expected.tail,
                found: found.tail,
            });
        }
        let same = found.chain == expected.chain
            && found.newest_time == expected.newest_time
            && found.next_list == expected.next_list
            && found.registers.last_redaction == expected.registers.last_redaction
            && found.registers.imported_stub == expected.registers.imported_stub
            && found.registers.conventions == expected.registers.conventions
            && found.registers.policies == expected.registers.policies
            && found.registers.raised_version == expected.registers.raised_version;
        if !same {
            return Err(CatchUpError::Diverged {
                position: found.tail,
                expected: expected.chain,
                found: found.chain,
            });
        }
        Ok(())
    }
}

impl Drop for CatchUp {
    fn drop(&mut self) {
        if !self.taken_over {
            self.state.home.retire();
        }
    }
}

/// Checks that a record from the network follows. [`Effects::add`] asserts the same of our own
/// decisions.
fn verify_follows(effects: &mut Effects<'_>, record: &Record) -> Result<StreamName, CatchUpError> {
    let position = record.position();
    let does_not_follow = |reason| CatchUpError::DoesNotFollow { position, reason };
    if position != effects.tail().next() {
        return Err(does_not_follow("it is not the next position"));
    }
    if record.created() < effects.newest_time() {
        return Err(does_not_follow(
            "it was created before the event that precedes it",
        ));
    }
    let stream = StreamName::from_utf8(Bytes::copy_from_slice(record.stream().as_bytes()))
        .map_err(|_| does_not_follow("its stream name is invalid"))?;
    let head = effects.head(&stream)?;
    if head.tombstoned {
        return Err(does_not_follow("its stream is tombstoned"));
    }
    let follows =
        record.revision() == Revision::TOMBSTONE || record.revision() == Revision::after(head.last);
    if !follows {
        return Err(does_not_follow("it is not the next revision of its stream"));
    }
    Ok(stream)
}

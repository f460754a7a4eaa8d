//! Scrubbing: removing overwritten and deleted data from the files of a state.
//!
//! A redaction only overwrites a record with its stub, and a corrected view only overwrites the old one.
//! The old bytes stay on disk until RocksDB happens to compact their file, which may be never. A
//! [`Scrub`] removes them, in these phases:
//!
//! 1. Flush, and wait until no snapshot is older than the flush. A compaction keeps what a snapshot sees.
//! 2. Finish the compaction that a scavenge has left pending.
//! 3. Compact the files that still have a redacted record ([`records`]).
//! 4. Compact what has changed in the views, their indexes and the registry ([`replaced`]).
//! 5. Wait until the replaced files are deleted. An iterator keeps the files with which it started.
//! 6. Make RocksDB start a new manifest. The old one has the first and the last key of every file that
//!    ever existed, and the keys of indexes contain the values of columns.
//! 7. Wait until there is no other state. It has hard links to the old files.
//!
//! # Invariants
//! - RocksDB does not report whether a manual compaction has succeeded. So phases 3 and 4 read the files
//!   afterwards ([`crate::disk::table`]), and fail unless the data is gone.
//! - A scrub stores no progress. If it is repeated, it finds the files clean and does not rewrite them.
//! - A scrub starts again if a catch-up replaces the state.
//! - Only settled state is flushed, as everywhere ([`crate::state`]).

mod records;
mod replaced;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use annals_core::{Position, Scavenge};
use rocksdb::{LiveFile, properties};

use self::records::RedactedRecords;
use crate::disk::pace::CompactionHook;
use crate::disk::table::Table;
use crate::error::Error;
use crate::format::keys::Column;
use crate::state::State;
use crate::store::Store;

/// The columns whose values are replaced, and can contain what events contain.
const REPLACED_COLUMNS: [Column; 3] = [Column::Views, Column::ViewIndexes, Column::Meta];

/// A scrub in progress. Call [`Scrub::step`] until it returns [`ScrubStep::Done`]. It may be dropped
/// between any two steps.
pub struct Scrub {
    store: Store,
    after: Position,
    through: Position,
    /// The state that is being scrubbed. A strong reference would keep its directory after a catch-up.
    state: Weak<State>,
    /// RocksDB's sequence number when the scrub started. All writes up to it are flushed.
    sequence: u64,
    phase: Phase,
}

/// The phases of a scrub, in their order.
enum Phase {
    Start,
    /// Has the last scavenge as it was before the flush.
    Snapshots(Option<Scavenge>),
    /// Has the position up to which the range of that scavenge is compacted.
    Reclaimed(Scavenge, Position),
    Records(RedactedRecords),
    /// Has an index into [`REPLACED_COLUMNS`].
    Replaced(usize),
    /// Has the names of the table files that may be obsolete.
    ObsoleteFiles(BTreeSet<String>),
    /// Has the names of the manifests that may contain old keys.
    Manifests(BTreeSet<String>),
    OtherStates,
}

/// The result of one step of a scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubStep {
    /// The next step can run now.
    Continues,
    /// The next step should run after a pause.
    Waits(ScrubObstacle),
    /// No file of any state has the data any more.
    Done,
}

/// What a scrub waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubObstacle {
    /// A backup or a select reads from a snapshot that is older than the scrub.
    Snapshot,
    /// A read still uses a file that a compaction has replaced.
    ObsoleteFile,
    /// RocksDB has not replaced its manifest yet.
    Manifest,
    /// A catch-up is in progress, or a read still uses the state that one has replaced.
    OtherState,
}

/// A step of a scrub has failed. The store is intact, and the scrub may be started again.
#[derive(Debug, thiserror::Error)]
pub enum ScrubError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] Error),
    /// A file or a directory cannot be read.
    #[error("cannot read {}", path.display())]
    Io {
        /// Its path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The scrub was requested for a position that this node has not applied.
    #[error("cannot scrub through position {through}: the latest event is at {tail}")]
    NotApplied {
        /// The requested position.
        through: Position,
        /// The position of the latest event.
        tail: Position,
    },
    /// The disk may be too small for a compaction. It was not started, because RocksDB rejects all writes
    /// once a compaction has filled the disk.
    #[error("compacting the column {column} needs up to {needed} free bytes, but there are {free}")]
    DiskFull {
        /// The name of the column family.
        column: &'static str,
        /// The bytes that the compaction may write before it deletes a file.
        needed: u64,
        /// The free bytes.
        free: u64,
    },
    /// A compaction has failed or was interrupted. RocksDB's log has the reason.
    #[error("the column {column} still has old data after it was compacted")]
    Incomplete {
        /// The name of the column family.
        column: &'static str,
    },
}

impl Store {
    /// Prepares a scrub, which removes from the files of this store:
    ///
    /// - the events that the redactions at positions in `(after, through]` name;
    /// - the events that the last scavenge has reclaimed;
    /// - all views, index entries and registry entries that were replaced or deleted before it started.
    pub fn scrub(&self, after: Position, through: Position) -> Scrub {
        Scrub {
            store: self.clone(),
            after,
            through,
            state: Weak::new(),
            sequence: 0,
            phase: Phase::Start,
        }
    }
}

impl Scrub {
    /// Runs the next step. It blocks for the disk and for another compaction, but never waits for a
    /// reader. `hook` can pause a compaction.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn step(&mut self, hook: Option<CompactionHook>) -> Result<ScrubStep, ScrubError> {
        let inner = Arc::clone(&self.store.inner);
        let _turn = inner.compacting.lock();
        let state = self.store.state();
        if !self.is_scrubbing(&state) {
            self.state = Arc::downgrade(&state);
            self.phase = Phase::Start;
        }
        state.database.pace().set(hook);
        let step = self.advance(&state);
        state.database.pace().set(None);
        step
    }

    fn is_scrubbing(&self, state: &Arc<State>) -> bool {
        self.state.as_ptr() == Arc::as_ptr(state)
    }

    fn advance(&mut self, state: &State) -> Result<ScrubStep, ScrubError> {
        match &mut self.phase {
            Phase::Start => self.start(state)?,
            Phase::Snapshots(scavenge) => {
                if state.database.has_snapshot_before(self.sequence)? {
                    return Ok(ScrubStep::Waits(ScrubObstacle::Snapshot));
                }
                self.phase = match *scavenge {
                    Some(scavenge) => Phase::Reclaimed(scavenge, Position::START),
                    None => self.records_phase(state)?,
                };
            }
            Phase::Reclaimed(scavenge, done) => {
                match records::compact_reclaimed(state, scavenge, *done)? {
                    Some(through) => *done = through,
                    None => self.phase = self.records_phase(state)?,
                }
            }
            Phase::Records(records) => {
                records.step(state)?;
                if records.is_done() {
                    self.phase = Phase::Replaced(0);
                }
            }
            Phase::Replaced(index) => match REPLACED_COLUMNS.get(*index) {
                Some(column) => {
                    replaced::compact(&self.store, state, *column, self.sequence)?;
                    *index += 1;
                }
                None => {
                    let tables = file_names(state, |name| name.ends_with(".sst"))?;
                    self.phase = Phase::ObsoleteFiles(tables);
                }
            },
            Phase::ObsoleteFiles(names) => {
                // All live files are clean now, and so is whatever a compaction makes of them.
                for live in state.database.live_files()? {
                    names.remove(name_of(&live));
                }
                if !file_names(state, |name| names.contains(name))?.is_empty() {
                    return Ok(ScrubStep::Waits(ScrubObstacle::ObsoleteFile));
                }
                // If there never was a projection, all keys are numbers, names and tags, which an
                // erasure does not remove.
                self.phase = if state.totals().projections.is_untouched() {
                    Phase::OtherStates
                } else {
                    Phase::Manifests(file_names(state, |name| name.starts_with("MANIFEST-"))?)
                };
            }
            Phase::Manifests(names) => {
                if !file_names(state, |name| names.contains(name))?.is_empty() {
                    self.extend_manifest(state)?;
                    return Ok(ScrubStep::Waits(ScrubObstacle::Manifest));
                }
                self.phase = Phase::OtherStates;
            }
            Phase::OtherStates => return self.finish(state),
        }
        Ok(ScrubStep::Continues)
    }

    fn start(&mut self, state: &State) -> Result<(), ScrubError> {
        let totals = {
            let _writer = self.store.inner.writer.lock();
            state.settle()?;
            self.sequence = state.database.latest_sequence();
            state.totals()
        };
        if totals.tail < self.through {
            return Err(ScrubError::NotApplied {
                through: self.through,
                tail: totals.tail,
            });
        }
        self.store.flush()?;
        self.phase = Phase::Snapshots(totals.registers.scavenge);
        Ok(())
    }

    fn records_phase(&self, state: &State) -> Result<Phase, Error> {
        RedactedRecords::new(state, self.after, self.through).map(Phase::Records)
    }

    /// Starts a flush, which RocksDB records in its manifest. That is the only way to make it start a new
    /// one, which it does when the current one has grown by a hundredth.
    fn extend_manifest(&self, state: &State) -> Result<(), Error> {
        let database = &state.database;
        if database.property(Column::Meta, properties::NUM_IMMUTABLE_MEM_TABLE) > 0 {
            return Ok(());
        }
        let _writer = self.store.inner.writer.lock();
        database.touch()?;
        state.begin_flush()
    }

    fn finish(&self, state: &State) -> Result<ScrubStep, ScrubError> {
        let inner = &self.store.inner;
        let states = {
            // A catch-up holds this lock while it copies the state, and while it replaces it.
            let _writer = inner.writer.lock();
            if !self.is_scrubbing(&self.store.state()) {
                return Ok(ScrubStep::Continues);
            }
            let states = inner.directory.states();
            states.map_err(|failed| unreadable(&failed.path, failed.source))?
        };
        if states.len() > 1 {
            return Ok(ScrubStep::Waits(ScrubObstacle::OtherState));
        }

        // A power failure must not bring deleted files back.
        for directory in state.database.path().ancestors().take(2) {
            let synced = File::open(directory).and_then(|directory| directory.sync_all());
            synced.map_err(|source| unreadable(directory, source))?;
        }
        Ok(ScrubStep::Done)
    }
}

/// Returns the names of those files in a state's directory that `is_wanted` accepts.
fn file_names(
    state: &State,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeSet<String>, ScrubError> {
    let directory = state.database.path();
    let failed = |source| unreadable(directory, source);
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if let Some(name) = name.to_str()
            && is_wanted(name)
        {
            names.insert(name.to_owned());
        }
    }
    Ok(names)
}

/// Calls `inspect` for each live file of a column that `is_wanted` accepts, and collects the results. All
/// files are from one point in time.
fn inspect_files<T>(
    state: &State,
    column: Column,
    is_wanted: impl Fn(&LiveFile) -> bool,
    inspect: impl Fn(&Table) -> io::Result<T>,
) -> Result<Vec<T>, ScrubError> {
    // An automatic compaction would otherwise delete a file before it is opened.
    let _kept = state.database.keep_files()?;
    let mut results = Vec::new();
    for file in state.database.live_files()? {
        if file.column_family_name == column.name() && is_wanted(&file) {
            let path = state.database.path().join(name_of(&file));
            let result = Table::open(&path).and_then(|table| inspect(&table));
            results.push(result.map_err(|source| unreadable(&path, source))?);
        }
    }
    Ok(results)
}

/// Fails unless the disk has space for a copy of a column, or for `bytes_max` if that is less.
fn check_free_space(state: &State, column: Column, bytes_max: u64) -> Result<(), ScrubError> {
    let directory = state.database.path();
    let disk = rustix::fs::statvfs(directory);
    let disk = disk.map_err(|errno| unreadable(directory, errno.into()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let column_bytes = state
        .database
        .property(column, properties::LIVE_SST_FILES_SIZE);
    let needed = column_bytes.min(bytes_max);
    if free < needed {
        return Err(ScrubError::DiskFull {
            column: column.name(),
            needed,
            free,
        });
    }
    Ok(())
}

fn name_of(file: &LiveFile) -> &str {
    file.name.trim_start_matches('/')
}

fn unreadable(path: &Path, source: io::Error) -> ScrubError {
    ScrubError::Io {
        path: path.to_owned(),
        source,
    }
}

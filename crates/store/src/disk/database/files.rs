//! The files of a database, and what keeps old data in them. A [scrub](crate::Scrub) needs this.

use std::path::Path;

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, properties};

use super::{Database, REWRITE_DELAY_OPTION, Rocks, reading};
use crate::error::Error;
use crate::format::keys::{Column, Key};
use crate::format::record::Corruption;

/// RocksDB deletes no file while this exists.
pub(crate) struct KeptFiles<'d>(&'d Rocks);

impl Drop for KeptFiles<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.enable_file_deletions() {
            tracing::error!(%error, "cannot resume the deletion of obsolete files");
        }
    }
}

impl Database {
    /// Returns the directory of the database.
    pub(crate) fn path(&self) -> &Path {
        self.rocks.path()
    }

    /// Returns the table files of all columns that a new read would use.
    pub(crate) fn live_files(&self) -> Result<Vec<LiveFile>, Error> {
        let files = self.rocks.live_files();
        files.map_err(|source| Error::database("list the files of the state", source))
    }

    /// Postpones the deletion of files until the result is dropped.
    pub(crate) fn keep_files(&self) -> Result<KeptFiles<'_>, Error> {
        let disabled = self.rocks.disable_file_deletions();
        disabled.map_err(|source| Error::database("postpone the deletion of files", source))?;
        Ok(KeptFiles(&self.rocks))
    }

    /// Returns the sequence number of the latest write.
    pub(crate) fn latest_sequence(&self) -> u64 {
        self.rocks.latest_sequence_number()
    }

    /// Returns true if a snapshot does not include the write with this sequence number.
    pub(crate) fn has_snapshot_before(&self, sequence: u64) -> Result<bool, Error> {
        let oldest = self
            .rocks
            .property_int_value("rocksdb.oldest-snapshot-sequence");
        let oldest = oldest.map_err(reading)?.expect("RocksDB has this property");
        // It is 0 if there is no snapshot. No snapshot is older than the first write, of the format.
        Ok((1..sequence).contains(&oldest))
    }

    /// Returns the number of flushes and compactions that have failed since the database was opened.
    pub(crate) fn background_errors(&self) -> Result<u64, Error> {
        // RocksDB counts them in its default column family, whichever one they concern.
        let errors = self.rocks.property_int_value(properties::BACKGROUND_ERRORS);
        Ok(errors.map_err(reading)?.expect("RocksDB has this property"))
    }

    /// Writes a value of `meta` again, so that there is something to flush. The caller must hold the
    /// writer's lock.
    pub(crate) fn touch(&self) -> Result<(), Error> {
        let format = self.get(Column::Meta, &Key::Format.encode())?;
        let format = format.ok_or_else(|| Error::corrupt(Key::Format, Corruption::Missing))?;
        self.put(&Key::Format, &format)
    }

    /// Sets the limit on the input of one compaction of a column, in bytes.
    pub(crate) fn limit_compactions(&self, column: Column, bytes: u64) -> Result<(), Error> {
        let bytes = bytes.to_string();
        let option = [("max_compaction_bytes", bytes.as_str())];
        let set = self.rocks.set_options_cf(self.column(column), &option);
        set.map_err(|source| Error::database("change an option of the state", source))
    }

    /// Lets RocksDB rewrite files of records when a snapshot is released, until the database is closed.
    /// That removes the old records which a compaction had to keep for the snapshot.
    pub(crate) fn rewrite_records_after_snapshots(&self) -> Result<(), Error> {
        let option = [(REWRITE_DELAY_OPTION, "0")];
        let set = self
            .rocks
            .set_options_cf(self.column(Column::Records), &option);
        set.map_err(|source| Error::database("change an option of the state", source))
    }

    /// Flushes all columns, and moves all data of one column into its last level. `last_level` decides
    /// whether files that are already there are rewritten too. A failure is not reported.
    pub(crate) fn compact_all(&self, column: Column, last_level: BottommostLevelCompaction) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(last_level);
        let unbounded = None::<&[u8]>;
        self.rocks
            .compact_range_cf_opt(self.column(column), unbounded, unbounded, &options);
    }
}

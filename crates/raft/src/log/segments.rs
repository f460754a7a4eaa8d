//! The files of the Raft log.
//!
//! `<data>/log` holds segments: files named `<number>-<salt>.log` of about [`SEGMENT_BYTES`], each
//! written sequentially from its start. Every group of changes is one [`frame`], one write and one
//! sync. Each byte of an entry is written once, and its location is kept in memory ([`Index`], 16
//! bytes per entry).
//!
//! A file whose entries are all purged is recycled as the next segment. Blocks that were written
//! before sync in half the time, because the file system has no metadata to write. Every segment
//! starts with a copy of the log's metadata ([`Values`]), so earlier segments are needed only for
//! their entries. The files from before a [seal](Writer::seal) are deleted instead.
//!
//! Invariants
//! - A frame is written only when all earlier frames are on disk.
//! - A block that holds durable data is overwritten only when nothing in its file is needed any
//!   more.
//! - Every read is verified: each entry has its own checksum.

mod frame;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod one_bit;
mod record;
mod scan;
mod skim;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

pub(crate) use self::record::Record;
pub(crate) use self::scan::{Scan, ScanError, scan, scan_for_start};
pub(crate) use self::writer::Writer;
use crate::codec;
use crate::types::{Entry, LogId, Vote};

/// The size of a segment. A segment is larger only if a single group needs more.
const SEGMENT_BYTES: u64 = 32 * 1024 * 1024;

/// The name of an empty file in the log's directory. It exists if an entry could not be read, and
/// makes the next start verify the whole log.
const READ_FAILED: &str = "read-failed";

/// Makes the next start verify every byte of the log in this directory, so that a damaged log does
/// not open again.
pub(crate) fn note_failed_read(directory: &Path) {
    if let Err(error) = File::create(directory.join(READ_FAILED)) {
        tracing::warn!(%error, "cannot record that the log is damaged; the next start may not notice it");
    }
}

/// Returns true if no segment before this one is left in the directory, even after a power failure.
pub(crate) fn is_deleted_before(directory: &Path, segment: u64) -> io::Result<bool> {
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name();
        let name = name.to_str().and_then(Name::parse);
        if name.is_some_and(|name| name.number < segment) {
            return Ok(false);
        }
    }
    File::open(directory)?.sync_all()?;
    Ok(true)
}

/// The parts of a file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Name {
    number: u64,
    salt: frame::Salt,
}

impl Name {
    /// Creates a name with a fresh salt, for a new or recycled file.
    fn new(number: u64) -> Name {
        Name {
            number,
            salt: *uuid::Uuid::new_v4().as_bytes(),
        }
    }

    fn parse(text: &str) -> Option<Name> {
        let (number, salt) = text.strip_suffix(".log")?.split_once('-')?;
        if number.len() != 12 || salt.len() != 32 {
            return None;
        }
        let salt = uuid::Uuid::try_parse(salt).ok()?;
        Some(Name {
            number: number.parse().ok()?,
            salt: *salt.as_bytes(),
        })
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{:012}-{}.log",
            self.number,
            uuid::Uuid::from_bytes(self.salt).simple()
        )
    }
}

/// The log's metadata. The latest record of each kind replaces earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Values {
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    pub(crate) snapshot: Option<Bytes>,
    /// The end of the log.
    last: Option<LogId>,
}

impl Values {
    fn follow(&mut self, record: &Record) {
        match record {
            Record::Entry(encoded) => self.last = codec::entry_log_id(encoded).ok(),
            Record::Truncated(_, last) => self.last = *last,
            Record::Purged(upto) => self.purged = Some(*upto),
            Record::Emptied(upto) => (self.purged, self.last) = (Some(*upto), Some(*upto)),
            Record::Vote(vote) => self.vote = Some(*vote),
            Record::Committed(log_id) => self.committed = Some(*log_id),
            Record::Snapshot(encoded) => self.snapshot = Some(encoded.clone()),
            Record::End(log_id) => self.last = Some(*log_id),
        }
    }

    /// The records that start a segment.
    fn records(&self) -> Vec<Record> {
        let mut records = Vec::new();
        records.extend(self.vote.map(Record::Vote));
        records.extend(self.purged.map(Record::Purged));
        records.extend(self.committed.map(Record::Committed));
        records.extend(self.snapshot.clone().map(Record::Snapshot));
        records.extend(self.last.map(Record::End));
        records
    }
}

/// The location of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EntryLocation {
    segment: u64,
    offset: u32,
    len: u32,
}

impl EntryLocation {
    fn new(segment: u64, offset: usize, len: usize) -> EntryLocation {
        let fits = |number: usize| u32::try_from(number).expect("no segment comes near 4 GiB");
        EntryLocation {
            segment,
            offset: fits(offset),
            len: fits(len),
        }
    }

    fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.len)
    }
}

/// The locations of the entries that can be read from files, in the order of their indexes and
/// without a gap.
#[derive(Debug, Default)]
struct Index {
    first: u64,
    locations: VecDeque<EntryLocation>,
}

impl Index {
    fn first(&self) -> Option<u64> {
        (!self.locations.is_empty()).then_some(self.first)
    }

    fn push(&mut self, index: u64, location: EntryLocation) {
        if self.locations.is_empty() {
            self.first = index;
        }
        self.locations.push_back(location);
    }

    /// Drops the entries that a record removes.
    fn follow(&mut self, record: &Record) {
        match record {
            Record::Truncated(from, _) => {
                let left = usize::try_from(from.saturating_sub(self.first)).unwrap_or(usize::MAX);
                self.locations.truncate(left);
            }
            Record::Purged(upto) => self.purge(upto.index()),
            Record::Emptied(_) => self.locations.clear(),
            _ => {}
        }
    }

    fn purge(&mut self, upto: u64) {
        while self.first <= upto && self.locations.pop_front().is_some() {
            self.first += 1;
        }
    }

    /// The locations of the entries from `index` on.
    fn from(&self, index: u64) -> impl Iterator<Item = &EntryLocation> {
        let skip = index
            .checked_sub(self.first)
            .and_then(|skip| usize::try_from(skip).ok())
            .unwrap_or(usize::MAX);
        self.locations.iter().skip(skip.min(self.locations.len()))
    }
}

/// Read access to the segment files. Shared with the [`Writer`].
#[derive(Debug, Default)]
pub(crate) struct Segments {
    index: Mutex<Index>,
    files: Mutex<BTreeMap<u64, (Name, Arc<File>)>>,
}

impl Segments {
    /// Opens the files read-only, for a log that has no writer.
    pub(crate) fn open_read_only(scan: Scan) -> io::Result<Segments> {
        Segments::open(&scan.files, scan.index, OpenOptions::new().read(true))
    }

    fn open(
        files: &[(Name, PathBuf)],
        index: Index,
        options: &OpenOptions,
    ) -> io::Result<Segments> {
        let open = |(name, path): &(Name, PathBuf)| {
            Ok((name.number, (*name, Arc::new(options.open(path)?))))
        };
        let files = files.iter().map(open).collect::<io::Result<_>>()?;
        Ok(Segments {
            index: Mutex::new(index),
            files: Mutex::new(files),
        })
    }

    /// Returns the index of the first entry within the last `bytes` of the log, or 0 if the log is
    /// smaller.
    pub(crate) fn first_within(&self, bytes: u64) -> u64 {
        let index = self.index.lock();
        let mut held = 0;
        for (at, location) in index.locations.iter().enumerate().rev() {
            held += u64::from(location.len);
            if held >= bytes {
                return index.first + at as u64;
            }
        }
        0
    }

    /// Returns the index of the last entry in the segments before this one, if they have any.
    pub(crate) fn last_entry_before(&self, segment: u64) -> Option<u64> {
        let index = self.index.lock();
        let entries = index
            .locations
            .partition_point(|location| location.segment < segment);
        let last = entries.checked_sub(1)?;
        Some(index.first + last as u64)
    }

    /// Reads a prefix of the entries `[start, end)`: those that are in the same file and fit in
    /// about `bytes`, but at least one. The result is empty if `start` is not in the log.
    ///
    /// Blocks. An error names the entry that cannot be read.
    pub(crate) fn read(&self, start: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let budget = u64::try_from(bytes).unwrap_or(u64::MAX);

        // Select the entries that one read can cover.
        let (locations, file) = {
            let index = self.index.lock();
            let mut locations: Vec<EntryLocation> = Vec::new();
            for location in index
                .from(start)
                .take(usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX))
            {
                let first_location = *locations.first().unwrap_or(location);
                let is_near = location.segment == first_location.segment
                    && location.end() - u64::from(first_location.offset) <= budget;
                if !is_near && !locations.is_empty() {
                    break;
                }
                locations.push(*location);
            }
            let Some(first) = locations.first() else {
                return Ok(Vec::new());
            };
            // Keep the index locked here: a file is removed only after its locations are.
            let file = self
                .files
                .lock()
                .get(&first.segment)
                .map(|(_, file)| file.clone());
            (locations, file)
        };
        let file = file.ok_or_else(|| {
            io::Error::other(format!("the segment file of log entry {start} is missing"))
        })?;

        // Read their whole range at once, then decode each entry from its slice.
        let from = u64::from(locations[0].offset);
        let to = locations[locations.len() - 1].end();
        let mut content = vec![0; usize::try_from(to - from).expect("bounded by the budget")];
        let failed =
            |error: io::Error| io::Error::new(error.kind(), format!("log entry {start}: {error}"));
        file.read_exact_at(&mut content, from).map_err(failed)?;
        let content = Bytes::from(content);
        let decode = |(location, index): (&EntryLocation, u64)| {
            let at = (u64::from(location.offset) - from) as usize;
            decode(index, content.slice(at..at + location.len as usize))
        };
        locations.iter().zip(start..).map(decode).collect()
    }
}

/// Decodes an entry and verifies that it has the expected index.
fn decode(index: u64, bytes: Bytes) -> io::Result<Entry> {
    let damaged = |why: String| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("log entry {index}: {why}"),
        )
    };
    let entry = codec::decode_entry(bytes).map_err(|error| damaged(error.to_string()))?;
    if entry.log_id.index() != index {
        return Err(damaged(format!(
            "its stored index is {}",
            entry.log_id.index()
        )));
    }
    Ok(entry)
}

#[cfg(test)]
mod tests;

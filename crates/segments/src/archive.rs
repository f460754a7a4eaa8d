//! The files of an archive, whose names take the place of a manifest.
//!
//! The leader adds and replaces files all the time, so no single file could list them. Instead, the name of each
//! file has its whole entry, and one listing of the folder yields a [`Manifest`].
//!
//! ```text
//! records-FIRST-LAST-WRITER-STUBS-BYTES-CREATED-ERASURE-HOLD-HASH-SHA256.zst
//! states-POSITION-WRITER-SAVED-INDEX-IS_LAST-BYTES-HASH-SHA256.zst
//! ```
//!
//! `WRITER` is a number that grows with each leader, so no two of them write the same name. A folder may have
//! several files for one position, because a file is deleted only after its replacement was written.

use std::collections::BTreeMap;

use annals_core::archive::FOLDER_PREFIX;
use annals_core::{Timestamp, rfc3339};

use crate::manifest::{Kind, LastPositions, Manifest, Segment, StateFile};
use crate::place::Entry;

/// The extension of a complete file. In a directory, an interrupted write leaves the same name with `.tmp`.
const EXTENSION: &str = "zst";

/// A file of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordFile {
    /// The leader that has written it.
    pub writer: u64,
    /// Its name and its content.
    pub segment: Segment,
}

impl RecordFile {
    /// Gives a segment its name in an archive.
    pub fn new(writer: u64, mut segment: Segment) -> RecordFile {
        let Segment {
            first,
            last,
            stubs,
            record_bytes,
            created,
            last_of: LastPositions { erasure, hold },
            hash,
            sha256,
            ..
        } = &segment;
        segment.file = format!(
            "records-{first:020}-{last:020}-{writer}-{stubs}-{record_bytes}-{created}-{erasure}-{hold}-{hash}-{sha256}.{EXTENSION}"
        );
        RecordFile { writer, segment }
    }

    /// As [`RecordFile::parse`], but only for a file that was written to its end.
    pub fn parse_written(entry: &Entry) -> Option<RecordFile> {
        RecordFile::parse(entry).filter(|_| is_written(&entry.name))
    }

    /// Parses the name of a file, which need not be complete. `None` if it is of another kind.
    pub fn parse(entry: &Entry) -> Option<RecordFile> {
        let [
            first,
            last,
            writer,
            stubs,
            record_bytes,
            created,
            erasure,
            hold,
            hash,
            sha256,
        ] = fields(&entry.name, "records-")?;
        let segment = Segment {
            file: entry.name.clone(),
            first: first.parse().ok()?,
            last: last.parse().ok()?,
            stubs: stubs.parse().ok()?,
            record_bytes: record_bytes.parse().ok()?,
            file_bytes: entry.bytes,
            sha256: sha256.to_owned(),
            hash: hash.to_owned(),
            created: created.parse().ok()?,
            last_of: LastPositions {
                erasure: erasure.parse().ok()?,
                hold: hold.parse().ok()?,
            },
        };
        if segment.first == 0 || segment.last < segment.first {
            return None;
        }
        let writer = writer.parse().ok()?;
        Some(RecordFile { writer, segment })
    }
}

/// Identifies one copy of the states of all projections. Later positions sort last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatePoint {
    /// The states are as of this position.
    pub position: u64,
    /// The leader that has written them.
    pub writer: u64,
    /// The time at which they were read, in ticks.
    pub saved: u64,
    /// The chain hash at the position.
    pub hash: String,
}

impl StatePoint {
    /// Returns the name of one of its files.
    pub(crate) fn file_name(
        &self,
        index: usize,
        is_last: bool,
        plain_bytes: u64,
        sha256: &str,
    ) -> String {
        let StatePoint {
            position,
            writer,
            saved,
            hash,
        } = self;
        let is_last = u8::from(is_last);
        format!(
            "states-{position:020}-{writer}-{saved}-{index:06}-{is_last}-{plain_bytes}-{hash}-{sha256}.{EXTENSION}"
        )
    }
}

/// The files of one [`StatePoint`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateCopy {
    /// All its files in order, also those that are not complete.
    pub files: Vec<StateFile>,
    /// True if no file is missing.
    pub is_complete: bool,
}

/// Returns the copies of states in a sorted listing of a folder.
pub fn state_copies(entries: &[Entry]) -> BTreeMap<StatePoint, StateCopy> {
    let mut copies: BTreeMap<StatePoint, StateCopy> = BTreeMap::new();
    for entry in entries {
        let Some(part) = StatePart::parse(entry) else {
            continue;
        };
        let copy = copies.entry(part.point).or_default();
        let follows = part.index == copy.files.len();
        copy.files.push(part.file);
        let are_all_written = copy.files.iter().all(|file| is_written(&file.file));
        copy.is_complete = part.is_last && follows && are_all_written;
    }
    copies
}

struct StatePart {
    point: StatePoint,
    index: usize,
    is_last: bool,
    file: StateFile,
}

impl StatePart {
    fn parse(entry: &Entry) -> Option<StatePart> {
        let [
            position,
            writer,
            saved,
            index,
            is_last,
            plain_bytes,
            hash,
            sha256,
        ] = fields(&entry.name, "states-")?;
        Some(StatePart {
            point: StatePoint {
                position: position.parse().ok()?,
                writer: writer.parse().ok()?,
                saved: saved.parse().ok()?,
                hash: hash.to_owned(),
            },
            index: index.parse().ok()?,
            is_last: is_last == "1",
            file: StateFile {
                file: entry.name.clone(),
                plain_bytes: plain_bytes.parse().ok()?,
                file_bytes: entry.bytes,
                sha256: sha256.to_owned(),
            },
        })
    }
}

fn fields<'a, const N: usize>(name: &'a str, prefix: &str) -> Option<[&'a str; N]> {
    let (stem, _) = name.strip_prefix(prefix)?.split_once('.')?;
    Vec::from_iter(stem.split('-')).try_into().ok()
}

fn is_written(name: &str) -> bool {
    name.split_once('.')
        .is_some_and(|(_, extension)| extension == EXTENSION)
}

/// What a listing shows of an archive, beside the records of its manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The complete copies of states, the oldest first.
    pub states: Vec<(StatePoint, Vec<StateFile>)>,
    /// The first position of the next file, if there are files that do not follow the end of the manifest.
    pub resumes_at: Option<u64>,
}

impl Manifest {
    /// Describes an archive by the sorted listing of its folder. `None` if the folder is not an archive, or
    /// has no records.
    pub fn of_archive(folder: &str, entries: &[Entry]) -> Option<Manifest> {
        let cluster = folder.strip_prefix(FOLDER_PREFIX)?;
        let files = Vec::from_iter(entries.iter().filter_map(RecordFile::parse_written));
        if files.is_empty() {
            return None;
        }

        let mut manifest = Manifest::empty(folder.to_owned(), Kind::Archive, cluster.to_owned());
        for segment in longest_chain(&files) {
            let created = rfc3339::exact(Timestamp::from_ticks(segment.created));
            if manifest.segments.is_empty() {
                manifest.began.clone_from(&created);
            }
            manifest.ended = created;
            manifest.through = segment.last;
            manifest.through_hash.clone_from(&segment.hash);
            manifest.through_created = segment.created;
            manifest.record_bytes = manifest.record_bytes.saturating_add(segment.record_bytes);
            manifest.segments.push(segment.clone());
        }
        manifest.events = manifest.through;
        manifest.file_bytes = entries.iter().map(|entry| entry.bytes).sum();

        let mut contents = Contents::default();
        let later = files
            .iter()
            .filter(|file| file.segment.last > manifest.through);
        contents.resumes_at = later.map(|file| file.segment.first).min();
        if contents.resumes_at.is_some() {
            // An older backup must not pass for the latest one.
            let created = files.iter().map(|file| file.segment.created).max();
            manifest.ended = rfc3339::exact(Timestamp::from_ticks(created.unwrap_or(0)));
        }
        for (point, copy) in state_copies(entries) {
            if copy.is_complete {
                contents.states.push((point, copy.files));
            }
        }
        manifest.archive = Some(contents);
        Some(manifest)
    }

    /// Returns one manifest for each copy of states that it has. Only their `states` and their ends are meaningful.
    pub fn state_copies(&self) -> Vec<Manifest> {
        let Some(contents) = &self.archive else {
            let has_states = !self.states.is_empty();
            return if has_states {
                vec![self.clone()]
            } else {
                Vec::new()
            };
        };
        let of_copy = |(point, files): &(StatePoint, Vec<StateFile>)| Manifest {
            ended: rfc3339::exact(Timestamp::from_ticks(point.saved)),
            through: point.position,
            through_hash: point.hash.clone(),
            states: files.clone(),
            ..Manifest::empty(self.id.clone(), self.kind, self.cluster.clone())
        };
        contents.states.iter().map(of_copy).collect()
    }

    /// Describes the positions that an archive lacks although it has later ones.
    pub fn gap(&self) -> Option<String> {
        let resumes_at = self.archive.as_ref()?.resumes_at?;
        let through = self.through;
        Some(format!(
            "no file starts at position {}, although there is a later one from position {resumes_at}",
            through + 1
        ))
    }
}

/// Returns the files that reach furthest from the start of the log, each directly after the other. `files` is
/// sorted by first position.
///
/// Among equally long chains, that with more stubs is the newer one. Otherwise, that with fewer files is the less
/// likely to be deleted while it is read.
fn longest_chain(files: &[RecordFile]) -> Vec<&Segment> {
    #[derive(Clone, Copy)]
    struct Chain<'a> {
        last_file: Option<&'a Segment>,
        stubs: u64,
        files: usize,
    }

    // Find the best chain that ends at each position.
    let empty = Chain {
        last_file: None,
        stubs: 0,
        files: 0,
    };
    let mut by_end = BTreeMap::from([(0, empty)]);
    for RecordFile { segment, .. } in files {
        let Some(before) = by_end.get(&(segment.first - 1)) else {
            continue;
        };
        let longer = Chain {
            last_file: Some(segment),
            stubs: before.stubs.saturating_add(segment.stubs),
            files: before.files + 1,
        };
        let best = by_end.entry(segment.last).or_insert(longer);
        if longer.stubs > best.stubs || (longer.stubs == best.stubs && longer.files < best.files) {
            *best = longer;
        }
    }

    // Follow the longest one back to the start.
    let mut chain = Vec::new();
    let mut end = *by_end.keys().next_back().expect("the empty chain is there");
    while let Some(segment) = by_end[&end].last_file {
        chain.push(segment);
        end = segment.first - 1;
    }
    chain.reverse();
    chain
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLDER: &str = "archive-c";

    fn file(first: u64, last: u64, writer: u64, stubs: u64) -> RecordFile {
        let segment = Segment {
            file: String::new(),
            first,
            last,
            stubs,
            record_bytes: 30,
            file_bytes: 20,
            sha256: "a".repeat(64),
            hash: "b".repeat(32),
            created: 9,
            last_of: LastPositions {
                erasure: 2,
                hold: 3,
            },
        };
        RecordFile::new(writer, segment)
    }

    fn entry(name: String) -> Entry {
        Entry { name, bytes: 20 }
    }

    /// Returns the manifest of files with these first positions, last positions and numbers of stubs.
    fn manifest(files: &[(u64, u64, u64)]) -> Manifest {
        let name = |&(first, last, stubs)| file(first, last, 1, stubs).segment.file;
        let mut entries = Vec::from_iter(files.iter().map(name).map(entry));
        entries.sort();
        Manifest::of_archive(FOLDER, &entries).expect("it has records")
    }

    fn chain(files: &[(u64, u64, u64)]) -> Vec<(u64, u64, u64)> {
        let manifest = manifest(files);
        assert_eq!(manifest.gap(), None);
        let range = |segment: &Segment| (segment.first, segment.last, segment.stubs);
        manifest.segments.iter().map(range).collect()
    }

    #[test]
    fn a_name_has_the_whole_entry_and_fits_every_file_system() {
        let written = file(4, 7, 5, 1);
        assert_eq!(
            RecordFile::parse(&entry(written.segment.file.clone())),
            Some(written)
        );

        // A trillion events, a million leaders, and the year 9999.
        let position = 1_000_000_000_000;
        let mut largest = file(position, position, 1_000_000, 10_000_000).segment;
        largest.record_bytes = 1 << 30;
        largest.created = 2_600_000_000_000_000_000;
        largest.last_of = LastPositions {
            erasure: position,
            hold: position,
        };
        assert!(RecordFile::new(1_000_000, largest).segment.file.len() <= 255);
    }

    #[test]
    fn the_longest_chain_is_chosen_and_then_the_newest() {
        // A replaced leader has left a file that nothing follows.
        assert_eq!(
            chain(&[(1, 5, 0), (1, 6, 0), (6, 9, 0)]),
            [(1, 5, 0), (6, 9, 0)]
        );
        // A file was sealed or rewritten, and those that it replaces are still there.
        assert_eq!(chain(&[(1, 2, 0), (3, 5, 0), (1, 5, 0)]), [(1, 5, 0)]);
        assert_eq!(chain(&[(1, 5, 9), (1, 5, 10)]), [(1, 5, 10)]);
        assert_eq!(
            chain(&[(1, 5, 0), (1, 2, 1), (3, 5, 0)]),
            [(1, 2, 1), (3, 5, 0)]
        );
    }

    #[test]
    fn a_missing_file_is_a_gap_if_a_later_one_exists() {
        for (files, through) in [(&[(1, 5, 0), (8, 9, 0)][..], 5), (&[(6, 9, 0)], 0)] {
            let manifest = manifest(files);
            assert_eq!(manifest.through, through);
            assert!(manifest.gap().is_some());
            assert_eq!(
                manifest.ended_ticks(),
                9,
                "it is as recent as its last file"
            );
        }
    }

    #[test]
    fn an_interrupted_write_is_no_part_of_the_archive() {
        let interrupted = entry(file(1, 5, 1, 0).segment.file.replace(".zst", ".tmp"));
        assert!(
            RecordFile::parse(&interrupted).is_some(),
            "it must be deleted"
        );
        assert_eq!(Manifest::of_archive(FOLDER, &[interrupted]), None);
    }

    #[test]
    fn a_copy_of_states_is_complete_only_with_all_its_files() {
        let point = StatePoint {
            position: 5,
            writer: 1,
            saved: 9,
            hash: "b".repeat(32),
        };
        let is_complete = |indexes: &[usize]| {
            let name = |&index| point.file_name(index, index == 2, 30, "a");
            let entries = Vec::from_iter(indexes.iter().map(name).map(entry));
            state_copies(&entries)[&point].is_complete
        };
        assert!(is_complete(&[0, 1, 2]));
        for indexes in [&[0, 1][..], &[0, 2], &[1, 2], &[2]] {
            assert!(!is_complete(indexes), "{indexes:?}");
        }
    }
}

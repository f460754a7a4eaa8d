//! Finds how far the archive of a restore had followed erasures.
//!
//! `$archive` also describes the other archives that the cluster has written, and an archive may have been moved.
//! So it is recognized by its files: each name has the revision of the event with which its writer opened it.

use std::collections::{BTreeMap, BTreeSet};

use annals_core::archive::Status;
use annals_segments::archive::RecordFile;
use annals_segments::place::Entry;

use crate::manifest::Manifest;

/// Returns the writers of an archive's files of records, or `None` for a backup.
pub(super) fn writers_of(manifest: &Manifest) -> Option<BTreeSet<u64>> {
    manifest.archive.as_ref()?;
    let mut writers = BTreeSet::new();
    for segment in &manifest.segments {
        let entry = Entry {
            name: segment.file.clone(),
            bytes: segment.file_bytes,
        };
        let file = RecordFile::parse(&entry).expect("the manifest was made from such names");
        writers.insert(file.writer);
    }
    Some(writers)
}

/// Returns a position before which no removed content is in the files of these writers.
///
/// `statuses` has the events of `$archive` by revision, in a log that was restored up to `end`.
pub(super) fn clean_through(
    writers: &BTreeSet<u64>,
    statuses: &BTreeMap<u64, Status>,
    end: u64,
) -> u64 {
    let clean_through_of = |writer: &u64| {
        // A writer that this log does not know has read the records after its end.
        let Some(opened) = statuses.get(writer) else {
            return end;
        };
        let latest = statuses
            .values()
            .rfind(|status| status.is_same_archive(opened));
        latest.unwrap_or(opened).clean_through()
    };
    writers.iter().map(clean_through_of).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const END: u64 = 100;

    fn status(location: &str, since: u64, cleaned_through: u64) -> Status {
        Status {
            cluster: Uuid::nil(),
            location: location.to_owned(),
            since,
            cleaned_through,
            has_files: true,
            is_complete: true,
            keeps_versions: false,
            evictable_through: 0,
        }
    }

    #[test]
    fn only_the_archive_that_has_the_files_vouches_for_them() {
        // The cluster has written to `a`, and then to `b`.
        let statuses = BTreeMap::from([
            (0, status("a", 5, 0)),
            (1, status("a", 5, 20)),
            (2, status("b", 35, 0)),
            (3, status("b", 35, 60)),
        ]);
        let clean =
            |writers: &[u64]| clean_through(&writers.iter().copied().collect(), &statuses, END);

        assert_eq!(clean(&[0]), 20);
        assert_eq!(clean(&[2]), 60);
        assert_eq!(clean(&[0, 4]), 20, "it has returned to `a` after the end");
        assert_eq!(clean(&[4]), END, "and has written all files again");
    }

    #[test]
    fn a_new_archive_is_clean_from_its_opening() {
        let statuses = BTreeMap::from([(0, status("a", 5, 0)), (1, status("b", 35, 0))]);
        assert_eq!(clean_through(&BTreeSet::from([1]), &statuses, END), 35);
    }
}

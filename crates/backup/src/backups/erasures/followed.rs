//! Finds how far the archive of a restore had followed erasures.
//!
//! `$archive` also describes the other archives that the cluster has written, and an archive may have been moved.
//! So it is recognized by its files: each name has the revision of the event with which its writer opened it.

use std::collections::{BTreeMap, BTreeSet};

use annals_core::archive::Status;
use annals_segments::archive::RecordFile;
use annals_segments::place::Entry;

use super::ledger::Erasure;
use crate::manifest::Manifest;

/// The leaders that have written an archive's files of records.
#[derive(Debug)]
pub(super) struct Writers {
    cluster: String,
    /// The revisions in `$archive` at which they opened it.
    openings: BTreeSet<u64>,
}

impl Writers {
    /// Returns those of an archive, or `None` for a backup.
    pub(super) fn of(manifest: &Manifest) -> Option<Writers> {
        manifest.archive.as_ref()?;
        let mut openings = BTreeSet::new();
        for segment in &manifest.segments {
            let entry = Entry {
                name: segment.file.clone(),
                bytes: segment.file_bytes,
            };
            let file = RecordFile::parse(&entry).expect("the manifest was made from such names");
            openings.insert(file.writer);
        }
        Some(Writers {
            cluster: manifest.cluster.clone(),
            openings,
        })
    }

    /// Returns a position before which no removed content is in their files.
    ///
    /// `statuses` has the events of `$archive` by revision, in a log that was restored up to `end`.
    pub(super) fn clean_through(&self, statuses: &BTreeMap<u64, Status>, end: u64) -> u64 {
        // A writer that this log does not know has read the records after its end. But if its cluster was
        // restored after that end, it may have read copies that the restore had brought back.
        let is_own = |status: &Status| status.cluster.to_string() == self.cluster;
        let of_later_writer = if statuses.values().any(is_own) {
            end
        } else {
            0
        };

        let of_writer = |opening: &u64| {
            let Some(opened) = statuses.get(opening) else {
                return of_later_writer;
            };
            let latest = statuses
                .values()
                .rfind(|status| status.is_same_archive(opened));
            latest.unwrap_or(opened).clean_through()
        };
        self.openings.iter().map(of_writer).min().unwrap_or(0)
    }
}

/// True if a restore must run the job of an erasure, although the restored log has all its redactions.
///
/// `clean_through` is the result of [`Writers::clean_through`], or `None` for a backup.
pub(super) fn needs_job(erasure: &Erasure, clean_through: Option<u64>) -> bool {
    let Some(finished_at) = erasure.finished_at else {
        return true;
    };

    // A job that has left a copy to a person has no `clean_after`.
    let removed_before = erasure.clean_after.or(erasure.scrub).unwrap_or(finished_at);
    clean_through.is_some_and(|clean_through| removed_before > clean_through)
}

#[cfg(test)]
mod tests {
    use annals_core::Timestamp;
    use annals_core::erasure::{Actor, Started};
    use uuid::Uuid;

    use super::super::ledger::{Corrections, Redactions};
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

    fn writers(cluster: Uuid, openings: &[u64]) -> Writers {
        Writers {
            cluster: cluster.to_string(),
            openings: openings.iter().copied().collect(),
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
        let clean = |openings: &[u64]| writers(Uuid::nil(), openings).clean_through(&statuses, END);

        assert_eq!(clean(&[0]), 20);
        assert_eq!(clean(&[2]), 60);
        assert_eq!(clean(&[0, 4]), 20, "it has returned to `a` after the end");
        assert_eq!(clean(&[4]), END, "and has written all files again");
    }

    #[test]
    fn a_new_archive_is_clean_from_its_opening() {
        let statuses = BTreeMap::from([(0, status("a", 5, 0)), (1, status("b", 35, 0))]);
        assert_eq!(writers(Uuid::nil(), &[1]).clean_through(&statuses, END), 35);
    }

    #[test]
    fn nothing_vouches_for_the_archive_of_a_cluster_that_was_restored_after_the_end() {
        let statuses = BTreeMap::from([(0, status("a", 5, 60))]);
        assert_eq!(writers(Uuid::max(), &[1]).clean_through(&statuses, END), 0);
    }

    /// Returns an erasure whose job has requested its scrub at 40, and finished at 41.
    fn finished() -> Erasure {
        Erasure {
            started: Started {
                id: Uuid::nil(),
                reason: "ticket 1".to_owned(),
                rebuild: false,
                emitted: false,
                actor: Actor::Cluster,
                positions: vec![2],
                streams: Vec::new(),
                tombstone: false,
                first_redaction: 0,
            },
            requested_at: 30,
            request_time: Timestamp::from_ticks(1),
            requested_by: None,
            emitted: None,
            redactions: Redactions::default(),
            finished_at: Some(41),
            clean_after: Some(40),
            scrub: Some(40),
            corrections: Corrections::default(),
            projections: BTreeSet::new(),
            may_affect_all_projections: false,
        }
    }

    #[test]
    fn a_finished_job_is_needed_until_the_archive_has_followed_it() {
        let with_manual_row = Erasure {
            clean_after: None,
            ..finished()
        };
        for erasure in [finished(), with_manual_row] {
            assert!(needs_job(&erasure, Some(39)));
            assert!(!needs_job(&erasure, Some(40)));
            assert!(!needs_job(&erasure, None), "a backup is never rewritten");
        }
    }

    #[test]
    fn a_job_that_was_reopened_is_always_needed() {
        let reopened = Erasure {
            finished_at: None,
            clean_after: None,
            scrub: None,
            ..finished()
        };
        assert!(needs_job(&reopened, Some(END)));
        assert!(needs_job(&reopened, None));
    }
}

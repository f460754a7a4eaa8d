//! Seals tail files, and makes the folder converge to what the nodes have.
//!
//! A *review* rewrites each file that is missing or *stale*, and deletes those that were replaced. A file is stale if
//! the node has more stubs in its range than the file has. Stubs never become events again, so that finds every
//! event that was erased or scavenged since. An erasure must wait for all stale files, because its job cannot see a
//! copy that a scavenge had removed from the nodes.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::time::{Duration, Instant};

use annals_core::system_streams::names;
use annals_core::{Position, StreamName};
use annals_erasure::ScrubProgress;
use annals_log::{Failure, blocking};
use annals_segments::archive::RecordFile;
use annals_segments::manifest::Segment;
use annals_segments::place::Entry;
use annals_segments::segment::SEGMENT_BYTES;

use crate::eviction::Horizon;
use crate::journal::Journal;
use crate::states::StateSaver;
use crate::writer::{End, Files, Pace, Writer};
use crate::{Error, Retries};

/// The time between two reviews without an erasure. The archive follows a scavenge within this time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The number of upload intervals between two listings that look for missing files, for each [`PROBED_FILES`] files.
/// So the cost of those listings does not grow with the archive.
const PROBE_INTERVALS: u32 = 2;
const PROBED_FILES: usize = 250;

/// The longest time between two checks for work.
pub(crate) const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The number of tail files that are sealed although they do not fill a segment: an hour at the default interval.
const TAIL_FILES_MAX: usize = 720;

/// Seals and reviews whenever that is due.
pub(crate) async fn run(writer: &Writer<'_>, journal: Journal<'_>) -> Result<Infallible, Error> {
    let mut reviewer = Reviewer {
        writer,
        journal,
        opened_at: writer.log.store().tail(),
        last_review: None,
        probed_at: Instant::now(),
        stubs_at_save: None,
        states: StateSaver::default(),
        horizon: Horizon::default(),
    };
    let mut retries = Retries::new(writer.archive, "write", writer.interval);
    loop {
        tokio::time::sleep(writer.interval.min(POLL_INTERVAL_MAX)).await;
        retries.check(reviewer.step().await).await?;
    }
}

struct Reviewer<'a> {
    writer: &'a Writer<'a>,
    journal: Journal<'a>,
    /// The end of the log when this leader started.
    opened_at: Position,
    /// The start of the last complete review, and the scrubs that it has seen.
    last_review: Option<(Instant, ScrubProgress)>,
    /// The time of the last listing that looked for missing files.
    probed_at: Instant,
    /// The number of stubs in the archived part of the log when a review last saved the states.
    stubs_at_save: Option<u64>,
    states: StateSaver,
    horizon: Horizon,
}

impl Reviewer<'_> {
    async fn step(&mut self) -> Result<(), Error> {
        self.record_status().await?;
        self.seal_if_due().await?;
        self.probe_if_due().await?;

        // The scrubs are read first: what a node has uploaded before its report is then in the listing.
        let confirmed = last_confirmation(self.writer).await?;
        let mut scrubs = self.writer.archive.erasures.scrub_progress().await?;
        if scrubs.reported_by_all >= scrubs.requested {
            // A confirmation needs no reports of its own.
            scrubs.reported_by_all = scrubs.requested.max(confirmed);
        }
        scrubs.requested = scrubs.requested.max(confirmed);
        let is_due = self
            .last_review
            .is_none_or(|(at, seen)| seen != scrubs || at.elapsed() >= REVIEW_INTERVAL);
        let needed = self.opened_at.max(scrubs.requested);
        if !self.writer.is_uploaded_soon(needed.get()).await {
            return Ok(());
        }
        if !is_due {
            // The latest review has found all files.
            self.allow_eviction_if_due().await?;
            return self.states.save_if_due(self.writer).await;
        }

        // A new archive inherits the horizon of the previous one.
        self.seal_through(self.journal.status().evictable_through)
            .await?;

        let started = Instant::now();
        let is_clean = self.review(scrubs.requested).await?;
        self.journal
            .update(|status| status.is_complete = true)
            .await?;
        if !is_clean {
            return Ok(());
        }
        self.record_status().await?;

        // An erasure does not wait for the reports of later ones, which may keep coming.
        let through = scrubs.reported_by_all.get();
        self.journal
            .update(|status| status.cleaned_through = status.cleaned_through.max(through))
            .await?;
        self.last_review = Some((started, scrubs));

        // The next review may be due already.
        self.allow_eviction_if_due().await
    }

    async fn allow_eviction_if_due(&mut self) -> Result<(), Error> {
        let current = self.journal.status().evictable_through;
        let Some(through) = self.horizon.next(self.writer, current).await? else {
            return Ok(());
        };

        self.seal_through(through).await?;
        self.journal
            .update(|status| status.evictable_through = through)
            .await?;
        self.horizon.note_advance();
        Ok(())
    }

    /// Seals the tail files that may have evicted events. A new leader uploads the unsealed records again, which must
    /// not depend on reading the archive.
    async fn seal_through(&mut self, evictable_through: u64) -> Result<(), Error> {
        loop {
            let count = {
                let files = self.writer.files.lock();
                if files
                    .tail
                    .first()
                    .is_none_or(|file| file.first > evictable_through)
                {
                    return Ok(());
                }
                next_seal(&files.tail).0
            };
            self.seal(count, count > 1).await?;
        }
    }

    /// Asks for a review if a file is missing. A restore could use none of those after it.
    async fn probe_if_due(&mut self) -> Result<(), Error> {
        let writer = self.writer;
        let count = writer.files.lock().all().count();
        let batches = u32::try_from(count.div_ceil(PROBED_FILES)).unwrap_or(u32::MAX);
        let period = (writer.interval * PROBE_INTERVALS).saturating_mul(batches);
        if count == 0 || self.probed_at.elapsed() < period {
            return Ok(());
        }

        let (_, missing) = self.find_missing().await?;
        if !missing.is_empty() {
            self.last_review = None;
        }
        self.probed_at = Instant::now();
        Ok(())
    }

    /// Returns the files on which this leader relies, and the names of those that are missing or have another size.
    /// If the latest copy of the states is missing, the next one becomes due.
    async fn find_missing(&mut self) -> Result<(Vec<Segment>, HashSet<String>), Error> {
        let writer = self.writer;

        // The files are taken first, so each was written before the listing. Only this task deletes any.
        let files = Vec::from_iter(writer.files.lock().all().cloned());
        let entries = writer.place.entries(&writer.folder).await?;
        if self.states.note_if_lost(&entries) {
            self.stubs_at_save = None;
        }
        let sizes =
            HashMap::<_, _>::from_iter(entries.iter().map(|entry| (&entry.name, entry.bytes)));
        let is_missing = |file: &&Segment| sizes.get(&file.file) != Some(&file.file_bytes);
        let missing = Vec::from_iter(files.iter().filter(is_missing));

        writer
            .files
            .lock()
            .note_missing(missing.first().map(|file| file.first));
        let names = HashSet::from_iter(missing.iter().map(|file| file.file.clone()));
        Ok((files, names))
    }

    /// Records what the uploads have shown about the location.
    async fn record_status(&mut self) -> Result<(), Error> {
        let has_files = self.writer.files.lock().end() > 0;
        let keeps_versions = self.writer.place.keeps_versions();
        self.journal
            .update(|status| {
                status.has_files |= has_files;
                status.keeps_versions |= keeps_versions;
            })
            .await
    }

    async fn seal_if_due(&mut self) -> Result<(), Error> {
        loop {
            let (count, is_full) = next_seal(&self.writer.files.lock().tail);
            if !is_full {
                return Ok(());
            }
            // A backlog consists of large files, which need not be written again.
            self.seal(count, count > 1).await?;
        }
    }

    /// Seals the first tail files as one. Without `is_rewritten`, there must be only one.
    async fn seal(&mut self, count: usize, is_rewritten: bool) -> Result<(), Error> {
        let writer = self.writer;
        let replaced = writer.files.lock().tail[..count].to_vec();
        let mut sealed = replaced[0].clone();
        if is_rewritten {
            let end = End::At(replaced[count - 1].last);
            (sealed, _) = writer.upload(sealed.first, end, Pace::CatchUp).await?;
        } else {
            assert_eq!(count, 1, "several files are merged");
        }

        self.journal.seal(&sealed).await?;
        {
            let mut files = writer.files.lock();
            files.tail.drain(..count);
            files.sealed.push(sealed.clone());
        }
        writer.delete(names_except(replaced, &sealed)).await
    }

    /// Returns true if no file is left that may have content which was removed before the position `scrub`.
    async fn review(&mut self, scrub: Position) -> Result<bool, Error> {
        let writer = self.writer;

        // Find the files to write again. Later ones were read after the request for the scrub.
        let (files, missing) = self.find_missing().await?;
        let task = writer.background_task();
        let mut stale = Vec::new();
        let mut all_stubs = 0;
        for file in files {
            let permit = task.admit().await;
            let store = writer.log.store().clone();
            let positions = Position::new(file.first)..=Position::new(file.last);
            let counted = blocking(move || permit.run(|| store.count_stubs(positions))).await;
            let stubs = counted.map_err(Failure::from)?;
            all_stubs += stubs;

            let is_missing = missing.contains(&file.file);
            if is_missing {
                tracing::warn!(
                    file = file.file,
                    "a file of the archive is missing or has another size"
                );
                writer.archive.note_failure();
            }
            if is_missing || stubs > file.stubs {
                stale.push(file);
            }
        }

        // A restore cannot fold the events that those files will lose, so it needs states from after their removal.
        // A review that is repeated after a failure has saved them already.
        if !stale.is_empty() && self.stubs_at_save != Some(all_stubs) {
            self.states.save(writer).await?;
            self.stubs_at_save = Some(all_stubs);
        }

        // That may take hours, so new tail files are sealed in between.
        let mut has_lost_events = false;
        for (index, file) in stale.iter().enumerate() {
            writer.files.lock().stale = (stale.len() - index) as u64;
            match self.rewrite(file).await {
                // One lost file must not keep the later ones from being repaired. In an outage, no file is missing.
                Err(Error::Evicted) if missing.contains(&file.file) => has_lost_events = true,
                result => result?,
            }
            self.seal_if_due().await?;
        }
        if has_lost_events {
            return Err(Error::Evicted);
        }
        writer.files.lock().stale = 0;
        writer.files.lock().note_missing(None);
        if !stale.is_empty() {
            tracing::info!(files = stale.len(), "rewrote files of the archive");
        }

        // Delete what nothing refers to. A file beyond the end may be the one that is being uploaded.
        let entries = writer.place.entries(&writer.folder).await?;
        let unused = Unused::find(&entries, &writer.files.lock(), writer.number);
        writer.delete(unused.deletable).await?;
        let are_records_clean = unused
            .first_remaining
            .is_none_or(|first| first > scrub.get());

        let are_states_clean = self.states.review(writer, &entries, scrub).await?;
        Ok(are_records_clean && are_states_clean)
    }

    /// Writes a file again from the node's records, unless that has happened since it was found to be stale.
    async fn rewrite(&mut self, file: &Segment) -> Result<(), Error> {
        let writer = self.writer;

        // Only a sealed file can be replaced, so a tail file is sealed with those before it.
        loop {
            let count = {
                let files = writer.files.lock();
                if !files.tail.contains(file) {
                    break;
                }
                next_seal(&files.tail).0
            };
            self.seal(count, true).await?;
            if writer
                .files
                .lock()
                .sealed
                .last()
                .is_some_and(|last| last.last >= file.last)
            {
                return Ok(());
            }
        }

        let index = writer
            .files
            .lock()
            .sealed
            .iter()
            .position(|sealed| sealed == file);
        let Some(index) = index else {
            return Ok(());
        };
        let (rewritten, _) = writer
            .upload(file.first, End::At(file.last), Pace::Background)
            .await?;
        self.journal.seal(&rewritten).await?;
        writer.files.lock().sealed[index] = rewritten.clone();
        writer
            .delete(names_except(vec![file.clone()], &rewritten))
            .await
    }
}

/// Returns the position of the latest confirmation in the report of an erasure. It counts as a request for a scrub,
/// because a person may have removed a state by hand which the saved copies still have.
async fn last_confirmation(writer: &Writer<'_>) -> Result<Position, Failure> {
    let store = writer.log.store().clone();
    blocking(move || {
        let stream = StreamName::new(names::CONFIRMATIONS)?;
        let Some(last) = store.head(&stream)?.last else {
            return Ok(Position::START);
        };
        Ok(store.position_at(&stream, last)?.unwrap_or_default())
    })
    .await
}

/// Returns how many of the first tail files make the next sealed one, and whether no more can join them.
fn next_seal(tail: &[Segment]) -> (usize, bool) {
    let mut bytes = 0;
    for (index, file) in tail.iter().enumerate() {
        bytes += file.record_bytes;
        if bytes > SEGMENT_BYTES || index == TAIL_FILES_MAX {
            return (index.max(1), true);
        }
    }
    (tail.len(), false)
}

/// Returns the names of replaced files. A missing file is replaced by one with the same name, which must stay.
fn names_except(replaced: Vec<Segment>, replacement: &Segment) -> Vec<String> {
    let names = replaced.into_iter().map(|file| file.file);
    names.filter(|name| *name != replacement.file).collect()
}

/// The files of records in a listing on which a leader does not rely.
#[derive(Debug, Default, PartialEq, Eq)]
struct Unused {
    /// The names of those that it may delete.
    deletable: Vec<String>,
    /// The lowest position in the others.
    first_remaining: Option<u64>,
}

impl Unused {
    fn find(entries: &[Entry], files: &Files, writer: u64) -> Unused {
        let used: HashSet<&str> = files.all().map(|file| file.file.as_str()).collect();
        let mut unused = Unused::default();
        for file in entries.iter().filter_map(RecordFile::parse) {
            let Segment { first, last, .. } = file.segment;
            if used.contains(file.segment.file.as_str()) {
                continue;
            }
            if file.writer <= writer && last <= files.end() {
                unused.deletable.push(file.segment.file);
            } else {
                unused.first_remaining = Some(first.min(unused.first_remaining.unwrap_or(first)));
            }
        }
        unused
    }
}

#[cfg(test)]
mod tests {
    use annals_segments::manifest::LastPositions;

    use super::*;

    fn file(first: u64, last: u64, writer: u64) -> Segment {
        let segment = Segment {
            file: String::new(),
            first,
            last,
            stubs: 0,
            record_bytes: 1,
            file_bytes: 1,
            sha256: "a".into(),
            hash: "b".into(),
            created: 0,
            last_of: LastPositions::default(),
        };
        RecordFile::new(writer, segment).segment
    }

    fn sized(record_bytes: u64) -> Segment {
        Segment {
            record_bytes,
            ..file(1, 1, 0)
        }
    }

    #[test]
    fn tail_files_are_sealed_when_they_fill_a_segment_or_are_too_many() {
        let half = SEGMENT_BYTES / 2;
        assert_eq!(next_seal(&[]), (0, false));
        assert_eq!(next_seal(&[sized(half), sized(half)]), (2, false));
        assert_eq!(next_seal(&[sized(half), sized(half), sized(1)]), (2, true));
        assert_eq!(next_seal(&[sized(SEGMENT_BYTES + 1)]), (1, true));
        assert_eq!(
            next_seal(&vec![sized(1); TAIL_FILES_MAX]),
            (TAIL_FILES_MAX, false)
        );
        assert_eq!(
            next_seal(&vec![sized(1); TAIL_FILES_MAX + 1]),
            (TAIL_FILES_MAX, true)
        );
    }

    #[test]
    fn a_leader_deletes_only_what_its_files_cover_and_nothing_of_a_later_leader() {
        let files = Files {
            sealed: vec![file(1, 10, 1)],
            tail: vec![file(11, 20, 5)],
            complete_at: Instant::now(),
            stale: 0,
            missing: None,
        };
        let find = |other: &Segment| {
            let entry = |file: &Segment| Entry {
                name: file.file.clone(),
                bytes: 1,
            };
            let entries = Vec::from_iter(files.all().chain([other]).map(entry));
            Unused::find(&entries, &files, 5)
        };

        for covered in [file(1, 10, 0), file(11, 15, 1), file(11, 18, 5)] {
            let unused = find(&covered);
            assert_eq!(unused.deletable, [covered.file]);
            assert_eq!(unused.first_remaining, None);
        }
        for kept in [file(11, 21, 1), file(21, 25, 5), file(11, 15, 6)] {
            let unused = find(&kept);
            assert!(unused.deletable.is_empty());
            assert_eq!(unused.first_remaining, Some(kept.first));
        }
    }
}

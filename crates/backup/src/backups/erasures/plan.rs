//! Decides which records and which saved states of a restore have erased content.

use std::collections::HashMap;

use annals_core::Position;
use annals_core::erasure::has_server_state;
use annals_core::projection::{Id, Projection, Registry};
use annals_core::system_streams::{StreamKind, kind_of};
use annals_store::{Author, ChainHash, Record};

use super::followed::Writers;
use super::ledger::{Erasure, Ledger};
use super::{LaterErasures, inherited};
use crate::FileError;
use crate::error::Error;
use crate::line::snapshot_parts;
use crate::manifest::Manifest;
use crate::place::Place;
use crate::restore::Until;
use crate::segment;
use annals_segments::states;

/// The erasures that a restore applies, and the events that they have met so far.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) ledger: Ledger,
    /// The position of the last restored record.
    pub(super) end: u64,
    /// True if the ledger ends with the restored log, which therefore has all its erasures and holds.
    pub(super) is_continuation: bool,
    /// True if the old cluster ran a scavenge between the backup and the end of the ledger.
    pub(super) was_scavenged_since: bool,
    /// The writers of the files, if the records come from an archive. It may not have followed the latest erasures yet.
    pub(super) archive_writers: Option<Writers>,
    /// For each erasure of the ledger, the ascending positions of its events in the restored log.
    pub(super) erased: Vec<Vec<u64>>,
    /// The backups and clusters that may have copies of the restored events.
    pub(super) backups: inherited::Found,
    /// The projections in the latest states of the backup from which the ledger comes, and their position.
    newest_projections: Registry,
    newest_projections_at: u64,
    /// The erasures that list each position, as indexes into the ledger.
    by_position: HashMap<u64, Vec<usize>>,
    /// The erasures that concern each stream, likewise.
    by_stream: HashMap<String, Vec<usize>>,
}

impl Plan {
    /// Reads the erasures for a restore of a backup. Writes nothing.
    ///
    /// # Errors
    /// [`Error::Erasures`] if those of a newer backup cannot be applied, or a backup cannot be read.
    pub(crate) async fn prepare(
        place: &Place,
        restored: &Manifest,
        until: Until,
        later: &LaterErasures,
    ) -> Result<Plan, Error> {
        let end = end_of(place, restored, until).await?;

        // Choose the log from which the erasures come.
        let (source_place, newest) = match later {
            LaterErasures::OfNewerBackup { place, manifest } => {
                check_same_log(restored, place, manifest).await?;
                (place, &**manifest)
            }
            LaterErasures::OfSameBackup | LaterErasures::Ignored => (place, restored),
        };
        let through = match later {
            LaterErasures::Ignored => end,
            LaterErasures::OfSameBackup | LaterErasures::OfNewerBackup { .. } => newest.through,
        };
        let is_strict = matches!(later, LaterErasures::OfNewerBackup { .. });

        let ledger = Ledger::read(source_place, newest, through, end).await?;
        let mut newest_projections = Registry::default();
        let mut newest_projections_at = 0;
        if !ledger.erasures.is_empty()
            && let Some(copy) = newest.state_copies().pop()
        {
            newest_projections_at = copy.through;
            match states::read(source_place, &copy, 0).await {
                Ok(saved) => newest_projections = saved.registry.unwrap_or_default(),
                // Every projection then counts as changed. A restore that needs these states fails
                // when it reads them.
                Err(FileError::Damaged { .. } | FileError::Missing { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let backups = inherited::find(place, restored, later, &ledger, end).await?;

        let mut plan = Plan {
            backups,
            erased: vec![Vec::new(); ledger.erasures.len()],
            ledger,
            end,
            is_continuation: through == end && !is_strict,
            was_scavenged_since: newest.archive.is_some() || newest.reclaimed != restored.reclaimed,
            archive_writers: Writers::of(restored),
            newest_projections,
            newest_projections_at,
            by_position: HashMap::new(),
            by_stream: HashMap::new(),
        };
        plan.build_indexes();

        if is_strict {
            plan.check_unfinished(place, restored, newest).await?;
        }
        Ok(plan)
    }

    fn build_indexes(&mut self) {
        for (index, erasure) in self.ledger.erasures.iter().enumerate() {
            for (position, _) in erasure.redactions.events.range(..=self.end) {
                self.by_position.entry(*position).or_default().push(index);
            }
            // A job that has finished in the restored log has seen all of it.
            if self.is_continuation && erasure.finished_at.is_some() {
                continue;
            }
            let named = erasure.started.streams.iter().map(|stream| &stream.name);
            for stream in erasure.redactions.streams.keys().chain(named) {
                self.by_stream
                    .entry(stream.clone())
                    .or_default()
                    .push(index);
            }
        }
    }

    /// Returns true if a record must be restored as a stub, and notes it for its erasures. Call it
    /// once for each restored record, in order.
    pub(crate) fn erases(&mut self, record: &Record) -> bool {
        let erasures = self.erasures_of(record);
        for index in &erasures {
            self.erased[*index].push(record.position().get());
            self.note_stream(*index, record);
        }
        !erasures.is_empty()
    }

    /// Notes the stream of a record that an erasure lists, so that the snapshots which follow it are found. For a
    /// derived copy, only the record itself has that name.
    fn note_stream(&mut self, index: usize, record: &Record) {
        let erasure = &mut self.ledger.erasures[index];
        if self.is_continuation && erasure.finished_at.is_some() {
            return;
        }
        let redactions = &mut erasure.redactions;
        let Some(&at) = redactions.events.get(&record.position().get()) else {
            return;
        };
        redactions.add_to_stream(record.stream().to_owned(), record.revision().get(), at);
        let concerned = self
            .by_stream
            .entry(record.stream().to_owned())
            .or_default();
        if !concerned.contains(&index) {
            concerned.push(index);
        }
    }

    /// Returns the indexes of the erasures that remove a record.
    fn erasures_of(&self, record: &Record) -> Vec<usize> {
        let listing = self.by_position.get(&record.position().get());
        let mut found = listing.cloned().unwrap_or_default();

        // The job does not list what it has not reached, what a scavenge had removed, or what a
        // legal hold preserves. Only the last must stay.
        let stream = record.stream();
        let subject = snapshot_parts(stream).map_or(stream, |(_, covered)| covered);
        for index in self.by_stream.get(subject).into_iter().flatten() {
            if !found.contains(index)
                && implies(&self.ledger.erasures[*index], record)
                && self.ledger.holds.covering(subject).is_none()
            {
                found.push(*index);
            }
        }
        found
    }

    /// Returns the projections whose states, saved at a position, may have erased content. Call it
    /// after the last record.
    pub(crate) fn tainted_projections(&self, saved: &Registry, saved_at: Position) -> Vec<Id> {
        let saved_at = saved_at.get();
        if self.is_continuation && saved_at == self.end {
            return Vec::new();
        }

        // These erasures came too late for the states: those may have been folded from their events.
        let mut late = Vec::new();
        for (erasure, positions) in self.ledger.erasures.iter().zip(&self.erased) {
            let has_earlier_event = positions.first().is_some_and(|first| *first <= saved_at);
            if has_earlier_event && !erasure.had_corrected_states_at(saved_at) {
                late.push(erasure);
            }
        }

        let mut tainted = Vec::new();
        for projection in saved.iter() {
            // The job's report says nothing about a script or a generation that it has not seen.
            let newest = self.newest_projections.get(projection.id);
            let is_unchanged = newest.is_some_and(|newest| has_same_builds(projection, newest));
            let is_tainted = late.iter().any(|erasure| {
                // The states of an archive may be older than the job, and then say nothing about what it has seen.
                let examined_at = erasure.scrub.or(erasure.finished_at);
                !is_unchanged
                    || examined_at.is_none_or(|at| at > self.newest_projections_at)
                    || erasure.finished_at.is_none()
                    || erasure.may_affect_all_projections
                    || erasure.projections.contains(projection.name.as_str())
            });
            if is_tainted {
                tainted.push(projection.id);
            }
        }
        tainted
    }

    /// Rejects an unfinished erasure if the restored log has an event of it, and a later event that
    /// may be a copy which its job has not found yet. `newest` is the backup that records it.
    async fn check_unfinished(
        &self,
        place: &Place,
        restored: &Manifest,
        newest: &Manifest,
    ) -> Result<(), Error> {
        let is_unfinished = |index: &usize| self.ledger.erasures[*index].finished_at.is_none();
        if !(0..self.ledger.erasures.len()).any(|index| is_unfinished(&index)) {
            return Ok(());
        }

        let mut first_erased = None;
        for (index, file) in restored.segments.iter().enumerate() {
            if file.first > self.end {
                return Ok(());
            }
            let end = self.end;
            let pick = move |record: Record, _| (record.position().get() <= end).then_some(record);
            for record in segment::pick_from(place, restored, index, pick).await? {
                let erasures = self.erasures_of(&record);
                if first_erased.is_none() {
                    first_erased = erasures.iter().copied().find(is_unfinished);
                }
                if let Some(index) = first_erased
                    && erasures.is_empty()
                    && may_be_copy(&record)
                {
                    return Err(Error::Erasures(format!(
                        "the job of erasure {} had not finished in backup {}, and the event at position {} may \
                             be a copy that it had not found yet. Use a backup that was taken after the job finished. \
                             If there is none, restore {1}, let the job finish there, and back that cluster up",
                        self.ledger.erasures[index].started.id,
                        newest.id,
                        record.position()
                    )));
                }
            }
        }
        Ok(())
    }
}

/// True if an erasure removes a record whether or not it lists it: the record is an event of an
/// erased stream, or a snapshot that may have been computed from an erased event.
fn implies(erasure: &Erasure, record: &Record) -> bool {
    let position = record.position().get();
    let started = &erasure.started;
    let Some((_, covered)) = snapshot_parts(record.stream()) else {
        let revision = record.revision().get();
        return started.stream_with(record.stream(), revision).is_some();
    };
    let Some(through) = record.snapshot_through() else {
        return false;
    };
    let is_of_erased_stream = started.streams.iter().any(|stream| stream.name == covered);
    if is_of_erased_stream && position < erasure.requested_at {
        return true;
    }
    let redacted = erasure.redactions.streams.get(covered);
    redacted.is_some_and(|redacted| {
        position < redacted.last_at && through.get() >= redacted.first_revision
    })
}

/// True if a record is of a kind in which the job of an erasure looks for copies. Snapshots are not
/// included, because [`implies`] finds them.
fn may_be_copy(record: &Record) -> bool {
    if record.is_reclaimed() || record.is_of_metastream() {
        return false;
    }
    let stream = record.stream();
    let is_of_consumer = matches!(
        kind_of(stream),
        Some(StreamKind::Group | StreamKind::Projection | StreamKind::Connector)
    );
    let is_timer = kind_of(stream) == Some(StreamKind::Timer);
    is_timer
        || record.marks().author == Author::Projection
        || (is_of_consumer && !has_server_state(stream))
}

/// True if two entries of a projection have the same generations with the same scripts.
fn has_same_builds(earlier: &Projection, later: &Projection) -> bool {
    let builds = |projection: &Projection| {
        let rebuild = projection.rebuild.as_ref();
        let rebuild = rebuild.map(|rebuild| rebuild.generation.number);
        (projection.definition, projection.live.number, rebuild)
    };
    builds(earlier) == builds(later)
}

/// Returns the position of the last record that a restore will ingest.
async fn end_of(place: &Place, restored: &Manifest, until: Until) -> Result<u64, Error> {
    if let Until::Position(position) = until {
        return Ok(position.get());
    }
    let mut end = 0;
    for (index, file) in restored.segments.iter().enumerate() {
        if matches!(until, Until::Time(time) if file.created > time.ticks()) {
            let pick = move |_, reached| until.includes(reached).then_some(());
            let included = segment::pick_from(place, restored, index, pick).await?;
            return Ok(end + included.len() as u64);
        }
        end = file.last;
    }
    Ok(end)
}

/// Checks that the log of a newer backup starts with the whole log of the restored one.
pub(super) async fn check_same_log(
    restored: &Manifest,
    place: &Place,
    newest: &Manifest,
) -> Result<(), Error> {
    let position = restored.through;
    if newest.through < position {
        return Err(Error::Erasures(format!(
            "backup {} ends at position {}, so it is not newer than backup {}, which ends at {position}",
            newest.id, newest.through, restored.id
        )));
    }

    // An empty log is the start of every log, and has no event whose hash could be compared.
    if position == 0 {
        return Ok(());
    }
    let hash = hash_at(place, newest, position).await?;
    if hash.is_some_and(|hash| hash.to_string() == restored.through_hash) {
        return Ok(());
    }
    Err(Error::Erasures(format!(
        "backup {} is of another log than backup {}: their chain hashes differ at position {position}",
        newest.id, restored.id
    )))
}

/// Returns the chain hash of a backup at a position, if it has an event there.
pub(super) async fn hash_at(
    place: &Place,
    manifest: &Manifest,
    position: u64,
) -> Result<Option<ChainHash>, Error> {
    let index = manifest
        .segments
        .partition_point(|file| file.last < position);
    if index == manifest.segments.len() {
        return Ok(None);
    }
    let pick = move |_, reached: segment::Reached| {
        (reached.position.get() == position).then_some(reached.hash)
    };
    Ok(segment::pick_from(place, manifest, index, pick)
        .await?
        .pop())
}

//! The erasures and legal holds that a backup records.
//!
//! Only the files that have such records are read ([`crate::manifest::Segment::last_of`]). Memory
//! holds some tens of bytes for each redacted event, and the name of each stream that has one.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use annals_core::erasure::{
    self, Actor, CopyKind, CopyState, CopyStatus, Holds, Progress, Started,
};
use annals_core::system_streams::names;
use annals_core::{Revision, Timestamp};
use annals_store::Record;
use uuid::Uuid;

use crate::error::Error;
use crate::manifest::{LastPositions, Manifest};
use crate::place::Place;
use crate::segment;
use crate::unrestored::{Unrestored, UnrestoredEvent};

/// The erasures and legal holds of a log, as of some position.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// In the order in which they were requested.
    pub(super) erasures: Vec<Erasure>,
    /// The holds that are in force.
    pub(super) holds: Holds,
    /// The position of the last change of the holds; 0 if there was none.
    pub(super) holds_changed_at: u64,
    /// The erased events of which the restored log has neither a stub nor a record.
    pub(super) unrestored: BTreeSet<UnrestoredEvent>,
    /// The index of each erasure in `erasures`.
    indexes: HashMap<Uuid, usize>,
    /// Redactions whose request has not come yet. The first one precedes it.
    early: HashMap<Uuid, Redactions>,
    /// The previous record, if it is the first of an erasure's stream.
    request: Option<Record>,
}

/// One erasure, with everything that its job has recorded.
#[derive(Debug)]
pub(super) struct Erasure {
    pub(super) started: Started,
    /// The position of the request.
    pub(super) requested_at: u64,
    /// The time of the request, in the cluster in which it was first made.
    pub(super) request_time: Timestamp,
    /// The author of the request, if it was authenticated.
    pub(super) requested_by: Option<String>,
    /// [`Progress::emitted`] of its last run.
    pub(super) emitted: Option<Actor>,
    pub(super) redactions: Redactions,
    /// The position since which the job is finished; `None` while it is not.
    pub(super) finished_at: Option<u64>,
    /// [`Progress::clean_after`] of its last report, if the job is finished.
    pub(super) clean_after: Option<u64>,
    /// [`Progress::scrub`] of its last report. The job has examined all projections before that position.
    pub(super) scrub: Option<u64>,
    pub(super) corrections: Corrections,
    /// The projections whose states the job has ever reported on.
    pub(super) projections: BTreeSet<String>,
    /// True if its last report leaves the states of unnamed projections open.
    pub(super) may_affect_all_projections: bool,
}

impl Erasure {
    /// True if the job has changed no state of a projection after a position.
    pub(super) fn had_corrected_states_at(&self, position: u64) -> bool {
        let corrected_at = self
            .corrections
            .ended_at
            .filter(|_| self.finished_at.is_some());
        corrected_at.is_some_and(|at| at <= position)
    }
}

/// Follows the runs of a job to find the last one that may have changed the states of projections. A run changes only
/// those that have read an event which it has redacted, and those that the previous run had left open.
#[derive(Debug, Default)]
pub(super) struct Corrections {
    /// The end of that run. `None` if the job has redacted an event since.
    ended_at: Option<u64>,
    /// The projections whose states the last finished run has left to a person.
    open: BTreeSet<String>,
}

impl Corrections {
    fn note_redaction(&mut self) {
        self.ended_at = None;
    }

    fn note_finished_run(&mut self, position: u64, copies: &[CopyStatus]) {
        let mut open = BTreeSet::new();
        for copy in copies {
            if copy.kind == CopyKind::ProjectionStates && copy.state != CopyState::Done {
                open.insert(copy.name.clone());
            }
        }
        if self.ended_at.is_none() || open != self.open {
            self.ended_at = Some(position);
        }
        self.open = open;
    }
}

/// The events that an erasure has redacted.
#[derive(Debug, Default)]
pub(super) struct Redactions {
    /// For the position of each event, the position of its first redaction.
    pub(super) events: BTreeMap<u64, u64>,
    /// The streams of these events. The records name no derived copy, so the plan adds those when it meets them.
    pub(super) streams: HashMap<String, StreamRedactions>,
}

impl Redactions {
    /// Notes that the redaction at the position `at` lists a revision of a stream.
    pub(super) fn add_to_stream(&mut self, stream: String, revision: u64, at: u64) {
        let first = StreamRedactions {
            first_revision: revision,
            last_at: at,
        };
        let of_stream = self.streams.entry(stream).or_insert(first);
        of_stream.first_revision = of_stream.first_revision.min(revision);
        of_stream.last_at = of_stream.last_at.max(at);
    }
}

/// The redactions of one erasure in one stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamRedactions {
    /// The lowest revision that was redacted.
    pub(super) first_revision: u64,
    /// The position of the last redaction.
    pub(super) last_at: u64,
}

impl Ledger {
    /// Reads the ledger as of the position `through` from a backup, for a restore that
    /// ends at `restored_end`.
    ///
    /// # Errors
    /// A file cannot be read, or is damaged.
    pub(super) async fn read(
        place: &Place,
        manifest: &Manifest,
        through: u64,
        restored_end: u64,
    ) -> Result<Ledger, Error> {
        let mut ledger = Ledger::default();
        for (index, file) in manifest.segments.iter().enumerate() {
            if file.first > through || file.last_of == LastPositions::default() {
                continue;
            }
            let pick = move |record: Record, _| {
                let is_wanted = record.position().get() <= through && is_of_ledger(record.stream());
                is_wanted.then_some(record)
            };
            for record in segment::pick_from(place, manifest, index, pick).await? {
                ledger.add(record, restored_end)?;
            }
        }
        Ok(ledger)
    }

    /// Returns the lowest position that is redacted here, but not in another ledger. Erasures that both have do not
    /// count, because their job finds the same copies in either log.
    pub(super) fn first_erased_beyond(&self, other: &Ledger) -> Option<u64> {
        let mut known = BTreeSet::new();
        for erasure in &other.erasures {
            known.extend(erasure.redactions.events.keys().copied());
        }
        let erasures = self.erasures.iter();
        erasures
            .filter(|erasure| !other.indexes.contains_key(&erasure.started.id))
            .flat_map(|erasure| erasure.redactions.events.keys().copied())
            .filter(|position| !known.contains(position))
            .min()
    }

    fn add(&mut self, record: Record, restored_end: u64) -> Result<(), Error> {
        let position = record.position();
        let request = self.request.take();
        if let Some(redacted) = record.redaction() {
            let redactions = match self.indexes.get(&redacted.erasure) {
                Some(index) => {
                    let erasure = &mut self.erasures[*index];
                    erasure.corrections.note_redaction();
                    &mut erasure.redactions
                }
                None => self.early.entry(redacted.erasure).or_default(),
            };
            for listed in redacted.positions() {
                redactions
                    .events
                    .entry(listed.get())
                    .or_insert(position.get());
            }
            for copy in redacted.copies {
                if copy.position > restored_end {
                    self.unrestored.insert(UnrestoredEvent {
                        stream: None,
                        id: copy.id,
                    });
                }
            }
            for event in redacted.named {
                if event.position > restored_end {
                    self.unrestored.insert(UnrestoredEvent {
                        stream: Some(event.stream.clone()),
                        id: event.id,
                    });
                }
                redactions.add_to_stream(event.stream, event.revision, position.get());
            }
        } else if let Some(listed) =
            Unrestored::in_event(record.stream(), record.event_type(), record.data_slice())
        {
            // The old cluster was itself restored.
            if position.get() > restored_end {
                self.unrestored.extend(listed.events);
            }
        } else if record.stream() == names::HOLDS {
            self.holds = Holds::parse(record.data_slice());
            self.holds_changed_at = position.get();
        } else if record.stream() == names::ERASURES {
            if let Some(request) = request {
                self.add_request(&request)?;
            }
        } else if record.revision() == Revision::FIRST {
            self.request = Some(record);
        } else {
            self.add_progress(&record);
        }
        Ok(())
    }

    fn add_request(&mut self, record: &Record) -> Result<(), Error> {
        let position = record.position();
        let started: Started = annals_json::from_slice(record.data_slice()).map_err(|error| {
            Error::Erasures(format!(
                "the request at position {position} cannot be read: {error}"
            ))
        })?;
        if erasure::stream_of(started.id).as_str() != record.stream() {
            return Err(Error::Erasures(format!(
                "the request at position {position} is not in the stream of its erasure"
            )));
        }
        self.indexes.insert(started.id, self.erasures.len());
        self.erasures.push(Erasure {
            redactions: self.early.remove(&started.id).unwrap_or_default(),
            emitted: Progress::initial(&started).emitted,
            started,
            requested_at: position.get(),
            request_time: record.created(),
            requested_by: record.created_by().map(str::to_owned),
            finished_at: None,
            clean_after: None,
            scrub: None,
            corrections: Corrections::default(),
            projections: BTreeSet::new(),
            may_affect_all_projections: false,
        });
        Ok(())
    }

    fn add_progress(&mut self, record: &Record) {
        let id = record.stream().strip_prefix(names::ERASURE);
        let id = id.and_then(|id| Uuid::parse_str(id).ok());
        let Some(index) = id.and_then(|id| self.indexes.get(&id)) else {
            return;
        };
        let erasure = &mut self.erasures[*index];

        // Progress that cannot be read counts as unfinished, which is the safe assumption.
        let progress: Progress = annals_json::from_slice(record.data_slice()).unwrap_or_default();
        if let Some(ticks) = progress.originally_requested {
            erasure.request_time = Timestamp::from_ticks(ticks);
        }
        if progress.emitted.is_some() {
            erasure.emitted.clone_from(&progress.emitted);
        }
        if progress.is_finished {
            erasure.finished_at.get_or_insert(record.position().get());
            erasure.clean_after = progress.clean_after;
            erasure
                .corrections
                .note_finished_run(record.position().get(), &progress.copies);
        } else {
            erasure.finished_at = None;
            erasure.clean_after = None;
        }
        erasure.scrub = progress.scrub;
        erasure.may_affect_all_projections = false;
        for copy in progress.copies {
            if copy.kind != CopyKind::ProjectionStates {
                continue;
            }
            if copy.name.is_empty() {
                erasure.may_affect_all_projections |= copy.state != CopyState::Done;
            } else {
                erasure.projections.insert(copy.name);
            }
        }
    }
}

fn is_of_ledger(stream: &str) -> bool {
    [names::REDACTIONS, names::ERASURES, names::HOLDS].contains(&stream)
        || (stream.starts_with(names::ERASURE) && stream != names::CONFIRMATIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_that_redacts_or_closes_a_row_has_changed_states() {
        let row = |state| [CopyStatus::new(CopyKind::ProjectionStates, "p", state, "")];
        let mut corrections = Corrections::default();

        corrections.note_finished_run(10, &row(CopyState::Manual));
        corrections.note_finished_run(20, &row(CopyState::Manual));
        assert_eq!(corrections.ended_at, Some(10));

        corrections.note_finished_run(30, &row(CopyState::Done));
        corrections.note_finished_run(40, &row(CopyState::Done));
        assert_eq!(corrections.ended_at, Some(30));

        corrections.note_redaction();
        corrections.note_finished_run(50, &row(CopyState::Done));
        assert_eq!(corrections.ended_at, Some(50));
    }
}

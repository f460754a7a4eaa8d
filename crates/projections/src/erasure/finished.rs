//! What a finished run of an erasure's job has established about the states of projections.
//!
//! A job runs again after a retry, and after some restores. Folding a state again loses the events that retention has
//! removed in the meantime, so a later run must leave alone what an earlier one has corrected. The checkpoints cannot
//! tell it that: they have passed the erased events either way.
//!
//! # Invariants
//! States that were clean at the end of a run stay clean. A runner reads only stubs from then on, and a restore
//! discards the saved states that are older than the run.

use std::collections::BTreeMap;

use annals_core::Position;
use annals_core::erasure::{CopyKind, CopyState, CopyStatus, Progress};

/// The outcome of a finished run for the events that it was the first to examine.
#[derive(Debug)]
pub struct FinishedRun {
    end: Position,
    /// Its entries of the kind [`CopyKind::ProjectionStates`], by the name of the projection. Each has the end of the run
    /// that has reported it.
    entries: BTreeMap<String, (CopyStatus, Position)>,
}

/// What a finished run has found in the states of one projection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding<'a> {
    /// It has no entry for the projection.
    Unlisted,
    /// It has left them free of the content.
    Corrected {
        /// Its entry for them.
        report: &'a CopyStatus,
        /// What the projection has written after this position is free of the content too.
        at: Position,
    },
    /// They may still have the content.
    Open,
}

impl FinishedRun {
    /// Returns the run that ended with this progress. `None` if it is not finished, or has given up before it had
    /// examined every event.
    pub fn of(progress: &Progress) -> Option<FinishedRun> {
        let scrub = progress.scrub.filter(|_| progress.is_finished)?;
        let end = Position::new(scrub);
        let mut entries = BTreeMap::new();
        for copy in &progress.copies {
            if copy.kind != CopyKind::ProjectionStates {
                continue;
            }
            if !copy.name.is_empty() {
                entries.insert(copy.name.clone(), (copy.clone(), end));
            } else if copy.state != CopyState::Done {
                return None;
            }
        }
        Some(FinishedRun { end, entries })
    }

    /// Takes the outcome of a later run for the projections that this one has left open.
    pub fn complete_with(&mut self, later: &FinishedRun) {
        self.entries.retain(|name, entry| {
            let (report, _) = entry;
            if report.state == CopyState::Done {
                return true;
            }
            let Some(outcome) = later.entries.get(name) else {
                return false;
            };
            entry.clone_from(outcome);
            true
        });
    }

    /// Returns the position before which it had made all its redactions and corrections.
    pub fn end(&self) -> Position {
        self.end
    }

    pub(super) fn finding(&self, projection: &str) -> Finding<'_> {
        match self.entries.get(projection) {
            None => Finding::Unlisted,
            Some((report, at)) if report.state == CopyState::Done => {
                Finding::Corrected { report, at: *at }
            }
            Some(_) => Finding::Open,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: CopyKind, name: &str, state: CopyState) -> CopyStatus {
        CopyStatus::new(kind, name, state, "a detail")
    }

    fn finished(copies: Vec<CopyStatus>) -> Progress {
        Progress {
            is_finished: true,
            scrub: Some(40),
            copies,
            ..Progress::default()
        }
    }

    #[test]
    fn only_the_entry_for_its_states_decides_about_a_projection() {
        let corrected = entry(CopyKind::ProjectionStates, "p", CopyState::Done);
        let progress = finished(vec![
            corrected.clone(),
            entry(CopyKind::EmittedEvents, "p", CopyState::Manual),
            entry(CopyKind::ProjectionStates, "q", CopyState::Manual),
        ]);
        let run = FinishedRun::of(&progress).expect("it has finished");

        let expected = Finding::Corrected {
            report: &corrected,
            at: Position::new(40),
        };
        assert_eq!(run.finding("p"), expected);
        assert_eq!(run.finding("q"), Finding::Open);
        assert_eq!(run.finding("r"), Finding::Unlisted);
    }

    #[test]
    fn a_projection_is_clean_since_the_first_run_that_has_corrected_it() {
        let states = |name, state| entry(CopyKind::ProjectionStates, name, state);
        let first = finished(vec![
            states("p", CopyState::Done),
            states("q", CopyState::Manual),
        ]);
        let second = Progress {
            scrub: Some(70),
            ..finished(vec![
                states("p", CopyState::Manual),
                states("q", CopyState::Done),
            ])
        };
        let mut run = FinishedRun::of(&first).expect("it has finished");
        run.complete_with(&FinishedRun::of(&second).expect("it has finished"));

        for (name, at) in [("p", 40), ("q", 70)] {
            let report = &states(name, CopyState::Done);
            let at = Position::new(at);
            assert_eq!(run.finding(name), Finding::Corrected { report, at });
        }
    }

    #[test]
    fn a_run_that_is_unfinished_or_has_given_up_establishes_nothing() {
        let running = Progress {
            is_finished: false,
            ..finished(Vec::new())
        };
        assert!(FinishedRun::of(&running).is_none());

        let for_all = |state| finished(vec![entry(CopyKind::ProjectionStates, "", state)]);
        assert!(FinishedRun::of(&for_all(CopyState::Manual)).is_none());
        assert!(FinishedRun::of(&for_all(CopyState::Done)).is_some());
    }
}

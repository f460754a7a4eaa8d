//! What the finished runs of an erasure's job have established about projections.
//!
//! A job runs again after a retry, and after some restores. Folding a state again loses the events that retention has
//! removed in the meantime, so a later run must leave alone what an earlier one has corrected. The checkpoints cannot
//! tell it that: they have passed the erased events either way.
//!
//! # Invariants
//! - States that a run has left free of its events stay so. A runner reads only stubs from then on, and a restore
//!   discards the saved states that are older than the run.
//! - A copy that a run has left in the log is not one of its events. The run that redacts it corrects its readers.
//! - A run lists every stale result, also a scavenged one, so a restore brings back none that it has not reported.
//! - A run records the last result that it leaves in each stream. It has accepted those that follow, and a later run
//!   does not judge them again: a rebuild or a scavenge removes the evidence that they are clean.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use annals_core::Position;
use annals_core::erasure::{CopyKind, CopyState, CopyStatus, Progress};
use annals_log::Failure;
use annals_store::{Record, Store};

/// The outcome of a finished run for the events that it was the first to examine.
#[derive(Clone, Debug)]
pub struct FinishedRun {
    end: Position,
    /// By the name of the projection. `None` if its states are left to a person.
    listed: BTreeMap<String, Option<Corrected>>,
    /// [`Progress::staying`] of this run, and of the later ones that have completed it.
    staying: BTreeSet<u64>,
}

/// The results that a finished run has not accepted.
pub(super) struct Unaccepted {
    /// The position of the last one in each stream that has any.
    last_in_stream: HashMap<String, Position>,
}

impl Unaccepted {
    pub(super) fn may_include(&self, result: &Record) -> bool {
        let last = self.last_in_stream.get(result.stream());
        last.is_some_and(|last| result.position() <= *last)
    }
}

/// A projection whose states a run has left free of the content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Corrected {
    /// The run's entry for the states.
    pub(super) report: CopyStatus,
    /// The end of that run. What the projection has written since is free of the content too.
    pub(super) at: Position,
    /// True if results that may have the content remain, for example under a legal hold.
    pub(super) has_open_results: bool,
}

/// What a finished run has found in one projection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding<'a> {
    /// It has no entry for the projection.
    Unlisted,
    Corrected(&'a Corrected),
    /// The states may still have the content.
    Open,
}

impl Finding<'_> {
    /// True if no result with the content is left.
    pub(super) fn has_settled_results(self) -> bool {
        matches!(self, Finding::Corrected(corrected) if !corrected.has_open_results)
    }
}

impl FinishedRun {
    /// Returns the run that ended with this progress. `None` if it is not finished, or has given up before it had
    /// examined every event.
    pub fn of(progress: &Progress) -> Option<FinishedRun> {
        let scrub = progress.scrub.filter(|_| progress.is_finished)?;
        let end = Position::new(scrub);

        // An entry without a name covers all projections.
        let open_entries = |kind: CopyKind| -> BTreeSet<&str> {
            let copies = progress.copies.iter();
            let open = copies.filter(|copy| copy.kind == kind && copy.state != CopyState::Done);
            open.map(|copy| copy.name.as_str()).collect()
        };
        let open_states = open_entries(CopyKind::ProjectionStates);
        let open_results = open_entries(CopyKind::ResultStreams);
        if open_states.contains("") {
            return None;
        }

        let mut listed = BTreeMap::new();
        for copy in &progress.copies {
            let name = copy.name.as_str();
            if copy.kind != CopyKind::ProjectionStates || name.is_empty() {
                continue;
            }
            let corrected = (!open_states.contains(name)).then(|| Corrected {
                report: copy.clone(),
                at: end,
                has_open_results: open_results.contains(name) || open_results.contains(""),
            });
            listed.insert(name.to_owned(), corrected);
        }
        Some(FinishedRun {
            end,
            listed,
            staying: progress.staying.iter().copied().collect(),
        })
    }

    /// Takes the outcome of a later run for whatever this one has left open.
    pub fn complete_with(&mut self, later: &FinishedRun) {
        self.listed.retain(|name, own| {
            match (own.as_mut(), later.finding(name)) {
                (None, Finding::Unlisted) => return false,
                (None, Finding::Corrected(corrected)) => *own = Some(corrected.clone()),
                (Some(own), Finding::Corrected(corrected)) => {
                    own.has_open_results &= corrected.has_open_results;
                }
                (Some(_), Finding::Unlisted) | (_, Finding::Open) => {}
            }
            true
        });

        // A run is repeated any number of times, and a full list stays full.
        if self.staying.len() < Progress::STAYING_MAX {
            self.staying.extend(&later.staying);
        }
    }

    /// Returns the results that it has left in the log, or `None` if its list of them may be incomplete. Blocking.
    pub(super) fn unaccepted(&self, store: &Store) -> Result<Option<Unaccepted>, Failure> {
        if self.staying.len() >= Progress::STAYING_MAX {
            return Ok(None);
        }
        let mut last_in_stream = HashMap::new();
        for position in self.staying.iter().copied().map(Position::new) {
            let Some(record) = store.local_record(position)? else {
                return Ok(None);
            };
            last_in_stream.insert(record.stream().to_owned(), position);
        }
        Ok(Some(Unaccepted { last_in_stream }))
    }

    /// Returns the position before which it had made all its redactions and corrections.
    pub fn end(&self) -> Position {
        self.end
    }

    pub(super) fn finding(&self, projection: &str) -> Finding<'_> {
        match self.listed.get(projection) {
            None => Finding::Unlisted,
            Some(Some(corrected)) => Finding::Corrected(corrected),
            Some(None) => Finding::Open,
        }
    }
}

#[cfg(test)]
mod tests {
    use CopyState::{Done, Manual};

    use super::*;

    fn states(name: &str, state: CopyState) -> CopyStatus {
        CopyStatus::new(CopyKind::ProjectionStates, name, state, "a detail")
    }

    fn open(kind: CopyKind, name: &str) -> CopyStatus {
        CopyStatus::new(kind, name, Manual, "a detail")
    }

    fn finished(end: u64, copies: Vec<CopyStatus>) -> Progress {
        Progress {
            is_finished: true,
            scrub: Some(end),
            copies,
            ..Progress::default()
        }
    }

    fn run(end: u64, copies: Vec<CopyStatus>) -> FinishedRun {
        FinishedRun::of(&finished(end, copies)).expect("it has finished")
    }

    /// Returns the position since which a projection is corrected, and whether its results are open.
    #[track_caller]
    fn corrected(run: &FinishedRun, name: &str) -> (u64, bool) {
        let Finding::Corrected(corrected) = run.finding(name) else {
            panic!("{name} is not corrected: {run:?}");
        };
        (corrected.at.get(), corrected.has_open_results)
    }

    #[test]
    fn only_the_entry_for_its_states_decides_whether_a_projection_is_corrected() {
        let emitted = open(CopyKind::EmittedEvents, "p");
        let run = run(40, vec![states("p", Done), emitted, states("q", Manual)]);

        assert_eq!(corrected(&run, "p"), (40, false));
        assert_eq!(run.finding("q"), Finding::Open);
        assert_eq!(run.finding("r"), Finding::Unlisted);
    }

    #[test]
    fn results_are_open_until_a_run_leaves_none() {
        for (name, expected) in [("p", true), ("", true), ("other", false)] {
            let results = open(CopyKind::ResultStreams, name);
            let mut first = run(40, vec![states("p", Done), results]);
            assert_eq!(corrected(&first, "p"), (40, expected), "{name:?}");

            first.complete_with(&run(70, vec![states("p", Done)]));
            assert_eq!(corrected(&first, "p"), (40, false));
        }
    }

    #[test]
    fn a_projection_is_clean_since_the_first_run_that_has_corrected_it() {
        let mut first = run(40, vec![states("p", Done), states("q", Manual)]);
        first.complete_with(&run(70, vec![states("p", Manual), states("q", Done)]));

        assert_eq!(corrected(&first, "p"), (40, false));
        assert_eq!(corrected(&first, "q"), (70, false));
    }

    #[test]
    fn a_run_that_is_unfinished_or_has_given_up_establishes_nothing() {
        let running = Progress {
            is_finished: false,
            ..finished(40, Vec::new())
        };
        assert!(FinishedRun::of(&running).is_none());
        assert!(FinishedRun::of(&finished(40, vec![states("", Manual)])).is_none());
        assert!(FinishedRun::of(&finished(40, vec![states("", Done)])).is_some());
    }
}

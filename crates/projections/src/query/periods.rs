//! Works out which script has folded which events, from the registry's entries and the dead letters.
//!
//! An update keeps the states, so the current script alone does not reproduce them. A script folds the events
//! up to the checkpoint at which it is replaced, with two exceptions. It leaves out the events that are skipped
//! or rejected. And a partition that is stopped at the update is left to the next script, from its failed event.

use std::collections::{BTreeMap, BTreeSet};

use annals_core::projection::Projection;
use annals_core::{Position, Revision};

use crate::failures::{DeadLetter, Disposal};
use crate::feed::NO_END;

/// For each of some partitions, the position up to which its events are folded, inclusive.
pub(super) type Lagging = BTreeMap<String, Position>;

/// Something that the log has recorded about a generation.
pub(super) enum Fact {
    /// The registry's entry after a change.
    Entry(Box<Projection>),
    Failure(DeadLetter),
}

/// The work of one definition. Its range of the log starts after that of the previous period.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) definition: Revision,
    /// The end of the range, inclusive.
    pub(super) through: Position,
    /// The events that were skipped or rejected.
    pub(super) left_out: BTreeSet<Position>,
    /// The partitions that were stopped at the end.
    pub(super) stopped: Lagging,
    /// True if the records do not determine `stopped`.
    pub(super) is_uncertain: bool,
}

impl Period {
    fn of(definition: Revision) -> Period {
        Period {
            definition,
            through: NO_END,
            left_out: BTreeSet::new(),
            stopped: Lagging::new(),
            is_uncertain: false,
        }
    }
}

/// Returns the periods of a generation, oldest first, except those in which nothing was folded. The last one has
/// no end. `first` is the entry with which the generation became live, and `facts` are the later ones, in order.
pub(super) fn periods(first: &Projection, facts: Vec<Fact>) -> Vec<Period> {
    let mut walk = Walk {
        ended: Vec::new(),
        current: Period::of(first.definition),
        entry: first.clone(),
        has_run: first.is_running(),
        maybe_retried: BTreeSet::new(),
    };
    let mut rewritten = BTreeSet::new();
    for fact in facts {
        match fact {
            Fact::Failure(letter) if letter.disposal() == Disposal::SkippedEarlier => {
                rewritten.insert(Position::new(letter.position));
            }
            Fact::Entry(entry) => walk.add_entry(*entry),
            Fact::Failure(letter) => walk.add_failure(letter),
        }
    }
    walk.current.stopped.clear();
    walk.ended.push(walk.current);
    for period in &mut walk.ended {
        period.left_out.extend(&rewritten);
    }
    walk.ended
}

/// The state of [`periods`] between two facts.
struct Walk {
    ended: Vec<Period>,
    current: Period,
    /// The latest entry.
    entry: Projection,
    /// True if the projection has been running with the current definition.
    has_run: bool,
    /// The stopped partitions that a retry may have resumed. A retry that succeeds leaves no record.
    maybe_retried: BTreeSet<String>,
}

impl Walk {
    fn add_failure(&mut self, letter: DeadLetter) {
        let position = Position::new(letter.position);
        let disposal = letter.disposal();
        if disposal != Disposal::Stopped {
            self.current.left_out.insert(position);
        }
        let Some(partition) = letter.partition else {
            return;
        };
        if disposal == Disposal::Stopped {
            self.maybe_retried.remove(&partition);
            let through = Position::new(letter.position.saturating_sub(1));
            self.current.stopped.insert(partition, through);
        } else {
            self.current.stopped.remove(&partition);
            self.maybe_retried.remove(&partition);
        }
    }

    fn add_entry(&mut self, entry: Projection) {
        let checkpoint = entry.live.checkpoint.position;
        let failed_event = self.entry.live.checkpoint.position.next();
        if entry.live.failed == 0 {
            self.current.stopped.clear();
            self.maybe_retried.clear();
        }

        if entry.definition != self.entry.definition {
            self.end_period(&entry);
        } else if self.entry.is_faulted() && entry.is_running() && checkpoint == failed_event {
            // An operator has skipped the event at which the projection was faulted.
            self.current.left_out.insert(failed_event);
        } else if entry.status == self.entry.status {
            // The entry of a retry does not name its partitions.
            self.maybe_retried = self.current.stopped.keys().cloned().collect();
        }
        self.has_run |= entry.is_running();
        self.entry = entry;
    }

    /// Ends the current period at an update.
    fn end_period(&mut self, update: &Projection) {
        let mut period = std::mem::replace(&mut self.current, Period::of(update.definition));
        period.through = update.live.checkpoint.position;
        let maybe_retried = std::mem::take(&mut self.maybe_retried);
        let has_run = std::mem::take(&mut self.has_run);

        let previous = self.ended.last();
        let after = previous.map_or(Position::START, |previous| previous.through);
        let has_retried = has_run && previous.is_some_and(|previous| !previous.stopped.is_empty());
        if period.through <= after && !has_retried {
            return;
        }

        // The entry has the number of failed partitions. If those without a retry account for it, all others
        // had caught up.
        let failed = update.live.failed as usize;
        if period.stopped.len() - maybe_retried.len() == failed {
            period
                .stopped
                .retain(|partition, _| !maybe_retried.contains(partition));
        } else {
            period.is_uncertain = true;
        }
        self.ended.push(period);
    }
}

#[cfg(test)]
mod tests {
    use annals_core::projection::{Reason, RunStatus};

    use super::*;
    use crate::fixtures;

    fn entry_with(status: RunStatus, definition: u64, checkpoint: u64, failed: u32) -> Fact {
        let mut entry = fixtures::projection();
        entry.status = status;
        entry.definition = Revision::saturating(definition);
        entry.live.checkpoint.position = Position::new(checkpoint);
        entry.live.failed = failed;
        Fact::Entry(Box::new(entry))
    }

    fn entry(definition: u64, checkpoint: u64, failed: u32) -> Fact {
        entry_with(RunStatus::Running, definition, checkpoint, failed)
    }

    fn failure(partition: &str, position: u64, skipped: bool) -> Fact {
        Fact::Failure(DeadLetter {
            partition: Some(partition.to_owned()),
            position,
            rejected: false,
            skipped,
            repeated: false,
            reason: String::new(),
        })
    }

    fn walk(facts: Vec<Fact>) -> Vec<Period> {
        periods(&fixtures::projection(), facts)
    }

    fn ends(periods: &[Period]) -> Vec<(u64, u64)> {
        let end = |period: &Period| (period.definition.get(), period.through.get());
        periods.iter().map(end).collect()
    }

    fn lagging(partition: &str, through: u64) -> Lagging {
        Lagging::from([(partition.to_owned(), Position::new(through))])
    }

    #[test]
    fn a_script_ends_at_the_checkpoint_of_the_update_that_replaces_it() {
        // The first entry is no update, and definition 1 has folded nothing.
        let facts = vec![
            entry(0, 5, 0),
            entry(1, 10, 0),
            entry(2, 10, 0),
            entry(3, 20, 0),
        ];
        assert_eq!(ends(&walk(facts)), [(0, 10), (2, 20), (3, u64::MAX)]);
    }

    #[test]
    fn only_skipped_events_are_left_out() {
        let faulted = || RunStatus::Faulted(Reason::new(""));
        let periods = walk(vec![
            failure("retried", 3, false),
            failure("dropped", 4, false),
            failure("dropped", 4, true),
            entry_with(faulted(), 0, 9, 0),
            entry(0, 9, 0),
            entry_with(faulted(), 0, 19, 0),
            entry(0, 20, 0),
        ]);
        assert_eq!(periods[0].left_out, [4, 20].map(Position::new).into());
    }

    #[test]
    fn a_skip_that_an_erasure_has_recorded_again_applies_to_earlier_scripts() {
        let rewritten = Fact::Failure(DeadLetter {
            partition: None,
            position: 4,
            rejected: false,
            skipped: true,
            repeated: true,
            reason: String::new(),
        });
        let periods = walk(vec![entry(1, 10, 0), rewritten, entry(2, 20, 0)]);
        assert_eq!(ends(&periods), [(0, 10), (1, 20), (2, u64::MAX)]);
        for period in periods {
            assert_eq!(period.left_out, [Position::new(4)].into());
        }
    }

    #[test]
    fn another_skip_without_a_partition_applies_only_to_its_own_script() {
        let skip = Fact::Failure(DeadLetter {
            partition: None,
            position: 4,
            rejected: false,
            skipped: true,
            repeated: false,
            reason: crate::failures::REASON_ERASED.to_owned(),
        });
        let periods = walk(vec![entry(1, 10, 0), skip]);
        assert!(periods[0].left_out.is_empty());
    }

    #[test]
    fn a_stopped_partition_is_left_to_the_next_script() {
        // The second script gets further, without moving the checkpoint.
        let periods = walk(vec![
            failure("a", 4, false),
            entry(1, 10, 1),
            failure("a", 7, false),
            entry(2, 10, 1),
        ]);
        assert_eq!(ends(&periods), [(0, 10), (1, 10), (2, u64::MAX)]);
        assert_eq!(periods[0].stopped, lagging("a", 3));
        assert_eq!(periods[1].stopped, lagging("a", 6));
        assert!(periods.iter().all(|period| !period.is_uncertain));
    }

    #[test]
    fn a_partition_that_has_caught_up_is_not_left_to_the_next_script() {
        let periods = walk(vec![
            failure("retried", 4, false),
            entry(0, 5, 1),
            failure("stopped", 7, false),
            entry(1, 10, 1),
        ]);
        assert_eq!(periods[0].stopped, lagging("stopped", 6));
        assert!(!periods[0].is_uncertain);
    }

    #[test]
    fn an_update_during_a_retry_is_uncertain() {
        let periods = walk(vec![
            failure("a", 4, false),
            entry(0, 5, 1),
            entry(1, 10, 1),
        ]);
        assert!(periods[0].is_uncertain);
    }
}

//! Decides whether a projection as a whole has made progress.
//!
//! Progress clears the suspicion that [resumable work](annals_log::resumable) crashes its node. A step of
//! one job must not do that for another: if a rebuild crashes at the same event after every restart, the
//! live generation still commits new events in between.

use super::Turn;

/// One round of a runner, in which each of its jobs takes a turn.
#[derive(Default)]
pub(super) struct Round {
    /// True if the current turn has committed a step.
    has_turn_stepped: bool,
    /// True if any turn has committed a step.
    has_stepped: bool,
    /// True if a job has more work, and has committed none of it.
    has_stalled_job: bool,
}

impl Round {
    /// Notes that the current turn has committed a step.
    pub(super) fn note_step(&mut self) {
        self.has_turn_stepped = true;
        self.has_stepped = true;
    }

    /// Ends the turn of a job.
    pub(super) fn end_turn(&mut self, turn: Turn) {
        if turn == Turn::MoreWork && !self.has_turn_stepped {
            self.has_stalled_job = true;
        }
        self.has_turn_stepped = false;
    }

    /// Returns true if a step was committed, and every job has either committed one or caught up.
    pub(super) fn is_progress(&self) -> bool {
        self.has_stepped && !self.has_stalled_job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each job has its number of steps, and its state after the turn.
    fn is_progress(jobs: &[(u32, Turn)]) -> bool {
        let mut round = Round::default();
        for (steps, turn) in jobs {
            for _ in 0..*steps {
                round.note_step();
            }
            round.end_turn(*turn);
        }
        round.is_progress()
    }

    #[test]
    fn a_round_is_progress_if_every_job_with_work_commits_a_step() {
        assert!(is_progress(&[(1, Turn::MoreWork)]));
        assert!(is_progress(&[(1, Turn::MoreWork), (2, Turn::MoreWork)]));
        assert!(is_progress(&[(0, Turn::CaughtUp), (1, Turn::MoreWork)]));
    }

    #[test]
    fn the_steps_of_one_job_do_not_count_for_another() {
        assert!(!is_progress(&[(1, Turn::CaughtUp), (0, Turn::MoreWork)]));
        assert!(!is_progress(&[(0, Turn::MoreWork), (1, Turn::MoreWork)]));
    }

    #[test]
    fn a_round_without_a_step_is_no_progress() {
        assert!(!is_progress(&[(0, Turn::CaughtUp)]));
    }
}

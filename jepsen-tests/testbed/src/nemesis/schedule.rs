//! Decides which moves of a random plan are performed.
//!
//! A run is conclusive only if enough appends were acknowledged during the faults of each class.
//! Some moves allow none: a pause of the leader can end as soon as another node is elected. A run
//! must not fail because it drew only those, so it gets more faults of that class. The same holds if
//! its time is up before a class has had its turn, as on a slow machine.
//!
//! Invariants
//! - The requested faults are the first moves of the plan, whatever they achieve.
//! - The checker alone decides on coverage, from the history. Further faults only extend that.

use std::collections::BTreeMap;

/// The most faults beyond the requested ones. It ends the run of a cluster that acknowledges nothing.
const FURTHER_FAULTS_MAX: usize = 10;

/// The faults of a run so far.
#[derive(Debug)]
pub struct Schedule {
    requested: usize,
    /// The appends that must be acknowledged during the faults of each class.
    minimum: u64,
    performed: usize,
    acked_by_class: BTreeMap<String, u64>,
}

impl Schedule {
    /// Begins a run with this many faults, which needs `minimum` appends during those of each class.
    pub fn new(requested: usize, minimum: u64) -> Schedule {
        Schedule {
            requested,
            minimum,
            performed: 0,
            acked_by_class: BTreeMap::new(),
        }
    }

    /// Returns true if the next move of the plan, which has this class, is to be performed.
    pub fn wants(&self, class: &str) -> bool {
        let Some(further) = self.performed.checked_sub(self.requested) else {
            return true;
        };
        let acked = self.acked_by_class.get(class).copied().unwrap_or(0);
        acked < self.minimum && further < FURTHER_FAULTS_MAX
    }

    /// Drops the requested faults that are left. Only a class without enough appends gets further ones.
    pub fn time_is_up(&mut self) {
        self.requested = self.requested.min(self.performed);
    }

    /// Records a fault, during which this many appends were acknowledged.
    pub fn record(&mut self, class: &str, acked: u64) {
        self.performed += 1;
        *self.acked_by_class.entry(class.to_owned()).or_default() += acked;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_class_without_enough_appends_gets_further_faults() {
        let mut schedule = Schedule::new(2, 50);
        schedule.record("F1", 900);
        assert!(schedule.wants("F1"), "a requested fault is left");

        schedule.record("F2", 3);
        assert!(!schedule.wants("F1"));
        assert!(schedule.wants("F2"));

        schedule.record("F2", 47);
        assert!(!schedule.wants("F2"));
    }

    #[test]
    fn a_class_gets_its_turn_although_the_time_is_up() {
        let mut schedule = Schedule::new(100, 50);
        schedule.record("F1", 900);
        schedule.time_is_up();
        assert!(!schedule.wants("F1"));

        // Saying it again does not renew the allowance of further faults.
        for _ in 0..FURTHER_FAULTS_MAX {
            assert!(schedule.wants("F3"));
            schedule.record("F3", 0);
            schedule.time_is_up();
        }
        assert!(!schedule.wants("F3"));
    }

    #[test]
    fn a_run_without_acknowledgements_ends() {
        let mut schedule = Schedule::new(2, 50);
        for _ in 0..2 + FURTHER_FAULTS_MAX {
            assert!(schedule.wants("F1"));
            schedule.record("F1", 0);
        }
        assert!(!schedule.wants("F1"));
    }
}

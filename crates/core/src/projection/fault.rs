//! The reasons why the generations of a projection are faulted.
//!
//! A reason can quote an event or a state, so an erasure must be able to remove it. From the cluster
//! version that has erasures, it is kept only in the registry and never in the registry's events.

use super::{Projection, Reason, RunStatus};

impl Projection {
    /// Returns the reason why the generation with this number is faulted, if it is.
    pub fn fault(&self, generation: u32) -> Option<&Reason> {
        match (&self.status, &self.rebuild) {
            (RunStatus::Faulted(reason), _) if generation == self.live.number => Some(reason),
            (_, Some(rebuild)) if generation == rebuild.generation.number => rebuild.fault.as_ref(),
            _ => None,
        }
    }

    pub(crate) fn fault_mut(&mut self, generation: u32) -> Option<&mut Reason> {
        match (&mut self.status, &mut self.rebuild) {
            (RunStatus::Faulted(reason), _) if generation == self.live.number => Some(reason),
            (_, Some(rebuild)) if generation == rebuild.generation.number => rebuild.fault.as_mut(),
            _ => None,
        }
    }

    /// Returns the same entry with empty reasons.
    pub(crate) fn without_reasons(&self) -> Projection {
        let mut entry = self.clone();
        for generation in self.generations() {
            if let Some(reason) = entry.fault_mut(generation.number) {
                *reason = Reason::new("");
            }
        }
        entry
    }
}

//! Metrics of unfinished erasures.

use annals_erasure::Erasures;
use prometheus::IntGauge;

use super::declare::{Declarator, gauge};

/// Metrics of unfinished erasures.
pub(super) struct ErasureMetrics {
    jobs: IntGauge,
    unscrubbed_members: IntGauge,
}

impl ErasureMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "erasure";
        ErasureMetrics {
            jobs: d.gauge(
                "annals_erasure_jobs",
                "Erasure jobs that are running or waiting on this node; 0 on a follower.",
            ),
            unscrubbed_members: d.gauge(
                "annals_erasure_unscrubbed_members",
                "Members that have not yet removed the content of the latest erasure from their files.",
            ),
        }
    }

    pub(super) fn refresh(&self, erasures: &Erasures) {
        self.jobs.set(gauge(erasures.unfinished_jobs() as u64));
        self.unscrubbed_members
            .set(gauge(erasures.unscrubbed_members() as u64));
    }
}

//! Metrics of resumable work that does not run, or is late.

use annals_log::resumable::WorkKind;
use prometheus::{Gauge, IntGauge, IntGaugeVec};

use super::declare::{Declarator, gauge};
use crate::context::Context;

/// Metrics of resumable work that does not run, or is late.
pub(super) struct WorkMetrics {
    suspended: IntGaugeVec,
    paused: IntGauge,
    timer_lag: Gauge,
}

impl WorkMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "work";
        WorkMetrics {
            suspended: d.gauges(
                "annals_work_suspended",
                &["kind"],
                "Erasures, scavenges, projections, groups and timers that are suspended after repeated crashes or failures.",
            ),
            paused: d.gauge(
                "annals_work_paused",
                "1 if this node was started with `pause_work`, else 0.",
            ),
            timer_lag: d.real_gauge(
                "annals_timer_lag_seconds",
                "Time for which the earliest timer has been due without firing; 0 on a follower.",
            ),
        }
    }

    pub(super) fn refresh(&self, context: &Context) {
        let halted = context.log.watch_halts().borrow().all();
        for kind in WorkKind::ALL {
            let suspended = halted
                .iter()
                .filter(|(work, halt)| work.kind == kind && halt.is_suspension());
            self.suspended
                .with_label_values(&[kind.as_str()])
                .set(gauge(suspended.count() as u64));
        }
        self.paused.set(i64::from(context.config.pause_work));
        self.timer_lag.set(context.timers.lag().as_secs_f64());
    }
}

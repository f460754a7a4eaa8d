//! Metrics of the budget for background work.

use std::sync::Arc;

use annals_background::{Budget, Kind, Signal};
use parking_lot::Mutex;
use prometheus::{Counter, CounterVec, Gauge, GaugeVec, IntGauge, IntGaugeVec, Opts};

use super::declare::{Declarator, gauge};

/// The budget of this node, and the metrics that mirror it.
pub(super) struct Background {
    pub(super) budget: Arc<Budget>,
    limited: IntGauge,
    share: Gauge,
    worked: CounterVec,
    throttled: CounterVec,
    waiting: IntGaugeVec,
    baseline: GaugeVec,
    /// Held during a refresh. Concurrent ones would add the same increase to a counter twice.
    refreshing: Mutex<()>,
}

impl Background {
    pub(super) fn declare(d: &mut Declarator, budget: Arc<Budget>) -> Self {
        d.group = "background";
        Background {
            budget,
            limited: d.gauge(
                "annals_background_limited",
                "1 while this node has foreground work, so that background work is limited, else 0.",
            ),
            share: d.real_gauge(
                "annals_background_share",
                "Seconds of background work that are allowed per second; 0 while there is no limit.",
            ),
            worked: seconds_by_kind(
                d,
                "annals_background_work_seconds_total",
                "Time that background work spent on the CPU or waiting for the disk.",
            ),
            throttled: seconds_by_kind(
                d,
                "annals_background_throttled_seconds_total",
                "Time that background tasks waited for the budget, summed over the tasks.",
            ),
            waiting: d.gauges(
                "annals_background_waiting_tasks",
                &["kind"],
                "Background tasks that are waiting for the budget.",
            ),
            baseline: d.real_gauges(
                "annals_background_baseline_p99_seconds",
                &["signal"],
                "The p99 latency of foreground work without background work, as last measured; 0 if \
                 it has not been measured.",
            ),
            refreshing: Mutex::new(()),
        }
    }

    pub(super) fn refresh(&self) {
        let _refreshing = self.refreshing.lock();
        let usage = self.budget.usage();
        self.limited.set(i64::from(usage.share.is_some()));
        self.share.set(usage.share.unwrap_or(0.0));
        for (kind, used) in Kind::ALL.into_iter().zip(usage.kinds) {
            let label = [kind.label()];
            let worked = self.worked.with_label_values(&label);
            raise_to(&worked, used.worked.as_secs_f64());
            let throttled = self.throttled.with_label_values(&label);
            raise_to(&throttled, used.throttled.as_secs_f64());
            let waiting = self.waiting.with_label_values(&label);
            waiting.set(gauge(used.waiting));
        }
        for (signal, seconds) in Signal::ALL.into_iter().zip(usage.baselines) {
            let baseline = self.baseline.with_label_values(&[signal.label()]);
            baseline.set(seconds.unwrap_or(0.0));
        }
    }
}

fn seconds_by_kind(d: &mut Declarator, name: &str, help: &str) -> CounterVec {
    let counters = CounterVec::new(Opts::new(name, help), &["kind"]).expect("a valid metric");
    d.declare("counter", counters)
}

fn raise_to(counter: &Counter, total: f64) {
    counter.inc_by((total - counter.get()).max(0.0));
}

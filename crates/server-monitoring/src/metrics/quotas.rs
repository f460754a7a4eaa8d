//! Metrics of the pools in [`annals_quota::table`].

use prometheus::{IntCounterVec, IntGaugeVec};

use super::declare::{Declarator, gauge};

/// The metrics that mirror the pools of this process.
pub(super) struct QuotaMetrics {
    used: IntGaugeVec,
    limit: IntGaugeVec,
    waiting: IntGaugeVec,
    exhausted: IntCounterVec,
}

impl QuotaMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        const LABELS: [&str; 1] = ["pool"];
        d.group = "quota";
        QuotaMetrics {
            used: d.gauges(
                "annals_quota_used",
                &LABELS,
                "The part of a pool that callers hold, in bytes or as a number. The reference of limits \
                 lists the pools.",
            ),
            limit: d.gauges(
                "annals_quota_limit",
                &LABELS,
                "The limit of a pool on this node. Absent for a pool that only has shares.",
            ),
            waiting: d.gauges(
                "annals_quota_waiting_requests",
                &LABELS,
                "Requests that are waiting for a pool, or for their account's share of it.",
            ),
            exhausted: d.counters(
                "annals_quota_exhausted_total",
                &LABELS,
                "Attempts that found a pool or a share exhausted. The request then waited, continued \
                 with less, or was rejected.",
            ),
        }
    }

    pub(super) fn refresh(&self) {
        for (row, usage) in annals_quota::usage() {
            let label = [row.name];
            self.used
                .with_label_values(&label)
                .set(gauge(usage.used as u64));
            if let Some(limit) = usage.limit {
                self.limit
                    .with_label_values(&label)
                    .set(gauge(limit as u64));
            }
            let waiting = self.waiting.with_label_values(&label);
            waiting.set(gauge(usage.waiting as u64));
            let exhausted = self.exhausted.with_label_values(&label);
            exhausted.inc_by(usage.exhaustions.saturating_sub(exhausted.get()));
        }
    }
}

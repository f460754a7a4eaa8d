//! Metrics of consumer groups, on the node that serves them.

use annals_core::group::GroupName;
use annals_groups::GroupStats;
use prometheus::{GaugeVec, IntCounterVec, IntGaugeVec};

use super::declare::{Declarator, gauge};

/// Metrics of consumer groups, on the node that serves them.
pub(super) struct GroupMetrics {
    pub(super) lag_events: IntGaugeVec,
    pub(super) lag_seconds: GaugeVec,
    pub(super) waiting: IntGaugeVec,
    pub(super) in_flight: IntGaugeVec,
    pub(super) parked: IntGaugeVec,
    pub(super) oldest_parked_seconds: GaugeVec,
    pub(super) consumers: IntGaugeVec,
    pub(super) last_known: IntGaugeVec,
    pub(super) checkpoint: IntGaugeVec,
    pub(super) delivered: IntCounterVec,
    pub(super) acked: IntCounterVec,
    pub(super) retries: IntCounterVec,
    pub(super) given_up: IntCounterVec,
}

impl GroupMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        const LABELS: [&str; 2] = ["source", "group"];
        d.group = "consumer group";
        GroupMetrics {
            lag_events: d.gauges(
                "annals_group_lag_events",
                &LABELS,
                "Consumer lag: events of the source that are neither acknowledged nor parked; an upper \
                 bound while a long backlog is being counted. Only the leader reports group metrics.",
            ),
            lag_seconds: d.real_gauges(
                "annals_group_lag_seconds",
                &LABELS,
                "Consumer lag in seconds: the age of the oldest loaded, unfinished event; 0 if \
                 there is none.",
            ),
            waiting: d.gauges(
                "annals_group_waiting",
                &LABELS,
                "Messages waiting for a consumer.",
            ),
            in_flight: d.gauges(
                "annals_group_in_flight",
                &LABELS,
                "Messages delivered but not yet acknowledged or rejected.",
            ),
            parked: d.gauges(
                "annals_group_parked",
                &LABELS,
                "Messages currently parked (dead-lettered).",
            ),
            oldest_parked_seconds: d.real_gauges(
                "annals_group_oldest_parked_seconds",
                &LABELS,
                "Age of the oldest parked message; 0 if there is none.",
            ),
            consumers: d.gauges(
                "annals_group_consumers",
                &LABELS,
                "Consumers that are connected.",
            ),
            last_known: d.gauges(
                "annals_group_source_end",
                &LABELS,
                "The latest revision or position of the source; absent while the source is empty.",
            ),
            checkpoint: d.gauges(
                "annals_group_checkpoint",
                &LABELS,
                "The revision or position from which a new leader would resume; absent before the \
                 first checkpoint.",
            ),
            delivered: d.counters(
                "annals_group_delivered_total",
                &LABELS,
                "Messages sent to consumers since this leader started serving the group.",
            ),
            acked: d.counters(
                "annals_group_acked_total",
                &LABELS,
                "Messages that were acknowledged or skipped.",
            ),
            retries: d.counters(
                "annals_group_retries_total",
                &LABELS,
                "Messages redelivered after a timeout or a negative acknowledgement.",
            ),
            given_up: d.counters(
                "annals_group_messages_parked_total",
                &LABELS,
                "Messages parked (dead-lettered) since this leader started serving the group.",
            ),
        }
    }

    pub(super) fn refresh(&self, groups: &[(GroupName, GroupStats)]) {
        // Groups that are deleted, or served by another node by now, must not keep their last
        // values.
        let gauges = [
            &self.lag_events,
            &self.waiting,
            &self.in_flight,
            &self.parked,
            &self.consumers,
            &self.last_known,
            &self.checkpoint,
        ];
        for metric in gauges {
            metric.reset();
        }
        let counters = [&self.delivered, &self.acked, &self.retries, &self.given_up];
        for metric in counters {
            metric.reset();
        }
        self.lag_seconds.reset();
        self.oldest_parked_seconds.reset();
        for (name, stats) in groups {
            let labels = [name.source.as_str(), name.group.as_str()];
            self.lag_events
                .with_label_values(&labels)
                .set(gauge(stats.lag_events));
            self.lag_seconds
                .with_label_values(&labels)
                .set(stats.lag.as_secs_f64());
            self.waiting
                .with_label_values(&labels)
                .set(gauge(stats.waiting as u64));
            self.in_flight
                .with_label_values(&labels)
                .set(gauge(stats.in_flight as u64));
            self.parked
                .with_label_values(&labels)
                .set(gauge(stats.parked));
            self.oldest_parked_seconds
                .with_label_values(&labels)
                .set(stats.oldest_parked.as_secs_f64());
            self.consumers
                .with_label_values(&labels)
                .set(gauge(stats.consumers as u64));
            if let Some(known) = stats.known {
                self.last_known.with_label_values(&labels).set(gauge(known));
            }
            if let Some(checkpoint) = stats.checkpoint {
                self.checkpoint
                    .with_label_values(&labels)
                    .set(gauge(checkpoint));
            }
            self.delivered
                .with_label_values(&labels)
                .inc_by(stats.counts.delivered);
            self.acked
                .with_label_values(&labels)
                .inc_by(stats.counts.acked);
            self.retries
                .with_label_values(&labels)
                .inc_by(stats.counts.retried);
            self.given_up
                .with_label_values(&labels)
                .inc_by(stats.counts.parked);
        }
    }
}

//! Metrics of the archive.

use prometheus::{Gauge, IntCounter, IntGauge};

use super::declare::{Declarator, gauge};
use crate::context::Context;

/// Metrics of the archive. Only the leader writes it, so the gauges of its progress are 0 on other nodes.
pub(super) struct ArchiveMetrics {
    enabled: IntGauge,
    position: IntGauge,
    lag: Gauge,
    bytes: IntGauge,
    stale_files: IntGauge,
    failures: IntCounter,
    evicted_position: IntGauge,
    events_read: IntCounter,
    read_failures: IntCounter,
}

impl ArchiveMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "archive";
        ArchiveMetrics {
            enabled: d.gauge(
                "annals_archive_enabled",
                "1 if this node has the option `archive`, else 0.",
            ),
            position: d.gauge(
                "annals_archive_position",
                "The last position that this node has uploaded as the leader; 0 on a follower.",
            ),
            lag: d.real_gauge(
                "annals_archive_lag_seconds",
                "Time for which the archive may have lacked an event, since this node leads; 0 on a follower.",
            ),
            bytes: d.gauge(
                "annals_archive_bytes",
                "Size of the archive's files of events; 0 on a follower.",
            ),
            stale_files: d.gauge(
                "annals_archive_stale_files",
                "Files of the archive that are waiting to be rewritten after an erasure or a scavenge; 0 on a follower.",
            ),
            failures: d.counter(
                "annals_archive_failures_total",
                "Uploads, listings, deletions and checks before an eviction that have failed. Each is retried.",
            ),
            evicted_position: d.gauge(
                "annals_archive_evicted_position",
                "The position up to which this node has evicted events and freed their disk space.",
            ),
            events_read: d.counter(
                "annals_archive_events_read_total",
                "Evicted events that this node has read from the archive.",
            ),
            read_failures: d.counter(
                "annals_archive_read_failures_total",
                "Reads of evicted events that have failed because of the archive.",
            ),
        }
    }

    pub(super) fn refresh(&self, context: &Context) {
        let progress = context.archive.progress().unwrap_or_default();
        self.enabled
            .set(i64::from(context.config.archive.is_some()));
        self.position.set(gauge(progress.position));
        self.lag.set(progress.lag.as_secs_f64());
        self.bytes.set(gauge(progress.bytes));
        self.stale_files.set(gauge(progress.stale_files));
        let eviction = context.log.store().eviction();
        self.evicted_position.set(gauge(eviction.done.get()));
        for (counter, total) in [
            (&self.failures, context.archive.failures()),
            (&self.events_read, context.archive.events_read()),
            (&self.read_failures, context.archive.read_failures()),
        ] {
            counter.inc_by(total.saturating_sub(counter.get()));
        }
    }
}

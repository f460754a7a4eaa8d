//! Metrics of the last scavenge, as this node has applied it.

use annals_store::Store;
use prometheus::{Gauge, IntGauge};

use super::declare::{Declarator, gauge};

/// Metrics of the last scavenge, as this node has applied it.
pub(super) struct Scavenges {
    pub(super) running: IntGauge,
    pub(super) point: IntGauge,
    pub(super) position: IntGauge,
    pub(super) events: IntGauge,
    pub(super) bytes: IntGauge,
    pub(super) expired: IntGauge,
    pub(super) to_give_back: IntGauge,
    pub(super) started: Gauge,
    pub(super) last_success: Gauge,
}

impl Scavenges {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "scavenge";
        Scavenges {
            running: d.gauge("annals_scavenge_running", "1 while a scavenge is running, else 0."),
            point: d.gauge("annals_scavenge_point", "The position at which the last scavenge ends."),
            position: d.gauge("annals_scavenge_position", "The position that the last scavenge has reached."),
            events: d.gauge("annals_scavenge_reclaimed_events", "Events that the last scavenge has reclaimed."),
            bytes: d.gauge(
                "annals_scavenge_reclaimed_bytes",
                "Bytes of metadata and data of the events that the last scavenge has reclaimed. Soon after, files \
                 shrink by about as much, compressed.",
            ),
            expired: d.gauge(
                "annals_scavenge_expired_events",
                "Events of system streams that the cluster has reclaimed because of their retention.",
            ),
            to_give_back: d.gauge(
                "annals_scavenge_positions_to_give_back",
                "Positions scanned by the last scavenge whose files this node has yet to rewrite; \
                 0 once this node has freed all reclaimed space.",
            ),
            started: d.real_gauge(
                "annals_scavenge_started_timestamp_seconds",
                "When the last scavenge was started, in Unix seconds; 0 if there was none.",
            ),
            last_success: d.real_gauge(
                "annals_scavenge_last_success_timestamp_seconds",
                "When the last scavenge was completed, in Unix seconds; 0 if it was not, or if there was none.",
            ),
        }
    }

    pub(super) fn refresh(&self, store: &Store) {
        self.expired
            .set(gauge(store.registers().expired.unwrap_or(0)));
        let Some(last) = store.registers().own_scavenge() else {
            return;
        };
        // Errors are logged by the operations that they block, not here.
        if let Ok(positions) = store.pending_compaction() {
            self.to_give_back.set(gauge(positions));
        }
        let seconds = |time| crate::time::wall_seconds(store, time);
        self.running.set(i64::from(last.is_running()));
        self.point.set(gauge(last.point.get()));
        self.position.set(gauge(last.cursor.get()));
        self.events.set(gauge(last.events));
        self.bytes.set(gauge(last.bytes));
        self.started.set(seconds(last.started));
        let last_success = match last.ended {
            Some(ended) if last.phase == annals_core::scavenge::Phase::Completed => seconds(ended),
            Some(_) | None => 0.0,
        };
        self.last_success.set(last_success);
    }
}

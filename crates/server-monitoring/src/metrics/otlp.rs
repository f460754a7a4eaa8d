//! Metrics of the data that are sent to a collector, and of those that are lost.

use annals_server_config::Signal;
use prometheus::{IntCounter, IntCounterVec};

use super::declare::Declarator;

/// The metrics of OTLP.
pub(super) struct Otlp {
    sent: IntCounterVec,
    dropped: IntCounterVec,
}

/// The counts of one kind of data. Cloning shares them.
#[derive(Clone, Debug)]
pub(crate) struct OtlpCounts {
    sent: IntCounter,
    no_room: IntCounter,
    failed: IntCounter,
    rejected: IntCounter,
}

impl Otlp {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "otlp";
        Otlp {
            sent: d.counters(
                "annals_otlp_sent_total",
                &["signal"],
                "Spans or metric series accepted by the OpenTelemetry collector.",
            ),
            dropped: d.counters(
                "annals_otlp_dropped_total",
                &["signal", "reason"],
                "Spans or metric series dropped: `no_room` if the queue was full, `failed` if the \
                 export failed, or `rejected` by the collector.",
            ),
        }
    }

    pub(super) fn of(&self, signal: Signal) -> OtlpCounts {
        let dropped = |reason| self.dropped.with_label_values(&[signal.as_str(), reason]);
        OtlpCounts {
            sent: self.sent.with_label_values(&[signal.as_str()]),
            no_room: dropped("no_room"),
            failed: dropped("failed"),
            rejected: dropped("rejected"),
        }
    }
}

impl OtlpCounts {
    /// Counts items that the collector accepted.
    pub(crate) fn sent(&self, count: u64) {
        self.sent.inc_by(count);
    }

    /// Counts an item that did not fit into the queue.
    pub(crate) fn no_room(&self) {
        self.no_room.inc();
    }

    /// Counts items that could not be sent.
    pub(crate) fn failed(&self, count: u64) {
        self.failed.inc_by(count);
    }

    /// Counts items that the collector rejected.
    pub(crate) fn rejected(&self, count: u64) {
        self.rejected.inc_by(count);
    }
}

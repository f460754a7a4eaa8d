//! Observes a connector while this worker owns it: exports its gauges, and reports a stalled request.

use std::time::{Duration, Instant, SystemTime};

use annals_client::connectors::{ConnectorReport, ConnectorState, millis};

use crate::metrics::METRICS;
use crate::progress::ConnectorProgress;
use crate::state::Transition;

const TICK: Duration = Duration::from_secs(1);
/// The ticks between two counts of the parked events.
const RECOUNT_TICKS: u64 = 5;

/// The monitor of one connector. Dropping it removes the connector's gauges.
pub(crate) struct ConnectorMonitor<'a> {
    progress: &'a ConnectorProgress,
    is_source: bool,
    /// The label of the state gauge that is currently exported.
    exported_state: String,
    /// True if the last attempt to count the parked events succeeded.
    is_parked_known: bool,
    /// The creation time of the oldest unprocessed event, and since when it has been the oldest.
    oldest: Option<(u64, Instant)>,
}

impl<'a> ConnectorMonitor<'a> {
    pub(crate) fn new(progress: &'a ConnectorProgress, is_source: bool) -> Self {
        ConnectorMonitor {
            progress,
            is_source,
            exported_state: String::new(),
            is_parked_known: false,
            oldest: None,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&mut self) {
        for tick in 0..=u64::MAX {
            if self.progress.watchdog.is_stalled() {
                self.progress.apply(Transition::Stalled);
            }

            let report = self.progress.snapshot();
            self.export_state(report.state);
            self.export_lag_seconds(report.oldest);
            // A source measures its lag in offsets, and exports that itself.
            if !self.is_source {
                self.export_position(&report).await;
            }
            self.export_parked(tick).await;

            tokio::time::sleep(TICK).await;
        }
    }

    fn export_state(&mut self, state: ConnectorState) {
        let name = &self.progress.name;
        let current = state.name();
        METRICS.state.with_label_values(&[name, &current]).set(1.0);
        if current != self.exported_state {
            // On the first tick there is nothing to remove.
            let _ = METRICS
                .state
                .remove_label_values(&[name, &self.exported_state]);
            self.exported_state = current;
        }
    }

    fn export_lag_seconds(&mut self, oldest: Option<u64>) {
        if oldest != self.oldest.map(|(created, _)| created) {
            self.oldest = oldest.map(|created| (created, Instant::now()));
        }
        // The log's time may be ahead of this clock. The event is at least as old as its wait here.
        let lag = self.oldest.map_or(Duration::ZERO, |(created, since)| {
            let age_ms = millis(SystemTime::now()).saturating_sub(created);
            Duration::from_millis(age_ms).max(since.elapsed())
        });
        let gauge = METRICS
            .lag_seconds
            .with_label_values(&[&self.progress.name]);
        gauge.set(lag.as_secs_f64());
    }

    async fn export_position(&self, report: &ConnectorReport) {
        let position = report.done.position;
        let is_caught_up = report.state == ConnectorState::Running && report.oldest.is_none();
        let lag = if is_caught_up {
            0
        } else {
            let status = self.progress.client.cluster().status().await;
            status.map_or(0, |status| status.tail.saturating_sub(position))
        };

        let labels = [self.progress.name.as_str()];
        METRICS
            .position
            .with_label_values(&labels)
            .set(position as f64);
        METRICS
            .lag_events
            .with_label_values(&labels)
            .set(lag as f64);
    }

    /// The worker increments the gauge when it parks an event. Operators can only remove parked events, so a count
    /// of zero does not need to be refreshed.
    async fn export_parked(&mut self, tick: u64) {
        let name = &self.progress.name;
        let gauge = METRICS.parked.with_label_values(&[name]);
        let is_recount_due = gauge.get() > 0.0 && tick.is_multiple_of(RECOUNT_TICKS);
        if self.is_parked_known && !is_recount_due {
            return;
        }

        let parked = self.progress.client.connectors().parked(name).await;
        self.is_parked_known = parked.is_ok();
        if let Ok(parked) = parked {
            gauge.set(parked.count() as f64);
        }
    }
}

impl Drop for ConnectorMonitor<'_> {
    fn drop(&mut self) {
        METRICS.remove_gauges(&self.progress.name, &self.exported_state);
    }
}

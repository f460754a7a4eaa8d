//! Metrics of projections, on the node that runs them.

use std::time::Duration;

use annals_core::Position;
use annals_core::projection::Projection;
use annals_projections::Projections;
use annals_store::Store;
use prometheus::{CounterVec, GaugeVec, IntCounterVec, IntGauge, IntGaugeVec, Opts};

use super::declare::{Declarator, gauge};

/// Metrics of projections, on the node that runs them.
pub(super) struct ProjectionMetrics {
    faulted: IntGaugeVec,
    failed_partitions: IntGaugeVec,
    lag: IntGaugeVec,
    position: IntGaugeVec,
    lag_seconds: GaugeVec,
    events: IntCounterVec,
    emitted: IntCounterVec,
    steps: IntCounterVec,
    killed: IntCounterVec,
    missed: IntCounterVec,
    engine_seconds: CounterVec,
    engine_processes: IntGauge,
    engine_memory: IntGauge,
    sandbox: IntGaugeVec,
}

impl ProjectionMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        const LABELS: [&str; 1] = ["projection"];
        d.group = "projection";
        let engine_seconds = Opts::new(
            "annals_projection_engine_seconds_total",
            "CPU time used by the projection's script, in seconds.",
        );
        ProjectionMetrics {
            faulted: d.gauges(
                "annals_projection_faulted",
                &LABELS,
                "1 if the projection is faulted by an event that it cannot process, else 0. Only \
                 the node that runs a projection reports its metrics.",
            ),
            failed_partitions: d.gauges(
                "annals_projection_failed_partitions",
                &LABELS,
                "Partitions that are blocked by a failed event, or are catching up after one, \
                 while the others continue.",
            ),
            lag: d.gauges(
                "annals_projection_lag_positions",
                &LABELS,
                "Log positions that the projection has yet to process; absent while it is stopped.",
            ),
            position: d.gauges(
                "annals_projection_position",
                &LABELS,
                "The log position up to which the projection has processed all events.",
            ),
            lag_seconds: d.real_gauges(
                "annals_projection_lag_seconds",
                &LABELS,
                "Age of the oldest unprocessed event, or 0 if there is none; absent while the \
                 projection is stopped.",
            ),
            events: d.counters(
                "annals_projection_events_total",
                &LABELS,
                "Events processed since this node started running the projection, excluding those \
                 processed inline.",
            ),
            emitted: d.counters(
                "annals_projection_emitted_total",
                &LABELS,
                "Events and links emitted by the projection's script.",
            ),
            steps: d.counters(
                "annals_projection_steps_total",
                &LABELS,
                "Batches that the projection has committed to the log.",
            ),
            killed: d.counters(
                "annals_projection_engines_killed_total",
                &LABELS,
                "Times that the projection's engine process exited, or was killed because a script \
                 could not be interrupted.",
            ),
            missed: d.counters(
                "annals_projection_missed_operations_total",
                &LABELS,
                "Operations of an inline projection that were skipped because a value was missing, \
                 had the wrong type or was too large.",
            ),
            engine_seconds: d.declare(
                "counter",
                CounterVec::new(engine_seconds, &LABELS).expect("a valid name"),
            ),
            engine_processes: d.gauge("annals_engine_processes", "Processes that run scripts."),
            engine_memory: d.gauge(
                "annals_engine_memory_bytes",
                "Private resident memory of all processes that run scripts.",
            ),
            sandbox: d.gauges(
                "annals_engine_sandbox",
                &["layer"],
                "1 if this sandbox layer (`seccomp`, `landlock`) confines the most recently \
                 started script process, else 0. Absent until the first process starts.",
            ),
        }
    }

    /// `progress` returns how far a projection has advanced towards a position, and the age of its
    /// next event.
    pub(super) fn refresh(
        &self,
        store: &Store,
        projections: &Projections,
        progress: impl Fn(&Projection, Position) -> Option<(Position, Duration)>,
    ) {
        let usage = projections.engine_usage();
        self.engine_processes.set(gauge(usage.processes as u64));
        self.engine_memory.set(gauge(usage.resident_bytes));
        if let Some(confinement) = usage.confinement {
            self.sandbox
                .with_label_values(&["seccomp"])
                .set(confinement.seccomp.into());
            self.sandbox
                .with_label_values(&["landlock"])
                .set(confinement.landlock.into());
        }

        // Projections that are deleted, or run by another node by now, must not keep their last
        // values.
        for metric in [
            &self.faulted,
            &self.failed_partitions,
            &self.lag,
            &self.position,
        ] {
            metric.reset();
        }
        for metric in [
            &self.events,
            &self.emitted,
            &self.steps,
            &self.killed,
            &self.missed,
        ] {
            metric.reset();
        }
        self.lag_seconds.reset();
        self.engine_seconds.reset();
        let tail = store.tail();
        for projection in store.projections().iter() {
            let Some(stats) = projections.stats(projection.id) else {
                continue;
            };
            let labels = [projection.name.as_str()];
            self.faulted
                .with_label_values(&labels)
                .set(projection.is_faulted().into());
            self.failed_partitions
                .with_label_values(&labels)
                .set(projection.live.failed.into());
            let mut position = projection.live.checkpoint.position;
            if projection.is_running()
                && let Some((through, lag)) = progress(projection, tail)
            {
                position = through;
                self.lag
                    .with_label_values(&labels)
                    .set(gauge(tail.get().saturating_sub(through.get())));
                self.lag_seconds
                    .with_label_values(&labels)
                    .set(lag.as_secs_f64());
            }
            self.position
                .with_label_values(&labels)
                .set(gauge(position.get()));
            self.events
                .with_label_values(&labels)
                .inc_by(stats.events.get());
            self.emitted
                .with_label_values(&labels)
                .inc_by(stats.emitted.get());
            self.steps
                .with_label_values(&labels)
                .inc_by(stats.steps.get());
            self.killed
                .with_label_values(&labels)
                .inc_by(stats.engines_killed.get());
            self.missed
                .with_label_values(&labels)
                .inc_by(stats.missed.get() + store.missed_operations(projection.id));
            self.engine_seconds
                .with_label_values(&labels)
                .inc_by(Duration::from_micros(stats.engine_micros.get()).as_secs_f64());
        }
    }
}

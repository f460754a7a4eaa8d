//! Traces and metrics for an OpenTelemetry collector, by OTLP over gRPC (option `otlp`).
//!
//! The OpenTelemetry SDK makes the spans ([`spans`]). They wait in a bounded queue for the task
//! that sends them ([`queue`]). Metrics are those of `/metrics`, read each time they are sent
//! ([`metrics`]). The collector is configured once, at the start ([`settings`]).
//!
//! - It is off unless configured. Then it costs each call one check of an `Option`.
//! - No call waits or fails because of it: data that do not fit into the queue, or cannot be sent,
//!   are dropped and counted (`annals_otlp_dropped_total`).
//! - Payloads, names of streams, credentials and headers of calls are never sent, and headers for
//!   the collector are never logged.

mod export;
mod metrics;
mod queue;
mod settings;
pub mod spans;

use std::sync::Arc;
use std::time::Duration;

use annals_server_config::{Config, OtlpError, Signal};
use tokio::task::JoinHandle;

use self::export::Exporter;
use self::queue::Sending;
use self::settings::ExportSettings;
use self::spans::Tracing;
use crate::context::Context;
use crate::metrics::Metrics;
use crate::tasks;

/// The longest time that a stop waits for unsent data.
const FLUSH: Duration = Duration::from_secs(2);

/// Returns the trace id of this task's call, if it is recorded: 32 hexadecimal digits.
pub fn trace_id() -> Option<String> {
    tasks::span(spans::trace_id)
}

/// Telemetry that is configured but not started, because the node does not exist yet.
pub struct Prepared {
    settings: ExportSettings,
    traces: Option<(Tracing, Sending)>,
    metrics: Option<Exporter>,
}

impl Prepared {
    /// Reads configuration and environment. Sends nothing yet.
    ///
    /// # Errors
    /// [`OtlpError`]: with these settings, nothing could ever be sent.
    pub fn new(config: &Config, counted: &Metrics) -> Result<Option<Prepared>, OtlpError> {
        let environment = |name: &str| std::env::var(name).ok();
        let Some(settings) = ExportSettings::read(config, &environment)? else {
            return Ok(None);
        };
        let traces = match settings.destination(Signal::Traces) {
            Some(destination) => {
                let exporter = Exporter::new(Signal::Traces, destination, counted)?;
                let (queue, sending) = queue::new(&settings, exporter);
                Some((Tracing::new(&settings, config, queue), sending))
            }
            None => None,
        };
        let metrics = settings.destination(Signal::Metrics);
        let metrics = metrics
            .map(|destination| Exporter::new(Signal::Metrics, destination, counted))
            .transpose()?;
        Ok(Some(Prepared {
            settings,
            traces,
            metrics,
        }))
    }

    /// Returns the tracer, if traces are exported.
    pub fn tracing(&self) -> Option<Tracing> {
        self.traces.as_ref().map(|(tracing, _)| tracing.clone())
    }

    /// Starts exporting.
    pub fn start(self, context: &Arc<Context>) -> Telemetry {
        let mut tasks = Vec::new();
        if let Some((_, sending)) = self.traces {
            tasks.push(tokio::spawn(sending.run(context.stopped.clone())));
        }
        if let Some(exporter) = self.metrics {
            tasks.push(tokio::spawn(metrics::run(
                context.clone(),
                self.settings,
                exporter,
            )));
        }
        Telemetry { tasks }
    }
}

/// The tasks that send while a node runs.
#[derive(Default)]
pub struct Telemetry {
    tasks: Vec<JoinHandle<()>>,
}

impl Telemetry {
    /// Waits briefly for unsent data. [`Context::stopped`] must already be cancelled.
    pub async fn stop(self) {
        let deadline = tokio::time::Instant::now() + FLUSH;
        for mut task in self.tasks {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                task.abort();
            }
        }
    }
}

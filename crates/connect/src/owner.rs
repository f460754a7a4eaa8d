//! The task that runs one connector on one worker. It consists of three nested loops:
//!
//! 1. [`compete`] acquires ownership, and stands by while another worker has it.
//! 2. [`follow_definition`] restarts the connector whenever its definition changes.
//! 3. [`run_with_retries`] retries one version after failures, with exponential backoff.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annals_client::Client;
use annals_client::connectors::{self, ConnectorEntry, ConnectorState, millis};
use backon::{BackoffBuilder as _, ExponentialBuilder};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::access::ConnectorAccess;
use crate::definition::{ConnectorDefinition, ConnectorRoute, WebhookSettings};
use crate::erasure::{self, RedactionHints};
use crate::fault::{ConnectorFault, Result, misconfigured};
use crate::mapping::EventMapping;
use crate::metrics::METRICS;
use crate::monitor::ConnectorMonitor;
use crate::progress::ConnectorProgress;
use crate::sink::ConnectorSink;
use crate::sources;
use crate::state::{LoadOutcome, Transition};

/// The average interval at which a worker on standby tries to acquire a connector.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The time that a batch in flight has to finish, when the definition changes or the worker shuts down.
const GRACE_PERIOD: Duration = Duration::from_secs(3);
/// The delay before the history of a connector is recorded again, after the cluster has failed.
const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The lower bound for a delay that the external system requests.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(100);
/// The delays between attempts. Jitter adds up to 100 %, so they grow from 50–100 ms to 15–30 s.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_secs(15))
    .with_jitter()
    .without_max_times();

/// Runs a connector whenever this worker can acquire it. Returns when the sender of `entries` is dropped.
pub(crate) async fn compete(
    client: Client,
    name: String,
    worker: String,
    access: ConnectorAccess,
    mut entries: watch::Receiver<ConnectorEntry>,
    hints: RedactionHints,
) {
    let mut last_logged = String::new();
    while entries.has_changed().is_ok() {
        let Err(fault) = run_as_owner(&client, &name, &worker, &access, &mut entries, &hints).await
        else {
            return;
        };

        let message = fault.to_string();
        if last_logged != message {
            tracing::info!(
                connector = name,
                reason = message,
                "this worker is on standby"
            );
            last_logged = message;
        }

        let delay = STANDBY_INTERVAL.mul_f64(rand::random_range(0.5..1.5));
        let _ = tokio::time::timeout(delay, entries.changed()).await;
    }
}

/// Acquires the connector and runs it. Fails if another worker owns it, or when ownership is lost.
async fn run_as_owner(
    client: &Client,
    name: &str,
    worker: &str,
    access: &ConnectorAccess,
    entries: &mut watch::Receiver<ConnectorEntry>,
    hints: &RedactionHints,
) -> Result<()> {
    // The group admits one consumer, which elects the owner. The claim then fences the previous owner.
    let mut membership = client
        .groups()
        .consume(&connectors::ownership(name), 1)
        .await?
        // When a token expires, another worker may be elected. This one must stop, and claim again.
        .without_rejoining();
    let progress = ConnectorProgress::claim(client, name, worker, hints.clone()).await?;

    let is_source = entries.borrow().is_source;
    let mut monitor = ConnectorMonitor::new(&progress, is_source);
    let membership_lost = async {
        loop {
            membership.next().await?;
        }
    };
    tokio::select! {
        // The loss of ownership is checked first, because another worker may be running by now.
        biased;
        result = membership_lost => result,
        result = follow_definition(&progress, access, entries) => result,
        result = progress.store_continuously() => result,
        () = monitor.run() => Ok(()),
    }
}

/// Runs each version of a connector until the next one arrives. Stores a final report at shutdown.
async fn follow_definition(
    progress: &ConnectorProgress,
    access: &ConnectorAccess,
    entries: &mut watch::Receiver<ConnectorEntry>,
) -> Result<()> {
    while entries.has_changed().is_ok() {
        let entry = entries.borrow_and_update().clone();
        let stop = CancellationToken::new();
        let finished = async {
            run_version(progress, access, &entry, &stop).await;
            // A connector that is not running waits here for its next version.
            stop.cancelled().await;
        };
        let grace_period_over = async {
            // An error means that the connector was deleted, or that the worker is shutting down.
            let _ = entries.changed().await;
            stop.cancel();
            tokio::time::sleep(GRACE_PERIOD).await;
        };
        tokio::select! {
            () = finished => {}
            () = grace_period_over => {}
        }
    }
    progress.store().await
}

/// Runs one version of a connector, unless it is paused, stopped or invalid.
async fn run_version(
    progress: &ConnectorProgress,
    access: &ConnectorAccess,
    entry: &ConnectorEntry,
    stop: &CancellationToken,
) {
    let outcome = progress.load(entry);
    if outcome == LoadOutcome::Outdated {
        return;
    }
    let mut definition = match entry.definition.parse::<ConnectorDefinition>() {
        Ok(definition) => definition.with_access(access),
        Err(_) if outcome == LoadOutcome::Idle => return,
        Err(error) => {
            progress.apply(Transition::Failed {
                state: ConnectorState::Misconfigured,
                error: error.to_string(),
            });
            return;
        }
    };

    // The reports of erasures need the history of an idle connector too.
    while let Err(fault) = prepare(progress, &mut definition, entry).await {
        if outcome == LoadOutcome::Start {
            progress.apply(Transition::Failed {
                state: fault.state(),
                error: fault.to_string(),
            });
        }
        if stop
            .run_until_cancelled(tokio::time::sleep(RECORD_RETRY_DELAY))
            .await
            .is_none()
        {
            return;
        }
    }

    if outcome == LoadOutcome::Start {
        // The future is large, and a worker on standby does not need it.
        let definition = Arc::new(definition);
        Box::pin(run_with_retries(progress, &definition, entry, stop)).await;
    }
}

/// Adapts a definition to the log, and records the external system with the events that it may receive.
async fn prepare(
    progress: &ConnectorProgress,
    definition: &mut ConnectorDefinition,
    entry: &ConnectorEntry,
) -> Result<()> {
    definition.load_conventions(&progress.client).await?;
    definition.check_categories().map_err(misconfigured)?;
    erasure::record_system(progress, definition, entry).await
}

/// Makes attempts until `stop` is cancelled, or a fault requires an operator.
async fn run_with_retries(
    progress: &ConnectorProgress,
    definition: &Arc<ConnectorDefinition>,
    entry: &ConnectorEntry,
    stop: &CancellationToken,
) {
    let written = METRICS.written.with_label_values(&[&progress.name]);
    let mut sink = None;
    let mut delays = BACKOFF.build();

    while !stop.is_cancelled() {
        // Make one attempt.
        let written_before = written.get();
        let result = match &definition.route {
            ConnectorRoute::Sink(source, target) => {
                let mapping = EventMapping {
                    source,
                    target,
                    cluster: &progress.cluster,
                };
                let sink = sink.get_or_insert_with(|| {
                    ConnectorSink::new(progress, definition, entry, mapping)
                });
                sink.run(stop).await
            }
            ConnectorRoute::FromKafka(source, target) => {
                let reading = sources::kafka::run(progress, definition, entry, source, target);
                stop.run_until_cancelled(reading).await.unwrap_or(Ok(()))
            }
            ConnectorRoute::FromWebhook(webhook, _) => {
                check_webhook(progress, webhook, &definition.access)
            }
        };
        let fault = match result {
            Ok(()) => return,
            // This is no failure. The next attempt runs `on_erase`, and reads the log without the event.
            Err(ConnectorFault::Redacted) => continue,
            Err(fault) => fault,
        };

        // Decide whether and when to retry. An attempt that made progress resets the backoff.
        if written.get() > written_before {
            delays = BACKOFF.build();
        }
        let state = fault.state();
        let error = definition.redact(&fault.to_string());
        let backoff = delays.next().expect("the backoff is unlimited");
        let Some(delay) = retry_delay(&fault, backoff) else {
            progress.apply(Transition::Failed { state, error });
            return;
        };

        // Report the failure and wait. Events may be accumulating that the connector cannot even read.
        progress.apply(Transition::LagUnknown {
            now: millis(SystemTime::now()),
        });
        progress.apply(Transition::Failed { state, error });
        METRICS.retries.with_label_values(&[&progress.name]).inc();
        stop.run_until_cancelled(tokio::time::sleep(delay)).await;
    }
}

/// Every worker with a listener accepts deliveries. The owner only reports whether the secrets can be read.
fn check_webhook(
    progress: &ConnectorProgress,
    webhook: &WebhookSettings,
    access: &ConnectorAccess,
) -> Result<()> {
    progress.apply(Transition::OldestPending(None));
    webhook.signature.keys(&webhook.secrets.0, access)?;
    progress.apply(Transition::Running);
    Ok(())
}

/// Returns the delay before the next attempt, or `None` if the fault is not retried.
fn retry_delay(fault: &ConnectorFault, backoff: Duration) -> Option<Duration> {
    match fault {
        ConnectorFault::Stop(_) => None,
        ConnectorFault::Redacted => Some(Duration::ZERO),
        ConnectorFault::Later(_, requested) => Some(RETRY_AFTER_MIN.max(*requested)),
        ConnectorFault::Unreachable(_)
        | ConnectorFault::Misconfigured(_)
        | ConnectorFault::Rejected(_) => Some(backoff),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn every_fault_except_stop_is_retried() {
        for fault in [
            ConnectorFault::Unreachable,
            ConnectorFault::Misconfigured,
            |text: String| ConnectorFault::Rejected(crate::RejectionReason::plain(text)),
        ] {
            assert_eq!(retry_delay(&fault(String::new()), SECOND), Some(SECOND));
        }
        assert_eq!(
            retry_delay(&ConnectorFault::Stop(String::new()), SECOND),
            None
        );
    }

    #[test]
    fn a_requested_delay_replaces_the_backoff_but_cannot_cause_a_busy_loop() {
        let delay =
            |requested| retry_delay(&ConnectorFault::Later(String::new(), requested), SECOND);
        assert_eq!(delay(90 * SECOND), Some(90 * SECOND));
        assert_eq!(delay(Duration::ZERO), Some(RETRY_AFTER_MIN));
    }

    #[test]
    fn the_backoff_is_bounded_and_never_ends() {
        let delays = Vec::from_iter(BACKOFF.build().take(1_000));
        assert_eq!(delays.len(), 1_000);
        assert!((50..=100).contains(&delays[0].as_millis()));
        for delay in &delays[10..] {
            assert!((15 * SECOND..=30 * SECOND).contains(delay), "{delay:?}");
        }
    }
}

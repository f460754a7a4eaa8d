//! The owner of a connector's state machine (`state`). It applies transitions and stores the state as reports in
//! the log.
//!
//! The stream of reports fences a worker that was replaced. A worker claims a connector by appending a report
//! before it does anything else, and each later report expects the revision of the previous one. Once a successor
//! has claimed the connector, the previous worker can append neither a report nor a parked event, because a parked
//! event is only ever appended together with a report.

use std::time::{Duration, Instant};

use annals_client::connectors::{self, ConnectorEntry, ConnectorMark, ConnectorReport};
use annals_client::{Client, Error, Expected, NewEvent, StreamAppend};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::erasure::RedactionHints;
use crate::fault::{ConnectorFault, Result};
use crate::state::{LoadOutcome, ReportSchedule, StateMachine, Transition};
use crate::watchdog::Watchdog;

/// The interval at which the state is checked for progress that should be stored.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An older confirmation of ownership is repeated before the next write to the target.
pub(crate) const CONFIRMATION_VALID_FOR: Duration = Duration::from_secs(1);

/// A connector that this worker has claimed. The futures that read, write and monitor for the connector share it.
pub(crate) struct ConnectorProgress {
    pub(crate) client: Client,
    /// The name of the connector.
    pub(crate) name: String,
    /// The id of the cluster. Positions are only meaningful within one cluster.
    pub(crate) cluster: String,
    pub(crate) watchdog: Watchdog,
    pub(crate) redaction_hints: RedactionHints,

    machine: Mutex<StateMachine>,
    /// Locked for the duration of an append, so that reports are appended one at a time.
    stored: tokio::sync::Mutex<StoredReport>,
    /// The last time at which this worker was known to own the connector.
    confirmed_at: Mutex<Instant>,
    /// Wakes [`Self::store_continuously`] for a change that should be stored without delay.
    changed: Notify,
}

/// The last report that this worker knows to be in the log.
struct StoredReport {
    report: ConnectorReport,
    /// The revision of the stream that the next report expects.
    expected: Expected,
    /// True if the stream may have changed since: the outcome of an append is unknown, or another worker has
    /// written. The next append resolves the doubt.
    is_in_doubt: bool,
}

impl ConnectorProgress {
    /// Loads the last report, and claims the connector for this worker.
    pub(crate) async fn claim(
        client: &Client,
        name: &str,
        worker: &str,
        redaction_hints: RedactionHints,
    ) -> Result<Self> {
        let (expected, report) = last_report(client, name).await?;
        let cluster = client.cluster().status().await?.cluster;
        let machine = StateMachine::take_over(report.clone(), worker);

        // The doubt forces an append, even if the report is unchanged. That append is the claim.
        let stored = StoredReport {
            report,
            expected,
            is_in_doubt: true,
        };
        let progress = ConnectorProgress {
            client: client.clone(),
            name: name.to_owned(),
            cluster,
            watchdog: Watchdog::default(),
            redaction_hints,
            machine: Mutex::new(machine),
            stored: tokio::sync::Mutex::new(stored),
            confirmed_at: Mutex::new(Instant::now()),
            changed: Notify::new(),
        };
        progress.store().await?;
        Ok(progress)
    }

    /// Loads a version of the connector's definition.
    pub(crate) fn load(&self, entry: &ConnectorEntry) -> LoadOutcome {
        let outcome = self.machine.lock().load(entry);
        if outcome != LoadOutcome::Outdated {
            // A request of the previous version may have been cancelled.
            self.watchdog.stop();
            self.changed.notify_one();
        }
        outcome
    }

    /// Applies a transition in memory. Call [`Self::store`] if it must be durable before the next step.
    pub(crate) fn apply(&self, transition: Transition) {
        let Some(change) = self.machine.lock().apply(transition) else {
            return;
        };
        let state = change.state.name();
        if let Some(error) = change.error {
            tracing::warn!(connector = self.name, error, "connector is {state}");
        } else {
            let position = self.checkpoint().position;
            tracing::info!(connector = self.name, position, "connector is {state}");
        }
        self.changed.notify_one();
    }

    /// Returns the mark up to which every event was written, parked or not selected. It may not be stored yet.
    pub(crate) fn checkpoint(&self) -> ConnectorMark {
        self.machine.lock().report().done
    }

    /// Returns a copy of the current state.
    pub(crate) fn snapshot(&self) -> ConnectorReport {
        self.machine.lock().report().clone()
    }

    /// Stores the state if it has changed. It is durable on return.
    pub(crate) async fn store(&self) -> Result<()> {
        let mut stored = self.stored.lock().await;
        let report = self.snapshot();
        if report != stored.report || stored.is_in_doubt {
            self.append(&mut stored, report, Vec::new()).await?;
        }
        Ok(())
    }

    /// Atomically appends the record of a parked event and moves the checkpoint to `done`. If the `fence` on
    /// `$redactions` does not hold, it does neither and fails with [`ConnectorFault::Redacted`].
    pub(crate) async fn store_parked(
        &self,
        record: NewEvent,
        done: ConnectorMark,
        fence: StreamAppend,
    ) -> Result<()> {
        let parked = StreamAppend::new(connectors::parked(&self.name), Expected::Any, vec![record]);
        let others = vec![parked, fence];

        let mut stored = self.stored.lock().await;
        let report = ConnectorReport {
            done,
            ..self.snapshot()
        };
        self.append(&mut stored, report, others).await?;

        // The checkpoint in memory passes the event only after its record is durable.
        self.apply(Transition::Processed(done));
        Ok(())
    }

    /// Stores the state whenever a report is due. Returns only with an error, for example after a takeover.
    pub(crate) async fn store_continuously(&self) -> Result<()> {
        let mut schedule = ReportSchedule::new(Instant::now());
        loop {
            let _ = tokio::time::timeout(CHECK_INTERVAL, self.changed.notified()).await;

            let stored = self.stored.lock().await;
            let previous = stored.report.clone();
            let is_in_doubt = stored.is_in_doubt;
            drop(stored);

            let current = self.snapshot();
            if is_in_doubt || schedule.is_due(&previous, &current, Instant::now()) {
                self.store().await?;
                schedule.reported(&previous, &current, Instant::now());
            }
        }
    }

    /// Fails if another worker has claimed the connector. After it returns, no earlier append of this worker
    /// can still take effect.
    pub(crate) async fn confirm_ownership(&self) -> Result<()> {
        let mut stored = self.stored.lock().await;

        // A read cannot rule out an append that is still in flight. Another append at the same revision can.
        if stored.is_in_doubt {
            return self.append(&mut stored, self.snapshot(), Vec::new()).await;
        }

        let requested_at = Instant::now();
        let (revision, _) = last_report(&self.client, &self.name).await?;
        if revision != stored.expected {
            // This makes `store_continuously` fail too, so that the worker releases the connector.
            stored.is_in_doubt = true;
            self.changed.notify_one();
            return Err(ConnectorFault::Unreachable(
                "another worker has taken over".to_owned(),
            ));
        }
        *self.confirmed_at.lock() = requested_at;
        Ok(())
    }

    /// Confirms ownership unless that was done recently. This keeps a worker that resumes after a freeze from
    /// starting a write to a target that has no fencing of its own.
    pub(crate) async fn confirm_ownership_if_due(&self) -> Result<()> {
        let is_due = self.confirmed_at.lock().elapsed() >= CONFIRMATION_VALID_FOR;
        if is_due {
            self.confirm_ownership().await?;
        }
        Ok(())
    }

    /// Appends a report, and atomically with it the parts in `others`. Success also confirms ownership.
    async fn append(
        &self,
        stored: &mut StoredReport,
        report: ConnectorReport,
        mut others: Vec<StreamAppend>,
    ) -> Result<()> {
        let stream = connectors::reports(&self.name);
        let json = serde_json::json!(report).to_string();
        let events = vec![NewEvent::new(connectors::REPORT, true, json)];
        let requested_at = Instant::now();

        // This stays set if the append fails or is cancelled.
        stored.is_in_doubt = true;
        let revision = if others.is_empty() {
            let appended = self.client.append(&stream, stored.expected, events).await?;
            appended.revision
        } else {
            others.push(StreamAppend::new(&stream, stored.expected, events));
            match self.client.append_many(&others).await {
                Ok(appended) => appended.revisions.get(&stream).copied(),
                Err(Error::WrongExpectedVersion {
                    stream: conflicting,
                    ..
                }) if conflicting == connectors::REDACTIONS => {
                    return Err(ConnectorFault::Redacted);
                }
                Err(error) => return Err(error.into()),
            }
        };

        *stored = StoredReport {
            report,
            expected: revision.map_or(Expected::NoStream, Expected::Exactly),
            is_in_doubt: false,
        };
        *self.confirmed_at.lock() = requested_at;
        Ok(())
    }
}

/// Returns the revision of a connector's stream of reports, and the last report. The read is linearizable.
async fn last_report(client: &Client, name: &str) -> Result<(Expected, ConnectorReport)> {
    let stream = connectors::reports(name);
    Ok(client.connectors().latest(&stream).await?)
}

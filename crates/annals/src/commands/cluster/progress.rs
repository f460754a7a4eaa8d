//! Waits for a membership change and reports its progress.

use std::time::{Duration, Instant};

use annals_client::{Cluster, Settings};
use annals_proto::annals::v1::StatusReply;

use super::leaderless;
use crate::duration;
use crate::failure::{Code, Failure};

/// Interval between status requests.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Time after which an unchanged state is reported again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Reports each state on standard error, with the time left until the deadline.
pub(super) struct ChangeProgress {
    settings: Settings,
    deadline: Instant,
    reported: String,
    reported_at: Instant,
}

impl ChangeProgress {
    pub(super) fn new(settings: Settings, timeout: Duration) -> Self {
        let now = Instant::now();
        ChangeProgress {
            settings,
            deadline: now + timeout,
            reported: String::new(),
            reported_at: now,
        }
    }

    /// The settings with which the command connects.
    pub(super) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Reports the state, and sleeps until the next status request is due.
    ///
    /// # Errors
    /// The deadline has passed.
    pub(super) async fn wait(&mut self, state: String) -> Result<(), Failure> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if state != self.reported || self.reported_at.elapsed() >= REMINDER_INTERVAL {
            eprintln!("{state} (waiting, {} left)", duration::text(left));
            self.reported = state;
            self.reported_at = Instant::now();
        }
        if left.is_zero() {
            let error = anyhow::anyhow!(
                "timed out: {}; run the command again to continue",
                self.reported
            );
            return Err(Failure::new(Code::Unavailable, error));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Returns the status from a node that knows a leader. Waits while nodes stop or an election
    /// runs.
    pub(super) async fn status(&mut self, cluster: &Cluster) -> Result<StatusReply, Failure> {
        loop {
            let state = match cluster.status().await {
                Ok(status) if status.leader != 0 => return Ok(status),
                Ok(status) => {
                    let reason = leaderless::describe(&self.settings, &status).await;
                    reason.unwrap_or_else(|| {
                        format!("node {} has not joined a cluster yet", status.node)
                    })
                }
                Err(error) if Code::of(&error) == Code::Unavailable => error.to_string(),
                Err(error) => return Err(error.into()),
            };
            // The connected node may have been removed, and would never know a leader again.
            cluster.disconnect().await;
            self.wait(state).await?;
        }
    }
}

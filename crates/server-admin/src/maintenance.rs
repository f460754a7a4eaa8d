//! Draining a node: moving clients and leadership away before a restart.
//!
//! ```text
//! serving ── drain: lease held ──> draining ── handed over, flushed ──> drained
//!    ^                                │                                    │
//!    └────────── resume, or a restart, which releases the lease ───────────┘
//! ```
//!
//! 1. *Lease*: only one node of the cluster is drained at a time ([`annals_core::lease`]). If
//!    another has the lease, or a voter is not well, the drain waits until its time is over. So
//!    restarts happen one after the other.
//! 2. *Clients leave*: the node is not ready any more, subscriptions end with UNAVAILABLE and new
//!    ones are rejected, and consumer groups write their last checkpoints. Appends and reads are
//!    still served: clients that have not noticed lose nothing.
//! 3. *Leadership* goes to the best other voter.
//! 4. *Flush*: applied events are written to files, so that the next start need not apply the log
//!    again.
//!
//! All the while, the node follows and votes. It renews its lease as long as it is drained, and
//! leads only if no other node can.
//!
//! All steps are idempotent. A drain that fails before it has the lease has changed nothing. Once
//! it has the lease, it continues even if its client disconnects, because the node is about to be
//! restarted.
//!
//! [`stopping`] has the variants for a stop hook, a forced drain and a removal. They differ in
//! step 1.
//!
//! A node checks continuously, not only at startup, whether it holds a lease that it does not need
//! ([`keep`]): a command of the previous process may be applied late.

pub(crate) mod state;
pub(crate) mod stopping;

use std::time::{Duration, Instant};

use annals_core::Lease;
use annals_proto::annals::v1::DrainProgress;
use annals_proto::annals::v1::drain_progress::Step;
use annals_raft::{AdminError, LeaseCondition, Phase, Role, Status, StopState};
use tokio::sync::mpsc;

use self::state::DrainState;
use crate::context::{Context, Shared};

/// The default time limit of a drain.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(80);

/// The largest time limit of a drain.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// The default duration of the lease. A restart takes less.
pub(crate) const LEASE_SECONDS: u32 = 300;

/// The interval at which the lease is requested again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of one request to the leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time that a stopping node tries to get the lease.
const SHUTDOWN_LEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The time that the client of a drain has to receive a step.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest time that a resumption waits for a running drain.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which [`keep`] checks the lease.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time limits of a drain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimits {
    pub(crate) until: Instant,
    pub(crate) lease_seconds: u32,
    /// How long a stop hook or a removal lets the node serve all clients before it moves them.
    pub(crate) delay: Duration,
}

/// A human-readable reason why a drain failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NotDrained(pub(crate) String);

/// Reports the steps of a drain to its client.
pub(crate) struct ProgressReporter {
    started: Instant,
    steps: mpsc::Sender<DrainProgress>,
}

impl ProgressReporter {
    pub(crate) fn new(steps: mpsc::Sender<DrainProgress>) -> Self {
        ProgressReporter {
            started: Instant::now(),
            steps,
        }
    }

    async fn report(&self, step: Step, text: impl Into<String>) {
        let text = text.into();
        tracing::info!(step = step.as_str_name(), "drain: {text}");
        let elapsed_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        // The client may be gone or stalled. It must not block a drain that other nodes wait for.
        let progress = DrainProgress {
            step: step.into(),
            text,
            elapsed_ms,
        };
        let _ = self.steps.send_timeout(progress, REPORT_TIMEOUT).await;
    }

    fn is_gone(&self) -> bool {
        self.steps.is_closed()
    }
}

/// Drains this node.
///
/// # Errors
/// [`NotDrained`]: the node serves as before. If the message says so, it instead failed to transfer
/// leadership and no longer accepts subscriptions.
pub(crate) async fn drain(
    context: &Context,
    limits: WaitLimits,
    reporter: &ProgressReporter,
) -> Result<(), NotDrained> {
    let maintenance = &context.maintenance;
    let turn = tokio::time::timeout_at(limits.until.into(), maintenance.turn.lock()).await;
    let Ok(_turn) = turn else {
        return Err(NotDrained("another drain is in progress".into()));
    };
    if maintenance.is_drained() {
        reporter
            .report(Step::Drained, "this node is already drained")
            .await;
        return Ok(());
    }
    if let Some(why) = nothing_to_drain(&context.node.status()) {
        reporter
            .report(
                Step::NotAMember,
                format!("there is nothing to drain: {why}"),
            )
            .await;
        return Ok(());
    }
    // Acquire the lease. Until then, a failure leaves the node as it was.
    maintenance.set(DrainState::Draining);
    let intent = context.node.stop_intent();
    let waiting = intent.begin(StopState::Serving);
    let acquired = tokio::select! {
        biased;
        // A forced drain or a stop hook needs the turn that this drain holds.
        () = intent.cleared() => Err(NotDrained("a forced drain or a stop hook has taken over".into())),
        acquired = lease(context, limits, reporter) => acquired,
    };
    drop(waiting);
    match acquired {
        Ok(true) => {}
        Ok(false) => {
            maintenance.set(DrainState::Serving);
            reporter
                .report(
                    Step::NotAMember,
                    "there is nothing to drain: this node is not a member of its cluster",
                )
                .await;
            return Ok(());
        }
        Err(why) => {
            maintenance.set(DrainState::Serving);
            return Err(why);
        }
    }
    let renew_at = first_renewal(limits.lease_seconds);
    move_clients(context, limits.lease_seconds, Some(renew_at), reporter).await;
    hand_over(context, limits.until, reporter).await?;
    finish(context, reporter).await;
    Ok(())
}

/// Marks the node as drained and ends its long calls. The caller holds the turn. [`keep`] renews
/// the lease from `renew_at` on, or never.
async fn move_clients(
    context: &Context,
    lease_seconds: u32,
    renew_at: Option<Instant>,
    reporter: &ProgressReporter,
) {
    assert!(
        !context.maintenance.is_drained(),
        "its priority would be lost"
    );

    // Lower the priority first, or leadership would return to this node after the transfer.
    let priority = context.node.priority();
    context.node.set_priority(i32::MIN);
    context.maintenance.set(DrainState::Drained {
        priority,
        lease_seconds,
        renew_at,
    });

    context.health.set_drained(true);
    context.leaving.begin();
    reporter
        .report(
            Step::NotAccepting,
            "no longer ready; subscriptions are moving to other nodes",
        )
        .await;
    context.groups.settled().await;
}

/// Flushes the state, so that the next start does not have to replay the log, and reports the end
/// of the drain.
async fn finish(context: &Context, reporter: &ProgressReporter) {
    let store = context.log.store().clone();
    match tokio::task::spawn_blocking(move || store.flush()).await {
        Ok(Ok(_)) => {
            reporter
                .report(Step::Flushed, "all applied events are flushed to disk")
                .await
        }
        // This does not fail the drain: everything is still in the log.
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot flush the state; the next start will replay the log")
        }
        Err(_) => {}
    }
    reporter
        .report(Step::Drained, "drained: this node can be restarted")
        .await;
}

/// Takes the lease. Returns false if this node is no longer a member.
async fn lease(
    context: &Context,
    limits: WaitLimits,
    reporter: &ProgressReporter,
) -> Result<bool, NotDrained> {
    let mut reported = String::new();
    loop {
        let deadline = limits.until.min(Instant::now() + REQUEST_TIMEOUT);
        let why = match context
            .node
            .acquire_lease(
                limits.lease_seconds,
                LeaseCondition::AllVotersHealthy,
                deadline,
            )
            .await
        {
            Ok(()) => break,
            Err(AdminError::NotFound(_)) => return Ok(false),
            Err(AdminError::ShuttingDown) => {
                return Err(NotDrained("this node is stopping".into()));
            }
            Err(
                error @ (AdminError::Rejected(_)
                | AdminError::NoLeader
                | AdminError::Unreachable(_)
                | AdminError::Unknown(_)),
            ) => error.to_string(),
        };
        if reporter.is_gone() {
            return Err(NotDrained("the client disconnected".into()));
        }
        if Instant::now() + RETRY_INTERVAL >= limits.until {
            return Err(NotDrained(format!(
                "timed out; this node continues to serve: {why}. Retry later, or run `annals \
                 cluster show` to see what blocks the drain"
            )));
        }
        if why != reported {
            reporter
                .report(
                    Step::Waiting,
                    format!("waiting for the maintenance lease: {why}"),
                )
                .await;
            reported = why;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    let seconds = limits.lease_seconds;
    reporter
        .report(
            Step::LeaseHeld,
            format!("acquired the maintenance lease, renewed for {seconds} s at a time"),
        )
        .await;
    Ok(true)
}

async fn hand_over(
    context: &Context,
    until: Instant,
    reporter: &ProgressReporter,
) -> Result<(), NotDrained> {
    loop {
        let status = context.node.status();
        if status.role != Role::Leader {
            let text = match &status.leader {
                Some((node, _)) => format!("node {node} is the leader"),
                None => "this node is not the leader".to_owned(),
            };
            reporter.report(Step::LeadershipHandedOver, text).await;
            return Ok(());
        }
        if status.members.iter().filter(|member| member.voter).count() <= 1 {
            let text = "this node is the only voter and remains the leader: the cluster is unavailable \
                 while it is down";
            reporter.report(Step::LeadershipHandedOver, text).await;
            return Ok(());
        }
        let why = match context.node.hand_leadership_over(until).await {
            Ok(Some(_)) => continue,
            Ok(None) => "no other voter responds".to_owned(),
            Err(error) => error.to_string(),
        };
        if Instant::now() + RETRY_INTERVAL >= until {
            return Err(NotDrained(format!(
                "cannot transfer leadership: {why}. This node remains the leader but accepts no \
                 subscriptions: restart it anyway, or run `annals node resume`"
            )));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Ends a drain. Returns true if the node was drained, and none while a drain is still running.
pub(crate) async fn resume(context: &Context) -> Option<bool> {
    let _turn = tokio::time::timeout(RESUME_TIMEOUT, context.maintenance.turn.lock())
        .await
        .ok()?;
    context.node.stop_intent().resume();
    let DrainState::Drained { priority, .. } = *context.maintenance.state.lock() else {
        return Some(false);
    };
    context.node.set_priority(priority);
    context.leaving.end();
    context.health.set_drained(false);
    // `keep` releases the lease.
    context.maintenance.set(DrainState::Serving);
    tracing::info!("resumed: this node is no longer drained");
    Some(true)
}

/// Called before the process stops. Acquires the lease if it is available, so that no other node
/// restarts meanwhile. A shutdown never waits for the lease.
pub async fn before_stop(context: &Context) {
    let status = context.node.status();
    let is_alone = status.members.len() <= 1;
    if context.maintenance.is_drained() || is_alone || status.phase != Phase::Ready {
        return;
    }
    context.maintenance.set(DrainState::Draining);
    match context
        .node
        .acquire_lease(
            LEASE_SECONDS,
            LeaseCondition::AllVotersHealthy,
            Instant::now() + SHUTDOWN_LEASE_TIMEOUT,
        )
        .await
    {
        Ok(()) => tracing::info!("holding the maintenance lease until this node has restarted"),
        Err(error) => tracing::info!(%error, "stopping without the maintenance lease"),
    }
}

/// Releases a lease that this node does not need, and renews one that it needs. Runs until the
/// process stops.
pub async fn keep(context: Shared) {
    // Without a quorum, a request to the leader would delay the shutdown until it times out.
    tokio::select! {
        () = context.stopping.cancelled() => {}
        () = maintain_lease(&context) => {}
    }
}

async fn maintain_lease(context: &Context) {
    let mut registers = context.log.store().watch_registers();
    let mut lease = registers.borrow().lease;
    // A lease that could not be released because another node held it by then.
    let mut rejected: Option<Lease> = None;
    loop {
        tokio::select! {
            changed = registers.wait_for(|now| now.lease != lease) => match changed {
                Ok(now) => lease = now.lease,
                Err(_) => return,
            },
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let state = *context.maintenance.state.lock();
        match state {
            DrainState::Draining => {}
            DrainState::Serving => {
                let Some(lease) = own_lease(context) else {
                    continue;
                };
                // A stop hook may have just acquired it.
                if context.node.stop_intent().state() != StopState::Serving {
                    continue;
                }
                if rejected == Some(lease) || !context.health.is_ready(&context.node.status()) {
                    continue;
                }
                match context
                    .node
                    .release_lease(&lease, Instant::now() + REQUEST_TIMEOUT)
                    .await
                {
                    Ok(true) => {
                        tracing::info!("this node is ready and has released the maintenance lease")
                    }
                    Ok(false) => rejected = Some(lease),
                    Err(error) => {
                        tracing::warn!(%error, "cannot release the maintenance lease; retrying")
                    }
                }
            }
            DrainState::Drained {
                priority,
                lease_seconds,
                renew_at,
            } => {
                if renew_at.is_some_and(|renew_at| Instant::now() >= renew_at) {
                    renew(context, priority, lease_seconds).await;
                }
                if context.node.status().role == Role::Leader
                    && let Err(error) = context
                        .node
                        .hand_leadership_over(Instant::now() + REQUEST_TIMEOUT)
                        .await
                {
                    tracing::warn!(%error, "this node is drained but is still the leader");
                }
            }
        }
    }
}

async fn renew(context: &Context, priority: i32, lease_seconds: u32) {
    let wait = match context
        .node
        .renew_lease(lease_seconds, Instant::now() + REQUEST_TIMEOUT)
        .await
    {
        Ok(true) => lease_duration(lease_seconds) / 3,
        Ok(false) => {
            tracing::warn!("this node is drained, but another node holds the maintenance lease");
            REQUEST_TIMEOUT
        }
        Err(error) => {
            tracing::warn!(%error, "cannot renew the maintenance lease; retrying");
            REQUEST_TIMEOUT
        }
    };
    let mut state = context.maintenance.state.lock();
    // If the node was resumed meanwhile, `keep` releases the lease.
    if matches!(*state, DrainState::Drained { .. }) {
        *state = DrainState::Drained {
            priority,
            lease_seconds,
            renew_at: Some(Instant::now() + wait),
        };
    }
}

/// Returns the lease, if this node has it.
pub(crate) fn own_lease(context: &Context) -> Option<Lease> {
    let node = context.node.status().node;
    context.node.held_lease().filter(|lease| lease.node == node)
}

/// Returns the time at which a lease that was just acquired has to be renewed.
fn first_renewal(lease_seconds: u32) -> Instant {
    Instant::now() + lease_duration(lease_seconds) / 3
}

fn lease_duration(seconds: u32) -> Duration {
    Duration::from_secs(u64::from(seconds))
}

/// Returns the reason why this node has nothing to drain, if there is one.
fn nothing_to_drain(status: &Status) -> Option<&'static str> {
    match status.phase {
        Phase::Removed => Some("this node was removed from its cluster"),
        Phase::Waiting | Phase::Bootstrapping => Some("this node has not joined a cluster yet"),
        Phase::Outdated => Some("this node is outdated and no longer participates in its cluster"),
        Phase::ShuttingDown | Phase::Stopped => Some("this node is stopping"),
        Phase::Recovering | Phase::Ready => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Time is simulated here. Without a time limit, the drain would never end.
    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_does_not_block_a_drain() {
        let (steps, mut reported) = mpsc::channel(1);
        let reporter = ProgressReporter::new(steps);
        for step in ["one", "two", "three"] {
            reporter.report(Step::Waiting, step).await;
        }
        assert!(!reporter.is_gone(), "it may come back");
        // Steps that did not fit are lost. The next one is received.
        assert_eq!(reported.recv().await.expect("told").text, "one");
        reporter.report(Step::Drained, "four").await;
        assert_eq!(reported.recv().await.expect("told").text, "four");
    }
}

//! Drains for a node that is about to go away: a stop hook, a forced drain and a removal.
//!
//! An ordinary drain may fail, and its caller then leaves the node running. A stop hook has no such
//! choice: the process is terminated when the hook returns, whatever its result. So [`stop`] returns
//! only when the node may stop ([`StopDecision`]). Until then the node serves as a full voter, and
//! the hook does not hold the turn, so that an operator can [`force`] the drain.
//!
//! Clients leave in an order that also suits those behind a load balancer:
//!
//! 1. The node serves everything until the delay has passed and the balancer no longer routes to it.
//! 2. Client connections receive a GOAWAY. Calls in flight complete, and new ones use a new
//!    connection, which the balancer routes to another node.
//! 3. Long calls end and leadership moves, as in an ordinary drain.

use std::time::{Duration, Instant};

use annals_proto::annals::v1::drain_progress::Step;
use annals_raft::{AdminError, LeaseCondition, StopDecision, StopState, StopSurvey};
use tokio::sync::watch;

use super::{
    NotDrained, ProgressReporter, REQUEST_TIMEOUT, RETRY_INTERVAL, WaitLimits, finish,
    first_renewal, hand_over, move_clients, nothing_to_drain,
};
use crate::context::Context;

/// The interval at which a waiting hook repeats its reason, in the log and to its client.
const REMINDER_INTERVAL: Duration = Duration::from_secs(15);

/// When all voters stop, each stays this long after its hook started, so that the others see that
/// it is being stopped and do not take it for a node that has crashed.
const ANNOUNCEMENT: Duration = Duration::from_secs(2);

/// The time that clients have to act on a GOAWAY before their long calls end.
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// The timeout of the leadership transfer. The shutdown tries again.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a drain no longer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clearance {
    Lease,
    Forced,
    Removal,
    NotAVoter,
    OnlyVoter,
    OutsideQuorum,
    AllStopping,
}

impl Clearance {
    fn text(self) -> &'static str {
        match self {
            Clearance::Lease => "acquired the maintenance lease",
            Clearance::Forced => {
                "proceeding without the lease: a forced drain or another hook has released this node"
            }
            Clearance::Removal => "proceeding without the lease: this node is being removed",
            Clearance::NotAVoter => "proceeding without the lease: this node is not a voter",
            Clearance::OnlyVoter => "proceeding without the lease: there is no other voter",
            Clearance::OutsideQuorum => {
                "proceeding without the lease: this node is cut off, and the others have a quorum"
            }
            Clearance::AllStopping => {
                "proceeding without the lease: every other voter is being stopped or cannot be reached"
            }
        }
    }
}

/// Drains this node for a stop hook. Waits without a time limit.
///
/// # Errors
/// [`NotDrained`]: the client disconnected.
pub(crate) async fn stop(
    context: &Context,
    limits: WaitLimits,
    reporter: &ProgressReporter,
) -> Result<(), NotDrained> {
    if report_nothing_to_drain(context, reporter).await {
        return Ok(());
    }
    let started = Instant::now();
    let intent = context.node.stop_intent();
    let hook = intent.begin(StopState::Stopping);

    // Wait until the node may stop. A drained node waits too: a voter may have failed since.
    let (decisions, latest) =
        watch::channel(StopDecision::Wait("no voter has responded yet".into()));
    let clearance = tokio::select! {
        biased;
        () = reporter.steps.closed() => {
            tracing::info!("drain: the stop hook has disconnected; this node continues to serve");
            return Err(NotDrained("the client disconnected".into()));
        }
        () = context.stopping.cancelled() => {
            reporter.report(Step::NotAMember, "there is nothing to drain: this node is stopping").await;
            return Ok(());
        }
        () = intent.released() => Clearance::Forced,
        clearance = survey_voters(context, decisions) => clearance,
        clearance = acquire_lease(context, limits, latest, reporter) => clearance,
    };
    hook.clear();
    report_clearance(clearance, reporter).await;

    // Send clients elsewhere, if there is another node for them.
    match clearance {
        Clearance::OnlyVoter => {}
        Clearance::AllStopping => tokio::time::sleep_until((started + ANNOUNCEMENT).into()).await,
        Clearance::Forced => reconnect_clients(context).await,
        Clearance::Lease | Clearance::Removal | Clearance::NotAVoter | Clearance::OutsideQuorum => {
            tokio::time::sleep_until((started + limits.delay).into()).await;
            reconnect_clients(context).await;
        }
    }
    complete(context, limits, clearance, reporter).await;

    // Other nodes must not rely on this one after the hook has exited, unless the hook was killed.
    if !reporter.is_gone() {
        hook.finish();
    }
    Ok(())
}

/// Drains this node immediately, and releases any waiting stop hook.
pub(crate) async fn force(context: &Context, limits: WaitLimits, reporter: &ProgressReporter) {
    if report_nothing_to_drain(context, reporter).await {
        return;
    }
    tracing::warn!("drain: forced by an operator; stopping this node may cost the quorum");
    context.node.stop_intent().release();
    report_clearance(Clearance::Forced, reporter).await;
    complete(context, limits, Clearance::Forced, reporter).await;
}

/// Drains a node that is about to be removed. It needs no lease, because the leader checks the
/// quorum when it removes the node.
///
/// # Errors
/// [`NotDrained`]: the node serves as before.
pub(crate) async fn before_removal(
    context: &Context,
    limits: WaitLimits,
    reporter: &ProgressReporter,
) -> Result<(), NotDrained> {
    if report_nothing_to_drain(context, reporter).await {
        return Ok(());
    }
    let turn = tokio::time::timeout_at(limits.until.into(), context.maintenance.turn.lock()).await;
    let Ok(_turn) = turn else {
        return Err(NotDrained("another drain is in progress".into()));
    };
    report_clearance(Clearance::Removal, reporter).await;

    // Only its readiness probe tells a load balancer that this node is leaving.
    context.health.set_withdrawn(true);
    let is_abandoned = tokio::select! {
        () = tokio::time::sleep(limits.delay) => false,
        () = reporter.steps.closed() => true,
        () = context.node.stop_intent().cleared() => false,
        () = context.stopping.cancelled() => false,
    };
    if !is_abandoned {
        reconnect_clients(context).await;
        complete_in_turn(context, limits, Clearance::Removal, reporter).await;
    }
    context.health.set_withdrawn(false);
    if is_abandoned {
        return Err(NotDrained("the client disconnected".into()));
    }
    Ok(())
}

/// Returns true, after reporting it, if this node is not an active member.
async fn report_nothing_to_drain(context: &Context, reporter: &ProgressReporter) -> bool {
    let Some(why) = nothing_to_drain(&context.node.status()) else {
        return false;
    };
    let text = format!("there is nothing to drain: {why}");
    reporter.report(Step::NotAMember, text).await;
    true
}

async fn report_clearance(clearance: Clearance, reporter: &ProgressReporter) {
    let step = if clearance == Clearance::Lease {
        Step::LeaseHeld
    } else {
        Step::LeaseSkipped
    };
    reporter.report(step, clearance.text()).await;
}

/// Surveys the voters until the node may stop without the lease, and publishes all other decisions.
async fn survey_voters(context: &Context, decisions: watch::Sender<StopDecision>) -> Clearance {
    let mut survey = StopSurvey::default();
    loop {
        match survey.decide(&context.node).await {
            StopDecision::NotAVoter => return Clearance::NotAVoter,
            StopDecision::OnlyVoter => return Clearance::OnlyVoter,
            StopDecision::AllStopping => return Clearance::AllStopping,
            StopDecision::OutsideQuorum => return Clearance::OutsideQuorum,
            decision @ (StopDecision::RequestLease | StopDecision::Wait(_)) => {
                decisions.send_replace(decision);
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Requests the lease whenever the latest survey allows it, and reports what the hook waits for.
async fn acquire_lease(
    context: &Context,
    limits: WaitLimits,
    latest: watch::Receiver<StopDecision>,
    reporter: &ProgressReporter,
) -> Clearance {
    // The delay comes first, so that the leader's check is fresh when the node stops. Meanwhile,
    // the hooks of a cluster that is being stopped find each other.
    let delay_end = Instant::now() + limits.delay;
    while Instant::now() + REMINDER_INTERVAL < delay_end {
        tokio::time::sleep(REMINDER_INTERVAL).await;
        let text = "waiting for load balancers to stop routing to this node";
        reporter.report(Step::Waiting, text).await;
    }
    tokio::time::sleep_until(delay_end.into()).await;

    let mut reported = String::new();
    let mut reported_at = Instant::now();
    loop {
        let decision = latest.borrow().clone();
        let why = if let StopDecision::Wait(why) = decision {
            why
        } else {
            let condition = if Instant::now() < limits.until {
                LeaseCondition::AllVotersHealthy
            } else {
                LeaseCondition::QuorumRemains
            };
            let deadline = Instant::now() + REQUEST_TIMEOUT;
            let acquired = context
                .node
                .acquire_lease(limits.lease_seconds, condition, deadline)
                .await;
            match acquired {
                Ok(()) => return Clearance::Lease,
                Err(AdminError::NotFound(_)) => return Clearance::NotAVoter,
                Err(error) => error.to_string(),
            }
        };

        // The output of a hook is often not visible, so the log has to explain the wait.
        let next_attempt_ends = reported_at.elapsed() + RETRY_INTERVAL + REQUEST_TIMEOUT;
        if why != reported || next_attempt_ends >= REMINDER_INTERVAL {
            let text = format!(
                "waiting to stop: {why}. This node continues to serve. To stop it anyway, run \
                 `annals node drain --local --force` on it"
            );
            reporter.report(Step::Waiting, text).await;
            reported = why;
            reported_at = Instant::now();
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Makes clients open new connections, without failing their calls.
async fn reconnect_clients(context: &Context) {
    context.leaving.close_connections();
    tokio::time::sleep(RECONNECT_PAUSE).await;
}

/// Takes the turn and runs the remaining steps of a drain. An ordinary drain that is waiting gives
/// up its turn, because the node is cleared.
async fn complete(
    context: &Context,
    limits: WaitLimits,
    clearance: Clearance,
    reporter: &ProgressReporter,
) {
    let turn = tokio::time::timeout(REMINDER_INTERVAL, context.maintenance.turn.lock()).await;
    match turn {
        Ok(_turn) => complete_in_turn(context, limits, clearance, reporter).await,
        // That drain has already moved the clients, and is trying to transfer leadership.
        Err(_) => finish(context, reporter).await,
    }
}

async fn complete_in_turn(
    context: &Context,
    limits: WaitLimits,
    clearance: Clearance,
    reporter: &ProgressReporter,
) {
    let renew_at = match clearance {
        Clearance::Lease => Some(first_renewal(limits.lease_seconds)),
        // Take the lease as soon as it is free, so that other drains wait for this node.
        Clearance::Forced => Some(Instant::now()),
        Clearance::Removal
        | Clearance::NotAVoter
        | Clearance::OnlyVoter
        | Clearance::OutsideQuorum
        | Clearance::AllStopping => None,
    };
    if !context.maintenance.is_drained() {
        move_clients(context, limits.lease_seconds, renew_at, reporter).await;
    }

    // A failed transfer costs an election, which is no reason to keep the node.
    if clearance != Clearance::AllStopping {
        let deadline = Instant::now() + HAND_OVER_TIMEOUT;
        if hand_over(context, deadline, reporter).await.is_err() {
            tracing::warn!("drain: no other voter has taken over the leadership");
        }
    }
    finish(context, reporter).await;
}

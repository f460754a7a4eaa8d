//! Routes an append or a linearizable read to the current leader.
//!
//! The retry loops are written against the [`Router`] trait, so that the simulation runs the same
//! code. They use tokio's clock, which the simulation controls.

use std::time::Duration;

use annals_core::access::Denied;
use annals_core::{Command, Outcome, Proposal};
use bytes::Bytes;
use tokio::time::Instant;

use crate::error::{AppendError, BarrierError};
use crate::node::Node;
use crate::request::deadline::{WaitLimits, is_confirmed_leader};
use crate::request::pipeline::{Ticket, Turn};
use crate::request::read_index::ReadIndex;
use crate::status::{Phase, Role};
use crate::types::NodeInfo;

/// The delay before a command or read is retried when there is no leader.
const RETRY: Duration = Duration::from_millis(25);

/// Which node may execute an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The leader. A follower forwards the command to it.
    Forward,
    /// Only this node. If it is not the leader, the result is [`AppendError::NotLeader`]. A node
    /// that is transferring leadership responds once its successor leads.
    LeaderOnly,
}

impl Node {
    /// Commits a command of the cluster itself: replicates it to a quorum and applies it on the leader.
    /// An `Ok` outcome is final, and may itself be a rejection.
    ///
    /// Dropping the future does not withdraw a command that was proposed.
    ///
    /// # Errors
    /// [`AppendError`]: after any error but `Unknown`, the command was definitely not applied.
    pub async fn append(
        &self,
        command: Command,
        route: Route,
        limits: impl Into<WaitLimits>,
    ) -> Result<Outcome, AppendError> {
        self.append_in_order(&Proposal::of_node(command), route, limits.into(), None)
            .await
    }

    /// As [`Node::append`], for any principal. With a ticket, the command is not applied after a later
    /// command of the ticket's [`crate::Pipeline`], unless the result is [`AppendError::Unknown`].
    ///
    /// After [`Denied::Account`] the same ticket may be used again, for the command with the new
    /// account. After any other result it must be dropped.
    ///
    /// # Errors
    /// As [`Node::append`].
    pub async fn append_in_order(
        &self,
        proposal: &Proposal,
        route: Route,
        limits: WaitLimits,
        ticket: Option<&Ticket>,
    ) -> Result<Outcome, AppendError> {
        let proof = Some(proposal.principal.proof);
        append(
            self,
            || proposal.encode(),
            route,
            limits,
            Turn::new(ticket, proof),
        )
        .await
    }

    /// Proposes an encoded command that another node has forwarded. The ticket keeps the order in
    /// which that node's commands arrived, also while some of them wait for memory.
    pub(crate) async fn append_as_leader(
        &self,
        command: Bytes,
        deadline: std::time::Instant,
        ticket: Ticket,
    ) -> Result<Outcome, AppendError> {
        let turn = Turn::new(Some(&ticket), None);
        // All of these commands take the same path: this node's own queue.
        turn.wait(|| None::<(u64, ())>, deadline.into()).await?;
        let Some(running) = self.running() else {
            return Err(AppendError::NotLeader { leader: None });
        };
        running
            .append(
                command,
                turn,
                deadline,
                tokio::time::sleep_until(deadline.into()),
            )
            .await
    }

    /// Waits until [`Node::store`] shows everything that any node acknowledged before this call.
    /// Works on followers too.
    ///
    /// # Errors
    /// [`BarrierError`]: the store must not be read as linearizable.
    pub async fn read_barrier(&self, deadline: std::time::Instant) -> Result<(), BarrierError> {
        read_barrier(self, deadline.into()).await
    }
}

/// The parts of a node that routing needs.
pub(crate) trait Router: Sync {
    /// The id of this node. `None` while it is not an active member of a cluster.
    fn own_id(&self) -> Option<u64>;

    /// The id and membership data of the known leader.
    fn leader(&self) -> Option<(u64, NodeInfo)>;

    /// True if this node is the leader, but no quorum has confirmed that recently.
    fn lacks_quorum(&self) -> bool;

    /// True if the node no longer accepts requests.
    fn is_stopping(&self) -> bool;

    /// Returns when the node stops.
    fn stopped(&self) -> impl Future<Output = ()> + Send;

    /// Completes when the caller should stop waiting for a command sent to `leader`: at the
    /// deadline or, after `leader_by`, as soon as that node no longer seems to lead.
    fn given_up(
        &self,
        leader: u64,
        leader_by: Instant,
        deadline: Instant,
    ) -> impl Future<Output = ()> + Send;

    /// Proposes a command on this node, the leader. Calls [`Turn::queued`] once no later command
    /// can overtake it.
    fn propose(
        &self,
        command: Bytes,
        turn: Turn<'_>,
        deadline: Instant,
        given_up: impl Future<Output = ()> + Send,
    ) -> impl Future<Output = Result<Outcome, AppendError>> + Send;

    /// Forwards a command to another node, the leader. Calls [`Turn::queued`] likewise.
    fn forward(
        &self,
        leader: u64,
        node: &NodeInfo,
        command: Bytes,
        turn: Turn<'_>,
        deadline: Instant,
        given_up: impl Future<Output = ()> + Send,
    ) -> impl Future<Output = Result<Outcome, AppendError>> + Send;

    /// The source of read indexes. `None` while this node is not an active member of a cluster.
    fn reads(&self) -> Option<&ReadIndex>;

    /// Waits until this node has applied this many entries.
    fn wait_applied(
        &self,
        entries: u64,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), BarrierError>> + Send;
}

/// Commits a command through the current leader. See [`Node::append`].
///
/// `encode` is called for each attempt. Keeping its result for a retry would hold another copy of a
/// large command until the commit.
pub(crate) async fn append<R: Router>(
    router: &R,
    encode: impl Fn() -> Bytes,
    route: Route,
    limits: WaitLimits,
    turn: Turn<'_>,
) -> Result<Outcome, AppendError> {
    let WaitLimits {
        outcome: deadline,
        leader: leaderless_max,
    } = limits;
    let deadline = Instant::from_std(deadline);
    // The deadline for finding a leader, and for waiting on one that seems lost.
    let mut leader_by = Instant::now() + leaderless_max;
    let mut tried_before = false;
    // True once this node has rejected the command because it is transferring leadership.
    let mut hands_over = false;
    loop {
        if router.is_stopping() {
            return Err(AppendError::ShuttingDown);
        }
        let leader = turn.wait(|| router.leader(), deadline).await?;
        // The commands of a pipeline share one search for a leader. Time spent waiting for a turn
        // does not count, and a long queue does not repeat a failed search for each command.
        if let Some(search_started) = turn.search_started() {
            leader_by = leader_by.max(search_started + leaderless_max);
        }

        // Make one attempt. It either returns, or yields an error that allows a retry.
        let error = match (router.own_id(), leader) {
            (None, _) => AppendError::NotReady("it is not an active member of a cluster".into()),
            // It would be rejected again. If that rejection came after the deadline, the outcome would be unknown.
            (Some(_), Some(_)) if tried_before && router.lacks_quorum() => {
                AppendError::NotLeader { leader: None }
            }
            (Some(own), Some((id, node))) if id == own || route == Route::Forward => {
                let given_up = router.given_up(id, leader_by, deadline);
                let result = if id == own {
                    router.propose(encode(), turn, deadline, given_up).await
                } else {
                    router
                        .forward(id, &node, encode(), turn, deadline, given_up)
                        .await
                };
                match result {
                    // The successor has not won yet. A client redirected to it now would be sent
                    // back.
                    Err(AppendError::NotLeader { leader: Some(_) })
                        if route == Route::LeaderOnly =>
                    {
                        hands_over = true;
                        AppendError::NotLeader { leader: None }
                    }
                    Err(error @ AppendError::NotLeader { .. }) => error,
                    // The time was spent on finding a leader, not in the queue.
                    Err(AppendError::Overloaded) if tried_before => {
                        AppendError::NotLeader { leader: None }
                    }
                    result => {
                        if was_rejected(&result) {
                            turn.rejected();
                        }
                        return result;
                    }
                }
            }
            (Some(_), None) if route == Route::Forward => {
                AppendError::NotReady("no leader is known".into())
            }
            (Some(_), leader) => AppendError::NotLeader {
                leader: leader.map(|(id, node)| (id, node.address)),
            },
        };
        turn.rejected();

        // `LeaderOnly` is retried only until this node can name its successor.
        let awaits_successor =
            hands_over && matches!(error, AppendError::NotLeader { leader: None });
        if route == Route::LeaderOnly && !awaits_successor {
            return Err(error);
        }
        // The command was definitely not applied, so a retry is safe.
        let now = Instant::now();
        if let Some(search_started) = turn.search_started() {
            leader_by = leader_by.max(search_started + leaderless_max);
        } else if !tried_before && now >= leader_by {
            // The leader was lost after a long wait, so the search starts only now.
            leader_by = now + leaderless_max;
        }
        if now + RETRY >= deadline.min(leader_by) {
            return Err(match error {
                AppendError::NotLeader { .. } => {
                    AppendError::NotReady("no leader could accept it".into())
                }
                other => other,
            });
        }
        tried_before = true;
        tokio::select! {
            () = tokio::time::sleep(RETRY) => {}
            () = router.stopped() => {}
        }
    }
}

/// Returns true if the command was definitely not decided, so that a retry would be its first
/// attempt as far as the log is concerned.
fn was_rejected(result: &Result<Outcome, AppendError>) -> bool {
    match result {
        Ok(outcome) => matches!(outcome, Outcome::Denied(Denied::Account { .. })),
        Err(error) => !matches!(error, AppendError::Unknown(_)),
    }
}

/// On return, this node has applied everything that was acknowledged by any node before the
/// call. See [`Node::read_barrier`].
pub(crate) async fn read_barrier<R: Router>(
    router: &R,
    deadline: Instant,
) -> Result<(), BarrierError> {
    loop {
        let Some(reads) = router.reads() else {
            return Err(BarrierError::NoLeader);
        };
        match tokio::time::timeout_at(deadline, reads.get()).await {
            Ok(Ok(applied)) => return router.wait_applied(applied, deadline).await,
            Ok(Err(error @ BarrierError::ShuttingDown)) => return Err(error),
            Ok(Err(
                BarrierError::NoLeader | BarrierError::NotLeader { .. } | BarrierError::TimedOut,
            )) => {}
            Err(_) => return Err(BarrierError::TimedOut),
        }
        if Instant::now() + RETRY >= deadline {
            return Err(BarrierError::NoLeader);
        }
        tokio::select! {
            () = tokio::time::sleep(RETRY) => {}
            () = router.stopped() => return Err(BarrierError::ShuttingDown),
        }
    }
}

impl Router for Node {
    fn own_id(&self) -> Option<u64> {
        self.running().map(|running| running.identity.node)
    }

    fn leader(&self) -> Option<(u64, NodeInfo)> {
        self.known_leader()
    }

    fn lacks_quorum(&self) -> bool {
        let status = self.status();
        status.role == Role::Leader && !is_confirmed_leader(&status, self.config().election_max)
    }

    fn is_stopping(&self) -> bool {
        self.inner.stopping.is_cancelled() || *self.inner.phase.borrow() == Phase::ShuttingDown
    }

    async fn stopped(&self) {
        self.inner.stopping.cancelled().await;
    }

    async fn given_up(&self, leader: u64, leader_by: Instant, deadline: Instant) {
        tokio::time::sleep_until(leader_by.min(deadline)).await;
        let mut status = self.watch_status();
        let lost = status.wait_for(|status| match &status.leader {
            Some((id, _)) if *id == leader => {
                status.node == leader && !is_confirmed_leader(status, self.config().election_max)
            }
            Some(_) | None => true,
        });
        tokio::select! {
            _ = lost => {}
            () = tokio::time::sleep_until(deadline) => {}
        }
    }

    async fn propose(
        &self,
        command: Bytes,
        turn: Turn<'_>,
        deadline: Instant,
        given_up: impl Future<Output = ()> + Send,
    ) -> Result<Outcome, AppendError> {
        let Some(running) = self.running() else {
            return Err(AppendError::NotLeader { leader: None });
        };
        running
            .append(command, turn, deadline.into_std(), given_up)
            .await
    }

    async fn forward(
        &self,
        leader: u64,
        node: &NodeInfo,
        command: Bytes,
        turn: Turn<'_>,
        deadline: Instant,
        given_up: impl Future<Output = ()> + Send,
    ) -> Result<Outcome, AppendError> {
        let Some(running) = self.running() else {
            return Err(AppendError::NotLeader { leader: None });
        };
        let link = self.inner.forwarder.link(running.identity, leader, node);
        self.inner
            .forwarder
            .forward(link, command, turn, deadline.into_std(), given_up)
            .await
    }

    fn reads(&self) -> Option<&ReadIndex> {
        self.running().map(|running| &running.reads)
    }

    async fn wait_applied(&self, entries: u64, deadline: Instant) -> Result<(), BarrierError> {
        let Some(running) = self.running() else {
            return Err(BarrierError::NoLeader);
        };
        let mut applied = running.applied.clone();
        tokio::select! {
            reached = applied.wait_for(|now| *now >= entries) => reached.map(|_| ()).map_err(|_| BarrierError::ShuttingDown),
            () = tokio::time::sleep_until(deadline) => Err(BarrierError::TimedOut),
            () = self.stopped() => Err(BarrierError::ShuttingDown),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader without a quorum, which takes some time to reject a command.
    struct CutOff {
        rejects_after: Duration,
    }

    impl Router for CutOff {
        fn own_id(&self) -> Option<u64> {
            Some(1)
        }

        fn leader(&self) -> Option<(u64, NodeInfo)> {
            Some((1, NodeInfo::default()))
        }

        fn lacks_quorum(&self) -> bool {
            true
        }

        fn is_stopping(&self) -> bool {
            false
        }

        async fn stopped(&self) {
            std::future::pending().await
        }

        async fn given_up(&self, _: u64, _: Instant, deadline: Instant) {
            tokio::time::sleep_until(deadline).await;
        }

        async fn propose(
            &self,
            command: Bytes,
            _: Turn<'_>,
            _: Instant,
            given_up: impl Future<Output = ()> + Send,
        ) -> Result<Outcome, AppendError> {
            drop(command);
            tokio::select! {
                () = tokio::time::sleep(self.rejects_after) => Err(AppendError::NotLeader { leader: None }),
                () = given_up => Err(AppendError::Unknown("it was not committed in time".into())),
            }
        }

        async fn forward(
            &self,
            _: u64,
            _: &NodeInfo,
            _: Bytes,
            _: Turn<'_>,
            _: Instant,
            _: impl Future<Output = ()> + Send,
        ) -> Result<Outcome, AppendError> {
            unreachable!("it leads")
        }

        fn reads(&self) -> Option<&ReadIndex> {
            None
        }

        async fn wait_applied(&self, _: u64, _: Instant) -> Result<(), BarrierError> {
            unreachable!("nothing is read")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_without_a_quorum_rejects_wherever_the_deadline_falls() {
        let leader = CutOff {
            rejects_after: Duration::from_millis(10),
        };
        for millis in 100..200 {
            let limits = Duration::from_millis(millis);
            let limits = WaitLimits {
                outcome: (Instant::now() + limits).into_std(),
                leader: limits,
            };
            let result = append(&leader, Bytes::new, Route::Forward, limits, Turn::ANY_TIME).await;
            assert!(
                matches!(result, Err(AppendError::NotReady(_))),
                "after {millis} ms: {result:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_encoded_command_is_kept_while_it_is_committed() {
        let leader = CutOff {
            rejects_after: Duration::from_secs(1),
        };
        let encoded = Bytes::from(vec![0; 100]);
        let patience = WaitLimits::from((Instant::now() + Duration::from_secs(5)).into_std());
        let mut appending = Box::pin(append(
            &leader,
            || encoded.clone(),
            Route::Forward,
            patience,
            Turn::ANY_TIME,
        ));

        assert!(futures::FutureExt::now_or_never(&mut appending).is_none());
        assert!(encoded.is_unique());
    }
}

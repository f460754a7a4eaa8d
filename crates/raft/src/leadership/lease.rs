//! The leader's part of the maintenance lease: it decides whether a node may be restarted.
//!
//! The state machine ensures that only one node at a time holds the lease ([`annals_core::lease`]),
//! but it cannot know the current health of the voters. Only the leader knows that, so it checks
//! before it proposes:
//!
//! - all voters other than the one to be restarted respond and have nearly all of the log, so that
//!   a quorum remains however long the restart takes. On request, it suffices that a quorum of
//!   them does ([`LeaseCondition`]);
//! - no membership change is in progress.
//!
//! The check is not a guarantee: a voter may fail right afterwards. The lease only keeps *planned*
//! restarts from overlapping.

use std::time::{Duration, Instant};

use annals_core::lease::{Acquire, Answer};
use annals_core::{Command, Housekeeping, Lease, Proposal};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;
use uuid::Uuid;

use crate::error::{AdminError, AppendError};
use crate::membership::admin::{Actor, AdminRequest, is_committed, is_joint};
use crate::node::Node;
use crate::node::routing::Route;
use crate::request::proposer::CommandKind;
use crate::status::{Role, Status};
use crate::types::TypeConfig;

/// The most entries by which a voter may lag while another one is restarted.
const LAG: u64 = 1_000;

/// What the leader requires of the other voters before it grants the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseCondition {
    /// All of them respond and have caught up.
    AllVotersHealthy,
    /// Those that respond and have caught up are a quorum of all voters. The lease is still
    /// exclusive, so two nodes never use the same margin.
    QuorumRemains,
}

/// A voter as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Voter {
    id: u64,
    /// True if it has responded recently.
    present: bool,
    /// The number of entries that it is not known to have.
    lag: u64,
}

/// Returns the reason why `node` must not be restarted now, if there is one.
fn restart_blocker(node: u64, voters: &[Voter], condition: LeaseCondition) -> Option<String> {
    let others = voters.iter().filter(|voter| voter.id != node);
    let healthy = others
        .clone()
        .filter(|voter| voter.present && voter.lag <= LAG)
        .count();
    if condition == LeaseCondition::QuorumRemains && healthy * 2 > voters.len() {
        return None;
    }
    for voter in others {
        let Voter { id, present, lag } = *voter;
        if !present {
            return Some(format!(
                "node {id}, a voter, is not responding: restarting node {node} too would \
                 endanger the quorum"
            ));
        }
        if lag > LAG {
            return Some(format!(
                "node {id}, a voter, is {lag} entries behind: it has to catch up first"
            ));
        }
    }
    None
}

impl<M: RaftStateMachine<TypeConfig>> Actor<M> {
    /// Grants or renews the lease.
    ///
    /// # Errors
    /// [`AdminError::Rejected`]: another node holds the lease, or a restart is unsafe now.
    pub(crate) async fn acquire_lease(
        &self,
        request: Acquire,
        condition: LeaseCondition,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        // The node must be a member, and the membership must be stable.
        let metrics = self.raft.metrics().borrow_watched().clone();
        let members: Vec<u64> = metrics
            .membership_config
            .nodes()
            .map(|(id, _)| *id)
            .collect();
        if !members.contains(&request.node) {
            return Err(AdminError::NotFound(format!(
                "node {} is not a member of this cluster",
                request.node
            )));
        }
        if is_joint(&metrics) || !is_committed(&metrics) {
            return Err(AdminError::Rejected(
                "a membership change is in progress".into(),
            ));
        }

        // The other voters must be able to keep the quorum without it.
        let last = metrics.last_log_index.unwrap_or(0);
        let voters: Vec<Voter> = metrics
            .membership_config
            .voter_ids()
            .map(|id| {
                let own = id == self.identity.node;
                let matched = metrics
                    .replication
                    .as_ref()
                    .and_then(|all| all.get(&id))
                    .and_then(Option::as_ref);
                let lag = matched.map_or(last, |matched| last.saturating_sub(matched.index()));
                Voter {
                    id,
                    present: self.is_present(&metrics, id),
                    lag: if own { 0 } else { lag },
                }
            })
            .collect();
        if let Some(why) = restart_blocker(request.node, &voters, condition) {
            return Err(AdminError::Rejected(why));
        }

        // The state machine grants the lease unless another node holds it.
        let acquire = Command::Housekeeping(Housekeeping::AcquireLease(request));
        let mut outcome = self.commit_lease_command(&acquire, deadline).await?;

        // A removed node cannot release its lease, so release it on that node's behalf.
        if !outcome.carried_out
            && let Some(Lease { node, boot, .. }) = outcome.lease
            && !members.contains(&node)
        {
            let release = Command::Housekeeping(Housekeeping::ReleaseLease { node, boot });
            self.commit_lease_command(&release, deadline).await?;
            outcome = self.commit_lease_command(&acquire, deadline).await?;
        }

        if !outcome.carried_out
            && let Some(lease) = outcome.lease
        {
            return Err(AdminError::Rejected(format!(
                "node {} has the maintenance lease",
                lease.node
            )));
        }
        Ok(request.node)
    }

    async fn commit_lease_command(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Answer, AdminError> {
        match self
            .proposer
            .append(
                Proposal::of_node(command.clone()).encode(),
                CommandKind::Housekeeping,
                deadline,
            )
            .await
        {
            Ok(outcome) => outcome
                .into_lease()
                .map_err(|error| AdminError::Unknown(error.to_string())),
            Err(AppendError::NotLeader { .. }) => Err(AdminError::NoLeader),
            Err(error) => Err(AdminError::Unknown(error.to_string())),
        }
    }
}

impl Node {
    /// The id of this node's current boot. `None` before the node has an identity.
    pub fn boot(&self) -> Option<Uuid> {
        self.identity()?.lineage.newest().map(|boot| boot.name())
    }

    /// Acquires or renews the maintenance lease for this node. The lease lasts `seconds` by the
    /// leader's clock, or until it is released. Makes a single attempt.
    ///
    /// # Errors
    /// [`AdminError::Rejected`] names the holder, or the reason why a restart is unsafe now.
    /// [`AdminError::NotFound`] means that this node is not a member. After any other error this
    /// node may hold the lease anyway: retry, or release it.
    pub async fn acquire_lease(
        &self,
        seconds: u32,
        condition: LeaseCondition,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let (Some(identity), Some(boot)) = (self.identity(), self.boot()) else {
            return Err(AdminError::NotFound(
                "this node belongs to no cluster".into(),
            ));
        };
        let request = Acquire {
            node: identity.node,
            boot,
            seconds,
        };
        self.administer(AdminRequest::AcquireLease(request, condition), deadline)
            .await
            .map(|_| ())
    }

    /// Renews this node's lease without the leader's checks, because its maintenance has already
    /// started. Returns true if this node holds the lease.
    ///
    /// # Errors
    /// [`AppendError`].
    pub async fn renew_lease(&self, seconds: u32, deadline: Instant) -> Result<bool, AppendError> {
        let (Some(identity), Some(boot)) = (self.identity(), self.boot()) else {
            return Ok(false);
        };
        let command = Command::Housekeeping(Housekeeping::AcquireLease(Acquire {
            node: identity.node,
            boot,
            seconds,
        }));
        let outcome = self.append(command, Route::Forward, deadline).await?;
        Ok(outcome
            .into_lease()
            .map_err(|error| AppendError::Unknown(error.to_string()))?
            .carried_out)
    }

    /// Releases a lease of this node, even one from an earlier boot. Returns true if the node still
    /// held it.
    ///
    /// # Errors
    /// [`AppendError`]: the lease is still held, or it is unknown whether it was released.
    pub async fn release_lease(
        &self,
        lease: &Lease,
        deadline: Instant,
    ) -> Result<bool, AppendError> {
        let command = Command::Housekeeping(Housekeeping::ReleaseLease {
            node: lease.node,
            boot: lease.boot,
        });
        let outcome = self.append(command, Route::Forward, deadline).await?;
        Ok(outcome
            .into_lease()
            .map_err(|error| AppendError::Unknown(error.to_string()))?
            .carried_out)
    }

    /// The lease, if it has not expired by this node's time. Use it for display, not for
    /// decisions.
    pub fn held_lease(&self) -> Option<Lease> {
        self.store()
            .registers()
            .lease
            .filter(|lease| lease.is_held(self.store().now()))
    }

    /// If this node is the leader, transfers leadership to the best other voter and returns its id.
    ///
    /// # Errors
    /// [`AdminError`]: this node may still lead.
    pub async fn hand_leadership_over(&self, deadline: Instant) -> Result<Option<u64>, AdminError> {
        let status = self.status();
        if status.role != Role::Leader {
            return Ok(None);
        }
        let Some(to) = successor(&status) else {
            return Ok(None);
        };
        // A transfer is a single message that may be lost. Time out early so that the caller can
        // retry.
        let attempt_deadline = deadline.min(Instant::now() + Duration::from_secs(5));
        let has_stepped_down = self.step_down(to, attempt_deadline).await?;
        Ok(has_stepped_down.then_some(to))
    }
}

/// Returns the reachable voter with the longest log, other than the node with this status.
fn successor(status: &Status) -> Option<u64> {
    let others = status
        .members
        .iter()
        .filter(|member| member.voter && member.reachable && member.id != status.node);
    others
        .max_by_key(|member| (member.matched, std::cmp::Reverse(member.id)))
        .map(|member| member.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Member, Phase};

    fn voter(id: u64) -> Voter {
        Voter {
            id,
            present: true,
            lag: 0,
        }
    }

    fn blocker(node: u64, voters: &[Voter]) -> Option<String> {
        restart_blocker(node, voters, LeaseCondition::AllVotersHealthy)
    }

    #[test]
    fn a_quorum_suffices_only_on_request_and_without_lagging_voters() {
        let allows =
            |voters: &[Voter]| restart_blocker(1, voters, LeaseCondition::QuorumRemains).is_none();
        let mut voters = [1, 2, 3, 4, 5].map(voter);
        voters[4].present = false;
        assert!(allows(&voters));
        assert!(blocker(1, &voters).is_some());
        assert!(!allows(&[voters[0], voters[1], voters[4]]), "of three");
        assert!(
            !allows(&[voters[0], voters[1], voters[2], voters[4]]),
            "of four"
        );

        voters[3].lag = LAG + 1;
        assert!(!allows(&voters));

        // The previous holder has not returned, and its lease has expired.
        voters[3].lag = 0;
        voters[3].present = false;
        assert!(!allows(&voters));
    }

    #[test]
    fn a_restart_waits_for_voters_that_are_gone_or_behind() {
        let away = |id| Voter {
            present: false,
            ..voter(id)
        };
        let lag = |id, lag| Voter { lag, ..voter(id) };
        assert_eq!(blocker(1, &[voter(1), voter(2), voter(3)]), None);
        assert_eq!(
            blocker(1, &[voter(1)]),
            None,
            "who is alone harms nobody else"
        );
        assert!(
            blocker(1, &[voter(1), away(2), voter(3)]).is_some_and(|why| why.contains("node 2"))
        );
        assert!(
            blocker(1, &[voter(1), voter(2), lag(3, LAG + 1)])
                .is_some_and(|why| why.contains("node 3"))
        );
        assert_eq!(blocker(1, &[voter(1), voter(2), lag(3, LAG)]), None);
        assert_eq!(
            blocker(3, &[voter(1), voter(2), away(3)]),
            None,
            "its own state does not matter"
        );
    }

    #[test]
    fn the_successor_is_the_reachable_voter_with_the_longest_log() {
        let member = |id, voter, matched, reachable| Member {
            id,
            voter,
            matched,
            reachable,
            ..Member::default()
        };
        let status = |members| Status {
            cluster: None,
            node: 1,
            incarnation: Uuid::nil(),
            phase: Phase::Ready,
            role: Role::Leader,
            term: 1,
            leader: None,
            members,
            last_log: 9,
            committed: 9,
            applied: 9,
            durable: 0,
            snapshot: 0,
            purged: 0,
            quorum_acked_ago: None,
            contact: crate::status::Contact::Current,
        };
        let own = member(1, true, Some(9), true);
        let of =
            |others: &[Member]| successor(&status([std::slice::from_ref(&own), others].concat()));
        assert_eq!(of(&[]), None);
        assert_eq!(
            of(&[
                member(2, true, Some(8), true),
                member(3, true, Some(9), true)
            ]),
            Some(3)
        );
        assert_eq!(
            of(&[
                member(2, true, Some(8), true),
                member(3, true, Some(9), false)
            ]),
            Some(2)
        );
        assert_eq!(
            of(&[member(2, false, Some(9), true)]),
            None,
            "a learner cannot lead"
        );
        assert_eq!(
            of(&[
                member(2, true, Some(9), true),
                member(3, true, Some(9), true)
            ]),
            Some(2)
        );
    }
}

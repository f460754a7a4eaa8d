//! The members of the cluster, as the protocol's clients expect them. gRPC gossip and `/gossip`
//! both use this, because they must agree.

use annals_core::Timestamp;
use annals_proto::event_store::client::gossip::member_info::VNodeState;
use annals_raft::{Contact, Member, Role, Status};
use annals_server_config::address::split;
use std::time::SystemTime;
use uuid::Uuid;

use crate::context::Context;

/// The number of entries that a learner may be behind while clients still read from it.
const CAUGHT_UP_ENTRIES: u64 = 1_000;

/// A member, as clients see it.
#[derive(Clone, Debug)]
pub struct GossipMember {
    /// True for the responding node.
    pub own: bool,
    /// The id by which clients tell members apart.
    pub instance: Uuid,
    /// The time that gossip reports for it.
    pub seen: Timestamp,
    /// Its role, as the protocol names it.
    pub state: VNodeState,
    /// False if clients should avoid it.
    pub alive: bool,
    /// The host of its address.
    pub host: String,
    /// The port of its address.
    pub port: u16,
}

/// Returns all members. A node without a cluster returns only itself, so that its clients learn
/// that it is not ready rather than nothing.
pub fn gossip(context: &Context) -> Vec<GossipMember> {
    let status = context.node.status();
    let seen = Timestamp::from(SystemTime::now());
    let draining = context.health.is_draining();
    if status.members.is_empty() {
        let (host, port) = split(&context.config.own_address());
        let state = if draining {
            VNodeState::ShuttingDown
        } else {
            VNodeState::Initializing
        };
        return vec![GossipMember {
            own: true,
            instance: status.incarnation,
            seen,
            state,
            alive: true,
            host,
            port,
        }];
    }
    let cluster = status.cluster.unwrap_or_else(Uuid::nil);
    let to_gossip = |member: &Member| {
        let (host, port) = split(&member.address);
        let alive = is_alive(&status, member);
        GossipMember {
            own: member.id == status.node,
            instance: instance(cluster, member.id),
            seen,
            state: state(&status, member, alive, draining),
            alive,
            host,
            port,
        }
    };
    status.members.iter().map(to_gossip).collect()
}

/// Returns the state of this node, as in `/info`.
pub fn own_state(context: &Context) -> VNodeState {
    let status = context.node.status();
    let draining = context.health.is_draining();
    match status
        .members
        .iter()
        .find(|member| member.id == status.node)
    {
        Some(member) => state(&status, member, true, draining),
        None if draining => VNodeState::ShuttingDown,
        None => VNodeState::Initializing,
    }
}

/// Returns true if a member is alive. Only the leader knows that of others. Elsewhere they count as
/// alive, because clients then simply try.
fn is_alive(status: &Status, member: &Member) -> bool {
    member.reachable || member.id == status.node || status.role != Role::Leader
}

fn state(status: &Status, member: &Member, alive: bool, draining: bool) -> VNodeState {
    let own = member.id == status.node;
    let leads = status
        .leader
        .as_ref()
        .is_some_and(|(leader, _)| *leader == member.id);
    if own && draining {
        VNodeState::ShuttingDown
    } else if !alive {
        // The Python client looks only at the state. It prefers other members to one with this
        // state.
        VNodeState::Unknown
    } else if own && status.contact == Contact::Lagging {
        VNodeState::CatchingUp
    } else if status.contact == Contact::Lost {
        VNodeState::Unknown
    } else if leads {
        VNodeState::Leader
    } else if member.voter {
        // Without a leader, there are no followers.
        if status.leader.is_some() {
            VNodeState::Follower
        } else {
            VNodeState::Unknown
        }
    } else if member
        .matched
        .is_some_and(|matched| matched + CAUGHT_UP_ENTRIES >= status.last_log)
    {
        VNodeState::ReadOnlyReplica
    } else {
        VNodeState::CatchingUp
    }
}

/// Returns an id for a member, the same on every node. Node ids are never reused in a cluster.
fn instance(cluster: Uuid, node: u64) -> Uuid {
    let (high, low) = cluster.as_u64_pair();
    Uuid::from_u64_pair(high, low ^ node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use annals_raft::Phase;

    fn member(id: u64, voter: bool, matched: Option<u64>, reachable: bool) -> Member {
        Member {
            id,
            address: format!("node-{id}:2113"),
            voter,
            matched,
            reachable,
            ..Member::default()
        }
    }

    fn status(node: u64, role: Role, leader: Option<u64>) -> Status {
        Status {
            cluster: Some(Uuid::from_u128(7)),
            node,
            incarnation: Uuid::from_u128(8),
            phase: Phase::Ready,
            role,
            term: 1,
            leader: leader.map(|id| (id, format!("node-{id}:2113"))),
            members: Vec::new(),
            last_log: 5_000,
            committed: 5_000,
            applied: 5_000,
            durable: 0,
            snapshot: 0,
            purged: 0,
            quorum_acked_ago: None,
            contact: Contact::Current,
        }
    }

    fn member_state(status: &Status, member: &Member) -> VNodeState {
        state(status, member, is_alive(status, member), false)
    }

    #[test]
    fn the_leader_reports_followers_and_unreachable_members() {
        let status = status(1, Role::Leader, Some(1));
        assert_eq!(
            member_state(&status, &member(1, true, None, false)),
            VNodeState::Leader
        );
        assert_eq!(
            member_state(&status, &member(2, true, None, true)),
            VNodeState::Follower
        );
        assert_eq!(
            member_state(&status, &member(3, true, None, false)),
            VNodeState::Unknown
        );
        assert_eq!(
            member_state(&status, &member(4, false, Some(10), true)),
            VNodeState::CatchingUp
        );
        assert_eq!(
            member_state(&status, &member(4, false, Some(4_999), true)),
            VNodeState::ReadOnlyReplica
        );
    }

    #[test]
    fn without_a_leader_no_member_is_leader_or_follower() {
        let status = status(1, Role::Candidate, None);
        for id in 1..=3 {
            assert_eq!(
                member_state(&status, &member(id, true, None, false)),
                VNodeState::Unknown
            );
        }
    }

    #[test]
    fn a_node_without_current_contact_does_not_offer_itself() {
        let lagging = Status {
            contact: Contact::Lagging,
            ..status(2, Role::Follower, Some(1))
        };
        assert_eq!(
            member_state(&lagging, &member(1, true, None, true)),
            VNodeState::Leader
        );
        assert_eq!(
            member_state(&lagging, &member(2, true, None, true)),
            VNodeState::CatchingUp
        );

        // A former leader still knows how far the replica on its side of the partition is.
        let lost = Status {
            contact: Contact::Lost,
            ..status(1, Role::Follower, None)
        };
        assert_eq!(
            member_state(&lost, &member(1, true, None, true)),
            VNodeState::Unknown
        );
        assert_eq!(
            member_state(&lost, &member(4, false, Some(5_000), true)),
            VNodeState::Unknown
        );
    }

    #[test]
    fn instances_differ_between_members_and_agree_between_nodes() {
        let cluster = Uuid::from_u128(99);
        assert_ne!(instance(cluster, 1), instance(cluster, 2));
        assert_eq!(instance(cluster, 1), instance(cluster, 1));
    }
}

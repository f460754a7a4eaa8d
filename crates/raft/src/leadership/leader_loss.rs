//! Fast detection of a leader whose process has exited.
//!
//! When a process dies, its connections close and its machine refuses new ones. A follower can
//! therefore learn within milliseconds what the election timeout would reveal a second later. When
//! the leader's append stream ends, the follower probes the leader's address. If the connection is
//! refused, it has the other voters probe too. If a majority of the voters, including this one, is
//! refused, it starts an election.
//!
//! Invariants
//! - This module only decides *when* an election starts. Terms and logs decide who can win, as
//!   always, so a wrong conclusion costs a leader change and nothing else. Such an election does
//!   not wait for the leader's lease to expire, and no read depends on that lease
//!   ([`crate::request::read_index`]).
//! - Silence proves nothing. A partition, a paused process or a machine without power refuses no
//!   connection, so the election timeout handles those cases. One node's view proves nothing
//!   either: a follower that is cut off reaches no majority.
//! - The voters start their elections [`STEP`] apart, so that they do not split the vote. The voter
//!   with the longest log goes first, because it can win.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use annals_proto::annals::internal::v1 as pb;
use futures::future::join_all;
use futures::stream::Stream;
use openraft::raft::TransferLeaderRequest;
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::node::Node;
use crate::node::running::Running;
use crate::types::{Membership, Metrics, NodeInfo};

/// The delay between the elections of two voters. It is longer than an election takes.
const STEP: Duration = Duration::from_millis(60);

/// The timeout of one connection attempt. A refusal arrives immediately or not at all.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// The delay before each connection attempt. Attempts are repeated because an exiting process
/// closes its sockets one by one. There are few of them because a live leader has to accept each.
const PAUSES: [Duration; 5] = [
    Duration::ZERO,
    Duration::from_millis(10),
    Duration::from_millis(10),
    Duration::from_millis(150),
    Duration::from_millis(500),
];

/// The number of attempts made on behalf of another voter, which does not wait for more.
const REMOTE_ATTEMPTS: usize = 3;

/// How long another voter may take to report the result of its attempts.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(400);

/// Wraps the requests of a leader's append stream. When dropped, it reports the stream as broken,
/// unless it was a heartbeat: a stream of one request that ended normally.
///
/// It also reports a stream that is dropped before its end. A broken connection cancels the task
/// that waits for the responses, so the reader may stop at a request that did arrive.
pub(crate) struct Requests<S> {
    requests: S,
    received: u64,
    was_heartbeat: bool,
    leader: u64,
    broken: watch::Sender<u64>,
}

impl<S> Requests<S> {
    /// Sends `leader` to `broken` if the stream breaks.
    pub(crate) fn new(requests: S, leader: u64, broken: watch::Sender<u64>) -> Self {
        Requests {
            requests,
            received: 0,
            was_heartbeat: false,
            leader,
            broken,
        }
    }
}

impl<T, E, S: Stream<Item = Result<T, E>> + Unpin> Stream for Requests<S> {
    type Item = Result<T, E>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(Pin::new(&mut self.requests).poll_next(context));
        match &next {
            Some(Ok(_)) => self.received += 1,
            // Reported by `drop`, which runs right after an error.
            Some(Err(_)) => {}
            None => self.was_heartbeat = self.received <= 1,
        }
        Poll::Ready(next)
    }
}

impl<S> Drop for Requests<S> {
    fn drop(&mut self) {
        if !self.was_heartbeat {
            self.broken.send_replace(self.leader);
        }
    }
}

/// Checks whether the leader is gone whenever one of its streams breaks. Streams that break during
/// a check share the next one, because an exiting leader breaks several. Runs until it is dropped.
pub(crate) async fn run(node: Node, mut broken: watch::Receiver<u64>) {
    while broken.changed().await.is_ok() {
        let leader = *broken.borrow_and_update();
        let Some(running) = node.running() else {
            return;
        };
        replace_if_gone(&node, running, leader).await;
    }
}

async fn replace_if_gone(node: &Node, running: &Running, leader: u64) {
    let before = running.metrics();
    let own = running.identity.node;
    let membership = before.membership_config.membership().clone();
    let is_voter = |id: u64| membership.voter_ids().any(|voter| voter == id);

    // Only a voter that follows this leader, and is refused by it, may start an election.
    if before.current_leader != Some(leader) || !is_voter(own) {
        return;
    }
    if !is_gone(node, running, leader, &PAUSES).await {
        return;
    }

    // Have the other voters probe too. Continue only if a quorum is refused.
    let others = membership
        .nodes()
        .filter(|(id, _)| **id != own && **id != leader && is_voter(**id));
    let probes = others.map(|(id, info)| async {
        let log_end = request_probe(node, running, *id, info, leader).await?;
        Some((log_end, *id))
    });
    let mut refused: Vec<(Reverse<u64>, u64)> =
        join_all(probes).await.into_iter().flatten().collect();
    refused.push((log_end(&before), own));
    let refused_ids = refused.iter().map(|(_, id)| *id).collect();
    if !is_quorum(&membership, &refused_ids) {
        return;
    }

    // Wait for this node's turn. The voter with the longest log goes first.
    refused.sort_unstable();
    let rank = refused.iter().take_while(|(_, id)| *id != own).count();
    tokio::time::sleep(STEP * u32::try_from(rank).unwrap_or(u32::MAX)).await;

    // Another voter may have started an election in the meantime.
    let now = running.metrics();
    if now.current_leader != Some(leader) || now.vote != before.vote {
        return;
    }

    // A transfer to this node starts an election without waiting for the leader's lease.
    tracing::info!(
        leader,
        "the leader's process has exited; starting an election"
    );
    let transfer = TransferLeaderRequest::new(now.vote, own, None);
    let _ = running.raft.handle_transfer_leader(transfer).await;
}

/// Probes `leader` on behalf of another voter.
pub(crate) async fn probe_for_peer(
    node: &Node,
    running: &Running,
    leader: u64,
) -> pb::LostLeaderReply {
    let rejected = is_gone(node, running, leader, &PAUSES[..REMOTE_ATTEMPTS]).await;
    pb::LostLeaderReply {
        rejected,
        last_log_index: running.metrics().last_log_index.unwrap_or(0),
    }
}

/// True if this node follows `leader` and that leader's address refuses connections.
async fn is_gone(node: &Node, running: &Running, leader: u64, pauses: &[Duration]) -> bool {
    let metrics = running.metrics();
    let Some(info) = metrics.membership_config.get_node(&leader) else {
        return false;
    };
    if metrics.current_leader != Some(leader) || leader == running.identity.node {
        return false;
    }

    // DNS may still return the IP address of the leader's previous process.
    let address = match node.address_book().located(&info.address) {
        Some(located) => located.to_string(),
        None => info.address.clone(),
    };
    is_refused(&address, pauses).await
}

/// A sort key that puts the longest log first.
fn log_end(metrics: &Metrics) -> Reverse<u64> {
    Reverse(metrics.last_log_index.unwrap_or(0))
}

/// Tries to connect after each of `pauses`. Returns true as soon as a connection is refused.
async fn is_refused(address: &str, pauses: &[Duration]) -> bool {
    for pause in pauses {
        tokio::time::sleep(*pause).await;
        match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Err(error)) => return error.kind() == io::ErrorKind::ConnectionRefused,
            Ok(Ok(_)) => {}
            Err(_) => return false,
        }
    }
    false
}

/// Has another voter probe the leader. Returns the end of its log if it is refused too.
async fn request_probe(
    node: &Node,
    running: &Running,
    id: u64,
    info: &NodeInfo,
    leader: u64,
) -> Option<Reverse<u64>> {
    let mut client = node.channels().coordination(&info.address).ok()?;
    let request = running
        .identity
        .sign(id, info, pb::LostLeaderRequest { leader });
    let reply = tokio::time::timeout(RESPONSE_TIMEOUT, client.lost_leader(request))
        .await
        .ok()?
        .ok()?
        .into_inner();
    if reply.rejected {
        Some(Reverse(reply.last_log_index))
    } else {
        None
    }
}

/// True if these nodes are a majority of the voters in each configuration of the membership.
fn is_quorum(membership: &Membership, nodes: &BTreeSet<u64>) -> bool {
    membership
        .get_joint_config()
        .iter()
        .all(|voters| voters.intersection(nodes).count() > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use futures::stream::{self, StreamExt};
    use tokio::net::TcpListener;

    use super::*;

    /// True if a stream of these requests is reported as broken when it is dropped after `read` of
    /// them.
    async fn reports_broken(requests: Vec<Result<(), ()>>, read: usize) -> bool {
        let (broken, is_reported) = (watch::Sender::new(0), |broken: &watch::Sender<u64>| {
            *broken.borrow() == 7
        });
        let mut requests = Requests::new(stream::iter(requests), 7, broken.clone());
        for _ in 0..read {
            requests.next().await;
            assert!(!is_reported(&broken), "there is more to read");
        }
        drop(requests);
        is_reported(&broken)
    }

    #[tokio::test]
    async fn a_heartbeat_that_ends_is_not_reported_as_broken() {
        assert!(!reports_broken(vec![Ok(())], 2).await, "a heartbeat");
        assert!(
            reports_broken(vec![Err(())], 1).await,
            "one that did not arrive"
        );
        assert!(
            reports_broken(vec![Ok(()), Err(())], 2).await,
            "a heartbeat that broke"
        );
        assert!(
            reports_broken(vec![Ok(()), Ok(())], 3).await,
            "entries came, and no more will"
        );
    }

    #[tokio::test]
    async fn a_stream_dropped_before_its_end_is_broken() {
        assert!(
            reports_broken(vec![Ok(()), Ok(())], 2).await,
            "nobody waits for the answer to the last one"
        );
    }

    #[tokio::test]
    async fn a_connection_is_refused_once_the_listener_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        assert!(!is_refused(&address, &PAUSES[..REMOTE_ATTEMPTS]).await);
        drop(listener);
        assert!(is_refused(&address, &PAUSES[..REMOTE_ATTEMPTS]).await);
    }

    #[tokio::test]
    async fn other_connection_errors_do_not_count_as_refusals() {
        assert!(!is_refused("no address", &PAUSES).await);
        assert!(!is_refused("255.255.255.255:1", &PAUSES).await);
    }

    #[test]
    fn both_halves_of_a_joint_membership_have_to_agree() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        let nodes = (1..=5)
            .map(|id| (id, NodeInfo::default()))
            .collect::<std::collections::BTreeMap<_, _>>();
        let joint =
            Membership::new(vec![set(&[1, 2, 3]), set(&[3, 4, 5])], nodes).expect("all are known");
        assert!(is_quorum(&joint, &set(&[2, 3, 4])));
        assert!(!is_quorum(&joint, &set(&[1, 2, 4])));
        assert!(!is_quorum(&joint, &set(&[])));
    }
}

//! Forwarding of calls to the leader.
//!
//! This node authenticates a call before it forwards it ([`place`]), so its throttles and rate limits
//! apply as to any other call. The leader authenticates it again, with the client's address.
//!
//! A call is forwarded only once: if the receiving node is no longer the leader, it rejects the
//! call. A consumer that requires the leader is redirected to it. Other calls are forwarded even if
//! they require the leader, because "not leader" is NOT_FOUND in this protocol, which their clients
//! interpret as "group not found".
//!
//! The calls on a connection share its flow control and its limit on concurrent calls. So each account has its own
//! connections to the leader, until there are too many.
//!
//! A partition between the two nodes closes no connection. So each end watches the cluster's
//! status: the relaying node ends its calls when the leader changes, and the leader disconnects the
//! consumers of a node that it no longer reaches.

use std::sync::Arc;
use std::time::Duration;

use annals_groups::Leading;
use annals_log::{Caller, Failure};
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_client::PersistentSubscriptionsClient;
use annals_raft::{Connector, Phase, Role};
use annals_server_common::authentication::{
    AS_NODE, FOR_ADDRESS, FOR_USER, acts_as_node, proved_by_certificate,
};
use annals_server_common::consistency;
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use annals_server_common::limits::RemotePeer;
use annals_server_common::records::frames::ANSWER_BYTES_MAX;
use http::Extensions;
use parking_lot::Mutex;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::context::Context;

const REQUIRES_LEADER: &str = "requires-leader";

/// The headers of a client that are forwarded unchecked. The leader believes [`FOR_USER`],
/// [`FOR_ADDRESS`] and [`AS_NODE`] because of this node's certificate, so they must not be among them.
const FORWARDED_HEADERS: [&str; 3] = [
    "connection-name",
    "authorization",
    annals_proto::RETRY_DELAY,
];

/// The time that a replaced leader has to finish a forwarded call. After a handover it still can.
const HANDOVER_GRACE: Duration = Duration::from_secs(1);

/// The interval between pings, which detect a connection that a partition has left half open.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The time after which an unanswered ping closes the connection.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The header with the id of the node that forwards a call.
const RELAYED_BY: &str = "annals-relayed-by";

/// The header that marks forwarded calls: the caller is a node, which acts for many clients.
pub(super) const RELAYED: &str = "annals-relayed";

/// The number of consumers that share a connection. If it were above the number of concurrent calls
/// on a connection, further ones would wait unnoticed.
const CONSUMERS_PER_CONNECTION: usize = 100;

/// The number of a follower's connections to the leader for consumer groups, from which accounts have to share them.
/// The leader limits the connections of an address.
/// Limit (consumer groups): one account's calls can delay those of another.
const UNSHARED_CONNECTIONS_MAX: usize = 64;

/// The most that the connection buffers for a forwarded call whose client does not read, in bytes.
const STREAM_WINDOW_BYTES: u32 = 64 * 1024;

/// The maximum of HTTP/2. If unread calls could fill the window of their connection, they would block its other calls.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// The connections to the node that led last.
#[derive(Default)]
pub(super) struct Relay(Mutex<LeaderConnections>);

#[derive(Default)]
struct LeaderConnections {
    to: String,
    open: Vec<Connection>,
}

struct Connection {
    channel: Channel,
    /// The account that last found it idle.
    account: String,
    /// True if it is for consumers, and false if for calls that end immediately.
    consumes: bool,
    /// Each call holds a clone, which counts them.
    guard: Arc<()>,
}

impl Connection {
    fn calls(&self) -> usize {
        Arc::strong_count(&self.guard) - 1
    }

    /// Returns true if it can take one more call of this kind.
    fn accepts(&self, consumes: bool) -> bool {
        let is_full = consumes && self.calls() >= CONSUMERS_PER_CONNECTION;
        self.consumes == consumes && !is_full
    }
}

/// A connection to the leader, for a forwarded call.
pub(super) struct Remote {
    pub(super) channel: Channel,
    /// Held as long as the call uses the connection.
    pub(super) connection_guard: Arc<()>,
    /// The id of the node at the other end.
    pub(super) leader: u64,
}

impl Remote {
    pub(super) fn client(&self) -> PersistentSubscriptionsClient<Channel> {
        PersistentSubscriptionsClient::new(self.channel.clone())
            .max_decoding_message_size(ANSWER_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// The node that executes a call.
pub(super) enum Owner {
    Local(Arc<Leading>),
    Remote(Box<Remote>),
}

/// Returns a client's request as this node forwards it.
pub(super) fn request<T>(context: &Context, request: Request<T>) -> Request<T> {
    let (headers, extensions, message) = request.into_parts();
    let mut forwarded = MetadataMap::new();
    // The leader sees this node's certificate, not the client's.
    if let Some(user) = proved_by_certificate(&headers, &extensions)
        && let Ok(user) = user.parse()
    {
        forwarded.insert(FOR_USER, user);
    }
    if acts_as_node(|name| headers.contains_key(name), &extensions) {
        forwarded.insert(AS_NODE, MetadataValue::from_static("true"));
    }
    if let Some(peer) = RemotePeer::of(&extensions)
        && let Ok(address) = peer.address().to_string().parse()
    {
        forwarded.insert(FOR_ADDRESS, address);
    }
    for name in FORWARDED_HEADERS {
        if let Some(value) = headers.get(name) {
            forwarded.insert(name, value.clone());
        }
    }
    forwarded.insert(REQUIRES_LEADER, MetadataValue::from_static("true"));
    forwarded.insert(RELAYED, MetadataValue::from_static("1"));
    forwarded.insert(
        RELAYED_BY,
        MetadataValue::from(context.node.watch_status().borrow().node),
    );
    Request::from_parts(forwarded, Extensions::default(), message)
}

/// Returns the node that executes a call, and its caller. There is no other way to reach the leader, so
/// no call is forwarded unauthenticated.
///
/// # Errors
/// There is no leader, or the client requires it and this node is not the leader. Or as
/// [`Context::caller`].
pub(super) async fn place(
    context: &Arc<Context>,
    relay: &Relay,
    headers: &MetadataMap,
    extensions: &Extensions,
    consumes: bool,
) -> Result<(Owner, Caller), Failure> {
    let leader = leader(context, headers, consumes)?;
    let caller = context.caller_of(headers, extensions).await?;
    let owner = match leader {
        Leader::ThisNode(leading) => Owner::Local(leading),
        Leader::Other { node, address } => {
            let peers = context.node.connector();
            let (channel, connection_guard) =
                relay.channel(peers, &address, caller.name(), consumes)?;
            Owner::Remote(Box::new(Remote {
                channel,
                connection_guard,
                leader: node,
            }))
        }
    };
    Ok((owner, caller))
}

enum Leader {
    ThisNode(Arc<Leading>),
    Other { node: u64, address: String },
}

fn leader(
    context: &Arc<Context>,
    headers: &MetadataMap,
    consumes: bool,
) -> Result<Leader, Failure> {
    if context.stopping.is_cancelled() {
        return Err(Failure::ShuttingDown);
    }
    let (ready, role, leader) = {
        let status = context.node.watch_status();
        let status = status.borrow();
        (
            status.phase == Phase::Ready,
            status.role,
            status.leader.clone(),
        )
    };
    if !ready {
        return Err(Failure::NotReady);
    }
    if role == Role::Leader {
        return context
            .groups
            .leading()
            .map(Leader::ThisNode)
            .ok_or(Failure::NotReady);
    }
    let Some((node, address)) = leader else {
        return Err(Failure::NotReady);
    };
    if headers.contains_key(RELAYED) {
        return Err(Failure::NotReady);
    }
    if consumes && consistency::demands_leader(context, headers) {
        return Err(Failure::NotLeader { node, address });
    }
    Ok(Leader::Other { node, address })
}

/// Waits for the response to a call that was forwarded to `leader`.
///
/// # Errors
/// The leader's error, or [`super::relay_loss::failure`] if it cannot be reached or was replaced meanwhile.
pub(super) async fn response<T: super::relay_loss::Forwarded>(
    context: &Context,
    leader: u64,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let cause = tokio::select! {
        response = call => match response {
            Err(status) if !is_by_the_leader(&status) => Some(status),
            response => return response,
        },
        () = leader_replaced(context, leader) => None,
    };
    let failure = super::relay_loss::failure::<T>(cause.as_ref());
    Err(consistency::reject_v1(context, &failure))
}

/// Returns [`HANDOVER_GRACE`] after this node has stopped regarding `leader` as the leader.
pub(super) async fn leader_replaced(context: &Context, leader: u64) {
    let mut status = context.node.watch_status();
    // An error means that the node is gone, and with it its leader.
    let _ = status
        .wait_for(|status| status.leader.as_ref().is_none_or(|(id, _)| *id != leader))
        .await;
    tokio::time::sleep(HANDOVER_GRACE).await;
}

/// Returns the id of the node that forwarded a call, or `None` for a call from a client.
pub(super) fn relayed_by(headers: &MetadataMap) -> Option<u64> {
    headers.get(RELAYED_BY)?.to_str().ok()?.parse().ok()
}

/// Returns when this leader no longer reaches the member `relay`.
pub(super) async fn relay_lost(context: &Context, relay: u64) {
    let is_reachable = |status: &annals_raft::Status| {
        status
            .members
            .iter()
            .any(|member| member.id == relay && member.reachable)
    };
    let mut status = context.node.watch_status();
    // A new leader may not have heard from the member yet. An error means that this node is gone.
    let _ = status.wait_for(is_reachable).await;
    let _ = status.wait_for(|status| !is_reachable(status)).await;
}

fn is_by_the_leader(status: &Status) -> bool {
    status.metadata().contains_key("annals-node")
}

impl Relay {
    /// Returns the connection for a call of an account, and the guard that counts the call.
    fn channel(
        &self,
        peers: &Connector,
        address: &str,
        account: &str,
        consumes: bool,
    ) -> Result<(Channel, Arc<()>), Failure> {
        let mut connections = self.0.lock();
        if connections.to != address {
            address.clone_into(&mut connections.to);
            connections.open.clear();
        }
        let open = &mut connections.open;

        let index = match choose(open, account, consumes) {
            Some(index) => index,
            None => {
                open.push(Connection {
                    channel: connect(peers, address)?,
                    account: String::new(),
                    consumes,
                    guard: Arc::new(()),
                });
                open.len() - 1
            }
        };
        let connection = &mut open[index];
        if connection.calls() == 0 {
            account.clone_into(&mut connection.account);
            connection.consumes = consumes;
        }
        Ok((connection.channel.clone(), connection.guard.clone()))
    }
}

/// Returns the index of the connection for a call, or `None` if it needs a new one.
fn choose(open: &[Connection], account: &str, consumes: bool) -> Option<usize> {
    let is_own =
        |connection: &Connection| connection.account == account && connection.accepts(consumes);
    let own = open.iter().position(is_own);
    let unshared = own.or_else(|| open.iter().position(|connection| connection.calls() == 0));
    if unshared.is_some() || open.len() < UNSHARED_CONNECTIONS_MAX {
        return unshared;
    }
    (0..open.len())
        .filter(|index| open[*index].accepts(consumes))
        .min_by_key(|index| open[*index].calls())
}

fn connect(peers: &Connector, address: &str) -> Result<Channel, Failure> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| Failure::broken("connecting to the leader", &error))?;
    let endpoint = endpoint
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    Ok(peers.channel(&endpoint))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: &str = "127.0.0.1:1";

    /// Starts a call, which lasts until its guard is dropped.
    fn call(relay: &Relay, address: &str, account: &str, consumes: bool) -> Arc<()> {
        let config = annals_raft::Config::new("unused", "127.0.0.1:9");
        let connector = Connector::new(&config, uuid::Uuid::nil());
        let (_, guard) = relay
            .channel(&connector, address, account, consumes)
            .expect("an address");
        guard
    }

    fn calls_per_connection(relay: &Relay) -> Vec<usize> {
        relay.0.lock().open.iter().map(Connection::calls).collect()
    }

    #[tokio::test]
    async fn a_connection_is_shared_by_at_most_100_consumers() {
        let relay = Relay::default();
        let consume = |address| call(&relay, address, "ann", true);
        let mut held: Vec<_> = (0..101).map(|_| consume(LEADER)).collect();
        assert_eq!(calls_per_connection(&relay), [100, 1]);

        // The place that becomes free is taken.
        held.remove(0);
        held.push(consume(LEADER));
        assert_eq!(calls_per_connection(&relay), [100, 1]);

        // Other calls do not wait behind consumers.
        held.extend((0..300).map(|_| call(&relay, LEADER, "ann", false)));
        assert_eq!(calls_per_connection(&relay), [100, 1, 300]);

        held.push(consume("127.0.0.1:2"));
        assert_eq!(calls_per_connection(&relay), [1], "another leader");
    }

    #[tokio::test]
    async fn accounts_share_connections_only_if_there_are_too_many() {
        for consumes in [true, false] {
            let relay = Relay::default();
            let call_of =
                |number: usize| call(&relay, LEADER, &format!("account-{number}"), consumes);
            let mut held: Vec<_> = (0..UNSHARED_CONNECTIONS_MAX).map(call_of).collect();
            assert_eq!(calls_per_connection(&relay), [1; UNSHARED_CONNECTIONS_MAX]);

            // An idle connection passes to the next account.
            held.remove(3);
            held.extend([call_of(1_000), call_of(1_000)]);
            assert_eq!(calls_per_connection(&relay)[..5], [1, 1, 1, 2, 1]);

            // Further accounts get the ones with the fewest calls.
            held.extend((2_000..2_004).map(call_of));
            assert_eq!(calls_per_connection(&relay)[..6], [2, 2, 2, 2, 2, 1]);
            assert_eq!(relay.0.lock().open.len(), UNSHARED_CONNECTIONS_MAX);
        }
    }
}

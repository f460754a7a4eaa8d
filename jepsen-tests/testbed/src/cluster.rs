//! Queries the cluster's status and changes its membership.
//!
//! Every request uses a new connection and a short timeout, because the node may be paused,
//! partitioned or dead.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::time::Duration;

use annals_checker::history::NodeNumber;
use annals_proto::annals::v1::cluster_client::ClusterClient;
use annals_proto::annals::v1::{
    AddNodeRequest, HashReply, HashRequest, NodeRequest, RaiseClusterVersionRequest, StatusReply,
    StatusRequest, TransferLeaderRequest,
};
use anyhow::{Context as _, Result, bail};
use tokio::task::JoinSet;
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::{Service as _, http};
use tonic::transport::{Channel, Endpoint};

use crate::namespaces::CONTROL_ADDRESS;
use crate::testbed::Testbed;

/// The longest time that a connection may take.
const CONNECT: Duration = Duration::from_millis(500);

/// The timeout of a request.
const ANSWER: Duration = Duration::from_millis(1500);

/// The longest time that a change of the membership may take; the server gives up after 30 s.
const CHANGE: Duration = Duration::from_secs(35);

/// The result of a change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The change was applied. The id is that of the affected node.
    Done(u64),
    /// The change was rejected and not applied.
    Rejected(String),
    /// The change may have been applied, or may be applied later.
    Unknown(String),
}

impl Change {
    /// Returns the id, if the change was applied.
    ///
    /// # Errors
    /// The change was rejected, or its outcome is unknown.
    pub fn done(self) -> Result<u64> {
        match self {
            Change::Done(id) => Ok(id),
            Change::Rejected(why) => bail!("rejected: {why}"),
            Change::Unknown(why) => bail!("unknown: {why}"),
        }
    }
}

impl Testbed {
    /// Returns the status of a node.
    ///
    /// # Errors
    /// The request timed out.
    pub async fn status(&self, node: NodeNumber) -> Result<StatusReply> {
        let asked = async {
            let mut client = ClusterClient::new(self.connect(node, ANSWER).await?);
            Ok(client.status(StatusRequest {}).await?.into_inner())
        };
        tokio::time::timeout(ANSWER, asked)
            .await
            .with_context(|| format!("node {node} did not answer"))?
    }

    /// Returns the statuses of all nodes that respond.
    pub async fn statuses(&self) -> BTreeMap<NodeNumber, StatusReply> {
        let mut asked = JoinSet::new();
        for node in self.nodes() {
            let testbed = self.clone();
            asked.spawn(async move { (node, testbed.status(node).await) });
        }
        let answers = asked.join_all().await;
        answers
            .into_iter()
            .filter_map(|(node, status)| Some((node, status.ok()?)))
            .collect()
    }

    /// Raises the cluster version to the latest that all nodes support, and returns it.
    ///
    /// # Errors
    /// No node responds, or the leader rejects the request.
    pub async fn raise_cluster_version(&self) -> Result<u32> {
        let node = self.leader().await.context("there is no leader")?;
        let mut client = ClusterClient::new(self.connect(node, CHANGE).await?);
        Ok(client
            .raise_cluster_version(RaiseClusterVersionRequest {})
            .await?
            .into_inner()
            .version)
    }

    /// The chain hash of a node's events up to a position; 0: all it has.
    ///
    /// # Errors
    /// The node did not respond, or has not reached the position.
    pub async fn hash(&self, node: NodeNumber, position: u64) -> Result<HashReply> {
        let mut client = ClusterClient::new(self.connect(node, Duration::from_secs(10)).await?);
        Ok(client
            .hash(HashRequest {
                position,
                views: false,
            })
            .await?
            .into_inner())
    }

    /// The node that claims to lead, of several the one with the highest term.
    /// A claim is not a proof: a node that was cut off may claim for a while.
    pub async fn leader(&self) -> Option<NodeNumber> {
        leader_of(&self.statuses().await).map(|(node, _)| node)
    }

    /// Waits until a node claims to lead in a term above this one.
    pub async fn wait_leader_above(
        &self,
        term: u64,
        timeout: Duration,
    ) -> Option<(NodeNumber, u64)> {
        // Query the nodes concurrently, so that a paused node does not delay the others.
        let mut asked = JoinSet::new();
        for node in self.nodes() {
            let testbed = self.clone();
            asked.spawn(async move {
                loop {
                    if let Ok(status) = testbed.status(node).await
                        && claims(&status)
                        && status.term > term
                    {
                        return (node, status.term);
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            });
        }
        // The other questions are dropped with the set.
        tokio::time::timeout(timeout, asked.join_next())
            .await
            .ok()??
            .ok()
    }

    /// The id that the cluster gave a node, as far as any node knows it.
    pub async fn id(&self, node: NodeNumber) -> Option<u64> {
        let address = self.address(node);
        let statuses = self.statuses().await;
        if let Some(status) = statuses.get(&node)
            && status.node != 0
        {
            return Some(status.node);
        }
        let mut told = statuses.values().collect::<Vec<_>>();
        told.sort_by_key(|status| status.committed_index);
        told.iter().rev().find_map(|status| {
            status
                .nodes
                .iter()
                .find(|each| each.address == address)
                .map(|each| each.id)
        })
    }

    /// Makes a node, starts it empty, and has the cluster add it as a learner.
    /// Its number is new, whatever becomes of the addition.
    ///
    /// # Errors
    /// The node could not even be started.
    pub async fn add_node_change(&self) -> Result<(NodeNumber, Change)> {
        let node = self.make_node()?;
        self.start_node(node).await?;
        self.wait_listening(node, Duration::from_secs(20)).await?;
        Ok((node, self.ask_to_add(node).await))
    }

    /// Has the cluster add a node that listens already.
    pub async fn ask_to_add(&self, node: NodeNumber) -> Change {
        let address = self.address(node);
        self.change(|mut client| {
            let address = address.clone();
            async move {
                client
                    .add_node(AddNodeRequest {
                        address,
                        replaces: 0,
                    })
                    .await
            }
        })
        .await
    }

    /// Adds a node as a learner, and waits until it is ready.
    ///
    /// # Errors
    /// It was not added, or not in time.
    pub async fn add_node(&self) -> Result<NodeNumber> {
        let (node, change) = self.add_node_change().await?;
        change
            .done()
            .with_context(|| format!("node {node} was not added"))?;
        self.wait_ready(node, Duration::from_secs(30)).await?;
        Ok(node)
    }

    /// Gives a learner a vote.
    pub async fn promote(&self, id: u64) -> Change {
        self.change(|mut client| async move {
            client
                .promote(NodeRequest {
                    node: id,
                    force: false,
                })
                .await
        })
        .await
    }

    /// Takes a node out of the cluster. The process and the directory stay.
    pub async fn remove(&self, id: u64) -> Change {
        self.change(|mut client| async move {
            client
                .remove(NodeRequest {
                    node: id,
                    force: false,
                })
                .await
        })
        .await
    }

    /// Hands leadership to a node; 0: to any.
    pub async fn transfer_leader(&self, id: u64) -> Change {
        self.change(|mut client| async move {
            client
                .transfer_leader(TransferLeaderRequest { node: id })
                .await
        })
        .await
    }

    /// Requests a change from the leader, or from any node that responds.
    async fn change<F, R>(&self, call: F) -> Change
    where
        F: Fn(ClusterClient<Channel>) -> R,
        R: Future<
            Output = Result<tonic::Response<annals_proto::annals::v1::NodeReply>, tonic::Status>,
        >,
    {
        let statuses = self.statuses().await;
        let Some(node) = leader_of(&statuses)
            .map(|(node, _)| node)
            .or_else(|| statuses.keys().next().copied())
        else {
            return Change::Rejected("no node answers".into());
        };
        let client = match self.connect(node, CHANGE).await {
            Ok(channel) => ClusterClient::new(channel),
            Err(error) => return Change::Rejected(format!("{error:#}")),
        };
        match tokio::time::timeout(CHANGE, call(client)).await {
            Ok(Ok(reply)) => Change::Done(reply.into_inner().node),
            Ok(Err(status)) => match status.code() {
                Code::FailedPrecondition | Code::InvalidArgument | Code::NotFound => {
                    Change::Rejected(status.message().to_owned())
                }
                code => Change::Unknown(format!("{code:?}: {}", status.message())),
            },
            Err(_) => Change::Unknown(format!("no answer within {CHANGE:?}")),
        }
    }

    /// True if a node's HTTP page returns 200.
    pub(crate) async fn page_is_ok(&self, node: NodeNumber, page: &str) -> bool {
        let asked = async {
            let mut channel = self.connect(node, ANSWER).await?;
            let request = http::Request::get(page).body(Body::empty())?;
            poll_fn(|context| channel.poll_ready(context)).await?;
            let response = channel.call(request).await?;
            anyhow::Ok(response.status() == http::StatusCode::OK)
        };
        matches!(tokio::time::timeout(ANSWER, asked).await, Ok(Ok(true)))
    }

    /// Opens a connection on which each request has this time limit.
    async fn connect(&self, node: NodeNumber, timeout: Duration) -> Result<Channel> {
        let address = self.address(node);
        let endpoint = match self.client_tls()? {
            Some(tls) => Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?,
            None => Endpoint::from_shared(format!("http://{address}"))?,
        };
        let endpoint = endpoint
            .local_address(Some(control()?))
            .connect_timeout(CONNECT)
            .timeout(timeout);

        // The endpoint's limit does not cover the handshake, which a paused node never completes.
        let connected = tokio::time::timeout(CONNECT + ANSWER, endpoint.connect()).await;
        connected
            .with_context(|| format!("could not connect to {address} in time"))?
            .with_context(|| format!("could not connect to {address}"))
    }
}

/// Returns the node that claims to lead, and its term. If several do, the highest term wins.
pub fn leader_of(statuses: &BTreeMap<NodeNumber, StatusReply>) -> Option<(NodeNumber, u64)> {
    statuses
        .iter()
        .filter(|(_, status)| claims(status))
        .max_by_key(|(_, status)| status.term)
        .map(|(node, status)| (*node, status.term))
}

/// Returns true if a node reports that it is the leader.
pub fn claims(status: &StatusReply) -> bool {
    status.leader != 0 && status.leader == status.node
}

/// A status in one line, for people.
pub fn line(node: NodeNumber, status: &StatusReply) -> String {
    let members: Vec<String> = status
        .nodes
        .iter()
        .map(|each| format!("{}{}", each.id, if each.voter { "" } else { "(learner)" }))
        .collect();
    format!(
        "node {node} is {} in term {}, leader {}, members [{}], applied {}, committed {}, last {}, durable {}, purged {}, tail {}",
        status.node,
        status.term,
        status.leader,
        members.join(" "),
        status.applied_index,
        status.committed_index,
        status.last_log_index,
        status.durable_index,
        status.purged_index,
        status.tail
    )
}

fn control() -> Result<IpAddr> {
    CONTROL_ADDRESS
        .parse()
        .context("the address of the test bed")
}

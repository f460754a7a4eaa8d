//! Connections: each owner has one per node, which is opened on demand.
//!
//! A broken connection is discarded. So is one on which two consecutive calls got no response,
//! because TCP backoff may delay its packets long after the network was healed.

use std::collections::HashMap;
use std::time::Duration;

use annals_checker::history::NodeNumber;
use annals_proto::annals::v1::cluster_client::ClusterClient;
use annals_proto::annals::v1::erasures_client::ErasuresClient;
use annals_proto::annals::v1::events_client::EventsClient;
use annals_proto::annals::v1::identities_client::IdentitiesClient;
use annals_proto::annals::v1::keys_client::KeysClient;
use annals_proto::annals::v1::projections_client::ProjectionsClient as OwnProjectionsClient;
use annals_proto::event_store::client::operations::operations_client::OperationsClient;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_client::PersistentSubscriptionsClient;
use annals_proto::event_store::client::projections::projections_client::ProjectionsClient;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::users::users_client::UsersClient;
use annals_proto::kurrentdb::protocol::v2::streams::streams_service_client::StreamsServiceClient;
use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

use crate::{ADMIN, Account, Endpoints};

/// The maximum size of a response. The product's own limit is 17 MiB.
const MESSAGE_BYTES_MAX: usize = 20 * 1024 * 1024;

/// Unanswered calls after which a connection is not trusted any more.
const SILENCE_MAX: u32 = 2;

const PING_EVERY: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// A channel whose requests have the credentials of a [`Wire`].
pub type Transport = InterceptedService<Channel, Login>;

/// Adds the credentials of an account to each request that has none.
#[derive(Clone, Copy)]
pub struct Login(Option<Account>);

impl Interceptor for Login {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let headers = request.metadata_mut();
        if let Some(account) = self.0
            && !headers.contains_key("authorization")
        {
            headers.insert("authorization", authorization(account));
        }
        Ok(request)
    }
}

/// Returns the value of the header `authorization` for a login and its password.
pub(crate) fn authorization((login, password): (&str, &str)) -> AsciiMetadataValue {
    let basic = format!("Basic {}", STANDARD.encode(format!("{login}:{password}")));
    basic.parse().expect("base64 is ASCII")
}

/// A connection to a node. Clones share it.
#[derive(Clone)]
pub struct Wire {
    /// The node.
    pub node: NodeNumber,
    channel: Channel,
    account: Option<Account>,
}

impl Wire {
    /// Connects. A subscription's connection has a small window of this many bytes, so that a slow
    /// reader causes backpressure immediately.
    ///
    /// # Errors
    /// When there is no connection in time; nothing was sent then.
    pub async fn connect(
        endpoints: &Endpoints,
        node: NodeNumber,
        timeout: Duration,
        following: Option<u32>,
    ) -> Result<Wire> {
        let address = endpoints
            .address(node)
            .with_context(|| format!("node {node} has no address"))?;
        let authority = endpoints.authority.clone();
        let scheme = if authority.is_some() { "https" } else { "http" };
        let mut endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .with_context(|| format!("{address} is no address"))?
            .connect_timeout(timeout)
            .tcp_nodelay(true);
        if let Some(authority) = authority {
            endpoint = endpoint.tls_config(ClientTlsConfig::new().ca_certificate(authority))?;
        }
        if let Some(window) = following {
            // Only pings show a lost peer to a client that just listens.
            endpoint = endpoint
                .initial_stream_window_size(window)
                .http2_keep_alive_interval(PING_EVERY)
                .keep_alive_timeout(PING_TIMEOUT)
                .keep_alive_while_idle(true);
        }
        let connected = tokio::time::timeout(timeout, endpoint.connect()).await;
        let channel = connected
            .with_context(|| format!("cannot connect to {address} in time"))?
            .with_context(|| format!("cannot connect to {address}"))?;
        Ok(Wire {
            node,
            channel,
            account: endpoints.account,
        })
    }

    /// Returns the same connection for calls that an application may not make. It logs in as the
    /// administrator if this one logs in at all.
    pub(crate) fn administrator(&self) -> Wire {
        Wire {
            account: self.account.and(Some(ADMIN)),
            ..self.clone()
        }
    }

    fn transport(&self) -> Transport {
        InterceptedService::new(self.channel.clone(), Login(self.account))
    }

    /// The first generation of calls.
    pub fn streams(&self) -> StreamsClient<Transport> {
        StreamsClient::new(self.transport()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The second generation of calls.
    pub fn streams_v2(&self) -> StreamsServiceClient<Transport> {
        StreamsServiceClient::new(self.transport()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Queries and conditional appends.
    pub fn events(&self) -> EventsClient<Transport> {
        EventsClient::new(self.transport())
    }

    /// Accounts.
    pub fn users(&self) -> UsersClient<Transport> {
        UsersClient::new(self.transport())
    }

    /// Identity providers and revocations.
    pub fn identities(&self) -> IdentitiesClient<Transport> {
        IdentitiesClient::new(self.transport())
    }

    /// Service accounts and API keys.
    pub fn keys(&self) -> KeysClient<Transport> {
        KeysClient::new(self.transport())
    }

    /// Consumer groups.
    pub fn groups(&self) -> PersistentSubscriptionsClient<Transport> {
        PersistentSubscriptionsClient::new(self.transport())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Projections.
    pub fn projections(&self) -> ProjectionsClient<Transport> {
        ProjectionsClient::new(self.transport()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The calls about projections that only Annals has.
    pub fn own_projections(&self) -> OwnProjectionsClient<Transport> {
        OwnProjectionsClient::new(self.transport())
    }

    /// Erasures and legal holds.
    pub fn erasures(&self) -> ErasuresClient<Transport> {
        ErasuresClient::new(self.transport())
    }

    /// The operators' calls.
    pub fn operations(&self) -> OperationsClient<Transport> {
        OperationsClient::new(self.transport())
    }

    /// Administration.
    pub fn cluster(&self) -> ClusterClient<Transport> {
        ClusterClient::new(self.transport())
    }
}

/// The state of a connection after a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The node responded.
    Answered,
    /// Nothing came in time.
    Silent,
    /// The connection broke.
    Broken,
}

/// The connections of one owner.
pub(crate) struct Connections {
    endpoints: Endpoints,
    timeout: Duration,
    open: HashMap<NodeNumber, Open>,
    /// True if others learn which nodes do not respond.
    shared: bool,
}

struct Open {
    address: Option<String>,
    wire: Wire,
    silent: u32,
}

impl Connections {
    pub(crate) fn new(endpoints: Endpoints, timeout: Duration) -> Self {
        Connections {
            endpoints,
            timeout,
            open: HashMap::new(),
            shared: true,
        }
    }

    /// Connections of an owner that is too impatient to warn others.
    pub(crate) fn impatient(endpoints: Endpoints, timeout: Duration) -> Self {
        Connections {
            shared: false,
            ..Connections::new(endpoints, timeout)
        }
    }

    /// The connection to a node, made if there is none.
    ///
    /// # Errors
    /// As [`Wire::connect`].
    pub(crate) async fn to(&mut self, node: NodeNumber) -> Result<Wire> {
        let address = self.endpoints.address(node);
        if let Some(open) = self.open.get(&node)
            && open.address == address
        {
            return Ok(open.wire.clone());
        }
        match Wire::connect(&self.endpoints, node, self.timeout, None).await {
            Ok(wire) => {
                self.open.insert(
                    node,
                    Open {
                        address,
                        wire: wire.clone(),
                        silent: 0,
                    },
                );
                Ok(wire)
            }
            Err(error) => {
                self.open.remove(&node);
                self.warn(node);
                Err(error)
            }
        }
    }

    /// Notes how a call went.
    pub(crate) fn note(&mut self, node: NodeNumber, contact: Contact) {
        match contact {
            Contact::Answered => {
                self.endpoints.answered(node);
                if let Some(open) = self.open.get_mut(&node) {
                    open.silent = 0;
                }
            }
            Contact::Silent => {
                self.warn(node);
                if let Some(open) = self.open.get_mut(&node) {
                    open.silent += 1;
                    if open.silent >= SILENCE_MAX {
                        self.open.remove(&node);
                    }
                }
            }
            Contact::Broken => {
                self.warn(node);
                self.open.remove(&node);
            }
        }
    }

    fn warn(&self, node: NodeNumber) {
        if self.shared {
            self.endpoints.silent(node);
        }
    }
}

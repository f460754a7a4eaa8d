//! Opens connections to other nodes.
//!
//! A host name may lead to a dead IP address, or to one that another node has taken over. A
//! certificate does not reveal that if the nodes share it. So the connector first *locates* the
//! node. It probes the addresses from DNS and from the [address book](crate::network::address_book)
//! concurrently, and connects to the first one at which the right node responds. Each probe also
//! exchanges announcements.
//!
//! Invariants
//! - No candidate delays another one, and a DNS lookup delays none from the book. A hint that
//!   arrives during an attempt is probed immediately.
//! - A hint chooses only the IP address. The certificate is verified for the host name.
//! - An address whose host is an IP address is connected to directly.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annals_proto::annals::internal::v1 as pb;
use annals_proto::annals::internal::v1::coordination_client::CoordinationClient;
use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rand::seq::IndexedRandom as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tonic::transport::{Channel, Endpoint, Uri};
use uuid::Uuid;

use crate::config::{ADDRESS_BYTES_MAX, Config, is_address};
use crate::network::address_book::{AddressBook, Match};
use crate::network::socket::Socket;
use crate::transport::{Connect, NodeNames, Secured};

/// The timeout of each step: a DNS lookup, connecting including TLS, and a probe.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an inexact match waits for a better one.
const BETTER_MATCH_TIMEOUT: Duration = Duration::from_millis(200);

/// The age at which a failed attempt no longer answers a request.
const FAILURE_AGE_MAX: Duration = Duration::from_millis(100);

/// The most addresses of one DNS response that are probed.
const RESOLVED_MAX: usize = 8;

/// The most IP addresses that one attempt probes.
const CANDIDATES_MAX: usize = 32;

type Lookup = Shared<BoxFuture<'static, Result<Vec<SocketAddr>, String>>>;

/// Opens connections to other nodes. Clones share what they learn about those nodes.
#[derive(Clone)]
pub struct Connector(Arc<Inner>);

struct Inner {
    connect: Arc<dyn Connect>,
    book: AddressBook,
    /// The running lookups. The system's resolver occupies a thread and cannot be cancelled, so
    /// attempts share a lookup that hangs.
    lookups: Mutex<HashMap<String, Lookup>>,
}

/// The node that has responded to a probe.
struct Found {
    at: SocketAddr,
    /// 0 if the node does not report it.
    process: u64,
    matched: Match,
}

/// What a connection has to lead to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    /// The node with the dialled address. Its certificate must identify it as that host.
    Named,
    /// Any node of the cluster.
    AnyNode,
}

impl Connector {
    /// Creates the connector of the node with this configuration and data directory.
    pub fn new(config: &Config, incarnation: Uuid) -> Self {
        Connector(Arc::new(Inner {
            connect: config.connect.clone(),
            book: AddressBook::new(config, incarnation),
            lookups: Mutex::default(),
        }))
    }

    /// Returns a channel to the node at the endpoint's `host:port`, without blocking. It connects on
    /// first use, and reconnects on the next use after it broke.
    ///
    /// The connector limits the time of each step. Do not set a connect timeout on the endpoint,
    /// which would also abort an attempt that has just received a hint.
    pub fn channel(&self, to: &Endpoint) -> Channel {
        let connector = self.clone();
        to.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let connector = connector.clone();
            async move {
                let address = uri.authority().map_or("", |address| address.as_str());
                let socket = connector.dial_detached(address).await;
                socket.map(TokioIo::new).map_err(io::Error::other)
            }
        }))
    }

    pub(crate) fn book(&self) -> &AddressBook {
        &self.0.book
    }

    /// Checks on a new connection that the node at `address` responds.
    ///
    /// # Errors
    /// A message for the operator, with the failure at each IP address.
    pub(crate) async fn check(&self, address: &str) -> Result<(), String> {
        match self.locate(address).await?.matched {
            Match::Exact | Match::Alias => Ok(()),
            Match::AddressOnly | Match::OtherNode => {
                Err("a node with another data directory responds".to_owned())
            }
        }
    }

    /// Exchanges announcements with whichever node `shared_address` leads to, on a new connection.
    /// Returns that node's own address.
    ///
    /// # Errors
    /// A message for the operator.
    pub(crate) async fn sample(&self, shared_address: &str) -> Result<String, String> {
        let resolved = self.resolve(shared_address).await?;
        let chosen = resolved.choose(&mut rand::rng()).copied();
        let at = chosen.ok_or("the name has no IP address")?;
        let reply = self.probe(shared_address, at, Target::AnyNode).await?;
        Ok(reply.address)
    }

    /// Dials in a task of its own. A channel polls its connection attempt only while a request waits
    /// for it, and would pass an old failure to the next request.
    async fn dial_detached(&self, address: &str) -> Result<Socket, String> {
        loop {
            let connector = self.clone();
            let address = address.to_owned();
            let attempt = tokio::spawn(async move {
                let result = connector.dial(&address).await;
                (result, Instant::now())
            });
            let (result, ended) = attempt.await.map_err(|error| error.to_string())?;
            let is_outdated = match &result {
                Ok(socket) => socket.handle().is_closed(),
                Err(_) => ended.elapsed() > FAILURE_AGE_MAX,
            };
            if !is_outdated {
                return result;
            }
        }
    }

    async fn dial(&self, address: &str) -> Result<Socket, String> {
        if let Ok(at) = address.parse() {
            let (socket, _) = self.open(address, at, Target::Named).await?;
            return Ok(socket);
        }
        let found = self.locate(address).await?;
        let (socket, _) = self.open(address, found.at, Target::Named).await?;
        self.book().connected(
            address,
            found.at.ip(),
            found.process,
            found.matched,
            socket.handle(),
        );
        Ok(socket)
    }

    /// Finds the IP address at which the node with `address` responds.
    async fn locate(&self, address: &str) -> Result<Found, String> {
        let mut hints = self.book().watch();
        let mut lookup = std::pin::pin!(self.resolve(address));
        let mut is_resolving = true;
        let mut resolved = Vec::new();
        let mut tried = BTreeSet::new();
        let mut probes = FuturesUnordered::new();
        let mut failures = Vec::new();
        let mut best: Option<Found> = None;
        let mut settle_at = None;
        loop {
            // Probe each candidate once, as soon as it is known.
            let from_dns = resolved.iter().copied().take(RESOLVED_MAX);
            for at in from_dns.chain(self.book().candidates(address)) {
                if tried.len() < CANDIDATES_MAX && tried.insert(at) {
                    probes.push(self.identify(address, at));
                }
            }
            if probes.is_empty() && !is_resolving {
                break;
            }

            tokio::select! {
                result = &mut lookup, if is_resolving => {
                    is_resolving = false;
                    match result {
                        Ok(addresses) => resolved = addresses,
                        Err(why) => failures.push(why),
                    }
                }
                Some(result) = probes.next() => match result {
                    Ok(found) if found.matched == Match::Exact => return Ok(found),
                    Ok(found) => {
                        settle_at.get_or_insert(Instant::now() + BETTER_MATCH_TIMEOUT);
                        if best.as_ref().is_none_or(|best| found.matched > best.matched) {
                            best = Some(found);
                        }
                    }
                    Err(why) => failures.push(why),
                },
                _ = hints.changed() => {}
                () = tokio::time::sleep_until(settle_at.unwrap_or_else(Instant::now)),
                    if settle_at.is_some() => break,
            }
        }

        // Sorted, so that callers that log only changes see the same message for the same failures.
        failures.sort();
        best.ok_or_else(|| failures.join(", "))
    }

    /// Probes one candidate. Fails if another node responds.
    async fn identify(&self, address: &str, at: SocketAddr) -> Result<Found, String> {
        let reply = self.probe(address, at, Target::Named).await?;
        let matched = self.book().judge(address, &reply);
        if matched == Match::OtherNode {
            return Err(format!("{at}: the node there is {}", reply.address));
        }
        Ok(Found {
            at,
            process: reply.announcement.map_or(0, |sender| sender.process),
            matched,
        })
    }

    /// Exchanges announcements with the node at `at`, on a connection that is closed afterwards.
    async fn probe(
        &self,
        address: &str,
        at: SocketAddr,
        target: Target,
    ) -> Result<pb::ProbeReply, String> {
        // Make a channel of exactly this connection.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| format!("{address} is not a valid node address"))?;
        let (socket, names) = self.open(address, at, target).await?;
        let handle = socket.handle().clone();
        let mut unused = Some(TokioIo::new(socket));
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let socket = unused.take();
            std::future::ready(socket.ok_or_else(|| io::Error::other("the connection was closed")))
        }));

        let request = pb::ProbeRequest {
            announcement: Some(self.book().announcement()),
        };
        let mut client = CoordinationClient::new(channel);
        let reply = match timeout(STEP_TIMEOUT, client.probe(request)).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) => {
                let why = handle.read_error().unwrap_or(status.message());
                return Err(format!("{at}: {why}"));
            }
            Err(_) => {
                handle.close();
                return Err(format!("{at}: connected, but no response"));
            }
        };

        // A node may speak only for an address that its certificate names.
        if reply.address.len() > ADDRESS_BYTES_MAX || !is_address(&reply.address) {
            return Err(format!("{at}: the node there reports no valid address"));
        }
        if let (Target::AnyNode, Some(names)) = (target, &names) {
            check_names(names, &reply.address, at)?;
        }
        if let Some(announcement) = &reply.announcement {
            self.book().learn(announcement, names.as_ref());
        }
        Ok(reply)
    }

    /// Connects to `at`, and authenticates the peer for the host of `address`.
    async fn open(
        &self,
        address: &str,
        at: SocketAddr,
        target: Target,
    ) -> Result<(Socket, Option<NodeNames>), String> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let connecting = async {
            let stream = TcpStream::connect(at).await?;
            stream.set_nodelay(true)?;
            self.book().note_source(stream.local_addr()?.ip());
            self.0.connect.secure(host, stream).await
        };
        let Secured { stream, names } = match timeout(STEP_TIMEOUT, connecting).await {
            Ok(Ok(secured)) => secured,
            Ok(Err(error)) => return Err(format!("{at}: {error}")),
            Err(_) => return Err(format!("{at}: the connection timed out")),
        };
        if let (Target::Named, Some(names)) = (target, &names) {
            check_names(names, address, at)?;
        }
        Ok((Socket::new(stream), names))
    }

    /// Returns the IP addresses that DNS has for `address`.
    async fn resolve(&self, address: &str) -> Result<Vec<SocketAddr>, String> {
        if let Ok(at) = address.parse() {
            return Ok(vec![at]);
        }
        let lookup = self
            .0
            .lookups
            .lock()
            .entry(address.to_owned())
            .or_insert_with(|| self.start_lookup(address.to_owned()))
            .clone();
        match timeout(STEP_TIMEOUT, lookup).await {
            Ok(Ok(addresses)) if addresses.is_empty() => Err("the name has no IP address".into()),
            Ok(Ok(addresses)) => Ok(addresses),
            Ok(Err(why)) => Err(format!("the DNS lookup failed: {why}")),
            Err(_) => Err("the DNS lookup timed out".into()),
        }
    }

    /// Starts a lookup that removes itself from the running ones when it ends.
    fn start_lookup(&self, address: String) -> Lookup {
        let inner = self.0.clone();
        let task = tokio::spawn(async move {
            let result = inner.connect.resolve(&address).await;
            inner.lookups.lock().remove(&address);
            result.map_err(|error| error.to_string())
        });
        task.map(|ended| ended.unwrap_or_else(|error| Err(error.to_string())))
            .boxed()
            .shared()
    }
}

/// Fails unless a certificate with these names identifies the node at `address`.
fn check_names(names: &NodeNames, address: &str, at: SocketAddr) -> Result<(), String> {
    if names.cover_address(address) {
        return Ok(());
    }
    Err(format!(
        "{at}: the certificate does not identify the node at {address}: it identifies the node at \
         {names}"
    ))
}

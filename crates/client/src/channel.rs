//! Node discovery, and the connection to the chosen node.
//!
//! A client has one connection at a time. It is opened lazily, to the host in the connection string
//! or to a node chosen from gossip. It moves when a node redirects to the leader, and is dropped
//! when the node is unreachable.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::gossip::gossip_client::GossipClient;
use annals_proto::event_store::client::gossip::member_info::VNodeState;
use annals_proto::event_store::client::gossip::{ClusterInfo, MemberInfo};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Mutex;
use tonic::Request;
use tonic::metadata::{AsciiMetadataValue, MetadataValue};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::error::find_cause;
use crate::password_file::PasswordFile;
use crate::token::Tokens;
use crate::{Error, Host, NodePreference, Settings};

/// HTTP/2 flow control windows, large enough for full throughput on a high-latency link.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// The largest HTTP/2 frame that the client accepts. A node sends a long read in pieces of this size.
const FRAME_BYTES_MAX: u32 = 64 * 1024;

/// How long discovery waits for one host before it also asks the next. A machine that is down does
/// not refuse connections, and would otherwise cost every new client the whole gossip timeout.
pub(crate) const NEXT_HOST_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct Connector {
    settings: Settings,
    current: Mutex<Option<Channel>>,
    /// A connection that the caller has provided. If set, no other is used.
    given: Option<Channel>,
    /// Shared with the connectors from [`Connector::another`].
    password_file: Option<Arc<PasswordFile>>,
    /// Shared like `password_file`.
    tokens: Option<Arc<Tokens>>,
}

impl Connector {
    pub(crate) fn new(settings: Settings) -> Self {
        Connector {
            password_file: PasswordFile::of(&settings).map(Arc::new),
            tokens: settings.token.clone().map(Tokens::new).map(Arc::new),
            settings,
            current: Mutex::new(None),
            given: None,
        }
    }

    pub(crate) fn on(channel: Channel, settings: Settings) -> Self {
        Connector {
            given: Some(channel),
            ..Connector::new(settings)
        }
    }

    /// Returns a new, unconnected connector with the same settings.
    pub(crate) fn another(&self) -> Self {
        Connector {
            given: self.given.clone(),
            password_file: self.password_file.clone(),
            tokens: self.tokens.clone(),
            ..Connector::new(self.settings.clone())
        }
    }

    /// Returns true if the connection was provided by the caller, so that no other node can be tried.
    pub(crate) fn is_fixed(&self) -> bool {
        self.given.is_some()
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the `authorization` header with the latest token, or with the password from a file.
    pub(crate) fn authorization(&self) -> Option<AsciiMetadataValue> {
        match &self.tokens {
            Some(tokens) => tokens.authorization(),
            None => self.password_file.as_ref()?.authorization(),
        }
    }

    /// Looks for other credentials after the server has rejected the header `rejected`. Returns true
    /// if there are some.
    pub(crate) async fn renew_credentials(
        &self,
        rejected: Option<&AsciiMetadataValue>,
    ) -> Result<bool, Error> {
        if let Some(tokens) = &self.tokens {
            tokens.refresh(rejected).await?;
        } else if let Some(file) = &self.password_file {
            file.reload().await?;
        }
        Ok(self.authorization().as_ref() != rejected)
    }

    /// Prepares a request: opens the connection if necessary, and gets the current token.
    pub(crate) async fn channel(&self) -> Result<Channel, Error> {
        // The token comes second, because it could expire during a long discovery.
        let channel = self.connection().await?;
        if let Some(tokens) = &self.tokens {
            tokens.refresh(None).await?;
        }
        Ok(channel)
    }

    async fn connection(&self) -> Result<Channel, Error> {
        if let Some(channel) = &self.given {
            return Ok(channel.clone());
        }
        // The lock is held while connecting, so that concurrent callers share one attempt.
        let mut current = self.current.lock().await;
        if let Some(channel) = &*current {
            return Ok(channel.clone());
        }
        if let Some(file) = &self.password_file {
            file.reload().await?;
        }
        let channel = if self.settings.discover {
            self.discover().await?
        } else {
            let host = self
                .settings
                .hosts
                .first()
                .ok_or_else(|| Error::NoNode("no host is configured".to_owned()))?;
            self.connect(host).await?
        };
        *current = Some(channel.clone());
        Ok(channel)
    }

    /// Replaces the connection with one to this node. If that fails, no connection is left.
    pub(crate) async fn move_to(&self, name: String, port: u16) -> Result<(), Error> {
        if self.given.is_some() {
            return Err(Error::NotLeader {
                leader: Host { name, port }.to_string(),
            });
        }
        let channel = self.connect(&Host { name, port }).await;
        let mut current = self.current.lock().await;
        *current = None;
        *current = Some(channel?);
        Ok(())
    }

    /// Drops the connection.
    pub(crate) async fn disconnect(&self) {
        *self.current.lock().await = None;
    }

    /// Queries the configured hosts in rounds, and connects to the first suitable member reported.
    async fn discover(&self) -> Result<Channel, Error> {
        let started = Instant::now();
        let timeout = self.settings.leader_wait.max(self.settings.gossip_timeout);
        let contacted = self.settings.hosts.len();
        let mut attempts = 0;

        // A query to a silent host continues through later rounds, which do not wait for its timeout.
        let mut queries = FuturesUnordered::new();
        let mut pending_hosts = HashSet::new();
        loop {
            let mut responders = HashSet::new();
            let mut is_leaderless = false;
            let mut last = Error::NoNode("no host is configured".to_owned());
            let mut hosts = self.settings.hosts.iter().enumerate();
            loop {
                // Get a host's view of the cluster. If it is slow, also ask the next one.
                let next_host = hosts.find(|(index, _)| !pending_hosts.contains(index));
                if let Some((index, host)) = next_host {
                    pending_hosts.insert(index);
                    queries.push(async move { (index, host, self.gossip(host).await) });
                }
                let (index, host, gossip) =
                    match tokio::time::timeout(NEXT_HOST_DELAY, queries.next()).await {
                        Ok(Some(response)) => response,
                        Ok(None) => break,
                        Err(_elapsed) if next_host.is_none() && !responders.is_empty() => break,
                        Err(_elapsed) => continue,
                    };
                pending_hosts.remove(&index);
                let members = match gossip {
                    Ok(info) => info.members,
                    Err(error) => {
                        last = Error::NoNode(format!("{host}: {error}"));
                        continue;
                    }
                };
                responders.insert(index);

                // Choose a member, and connect to it.
                let Some(chosen) = choose(&members, self.settings.node_preference, host) else {
                    is_leaderless |= members.iter().any(waits_for_leader);
                    last = Error::NoNode(format!("{host} reports no available node"));
                    continue;
                };
                match self.connect(&chosen).await {
                    Ok(channel) => return Ok(channel),
                    Err(error) if started.elapsed() >= timeout => return Err(error),
                    // Other nodes briefly continue to report a leader that has failed.
                    Err(Error::NoNode(why)) => {
                        last = Error::NoNode(format!(
                            "{host} responds, but the node that it recommends does not: {why}"
                        ));
                    }
                    Err(error) => last = error,
                }
            }

            // The round has failed. While hosts respond, keep trying until `leader_wait` expires.
            attempts += 1;
            let responded = responders.len();
            let may_wait = responded > 0 && started.elapsed() < self.settings.leader_wait;
            if attempts >= self.settings.max_discover_attempts && !may_wait {
                return Err(if is_leaderless {
                    Error::NoLeader {
                        responded,
                        contacted,
                    }
                } else {
                    last
                });
            }
            tokio::time::sleep(self.settings.discovery_interval).await;
        }
    }

    async fn gossip(&self, host: &Host) -> Result<ClusterInfo, Error> {
        let request = async {
            let channel = self.connect(host).await?;
            Ok(GossipClient::new(channel)
                .read(even_without_quorum(Request::new(Empty {})))
                .await?
                .into_inner())
        };
        match tokio::time::timeout(self.settings.gossip_timeout, request).await {
            Ok(result) => result,
            Err(_) => Err(Error::NoNode("the gossip request timed out".to_owned())),
        }
    }

    async fn connect(&self, host: &Host) -> Result<Channel, Error> {
        let scheme = if self.settings.tls { "https" } else { "http" };
        let mut endpoint = Endpoint::from_shared(format!("{scheme}://{host}"))
            .map_err(|error| Error::NoNode(format!("{host} is not a valid address: {error}")))?
            .connect_timeout(self.settings.gossip_timeout)
            .tcp_nodelay(true)
            .max_frame_size(FRAME_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        if let Some(interval) = self.settings.keep_alive_interval {
            endpoint = endpoint
                .http2_keep_alive_interval(interval.max(Duration::from_millis(1)))
                .keep_alive_timeout(self.settings.keep_alive_timeout)
                .keep_alive_while_idle(true);
        }
        if self.settings.tls {
            let tls = self
                .tls()
                .await?
                .domain_name(self.settings.tls_server_name.as_ref().unwrap_or(&host.name));
            endpoint = endpoint
                .tls_config(tls)
                .map_err(|error| Error::Tls(causes(&error)))?;
        }

        // The endpoint's own timeout ends with the TCP handshake, which even a frozen process completes.
        let connecting = tokio::time::timeout(self.settings.gossip_timeout, endpoint.connect());
        let connected = connecting
            .await
            .map_err(|_| Error::NoNode(format!("cannot connect to {host}: it does not respond")))?;
        connected.map_err(|error| {
            let why = causes(&error);
            Error::NoNode(format!(
                "cannot connect to {host}: {why}{}",
                self.hint(&error)
            ))
        })
    }

    /// The most likely remedy for this failure to connect.
    fn hint(&self, error: &tonic::transport::Error) -> &'static str {
        match find_cause::<rustls::Error>(error) {
            Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer))
                if self.settings.tls_ca_file.is_none() =>
            {
                " (set tlsCaFile to the certificate of the server's CA)"
            }
            Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
                " (the server seems to run without TLS: add tls=false)"
            }
            Some(_) | None => "",
        }
    }

    async fn tls(&self) -> Result<ClientTlsConfig, Error> {
        if !self.settings.tls_verify_cert {
            return Err(Error::Tls(
                "tlsVerifyCert=false is not supported by this client, because it allows anyone to impersonate \
                 the server; set tlsCaFile to the certificate of the server's CA"
                    .to_owned(),
            ));
        }
        let mut tls = match &self.settings.tls_ca_file {
            Some(file) => ClientTlsConfig::new()
                .ca_certificate(Certificate::from_pem(certificate(file).await?)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        if let Some((certificate_file, key)) = &self.settings.user_certificate {
            tls = tls.identity(Identity::from_pem(
                certificate(certificate_file).await?,
                read(key).await?,
            ));
        }
        Ok(tls)
    }
}

/// Makes a node serve a gossip request even if it is partitioned from its cluster. After a response
/// without a leader, this client tries the next host, and uses the response to explain the failure.
pub(crate) fn even_without_quorum(mut request: Request<Empty>) -> Request<Empty> {
    request
        .metadata_mut()
        .insert("annals-consistency", MetadataValue::from_static("local"));
    request
}

/// Reads a file that must contain a certificate. With an empty file no server would be trusted, and
/// the error would wrongly blame the server.
async fn certificate(file: &std::path::Path) -> Result<Vec<u8>, Error> {
    const BEGIN: &[u8] = b"-----BEGIN CERTIFICATE-----";
    let pem = read(file).await?;
    if pem.windows(BEGIN.len()).any(|window| window == BEGIN) {
        Ok(pem)
    } else {
        Err(Error::Tls(format!(
            "{} contains no PEM certificate",
            file.display()
        )))
    }
}

async fn read(file: &std::path::Path) -> Result<Vec<u8>, Error> {
    tokio::fs::read(file)
        .await
        .map_err(|error| Error::Tls(format!("cannot read {}: {error}", file.display())))
}

fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let cause = error.to_string();
        // Some errors only repeat their cause.
        if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
        source = error.source();
    }
    text
}

/// Chooses the best live member, unless the preference is random.
///
/// Ties go to the `responder`, which sent the list, and otherwise to the first one. A follower
/// cannot tell whether the other followers are alive.
fn choose(members: &[MemberInfo], preference: NodePreference, responder: &Host) -> Option<Host> {
    let serving =
        |member: &&MemberInfo| member.is_alive && rank(member.state(), preference).is_some();
    let serving: Vec<_> = members.iter().filter(serving).collect();
    let chosen = if preference == NodePreference::Random {
        // This only spreads the load, so the quality of the random number does not matter.
        let random = uuid::Uuid::new_v4().as_u64_pair().1;
        let index = usize::try_from(random % serving.len().max(1) as u64).unwrap_or(0);
        serving.get(index).copied()
    } else {
        serving.into_iter().min_by_key(|member| {
            let is_responder = host_of(member).as_ref() == Some(responder);
            (rank(member.state(), preference), !is_responder)
        })
    };
    host_of(chosen?)
}

fn host_of(member: &MemberInfo) -> Option<Host> {
    let end_point = member.http_end_point.as_ref()?;
    Some(Host {
        name: end_point.address.clone(),
        port: u16::try_from(end_point.port).ok()?,
    })
}

/// True for a live member that is waiting for an election.
fn waits_for_leader(member: &MemberInfo) -> bool {
    member.is_alive && member.state() == VNodeState::Unknown
}

/// Ranks a member; lower is better. Returns `None` if it does not serve requests.
fn rank(state: VNodeState, preference: NodePreference) -> Option<u8> {
    use NodePreference::{Follower, Leader, Random, ReadOnlyReplica};
    let replica = matches!(
        state,
        VNodeState::ReadOnlyReplica
            | VNodeState::PreReadOnlyReplica
            | VNodeState::ReadOnlyLeaderless
    );
    let leader = state == VNodeState::Leader;
    let follower = state == VNodeState::Follower;
    if !(replica || leader || follower) {
        return None;
    }
    Some(match preference {
        Leader if leader => 0,
        Leader if follower => 1,
        Follower if follower => 0,
        Follower if leader => 1,
        ReadOnlyReplica if replica => 0,
        ReadOnlyReplica if follower => 1,
        Random => 0,
        Leader | Follower | ReadOnlyReplica => 2,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use annals_proto::event_store::client::gossip::EndPoint;

    fn host(port: u16) -> Host {
        let name = "h".to_owned();
        Host { name, port }
    }

    fn member(port: u32, state: VNodeState, is_alive: bool) -> MemberInfo {
        MemberInfo {
            state: state.into(),
            is_alive,
            http_end_point: Some(EndPoint {
                address: "h".to_owned(),
                port,
            }),
            ..MemberInfo::default()
        }
    }

    #[test]
    fn the_preferred_live_member_is_chosen() {
        let members = [
            member(1, VNodeState::Follower, false),
            member(2, VNodeState::Leader, true),
            member(3, VNodeState::Follower, true),
            member(4, VNodeState::ReadOnlyReplica, true),
            member(5, VNodeState::CatchingUp, true),
        ];
        let port = |preference| choose(&members, preference, &host(2)).map(|host| host.port);
        assert_eq!(port(NodePreference::Leader), Some(2));
        assert_eq!(port(NodePreference::Follower), Some(3));
        assert_eq!(port(NodePreference::ReadOnlyReplica), Some(4));
        let without_replica = choose(&members[..3], NodePreference::ReadOnlyReplica, &host(2));
        assert_eq!(without_replica.map(|host| host.port), Some(3));
        assert_eq!(
            choose(&members[4..], NodePreference::Leader, &host(2)),
            None
        );
    }

    #[test]
    fn among_equals_the_member_that_has_responded_is_chosen() {
        let members = [
            member(1, VNodeState::Follower, true),
            member(2, VNodeState::Leader, true),
            member(3, VNodeState::Follower, true),
        ];
        let chosen = |preference| choose(&members, preference, &host(3));
        assert_eq!(chosen(NodePreference::Follower), Some(host(3)));
        assert_eq!(chosen(NodePreference::ReadOnlyReplica), Some(host(3)));
        assert_eq!(chosen(NodePreference::Leader), Some(host(2)));
    }

    #[test]
    fn an_election_is_distinguished_from_a_node_that_is_gone_or_new() {
        assert!(waits_for_leader(&member(1, VNodeState::Unknown, true)));
        assert!(!waits_for_leader(&member(1, VNodeState::Unknown, false)));
        assert!(!waits_for_leader(&member(
            1,
            VNodeState::Initializing,
            true
        )));
    }
}

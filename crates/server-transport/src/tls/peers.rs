//! Secures outgoing connections to other nodes, which [`annals_raft::Connector`] opens.
//!
//! The peer must show a certificate of the CA for the called host, as every client expects, and it
//! must be a node of this cluster: another owner of a certificate for that host must not get log
//! entries. This node shows its own certificate for the same check by the peer.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use annals_raft::{Connect, Secured};
use annals_server_config::Config;
use annals_server_config::address::is_loopback;
use futures::future::BoxFuture;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::mismatch::{Diagnosed, Mismatch, MismatchLog};
use super::{ClientIdentity, Tls};

/// Returns the transport to other nodes: TLS, if that is configured. Without TLS, it connects
/// beyond this machine only if `insecure` is set.
pub fn connector(config: &Config, tls: Option<&Tls>) -> Arc<dyn Connect> {
    let mismatches = MismatchLog::default();
    match tls {
        Some(tls) => Arc::new(WithTls {
            tls: tls.clone(),
            mismatches,
        }),
        None => Arc::new(WithoutTls {
            is_loopback_only: !config.insecure,
            mismatches,
        }),
    }
}

/// An error when connecting to a peer.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error(
        "cannot connect to {0} without TLS: configure certificates on the nodes (--tls-cert, \
         --tls-key, --tls-ca), or set `insecure`"
    )]
    TlsRequired(String),
    #[error("this node has no CA to verify its peers with: set `tls_ca` (--tls-ca)")]
    NoCa,
    #[error("{0} is not a valid host name")]
    Host(String),
    #[error("TLS handshake with {host} failed: {source}")]
    Handshake { host: String, source: io::Error },
}

impl From<DialError> for io::Error {
    fn from(error: DialError) -> Self {
        io::Error::other(error)
    }
}

struct WithoutTls {
    is_loopback_only: bool,
    mismatches: MismatchLog,
}

impl Connect for WithoutTls {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            // The missing TLS is the reason to report, whether or not the name exists.
            if self.is_loopback_only && !is_loopback(address) {
                return Err(DialError::TlsRequired(address.to_owned()).into());
            }
            Ok(tokio::net::lookup_host(address).await?.collect())
        })
    }

    fn secure<'a>(
        &'a self,
        host: &'a str,
        stream: TcpStream,
    ) -> BoxFuture<'a, io::Result<Secured>> {
        Box::pin(async move {
            // Check the IP address instead of the name, because a hint may have chosen it.
            if self.is_loopback_only && !stream.peer_addr()?.ip().is_loopback() {
                return Err(DialError::TlsRequired(host.to_owned()).into());
            }
            Ok(Secured {
                stream: Box::new(Diagnosed::new(stream, host, &self.mismatches)),
                names: None,
            })
        })
    }
}

struct WithTls {
    tls: Tls,
    mismatches: MismatchLog,
}

impl Connect for WithTls {
    fn secure<'a>(
        &'a self,
        host: &'a str,
        stream: TcpStream,
    ) -> BoxFuture<'a, io::Result<Secured>> {
        Box::pin(self.handshake(host, stream))
    }
}

impl WithTls {
    /// Performs the handshake with the current certificates.
    async fn handshake(&self, host: &str, stream: TcpStream) -> io::Result<Secured> {
        let name =
            ServerName::try_from(host.to_owned()).map_err(|_| DialError::Host(host.to_owned()))?;
        let client = self.tls.0.current.load().client.clone();
        let connector = TlsConnector::from(client.ok_or(DialError::NoCa)?);
        let stream = connector.connect(name, stream).await.map_err(|source| {
            if let Some(mismatch) = Mismatch::of_handshake(&source) {
                return self.mismatches.outgoing(host, mismatch);
            }
            let host = host.to_owned();
            DialError::Handshake { host, source }.into()
        })?;

        // The caller checks that these names include the node that it wants to reach.
        let (_, session) = stream.get_ref();
        let identity = session
            .peer_certificates()
            .and_then(<[_]>::first)
            .and_then(|certificate| ClientIdentity::of(certificate, &self.tls.0.files.cluster));
        let Some(ClientIdentity::Node { names, .. }) = identity else {
            return Err(self.mismatches.outgoing(host, Mismatch::NotANode));
        };
        Ok(Secured {
            stream: Box::new(Diagnosed::new(stream, host, &self.mismatches)),
            names: Some(names),
        })
    }
}

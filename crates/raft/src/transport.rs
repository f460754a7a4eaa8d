//! Connections between nodes, and the hosts that a caller has proved to be.
//!
//! [`crate::network::peer`] decides a connection's purpose, window sizes and pings. The process
//! that runs the node is responsible for encryption and certificates: it provides a [`Connect`],
//! and identifies callers by [`NodeNames`].
//!
//! A certificate cannot contain a node's [`crate::identity`]. The cluster's id is
//! generated when the cluster forms, and node ids are allocated by its log, both after the
//! certificates are issued. Only a node's address exists before that. So a certificate names
//! *hosts*, and the membership maps each node to its address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The steps of connecting to a peer that the process provides.
pub trait Connect: Send + Sync + 'static {
    /// Looks up a `host:port` whose host is a name. The default uses the system's resolver.
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(tokio::net::lookup_host(address).await?.collect()) })
    }

    /// Encrypts and authenticates a new connection to `host`, which has no brackets. The caller
    /// limits the time.
    ///
    /// # Errors
    /// The peer is not a node of this cluster, or its certificate is not valid for `host`. The
    /// message is shown to operators.
    fn secure<'a>(&'a self, host: &'a str, stream: TcpStream)
    -> BoxFuture<'a, io::Result<Secured>>;
}

/// A connection in both directions.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// A connection that is ready for HTTP/2.
pub struct Secured {
    /// The connection, on which no request has been sent yet.
    pub stream: Box<dyn ByteStream>,
    /// The nodes that the peer has proved to be. `None` without TLS.
    pub names: Option<NodeNames>,
}

/// Connections without TLS.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClearText;

impl Connect for ClearText {
    fn secure<'a>(&'a self, _: &'a str, stream: TcpStream) -> BoxFuture<'a, io::Result<Secured>> {
        Box::pin(std::future::ready(Ok(Secured {
            stream: Box::new(stream),
            names: None,
        })))
    }
}

/// The hosts that a caller has proved to be, by its certificate.
///
/// The code that mounts [`crate::NodeServices`] puts it into the extensions of each request that
/// came over TLS. A member's request is then rejected unless the host of its address is among
/// these, so a node cannot impersonate another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeNames(Arc<[String]>);

impl NodeNames {
    /// Takes names as they appear in certificates. A leading `*.` matches exactly one label.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        NodeNames(names.into_iter().map(|name| plain(&name)).collect())
    }

    /// True if one of the names matches this host. An IPv6 address may be in brackets.
    pub fn cover(&self, host: &str) -> bool {
        let host = plain(host);
        self.0.iter().any(|name| match name.strip_prefix("*.") {
            Some(domain) => host
                .split_once('.')
                .is_some_and(|(label, rest)| !label.is_empty() && rest == domain),
            None => *name == host,
        })
    }

    /// True if the host of a `host:port` is among them.
    pub(crate) fn cover_address(&self, address: &str) -> bool {
        self.cover(address.rsplit_once(':').map_or(address, |(host, _)| host))
    }
}

impl std::fmt::Display for NodeNames {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

/// Normalizes a host for comparison: no brackets, no trailing dot, lower case.
fn plain(host: &str) -> String {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .trim_end_matches('.')
        .to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> NodeNames {
        NodeNames::new(names.iter().map(|name| (*name).to_owned()))
    }

    #[test]
    fn a_host_is_covered_by_its_name_in_any_case() {
        let names = names(&["node-1.example", "::1", "127.0.0.1"]);
        for host in [
            "node-1.example",
            "Node-1.Example",
            "node-1.example.",
            "[::1]",
            "::1",
            "127.0.0.1",
        ] {
            assert!(names.cover(host), "{host}");
        }
        for host in ["node-2.example", "example", "x.node-1.example", ""] {
            assert!(!names.cover(host), "{host}");
        }
        assert!(names.cover_address("node-1.example:2113") && names.cover_address("[::1]:2113"));
        assert!(!names.cover_address("node-2.example:2113"));
    }

    #[test]
    fn a_star_stands_for_one_label() {
        let names = names(&["*.annals-headless"]);
        assert!(names.cover("annals-0.annals-headless"));
        for host in [
            "annals-headless",
            "a.b.annals-headless",
            ".annals-headless",
            "annals-0.other",
        ] {
            assert!(!names.cover(host), "{host}");
        }
    }
}

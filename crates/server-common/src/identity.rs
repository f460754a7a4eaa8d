//! Identities in certificates.
//!
//! | a name in the certificate | whose it is |
//! |---|---|
//! | URI `annals://<cluster>/node/<host>` | a node of that cluster, reached at that host |
//! | URI `annals://<cluster>/user/<name>` | that user |
//! | common name of the subject, and no URI `annals://…` | the user of that name |
//!
//! `<cluster>` is the option `cluster_name`, not the cluster's id, because certificates are made
//! before the cluster is. For the same reason, a node is named by the host of its `node_address`,
//! not by its number ([`annals_raft::NodeNames`]). Nodes may share a certificate, which then names
//! several hosts, or all hosts of a domain with `*.domain`. Then each of them can speak for the
//! others.
//!
//! A certificate that names only other clusters identifies nobody here, even if the CA signed it:
//! clusters may share a CA without trusting each other.
//!
//! Only verified certificates get here.

use std::sync::Arc;

use annals_raft::NodeNames;
use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

const SCHEME: &str = "annals://";

/// The user name in the certificate of a proxy, such as `annals-sql`. Its holder has no permissions, but
/// may name the addresses of its clients. No account can have this name, because it starts with `$`.
pub const PROXY_NAME: &str = "$proxy";

/// The identity of a connection's peer, proved by a certificate that this cluster's CA signed and
/// that was valid when the connection began.
///
/// It is in the extensions of every `http::Request` of such a connection, and from there in those
/// of `tonic::Request`. It is absent if nothing was proved: without TLS, without a certificate, or
/// with one that names nobody of this cluster. Cloning it is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientIdentity {
    /// A node of this cluster. Calls that one node forwards to another have this identity, whoever
    /// made them first.
    Node {
        /// The cluster's name: this node's `cluster_name`.
        cluster: Arc<str>,
        /// The hosts that it may be.
        names: NodeNames,
    },
    /// A user, by name. The certificate does not prove that such a user exists, nor its
    /// permissions.
    User(Arc<str>),
}

impl ClientIdentity {
    /// Returns the identity in a verified certificate, for a cluster of this name.
    pub fn of(certificate: &CertificateDer<'_>, cluster: &str) -> Option<ClientIdentity> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let uris = uris(&certificate);
        let ours: Vec<_> = uris.iter().filter_map(|uri| name(uri, cluster)).collect();
        let nodes: Vec<_> = ours
            .iter()
            .filter_map(|name| name.strip_prefix("node/"))
            .collect();
        if !nodes.is_empty() {
            let names = NodeNames::new(nodes.into_iter().map(str::to_owned));
            return Some(ClientIdentity::Node {
                cluster: cluster.into(),
                names,
            });
        }
        let mut users = ours.iter().filter_map(|name| name.strip_prefix("user/"));
        match (users.next(), users.next()) {
            (Some(user), None) => Some(ClientIdentity::User(user.into())),
            // A certificate that names two users identifies neither.
            (Some(_), Some(_)) => None,
            (None, _) if uris.is_empty() => {
                common_name(&certificate).map(|name| ClientIdentity::User(name.into()))
            }
            (None, _) => None,
        }
    }
}

/// Returns the URI by which a certificate names a node.
pub fn node_uri(cluster: &str, host: &str) -> String {
    format!(
        "{SCHEME}{cluster}/node/{}",
        host.trim_start_matches('[').trim_end_matches(']')
    )
}

/// Returns the URI by which a certificate names a user.
pub fn user_uri(cluster: &str, user: &str) -> String {
    format!("{SCHEME}{cluster}/user/{user}")
}

/// Returns the part of a URI that names a node or a user of this cluster.
fn name<'a>(uri: &'a str, cluster: &str) -> Option<&'a str> {
    let name = uri
        .strip_prefix(SCHEME)?
        .strip_prefix(cluster)?
        .strip_prefix('/')?;
    // An empty name, as in `node/`, is invalid.
    let (_kind, subject) = name.split_once('/')?;
    if subject.is_empty() {
        return None;
    }
    Some(name)
}

/// Returns the URIs with our scheme.
fn uris<'a>(certificate: &'a X509Certificate<'_>) -> Vec<&'a str> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        return Vec::new();
    };
    let uri = |name: &'a GeneralName<'_>| match name {
        GeneralName::URI(uri) if uri.starts_with(SCHEME) => Some(*uri),
        _ => None,
    };
    names.value.general_names.iter().filter_map(uri).collect()
}

/// Returns the common name. None if there are several.
fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    let mut names = certificate.subject().iter_common_name();
    match (names.next(), names.next()) {
        (Some(name), None) => name.as_str().ok().filter(|name| !name.is_empty()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

    use super::*;

    fn of(common_name: &str, uris: &[&str]) -> Option<ClientIdentity> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        let uri = |uri: &&str| SanType::URI((*uri).try_into().expect("plain text"));
        params.subject_alt_names = uris.iter().map(uri).collect();
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        ClientIdentity::of(certificate.der(), "prod")
    }

    fn node(hosts: &[&str]) -> Option<ClientIdentity> {
        let names = NodeNames::new(hosts.iter().map(|host| (*host).to_owned()));
        Some(ClientIdentity::Node {
            cluster: "prod".into(),
            names,
        })
    }

    fn user(name: &str) -> Option<ClientIdentity> {
        Some(ClientIdentity::User(name.into()))
    }

    #[test]
    fn a_node_is_named_by_cluster_and_host() {
        assert_eq!(
            of("x", &[&node_uri("prod", "a.example")]),
            node(&["a.example"])
        );
        assert_eq!(of("x", &[&node_uri("prod", "[::1]")]), node(&["::1"]));
        assert_eq!(
            of("x", &["annals://prod/node/a", "annals://prod/node/b"]),
            node(&["a", "b"])
        );
        assert_eq!(
            of("x", &["annals://prod/user/u", "annals://prod/node/a"]),
            node(&["a"])
        );
    }

    #[test]
    fn a_user_is_named_by_uri_or_by_common_name() {
        assert_eq!(of("x", &[&user_uri("prod", "alice")]), user("alice"));
        assert_eq!(of("alice", &[]), user("alice"));
        assert_eq!(
            of("alice", &["https://example.org"]),
            user("alice"),
            "a URI that is not for us"
        );
        assert_eq!(
            of("x", &["annals://prod/user/a", "annals://prod/user/b"]),
            None,
            "two are nobody"
        );
        assert_eq!(of("", &[]), None);
    }

    #[test]
    fn a_certificate_of_another_cluster_has_no_identity() {
        for uri in [
            "annals://other/node/a",
            "annals://other/user/alice",
            "annals://prod2/node/a",
            "annals://prod/node/",
            "annals://prod/boss/a",
            "annals://prod",
        ] {
            assert_eq!(of("alice", &[uri]), None, "{uri}");
        }
        assert_eq!(
            of("x", &["annals://other/node/a", "annals://prod/node/b"]),
            node(&["b"])
        );
    }

    #[test]
    fn an_invalid_certificate_has_no_identity() {
        assert_eq!(
            ClientIdentity::of(&CertificateDer::from(vec![1, 2, 3]), "prod"),
            None
        );
    }
}

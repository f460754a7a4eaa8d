//! Direct connections to the members of a cluster.
//!
//! A member's name does not always lead to it: after it has moved, DNS returns its previous IP
//! address for a while, and another member may have that address by now. All members may share one
//! certificate, so TLS does not notice. Therefore a connection is used only after the node at its
//! other end has reported the expected cluster and id.

use std::time::Duration;

use annals_client::{Client, Host, Settings};
use annals_proto::annals::v1::{Node, StatusReply};
use futures::FutureExt as _;
use futures::future::select_ok;

use super::host;

/// How long a member may take to accept a connection and report its status.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A verified connection to one member.
pub(crate) struct Member {
    /// A client that connects only to this member.
    pub(crate) client: Client,
    /// The settings of that client.
    pub(crate) settings: Settings,
    /// The member's own view of the cluster, from when it was verified.
    pub(crate) status: StatusReply,
}

/// Connects to `node`, a member in `known`. Tries its name, and the IP address at which the node
/// that sent `known` has found it.
///
/// # Errors
/// A human-readable reason why neither leads to the member.
pub(crate) async fn connect(
    settings: &Settings,
    known: &StatusReply,
    node: &Node,
) -> Result<Member, String> {
    let mut candidates = vec![settings_by_name(settings, node)];
    candidates.extend(settings_by_ip(settings, node));
    let attempts = candidates
        .into_iter()
        .map(|candidate| verify(candidate, known, node).boxed());
    let (member, _) = select_ok(attempts).await?;
    Ok(member)
}

/// Connects to `node` only by its name, as an application does after discovery.
///
/// # Errors
/// A human-readable reason why the name does not lead to the member.
pub(crate) async fn connect_by_name(
    settings: &Settings,
    known: &StatusReply,
    node: &Node,
) -> Result<Member, String> {
    verify(settings_by_name(settings, node), known, node).await
}

fn settings_by_name(settings: &Settings, node: &Node) -> Settings {
    Settings {
        hosts: vec![host(&node.address)],
        discover: false,
        ..settings.clone()
    }
}

/// The certificate is still checked against the member's name.
fn settings_by_ip(settings: &Settings, node: &Node) -> Option<Settings> {
    let ip: std::net::IpAddr = node.ip.parse().ok()?;
    let Host { name, port } = host(&node.address);
    Some(Settings {
        hosts: vec![Host {
            name: ip.to_string(),
            port,
        }],
        discover: false,
        tls_server_name: settings.tls_server_name.clone().or(Some(name)),
        ..settings.clone()
    })
}

async fn verify(settings: Settings, known: &StatusReply, node: &Node) -> Result<Member, String> {
    let client = Client::new(settings.clone());
    let cluster = client.cluster();
    let status = match tokio::time::timeout(TIMEOUT, cluster.status()).await {
        Ok(status) => status.map_err(|error| error.to_string())?,
        Err(_) => return Err("no response".to_owned()),
    };
    check_identity(&status, &known.cluster, node.id)?;
    Ok(Member {
        client,
        settings,
        status,
    })
}

/// Checks that `status` comes from the node `id` of `cluster`.
fn check_identity(status: &StatusReply, cluster: &str, id: u64) -> Result<(), String> {
    if status.cluster.is_empty() {
        Err("the address leads to a node that has not joined a cluster".to_owned())
    } else if status.cluster != cluster {
        Err(format!(
            "the address leads to a node of another cluster, {}",
            status.cluster
        ))
    } else if status.node != id {
        Err(format!("the address leads to node {}", status.node))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_node_of_the_expected_cluster_is_accepted() {
        let is_accepted = |cluster: &str, node| {
            let status = StatusReply {
                cluster: cluster.to_owned(),
                node,
                ..StatusReply::default()
            };
            check_identity(&status, "ours", 2).is_ok()
        };
        assert!(is_accepted("ours", 2));
        assert!(!is_accepted("ours", 3));
        assert!(!is_accepted("theirs", 2));
        assert!(!is_accepted("", 0));
    }

    #[test]
    fn a_connection_by_ip_address_checks_the_certificate_against_the_name() {
        let settings: Settings = "kurrentdb://service:2113".parse().expect("valid");
        let mut node = Node {
            address: "annals-1.annals-headless:2114".to_owned(),
            ..Node::default()
        };
        assert!(settings_by_ip(&settings, &node).is_none());

        node.ip = "10.0.0.7".to_owned();
        let by_ip = settings_by_ip(&settings, &node).expect("the address is known");
        assert_eq!(by_ip.hosts[0].to_string(), "10.0.0.7:2114");
        assert_eq!(
            by_ip.tls_server_name.as_deref(),
            Some("annals-1.annals-headless")
        );
    }
}

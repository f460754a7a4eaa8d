//! `annals cluster hash`: compares the events of all nodes.

use std::collections::{BTreeMap, BTreeSet};

use annals_client::{Cluster, Error, Settings};
use annals_proto::annals::v1::ProjectionDigest;
use futures::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::member::{self, Member};
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// The events of all nodes, compared by a hash over all of them.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hashes {
    /// Events up to this position were compared.
    position: u64,
    /// True if all responding nodes have the same hash and the same projection states. False
    /// also if too few nodes responded for a comparison.
    equal: bool,
    /// The members of the cluster.
    nodes: Vec<NodeHash>,
}

/// The hash of one node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeHash {
    /// Id of the node.
    node: u64,
    /// Address of the node, HOST:PORT.
    address: String,
    /// Hash of its events up to the position, as 32 hexadecimal digits; null if it did not respond.
    hash: Option<String>,
}

/// A member and a direct connection to it.
struct ConnectedMember {
    id: u64,
    address: String,
    /// `None` if it does not respond.
    connection: Option<Member>,
}

pub(super) async fn run(
    settings: &Settings,
    cluster: &Cluster,
    position: Option<u64>,
    views: bool,
    format: Format,
) -> Result<(), Failure> {
    // Connect to each member directly, so that each reports its own hash.
    let status = cluster.status().await?;
    let connecting = status
        .nodes
        .iter()
        .map(|node| member::connect(settings, &status, node));
    let connections = join_all(connecting).await;
    let mut peers = Vec::new();
    for (node, connection) in status.nodes.iter().zip(connections) {
        if let Err(why) = &connection {
            eprintln!("warning: node {} at {}: {why}", node.id, node.address);
        }
        peers.push(ConnectedMember {
            id: node.id,
            address: node.address.clone(),
            connection: connection.ok(),
        });
    }
    let position = match position {
        Some(position) => position,
        None => common_tail(&peers)?,
    };
    if position == 0 {
        return Err(Failure::new(
            Code::NotFound,
            anyhow::anyhow!("no event has been replicated to all nodes yet"),
        ));
    }

    // Collect the hashes. A node that does not respond is reported and left out of the comparison.
    let mut hashes = Vec::new();
    let mut projections = Vec::new();
    for peer in &peers {
        let Some(connection) = &peer.connection else {
            hashes.push(None);
            continue;
        };
        let member = connection.client.cluster();
        let reply = if views {
            member.hash_with_views(Some(position)).await
        } else {
            member.hash(Some(position)).await
        };
        let reply = match reply {
            Ok(reply) => Some(reply),
            Err(error @ Error::AccessDenied(_)) => return Err(error.into()),
            Err(error) => {
                eprintln!("warning: node {} at {}: {error}", peer.id, peer.address);
                None
            }
        };
        hashes.push(reply.as_ref().map(|reply| reply.hash.clone()));
        projections.extend(reply.into_iter().flat_map(|reply| reply.projections));
    }

    // Projections can only be compared between nodes that hashed them at the same position.
    let advancing = advancing(&projections);
    if views {
        for projection in &advancing {
            eprintln!(
                "warning: the states of projection {projection} were not compared on all nodes: it is still advancing"
            );
        }
    }
    let ids: BTreeSet<_> = projections.iter().map(|projection| projection.id).collect();
    let compared = ids.len().saturating_sub(advancing.len());
    let differing = differing(projections);
    for projection in &differing {
        eprintln!("warning: the nodes have different states for projection {projection}");
    }
    let received: Vec<&String> = hashes.iter().flatten().collect();
    let is_comparison = received.len() >= peers.len().min(2);
    let has_equal_hashes = received.windows(2).all(|pair| pair[0] == pair[1]);
    let equal = is_comparison && has_equal_hashes && differing.is_empty();

    // Print the result even if the nodes differ.
    match format {
        Format::Json => {
            let nodes = peers
                .iter()
                .zip(&hashes)
                .map(|(peer, hash)| NodeHash {
                    node: peer.id,
                    address: peer.address.clone(),
                    hash: hash.clone(),
                })
                .collect();
            output::json(&Hashes {
                position,
                equal,
                nodes,
            })?;
        }
        Format::Table => {
            let rows = peers.iter().zip(&hashes).map(|(peer, hash)| {
                let hash = hash.clone().unwrap_or_else(|| "no response".to_owned());
                vec![
                    peer.id.to_string(),
                    peer.address.clone(),
                    position.to_string(),
                    hash,
                ]
            });
            output::table(&["NODE", "ADDRESS", "POSITION", "HASH"], rows.collect())?;
            if views && equal {
                output::line(&format!(
                    "projections with the same states on these nodes: {compared}"
                ))?;
            }
        }
    }
    if received.is_empty() {
        return Err(Failure::new(
            Code::Unavailable,
            anyhow::anyhow!("no node returned its hash; start them, and run the command again"),
        ));
    }
    if !is_comparison {
        return Err(Failure::new(
            Code::Unavailable,
            anyhow::anyhow!(
                "nothing was compared: only one of {} nodes returned its hash; start the others, and run \
                 the command again",
                peers.len()
            ),
        ));
    }
    if !equal {
        return Err(Failure::new(
            Code::Conflict,
            anyhow::anyhow!("the nodes differ: stop writing and investigate"),
        ));
    }
    Ok(())
}

/// Returns the projections whose digests differ between nodes at the same position. Nodes at
/// different positions cannot be compared.
fn differing(digests: Vec<ProjectionDigest>) -> BTreeSet<String> {
    let mut known = BTreeMap::new();
    let mut differing = BTreeSet::new();
    for ProjectionDigest {
        id,
        name,
        generation,
        position,
        digest,
        version,
        views,
    } in digests
    {
        let key = (id, generation, position, version, views.is_empty());
        let hashes = (digest, views);
        if *known.entry(key).or_insert_with(|| hashes.clone()) != hashes {
            differing.insert(name);
        }
    }
    differing
}

/// Returns the projections whose states were not hashed at the same position on all nodes.
fn advancing(digests: &[ProjectionDigest]) -> BTreeSet<&str> {
    let mut first_seen = BTreeMap::new();
    let mut advancing = BTreeSet::new();
    for digest in digests {
        let progress = (digest.position, digest.version);
        let first = *first_seen
            .entry((digest.id, digest.generation))
            .or_insert(progress);
        if first != progress || digest.views.is_empty() {
            advancing.insert(digest.name.as_str());
        }
    }
    advancing
}

/// Returns the latest position that all responding nodes have.
fn common_tail(peers: &[ConnectedMember]) -> Result<u64, Failure> {
    let connections = peers.iter().filter_map(|peer| peer.connection.as_ref());
    let lowest = connections.map(|member| member.status.tail).min();
    lowest.ok_or_else(|| Failure::new(Code::Unavailable, anyhow::anyhow!("no node responded")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_projections_at_the_same_position_are_compared() {
        let at = |name: &str, position, digest: &str| ProjectionDigest {
            id: 1,
            name: name.to_owned(),
            generation: 1,
            position,
            digest: digest.to_owned(),
            ..ProjectionDigest::default()
        };
        assert!(differing(vec![at("p", 5, "a"), at("p", 6, "b"), at("p", 5, "a")]).is_empty());
        assert_eq!(
            differing(vec![at("p", 5, "a"), at("p", 5, "b")]),
            BTreeSet::from(["p".to_owned()])
        );
        let with = |views: &str| ProjectionDigest {
            views: views.to_owned(),
            ..at("p", 5, "a")
        };
        assert_eq!(differing(vec![with("x"), with("y")]).len(), 1);
    }
}

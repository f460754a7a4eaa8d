//! Finds a node by its name, its id or its address.

use annals_proto::annals::v1::{Node, StatusReply};

use crate::failure::{Code, Failure};

/// Returns the id of a node. An id that is not in the status is returned unchanged: the responding
/// node may not know it yet, and the leader validates it.
pub(super) fn id(status: &StatusReply, named: &str) -> Result<u64, Failure> {
    if let Ok(id) = named.parse() {
        return Ok(id);
    }
    Ok(node(status, named)?.id)
}

/// Returns a name up to its first dot.
fn first_label(name: &str) -> &str {
    name.split_once('.').map_or(name, |(label, _)| label)
}

/// Returns the member with this id, name or address.
///
/// The first label of a name also matches. A restored node is named after its host, such as
/// `annals-0.annals-headless.annals.svc`, but operators know it as `annals-0`.
pub(super) fn node<'a>(status: &'a StatusReply, named: &str) -> Result<&'a Node, Failure> {
    let id: Option<u64> = named.parse().ok();
    let is_match = |node: &&Node| match id {
        Some(id) => node.id == id,
        None => node.name == named || node.address == named || first_label(&node.name) == named,
    };
    let matches: Vec<&Node> = status.nodes.iter().filter(is_match).collect();
    match matches[..] {
        [node] => Ok(node),
        [] => {
            let known: Vec<String> = status
                .nodes
                .iter()
                .map(|node| format!("{} ({})", node.name, node.id))
                .collect();
            let error = anyhow::anyhow!(
                "node {named} not found; the members are {}",
                known.join(", ")
            );
            Err(Failure::new(Code::NotFound, error))
        }
        [..] => {
            let ids: Vec<String> = matches.iter().map(|node| node.id.to_string()).collect();
            Err(Failure::usage(format!(
                "{named} matches several nodes: select one by id, {}",
                ids.join(" or ")
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> StatusReply {
        let node = |id, name: &str| Node {
            id,
            name: name.to_owned(),
            address: format!("10.0.0.{id}:2113"),
            ..Node::default()
        };
        StatusReply {
            nodes: vec![node(1, "a"), node(2, "b"), node(7, "b")],
            ..StatusReply::default()
        }
    }

    #[test]
    fn a_node_is_found_by_name_id_or_address() {
        for named in ["a", "1", "10.0.0.1:2113"] {
            assert_eq!(node(&status(), named).expect("known").id, 1);
            assert_eq!(id(&status(), named).expect("known"), 1);
        }
        assert_eq!(id(&status(), "99").expect("the leader decides"), 99);
    }

    #[test]
    fn a_restored_node_is_found_by_the_name_of_its_pod() {
        let mut status = status();
        status.nodes[0].name = "annals-0.annals-headless.annals.svc".to_owned();
        assert_eq!(id(&status, "annals-0").expect("the first label"), 1);
        node(&status, "annals").expect_err("only a part of the label");

        // While the node is being replaced, the name must not silently select its successor.
        status.nodes[1].name = "annals-0".to_owned();
        node(&status, "annals-0").expect_err("ambiguous");
    }

    #[test]
    fn an_ambiguous_or_unknown_name_is_rejected() {
        let two = format!("{:?}", node(&status(), "b").expect_err("two"));
        assert!(two.contains("by id, 2 or 7"), "{two}");
        let none = format!("{:?}", node(&status(), "x").expect_err("none"));
        assert!(
            none.contains("node x not found; the members are a (1), b (2), b (7)"),
            "{none}"
        );
    }
}

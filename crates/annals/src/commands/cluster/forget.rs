//! `annals cluster forget`: records that the data directories of former nodes were deleted.

use annals_backup::forget_nodes::{ForgetError, NodeKey, Selection, forget_nodes};
use annals_client::Client;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// The text after the flags in the help.
pub(super) const HELP: &str = "\
A node that was removed or replaced keeps a copy of the events, which no erasure can reach. The
reports of erasures list it as manual, with its id, until you run this command. It deletes no
files, and cannot check that they are gone. It requires an administrator, and cannot be undone.

Examples:
  annals cluster forget 4
  annals cluster forget 2 3 --cluster 5f0c2b1e-8d4a-4c57-9a3e-7b6d1f2e9c80
  annals cluster forget --cluster 5f0c2b1e-8d4a-4c57-9a3e-7b6d1f2e9c80
  annals cluster forget --all --yes";

/// Flags of `annals cluster forget`.
#[derive(clap::Args)]
pub(crate) struct ForgetFlags {
    /// Ids of the former nodes.
    #[arg(value_name = "ID", required_unless_present_any = ["all", "cluster"])]
    ids: Vec<u64>,
    /// The cluster of which they were members, if it has been restored or recovered since. Without
    /// ids, all its former nodes are forgotten.
    #[arg(long, value_name = "UUID")]
    cluster: Option<Uuid>,
    /// Forget all former nodes, except for a cluster from which this one was restored.
    #[arg(long, conflicts_with_all = ["ids", "cluster"])]
    all: bool,
    #[command(flatten)]
    consent: Consent,
}

/// Former nodes whose data directories were recorded as deleted.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ForgottenNodes {
    /// The nodes. Empty if --all has found none.
    nodes: Vec<ForgottenNode>,
}

/// A former node.
#[derive(Serialize, JsonSchema)]
struct ForgottenNode {
    /// Id of the cluster of which it was a member.
    cluster: Uuid,
    /// Its id in that cluster; null for all nodes of a cluster from which this one was restored.
    node: Option<u64>,
}

pub(super) async fn run(
    client: &Client,
    flags: ForgetFlags,
    format: Format,
) -> Result<(), Failure> {
    let selection = match flags.cluster {
        _ if flags.all => Selection::All,
        Some(cluster) if flags.ids.is_empty() => Selection::OfCluster(cluster),
        cluster => Selection::Ids {
            cluster,
            ids: flags.ids.into_iter().collect(),
        },
    };
    confirm(&selection, &flags.consent)?;

    let forgotten = match forget_nodes(client, &selection).await {
        Ok(forgotten) => forgotten,
        Err(error @ ForgetError::Member(_)) => return Err(Failure::new(Code::Conflict, error)),
        Err(ForgetError::Other(error)) => return Err(error.into()),
    };

    let nodes = Vec::from_iter(forgotten.into_iter().map(|key| ForgottenNode {
        cluster: key.cluster,
        node: (key.node != NodeKey::WHOLE_CLUSTER).then_some(key.node),
    }));
    if format == Format::Json {
        return Ok(output::json(&ForgottenNodes { nodes })?);
    }
    if nodes.is_empty() {
        output::line("there is no former node to forget")?;
    }
    for ForgottenNode { cluster, node } in nodes {
        let subject = node.map_or("the nodes".to_owned(), |node| format!("node {node}"));
        output::line(&format!(
            "{subject} of cluster {cluster}: data recorded as deleted"
        ))?;
    }
    Ok(())
}

fn confirm(selection: &Selection, consent: &Consent) -> Result<(), Failure> {
    let (subject, answer) = match selection {
        Selection::All => ("all former nodes".to_owned(), "all".to_owned()),
        Selection::OfCluster(cluster) => (
            format!("all former nodes of cluster {cluster}"),
            "all".to_owned(),
        ),
        Selection::Ids { ids, .. } => {
            let ids = Vec::from_iter(ids.iter().map(u64::to_string)).join(" ");
            (format!("node {ids}"), ids)
        }
    };
    let what = format!(
        "this makes the reports of all erasures permanently show the data of {subject} as deleted"
    );
    consent.ask(&what, &answer)
}

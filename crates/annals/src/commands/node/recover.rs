//! `annals node recover`: creates a new cluster from one node's disk after quorum loss.

use std::path::PathBuf;

use annals_server::recover::{self, RecoverError, Recovery, Survivor};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// Text that confirms the recovery.
const CONFIRMATION: &str = "lose data";

/// The changes whose loss exposes data, and what the operator has to do about them.
const LOST_PROTECTIONS: &str = "\
warning: the lost entries may include acknowledged erasures, legal holds and revocations. Erased \
events are then readable again, and revoked credentials are valid. Before you admit clients, compare \
`annals erasure ls`, `annals hold ls` and `annals user ls` with your own records, and repeat what is \
missing. No erasure reaches the disks of the other nodes or copies of this directory: delete them";

/// Flags of `annals node recover`.
#[derive(clap::Args)]
#[command(after_help = "\
Use this only if a majority of voters is permanently lost. If a quorum remains, remove the
lost nodes instead (annals cluster remove). Stop all surviving nodes and choose the disk with
the highest last log entry.

The node keeps all its events and becomes the only member of a cluster with a new id. Entries
that only the lost nodes had are lost, even if they were acknowledged. That includes erasures
and legal holds: repeat the recent ones. The other nodes of the old cluster are rejected from
then on: empty their data directories and add them again (annals cluster add).

Examples:
  annals node recover --data /var/lib/annals --unsafe-new-membership node-1.example:2113
  annals node recover --data /var/lib/annals --unsafe-new-membership node-1.example:2113 --yes-lose-data")]
pub(crate) struct Arguments {
    /// Data directory of the stopped node.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Members of the new cluster. Must be exactly the `node_address` of this node.
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        required = true
    )]
    unsafe_new_membership: Vec<String>,

    /// Do not ask for confirmation.
    #[arg(long)]
    yes_lose_data: bool,
}

/// A node that became the only member of a new cluster.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    /// Id of its former cluster.
    former_cluster: Uuid,
    /// Id of the new cluster.
    cluster: Uuid,
    /// Id of the node.
    node: u64,
    /// Address of the node, HOST:PORT.
    address: String,
    /// Members of the former cluster that it knew.
    former_members: Vec<FormerMember>,
    /// Raft term before the recovery.
    former_term: u64,
    /// Raft term after the recovery.
    term: u64,
    /// Index of the last entry of its log.
    last_log_index: u64,
    /// Index of the last entry that it knew to be on a majority of the voters.
    committed_index_known: u64,
    /// Index of the last entry that it had applied.
    applied_index: u64,
    /// Index of the last entry that it had acknowledged, if its log ends before that entry. The
    /// entries in between are lost.
    acknowledged_beyond: Option<u64>,
    /// Position of its latest event before the recovery; 0 if there is none.
    tail: u64,
    /// Index of the entry that ends the former cluster.
    recovered_at_index: u64,
}

/// A member of the former cluster.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FormerMember {
    /// Id of the member.
    id: u64,
    /// Address of the member, HOST:PORT.
    address: String,
    /// True if it was a voter.
    voter: bool,
}

pub(super) fn run(arguments: &Arguments, format: Format) -> Result<(), Failure> {
    let address = address(&arguments.unsafe_new_membership)?;
    let recovery = Recovery::open(&arguments.data).map_err(rejected)?;
    let survivor = recovery.survivor().clone();
    if format == Format::Table {
        describe(&survivor)?;
    }
    eprintln!("{LOST_PROTECTIONS}");
    if !arguments.yes_lose_data {
        consent::ask("this cannot be undone", CONFIRMATION, "--yes-lose-data")?;
    }
    let recovered = recovery
        .execute(address, recover::now())
        .map_err(rejected)?;
    if format == Format::Json {
        let member = |(id, address, voter): &(u64, String, bool)| FormerMember {
            id: *id,
            address: address.clone(),
            voter: *voter,
        };
        return Ok(output::json(&Outcome {
            former_cluster: survivor.cluster,
            cluster: recovered.cluster,
            node: recovered.node,
            address: address.to_owned(),
            former_members: survivor.members.iter().map(member).collect(),
            former_term: survivor.term,
            term: recovered.term,
            last_log_index: survivor.last_log,
            committed_index_known: survivor.committed,
            applied_index: survivor.applied,
            acknowledged_beyond: survivor.acknowledged_beyond,
            tail: survivor.tail,
            recovered_at_index: recovered.index,
        })?);
    }
    output::lines(&format!(
        "\ndone: node {} is the only member of cluster {}, from entry {} on\n\
         next: start it at {address}, then empty the other nodes' directories, start them, and `annals cluster add` each",
        recovered.node, recovered.cluster, recovered.index
    ))?;
    Ok(())
}

/// Returns the only address. Fails if there are several, or if it is not `host:port`.
fn address(members: &[String]) -> Result<&str, Failure> {
    let [address] = members else {
        return Err(Failure::usage(
            "specify only this node: the disks of a cluster that lost its quorum may differ, and only one \
             can be kept. Add the other nodes again afterwards, with empty data directories",
        ));
    };
    let is_valid_host = |host: &str| {
        !host.is_empty()
            && host.chars().all(|c| {
                c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']')
            })
    };
    match address.rsplit_once(':') {
        Some((host, port))
            if is_valid_host(host) && port.parse::<u16>().is_ok_and(|port| port != 0) =>
        {
            Ok(address)
        }
        _ => Err(Failure::usage(format!("\"{address}\" is not host:port"))),
    }
}

fn describe(survivor: &Survivor) -> std::io::Result<()> {
    let Survivor {
        cluster,
        node,
        members,
        term,
        last_log,
        applied,
        committed,
        tail,
        acknowledged_beyond,
    } = survivor;
    output::line(&format!("cluster          {cluster}"))?;
    output::line(&format!("this node        {node}"))?;
    for (id, address, votes) in members {
        let what = if *votes { "voter" } else { "learner" };
        let fate = if id == node { "kept" } else { "removed" };
        output::line(&format!(
            "member           node {id} at {address}, {what}: {fate}"
        ))?;
    }
    output::line(&format!("term             {term}"))?;
    output::line(&format!("last log entry   {last_log}"))?;
    output::line(&format!("known committed  {committed}"))?;
    output::line(&format!("applied          {applied}, latest event {tail}"))?;
    output::line("")?;
    if last_log > committed {
        output::line(&format!(
            "kept  entries {} to {last_log}, which may or may not have been acknowledged",
            committed + 1
        ))?;
    }
    output::line(&format!(
        "LOST  any entries after {last_log} that the other nodes acknowledged: this disk does not show whether there are any"
    ))?;
    if let Some(acknowledged) = acknowledged_beyond {
        output::line(&format!(
            "LOST  entries {} to {acknowledged}, which this node acknowledged but no longer has: look for a more up-to-date disk",
            last_log + 1
        ))?;
    }
    Ok(())
}

fn rejected(error: RecoverError) -> Failure {
    let code = match &error {
        RecoverError::NotThere { .. } => Code::NotFound,
        RecoverError::Unusable { .. } => Code::Conflict,
        RecoverError::InUse { .. }
        | RecoverError::Io { .. }
        | RecoverError::Identity(_)
        | RecoverError::Store(_) => Code::Failed,
    };
    Failure::new(code, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_valid_address_is_accepted() {
        let of = |members: &[&str]| {
            let members: Vec<String> = members.iter().map(|member| (*member).to_owned()).collect();
            address(&members).map(str::to_owned).ok()
        };
        assert_eq!(of(&["a.example:2113"]).as_deref(), Some("a.example:2113"));
        assert_eq!(of(&["[::1]:2113"]).as_deref(), Some("[::1]:2113"));
        for members in [
            &["a:1", "b:1"][..],
            &["a"],
            &["a:0"],
            &[":1"],
            &["a\":1"],
            &[""],
        ] {
            assert_eq!(of(members), None, "{members:?}");
        }
    }
}

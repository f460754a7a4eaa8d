//! `annals cluster`: operates a cluster.

pub(crate) mod hash;
mod leaderless;
mod names;
mod progress;
pub(crate) mod replace;
pub(crate) mod scale;
pub(crate) mod status;
mod watch;

use std::time::Duration;

use annals_client::{Client, Cluster, Settings};
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;

use self::progress::ChangeProgress;
use crate::Connection;
use crate::commands::{bench, certs, patient};
use crate::complete;
use crate::consent::{self, Consent};
use crate::duration::time;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Members(Members),
    /// Create a CA and certificates for a test cluster.
    Certs(certs::Arguments),
    /// Benchmark a server or a cluster.
    Bench(bench::Arguments),
}

#[derive(clap::Subcommand)]
pub(crate) enum Members {
    /// Show the cluster's members and their state, as seen by the responding node.
    #[command(after_help = "\
Examples:
  annals cluster show
  annals cluster show --server 'kurrentdb://127.0.0.1:2114?tls=false' -o json
  annals cluster show --watch")]
    Show {
        /// Refresh every second until Ctrl-C, even while nodes restart.
        #[arg(long)]
        watch: bool,
    },
    /// Add an empty node to the cluster. Nodes that run with --join are added automatically.
    #[command(after_help = "\
Start the node with an empty data directory and without --bootstrap. It joins as a learner
and becomes a voter when it has caught up, unless the cluster already has `voters_max` voters.

Examples:
  annals cluster add 127.0.0.1:2116
  annals cluster add node-4.example:2113 -o json")]
    Add {
        /// Address of the node.
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Promote a learner that has caught up to a voter.
    #[command(after_help = "\
Examples:
  annals cluster promote annals-3
  annals cluster promote 4")]
    Promote {
        /// Name or id of the learner.
        #[arg(value_name = "NAME|ID", add = ArgValueCandidates::new(complete::nodes))]
        node: String,
    },
    /// Remove a node from the cluster permanently. Its id is never reused.
    #[command(after_help = "\
The command is rejected if the remaining voters would have no quorum. With --force the node
is removed anyway, and the cluster accepts no appends until enough voters are back.

Examples:
  annals cluster remove annals-4
  annals cluster remove 2 --yes
  annals cluster remove annals-2 --force")]
    Remove {
        /// Name or id of the node.
        #[arg(value_name = "NAME|ID", add = ArgValueCandidates::new(complete::nodes))]
        node: String,
        #[command(flatten)]
        consent: Consent,
        /// Remove the node even if the remaining voters have no quorum. Prompts for the node's
        /// name.
        #[arg(long)]
        force: bool,
        /// Name of the node, to confirm --force without a prompt.
        #[arg(long, value_name = "NAME", requires = "force")]
        confirm: Option<String>,
    },
    /// Replace a node that has failed permanently or lost its disk.
    #[command(after_help = "\
Start the new node with an empty data directory, at the old address or a different one. It
catches up and then replaces the old node in a single membership change. The old node must
be stopped, or restarted with a different data directory.

Examples:
  annals cluster replace annals-2 --with annals-2.annals-headless.default.svc:2113
  annals cluster replace 2 --with node-4.example:2113 --timeout 1h --yes")]
    Replace {
        /// Name or id of the node to replace.
        #[arg(value_name = "NAME|ID", add = ArgValueCandidates::new(complete::nodes))]
        node: String,
        /// Address of the new node.
        #[arg(long, value_name = "HOST:PORT")]
        with: String,
        /// Timeout for the replacement.
        #[arg(long, value_name = "TIME", default_value = "10m", value_parser = time)]
        timeout: Duration,
        #[command(flatten)]
        consent: Consent,
    },
    /// Scale the cluster down, or wait for it to scale up. Read replicas are not counted.
    #[command(after_help = "\
Scaling down removes the nodes whose names sort last, one at a time, and only while the
others have a quorum. Scaling up prints how to start more nodes and waits until they vote.
Each node is drained before it is removed, so that its clients move to the other nodes.

On Kubernetes, use `helm upgrade --set replicaCount=N`, which runs this command when it scales
down. With plain manifests, run this command first and then lower `replicas`.

Examples:
  annals cluster scale 3 --yes
  annals cluster scale 3 --yes --delay 20s
  annals cluster scale 5")]
    Scale {
        /// Desired number of nodes.
        #[arg(value_name = "N")]
        nodes: usize,
        #[command(flatten)]
        consent: Consent,
        /// Do not wait for new nodes.
        #[arg(long)]
        no_wait: bool,
        /// How long each node reports itself as not ready, while still serving, before it is
        /// removed. Set it to the time that your load balancer needs to notice.
        #[arg(long, value_name = "TIME", value_parser = time)]
        delay: Option<Duration>,
        /// Timeout for the whole change.
        #[arg(long, value_name = "TIME", default_value = "10m", value_parser = time)]
        timeout: Duration,
    },
    /// Transfer leadership to another node.
    #[command(after_help = "\
Examples:
  annals cluster transfer-leader
  annals cluster transfer-leader --to annals-0")]
    TransferLeader {
        /// Name or id of the new leader. Default: the most up-to-date other voter.
        #[arg(long, value_name = "NAME|ID", add = ArgValueCandidates::new(complete::nodes))]
        to: Option<String>,
    },
    /// Raise the cluster version to the highest that all nodes support.
    #[command(after_help = "\
A release may change how appends are applied. The change takes effect when all nodes run that
release and you have raised the cluster version. After that, no node can be downgraded to a
release that does not support it. `annals doctor` reports when the version can be raised.

Examples:
  annals cluster raise
  annals cluster raise -o json")]
    Raise,
    /// Compare the hash of the events on all nodes. Exits with code 4 if they differ, and with
    /// code 5 if too few nodes respond for a comparison.
    #[command(after_help = "\
Examples:
  annals cluster hash
  annals cluster hash --position 100000 -o json")]
    Hash {
        /// Compare events up to this position. Default: the latest position that all nodes have.
        #[arg(long, value_name = "POSITION")]
        position: Option<u64>,
        /// Also read and compare the states of all projections.
        #[arg(long)]
        views: bool,
    },
}

/// A node that was added, promoted, removed or made leader.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Changed {
    /// Id of the node.
    node: u64,
}

/// The cluster version that is now in effect.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Raised {
    /// The cluster version.
    version: u32,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    match command {
        Command::Members(command) => run_on_members(command, connection).await,
        Command::Certs(arguments) => certs::run(&arguments),
        Command::Bench(arguments) => bench::run(arguments, connection).await,
    }
}

async fn run_on_members(command: Members, connection: &Connection) -> Result<(), Failure> {
    let settings = connection.settings()?;
    let cluster = patient(settings.clone()).cluster();
    let format = connection.format();
    match command {
        Members::Show { watch: false } => print_status(&settings, format).await?,
        Members::Show { watch: true } => watch::run(settings, format).await?,
        Members::Add { address } => {
            let before = cluster.status().await?;
            let node = cluster.add(&address).await?;
            let what = if before.nodes.iter().any(|old| old.id == node) {
                "is already a member"
            } else {
                "added as a learner"
            };
            print_change(node, what, format)?;
        }
        Members::Promote { node } => {
            let before = cluster.status().await?;
            let node = cluster.promote(names::id(&before, &node)?).await?;
            let what = if before.nodes.iter().any(|old| old.id == node && old.voter) {
                "is already a voter"
            } else {
                "promoted to voter"
            };
            print_change(node, what, format)?;
        }
        Members::Remove {
            node,
            consent,
            force,
            confirm,
        } => {
            let node =
                confirm_removal(&cluster, &node, &consent, force, confirm.as_deref()).await?;
            print_change(cluster.remove(node, force).await?, "removed", format)?;
            eprintln!(
                "note: the node has a copy of the events, which erasures no longer reach. Delete its data \
                 directory. The reports of erasures list it until you confirm their row `node-files:{node}`"
            );
        }
        Members::Replace {
            node,
            with,
            timeout,
            consent,
        } => {
            replace::run(
                &cluster,
                &node,
                &with,
                &consent,
                ChangeProgress::new(settings, timeout),
                format,
            )
            .await?;
        }
        Members::Scale {
            nodes,
            consent,
            no_wait,
            delay,
            timeout,
        } => {
            let options = scale::ScaleOptions {
                nodes,
                consent,
                no_wait,
                delay: delay.unwrap_or_default(),
            };
            scale::run(
                &cluster,
                options,
                ChangeProgress::new(settings, timeout),
                format,
            )
            .await?;
        }
        Members::TransferLeader { to } => {
            let to = match to {
                Some(to) => Some(resolve_node(&cluster, &to).await?),
                None => None,
            };
            print_change(
                cluster.transfer_leader(to).await?,
                "is now the leader",
                format,
            )?;
        }
        Members::Raise => {
            let version = cluster.raise_cluster_version().await?;
            match format {
                Format::Table => output::line(&format!(
                    "cluster version {version} is in effect, the highest that all nodes support"
                ))?,
                Format::Json => output::json(&Raised { version })?,
            }
        }
        Members::Hash { position, views } => {
            hash::run(&settings, &cluster, position, views, format).await?;
        }
    }
    Ok(())
}

/// Prints the status without waiting for a leader.
async fn print_status(settings: &Settings, format: Format) -> Result<(), Failure> {
    let status = Client::new(settings.clone()).cluster().status().await?;
    status::print(&status, format)?;
    if let Some(reason) = leaderless::describe(settings, &status).await {
        eprintln!("{reason}");
    }
    Ok(())
}

/// Resolves a node's id, name or address to its id.
async fn resolve_node(cluster: &Cluster, node: &str) -> Result<u64, Failure> {
    match node.parse() {
        Ok(id) => Ok(id),
        Err(_) => names::id(&cluster.status().await?, node),
    }
}

/// Asks the user to confirm the removal and returns the node's id.
async fn confirm_removal(
    cluster: &Cluster,
    node: &str,
    consent: &Consent,
    force: bool,
    confirmed_name: Option<&str>,
) -> Result<u64, Failure> {
    let status = cluster.status().await?;
    if !force {
        let id = names::id(&status, node)?;
        let name = status
            .nodes
            .iter()
            .find(|node| node.id == id)
            .map_or_else(|| id.to_string(), |node| node.name.clone());
        consent.ask(
            &format!("this permanently removes {name} (node {id}) from the cluster"),
            &name,
        )?;
        return Ok(id);
    }
    let node = names::node(&status, node)?;
    match confirmed_name {
        Some(confirmed_name) if confirmed_name == node.name => {}
        Some(_) => {
            return Err(Failure::new(
                Code::Failed,
                anyhow::anyhow!("not confirmed: the name is {}", node.name),
            ));
        }
        None => {
            let what = format!(
                "without {} (node {}) the cluster may accept no appends until more of the other nodes are back",
                node.name, node.id
            );
            consent::ask(&what, &node.name, &format!("--confirm {}", node.name))?;
        }
    }
    Ok(node.id)
}

fn print_change(node: u64, what: &str, format: Format) -> std::io::Result<()> {
    match format {
        Format::Table => output::line(&format!("node {node} {what}")),
        Format::Json => output::json(&Changed { node }),
    }
}

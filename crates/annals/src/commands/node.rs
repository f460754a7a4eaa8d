//! `annals node`: operates one node, mostly before and after a restart.

mod local;
pub(crate) mod recover;
mod stop_hook;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use annals_client::{DrainOptions, Maintenance};
use annals_proto::annals::v1::drain_progress::Step;
use annals_proto::annals::v1::drain_request::Mode;
use annals_proto::annals::v1::{DrainProgress, InfoReply, MaintenanceLease};
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::{config, logs, verify};
use crate::duration::time;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Time};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Drain a node before it is restarted.
    #[command(after_help = "\
The node first acquires the cluster's maintenance lease. It waits while another node holds
the lease or a voter is down or lagging, so that nodes restart one at a time. It then reports
itself as not ready, closes its subscriptions so that they resume on other nodes, and
transfers leadership. It continues to replicate and vote. The lease is released when the node
is ready after its restart, or by `annals node resume`.

Use --stopping in a stop hook, where the node is terminated whatever the exit code. It waits
without a time limit while stopping the node would cost the quorum, and returns within seconds
if every running voter is being stopped. --force releases such a hook.

Exit codes: 0 if the node is drained or is not a cluster member; 5 on timeout, or if the node
does not respond.

Examples:
  annals node drain --server 'kurrentdb://node-2.example:2113'
  annals node drain --local --timeout 80s
  annals node drain --local --stopping
  annals node drain --local --force")]
    Drain {
        #[command(flatten)]
        local: Local,

        /// Timeout for the drain, such as 80s or 10m. With --stopping: how long to wait for all
        /// other voters to be healthy, before a quorum of them suffices.
        #[arg(long, value_name = "TIME", default_value = "80s", value_parser = time)]
        timeout: Duration,

        /// Time after which other nodes stop waiting for this node to return. Default: 5m.
        #[arg(long, value_name = "TIME", value_parser = time)]
        lease: Option<Duration>,

        /// For stop hooks: the node is terminated as soon as this command exits.
        #[arg(long, requires = "local", conflicts_with = "force")]
        stopping: bool,

        /// With --stopping: how long the node continues to serve all clients, so that load
        /// balancers can stop routing to it. Default: 2s.
        #[arg(long, value_name = "TIME", requires = "stopping", value_parser = time)]
        delay: Option<Duration>,

        /// Drain immediately without the lease, and release a waiting stop hook. Stopping the node
        /// may then cost the quorum.
        #[arg(long)]
        force: bool,
    },
    /// Undo a drain, so that the node serves clients again.
    #[command(after_help = "\
Examples:
  annals node resume --server 'kurrentdb://node-2.example:2113'
  annals node resume --local")]
    Resume {
        #[command(flatten)]
        local: Local,
    },
    /// Check whether a node is ready. Exits with code 6 if it is not.
    #[command(after_help = "\
Examples:
  annals node check
  annals node check --local -o json")]
    Check {
        #[command(flatten)]
        local: Local,
    },
    /// Show the identity and the state of a node.
    #[command(after_help = "\
Examples:
  annals node show
  annals node show --local -o json")]
    Show {
        #[command(flatten)]
        local: Local,
    },
    #[command(flatten)]
    Logs(logs::Command),
    /// Recover a cluster from one stopped node after a majority of voters is permanently lost.
    Recover(recover::Arguments),
    /// Verify the data files of a stopped node.
    Verify(verify::Arguments),
    /// Print the options of a node on this machine, with their values, sources and descriptions.
    Config(config::Arguments),
}

/// Flags to find the node on this machine.
#[derive(clap::Args)]
pub(crate) struct Local {
    /// Use the node on this machine, as configured by the environment and configuration files.
    /// Connects over loopback with the token in the node's data directory.
    #[arg(long)]
    local: bool,

    /// With --local: TOML file with the node's options. May be repeated.
    #[arg(
        long,
        value_name = "FILE",
        env = "ANNALS_CONFIG",
        hide_env_values = true
    )]
    config: Vec<PathBuf>,

    /// With --local: data directory of the node.
    #[arg(long, value_name = "DIR", requires = "local")]
    data: Option<PathBuf>,

    /// With --local: address on which the node listens.
    #[arg(long, value_name = "IP:PORT", requires = "local")]
    listen: Option<String>,
}

/// The maintenance lease, which at most one node holds at a time.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Lease {
    /// Id of the node.
    node: u64,
    /// Start of the lease.
    since: Time,
    /// End of the lease. Other nodes wait until then.
    until: Time,
}

/// A step of a drain.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Drained {
    /// Step that was reached; the last one is drained or notAMember.
    #[schemars(extend("enum" = [
        "waiting", "leaseHeld", "leaseSkipped", "notAccepting", "leadershipHandedOver", "flushed",
        "drained", "notAMember", "unknown"
    ]))]
    step: &'static str,
    /// Human-readable description of the step.
    text: String,
    /// Milliseconds since the drain started.
    elapsed_ms: u64,
}

/// A drain that was undone.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Resumed {
    /// Id of the node.
    node: u64,
    /// True if it was drained.
    was_drained: bool,
}

/// Readiness of a node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Readiness {
    /// True if all readiness checks pass.
    ready: bool,
    /// Result of each check by name: ok, or the reason for the failure.
    checks: BTreeMap<String, String>,
}

/// The state of a node, as it reports it.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Info {
    /// Id of its cluster; empty if it has not joined one yet.
    cluster: String,
    /// Id of the node; 0 if it has none yet.
    node: u64,
    /// Id of its data directory, created with the directory.
    incarnation: String,
    /// Id of the current run of its process.
    boot: String,
    /// Address for clients and peers, HOST:PORT.
    address: String,
    /// Release that it runs.
    version: String,
    /// Phase of its process, such as starting or serving.
    phase: String,
    /// Role in the cluster, such as leader or follower.
    role: String,
    /// Id of the leader; null if none is known.
    leader: Option<u64>,
    /// Current Raft term.
    term: u64,
    /// The index of the last entry known to be on a majority of the voters.
    committed_index: u64,
    /// The index of the last entry that it has applied.
    applied_index: u64,
    /// The index of the last entry of its log.
    last_log_index: u64,
    /// Position of the latest event that it has applied; 0 if there is none.
    tail: u64,
    /// True if all readiness checks pass.
    ready: bool,
    /// True if it is drained.
    drained: bool,
    /// Result of each check by name: ok, or the reason for the failure.
    checks: BTreeMap<String, String>,
    /// The maintenance lease; null if no node holds it.
    lease: Option<Lease>,
    /// Seconds since it was started.
    uptime_seconds: u64,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let format = connection.format();
    match command {
        Command::Drain {
            local,
            timeout,
            lease,
            stopping,
            delay,
            force,
        } => {
            let mode = if stopping {
                Mode::Stopping
            } else if force {
                Mode::Force
            } else {
                Mode::Normal
            };
            let default_delay = if stopping {
                stop_hook::DELAY
            } else {
                Duration::ZERO
            };
            let options = DrainOptions {
                mode,
                timeout,
                lease,
                delay: delay.unwrap_or(default_delay),
            };
            if stopping {
                return stop_hook::run(&local, options, format).await;
            }
            drain(&maintenance(connection, &local)?, options, format).await
        }
        Command::Resume { local } => resume(&maintenance(connection, &local)?, format).await,
        Command::Check { local } => check(&maintenance(connection, &local)?, format).await,
        Command::Show { local } => Ok(info(
            &maintenance(connection, &local)?.info().await?,
            format,
        )?),
        Command::Logs(command) => logs::run(command, &connection.client()?.logs(), format).await,
        Command::Recover(arguments) => recover::run(&arguments, format),
        Command::Verify(arguments) => verify::run(&arguments, format),
        Command::Config(arguments) => config::run(&arguments),
    }
}

fn maintenance(connection: &Connection, local: &Local) -> Result<Maintenance, Failure> {
    if local.local {
        return Ok(local::client(local)?.maintenance());
    }
    if connection.settings()?.discover {
        return Err(Failure::usage(
            "this command operates on one node: specify a single node with --server, without +discover",
        ));
    }
    Ok(connection.client()?.maintenance())
}

async fn drain(
    maintenance: &Maintenance,
    options: DrainOptions,
    format: Format,
) -> Result<(), Failure> {
    // A failure to print must not interrupt the drain, so it is returned afterwards.
    let mut printed = Ok(());
    maintenance
        .drain_with(options, |step| {
            if printed.is_ok() {
                printed = print_step(step, format);
            }
        })
        .await?;
    Ok(printed?)
}

fn print_step(step: &DrainProgress, format: Format) -> std::io::Result<()> {
    let seconds = step.elapsed_ms as f64 / 1_000.0;
    match format {
        Format::Table => output::line(&format!("{seconds:7.1} s  {}", step.text)),
        Format::Json => output::json(&Drained {
            step: name(step.step()),
            text: step.text.clone(),
            elapsed_ms: step.elapsed_ms,
        }),
    }
}

fn name(step: Step) -> &'static str {
    match step {
        Step::Unspecified => "unknown",
        Step::Waiting => "waiting",
        Step::LeaseHeld => "leaseHeld",
        Step::LeaseSkipped => "leaseSkipped",
        Step::NotAccepting => "notAccepting",
        Step::LeadershipHandedOver => "leadershipHandedOver",
        Step::Flushed => "flushed",
        Step::Drained => "drained",
        Step::NotAMember => "notAMember",
    }
}

async fn resume(maintenance: &Maintenance, format: Format) -> Result<(), Failure> {
    let reply = maintenance.resume().await?;
    match format {
        Format::Json => output::json(&Resumed {
            node: reply.node,
            was_drained: reply.was_drained,
        })?,
        Format::Table if reply.was_drained => {
            output::line(&format!("node {} is serving again", reply.node))?
        }
        Format::Table => output::line(&format!("node {} was not drained", reply.node))?,
    }
    Ok(())
}

async fn check(maintenance: &Maintenance, format: Format) -> Result<(), Failure> {
    let unhealthy = |error: anyhow::Error| Failure::new(Code::Unhealthy, error);
    let info = maintenance
        .info()
        .await
        .map_err(|error| unhealthy(error.into()))?;
    match format {
        Format::Json => output::json(&Readiness {
            ready: info.ready,
            checks: checks(&info),
        })?,
        Format::Table => {
            for check in &info.checks {
                match check.failure.as_str() {
                    "" => output::line(&format!("[+]{} ok", check.name))?,
                    failure if check.told_only => {
                        output::line(&format!("[!]{} {failure}", check.name))?
                    }
                    failure => output::line(&format!("[-]{} failed: {failure}", check.name))?,
                }
            }
        }
    }
    if info.ready {
        Ok(())
    } else {
        Err(unhealthy(anyhow::anyhow!(
            "node {} is not ready",
            info.node
        )))
    }
}

/// Returns the result of each check: `ok`, or the reason for the failure.
fn checks(info: &InfoReply) -> BTreeMap<String, String> {
    let check = |failure: &str| {
        if failure.is_empty() {
            "ok".to_owned()
        } else {
            failure.to_owned()
        }
    };
    info.checks
        .iter()
        .map(|each| (each.name.clone(), check(&each.failure)))
        .collect()
}

fn info(info: &InfoReply, format: Format) -> std::io::Result<()> {
    if format == Format::Json {
        return output::json(&Info {
            cluster: info.cluster.clone(),
            node: info.node,
            incarnation: info.incarnation.clone(),
            boot: info.boot.clone(),
            address: info.address.clone(),
            version: info.version.clone(),
            phase: info.phase.clone(),
            role: info.role.clone(),
            leader: (info.leader != 0).then_some(info.leader),
            term: info.term,
            committed_index: info.committed_index,
            applied_index: info.applied_index,
            last_log_index: info.last_log_index,
            tail: info.tail,
            ready: info.ready,
            drained: info.drained,
            checks: checks(info),
            lease: info.lease.as_ref().map(Lease::from),
            uptime_seconds: info.uptime_seconds,
        });
    }
    let or_else = |text: &str, otherwise: &str| {
        if text.is_empty() {
            otherwise.to_owned()
        } else {
            text.to_owned()
        }
    };
    let leader = if info.leader == 0 {
        "none".to_owned()
    } else {
        format!("node {}", info.leader)
    };
    let failed = info
        .checks
        .iter()
        .filter(|check| !check.failure.is_empty() && !check.told_only);
    let failed: Vec<_> = failed
        .map(|check| format!("{} ({})", check.name, check.failure))
        .collect();
    let ready = if info.ready {
        "yes".to_owned()
    } else {
        format!("no: {}", failed.join("; "))
    };
    let lease = info
        .lease
        .as_ref()
        .map_or_else(|| "no node holds the lease".to_owned(), lease_text);
    for (name, value) in [
        (
            "node",
            format!("{}, {} ({})", info.node, info.role, info.phase),
        ),
        ("address", info.address.clone()),
        (
            "cluster",
            or_else(&info.cluster, "none: this node is waiting to be added"),
        ),
        ("directory", info.incarnation.clone()),
        (
            "started",
            format!(
                "{} s ago, boot id {}",
                info.uptime_seconds,
                or_else(&info.boot, "not assigned yet")
            ),
        ),
        ("version", info.version.clone()),
        ("leader", format!("{leader}, term {}", info.term)),
        (
            "log",
            format!(
                "{} committed {} applied {}",
                info.last_log_index, info.committed_index, info.applied_index
            ),
        ),
        ("latest event", info.tail.to_string()),
        ("ready", ready),
        (
            "drained",
            if info.drained { "yes" } else { "no" }.to_owned(),
        ),
        ("maintenance", lease),
    ] {
        output::line(&format!("{name:13} {value}"))?;
    }
    Ok(())
}

/// Describes the maintenance lease for table output.
pub(crate) fn lease_text(lease: &MaintenanceLease) -> String {
    format!(
        "node {} holds the lease until {}",
        lease.node,
        Time::of_ticks(lease.until)
    )
}

impl From<&MaintenanceLease> for Lease {
    fn from(lease: &MaintenanceLease) -> Self {
        Lease {
            node: lease.node,
            since: Time::of_ticks(lease.since),
            until: Time::of_ticks(lease.until),
        }
    }
}

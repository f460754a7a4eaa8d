//! `annals dev`: runs a node or a small cluster on this machine without configuration.
//!
//! A single node runs in this process. Several nodes run as child processes, so that you can kill
//! one and watch the failover. Each child holds the read end of a pipe from this process and stops
//! when the pipe closes, so no child outlives this process. The same holds for `annals-sql`.

mod accounts;
mod sql;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use annals_program::Stop;
use annals_server::RunError;
use annals_server::config::LogFormat;
use rustix::process::{Signal, getpid, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};

use self::accounts::Accounts;
use self::sql::SqlServer;
use crate::failure::{Code, Failure};
use crate::layers::Sources;
use crate::serve::{self, Banner, NodeArguments};

/// Time that nodes get to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Read in place of /etc/annals/annals.toml, which belongs to the node that is installed on this machine.
const NO_CONFIG: &str = "/dev/null";

/// The node option that says where `annals-sql` listens.
const SQL_ADDRESS: &str = "sql_address";

/// Flags of `annals dev`.
#[derive(clap::Args)]
#[command(after_help = "\
Listens on 127.0.0.1 only. By default there is no TLS and no authentication.

With --accounts, it prints connection strings for the ordinary account app and for admin, and
writes them to accounts/app.url and accounts/admin.url in the data directory. The account app
can use only the streams that the policy grants it. No connector worker is started.

Also starts annals-sql, if it is in the directory of annals or on the PATH, and the option
sql_address is not set.

Examples:
  annals dev                              # one node with temporary data
  annals dev --nodes 3 --data ./cluster   # three nodes on ports 2113, 2114 and 2115
  annals dev --accounts --policy policies.json --data ./db")]
pub(crate) struct Arguments {
    #[command(flatten)]
    node: NodeArguments,

    /// Data directory. Default: a temporary directory that is removed on exit.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Number of nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,

    /// Port of the first node. The others use the ports after it.
    #[arg(long, default_value_t = 2113, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,

    /// Port of annals-sql, which must then start; 0 is any free port. Default: 5433 if it is free.
    #[arg(long, value_name = "PORT", conflicts_with = "no_sql")]
    sql_port: Option<u16>,

    /// Do not start annals-sql.
    #[arg(long)]
    no_sql: bool,

    /// Use TLS, accounts and a closed default policy, as in production.
    #[arg(long)]
    accounts: bool,

    /// Apply these permissions, as `annals auth policy apply` does. Default: those of the last start,
    /// or none.
    #[arg(long, value_name = "FILE", requires = "accounts")]
    policy: Option<PathBuf>,

    /// Stop when standard input ends, so that the nodes of a test do not outlive it.
    #[arg(long, hide = true)]
    until_stdin_ends: bool,
}

/// Runs until a signal.
pub(crate) async fn run(mut arguments: Arguments) -> Result<(), Failure> {
    let addresses = node_addresses(&arguments)?;

    // Keep the guard until the end: dropping it deletes the directory.
    let (data, _temporary) = match &arguments.data {
        Some(data) => {
            annals_backup::place::check_local(data)?;
            (std::path::absolute(data)?, None)
        }
        None => {
            let temporary = tempfile::Builder::new().prefix("annals-dev-").tempdir()?;
            (std::path::absolute(temporary.path())?, Some(temporary))
        }
    };

    // Nothing is written before this check, whichever number of nodes has used the directory.
    let of_nodes = (1..=arguments.nodes).map(|number| node_directory(&data, number));
    for directory in of_nodes.chain([data.clone()]) {
        annals_server::run::check_format(&directory).map_err(serve::rejected)?;
    }

    // The user's options come last, so they override these.
    let mut accounts = None;
    let mut options = if arguments.accounts {
        let prepared = Accounts::prepare(&data, &addresses, arguments.policy.as_deref())?;
        accounts.insert(prepared).node_options()
    } else {
        vec!["connector_worker=true".to_owned()]
    };
    options.append(&mut arguments.node.set);
    arguments.node.set = options;

    // SQL starts first, because the nodes need its address.
    let (sql_server, sql_banner) = start_sql(&arguments, &addresses, accounts.as_ref()).await?;
    if let Some(server) = &sql_server {
        let option = format!("{SQL_ADDRESS}={}", server.address);
        arguments.node.set.push(option);
    }

    let banner = Banner { sql: sql_banner };
    let result = match &accounts {
        Some(accounts) => {
            let nodes = run_nodes(&arguments, &addresses, &data, None);
            run_with_accounts(nodes, accounts, &banner).await
        }
        None => run_nodes(&arguments, &addresses, &data, Some(banner)).await,
    };
    if let Some(server) = sql_server {
        server.stop().await;
    }
    result
}

/// Returns the addresses that the nodes advertise.
fn node_addresses(arguments: &Arguments) -> Result<Vec<String>, Failure> {
    let Some(last_port) = arguments.port.checked_add(arguments.nodes - 1) else {
        return Err(Failure::usage("the last node's port would exceed 65535"));
    };

    // The official Node client cannot use TLS with an IP address.
    let host = if arguments.accounts {
        "localhost"
    } else {
        "127.0.0.1"
    };
    let ports = arguments.port..=last_port;
    Ok(ports.map(|port| format!("{host}:{port}")).collect())
}

/// Returns where the node with one of the [`node_addresses`] listens.
fn listen_address(address: &str) -> SocketAddr {
    let port = address
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok());
    SocketAddr::from((Ipv4Addr::LOCALHOST, port.expect("it ends with a port")))
}

/// Returns the data directory of one of several nodes.
fn node_directory(data: &Path, number: u16) -> PathBuf {
    data.join(format!("node-{number}"))
}

/// Starts `annals-sql` if it is wanted and installed. Also returns what the banner says about SQL.
async fn start_sql(
    arguments: &Arguments,
    addresses: &[String],
    accounts: Option<&Accounts>,
) -> Result<(Option<SqlServer>, Option<String>), Failure> {
    let sources = Sources {
        flags: arguments.node.flags()?,
        files: vec![NO_CONFIG.into()],
    };
    let has_own_server = sources.read()?.extract_inner::<String>(SQL_ADDRESS).is_ok();
    if has_own_server && arguments.sql_port.is_some() {
        return Err(Failure::usage(
            "--sql-port cannot be combined with the option sql_address",
        ));
    }
    if has_own_server || arguments.no_sql {
        return Ok((None, None));
    }

    let url = match accounts {
        Some(accounts) => accounts.url(),
        None => format!("kurrentdb://{}?tls=false", addresses.join(",")),
    };
    let flags = accounts.map(Accounts::sql_flags).unwrap_or_default();
    match SqlServer::start(&url, arguments.sql_port, &flags).await {
        Ok(server) => {
            let first_node = format!("kurrentdb://{}?tls=false", addresses[0]);
            let banner = match accounts {
                Some(accounts) => accounts.psql(server.address),
                None => server.banner(&serve::server_flag(&first_node)),
            };
            Ok((Some(server), Some(banner)))
        }
        Err(error) if arguments.sql_port.is_some() => Err(Failure::new(Code::Failed, error)),
        Err(error) => Ok((None, Some(format!("off. {error:#}")))),
    }
}

/// Runs the nodes, and sets up their permissions once they have started.
async fn run_with_accounts(
    nodes: impl Future<Output = Result<(), Failure>>,
    accounts: &Accounts,
    banner: &Banner,
) -> Result<(), Failure> {
    let mut nodes = Box::pin(nodes);
    let set_up = tokio::select! {
        // The first poll of the nodes installs their signal handlers.
        biased;
        result = &mut nodes => return result,
        set_up = accounts.set_up() => set_up,
    };
    if set_up.is_ok() {
        accounts.print_banner(&banner.sql_lines());
    } else {
        // Nodes without the policy must not keep running. Stop them as a user would.
        kill_process(getpid(), Signal::TERM).map_err(std::io::Error::from)?;
    }
    set_up.and(nodes.await)
}

/// Runs the nodes until they are stopped. Without a `banner`, the caller prints how to connect.
async fn run_nodes(
    arguments: &Arguments,
    addresses: &[String],
    data: &Path,
    banner: Option<Banner>,
) -> Result<(), Failure> {
    match addresses {
        [address] => run_single(arguments, address, data, banner).await,
        _ => run_cluster(arguments, addresses, data, banner.as_ref()).await,
    }
}

async fn run_single(
    arguments: &Arguments,
    address: &str,
    data: &Path,
    banner: Option<Banner>,
) -> Result<(), Failure> {
    let mut flags = arguments.node.flags()?;
    flags.set("listen", listen_address(address).to_string());
    flags.set_default("node_address", address);
    flags.set("bootstrap", vec![address]);
    flags.set_default("bootstrap_wait_heartbeats", 0);
    flags.set("data", data.display().to_string());
    // Sample applications connect as admin:changeit, or without credentials.
    flags.set("insecure", !arguments.accounts);
    let sources = Sources {
        flags,
        files: vec![NO_CONFIG.into()],
    };
    let config = sources.config()?;
    let banner = match config.log_format {
        LogFormat::Text => banner,
        LogFormat::Json => None,
    };
    serve::node(config, sources, banner, arguments.until_stdin_ends).await
}

/// A node that runs as a process of its own.
struct Node {
    number: u16,
    command: String,
    /// Open as long as the node should run. Taken out of the child, because waiting for a child
    /// closes its standard input.
    pipe: Option<ChildStdin>,
    child: Child,
}

async fn run_cluster(
    arguments: &Arguments,
    addresses: &[String],
    data: &Path,
    banner: Option<&Banner>,
) -> Result<(), Failure> {
    for address in addresses {
        // Check the ports first. A node would report a conflict too, but the error would be buried
        // in the output of the others while they wait for it.
        let listen = listen_address(address);
        std::net::TcpListener::bind(listen).map_err(|source| {
            serve::rejected(RunError::Listen {
                address: listen,
                source,
            })
        })?;
    }

    // Start the nodes, and run until a signal or until all of them have exited.
    let stop = Stop::new()?;
    let mut nodes = Vec::new();
    for (number, address) in (1..).zip(addresses) {
        nodes.push(spawn(
            arguments,
            number,
            address,
            &addresses.join(","),
            data,
        )?);
    }
    let scheme = if arguments.accounts { "https" } else { "http" };
    print_nodes(&nodes, addresses, data, scheme);
    if let Some(banner) = banner {
        print_banner(addresses, banner);
    }
    let has_failed = tokio::select! {
        () = stop.wait(arguments.until_stdin_ends) => false,
        () = all_exited(&mut nodes) => true,
    };

    // Stop the nodes gracefully, and kill those that take too long.
    for node in &mut nodes {
        // Closes the pipe: the node stops gracefully.
        drop(node.pipe.take());
    }
    if tokio::time::timeout(STOP_TIMEOUT, join(&mut nodes))
        .await
        .is_err()
    {
        eprintln!("nodes did not stop in time, killing them");
        for node in &mut nodes {
            // The node may have exited in the meantime.
            let _ = node.child.kill().await;
        }
    }
    if has_failed {
        return Err(Failure::new(
            Code::Failed,
            anyhow::anyhow!("all nodes have exited"),
        ));
    }
    Ok(())
}

fn spawn(
    arguments: &Arguments,
    number: u16,
    address: &str,
    all: &str,
    data: &Path,
) -> Result<Node, Failure> {
    let program = std::env::current_exe()?;
    let data = node_directory(data, number).display().to_string();
    let listen = listen_address(address).to_string();
    let mut flags: Vec<&str> = vec![
        "serve",
        "--listen",
        &listen,
        "--node-address",
        address,
        "--bootstrap",
        all,
        "--data",
        &data,
    ];
    if !arguments.accounts {
        flags.push("--insecure");
    }
    flags.extend(["--config", NO_CONFIG]);
    if let Some(log) = &arguments.node.log {
        flags.extend(["--log", log]);
    }
    if let Some(format) = &arguments.node.log_format {
        flags.extend(["--log-format", format]);
    }
    for pair in &arguments.node.set {
        flags.extend(["--set", pair]);
    }
    let mut child = Command::new(&program)
        .args(&flags)
        .arg("--until-stdin-ends")
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        // Ctrl-C goes to this process alone, which then stops the nodes.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    if let Some(stderr) = child.stderr.take() {
        tokio::spawn(async move {
            let mut lines = BufReader::new(stderr).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                eprintln!("node-{number} | {line}");
            }
        });
    }
    let quoted: Vec<_> = flags.iter().map(|flag| flag.replace(' ', "\\ ")).collect();
    let command = format!("{} {}", program.display(), quoted.join(" "));
    Ok(Node {
        number,
        command,
        pipe: child.stdin.take(),
        child,
    })
}

fn print_nodes(nodes: &[Node], addresses: &[String], data: &Path, scheme: &str) {
    eprintln!(
        "\n  A cluster of {} nodes, with data in {}\n",
        nodes.len(),
        data.display()
    );
    for (node, address) in nodes.iter().zip(addresses) {
        let pid = node
            .child
            .id()
            .map(|pid| pid.to_string())
            .unwrap_or_default();
        eprintln!(
            "  node {}     {scheme}://{address}   pid {pid}",
            node.number
        );
    }
}

fn print_banner(addresses: &[String], banner: &Banner) {
    let hosts = addresses.join(",");
    eprintln!(
        "\n  clients    kurrentdb://{hosts}?tls=false{}\
         \n  try        annals cluster show{}\
         \n             kill -9 one of the pids, and keep appending\
         \n  stop       Ctrl-C\n",
        banner.sql_lines(),
        serve::server_flag(&format!("kurrentdb://{}?tls=false", addresses[0]))
    );
}

/// Reports each node that exits. Returns when all have exited.
async fn all_exited(nodes: &mut [Node]) {
    let watch = nodes.iter_mut().map(|node| async {
        let status = node.child.wait().await;
        let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        eprintln!(
            "node-{} | exited ({how}); restart it with:\n  {}",
            node.number, node.command
        );
    });
    futures::future::join_all(watch).await;
}

async fn join(nodes: &mut [Node]) {
    for node in nodes {
        // Nothing can be done about a child that cannot be waited for.
        let _ = node.child.wait().await;
    }
}

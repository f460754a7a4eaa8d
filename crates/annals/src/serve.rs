//! `annals serve`: runs a node until it is stopped.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use annals_program::Stop;
use annals_server::config::LogFormat;
use annals_server::{Config, Context, RunError, Server, version};
use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{Code, Failure};
use crate::layers::{self, Flags, Sources};
use crate::{console, ignored, logging, reload, worker};

/// Interval between readiness checks at startup.
const READY_POLL: Duration = Duration::from_millis(20);

/// Flags of `annals serve`.
#[derive(clap::Args)]
#[command(after_help = "\
Options are read from defaults, files, environment variables (ANNALS_ followed by the name in
upper case) and flags. Later sources override earlier ones. `annals node config` lists all
options.

Examples:
  annals serve --data /var/lib/annals --bootstrap 127.0.0.1:2113
  annals serve --data data --bootstrap 127.0.0.1:2113 --set admin_password_file=password
  annals serve --listen 127.0.0.1:2114 --data data-4 --join 127.0.0.1:2113 --insecure
  annals serve --config node.toml --listen 0.0.0.0:2113 --node-address a.example:2113 \\
    --tls-cert a.crt --tls-key a.key --tls-ca ca.crt")]
pub(crate) struct Arguments {
    #[command(flatten)]
    node: NodeArguments,

    /// TOML file with options. May be repeated; later files override earlier ones.
    #[arg(long, value_name = "FILE", env = "ANNALS_CONFIG")]
    config: Vec<PathBuf>,

    /// Address to listen on.
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<String>,

    /// Advertised address, at which clients and peers reach this node.
    #[arg(long, value_name = "HOST:PORT")]
    node_address: Option<String>,

    /// Data directory of this node.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Addresses of all initial members of a new cluster.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    bootstrap: Option<Vec<String>>,

    /// Seed addresses through which an empty node discovers and joins its cluster.
    #[arg(
        long,
        value_name = "HOST:PORT,dns://NAME:PORT,…",
        value_delimiter = ','
    )]
    join: Option<Vec<String>>,

    /// Start a new cluster once this many empty nodes have found each other through --join.
    #[arg(long, value_name = "N")]
    bootstrap_expect: Option<u32>,

    /// Name of this node.
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,

    /// Join as a read replica, which never votes.
    #[arg(long)]
    replica: bool,

    /// TLS certificate of this node. Enables TLS.
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// Private key of this node.
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// CA certificate that signs the certificates of nodes and users.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// Name of this cluster in certificates.
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,

    /// Disable authentication, and allow connections from other machines without TLS.
    #[arg(long)]
    insecure: bool,

    /// Validate the configuration and the files that it names, print it, and exit.
    #[arg(long)]
    dry_run: bool,

    /// Stop when standard input ends. Nodes of `annals dev` stop this way, however their parent
    /// ends.
    #[arg(long, hide = true)]
    until_stdin_ends: bool,
}

/// Flags of every command that runs nodes.
#[derive(clap::Args, Clone)]
pub(crate) struct NodeArguments {
    /// Log level, or directives such as info,annals_raft=debug.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) log: Option<String>,

    /// Log format.
    #[arg(long, value_name = "text|json")]
    pub(crate) log_format: Option<String>,

    /// Set any option by its name. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Vec<String>,
}

impl NodeArguments {
    pub(crate) fn flags(&self) -> Result<Flags, Failure> {
        let mut flags = Flags::default();
        flags.set_some("log", self.log.clone());
        flags.set_some("log_format", self.log_format.clone());
        for pair in &self.set {
            flags.set_pair(pair)?;
        }
        Ok(flags)
    }
}

/// Serves until a signal.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let mut flags = arguments.node.flags()?;
    flags.set_some("listen", arguments.listen);
    flags.set_some("node_address", arguments.node_address);
    flags.set_some(
        "data",
        arguments.data.map(|data| data.display().to_string()),
    );
    flags.set_some("bootstrap", arguments.bootstrap);
    flags.set_some("join", arguments.join);
    flags.set_some("bootstrap_expect", arguments.bootstrap_expect);
    flags.set_some("node_name", arguments.node_name);
    if arguments.replica {
        flags.set("replica", true);
    }
    for (name, file) in [
        ("tls_cert", arguments.tls_cert),
        ("tls_key", arguments.tls_key),
        ("tls_ca", arguments.tls_ca),
    ] {
        flags.set_some(name, file.map(|file| file.display().to_string()));
    }
    flags.set_some("cluster_name", arguments.cluster_name);
    if arguments.insecure {
        flags.set("insecure", true);
    }
    let sources = Sources {
        files: arguments.config,
        flags,
    };
    let figment = sources.read()?;
    let config = layers::config(&figment)?;
    annals_backup::place::check_local(&config.data)?;
    if arguments.dry_run {
        annals_server::run::check(&config).await.map_err(rejected)?;
        crate::commands::config::warn_of_ignored_options(&config);
        return crate::commands::config::explain(&figment, None);
    }
    let has_reader = std::io::stderr().is_terminal() && config.log_format == LogFormat::Text;
    let banner = has_reader.then(Banner::default);
    node(config, sources, banner, arguments.until_stdin_ends).await
}

/// Additions to the message that a node prints for a person once it is ready.
#[derive(Default)]
pub(crate) struct Banner {
    /// How to connect with SQL, or why that is not possible.
    pub(crate) sql: Option<String>,
}

impl Banner {
    /// Returns the lines about SQL, each after a line break.
    pub(crate) fn sql_lines(&self) -> String {
        match &self.sql {
            Some(sql) => format!("\n  sql        {sql}"),
            None => String::new(),
        }
    }
}

/// Runs one node until a signal, until a client asks it to shut down, or until
/// standard input ends. On SIGHUP it reads its configuration again from `sources`.
pub(crate) async fn node(
    config: Config,
    sources: Sources,
    banner: Option<Banner>,
    until_stdin_ends: bool,
) -> Result<(), Failure> {
    let started = Instant::now();
    let logs = logging::start(&config)?;
    for warning in ignored::options::check(&config) {
        tracing::warn!("{warning}");
    }
    let stop = Stop::new()?;
    let hangup = signal(SignalKind::hangup())?;
    let server = Server::start_with(config, None, logs, Some(console::site(sources.read()?)))
        .await
        .map_err(rejected)?;
    let context = server.context().clone();
    let reloading = tokio::spawn(reload::run(hangup, sources, context.clone()));
    tracing::info!(
        version = version::VERSION,
        commit = version::COMMIT,
        listen = %server.address(),
        address = context.config.own_address(),
        data = %context.config.data.display(),
        "listening"
    );
    let worker = tokio::spawn(worker::keep(context.clone(), local_url(&context.config)));
    let readiness = tokio::spawn(async move {
        report_when_ready(&context, started, banner).await;
    });
    let result = tokio::select! {
        () = stop.wait(until_stdin_ends) => Ok(()),
        () = server.shutdown_asked() => Ok(()),
        failure = server.failed() => Err(rejected(failure)),
    };
    worker.abort();
    readiness.abort();
    reloading.abort();
    // A second signal stops the node at once.
    let again = Stop::new()?;
    tokio::select! {
        () = server.stop() => result,
        () = again.wait(false) => {
            Err(Failure::new(Code::Failed, anyhow::anyhow!("forced shutdown; the node will recover at the next start")))
        }
    }
}

async fn report_when_ready(context: &Context, started: Instant, banner: Option<Banner>) {
    while !context.health.is_ready(&context.node.status()) {
        tokio::time::sleep(READY_POLL).await;
    }
    let status = context.node.status();
    tracing::info!(
        node = status.node,
        role = status.role.as_str(),
        tail = context.node.store().tail().get(),
        ms = started.elapsed().as_millis(),
        "ready"
    );
    let versions = context.node.store().cluster_versions();
    // The cluster version of a new log is raised automatically.
    if versions.log < versions.newest && context.node.store().tail().get() > 0 {
        tracing::warn!(
            version = %versions.log,
            newest = %versions.newest,
            "a higher cluster version is available: once all nodes run this release, run `annals cluster raise` (ANN-3019)"
        );
    }
    if let Some(banner) = banner {
        let address = context.config.own_address();
        let url = local_url(&context.config);
        let scheme = if context.config.has_tls() {
            "https"
        } else {
            "http"
        };
        let cluster = status
            .cluster
            .map(|cluster| cluster.to_string())
            .unwrap_or_default();
        eprintln!(
            "\n  Annals {} is ready\n\
             \n  clients    {url}\
             \n  console    {scheme}://{address}/   (also /api /readyz /metrics){}\
             \n  data       {}\
             \n  cluster    {cluster}, node {}\
             \n\n  try        annals stream append orders-1 --type OrderPlaced --data '{{\"total\": 42}}'{}\
             \n             annals stream read orders-1{}\n",
            version::VERSION,
            banner.sql_lines(),
            context.config.data.display(),
            status.node,
            server_flag(&url),
            server_flag(&url),
        );
    }
}

/// Returns the connection string for clients on this machine.
fn local_url(config: &Config) -> String {
    let ca = config
        .tls_ca
        .as_ref()
        .map(|ca| format!("&tlsCaFile={}", ca.display()));
    config.url() + &ca.unwrap_or_default()
}

/// Returns ` --server …` if the default would not find this node.
pub(crate) fn server_flag(url: &str) -> String {
    if url == annals_program::DEFAULT_URL {
        String::new()
    } else {
        format!(" --server '{url}'")
    }
}

/// Converts the error of a node that could not start, or failed.
pub(crate) fn rejected(error: RunError) -> Failure {
    let code = match &error {
        RunError::Config(_)
        | RunError::Archive(_)
        | RunError::Evicted
        | RunError::Tls(_)
        | RunError::AdminPassword { .. }
        | RunError::UsersFile { .. } => Code::Usage,
        RunError::Listen { .. }
        | RunError::Open { .. }
        | RunError::LocalToken { .. }
        | RunError::Outdated(_) => Code::Failed,
    };
    Failure::new(code, error)
}

//! The options of the program. Each flag is also an environment variable.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use annals_client::{NodePreference, Settings};
use annals_program::connect::URL_VARIABLE;
use annals_program::logging::{self, Format, Throttle};
use annals_program::{DEFAULT_URL, variables};
use clap::CommandFactory as _;
use serde::{Deserialize, Serialize};
use tracing_subscriber::layer::SubscriberExt as _;

use crate::StartError;

const LOG_LINES_PER_SECOND_MAX: u64 = 100;

/// Options of a node, which may share its environment with this program.
const NODE_VARIABLES: [&str; 2] = ["ANNALS_SQL_ADDRESS", "ANNALS_SQL_CA_FILE"];

/// The longest timeout, which is also PostgreSQL's: 2^31 - 1 milliseconds.
const TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// Read-only SQL over the events and projections of Annals, on the PostgreSQL protocol.
#[derive(clap::Parser)]
#[command(
    name = "annals-sql",
    version,
    after_help = "\
Examples:
  annals-sql
  annals-sql --server 'kurrentdb://node1,node2,node3?tlsCaFile=ca.crt' \\
    --listen 0.0.0.0:5433 --tls-cert sql.crt --tls-key sql.key"
)]
pub(crate) struct Options {
    /// Connection string of the cluster, without credentials. Default: $ANNALS_URL, else
    /// kurrentdb://127.0.0.1:2113?tls=false.
    #[arg(
        long,
        value_name = "URL",
        env = "ANNALS_SQL_SERVER",
        hide_env_values = true
    )]
    server: Option<String>,

    /// Address for PostgreSQL clients.
    #[arg(
        long,
        value_name = "IP:PORT",
        env = "ANNALS_SQL_LISTEN",
        default_value = "127.0.0.1:5433"
    )]
    pub(crate) listen: SocketAddr,

    /// TLS certificate for the --listen port. Enables TLS. A renewed file is used without a restart.
    #[arg(
        long,
        value_name = "FILE",
        env = "ANNALS_SQL_TLS_CERT",
        requires = "tls_key"
    )]
    pub(crate) tls_cert: Option<PathBuf>,

    /// Private key of the TLS certificate.
    #[arg(
        long,
        value_name = "FILE",
        env = "ANNALS_SQL_TLS_KEY",
        requires = "tls_cert"
    )]
    pub(crate) tls_key: Option<PathBuf>,

    /// Accept passwords without TLS from other machines. Use it only behind a proxy that ends TLS.
    #[arg(long, env = "ANNALS_SQL_ALLOW_PLAINTEXT_PASSWORDS")]
    pub(crate) allow_plaintext_passwords: bool,

    /// Serve /livez, /readyz and /metrics on this address, without TLS.
    #[arg(long, value_name = "IP:PORT", env = "ANNALS_SQL_HTTP_LISTEN")]
    pub(crate) http_listen: Option<SocketAddr>,

    /// The maximum number of sessions. One account may have half of them.
    #[arg(long, value_name = "COUNT", env = "ANNALS_SQL_SESSIONS_MAX", default_value = "32",
        value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) sessions_max: u16,

    /// Memory of all sessions. Above it, the account that uses most loses its largest session.
    /// Default: 4GiB, or 80% of the cgroup's limit if that is less.
    #[arg(long, value_name = "SIZE", env = "ANNALS_SQL_MEMORY_MAX", value_parser = parse_size)]
    pub(crate) memory_max: Option<u64>,

    #[command(flatten)]
    pub(crate) limits: SessionLimits,

    /// Directory for the temporary files of large sorts and aggregations. Default: $TMPDIR, else /tmp.
    #[arg(long, value_name = "DIR", env = "ANNALS_SQL_TEMP_DIR")]
    pub(crate) temp_dir: Option<PathBuf>,

    /// How long running statements and open transactions may continue after SIGTERM.
    #[arg(long, value_name = "TIME", env = "ANNALS_SQL_SHUTDOWN_TIMEOUT", default_value = "10s",
        value_parser = parse_timeout)]
    pub(crate) shutdown_timeout: Duration,

    #[command(flatten)]
    pub(crate) log: LogOptions,

    /// Stop when standard input ends, as a child of `annals dev` does.
    #[arg(long, hide = true)]
    pub(crate) until_stdin_ends: bool,

    /// Print the address of the listener to standard output once it accepts connections.
    #[arg(long, hide = true)]
    pub(crate) print_address: bool,
}

// The limits that apply to each session.
#[derive(Clone, Debug, clap::Args, Serialize, Deserialize)]
pub(crate) struct SessionLimits {
    /// Memory of one session's process. Above it, the session is ended.
    #[arg(long, value_name = "SIZE", env = "ANNALS_SQL_SESSION_MEMORY_MAX", default_value = "1GiB",
        value_parser = parse_size)]
    pub(crate) session_memory_max: u64,

    /// Memory for a session's sorts, joins and aggregations. Above it, a statement uses temporary
    /// files or fails.
    #[arg(long, value_name = "SIZE", env = "ANNALS_SQL_STATEMENT_MEMORY_MAX", default_value = "512MiB",
        value_parser = parse_size)]
    pub(crate) statement_memory_max: u64,

    /// Size of the temporary files of one account's sessions.
    #[arg(long, value_name = "SIZE", env = "ANNALS_SQL_SPILL_MAX", default_value = "4GiB",
        value_parser = parse_size)]
    pub(crate) spill_max: u64,

    /// Threads of one session. Default: half of the processors.
    #[arg(long, value_name = "COUNT", env = "ANNALS_SQL_THREADS")]
    threads: Option<NonZeroUsize>,

    /// The time for one statement, including sending its rows. A session can lower it.
    #[arg(long, value_name = "TIME", env = "ANNALS_SQL_STATEMENT_TIMEOUT", default_value = "60s",
        value_parser = parse_timeout)]
    pub(crate) statement_timeout: Duration,

    /// How long a session may be idle within a transaction.
    #[arg(long, value_name = "TIME", env = "ANNALS_SQL_IDLE_IN_TRANSACTION_TIMEOUT", default_value = "60s",
        value_parser = parse_timeout)]
    pub(crate) idle_in_transaction_timeout: Duration,

    /// How long a session may be idle outside of a transaction.
    #[arg(long, value_name = "TIME", env = "ANNALS_SQL_IDLE_TIMEOUT", default_value = "1h",
        value_parser = parse_timeout)]
    pub(crate) idle_timeout: Duration,
}

impl SessionLimits {
    /// Returns the number of threads that execute a session's statements.
    pub(crate) fn threads(&self) -> usize {
        let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        self.threads
            .map_or((processors / 2).max(1), NonZeroUsize::get)
    }
}

// How the listener and its sessions log.
#[derive(Clone, Debug, clap::Args, Serialize, Deserialize)]
pub(crate) struct LogOptions {
    /// Log level, or directives such as info,annals_sql=debug.
    #[arg(
        long,
        value_name = "LEVEL",
        env = "ANNALS_SQL_LOG",
        default_value = "info"
    )]
    log: String,

    /// Log format.
    #[arg(long, value_name = "FORMAT", env = "ANNALS_SQL_LOG_FORMAT", default_value = "text",
        value_parser = ["text", "json"])]
    log_format: String,
}

impl LogOptions {
    /// Starts logging to standard error.
    pub(crate) fn install(&self) -> Result<(), StartError> {
        let filters = logging::filters("info", Some(&self.log)).map_err(|reason| {
            StartError::Usage(format!("invalid log level \"{}\": {reason}", self.log))
        })?;
        let throttle = Throttle::new(LOG_LINES_PER_SECOND_MAX, || ());
        let format = if self.log_format == "json" {
            Format::Json
        } else {
            Format::Text
        };
        let subscriber = tracing_subscriber::registry().with(filters).with(throttle);
        logging::install(subscriber, format);
        Ok(())
    }
}

impl Options {
    /// Returns the first connection string that is set: the option, the variable or the default.
    pub(crate) fn server_url(&self) -> String {
        let variable = std::env::var(URL_VARIABLE)
            .ok()
            .filter(|url| !url.is_empty());
        let url = self.server.clone().or(variable);
        url.unwrap_or_else(|| DEFAULT_URL.to_owned())
    }
}

/// Returns a warning for each of these variables that looks like an option but is none.
pub(crate) fn check_variables(names: &[String]) -> Vec<String> {
    let command = Options::command();
    variables::warnings(names, "ANNALS_SQL_", |name| {
        variables::is_read_by(&command, name) || NODE_VARIABLES.contains(&name)
    })
}

/// Parses the connection string of the cluster.
///
/// Credentials are rejected, because every client would act with their permissions. A certificate
/// identifies this program as a proxy, and gives no permissions to calls that have a password.
pub(crate) fn node_settings(url: &str) -> Result<Settings, StartError> {
    let mut settings = url
        .parse::<Settings>()
        .map_err(|error| StartError::Usage(error.to_string()))?;
    if settings.credentials.is_some() || settings.token.is_some() {
        return Err(StartError::Usage(
            "the connection string must not contain a user, a password or a token: \
             annals-sql has no account of its own, and uses the login of each SQL client"
                .to_owned(),
        ));
    }

    // Keep scans away from the leader, unless the operator has chosen a kind of node.
    if !url.to_ascii_lowercase().contains("nodepreference=") {
        settings.node_preference = NodePreference::ReadOnlyReplica;
    }
    settings
        .connection_name
        .get_or_insert_with(|| "annals-sql".to_owned());
    Ok(settings)
}

/// Parses a positive number of bytes with an optional binary unit, such as `512MiB`.
fn parse_size(text: &str) -> Result<u64, String> {
    let invalid = || "use a positive whole number with the unit KiB, MiB, GiB or TiB".to_owned();
    let number = text.trim_end_matches(char::is_alphabetic);
    let shift = match &text[number.len()..] {
        "" | "B" => 0,
        "KiB" | "Ki" => 10,
        "MiB" | "Mi" => 20,
        "GiB" | "Gi" => 30,
        "TiB" | "Ti" => 40,
        _ => return Err(invalid()),
    };
    match number.trim().parse::<u64>() {
        Ok(count @ 1..) => count.checked_mul(1 << shift).ok_or_else(invalid),
        _ => Err(invalid()),
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if !(Duration::from_millis(1)..=TIMEOUT_MAX).contains(&timeout) {
        return Err("use a time between 1ms and 24 days".to_owned());
    }
    Ok(timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_is_documented_and_has_a_variable() {
        let page = include_str!("../../docs/guides/run-sql.md");
        let command = Options::command();
        for argument in command
            .get_arguments()
            .filter(|argument| !argument.is_hide_set())
        {
            let flag = argument.get_long().expect("there are only flags");
            let variable = format!("ANNALS_SQL_{}", flag.to_uppercase().replace('-', "_"));
            assert_eq!(argument.get_env(), Some(variable.as_ref()));
            assert!(page.contains(&format!("`--{flag}`")), "{flag}");
        }
    }

    #[test]
    fn a_misspelt_variable_is_reported() {
        let names = [
            "ANNALS_SQL_THREADS",
            "ANNALS_SQL_THREAD",
            "ANNALS_SQL_ADDRESS",
        ];
        assert_eq!(
            check_variables(&names.map(str::to_owned)),
            ["the environment variable ANNALS_SQL_THREAD is unknown and has no effect"]
        );
    }

    #[test]
    fn sizes_have_binary_units() {
        assert_eq!(parse_size("3MiB"), Ok(3 << 20));
        assert_eq!(parse_size("1000"), Ok(1000));
        for invalid in ["", "0", "1GB", "1.5GiB", "-1", "99999999999TiB"] {
            assert!(parse_size(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn replicas_are_preferred_unless_the_operator_chooses() {
        let preference = |url| node_settings(url).expect("a valid string").node_preference;
        assert_eq!(
            preference("kurrentdb://a,b"),
            NodePreference::ReadOnlyReplica
        );
        assert_eq!(
            preference("kurrentdb://a,b?nodePreference=leader"),
            NodePreference::Leader
        );
    }
}

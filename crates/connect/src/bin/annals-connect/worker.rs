//! `annals-connect run`: the worker.

use annals_client::Settings;
use annals_connect::{WorkerListener, WorkerOptions};
use annals_program::connect::WorkerFlags;
use annals_program::connect::protocol::CommandError;
use annals_program::logging::{self, Format, Throttle};
use annals_program::{Stop, patient, variables, warn_of_ignored_options};
use clap::CommandFactory as _;
use tracing_subscriber::layer::SubscriberExt as _;

use crate::{Cli, access, usage};

/// Client libraries are silent by default. The worker reports their errors itself, and their own
/// log lines may contain secrets.
const QUIET: &str =
    "krafka=off,lapin=off,amq_protocol=off,async_nats=off,tokio_postgres=off,object_store=off";

/// The rate limit for each kind of log line. A node has the same default.
const LOG_LINES_PER_SECOND_MAX: u64 = 100;

/// Runs connectors until a signal arrives or the cluster rejects the worker's account.
pub(crate) async fn run(settings: Settings, flags: WorkerFlags) -> Result<(), CommandError> {
    warn_of_ignored_options(&settings);
    start_logging(&flags)?;
    // The worker of a node inherits the node's options, which the node has checked.
    if !flags.until_stdin_ends {
        warn_of_unknown_variables(&flags);
    }

    let mut listener = None;
    if let Some(address) = flags.listen {
        let tls_files = flags.tls_cert.zip(flags.tls_key);
        let bound = WorkerListener::bind(address, tls_files)
            .await
            .map_err(|error| usage(format!("cannot listen on {address}: {error}")))?;
        listener = Some(bound);
    }

    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let options = WorkerOptions {
        name: format!("{}/{}", host.trim(), std::process::id()),
        only: flags.names,
        access: access(flags.access),
        listener,
    };
    let stop = Stop::new()?.wait(flags.until_stdin_ends);
    annals_connect::run(patient(settings), options, Box::pin(stop)).await?;
    Ok(())
}

fn warn_of_unknown_variables(flags: &WorkerFlags) {
    let command = Cli::command();
    let secrets_prefix = flags.access.env_prefix.as_deref();
    let is_known = |name: &str| {
        variables::is_read_by(&command, name)
            || secrets_prefix.is_some_and(|prefix| name.starts_with(prefix))
    };
    for warning in variables::warnings(&variables::names(), "ANNALS_CONNECTOR_", is_known) {
        tracing::warn!("{warning}");
    }
}

fn start_logging(flags: &WorkerFlags) -> Result<(), CommandError> {
    let filters = logging::filters(&format!("{QUIET},{}", flags.log), None)
        .map_err(|reason| usage(format!("invalid log level \"{}\": {reason}", flags.log)))?;
    let throttle = Throttle::new(LOG_LINES_PER_SECOND_MAX, || ());
    let format = if flags.log_format == "json" {
        Format::Json
    } else {
        Format::Text
    };
    let subscriber = tracing_subscriber::registry().with(filters).with(throttle);
    logging::install(subscriber, format);
    Ok(())
}

//! Supervises the connector worker that a node starts if `connector_worker` is set.
//!
//! The node keeps serving whatever happens to the worker. The worker holds the reading end of a
//! pipe from the node and stops when it is closed, so it does not outlive the node.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use annals_client::connectors::DEFINITIONS;
use annals_program::connect::{
    AccessFlags, PROGRAM, TOKEN_COMMAND_VARIABLE, URL_VARIABLE, WorkerFlags,
};
use annals_server::config::LogFormat;
use annals_server::{Config, Context};
use tokio::process::Command;

use crate::connect_program::Retained;

/// The delay before the worker is restarted, and between two searches for its program.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps a worker running once the first connector is defined. Dropping the future stops it.
pub(crate) async fn keep(context: Arc<Context>, url: String) {
    let config = &context.config;
    if !config.connector_worker {
        return;
    }
    let retained = Retained::open();
    context.stream_begun(DEFINITIONS).await;
    loop {
        let program = wait_for_program(&retained).await;
        let ended = run(&program, config, &url).await;
        tracing::warn!(?ended, "the connector worker exited; restarting it");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the path of the program as soon as it is installed. Logs a problem only when it changes.
async fn wait_for_program(retained: &Retained) -> PathBuf {
    let mut last_logged = None;
    loop {
        let error = match retained.find().await {
            Ok(program) => return program,
            Err(error) => error.to_string(),
        };
        if last_logged.as_ref() != Some(&error) {
            tracing::warn!(%error, "cannot start the connector worker; retrying in the background");
            last_logged = Some(error);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Starts the worker and waits until it exits.
async fn run(program: &Path, config: &Config, url: &str) -> std::io::Result<ExitStatus> {
    let mut command = Command::new(program);
    command
        .arg0(PROGRAM)
        .arg("run")
        .args(flags(config).to_arguments())
        .stdin(Stdio::piped())
        // Ctrl-C reaches only the node, which then closes the pipe.
        .process_group(0);

    // If authentication is on, the operator supplies the worker's credentials in this variable.
    let inherits_url = config.asks_who() && std::env::var_os(URL_VARIABLE).is_some();
    if !inherits_url {
        command.env(URL_VARIABLE, url);
        command.env_remove(TOKEN_COMMAND_VARIABLE);
    }

    let mut child = command.spawn()?;
    // Waiting for a child closes its standard input, unless that was taken out.
    let _pipe = child.stdin.take();
    child.wait().await
}

fn flags(config: &Config) -> WorkerFlags {
    let log_format = match config.log_format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    WorkerFlags {
        names: Vec::new(),
        listen: config.connector_listen,
        tls_cert: None,
        tls_key: None,
        access: AccessFlags {
            secrets_dir: config.connector_secrets_dir.clone(),
            env_prefix: config.connector_env_prefix.clone(),
            files_dir: config.connector_files_dir.clone(),
            s3_buckets: config.connector_s3_buckets.clone(),
            aws_queues: config.connector_aws_queues.clone(),
        },
        log: config.log.clone(),
        log_format: log_format.to_owned(),
        until_stdin_ends: true,
    }
}

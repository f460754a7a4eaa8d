//! Runs `annals-sql` for `annals dev`, if it is installed.
//!
//! SQL is optional: the nodes run whatever happens to it, unless the user has asked for a port. The
//! child holds the read end of a pipe from this process and stops when the pipe closes, so it does
//! not outlive this process.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::STOP_TIMEOUT;
use crate::programs;

const PROGRAM: &str = "annals-sql";

/// The default port of `annals-sql`.
const DEFAULT_PORT: u16 = 5433;

/// Lets the system choose a free port.
const ANY_PORT: u16 = 0;

/// The time limit until the program reports its address.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running `annals-sql`.
pub(super) struct SqlServer {
    /// The address on which it listens.
    pub(super) address: SocketAddr,
    stop: oneshot::Sender<()>,
    supervisor: JoinHandle<()>,
}

impl SqlServer {
    /// Starts the program for the nodes at `url`, which need not be running yet. Without a `port`,
    /// it uses the default port if that is free, and otherwise any free one. It also gets `flags`.
    ///
    /// # Errors
    /// The program is not installed, has another version, or does not start.
    pub(super) async fn start(
        url: &str,
        port: Option<u16>,
        flags: &[String],
    ) -> anyhow::Result<Self> {
        let candidates = programs::installed(PROGRAM);
        let program = match programs::first_matching(PROGRAM, candidates).await {
            Ok(program) => program,
            Err(problem) => anyhow::bail!(
                "SQL needs {PROGRAM}, but {problem}. Install it from the same release as annals, \
                 or build it with scripts/start --sql"
            ),
        };

        let port = port.unwrap_or_else(default_port);
        let mut child = spawn(&program, url, port, flags)
            .with_context(|| format!("cannot start {}", program.display()))?;
        let address = tokio::time::timeout(START_TIMEOUT, read_address(&mut child))
            .await
            .with_context(|| format!("{PROGRAM} did not start in time"))??;

        let (stop, stop_requested) = oneshot::channel();
        Ok(SqlServer {
            address,
            stop,
            supervisor: tokio::spawn(supervise(child, stop_requested)),
        })
    }

    /// Returns the lines of the banner that say how to connect. `server_flag` selects the nodes.
    pub(super) fn banner(&self, server_flag: &str) -> String {
        format!(
            "psql postgresql://annals@{}/annals\
             \n             annals sql 'SELECT type, count(*) FROM events GROUP BY type'{server_flag}",
            self.address
        )
    }

    /// Stops the program, and waits until it has exited.
    pub(super) async fn stop(self) {
        drop(self.stop);
        self.supervisor.await.expect("the supervisor ends normally");
    }
}

fn default_port() -> u16 {
    match std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, DEFAULT_PORT)) {
        Ok(_) => DEFAULT_PORT,
        Err(_) => ANY_PORT,
    }
}

fn spawn(program: &Path, url: &str, port: u16, flags: &[String]) -> std::io::Result<Child> {
    Command::new(program)
        .arg(format!("--server={url}"))
        .arg(format!("--listen=127.0.0.1:{port}"))
        .args(["--log=warn", "--shutdown-timeout=1s"])
        .args(["--print-address", "--until-stdin-ends"])
        .args(flags)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        // Ctrl-C goes to this process alone, which then closes the pipe.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Returns the address that the program prints once it listens.
async fn read_address(child: &mut Child) -> anyhow::Result<SocketAddr> {
    let stdout = child.stdout.take().expect("the output is piped");
    let Some(line) = BufReader::new(stdout).lines().next_line().await? else {
        let status = child.wait().await?;
        anyhow::bail!("{PROGRAM} did not start ({status}); see its message above");
    };
    line.parse()
        .with_context(|| format!("{PROGRAM} printed {line:?} instead of its address"))
}

/// Reports if the program exits. Stops it when the sender of `stop_requested` is dropped.
async fn supervise(mut child: Child, stop_requested: oneshot::Receiver<()>) {
    // Waiting for a child closes its standard input, unless that was taken out.
    let pipe = child.stdin.take();
    tokio::select! {
        status = child.wait() => {
            let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
            eprintln!("{PROGRAM} exited ({how}); restart annals dev to use SQL again");
            return;
        }
        _ = stop_requested => {}
    }

    drop(pipe);
    let exited = tokio::time::timeout(STOP_TIMEOUT, child.wait()).await;
    if exited.is_err() {
        eprintln!("{PROGRAM} did not stop in time, killing it");
        // It may have exited in the meantime.
        let _ = child.kill().await;
    }
}

//! Starts, stops and restarts nodes and clusters on the loopback interface.
//!
//! - [`Running::dev`] runs `annals dev`, which is enough for most tests.
//! - [`Serve`] builds an `annals serve` process, for tests that control a node's settings or its
//!   lifetime. To restart a node, stop it and spawn it again with the same port and data directory.
//! - [`super::TestCluster`] owns several of those, with their ports and files.
//!
//! A node has the accounts of [`Account`] and a [`Policy`], unless the test states why it does not.
//!
//! A process is stopped when its [`Running`] is dropped. In a struct, declare that field before the
//! temporary directory, so that the node stops before its files are removed.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::TempDir;

use super::secure::Identity;
use super::{
    Account, CommandOutput, Policy, annals, eventually, free_ports, http, signed_in, users_file,
};

/// How long a dropped process may take to shut down before it is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// The pause between two checks whether a process has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the loopback address with this port.
pub(crate) fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Returns the loopback addresses with these ports, separated by commas.
pub(super) fn address_list(ports: impl IntoIterator<Item = u16>) -> String {
    let addresses: Vec<String> = ports.into_iter().map(address).collect();
    addresses.join(",")
}

/// Returns the connection string of a node without TLS.
pub(crate) fn url(port: u16) -> String {
    format!("kurrentdb://127.0.0.1:{port}?tls=false")
}

/// The destination of a node's log, which is its standard error.
enum LogOutput {
    Inherit,
    Overwrite(PathBuf),
    Append(PathBuf),
}

impl LogOutput {
    fn open(&self) -> io::Result<Stdio> {
        Ok(match self {
            LogOutput::Inherit => Stdio::inherit(),
            LogOutput::Overwrite(path) => File::create(path)?.into(),
            LogOutput::Append(path) => File::options().create(true).append(true).open(path)?.into(),
        })
    }
}

/// A builder for an `annals serve` process.
///
/// It sets only the listen address, the data directory and the accounts. Everything else has the
/// product's default, so an empty node waits to be added to a cluster.
///
/// ```ignore
/// let node = Serve::new(free_ports(1), directory.path())
///     .bootstrap_alone()
///     .set("voters_max=1")
///     .start();
/// ```
#[must_use]
pub(crate) struct Serve {
    port: u16,
    listen: String,
    arguments: Vec<OsString>,
    environment: Vec<(String, String)>,
    log: LogOutput,
    /// `None` if the node does not get the accounts of [`Account`].
    policy: Option<Policy>,
    kill_on_drop: bool,
}

impl Serve {
    pub(crate) fn new(port: u16, data: impl AsRef<Path>) -> Serve {
        Serve {
            port,
            listen: address(port),
            arguments: vec!["--data".into(), data.as_ref().into()],
            environment: Vec::new(),
            log: LogOutput::Inherit,
            policy: Some(Policy::OwnStreams),
            kill_on_drop: false,
        }
    }

    /// Adds arguments for which there is no method.
    pub(crate) fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Serve {
        for argument in arguments {
            self.arguments.push(argument.as_ref().to_owned());
        }
        self
    }

    /// Adds a flag with its value.
    pub(crate) fn flag(self, name: &str, value: impl AsRef<OsStr>) -> Serve {
        self.args([OsStr::new(name), value.as_ref()])
    }

    /// Sets an option, written as `name=value`. If an option is set twice, the last value applies.
    pub(crate) fn set(self, option: &str) -> Serve {
        self.flag("--set", option)
    }

    /// Adds environment variables.
    pub(crate) fn envs(mut self, variables: &[(&str, &str)]) -> Serve {
        for &(name, value) in variables {
            self.environment.push((name.to_owned(), value.to_owned()));
        }
        self
    }

    pub(crate) fn node_name(self, name: &str) -> Serve {
        self.flag("--node-name", name)
    }

    /// Listens on all interfaces. The node still advertises its loopback address.
    pub(crate) fn listen_on_all_interfaces(mut self) -> Serve {
        let port = self.port;
        self.listen = format!("0.0.0.0:{port}");
        self.flag("--node-address", address(port))
    }

    /// Makes the nodes on these ports the initial members of a new cluster.
    pub(crate) fn bootstrap(self, ports: impl IntoIterator<Item = u16>) -> Serve {
        self.flag("--bootstrap", address_list(ports))
    }

    /// Makes this node the only initial member of a new cluster.
    pub(crate) fn bootstrap_alone(self) -> Serve {
        let port = self.port;
        self.bootstrap([port])
    }

    /// Joins an existing cluster through the nodes on these ports.
    pub(crate) fn join(self, seeds: impl IntoIterator<Item = u16>) -> Serve {
        self.flag("--join", address_list(seeds))
    }

    /// Disables authentication, and allows connections from other machines without TLS. This
    /// is the exception, so the caller says why it cannot run as production does.
    pub(crate) fn without_accounts(self, _reason: &'static str) -> Serve {
        self.own_accounts().args(["--insecure"])
    }

    /// Declares no account and applies no policy, for a test that manages its own.
    pub(crate) fn own_accounts(mut self) -> Serve {
        self.policy = None;
        self
    }

    /// Reads the initial password of the `admin` account from a file. Implies [`Serve::own_accounts`].
    pub(crate) fn admin_password_file(self, file: &Path) -> Serve {
        self.own_accounts()
            .set(&format!("admin_password_file={}", file.display()))
    }

    /// Enables TLS. To wait for such a node, use [`super::secure::Certs::wait_ready`].
    pub(crate) fn tls(self, ca: &Path, identity: &Identity) -> Serve {
        self.flag("--tls-cert", &identity.certificate)
            .flag("--tls-key", &identity.key)
            .flag("--tls-ca", ca)
    }

    pub(crate) fn log_level(self, level: &str) -> Serve {
        self.flag("--log", level)
    }

    /// Writes the log to a file, which is truncated at each start.
    pub(crate) fn log_to(mut self, file: impl Into<PathBuf>) -> Serve {
        self.log = LogOutput::Overwrite(file.into());
        self
    }

    /// Appends the log to a file, which therefore covers all restarts.
    pub(crate) fn append_log_to(mut self, file: impl Into<PathBuf>) -> Serve {
        self.log = LogOutput::Append(file.into());
        self
    }

    /// See [`Running::kill_on_drop`].
    pub(crate) fn kill_on_drop(mut self) -> Serve {
        self.kill_on_drop = true;
        self
    }

    /// Spawns a node without TLS, and waits until it is ready and has a policy.
    pub(crate) fn start(&self) -> Running {
        let node = self.spawn();
        wait_ready(node.port);
        if let Some(policy) = self.policy {
            policy.ensure(node.port);
        }
        node
    }

    /// Spawns the node and returns without waiting for it. A new cluster then needs [`Policy::ensure`].
    pub(crate) fn spawn(&self) -> Running {
        self.spawn_with(annals()).expect("the binary runs")
    }

    /// Like [`Serve::spawn`], with another build of the binary or with a wrapper around it.
    pub(crate) fn spawn_with(&self, mut program: Command) -> io::Result<Running> {
        program.args(["serve", "--listen", &self.listen]);
        let mut accounts = None;
        if self.policy.is_some() {
            accounts = Some(declare_accounts(&mut program)?);
        }
        let child = program
            .args(&self.arguments)
            .envs(self.environment.clone())
            .stderr(self.log.open()?)
            .spawn()?;
        let mut running = Running::new(child, self.port);
        running.kill_on_drop = self.kill_on_drop;
        running.accounts = accounts;
        Ok(running)
    }
}

/// Gives a node the accounts of [`Account`]. Returns the directory of their files, which must outlive it.
fn declare_accounts(command: &mut Command) -> io::Result<TempDir> {
    let directory = tempfile::tempdir()?;
    let option = format!("users_file={}", users_file(directory.path()).display());
    command.args(["--set", &option]);
    Ok(directory)
}

/// Returns the command for `annals dev` with `nodes` nodes on consecutive ports, starting at `port`.
pub(crate) fn dev_command(port: u16, nodes: u16) -> Command {
    let mut command = annals();
    command
        // A test must not depend on whether `annals-sql` has been built.
        .args(["dev", "--no-sql"])
        .args(["--port", &port.to_string(), "--nodes", &nodes.to_string()]);
    command
}

/// A process that runs one node, or several in the case of `annals dev`. It is stopped when dropped.
pub(crate) struct Running {
    pub(crate) child: Child,
    /// The port of the first node.
    pub(crate) port: u16,
    kill_on_drop: bool,
    /// Contains the temporary directory of `annals dev`, which a killed process does not remove.
    temporary: Option<TempDir>,
    /// Contains the users file.
    accounts: Option<TempDir>,
}

impl Running {
    /// Takes ownership of a process that the test has spawned.
    pub(crate) fn new(child: Child, port: u16) -> Running {
        Running {
            child,
            port,
            kill_on_drop: false,
            temporary: None,
            accounts: None,
        }
    }

    /// Runs `annals dev` with these arguments on free ports, and waits until `nodes` nodes are ready.
    pub(crate) fn dev(nodes: u16, arguments: &[&str]) -> Running {
        Self::dev_with(Policy::OwnStreams, nodes, arguments)
    }

    /// Like [`Running::dev`], with another policy.
    pub(crate) fn dev_with(policy: Policy, nodes: u16, arguments: &[&str]) -> Running {
        Self::start_dev(Some(policy), free_ports(nodes), nodes, arguments)
    }

    /// Like [`Running::dev`], but the nodes ignore credentials. See [`Serve::without_accounts`].
    pub(crate) fn dev_without_accounts(
        _reason: &'static str,
        nodes: u16,
        arguments: &[&str],
    ) -> Running {
        Self::start_dev(None, free_ports(nodes), nodes, arguments)
    }

    /// Like [`Running::dev`], on consecutive ports that start at `port`.
    pub(crate) fn dev_at(port: u16, nodes: u16, arguments: &[&str]) -> Running {
        Self::start_dev(Some(Policy::OwnStreams), port, nodes, arguments)
    }

    fn start_dev(policy: Option<Policy>, port: u16, nodes: u16, arguments: &[&str]) -> Running {
        let mut command = dev_command(port, nodes);
        let mut accounts = None;
        if policy.is_some() {
            // `--accounts` would also enable TLS, which has its own tests.
            command.args(["--set", "authentication=true"]);
            accounts = Some(declare_accounts(&mut command).expect("a directory"));
        }
        let temporary = tempfile::tempdir().expect("a directory");
        let child = command
            .args(arguments)
            .env("TMPDIR", temporary.path())
            .spawn()
            .expect("the binary runs");
        let mut running = Running::new(child, port);
        running.temporary = Some(temporary);
        running.accounts = accounts;
        // Only a test that names the data directory can observe what a shutdown writes.
        running.kill_on_drop = !arguments.contains(&"--data");
        for offset in 0..nodes {
            wait_ready(port + offset);
            if let Some(policy) = policy {
                policy.ensure(port + offset);
            }
        }
        running
    }

    /// Skips the graceful shutdown on drop, which is slow for a node that is paused or has no quorum.
    pub(crate) fn kill_on_drop(mut self) -> Running {
        self.kill_on_drop = true;
        self
    }

    /// Returns the connection string of the first node, without credentials.
    pub(crate) fn url(&self) -> String {
        url(self.port)
    }

    pub(crate) fn app_url(&self) -> String {
        Account::Application.sign_in(&self.url())
    }

    pub(crate) fn admin_url(&self) -> String {
        Account::Administrator.sign_in(&self.url())
    }

    /// Runs a command against the first node, as the account of [`Account::for_command`].
    pub(crate) fn run(&self, arguments: &[&str]) -> CommandOutput {
        let url = self.url();
        signed_in::run(&[arguments, &["--server", &url]].concat())
    }

    /// Like [`Running::run`], for an application's command that shows an operator more.
    pub(crate) fn run_as_admin(&self, arguments: &[&str]) -> CommandOutput {
        let url = self.admin_url();
        signed_in::run(&[arguments, &["--server", &url]].concat())
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("our child");
        self.child.wait().expect("our child");
    }

    /// Sends SIGTERM. See [`Running::stop`].
    pub(crate) fn terminate(self) -> Option<i32> {
        self.stop("TERM")
    }

    /// Sends a signal and waits until the process has exited. Returns its exit code, or `None` if a
    /// signal terminated it.
    pub(crate) fn stop(mut self, signal_name: &str) -> Option<i32> {
        signal(self.child.id(), signal_name);
        let status = eventually("the process exits", || {
            self.child.try_wait().expect("our child")
        });
        status.code()
    }

    fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.kill_on_drop && self.is_alive() {
            signal(self.child.id(), "TERM");
            let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
            while self.is_alive() && Instant::now() < deadline {
                std::thread::sleep(EXIT_POLL_INTERVAL);
            }
        }
        // The nodes of `annals dev` would outlive it for the duration of their shutdown.
        if self.temporary.is_some() && self.is_alive() {
            kill_children(self.child.id());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Kills the children of a process, and waits until they no longer write to their files.
fn kill_children(parent: u32) {
    let mut children = Vec::new();
    for thread in fs::read_dir(format!("/proc/{parent}/task"))
        .into_iter()
        .flatten()
        .flatten()
    {
        let list = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(
            list.split_whitespace()
                .filter_map(|pid| Pid::from_raw(pid.parse().ok()?)),
        );
    }
    for child in &children {
        // It may have exited already.
        let _ = kill_process(*child, Signal::KILL);
    }
    let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
    for child in children {
        // A process that has exited no longer has a working directory, even before it is reaped.
        let working_directory = format!("/proc/{}/cwd", child.as_raw_nonzero());
        while fs::read_link(&working_directory).is_ok() && Instant::now() < deadline {
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
    }
}

/// Sends a signal, such as `TERM` or `STOP`, to a child process. After `STOP`, waits until all its threads have stopped.
pub(crate) fn signal(pid: u32, name: &str) {
    let signal = match name {
        "ABRT" => Signal::ABORT,
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        _ => panic!("unknown signal {name}"),
    };
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.expect("a process id");
    kill_process(pid, signal).expect("the process exists");

    // The other threads keep responding until the one that gets the signal is scheduled.
    if signal == Signal::STOP {
        let stopped_or_ended = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
        let options = stopped_or_ended | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), options).expect("the process is a child");
    }
}

/// Waits until a node without TLS reports that it is ready.
pub(crate) fn wait_ready(port: u16) {
    eventually(&format!("node on {port} ready"), || {
        http(port, "GET", "/readyz", &[]).filter(|response| response.status == 200)
    });
}

/// Waits until a node without TLS responds to HTTP requests. It need not belong to a cluster yet.
pub(crate) fn wait_listening(port: u16) {
    eventually(&format!("node on {port} listening"), || {
        http(port, "GET", "/livez", &[])
    });
}

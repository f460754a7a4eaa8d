//! Shared test support: runs the real binary, starts nodes and sends HTTP requests to them.
//!
//! [`TestCluster`] runs a cluster, and [`launcher`] single processes.
//! Nodes have the accounts of [`Account`] and a [`Policy`], and [`signed_in`] calls them.
//! [`secure`] adds certificates and TLS. [`oidc`] mints tokens.
//! [`raw`] writes HTTP/2 frames by hand.

mod accounts;
mod cluster;
mod launcher;
pub(crate) mod oidc;
mod policy;
mod ports;
mod programs;
pub(crate) mod raw;
pub(crate) mod secure;
pub(crate) mod signed_in;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

pub(crate) use accounts::{Account, users_file};
pub(crate) use cluster::TestCluster;
pub(crate) use launcher::{
    Running, Serve, address, dev_command, signal, url, wait_listening, wait_ready,
};
pub(crate) use policy::Policy;
pub(crate) use ports::{free_ports, release_ports};
pub(crate) use programs::annals_path;

/// The timeout of every wait. It is generous, because the machine may be busy.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The bounds of the pause between two attempts of [`eventually`].
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Returns a command for the binary of this build. See [`isolated_command`].
pub(crate) fn annals() -> Command {
    isolated_command(annals_path())
}

/// Returns a command that inherits neither standard input nor any `ANNALS_*` environment variable.
pub(crate) fn isolated_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ANNALS_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Output and exit code of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CommandOutput {
    pub(crate) fn from_output(output: &Output) -> CommandOutput {
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Asserts the exit code.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> CommandOutput {
        assert_eq!(self.code, code, "{self:#?}");
        self
    }

    /// Parses each line as JSON.
    pub(crate) fn lines(&self) -> Vec<Value> {
        self.out
            .lines()
            .map(|line| serde_json::from_str(line).expect("a line of JSON"))
            .collect()
    }

    /// Parses the only line as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).expect("JSON")
    }
}

/// Runs the binary and waits until it exits.
pub(crate) fn run(arguments: &[&str]) -> CommandOutput {
    CommandOutput::from_output(&annals().args(arguments).output().expect("the binary runs"))
}

/// Returns the help text of every command that has no subcommands, by names such as `stream read`.
pub(crate) fn commands() -> BTreeMap<String, String> {
    let mut leaves = BTreeMap::new();
    collect_leaf_commands(&[], &mut leaves);
    leaves
}

fn collect_leaf_commands(path: &[&str], leaves: &mut BTreeMap<String, String>) {
    let help = run(&[path, &["--help"]].concat()).exits(0).out;

    // Commands are listed between the usage and the options, under one heading or several.
    let (_, after_usage) = help.split_once("Usage: ").expect("a usage");
    let commands: Vec<&str> = after_usage
        .split("\n\n")
        .skip(1)
        .take_while(|part| {
            part.starts_with("Commands:") || (path.is_empty() && !part.starts_with("Options:"))
        })
        .flat_map(str::lines)
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
        .collect();
    if commands.is_empty() {
        leaves.insert(path.join(" "), help.clone());
    }
    for command in commands {
        collect_leaf_commands(&[path, &[command]].concat(), leaves);
    }
}

/// Runs the binary with `input` on its standard input.
pub(crate) fn run_with_input(arguments: &[&str], input: &str) -> CommandOutput {
    let mut child = annals()
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut stdin = child.stdin.take().expect("piped");
    stdin
        .write_all(input.as_bytes())
        .expect("the input is written");
    drop(stdin);
    CommandOutput::from_output(&child.wait_with_output().expect("the process exits"))
}

/// Retries `attempt` until it returns a value. Panics after [`WAIT_TIMEOUT`].
#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        let attempt_started = Instant::now();
        if let Some(value) = attempt() {
            return value;
        }
        let waited = started.elapsed();
        assert!(waited < WAIT_TIMEOUT, "{what}: not within {WAIT_TIMEOUT:?}");

        // Notice a quick change quickly. Do not spend a core on a long wait, or on an attempt that
        // starts a process.
        let pause = attempt_started.elapsed().max(waited / 10);
        std::thread::sleep(pause.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
    }
}

/// Returns the output of `annals cluster show` for a node without TLS, if it succeeds.
pub(crate) fn status(port: u16) -> Option<Value> {
    let output = run(&["cluster", "show", "-o", "json", "--server", &url(port)]);
    (output.code == 0).then(|| output.json())
}

/// Returns the process id of a node that `annals dev` has started.
pub(crate) fn pid(port: u16) -> u32 {
    let pid = signed_in::get(port, "/stats").json()["proc"]["id"].as_u64();
    u32::try_from(pid.expect("a pid")).expect("a pid")
}

/// Like [`TestCluster::leader_among`], for nodes that `annals dev` has started.
#[track_caller]
pub(crate) fn leader(ports: &[u16]) -> u16 {
    agreed_leader(ports, status)
}

/// Waits until these nodes agree that one of them leads, and returns its port. `status` returns the
/// output of `annals cluster show` for a port.
#[track_caller]
fn agreed_leader(ports: &[u16], status: impl Fn(u16) -> Option<Value>) -> u16 {
    eventually("a leader", || {
        let leader = leader_port(&status(ports[0])?)?;
        for port in &ports[1..] {
            if leader_port(&status(*port)?)? != leader {
                return None;
            }
        }
        ports.contains(&leader).then_some(leader)
    })
}

/// Returns the port of the leader in the output of `annals cluster show`.
pub(crate) fn leader_port(status: &Value) -> Option<u16> {
    let id = status["leader"].as_u64()?;
    let leader = status["nodes"]
        .as_array()?
        .iter()
        .find(|node| node["id"] == id)?;
    let (_, port) = leader["address"].as_str()?.rsplit_once(':')?;
    port.parse().ok()
}

/// An HTTP/1.1 response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl HttpResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

/// Sends a request over HTTP/1.1. Returns `None` if there is no response.
pub(crate) fn http(port: u16, method: &str, path: &str, headers: &[&str]) -> Option<HttpResponse> {
    send_request(connect(port)?, method, path, headers)
}

fn connect(port: u16) -> Option<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
    Some(stream)
}

/// Sends a request on an open connection.
pub(crate) fn send_request(
    stream: impl Read + Write,
    method: &str,
    path: &str,
    headers: &[&str],
) -> Option<HttpResponse> {
    send_request_with_body(stream, method, path, headers, "")
}

fn send_request_with_body(
    mut stream: impl Read + Write,
    method: &str,
    path: &str,
    headers: &[&str],
    body: &str,
) -> Option<HttpResponse> {
    let mut headers: String = headers
        .iter()
        .map(|header| format!("{header}\r\n"))
        .collect();
    if !body.is_empty() {
        headers += &format!("content-length: {}\r\n", body.len());
    }
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\r\n{body}"
    );
    stream.write_all(request.as_bytes()).ok()?;
    let mut text = Vec::new();
    stream.read_to_end(&mut text).ok()?;
    let text = String::from_utf8_lossy(&text).into_owned();
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.split_whitespace().nth(1)?.parse().ok()?;
    Some(HttpResponse {
        status,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}

/// Sends a GET request. Panics if there is no response.
#[track_caller]
pub(crate) fn get(port: u16, path: &str) -> HttpResponse {
    http(port, "GET", path, &[]).expect("the node responds")
}

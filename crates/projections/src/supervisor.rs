//! Starts engine processes, checks their sandbox, and limits their memory.
//!
//! # Invariants
//! - No script is sent to a process without a seccomp filter, unless `projections_sandbox` allows it.
//! - An engine holds only copies of scripts and states. Killing one at any time loses nothing.

use std::collections::HashMap;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use annals_projector::sandbox::{self, Confinement};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStderr, Command};

use crate::settings::{SandboxPolicy, Settings};

/// This program, also after the file from which it was started was replaced. It has the engine as a
/// second mode.
const PROGRAM: &str = "/proc/self/exe";

/// The maximum resident memory of one engine process, in bytes. It is well below its address space, so that
/// the memory of one script does not make an allocation of another script fail.
/// Limit (projections): the process is replaced; the event fails on the third attempt.
const PROCESS_BYTES_MAX: u64 = sandbox::ADDRESS_SPACE_BYTES / 2;

/// The interval at which the memory of the processes is measured.
const MEASURE_EVERY: Duration = Duration::from_millis(100);

/// The bytes of a process's standard error that are logged. The pipe is closed after them.
const DIAGNOSTICS_BYTES_MAX: u64 = 4_096;

/// The engine processes of a node.
pub(crate) struct Supervisor {
    policy: SandboxPolicy,
    memory_bytes_max: u64,
    state: Mutex<Supervised>,
}

#[derive(Default)]
struct Supervised {
    /// The running processes, each with a flag that is set when it is killed for its memory.
    processes: HashMap<Pid, Arc<AtomicBool>>,
    /// The sandbox of the process that was started last.
    confinement: Option<Confinement>,
    measured_at: Option<Instant>,
    resident_bytes: u64,
}

/// The state of a node's engine processes, for metrics.
pub struct EngineUsage {
    /// The number of running processes.
    pub processes: usize,
    /// The private resident memory of all processes, as last measured.
    pub resident_bytes: u64,
    /// The sandbox of the process that was started last; `None` before the first.
    pub confinement: Option<Confinement>,
}

/// The entry of a process with its supervisor. Drop it before the [`Child`]: once that is reaped, its id
/// may belong to another process.
pub(crate) struct Supervision {
    supervisor: Arc<Supervisor>,
    pid: Pid,
    is_too_large: Arc<AtomicBool>,
}

/// An engine has no seccomp filter, and the configuration requires one.
#[derive(Debug, thiserror::Error)]
#[error(
    "Scripts cannot run on this node, because their sandbox (seccomp) cannot be installed: {0}. Allow the system call \
     `seccomp` for the node, or set projections_sandbox = \"optional\" to run scripts without it."
)]
pub(crate) struct Unconfined(String);

impl Supervisor {
    pub(crate) fn new(settings: &Settings) -> Supervisor {
        Supervisor {
            policy: settings.sandbox,
            memory_bytes_max: settings.memory_bytes_max,
            state: Mutex::default(),
        }
    }

    /// Starts a process whose standard input and output are pipes. It is killed when the child is dropped.
    pub(crate) fn spawn(self: &Arc<Self>) -> io::Result<(Supervision, Child)> {
        let mut child = Command::new(PROGRAM)
            .arg("projector")
            .env_clear()
            .envs(sandbox::ENVIRONMENT)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Not inherited: the engine could forge lines of the node's log, or fill its disk.
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let pid = child
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()))
            .expect("it was not reaped yet");
        let is_too_large = Arc::new(AtomicBool::new(false));
        self.state
            .lock()
            .processes
            .insert(pid, is_too_large.clone());
        tokio::spawn(self.clone().watch_memory(pid));
        tokio::spawn(log_diagnostics(child.stderr.take().expect("it is piped")));
        Ok((
            Supervision {
                supervisor: self.clone(),
                pid,
                is_too_large,
            },
            child,
        ))
    }

    /// Decides if a new process may run scripts. Logs its sandbox if that differs from the last one.
    ///
    /// # Errors
    /// [`Unconfined`].
    pub(crate) fn admit(&self, confinement: Confinement) -> Result<(), Unconfined> {
        let previous = self.state.lock().confinement.replace(confinement.clone());
        let has_changed = previous.as_ref() != Some(&confinement);
        let Confinement {
            seccomp,
            seccomp_error,
            landlock,
        } = confinement;
        if seccomp {
            if has_changed {
                tracing::info!(seccomp, landlock, "scripts run in a sandbox");
            }
            return Ok(());
        }
        match self.policy {
            SandboxPolicy::Required => {
                let error = Unconfined(seccomp_error);
                if has_changed {
                    tracing::error!(%error, "scripts are rejected");
                }
                Err(error)
            }
            SandboxPolicy::Optional => {
                if has_changed {
                    tracing::warn!(
                        landlock,
                        error = seccomp_error,
                        "scripts run without a seccomp filter"
                    );
                }
                Ok(())
            }
        }
    }

    pub(crate) fn usage(&self) -> EngineUsage {
        let state = self.state.lock();
        let processes = state.processes.len();
        let resident_bytes = if processes == 0 {
            0
        } else {
            state.resident_bytes
        };
        EngineUsage {
            processes,
            resident_bytes,
            confinement: state.confinement.clone(),
        }
    }

    /// Enforces the memory limits as long as a process is registered.
    async fn watch_memory(self: Arc<Self>, pid: Pid) {
        while self.state.lock().processes.contains_key(&pid) {
            self.enforce_memory_limits();
            tokio::time::sleep(MEASURE_EVERY).await;
        }
    }

    /// Kills the largest processes until the others are within the limits.
    fn enforce_memory_limits(&self) {
        // The lock is held while killing, so that no process is reaped meanwhile.
        let mut state = self.state.lock();
        if state
            .measured_at
            .is_some_and(|at| at.elapsed() < MEASURE_EVERY)
        {
            return;
        }
        state.measured_at = Some(Instant::now());

        let mut sizes: Vec<_> = state
            .processes
            .keys()
            .filter_map(|pid| Some((private_bytes(*pid)?, *pid)))
            .collect();
        sizes.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        let mut total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
        for (bytes, pid) in sizes {
            if total <= self.memory_bytes_max && bytes <= PROCESS_BYTES_MAX {
                break;
            }
            tracing::warn!(
                bytes,
                total,
                limit = self.memory_bytes_max,
                "killing an engine process that exceeds the memory limit"
            );
            state.processes[&pid].store(true, Ordering::Relaxed);
            // It may have exited already.
            let _ = kill_process(pid, Signal::KILL);
            total -= bytes;
        }
        state.resident_bytes = total;
    }
}

impl Supervision {
    /// Returns true if the process was killed because it used too much memory.
    pub(crate) fn is_too_large(&self) -> bool {
        self.is_too_large.load(Ordering::Relaxed)
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        self.supervisor.state.lock().processes.remove(&self.pid);
    }
}

/// Logs the start of what a process writes to standard error.
async fn log_diagnostics(stderr: ChildStderr) {
    let mut diagnostics = Vec::new();
    let _ = stderr
        .take(DIAGNOSTICS_BYTES_MAX)
        .read_to_end(&mut diagnostics)
        .await;
    if !diagnostics.is_empty() {
        // Debug formatting escapes line breaks and control characters.
        tracing::warn!(output = ?String::from_utf8_lossy(&diagnostics), "an engine process wrote to standard error");
    }
}

/// Returns the resident bytes of a process, without the program's code, which it shares with the node.
fn private_bytes(pid: Pid) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kibibytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kibibytes * 1_024)
}

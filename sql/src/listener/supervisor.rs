//! Starts the process of one session, and ends it if it overruns a limit.
//!
//! A session enforces its own timeouts, and normally survives them. But the engine cannot be
//! interrupted everywhere, so the session reports when it starts work, and is killed if it is still
//! busy a [`GRACE`] after the timeout or a cancellation.
//!
//! A session holds rows that no node can take back, in its cursors and buffers. So it is killed as soon
//! as its credentials end, whatever it is doing.
//!
//! [`run`] returns only after the process has exited and its files are removed.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::metrics::KillReason;
use super::relay::{self, OutputEnd};
use super::{ClientStream, Listener};
use crate::control::{self, Handoff, Login, Report};
use crate::engine::Error;

/// The time that a session has to stop a statement itself.
const GRACE: Duration = Duration::from_secs(1);

/// The time that a new process has to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The time that a client has to receive the remaining output of a process that has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The same after its credentials have ended. It only lets the error reach a client that is reading.
const CREDENTIALS_DRAIN_TIMEOUT: Duration = Duration::from_millis(50);

/// The means by which other tasks act on a session.
pub(super) struct SessionHandle {
    /// The name by which the cluster knows the client.
    pub(super) user: String,
    pub(super) cancel_secret: u32,
    /// Cancels the running statement.
    pub(super) cancel: Notify,
    /// Kills the session, because it uses too much memory.
    pub(super) out_of_memory: CancellationToken,
    /// The directory with the session's temporary files.
    pub(super) temp_dir: PathBuf,
    /// Ends the session, because its account has too many temporary files.
    pub(super) out_of_disk: CancellationToken,
}

/// The process of a session, and the listener's ends of its sockets.
struct Process {
    child: Child,
    id: u32,
    data: UnixStream,
    control: UnixStream,
    temp_dir: TempDir,
}

/// Runs a session to its end. Returns the error that the client has yet to receive, if any.
pub(super) async fn run(
    listener: &Listener,
    client: &mut ClientStream,
    peer: SocketAddr,
    login: Login,
) -> Option<Error> {
    let user = login.user.clone();
    let credentials = login.credentials.clone();
    let cancel_secret = rand::random();
    let mut process = match Process::start(listener, login, cancel_secret).await {
        Ok(process) => process,
        Err(error) => {
            tracing::error!(%peer, user, %error, "cannot start a session");
            return Some(Error::new(
                "53000",
                "cannot start a process for the session",
            ));
        }
    };
    let handle = Arc::new(SessionHandle {
        user: user.clone(),
        cancel_secret,
        cancel: Notify::new(),
        out_of_memory: CancellationToken::new(),
        temp_dir: process.temp_dir.path().to_owned(),
        out_of_disk: CancellationToken::new(),
    });
    let pid = process.id;
    tracing::info!(pid, %peer, user, "session started");
    listener.sessions.lock().insert(pid, handle.clone());

    // Relay in both directions until the client leaves, or the process exits or has to be killed.
    let (client_reader, client_writer) = tokio::io::split(client);
    let (session_reader, session_writer) = process.data.split();
    let outbound = relay::outbound(session_reader, client_writer).shared();
    let credentials_ended = async {
        match &credentials {
            Some(credentials) => listener.nodes.credentials_ended(credentials).await,
            None => std::future::pending().await,
        }
    };
    let ending = tokio::select! {
        () = credentials_ended => Ending::Kill(KillReason::Credentials),
        ending = monitor(listener, &handle, &mut process.control) => ending,
        () = relay::inbound(client_reader, session_writer) => Ending::ClientLeft,
        OutputEnd::Undeliverable = outbound.clone() => Ending::ClientLeft,
    };

    // The process id can be reused once the process is reaped, so unregister it first. Killing a
    // process that is already exiting does not change its status.
    listener.sessions.lock().remove(&pid);
    let _ = process.child.start_kill();
    let status = process.child.wait().await;
    let temp_dir = process.temp_dir;
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || temp_dir.close()).await {
        tracing::warn!(pid, %error, "cannot remove the temporary files of a session");
    }

    let reason = match ending {
        Ending::ClientLeft => None,
        Ending::Exited => status
            .as_ref()
            .map_or(Some(KillReason::Crash), reason_of_exit),
        Ending::Kill(reason) => Some(reason),
    };
    match reason {
        None => tracing::info!(pid, "session ended"),
        Some(reason) => {
            tracing::warn!(pid, %peer, user, reason = reason.label(), status = ?status.ok(), "session killed");
            listener.metrics.killed(reason);
        }
    }

    // Another message can follow only after a complete one.
    let drain_timeout = if matches!(reason, Some(KillReason::Credentials)) {
        CREDENTIALS_DRAIN_TIMEOUT
    } else {
        DRAIN_TIMEOUT
    };
    match timeout(drain_timeout, outbound).await {
        Ok(OutputEnd::AfterMessage) => reason.map(error_for),
        _ => None,
    }
}

/// The reason why a session is over.
enum Ending {
    ClientLeft,
    Exited,
    Kill(KillReason),
}

/// Receives a session's reports and sends it orders, until it exits or has to be killed.
async fn monitor(listener: &Listener, handle: &SessionHandle, control: &mut UnixStream) -> Ending {
    let (reports, orders) = control.split();
    let mut reports = BufReader::new(reports).lines();

    // Both are `None` while there is nothing to wait for.
    let mut work_deadline = Some((Instant::now() + START_TIMEOUT, KillReason::Timeout));
    let mut shutdown_deadline = None;
    loop {
        let deadline = work_deadline
            .into_iter()
            .chain(shutdown_deadline)
            .min_by_key(|(at, _)| *at);
        let overrun = async {
            let Some((at, reason)) = deadline else {
                return std::future::pending().await;
            };
            sleep_until(at).await;
            reason
        };

        // A session that cannot receive an order is killed at the deadline, so errors are ignored.
        tokio::select! {
            line = reports.next_line() => {
                let Ok(Some(line)) = line else {
                    return Ending::Exited;
                };
                match annals_json::from_str(&line) {
                    Ok(Report::Busy { timeout }) => {
                        work_deadline = Some((Instant::now() + timeout + GRACE, KillReason::Timeout));
                    }
                    Ok(Report::Idle) => work_deadline = None,
                    Ok(Report::Statement { outcome, duration }) => listener.metrics.statement(outcome, duration),
                    Err(_) => return Ending::Kill(KillReason::Crash),
                }
            }
            () = handle.cancel.notified() => {
                let _ = orders.try_write(&[control::CANCEL]);
                if let Some((at, _)) = work_deadline {
                    work_deadline = Some((at.min(Instant::now() + GRACE), KillReason::Cancel));
                }
            }
            () = listener.stopping.cancelled(), if shutdown_deadline.is_none() => {
                let _ = orders.try_write(&[control::SHUT_DOWN]);
                shutdown_deadline = Some((Instant::now() + listener.options.shutdown_timeout, KillReason::Shutdown));
            }
            () = handle.out_of_memory.cancelled() => return Ending::Kill(KillReason::Memory),
            () = handle.out_of_disk.cancelled() => return Ending::Kill(KillReason::Disk),
            reason = overrun => return Ending::Kill(reason),
        }
    }
}

/// Returns `None` if the session has ended in order, and has then told its client why.
fn reason_of_exit(status: &ExitStatus) -> Option<KillReason> {
    // A Rust program aborts when an allocation fails or a stack overflows. The kernel sends SIGKILL
    // when the machine or the cgroup is out of memory.
    let memory_signals = [Signal::ABORT, Signal::KILL].map(Signal::as_raw);
    match status.signal() {
        None if status.success() => None,
        Some(signal) if memory_signals.contains(&signal) => Some(KillReason::Memory),
        Some(signal) if signal == Signal::INT.as_raw() => Some(KillReason::Operator),
        _ => Some(KillReason::Crash),
    }
}

fn error_for(reason: KillReason) -> Error {
    match reason {
        KillReason::Timeout => {
            Error::new("57014", "terminating connection due to statement timeout")
        }
        KillReason::Cancel => Error::new(
            "57014",
            "terminating connection because its statement could not be cancelled",
        ),
        KillReason::Credentials => Error::new(
            "28P01",
            "terminating connection because its credentials have expired, changed or been revoked",
        )
        .with_hint("Connect again with valid ones."),
        KillReason::Memory => Error::new(
            "53200",
            "terminating connection because it is out of memory",
        )
        .with_hint("Select less data, or raise --session-memory-max and --memory-max."),
        KillReason::Disk => Error::new(
            "53100",
            "terminating connection because the temporary files of its account are too large",
        )
        .with_hint("Run fewer large statements at once, or raise --spill-max."),
        KillReason::Shutdown => Error::new(
            "57P01",
            "terminating connection because annals-sql is shutting down",
        ),
        KillReason::Operator => Error::new(
            "57P01",
            "terminating connection due to administrator command",
        ),
        KillReason::Crash => Error::new("XX000", "the process of the session ended unexpectedly"),
    }
}

impl Process {
    async fn start(listener: &Listener, login: Login, cancel_secret: u32) -> io::Result<Process> {
        let temp_dir = tempfile::Builder::new()
            .prefix("annals-sql-")
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .tempdir_in(&listener.temp_dir)?;
        let (data, child_data) = socket_pair()?;
        let (mut control, child_control) = socket_pair()?;

        // In a process group of its own, the session does not receive the terminal's Ctrl-C.
        let child = Command::new(own_program()?)
            .arg0("annals-sql")
            .arg(control::SESSION_FLAG)
            .stdin(child_data)
            .stdout(child_control)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let id = child.id().expect("the process has not been reaped");

        let handoff = Handoff {
            server: listener.server_url.clone(),
            login,
            cancel_secret,
            temp_dir: temp_dir.path().to_owned(),
            limits: listener.options.limits.clone(),
            log: listener.options.log.clone(),
        };
        control.write_all(&control::encode(&handoff)?).await?;
        Ok(Process {
            child,
            id,
            data,
            control,
            temp_dir,
        })
    }
}

/// Returns the listener's end and the child's end.
fn socket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    Ok((UnixStream::from_std(ours)?, theirs.into()))
}

/// On Linux, this is the running program even if an upgrade has replaced its file.
fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") {
        Ok(PathBuf::from("/proc/self/exe"))
    } else {
        std::env::current_exe()
    }
}

//! The process of a session: its limits, its threads and its sockets.
//!
//! One thread runs the protocol, and one blocks on the control socket. The latter exits the process
//! when the listener is gone, whatever the other threads are doing.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{
    Resource, Rlimit, getpriority_process, getrlimit, setpriority_process, setrlimit,
};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::StartError;
use crate::control::{self, Handoff, Report};
use crate::options::SessionLimits;

/// The engine recurses over a statement, whose depth it limits.
const STACK_BYTES: usize = 64 << 20;

/// How much lower a session's priority is than the listener's, so that it yields to a node.
const NICE_INCREMENT: i32 = 10;

/// The interval at which [`Control::quiet`] looks at the threads.
const QUIET_INTERVAL: Duration = Duration::from_millis(10);

/// The session's side of the control socket.
pub(super) struct Control {
    socket: UnixStream,
    /// True from an order to cancel until the session has handled it.
    cancel: watch::Sender<bool>,
    pub(super) shut_down: CancellationToken,
}

/// Runs a session until its client leaves.
pub(crate) fn run() -> Result<(), StartError> {
    let data = inherited(io::stdin()).map_err(StartError::system("open the client's socket"))?;
    let socket = inherited(io::stdout()).map_err(StartError::system("open the control socket"))?;
    let mut orders = BufReader::new(
        inherited(io::stdout()).map_err(StartError::system("open the control socket"))?,
    );
    let handoff =
        read_handoff(&mut orders).map_err(StartError::system("read from the listener"))?;

    // A panic must fail one statement, so replace the hook that aborts.
    handoff.log.install()?;
    std::panic::set_hook(Box::new(|panic| {
        tracing::error!(pid = std::process::id(), "{panic}")
    }));
    confine().map_err(StartError::system("limit the session"))?;

    let control = Arc::new(Control {
        socket,
        cancel: watch::Sender::new(false),
        shut_down: CancellationToken::new(),
    });
    let receiver = control.clone();
    let temp_dir = handoff.temp_dir.clone();
    std::thread::Builder::new()
        .spawn(move || receiver.receive(orders, &temp_dir))
        .map_err(StartError::system("start a thread"))?;

    let runtime = runtime(&handoff.limits).map_err(StartError::system("start threads"))?;
    let serve = move || {
        let result = runtime.block_on(async {
            // systemd signals all processes of a unit. The listener decides when a session ends.
            let _ignored = signal(SignalKind::terminate())?;
            data.set_nonblocking(true)?;
            super::serve(tokio::net::UnixStream::from_std(data)?, handoff, control).await;
            io::Result::Ok(())
        });
        runtime.shutdown_background();
        result
    };
    let thread = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(serve);
    let result =
        thread.and_then(|thread| thread.join().map_err(|_| io::Error::other("it panicked"))?);
    result.map_err(StartError::system("run the session"))
}

fn inherited(stream: impl AsFd) -> io::Result<UnixStream> {
    stream.as_fd().try_clone_to_owned().map(UnixStream::from)
}

fn read_handoff(orders: &mut BufReader<UnixStream>) -> io::Result<Handoff> {
    let mut line = String::new();
    orders.read_line(&mut line)?;
    Ok(annals_json::from_str(&line)?)
}

/// Makes this process the first to yield. Threads inherit the priority, so none may exist yet.
fn confine() -> io::Result<()> {
    setpriority_process(None, getpriority_process(None)? + NICE_INCREMENT)?;
    // Running out of memory aborts the process, and a core dump would contain the password.
    setrlimit(
        Resource::Core,
        Rlimit {
            current: Some(0),
            maximum: Some(0),
        },
    )?;
    // These files exist only on Linux, and a sandbox may hide them.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let _ = std::fs::write("/proc/self/comm", "annals-sql");
    Ok(())
}

/// Starts the runtime, and limits the allocations of the process.
fn runtime(limits: &SessionLimits) -> io::Result<Runtime> {
    let workers = limits.threads();
    let heap_bytes = limits.session_memory_max;
    limit_data(heap_bytes, workers)?;

    // Tokio asks for the name before it creates a thread, whereas `on_thread_start` runs only once the thread is
    // scheduled. If a stack does not fit, Tokio leaves the task to a busy thread, which a cursor may never release.
    let threads = Mutex::new(0);
    let count_and_name = move || {
        let mut threads = threads.lock();
        *threads += 1;
        // If this fails, the previous limit stays in force.
        drop(limit_data(heap_bytes, workers.max(*threads)));
        "engine".to_owned()
    };
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_stack_size(STACK_BYTES)
        .thread_name_fn(count_and_name)
        // Idle threads stay until the session ends. Nothing reports when the stack of one that has exited is
        // unmapped, so the limit could not follow.
        .thread_keep_alive(Duration::MAX)
        .enable_all()
        .build()
}

/// Sets `RLIMIT_DATA` for a runtime with this many threads. It counts the whole stack of each, used or not.
fn limit_data(heap_bytes: u64, threads: usize) -> io::Result<()> {
    // Add the protocol's thread, and the next one to start.
    let stacks = threads + 2;
    let wanted = heap_bytes.saturating_add((stacks * STACK_BYTES) as u64);
    let maximum = getrlimit(Resource::Data).maximum;
    let current = Some(wanted.min(maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(Resource::Data, Rlimit { current, maximum })?)
}

impl Control {
    /// Applies the listener's orders. When the listener is gone, exits the process.
    fn receive(&self, orders: BufReader<UnixStream>, temp_dir: &Path) {
        for order in orders.bytes() {
            match order {
                Ok(control::CANCEL) => drop(self.cancel.send_replace(true)),
                Ok(control::SHUT_DOWN) => self.shut_down.cancel(),
                _ => break,
            }
        }
        let _ = std::fs::remove_dir_all(temp_dir);
        std::process::exit(1);
    }

    /// Sends a report. If that fails, the listener is gone and the process is about to exit.
    pub(super) fn report(&self, report: &Report) {
        let _ = control::encode(report).and_then(|line| (&self.socket).write_all(&line));
    }

    /// Returns once a cancellation is requested, and consumes the request.
    pub(super) async fn cancelled(&self) {
        let _ = self
            .cancel
            .subscribe()
            .wait_for(|requested| *requested)
            .await;
        self.forget_cancellation();
    }

    /// Discards a cancellation that arrived while no statement was running.
    pub(super) fn forget_cancellation(&self) {
        self.cancel.send_replace(false);
    }

    /// Returns once no other thread of the process is running. The engine's threads can outlive
    /// their statement, and only the listener can stop them then.
    pub(super) async fn quiet(&self) {
        loop {
            tokio::time::sleep(QUIET_INTERVAL).await;
            if running_threads() <= 1 {
                return;
            }
        }
    }
}

/// Counts the threads that are running or waiting for a processor. Without `/proc` it returns 0.
fn running_threads() -> usize {
    let Ok(threads) = std::fs::read_dir("/proc/self/task") else {
        return 0;
    };
    let is_running = |thread: &std::fs::DirEntry| {
        // The state follows the thread's name, which is in parentheses.
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ")
            .is_some_and(|(_, fields)| fields.starts_with('R'))
    };
    threads.flatten().filter(is_running).count()
}

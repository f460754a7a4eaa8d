//! The listener: accepts connections, checks logins and supervises one process for each session.
//!
//! A connection costs a task and a few buffers until it has logged in. Only then does it count as a
//! session and get a process. So clients without an account cannot use up sessions, and a statement
//! can be cancelled while all sessions are in use.

mod handshake;
mod http;
mod memory;
mod metrics;
mod nodes;
mod pending;
mod relay;
mod slots;
mod spill;
mod supervisor;
mod throttle;
mod tls;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use annals_program::Stop;
use parking_lot::Mutex;
use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::handshake::Greeting;
use self::metrics::{Metrics, Rejection};
use self::nodes::Nodes;
use self::pending::Pending;
use self::slots::Slots;
use self::supervisor::SessionHandle;
use self::throttle::Throttle;
use self::tls::Tls;
use crate::StartError;
use crate::options::{self, Options};

/// The time from accepting a connection to the end of its login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The idle time after which TCP checks that a client's machine is still there.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The interval at which the node that checks the credentials of sessions is itself checked.
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A connection to a client, with or without TLS.
type ClientStream = Box<dyn Transport>;

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// The state that all connections share.
struct Listener {
    options: Options,
    server_url: String,
    temp_dir: PathBuf,
    tls: Option<Tls>,
    nodes: Nodes,
    pending: Pending,
    throttle: Throttle,
    slots: Slots,
    /// The running sessions, by process id.
    sessions: Mutex<HashMap<u32, Arc<SessionHandle>>>,
    metrics: Metrics,
    stopping: CancellationToken,
}

/// Serves clients until the program is told to stop.
pub(crate) fn run(options: Options) -> Result<(), StartError> {
    options.log.install()?;
    for warning in options::check_variables(&annals_program::variables::names()) {
        tracing::warn!("{warning}");
    }
    let listener = Listener::new(options)?;

    // Each pending connection needs a file descriptor, and the usual soft limit is only 1,024.
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    ) {
        tracing::warn!(%error, "cannot raise the limit on open files");
    }

    let runtime = tokio::runtime::Runtime::new().map_err(StartError::system("start threads"))?;
    let result = runtime.block_on(Arc::new(listener).serve());
    // A thread that is blocked in a read of standard input must not keep the process alive.
    runtime.shutdown_background();
    result
}

impl Listener {
    /// Validates the options. It does not need a node, which may start later.
    fn new(options: Options) -> Result<Listener, StartError> {
        let server_url = options.server_url();
        let settings = options::node_settings(&server_url)?;
        annals_program::warn_of_ignored_options(&settings);

        let tls = match options.tls_cert.clone().zip(options.tls_key.clone()) {
            Some((certificate, key)) => {
                Some(Tls::load(certificate, key).map_err(StartError::Usage)?)
            }
            None => None,
        };

        let temp_dir = options.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
        if let Err(error) = tempfile::tempdir_in(&temp_dir) {
            return Err(StartError::Usage(format!(
                "cannot write to --temp-dir: {error}"
            )));
        }

        Ok(Listener {
            server_url,
            temp_dir,
            tls,
            nodes: Nodes::new(settings),
            pending: Pending::default(),
            throttle: Throttle::default(),
            slots: Slots::new(options.sessions_max.into()),
            sessions: Mutex::default(),
            metrics: Metrics::new(options.sessions_max),
            stopping: CancellationToken::new(),
            options,
        })
    }

    async fn serve(self: Arc<Self>) -> Result<(), StartError> {
        let stop = Stop::new().map_err(StartError::system("handle signals"))?;
        let socket = bind(self.options.listen).await?;
        if let Some(address) = self.options.http_listen {
            tokio::spawn(http::serve(self.clone(), bind(address).await?));
        }
        tokio::spawn(memory::watch(self.clone()));
        tokio::spawn(spill::watch(self.clone()));
        tokio::spawn(self.clone().watch_node());

        let address = socket.local_addr().map_err(StartError::system("listen"))?;
        tracing::info!(%address, tls = self.tls.is_some(), "accepting SQL connections");
        if self.options.print_address {
            println!("{address}");
        }

        let connections = TaskTracker::new();
        let mut stop = std::pin::pin!(stop.wait(self.options.until_stdin_ends));
        loop {
            tokio::select! {
                () = &mut stop => break,
                (stream, peer) = accept(&socket) => {
                    connections.spawn(self.clone().serve_connection(stream, peer));
                }
            }
        }

        // Each supervisor ends its session within the shutdown timeout.
        self.stopping.cancel();
        drop(socket);
        connections.close();
        connections.wait().await;
        tracing::info!("all sessions have ended");
        Ok(())
    }

    /// Leaves a node that has failed or is cut off, because it would not report the end of credentials.
    async fn watch_node(self: Arc<Self>) {
        loop {
            tokio::time::sleep(NODE_CHECK_INTERVAL).await;
            let has_sessions = !self.sessions.lock().is_empty();
            if has_sessions {
                // After an error, the next call goes to another node.
                let _ = self.nodes.info().await;
            }
        }
    }

    async fn serve_connection(self: Arc<Self>, stream: TcpStream, peer: SocketAddr) {
        // These fail only if the connection is closed already, which the first read reports.
        let _ = stream.set_nodelay(true);
        let _ = sockopt::set_socket_keepalive(&stream, true);
        let _ = sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE);

        // Log in, unless the connection is too slow or has to make room for another.
        let ticket = self.pending.admit(peer.ip());
        let greeting = tokio::select! {
            greeting = handshake::greet(&self, stream, peer) => greeting,
            () = tokio::time::sleep(LOGIN_TIMEOUT) => return self.metrics.rejected(Rejection::LoginTimeout),
            () = ticket.evicted() => return self.metrics.rejected(Rejection::TooManyPending),
            () = self.stopping.cancelled() => return,
        };
        drop(ticket);
        let Greeting::LoggedIn(mut client, login) = greeting else {
            return;
        };

        let last_error = match self.slots.take(&login) {
            Ok(_slot) => supervisor::run(&self, &mut client, peer, login).await,
            Err(error) => {
                self.metrics.rejected(Rejection::TooManySessions);
                tracing::warn!(%peer, user = login.user, %error, "rejected a session");
                Some(error)
            }
        };
        relay::close(client, last_error).await;
    }
}

async fn bind(address: SocketAddr) -> Result<TcpListener, StartError> {
    let result = TcpListener::bind(address).await;
    result.map_err(StartError::system(format!("listen on {address}")))
}

async fn accept(socket: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match socket.accept().await {
            Ok(connection) => return connection,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

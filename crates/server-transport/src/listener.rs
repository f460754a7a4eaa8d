//! The listener on the node's only port. It serves HTTP/2 (gRPC) and HTTP/1.1, distinguished by the
//! first bytes of a connection, and limits the memory that unauthenticated clients can use. If the
//! node has a certificate, it serves only TLS, and clear-text clients receive an error message.
//!
//! Client pings are always answered, and never lead to a disconnect: official clients ping every
//! ten seconds by default.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annals_quota::{Exhausted, Guard, Key};
use annals_server_common::identity::ClientIdentity;
use annals_server_common::limits::pace::Paced;
use annals_server_common::limits::{RemotePeer, caller_at};
use annals_server_monitoring::tasks::Tasks;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::context::Context;
use crate::http::App;
use crate::http2::{INADEQUATE_SECURITY, SETTINGS, go_away};
use crate::tls::Tls;
use crate::tls::accept::{FIRST_BYTE as TLS, HANDSHAKE, HandshakeError};
use crate::tls::mismatch::{Mismatch, MismatchLog};
use crate::write_coalescing::{READ_AT_ONCE_MAX, READ_PER_TURN, gathering};

/// The reason why a connection is not served, as a status of HTTP/1.1 and an error code of HTTP/2
/// (RFC 9113, 7).
struct Rejection {
    status: &'static str,
    code: u32,
    text: String,
}

impl Rejection {
    fn too_many(text: String) -> Self {
        const ENHANCE_YOUR_CALM: u32 = 0xb;
        Rejection {
            status: "503 Service Unavailable",
            code: ENHANCE_YOUR_CALM,
            text,
        }
    }

    fn clear_text() -> Self {
        let text =
            "this port requires TLS: use https, or tls=true and tlsCaFile in connection strings";
        Rejection {
            status: "400 Bad Request",
            code: INADEQUATE_SECURITY,
            text: text.to_owned(),
        }
    }
}

/// The number of connections that the kernel queues until this process accepts them, unless
/// `net.core.somaxconn` is lower. The kernel drops additional ones, and their clients retry only
/// after a second. A small backlog would cause that when thousands of clients fail over at once.
/// Limit (connections): the client retries after a second.
const BACKLOG_MAX: u32 = 4_096;

/// Listens at an address.
pub fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    // After a restart, connections of the previous process may still be closing.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG_MAX)
}

/// The kind of permit that a connection holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PermitKind {
    General,
    /// Reserved for nodes with a certificate. Other clients are disconnected after the handshake.
    Nodes,
}

/// The time limit for sending the reason to a rejected connection.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The time that a rejected HTTP/2 connection has to send its first request. Within
/// [`REJECTION_TIMEOUT`].
const REJECTED_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause after a failed accept, for example without free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The maximum number of calls on a connection that were reset before they started. They do not
/// count as concurrent calls, and exceeding the limit closes the connection for all its users.
///
/// A well-behaved client may cancel many calls at once while this process is briefly paused. The
/// limit is therefore above the number of calls that one turn can read, and none of them is still
/// waiting in the next turn ([`crate::write_coalescing`]): it bounds memory but is never reached.
/// Other mechanisms protect against a flood of resets: turns are short, reset calls count towards
/// the rate limit, and clients that exceed it are read more slowly ([`Paced`]).
/// Limit (http/2): GOAWAY `ENHANCE_YOUR_CALM`; simultaneous timeouts cannot reach this limit.
const PENDING_RESETS_MAX: usize = 4_096;

const _: () = {
    /// HEADERS with the three fields that every request has, of one byte each, and RST_STREAM.
    const SHORTEST: usize = (9 + 3) + (9 + 4);
    assert!(PENDING_RESETS_MAX * SHORTEST >= READ_PER_TURN + READ_AT_ONCE_MAX);
};

/// The maximum number of calls on a connection that the node resets because of client errors. The HTTP/2
/// implementation counts them as long as the connection lives. Most are a client's errors, but not all:
/// when many calls are rejected in the middle of their messages, the rest of these messages counts too, and
/// a connection may live for months. Each reset stream is held until the client has read the reset. So a
/// hostile client can make us hold about 8 MiB, as much as `connection_window_bytes` allows.
/// Limit (http/2): GOAWAY `ENHANCE_YOUR_CALM`.
pub(crate) const LOCAL_RESETS_MAX: usize = 16_384;

/// Serves connections until `stop` is cancelled.
pub struct Listener {
    pub(crate) app: App,
    pub(crate) context: Arc<Context>,
    /// None: clear text.
    pub(crate) tls: Option<Tls>,
    /// When cancelled, no new connections are accepted, and running calls may finish.
    pub(crate) stop: CancellationToken,
    /// When cancelled, running calls are aborted.
    pub(crate) cut: CancellationToken,
    pub(crate) mismatches: MismatchLog,
}

impl Listener {
    /// Creates a listener that stops accepting connections at `stop`, and closes all of them at `cut`.
    pub fn new(
        app: App,
        context: &Arc<Context>,
        tls: Option<Tls>,
        stop: &CancellationToken,
        cut: &CancellationToken,
    ) -> Self {
        Listener {
            app,
            context: context.clone(),
            tls,
            stop: stop.clone(),
            cut: cut.clone(),
            mismatches: MismatchLog::default(),
        }
    }

    /// Serves in a task. Spawning it here makes this crate compile the protocols, instead of the caller's.
    pub fn spawn(self, listener: TcpListener) -> tokio::task::JoinHandle<()> {
        tokio::spawn(self.serve(listener))
    }

    /// Accepts connections until `stop`, then waits for those that are open.
    pub(crate) async fn serve(self, listener: TcpListener) {
        let server = Arc::new(self);
        let connections = TaskTracker::new();
        let rejections = &server.context.pools.rejected_connections;
        loop {
            let accepted = tokio::select! {
                // The stop comes first: a flood of connections must not delay it.
                biased;
                () = server.stop.cancelled() => break,
                accepted = listener.accept() => accepted,
            };
            let (stream, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let quota = server.context.callers.of(caller_at(address.ip()));
            match server.admit(quota.caller()) {
                Ok((permit, permit_kind)) => {
                    let server = server.clone();
                    connections.spawn(async move {
                        server
                            .connection(stream, RemotePeer::new(address, quota), permit_kind)
                            .await;
                        drop(permit);
                    });
                }
                Err(rejection) => {
                    tracing::debug!(caller = ?quota.caller(), "{}", rejection.text);
                    server.context.metrics.connection_refused();
                    if let Ok(permit) = rejections.try_take(quota.caller(), 1) {
                        connections.spawn(async move {
                            // Best effort: the connection is closed either way.
                            let _ =
                                tokio::time::timeout(REJECTION_TIMEOUT, reject(stream, &rejection))
                                    .await;
                            drop(permit);
                        });
                    }
                }
            }
        }
        drop(listener);
        connections.close();
        connections.wait().await;
    }

    /// Takes the place of a new connection, or returns its rejection.
    fn admit(&self, caller: &Key) -> Result<(Guard, PermitKind), Rejection> {
        let pools = &self.context.pools;
        let exhausted = match pools.connections.try_take(caller, 1) {
            Ok(permit) => return Ok((permit, PermitKind::General)),
            Err(exhausted) => exhausted,
        };

        // Nodes must always reach each other. They can be recognised only by their certificate, so any
        // client gets a reserved place until the handshake.
        if self.tls.is_some()
            && let Ok(permit) = pools.peer_connections.try_take(caller, 1)
        {
            return Ok((permit, PermitKind::Nodes));
        }

        let limit = match exhausted {
            Exhausted::Share(max) => {
                format!("{max} from one address (`connections_per_address_max`)")
            }
            Exhausted::Node(max) => format!("{max} in total (`connections_max`)"),
        };
        Err(Rejection::too_many(format!(
            "too many connections: this node allows {limit}; try another node"
        )))
    }

    async fn connection(&self, stream: TcpStream, peer: RemotePeer, permit_kind: PermitKind) {
        let _counted = self.context.metrics.connection();
        // Disable Nagle's algorithm: responses are small, and clients are waiting for them.
        if stream.set_nodelay(true).is_err() {
            return;
        }
        let Some(first) = self.first_byte(&stream, permit_kind).await else {
            return;
        };
        match &self.tls {
            None => {
                if first == TLS {
                    self.mismatches
                        .incoming(peer.address(), Mismatch::PeerUsesTls);
                }
                // A TLS client gets an HTTP error, by which it recognises a clear-text port.
                self.requests(stream, peer, None).await
            }
            Some(tls) if first == TLS => self.over_tls(tls, stream, peer, permit_kind).await,
            Some(_) => {
                self.context.metrics.tls_handshake_failed("clear_text");
                self.mismatches
                    .incoming(peer.address(), Mismatch::PeerUsesClearText);
                let _ = tokio::time::timeout(
                    REJECTION_TIMEOUT,
                    reject(stream, &Rejection::clear_text()),
                )
                .await;
            }
        }
    }

    async fn over_tls(
        &self,
        tls: &Tls,
        stream: TcpStream,
        peer: RemotePeer,
        permit_kind: PermitKind,
    ) {
        let accepted = tokio::select! {
            accepted = tls.accept(stream, self.first_byte_timeout(permit_kind)) => accepted,
            () = self.stop.cancelled() => return,
        };
        match accepted {
            Ok(accepted) if permit_kind == PermitKind::Nodes && !accepted.is_node() => {
                self.context.metrics.connection_refused();
                tracing::debug!(peer = %peer.address(), "connection rejected: the remaining connections are reserved for nodes");
            }
            Ok(accepted) => {
                self.requests(accepted.stream, peer, accepted.identity)
                    .await
            }
            Err(error) => {
                self.context.metrics.tls_handshake_failed(error.reason());
                if let HandshakeError::Failed(cause) = &error
                    && let Some(mismatch) = Mismatch::of_certificates(cause)
                {
                    self.mismatches.incoming(peer.address(), mismatch);
                }
                // Anyone who can reach the port can cause these errors, so each one is logged only
                // at debug level.
                tracing::debug!(peer = %peer.address(), %error, "TLS connection failed");
            }
        }
    }

    async fn requests(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: RemotePeer,
        identity: Option<ClientIdentity>,
    ) {
        let builder = self.protocol();
        let app = self.app.to(peer.clone(), identity);
        let stream = Paced::new(stream, peer.clone());
        let mut connection = gathering(stream, |stream| {
            builder.serve_connection(TokioIo::new(stream), app)
        });
        let result = tokio::select! {
            result = &mut connection => result,
            () = self.until_closing(&peer) => {
                connection.work().graceful_shutdown();
                tokio::select! {
                    result = connection => result,
                    () = self.cut.cancelled() => Ok(()),
                }
            }
        };
        if let Err(error) = result {
            // Clients often disconnect abruptly.
            tracing::debug!(peer = %peer.address(), error = %error, "connection ended");
        }
    }

    /// Waits until a connection should be closed: the process is stopping, a drain moves clients
    /// away, or there was no request for one to two times `connection_idle_ms`. Clients reconnect
    /// automatically.
    async fn until_closing(&self, peer: &RemotePeer) {
        /// This function's caller, the connection's service, and its paced socket.
        const HOLDERS: usize = 3;
        let idle = Duration::from_millis(self.context.config.connection_idle_ms);
        loop {
            let begun = peer.begun();
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = self.context.leaving.connections_closing() => {
                    // Peers keep their connections: the DNS name of this node may be gone.
                    if !peer.is_node() {
                        return;
                    }
                }
                () = tokio::time::sleep(idle) => {
                    if peer.begun() == begun && !peer.is_in_use(HOLDERS) {
                        return;
                    }
                }
            }
        }
    }

    /// Returns the first byte from the peer without consuming it, or `None` on timeout: a silent
    /// connection must not stay open forever.
    async fn first_byte(&self, stream: &TcpStream, permit_kind: PermitKind) -> Option<u8> {
        let mut first = [0u8; 1];
        tokio::select! {
            () = self.stop.cancelled() => None,
            peeked = tokio::time::timeout(self.first_byte_timeout(permit_kind), stream.peek(&mut first)) => {
                matches!(peeked, Ok(Ok(1))).then_some(first[0])
            }
        }
    }

    fn first_byte_timeout(&self, permit_kind: PermitKind) -> Duration {
        let configured = Duration::from_millis(self.context.config.first_byte_timeout_ms);
        match permit_kind {
            PermitKind::General => configured,
            // Nodes start the handshake immediately.
            PermitKind::Nodes => configured.min(HANDSHAKE),
        }
    }

    fn protocol(&self) -> auto::Builder<Tasks> {
        let config = &self.context.config;
        let mut builder = auto::Builder::new(Tasks);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(config.streams_per_connection_max)
            .max_header_list_size(config.header_list_bytes_max)
            .initial_stream_window_size(config.stream_window_bytes)
            .initial_connection_window_size(config.connection_window_bytes)
            .keep_alive_interval(Duration::from_millis(config.keep_alive_interval_ms))
            .keep_alive_timeout(Duration::from_millis(config.keep_alive_timeout_ms))
            .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
            .max_local_error_reset_streams(LOCAL_RESETS_MAX);
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(Duration::from_millis(config.first_byte_timeout_ms))
            .max_buf_size(config.header_list_bytes_max as usize)
            .keep_alive(true)
            // A client that has closed its sending side still waits for the response.
            .half_close(true);
        builder
    }
}

/// Sends the reason for a rejection in the peer's protocol.
async fn reject(mut stream: TcpStream, rejection: &Rejection) -> std::io::Result<()> {
    let Rejection { status, code, text } = rejection;
    let mut first = [0u8; 3];
    let mut peeked = stream.peek(&mut first).await?;
    while peeked > 0 && peeked < first.len() {
        tokio::time::sleep(Duration::from_millis(10)).await;
        peeked = stream.peek(&mut first).await?;
    }
    let response = if &first == b"PRI" {
        stream.write_all(&SETTINGS).await?;
        // If the connection ended before the first request, no request could fail with our reason,
        // and the client would only report "connection closed".
        if let Ok(read) =
            tokio::time::timeout(REJECTED_REQUEST_TIMEOUT, until_headers(&mut stream)).await
        {
            read?;
        }
        go_away(*code, text)
    } else if first[0] == TLS {
        TLS_ALERT.to_vec()
    } else {
        format!(
            "HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}",
            text.len()
        )
        .into_bytes()
    };
    stream.write_all(&response).await?;
    stream.shutdown().await?;
    // Everything has to be read first: closing a socket with unread data discards what was sent.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    Ok(())
}

/// A fatal `internal_error` (RFC 8446, 6.2), which is the only way to reject before a handshake. It
/// cannot carry a message.
const TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];

/// Reads and discards a client's preface and its frames, up to the header of the first HEADERS
/// frame (RFC 9113, 3.4 and 6.2).
async fn until_headers(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<()> {
    const PREFACE: u64 = 24;
    const HEADERS: u8 = 1;
    let mut skipped = PREFACE;
    loop {
        tokio::io::copy(&mut (&mut *stream).take(skipped), &mut tokio::io::sink()).await?;
        let mut head = [0u8; 9];
        stream.read_exact(&mut head).await?;
        let [a, b, c, kind, ..] = head;
        if kind == HEADERS {
            return Ok(());
        }
        skipped = u64::from(u32::from_be_bytes([0, a, b, c]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_is_a_well_formed_frame() {
        let frame = go_away(0xb, "full");
        assert_eq!(frame.len(), 9 + 8 + 4);
        assert_eq!(frame[..4], [0, 0, 12, 7]);
        assert_eq!(&frame[17..], b"full");
    }

    #[tokio::test]
    async fn frames_before_the_first_request_are_skipped() {
        const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        let settings = [&[0, 0, 6, 4, 0, 0, 0, 0, 0][..], &[0, 4, 0, 1, 0, 0]].concat();
        let said = [
            PREFACE,
            &settings,
            &SETTINGS,
            &[0, 0, 5, 1, 4, 0, 0, 0, 1],
            b"block",
        ]
        .concat();
        let mut rest = &said[..];
        until_headers(&mut rest).await.expect("a request");
        assert_eq!(rest, b"block");
        let cut = until_headers(&mut &said[..PREFACE.len() + 20])
            .await
            .expect_err("no request");
        assert_eq!(cut.kind(), std::io::ErrorKind::UnexpectedEof);
    }
}

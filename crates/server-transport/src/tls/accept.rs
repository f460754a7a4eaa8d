//! Incoming TLS connections.

use std::io;
use std::time::Duration;

use tokio::io::AsyncBufReadExt as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::{ClientIdentity, Tls};

/// The TLS handshake timeout, after which the first-byte timeout starts. Until the handshake completes, an
/// unauthenticated client occupies a connection.
/// Limit (connections): the connection is closed.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(5);

/// The first byte of every connection that speaks TLS (RFC 8446, 5.1).
pub(crate) const FIRST_BYTE: u8 = 22;

/// A connection whose handshake is done.
pub(crate) struct Accepted {
    pub(crate) stream: TlsStream<TcpStream>,
    /// The authenticated identity of the peer, if any.
    pub(crate) identity: Option<ClientIdentity>,
}

impl Accepted {
    /// Returns true if the peer is a node of this cluster.
    pub(crate) fn is_node(&self) -> bool {
        matches!(self.identity, Some(ClientIdentity::Node { .. }))
    }
}

/// An error during the handshake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("the TLS handshake took more than {} s", HANDSHAKE.as_secs())]
    Timeout,
    #[error("the TLS handshake failed: {0}")]
    Failed(#[from] io::Error),
    #[error("the client sent no data after the TLS handshake")]
    Silent,
}

impl HandshakeError {
    /// Returns its label in metrics.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            HandshakeError::Timeout => "timeout",
            HandshakeError::Failed(_) => "failed",
            HandshakeError::Silent => "silent",
        }
    }
}

impl Tls {
    /// Performs the handshake with the current certificates, then waits at most `first_byte` for
    /// the first byte from the peer.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
        first_byte: Duration,
    ) -> Result<Accepted, HandshakeError> {
        let acceptor = TlsAcceptor::from(self.0.current.load().server.clone());
        let handshake = tokio::time::timeout(HANDSHAKE, acceptor.accept(stream));
        let mut stream = handshake.await.map_err(|_| HandshakeError::Timeout)??;
        let identity = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first)
            .and_then(|certificate| ClientIdentity::of(certificate, &self.0.files.cluster));
        // This only fills the buffer. The bytes are read again later.
        match tokio::time::timeout(first_byte, stream.fill_buf()).await {
            Ok(Ok(buffered)) if !buffered.is_empty() => Ok(Accepted { stream, identity }),
            Ok(Ok(_)) | Err(_) => Err(HandshakeError::Silent),
            Ok(Err(error)) => Err(HandshakeError::Failed(error)),
        }
    }
}

//! Explains connections that fail because the TLS settings of their two ends do not fit together.
//!
//! A mismatch is recognised by the type of an error or by the first bytes of a connection. Both ends
//! log it. Anyone who can reach the port can cause one, so each kind is logged at most once in
//! [`LOG_INTERVAL`].

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::{AlertDescription, CertificateError, InvalidMessage};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::http2::{INADEQUATE_SECURITY, SETTINGS};

/// The shortest interval between two lines about the same kind of mismatch.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The length of an empty SETTINGS frame and of a GOAWAY frame up to its error code.
const REJECTION_BYTES: usize = SETTINGS.len() + 9 + 8;

/// A difference between the two ends of a connection, from this node's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error(
        "this node uses TLS, but the other end does not; all nodes and clients of a cluster must \
         use TLS, or none"
    )]
    PeerUsesClearText,
    #[error(
        "the other end uses TLS, but this node does not (`tls_cert` is not set); all nodes and \
         clients of a cluster must use TLS, or none"
    )]
    PeerUsesTls,
    #[error("the certificate of the other end was not issued by a CA in this node's `tls_ca`")]
    UntrustedPeer,
    #[error("the certificate of the other end is not valid for the host name that was dialled")]
    WrongName,
    #[error("the certificate of the other end has expired or is not valid yet; check both clocks")]
    ExpiredPeer,
    #[error("the certificate of the other end cannot be used for this connection")]
    InvalidPeer,
    #[error(
        "the certificate of the other end does not identify a node of this cluster; check its \
         annals:// URI and `cluster_name`"
    )]
    NotANode,
    #[error("the other end does not trust the CA that issued this node's certificate")]
    UntrustedByPeer,
    #[error(
        "the other end rejected this node's certificate; check that it has not expired, has the \
         host name that was dialled, and is from a CA that the other end trusts"
    )]
    RejectedByPeer,
}

impl Mismatch {
    /// Classifies the error of an outgoing handshake.
    pub(crate) fn of_handshake(error: &io::Error) -> Option<Mismatch> {
        match tls_error(error)? {
            // The response does not begin with a TLS record.
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                Some(Mismatch::PeerUsesClearText)
            }
            _ => Mismatch::of_certificates(error),
        }
    }

    /// Classifies an error that says that one end has rejected the certificate of the other.
    pub(crate) fn of_certificates(error: &io::Error) -> Option<Mismatch> {
        match tls_error(error)? {
            rustls::Error::InvalidCertificate(cause) => Some(match cause {
                // Two CAs with the same name differ only in their signatures.
                CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                    Mismatch::UntrustedPeer
                }
                CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. } => Mismatch::WrongName,
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => Mismatch::ExpiredPeer,
                _ => Mismatch::InvalidPeer,
            }),
            rustls::Error::AlertReceived(
                AlertDescription::UnknownCA | AlertDescription::DecryptError,
            ) => Some(Mismatch::UntrustedByPeer),
            rustls::Error::AlertReceived(
                AlertDescription::BadCertificate
                | AlertDescription::CertificateExpired
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnsupportedCertificate,
            ) => Some(Mismatch::RejectedByPeer),
            _ => None,
        }
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// True if a server's first bytes are the rejection of a node that requires TLS.
fn demands_tls(first: &[u8]) -> bool {
    const GOAWAY: u8 = 7;
    let Some(frame) = first.strip_prefix(&SETTINGS) else {
        return false;
    };
    frame.get(3) == Some(&GOAWAY) && frame.get(13..17) == Some(&INADEQUATE_SECURITY.to_be_bytes())
}

/// A rate-limited log of mismatches. Clones share the limit.
#[derive(Clone, Default)]
pub(crate) struct MismatchLog(Arc<Mutex<HashMap<Mismatch, Instant>>>);

impl MismatchLog {
    /// Logs that a connection from a client or a node has failed.
    pub(crate) fn incoming(&self, from: SocketAddr, mismatch: Mismatch) {
        if self.is_due(mismatch, Instant::now()) {
            tracing::warn!(%from, "a connection from a client or node failed: {mismatch}");
        }
    }

    /// Logs that a connection to a node has failed, and returns the error for that connection.
    pub(crate) fn outgoing(&self, host: &str, mismatch: Mismatch) -> io::Error {
        if self.is_due(mismatch, Instant::now()) {
            tracing::warn!(host, "a connection to another node failed: {mismatch}");
        }
        io::Error::other(mismatch)
    }

    fn is_due(&self, mismatch: Mismatch, now: Instant) -> bool {
        let mut logged = self.0.lock();
        let is_recent = logged
            .get(&mismatch)
            .is_some_and(|at| now.duration_since(*at) < LOG_INTERVAL);
        if !is_recent {
            logged.insert(mismatch, now);
        }
        !is_recent
    }
}

/// An outgoing connection that recognises a mismatch in the first response. A clear-text connection
/// has no handshake, and with TLS 1.3 a server rejects a client's certificate after the handshake.
pub(crate) struct Diagnosed<S> {
    stream: S,
    host: String,
    log: MismatchLog,
    /// The first bytes that were read, up to [`REJECTION_BYTES`].
    first: Vec<u8>,
}

impl<S> Diagnosed<S> {
    pub(crate) fn new(stream: S, host: &str, log: &MismatchLog) -> Self {
        Diagnosed {
            stream,
            host: host.to_owned(),
            log: log.clone(),
            first: Vec::with_capacity(REJECTION_BYTES),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Diagnosed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        if let Err(error) = ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            return Poll::Ready(Err(match Mismatch::of_certificates(&error) {
                Some(mismatch) => self.log.outgoing(&self.host, mismatch),
                None => error,
            }));
        }

        let wanted = REJECTION_BYTES - self.first.len();
        if wanted > 0 {
            self.first
                .extend(buffer.filled()[start..].iter().take(wanted));
            if demands_tls(&self.first) {
                // A read that fails must not return data.
                buffer.set_filled(start);
                return Poll::Ready(Err(self.log.outgoing(&self.host, Mismatch::PeerUsesTls)));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Diagnosed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::http2::go_away;

    /// Reads a response that arrives in two parts.
    async fn read(first: &[u8], second: &[u8]) -> io::Result<usize> {
        let mut stream = Diagnosed::new(first.chain(second), "b", &MismatchLog::default());
        stream.read_to_end(&mut Vec::new()).await
    }

    #[tokio::test]
    async fn only_the_rejection_of_clear_text_is_a_mismatch() {
        let error = read(&SETTINGS, &go_away(INADEQUATE_SECURITY, "any text"))
            .await
            .expect_err("rejected");
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        assert_eq!(cause, Some(&Mismatch::PeerUsesTls));

        let too_many_connections = go_away(0xb, "requires TLS");
        assert!(read(&SETTINGS, &too_many_connections).await.is_ok());
        assert!(read(&SETTINGS, &[]).await.is_ok());
    }

    #[test]
    fn errors_are_classified_by_type_and_not_by_text() {
        let classify = |error: rustls::Error| Mismatch::of_handshake(&io::Error::other(error));
        assert_eq!(
            classify(InvalidMessage::InvalidContentType.into()),
            Some(Mismatch::PeerUsesClearText)
        );
        assert_eq!(
            classify(CertificateError::UnknownIssuer.into()),
            Some(Mismatch::UntrustedPeer)
        );
        assert_eq!(
            classify(CertificateError::NotValidForName.into()),
            Some(Mismatch::WrongName)
        );
        assert_eq!(
            classify(rustls::Error::AlertReceived(AlertDescription::UnknownCA)),
            Some(Mismatch::UntrustedByPeer)
        );
        let only_text = io::Error::other("invalid peer certificate: UnknownIssuer");
        assert_eq!(Mismatch::of_handshake(&only_text), None);
    }

    #[test]
    fn each_kind_is_logged_once_per_interval() {
        let log = MismatchLog::default();
        let start = Instant::now();
        assert!(log.is_due(Mismatch::WrongName, start));
        assert!(log.is_due(Mismatch::PeerUsesTls, start));
        assert!(!log.is_due(Mismatch::WrongName, start + LOG_INTERVAL / 2));
        assert!(log.is_due(Mismatch::WrongName, start + LOG_INTERVAL));
    }
}

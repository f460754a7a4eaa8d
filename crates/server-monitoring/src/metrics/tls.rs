//! Metrics of the node's certificates and of TLS handshakes.

use prometheus::{IntCounterVec, IntGaugeVec};

use super::declare::Declarator;

/// A file with certificates, as a label.
#[derive(Clone, Copy, Debug)]
pub enum TlsFile {
    /// The node's own certificate.
    Certificate,
    /// The certificates of the CA.
    Ca,
    /// The second certificate for clients.
    Public,
}

impl TlsFile {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            TlsFile::Certificate => "certificate",
            TlsFile::Ca => "ca",
            TlsFile::Public => "public",
        }
    }
}

/// Metrics of the node's certificates and of TLS handshakes.
pub(super) struct Tls {
    pub(super) expiry: IntGaugeVec,
    pub(super) reloads: IntCounterVec,
    pub(super) handshakes_failed: IntCounterVec,
}

impl Tls {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "tls";
        Tls {
            expiry: d.gauges(
                "annals_tls_certificate_expiry_timestamp_seconds",
                &["file"],
                "When the certificate in use expires, in Unix seconds: the node's own (`certificate`), the first \
                 one of those in `tls_ca` (`ca`), or `tls_public_cert` (`public`).",
            ),
            reloads: d.counters(
                "annals_tls_reloads_total",
                &["result"],
                "Certificate file changes detected: `ok` if the new files were loaded, `rejected` \
                 if they are invalid and the old ones remain in use.",
            ),
            handshakes_failed: d.counters(
                "annals_tls_handshakes_failed_total",
                &["reason"],
                "Connections that ended before their first request: `clear_text` on a TLS port, \
                 `timeout`, `silent` after the handshake, or `failed` for other reasons, usually \
                 certificates.",
            ),
        }
    }
}

//! The implementation of cryptography for all TLS connections of a worker.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the provider.
#[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

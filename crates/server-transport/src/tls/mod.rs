//! TLS for clients and between nodes.
//!
//! A node presents its node certificate to clients and other nodes, both as a server and as a
//! client. It may have a second one for additional host names ([`public`]). There are two modes:
//!
//! - *with a CA* (`tls_ca`): all node and user certificates are issued by the cluster's CA, and
//!   their names identify the holder ([`identity`]). Nodes authenticate each other (mutual TLS).
//! - *without*: a single node, with a certificate from any CA that clients trust. Nobody can
//!   authenticate by certificate, so it can have no peers.
//!
//! The parts: loading and checking files ([`files`]), replacing certificates at run time
//! ([`reload`]), incoming ([`accept`]) and outgoing ([`peers`]) connections, and protection of the
//! services for nodes ([`guard`]). [`mismatch`] explains connections that fail because the two ends
//! are configured differently.
//!
//! Invariants
//! - Loaded certificates are complete, and were verified the way a peer will verify them. An
//!   invalid file is an error at startup, and is ignored on reload.
//! - A connection keeps its certificates. New connections use the latest ones.
//! - Sessions are never resumed: each connection authenticates both ends with the current
//!   certificates and time. Connections last for hours, so the cost of a full handshake is
//!   negligible.

pub mod accept;
pub(crate) mod files;
pub(crate) mod guard;
pub(crate) mod mismatch;
pub mod peers;
mod public;
mod reload;

use std::sync::Arc;

use annals_server_config::Config;
use annals_server_monitoring::metrics::{Metrics, TlsFile};
use arc_swap::ArcSwap;

pub use annals_server_common::identity::{self, ClientIdentity};
pub use files::LoadError;

use files::{Files, Loaded};
use public::Public;

/// The current certificates of a node. Clones share them.
#[derive(Clone)]
pub struct Tls(Arc<Inner>);

struct Inner {
    files: Files,
    metrics: Metrics,
    current: ArcSwap<Loaded>,
    public: Option<Arc<Public>>,
}

impl Tls {
    /// Loads the configured certificates. None if there are none.
    ///
    /// # Errors
    /// [`LoadError`]: a file cannot be used.
    pub fn open(config: &Config, metrics: &Metrics) -> Result<Option<Tls>, LoadError> {
        let Some(files) = Files::of(config) else {
            return Ok(None);
        };
        let public = Public::open(config)?.map(Arc::new);
        let loaded = files.load(public.clone())?;
        loaded.update_metrics(metrics);
        if let Some(public) = &public {
            metrics.tls_expires(TlsFile::Public, public.current.load().expires);
        }
        let inner = Inner {
            files,
            metrics: metrics.clone(),
            current: ArcSwap::from_pointee(loaded),
            public,
        };
        let tls = Tls(Arc::new(inner));
        tls.warn_if_public_is_shadowed();
        Ok(Some(tls))
    }

    fn warn_if_public_is_shadowed(&self) {
        if let Some(public) = &self.0.public {
            public.warn_if_shadowed(&self.0.current.load().certified);
        }
    }
}

//! The worker's HTTP port: `/metrics`, `/livez`, and webhooks at `/in/<name>`. Webhooks arrive here, so that no node
//! has to be exposed to third parties.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use annals_quota::table::WEBHOOK_CONNECTIONS;
use annals_quota::{Exhausted, Guard, Key, Pool};
use axum::Router;
use axum::routing::{get, post};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

use crate::metrics;
use crate::sources::webhook::{self, RECEIVE_TIMEOUT, Webhooks};

const HEADER_BYTES_MAX: usize = 32 * 1024;
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The bound port on which a worker serves metrics and webhooks.
pub struct WorkerListener {
    socket: TcpListener,
    tls: Option<ListenerTls>,
}

struct ListenerTls {
    /// The PEM files of the certificate chain and of its key.
    files: (PathBuf, PathBuf),
    acceptor: TlsAcceptor,
    loaded_at: Instant,
}

impl WorkerListener {
    /// Binds an address. `tls` names the PEM files of a certificate and its key. If it is set, the port accepts only
    /// TLS, and changes to the files take effect within ten seconds.
    ///
    /// # Errors
    /// The address is in use, or the files cannot be used.
    pub async fn bind(address: SocketAddr, tls: Option<(PathBuf, PathBuf)>) -> io::Result<Self> {
        let tls = tls.map(ListenerTls::load).transpose()?;
        Ok(WorkerListener {
            socket: TcpListener::bind(address).await?,
            tls,
        })
    }

    pub(crate) async fn serve(mut self, webhooks: Arc<Webhooks>) {
        let router = Router::new()
            .route("/metrics", get(async || metrics::text()))
            .route("/livez", get(async || "ok\n"))
            .route("/in/{name}", post(webhook::receive))
            .with_state(webhooks);

        // A connection has one request at a time, so this also bounds the memory for request bodies.
        let connections = Pool::new(&WEBHOOK_CONNECTIONS);
        loop {
            let Ok((stream, peer)) = self.socket.accept().await else {
                // The process may be out of file descriptors.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let Some(permit) = admit(&connections, peer.ip()).await else {
                continue;
            };
            let tls = self.tls.as_mut().map(ListenerTls::current_acceptor);
            let router = router.clone();
            tokio::spawn(async move {
                // Errors are ignored, because it is normal for clients to disconnect.
                let _ = serve_connection(stream, tls, router).await;
                drop(permit);
            });
        }
    }
}

/// Waits until the worker has room for a connection. Returns `None` at once if its address has used up its share.
async fn admit(connections: &Pool, address: IpAddr) -> Option<Guard> {
    // A proxy on this machine stands for all senders.
    let key = if address.to_canonical().is_loopback() {
        Key::Exempt
    } else {
        Key::address(address)
    };
    match connections.try_take(&key, 1) {
        Ok(permit) => Some(permit),
        Err(Exhausted::Share(_)) => None,
        Err(Exhausted::Node(_)) => Some(connections.take(&key, 1).await),
    }
}

impl ListenerTls {
    fn load(files: (PathBuf, PathBuf)) -> io::Result<Self> {
        let acceptor = acceptor(&files)?;
        Ok(ListenerTls {
            files,
            acceptor,
            loaded_at: Instant::now(),
        })
    }

    /// Returns the acceptor, after reloading the files if that is due.
    fn current_acceptor(&mut self) -> TlsAcceptor {
        if self.loaded_at.elapsed() > RELOAD_INTERVAL {
            self.loaded_at = Instant::now();
            match acceptor(&self.files) {
                Ok(reloaded) => self.acceptor = reloaded,
                Err(error) => {
                    tracing::warn!(%error, "cannot reload the certificate; keeping the previous one")
                }
            }
        }
        self.acceptor.clone()
    }
}

async fn serve_connection(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    router: Router,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = match tls {
        Some(tls) => Either::Left(timeout(RECEIVE_TIMEOUT, tls.accept(stream)).await??),
        None => Either::Right(stream),
    };
    let mut protocol = hyper::server::conn::http1::Builder::new();
    protocol
        .timer(TokioTimer::new())
        .header_read_timeout(RECEIVE_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX);
    protocol
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
        .await
        .map_err(io::Error::other)
}

fn acceptor((certificate, key): &(PathBuf, PathBuf)) -> io::Result<TlsAcceptor> {
    let chain = CertificateDer::pem_file_iter(certificate)
        .and_then(Iterator::collect)
        .map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_file(key).map_err(io::Error::other)?;
    let config = rustls::ServerConfig::builder_with_provider(crate::crypto::provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions of TLS")
        .with_no_client_auth()
        .with_single_cert(chain, key);
    Ok(Arc::new(config.map_err(io::Error::other)?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_address_cannot_take_all_connections() {
        let connections = Pool::new(&WEBHOOK_CONNECTIONS);
        let mut held = Vec::new();
        while let Some(permit) = admit(&connections, [192, 0, 2, 1].into()).await {
            held.push(permit);
        }
        assert_eq!(held.len(), connections.size().share);
        assert!(admit(&connections, [192, 0, 2, 2].into()).await.is_some());
    }
}

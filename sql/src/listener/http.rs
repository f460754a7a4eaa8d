//! The HTTP port: health checks and metrics. It needs no credentials, and shows no data.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::pending::Pending;
use super::{Listener, accept};

/// The time for a connection, which serves one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// Runs until the program exits.
pub(super) async fn serve(listener: Arc<Listener>, socket: TcpListener) {
    let pending = Arc::new(Pending::default());
    loop {
        let (stream, peer) = accept(&socket).await;
        let listener = listener.clone();
        let pending = pending.clone();
        tokio::spawn(async move {
            let ticket = pending.admit(peer.ip());
            let service =
                service_fn(|request| respond(listener.clone(), request.uri().path().to_owned()));
            let connection = http1::Builder::new()
                .keep_alive(false)
                .max_buf_size(REQUEST_BYTES_MAX)
                .serve_connection(TokioIo::new(stream), service);
            tokio::select! {
                _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection) => {}
                () = ticket.evicted() => {}
            }
        });
    }
}

async fn respond(listener: Arc<Listener>, path: String) -> Result<Response<String>, Infallible> {
    let (status, body) = match path.as_str() {
        "/livez" => (StatusCode::OK, "ok\n".to_owned()),
        "/readyz" if listener.stopping.is_cancelled() => (
            StatusCode::SERVICE_UNAVAILABLE,
            "shutting down\n".to_owned(),
        ),
        "/readyz" => match listener.nodes.info().await {
            Ok(_) => (StatusCode::OK, "ok\n".to_owned()),
            Err(cause) => {
                tracing::warn!(%cause, "not ready");
                (
                    StatusCode::SERVICE_UNAVAILABLE,
                    "no Annals node is available\n".to_owned(),
                )
            }
        },
        "/metrics" => {
            let sessions = listener.slots.used();
            (StatusCode::OK, listener.metrics.render(sessions))
        }
        _ => (StatusCode::NOT_FOUND, "not found\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; version=0.0.4"),
    );
    Ok(response)
}

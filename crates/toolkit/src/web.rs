//! HTTP support for commands and read models, with axum.
//!
//! | header | in | meaning |
//! |---|---|---|
//! | `Idempotency-Key` | a command | retries with the same key, method and path are executed once |
//! | `If-Match: "3"` | a command | only on this revision; else 412 |
//! | `Correlation-Id` | a command | the `$correlationId` of its events; else they get a new one |
//! | `ETag`, `annals-position` | its response | the revision and the position of its last event |
//! | `annals-position` | a query | the model must hold this position; else 503 |
//! | `annals-as-of` | its response | the model held at least this position |
//!
//! [`Envelope`] and [`Fresh`] are the extractors. [`Done`], [`AsOf`] and [`Problem`] go into responses.

use std::convert::Infallible;
use std::fmt::Display;
use std::time::Duration;

use annals_json::Guarded;
use annals_system_streams::metadata_keys::{CAUSATION_ID, CORRELATION_ID};
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, IntoResponseParts, Response, ResponseParts};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::de::DeserializeOwned;
use serde_json::json;
use uuid::Uuid;

use crate::read_model::Projector;
use crate::{Behind, BoxError, Decider, Done, Envelope, Error, Position, StoreError};

const POSITION: &str = "annals-position";

/// An error response: a status and `{"error": "…"}`. `?` converts the toolkit's errors to it. Their
/// details are logged through `tracing`, and are not sent.
#[derive(Debug)]
pub struct Problem(pub StatusCode, pub String);

/// A JSON request body. Unlike axum's `Json`, it rejects with a [`Problem`], and with 400 for
/// invalid fields.
pub struct Body<T>(pub T);

/// The minimum position that a query requires, if any.
#[derive(Clone, Copy, Debug)]
pub struct Fresh(pub Option<Position>);

/// The position that a model held before it was read.
#[derive(Clone, Copy, Debug)]
pub struct AsOf(pub Position);

impl Fresh {
    /// Waits until a model holds the position, for two seconds at most.
    ///
    /// # Errors
    /// The timeout expires, which is a 503 as a [`Problem`]. For a different timeout, call
    /// [`Projector::wait_for`].
    pub async fn wait(self, projector: &Projector) -> Result<AsOf, Behind> {
        projector
            .wait_for(self.0, Duration::from_secs(2))
            .await
            .map(AsOf)
    }
}

impl Problem {
    /// Returns 404.
    pub fn not_found() -> Self {
        Problem(StatusCode::NOT_FOUND, "not_found".to_owned())
    }

    /// Returns 400, with this text.
    pub fn invalid(why: impl Display) -> Self {
        Problem(StatusCode::BAD_REQUEST, why.to_string())
    }

    fn logged(status: StatusCode, word: &str, error: &dyn std::error::Error) -> Self {
        tracing::warn!(%status, "{}", crate::describe(error));
        Problem(status, word.to_owned())
    }
}

/// Returns the routes for operating a model: `GET /models/<name>`, and below that `POST` to
/// `rebuild`, `pause`, `resume` and `skip/<position>`. **They do not check permissions**: add your
/// own authorization.
pub fn operator_routes<S: Clone + Send + Sync + 'static>(projector: &Projector) -> Router<S> {
    let shown = projector.clone();
    let controlled = projector.clone();
    let control = move |Path(action): Path<String>| async move {
        let done = match (
            action.as_str(),
            action.strip_prefix("skip/").map(str::parse),
        ) {
            ("rebuild", _) => controlled.rebuild().await,
            ("pause", _) => controlled.pause().await,
            ("resume", _) => controlled.resume().await,
            (_, Some(Ok(position))) => controlled.skip(Position::new(position)).await,
            _ => return Err(Problem::not_found()),
        };
        done.map_err(|error| Problem(StatusCode::CONFLICT, crate::describe(&*error)))?;
        Ok(Json(controlled.status()))
    };
    let path = format!("/models/{}", projector.name());
    Router::new()
        .route(&path, get(move || async move { Json(shown.status()) }))
        .route(&format!("{path}/{{*action}}"), post(control))
}

/// Serves at the address in `LISTEN`, or at `127.0.0.1:8080`. On Ctrl-C or SIGTERM it completes the
/// requests in flight, and returns.
///
/// # Errors
/// The address cannot be bound.
pub async fn serve(routes: Router) -> Result<(), BoxError> {
    let address = std::env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let listener = tokio::net::TcpListener::bind(&address).await;
    let listener = listener.map_err(|error| {
        format!("cannot listen on {address}: {error}; set LISTEN to another address")
    })?;
    #[cfg(unix)]
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = tokio::signal::windows::ctrl_close()?;
    let stop = async move {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        }
    };
    tracing::info!("listening on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, routes)
        .with_graceful_shutdown(stop)
        .await?)
}

impl<S: Sync> FromRequestParts<S> for Envelope {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        // An idempotency key is scoped to the method and the path.
        let id = text(parts, "idempotency-key")?.map(|key| {
            let scoped = format!("{} {} {key}", parts.method, parts.uri.path());
            Uuid::new_v5(&Uuid::NAMESPACE_URL, scoped.as_bytes())
        });
        let envelope = Envelope {
            id,
            if_revision: number(parts, "if-match")?,
            ..Envelope::default()
        };

        // The request is the cause of the events. Without a correlation id, it starts a new flow.
        let request_id = id.unwrap_or_else(Uuid::new_v4).to_string();
        let correlation_id = text(parts, "correlation-id")?.unwrap_or(&request_id);
        let envelope = envelope.with(CORRELATION_ID, correlation_id);
        Ok(envelope.with(CAUSATION_ID, request_id))
    }
}

impl<S: Sync> FromRequestParts<S> for Fresh {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(Fresh(number(parts, POSITION)?.map(Position::new)))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Body<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        match Json::from_request(request, state).await {
            Ok(Json(Guarded(body))) => Ok(Body(body)),
            Err(wrong) if wrong.status() == StatusCode::UNPROCESSABLE_ENTITY => {
                Err(Problem::invalid(wrong.body_text()))
            }
            Err(wrong) => Err(Problem(wrong.status(), wrong.body_text())),
        }
    }
}

/// Sets `ETag` and `annals-position`, before a body of your own.
impl<D: Decider> IntoResponseParts for Done<D> {
    type Error = Infallible;

    fn into_response_parts(self, mut response: ResponseParts) -> Result<ResponseParts, Infallible> {
        if let Some(revision) = self.revision {
            let tag =
                HeaderValue::try_from(format!("\"{revision}\"")).expect("digits fit into a header");
            response.headers_mut().insert(header::ETAG, tag);
        }
        if let Some(position) = self.position {
            response
                .headers_mut()
                .insert(POSITION, position.get().into());
        }
        Ok(response)
    }
}

/// Responds with both headers, and with `eventId`, `revision` and `position` as JSON.
impl<D: Decider> IntoResponse for Done<D> {
    fn into_response(self) -> Response {
        let body = json!({ "eventId": self.event_id, "revision": self.revision, "position": self.position });
        (self, Json(body)).into_response()
    }
}

impl IntoResponseParts for AsOf {
    type Error = Infallible;

    fn into_response_parts(self, mut response: ResponseParts) -> Result<ResponseParts, Infallible> {
        response
            .headers_mut()
            .insert("annals-as-of", self.0.get().into());
        Ok(response)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let retry = if self.0 == StatusCode::SERVICE_UNAVAILABLE {
            Some([(header::RETRY_AFTER, "1")])
        } else {
            None
        };
        (self.0, retry, Json(json!({ "error": self.1 }))).into_response()
    }
}

impl<R: Display> From<Error<R>> for Problem {
    fn from(error: Error<R>) -> Self {
        match error {
            Error::Rejected(rejection) => Problem(StatusCode::CONFLICT, rejection.to_string()),
            Error::Stale => Problem(StatusCode::PRECONDITION_FAILED, "stale".to_owned()),
            Error::Busy => Problem(StatusCode::SERVICE_UNAVAILABLE, "busy".to_owned()),
            Error::Incomplete(_) => BoxError::from(error.to_string()).into(),
            Error::Store(error) => error.into(),
            Error::Codec(error) => BoxError::from(error).into(),
        }
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Unavailable(_) => {
                Problem::logged(StatusCode::SERVICE_UNAVAILABLE, "unavailable", &error)
            }
            StoreError::Conflict(_) | StoreError::Rejected(_) => BoxError::from(error).into(),
        }
    }
}

#[cfg(feature = "kurrent")]
impl From<annals_client::Error> for Problem {
    fn from(error: annals_client::Error) -> Self {
        StoreError::from(error).into()
    }
}

impl From<Behind> for Problem {
    fn from(behind: Behind) -> Self {
        Problem::logged(StatusCode::SERVICE_UNAVAILABLE, "behind", &behind)
    }
}

impl From<BoxError> for Problem {
    fn from(error: BoxError) -> Self {
        Problem::logged(StatusCode::INTERNAL_SERVER_ERROR, "internal", &*error)
    }
}

/// Returns a header, unless it is empty: all requests with an empty key would be one command.
fn text<'a>(parts: &'a Parts, name: &str) -> Result<Option<&'a str>, Problem> {
    let value = parts.headers.get(name).filter(|value| !value.is_empty());
    value
        .map(HeaderValue::to_str)
        .transpose()
        .map_err(|_| Problem::invalid(format!("{name} is not ASCII")))
}

fn number(parts: &Parts, name: &str) -> Result<Option<u64>, Problem> {
    let parse = |text: &str| {
        text.trim_matches('"')
            .parse()
            .map_err(|_| Problem::invalid(format!("{name} is not a valid number: {text}")))
    };
    text(parts, name)?.map(parse).transpose()
}

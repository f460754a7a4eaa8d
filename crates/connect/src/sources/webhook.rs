//! Appends the deliveries of webhooks to streams.
//!
//! Nothing is parsed before the signature is verified, and success is returned only after the append. The event's
//! id is derived from the sender's delivery id, so a repeated delivery is written once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annals_client::connectors::ConnectorEntry;
use annals_client::{Client, ErrorCode, Expected, NewEvent};
use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use jaq_json::Val;
use parking_lot::Mutex;
use serde_json::json;
use uuid::Uuid;

use crate::access::ConnectorAccess;
use crate::definition::{ConnectorDefinition, ConnectorRoute, StreamsTarget};
use crate::expression::{self, JqInput};
use crate::fault::RejectionReason;
use crate::metrics::METRICS;
use crate::signature::SignatureScheme;

const BODY_BYTES_MAX: usize = 1024 * 1024;
/// The timeout for each of the TLS handshake, the headers and the body.
pub(crate) const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The definitions by name. A connector that is paused or invalid has `None`.
type WebhookTable = BTreeMap<String, Option<Arc<ConnectorDefinition>>>;

/// The webhook connectors for which this worker accepts deliveries.
pub(crate) struct Webhooks {
    client: Client,
    /// `None` until the definitions have been read.
    defined: Mutex<Option<WebhookTable>>,
}

/// The response to a delivery that was not accepted.
struct WebhookError {
    status: StatusCode,
    detail: String,
}

/// Handles `POST /in/<name>`.
pub(crate) async fn receive(
    State(webhooks): State<Arc<Webhooks>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let result = webhooks.accept(&name, &headers, body).await;
    result.unwrap_or_else(WebhookError::into_response)
}

impl Webhooks {
    pub(crate) fn new(client: Client) -> Self {
        Webhooks {
            client,
            defined: Mutex::default(),
        }
    }

    /// Replaces the definitions with the webhook connectors among `entries`.
    pub(crate) fn define(
        &self,
        entries: &BTreeMap<String, ConnectorEntry>,
        access: &ConnectorAccess,
    ) {
        let mut table = WebhookTable::new();
        for (name, entry) in entries {
            if entry.kind != "webhook" {
                continue;
            }
            let runnable = match entry.definition.parse::<ConnectorDefinition>() {
                Ok(definition) if !entry.paused => Some(Arc::new(definition.with_access(access))),
                _ => None,
            };
            table.insert(name.clone(), runnable);
        }
        *self.defined.lock() = Some(table);
    }

    async fn accept(
        &self,
        name: &str,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response, WebhookError> {
        let definition = self.definition(name)?;
        let ConnectorRoute::FromWebhook(settings, target) = &definition.route else {
            return Err(WebhookError::unavailable());
        };

        // Authenticate the sender.
        let body = read_body(body).await?;
        let scheme = settings.signature;
        let Ok(keys) = scheme.keys(&settings.secrets.0, &definition.access) else {
            return Err(WebhookError::unavailable());
        };
        if !scheme.verifies(&keys, headers, &body, SystemTime::now()) {
            return Err(WebhookError::new(
                StatusCode::UNAUTHORIZED,
                "the signature is invalid or has expired",
            ));
        }

        // Slack sends no events to an address until it has echoed a challenge.
        if scheme == SignatureScheme::Slack
            && expression::field(&body, "type").as_deref() == Some("url_verification")
        {
            let challenge = expression::field(&body, "challenge");
            return Ok(Json(json!({ "challenge": challenge })).into_response());
        }

        // Append the event. A delivery cannot be parked, so only the sender gets the details of a rejection.
        // They may quote the whole body, so they are shortened like those of a parked event.
        let rejected = |reason: RejectionReason| {
            tracing::warn!(connector = name, %reason, "a signed delivery was rejected");
            let detail = definition.redact(reason.detail());
            WebhookError::new(StatusCode::BAD_REQUEST, &detail)
        };
        let (stream, event) = map(name, scheme, target, headers, body).map_err(rejected)?;
        match self
            .client
            .append(&stream, Expected::Any, vec![event])
            .await
        {
            Ok(appended) => {
                METRICS.written.with_label_values(&[name]).inc();
                let body = Json(json!({ "position": appended.position }));
                Ok((StatusCode::CREATED, body).into_response())
            }
            Err(error) if super::is_rejection(&error) => {
                Err(rejected(super::append_rejection(&error)))
            }
            // The reason names accounts and rules, so the sender does not get it.
            Err(error) if error.code() == Some(ErrorCode::AccessDenied) => {
                tracing::warn!(connector = name, %error, "the worker may not append a delivery");
                Err(WebhookError::new(
                    StatusCode::FORBIDDEN,
                    "this webhook may not write to the stream of the delivery",
                ))
            }
            Err(error) if error.code() == Some(ErrorCode::LimitExceeded) => Err(WebhookError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "rate limit or quota exceeded; retry later",
            )),
            Err(error) => {
                tracing::warn!(connector = name, %error, "a delivery may not have been appended");
                Err(WebhookError::unavailable())
            }
        }
    }

    fn definition(&self, name: &str) -> Result<Arc<ConnectorDefinition>, WebhookError> {
        let defined = self.defined.lock();
        let Some(table) = defined.as_ref() else {
            return Err(WebhookError::unavailable());
        };
        match table.get(name) {
            Some(Some(definition)) => Ok(definition.clone()),
            Some(None) => Err(WebhookError::unavailable()),
            None => Err(WebhookError::new(
                StatusCode::NOT_FOUND,
                "webhook not found",
            )),
        }
    }
}

impl WebhookError {
    fn new(status: StatusCode, detail: &str) -> Self {
        WebhookError {
            status,
            detail: detail.to_owned(),
        }
    }

    /// The cause is not disclosed, because the sender may not be authenticated.
    fn unavailable() -> Self {
        WebhookError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "temporarily unavailable; retry later",
        )
    }

    fn into_response(self) -> Response {
        let WebhookError { status, detail } = self;
        let body = Json(json!({ "status": status.as_u16(), "detail": detail }));
        if matches!(
            status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
        ) {
            (status, [("retry-after", "1")], body).into_response()
        } else {
            (status, body).into_response()
        }
    }
}

async fn read_body(body: Body) -> Result<Bytes, WebhookError> {
    let reading = axum::body::to_bytes(body, BODY_BYTES_MAX);
    let Ok(result) = tokio::time::timeout(RECEIVE_TIMEOUT, reading).await else {
        return Err(WebhookError::new(
            StatusCode::REQUEST_TIMEOUT,
            "timed out reading the body",
        ));
    };
    result.map_err(|_| WebhookError::new(StatusCode::PAYLOAD_TOO_LARGE, "the body exceeds 1 MiB"))
}

/// Maps a verified delivery to a stream name and an event. The error is the reason for rejecting it.
fn map(
    name: &str,
    scheme: SignatureScheme,
    target: &StreamsTarget,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<(String, NewEvent), RejectionReason> {
    let Some(origin) = scheme.delivery_id(headers, &body) else {
        return Err(RejectionReason::plain("the delivery has no id"));
    };
    let id = Uuid::new_v5(&Uuid::NAMESPACE_URL, format!("{name}\n{origin}").as_bytes());
    let metadata = json!({ "connector": name, "origin": origin });

    let headers = headers
        .iter()
        .map(|(name, value)| (name.as_str(), Val::utf8_str(value.as_bytes().to_vec())));
    let input = JqInput::new([("headers", expression::object(headers))], &body, None);
    super::inbound(target, &input, id, body, &metadata).map_err(RejectionReason::of_expression)
}

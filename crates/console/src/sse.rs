//! Server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use annals_client::Client;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};

use crate::budget::FairPermit;
use crate::problem::Result;
use crate::visit::Console;

/// Silence after which a comment is sent, so that proxies keep the connection.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Writes one message.
pub(crate) fn message(kind: Option<&str>, id: Option<u64>, data: &str) -> String {
    let mut text = kind.map(|kind| format!("event: {kind}\n")).unwrap_or_default();
    text.extend(id.map(|id| format!("id: {id}\n")));
    text.extend(data.split(['\r', '\n']).flat_map(|line| ["data: ", line, "\n"]));
    text + "\n"
}

/// Sends messages as fast as the client takes them. The first error is sent as `problem`, and is the end.
pub(crate) fn respond(
    console: &Arc<Console>,
    client: &Client,
    place: FairPermit,
    messages: BoxStream<'static, Result<String>>,
) -> Response {
    let chunks = stream::unfold(Some((console.clone(), client.clone(), messages)), |state| async move {
        let (console, client, mut messages) = state?;
        let next = tokio::time::timeout(KEEP_ALIVE, messages.next()).await;
        let next = next.unwrap_or_else(|_| Some(Ok(": alive\n\n".to_owned())))?;
        Some(match next.and_then(|text| console.budget.hold(&client, text)) {
            Ok(chunk) => (chunk, Some((console, client, messages))),
            Err(problem) => (message(Some("problem"), None, &serde_json::json!(problem).to_string()).into(), None),
        })
    });
    let stopping = console.stopping.clone().cancelled_owned().map(|()| drop(place));
    let chunks = stream::iter(["retry: 1000\n\n".into()]).chain(chunks);
    let chunks = chunks.take_until(stopping).map(Ok::<_, Infallible>);
    ([("content-type", "text/event-stream"), ("x-accel-buffering", "no")], Body::from_stream(chunks)).into_response()
}

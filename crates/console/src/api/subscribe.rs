//! `GET /api/subscribe`.
//!
//! The id of a message is the revision or position up to which the client has seen everything, or -1
//! for nothing. A client can therefore resume on any node by sending it as `Last-Event-ID`.

use std::sync::Arc;

use annals_client::{Client, Item, Place, Subscription};
use axum::response::Response;
use axum::response::sse::Event;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::HeaderValue;

use super::ApiCall;
use crate::context::Console;
use crate::problem::{HttpProblem, Result};
use crate::selection::EventSelection;
use crate::sse;

pub(super) async fn subscribe(call: &ApiCall) -> Result<Response> {
    let ApiCall {
        console,
        client,
        params,
        headers,
        ..
    } = call;
    super::reject_system_for_stream(params.get("stream"), params)?;
    let mut selection = EventSelection::filters(params.get("stream"), params);
    selection.from = match (headers.get("last-event-id"), params.get("from")) {
        (Some(last_id), _) => Some(resume_from(last_id)?),
        (None, Some("start")) => None,
        (None, None | Some("end")) => current_end(client, selection.stream.as_deref()).await?,
        (None, Some(_)) => params.number("from")?,
    };

    // Send an id before any event. Otherwise a browser that reconnects early would start at the end
    // of the log at that later time, and miss the events in between.
    let start_id = i128::from(selection.from.unwrap_or(0)) - 1;
    let start = sse::encode(Event::default().id(start_id.to_string()));

    let subscription = selection.watch(client).await?;
    let slot = console.budget.subscription_slot(client).await?;
    let subscriber = Subscriber {
        console: console.clone(),
        client: client.clone(),
        selection,
        subscription,
    };
    let messages = stream::try_unfold(subscriber, |mut subscriber| async move {
        let message = subscriber.next_message().await?;
        Ok(Some((message, subscriber)))
    });
    let messages = stream::iter([Ok(start)]).chain(messages);
    Ok(sse::respond(console, slot, messages.boxed()))
}

struct Subscriber {
    console: Arc<Console>,
    client: Client,
    selection: EventSelection,
    subscription: Subscription,
}

impl Subscriber {
    async fn next_message(&mut self) -> Result<Bytes> {
        loop {
            match self.subscription.next().await? {
                Item::Event(resolved) => {
                    let rendered = self
                        .selection
                        .render(&self.console, &self.client, *resolved, sse::encode_recorded)
                        .await?;
                    if let Some((_, message)) = rendered {
                        return Ok(message);
                    }
                }
                // Checkpoints are log positions, so they are not valid ids for a stream.
                Item::Checkpoint(position) if self.selection.stream.is_none() => {
                    return Ok(sse::encode(Event::default().id(position.to_string())));
                }
                Item::CaughtUp => {
                    return Ok(sse::encode(Event::default().event("caught-up").data("{}")));
                }
                Item::Checkpoint(_) | Item::Confirmed => {}
            }
        }
    }
}

/// Returns the first revision or position after the message with this id.
fn resume_from(last_id: &HeaderValue) -> Result<u64> {
    let parse = || {
        let last: i64 = last_id.to_str().ok()?.parse().ok()?;
        u64::try_from(last.checked_add(1)?).ok()
    };
    parse().ok_or_else(|| HttpProblem::invalid("Last-Event-ID must be the id of a message"))
}

/// Returns the revision or position after the latest event, or `None` if there are no events.
async fn current_end(client: &Client, stream: Option<&str>) -> Result<Option<u64>> {
    let tail = client.cluster().status().await?.tail;
    let latest = client
        .events()
        .locate(Place::Position(tail), stream)
        .await?;
    let last = if stream.is_some() {
        latest.revision
    } else {
        latest.position
    };
    Ok(last.map(|last| last + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_resumes_after_its_last_message() {
        let resume = |id| resume_from(&HeaderValue::from_static(id)).ok();
        assert_eq!(resume("-1"), Some(0));
        assert_eq!(resume("41"), Some(42));
        assert_eq!(resume("-2"), None);
        assert_eq!(resume("9223372036854775807"), None);
        assert_eq!(resume("end"), None);
    }
}

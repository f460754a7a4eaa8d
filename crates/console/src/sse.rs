//! Server-sent events.
//!
//! A message stays charged to the [budget](crate::budget) until the connection has written its last
//! byte. The charge is attached to the message's [`Bytes`], and axum's [`Sse`] response offers no way
//! to attach anything. So axum encodes the messages ([`encode`]), and [`respond`] sends the bytes.

use std::convert::Infallible;
use std::time::Duration;

use annals_quota::Guard;
use axum::body::Body;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _};

use crate::api::json;
use crate::context::Console;
use crate::problem::Result;
use crate::selection::SelectedEvent;

/// The idle time after which a comment is sent, so that proxies keep the connection open.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The time that a browser waits before it reconnects.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Returns the wire format of a message.
pub(crate) fn encode(event: Event) -> Bytes {
    // axum exposes the encoded message only as a frame of a response body. This does not copy it.
    let events = stream::iter([Ok::<_, Infallible>(event)]);
    let mut frames = Sse::new(events)
        .into_response()
        .into_body()
        .into_data_stream();
    match frames.next().now_or_never() {
        Some(Some(Ok(frame))) => frame,
        _ => unreachable!("a body that is made from one ready event yields one frame"),
    }
}

/// Returns the wire format of a message that contains an event from the log.
///
/// The JSON can have 22 MiB, so it is written into a buffer that is allocated once. axum's buffer
/// cannot be sized in advance, and would grow to twice the memory that is charged for it.
pub(crate) fn encode_recorded(selected: &SelectedEvent) -> Vec<u8> {
    let head = format!("id: {}\ndata: ", selected.number);
    let event = selected.as_json();
    let mut message = Vec::with_capacity(head.len() + event.size_hint() + 2);
    message.extend_from_slice(head.as_bytes());
    serde_json::to_writer(&mut message, &event).expect("all keys of an event are strings");
    message.extend_from_slice(b"\n\n");
    message
}

/// Sends encoded messages as fast as the client reads them, until they end or the node shuts down.
///
/// The caller must have charged large messages to the budget. `slot` is held as long as the response.
pub(crate) fn respond(
    console: &Console,
    slot: Guard,
    messages: BoxStream<'static, Result<Bytes>>,
) -> Response {
    let stopping = console.stopping.clone();
    let shutdown = async move {
        stopping.cancelled().await;
        drop(slot);
    };
    let chunks = frame(messages, KEEP_ALIVE)
        .take_until(shutdown)
        .map(Ok::<_, Infallible>);
    let headers = [
        ("content-type", "text/event-stream"),
        // Stops nginx from buffering the response.
        ("x-accel-buffering", "no"),
    ];
    (headers, Body::from_stream(chunks)).into_response()
}

/// Adds the reconnection delay and keep-alive comments. The first error becomes a final `problem` message.
fn frame(
    messages: BoxStream<'static, Result<Bytes>>,
    keep_alive: Duration,
) -> impl Stream<Item = Bytes> {
    // The state is `None` after an error.
    let chunks = stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        match tokio::time::timeout(keep_alive, messages.next()).await {
            Ok(Some(Ok(message))) => Some((message, Some(messages))),
            Ok(Some(Err(problem))) => {
                let event = Event::default().event("problem").data(json::text(&problem));
                Some((encode(event), None))
            }
            Ok(None) => None,
            Err(_elapsed) => Some((encode(Event::default().comment("alive")), Some(messages))),
        }
    });
    let first = encode(Event::default().retry(RECONNECT_DELAY));
    stream::iter([first]).chain(chunks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::HttpProblem;
    use crate::testing::event;

    #[test]
    fn a_line_break_in_data_cannot_start_another_field_or_message() {
        let message = encode(Event::default().event("page").data("a\n\nevent: b\rid: 1"));
        assert_eq!(
            message,
            "event: page\ndata: a\ndata: \ndata: event: b\rdata: id: 1\n\n"
        );
    }

    #[test]
    fn a_message_can_consist_of_only_an_id() {
        assert_eq!(encode(Event::default().id("-1")), "id: -1\n\n");
    }

    #[test]
    fn an_event_with_formatted_json_is_one_line() {
        let formatted = event("order-1", "Placed", "{\r\n\"a\": 1\n}");
        let message = encode_recorded(&SelectedEvent::new(7, formatted));
        let message = String::from_utf8(message).expect("UTF-8");
        let data = message
            .strip_prefix("id: 7\ndata: ")
            .expect("an id and data");
        let data = data.strip_suffix("\n\n").expect("a blank line");
        assert!(!data.contains(['\r', '\n']), "{data}");
        assert!(data.contains(r#""data":{"a":1}"#), "{data}");
    }

    #[test]
    fn the_buffer_of_a_large_event_is_not_much_larger_than_its_message() {
        let binary = event("scan-1", "Scanned", &"\0".repeat(3 << 20));
        let message = encode_recorded(&SelectedEvent::new(0, binary));
        assert!(message.capacity() - message.len() < 1024);
    }

    #[tokio::test]
    async fn messages_are_not_copied_and_an_error_ends_them() {
        let first = Bytes::from(b"data: 1\n\n".to_vec());
        let messages = [
            Ok(first.clone()),
            Err(HttpProblem::invalid("failed")),
            Ok(Bytes::from("data: 2\n\n")),
        ];
        let chunks: Vec<Bytes> = frame(stream::iter(messages).boxed(), KEEP_ALIVE)
            .collect()
            .await;
        assert_eq!(chunks.len(), 3);
        assert_eq!(chunks[0], "retry: 1000\n\n");
        assert_eq!(chunks[1].as_ptr(), first.as_ptr());
        assert!(chunks[2].starts_with(b"event: problem\ndata: {"));
    }

    #[tokio::test]
    async fn an_idle_response_gets_comments() {
        let idle = frame(stream::pending().boxed(), Duration::from_millis(1));
        let chunks: Vec<Bytes> = idle.skip(1).take(2).collect().await;
        assert_eq!(chunks, [": alive\n\n", ": alive\n\n"]);
    }
}

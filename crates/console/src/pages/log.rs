//! `/events?log=true`: the log, and its live tail.
//!
//! The tail is meant for people, so it does not send every event. A few times per second, it sends the
//! latest rows and the number of events that have arrived.

use std::collections::VecDeque;
use std::time::Duration;

use annals_client::printable::shell_word;
use annals_client::{Direction, Item, Subscription};
use axum::response::sse::Event;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use maud::{Html, html};
use tokio::time::Instant;

use super::event_list::{self, EventRange};
use crate::context::RequestContext;
use crate::parameters::url;
use crate::problem::{HttpProblem, Result};
use crate::selection::{EventSelection, SelectedEvent};
use crate::view::format::escape_bidi_controls;
use crate::view::layout::as_of;
use crate::view::parts::{self, ROWS, copyable};

/// The label and the parameter of each filter that needs the indexes.
pub(super) const INDEX_FILTERS: [(&str, &str); 4] = [
    ("Tag", "tag"),
    ("Stream", "stream"),
    ("Correlation id", "correlation"),
    ("Created by", "createdBy"),
];

/// How long the tail collects events for one message.
const BATCH_TIME: Duration = Duration::from_millis(250);

/// Returns true if a request for `/events` reads the log instead of the indexes.
pub(super) fn is_requested(context: &RequestContext) -> bool {
    context.params.flag("log")
}

pub(super) fn selection(context: &RequestContext) -> Result<EventSelection> {
    for (_, name) in INDEX_FILTERS {
        if context.params.get(name).is_some() {
            return Err(HttpProblem::invalid(format!(
                "the log cannot be filtered by `{name}`"
            )));
        }
    }
    EventSelection::parse(None, &context.params, Direction::Backwards)
}

pub(super) async fn results(context: &RequestContext) -> Result<Html> {
    let selection = selection(context)?;
    let page = selection.page(&context.client, ROWS).await?;
    let range = EventRange::of(&selection);
    let table = parts::events(None, &page.events);
    let nothing = html! { p.empty { "No matching events yet." } };
    let listing = event_list::listing(context, &range, &page, table, nothing).await?;

    // The tail applies no time range.
    let has_bounds =
        selection.since.is_some() || selection.until.is_some() || selection.at.is_some();
    let is_live = selection.backwards && selection.from.is_none() && !has_bounds;
    Ok(html! {
        (range.describe())
        @if is_live {
            .buttons.scripted.tail {
                button #pause { "Pause" }
                span #passed.quiet { "Live" }
            }
        }
        #log data-tail=[is_live.then_some(page.as_of)] { (listing.render(context)) }
        @if !has_bounds {
            details {
                summary { "Subscribe with this filter" }
                (copyable(&subscribe_command(context)))
            }
        }
    })
}

/// Returns the `curl` command that subscribes with the filters of this page.
fn subscribe_command(context: &RequestContext) -> String {
    let options = &context.console.options;
    let scheme = if options.has_tls { "https" } else { "http" };
    let endpoint = format!("{scheme}://{}/api/subscribe", options.address);
    let filters = ["type", "category", "prefix", "text", "system"]
        .map(|name| (name, context.params.text(name)));
    let address = shell_word(&url(&endpoint, &filters));
    match &context.login {
        // The name of an external identity is not a login name.
        Some(login) if login.contains(':') => {
            format!("curl -N -H \"Authorization: Bearer $(annals auth token)\" {address}")
        }
        Some(login) => format!("curl -N -u {} {address}", shell_word(login)),
        None => format!("curl -N {address}"),
    }
}

/// Returns the messages of the live tail, starting after the position in the parameter `after`.
pub(super) async fn tail(context: RequestContext) -> Result<BoxStream<'static, Result<Event>>> {
    let after: u64 = context
        .params
        .number("after")?
        .unwrap_or(context.status.tail);
    let selection = EventSelection {
        from: after.checked_add(1),
        ..EventSelection::filters(None, &context.params)
    };
    let subscription = selection.watch(&context.client).await?;

    // A stream keeps its pending future when a batch times out. Awaiting the subscription directly
    // would cancel it while it reconnects.
    let source = RowSource {
        context: context.clone(),
        selection,
        subscription,
    };
    let rows = stream::try_unfold(source, |mut source| async move {
        let row = source.next().await?;
        Ok(Some((row, source)))
    });

    let tail = Tail {
        context,
        rows: rows.boxed(),
    };
    let messages = stream::try_unfold(tail, |mut tail| async move {
        let message = tail.next_message().await?;
        Ok(message.map(|message| (message, tail)))
    });
    Ok(messages.boxed())
}

struct Row {
    position: u64,
    html: String,
}

struct RowSource {
    context: RequestContext,
    selection: EventSelection,
    subscription: Subscription,
}

impl RowSource {
    async fn next(&mut self) -> Result<Row> {
        loop {
            let Item::Event(resolved) = self.subscription.next().await? else {
                continue;
            };
            let rendered = self
                .selection
                .render(
                    &self.context.console,
                    &self.context.client,
                    *resolved,
                    render_row,
                )
                .await?;
            if let Some((position, html)) = rendered {
                let html = String::from_utf8_lossy(&html).into_owned();
                return Ok(Row { position, html });
            }
        }
    }
}

fn render_row(selected: &SelectedEvent) -> Vec<u8> {
    let row = parts::event_row(selected.event.revision, selected, true);
    escape_bidi_controls(row.into_string()).into_bytes()
}

struct Tail {
    context: RequestContext,
    rows: BoxStream<'static, Result<Row>>,
}

impl Tail {
    async fn next_message(&mut self) -> Result<Option<Event>> {
        // Wait for the first row without a timeout.
        let Some(first) = self.rows.next().await.transpose()? else {
            return Ok(None);
        };
        let mut last_position = first.position;
        let mut latest_rows = VecDeque::from([first.html]);
        let mut count = 1;

        // Count all rows that follow within the batch time, and keep the latest.
        let deadline = Instant::now() + BATCH_TIME;
        while Instant::now() < deadline
            && let Ok(Some(row)) = tokio::time::timeout_at(deadline, self.rows.next()).await
        {
            let row = row?;
            last_position = row.position;
            latest_rows.push_front(row.html);
            latest_rows.truncate(ROWS);
            count += 1;
        }

        // Verify the session again, which also refreshes the status for the footer.
        self.context.authenticate().await?;
        let data = serde_json::json!({
            "count": count,
            "rows": latest_rows,
            "asOf": as_of(&self.context).into_string(),
        });
        let event = Event::default()
            .event("rows")
            .id(last_position.to_string())
            .data(data.to_string());
        Ok(Some(event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::event;

    #[test]
    fn a_name_cannot_reorder_a_row_of_the_tail() {
        let reordering = event("order-1", "a\u{202e}b", "{}");
        let row = render_row(&SelectedEvent::new(1, reordering));
        let row = String::from_utf8(row).expect("UTF-8");
        assert!(row.contains(r"a\u202eb"), "{row}");
    }
}

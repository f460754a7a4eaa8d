//! Streams events and states as CSV, for pages and for the API.
//!
//! # Invariants
//!
//! - An export reflects one log position, which is in the header `annals-position`.
//! - An export that fails after its first byte cannot be taken for a complete one: the response is
//!   aborted, and its last line has a quote that is never closed.
//! - An export has every event that was visible at its position and is not erased, or fails. Its reads are
//!   [strict](Client::strict).
//! - An export of a scan fails if it omits matches for a reason that its headers do not report.
//! - An export holds one chunk at a time, which is charged to the budget. Once its response has begun,
//!   it waits for that memory.

use std::io;
use std::sync::Arc;

use annals_client::scan::ScanSnapshot;
use annals_client::select::{Selecting, StateHealth, StateQuery};
use annals_client::{Client, Place, ReadSnapshot, csv};
use annals_quota::Guard;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio_util::task::AbortOnDropHandle;

use crate::api::{mark_incomplete, mark_omissions, mark_states};
use crate::budget::render_blocking;
use crate::context::Console;
use crate::problem::{HttpProblem, Result};
use crate::scan::ScanSelection;
use crate::selection::{EventPage, EventSelection, Omissions, SelectedEvent};

pub(crate) const CONTENT_TYPE: &str = "text/csv; charset=utf-8; header=present";

/// The maximum number of events in a chunk.
const CHUNK_EVENTS_MAX: usize = 1_000;

/// The events to read or to export.
#[derive(Clone)]
pub(crate) enum EventSource {
    Read(EventSelection),
    Scan(ScanSelection),
}

impl From<EventSelection> for EventSource {
    fn from(selection: EventSelection) -> Self {
        EventSource::Read(selection)
    }
}

impl EventSource {
    /// Reads a page of at most `limit` events.
    pub(crate) async fn page(&self, client: &Client, limit: usize) -> Result<EventPage> {
        match self {
            EventSource::Read(selection) => selection.page(client, limit).await,
            EventSource::Scan(selection) => selection.page(client, limit).await,
        }
    }

    /// Continues at the number `next`, with the position and the snapshot of the first page.
    fn continue_at(&mut self, next: u64, as_of: u64, snapshot: Option<ScanSnapshot>) {
        if let EventSource::Scan(selection) = self {
            selection.query.snapshot = snapshot;
        }
        let (from, at) = match self {
            EventSource::Read(selection) => (&mut selection.from, &mut selection.at),
            EventSource::Scan(selection) => (&mut selection.from, &mut selection.query.as_of),
        };
        *from = Some(next);
        *at = Some(Place::Position(as_of));
    }
}

/// Exports all selected events. The caller must be authenticated, and must not hold a response slot.
pub(crate) async fn events(
    console: &Arc<Console>,
    client: &Client,
    source: impl Into<EventSource>,
) -> Result<Response> {
    first_events(console, client, source.into(), usize::MAX).await
}

/// Like [`events`], but stops after `limit` events.
pub(crate) async fn first_events(
    console: &Arc<Console>,
    client: &Client,
    source: EventSource,
    limit: usize,
) -> Result<Response> {
    let slot = console.budget.subscription_slot(client).await?;
    let expects_omissions = match &source {
        EventSource::Read(_) => false,
        EventSource::Scan(scan) => !scan.query.tags.is_empty(),
    };
    let export = EventExport {
        console: console.clone(),
        client: client.strict(None),
        source,
        left: limit,
        previous_bytes: None,
    };

    // Read the first chunk before responding, so that a rejection gets its own status.
    let first = export.next_chunk().await?;

    // A header must also describe the later chunks.
    let mut omissions = first.omissions;
    if expects_omissions
        && let Some(rest) = &first.rest
        && let EventSource::Scan(selection) = &rest.source
    {
        selection
            .foresee_omissions(client, rest.left, &mut omissions)
            .await?;
    }

    let rest = stream::try_unfold(first.rest, move |export| async move {
        let Some(export) = export else {
            return Ok(None);
        };
        let chunk = export.next_chunk().await?;
        if chunk.omissions.has_unreadable && !omissions.has_unreadable {
            return Err(HttpProblem::not_found(
                "an event with these tags became unreadable during the export",
            ));
        }
        Ok(Some((chunk.text, chunk.rest)))
    });
    let chunks = stream::iter([Ok(first.text)]).chain(rest).boxed();
    let response = respond(console, slot, first.as_of, &csv::EVENT_HEADER, chunks);
    let response = mark_omissions(response, omissions);
    Ok(mark_incomplete(response, first.first_missing))
}

/// The events that remain to be exported.
struct EventExport {
    console: Arc<Console>,
    client: Client,
    source: EventSource,
    left: usize,
    /// The size of the previous chunk. `None` until the response has begun.
    previous_bytes: Option<usize>,
}

struct EventChunk {
    text: Bytes,
    as_of: u64,
    first_missing: u64,
    omissions: Omissions,
    rest: Option<EventExport>,
}

/// An [`EventPage`] with only the number of its events.
struct RenderedPage {
    events: usize,
    next: Option<u64>,
    as_of: u64,
    snapshot: Option<ScanSnapshot>,
    first_missing: Option<u64>,
    read_snapshot: Option<ReadSnapshot>,
    omissions: Omissions,
}

impl EventExport {
    /// Reads the next chunk in a task. A response is not polled while its client does not read, and
    /// it must not hold a response slot during that time.
    async fn next_chunk(self) -> Result<EventChunk> {
        match AbortOnDropHandle::new(tokio::spawn(self.read_chunk())).await {
            Ok(chunk) => chunk,
            // The runtime is shutting down, and will drop this request too.
            Err(_) => std::future::pending().await,
        }
    }

    async fn read_chunk(mut self) -> Result<EventChunk> {
        let budget = &self.console.budget;
        let (text, page) = match self.previous_bytes {
            Some(bytes) => {
                let build = || self.read_lines();
                budget.build_when_free(&self.client, bytes, build).await?
            }
            None => {
                let _slot = budget.response_slot(&self.client).await;
                let (text, page) = self.read_lines().await?;
                (budget.hold(&self.client, text)?, page)
            }
        };
        self.left -= page.events;
        self.client = self.client.strict(page.read_snapshot.as_ref());
        self.previous_bytes = Some(text.len());

        let rest = match page.next {
            Some(next) if self.left > 0 => {
                self.source.continue_at(next, page.as_of, page.snapshot);
                Some(self)
            }
            Some(_) | None => None,
        };
        Ok(EventChunk {
            text,
            as_of: page.as_of,
            first_missing: page.first_missing.unwrap_or(0),
            omissions: page.omissions,
            rest,
        })
    }

    /// Reads the next page, and renders it. The export does not advance.
    async fn read_lines(&self) -> Result<(String, RenderedPage)> {
        let limit = self.left.min(CHUNK_EVENTS_MAX);
        let page = self.source.page(&self.client, limit).await?;
        let rendered = RenderedPage {
            events: page.events.len(),
            next: page.next,
            snapshot: page.snapshot,
            as_of: page.as_of,
            first_missing: page.first_missing,
            read_snapshot: page.read_snapshot,
            omissions: page.omissions,
        };
        let events = page.events;
        let text = render_blocking(move || event_lines(&events)).await;
        Ok((text, rendered))
    }
}

fn event_lines(events: &[SelectedEvent]) -> String {
    let mut text = String::new();
    for selected in events {
        csv::write_row(
            &mut text,
            csv::event(&selected.event, selected.link.as_ref()),
        );
    }
    text
}

/// Exports the states that a query finds, from one snapshot. The caller must be authenticated.
pub(crate) async fn states(
    console: &Arc<Console>,
    client: &Client,
    name: &str,
    query: StateQuery,
) -> Result<Response> {
    let slot = console.budget.subscription_slot(client).await?;
    let selecting = client.projections().select(name, &query).await?;
    let summary = selecting.summary().clone();
    let export = StateExport {
        console: console.clone(),
        client: client.clone(),
        selecting,
        with_state: query.with_state,
    };
    let chunks = stream::try_unfold(export, StateExport::next_chunk).boxed();
    let header = csv::state_header(&summary.columns, query.with_state);
    let response = respond(console, slot, summary.as_of, &header, chunks);
    Ok(mark_states(response, StateHealth::from(&summary)))
}

struct StateExport {
    console: Arc<Console>,
    client: Client,
    selecting: Selecting,
    with_state: bool,
}

impl StateExport {
    async fn next_chunk(mut self) -> Result<Option<(Bytes, Self)>> {
        let Some(rows) = self.selecting.next().await? else {
            return Ok(None);
        };
        let mut text = String::new();
        for row in rows {
            csv::write_row(&mut text, csv::state(&row, self.with_state));
        }
        // A select cannot repeat a page, so the text is kept while it waits.
        let budget = &self.console.budget;
        let reservation = budget.reserve(&self.client, text.len()).await;
        Ok(Some((reservation.hold(text), self)))
    }
}

/// Sends the header and the chunks as fast as the client reads them. `slot` is held as long as the response.
fn respond(
    console: &Console,
    slot: Guard,
    as_of: u64,
    header: &[&str],
    chunks: BoxStream<'static, Result<Bytes>>,
) -> Response {
    let mut header_line = String::new();
    csv::write_row(&mut header_line, header.iter().map(Some));

    let stopping = console.stopping.clone();
    let chunks = chunks.map_err(|problem| problem.detail).map(move |chunk| {
        let _held_until_the_end = &slot;
        if stopping.is_cancelled() {
            return Err("the node is shutting down".to_owned());
        }
        chunk
    });
    let body = stream::iter([Ok(header_line.into())]).chain(chunks.flat_map(frames));
    let headers = [
        ("content-type", CONTENT_TYPE.to_owned()),
        ("annals-position", as_of.to_string()),
    ];
    (headers, Body::from_stream(body)).into_response()
}

/// Converts a chunk into the frames of a body. An error aborts the response, which a proxy may turn
/// into a normal end. So it is preceded by a line that is not valid CSV.
fn frames(chunk: std::result::Result<Bytes, String>) -> BoxStream<'static, io::Result<Bytes>> {
    let cause = match chunk {
        Ok(text) => return stream::iter([Ok(text)]).boxed(),
        Err(cause) => cause,
    };
    let line = format!(
        "\"error: the export is incomplete: {}\n",
        cause.replace('"', "'")
    );
    let abort = async {
        // The connection writes what it has buffered only when the body has nothing more.
        tokio::task::yield_now().await;
        Err(io::Error::other(cause))
    };
    stream::iter([Ok(line.into())])
        .chain(stream::once(abort))
        .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_export_ends_with_an_open_quote_and_an_error() {
        let sent: Vec<_> = frames(Err("stream \"a\" is deleted".into()))
            .collect()
            .await;
        let [Ok(line), Err(_)] = &sent[..] else {
            panic!("a line and an error: {sent:?}")
        };
        assert_eq!(
            line,
            "\"error: the export is incomplete: stream 'a' is deleted\n"
        );
    }
}

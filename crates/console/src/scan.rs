//! Finds events across streams with the node's indexes, for `GET /api/events`.
//!
//! Unlike a read of the log, a scan needs no permission on `$all`. It returns an event only if the
//! caller would get it by reading its stream.

use std::time::Instant;

use annals_client::scan::{self, ScanPage, ScanQuery};
use annals_client::{Client, Direction, Place};
use annals_json::Needle;
use bytes::Bytes;

use crate::parameters::Parameters;
use crate::problem::Result;
use crate::selection::{self, EventPage, Omissions, PAGE_BYTES, PAGE_TIME, SelectedEvent};

/// Describes which events to find.
#[derive(Clone)]
pub(crate) struct ScanSelection {
    pub(crate) query: ScanQuery,
    /// The position to start at (inclusive).
    pub(crate) from: Option<u64>,
    /// A string that the data or the metadata must contain. The node cannot check this.
    text: Option<Needle>,
}

impl ScanSelection {
    pub(crate) fn parse(params: &Parameters) -> Result<Self> {
        let names = |name| params.all(name).map(str::to_owned).collect();
        // A name that starts with `$` could match nothing otherwise.
        let mut streams_and_prefix = params.all("stream").chain(params.get("prefix"));
        let names_system_stream = streams_and_prefix.any(|name| name.starts_with('$'));
        let query = ScanQuery {
            streams: names("stream"),
            categories: names("category"),
            types: names("type"),
            correlations: names("correlation"),
            tags: names("tag"),
            created_by: names("createdBy"),
            stream_prefix: params.text("prefix").to_owned(),
            after: params.since("since")?,
            until: params.until("until")?,
            as_of: params.point_in_time("at")?,
            direction: params.direction(Direction::Forwards)?,
            system: params.flag("system") || names_system_stream,
            ..ScanQuery::default()
        };
        Ok(ScanSelection {
            query,
            from: params.number("from")?,
            text: params.get("text").map(Needle::new),
        })
    }

    /// Reads a page of at most `limit` events.
    pub(crate) async fn page(&self, client: &Client, limit: usize) -> Result<EventPage> {
        let mut query = self.remaining(client).await?;
        if self.text.is_none() {
            // One more event shows whether there is a next page.
            query.limit = Some(limit as u64 + 1);
        }
        let mut scanning = client.events().scan(&query).await?;
        let mut page = EventPage {
            as_of: scanning.as_of(),
            snapshot: scanning.snapshot(),
            ..EventPage::default()
        };

        let started = Instant::now();
        let first_through = scanning.through();
        let mut bytes = 0;
        while let Some(rows) = scanning.next().await? {
            note_omissions(&mut page.omissions, &rows);
            for mut event in scan::events(&rows)? {
                if page.events.len() == limit || bytes > PAGE_BYTES {
                    page.next = Some(event.position);
                    return Ok(page);
                }
                if let Some(text) = &self.text {
                    if !selection::contains_text(&event, text) {
                        continue;
                    }
                    // The event shares a buffer with its neighbours. A copy lets the skipped ones be freed.
                    event.data = Bytes::copy_from_slice(&event.data);
                    event.metadata = Bytes::copy_from_slice(&event.metadata);
                }
                bytes += event.data.len() + event.metadata.len();
                page.events.push(SelectedEvent::new(event.position, event));
            }

            // A slow scan continues on the next page. Without progress, paging would never end.
            if !rows.done && rows.through != first_through && started.elapsed() > PAGE_TIME {
                page.next = Some(match query.direction {
                    Direction::Forwards => rows.through + 1,
                    Direction::Backwards => rows.through,
                });
                break;
            }
        }
        Ok(page)
    }

    /// Adds what pages with the next `limit` events would omit. It transfers no events.
    pub(crate) async fn foresee_omissions(
        &self,
        client: &Client,
        limit: usize,
        omissions: &mut Omissions,
    ) -> Result<()> {
        let mut query = self.remaining(client).await?;
        query.fields = Vec::new();
        if self.text.is_none() && limit < usize::MAX {
            // A page looks one event ahead.
            query.limit = Some(limit as u64 + 1);
        }
        let mut scanning = client.events().scan(&query).await?;
        while let Some(rows) = scanning.next().await? {
            note_omissions(omissions, &rows);
        }
        Ok(())
    }

    /// Returns the query for the part of the range that starts at `from`.
    async fn remaining(&self, client: &Client) -> Result<ScanQuery> {
        let mut query = self.query.clone();
        let Some(from) = self.from else {
            return Ok(query);
        };

        // A bound can be a time. A scan without rows converts both to positions.
        let without_rows = ScanQuery {
            limit: Some(0),
            ..query.clone()
        };
        let range = client.events().scan(&without_rows).await?;
        match query.direction {
            Direction::Forwards => {
                let after = range.after().max(from.saturating_sub(1));
                query.after = Some(Place::Position(after));
            }
            Direction::Backwards => query.until = Some(Place::Position(range.until().min(from))),
        }
        Ok(query)
    }
}

fn note_omissions(omissions: &mut Omissions, page: &ScanPage) {
    omissions.has_unreadable |= page.omits_unreadable;
}

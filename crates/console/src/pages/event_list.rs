//! What the lists of events have in common: the time range, the order, the export and the progress of
//! a search.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_client::Place;
use maud::{Html, html};

use crate::context::RequestContext;
use crate::problem::Result;
use crate::selection::{EventPage, EventSelection, is_tag_index};
use crate::view::format::{count, time};
use crate::view::listing::{Listing, Progress};
use crate::view::parts::{ROWS, select, time_field};

const ORDERS: [(&str, &str); 2] = [("", "Latest first"), ("forwards", "Oldest first")];

/// The part of a stream or of the log that a list covers.
pub(super) struct EventRange<'a> {
    /// `None` is the log.
    pub(super) stream: Option<&'a str>,
    pub(super) since: Option<Place>,
    pub(super) until: Option<Place>,
    pub(super) at: Option<Place>,
    /// The number at which this page starts: a revision in a stream, and a position in the log.
    pub(super) from: Option<u64>,
    pub(super) backwards: bool,
}

impl<'a> EventRange<'a> {
    pub(super) fn of(selection: &'a EventSelection) -> Self {
        EventRange {
            stream: selection.stream.as_deref(),
            since: selection.since,
            until: selection.until,
            at: selection.at,
            from: selection.from,
            backwards: selection.backwards,
        }
    }

    /// Shows how the bounds were understood. A day is in UTC, and a year alone is a position.
    pub(super) fn describe(&self) -> Html {
        let show = |place: Place| match place {
            Place::Time(at) => time(at),
            Place::Position(at) | Place::Revision(at) => html! { "position " (count(at)) },
        };
        html! {
            @if self.since.is_some() || self.until.is_some() {
                p #range.quiet {
                    "Events"
                    @if let Some(start) = self.since.and_then(start_of_period) { " from " (time(start)) }
                    @else if let Some(since) = self.since { " after " (show(since)) }
                    @if let Some(until) = self.until { " up to " (show(until)) }
                    "."
                }
            }
        }
    }

    /// Returns the progress of a search that continues at the number `next`.
    async fn progress(&self, context: &RequestContext, next: u64) -> Result<Progress> {
        let mut start = 0;
        if let Some(since) = self.since {
            start = self.number_after(context, since).await?;
        }
        let tail = Place::Position(context.status.tail);
        let mut end = self.number_after(context, tail).await?;
        for bound in [self.until, self.at].into_iter().flatten() {
            end = end.min(self.number_after(context, bound).await?);
        }

        // The range is `start..end`. Earlier pages have covered the part before `from`.
        let left_at = |number: u64| {
            if self.backwards {
                number.saturating_add(1).min(end).saturating_sub(start)
            } else {
                end.saturating_sub(number.max(start))
            }
        };
        Ok(Progress {
            total: self.from.map_or(end.saturating_sub(start), left_at),
            remaining: left_at(next),
            unit: if self.stream.is_some_and(|name| !is_tag_index(name)) {
                "event"
            } else {
                "log position"
            },
        })
    }

    /// Returns the number of the first event after a place.
    async fn number_after(&self, context: &RequestContext, place: Place) -> Result<u64> {
        let place = match place {
            Place::Position(position) => Place::Position(position.min(context.status.tail)),
            other => other,
        };
        let located = context.client.events().locate(place, self.stream).await?;
        Ok(match self.stream {
            Some(_) => located.revision.map_or(0, |revision| revision + 1),
            None => located.position.unwrap_or(0) + 1,
        })
    }
}

/// Returns the start of a day or month, if the exclusive bound `since` is the last tick before it.
fn start_of_period(since: Place) -> Option<SystemTime> {
    const TICK: Duration = Duration::from_nanos(100);
    let Place::Time(last_excluded) = since else {
        return None;
    };
    let start = last_excluded.checked_add(TICK)?;
    let is_whole_second = start.duration_since(UNIX_EPOCH).ok()?.subsec_nanos() == 0;
    if is_whole_second { Some(start) } else { None }
}

/// Returns a page of events as one step of a search.
pub(super) async fn listing(
    context: &RequestContext,
    range: &EventRange<'_>,
    page: &EventPage,
    table: Html,
    nothing: Html,
) -> Result<Listing> {
    let progress = match page.next {
        Some(next) if page.events.len() < ROWS => Some(range.progress(context, next).await?),
        Some(_) | None => None,
    };
    Ok(Listing {
        table,
        rows: page.events.len(),
        param: "from",
        next: page.next.map(|next| next.to_string()),
        progress,
        nothing,
    })
}

pub(super) fn range_fields(context: &RequestContext) -> Html {
    html! {
        (time_field(context, "Since", "since"))
        (time_field(context, "Until", "until"))
    }
}

pub(super) fn order_field(context: &RequestContext) -> Html {
    let selected = context.params.text("direction");
    select("Order", "direction", selected, &ORDERS)
}

/// Returns the button that downloads all pages of the list from `path`.
pub(super) fn export_button(context: &RequestContext, path: &str) -> Html {
    let href = context.params.url_with(path, &[("from", "")]);
    html! { a #export.button href=(href) { "Export CSV" } }
}

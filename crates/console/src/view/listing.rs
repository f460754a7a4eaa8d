//! A list that the node finds in steps, such as the events that match a filter.
//!
//! One request searches for about a second, so a page can be short and still have a next page. The
//! script then requests the following pages and appends their rows, until the page is full, the search
//! is complete or the reader stops it. Without the script, a link continues the search.

use maud::{Html, html};

use super::format::counted;
use super::parts::{ROWS, pager};
use crate::context::RequestContext;

/// One step of a search.
pub(crate) struct Listing {
    /// The table of the rows that were found. It may be empty if there are none.
    pub(crate) table: Html,
    pub(crate) rows: usize,
    /// The parameter for the start of a page, and its value for the next page.
    pub(crate) param: &'static str,
    pub(crate) next: Option<String>,
    /// `None` if the extent of the search is unknown.
    pub(crate) progress: Option<Progress>,
    /// Shown if a complete search has found nothing.
    pub(crate) nothing: Html,
}

/// The part of its range that a search has yet to examine.
pub(crate) struct Progress {
    /// The size of the range at the start of this step.
    pub(crate) total: u64,
    pub(crate) remaining: u64,
    /// The unit of both numbers, in the singular.
    pub(crate) unit: &'static str,
}

impl Listing {
    pub(crate) fn render(&self, context: &RequestContext) -> Html {
        let unfinished_at = if self.rows < ROWS {
            self.next.as_deref()
        } else {
            None
        };
        html! {
            #searching {
                @if let Some(next) = unfinished_at {
                    .notice.buttons role="status" {
                        @if let Some(progress) = &self.progress {
                            progress max=(progress.total) value=(progress.total.saturating_sub(progress.remaining))
                                aria-label="Progress of the search" {}
                            "The search is not complete: " (counted(progress.remaining, progress.unit)) " to go."
                        } @else {
                            "The search is not complete."
                        }
                        a.button href=(context.url_with(&[(self.param, next)])) { "Continue searching" }
                        button type="button" hidden { "Stop" }
                    }
                }
            }
            #found data-param=(self.param) { (self.table) }
            #nothing hidden[self.rows > 0 || self.next.is_some()] { (self.nothing) }
            #pages { (pager(context, self.param, self.next.as_deref())) }
        }
    }
}

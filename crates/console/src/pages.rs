//! Maps paths to pages, and keeps open pages up to date.
//!
//! A page is a function from a [`RequestContext`] to markup. For live updates, that function is called
//! again periodically, and its output is sent as a server-sent event whenever it has changed.

mod accounts;
mod connectors;
mod correlation;
pub(crate) mod erasures;
mod event;
mod event_list;
mod groups;
mod log;
mod operations;
mod overview;
pub(crate) mod projections;
mod providers;
pub(crate) mod query;
mod search;
pub(crate) mod sign_in;
mod state;
mod states;
pub(crate) mod stream;
mod streams;

use std::time::{Duration, Instant};

use axum::response::sse::Event;
use axum::response::{IntoResponse as _, Redirect, Response};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::{HeaderValue, header};
use maud::html;
use tokio_util::task::AbortOnDropHandle;

use crate::context::RequestContext;
use crate::parameters::segments;
use crate::problem::{HttpProblem, Result};
use crate::sse;
use crate::view::format::escape_bidi_controls;
use crate::view::layout::{WebPage, as_of};
use crate::view::markdown;

/// The first segments of the paths of all pages.
pub(crate) const SECTIONS: &[&str] = &[
    "actions",
    "all",
    "all.csv",
    "audit",
    "connectors",
    "correlations",
    "erasures",
    "events",
    "events.csv",
    "explain",
    "groups",
    "holds",
    "operations",
    "projections",
    "providers",
    "search",
    "sign-in",
    "sign-out",
    "sql",
    "streams",
    "users",
];

/// The bounds of the interval at which an open page is rendered again.
const REFRESH_MIN: Duration = Duration::from_secs(1);
const REFRESH_MAX: Duration = Duration::from_secs(10);
/// After this time a browser must reconnect, which proves that its session is still valid.
const FOLLOW_MAX: Duration = Duration::from_secs(600);

/// Responds with a page, a redirect or a download.
pub(crate) async fn handle(context: &RequestContext, path: &[&str]) -> Result<Response> {
    // These wait for `annals-sql` or for the browser, so they must not hold a response slot.
    match *path {
        ["sql"] => return Ok(query::page(context).await.respond(context)),
        ["all.csv"] => return log::csv(context).await,
        ["events.csv"] => return search::csv(context).await,
        ["streams", name, "events.csv"] => return stream::csv(context, name).await,
        ["projections", name, "states.csv"] => return states::csv(context, name).await,
        _ => {}
    }

    let _slot = context.console.budget.response_slot(&context.client).await;
    match *path {
        ["search"] => Ok(Redirect::to(&streams::search_target(context).await).into_response()),
        ["sign-in" | "sign-out"] => Ok(Redirect::to("/").into_response()),
        ["streams", "$all"] => Ok(Redirect::to("/all").into_response()),
        ["events", name, part] => event::download(context, name, part).await,
        ["correlations", id, "flow.svg"] => correlation::export(context, id).await,
        ["projections", name, "states"] if context.params.get("column").is_some() => {
            Ok(Redirect::to(&states::with_added_filter(name, &context.params)).into_response())
        }
        _ => Ok(page(context, path).await?.respond(context)),
    }
}

/// Makes the browser save a CSV response as a file that is named after a stream or a projection.
fn as_download(mut response: Response, name: &str) -> Response {
    let is_safe = |character: char| character.is_ascii_alphanumeric() || character == '-';
    let stem: String = name.chars().take(100).collect();
    let stem = stem.replace(|character| !is_safe(character), "_");
    let disposition = HeaderValue::try_from(format!("attachment; filename=\"{stem}.csv\""))
        .expect("the name consists of printable ASCII");
    response
        .headers_mut()
        .insert(header::CONTENT_DISPOSITION, disposition);
    response
}

/// Responds with the live updates of a page.
pub(crate) async fn follow(context: RequestContext) -> Result<Response> {
    let console = context.console.clone();
    let client = context.client.clone();
    let slot = console.budget.subscription_slot(&client).await?;
    let events = if context.path == "/all" {
        log::tail(context).await?
    } else {
        page_updates(context)
    };

    let messages = {
        let console = console.clone();
        events.map(move |event| console.budget.hold(&client, sse::encode(event?)))
    };
    let messages = messages.take_until(tokio::time::sleep(FOLLOW_MAX));
    Ok(sse::respond(&console, slot, messages.boxed()))
}

fn page_updates(context: RequestContext) -> BoxStream<'static, Result<Event>> {
    let page = LivePage {
        context,
        last_sent: String::new(),
        interval: REFRESH_MIN,
    };
    let updates = futures::stream::try_unfold(page, |mut page| async move {
        let update = page.next_update().await?;
        Ok(update.map(|event| (event, page)))
    });
    updates.boxed()
}

/// A page that is open in a browser.
struct LivePage {
    context: RequestContext,
    last_sent: String,
    interval: Duration,
}

impl LivePage {
    /// Waits until the page has changed. Returns `None` if the runtime is shutting down.
    async fn next_update(&mut self) -> Result<Option<Event>> {
        loop {
            tokio::time::sleep(self.interval).await;

            // Render in a task. This future is not polled while the browser does not read, and it
            // must not hold a response slot during that time.
            let started = Instant::now();
            let task = tokio::spawn(render_update(self.context.clone()));
            let Ok(rendered) = AbortOnDropHandle::new(task).await else {
                return Ok(None);
            };
            let html = rendered?;

            // Render an expensive page less often.
            self.interval = (5 * started.elapsed()).clamp(REFRESH_MIN, REFRESH_MAX);
            if html != self.last_sent {
                let event = Event::default().event("page").data(&html);
                self.last_sent = html;
                return Ok(Some(event));
            }
        }
    }
}

/// Renders the body and the footer line of a page, after verifying the session again.
async fn render_update(mut context: RequestContext) -> Result<String> {
    let decoded = segments(&context.path)?;
    let path: Vec<&str> = decoded.iter().map(String::as_str).collect();
    context.authenticate().await?;

    let _slot = context.console.budget.response_slot(&context.client).await;
    let page = page(&context, &path).await?;
    let html = page.body.0 + &as_of(&context).0;
    Ok(escape_bidi_controls(html))
}

async fn page(context: &RequestContext, path: &[&str]) -> Result<WebPage> {
    match *path {
        [] => Ok(overview::page(context).await),
        ["streams"] => streams::page(context).await,
        ["streams", name] => stream::page(context, name).await,
        ["streams", name, revision] => {
            let revision = revision.parse().map_err(|_| not_found())?;
            event::at_revision(context, name, revision).await
        }
        ["events"] => search::page(context).await,
        ["events", name] => event::page(context, name).await,
        ["correlations", id] => correlation::page(context, id).await,
        ["all"] => log::page(context).await,
        ["groups"] => groups::list(context).await,
        ["groups", source, name] => groups::page(context, source, name).await,
        ["projections"] => projections::list(context).await,
        ["projections", name] => projections::page(context, name).await,
        ["projections", name, "state"] => state::page(context, name).await,
        ["projections", name, "states"] => states::page(context, name).await,
        ["connectors"] => connectors::list(context).await,
        ["connectors", name] => connectors::page(context, name).await,
        ["operations"] => operations::page(context, "").await,
        ["operations", tab] => operations::page(context, tab).await,
        ["erasures"] => erasures::list(context).await,
        ["erasures", id] => erasures::page(context, id).await,
        ["holds"] => erasures::holds(context).await,
        ["users"] => accounts::users(context).await,
        ["users", login, "keys"] => accounts::keys(context, login).await,
        ["providers"] => providers::page(context).await,
        ["audit"] => accounts::audit(context).await,
        ["explain", code] => explanation(context, code),
        _ => Err(not_found()),
    }
}

fn explanation(context: &RequestContext, code: &str) -> Result<WebPage> {
    let explanations = context.console.options.explanations;
    let Some((_, document)) = explanations.iter().find(|(known, _)| *known == code) else {
        return Err(not_found());
    };
    let (title, text) = markdown::page(document);
    let body = html! { .card.narrow { (text) } };
    Ok(WebPage::new(title, html! {}, body))
}

fn not_found() -> HttpProblem {
    HttpProblem::not_found("page not found")
}

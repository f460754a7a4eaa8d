//! The pages, and their live updates.
//!
//! A page is a function from a [`RequestContext`] to markup. For live updates, that function is called
//! again periodically, and its output is sent as a server-sent event whenever it has changed.

pub(crate) mod accounts;
pub(crate) mod catalog;
pub(crate) mod connectors;
pub(crate) mod correlation;
pub(crate) mod erasures;
pub(crate) mod event;
mod event_list;
pub(crate) mod groups;
mod log;
pub(crate) mod operations;
pub(crate) mod overview;
pub(crate) mod projections;
pub(crate) mod providers;
pub(crate) mod query;
pub(crate) mod search;
pub(crate) mod sign_in;
pub(crate) mod state;
pub(crate) mod states;
pub(crate) mod stream;
pub(crate) mod streams;

use std::time::{Duration, Instant};

use axum::response::Response;
use axum::response::sse::Event;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::{HeaderValue, header};
use maud::html;
use tokio_util::task::AbortOnDropHandle;

use crate::context::RequestContext;
use crate::problem::{HttpProblem, Result};
use crate::sse;
use crate::view::format::escape_bidi_controls;
use crate::view::layout::{WebPage, as_of};
use crate::view::markdown;

/// The function that renders a page.
pub(crate) type RenderPage = fn(&RequestContext) -> BoxFuture<'_, Result<WebPage>>;

/// The bounds of the interval at which an open page is rendered again.
const REFRESH_MIN: Duration = Duration::from_secs(1);
const REFRESH_MAX: Duration = Duration::from_secs(10);
/// After this time a browser must reconnect, which proves that its session is still valid.
const FOLLOW_MAX: Duration = Duration::from_secs(600);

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
pub(crate) async fn follow(context: RequestContext, render: RenderPage) -> Result<Response> {
    let console = context.console.clone();
    let client = context.client.clone();
    let slot = console.budget.subscription_slot(&client).await?;
    let events = if context.path == "/events" && log::is_requested(&context) {
        log::tail(context).await?
    } else {
        page_updates(context, render)
    };

    let messages = {
        let console = console.clone();
        events.map(move |event| console.budget.hold(&client, sse::encode(event?)))
    };
    let messages = messages.take_until(tokio::time::sleep(FOLLOW_MAX));
    Ok(sse::respond(&console, slot, messages.boxed()))
}

fn page_updates(context: RequestContext, render: RenderPage) -> BoxStream<'static, Result<Event>> {
    let page = LivePage {
        context,
        render,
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
    render: RenderPage,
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
            let task = tokio::spawn(render_update(self.context.clone(), self.render));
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
async fn render_update(mut context: RequestContext, render: RenderPage) -> Result<String> {
    context.authenticate().await?;

    let _slot = context.console.budget.response_slot(&context.client).await;
    let page = render(&context).await?;
    let html = page.body.into_string() + &as_of(&context).into_string();
    Ok(escape_bidi_controls(html))
}

pub(crate) async fn explanation(context: &RequestContext) -> Result<WebPage> {
    let code = context.segment("code");
    let explanations = context.console.options.explanations;
    let Some((_, document)) = explanations.iter().find(|(known, _)| *known == code) else {
        return Err(not_found());
    };
    let (title, text) = markdown::page(document);
    let body = html! { .card.narrow { (text) } };
    Ok(WebPage::new(title, html! {}, body))
}

pub(crate) fn not_found() -> HttpProblem {
    HttpProblem::not_found("page not found")
}

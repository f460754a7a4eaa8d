//! The layout that surrounds every page: header, navigation and footer.

use axum::response::{IntoResponse as _, Redirect, Response};
use http::StatusCode;
use maud::{DOCTYPE, Html, html};

use super::format::{clip, escape_bidi_controls};
use super::{links, parts};
use crate::context::RequestContext;
use crate::problem::HttpProblem;

/// The content of a page. Elements with an `id` and `data-live` are updated while the page is open.
pub(crate) struct WebPage {
    pub(crate) title: String,
    /// The buttons next to the title.
    pub(crate) actions: Html,
    pub(crate) body: Html,
    /// 200, unless the page shows an error beside the form that has caused it.
    pub(crate) status: StatusCode,
    /// The URL to which the browser is sent instead of showing this page.
    redirect: Option<String>,
}

impl WebPage {
    pub(crate) fn new(title: &str, actions: Html, body: Html) -> Self {
        WebPage {
            title: clip(title, 600),
            actions,
            body,
            status: StatusCode::OK,
            redirect: None,
        }
    }

    pub(crate) fn redirect_to(url: String) -> Self {
        WebPage {
            redirect: Some(url),
            ..WebPage::new("", html! {}, html! {})
        }
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        WebPage { status, ..self }
    }

    /// Returns the complete document, or 429 if it does not fit into the budget.
    pub(crate) fn respond(&self, context: &RequestContext) -> Response {
        if let Some(url) = &self.redirect {
            return Redirect::to(url).into_response();
        }
        let html = escape_bidi_controls(self.document(context).into_string());
        match context.console.budget.hold(&context.client, html) {
            Ok(body) => (self.status, axum::response::Html(body)).into_response(),
            Err(problem) => problem.into_response(),
        }
    }

    fn document(&self, context: &RequestContext) -> Html {
        let cluster_name = context.console.options.name.as_deref().unwrap_or("Annals");
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) " · " (cluster_name) }
                    link rel="icon" href="/icon.svg";
                    link rel="stylesheet" href="/console.css";
                    script src="/console.js" type="module" {}
                }
                body {
                    a.skip href="#main" { "Skip to content" }
                    (header(context))
                    main #main {
                        (offline_notice(context))
                        @if context.params.flag("done") {
                            p.notice.good role="status" { "The node has accepted the request." }
                        }
                        .heading {
                            h1 { (self.title) }
                            .buttons { (self.actions) }
                        }
                        (self.body)
                    }
                    footer {
                        (as_of(context))
                        button.scripted popovertarget="keys" { "Shortcuts" }
                    }
                    (keyboard_shortcuts())
                }
            }
        }
    }
}

/// Returns the footer line that names the serving node and the log position that the page reflects.
pub(crate) fn as_of(context: &RequestContext) -> Html {
    let status = &context.status;
    let role = match status.leader {
        0 => "no known leader",
        leader if leader == status.node => "leader",
        _ => "follower",
    };
    html! {
        p #as-of {
            // The status is loaded only for authenticated callers.
            @if status.node != 0 {
                "Node " (status.node) " (" (role) ")"
                " · as of position " (links::position(status.tail))
                " · Annals " (status.version)
            }
        }
    }
}

/// Returns an error page.
pub(crate) fn failure(context: &RequestContext, problem: &HttpProblem) -> Response {
    let page = WebPage::new(problem.title, html! {}, parts::problem(problem));
    page.with_status(problem.status()).respond(context)
}

fn header(context: &RequestContext) -> Html {
    let options = &context.console.options;
    html! {
        header {
            a.brand href="/" { img src="/icon.svg" alt="" width="22" height="22"; "Annals" }
            @if let Some(name) = &options.name { span.cluster.(options.colour) { (name) } }
            @if options.read_only { span.badge { "read-only" } }
            @if context.is_authenticated() {
                form role="search" action="/search" {
                    input #search name="q" type="search" aria-label="Search"
                        placeholder="Stream, type, correlation id, event id or position";
                }
                @if let Some(user) = &context.user {
                    form.account method="post" action="/sign-out" {
                        input type="hidden" name="token" value=(context.csrf_token);
                        @let details = format!("{} ({})", user.name, user.groups.join(", "));
                        span title=(clip(&details, 1_400)) { (clip(&user.name, 24)) }
                        button { "Sign out" }
                    }
                }
                (navigation(context))
            }
        }
    }
}

fn navigation(context: &RequestContext) -> Html {
    let sections = [
        ("", "Overview", true),
        ("streams", "Streams", true),
        ("events", "Events", true),
        ("catalog", "Catalog", true),
        ("groups", "Groups", true),
        ("projections", "Projections", true),
        ("sql", "SQL", true),
        ("connectors", "Connectors", context.is_admin()),
        ("operations", "Operations", context.is_operator()),
        ("erasures", "Erasures", context.is_admin()),
        ("users", "Users", context.is_admin()),
        ("audit", "Audit", context.is_admin()),
    ];
    let current = if context.path == "/holds" {
        Some("erasures")
    } else if context.path == "/providers" {
        Some("users")
    } else {
        context.path.split('/').nth(1)
    };
    html! {
        nav aria-label="Sections" {
            @for (section, label, is_visible) in sections {
                @if is_visible {
                    @let is_current = current == Some(section);
                    a href={ "/" (section) } aria-current=[is_current.then_some("page")] { (label) }
                }
            }
        }
    }
}

/// The script reveals this notice when live updates fail.
fn offline_notice(context: &RequestContext) -> Html {
    html! {
        p #offline.notice.warning role="status" hidden {
            "This page is not up to date. Updates resume automatically when the node is reachable again. "
            @for member in &context.status.nodes {
                @if member.id != context.status.node {
                    a href={ "//" (member.address) (context.path) } { "Open it on node " (member.id) }
                    ". "
                }
            }
        }
    }
}

fn keyboard_shortcuts() -> Html {
    html! {
        #keys popover {
            h2 { "Keyboard shortcuts" }
            p { kbd { "/" } " focuses the search box" }
            p { kbd { "j" } " and " kbd { "k" } " move between rows, " kbd { "Enter" } " opens one" }
            p { kbd { "Ctrl" } " " kbd { "Enter" } " runs the statement in the SQL editor" }
            p { kbd { "Ctrl" } " " kbd { "]" } " and " kbd { "[" } " indent in an editor, " kbd { "Ctrl" } " " kbd { "/" } " comments" }
            p { kbd { "?" } " shows this help, " kbd { "Esc" } " closes it" }
        }
    }
}

//! The form that replaces every page until the user has signed in.

use axum::response::Response;
use http::StatusCode;
use maud::html;

use crate::context::RequestContext;
use crate::problem::HttpProblem;
use crate::single_sign_on::start_url;
use crate::view::layout::WebPage;
use crate::view::parts;

/// Returns the form. `back` is the local path to open afterwards, and `rejection` is the error of the last attempt.
pub(crate) fn form(
    context: &RequestContext,
    back: &str,
    is_secure: bool,
    rejection: Option<HttpProblem>,
) -> Response {
    let providers = context.console.node.sign_in_providers();
    let body = html! {
        @match &rejection {
            Some(problem) if problem.status() != StatusCode::UNAUTHORIZED => (parts::problem(problem)),
            Some(_) => p.notice.bad role="alert" { "Incorrect user name or password." },
            None => {}
        }
        @if !providers.is_empty() {
            .card.fields.sign-in {
                @for provider in &providers {
                    a.button href=(start_url(provider, back)) { "Sign in with " (provider.name) }
                }
            }
        }
        @if is_secure {
            form.card.fields.sign-in method="post" action="/sign-in" {
                input type="hidden" name="token" value=(context.csrf_token);
                input type="hidden" name="back" value=(back);
                label {
                    "User name"
                    input name="login" value=(context.params.text("login")) autocomplete="username"
                        required autofocus;
                }
                label { "Password" input name="password" type="password" autocomplete="current-password" required; }
                button.primary { "Sign in" }
                // Browsers omit the session cookie for a link from another site, but send it for this one.
                p.quiet { "Already signed in? " a href=(back) { "Continue to the page" } "." }
            }
        } @else {
            p.notice.warning {
                "Signing in with a password requires TLS. Configure a certificate on this node, or make its proxy send "
                code { "X-Forwarded-Proto: https" } "."
            }
        }
    };
    let page = WebPage::new("Sign in", html! {}, body);
    let status = rejection.map_or(StatusCode::UNAUTHORIZED, |problem| problem.status());
    page.with_status(status).respond(context)
}

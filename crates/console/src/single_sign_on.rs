//! Signing in through an identity provider: the redirect to it, and the callback from it.
//!
//! The node does the protocol ([`crate::ServingNode`]). This module keeps an attempt in a cookie, which
//! holds the attempt's secret and the page to open afterwards. That page never passes through the
//! provider.
//!
//! An attempt starts with a link, and not with a form. So the policy `form-action 'self'` needs no
//! exception, and the link can lead to the host of the redirect URL, which must receive the cookie.

use axum::response::{IntoResponse as _, Redirect, Response};
use http::request::Parts;
use http::{HeaderValue, Uri, header};
use maud::html;

use crate::context::RequestContext;
use crate::cookies;
use crate::node::{SignInCallback, SignInError, SignInProvider};
use crate::pages::sign_in;
use crate::parameters::url;
use crate::session::{is_secure, local_path_or_root};
use crate::view::layout::WebPage;

/// The longest path that is kept in the cookie. Browsers drop a cookie above 4 KiB.
const BACK_BYTES_MAX: usize = 2048;

/// Returns the link that starts a sign-in, on the host to which the provider will return.
pub(crate) fn start_url(provider: &SignInProvider, back: &str) -> String {
    let redirect: Uri = provider.redirect_url.parse().unwrap_or_default();
    let origin = match (redirect.scheme(), redirect.authority()) {
        (Some(scheme), Some(authority)) => format!("{scheme}://{authority}"),
        _ => String::new(),
    };
    let path = format!("{origin}/sign-in/{}", provider.name);
    url(&path, &[("back", back)])
}

/// Sends the browser to the provider.
pub(crate) async fn start(context: &RequestContext, request: &Parts) -> Response {
    let provider = context.segment("provider");
    let mut back = local_path_or_root(context.params.text("back"));
    if back.len() > BACK_BYTES_MAX {
        back = "/";
    }
    match context.console.node.start_sign_in(provider).await {
        Ok(redirect) => {
            let cookie = cookies::set_attempt(&redirect.secret, back);
            ([(header::SET_COOKIE, cookie)], Redirect::to(&redirect.url)).into_response()
        }
        Err(error) => failure(context, request, back, error),
    }
}

/// Handles the browser's return from the provider.
pub(crate) async fn finish(context: &RequestContext, request: &Parts) -> Response {
    let provider = context.segment("provider");
    let (secret, back) = cookies::attempt(&request.headers).unwrap_or_default();
    let back = local_path_or_root(&back);
    let params = &context.params;
    let description = params.text("error_description");
    let callback = SignInCallback {
        provider,
        secret: &secret,
        state: params.text("state"),
        code: params.text("code"),
        issuer: params.raw("iss"),
        error: params.raw("error").map(|code| (code, description)),
    };

    let node = &context.console.node;
    let mut response = match node.finish_sign_in(callback, context.peer).await {
        Ok(token) => signed_in(context, back, &token),
        // Any site can cause such a request. It must not cancel an attempt that is in progress.
        Err(error @ (SignInError::UnknownAttempt | SignInError::UnknownProvider)) => {
            return failure(context, request, back, error);
        }
        Err(error) => failure(context, request, back, error),
    };
    let removal = cookies::remove_attempt();
    response.headers_mut().append(header::SET_COOKIE, removal);
    response
}

/// Returns a page that continues to `back`. A redirect would still be part of the navigation from the
/// provider's site, for which browsers withhold the session cookie.
fn signed_in(context: &RequestContext, back: &str, token: &str) -> Response {
    let body = html! { p.card.sign-in { a href=(back) { "Continue to the console" } } };
    let page = WebPage::new("Signed in", html! {}, body).respond(context);
    let refresh = HeaderValue::try_from(format!("0; url={back}"))
        .expect("a local path consists of printable ASCII");
    let headers = [
        (header::SET_COOKIE, cookies::set_session(token)),
        (header::REFRESH, refresh),
    ];
    (headers, page).into_response()
}

/// Returns the sign-in page with an error, so that the user can try again or use a password.
fn failure(context: &RequestContext, request: &Parts, back: &str, error: SignInError) -> Response {
    let is_secure = is_secure(context.console.options.has_tls, request);
    sign_in::form(context, back, is_secure, Some(error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_starts_on_the_host_that_receives_the_callback() {
        let provider = SignInProvider {
            name: "corp".to_owned(),
            redirect_url: "https://annals.example:2113/sign-in/corp/callback".to_owned(),
        };
        assert_eq!(
            start_url(&provider, "/streams?prefix=a"),
            "https://annals.example:2113/sign-in/corp?back=%2Fstreams%3Fprefix%3Da"
        );
    }
}

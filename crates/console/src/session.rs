//! Starts and ends the session of a browser, with a password.

use std::net::IpAddr;

use annals_client::{Client, ErrorCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use crate::context::RequestContext;
use crate::node::SignInError;
use crate::problem::{HttpProblem, Result};
use crate::view::layout;
use crate::{cookies, pages};

pub(crate) async fn sign_in(context: &RequestContext, request: &Parts) -> Result<Response> {
    let options = &context.console.options;
    if !is_secure(options.has_tls, request) || !options.has_accounts {
        return Err(HttpProblem::forbidden(
            "signing in requires TLS and a node with authentication enabled",
        ));
    }
    let back = local_path_or_root(context.params.text("back"));

    // Verify the password with a request that every user may make.
    let login = context.params.text("login");
    let authorization = basic_authorization(login, context.params.text("password"));
    let client = client(context.client.channel().await?, Some(authorization));
    if let Err(error) = client.identities().who_am_i().await {
        return Ok(pages::sign_in::form(
            context,
            back,
            true,
            Some(error.into()),
        ));
    }

    let credentials = client.headers().into_headers();
    let node = &context.console.node;
    let token = match node.start_session(credentials, context.peer).await {
        Ok(token) => token,
        Err(error) => {
            let problem = if matches!(error, SignInError::Rejected) {
                HttpProblem::unauthenticated()
            } else {
                error.into()
            };
            return Ok(pages::sign_in::form(context, back, true, Some(problem)));
        }
    };
    let headers = [(header::SET_COOKIE, cookies::set_session(&token))];
    Ok((headers, Redirect::to(back)).into_response())
}

/// Ends the session and removes its cookie. The cookie is removed even if the session cannot be ended.
pub(crate) async fn sign_out(context: &RequestContext, request: &Parts) -> Response {
    let ended = match cookies::session_token(&request.headers) {
        Some(token) => context.console.node.end_session(&token).await,
        None => Ok(()),
    };
    let response = match ended {
        Ok(()) => Redirect::to("/").into_response(),
        Err(cause) => {
            let detail = format!(
                "this browser is signed out, but a copy of its cookie stays valid until the session expires \
                 or the account is changed, because the cluster cannot record the sign-out: {cause}"
            );
            let problem = HttpProblem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                ErrorCode::Unavailable,
                detail,
            );
            layout::failure(context, &problem)
        }
    };
    let headers = [(header::SET_COOKIE, cookies::remove_session())];
    (headers, response).into_response()
}

/// Returns `target` if a redirect to it stays on this host, and `/` otherwise.
pub(crate) fn local_path_or_root(target: &str) -> &str {
    let is_path = target.starts_with('/') && !target.starts_with("//");
    // Browsers read a backslash as a slash, and drop tabs and line breaks.
    let is_plain = target
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_path && is_plain { target } else { "/" }
}

/// Returns true if a password from the browser does not cross a network in clear text.
pub(crate) fn is_secure(has_tls: bool, request: &Parts) -> bool {
    let forwarded_scheme = request.headers.get("x-forwarded-proto");
    let proxy_has_tls = forwarded_scheme.is_some_and(|scheme| scheme == "https");
    has_tls || proxy_has_tls || is_for_loopback(request)
}

fn is_for_loopback(request: &Parts) -> bool {
    let Some(authority) = authority(request) else {
        return false;
    };
    let host = authority.host().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// Returns the host and port that a request is for: from the URI in HTTP/2, from `Host` in HTTP/1.
fn authority(request: &Parts) -> Option<Authority> {
    if let Some(authority) = request.uri.authority() {
        return Some(authority.clone());
    }
    let host = request.headers.get(header::HOST)?;
    Authority::try_from(host.as_bytes()).ok()
}

fn basic_authorization(login: &str, password: &str) -> HeaderValue {
    let credentials = STANDARD.encode(format!("{login}:{password}"));
    let mut value =
        HeaderValue::try_from(format!("Basic {credentials}")).expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}

pub(crate) fn client(channel: Channel, authorization: Option<HeaderValue>) -> Client {
    let mut headers = HeaderMap::new();
    if let Some(authorization) = authorization {
        headers.insert(header::AUTHORIZATION, authorization);
    }
    Client::on_channel(channel, MetadataMap::from_headers(headers))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(name: &str, value: &str) -> Parts {
        let request = http::Request::get("/").header(name, value).body(());
        request.expect("a valid request").into_parts().0
    }

    #[test]
    fn a_sign_in_never_redirects_to_another_site() {
        assert_eq!(local_path_or_root("/streams?prefix=a"), "/streams?prefix=a");
        for target in [
            "",
            "https://evil.example",
            "//evil.example",
            "/\\evil.example",
            "/\t/evil.example",
        ] {
            assert_eq!(local_path_or_root(target), "/", "{target}");
        }
    }

    #[test]
    fn passwords_need_tls_or_loopback() {
        for host in ["localhost:2113", "127.0.0.1", "[::1]:2113"] {
            assert!(is_secure(false, &request("host", host)), "{host}");
        }
        assert!(!is_secure(false, &request("host", "localhost.example")));
        assert!(!is_secure(false, &request("x-forwarded-proto", "http")));
        assert!(is_secure(false, &request("x-forwarded-proto", "https")));
        assert!(is_secure(true, &request("host", "db.example")));
    }
}

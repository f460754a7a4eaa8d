//! Routes a request to the API, an asset, the sign-in, an action or a page.
//!
//! Every response gets the security headers here, and every posted form passes the CSRF check here.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Redirect, Response};
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use tonic::transport::Channel;
use uuid::Uuid;

use crate::context::{Console, RequestContext};
use crate::parameters::{Parameters, segments};
use crate::problem::{HttpProblem, Result};
use crate::session::{client, is_secure, local_path_or_root, sign_in, sign_out};
use crate::view::layout;
use crate::{actions, api, cookies, pages, routes, single_sign_on};

/// The size limit of an action's form.
const FORM_BYTES_MAX: usize = 1024 * 1024;
/// The size limit of the forms that unauthenticated callers may post.
const SIGN_IN_BYTES_MAX: usize = 16 * 1024;

const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

const STYLE_SHEET: &str = include_str!("../assets/console.css");
const SCRIPT: &str = include_str!("../assets/console.js");
const ICON: &str = include_str!("../assets/icon.svg");

impl Console {
    /// Handles an HTTP request. Errors become responses.
    ///
    /// `channel` must lead to this node, which must attribute the requests on it to `peer`.
    pub fn handle(
        self: Arc<Self>,
        request: Request,
        peer: SocketAddr,
        channel: Channel,
    ) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let mut response = self.route(request, peer, channel).await.into_response();
            let headers = response.headers_mut();
            for (name, value) in SECURITY_HEADERS {
                headers.insert(name, HeaderValue::from_static(value));
            }
            response
        })
    }

    async fn route(
        self: Arc<Self>,
        request: Request,
        peer: SocketAddr,
        channel: Channel,
    ) -> Result<Response> {
        let (request, body) = request.into_parts();
        let decoded = segments(request.uri.path())?;
        let path: Vec<&str> = decoded.iter().map(String::as_str).collect();

        let not_found = || HttpProblem::not_found(format!("path {} not found", request.uri.path()));
        let asset = |content_type: &'static str, content: &'static str| {
            if !routes::exists(&path) {
                return Err(not_found());
            }
            Ok(([(header::CONTENT_TYPE, content_type)], content).into_response())
        };
        match path[..] {
            ["openapi.json"] if self.options.api => {
                Ok(axum::Json(crate::openapi()).into_response())
            }
            ["api", ..] if self.options.api => {
                api::handle(&self, &path[1..], &request, body, channel).await
            }
            _ if !self.options.pages => Err(not_found()),
            ["console.css"] => asset("text/css; charset=utf-8", STYLE_SHEET),
            ["console.js"] => asset("text/javascript; charset=utf-8", SCRIPT),
            ["icon.svg"] => asset("image/svg+xml", ICON),
            // KurrentDB serves its console here.
            ["web", ..] => Ok(Redirect::permanent("/").into_response()),
            // Only browsers get an HTML page for an unknown path.
            [first, ..] if !pages::SECTIONS.contains(&first) && !accepts(&request, "text/html") => {
                Err(not_found())
            }
            _ => Ok(self.serve_page(&path, &request, body, peer, channel).await),
        }
    }

    /// Handles a request from a browser. Errors are rendered as pages.
    async fn serve_page(
        self: Arc<Self>,
        path: &[&str],
        request: &Parts,
        body: Body,
        peer: SocketAddr,
        channel: Channel,
    ) -> Response {
        // The session is the only credential that pages accept.
        let session = match cookies::session_token(&request.headers) {
            Some(token) => self.node.resume_session(&token).await,
            None => None,
        };
        let (login, authorization) = session
            .map(|session| (session.login, session.authorization))
            .unzip();

        let csrf_token = cookies::csrf_token(&request.headers);
        let needs_csrf_cookie = csrf_token.is_none();
        let mut context = RequestContext {
            console: self,
            client: client(channel, authorization),
            peer,
            // In a link, a path that starts with two slashes would name a host.
            path: format!("/{}", request.uri.path().trim_start_matches('/')),
            params: Parameters::parse(&[], request.uri.query()),
            csrf_token: csrf_token.unwrap_or_else(|| Uuid::new_v4().simple().to_string()),
            login,
            user: None,
            status: Default::default(),
            parked_denied: Arc::default(),
        };

        let mut response = match dispatch(&mut context, path, request, body).await {
            Ok(response) => response,
            Err(problem) if problem.status() == StatusCode::UNAUTHORIZED => {
                context.user = None;
                let back = request
                    .uri
                    .path_and_query()
                    .map_or("/", |target| target.as_str());
                let is_secure = is_secure(context.console.options.has_tls, request);
                pages::sign_in::form(&context, local_path_or_root(back), is_secure, None)
            }
            Err(problem) => layout::failure(&context, &problem),
        };
        if needs_csrf_cookie {
            let cookie = cookies::set_csrf(&context.csrf_token);
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }
}

async fn dispatch(
    context: &mut RequestContext,
    path: &[&str],
    request: &Parts,
    body: Body,
) -> Result<Response> {
    if !routes::exists(path) {
        context.authenticate().await?;
        return Err(HttpProblem::not_found("page not found"));
    }
    if !routes::allows_method(path, &request.method) {
        return Err(HttpProblem::wrong_method());
    }
    match (&request.method, path) {
        (&Method::POST, ["sign-in"]) => {
            receive_form(context, request, body, SIGN_IN_BYTES_MAX).await?;
            sign_in(context, request).await
        }
        (&Method::GET, ["sign-in", provider]) => {
            Ok(single_sign_on::start(context, provider, request).await)
        }
        (&Method::GET, ["sign-in", provider, "callback"]) => {
            Ok(single_sign_on::finish(context, provider, request).await)
        }
        (&Method::POST, ["sign-out"]) => {
            receive_form(context, request, body, SIGN_IN_BYTES_MAX).await?;
            Ok(sign_out(context, request).await)
        }
        (&Method::POST, ["actions", name]) => {
            context.authenticate().await?;
            receive_form(context, request, body, FORM_BYTES_MAX).await?;
            actions::handle(context, name, true).await
        }
        (&Method::POST, ["sql"]) => {
            context.authenticate().await?;
            receive_form(context, request, body, FORM_BYTES_MAX).await?;
            Ok(pages::query::run(context).await)
        }
        (&Method::GET | &Method::HEAD, _) => {
            context.authenticate().await?;
            match path {
                ["actions", name] => actions::handle(context, name, false).await,
                _ if accepts(request, "text/event-stream") => pages::follow(context.clone()).await,
                _ => pages::handle(context, path).await,
            }
        }
        _ => Err(HttpProblem::wrong_method()),
    }
}

/// Receives a form into `context.params`. Rejects it unless it was posted from one of our pages.
async fn receive_form(
    context: &mut RequestContext,
    request: &Parts,
    body: Body,
    limit: usize,
) -> Result<()> {
    reject_confirmation_in_query(&context.params)?;
    let form = context
        .console
        .budget
        .receive(&context.client, body, limit)
        .await?;
    context.params = Parameters::parse(&form, request.uri.query());
    check_csrf(&request.headers, &context.params, &context.csrf_token)
}

/// A form is posted with the query string of its page, so a crafted link could confirm an action.
fn reject_confirmation_in_query(query: &Parameters) -> Result<()> {
    for name in actions::CONFIRMATION_FIELDS {
        if query.raw(name).is_some() {
            return Err(HttpProblem::forbidden(
                "confirmation fields are not allowed in the URL",
            ));
        }
    }
    Ok(())
}

fn check_csrf(headers: &HeaderMap, form: &Parameters, csrf_token: &str) -> Result<()> {
    // The token is not enough: a server on another port of this host can set its cookie.
    let fetch_site = headers.get("sec-fetch-site");
    let is_cross_origin = fetch_site.is_some_and(|site| site != "same-origin");
    if is_cross_origin || form.text("token") != csrf_token {
        return Err(HttpProblem::forbidden(
            "this form has expired or was sent from another site: reload its page",
        ));
    }
    Ok(())
}

fn accepts(request: &Parts, media_type: &str) -> bool {
    let Some(accept) = request.headers.get(header::ACCEPT) else {
        return false;
    };
    accept
        .to_str()
        .is_ok_and(|accept| accept.contains(media_type))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(name: &str, value: &str) -> Parts {
        let request = http::Request::get("/").header(name, value).body(());
        request.expect("a valid request").into_parts().0
    }

    #[test]
    fn a_form_needs_the_csrf_token_and_the_same_origin() {
        let is_accepted = |fetch_site: &str, form: &str| {
            let headers = request("sec-fetch-site", fetch_site).headers;
            check_csrf(&headers, &Parameters::parse(form.as_bytes(), None), "t").is_ok()
        };
        assert!(is_accepted("same-origin", "token=t"));
        assert!(!is_accepted("same-origin", "token=other"));
        assert!(!is_accepted("same-origin", ""));
        assert!(!is_accepted("same-site", "token=t"));
        assert!(!is_accepted("cross-site", "token=t"));
    }

    #[test]
    fn a_link_cannot_fill_in_a_confirmation() {
        let is_accepted = |query: &str| {
            reject_confirmation_in_query(&Parameters::parse(&[], Some(query))).is_ok()
        };
        assert!(is_accepted("stream=order-1"));
        for query in [
            "confirm=true",
            "typed=order-1",
            "previewed=1",
            "seen=",
            "password=x",
            "token=t",
        ] {
            assert!(!is_accepted(query), "{query}");
        }
    }
}

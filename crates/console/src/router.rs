//! Serves the tables of routes with axum's router.
//!
//! Every response gets the security headers here, and every posted form passes the CSRF check here.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{MethodFilter, get, on};
use axum::{Extension, Json, Router};
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use tonic::transport::Channel;
use tower::ServiceExt as _;
use uuid::Uuid;

use crate::api::openapi::{self, Endpoint};
use crate::context::{Console, RequestContext};
use crate::parameters::{Parameters, segments};
use crate::problem::{HttpProblem, Result};
use crate::routes::{self, Handler};
use crate::session::{client, is_secure, local_path_or_root};
use crate::view::layout;
use crate::{actions, api, cookies, pages};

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

static API: LazyLock<Router> = LazyLock::new(api_router);
static PAGES: LazyLock<Router> = LazyLock::new(page_router);

/// What a handler needs in addition to the request.
#[derive(Clone)]
struct Origin {
    console: Arc<Console>,
    peer: SocketAddr,
    channel: Channel,
    /// The decoded segments of the path. axum's decoding cannot tell `~.` from `%7E.`, which are
    /// different names.
    segments: Vec<String>,
}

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
        mut request: Request,
        peer: SocketAddr,
        channel: Channel,
    ) -> Result<Response> {
        let segments = segments(request.uri().path())?;
        *request.uri_mut() = without_empty_segments(request.uri())?;

        let (router, is_enabled) = match segments.first().map(String::as_str) {
            Some("api" | "openapi.json") => (&API, self.options.api),
            Some(_) | None => (&PAGES, self.options.pages),
        };
        if !is_enabled {
            return Err(path_not_found(request.uri()));
        }

        request.extensions_mut().insert(Origin {
            console: self,
            peer,
            channel,
            segments,
        });
        let Ok(response) = Router::clone(router).oneshot(request).await;
        Ok(response)
    }
}

/// Makes `/streams/` the same path as `/streams`. The segments stay encoded, so `%2F` separates nothing.
fn without_empty_segments(uri: &Uri) -> Result<Uri> {
    let mut segments: Vec<&str> = uri.path().split('/').collect();
    segments.retain(|segment| !segment.is_empty());
    let mut target = format!("/{}", segments.join("/"));
    if let Some(query) = uri.query() {
        target = format!("{target}?{query}");
    }

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().map_err(|_| path_not_found(uri))?);
    Uri::from_parts(parts).map_err(|_| path_not_found(uri))
}

fn path_not_found(uri: &Uri) -> HttpProblem {
    HttpProblem::not_found(format!("path {} not found", uri.path()))
}

fn api_router() -> Router {
    let mut router = Router::new().route("/openapi.json", get(|| async { Json(crate::openapi()) }));
    for endpoint in openapi::endpoints() {
        let serve = move |Extension(origin), request| serve_api(endpoint, origin, request);
        router = router.route(&endpoint.full_path(), on(filter(endpoint.method()), serve));
    }
    router
        .method_not_allowed_fallback(|| async { HttpProblem::wrong_method() })
        .fallback(|| async { HttpProblem::not_found("unknown endpoint; see /openapi.json") })
}

fn page_router() -> Router {
    let mut router = Router::new();
    for route in routes::table() {
        let mut methods = filter(route.method);
        if matches!(route.handler, Handler::Action(_) | Handler::SessionForm(_)) {
            methods = methods.or(MethodFilter::GET);
        }
        let path = route.path.clone();
        let serve = move |Extension(origin), request| {
            serve_page(route.path.clone(), route.handler, origin, request)
        };
        router = router.route(&path, on(methods, serve));
    }
    router
        .method_not_allowed_fallback(|| async { HttpProblem::wrong_method() })
        .fallback(|Extension(origin), request| {
            serve_page(String::new(), Handler::NotFound, origin, request)
        })
}

fn filter(method: &str) -> MethodFilter {
    let method: Method = method.parse().expect("the tables have valid methods");
    MethodFilter::try_from(method).expect("the tables have only standard methods")
}

async fn serve_api(
    endpoint: &'static Endpoint,
    origin: Origin,
    request: Request,
) -> Result<Response> {
    let path_params = Parameters::of_path(&endpoint.full_path(), origin.segments);
    api::handle(
        endpoint,
        origin.console,
        origin.channel,
        path_params,
        request,
    )
    .await
}

/// Handles a request from a browser. Errors are rendered as pages.
async fn serve_page(
    pattern: String,
    handler: Handler,
    origin: Origin,
    request: Request,
) -> Response {
    let (request, body) = request.into_parts();

    // These responses are the same for every caller.
    match handler {
        Handler::Asset(content_type, content) => {
            return ([(header::CONTENT_TYPE, content_type)], content).into_response();
        }
        Handler::Moved(target) => return Redirect::permanent(target).into_response(),
        // Only browsers get an HTML page for an unknown path.
        Handler::NotFound if !accepts(&request, "text/html") => {
            return path_not_found(&request.uri).into_response();
        }
        _ => {}
    }

    // The session is the only credential that pages accept.
    let session = match cookies::session_token(&request.headers) {
        Some(token) => origin.console.node.resume_session(&token).await,
        None => None,
    };
    let (login, authorization) = session
        .map(|session| (session.login, session.authorization))
        .unzip();

    let csrf_token = cookies::csrf_token(&request.headers);
    let needs_csrf_cookie = csrf_token.is_none();
    let mut context = RequestContext {
        console: origin.console,
        client: client(origin.channel, authorization),
        peer: origin.peer,
        path: request.uri.path().to_owned(),
        path_params: Parameters::of_path(&pattern, origin.segments),
        params: Parameters::parse(&[], request.uri.query()),
        csrf_token: csrf_token.unwrap_or_else(|| Uuid::new_v4().simple().to_string()),
        login,
        user: None,
        status: Default::default(),
        parked_denied: Arc::default(),
    };

    let mut response = match dispatch(&mut context, handler, &request, body).await {
        Ok(response) => response,
        Err(problem) if problem.status() == StatusCode::UNAUTHORIZED => {
            context.user = None;
            let back = request
                .uri
                .path_and_query()
                .map_or("/", |target| target.as_str());
            let is_secure = is_secure(context.console.options.has_tls, &request);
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

async fn dispatch(
    context: &mut RequestContext,
    handler: Handler,
    request: &Parts,
    body: Body,
) -> Result<Response> {
    // Only signing in and out needs no session.
    let is_posted = request.method == Method::POST;
    match handler {
        // The router also passes `HEAD`, which must not start or use up an attempt.
        Handler::SingleSignOn(respond) if request.method == Method::GET => {
            return Ok(respond(context, request).await);
        }
        Handler::SessionForm(respond) if is_posted => {
            receive_form(context, request, body, SIGN_IN_BYTES_MAX).await?;
            return respond(context, request).await;
        }
        _ => context.authenticate().await?,
    }
    if is_posted && !matches!(handler, Handler::NotFound) {
        receive_form(context, request, body, FORM_BYTES_MAX).await?;
    }

    match handler {
        Handler::Page(render) if accepts(request, "text/event-stream") => {
            pages::follow(context.clone(), render).await
        }
        Handler::Page(render) => {
            let _slot = context.console.budget.response_slot(&context.client).await;
            Ok(render(context).await?.respond(context))
        }
        Handler::Expensive(respond) => {
            let _slot = context.console.budget.response_slot(&context.client).await;
            respond(context).await
        }
        Handler::Waiting(respond) => respond(context).await,
        Handler::Action(name) => actions::handle(context, name, is_posted).await,
        Handler::SessionForm(_) => Ok(Redirect::to("/").into_response()),
        Handler::Asset(..) | Handler::Moved(_) | Handler::SingleSignOn(_) | Handler::NotFound => {
            Err(pages::not_found())
        }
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
    fn no_two_routes_conflict() {
        LazyLock::force(&API);
        LazyLock::force(&PAGES);
    }

    #[test]
    fn empty_segments_are_ignored_and_encoded_slashes_are_kept() {
        let uri = Uri::from_static("https://host/streams//a%2Fb/?text=//");
        let normalized = without_empty_segments(&uri).expect("a valid path");
        assert_eq!(normalized, "https://host/streams/a%2Fb?text=//");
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

//! The table of the console's routes. The endpoints of the API are in `api/openapi`.
//!
//! The router is built from these tables. So [`routes`] is complete, and the permission matrix test detects
//! every new page and action.

use axum::response::Response;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::request::Parts;

use self::Handler::{Action, Asset, Expensive, Moved, Page, SessionForm, SingleSignOn, Waiting};
use crate::api::openapi;
use crate::context::RequestContext;
use crate::pages::{
    self, RenderPage, accounts, catalog, connectors, correlation, erasures, event, groups,
    operations, overview, projections, providers, query, search, state, states, stream, streams,
};
use crate::problem::Result;
use crate::{actions, session, single_sign_on};

const STYLE_SHEET: &str = concat!(
    include_str!("../assets/editor/bundle.css"),
    include_str!("../assets/console.css")
);
const EDITOR: &str = include_str!("../assets/editor/bundle.js");
const SCRIPT: &str = include_str!("../assets/console.js");
const ICON: &str = include_str!("../assets/icon.svg");
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// `{name}` matches one segment, and `{*name}` matches all remaining segments.
    pub(crate) path: String,
    pub(crate) handler: Handler,
}

/// Serves a route. The variant determines whether it needs a session, and whether it holds a response slot.
/// The node checks all further permissions.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// A content type and a file. It needs no session.
    Asset(&'static str, &'static str),
    /// A permanent redirect. It needs no session.
    Moved(&'static str),
    /// A step of signing in through a provider. It needs no session.
    SingleSignOn(for<'a> fn(&'a RequestContext, &'a Parts) -> BoxFuture<'a, Response>),
    /// A form that needs no session. A `GET` leads to the sign-in, or to the overview.
    SessionForm(for<'a> fn(&'a RequestContext, &'a Parts) -> BoxFuture<'a, Result<Response>>),
    /// A page, which a browser can also follow. It holds a slot.
    Page(RenderPage),
    /// Another response that holds a slot.
    Expensive(fn(&RequestContext) -> BoxFuture<'_, Result<Response>>),
    /// A response that waits for `annals-sql` or for the browser, so it must not hold a slot.
    Waiting(fn(&RequestContext) -> BoxFuture<'_, Result<Response>>),
    /// The action with this name. A `GET` shows its form. It holds a slot.
    Action(&'static str),
    /// The path of no route.
    NotFound,
}

pub(crate) fn table() -> Vec<Route> {
    let mut routes = vec![
        get(
            "/console.css",
            Asset("text/css; charset=utf-8", STYLE_SHEET),
        ),
        get("/console.js", Asset(JAVASCRIPT, SCRIPT)),
        get("/editor.js", Asset(JAVASCRIPT, EDITOR)),
        get("/icon.svg", Asset("image/svg+xml", ICON)),
        // KurrentDB serves its console here.
        get("/web", Moved("/")),
        get("/web/{*rest}", Moved("/")),
        // Sessions.
        post(
            "/sign-in",
            SessionForm(|context, request| session::sign_in(context, request).boxed()),
        ),
        post(
            "/sign-out",
            SessionForm(|context, request| session::sign_out(context, request).map(Ok).boxed()),
        ),
        get(
            "/sign-in/{provider}",
            SingleSignOn(|context, request| single_sign_on::start(context, request).boxed()),
        ),
        get(
            "/sign-in/{provider}/callback",
            SingleSignOn(|context, request| single_sign_on::finish(context, request).boxed()),
        ),
        // Pages.
        get("/", Page(|context| overview::page(context).boxed())),
        get("/streams", Page(|context| streams::page(context).boxed())),
        get(
            "/streams/{name}",
            Page(|context| stream::page(context).boxed()),
        ),
        get(
            "/streams/{name}/{revision}",
            Page(|context| event::at_revision(context).boxed()),
        ),
        get("/events", Page(|context| search::page(context).boxed())),
        get("/events/{id}", Page(|context| event::page(context).boxed())),
        get(
            "/correlations/{id}",
            Page(|context| correlation::page(context).boxed()),
        ),
        get("/catalog", Page(|context| catalog::page(context).boxed())),
        get("/groups", Page(|context| groups::list(context).boxed())),
        get(
            "/groups/{source}/{name}",
            Page(|context| groups::page(context).boxed()),
        ),
        get(
            "/projections",
            Page(|context| projections::list(context).boxed()),
        ),
        get(
            "/projections/{name}",
            Page(|context| projections::page(context).boxed()),
        ),
        get(
            "/projections/{name}/state",
            Page(|context| state::page(context).boxed()),
        ),
        get(
            "/projections/{name}/states",
            Page(|context| states::page(context).boxed()),
        ),
        get(
            "/connectors",
            Page(|context| connectors::list(context).boxed()),
        ),
        get(
            "/connectors/{name}",
            Page(|context| connectors::page(context).boxed()),
        ),
        get("/erasures", Page(|context| erasures::list(context).boxed())),
        get(
            "/erasures/{id}",
            Page(|context| erasures::page(context).boxed()),
        ),
        get("/holds", Page(|context| erasures::holds(context).boxed())),
        get("/users", Page(|context| accounts::users(context).boxed())),
        get(
            "/users/{login}/keys",
            Page(|context| accounts::keys(context).boxed()),
        ),
        get(
            "/providers",
            Page(|context| providers::page(context).boxed()),
        ),
        get("/audit", Page(|context| accounts::audit(context).boxed())),
        get(
            "/operations",
            Page(|context| operations::page(context, "").boxed()),
        ),
        get(
            "/operations/log",
            Page(|context| operations::page(context, "log").boxed()),
        ),
        get(
            "/operations/configuration",
            Page(|context| operations::page(context, "configuration").boxed()),
        ),
        get(
            "/operations/limits",
            Page(|context| operations::page(context, "limits").boxed()),
        ),
        get(
            "/explain/{code}",
            Page(|context| pages::explanation(context).boxed()),
        ),
        get(
            "/search",
            Expensive(|context| streams::search(context).boxed()),
        ),
        get(
            "/sql",
            Waiting(|context| query::page(context).map(Ok).boxed()),
        ),
        post(
            "/sql",
            Waiting(|context| query::run(context).map(Ok).boxed()),
        ),
        // Downloads.
        get(
            "/events/{id}/{part}",
            Expensive(|context| event::download(context).boxed()),
        ),
        get(
            "/correlations/{id}/flow.svg",
            Expensive(|context| correlation::export(context).boxed()),
        ),
        get(
            "/events.csv",
            Waiting(|context| search::csv(context).boxed()),
        ),
        get(
            "/streams/{name}/events.csv",
            Waiting(|context| stream::csv(context).boxed()),
        ),
        get(
            "/projections/{name}/states.csv",
            Waiting(|context| states::csv(context).boxed()),
        ),
    ];
    for name in actions::NAMES {
        routes.push(post(&format!("/actions/{name}"), Action(name)));
    }
    routes
}

fn get(path: &str, handler: Handler) -> Route {
    Route {
        method: "GET",
        path: path.to_owned(),
        handler,
    }
}

fn post(path: &str, handler: Handler) -> Route {
    Route {
        method: "POST",
        ..get(path, handler)
    }
}

/// Returns the method and the path pattern of every route of the console and of the HTTP API.
pub fn routes() -> Vec<(&'static str, String)> {
    let pages = table().into_iter().map(|route| (route.method, route.path));
    let endpoints = openapi::endpoints().map(|endpoint| (endpoint.method(), endpoint.full_path()));
    let description = ("GET", "/openapi.json".to_owned());
    pages.chain(endpoints).chain([description]).collect()
}

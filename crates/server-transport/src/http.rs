//! HTTP endpoints, and the routing of all requests.
//!
//! Calls to the service for streams bypass the router ([`App`]). They are most of the load, and
//! each layer of a router costs allocations and copies: for an append of one event about 5 % of the
//! node's work. Everything else goes through the router.
//!
//! JSON has the shape that the protocol's clients, container health checks and scripts expect.
//! For an unknown path, a gRPC call gets UNIMPLEMENTED, and any other request goes to the console
//! (`annals_server::web`).

pub mod held_responses;
pub(crate) mod host_check;
pub(crate) mod problem;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use annals_log::Failure;
use annals_quota::Key;
use annals_server_common::authentication::CredentialsEnded;
use annals_server_common::authentication::{AuthenticatedCaller, acts_as_node, forwarded_address};
use annals_server_common::grpc::{StreamsFuture, StreamsService, requests};
use annals_server_common::identity::ClientIdentity;
use annals_server_common::inbound_budget::{DecodedMessage, MessageSender, Receiving};
use annals_server_common::limits::RemotePeer;
use annals_server_common::site::{Site, ViaConsole};
use annals_server_config::{address, version};
use annals_server_monitoring::members::{self, GossipMember};
use annals_server_monitoring::statistics::statistics;
use annals_server_monitoring::tasks::Tasks;
use annals_server_monitoring::time::rfc3339;
use axum::Json;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::middleware;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tonic::metadata::MetadataMap;
use tonic::service::RoutesBuilder;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;
use tower_http::cors::{Any, CorsLayer};

use self::held_responses::ResponseKind;
use self::host_check::HostCheck;
use self::problem::problem;
use crate::admission::{self, AppendMethod};
use crate::calls::{self, Call};
use crate::context::Context;
use crate::open_calls::Lifetime;
use crate::tls;

type Shared = State<Arc<Context>>;

/// The service for all requests to this node.
#[derive(Clone)]
pub struct App {
    streams: StreamsService,
    context: Arc<Context>,
    router: Router,
    host_check: Arc<HostCheck>,
    site: Option<Site>,
}

impl App {
    /// Creates the service from the routes of the APIs, and the streams service that bypasses them.
    pub fn new(
        context: &Arc<Context>,
        apis: RoutesBuilder,
        streams: StreamsService,
        site: Option<Site>,
    ) -> Self {
        let host_check = Arc::new(HostCheck::new(&context.config));
        App {
            router: router(context, apis),
            context: context.clone(),
            streams,
            host_check,
            site,
        }
    }

    /// Returns the service for one connection, with the authenticated identity of its peer, if any.
    pub(crate) fn to(&self, peer: RemotePeer, identity: Option<ClientIdentity>) -> Connected {
        Connected {
            app: self.clone(),
            peer,
            identity,
            via_console: None,
        }
    }

    /// Returns an in-memory connection whose calls are attributed to `peer`. They do not carry the
    /// peer's certificate, because a browser also presents it in cross-site requests.
    fn in_memory(self, peer: RemotePeer, caller: AuthenticatedCaller) -> Channel {
        const BUFFER_BYTES: u32 = 256 * 1024;
        // The listener has already limited the headers. They count for more in HTTP/2 than in HTTP/1,
        // and the console adds its own.
        let header_bytes_max = self.context.config.header_list_bytes_max.saturating_mul(2);
        let connect = tower::service_fn(move |_| {
            let (near, far) = tokio::io::duplex(BUFFER_BYTES as usize);
            let mut protocol = hyper::server::conn::http2::Builder::new(Tasks);
            protocol.max_header_list_size(header_bytes_max);
            let service = Connected {
                via_console: Some(caller.clone()),
                ..self.to(peer.clone(), None)
            };
            tokio::spawn(protocol.serve_connection(TokioIo::new(far), service));
            std::future::ready(Ok::<_, Infallible>(TokioIo::new(near)))
        });
        let endpoint =
            Endpoint::from_static("http://node").initial_stream_window_size(BUFFER_BYTES);
        endpoint
            .max_frame_size(BUFFER_BYTES)
            .connect_with_connector_lazy(connect)
    }
}

/// The service for all requests of one connection.
pub(crate) struct Connected {
    app: App,
    peer: RemotePeer,
    /// The authenticated identity of the peer, if any.
    identity: Option<ClientIdentity>,
    /// For a connection in memory, the caller of the request that it serves. That request has
    /// passed the host check, and its response is the one that a client reads.
    via_console: Option<AuthenticatedCaller>,
}

impl hyper::service::Service<Request<Incoming>> for Connected {
    type Response = Response;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn call(&self, request: Request<Incoming>) -> ResponseFuture {
        let App {
            streams,
            context,
            router,
            host_check,
            site,
        } = &self.app;
        let client = forwarded_address(self.identity.as_ref(), request.headers());
        let peer = match client {
            Some(address) => self.peer.begin_for(address, &context.callers),
            None => self.peer.begin(),
        };
        let (mut parts, body) = request.into_parts();
        let is_grpc = calls::is_grpc(&parts.headers);
        let path = parts.uri.path();
        if path.starts_with(calls::BETWEEN_NODES) {
            peer.note_node_request();
        }

        // Apply the rate limit and the host check to every protocol and path.
        if !peer.quota().may_call() {
            // One client must not slow down a connection that others share.
            if client.is_none() {
                peer.reject(context.config.calls_per_second_max);
            }
            return ResponseFuture::ready(calls::too_many(context, is_grpc.then_some(path)));
        }
        if self.via_console.is_none()
            && let Err(reason) = host_check.check(&parts, is_grpc)
        {
            return ResponseFuture::ready(calls::foreign(
                context,
                is_grpc.then_some(path),
                &reason.to_string(),
            ));
        }

        // HTTP/1.1 would not report that the client of an open call has left.
        if is_grpc && parts.version != Version::HTTP_2 {
            return ResponseFuture::ready(calls::needs_http2(context, path));
        }

        let until = calls::response_deadline(&context.config, path, &parts.headers);

        let append_method = AppendMethod::of(path);
        let kind = if self.via_console.is_none() {
            ResponseKind::of(path, is_grpc)
        } else {
            None
        };
        let limits = kind.map(|kind| ResponseLimits {
            context: context.clone(),
            kind,
            caller: AuthenticatedCaller::default(),
        });

        // Handlers find the origin of the request in its extensions.
        parts.extensions.insert(peer.clone());
        if let Some(identity) = &self.identity {
            parts.extensions.insert(identity.clone());
        }
        if let Some(caller) = &self.via_console {
            parts.extensions.insert(ViaConsole);
            parts.extensions.insert(caller.clone());
        }
        if let Some(limits) = &limits {
            parts.extensions.insert(limits.caller.clone());
        }
        if !is_grpc && site.is_some() {
            parts.extensions.insert(self.app.clone());
        }

        // A response that stays open ends with the credentials of its caller.
        let lifetime = if append_method.is_none() {
            let path = parts.uri.path();
            context
                .open_calls
                .lifetime(path, is_grpc, &mut parts.extensions)
        } else {
            None
        };

        // An overloaded node rejects an append before it spends anything on its body.
        if let Some(method) = append_method
            && is_grpc
            && let Err(rejected) = admission::admit(context, &mut parts)
        {
            let response = admission::reject(context, method, parts, body, rejected);
            return ResponseFuture::unhandled(response, until);
        }

        // Calls to the streams service bypass the router, whose layer would observe them.
        let path = parts.uri.path();
        let call = if is_grpc && path.starts_with(STREAMS) {
            let call = Call::begin(context, path, &parts.headers);
            Some(
                call.over(peer)
                    .until(parts.extensions.get::<CredentialsEnded>()),
            )
        } else {
            None
        };

        // Charge gRPC messages to the inbound memory budget as they arrive.
        let (body, decoded) = if is_grpc {
            Receiving::counted(
                &context.pools,
                &parts,
                body,
                sender_of(context, &parts),
                context.config.request_timeout_max(),
            )
        } else {
            (Receiving::uncounted(body, parts.version), None)
        };
        let body = if is_grpc && calls::streams_requests(parts.uri.path()) {
            requests::divert(&mut parts.extensions, body);
            Body::empty()
        } else {
            Body::new(body)
        };
        let request = Request::from_parts(parts, body);
        let pending = match call {
            Some(call) => PendingResponse::Called(streams(request), Some(call)),
            None => PendingResponse::Routed(router.clone().oneshot(request).boxed(), is_grpc),
        };
        ResponseFuture {
            pending,
            until,
            timeout: None,
            limits,
            lifetime,
            decoded,
        }
    }
}

/// Returns the credentials by which the large messages of a call are charged to an account. None
/// without accounts, and for calls between nodes.
pub(crate) fn sender_of(
    context: &Arc<Context>,
    request: &http::request::Parts,
) -> Option<MessageSender> {
    if !context.log.requires_authentication()
        || request.uri.path().starts_with(calls::BETWEEN_NODES)
    {
        return None;
    }
    let authorization = request.headers.get(header::AUTHORIZATION).cloned();
    let is_node = acts_as_node(
        |name| request.headers.contains_key(name),
        &request.extensions,
    );
    let certified_user = match request.extensions.get() {
        Some(ClientIdentity::User(name)) => Some(name.clone()),
        Some(ClientIdentity::Node { .. }) if is_node => Some(annals_access::NODE_LOGIN.into()),
        Some(ClientIdentity::Node { .. }) | None => None,
    };
    Some(MessageSender {
        keys: context.common.clone(),
        authorization,
        certified_user,
        address: RemotePeer::of(&request.extensions).map(|peer| peer.address().ip()),
    })
}

/// The path prefix of the streams service.
const STREAMS: &str = "/event_store.client.streams.Streams/";

/// A future that resolves to the response. The request is abandoned if the response does not start
/// in time.
pub(crate) struct ResponseFuture {
    pending: PendingResponse,
    until: Option<tokio::time::Instant>,
    /// The timeout. It is created only if the response is not ready on the first poll, which is
    /// rare.
    timeout: Option<Pin<Box<tokio::time::Sleep>>>,
    limits: Option<ResponseLimits>,
    lifetime: Option<Lifetime>,
    /// Keeps the request's message charged.
    decoded: Option<DecodedMessage>,
}

/// The arguments of [`held_responses::HeldResponses::limit`] for a response that is not there yet.
struct ResponseLimits {
    context: Arc<Context>,
    kind: ResponseKind,
    caller: AuthenticatedCaller,
}

enum PendingResponse {
    Called(StreamsFuture, Option<Call>),
    Routed(BoxFuture<'static, Result<Response, Infallible>>, bool),
    Made(Option<Response>),
}

impl ResponseFuture {
    fn ready(response: Response) -> Self {
        ResponseFuture {
            pending: PendingResponse::Made(Some(response)),
            until: None,
            timeout: None,
            limits: None,
            lifetime: None,
            decoded: None,
        }
    }

    /// Responds to a gRPC call that no handler sees.
    fn unhandled(
        response: impl Future<Output = Response> + Send + 'static,
        until: Option<tokio::time::Instant>,
    ) -> Self {
        ResponseFuture {
            pending: PendingResponse::Routed(response.map(Ok).boxed(), true),
            until,
            timeout: None,
            limits: None,
            lifetime: None,
            decoded: None,
        }
    }
}

impl Future for ResponseFuture {
    type Output = Result<Response, Infallible>;

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let ResponseFuture {
            pending,
            until,
            timeout,
            limits,
            lifetime,
            decoded,
        } = self.get_mut();
        if let Poll::Ready(Ok(response)) = pending.poll(cx) {
            let response = match decoded.take() {
                Some(decoded) => decoded.hold_during(response),
                None => response,
            };
            let response = match limits.take() {
                Some(ResponseLimits {
                    context,
                    kind,
                    caller,
                }) => context.held_responses.limit(response, kind, &caller),
                None => response,
            };
            return Poll::Ready(Ok(match lifetime.take() {
                Some(lifetime) => lifetime.limit(response),
                None => response,
            }));
        }
        let Some(until) = *until else {
            return Poll::Pending;
        };
        let timeout = timeout.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));
        ready!(timeout.as_mut().poll(cx));
        Poll::Ready(Ok(pending.time_out()))
    }
}

const ONCE: &str = "not polled after completion";

impl PendingResponse {
    fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<Response, Infallible>> {
        match self {
            PendingResponse::Made(response) => Poll::Ready(Ok(response.take().expect(ONCE))),
            PendingResponse::Routed(pending, _) => pending.as_mut().poll(cx),
            PendingResponse::Called(pending, call) => {
                if let Some(call) = call {
                    call.enter();
                }
                let response = ready!(pending.poll_unpin(cx))?;
                Poll::Ready(Ok(call.take().expect(ONCE).answered(response)))
            }
        }
    }

    fn time_out(&mut self) -> Response {
        match self {
            PendingResponse::Called(_, call) => call.take().expect(ONCE).answered(calls::late()),
            // The router's layer counts the call, as cancelled.
            PendingResponse::Routed(_, true) => calls::late(),
            PendingResponse::Routed(_, false) | PendingResponse::Made(_) => {
                problem(StatusCode::SERVICE_UNAVAILABLE, "the request timed out")
            }
        }
    }
}

/// Returns the paths of the node's own HTTP routes. The test of the permission matrix needs a row for
/// each.
pub fn node_paths() -> Vec<&'static str> {
    node_routes().into_iter().map(|(path, _)| path).collect()
}

fn node_routes() -> Vec<(&'static str, axum::routing::MethodRouter<Arc<Context>>)> {
    vec![
        ("/", get(root)),
        ("/info", get(info)),
        ("/ping", get(ping)),
        ("/gossip", get(gossip)),
        ("/health/live", get(health_live)),
        ("/livez", get(livez)),
        ("/readyz", get(readyz)),
        ("/readyz/{check}", get(readyz_check)),
        ("/metrics", get(metrics)),
        ("/stats", get(stats)),
        ("/stats/replication", get(empty_list)),
        ("/stats/tcp", get(empty_list)),
        ("/stats/{*path}", get(stats_part)),
    ]
}

fn router(context: &Arc<Context>, mut apis: RoutesBuilder) -> Router {
    let guard = tls::guard::nodes_only(&context.config);
    context.node.services().add_to(&mut apis, guard);

    // Web pages of any origin may read these two, if the browser can reach the port.
    let cors = CorsLayer::new()
        .allow_origin(Any)
        .allow_methods([Method::GET, Method::OPTIONS])
        .allow_headers(Any);
    let mut pages = Router::new();
    for (path, handler) in node_routes() {
        let allows_any_origin = ["/info", "/ping"].contains(&path);
        pages = pages.route(
            path,
            if allows_any_origin {
                handler.layer(cors.clone())
            } else {
                handler
            },
        );
    }
    let pages = pages.with_state(context.clone());
    pages
        .merge(apis.routes().into_axum_router())
        .fallback(unknown)
        .method_not_allowed_fallback(wrong_method)
        .layer(middleware::from_fn_with_state(
            context.clone(),
            calls::observe,
        ))
}

async fn unknown(mut request: Request) -> Response {
    if calls::is_grpc(request.headers()) {
        return calls::unimplemented(request.uri().path());
    }
    // KurrentDB's samples create projections here. The console has pages with the same prefix.
    if request.method() == Method::POST && request.uri().path() == "/projections/continuous" {
        return problem(
            StatusCode::NOT_FOUND,
            "projections cannot be managed over HTTP: use `annals projection create NAME --file FILE`, \
             or the gRPC methods of an official client",
        );
    }
    let needs_watch = annals_server_common::site::needs_hang_up_watch(&request);
    let extensions = request.extensions_mut();
    if let Some((app, peer)) = extensions
        .remove::<App>()
        .zip(extensions.remove::<RemotePeer>())
        && let Some(site) = app.site.clone()
    {
        let caller = extensions
            .remove::<AuthenticatedCaller>()
            .unwrap_or_default();
        let _watch = if needs_watch {
            Some(peer.watch_for_hang_up())
        } else {
            None
        };
        return site(request, peer.address(), app.in_memory(peer, caller)).await;
    }
    problem(
        StatusCode::NOT_FOUND,
        &format!("path not found: {}", request.uri().path()),
    )
}

async fn wrong_method(request: Request) -> Response {
    if calls::is_grpc(request.headers()) {
        calls::unimplemented(request.uri().path())
    } else {
        problem(
            StatusCode::METHOD_NOT_ALLOWED,
            &format!("method {} is not allowed for this path", request.method()),
        )
    }
}

/// Browsers get the console, others a few lines of text.
async fn root(State(context): Shared, request: Request) -> Response {
    let is_browser = ["text/html", "text/event-stream"]
        .iter()
        .any(|kind| accepts(request.headers(), kind));
    if is_browser && context.config.console_enabled {
        return unknown(request).await;
    }
    let url = context.config.url();
    format!(
        "Annals {}: a replicated event log.\n\n\
         Connect with a KurrentDB client:  {url}\n\
         Or with the command line:         annals stream ls --server '{url}'\n\n\
         /info  /gossip  /readyz  /livez  /metrics  /stats  /openapi.json\n",
        version::VERSION
    )
    .into_response()
}

async fn ping() -> Json<Value> {
    Json(json!({ "text": "Ping request successfully handled" }))
}

async fn info(State(context): Shared) -> Json<Value> {
    let state = members::own_state(&context.monitoring)
        .as_str_name()
        .to_lowercase();
    Json(json!({
        "dbVersion": version::PROTOCOL,
        "esVersion": version::PROTOCOL,
        "annalsVersion": version::VERSION,
        "commit": version::COMMIT,
        "state": state,
        "features": { "projections": true, "userManagement": true, "atomPub": false },
        "authentication": { "type": if context.log.requires_authentication() { "basic" } else { "insecure" }, "properties": {} },
    }))
}

async fn gossip(State(context): Shared) -> Json<Value> {
    let (ip, port) = address::split(&context.config.own_address());
    let status = context.node.status();
    let position = context.log.store().tail().get();
    let to_json = |member: GossipMember| {
        json!({
            "instanceId": member.instance,
            "timeStamp": rfc3339(member.seen.into()),
            "state": member.state.as_str_name(),
            "isAlive": member.alive,
            "internalTcpIp": member.host,
            "internalTcpPort": 0,
            "internalSecureTcpPort": 0,
            "externalTcpIp": member.host,
            "externalTcpPort": 0,
            "externalSecureTcpPort": 0,
            "internalHttpEndPointIp": member.host,
            "internalHttpEndPointPort": member.port,
            "httpEndPointIp": member.host,
            "httpEndPointPort": member.port,
            // These are known only for this node. Clients expect some numbers for the others, so
            // they get the same.
            "lastCommitPosition": position,
            "writerCheckpoint": position,
            "chaserCheckpoint": position,
            "epochPosition": 0,
            "epochNumber": status.term,
            "epochId": uuid::Uuid::nil(),
            "nodePriority": if member.own { context.node.priority() } else { 0 },
            "isReadOnlyReplica": member.state.as_str_name() == "ReadOnlyReplica",
            "esVersion": version::PROTOCOL,
        })
    };
    let members: Vec<_> = members::gossip(&context.monitoring)
        .into_iter()
        .map(to_json)
        .collect();
    Json(json!({ "members": members, "serverIp": ip, "serverPort": port }))
}

#[derive(Deserialize)]
struct LiveQuery {
    #[serde(rename = "liveCode")]
    live_code: Option<u16>,
}

/// The path that existing container health checks use. Despite its name, it reports readiness.
async fn health_live(State(context): Shared, Query(query): Query<LiveQuery>) -> StatusCode {
    if context.health.is_ready(&context.node.status()) {
        query
            .live_code
            .and_then(|code| StatusCode::from_u16(code).ok())
            .unwrap_or(StatusCode::NO_CONTENT)
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

async fn livez(State(context): Shared) -> (StatusCode, &'static str) {
    if context.health.is_live() {
        (StatusCode::OK, "ok\n")
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the process is not making progress\n",
        )
    }
}

#[derive(Deserialize)]
struct ReadyQuery {
    exclude: Option<String>,
}

async fn readyz(
    State(context): Shared,
    Query(query): Query<ReadyQuery>,
    headers: HeaderMap,
) -> Response {
    let checks = context.health.checks(&context.node.status());
    let excluded = |name: &str| {
        query
            .exclude
            .as_deref()
            .is_some_and(|list| list.split(',').any(|each| each == name))
    };
    let failed = checks
        .iter()
        .any(|check| check.counts && check.failure.is_some() && !excluded(check.name));
    let status = if failed {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        StatusCode::OK
    };
    if accepts(&headers, "application/json") {
        let checks: Map<String, Value> = checks
            .into_iter()
            .map(|check| {
                (
                    check.name.to_owned(),
                    check.failure.map_or(json!("ok"), Value::String),
                )
            })
            .collect();
        return (status, Json(json!({ "ready": !failed, "checks": checks }))).into_response();
    }
    let mut text = String::new();
    for check in &checks {
        match &check.failure {
            _ if excluded(check.name) => text.push_str(&format!("[ ]{} excluded\n", check.name)),
            None => text.push_str(&format!("[+]{} ok\n", check.name)),
            Some(failure) if !check.counts => {
                text.push_str(&format!("[!]{} {failure}\n", check.name))
            }
            Some(failure) => text.push_str(&format!("[-]{} failed: {failure}\n", check.name)),
        }
    }
    text.push_str(if failed { "not ready\n" } else { "ready\n" });
    (status, text).into_response()
}

async fn readyz_check(State(context): Shared, Path(name): Path<String>) -> Response {
    let checks = context.health.checks(&context.node.status());
    match checks
        .into_iter()
        .find(|check| check.name == name)
        .map(|check| check.failure)
    {
        None => problem(
            StatusCode::NOT_FOUND,
            &format!("readiness check not found: {name}"),
        ),
        Some(None) => (StatusCode::OK, "ok\n").into_response(),
        Some(Some(failure)) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{failure}\n")).into_response()
        }
    }
}

fn accepts(headers: &HeaderMap, kind: &str) -> bool {
    headers
        .get(header::ACCEPT)
        .and_then(|accept| accept.to_str().ok())
        .is_some_and(|accept| accept.contains(kind))
}

async fn metrics(State(context): Shared, extensions: Extensions, headers: HeaderMap) -> Response {
    let caller = match context
        .caller_of(&MetadataMap::from_headers(headers), &extensions)
        .await
    {
        Ok(caller) => Some(caller),
        Err(Failure::Unauthenticated) => return unauthorized(),
        // The metrics of a node that is starting or overloaded are needed most.
        Err(_) => None,
    };

    // Each scrape takes a thread, and resets gauges that another one reads. Anybody may scrape, so
    // addresses take turns.
    let peer = RemotePeer::of(&extensions);
    let key = peer.map_or(Key::Exempt, |peer| Key::address(peer.address().ip()));
    let permit = context.pools.scrapes.take(&key, 1).await;
    let scrape = move || {
        let text = context.metrics.scrape(&context.monitoring, caller.as_ref());
        drop(permit);
        text
    };
    match tokio::task::spawn_blocking(scrape).await {
        Ok(text) => {
            let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
            ([(header::CONTENT_TYPE, kind)], text).into_response()
        }
        // Only while the runtime shuts down.
        Err(_) => problem(StatusCode::SERVICE_UNAVAILABLE, "this node is stopping"),
    }
}

async fn empty_list() -> Json<Value> {
    Json(json!([]))
}

#[derive(Deserialize)]
struct StatsQuery {
    group: Option<bool>,
}

/// Rejects callers without an account, unless authentication is off.
async fn require_account(
    context: &Context,
    headers: HeaderMap,
    extensions: &Extensions,
) -> Result<(), Response> {
    let caller = context
        .caller_of(&MetadataMap::from_headers(headers), extensions)
        .await;
    match caller.and_then(|caller| context.log.permit_known(&caller, "node:statistics")) {
        Ok(()) => Ok(()),
        Err(Failure::AccessDenied { .. } | Failure::Unauthenticated) => Err(unauthorized()),
        Err(failure) => Err(problem(StatusCode::SERVICE_UNAVAILABLE, &failure.message())),
    }
}

fn unauthorized() -> Response {
    let mut response = problem(
        StatusCode::UNAUTHORIZED,
        "authentication required: provide a user name and password",
    );
    let basic = HeaderValue::from_static("Basic realm=\"annals\"");
    response
        .headers_mut()
        .insert(header::WWW_AUTHENTICATE, basic);
    response
}

async fn stats(
    State(context): Shared,
    Query(query): Query<StatsQuery>,
    extensions: Extensions,
    headers: HeaderMap,
) -> Response {
    if let Err(rejection) = require_account(&context, headers, &extensions).await {
        return rejection;
    }
    let flat = statistics(&context.monitoring);
    Json(if query.group.unwrap_or(true) {
        nested(&flat)
    } else {
        Value::Object(flat)
    })
    .into_response()
}

async fn stats_part(
    State(context): Shared,
    Path(path): Path<String>,
    extensions: Extensions,
    headers: HeaderMap,
) -> Response {
    if let Err(rejection) = require_account(&context, headers, &extensions).await {
        return rejection;
    }
    let pointer = format!("/{}", path.trim_matches('/'));
    match nested(&statistics(&context.monitoring)).pointer(&pointer) {
        Some(part) => Json(part).into_response(),
        None => problem(
            StatusCode::NOT_FOUND,
            &format!("statistics not found: {path}"),
        ),
    }
}

/// Nests flat names into objects, split at `-`.
fn nested(flat: &Map<String, Value>) -> Value {
    let mut root = Map::new();
    for (name, value) in flat {
        let mut object = &mut root;
        let mut parts = name.split('-').peekable();
        while let Some(part) = parts.next() {
            if parts.peek().is_none() {
                object.insert(part.to_owned(), value.clone());
                break;
            }
            let inner = object
                .entry(part.to_owned())
                .or_insert_with(|| Value::Object(Map::new()));
            let Value::Object(inner) = inner else { break };
            object = inner;
        }
    }
    Value::Object(root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flat_statistics_nest_at_each_hyphen() {
        let mut flat = Map::new();
        flat.insert("a-b-c".to_owned(), json!(1));
        flat.insert("a-b-d".to_owned(), json!(2));
        flat.insert("e".to_owned(), json!(3));
        assert_eq!(
            nested(&flat),
            json!({ "a": { "b": { "c": 1, "d": 2 } }, "e": 3 })
        );
    }
}

//! Common handling of all gRPC calls: metrics and optional tracing. Non-gRPC requests to gRPC paths
//! are rejected.
//!
//! The status of a call travels in its trailers, after the body. So the body is wrapped. A call
//! whose body is dropped before its trailers counts as cancelled.
//!
//! [`observe`] does this for requests that go through the router, [`Call`] for those that do not
//! ([`crate::http::App`]).

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context as TaskContext, Poll};
use std::time::{Duration, Instant};

use annals_access::operations::Operation;
use annals_log::Failure;
use annals_server_common::authentication::CredentialsEnded;
use annals_server_common::deadline;
use annals_server_common::limits::RemotePeer;
use annals_server_common::status::ToStatus as _;
use annals_server_config::Config;
use annals_server_monitoring::metrics::{Counted, Metrics};
use annals_server_monitoring::tasks;
use annals_server_monitoring::telemetry::spans;
use axum::BoxError;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use hyper::body::{Frame, SizeHint};
use prost::Message as _;
use tonic::{Code, Status};

use crate::context::Context;
use crate::http::problem::problem;

const CONTENT_TYPE: &str = "application/grpc";
const STATUS: &str = "grpc-status";

/// The path prefix of calls between nodes.
pub(crate) const BETWEEN_NODES: &str = "/annals.internal.";

/// The time after its deadline in which a handler can still return its own error.
const GRACE: Duration = Duration::from_millis(250);

/// Returns true if this is a gRPC call, by its content type.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|value| {
            // `application/grpc+proto` and parameters are gRPC, `application/grpc-web` is not.
            value
                .strip_prefix(CONTENT_TYPE)
                .is_some_and(|rest| matches!(rest.bytes().next(), None | Some(b'+' | b';')))
        })
}

/// Counts a call, and passes its [`Operation`] to the handler. Rejects RPCs that are not declared, and
/// requests to gRPC paths that are not gRPC calls.
pub(crate) async fn observe(
    State(context): State<Arc<Context>>,
    mut request: Request,
    next: Next,
) -> Response {
    if !is_grpc(request.headers()) {
        if !is_grpc_path(request.uri().path()) {
            return next.run(request).await;
        }
        return not_a_call(request.method());
    }
    let mut call = Call::begin(&context, request.uri().path(), request.headers())
        .until(request.extensions().get());
    call.enter();
    if let Some(peer) = RemotePeer::of(request.extensions()) {
        call = call.over(peer.clone());
    }
    let path = request.uri().path();
    if let Some(operation) = Operation::of(path) {
        request.extensions_mut().insert(operation);
    } else if is_grpc_path(path) && !path.starts_with(BETWEEN_NODES) {
        let denied = Status::permission_denied("this method has no declared permission");
        return call.answered(status_alone(denied));
    }
    call.answered(next.run(request).await)
}

fn not_a_call(method: &Method) -> Response {
    if method == Method::POST {
        problem(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "this path is a gRPC method: the content type must be application/grpc",
        )
    } else {
        let mut response = problem(
            StatusCode::METHOD_NOT_ALLOWED,
            "this path is a gRPC method: call it with a gRPC client",
        );
        response
            .headers_mut()
            .insert(header::ALLOW, header::HeaderValue::from_static("POST"));
        response
    }
}

/// Returns the response to a call of an unknown method.
pub(crate) fn unimplemented(path: &str) -> Response {
    status_alone(Status::unimplemented(format!(
        "this server has no method {}",
        shortened(path)
    )))
}

/// Returns the time at which a request is abandoned if its response has not started. `None` for
/// calls between nodes, which have their own timeouts.
pub(crate) fn response_deadline(
    config: &Config,
    path: &str,
    headers: &HeaderMap,
) -> Option<tokio::time::Instant> {
    if path.starts_with(BETWEEN_NODES) {
        return None;
    }
    // This is later than a handler's own timeout, because the handler's error is more specific.
    let longest = config.request_timeout_max() + config.write_timeout() + GRACE;
    let timeout = match callers_timeout(headers) {
        Some(requested) => requested.saturating_add(GRACE).min(longest),
        None => longest,
    };
    Some(tokio::time::Instant::now() + timeout)
}

/// Returns the time that the caller waits for the response, if it has set a deadline.
pub(crate) fn callers_timeout(headers: &HeaderMap) -> Option<Duration> {
    headers
        .get("grpc-timeout")
        .and_then(|value| value.to_str().ok())
        .and_then(deadline::timeout)
}

/// Returns the response to an abandoned call, whose outcome is unknown.
pub(crate) fn late() -> Response {
    status_alone(Status::deadline_exceeded(
        "the call did not complete before its deadline",
    ))
}

/// Returns the response to a caller that exceeds the rate limit: a gRPC status if there is a path,
/// otherwise JSON.
pub(crate) fn too_many(context: &Context, path: Option<&str>) -> Response {
    let failure = Failure::TooManyCalls {
        per_second: context.config.calls_per_second_max,
    };
    match path {
        Some(path) => rejected(context, path, failure.v1()),
        None => problem(StatusCode::TOO_MANY_REQUESTS, &failure.message()),
    }
}

/// Returns the response to a request that failed the host check: a gRPC status if there is a path,
/// else JSON.
pub(crate) fn foreign(context: &Context, path: Option<&str>, reason: &str) -> Response {
    match path {
        Some(path) => rejected(context, path, Status::permission_denied(reason)),
        None => problem(StatusCode::FORBIDDEN, reason),
    }
}

/// Returns the response to a call over HTTP/1.1.
pub(crate) fn needs_http2(context: &Context, path: &str) -> Response {
    let reason = "gRPC requires HTTP/2, also between a proxy and this server";
    rejected(context, path, Status::unimplemented(reason))
}

/// Returns the response to a call that no handler sees. It is counted but not traced, so that a
/// flood of calls cannot flood the traces too.
pub(crate) fn rejected(context: &Context, path: &str, status: Status) -> Response {
    Call::counted(&context.metrics, path).answered(status_alone(status))
}

fn status_alone(status: Status) -> Response {
    let (parts, ()) = status.into_http::<()>().into_parts();
    (parts, Body::empty()).into_response()
}

/// Returns true if the path is that of one of our methods: `/package.Service/Method`.
fn is_grpc_path(path: &str) -> bool {
    methods().contains_key(path)
}

/// Truncates a client's string to 128 characters, for use in a response.
fn shortened(text: &str) -> &str {
    match text.char_indices().nth(128) {
        Some((end, _)) => &text[..end],
        None => text,
    }
}

/// Returns the service and method of a path, or `unknown` if it is not one of ours: clients must
/// not be able to choose label values.
fn known(path: &str) -> (&'static str, &'static str) {
    methods()
        .get(path)
        .map_or(("unknown", "unknown"), |method| {
            (method.service.as_str(), method.name.as_str())
        })
}

/// Returns true if the path is that of a method that responds with a stream of messages.
pub(crate) fn streams_responses(path: &str) -> bool {
    methods()
        .get(path)
        .is_some_and(|method| method.streams_responses)
}

/// Returns true if the path is that of a method to which clients send a stream of messages.
pub(crate) fn streams_requests(path: &str) -> bool {
    let method = methods().get(path);
    method.is_some_and(|method| method.streams_requests) && !path.starts_with(BETWEEN_NODES)
}

/// A method of our contracts.
struct GrpcMethod {
    service: String,
    name: String,
    streams_requests: bool,
    streams_responses: bool,
}

/// Returns every method of our contracts, by its path.
fn methods() -> &'static HashMap<String, GrpcMethod> {
    static METHODS: OnceLock<HashMap<String, GrpcMethod>> = OnceLock::new();
    METHODS.get_or_init(|| {
        let files = prost_types::FileDescriptorSet::decode(annals_proto::FILE_DESCRIPTOR_SET)
            .expect("the descriptors were generated by our build");
        let mut methods = HashMap::new();
        for file in files.file {
            for service in &file.service {
                let full = format!("{}.{}", file.package(), service.name());
                for method in &service.method {
                    methods.insert(
                        format!("/{full}/{}", method.name()),
                        GrpcMethod {
                            service: full.clone(),
                            name: method.name().to_owned(),
                            streams_requests: method.client_streaming(),
                            streams_responses: method.server_streaming(),
                        },
                    );
                }
            }
        }
        methods
    })
}

/// A call that is running. Counted once, when it is dropped.
pub(crate) struct Call {
    metrics: Metrics,
    service: &'static str,
    method: &'static str,
    started: Instant,
    /// The caller's own timeout, counted from `started`. None for calls between nodes.
    timeout: Option<Duration>,
    code: Option<Code>,
    #[expect(dead_code, reason = "held for its drop")]
    inflight: Counted,
    /// Keeps the connection from counting as idle.
    peer: Option<RemotePeer>,
    /// Set if the call ends with the credentials of its caller.
    credentials_ended: Option<CredentialsEnded>,
    /// Set if traces are on and this call is sampled.
    span: Option<opentelemetry::Context>,
}

impl Call {
    pub(crate) fn begin(context: &Context, path: &str, headers: &HeaderMap) -> Self {
        let mut call = Call::counted(&context.metrics, path);
        // Calls between nodes have their own timeouts. They are not traced: there are many each
        // second, and none belongs to a single client call.
        if path.starts_with(BETWEEN_NODES) {
            return call;
        }
        call.timeout = callers_timeout(headers);
        if let Some(tracing) = &context.tracing {
            call.span = tracing.call(call.service, call.method, headers);
        }
        call
    }

    /// Starts a call without a span.
    fn counted(metrics: &Metrics, path: &str) -> Self {
        let (service, method) = known(path);
        let metrics = metrics.clone();
        let inflight = metrics.call(service, method);
        Call {
            inflight,
            metrics,
            service,
            method,
            started: Instant::now(),
            timeout: None,
            code: None,
            peer: None,
            credentials_ended: None,
            span: None,
        }
    }

    /// Makes this call's span the parent of steps in this task.
    pub(crate) fn enter(&self) {
        if let Some(span) = &self.span {
            tasks::enter(span);
        }
    }

    /// Ties the call to its connection, which does not count as idle until the call ends.
    pub(crate) fn over(mut self, peer: RemotePeer) -> Self {
        self.peer = Some(peer);
        self
    }

    /// Counts the call as UNAUTHENTICATED, not as cancelled, if its body is dropped after this signal.
    pub(crate) fn until(mut self, signal: Option<&CredentialsEnded>) -> Self {
        self.credentials_ended = signal.cloned();
        self
    }

    /// Wraps the response, so that the call is counted when its body ends.
    pub(crate) fn answered<B>(mut self, response: Response<B>) -> Response
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    {
        self.note(response.headers());
        if self.failed_by_callers_deadline() {
            self.code = Some(Code::DeadlineExceeded);
            return late();
        }
        response.map(|body| Body::new(WatchedBody { body, call: self }))
    }

    /// Returns true if the handler gave up because the caller's deadline has passed.
    ///
    /// A handler then reports what it was waiting for: ABORTED for a commit, UNAVAILABLE for a
    /// queue or a leader. That status races with the client's own timer. Applications retry on
    /// DEADLINE_EXCEEDED, so they must get that whichever side wins.
    fn failed_by_callers_deadline(&self) -> bool {
        let gave_up = matches!(self.code, Some(Code::Aborted | Code::Unavailable));
        gave_up
            && self
                .timeout
                .is_some_and(|timeout| self.started.elapsed() >= timeout)
    }

    fn note(&mut self, headers: &HeaderMap) {
        if let Some(status) = headers.get(STATUS) {
            self.code = Some(Code::from_bytes(status.as_bytes()));
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let code = match (self.code, &self.credentials_ended) {
            (Some(code), _) => code,
            (None, Some(signal)) if signal.is_raised() => Code::Unauthenticated,
            // The client went away before the end.
            (None, _) => Code::Cancelled,
        };
        self.metrics.call_finished(
            self.service,
            self.method,
            code_name(code),
            self.started.elapsed(),
        );
        if let Some(span) = &self.span {
            spans::end_call(span, code);
        }
    }
}

struct WatchedBody<B> {
    body: B,
    call: Call,
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for WatchedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let frame = Pin::new(&mut this.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            this.call.note(trailers);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns the name of a code as in gRPC's own metrics.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rpc_for_clients_is_declared() {
        for path in methods().keys() {
            assert!(
                path.starts_with(BETWEEN_NODES) || Operation::of(path).is_some(),
                "declare {path} in annals_access::operations"
            );
        }
    }

    #[test]
    fn only_our_own_methods_become_labels() {
        assert_eq!(
            known("/event_store.client.streams.Streams/Append"),
            ("event_store.client.streams.Streams", "Append")
        );
        assert_eq!(known("/evil.Service/Made-up"), ("unknown", "unknown"));
    }

    #[test]
    fn a_call_is_known_by_its_content_type() {
        for (value, expected) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc;x=y", true),
            ("application/grpc-web", false),
            ("application/json", false),
        ] {
            let headers = HeaderMap::from_iter([(
                header::CONTENT_TYPE,
                header::HeaderValue::from_static(value),
            )]);
            assert_eq!(is_grpc(&headers), expected, "{value}");
        }
        assert!(!is_grpc(&HeaderMap::new()));
    }
}

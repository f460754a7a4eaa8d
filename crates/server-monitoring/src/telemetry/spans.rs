//! Spans of calls, named and described by OpenTelemetry's conventions for RPC.
//!
//! A sampled call has a span from its headers to its status. The span is stored with the task of
//! the call ([`crate::tasks`]). There, inner steps find their parent and log lines their
//! `trace_id`, without passing anything along.

use annals_core::Outcome;
use annals_log::{ProposalSpan, ProposalTracer};
use annals_raft::AppendError;
use annals_server_config::Config;
use annals_server_config::version;
use http::HeaderMap;
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{
    SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _,
};
use opentelemetry::{Context, InstrumentationScope, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use tonic::Code;

use crate::tasks;

/// The longest `tracestate` that is accepted, in bytes: the size that the standard requires. It is
/// kept as long as its span waits.
const TRACE_STATE_BYTES_MAX: usize = 512;

/// Makes spans. Cloning shares it.
#[derive(Clone)]
pub struct Tracing {
    tracer: SdkTracer,
    /// The address of this node.
    address: Vec<KeyValue>,
}

impl Tracing {
    pub(super) fn new(provider: &SdkTracerProvider, config: &Config) -> Self {
        let scope = InstrumentationScope::builder("annals")
            .with_version(version::VERSION)
            .build();
        let own = config.own_address();
        let (host, port) = own.rsplit_once(':').unwrap_or((own.as_str(), ""));
        let mut address = vec![KeyValue::new("server.address", host.to_owned())];
        if let Ok(port) = port.parse::<i64>() {
            address.push(KeyValue::new("server.port", port));
        }
        Tracing {
            tracer: provider.tracer_with_scope(scope),
            address,
        }
    }

    /// Returns the span of a call, if it is sampled: a child of the span that its `traceparent`
    /// names.
    pub fn call(
        &self,
        service: &'static str,
        method: &'static str,
        headers: &HeaderMap,
    ) -> Option<Context> {
        let parent =
            TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
        let mut attributes = vec![
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("rpc.service", service),
            KeyValue::new("rpc.method", method),
        ];
        attributes.extend_from_slice(&self.address);
        let span = self
            .tracer
            .span_builder(format!("{service}/{method}"))
            .with_kind(SpanKind::Server)
            .with_attributes(attributes)
            .start_with_context(&self.tracer, &parent);
        recorded(Context::new().with_span(span))
    }
}

impl ProposalTracer for Tracing {
    fn start(&self) -> Option<Box<dyn ProposalSpan>> {
        let span = tasks::span(|parent| {
            let span = self
                .tracer
                .span_builder("raft.propose")
                .start_with_context(&self.tracer, parent);
            recorded(Context::new().with_span(span))
        })?;
        Some(Box::new(Inner(span)))
    }
}

fn recorded(span: Context) -> Option<Context> {
    let is_recording = span.span().is_recording();
    is_recording.then_some(span)
}

/// See [`super::trace_id`].
pub(super) fn trace_id(span: &Context) -> Option<String> {
    Some(span.span().span_context().trace_id().to_string())
}

/// Ends the span of a call.
pub fn end_call(span: &Context, code: Code) {
    let span = span.span();
    span.set_attribute(KeyValue::new(
        "rpc.grpc.status_code",
        i64::from(code as i32),
    ));
    // The conventions define which codes are the server's fault.
    let is_fault = matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    );
    if is_fault {
        span.set_status(Status::error(""));
    }
    span.end();
}

/// A step inside a call. If it is dropped before its end, it was given up.
struct Inner(Context);

impl ProposalSpan for Inner {
    fn finish(self: Box<Self>, outcome: &Result<Outcome, AppendError>) {
        let result = match outcome {
            Ok(Outcome::Rejected(_)) => "rejected",
            Ok(Outcome::Denied(_)) => "denied",
            Ok(_) => "applied",
            Err(_) => "failed",
        };
        let span = self.0.span();
        span.set_attribute(KeyValue::new("annals.result", result));
        if outcome.is_err() {
            span.set_status(Status::error(""));
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.0.span().end();
    }
}

/// The headers of a call, from which its parent trace is read.
struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key)?.to_str().ok()?;
        (value.len() <= TRACE_STATE_BYTES_MAX).then_some(value)
    }

    fn keys(&self) -> Vec<&str> {
        Vec::new()
    }
}

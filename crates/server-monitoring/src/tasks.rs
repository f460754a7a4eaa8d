//! The tasks of calls, each with the span of its call.
//!
//! If a call is traced, its span is stored with its task ([`enter`]). Everything inside the call
//! finds it there ([`span`]).

use std::sync::OnceLock;

use opentelemetry::trace::TraceContextExt as _;

tokio::task_local! {
    /// The span of the call, if it has one.
    static SPAN: OnceLock<opentelemetry::Context>;
}

/// The executor of connections: it runs one task for each call.
#[derive(Clone, Copy, Debug)]
pub struct Tasks;

impl<F> hyper::rt::Executor<F> for Tasks
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, call: F) {
        tokio::spawn(SPAN.scope(OnceLock::new(), call));
    }
}

/// Spawns a task that is part of this task's call, and so has its span.
pub fn spawn(part: impl Future<Output = ()> + Send + 'static) {
    let span = SPAN.try_with(OnceLock::clone).unwrap_or_default();
    tokio::spawn(SPAN.scope(span, part));
}

/// Stores the span of this task's call.
pub fn enter(span: &opentelemetry::Context) {
    // HTTP/1.1 has neither tasks for calls nor gRPC calls.
    let _ = SPAN.try_with(|slot| slot.get_or_init(|| span.clone()).has_active_span());
}

/// Calls `make` with the span of this task's call. None if it has no span.
pub(crate) fn span<T>(make: impl FnOnce(&opentelemetry::Context) -> Option<T>) -> Option<T> {
    SPAN.try_with(|slot| slot.get().and_then(make))
        .ok()
        .flatten()
}

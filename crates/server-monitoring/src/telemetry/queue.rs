//! The queue of finished spans for the collector.
//!
//! A finished span is put into a bounded queue, or dropped and counted if that is full. So its call
//! never waits. One task takes the spans out, some hundred at a time.

use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::export::Exporter;
use super::settings::ExportSettings;
use crate::metrics::OtlpCounts;

/// The sending end of the queue.
#[derive(Debug)]
pub(super) struct Queue {
    spans: mpsc::Sender<SpanData>,
    counts: OtlpCounts,
}

/// The receiving end of the queue, which sends spans to the collector.
pub(super) struct Sending {
    spans: mpsc::Receiver<SpanData>,
    exporter: Exporter,
    resource: ResourceAttributesWithSchema,
    batch: usize,
    delay: Duration,
}

pub(super) fn new(settings: &ExportSettings, exporter: Exporter) -> (Queue, Sending) {
    let (put, taken) = mpsc::channel(settings.queue);
    let queue = Queue {
        spans: put,
        counts: exporter.counts().clone(),
    };
    let resource = ResourceAttributesWithSchema::from(&settings.resource);
    let sending = Sending {
        spans: taken,
        exporter,
        resource,
        batch: settings.batch,
        delay: settings.delay,
    };
    (queue, sending)
}

impl SpanProcessor for Queue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if span.span_context.is_sampled() && self.spans.try_send(span).is_err() {
            self.counts.no_room();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        // The sending task is stopped elsewhere.
        Ok(())
    }
}

impl Sending {
    /// Sends spans until it is stopped, and then the remaining ones.
    pub(super) async fn run(mut self, stopped: CancellationToken) {
        let mut batch = Vec::with_capacity(self.batch);
        while let Some(first) = self.next(&stopped).await {
            batch.push(first);
            let due = tokio::time::Instant::now() + self.delay;
            while batch.len() < self.batch {
                tokio::select! {
                    biased; // drain the queue first, also during shutdown
                    Some(span) = self.spans.recv() => batch.push(span),
                    () = stopped.cancelled() => break,
                    () = tokio::time::sleep_until(due) => break,
                }
            }
            let sent = batch.len() as u64;
            let resource_spans =
                group_spans_by_resource_and_scope(std::mem::take(&mut batch), &self.resource);
            self.exporter
                .traces(ExportTraceServiceRequest { resource_spans }, sent)
                .await;
        }
    }

    /// Returns the next span. None after a stop, when no span is left.
    async fn next(&mut self, stopped: &CancellationToken) -> Option<SpanData> {
        tokio::select! {
            biased; // as above
            span = self.spans.recv() => span,
            () = stopped.cancelled() => None,
        }
    }
}

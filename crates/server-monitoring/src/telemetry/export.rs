//! Export requests to a collector: one at a time, each with a deadline. They are retried a few
//! times if the collector is unreachable.

use std::time::Duration;

use annals_server_config::{OtlpError, Signal};
use backon::{BackoffBuilder as _, ExponentialBuilder};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use tonic::codec::CompressionEncoding;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status};

use super::settings::Destination;
use crate::metrics::{Metrics, OtlpCounts};

/// A request is retried twice: after half a second, and after another second.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(500))
    .with_max_times(2);

/// Sends one kind of data to its collector.
pub(super) struct Exporter {
    signal: Signal,
    destination: Destination,
    channel: Channel,
    counts: OtlpCounts,
    /// True if the last call failed. Only changes are logged.
    failing: bool,
}

impl Exporter {
    /// Creates an exporter. It connects when there is something to send.
    pub(super) fn new(
        signal: Signal,
        destination: &Destination,
        metrics: &Metrics,
    ) -> Result<Self, OtlpError> {
        let rejected = || OtlpError::Endpoint(destination.named_by.clone());
        let mut endpoint = Endpoint::from_shared(destination.endpoint.clone())
            .map_err(|_| rejected())?
            .connect_timeout(destination.timeout);
        if destination.endpoint.starts_with("https:") {
            let tls = ClientTlsConfig::new();
            let tls = match &destination.certificate {
                Some(pem) => tls.ca_certificate(Certificate::from_pem(pem)),
                None => tls.with_native_roots(),
            };
            endpoint = endpoint.tls_config(tls).map_err(|_| rejected())?;
        }
        let channel = endpoint.connect_lazy();
        Ok(Exporter {
            signal,
            destination: destination.clone(),
            channel,
            counts: metrics.otlp(signal),
            failing: false,
        })
    }

    pub(super) fn counts(&self) -> &OtlpCounts {
        &self.counts
    }

    /// Sends `spans` spans. They are dropped if that fails.
    pub(super) async fn traces(&mut self, request: ExportTraceServiceRequest, spans: u64) {
        let mut client = TraceServiceClient::new(self.channel.clone());
        if self.destination.gzip {
            client = client.send_compressed(CompressionEncoding::Gzip);
        }
        let call = |request| {
            let mut client = client.clone();
            async move {
                Ok(client
                    .export(request)
                    .await?
                    .into_inner()
                    .partial_success
                    .map_or(0, |it| it.rejected_spans))
            }
        };
        let response = self.with_retries(call, &request).await;
        self.record_result(response, spans);
    }

    /// Sends `series` series of metrics.
    pub(super) async fn metrics(&mut self, request: ExportMetricsServiceRequest, series: u64) {
        let mut client = MetricsServiceClient::new(self.channel.clone());
        if self.destination.gzip {
            client = client.send_compressed(CompressionEncoding::Gzip);
        }
        let call = |request| {
            let mut client = client.clone();
            async move {
                Ok(client
                    .export(request)
                    .await?
                    .into_inner()
                    .partial_success
                    .map_or(0, |it| it.rejected_data_points))
            }
        };
        let response = self.with_retries(call, &request).await;
        self.record_result(response, series);
    }

    /// Calls the collector, and tries again if that may help. Returns the number of items that it
    /// rejected.
    async fn with_retries<R: Clone, F>(
        &self,
        call: impl Fn(Request<R>) -> F,
        message: &R,
    ) -> Result<i64, Status>
    where
        F: Future<Output = Result<i64, Status>>,
    {
        let mut delays = BACKOFF.build();
        loop {
            let mut request = Request::new(message.clone());
            *request.metadata_mut() = self.destination.headers.clone();
            let response = tokio::time::timeout(self.destination.timeout, call(request)).await;
            let response =
                response.unwrap_or_else(|_| Err(Status::deadline_exceeded("the export timed out")));
            if let Err(status) = &response
                && is_retryable(status.code())
                && let Some(delay) = delays.next()
            {
                tokio::time::sleep(delay).await;
            } else {
                return response;
            }
        }
    }

    fn record_result(&mut self, response: Result<i64, Status>, sent: u64) {
        let signal = self.signal.as_str();
        let collector = &self.destination.endpoint;
        match response {
            Ok(rejected) => {
                let rejected = u64::try_from(rejected).unwrap_or(0).min(sent);
                self.counts.sent(sent - rejected);
                self.counts.rejected(rejected);
                if std::mem::replace(&mut self.failing, false) {
                    tracing::info!(signal, collector, "OTLP export has recovered");
                }
            }
            Err(status) => {
                self.counts.failed(sent);
                if !std::mem::replace(&mut self.failing, true) {
                    // The collector's message is not logged, because it may quote what it was sent.
                    let code = status.code().description();
                    tracing::warn!(
                        signal,
                        collector,
                        code,
                        "OTLP export failed; dropping data until the collector recovers"
                    );
                }
            }
        }
    }
}

/// Returns true if a retry may succeed (OTLP specification, failures).
fn is_retryable(code: Code) -> bool {
    matches!(
        code,
        Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss
    )
}

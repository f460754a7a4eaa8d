//! Traces for an OpenTelemetry collector, by OTLP over gRPC (option `otlp`).
//!
//! The OpenTelemetry SDK makes the spans ([`spans`]), queues them, and exports them from a thread of
//! its own. It reads most of the standard environment variables itself.
//!
//! - It is off unless configured. Then it costs each call one check of an `Option`.
//! - No call waits or fails because of it: spans that do not fit into the queue, or cannot be sent,
//!   are dropped, and the SDK logs that.
//! - Payloads, names of streams, credentials and headers of calls are never sent, and headers for
//!   the collector are never logged.

pub mod spans;

use std::time::Duration;

use annals_server_config::{Config, OtlpError, version};
use opentelemetry::KeyValue;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tonic::transport::{Certificate, ClientTlsConfig};

use self::spans::Tracing;
use crate::tasks;

/// The longest time that a stop waits for unsent spans.
const FLUSH: Duration = Duration::from_secs(2);

/// Returns the trace id of this task's call, if it is recorded: 32 hexadecimal digits.
pub fn trace_id() -> Option<String> {
    tasks::span(spans::trace_id)
}

/// The export of spans, if it is enabled.
pub struct Telemetry(Option<SdkTracerProvider>);

impl Telemetry {
    /// Starts the export. It connects when there is something to send.
    ///
    /// # Errors
    /// [`OtlpError`]: with these settings, nothing could ever be sent.
    pub fn start(config: &Config) -> Result<Telemetry, OtlpError> {
        let is_disabled =
            variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if !config.otlp || is_disabled {
            return Ok(Telemetry(None));
        }
        let provider = SdkTracerProvider::builder()
            .with_resource(resource(config))
            .with_batch_exporter(exporter(config)?)
            .build();
        Ok(Telemetry(Some(provider)))
    }

    /// Returns the tracer, if traces are exported.
    pub fn tracing(&self, config: &Config) -> Option<Tracing> {
        let provider = self.0.as_ref()?;
        Some(Tracing::new(provider, config))
    }

    /// Waits briefly for unsent spans, and drops the rest.
    pub async fn stop(self) {
        if let Some(provider) = self.0 {
            // The SDK logs a failure.
            let _ = annals_log::blocking(move || provider.shutdown_with_timeout(FLUSH)).await;
        }
    }
}

fn exporter(config: &Config) -> Result<SpanExporter, OtlpError> {
    let endpoint = endpoint(config)?;
    let mut builder = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(&endpoint);
    if endpoint.starts_with("https:") {
        builder = builder.with_tls_config(tls()?);
    }
    // The library's error may quote the settings.
    builder.build().map_err(|_| OtlpError::Exporter)
}

/// Returns the collector's URL. It must have no credentials, because errors may quote it.
fn endpoint(config: &Config) -> Result<String, OtlpError> {
    let configured = match &config.otlp_endpoint {
        Some(endpoint) => Some(("otlp_endpoint".to_owned(), endpoint.trim().to_owned())),
        None => exporter_variable("ENDPOINT"),
    };
    let Some((source, endpoint)) = configured else {
        return Ok("http://localhost:4317".to_owned());
    };
    let has_scheme = endpoint.starts_with("http://") || endpoint.starts_with("https://");
    if !has_scheme || endpoint.contains('@') || endpoint.parse::<http::Uri>().is_err() {
        return Err(OtlpError::Endpoint(source));
    }
    Ok(endpoint)
}

/// Trusts the configured CA, or else those of the system. The library does neither automatically.
fn tls() -> Result<ClientTlsConfig, OtlpError> {
    let Some((variable, file)) = exporter_variable("CERTIFICATE") else {
        return Ok(ClientTlsConfig::new().with_native_roots());
    };
    let pem = std::fs::read(file).map_err(|error| OtlpError::Certificate {
        variable,
        why: error.to_string(),
    })?;
    Ok(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)))
}

/// Returns the attributes that describe this node. Those from the environment take precedence.
fn resource(config: &Config) -> Resource {
    let mut resource = Resource::builder_empty()
        .with_service_name("annals")
        .with_attribute(KeyValue::new("service.version", version::VERSION))
        .with_attribute(KeyValue::new("service.instance.id", config.own_address()))
        .with_detector(Box::new(EnvResourceDetector::new()));
    if let Some(name) = variable("OTEL_SERVICE_NAME") {
        resource = resource.with_service_name(name);
    }
    resource.build()
}

/// Returns the name and value of the variable for traces, or else of the one for all signals.
fn exporter_variable(setting: &str) -> Option<(String, String)> {
    for prefix in ["OTEL_EXPORTER_OTLP_TRACES_", "OTEL_EXPORTER_OTLP_"] {
        let name = format!("{prefix}{setting}");
        if let Some(value) = variable(&name) {
            return Some((name, value));
        }
    }
    None
}

/// As OpenTelemetry specifies, an empty variable counts as not set.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

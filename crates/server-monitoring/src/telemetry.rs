//! Traces for an OpenTelemetry collector, by OTLP over gRPC (option `otlp`).
//!
//! The OpenTelemetry SDK makes the spans ([`spans`]), queues them, and exports them from a thread of
//! its own. It reads most of the standard environment variables itself, and silently skips invalid
//! ones, so they are checked here first.
//!
//! - It is off unless configured. Then it costs each call one check of an `Option`.
//! - No call waits or fails because of it: spans that do not fit into the queue, or cannot be sent,
//!   are dropped, and the SDK logs that.
//! - Payloads, names of streams, credentials and headers of calls are never sent, and headers for
//!   the collector are never logged.

pub mod spans;

use std::time::Duration;

use annals_server_config::{Config, OtlpError, version};
use http::{HeaderName, HeaderValue};
use opentelemetry::KeyValue;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use percent_encoding::percent_decode_str;
use tonic::transport::{Certificate, ClientTlsConfig};

use self::spans::Tracing;
use crate::tasks;

/// The longest time that a stop waits for unsent spans.
const FLUSH: Duration = Duration::from_secs(2);

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The numeric variables, with their largest values. The SDK allocates the whole queue at the start.
const NUMBERS: [(&str, u64); 5] = [
    ("OTEL_BSP_MAX_QUEUE_SIZE", 65_536),
    ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 65_536),
    ("OTEL_BSP_SCHEDULE_DELAY", DAY_MS),
    ("OTEL_EXPORTER_OTLP_TIMEOUT", DAY_MS),
    ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", DAY_MS),
];

/// The variables that choose among alternatives, with the only one that is implemented.
const FIXED: [(&str, &str); 5] = [
    ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
    ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc"),
    ("OTEL_TRACES_EXPORTER", "otlp"),
    ("OTEL_METRICS_EXPORTER", "none"),
    ("OTEL_LOGS_EXPORTER", "none"),
];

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
        if !config.otlp {
            return Ok(Telemetry(None));
        }
        for (name, off) in [
            ("OTEL_SDK_DISABLED", "true"),
            ("OTEL_TRACES_EXPORTER", "none"),
        ] {
            if variable(name).is_some_and(|value| value.eq_ignore_ascii_case(off)) {
                tracing::info!(
                    variable = name,
                    "the environment disables the export of traces"
                );
                return Ok(Telemetry(None));
            }
        }
        check_numbers()?;
        check_headers()?;
        warn_of_ignored_variables();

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

fn check_numbers() -> Result<(), OtlpError> {
    for (variable, max) in NUMBERS {
        // The SDK does not trim the value.
        let value = std::env::var(variable).unwrap_or_default();
        let number: Option<u64> = value.parse().ok();
        let is_valid = number.is_some_and(|number| (1..=max).contains(&number));
        if !value.is_empty() && !is_valid {
            return Err(OtlpError::Number { variable, max });
        }
    }
    Ok(())
}

fn check_headers() -> Result<(), OtlpError> {
    match exporter_variable("HEADERS") {
        Some((variable, list)) if !are_headers(&list) => Err(OtlpError::Headers(variable)),
        Some(_) | None => Ok(()),
    }
}

/// Returns true if the exporter would send every header of the list. It omits empty values.
fn are_headers(list: &str) -> bool {
    let Some(headers) = pairs(list) else {
        return false;
    };
    headers.iter().all(|(name, value)| {
        HeaderName::from_bytes(name.as_bytes()).is_ok()
            && HeaderValue::from_str(value).is_ok()
            && !value.is_empty()
    })
}

/// Parses `key=value,key=value` with percent-encoded values. None if the text has another form.
fn pairs(list: &str) -> Option<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    for pair in list.split(',').filter(|pair| !pair.trim().is_empty()) {
        let (name, value) = pair.split_once('=')?;
        let has_valid_escapes = value.split('%').skip(1).all(|rest| {
            let digits = rest.bytes().take_while(u8::is_ascii_hexdigit);
            digits.count() >= 2
        });
        if name.trim().is_empty() || !has_valid_escapes {
            return None;
        }
        let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
        pairs.push((name.trim().to_owned(), value.into_owned()));
    }
    Some(pairs)
}

fn warn_of_ignored_variables() {
    for (name, used) in FIXED {
        if variable(name).is_some_and(|value| !value.eq_ignore_ascii_case(used)) {
            tracing::warn!(
                variable = name,
                used,
                "ignoring an unsupported OTLP setting"
            );
        }
    }
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("OTEL_METRIC_") || name.starts_with("OTEL_EXPORTER_OTLP_METRICS_") {
            tracing::warn!(
                variable = %name,
                "metrics are not exported with OTLP; let the collector scrape /metrics"
            );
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
        .with_attribute(KeyValue::new("service.instance.id", config.own_address()));

    // The SDK's detector does not decode the values.
    let configured = variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    if let Some(attributes) = pairs(&configured) {
        for (name, value) in attributes {
            resource = resource.with_attribute(KeyValue::new(name, value));
        }
    } else {
        tracing::warn!("ignoring OTEL_RESOURCE_ATTRIBUTES: expected key=value,key=value");
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded() {
        let decoded = pairs(" zone = a%20b=,").expect("a valid list");
        assert_eq!(decoded, [("zone".to_owned(), "a b=".to_owned())]);
    }

    #[test]
    fn a_header_that_would_be_omitted_or_garbled_is_invalid() {
        assert!(are_headers("Authorization=Bearer%20a, x-key=b"));
        for list in ["a", "=b", "a=", "a b=c", "a=%0A", "a=%2", "a=%ff", "a=b,c"] {
            assert!(!are_headers(list), "{list}");
        }
    }
}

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
use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::KeyValue;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use percent_encoding::percent_decode_str;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, ClientTlsConfig};

use self::spans::Tracing;
use crate::tasks;

/// The longest time that a stop waits for unsent spans.
const FLUSH: Duration = Duration::from_secs(2);

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The numeric variables, with their largest values. The SDK allocates the whole queue at the start.
const NUMBERS: [(&str, u64); 6] = [
    ("OTEL_BSP_MAX_QUEUE_SIZE", 65_536),
    ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 65_536),
    ("OTEL_BSP_SCHEDULE_DELAY", DAY_MS),
    ("OTEL_EXPORTER_OTLP_TIMEOUT", DAY_MS),
    ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", DAY_MS),
    ("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", u32::MAX as u64),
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

/// Returns the headers for the collector. The library also reads them, but there an empty variable
/// for traces hides the one for all signals.
fn headers() -> Result<HeaderMap, OtlpError> {
    match exporter_variable("HEADERS") {
        Some((variable, list)) => parse_headers(&list).ok_or(OtlpError::Headers(variable)),
        None => Ok(HeaderMap::new()),
    }
}

/// Returns None if the library would omit a header of the list, as it does for an empty value.
fn parse_headers(list: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs(list)? {
        if value.is_empty() {
            return None;
        }
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        headers.append(name, HeaderValue::from_str(&value).ok()?);
    }
    Some(headers)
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

/// Returns a warning for each `OTEL_*` variable that does not have the effect that it asks for.
pub fn warnings(config: &Config) -> Vec<String> {
    let has_tls = endpoint(config).is_ok_and(|endpoint| endpoint.starts_with("https:"));
    let sampler = variable("OTEL_TRACES_SAMPLER").unwrap_or_default();

    let mut warnings = Vec::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        // Kubernetes sets these for a service with a name such as otel-collector.
        let is_service = name.contains("_PORT") || name.ends_with("_SERVICE_HOST");
        if !name.starts_with("OTEL_") || is_service || value.is_empty() {
            continue;
        }
        let found = match value.to_str() {
            _ if !config.otlp => Some("has no effect without the option `otlp`"),
            Some(value) => problem(&name, value, has_tls, &sampler),
            None => Some("is not UTF-8, and is ignored"),
        };
        if let Some(found) = found {
            warnings.push(format!("the variable `{name}` {found}"));
        }
    }
    warnings
}

/// Lists all variables that have an effect. For any other, or an unsupported value, it returns words
/// that complete "the variable …".
fn problem(name: &str, value: &str, has_tls: bool, sampler: &str) -> Option<&'static str> {
    let unless = |is_supported: bool, problem: &'static str| (!is_supported).then_some(problem);
    let one_of = |supported: &[&str]| {
        let is_supported = supported
            .iter()
            .any(|one| value.trim().eq_ignore_ascii_case(one));
        unless(is_supported, "has an unsupported value, and is ignored")
    };
    match name.replace("_OTLP_TRACES_", "_OTLP_").as_str() {
        "OTEL_BSP_MAX_EXPORT_BATCH_SIZE"
        | "OTEL_BSP_MAX_QUEUE_SIZE"
        | "OTEL_BSP_SCHEDULE_DELAY"
        | "OTEL_EXPORTER_OTLP_ENDPOINT"
        | "OTEL_EXPORTER_OTLP_HEADERS"
        | "OTEL_EXPORTER_OTLP_TIMEOUT"
        | "OTEL_SERVICE_NAME"
        | "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT" => None,
        // The SDK neither trims the name of a sampler nor ignores its case.
        "OTEL_TRACES_SAMPLER" => match value.strip_prefix("parentbased_").unwrap_or(value) {
            "always_on" | "always_off" => None,
            "traceidratio" => unless(
                variable("OTEL_TRACES_SAMPLER_ARG").is_some(),
                "samples every request without `OTEL_TRACES_SAMPLER_ARG`",
            ),
            _ => Some("has an unsupported value, and is ignored"),
        },
        "OTEL_EXPORTER_OTLP_CERTIFICATE" => unless(has_tls, "has no effect without https://"),
        "OTEL_EXPORTER_OTLP_COMPRESSION" => one_of(&["gzip", "none"]),
        "OTEL_EXPORTER_OTLP_PROTOCOL" => one_of(&["grpc"]),
        "OTEL_LOGS_EXPORTER" | "OTEL_METRICS_EXPORTER" => one_of(&["none"]),
        "OTEL_RESOURCE_ATTRIBUTES" => unless(pairs(value).is_some(), "must be key=value,key=value"),
        "OTEL_SDK_DISABLED" => one_of(&["true", "false"]),
        "OTEL_TRACES_EXPORTER" => one_of(&["otlp", "none"]),
        "OTEL_TRACES_SAMPLER_ARG" if sampler.ends_with("traceidratio") => {
            let ratio: Option<f64> = value.parse().ok();
            let is_valid = ratio.is_some_and(|ratio| (0.0..=1.0).contains(&ratio));
            unless(is_valid, "must be a ratio between 0 and 1")
        }
        _ => Some("has no effect; see docs/guides/monitoring.md"),
    }
}

fn exporter(config: &Config) -> Result<SpanExporter, OtlpError> {
    let endpoint = endpoint(config)?;
    let mut builder = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(&endpoint)
        .with_metadata(MetadataMap::from_headers(headers()?));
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
    for (name, value) in pairs(&configured).unwrap_or_default() {
        resource = resource.with_attribute(KeyValue::new(name, value));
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
        let headers = parse_headers("Authorization=Bearer%20a, x-key=b").expect("valid");
        assert_eq!(headers["authorization"], "Bearer a");
        for list in ["a", "=b", "a=", "a b=c", "a=%0A", "a=%2", "a=%ff", "a=b,c"] {
            assert!(parse_headers(list).is_none(), "{list}");
        }
    }

    #[test]
    fn a_variable_without_an_effect_is_reported() {
        for (name, value, is_reported) in [
            ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "a.pem", true),
            ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", "a.pem", true),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", "a.pem", true),
            ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://a", true),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://a", false),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json", true),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", false),
            ("OTEL_TRACES_SAMPLER", "parentbased_always_off", false),
            ("OTEL_TRACES_SAMPLER", "ALWAYS_OFF", true),
            ("OTEL_TRACES_SAMPLER", "always_off ", true),
            ("OTEL_TRACES_SAMPLER_ARG", " 0.5", true),
            ("OTEL_TRACES_SAMPLER_ARG", "50", true),
            ("OTEL_TRACES_SAMPLER_ARG", "0.5", false),
        ] {
            let found = problem(name, value, false, "traceidratio");
            assert_eq!(found.is_some(), is_reported, "{name}={value}");
        }
        assert!(problem("OTEL_EXPORTER_OTLP_CERTIFICATE", "a.pem", true, "").is_none());
        assert!(problem("OTEL_TRACES_SAMPLER_ARG", "0.5", true, "always_on").is_some());
    }
}

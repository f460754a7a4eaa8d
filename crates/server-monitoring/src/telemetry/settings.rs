//! Settings for OTLP, from the node's options and the environment variables of OpenTelemetry's
//! specification.
//!
//! Settings that can never work prevent the node from starting, because export was explicitly
//! enabled. Values that cannot be parsed are logged, and the default is used.

use std::str::FromStr as _;
use std::time::Duration;

use annals_server_config::version;
use annals_server_config::{Config, OtlpError, Signal};
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::Sampler;
use tonic::metadata::{Ascii, MetadataKey, MetadataMap, MetadataValue};

/// The largest queue that can be configured, in spans. Each has some KiB at most.
const QUEUE_MAX: usize = 65_536;

/// The destination of one kind of data.
#[derive(Clone)]
pub(super) struct Destination {
    /// `http://…` or `https://…`.
    pub(super) endpoint: String,
    /// The option or variable that set it, for errors.
    pub(super) named_by: String,
    pub(super) headers: MetadataMap,
    /// The time limit of each try.
    pub(super) timeout: Duration,
    pub(super) gzip: bool,
    /// A CA in PEM, which replaces those that the system trusts.
    pub(super) certificate: Option<Vec<u8>>,
}

/// The settings for all kinds of data.
#[derive(Clone)]
pub(super) struct ExportSettings {
    traces: Option<Destination>,
    metrics: Option<Destination>,
    pub(super) resource: Resource,
    pub(super) sampler: Sampler,
    /// The maximum number of waiting spans.
    pub(super) queue: usize,
    /// The maximum number of spans that are sent together.
    pub(super) batch: usize,
    /// The longest time that a span waits for others.
    pub(super) delay: Duration,
    /// The interval at which metrics are sent.
    pub(super) interval: Duration,
}

type Environment<'a> = dyn Fn(&str) -> Option<String> + 'a;

impl ExportSettings {
    /// Reads the settings. None if nothing is exported.
    pub(super) fn read(
        config: &Config,
        environment: &Environment<'_>,
    ) -> Result<Option<ExportSettings>, OtlpError> {
        // As specified, an empty variable counts as not set.
        let environment = |name: &str| environment(name).filter(|value| !value.trim().is_empty());
        let disabled = environment("OTEL_SDK_DISABLED")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if config.otlp.is_empty() || disabled {
            return Ok(None);
        }
        let destination = |signal: Signal| {
            if config.otlp.contains(&signal) {
                Destination::read(signal, config, &environment).map(Some)
            } else {
                Ok(None)
            }
        };
        let queue = number(&environment, "OTEL_BSP_MAX_QUEUE_SIZE", 2_048)
            .clamp(1, QUEUE_MAX as u64) as usize;
        let batch = number(&environment, "OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512)
            .clamp(1, queue as u64) as usize;
        Ok(Some(ExportSettings {
            traces: destination(Signal::Traces)?,
            metrics: destination(Signal::Metrics)?,
            resource: resource(config, &environment),
            sampler: sampler(&environment),
            queue,
            batch,
            delay: milliseconds(&environment, "OTEL_BSP_SCHEDULE_DELAY", 5_000),
            interval: milliseconds(&environment, "OTEL_METRIC_EXPORT_INTERVAL", 60_000),
        }))
    }

    pub(super) fn destination(&self, signal: Signal) -> Option<&Destination> {
        match signal {
            Signal::Traces => self.traces.as_ref(),
            Signal::Metrics => self.metrics.as_ref(),
        }
    }
}

impl Destination {
    fn read(
        signal: Signal,
        config: &Config,
        environment: &Environment<'_>,
    ) -> Result<Destination, OtlpError> {
        // A variable for one kind of data takes precedence over the one for all.
        let find = |what: &str| {
            let own = format!(
                "OTEL_EXPORTER_OTLP_{}_{what}",
                signal.as_str().to_ascii_uppercase()
            );
            let all = format!("OTEL_EXPORTER_OTLP_{what}");
            environment(&own)
                .map(|value| (own, value))
                .or_else(|| environment(&all).map(|value| (all, value)))
        };
        if let Some((variable, protocol)) =
            find("PROTOCOL").filter(|(_, protocol)| protocol.trim() != "grpc")
        {
            tracing::warn!(variable, protocol, "unsupported OTLP protocol; using grpc");
        }
        let (named_by, endpoint) = match &config.otlp_endpoint {
            Some(endpoint) => ("otlp_endpoint".to_owned(), endpoint.clone()),
            None => find("ENDPOINT").unwrap_or_else(|| {
                (
                    "OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(),
                    "http://localhost:4317".to_owned(),
                )
            }),
        };
        let endpoint = endpoint.trim().trim_end_matches('/').to_owned();
        let is_valid = http::Uri::from_str(&endpoint).is_ok_and(|uri| {
            let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
            is_http
                && uri
                    .authority()
                    .is_some_and(|authority| !authority.as_str().contains('@'))
        });
        if !is_valid {
            return Err(OtlpError::Endpoint(named_by));
        }
        let mut headers = MetadataMap::new();
        if let Some((variable, list)) = find("HEADERS") {
            for (name, value) in pairs(&list).ok_or_else(|| OtlpError::Headers(variable.clone()))? {
                let key = name.to_ascii_lowercase().parse::<MetadataKey<Ascii>>();
                let value = MetadataValue::try_from(value);
                let (Ok(key), Ok(mut value)) = (key, value) else {
                    return Err(OtlpError::Headers(variable));
                };
                value.set_sensitive(true);
                headers.insert(key, value);
            }
        }
        let milliseconds = find("TIMEOUT")
            .and_then(|(_, value)| value.trim().parse().ok())
            .unwrap_or(10_000);
        let certificate = match find("CERTIFICATE") {
            Some((variable, file)) => {
                Some(
                    std::fs::read(file.trim()).map_err(|error| OtlpError::Certificate {
                        variable,
                        why: error.to_string(),
                    })?,
                )
            }
            None => None,
        };
        Ok(Destination {
            endpoint,
            named_by,
            headers,
            timeout: Duration::from_millis(milliseconds)
                .clamp(Duration::from_millis(1), Duration::from_secs(60)),
            gzip: find("COMPRESSION")
                .is_some_and(|(_, value)| value.trim().eq_ignore_ascii_case("gzip")),
            certificate,
        })
    }
}

/// Parses `key=value,key=value` with percent-encoded values. None if the text has another form.
fn pairs(list: &str) -> Option<Vec<(String, String)>> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let name = name.trim();
        if name.is_empty() {
            return None;
        }
        Some((name.to_owned(), decoded(value.trim())?))
    };
    list.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(pair)
        .collect()
}

/// Decodes percent-encoding.
fn decoded(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
        let high = digit(rest.next())?;
        let low = digit(rest.next())?;
        bytes.push(u8::try_from(high * 16 + low).ok()?);
    }
    String::from_utf8(bytes).ok()
}

/// Returns the attributes that describe this node. Configured ones take precedence over those that
/// the node knows itself.
fn resource(config: &Config, environment: &Environment<'_>) -> Resource {
    let mut attributes = vec![
        KeyValue::new("service.name", "annals"),
        KeyValue::new("service.version", version::VERSION),
        KeyValue::new("service.instance.id", config.own_address()),
    ];
    let configured = environment("OTEL_RESOURCE_ATTRIBUTES").map(|list| pairs(&list));
    match configured {
        Some(Some(configured)) => attributes.extend(
            configured
                .into_iter()
                .map(|(name, value)| KeyValue::new(name, value)),
        ),
        // As specified, the whole variable is ignored then.
        Some(None) => {
            tracing::warn!("ignoring OTEL_RESOURCE_ATTRIBUTES: expected key=value,key=value")
        }
        None => {}
    }
    if let Some(name) = environment("OTEL_SERVICE_NAME") {
        attributes.push(KeyValue::new("service.name", name));
    }
    // The last attribute of a name wins.
    Resource::builder_empty()
        .with_attributes(attributes)
        .build()
}

fn sampler(environment: &Environment<'_>) -> Sampler {
    let ratio = || {
        let configured = environment("OTEL_TRACES_SAMPLER_ARG");
        let ratio = configured
            .as_deref()
            .map_or(Some(1.0), |text| text.trim().parse::<f64>().ok());
        match ratio.filter(|ratio| (0.0..=1.0).contains(ratio)) {
            Some(ratio) => Sampler::TraceIdRatioBased(ratio),
            None => {
                tracing::warn!(
                    "OTEL_TRACES_SAMPLER_ARG is not a number between 0 and 1; sampling all traces"
                );
                Sampler::AlwaysOn
            }
        }
    };
    let by_parent = |root| Sampler::ParentBased(Box::new(root));
    match environment("OTEL_TRACES_SAMPLER").as_deref().map(str::trim) {
        Some("always_on") => Sampler::AlwaysOn,
        Some("always_off") => Sampler::AlwaysOff,
        Some("traceidratio") => ratio(),
        Some("parentbased_always_off") => by_parent(Sampler::AlwaysOff),
        Some("parentbased_traceidratio") => by_parent(ratio()),
        Some("parentbased_always_on") | None => by_parent(Sampler::AlwaysOn),
        Some(sampler) => {
            tracing::warn!(
                sampler,
                "unknown sampler in OTEL_TRACES_SAMPLER; using parentbased_always_on"
            );
            by_parent(Sampler::AlwaysOn)
        }
    }
}

fn number(environment: &Environment<'_>, variable: &'static str, default: u64) -> u64 {
    match environment(variable).map(|text| text.trim().parse::<u64>()) {
        Some(Ok(number)) if number > 0 => number,
        Some(_) => {
            tracing::warn!(
                variable,
                default,
                "the variable is not a positive number; using the default"
            );
            default
        }
        None => default,
    }
}

fn milliseconds(environment: &Environment<'_>, variable: &'static str, default: u64) -> Duration {
    // Limited to a day, so that nothing overflows.
    Duration::from_millis(number(environment, variable, default).min(24 * 3_600_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(
        otlp: &[Signal],
        variables: &[(&str, &str)],
    ) -> Result<Option<ExportSettings>, OtlpError> {
        let config = Config {
            otlp: otlp.to_vec(),
            ..Config::default()
        };
        let find = |name: &str| {
            variables
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).to_owned())
        };
        ExportSettings::read(&config, &find)
    }

    fn traces(variables: &[(&str, &str)]) -> ExportSettings {
        read(&[Signal::Traces], variables)
            .expect("usable")
            .expect("to be sent")
    }

    #[test]
    fn nothing_is_sent_unless_it_is_configured() {
        let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4317")];
        assert!(read(&[], &variables).expect("usable").is_none());
        assert!(
            read(&[Signal::Traces], &[("OTEL_SDK_DISABLED", "true")])
                .expect("usable")
                .is_none()
        );
        let only = traces(&variables);
        assert!(only.destination(Signal::Metrics).is_none());
        assert_eq!(
            only.destination(Signal::Traces)
                .expect("configured")
                .endpoint,
            "http://collector:4317"
        );
    }

    #[test]
    fn per_signal_variables_override_general_ones() {
        let settings = traces(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:1"),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://traces:2/"),
            (
                "OTEL_EXPORTER_OTLP_HEADERS",
                "Authorization=Bearer%20abc, x-team = a",
            ),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "250"),
        ]);
        let traces = settings.destination(Signal::Traces).expect("configured");
        assert_eq!(traces.endpoint, "https://traces:2");
        assert_eq!(
            traces.headers.get("authorization").expect("sent"),
            "Bearer abc"
        );
        assert_eq!(traces.headers.get("x-team").expect("sent"), "a");
        assert_eq!(traces.timeout, Duration::from_millis(250));
    }

    #[test]
    fn invalid_settings_are_rejected_without_quoting_their_values() {
        for (variable, value) in [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4317"),
            (
                "OTEL_EXPORTER_OTLP_ENDPOINT",
                "http://user:hush@collector:4317",
            ),
            ("OTEL_EXPORTER_OTLP_HEADERS", "hush"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a b=hush"),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", "/nowhere/hush.pem"),
        ] {
            let Err(rejected) = read(&[Signal::Traces], &[(variable, value)]) else {
                panic!("{variable} {value}")
            };
            let text = rejected.to_string();
            assert!(text.contains(variable) && !text.contains("hush"), "{text}");
        }
    }

    #[test]
    fn the_environment_overrides_resource_attributes() {
        let named = |variables: &[(&str, &str)]| {
            let resource = traces(variables).resource;
            resource
                .get(&opentelemetry::Key::new("service.name"))
                .expect("a name")
                .to_string()
        };
        assert_eq!(named(&[]), "annals");
        assert_eq!(
            named(&[("OTEL_RESOURCE_ATTRIBUTES", "service.name=events,zone=a%2Cb")]),
            "events"
        );
        let both = [
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=events"),
            ("OTEL_SERVICE_NAME", "orders"),
        ];
        assert_eq!(named(&both), "orders");
    }

    #[test]
    fn samplers_are_the_specified_ones() {
        let debug = |variables: &[(&str, &str)]| format!("{:?}", traces(variables).sampler);
        assert_eq!(debug(&[("OTEL_TRACES_SAMPLER", "always_off")]), "AlwaysOff");
        let ratio = [
            ("OTEL_TRACES_SAMPLER", "traceidratio"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.25"),
        ];
        assert_eq!(debug(&ratio), "TraceIdRatioBased(0.25)");
        assert_eq!(debug(&[("OTEL_TRACES_SAMPLER", "xray")]), debug(&[]));
    }

    #[test]
    fn numbers_have_bounds() {
        let settings = traces(&[
            ("OTEL_BSP_MAX_QUEUE_SIZE", "999999999"),
            ("OTEL_BSP_SCHEDULE_DELAY", "0"),
        ]);
        assert_eq!(
            (settings.queue, settings.delay),
            (QUEUE_MAX, Duration::from_secs(5))
        );
    }
}

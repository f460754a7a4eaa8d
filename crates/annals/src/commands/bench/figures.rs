//! JSON schemas for the output of `annals bench`.
//!
//! A report is a list of named values (see `annals_bench::report`), so its schema is written by
//! hand instead of derived. A test validates real output against it.

use schemars::{Schema, json_schema};
use serde_json::{Map, Value, json};

/// Percentiles of a latency, as a report names them.
const LATENCIES: [(&str, &str); 5] = [
    ("p50_ms", "Median latency in milliseconds"),
    ("p90_ms", "90th percentile of the latency in milliseconds"),
    ("p99_ms", "99th percentile of the latency in milliseconds"),
    (
        "p999_ms",
        "99.9th percentile of the latency in milliseconds",
    ),
    ("max_ms", "Highest latency in milliseconds"),
];

pub(crate) fn append() -> Schema {
    Figures::new("append")
        .one_of(
            "mode",
            &["unary", "batch"],
            "One request per append, or many appends on one stream.",
        )
        .one_of(
            "expect",
            &["exact", "any"],
            "Expected revision of each append.",
        )
        .count("clients", "Number of clients.")
        .count("in_flight_per_client", "Appends in flight per client.")
        .count("events_per_request", "Events per append.")
        .count("event_bytes", "Size of an event's data in bytes.")
        .count("streams", "Number of streams that are appended to.")
        .text("prefix", "Prefix of the stream names.")
        .target_rate("wanted_requests_per_second")
        .length()
        .measured("", "requests", "events")
        .optional(open_loop)
        .schema()
}

/// Adds the figures that `--open-loop` reports.
fn open_loop(figures: Figures) -> Figures {
    let failed = json!({
        "type": "object",
        "additionalProperties": { "type": "integer", "minimum": 0 },
        "description": "Appends with an unknown outcome, including the warm-up, by gRPC status code.",
    });
    figures
        .number(
            "max_with_warm_up_ms",
            "Highest latency in milliseconds, including the warm-up.",
        )
        .rate("sent_requests", "Appends sent")
        .rate(
            "unsent_requests",
            "Appends skipped for lack of a free client",
        )
        .rate(
            "rejected_requests",
            "Appends rejected by an overloaded server",
        )
        .latency("rejected_")
        .with("failed_requests", failed)
}

pub(crate) fn read() -> Schema {
    let read = |of| {
        Figures::new("read")
            .one_of(
                "of",
                &[of],
                "Kind of the reads: the whole log, whole streams or single events.",
            )
            .one_of(
                "consistency",
                &["linearizable", "local", "leader"],
                "Consistency of the reads.",
            )
            .count("clients", "Number of clients.")
    };
    let of_streams = |of| {
        read(of)
            .count("streams_in_all", "Number of streams that are read.")
            .text("prefix", "Prefix of the stream names.")
            .target_rate("wanted_reads_per_second")
            .length()
    };
    let all = read("all")
        .length()
        .rate("events", "Events read")
        .rate("data_bytes", "Bytes of data read");
    let stream = of_streams("stream").measured("", "streams", "events");
    let single = of_streams("single")
        .rate("reads", "Single events read")
        .latency("");
    json_schema!({ "oneOf": [all.schema(), stream.schema(), single.schema()] })
}

pub(crate) fn subscribe() -> Schema {
    Figures::new("subscribe")
        .to()
        .count("subscriptions", "Number of measured subscriptions.")
        .count(
            "slow_subscriptions",
            "Number of additional subscriptions that read slowly.",
        )
        .count(
            "idle_subscriptions",
            "Number of additional subscriptions to streams that stay empty.",
        )
        .count("clients", "Number of clients that append.")
        .count("events_per_request", "Events per append.")
        .count("event_bytes", "Size of an event's data in bytes.")
        .count("streams", "Number of streams that are appended to.")
        .number(
            "wanted_requests_per_second",
            "Requested rate of appends per second.",
        )
        .length()
        .measured("append_", "requests", "events")
        .rate(
            "seen_events",
            "Events received by all measured subscriptions",
        )
        .latency("seen_")
        .count(
            "slow_seen_events",
            "Events received by all slow subscriptions.",
        )
        .schema()
}

pub(crate) fn mixed() -> Schema {
    Figures::new("mixed")
        .count("appenders", "Number of clients that append.")
        .count("readers", "Number of clients that read.")
        .count("subscriptions", "Number of subscriptions.")
        .to()
        .one_of(
            "consistency",
            &["linearizable", "local", "leader"],
            "Consistency of the reads.",
        )
        .count("events_per_request", "Events per append.")
        .count("event_bytes", "Size of an event's data in bytes.")
        .count(
            "streams",
            "Number of streams that are appended to and read.",
        )
        .target_rate("wanted_appends_per_second")
        .target_rate("wanted_reads_per_second")
        .length()
        .measured("append_", "requests", "events")
        .measured("read_", "requests", "events")
        .rate(
            "seen_events",
            "Events received by all measured subscriptions",
        )
        .latency("seen_")
        .schema()
}

/// Figures of one measurement.
struct Figures {
    properties: Map<String, Value>,
    required: Vec<String>,
}

impl Figures {
    fn new(what: &str) -> Self {
        Figures {
            properties: Map::new(),
            required: Vec::new(),
        }
        .one_of("what", &[what], "Name of the benchmark.")
    }

    fn with(mut self, name: &str, schema: Value) -> Self {
        self.required.push(name.to_owned());
        self.properties.insert(name.to_owned(), schema);
        self
    }

    /// Adds figures that not every report has.
    fn optional(self, add: impl FnOnce(Self) -> Self) -> Self {
        let required = self.required.clone();
        Figures {
            required,
            ..add(self)
        }
    }

    fn text(self, name: &str, description: &str) -> Self {
        self.with(
            name,
            json!({ "type": "string", "description": description }),
        )
    }

    fn one_of(self, name: &str, values: &[&str], description: &str) -> Self {
        self.with(
            name,
            json!({ "type": "string", "enum": values, "description": description }),
        )
    }

    fn count(self, name: &str, description: &str) -> Self {
        self.with(
            name,
            json!({ "type": "integer", "minimum": 0, "description": description }),
        )
    }

    fn number(self, name: &str, description: &str) -> Self {
        self.with(
            name,
            json!({ "type": "number", "minimum": 0, "description": description }),
        )
    }

    /// Adds a target rate, which may be null.
    fn target_rate(self, name: &str) -> Self {
        let description = "Requested rate per second; null if each client sends its next request after the previous response.";
        self.with(
            name,
            json!({ "type": ["number", "null"], "minimum": 0, "description": description }),
        )
    }

    fn to(self) -> Self {
        self.one_of(
            "to",
            &["stream", "all", "filtered"],
            "Source of the subscriptions.",
        )
    }

    fn length(self) -> Self {
        self.number("elapsed_seconds", "Duration of the measurement in seconds.")
            .with("interrupted", json!({ "type": "boolean", "description": "True if the measurement ended early." }))
            .count(
                "repeated_requests",
                "Requests that were retried because no node responded, for example during a leader election.",
            )
    }

    fn rate(self, name: &str, description: &str) -> Self {
        self.count(name, &format!("{description}.")).number(
            &format!("{name}_per_second"),
            &format!("{description} per second."),
        )
    }

    /// Adds percentiles. They are optional, because without measured requests there are none.
    fn latency(mut self, prefix: &str) -> Self {
        for (name, description) in LATENCIES {
            let schema =
                json!({ "type": "number", "minimum": 0, "description": format!("{description}.") });
            self.properties.insert(format!("{prefix}{name}"), schema);
        }
        self
    }

    fn measured(self, prefix: &str, requests: &str, units: &str) -> Self {
        self.rate(
            &format!("{prefix}{requests}"),
            &format!("{} completed", capitalize(requests)),
        )
        .rate(
            &format!("{prefix}{units}"),
            &format!("{} in them", capitalize(units)),
        )
        .latency(prefix)
    }

    fn schema(self) -> Schema {
        json_schema!({ "type": "object", "properties": self.properties, "required": self.required })
    }
}

fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters
        .next()
        .map(|first| first.to_uppercase().chain(letters).collect())
        .unwrap_or_default()
}

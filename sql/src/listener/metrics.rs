//! The Prometheus metrics. Every series exists from the start, so that its first increase shows.

use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{Gauge, Histogram, HistogramOpts, IntCounterVec, Opts, Registry, TextEncoder};

use crate::control::Outcome;

/// Declares an enum whose variants are the values of a label.
macro_rules! labels {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $label:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub(super) enum $name { $($variant,)* }

        impl $name {
            const LABELS: &[&str] = &[$($label,)*];

            pub(super) fn label(self) -> &'static str {
                Self::LABELS[self as usize]
            }
        }
    };
}

labels! {
    /// The reason why a connection was closed, other than its credentials.
    Rejection {
        Protocol = "protocol",
        Tls = "tls",
        LoginTimeout = "login_timeout",
        TooManyPending = "too_many_pending",
        TooManySessions = "too_many_sessions",
        WrongCancelKey = "wrong_cancel_key",
    }
}

labels! {
    /// How a login has ended.
    LoginOutcome {
        Accepted = "accepted",
        WrongPassword = "wrong_password",
        Throttled = "throttled",
        TlsRequired = "tls_required",
        Unavailable = "unavailable",
    }
}

labels! {
    /// The reason why a session's process did not end in order.
    KillReason {
        Timeout = "timeout",
        Cancel = "cancel",
        Credentials = "credentials",
        Memory = "memory",
        Disk = "disk",
        Shutdown = "shutdown",
        Operator = "operator",
        Crash = "crash",
    }
}

/// The labels of [`Outcome`], in the order of its variants.
const STATEMENT_OUTCOMES: &[&str] = &["succeeded", "failed", "cancelled"];

const DURATION_BUCKETS: [f64; 10] = [0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 60.0];

pub(super) struct Metrics {
    registry: Registry,
    sessions: Gauge,
    pub(super) memory: Gauge,
    pub(super) memory_max: Gauge,
    rejections: IntCounterVec,
    logins: IntCounterVec,
    kills: IntCounterVec,
    statements: IntCounterVec,
    durations: Histogram,
}

impl Metrics {
    pub(super) fn new(sessions_max: u16) -> Metrics {
        let registry =
            Registry::new_custom(Some("annals_sql".to_owned()), None).expect("a valid prefix");
        let gauge = |name: &str, help: &str| register(&registry, Gauge::new(name, help));
        let counter = |name: &str, help: &str, label: &str, values: &[&str]| {
            let counter = register(
                &registry,
                IntCounterVec::new(Opts::new(name, help), &[label]),
            );
            for value in values {
                counter.with_label_values(&[value]);
            }
            counter
        };
        let durations = HistogramOpts::new(
            "statement_duration_seconds",
            "Time to execute a statement and send its rows.",
        )
        .buckets(DURATION_BUCKETS.to_vec());

        gauge("sessions_max", "The limit on sessions.").set(sessions_max.into());
        Metrics {
            sessions: gauge("sessions", "Running sessions."),
            memory: gauge("memory_bytes", "Private resident memory of all sessions."),
            memory_max: gauge(
                "memory_max_bytes",
                "The limit on the memory of all sessions.",
            ),
            rejections: counter(
                "connections_rejected_total",
                "Connections that were closed.",
                "reason",
                Rejection::LABELS,
            ),
            logins: counter(
                "logins_total",
                "Attempts to log in.",
                "outcome",
                LoginOutcome::LABELS,
            ),
            kills: counter(
                "sessions_killed_total",
                "Sessions that did not end in order.",
                "reason",
                KillReason::LABELS,
            ),
            statements: counter(
                "statements_total",
                "Statements that have ended.",
                "outcome",
                STATEMENT_OUTCOMES,
            ),
            durations: register(&registry, Histogram::with_opts(durations)),
            registry,
        }
    }

    pub(super) fn rejected(&self, reason: Rejection) {
        self.rejections.with_label_values(&[reason.label()]).inc();
    }

    pub(super) fn login(&self, outcome: LoginOutcome) {
        self.logins.with_label_values(&[outcome.label()]).inc();
    }

    pub(super) fn killed(&self, reason: KillReason) {
        self.kills.with_label_values(&[reason.label()]).inc();
    }

    pub(super) fn statement(&self, outcome: Outcome, duration: Duration) {
        self.statements
            .with_label_values(&[STATEMENT_OUTCOMES[outcome as usize]])
            .inc();
        self.durations.observe(duration.as_secs_f64());
    }

    /// Returns all metrics in the text format.
    pub(super) fn render(&self, sessions: usize) -> String {
        self.sessions.set(sessions as f64);
        let text = TextEncoder::new().encode_to_string(&self.registry.gather());
        text.expect("every metric has a series")
    }
}

fn register<M: Collector + Clone + 'static>(
    registry: &Registry,
    metric: prometheus::Result<M>,
) -> M {
    let metric = metric.expect("a valid name");
    registry
        .register(Box::new(metric.clone()))
        .expect("a unique name");
    metric
}

//! Hides the names of streams, groups and projections from callers of `/metrics` who may not see
//! them.
//!
//! A hidden name is replaced by a pseudonym. The series stays, so that alerts work for a Prometheus
//! without an account. A label is hidden unless it is listed as public, so a new metric cannot
//! reveal names by accident.

use std::sync::LazyLock;

use annals_core::group::GroupName;
use prometheus::proto::{Counter, Gauge, Metric, MetricFamily};
use ring::hmac;
use ring::rand::SystemRandom;

/// Labels whose values come from the program or its configuration, never from a client.
const PUBLIC_LABELS: [&str; 23] = [
    "address",
    "api",
    "cf",
    "commit",
    "dir",
    "file",
    "grpc_code",
    "grpc_method",
    "grpc_service",
    "kind",
    "layer",
    "level",
    "node",
    "peer",
    "phase",
    "pool",
    "provider",
    "reason",
    "result",
    "role",
    "rustc",
    "signal",
    "version",
];

/// Metrics that show the length of a stream. Their series are left out where names are hidden.
const STREAM_LENGTHS: [&str; 2] = ["annals_group_source_end", "annals_group_checkpoint"];

/// The key of pseudonyms. It is random, so that nobody can check a guessed name, and new at each
/// start.
static KEY: LazyLock<hmac::Key> = LazyLock::new(|| {
    hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
        .expect("the system has random numbers")
});

/// Replaces names by pseudonyms, except in the series of consumer groups that pass `may_see`.
pub(super) fn redact(
    families: &mut Vec<MetricFamily>,
    mut may_see: impl FnMut(&GroupName) -> bool,
) {
    for family in families.iter_mut() {
        let shows_length = STREAM_LENGTHS.contains(&family.name());
        family.mut_metric().retain_mut(|series| {
            if group_of(series).is_some_and(|group| may_see(&group)) {
                return true;
            }
            hide_names(series);
            !shows_length
        });
        // The order of the real names must not show either.
        family.mut_metric().sort_by_cached_key(label_values);
    }
    // The text format has no families without series.
    families.retain(|family| !family.get_metric().is_empty());
}

/// Returns the consumer group that a series is about.
fn group_of(series: &Metric) -> Option<GroupName> {
    let label = |name| {
        Some(
            series
                .get_label()
                .iter()
                .find(|label| label.name() == name)?
                .value()
                .to_owned(),
        )
    };
    Some(GroupName {
        source: label("source")?,
        group: label("group")?,
    })
}

fn hide_names(series: &mut Metric) {
    // A pseudonym depends on all labels of its series, so it does not show which groups share a
    // source.
    let identity = label_values(series).join("\n");
    let mut labels = series.take_label();
    if labels
        .iter()
        .any(|label| !PUBLIC_LABELS.contains(&label.name()))
    {
        round_value(series);
    }
    for label in &mut labels {
        if !PUBLIC_LABELS.contains(&label.name()) {
            let tag = hmac::sign(&KEY, identity.as_bytes());
            let number = tag.as_ref()[..6]
                .iter()
                .fold(0_u64, |number, byte| (number << 8) | u64::from(*byte));
            label.set_value(format!("hidden-{number:012x}"));
        }
    }
    series.set_label(labels);
}

/// Rounds a gauge or a counter down to two significant digits. The exact lag of a new group, or the
/// number of events that a projection has folded, is the length of a stream.
fn round_value(series: &mut Metric) {
    let mut gauge = Gauge::default();
    gauge.set_value(two_digits(series.get_gauge().get_value()));
    series.set_gauge(gauge);
    let mut counter = Counter::default();
    counter.set_value(two_digits(series.get_counter().get_value()));
    series.set_counter(counter);
}

fn two_digits(value: f64) -> f64 {
    if value < 100.0 {
        return value;
    }
    let step = 10_f64.powf(value.log10().floor() - 1.0);
    (value / step).floor() * step
}

fn label_values(series: &Metric) -> Vec<String> {
    series
        .get_label()
        .iter()
        .map(|label| label.value().to_owned())
        .collect()
}

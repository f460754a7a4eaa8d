//! Reads values from `/metrics`, and keeps 15 minutes of samples for the charts.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use axum::BoxError;
use axum::body::Body;
use http::HeaderMap;
use tonic::transport::Channel;
use tower::ServiceExt as _;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const SAMPLES_MAX: usize = 180;
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
const FETCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The title and the unit of each value in a sample.
pub(crate) const CHARTS: [(&str, &str); 6] = [
    ("Throughput of the cluster", "events/s"),
    ("Appends on this node", "/s"),
    ("Append latency, p99 (upper bound)", "ms"),
    ("Subscriptions on this node", "open"),
    ("Reads on this node", "/s"),
    ("Read latency, p99 (upper bound)", "ms"),
];

/// The metrics of a node, in the Prometheus text format.
#[derive(Default)]
pub(crate) struct Scraped(pub(crate) String);

/// The recent samples of this node.
#[derive(Default)]
pub(crate) struct MetricsHistory {
    /// At most [`SAMPLES_MAX`], oldest first.
    pub(crate) samples: VecDeque<[f64; CHARTS.len()]>,
    previous: Option<(Instant, Scraped)>,
}

impl Scraped {
    /// Requests `/metrics`.
    pub(crate) async fn fetch(channel: Channel, headers: HeaderMap) -> Result<Scraped, BoxError> {
        let request = get_metrics(channel, headers);
        let Ok(response) = tokio::time::timeout(FETCH_TIMEOUT, request).await else {
            return Err(format!("no response within {} s", FETCH_TIMEOUT.as_secs()).into());
        };
        response
    }

    /// Returns the sum of all series with this name and these labels, or `None` if there are none.
    pub(crate) fn sum(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let mut wanted = Vec::new();
        for (label, value) in labels {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
            wanted.push(format!("{label}=\"{escaped}\""));
        }
        self.series(name)
            .filter(|(labels, _)| wanted.iter().all(|label| labels.contains(label)))
            .map(|(_, value)| value)
            .reduce(|sum, value| sum + value)
    }

    /// Returns the unparsed labels and the value of each series with this name.
    fn series<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            if !rest.starts_with(['{', ' ']) {
                // The line belongs to a metric with a longer name.
                return None;
            }
            let (labels, value) = rest.rsplit_once(' ')?;
            Some((labels, value.parse().ok()?))
        })
    }

    /// Returns the 99th percentile of the observations since an earlier scrape, in milliseconds,
    /// rounded up to the bound of its histogram bucket. Returns 0 if there were none.
    fn p99_since(&self, earlier: &Scraped, buckets: &str) -> f64 {
        // Buckets are cumulative: each counts all observations up to its bound.
        let mut counts = BTreeMap::<u64, f64>::new();
        for (scrape, sign) in [(self, 1.0), (earlier, -1.0)] {
            for (labels, count) in scrape.series(buckets) {
                if let Some(micros) = bucket_bound_micros(labels) {
                    *counts.entry(micros).or_default() += sign * count;
                }
            }
        }

        let total = counts.values().last().copied().unwrap_or_default();
        for (micros, count) in counts {
            if count > total * 0.99 {
                return micros as f64 / 1e3;
            }
        }
        0.0
    }
}

async fn get_metrics(channel: Channel, headers: HeaderMap) -> Result<Scraped, BoxError> {
    let mut request = http::Request::get("/metrics").body(tonic::body::Body::empty())?;
    *request.headers_mut() = headers;
    let response = channel.oneshot(request).await?;
    read_response(response.map(Body::new)).await
}

async fn read_response(response: http::Response<Body>) -> Result<Scraped, BoxError> {
    if !response.status().is_success() {
        return Err(format!("status {}", response.status()).into());
    }
    let bytes = axum::body::to_bytes(response.into_body(), FETCH_BYTES_MAX).await?;
    Ok(Scraped(String::from_utf8(bytes.into())?))
}

/// Returns the upper bound of a histogram bucket, or `None` for `+Inf`.
fn bucket_bound_micros(labels: &str) -> Option<u64> {
    // `le` is always the last label.
    let seconds: f64 = labels.rsplit('"').nth(1)?.parse().ok()?;
    if seconds.is_finite() {
        Some((seconds * 1e6).round() as u64)
    } else {
        None
    }
}

impl MetricsHistory {
    /// Adds a sample for the time since the previous scrape.
    pub(crate) fn add(&mut self, current: Scraped) {
        if let Some((previous_time, previous)) = &self.previous {
            let seconds = previous_time.elapsed().as_secs_f64();
            let value = |scrape: &Scraped, name: &str| scrape.sum(name, &[]).unwrap_or_default();
            let rate = |name: &str| (value(&current, name) - value(previous, name)) / seconds;
            // In the order of `CHARTS`.
            self.samples.push_back([
                rate("annals_events_applied_total"),
                rate("annals_append_requests_total"),
                current.p99_since(previous, "annals_append_duration_seconds_bucket"),
                value(&current, "annals_subscriptions_active"),
                rate("annals_read_requests_total"),
                current.p99_since(previous, "annals_read_duration_seconds_bucket"),
            ]);
            if self.samples.len() > SAMPLES_MAX {
                self.samples.pop_front();
            }
        }
        self.previous = Some((Instant::now(), current));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_error_response_is_not_taken_for_metrics() {
        let mut response = http::Response::new(Body::from("this node is stopping"));
        *response.status_mut() = http::StatusCode::SERVICE_UNAVAILABLE;
        let Err(error) = read_response(response).await else {
            panic!("the response was accepted");
        };
        assert_eq!(error.to_string(), "status 503 Service Unavailable");
    }

    #[test]
    fn the_p99_covers_only_the_requests_between_two_scrapes() {
        let scraped = |fast, all| {
            Scraped(format!(
                "t{{api=\"a\",le=\"0.001\"}} {fast}\nt{{api=\"a\",le=\"0.5\"}} {all}\n"
            ))
        };
        assert_eq!(scraped(1_000, 1_101).p99_since(&scraped(0, 100), "t"), 1.0);
        assert_eq!(
            scraped(1_000, 1_101).p99_since(&Scraped::default(), "t"),
            500.0
        );
        assert_eq!(scraped(1, 2).p99_since(&scraped(1, 2), "t"), 0.0);
    }

    #[test]
    fn a_sum_includes_only_series_with_the_name_and_the_labels() {
        let scraped = Scraped("m{g=\"a\"} 1\nm{g=\"b c\"} 2\nm_total 4\n".to_owned());
        assert_eq!(scraped.sum("m", &[]), Some(3.0));
        assert_eq!(scraped.sum("m", &[("g", "b c")]), Some(2.0));
        assert_eq!(scraped.sum("m", &[("g", "b")]), None);
    }
}

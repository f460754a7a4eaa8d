//! The latency of one kind of foreground work: what it is now, and what it is without background
//! work.

use std::time::Duration;

use tokio::time::Instant;

/// The quantiles that are held close to the baseline. The 90th percentile reacts within a few
/// requests. The 99th catches rare stalls, which the 90th does not show.
const QUANTILES: [f64; 2] = [0.90, 0.99];

/// A latency that exceeds the baseline by less than this is never slow. Waking a thread can take as
/// long.
const SLACK: Duration = Duration::from_micros(250);

/// The time in which the weight of a sample in the baseline falls to 1/e.
const MEMORY: Duration = Duration::from_secs(3);

/// The fewest samples, by weight, that make a baseline.
const SAMPLES_MIN: f64 = 10.0;

/// The shortest time and the fewest samples from which a lower load is inferred.
const RECENT_SPAN_MIN: Duration = Duration::from_millis(400);
const RECENT_SAMPLES_MIN: f64 = 100.0;
/// A baseline is out of date if its 90th percentile or its throughput is this many times the recent
/// one. A smaller factor would often be reached by chance.
pub(crate) const OUTDATED_FACTOR: f64 = 1.5;

/// The histogram has this many buckets for each doubling of latency, so one is 4.4 % wide.
const BUCKETS_PER_DOUBLING: f64 = 16.0;
/// The upper bound of the first bucket, in seconds.
const FIRST_BUCKET_SECONDS: f64 = 16e-6;
/// The last bucket starts at about 16 s.
const BUCKETS: usize = 320;

/// Each request counts as this much activity, which drains in real time. So fewer than ten requests
/// per second never add up.
const ACTIVITY_PER_REQUEST: Duration = Duration::from_millis(100);
/// With more activity than this, the work is protected.
const ACTIVITY_THRESHOLD: Duration = Duration::from_millis(300);
/// The most activity that fast requests add up to. Protection ends 0.3 to 0.4 s after the last one.
const ACTIVITY_MAX: Duration = Duration::from_millis(700);

/// The samples of one signal.
pub(crate) struct Latency {
    /// The samples of the current window, by bucket.
    window: Box<[u32; BUCKETS]>,
    /// The number of samples in the current window.
    samples: u32,
    /// The largest sample of the current window.
    slowest: Duration,
    /// The samples that were taken without background work. Older ones weigh less.
    baseline: Box<[f64; BUCKETS]>,
    learned_at: Option<Instant>,
    /// The samples with background work that have not been compared with the baseline yet.
    recent: Box<[f64; BUCKETS]>,
    /// The time that `recent` covers.
    recent_span: Duration,
    /// The activity at the start of the current window.
    activity: Duration,
}

impl Latency {
    pub(crate) fn new() -> Latency {
        Latency {
            window: Box::new([0; BUCKETS]),
            samples: 0,
            slowest: Duration::ZERO,
            baseline: Box::new([0.0; BUCKETS]),
            learned_at: None,
            recent: Box::new([0.0; BUCKETS]),
            recent_span: Duration::ZERO,
            activity: Duration::ZERO,
        }
    }

    /// Adds a sample to the current window.
    pub(crate) fn record(&mut self, latency: Duration) {
        self.window[bucket_of(latency.as_secs_f64())] += 1;
        self.samples += 1;
        self.slowest = self.slowest.max(latency);
    }

    /// True if there is enough of this work to protect it.
    pub(crate) fn is_active(&self) -> bool {
        self.activity > ACTIVITY_THRESHOLD
    }

    /// Accounts for the current window, which lasted this long, in [`Latency::is_active`].
    pub(crate) fn update_activity(&mut self, elapsed: Duration) {
        // A slow request counts for as long as it took. Otherwise a client that is slowed down to a
        // few requests per second would lose its protection.
        let added = ACTIVITY_PER_REQUEST * self.samples + self.slowest;
        let ceiling = self.activity.max(ACTIVITY_MAX + self.slowest);
        let peak = (self.activity + added).min(ceiling);
        self.activity = peak.saturating_sub(elapsed);
    }

    /// Adds the current window to the baseline.
    pub(crate) fn learn(&mut self, now: Instant) {
        self.clear_recent();
        if self.samples == 0 {
            return;
        }
        let age = now - self.learned_at.unwrap_or(now);
        let retained = retained_weight(age);
        for (weight, count) in self.baseline.iter_mut().zip(self.window.iter()) {
            *weight = *weight * retained + f64::from(*count);
        }
        self.learned_at = Some(now);
    }

    /// Accounts for the current window, which lasted this long and had background work. Returns true
    /// if the recent windows have replaced the baseline.
    ///
    /// Background work does not make requests faster. If they are much faster than the baseline, it
    /// was measured under a heavier load, and would let background work saturate the node.
    pub(crate) fn lower_outdated_baseline(&mut self, elapsed: Duration) -> bool {
        for (weight, count) in self.recent.iter_mut().zip(self.window.iter()) {
            *weight += f64::from(*count);
        }
        self.recent_span += elapsed;
        let samples: f64 = self.recent.iter().sum();
        if self.recent_span < RECENT_SPAN_MIN || samples < RECENT_SAMPLES_MIN {
            return false;
        }

        let percentiles = quantile_of(&self.recent, 0.9).zip(self.baseline_quantile(0.9));
        let is_outdated = percentiles
            .is_some_and(|(recent, baseline)| baseline > tolerated(recent, OUTDATED_FACTOR));
        if is_outdated {
            std::mem::swap(&mut self.baseline, &mut self.recent);
        }
        self.clear_recent();
        is_outdated
    }

    /// Discards the baseline, so that none of it remains in the next one.
    pub(crate) fn discard_baseline(&mut self) {
        self.baseline.fill(0.0);
    }

    fn clear_recent(&mut self) {
        self.recent.fill(0.0);
        self.recent_span = Duration::ZERO;
    }

    /// Returns the time since the baseline was last measured, or `None` if there is no baseline.
    pub(crate) fn baseline_age(&self, now: Instant) -> Option<Duration> {
        self.baseline_quantile(0.5)?;
        Some(now - self.learned_at?)
    }

    /// Returns a quantile of the baseline in seconds, rounded up to its bucket.
    pub(crate) fn baseline_quantile(&self, quantile: f64) -> Option<f64> {
        quantile_of(&self.baseline, quantile)
    }

    /// Compares the current window with the baseline. Returns 0 if no sample was slow, and 1 if the
    /// quantiles are exactly `tolerance` times those of the baseline. Returns `None` without samples
    /// or without a baseline.
    pub(crate) fn pressure(&self, tolerance: f64) -> Option<f64> {
        if self.samples == 0 {
            return None;
        }
        let mut sum = 0.0;
        for quantile in QUANTILES {
            let baseline = self.baseline_quantile(quantile)?;
            let target = tolerated(baseline, tolerance);
            let slow: u32 = self.window.iter().skip(bucket_of(target) + 1).sum();
            let slow_fraction = f64::from(slow) / f64::from(self.samples);
            sum += slow_fraction / (1.0 - quantile);
        }
        Some(sum / QUANTILES.len() as f64)
    }

    /// Starts a new window.
    pub(crate) fn clear_window(&mut self) {
        self.window.fill(0);
        self.samples = 0;
        self.slowest = Duration::ZERO;
    }
}

/// Returns the weight that a sample of this age has in a baseline, from 1 down to 0.
pub(crate) fn retained_weight(age: Duration) -> f64 {
    (-age.div_duration_f64(MEMORY)).exp()
}

/// Returns a quantile in seconds, rounded up to its bucket, or `None` if there are too few samples.
fn quantile_of(histogram: &[f64; BUCKETS], quantile: f64) -> Option<f64> {
    let total: f64 = histogram.iter().sum();
    if total < SAMPLES_MIN {
        return None;
    }
    let mut below = 0.0;
    let bucket = histogram.iter().position(|weight| {
        below += weight;
        below >= quantile * total
    })?;
    Some(upper_bound(bucket))
}

/// Returns the highest latency that is within a factor of this one, or within [`SLACK`].
fn tolerated(seconds: f64, factor: f64) -> f64 {
    (seconds * factor).max(seconds + SLACK.as_secs_f64())
}

fn bucket_of(seconds: f64) -> usize {
    let doublings = (seconds / FIRST_BUCKET_SECONDS).max(1.0).log2();
    let bucket = (doublings * BUCKETS_PER_DOUBLING).ceil() as usize;
    bucket.min(BUCKETS - 1)
}

fn upper_bound(bucket: usize) -> f64 {
    FIRST_BUCKET_SECONDS * (bucket as f64 / BUCKETS_PER_DOUBLING).exp2()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_millis(100);

    fn with_samples(latency: &mut Latency, count: usize, millis: u64) {
        for _ in 0..count {
            latency.record(Duration::from_millis(millis));
        }
    }

    #[test]
    fn a_bucket_is_within_five_percent_of_its_samples() {
        for micros in [17, 100, 999, 25_000, 3_000_000] {
            let seconds = Duration::from_micros(micros).as_secs_f64();
            let ratio = upper_bound(bucket_of(seconds)) / seconds;
            assert!((0.999..1.05).contains(&ratio), "{micros} µs: {ratio}");
        }
        assert_eq!(bucket_of(0.0), 0);
        assert_eq!(bucket_of(1e9), BUCKETS - 1);
    }

    #[test]
    fn pressure_counts_the_samples_above_the_tolerated_latency() {
        let mut latency = Latency::new();
        with_samples(&mut latency, 100, 10);
        assert_eq!(latency.pressure(1.25), None, "there is no baseline yet");
        latency.learn(Instant::now());
        latency.clear_window();

        with_samples(&mut latency, 98, 12);
        assert_eq!(latency.pressure(1.25), Some(0.0));

        // 2 % are slow: a fifth of what the p90 allows, and twice what the p99 allows.
        with_samples(&mut latency, 2, 15);
        let pressure = latency.pressure(1.25).expect("a pressure");
        assert!((pressure - 1.1).abs() < 1e-9, "{pressure}");
    }

    #[test]
    fn the_baseline_forgets_an_earlier_load() {
        let mut latency = Latency::new();
        let start = Instant::now();
        with_samples(&mut latency, 1_000, 50);
        latency.learn(start);
        latency.clear_window();

        with_samples(&mut latency, 100, 2);
        latency.learn(start + Duration::from_secs(60));
        let p99 = latency.baseline_quantile(0.99).expect("a baseline");
        assert!(p99 < 0.003, "{p99}");
    }

    #[test]
    fn work_is_active_from_ten_requests_per_second_or_while_it_is_slow() {
        let is_active_after = |every_windows: usize, count: usize, millis: u64| {
            let mut latency = Latency::new();
            for window in 0..=100 {
                if window % every_windows == 0 {
                    with_samples(&mut latency, count, millis);
                }
                latency.update_activity(WINDOW);
                latency.clear_window();
            }
            latency.is_active()
        };
        assert!(is_active_after(1, 2, 1), "20 per second");
        assert!(!is_active_after(2, 1, 1), "5 per second");
        assert!(is_active_after(5, 1, 500), "one after another, slowly");
        assert!(!is_active_after(96, 1_000, 1), "a burst 0.4 s ago");
    }
}

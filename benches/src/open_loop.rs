//! An open loop for measuring overload.
//!
//! The open loop of [`crate::load`] retries a request until it succeeds, and sends late requests as
//! soon as a worker is free. Under overload it would therefore slow down to the server's pace. This
//! loop keeps the schedule: it sends each request once, at its time, and counts how it ended.
//!
//! Invariant: every scheduled request is counted once, as accepted, rejected, failed or unsent.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use anyhow::Context as _;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use crate::length::Length;
use crate::load::Measured;
use crate::watch::Watch;

/// The interval at which due requests are sent, which is the resolution of tokio's timers.
const SEND_INTERVAL: Duration = Duration::from_millis(1);

/// A client that sends one request at a time, without retries.
pub(crate) trait Attempt: Send + 'static {
    /// Sends one request and checks its response.
    ///
    /// # Errors
    /// The response is incorrect, which ends the measurement.
    fn attempt(&mut self) -> impl Future<Output = anyhow::Result<Outcome>> + Send;
}

/// How a request ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It completed this many units.
    Accepted(u64),
    /// The server was overloaded, and guarantees that it did not apply the request.
    Rejected,
    /// Any other status code. The request may have been applied, so its worker is not used again.
    Failed(tonic::Code),
}

/// The result of a measurement. Latencies are in microseconds, from the scheduled time.
pub(crate) struct Results<W> {
    /// The requests that were accepted during the measurement, whenever they were scheduled.
    /// Responses that arrive after its end would overstate the throughput.
    pub(crate) accepted: Measured,
    /// The latency of each request that was rejected during the measurement.
    pub(crate) rejected: Histogram<u64>,
    /// The requests that were sent during the measurement.
    pub(crate) sent: u64,
    /// The requests that were due during the measurement while every worker was busy.
    pub(crate) unsent: u64,
    /// The failures of the whole run, including the warm-up, by status code.
    pub(crate) failed: BTreeMap<String, u64>,
    /// The highest latency of an accepted request in the whole run.
    pub(crate) latency_max: u64,
    /// The workers that are not waiting for a response. In the end, all those that never failed.
    pub(crate) idle: VecDeque<W>,
}

/// A request that has ended.
struct Ended<W> {
    worker: W,
    outcome: anyhow::Result<Outcome>,
    scheduled: Instant,
    at: Instant,
}

/// Sends `rate` requests per second, and waits for all responses.
///
/// # Errors
/// The first error of a worker.
pub(crate) async fn run<W: Attempt>(
    workers: Vec<W>,
    rate: f64,
    length: Length,
    watch: &Watch,
) -> anyhow::Result<Results<W>> {
    let start = Instant::now();
    let begin = start + Duration::from_secs(length.warm_up);
    let end = start + length.total();
    let mut results = Results::new(workers)?;
    let mut in_flight = JoinSet::new();
    let mut scheduled_count = 0_u64;
    let mut timer = tokio::time::interval(SEND_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        timer.tick().await;
        let now = Instant::now();
        if now >= end || watch.stop.is_cancelled() {
            break;
        }
        while let Some(ended) = in_flight.try_join_next() {
            results.count(ended.context("a client panicked")?, begin..end, watch)?;
        }

        // Send what is due. Workers take turns, so all connections carry the same load.
        let measured = u64::from(now >= begin);
        loop {
            let scheduled = start + Duration::from_secs_f64(scheduled_count as f64 / rate);
            if scheduled > now {
                break;
            }
            scheduled_count += 1;
            let Some(mut worker) = results.idle.pop_front() else {
                results.unsent += measured;
                continue;
            };
            results.sent += measured;
            in_flight.spawn(async move {
                let outcome = worker.attempt().await;
                Ended {
                    worker,
                    outcome,
                    scheduled,
                    at: Instant::now(),
                }
            });
        }
    }

    // The caller verifies the stored events, for which it needs every outcome.
    let end = end.min(Instant::now());
    results.accepted.elapsed = end.saturating_duration_since(begin);
    while let Some(ended) = in_flight.join_next().await {
        results.count(ended.context("a client panicked")?, begin..end, watch)?;
    }
    Ok(results)
}

impl<W> Results<W> {
    fn new(workers: Vec<W>) -> anyhow::Result<Self> {
        Ok(Results {
            accepted: Measured {
                requests: 0,
                units: 0,
                elapsed: Duration::ZERO,
                latency: Histogram::new(3)?,
            },
            rejected: Histogram::new(3)?,
            sent: 0,
            unsent: 0,
            failed: BTreeMap::new(),
            latency_max: 0,
            idle: workers.into(),
        })
    }

    fn count(
        &mut self,
        ended: Ended<W>,
        measurement: std::ops::Range<Instant>,
        watch: &Watch,
    ) -> anyhow::Result<()> {
        let latency = u64::try_from((ended.at - ended.scheduled).as_micros())?.max(1);
        let is_measured = measurement.contains(&ended.at);
        match ended.outcome? {
            Outcome::Accepted(units) => {
                watch.count(units);
                self.latency_max = self.latency_max.max(latency);
                if is_measured {
                    self.accepted.requests += 1;
                    self.accepted.units += units;
                    self.accepted.latency.record(latency)?;
                }
            }
            Outcome::Rejected => {
                if is_measured {
                    self.rejected.record(latency)?;
                }
            }
            Outcome::Failed(code) => {
                *self.failed.entry(format!("{code:?}")).or_default() += 1;
                return Ok(());
            }
        }
        self.idle.push_back(ended.worker);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Ends every request in the same way, after the same number of milliseconds.
    struct Fixed(Outcome, u64);

    impl Attempt for Fixed {
        async fn attempt(&mut self) -> anyhow::Result<Outcome> {
            tokio::time::sleep(Duration::from_millis(self.1)).await;
            Ok(self.0.clone())
        }
    }

    /// Schedules ten requests, 100 ms apart.
    async fn measure(worker: Fixed) -> Results<Fixed> {
        let length = Length {
            seconds: 1,
            warm_up: 0,
        };
        let watch = Watch {
            counted: Arc::default(),
            stop: tokio_util::sync::CancellationToken::new(),
            say: Arc::new(|_| {}),
        };
        run(vec![worker], 10.0, length, &watch)
            .await
            .expect("no error")
    }

    #[tokio::test(start_paused = true)]
    async fn rejections_are_counted_and_not_retried() {
        let results = measure(Fixed(Outcome::Rejected, 5)).await;
        assert_eq!(results.sent, 10);
        assert_eq!(results.rejected.len(), 10);
        assert_eq!(results.accepted.requests, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_worker_does_not_delay_the_schedule() {
        let results = measure(Fixed(Outcome::Accepted(2), 250)).await;
        assert_eq!((results.sent, results.unsent), (4, 6));
        assert_eq!(results.accepted.units, 6, "the fourth ends too late");
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_with_an_unknown_outcome_is_not_used_again() {
        let results = measure(Fixed(Outcome::Failed(tonic::Code::Aborted), 5)).await;
        assert_eq!(results.sent, 1);
        assert_eq!(results.failed["Aborted"], 1);
        assert!(results.idle.is_empty());
    }
}

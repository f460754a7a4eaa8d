//! The measurement loop.
//!
//! A [`Worker`] is one client with one request in flight. In a *closed* loop, it sends its next
//! request after the previous response. In an *open* loop, requests are scheduled at a fixed rate,
//! the next free worker sends each of them, and latency is measured from the scheduled time. A
//! stall therefore counts against every request that it delayed (no coordinated omission).
//!
//! Annals and all systems that it is compared with use this loop, so the results are comparable.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use hdrhistogram::Histogram;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::outage::GaveUp;

/// The normal lateness of a timer that was set in time. Tokio's timers have a resolution of one
/// millisecond, which is longer than a fast response takes. A longer delay has another cause and
/// counts in full.
const TIMER_LATE_MAX: Duration = Duration::from_millis(2);

/// A client that sends one request after another.
pub trait Worker: Send + 'static {
    /// Called before each request, with the time from which its latency is measured.
    fn scheduled(&mut self, _at: Instant) {}

    /// Sends one request, waits for its response and checks it.
    ///
    /// Returns the number of completed units: events, streams or reads.
    ///
    /// # Errors
    /// The response is incorrect. An error ends the measurement without results, unless it means
    /// that no node is responding.
    fn request(&mut self) -> impl Future<Output = anyhow::Result<u64>> + Send;
}

/// The times at which requests are sent.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// Each worker sends its next request after the previous response.
    Closed,
    /// Requests are sent at a fixed rate, by all workers together.
    Open {
        /// Requests per second.
        rate: f64,
    },
}

/// Duration and pace of a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Time before the measurement starts.
    pub warm_up: Duration,
    /// Duration of the measurement. A request counts if it is sent or scheduled within this time.
    pub measure: Duration,
    /// Closed or open loop.
    pub pace: Pace,
}

/// Result of a measurement.
#[derive(Clone, Debug)]
pub struct Measured {
    /// Number of requests that got a response.
    pub requests: u64,
    /// Number of units that these requests completed.
    pub units: u64,
    /// Time from the first measured request to the last response.
    pub elapsed: Duration,
    /// Latency of each request, in microseconds.
    pub latency: Histogram<u64>,
}

impl Measured {
    /// Returns the throughput, in units per second.
    pub fn rate(&self) -> f64 {
        self.units as f64 / self.elapsed.as_secs_f64()
    }

    /// Returns the latency at this quantile (0 to 1), in milliseconds.
    pub fn milliseconds(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1_000.0
    }
}

/// Runs the workers according to the plan. To show progress, `counted` increases with every
/// completed unit, including those of the warm-up.
///
/// # Errors
/// The first error of a worker. The other workers are stopped.
pub async fn run<W: Worker>(
    workers: Vec<W>,
    plan: Plan,
    counted: Arc<AtomicU64>,
) -> anyhow::Result<Measured> {
    run_until(workers, plan, counted, std::future::pending()).await
}

/// Like [`run`], but sends no request after `stop` is cancelled. Waits for the requests in flight,
/// so the result is complete.
///
/// # Errors
/// See [`run`].
pub async fn run_until<W: Worker>(
    workers: Vec<W>,
    plan: Plan,
    counted: Arc<AtomicU64>,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Measured> {
    let start = Instant::now();
    let stopped = CancellationToken::new();
    let clock = Clock {
        start,
        begin: start + plan.warm_up,
        end: start + plan.warm_up + plan.measure,
    };
    let due = Arc::new(AtomicU64::new(0));
    let mut tasks = tokio::task::JoinSet::new();
    for worker in workers {
        tasks.spawn(work(
            worker,
            plan.pace,
            clock,
            due.clone(),
            counted.clone(),
            stopped.clone(),
        ));
    }
    let mut all = Measured {
        requests: 0,
        units: 0,
        elapsed: Duration::ZERO,
        latency: Histogram::new(3)?,
    };
    tokio::pin!(stop);
    loop {
        let one = tokio::select! {
            one = tasks.join_next() => one,
            () = &mut stop, if !stopped.is_cancelled() => {
                stopped.cancel();
                continue;
            }
        };
        let Some(one) = one else {
            if !stopped.is_cancelled() {
                all.elapsed = all.elapsed.max(plan.measure);
            }
            return Ok(all);
        };
        let one = one.context("a client panicked")??;
        all.requests += one.requests;
        all.units += one.units;
        all.elapsed = all.elapsed.max(one.elapsed);
        all.latency.add(one.latency)?;
    }
}

#[derive(Clone, Copy)]
struct Clock {
    start: Instant,
    begin: Instant,
    end: Instant,
}

async fn work<W: Worker>(
    mut worker: W,
    pace: Pace,
    clock: Clock,
    due: Arc<AtomicU64>,
    counted: Arc<AtomicU64>,
    stopped: CancellationToken,
) -> anyhow::Result<Measured> {
    let mut own = Measured {
        requests: 0,
        units: 0,
        elapsed: Duration::ZERO,
        latency: Histogram::new(3)?,
    };
    loop {
        let from = match pace {
            Pace::Closed => Instant::now(),
            Pace::Open { rate } => {
                let turn = due.fetch_add(1, Ordering::Relaxed);
                let at = clock.start + Duration::from_secs_f64(turn as f64 / rate);
                let in_time = Instant::now() <= at;
                tokio::select! {
                    () = tokio::time::sleep_until(at) => {}
                    () = stopped.cancelled() => return Ok(own),
                }
                let woken = Instant::now();
                // Only our timer delayed this request.
                if in_time && woken - at <= TIMER_LATE_MAX {
                    woken
                } else {
                    at
                }
            }
        };
        if from >= clock.end || stopped.is_cancelled() {
            return Ok(own);
        }
        worker.scheduled(from);
        let units = match worker.request().await {
            Ok(units) => units,
            Err(error) if error.is::<GaveUp>() => {
                stopped.cancel();
                return Ok(own);
            }
            Err(error) => return Err(error),
        };
        counted.fetch_add(units, Ordering::Relaxed);
        if from >= clock.begin {
            own.requests += 1;
            own.units += units;
            own.elapsed = clock.begin.elapsed();
            own.latency
                .record(u64::try_from(from.elapsed().as_micros())?.max(1))?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Responds after 1 ms, but takes 200 ms for the third request.
    struct Stalls(u64);

    impl Worker for Stalls {
        async fn request(&mut self) -> anyhow::Result<u64> {
            self.0 += 1;
            tokio::time::sleep(Duration::from_millis(if self.0 == 3 { 200 } else { 1 })).await;
            Ok(1)
        }
    }

    async fn measure(pace: Pace) -> Measured {
        let plan = Plan {
            warm_up: Duration::ZERO,
            measure: Duration::from_millis(500),
            pace,
        };
        run(vec![Stalls(0)], plan, Arc::default())
            .await
            .expect("no error")
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_loop_charges_a_stall_to_all_that_waited() {
        let closed = measure(Pace::Closed).await;
        assert!(closed.milliseconds(0.9) < 10.0, "one stall among hundreds");
        let open = measure(Pace::Open { rate: 100.0 }).await;
        assert_eq!(open.requests, 50);
        assert!(open.milliseconds(0.9) > 100.0, "{}", open.milliseconds(0.9));
    }

    struct Fails;

    impl Worker for Fails {
        async fn request(&mut self) -> anyhow::Result<u64> {
            anyhow::bail!("a wrong answer")
        }
    }

    #[tokio::test]
    async fn a_wrong_answer_ends_the_measurement() {
        let plan = Plan {
            warm_up: Duration::ZERO,
            measure: Duration::from_secs(60),
            pace: Pace::Closed,
        };
        assert!(run(vec![Fails], plan, Arc::default()).await.is_err());
    }

    /// Responds for a second, and then reports that no node is responding.
    struct Ends(u64);

    impl Worker for Ends {
        async fn request(&mut self) -> anyhow::Result<u64> {
            self.0 += 1;
            tokio::time::sleep(Duration::from_millis(1)).await;
            if self.0 > 500 {
                Err(anyhow::anyhow!("unavailable").context(GaveUp))
            } else {
                Ok(1)
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn when_nobody_answers_any_more_the_figures_until_then_are_told() {
        let plan = Plan {
            warm_up: Duration::ZERO,
            measure: Duration::from_secs(60),
            pace: Pace::Closed,
        };
        let measured = run(vec![Ends(0), Ends(0)], plan, Arc::default())
            .await
            .expect("figures");
        assert!(
            (500..=1_000).contains(&measured.requests),
            "{}",
            measured.requests
        );
        assert!(
            measured.elapsed < Duration::from_secs(2),
            "{:?}",
            measured.elapsed
        );
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_measured_before_a_stop_is_told() {
        for pace in [Pace::Closed, Pace::Open { rate: 1_000.0 }] {
            let plan = Plan {
                warm_up: Duration::ZERO,
                measure: Duration::from_secs(60),
                pace,
            };
            let stop = tokio::time::sleep(Duration::from_secs(1));
            let measured = run_until(vec![Stalls(0), Stalls(0)], plan, Arc::default(), stop)
                .await
                .expect("no error");
            assert!(
                (500..2_000).contains(&measured.requests),
                "{}",
                measured.requests
            );
            assert!(
                measured.elapsed < Duration::from_secs(2),
                "{:?}",
                measured.elapsed
            );
        }
    }
}

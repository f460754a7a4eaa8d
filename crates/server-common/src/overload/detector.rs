//! Distinguishes overload from bursts and stalls, and measures the throughput.
//!
//! As in CoDel, the sign of overload is a *standing queue*: a high latency that persists. Appends
//! that end are grouped into intervals. There is a standing queue if most appends were slow in each
//! of the last [`INTERVALS`], and the backlog is not shrinking.
//!
//! An interval ends only when an append does. An election or a slow sync therefore counts as one
//! interval, however long it takes. After it, as after a burst, the backlog shrinks.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The minimum length of an interval.
const INTERVAL: Duration = Duration::from_millis(100);

/// The number of recent intervals that are evaluated.
const INTERVALS: usize = 5;

/// An append that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) cost: u64,
    pub(super) latency: Duration,
    /// False if the append timed out or was cancelled.
    pub(super) is_committed: bool,
}

/// The evaluation of the recent intervals.
#[derive(Clone, Copy, Debug)]
pub(super) struct Estimate {
    pub(super) has_standing_queue: bool,
    /// The time since the previous estimate.
    pub(super) interval: Duration,
    /// The cost that the node commits within the latency target.
    pub(super) backlog_at_target: u64,
}

/// The recent history of a node's appends.
pub(super) struct Detector {
    target: Duration,
    current: Interval,
    /// At most [`INTERVALS`] complete intervals, the oldest first.
    recent: VecDeque<Interval>,
}

/// The appends that ended in one interval. Amounts are costs.
#[derive(Clone, Copy, Debug)]
struct Interval {
    started: Instant,
    committed: u64,
    /// Appends that took longer than the target, whether committed or not.
    slow: u64,
    /// Appends that were committed within the target.
    fast: u64,
    backlog_max: u64,
}

impl Interval {
    fn starting_now() -> Self {
        Interval {
            started: Instant::now(),
            committed: 0,
            slow: 0,
            fast: 0,
            backlog_max: 0,
        }
    }
}

impl Detector {
    pub(super) fn new(target: Duration) -> Self {
        Detector {
            target,
            current: Interval::starting_now(),
            recent: VecDeque::with_capacity(INTERVALS),
        }
    }

    /// Records an append, and the cost of the backlog at its end. Returns a new estimate if that
    /// completes an interval.
    pub(super) fn observe(&mut self, sample: Sample, backlog: u64) -> Option<Estimate> {
        let current = &mut self.current;
        if sample.latency > self.target {
            current.slow += sample.cost;
        } else if sample.is_committed {
            current.fast += sample.cost;
        } else {
            // The client gave up early, so the latency is unknown.
            return None;
        }
        if sample.is_committed {
            current.committed += sample.cost;
        }
        current.backlog_max = current.backlog_max.max(backlog);
        if current.started.elapsed() < INTERVAL {
            return None;
        }

        if self.recent.len() == INTERVALS {
            self.recent.pop_front();
        }
        let complete = std::mem::replace(current, Interval::starting_now());
        self.recent.push_back(complete);
        Some(self.estimate(complete))
    }

    fn estimate(&self, latest: Interval) -> Estimate {
        let intervals = || self.recent.iter();
        let is_slow = intervals().all(|interval| interval.slow > interval.fast);
        let is_shrinking = intervals().any(|interval| interval.backlog_max > latest.backlog_max);

        let committed: u64 = intervals().map(|interval| interval.committed).sum();
        let elapsed = self.recent[0].started.elapsed();
        let throughput = committed as f64 / elapsed.as_secs_f64();
        Estimate {
            has_standing_queue: self.recent.len() == INTERVALS && is_slow && !is_shrinking,
            interval: latest.started.elapsed(),
            backlog_at_target: (throughput * self.target.as_secs_f64()) as u64,
        }
    }
}

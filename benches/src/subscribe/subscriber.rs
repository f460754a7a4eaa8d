//! One subscription, and the events that it must receive.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, bail};
use hdrhistogram::Histogram;
use tokio::time::MissedTickBehavior;

use super::feed::Feed;
use crate::event::{Stamp, Timeline};
use crate::sequence::{Order, Sequence};
use crate::streams::Streams;
use crate::wire::Recorded;

/// The streams of a run whose events a subscription receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sees {
    /// Only this one.
    One(usize),
    /// All of them.
    Every,
}

impl Sees {
    /// Returns the number of events that it must have received by now.
    pub(super) fn due(self, streams: &Streams) -> u64 {
        match self {
            Sees::One(stream) => streams.acknowledged(stream),
            Sees::Every => streams.acknowledged_in_all(),
        }
    }
}

/// Progress of a subscription: its task writes it, others read it.
pub(super) struct Progress {
    /// The name, for messages.
    pub(super) name: String,
    pub(super) sees: Sees,
    seen: AtomicU64,
}

impl Progress {
    pub(super) fn new(name: String, sees: Sees) -> Arc<Self> {
        Arc::new(Progress {
            name,
            sees,
            seen: AtomicU64::new(0),
        })
    }

    /// Returns the number of received events, including those before the measurement.
    pub(super) fn seen(&self) -> u64 {
        self.seen.load(Ordering::Relaxed)
    }
}

/// The end-to-end latencies of many subscriptions, in microseconds.
///
/// Subscriptions share them, because a histogram grows to tens of kilobytes when it records its
/// first value. With thousands of subscriptions, those allocations would delay the measured events.
#[derive(Clone)]
pub(super) struct Latencies(Arc<Mutex<Histograms>>);

struct Histograms {
    /// All measured events.
    all: Histogram<u64>,
    /// Events since the last report.
    recent: Histogram<u64>,
}

impl Latencies {
    pub(super) fn new() -> Self {
        let empty = Histogram::new(3).expect("3 digits are allowed");
        Latencies(Arc::new(Mutex::new(Histograms {
            all: empty.clone(),
            recent: empty,
        })))
    }

    fn record(&self, microseconds: u64) -> anyhow::Result<()> {
        let mut histograms = self.lock();
        histograms.all.record(microseconds)?;
        histograms.recent.record(microseconds)?;
        Ok(())
    }

    /// Returns the latencies of all events.
    pub(super) fn all(&self) -> Histogram<u64> {
        self.lock().all.clone()
    }

    /// Returns the latencies since the last call.
    pub(super) fn take_recent(&self) -> Histogram<u64> {
        let mut histograms = self.lock();
        let taken = histograms.recent.clone();
        histograms.recent.reset();
        taken
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Histograms> {
        // A panic while recording ends the run anyway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A confirmed subscription.
pub(super) struct Subscriber {
    pub(super) feed: Feed,
    pub(super) progress: Arc<Progress>,
    pub(super) latencies: Latencies,
    pub(super) check: Check,
    pub(super) timeline: Timeline,
    /// Events that were sent before this time do not count. Shared, because it is set when the
    /// measurement starts.
    pub(super) counts_from: Arc<AtomicU64>,
}

impl Subscriber {
    /// Receives events until an error: a subscription has no end.
    pub(super) async fn run(mut self) -> anyhow::Result<()> {
        loop {
            self.see()
                .await
                .with_context(|| self.progress.name.clone())?;
        }
    }

    /// Receives one event per second, the first one after `phase`.
    pub(super) async fn run_slowly(mut self, phase: Duration) -> anyhow::Result<()> {
        tokio::time::sleep(phase).await;
        let mut second = tokio::time::interval(Duration::from_secs(1));
        // After a delay the subscription does not catch up on missed ticks.
        second.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            second.tick().await;
            self.see()
                .await
                .with_context(|| self.progress.name.clone())?;
        }
    }

    /// Receives the next event of this run.
    async fn see(&mut self) -> anyhow::Result<()> {
        loop {
            let event = self.feed.next().await?;
            if let Some(stamp) = self.check.take(&event)? {
                return self.record(stamp);
            }
        }
    }

    fn record(&self, stamp: Stamp) -> anyhow::Result<()> {
        if stamp.sent_nanos >= self.counts_from.load(Ordering::Relaxed) {
            let microseconds = self.timeline.nanos().saturating_sub(stamp.sent_nanos) / 1_000;
            self.latencies.record(microseconds.max(1))?;
        }
        self.progress.seen.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// Checks that a subscription receives every event of its streams once and in order.
pub(super) struct Check {
    streams: Arc<Streams>,
    sees: Sees,
    revisions: Vec<Sequence>,
    positions: Sequence,
}

impl Check {
    pub(super) fn new(streams: Arc<Streams>, sees: Sees) -> Self {
        let revisions = vec![Sequence::dense_from(0); streams.count()];
        Check {
            streams,
            sees,
            revisions,
            positions: Sequence::anywhere(Order::Strict),
        }
    }

    /// Checks the next event. Returns its stamp, or `None` for an event in the log that does not
    /// belong to this run.
    ///
    /// # Errors
    /// An event is missing, duplicated, or differs from the appended one.
    fn take(&mut self, event: &Recorded) -> anyhow::Result<Option<Stamp>> {
        self.positions.take(event.position).context("positions")?;
        let stream = match (self.streams.find(event.stream()), self.sees) {
            (Some(stream), Sees::Every) => stream,
            (Some(stream), Sees::One(only)) if stream == only => stream,
            (None, Sees::Every) => return Ok(None),
            (Some(_) | None, Sees::One(_)) => {
                bail!(
                    "received an unexpected event of stream {}",
                    String::from_utf8_lossy(event.stream())
                )
            }
        };
        let name = || {
            format!(
                "revisions of {}",
                String::from_utf8_lossy(self.streams.name(stream))
            )
        };
        self.revisions[stream]
            .take(event.revision)
            .with_context(name)?;
        let stamp = Stamp::read(&event.data).with_context(name)?;
        if stamp.sequence != event.revision {
            bail!(
                "{}: {} has the data of {}",
                name(),
                event.revision,
                stamp.sequence
            );
        }
        Ok(Some(stamp))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(stream: &str, revision: u64, position: u64, sequence: u64) -> Recorded {
        let data = [0, sequence].map(u64::to_be_bytes).concat();
        Recorded::new(stream, revision, position, data)
    }

    fn check(sees: Sees) -> Check {
        Check::new(Streams::new("s", 3), sees)
    }

    #[test]
    fn all_events_of_all_streams_in_order_are_right() {
        let mut check = check(Sees::Every);
        for (stream, revision, position) in
            [("s-0", 0, 5), ("s-1", 0, 6), ("s-0", 1, 8), ("s-1", 1, 9)]
        {
            let stamp = check
                .take(&event(stream, revision, position, revision))
                .expect("right");
            assert_eq!(stamp.map(|stamp| stamp.sequence), Some(revision));
        }
        assert_eq!(
            check
                .take(&event("other", 0, 10, 0))
                .expect("somebody else's"),
            None
        );
    }

    #[test]
    fn what_is_missed_doubled_or_foreign_is_told() {
        let wrong = [
            (event("s-0", 1, 6, 1), "expected 0, got 1: 1 missing"),
            (
                event("s-1", 0, 6, 0),
                "expected 1, got 0: events are duplicated or out of order",
            ),
            (
                event("s-1", 1, 5, 1),
                "expected 6, got 5: events are duplicated or out of order",
            ),
            (
                event("s-1", 1, 6, 3),
                "revisions of s-1: 1 has the data of 3",
            ),
        ];
        for (next, told) in wrong {
            let mut check = check(Sees::Every);
            check.take(&event("s-1", 0, 5, 0)).expect("right");
            let error = check.take(&next).expect_err("wrong");
            assert!(format!("{error:#}").contains(told), "{error:#}");
        }
        assert!(check(Sees::One(1)).take(&event("s-2", 0, 1, 0)).is_err());
        assert!(check(Sees::One(1)).take(&event("s-1", 0, 1, 0)).is_ok());
    }
}

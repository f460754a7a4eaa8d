//! All subscriptions of a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hdrhistogram::Histogram;
use tokio::task::JoinSet;

use super::To;
use super::feed::{Feed, Source};
use super::subscriber::{Check, Latencies, Progress, Sees, Subscriber};
use crate::event::{Timeline, nanos};
use crate::streams::Streams;
use crate::target::Target;

/// Number of subscriptions that are opened at the same time.
const OPENING: usize = 64;

/// Time after the last append within which all events must be received.
const SETTLE: Duration = Duration::from_secs(30);
const SETTLE_POLL: Duration = Duration::from_millis(5);

/// A set of subscriptions, each with its own task.
pub(crate) struct Group {
    streams: Arc<Streams>,
    timeline: Timeline,
    counts_from: Arc<AtomicU64>,
    tasks: JoinSet<anyhow::Result<()>>,
    measured: Vec<Arc<Progress>>,
    /// The latencies of the measured subscriptions.
    latencies: Latencies,
    slow: Vec<Arc<Progress>>,
}

impl Group {
    /// Creates a group without subscriptions. Events count only after [`Group::count_after`].
    pub(crate) fn new(streams: Arc<Streams>, timeline: Timeline) -> Self {
        Group {
            streams,
            timeline,
            counts_from: Arc::new(AtomicU64::new(u64::MAX)),
            tasks: JoinSet::new(),
            measured: Vec::new(),
            latencies: Latencies::new(),
            slow: Vec::new(),
        }
    }

    /// Opens measured subscriptions.
    ///
    /// # Errors
    /// A subscription was rejected.
    pub(crate) async fn open(
        &mut self,
        target: &Target,
        to: To,
        count: usize,
    ) -> anyhow::Result<()> {
        let measured = self
            .subscribers(target, to, count, "subscription", &self.latencies)
            .await?;
        for subscriber in measured {
            self.measured.push(subscriber.progress.clone());
            self.tasks.spawn(subscriber.run());
        }
        Ok(())
    }

    /// Opens subscriptions that consume one event per second. They use separate connections,
    /// because their unread events would block other subscriptions on the same connection, and that
    /// would measure the client instead of the server.
    ///
    /// # Errors
    /// A subscription was rejected.
    pub(crate) async fn open_slow(
        &mut self,
        target: &Target,
        to: To,
        count: usize,
    ) -> anyhow::Result<()> {
        let unreported = Latencies::new();
        let slow = self
            .subscribers(target, to, count, "slow subscription", &unreported)
            .await?;
        // Spread the subscriptions over the second, like unrelated clients. If all of them read at
        // once, they would cause a load spike.
        let apart = Duration::from_secs(1) / u32::try_from(count.max(1))?;
        for (subscriber, phase) in slow.into_iter().zip((0..).map(|number| apart * number)) {
            self.slow.push(subscriber.progress.clone());
            self.tasks.spawn(subscriber.run_slowly(phase));
        }
        Ok(())
    }

    /// Opens subscriptions to streams that stay empty.
    ///
    /// # Errors
    /// A subscription was rejected.
    pub(crate) async fn open_idle(&mut self, target: &Target, count: usize) -> anyhow::Result<()> {
        let sources = (0..count).map(|number| {
            Source::Stream(Bytes::from(format!(
                "{}idle-{number}",
                self.streams.beginning()
            )))
        });
        for (number, mut feed) in open(target, sources.collect())
            .await?
            .into_iter()
            .enumerate()
        {
            self.tasks.spawn(async move {
                feed.next().await?;
                bail!("idle subscription {number} received an event")
            });
        }
        Ok(())
    }

    async fn subscribers(
        &self,
        target: &Target,
        to: To,
        count: usize,
        kind: &str,
        latencies: &Latencies,
    ) -> anyhow::Result<Vec<Subscriber>> {
        let sees = |number| match to {
            To::Stream => Sees::One(number % self.streams.count()),
            To::All | To::Filtered => Sees::Every,
        };
        let source = |number| match (to, sees(number)) {
            (_, Sees::One(stream)) => Source::Stream(self.streams.name(stream).clone()),
            (To::Filtered, Sees::Every) => Source::All(Some(self.streams.beginning().to_owned())),
            (To::All | To::Stream, Sees::Every) => Source::All(None),
        };
        let opened = open(target, (0..count).map(source).collect()).await?;
        let subscribers = opened
            .into_iter()
            .enumerate()
            .map(|(number, feed)| Subscriber {
                feed,
                progress: Progress::new(format!("{kind} {number}"), sees(number)),
                latencies: latencies.clone(),
                check: Check::new(self.streams.clone(), sees(number)),
                timeline: self.timeline,
                counts_from: self.counts_from.clone(),
            });
        Ok(subscribers.collect())
    }

    /// Counts only events that are sent after this time.
    pub(crate) fn count_after(&self, warm_up: Duration) {
        self.counts_from.store(
            self.timeline.nanos().saturating_add(nanos(warm_up)),
            Ordering::Relaxed,
        );
    }

    /// Returns the error of the first subscription that fails.
    pub(crate) async fn failed(&mut self) -> anyhow::Error {
        match self.tasks.join_next().await {
            None => std::future::pending().await,
            Some(Ok(Err(error))) => error,
            Some(Ok(Ok(()))) => anyhow!("a subscription ended"),
            Some(Err(error)) => anyhow::Error::new(error).context("a subscription panicked"),
        }
    }

    /// Waits until every measured subscription has received all acknowledged events, unless no node
    /// is responding.
    ///
    /// # Errors
    /// A subscription failed, or has not received everything in time.
    pub(crate) async fn settle(&mut self, target: &Target) -> anyhow::Result<()> {
        if target.gave_up().is_some() {
            return Ok(());
        }
        let deadline = Instant::now() + SETTLE;
        loop {
            let late =
                |progress: &&Arc<Progress>| progress.seen() < progress.sees.due(&self.streams);
            let Some(late) = self.measured.iter().find(late).cloned() else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                let seen = late.seen();
                let due = late.sees.due(&self.streams);
                bail!(
                    "{} received only {seen} of {due} events {} s after the last append",
                    late.name,
                    SETTLE.as_secs()
                );
            }
            tokio::select! {
                failure = self.failed() => return Err(failure),
                () = tokio::time::sleep(SETTLE_POLL) => {}
            }
        }
    }

    /// Returns the end-to-end latencies of all measured events, in microseconds.
    pub(crate) fn latency(&self) -> Histogram<u64> {
        self.latencies.all()
    }

    /// Returns a view of the recent latencies.
    pub(crate) fn recent(&self) -> Recent {
        Recent(self.latencies.clone())
    }

    /// Returns the number of events that slow subscriptions have consumed.
    pub(crate) fn seen_by_slow(&self) -> u64 {
        self.slow.iter().map(|progress| progress.seen()).sum()
    }
}

/// The recent latencies of a group.
pub(crate) struct Recent(Latencies);

impl Recent {
    /// Returns the latencies since the last call, in microseconds.
    pub(crate) fn take(&self) -> Histogram<u64> {
        self.0.take_recent()
    }
}

/// Opens subscriptions and waits for their confirmation.
async fn open(target: &Target, sources: Vec<Source>) -> anyhow::Result<Vec<Feed>> {
    if sources.is_empty() {
        return Ok(Vec::new());
    }
    let connections = target.connect(sources.len()).await?;
    let opening = sources
        .into_iter()
        .enumerate()
        .map(|(number, source)| Feed::open(connections.of(number), source));
    stream::iter(opening).buffered(OPENING).try_collect().await
}

//! The live subscribers and the consumer group of the mixed load.
//!
//! A subscriber must receive the events of its streams once each and in order. The member of a
//! group may receive them in any order and more than once; only the first delivery counts.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::TryStreamExt;
use futures::future::try_join_all;
use futures::stream::BoxStream;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{CATEGORY, stream_name};
use crate::measure::{Figures, leaders};
use crate::rows::Figure;
use crate::system::{Client, Progress, Subscribers, System};
use crate::wait::PATIENCE;

const DRAIN_POLL: Duration = Duration::from_millis(2);

/// The origin of the times in stamps.
#[derive(Clone, Copy)]
pub(super) struct Timeline(Instant);

impl Timeline {
    pub(super) fn new() -> Self {
        Self(Instant::now())
    }

    pub(super) fn micros(self, at: Instant) -> u64 {
        u64::try_from((at - self.0).as_micros()).unwrap_or(u64::MAX)
    }
}

/// The first bytes of an event's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) stream: u64,
    pub(super) revision: u64,
    /// The scheduled time of its append.
    pub(super) scheduled_micros: u64,
}

impl Stamp {
    /// Returns data of the same length that starts with this stamp.
    pub(super) fn write_over(self, data: &[u8]) -> Bytes {
        let mut stamped = BytesMut::with_capacity(data.len());
        stamped.put_u64(self.stream);
        stamped.put_u64(self.revision);
        stamped.put_u64(self.scheduled_micros);
        stamped.put_slice(&data[stamped.len()..]);
        stamped.freeze()
    }

    fn read(mut data: &[u8]) -> anyhow::Result<Self> {
        Ok(Self {
            stream: data.try_get_u64()?,
            revision: data.try_get_u64()?,
            scheduled_micros: data.try_get_u64()?,
        })
    }
}

/// The events that one consumer may receive next.
enum Check {
    /// The next revision of each of its streams.
    InOrder(HashMap<u64, u64>),
    /// The streams and revisions that it has received.
    AtLeastOnce(HashSet<(u64, u64)>),
}

impl Check {
    fn in_order(streams: impl IntoIterator<Item = usize>) -> Self {
        let first_revisions = streams.into_iter().map(|stream| (stream as u64, 0));
        Self::InOrder(first_revisions.collect())
    }

    /// Returns false for a permitted redelivery.
    fn accept(&mut self, stamp: Stamp) -> anyhow::Result<bool> {
        let Stamp {
            stream, revision, ..
        } = stamp;
        match self {
            Self::AtLeastOnce(received) => Ok(received.insert((stream, revision))),
            Self::InOrder(revisions) => {
                let next = revisions
                    .get_mut(&stream)
                    .with_context(|| format!("got an event of stream {stream}"))?;
                ensure!(
                    revision == *next,
                    "got revision {revision} of stream {stream}, expected {next}"
                );
                *next += 1;
                Ok(true)
            }
        }
    }
}

/// The deliveries to all consumers of one kind.
struct Tally {
    kind: &'static str,
    timeline: Timeline,
    /// Events that were scheduled before this time belong to the warm-up.
    measured_from_micros: AtomicU64,
    received: Progress,
    latency_micros: Mutex<Histogram<u64>>,
}

impl Tally {
    fn new(kind: &'static str, timeline: Timeline) -> anyhow::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            kind,
            timeline,
            measured_from_micros: AtomicU64::new(u64::MAX),
            received: Progress::default(),
            latency_micros: Mutex::new(Histogram::new(3)?),
        }))
    }

    fn record(&self, stamp: Stamp) -> anyhow::Result<()> {
        if stamp.scheduled_micros >= self.measured_from_micros.load(Ordering::Relaxed) {
            let now = self.timeline.micros(Instant::now());
            let latency = now.checked_sub(stamp.scheduled_micros);
            let latency = latency.context("an event from the future")?;
            self.latency().record(latency.max(1))?;
        }
        self.received.add(1);
        Ok(())
    }

    fn milliseconds(&self, quantile: f64) -> f64 {
        self.latency().value_at_quantile(quantile) as f64 / 1_000.0
    }

    fn latency(&self) -> MutexGuard<'_, Histogram<u64>> {
        self.latency_micros
            .lock()
            .expect("nothing panics under this lock")
    }
}

/// All consumers, each with a task. Dropping this ends them.
pub(super) struct Consumers {
    /// A task ends only with an error.
    tasks: JoinSet<anyhow::Result<()>>,
    subscribers: Arc<Tally>,
    group: Option<Arc<Tally>>,
}

impl Consumers {
    /// Subscribes to this many streams, and creates the group if the system has groups.
    pub(super) async fn attach<S: System>(
        system: &mut S,
        streams: usize,
        timeline: Timeline,
    ) -> anyhow::Result<Self> {
        let mut tasks = JoinSet::new();
        let subscribers = Tally::new("the subscribers", timeline)?;
        match S::MIXED.subscribers {
            Subscribers::PerStream => {
                let names: Vec<_> = (0..streams).map(|one| stream_name(CATEGORY, one)).collect();
                let clients = leaders(system, streams).await?.into_iter().zip(&names);
                let opening = clients.map(|(client, name)| client.subscribe_to_stream(name));
                for (stream, events) in try_join_all(opening).await?.into_iter().enumerate() {
                    let check = Check::in_order([stream]);
                    tasks.spawn(consume(events, check, subscribers.clone()));
                }
            }
            Subscribers::Shared => {
                let events = leaders(system, 1).await?.remove(0).subscribe().await?;
                let check = Check::in_order(0..streams);
                tasks.spawn(consume(events, check, subscribers.clone()));
            }
        }

        let mut group = None;
        if S::MIXED.group {
            let tally = Tally::new("the consumer group", timeline)?;
            let member = leaders(system, 1).await?.remove(0);
            let events = member.join_group(CATEGORY).await?;
            let check = Check::AtLeastOnce(HashSet::new());
            tasks.spawn(consume(events, check, tally.clone()));
            group = Some(tally);
        }
        Ok(Self {
            tasks,
            subscribers,
            group,
        })
    }

    /// Measures the latency of events that are scheduled from this time on.
    pub(super) fn measure_from(&self, begin: Instant) {
        for tally in self.tallies() {
            let micros = tally.timeline.micros(begin);
            tally.measured_from_micros.store(micros, Ordering::Relaxed);
        }
    }

    /// Returns the error of the first consumer that fails.
    pub(super) async fn failure(&mut self) -> anyhow::Error {
        super::failure(&mut self.tasks).await
    }

    /// Waits until the subscribers and the group have each received exactly this many events.
    pub(super) async fn drain(&mut self, events: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        for tally in self.tallies() {
            while tally.received.events() < events && Instant::now() < deadline {
                tokio::select! {
                    error = self.failure() => return Err(error),
                    () = tokio::time::sleep(DRAIN_POLL) => {}
                }
            }
            let received = tally.received.events();
            let kind = tally.kind;
            ensure!(
                received == events,
                "{kind} got {received} of {events} events"
            );
        }
        Ok(())
    }

    pub(super) fn latencies(&self) -> Figures {
        let mut figures = Figures::from([
            (Figure::DeliveryP50Ms, self.subscribers.milliseconds(0.5)),
            (Figure::DeliveryP99Ms, self.subscribers.milliseconds(0.99)),
            (Figure::DeliveryP999Ms, self.subscribers.milliseconds(0.999)),
        ]);
        if let Some(group) = &self.group {
            figures.insert(Figure::GroupP99Ms, group.milliseconds(0.99));
        }
        figures
    }

    fn tallies(&self) -> Vec<Arc<Tally>> {
        let mut tallies = vec![self.subscribers.clone()];
        tallies.extend(self.group.clone());
        tallies
    }
}

async fn consume(
    mut events: BoxStream<'static, anyhow::Result<Bytes>>,
    mut check: Check,
    tally: Arc<Tally>,
) -> anyhow::Result<()> {
    while let Some(data) = events.try_next().await.context(tally.kind)? {
        let stamp = Stamp::read(&data).context(tally.kind)?;
        if check.accept(stamp).context(tally.kind)? {
            tally.record(stamp)?;
        }
    }
    Err(anyhow!("{}: the subscription ended", tally.kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(stream: u64, revision: u64) -> Stamp {
        Stamp {
            stream,
            revision,
            scheduled_micros: 7,
        }
    }

    #[test]
    fn a_stamp_keeps_the_length_of_the_data() {
        let data = stamp(3, 5).write_over(&[1; 256]);
        assert_eq!(data.len(), 256);
        assert_eq!(Stamp::read(&data).expect("a stamp"), stamp(3, 5));
    }

    #[test]
    fn a_subscriber_rejects_duplicates_gaps_and_other_streams() {
        let mut check = Check::in_order([3]);
        assert!(check.accept(stamp(3, 0)).expect("the first event"));
        for wrong in [stamp(3, 0), stamp(3, 2), stamp(4, 0)] {
            assert!(check.accept(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_group_counts_a_redelivered_event_once() {
        let mut check = Check::AtLeastOnce(HashSet::new());
        let counted = [stamp(0, 1), stamp(0, 0), stamp(0, 1)]
            .map(|stamp| check.accept(stamp).expect("any order"));
        assert_eq!(counted, [true, true, false]);
    }
}

//! The mixed load: appends in an open loop, while other clients consume them and replay history.
//!
//! Each stream has one writer and one subscriber. A consumer group and two projections process the
//! events of all these streams. [`System::MIXED`] says which of these parts a system runs.
//!
//! Every scheduled append is sent and measured, however late, and every consumer must receive every
//! event. A system that falls behind therefore shows it in its latencies and in the drain time.

mod delivery;
mod replay;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annals_bench::load::{Measured, Pace, Plan, Worker, run};
use anyhow::{Context, anyhow, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::delivery::{Consumers, Stamp, Timeline};
use self::replay::Replays;
use super::append::Events;
use super::{Figures, Setup, leaders, memory};
use crate::rows::Figure;
use crate::system::{Client, Head, Progress, System};

/// The category of the streams that have consumers.
const CATEGORY: &str = "live";
/// The category of the streams on which the maximum throughput is measured.
const CALIBRATION: &str = "calibration";

/// The offered load, as a share of the maximum throughput.
const LOAD_SHARE: f64 = 0.5;

impl Setup<'_> {
    /// Runs the load on a cluster that holds `history` events.
    pub(super) async fn mixed<S: System>(
        &self,
        system: &mut S,
        history: u64,
        streams: usize,
        readers: usize,
    ) -> anyhow::Result<Figures> {
        let rate = LOAD_SHARE * self.maximum_throughput(system, streams).await?;

        // Attach all consumers before the first append.
        let timeline = Timeline::new();
        let mut consumers = Consumers::attach(system, streams, timeline).await?;
        let mut inspector = leaders(system, 1).await?.remove(0);
        if S::MIXED.projections {
            inspector.create_projections(CATEGORY).await?;
        }
        let writers = writers(leaders(system, streams).await?, CATEGORY, timeline);
        let written: Vec<_> = writers.iter().map(|one| one.written.clone()).collect();
        let replays = Replays::start(system, readers, history).await?;

        // The replays end with the schedule. Appends that are late continue after it.
        let begin = Instant::now() + self.warm_up;
        let end = begin + self.measure;
        consumers.measure_from(begin);
        let appended = Arc::new(AtomicU64::new(0));
        let appends = run(writers, self.plan(Pace::Open { rate }), appended.clone());
        let throughputs = throughputs(begin, end, &appended, replays);
        let (measured, throughputs) = tokio::select! {
            done = async { tokio::try_join!(appends, throughputs) } => done?,
            error = consumers.failure() => return Err(error),
        };

        // Wait until everything is delivered and projected.
        let total = appended.load(Ordering::Relaxed);
        consumers.drain(total).await?;
        if S::MIXED.projections {
            let stream = stream_name(CATEGORY, 0);
            let stream_events = written[0].events();
            inspector
                .check_projections(total, &stream, stream_events)
                .await?;
        }
        let drain = end.elapsed();

        let mut figures = latencies(&measured)?;
        figures.insert(Figure::OfferedRate, rate);
        figures.insert(Figure::DrainMs, drain.as_secs_f64() * 1_000.0);
        figures.extend(throughputs);
        figures.extend(consumers.latencies());
        figures.extend(memory(system)?);
        Ok(figures)
    }

    /// Returns the appends per second of the same writers in a closed loop, with no other load.
    async fn maximum_throughput<S: System>(
        &self,
        system: &mut S,
        streams: usize,
    ) -> anyhow::Result<f64> {
        let clients = leaders(system, streams).await?;
        let writers = writers(clients, CALIBRATION, Timeline::new());
        let plan = Plan {
            warm_up: self.warm_up / 2,
            measure: self.measure / 2,
            pace: Pace::Closed,
        };
        let measured = run(writers, plan, Arc::default()).await?;
        ensure!(measured.requests > 0, "no append completed");
        Ok(measured.rate())
    }
}

/// Returns the throughput of appends and of replays between two points in time, and then stops the
/// replays.
async fn throughputs(
    begin: Instant,
    end: Instant,
    appended: &AtomicU64,
    mut replays: Replays,
) -> anyhow::Result<Figures> {
    sleep_until(begin).await;
    let first_sample = Instant::now();
    let appended_before = appended.load(Ordering::Relaxed);
    let replayed_before = replays.events();
    tokio::select! {
        () = sleep_until(end) => {}
        error = replays.failure() => return Err(error),
    }
    let elapsed = first_sample.elapsed().max(Duration::from_millis(1));
    let per_second = |events: u64| events as f64 / elapsed.as_secs_f64();
    let appends = appended.load(Ordering::Relaxed) - appended_before;
    let replayed = replays.events() - replayed_before;
    Ok(Figures::from([
        (Figure::Rate, per_second(appends)),
        (Figure::ReplayRate, per_second(replayed)),
    ]))
}

/// Returns the error of the first task that ends. The tasks are meant to run until they are aborted.
async fn failure(tasks: &mut JoinSet<anyhow::Result<()>>) -> anyhow::Error {
    match tasks.join_next().await {
        Some(Ok(Err(error))) => error,
        Some(Err(panic)) => panic.into(),
        Some(Ok(Ok(()))) | None => anyhow!("a client ended early"),
    }
}

fn latencies(appends: &Measured) -> anyhow::Result<Figures> {
    ensure!(appends.requests > 0, "no append was scheduled");
    Ok(Figures::from([
        (Figure::P50Ms, appends.milliseconds(0.5)),
        (Figure::P99Ms, appends.milliseconds(0.99)),
        (Figure::P999Ms, appends.milliseconds(0.999)),
    ]))
}

fn stream_name(category: &str, stream: usize) -> String {
    format!("{category}-{stream}")
}

/// The only writer of one stream. It puts a [`Stamp`] into every event.
struct Writer<C> {
    client: C,
    stream: usize,
    name: String,
    head: Head,
    events: Events,
    timeline: Timeline,
    /// The scheduled time of the next append.
    scheduled: Option<Instant>,
    written: Arc<Progress>,
}

fn writers<C: Client>(clients: Vec<C>, category: &str, timeline: Timeline) -> Vec<Writer<C>> {
    let writer = |(stream, client)| Writer {
        client,
        stream,
        name: stream_name(category, stream),
        head: Head::default(),
        events: Events::new(),
        timeline,
        scheduled: None,
        written: Arc::default(),
    };
    clients.into_iter().enumerate().map(writer).collect()
}

impl<C: Client> Worker for Writer<C> {
    fn scheduled(&mut self, at: Instant) {
        self.scheduled = Some(at);
    }

    async fn request(&mut self) -> anyhow::Result<u64> {
        let scheduled = self.scheduled.take().context("no scheduled time")?;
        let stamp = Stamp {
            stream: self.stream as u64,
            revision: self.head.events,
            scheduled_micros: self.timeline.micros(scheduled),
        };
        let mut event = self.events.next();
        event.data = stamp.write_over(&event.data);
        self.client
            .append(&self.name, &mut self.head, &[event])
            .await?;
        self.written.add(1);
        Ok(1)
    }
}

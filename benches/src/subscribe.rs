//! Measures the end-to-end latency from sending an event to receiving it in a subscription.
//!
//! The data of every event contains the time at which it was sent, and its sequence number in the
//! stream. Each subscription is opened before the first append, and must then receive every event
//! of its streams exactly once and in order. At the end, the run waits until all acknowledged
//! events have been received.
//!
//! A run may also have slow subscriptions, which consume one event per second and apply
//! backpressure, and idle subscriptions to empty streams. Neither should slow down the others.

mod feed;
pub(crate) mod group;
mod subscriber;

use crate::append::Expect;
use crate::append::unary::Unary;
use crate::append::writer::Load;
use crate::event::{Data, Stamp, Template, Timeline};
use crate::length::{Length, rate};
use crate::load;
use crate::report::Report;
use crate::streams::Streams;
use crate::target::Target;
use crate::watch::Watch;
use group::Group;

/// Flags of `annals cluster bench subscribe`.
#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of measured subscriptions.
    #[arg(long, default_value_t = 1, value_name = "N")]
    subscriptions: u32,

    /// What to subscribe to.
    #[arg(long, value_enum, default_value_t = To::All)]
    to: To,

    /// Number of additional, slow subscriptions that consume one event per second.
    #[arg(long, default_value_t = 0, value_name = "N")]
    slow: u32,

    /// Number of additional, idle subscriptions to streams that stay empty.
    #[arg(long, default_value_t = 0, value_name = "N")]
    idle: u32,

    /// Appends per second.
    #[arg(long, default_value_t = 1_000.0, value_name = "N", value_parser = rate)]
    rate: f64,

    /// Number of clients that append.
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,

    /// Events per append.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    events: u32,

    /// Size of an event's data in bytes, including a 16-byte header with the send time.
    #[arg(long, default_value_t = 256, value_name = "N",
          value_parser = clap::value_parser!(u32).range(Stamp::BYTES as i64..=16 << 20))]
    bytes: u32,

    /// Number of streams. There is at least one for each client that appends.
    #[arg(long, default_value_t = 16, value_name = "N")]
    streams: u32,

    #[command(flatten)]
    length: Length,
}

/// Source of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum To {
    /// One stream per subscription, assigned round-robin.
    Stream,
    /// The whole log.
    All,
    /// The whole log, filtered by the streams that are appended to.
    Filtered,
}

impl Arguments {
    /// Returns the duration of the measurement.
    pub fn length(&self) -> Length {
        self.length
    }
}

/// Runs the measurement.
///
/// # Errors
/// A subscription missed an event or received one twice, or an append returned an incorrect
/// response.
pub async fn run(target: &Target, arguments: &Arguments, watch: &Watch) -> anyhow::Result<Report> {
    let streams = Streams::new(
        &Streams::new_prefix(),
        arguments.streams.max(arguments.clients),
    );
    let timeline = Timeline::begin();
    let mut group = Group::new(streams.clone(), timeline);
    group
        .open(target, arguments.to, arguments.subscriptions as usize)
        .await?;
    group
        .open_slow(target, arguments.to, arguments.slow as usize)
        .await?;
    group.open_idle(target, arguments.idle as usize).await?;

    let load = Load {
        streams: streams.clone(),
        template: Template::unary(Data::Random(arguments.bytes as usize)),
        events: u64::from(arguments.events),
        expect: Expect::Exact,
        timeline: Some(timeline),
    };
    let clients = arguments.clients as usize;
    let connections = target.connect(clients).await?;
    let workers =
        (0..clients).map(|client| Unary::new(connections.of(client), load.writer(client, clients)));
    let plan = arguments.length.plan(Some(arguments.rate));
    group.count_after(plan.warm_up);
    let appending = load::run_until(
        workers.collect(),
        plan,
        watch.counted.clone(),
        watch.stop.cancelled(),
    );
    let appended = tokio::select! {
        failure = group.failed() => return Err(failure),
        appended = appending => appended?,
    };
    group.settle(target).await?;

    let seen = group.latency();
    Ok(Report::new("subscribe")
        .with("to", format!("{:?}", arguments.to).to_lowercase())
        .with("subscriptions", arguments.subscriptions)
        .with("slow_subscriptions", arguments.slow)
        .with("idle_subscriptions", arguments.idle)
        .with("clients", arguments.clients)
        .with("events_per_request", arguments.events)
        .with("event_bytes", arguments.bytes)
        .with("streams", streams.count())
        .with("wanted_requests_per_second", arguments.rate)
        .with_length(appended.elapsed, target, watch)
        .with_measured("append_", "requests", "events", &appended)
        .with_rate("seen_events", seen.len(), appended.elapsed)
        .with_latency("seen_", &seen)
        .with("slow_seen_events", group.seen_by_slow()))
}

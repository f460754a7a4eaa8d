//! Measures the throughput and the latency of appends.
//!
//! Each stream belongs to one worker, which has one append in flight. With `--expect exact`, every
//! append expects the revision that the previous one returned, so a lost or duplicated event causes
//! a rejection and ends the run.

pub(crate) mod batch;
mod overload;
pub(crate) mod unary;
pub(crate) mod writer;

use anyhow::bail;

use crate::event::{Data, Template};
use crate::length::{Length, rate};
use crate::load::{self, Worker};
use crate::report::Report;
use crate::streams::Streams;
use crate::target::Target;
use crate::watch::Watch;
use overload::Appender;
use unary::Unary;
use writer::Load;

/// Flags of `annals cluster bench append`.
#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Send each append as a separate request, or pipeline many on one gRPC stream.
    #[arg(long, value_enum, default_value_t = Mode::Unary)]
    mode: Mode,

    /// Number of clients, each with one append in flight.
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,

    /// With --mode batch: appends in flight per client.
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4_096))]
    in_flight: u32,

    /// Events per append.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    events: u32,

    /// Size of an event's random data, in bytes.
    #[arg(long, default_value_t = 256, value_name = "N", value_parser = clap::value_parser!(u32).range(..=16 << 20))]
    bytes: u32,

    /// Send this JSON as the data of every event, instead of random bytes. The events have the type
    /// Measured.
    #[arg(long, value_name = "JSON", conflicts_with = "bytes", value_parser = json)]
    data: Option<String>,

    /// Number of streams. There is at least one for each append in flight.
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    streams: u32,

    /// Prefix of the stream names. Default: a new, unique prefix.
    #[arg(long)]
    prefix: Option<String>,

    /// Expected revision of each append.
    #[arg(long, value_enum, default_value_t = Expect::Exact)]
    expect: Expect,

    /// Target throughput of all clients together, in appends per second. Latency is measured from
    /// each append's scheduled time. Default: each client sends its next append after the previous
    /// response.
    #[arg(long, value_name = "N", value_parser = rate)]
    rate: Option<f64>,

    /// Keep sending at --rate when the server is overloaded. Rejected appends are counted instead
    /// of retried, and an append is skipped if all clients are busy. Afterwards, every stream is
    /// compared with the acknowledged appends, so use a new prefix.
    #[arg(long, requires = "rate")]
    open_loop: bool,

    /// Number of connections that the clients share. Default: one for every 16 clients.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    connections: Option<u32>,

    #[command(flatten)]
    length: Length,
}

/// The RPC that is used for appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// One request for each append.
    Unary,
    /// One gRPC stream for each client, with many appends.
    Batch,
}

/// Expected revision of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Expect {
    /// The revision that the previous append returned.
    Exact,
    /// Any revision.
    Any,
}

impl Arguments {
    /// Returns the duration of the measurement.
    pub fn length(&self) -> Length {
        self.length
    }
}

/// Checks that an argument is JSON, and returns it unchanged.
fn json(text: &str) -> Result<String, serde_json::Error> {
    serde_json::from_str::<serde_json::Value>(text)?;
    Ok(text.to_owned())
}

/// Runs the measurement.
///
/// # Errors
/// An append returned an error or a wrong revision.
pub async fn run(target: &Target, arguments: &Arguments, watch: &Watch) -> anyhow::Result<Report> {
    let in_flight = match arguments.mode {
        Mode::Unary => 1,
        Mode::Batch => arguments.in_flight,
    };
    let workers = arguments.clients.saturating_mul(in_flight);
    let prefix = arguments.prefix.clone().unwrap_or_else(Streams::new_prefix);
    let streams = Streams::new(&prefix, arguments.streams.max(workers));
    let data = match &arguments.data {
        Some(document) => Data::Json(document),
        None => Data::Random(arguments.bytes as usize),
    };
    let load = Load {
        streams: streams.clone(),
        template: match arguments.mode {
            Mode::Unary => Template::unary(data),
            Mode::Batch => Template::batch(data),
        },
        events: u64::from(arguments.events),
        expect: arguments.expect,
        timeline: None,
    };
    let report = Report::new("append")
        .with("mode", format!("{:?}", arguments.mode).to_lowercase())
        .with("expect", format!("{:?}", arguments.expect).to_lowercase())
        .with("clients", arguments.clients)
        .with("in_flight_per_client", in_flight)
        .with("events_per_request", arguments.events)
        .with("event_bytes", data.bytes())
        .with("streams", streams.count())
        .with("prefix", prefix)
        .with("wanted_requests_per_second", arguments.rate);

    let clients = arguments.clients as usize;
    let in_flight = in_flight as usize;
    let connections = match arguments.connections {
        Some(count) => target.open(count as usize).await?,
        None => target.connect(clients).await?,
    };
    match arguments.mode {
        Mode::Unary => {
            let workers = (0..clients)
                .map(|client| Unary::new(connections.of(client), load.writer(client, clients)));
            measure(target, arguments, workers.collect(), watch, report).await
        }
        Mode::Batch => {
            let lanes = (0..clients)
                .flat_map(|client| batch::open(connections.of(client), in_flight))
                .enumerate();
            let workers =
                lanes.map(|(number, lane)| lane.worker(load.writer(number, clients * in_flight)));
            measure(target, arguments, workers.collect(), watch, report).await
        }
    }
}

/// Runs the workers, and adds their results to the report.
async fn measure<W: Worker + Appender>(
    target: &Target,
    arguments: &Arguments,
    workers: Vec<W>,
    watch: &Watch,
    report: Report,
) -> anyhow::Result<Report> {
    if let Some(rate) = arguments.rate
        && arguments.open_loop
    {
        return overload::measure(target, workers, rate, arguments.length, watch, report).await;
    }
    let plan = arguments.length.plan(arguments.rate);
    let counted = watch.counted.clone();
    let measured = load::run_until(workers, plan, counted, watch.stop.cancelled()).await?;
    Ok(report
        .with_length(measured.elapsed, target, watch)
        .with_measured("", "requests", "events", &measured))
}

impl Expect {
    /// Checks the revision that an append of `events` events returned, for a stream that had
    /// `before` events. Returns the new number of events.
    ///
    /// # Errors
    /// The returned revision is not the revision of the last event.
    fn check(self, before: u64, events: u64, answered: Option<u64>) -> anyhow::Result<u64> {
        let due = before + events - 1;
        match (self, answered) {
            (_, None) => bail!("expected revision {due}, but the response has none"),
            (Expect::Exact, Some(revision)) if revision != due => {
                bail!("expected revision {due}, got {revision}")
            }
            // Another client may have appended to the stream too.
            (Expect::Any, Some(revision)) if revision < due => {
                bail!("expected revision {due} or later, got {revision}")
            }
            (Expect::Exact | Expect::Any, Some(revision)) => Ok(revision + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Expect;

    #[test]
    fn an_answered_revision_is_that_of_the_last_event() {
        assert_eq!(Expect::Exact.check(0, 1, Some(0)).expect("right"), 1);
        assert_eq!(Expect::Exact.check(5, 3, Some(7)).expect("right"), 8);
        assert_eq!(
            Expect::Any
                .check(5, 3, Some(9))
                .expect("somebody else wrote"),
            10
        );
        for (expect, answered) in [
            (Expect::Exact, Some(8)),
            (Expect::Exact, Some(6)),
            (Expect::Any, Some(6)),
            (Expect::Any, None),
        ] {
            assert!(
                expect.check(5, 3, answered).is_err(),
                "{expect:?} {answered:?}"
            );
        }
    }
}

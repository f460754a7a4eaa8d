//! Measures reads of the whole log, of whole streams, or of single events.
//!
//! The data must exist. Write it with `annals cluster bench append`, which reports the prefix of its
//! streams, or with `--prepare`.

pub(crate) mod all;
pub(crate) mod request;
mod single;
pub(crate) mod stream;

use std::sync::Arc;

use anyhow::bail;

use crate::append::unary::{self, FILL_CLIENTS};
use crate::length::{Length, rate};
use crate::load::{self, Measured, Worker};
use crate::report::Report;
use crate::sequence::Order;
use crate::streams::Streams;
use crate::target::{Connections, Consistency, Target};
use crate::watch::Watch;
use single::Single;
use stream::Whole;

/// Flags of `annals cluster bench read`.
#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// What to read.
    #[arg(long, value_enum, default_value_t = What::All)]
    what: What,

    /// Number of readers, each with one read in flight.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,

    /// For `all`: maximum number of events per reader. Otherwise: number of events in each stream.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    events: Option<u64>,

    /// For `stream` and `single`: number of streams to read.
    #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    streams: u32,

    /// Prefix of the stream names, as reported by `cluster bench append`.
    #[arg(long)]
    prefix: Option<String>,

    /// Write the streams first, with --events events each (default: 10).
    #[arg(long)]
    prepare: bool,

    /// With --prepare: size of an event's data in bytes.
    #[arg(long, default_value_t = 256, value_name = "N", value_parser = clap::value_parser!(u32).range(..=16 << 20))]
    bytes: u32,

    /// Consistency of the reads.
    #[arg(long, value_enum, default_value_t = Consistency::Local)]
    consistency: Consistency,

    /// For `all`: required order of the positions. Deleted streams leave gaps.
    #[arg(long, value_enum, default_value_t = Order::Dense)]
    positions: Order,

    /// For `stream` and `single`: target throughput of all readers together, in reads per second.
    /// Latency is measured from each read's scheduled time. Default: each reader sends its next
    /// read after the previous response.
    #[arg(long, value_name = "N", value_parser = rate)]
    rate: Option<f64>,

    #[command(flatten)]
    length: Length,
}

/// Kind of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum What {
    /// The whole log from its start, once per reader.
    All,
    /// Whole streams, chosen at random.
    Stream,
    /// Single events, chosen at random.
    Single,
}

/// Default number of events in each prepared stream.
const PREPARED_EVENTS: u64 = 10;

impl Arguments {
    /// Returns the duration of the measurement, unless the number of events limits it.
    pub fn length(&self) -> Option<Length> {
        match self.what {
            What::All => None,
            What::Stream | What::Single => Some(self.length),
        }
    }

    fn report(&self) -> Report {
        Report::new("read")
            .with("of", format!("{:?}", self.what).to_lowercase())
            .with(
                "consistency",
                format!("{:?}", self.consistency).to_lowercase(),
            )
            .with("clients", self.clients)
    }
}

/// Runs the measurement.
///
/// # Errors
/// A read returned incorrect events.
pub async fn run(target: &Target, arguments: &Arguments, watch: &Watch) -> anyhow::Result<Report> {
    match arguments.what {
        What::All => {
            let found = all::read(target, arguments, watch).await?;
            Ok(arguments
                .report()
                .with_length(found.elapsed, target, watch)
                .with_rate("events", found.events, found.elapsed)
                .with_rate("data_bytes", found.data_bytes, found.elapsed))
        }
        What::Stream => {
            let (streams, events) = streams(target, arguments, watch).await?;
            let reader = |connection| Whole::new(connection, streams.clone(), events);
            let measured = measure(target, arguments, watch, reader).await?;
            Ok(told(target, arguments, &measured, &streams, watch)
                .with_measured("", "streams", "events", &measured))
        }
        What::Single => {
            let (streams, events) = streams(target, arguments, watch).await?;
            let reader = |connection| Single::new(connection, streams.clone(), events.unwrap_or(1));
            let measured = measure(target, arguments, watch, reader).await?;
            Ok(told(target, arguments, &measured, &streams, watch)
                .with_rate("reads", measured.requests, measured.elapsed)
                .with_latency("", &measured.latency))
        }
    }
}

fn told(
    target: &Target,
    arguments: &Arguments,
    measured: &Measured,
    streams: &Streams,
    watch: &Watch,
) -> Report {
    arguments
        .report()
        .with("streams_in_all", streams.count())
        .with("prefix", streams.prefix())
        .with("wanted_reads_per_second", arguments.rate)
        .with_length(measured.elapsed, target, watch)
}

async fn connect(target: &Target, arguments: &Arguments) -> anyhow::Result<Connections> {
    Ok(target
        .connect(arguments.clients as usize)
        .await?
        .with(arguments.consistency))
}

/// Returns the streams to read, and the number of events in each, if it is known.
async fn streams(
    target: &Target,
    arguments: &Arguments,
    watch: &Watch,
) -> anyhow::Result<(Arc<Streams>, Option<u64>)> {
    let prefix = match &arguments.prefix {
        Some(prefix) => prefix.clone(),
        None if arguments.prepare => Streams::new_prefix(),
        None => bail!(
            "no streams to read: pass the --prefix that bench append reported, or use --prepare"
        ),
    };
    let streams = Streams::new(&prefix, arguments.streams);
    if !arguments.prepare {
        return Ok((streams, arguments.events));
    }
    let events = arguments.events.unwrap_or(PREPARED_EVENTS);
    let connections = target.connect(FILL_CLIENTS).await?;
    unary::fill(
        &connections,
        &streams,
        events,
        arguments.bytes as usize,
        None,
        watch,
    )
    .await?;
    Ok((streams, Some(events)))
}

async fn measure<W: Worker>(
    target: &Target,
    arguments: &Arguments,
    watch: &Watch,
    reader: impl Fn(crate::wire::Connection) -> W,
) -> anyhow::Result<Measured> {
    let connections = connect(target, arguments).await?;
    let readers = (0..arguments.clients as usize).map(|client| reader(connections.of(client)));
    let plan = arguments.length.plan(arguments.rate);
    load::run_until(
        readers.collect(),
        plan,
        watch.counted.clone(),
        watch.stop.cancelled(),
    )
    .await
}

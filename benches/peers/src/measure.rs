//! One load on one empty cluster.
//!
//! Everything that sends requests is a [`Worker`] of the loop that Annals' own benchmark uses, so
//! that measurements differ in the system only. Clients talk to the leader, which is the best case
//! of every system.

mod append;
mod batch;
mod failover;
mod kafka;
mod live;
mod mixed;
mod read;
mod tags;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annals_bench::load::{Pace, Plan, Worker, run};

use crate::contestant::Contestant;
use crate::place::Place;
use crate::rows::{Figure, Fill, Load, Row};
use crate::system::annals::tls::AnnalsTls;
use crate::system::annals::{Annals, Replay};
use crate::system::conditional::ConditionalSystem;
use crate::system::etcd::Etcd;
use crate::system::kafka::{Flush, Kafka};
use crate::system::nats::Nats;
use crate::system::postgres::Postgres;
use crate::system::umadb::UmaDb;
use crate::system::{Client as _, Programs, System};
use crate::usage::{Usage, peak_memory_mb};

/// Number of streams that appends go to.
const STREAMS: usize = 1_000;

/// Bytes of an event's data.
pub(crate) const EVENT_BYTES: usize = 256;

pub(crate) type Figures = BTreeMap<Figure, f64>;

/// Input of every measurement.
#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    pub(crate) programs: &'a Programs,
    pub(crate) place: &'a Place,
    pub(crate) warm_up: Duration,
    pub(crate) measure: Duration,
    /// Number of times that the failover load kills the leader.
    pub(crate) kills: usize,
    /// Divisor for the amount of data that is written before a read is measured.
    pub(crate) shrink: usize,
    /// The suspended Kafka cluster, once a measurement has started it.
    pub(crate) kafka: &'a Cell<Option<Kafka>>,
    /// Duration of the load that warms up the JVMs of a new Kafka cluster.
    pub(crate) kafka_warm_up: Duration,
}

impl Setup<'_> {
    fn plan(&self, pace: Pace) -> Plan {
        Plan {
            warm_up: self.warm_up,
            measure: self.measure,
            pace,
        }
    }

    /// Measures one row for one contestant, once.
    ///
    /// # Errors
    /// A server does not start, a response is wrong, or anything else fails.
    pub(crate) async fn measure(
        &self,
        row: &Row,
        contestant: Contestant,
    ) -> anyhow::Result<Figures> {
        match contestant {
            Contestant::Annals => self.on_annals(row).await,
            Contestant::Baseline => {
                let programs = self.programs.with_baseline()?;
                let baseline = Setup {
                    programs: &programs,
                    ..*self
                };
                baseline.on_annals(row).await
            }
            Contestant::Kafka => self.on_kafka(row, Flush::Background).await,
            Contestant::KafkaFsync => self.on_kafka(row, Flush::EveryMessage).await,
            Contestant::AnnalsUnary => {
                self.on::<Annals>(
                    row.nodes,
                    Load::Append {
                        clients: 64,
                        events: 1,
                    },
                )
                .await
            }
            Contestant::AnnalsPlain => self.without_tags(row).await,
            Contestant::AnnalsTls => self.on::<AnnalsTls>(row.nodes, row.load).await,
            Contestant::AnnalsSubscription => self.replaying(row, Replay::Subscription).await,
            Contestant::AnnalsOwnClient => self.replaying(row, Replay::OwnClient).await,
            Contestant::Etcd => self.on::<Etcd>(row.nodes, row.load).await,
            Contestant::Nats => self.on::<Nats<false>>(row.nodes, row.load).await,
            Contestant::NatsFsync => self.on::<Nats<true>>(row.nodes, row.load).await,
            Contestant::Postgres => match row.load {
                Load::ReadIndex { events, index } => {
                    self.read_index::<Postgres>(events, index).await
                }
                load => self.on_one_node::<Postgres>(load).await,
            },
            Contestant::PostgresStandby => self.on::<Postgres>(2, row.load).await,
            Contestant::UmaDb => self.on_one_node::<UmaDb>(row.load).await,
        }
    }

    async fn on_annals(&self, row: &Row) -> anyhow::Result<Figures> {
        match row.load {
            Load::BatchAppend { streams, in_flight } => {
                self.batches(row.nodes, streams, in_flight).await
            }
            Load::Conditional { clients, basis } => {
                self.conditional::<Annals>(clients, basis).await
            }
            Load::TaggedAppend { clients, events } => self.tagged_appends(clients, events).await,
            Load::ReadIndex { events, index } => self.read_index::<Annals>(events, index).await,
            load => self.on::<Annals>(row.nodes, load).await,
        }
    }

    async fn replaying(&self, row: &Row, replay: Replay) -> anyhow::Result<Figures> {
        let mut system = Annals::start(self.programs, self.place, row.nodes).await?;
        system.replay = replay;
        self.apply(&mut system, row.load).await
    }

    async fn on_one_node<S: ConditionalSystem>(&self, load: Load) -> anyhow::Result<Figures> {
        match load {
            Load::Conditional { clients, basis } => self.conditional::<S>(clients, basis).await,
            load => self.on::<S>(1, load).await,
        }
    }

    async fn on<S: System>(&self, nodes: usize, load: Load) -> anyhow::Result<Figures> {
        let mut system = S::start(self.programs, self.place, nodes).await?;
        self.apply(&mut system, load).await
    }

    /// Runs a load on a cluster that holds no events.
    async fn apply<S: System>(&self, system: &mut S, load: Load) -> anyhow::Result<Figures> {
        match load {
            Load::Append { clients, events } => {
                let workers = append::appenders(leaders(system, clients).await?, STREAMS, events);
                self.appends(system, workers, Pace::Closed).await
            }
            Load::BatchAppend { .. } => anyhow::bail!("only Annals has this call"),
            Load::Conditional { .. } | Load::TaggedAppend { .. } | Load::ReadIndex { .. } => {
                anyhow::bail!("no tags are modelled for this system")
            }
            Load::CatchUp(fill) => {
                let fill = self.fill(system, fill).await?;
                let reader = leaders(system, 1).await?.remove(0);
                self.catch_up(system, reader, fill.all_events()).await
            }
            Load::Streams { fill, readers } => {
                let fill = self.fill(system, fill).await?;
                let readers = read::stream_readers(leaders(system, readers).await?, fill);
                self.reads(system, readers).await
            }
            Load::LinearReads { fill, readers } => {
                let fill = self.fill(system, fill).await?;
                let readers = read::event_readers(followers(system, readers).await?, fill);
                self.reads(system, readers).await
            }
            Load::Live { clients, rate } => {
                let subscriber = leaders(system, 1).await?.remove(0);
                let workers =
                    live::appenders(leaders(system, clients).await?, subscriber, STREAMS).await?;
                self.appends(system, workers, Pace::Open { rate }).await
            }
            Load::Failover => failover::measure(system, self.kills).await,
            Load::Mixed {
                history,
                streams,
                readers,
            } => {
                let history = self.fill(system, history).await?;
                self.mixed(system, history.all_events(), streams, readers)
                    .await
            }
        }
    }

    /// Writes the data for a read, and returns how much it wrote.
    async fn fill<S: System>(&self, system: &mut S, fill: Fill) -> anyhow::Result<Fill> {
        let fill = fill.shrunk(self.shrink);
        append::fill(leaders(system, fill.clients).await?, fill).await?;
        Ok(fill)
    }

    /// Measures workers that append. Their unit is the event.
    async fn appends<S: System, W: Worker>(
        &self,
        system: &mut S,
        workers: Vec<W>,
        pace: Pace,
    ) -> anyhow::Result<Figures> {
        let (mut figures, used, units) = self.run(system, workers, pace).await?;
        let written = used.written_bytes as f64 / (units as f64 * EVENT_BYTES as f64);
        figures.insert(Figure::WrittenPerByte, written);
        Ok(figures)
    }

    async fn reads<S: System, W: Worker>(
        &self,
        system: &mut S,
        workers: Vec<W>,
    ) -> anyhow::Result<Figures> {
        Ok(self.run(system, workers, Pace::Closed).await?.0)
    }

    /// Runs the workers. The resources of the servers are counted from the first request to the
    /// last, so they are reported with all units of that time, warm-up included.
    async fn run<S: System, W: Worker>(
        &self,
        system: &mut S,
        workers: Vec<W>,
        pace: Pace,
    ) -> anyhow::Result<(Figures, Usage, u64)> {
        let counted = Arc::new(AtomicU64::new(0));
        let before = Usage::of(system.processes())?;
        let measured = run(workers, self.plan(pace), counted.clone()).await?;
        let used = Usage::of(system.processes())?.since(before);
        anyhow::ensure!(
            measured.requests > 0,
            "no request completed during the measurement"
        );
        let units = counted.load(Ordering::Relaxed);
        let mut figures = Figures::from([
            (Figure::Rate, measured.rate()),
            (Figure::P50Ms, measured.milliseconds(0.5)),
            (Figure::P99Ms, measured.milliseconds(0.99)),
        ]);
        figures.extend(servers(system, used, units)?);
        Ok((figures, used, units))
    }

    async fn catch_up<S: System>(
        &self,
        system: &mut S,
        mut reader: S::Client,
        events: u64,
    ) -> anyhow::Result<Figures> {
        let before = Usage::of(system.processes())?;
        let begin = Instant::now();
        reader.read_all(events).await?;
        let seconds = begin.elapsed().as_secs_f64();
        let used = Usage::of(system.processes())?.since(before);
        let mut figures = Figures::from([(Figure::Rate, events as f64 / seconds)]);
        figures.extend(servers(system, used, events)?);
        Ok(figures)
    }
}

/// Returns clients of the current leader.
async fn leaders<S: System>(system: &mut S, clients: usize) -> anyhow::Result<Vec<S::Client>> {
    let leader = system.leader().await?;
    system.clients(leader, clients).await
}

/// Returns clients of the followers, in equal shares.
async fn followers<S: System>(system: &mut S, clients: usize) -> anyhow::Result<Vec<S::Client>> {
    let leader = system.leader().await?;
    let nodes = system.processes().len();
    let mut all = Vec::with_capacity(clients);
    for follower in (0..nodes).filter(|node| *node != leader) {
        all.extend(system.clients(follower, clients / (nodes - 1)).await?);
    }
    Ok(all)
}

/// Returns the resources that the servers used for these units. All servers must be alive.
fn servers<S: System>(system: &mut S, used: Usage, units: u64) -> anyhow::Result<Figures> {
    let mut figures =
        Figures::from([(Figure::CpuPerMillion, used.cpu_seconds * 1e6 / units as f64)]);
    figures.extend(memory(system)?);
    Ok(figures)
}

/// Returns the peak memory of a node, if it can be measured. All servers must be alive.
fn memory<S: System>(system: &mut S) -> anyhow::Result<Option<(Figure, f64)>> {
    for process in system.processes() {
        process.check()?;
    }
    let peak = peak_memory_mb(system.processes())?;
    Ok(peak.map(|megabytes| (Figure::MemoryMb, megabytes)))
}

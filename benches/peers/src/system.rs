//! The interface of a system that can be measured.
//!
//! A [`System`] is a running cluster. Its [`Client`]s offer the same few operations for every
//! system, and check every response. `measure` decides what is sent and when, for all systems
//! alike.

pub(crate) mod annals;
pub(crate) mod conditional;
pub(crate) mod etcd;
mod grpc;
pub(crate) mod kafka;
pub(crate) mod nats;
pub(crate) mod postgres;
pub(crate) mod umadb;

use std::future::Future;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, bail};
use bytes::Bytes;
use futures::stream::BoxStream;
use uuid::Uuid;

use crate::place::Place;
use crate::process::Process;

/// The type of every event, in systems that have event types.
pub(crate) const EVENT_TYPE: &str = "Measured";

/// Number of clients that share one connection, if the protocol allows it: the figures are those of
/// an application and not of one connection.
pub(crate) const CLIENTS_PER_CONNECTION: usize = 16;

/// Number of events that the member of a consumer group may have received and not acknowledged.
pub(crate) const GROUP_IN_FLIGHT: u16 = 1_000;

/// The programs of all systems.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    pub(crate) annals: PathBuf,
    /// Another `annals` program to compare with.
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) etcd: PathBuf,
    /// The directory with the JAR files of Kafka.
    pub(crate) kafka: PathBuf,
    pub(crate) nats: PathBuf,
    /// The directory with `initdb`, `postgres` and `pg_basebackup`.
    pub(crate) postgres: PathBuf,
    pub(crate) umadb: PathBuf,
}

impl Programs {
    /// Returns these programs with the baseline in the place of `annals`.
    pub(crate) fn with_baseline(&self) -> anyhow::Result<Self> {
        Ok(Self {
            annals: self.baseline.clone().context("there is no baseline")?,
            ..self.clone()
        })
    }
}

/// One event to append.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) id: Uuid,
    pub(crate) data: Bytes,
}

/// A stream as its only writer knows it, with what the next append expects.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Head {
    /// Number of events in it; the last one's revision is one less.
    pub(crate) events: u64,
    /// The system's own number of the last append: NATS's sequence, UmaDB's position, etcd's
    /// revision. Zero before the first append.
    pub(crate) last: u64,
}

impl Head {
    /// Returns the head after an append of `events` whose number in the system is `last`.
    ///
    /// # Errors
    /// When `last` does not come after what was there.
    pub(crate) fn advance(&mut self, events: usize, last: u64) -> anyhow::Result<()> {
        if last <= self.last {
            bail!("got {last}, expected a number greater than {}", self.last);
        }
        *self = Self {
            events: self.events + events as u64,
            last,
        };
        Ok(())
    }
}

/// A count of events that another task can watch.
#[derive(Debug, Default)]
pub(crate) struct Progress(AtomicU64);

impl Progress {
    pub(crate) fn add(&self, events: u64) {
        self.0.fetch_add(events, Ordering::Relaxed);
    }

    pub(crate) fn events(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The parts of the mixed load that a system runs, besides appends and replays.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parts {
    pub(crate) subscribers: Subscribers,
    /// It has [`Client::join_group`].
    pub(crate) group: bool,
    /// It has [`Client::create_projections`].
    pub(crate) projections: bool,
}

/// The way in which the subscribers of single streams get their events.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subscribers {
    /// Each has its own subscription, from [`Client::subscribe_to_stream`].
    PerStream,
    /// The server cannot push one stream, so all share one subscription to the whole log.
    Shared,
}

/// A running cluster. Dropping it ends it and removes its data.
pub(crate) trait System: Sized {
    type Client: Client;

    const MIXED: Parts = Parts {
        subscribers: Subscribers::Shared,
        group: false,
        projections: false,
    };

    /// Starts a fresh cluster and waits until it takes appends.
    async fn start(programs: &Programs, place: &Place, nodes: usize) -> anyhow::Result<Self>;

    fn processes(&mut self) -> &mut [Process];

    /// Returns the number of the leader, as the cluster reports it.
    async fn leader(&mut self) -> anyhow::Result<usize>;

    /// Returns clients of one node.
    async fn clients(&mut self, node: usize, count: usize) -> anyhow::Result<Vec<Self::Client>>;
}

/// A client with one request in flight. It checks every response; a wrong one is an error.
pub(crate) trait Client: Send + 'static {
    /// Appends to `stream`, which must be exactly at `head`. The events are durable when this
    /// returns, as the system defines it.
    fn append(
        &mut self,
        stream: &str,
        head: &mut Head,
        events: &[Event],
    ) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Reads one stream that holds this many events.
    fn read_stream(
        &mut self,
        stream: &str,
        events: u64,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Reads this many events of the whole log, from the first one.
    fn read_all(&mut self, events: u64) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Reads the first `events` of a log that is longer and still grows.
    fn replay(
        &mut self,
        _events: u64,
        _progress: &Progress,
    ) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { bail!("no replay from this system is modelled") }
    }

    /// Reads one event linearizably: everything that was acknowledged before is visible.
    fn read_linearizable(
        &mut self,
        _stream: &str,
        _revision: u64,
    ) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { bail!("no linearizable read of this system is modelled") }
    }

    /// Returns the data of every event from now on, as it becomes visible.
    fn subscribe(
        self,
    ) -> impl Future<Output = anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>>> + Send
    where
        Self: Sized,
    {
        async { bail!("no subscription to this system is modelled") }
    }

    /// Like [`Client::subscribe`], for one stream that is still empty.
    fn subscribe_to_stream(
        self,
        _stream: &str,
    ) -> impl Future<Output = anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>>> + Send
    where
        Self: Sized,
    {
        async { bail!("this system has no subscription to one stream") }
    }

    /// Creates a consumer group and joins it as its only member, which acknowledges every event.
    /// All events from now on belong to streams of this category.
    fn join_group(
        self,
        _category: &str,
    ) -> impl Future<Output = anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>>> + Send
    where
        Self: Sized,
    {
        async { bail!("this system has no consumer groups") }
    }

    /// Creates two projections that count the events of a category: one in total, and one for each
    /// stream.
    fn create_projections(
        &mut self,
        _category: &str,
    ) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { bail!("this system has no projections") }
    }

    /// Waits until both projections reflect all acknowledged events, and checks their counts: the
    /// total, and that of one stream.
    fn check_projections(
        &mut self,
        _total: u64,
        _stream: &str,
        _stream_events: u64,
    ) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { bail!("this system has no projections") }
    }
}

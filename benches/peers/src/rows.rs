//! The rows of the comparison and their bars, as data.
//!
//! A row is one load on one kind of deployment. A bar is the value that Annals has to reach in one
//! figure of a row: *must* for a release, *goal* for the work after it.

use serde::{Deserialize, Serialize};

use crate::contestant::Contestant::{
    self, Annals, AnnalsOwnClient, AnnalsPlain, AnnalsSubscription, AnnalsTls, AnnalsUnary, Etcd,
    Kafka, KafkaFsync, Nats, NatsFsync, Postgres, PostgresStandby, UmaDb,
};

/// One load, for every system that supports it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// Number of nodes of a replicated system.
    pub(crate) nodes: usize,
    pub(crate) contestants: &'static [Contestant],
    pub(crate) load: Load,
    /// The unit that is counted.
    pub(crate) unit: &'static str,
    pub(crate) bars: &'static [Bar],
}

/// The kind of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Load {
    /// Appends with this many events each, in a closed loop.
    Append { clients: usize, events: usize },
    /// Single appends over one `BatchAppend` call for each stream.
    BatchAppend { streams: usize, in_flight: usize },
    /// Appends of one event with two tags, each with a condition on both, in a closed loop.
    Conditional { clients: usize, basis: Basis },
    /// Appends with this many events each, with two tags per event and no condition.
    TaggedAppend { clients: usize, events: usize },
    /// One reader reads this many events through an index.
    ReadIndex { events: usize, index: Index },
    /// One consumer reads everything.
    CatchUp(Fill),
    /// Readers read whole streams, picked at random.
    Streams { fill: Fill, readers: usize },
    /// Appends at a fixed rate, each until a subscriber has seen it.
    Live { clients: usize, rate: f64 },
    /// The leader is killed, repeatedly.
    Failover,
    /// Readers read single events on the nodes that do not lead.
    LinearReads { fill: Fill, readers: usize },
    /// Appends at half of the maximum throughput to streams that have one subscriber each, while a
    /// consumer group and two projections process them and readers replay the history.
    Mixed {
        history: Fill,
        streams: usize,
        readers: usize,
    },
}

/// The source of the position in the condition of an append.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Basis {
    /// The writer's previous append. Nothing is read.
    PreviousAppend,
    /// A read of the events that match the condition, before every append.
    Read,
}

/// The way in which Annals finds the events of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Index {
    /// `$ce-X`, with resolved links.
    Category,
    /// `$tag-X`, with resolved links.
    TagStream,
    /// A query for one tag.
    Query,
}

/// Data that is written before a read is measured: every stream gets this many appends of this many
/// events, in turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fill {
    pub(crate) clients: usize,
    pub(crate) streams: usize,
    pub(crate) appends: usize,
    pub(crate) events: usize,
}

impl Fill {
    /// Returns it with fewer streams, but at least one for each client.
    pub(crate) fn shrunk(self, divisor: usize) -> Self {
        Self {
            streams: (self.streams / divisor).max(self.clients),
            ..self
        }
    }

    pub(crate) const fn stream_events(self) -> u64 {
        (self.appends * self.events) as u64
    }

    pub(crate) const fn all_events(self) -> u64 {
        self.streams as u64 * self.stream_events()
    }
}

/// One number of a measurement. Tables list them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Figure {
    /// Appends per second that an open loop schedules.
    OfferedRate,
    /// Throughput, in units per second.
    Rate,
    P50Ms,
    P99Ms,
    P999Ms,
    /// From the scheduled time of an append until a subscriber has its event.
    DeliveryP50Ms,
    DeliveryP99Ms,
    DeliveryP999Ms,
    /// The same until the member of a consumer group has it.
    GroupP99Ms,
    /// Events per second that all replaying readers receive together.
    ReplayRate,
    /// From the end of the schedule until all events are appended, delivered and projected.
    DrainMs,
    /// Serialization failures per 100 acknowledged appends.
    RetriesPercent,
    /// Processor seconds of all servers per million units.
    CpuPerMillion,
    /// Bytes written by all servers per byte of event data.
    WrittenPerByte,
    /// The highest resident memory of a node, in megabytes.
    MemoryMb,
}

impl Figure {
    /// True for throughputs, false for latencies and costs.
    pub(crate) fn more_is_better(self) -> bool {
        matches!(self, Self::OfferedRate | Self::Rate | Self::ReplayRate)
    }
}

/// A value that Annals has to reach. Without claims, it only selects a figure for the summary and
/// for a chart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bar {
    pub(crate) figure: Figure,
    pub(crate) must: &'static [Claim],
    pub(crate) goal: &'static [Claim],
}

/// A condition for the figure of Annals.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Claim {
    AtLeast(f64),
    AtMost(f64),
    /// At least this many times the highest figure of these systems.
    TimesAtLeast(f64, &'static [Contestant]),
    /// At most this many times the figure of this system.
    TimesAtMost(f64, Contestant),
}

use Claim::{AtLeast, AtMost, TimesAtLeast, TimesAtMost};

const REPLICATED: &[Contestant] = &[
    Annals,
    AnnalsTls,
    Etcd,
    Nats,
    NatsFsync,
    Kafka,
    KafkaFsync,
    PostgresStandby,
];
const SUBSCRIBABLE: &[Contestant] = &[Annals, Nats, Kafka, KafkaFsync, PostgresStandby];
const ALONE: &[Contestant] = &[Annals, Postgres, UmaDb];

const fn bar(figure: Figure, must: &'static [Claim], goal: &'static [Claim]) -> Bar {
    Bar { figure, must, goal }
}

/// Bar for appends of one event by many clients.
const SINGLE_APPENDS: Bar = bar(
    Figure::Rate,
    &[
        TimesAtLeast(4.0, &[Etcd]),
        TimesAtLeast(1.0, &[PostgresStandby]),
    ],
    &[TimesAtLeast(5.0, &[Etcd]), TimesAtLeast(1.0, &[Nats])],
);

/// Bar for conditional appends.
const CONDITIONAL_APPENDS: Bar = bar(Figure::Rate, &[], &[TimesAtLeast(1.0, &[Postgres, UmaDb])]);

/// Bar for reads of a tag, which are compared with reads of a category.
const TAG_READS: Bar = bar(Figure::Rate, &[TimesAtLeast(0.5, &[AnnalsPlain])], &[]);

/// The rows, in the order in which they run.
pub(crate) const ROWS: &[Row] = &[
    Row {
        name: "append-3-64",
        title: "Replicated, 64 clients, one event per append",
        nodes: 3,
        contestants: REPLICATED,
        load: Load::Append {
            clients: 64,
            events: 1,
        },
        unit: "events",
        bars: &[
            SINGLE_APPENDS,
            bar(Figure::P99Ms, &[TimesAtMost(0.25, Etcd)], &[AtMost(12.0)]),
            bar(Figure::WrittenPerByte, &[AtMost(16.0)], &[AtMost(10.0)]),
        ],
    },
    Row {
        name: "append-3-256",
        title: "Replicated, 256 clients, one event per append",
        nodes: 3,
        contestants: REPLICATED,
        load: Load::Append {
            clients: 256,
            events: 1,
        },
        unit: "events",
        bars: &[SINGLE_APPENDS, bar(Figure::MemoryMb, &[AtMost(400.0)], &[])],
    },
    Row {
        name: "append-3-1",
        title: "Replicated, 1 client, one event per append",
        nodes: 3,
        contestants: REPLICATED,
        load: Load::Append {
            clients: 1,
            events: 1,
        },
        unit: "events",
        bars: &[bar(
            Figure::P50Ms,
            &[TimesAtMost(0.5, Etcd)],
            &[TimesAtMost(1.0, PostgresStandby)],
        )],
    },
    Row {
        name: "batch-3-16",
        title: "Replicated, BatchAppend: 16 streams, 256 single appends in flight on each",
        nodes: 3,
        contestants: &[Annals, AnnalsUnary, Kafka, KafkaFsync],
        load: Load::BatchAppend {
            streams: 16,
            in_flight: 256,
        },
        unit: "events",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(3.0, &[AnnalsUnary])],
            &[AtLeast(60_000.0)],
        )],
    },
    Row {
        name: "append-3-16x100",
        title: "Replicated, 16 clients, 100 events per append",
        nodes: 3,
        contestants: &[
            Annals,
            Etcd,
            Nats,
            NatsFsync,
            Kafka,
            KafkaFsync,
            PostgresStandby,
            Postgres,
        ],
        load: Load::Append {
            clients: 16,
            events: 100,
        },
        unit: "events",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(2.0, &[Nats])],
            &[AtLeast(180_000.0)],
        )],
    },
    Row {
        name: "append-1-64",
        title: "One node, 64 clients, one event per append",
        nodes: 1,
        contestants: ALONE,
        load: Load::Append {
            clients: 64,
            events: 1,
        },
        unit: "events",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(1.0, &[Postgres, UmaDb])],
            &[TimesAtLeast(1.5, &[Postgres, UmaDb])],
        )],
    },
    Row {
        name: "append-1-16x100",
        title: "One node, 16 clients, 100 events per append",
        nodes: 1,
        contestants: ALONE,
        load: Load::Append {
            clients: 16,
            events: 100,
        },
        unit: "events",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(1.0, &[Postgres, UmaDb])],
            &[AtLeast(250_000.0)],
        )],
    },
    Row {
        name: "conditional-1-64",
        title: "One node, 64 clients, one event with two tags and a condition per append",
        nodes: 1,
        contestants: &[Annals, AnnalsPlain, Postgres, UmaDb],
        load: Load::Conditional {
            clients: 64,
            basis: Basis::PreviousAppend,
        },
        unit: "events",
        bars: &[
            CONDITIONAL_APPENDS,
            bar(
                Figure::CpuPerMillion,
                &[TimesAtMost(1.25, AnnalsPlain)],
                &[],
            ),
        ],
    },
    Row {
        name: "decide-1-64",
        title: "One node, 64 clients read the events of two tags, then append with a condition",
        nodes: 1,
        contestants: ALONE,
        load: Load::Conditional {
            clients: 64,
            basis: Basis::Read,
        },
        unit: "decisions",
        bars: &[CONDITIONAL_APPENDS],
    },
    Row {
        name: "tags-1-16x100",
        title: "One node, 16 clients, 100 events per append, with two tags each",
        nodes: 1,
        contestants: &[Annals, AnnalsPlain],
        load: Load::TaggedAppend {
            clients: 16,
            events: 100,
        },
        unit: "events",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(0.65, &[AnnalsPlain])],
            &[],
        )],
    },
    Row {
        name: "tag-stream",
        title: "One reader reads 1,000,000 events from the streams of ten tags, or of ten categories",
        nodes: 1,
        contestants: &[Annals, AnnalsPlain, Postgres],
        load: Load::ReadIndex {
            events: 1_000_000,
            index: Index::TagStream,
        },
        unit: "events",
        bars: &[TAG_READS],
    },
    Row {
        name: "tag-query",
        title: "One reader reads 1,000,000 events by queries for ten tags, or from ten categories",
        nodes: 1,
        contestants: &[Annals, AnnalsPlain, Postgres],
        load: Load::ReadIndex {
            events: 1_000_000,
            index: Index::Query,
        },
        unit: "events",
        bars: &[TAG_READS],
    },
    Row {
        name: "catch-up",
        title: "One consumer reads 1,000,000 events from the start",
        nodes: 3,
        contestants: &[
            Annals,
            AnnalsTls,
            AnnalsSubscription,
            AnnalsOwnClient,
            Etcd,
            Nats,
            Kafka,
            PostgresStandby,
            UmaDb,
        ],
        load: Load::CatchUp(Fill {
            clients: 16,
            streams: 1_000,
            appends: 10,
            events: 100,
        }),
        unit: "events",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(2.0, &[Nats])],
            &[TimesAtLeast(1.5, &[PostgresStandby, UmaDb])],
        )],
    },
    Row {
        name: "streams",
        title: "64 readers read whole streams of 20 events, picked among 10,000",
        nodes: 3,
        contestants: &[Annals, AnnalsTls, Etcd, Nats, PostgresStandby, UmaDb],
        load: Load::Streams {
            fill: Fill {
                clients: 64,
                streams: 10_000,
                appends: 5,
                events: 4,
            },
            readers: 64,
        },
        unit: "streams",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(1.0, &[PostgresStandby])],
            &[AtLeast(20_000.0)],
        )],
    },
    Row {
        name: "live",
        title: "From an append to a live subscriber, 1,000 appends a second",
        nodes: 3,
        contestants: SUBSCRIBABLE,
        load: Load::Live {
            clients: 64,
            rate: 1_000.0,
        },
        unit: "events",
        bars: &[
            bar(Figure::P50Ms, &[AtMost(2.0)], &[AtMost(1.0)]),
            bar(Figure::P99Ms, &[AtMost(8.0)], &[AtMost(4.0)]),
        ],
    },
    Row {
        name: "mixed",
        title: "Appends at half of the maximum, with 100 subscribers and 4 readers that replay",
        nodes: 3,
        contestants: SUBSCRIBABLE,
        load: Load::Mixed {
            history: Fill {
                clients: 16,
                streams: 1_000,
                appends: 3,
                events: 100,
            },
            streams: 100,
            readers: 4,
        },
        unit: "appends",
        bars: &[
            bar(Figure::Rate, &[], &[]),
            bar(Figure::P99Ms, &[], &[]),
            bar(Figure::DeliveryP99Ms, &[], &[]),
            bar(Figure::ReplayRate, &[], &[]),
        ],
    },
    Row {
        name: "failover",
        title: "The leader is killed: until the next append is acknowledged",
        nodes: 3,
        contestants: &[Annals, Etcd, Nats],
        load: Load::Failover,
        unit: "failovers",
        bars: &[
            bar(Figure::P50Ms, &[AtMost(1_000.0)], &[AtMost(400.0)]),
            bar(Figure::P99Ms, &[AtMost(3_000.0)], &[]),
        ],
    },
    Row {
        name: "linear-reads",
        title: "64 readers read single events on followers, linearizable",
        nodes: 3,
        contestants: &[Annals, Etcd],
        load: Load::LinearReads {
            fill: Fill {
                clients: 16,
                streams: 1_000,
                appends: 1,
                events: 10,
            },
            readers: 64,
        },
        unit: "reads",
        bars: &[bar(
            Figure::Rate,
            &[TimesAtLeast(2.0, &[Etcd])],
            &[TimesAtLeast(4.0, &[Etcd])],
        )],
    },
];

//! The systems that are measured.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A system in the configuration in which it is measured. Tables list them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Contestant {
    Annals,
    /// The other `annals` program that `--baseline` names.
    #[value(skip)]
    Baseline,
    /// Annals with one call per append and 64 clients, to compare its batches with.
    #[value(skip)]
    AnnalsUnary,
    /// Annals in a row with tags, doing the same work without them: it appends events without tags
    /// and conditions, or reads a category.
    #[value(skip)]
    AnnalsPlain,
    /// Annals with TLS, and an ordinary account with a password.
    #[value(skip)]
    AnnalsTls,
    /// Annals in a replay, with a subscription in place of a read.
    #[value(skip)]
    AnnalsSubscription,
    /// Annals in a replay, with its own Rust client, which receives batches.
    #[value(skip)]
    AnnalsOwnClient,
    Etcd,
    /// Without an fsync before the acknowledgement, which is its default.
    Nats,
    /// With `sync_interval: always`.
    NatsFsync,
    /// Without an fsync before the acknowledgement, which is its default.
    Kafka,
    /// With `flush.messages=1`.
    KafkaFsync,
    /// With a synchronous standby.
    PostgresStandby,
    /// A single node.
    Postgres,
    #[serde(rename = "umadb")]
    #[value(name = "umadb")]
    UmaDb,
}

impl Contestant {
    /// True if it is measured when only these systems are selected.
    pub(crate) fn is_among(self, systems: &[Self]) -> bool {
        let system = if self.is_annals() { Self::Annals } else { self };
        systems.is_empty() || systems.contains(&system)
    }

    /// False for the peers.
    pub(crate) fn is_annals(self) -> bool {
        matches!(
            self,
            Self::Annals
                | Self::Baseline
                | Self::AnnalsUnary
                | Self::AnnalsPlain
                | Self::AnnalsTls
                | Self::AnnalsSubscription
                | Self::AnnalsOwnClient
        )
    }

    /// Returns its name in tables.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Annals => "Annals",
            Self::AnnalsUnary => "Annals, unary",
            Self::AnnalsPlain => "Annals, plain",
            Self::AnnalsTls => "Annals + TLS",
            Self::AnnalsSubscription => "Annals, subscription",
            Self::AnnalsOwnClient => "Annals, own client",
            Self::NatsFsync => "NATS + fsync",
            Self::Baseline => "Annals, baseline",
            Self::Kafka => "Kafka",
            Self::KafkaFsync => "Kafka + fsync",
            Self::Etcd => "etcd",
            Self::Nats => "NATS JetStream",
            Self::Postgres => "PostgreSQL",
            Self::PostgresStandby => "PostgreSQL + standby",
            Self::UmaDb => "UmaDB",
        }
    }
}

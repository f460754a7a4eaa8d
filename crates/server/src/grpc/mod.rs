//! The gRPC services, one file or folder each.

pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod connectors;
pub(crate) mod erasures;
pub(crate) mod events;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod gossip;
pub(crate) mod identities;
pub(crate) mod keys;
pub(crate) mod logs;
pub(crate) mod maintenance;
pub(crate) mod monitoring;
pub(crate) mod operations;
pub(crate) mod permissions;
pub(crate) mod persistent_subscriptions;
pub(crate) mod projections;
pub(crate) mod routes;
pub(crate) mod server_features;
pub(crate) mod streams;
pub(crate) mod streams_v2;
pub(crate) mod users;

/// The maximum size of a message to any service except `Streams`, in bytes. It is the framework's default,
/// written out.
/// Limit (requests): OUT_OF_RANGE.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

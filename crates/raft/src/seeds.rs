//! Seeds: the nodes that an empty node contacts to discover its cluster.

use futures::future::BoxFuture;

/// A source of seed addresses, such as a fixed list or DNS.
pub trait Seeds: Send + Sync + 'static {
    /// Resolves the seeds' current addresses. Called again for every discovery round.
    fn resolve(&self) -> BoxFuture<'_, Resolved>;
}

/// The result of resolving seeds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolved {
    /// The `host:port` of each, in any order.
    pub addresses: Vec<String>,
    /// One message for each name that could not be resolved, with the reason.
    pub missing: Vec<String>,
    /// One message for each name that has no records according to a name server. Unlike a failed
    /// lookup, this is an answer, although it may come from an outdated cache.
    pub empty: Vec<String>,
}

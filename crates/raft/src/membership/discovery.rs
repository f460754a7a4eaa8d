//! Finds other nodes through `announce_to`, an address that leads to a random node.
//!
//! If all nodes have moved at once, or are new, no name resolves correctly and no node can announce
//! itself to another one directly. So while a node has no cluster or cannot reach a member, it
//! connects to `announce_to` repeatedly, and exchanges announcements with whichever node responds
//! ([`crate::network::address_book`]). A node that reaches all members makes no such connections.
//!
//! The responses also make up a [`Census`], which [`crate::membership::join`] uses as seeds.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use tokio::time::{Instant, MissedTickBehavior};

use crate::node::Node;
use crate::status::Phase;

/// The interval between connections after a change. They overlap, so that one to a dead node delays
/// nothing.
const FAST_INTERVAL: Duration = Duration::from_millis(50);

/// How long [`FAST_INTERVAL`] applies after the search began or found something new.
const FAST_PERIOD: Duration = Duration::from_secs(10);

/// The interval between connections afterwards, for example while a machine stays down.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);

/// How long all connections must fail before that is logged, and the interval between such lines.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The number of consecutive responses from known nodes that completes a census. One node of four is
/// missed with a probability of 1 in 100,000, and each founder takes its own census.
const COMPLETE_AFTER: u64 = 40;

/// The number of connections, successful or not, before a cluster may be formed. They take a second.
/// If every other one leads to an existing cluster, it is missed with a probability of 1 in a million.
const SEARCHED_AFTER: u64 = 20;

/// The number of connections after which a node that has not responded again is forgotten.
const FORGET_AFTER: u64 = 128;

/// The nodes that have recently responded at `announce_to`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    /// The number of connections so far.
    samples: u64,
    /// The address of each node, and the number of its latest sample. At most [`FORGET_AFTER`].
    nodes: BTreeMap<String, u64>,
    /// The number of samples since the last failure or new node.
    streak: u64,
}

impl Census {
    /// The addresses of the nodes, which may include this node's.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// True once a cluster that responds at `announce_to` would have been found.
    pub(crate) fn has_searched(&self) -> bool {
        self.samples >= SEARCHED_AFTER
    }

    /// True if there is almost certainly no other node at `announce_to`, not even a silent one.
    pub(crate) fn is_complete(&self) -> bool {
        self.streak >= COMPLETE_AFTER
    }

    /// Records the address of the node that responded, or a failure. Returns true if that may change
    /// the next step of an empty node.
    fn record(&mut self, responder: Option<&str>) -> bool {
        self.samples += 1;
        self.nodes
            .retain(|_, sample| self.samples - *sample < FORGET_AFTER);
        let Some(address) = responder else {
            self.streak = 0;
            return self.samples == SEARCHED_AFTER;
        };
        let is_new = self
            .nodes
            .insert(address.to_owned(), self.samples)
            .is_none();
        self.streak = if is_new { 0 } else { self.streak + 1 };
        is_new || self.streak == COMPLETE_AFTER || self.samples == SEARCHED_AFTER
    }
}

/// Searches whenever that is necessary. Runs until it is dropped.
pub(crate) async fn run(node: Node) {
    let Some(announce_to) = &node.config().announce_to else {
        return;
    };
    loop {
        if needs_search(&node) {
            search(&node, announce_to).await;
            node.inner.census.send_replace(Census::default());
        }
        tokio::time::sleep(node.config().heartbeat).await;
    }
}

fn needs_search(node: &Node) -> bool {
    let has_left = matches!(node.phase(), Phase::Removed | Phase::Outdated);
    !has_left && !node.address_book().reaches_all_members()
}

/// Connects to `announce_to` repeatedly, until this node reaches all members.
async fn search(node: &Node, announce_to: &str) {
    let mut hints = node.address_book().watch();
    let mut ticks = tokio::time::interval(FAST_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut changed_at = Instant::now();
    let mut sampled_at = Instant::now();
    let mut quiet_since = Instant::now();
    // Results are counted in the order of their start, or the census could be complete before a
    // connection to a silent node has timed out.
    let mut samples = FuturesOrdered::new();
    while needs_search(node) {
        tokio::select! {
            _ = ticks.tick() => {
                if changed_at.elapsed() < FAST_PERIOD || sampled_at.elapsed() >= SLOW_INTERVAL {
                    sampled_at = Instant::now();
                    samples.push_back(node.connector().sample(announce_to));
                }
            }
            _ = hints.changed() => changed_at = Instant::now(),
            Some(result) = samples.next() => {
                node.inner
                    .census
                    .send_if_modified(|census| census.record(result.as_deref().ok()));
                match result {
                    Ok(_) => quiet_since = Instant::now(),
                    Err(why) if quiet_since.elapsed() >= FAILURE_LOG_INTERVAL => {
                        quiet_since = Instant::now();
                        tracing::warn!(announce_to, %why, "no node responds at `announce_to`; relying on DNS");
                    }
                    Err(why) => tracing::debug!(announce_to, %why, "a connection to `announce_to` failed"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repeat(census: &mut Census, address: &str, count: u64) {
        for _ in 0..count {
            census.record(Some(address));
        }
    }

    #[test]
    fn a_failure_or_a_new_node_restarts_the_census() {
        let mut census = Census::default();
        for disturbance in [Some("a:1"), None, Some("b:1")] {
            census.record(disturbance);
            repeat(&mut census, "a:1", COMPLETE_AFTER - 1);
            assert!(!census.is_complete(), "{disturbance:?}");
            assert!(census.record(Some("a:1")));
            assert!(census.is_complete());
        }
        assert_eq!(census.addresses(), ["a:1", "b:1"]);
    }

    #[test]
    fn a_node_that_no_longer_responds_is_forgotten() {
        let mut census = Census::default();
        census.record(Some("b:1"));
        repeat(&mut census, "a:1", FORGET_AFTER);
        assert_eq!(census.addresses(), ["a:1"]);
    }
}

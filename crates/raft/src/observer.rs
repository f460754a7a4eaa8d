//! Reports of what happens inside a node, for metrics.

use std::time::Duration;

/// Receives a node's events synchronously, on the thread where they happen. An implementation must
/// return quickly and never block. Every method does nothing by default.
#[allow(unused_variables)]
pub trait Observer: Send + Sync + 'static {
    /// The flusher wrote and synced a group of entries.
    fn log_synced(&self, took: Duration, bytes: usize, entries: usize) {}
    /// Entries became durable in this node's log. `took` is measured from their submission.
    fn log_appended(&self, took: Duration) {}
    /// A batch was committed and applied. `took` is measured from its proposal. Called on leaders
    /// only.
    fn committed(&self, took: Duration) {}
    /// A batch was applied to the state.
    fn applied(&self, took: Duration, events: usize) {}
    /// A batch with a client's write to a stream that is not a system stream was applied. `took` is
    /// measured from its proposal on the leader, and from its arrival on a follower. `events` counts
    /// only the events of such writes.
    fn client_write_applied(&self, took: Duration, events: usize) {}
    /// A command was proposed and its outcome is unknown.
    fn proposal_failed(&self) {}
    /// Commands were proposed as one entry.
    fn proposed(&self, commands: usize, bytes: usize) {}
    /// The outcome of a proposed entry is known, or will never be.
    fn settled(&self) {}
    /// A request to a peer failed.
    fn peer_call_failed(&self, peer: u64) {}
    /// A peer was found to run on an outdated copy of its disk, or to have lost
    /// what it had acknowledged.
    fn peer_outdated(&self, peer: u64) {}
    /// A peer responded to a request.
    fn peer_round_trip(&self, peer: u64, took: Duration) {}
    /// This node started an election.
    fn election_started(&self) {}
    /// This node has learned of a new leader. Losing a leader is not reported.
    fn leader_changed(&self) {}
    /// A transfer of missing records to a peer ended.
    fn catch_up_sent(&self, peer: u64, succeeded: bool) {}
}

impl Observer for () {}

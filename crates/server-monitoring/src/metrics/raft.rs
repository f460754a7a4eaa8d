//! Metrics of replication: the log's indexes, the members, and the leader's view of them.

use annals_raft::{Role, Status};
use prometheus::{
    Gauge, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
};

use super::declare::{Declarator, EVENTS, SECONDS, gauge};

pub(super) struct RaftMetrics {
    pub(super) is_leader: IntGauge,
    pub(super) has_leader: IntGauge,
    pub(super) term: IntGauge,
    pub(super) leader_changes: IntCounter,
    pub(super) elections: IntCounter,
    pub(super) proposals: IntCounter,
    pub(super) proposals_failed: IntCounter,
    pub(super) proposals_pending: IntGauge,
    pub(super) clock_offset: Gauge,
    pub(super) commit_index: IntGauge,
    pub(super) applied_index: IntGauge,
    pub(super) last_log_index: IntGauge,
    pub(super) durable_index: IntGauge,
    pub(super) snapshot_index: IntGauge,
    pub(super) purged_index: IntGauge,
    pub(super) position: IntGauge,
    pub(super) voters: IntGauge,
    pub(super) learners: IntGauge,
    pub(super) quorum_acked_seconds: Gauge,
    pub(super) peer_match_index: IntGaugeVec,
    pub(super) peer_reachable: IntGaugeVec,
    pub(super) peer_round_trip: HistogramVec,
    pub(super) peer_failures: IntCounterVec,
    pub(super) commit_duration: Histogram,
    pub(super) apply_duration: Histogram,
    pub(super) events_applied: IntCounter,
    pub(super) entry_commands: Histogram,
    pub(super) catch_ups: IntCounterVec,
    pub(super) peers_outdated: IntCounterVec,
}

impl RaftMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "raft";
        RaftMetrics {
            is_leader: d.gauge("annals_raft_is_leader", "1 on the leader, else 0."),
            has_leader: d.gauge("annals_raft_has_leader", "1 when this node knows a leader, else 0."),
            term: d.gauge("annals_raft_term", "The current term."),
            leader_changes: d.counter("annals_raft_leader_changes_total", "Times that this node saw a new leader."),
            elections: d.counter("annals_raft_elections_total", "Elections started by this node."),
            proposals: d.counter("annals_raft_proposals_total", "Entries this node proposed that were applied."),
            proposals_failed: d.counter(
                "annals_raft_proposals_failed_total",
                "Entries that this node proposed, and whose outcome it never learned.",
            ),
            proposals_pending: d
                .gauge("annals_raft_proposals_pending", "Entries this node proposed that are not applied yet."),
            clock_offset: d.real_gauge(
                "annals_clock_offset_seconds",
                "Seconds by which the log's time is ahead of this machine's clock; negative while \
                 that clock is ahead and is not used.",
            ),
            commit_index: d.gauge("annals_raft_commit_index", "Index of the last committed entry."),
            applied_index: d.gauge("annals_raft_applied_index", "Index of the last applied entry."),
            last_log_index: d.gauge("annals_raft_last_log_index", "Index of the last entry in this node's Raft log."),
            durable_index: d.gauge(
                "annals_raft_durable_index",
                "Index of the last entry whose effects are flushed to disk; later entries are \
                 reapplied after a crash.",
            ),
            snapshot_index: d.gauge(
                "annals_raft_snapshot_index",
                "The last entry that the current snapshot includes. Peers can catch up from it.",
            ),
            purged_index: d.gauge("annals_raft_purged_index", "Index of the last entry purged from the Raft log."),
            position: d.gauge("annals_position", "Position of the latest event on this node."),
            voters: d.gauge("annals_raft_voters", "Voting members."),
            learners: d.gauge("annals_raft_learners", "Non-voting members."),
            quorum_acked_seconds: d.real_gauge(
                "annals_raft_quorum_acked_seconds",
                "On the leader, seconds since a quorum last acknowledged it; 0 on other nodes.",
            ),
            peer_match_index: d.gauges(
                "annals_raft_peer_match_index",
                &["peer"],
                "On the leader, the index of the last entry known to be replicated to the peer.",
            ),
            peer_reachable: d.gauges("annals_raft_peer_reachable", &["peer"], "1 if the last request to the peer succeeded."),
            peer_round_trip: d.histograms(
                "annals_raft_peer_rtt_seconds",
                &["peer"],
                "Replication latency in seconds, from sending entries to a peer to its response, \
                 including its fsync.",
            ),
            peer_failures: d.counters(
                "annals_raft_peer_send_failures_total",
                &["peer"],
                "Failed requests to the peer.",
            ),
            commit_duration: d.histogram(
                "annals_raft_commit_duration_seconds",
                &SECONDS,
                "Commit latency in seconds, from proposing an entry to its outcome.",
            ),
            apply_duration: d.histogram("annals_raft_apply_duration_seconds", &SECONDS, "Seconds to apply one entry."),
            events_applied: d.counter("annals_events_applied_total", "Events written to this node's state."),
            entry_commands: d.histogram(
                "annals_raft_entry_commands",
                &EVENTS,
                "Number of appends that were proposed together as one entry.",
            ),
            catch_ups: d.counters(
                "annals_raft_catch_ups_total",
                &["peer", "result"],
                "Transfers of missing events to a peer too far behind to catch up from the Raft \
                 log, by result.",
            ),
            peers_outdated: d.counters(
                "annals_raft_peers_outdated_total",
                &["peer"],
                "Times that a peer was found to lack entries that it had acknowledged, or to run on an outdated copy \
                 of its disk. Counted at most once in ten seconds.",
            ),
        }
    }

    pub(super) fn refresh(&self, status: &Status) {
        self.is_leader.set(i64::from(status.role == Role::Leader));
        self.has_leader.set(i64::from(status.leader.is_some()));
        self.term.set(gauge(status.term));
        self.commit_index.set(gauge(status.committed));
        self.applied_index.set(gauge(status.applied));
        self.last_log_index.set(gauge(status.last_log));
        self.durable_index.set(gauge(status.durable));
        self.snapshot_index.set(gauge(status.snapshot));
        self.purged_index.set(gauge(status.purged));
        let voters = status.members.iter().filter(|member| member.voter).count();
        self.voters.set(gauge(voters as u64));
        self.learners
            .set(gauge((status.members.len() - voters) as u64));
        // A single voter is its own quorum, and receives no acknowledgements.
        let acked_ago = match status.quorum_acked_ago {
            Some(ago) if voters > 1 => ago.as_secs_f64(),
            _ => 0.0,
        };
        self.quorum_acked_seconds.set(acked_ago);
        // Removed peers must not keep their last values.
        self.peer_match_index.reset();
        self.peer_reachable.reset();
        for member in status
            .members
            .iter()
            .filter(|member| member.id != status.node)
        {
            let peer = member.id.to_string();
            if let Some(matched) = member.matched {
                self.peer_match_index
                    .with_label_values(&[&peer])
                    .set(gauge(matched));
            }
            self.peer_reachable
                .with_label_values(&[&peer])
                .set(i64::from(member.reachable));
        }
    }
}

//! Polls the members for their release, clock and applied index.
//!
//! Consensus messages travel only between the leader and each follower, and carry none of this.
//! Each node therefore polls all members every few seconds. As a result any node can report the
//! cluster's health, and each node notices if its clock is ahead ([`crate::request::wall_clock`]).

use std::time::{Duration, Instant};

use annals_core::Timestamp;
use annals_store::ClockReading;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use uuid::Uuid;

use crate::membership::bootstrap;
use crate::membership::reports::MemberReport;
use crate::node::Node;
use crate::status::{Disk, Member, Status};

/// The interval between two rounds.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the node stops.
pub(crate) async fn run(node: Node) {
    let stopping = node.stopping().clone();
    loop {
        tokio::select! {
            () = poll_all(&node) => {}
            // An entry waits for a clock comparison, and this round may hang on an unresponsive
            // member.
            () = node.clock().wanted() => continue,
            () = stopping.cancelled() => return,
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = node.clock().wanted() => {}
            () = stopping.cancelled() => return,
        }
    }
}

/// Runs one round.
async fn poll_all(node: &Node) {
    let status = node.status();
    let Some(cluster) = status.cluster else {
        return;
    };
    let is_member = |id| status.members.iter().any(|member| member.id == id);
    node.member_reports().retain(is_member);
    node.last_heard().retain(is_member);
    compare_clocks(node, &status);

    let others = status
        .members
        .iter()
        .filter(|member| member.id != status.node);
    let mut polls: FuturesUnordered<_> = others
        .map(|member| poll_member(node, cluster, member))
        .collect();

    // Handle each response as it arrives, so that an unresponsive member delays nothing.
    while let Some(result) = polls.next().await {
        let Some((id, report)) = result else { continue };
        node.member_reports().note(id, report);
        node.last_heard().note(id);
        compare_clocks(node, &status);
    }
}

/// Returns a member's id and report. `None` if it does not respond, or another node does.
async fn poll_member(node: &Node, cluster: Uuid, member: &Member) -> Option<(u64, MemberReport)> {
    let started = Instant::now();
    let reply = bootstrap::probe(node, &member.address).await.ok()?;
    let reading = ClockReading::new(Timestamp::from_ticks(reply.clock), started.elapsed() / 2);

    // Another node may have the address by now.
    if reply.address != member.address {
        node.address_book().disconnect(&member.address);
    }
    let is_same_node = reply.cluster[..] == cluster.as_bytes()[..] && reply.node == member.id;
    if !is_same_node {
        return None;
    }

    let report = MemberReport {
        at: Instant::now(),
        version: reply.version,
        applied: reply.applied,
        disk: reply.disk.map(Disk::from),
        drain_waiting_seconds: reply.stop.map_or(0, |stop| stop.drain_waiting_seconds),
        clock: reading,
    };
    Some((member.id, report))
}

/// Compares this node's clock with the recent readings of the other voters.
fn compare_clocks(node: &Node, status: &Status) {
    if !status.members.iter().any(|member| member.id == status.node) {
        return;
    }
    let others: Vec<u64> = status
        .members
        .iter()
        .filter(|member| member.voter && member.id != status.node)
        .map(|voter| voter.id)
        .collect();
    let readings = node.member_reports().clocks(&others);
    if node.store().compare_clocks(&readings, others.len()) {
        node.clock().note_comparison();
    }
}

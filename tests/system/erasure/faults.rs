//! Erasures while nodes are down, killed or out of disk space.

use annals_client::{Cursor, ErrorCode, Expected, Filter, Item, Source, Subscription};
use annals_proto::annals::v1::erasure_copy::State;
use anyhow::ensure;
use serde_json::json;

use super::cluster::{EXIT_FOUND, Fixture};
use super::copies::{ADA, Copies, append, event, new_marker};
use super::erasures::{self, Erasures, state_of_node};
use super::until;

/// The number of kills after which the job may finish undisturbed. A job that starts again may record
/// further steps, so the kills need a limit.
const KILLS_MAX: usize = 12;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_that_is_down_stays_pending_and_erases_when_it_catches_up() {
    let mut cluster = Fixture::start(3, &[]).await;
    let copies = Copies::make(&cluster).await;
    let absent = cluster.follower().await;
    cluster.nodes.kill(absent);
    let client = cluster.admin().await;
    let request = erasures::of_event(copies.position);
    let erasures = Erasures(client.clone());
    let before = client.cluster().status().await.expect("a status");
    erasures.start(&request).await.expect("started");

    // The report names the node, whose files do have the marker.
    let report = erasures.wait_until_pending(&request.id, 1).await;
    assert_eq!(state_of_node(&report, absent), State::Pending);
    let mut pending = erasures::in_state(&report, State::Pending);
    let row = pending.pop().expect("a pending row").key.clone();
    let id = request.id.parse().expect("a UUID");
    let confirmed = client.erasures().confirm(id, &[row], "it is down").await;
    erasures::assert_rejected(confirmed, ErrorCode::InvalidRequest);
    copies.assert_in_no_response(&cluster).await;
    cluster.search(absent, &copies.marker).exits(EXIT_FOUND);
    let report = erasures.get(&request.id).await.expect("a report");
    assert_eq!(state_of_node(&report, absent), State::Pending);

    // No Raft log has the entries that the node lacks, so it needs a catch-up.
    for port in cluster.nodes.running() {
        let status = cluster.client(port).cluster().status().await;
        let purged = status.expect("a status").purged_index;
        assert!(
            purged > before.last_log_index,
            "node {port} has purged only to {purged}"
        );
    }
    cluster.spawn(absent);
    let report = erasures.wait(&request.id).await;
    copies.assert_erased(&mut cluster, &report).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_that_is_removed_before_it_has_erased_is_reported_manual() {
    let mut cluster = Fixture::start(3, &[]).await;
    let client = cluster.admin().await;
    let marker = new_marker();
    let position = append(&client, ADA, event("Noted", &json!({ "email": marker }))).await;
    cluster.wait_until_current().await;
    let removed = cluster.follower().await;
    let status = cluster.client(removed).cluster().status().await;
    let removed_id = status.expect("a status").node;
    cluster.nodes.kill(removed);

    let request = erasures::of_event(position);
    let erasures = Erasures(client.clone());
    erasures.start(&request).await.expect("started");
    erasures.wait_until_pending(&request.id, 1).await;
    let removal = client.cluster().remove(removed_id, true).await;
    removal.expect("the member is removed");

    let report = erasures.wait(&request.id).await;
    let mut manual = erasures::in_state(&report, State::Manual);
    manual.retain(|copy| copy.kind == erasures::NODE_FILES);
    assert_eq!(manual.len(), 1, "{report:#?}");
    assert_eq!(state_of_node(&report, removed), State::Manual);
    cluster.search(removed, &marker).exits(EXIT_FOUND);
    for port in cluster.nodes.running() {
        assert_eq!(state_of_node(&report, port), State::Done);
        cluster.kill_for_search(port);
        cluster.assert_files_clean(port, &marker);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_that_was_removed_before_the_erasure_is_manual_until_it_is_confirmed() {
    let mut cluster = Fixture::start(3, &[]).await;
    let client = cluster.admin().await;
    let marker = new_marker();
    let position = append(&client, ADA, event("Noted", &json!({ "email": marker }))).await;
    cluster.wait_until_current().await;
    let leader = cluster.leader().await;
    let removed = cluster.follower().await;
    let status = cluster.client(removed).cluster().status().await;
    let removed_id = status.expect("a status").node;
    let row = format!("node-files:{removed_id}");
    cluster.kill_for_search(removed);
    let removal = client.cluster().remove(removed_id, true).await;
    removal.expect("the member is removed");

    let request = erasures::of_event(position);
    let erasures = Erasures(client.clone());
    erasures.start(&request).await.expect("started");
    let report = erasures.wait(&request.id).await;
    cluster.search(removed, &marker).exits(EXIT_FOUND);
    assert_eq!(state_of_node(&report, removed), State::Manual);

    // One unknown row rejects the whole command.
    let status = ["erasure", "show", &request.id];
    let confirm = [
        "erasure",
        "confirm",
        &request.id,
        "--reason",
        "wiped",
        "--yes",
    ];
    let with_unknown = [&confirm[..], &[row.as_str(), "node-files:99"]].concat();
    cluster.command(leader, &with_unknown).exits(3);
    let printed = cluster.command(leader, &status).exits(6).out;
    let advice = format!("annals erasure confirm {} '{row}' --reason", request.id);
    assert!(printed.contains(&advice), "{printed}");

    let all_former_nodes = [&confirm[..], &["node-files"]].concat();
    cluster.command(leader, &all_former_nodes).exits(0);
    let printed = cluster.command(leader, &status).exits(0).out;
    assert!(printed.contains("Confirmed by admin on"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_erasure_finishes_on_a_full_disk() {
    let mut cluster = Fixture::start(3, &[]).await;
    let copies = Copies::make(&cluster).await;

    // A third of the reserve is used. Appends are rejected, and deletions are still accepted.
    let disk = rustix::fs::statvfs(cluster.nodes.path("")).expect("the file system has statistics");
    let reserve = disk.f_bavail * disk.f_frsize / 2 * 3;
    cluster.kill_all();
    for port in cluster.nodes.ports() {
        cluster
            .nodes
            .add_argument(port, &format!("--set=disk_reserve_bytes={reserve}"));
        cluster.spawn(port);
    }
    cluster.wait_until_current().await;
    let client = cluster.admin().await;
    until("the disk is full", async || {
        let events = vec![event("Noted", &json!({}))];
        let appended = client.append("notes", Expected::Any, events).await;
        let code = appended.err().and_then(|error| error.code());
        ensure!(code == Some(ErrorCode::DiskFull), "{code:?}");
        Ok(())
    })
    .await;

    let request = erasures::of_stream(ADA);
    let erasures = Erasures(client);
    erasures.start(&request).await.expect("started");
    let report = erasures.wait(&request.id).await;
    copies.assert_erased(&mut cluster, &report).await;
}

/// Subscribes to the events with which a job records its steps, after a position.
async fn subscribe_to_steps(cluster: &Fixture, port: u16, after: u64) -> Subscription {
    let prefixes = ["$erasure-", "$redactions", "$scrubs"].map(str::to_owned);
    let source = Source::All {
        from: Cursor::At(after),
        filter: Some(Filter::StreamPrefix(prefixes.into())),
        resolve_links: false,
    };
    until("a subscription", async || {
        Ok(cluster.client(port).subscribe(source.clone()).await?)
    })
    .await
}

/// Returns the position of the next step, or of the latest one if several were recorded before the
/// subscription started.
async fn next_step(subscription: &mut Subscription) -> u64 {
    let mut latest = None;
    let mut is_live = false;
    loop {
        match subscription.next().await.expect("the node is running") {
            Item::Event(resolved) => latest = resolved.event.map(|event| event.position),
            Item::CaughtUp => is_live = true,
            Item::Confirmed | Item::Checkpoint(_) => {}
        }
        if let (true, Some(position)) = (is_live, latest) {
            return position;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_job_finishes_although_the_leader_is_killed_at_each_step() {
    let mut cluster = Fixture::start(3, &[]).await;
    let copies = Copies::make(&cluster).await;
    let request = erasures::of_stream(ADA);
    let mut leader = cluster.leader().await;
    let erasures = Erasures(cluster.client(leader));
    let mut step = erasures.start(&request).await.expect("started").position;

    // The request is the first step. Each round kills the leader, and waits for the next step.
    let mut kills = 0;
    while kills < KILLS_MAX {
        cluster.nodes.kill(leader);
        cluster.spawn(leader);
        kills += 1;
        leader = cluster.leader().await;
        let mut steps = subscribe_to_steps(&cluster, leader, step).await;
        let erasures = Erasures(cluster.client(leader));
        tokio::select! {
            biased;
            position = next_step(&mut steps) => step = position,
            _ = erasures.wait(&request.id) => break,
        }
    }
    println!("the leader was killed {kills} times");

    // A repeated request finds the same erasure.
    cluster.wait_until_current().await;
    let erasures = Erasures(cluster.admin().await);
    erasures.start(&request).await.expect("a retry succeeds");
    assert_eq!(cluster.read("$erasures").await.len(), 1);
    let report = erasures.wait(&request.id).await;
    copies.assert_erased(&mut cluster, &report).await;
}

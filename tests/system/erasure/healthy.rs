//! Erasures in a cluster without faults.

use annals_client::{Client, Error, ErrorCode, Expected, GroupConsumer, NackAction, NewEvent};
use annals_proto::annals::v1::erasure_copy::State;
use anyhow::ensure;
use serde_json::json;

use super::cluster::{EXIT_FOUND, Fixture, PASSWORD, files_containing, utf8};
use super::copies::{
    ADA, Copies, MARKED_REVISION, append, create_projection, event, join_new_group, new_marker,
    receive,
};
use super::erasures::{self, Erasures, REASON, assert_rejected, in_state, state_of_node};
use super::until;
use crate::support::run;

/// The size of a segment of the Raft log, in MiB.
const SEGMENT_MIB: usize = 32;

/// With these options, a node flushes its state and purges its Raft log after a few megabytes. The
/// memtable gets about 2 MiB.
const SMALL_LOG: [&str; 2] = ["memory_bytes=42400000", "log_keep_bytes=262144"];

/// Appends until every node has flushed the marker and purged the segment that has it. That segment
/// then waits for reuse with its bytes.
async fn purge_first_segment(cluster: &Fixture) {
    let client = cluster.admin().await;
    let filler = || NewEvent::new("Filler", false, vec![b'x'; 1 << 19]);
    for _ in 0..2 * (SEGMENT_MIB + 1) {
        append(&client, "filler", filler()).await;
    }
    let status = client.cluster().status().await.expect("a status");
    for port in cluster.nodes.running() {
        until("the first segment is purged", async || {
            let purged = cluster.client(port).cluster().status().await?.purged_index;
            if purged < status.last_log_index {
                append(&client, "filler", filler()).await;
            }
            ensure!(purged >= status.last_log_index, "purged to {purged}");
            Ok(())
        })
        .await;
    }
}

/// Acknowledges messages up to the one at this position, and asserts that none has the marker.
async fn assert_not_delivered(consumer: &mut GroupConsumer, marker: &str, last_position: u64) {
    loop {
        let message = receive(consumer).await;
        assert!(!format!("{message:?}").contains(marker), "{message:?}");
        consumer.ack(&message).await.expect("sent");
        let position = message.resolved.event.map(|event| event.position);
        if position == Some(last_position) {
            return;
        }
    }
}

/// Sends the append of the marked event again, as a client does whose response was lost.
async fn retry_append(client: &Client, copies: &Copies) {
    for expected in [Expected::Exactly(MARKED_REVISION - 1), Expected::Any] {
        let retried = client.append(ADA, expected, vec![copies.event.clone()]);
        assert_rejected(retried.await, ErrorCode::InvalidRequest);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_redaction_reaches_every_copy() {
    let mut cluster = Fixture::start(3, &SMALL_LOG).await;
    let copies = Copies::make(&cluster).await;
    let marker = &copies.marker;
    let leader = cluster.leader().await;
    let client = cluster.client(leader);

    // The marker reaches a backup, SST files and a segment that waits for reuse.
    let backups = cluster.nodes.path("backups");
    let create = ["backup", "create", "--to", utf8(&backups)];
    cluster.command(leader, &create).exits(0);
    purge_first_segment(&cluster).await;
    let segments = files_containing(&cluster.nodes.data(leader).join("log"), marker);
    assert!(!segments.is_empty(), "no purged segment has the marker");
    let follower = cluster.follower().await;
    cluster.nodes.kill(follower);
    let found = cluster.search(follower, marker).exits(EXIT_FOUND);
    assert!(format!("{found:?}").contains(".sst"), "{found:#?}");
    cluster.spawn(follower);
    cluster.wait_until_current().await;

    // One group has the event in its buffer, and another one waits for its acknowledgement.
    let (_, mut buffering) = join_new_group(&client, "buffering", 1).await;
    let before_marked = receive(&mut buffering).await;
    let (_, mut retrying) = join_new_group(&client, "retrying", 2).await;
    receive(&mut retrying).await;
    let marked = receive(&mut retrying).await;
    assert!(format!("{marked:?}").contains(marker));

    // A preview names the backup.
    let position = copies.position.to_string();
    let preview = [
        "erasure",
        "create",
        "--event",
        &position,
        "--reason",
        REASON,
        "--dry-run",
    ];
    let preview = cluster.command(leader, &preview).exits(0);
    assert!(preview.out.contains(utf8(&backups)), "{preview:#?}");

    let request = erasures::of_event(copies.position);
    let erasures = Erasures(cluster.client(follower));
    erasures.start(&request).await.expect("started");
    let report = erasures.wait(&request.id).await;
    assert_eq!(report.requested_by, "admin");
    assert_eq!(report.reason, REASON);
    cluster.assert_audited("erasures:start", &request.id).await;

    // Only that event is gone, from the stream and from the state.
    let events = cluster.read(ADA).await;
    let revisions: Vec<u64> = events.iter().map(|event| event.revision).collect();
    assert_eq!(revisions, [MARKED_REVISION - 1, MARKED_REVISION + 1]);
    let placeholder = &cluster.read_with_placeholders(ADA).await[1];
    assert_eq!(placeholder.id, copies.event.id);
    assert_eq!(placeholder.data, "{}");
    let state = client.projections().state("customers", ADA).await;
    let expected = json!({ "email": null, "visits": 2 });
    assert_eq!(state.expect("a state"), expected);

    // No group delivers the event again, and a late reason or snapshot does not store its content.
    let reason = format!("cannot deliver to {marker}");
    let nack = retrying.nack(&marked, NackAction::Park, &reason).await;
    nack.expect("sent");
    buffering.ack(&before_marked).await.expect("sent");
    let groups = client.groups();
    groups
        .replay(&copies.parking, None)
        .await
        .expect("replayed");
    let mut replaying = groups.consume(&copies.parking, 1).await.expect("joined");
    let last = append(&client, ADA, event("Noted", &json!({}))).await;
    for consumer in [&mut buffering, &mut retrying, &mut replaying] {
        assert_not_delivered(consumer, marker, last).await;
    }
    let stale = json!({ "email": marker }).to_string();
    let saved = client.snapshots("state").save(ADA, 2, stale).await;
    assert_rejected(saved, ErrorCode::SnapshotsPaused);

    // The backup still has the marker, and the report says so.
    let search = ["backup", "verify", "--from", utf8(&backups), "--search"];
    run(&[&search[..], &[marker]].concat()).exits(EXIT_FOUND);
    let manual = in_state(&report, State::Manual);
    let names_backup = manual
        .iter()
        .any(|copy| copy.kind == "backup" && format!("{copy:?}").contains(utf8(&backups)));
    assert!(names_backup, "{report:#?}");

    copies.assert_erased(&mut cluster, &report).await;
}

/// With the default options and no further appends, nothing but the erasure flushes or purges.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_command_erases_a_stream_from_an_idle_cluster() {
    let mut cluster = Fixture::start(3, &[]).await;
    let copies = Copies::make(&cluster).await;
    for port in cluster.nodes.running() {
        let segments = files_containing(&cluster.nodes.data(port).join("log"), &copies.marker);
        assert!(!segments.is_empty(), "the Raft log lacks the marker");
    }
    let leader = cluster.leader().await;

    // Neither a preview nor an account without permission changes anything.
    let erase = ["erasure", "create", ADA, "--reason", REASON, "--emitted"];
    let preview = cluster.command(leader, &[&erase[..], &["--dry-run"]].concat());
    let preview = preview.exits(0);
    assert!(!format!("{preview:?}").contains(&copies.marker));
    let users = cluster.client(leader).users();
    let created = users.create("mallory", PASSWORD, "Mallory", &[]).await;
    created.expect("the account is created");
    let mallory = Erasures(cluster.connect(leader, "mallory"));
    let denied = mallory.start(&erasures::of_stream(ADA)).await;
    assert_rejected(denied, ErrorCode::AccessDenied);
    assert_eq!(cluster.read(ADA).await.len(), 3);
    assert_eq!(cluster.read("$erasures").await, []);

    let erased = cluster.command(leader, &[&erase[..], &["--yes", "-o", "json"]].concat());
    let erased = erased.exits(0).json();
    let id = erased["id"].as_str().expect("the id of the erasure");
    let report = Erasures(cluster.client(leader)).wait(id).await;
    assert_eq!(cluster.read(ADA).await, []);
    cluster.assert_audited("streams:erase", ADA).await;
    copies.assert_erased(&mut cluster, &report).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_retry_of_the_append_does_not_bring_the_event_back() {
    let mut cluster = Fixture::start(1, &[]).await;
    let copies = Copies::make(&cluster).await;
    let request = erasures::of_event(copies.position);
    let erasures = Erasures(cluster.admin().await);
    erasures.start(&request).await.expect("started");
    erasures.wait(&request.id).await;
    retry_append(&cluster.admin().await, &copies).await;

    // After a restart, the node finds the id in the stub.
    let port = cluster.leader().await;
    cluster.nodes.kill(port);
    cluster.spawn(port);
    cluster.wait_until_current().await;
    retry_append(&cluster.admin().await, &copies).await;
    copies.assert_in_no_response(&cluster).await;

    // The Raft log records every request, so the erasure is done only after another scrub.
    let erasures = Erasures(cluster.admin().await);
    let report = erasures.wait(&request.id).await;
    copies.assert_erased(&mut cluster, &report).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rejected_retry_makes_its_erasure_pending_until_every_node_has_scrubbed_again() {
    let mut cluster = Fixture::start(3, &[]).await;
    let client = cluster.admin().await;
    let erasures = Erasures(client.clone());
    let marker = new_marker();
    let marked = event("Noted", &json!({ "email": marker }));
    append(&client, ADA, marked.clone()).await;
    let unrelated = append(&client, "notes", event("Noted", &json!({}))).await;
    let unrelated = erasures::of_event(unrelated);
    let mut request = erasures::of_stream(ADA);
    request.tombstone = true;
    for request in [&unrelated, &request] {
        erasures.start(request).await.expect("started");
        erasures.wait(&request.id).await;
    }

    // A node that is down cannot scrub, so the report stays pending however fast the others are.
    let absent = cluster.follower().await;
    cluster.nodes.kill(absent);

    // An ordinary conflict on a stream with a redaction needs no scrub.
    let conflicting = vec![event("Noted", &json!({}))];
    let conflict = client.append("notes", Expected::Exactly(7), conflicting);
    conflict.await.expect_err("the revision is wrong");
    let report = erasures.get(&unrelated.id).await.expect("a report");
    assert_eq!(state_of_node(&report, absent), State::Done);

    let retried = client.append(ADA, Expected::Any, vec![marked]).await;
    assert!(
        matches!(retried, Err(Error::StreamDeleted(_))),
        "{retried:?}"
    );
    let report = erasures.get(&request.id).await.expect("a report");
    assert_eq!(state_of_node(&report, absent), State::Pending);
    let report = erasures.wait_until_pending(&request.id, 1).await;
    assert_eq!(state_of_node(&report, absent), State::Pending);
    let report = erasures.get(&unrelated.id).await.expect("a report");
    assert_eq!(state_of_node(&report, absent), State::Done);

    cluster.spawn(absent);
    erasures.wait(&request.id).await;
    cluster.kill_all();
    for port in cluster.nodes.ports() {
        cluster.assert_files_clean(port, &marker);
    }
}

/// One node and empty events keep this test short.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stream_that_exceeds_one_batch_of_the_job_loses_the_copies_of_every_batch() {
    /// The job takes at most this many events from its queue at once.
    const BATCH_EVENTS: usize = 100_000;
    const EVENTS_PER_APPEND: usize = 5_000;
    const COPIER: &str = "fromCategory('customer').when({
        Noted: (state, event) => { emit('outbox', 'Copied', event.data); },
    })";

    // The marker is in the first and in the last event, and in an emitted copy of each.
    let mut cluster = Fixture::start(1, &[]).await;
    let client = cluster.admin().await;
    create_projection(&client, "sender", COPIER).await;
    let marker = new_marker();
    let marked = || event("Noted", &json!({ "email": marker }));
    append(&client, ADA, marked()).await;
    for _ in 0..BATCH_EVENTS / EVENTS_PER_APPEND {
        let filler = (0..EVENTS_PER_APPEND).map(|_| NewEvent::new("Filler", false, Vec::new()));
        let appended = client.append(ADA, Expected::Any, filler.collect()).await;
        appended.expect("appended");
    }
    append(&client, ADA, marked()).await;
    until("both copies are emitted", async || {
        ensure!(cluster.read("outbox").await.len() == 2);
        Ok(())
    })
    .await;

    let request = erasures::of_stream(ADA);
    let erasures = Erasures(client);
    erasures.start(&request).await.expect("started");
    erasures.wait(&request.id).await;
    assert_eq!(cluster.read("outbox").await, []);
    let port = cluster.leader().await;
    cluster.kill_for_search(port);
    cluster.assert_files_clean(port, &marker);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_retry_just_before_a_shutdown_is_scrubbed_after_the_restart() {
    let mut cluster = Fixture::start(1, &[]).await;
    let port = cluster.nodes.first();
    let client = cluster.admin().await;
    let erasures = Erasures(client.clone());
    let marker = new_marker();
    let marked = event("Noted", &json!({ "email": marker }));
    let position = append(&client, ADA, marked.clone()).await;
    let request = erasures::of_event(position);
    erasures.start(&request).await.expect("started");
    erasures.wait(&request.id).await;

    // The node waits for a second before it requests the scrub.
    let retried = client.append(ADA, Expected::NoStream, vec![marked]).await;
    assert_rejected(retried, ErrorCode::InvalidRequest);
    assert_eq!(cluster.nodes.terminate(port), Some(0));
    cluster.spawn(port);
    cluster.wait_until_current().await;

    Erasures(cluster.admin().await).wait(&request.id).await;
    cluster.kill_all();
    cluster.assert_files_clean(port, &marker);
}

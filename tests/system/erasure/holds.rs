//! Legal holds override retention, deletion and erasure until they are lifted.

use annals_client::{Client, ErrorCode, Expected, Filter, Lifetime, NewEvent, Query};
use annals_proto::annals::v1::ScavengeReply;
use annals_proto::annals::v1::erasure_copy::State;
use annals_proto::annals::v1::legal_hold::Scope;
use annals_proto::annals::v1::scavenge_reply::Phase;
use anyhow::ensure;
use serde_json::json;

use super::cluster::{Fixture, PASSWORD};
use super::copies::{ADA, MAILER, append, create_projection, event, new_marker};
use super::erasures::{self, Erasures, assert_rejected, in_state};
use super::until;

const HOLD: &str = "lawsuit-17";

fn noted() -> NewEvent {
    event("Noted", &json!({}))
}

fn prefix(prefix: &str) -> Scope {
    Scope::Prefix(prefix.to_owned())
}

/// Returns the stream of each `Noted` event that the log still has, whether it is hidden or not.
async fn stored(client: &Client) -> Vec<String> {
    let query = Query {
        filter: Some(Filter::TypePrefix(vec!["Noted".to_owned()])),
        ..Query::default()
    };
    let reading = client.linearizable().events().read(&query).await;
    let events = reading.expect("a read").collect().await.expect("events");
    events.into_iter().map(|event| event.stream).collect()
}

async fn start_scavenge(client: &Client) {
    let started = client.cluster().start_scavenge().await.expect("started");
    assert!(started.carried_out);
}

async fn wait_for_scavenge(client: &Client, is_awaited: impl Fn(&ScavengeReply) -> bool) {
    until("the progress of the scavenge", async || {
        let status = client.cluster().scavenge_status().await?;
        ensure!(is_awaited(&status), "{status:?}");
        Ok(())
    })
    .await;
}

fn is_completed(status: &ScavengeReply) -> bool {
    status.phase() == Phase::Completed
}

async fn scavenge(client: &Client) {
    start_scavenge(client).await;
    wait_for_scavenge(client, is_completed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn held_events_survive_until_the_hold_is_lifted() {
    let mut cluster = Fixture::start(1, &[]).await;
    let port = cluster.leader().await;
    let client = cluster.client(port);
    let erasures = Erasures(client.clone());
    let held = ["case-aged", "case-closed", "case-deleted", "case-kept"];
    let mut last_position = 0;
    for stream in [&["free-closed"], &held[..]].concat() {
        last_position = append(&client, stream, noted()).await;
    }
    let placed = erasures.place_hold(HOLD, prefix("case-"), false).await;
    placed.expect("the hold is placed");

    // Retention and deletion still hide held events.
    let aged = client.set_metadata("case-aged", Expected::Any, r#"{"$maxAge":1}"#);
    aged.await.expect("the metadata is set");
    let deleted = client.delete("case-deleted", Expected::Any).await;
    deleted.expect("deleted");
    for stream in ["case-closed", "free-closed"] {
        let closed = client.tombstone(stream, Expected::Any).await;
        closed.expect("tombstoned");
    }
    until("the event has expired", async || {
        ensure!(cluster.read("case-aged").await.is_empty());
        Ok(())
    })
    .await;

    // An erasure is rejected with the name of the hold.
    let redaction = erasures::of_event(last_position);
    for request in [&redaction, &erasures::of_stream("case-kept")] {
        let message = assert_rejected(erasures.start(request).await, ErrorCode::LegalHold);
        assert!(message.contains(HOLD), "{message}");
    }
    assert_eq!(cluster.read("case-kept").await.len(), 1);

    // Only an administrator can lift the hold, and it outlasts a crash.
    let users = client.users();
    let created = users.create("mallory", PASSWORD, "Mallory", &[]).await;
    created.expect("the account is created");
    let mallory = Erasures(cluster.connect(port, "mallory"));
    assert_rejected(mallory.lift_hold(HOLD).await, ErrorCode::AccessDenied);
    cluster.assert_audited("holds:place", HOLD).await;
    cluster.nodes.kill(port);
    cluster.spawn(port);
    cluster.wait_until_current().await;
    let client = cluster.admin().await;
    scavenge(&client).await;
    assert_eq!(stored(&client).await, held);

    let erasures = Erasures(client.clone());
    erasures.lift_hold(HOLD).await.expect("the hold is lifted");
    cluster.assert_audited("holds:lift", HOLD).await;
    scavenge(&client).await;
    assert_eq!(stored(&client).await, ["case-kept"]);
    erasures.start(&redaction).await.expect("started");
    assert_eq!(stored(&client).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_hold_that_is_placed_during_a_scavenge_stops_it_for_its_streams() {
    // The scavenge needs five seconds for the events between the first stream and the last two.
    let cluster = Fixture::start(1, &["scavenge_bytes_per_second=400000"]).await;
    let client = cluster.admin().await;
    append(&client, "case-early", noted()).await;
    for _ in 0..4 {
        let filler = |_| NewEvent::new("Filler", false, vec![b'x'; 1_000]);
        let events = (0..500).map(filler).collect();
        let appended = client.append("filler", Expected::Any, events).await;
        appended.expect("appended");
    }
    let late_position = append(&client, "case-late", noted()).await;
    append(&client, "free-late", noted()).await;
    for stream in ["case-early", "filler", "case-late", "free-late"] {
        client.delete(stream, Expected::Any).await.expect("deleted");
    }

    start_scavenge(&client).await;
    wait_for_scavenge(&client, |status| status.events > 0).await;
    let erasures = Erasures(client.clone());
    let placed = erasures.place_hold(HOLD, prefix("case-"), false).await;
    placed.expect("the hold is placed");
    let status = client.cluster().scavenge_status().await.expect("a status");
    assert!(status.cursor < late_position, "the hold came too late");

    wait_for_scavenge(&client, is_completed).await;
    assert_eq!(stored(&client).await, ["case-late"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_immutable_hold_also_rejects_whatever_hides_events() {
    let cluster = Fixture::start(1, &[]).await;
    let client = cluster.admin().await;
    append(&client, "ledger", noted()).await;
    let erasures = Erasures(client.clone());
    let scope = Scope::Stream("ledger".to_owned());
    let placed = erasures.place_hold(HOLD, scope, true).await;
    placed.expect("the hold is placed");

    let deleted = client.delete("ledger", Expected::Any).await;
    assert_rejected(deleted, ErrorCode::LegalHold);
    let closed = client.tombstone("ledger", Expected::Any).await;
    assert_rejected(closed, ErrorCode::LegalHold);
    for metadata in [r#"{"$tb":1}"#, r#"{"$maxCount":1}"#, r#"{"$maxAge":1}"#] {
        let set = client.set_metadata("ledger", Expected::Any, metadata).await;
        assert_rejected(set, ErrorCode::LegalHold);
    }

    // The stream still grows, and a stream whose name merely starts alike is not held.
    append(&client, "ledger", noted()).await;
    assert_eq!(cluster.read("ledger").await.len(), 2);
    append(&client, "ledger-2", noted()).await;
    let deleted = client.delete("ledger-2", Expected::Any).await;
    deleted.expect("deleted");

    erasures.lift_hold(HOLD).await.expect("the hold is lifted");
    let deleted = client.delete("ledger", Expected::Any).await;
    deleted.expect("deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_held_copy_is_reported_manual_and_a_retry_erases_it_once_the_hold_is_lifted() {
    let mut cluster = Fixture::start(1, &[]).await;
    let client = cluster.admin().await;
    create_projection(&client, "mailer", MAILER).await;
    let marker = new_marker();
    let changed = event("EmailChanged", &json!({ "email": marker }));
    let position = append(&client, ADA, changed).await;
    let emitted = client.projections().wait(&["mailer"], position).await;
    emitted.expect("the projection has emitted");
    let erasures = Erasures(client);
    let placed = erasures.place_hold(HOLD, prefix("mail-"), false).await;
    placed.expect("the hold is placed");

    let request = erasures::of_event(position);
    erasures.start(&request).await.expect("started");
    let report = erasures.wait(&request.id).await;
    let manual = format!("{:?}", in_state(&report, State::Manual));
    assert!(manual.contains(HOLD), "{report:#?}");
    assert_eq!(cluster.read("mail-ada").await.len(), 1);

    erasures.lift_hold(HOLD).await.expect("the hold is lifted");
    erasures.retry(&request.id).await.expect("retried");
    let report = erasures.wait(&request.id).await;
    assert!(!format!("{report:?}").contains(HOLD), "{report:#?}");
    assert_eq!(cluster.read("mail-ada").await, []);
    let port = cluster.leader().await;
    cluster.kill_for_search(port);
    cluster.assert_files_clean(port, &marker);
}

/// The requests and the runner are in different crates, and only a node connects them.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_immutable_hold_rejects_a_reset_or_faults_the_projection() {
    let cluster = Fixture::start(3, &[]).await;
    let port = cluster.leader().await;
    let admin = cluster.client(port);

    // An ordinary account owns the projection and its streams.
    let users = admin.users();
    let created = users.create("shop", PASSWORD, "Shop", &[]).await;
    created.expect("the account is created");
    let shop = ["shop"];
    let policy = json!({
        "streamPolicies": {
            "own": { "$r": shop, "$w": shop, "$d": shop, "$mr": shop, "$mw": shop },
            "manage": { "$r": [], "$w": [], "$d": [], "$mr": [], "$mw": [], "$manage": shop },
        },
        "streamRules": [
            { "startsWith": "customer-", "policy": "own" },
            { "startsWith": "mail-", "policy": "own" },
            { "startsWith": "$projections-mailer", "policy": "manage" },
        ],
    });
    let permissions = admin.permissions();
    let applied = permissions.apply(&policy.to_string(), Expected::Any).await;
    applied.expect("the policy is applied");
    let client = cluster.connect(port, "shop");
    let projections = client.projections();
    let lifetime = Lifetime::Continuous {
        name: "mailer".to_owned(),
        emit: true,
        track_emitted_streams: true,
    };
    let created = projections.create(&lifetime, MAILER).await;
    created.expect("the projection is created");
    let mut position = 0;
    for stream in ["customer-bob", ADA] {
        let changed = event("EmailChanged", &json!({ "email": "a@example.com" }));
        position = append(&client, stream, changed).await;
    }
    let emitted = projections.wait(&["mailer"], position).await;
    emitted.expect("the projection has emitted");
    let erasures = Erasures(admin.clone());
    let placed = erasures.place_hold(HOLD, prefix("mail-a"), true).await;
    placed.expect("the hold is placed");

    // Neither request changes anything, not even the stream that is not held.
    projections.disable("mailer").await.expect("disabled");
    let message = assert_rejected(projections.reset("mailer").await, ErrorCode::LegalHold);
    assert!(message.contains("mail-ada"), "{message}");
    let deleted = projections.delete_with_emitted("mailer").await;
    assert_rejected(deleted, ErrorCode::LegalHold);
    assert_eq!(cluster.read("mail-bob").await.len(), 1);

    // A hold that comes after the reset faults the projection.
    erasures.lift_hold(HOLD).await.expect("the hold is lifted");
    projections.reset("mailer").await.expect("reset");
    let placed = erasures.place_hold(HOLD, prefix("mail-a"), true).await;
    placed.expect("the hold is placed");
    projections.enable("mailer").await.expect("enabled");
    until("the projection is faulted", async || {
        let info = projections.info("mailer").await?;
        ensure!(info.is_faulted() && info.reason.contains(HOLD), "{info:?}");
        Ok(())
    })
    .await;

    // It continues once the hold is lifted, and has skipped nothing.
    erasures.lift_hold(HOLD).await.expect("the hold is lifted");
    projections.enable("mailer").await.expect("enabled");
    let emitted = projections.wait(&["mailer"], position).await;
    emitted.expect("the projection has emitted again");
    let mails = cluster.read("mail-ada").await;
    let revisions: Vec<u64> = mails.iter().map(|mail| mail.revision).collect();
    assert_eq!(revisions, [1]);
}

//! An erasure redacts the results of the affected partitions only, and reports those that it keeps.

use annals_client::erasures::{Kept, Report, Request, Retry, State, Subject};
use annals_client::{Expected, NewEvent};
use serde_json::json;

use super::{Fixture, SECRET, STATES, and, assert_state, by_stream, collecting, event, row, until};
use crate::support::{Serve, address, free_ports, run};

const RESULTS: &str = "result-streams";

/// Returns a script that computes its partitions, and writes their results to the streams of a pattern.
fn keyed(pattern: &str) -> String {
    let script = collecting("fromCategory('user').partitionBy(e => e.streamId.slice(5))");
    format!("{script}.outputState().outputTo('totals', '{pattern}')")
}

/// Returns the detail of a row that must be manual.
#[track_caller]
fn manual<'r>(report: &'r Report, kind: &str, name: &str) -> &'r str {
    let found = row(&report.copies, kind, name).filter(|row| row.state == State::Manual);
    let found = found.unwrap_or_else(|| panic!("{kind} {name}: {:#?}", report.copies));
    &found.detail
}

/// Returns the values of one kind from a list that must be complete.
#[track_caller]
fn values<'k>(kept: &'k Kept, kind: &str) -> Vec<&'k str> {
    assert!(!kept.truncated, "{kept:#?}");
    let entries = kept.entries.iter().filter(|entry| entry.kind == kind);
    entries.map(|entry| entry.value.as_str()).collect()
}

#[track_caller]
fn kept_streams(report: &Report) -> Vec<&str> {
    let kept = report.kept.as_ref().expect("the job has finished");
    values(kept, "stream-name")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_tag_and_a_partition_key_are_named_in_the_report_and_in_no_record_of_the_erasure() {
    let cluster = Fixture::start(1);
    let script = collecting("fromCategory('user').partitionBy(e => e.data.v)");
    let script = format!("{script}.outputState()");
    cluster.create("p", &script).await;
    let tag = "email:ada@home.example";
    let mut tagged = event(SECRET);
    tagged.metadata = json!({ "$tags": [tag] }).to_string().into();
    let secret = cluster.append_event("user-1", tagged).await;
    cluster.wait(&["p"], secret).await;

    let mut request = Request::new(Subject::stream("user-1"), "a test");
    request.rebuild = true;
    let erasures = cluster.admin.erasures();
    let preview = erasures.preview(&request).await.expect("a preview");
    let started = erasures.start(&request).await.expect("started");
    let report = cluster.finished(started).await;
    assert_state(&report, "p", State::Done);

    let results = format!("$projections-p-{SECRET}-result");
    for kept in [&preview.kept, report.kept.as_ref().expect("a list")] {
        assert_eq!(values(kept, "tag"), [tag]);
        assert_eq!(values(kept, "partition-key"), [SECRET]);
        assert_eq!(values(kept, "stream-name"), [results.as_str(), "user-1"]);
    }
    for stream in ["$redactions".to_owned(), format!("$erasure-{}", report.id)] {
        let read = ["stream", "read", &stream, "-o", "json"];
        let records = cluster.nodes.run_as_admin(&read).exits(0).out;
        assert!(records.contains("user-1"), "{records}");
        assert!(
            !records.contains(SECRET) && !records.contains(tag),
            "{records}"
        );
    }

    // A connector worker still learns the stream of the redacted result.
    let connectors = cluster.admin.connectors();
    let redactions = connectors.redactions_from(0).await.expect("a page");
    let mut events = redactions.iter().flat_map(|redaction| &redaction.events);
    assert!(events.any(|event| event.stream == results));
    let intact = cluster.append("else", "x").await;
    assert!(erasures.describe_redacted(&[intact]).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partition_key_that_cannot_be_named_is_reported_by_the_preview_and_every_run() {
    let cluster = Fixture::start(1);
    let script = "fromCategory('user').partitionBy(e => e.data.v)\
                  .when({ $init: () => ({}), A(s) { s.known = true; } }).outputState()";
    cluster.create("p", script).await;
    let first = cluster.append("user-1", SECRET).await;
    cluster.wait(&["p"], first).await;

    // The second event neither creates the partition nor changes its result.
    let second = cluster.append("user-2", SECRET).await;
    cluster.wait(&["p"], second).await;
    let request = Request::new(Subject::positions([second]), "a test");
    let erasures = cluster.admin.erasures();
    let preview = erasures.preview(&request).await.expect("a preview");
    let report = cluster.redact(second).await;
    let rebuilt = cluster.retry(&report, true).await;
    let retried = cluster.retry(&report, false).await;
    assert_state(&retried, "p", State::Done);

    for copies in [
        &preview.copies,
        &report.copies,
        &rebuilt.copies,
        &retried.copies,
    ] {
        let detail = &row(copies, STATES, "p").expect("a row").detail;
        assert!(detail.contains("`$projections-p-partitions`"), "{detail}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rebuild_keeps_the_results_of_other_partitions_and_their_effects() {
    let cluster = Fixture::start(1);
    let script = format!("options({{ $everyResult: true }}); {}", keyed("total-{0}"));
    cluster.create("p", &script).await;
    let invoices = "fromCategory('total').foreachStream().when({ \
                    Result(s, e) { emit('invoice-' + e.streamId.slice(6), 'Invoice', e.data); } })";
    cluster.create("q", invoices).await;
    let secret = cluster.fill(&["p"]).await;
    let last = cluster.append("user-2", "more").await;
    cluster.wait(&["p"], last).await;
    let after_results = cluster.append("else", "x").await;
    cluster.wait(&["q"], after_results).await;

    // The results stay while the states have the content, and the report says so.
    let report = cluster.redact(secret).await;
    let detail = manual(&report, RESULTS, "p");
    assert!(!detail.contains("total-"), "{detail}");
    let streams = kept_streams(&report);
    assert!(
        streams.contains(&"total-1") && !streams.contains(&"total-2"),
        "{streams:?}"
    );
    assert!(cluster.log_has_secret());

    let report = cluster.retry(&report, true).await;
    assert_state(&report, "p", State::Done);
    assert!(row(&report.copies, RESULTS, "p").is_none());
    assert!(!cluster.log_has_secret());
    let others = [
        json!({ "seen": ["other"] }),
        json!({ "seen": ["other", "more"] }),
    ];
    assert_eq!(cluster.data("total-2"), others);
    assert_eq!(cluster.data("invoice-2"), others);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn results_whose_partition_is_unknown_are_kept_and_reported() {
    let cluster = Fixture::start(1);
    cluster.create("p", &keyed("mixed")).await;
    let secret = cluster.fill(&["p"]).await;

    let report = cluster.erase(Subject::positions([secret]), true).await;
    assert_state(&report, "p", State::Done);
    assert!(manual(&report, RESULTS, "p").contains("unknown whether"));
    assert!(kept_streams(&report).contains(&"mixed"));
    let before_rebuild = &cluster.data("mixed")[..2];
    assert!(before_rebuild.contains(&json!({ "seen": ["other"] })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_shared_result_stream_loses_only_the_results_of_the_affected_partition() {
    let cluster = Fixture::start(1);
    let script = format!(
        "options({{ $everyResult: true }}); {}.outputState().outputTo('links', 'profiles')",
        by_stream()
    );
    cluster.create("p", &script).await;
    let secret = cluster.fill(&["p"]).await;

    let report = cluster.redact(secret).await;
    let last = cluster.append("user-1", "c").await;
    cluster.wait(&["p"], last).await;
    let report = cluster.retry(&report, false).await;
    assert_state(&report, "p", State::Done);
    assert!(row(&report.copies, RESULTS, "p").is_none());
    let expected = [
        json!({ "seen": ["a"] }),
        json!({ "seen": ["other"] }),
        json!({ "seen": ["a", "b"] }),
        json!({ "seen": ["a", "b", "c"] }),
    ];
    assert_eq!(cluster.data("profiles"), expected);

    // The stub of that correction belongs neither to another partition, nor to another projection.
    let other = collecting("fromCategory('team')");
    let other = format!("{other}.outputState().outputTo('profiles')");
    cluster.create("other", &other).await;
    let team = cluster.append("team-1", "x").await;
    cluster.wait(&["other"], team).await;
    cluster.redact(last).await;
    let truncated = cluster
        .client
        .set_metadata("profiles", Expected::Any, r#"{"$maxCount":1}"#);
    truncated.await.expect("truncated");
    let later = cluster.append("user-3", "d").await;
    cluster.wait(&["p"], later).await;
    cluster.scavenge();
    for stream in ["user-2", "team-1"] {
        let report = cluster.erase(Subject::stream(stream), true).await;
        let results: Vec<_> = report
            .copies
            .iter()
            .filter(|row| row.kind == RESULTS)
            .collect();
        assert_eq!(results.len(), 1, "{results:#?}");
        assert_eq!(results[0].detail, "1 event was redacted.");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_does_not_hide_what_was_written_from_the_discarded_states() {
    let cluster = Fixture::start(1);
    let whole = format!("{}.outputState()", collecting("fromCategory('user')"));
    cluster.create("whole", &whole).await;
    cluster
        .create("emitting", &and(&by_stream(), "emit('out', 'Seen', s);"))
        .await;
    let secret = cluster.fill(&["whole", "emitting"]).await;

    // Stopped projections stay at the checkpoint that the restore gives them.
    for name in ["whole", "emitting"] {
        cluster.projections.disable(name).await.expect("disabled");
    }
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    cluster
        .nodes
        .run(&["backup", "create", "--to", &path("old")])
        .exits(0);
    let report = cluster.redact(secret).await;
    cluster
        .nodes
        .run(&["backup", "create", "--to", &path("new")])
        .exits(0);

    let port = free_ports(1);
    let data = path("data");
    run(&[
        "backup",
        "restore",
        "--from",
        &path("old"),
        "--erasures-from",
        &path("new"),
        "--data",
        &data,
        "--node-address",
        &address(port),
    ])
    .exits(0);
    let restored = Fixture::of(Serve::new(port, &data).kill_on_drop().start());
    let erasures = restored.admin.erasures();
    until("the node answers", async || {
        erasures.status(report.id).await.is_ok()
    })
    .await;
    let status = erasures.status(report.id).await;
    let report = restored.finished(status.expect("a report")).await;

    assert_state(&report, "whole", State::Done);
    let results = json!(restored.data("$projections-whole-result")).to_string();
    assert!(!results.contains(SECRET), "{results}");
    manual(&report, "emitted-events", "emitting");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_state_that_was_emitted_after_a_link_is_reported() {
    let cluster = Fixture::start(1);
    let teams = collecting("fromCategory('team').foreachStream()");
    cluster
        .create("p", &and(&teams, "emit('out', 'Seen', s);"))
        .await;
    let secret = cluster.fill(&[]).await;
    let mut last = 0;
    for target in ["1@user-1", "0@user-2"] {
        last = cluster
            .append_event("team-1", NewEvent::new("$>", false, target))
            .await;
    }
    cluster.wait(&["p"], last).await;

    let report = cluster.redact(secret).await;
    assert_state(&report, "p", State::Done);
    manual(&report, "emitted-events", "p");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_retry_still_names_the_stream_of_an_emitted_event_that_was_redacted_separately() {
    let cluster = Fixture::start(1);
    let booking = and(&by_stream(), "emit('ledger-1', 'A', { v: 100 });");
    cluster.create("p", &booking).await;
    let secret = cluster.fill(&["p"]).await;
    let erasures = cluster.admin.erasures();
    let request = Request::new(Subject::positions([secret]), "a test");
    let started = erasures.start(&request).await.expect("started");
    let report = cluster.finished(started).await;

    let ledger = Request::new(Subject::stream("ledger-1"), "a test");
    let started = erasures.start(&ledger).await.expect("started");
    cluster.finished(started).await;

    let report = cluster.retry(&report, false).await;
    assert!(kept_streams(&report).contains(&"ledger-1"), "{report:#?}");

    // So does an erasure that finds only the stub of its emitted event.
    let request = Request::new(Subject::stream("user-2"), "a test");
    let preview = erasures.preview(&request).await.expect("a preview");
    assert!(values(&preview.kept, "stream-name").contains(&"ledger-1"));
    let started = erasures.start(&request).await.expect("started");
    let report = cluster.finished(started).await;
    assert!(kept_streams(&report).contains(&"ledger-1"), "{report:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_preview_lists_what_the_job_redacts_and_emitted_events_stay_unless_requested() {
    let cluster = Fixture::start(1);
    let booking = and(&by_stream(), "emit('ledger-1', 'A', { v: 100 });");
    let script = format!("options({{ $everyResult: true }}); {booking}.outputState()");
    cluster.create("p", &script).await;
    let ledger = collecting("fromCategory('ledger').foreachStream()");
    cluster.create("ledger", &ledger).await;
    let secret = cluster.fill(&["p"]).await;
    let after_bookings = cluster.append("else", "x").await;
    cluster.wait(&["ledger"], after_bookings).await;
    let erasures = cluster.admin.erasures();

    // Of the three results of the partition, the secret is in two. One booking was emitted for it.
    let request = Request::new(Subject::positions([secret]), "a test");
    let preview = erasures.preview(&request).await.expect("a preview");
    let results = row(&preview.copies, RESULTS, "$projections-p-user-1-result").expect("a row");
    assert!(results.detail.starts_with("2 events"), "{results:?}");
    let kept = row(&preview.copies, "emitted-events", "ledger-1").expect("a row");
    assert_eq!(kept.state, State::Manual);
    let (_, position) = kept.detail.rsplit_once(": ").expect("a position");
    assert!(row(&preview.copies, STATES, "ledger").is_none());

    // With the flag, the preview follows the booking into the states of the ledger.
    let with_emitted = Request {
        emitted: true,
        ..request.clone()
    };
    let further = erasures.preview(&with_emitted).await.expect("a preview");
    let redacted = row(&further.copies, "emitted-events", "ledger-1").expect("a row");
    assert_eq!(redacted.state, State::Done);
    assert!(row(&further.copies, STATES, "ledger").is_some());

    let started = erasures.start(&request).await.expect("started");
    let report = cluster.finished(started).await;
    let results = row(&report.copies, RESULTS, "").expect("a row");
    assert_eq!(results.detail, "2 events were redacted.");
    assert!(manual(&report, "emitted-events", "").contains(position));
    assert!(kept_streams(&report).contains(&"ledger-1"));
    assert_eq!(cluster.data("ledger-1").len(), 4);
    assert_eq!(
        cluster.seen("ledger", "ledger-1").await,
        json!([100, 100, 100, 100])
    );

    let retry = Retry {
        emitted: true,
        ..Retry::default()
    };
    let retried = erasures.retry(report.id, retry).await.expect("retried");
    let report = cluster.finished(retried).await;
    let emitted = row(&report.copies, "emitted-events", "").expect("a row");
    assert_eq!(emitted.state, State::Done);
    assert_eq!(
        cluster.seen("ledger", "ledger-1").await,
        json!([100, 100, 100])
    );
}

/// Only a node has the job, a scavenge and two runners at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_scavenged_result_is_followed_to_the_projection_that_has_read_it() {
    let cluster = Fixture::start(1);
    let whole = collecting("fromCategory('user')");
    let upstream = format!("{whole}.outputState().outputTo('all-users')");
    let downstream = "fromCategory('all').foreachStream().when({ $init: () => ({ seen: [] }), \
                      Result(s, e) { s.seen = [...new Set([...s.seen, ...e.data.seen])]; } })";
    cluster.create("up", &upstream).await;
    cluster.create("down", downstream).await;
    let secret = cluster.fill(&["up"]).await;
    let has_read =
        async || cluster.seen("down", "all-users").await == json!(["a", SECRET, "other", "b"]);
    until("the results are read", has_read).await;

    // The later results repeat the content, and stay until a rebuild is allowed. Retention removes them first.
    let report = cluster.redact(secret).await;
    assert_state(&report, "up", State::Manual);
    assert_state(&report, "down", State::Done);
    let truncated = cluster
        .client
        .set_metadata("all-users", Expected::Any, r#"{"$tb":4}"#);
    truncated.await.expect("truncated");
    cluster.scavenge();

    let report = cluster.retry(&report, true).await;
    assert_state(&report, "down", State::Done);
    let is_clean = async || cluster.seen("down", "all-users").await == json!(["a", "other", "b"]);
    until("only the new result is folded", is_clean).await;
}

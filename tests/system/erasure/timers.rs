//! An erasure follows content between timers and the events that they fire, in both directions.

use std::time::{Duration, SystemTime};

use annals_client::{Client, ErrorCode, NewTimer};
use anyhow::ensure;
use serde_json::json;

use super::cluster::{Fixture, utf8};
use super::copies::{append, event, new_marker};
use super::erasures::{self, Erasures, assert_rejected};
use super::until;

const LATER: Duration = Duration::from_secs(3_600);

/// Sets a timer whose event has this note, and returns its position.
async fn set(client: &Client, stream: &str, name: &str, delay: Duration, note: &str) -> u64 {
    let timer = NewTimer {
        stream: stream.to_owned(),
        name: name.to_owned(),
        due: SystemTime::now() + delay,
        if_revision: None,
        event: event("Due", &json!({ "note": note })),
    };
    let appended = client.timers().set(timer).await.expect("set");
    appended.position.expect("a position")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_content_of_a_timer_is_erased_with_its_stream_and_with_its_event() {
    let mut cluster = Fixture::start(1, &[]).await;
    let client = cluster.admin().await;
    let marker = new_marker();

    // The timers of a whole stream precede its first event. One of them is replaced.
    set(&client, "whole", "due", LATER, &marker).await;
    set(&client, "whole", "due", LATER, &marker).await;
    set(&client, "whole@other", "due", LATER, "stays").await;
    append(&client, "whole", event("Opened", &json!({}))).await;

    let without_events = set(&client, "empty", "due", LATER, &marker).await;

    // Of one timer, which was moved, the fired event is redacted, and of the other the timer itself.
    set(&client, "single", "other", LATER, "stays").await;
    set(&client, "single", "by-event", LATER, &marker).await;
    set(&client, "single", "by-event", Duration::ZERO, &marker).await;
    let timer = set(&client, "single", "by-timer", Duration::ZERO, &marker).await;
    let fired = until("both timers fire", async || {
        let fired = cluster.read("single").await;
        ensure!(fired.len() == 2, "{fired:?}");
        Ok(fired[0].position)
    })
    .await;

    // A stream with only timers is not reported as missing, and the event that has ended a timer stays.
    let erasures = Erasures(client.clone());
    let empty = erasures.start(&erasures::of_stream("empty")).await;
    assert_rejected(empty, ErrorCode::InvalidRequest);
    let ended = erasures.start(&erasures::of_event(fired + 1)).await;
    assert!(ended.is_err(), "{ended:?}");

    for (request, expected) in [
        (erasures::of_stream("whole"), "2 events were redacted."),
        (erasures::of_event(fired), "2 events were redacted."),
        (erasures::of_event(timer), "1 event was redacted."),
        (erasures::of_event(without_events), "None found."),
    ] {
        let started = erasures.start(&request).await.expect("started");
        let report = erasures.wait(&started.id).await;
        let row = report.copies.iter().find(|row| row.kind == "timers");
        assert_eq!(row.expect("a row").detail, expected, "{request:?}");
    }

    let pending = client.timers().list(None, "").await.expect("listed").timers;
    let streams: Vec<&str> = pending.iter().map(|timer| timer.stream.as_str()).collect();
    assert_eq!(streams, ["single", "whole@other"]);
    // The export has gaps in the streams of the timers, and can still be imported.
    let port = cluster.leader().await;
    let file = cluster.nodes.path("export.ndjson");
    let export = cluster.command(port, &["log", "export"]).exits(0);
    std::fs::write(&file, export.out).expect("written");
    let target = Fixture::start(1, &[]).await;
    let import = ["log", "import", "--file", utf8(&file)];
    target.command(target.leader().await, &import).exits(0);
    let imported = target.admin().await.timers().list(None, "").await;
    assert_eq!(imported.expect("listed").timers.len(), pending.len());

    cluster.kill_for_search(port);
    cluster.assert_files_clean(port, &marker);
}

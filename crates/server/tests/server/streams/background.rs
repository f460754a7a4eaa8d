//! Which reads are background work, and that throttling does not change what they return.

use std::time::Duration;

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::streams as s;
use s::read_req::Options;
use s::read_req::options::all_options::AllOption;
use s::read_resp::Content;
use tonic::Streaming;
use tonic::transport::Channel;

use super::node::*;
use super::requests::*;

const READ_WORK: &str = r#"annals_background_work_seconds_total{kind="read"}"#;

/// More than the 10,000 events of a short read.
const LONG: u64 = 16_000;

async fn fill(channel: &Channel, stream: &str, count: u64) {
    for _ in 0..count / 1_000 {
        must_append(channel, stream, &events(1_000)).await;
    }
}

fn whole_log() -> Options {
    options(of_all(AllOption::Start(Empty {})))
}

/// Receives this many events of a subscription, and returns their revisions.
async fn receive(subscription: &mut Streaming<s::ReadResp>, count: u64) -> Vec<u64> {
    let mut revisions = Vec::new();
    while (revisions.len() as u64) < count {
        let message = tokio::time::timeout(PATIENCE, subscription.message()).await;
        let response = message.expect("in time").expect("no error");
        if let Some(Content::Event(event)) = response.expect("it does not end").content {
            revisions.push(original(&event).stream_revision);
        }
    }
    revisions
}

#[tokio::test]
async fn only_long_reads_and_catching_up_are_charged_to_the_budget() {
    let node = start();
    let channel = connect(&node.address).await;
    let long = fresh("long");
    let aggregate = fresh("aggregate");

    // A live subscription gets bursts of any size as foreground work.
    let subscribe = || open(&channel, subscribing(forwards(&long)));
    let mut live = subscribe().await.expect("subscribed");
    loop {
        let response = live.message().await.expect("no error").expect("no end");
        if matches!(response.content, Some(Content::CaughtUp(_))) {
            break;
        }
    }
    fill(&channel, &long, LONG).await;
    receive(&mut live, LONG).await;

    // So do an aggregate, the end of a long stream, and a small page of the log.
    fill(&channel, &aggregate, 5_000).await;
    for (short, count) in [
        (limited(forwards(&aggregate), u64::MAX), 5_000),
        (limited(from_revision(&long, LONG - 500), u64::MAX), 500),
        (limited(backwards(&long), 10), 10),
        (limited(whole_log(), 200), 200),
    ] {
        let responses = read(&channel, short).await.expect("read");
        assert_eq!(events_of(&responses).len(), count);
    }

    // So does a long stream that shows only its last events.
    let truncated = fresh("truncated");
    fill(&channel, &truncated, LONG).await;
    let metadata = metadata_event(r#"{"$maxCount": 3000}"#);
    must_append(&channel, &format!("$${truncated}"), &[metadata]).await;
    for short in [forwards(&truncated), backwards(&truncated)] {
        let responses = read(&channel, limited(short, u64::MAX)).await;
        assert_eq!(events_of(&responses.expect("read")).len(), 3_000);
    }
    assert_eq!(metric(&node.address, READ_WORK), 0.0);

    // Each of these is charged, because more than 10,000 events remain after its first page.
    let mut charged = 0.0;
    let mut assert_charged = |what: &str| {
        let before = std::mem::replace(&mut charged, metric(&node.address, READ_WORK));
        assert!(charged > before, "{what}");
    };
    for (what, replay) in [
        ("a long stream", limited(forwards(&long), u64::MAX)),
        ("backwards", limited(backwards(&long), u64::MAX)),
        ("a large page of the log", limited(whole_log(), 1_000)),
    ] {
        read(&channel, replay).await.expect("read");
        assert_charged(what);
    }
    let mut catching_up = subscribe().await.expect("subscribed");
    receive(&mut catching_up, LONG).await;
    assert_charged("a subscription from the start");
    node.stop.cancel();
}

#[tokio::test]
async fn a_loop_of_short_reads_is_charged_like_one_long_read() {
    let node = start();
    let channel = connect(&node.address).await;
    let long = fresh("long");
    let aggregate = fresh("aggregate");
    fill(&channel, &long, 24_000).await;
    must_append(&channel, &aggregate, &events(2)).await;
    let is_charged = async |options| {
        let before = metric(&node.address, READ_WORK);
        read(&channel, options).await.expect("read");
        metric(&node.address, READ_WORK) > before
    };

    // The first and the last 10,000 events are foreground work, and so are all reads beside the loop.
    for from in (0..24_000).step_by(2_000) {
        let page = limited(from_revision(&long, from), 2_000);
        assert_eq!(
            is_charged(page).await,
            (10_000..14_000).contains(&from),
            "{from}"
        );
        assert!(!is_charged(forwards(&aggregate)).await);
        assert!(!is_charged(limited(from_revision(&long, 7), 2)).await);
    }
    node.stop.cancel();
}

#[tokio::test]
async fn readers_on_a_busy_node_get_every_event_once() {
    let node = start();
    let channel = connect(&node.address).await;
    let long = fresh("long");
    fill(&channel, &long, LONG).await;

    // Keep the node busy, so that pages are small and have to wait.
    let appending = channel.clone();
    let appends = tokio::spawn(async move {
        let stream = fresh("busy");
        loop {
            must_append(&appending, &stream, &events(1)).await;
        }
    });
    let limited_now = async {
        while metric(&node.address, "annals_background_limited") == 0.0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, limited_now).await;
    waited.expect("appends limit background work");

    let expected: Vec<u64> = (0..LONG).collect();
    let of_log = || filtered(whole_log(), by_prefix(&long));
    for replay in [forwards(&long), of_log()] {
        let responses = read(&channel, limited(replay, u64::MAX)).await;
        assert_eq!(revisions(&responses.expect("read")), expected);
    }
    for replay in [forwards(&long), of_log()] {
        let mut subscription = open(&channel, subscribing(replay)).await.expect("opened");
        assert_eq!(receive(&mut subscription, LONG).await, expected);
    }
    appends.abort();
    node.stop.cancel();
}

#[tokio::test]
async fn writes_to_system_streams_do_not_limit_background_work() {
    let node = start();
    let channel = connect(&node.address).await;

    // Connecting has written to a stream of an application.
    let idle = async {
        while metric(&node.address, "annals_background_limited") != 0.0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, idle).await;
    waited.expect("the node becomes idle");

    // Checkpoints and the reports of connectors are such writes.
    for _ in 0..20 {
        for _ in 0..20 {
            must_append(&channel, "$reports", &events(1)).await;
        }
        assert_eq!(metric(&node.address, "annals_background_limited"), 0.0);
    }
    node.stop.cancel();
}

//! Subscriptions.

use std::time::Duration;

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::streams as s;
use bytes::Bytes;
use s::append_req;
use s::read_req::Options;
use s::read_resp::Content;
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::node::*;
use super::requests::*;

/// A subscription that is read with a time limit.
struct Subscription(Streaming<s::ReadResp>);

impl Subscription {
    async fn open(channel: &Channel, options: Options) -> Self {
        let mut subscription =
            Subscription(open(channel, subscribing(options)).await.expect("opened"));
        let first = subscription.next().await;
        assert!(
            matches!(&first, Content::Confirmation(confirmation) if !confirmation.subscription_id.is_empty()),
            "{first:?}"
        );
        subscription
    }

    async fn message(&mut self) -> Result<Option<s::ReadResp>, Status> {
        tokio::time::timeout(PATIENCE, self.0.message())
            .await
            .expect("something comes in time")
    }

    async fn next(&mut self) -> Content {
        self.message()
            .await
            .expect("it goes on")
            .expect("it never ends with OK")
            .content
            .expect("set")
    }

    /// Returns everything up to and including the first match.
    async fn until(&mut self, found: impl Fn(&Content) -> bool) -> Vec<Content> {
        let mut all = Vec::new();
        loop {
            all.push(self.next().await);
            if found(all.last().expect("pushed")) {
                return all;
            }
        }
    }

    async fn until_caught_up(&mut self) -> Vec<Content> {
        self.until(|answer| matches!(answer, Content::CaughtUp(_)))
            .await
    }

    async fn events(&mut self, count: usize) -> Vec<Content> {
        let mut all = Vec::new();
        while all.len() < count {
            match self.next().await {
                event @ Content::Event(_) => all.push(event),
                Content::CaughtUp(_) | Content::Checkpoint(_) => {}
                other => panic!("{other:?}"),
            }
        }
        all
    }

    async fn is_silent(&mut self) -> bool {
        tokio::time::timeout(Duration::from_millis(300), self.0.message())
            .await
            .is_err()
    }
}

fn caught_up_at(answer: &Content) -> (Option<i64>, Option<u64>) {
    match answer {
        Content::CaughtUp(caught_up) => {
            assert!(caught_up.timestamp.is_some());
            (
                caught_up.stream_revision,
                caught_up.position.map(|position| position.commit_position),
            )
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_subscription_is_confirmed_catches_up_and_stays_live() {
    let (_node, channel) = serving().await;
    let stream = fresh("subscribed");
    must_append(&channel, &stream, &events(5)).await;
    for (start, behind, last) in [
        (
            RevisionOption::Start(Empty {}),
            vec![0, 1, 2, 3, 4],
            Some(4),
        ),
        (RevisionOption::Revision(0), vec![1, 2, 3, 4], Some(4)),
        (RevisionOption::Revision(3), vec![4], Some(4)),
        (RevisionOption::Revision(4), vec![], Some(4)),
        (RevisionOption::End(Empty {}), vec![], Some(4)),
        (RevisionOption::Revision(u64::MAX), vec![], Some(4)),
    ] {
        let mut subscription =
            Subscription::open(&channel, options(of_stream(&stream, start))).await;
        let caught_up = subscription.until_caught_up().await;
        assert_eq!(revisions(&caught_up), behind, "{start:?}");
        assert_eq!(
            caught_up_at(caught_up.last().expect("one")),
            (last, None),
            "{start:?}"
        );
        assert!(subscription.is_silent().await);
    }
    let mut from_start = Subscription::open(&channel, forwards(&stream)).await;
    from_start.until_caught_up().await;
    must_append(&channel, &stream, &events(2)).await;
    must_append(&channel, &stream, &events(2)).await;
    assert_eq!(revisions(&from_start.events(4).await), [5, 6, 7, 8]);
    assert!(from_start.is_silent().await);
}

#[tokio::test]
async fn only_a_subscriber_that_asks_is_notified_that_it_fell_behind() {
    let (_node, channel) = serving().await;
    let stream = fresh("behind");
    let mut request = tonic::Request::new(s::ReadReq {
        options: Some(subscribing(forwards(&stream))),
    });
    let value = "true".parse().expect("ASCII");
    request.metadata_mut().insert("annals-fell-behind", value);
    let response = streams(&channel).read(request).await.expect("opened");
    let mut asking = Subscription(response.into_inner());
    let mut other = Subscription::open(&channel, forwards(&stream)).await;
    let fell_behind = |answers: &[Content]| {
        answers
            .iter()
            .any(|answer| matches!(answer, Content::FellBehind(_)))
    };
    assert!(!fell_behind(&asking.until_caught_up().await));
    other.until_caught_up().await;

    // One append that is larger than the largest page.
    let large = |_| append_req::ProposedMessage {
        data: Bytes::from(vec![1; 100_000]),
        ..event("T")
    };
    must_append(&channel, &stream, &Vec::from_iter((0..20).map(large))).await;

    let (asked, not_asked) = tokio::join!(asking.until_caught_up(), other.until_caught_up());
    assert!(fell_behind(&asked));
    assert!(!fell_behind(&not_asked));
    assert_eq!(revisions(&asked), Vec::from_iter(0..20));
    assert_eq!(revisions(&not_asked), Vec::from_iter(0..20));
}

#[tokio::test]
async fn a_subscription_cannot_start_beyond_the_end_of_the_log() {
    const BEYOND: u64 = 53_123_456;
    let (_node, channel) = serving().await;
    let last = must_append(&channel, &fresh("checkpoint"), &events(1)).await;
    let sources = |position: u64| {
        [
            options(of_all(at(position))),
            filtered(
                options(of_all(at(position))),
                by_prefix("$idx-ce-checkpoint"),
            ),
            from_revision("$tag-a", position),
            forwards(&format!("$at-{position}@$all")),
        ]
    };

    for source in sources(last) {
        Subscription::open(&channel, source).await;
    }
    for source in sources(BEYOND) {
        let status = open(&channel, subscribing(source))
            .await
            .expect_err("beyond the end");
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
        assert!(status.message().contains("restore"), "{status}");
    }
}

#[tokio::test]
async fn a_subscription_cannot_start_beyond_the_end_of_an_index() {
    let (_node, channel) = serving().await;
    let category = fresh("old").replace('-', "");
    must_append(&channel, &format!("{category}-1"), &events(3)).await;
    must_append(&channel, &fresh("other"), &events(3)).await;

    let index = format!("$ce-{category}");
    Subscription::open(&channel, from_revision(&index, 2)).await;
    let status = open(&channel, subscribing(from_revision(&index, 3)))
        .await
        .expect_err("beyond the end");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    assert!(status.message().contains("import"), "{status}");
}

#[tokio::test]
async fn a_subscription_cannot_start_beyond_the_end_of_a_stream() {
    let (_node, channel) = serving().await;
    let stream = fresh("restored");
    must_append(&channel, &stream, &events(3)).await;

    for source in [from_revision(&stream, 3), from_revision(&fresh("lost"), 1)] {
        let status = open(&channel, subscribing(source))
            .await
            .expect_err("beyond the end");
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
        assert!(status.message().contains("restore"), "{status}");
    }
}

#[tokio::test]
async fn a_subscription_can_start_after_the_first_event_of_a_missing_stream() {
    let (_node, channel) = serving().await;
    let stream = fresh("awaited");
    let mut subscription = Subscription::open(&channel, from_revision(&stream, 0)).await;
    subscription.until_caught_up().await;
    must_append(&channel, &stream, &events(2)).await;
    assert_eq!(revisions(&subscription.events(1).await), [1]);
}

#[tokio::test]
async fn a_missing_stream_is_waited_for() {
    let (_node, channel) = serving().await;
    let stream = fresh("awaited");
    let mut subscription = Subscription::open(&channel, forwards(&stream)).await;
    assert_eq!(caught_up_at(&subscription.next().await), (None, None));
    must_append(&channel, &fresh("other"), &events(1)).await;
    assert!(subscription.is_silent().await);
    must_append(&channel, &stream, &events(1)).await;
    assert_eq!(revisions(&subscription.events(1).await), [0]);
}

#[tokio::test]
async fn a_tombstone_is_the_last_event_and_no_ok() {
    let (_node, channel) = serving().await;
    let stream = fresh("ending");
    must_append(&channel, &stream, &events(1)).await;
    let mut live = Subscription::open(&channel, forwards(&stream)).await;
    live.until_caught_up().await;
    must_append(&channel, &stream, &events(2)).await;
    tombstone(&channel, &stream).await.expect("ended");
    let last = live
        .until(|answer| matches!(answer, Content::Event(event) if original(event).metadata["type"] == "$streamDeleted"))
        .await;
    assert_eq!(
        revisions(&last),
        [1, 2, i64::MAX as u64],
        "what came before is not lost"
    );
    assert_stream_deleted(&live.message().await.expect_err("it ended"), &stream);
}

#[tokio::test]
async fn truncation_hides_the_past_from_a_subscription_but_nothing_new() {
    let (_node, channel) = serving().await;
    let stream = fresh("one");
    must_append(&channel, &stream, &events(5)).await;
    must_append(
        &channel,
        &format!("$${stream}"),
        &[metadata_event(r#"{"$maxCount":1}"#)],
    )
    .await;
    let mut subscription = Subscription::open(&channel, forwards(&stream)).await;
    assert_eq!(revisions(&subscription.until_caught_up().await), [4]);
    must_append(&channel, &stream, &events(20)).await;
    assert_eq!(
        revisions(&subscription.events(20).await),
        (5..25).collect::<Vec<_>>()
    );
    delete(&channel, &stream).await.expect("deleted");
    assert!(
        subscription.is_silent().await,
        "a soft delete is nothing special"
    );
    must_append(&channel, &stream, &events(1)).await;
    assert_eq!(revisions(&subscription.events(1).await), [25]);
}

#[tokio::test]
async fn a_filtered_subscription_sends_checkpoints_without_matches() {
    let (_node, channel) = serving().await;
    let start = must_append(&channel, &fresh("noise"), &events(1)).await;
    must_append(&channel, &fresh("noise"), &events(105)).await;
    let nothing = by_prefix(&word("nothing"));
    let mut subscription =
        Subscription::open(&channel, filtered(options(of_all(at(start))), nothing)).await;
    let caught_up = subscription.until_caught_up().await;
    let checkpoints: Vec<u64> = caught_up
        .iter()
        .filter_map(|answer| match answer {
            Content::Checkpoint(checkpoint) => {
                assert_eq!(checkpoint.commit_position, checkpoint.prepare_position);
                assert!(checkpoint.timestamp.is_some());
                Some(checkpoint.commit_position)
            }
            _ => None,
        })
        .collect();
    assert!(
        checkpoints.len() >= 10,
        "one each ten events: {checkpoints:?}"
    );
    assert_eq!(
        &checkpoints[..10],
        (1..=10).map(|n| start + 10 * n).collect::<Vec<_>>()
    );
    assert!(
        checkpoints.is_sorted_by(|a, b| a < b),
        "none is repeated: {checkpoints:?}"
    );
    let at_end = caught_up_at(caught_up.last().expect("one"));
    assert_eq!(
        at_end,
        (None, checkpoints.last().copied()),
        "and one when it becomes live"
    );

    let position = must_append(&channel, &fresh("noise"), &events(1)).await;
    let idle = subscription
        .until(|answer| matches!(answer, Content::Checkpoint(c) if c.commit_position >= position))
        .await;
    assert!(
        idle.iter()
            .all(|answer| matches!(answer, Content::Checkpoint(_))),
        "fewer than an interval, told when idle"
    );
}

#[tokio::test]
async fn a_selection_by_an_index_can_be_subscribed_to() {
    let (_node, channel) = serving().await;
    let category = word("watched");
    let first = must_append(&channel, &format!("{category}-a"), &events(2)).await;
    let index = by_prefix(&format!("$idx-ce-{category}"));
    let mut subscription = Subscription::open(
        &channel,
        filtered(options(of_all(AllOption::Start(Empty {}))), index),
    )
    .await;
    let caught_up = subscription.until_caught_up().await;
    assert_eq!(positions(&caught_up), [first - 1, first]);
    must_append(&channel, &fresh("noise"), &events(3)).await;
    let second = must_append(&channel, &format!("{category}-b"), &events(1)).await;
    assert_eq!(positions(&subscription.events(1).await), [second]);
}

#[tokio::test]
async fn an_index_can_be_subscribed_to() {
    let (_node, channel) = serving().await;
    let category = word("followed");
    let index = format!("$ce-{category}");
    let mut plain = Subscription::open(&channel, forwards(&index)).await;
    let mut resolved = Subscription::open(&channel, resolving(forwards(&index))).await;
    plain.until_caught_up().await;
    resolved.until_caught_up().await;
    for n in 0..5 {
        must_append(&channel, &format!("{category}-{n}"), &events(2)).await;
    }
    assert_eq!(
        revisions(&plain.events(10).await),
        (0..10).collect::<Vec<_>>()
    );
    let resolved = resolved.events(10).await;
    assert!(
        events_of(&resolved)
            .iter()
            .all(|event| event.event.is_some() && event.link.is_some())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_or_repeated_while_others_write() {
    let (_node, channel) = serving().await;
    let stream = fresh("busy");
    let start = must_append(&channel, &stream, &events(1)).await;
    let writing = {
        let channel = channel.clone();
        let stream = stream.clone();
        tokio::spawn(async move {
            for _ in 0..300 {
                must_append(&channel, &stream, &events(7)).await;
            }
        })
    };
    let mut readers = Vec::new();
    for n in 0..8 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let channel = channel.clone();
        let stream = stream.clone();
        readers.push(tokio::spawn(async move {
            let source = match n % 4 {
                0 => forwards(&stream),
                1 => filtered(options(of_all(at(start - 1))), by_prefix(&stream)),
                2 => options(of_all(at(start - 1))),
                _ => resolving(forwards(&stream)),
            };
            let mut subscription = Subscription::open(&channel, source).await;
            let mut seen = Vec::new();
            while seen.len() < 2101 {
                if let Content::Event(event) = subscription.next().await
                    && original(&event).stream_identifier == identifier(&stream)
                {
                    seen.push(original(&event).stream_revision);
                }
            }
            assert_eq!(seen, (0..2101).collect::<Vec<_>>(), "reader {n}");
        }));
    }
    writing.await.expect("written");
    for reader in readers {
        reader.await.expect("complete");
    }
}

#[tokio::test]
async fn a_stalled_reader_blocks_no_other_client() {
    let (node, channel) = serving().await;
    let stream = fresh("stalled");
    let large = || append_req::ProposedMessage {
        data: Bytes::from(vec![1; 1 << 20]),
        ..event("T")
    };
    for _ in 0..3 {
        must_append(
            &channel,
            &stream,
            &(0..10).map(|_| large()).collect::<Vec<_>>(),
        )
        .await;
    }
    // On its own connection, so that only its own flow control is exhausted.
    let own_channel = connect(&node.address).await;
    let mut stalled = open(&own_channel, subscribing(forwards(&stream)))
        .await
        .expect("opened");
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_serving(&channel).await;
    let mut count = 0;
    while count < 30 {
        if let Some(Content::Event(_)) = stalled
            .message()
            .await
            .expect("it goes on")
            .expect("no end")
            .content
        {
            count += 1;
        }
    }
}

#[tokio::test]
async fn a_node_that_stops_ends_subscriptions_with_unavailable() {
    let node = start();
    let channel = connect(&node.address).await;
    let stream = fresh("stopped");
    must_append(&channel, &stream, &events(2)).await;
    let all = options(of_all(AllOption::Start(Empty {})));
    let mut subscriptions = vec![
        Subscription::open(&channel, forwards(&stream)).await,
        Subscription::open(&channel, all.clone()).await,
        Subscription::open(&channel, filtered(all, by_prefix("x"))).await,
        Subscription::open(&channel, forwards("$ce-stopped")).await,
    ];
    for subscription in &mut subscriptions {
        subscription.until_caught_up().await;
    }
    let (_sender, receiver) = mpsc::channel(1);
    let requests = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let mut batches = streams(&channel)
        .batch_append(requests)
        .await
        .expect("opened")
        .into_inner();
    node.stop.cancel();
    for subscription in &mut subscriptions {
        let status = loop {
            match subscription.message().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("a subscription never ends with OK"),
                Err(status) => break status,
            }
        };
        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }
    let status = batches.message().await.expect_err("the call is ended");
    assert_eq!(status.code(), Code::Unavailable, "{status}");
}

//! Readers that stall for a while and then resume.

use annals_proto::annals::v1::cluster_client::ClusterClient;
use annals_proto::annals::v1::events_client::EventsClient;
use annals_proto::annals::v1::{AppendRequest, ListStreamsRequest, NewEvent};
use annals_proto::batch;
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::streams as s;
use bytes::Bytes;
use s::append_req;
use s::read_req::Options;
use s::read_resp::Content;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use super::node::*;
use super::requests::*;

/// Returns the number of parked readers.
fn parked(address: &str) -> usize {
    metric(address, "annals_readers_parked_total") as usize
}

async fn until_parked(address: &str, readers: usize) {
    let all = async {
        while parked(address) < readers {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(PATIENCE, all)
        .await
        .expect("all are parked");
}

fn sized(bytes: usize) -> append_req::ProposedMessage {
    append_req::ProposedMessage {
        data: Bytes::from(vec![b'x'; bytes]),
        ..event("Sized")
    }
}

/// A node that frees pages early, and a client that receives little at a time.
async fn slow_client() -> (Node, Channel) {
    let node = start_with(|config| config.stall_timeout_ms = 100);
    connect(&node.address).await;
    let endpoint: Endpoint = format!("http://{}", node.address)
        .parse()
        .expect("an address");
    let endpoint = endpoint
        .initial_stream_window_size(65_535)
        .initial_connection_window_size(64 * 1024 * 1024);
    let channel = endpoint.connect().await.expect("it listens");
    (node, channel)
}

/// Takes all that is there: to the end, or until a subscription has caught up.
async fn rest(reader: &mut Streaming<s::ReadResp>) -> Vec<Content> {
    let mut all = Vec::new();
    let taken = async {
        while let Some(answer) = reader.message().await.expect("it is not ended") {
            all.push(answer.content.expect("set"));
            if let Some(Content::CaughtUp(_)) = all.last() {
                break;
            }
        }
    };
    tokio::time::timeout(PATIENCE, taken)
        .await
        .expect("it goes on");
    all
}

/// Returns the parts of responses that are the same for all readers.
fn comparable(answers: &[Content]) -> Vec<String> {
    let told = answers.iter().map(|answer| match answer {
        Content::Event(event) => {
            let target = event
                .event
                .as_ref()
                .map(|event| (&event.stream_identifier, event.stream_revision));
            let bytes = event.event.as_ref().map_or(0, |event| event.data.len());
            let link = original(event);
            format!(
                "event {}@{:?} {} {target:?} {bytes}",
                link.stream_revision, link.stream_identifier, link.commit_position
            )
        }
        Content::CaughtUp(caught_up) => format!(
            "caught up {:?} {:?}",
            caught_up.stream_revision, caught_up.position
        ),
        Content::Confirmation(_) => "confirmed".to_owned(),
        // The places of checkpoints depend on the pages.
        Content::Checkpoint(_) => String::new(),
        other => format!("{other:?}"),
    });
    told.filter(|text| !text.is_empty()).collect()
}

#[tokio::test]
async fn a_stalled_reader_resumes_transparently() {
    let (node, channel) = slow_client().await;
    for _ in 0..40 {
        must_append(&channel, "slow-1", &[sized(20_000), sized(30)]).await;
        must_append(&channel, "links", &[link(3, "slow-1"), link(0, "slow-1")]).await;
    }
    for _ in 0..3 {
        must_append(&channel, "large-1", &[sized(1_000_000), sized(10)]).await;
    }
    let all = || options(of_all(AllOption::Start(Empty {})));
    let last = Options {
        read_direction: 1,
        ..options(of_all(AllOption::End(Empty {})))
    };
    let sources = [
        compatible(forwards("slow-1")),
        compatible(backwards("slow-1")),
        limited(from_revision("slow-1", 5), 60),
        resolving(forwards("links")),
        compatible(resolving(forwards("$ce-slow"))),
        resolving(backwards("$ce-slow")),
        forwards("large-1"),
        all(),
        last,
        filtered(all(), by_prefix("slow")),
        filtered(all(), by_prefix("$idx-ce-slow")),
        filtered(
            Options {
                read_direction: 1,
                ..options(of_all(AllOption::End(Empty {})))
            },
            by_prefix("$idx-ce-slow"),
        ),
    ];
    let subscriptions = sources
        .iter()
        .filter(|options| options.read_direction == 0)
        .cloned()
        .map(subscribing);
    let wanted: Vec<Options> = sources.iter().cloned().chain(subscriptions).collect();
    let mut expected = Vec::new();
    for options in &wanted {
        expected.push(comparable(
            &rest(&mut open(&channel, options.clone()).await.expect("opened")).await,
        ));
    }
    let mut readers = Vec::new();
    for options in &wanted {
        readers.push(open(&channel, options.clone()).await.expect("opened"));
    }
    until_parked(&node.address, readers.len()).await;
    for ((options, reader), expected) in wanted.iter().zip(&mut readers).zip(&expected) {
        assert_eq!(&comparable(&rest(reader).await), expected, "{options:?}");
    }
    // Subscriptions go on.
    must_append(&channel, "slow-1", &[sized(7)]).await;
    for reader in readers.iter_mut().skip(sources.len()).take(1) {
        let next = reader
            .message()
            .await
            .expect("it goes on")
            .expect("no end")
            .content
            .expect("set");
        assert_eq!(revisions(&[next]), [80]);
    }
    node.stop.cancel();
}

/// Reads in batches, and stalls after 15,000 events until it is parked. Returns the revisions of the events.
async fn replay_with_a_stall(node: &Node, channel: &Channel, options: Options) -> Vec<u64> {
    let parked_before = parked(&node.address);
    let grpc = tonic::client::Grpc::new(channel.clone());
    let request = tonic::Request::new(s::ReadReq {
        options: Some(options),
    });
    let call = batch::call(grpc, "/event_store.client.streams.Streams/Read", request);
    let mut responses = call.await.expect("opened").into_inner();

    let mut revisions = Vec::new();
    while let Some(response) = responses.message().await.expect("no error") {
        let received_before = revisions.len();
        let mut entries = &response.batch[..];
        while let Some(entry) = batch::Entry::decode(&mut entries) {
            revisions.push(entry.event.expect("an event").revision);
        }
        match response.content {
            Some(Content::Event(single)) => {
                let event = single.event.expect("an event");
                assert!(
                    event.data.len() > batch::BYTES_MAX,
                    "small events come in batches"
                );
                revisions.push(event.stream_revision);
            }
            Some(Content::CaughtUp(_)) => break,
            Some(_) | None => {}
        }
        if (received_before..revisions.len()).contains(&15_000) {
            until_parked(&node.address, parked_before + 1).await;
        }
    }
    revisions
}

/// These replays are long enough for pages to be built ahead, and in parallel.
#[tokio::test]
async fn a_replay_in_batches_that_stalls_gets_every_event_once() {
    const EVENTS: u64 = 45_000;
    let (node, channel) = slow_client().await;
    for thousand in 0..EVENTS / 1_000 {
        let mut events = events(1_000);
        // These fill a page early, so that the one after it is discarded.
        if (30..33).contains(&thousand) {
            events[500] = sized(2_500_000);
        }
        must_append(&channel, "long-1", &events).await;
    }

    let of_log = filtered(
        options(of_all(AllOption::Start(Empty {}))),
        by_prefix("long"),
    );
    for (options, count) in [
        (subscribing(forwards("long-1")), EVENTS),
        (limited(forwards("long-1"), EVENTS - 7), EVENTS - 7),
        (limited(resolving(forwards("$ce-long")), u64::MAX), EVENTS),
        (limited(of_log, u64::MAX), EVENTS),
    ] {
        let revisions = replay_with_a_stall(&node, &channel, options.clone()).await;
        assert!(revisions.into_iter().eq(0..count), "{options:?}");
    }
    node.stop.cancel();
}

#[tokio::test]
async fn a_page_that_was_read_ahead_of_a_subscriber_does_not_outlive_a_truncation() {
    // The subscriber is not parked, which would also discard that page.
    let node = start();
    connect(&node.address).await;
    let endpoint: Endpoint = format!("http://{}", node.address)
        .parse()
        .expect("an address");
    let endpoint = endpoint.initial_stream_window_size(65_535);
    let channel = endpoint.connect().await.expect("it listens");
    let events: Vec<_> = (0..1_000).map(|_| sized(10_000)).collect();
    must_append(&channel, "ahead-1", &events).await;

    // A full page has about 100 of these events, and the connection holds about 20.
    let mut subscription = open(&channel, subscribing(forwards("ahead-1")))
        .await
        .expect("opened");
    for _ in 0..530 {
        subscription.message().await.expect("no error");
    }
    must_append(&channel, "$$ahead-1", &[metadata_event(r#"{"$tb":999}"#)]).await;
    let late = revisions(&rest(&mut subscription).await).len();
    assert!(late <= 150, "{late} events are more than one page");
    node.stop.cancel();
}

#[tokio::test]
async fn a_partly_sent_event_is_completed_after_truncation() {
    let (node, channel) = slow_client().await;
    must_append(&channel, "large-1", &[sized(1_000_000), sized(1_000_000)]).await;
    let mut readers = Vec::new();
    for options in [forwards("large-1"), subscribing(forwards("large-1"))] {
        readers.push(open(&channel, options).await.expect("opened"));
    }
    until_parked(&node.address, readers.len()).await;
    must_append(&channel, "$$large-1", &[metadata_event(r#"{"$tb":2}"#)]).await;
    for reader in &mut readers {
        assert_eq!(revisions(&rest(reader).await), [0, 1]);
    }
    node.stop.cancel();
}

/// The node has 512 blocking threads, and needs one to apply an append.
#[tokio::test]
async fn listings_that_are_not_read_hold_no_thread_and_no_turn() {
    let (node, channel) = serving().await;
    for batch in 0..4 {
        let new_event = |number| NewEvent {
            id: uuid::Uuid::new_v4().to_string(),
            stream: format!("listed-with-a-name-{batch}-{number}"),
            r#type: "T".to_owned(),
            ..NewEvent::default()
        };
        let request = AppendRequest {
            events: (0..1_000).map(new_event).collect(),
            ..AppendRequest::default()
        };
        let mut client = EventsClient::new(channel.clone());
        client.append(request).await.expect("appended");
    }

    // Start more listings than there are threads, over connections that receive next to nothing.
    let request = ListStreamsRequest {
        prefix: "listed-".to_owned(),
        limit: 10_000,
        ..ListStreamsRequest::default()
    };
    let endpoint: Endpoint = format!("http://{}", node.address)
        .parse()
        .expect("an address");
    let endpoint = endpoint.initial_stream_window_size(1);
    let mut unread = Vec::new();
    for _ in 0..3 {
        let client = ClusterClient::new(endpoint.connect().await.expect("it listens"));
        let start = async |mut client: ClusterClient<_>| client.list_streams(request.clone()).await;
        let listings = futures::future::try_join_all((0..180).map(|_| start(client.clone())));
        unread.extend(listings.await.expect("they start"));
    }

    // An append of this size is not applied inline.
    must_append(&channel, "during-listings", &[sized(100_000)]).await;

    // A client that reads gets every page.
    let listing = ClusterClient::new(channel).list_streams(request).await;
    let mut pages = listing.expect("it starts").into_inner();
    let mut listed = 0;
    let all_pages = async {
        while let Some(page) = pages.message().await.expect("a page") {
            listed += page.streams.len();
        }
    };
    tokio::time::timeout(PATIENCE, all_pages)
        .await
        .expect("it gets its turns");
    assert_eq!(listed, 4_000);
    drop(unread);
}

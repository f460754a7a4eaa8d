//! Consumer groups, as official clients and libraries use them.

use std::time::Duration;

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::persistent_subscriptions as p;
use annals_proto::event_store::client::streams as s;
use futures::{StreamExt as _, stream};
use p::persistent_subscriptions_client::PersistentSubscriptionsClient;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use super::node::*;
use super::requests::*;

fn groups(channel: &Channel) -> PersistentSubscriptionsClient<Channel> {
    PersistentSubscriptionsClient::new(channel.clone())
}

/// Creates a group on a stream, from its beginning.
async fn create(channel: &Channel, stream: &str, settings: p::create_req::Settings) {
    use p::create_req::{
        Options, StreamOptions, options::StreamOption, stream_options::RevisionOption,
    };
    let of_stream = StreamOptions {
        stream_identifier: identifier(stream),
        revision_option: Some(RevisionOption::Start(Empty {})),
    };
    let options = Options {
        stream_option: Some(StreamOption::Stream(of_stream)),
        group_name: "g".to_owned(),
        settings: Some(settings),
        ..Default::default()
    };
    groups(channel)
        .create(p::CreateReq {
            options: Some(options),
        })
        .await
        .expect("created");
}

fn settings() -> p::create_req::Settings {
    use p::create_req::settings::{CheckpointAfter, MessageTimeout};
    p::create_req::Settings {
        max_retry_count: 10,
        min_checkpoint_count: 10,
        max_checkpoint_count: 1_000,
        live_buffer_size: 500,
        read_batch_size: 20,
        history_buffer_size: 500,
        message_timeout: Some(MessageTimeout::MessageTimeoutMs(30_000)),
        checkpoint_after: Some(CheckpointAfter::CheckpointAfterMs(2_000)),
        ..Default::default()
    }
}

async fn info(channel: &Channel, stream: &str) -> p::SubscriptionInfo {
    use p::get_info_req::{Options, options::StreamOption};
    let options = Options {
        stream_option: identifier(stream).map(StreamOption::StreamIdentifier),
        group_name: "g".to_owned(),
    };
    let told = groups(channel)
        .get_info(p::GetInfoReq {
            options: Some(options),
        })
        .await
        .expect("told");
    told.into_inner().subscription_info.expect("of this group")
}

/// Official clients close their side of the call before they cancel it, and read until then.
#[tokio::test]
async fn a_consumer_that_half_closes_is_still_served() {
    let (_node, channel) = serving().await;
    let name = fresh("half-closed");
    create(&channel, &name, settings()).await;
    let options = p::read_req::Options {
        stream_option: identifier(&name).map(p::read_req::options::StreamOption::StreamIdentifier),
        group_name: "g".to_owned(),
        buffer_size: 10,
        ..Default::default()
    };
    let only = p::ReadReq {
        content: Some(p::read_req::Content::Options(options)),
    };
    let mut answers = groups(&channel)
        .read(stream::iter([only]))
        .await
        .expect("joined")
        .into_inner();
    let confirmed = answers
        .message()
        .await
        .expect("no error")
        .expect("not the end")
        .content;
    assert!(
        matches!(
            confirmed,
            Some(p::read_resp::Content::SubscriptionConfirmation(_))
        ),
        "{confirmed:?}"
    );
    // Long enough for the node to notice that nothing more comes.
    assert!(
        tokio::time::timeout(Duration::from_millis(300), answers.next())
            .await
            .is_err(),
        "it waits"
    );
    must_append(&channel, &name, &[event("Happened")]).await;
    let delivered = tokio::time::timeout(PATIENCE, answers.message())
        .await
        .expect("delivered")
        .expect("no error");
    assert!(matches!(
        delivered.expect("not the end").content,
        Some(p::read_resp::Content::Event(_))
    ));

    drop(answers);
    let left = async {
        while !info(&channel, &name).await.connections.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, left)
        .await
        .expect("it is gone with its call");
}

/// Clients that want a checkpoint after each event set only the upper bound.
#[tokio::test]
async fn a_checkpoint_after_each_event_leaves_the_lower_bound_as_it_is() {
    let (_node, channel) = serving().await;
    let name = fresh("each");
    create(
        &channel,
        &name,
        p::create_req::Settings {
            max_checkpoint_count: 1,
            ..settings()
        },
    )
    .await;
    let told = info(&channel, &name).await;
    assert_eq!(
        (told.min_check_point_count, told.max_check_point_count),
        (10, 1)
    );
}

#[tokio::test]
async fn a_live_group_reports_its_waiting_events() {
    let (_node, channel) = serving().await;
    let name = fresh("waits");
    create(&channel, &name, settings()).await;
    must_append(&channel, &name, &events(3)).await;
    let waits = async {
        while info(&channel, &name).await.live_buffer_count != 3 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waits)
        .await
        .expect("three events wait");
}

/// Needs a node, because the runner and the consumer's request handler each do a part.
#[tokio::test]
async fn groups_are_listed_while_others_are_deleted() {
    use p::delete_req::options::StreamOption;
    use p::list_req::options::ListOption;

    let (_node, channel) = serving().await;
    let deleted: Vec<_> = (0..30).map(|number| format!("deleted-{number}")).collect();
    for stream in deleted.iter().map(String::as_str).chain(["stays"]) {
        create(&channel, stream, settings()).await;
    }

    let delete = |stream: &String| {
        let options = p::delete_req::Options {
            stream_option: identifier(stream).map(StreamOption::StreamIdentifier),
            group_name: "g".to_owned(),
        };
        let request = p::DeleteReq {
            options: Some(options),
        };
        async { groups(&channel).delete(request).await.expect("deleted") }
    };
    let list_until_one_is_left = async {
        loop {
            let options = p::list_req::Options {
                list_option: Some(ListOption::ListAllSubscriptions(Empty {})),
            };
            let request = p::ListReq {
                options: Some(options),
            };
            let response = groups(&channel).list(request).await.expect("listed");
            let listed = response.into_inner().subscriptions;
            assert_eq!(listed.last().expect("a group").event_source, "stays");
            if listed.len() == 1 {
                break;
            }
        }
    };
    let delete_all = futures::future::join_all(deleted.iter().rev().map(delete));
    tokio::join!(delete_all, list_until_one_is_left);
}

#[tokio::test]
async fn a_group_skips_the_loaded_events_of_a_deleted_stream() {
    let (_node, channel) = serving().await;
    let name = fresh("deleted");
    create(&channel, &name, settings()).await;
    let until_waiting = async |count: i64| {
        let waits = async {
            while info(&channel, &name).await.live_buffer_count != count {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let waited = tokio::time::timeout(PATIENCE, waits).await;
        waited.expect("this many events wait");
    };

    // The events are discarded even without a consumer.
    must_append(&channel, &name, &events(20)).await;
    until_waiting(20).await;
    delete(&channel, &name).await.expect("deleted");
    until_waiting(0).await;

    // A consumer with one slot gets the first event after the deletion.
    must_append(&channel, &name, &events(20)).await;
    until_waiting(20).await;
    delete(&channel, &name).await.expect("deleted");
    must_append(&channel, &name, &events(1)).await;
    let options = p::read_req::Options {
        stream_option: identifier(&name).map(p::read_req::options::StreamOption::StreamIdentifier),
        group_name: "g".to_owned(),
        buffer_size: 1,
        ..Default::default()
    };
    let join = p::ReadReq {
        content: Some(p::read_req::Content::Options(options)),
    };
    let joined = groups(&channel).read(stream::iter([join])).await;
    let mut responses = joined.expect("joined").into_inner();
    responses.message().await.expect("confirmed");
    let response = tokio::time::timeout(PATIENCE, responses.message()).await;
    let response = response.expect("delivered").expect("no error");
    let Some(p::read_resp::Content::Event(first)) = response.expect("not the end").content else {
        panic!("not an event")
    };
    assert_eq!(first.event.expect("an event").stream_revision, 40);
}

/// Needs a node, because the race is with writes in the Raft log.
#[tokio::test]
async fn a_restart_keeps_the_acks_and_parks_that_are_still_being_written() {
    let (_node, channel) = serving().await;
    let name = fresh("restarted");
    let eager = p::create_req::Settings {
        max_checkpoint_count: 1,
        ..settings()
    };
    create(&channel, &name, eager).await;
    must_append(&channel, &name, &events(101)).await;

    for first_unacked in (0..100).step_by(5) {
        // With one slot, each delivery proves that the group has received the previous response.
        let (requests, receiver) = futures::channel::mpsc::unbounded();
        let send = |content| {
            let content = Some(content);
            requests
                .unbounded_send(p::ReadReq { content })
                .expect("open");
        };
        send(p::read_req::Content::Options(p::read_req::Options {
            stream_option: identifier(&name)
                .map(p::read_req::options::StreamOption::StreamIdentifier),
            group_name: "g".to_owned(),
            buffer_size: 1,
            ..Default::default()
        }));
        let joined = groups(&channel).read(receiver).await;
        let mut responses = joined.expect("joined").into_inner();
        responses.message().await.expect("confirmed");

        let last = first_unacked + 5;
        for revision in first_unacked..=last {
            let response = tokio::time::timeout(PATIENCE, responses.message()).await;
            let response = response.expect("delivered").expect("no error");
            let Some(p::read_resp::Content::Event(event)) = response.expect("not the end").content
            else {
                panic!("not an event")
            };
            let event = event.event.expect("an event");
            assert_eq!(event.stream_revision, revision);
            if revision % 10 == 9 {
                send(p::read_req::Content::Nack(p::read_req::Nack {
                    ids: event.id.into_iter().collect(),
                    action: p::read_req::nack::Action::Park.into(),
                    ..Default::default()
                }));
            } else if revision < last {
                send(p::read_req::Content::Ack(p::read_req::Ack {
                    ids: event.id.into_iter().collect(),
                    ..Default::default()
                }));
            }
        }
        let restarted = groups(&channel).restart_subsystem(Empty {}).await;
        restarted.expect("restarted");
    }
}

/// Applications enable these when they start.
#[tokio::test]
async fn the_standard_projections_are_enabled_and_others_are_not_there() {
    use annals_proto::event_store::client::projections::projections_client::ProjectionsClient;
    use annals_proto::event_store::client::projections::{EnableReq, enable_req};
    let (_node, channel) = serving().await;
    let enable = |name: &str| {
        let options = Some(enable_req::Options {
            name: name.to_owned(),
        });
        let mut client = ProjectionsClient::new(channel.clone());
        async move { client.enable(EnableReq { options }).await }
    };
    for name in [
        "$by_category",
        "$by_event_type",
        "$by_correlation_id",
        "$streams",
    ] {
        enable(name).await.expect("it is on");
    }
    let none = enable("totals").await.expect_err("there is none");
    assert!(
        none.code() == tonic::Code::NotFound && none.message().contains("totals"),
        "{none}"
    );
}

/// Creates a group with `count` events of `bytes` each, and returns its stream.
async fn group_with_events(channel: &Channel, count: usize, bytes: usize) -> String {
    let name = fresh("sized");
    let sized = |event| s::append_req::ProposedMessage {
        data: vec![b'x'; bytes].into(),
        ..event
    };
    let all: Vec<_> = events(count).into_iter().map(sized).collect();
    for some in all.chunks(50) {
        must_append(channel, &name, some).await;
    }
    create(channel, &name, settings()).await;
    name
}

/// Connects a consumer that can receive `window` bytes before it reads, and waits until the group has sent it
/// `count` messages.
async fn consumer(address: &str, stream: &str, window: u32, count: i32) -> Streaming<p::ReadResp> {
    let endpoint: Endpoint = format!("http://{address}").parse().expect("an address");
    let endpoint = endpoint.initial_stream_window_size(window);
    let channel = endpoint.connect().await.expect("it listens");
    let options = p::read_req::Options {
        stream_option: identifier(stream).map(p::read_req::options::StreamOption::StreamIdentifier),
        group_name: "g".to_owned(),
        buffer_size: count,
        ..Default::default()
    };
    let only = p::ReadReq {
        content: Some(p::read_req::Content::Options(options)),
    };

    let observer = connect(address).await;
    let join = async {
        let joined = groups(&channel).read(stream::iter([only])).await;
        while info(&observer, stream).await.total_in_flight_messages < count {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        joined.expect("joined").into_inner()
    };
    let joined = tokio::time::timeout(PATIENCE, join).await;
    joined.expect("the group sends its messages")
}

/// The stall timeout applies only while a large message is being sent.
#[tokio::test]
async fn a_consumer_that_does_not_read_holds_memory_only_for_a_message_that_is_being_sent() {
    // More than this node has for large events, so such an event needs all of that memory.
    const HUGE_BYTES: usize = 8_000_000;
    let node = start_with(|config| {
        config.memory_bytes = 64 * 1024 * 1024;
        config.stall_timeout_ms = 3_600_000;
    });
    let address = &node.address;
    let channel = connect(address).await;
    let first = group_with_events(&channel, 1, HUGE_BYTES).await;
    let second = group_with_events(&channel, 1, HUGE_BYTES).await;
    let can_read_huge_event = async || {
        let mut client = streams(&channel).max_decoding_message_size(2 * HUGE_BYTES);
        let request = s::ReadReq {
            options: Some(forwards(&first)),
        };
        let read = async { client.read(request).await?.into_inner().message().await };
        matches!(tokio::time::timeout(PATIENCE, read).await, Ok(Ok(Some(_))))
    };

    // The second consumer does not wait for the memory of the first, because it could not use it.
    let receiving = consumer(address, &first, 65_535, 1).await;
    let _without_window = consumer(address, &second, 0, 1).await;
    drop(receiving);
    assert!(can_read_huge_event().await);

    // The connection takes the whole of these messages, although the client cannot receive them.
    for event_bytes in [50_000, 100_000] {
        let name = group_with_events(&channel, 1, event_bytes).await;
        let _unread = consumer(address, &name, 1_000, 1).await;
        assert!(can_read_huge_event().await, "beside {event_bytes} bytes");
    }
}

/// They share a connection to the leader.
#[tokio::test]
async fn consumers_that_do_not_read_do_not_block_others_on_a_follower() {
    let nodes = start_three(|_| {});
    let mut follower = None;
    for node in &nodes {
        let channel = connect(&node.address).await;
        if metric(&node.address, "annals_raft_is_leader") == 0.0 {
            follower = Some((&node.address, channel));
        }
    }
    let (address, channel) = follower.expect("only one node leads");

    let mut unread = Vec::new();
    for _ in 0..4 {
        let name = group_with_events(&channel, 250, 10_000).await;
        unread.push(consumer(address, &name, 65_535, 250).await);
    }

    let name = group_with_events(&channel, 1, 1_000_000).await;
    let reading = consumer(address, &name, 65_535, 1).await;
    let confirmation_and_event = reading.take(2).collect::<Vec<_>>();
    let messages = tokio::time::timeout(PATIENCE, confirmation_and_event).await;
    let messages = messages.expect("they arrive");
    assert!(matches!(messages[..], [Ok(_), Ok(_)]));
    nodes.iter().for_each(|node| node.stop.cancel());
}

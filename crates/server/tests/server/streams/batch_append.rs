//! Batch append.

use std::collections::HashMap;
use std::time::Duration;

use annals_proto::event_store::client as v1;
use annals_proto::event_store::client::streams as s;
use annals_proto::event_store::client::uuid::Value as UuidValue;
use futures::stream;
use s::{append_req, batch_append_req, batch_append_resp};
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use uuid::Uuid;

use super::node::*;
use super::requests::*;

fn batch(id: &str, stream: &str, count: usize, is_final: bool) -> s::BatchAppendReq {
    let proposed = |event: append_req::ProposedMessage| batch_append_req::ProposedMessage {
        id: event.id,
        metadata: event.metadata,
        custom_metadata: event.custom_metadata,
        data: event.data,
    };
    s::BatchAppendReq {
        correlation_id: text_id(id),
        options: Some(batch_append_req::Options {
            stream_identifier: identifier(stream),
            expected_stream_position: Some(batch_append_req::options::ExpectedStreamPosition::Any(
                (),
            )),
            deadline_option: None,
        }),
        proposed_messages: events(count).into_iter().map(proposed).collect(),
        is_final,
    }
}

/// Returns the responses by their correlation id. Each must come once.
async fn batches(
    channel: &Channel,
    requests: Vec<s::BatchAppendReq>,
) -> Result<HashMap<String, s::BatchAppendResp>, Status> {
    let mut answers = streams(channel)
        .batch_append(stream::iter(requests))
        .await?
        .into_inner();
    let mut found = HashMap::new();
    while let Some(answer) = answers.message().await? {
        let Some(UuidValue::String(id)) = answer.correlation_id.clone().and_then(|id| id.value)
        else {
            panic!("the correlation id comes back as it was sent: {answer:?}")
        };
        assert!(answer.stream_identifier.is_some(), "Rust unwraps it");
        assert!(
            found.insert(id, answer).is_none(),
            "each id is answered once"
        );
    }
    Ok(found)
}

fn number(n: u128) -> String {
    Uuid::from_u128(n + 1).to_string()
}

fn entry(answer: &s::BatchAppendResp) -> (i32, &str, &str) {
    match &answer.result {
        Some(batch_append_resp::Result::Error(error)) => {
            assert_eq!(error.details.len(), 1, "clients declare one detail");
            (
                error.code,
                &error.message,
                error.details[0]
                    .type_url
                    .rsplit('.')
                    .next()
                    .expect("a name"),
            )
        }
        other => panic!("not an error: {other:?}"),
    }
}

#[tokio::test]
async fn every_batch_gets_one_response_and_is_written_in_order() {
    let (_node, channel) = serving().await;
    let stream = fresh("batch");
    let requests: Vec<_> = (0..500)
        .map(|n| batch(&number(n), &stream, 3, true))
        .collect();
    let sent: Vec<String> = requests
        .iter()
        .flat_map(|request| &request.proposed_messages)
        .map(
            |event| match event.id.as_ref().and_then(|id| id.value.clone()) {
                Some(UuidValue::String(text)) => text,
                other => panic!("{other:?}"),
            },
        )
        .collect();
    let answers = batches(&channel, requests).await.expect("ended with OK");
    assert_eq!(answers.len(), 500);
    for answer in answers.values() {
        let Some(batch_append_resp::Result::Success(success)) = &answer.result else {
            panic!("{answer:?}")
        };
        assert!(success.current_revision_option.is_some() && success.position_option.is_some());
        assert_eq!(answer.expected_stream_position, None);
    }
    let stored = read(&channel, forwards(&stream)).await.expect("readable");
    assert_eq!(
        ids(&stored),
        sent,
        "what one client sends over one call is written in that order"
    );
}

#[tokio::test]
async fn pieces_with_one_id_are_one_append() {
    let (_node, channel) = serving().await;
    let stream = fresh("pieces");
    let piece = |id: &str, is_final| s::BatchAppendReq {
        options: None,
        ..batch(id, &stream, 2, is_final)
    };
    let requests = vec![
        batch(&number(0), &stream, 2, false),
        batch(&number(1), &stream, 1, true),
        piece(&number(0), false),
        piece(&number(7), true), // never begun: ignored
        piece(&number(0), true),
        piece(&number(0), true), // answered already: ignored
    ];
    let answers = batches(&channel, requests).await.expect("ended with OK");
    assert_eq!(answers.len(), 2);
    assert_eq!(
        read(&channel, forwards(&stream))
            .await
            .expect("readable")
            .len(),
        7
    );
}

#[tokio::test]
async fn a_legal_batch_of_many_small_events_does_not_wait_for_its_own_memory() {
    let node = start_with(|config| config.append_bytes_max = 1 << 20);
    let channel = connect(&node.address).await;
    let requests = vec![batch(&number(0), &fresh("many"), 20_000, true)];
    let answers = batches(&channel, requests).await.expect("ended with OK");
    let result = &answers[&number(0)].result;
    let is_success = matches!(result, Some(batch_append_resp::Result::Success(_)));
    assert!(is_success, "{result:?}");
    assert!(metric(&node.address, r#"annals_quota_limit{pool="appends"}"#) > 0.0);
}

#[tokio::test]
async fn a_batch_with_too_many_tags_is_rejected() {
    let (_node, channel) = serving().await;
    let tags: Vec<String> = (0..32).map(|tag| format!("\"{tag}\"")).collect();
    let metadata = bytes::Bytes::from(format!(r#"{{"$tags":[{}]}}"#, tags.join(",")));

    // The first is caught while it is received. The second exceeds the limit only with the tags of its
    // first events, which the admission gate counts.
    for count in [4_000, 3_879] {
        let mut request = batch(&number(0), &fresh("tagged"), count, true);
        for event in &mut request.proposed_messages {
            event.custom_metadata = metadata.clone();
        }
        let answers = batches(&channel, vec![request])
            .await
            .expect("ended with OK");
        let (code, _, _) = entry(&answers[&number(0)]);
        assert_eq!(code, Code::InvalidArgument as i32);
    }
}

/// No quota counts the responses of a call, or the buffer that their encoder keeps.
#[tokio::test]
async fn the_rejection_of_a_huge_value_is_small() {
    let (_node, channel) = serving().await;
    let huge = "x".repeat(200_000);
    let mut requests = vec![batch(&number(0), &huge, 1, true)];
    for (n, key) in [(1, "type"), (2, "content-type")] {
        let mut request = batch(&number(n), &fresh("huge"), 1, true);
        let metadata = &mut request.proposed_messages[0].metadata;
        metadata.push(s::append_req::proposed_message::MetadataEntry::new(
            key,
            huge.clone(),
        ));
        requests.push(request);
    }
    let mut request = batch(&number(3), &fresh("huge"), 1, true);
    request.proposed_messages[0].id = text_id(&huge);
    requests.push(request);

    let answers = batches(&channel, requests).await.expect("responses");
    assert_eq!(answers.len(), 4);
    for (id, answer) in answers {
        assert!(prost::Message::encoded_len(&answer) < 2_000, "{id}");
    }
}

#[tokio::test]
async fn an_invalid_batch_is_rejected_without_affecting_the_others() {
    let (_node, channel) = serving().await;
    let stream = fresh("mixed");
    let change = |n: u128, change: &dyn Fn(&mut s::BatchAppendReq)| {
        let mut request = batch(&number(n), &stream, 1, true);
        change(&mut request);
        request
    };
    let option = |request: &mut s::BatchAppendReq,
                  change: &dyn Fn(&mut batch_append_req::Options)| {
        change(request.options.as_mut().expect("set"));
    };
    let requests = vec![
        change(0, &|_| {}),
        change(1, &|r| {
            option(r, &|o| o.stream_identifier = identifier("a\nb"))
        }),
        change(2, &|r| option(r, &|o| o.stream_identifier = None)),
        change(3, &|r| option(r, &|o| o.expected_stream_position = None)),
        change(4, &|r| r.proposed_messages[0].id = text_id("x")),
        change(5, &|r| r.proposed_messages[0].metadata.clear()),
        change(6, &|r| {
            option(r, &|o| o.stream_identifier = identifier("$all"))
        }),
        change(7, &|r| {
            option(r, &|o| {
                let gone = prost_types::Duration {
                    seconds: i64::MIN,
                    nanos: i32::MIN,
                };
                o.deadline_option = Some(batch_append_req::options::DeadlineOption::Deadline(gone));
            });
        }),
        change(8, &|r| {
            option(r, &|o| {
                let far = prost_types::Timestamp {
                    seconds: i64::MAX,
                    nanos: i32::MAX,
                };
                o.deadline_option = Some(batch_append_req::options::DeadlineOption::Deadline21100(
                    far,
                ));
            });
        }),
        change(9, &|r| {
            option(r, &|o| {
                o.expected_stream_position =
                    Some(batch_append_req::options::ExpectedStreamPosition::StreamPosition(77));
            });
        }),
        change(10, &|r| r.is_final = false),
    ];
    let answers = batches(&channel, requests).await.expect("ended with OK");
    assert_eq!(answers.len(), 11);
    let answer = |n| &answers[&number(n)];
    for n in [0, 8] {
        assert!(
            matches!(
                answer(n).result,
                Some(batch_append_resp::Result::Success(_))
            ),
            "{n}: {:?}",
            answer(n)
        );
    }
    for n in [1, 2, 3, 4, 5, 10] {
        assert_eq!(entry(answer(n)), (3, "BadRequest", "BadRequest"), "{n}");
    }
    assert_eq!(entry(answer(6)), (7, "AccessDenied", "AccessDenied"));
    assert_eq!(entry(answer(7)), (4, "Timeout", "Timeout"));
    assert_eq!(
        entry(answer(9)),
        (6, "WrongExpectedVersion", "WrongExpectedVersion")
    );
    assert_serving(&channel).await;
}

#[tokio::test]
async fn a_rejection_ends_the_call_only_after_the_appends_in_flight_have_their_responses() {
    let (_node, channel) = serving().await;
    let valid = batch(&number(0), &fresh("batch"), 1, true);
    let without_id = batch("", "s", 1, true);
    let mut answers = streams(&channel)
        .batch_append(stream::iter([valid, without_id]))
        .await
        .expect("started")
        .into_inner();

    let answer = answers.message().await.expect("the call continues");
    let result = answer.expect("a response").result;
    assert!(matches!(
        result,
        Some(batch_append_resp::Result::Success(_))
    ));
    let end = answers.message().await.expect_err("nobody to answer");
    assert_eq!(end.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_batch_without_an_id_ends_the_call() {
    let (_node, channel) = serving().await;
    for id in [None, Some(v1::Uuid { value: None }), text_id("x")] {
        let request = s::BatchAppendReq {
            correlation_id: id,
            ..batch("", "s", 1, true)
        };
        assert_eq!(
            batches(&channel, vec![request])
                .await
                .expect_err("nobody to answer")
                .code(),
            Code::InvalidArgument
        );
    }
    assert_serving(&channel).await;
}

#[tokio::test]
async fn a_batch_that_does_not_become_final_times_out() {
    let (_node, channel) = serving().await;
    let (sender, receiver) = mpsc::channel(8);
    let mut request = batch(&number(0), &fresh("late"), 1, false);
    let soon = prost_types::Duration {
        seconds: 0,
        nanos: 100_000_000,
    };
    request.options.as_mut().expect("set").deadline_option =
        Some(batch_append_req::options::DeadlineOption::Deadline(soon));
    sender.send(request).await.expect("open");
    let requests = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let mut answers = streams(&channel)
        .batch_append(requests)
        .await
        .expect("opened")
        .into_inner();
    let answer = tokio::time::timeout(PATIENCE, answers.message())
        .await
        .expect("in time")
        .expect("an answer")
        .expect("one");
    assert_eq!(entry(&answer), (4, "Timeout", "Timeout"));
    // The call lives on.
    sender
        .send(batch(&number(1), &fresh("later"), 1, true))
        .await
        .expect("open");
    let answer = tokio::time::timeout(PATIENCE, answers.message())
        .await
        .expect("in time")
        .expect("an answer")
        .expect("one");
    assert!(matches!(
        answer.result,
        Some(batch_append_resp::Result::Success(_))
    ));
    drop(sender);
    assert_eq!(answers.message().await.expect("OK"), None);
}

/// The .NET client sends this number for `StreamRevision.None`, in all four kinds of write.
#[tokio::test]
async fn the_largest_expected_revision_means_no_stream_in_every_write() {
    const NONE: u64 = u64::MAX;
    let (_node, channel) = serving().await;

    // Append creates the stream once.
    let stream = fresh("none");
    let expected = ExpectedStreamRevision::Revision(NONE);
    let first = append(&channel, &stream, expected, &events(1)).await;
    assert!(
        matches!(first, Ok(s::append_resp::Result::Success(_))),
        "{first:?}"
    );
    let second = append(&channel, &stream, expected, &events(1)).await;
    assert!(
        matches!(second, Ok(s::append_resp::Result::WrongExpectedVersion(_))),
        "{second:?}"
    );

    // So does BatchAppend.
    let other = fresh("none");
    let create = |n| {
        let mut request = batch(&number(n), &other, 1, true);
        let options = request.options.as_mut().expect("set");
        options.expected_stream_position =
            Some(batch_append_req::options::ExpectedStreamPosition::StreamPosition(NONE));
        request
    };
    let answers = batches(&channel, vec![create(0), create(1)])
        .await
        .expect("ended with OK");
    assert!(matches!(
        answers[&number(0)].result,
        Some(batch_append_resp::Result::Success(_))
    ));
    assert_eq!(
        entry(&answers[&number(1)]),
        (6, "WrongExpectedVersion", "WrongExpectedVersion")
    );

    // Delete reports a conflict for a stream that exists.
    let options = s::delete_req::Options {
        stream_identifier: identifier(&stream),
        expected_stream_revision: Some(s::delete_req::options::ExpectedStreamRevision::Revision(
            NONE,
        )),
    };
    let conflict = streams(&channel)
        .delete(s::DeleteReq {
            options: Some(options),
        })
        .await
        .expect_err("it exists");
    assert_eq!(
        trailer(&conflict, "expected-version"),
        Some("-1"),
        "{conflict}"
    );

    // Tombstone accepts a stream that does not.
    let options = s::tombstone_req::Options {
        stream_identifier: identifier(&fresh("none")),
        expected_stream_revision: Some(
            s::tombstone_req::options::ExpectedStreamRevision::Revision(NONE),
        ),
    };
    streams(&channel)
        .tombstone(s::TombstoneReq {
            options: Some(options),
        })
        .await
        .expect("it does not exist");
}

#[tokio::test]
async fn a_snapshot_may_cover_events_that_were_sent_before_it_on_the_same_call() {
    const EVENT_COUNT: u128 = 100;
    let (_node, channel) = serving().await;
    for _ in 0..10 {
        let stream = fresh("covered");
        let mut requests: Vec<_> = (0..EVENT_COUNT)
            .map(|n| batch(&number(n), &stream, 1, true))
            .collect();
        let mut snapshot = batch(
            &number(EVENT_COUNT),
            &format!("$snapshot-v@{stream}"),
            1,
            true,
        );
        snapshot.proposed_messages[0].custom_metadata =
            format!(r#"{{"$through":{}}}"#, EVENT_COUNT - 1).into();
        requests.push(snapshot);

        let answers = batches(&channel, requests).await.expect("ended with OK");
        let answer = &answers[&number(EVENT_COUNT)];
        assert!(
            matches!(answer.result, Some(batch_append_resp::Result::Success(_))),
            "{answer:?}"
        );
    }
}

/// Some of these deadlines pass while the append waits for its turn, and some while it is
/// committed.
#[tokio::test]
async fn an_append_past_its_deadline_gets_a_timeout() {
    let (_node, channel) = serving().await;
    let stream = fresh("hurried");
    let requests = (0..500).map(|n| {
        let mut request = batch(&number(n), &stream, 1, true);
        let soon = prost_types::Duration {
            seconds: 0,
            nanos: 10_000,
        };
        request.options.as_mut().expect("set").deadline_option =
            Some(batch_append_req::options::DeadlineOption::Deadline(soon));
        request
    });
    let answers = batches(&channel, requests.collect())
        .await
        .expect("ended with OK");
    assert_eq!(answers.len(), 500);
    for answer in answers.values() {
        if !matches!(answer.result, Some(batch_append_resp::Result::Success(_))) {
            assert_eq!(entry(answer), (4, "Timeout", "Timeout"));
        }
    }
}

/// An append that nobody polls would keep its memory, and its place in every queue on its way.
#[tokio::test]
async fn the_appends_in_flight_finish_while_their_responses_are_not_read() {
    const APPENDS: u128 = 10_000;
    let node = start_with(|config| config.stall_timeout_ms = 3_600_000);
    let channel = connect(&node.address).await;
    let endpoint: Endpoint = format!("http://{}", node.address)
        .parse()
        .expect("an address");
    let endpoint = endpoint.initial_stream_window_size(0);
    let stalled = endpoint.connect().await.expect("it listens");

    let finished = || metric(&node.address, "annals_append_batch_events_count") as usize;
    let finished_before = finished();

    // Every other append is rejected at once, so that responses wait while the one before it is in flight.
    let requests = (0..APPENDS).map(|n| {
        let stream = if n % 2 == 0 { "unread" } else { "" };
        batch(&number(n), stream, 1, true)
    });
    let mut client = streams(&stalled);
    let _unread = client
        .batch_append(stream::iter(requests))
        .await
        .expect("it starts");

    // The node appends some, and finishes each of them.
    let appended = async || {
        let read = read(&channel, forwards("unread")).await;
        events_of(&read.expect("read")).len()
    };
    let all_finish = async {
        while finished() - finished_before < appended().await.max(1) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, all_finish)
        .await
        .expect("they finish");

    // It has stopped reading requests.
    assert!((appended().await as u128) < APPENDS / 2);
}

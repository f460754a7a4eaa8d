//! The log as it was: by names that official clients can send, and by `annals.v1.Events`.

use annals_proto::annals::v1::events_client::EventsClient;
use annals_proto::annals::v1::place::At;
use annals_proto::annals::v1::{EventsRequest, LocateRequest, Place};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::streams as s;
use s::read_resp::Content;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::node::*;
use super::requests::*;

/// Appends one event after the other, and returns their positions.
async fn appended(channel: &Channel, stream: &str, count: usize) -> Vec<u64> {
    for _ in 0..count {
        must_append(channel, stream, &events(1)).await;
    }
    let answers = read(channel, forwards(stream)).await.expect("read");
    positions(&answers)[positions(&answers).len() - count..].to_vec()
}

fn past(at: impl std::fmt::Display, stream: &str) -> String {
    format!("$at-{at}@{stream}")
}

fn place(at: At) -> Option<Place> {
    Some(Place { at: Some(at) })
}

/// The time at which the event at a revision was created, in ticks.
async fn created(channel: &Channel, stream: &str, revision: u64) -> u64 {
    let answers = read(channel, limited(from_revision(stream, revision), 1))
        .await
        .expect("read");
    let event = events_of(&answers)[0];
    original(event).metadata["created"].parse().expect("ticks")
}

#[tokio::test]
async fn a_name_shows_a_stream_as_it_was() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    let places = appended(&channel, &stream, 5).await;
    for (count, place) in places.iter().enumerate() {
        let answers = read(&channel, compatible(forwards(&past(place, &stream))))
            .await
            .expect("read");
        assert_eq!(revisions(&answers), (0..=count as u64).collect::<Vec<_>>());
        assert_eq!(
            answers.last(),
            Some(&Content::LastStreamPosition(count as u64))
        );
        let answers = read(&channel, backwards(&past(place, &stream)))
            .await
            .expect("read");
        assert_eq!(
            revisions(&answers),
            (0..=count as u64).rev().collect::<Vec<_>>()
        );
    }
    let before = read(&channel, forwards(&past(places[0] - 1, &stream)))
        .await
        .expect("read");
    assert!(
        matches!(before[..], [Content::StreamNotFound(_)]),
        "{before:?}"
    );
    let now = read(&channel, forwards(&past("2900-01-01T00:00:00Z", &stream)))
        .await
        .expect("read");
    assert_eq!(revisions(&now).len(), 5, "the future has not happened");
    let page = read(
        &channel,
        limited(from_revision(&past(places[3], &stream), 2), 10),
    )
    .await
    .expect("read");
    assert_eq!(
        revisions(&page),
        [2, 3],
        "and revisions mean what they always do"
    );
    let log = read(&channel, limited(backwards(&past(places[3], "$all")), 2))
        .await
        .expect("read");
    assert_eq!(positions(&log)[0], places[3]);
    let index = read(
        &channel,
        resolving(forwards(&past(
            places[1],
            &format!("$ce-{}", category(&stream)),
        ))),
    );
    assert!(
        positions(&index.await.expect("read"))
            .iter()
            .all(|at| *at <= places[1])
    );
}

fn category(stream: &str) -> &str {
    stream.split_once('-').expect("a category").0
}

#[tokio::test]
async fn a_name_can_specify_a_time() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    appended(&channel, &stream, 1).await;
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    appended(&channel, &stream, 1).await;
    let ticks = created(&channel, &stream, 0).await;
    let text = annals_core::rfc3339::exact(annals_core::Timestamp::from_ticks(ticks));
    let answers = read(&channel, forwards(&past(text, &stream)))
        .await
        .expect("read");
    assert_eq!(revisions(&answers), [0]);
}

#[tokio::test]
async fn invalid_point_in_time_names_and_writes_to_them_are_rejected() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    let places = appended(&channel, &stream, 1).await;
    for name in [
        "$at-",
        "$at-7",
        "$at-7@",
        "$at-yesterday@a",
        "$at-2026-01-01T00:00:00@a",
        "$at-7@$at-7@a",
    ] {
        let status = read(&channel, forwards(name)).await.expect_err(name);
        assert_eq!(status.code(), Code::InvalidArgument, "{name}: {status}");
    }
    let status = read(&channel, from_revision(&past(places[0], "$all"), 3))
        .await
        .expect_err("no revision");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    for name in [
        past(places[0], &stream),
        format!("$${}", past(places[0], &stream)),
    ] {
        let status = append(&channel, &name, Any, &events(1))
            .await
            .expect_err("the past is over");
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }
    assert_serving(&channel).await;
}

#[tokio::test]
async fn a_position_beyond_the_end_is_a_bound_but_no_point_in_time() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    appended(&channel, &stream, 1).await;
    for beyond in [1_u64 << 40, u64::MAX] {
        let status = read(&channel, forwards(&past(beyond, &stream)))
            .await
            .expect_err("not there");
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
        for range in [format!("{beyond}.."), format!("..{beyond}")] {
            for source in [stream.as_str(), "$all"] {
                let name = past(&range, source);
                read(&channel, forwards(&name)).await.expect(&name);
            }
        }
    }
}

#[tokio::test]
async fn a_point_in_time_subscription_starts_after_that_point() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    let places = appended(&channel, &stream, 4).await;
    let name = past(places[1], &stream);
    let from = |start| subscribing(options(of_stream(&name, start)));
    let mut new = open(&channel, from(RevisionOption::Start(Empty {})))
        .await
        .expect("subscribed");
    assert_eq!(next_revisions(&mut new, 2).await, [2, 3]);
    let mut resumed = open(&channel, from(RevisionOption::Revision(2)))
        .await
        .expect("subscribed");
    assert_eq!(
        next_revisions(&mut resumed, 1).await,
        [3],
        "a client that comes back names the revision it had"
    );
    appended(&channel, &stream, 1).await;
    assert_eq!(next_revisions(&mut new, 1).await, [4]);
    assert_eq!(next_revisions(&mut resumed, 1).await, [4]);
}

async fn next_revisions(answers: &mut Streaming<s::ReadResp>, count: usize) -> Vec<u64> {
    let mut found = Vec::new();
    while found.len() < count {
        let answer = tokio::time::timeout(PATIENCE, answers.message())
            .await
            .expect("in time")
            .expect("an answer");
        let content = answer
            .expect("a subscription does not end")
            .content
            .expect("a content is always set");
        found.extend(revisions(&[content]));
    }
    found
}

async fn collected(
    answers: Result<tonic::Response<Streaming<s::ReadResp>>, Status>,
) -> Result<Vec<Content>, Status> {
    let mut answers = answers?.into_inner();
    let mut all = Vec::new();
    while let Some(answer) = answers.message().await? {
        all.push(answer.content.expect("a content is always set"));
    }
    Ok(all)
}

#[tokio::test]
async fn a_range_of_a_stream_is_read_between_bounds() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    let places = appended(&channel, &stream, 6).await;
    let mut service = EventsClient::new(channel.clone());
    let of_stream = || EventsRequest {
        stream: stream.clone(),
        ..EventsRequest::default()
    };
    for (request, expected) in [
        (of_stream(), vec![0, 1, 2, 3, 4, 5]),
        (
            EventsRequest {
                limit: Some(2),
                ..of_stream()
            },
            vec![0, 1],
        ),
        (
            EventsRequest {
                limit: Some(0),
                ..of_stream()
            },
            vec![],
        ),
        (
            EventsRequest {
                as_of: place(At::Position(places[2])),
                ..of_stream()
            },
            vec![0, 1, 2],
        ),
        (
            EventsRequest {
                after: place(At::Revision(1)),
                until: place(At::Position(places[4])),
                ..of_stream()
            },
            vec![2, 3, 4],
        ),
        (
            EventsRequest {
                after: place(At::Position(places[3])),
                backwards: true,
                ..of_stream()
            },
            vec![5, 4],
        ),
        (
            EventsRequest {
                after: place(At::Revision(9)),
                ..of_stream()
            },
            vec![],
        ),
    ] {
        let answers = collected(service.read(request.clone()).await)
            .await
            .expect("read");
        assert_eq!(revisions(&answers), expected, "{request:?}");
    }
    let log = EventsRequest {
        after: place(At::Position(places[0])),
        limit: Some(1),
        ..EventsRequest::default()
    };
    assert_eq!(
        positions(&collected(service.read(log).await).await.expect("read")),
        [places[0] + 1]
    );
    let watched = EventsRequest {
        after: place(At::Revision(3)),
        ..of_stream()
    };
    let mut watched = service.watch(watched).await.expect("watched").into_inner();
    assert_eq!(next_revisions(&mut watched, 2).await, [4, 5]);
    appended(&channel, &stream, 1).await;
    assert_eq!(next_revisions(&mut watched, 1).await, [6]);
}

#[tokio::test]
async fn point_in_time_reads_hide_truncated_events_unless_requested() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    let places = appended(&channel, &stream, 4).await;
    must_append(
        &channel,
        &format!("$${stream}"),
        &[metadata_event(r#"{"$tb":3}"#)],
    )
    .await;
    let answers = read(&channel, forwards(&past(places[2], &stream)))
        .await
        .expect("read");
    assert_eq!(revisions(&answers), [0; 0]);
    let mut service = EventsClient::new(channel.clone());
    let hidden = EventsRequest {
        stream: stream.clone(),
        as_of: place(At::Position(places[2])),
        hidden: true,
        ..EventsRequest::default()
    };
    assert_eq!(
        revisions(
            &collected(service.read(hidden.clone()).await)
                .await
                .expect("read")
        ),
        [0, 1, 2]
    );
    delete(&channel, &stream).await.expect("deleted");
    assert_eq!(
        revisions(&collected(service.read(hidden).await).await.expect("read")),
        [0, 1, 2],
        "deleted, too"
    );
}

#[tokio::test]
async fn a_time_is_located_in_the_log_and_in_a_stream() {
    let (_node, channel) = serving().await;
    let stream = fresh("past");
    let places = appended(&channel, &stream, 2).await;
    let mut service = EventsClient::new(channel.clone());
    let mut locate = async |at, stream: &str| {
        let request = LocateRequest {
            at: place(at),
            stream: stream.to_owned(),
        };
        service
            .locate(request)
            .await
            .map(tonic::Response::into_inner)
    };
    let ticks = created(&channel, &stream, 0).await;
    let found = locate(At::Position(places[0]), &stream)
        .await
        .expect("located");
    assert_eq!(
        (found.position, found.created, found.revision, found.r#final),
        (places[0], ticks, Some(0), true)
    );
    let long_ago = locate(At::Time(1), &stream).await.expect("located");
    // The server's own events before the first append, such as the one with the cluster version,
    // are as old as can be.
    assert!((1..places[0]).contains(&long_ago.position), "{long_ago:?}");
    assert_eq!(
        (long_ago.created, long_ago.revision, long_ago.r#final),
        (0, None, true)
    );
    let future = locate(At::Time(u64::MAX), &stream).await.expect("located");
    assert!(
        future.position >= places[1] && future.revision == Some(1) && !future.r#final,
        "{future:?}"
    );
    let status = locate(At::Revision(1), &stream)
        .await
        .expect_err("no moment");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
}

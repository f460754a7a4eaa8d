//! Deletion.

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::streams as s;
use tonic::Code;

use super::node::*;
use super::requests::*;

#[tokio::test]
async fn a_malformed_deletion_is_an_invalid_argument() {
    let (_node, channel) = serving().await;
    let any = Some(s::delete_req::options::ExpectedStreamRevision::Any(
        Empty {},
    ));
    for options in [
        None,
        Some(s::delete_req::Options {
            stream_identifier: None,
            expected_stream_revision: any,
        }),
        Some(s::delete_req::Options {
            stream_identifier: identifier(""),
            expected_stream_revision: any,
        }),
        Some(s::delete_req::Options {
            stream_identifier: identifier("a"),
            expected_stream_revision: None,
        }),
    ] {
        let status = streams(&channel)
            .delete(s::DeleteReq {
                options: options.clone(),
            })
            .await
            .expect_err("rejected");
        assert_eq!(status.code(), Code::InvalidArgument, "{options:?}");
    }
    let status = streams(&channel)
        .tombstone(s::TombstoneReq { options: None })
        .await
        .expect_err("rejected");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_serving(&channel).await;
}

#[tokio::test]
async fn a_deletion_that_finds_another_state_names_both() {
    let (_node, channel) = serving().await;
    let missing = fresh("größe");
    let status = delete(&channel, &missing)
        .await
        .expect_err("it never existed");
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert_eq!(
        trailer(&status, "exception"),
        Some("wrong-expected-version")
    );
    assert_eq!(trailer(&status, "expected-version"), Some("-2"));
    assert_eq!(trailer(&status, "actual-version"), Some("-1"));
    assert_eq!(
        status.message(),
        format!(
            "Delete failed due to WrongExpectedVersion. Stream: {missing}, Expected version: -2, Actual version: -1"
        )
    );
    let encoded = trailer(&status, "stream-name").expect("set");
    assert!(encoded.starts_with("gr%C3%B6%C3%9Fe-"), "{encoded}");
}

#[tokio::test]
async fn a_tombstone_ends_a_stream_for_every_call() {
    let (_node, channel) = serving().await;
    let stream = fresh("dead");
    must_append(&channel, &stream, &events(2)).await;
    tombstone(&channel, &stream).await.expect("ended");
    for read_of in [
        forwards(&stream),
        backwards(&stream),
        limited(forwards(&stream), 0),
    ] {
        assert_stream_deleted(
            &read(&channel, read_of).await.expect_err("it is dead"),
            &stream,
        );
    }
    assert_stream_deleted(
        &append(&channel, &stream, Any, &events(1))
            .await
            .expect_err("it is dead"),
        &stream,
    );
    assert_stream_deleted(
        &delete(&channel, &stream).await.expect_err("it is dead"),
        &stream,
    );
    assert_stream_deleted(
        &tombstone(&channel, &stream).await.expect_err("it is dead"),
        &stream,
    );
    assert_stream_deleted(
        &open(&channel, subscribing(forwards(&stream)))
            .await
            .expect_err("it is dead"),
        &stream,
    );
    let metastream = format!("$${stream}");
    assert_stream_deleted(
        &read(&channel, forwards(&metastream))
            .await
            .expect_err("it is dead too"),
        &metastream,
    );
}

#[tokio::test]
async fn a_tombstone_followed_by_a_second_message_is_not_applied() {
    let (_node, channel) = serving().await;
    let any = s::tombstone_req::options::ExpectedStreamRevision::Any(Empty {});
    let tombstone = s::TombstoneReq {
        options: Some(s::tombstone_req::Options {
            stream_identifier: identifier(&fresh("two-messages")),
            expected_stream_revision: Some(any),
        }),
    };

    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.expect("connected");
    let messages = futures::stream::iter([tombstone.clone(), tombstone.clone()]);
    let path = "/event_store.client.streams.Streams/Tombstone";
    let codec = tonic_prost::ProstCodec::<s::TombstoneReq, s::TombstoneResp>::default();
    let status = client
        .client_streaming(
            tonic::Request::new(messages),
            http::uri::PathAndQuery::from_static(path),
            codec,
        )
        .await
        .expect_err("rejected");
    assert_eq!(status.code(), Code::Internal);

    // A second tombstone would be rejected.
    streams(&channel)
        .tombstone(tombstone)
        .await
        .expect("the stream had no tombstone");
}

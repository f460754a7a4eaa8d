//! Appends while the cluster is briefly unable to commit: the responses that their callers receive,
//! and the order in which they are applied.

use std::collections::BTreeMap;
use std::time::Duration;

use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::streams::{
    AppendReq, BatchAppendReq, append_req, batch_append_req, batch_append_resp,
};
use annals_proto::event_store::client::{
    Empty, StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid,
};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tonic::Code;
use uuid::Uuid;

use crate::support::{Account, TestCluster};

/// Starts three nodes with these options.
fn start(options: &[&str]) -> TestCluster {
    TestCluster::new(3).options(options).start()
}

/// Returns the leader and the followers.
fn roles(cluster: &TestCluster) -> (u16, Vec<u16>) {
    let leader = cluster.leader();
    let mut followers = cluster.ports();
    followers.retain(|port| *port != leader);
    (leader, followers)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_whose_deadline_expires_ends_with_deadline_exceeded() {
    // With a long election timeout the leader keeps its quorum for the whole test, and only waits.
    let mut cluster = start(&["election_min_ms=20000", "election_max_ms=30000"]);
    let (leader, followers) = roles(&cluster);
    cluster
        .run(
            cluster.first(),
            &["stream", "append", "warm-up", "--type", "T", "--data", "{}"],
        )
        .exits(0);

    // A plain HTTP/2 client has no timer of its own, so every status comes from the server.
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", leader))
        .await
        .expect("it listens");
    let (client, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
    tokio::spawn(connection);

    for port in &followers {
        cluster.pause(*port);
    }
    for attempt in 0..20 {
        let status = append_with_timeout(client.clone(), "5m").await;
        assert_eq!(status, Code::DeadlineExceeded, "attempt {attempt}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_appends_keep_their_order_while_the_leader_loses_and_regains_its_quorum() {
    let mut cluster = start(&[]);
    let (leader, followers) = roles(&cluster);
    let nodes = [leader, followers[0]];
    let calls = nodes.map(|port| tokio::spawn(pipeline(port, 1_200, Duration::from_millis(4))));

    // Each pause is longer than the leader's lease, so that it rejects appends, which are then retried.
    while !calls.iter().all(tokio::task::JoinHandle::is_finished) {
        tokio::time::sleep(Duration::from_millis(400)).await;
        for port in &followers {
            cluster.pause(*port);
        }
        tokio::time::sleep(Duration::from_millis(1_600)).await;
        for port in &followers {
            cluster.resume(*port);
        }
        tokio::time::sleep(Duration::from_millis(600)).await;
    }
    for call in calls {
        assert_in_order(&call.await.expect("no panic"));
    }
}

/// The first appends of a cluster wait until it has written its cluster version.
#[tokio::test(flavor = "multi_thread")]
async fn pipelined_appends_keep_their_order_in_a_new_cluster_and_when_forwarded() {
    const COUNT: usize = 400;

    let cluster = TestCluster::new(3)
        .without_accounts("creating them would be the first append")
        .start();
    let (leader, followers) = roles(&cluster);
    let nodes = [leader, followers[0], followers[1]];
    let calls = nodes.map(|port| tokio::spawn(pipeline(port, COUNT, Duration::ZERO)));
    for call in calls {
        assert_in_order(&call.await.expect("no panic"));
    }
}

/// Sends appends of one event on one call, without waiting for their results. Returns the revision
/// of each acknowledged append by its number.
async fn pipeline(port: u16, count: usize, interval: Duration) -> BTreeMap<u128, u64> {
    let stream_name = format!("pipelined-{port}");
    let requests = stream::iter(1..=count as u128).then(move |number| {
        let request = batch_append(&stream_name, number);
        async move {
            if !interval.is_zero() {
                tokio::time::sleep(interval).await;
            }
            request
        }
    });
    let mut client = StreamsClient::connect(format!("http://127.0.0.1:{port}"))
        .await
        .expect("it listens");
    let mut request = tonic::Request::new(requests);
    let authorization = Account::Application.authorization().parse();
    request
        .metadata_mut()
        .insert("authorization", authorization.expect("ASCII"));
    let mut responses = client
        .batch_append(request)
        .await
        .expect("the call opens")
        .into_inner();

    // Appends may fail, and a node that loses its leader for long ends the call. Neither affects
    // the order of those that were acknowledged.
    let mut revisions = BTreeMap::new();
    while let Ok(Some(response)) = responses.message().await {
        let Some(batch_append_resp::Result::Success(success)) = response.result else {
            continue;
        };
        let Some(wire_uuid::Value::String(id)) = response.correlation_id.and_then(|id| id.value)
        else {
            panic!("the correlation id comes back as it was sent")
        };
        let Some(batch_append_resp::success::CurrentRevisionOption::CurrentRevision(revision)) =
            success.current_revision_option
        else {
            panic!("an append of one event has a revision")
        };
        revisions.insert(Uuid::parse_str(&id).expect("a UUID").as_u128(), revision);
    }
    revisions
}

#[track_caller]
fn assert_in_order(revisions: &BTreeMap<u128, u64>) {
    assert!(
        revisions.len() > 1,
        "too few appends were acknowledged to show anything"
    );
    let in_sending_order: Vec<(&u128, &u64)> = revisions.iter().collect();
    let overtaken: Vec<_> = in_sending_order
        .windows(2)
        .filter(|pair| pair[0].1 > pair[1].1)
        .collect();
    println!("{} appends were acknowledged", revisions.len());
    assert!(
        overtaken.is_empty(),
        "{} appends were overtaken, first (number, revision): {:?}",
        overtaken.len(),
        overtaken[0]
    );
}

fn batch_append(stream: &str, number: u128) -> BatchAppendReq {
    let options = batch_append_req::Options {
        stream_identifier: identifier(stream),
        expected_stream_position: Some(batch_append_req::options::ExpectedStreamPosition::Any(())),
        deadline_option: None,
    };
    let event = batch_append_req::ProposedMessage {
        id: wire_id(Uuid::new_v4()),
        metadata: event_labels(),
        custom_metadata: Bytes::new(),
        data: Bytes::from_static(b"{}"),
    };
    BatchAppendReq {
        correlation_id: wire_id(Uuid::from_u128(number)),
        options: Some(options),
        proposed_messages: vec![event],
        is_final: true,
    }
}

/// Appends one event with this `grpc-timeout`, and returns the status in the response's headers.
async fn append_with_timeout(client: h2::client::SendRequest<Bytes>, timeout: &str) -> Code {
    let options = append_req::Options {
        stream_identifier: identifier("late"),
        expected_stream_revision: Some(append_req::options::ExpectedStreamRevision::Any(Empty {})),
    };
    let event = append_req::ProposedMessage {
        id: wire_id(Uuid::new_v4()),
        metadata: event_labels(),
        custom_metadata: Bytes::new(),
        data: Bytes::from_static(b"{}"),
    };
    let mut body = Vec::new();
    for content in [
        append_req::Content::Options(options),
        append_req::Content::ProposedMessage(event),
    ] {
        let message = prost::Message::encode_to_vec(&AppendReq {
            content: Some(content),
        });
        body.push(0);
        body.extend(
            u32::try_from(message.len())
                .expect("a short message")
                .to_be_bytes(),
        );
        body.extend(message);
    }

    let request = http::Request::post("http://localhost/event_store.client.streams.Streams/Append")
        .header("content-type", "application/grpc")
        .header("authorization", Account::Application.authorization())
        .header("grpc-timeout", timeout)
        .body(())
        .expect("a valid request");
    let mut client = client.ready().await.expect("the connection is open");
    let (response, mut sending) = client.send_request(request, false).expect("a new stream");
    sending
        .send_data(body.into(), true)
        .expect("the stream is open");
    let response = response.await.expect("a response");
    Code::from_bytes(
        response
            .headers()
            .get("grpc-status")
            .expect("the append fails")
            .as_bytes(),
    )
}

fn identifier(stream: &str) -> Option<StreamIdentifier> {
    Some(StreamIdentifier {
        stream_name: Bytes::copy_from_slice(stream.as_bytes()),
    })
}

fn wire_id(id: Uuid) -> Option<WireUuid> {
    Some(WireUuid {
        value: Some(wire_uuid::Value::String(id.to_string())),
    })
}

fn event_labels() -> Vec<MetadataEntry> {
    vec![
        MetadataEntry::new("type", "T".to_owned()),
        MetadataEntry::new("content-type", "application/json"),
    ]
}

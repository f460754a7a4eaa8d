//! One write of each kind. Wherever a request has a place for it, it claims another author.

use std::collections::HashMap;

use annals_client::{Expected, NewEvent};
use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::streams::{
    AppendReq, BatchAppendReq, append_req, batch_append_req, batch_append_resp,
};
use annals_proto::event_store::client::{
    Empty, StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid,
};
use annals_proto::kurrentdb::protocol::v2::streams as v2;
use annals_proto::kurrentdb::protocol::v2::streams::streams_service_client::StreamsServiceClient;
use bytes::Bytes;
use futures::stream;
use serde_json::json;
use tonic::{Extensions, Request};
use uuid::Uuid;

use super::nodes::{ADMIN, ANN, BOB, Fixture, OLGA, channel};
use crate::support::{eventually, run, run_with_input};

/// The author that the requests claim.
pub(crate) const FORGED: &str = "mallory";

const COPIER: &str = "fromStream('append-1').when({ T: () => emit('emitted-1', 'Copied', {}, \
    { createdBy: 'mallory', 'created-by': 'mallory' }) })";

/// Sends the writes to the node on `port`. The command line may choose another node.
pub(crate) async fn write_on_every_path(nodes: &Fixture, port: u16) {
    append(port, "append-1").await;
    batch_append(port, "batch-1").await;
    append_with_v2(port, "session-1", "records-1").await;

    let claims = json!({ "createdBy": FORGED, "created-by": FORGED });
    let body = json!([{ "type": "T", "data": {}, "metadata": claims }]);
    let response = ANN.http(port, "/api/streams/http-1", &body.to_string());
    assert_eq!(response.status, 201, "{response:?}");
    let body = json!([{ "type": "T", "data": {}, "createdBy": FORGED }]);
    let response = ANN.http(port, "/api/streams/http-1", &body.to_string());
    assert_eq!(response.status, 400, "{response:?}");

    change_streams_of_another_account(port).await;
    administer(nodes, port);
}

async fn append(port: u16, stream: &str) {
    let options = append_req::Options {
        stream_identifier: identifier(stream),
        expected_stream_revision: Some(append_req::options::ExpectedStreamRevision::Any(Empty {})),
    };
    let event = append_req::ProposedMessage {
        id: new_id(),
        metadata: system_metadata(),
        custom_metadata: Bytes::new(),
        data: Bytes::from_static(b"{}"),
    };
    let contents = [
        append_req::Content::Options(options),
        append_req::Content::ProposedMessage(event),
    ];
    let messages = contents.map(|content| AppendReq {
        content: Some(content),
    });
    let mut streams = StreamsClient::new(channel(port));
    let appended = streams.append(of_ann(stream::iter(messages))).await;
    appended.expect("appended");
}

async fn batch_append(port: u16, stream: &str) {
    let options = batch_append_req::Options {
        stream_identifier: identifier(stream),
        expected_stream_position: Some(batch_append_req::options::ExpectedStreamPosition::Any(())),
        deadline_option: None,
    };
    let message = BatchAppendReq {
        correlation_id: new_id(),
        options: Some(options),
        proposed_messages: vec![batch_append_req::ProposedMessage {
            id: new_id(),
            metadata: system_metadata(),
            custom_metadata: Bytes::new(),
            data: Bytes::from_static(b"{}"),
        }],
        is_final: true,
    };
    let mut streams = StreamsClient::new(channel(port));
    let call = streams.batch_append(of_ann(stream::iter([message]))).await;
    let mut responses = call.expect("accepted").into_inner();
    let response = responses.message().await.expect("a response");
    let result = response.and_then(|response| response.result);
    assert!(
        matches!(result, Some(batch_append_resp::Result::Success(_))),
        "{result:?}"
    );
}

async fn append_with_v2(port: u16, session_stream: &str, records_stream: &str) {
    let mut service = StreamsServiceClient::new(channel(port));
    let session = v2::AppendRequest {
        stream: Some(session_stream.to_owned()),
        records: vec![record(session_stream)],
        expected_revision: None,
    };
    let session = of_ann(stream::iter([session]));
    service.append_session(session).await.expect("appended");

    let records = of_ann(v2::AppendRecordsRequest {
        records: vec![record(records_stream)],
        checks: Vec::new(),
    });
    service.append_records(records).await.expect("appended");
}

/// Bob deletes and limits streams, some of which have Ann's events.
async fn change_streams_of_another_account(port: u16) {
    let ann = ANN.client(port);
    for stream in ["deleted-1", "tombstoned-1"] {
        let events = vec![NewEvent::new("T", true, "{}")];
        let appended = ann.append(stream, Expected::Any, events).await;
        appended.expect("appended");
    }

    let bob = BOB.client(port);
    let deleted = bob.delete("deleted-1", Expected::Any).await;
    deleted.expect("deleted");
    let tombstoned = bob.tombstone("tombstoned-1", Expected::Any).await;
    tombstoned.expect("tombstoned");
    let limit = vec![NewEvent::new("$metadata", true, r#"{"$maxCount":5}"#)];
    let limited = bob.append("$$limited-1", Expected::Any, limit).await;
    limited.expect("appended");
}

/// Imports an event, defines a projection and a group, and changes an account.
fn administer(nodes: &Fixture, port: u16) {
    let admin = ADMIN.url(port);
    let line =
        json!({ "stream": "imported-1", "id": Uuid::new_v4(), "type": "T", "createdBy": FORGED });
    let import = ["log", "import", "--file", "-", "--server", &admin];
    run_with_input(&import, &line.to_string()).exits(0);

    let create = ["projection", "create", "copier", "--emit", "--file", "-"];
    run_with_input(&[&create[..], &["--server", &admin]].concat(), COPIER).exits(0);
    eventually("the projection has emitted", || {
        let emitted = run(&["stream", "read", "emitted-1", "--server", &admin]);
        (emitted.code == 0).then_some(())
    });

    nodes.run(OLGA, &["group", "create", "append-1", "readers"]);
    run(&["user", "disable", OLGA.login, "--server", &admin]).exits(0);
}

fn of_ann<T>(message: T) -> Request<T> {
    let mut headers = ANN.headers();
    headers.insert("created-by", FORGED.parse().expect("ASCII"));
    Request::from_parts(headers, Extensions::default(), message)
}

fn system_metadata() -> Vec<MetadataEntry> {
    vec![
        MetadataEntry::new("type", "T".to_owned()),
        MetadataEntry::new("content-type", "application/json".to_owned()),
        MetadataEntry::new("created-by", FORGED.to_owned()),
    ]
}

fn record(stream: &str) -> v2::AppendRecord {
    let schema = v2::SchemaInfo {
        format: Some(v2::SchemaFormat::Json.into()),
        name: Some("T".to_owned()),
        id: None,
    };
    let claim = prost_types::Value::from(FORGED.to_owned());
    v2::AppendRecord {
        record_id: Some(Uuid::new_v4().to_string()),
        properties: HashMap::from([("created-by".to_owned(), claim)]),
        schema: Some(schema),
        data: Some(Bytes::from_static(b"{}")),
        stream: Some(stream.to_owned()),
    }
}

fn identifier(stream: &str) -> Option<StreamIdentifier> {
    Some(StreamIdentifier {
        stream_name: Bytes::copy_from_slice(stream.as_bytes()),
    })
}

fn new_id() -> Option<WireUuid> {
    Some(WireUuid {
        value: Some(wire_uuid::Value::String(Uuid::new_v4().to_string())),
    })
}

//! A write that its client does not finish is not applied, not even in part.
//!
//! Each kind of write is interrupted after each of its frames, in each way that HTTP/2 and TCP
//! allow. The frames are built by hand, because with a client library it is a race which of them
//! are sent before a cancellation.

use std::collections::HashMap;

use annals_proto::annals::v1::{ImportBatch, import_batch};
use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
use annals_proto::event_store::client::streams::{
    AppendReq, BatchAppendReq, append_req, batch_append_req,
};
use annals_proto::event_store::client::{
    Empty, StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid,
};
use annals_proto::kurrentdb::protocol::v2::streams as v2;
use bytes::Bytes;
use prost::Message;
use uuid::Uuid;

use crate::support::raw::{self, DATA, END_HEADERS, END_STREAM, HEADERS, RST_STREAM, Raw};
use crate::support::{Account, Running, eventually, get};

/// The HTTP/2 stream of the request. Each request has its own connection.
const STREAM_ID: u32 = 1;

/// The length of the flag and the size that precede each gRPC message.
const MESSAGE_PREFIX_BYTES: usize = 5;

/// Error codes of RST_STREAM (RFC 9113, 7).
const NO_ERROR: u32 = 0;
const INTERNAL_ERROR: u32 = 2;
const CANCEL: u32 = 8;

/// A request that writes two events.
struct Write {
    headers: Vec<u8>,
    /// The payloads of its DATA frames. A gRPC message has three: its prefix and two halves.
    frames: Vec<Vec<u8>>,
}

#[derive(Clone, Copy, Debug)]
enum Interruption {
    Reset(u32),
    CloseSendingSide,
    Disconnect,
}

const INTERRUPTIONS: [Interruption; 5] = [
    Interruption::Reset(CANCEL),
    Interruption::Reset(NO_ERROR),
    Interruption::Reset(INTERNAL_ERROR),
    Interruption::CloseSendingSide,
    Interruption::Disconnect,
];

#[test]
fn an_interrupted_append_writes_nothing() {
    assert_interruptions_write_nothing(append);
}

#[test]
fn an_interrupted_append_session_writes_nothing() {
    assert_interruptions_write_nothing(append_session);
}

#[test]
fn an_interrupted_unary_append_writes_nothing() {
    assert_interruptions_write_nothing(append_records);
}

#[test]
fn an_interrupted_append_over_the_http_api_writes_nothing() {
    assert_interruptions_write_nothing(http_append);
}

/// An append of a batch is complete with its final message, so only earlier interruptions count.
#[test]
fn a_batch_append_that_is_interrupted_before_its_final_message_writes_nothing() {
    let node = start_node();
    let frame_count = batch_append("any").frames.len();
    for sent in 0..frame_count {
        for interruption in INTERRUPTIONS {
            let write = batch_append(&format!("cut-{sent}-{interruption:?}"));
            interrupt(begin(&node, &write, sent), interruption);
        }
    }
    assert_only_a_finished_write_is_applied(&node, batch_append);
}

/// Each batch of an import is one message, and is applied when that is complete.
#[test]
fn an_import_that_is_interrupted_inside_a_batch_writes_nothing_of_it() {
    let node = start_node();
    // A node accepts only two imports at a time, so each must have ended before the next begins.
    let wait_for_end = || {
        eventually("the call has ended", || {
            (running_appends(&node) == 0).then_some(())
        })
    };
    let mut connections = Vec::new();
    for sent in 1..import("any").frames.len() {
        for interruption in INTERRUPTIONS {
            let write = import(&format!("cut-{sent}-{interruption:?}"));
            connections.push(interrupt(begin(&node, &write, sent), interruption));
            wait_for_end();
        }
        let mut connection = begin(&node, &import(&format!("cut-{sent}-end")), sent);
        connection.send(DATA, END_STREAM, STREAM_ID, &[]);
        wait_for_response(&mut connection);
        wait_for_end();
    }
    assert_only_a_finished_write_is_applied(&node, import);
}

/// END_STREAM or trailers inside a message must not make the messages before it the whole append.
#[test]
fn a_request_that_ends_inside_a_message_writes_nothing() {
    let node = start_node();
    for make_write in [append, append_session] {
        let frame_count = make_write("any").frames.len();
        for sent in [frame_count - 2, frame_count - 1] {
            let mut connection = begin(&node, &make_write(&format!("cut-{sent}-end")), sent);
            connection.send(DATA, END_STREAM, STREAM_ID, &[]);
            wait_for_response(&mut connection);

            let mut connection = begin(&node, &make_write(&format!("cut-{sent}-trailers")), sent);
            connection.send(
                HEADERS,
                END_HEADERS | END_STREAM,
                STREAM_ID,
                &raw::field(b"a", b"b"),
            );
            wait_for_response(&mut connection);
        }
    }
    assert_only_a_finished_write_is_applied(&node, append);
}

/// Starts a node and appends once. The first append of a log waits for the cluster version to be
/// written, and a reset would drop it during that wait, which would hide the defect.
fn start_node() -> Running {
    let node = Running::dev(1, &[]);
    node.run(&["stream", "append", "warm-up", "--type", "T", "--data", "{}"])
        .exits(0);
    node
}

fn assert_interruptions_write_nothing(make_write: fn(&str) -> Write) {
    let node = start_node();
    let frame_count = make_write("any").frames.len();
    // Connections stay open after a reset, so that only the reset can have ended the request.
    let mut connections = Vec::new();
    for sent in 0..=frame_count {
        for interruption in INTERRUPTIONS {
            let write = make_write(&format!("cut-{sent}-{interruption:?}"));
            connections.push(interrupt(begin(&node, &write, sent), interruption));
        }
    }
    assert_only_a_finished_write_is_applied(&node, make_write);
}

/// Finishes one write, which shows that the requests are valid, and checks that the log has no other.
fn assert_only_a_finished_write_is_applied(node: &Running, make_write: fn(&str) -> Write) {
    // Anything that the interrupted calls proposed is then queued before the finished write.
    eventually("the interrupted calls have ended", || {
        (running_appends(node) == 0).then_some(())
    });

    let write = make_write("finished");
    let mut connection = begin(node, &write, write.frames.len());
    connection.send(DATA, END_STREAM, STREAM_ID, &[]);

    let streams = eventually("the finished write is applied", || {
        let events = node.run(&["log", "read", "-o", "json"]).exits(0).lines();
        let streams: Vec<String> = events
            .iter()
            .map(|event| event["stream"].as_str().expect("a stream name").to_owned())
            .collect();
        streams
            .iter()
            .any(|stream| stream.starts_with("finished"))
            .then_some(streams)
    });
    let partly_written: Vec<&String> = streams
        .iter()
        .filter(|stream| stream.starts_with("cut-"))
        .collect();
    assert!(
        partly_written.is_empty(),
        "events of interrupted writes are in the log: {partly_written:?}"
    );
    assert_eq!(
        streams
            .iter()
            .filter(|stream| stream.starts_with("finished"))
            .count(),
        2
    );
}

/// Returns the number of append and import calls that the node is handling.
fn running_appends(node: &Running) -> u64 {
    let metrics = get(node.port, "/metrics").body;
    let is_write = |line: &str| line.contains("Append") || line.contains("Import");
    let gauges = metrics
        .lines()
        .filter(|line| line.starts_with("annals_grpc_inflight{") && is_write(line));
    gauges
        .map(|line| {
            line.rsplit(' ')
                .next()
                .expect("a value")
                .parse::<u64>()
                .expect("a count")
        })
        .sum()
}

/// Sends the headers and the first frames of a write, and waits until the node has received them.
fn begin(node: &Running, write: &Write, frame_count: usize) -> Raw {
    let mut connection = Raw::open(node.port, &[]);
    connection.send(HEADERS, END_HEADERS, STREAM_ID, &write.headers);
    for payload in &write.frames[..frame_count] {
        connection.send(DATA, 0, STREAM_ID, payload);
    }
    assert!(connection.answers_pings(), "the node accepts the frames");
    connection
}

/// Returns the connection, unless the interruption closes it.
fn interrupt(mut connection: Raw, interruption: Interruption) -> Option<Raw> {
    match interruption {
        Interruption::Reset(code) => {
            connection.send(RST_STREAM, 0, STREAM_ID, &code.to_be_bytes());
            assert!(connection.answers_pings(), "the node accepts the reset");
        }
        Interruption::CloseSendingSide => connection.half_close(),
        Interruption::Disconnect => return None,
    }
    Some(connection)
}

fn wait_for_response(connection: &mut Raw) {
    eventually("a response", || connection.wait_for(&[HEADERS, RST_STREAM]));
}

fn append(stream: &str) -> Write {
    let options = append_req::Options {
        stream_identifier: identifier(stream),
        expected_stream_revision: Some(append_req::options::ExpectedStreamRevision::Any(Empty {})),
    };
    let event = || {
        append_req::Content::ProposedMessage(append_req::ProposedMessage {
            id: new_id(),
            metadata: event_labels(),
            custom_metadata: Bytes::new(),
            data: Bytes::from_static(b"{}"),
        })
    };
    let contents = [append_req::Content::Options(options), event(), event()];
    let messages = contents.map(|content| AppendReq {
        content: Some(content),
    });
    grpc_write("/event_store.client.streams.Streams/Append", &messages)
}

fn batch_append(stream: &str) -> Write {
    let correlation_id = new_id();
    let options = batch_append_req::Options {
        stream_identifier: identifier(stream),
        expected_stream_position: Some(batch_append_req::options::ExpectedStreamPosition::Any(())),
        deadline_option: None,
    };
    let messages = [false, true].map(|is_final| BatchAppendReq {
        correlation_id: correlation_id.clone(),
        options: Some(options.clone()),
        proposed_messages: vec![batch_append_req::ProposedMessage {
            id: new_id(),
            metadata: event_labels(),
            custom_metadata: Bytes::new(),
            data: Bytes::from_static(b"{}"),
        }],
        is_final,
    });
    grpc_write("/event_store.client.streams.Streams/BatchAppend", &messages)
}

fn append_session(prefix: &str) -> Write {
    let messages = ["a", "b"].map(|suffix| {
        let stream = format!("{prefix}-{suffix}");
        v2::AppendRequest {
            records: vec![record(&stream)],
            stream: Some(stream),
            expected_revision: None,
        }
    });
    grpc_write(
        "/kurrentdb.protocol.v2.streams.StreamsService/AppendSession",
        &messages,
    )
}

fn append_records(stream: &str) -> Write {
    let request = v2::AppendRecordsRequest {
        records: vec![record(stream), record(stream)],
        checks: Vec::new(),
    };
    grpc_write(
        "/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords",
        &[request],
    )
}

/// The message is cut between its two events, where the first part is a valid batch too.
fn import(stream: &str) -> Write {
    let event = || import_batch::Event {
        stream: stream.to_owned(),
        id: Uuid::new_v4().as_bytes().to_vec().into(),
        r#type: "T".to_owned(),
        ..import_batch::Event::default()
    };
    let batch = ImportBatch {
        sequence: 1,
        events: vec![event(), event()],
        allow_new_times: true,
    };
    // The fields before and after the events have two bytes each, so the middle is between the events.
    grpc_write_as(Account::Administrator, "/annals.v1.Backup/Import", &[batch])
}

fn http_append(stream: &str) -> Write {
    let headers = [
        raw::field(b":method", b"POST"),
        raw::field(b":scheme", b"http"),
        raw::field(b":path", format!("/api/streams/{stream}").as_bytes()),
        raw::field(b":authority", b"localhost"),
        raw::field(b"host", b"localhost"),
        authorization(Account::Application),
        raw::field(b"content-type", b"application/json"),
    ];
    let event = || format!(r#"{{"id":"{}","type":"T","data":{{}}}}"#, Uuid::new_v4());
    let frames = [format!("[{},", event()), format!("{}]", event())];
    Write {
        headers: headers.concat(),
        frames: frames.map(String::into_bytes).into(),
    }
}

fn authorization(account: Account) -> Vec<u8> {
    raw::field(b"authorization", account.authorization().as_bytes())
}

fn grpc_write(path: &str, messages: &[impl Message]) -> Write {
    grpc_write_as(Account::Application, path, messages)
}

fn grpc_write_as(account: Account, path: &str, messages: &[impl Message]) -> Write {
    let mut frames = Vec::new();
    for message in messages {
        let encoded = message.encode_to_vec();
        let length = u32::try_from(encoded.len()).expect("a short message");
        let mut prefix = vec![0; MESSAGE_PREFIX_BYTES];
        prefix[1..].copy_from_slice(&length.to_be_bytes());
        let (first_half, second_half) = encoded.split_at(encoded.len() / 2);
        frames.extend([prefix, first_half.to_vec(), second_half.to_vec()]);
    }
    Write {
        headers: [raw::call(path), authorization(account)].concat(),
        frames,
    }
}

fn record(stream: &str) -> v2::AppendRecord {
    let schema = v2::SchemaInfo {
        format: Some(v2::SchemaFormat::Json.into()),
        name: Some("T".to_owned()),
        id: None,
    };
    v2::AppendRecord {
        record_id: Some(Uuid::new_v4().to_string()),
        properties: HashMap::new(),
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

fn event_labels() -> Vec<MetadataEntry> {
    vec![
        MetadataEntry::new("type", "T".to_owned()),
        MetadataEntry::new("content-type", "application/json"),
    ]
}

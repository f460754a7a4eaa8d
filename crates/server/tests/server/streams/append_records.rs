//! The second generation of appends.

use std::collections::HashMap;

use annals_proto::event_store::client::streams as s;
use annals_proto::google::rpc;
use annals_proto::kurrentdb::protocol::v2::streams as v2;
use annals_proto::kurrentdb::protocol::v2::streams::errors as v2_errors;
use annals_proto::kurrentdb::protocol::v2::streams::streams_service_client::StreamsServiceClient;
use bytes::Bytes;
use futures::stream;
use prost::Message as _;
use s::read_resp::Content;
use tonic::transport::Channel;
use tonic::{Code, Status};
use uuid::Uuid;

use super::node::*;
use super::requests::*;

fn records(channel: &Channel) -> StreamsServiceClient<Channel> {
    StreamsServiceClient::new(channel.clone())
}

fn record(stream: &str) -> v2::AppendRecord {
    v2::AppendRecord {
        record_id: Some(Uuid::new_v4().to_string()),
        properties: HashMap::new(),
        schema: Some(v2::SchemaInfo {
            format: Some(v2::SchemaFormat::Json as i32),
            name: Some("T".into()),
            id: None,
        }),
        data: Some(Bytes::from_static(b"{}")),
        stream: Some(stream.to_owned()),
    }
}

fn check(stream: &str, state: i64) -> v2::ConsistencyCheck {
    let check = v2::consistency_check::StreamStateCheck {
        stream: Some(stream.to_owned()),
        expected_state: Some(state),
    };
    v2::ConsistencyCheck {
        r#type: Some(v2::consistency_check::Type::StreamState(check)),
    }
}

fn request(stream: &str, count: usize, expected_revision: Option<i64>) -> v2::AppendRequest {
    v2::AppendRequest {
        stream: Some(stream.to_owned()),
        records: (0..count).map(|_| record("")).collect(),
        expected_revision,
    }
}

/// Returns reason and specific detail of a rich status, which must agree with the plain one.
fn reason(status: &Status) -> (String, Option<prost_types::Any>) {
    let rich = rpc::Status::decode(status.details()).expect("a rich status");
    assert_eq!(
        (rich.code, rich.message.as_str()),
        (status.code() as i32, status.message())
    );
    let info = rpc::ErrorInfo::decode(rich.details[0].value.as_slice()).expect("ErrorInfo first");
    (info.reason, rich.details.get(1).cloned())
}

async fn session(
    channel: &Channel,
    requests: Vec<v2::AppendRequest>,
) -> Result<v2::AppendSessionResponse, Status> {
    Ok(records(channel)
        .append_session(stream::iter(requests))
        .await?
        .into_inner())
}

async fn append_records(
    channel: &Channel,
    records_: Vec<v2::AppendRecord>,
    checks: Vec<v2::ConsistencyCheck>,
) -> Result<v2::AppendRecordsResponse, Status> {
    Ok(records(channel)
        .append_records(v2::AppendRecordsRequest {
            records: records_,
            checks,
        })
        .await?
        .into_inner())
}

#[tokio::test]
async fn a_session_is_one_append_to_many_streams() {
    let (_node, channel) = serving().await;
    let [a, b, c] = ["session", "session", "session"].map(fresh);
    must_append(&channel, &b, &events(2)).await;
    let requests = vec![
        request(&a, 2, Some(-1)),
        request(&b, 1, Some(1)),
        request(&c, 3, None),
    ];
    let first = session(&channel, requests.clone()).await.expect("appended");
    let output: Vec<_> = first
        .output
        .iter()
        .map(|one| (one.stream.as_deref(), one.stream_revision, one.position))
        .collect();
    assert_eq!(
        output,
        [
            (Some(a.as_str()), Some(1), None),
            (Some(b.as_str()), Some(2), None),
            (Some(c.as_str()), Some(2), None)
        ]
    );
    assert_eq!(session(&channel, requests).await.expect("repeated"), first);
    let stored = positions(&read(&channel, forwards(&c)).await.expect("readable"));
    assert_eq!(
        first.position,
        stored
            .last()
            .map(|position| i64::try_from(*position).expect("small"))
    );

    let status = session(
        &channel,
        vec![request(&a, 1, Some(1)), request(&b, 1, Some(0))],
    )
    .await
    .expect_err("a conflict");
    let (name, detail) = reason(&status);
    assert_eq!(
        (status.code(), name.as_str()),
        (Code::FailedPrecondition, "STREAM_REVISION_CONFLICT")
    );
    let detail = v2_errors::StreamRevisionConflictErrorDetails::decode(
        detail.expect("set").value.as_slice(),
    )
    .expect("it");
    assert_eq!(
        (
            detail.stream,
            detail.expected_revision,
            detail.actual_revision
        ),
        (Some(b.clone()), Some(0), Some(2))
    );
    assert_eq!(
        revisions(&read(&channel, forwards(&a)).await.expect("readable")),
        [0, 1],
        "nothing was written"
    );
}

#[tokio::test]
async fn an_invalid_session_is_rejected_with_the_reason() {
    let (_node, channel) = serving().await;
    let a = fresh("Session");
    let dead = fresh("dead");
    tombstone(&channel, &dead).await.expect("ended");
    let change = |change: &dyn Fn(&mut v2::AppendRequest)| {
        let mut request = request(&a, 1, None);
        change(&mut request);
        vec![request]
    };
    for (what, requests, code, expected) in [
        (
            "nothing",
            vec![],
            Code::FailedPrecondition,
            "APPEND_SESSION_NO_REQUESTS",
        ),
        (
            "no stream",
            change(&|r| r.stream = None),
            Code::InvalidArgument,
            "BAD_REQUEST",
        ),
        (
            "no records",
            change(&|r| r.records.clear()),
            Code::InvalidArgument,
            "BAD_REQUEST",
        ),
        (
            "no schema",
            change(&|r| r.records[0].schema = None),
            Code::InvalidArgument,
            "BAD_REQUEST",
        ),
        (
            "a nil id",
            change(&|r| r.records[0].record_id = Some(Uuid::nil().to_string())),
            Code::InvalidArgument,
            "BAD_REQUEST",
        ),
        (
            "a state for checks",
            change(&|r| r.expected_revision = Some(-5)),
            Code::InvalidArgument,
            "BAD_REQUEST",
        ),
        (
            "the least number",
            change(&|r| r.expected_revision = Some(i64::MIN)),
            Code::InvalidArgument,
            "BAD_REQUEST",
        ),
        (
            "a stream twice",
            vec![request(&a, 1, None), request(&a.to_lowercase(), 1, None)],
            Code::Aborted,
            "STREAM_ALREADY_IN_APPEND_SESSION",
        ),
        (
            "an index",
            change(&|r| r.stream = Some("$ce-a".into())),
            Code::PermissionDenied,
            "ACCESS_DENIED",
        ),
        (
            "a dead stream",
            vec![request(&a, 1, None), request(&dead, 1, None)],
            Code::FailedPrecondition,
            "STREAM_TOMBSTONED",
        ),
    ] {
        let status = session(&channel, requests).await.expect_err(what);
        assert_eq!(
            (status.code(), reason(&status).0.as_str()),
            (code, expected),
            "{what}: {status}"
        );
        assert!(status.metadata().contains_key("annals-as-of"), "{what}");
    }
    let found = read(&channel, forwards(&a)).await.expect("readable");
    assert!(
        matches!(found.as_slice(), [Content::StreamNotFound(_)]),
        "nothing was written"
    );
    let large = || v2::AppendRecord {
        data: Some(Bytes::from(vec![1; 12 << 20])),
        ..record("")
    };
    let requests = ["x", "y"].map(|name| v2::AppendRequest {
        records: vec![large()],
        ..request(&fresh(name), 0, None)
    });
    let status = session(&channel, requests.to_vec())
        .await
        .expect_err("too large");
    assert_eq!(
        (status.code(), reason(&status).0.as_str()),
        (Code::Aborted, "APPEND_TRANSACTION_SIZE_EXCEEDED")
    );
    assert_serving(&channel).await;
}

#[tokio::test]
async fn a_record_of_a_session_cannot_name_another_stream() {
    let (_node, channel) = serving().await;
    let stream = fresh("session");
    let naming = |named: &str| v2::AppendRequest {
        records: vec![record(named)],
        ..request(&stream, 0, None)
    };
    let status = session(&channel, vec![naming("other-1")])
        .await
        .expect_err("two streams");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    session(&channel, vec![naming(&stream)])
        .await
        .expect("the same stream");
}

#[tokio::test]
async fn records_are_rejected_with_every_violation() {
    let (_node, channel) = serving().await;
    let [written, live, missing, dead] = ["written", "live", "missing", "dead"].map(fresh);
    must_append(&channel, &live, &events(2)).await;
    tombstone(&channel, &dead).await.expect("ended");
    let checks = vec![check(&written, -1), check(&live, 0), check(&missing, -4)];
    let status = append_records(&channel, vec![record(&written), record(&dead)], checks)
        .await
        .expect_err("rejected");
    let (name, detail) = reason(&status);
    assert_eq!(
        (status.code(), name.as_str()),
        (Code::FailedPrecondition, "APPEND_CONSISTENCY_VIOLATION")
    );
    let detail = v2_errors::AppendConsistencyViolationErrorDetails::decode(
        detail.expect("set").value.as_slice(),
    )
    .expect("it");
    let told: Vec<_> = detail
        .violations
        .iter()
        .map(|violation| {
            let Some(v2_errors::consistency_violation::Type::StreamState(state)) =
                &violation.r#type
            else {
                panic!("unset")
            };
            (
                violation.check_index,
                state.stream.clone(),
                state.expected_state,
                state.actual_state,
            )
        })
        .collect();
    assert_eq!(
        told,
        [
            (Some(1), Some(live.clone()), Some(0), Some(1)),
            (Some(2), Some(missing), Some(-4), Some(-1)),
            (Some(3), Some(dead.clone()), Some(-2), Some(-6)),
        ]
    );
    let answer = append_records(
        &channel,
        vec![record(&written), record(&live), record(&written)],
        vec![check(&dead, -6), check(&live, 1)],
    )
    .await
    .expect("appended");
    let revisions: Vec<_> = answer
        .revisions
        .iter()
        .map(|one| (one.stream.as_deref(), one.revision))
        .collect();
    assert_eq!(
        revisions,
        [
            (Some(written.as_str()), Some(1)),
            (Some(live.as_str()), Some(2))
        ],
        "in order of first appearance"
    );
}

#[tokio::test]
async fn invalid_records_are_rejected_with_the_reason() {
    let (_node, channel) = serving().await;
    let a = fresh("records");
    let no_type = v2::ConsistencyCheck { r#type: None };
    let many: Vec<_> = (0..1001).map(|n| check(&format!("{a}-{n}"), -1)).collect();
    for (what, records_, checks) in [
        ("nothing", vec![], vec![]),
        ("checks only", vec![], vec![check(&a, -1)]),
        (
            "no stream",
            vec![v2::AppendRecord {
                stream: None,
                ..record("")
            }],
            vec![],
        ),
        ("an empty stream", vec![record("")], vec![]),
        ("any state", vec![record(&a)], vec![check(&a, -2)]),
        ("a check of no type", vec![record(&a)], vec![no_type]),
        (
            "a stream checked twice",
            vec![record(&a)],
            vec![check(&a, -1), check(&a, -1)],
        ),
        ("too many streams", vec![record(&a)], many),
    ] {
        let status = append_records(&channel, records_, checks)
            .await
            .expect_err(what);
        assert_eq!(
            (status.code(), reason(&status).0.as_str()),
            (Code::InvalidArgument, "BAD_REQUEST"),
            "{what}: {status}"
        );
    }
    assert_serving(&channel).await;
}

#[tokio::test]
async fn properties_are_read_as_json_metadata() {
    let (_node, channel) = serving().await;
    let stream = fresh("properties");
    let number = prost_types::Value {
        kind: Some(prost_types::value::Kind::NumberValue(7.0)),
    };
    let json = v2::AppendRecord {
        properties: [("n".to_owned(), number)].into(),
        ..record(&stream)
    };
    let mut binary = record(&stream);
    binary.schema.as_mut().expect("set").format = Some(v2::SchemaFormat::Protobuf as i32);
    append_records(&channel, vec![json, binary], vec![])
        .await
        .expect("appended");
    let answers = read(&channel, forwards(&stream)).await.expect("readable");
    let metadata = |n: usize| -> serde_json::Value {
        annals_json::from_slice(&original(events_of(&answers)[n]).custom_metadata).expect("JSON")
    };
    assert_eq!(
        metadata(0),
        serde_json::json!({"n": 7, "$schema.name": "T", "$schema.format": "Json"})
    );
    assert_eq!(
        metadata(1),
        serde_json::json!({"$schema.name": "T", "$schema.format": "Protobuf"})
    );
    assert_eq!(
        original(events_of(&answers)[0]).metadata["content-type"],
        "application/json"
    );
    assert_eq!(
        original(events_of(&answers)[1]).metadata["content-type"],
        "application/octet-stream"
    );
}

#[tokio::test]
async fn properties_that_no_reader_could_get_are_rejected_and_the_largest_others_are_read() {
    let (_node, channel) = serving().await;
    let stream = fresh("large");
    let with_text = |text: String| v2::AppendRecord {
        properties: [(
            "document".to_owned(),
            prost_types::Value {
                kind: Some(prost_types::value::Kind::StringValue(text)),
            },
        )]
        .into(),
        ..record(&stream)
    };
    // As JSON each quotation mark takes two bytes.
    let status = append_records(
        &channel,
        vec![with_text("{\"a\":\"b\"}".repeat(1_500_000))],
        vec![],
    )
    .await
    .expect_err("no answer could hold it");
    assert_eq!(
        (status.code(), reason(&status).0.as_str()),
        (Code::InvalidArgument, "APPEND_RECORD_SIZE_EXCEEDED")
    );
    append_records(
        &channel,
        vec![with_text("\"".repeat((8 << 20) - 200))],
        vec![],
    )
    .await
    .expect("it fits");
    must_append(&channel, &stream, &events(1)).await;
    assert_eq!(
        revisions(&read(&channel, forwards(&stream)).await.expect("readable")),
        [0, 1]
    );
}

#[tokio::test]
async fn an_index_is_checked_by_the_number_of_its_last_entry() {
    let (_node, channel) = serving().await;
    let category = word("checked");
    must_append(&channel, &format!("{category}-1"), &events(2)).await;
    let other = fresh("other");
    let index = format!("$ce-{category}");
    for (index, state, holds) in [
        (index.as_str(), 1, true),
        (index.as_str(), -4, true),
        (index.as_str(), 0, false),
        (index.as_str(), -1, false),
        ("$ce-never", -1, true),
        ("$ce-never", 0, false),
        ("$tag-never", -1, true),
        ("$tag-never", -4, false),
    ] {
        let result =
            append_records(&channel, vec![record(&other)], vec![check(index, state)]).await;
        let code = result.err().map(|status| status.code());
        let expected = (!holds).then_some(Code::FailedPrecondition);
        assert_eq!(code, expected, "{index} {state}");
    }
}

#[tokio::test]
async fn a_derived_stream_that_never_has_a_state_cannot_be_checked() {
    let (_node, channel) = serving().await;
    let other = fresh("other");
    for index in ["$et-$>", "$all", "$idx-all", "$idx-tag-a"] {
        for state in [-1, -4, -5, -6, 1] {
            let status = append_records(&channel, vec![record(&other)], vec![check(index, state)])
                .await
                .expect_err("rejected");
            assert_eq!(
                status.code(),
                Code::InvalidArgument,
                "{index} {state}: {status}"
            );
            assert!(status.message().contains(index), "{status}");
        }
    }
    assert_eq!(
        revisions(&read(&channel, forwards(&other)).await.expect("readable")),
        [0; 0],
        "nothing was written"
    );
    // The metadata of an index are ordinary events, so they can be checked.
    append_records(
        &channel,
        vec![record(&other)],
        vec![check("$$$ce-never", -1)],
    )
    .await
    .expect("appended");
}

#[tokio::test]
async fn a_correlation_id_may_be_a_number() {
    let (_node, channel) = serving().await;
    let stream = fresh("numbered");
    let with_metadata = |json: &'static str| {
        annals_proto::event_store::client::streams::append_req::ProposedMessage {
            custom_metadata: Bytes::from_static(json.as_bytes()),
            ..event("T")
        }
    };
    let texts = [
        r#"{"$correlationId": 4711}"#,
        r#"{"$correlationId":"4711"}"#,
        r#"{"$correlationId":4711.5}"#,
    ];
    must_append(&channel, &stream, &texts.map(with_metadata)).await;
    let number = prost_types::Value {
        kind: Some(prost_types::value::Kind::NumberValue(4711.0)),
    };
    let record = v2::AppendRecord {
        properties: [("$correlationId".to_owned(), number)].into(),
        ..record(&stream)
    };
    append_records(&channel, vec![record], vec![])
        .await
        .expect("appended");
    let of_index = read(&channel, resolving(forwards("$bc-4711")))
        .await
        .expect("readable");
    let found: Vec<_> = events_of(&of_index)
        .iter()
        .map(|one| one.event.as_ref().expect("a target").stream_revision)
        .collect();
    assert_eq!(found, [0, 1, 3]);
}

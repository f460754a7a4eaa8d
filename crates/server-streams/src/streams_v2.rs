//! `kurrentdb.protocol.v2.streams.StreamsService`: appends over many streams.
//!
//! Each call is one atomic command. A session has one request per stream, with its expected
//! revision. Records name their streams one by one, and come with checks on these or other streams.

mod conditional;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::sync::Arc;

use annals_core::limits::{APPEND_STREAMS_MAX, MESSAGE_BYTES_MAX};
use annals_core::query::{self, Condition};
use annals_core::system_streams::metadata_keys::{SCHEMA_FORMAT, SCHEMA_ID};
use annals_core::{
    Append, Appended, Command, Content, Event, EventType, Expected, Properties, Rejection,
    Revision, Role, StreamName, Target,
};
use annals_log::{Caller, Deadline, Failure};
use annals_proto::kurrentdb::protocol::v2::streams::consistency_check::Type;
use annals_proto::kurrentdb::protocol::v2::streams::streams_service_server::{
    StreamsService, StreamsServiceServer,
};
use annals_proto::kurrentdb::protocol::v2::streams::{
    AppendRecord, AppendRecordsRequest, AppendRecordsResponse, AppendRequest, AppendResponse,
    AppendSessionResponse, ConsistencyCheck, SchemaFormat, StreamRevision,
};
use annals_raft::Route;
use annals_server_common::grpc::requests::Requests;
use annals_server_common::overload::{self, Permit};
use annals_server_common::records::convert;
use annals_server_common::records::frames::ANSWER_BYTES_MAX;
use annals_server_common::status::v2::Recipient;
use annals_server_common::{consistency, deadline, status};
use bytes::Bytes;
use prost::Message as _;
use prost_types::{ListValue, Struct, Value, value::Kind};
use tonic::{Code, Request, Response, Status, Streaming};
use uuid::Uuid;

use super::streams::{EventBuffer, Writing};
use crate::awaited::{self, Awaited};
use crate::context::Context;

/// The service, with its limits set.
pub(crate) fn service(appends: Arc<Service>) -> StreamsServiceServer<Service> {
    StreamsServiceServer::from_arc(appends)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX)
}

/// Appends to many streams through one node.
pub(crate) struct Service {
    context: Arc<Context>,
}

#[tonic::async_trait]
impl StreamsService for Service {
    async fn append_session(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<AppendSessionResponse>, Status> {
        let route = consistency::route(&self.context, request.metadata());
        let recipient = Recipient::of(request.metadata());
        let mut writing = Writing::new("append_session", self.context.metrics.clone());
        let result = self.session(request, route, &mut writing).await;
        self.answer(result, writing, recipient)
    }

    async fn append_records(
        &self,
        request: Request<AppendRecordsRequest>,
    ) -> Result<Response<AppendRecordsResponse>, Status> {
        let route = consistency::route(&self.context, request.metadata());
        let recipient = Recipient::of(request.metadata());
        let mut writing = Writing::new("append_records", self.context.metrics.clone());
        let result = self.records(request, route, &mut writing).await;
        self.answer(result, writing, recipient)
    }
}

impl Service {
    pub(crate) fn new(context: Arc<Context>) -> Service {
        Service { context }
    }

    fn answer<T>(
        &self,
        result: Result<Response<T>, Failure>,
        writing: Writing,
        recipient: Recipient,
    ) -> Result<Response<T>, Status> {
        writing.finish(result.as_ref().map_or_else(Failure::label, |_| "ok"));
        result.map_err(|failure| consistency::reject_v2(&self.context, &failure, recipient))
    }

    async fn session(
        &self,
        mut request: Request<Streaming<AppendRequest>>,
        route: Route,
        writing: &mut Writing,
    ) -> Result<Response<AppendSessionResponse>, Failure> {
        let permit = overload::calls::take_permit(request.extensions())?;
        let deadline = deadline::of(request.metadata());
        let awaited = Awaited::of(request.metadata())?;
        let caller = self.context.caller(&request).await?;
        let patience = self.context.config.request_timeout_max();
        let requests = Requests::take(&mut request, MESSAGE_BYTES_MAX);
        drop(request);
        // Without a timeout, a client that stops sending partway would hold memory forever.
        let received = tokio::time::timeout(patience, self.receive(&caller, requests)).await;
        let (draft, events) = received.map_err(|_| Failure::Received {
            code: Code::DeadlineExceeded.into(),
            message: format!(
                "the session was not received within {} s",
                patience.as_secs()
            ),
        })??;
        let names: Vec<StreamName> = draft
            .targets
            .iter()
            .map(|target| target.stream.clone())
            .collect();
        let appended = self
            .append(&caller, draft, events, (route, deadline), permit, writing)
            .await?;
        // A session response can report only the first stream with a conflict.
        let appended = appended.map_err(Failure::from_rejection)?;
        let output = names
            .iter()
            .zip(&appended.revisions)
            .map(|(stream, revision)| AppendResponse {
                stream: Some(stream.to_string()),
                stream_revision: Some(revision_number(*revision)),
                position: None,
            });
        let answer = AppendSessionResponse {
            output: output.collect(),
            position: Some(position_number(&appended)),
        };
        Ok(awaited::answer(
            &self.context,
            &caller,
            awaited,
            appended.position,
            deadline,
            answer,
        )
        .await)
    }

    async fn receive(
        &self,
        caller: &Caller,
        mut requests: Requests<AppendRequest>,
    ) -> Result<(Draft, EventBuffer), Failure> {
        let mut draft = Draft::default();
        let mut events = EventBuffer::new(&self.context, caller);
        // Only here does the protocol compare names case-insensitively.
        let mut seen = std::collections::HashSet::new();
        while let Some(request) = requests
            .message()
            .await
            .map_err(|status| status::received(&status))?
        {
            let stream = writable(request.stream.unwrap_or_default(), "stream")?;
            if !seen.insert(stream.as_str().to_lowercase()) {
                return Err(Failure::SessionTwice(stream));
            }
            let expected = session_expectation(request.expected_revision)?;
            if request.records.is_empty() {
                return Err(Failure::invalid(
                    "records",
                    format!("the request for stream '{stream}' has no records"),
                ));
            }
            let target = draft.target(stream.clone(), expected, Role::Write)?;
            for (at, record) in request.records.into_iter().enumerate() {
                let named = record.stream.as_deref().unwrap_or_default();
                if !named.is_empty() && named != stream.as_str() {
                    let why = format!(
                        "a record in the request for stream '{stream}' names another stream"
                    );
                    return Err(Failure::invalid(format!("records[{at}].stream"), why));
                }
                let (event, size) = event(&stream, record, &format!("records[{at}]"))?;
                draft.of.push(target);
                events.push(&self.context, &stream, event, size).await?;
            }
        }
        if draft.targets.is_empty() {
            return Err(Failure::SessionEmpty);
        }
        Ok((draft, events))
    }

    async fn records(
        &self,
        request: Request<AppendRecordsRequest>,
        route: Route,
        writing: &mut Writing,
    ) -> Result<Response<AppendRecordsResponse>, Failure> {
        let permit = overload::calls::take_permit(request.extensions())?;
        let deadline = deadline::of(request.metadata());
        let awaited = Awaited::of(request.metadata())?;
        let caller = self.context.caller(&request).await?;
        let request = request.into_inner();
        if request.records.is_empty() {
            return Err(Failure::invalid(
                "records",
                "at least one record is required",
            ));
        }
        // Checks come first, because violations are numbered in this order.
        let mut draft = Draft::default();
        for (at, check) in request.checks.into_iter().enumerate() {
            let (stream, expected) = parse_check(check, at)?;
            if draft.index.contains_key(&stream) {
                return Err(Failure::invalid(
                    format!("checks[{at}]"),
                    format!("stream '{stream}' is checked twice"),
                ));
            }
            draft.target(stream, expected, Role::Check)?;
        }
        // Parse the records, and note the written streams in the order of their first record.
        let mut events = EventBuffer::new(&self.context, &caller);
        let mut written = Vec::new();
        for (at, record) in request.records.into_iter().enumerate() {
            let field = format!("records[{at}]");
            let stream = writable(
                record.stream.clone().unwrap_or_default(),
                format_args!("{field}.stream"),
            )?;
            let target = draft.write(&stream)?;
            if !written.contains(&target) {
                written.push(target);
            }
            let (event, size) = event(&stream, record, &field)?;
            draft.of.push(target);
            events.push(&self.context, &stream, event, size).await?;
        }
        // Commit, and report the new revision of each written stream.
        let names: Vec<StreamName> = draft
            .targets
            .iter()
            .map(|target| target.stream.clone())
            .collect();
        let appended = self
            .append(&caller, draft, events, (route, deadline), permit, writing)
            .await?
            .map_err(|rejection| {
                Failure::Inconsistent(rejection.violations).decided(rejection.as_of)
            })?;
        let revisions = written.into_iter().map(|target| StreamRevision {
            stream: Some(names[target as usize].to_string()),
            revision: Some(revision_number(
                appended.revisions.get(target as usize).copied().flatten(),
            )),
        });
        let answer = AppendRecordsResponse {
            revisions: revisions.collect(),
            position: Some(position_number(&appended)),
        };
        Ok(awaited::answer(
            &self.context,
            &caller,
            awaited,
            appended.position,
            deadline,
            answer,
        )
        .await)
    }

    /// Submits an append to the log. The inner error is a rejection.
    async fn append(
        &self,
        caller: &Caller,
        draft: Draft,
        events: EventBuffer,
        (route, deadline): (Route, Deadline),
        mut permit: Permit,
        writing: &mut Writing,
    ) -> Result<Result<Appended, Rejection>, Failure> {
        let (events, held) = events.finish();
        writing.count(&events);
        let append = Append {
            targets: draft.targets,
            events: draft.of.into_iter().zip(events).collect(),
            condition: draft.condition,
        };
        let command = Command::Append(append);
        permit.submit(command.encoded_len());
        permit.exclude_upload(held.waited());
        let outcome = self
            .context
            .log
            .append(caller, command, route, self.context.log.patience(deadline))
            .await;
        permit.finish(&outcome);
        drop(held);
        Ok(outcome?.into_append()?)
    }
}

/// An append while its streams are being collected.
#[derive(Default)]
struct Draft {
    targets: Vec<Target>,
    index: HashMap<StreamName, u32>,
    /// For each event, the index of its stream in `targets`.
    of: Vec<u32>,
    condition: Option<Box<Condition>>,
}

impl Draft {
    fn target(
        &mut self,
        stream: StreamName,
        expected: Expected,
        role: Role,
    ) -> Result<u32, Failure> {
        if self.targets.len() >= APPEND_STREAMS_MAX {
            return Err(Failure::invalid(
                "stream",
                format!("an append can have at most {APPEND_STREAMS_MAX} streams"),
            ));
        }
        let index = u32::try_from(self.targets.len()).expect("their number is limited");
        self.index.insert(stream.clone(), index);
        self.targets.push(Target {
            stream,
            expected,
            role,
        });
        Ok(index)
    }

    /// Returns the target of a stream that is written: an existing one that was only checked so
    /// far, or a new one in any state. New ones follow the checks, in the order of their first
    /// record. Violations are numbered by this order.
    fn write(&mut self, stream: &StreamName) -> Result<u32, Failure> {
        match self.index.get(stream) {
            Some(index) => {
                self.targets[*index as usize].role = Role::Write;
                Ok(*index)
            }
            None => self.target(stream.clone(), Expected::Any, Role::Write),
        }
    }
}

fn session_expectation(expected: Option<i64>) -> Result<Expected, Failure> {
    match expected {
        None | Some(-2) => Ok(Expected::Any),
        Some(-1) => Ok(Expected::NoStream),
        Some(-4) => Ok(Expected::Exists),
        Some(number) => exactly(number).ok_or_else(|| {
            Failure::invalid(
                "expected_revision",
                format!("{number} is not a valid expected revision: use -1, -2, -4 or a non-negative revision"),
            )
        }),
    }
}

fn parse_check(check: ConsistencyCheck, at: usize) -> Result<(StreamName, Expected), Failure> {
    let Some(Type::StreamState(check)) = check.r#type else {
        return Err(Failure::invalid(
            format!("checks[{at}]"),
            "unknown check type",
        ));
    };
    let field = format!("checks[{at}].expected_state");
    let expected = match check.expected_state {
        Some(-1) => Expected::NoStream,
        Some(-4) => Expected::Exists,
        Some(-5) => Expected::SoftDeleted,
        Some(-6) => Expected::Tombstoned,
        // The Python client omits a 0, although the contract makes the field explicit. So without a
        // state, the check is for revision 0, the strictest one.
        None => Expected::Exactly(Revision::FIRST),
        Some(number) => exactly(number).ok_or_else(|| {
            let why = format!(
                "{number} is not a valid expected state: use -1, -4, -5, -6 or a non-negative \
                 revision"
            );
            Failure::invalid(field, why)
        })?,
    };
    let field = format!("checks[{at}].stream");
    let stream = checkable(check.stream.unwrap_or_default(), &field)?;
    Ok((stream, expected))
}

/// Parses the name of a stream or an index whose state `apply` can check.
fn checkable(name: String, field: &str) -> Result<StreamName, Failure> {
    let stream = stream(name, field)?;
    // For `apply`, no other derived stream exists: "no stream" would always be true, and everything
    // else false. Nobody appends to `$redactions` either, but it is stored like any stream, and
    // connectors fence their parked events with a check on it.
    let is_known = query::is_index(&stream) || stream == annals_core::erasure::redactions_stream();
    if convert::is_virtual(&stream) && !is_known {
        let why = format!("'{stream}' is derived from other streams: its state cannot be checked");
        return Err(Failure::invalid(field, why));
    }
    Ok(stream)
}

fn exactly(number: i64) -> Option<Expected> {
    u64::try_from(number)
        .ok()
        .and_then(Revision::new)
        .map(Expected::Exactly)
}

fn stream(name: String, field: impl Display) -> Result<StreamName, Failure> {
    StreamName::new(name)
        .map_err(|invalid| Failure::invalid(field.to_string(), invalid.to_string()))
}

fn writable(name: String, field: impl Display) -> Result<StreamName, Failure> {
    convert::writable(stream(name, field)?)
}

/// Returns the event in a record, and its size as the protocol counts it.
fn event(
    stream: &StreamName,
    record: AppendRecord,
    field: &str,
) -> Result<(Event, usize), Failure> {
    let id = match record.record_id {
        Some(text) => {
            let id = Uuid::parse_str(&text).map_err(|_| {
                Failure::invalid(format!("{field}.record_id"), "the record id is not a UUID")
            })?;
            convert::event_id(id, format_args!("{field}.record_id"))?
        }
        // A record without an id gets a random one, and cannot be recognised when it is sent again.
        None => convert::event_id(Uuid::new_v4(), field)?,
    };
    let schema = record
        .schema
        .ok_or_else(|| Failure::invalid(format!("{field}.schema"), "the schema is missing"))?;
    let (content, format) = match schema.format.map(SchemaFormat::try_from) {
        Some(Ok(SchemaFormat::Json)) => (Content::Json, None),
        Some(Ok(SchemaFormat::Protobuf)) => (Content::Binary, Some("Protobuf")),
        Some(Ok(SchemaFormat::Avro)) => (Content::Binary, Some("Avro")),
        Some(Ok(SchemaFormat::Bytes)) => (Content::Binary, Some("Bytes")),
        Some(Ok(SchemaFormat::Unspecified) | Err(_)) | None => {
            return Err(Failure::invalid(
                format!("{field}.schema.format"),
                "the schema's format is missing or unknown",
            ));
        }
    };
    let name = schema.name.unwrap_or_default();
    let name_field = || format!("{field}.schema.name");
    if name.is_empty() || !name.chars().all(is_name_character) {
        let why = "a schema name must be non-empty and contain only letters, digits and _ . $ : -";
        return Err(Failure::invalid(name_field(), why));
    }
    let schema_id = match schema.id {
        Some(text) if Uuid::parse_str(&text).is_err() => {
            return Err(Failure::invalid(
                format!("{field}.schema.id"),
                "the schema's id is not a UUID",
            ));
        }
        id => id,
    };
    let properties = properties(record.properties, format, schema_id, field)?;
    let data = record.data.unwrap_or_default();
    let event_type = EventType::new(name)
        .map_err(|invalid| Failure::invalid(name_field(), invalid.to_string()))?;
    let event = Event::new(
        id,
        event_type,
        content,
        Properties::Struct,
        properties,
        data,
    );
    let size = convert::measure(stream, &event)?;
    Ok((event, size))
}

fn is_name_character(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '.' | '$' | ':' | '-')
}

/// Returns the properties as they are stored, including those for the schema.
fn properties(
    own: HashMap<String, Value>,
    format: Option<&str>,
    schema_id: Option<String>,
    field: &str,
) -> Result<Bytes, Failure> {
    let field = format!("{field}.properties");
    // Sorted, so that the same record always has the same bytes.
    let mut fields: BTreeMap<String, Value> = own.into_iter().collect();
    for (key, value) in &fields {
        if key.is_empty() {
            return Err(Failure::invalid(
                field,
                "a property's name must not be empty",
            ));
        }
        if value.kind.is_none() {
            return Err(Failure::invalid(
                field,
                format!("the property {key:?} has no value"),
            ));
        }
    }
    let text = |text: &str| Value {
        kind: Some(Kind::StringValue(text.to_owned())),
    };
    if let Some(value) = fields.get_mut(annals_core::tag::KEY)
        && let Some(tags) = tags_in_string(value)
    {
        let values = tags.iter().map(|tag| text(tag)).collect();
        value.kind = Some(Kind::ListValue(ListValue { values }));
    }
    if let Some(format) = format {
        fields.insert(SCHEMA_FORMAT.to_owned(), text(format));
    }
    if let Some(id) = schema_id {
        fields.insert(SCHEMA_ID.to_owned(), text(&id));
    }
    Ok(Bytes::from(Struct { fields }.encode_to_vec()))
}

/// Returns the tags in a string that is a JSON list of strings. The official Python client allows only
/// strings as properties, so it cannot send the list itself. The admission gate rejects any other string.
fn tags_in_string(value: &Value) -> Option<Vec<String>> {
    /// Enough for the largest valid list, even if each of its bytes is escaped.
    const JSON_BYTES_MAX: usize = 64 * 1024;

    match &value.kind {
        Some(Kind::StringValue(json)) if json.len() <= JSON_BYTES_MAX => {
            annals_json::from_str(json).ok()
        }
        _ => None,
    }
}

fn revision_number(revision: Option<Revision>) -> i64 {
    revision.map_or(-1, |revision| {
        i64::try_from(revision.get()).expect("a revision is at most 2^63 - 1")
    })
}

fn position_number(appended: &Appended) -> i64 {
    i64::try_from(appended.position.get()).expect("2^63 events are out of reach")
}

/// Entry point for the fuzz targets: `AppendRecords`, a request of `AppendSession`, or `Events.Append`.
#[cfg(feature = "fuzzing")]
pub fn fuzzed(bytes: &[u8]) -> String {
    use annals_server_common::fuzzing::{describe, message};
    let Some((kind, bytes)) = bytes.split_first() else {
        return "nothing".to_owned();
    };
    let stream = StreamName::new("fuzzed-1").expect("a name");
    let events = |records: Vec<AppendRecord>| {
        records
            .into_iter()
            .map(|record| describe(event(&stream, record, "records[0]")))
            .last()
    };
    if kind % 3 == 2 {
        conditional::fuzzed(bytes)
    } else if kind % 3 == 0 {
        let Some(request) = message::<AppendRecordsRequest>(bytes) else {
            return "no message".to_owned();
        };
        let mut draft = Draft::default();
        let checks = request.checks.into_iter().map(|check| {
            let parsed = parse_check(check, 0);
            describe(
                parsed.and_then(|(stream, expected)| draft.target(stream, expected, Role::Check)),
            )
        });
        format!("{:?} {:?}", checks.last(), events(request.records))
    } else {
        let Some(request) = message::<AppendRequest>(bytes) else {
            return "no message".to_owned();
        };
        let stream = describe(writable(request.stream.unwrap_or_default(), "stream"));
        format!(
            "{stream} {} {:?}",
            describe(session_expectation(request.expected_revision)),
            events(request.records)
        )
    }
}

#[cfg(test)]
mod tests {
    use annals_proto::kurrentdb::protocol::v2::streams::SchemaInfo;
    use annals_proto::kurrentdb::protocol::v2::streams::consistency_check::StreamStateCheck;

    use super::*;

    fn name() -> StreamName {
        StreamName::new("s").expect("a valid name")
    }

    fn record() -> AppendRecord {
        AppendRecord {
            record_id: Some("00112233-4455-6677-8899-aabbccddeeff".into()),
            properties: HashMap::new(),
            schema: Some(SchemaInfo {
                format: Some(SchemaFormat::Json as i32),
                name: Some("Type".into()),
                id: None,
            }),
            data: Some(Bytes::from_static(b"{}")),
            stream: None,
        }
    }

    fn with_schema(change: impl FnOnce(&mut SchemaInfo)) -> AppendRecord {
        let mut record = record();
        change(record.schema.as_mut().expect("set above"));
        record
    }

    #[test]
    fn a_record_error_names_the_missing_field() {
        for (broken, field) in [
            (
                AppendRecord {
                    record_id: Some(Uuid::nil().to_string()),
                    ..record()
                },
                "r.record_id",
            ),
            (
                AppendRecord {
                    record_id: Some("x".into()),
                    ..record()
                },
                "r.record_id",
            ),
            (
                AppendRecord {
                    record_id: Some(String::new()),
                    ..record()
                },
                "r.record_id",
            ),
            (
                AppendRecord {
                    schema: None,
                    ..record()
                },
                "r.schema",
            ),
            (
                with_schema(|schema| schema.format = None),
                "r.schema.format",
            ),
            (
                with_schema(|schema| schema.format = Some(0)),
                "r.schema.format",
            ),
            (
                with_schema(|schema| schema.format = Some(77)),
                "r.schema.format",
            ),
            (with_schema(|schema| schema.name = None), "r.schema.name"),
            (
                with_schema(|schema| schema.name = Some("has a space".into())),
                "r.schema.name",
            ),
            (
                with_schema(|schema| schema.name = Some("x".repeat(2000))),
                "r.schema.name",
            ),
            (
                with_schema(|schema| schema.id = Some("x".into())),
                "r.schema.id",
            ),
            (
                AppendRecord {
                    properties: [(String::new(), Value { kind: None })].into(),
                    ..record()
                },
                "r.properties",
            ),
            (
                AppendRecord {
                    properties: [("a".into(), Value { kind: None })].into(),
                    ..record()
                },
                "r.properties",
            ),
        ] {
            match event(&name(), broken, "r") {
                Err(Failure::Invalid { field: named, .. }) => assert_eq!(named, field),
                other => panic!("{field}: {other:?}"),
            }
        }
    }

    #[test]
    fn letters_of_any_script_make_a_schema_name() {
        for text in ["Größe", "注文", "a.b:c-d_e$f", "$metadata", "1"] {
            assert!(
                event(
                    &name(),
                    with_schema(|schema| schema.name = Some(text.into())),
                    "r"
                )
                .is_ok(),
                "{text}"
            );
        }
    }

    #[test]
    fn a_record_without_an_id_gets_one_and_without_data_is_empty() {
        let record = AppendRecord {
            record_id: None,
            data: None,
            ..record()
        };
        let (one, size) = event(&name(), record.clone(), "r").expect("valid");
        let (two, _) = event(&name(), record, "r").expect("valid");
        assert_ne!(one.id(), two.id());
        assert_eq!(
            size,
            2 * "Type".len(),
            "as it counts in the first generation"
        );
    }

    #[test]
    fn the_schema_adds_its_properties() {
        let id = "00112233-4455-6677-8899-aabbccddeeff";
        let record = with_schema(|schema| {
            schema.format = Some(SchemaFormat::Avro as i32);
            schema.id = Some(id.into());
        });
        let (event, size) = event(&name(), record, "r").expect("valid");
        assert_eq!(event.content(), Content::Binary);
        assert_eq!(event.properties(), Properties::Struct);
        assert_eq!(size, 2 + 2 * "Type".len() + event.metadata().len());
        let fields = Struct::decode(event.metadata().clone())
            .expect("a struct")
            .fields;
        let text = |text: &str| Value {
            kind: Some(Kind::StringValue(text.to_owned())),
        };
        assert_eq!(
            fields,
            [
                ("$schema.format".to_owned(), text("Avro")),
                ("$schema.id".to_owned(), text(id))
            ]
            .into()
        );
    }

    #[test]
    fn expectations_are_the_numbers_of_the_protocol() {
        for (number, expected) in [
            (None, Some(Expected::Any)),
            (Some(-2), Some(Expected::Any)),
            (Some(-1), Some(Expected::NoStream)),
            (Some(-4), Some(Expected::Exists)),
            (Some(0), Some(Expected::Exactly(Revision::FIRST))),
            (Some(-3), None),
            (Some(-5), None),
            (Some(i64::MIN), None),
        ] {
            assert_eq!(session_expectation(number).ok(), expected, "{number:?}");
        }
        let check = |state| {
            let check = StreamStateCheck {
                stream: Some("s".into()),
                expected_state: state,
            };
            parse_check(
                ConsistencyCheck {
                    r#type: Some(Type::StreamState(check)),
                },
                0,
            )
            .ok()
            .map(|(_, expected)| expected)
        };
        for (number, expected) in [
            (None, Some(Expected::Exactly(Revision::FIRST))),
            (Some(-2), None),
            (Some(-3), None),
            (Some(-1), Some(Expected::NoStream)),
            (Some(-4), Some(Expected::Exists)),
            (Some(-5), Some(Expected::SoftDeleted)),
            (Some(-6), Some(Expected::Tombstoned)),
            (Some(3), Some(Expected::Exactly(Revision::saturating(3)))),
        ] {
            assert_eq!(check(number), expected, "{number:?}");
        }
        assert!(parse_check(ConsistencyCheck { r#type: None }, 0).is_err());
    }

    #[test]
    fn written_streams_without_a_check_follow_the_checks() {
        let stream = |text: &str| StreamName::new(text.to_owned()).expect("a valid name");
        let mut draft = Draft::default();
        draft
            .target(stream("a"), Expected::NoStream, Role::Check)
            .expect("few");
        draft
            .target(stream("b"), Expected::Exists, Role::Check)
            .expect("few");
        for (text, index) in [("c", 2), ("b", 1), ("c", 2), ("d", 3)] {
            assert_eq!(draft.write(&stream(text)), Ok(index));
        }
        let roles: Vec<_> = draft
            .targets
            .iter()
            .map(|target| (target.role, target.expected))
            .collect();
        assert_eq!(
            roles,
            [
                (Role::Check, Expected::NoStream),
                (Role::Write, Expected::Exists),
                (Role::Write, Expected::Any),
                (Role::Write, Expected::Any),
            ]
        );
    }
}

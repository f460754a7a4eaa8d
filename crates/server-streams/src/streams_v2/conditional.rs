//! `annals.v1.Events.Append`: an append over many streams, with checks and a condition.
//!
//! It is submitted like `AppendRecords`, with the same memory budget and overload protection. Its events
//! are those of the v1 protocol, so their metadata is stored as it was sent.

use std::fmt::Display;

use annals_core::query::Condition;
use annals_core::{Content, Event, EventType, Position, Role, StreamName, tag};
use annals_log::Failure;
use annals_proto::annals::v1::append_reply::StreamRevision;
use annals_proto::annals::v1::{
    AppendCondition, AppendReply, AppendRequest, NewEvent, StreamCheck,
};
use annals_raft::Route;
use annals_server_common::records::convert;
use annals_server_common::status::v2::Recipient;
use annals_server_common::{consistency, deadline, overload};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Draft, Service, checkable, session_expectation, writable};
use crate::awaited::{self, Awaited};
use crate::events::parse_query;
use crate::streams::{EventBuffer, Writing};

impl Service {
    /// Serves `Events.Append`.
    pub(crate) async fn append_if(
        &self,
        request: Request<AppendRequest>,
    ) -> Result<Response<AppendReply>, Status> {
        let route = consistency::route(&self.context, request.metadata());
        let recipient = Recipient::of(request.metadata());
        let mut writing = Writing::new("append_if", self.context.metrics.clone());
        let result = self.conditional(request, route, &mut writing).await;
        self.answer(result, writing, recipient)
    }

    async fn conditional(
        &self,
        request: Request<AppendRequest>,
        route: Route,
        writing: &mut Writing,
    ) -> Result<Response<AppendReply>, Failure> {
        let permit = overload::calls::take_permit(request.extensions())?;
        let deadline = deadline::of(request.metadata());
        let awaited = Awaited::of(request.metadata())?;
        let caller = self.context.caller(&request).await?;
        let request = request.into_inner();
        if request.events.is_empty() {
            return Err(Failure::invalid("events", "at least one event is required"));
        }

        // Checks come first, because violations are numbered in this order.
        let mut draft = Draft::default();
        if let Some(condition) = request.condition {
            draft.condition = Some(Box::new(parse_condition(condition)?));
        }
        for (number, check) in request.checks.into_iter().enumerate() {
            add_check(&mut draft, check, &format!("checks[{number}]"))?;
        }

        // Parse the events, and note the written streams in the order of their first event.
        let mut events = EventBuffer::new(&self.context, &caller);
        let mut written: Vec<(u32, StreamName)> = Vec::new();
        for (number, mut event) in request.events.into_iter().enumerate() {
            let stream = writable(
                std::mem::take(&mut event.stream),
                format_args!("events[{number}].stream"),
            )?;
            let is_first = draft
                .index
                .get(&stream)
                .is_none_or(|target| draft.targets[*target as usize].role == Role::Check);
            let target = draft.write(&stream)?;
            let event = parse_event(event, &stream, format_args!("events[{number}]"))?;
            let size = convert::measure(&stream, &event)?;
            draft.of.push(target);
            events.push(&self.context, &stream, event, size).await?;
            if is_first {
                written.push((target, stream));
            }
        }

        // Commit, and report the last revision of each written stream.
        let appended = self
            .append(&caller, draft, events, (route, deadline), permit, writing)
            .await?
            .map_err(|rejection| {
                Failure::Inconsistent(rejection.violations).decided(rejection.as_of)
            })?;
        let revisions = written.into_iter().map(|(target, stream)| {
            let last = appended.revisions[target as usize].expect("the stream was written");
            StreamRevision {
                stream: stream.to_string(),
                revision: last.get(),
            }
        });
        let reply = AppendReply {
            position: appended.position.get(),
            revisions: revisions.collect(),
            repeated: appended.repeated,
        };
        let position = appended.position;
        Ok(awaited::answer(&self.context, &caller, awaited, position, deadline, reply).await)
    }
}

fn parse_condition(condition: AppendCondition) -> Result<Condition, Failure> {
    // Without the field, a misspelt condition would be one on every event.
    let field = "condition.fail_if_events_match";
    let Some(query) = condition.fail_if_events_match else {
        return Err(Failure::invalid(field, format!("{field} is missing")));
    };
    let query = parse_query(query, field)?;
    Ok(Condition::new(query, Position::new(condition.after)))
}

fn add_check(draft: &mut Draft, check: StreamCheck, field: &str) -> Result<(), Failure> {
    let stream = checkable(check.stream, &format!("{field}.stream"))?;
    let expected = session_expectation(Some(check.expected))?;
    if draft.index.contains_key(&stream) {
        let why = format!("stream '{stream}' is checked twice");
        return Err(Failure::invalid(field, why));
    }
    draft.target(stream, expected, Role::Check)?;
    Ok(())
}

fn parse_event(
    event: NewEvent,
    stream: &StreamName,
    field: impl Display,
) -> Result<Event, Failure> {
    let id = Uuid::parse_str(&event.id)
        .map_err(|_| Failure::invalid(format!("{field}.id"), "the event id is not a UUID"))?;
    let id = convert::event_id(id, format_args!("{field}.id"))?;
    let event_type = EventType::new(event.r#type)
        .map_err(|invalid| Failure::invalid(format!("{field}.type"), invalid.to_string()))?;
    let content = if event.is_json {
        Content::Json
    } else {
        Content::Binary
    };

    let mut metadata = event.metadata;
    if !event.tags.is_empty() {
        let invalid = |why: String| Failure::invalid(format!("{field}.tags"), why);
        if stream.is_system() && stream.timer_of().is_none() {
            return Err(invalid("events of system streams have no tags".to_owned()));
        }
        let tagged = tag::add_to_json(&metadata, &event.tags);
        metadata = tagged.map_err(|error| invalid(error.to_string()))?.into();
    }
    let properties = annals_core::Properties::Opaque;
    Ok(Event::new(
        id, event_type, content, properties, metadata, event.data,
    ))
}

/// Entry point for the fuzz targets: a request of `Events.Append`.
#[cfg(feature = "fuzzing")]
pub(super) fn fuzzed(bytes: &[u8]) -> String {
    use annals_server_common::fuzzing::{describe, message};
    let Some(request) = message::<AppendRequest>(bytes) else {
        return "no message".to_owned();
    };
    let mut results = Vec::new();
    if let Some(condition) = request.condition {
        results.push(describe(parse_condition(condition)));
    }
    let mut draft = Draft::default();
    for check in request.checks {
        results.push(describe(add_check(&mut draft, check, "checks[0]")));
    }
    let stream = StreamName::new("fuzzed-1").expect("a name");
    for event in request.events {
        results.push(describe(parse_event(event, &stream, "events[0]")));
    }
    results.truncate(3);
    format!("{results:?}")
}

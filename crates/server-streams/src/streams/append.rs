//! `Append`: options first, then one message per event, then one response.

use std::time::Instant;

use annals_core::limits::{APPEND_EVENTS_MAX, MESSAGE_BYTES_MAX};
use annals_core::{
    Actual, Append, Appended, Command, Event, Expected, Outcome, Position, Rejection, Revision,
    StreamName, Violation,
};
use annals_log::{Caller, Failure};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::streams::append_req::options::ExpectedStreamRevision;
use annals_proto::event_store::client::streams::append_req::{Content, Options};
use annals_proto::event_store::client::streams::append_resp::success::{
    CurrentRevisionOption, PositionOption,
};
use annals_proto::event_store::client::streams::append_resp::{
    self, wrong_expected_version as wrong,
};
use annals_proto::event_store::client::streams::{AppendReq, AppendResp};
use annals_server_common::consistency::{self, Stamp};
use annals_server_common::grpc::requests::Requests;
use annals_server_common::limits::budget::{BYTES_PER_COST, Held, append_bytes_max};
use annals_server_common::limits::pools::key_of;
use annals_server_common::records::convert;
use annals_server_common::{deadline, overload, status};
use annals_server_monitoring::metrics::Metrics;
use annals_store::{CostMeter, EVENT_COST};
use tonic::{Request, Response, Streaming};

use crate::awaited::{self, Awaited};
use crate::context::{Context, Shared};

/// Converts the expected revision of a request. Three requests have oneofs of the same shape but
/// different types.
macro_rules! expected {
    ($oneof:path, $value:expr) => {{
        use $oneof as Wire;
        match $value {
            Some(Wire::Revision(revision)) => {
                annals_server_common::records::convert::exactly(revision)
            }
            Some(Wire::NoStream(_)) => Ok(annals_core::Expected::NoStream),
            Some(Wire::Any(_)) => Ok(annals_core::Expected::Any),
            Some(Wire::StreamExists(_)) => Ok(annals_core::Expected::Exists),
            None => Err(annals_server_common::records::convert::no_expectation()),
        }
    }};
}
pub(super) use expected;

/// The events at the start of an append that are charged without their index entries. Finding those parses
/// the metadata, which would slow down small appends.
const UNMEASURED_EVENTS: usize = 16;

pub(super) async fn append(
    context: &Shared,
    mut request: Request<Streaming<AppendReq>>,
) -> Result<Response<AppendResp>, Failure> {
    let mut permit = overload::calls::take_permit(request.extensions())?;
    let route = consistency::route(context, request.metadata());
    let deadline = deadline::of(request.metadata());
    let caller = context.caller(&request).await?;
    let awaited = Awaited::of(request.metadata())?;
    let mut writing = Writing::new("append", context.metrics.clone());
    let patience = context.config.request_timeout_max();
    let frames = Requests::take(&mut request, MESSAGE_BYTES_MAX);
    drop(request);
    let receiving = receive(context, &caller, frames, &mut writing);
    // Without a timeout, a client that stops sending partway would hold memory forever.
    let received = match tokio::time::timeout(patience, receiving).await {
        Ok(received) => received,
        Err(_) => Err(Failure::Received {
            code: tonic::Code::DeadlineExceeded.into(),
            message: format!(
                "the append was not received within {} s",
                patience.as_secs()
            ),
        }),
    };
    let result = match received {
        Ok((command, held)) => {
            permit.submit(command.encoded_len());
            permit.exclude_upload(held.waited());
            let outcome = context
                .log
                .append(&caller, command, route, context.log.patience(deadline))
                .await;
            permit.finish(&outcome);
            drop(held);
            outcome.and_then(answer)
        }
        Err(failure) => Err(failure),
    };
    writing.finish(match &result {
        Ok((_, Err(_))) => "wrong_expected_version",
        Ok((_, Ok(_))) => "ok",
        Err(failure) => failure.label(),
    });
    Ok(match result? {
        (answer, Ok(position)) => {
            awaited::answer(context, &caller, awaited, position, deadline, answer).await
        }
        (answer, Err(as_of)) => Stamp::decided(context, as_of).answer(answer),
    })
}

async fn receive(
    context: &Context,
    caller: &Caller,
    mut frames: Requests<AppendReq>,
    writing: &mut Writing,
) -> Result<(Command, Held), Failure> {
    let first = frames
        .message()
        .await
        .map_err(|status| status::received(&status))?;
    let Some(Content::Options(options)) = first.and_then(|frame| frame.content) else {
        return Err(Failure::invalid(
            "options",
            "the first message of an append must contain its options",
        ));
    };
    let (stream, expected) = parse(options)?;
    let mut events = EventBuffer::new(context, caller);
    loop {
        let frame = frames
            .message()
            .await
            .map_err(|status| status::received(&status))?;
        let Some(frame) = frame else { break };
        match frame.content {
            Some(Content::ProposedMessage(message)) => {
                let (event, size) = convert::proposed(
                    &stream,
                    message.id.as_ref(),
                    message.metadata,
                    message.custom_metadata,
                    message.data,
                )?;
                events.push(context, &stream, event, size).await?;
            }
            Some(Content::Options(_)) | None => {
                return Err(Failure::invalid(
                    "content",
                    "every message after the first must contain an event",
                ));
            }
        }
    }
    writing.count(&events.events);
    let (events, held) = events.finish();
    Ok((
        Command::Append(Append::single(stream, expected, events)),
        held,
    ))
}

pub(super) fn parse(options: Options) -> Result<(StreamName, Expected), Failure> {
    let stream = convert::stream(options.stream_identifier)?;
    let expected = expected!(ExpectedStreamRevision, options.expected_stream_revision)?;
    Ok((convert::writable(stream)?, expected))
}

/// The events of an append while they come in, within the limits of one append and the memory
/// budget of all.
pub(crate) struct EventBuffer {
    /// The events received so far.
    pub(crate) events: Vec<Event>,
    /// The memory that they hold.
    pub(super) held: Held,
    bytes: usize,
    /// Measures the events after the first [`UNMEASURED_EVENTS`].
    meter: Option<CostMeter>,
}

impl EventBuffer {
    pub(crate) fn new(context: &Context, caller: &Caller) -> Self {
        EventBuffer {
            events: Vec::new(),
            held: Held::new(&context.pools, key_of(caller)),
            bytes: 0,
            meter: None,
        }
    }

    /// Keeps an event of this size for a stream, and charges its size and its cost.
    ///
    /// # Errors
    /// The append gets too large, or other appends do not free their memory in time.
    pub(crate) async fn push(
        &mut self,
        context: &Context,
        stream: &StreamName,
        event: Event,
        size: usize,
    ) -> Result<(), Failure> {
        self.bytes += size;
        let bytes_max = append_bytes_max(&context.config);
        if self.bytes > bytes_max {
            return Err(Failure::AppendTooLarge {
                size: self.bytes,
                max: bytes_max,
            });
        }
        if self.events.len() >= APPEND_EVENTS_MAX {
            return Err(Failure::invalid(
                "events",
                format!("an append can have at most {APPEND_EVENTS_MAX} events"),
            ));
        }

        // The gate enforces the exact cost. This is a lower bound: it also ignores a custom correlation key,
        // because reading that could block.
        let mut cost = EVENT_COST;
        if self.events.len() >= UNMEASURED_EVENTS {
            let meter = self.meter.get_or_insert_with(|| {
                CostMeter::new(context.log.store(), None).after_unmeasured(UNMEASURED_EVENTS)
            });
            let measured = meter.add(stream, &event);
            cost = measured.map_err(|error| Failure::invalid("events", error.to_string()))?;
        }

        let charge = size + cost * BYTES_PER_COST;
        self.held
            .take(&context.pools, &context.config, charge)
            .await?;
        self.events.push(event);
        Ok(())
    }

    /// Returns the events of a complete append, and the memory to hold until its outcome.
    pub(crate) fn finish(mut self) -> (Vec<Event>, Held) {
        self.held.release_unused();
        (self.events, self.held)
    }
}

/// Returns the response, with the position of the append or that as of which it was rejected.
fn answer(outcome: Outcome) -> Result<(AppendResp, Result<Position, Position>), Failure> {
    let (result, decided) = match outcome.into_append()? {
        Ok(appended) => (
            append_resp::Result::Success(success(&appended)),
            Ok(appended.position),
        ),
        Err(Rejection { as_of, violations }) => match Failure::first_violation(violations)? {
            // A wrong expected revision is a normal response in v1, not an error.
            Failure::Conflict(violation) => (
                append_resp::Result::WrongExpectedVersion(wrong_expected_version(&violation)),
                Err(as_of),
            ),
            other => return Err(other.decided(as_of)),
        },
    };
    Ok((
        AppendResp {
            result: Some(result),
        },
        decided,
    ))
}

/// Returns the last revision of the stream after a command for that one stream.
pub(super) fn last_revision(appended: &Appended) -> Option<Revision> {
    appended.revisions.first().copied().flatten()
}

fn success(appended: &Appended) -> append_resp::Success {
    let current = match last_revision(appended) {
        Some(revision) => CurrentRevisionOption::CurrentRevision(revision.get()),
        None => CurrentRevisionOption::NoStream(Empty {}),
    };
    let position = appended.position.get();
    let position = append_resp::Position {
        commit_position: position,
        prepare_position: position,
    };
    append_resp::Success {
        current_revision_option: Some(current),
        position_option: Some(PositionOption::Position(position)),
    }
}

/// Fills both generations of fields, because clients read either.
fn wrong_expected_version(violation: &Violation) -> append_resp::WrongExpectedVersion {
    use wrong::{CurrentRevisionOption as New, CurrentRevisionOption2060 as Old};
    use wrong::{ExpectedRevisionOption as NewWanted, ExpectedRevisionOption2060 as OldWanted};
    let (current, current_old) = match violation.actual {
        Actual::At(last) | Actual::SoftDeleted(last) => (
            New::CurrentRevision(last.get()),
            Old::CurrentRevision2060(last.get()),
        ),
        Actual::NoStream | Actual::Tombstoned => {
            (New::CurrentNoStream(Empty {}), Old::NoStream2060(Empty {}))
        }
    };
    let (expected, expected_old) = match violation.expected {
        Expected::Exactly(revision) => (
            NewWanted::ExpectedRevision(revision.get()),
            OldWanted::ExpectedRevision2060(revision.get()),
        ),
        Expected::NoStream => (
            NewWanted::ExpectedNoStream(Empty {}),
            OldWanted::ExpectedRevision2060(u64::MAX),
        ),
        Expected::Exists => (
            NewWanted::ExpectedStreamExists(Empty {}),
            OldWanted::StreamExists2060(Empty {}),
        ),
        // The last two cannot be requested in v1.
        Expected::Any | Expected::SoftDeleted | Expected::Tombstoned => (
            NewWanted::ExpectedAny(Empty {}),
            OldWanted::Any2060(Empty {}),
        ),
    };
    append_resp::WrongExpectedVersion {
        current_revision_option: Some(current),
        current_revision_option_20_6_0: Some(current_old),
        expected_revision_option: Some(expected),
        expected_revision_option_20_6_0: Some(expected_old),
    }
}

/// A write being measured. It is counted once, when dropped: as cancelled unless
/// [`Writing::finish`] was called.
pub(crate) struct Writing {
    api: &'static str,
    metrics: Metrics,
    started: Instant,
    events: usize,
    bytes: usize,
    result: &'static str,
}

impl Writing {
    pub(crate) fn new(api: &'static str, metrics: Metrics) -> Self {
        Writing {
            api,
            metrics,
            started: Instant::now(),
            events: 0,
            bytes: 0,
            result: "cancelled",
        }
    }

    /// Records the events of a request that was received completely. Time counts from now.
    pub(crate) fn count(&mut self, events: &[Event]) {
        self.started = Instant::now();
        self.events = events.len();
        self.bytes = events.iter().map(Event::size).sum();
    }

    /// Counts the write with this result.
    pub(crate) fn finish(mut self, result: &'static str) {
        self.result = result;
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.metrics.append_finished(
            self.api,
            self.result,
            self.started.elapsed(),
            self.events,
            self.bytes,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected(
        expected: Expected,
        actual: Actual,
    ) -> Result<append_resp::WrongExpectedVersion, Failure> {
        let stream = StreamName::new("s").expect("a valid name");
        let violation = Violation {
            target: 0,
            stream,
            expected,
            actual,
        };
        let as_of = Position::new(7);
        let (answer, decided) = answer(Outcome::Rejected(Rejection {
            as_of,
            violations: vec![violation],
        }))?;
        assert_eq!(decided, Err(as_of));
        match answer.result {
            Some(append_resp::Result::WrongExpectedVersion(wrong)) => Ok(wrong),
            other => panic!("not a conflict: {other:?}"),
        }
    }

    #[test]
    fn a_conflict_fills_both_generations_of_fields() {
        let at = Actual::At(Revision::saturating(7));
        let conflict =
            rejected(Expected::Exactly(Revision::saturating(3)), at).expect("a conflict");
        assert_eq!(
            conflict.current_revision_option,
            Some(wrong::CurrentRevisionOption::CurrentRevision(7))
        );
        assert_eq!(
            conflict.current_revision_option_20_6_0,
            Some(wrong::CurrentRevisionOption2060::CurrentRevision2060(7))
        );
        assert_eq!(
            conflict.expected_revision_option,
            Some(wrong::ExpectedRevisionOption::ExpectedRevision(3))
        );
        assert_eq!(
            conflict.expected_revision_option_20_6_0,
            Some(wrong::ExpectedRevisionOption2060::ExpectedRevision2060(3))
        );

        let conflict = rejected(Expected::NoStream, at).expect("a conflict");
        assert_eq!(
            conflict.expected_revision_option,
            Some(wrong::ExpectedRevisionOption::ExpectedNoStream(Empty {}))
        );
        let old = wrong::ExpectedRevisionOption2060::ExpectedRevision2060(u64::MAX);
        assert_eq!(conflict.expected_revision_option_20_6_0, Some(old));

        let conflict = rejected(Expected::Exists, Actual::NoStream).expect("a conflict");
        assert_eq!(
            conflict.current_revision_option,
            Some(wrong::CurrentRevisionOption::CurrentNoStream(Empty {}))
        );
        assert_eq!(
            conflict.expected_revision_option,
            Some(wrong::ExpectedRevisionOption::ExpectedStreamExists(
                Empty {}
            ))
        );

        let conflict = rejected(Expected::Any, at).expect("a conflict");
        assert_eq!(
            conflict.expected_revision_option_20_6_0,
            Some(wrong::ExpectedRevisionOption2060::Any2060(Empty {}))
        );
    }

    #[test]
    fn a_deleted_stream_is_an_error_and_no_conflict() {
        let deleted = |result: Result<_, Failure>| match result.expect_err("no conflict") {
            Failure::Decided { as_of, failure } if as_of == Position::new(7) => *failure,
            other => panic!("not decided: {other:?}"),
        };
        let ended = deleted(rejected(Expected::Any, Actual::Tombstoned));
        assert!(
            matches!(
                ended,
                Failure::StreamDeleted {
                    tombstoned: true,
                    ..
                }
            ),
            "{ended:?}"
        );
        let soft = Actual::SoftDeleted(Revision::FIRST);
        let gone = deleted(rejected(Expected::Exists, soft));
        assert!(
            matches!(
                gone,
                Failure::StreamDeleted {
                    tombstoned: false,
                    ..
                }
            ),
            "{gone:?}"
        );
        let conflict =
            rejected(Expected::Exactly(Revision::saturating(9)), soft).expect("a conflict");
        assert_eq!(
            conflict.current_revision_option,
            Some(wrong::CurrentRevisionOption::CurrentRevision(0))
        );
    }

    #[test]
    fn an_empty_append_returns_the_last_revision_or_none() {
        let appended = |last: Option<u64>| {
            let revisions = vec![last.map(Revision::saturating)];
            success(&Appended {
                position: annals_core::Position::new(9),
                revisions,
                repeated: false,
            })
        };
        assert_eq!(
            appended(Some(4)).current_revision_option,
            Some(CurrentRevisionOption::CurrentRevision(4))
        );
        assert_eq!(
            appended(None).current_revision_option,
            Some(CurrentRevisionOption::NoStream(Empty {}))
        );
        let position = append_resp::Position {
            commit_position: 9,
            prepare_position: 9,
        };
        assert_eq!(
            appended(None).position_option,
            Some(PositionOption::Position(position))
        );
    }
}

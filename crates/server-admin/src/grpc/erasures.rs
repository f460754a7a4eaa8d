//! `annals.v1.Erasures`: erasing events and their copies, and legal holds.
//!
//! Erasures require `$erase`, and holds an administrator. Each read follows a read barrier, because a stale
//! report could show a retried erasure as done, and a stale list could omit a hold.

mod redacted;

use std::sync::Arc;
use std::time::Instant;

use annals_core::erasure::{
    self, Answer, Change, CopyState, CopyStatus, EVENTS_MAX, Hold, Rejection, Scope, Subject,
};
use annals_core::{Outcome, Position, Revision, StreamName, UnexpectedOutcome};
use annals_erasure::{Kept, Preview, Report};
use annals_log::{Author, Caller, Component, Eraser, Failure, blocking};
use annals_proto::annals::v1;
use annals_proto::annals::v1::erasures_server::{Erasures, ErasuresServer};
use annals_raft::Route;
use annals_store::Store;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::context::Context;

/// The maximum size of a request, in bytes: 64 events or streams with the longest names, and a reason.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The default and the maximum number of erasures in one reply.
const LISTED_DEFAULT: usize = 20;
const LISTED_MAX: usize = 100;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> ErasuresServer<Service> {
    ErasuresServer::new(Service { context }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

impl Service {
    /// Returns the caller, which must be an administrator, once this node has applied every write that
    /// was acknowledged before the call.
    async fn administrator<T>(&self, request: &Request<T>) -> Result<Caller, Failure> {
        let log = &self.context.log;
        let caller = self.context.authorize(request).await?.caller;
        log.read_barrier(self.deadline()).await?;
        Ok(caller)
    }

    /// As [`Service::administrator`], for a caller that may also have `$erase` on some streams.
    async fn eraser<T>(&self, request: &Request<T>) -> Result<Eraser, Failure> {
        let log = &self.context.log;
        let call = self.context.authorize(request).await?;
        log.read_barrier(self.deadline()).await?;
        log.permit_eraser(&call.caller, call.operation)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.context.config.request_timeout()
    }

    /// Commits a change, and waits until this node has applied it. Returns its position.
    async fn commit(&self, caller: &Caller, change: Change) -> Result<Position, Failure> {
        let author = Author::ComponentFor(Component::Erasure, caller);
        let log = &self.context.log;
        let outcome = log
            .propose(author, change.into(), Route::Forward, self.deadline())
            .await?;
        let Outcome::Erasure(Answer::Applied(position)) = outcome else {
            return Err(UnexpectedOutcome::from(outcome).into());
        };
        self.wait_for_own_write(position).await?;
        Ok(position)
    }

    /// A failure here must not look like a rejection, because the write was applied.
    async fn wait_for_own_write(&self, position: Position) -> Result<(), Failure> {
        let waited = self.context.log.wait_for(position, self.deadline()).await;
        waited.map_err(|_| {
            Failure::TimedOut(
                "the change was committed, but this node has not applied it yet".to_owned(),
            )
        })
    }

    async fn parse_request(
        &self,
        eraser: &Eraser,
        id: Uuid,
        request: v1::StartErasureRequest,
    ) -> Result<erasure::Request, Failure> {
        // The admission gate checks this too, but only after each reference was resolved.
        if request.events.len() + request.streams.len() > EVENTS_MAX {
            let why = format!("one request names 1 to {EVENTS_MAX} events and streams");
            return Err(Failure::invalid("events", why));
        }
        let mut streams = Vec::with_capacity(request.streams.len());
        for name in request.streams {
            streams.push(StreamName::new(name)?);
        }

        // Resolving a reference reveals whether the event exists, so its permission comes first.
        for reference in &request.events {
            if !reference.stream.is_empty() {
                let stream = StreamName::new(reference.stream.clone())?;
                self.context.log.permit_erasing(eraser, &stream)?;
            }
        }
        let store = self.context.log.store().clone();
        let references = request.events;
        let subject = Subject {
            events: blocking(move || positions_of(&store, references)).await?,
            streams,
            tombstone: request.tombstone,
        };
        Ok(erasure::Request {
            id,
            subject,
            reason: request.reason,
            rebuild: request.rebuild,
            emitted: request.emitted,
            actor: eraser.actor.clone(),
        })
    }

    async fn report(&self, eraser: &Eraser, id: Uuid) -> Result<v1::Erasure, Failure> {
        let as_of = self.context.log.store().tail();
        let report = self.context.erasures.report(eraser, id).await?;
        let kept = self.context.erasures.kept(eraser, &report).await?;
        Ok(v1::Erasure {
            kept: kept.map(kept_to_proto),
            ..report_to_proto(report, as_of)
        })
    }
}

#[tonic::async_trait]
impl Erasures for Service {
    async fn preview(
        &self,
        request: Request<v1::StartErasureRequest>,
    ) -> Result<Response<v1::ErasurePreview>, Status> {
        self.context
            .respond(async {
                let eraser = self.eraser(&request).await?;
                let as_of = self.context.log.store().tail();
                let request = self
                    .parse_request(&eraser, Uuid::nil(), request.into_inner())
                    .await?;
                let preview = self.context.erasures.preview(&eraser, request).await?;
                Ok(preview_to_proto(preview, as_of))
            })
            .await
    }

    async fn start(
        &self,
        request: Request<v1::StartErasureRequest>,
    ) -> Result<Response<v1::Erasure>, Status> {
        self.context
            .respond(async {
                let eraser = self.eraser(&request).await?;
                let id = parse_id(&request.get_ref().id)?;
                let request = self
                    .parse_request(&eraser, id, request.into_inner())
                    .await?;

                let erasures = &self.context.erasures;
                let turn = erasures.admit_request(&eraser, id).await?;
                let committed = self.commit(&eraser.caller, Change::Start(request)).await;
                drop(turn);
                committed.map_err(|failure| erasures.filter_rejection(&eraser, failure))?;
                self.report(&eraser, id).await.map_err(Failure::unfinished)
            })
            .await
    }

    async fn get(
        &self,
        request: Request<v1::GetErasureRequest>,
    ) -> Result<Response<v1::Erasure>, Status> {
        self.context
            .respond(async {
                let eraser = self.eraser(&request).await?;
                self.report(&eraser, parse_id(&request.get_ref().id)?).await
            })
            .await
    }

    async fn list(
        &self,
        request: Request<v1::ListErasuresRequest>,
    ) -> Result<Response<v1::ListErasuresReply>, Status> {
        self.context
            .respond(async {
                let eraser = self.eraser(&request).await?;
                let request = request.into_inner();
                let limit = match request.limit as usize {
                    0 => LISTED_DEFAULT,
                    limit @ 1..=LISTED_MAX => limit,
                    _ => {
                        let why = format!("the limit must not exceed {LISTED_MAX}");
                        return Err(Failure::invalid("limit", why));
                    }
                };

                let as_of = self.context.log.store().tail();
                let page = self
                    .context
                    .erasures
                    .reports(&eraser, request.before, limit, request.open)
                    .await?;
                let reports = page.reports.into_iter();
                Ok(v1::ListErasuresReply {
                    erasures: reports
                        .map(|report| report_to_proto(report, as_of))
                        .collect(),
                    next: page.next,
                    as_of: as_of.get(),
                })
            })
            .await
    }

    async fn retry(
        &self,
        request: Request<v1::RetryErasureRequest>,
    ) -> Result<Response<v1::Erasure>, Status> {
        self.context
            .respond(async {
                let eraser = self.eraser(&request).await?;
                let request = request.into_inner();
                let id = parse_id(&request.id)?;
                let position = self
                    .context
                    .erasures
                    .retry(&eraser, id, request.rebuild, request.emitted)
                    .await?;
                self.wait_for_own_write(position).await?;
                self.report(&eraser, id).await.map_err(Failure::unfinished)
            })
            .await
    }

    async fn describe_redacted(
        &self,
        request: Request<v1::DescribeRedactedRequest>,
    ) -> Result<Response<v1::DescribeRedactedReply>, Status> {
        self.context
            .respond(redacted::describe(&self.context, request, self.deadline()))
            .await
    }

    async fn confirm(
        &self,
        request: Request<v1::ConfirmErasureRequest>,
    ) -> Result<Response<v1::Erasure>, Status> {
        self.context
            .respond(async {
                let eraser = self.eraser(&request).await?;
                let request = request.into_inner();
                let id = parse_id(&request.id)?;
                let erasures = &self.context.erasures;
                let confirmed = erasures.confirm(&eraser, id, &request.rows, &request.reason);
                if let Some(position) = confirmed.await? {
                    self.wait_for_own_write(position).await?;
                }
                self.report(&eraser, id).await.map_err(Failure::unfinished)
            })
            .await
    }

    async fn place_hold(
        &self,
        request: Request<v1::LegalHold>,
    ) -> Result<Response<v1::HoldReply>, Status> {
        self.context
            .respond(async {
                let caller = self.administrator(&request).await?;
                let hold = hold_from_proto(request.into_inner())?;
                let position = self.commit(&caller, Change::PlaceHold(hold)).await?.get();
                Ok(v1::HoldReply { position })
            })
            .await
    }

    async fn lift_hold(
        &self,
        request: Request<v1::LiftHoldRequest>,
    ) -> Result<Response<v1::HoldReply>, Status> {
        self.context
            .respond(async {
                let caller = self.administrator(&request).await?;
                let name = request.into_inner().name;
                Hold::check_name(&name)
                    .map_err(|invalid| Failure::invalid("name", invalid.to_string()))?;
                let position = self.commit(&caller, Change::LiftHold(name)).await?.get();
                Ok(v1::HoldReply { position })
            })
            .await
    }

    async fn list_holds(
        &self,
        request: Request<v1::ListHoldsRequest>,
    ) -> Result<Response<v1::ListHoldsReply>, Status> {
        self.context
            .respond(async {
                self.administrator(&request).await?;
                let store = self.context.log.store().clone();
                let as_of = store.tail().get();
                let holds = blocking(move || store.holds()).await?.holds;
                Ok(v1::ListHoldsReply {
                    holds: holds.into_iter().map(hold_to_proto).collect(),
                    as_of,
                })
            })
            .await
    }
}

fn parse_id(text: &str) -> Result<Uuid, Failure> {
    match Uuid::try_parse(text) {
        Ok(id) if !id.is_nil() => Ok(id),
        Ok(_) | Err(_) => Err(Failure::invalid(
            "id",
            "the id of an erasure must be a UUID other than nil",
        )),
    }
}

/// Resolves references to events, whether or not those are hidden. Blocking.
fn positions_of(
    store: &Store,
    references: Vec<v1::EventReference>,
) -> Result<Vec<Position>, Failure> {
    let mut positions = Vec::with_capacity(references.len());
    for reference in references {
        // A reference with both could mean two events, and erasing the wrong one cannot be undone.
        let has_position = reference.position != 0;
        let has_stream = !reference.stream.is_empty();
        if has_position == has_stream || (has_position && reference.revision != 0) {
            let why =
                "an event is named either by a position from 1, or by a stream and a revision";
            return Err(Failure::invalid("events", why));
        }
        if has_position {
            positions.push(Position::new(reference.position));
            continue;
        }

        let stream = StreamName::new(reference.stream)?;
        let position = match Revision::new(reference.revision) {
            Some(revision) => store.position_at(&stream, revision)?,
            None => None,
        };
        positions.push(position.ok_or_else(|| Rejection::NoRevision {
            stream: stream.to_string(),
            revision: reference.revision,
        })?);
    }
    Ok(positions)
}

fn report_to_proto(report: Report, as_of: Position) -> v1::Erasure {
    let request = report.request;
    v1::Erasure {
        id: request.id.to_string(),
        reason: request.reason,
        requested_by: report.requested_by.unwrap_or_default(),
        requested_at: report.requested_at.ticks(),
        position: report.position.get(),
        rebuild: report.rebuild,
        positions: request.positions,
        streams: request
            .streams
            .into_iter()
            .map(|stream| stream.name)
            .collect(),
        emitted: report.emitted,
        kept: None,
        copies: report.copies.into_iter().map(copy_to_proto).collect(),
        filtered: report.is_filtered,
        job_finished: report.is_job_finished,
        state: state_to_proto(report.state).into(),
        completed_at: report.completed_at.map_or(0, |time| time.ticks()),
        as_of: as_of.get(),
    }
}

fn preview_to_proto(preview: Preview, as_of: Position) -> v1::ErasurePreview {
    let mut events = Vec::with_capacity(preview.events.len());
    for (event, correlation_id) in preview.events {
        events.push(v1::ErasedEvent {
            position: event.position,
            stream: event.stream,
            revision: event.revision,
            id: event.id.to_string(),
            r#type: event.event_type,
            correlation_id: correlation_id.unwrap_or_default(),
        });
    }
    v1::ErasurePreview {
        event_count: preview.event_count,
        filtered: preview.is_filtered,
        events,
        kept: Some(kept_to_proto(preview.kept)),
        copies: preview.copies.into_iter().map(copy_to_proto).collect(),
        as_of: as_of.get(),
    }
}

fn kept_to_proto(kept: Kept) -> v1::ErasureKept {
    let mut entries = Vec::with_capacity(kept.entries.len());
    for entry in kept.entries {
        entries.push(v1::erasure_kept::Entry {
            kind: entry.kind.as_str().to_owned(),
            value: entry.value,
        });
    }
    v1::ErasureKept {
        entries,
        truncated: kept.is_truncated,
    }
}

fn state_to_proto(state: CopyState) -> v1::erasure_copy::State {
    match state {
        CopyState::Done => v1::erasure_copy::State::Done,
        CopyState::Pending => v1::erasure_copy::State::Pending,
        CopyState::Manual => v1::erasure_copy::State::Manual,
    }
}

fn copy_to_proto(copy: CopyStatus) -> v1::ErasureCopy {
    v1::ErasureCopy {
        kind: copy.kind.as_str().to_owned(),
        name: copy.name,
        state: state_to_proto(copy.state).into(),
        detail: copy.detail,
        key: copy.key,
        shared: copy.scope.is_shared(),
    }
}

fn hold_from_proto(hold: v1::LegalHold) -> Result<Hold, Failure> {
    let scope = match hold.scope {
        Some(v1::legal_hold::Scope::Stream(stream)) => Scope::Stream(stream),
        Some(v1::legal_hold::Scope::Prefix(prefix)) => Scope::Prefix(prefix),
        None => {
            return Err(Failure::invalid(
                "scope",
                "a hold needs a stream or a prefix",
            ));
        }
    };
    Ok(Hold {
        name: hold.name,
        scope,
        reason: hold.reason,
        immutable: hold.immutable,
    })
}

fn hold_to_proto(hold: Hold) -> v1::LegalHold {
    let scope = match hold.scope {
        Scope::Stream(stream) => v1::legal_hold::Scope::Stream(stream),
        Scope::Prefix(prefix) => v1::legal_hold::Scope::Prefix(prefix),
    };
    v1::LegalHold {
        name: hold.name,
        scope: Some(scope),
        reason: hold.reason,
        immutable: hold.immutable,
    }
}

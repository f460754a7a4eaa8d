//! Import of events that were recorded elsewhere.
//!
//! Each batch is one command ([`annals_core::import`]). The next one is proposed when the one
//! before is decided, so positions follow the order of the batches, even if the leader changes in
//! between. While one is being replicated, the next ones are received and checked.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use annals_core::conventions::{self, Conventions};
use annals_core::import::{Candidate, EVENTS_MAX, NO_TIME, TimeConflict};
use annals_core::system_streams::names;
use annals_core::{
    Actual, Command, Content, Expected, Import, Imported, Outcome, Rejection, Revision, StreamName,
    Timestamp, rfc3339,
};
use annals_log::{Author, Caller, Failure, blocking};
use annals_proto::annals::v1::import_batch;
use annals_proto::annals::v1::{ImportAnswer, ImportBatch};
use annals_quota::Guard;
use annals_raft::Route;
use annals_server_common::authentication::CredentialsEnded;
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::requests::Requests;
use annals_store::index::DELETIONS;
use annals_store::{IndexName, Store};
use futures::Stream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use uuid::Uuid;

use crate::context::Context;

/// The number of batches that are received while one is being decided.
const AHEAD: usize = 2;

pub(super) type ImportAnswers = Pin<Box<dyn Stream<Item = Result<ImportAnswer, Status>> + Send>>;

/// Imports batches until the client stops sending, or its credentials end.
pub(super) fn start_import(
    context: Arc<Context>,
    caller: Caller,
    credentials_ended: CredentialsEnded,
    batches: Requests<ImportBatch>,
    permit: Guard,
) -> ImportAnswers {
    let (checked, waiting) = mpsc::channel(AHEAD);
    let (answers, receiver) = mpsc::channel(AHEAD);
    tokio::spawn(receive(
        context.clone(),
        credentials_ended,
        batches,
        checked,
    ));
    tokio::spawn(async move {
        let _permit = permit;
        decide_all(&context, &caller, waiting, &answers).await;
    });
    Box::pin(ReceiverStream::new(receiver))
}

type Checked = Result<(u64, Import), Status>;

async fn receive(
    context: Arc<Context>,
    credentials_ended: CredentialsEnded,
    mut batches: Requests<ImportBatch>,
    checked: mpsc::Sender<Checked>,
) {
    loop {
        let batch = tokio::select! {
            batch = batches.message() => batch,
            () = checked.closed() => return,
            () = credentials_ended.raised() => Err(reject_v1(&context, &Failure::Unauthenticated)),
            () = context.stopping.cancelled() => Err(reject_v1(&context, &Failure::ShuttingDown)),
        };
        let read = match batch {
            Ok(None) => return,
            Ok(Some(batch)) => read(&context, batch),
            Err(status) => Err(status),
        };
        let failed = read.is_err();
        if checked.send(read).await.is_err() || failed {
            return;
        }
    }
}

async fn decide_all(
    context: &Context,
    caller: &Caller,
    mut waiting: mpsc::Receiver<Checked>,
    answers: &mpsc::Sender<Result<ImportAnswer, Status>>,
) {
    while let Some(checked) = waiting.recv().await {
        let answer = match checked {
            Ok((sequence, import)) => decide(context, caller, sequence, import).await,
            Err(status) => Err(status),
        };
        let failed = answer.is_err();
        if answers.send(answer).await.is_err() || failed {
            return;
        }
    }
}

async fn decide(
    context: &Context,
    caller: &Caller,
    sequence: u64,
    import: Import,
) -> Result<ImportAnswer, Status> {
    let deadline = Instant::now() + context.config.request_timeout();
    let documents = documents_in(&import);
    let outcome = context
        .log
        .propose(
            Author::Caller(caller),
            Command::Import(import),
            Route::Forward,
            deadline,
        )
        .await;
    if let Ok(Outcome::TimeConflict(conflict)) = &outcome {
        // The log checks times first. But new times do not help if it rejects the conventions next.
        let checked = check_conventions(context, documents, deadline).await;
        checked.map_err(|failure| reject_v1(context, &failure))?;
        return Err(time_conflict(conflict));
    }
    let outcome = outcome.and_then(|outcome| Ok(outcome.into_append()?));
    match outcome.map_err(|failure| reject_v1(context, &failure))? {
        Ok(appended) => Ok(ImportAnswer {
            sequence,
            position: appended.position.get(),
            revisions: appended
                .revisions
                .iter()
                .map(|revision| revision.map_or(0, Revision::get))
                .collect(),
            repeated_some: appended.repeated,
        }),
        Err(rejection) => {
            let has_stub = conflicts_with_stub(context, &rejection, deadline).await;
            let has_stub = has_stub.map_err(|failure| reject_v1(context, &failure))?;
            Err(rejected(&rejection, has_stub))
        }
    }
}

/// Returns true if an import has left a stub at the revision of the event that the log has rejected.
async fn conflicts_with_stub(
    context: &Context,
    rejection: &Rejection,
    deadline: Instant,
) -> Result<bool, Failure> {
    let Some(first) = rejection.violations.first() else {
        return Ok(false);
    };
    let revision = if let Expected::Exactly(previous) = first.expected {
        Revision::after(Some(previous))
    } else {
        Revision::FIRST
    };
    let stream = first.stream.clone();

    // A follower may not have applied what the leader's decision was based on.
    context.log.read_barrier(deadline).await?;
    let store = context.log.store().clone();
    blocking(move || {
        let stored = store.local_record_at(&stream, revision)?;
        Ok::<_, Failure>(stored.is_some_and(|record| record.fills_gap()))
    })
    .await
}

/// An imported event that sets the naming conventions.
struct Document {
    revision: Option<Revision>,
    conventions: Conventions,
}

/// Returns the valid documents of naming conventions in a batch.
fn documents_in(import: &Import) -> Vec<Document> {
    let mut documents = Vec::new();
    for imported in &import.events {
        if imported.stream.as_str() == conventions::STREAM
            && let Ok(conventions) = conventions::parse(imported.event.data())
        {
            documents.push(Document {
                revision: imported.revision,
                conventions,
            });
        }
    }
    documents
}

/// Fails if one of the documents would change conventions that are fixed. This only chooses the error for
/// a batch that the log has rejected.
async fn check_conventions(
    context: &Context,
    documents: Vec<Document>,
    deadline: Instant,
) -> Result<(), Failure> {
    if documents.is_empty() {
        return Ok(());
    }
    // A follower may not have applied what the leader's decision was based on.
    context.log.read_barrier(deadline).await?;
    let store = context.log.store().clone();
    blocking(move || {
        let (current, set_at) = store.conventions()?;
        let is_change = |document: &Document| {
            // A repeated import has documents that the log has already.
            let is_new = document.revision.is_none() || document.revision > set_at;
            is_new && document.conventions != current
        };
        if documents.iter().any(is_change)
            && let Some(rejection) = obstacle_in(&store)?
        {
            return Err(Failure::Conventions(rejection));
        }
        Ok(())
    })
    .await
}

/// Returns what has fixed the conventions of the log, by the rules of [`conventions`]. Blocking.
fn obstacle_in(store: &Store) -> Result<Option<conventions::Rejection>, Failure> {
    let deletions = IndexName::EventType(DELETIONS.to_owned());
    if store.index_len(&IndexName::Streams)? > 0 || store.index_len(&deletions)? > 0 {
        return Ok(Some(conventions::Rejection::HasEvents));
    }
    if !store.projections().is_empty() {
        return Ok(Some(conventions::Rejection::HasProjections));
    }
    let connectors = StreamName::new(names::CONNECTOR_DEFINITIONS)?;
    let has_connectors = store.head(&connectors)?.last.is_some();
    Ok(has_connectors.then_some(conventions::Rejection::HasConnectors))
}

fn time_conflict(conflict: &TimeConflict) -> Status {
    let cause = if conflict.assigned > conflict.own {
        "the log contains a later event, and timestamps never decrease. Import into a cluster to \
         which no application has written, and in which nothing was erased"
    } else {
        "its timestamp is in the future. Retry when the leader's clock has reached it"
    };
    Status::failed_precondition(format!(
        "an event of stream \"{}\" would get the time {} instead of {}: {cause}, or accept new times with \
         --allow-new-times",
        conflict.stream,
        rfc3339::exact(conflict.assigned),
        rfc3339::exact(conflict.own),
    ))
}

fn rejected(rejection: &Rejection, has_stub: bool) -> Status {
    let Some(first) = rejection.violations.first() else {
        return Status::failed_precondition("the events conflict with existing events");
    };
    let stream = &first.stream;
    Status::failed_precondition(match first.actual {
        Actual::Tombstoned => format!(
            "stream \"{stream}\" is permanently deleted (tombstoned), so no event can be added to it: import it \
             under another name with --rename"
        ),
        Actual::NoStream | Actual::At(_) | Actual::SoftDeleted(_) if has_stub => format!(
            "stream \"{stream}\" has a stub at the revision of an event, and a stub cannot be replaced: import all parts \
             of the stream in their order, under another name with --rename"
        ),
        Actual::NoStream | Actual::At(_) | Actual::SoftDeleted(_) => format!(
            "stream \"{stream}\" already contains other events (expected {:?}, found {:?}): import it under \
             another name with --rename, or add to it with --append",
            first.expected, first.actual
        ),
    })
}

#[allow(clippy::result_large_err)]
fn read(context: &Context, batch: ImportBatch) -> Checked {
    let count = batch.events.len();
    if count == 0 || count > EVENTS_MAX {
        return Err(Status::invalid_argument(format!(
            "a batch must have 1 to {EVENTS_MAX} events, but this one has {count}"
        )));
    }
    let bytes: usize = batch
        .events
        .iter()
        .map(|event| event.data.len() + event.metadata.len())
        .sum();
    if bytes as u64 > context.config.append_bytes_max {
        return Err(Status::invalid_argument(format!(
            "a batch must have at most {} bytes (`append_bytes_max`), but this one has {bytes}",
            context.config.append_bytes_max
        )));
    }
    let events: Vec<Imported> = batch
        .events
        .into_iter()
        .map(imported)
        .collect::<Result<_, _>>()?;
    let keeps_times = !batch.allow_new_times && events.iter().any(|event| event.created != NO_TIME);
    Ok((
        batch.sequence,
        Import {
            events,
            keeps_times,
        },
    ))
}

#[allow(clippy::result_large_err)]
fn imported(event: import_batch::Event) -> Result<Imported, Status> {
    let shown: String = event.stream.chars().take(100).collect();
    let invalid =
        |why: &str| Status::invalid_argument(format!("an event of stream \"{shown}\": {why}"));
    let id = Uuid::from_slice(&event.id).map_err(|_| invalid("its id is not a valid UUID"))?;
    let revision = match (event.tombstone, event.revision) {
        (true, _) => Some(Revision::TOMBSTONE),
        (false, None) => None,
        (false, Some(number)) => {
            let revision = Revision::new(number).filter(|revision| *revision < Revision::TOMBSTONE);
            Some(revision.ok_or_else(|| invalid("its revision is out of bounds"))?)
        }
    };
    let candidate = Candidate {
        stream: event.stream.into(),
        id,
        event_type: event.r#type.into(),
        content: if event.json {
            Content::Json
        } else {
            Content::Binary
        },
        metadata: event.metadata,
        data: event.data,
    };
    let (stream, checked) = candidate
        .check()
        .map_err(|error| invalid(&error.to_string()))?;
    Ok(Imported {
        stream,
        revision,
        created: Timestamp::from_ticks(event.created),
        event: checked,
    })
}

#[cfg(test)]
mod tests {
    use annals_core::{Position, Violation};

    use super::*;

    fn message(actual: Actual) -> String {
        let violation = Violation {
            target: 0,
            stream: StreamName::new("a").expect("a valid name"),
            expected: Expected::NoStream,
            actual,
        };
        let rejection = Rejection {
            as_of: Position::START,
            violations: vec![violation],
        };
        rejected(&rejection, false).message().to_owned()
    }

    #[test]
    fn appending_is_not_suggested_for_a_tombstoned_stream() {
        assert!(message(Actual::At(Revision::FIRST)).ends_with("--append"));
        assert!(message(Actual::Tombstoned).ends_with("another name with --rename"));
    }
}

//! Reads and writes the events that record erasures.
//!
//! Reads go by revision and not through a cursor, because no ACL or retention policy applies to the
//! server's own bookkeeping. All reads block.

use std::ops::Range;
use std::time::{Duration, Instant};

use annals_core::erasure::{self, Progress, Redacted, RedactedEvent, Started};
use annals_core::{
    Append, Appended, Command, Event, Expected, Position, Revision, StreamName, Timestamp,
};
use annals_log::resumable::{Work, WorkKind};
use annals_log::{Author, Failure, Log};
use annals_projections::erasure::FinishedRun;
use annals_raft::Route;
use annals_reading::link_target;
use annals_store::{Record, Store};
use bytes::Bytes;
use uuid::Uuid;

use crate::derived;

/// The longest time to wait for one command.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// An erasure, as its stream records it.
#[derive(Clone, Debug)]
pub(crate) struct Recorded {
    pub(crate) request: Started,
    /// The author of the request; `None` without authentication.
    pub(crate) requested_by: Option<String>,
    /// The time of the request. After a restore, this is still the time in the original cluster.
    pub(crate) requested_at: Timestamp,
    /// The position of the request.
    pub(crate) position: Position,
    /// The latest progress. Before the job's first report, this is derived from the request.
    pub(crate) progress: Progress,
    /// The last revision of the erasure's stream.
    pub(crate) revision: Revision,
}

/// Reads an erasure. Returns `None` if there is none with the id.
pub(crate) fn erasure(store: &Store, id: Uuid) -> Result<Option<Recorded>, Failure> {
    let stream = erasure::stream_of(id);
    let Some(revision) = store.head(&stream)?.last else {
        return Ok(None);
    };
    let first = store.record_at(&stream, Revision::FIRST)?;
    let Some(first) = first.filter(|record| record.event_type() == Started::TYPE) else {
        return Ok(None);
    };
    let request: Started = parse(&first)?;

    let progress: Progress = match store.record_at(&stream, revision)? {
        Some(latest) if revision > Revision::FIRST => parse(&latest)?,
        Some(_) | None => Progress::initial(&request),
    };
    let original_time = progress.originally_requested.map(Timestamp::from_ticks);
    Ok(Some(Recorded {
        request,
        requested_by: first.created_by().map(str::to_owned),
        requested_at: original_time.unwrap_or(first.created()),
        position: first.position(),
        progress,
        revision,
    }))
}

/// Returns the finished runs of an erasure's job that have redacted events, in order. Each comes with the revisions of
/// `$redactions` that it was the first to examine.
pub(crate) fn finished_runs(
    store: &Store,
    recorded: &Recorded,
) -> Result<Vec<(Range<u64>, FinishedRun)>, Failure> {
    let id = recorded.request.id;
    let stream = erasure::stream_of(id);
    let mut runs: Vec<(Range<u64>, FinishedRun)> = Vec::new();
    let mut from = recorded.request.first_redaction;
    for revision in 1..=recorded.revision.get() {
        let Some(record) = store.record_at(&stream, Revision::saturating(revision))? else {
            continue;
        };
        let Some(run) = FinishedRun::of(&parse(&record)?) else {
            continue;
        };
        for (_, earlier) in &mut runs {
            earlier.complete_with(&run);
        }

        // A party can retry any number of times, so a run is kept only if it has events of its own.
        let until = store.stream_len_at(&erasure::redactions_stream(), run.end())?;
        let (own, _) = redacted_events(store, id, from..until, 1)?;
        if !own.is_empty() {
            runs.push((from..until, run));
        }
        from = until;
    }
    Ok(runs)
}

/// Returns the id of the erasure at a revision of `$erasures`. `None` if there is no such event.
pub(crate) fn listed_at(store: &Store, revision: u64) -> Result<Option<Uuid>, Failure> {
    let link = store.record_at(&erasure::erasures_stream(), Revision::saturating(revision))?;
    let Some((_, stream)) = link.and_then(|link| link_target(link.data_slice())) else {
        return Ok(None);
    };
    Ok(erasure::id_in(&stream))
}

/// Returns the number of events that a stream ever had.
pub(crate) fn length(store: &Store, stream: &StreamName) -> Result<u64, Failure> {
    Ok(Revision::after(store.head(stream)?.last).get())
}

/// Reads the events that an erasure has redacted in these revisions of `$redactions`, until it has
/// `wanted` of them or reaches the end. Returns them with the revision at which to continue.
pub(crate) fn redacted_events(
    store: &Store,
    erasure: Uuid,
    revisions: Range<u64>,
    wanted: usize,
) -> Result<(Vec<RedactedEvent>, u64), Failure> {
    let stream = erasure::redactions_stream();
    let end = revisions.end.min(length(store, &stream)?);
    let mut events = Vec::new();
    let mut next = revisions.start;
    while next < end && events.len() < wanted {
        let record = store.record_at(&stream, Revision::saturating(next))?;
        if let Some(redacted) = record.as_ref().and_then(Record::redaction)
            && redacted.erasure == erasure
        {
            events.extend(events_of(store, redacted)?);
        }
        next += 1;
    }
    Ok((events, next))
}

/// Returns all events of a redaction by ascending position. The names of its copies come from their stubs.
pub(crate) fn events_of(store: &Store, redacted: Redacted) -> Result<Vec<RedactedEvent>, Failure> {
    let mut events = redacted.named;
    for copy in redacted.copies {
        let stub = store.stored_record(Position::new(copy.position))?;
        events.push(derived::describe(&stub.ok_or(Failure::NotReady)?));
    }
    events.sort_by_key(|event| event.position);
    Ok(events)
}

/// Returns the position of an erasure's latest redaction before a revision of `$redactions`, or that of its request
/// if that is later.
pub(crate) fn last_redaction(
    store: &Store,
    recorded: &Recorded,
    until: u64,
) -> Result<Position, Failure> {
    let stream = erasure::redactions_stream();
    for revision in (recorded.request.first_redaction..until).rev() {
        if let Some(record) = store.record_at(&stream, Revision::saturating(revision))?
            && let Some(redacted) = record.redaction()
            && redacted.erasure == recorded.request.id
        {
            return Ok(record.position().max(recorded.position));
        }
    }
    Ok(recorded.position)
}

/// Appends the progress of an erasure, unless its stream has changed since `after`. Returns the new
/// revision, or `None` if it has changed.
pub(crate) async fn write_progress(
    log: &Log,
    author: Author<'_>,
    erasure: Uuid,
    after: Revision,
    progress: &Progress,
) -> Result<Option<Revision>, Failure> {
    let stream = erasure::stream_of(erasure);
    let event = json_event(Progress::TYPE, progress.to_json());
    let appended = append(log, author, stream, Expected::Exactly(after), event).await?;
    Ok(appended.map(|_| after.next()))
}

/// Appends one event. Returns `None` if the stream is not as expected.
pub(crate) async fn append(
    log: &Log,
    author: Author<'_>,
    stream: StreamName,
    expected: Expected,
    event: Event,
) -> Result<Option<Appended>, Failure> {
    let command = Command::Append(Append::single(stream, expected, vec![event]));
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    let outcome = log
        .propose(author, command, Route::Forward, deadline)
        .await?;
    Ok(outcome.into_append()?.ok())
}

/// Creates an event with a random id.
pub(crate) fn json_event(event_type: &'static str, data: Bytes) -> Event {
    Event::system_json(Uuid::new_v4(), event_type, data)
}

fn parse<T: serde::de::DeserializeOwned>(record: &Record) -> Result<T, Failure> {
    annals_json::from_slice(record.data_slice())
        .map_err(|error| Failure::broken("reading the record of an erasure", &error))
}

/// Returns the name of an erasure's job.
pub(crate) fn work_of(id: Uuid) -> Work {
    Work::new(WorkKind::Erasure, id)
}

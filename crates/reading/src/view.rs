//! Streams as readers see them. A metastream shows its latest event and ends with the stream that
//! it describes. Snapshots show the furthest one, and end with the stream that they are of.

use std::ops::Range;

use annals_core::{Head, Position, Revision, State, StreamName, Timestamp};
use annals_store::{Record, Store, StreamView};

use crate::Error;

/// The most redacted events that [`first_unerased`] and [`first_imported_stub`] pass.
const REDACTED_MAX: usize = 1_000;

/// Returns a stream as readers see it at this time.
///
/// # Errors
/// [`Error::Store`].
pub fn view(store: &Store, stream: &StreamName, now: Timestamp) -> Result<StreamView, Error> {
    let view = store.view(stream, now)?;
    let described = match stream.described() {
        Some(described) => Some(store.head(&described)?),
        None => None,
    };
    as_shown(store, view, described.as_ref(), now)
}

/// As [`view`], but never waits: `None` if it would have to.
pub fn try_view(store: &Store, stream: &StreamName, now: Timestamp) -> Option<StreamView> {
    try_view_as_of(store, stream, now).map(|(_, view)| view)
}

/// Returns a view with the log position at which it was so.
pub(crate) fn view_as_of(
    store: &Store,
    stream: &StreamName,
    now: Timestamp,
) -> Result<(Position, StreamView), Error> {
    let snapshot = store.snapshot(stream, now)?;
    Ok((
        snapshot.as_of,
        as_shown(store, snapshot.view, snapshot.described.as_ref(), now)?,
    ))
}

/// As [`view_as_of`], but never waits: `None` if it would have to.
pub(crate) fn try_view_as_of(
    store: &Store,
    stream: &StreamName,
    now: Timestamp,
) -> Option<(Position, StreamView)> {
    if stream.snapshot_of().is_some() {
        return None;
    }
    let snapshot = store.try_snapshot(stream, now)?;
    Some((
        snapshot.as_of,
        of_described(snapshot.view, snapshot.described.as_ref()),
    ))
}

fn as_shown(
    store: &Store,
    view: StreamView,
    described: Option<&Head>,
    now: Timestamp,
) -> Result<StreamView, Error> {
    match view.stream.snapshot_of() {
        Some(stream) => of_snapshots(store, view, &stream, now),
        None => Ok(of_described(view, described)),
    }
}

fn of_described(mut view: StreamView, described: Option<&Head>) -> StreamView {
    if let Some(described) = described {
        if described.tombstoned {
            view.state = State::Tombstoned;
        }
        view.first_visible = view
            .first_visible
            .max(view.head.last.unwrap_or(Revision::FIRST));
    }
    view
}

/// Hides the snapshots that were replaced, those that have ended with their stream
/// ([`annals_core::scavenge::Parent`]), and those that precede a redaction in it.
fn of_snapshots(
    store: &Store,
    mut view: StreamView,
    stream: &StreamName,
    now: Timestamp,
) -> Result<StreamView, Error> {
    let parent = store.parent(store.view(stream, now)?)?;
    let State::Live(mut last) = view.state else {
        return Ok(view);
    };
    if view.head.metadata.max_count.is_none() {
        // Snapshots after the furthest one come from slow writers, and cover fewer events.
        last = view.head.kept_snapshot().unwrap_or(last);
        view.state = State::Live(last);
        view.first_visible = view.first_visible.max(last);
    }
    let ended = match (parent.head.state(), parent.first) {
        (State::Empty, _) => 0,
        (State::Live(_), Some(first)) => store.stream_len_at(&view.stream, first)?,
        (State::Live(_), None) | (State::SoftDeleted(_) | State::Tombstoned, _) => last.get() + 1,
    };
    view.first_visible = view.first_visible.max(Revision::saturating(ended));
    if let Some(redaction) = parent.head.redacted_at {
        let stale = store.stream_len_at(&view.stream, redaction)?;
        view.first_visible = view.first_visible.max(Revision::saturating(stale));
    }
    if view.first_visible > last {
        view.state = State::SoftDeleted(last);
    }
    Ok(view)
}

/// True if readers of a stream see a record of it.
pub fn shows(view: &StreamView, record: &Record) -> bool {
    match view.state {
        State::Tombstoned | State::SoftDeleted(_) => false,
        State::Empty | State::Live(_) => !hides(view, record),
    }
}

/// True if truncation or age hides a record of this stream.
pub(crate) fn hides(view: &StreamView, record: &Record) -> bool {
    record.revision() < view.first_visible
        || view
            .not_before
            .is_some_and(|oldest| record.created() < oldest)
}

/// True if an event was redacted, or if the erasure of its stream is about to redact it. Such an event is
/// not missing: it is meant to be absent from every result. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn is_erased(store: &Store, record: &Record) -> Result<bool, Error> {
    if record.is_redacted() {
        return Ok(true);
    }
    let head = store.head(&record.stream_name())?;
    Ok(record.revision().get() < head.erased_before)
}

/// Returns the local record or stub of the first event with one of these revisions that was not erased. After
/// [`REDACTED_MAX`] events that were redacted one by one, it returns the next one in any case.
pub(crate) fn first_unerased(
    store: &Store,
    view: &StreamView,
    revisions: Range<u64>,
) -> Result<Option<Record>, Error> {
    let first = revisions.start.max(view.head.erased_before);
    for (passed, revision) in (first..revisions.end).enumerate() {
        let stored = store.local_record_at(&view.stream, Revision::saturating(revision))?;
        if passed == REDACTED_MAX || !stored.as_ref().is_some_and(Record::is_redacted) {
            return Ok(stored);
        }
    }
    Ok(None)
}

/// Returns the position of the first stub that an import wrote for one of these revisions, which must not
/// include 0. After [`REDACTED_MAX`] redacted events it returns the next one in any case, because a stub may follow.
pub(crate) fn first_imported_stub(
    store: &Store,
    view: &StreamView,
    revisions: Range<u64>,
) -> Result<Option<Position>, Error> {
    // Most streams cannot have one, and no event after the latest import is one.
    let Some(latest) = store.registers().imported_stub else {
        return Ok(None);
    };
    if !view.head.has_erasure {
        return Ok(None);
    }
    let end = revisions
        .end
        .min(store.stream_len_at(&view.stream, latest)?);

    let mut from = revisions.start;
    let mut passed = 0;
    while let Some(revision) = store.first_skipped(&view.stream, from..end)? {
        if let Some(stub) = store.local_record_at(&view.stream, Revision::saturating(revision))?
            && (is_scavenged(&stub) || passed >= REDACTED_MAX)
        {
            return Ok(Some(stub.position()));
        }
        passed += 1;
        from = revision + 1;
    }
    Ok(None)
}

/// True if retention has scavenged an event. An erasure leaves a placeholder instead.
pub(crate) fn is_scavenged(record: &Record) -> bool {
    record.is_reclaimed() && !record.is_redacted()
}

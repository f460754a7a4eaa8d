//! Chooses the snapshot with which a load begins.
//!
//! A snapshot is usable if its stream still shows the last event that it covers. Then no event is
//! missing between the snapshot and the events that the load returns after it.

use annals_core::{Position, Revision, State};
use annals_store::{Record, Store, StreamView};

use crate::Error;
use crate::view::hides;

/// Snapshots that a load of the past examines, at most.
const EXAMINED_MAX: usize = 64;

/// Once a load of the past has a usable snapshot, it reads about this many bytes at most in search of
/// one that reaches further.
const EXAMINED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A snapshot with which a load can begin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usable {
    /// The position of the snapshot in the log.
    pub(crate) position: Position,
    /// The last revision that it covers, inclusive.
    pub(crate) through: Revision,
}

/// Returns the usable snapshot that reaches furthest among those written up to `as_of`, inclusive.
/// `stream` is the view of the stream that is loaded.
pub(crate) fn furthest(
    store: &Store,
    snapshots: &StreamView,
    stream: &StreamView,
    as_of: Position,
) -> Result<Option<Usable>, Error> {
    let (State::Live(_), Some(furthest)) = (snapshots.state, snapshots.head.furthest) else { return Ok(None) };
    let written = store.stream_len_at(&snapshots.stream, as_of)?;
    if furthest.revision.get() >= written {
        return furthest_in_the_past(store, snapshots, stream, written);
    }
    match store.record_at(&snapshots.stream, furthest.revision)? {
        Some(record) => usable(store, snapshots, stream, &record),
        // A scavenge has reclaimed it.
        None => Ok(None),
    }
}

/// Searches the first `written` snapshots, newest first. The head only knows the furthest snapshot of
/// the present. Those that were replaced since count until a scavenge reclaims them.
fn furthest_in_the_past(
    store: &Store,
    snapshots: &StreamView,
    stream: &StreamView,
    written: u64,
) -> Result<Option<Usable>, Error> {
    let mut best: Option<Usable> = None;
    let mut examined_bytes = 0;
    for revision in (0..written).rev().take(EXAMINED_MAX) {
        if best.is_some() && examined_bytes >= EXAMINED_BYTES_MAX {
            break;
        }
        let Some(record) = store.record_at(&snapshots.stream, Revision::saturating(revision))? else { continue };
        examined_bytes += record.encoded().len();
        let Some(candidate) = usable(store, snapshots, stream, &record)? else { continue };

        // As in the head, a snapshot does not count if it was ahead of its stream when it was written.
        let reaches_further = best.is_none_or(|best| candidate.through > best.through);
        if reaches_further && candidate.through.get() < store.stream_len_at(&stream.stream, candidate.position)? {
            best = Some(candidate);
        }
    }
    Ok(best)
}

/// Returns the snapshot in this record, if it is usable.
fn usable(
    store: &Store,
    snapshots: &StreamView,
    stream: &StreamView,
    snapshot: &Record,
) -> Result<Option<Usable>, Error> {
    let (State::Live(last), Some(through)) = (stream.state, snapshot.snapshot_through()) else { return Ok(None) };
    if hides(snapshots, snapshot) || !(stream.first_visible..=last).contains(&through) {
        return Ok(None);
    }

    // Only a stream with metadata can have events that have expired or were reclaimed.
    if stream.head.metadata.present {
        let last_covered = store.record_at(&stream.stream, through)?;
        if last_covered.is_none_or(|event| hides(stream, &event)) {
            return Ok(None);
        }
    }
    Ok(Some(Usable { position: snapshot.position(), through }))
}

//! Chooses the snapshot with which a load begins.
//!
//! A snapshot is usable if its stream still shows the last event that it covers. Then no event is
//! missing between the snapshot and the events that the load returns after it. It must also have
//! been written after the latest redaction in that stream, or it may contain erased content.

use std::ops::Range;

use annals_core::{Position, Revision, State};
use annals_store::{Record, Store, StreamView};

use crate::Error;
use crate::view::{hides, is_scavenged};

/// Snapshots that a search examines, at most.
const EXAMINED_MAX: usize = 64;

/// Once a search has a usable snapshot, it reads about this many bytes at most in search of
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
    let State::Live(_) = snapshots.state else {
        return Ok(None);
    };
    let written = store.stream_len_at(&snapshots.stream, as_of)?;

    // The head knows the furthest snapshot of the present.
    if let Some(furthest) = snapshots.head.furthest {
        if furthest.revision.get() >= written {
            return search(store, snapshots, stream, 0..written);
        }
        // It may have been scavenged.
        if let Some(record) = store.record_at(&snapshots.stream, furthest.revision)?
            && let Some(found) = usable(store, snapshots, stream, &record)?
        {
            return Ok(Some(found));
        }
    }

    // Metadata of the snapshot stream can truncate or expire the furthest snapshot and leave later
    // ones.
    if snapshots.head.metadata.present {
        return search(
            store,
            snapshots,
            stream,
            snapshots.head.first_visible().get()..written,
        );
    }
    Ok(None)
}

/// Searches the snapshots with these revisions, latest first. Those that were replaced count until
/// a scavenge reclaims them.
fn search(
    store: &Store,
    snapshots: &StreamView,
    stream: &StreamView,
    revisions: Range<u64>,
) -> Result<Option<Usable>, Error> {
    let mut best: Option<Usable> = None;
    let mut examined_bytes = 0;
    for revision in revisions.rev().take(EXAMINED_MAX) {
        if best.is_some() && examined_bytes >= EXAMINED_BYTES_MAX {
            break;
        }
        let Some(record) = store.record_at(&snapshots.stream, Revision::saturating(revision))?
        else {
            continue;
        };
        examined_bytes += record.encoded().len();
        let Some(candidate) = usable(store, snapshots, stream, &record)? else {
            continue;
        };

        // As in the head, a snapshot does not count if it was ahead of its stream when it was
        // written.
        let reaches_further = best.is_none_or(|best| candidate.through > best.through);
        if reaches_further
            && candidate.through.get() < store.stream_len_at(&stream.stream, candidate.position)?
        {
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
    let (State::Live(last), Some(through)) = (stream.state, snapshot.snapshot_through()) else {
        return Ok(None);
    };
    if hides(snapshots, snapshot) || !(stream.first_visible..=last).contains(&through) {
        return Ok(None);
    }
    if Some(snapshot.position()) < stream.head.redacted_at {
        return Ok(None);
    }

    // Only a stream with metadata can have events that have expired or were scavenged.
    if stream.head.metadata.present {
        let last_covered = store.local_record_at(&stream.stream, through)?;
        if last_covered.is_none_or(|event| is_scavenged(&event) || hides(stream, &event)) {
            return Ok(None);
        }
    }
    Ok(Some(Usable {
        position: snapshot.position(),
        through,
    }))
}

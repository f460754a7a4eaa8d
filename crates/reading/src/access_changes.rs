//! Finds out whether a reader's permissions have changed since a position.

use annals_core::access;
use annals_core::system_streams::{StreamKind, kind_of, names};
use annals_core::{Permission, Position, Principal, Revision, StreamName};
use annals_store::{Direction, PageLimit, Record, Store};

use crate::Error;
use crate::access_state::{AccessState, has_grown};
use crate::scope::{permits, verdict_in};

/// The most streams with metadata, and the most versions of their metadata, that one call examines.
const EXAMINED_MAX: usize = 4_096;

/// True if, at some time after `since`, a principal with these groups may have been able to read other events up to
/// `through` than it can read now. It is also true if that is too expensive to decide. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn may_have_read_others(
    store: &Store,
    principal: &Principal,
    since: Position,
    through: Position,
) -> Result<bool, Error> {
    if principal.is_admin() {
        return Ok(false);
    }
    for name in [access::SETTINGS, access::policies::STREAM] {
        let stream = StreamName::new(name).expect("our own names are valid");
        if has_grown(store, &stream, since)? {
            return Ok(true);
        }
    }

    let Some(changes) = metadata_changes(store, since)? else {
        return Ok(true);
    };
    for (stream, position) in changes {
        // An ACL that was set before the first event makes no difference. `$all` has no events of its own.
        let before = Position::new(position.get() - 1);
        let had_events =
            stream.as_str() == names::ALL || store.stream_len_at(&stream, before.min(through))? > 0;
        if had_events && differs_at(store, principal, &stream, before)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// True unless it is certain that no event after `since` has changed which earlier events any reader gets, as a
/// deletion, an erasure or an ACL does. It is for pages that were read ahead, and examines only events in memory.
pub fn may_have_changed_visibility(store: &Store, since: Position) -> bool {
    const LIMIT: PageLimit = PageLimit {
        records: 4_096,
        bytes: 4 * 1024 * 1024,
    };
    let tail = store.tail();
    if tail <= since {
        return false;
    }
    if !store.is_recent(since.next()) {
        return true;
    }
    let Ok(records) = store.read_all_local(since.next(), Direction::Forward, LIMIT) else {
        return true;
    };
    let is_complete = records.last().is_some_and(|last| last.position() >= tail);
    !is_complete || records.iter().any(may_change_visibility)
}

/// An append can push events beyond `$maxCount`. That does not count: like `$maxAge`, it only hides the oldest ones.
fn may_change_visibility(record: &Record) -> bool {
    if record.revision() == Revision::TOMBSTONE || record.is_of_metastream() {
        return true;
    }
    if !record.stream_slice().starts_with(b"$") {
        return false;
    }
    // These are written all the time, and no permission depends on them.
    let is_routine = matches!(
        kind_of(record.stream()),
        Some(
            StreamKind::Snapshot
                | StreamKind::Timer
                | StreamKind::TimerProgress
                | StreamKind::Audit
                | StreamKind::Group
                | StreamKind::Connector
        )
    );
    !is_routine
}

/// Returns the stream and the position of each change of metadata after `since`, or `None` if there are too many.
fn metadata_changes(
    store: &Store,
    since: Position,
) -> Result<Option<Vec<(StreamName, Position)>>, Error> {
    let mut streams = Vec::new();
    let is_complete = store.visit_restricted_streams(EXAMINED_MAX, |name| {
        streams.extend(StreamName::new(String::from_utf8_lossy(name).into_owned()).ok());
    })?;
    if !is_complete {
        return Ok(None);
    }

    let mut changes = Vec::new();
    for stream in streams.into_iter().filter(|it| !it.is_metastream()) {
        let metastream = stream.metastream();
        let first = store.stream_len_at(&metastream, since)?;
        for revision in first..store.stream_len_at(&metastream, store.tail())? {
            match store.position_at(&metastream, Revision::saturating(revision))? {
                Some(at) if changes.len() < EXAMINED_MAX => changes.push((stream.clone(), at)),
                Some(_) | None => return Ok(None),
            }
        }
    }
    Ok(Some(changes))
}

/// True if the permission to read a stream was not the present one at a position, or is no longer known.
fn differs_at(
    store: &Store,
    principal: &Principal,
    stream: &StreamName,
    position: Position,
) -> Result<bool, Error> {
    let is_allowed = permits(store, principal, Permission::Read, stream)?;
    let state = AccessState::at(store, position);
    match verdict_in(state, principal, Permission::Read, stream) {
        Ok(verdict) => Ok(verdict.is_allowed != is_allowed),
        Err(Error::Overtaken) => Ok(true),
        Err(error) => Err(error),
    }
}

//! Streams and permissions as they were in a [`Snapshot`].
//!
//! # Invariants
//! A reader can forge a snapshot. Therefore:
//! - A row always needs the permission that the reader has now.
//! - An event that is hidden now is a row only if it was visible within [`RECENT_SECONDS`] before the call, and
//!   never if it is erased.
//! - Whether a snapshot fails for a lost permission does not depend on the conditions if it is older, or if a
//!   scavenge may have removed its ACLs. The conditions could otherwise be tested on streams that are closed.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use annals_core::access;
use annals_core::projection::{self, Name};
use annals_core::{Head, Permission, Position, Revision, State};
use annals_core::{StreamName, Timestamp, query};
use annals_store::{Store, StreamView};

use super::visibility::RESTRICTED_STREAMS_MAX;
use crate::access_state::{AccessState, has_grown, has_new_metadata, metadata_at};
use crate::scope::verdict_in;
use crate::{Error, ReadScope, Remaining, remaining, view};

/// A call that starts within this time after its snapshot returns the events that were hidden since.
const RECENT_SECONDS: u64 = 60;

/// The streams that hold the permissions of many others.
const PERMISSION_STREAMS: [&str; 2] = [access::SETTINGS, access::policies::STREAM];

/// The state of the log whose deletions, retention and permissions a scan applies. Several calls can share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The end of the log. This node must have applied it.
    pub position: Position,
    /// The time against which `$maxAge` is applied.
    pub time: Timestamp,
    /// A hash of the reader's groups.
    pub groups: u64,
}

impl Snapshot {
    /// Returns the present state.
    pub fn take(store: &Store, scope: &ReadScope) -> Snapshot {
        Snapshot {
            position: store.tail(),
            time: store.now(),
            groups: hash_groups(scope),
        }
    }

    /// Checks that a call may continue with this snapshot. Blocking.
    ///
    /// # Errors
    /// [`Error::Overtaken`] if the reader's permissions may have changed, or [`Error::Store`].
    pub fn admit(self, store: &Store, scope: &ReadScope) -> Result<(), Error> {
        self.admit_at(store, scope, Moment::new(store, Some(self))?)
    }

    /// As [`Snapshot::admit`], for a call that has already started.
    pub(crate) fn admit_at(
        self,
        store: &Store,
        scope: &ReadScope,
        moment: Moment,
    ) -> Result<(), Error> {
        self.check_permissions(store, scope)?;
        if moment.is_recent || store.tail() == self.position {
            return Ok(());
        }
        self.check_all_acls(store, scope)
    }

    /// Returns this snapshot, moved to `as_of` if that is later. Blocking.
    ///
    /// # Errors
    /// Those of [`Snapshot::admit`] at the new position.
    pub fn covering(
        mut self,
        store: &Store,
        scope: &ReadScope,
        as_of: Position,
    ) -> Result<Snapshot, Error> {
        if as_of > self.position {
            // The reader may have had permissions there that it had neither in its snapshot nor now.
            self.position = as_of;
            self.admit(store, scope)?;
        }
        Ok(self)
    }

    /// Checks that it is still known for which owners of projections the reader could act. A scan of system streams
    /// needs that. Blocking.
    ///
    /// # Errors
    /// [`Error::Overtaken`], whatever the call asks for, or [`Error::Store`].
    pub fn check_delegates(self, store: &Store, scope: &ReadScope) -> Result<(), Error> {
        let has_groups = scope.principal().is_some_and(|it| !it.groups.is_empty());
        if !scope.is_limited() || !has_groups || store.tail() == self.position {
            return Ok(());
        }
        for name in self.projections(store)? {
            if AccessState::at(store, self.position).lacks_delegates(name)? {
                return Err(Error::Overtaken);
            }
        }
        Ok(())
    }

    /// Fails if the reader may have lost the permission on any stream, whatever the call asks for.
    fn check_all_acls(self, store: &Store, scope: &ReadScope) -> Result<(), Error> {
        if !scope.is_limited() {
            return Ok(());
        }
        let moment = Moment::new(store, Some(self))?;

        // An ACL also decides who may read the metadata of its stream.
        let mut streams = Vec::new();
        for stream in self.streams_with_new_metadata(store)? {
            streams.extend([stream.metastream(), stream]);
        }
        // The streams of a projection have the readers of its definitions, who include its owner.
        streams.extend(self.projections(store)?.iter().map(Name::definitions));

        for stream in streams {
            if moment.access(store, scope, &stream)? == Access::Lost
                && store.stream_len_at(&stream, self.position)? > 0
            {
                return Err(Error::Overtaken);
            }
        }
        Ok(())
    }

    /// Returns the streams that have got new metadata or a tombstone since the snapshot.
    fn streams_with_new_metadata(self, store: &Store) -> Result<Vec<StreamName>, Error> {
        let mut names = Vec::new();
        let is_complete = store.visit_restricted_streams(RESTRICTED_STREAMS_MAX, |name| {
            names.push(String::from_utf8_lossy(name).into_owned());
        })?;
        if !is_complete {
            return Err(Error::Overtaken);
        }

        let mut streams = Vec::new();
        for name in names {
            if let Ok(stream) = StreamName::new(name)
                && has_new_metadata(store, &stream, self.position)?
            {
                streams.push(stream);
            }
        }
        Ok(streams)
    }

    /// Returns the projections that have existed at some time since the snapshot.
    fn projections(self, store: &Store) -> Result<BTreeSet<Name>, Error> {
        let registry = store.projections();
        let mut names: BTreeSet<Name> = registry.iter().map(|it| it.name.clone()).collect();

        // This stream has the name of each projection that was created or deleted.
        let list = StreamName::new(projection::ALL).expect("our own names are valid");
        let first = store.stream_len_at(&list, self.position)?;
        let end = store.stream_len_at(&list, store.tail())?;
        if end.saturating_sub(first) > RESTRICTED_STREAMS_MAX as u64 {
            return Err(Error::Overtaken);
        }
        for revision in first..end {
            let record = store.record_at(&list, Revision::saturating(revision))?;
            let record = record.ok_or(Error::Overtaken)?;
            let name = String::from_utf8_lossy(record.data_slice()).into_owned();
            names.extend(Name::new(name).ok());
        }
        Ok(names)
    }

    /// Checks the permissions that do not belong to one stream. Call it after reading, so that it also detects a
    /// change during the read. Blocking.
    ///
    /// # Errors
    /// [`Error::Overtaken`] if the reader's groups, the defaults or the policies have changed, or if a scavenge has
    /// started and a permission may be lost. Also [`Error::Store`].
    pub fn check_permissions(self, store: &Store, scope: &ReadScope) -> Result<(), Error> {
        let mut has_changed = self.groups != hash_groups(scope);
        if scope.is_limited() {
            for name in PERMISSION_STREAMS {
                let stream = StreamName::new(name).expect("our own names are valid");
                has_changed |= has_grown(store, &stream, self.position)?;
            }
        }
        if has_changed {
            return Err(Error::Overtaken);
        }

        // A scavenge removes the ACLs that were replaced before its point.
        let scavenge = store.registers().scavenge;
        if scavenge.is_some_and(|scavenge| scavenge.point > self.position) {
            self.check_all_acls(store, scope)?;
        }
        Ok(())
    }

    /// Returns the events that a scan of an application stream returns. `None` if there are none. Blocking.
    ///
    /// # Errors
    /// [`Error::Overtaken`] or [`Error::Store`].
    pub fn remaining(
        self,
        store: &Store,
        scope: &ReadScope,
        stream: &StreamName,
    ) -> Result<Option<Remaining>, Error> {
        let moment = Moment::new(store, Some(self))?;
        let Some(mut past) = moment.stream(store, scope, stream)? else {
            return Ok(None);
        };
        let length = store.stream_len_at(stream, self.position)?;
        let Some(first) = first_shown(store, &past.then)? else {
            return Ok(None);
        };
        let first = first.max(Revision::saturating(past.now.head.erased_before));
        if first.get() >= length {
            return Ok(None);
        }

        // Count the events up to the snapshot, without the erased ones.
        past.then.state = State::Live(Revision::saturating(length - 1));
        past.then.first_visible = first;
        past.then.head.has_erasure = past.now.head.has_erasure;
        let events = remaining(store, &past.then)?;

        // Events that were hidden since may have been scavenged, even during the count.
        let present = view(store, stream, store.now())?;
        let has_lost_events = first_shown(store, &present)?.is_none_or(|now| now > first);
        let is_restorable = past.may_restore && !moment.precedes_scavenge(store);
        if !past.is_certain || (has_lost_events && !is_restorable) {
            return Err(Error::Overtaken);
        }
        Ok(events)
    }
}

fn hash_groups(scope: &ReadScope) -> u64 {
    let mut hasher = DefaultHasher::new();
    if let Some(principal) = scope.principal() {
        let groups: BTreeSet<_> = principal.groups.iter().collect();
        groups.hash(&mut hasher);
    }
    hasher.finish()
}

/// A stream that the reader could read in a snapshot.
#[derive(Debug)]
pub(super) struct PastStream {
    /// The stream in the snapshot. Its end may be later.
    pub(super) then: StreamView,
    /// The stream at the start of the call, or later.
    pub(super) now: StreamView,
    /// False if the permission is lost, or if `then` may show too many events. None of them is a row then.
    pub(super) is_certain: bool,
    /// True if an event that only `then` shows may be a row.
    pub(super) may_restore: bool,
}

/// The reader's permission on a stream in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Denied,
    Granted,
    /// It was granted and is not any more, or it is no longer known.
    Lost,
}

/// A snapshot, as one call applies it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    position: Position,
    time: Timestamp,
    /// The time at which the call started.
    started: Timestamp,
    /// True if the snapshot was the present state at most [`RECENT_SECONDS`] before that.
    is_recent: bool,
    /// True if a scavenge has run at some time from the snapshot to the start of the call.
    overlaps_scavenge: bool,
    /// The point of the latest scavenge that was known at the start of the call.
    known_scavenge: Option<Position>,
}

impl Moment {
    /// Starts a call with a snapshot, by default with the present state. Blocking.
    pub(crate) fn new(store: &Store, snapshot: Option<Snapshot>) -> Result<Moment, Error> {
        let Snapshot { position, time, .. } =
            snapshot.unwrap_or_else(|| Snapshot::take(store, &ReadScope::ALL));
        let started = store.now();

        // Read this first. A scavenge that ends afterwards writes an event, which moves the end of the log.
        let scavenge = store.registers().scavenge;

        // The log, not the reader, says when the position stopped being its end.
        let next = store.created(Position::new(position.get() + 1))?;
        let valid_at = next.map_or(time, |next| next.min(time));
        let overlaps_scavenge = scavenge.is_some_and(|scavenge| match scavenge.ended {
            Some(ended) => next.is_some_and(|next| ended >= next),
            None => true,
        });
        Ok(Moment {
            position,
            time,
            started,
            is_recent: valid_at >= started.minus_seconds(RECENT_SECONDS),
            overlaps_scavenge,
            known_scavenge: scavenge.map(|scavenge| scavenge.point),
        })
    }

    /// True if the call has started within [`RECENT_SECONDS`] of its snapshot.
    pub(crate) fn is_recent(self) -> bool {
        self.is_recent
    }

    /// True if a scavenge may have removed events that were visible at this moment.
    pub(crate) fn precedes_scavenge(self, store: &Store) -> bool {
        // This does not compare with the time of the snapshot, which may be from another clock. A scavenge writes an
        // event after its point when it starts.
        let point = store.registers().scavenge.map(|scavenge| scavenge.point);
        let has_started_since = point >= Some(self.position) && store.tail() > self.position;

        // The registers are published after the end of the log, so a snapshot may include a start that they lacked.
        self.overlaps_scavenge || has_started_since || point != self.known_scavenge
    }

    /// Returns a stream as it was at this moment. `None` if the reader could not read it. Blocking.
    pub(super) fn stream(
        self,
        store: &Store,
        scope: &ReadScope,
        stream: &StreamName,
    ) -> Result<Option<PastStream>, Error> {
        // A read of the name of an index returns the index, whatever is stored under that name.
        if query::is_index(stream) {
            return Ok(None);
        }
        let access = self.access(store, scope, stream)?;
        if access == Access::Denied {
            return Ok(None);
        }

        let now = aged(view(store, stream, self.time)?, self.started);
        let (then, is_exact) = self.rewind(store, &now)?;
        Ok(Some(PastStream {
            then: aged(then, self.time),
            now,
            is_certain: is_exact && access == Access::Granted,
            may_restore: self.is_recent,
        }))
    }

    /// Returns a stream as its readers saw it at this moment, and false if that may show too many events. Its end may
    /// be later. Blocking.
    pub(crate) fn view(
        self,
        store: &Store,
        stream: &StreamName,
    ) -> Result<(StreamView, bool), Error> {
        let (then, is_exact) = self.rewind(store, &view(store, stream, self.time)?)?;
        Ok((aged(then, self.time), is_exact))
    }

    /// Fails unless the reader's permission on a stream was the same at this moment. Blocking.
    pub(crate) fn confirm_permission(
        self,
        store: &Store,
        scope: &ReadScope,
        stream: &StreamName,
        is_granted: bool,
    ) -> Result<(), Error> {
        match (self.access(store, scope, stream)?, is_granted) {
            (Access::Granted, true) | (Access::Denied, false) => Ok(()),
            (Access::Granted, false) | (Access::Denied, true) | (Access::Lost, _) => {
                Err(Error::Overtaken)
            }
        }
    }

    /// Relies on [`Snapshot::check_permissions`] for the groups, the defaults and the policies.
    fn access(
        self,
        store: &Store,
        scope: &ReadScope,
        stream: &StreamName,
    ) -> Result<Access, Error> {
        let is_granted_now = scope.includes(store, stream)?;
        // The permission on a system stream can depend on other streams.
        let may_differ =
            scope.is_limited() && (stream.is_system() || self.precedes_metadata(store, stream)?);
        let was_granted = if may_differ {
            self.was_granted(store, scope, stream)?
        } else {
            Some(is_granted_now)
        };
        Ok(match was_granted {
            Some(false) => Access::Denied,
            Some(true) if is_granted_now => Access::Granted,
            Some(true) | None => Access::Lost,
        })
    }

    /// Judges a read of a stream as at this moment. `None` if an ACL that decides it is scavenged.
    fn was_granted(
        self,
        store: &Store,
        scope: &ReadScope,
        stream: &StreamName,
    ) -> Result<Option<bool>, Error> {
        let Some(principal) = scope.principal() else {
            return Ok(Some(true));
        };
        let state = AccessState::at(store, self.position);
        match verdict_in(state, principal, Permission::Read, stream) {
            Ok(verdict) => Ok(Some(verdict.is_allowed)),
            Err(Error::Overtaken) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Undoes the changes since this moment. Also returns false if the result may show too many events.
    fn rewind(self, store: &Store, current: &StreamView) -> Result<(StreamView, bool), Error> {
        let stream = &current.stream;
        let mut view = current.clone();
        if !self.precedes_change(store, current)? {
            return Ok((view, true));
        }

        let metadata = metadata_at(store, stream, self.position)?;
        // Only the head says which snapshot of a stream is the furthest, so that is lost with any change.
        let is_exact = metadata.is_some() && stream.snapshot_of().is_none();
        let length = store.stream_len_at(stream, self.position)?;
        view.head = Head {
            last: length.checked_sub(1).map(Revision::saturating),
            metadata: metadata.unwrap_or_default(),
            ..Head::default()
        };
        view.state = view.head.state();
        view.first_visible = view.head.first_visible();
        if stream.is_metastream() {
            view.first_visible = view.head.last.unwrap_or(Revision::FIRST);
        }
        Ok((view, is_exact))
    }

    /// True if a write since this moment may have hidden or revealed earlier events of a stream.
    fn precedes_change(self, store: &Store, current: &StreamView) -> Result<bool, Error> {
        let stream = &current.stream;
        if let Some(described) = stream.described() {
            // A metastream shows its latest event, and ends with the stream that it describes.
            return self.precedes_metadata(store, &described);
        }
        if self.precedes_metadata(store, stream)? {
            return Ok(true);
        }
        let Some(parent) = stream.snapshot_of() else {
            let has_max_count = current.head.metadata.max_count.is_some();
            return Ok(has_max_count && has_grown(store, stream, self.position)?);
        };
        // Snapshots end when the first visible event of their stream changes.
        let retention = store.head(&parent)?.metadata;
        let may_have_expired = retention.max_age_seconds.is_some() && store.tail() > self.position;
        let growth_moves_first =
            retention.max_count.is_some() || store.stream_len_at(&parent, self.position)? == 0;
        Ok(may_have_expired
            || has_grown(store, stream, self.position)?
            || self.precedes_metadata(store, &parent)?
            || (growth_moves_first && has_grown(store, &parent, self.position)?))
    }

    /// True if a stream has got new metadata or a tombstone since this moment.
    fn precedes_metadata(self, store: &Store, stream: &StreamName) -> Result<bool, Error> {
        has_new_metadata(store, stream, self.position)
    }
}

/// Applies `$maxAge` as of a time. The store would advance that to the time of its latest event.
fn aged(mut view: StreamView, time: Timestamp) -> StreamView {
    let max_age = view.head.metadata.max_age_seconds;
    view.not_before = max_age.map(|seconds| time.minus_seconds(seconds));
    view
}

/// Returns the first revision that a view shows, if the stream exists in it. Blocking.
pub(super) fn first_shown(store: &Store, view: &StreamView) -> Result<Option<Revision>, Error> {
    match view.state {
        State::Live(_) => Ok(Some(store.first_shown(view)?)),
        State::Empty | State::SoftDeleted(_) | State::Tombstoned => Ok(None),
    }
}

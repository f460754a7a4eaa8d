//! Streams and permissions as they were earlier. They decide whether a scan is
//! [overtaken](super::Scan::is_overtaken), and never make an event a row.

use std::sync::Arc;

use annals_core::access::policies::{Applicable, Policies};
use annals_core::access::{self, Defaults, Grant, Guarded};
use annals_core::{Head, Metadata, Permission, Position, Principal, Revision, State};
use annals_core::{StreamName, Timestamp};
use annals_store::{Store, StreamView};

use crate::scope::defaults;
use crate::{Error, ReadScope};

/// The state of the log that the result of a scan claims to reflect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) position: Position,
    /// The last time at which the log ended there, or the time of the scan if it still did.
    time: Timestamp,
}

impl Moment {
    /// Returns the moment of a position, for a scan at the time `now`. Blocking.
    pub(super) fn new(store: &Store, position: Position, now: Timestamp) -> Result<Moment, Error> {
        let next = store.created(Position::new(position.get() + 1))?;
        let time = next.map_or(now, |next| next.min(now));
        Ok(Moment { position, time })
    }

    /// True if a scavenge may have removed events that were visible at this moment.
    pub(super) fn precedes_scavenge(self, store: &Store) -> bool {
        let Some(scavenge) = store.registers().scavenge else {
            return false;
        };
        let has_started_since = scavenge.point > self.position || scavenge.started > self.time;
        let has_run_since = scavenge.ended.is_none_or(|ended| ended >= self.time);
        has_started_since || (has_run_since && store.tail() > self.position)
    }

    /// Returns a stream as it was at this moment. Where that is no longer known, the result shows more
    /// events, never fewer. Blocking.
    pub(super) fn view(self, store: &Store, current: &StreamView) -> Result<StreamView, Error> {
        let stream = &current.stream;
        let mut view = current.clone();

        // Only the head says which snapshot is the furthest, so that is lost with any change.
        let is_known = match stream.snapshot_of() {
            Some(parent) => {
                !self.precedes_append(store, stream)?
                    && !self.precedes_append(store, &stream.metastream())?
                    && !self.precedes_append(store, &parent.metastream())?
                    && store.position_at(&parent, Revision::TOMBSTONE)? <= Some(self.position)
            }
            None => store.tail() == self.position,
        };
        if !is_known {
            view.head = self.head(store, stream)?;
            view.state = view.head.state();
            view.first_visible = view.head.first_visible();
            if stream.is_metastream() {
                view.first_visible = view.head.last.unwrap_or(Revision::FIRST);
            }
        }
        let max_age = view.head.metadata.max_age_seconds;
        view.not_before = max_age.map(|seconds| self.time.minus_seconds(seconds));
        Ok(view)
    }

    /// Returns the parts of a head that decide which events were visible.
    fn head(self, store: &Store, stream: &StreamName) -> Result<Head, Error> {
        // A metastream ends with the stream that it describes.
        let subject = stream.described().unwrap_or_else(|| stream.clone());
        let tombstone = store.position_at(&subject, Revision::TOMBSTONE)?;
        if tombstone.is_some_and(|at| at <= self.position) {
            return Ok(Head {
                tombstoned: true,
                ..Head::default()
            });
        }
        let length = store.stream_len_at(stream, self.position)?;
        Ok(Head {
            last: length.checked_sub(1).map(Revision::saturating),
            metadata: metadata_at(store, stream, self.position)?.unwrap_or_default(),
            ..Head::default()
        })
    }

    fn precedes_append(self, store: &Store, stream: &StreamName) -> Result<bool, Error> {
        let length = Revision::after(store.head(stream)?.last).get();
        Ok(store.stream_len_at(stream, self.position)? < length)
    }
}

/// Returns the first revision that a view shows, if the stream exists in it. Blocking.
pub(super) fn first_shown(store: &Store, view: &StreamView) -> Result<Option<Revision>, Error> {
    match view.state {
        State::Live(_) => Ok(Some(store.first_shown(view)?)),
        State::Empty | State::SoftDeleted(_) | State::Tombstoned => Ok(None),
    }
}

/// Returns the metadata that a stream had at a position. `None` if a scavenge has removed it.
fn metadata_at(
    store: &Store,
    stream: &StreamName,
    at: Position,
) -> Result<Option<Metadata>, Error> {
    if stream.is_metastream() {
        return Ok(Some(Metadata::default()));
    }
    let metastream = stream.metastream();
    let Some(revision) = store.stream_len_at(&metastream, at)?.checked_sub(1) else {
        return Ok(Some(Metadata::default()));
    };

    // The head keeps the latest metadata, even if its event is gone.
    let head = store.head(stream)?;
    let revision = Revision::saturating(revision);
    if !head.tombstoned && store.head(&metastream)?.last == Some(revision) {
        return Ok(Some(head.metadata));
    }
    let record = store.record_at(&metastream, revision)?;
    Ok(record.map(|record| Metadata::parse(record.data_slice())))
}

/// What a reader could read at the first step of a scan.
///
/// The permissions at the scan's position must not be used instead. The reader chooses that position, and
/// could test conditions on every stream that was once open.
#[derive(Debug)]
pub(super) struct FirstPermissions {
    principal: Arc<Principal>,
    policies: Option<Arc<Policies>>,
    defaults: Defaults,
    may_read_others: bool,
    position: Position,
}

impl FirstPermissions {
    /// Records the current permissions. `None` if the reader is not an account. Blocking.
    pub(super) fn new(store: &Store, scope: &ReadScope) -> Result<Option<Self>, Error> {
        let Some(principal) = scope.principal() else {
            return Ok(None);
        };
        let policies = store.policies()?;
        Ok(Some(FirstPermissions {
            principal: Arc::clone(principal),
            may_read_others: scope.includes_streams_with_defaults(store, policies.as_deref())?,
            policies,
            defaults: defaults(store)?,
            position: store.tail(),
        }))
    }

    /// True if the reader certainly could not read this application stream, given that it has no ACL.
    pub(super) fn exclude_plain(&self, stream: &str) -> bool {
        let policies = self.policies.as_ref();
        !self.may_read_others && policies.is_none_or(|policies| policies.rule_for(stream).is_none())
    }

    /// True if it is an application stream that the reader certainly could read. Blocking.
    pub(super) fn include(&self, store: &Store, stream: &StreamName) -> Result<bool, Error> {
        if stream.is_system() {
            return Ok(false);
        }
        let Some(metadata) = metadata_at(store, stream, self.position)? else {
            return Ok(false);
        };
        let policies = self.policies.as_deref();
        let guarded = Guarded {
            stream,
            acl: metadata.acl.as_deref(),
            policies: Applicable::with_category(policies, stream, || store.category_rule()),
        };
        let settings = || Ok::<_, Error>(self.defaults.clone());
        let grant = Grant::AclOrDefaults;
        let verdict = access::judge(&self.principal, guarded, Permission::Read, grant, settings)?;
        Ok(verdict.is_allowed)
    }
}

//! The ACLs, owners and delegates that decide a permission: as they are now, or as they were at a position.
//!
//! The defaults, the policies and the reader's groups are always the present ones. A
//! [`Snapshot`](crate::Snapshot) fails if they have changed.

use std::sync::Arc;

use annals_core::access::{Acl, account_stream, delegates_in};
use annals_core::projection::{self, Name, Projection};
use annals_core::{Metadata, Position, Revision, State, StreamName};
use annals_store::Store;

use crate::Error;

/// The most creations and deletions of projections that one lookup examines.
const LISTED_CHANGES_MAX: u64 = 256;

/// The state of the log against which a permission is decided. All of its lookups are blocking.
#[derive(Clone, Copy)]
pub(crate) struct AccessState<'a> {
    pub(crate) store: &'a Store,
    /// `None` for the present.
    position: Option<Position>,
}

/// A projection to which a stream may belong.
pub(crate) struct Claim {
    pub(crate) name: Name,
    /// The revisions of the definitions that name its owners.
    pub(crate) definitions: Vec<Revision>,
    pub(crate) is_deleted: bool,
}

impl Claim {
    pub(crate) fn of(projection: &Projection) -> Claim {
        let mut definitions = vec![projection.definition];
        if let Some(rebuild) = &projection.rebuild {
            definitions.push(rebuild.definition);
        }
        Claim {
            name: projection.name.clone(),
            definitions,
            is_deleted: false,
        }
    }
}

impl<'a> AccessState<'a> {
    pub(crate) fn present(store: &'a Store) -> Self {
        AccessState {
            store,
            position: None,
        }
    }

    pub(crate) fn at(store: &'a Store, position: Position) -> Self {
        AccessState {
            store,
            position: Some(position),
        }
    }

    /// Returns a stream's own ACL. Fails with [`Error::Overtaken`] if a scavenge has removed it.
    pub(crate) fn acl(self, stream: &StreamName) -> Result<Option<Arc<Acl>>, Error> {
        // Read the head first, so that the check also detects a change during this call.
        let head = self.store.head(stream)?;
        match self.position {
            Some(position) if has_new_metadata(self.store, stream, position)? => {
                let metadata = metadata_at(self.store, stream, position)?;
                Ok(metadata.ok_or(Error::Overtaken)?.acl)
            }
            Some(_) | None => Ok(head.metadata.acl),
        }
    }

    /// Returns the groups that may act for an account. If its version at the position has expired, these are the
    /// present ones, because a failure here would reveal the account's projections to every reader. A scan rules
    /// that case out with [`AccessState::lacks_delegates`].
    pub(crate) fn delegates(self, account: &StreamName) -> Result<Vec<String>, Error> {
        let store = self.store;
        let head = store.head(account)?;
        if let Some(position) = self.position
            && has_grown(store, account, position)?
        {
            let Some(revision) = revision_at(store, account, position)? else {
                return Ok(Vec::new());
            };
            if let Some(record) = store.record_at(account, revision)? {
                return Ok(delegates_in(record.data_slice()));
            }
        }

        let State::Live(revision) = head.state() else {
            return Ok(Vec::new());
        };
        let record = store.record_at(account, revision)?;
        Ok(record.map_or_else(Vec::new, |record| delegates_in(record.data_slice())))
    }

    /// True if the version that the account of a projection's owner had at the position has expired.
    pub(crate) fn lacks_delegates(self, name: Name) -> Result<bool, Error> {
        let store = self.store;
        let Some((position, claim)) = self.position.zip(self.claim(name)?) else {
            return Ok(false);
        };
        for definition in claim.definitions {
            let record = store.stored_record_at(&claim.name.definitions(), definition)?;
            let owner = record.and_then(|record| projection::owner_in(record.data_slice()));
            if let Some(account) = owner.as_deref().and_then(account_stream)
                && has_grown(store, &account, position)?
                && let Some(revision) = revision_at(store, &account, position)?
                && store.record_at(&account, revision)?.is_none()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the projections to which a stream may belong, including deleted ones.
    pub(crate) fn claims(self, stream: &StreamName) -> Result<Vec<Claim>, Error> {
        let mut claims = Vec::new();
        let Some(rest) = stream.as_str().strip_prefix(projection::STREAMS) else {
            return Ok(claims);
        };

        // The name of a projection ends at a hyphen, or with the name of the stream.
        let hyphens = rest.match_indices('-').map(|(at, _)| at);
        for end in hyphens.chain([rest.len()]) {
            if let Ok(name) = Name::new(&rest[..end])
                && name.has_stream(stream)
            {
                claims.extend(self.claim(name)?);
            }
        }
        Ok(claims)
    }

    /// The stream of definitions outlives a projection, and has its owners. The stub of a definition still names
    /// the owner.
    fn claim(self, name: Name) -> Result<Option<Claim>, Error> {
        let store = self.store;
        let registry = store.projections();
        let stream = name.definitions();

        // The registry has no past. A projection that has changed since counts as existing, with its owner then.
        if let Some(position) = self.position
            && (has_grown(store, &stream, position)?
                || has_unstated_deletion(store, &name, position)?)
        {
            let Some(revision) = revision_at(store, &stream, position)? else {
                return Ok(None);
            };
            if is_definition(store, &stream, revision)? {
                return Ok(Some(Claim {
                    name,
                    definitions: vec![revision],
                    is_deleted: false,
                }));
            }
        }

        if let Some(projection) = registry.named(name.as_str()) {
            return Ok(Some(Claim::of(projection)));
        }
        match store.head(&stream)?.last {
            Some(last) if is_definition(store, &stream, last)? => Ok(Some(Claim {
                name,
                definitions: vec![last],
                is_deleted: true,
            })),
            Some(_) | None => Ok(None),
        }
    }
}

/// True if a projection whose definitions are tombstoned may have been deleted after a position. Only the list of
/// projections records that.
fn has_unstated_deletion(store: &Store, name: &Name, since: Position) -> Result<bool, Error> {
    if !store.head(&name.definitions())?.tombstoned {
        return Ok(false);
    }
    let list = StreamName::new(projection::ALL).expect("our own names are valid");
    let first = store.stream_len_at(&list, since)?;
    let end = store.stream_len_at(&list, store.tail())?;
    if end.saturating_sub(first) > LISTED_CHANGES_MAX {
        return Ok(true);
    }
    for revision in first..end {
        let record = store.record_at(&list, Revision::saturating(revision))?;
        if record.is_none_or(|record| record.data_slice() == name.as_str().as_bytes()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A stream with the name of a projection's definitions may also hold the results of another projection.
fn is_definition(store: &Store, stream: &StreamName, revision: Revision) -> Result<bool, Error> {
    let record = store.stored_record_at(stream, revision)?;
    Ok(record.is_some_and(|record| record.event_type() == projection::UPDATED))
}

/// Returns the last revision that a stream had at a position.
fn revision_at(
    store: &Store,
    stream: &StreamName,
    at: Position,
) -> Result<Option<Revision>, Error> {
    let length = store.stream_len_at(stream, at)?;
    Ok(length.checked_sub(1).map(Revision::saturating))
}

/// True if a stream has an event after a position. Blocking.
pub(crate) fn has_grown(
    store: &Store,
    stream: &StreamName,
    since: Position,
) -> Result<bool, Error> {
    let Some(last) = store.head(stream)?.last else {
        return Ok(false);
    };
    Ok(store.position_at(stream, last)? > Some(since))
}

/// True if a stream has got new metadata or a tombstone after a position. Blocking.
pub(crate) fn has_new_metadata(
    store: &Store,
    stream: &StreamName,
    since: Position,
) -> Result<bool, Error> {
    if store.head(stream)?.tombstoned {
        return Ok(store.position_at(stream, Revision::TOMBSTONE)? > Some(since));
    }
    has_grown(store, &stream.metastream(), since)
}

/// Returns the metadata that a stream had at a position. `None` if a scavenge has removed it. Blocking.
pub(crate) fn metadata_at(
    store: &Store,
    stream: &StreamName,
    at: Position,
) -> Result<Option<Metadata>, Error> {
    if stream.is_metastream() {
        return Ok(Some(Metadata::default()));
    }
    let metastream = stream.metastream();
    let Some(revision) = revision_at(store, &metastream, at)? else {
        return Ok(Some(Metadata::default()));
    };

    // The head keeps the latest metadata, even if its event is gone.
    let head = store.head(stream)?;
    if !head.tombstoned && store.head(&metastream)?.last == Some(revision) {
        return Ok(Some(head.metadata));
    }
    let record = store.record_at(&metastream, revision)?;
    Ok(record.map(|record| Metadata::parse(record.data_slice())))
}

//! Read permissions, based on the currently applied state.

use std::sync::Arc;

use annals_core::access::{self, Acl, Defaults, Grant, SETTINGS};
use annals_core::projection::{self, Name, Projection, owner_in};
use annals_core::{Permission, Principal, State, StreamName};
use annals_store::Store;

use crate::Error;

/// The streams that a reader may read.
#[derive(Clone, Debug)]
pub struct ReadScope(Option<Arc<Principal>>);

impl ReadScope {
    /// Every stream.
    pub const ALL: ReadScope = ReadScope(None);

    /// The streams that a principal may read; all without one.
    pub fn of(principal: Option<Arc<Principal>>) -> Self {
        ReadScope(principal)
    }

    /// True if there may be streams outside of it.
    pub fn is_limited(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|principal| !principal.is_admin())
    }

    /// True if the events of a stream may be read now. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn includes(&self, store: &Store, stream: &StreamName) -> Result<bool, Error> {
        match &self.0 {
            None => Ok(true),
            Some(principal) => permits(store, principal, Permission::Read, stream),
        }
    }

    /// True if the application streams that have no ACL may be read now. Blocking.
    pub(crate) fn includes_streams_without_acl(&self, store: &Store) -> Result<bool, Error> {
        let Some(principal) = &self.0 else {
            return Ok(true);
        };
        // The defaults do not depend on the name of an application stream.
        let any_stream = StreamName::new("any").expect("our own names are valid");
        access::permits(principal, &any_stream, Permission::Read, None, || {
            defaults(store)
        })
    }
}

/// True if a principal has a permission on a stream, by what is applied now. Reads a
/// record where the defaults matter.
///
/// # Errors
/// [`Error::Store`].
pub fn permits(
    store: &Store,
    principal: &Principal,
    permission: Permission,
    stream: &StreamName,
) -> Result<bool, Error> {
    if principal.is_admin() || access::is_implied(principal, stream, permission) {
        return Ok(true);
    }
    let (stream, permissions) = access::needed(principal, stream, permission);
    let head = store.head(&stream)?;
    let stream_acl = head.metadata.acl.as_deref();
    if permissions == [Permission::Read]
        && stream.as_str().starts_with(projection::STREAMS)
        && let Some(permitted) = permits_through_projections(store, principal, &stream, stream_acl)?
    {
        return Ok(permitted);
    }
    for &permission in permissions {
        let is_mentioned = stream_acl.is_some_and(|acl| acl.names(permission).is_some());
        let is_permitted = match access::grant(principal, &stream, permission) {
            Grant::Never => false,
            // An index shows each reader only what that reader may read (`Page::entry`).
            Grant::AclOrAnyAccount if !is_mentioned => principal.is_known(),
            Grant::Acl | Grant::AclOrAnyAccount => {
                access::permits(principal, &stream, permission, stream_acl, || {
                    Ok::<_, Error>(Defaults::default())
                })?
            }
            Grant::AclOrDefaults => {
                access::permits(principal, &stream, permission, stream_acl, || {
                    defaults(store)
                })?
            }
        };
        if !is_permitted {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Decides a read of a stream by the projections to which it may belong: the reader needs the
/// permission on all of them, including deleted ones. `None` if no deleted one forbids the read and
/// there is no other such projection, or if the stream has results and its own list of readers.
fn permits_through_projections(
    store: &Store,
    principal: &Principal,
    stream: &StreamName,
    stream_acl: Option<&Acl>,
) -> Result<Option<bool>, Error> {
    let has_own_readers = stream_acl.is_some_and(|acl| acl.names(Permission::Read).is_some());
    if !has_own_readers && is_closed_by_deleted_projection(store, principal, stream)? {
        return Ok(Some(false));
    }

    let mut permitted = None;
    for projection in store
        .projections()
        .iter()
        .filter(|projection| projection.name.has_stream(stream))
    {
        if has_own_readers && *stream != projection.name.definitions() {
            continue;
        }
        if !may_read_projection(store, principal, projection)? {
            return Ok(Some(false));
        }
        permitted = Some(true);
    }
    Ok(permitted)
}

/// True if a stream may have been left by a deleted projection that the principal neither owned nor
/// may read. The stream of definitions outlives a projection, and has its last owner and its
/// readers. Blocking.
fn is_closed_by_deleted_projection(
    store: &Store,
    principal: &Principal,
    stream: &StreamName,
) -> Result<bool, Error> {
    let Some(rest) = stream.as_str().strip_prefix(projection::STREAMS) else {
        return Ok(false);
    };
    let registry = store.projections();

    // The name of a projection ends at a hyphen, or with the name of the stream.
    let name_ends = rest
        .match_indices('-')
        .map(|(at, _)| at)
        .chain(std::iter::once(rest.len()));
    for end in name_ends {
        let Ok(name) = Name::new(&rest[..end]) else {
            continue;
        };
        if !name.has_stream(stream) || registry.named(name.as_str()).is_some() {
            continue;
        }

        // A stream with this name may also hold the results of another projection.
        let definitions = name.definitions();
        let Some(last) = store.head(&definitions)?.last else {
            continue;
        };
        let Some(record) = store.record_at(&definitions, last)? else {
            continue;
        };
        if record.event_type() != projection::UPDATED {
            continue;
        }

        let owner = owner_in(record.data_slice());
        let was_owner = principal.is_known() && owner.as_ref() == Some(&principal.name);
        if !was_owner && !is_projection_reader(store, principal, &name)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// True if a principal may read the states, results, failure reasons and scripts of a projection.
/// Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn may_read_projection(
    store: &Store,
    principal: &Principal,
    projection: &Projection,
) -> Result<bool, Error> {
    Ok(is_projection_reader(store, principal, &projection.name)?
        || owns_projection(store, principal, projection)?)
}

/// True if a principal is an administrator, or is named in the first of these lists that has `$r`:
/// the ACL of the projection's stream of definitions, `$projectionAcl`, `$systemStreamAcl`.
/// Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn is_projection_reader(
    store: &Store,
    principal: &Principal,
    name: &Name,
) -> Result<bool, Error> {
    let stream = name.definitions();
    let head = store.head(&stream)?;
    access::permits(
        principal,
        &stream,
        Permission::Read,
        head.metadata.acl.as_deref(),
        || {
            let mut defaults = defaults(store)?;
            if defaults.projections.names(Permission::Read).is_some() {
                defaults.system = std::mem::take(&mut defaults.projections);
            }
            Ok(defaults)
        },
    )
}

/// True if a principal is the owner in the definition of a projection, and in that of its rebuild.
/// Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn owns_projection(
    store: &Store,
    principal: &Principal,
    projection: &Projection,
) -> Result<bool, Error> {
    let stream = projection.name.definitions();
    let rebuilt = projection
        .rebuild
        .as_ref()
        .map(|rebuild| rebuild.definition);
    for revision in std::iter::once(projection.definition).chain(rebuilt) {
        let owner = store
            .record_at(&stream, revision)?
            .and_then(|record| owner_in(record.data_slice()));
        if owner.as_ref() != Some(&principal.name) {
            return Ok(false);
        }
    }
    Ok(principal.is_known())
}

/// True if every caller that may have appended to `written` may read `target`. Names are compared,
/// not the members of groups, so the result is false when in doubt. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn writers_may_read(
    store: &Store,
    written: &StreamName,
    target: &StreamName,
) -> Result<bool, Error> {
    let (target, permission) = access::asked(target, Permission::Read);
    let defaults = defaults(store)?;
    let target_acl = store.head(&target)?.metadata.acl;
    let readers = match target_acl.as_deref().and_then(|acl| acl.names(permission)) {
        Some(readers) => readers,
        None if target.is_system() => &[],
        None => match defaults.user.names(permission) {
            Some(readers) => readers,
            None => return Ok(true),
        },
    };
    if readers.iter().any(|reader| reader == access::EVERYBODY) {
        return Ok(true);
    }

    // The stream may have got its own ACL after the write, so the defaults count too. A caller that
    // may write its metadata can become a writer.
    if defaults.user.names(Permission::Write).is_none() {
        return Ok(false);
    }
    let written_acl = store.head(written)?.metadata.acl;
    let lists = [Some(&defaults.user), written_acl.as_deref()]
        .into_iter()
        .flatten();
    let mut writers = lists
        .flat_map(|acl| {
            [
                acl.names(Permission::Write),
                acl.names(Permission::WriteMetadata),
            ]
        })
        .flatten()
        .flatten();
    Ok(writers.all(|writer| writer == access::ADMINS || readers.contains(writer)))
}

/// Returns the defaults in `$settings`.
fn defaults(store: &Store) -> Result<Defaults, Error> {
    let settings = StreamName::new(SETTINGS).expect("our own names are valid");
    let head = store.head(&settings)?;
    let State::Live(last) = head.state() else {
        return Ok(Defaults::default());
    };
    let record = store.record_at(&settings, last)?;
    Ok(record.map_or_else(Defaults::default, |record| Defaults::parse(&record.data())))
}

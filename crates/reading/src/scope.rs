//! Read permissions, based on the currently applied state.

use std::sync::Arc;

use annals_core::access::policies::{Applicable, Policies};
use annals_core::access::{self, Acl, Defaults, Grant, Guarded, SETTINGS, Source, Verdict};
use annals_core::projection::{self, Name, Projection, owner_in};
use annals_core::{Permission, Principal, State, StreamName};
use annals_store::Store;

use crate::Error;
use crate::access_state::{AccessState, Claim};
use crate::delegation::acts_for_in;

/// The streams that a reader may read.
#[derive(Clone, Debug)]
pub struct ReadScope(Option<Arc<Principal>>);

impl ReadScope {
    /// Every stream.
    pub const ALL: ReadScope = ReadScope(None);

    /// The streams that a principal may read.
    pub fn of(principal: Arc<Principal>) -> Self {
        ReadScope(Some(principal))
    }

    /// Returns the reader, unless this is [`ReadScope::ALL`].
    pub(crate) fn principal(&self) -> Option<&Arc<Principal>> {
        self.0.as_ref()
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

    /// True if a query may be read now, which reveals the positions of all its matches. Blocking.
    pub(crate) fn may_query(
        &self,
        store: &Store,
        query: &annals_core::query::Query,
    ) -> Result<bool, Error> {
        let Some(principal) = &self.0 else {
            return Ok(true);
        };
        for (index, grant) in query.permissions() {
            if !index_verdict(store, principal, &index, grant)?.is_allowed {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// True if the application streams that have no ACL and match no rule may be read now. Blocking.
    pub(crate) fn includes_streams_with_defaults(
        &self,
        store: &Store,
        policies: Option<&Policies>,
    ) -> Result<bool, Error> {
        let Some(principal) = &self.0 else {
            return Ok(true);
        };
        // The defaults do not depend on the name of an application stream.
        let any_stream = StreamName::new("any").expect("our own names are valid");
        let guarded = Guarded {
            stream: &any_stream,
            acl: None,
            policies: policies
                .map(Policies::for_unmatched_application_streams)
                .unwrap_or_default(),
        };
        let settings = || defaults(store);
        let grant = Grant::AclOrDefaults;
        let verdict = access::judge(principal, guarded, Permission::Read, grant, settings)?;
        Ok(verdict.is_allowed)
    }
}

/// True if a principal has a permission on a stream, by what is applied now. Reads a
/// record where the defaults matter.
///
/// # Errors
/// [`Error::Store`].
#[inline]
pub fn permits(
    store: &Store,
    principal: &Principal,
    permission: Permission,
    stream: &StreamName,
) -> Result<bool, Error> {
    Ok(principal.is_admin() || verdict(store, principal, permission, stream)?.is_allowed)
}

/// As [`permits`], with the reason. If the operation needs several permissions, this is the verdict on the
/// first missing one, or else on the one that was asked for.
///
/// # Errors
/// [`Error::Store`].
pub fn verdict(
    store: &Store,
    principal: &Principal,
    permission: Permission,
    stream: &StreamName,
) -> Result<Verdict, Error> {
    verdict_in(AccessState::present(store), principal, permission, stream)
}

/// As [`verdict`], for the present or for an earlier position. Blocking.
pub(crate) fn verdict_in(
    state: AccessState<'_>,
    principal: &Principal,
    permission: Permission,
    stream: &StreamName,
) -> Result<Verdict, Error> {
    let store = state.store;
    if access::is_implied(principal, stream, permission) {
        return Ok(Verdict {
            is_allowed: true,
            key: permission.key(),
            source: Source::SystemStream,
        });
    }
    let (stream, permissions) = access::needed(principal, stream, permission);
    let acl = state.acl(&stream)?;
    let policies = store.policies()?;
    let guarded = Guarded {
        stream: &stream,
        acl: acl.as_deref(),
        policies: Applicable::with_category(policies.as_deref(), &stream, || store.category_rule()),
    };
    let judge = |permission| {
        let grant = access::grant(principal, &stream, permission);
        access::judge(principal, guarded, permission, grant, || defaults(store))
    };

    let (&asked, others) = permissions
        .split_first()
        .expect("every operation needs a permission");
    let verdict = judge(asked)?;
    if asked == Permission::Read && stream.as_str().starts_with(projection::STREAMS) {
        return verdict_through_projections(state, principal, guarded, verdict);
    }
    if verdict.is_allowed {
        for &other in others {
            let other = judge(other)?;
            if !other.is_allowed {
                return Ok(other);
            }
        }
    }
    Ok(verdict)
}

/// Decides the permission to use an index for a query, a check or a script. `grant` has its sources.
///
/// # Errors
/// [`Error::Store`].
pub fn index_verdict(
    store: &Store,
    principal: &Principal,
    index: &StreamName,
    grant: Grant,
) -> Result<Verdict, Error> {
    let head = store.head(index)?;
    let policies = store.policies()?;
    let guarded = Guarded {
        stream: index,
        acl: head.metadata.acl.as_deref(),
        policies: Applicable::with_category(policies.as_deref(), index, || store.category_rule()),
    };
    let settings = || defaults(store);
    access::judge(principal, guarded, Permission::Read, grant, settings)
}

/// Decides the permission to use the tag or the event type whose index has this name.
///
/// # Errors
/// [`Error::Store`].
pub fn indexing_verdict(
    store: &Store,
    principal: &Principal,
    index: &StreamName,
) -> Result<Verdict, Error> {
    let policies = store.policies()?;
    access::judge_indexing(principal, policies.as_deref(), index, || defaults(store))
}

/// Decides a read of a stream that may belong to a projection. `plain` is the verdict if it belongs to none.
/// The reason for a denial does not depend on whether the projection exists.
fn verdict_through_projections(
    state: AccessState<'_>,
    principal: &Principal,
    guarded: Guarded<'_>,
    plain: Verdict,
) -> Result<Verdict, Error> {
    if matches!(plain.source, Source::Administrator | Source::Anonymous) {
        return Ok(plain);
    }
    let stream_acl = guarded.policies.effective(guarded.acl);
    let permitted = permits_through_projections(state, principal, guarded.stream, stream_acl)?;
    let is_allowed = permitted.unwrap_or(plain.is_allowed);

    let is_specific = matches!(plain.source, Source::Rule(_) | Source::StreamAcl);
    let is_plain_read = is_allowed && permitted.is_none();
    if is_plain_read || (is_specific && is_allowed == plain.is_allowed) {
        return Ok(plain);
    }
    Ok(Verdict {
        is_allowed,
        source: Source::Projection,
        ..plain
    })
}

/// Decides a read of a stream by the projections to which it may belong: the reader needs the
/// permission on all of them, including deleted ones. `None` if no deleted one forbids the read and
/// there is no other such projection, or if the stream has results and its own list of readers.
fn permits_through_projections(
    state: AccessState<'_>,
    principal: &Principal,
    stream: &StreamName,
    stream_acl: Option<&Acl>,
) -> Result<Option<bool>, Error> {
    let has_own_readers = stream_acl.is_some_and(|acl| acl.names(Permission::Read).is_some());
    let mut permitted = None;
    for claim in state.claims(stream)? {
        let is_script = !claim.is_deleted && *stream == claim.name.definitions();
        if has_own_readers && !is_script {
            continue;
        }
        if !is_reader_in(state, principal, &claim.name)? && !owns_in(state, principal, &claim)? {
            return Ok(Some(false));
        }
        if !claim.is_deleted {
            permitted = Some(true);
        }
    }
    Ok(permitted)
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
/// the rule or the ACL of the projection's stream of definitions, `$projectionAcl`, the defaults for
/// system streams. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn is_projection_reader(
    store: &Store,
    principal: &Principal,
    name: &Name,
) -> Result<bool, Error> {
    is_reader_in(AccessState::present(store), principal, name)
}

fn is_reader_in(state: AccessState<'_>, principal: &Principal, name: &Name) -> Result<bool, Error> {
    let store = state.store;
    let stream = name.definitions();
    let acl = state.acl(&stream)?;
    let policies = store.policies()?;
    let mut guarded = Guarded {
        stream: &stream,
        acl: acl.as_deref(),
        policies: Applicable::of(policies.as_deref(), &stream),
    };

    // `$projectionAcl` is more specific than either default for system streams.
    let mut settings = defaults(store)?;
    if settings.projections.names(Permission::Read).is_some() {
        settings.system = std::mem::take(&mut settings.projections);
        guarded.policies.default = None;
    }
    let settings = || Ok::<_, Error>(settings);
    let grant = Grant::AclOrDefaults;
    let verdict = access::judge(principal, guarded, Permission::Read, grant, settings)?;
    Ok(verdict.is_allowed)
}

/// True if a principal is the owner, or one of its delegates, in the definition of a projection and in
/// that of its rebuild. Blocking.
///
/// # Errors
/// [`Error::Store`].
pub fn owns_projection(
    store: &Store,
    principal: &Principal,
    projection: &Projection,
) -> Result<bool, Error> {
    owns_in(
        AccessState::present(store),
        principal,
        &Claim::of(projection),
    )
}

fn owns_in(state: AccessState<'_>, principal: &Principal, claim: &Claim) -> Result<bool, Error> {
    let stream = claim.name.definitions();
    for &revision in &claim.definitions {
        let owner = state
            .store
            .stored_record_at(&stream, revision)?
            .and_then(|record| owner_in(record.data_slice()));
        let Some(owner) = owner else {
            return Ok(false);
        };
        if !acts_for_in(state, principal, &owner)? {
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
    let policies = store.policies()?;
    let settings = defaults(store)?;
    let default_policy = policies
        .as_deref()
        .and_then(|policies| policies.for_unmatched_application_streams().default);
    let default_acl = default_policy.map_or(&settings.user, |policy| policy.acl());

    // Find the readers of the target.
    let target_acl = store.head(&target)?.metadata.acl;
    let for_target = Applicable::of(policies.as_deref(), &target);
    let inherited = for_target
        .rule
        .map_or(default_acl, |rule| rule.policy().acl());
    let own_readers = for_target
        .effective(target_acl.as_deref())
        .and_then(|acl| acl.names(permission));
    let readers = match own_readers {
        Some(readers) => readers,
        None if target.is_system() => &[],
        None => match inherited.names(permission) {
            Some(readers) => readers,
            None => return Ok(true),
        },
    };
    if readers.iter().any(|reader| reader == access::EVERYBODY) {
        return Ok(true);
    }

    // The stream may have got its own ACL or its rule after the write, so the defaults count too. A
    // caller that may write its metadata can become a writer.
    if default_acl.names(Permission::Write).is_none() {
        return Ok(false);
    }
    let written_acl = store.head(written)?.metadata.acl;
    let written_rule = Applicable::of(policies.as_deref(), written).rule;
    let rule_acl = written_rule.map(|rule| rule.policy().acl());
    let lists = [Some(default_acl), rule_acl, written_acl.as_deref()]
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
pub(crate) fn defaults(store: &Store) -> Result<Defaults, Error> {
    let settings = StreamName::new(SETTINGS).expect("our own names are valid");
    let head = store.head(&settings)?;
    let State::Live(last) = head.state() else {
        return Ok(Defaults::default());
    };
    // The event may have expired and been reclaimed. Its stub keeps the data, and `apply` uses it too.
    let record = match store.position_at(&settings, last)? {
        Some(position) => store.stored_record(position)?,
        None => None,
    };
    Ok(record.map_or_else(Defaults::default, |record| Defaults::parse(&record.data())))
}

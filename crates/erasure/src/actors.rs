//! The permissions that the party of an erasure has now.

use std::sync::Arc;

use annals_core::access::external::{ExternalName, providers_stream};
use annals_core::erasure::Actor;
use annals_core::{Principal, Revision};
use annals_log::{Failure, actor_of};
use annals_projections::Projections;
use annals_projections::permissions::principal_named;
use annals_store::Store;

/// Returns the current principal of an actor. `None` if there is no actor, if its account is disabled or was
/// deleted, or if the groups of an external identity are no longer known. Blocking.
pub(crate) fn principal_of(
    store: &Store,
    projections: &Projections,
    actor: Option<&Actor>,
) -> Result<Option<Arc<Principal>>, Failure> {
    let Some(actor) = actor else {
        return Ok(None);
    };
    match actor {
        Actor::Cluster => Ok(Some(Principal::node())),
        Actor::Account { name, .. } => {
            let Some(principal) = principal_named(projections, name)? else {
                return Ok(None);
            };
            if actor_of(store, &principal)?.party() != actor.party() {
                return Ok(None);
            }
            Ok(Some(principal))
        }
        Actor::External {
            name,
            providers,
            revocation,
            ..
        } => {
            let Ok(name) = ExternalName::parse(name) else {
                return Ok(None);
            };
            let last_change = store.head(&providers_stream())?.last.map(Revision::get);
            let last_revocation = store
                .head(&name.revocation_stream())?
                .last
                .map(Revision::get);
            if last_change != Some(*providers) || last_revocation != *revocation {
                return Ok(None);
            }
            Ok(actor.external_principal().map(Arc::new))
        }
    }
}

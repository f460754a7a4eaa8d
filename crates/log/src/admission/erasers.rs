//! Who may start, retry and confirm erasures.
//!
//! An account that is no administrator needs `$erase` on every stream of the request, and may act only on its own
//! erasures. `apply` does not check that, so the gate does so after a read barrier. Previews and reports use the
//! same functions.
//!
//! # Invariants
//! - A denial does not depend on whether a stream or an event exists, and names only streams that the request names.
//! - The erasure of another party is reported as unknown.

use std::sync::Arc;

use annals_core::access::account_stream;
use annals_core::access::policies::erase_verdict;
use annals_core::erasure::{self, Actor, Change, Confirmed, Progress, Rejection, Started, Subject};
use annals_core::{
    Append, Command, Housekeeping, Position, Principal, Proof, Revision, State, StreamName,
};
use annals_store::Store;
use uuid::Uuid;

use super::wait::Wait;
use crate::blocking::blocking;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::handle::Log;

/// The names of the operations in errors and in the audit trail.
const CHANGE: &str = "erasures:change";
const ERASE: &str = "streams:erase";

/// A caller that is an administrator, or has `$erase` on some streams.
#[derive(Clone, Debug)]
pub struct Eraser {
    /// The caller.
    pub caller: Caller,
    /// Its permissions at the time of the check.
    pub principal: Arc<Principal>,
    /// The form in which erasures record it.
    pub actor: Actor,
}

impl Log {
    /// Checks that a caller may erase anything at all.
    ///
    /// # Errors
    /// As [`Log::permit`].
    pub fn permit_eraser(
        &self,
        caller: &Caller,
        operation: &'static str,
    ) -> Result<Eraser, Failure> {
        let principal = self.principal(caller)?;
        let policies = self.store().policies()?;
        let is_allowed = principal.is_admin()
            || policies.is_some_and(|policies| policies.has_streams_erasable_by(&principal));
        if !is_allowed {
            return Err(self.deny(caller, operation, "no rule grants $erase"));
        }
        Ok(Eraser {
            caller: caller.clone(),
            actor: actor_of(self.store(), &principal)?,
            principal,
        })
    }

    /// Checks that a caller may erase a stream, or single events of it.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`], which is audited.
    pub fn permit_erasing(&self, eraser: &Eraser, stream: &StreamName) -> Result<(), Failure> {
        let policies = self.store().policies()?;
        let verdict = erase_verdict(policies.as_deref(), &eraser.principal, stream.as_str());
        if verdict.is_allowed {
            return Ok(());
        }
        let why = verdict.to_string();
        self.audit
            .denied(&eraser.caller, ERASE, stream.as_str(), &why);
        Err(Failure::AccessDenied {
            operation: ERASE,
            stream: stream.to_string(),
            who: eraser.caller.name_in_denial(),
            reason: Some(why),
        })
    }

    /// Checks that a caller may erase everything that a request names.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`], which is audited. Unless the caller is an administrator, that includes a position
    /// without an event.
    pub async fn permit_subject(&self, eraser: &Eraser, subject: &Subject) -> Result<(), Failure> {
        if eraser.principal.is_admin() {
            return Ok(());
        }
        for stream in &subject.streams {
            self.permit_erasing(eraser, stream)?;
        }

        let store = self.store().clone();
        let principal = eraser.principal.clone();
        let positions = subject.events.clone();
        if blocking(move || may_erase_at(&store, &principal, &positions)).await? {
            return Ok(());
        }
        let why = "a position is not that of an event in a stream with $erase";
        Err(self.deny(&eraser.caller, ERASE, why))
    }

    /// Returns the request of an erasure, if the caller has made it or is an administrator.
    ///
    /// # Errors
    /// [`Failure::ErasureNotFound`], whether or not the erasure exists. If it does, that is audited.
    pub async fn permit_own_erasure(
        &self,
        eraser: &Eraser,
        operation: &'static str,
        id: Uuid,
    ) -> Result<Started, Failure> {
        let store = self.store().clone();
        if let Some(started) = blocking(move || request_of(&store, id)).await? {
            if eraser.principal.is_admin() || started.actor.party() == eraser.actor.party() {
                return Ok(started);
            }
            let why = "another party has requested the erasure";
            self.audit
                .denied(&eraser.caller, operation, &id.to_string(), why);
        }
        Err(Rejection::NoErasure { id: id.to_string() }.into())
    }

    /// Checks that a caller may retry an erasure, and confirm rows of its report.
    ///
    /// # Errors
    /// As [`Log::permit_own_erasure`] and [`Log::permit_subject`].
    pub async fn permit_erasure_change(&self, eraser: &Eraser, id: Uuid) -> Result<(), Failure> {
        let started = self.permit_own_erasure(eraser, CHANGE, id).await?;
        let mut subject =
            Subject::events(started.positions.into_iter().map(Position::new).collect());
        for stream in started.streams {
            subject.streams.push(StreamName::new(stream.name)?);
        }
        self.permit_subject(eraser, &subject).await
    }
}

/// Returns the form in which erasures record a principal.
///
/// # Errors
/// [`Failure::NotReady`] if its account was deleted since the principal was read. [`Failure::Unauthenticated`] for
/// a principal that can erase nothing.
pub fn actor_of(store: &Store, principal: &Principal) -> Result<Actor, Failure> {
    match principal.proof {
        Proof::Anonymous | Proof::LocalToken => Err(Failure::Unauthenticated),
        Proof::Node | Proof::Open => Ok(Actor::Cluster),
        Proof::Account(revision) => Ok(Actor::Account {
            name: principal.name.clone(),
            incarnation: incarnation_of(store, &principal.name, revision)?,
            was_admin: principal.is_admin(),
        }),
        Proof::External {
            providers,
            revocation,
        } => Ok(Actor::External {
            name: principal.name.clone(),
            groups: principal.groups.clone(),
            providers: providers.get(),
            revocation: revocation.map(Revision::get),
        }),
    }
}

/// Checks a command that the component of erasures proposes for a caller.
pub(super) async fn check(
    log: &Log,
    caller: &Caller,
    command: &Command,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    // This node may lack the revocation of a permission.
    log.node.read_barrier(wait.limits.outcome).await?;
    let eraser = log.permit_eraser(caller, CHANGE)?;
    match command {
        Command::Housekeeping(Housekeeping::Erasure(change)) => {
            check_change(log, &eraser, change).await
        }
        Command::Append(append) if !eraser.principal.is_admin() => {
            check_records(log, &eraser, append).await
        }
        Command::Append(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Import(_)
        | Command::Project(_)
        | Command::Housekeeping(_) => log.permit_admin(caller, CHANGE),
    }
}

async fn check_change(log: &Log, eraser: &Eraser, change: &Change) -> Result<(), Failure> {
    match change {
        Change::Start(request) => {
            log.permit_subject(eraser, &request.subject).await?;
            check_actor(eraser, &request.actor)
        }
        Change::Redact { .. } | Change::PlaceHold(_) | Change::LiftHold(_) => {
            log.permit_admin(&eraser.caller, CHANGE)
        }
    }
}

/// Checks the retry or the confirmation of an account that is no administrator.
async fn check_records(log: &Log, eraser: &Eraser, append: &Append) -> Result<(), Failure> {
    let reserved = || {
        log.deny(
            &eraser.caller,
            CHANGE,
            "only administrators may record this",
        )
    };
    for (target, event) in &append.events {
        let stream = &append.targets[*target as usize].stream;

        // The link of a retry starts no job without its progress.
        if *stream == erasure::erasures_stream() {
            continue;
        }

        if *stream == erasure::confirmations_stream() {
            let confirmed: Confirmed =
                annals_json::from_slice(event.data()).map_err(|_| reserved())?;
            log.permit_erasure_change(eraser, confirmed.erasure).await?;
            if confirmed.affects_other_erasures() {
                return Err(reserved());
            }
            continue;
        }

        let id = erasure::id_in(stream).ok_or_else(reserved)?;
        let progress: Progress = annals_json::from_slice(event.data()).map_err(|_| reserved())?;
        log.permit_erasure_change(eraser, id).await?;
        for actor in progress.rebuild.iter().chain(&progress.emitted) {
            check_actor(eraser, actor)?;
        }
    }
    Ok(())
}

/// Checks that a command records its own caller. It does not if the account has changed since it was built.
fn check_actor(eraser: &Eraser, recorded: &Actor) -> Result<(), Failure> {
    if *recorded == eraser.actor {
        Ok(())
    } else {
        Err(Failure::NotReady)
    }
}

/// True if each position has an event that a principal may erase. Blocking.
fn may_erase_at(
    store: &Store,
    principal: &Principal,
    positions: &[Position],
) -> Result<bool, Failure> {
    let policies = store.policies()?;
    for &position in positions {
        let Some(record) = store.local_record(position)? else {
            return Ok(false);
        };
        if !erase_verdict(policies.as_deref(), principal, record.stream()).is_allowed {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads the request of an erasure. Blocking.
fn request_of(store: &Store, id: Uuid) -> Result<Option<Started>, Failure> {
    let stream = erasure::stream_of(id);
    let first = store.record_at(&stream, Revision::FIRST)?;
    Ok(first
        .and_then(|record| Started::from_event(&stream, record.event_type(), record.data_slice())))
}

/// Identifies the account that has a revision, by the event that created it. A deletion truncates the stream of an
/// account, and a stub keeps its id.
fn incarnation_of(store: &Store, login: &str, revision: Revision) -> Result<Uuid, Failure> {
    let stream = account_stream(login).ok_or(Failure::Unauthenticated)?;
    let head = store.head(&stream)?;
    let first = head.metadata.truncate_before.unwrap_or(Revision::FIRST);
    if first > revision && head.state() != State::Live(revision) {
        return Err(Failure::NotReady);
    }

    // An imported account may lack its first events.
    let created = store.stored_record_at(&stream, first.min(revision))?;
    let id = created.map_or(Uuid::nil(), |record| record.id().uuid());
    Ok(Uuid::new_v5(&id, &first.get().to_le_bytes()))
}

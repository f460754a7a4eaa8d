//! The admission gate: the only way from this process into the log.
//!
//! Every command passes [`Log::admit`] before it is proposed, whoever its [`Author`] is: a caller over
//! any protocol, an import, a projection, or a component of the server.
//!
//! - Every check matches exhaustively on [`Command`]. A new command does not compile until each check has
//!   handled it. [`Log`] does not expose the node, and `clippy.toml` forbids calling its `append` from any other place.
//! - The gate checks what follows from the principal alone, from the table of system streams, or
//!   from the content of the command. ACLs are checked by `apply`, identically on every node, against
//!   the principal of the [`Proposal`].
//! - A caller of a node without accounts takes the path of an administrator.
//! - If the principal's account has changed, `apply` rejects the command, and the gate admits it again
//!   with the new account. So a node that lags cannot use a permission that was revoked. If a handler has
//!   checked the permissions, the caller has to retry instead.
//! - The author of the events is derived from the caller ([`origin`]).
//! - Event ids that another writer has used do not make an append look applied ([`retries`]).
//! - An event that does not match the schema of its type is not proposed ([`schemas`]).
//! - The audit trail is derived from the admitted command, and committed with it ([`auditing`]).
//!
//! Membership, the maintenance lease and the cluster version belong to `annals_raft`, which proposes their
//! commands itself.

mod accounts;
mod auditing;
mod author;
mod conditions;
mod content;
mod conventions;
mod cost;
mod credentials;
mod declared;
mod erasers;
mod erasure;
mod links;
mod origin;
mod permissions;
mod policies;
mod reserved_keys;
mod retries;
mod schemas;
mod timers;
mod wait;

use std::sync::Arc;

use annals_core::access::Denied;
use annals_core::erasure::Answer;
use annals_core::query::Unsatisfied;
use annals_core::{Command, Outcome, Principal, Proposal};
use annals_raft::{Route, Ticket, WaitLimits};
use futures::future::BoxFuture;

pub use self::author::{Author, Component};
pub use self::erasers::{Eraser, actor_of};
pub use self::erasure::check_request as check_erasure_request;
pub use self::permissions::is_closed_to_all;
pub use self::schemas::SchemaViolations;
pub(crate) use self::schemas::Schemas;
use self::schemas::Verdict;
use self::wait::Wait;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::handle::Log;

/// Proof that one command may be proposed. Only [`Log::admit`] creates one.
struct Admitted {
    /// The principal whose permissions `apply` checks.
    principal: Arc<Principal>,
}

impl Log {
    /// Commits a command with the permissions of a caller.
    ///
    /// # Errors
    /// As [`Log::propose`].
    pub async fn append(
        &self,
        caller: &Caller,
        command: Command,
        route: Route,
        limits: WaitLimits,
    ) -> Result<Outcome, Failure> {
        self.propose(Author::Caller(caller), command, route, limits)
            .await
    }

    /// As [`Log::append`]. With a ticket, the command keeps its order relative to the other
    /// commands of the ticket's pipeline through admission, forwarding and retries.
    pub async fn append_in_order(
        &self,
        caller: &Caller,
        command: Command,
        route: Route,
        limits: WaitLimits,
        ticket: Option<&Ticket>,
    ) -> Result<Outcome, Failure> {
        self.admit_and_commit(
            Author::Caller(caller),
            command,
            route,
            Wait { limits, ticket },
        )
        .await
    }

    /// Admits a command and commits it. The outcome is never [`Outcome::Denied`],
    /// [`Outcome::Unsatisfied`], [`Outcome::Conventions`] or [`Answer::Rejected`].
    ///
    /// # Errors
    /// After a failure that [`Failure::may_have_applied`], the outcome is unknown. The others are rejections:
    /// [`Failure::AccessDenied`] and [`Failure::Unauthenticated`] for the author's permissions,
    /// [`Failure::Invalid`] and [`Failure::SchemaMismatch`] for the content,
    /// [`Failure::Erasure`] for what a legal hold or an erasure forbids, and those of the node.
    pub async fn propose(
        &self,
        author: Author<'_>,
        command: Command,
        route: Route,
        limits: impl Into<WaitLimits>,
    ) -> Result<Outcome, Failure> {
        let wait = Wait {
            limits: limits.into(),
            ticket: None,
        };
        self.admit_and_commit(author, command, route, wait).await
    }

    /// As [`Log::propose`], in the order of the ticket's pipeline.
    pub async fn propose_in_order(
        &self,
        author: Author<'_>,
        command: Command,
        route: Route,
        limits: impl Into<WaitLimits>,
        ticket: &Ticket,
    ) -> Result<Outcome, Failure> {
        let wait = Wait {
            limits: limits.into(),
            ticket: Some(ticket),
        };
        self.admit_and_commit(author, command, route, wait).await
    }

    /// Boxes the future, which every crate that polls it would otherwise compile again.
    fn admit_and_commit<'a>(
        &'a self,
        author: Author<'a>,
        command: Command,
        route: Route,
        wait: Wait<'a>,
    ) -> BoxFuture<'a, Result<Outcome, Failure>> {
        Box::pin(self.try_until_decided(author, command, route, wait))
    }

    async fn try_until_decided(
        &self,
        author: Author<'_>,
        mut command: Command,
        route: Route,
        wait: Wait<'_>,
    ) -> Result<Outcome, Failure> {
        timers::prefix_types(&mut command);

        // Wait before the checks, so that their results are not stale when the command is proposed.
        if author.caller().is_some() {
            let is_flushing = || {
                let store = self.node.store().clone();
                crate::blocking::blocking(move || store.is_flushing())
            };
            wait.for_flush(command.encoded_len(), is_flushing).await;
        }

        loop {
            let admitted = self.admit(author, &command, wait).await?;
            conditions::advance(self, author, &mut command, wait).await?;
            let audit = auditing::entries(self.store(), author, &command).await;

            let proposal = Proposal {
                principal: admitted.principal,
                seed: origin::seed_for(self, &command, audit.is_some()),
                audit,
                command,
            };
            let result = match schemas::check(self, author, &proposal, wait).await? {
                Verdict::Decided(outcome) => Ok(outcome),
                Verdict::Valid => self.replicate(&proposal, route, wait).await,
            };
            command = proposal.command;

            match result? {
                // The account has changed, and this node may not know that yet. Nothing was applied.
                Outcome::Denied(Denied::Account { as_of }) => {
                    self.node.wait_for(as_of, wait.limits.outcome).await?;
                    if !author.is_authorized_by_gate() {
                        return Err(Failure::NotReady);
                    }
                }
                Outcome::Denied(Denied::Permission {
                    as_of,
                    stream,
                    permission,
                    reason,
                }) => {
                    let failure = permissions::denied(self, author, &stream, permission, &reason);
                    return Err(match author.caller() {
                        Some(_) => failure.decided(as_of),
                        None => failure,
                    });
                }
                // Too much of the log was left for `apply` to search. Nothing was applied.
                Outcome::Unsatisfied(Unsatisfied::Undecided { as_of }) => {
                    self.node.wait_for(as_of, wait.limits.outcome).await?;
                }
                Outcome::Unsatisfied(Unsatisfied::Matched { as_of, position }) => {
                    return Err(Failure::ConditionFailed { position }.decided(as_of));
                }
                Outcome::Unsatisfied(Unsatisfied::AheadOfLog { as_of }) => {
                    return Err(conditions::ahead_of_log(as_of));
                }
                // The future is boxed so that it does not enlarge that of every append.
                Outcome::Appended(appended) if appended.repeated => {
                    return Box::pin(retries::confirm(self, author, command, appended, wait)).await;
                }
                outcome => return Ok(outcome),
            }
        }
    }

    /// Runs every check that precedes a proposal. Permissions come first, so that the errors of the later
    /// checks reveal nothing to an author who lacks them.
    async fn admit(
        &self,
        author: Author<'_>,
        command: &Command,
        wait: Wait<'_>,
    ) -> Result<Admitted, Failure> {
        let principal = permissions::check(self, author, command)?;
        if let Author::ComponentFor(Component::Erasure, caller) = author {
            Box::pin(erasers::check(self, caller, command, wait)).await?;
        }
        credentials::check(self, author, command, wait).await?;
        declared::check(self, author, command)?;
        accounts::check(author, command)?;
        if cost::may_be_too_high(command) {
            Box::pin(cost::check(self, command)).await?;
        }
        reserved_keys::check(command)?;
        content::check(self, author, command, wait).await?;
        links::check(self, author, &principal, command, wait).await?;
        conditions::check_lengths_are_known(self, author, command).await?;
        Ok(Admitted { principal })
    }

    /// Passes an admitted command to the node, and records a span in the trace of the current
    /// request.
    #[allow(clippy::disallowed_methods, reason = "this is the gate")]
    async fn replicate(
        &self,
        proposal: &Proposal,
        route: Route,
        wait: Wait<'_>,
    ) -> Result<Outcome, Failure> {
        let step = self.tracer.as_ref().and_then(|tracer| tracer.start());
        let outcome = self
            .node
            .append_in_order(proposal, route, wait.limits, wait.ticket)
            .await;
        if let Some(step) = step {
            step.finish(&outcome);
        }
        match outcome? {
            // Any command can get this outcome, so it is handled here and not by each proposer.
            Outcome::Erasure(Answer::Rejected(rejection)) => Err((*rejection).into()),
            Outcome::Conventions(rejection) => Err(Failure::Conventions(rejection)),
            outcome => Ok(outcome),
        }
    }
}

#[cfg(test)]
mod tests;

//! The way of a command from a request to replication, on behalf of its caller.
//!
//! A caller that has authenticated needs rights, which `apply` decides on every node alike. So its
//! command is wrapped with its principal ([`Command::For`]). Without authentication, the command
//! goes to [`annals_raft::Node::append`] as it is.

use annals_core::access::{self, Defaults, Denied, SETTINGS};
use annals_core::{Append, Command, Outcome, Principal, Revision, Right, Role, StreamName, Target, snapshot};
use annals_raft::{AppendError, Patience, Route, Ticket};

use crate::access::Caller;
use crate::access::audit::Decision;
use crate::blocking::blocking;
use crate::context::Context;
use crate::status::Failure;

impl Context {
    /// Carries out a command on behalf of a caller.
    ///
    /// # Errors
    /// [`Failure::Invalid`]: the new default rights cannot be parsed. [`Failure::AccessDenied`] and
    /// [`Failure::Unauthenticated`]: certainly not carried out. Otherwise as
    /// `annals_raft::Node::append`.
    pub(crate) async fn append(
        &self,
        caller: &Caller,
        command: Command,
        route: Route,
        patience: Patience,
    ) -> Result<Outcome, Failure> {
        self.append_in_order(caller, command, route, patience, None).await
    }

    /// As [`Context::append`]. With a ticket, the command keeps its place among those of the
    /// ticket's pipeline through authorization, forwarding and retries.
    pub(crate) async fn append_in_order(
        &self,
        caller: &Caller,
        command: Command,
        route: Route,
        patience: Patience,
        ticket: Option<&Ticket>,
    ) -> Result<Outcome, Failure> {
        self.check_snapshots(caller, &command, patience, ticket).await?;
        if let Caller::Trusted = caller {
            check_settings(&command)?;
            return Ok(self.propose(command, route, patience, ticket).await?);
        }
        if caller.is_local() {
            // It has no account by which `apply` could authorize the append.
            return Err(self.deny(caller, "streams:write", "the token for local use is for operating the node"));
        }
        #[cfg(feature = "seeded-bugs")]
        if annals_core::seeded::is(annals_core::seeded::Bug::S26) {
            return self.append_by_own_lights(caller, command, route, patience).await;
        }
        loop {
            let principal = self.principal(caller)?.map_or_else(Principal::anonymous, |known| (*known).clone());
            // The defaults never give access to streams that the server itself relies on. `apply`,
            // which must decide old logs as it always did, refuses the command if the account has
            // changed.
            if let Some((stream, right)) = access::reserved(&principal, &command) {
                return Err(self.denied(caller, &stream, right, "only administrators write what the server believes"));
            }
            self.permit_checks(caller, &command)?;
            check_settings(&command)?;
            let wanted = Command::For { principal, command: Box::new(command.clone()) };
            match self.propose(wanted, route, patience, ticket).await? {
                // The account has changed, and this node may not know that yet. Nothing was carried
                // out, so it can be tried again.
                Outcome::Denied(Denied::Account { as_of }) => {
                    self.node.wait_for(as_of, patience.outcome).await?;
                }
                Outcome::Denied(Denied::Right { as_of, stream, right }) => {
                    return Err(self.denied(caller, &stream, right, "no right on the stream").decided(as_of));
                }
                outcome => {
                    self.note_rights(caller, &command);
                    return Ok(outcome);
                }
            }
        }
    }

    /// Refuses snapshots that nobody could use: in a log whose rules do not know them, or without the
    /// revision through which they reach. One that reaches beyond its stream would hide the next event.
    async fn check_snapshots(
        &self,
        caller: &Caller,
        command: &Command,
        patience: Patience,
        ticket: Option<&Ticket>,
    ) -> Result<(), Failure> {
        let Command::Append(append) = command else { return Ok(()) };
        let is_of_snapshots = |target: &Target| target.role == Role::Write && target.stream.snapshot_of().is_some();
        if !append.targets.iter().any(is_of_snapshots) {
            return Ok(());
        }
        let is_known = || self.node.store().registers().level() >= snapshot::LEVEL;
        if !is_known() {
            // This node may not know yet that they were raised.
            self.node.read_barrier(patience.outcome).await?;
        }
        if !is_known() {
            return Err(Failure::RulesTooOld { what: "snapshots", needed: snapshot::LEVEL });
        }
        let written = append.events.iter().filter(|(target, _)| is_of_snapshots(&append.targets[*target as usize]));
        for (target, event) in written {
            let Some(through) = snapshot::through(event.metadata()) else {
                return Err(Failure::invalid(
                    "metadata",
                    "a snapshot says in its metadata, as JSON, through which revision of its stream it reaches: \
                     {\"$through\": 1999}",
                ));
            };
            let Some(stream) = append.targets[*target as usize].stream.snapshot_of() else { continue };
            // Others are refused by `apply`, and must not learn how long the stream is.
            self.permit(caller, Right::Write, &stream)?;
            if through.get() >= self.length_after(append, &stream).await? {
                // The missing events may be in earlier appends of the same call, or this node may lag.
                if let Some(ticket) = ticket {
                    let finished = tokio::time::timeout_at(patience.outcome.into(), ticket.earlier_finished()).await;
                    finished.map_err(|_elapsed| Failure::Overloaded)?;
                }
                self.node.read_barrier(patience.outcome).await?;
                if through.get() >= self.length_after(append, &stream).await? {
                    let why = format!("a snapshot reaches through revision {through}, which {stream} does not have");
                    return Err(Failure::invalid("metadata", why));
                }
            }
        }
        Ok(())
    }

    /// Returns the number of events that a stream has at least, once an append is carried out.
    async fn length_after(&self, append: &Append, stream: &StreamName) -> Result<u64, Failure> {
        let added =
            append.events.iter().filter(|(target, _)| append.targets[*target as usize].stream == *stream).count();
        let (store, stream) = (self.node.store().clone(), stream.clone());
        let head = blocking(move || store.head(&stream)).await?;
        Ok(Revision::after(head.last).get() + added as u64)
    }

    /// Calls [`annals_raft::Node::append`], as a step in the trace of the current call.
    async fn propose(
        &self,
        command: Command,
        route: Route,
        patience: Patience,
        ticket: Option<&Ticket>,
    ) -> Result<Outcome, AppendError> {
        let command = self.node.readable_by_all(command);
        let Some(tracing) = &self.tracing else {
            return self.node.append_in_order(command, route, patience, ticket).await;
        };
        let step = tracing.inner("raft.propose");
        let outcome = self.node.append_in_order(command, route, patience, ticket).await;
        if let Some(step) = step {
            step.proposed(&outcome);
        }
        outcome
    }

    /// Checks that a caller may read the streams that an append only checks, if they carry
    /// authority (accounts, rights). `apply` would decide by the defaults.
    fn permit_checks(&self, caller: &Caller, command: &Command) -> Result<(), Failure> {
        let Command::Append(append) = command else { return Ok(()) };
        let checked = append.targets.iter().filter(|target| target.role == Role::Check);
        for target in checked.filter(|target| access::carries_authority(&target.stream)) {
            self.permit(caller, Right::Read, &target.stream)?;
        }
        Ok(())
    }

    /// Records changes of rights in the audit stream: those of single streams and the defaults.
    fn note_rights(&self, caller: &Caller, command: &Command) {
        let Command::Append(append) = command else { return };
        for target in &append.targets {
            if target.stream.as_str() == SETTINGS || target.stream.is_metastream() {
                self.access.audit.administered(
                    caller,
                    "streams:metadataWrite",
                    target.stream.as_str(),
                    Decision::Allowed,
                );
            }
        }
    }
}

/// Refuses an append to `$settings` that could not be parsed later, and would be ignored.
fn check_settings(command: &Command) -> Result<(), Failure> {
    let Command::Append(append) = command else { return Ok(()) };
    let is_settings = |target: &annals_core::Target| target.stream.as_str() == SETTINGS;
    if !append.targets.iter().any(is_settings) {
        return Ok(());
    }
    let written = append.events.iter().filter(|(target, _)| is_settings(&append.targets[*target as usize]));
    for (_, event) in written {
        Defaults::check(event.data()).map_err(|why| Failure::invalid("data", format!("{SETTINGS}: {why}")))?;
    }
    Ok(())
}

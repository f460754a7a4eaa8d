//! Authorization: the permissions of a caller, according to the state that this node has applied.
//!
//! Reads and operations are authorized here. Appends are authorized when they are applied
//! ([`Log::propose`]).

use std::sync::Arc;
use std::time::Duration;

use annals_core::access::{ADMINS, Grant, OPS, asked};
use annals_core::query::Query;
use annals_core::{Permission, Principal, StreamName};
use annals_reading::{ReadScope, index_verdict, permits, verdict};

use crate::audit::Decision;
use crate::caller::{Caller, Identity};
use crate::failure::Failure;
use crate::handle::Log;

/// The source of the permissions of authenticated callers. `annals-access` implements it.
pub trait Principals: Send + Sync {
    /// Returns the principal of an identity, as of what `log` has applied now.
    ///
    /// # Errors
    /// As [`Log::principal`].
    fn principal(&self, log: &Log, identity: &Identity) -> Result<Arc<Principal>, Failure>;

    /// Returns true if this node's users file declares an account.
    fn is_declared(&self, login: &str) -> bool;
}

impl Log {
    /// Returns the principal of a caller from the current state of its account.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`]: the account was deleted or disabled, its password has changed,
    /// or the caller's session has ended.
    #[inline]
    pub fn principal(&self, caller: &Caller) -> Result<Arc<Principal>, Failure> {
        match caller {
            Caller::Node => Ok(Principal::node()),
            Caller::Known(identity) => self.principals.principal(self, identity),
        }
    }

    /// Returns the scope that restricts a caller's reads.
    #[inline]
    pub fn read_scope(&self, caller: &Caller) -> Result<ReadScope, Failure> {
        self.principal(caller).map(ReadScope::of)
    }

    /// Checks that a caller has a permission on a stream. A denial is audited.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`], or as [`Log::principal`].
    pub fn permit(
        &self,
        caller: &Caller,
        permission: Permission,
        stream: &StreamName,
    ) -> Result<(), Failure> {
        let principal = self.principal(caller)?;
        if principal.is_admin() {
            return Ok(());
        }
        let verdict = verdict(self.store(), &principal, permission, stream)?;
        if verdict.is_allowed {
            return Ok(());
        }
        let (stream, permission) = asked(stream, permission);
        Err(self.denied(caller, &stream, permission, &verdict.to_string()))
    }

    /// Checks that a caller may read a query, or use it as a condition. The events in the log do not matter.
    ///
    /// # Errors
    /// As [`Log::permit`].
    pub fn permit_query(&self, caller: &Caller, query: &Query) -> Result<(), Failure> {
        let principal = self.principal(caller)?;
        if principal.is_admin() {
            return Ok(());
        }
        for (index, grant) in query.permissions() {
            self.permit_index(caller, &principal, &index, grant)?;
        }
        Ok(())
    }

    /// Checks that the principal of a caller may read an index, according to these sources.
    pub(crate) fn permit_index(
        &self,
        caller: &Caller,
        principal: &Principal,
        index: &StreamName,
        grant: Grant,
    ) -> Result<(), Failure> {
        if principal.is_admin() {
            return Ok(());
        }
        let decision = index_verdict(self.store(), principal, index, grant)?;
        if decision.is_allowed {
            Ok(())
        } else {
            Err(self.denied(caller, index, Permission::Read, &decision.to_string()))
        }
    }

    /// Returns true if [`Log::permit`] would succeed. A missing permission is not audited.
    pub fn has_permission(
        &self,
        caller: &Caller,
        permission: Permission,
        stream: &StreamName,
    ) -> Result<bool, Failure> {
        let principal = self.principal(caller)?;
        Ok(permits(self.store(), &principal, permission, stream)?)
    }

    /// Returns true if [`Log::permit_operator`] would succeed. A missing permission is not audited.
    pub fn is_operator(&self, caller: &Caller) -> Result<bool, Failure> {
        let principal = self.principal(caller)?;
        Ok(principal.is_in(ADMINS) || principal.is_in(OPS))
    }

    /// Checks that a caller is an administrator.
    ///
    /// # Errors
    /// As [`Log::permit`].
    pub fn permit_admin(&self, caller: &Caller, operation: &'static str) -> Result<(), Failure> {
        self.permit_any(caller, operation, &[ADMINS])
    }

    /// Checks that a caller is an operator or an administrator.
    ///
    /// # Errors
    /// As [`Log::permit`].
    pub fn permit_operator(&self, caller: &Caller, operation: &'static str) -> Result<(), Failure> {
        self.permit_any(caller, operation, &[ADMINS, OPS])
    }

    /// Checks that a caller has an account.
    ///
    /// # Errors
    /// As [`Log::permit`].
    pub fn permit_known(&self, caller: &Caller, operation: &'static str) -> Result<(), Failure> {
        if self.principal(caller)?.is_known() {
            Ok(())
        } else {
            Err(self.deny(caller, operation, "no credentials"))
        }
    }

    fn permit_any(
        &self,
        caller: &Caller,
        operation: &'static str,
        groups: &[&str],
    ) -> Result<(), Failure> {
        let principal = self.principal(caller)?;
        if groups.iter().any(|group| principal.is_in(group)) {
            Ok(())
        } else {
            Err(self.deny(caller, operation, "not in a group with this permission"))
        }
    }

    /// Audits an action that is not a command, and that only operators may take. It waits for the entry to be
    /// committed, but only for a second, because operators must be able to act without a quorum.
    pub async fn audit_operation(&self, caller: &Caller, action: &str, on: &str) {
        self.audit
            .administered(caller, action, on, Decision::Allowed);
        self.await_audit(caller).await;
    }

    /// As [`Log::audit_operation`], for an action that ordinary accounts may take. Their entries are
    /// limited like denials, so that they cannot fill the audit trail.
    pub async fn audit_action(&self, caller: &Caller, action: &str, on: &str, decision: Decision) {
        if self.is_operator(caller).unwrap_or(false) {
            self.audit.administered(caller, action, on, decision);
        } else {
            self.audit.attempted(caller, action, on, decision, "");
        }
        self.await_audit(caller).await;
    }

    async fn await_audit(&self, caller: &Caller) {
        const WAIT_MAX: Duration = Duration::from_secs(1);
        if caller.is_audited() {
            // An entry that is not committed in time stays in the queue.
            let written = self.unless_cut_off(self.audit.written());
            let _ = tokio::time::timeout(WAIT_MAX, written).await;
        }
    }

    /// Audits the denial of a permission on a stream, and returns the failure for it. The caller
    /// receives `why` too.
    pub fn denied(
        &self,
        caller: &Caller,
        stream: &StreamName,
        permission: Permission,
        why: &str,
    ) -> Failure {
        self.audit
            .denied(caller, permission.operation(), stream.as_str(), why);
        Failure::AccessDenied {
            operation: permission.operation(),
            stream: stream.to_string(),
            who: caller.name_in_denial(),
            reason: Some(why.to_owned()),
        }
    }

    /// Audits the denial of an operation that concerns no stream, and returns the failure for it.
    pub fn deny(&self, caller: &Caller, operation: &'static str, why: &str) -> Failure {
        self.audit.denied(caller, operation, "", why);
        Failure::AccessDenied {
            operation,
            stream: String::new(),
            who: caller.name_in_denial(),
            reason: None,
        }
    }
}

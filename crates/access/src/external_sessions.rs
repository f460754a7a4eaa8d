//! The console sessions of external identities.
//!
//! The record of such a session has the provider's assertion in place of an account's revision. Its
//! groups and its revocation are therefore evaluated for each request, as those of a token are.
//!
//! # Invariants
//! - A session lasts one hour, because the node does not learn when the provider removes a user.
//! - A session is never local to a node. Without a quorum, a node may have missed a revocation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use annals_core::access::LOGIN_BYTES_MAX;
use annals_core::access::external::Assertion;
use annals_log::{Caller, ExternalIdentity, Failure, SessionId};
use parking_lot::Mutex;

use crate::Access;
use crate::session_ticket::TicketKey;
use crate::session_token::{SessionRecord, new_token, unix_seconds};
use crate::sessions::{STARTED, cluster_id};

const LIFETIME: Duration = Duration::from_secs(60 * 60);

/// The identities of the sessions that were used on this node, until they expire. All requests of a
/// session share one, so that [`ExternalIdentity::withdraw`] ends them all.
#[derive(Default)]
pub(crate) struct SessionIdentities(Mutex<HashMap<SessionId, Arc<ExternalIdentity>>>);

impl SessionIdentities {
    /// Returns the identity of a stored session.
    pub(crate) fn of(&self, id: SessionId, assertion: &Assertion) -> Arc<ExternalIdentity> {
        let mut identities = self.0.lock();
        if let Some(identity) = identities.get(&id) {
            return identity.clone();
        }

        let now = Some(unix_seconds());
        identities.retain(|_, identity| now < identity.assertion().valid_until);
        let identity = ExternalIdentity::new(assertion.clone());
        identities.insert(id, identity.clone());
        identity
    }
}

impl Access {
    /// Starts a session for an external caller that has used the password form.
    pub(crate) async fn start_directory_session(
        &self,
        caller: &Caller,
        identity: &ExternalIdentity,
    ) -> Result<String, Failure> {
        // A token or a ticket is also accepted as a password. A session would outlive either.
        let assertion = identity.assertion();
        let providers = self.providers()?;
        let is_from_directory = providers
            .ldap()
            .is_some_and(|(stored, _)| stored.definition.name == assertion.name.provider());
        let is_session = matches!(caller, Caller::Known(known) if known.session.is_some());
        if !is_from_directory || is_session {
            return Err(Failure::Unauthenticated);
        }
        self.start_external_session(caller, assertion).await
    }

    /// Starts a session for an assertion that was just verified and admitted. Returns its token.
    pub(crate) async fn start_external_session(
        &self,
        caller: &Caller,
        assertion: &Assertion,
    ) -> Result<String, Failure> {
        let (token, id) = new_token();
        let expires = unix_seconds() + LIFETIME.as_secs();
        let record = SessionRecord {
            login: assertion.name.as_str().to_owned(),
            account_revision: None,
            assertion: Some(Assertion {
                valid_until: Some(expires),
                ..assertion.clone()
            }),
            cluster: cluster_id(&self.log),
            expires,
            ticket_key: TicketKey::new(&token),
        };
        let data = serde_json::to_vec(&record)
            .map_err(|error| Failure::broken("writing a session", &error))?;
        self.append_to_session(id, Some(caller), STARTED, data.into())
            .await?;
        Ok(token)
    }
}

impl SessionRecord {
    /// Returns the user name that accompanies the tickets of this session. For an external identity it
    /// is `<provider>/<subject>`, because Basic authentication cannot carry a name with a colon. The
    /// caller's name and permissions come from the session, so it need not be unique.
    pub(crate) fn ticket_login(&self) -> String {
        let mut login = self.login.replace(':', "/");
        login.truncate(login.floor_char_boundary(LOGIN_BYTES_MAX));
        login
    }
}

#[cfg(test)]
mod tests {
    use annals_core::access::check_login;

    use super::*;

    #[test]
    fn the_longest_identity_has_a_valid_login_for_tickets() {
        let record = SessionRecord {
            login: format!("k8s:a:b{}", "ü".repeat(125)),
            account_revision: None,
            assertion: None,
            cluster: None,
            expires: 0,
            ticket_key: TicketKey::new("token"),
        };
        assert!(record.ticket_login().starts_with("k8s/a/bü"));
        assert!(check_login(&record.ticket_login()).is_ok());
    }
}

//! Console sessions.
//!
//! A session is a token of 256 random bits, which only the browser keeps. The log stores its
//! SHA-256 as the name of a stream `$session-<digest>`: the first event starts the session, and a
//! second one ends it. So every node accepts a session and learns of its end, and no backup, log or
//! store file contains anything that allows signing in.
//!
//! A session is valid until the first of these: sign-out, its expiry, any change of its account other
//! than of its keys and delegates, or a restore into another cluster.
//!
//! Operators need the console most when the log cannot be written. A session that starts then is
//! kept in the memory of one node, and has a shorter lifetime. So is a session of an account that has
//! used its share of [`SessionStarts`]: it cannot fill the disk, and is not locked out either.
//!
//! `external_sessions` has the rules for callers without an account.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use annals_core::{Append, Command, Event, Expected, Revision, State};
use annals_log::{
    Author, Caller, Component, Failure, Identity, IdentityKind, Log, SessionId, broken,
};
use annals_quota::table::SESSION_STARTS;
use annals_quota::{Key, Pool};
use annals_raft::Route;
use bytes::Bytes;
use uuid::Uuid;

use crate::Access;
use crate::directory::Directory;
use crate::session_ticket::TicketKey;
use crate::session_token::{SessionRecord, new_token, stream_of, unix_seconds};

/// The type of the first event of a session.
pub(crate) const STARTED: &str = "$SessionStarted";

/// The table of system streams must keep a session for longer than this.
const LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
const LOCAL_LIFETIME: Duration = Duration::from_secs(60 * 60);

/// The time that a sign-in or sign-out waits for its commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time that a request waits for this node to catch up with the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which a sign-in counts against the share of its account.
const START_WINDOW: Duration = Duration::from_secs(60 * 60);

/// The sessions that this node has written recently. A sign-out frees no share, because each session
/// leaves stubs in the log.
pub(crate) struct SessionStarts(Pool);

impl SessionStarts {
    pub(crate) fn new() -> SessionStarts {
        SessionStarts(Pool::new(&SESSION_STARTS))
    }

    /// Counts a sign-in, unless the account has used its share.
    fn admit(&self, login: &str) -> Result<(), Failure> {
        let Ok(guard) = self.0.try_take(&Key::account(login), 1) else {
            return Err(Failure::QuotaExceeded(format!(
                "Quota exceeded: an account can sign in {} times in an hour.",
                self.0.size().share
            )));
        };
        tokio::spawn(async move {
            tokio::time::sleep(START_WINDOW).await;
            drop(guard);
        });
        Ok(())
    }
}

impl Access {
    /// Starts a session for a caller whose password was verified. Returns its token.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`]: the caller has no enabled account, or did not authenticate
    /// with its current password. For a caller from a directory, also a failure to write.
    pub async fn start_session(&self, caller: &Caller) -> Result<String, Failure> {
        let Caller::Known(identity) = caller else {
            return Err(Failure::Unauthenticated);
        };
        if let Some(external) = caller.external() {
            return self.start_directory_session(caller, external).await;
        }
        let stored = self
            .directory
            .accounts
            .find(self.log.store(), &identity.name)?
            .ok_or(Failure::Unauthenticated)?;
        if stored.account.disabled || identity.proved.as_ref() != Some(&stored.account.hash) {
            return Err(Failure::Unauthenticated);
        }
        let (token, id) = new_token();
        let mut record = SessionRecord {
            login: identity.name.clone(),
            account_revision: Some(stored.revision.get()),
            assertion: None,
            cluster: cluster_id(&self.log),
            expires: unix_seconds() + LIFETIME.as_secs(),
            ticket_key: TicketKey::new(&token),
        };

        let data = serde_json::to_vec(&record)
            .map_err(|error| Failure::broken("writing a session", &error))?;
        let Err(failure) = self
            .append_to_session(id, Some(caller), STARTED, data.into())
            .await
        else {
            return Ok(token);
        };

        // Fall back to a local session. The append may still commit, so its token is never
        // returned.
        tracing::warn!(
            failure = failure.message(),
            "cannot replicate a console session; it is valid on this node only"
        );
        let (token, id) = new_token();
        record.expires = unix_seconds() + LOCAL_LIFETIME.as_secs();
        record.ticket_key = TicketKey::new(&token);
        self.directory.local_sessions.insert(id, record);
        Ok(token)
    }

    /// Ends a session on all nodes. Durable on return. Succeeds if the session has already ended.
    ///
    /// # Errors
    /// The log cannot be written. The session may still be valid.
    pub async fn end_session(&self, id: SessionId) -> Result<(), Failure> {
        if self.directory.local_sessions.remove(id) {
            return Ok(());
        }
        // An unknown token must not cause an append. Catch up first, because this node may not have
        // applied the start of the session yet.
        self.log
            .unless_cut_off(self.log.read_barrier(Instant::now() + COMMIT_TIMEOUT))
            .await??;
        if stored_session(&self.log, id)?.is_none() {
            return Ok(());
        }
        self.append_to_session(id, None, "$SessionEnded", Bytes::from_static(b"{}"))
            .await
    }

    /// Waits until this node has applied all acknowledged sign-ins and sign-outs. Without a quorum
    /// it gives up, and sessions are validated against the applied state, as accounts are.
    pub async fn catch_up_with_sessions(&self) {
        let _best_effort = self
            .log
            .unless_cut_off(self.log.read_barrier(Instant::now() + CATCH_UP_TIMEOUT))
            .await;
    }

    /// Returns the login name of a session that is valid now.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`]: the session does not exist or has ended.
    pub fn session_login(&self, id: SessionId) -> Result<String, Failure> {
        self.directory.session_login(&self.log, id)
    }

    /// Returns the caller of a session that is valid now.
    pub(crate) fn session_caller(
        &self,
        id: SessionId,
        address: Option<SocketAddr>,
    ) -> Result<Caller, Failure> {
        let record = self.directory.valid_session(&self.log, id)?;
        let kind = match &record.assertion {
            Some(assertion) => {
                let identity = self.directory.session_identities.of(id, assertion);
                self.watch_session_identity(&identity);
                IdentityKind::External(identity)
            }
            None => IdentityKind::Account,
        };
        Ok(Caller::Known(Arc::new(Identity {
            name: record.login,
            address,
            proved: None,
            session: Some(id),
            kind,
            expires: UNIX_EPOCH.checked_add(Duration::from_secs(record.expires)),
        })))
    }

    /// Appends an event to the stream of a session. A conflict is not an error: the stream of a new
    /// token is empty, and one with a second event has been ended by another request.
    ///
    /// `starter` is the caller that signs in; `None` for a sign-out. On a nearly full disk, sign-ins
    /// count against their caller, so that they cannot use up the space that sign-outs need.
    pub(crate) async fn append_to_session(
        &self,
        id: SessionId,
        starter: Option<&Caller>,
        event_type: &'static str,
        data: Bytes,
    ) -> Result<(), Failure> {
        if let Some(Caller::Known(identity)) = starter {
            self.session_starts.admit(&identity.name)?;
        }

        let event = Event::system_json(Uuid::new_v4(), event_type, data);
        let expected = match starter {
            Some(_) => Expected::NoStream,
            None => Expected::Exactly(Revision::FIRST),
        };
        let command = Command::Append(Append::single(stream_of(id), expected, vec![event]));
        let author = match starter {
            Some(caller) => Author::ComponentFor(Component::Sessions, caller),
            None => Author::Component(Component::Sessions),
        };
        let outcome = self
            .log
            .propose(
                author,
                command,
                Route::Forward,
                Instant::now() + COMMIT_TIMEOUT,
            )
            .await?;
        let _appended_or_conflict = outcome.into_append()?;
        Ok(())
    }
}

impl Directory {
    /// As [`Access::session_login`].
    pub(crate) fn session_login(&self, log: &Log, id: SessionId) -> Result<String, Failure> {
        Ok(self.valid_session(log, id)?.login)
    }

    /// Returns the record of a session that is valid now.
    pub(crate) fn valid_session(&self, log: &Log, id: SessionId) -> Result<SessionRecord, Failure> {
        let record = match self.local_sessions.get(id) {
            Some(record) => record,
            None => stored_session(log, id)?.ok_or(Failure::Unauthenticated)?,
        };
        if !is_current(record.expires, unix_seconds()) || record.cluster != cluster_id(log) {
            return Err(Failure::Unauthenticated);
        }

        // The identity must not have been revoked, and the account must not have changed.
        if let Some(assertion) = &record.assertion {
            self.external_principal(log, &self.session_identities.of(id, assertion))?;
            return Ok(record);
        }
        let account = self.accounts.find(log.store(), &record.login)?;
        match (account, record.account_revision) {
            (Some(account), Some(revision)) if account.continues(revision) => Ok(record),
            _ => Err(Failure::Unauthenticated),
        }
    }
}

/// True if a session that expires at this time is valid `now`. One that ends much later than any can was
/// started by a clock that was ahead.
fn is_current(expires: u64, now: u64) -> bool {
    now < expires && expires < now + 2 * LIFETIME.as_secs()
}

/// Returns a session that is stored in the log and has not been ended.
fn stored_session(log: &Log, id: SessionId) -> Result<Option<SessionRecord>, Failure> {
    let store = log.store();
    let stream = stream_of(id);
    // A second event would be the end of the session.
    let head = store.head(&stream).map_err(|error| broken(&error))?;
    if head.state() != State::Live(Revision::FIRST) {
        return Ok(None);
    }
    let record = store
        .record_at(&stream, Revision::FIRST)
        .map_err(|error| broken(&error))?;
    Ok(record.and_then(|record| annals_json::from_slice(record.data_slice()).ok()))
}

pub(crate) fn cluster_id(log: &Log) -> Option<String> {
    log.watch_status().borrow().cluster.map(|id| id.to_string())
}

#[cfg(test)]
mod tests {
    use annals_core::system_streams::{Retention, names};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_account_has_a_share_of_the_sessions_of_an_hour() {
        let starts = SessionStarts::new();
        for _ in 0..starts.0.size().share {
            starts.admit("eve").expect("within the share");
        }
        let rejected = starts.admit("eve");
        assert!(matches!(rejected, Err(Failure::QuotaExceeded(_))));
        starts.admit("ann").expect("another share");

        tokio::time::sleep(2 * START_WINDOW).await;
        starts.admit("eve").expect("the share is free again");
    }

    #[test]
    fn a_session_tolerates_skew_but_does_not_last_until_the_date_of_a_wrong_clock() {
        const HOUR: u64 = 3_600;
        let started = 10_000 * HOUR;
        let expires = started + LIFETIME.as_secs();
        assert!(is_current(expires, started - HOUR));
        assert!(is_current(expires, expires - 1));
        assert!(!is_current(expires, expires));
        assert!(!is_current(expires, started - 24 * HOUR));
    }

    #[test]
    fn a_session_is_kept_for_longer_than_it_lasts() {
        let Retention::UntilEnded(seconds) = Retention::of(names::SESSION) else {
            panic!("sessions have another retention");
        };
        assert!(seconds > LIFETIME.as_secs());
    }
}

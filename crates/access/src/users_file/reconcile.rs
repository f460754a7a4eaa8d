//! Makes the stored accounts match the users file. This runs on the leader.
//!
//! # Invariants
//! - Nothing is written for an account that matches its declaration. Its hash is kept as long as
//!   the password is the same, so that subscriptions continue when only the groups change.
//! - A password is verified once for each leadership, and again only if it or the stored hash
//!   changes.
//! - Each write expects the revision that was compared. A leader that was replaced therefore cannot
//!   overwrite a change that it has not seen.
//! - No pass starts while this node's file is invalid.
//! - A change from before this leadership stands for [`PROPAGATION_SECONDS`] if this node's file is
//!   older than the change. A declaration that disables the account is applied regardless.
//! - No write disables or demotes the last administrator with a password.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use annals_core::access::account_stream;
use annals_core::{Expected, State, Timestamp};
use annals_log::{Caller, Failure, Identity, IdentityKind, blocking};
use zeroize::Zeroizing;

use super::parse::Declared;
use super::{CHECK_INTERVAL, Declaration, UsersFile};
use crate::account::{Account, StoredAccount};
use crate::first_admin::ADMIN;
use crate::session_token::unix_seconds;
use crate::{Access, register};

/// The name under which the audit trail records the changes.
const NAME: &str = "$users-file";

/// How long a changed file may take to reach all nodes. Kubernetes updates a mounted Secret within
/// about two minutes.
const PROPAGATION_SECONDS: u64 = 300;

/// The reason why an account cannot be made to match its declaration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error("it is the last enabled administrator; declare or create another one first")]
    LastAdministrator,
    #[error("its stream is tombstoned, so the login can never be used again")]
    Tombstoned,
    #[error(
        "it was changed or deleted after this node read its file, which may be outdated; waiting up to {PROPAGATION_SECONDS} s for a newer one"
    )]
    FileMayBeOutdated,
}

/// The result of comparing one account with its declaration.
enum Reconciled {
    /// The account matches, or was changed to match.
    Matches,
    Blocked(Obstacle),
}

/// A password, and a hash that is known to match it.
struct Verified {
    password: Zeroizing<String>,
    hash: Arc<str>,
    /// The hash that was stored at the time. While a write fails or is blocked, it stays the same,
    /// and the work is not repeated.
    compared_with: Option<Arc<str>>,
}

struct Reconciler<'a> {
    access: &'a Access,
    caller: Caller,
    /// When this leadership began.
    started_at: Timestamp,
    /// The latest verified password of each declared account, by login.
    verified: HashMap<String, Verified>,
    /// The obstacles that the previous pass found, by login. They have been logged.
    blocked: HashMap<String, Obstacle>,
    /// The state of each declared account's stream when this leader first looked at it, by login.
    inherited: HashMap<String, State>,
}

/// Compares the accounts with the file now, after each change of the file, and once a second.
/// Never returns.
pub(super) async fn run(access: &Access, file: &UsersFile) {
    let mut reconciler = Reconciler::new(access);
    let mut declared = file.declared.subscribe();
    let mut last_failure = None;
    loop {
        if file.is_invalid() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            continue;
        }
        let declaration = declared.borrow_and_update().clone();
        match reconciler.pass(&declaration).await {
            Ok(()) => {
                last_failure = None;
                let blocked = reconciler.blocked.len();
                file.blocked_accounts.store(blocked, Ordering::Relaxed);
                file.has_reconciled.send_replace(true);
            }
            Err(failure) => {
                if last_failure.as_ref() != Some(&failure) {
                    tracing::warn!(error = %failure, "cannot apply the users file; retrying");
                }
                last_failure = Some(failure);
            }
        }
        // A change and a timeout both start the next pass.
        let _ = tokio::time::timeout(CHECK_INTERVAL, declared.changed()).await;
    }
}

impl<'a> Reconciler<'a> {
    fn new(access: &'a Access) -> Self {
        let identity = Identity {
            name: NAME.to_owned(),
            address: None,
            proved: None,
            session: None,
            kind: IdentityKind::UsersFile,
            expires: None,
        };
        Reconciler {
            access,
            caller: Caller::Known(Arc::new(identity)),
            started_at: SystemTime::now().into(),
            verified: HashMap::new(),
            blocked: HashMap::new(),
            inherited: HashMap::new(),
        }
    }

    /// Reconciles every account once. Stops at the first failure.
    async fn pass(&mut self, declaration: &Declaration) -> Result<(), Failure> {
        let accounts = &declaration.accounts;
        self.verified
            .retain(|login, _| super::contains(accounts, login));
        self.inherited
            .retain(|login, _| super::contains(accounts, login));

        // Administrators come first, so that a successor exists before another one is demoted.
        // `admin` comes last, because the nodes of a new cluster are ready once it exists.
        let mut ordered: Vec<&Declared> = accounts.iter().collect();
        ordered.sort_by_key(|account| (account.login == ADMIN, !account.is_active_admin()));

        let mut blocked = HashMap::new();
        for declared in ordered {
            let read_at = declaration.read_at[&declared.login];
            let Reconciled::Blocked(obstacle) = self.reconcile(declared, read_at).await? else {
                continue;
            };
            if self.blocked.get(&declared.login) != Some(&obstacle) {
                tracing::error!(
                    login = declared.login,
                    reason = %obstacle,
                    "cannot apply the users file to an account"
                );
            }
            blocked.insert(declared.login.clone(), obstacle);
        }
        self.blocked = blocked;
        Ok(())
    }

    async fn reconcile(
        &mut self,
        declared: &Declared,
        read_at: Timestamp,
    ) -> Result<Reconciled, Failure> {
        let store = self.access.log.store().clone();
        let directory = self.access.directory.clone();
        let login = declared.login.clone();

        // The state is read first. If the stream changes afterwards, the write conflicts.
        let (state, stored) = blocking(move || {
            let stream = account_stream(&login).expect("the login was validated");
            let state = store.head(&stream)?.state();
            Ok::<_, Failure>((state, directory.accounts.find(&store, &login)?))
        })
        .await?;
        self.inherited
            .entry(declared.login.clone())
            .or_insert(state);
        match stored {
            Some(stored) => self.update(declared, read_at, &stored).await,
            None if self.may_undo_deletion(declared, read_at, state) => {
                Ok(Reconciled::Blocked(Obstacle::FileMayBeOutdated))
            }
            None => self.create(declared, state).await,
        }
    }

    /// Returns the account to store for a declaration. `stored` is the current one, if there is one.
    async fn account_for(
        &mut self,
        declared: &Declared,
        stored: Option<&Account>,
    ) -> Result<Account, Failure> {
        let stored_hash = stored.map(|account| &account.hash);
        let mut account = declared.to_account(self.hash_for(declared, stored_hash).await?);

        // A key keeps the time at which it was first stored.
        let stored_keys = stored.map_or(&[][..], |account| &account.keys);
        for key in &mut account.keys {
            let same = stored_keys.iter().find(|other| other.digest == key.digest);
            key.created = same.map_or_else(unix_seconds, |same| same.created);
        }
        Ok(account)
    }

    /// True if the account was deleted before this leadership, possibly because it had left a file
    /// that has yet to reach this node.
    fn may_undo_deletion(&self, declared: &Declared, read_at: Timestamp, state: State) -> bool {
        let is_inherited = self.inherited.get(&declared.login) == Some(&state);
        let is_deleted = matches!(state, State::SoftDeleted(_));

        // A deletion has no reliable time, because the clock of the log may be held. Assume the
        // latest possible one.
        let now = SystemTime::now().into();
        let is_outdated = may_be_outdated(read_at, self.started_at, now);
        let had_predecessor = !super::is_sole_voter(&self.access.log);
        is_inherited && is_deleted && is_outdated && had_predecessor && !declared.disabled
    }

    /// Creates an account whose stream is in this state.
    async fn create(&mut self, declared: &Declared, state: State) -> Result<Reconciled, Failure> {
        let expected = match state {
            State::Empty | State::SoftDeleted(_) => Expected::NoStream,
            // The latest event of the stream is not a valid account.
            State::Live(revision) => Expected::Exactly(revision),
            State::Tombstoned => return Ok(Reconciled::Blocked(Obstacle::Tombstoned)),
        };
        let account = self.account_for(declared, None).await?;
        register::create_expecting(&self.access.log, &self.caller, expected, &account).await?;
        tracing::info!(
            login = declared.login,
            "created an account from the users file"
        );
        Ok(Reconciled::Matches)
    }

    async fn update(
        &mut self,
        declared: &Declared,
        read_at: Timestamp,
        stored: &StoredAccount,
    ) -> Result<Reconciled, Failure> {
        let account = self.account_for(declared, Some(&stored.account)).await?;
        if account == *stored.account {
            return Ok(Reconciled::Matches);
        }

        // The previous leader may have had a newer file, in which access was revoked.
        let is_inherited =
            self.inherited.get(&declared.login) == Some(&State::Live(stored.revision));
        let now = SystemTime::now().into();
        if is_inherited && !declared.disabled && may_be_outdated(read_at, stored.changed, now) {
            return Ok(Reconciled::Blocked(Obstacle::FileMayBeOutdated));
        }

        let loses_admin = stored.account.can_manage_accounts() && !declared.is_active_admin();
        if loses_admin && !register::has_other_admin(&self.access.log, &declared.login).await? {
            return Ok(Reconciled::Blocked(Obstacle::LastAdministrator));
        }

        let log = &self.access.log;
        register::replace(log, &self.caller, "users:update", stored, &account).await?;
        tracing::info!(
            login = declared.login,
            password_changed = account.hash != stored.account.hash,
            "changed an account to match the users file"
        );
        Ok(Reconciled::Matches)
    }

    /// Returns a hash of the declared password: `stored` if that is one, or else a new one. It is
    /// empty for a service account.
    async fn hash_for(
        &mut self,
        declared: &Declared,
        stored: Option<&Arc<str>>,
    ) -> Result<Arc<str>, Failure> {
        let Some(password) = &declared.password else {
            self.verified.remove(&declared.login);
            return Ok(Arc::from(""));
        };
        if let Some(verified) = self.verified.get(&declared.login)
            && verified.password == *password
            && (stored == Some(&verified.hash) || stored == verified.compared_with.as_ref())
        {
            return Ok(verified.hash.clone());
        }

        let access = self.access;
        let mut matching = None;
        if let Some(stored) = stored
            && access
                .verify_declared_password(password.clone(), stored.clone())
                .await?
        {
            matching = Some(stored.clone());
        }
        let hash = match matching {
            Some(hash) => hash,
            None => {
                access
                    .hash_password(&declared.login, password.clone())
                    .await?
            }
        };
        let verified = Verified {
            password: password.clone(),
            hash: hash.clone(),
            compared_with: stored.cloned(),
        };
        self.verified.insert(declared.login.clone(), verified);
        Ok(hash)
    }
}

/// True if the change of an account may come from a file that has yet to reach this node.
fn may_be_outdated(read_at: Timestamp, changed: Timestamp, now: Timestamp) -> bool {
    // A change in the future was dated by a wrong clock, and must not block the file until then.
    let is_recent = now < changed.plus_seconds(PROPAGATION_SECONDS)
        && changed < now.plus_seconds(PROPAGATION_SECONDS);
    read_at < changed && is_recent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_older_than_a_change_waits_for_a_limited_time() {
        let at = |seconds| Timestamp::from_ticks(0).plus_seconds(seconds);
        let changed = at(100);
        assert!(may_be_outdated(at(99), changed, at(101)));
        assert!(!may_be_outdated(at(101), changed, at(102)));
        assert!(!may_be_outdated(at(99), at(1_000_000), at(101)));
        assert!(!may_be_outdated(
            at(99),
            changed,
            at(100 + PROPAGATION_SECONDS)
        ));
    }
}

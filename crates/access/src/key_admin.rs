//! Creates service accounts, and changes the keys and the delegates of accounts.
//!
//! Only administrators create keys. If an account could create its own, then whoever had its password or
//! its console session for a minute could keep access after the password was reset. An account may list
//! and revoke its own keys. No caller with a key changes anything (`annals_log::Log::reject_key`).

use annals_core::Timestamp;
use annals_log::{Caller, Deadline, Failure, blocking};
use annals_store::Store;
use zeroize::Zeroizing;

use crate::api_key::{self, ApiKey};
use crate::providers::ATTEMPTS_MAX;
use crate::{Access, Account, StoredAccount, register};

/// The maximum lifetime of an API key that expires, in days.
/// Limit (credentials): INVALID_ARGUMENT.
const KEY_LIFETIME_DAYS_MAX: u64 = 3_650;

const DAY_SECONDS: u64 = 24 * 60 * 60;

impl Access {
    /// Creates an account without a password. Durable on return.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`] unless the caller is an administrator, [`Failure::KeyNotAllowed`],
    /// or as [`register::create`].
    pub async fn create_service_account(
        &self,
        caller: &Caller,
        login: String,
        full_name: String,
        groups: Vec<String>,
    ) -> Result<(), Failure> {
        const ACTION: &str = "users:create";
        self.log.permit_admin(caller, ACTION)?;
        self.log.reject_key(caller, ACTION, &login)?;
        register::create(&self.log, caller, &Account::new(login, full_name, groups)).await
    }

    /// Adds a key to an account. Returns its stored form, and the key itself. Durable on return.
    ///
    /// # Errors
    /// As [`Access::create_service_account`] and [`register::replace`], or [`Failure::UserNotFound`].
    pub async fn create_key(
        &self,
        caller: &Caller,
        login: &str,
        description: String,
        lifetime_seconds: Option<u64>,
    ) -> Result<(ApiKey, Zeroizing<String>), Failure> {
        const ACTION: &str = "keys:create";
        self.log.permit_admin(caller, ACTION)?;
        let allowed = 1..=KEY_LIFETIME_DAYS_MAX * DAY_SECONDS;
        if lifetime_seconds.is_some_and(|seconds| !allowed.contains(&seconds)) {
            let why =
                format!("the lifetime of a key must be 1 second to {KEY_LIFETIME_DAYS_MAX} days");
            return Err(Failure::invalid("lifetime_seconds", why));
        }

        let (key, secret) = issue(self.log.store(), description, lifetime_seconds);
        let add = |account: &mut Account| {
            account.keys.push(key.clone());
            Ok(())
        };
        self.change_account(caller, ACTION, login, add).await?;
        Ok((key, secret))
    }

    /// Removes a key. Durable on return: no append that starts later can use it, on any node.
    ///
    /// # Errors
    /// [`Failure::KeyNotFound`], or as [`Access::create_key`].
    pub async fn revoke_key(&self, caller: &Caller, login: &str, id: &str) -> Result<(), Failure> {
        const ACTION: &str = "keys:revoke";
        self.permit_self_or_admin(caller, login, ACTION)?;

        // Whoever has found a leaked key may pass all of it. The error must not repeat the secret.
        let id = api_key::id_of(id).unwrap_or(id);
        if !api_key::is_id(id) {
            let why = "the id of a key has 16 hexadecimal digits";
            return Err(Failure::invalid("id", why));
        }
        let remove = |account: &mut Account| {
            let index = account.keys.iter().position(|key| key.id == id);
            let index = index.ok_or_else(|| Failure::KeyNotFound(id.to_owned()))?;
            account.keys.remove(index);
            Ok(())
        };
        self.change_account(caller, ACTION, login, remove).await
    }

    /// Replaces the groups whose members may have projections run as an account. Durable on return.
    ///
    /// # Errors
    /// As [`Access::create_key`].
    pub async fn set_delegates(
        &self,
        caller: &Caller,
        login: &str,
        groups: Vec<String>,
    ) -> Result<(), Failure> {
        const ACTION: &str = "users:setDelegates";
        self.log.permit_admin(caller, ACTION)?;
        register::check_groups("delegates", &groups)?;
        let replace = |account: &mut Account| {
            account.delegates.clone_from(&groups);
            Ok(())
        };
        self.change_account(caller, ACTION, login, replace).await
    }

    /// Returns an account for a caller that wants to list its keys. It reflects all acknowledged changes,
    /// unless the cluster has no quorum.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`] or [`Failure::UserNotFound`].
    pub async fn account_with_keys(
        &self,
        caller: &Caller,
        login: &str,
    ) -> Result<StoredAccount, Failure> {
        self.permit_self_or_admin(caller, login, "keys:list")?;
        self.catch_up_with_sessions().await;
        self.load_account(login).await
    }

    fn permit_self_or_admin(
        &self,
        caller: &Caller,
        login: &str,
        action: &'static str,
    ) -> Result<(), Failure> {
        if caller.login() == Some(login) {
            self.log.permit_known(caller, action)
        } else {
            self.log.permit_admin(caller, action)
        }
    }

    /// Applies a change to the latest state of an account, and again if another change gets ahead of it.
    async fn change_account(
        &self,
        caller: &Caller,
        action: &'static str,
        login: &str,
        change: impl Fn(&mut Account) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.log.reject_key(caller, action, login)?;
        for _ in 0..ATTEMPTS_MAX {
            // The change must be based on every acknowledged one.
            let deadline = self.log.patience(Deadline::NONE).outcome;
            self.log.read_barrier(deadline).await?;
            let stored = self.load_account(login).await?;
            let mut account = (*stored.account).clone();
            change(&mut account)?;
            if account == *stored.account {
                return Ok(());
            }
            match register::replace(&self.log, caller, action, &stored, &account).await {
                Err(Failure::UserConflict(_)) => {}
                result => return result,
            }
        }
        Err(Failure::UserConflict(login.to_owned()))
    }

    async fn load_account(&self, login: &str) -> Result<StoredAccount, Failure> {
        let store = self.log.store().clone();
        let login = login.to_owned();
        blocking(move || register::find(&store, &login)).await
    }
}

/// Generates a key. Returns its stored form, and the key itself.
fn issue(
    store: &Store,
    description: String,
    lifetime_seconds: Option<u64>,
) -> (ApiKey, Zeroizing<String>) {
    let secret = api_key::generate();
    // A jump of the clock must not extend the life of the key.
    let now = store.wall_time().ticks() / Timestamp::TICKS_PER_SECOND;
    let key = ApiKey {
        description,
        created: now,
        expires: lifetime_seconds.map(|seconds| now + seconds),
        ..ApiKey::of(&secret).expect("a generated key is well-formed")
    };
    (key, secret)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use annals_store::{ClockSource, Options};

    use super::*;

    #[test]
    fn a_jump_of_the_clock_does_not_extend_the_life_of_a_key() {
        static DAYS: AtomicU64 = AtomicU64::new(1);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let store = Store::open(directory.path(), Options::default()).expect("a new store");
        store.set_clock(ClockSource {
            machine: || {
                Timestamp::default().plus_seconds(DAYS.load(Ordering::Relaxed) * DAY_SECONDS)
            },
            ..ClockSource::default()
        });

        DAYS.store(365, Ordering::Relaxed);
        let (key, _) = issue(&store, String::new(), Some(DAY_SECONDS));
        assert_eq!(key.expires.map(|seconds| seconds / DAY_SECONDS), Some(2));
    }
}

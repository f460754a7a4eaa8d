//! Authentication of callers, and the accounts from which their permissions follow.
//!
//! The credentials of a request (`credentials`) identify a [`annals_log::Caller`]. Its permissions
//! follow from the current state of the log: the account (`account`), the ACL of a stream, and the
//! defaults in `$settings` (`annals_core::access`). Reads are authorized by [`Log::permit`] on the
//! node that serves them. Appends are authorized when they are applied, so replication lag on this
//! node does not matter.
//!
//! # Invariants
//! - Without `insecure`, every caller is identified and has only the permissions of its account.
//!   With `insecure`, credentials are ignored and every caller is `Caller::open()`, an administrator
//!   without a name.
//! - Credentials are valid at one point in time. Long-lived requests, such as subscriptions, check
//!   them again, and lose their permissions when the account is disabled or its password changes.
//! - A caller that presents the node's local token over loopback may operate this node
//!   ([`local_token`]).
//! - A caller that acts as a node, with a node's certificate, is the administrator [`NODE_LOGIN`].
//! - Denials and administrative actions are recorded in the stream `$audit`
//!   ([`annals_log::audit`]), without payloads or secrets.
//! - This crate knows no protocol. The server finds the credentials in a request and passes them to [`Access`].
#![forbid(unsafe_code)]

mod account;
pub mod api_key;
mod authentication;
mod credentials;
mod directory;
pub mod external;
mod external_sessions;
pub mod first_admin;
mod key_admin;
pub mod ldap;
pub mod local_token;
pub mod operations;
mod password_file;
mod passwords;
mod possible_identities;
mod probe;
mod proofs;
pub mod providers;
pub mod register;
mod session_ticket;
pub mod session_token;
mod sessions;
pub mod single_sign_on;
mod throttle;
pub mod tokens;
pub mod users_file;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annals_identity::Secrets;
use annals_log::{Caller, Failure, Log};
use annals_quota::Key;
use zeroize::Zeroizing;

pub use annals_identity as identity;

pub use self::account::{Account, StoredAccount};
pub use self::authentication::NODE_LOGIN;
use self::credentials::Credentials;
pub use self::directory::Directory;
use self::ldap::LdapLogins;
use self::local_token::LocalToken;
use self::passwords::Passwords;
pub use self::possible_identities::possible_identities;
use self::tokens::Tokens;
use self::users_file::UsersFile;

/// The authentication state of a node. It lives as long as the process.
pub struct Access {
    log: Arc<Log>,
    directory: Arc<Directory>,
    passwords: Arc<Passwords>,
    ldap: Arc<LdapLogins>,
    local_token: LocalToken,
    awaits_admin: AtomicBool,
    secrets: Secrets,
    session_starts: sessions::SessionStarts,
    tokens: Tokens,
}

impl Access {
    /// Creates the handle. `directory` is the one with which `log` was created, and `data` is the
    /// data directory.
    pub fn new(
        log: Arc<Log>,
        directory: Arc<Directory>,
        local_token: LocalToken,
        secrets: Secrets,
        data: &Path,
    ) -> Self {
        Access {
            awaits_admin: AtomicBool::new(log.requires_authentication()),
            log,
            directory,
            passwords: Passwords::new(),
            ldap: Arc::default(),
            local_token,
            secrets,
            session_starts: sessions::SessionStarts::new(),
            tokens: Tokens::new(data),
        }
    }

    /// Returns the directory of the files that identity providers name.
    pub fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Returns true if no user can log in yet, because this node has not seen the initial
    /// administrator.
    pub fn awaits_admin(&self) -> bool {
        self.awaits_admin.load(Ordering::Relaxed)
    }

    /// Returns true while this node rejects declared accounts, because it is the only voter and has
    /// not applied its users file yet.
    pub fn awaits_users_file(&self) -> bool {
        self.users_file()
            .is_some_and(|file| file.is_pending(&self.log))
    }

    /// Returns the file that declares accounts, if this node has one.
    pub fn users_file(&self) -> Option<&UsersFile> {
        self.directory.users_file.as_ref()
    }

    /// Returns the token with which this node is operated from its own machine.
    pub fn local_token(&self) -> &LocalToken {
        &self.local_token
    }

    /// Hashes a new password for [`Account::hash`], within the share that the account `requested_by`
    /// has of the concurrency limit of logins.
    ///
    /// # Errors
    /// [`Failure::Invalid`]: the password is not acceptable. [`Failure::Overloaded`]: too many are waiting.
    pub async fn hash_password(
        &self,
        requested_by: &str,
        password: Zeroizing<String>,
    ) -> Result<Arc<str>, Failure> {
        let key = Key::account(requested_by);
        let hashing = self.passwords.run(&key, move || passwords::hash(&password));
        Ok(Arc::from(hashing.await??))
    }

    /// Returns true if a caller has given the password of an account. Guesses are throttled like logins,
    /// because a caller with a stolen session or certificate does not know the password yet.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: too many are waiting.
    pub async fn confirm_password(
        &self,
        caller: &Caller,
        account: &Account,
        password: Zeroizing<String>,
    ) -> Result<bool, Failure> {
        let login = account.login_name.clone();
        // No header has a line break, so the cached result cannot authenticate a request.
        let text = Zeroizing::new(format!("{login}\n{}", password.as_str()));
        let secret = self.passwords.proofs.secret(text.as_bytes());

        let given = Credentials { login, password };
        let hash = Some(account.hash.clone());
        let client_ip = caller.address().map(|address| address.ip());
        match self.passwords.check(secret, &given, hash, client_ip).await {
            Ok(_) => Ok(true),
            Err(Failure::Unauthenticated) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Returns true if a password from the users file matches a hash.
    async fn verify_declared_password(
        &self,
        password: Zeroizing<String>,
        hash: Arc<str>,
    ) -> Result<bool, Failure> {
        let verify = move || passwords::verify(&password, &hash);
        self.passwords.run(&Key::Exempt, verify).await
    }
}

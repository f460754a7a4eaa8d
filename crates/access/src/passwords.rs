//! Password checks (argon2id) that resist guessing and flooding without delaying other users.
//!
//! - A check deliberately takes tens of milliseconds and 19 MiB (OWASP's first choice of
//!   parameters), so the numbers of running and queued checks are limited.
//! - Credentials are checked once, however many requests carry them. All those requests wait for
//!   the same check ([`Passwords::check`]), and its result is cached ([`Proofs`]).
//! - One address can never occupy all slots for running or queued checks. So valid logins succeed
//!   while an attacker floods the node with wrong passwords.
//! - Repeated guesses for one account from one address are throttled with exponential backoff,
//!   without any hashing. Repeating the same wrong password counts as one guess, so a program that
//!   still uses an old password does not lock the account.
//! - An address that is guessing does not benefit from the results that others have cached.
//! - A check for an account that does not exist takes as long as a wrong password.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::LazyLock;

use annals_log::Failure;
use annals_quota::table::{PASSWORD_CHECKS, PENDING_PASSWORDS};
use annals_quota::{Key, Pool};
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{Algorithm, Argon2, Params, Version};
use futures::FutureExt as _;
use futures::future::{self, BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::credentials::{Credentials, PASSWORD_BYTES_MAX};
use crate::proofs::{Proofs, Secret};
use crate::throttle::{LoginSource, Throttle, address_key};

/// Memory in KiB, passes, lanes.
const COST: (u32, u32, u32) = (19 * 1024, 2, 1);

pub(crate) struct Passwords {
    /// The results of earlier checks.
    pub(crate) proofs: Proofs,
    running: Pool,
    pending: Pool,
    in_progress: Mutex<HashMap<CheckKey, WeakShared<CheckFuture>>>,
    throttle: Throttle,
}

/// Identifies a check: the credentials, and the hash that they are checked against. The hash is
/// `None` if there is no account.
type CheckKey = (Secret, Option<Arc<str>>);

type CheckFuture = BoxFuture<'static, Result<bool, Failure>>;

impl Passwords {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Passwords {
            proofs: Proofs::new(),
            running: Pool::new(&PASSWORD_CHECKS),
            pending: Pool::new(&PENDING_PASSWORDS),
            in_progress: Mutex::default(),
            throttle: Throttle::default(),
        })
    }

    /// Runs work that costs about one password hash, within the share of `key`.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: the queue is full.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        key: &Key,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let _pending = self
            .pending
            .try_take(key, 1)
            .map_err(|_| Failure::Overloaded)?;
        let permit = self.running.take(key, 1).await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| Failure::ShuttingDown)
    }

    /// Returns the account's password hash if the given password matches it. `hash` is `None` if
    /// there is no enabled account. `secret` identifies the given credentials.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`], or [`Failure::Overloaded`]: too many are being checked.
    pub(crate) async fn check(
        self: &Arc<Self>,
        secret: Secret,
        given: &Credentials,
        hash: Option<Arc<str>>,
        from: Option<IpAddr>,
    ) -> Result<Arc<str>, Failure> {
        let source = (given.login.clone(), from);
        loop {
            let (checking, is_own) = self.checking((secret, hash.clone()), given, &source);
            match checking.await {
                Ok(true) => {
                    self.proofs.record_use(secret, from);
                    return hash.ok_or(Failure::Unauthenticated);
                }
                Ok(false) => return Err(Failure::Unauthenticated),
                Err(failure) if is_own => return Err(failure),
                // Another request started the check, and it was rejected for reasons that apply
                // only to that request. Try again.
                Err(_) => {}
            }
        }
    }

    /// Returns the check for a key: a cached result, a check in progress, or a new one. The flag is
    /// false if another request started it.
    fn checking(
        self: &Arc<Self>,
        key: CheckKey,
        given: &Credentials,
        source: &LoginSource,
    ) -> (Shared<CheckFuture>, bool) {
        let ready = |result| (future::ready(result).boxed().shared(), true);
        let mut in_progress = self.in_progress.lock();
        // A result is cached before its check is unregistered, so a request always finds one of the
        // two.
        match self.proofs.cached_result(&key.0, key.1.as_ref()) {
            Some(false) => return ready(Ok(false)),
            Some(true) if self.may_use_cached_match(&key.0, source) => return ready(Ok(true)),
            Some(true) | None => {}
        }
        if self.throttle.is_throttled(source) {
            return ready(Err(Failure::Unauthenticated));
        }
        if let Some(checking) = in_progress.get(&key).and_then(WeakShared::upgrade) {
            return (checking, false);
        }
        // Remove the checks that all of their requests have abandoned.
        in_progress.retain(|_, checking| checking.upgrade().is_some());
        let passwords = self.clone();
        let own_key = key.clone();
        let source = source.clone();
        let password = given.password.clone();
        let checking = async move {
            let result = passwords
                .queue_and_check(own_key.clone(), password, source)
                .await;
            passwords.in_progress.lock().remove(&own_key);
            result
        };
        let checking = checking.boxed().shared();
        in_progress.extend(checking.downgrade().map(|weak| (key, weak)));
        (checking, true)
    }

    /// Returns false if the credentials could be a guess that only the cache would confirm.
    ///
    /// Wrong guesses are rejected at once while their source is throttled or a queue is full.
    /// If the right one were accepted then, an account in use could be guessed at any rate.
    fn may_use_cached_match(&self, secret: &Secret, source: &LoginSource) -> bool {
        let (_, address) = source;
        if self.proofs.find_from(secret, *address).is_some() {
            return true;
        }
        let has_pending_checks = self.pending.is_used_by(&address_key(*address));
        let is_queue_full = self.pending.usage().used >= self.pending.size().node;
        !has_pending_checks && !is_queue_full && !self.throttle.is_throttled(source)
    }

    /// Waits for a slot, verifies the password, and caches the result.
    ///
    /// # Errors
    /// Nothing was checked: [`Failure::Overloaded`], or [`Failure::Unauthenticated`] if the login
    /// was throttled while it waited.
    async fn queue_and_check(
        self: &Arc<Self>,
        key: CheckKey,
        password: Zeroizing<String>,
        source: LoginSource,
    ) -> Result<bool, Failure> {
        let passwords = self.clone();
        // Once started, a check runs to completion and its result is cached, even if no request
        // waits for it. So a client whose timeout is shorter than a check succeeds when it retries.
        self.run(&address_key(source.1), move || {
            if passwords.throttle.is_throttled(&source) {
                return Err(Failure::Unauthenticated);
            }
            let (secret, hash) = key;
            // Without an account, verify against a dummy hash, so that the timing is the same.
            let matches = verify(&password, hash.as_ref().unwrap_or(&*DUMMY_HASH));
            match hash {
                Some(hash) if matches => {
                    passwords.throttle.reset(&source);
                    passwords.proofs.record_use(secret, source.1);
                    passwords.proofs.cache_match(secret, &source.0, hash);
                    Ok(true)
                }
                hash => {
                    passwords.throttle.count_failure(source);
                    passwords.proofs.cache_mismatch(secret, hash);
                    Ok(false)
                }
            }
        })
        .await?
    }
}

/// The hash that is checked if there is no account.
static DUMMY_HASH: LazyLock<Arc<str>> =
    LazyLock::new(|| Arc::from(hash("nobody's").unwrap_or_default()));

fn argon2() -> Argon2<'static> {
    let (memory, passes, lanes) = COST;
    let params = Params::new(memory, passes, lanes, None).expect("parameters within their bounds");
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
}

/// Returns the hash of a password with a new salt, in the PHC format. Blocking, and uses 19 MiB.
///
/// # Errors
/// [`Failure::Invalid`]: the password is empty, too long, or has the form of an API key.
pub(crate) fn hash(password: &str) -> Result<String, Failure> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Failure::invalid(
            "password",
            format!("a password must be 1 to {PASSWORD_BYTES_MAX} bytes long"),
        ));
    }
    if crate::api_key::is_key(password) {
        let why = "a password must not have the form of an API key";
        return Err(Failure::invalid("password", why));
    }
    let mut salt = [0; 16];
    super::proofs::random(&mut salt);
    let hash = argon2().hash_password_with_salt(password.as_bytes(), &salt);
    hash.map(|hash| hash.to_string())
        .map_err(|error| Failure::broken("hashing a password", &HashError(error.to_string())))
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct HashError(String);

/// Returns true if a password matches this hash. Blocking.
pub(crate) fn verify(password: &str, hash: &str) -> bool {
    // The hash contains its own parameters, so that `COST` can change.
    PasswordHash::new(hash)
        .is_ok_and(|hash| argon2().verify_password(password.as_bytes(), &hash).is_ok())
}

#[cfg(test)]
mod tests {
    use zeroize::Zeroizing;

    use super::*;
    use crate::throttle::FREE_FAILURES;

    fn given(password: &str) -> Credentials {
        Credentials {
            login: "ann".to_owned(),
            password: Zeroizing::new(password.to_owned()),
        }
    }

    #[test]
    fn a_hash_is_salted_argon2id_and_matches_only_its_password() {
        let one = hash("secret").expect("hashes");
        let other = hash("secret").expect("hashes");
        assert!(one.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
        assert_ne!(one, other, "each has a salt of its own");
        assert!(verify("secret", &one) && verify("secret", &other));
        assert!(!verify("Secret", &one) && !verify("", &one) && !verify("secret", "no hash"));
        assert!(hash("").is_err() && hash(&"x".repeat(PASSWORD_BYTES_MAX + 1)).is_err());
    }

    /// Checks credentials as a request would.
    async fn check(
        passwords: &Arc<Passwords>,
        given: Credentials,
        hash: Option<&Arc<str>>,
        from: Option<IpAddr>,
    ) -> Result<Arc<str>, Failure> {
        let secret = passwords
            .proofs
            .secret(format!("{}:{}", given.login, *given.password).as_bytes());
        passwords.check(secret, &given, hash.cloned(), from).await
    }

    #[tokio::test]
    async fn repeated_guesses_are_rejected_without_a_check() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        for guess in 0..=FREE_FAILURES {
            let wrong = given(&format!("wrong {guess}"));
            assert_eq!(
                check(&passwords, wrong, Some(&hash), None).await,
                Err(Failure::Unauthenticated)
            );
        }
        assert_eq!(
            check(&passwords, given("secret"), Some(&hash), None).await,
            Err(Failure::Unauthenticated)
        );
        let elsewhere = Some(IpAddr::from([192, 0, 2, 1]));
        assert_eq!(
            check(&passwords, given("secret"), Some(&hash), elsewhere).await,
            Ok(hash)
        );
    }

    #[tokio::test]
    async fn the_cache_does_not_confirm_the_guess_of_a_throttled_address() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        let owner = Some(IpAddr::from([192, 0, 2, 1]));
        let attacker = Some(IpAddr::from([192, 0, 2, 2]));
        let login_from = async |from| check(&passwords, given("secret"), Some(&hash), from).await;
        assert_eq!(login_from(owner).await, Ok(hash.clone()));

        for _ in 0..10 * FREE_FAILURES {
            passwords.throttle.count_failure(("ann".to_owned(), owner));
            passwords
                .throttle
                .count_failure(("ann".to_owned(), attacker));
        }
        assert_eq!(login_from(attacker).await, Err(Failure::Unauthenticated));
        // Guesses from its own address do not lock out a client that is in use.
        assert_eq!(login_from(owner).await, Ok(hash.clone()));
    }

    #[tokio::test]
    async fn the_cache_does_not_confirm_a_guess_while_others_are_queued() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        let attacker = Some(IpAddr::from([192, 0, 2, 2]));
        let login_from = |from| check(&passwords, given("secret"), Some(&hash), from);
        assert_eq!(login_from(None).await, Ok(hash.clone()));

        // No check can run now.
        let _slots = passwords.running.take(&Key::Exempt, usize::MAX).await;
        let mut wrong = Box::pin(check(&passwords, given("wrong"), Some(&hash), attacker));
        assert!((&mut wrong).now_or_never().is_none());
        assert_eq!(login_from(attacker).now_or_never(), None);

        let bystander = Some(IpAddr::from([192, 0, 2, 3]));
        assert_eq!(login_from(bystander).now_or_never(), Some(Ok(hash.clone())));
    }

    #[tokio::test]
    async fn the_cache_does_not_confirm_a_guess_while_the_queue_of_the_node_is_full() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        let login_from = |from| check(&passwords, given("secret"), Some(&hash), from);
        assert_eq!(login_from(None).await, Ok(hash.clone()));

        let _queue = passwords.pending.take(&Key::Exempt, usize::MAX).await;
        let attacker = Some(IpAddr::from([192, 0, 2, 2]));
        assert_eq!(login_from(attacker).await, Err(Failure::Overloaded));
        assert_eq!(login_from(None).await, Ok(hash.clone()));
    }

    #[tokio::test]
    async fn a_wrong_password_that_is_repeated_is_one_guess() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        for _ in 0..10 * FREE_FAILURES {
            assert_eq!(
                check(&passwords, given("old"), Some(&hash), None).await,
                Err(Failure::Unauthenticated)
            );
        }
        assert_eq!(
            check(&passwords, given("secret"), Some(&hash), None).await,
            Ok(hash)
        );
    }

    #[tokio::test]
    async fn without_an_account_no_password_is_right() {
        assert_eq!(
            check(&Passwords::new(), given("nobody's"), None, None).await,
            Err(Failure::Unauthenticated)
        );
    }

    #[tokio::test]
    async fn any_number_of_calls_wait_for_one_check_of_their_password() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        // If each request needed its own slot, there would be too few.
        let calls = (0..2 * passwords.pending.size().node).map(|call| {
            let from = Some(IpAddr::from([192, 0, 2, (call % 2) as u8]));
            check(&passwords, given("secret"), Some(&hash), from)
        });
        let results = futures::future::join_all(calls).await;
        assert!(results.iter().all(|result| result.as_ref() == Ok(&hash)));
        assert!(passwords.in_progress.lock().is_empty());
    }

    #[tokio::test]
    async fn a_check_outlives_the_request_that_started_it() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        let mut first = Box::pin(check(&passwords, given("secret"), Some(&hash), None));
        assert!((&mut first).now_or_never().is_none());
        let mut second = Box::pin(check(&passwords, given("secret"), Some(&hash), None));
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert_eq!(second.await, Ok(hash));
    }

    #[tokio::test]
    async fn the_result_of_an_abandoned_check_is_cached() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        for (password, is_right) in [("secret", true), ("wrong", false)] {
            let impatient = check(&passwords, given(password), Some(&hash), None).now_or_never();
            assert!(impatient.is_none(), "it takes a while");
            let slots = passwords.running.take(&Key::Exempt, usize::MAX).await;
            // No check can run now.
            let again = check(&passwords, given(password), Some(&hash), None).now_or_never();
            assert_eq!(again.map(|result| result.is_ok()), Some(is_right));
            drop(slots);
        }
    }

    #[tokio::test]
    async fn a_flood_of_wrong_passwords_does_not_block_other_addresses() {
        let passwords = Passwords::new();
        let hash: Arc<str> = hash("secret").expect("hashes").into();
        let flood = (0..2 * passwords.pending.size().node).map(|number| {
            let given = Credentials {
                login: format!("user {number}"),
                password: Zeroizing::new("wrong".to_owned()),
            };
            check(
                &passwords,
                given,
                Some(&hash),
                Some(IpAddr::from([192, 0, 2, 1])),
            )
        });
        let mut flood = futures::future::join_all(flood);
        assert!((&mut flood).now_or_never().is_none());
        assert_eq!(
            check(&passwords, given("secret"), Some(&hash), None).await,
            Ok(hash.clone())
        );
    }
}

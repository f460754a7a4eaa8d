//! A cache of password checks, so that a request does not have to pay the tens of milliseconds that
//! a check takes.
//!
//! - Credentials are stored only as a keyed hash, with a key that is private to this process
//!   ([`Secret`]).
//! - Each entry holds the password hash that was checked, and stops applying when the account's
//!   password changes.
//! - Repeating a check would give the same result. So entries do not expire while they are in use,
//!   and an active client is never delayed by another check.
//! - Wrong credentials are cached too: repeating them is not another guess, and costs no second
//!   check.
//! - The addresses that have used valid credentials are recorded. Any other address could use the
//!   cache to test guesses without a check, so [`Proofs::find_from`] ignores it for them.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::time::Instant;

/// The time that an entry is kept after its last use.
const IDLE_TTL: Duration = Duration::from_secs(60 * 60);

/// The maximum number of entries in each of the caches.
const ENTRIES_MAX: usize = 10_000;

/// The keyed hash of a request's credentials.
pub(crate) type Secret = [u8; 32];

pub(crate) struct Proofs {
    key: hmac::Key,
    valid: LruCache<Secret, Proof>,
    /// Valid credentials, and an address that has authenticated with them.
    users: LruCache<(Secret, Option<IpAddr>), ()>,
    /// Maps to the password hash that the credentials do not match, or `None` if there was no
    /// account.
    invalid: LruCache<Secret, Option<Arc<str>>>,
}

/// The login name of valid credentials, and the password hash that they match.
pub(crate) type Proof = (String, Arc<str>);

/// Fills a buffer with random bytes.
///
/// # Panics
/// The system's random number generator fails. No secret could be generated then.
pub(crate) fn random(bytes: &mut [u8]) {
    SystemRandom::new()
        .fill(bytes)
        .expect("the system has randomness");
}

impl Proofs {
    pub(crate) fn new() -> Self {
        let mut key = [0; 32];
        random(&mut key);
        Proofs {
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            valid: LruCache::default(),
            users: LruCache::default(),
            invalid: LruCache::default(),
        }
    }

    /// Returns the keyed hash of the credentials in this header.
    pub(crate) fn secret(&self, header: &[u8]) -> Secret {
        let tag = hmac::sign(&self.key, header);
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Returns the login name and password hash of credentials that were found valid.
    pub(crate) fn find(&self, secret: &Secret) -> Option<Proof> {
        self.valid.get(secret)
    }

    /// Like [`Proofs::find`], but only if this address has authenticated with the credentials.
    pub(crate) fn find_from(&self, secret: &Secret, from: Option<IpAddr>) -> Option<Proof> {
        self.users.get(&(*secret, from))?;
        self.find(secret)
    }

    /// Records that an address has authenticated with these credentials.
    pub(crate) fn record_use(&self, secret: Secret, from: Option<IpAddr>) {
        self.users.insert((secret, from), ());
    }

    /// Returns whether the credentials match a password hash, or `None` if that is not cached.
    /// `hash` is `None` if there is no account.
    pub(crate) fn cached_result(&self, secret: &Secret, hash: Option<&Arc<str>>) -> Option<bool> {
        if let Some((_, matched)) = self.valid.get(secret)
            && hash == Some(&matched)
        {
            return Some(true);
        }
        if let Some(mismatched) = self.invalid.get(secret)
            && mismatched.as_ref() == hash
        {
            return Some(false);
        }
        None
    }

    /// Records that credentials match this hash.
    pub(crate) fn cache_match(&self, secret: Secret, login: &str, hash: Arc<str>) {
        self.valid.insert(secret, (login.to_owned(), hash));
    }

    /// Records that credentials do not match this hash.
    pub(crate) fn cache_mismatch(&self, secret: Secret, hash: Option<Arc<str>>) {
        self.invalid.insert(secret, hash);
    }
}

/// A cache that evicts the least recently used entry when it is full. Idle entries expire.
pub(crate) struct LruCache<K, V>(Mutex<HashMap<K, (V, Instant)>>);

impl<K, V> Default for LruCache<K, V> {
    fn default() -> Self {
        LruCache(Mutex::default())
    }
}

impl<K: Copy + Eq + Hash, V: Clone> LruCache<K, V> {
    /// Returns a value and extends its lifetime.
    pub(crate) fn get(&self, key: &K) -> Option<V> {
        let now = Instant::now();
        let mut entries = self.0.lock();
        let (value, expires) = entries.get_mut(key).filter(|(_, expires)| now < *expires)?;
        *expires = now + IDLE_TTL;
        Some(value.clone())
    }

    pub(crate) fn insert(&self, key: K, value: V) {
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&key) {
            // This search happens only for the first request with new credentials or from a new address.
            let least_recently_used = entries
                .iter()
                .min_by_key(|(_, (_, expires))| *expires)
                .map(|(key, _)| *key);
            if let Some(evicted) = least_recently_used {
                entries.remove(&evicted);
            }
        }
        entries.insert(key, (value, Instant::now() + IDLE_TTL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_result_applies_only_to_the_same_header() {
        let proofs = Proofs::new();
        let one = proofs.secret(b"Basic one");
        let two = proofs.secret(b"Basic two");
        proofs.cache_match(one, "ann", "hash".into());
        assert_eq!(proofs.find(&one), Some(("ann".to_owned(), "hash".into())));
        assert_eq!(proofs.find(&two), None);
        assert_ne!(
            Proofs::new().secret(b"Basic one"),
            one,
            "each process has a key of its own"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_cached_result_lasts_while_it_is_used() {
        let proofs = Proofs::new();
        let secret = proofs.secret(b"Basic one");
        proofs.cache_match(secret, "ann", "hash".into());
        for _ in 0..100 {
            tokio::time::advance(IDLE_TTL / 2).await;
            assert!(proofs.find(&secret).is_some());
        }
        tokio::time::advance(IDLE_TTL).await;
        assert_eq!(proofs.find(&secret), None);
    }

    #[test]
    fn a_mismatch_applies_only_to_the_hash_that_was_checked() {
        let proofs = Proofs::new();
        let secret = proofs.secret(b"Basic one");
        let (old, new): (Arc<str>, Arc<str>) = ("old".into(), "new".into());
        proofs.cache_mismatch(secret, Some(old.clone()));
        assert_eq!(proofs.cached_result(&secret, Some(&old)), Some(false));
        assert_eq!(proofs.cached_result(&secret, Some(&new)), None);
        assert_eq!(proofs.cached_result(&secret, None), None);
        proofs.cache_match(secret, "ann", new.clone());
        assert_eq!(proofs.cached_result(&secret, Some(&new)), Some(true));
        assert_eq!(proofs.cached_result(&secret, Some(&old)), Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn the_least_recently_used_entry_is_evicted() {
        let cache = LruCache::default();
        let secret = |number: usize| {
            let mut secret = [0; 32];
            secret[..8].copy_from_slice(&number.to_be_bytes());
            secret
        };
        for number in 0..ENTRIES_MAX {
            cache.insert(secret(number), number);
        }
        tokio::time::advance(Duration::from_secs(1)).await;
        for number in (0..ENTRIES_MAX).filter(|number| *number != 7) {
            assert_eq!(cache.get(&secret(number)), Some(number));
        }
        cache.insert(secret(ENTRIES_MAX), ENTRIES_MAX);
        assert_eq!(cache.get(&secret(7)), None);
        assert_eq!(cache.get(&secret(0)), Some(0));
        assert_eq!(cache.0.lock().len(), ENTRIES_MAX);
    }
}

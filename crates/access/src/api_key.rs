//! API keys: their form, and how they authenticate a caller.
//!
//! A key is `annals_<id>_<secret>`, with 64 and 256 random bits in hexadecimal. A client sends it as the
//! password of its account. The account stores the id and the SHA-256 of the whole key.
//!
//! # Invariants
//! - A key cannot be guessed, so it needs neither a slow hash nor throttling. It never waits in the
//!   queue of password checks, and a flood of wrong passwords does not delay it.
//! - No password has the form of a key. So the form alone decides how credentials are checked.
//! - Every use of the caller looks the key up again ([`ApiKey::check`]). The principal's proof is the
//!   account's revision, so `apply` rejects an append that follows the removal of its key.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use annals_log::{Caller, Failure, Identity, IdentityKind, KeyDigest};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::credentials::Credentials;
use crate::session_token::unix_seconds;
use crate::{Access, Account, proofs};

/// The maximum number of API keys of one account, including expired ones.
/// Limit (credentials): INVALID_ARGUMENT.
pub const KEYS_MAX: usize = 16;

/// The maximum length of the description of an API key, in bytes.
/// Limit (credentials): INVALID_ARGUMENT.
pub const DESCRIPTION_BYTES_MAX: usize = 256;

/// The beginning of every key.
pub(crate) const PREFIX: &str = "annals_";
const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;
const KEY_CHARS: usize = PREFIX.len() + 2 * ID_BYTES + 1 + 2 * SECRET_BYTES;

/// A key, as its account stores it. It does not contain the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiKey {
    /// The public part of the key, which is unique within the account.
    pub id: String,
    #[serde(rename = "sha256", with = "digest_as_hex")]
    pub(crate) digest: KeyDigest,
    /// The purpose of the key, for display only.
    pub description: String,
    /// When it was added, in seconds since 1970.
    pub created: u64,
    /// The first second at which it is rejected, since 1970. `None` if it does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
}

/// The reason why a key does not authenticate its caller. Only the audit trail shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the API key is wrong or was revoked, or there is no such enabled account")]
    Unknown,
    #[error("the API key has expired")]
    Expired,
}

/// Returns a new key. It is valid nowhere until it is added to an account.
pub fn generate() -> Zeroizing<String> {
    let mut random = Zeroizing::new([0; ID_BYTES + SECRET_BYTES]);
    proofs::random(&mut *random);
    let (id, secret) = random.split_at(ID_BYTES);

    // With this capacity the buffer is never moved, which would leave a copy behind.
    let mut key = Zeroizing::new(String::with_capacity(KEY_CHARS));
    key.push_str(PREFIX);
    push_hex(&mut key, id);
    key.push('_');
    push_hex(&mut key, secret);
    assert_eq!(key.len(), KEY_CHARS);
    key
}

/// Returns the id of a key, or `None` if the string does not have the form of a key.
pub(crate) fn id_of(key: &str) -> Option<&str> {
    let (id, secret) = key.strip_prefix(PREFIX)?.split_once('_')?;
    if is_hex(id, ID_BYTES) && is_hex(secret, SECRET_BYTES) {
        Some(id)
    } else {
        None
    }
}

/// Returns true if a string has the form of the id of a key.
pub(crate) fn is_id(text: &str) -> bool {
    is_hex(text, ID_BYTES)
}

/// Returns true if a string contains the beginning of a key, up to its secret.
pub(crate) fn contains_key(text: &str) -> bool {
    text.match_indices(PREFIX).any(|(start, _)| {
        let rest = &text[start + PREFIX.len()..];
        rest.split_once('_').is_some_and(|(id, _)| is_id(id))
    })
}

/// Returns true if a password has the form of a key.
pub(crate) fn is_key(password: &str) -> bool {
    id_of(password).is_some()
}

impl ApiKey {
    /// Returns the stored form of a key, without a description and without times. `None` if the string
    /// does not have the form of a key.
    pub(crate) fn of(key: &str) -> Option<ApiKey> {
        Some(ApiKey {
            id: id_of(key)?.to_owned(),
            digest: digest_of(key),
            description: String::new(),
            created: 0,
            expires: None,
        })
    }

    /// Returns the key with this digest, if it authenticates the account now.
    pub(crate) fn check<'a>(
        account: &'a Account,
        digest: &KeyDigest,
    ) -> Result<&'a ApiKey, Rejection> {
        if account.disabled {
            return Err(Rejection::Unknown);
        }
        let key = account
            .keys
            .iter()
            .find(|key| is_equal_in_constant_time(&key.digest, digest))
            .ok_or(Rejection::Unknown)?;
        if key.expires.is_some_and(|expires| unix_seconds() >= expires) {
            return Err(Rejection::Expired);
        }
        Ok(key)
    }
}

impl Access {
    /// Authenticates a caller whose password has the form of a key.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`], which is audited, or [`Failure::NotReady`].
    pub(crate) async fn prove_key(
        &self,
        given: Credentials,
        address: Option<SocketAddr>,
    ) -> Result<Caller, Failure> {
        self.directory.check_applied(&self.log, &given.login)?;
        let digest = digest_of(&given.password);
        let mut found = self.find_key(&given.login, &digest)?;

        // The key may have been created through another node just now.
        if found == KeyState::Rejected(Rejection::Unknown) {
            if self.awaits_admin() {
                return Err(Failure::NotReady);
            }
            Box::pin(self.catch_up_with_sessions()).await;
            found = self.find_key(&given.login, &digest)?;
        }

        let caller_until = |expires| {
            Caller::Known(Arc::new(Identity {
                name: given.login,
                address,
                proved: None,
                session: None,
                kind: IdentityKind::ApiKey(digest),
                expires,
            }))
        };
        match found {
            KeyState::Valid { expires } => {
                let to_time = |seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds));
                Ok(caller_until(expires.and_then(to_time)))
            }
            KeyState::Rejected(rejection) => {
                let why = rejection.to_string();
                self.log
                    .audit()
                    .denied(&caller_until(None), "authenticate", "", &why);
                Err(Failure::Unauthenticated)
            }
        }
    }

    /// Returns true if the password of these credentials is a valid key of their login.
    pub(crate) fn is_valid_key(&self, given: &Credentials) -> bool {
        let found = self.find_key(&given.login, &digest_of(&given.password));
        matches!(found, Ok(KeyState::Valid { .. }))
    }

    fn find_key(&self, login: &str, digest: &KeyDigest) -> Result<KeyState, Failure> {
        let Some(stored) = self.directory.accounts.find(self.log.store(), login)? else {
            return Ok(KeyState::Rejected(Rejection::Unknown));
        };
        Ok(match ApiKey::check(&stored.account, digest) {
            Ok(key) => KeyState::Valid {
                expires: key.expires,
            },
            Err(rejection) => KeyState::Rejected(rejection),
        })
    }
}

/// The result of looking a key up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
    Valid { expires: Option<u64> },
    Rejected(Rejection),
}

fn digest_of(key: &str) -> KeyDigest {
    let digest = digest(&SHA256, key.as_bytes());
    KeyDigest(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

fn is_equal_in_constant_time(one: &KeyDigest, other: &KeyDigest) -> bool {
    let mut difference = 0;
    for (left, right) in one.0.iter().zip(&other.0) {
        // Keeps the compiler from leaving the loop at the first difference.
        difference = std::hint::black_box(difference | (left ^ right));
    }
    difference == 0
}

/// True if a string consists of this many bytes in lower-case hexadecimal.
fn is_hex(text: &str, bytes: usize) -> bool {
    let is_digit = |character| matches!(character, b'0'..=b'9' | b'a'..=b'f');
    text.len() == 2 * bytes && text.bytes().all(is_digit)
}

fn push_hex(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        for digit in [byte >> 4, byte & 0xf] {
            text.push(char::from_digit(digit.into(), 16).expect("four bits are a digit"));
        }
    }
}

/// Stores a digest as `sha256sum` prints it.
mod digest_as_hex {
    use annals_log::KeyDigest;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(digest: &KeyDigest, to: S) -> Result<S::Ok, S::Error> {
        let mut text = String::new();
        super::push_hex(&mut text, &digest.0);
        to.serialize_str(&text)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<KeyDigest, D::Error> {
        let text = String::deserialize(from)?;
        let mut bytes = [0; 32];
        if !super::is_hex(&text, bytes.len()) {
            return Err(D::Error::custom("expected a SHA-256 in hexadecimal"));
        }
        for (index, byte) in bytes.iter_mut().enumerate() {
            let digits = &text[2 * index..2 * index + 2];
            *byte = u8::from_str_radix(digits, 16).map_err(D::Error::custom)?;
        }
        Ok(KeyDigest(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account_with(key: ApiKey) -> Account {
        Account {
            keys: vec![key],
            ..Account::new("shop".to_owned(), String::new(), Vec::new())
        }
    }

    #[test]
    fn only_the_exact_form_is_a_key() {
        let key = generate();
        assert_eq!(id_of(&key), Some(&key[7..23]));
        assert_ne!(*key, *generate());
        for other in [
            "annals_",
            "annals_secret",
            &key[..KEY_CHARS - 1],
            &format!("{}0", *key),
            &format!("{}g", &key[..KEY_CHARS - 1]),
            &format!("{}é", &key[..KEY_CHARS - 2]),
        ] {
            assert!(!is_key(other), "{other}");
        }
    }

    #[test]
    fn the_stored_form_has_no_secret_and_can_be_read_again() {
        let key = generate();
        let stored = ApiKey::of(&key).expect("a key");
        let json = serde_json::to_string(&stored).expect("JSON");
        assert!(!format!("{json} {stored:?}").contains(&key[24..]));
        assert_eq!(annals_json::from_str::<ApiKey>(&json).ok(), Some(stored));
    }

    #[test]
    fn a_key_needs_its_secret_an_enabled_account_and_time_left() {
        let key = generate();
        let digest = digest_of(&key);
        let mut account = account_with(ApiKey::of(&key).expect("a key"));
        assert!(ApiKey::check(&account, &digest).is_ok());

        let same_id = format!("{}{}", &key[..24], "0".repeat(64));
        let checked = ApiKey::check(&account, &digest_of(&same_id));
        assert_eq!(checked, Err(Rejection::Unknown));

        account.keys[0].expires = Some(unix_seconds());
        assert_eq!(ApiKey::check(&account, &digest), Err(Rejection::Expired));

        account.keys[0].expires = None;
        account.disabled = true;
        assert_eq!(ApiKey::check(&account, &digest), Err(Rejection::Unknown));
    }
}

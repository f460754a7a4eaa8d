//! The public keys of a provider: a JSON Web Key Set (RFC 7517).
//!
//! Providers publish keys for other purposes and algorithms in the same set, so a key that cannot verify
//! tokens is skipped, and is not an error.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{
    AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, KeyOperations, PublicKeyUse,
};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;

use super::{Token, TokenError, crypto};

/// The maximum number of signing keys of one provider.
/// Limit (identity): the node keeps its previous keys; without any, UNAVAILABLE.
pub const KEYS_MAX: usize = 100;

/// The sizes of an RSA modulus that are accepted: 2,048 to 8,192 bits.
const RSA_MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;

/// The size of a coordinate of P-256, and of a public key of Ed25519.
const COORDINATE_BYTES: usize = 32;

/// A public key with which tokens are verified.
#[derive(Debug)]
pub struct Key {
    /// The key as the provider has published it.
    jwk: Jwk,
    algorithm: Algorithm,
    decoding: DecodingKey,
    is_withdrawn: AtomicBool,
}

/// The signing keys of a provider. It may be empty.
#[derive(Debug, Default)]
pub struct KeySet {
    keys: Vec<Arc<Key>>,
}

/// The reason why a document is not a usable key set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// It is not a JSON object with the list `keys`.
    #[error("the document is not a JSON Web Key Set")]
    Malformed,
    /// It has more than [`KEYS_MAX`] signing keys.
    #[error("the key set has more than {KEYS_MAX} signing keys")]
    TooManyKeys,
}

impl Key {
    /// Verifies the signature of a token.
    ///
    /// # Errors
    /// [`TokenError::AlgorithmOfKey`] or [`TokenError::Signature`].
    pub fn verify(&self, token: &Token<'_>) -> Result<(), TokenError> {
        if token.algorithm != self.algorithm {
            return Err(TokenError::AlgorithmOfKey);
        }
        if crypto::verify(
            &self.decoding,
            self.algorithm,
            token.signed,
            token.signature,
        ) {
            Ok(())
        } else {
            Err(TokenError::Signature)
        }
    }

    /// True once the node no longer trusts the key. Tokens that it has verified are then void.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }

    /// Returns `None` if the key is not for signatures with a supported algorithm.
    fn from_jwk(jwk: Jwk) -> Option<Key> {
        let common = &jwk.common;
        let has_other_use = !matches!(common.public_key_use, None | Some(PublicKeyUse::Signature));
        let has_other_operations = common
            .key_operations
            .as_ref()
            .is_some_and(|operations| !operations.contains(&KeyOperations::Verify));
        if has_other_use || has_other_operations {
            return None;
        }

        let (algorithm, decoding) = match (&jwk.algorithm, common.key_algorithm) {
            // Microsoft Entra ID omits `alg`. RS256 is the default of OpenID Connect.
            (AlgorithmParameters::RSA(rsa), None | Some(KeyAlgorithm::RS256)) => {
                (Algorithm::RS256, rsa_key(&rsa.n, &rsa.e)?)
            }
            (AlgorithmParameters::RSA(rsa), Some(KeyAlgorithm::PS256)) => {
                (Algorithm::PS256, rsa_key(&rsa.n, &rsa.e)?)
            }
            (AlgorithmParameters::EllipticCurve(point), None | Some(KeyAlgorithm::ES256))
                if point.curve == EllipticCurve::P256
                    && is_coordinate(&point.x)
                    && is_coordinate(&point.y) =>
            {
                let key = DecodingKey::from_ec_components(&point.x, &point.y).ok()?;
                (Algorithm::ES256, key)
            }
            (AlgorithmParameters::OctetKeyPair(point), None | Some(KeyAlgorithm::EdDSA))
                if point.curve == EllipticCurve::Ed25519 && is_coordinate(&point.x) =>
            {
                let key = DecodingKey::from_ed_components(&point.x).ok()?;
                (Algorithm::EdDSA, key)
            }
            _ => return None,
        };
        Some(Key {
            jwk,
            algorithm,
            decoding,
            is_withdrawn: AtomicBool::new(false),
        })
    }

    fn id(&self) -> Option<&str> {
        self.jwk.common.key_id.as_deref()
    }

    /// Other members, such as the certificate chain, may change while the key stays the same.
    fn is_same(&self, other: &Key) -> bool {
        self.id() == other.id()
            && self.algorithm == other.algorithm
            && self.jwk.algorithm == other.jwk.algorithm
    }
}

impl KeySet {
    /// Parses a document, and keeps its signing keys.
    ///
    /// # Errors
    /// [`KeySetError`].
    pub fn parse(document: &[u8]) -> Result<KeySet, KeySetError> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<serde_json::Value>,
        }
        let document: Document =
            annals_json::from_slice(document).map_err(|_| KeySetError::Malformed)?;

        let mut keys: Vec<Arc<Key>> = Vec::new();
        for entry in document.keys {
            let Some(key) = annals_json::from_value(entry).ok().and_then(Key::from_jwk) else {
                continue;
            };
            if keys.iter().any(|listed| listed.is_same(&key)) {
                continue;
            }
            if keys.len() == KEYS_MAX {
                return Err(KeySetError::TooManyKeys);
            }
            keys.push(Arc::new(key));
        }
        Ok(KeySet { keys })
    }

    /// Returns the number of signing keys.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// True if there is no signing key.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the key that a token names. A token may omit `kid` only if there is a single key.
    pub fn find(&self, token: &Token<'_>) -> Option<Arc<Key>> {
        let Some(id) = token.key_id.as_deref() else {
            return match self.keys.as_slice() {
                [only] => Some(only.clone()),
                _ => None,
            };
        };
        // Keys of different types may share an id (RFC 7517, section 4.5).
        let mut named = self.keys.iter().filter(|key| key.id() == Some(id));
        let first = named.clone().next();
        let matching = named.find(|key| key.algorithm == token.algorithm);
        matching.or(first).cloned()
    }

    /// Replaces the keys, and withdraws those that the new set lacks. Returns true if any key was added
    /// or withdrawn.
    pub(super) fn replace(&mut self, mut new: KeySet) -> bool {
        let mut kept = 0;
        for old in &self.keys {
            match new.keys.iter_mut().find(|key| key.is_same(old)) {
                // Verified tokens refer to the old object, which a later withdrawal must reach.
                Some(key) => {
                    *key = old.clone();
                    kept += 1;
                }
                None => old.is_withdrawn.store(true, Ordering::Relaxed),
            }
        }
        let has_changed = kept != self.len() || kept != new.len();
        *self = new;
        has_changed
    }
}

fn rsa_key(modulus: &str, exponent: &str) -> Option<DecodingKey> {
    let modulus = unsigned_integer(modulus)?;
    let exponent = unsigned_integer(exponent)?;
    if !RSA_MODULUS_BYTES.contains(&modulus.len()) || exponent.is_empty() {
        return None;
    }
    Some(DecodingKey::from_rsa_raw_components(&modulus, &exponent))
}

/// Decodes a big-endian number. Some providers add a leading zero, which `ring` rejects.
fn unsigned_integer(encoded: &str) -> Option<Vec<u8>> {
    let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn is_coordinate(encoded: &str) -> bool {
    URL_SAFE_NO_PAD
        .decode(encoded)
        .is_ok_and(|bytes| bytes.len() == COORDINATE_BYTES)
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a key set with one Ed25519 key for each number.
    pub(in crate::oidc) fn document(numbers: &[u8]) -> String {
        let keys: Vec<Value> = numbers.iter().copied().map(ed25519).collect();
        json!({ "keys": keys }).to_string()
    }

    fn ed25519(number: u8) -> Value {
        let x = URL_SAFE_NO_PAD.encode([number; 32]);
        json!({ "kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": x })
    }

    fn parse(numbers: &[u8]) -> Result<KeySet, KeySetError> {
        KeySet::parse(document(numbers).as_bytes())
    }

    #[test]
    fn keys_that_cannot_verify_tokens_are_skipped() {
        let n = URL_SAFE_NO_PAD.encode([0xff; 256]);
        let short = URL_SAFE_NO_PAD.encode([0xff; 128]);
        let document = json!({ "keys": [
            { "kty": "RSA", "n": n, "e": "AQAB", "use": "enc" },
            { "kty": "RSA", "n": n, "e": "AQAB", "key_ops": ["encrypt"] },
            { "kty": "RSA", "n": n, "e": "AQAB", "alg": "RSA-OAEP" },
            { "kty": "RSA", "n": n, "e": "AQAB", "alg": "HS256" },
            { "kty": "RSA", "n": short, "e": "AQAB" },
            { "kty": "oct", "k": "c2VjcmV0", "alg": "HS256" },
            { "kty": "EC", "crv": "P-256", "x": "AA", "y": "AA" },
            { "kty": "future" },
            7,
            { "kty": "RSA", "n": n, "e": "AQAB", "kid": "usable" },
        ]});
        let set = KeySet::parse(document.to_string().as_bytes()).expect("a key set");
        assert_eq!(set.len(), 1);
        assert_eq!(set.keys[0].id(), Some("usable"));
        assert_eq!(set.keys[0].algorithm, Algorithm::RS256);
    }

    #[test]
    fn the_number_of_keys_is_limited() {
        let numbers: Vec<u8> = (0..=KEYS_MAX as u8).collect();
        assert!(parse(&numbers[1..]).is_ok());
        assert_eq!(parse(&numbers).err(), Some(KeySetError::TooManyKeys));
    }

    #[test]
    fn a_key_is_withdrawn_by_the_first_set_that_lacks_it() {
        let mut set = parse(&[1]).expect("a key set");
        let key = set.keys[0].clone();

        assert!(!set.replace(parse(&[1]).expect("a key set")));
        assert!(set.replace(parse(&[2, 1]).expect("a key set")));
        assert!(!key.is_withdrawn());

        assert!(set.replace(parse(&[2]).expect("a key set")));
        assert!(key.is_withdrawn());
    }
}

//! The syntax of a token: a JWT in the compact form of RFC 7515.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use serde_json::{Map, Value};

use super::Claims;

/// The maximum length of a token, in bytes.
/// Limit (identity): UNAUTHENTICATED.
pub const TOKEN_BYTES_MAX: usize = 12 * 1024;

/// The values of the header `typ` that are accepted. Others mark a token for another purpose, such as
/// `logout+jwt`.
const TYPES: [&str; 5] = [
    "jwt",
    "at+jwt",
    "application/jwt",
    "application/at+jwt",
    "jose",
];

/// A token that is well-formed. Nothing in it can be trusted before [`super::Key::verify`].
pub struct Token<'a> {
    /// The algorithm that the token claims. It only has to equal that of the key.
    pub(super) algorithm: Algorithm,
    pub(super) key_id: Option<String>,
    /// The encoded header and payload, which the signature covers.
    pub(super) signed: &'a str,
    pub(super) signature: &'a str,
    claims: Claims,
}

/// The reason why a token is rejected. It is for the audit trail, and not for the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each message describes its variant")]
pub enum TokenError {
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("the token is not a signed JWT")]
    Malformed,
    #[error("the token's algorithm is not RS256, PS256, ES256 or EdDSA")]
    Algorithm,
    #[error("the token has a critical header")]
    CriticalHeader,
    #[error("the token's type is not that of an access token")]
    Type,
    #[error("no provider has the token's issuer")]
    Issuer,
    #[error("the token's claim {0} is missing or invalid")]
    Claim(&'static str),
    #[error("the token is for another audience")]
    Audience,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token is an ID token, not an access token")]
    IdToken,
    #[error("the token is bound to a key of the client, which Annals cannot check")]
    SenderConstrained,
    #[error("the provider has not verified the e-mail address that names the caller")]
    UnverifiedEmail,
    #[error("the provider has no signing key with the token's key id")]
    UnknownKey,
    #[error("the token's algorithm is not that of its key")]
    AlgorithmOfKey,
    #[error("the token's signature is invalid")]
    Signature,
}

impl<'a> Token<'a> {
    /// Parses a token. The headers `jwk`, `jku`, `x5u` and `x5c` are ignored.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn parse(text: &'a str) -> Result<Token<'a>, TokenError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(TokenError::Malformed)?;

        let header = decode_object(header)?;
        let algorithm = match header_string(&header, "alg")? {
            Some("RS256") => Algorithm::RS256,
            Some("PS256") => Algorithm::PS256,
            Some("ES256") => Algorithm::ES256,
            Some("EdDSA") => Algorithm::EdDSA,
            Some(_) | None => return Err(TokenError::Algorithm),
        };
        if header.contains_key("crit") {
            return Err(TokenError::CriticalHeader);
        }
        if let Some(given) = header_string(&header, "typ")?
            && !TYPES.iter().any(|known| known.eq_ignore_ascii_case(given))
        {
            return Err(TokenError::Type);
        }

        Ok(Token {
            algorithm,
            key_id: header_string(&header, "kid")?.map(str::to_owned),
            signed,
            signature,
            claims: Claims::new(decode_object(payload)?),
        })
    }

    /// Returns the claims, whether or not the signature has been verified.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// As [`Token::claims`], without a copy.
    pub fn into_claims(self) -> Claims {
        self.claims
    }
}

fn decode_object(part: &str) -> Result<Map<String, Value>, TokenError> {
    let json = URL_SAFE_NO_PAD
        .decode(part)
        .map_err(|_| TokenError::Malformed)?;
    annals_json::from_slice(&json).map_err(|_| TokenError::Malformed)
}

fn header_string<'a>(
    header: &'a Map<String, Value>,
    name: &str,
) -> Result<Option<&'a str>, TokenError> {
    match header.get(name) {
        None => Ok(None),
        Some(Value::String(value)) => Ok(Some(value)),
        Some(_) => Err(TokenError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(header: &str, payload: &str) -> String {
        let header = URL_SAFE_NO_PAD.encode(header);
        let payload = URL_SAFE_NO_PAD.encode(payload);
        format!("{header}.{payload}.AAAA")
    }

    #[test]
    fn malformed_tokens_are_rejected() {
        let header = r#"{"alg":"ES256"}"#;
        assert!(Token::parse(&token(header, "{}")).is_ok());

        let nested = format!(r#"{{"a":{}{}}}"#, "[".repeat(4000), "]".repeat(4000));
        for (text, expected) in [
            (String::new(), TokenError::Malformed),
            ("..".to_owned(), TokenError::Malformed),
            (token(header, "{}") + ".AAAA", TokenError::Malformed),
            (token(header, "[]"), TokenError::Malformed),
            (token(header, &nested), TokenError::Malformed),
            (
                token(r#"{"alg":"ES256","kid":1}"#, "{}"),
                TokenError::Malformed,
            ),
            (token("{}", "{}"), TokenError::Algorithm),
            (token(r#"{"alg":"none"}"#, "{}"), TokenError::Algorithm),
            (
                token(r#"{"alg":"ES256","crit":[]}"#, "{}"),
                TokenError::CriticalHeader,
            ),
            (
                token(r#"{"alg":"ES256","typ":"logout+jwt"}"#, "{}"),
                TokenError::Type,
            ),
            (".".repeat(TOKEN_BYTES_MAX + 1), TokenError::TooLong),
        ] {
            assert_eq!(Token::parse(&text).err(), Some(expected), "{text:.80}");
        }
    }
}

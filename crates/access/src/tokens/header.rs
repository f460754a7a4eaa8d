//! The two forms in which an `authorization` header carries a token: `Bearer <token>`, and `Basic` with
//! the login `$token` for clients that can only send a name and a password.

use annals_identity::oidc::{TOKEN_BYTES_MAX, TokenError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

use crate::proofs::Secret;

/// The login and the colon. No account can have this login, because it starts with `$`.
const LOGIN_PREFIX: &str = "$token:";

/// The characters with which the base64 of [`LOGIN_PREFIX`] starts, whatever follows it.
const ENCODED_LOGIN_PREFIX: &[u8] = b"JHRva2VuO";

/// The maximum length of the login and a token in base64.
const ENCODED_BYTES_MAX: usize = (LOGIN_PREFIX.len() + TOKEN_BYTES_MAX).div_ceil(3) * 4;

/// The part of a header after the scheme, if the header carries a token.
#[derive(Clone, Copy)]
pub(crate) enum TokenHeader<'a> {
    /// The token itself.
    Plain(&'a [u8]),
    /// The login and the token, in base64.
    Encoded(&'a [u8]),
}

impl<'a> TokenHeader<'a> {
    /// Returns `None` if the header has other credentials. Every request passes here, so nothing is
    /// decoded.
    pub(crate) fn recognize(header: &'a [u8]) -> Option<Self> {
        let space = header.iter().position(|byte| *byte == b' ')?;
        let scheme = &header[..space];
        let value = header[space..].trim_ascii();
        let is_bearer = scheme.eq_ignore_ascii_case(b"bearer");
        if !is_bearer && !scheme.eq_ignore_ascii_case(b"basic") {
            return None;
        }

        // `Bearer` can also carry a name and a password in base64, which has no dots.
        if is_bearer && value.contains(&b'.') {
            Some(TokenHeader::Plain(value))
        } else if value.starts_with(ENCODED_LOGIN_PREFIX) {
            Some(TokenHeader::Encoded(value))
        } else {
            None
        }
    }

    /// Returns the key for the cache. Unlike a password, a token cannot be guessed from its hash.
    pub(super) fn digest(self) -> Secret {
        let (TokenHeader::Plain(value) | TokenHeader::Encoded(value)) = self;
        let hash = digest(&SHA256, value);
        hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Returns the token.
    pub(super) fn token(self) -> Result<Zeroizing<String>, TokenError> {
        match self {
            TokenHeader::Plain(token) => to_text(token),
            TokenHeader::Encoded(encoded) => {
                if encoded.len() > ENCODED_BYTES_MAX {
                    return Err(TokenError::TooLong);
                }
                let decoded = STANDARD
                    .decode(encoded)
                    .map_err(|_| TokenError::Malformed)?;
                let decoded = Zeroizing::new(decoded);
                let token = decoded.strip_prefix(LOGIN_PREFIX.as_bytes());
                to_text(token.ok_or(TokenError::Malformed)?)
            }
        }
    }
}

fn to_text(token: &[u8]) -> Result<Zeroizing<String>, TokenError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(TokenError::TooLong);
    }
    let text = std::str::from_utf8(token).map_err(|_| TokenError::Malformed)?;
    Ok(Zeroizing::new(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token_in(header: &str) -> Option<Result<String, TokenError>> {
        let recognized = TokenHeader::recognize(header.as_bytes())?;
        Some(recognized.token().map(|token| token.to_string()))
    }

    fn basic(text: &str) -> String {
        format!("Basic {}", STANDARD.encode(text))
    }

    #[test]
    fn both_forms_carry_a_token_of_up_to_the_maximum_length() {
        let longest = ".".repeat(TOKEN_BYTES_MAX);
        for token in ["a.b.c", longest.as_str()] {
            let expected = Some(Ok(token.to_owned()));
            assert_eq!(token_in(&format!("bearer {token}")), expected);
            assert_eq!(token_in(&basic(&format!("$token:{token}"))), expected);
        }
        let too_long = Some(Err(TokenError::TooLong));
        assert_eq!(token_in(&format!("Bearer {longest}.")), too_long);
        assert_eq!(token_in(&basic(&format!("$token:{longest}."))), too_long);
    }

    #[test]
    fn a_name_and_a_password_are_not_a_token() {
        assert_eq!(token_in(&basic("ann:a.b.c")), None);
        assert_eq!(
            token_in(&basic("ann:a.b.c").replace("Basic", "Bearer")),
            None
        );
        assert_eq!(token_in("Digest a.b.c"), None);
    }
}

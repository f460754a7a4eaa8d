//! The credentials of a request: the `authorization` header, with `Basic` and a name and password,
//! or with `Bearer` and a token that decodes to the same.
//!
//! Secrets are wiped when they are dropped, and no type here prints them.

use annals_log::Failure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::{api_key, session_ticket};

/// The maximum length of a password, in bytes.
/// Limit (credentials): UNAUTHENTICATED.
pub(crate) const PASSWORD_BYTES_MAX: usize = 1024;

/// A name and a password.
pub(crate) struct Credentials {
    pub(crate) login: String,
    pub(crate) password: Zeroizing<String>,
}

/// Parses the header.
///
/// # Errors
/// [`Failure::Unauthenticated`]: the header does not contain a valid name and password.
pub(crate) fn parse(header: &[u8]) -> Result<Credentials, Failure> {
    let header = std::str::from_utf8(header).map_err(|_| Failure::Unauthenticated)?;
    let (scheme, encoded) = header.split_once(' ').ok_or(Failure::Unauthenticated)?;
    if !scheme.eq_ignore_ascii_case("basic") && !scheme.eq_ignore_ascii_case("bearer") {
        return Err(Failure::Unauthenticated);
    }
    let decoded = Zeroizing::new(
        STANDARD
            .decode(encoded.trim())
            .map_err(|_| Failure::Unauthenticated)?,
    );
    let text = std::str::from_utf8(&decoded).map_err(|_| Failure::Unauthenticated)?;
    let (login, password) = text.split_once(':').ok_or(Failure::Unauthenticated)?;
    if password.len() > PASSWORD_BYTES_MAX || annals_core::access::check_login(login).is_err() {
        return Err(Failure::Unauthenticated);
    }
    Ok(Credentials {
        login: login.to_owned(),
        password: Zeroizing::new(password.to_owned()),
    })
}

/// Returns true if a string seems to contain an API key, a ticket or a token, also if it was pasted
/// together with spaces or quotes.
pub(crate) fn contains_secret(text: &str) -> bool {
    // The header of a JWT is a JSON object in base64.
    let has_token = text.split_once("eyJ").is_some_and(|(before, rest)| {
        !before.ends_with(char::is_alphanumeric) && rest.matches('.').count() == 2
    });
    has_token || api_key::contains_key(text) || text.contains(session_ticket::PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_recognized_with_other_characters_around_it() {
        let key = api_key::generate();
        for secret in [key.as_str(), &key[..60], "annals-ticket.AA", "eyJh.e30.AA"] {
            for text in [
                secret.to_owned(),
                format!("{secret} "),
                format!(" '{secret}'"),
            ] {
                assert!(contains_secret(&text), "{text}");
            }
        }
        for login in ["ann", "annals_backup_job", "HarveyJones@mail.example.com"] {
            assert!(!contains_secret(login), "{login}");
        }
    }

    fn encoded(scheme: &str, text: &str) -> String {
        format!("{scheme} {}", STANDARD.encode(text))
    }

    #[test]
    fn both_schemes_name_a_user_and_a_password() {
        for scheme in ["Basic", "basic", "Bearer", "BEARER"] {
            let given = parse(encoded(scheme, "ann:se:cret").as_bytes()).expect("credentials");
            assert_eq!(
                (given.login.as_str(), given.password.as_str()),
                ("ann", "se:cret"),
                "{scheme}"
            );
        }
    }

    #[test]
    fn malformed_credentials_are_rejected() {
        let long = "x".repeat(PASSWORD_BYTES_MAX + 1);
        for header in [
            String::new(),
            "Basic".to_owned(),
            "Basic ".to_owned(),
            "Basic !!!".to_owned(),
            encoded("Digest", "ann:secret"),
            encoded("Basic", "ann"),
            encoded("Basic", ":secret"),
            encoded("Basic", "$admins:secret"),
            encoded("Basic", "a\u{0}b:secret"),
            encoded("Basic", &format!("ann:{long}")),
            "Bearer eyJhbGciOiJub25lIn0.e30.".to_owned(),
        ] {
            assert!(
                matches!(parse(header.as_bytes()), Err(Failure::Unauthenticated)),
                "{header}"
            );
        }
        assert!(parse(b"Basic \xff").is_err());
    }
}

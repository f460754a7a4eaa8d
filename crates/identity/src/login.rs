//! The OAuth flows with which a person obtains tokens: [`code`] in a browser, and [`device`] on the
//! command line.
//!
//! Nothing here verifies a token. The console passes its tokens to the node's verification, and the
//! command line only presents them.
//!
//! # Invariants
//! - No error and no `Debug` output contains a token, a code or a secret.
//! - Text from a provider is shortened, and limited to printable ASCII, before it becomes an error.

pub mod code;
pub mod device;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use crate::oidc::{FetchError, FormResponse};

/// The maximum length of an error code or description that is kept, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// The parameters that the flows set. A definition cannot add another value for one of them.
pub const RESERVED_PARAMETERS: &[&str] = &[
    "client_id",
    "client_secret",
    "code",
    "code_challenge",
    "code_challenge_method",
    "code_verifier",
    "device_code",
    "grant_type",
    "nonce",
    "redirect_uri",
    "refresh_token",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// The reason why a flow has not produced tokens.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The provider cannot be reached.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The provider is overloaded or broken.
    #[error("the identity provider responded with the status {0}")]
    Unavailable(u16),
    /// The provider has rejected the request.
    #[error("the identity provider reports {0}")]
    Rejected(Rejection),
    /// The provider's response violates the protocol.
    #[error("the response of the identity provider {0}")]
    Malformed(&'static str),
    /// The provider does not offer a URL that the flow needs, or it is not protected by TLS.
    #[error("the identity provider's {name} cannot be used: {problem}")]
    Endpoint {
        /// The name of the URL in the protocol.
        name: &'static str,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// The user has not approved the login in time.
    #[error("the code has expired before the login was approved")]
    Expired,
}

impl LoginError {
    /// True if the same request may succeed later.
    pub fn is_retryable(&self) -> bool {
        match self {
            LoginError::Fetch(_) | LoginError::Unavailable(_) => true,
            LoginError::Rejected(_)
            | LoginError::Malformed(_)
            | LoginError::Endpoint { .. }
            | LoginError::Expired => false,
        }
    }
}

/// An error response of a provider (RFC 6749, section 5.2). It is safe to display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    code: String,
    description: String,
}

impl Rejection {
    /// Wraps the values of `error` and `error_description`.
    pub fn new(code: &str, description: &str) -> Self {
        Rejection {
            code: printable(code),
            description: printable(description),
        }
    }

    /// Returns the error code, such as `invalid_grant`.
    pub fn code(&self) -> &str {
        &self.code
    }
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.description.is_empty() {
            f.write_str(&self.code)
        } else {
            write!(f, "{}: {}", self.code, self.description)
        }
    }
}

/// The tokens that a provider has issued. They have not been verified.
pub struct Tokens {
    /// The token that the cluster accepts.
    pub access_token: Zeroizing<String>,
    /// The token that names the user for the client that has asked.
    pub id_token: Option<Zeroizing<String>>,
    /// The token with which further access tokens are obtained.
    pub refresh_token: Option<Zeroizing<String>>,
    /// The lifetime of the access token in seconds, if the provider reports it.
    pub expires_in: Option<u64>,
}

impl Tokens {
    /// Parses the response of a token endpoint.
    fn parse(response: &FormResponse) -> Result<Tokens, LoginError> {
        #[derive(Deserialize)]
        struct Body {
            access_token: String,
            token_type: String,
            id_token: Option<String>,
            refresh_token: Option<String>,
            expires_in: Option<Seconds>,
        }

        let body: Body = parse_response(response)?;
        let tokens = Tokens {
            access_token: Zeroizing::new(body.access_token),
            id_token: body.id_token.map(Zeroizing::new),
            refresh_token: body.refresh_token.map(Zeroizing::new),
            expires_in: body.expires_in.and_then(Seconds::get),
        };
        let is_header_value = !tokens.access_token.is_empty()
            && tokens.access_token.bytes().all(|b| b.is_ascii_graphic());
        if !is_header_value || !body.token_type.eq_ignore_ascii_case("bearer") {
            return Err(LoginError::Malformed("has no bearer token"));
        }
        Ok(tokens)
    }
}

/// A number of seconds. Some providers send it as a string.
#[derive(Deserialize)]
#[serde(untagged)]
enum Seconds {
    Number(u64),
    Text(String),
}

impl Seconds {
    fn get(self) -> Option<u64> {
        match self {
            Seconds::Number(seconds) => Some(seconds),
            Seconds::Text(text) => text.parse().ok(),
        }
    }
}

/// Returns the body of a successful response, or the error that the response reports.
fn parse_response<T: DeserializeOwned>(response: &FormResponse) -> Result<T, LoginError> {
    #[derive(Deserialize)]
    struct ErrorBody {
        error: String,
        error_description: Option<String>,
    }

    if response.status >= 500 {
        return Err(LoginError::Unavailable(response.status));
    }
    // Some providers report errors with the status 200.
    if let Ok(body) = annals_json::from_slice::<ErrorBody>(&response.body) {
        let description = body.error_description.unwrap_or_default();
        let rejection = Rejection::new(&body.error, &description);
        return Err(LoginError::Rejected(rejection));
    }
    if response.status != 200 {
        return Err(LoginError::Unavailable(response.status));
    }
    // The error of the parser is dropped, because it may quote a token.
    annals_json::from_slice(&response.body)
        .map_err(|_| LoginError::Malformed("is not JSON with the required fields"))
}

/// Returns a URL from discovery, if it exists and is protected.
fn endpoint(name: &'static str, url: Option<&str>) -> Result<url::Url, LoginError> {
    let checked = match url {
        Some(url) => crate::definition::check_endpoint(url),
        None => Err("its discovery document has none"),
    };
    checked.map_err(|problem| LoginError::Endpoint { name, problem })
}

/// Returns the fields of a request, followed by the further parameters of a definition.
fn with_parameters<'a>(
    fields: &[(&'a str, &'a str)],
    parameters: &'a BTreeMap<String, String>,
) -> Vec<(&'a str, &'a str)> {
    let mut all = fields.to_vec();
    for (name, value) in parameters {
        all.push((name, value));
    }
    all
}

/// Shortens text from a provider, and replaces what RFC 6749 does not allow in it.
fn printable(text: &str) -> String {
    let replace = |character: char| {
        if character.is_ascii_graphic() {
            character
        } else if character.is_whitespace() {
            ' '
        } else {
            '?'
        }
    };
    text.chars().take(TEXT_CHARS_MAX).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn response(status: u16, body: &str) -> FormResponse {
        let body = Zeroizing::new(body.as_bytes().to_vec());
        FormResponse { status, body }
    }

    #[test]
    fn the_text_of_a_rejection_is_short_and_cannot_control_a_terminal() {
        let description = format!("\\u001b[2J\\n\\u202e{}", "x".repeat(10_000));
        let body = format!(r#"{{"error": "access_denied", "error_description": "{description}"}}"#);
        let Err(LoginError::Rejected(rejection)) = Tokens::parse(&response(400, &body)) else {
            panic!("expected a rejection");
        };
        let text = rejection.to_string();
        assert!(text.starts_with("access_denied: ?[2J ?xx"), "{text}");
        assert!(text.len() < 2 * TEXT_CHARS_MAX);
    }

    #[test]
    fn only_a_bearer_token_that_fits_into_a_header_is_accepted() {
        let parse = |body: &str| Tokens::parse(&response(200, body));
        let valid = r#"{"access_token": "a.b.c", "token_type": "Bearer", "expires_in": "60"}"#;
        assert_eq!(parse(valid).expect("valid").expires_in, Some(60));
        for body in [
            r#"{"access_token": "a.b.c", "token_type": "DPoP"}"#,
            r#"{"access_token": "a\nb", "token_type": "Bearer"}"#,
            r#"{"access_token": "", "token_type": "Bearer"}"#,
            "<html>",
        ] {
            let result = parse(body);
            assert!(matches!(result, Err(LoginError::Malformed(_))), "{body}");
        }
    }
}

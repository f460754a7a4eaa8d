//! The authorization code flow with PKCE (RFC 7636), with which a browser signs in to the console.
//!
//! A node keeps nothing between the start and the callback, so they can reach different nodes. The
//! browser keeps one random secret in a cookie, and `state`, `nonce` and the PKCE verifier are derived
//! from it. None of them reveals the secret or another one of them.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::{SystemRandom, generate};
use ring::{digest, hmac};
use url::Url;
use zeroize::Zeroizing;

use super::{LoginError, Tokens, endpoint, with_parameters};
use crate::definition::ConsoleLogin;
use crate::oidc::Issuer;

const SECRET_BYTES: usize = 32;

/// One attempt of a browser to sign in with one provider.
pub struct Attempt {
    secret: Zeroizing<[u8; SECRET_BYTES]>,
    provider: String,
}

impl Attempt {
    /// Starts an attempt with a new secret.
    pub fn start(provider: &str) -> Self {
        let secret = generate(&SystemRandom::new())
            .expect("the system has random numbers")
            .expose();
        Attempt {
            secret: Zeroizing::new(secret),
            provider: provider.to_owned(),
        }
    }

    /// Resumes an attempt from its [`Attempt::secret`]. Returns `None` if that is malformed.
    pub fn resume(provider: &str, secret: &str) -> Option<Self> {
        let secret = URL_SAFE_NO_PAD.decode(secret).ok()?.try_into().ok()?;
        Some(Attempt {
            secret: Zeroizing::new(secret),
            provider: provider.to_owned(),
        })
    }

    /// Returns the secret that the browser keeps, in URL-safe base64.
    pub fn secret(&self) -> String {
        URL_SAFE_NO_PAD.encode(&self.secret[..])
    }

    /// Returns the value that ties the callback to this browser and this provider.
    pub fn state(&self) -> String {
        self.derive("state")
    }

    /// Returns the value that ties the ID token to this attempt.
    pub fn nonce(&self) -> String {
        self.derive("nonce")
    }

    /// Returns the URL at the provider to which the browser is sent.
    ///
    /// # Errors
    /// Discovery has failed, or has no usable URL.
    pub async fn authorization_url(
        &self,
        issuer: &Arc<Issuer>,
        client: &ConsoleLogin,
    ) -> Result<Url, LoginError> {
        let discovery = issuer.discovery().await?;
        let offered = discovery.authorization_endpoint.as_deref();
        let mut url = endpoint("authorization_endpoint", offered)?;

        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &client.client_id)
            .append_pair("redirect_uri", &client.redirect_url)
            .append_pair("scope", &client.scopes.join(" "))
            .append_pair("state", &self.state())
            .append_pair("nonce", &self.nonce())
            .append_pair("code_challenge", &challenge(&self.derive("verifier")))
            .append_pair("code_challenge_method", "S256")
            .extend_pairs(&client.parameters);
        Ok(url)
    }

    /// Exchanges the code of a callback for tokens. The caller must have compared the callback's
    /// `state`, and must verify the tokens and their `nonce`.
    ///
    /// # Errors
    /// [`LoginError::Rejected`]: for example, the code was used before, or belongs to another attempt.
    pub async fn exchange(
        &self,
        issuer: &Arc<Issuer>,
        client: &ConsoleLogin,
        client_secret: Option<&str>,
        code: &str,
    ) -> Result<Tokens, LoginError> {
        let discovery = issuer.discovery().await?;
        let url = endpoint("token_endpoint", discovery.token_endpoint.as_deref())?;

        let verifier = Zeroizing::new(self.derive("verifier"));
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", client.redirect_url.as_str()),
            ("client_id", client.client_id.as_str()),
            ("code_verifier", verifier.as_str()),
        ];
        let fields = with_parameters(&fields, &client.parameters);
        let credentials = client_secret.map(|secret| (client.client_id.as_str(), secret));
        let response = issuer.post_form(url.as_str(), &fields, credentials).await?;
        Tokens::parse(&response)
    }

    fn derive(&self, purpose: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.secret[..]);
        let message = format!("{purpose}:{}", self.provider);
        URL_SAFE_NO_PAD.encode(hmac::sign(&key, message.as_bytes()))
    }
}

/// Returns the path to which a provider must send the browser back. Each provider has its own, so that
/// the code of one is never sent to another (RFC 9700, section 4.4.2).
pub fn callback_path(provider: &str) -> String {
    format!("/sign-in/{provider}/callback")
}

/// Returns the PKCE challenge with the method S256.
fn challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest::digest(&digest::SHA256, verifier.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_challenge_is_that_of_rfc_7636() {
        assert_eq!(
            challenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"),
            "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM"
        );
    }

    #[test]
    fn an_attempt_is_resumed_only_with_its_secret_and_its_provider() {
        let attempt = Attempt::start("corp");
        let state_of = |provider, secret: &str| Some(Attempt::resume(provider, secret)?.state());

        assert_eq!(state_of("corp", &attempt.secret()), Some(attempt.state()));
        assert_ne!(state_of("other", &attempt.secret()), Some(attempt.state()));
        assert_ne!(state_of("corp", &attempt.state()), Some(attempt.state()));
        assert_eq!(state_of("corp", ""), None);
        assert_ne!(attempt.state(), attempt.nonce());
    }
}

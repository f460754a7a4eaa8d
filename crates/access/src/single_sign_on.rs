//! Signing in to the console through an OIDC provider.
//!
//! The access token from the code exchange is verified like any bearer token, so a user has the same
//! name and groups in the console as on the command line. The ID token proves that the tokens were
//! issued for this attempt.
//!
//! # Invariants
//! - No token of the provider is stored or sent to the browser. The session keeps only the assertion.
//! - A code is sent to a provider only if the browser has started an attempt with that provider.

use std::net::SocketAddr;
use std::sync::Arc;

use annals_identity::definition::{ConsoleLogin, Oidc};
use annals_identity::login::code::Attempt;
use annals_identity::login::{LoginError, Rejection, Tokens};
use annals_identity::oidc::Issuer;
use annals_log::{Caller, Failure};

use crate::Access;
use crate::providers::StoredProvider;

/// The start of a sign-in.
pub struct Redirect {
    /// The URL at the provider.
    pub url: String,
    /// The secret that the browser must present with the callback.
    pub secret: String,
}

/// The request with which a browser returns from a provider. All of it is untrusted.
pub struct Callback<'a> {
    /// The name of the provider, from the path.
    pub provider: &'a str,
    /// [`Redirect::secret`], from the cookie.
    pub secret: &'a str,
    /// The parameter `state`.
    pub state: &'a str,
    /// The parameter `code`.
    pub code: &'a str,
    /// The parameter `iss` (RFC 9207).
    pub issuer: Option<&'a str>,
    /// The parameters `error` and `error_description`.
    pub error: Option<(&'a str, &'a str)>,
}

/// The reason why a sign-in has failed. The details are in the audit trail or the node's log.
#[derive(Debug)]
pub enum SignInError {
    /// No provider of that name has a client for the console.
    UnknownProvider,
    /// The callback does not belong to an attempt of this browser.
    UnknownAttempt,
    /// The provider or this node has rejected the user.
    Rejected,
    /// The provider cannot be used now.
    ProviderUnavailable,
    /// The cluster cannot serve the request.
    Cluster(Failure),
}

impl From<Failure> for SignInError {
    fn from(failure: Failure) -> Self {
        if failure == Failure::Unauthenticated {
            SignInError::Rejected
        } else {
            SignInError::Cluster(failure)
        }
    }
}

/// A provider that has a client for the console.
struct ConsoleProvider<'a> {
    stored: &'a StoredProvider,
    oidc: &'a Oidc,
    client: &'a ConsoleLogin,
    issuer: Arc<Issuer>,
}

impl Access {
    /// Returns the name and the redirect URL of each provider that has a client for the console.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn console_providers(&self) -> Result<Vec<(String, String)>, Failure> {
        let mut offered = Vec::new();
        for provider in &self.providers()?.providers {
            let definition = &provider.definition;
            if let Some(oidc) = &definition.oidc
                && let Some(client) = &oidc.console
            {
                offered.push((definition.name.clone(), client.redirect_url.clone()));
            }
        }
        Ok(offered)
    }

    /// Starts a sign-in. It stores nothing.
    ///
    /// # Errors
    /// [`SignInError`].
    pub async fn start_sign_in(&self, name: &str) -> Result<Redirect, SignInError> {
        let providers = self.providers()?;
        let provider = self.console_provider(providers.named(name))?;
        let attempt = Attempt::start(name);
        let url = attempt
            .authorization_url(&provider.issuer, provider.client)
            .await
            .map_err(|error| unavailable(name, &error))?;
        Ok(Redirect {
            url: url.into(),
            secret: attempt.secret(),
        })
    }

    /// Completes a sign-in, and returns the token of the new session.
    ///
    /// # Errors
    /// [`SignInError`].
    pub async fn finish_sign_in(
        &self,
        callback: &Callback<'_>,
        address: Option<SocketAddr>,
    ) -> Result<String, SignInError> {
        let providers = self.providers()?;
        let provider = self.console_provider(providers.named(callback.provider))?;
        let reject = |why: &str| self.reject_sign_in(callback.provider, address, why);

        // The callback must answer an attempt that this browser has started with this provider.
        let attempt = Attempt::resume(callback.provider, callback.secret);
        let Some(attempt) = attempt.filter(|attempt| attempt.state() == callback.state) else {
            reject("the state does not match the cookie of the browser");
            return Err(SignInError::UnknownAttempt);
        };
        if callback
            .issuer
            .is_some_and(|issuer| issuer != provider.oidc.issuer)
        {
            return Err(reject("the callback names another issuer"));
        }
        if let Some((code, description)) = callback.error {
            let rejection = Rejection::new(code, description);
            return Err(reject(&LoginError::Rejected(rejection).to_string()));
        }

        // Exchange the code. The provider accepts it once, and only with this attempt's verifier.
        let client_secret = self.client_secret(&provider).await?;
        let client_secret = client_secret.as_ref().map(|secret| secret.as_str());
        let exchanged = attempt
            .exchange(
                &provider.issuer,
                provider.client,
                client_secret,
                callback.code,
            )
            .await;
        let tokens = match exchanged {
            Ok(tokens) => tokens,
            // A description is left out, because some providers quote the code or the secret in it.
            Err(LoginError::Rejected(rejection)) => {
                let why = format!("the provider has rejected the code: {}", rejection.code());
                return Err(reject(&why));
            }
            Err(error) => return Err(unavailable(callback.provider, &error)),
        };

        let caller = self
            .verify_sign_in(&provider, &attempt, &tokens, address)
            .await?;
        let identity = caller.external().expect("a token's caller is external");
        Ok(self
            .start_external_session(&caller, identity.assertion())
            .await?)
    }

    /// Verifies the tokens of a code exchange, and returns their user.
    async fn verify_sign_in(
        &self,
        provider: &ConsoleProvider<'_>,
        attempt: &Attempt,
        tokens: &Tokens,
        address: Option<SocketAddr>,
    ) -> Result<Caller, SignInError> {
        let name = provider.stored.definition.name.as_str();
        let reject = |why: &str| self.reject_sign_in(name, address, why);

        let Some(id_token) = &tokens.id_token else {
            return Err(reject("the provider has issued no ID token"));
        };
        let client_id = &provider.client.client_id;
        let id_claims = self
            .verify_id_token(provider.stored, id_token, client_id, address)
            .await?;
        if id_claims.string("/nonce") != Some(attempt.nonce().as_str()) {
            return Err(reject("the ID token has the wrong nonce"));
        }

        let access = self
            .verify_access_token(&tokens.access_token, address)
            .await?;
        if access.identity.assertion().name.provider() != name {
            return Err(reject("the access token is from another provider"));
        }
        // Some providers give a user another `sub` in each client. The configured claim then links the two.
        let is_shared = |pointer: &str| {
            let value = id_claims.string(pointer);
            value.is_some() && value == access.claims.string(pointer)
        };
        if !is_shared("/sub") && !is_shared(&provider.oidc.subject_claim) {
            return Err(reject(
                "the ID token and the access token name different users",
            ));
        }
        Ok(self.admit_assertion(access.identity, None, address)?)
    }

    fn console_provider<'a>(
        &self,
        stored: Option<&'a StoredProvider>,
    ) -> Result<ConsoleProvider<'a>, SignInError> {
        let find = || {
            let stored = stored?;
            let oidc = stored.definition.oidc.as_ref()?;
            Some(ConsoleProvider {
                stored,
                oidc,
                client: oidc.console.as_ref()?,
                issuer: self.issuer(stored)?,
            })
        };
        find().ok_or(SignInError::UnknownProvider)
    }

    async fn client_secret(
        &self,
        provider: &ConsoleProvider<'_>,
    ) -> Result<Option<zeroize::Zeroizing<String>>, SignInError> {
        let Some(file) = provider.client.client_secret_file.clone() else {
            return Ok(None);
        };
        let name = &provider.stored.definition.name;
        let secrets = self.secrets().clone();
        let secret = tokio::task::spawn_blocking(move || secrets.read_line(&file))
            .await
            .map_err(|error| unavailable(name, &error))?
            .map_err(|error| unavailable(name, &error))?;
        Ok(Some(secret))
    }

    /// Records a failed sign-in in the audit trail.
    fn reject_sign_in(
        &self,
        provider: &str,
        address: Option<SocketAddr>,
        why: &str,
    ) -> SignInError {
        let anonymous = self.without_secret(None, address);
        let audit = self.log.audit();
        audit.denied(&anonymous, "authenticate", provider, why);
        SignInError::Rejected
    }
}

/// Logs why a provider cannot be used. The browser does not learn the cause.
fn unavailable(provider: &str, error: &dyn std::error::Error) -> SignInError {
    tracing::warn!(provider, %error, "cannot sign a user in to the console");
    SignInError::ProviderUnavailable
}

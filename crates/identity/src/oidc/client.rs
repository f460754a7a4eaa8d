//! HTTP requests to a provider.
//!
//! Every request uses HTTPS or stays on loopback, follows no redirect, and is limited in time and in the
//! size of its response. HTTPS requests honor `HTTPS_PROXY` and `NO_PROXY`.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, Method, RequestBuilder, Response, redirect};
use rustls::ClientConfig;
use serde::Deserialize;
use url::form_urlencoded;
use zeroize::Zeroizing;

use super::KeySetError;
use crate::SecretError;
use crate::definition::check_endpoint;

/// The maximum duration of a request to an OIDC provider, from connecting to the end of the response.
/// Limit (identity): the node keeps its previous keys; without any, UNAVAILABLE.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of the response of an OIDC provider, in bytes.
/// Limit (identity): the node keeps its previous keys; without any, UNAVAILABLE.
pub const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// The number of characters of a provider's string that an error quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// A client for the endpoints of a provider.
#[derive(Clone, Debug)]
pub struct Http {
    encrypted: Client,
    /// For plain HTTP, which must not leave the machine through a proxy.
    loopback: Client,
}

/// The discovery document of a provider (OpenID Connect Discovery 1.0). Its endpoints use HTTPS,
/// unless the issuer itself is plain HTTP on loopback.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Discovery {
    /// The issuer, which equals the configured one.
    pub issuer: String,
    /// The URL of the signing keys.
    pub jwks_uri: Option<String>,
    /// The URL at which a browser signs in.
    pub authorization_endpoint: Option<String>,
    /// The URL at which codes and refresh tokens are exchanged for tokens.
    pub token_endpoint: Option<String>,
    /// The URL at which the device flow starts (RFC 8628).
    pub device_authorization_endpoint: Option<String>,
    /// The URL at which refresh tokens are revoked (RFC 7009).
    pub revocation_endpoint: Option<String>,
}

/// The response to a form. OAuth reports its errors in the body, so any status is a response.
pub struct FormResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The body, which may contain tokens.
    pub body: Zeroizing<Vec<u8>>,
}

/// The reason why a request to a provider has failed. It contains no secret.
#[derive(Clone, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each message describes its variant")]
pub enum FetchError {
    #[error("{0}")]
    Secret(Arc<SecretError>),
    #[error("cannot create an HTTP client: {0}")]
    Client(String),
    #[error("cannot use the URL {url:?}: {problem}")]
    Url { url: String, problem: &'static str },
    #[error("the request to {url} has failed: {cause}")]
    Request { url: String, cause: String },
    #[error("{url} has responded with status {status}")]
    Status { url: String, status: u16 },
    #[error("the response of {url} is larger than {RESPONSE_BYTES_MAX} bytes")]
    TooLarge { url: String },
    #[error("{url} is not a discovery document")]
    NotDiscovery { url: String },
    #[error("the provider calls itself {actual:?}, which differs from oidc.issuer")]
    OtherIssuer { actual: String },
    #[error("the discovery document has no {0}")]
    NoEndpoint(&'static str),
    #[error(transparent)]
    Keys(#[from] KeySetError),
    #[error("the key set has no signing key for RS256, PS256, ES256 or EdDSA")]
    NoSigningKey,
    #[error("the node is stopping")]
    Stopping,
}

impl From<SecretError> for FetchError {
    fn from(error: SecretError) -> Self {
        FetchError::Secret(Arc::new(error))
    }
}

impl Http {
    /// Creates a client that verifies servers with these settings.
    ///
    /// # Errors
    /// [`FetchError::Client`].
    pub fn new(tls: ClientConfig) -> Result<Http, FetchError> {
        let builder = || {
            Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .redirect(redirect::Policy::none())
                .timeout(REQUEST_TIMEOUT)
                .user_agent(concat!("annals/", env!("CARGO_PKG_VERSION")))
        };
        let failed = |error| FetchError::Client(causes(error));
        Ok(Http {
            encrypted: builder().build().map_err(failed)?,
            loopback: builder().no_proxy().build().map_err(failed)?,
        })
    }

    /// Fetches the discovery document of an issuer. `bearer` is a token that the request requires.
    ///
    /// # Errors
    /// [`FetchError`], also if the document names another issuer.
    pub async fn discover(
        &self,
        issuer: &str,
        bearer: Option<&str>,
    ) -> Result<Discovery, FetchError> {
        let base = issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let body = self.get(&url, bearer).await?;
        let discovery: Discovery =
            annals_json::from_slice(&body).map_err(|_| FetchError::NotDiscovery { url })?;
        discovery.check(issuer)?;
        Ok(discovery)
    }

    /// Posts a form. `client` is the id and the secret of a confidential client.
    ///
    /// # Errors
    /// [`FetchError`]: there is no complete response.
    pub async fn post_form(
        &self,
        url: &str,
        fields: &[(&str, &str)],
        client: Option<(&str, &str)>,
    ) -> Result<FormResponse, FetchError> {
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .finish();
        let mut request = self
            .request(Method::POST, url)?
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form);
        if let Some((id, secret)) = client {
            // RFC 6749, section 2.3.1, encodes both parts before Basic does.
            let secret = Zeroizing::new(form_encoded(secret));
            request = request.basic_auth(form_encoded(id), Some(secret.as_str()));
        }

        let response = request.send().await.map_err(|error| failed(url, error))?;
        Ok(FormResponse {
            status: response.status().as_u16(),
            body: read_body(url, response).await?,
        })
    }

    /// Returns the body of a successful response.
    pub(super) async fn get(
        &self,
        url: &str,
        bearer: Option<&str>,
    ) -> Result<Zeroizing<Vec<u8>>, FetchError> {
        let mut request = self.request(Method::GET, url)?;
        if let Some(token) = bearer {
            request = request.bearer_auth(token);
        }
        let response = request.send().await.map_err(|error| failed(url, error))?;
        if !response.status().is_success() {
            return Err(FetchError::Status {
                url: quoted(url),
                status: response.status().as_u16(),
            });
        }
        read_body(url, response).await
    }

    fn request(&self, method: Method, url: &str) -> Result<RequestBuilder, FetchError> {
        let url = check_endpoint(url).map_err(|problem| unusable(url, problem))?;
        let client = if url.scheme() == "https" {
            &self.encrypted
        } else {
            &self.loopback
        };
        // Kubernetes serves its keys as `application/jwk-set+json`.
        let accepted = "application/json, application/jwk-set+json";
        Ok(client.request(method, url).header(ACCEPT, accepted))
    }
}

impl Discovery {
    fn check(&self, issuer: &str) -> Result<(), FetchError> {
        if self.issuer != issuer {
            let actual = quoted(&self.issuer);
            return Err(FetchError::OtherIssuer { actual });
        }

        // A remote provider must not direct requests to unprotected services on this machine.
        let is_plain = |url: &str| check_endpoint(url).map(|url| url.scheme() != "https");
        let issuer_is_plain = is_plain(issuer) == Ok(true);
        let endpoints = [
            &self.jwks_uri,
            &self.authorization_endpoint,
            &self.token_endpoint,
            &self.device_authorization_endpoint,
            &self.revocation_endpoint,
        ];
        for url in endpoints.into_iter().flatten() {
            let endpoint_is_plain = is_plain(url).map_err(|problem| unusable(url, problem))?;
            if endpoint_is_plain && !issuer_is_plain {
                return Err(unusable(url, "the URL must use https, as the issuer does"));
            }
        }
        Ok(())
    }
}

async fn read_body(url: &str, mut response: Response) -> Result<Zeroizing<Vec<u8>>, FetchError> {
    let mut body = Zeroizing::new(Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(|error| failed(url, error))? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(FetchError::TooLarge { url: quoted(url) });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

fn form_encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn unusable(url: &str, problem: &'static str) -> FetchError {
    let url = quoted(url);
    FetchError::Url { url, problem }
}

fn failed(url: &str, error: reqwest::Error) -> FetchError {
    FetchError::Request {
        url: quoted(url),
        cause: causes(error),
    }
}

/// Returns the messages of an error and of its sources. The last one is usually the informative one.
fn causes(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut messages = vec![error.to_string()];
    let mut source = error.source();
    while let Some(cause) = source {
        messages.push(cause.to_string());
        source = cause.source();
    }
    messages.join(": ")
}

/// Prepares a string that the provider has chosen for a log or a terminal.
fn quoted(text: &str) -> String {
    let printable = text.chars().filter(|character| !character.is_control());
    printable.take(QUOTED_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(issuer: &str, jwks_uri: &str) -> Result<(), FetchError> {
        let document = serde_json::json!({ "issuer": issuer, "jwks_uri": jwks_uri });
        let discovery: Discovery = annals_json::from_value(document).expect("a document");
        discovery.check("https://idp")
    }

    #[test]
    fn discovery_cannot_change_the_issuer_or_drop_tls() {
        assert!(check("https://idp", "https://keys.example.com").is_ok());
        let other = check("https://idp/", "https://idp/keys");
        assert!(matches!(other, Err(FetchError::OtherIssuer { .. })));
        for url in ["http://idp/keys", "http://127.0.0.1/keys", "file:///keys"] {
            let result = check("https://idp", url);
            assert!(matches!(result, Err(FetchError::Url { .. })), "{url}");
        }
    }
}

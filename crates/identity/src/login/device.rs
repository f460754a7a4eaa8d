//! The device flow (RFC 8628) of a public client, and the refresh of its tokens.
//!
//! The program shows a code, the user approves it in any browser, and the program polls until then.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use url::Url;
use zeroize::Zeroizing;

use super::{LoginError, Seconds, Tokens, endpoint, parse_response, printable, with_parameters};
use crate::oidc::{FormResponse, Http};

const GRANT_TYPE: &str = "urn:ietf:params:oauth:grant-type:device_code";

/// The time between two polls if the provider names none, and what `slow_down` adds to it.
const INTERVAL_STEP: Duration = Duration::from_secs(5);

/// The longest wait for the user, whatever the provider allows.
const LIFETIME_SECONDS_MAX: u64 = 60 * 60;

/// The number of polls in a row that may fail to reach the provider.
const FAILURES_MAX: u32 = 3;

/// The maximum length of the URL that is shown, in bytes.
const URL_BYTES_MAX: usize = 2048;

/// A public client of a provider. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceClient {
    /// The URL from which discovery starts.
    pub issuer: String,
    /// The id under which the client is registered.
    pub client_id: String,
    /// The scopes to request.
    pub scopes: Vec<String>,
    /// Further parameters of each request.
    pub parameters: BTreeMap<String, String>,
}

/// A login that waits for the user's approval.
pub struct Authorization {
    /// The page on which the user approves it.
    pub url: Url,
    /// The code that the user enters or compares there, in printable ASCII.
    pub user_code: String,
    device_code: Zeroizing<String>,
    interval: Duration,
    lifetime: Duration,
}

impl DeviceClient {
    /// Starts a login.
    ///
    /// # Errors
    /// [`LoginError`].
    pub async fn authorize(&self, http: &Http) -> Result<Authorization, LoginError> {
        let discovery = http.discover(&self.issuer, None).await?;
        let offered = discovery.device_authorization_endpoint.as_deref();
        let url = endpoint("device_authorization_endpoint", offered)?;

        let scope = self.scopes.join(" ");
        let response = self.post(http, &url, &[("scope", &scope)]).await?;
        Authorization::parse(&response)
    }

    /// Waits until the user has approved a login, and returns its tokens. Cancellation-safe.
    ///
    /// # Errors
    /// [`LoginError::Expired`], [`LoginError::Rejected`] with `access_denied`, or any other.
    pub async fn wait(
        &self,
        http: &Http,
        authorization: &Authorization,
    ) -> Result<Tokens, LoginError> {
        let url = self.token_endpoint(http).await?;
        let fields = [
            ("grant_type", GRANT_TYPE),
            ("device_code", authorization.device_code.as_str()),
        ];
        let request = async || Tokens::parse(&self.post(http, &url, &fields).await?);
        authorization.poll(request).await
    }

    /// Returns new tokens. If they include a refresh token, the given one may have become invalid.
    ///
    /// # Errors
    /// [`LoginError::Rejected`]: the user must log in again. Or any other.
    pub async fn refresh(&self, http: &Http, refresh_token: &str) -> Result<Tokens, LoginError> {
        let url = self.token_endpoint(http).await?;
        let fields = [
            ("grant_type", "refresh_token"),
            ("refresh_token", refresh_token),
        ];
        Tokens::parse(&self.post(http, &url, &fields).await?)
    }

    /// Revokes a refresh token at the provider (RFC 7009).
    ///
    /// # Errors
    /// [`LoginError::Endpoint`]: the provider does not offer this. Or any other.
    pub async fn revoke(&self, http: &Http, refresh_token: &str) -> Result<(), LoginError> {
        let discovery = http.discover(&self.issuer, None).await?;
        let offered = discovery.revocation_endpoint.as_deref();
        let url = endpoint("revocation_endpoint", offered)?;

        let fields = [
            ("token", refresh_token),
            ("token_type_hint", "refresh_token"),
        ];
        let response = self.post(http, &url, &fields).await?;
        if response.status == 200 {
            return Ok(());
        }
        parse_response(&response)
    }

    async fn token_endpoint(&self, http: &Http) -> Result<Url, LoginError> {
        let discovery = http.discover(&self.issuer, None).await?;
        endpoint("token_endpoint", discovery.token_endpoint.as_deref())
    }

    async fn post(
        &self,
        http: &Http,
        url: &Url,
        fields: &[(&str, &str)],
    ) -> Result<FormResponse, LoginError> {
        let mut fields = with_parameters(fields, &self.parameters);
        fields.push(("client_id", &self.client_id));
        Ok(http.post_form(url.as_str(), &fields, None).await?)
    }
}

/// Returns a connection to providers for a user's program. It trusts the certificates in `ca_file`, or
/// else those of the operating system. It blocks while it reads them.
///
/// # Errors
/// The string says why the certificates cannot be used.
pub fn connect(ca_file: Option<&Path>) -> Result<Http, String> {
    let roots = match ca_file {
        Some(path) => {
            let name = path.display();
            let pem =
                std::fs::read(path).map_err(|error| format!("cannot read {name}: {error}"))?;
            crate::secrets::roots_in(&pem)
                .ok_or_else(|| format!("{name} does not contain certificates in PEM"))?
        }
        None => crate::secrets::system_roots(),
    };
    Http::new(crate::secrets::trusting(roots)).map_err(|error| error.to_string())
}

impl Authorization {
    fn parse(response: &FormResponse) -> Result<Authorization, LoginError> {
        #[derive(Deserialize)]
        struct Body {
            device_code: String,
            user_code: String,
            verification_uri: String,
            verification_uri_complete: Option<String>,
            expires_in: Seconds,
            interval: Option<Seconds>,
        }

        let body: Body = parse_response(response)?;
        let Some(lifetime) = body.expires_in.get() else {
            return Err(LoginError::Malformed("has an invalid expires_in"));
        };
        let interval = match body.interval.and_then(Seconds::get) {
            Some(seconds) => Duration::from_secs(seconds.clamp(1, LIFETIME_SECONDS_MAX)),
            None => INTERVAL_STEP,
        };

        // The user enters a password on that page. A fragment is never sent, so it needs no check.
        let text = body
            .verification_uri_complete
            .unwrap_or(body.verification_uri);
        let (page, fragment) = match text.split_once('#') {
            Some((page, fragment)) => (page, Some(fragment)),
            None => (text.as_str(), None),
        };
        let mut url = endpoint("verification_uri", Some(page))?;
        url.set_fragment(fragment);
        if url.as_str().len() > URL_BYTES_MAX {
            return Err(LoginError::Malformed("has a URL that is too long"));
        }

        Ok(Authorization {
            url,
            user_code: printable(&body.user_code),
            device_code: Zeroizing::new(body.device_code),
            interval,
            lifetime: Duration::from_secs(lifetime.min(LIFETIME_SECONDS_MAX)),
        })
    }

    /// Repeats a token request as RFC 8628, section 3.5, prescribes.
    async fn poll(
        &self,
        request: impl AsyncFn() -> Result<Tokens, LoginError>,
    ) -> Result<Tokens, LoginError> {
        let deadline = Instant::now() + self.lifetime;
        let mut interval = self.interval;
        let mut failures = 0;
        loop {
            tokio::time::sleep_until(deadline.min(Instant::now() + interval)).await;
            if Instant::now() >= deadline {
                return Err(LoginError::Expired);
            }
            match request().await {
                Ok(tokens) => return Ok(tokens),
                Err(LoginError::Rejected(rejection)) => {
                    failures = 0;
                    match rejection.code() {
                        "authorization_pending" => {}
                        "slow_down" => interval += INTERVAL_STEP,
                        "expired_token" => return Err(LoginError::Expired),
                        _ => return Err(LoginError::Rejected(rejection)),
                    }
                }
                Err(error) if error.is_retryable() && failures < FAILURES_MAX => {
                    failures += 1;
                    interval *= 2;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::login::tests::response;

    const PENDING: (u16, &str) = (400, r#"{"error": "authorization_pending"}"#);
    const ISSUED: (u16, &str) = (200, r#"{"access_token": "a.b.c", "token_type": "Bearer"}"#);

    fn authorization(url: &str) -> Result<Authorization, LoginError> {
        let body = serde_json::json!({
            "device_code": "d", "user_code": "AB\u{1b}", "verification_uri": url,
            "expires_in": 30, "interval": 2,
        });
        Authorization::parse(&response(200, &body.to_string()))
    }

    /// Polls a provider that repeats its last response. Returns the second of each request.
    async fn poll(responses: &[(u16, &str)]) -> (Result<Tokens, LoginError>, Vec<u64>) {
        let started = Instant::now();
        let times = Mutex::new(Vec::new());
        let request = async || {
            let mut times = times.lock();
            let (status, body) = responses[times.len().min(responses.len() - 1)];
            times.push(started.elapsed().as_secs());
            Tokens::parse(&response(status, body))
        };
        let authorization = authorization("https://login.example.com").expect("valid");
        let result = authorization.poll(request).await;
        (result, times.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_down_and_an_outage_lengthen_all_later_intervals() {
        let slow_down = (400, r#"{"error": "slow_down"}"#);
        let (result, times) = poll(&[slow_down, PENDING, ISSUED]).await;
        assert!(result.is_ok());
        assert_eq!(times, [2, 9, 16]);

        let (result, times) = poll(&[(503, ""), PENDING, ISSUED]).await;
        assert!(result.is_ok());
        assert_eq!(times, [2, 6, 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn polling_ends_at_the_expiry_and_at_a_denial() {
        let (result, times) = poll(&[PENDING]).await;
        assert!(matches!(result, Err(LoginError::Expired)));
        assert_eq!(times.last(), Some(&28));

        let (result, times) = poll(&[(400, r#"{"error": "access_denied"}"#)]).await;
        assert!(matches!(result, Err(LoginError::Rejected(_))));
        assert_eq!(times, [2]);
    }

    #[test]
    fn the_user_is_sent_only_to_a_protected_page() {
        for url in ["http://login.example.com", "javascript:alert(1)", ""] {
            assert!(authorization(url).is_err(), "{url}");
        }
        let shown = authorization("https://login.example.com/a\u{1b}b#/c").expect("valid");
        assert_eq!(shown.url.as_str(), "https://login.example.com/a%1Bb#/c");
        assert_eq!(shown.user_code, "AB?");
    }
}

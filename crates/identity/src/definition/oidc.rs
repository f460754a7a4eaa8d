//! The settings of a provider that issues tokens (OpenID Connect).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use url::{Host, Url};

use super::DefinitionError;
use crate::SecretName;
use crate::login::RESERVED_PARAMETERS;
use crate::login::code::callback_path;

const CLOCK_SKEW_SECONDS_MAX: u64 = 300;
const EXPIRY_GRACE_SECONDS_MAX: u64 = 24 * 60 * 60;

/// The table `[oidc]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Oidc {
    /// The claim `iss` of its tokens, compared exactly. Discovery starts from this URL.
    pub issuer: String,
    /// The value that the claim `aud` must have or contain.
    pub audience: String,
    /// The JSON pointer (RFC 6901) to the claim that names the caller.
    #[serde(default = "default_subject_claim")]
    pub subject_claim: String,
    /// The JSON pointer to the claim with the caller's groups: a string, or a list of strings.
    #[serde(default = "default_groups_claim")]
    pub groups_claim: String,
    /// The difference between the clocks of the provider and a node that is tolerated.
    #[serde(default = "default_clock_skew_seconds")]
    pub clock_skew_seconds: u64,
    /// For how long a call that is already open continues after its token has expired.
    #[serde(default)]
    pub expiry_grace_seconds: u64,
    /// The certificates that the provider's server is verified with. The default is the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<SecretName>,
    /// The URL of the signing keys, in place of the one that discovery returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// A file with the signing keys. With it, no keys are fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_file: Option<SecretName>,
    /// A file with the bearer token that fetching the keys requires, as in Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_token_file: Option<SecretName>,
    /// Enables signing in to the console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<ConsoleLogin>,
    /// Enables `annals auth login`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cli: Option<CliLogin>,
}

/// The table `[oidc.console]`: the client for the authorization code flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsoleLogin {
    /// The id under which the console is registered with the provider.
    pub client_id: String,
    /// A file with the client's secret. Without one, the console is a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret_file: Option<SecretName>,
    /// The URL to which the provider sends the browser back. Its path is
    /// `/sign-in/<provider>/callback`.
    pub redirect_url: String,
    /// The scopes to request.
    #[serde(default = "default_console_scopes")]
    pub scopes: Vec<String>,
    /// Further parameters of the requests to the provider, such as `resource`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
}

/// The table `[oidc.cli]`: the public client for the device flow (RFC 8628).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CliLogin {
    /// The id under which the command line is registered with the provider.
    pub client_id: String,
    /// The scopes to request.
    #[serde(default = "default_cli_scopes")]
    pub scopes: Vec<String>,
    /// Further parameters of the requests to the provider, such as `resource`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
}

fn default_subject_claim() -> String {
    "/sub".to_owned()
}

fn default_groups_claim() -> String {
    "/groups".to_owned()
}

fn default_clock_skew_seconds() -> u64 {
    30
}

fn default_console_scopes() -> Vec<String> {
    vec!["openid".to_owned()]
}

fn default_cli_scopes() -> Vec<String> {
    vec!["openid".to_owned(), "offline_access".to_owned()]
}

/// Parses a URL that tokens or keys are exchanged with. It must use HTTPS, or HTTP on loopback.
///
/// # Errors
/// The string says what is wrong.
pub fn check_endpoint(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text).map_err(|_| "expected a URL")?;
    let is_loopback = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    let is_protected = url.scheme() == "https" || (url.scheme() == "http" && is_loopback);
    if !is_protected {
        return Err("the URL must use https, unless its host is loopback");
    }
    if !url.username().is_empty() || url.password().is_some() || url.fragment().is_some() {
        return Err("the URL must not have credentials or a fragment");
    }
    Ok(url)
}

fn check_parameters(
    key: &'static str,
    parameters: &BTreeMap<String, String>,
) -> Result<(), DefinitionError> {
    for name in parameters.keys() {
        if RESERVED_PARAMETERS.contains(&name.as_str()) {
            let problem = format!("`{name}` is a part of the protocol, and cannot be set here");
            return Err(DefinitionError::new(key, problem));
        }
    }
    Ok(())
}

impl ConsoleLogin {
    fn validate(&self, provider: &str) -> Result<(), DefinitionError> {
        const KEY: &str = "oidc.console.redirect_url";
        let url = check_endpoint(&self.redirect_url)
            .map_err(|problem| DefinitionError::new(KEY, problem))?;
        let path = callback_path(provider);
        if url.path() != path || url.query().is_some() {
            let problem = format!("expected the address of the console, followed by {path}");
            return Err(DefinitionError::new(KEY, problem));
        }
        if !self.scopes.iter().any(|scope| scope == "openid") {
            let problem = "must include openid, or the provider issues no ID token";
            return Err(DefinitionError::new("oidc.console.scopes", problem));
        }
        check_parameters("oidc.console.parameters", &self.parameters)
    }
}

impl Oidc {
    pub(super) fn validate(&self, provider: &str) -> Result<(), DefinitionError> {
        let check_url = |key, url: &str| match check_endpoint(url) {
            Ok(_) => Ok(()),
            Err(problem) => Err(DefinitionError::new(key, problem)),
        };

        // The claims. An issuer that is never contacted only has to match, as in old Kubernetes.
        let uses_discovery = self.jwks_file.is_none() && self.jwks_url.is_none();
        if uses_discovery || self.console.is_some() || self.cli.is_some() {
            check_url("oidc.issuer", &self.issuer)?;
        }
        for (key, value) in [
            ("oidc.issuer", &self.issuer),
            ("oidc.audience", &self.audience),
        ] {
            if value.is_empty() {
                return Err(DefinitionError::new(key, "must not be empty"));
            }
        }
        for (key, pointer) in [
            ("oidc.subject_claim", &self.subject_claim),
            ("oidc.groups_claim", &self.groups_claim),
        ] {
            if !pointer.starts_with('/') {
                let problem = "expected a JSON pointer, such as /realm_access/roles";
                return Err(DefinitionError::new(key, problem));
            }
        }
        for (key, seconds, max) in [
            (
                "oidc.clock_skew_seconds",
                self.clock_skew_seconds,
                CLOCK_SKEW_SECONDS_MAX,
            ),
            (
                "oidc.expiry_grace_seconds",
                self.expiry_grace_seconds,
                EXPIRY_GRACE_SECONDS_MAX,
            ),
        ] {
            if seconds > max {
                return Err(DefinitionError::new(key, format!("must not exceed {max}")));
            }
        }

        // The source of the keys.
        if let Some(url) = &self.jwks_url {
            check_url("oidc.jwks_url", url)?;
        }
        if self.jwks_file.is_some() && (self.jwks_url.is_some() || self.jwks_token_file.is_some()) {
            let problem = "cannot be combined with jwks_url or jwks_token_file";
            return Err(DefinitionError::new("oidc.jwks_file", problem));
        }

        // The clients.
        if let Some(console) = &self.console {
            self.check_client_id("oidc.console.client_id", &console.client_id)?;
            console.validate(provider)?;
        }
        if let Some(cli) = &self.cli {
            self.check_client_id("oidc.cli.client_id", &cli.client_id)?;
            check_parameters("oidc.cli.parameters", &cli.parameters)?;
        }
        Ok(())
    }

    /// The audience of an ID token is the id of its client. If that were the audience of this
    /// provider, ID tokens would be accepted as access tokens.
    fn check_client_id(&self, key: &'static str, client_id: &str) -> Result<(), DefinitionError> {
        if client_id.is_empty() {
            return Err(DefinitionError::new(key, "must not be empty"));
        }
        if client_id == self.audience {
            let problem = "must differ from oidc.audience, or ID tokens would grant access";
            return Err(DefinitionError::new(key, problem));
        }
        Ok(())
    }
}

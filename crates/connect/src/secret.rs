//! Secrets. A definition contains only their locations, because a secret could not be removed from the log.

use std::collections::VecDeque;
use std::path::PathBuf;

use annals_client::ErrorCode;
use parking_lot::Mutex;
use reqwest::Url;
use serde::Deserialize;

use crate::access::ConnectorAccess;
use crate::fault::{ConnectorFault, Result};

/// The number of values of one secret that are remembered. After a rotation, a connection may still use an earlier one.
const VALUES_KEPT: usize = 4;

/// The parameters of a URL that configure a connection to PostgreSQL or RabbitMQ. Any other parameter
/// could be a secret, so all others are rejected.
const POSTGRES_PARAMETERS: &[&str] = &[
    "application_name",
    "channel_binding",
    "connect_timeout",
    "dbname",
    "host",
    "hostaddr",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
    "load_balance_hosts",
    "options",
    "port",
    "sslmode",
    "sslnegotiation",
    "target_session_attrs",
    "tcp_user_timeout",
    "user",
];
const AMQP_PARAMETERS: &[&str] = &[
    "auth_mechanism",
    "channel_max",
    "connection_timeout",
    "frame_max",
    "heartbeat",
];

/// The location of a secret.
#[derive(Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct SecretPlace {
    source: SecretSource,
    /// The latest values that were read. Only those can have been sent, so only those can come back in an error.
    values: Mutex<VecDeque<String>>,
}

enum SecretSource {
    File(PathBuf),
    Env(String),
}

/// One secret, or several during a rotation.
#[derive(Default, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct SecretPlaces(pub(crate) Vec<SecretPlace>);

/// A URL without a password, a fragment, or a parameter that could be a secret.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct PublicUrl(pub(crate) Url);

/// The URL of an HTTP target.
#[derive(Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) enum ReceiverUrl {
    /// It is written in the definition.
    Public(PublicUrl),
    /// It is a secret, because its query or its path has a key.
    Secret(SecretPlace),
}

/// Returns the error for a definition that contains a secret, or might.
pub(crate) fn secret_in_definition(advice: &str) -> String {
    format!(
        "a definition must not contain a secret ({}): {advice}",
        ErrorCode::SecretInDefinition
    )
}

impl SecretPlace {
    /// Reads the current value of the secret, without a trailing line break.
    pub(crate) fn read(&self, access: &ConnectorAccess) -> Result<String> {
        let secret = match &self.source {
            SecretSource::File(path) => access.read_file(path)?,
            SecretSource::Env(name) => access.read_variable(name)?,
        };
        let mut values = self.values.lock();
        if !values.contains(&secret) {
            values.push_front(secret.clone());
            values.truncate(VALUES_KEPT);
        }
        Ok(secret)
    }

    /// Describes where the secret is, without its value.
    pub(crate) fn location(&self) -> String {
        match &self.source {
            SecretSource::File(path) => format!("the file {}", path.display()),
            SecretSource::Env(name) => format!("the variable {name}"),
        }
    }

    /// Returns the latest values that [`SecretPlace::read`] has returned.
    pub(crate) fn values_read(&self) -> Vec<String> {
        self.values.lock().iter().cloned().collect()
    }
}

// This is not derived, because the derived error would quote a secret that was written in place of its location.
impl TryFrom<toml::Value> for SecretPlace {
    type Error = String;

    fn try_from(value: toml::Value) -> std::result::Result<Self, String> {
        let only = value
            .as_table()
            .filter(|table| table.len() == 1)
            .and_then(|table| table.iter().next());
        let source = match only.map(|(key, value)| (key.as_str(), value.as_str())) {
            Some(("file", Some(path))) => SecretSource::File(path.into()),
            Some(("env", Some(name))) => SecretSource::Env(name.into()),
            _ => {
                return Err(secret_in_definition(
                    r#"use { file = "…" } or { env = "…" } instead"#,
                ));
            }
        };
        Ok(SecretPlace {
            source,
            values: Mutex::default(),
        })
    }
}

impl TryFrom<toml::Value> for SecretPlaces {
    type Error = String;

    fn try_from(value: toml::Value) -> std::result::Result<Self, Self::Error> {
        // An empty array is rejected like any other value that is not a secret's location.
        let values = match value {
            toml::Value::Array(values) if !values.is_empty() => values,
            single => vec![single],
        };
        values
            .into_iter()
            .map(SecretPlace::try_from)
            .collect::<std::result::Result<_, _>>()
            .map(SecretPlaces)
    }
}

impl TryFrom<String> for PublicUrl {
    type Error = String;

    fn try_from(text: String) -> std::result::Result<Self, String> {
        let url =
            Url::parse(&text).map_err(|error| format!("`url` is not a valid URL: {error}"))?;
        let is_http = is_http(&url);
        let allowed = match url.scheme() {
            "postgres" | "postgresql" => POSTGRES_PARAMETERS,
            "amqp" | "amqps" => AMQP_PARAMETERS,
            _ => &[],
        };
        let has_other_parameter = url
            .query_pairs()
            .any(|(name, _)| !allowed.contains(&name.as_ref()));
        // A password with a `/` or `?` that is not encoded ends up in the path or query,
        // and PostgreSQL's parser would still use it.
        let has_late_at_sign =
            url.path().contains('@') || url.query().is_some_and(|query| query.contains('@'));
        // In an HTTP URL, even the user can be an API key.
        let has_http_user = is_http && !url.username().is_empty();
        let has_login = url.password().is_some() || has_http_user || (!is_http && has_late_at_sign);
        if !has_login && !has_other_parameter && url.fragment().is_none() {
            return Ok(PublicUrl(url));
        }
        let advice = if is_http {
            r#"for a URL with credentials or a query, use url = { file = "…" } or { env = "…" }"#
        } else {
            r#"`url` must not have a password or an unknown parameter; use password = { file = "…" } or { env = "…" }"#
        };
        Err(secret_in_definition(advice))
    }
}

impl ReceiverUrl {
    /// Returns the current URL. Errors never contain it.
    pub(crate) fn read(&self, access: &ConnectorAccess) -> Result<Url> {
        match self {
            ReceiverUrl::Public(url) => Ok(url.0.clone()),
            ReceiverUrl::Secret(place) => {
                let url = Url::parse(&place.read(access)?).ok().filter(is_http);
                url.ok_or_else(|| {
                    ConnectorFault::Misconfigured(
                        "the secret for `url` is not an https:// or http:// URL".into(),
                    )
                })
            }
        }
    }
}

impl TryFrom<toml::Value> for ReceiverUrl {
    type Error = String;

    fn try_from(value: toml::Value) -> std::result::Result<Self, String> {
        let toml::Value::String(text) = value else {
            return SecretPlace::try_from(value).map(ReceiverUrl::Secret);
        };
        let url = PublicUrl::try_from(text)?;
        if is_http(&url.0) {
            Ok(ReceiverUrl::Public(url))
        } else {
            Err("`url` must start with https:// or http://".into())
        }
    }
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_could_hold_a_secret_is_rejected_and_not_repeated() {
        for url in [
            "https://h/?api_key=hunter2",
            "https://h/?hunter2",
            "https://h/#hunter2",
            "https://hunter2@h/",
            "postgres://u:hunter2@h/db",
            "postgres://u:1/hunter2@h/db",
            "postgres://h/db?pass%77ord=hunter2",
            "postgres://h/db?sslpassword=hunter2",
            "amqp://h/?key=hunter2",
            "nats://h?auth=hunter2",
        ] {
            let Err(error) = PublicUrl::try_from(url.to_owned()) else {
                panic!("{url} is accepted")
            };
            assert!(
                error.contains("ANN-2012") && !error.contains("hunter2"),
                "{error}"
            );
        }
        for url in [
            "https://h/@me",
            "postgres://u@h/db?sslmode=disable",
            "amqps://u@h/%2f?heartbeat=5",
        ] {
            assert!(PublicUrl::try_from(url.to_owned()).is_ok(), "{url}");
        }
    }
}

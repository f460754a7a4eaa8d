//! Secrets. A definition says only where the worker finds them: the log cannot forget one.

use std::path::PathBuf;

use reqwest::Url;
use serde::Deserialize;

use crate::fault::{ConnectorFault, Result};

const IN_THE_OPEN: &str =
    r#"a definition must not hold a secret (ANN-2012): write password = { file = "…" } or { env = "…" }"#;

/// The place of a secret.
#[derive(Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) enum SecretPlace {
    File(PathBuf),
    Env(String),
}

/// A URL without a password.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct PublicUrl(pub(crate) Url);

impl SecretPlace {
    /// Reads the secret as it is now, without a line break at its end.
    pub(crate) fn read(&self) -> Result<String> {
        let (text, place) = match self {
            SecretPlace::File(path) => {
                let whole = std::path::absolute(path).unwrap_or_else(|_| path.clone());
                (std::fs::read_to_string(path).ok(), format!("the file {}", whole.display()))
            }
            SecretPlace::Env(name) => (std::env::var(name).ok(), format!("the variable {name}")),
        };
        let text = text.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()).filter(|text| !text.is_empty());
        text.ok_or_else(|| ConnectorFault::Misconfigured(format!("{place} is missing, empty, or cannot be read")))
    }
}

// By hand, because the derived error would repeat the secret.
impl TryFrom<toml::Value> for SecretPlace {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> std::result::Result<Self, Self::Error> {
        let only = value.as_table().filter(|table| table.len() == 1).and_then(|table| table.iter().next());
        match only.map(|(key, value)| (key.as_str(), value.as_str())) {
            Some(("file", Some(path))) => Ok(SecretPlace::File(path.into())),
            Some(("env", Some(name))) => Ok(SecretPlace::Env(name.into())),
            _ => Err(IN_THE_OPEN),
        }
    }
}

impl TryFrom<String> for PublicUrl {
    type Error = String;

    fn try_from(text: String) -> std::result::Result<Self, String> {
        let url = Url::parse(&text).map_err(|error| format!("`url` is no URL: {error}"))?;
        let is_secret =
            |name: &str| ["password", "token", "secret"].iter().any(|word| name.to_lowercase().contains(word));
        if url.password().is_some() || url.query_pairs().any(|(name, _)| is_secret(&name)) {
            return Err(IN_THE_OPEN.to_owned());
        }
        Ok(PublicUrl(url))
    }
}

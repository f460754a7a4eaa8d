//! The setting `from` of a source.

use std::str::FromStr;

use annals_client::when::When;
use serde::Deserialize;

use super::InvalidConnector;

/// The event at which a connector starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum Beginning {
    /// The first event that exists.
    Start,
    /// The next event to be appended.
    End,
    /// The first event at or after this position or time.
    At(When),
}

impl FromStr for Beginning {
    type Err = InvalidConnector;

    fn from_str(text: &str) -> Result<Self, InvalidConnector> {
        match text {
            "start" => Ok(Beginning::Start),
            "end" => Ok(Beginning::End),
            _ => text.parse().map(Beginning::At).map_err(|error| {
                InvalidConnector(format!("neither start, end nor a point in time: {error}"))
            }),
        }
    }
}

impl TryFrom<toml::Value> for Beginning {
    type Error = InvalidConnector;

    fn try_from(value: toml::Value) -> Result<Self, InvalidConnector> {
        match value {
            toml::Value::String(text) => text.parse(),
            number_or_time => number_or_time.to_string().parse(),
        }
    }
}

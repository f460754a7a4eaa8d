//! The setting `from` of a source.

use std::str::FromStr;
use std::time::SystemTime;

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
    /// The event at this position of the log.
    Position(u64),
    /// The first event created at or after this time.
    Time(SystemTime),
}

impl FromStr for Beginning {
    type Err = InvalidConnector;

    fn from_str(text: &str) -> Result<Self, InvalidConnector> {
        if text == "start" {
            Ok(Beginning::Start)
        } else if text == "end" {
            Ok(Beginning::End)
        } else if let Ok(position) = text.parse() {
            Ok(Beginning::Position(position))
        } else if let Ok(time) = chrono::DateTime::parse_from_rfc3339(text) {
            Ok(Beginning::Time(time.into()))
        } else {
            let usage = "expected start, end, a position, or a time such as 2026-01-31T12:00:00Z";
            Err(InvalidConnector(usage.to_owned()))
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

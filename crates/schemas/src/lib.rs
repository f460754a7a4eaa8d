//! The JSON Schemas of event types. The admission gate and `annals schema` both validate through this crate, so
//! they agree about every event.
//!
//! The latest event of `$schemas` has all of them, as a [`Document`]. No rule of `apply` reads it.
//!
//! # Invariants
//! - A [`Validator`] opens no file and no connection, and its time is linear in the size of the data (`bounds`).
//! - No keyword or format is silently ignored, because a misspelt one would accept every event.
//! - A [`Violation`] quotes no value of the event. It can name a key.

#![forbid(unsafe_code)]

mod bounds;
mod formats;
mod inlining;
#[cfg(test)]
mod tests;
mod validator;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::bounds::{DIALECT, InvalidSchema};
pub use self::validator::{Validator, Violation, parse};

/// The type of the events in `$schemas`.
pub const EVENT_TYPE: &str = "$schemasChanged";

/// The maximum size of all schemas together, in bytes. Each change writes all of them.
/// Limit (schemas): INVALID_ARGUMENT.
pub const DOCUMENT_BYTES_MAX: usize = 1_000_000;

/// The schemas of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Document {
    /// The schema of each event type that has one.
    pub types: BTreeMap<String, Entry>,
}

/// The schema of one event type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// What happens to a new event that does not match.
    pub enforce: Enforcement,
    /// A JSON Schema of draft 2020-12 for the event's data.
    pub schema: Value,
}

/// What happens to a new event that does not match the schema of its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Enforcement {
    /// Its whole append is rejected.
    Reject,
    /// It is stored, and counted in a metric.
    Warn,
    /// Events are not validated. The schema only describes them.
    Off,
}

/// The reason why a [`Document`] cannot be stored.
#[derive(Debug, thiserror::Error)]
pub enum InvalidDocument {
    /// It exceeds [`DOCUMENT_BYTES_MAX`].
    #[error("all schemas together must not exceed {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge,
    /// It does not have the fields of a document.
    #[error("the document {0}")]
    Malformed(String),
    /// No event of an application can have this type.
    #[error("the type {0:?} cannot have a schema, because it is empty or starts with $")]
    Type(String),
    /// The schema of this type is invalid.
    #[error("the schema of {0} is invalid: {1}")]
    Schema(String, InvalidSchema),
}

impl Enforcement {
    /// Returns the name, as in the document.
    pub fn as_str(self) -> &'static str {
        match self {
            Enforcement::Reject => "reject",
            Enforcement::Warn => "warn",
            Enforcement::Off => "off",
        }
    }
}

impl Document {
    /// Parses the data of an event in `$schemas`. It does not examine the schemas.
    ///
    /// # Errors
    /// [`InvalidDocument::TooLarge`] or [`InvalidDocument::Malformed`].
    pub fn parse(data: &[u8]) -> Result<Document, InvalidDocument> {
        if data.len() > DOCUMENT_BYTES_MAX {
            return Err(InvalidDocument::TooLarge);
        }
        let tree = parse(data).map_err(InvalidDocument::Malformed)?;
        annals_json::from_value(tree)
            .map_err(|error| InvalidDocument::Malformed(format!("is malformed: {error}")))
    }

    /// Checks that every schema can be enforced. It compiles all of them.
    ///
    /// # Errors
    /// [`InvalidDocument::Type`] or [`InvalidDocument::Schema`].
    pub fn check(&self) -> Result<(), InvalidDocument> {
        for (event_type, entry) in &self.types {
            check_type(event_type)?;
            if let Err(invalid) = Validator::new(&entry.schema) {
                return Err(InvalidDocument::Schema(event_type.clone(), invalid));
            }
        }
        Ok(())
    }

    /// Returns the data of the event that stores it.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are strings")
    }
}

/// Checks that an event type can have a schema.
///
/// # Errors
/// [`InvalidDocument::Type`].
pub fn check_type(event_type: &str) -> Result<(), InvalidDocument> {
    if event_type.is_empty() || event_type.starts_with('$') {
        return Err(InvalidDocument::Type(event_type.to_owned()));
    }
    Ok(())
}

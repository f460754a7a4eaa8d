//! The naming conventions as a setting of the log. The rules themselves are in
//! [`annals_system_streams::conventions`].
//!
//! The latest event of [`STREAM`] has the conventions that are in force. They follow from the records,
//! so a catch-up, a restore and a verification find the same ones as `apply`.
//!
//! # Invariants
//! - All application events of a log are indexed by the same conventions. `apply` rejects a change once
//!   the log has such an event, so no index is ever rebuilt or partly filled.
//! - The conventions do not change while a projection exists, or after a connector was defined. Both
//!   read them once, when they start.
//! - Every event of [`STREAM`] is a valid document, and is never reclaimed.

pub use annals_system_streams::conventions::{
    CategoryEnd, CategoryRule, Conventions, EVENT_TYPE, InvalidConventions,
};
use annals_system_streams::metadata_keys::{CAUSATION_ID, CORRELATION_ID};
use annals_system_streams::names;
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::values::wire::{DecodeError, Input, put_bytes};
use crate::{Position, StreamName};

/// The stream whose latest event has the conventions.
pub const STREAM: &str = names::CONVENTIONS;

/// The maximum size of an event in `$conventions`, in bytes. `apply` parses it.
/// Limit (appends): INVALID_ARGUMENT.
pub const DOCUMENT_BYTES_MAX: usize = 4096;

/// The register of the conventions that are in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InForce {
    /// The position of the event that has them.
    pub position: Position,
    /// Their rule for categories. It is repeated here, because every event needs it.
    pub category: CategoryRule,
}

/// The reason why the data of an event is not a document of conventions.
#[derive(Debug, thiserror::Error)]
pub enum InvalidDocument {
    /// It exceeds [`DOCUMENT_BYTES_MAX`].
    #[error("the document must not exceed {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge,
    /// It is not a JSON object.
    #[error("the document must be a JSON object")]
    NotAnObject,
    /// It is malformed, or has an unknown key or a value that is not a string.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// It has a value that is not allowed.
    #[error(transparent)]
    Value(#[from] InvalidConventions),
}

/// The reason why `apply` rejects an event of [`STREAM`], and the whole command with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The event is not a valid document. The admission gate reports the details earlier.
    #[error("an event of {STREAM} is not a valid document")]
    Invalid = 0,
    /// The log has an event or a deletion of an application stream.
    #[error(
        "the naming conventions cannot be changed, because the log has application events that are \
         indexed by them. Export the events, run `annals log conventions update` on a new cluster, and import \
         them there"
    )]
    HasEvents = 1,
    /// A projection exists.
    #[error(
        "the naming conventions cannot be changed while projections exist. Delete them, set the \
         conventions, and create them again"
    )]
    HasProjections = 2,
    /// A connector was defined.
    #[error(
        "the naming conventions cannot be changed after a connector was defined. Run `annals \
         log conventions update` on a new cluster first"
    )]
    HasConnectors = 3,
}

/// The JSON form of conventions. A missing key has its default value.
#[derive(Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Document {
    category_separator: String,
    category_ends_at: String,
    correlation_key: String,
    causation_key: String,
}

impl Default for Document {
    fn default() -> Document {
        Document::of(CategoryRule::DEFAULT, CORRELATION_ID, CAUSATION_ID)
    }
}

impl Document {
    fn of(category: CategoryRule, correlation_key: &str, causation_key: &str) -> Document {
        Document {
            category_separator: category.separator().to_string(),
            category_ends_at: category.end().as_str().to_owned(),
            correlation_key: correlation_key.to_owned(),
            causation_key: causation_key.to_owned(),
        }
    }
}

/// Returns the name of [`STREAM`].
pub fn stream() -> StreamName {
    StreamName::new(STREAM).expect("our own names are valid")
}

/// Parses the data of an event of [`STREAM`].
///
/// # Errors
/// [`InvalidDocument`], with a message for the client.
pub fn parse(json: &[u8]) -> Result<Conventions, InvalidDocument> {
    if json.len() > DOCUMENT_BYTES_MAX {
        return Err(InvalidDocument::TooLarge);
    }
    // Serde would also accept a list of the values.
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err(InvalidDocument::NotAnObject);
    }
    let document: Document = annals_json::from_slice(json)?;
    let category = CategoryRule::new(&document.category_separator, &document.category_ends_at)?;
    let conventions =
        Conventions::new(category, &document.correlation_key, &document.causation_key)?;
    Ok(conventions)
}

/// Returns the data of the event that sets these conventions.
pub fn encode(conventions: &Conventions) -> Bytes {
    let document = Document::of(
        conventions.category(),
        conventions.correlation_key(),
        conventions.causation_key(),
    );
    let json = serde_json::to_vec(&document).expect("strings are serializable");
    Bytes::from(json)
}

impl InForce {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u64_le(self.position.get());
        put_bytes(out, self.category.separator().to_string().as_bytes());
        put_bytes(out, self.category.end().as_str().as_bytes());
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<InForce, DecodeError> {
        let mut input = Input::new(bytes);
        let position = input.position()?;
        let separator = input.text()?;
        let end = input.text()?;
        input.end()?;
        let category = CategoryRule::new(&separator, &end)
            .map_err(|_| DecodeError::Invalid("invalid rule for categories"))?;
        Ok(InForce { position, category })
    }
}

impl Rejection {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u8(self as u8);
    }

    pub(crate) fn read(input: &mut Input) -> Result<Rejection, DecodeError> {
        match input.u8()? {
            0 => Ok(Rejection::Invalid),
            1 => Ok(Rejection::HasEvents),
            2 => Ok(Rejection::HasProjections),
            3 => Ok(Rejection::HasConnectors),
            other => Err(DecodeError::tag("rejection of conventions", other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;

    #[test]
    fn a_document_is_read_as_it_was_written_and_missing_keys_have_their_defaults() {
        assert_eq!(parse(b" {}").expect("valid"), Conventions::default());

        let conventions = parse(br#"{"categorySeparator":"\"","correlationKey":"flow"}"#);
        let conventions = conventions.expect("valid");
        assert_eq!(conventions.category().category_of("a-b\"c"), Some("a-b"));
        assert_eq!(conventions.correlation_key(), "flow");
        assert_eq!(conventions.causation_key(), CAUSATION_ID);
        assert_eq!(parse(&encode(&conventions)).expect("valid"), conventions);
    }

    #[test]
    fn a_document_that_could_be_misread_is_rejected() {
        let padded = format!("{{}}{}", " ".repeat(DOCUMENT_BYTES_MAX));
        for json in [
            "",
            "[]",
            r#"{"separator":":"}"#,
            r#"{"categorySeparator":null}"#,
            r#"{"categorySeparator":":","categorySeparator":"/"}"#,
            r#"{"categoryEndsAt":"Last"}"#,
            r#"{"correlationKey":""}"#,
            &padded,
        ] {
            assert!(parse(json.as_bytes()).is_err(), "{json}");
        }
    }

    #[test]
    fn a_rejection_is_forwarded_unchanged() {
        for rejection in [
            Rejection::Invalid,
            Rejection::HasEvents,
            Rejection::HasProjections,
            Rejection::HasConnectors,
        ] {
            let outcome = Outcome::Conventions(rejection);
            assert_eq!(Outcome::decode(outcome.encode()), Ok(outcome));
        }
    }
}

//! The tags of events, which are stored as `$tags` in their metadata.
//!
//! Metadata can have 16 MB, and a tree of it would take many times that memory. So only the field with
//! the tags is parsed, and the others are skipped.

use std::fmt;

use annals_json::{Parser, for_each_field};
use annals_system_streams::metadata_keys::TAGS;
use serde::de::{Deserializer as _, SeqAccess, Visitor};
use serde_json::Value;
use tonic::Status;

use crate::{Error, NewEvent, Recorded};

// The server's limits. It rejects other tags, but imported events can have them.
pub(crate) const PER_EVENT_MAX: usize = 32;
const BYTES_MAX: usize = 256;

impl NewEvent {
    /// Adds tags to the metadata, as `$tags`. Tags are never erased, so hash personal identifiers.
    ///
    /// # Errors
    /// The metadata is neither empty nor a JSON object, or has tags already.
    pub fn with_tags(
        mut self,
        tags: impl IntoIterator<Item: Into<String>>,
    ) -> Result<NewEvent, Error> {
        let tags: Vec<String> = tags.into_iter().map(Into::into).collect();
        if tags.is_empty() {
            return Ok(self);
        }
        let object = match self.metadata.trim_ascii() {
            [] => b"{}",
            object => object,
        };
        let Some(Fields { count, tags: None }) = Fields::of(object) else {
            let why = format!("to get tags, the metadata must be a JSON object without {TAGS}");
            return Err(Status::invalid_argument(why).into());
        };

        // Keep the bytes of the other fields, because parsing rounds large numbers.
        let separator = if count == 0 { "" } else { "," };
        let field = format!(r#"{separator}"{TAGS}":{}}}"#, Value::from(tags));
        let before_brace = &object[..object.len() - 1];
        self.metadata = [before_brace, field.as_bytes()].concat().into();
        Ok(self)
    }

    /// Returns the valid tags in `$tags` of the metadata, each once.
    pub fn tags(&self) -> Vec<String> {
        tags_in(&self.metadata)
    }
}

impl Recorded {
    /// Returns the valid tags in `$tags` of the metadata, each once. Events of system streams have none.
    pub fn tags(&self) -> Vec<String> {
        if self.stream.starts_with('$') {
            return Vec::new();
        }
        tags_in(&self.metadata)
    }
}

fn tags_in(metadata: &[u8]) -> Vec<String> {
    let Some(list) = Fields::of(metadata).and_then(|fields| fields.tags) else {
        return Vec::new();
    };
    let mut parser = Parser::of_str(list);
    let tags = parser.document().deserialize_seq(TagsVisitor);
    tags.unwrap_or_default()
}

/// What matters here about the fields of a JSON object.
#[derive(Default)]
struct Fields<'a> {
    count: usize,
    /// The value of the last `$tags`, which is the one that the server indexes.
    tags: Option<&'a str>,
}

impl<'a> Fields<'a> {
    /// Returns `None` unless the bytes are one JSON object.
    fn of(json: &'a [u8]) -> Option<Fields<'a>> {
        let mut fields = Fields::default();
        let parsed = for_each_field(json, |key, value| {
            fields.count += 1;
            if key == TAGS {
                fields.tags = Some(value);
            }
        });
        parsed.ok()?;
        Some(fields)
    }
}

struct TagsVisitor;

impl<'a> Visitor<'a> for TagsVisitor {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of strings")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<Vec<String>, A::Error> {
        let mut tags = Vec::new();
        while let Some(tag) = items.next_element::<String>()? {
            let is_valid = (1..=BYTES_MAX).contains(&tag.len()) && !tag.contains(char::is_control);
            if is_valid && tags.len() < PER_EVENT_MAX && !tags.contains(&tag) {
                tags.push(tag);
            }
        }
        Ok(tags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_read_as_the_server_indexes_them() {
        let nested = format!(
            r#"{{"x":{}{},"$tags":["a","b"]}}"#,
            "[".repeat(200),
            "]".repeat(200)
        );
        for metadata in [
            r#"{"\u0024tags":["a","b","a"]}"#,
            r#"{"$tags":["c"],"x":1e999,"$tags":["a","b"]}"#,
            &nested,
        ] {
            assert_eq!(tags_in(metadata.as_bytes()), ["a", "b"], "{metadata}");
        }
        for metadata in ["", "[]", r#"{"$tags":null}"#, r#"{"x":{"$tags":["a"]}}"#] {
            assert!(tags_in(metadata.as_bytes()).is_empty(), "{metadata}");
        }
    }

    #[test]
    fn tags_are_added_without_changing_other_fields() {
        let tagged = |metadata: &'static str| {
            let event = NewEvent {
                metadata: metadata.into(),
                ..NewEvent::new("T", true, "{}")
            };
            event.with_tags(["a"]).ok().map(|event| event.metadata)
        };
        assert_eq!(tagged(""), Some(r#"{"$tags":["a"]}"#.into()));
        assert_eq!(tagged("{ } "), Some(r#"{ "$tags":["a"]}"#.into()));
        assert_eq!(
            tagged(r#"{"n":1e999}"#),
            Some(r#"{"n":1e999,"$tags":["a"]}"#.into())
        );
        for metadata in ["5", "{", "{}{}", r#"{"$tags":[]}"#] {
            assert_eq!(tagged(metadata), None, "{metadata}");
        }
    }
}

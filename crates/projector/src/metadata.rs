//! Builds the metadata of the events that a script emits.
//!
//! # Invariants
//! - A key that the table of reserved keys drops never passes, wherever the script took it from. A script
//!   can replace the built-in functions that the prelude uses, so this is decided here and not there.
//! - An emitted event has tags only if the script has passed them separately.

use annals_json::{WrongShape, for_each_field, last_value};
use annals_system_streams::metadata_keys::{CAUSED_BY, CORRELATION_ID, OnEmit, ReservedKey, TAGS};
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::messages::Event;

/// The event that emitted events name as their cause.
#[derive(Default)]
pub(crate) struct Cause {
    pub(crate) id: String,
    pub(crate) metadata: Bytes,
    /// See [`Event::correlation_key`].
    pub(crate) correlation_key: Option<String>,
}

/// The part of an emitted event's metadata that its script has chosen.
#[derive(Default)]
pub(crate) struct ScriptFields {
    /// Members of a JSON object, each followed by a comma.
    members: String,
    /// True if the script has set `$correlationId`.
    is_correlated: bool,
    /// True if the script's metadata had tags, and it has passed none separately.
    pub(crate) has_lost_tags: bool,
}

/// Returns a JSON object with `$causedBy` and the correlation id, for an event that this one has caused.
pub fn causation_metadata(cause: &Event) -> String {
    let cause = Cause {
        id: cause.id.clone(),
        metadata: cause.metadata.clone(),
        correlation_key: cause.correlation_key.clone(),
    };
    cause.complete(&ScriptFields::default())
}

impl ScriptFields {
    /// Takes what an emit keeps from the script's metadata, and adds its tags. The server validates those.
    ///
    /// # Errors
    /// `metadata` is not a JSON object, or `tags` is not JSON.
    pub(crate) fn new(metadata: &str, tags: Option<&str>) -> Result<ScriptFields, WrongShape> {
        let mut fields = ScriptFields::default();
        for_each_field(metadata.as_bytes(), |key, value| {
            fields.is_correlated |= key == CORRELATION_ID;
            fields.has_lost_tags |= key == TAGS && tags.is_none();
            match ReservedKey::of(key).map(|row| row.on_emit) {
                None | Some(OnEmit::Kept) => fields.push(key, value),
                Some(OnEmit::Dropped) => {}
            }
        })?;
        if let Some(tags) = tags {
            annals_json::from_str::<IgnoredAny>(tags).map_err(|_| WrongShape)?;
            fields.push(TAGS, tags);
        }
        Ok(fields)
    }

    fn push(&mut self, key: &str, json: &str) {
        self.members
            .push_str(&format!("{}:{json},", Value::from(key)));
    }
}

impl Cause {
    /// Returns the metadata of an emitted event. It inherits the correlation id, unless the script has set one.
    pub(crate) fn complete(&self, fields: &ScriptFields) -> String {
        let id = Value::from(self.id.as_str());
        let mut metadata = format!(r#"{{{}"{CAUSED_BY}":{id}"#, fields.members);
        if !fields.is_correlated
            && let Some(id) = last_value(&self.metadata, CORRELATION_ID)
        {
            metadata.push_str(&format!(r#","{CORRELATION_ID}":{id}"#));
        }
        metadata.push('}');

        // A custom key takes precedence over `$correlationId`, so it must not override the script's choice.
        if !fields.is_correlated
            && let Some(key) = &self.correlation_key
            && let Some(id) = last_value(&self.metadata, key)
            && last_value(metadata.as_bytes(), key).is_none()
        {
            let member = format!(",{}:{id}", Value::from(key.as_str()));
            metadata.insert_str(metadata.len() - 1, &member);
        }
        metadata
    }
}

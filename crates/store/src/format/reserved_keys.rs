//! Checks the metadata of a new event against the table of reserved keys ([`metadata_keys`]).
//!
//! The check is here because the metadata is JSON or a protobuf `Struct`, and this crate reads both. It is for the
//! admission gate. `apply` never calls it, so a row can change without changing how an old log is decided.

use annals_core::system_streams::metadata_keys::{self, Value, Writer};
use annals_core::system_streams::{StreamKind, kind_of};
use annals_core::tag::TagError;
use annals_core::{Event, StreamName, metadata};

use crate::format::correlation::value_in;
use crate::format::tags::tags_of;

/// The reason why the metadata of an event is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMetadata {
    /// The tags would not be indexed completely.
    #[error(transparent)]
    Tags(#[from] TagError),
    /// The metadata has a key of [`Writer::Nobody`].
    #[error("the metadata key {0} is reserved for responses of the server")]
    OnlyInResponses(&'static str),
}

/// Checks the metadata of an event that is about to be written to a stream.
///
/// # Errors
/// The first key that breaks the rule of its row.
pub fn check_reserved_keys(stream: &StreamName, event: &Event) -> Result<(), InvalidMetadata> {
    // Every reserved key has a `$`, which an escape may spell. Most metadata has neither.
    if memchr::memchr2(b'$', b'\\', event.metadata()).is_none() {
        return Ok(());
    }
    // A parked event of a connector has the metadata as the worker has received it.
    if kind_of(stream.as_str()) == Some(StreamKind::Connector) {
        return Ok(());
    }

    for key in metadata_keys::TABLE {
        match key.writer {
            Writer::Application => check_value(key.value, stream, event)?,
            Writer::Annals => {}
            Writer::Nobody => {
                if has_key(event, key.name) {
                    return Err(InvalidMetadata::OnlyInResponses(key.name));
                }
            }
        }
    }
    Ok(())
}

fn check_value(value: Value, stream: &StreamName, event: &Event) -> Result<(), InvalidMetadata> {
    match value {
        Value::Tags => match tags_of(event).problem() {
            // A snapshot may copy the metadata of an event. No query ever matches it.
            Some(problem) if !stream.is_system() || stream.timer_of().is_some() => {
                Err(problem.into())
            }
            Some(_) | None => Ok(()),
        },
        // The gate compares the revision in a snapshot with the length of its stream, and parses timers.
        Value::Revision | Value::Time => Ok(()),
        // Readers treat an invalid value as absent.
        Value::Id | Value::Text | Value::Number | Value::Numbers | Value::Flag | Value::Object => {
            Ok(())
        }
    }
}

fn has_key(event: &Event, key: &str) -> bool {
    if event.properties().is_struct() {
        value_in(event.metadata(), key).is_some()
    } else {
        metadata::has_key(event.metadata(), key)
    }
}

#[cfg(test)]
mod tests {
    use annals_core::{Content, EventId, EventType, Properties};
    use bytes::Bytes;
    use uuid::Uuid;

    use super::*;

    fn check(
        stream: &'static str,
        properties: Properties,
        metadata: &[u8],
    ) -> Result<(), InvalidMetadata> {
        let event = Event::new(
            EventId::new(Uuid::from_u128(1)).expect("an id"),
            EventType::new("T").expect("a type"),
            Content::Json,
            properties,
            Bytes::copy_from_slice(metadata),
            Bytes::new(),
        );
        check_reserved_keys(&StreamName::new(stream).expect("a name"), &event)
    }

    /// Returns a protobuf `Struct` that has `true` under a key.
    fn struct_with(key: &str) -> Vec<u8> {
        let length = u8::try_from(key.len()).expect("a short key");
        let header = [0x0a, length + 6, 0x0a, length];
        let value = [0x12, 2, 0x20, 1];
        [&header[..], key.as_bytes(), &value[..]].concat()
    }

    #[test]
    fn every_row_is_enforced_in_every_encoding() {
        for key in metadata_keys::TABLE {
            let expected = if key.writer == Writer::Nobody {
                Err(InvalidMetadata::OnlyInResponses(key.name))
            } else if key.value == Value::Tags {
                Err(InvalidMetadata::Tags(TagError::NotAList))
            } else {
                Ok(())
            };
            let plain = format!(r#"{{"a":1,"{}":true}}"#, key.name);
            let escaped = plain.replace('$', r"\u0024");
            for (properties, metadata) in [
                (Properties::Opaque, plain.into_bytes()),
                (Properties::Opaque, escaped.into_bytes()),
                (Properties::Struct, struct_with(key.name)),
            ] {
                assert_eq!(
                    check("a-1", properties, &metadata),
                    expected,
                    "{}",
                    key.name
                );
            }
        }
    }

    #[test]
    fn unknown_keys_and_mentions_of_reserved_ones_pass() {
        for metadata in [
            r#"{"$traceId":[]}"#,
            r#"{"a":"$propertiesError"}"#,
            r#"{"a":{"$propertiesError":"x","$tags":1}}"#,
            "$propertiesError",
        ] {
            let checked = check("a-1", Properties::Opaque, metadata.as_bytes());
            assert_eq!(checked, Ok(()), "{metadata}");
        }
    }

    #[test]
    fn system_streams_may_hold_copies_of_metadata() {
        let invalid_tags = br#"{"$tags":1}"#;
        let from_a_response = br#"{"$propertiesError":"too large"}"#;
        let opaque = Properties::Opaque;
        assert_eq!(check("$snapshot-s@a", opaque, invalid_tags), Ok(()));
        assert_eq!(check("$connector-c", opaque, from_a_response), Ok(()));
        // An export has the snapshots, and an import would reject this one.
        assert!(check("$snapshot-s@a", opaque, from_a_response).is_err());
    }
}

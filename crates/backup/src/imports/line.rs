//! The events of an import, and the hash over many of them.
//!
//! A line has the [JSON form of an event](annals_client::event_json). An import needs only `stream`, `id` and
//! `type`. It ignores `createdBy`, because the author of an imported event is the importer.

use annals_client::event_json::EventInput;
use annals_core::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE};
use annals_core::{Timestamp, rfc3339, snapshot};
use bytes::Bytes;
use uuid::Uuid;

use crate::error::Error;

/// Bytes of one line: an event of the largest size in base64.
pub const LINE_BYTES_MAX: usize = 48 * 1024 * 1024;

/// An event in a server-independent form, for export and import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortableEvent {
    /// Its stream.
    pub stream: String,
    /// Its revision in the source, if that is known.
    pub revision: Option<u64>,
    /// Its id.
    pub id: Uuid,
    /// Its type.
    pub event_type: String,
    /// True if the data is labelled as JSON.
    pub json: bool,
    /// When it was recorded.
    pub created: Option<Timestamp>,
    /// Its author in the source. No import sends it, and [`Rolling`] does not cover it.
    pub created_by: Option<String>,
    /// Metadata.
    pub metadata: Bytes,
    /// Data.
    pub data: Bytes,
}

impl PortableEvent {
    /// True for the placeholder of a redacted event. An import stores it as a redacted stub.
    pub fn is_placeholder(&self) -> bool {
        self.event_type == ERASED_EVENT_TYPE && self.data == "{}" && self.metadata.is_empty()
    }

    /// True if it stands for a missing event ([`crate::stubs`]). In a source, it says that its stream has
    /// reached its revision.
    pub fn is_stub(&self) -> bool {
        self.event_type == SCAVENGED_EVENT_TYPE
    }

    /// True if it sets a timer with `$ifRevision`.
    pub fn is_conditional_timer(&self) -> bool {
        if annals_core::timer::split(&self.stream).is_none() {
            return false;
        }
        let setting =
            annals_store::TimerSetting::parse(&self.metadata, annals_core::Properties::Opaque);
        setting.is_ok_and(|setting| setting.if_revision.is_some())
    }

    /// True if it permanently deletes its stream.
    pub fn is_tombstone(&self) -> bool {
        self.revision == Some(TOMBSTONE) && self.event_type == TOMBSTONE_TYPE
    }

    /// Its approximate size in bytes.
    pub fn size(&self) -> usize {
        100 + self.stream.len() + self.event_type.len() + self.metadata.len() + self.data.len()
    }
}

impl From<annals_client::Recorded> for PortableEvent {
    fn from(event: annals_client::Recorded) -> Self {
        PortableEvent {
            json: event.is_json(),
            created: Some(Timestamp::from(event.created)),
            created_by: event.created_by,
            stream: event.stream,
            revision: Some(event.revision),
            id: event.id,
            event_type: event.event_type,
            metadata: event.metadata,
            data: event.data,
        }
    }
}

/// Decodes an event from a line.
///
/// # Errors
/// [`Error::Invalid`] if the line is not a valid event.
pub fn decode(line: &str) -> Result<PortableEvent, Error> {
    convert(parse(line)?)
}

/// Parses a line, so that the caller can fill in fields before [`convert`].
///
/// # Errors
/// [`Error::Invalid`] if the line does not have the form of an event.
pub fn parse(line: &str) -> Result<EventInput<'_>, Error> {
    EventInput::for_import(line).map_err(|error| Error::Invalid(error.to_string()))
}

/// Returns the event of a parsed line.
///
/// # Errors
/// [`Error::Invalid`] if a field is missing or invalid.
pub fn convert(mut input: EventInput<'_>) -> Result<PortableEvent, Error> {
    let missing = |field: &str| Error::Invalid(format!("missing field `{field}`"));
    let stream = input.stream.take().ok_or_else(|| missing("stream"))?;
    let id = input.id.ok_or_else(|| missing("id"))?;
    let revision = input.revision;
    let created = input.created.as_deref().map(parse_created).transpose()?;
    let created_by = input.created_by();
    let event = input
        .into_event(&stream, id)
        .map_err(|error| Error::Invalid(error.to_string()))?;
    Ok(PortableEvent {
        stream,
        revision,
        id,
        event_type: event.event_type,
        json: event.json,
        created,
        created_by,
        metadata: event.metadata,
        data: event.data,
    })
}

fn parse_created(text: &str) -> Result<Timestamp, Error> {
    if let Some(created) = rfc3339::parse(text) {
        return Ok(created);
    }

    // The calendar repeats every 400 years, so a time that is only too early is valid 2,000 years
    // later.
    let is_too_early = text.trim().split_at_checked(4).is_some_and(|(year, rest)| {
        let later = year
            .parse::<u32>()
            .ok()
            .map(|year| format!("{}{rest}", year + 2_000));
        later.is_some_and(|later| rfc3339::parse(&later).is_some())
    });
    let problem = if is_too_early {
        "is before 1970, the earliest time of a log; move it to the metadata"
    } else {
        "is not an RFC 3339 time"
    };
    Err(Error::Invalid(format!(
        "created is {text:?}, which {problem}"
    )))
}

/// A rolling hash over a sequence of events: the SHA-256 of the previous hash and the next event.
/// If `times` is set, it includes their timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rolling {
    state: [u8; 32],
    times: bool,
}

impl Rolling {
    /// Returns the hash of an empty sequence.
    pub fn new(times: bool) -> Rolling {
        Rolling {
            state: [0; 32],
            times,
        }
    }

    /// Adds an event, with its revision in the target. Placeholders are omitted, as in a read of the log.
    pub fn add(&mut self, event: &PortableEvent, revision: u64) {
        if event.is_placeholder() {
            return;
        }
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        digest.update(&self.state);
        for part in [
            event.stream.as_bytes(),
            event.event_type.as_bytes(),
            &event.metadata,
            &event.data,
        ] {
            digest.update(&(part.len() as u64).to_le_bytes());
            digest.update(part);
        }
        digest.update(event.id.as_bytes());
        digest.update(&revision.to_le_bytes());
        digest.update(&[u8::from(event.json)]);
        if self.times {
            digest.update(
                &event
                    .created
                    .map_or(u64::MAX, Timestamp::ticks)
                    .to_le_bytes(),
            );
        }
        self.state.copy_from_slice(digest.finish().as_ref());
    }
}

impl std::fmt::Display for Rolling {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.state
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The revision of the event that ends a stream.
pub const TOMBSTONE: u64 = i64::MAX as u64;

/// Its type.
pub const TOMBSTONE_TYPE: &str = "$streamDeleted";

/// Splits the name of a snapshot stream into the name of the snapshots and the stream that they
/// cover.
pub fn snapshot_parts(stream: &str) -> Option<(&str, &str)> {
    snapshot::split(stream.strip_prefix(snapshot::PREFIX)?)
}

/// An event to import, with its place in the source.
#[derive(Clone, Debug)]
pub struct Incoming {
    /// The event.
    pub event: PortableEvent,
    /// Its position or line in the source. 0 for a stub, after which no import can be resumed.
    pub place: u64,
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use annals_client::Recorded;
    use annals_client::event::{BINARY, JSON};
    use annals_client::event_json::EventJson;
    use proptest::prelude::*;

    use super::*;

    /// Returns the first event of a stream, with JSON data and without a timestamp.
    pub(crate) fn event(stream: &str, event_type: &str, data: &str) -> PortableEvent {
        PortableEvent {
            stream: stream.into(),
            revision: Some(0),
            id: Uuid::from_u128(1),
            event_type: event_type.into(),
            json: true,
            created: None,
            created_by: None,
            metadata: Bytes::new(),
            data: Bytes::copy_from_slice(data.as_bytes()),
        }
    }

    fn encodable(json: bool, metadata: &[u8], data: &[u8]) -> PortableEvent {
        PortableEvent {
            stream: "order-\"1".into(),
            revision: Some(3),
            id: Uuid::from_u128(5),
            event_type: "T".into(),
            json,
            created: Some(Timestamp::from_ticks(17_000_000_001_234_567)),
            created_by: Some("ada".into()),
            metadata: Bytes::copy_from_slice(metadata),
            data: Bytes::copy_from_slice(data),
        }
    }

    /// An import is the way over from the data of earlier programs. Never change these lines.
    #[test]
    fn an_export_from_before_the_first_release_is_read() {
        let head = r#"{"stream":"order-\"1","revision":3,"position":9,"id":"00000000-0000-0000-0000-000000000005","type":"T","created":"2023-11-14T22:13:20.1234567Z","createdBy":"ada","#;
        for (rest, expected) in [
            (r#""json":true}"#, encodable(true, b"", b"")),
            (
                r#""json":true,"data":{"a": 1.50},"metadata":{"base64":"/wA="}}"#,
                encodable(true, br#"{"base64":"/wA="}"#, br#"{"a": 1.50}"#),
            ),
            (
                r#""json":false,"dataBase64":"e30=","metadataBase64":"/wA="}"#,
                encodable(false, b"\xff\x00", b"{}"),
            ),
            (
                r#""json":true,"dataBase64":"ewp9","metadataBase64":"bnVsbA=="}"#,
                encodable(true, b"null", b"{\n}"),
            ),
            (
                r#""json":true,"data":1,"metadata":{"$tags":"invalid"}}"#,
                encodable(true, br#"{"$tags":"invalid"}"#, b"1"),
            ),
        ] {
            let line = format!("{head}{rest}");
            assert_eq!(decode(&line).expect("readable"), expected, "{line}");
        }
    }

    proptest! {
        #[test]
        fn an_import_of_an_export_has_the_same_event(
            data: Vec<u8>,
            metadata: Vec<u8>,
            json: bool,
            ticks in 0..100_000_000_000_000_000_u64,
        ) {
            let recorded = Recorded {
                stream: "order-1".into(),
                revision: 3,
                position: 9,
                id: Uuid::from_u128(5),
                event_type: "T".into(),
                created: UNIX_EPOCH + Duration::from_nanos(ticks * 100),
                created_by: Some("ada".into()),
                content_type: String::from(if json { JSON } else { BINARY }),
                metadata: metadata.into(),
                data: data.into(),
            };
            let line = EventJson::new(&recorded).to_line();
            prop_assert_eq!(decode(&line).expect("readable"), PortableEvent::from(recorded));
        }
    }

    #[test]
    fn a_minimal_line_is_accepted_and_an_invalid_one_is_rejected() {
        let id = "00000000-0000-0000-0000-000000000005";
        let least = decode(&format!(r#"{{"stream":"a","id":"{id}","type":"T"}}"#)).expect("enough");
        assert_eq!(
            (least.json, least.created, least.data.len()),
            (false, None, 0)
        );
        for line in [
            "",
            "[]",
            r#"{"stream":"a","type":"T"}"#,
            &format!(r#"{{"stream":"a","id":"{id}","type":"T","created":"soon"}}"#),
            &format!(r#"{{"stream":"a","id":"{id}","type":"T","dataBase64":"%"}}"#),
            &format!(r#"{{"stream":"a","id":"{id}","type":"T","data":1,"dataBase64":""}}"#),
        ] {
            assert!(matches!(decode(line), Err(Error::Invalid(_))), "{line}");
        }
    }

    #[test]
    fn the_hash_covers_order_and_content_and_optionally_times() {
        let first = encodable(true, b"", b"1");
        let second = encodable(true, b"", b"2");
        let hash = |events: &[&PortableEvent], times| {
            let mut rolling = Rolling::new(times);
            events
                .iter()
                .zip(0..)
                .for_each(|(event, revision)| rolling.add(event, revision));
            rolling
        };
        assert_eq!(
            hash(&[&first, &second], false),
            hash(&[&first, &second], false)
        );
        assert_ne!(
            hash(&[&first, &second], false),
            hash(&[&second, &first], false)
        );
        assert_ne!(
            hash(&[&first], false),
            hash(&[&encodable(false, b"", b"1")], false)
        );
        assert_ne!(
            hash(&[&encodable(true, b"1", b"")], false),
            hash(&[&encodable(true, b"", b"1")], false)
        );
        let later = PortableEvent {
            created: None,
            ..first.clone()
        };
        assert_eq!(hash(&[&first], false), hash(&[&later], false));
        assert_ne!(hash(&[&first], true), hash(&[&later], true));

        // An import changes the author, and must still arrive at the hash of the export.
        let imported = PortableEvent {
            created_by: Some("importer".into()),
            ..first.clone()
        };
        assert_eq!(hash(&[&first], true), hash(&[&imported], true));
    }
}

//! Conversion between the protocol's messages and our types.
//!
//! Requests are parsed here once: past this file, no name, id, type or revision is unvalidated.
//! Responses have every oneof set that some client unwraps.

use std::time::SystemTime;

use annals_core::limits::EVENT_BYTES_MAX;
use annals_core::system_streams::metadata_keys::PROPERTIES_ERROR;
use annals_core::{
    Content, Event, EventId, EventType, Expected, Period, PointInTime, Properties, Revision,
    StreamName, moment,
};
use annals_log::Failure;
use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
use annals_proto::event_store::client::{StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid};
use annals_reading::metadata::properties_as_json;
use bytes::Bytes;
use bytestring::ByteString;
use uuid::Uuid;

/// The metadata keys of every v1 event, in both directions. `created` appears only in responses. If
/// one is missing or malformed, the .NET client throws and the Go client exits.
pub const TYPE: &str = "type";
/// The metadata key of the content type.
pub const CONTENT_TYPE: &str = "content-type";
/// The metadata key of an event's time.
pub const CREATED: &str = "created";

/// The metadata key of an event's author. It appears only in responses, and only if there is one.
pub const CREATED_BY: &str = "created-by";

const JSON: &str = "application/json";
const BINARY: &str = "application/octet-stream";

/// The form of ids in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ids {
    /// Two halves of 64 bits.
    Structured,
    /// 36 characters.
    Text,
}

/// Returns the UUID in a message. Clients send either form.
pub fn uuid(wire: Option<&WireUuid>, field: &str) -> Result<Uuid, Failure> {
    let missing = || Failure::invalid(field, format!("{field} is missing"));
    match wire
        .and_then(|wire| wire.value.as_ref())
        .ok_or_else(missing)?
    {
        wire_uuid::Value::Structured(halves) => Ok(Uuid::from_u64_pair(
            halves.most_significant_bits.cast_unsigned(),
            halves.least_significant_bits.cast_unsigned(),
        )),
        wire_uuid::Value::String(text) => Uuid::parse_str(text).map_err(|_| {
            Failure::invalid(
                field,
                format!("{field} is not a UUID: {:?}", shortened(text)),
            )
        }),
    }
}

/// Converts an id into the form that the client has requested.
pub fn wire_uuid(id: Uuid, form: Ids) -> WireUuid {
    let value = match form {
        Ids::Structured => {
            let (most, least) = id.as_u64_pair();
            wire_uuid::Value::Structured(wire_uuid::Structured {
                most_significant_bits: most.cast_signed(),
                least_significant_bits: least.cast_signed(),
            })
        }
        Ids::Text => wire_uuid::Value::String(id.to_string()),
    };
    WireUuid { value: Some(value) }
}

/// Parses the name of a stream.
pub fn stream(wire: Option<StreamIdentifier>) -> Result<StreamName, Failure> {
    let wire =
        wire.ok_or_else(|| Failure::invalid("stream_identifier", "the stream's name is missing"))?;
    Ok(StreamName::from_utf8(wire.stream_name)?)
}

/// Parses a stream name, and the point in time or the range that it specifies, if any.
///
/// # Errors
/// [`Failure::Invalid`]: the name or its point in time is invalid.
pub fn stream_at(wire: Option<StreamIdentifier>) -> Result<(StreamName, Option<Period>), Failure> {
    let is_of_past = |name: &StreamIdentifier| name.stream_name.starts_with(moment::AT.as_bytes());
    let Some(wire) = wire.as_ref().filter(|name| is_of_past(name)) else {
        return Ok((stream(wire)?, None));
    };
    let invalid =
        |why: &dyn std::fmt::Display| Failure::invalid("stream_identifier", why.to_string());
    let name = std::str::from_utf8(&wire.stream_name).map_err(|error| invalid(&error))?;
    let (moment, rest) = moment::split_name(name, SystemTime::now().into())
        .expect("the name has the point-in-time prefix")
        .map_err(|error| invalid(&error))?;
    if rest.starts_with(moment::AT) {
        return Err(invalid(
            &"a stream name can specify only one point in time or range",
        ));
    }
    // A slice would keep the point in time in memory, which can have any length.
    Ok((StreamName::new(rest.to_owned())?, Some(moment)))
}

/// Returns the point after which a subscription or a consumer group starts.
///
/// # Errors
/// [`Failure::Invalid`]: the period has an upper bound.
pub fn subscription_start(period: Period) -> Result<PointInTime, Failure> {
    period.subscription_start().ok_or_else(|| {
        Failure::invalid(
            "stream_identifier",
            "a subscription does not end, so its range cannot have an upper bound: use a read",
        )
    })
}

/// Returns the expectation for a revision that was sent as a number.
///
/// 2^64 - 1 is -1 without a sign and means "no stream", as in KurrentDB. The .NET client sends it
/// for `StreamRevision.None`.
pub fn exactly(revision: u64) -> Result<Expected, Failure> {
    if revision == u64::MAX {
        return Ok(Expected::NoStream);
    }
    Revision::new(revision)
        .map(Expected::Exactly)
        .ok_or_else(|| {
            Failure::invalid(
                "expected_stream_revision",
                format!("an expected revision must be below 2^63, not {revision}"),
            )
        })
}

/// Returns the failure for a request without an expected revision.
pub fn no_expectation() -> Failure {
    Failure::invalid(
        "expected_stream_revision",
        "the expected revision is missing",
    )
}

/// Returns the stream if clients may write to it.
///
/// # Errors
/// [`Failure::AccessDenied`] for virtual streams, such as indexes.
pub fn writable(stream: StreamName) -> Result<StreamName, Failure> {
    let written = stream.described();
    if written
        .as_ref()
        .unwrap_or(&stream)
        .as_str()
        .starts_with(moment::AT)
    {
        return Err(Failure::invalid(
            "stream_identifier",
            format!("{stream}: a point-in-time view is read-only"),
        ));
    }
    if is_virtual(&stream) {
        return Err(Failure::AccessDenied {
            operation: "streams:write",
            stream: stream.to_string(),
            who: None,
            reason: None,
        });
    }
    Ok(stream)
}

/// Returns the stream if clients may delete it.
///
/// # Errors
/// As [`writable`], and for metastreams.
pub fn deletable(stream: StreamName) -> Result<StreamName, Failure> {
    if stream.is_metastream() || is_virtual(&stream) {
        return Err(Failure::AccessDenied {
            operation: "streams:delete",
            stream: stream.to_string(),
            who: None,
            reason: None,
        });
    }
    Ok(stream)
}

/// Returns true for streams that nobody writes because they are derived from others, such as
/// indexes.
pub fn is_virtual(stream: &StreamName) -> bool {
    stream.is_virtual()
}

/// Returns an event of a v1 append, and its size as the protocol counts it.
pub fn proposed(
    stream: &StreamName,
    id: Option<&WireUuid>,
    metadata: Vec<MetadataEntry>,
    custom_metadata: Bytes,
    data: Bytes,
) -> Result<(Event, usize), Failure> {
    let id = event_id(uuid(id, "id")?, "id")?;
    let (event_type, content_type) = labels(metadata)?;
    let content = if content_type == JSON {
        Content::Json
    } else {
        Content::Binary
    };
    let event_type = EventType::new(event_type)?;
    let event = Event::new(
        id,
        event_type,
        content,
        Properties::Opaque,
        custom_metadata,
        data,
    );
    let size = measure(stream, &event)?;
    Ok((event, size))
}

/// Returns the size of an event: its data, its metadata, and twice the UTF-16 length of its type.
/// Properties count with the size of their largest representation in responses, so that every event
/// that can be written can be read.
///
/// # Errors
/// [`Failure::EventTooLarge`]
pub fn measure(stream: &StreamName, event: &Event) -> Result<usize, Failure> {
    /// As JSON, a property takes at most this many times its bytes: control characters in text take
    /// six times theirs.
    const GROWTH_MAX: usize = 8;
    /// The most bytes that the schema adds.
    const SCHEMA: usize = 16 * 1024;
    let stored = event.metadata().len();
    let besides = event.protocol_size() - stored;
    let may_grow =
        event.properties().is_struct() && besides + GROWTH_MAX * stored + SCHEMA > EVENT_BYTES_MAX;
    let metadata = if may_grow {
        let shown = properties_as_json(
            event.metadata(),
            event.event_type().as_str(),
            event.content(),
        );
        stored.max(shown.len())
    } else {
        stored
    };
    let size = besides + metadata;
    if size > EVENT_BYTES_MAX {
        return Err(Failure::EventTooLarge {
            stream: stream.clone(),
            id: event.id(),
            size,
            max: EVENT_BYTES_MAX,
        });
    }
    Ok(size)
}

/// Returns the type and the content type from an event's metadata.
fn labels(metadata: Vec<MetadataEntry>) -> Result<(ByteString, ByteString), Failure> {
    let mut event_type = None;
    let mut content_type = None;
    for MetadataEntry { key, value } in metadata {
        let value = utf8(value)?;
        // This runs for every event, so only an unknown key is validated.
        if key == TYPE {
            event_type = Some(value);
        } else if key == CONTENT_TYPE {
            content_type = Some(value);
        } else {
            // Clients send no others, and the protocol keeps none.
            utf8(key)?;
        }
    }
    event_type.zip(content_type).ok_or(Failure::MissingMetadata)
}

fn utf8(bytes: Bytes) -> Result<ByteString, Failure> {
    ByteString::try_from(bytes)
        .map_err(|_| Failure::invalid("metadata", "the event's metadata is not valid UTF-8"))
}

/// Checks that an id can be that of an event.
pub fn event_id(id: Uuid, field: impl std::fmt::Display) -> Result<EventId, Failure> {
    EventId::new(id)
        .ok_or_else(|| Failure::invalid(field.to_string(), "an event id must not be the nil UUID"))
}

/// Returns the value for [`CONTENT_TYPE`].
pub fn content_type(content: Content) -> &'static str {
    match content {
        Content::Json => JSON,
        Content::Binary => BINARY,
    }
}

/// Returns the note that replaces metadata which are too large for any response.
pub(super) fn metadata_left_out(bytes: usize) -> Vec<u8> {
    let why = format!("the event's metadata has {bytes} bytes, more than a response can hold");
    serde_json::to_vec(&serde_json::json!({ PROPERTIES_ERROR: why }))
        .expect("a JSON value can be written")
}

/// Truncates a client's string to 64 characters, for use in a response.
pub fn shortened(text: &str) -> &str {
    match text.char_indices().nth(64) {
        Some((end, _)) => &text[..end],
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::{Struct, Value, value::Kind};

    use super::*;

    fn name(text: &str) -> StreamName {
        StreamName::new(text.to_owned()).expect("a valid name")
    }

    fn metadata(pairs: &[(&str, &str)]) -> Vec<MetadataEntry> {
        pairs
            .iter()
            .map(|(key, value)| MetadataEntry::new((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    fn propose(
        id: Uuid,
        pairs: &[(&str, &str)],
        data: &'static [u8],
    ) -> Result<(Event, usize), Failure> {
        let id = wire_uuid(id, Ids::Text);
        proposed(
            &name("s"),
            Some(&id),
            metadata(pairs),
            Bytes::from_static(b"m"),
            Bytes::from_static(data),
        )
    }

    #[test]
    fn both_forms_of_an_id_name_the_same_id() {
        let id: Uuid = "00112233-4455-6677-8899-aabbccddeeff"
            .parse()
            .expect("valid");
        for form in [Ids::Structured, Ids::Text] {
            assert_eq!(uuid(Some(&wire_uuid(id, form)), "id"), Ok(id));
        }
        let structured = wire_uuid(id, Ids::Structured).value.expect("set");
        assert_eq!(
            structured,
            wire_uuid::Value::Structured(wire_uuid::Structured {
                most_significant_bits: 0x0011_2233_4455_6677,
                least_significant_bits: 0x8899_aabb_ccdd_eeff_u64.cast_signed(),
            })
        );
    }

    #[test]
    fn an_invalid_id_is_rejected() {
        let text = |text: &str| WireUuid {
            value: Some(wire_uuid::Value::String(text.to_owned())),
        };
        for wire in [
            None,
            Some(WireUuid { value: None }),
            Some(text("")),
            Some(text(&"x".repeat(1 << 20))),
        ] {
            let rejected = uuid(wire.as_ref(), "id").expect_err("not an id");
            assert!(
                rejected.message().len() < 200,
                "a client's megabyte is not sent back to it"
            );
        }
        assert!(matches!(
            propose(Uuid::nil(), &[(TYPE, "T"), (CONTENT_TYPE, JSON)], b""),
            Err(Failure::Invalid { .. })
        ));
    }

    #[test]
    fn only_the_exact_content_type_makes_an_event_json() {
        let id = Uuid::from_u128(1);
        for (content_type, content) in [
            (JSON, Content::Json),
            (BINARY, Content::Binary),
            ("application/json; charset=utf-8", Content::Binary),
            ("", Content::Binary),
        ] {
            let (event, _) =
                propose(id, &[(TYPE, "T"), (CONTENT_TYPE, content_type)], b"x").expect("valid");
            assert_eq!(event.content(), content, "{content_type}");
        }
        for missing in [&[(TYPE, "T")][..], &[(CONTENT_TYPE, JSON)], &[]] {
            assert_eq!(propose(id, missing, b""), Err(Failure::MissingMetadata));
        }
    }

    #[test]
    fn metadata_must_be_utf8_and_the_last_value_of_a_key_wins() {
        let id = Uuid::from_u128(1);
        let (event, _) = propose(
            id,
            &[(TYPE, "A"), (CONTENT_TYPE, JSON), ("x", "y"), (TYPE, "B")],
            b"",
        )
        .expect("valid");
        assert_eq!(event.event_type().as_str(), "B");
        for (key, value) in [(&b"type"[..], &b"\xff"[..]), (b"\xff", b"T")] {
            let mut metadata = metadata(&[(TYPE, "T"), (CONTENT_TYPE, JSON)]);
            metadata.push(MetadataEntry::new(key, value));
            let rejected = proposed(
                &name("s"),
                Some(&wire_uuid(id, Ids::Text)),
                metadata,
                Bytes::new(),
                Bytes::new(),
            );
            assert!(matches!(rejected, Err(Failure::Invalid { .. })), "{key:?}");
        }
    }

    #[test]
    fn the_type_counts_twice_its_length() {
        let (_, size) = propose(
            Uuid::from_u128(1),
            &[(TYPE, "Äü😀"), (CONTENT_TYPE, JSON)],
            b"123",
        )
        .expect("valid");
        assert_eq!(size, 3 + 1 + 2 * 4);
    }

    #[test]
    fn properties_count_with_their_largest_encoding() {
        let event = |text: &str, data: usize| {
            let text = Value {
                kind: Some(Kind::StringValue(text.to_owned())),
            };
            let properties = Struct {
                fields: [("text".to_owned(), text)].into(),
            }
            .encode_to_vec();
            let id = EventId::new(Uuid::from_u128(1));
            let event_type = EventType::new("T");
            let id = id.expect("not nil");
            let event_type = event_type.expect("a type");
            Event::new(
                id,
                event_type,
                Content::Json,
                Properties::Struct,
                properties.into(),
                vec![0; data].into(),
            )
        };
        let size = |event: &Event| measure(&name("s"), event);
        let quotes = "\"".repeat(9 << 20);
        assert!(
            matches!(size(&event(&quotes, 0)), Err(Failure::EventTooLarge { size, .. }) if size > 18 << 20)
        );
        assert!(size(&event(&quotes[..7 << 20], 1 << 20)).is_ok());
        assert!(
            size(&event(&quotes[..7 << 20], 3 << 20)).is_err(),
            "the data count too"
        );
        assert!(size(&event(&"x".repeat(9 << 20), 1)).is_ok());
    }

    #[test]
    fn virtual_streams_cannot_be_written() {
        for text in [
            "$all",
            "$streams",
            "$ce-a",
            "$et-a",
            "$bc-a",
            "$mem-gossip",
            "$idx-all",
            "$ce-",
        ] {
            assert!(
                matches!(writable(name(text)), Err(Failure::AccessDenied { .. })),
                "{text}"
            );
            assert!(
                matches!(deletable(name(text)), Err(Failure::AccessDenied { .. })),
                "{text}"
            );
        }
        for text in ["a", "$settings", "$$a", "$$$all", "$category-a"] {
            assert_eq!(writable(name(text)), Ok(name(text)));
        }
        assert!(
            matches!(deletable(name("$$a")), Err(Failure::AccessDenied { .. })),
            "a metastream cannot be deleted"
        );
    }

    #[test]
    fn an_expected_revision_has_63_bits() {
        assert_eq!(exactly(5), Ok(Expected::Exactly(Revision::saturating(5))));
        assert!(exactly(1 << 63).is_err());
        assert!(exactly(u64::MAX - 1).is_err());
    }

    #[test]
    fn the_largest_expected_revision_means_no_stream() {
        assert_eq!(exactly(u64::MAX), Ok(Expected::NoStream));
    }
}

//! An event as a client proposes it.

use std::fmt;

use bytes::Bytes;
use bytestring::ByteString;
use uuid::Uuid;

use crate::Position;

/// The id that a client assigns to an event. Never nil. Appending the same id to the same stream
/// again is idempotent (docs/reference/protocol.md#idempotent-retries).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId(Uuid);

impl EventId {
    /// The id, unless it is the nil UUID.
    pub fn new(id: Uuid) -> Option<Self> {
        (!id.is_nil()).then_some(EventId(id))
    }

    /// The UUID.
    pub fn uuid(self) -> Uuid {
        self.0
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The type of an event, such as `OrderPlaced`. Not empty, at most
/// [`crate::limits::EVENT_TYPE_BYTES_MAX`] bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventType(ByteString);

/// A string that is empty or too long for an event's type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "an event type must be 1 to {} bytes long, but this one has {bytes}",
    crate::limits::EVENT_TYPE_BYTES_MAX
)]
pub struct InvalidType {
    /// Its length.
    pub bytes: usize,
}

impl EventType {
    /// The type of a link: its data is `revision@stream` (docs/reference/protocol.md#links).
    pub const LINK: &str = "$>";
    /// The type of an event that holds a stream's metadata.
    pub const METADATA: &str = "$metadata";
    /// The type of the event that permanently deletes a stream.
    pub const TOMBSTONE: &str = "$streamDeleted";

    /// Validates an event type.
    ///
    /// # Errors
    /// [`InvalidType`] when it is empty or too long.
    pub fn new(name: impl Into<ByteString>) -> Result<Self, InvalidType> {
        let name: ByteString = name.into();
        if name.is_empty() || name.len() > crate::limits::EVENT_TYPE_BYTES_MAX {
            return Err(InvalidType { bytes: name.len() });
        }
        Ok(EventType(name))
    }

    /// Returns it as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Its bytes, shared.
    pub fn as_bytes(&self) -> &Bytes {
        self.0.as_bytes()
    }
}

impl fmt::Display for EventType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The client's label for the data. Nothing checks the data against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    /// `application/json`
    Json,
    /// `application/octet-stream`
    Binary,
}

/// The encoding of the metadata bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Properties {
    /// Opaque bytes from the client (protocol v1).
    Opaque,
    /// A serialised `google.protobuf.Struct`
    /// (docs/reference/protocol.md#appends-to-several-streams).
    Struct,
}

impl Properties {
    /// True if the bytes are a serialised `google.protobuf.Struct`.
    pub fn is_struct(self) -> bool {
        self == Properties::Struct
    }
}

/// An event that has been accepted but not yet placed in the log.
///
/// It carries a CRC32C of its content from the time it was created, so that corruption in transit
/// or on disk is detected when the event is applied or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub(crate) id: EventId,
    pub(crate) event_type: EventType,
    pub(crate) content: Content,
    pub(crate) properties: Properties,
    pub(crate) metadata: Bytes,
    pub(crate) data: Bytes,
    pub(crate) checksum: u32,
}

impl Event {
    /// Creates an event and computes its checksum.
    pub fn new(
        id: EventId,
        event_type: EventType,
        content: Content,
        properties: Properties,
        metadata: Bytes,
        data: Bytes,
    ) -> Self {
        let checksum = checksum(
            id,
            event_type.as_str(),
            content,
            properties,
            &metadata,
            &data,
        );
        Event {
            id,
            event_type,
            content,
            properties,
            metadata,
            data,
            checksum,
        }
    }

    /// Creates an event that Annals writes itself, with JSON data and no metadata.
    ///
    /// # Panics
    /// The id is nil, or the type is invalid.
    pub fn system_json(id: Uuid, event_type: &'static str, data: Bytes) -> Self {
        Event::new(
            EventId::new(id).expect("our own ids are not nil"),
            EventType::new(event_type).expect("our own types are valid"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            data,
        )
    }

    /// Creates an event from its parts. Returns `None` if they do not match the checksum `claimed`.
    pub fn verified(
        id: EventId,
        event_type: EventType,
        content: Content,
        properties: Properties,
        metadata: Bytes,
        data: Bytes,
        claimed: u32,
    ) -> Option<Self> {
        let event = Self::new(id, event_type, content, properties, metadata, data);
        (event.checksum == claimed).then_some(event)
    }

    /// The client's id.
    pub fn id(&self) -> EventId {
        self.id
    }
    /// Its type.
    pub fn event_type(&self) -> &EventType {
        &self.event_type
    }
    /// The client's label for the data: JSON or binary.
    pub fn content(&self) -> Content {
        self.content
    }
    /// The encoding of the metadata bytes.
    pub fn properties(&self) -> Properties {
        self.properties
    }
    /// The client's metadata.
    pub fn metadata(&self) -> &Bytes {
        &self.metadata
    }
    /// The client's data.
    pub fn data(&self) -> &Bytes {
        &self.data
    }
    /// CRC32C over everything above.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }
    /// Bytes of type, metadata and data.
    pub fn size(&self) -> usize {
        self.event_type.as_str().len() + self.metadata.len() + self.data.len()
    }
    /// The size as the protocol counts it: a type has twice its length in UTF-16.
    pub fn protocol_size(&self) -> usize {
        2 * self.event_type.as_str().encode_utf16().count() + self.metadata.len() + self.data.len()
    }
}

/// Computes [`Event::checksum`] from an event's parts, for callers that have no [`Event`].
pub fn checksum(
    id: EventId,
    event_type: &str,
    content: Content,
    properties: Properties,
    metadata: &[u8],
    data: &[u8],
) -> u32 {
    // Lengths and labels are part of it: moving a byte from one field to the
    // next must not go unnoticed.
    let mut fixed = [0u8; 26];
    fixed[..16].copy_from_slice(id.uuid().as_bytes());
    fixed[16] = flags(content, properties);
    fixed[17..21].copy_from_slice(&(event_type.len() as u32).to_le_bytes());
    fixed[21..25].copy_from_slice(&(metadata.len() as u32).to_le_bytes());
    let sum = crc32c::crc32c(&fixed);
    let sum = crc32c::crc32c_append(sum, event_type.as_bytes());
    let sum = crc32c::crc32c_append(sum, metadata);
    crc32c::crc32c_append(sum, data)
}

/// Both labels in one byte, as commands and records store them.
pub fn flags(content: Content, properties: Properties) -> u8 {
    u8::from(content == Content::Json) | u8::from(properties.is_struct()) << 1
}

/// The labels in such a byte, or none where other bits are set.
pub fn labels(flags: u8) -> Option<(Content, Properties)> {
    if flags & !0b11 != 0 {
        return None;
    }
    let content = if flags & 1 != 0 {
        Content::Json
    } else {
        Content::Binary
    };
    let properties = if flags & 2 != 0 {
        Properties::Struct
    } else {
        Properties::Opaque
    };
    Some((content, properties))
}

/// Returns the id of the event that the cluster itself writes at this position.
pub fn own_id(stream: &str, position: Position) -> EventId {
    let mut seed = Vec::with_capacity(stream.len() + 8);
    seed.extend_from_slice(&position.get().to_le_bytes());
    seed.extend_from_slice(stream.as_bytes());
    let id = uuid::Builder::from_custom_bytes(xxhash_rust::xxh3::xxh3_128(&seed).to_be_bytes())
        .into_uuid();
    debug_assert_ne!(id, Uuid::nil());
    EventId::new(id).expect("a UUID with its version bits set is not nil")
}

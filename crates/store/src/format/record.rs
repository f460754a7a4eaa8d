//! An event as it is stored.
//!
//! A record describes itself: it holds its position, its stream's name and its
//! revision, so that everything else in the store can be rebuilt from records
//! alone. That is what catch-up does.
//!
//! ```text
//!  0 version      u8     1
//!  1 flags        u8     bits 0 and 1: content and properties, as in commands; 2: redacted; 4: unused; others: [`Marks`]
//!  2 header crc   u32    CRC32C over bytes 0..2 and 6..62 + stream
//!  6 position     u64
//! 14 revision     u64
//! 22 created      u64    100 ns ticks since 1970
//! 30 id           16 B
//! 46 checksum     u32    the event's own, from the moment it was accepted
//! 50 stream len   u16
//! 52 type len     u16
//! 54 metadata len u32
//! 58 data len     u32
//! 62 stream, type, metadata, data
//! ```
//!
//! A reclaimed event leaves its *stub*. The stub has the same header, with the original lengths of
//! metadata and data. It is followed only by what other data depends on: the stream and the type,
//! the correlation id of its index entry, and the data if the rules may read it
//! ([`annals_core::scavenge::keeps_data`]):
//!
//! ```text
//!  0 version      u8     2
//!  2 header crc   u32    CRC32C over bytes 0..2 and all from 6 on
//!    (the others as above)
//! 62 stream, type, correlation len u16, correlation id, data if it is kept
//! ```
//!
//! The stub of a snapshot has its `$through` (u64) in place of data. A node that catches up needs
//! it to find the same furthest snapshot as the nodes that applied the whole record.
//!
//! The stub of a projection's definition has its [`Outline`] in place of data.
//!
//! A stub is a function of the record, so that it is the same on every node. A redaction also sets its
//! flag *redacted*, which tells an erased event from one that retention has removed.
//!
//! An *evicted* event is not reclaimed: its content is in the archive ([`crate::eviction`]). It leaves the same stub,
//! with the optional field `Archived`.
//!
//! Versions 3 and 4 are a record and a stub that are followed by optional fields, such as the author
//! (`record/fields`). The header's checksum covers them.
//!
//! All numbers are little-endian. There are two checksums. The event's checksum covers what the
//! client sent (id, labels, type, metadata, data), and is computed by the node that accepted it.
//! The header's checksum covers what apply added.

mod fields;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;

use annals_core::decide::Placed;
use annals_core::erasure::Redacted;
use annals_core::origin::Origin;
use annals_core::projection::{self, Outline};
use annals_core::scavenge::{Facts, keeps_data};
use annals_core::system_streams::SCAVENGED_EVENT_TYPE;
use annals_core::tag::{self, TagList};
use annals_core::{
    Content, EventId, Metadata, Position, Properties, Revision, StreamName, Timestamp, event,
    snapshot,
};
use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

use self::fields::{Field, Fields};
use crate::format::keys::is_valid_index_name;

const VERSION: u8 = 1;
const STUB_VERSION: u8 = 2;
const VERSION_WITH_FIELDS: u8 = 3;
const STUB_VERSION_WITH_FIELDS: u8 = 4;
const CRC_AT: usize = 2;
const POSITION_AT: usize = 6;
const REVISION_AT: usize = 14;
const CREATED_AT: usize = 22;
const ID_AT: usize = 30;
const CHECKSUM_AT: usize = 46;
const STREAM_LEN_AT: usize = 50;
const TYPE_LEN_AT: usize = 52;
const METADATA_LEN_AT: usize = 54;
const DATA_LEN_AT: usize = 58;
const STREAM_AT: usize = 62;
/// Bytes of `$through` in the stub of a snapshot.
const THROUGH_LEN: usize = 8;

/// An evicted event must never look like one without content.
const NOT_FETCHED: &str = "the content of an evicted event is used only after it was fetched";

/// The bits of the flags.
const LABELS: u8 = 0b0000_0011;
const REDACTED: u8 = 0b0000_0100;
const UNUSED: u8 = 0b0001_0000;
const CONTINUES: u8 = 0b0000_1000;
const CLOCK_HELD: u8 = 0b0010_0000;
const PROJECTED: u8 = 0b0100_0000;
const IMPORTED: u8 = 0b1000_0000;

/// The place of an event in the atomic write that made it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteMark {
    /// The next event belongs to the same write.
    Continues,
    /// It is the last event of its write.
    #[default]
    Ends,
}

/// The kind of command that made an event. Unlike ids and metadata, no client can choose it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Author {
    /// An append by a caller or by the server.
    #[default]
    Caller,
    /// A step of a projection.
    Projection,
    /// An import.
    Import,
}

/// Facts about the command that made an event. They are stored in the record, so that they survive
/// catch-ups, backups and scavenges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The place of the event in its write.
    pub write: WriteMark,
    /// True if the clock of the log is still held after this event ([`annals_core::clock`]).
    pub is_clock_held: bool,
    /// The kind of that command.
    pub author: Author,
}

impl Marks {
    fn bits(self) -> u8 {
        let write = match self.write {
            WriteMark::Continues => CONTINUES,
            WriteMark::Ends => 0,
        };
        let author = match self.author {
            Author::Caller => 0,
            Author::Projection => PROJECTED,
            Author::Import => IMPORTED,
        };
        if self.is_clock_held {
            write | author | CLOCK_HELD
        } else {
            write | author
        }
    }
}

/// An event as it is stored, with its place and time. Its bytes have been
/// checked against both checksums. Cloning and slicing share the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record(Bytes);

/// The damage that was found in a stored value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Corruption {
    /// Nothing is stored where something must be.
    #[error("it is missing")]
    Missing,
    /// The length does not match the lengths in the header.
    #[error("it has {found} bytes instead of {expected}")]
    Length {
        /// The length that follows from the bytes themselves.
        expected: usize,
        /// The actual length.
        found: usize,
    },
    /// Written by a version that this one does not know.
    #[error(
        "its format version {found} is not supported: this release reads versions {VERSION} to {STUB_VERSION_WITH_FIELDS}"
    )]
    Version {
        /// The version in the bytes.
        found: u8,
    },
    /// The part that apply added is damaged.
    #[error("its header does not match its checksum")]
    Header,
    /// The part that the client sent is damaged.
    #[error("its content does not match its checksum")]
    Content,
    /// It is intact but belongs elsewhere.
    #[error("it contains the record for position {found}")]
    Misplaced {
        /// The position that it names.
        found: Position,
    },
    /// A value that no writer produces.
    #[error("{0}")]
    Invalid(&'static str),
}

impl Record {
    /// Bytes that the record of this event will take, without its optional fields.
    pub(crate) fn encoded_len(placed: &Placed) -> usize {
        STREAM_AT + placed.stream.as_str().len() + placed.event.size()
    }

    /// The record of a placed event. Takes its memory from `out`, where many
    /// records can share one allocation.
    pub fn encode(placed: &Placed, created: Timestamp, out: &mut BytesMut) -> Record {
        Record::encode_marked(placed, created, Marks::default(), out)
    }

    /// As [`Record::encode`], with facts about the command that made the event.
    pub fn encode_marked(
        placed: &Placed,
        created: Timestamp,
        marks: Marks,
        out: &mut BytesMut,
    ) -> Record {
        let mut header = header_of(placed, created, marks);
        let crc = crc32c::crc32c_append(header_crc(&header), placed.stream.as_bytes());
        header[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
        out.reserve(Self::encoded_len(placed));
        put_body(&header, placed, out);
        Record(out.split().freeze())
    }

    /// As [`Record::encode_marked`], with the author and the salt of the event.
    #[inline]
    pub fn encode_with_origin(
        placed: &Placed,
        created: Timestamp,
        marks: Marks,
        origin: &Origin<'_>,
        out: &mut BytesMut,
    ) -> Record {
        Record::encode_with_tags(placed, created, marks, origin, &TagList::default(), out)
    }

    /// As [`Record::encode_with_origin`], with the tags of the event.
    #[inline]
    pub fn encode_with_tags(
        placed: &Placed,
        created: Timestamp,
        marks: Marks,
        origin: &Origin<'_>,
        tags: &TagList,
        out: &mut BytesMut,
    ) -> Record {
        Record::encode_with_fields(placed, created, marks, origin, tags, None, out)
    }

    /// As [`Record::encode_with_tags`], with [`Record::custom_correlation_key`].
    #[inline]
    pub fn encode_with_fields(
        placed: &Placed,
        created: Timestamp,
        marks: Marks,
        origin: &Origin<'_>,
        tags: &TagList,
        correlation_key: Option<&str>,
        out: &mut BytesMut,
    ) -> Record {
        let tags = tags.encoded().as_bytes();
        let has_origin = origin.created_by.is_some() || origin.seed.is_some();
        if !has_origin && tags.is_empty() && correlation_key.is_none() {
            return Record::encode_marked(placed, created, marks, out);
        }
        let created_by = origin.created_by.as_deref().map(str::as_bytes);
        let salt = origin.seed.map(|seed| seed.salt_at(placed.position));
        let mut fields = Fields::default();
        fields.set(Field::CreatedBy, created_by);
        fields.set(Field::Salt, salt.as_ref().map(|salt| &salt[..]));
        fields.set(Field::Tags, Some(tags).filter(|tags| !tags.is_empty()));
        fields.set(Field::CorrelationKey, correlation_key.map(str::as_bytes));

        let mut header = header_of(placed, created, marks);
        header[0] = VERSION_WITH_FIELDS;
        let checksum = salted(placed.event.checksum(), &fields);
        header[CHECKSUM_AT..STREAM_LEN_AT].copy_from_slice(&checksum.to_le_bytes());

        // Reserve the trailer too, so that a large record is not copied to make room for it.
        let trailer_bytes_max = 32
            + created_by.map_or(0, <[u8]>::len)
            + tags.len()
            + correlation_key.map_or(0, str::len);
        out.reserve(Self::encoded_len(placed) + trailer_bytes_max);
        put_body(&header, placed, out);
        let body_len = out.len();
        fields.put(out);

        let type_at = STREAM_AT + placed.stream.as_str().len();
        let crc = crc32c::crc32c_append(header_crc(&out[..type_at]), &out[body_len..]);
        out[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
        Record(out.split().freeze())
    }

    /// Returns the same event of a system stream with other data, for a reader. It must not be stored.
    pub(crate) fn with_data(&self, data: Bytes) -> Record {
        let event_type = annals_core::EventType::new(self.event_type().to_owned())
            .expect("a stored type is valid");
        let placed = Placed {
            stream: self.stream_name(),
            revision: self.revision(),
            position: self.position(),
            event: annals_core::Event::new(
                self.id(),
                event_type,
                self.content(),
                self.properties(),
                self.metadata(),
                data,
            ),
        };
        let origin = Origin {
            created_by: self.created_by().map(std::borrow::Cow::Borrowed),
            seed: None,
        };
        let mut out = BytesMut::new();
        Record::encode_with_origin(&placed, self.created(), self.marks(), &origin, &mut out)
    }

    /// The stub that stays when it is reclaimed; the record itself if it is a stub already.
    /// `correlation` is the correlation id of its index entry. `through` is given for a snapshot.
    pub(crate) fn stub(&self, correlation: Option<&str>, through: Option<Revision>) -> Record {
        if self.is_reclaimed() {
            return self.clone();
        }
        let correlation = correlation.unwrap_or_default().as_bytes();
        let outline;
        let kept: &[u8] = if keeps_data(&self.stream_name()) {
            self.data_slice()
        } else if self.is_definition() {
            outline = Outline::for_stub(self.data_slice());
            &outline
        } else {
            &[]
        };
        let mut out =
            BytesMut::with_capacity(self.metadata_at() + 2 + correlation.len() + kept.len());
        out.put_slice(&self.0[..self.metadata_at()]);
        out[0] = STUB_VERSION;
        out.put_u16_le(
            u16::try_from(correlation.len()).expect("the name of an index is far below 64 KiB"),
        );
        out.put_slice(correlation);
        out.put_slice(kept);
        if let Some(through) = through {
            assert!(
                is_snapshot_stream(self.stream_slice()),
                "only snapshots have a $through"
            );
            out.put_u64_le(through.get());
        }
        let mut fields = self.fields();
        for field in Field::ALL {
            if !field.outlives_content() {
                fields.set(field, None);
            }
        }
        if !fields.is_empty() {
            out[0] = STUB_VERSION_WITH_FIELDS;
            fields.put(&mut out);
        }
        let crc = header_crc(&out);
        out[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
        Record(out.freeze())
    }

    /// Returns the stub that a redaction leaves of it, also if it is a stub already.
    pub(crate) fn to_redacted_stub(&self) -> Record {
        let mut out = BytesMut::from(&self.to_stub().0[..]);
        out[1] |= REDACTED;
        let crc = header_crc(&out);
        out[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
        Record(out.freeze())
    }

    /// Returns the stub that a scavenge leaves of it.
    #[must_use]
    pub fn to_stub(&self) -> Record {
        // A stub must depend only on its record, because a node that catches up makes it at another
        // point in the log than the others.
        let correlation = self.correlation_id();
        let indexed = correlation.as_deref().filter(|id| is_valid_index_name(id));
        self.stub(indexed, self.snapshot_through())
    }

    /// Returns the stub that an eviction leaves of it.
    ///
    /// # Panics
    /// Unless it [is evictable](Record::is_evictable).
    #[must_use]
    pub fn to_evicted_stub(&self) -> Record {
        assert!(self.is_evictable(), "event {} must stay", self.position());
        let stub = self.to_stub();
        let mut fields = stub.fields();
        fields.set(Field::Archived, Some(&[]));

        let mut out = BytesMut::from(&stub.0[..stub.body_len()]);
        out[0] = STUB_VERSION_WITH_FIELDS;
        fields.put(&mut out);
        let crc = header_crc(&out);
        out[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
        Record(out.freeze())
    }

    /// True if this is the stub of an event that was reclaimed. Readers skip it.
    pub fn is_reclaimed(&self) -> bool {
        is_reclaimed(&self.0)
    }

    /// True if it has its content, and a node may evict it. The events of system streams, tombstones and links stay,
    /// because the server itself needs them.
    pub fn is_evictable(&self) -> bool {
        self.is_whole()
            && !self.stream_slice().starts_with(b"$")
            && self.revision() != Revision::TOMBSTONE
            && self.event_type_slice() != annals_core::EventType::LINK.as_bytes()
    }

    /// True if this is the stub of an event whose content is in the archive. Only the reads of a store that are
    /// called `local` return one. It has no author, and the accessors of its metadata and data panic.
    #[inline]
    pub fn is_evicted(&self) -> bool {
        is_evicted(&self.0)
    }

    /// True if it is no stub of any kind.
    #[inline]
    pub fn is_whole(&self) -> bool {
        !is_stub(&self.0)
    }

    /// The bytes of [`Record::encoded`]. For an evicted event, approximately those that it has in the archive.
    #[inline]
    pub fn size(&self) -> usize {
        if self.is_evicted() {
            return self.0.len() + self.content_bytes() as usize;
        }
        self.0.len()
    }

    /// True if this is the stub of an event that was redacted, before or after a scavenge.
    pub fn is_redacted(&self) -> bool {
        self.0[1] & REDACTED != 0
    }

    /// True if an import wrote this in place of an event that its source lacks. The type of that event
    /// is unknown.
    #[inline]
    pub fn fills_gap(&self) -> bool {
        self.0[1] & IMPORTED != 0
            && self.event_type_slice() == SCAVENGED_EVENT_TYPE.as_bytes()
            && self.revision() != Revision::TOMBSTONE
    }

    /// The name of the authenticated author ([`Origin::created_by`]). `None` if there was none, and
    /// for a stub.
    pub fn created_by(&self) -> Option<&str> {
        let name = self.created_by_slice()?;
        Some(std::str::from_utf8(name).expect("checked when the record was made"))
    }

    /// As [`Record::created_by`]: UTF-8, not checked again.
    #[inline]
    pub fn created_by_slice(&self) -> Option<&[u8]> {
        if !has_fields(&self.0) {
            return None;
        }
        self.fields().get(Field::CreatedBy)
    }

    /// The tags under which the event is indexed. A stub keeps them.
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        let encoded = self.fields().get(Field::Tags).unwrap_or_default();
        tag::decode(std::str::from_utf8(encoded).expect("checked when the record was made"))
    }

    /// True if [`Record::tags`] is not empty.
    #[inline]
    pub fn has_tags(&self) -> bool {
        has_fields(&self.0) && fields::trailer_has(&self.0, Field::Tags)
    }

    /// The metadata key that takes precedence over `$correlationId` for this event. `None` if the log
    /// has no such key, if the metadata certainly lacks it, and for a stub.
    #[inline]
    pub fn custom_correlation_key(&self) -> Option<&str> {
        if !has_fields(&self.0) || !fields::trailer_has(&self.0, Field::CorrelationKey) {
            return None;
        }
        let key = self.fields().get(Field::CorrelationKey)?;
        Some(std::str::from_utf8(key).expect("checked when the record was made"))
    }

    fn fields(&self) -> Fields<'_> {
        fields_of(&self.0).expect("checked when the record was made")
    }

    /// The end of everything but the optional fields.
    #[inline]
    fn body_len(&self) -> usize {
        if has_fields(&self.0) {
            self.0.len() - fields::trailer_len(&self.0)
        } else {
            self.0.len()
        }
    }

    /// Facts about the command that made the event. A stub keeps them.
    pub fn marks(&self) -> Marks {
        let write = if self.0[1] & CONTINUES == 0 {
            WriteMark::Ends
        } else {
            WriteMark::Continues
        };
        let author = match self.0[1] & (PROJECTED | IMPORTED) {
            PROJECTED => Author::Projection,
            IMPORTED => Author::Import,
            _ => Author::Caller,
        };
        Marks {
            write,
            is_clock_held: self.0[1] & CLOCK_HELD != 0,
            author,
        }
    }

    /// The correlation id under which this stub's event is indexed.
    pub(crate) fn stub_correlation(&self) -> Option<&str> {
        debug_assert!(!self.is_whole());
        let correlation = &self.0[self.metadata_at() + 2..self.kept_at()];
        let correlation =
            std::str::from_utf8(correlation).expect("checked when the record was made");
        Some(correlation).filter(|correlation| !correlation.is_empty())
    }

    /// The last revision that this snapshot covers, even if it is reclaimed. `None` for events of
    /// other streams, and for a snapshot without `$through`.
    pub fn snapshot_through(&self) -> Option<Revision> {
        if !is_snapshot_stream(self.stream_slice()) {
            return None;
        }
        if !self.is_reclaimed() {
            return snapshot::through(self.metadata_slice());
        }
        let kept: [u8; THROUGH_LEN] = self.0[self.kept_at()..self.body_len()].try_into().ok()?;
        Revision::new(u64::from_le_bytes(kept))
    }

    /// The stream that this event deletes: by a tombstone, or softly by metadata. Also known of a
    /// stub.
    pub fn deleted_stream(&self) -> Option<StreamName> {
        if self.revision() == Revision::TOMBSTONE {
            return Some(self.stream_name());
        }
        if !self.is_of_metastream() || !Metadata::parse(self.data_slice()).hides_everything() {
            return None;
        }
        self.stream_name().described()
    }

    /// The redaction that this event records, if it is such an event of `$redactions`.
    pub fn redaction(&self) -> Option<Redacted> {
        // Nearly all records belong to other streams.
        if self.stream_slice() != annals_core::system_streams::names::REDACTIONS.as_bytes() {
            return None;
        }
        Redacted::in_event(
            self.stream(),
            self.position(),
            self.id(),
            self.event_type(),
            self.data_slice(),
        )
    }

    /// True if the event is a definition of a projection. Also known of a stub.
    pub(crate) fn is_definition(&self) -> bool {
        projection::is_definition(self.stream(), self.position(), self.id(), self.event_type())
    }

    /// True if the event belongs to a metastream.
    pub fn is_of_metastream(&self) -> bool {
        self.stream_slice().starts_with(b"$$")
    }

    /// True if the other record is of the same event, reclaimed or not.
    pub fn is_same_event(&self, other: &Record) -> bool {
        self.0.len() >= STREAM_AT
            && self.0[POSITION_AT..STREAM_AT] == other.0[POSITION_AT..STREAM_AT]
            && self.stream_slice() == other.stream_slice()
            && self.event_type_slice() == other.event_type_slice()
    }

    /// Bytes of metadata and data of the event, even when it is reclaimed.
    pub(crate) fn content_bytes(&self) -> u64 {
        content_bytes(&self.0)
    }

    /// The properties that decide whether it is gone.
    pub(crate) fn facts(&self) -> Facts {
        Facts {
            stream: self.stream_name(),
            revision: self.revision(),
            created: self.created(),
            bytes: self.content_bytes(),
        }
    }

    /// The record in these bytes, which are copied once.
    ///
    /// # Errors
    /// [`Corruption`]: they are not what was written.
    pub fn from_slice(bytes: &[u8]) -> Result<Record, Corruption> {
        verify(bytes)?;
        Ok(Record(Bytes::copy_from_slice(bytes)))
    }

    /// The same, with its memory taken from `out`, where many records can
    /// share one allocation.
    pub(crate) fn from_slice_into(bytes: &[u8], out: &mut BytesMut) -> Result<Record, Corruption> {
        verify(bytes)?;
        debug_assert!(out.is_empty(), "records are split off as they are made");
        out.extend_from_slice(bytes);
        Ok(Record(out.split().freeze()))
    }

    /// Verifies a record from another node, without copying it. Its checksums prove only that it
    /// arrived intact, so the stream name is validated too.
    ///
    /// # Errors
    /// As [`Record::from_slice`], and if the stream's name is invalid.
    pub fn from_bytes(bytes: Bytes) -> Result<Record, Corruption> {
        verify(&bytes)?;
        let record = Record(bytes);
        match StreamName::from_utf8(record.0.slice(STREAM_AT..record.type_at())) {
            Ok(_) => Ok(record),
            Err(_) => Err(Corruption::Invalid("its stream name is invalid")),
        }
    }

    /// Its place in the log.
    pub fn position(&self) -> Position {
        Position::new(u64_at(&self.0, POSITION_AT))
    }

    /// Its place in its stream.
    pub fn revision(&self) -> Revision {
        Revision::saturating(u64_at(&self.0, REVISION_AT))
    }

    /// The leader's time when it was appended; for an imported event, its original time as far as
    /// that is possible. Never decreases along the log.
    pub fn created(&self) -> Timestamp {
        Timestamp::from_ticks(u64_at(&self.0, CREATED_AT))
    }

    /// The id that the client gave it.
    pub fn id(&self) -> EventId {
        id_at(&self.0).expect("checked when the record was made")
    }

    /// The name of its stream.
    pub fn stream(&self) -> &str {
        std::str::from_utf8(&self.0[STREAM_AT..self.type_at()])
            .expect("checked when the record was made")
    }

    /// The name of its stream: UTF-8, not checked again.
    pub fn stream_slice(&self) -> &[u8] {
        &self.0[STREAM_AT..self.type_at()]
    }

    /// The name of its stream, as a name.
    pub fn stream_name(&self) -> StreamName {
        // Names are kept in caches and lists, and a slice keeps its whole record in memory.
        const SHARED_BYTES_MAX: usize = 4 * 1024;
        let name = if self.0.len() <= SHARED_BYTES_MAX {
            self.0.slice(STREAM_AT..self.type_at())
        } else {
            Bytes::copy_from_slice(self.stream_slice())
        };
        StreamName::from_utf8(name).expect("only valid names are written")
    }

    /// Its type.
    pub fn event_type(&self) -> &str {
        std::str::from_utf8(&self.0[self.type_at()..self.metadata_at()])
            .expect("checked when the record was made")
    }

    /// Its type: UTF-8, not checked again.
    pub fn event_type_slice(&self) -> &[u8] {
        &self.0[self.type_at()..self.metadata_at()]
    }

    /// The correlation id in its metadata, as the index `$bc-…` reads it. Never empty.
    pub fn correlation_id(&self) -> Option<String> {
        crate::format::correlation::of(self)
    }

    /// The client's label for the data: JSON or binary.
    pub fn content(&self) -> Content {
        self.labels().0
    }

    /// True if the client labelled the data as JSON.
    pub fn is_json(&self) -> bool {
        self.content() == Content::Json
    }

    /// The encoding of its metadata bytes.
    pub fn properties(&self) -> Properties {
        self.labels().1
    }

    /// The client's metadata; empty when it is reclaimed.
    pub fn metadata(&self) -> Bytes {
        self.0.slice(self.metadata_range())
    }

    /// The client's data; empty when it is reclaimed, unless the stub keeps it.
    pub fn data(&self) -> Bytes {
        self.0.slice(self.data_at()..self.body_len())
    }

    /// The event's checksum: [`annals_core::Event::checksum`], continued over the salt if there is one.
    pub fn checksum(&self) -> u32 {
        u32_at(&self.0, CHECKSUM_AT)
    }

    /// The record's bytes: what is stored, and what another node ingests.
    pub fn encoded(&self) -> &Bytes {
        &self.0
    }

    /// The client's metadata, not shared.
    pub fn metadata_slice(&self) -> &[u8] {
        &self.0[self.metadata_range()]
    }

    /// The client's data, not shared.
    pub fn data_slice(&self) -> &[u8] {
        &self.0[self.data_at()..self.body_len()]
    }

    fn labels(&self) -> (Content, Properties) {
        labels(self.0[1]).expect("checked when the record was made")
    }

    fn type_at(&self) -> usize {
        STREAM_AT + usize::from(u16_at(&self.0, STREAM_LEN_AT))
    }

    fn metadata_at(&self) -> usize {
        self.type_at() + usize::from(u16_at(&self.0, TYPE_LEN_AT))
    }

    fn metadata_range(&self) -> std::ops::Range<usize> {
        let from = self.metadata_at();
        if self.is_whole() {
            return from..self.data_at();
        }
        assert!(!self.is_evicted(), "{NOT_FETCHED}");
        from..from
    }

    fn data_at(&self) -> usize {
        if self.is_whole() {
            return self.metadata_at() + u32_at(&self.0, METADATA_LEN_AT) as usize;
        }
        assert!(!self.is_evicted(), "{NOT_FETCHED}");

        // The stub of a snapshot stores `$through` in place of data.
        if is_snapshot_stream(self.stream_slice()) {
            return self.body_len();
        }
        self.kept_at()
    }

    /// In a stub, the end of the correlation id.
    fn kept_at(&self) -> usize {
        let at = self.metadata_at();
        at + 2 + usize::from(u16_at(&self.0, at))
    }
}

/// The part of a record that the idempotency window and scavenges need. The content is not
/// verified.
pub(crate) struct Header<'a> {
    pub(crate) position: Position,
    pub(crate) revision: Revision,
    pub(crate) created: Timestamp,
    pub(crate) id: EventId,
    pub(crate) stream: &'a [u8],
    pub(crate) content_bytes: u64,
    pub(crate) is_reclaimed: bool,
}

impl<'a> Header<'a> {
    /// The header in these bytes. Only the header's checksum is verified.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Header<'a>, Corruption> {
        let stream = verify_header(bytes)?;
        Ok(Header {
            position: Position::new(u64_at(bytes, POSITION_AT)),
            revision: Revision::saturating(u64_at(bytes, REVISION_AT)),
            created: Timestamp::from_ticks(u64_at(bytes, CREATED_AT)),
            id: id_at(bytes).ok_or(Corruption::Invalid("its id is nil"))?,
            stream,
            content_bytes: content_bytes(bytes),
            is_reclaimed: is_reclaimed(bytes),
        })
    }
}

/// Returns the header of a record without optional fields. Its own checksum is not set.
#[inline]
fn header_of(placed: &Placed, created: Timestamp, marks: Marks) -> [u8; STREAM_AT] {
    let event = &placed.event;
    let stream = placed.stream.as_str().as_bytes();
    let event_type = event.event_type().as_str().as_bytes();
    let length = |length: usize| {
        u16::try_from(length).expect("names and types are limited to far below 64 KiB")
    };
    let size = |size: usize| u32::try_from(size).expect("events are limited to far below 4 GiB");
    let mut header = [0; STREAM_AT];
    header[0] = VERSION;
    header[1] = event::flags(event.content(), event.properties()) | marks.bits();
    header[POSITION_AT..REVISION_AT].copy_from_slice(&placed.position.get().to_le_bytes());
    header[REVISION_AT..CREATED_AT].copy_from_slice(&placed.revision.get().to_le_bytes());
    header[CREATED_AT..ID_AT].copy_from_slice(&created.ticks().to_le_bytes());
    header[ID_AT..CHECKSUM_AT].copy_from_slice(event.id().uuid().as_bytes());
    header[CHECKSUM_AT..STREAM_LEN_AT].copy_from_slice(&event.checksum().to_le_bytes());
    header[STREAM_LEN_AT..TYPE_LEN_AT].copy_from_slice(&length(stream.len()).to_le_bytes());
    header[TYPE_LEN_AT..METADATA_LEN_AT].copy_from_slice(&length(event_type.len()).to_le_bytes());
    header[METADATA_LEN_AT..DATA_LEN_AT]
        .copy_from_slice(&size(event.metadata().len()).to_le_bytes());
    header[DATA_LEN_AT..].copy_from_slice(&size(event.data().len()).to_le_bytes());
    header
}

/// Writes a record up to the end of its data.
#[inline]
fn put_body(header: &[u8; STREAM_AT], placed: &Placed, out: &mut BytesMut) {
    debug_assert!(out.is_empty(), "records are split off as they are made");
    out.put_slice(header);
    out.put_slice(placed.stream.as_bytes());
    out.put_slice(placed.event.event_type().as_bytes());
    out.put_slice(placed.event.metadata());
    out.put_slice(placed.event.data());
}

/// Verifies everything but the content. Returns the stream's name.
fn verify_header(bytes: &[u8]) -> Result<&[u8], Corruption> {
    if bytes.len() < STREAM_AT {
        return Err(Corruption::Length {
            expected: STREAM_AT,
            found: bytes.len(),
        });
    }
    match bytes[0] {
        VERSION | VERSION_WITH_FIELDS => {}
        STUB_VERSION | STUB_VERSION_WITH_FIELDS => return verify_stub(bytes),
        found => return Err(Corruption::Version { found }),
    }
    let type_at = STREAM_AT + usize::from(u16_at(bytes, STREAM_LEN_AT));
    let data_at =
        type_at + usize::from(u16_at(bytes, TYPE_LEN_AT)) + u32_at(bytes, METADATA_LEN_AT) as usize;
    let body_len = data_at + u32_at(bytes, DATA_LEN_AT) as usize;
    let mut expected = body_len;
    if has_fields(bytes) {
        expected += fields::trailer_len(bytes);
    }
    if bytes.len() != expected {
        return Err(Corruption::Length {
            expected,
            found: bytes.len(),
        });
    }
    let mut crc = header_crc(&bytes[..type_at]);
    if has_fields(bytes) {
        crc = crc32c::crc32c_append(crc, &bytes[body_len..]);
    }
    if crc != u32_at(bytes, CRC_AT) {
        return Err(Corruption::Header);
    }
    Ok(&bytes[STREAM_AT..type_at])
}

/// Verifies all of a stub. Returns the stream's name.
fn verify_stub(bytes: &[u8]) -> Result<&[u8], Corruption> {
    let short = |expected: usize| Corruption::Length {
        expected,
        found: bytes.len(),
    };
    let type_at = STREAM_AT + usize::from(u16_at(bytes, STREAM_LEN_AT));
    let correlation_at = type_at + usize::from(u16_at(bytes, TYPE_LEN_AT)) + 2;
    if bytes.len() < correlation_at {
        return Err(short(correlation_at));
    }
    let kept_at = correlation_at + usize::from(u16_at(bytes, correlation_at - 2));
    let mut overhead = kept_at;
    if has_fields(bytes) {
        overhead += fields::trailer_len(bytes);
    }
    let kept = bytes.len().checked_sub(overhead).ok_or(short(overhead))?;
    let is_snapshot = is_snapshot_stream(&bytes[STREAM_AT..type_at]);
    let keepable = if is_snapshot {
        THROUGH_LEN
    } else {
        u32_at(bytes, DATA_LEN_AT) as usize
    };
    // The length of an outline does not follow from the header. The checksum covers it.
    let may_have_outline = bytes[STREAM_AT..type_at].starts_with(projection::STREAMS.as_bytes())
        && &bytes[type_at..correlation_at - 2] == projection::UPDATED.as_bytes();
    if kept > 0 && kept != keepable && !may_have_outline {
        return Err(short(overhead + keepable));
    }
    if header_crc(bytes) != u32_at(bytes, CRC_AT) {
        return Err(Corruption::Header);
    }
    if std::str::from_utf8(&bytes[type_at..correlation_at - 2]).is_err() {
        return Err(Corruption::Invalid("its type is not UTF-8"));
    }
    if std::str::from_utf8(&bytes[correlation_at..kept_at]).is_err() {
        return Err(Corruption::Invalid("its correlation id is not UTF-8"));
    }
    if labels(bytes[1]).is_none() {
        return Err(Corruption::Invalid("it has unknown flags"));
    }
    Ok(&bytes[STREAM_AT..type_at])
}

fn verify(bytes: &[u8]) -> Result<(), Corruption> {
    let stream = verify_header(bytes)?;
    if std::str::from_utf8(stream).is_err() {
        return Err(Corruption::Invalid("its stream name is not UTF-8"));
    }
    if u64_at(bytes, REVISION_AT) > Revision::TOMBSTONE.get() {
        return Err(Corruption::Invalid("its revision is out of range"));
    }
    let id = id_at(bytes).ok_or(Corruption::Invalid("its id is nil"))?;
    if is_evicted(bytes) && (stream.starts_with(b"$") || bytes[1] & REDACTED != 0) {
        return Err(Corruption::Invalid("it is evicted, but cannot be"));
    }
    if is_stub(bytes) {
        return verify_index_fields(&fields_of(bytes)?);
    }
    if bytes[1] & REDACTED != 0 {
        return Err(Corruption::Invalid("it is redacted, but has its content"));
    }
    let rest = &bytes[STREAM_AT + stream.len()..];
    let (event_type, rest) = rest.split_at(usize::from(u16_at(bytes, TYPE_LEN_AT)));
    let (metadata, rest) = rest.split_at(u32_at(bytes, METADATA_LEN_AT) as usize);
    let data = &rest[..u32_at(bytes, DATA_LEN_AT) as usize];
    let event_type = std::str::from_utf8(event_type).map_err(|_| Corruption::Content)?;
    let (content, properties) =
        labels(bytes[1]).ok_or(Corruption::Invalid("it has unknown flags"))?;
    let mut checksum = event::checksum(id, event_type, content, properties, metadata, data);
    if has_fields(bytes) {
        let fields = fields_of(bytes)?;
        if std::str::from_utf8(fields.get(Field::CreatedBy).unwrap_or_default()).is_err() {
            return Err(Corruption::Invalid("its author is not UTF-8"));
        }
        verify_index_fields(&fields)?;
        checksum = salted(checksum, &fields);
    }
    if checksum != u32_at(bytes, CHECKSUM_AT) {
        return Err(Corruption::Content);
    }
    Ok(())
}

/// Verifies the optional fields from which index entries are derived.
fn verify_index_fields(fields: &Fields<'_>) -> Result<(), Corruption> {
    let is_invalid = |field| {
        let value = fields.get(field);
        value.is_some_and(|value| std::str::from_utf8(value).is_err())
    };
    if is_invalid(Field::Tags) {
        return Err(Corruption::Invalid("its tags are not UTF-8"));
    }
    if is_invalid(Field::CorrelationKey) {
        return Err(Corruption::Invalid("its correlation key is not UTF-8"));
    }
    Ok(())
}

#[inline]
fn is_stub(bytes: &[u8]) -> bool {
    matches!(bytes[0], STUB_VERSION | STUB_VERSION_WITH_FIELDS)
}

#[inline]
fn is_evicted(bytes: &[u8]) -> bool {
    bytes[0] == STUB_VERSION_WITH_FIELDS && fields::trailer_has(bytes, Field::Archived)
}

#[inline]
fn is_reclaimed(bytes: &[u8]) -> bool {
    is_stub(bytes) && !is_evicted(bytes)
}

#[inline]
fn has_fields(bytes: &[u8]) -> bool {
    bytes[0] >= VERSION_WITH_FIELDS
}

/// Returns the optional fields of a record or stub whose length was verified.
fn fields_of(bytes: &[u8]) -> Result<Fields<'_>, Corruption> {
    if !has_fields(bytes) {
        return Ok(Fields::default());
    }
    Fields::parse(&bytes[bytes.len() - fields::trailer_len(bytes)..])
}

/// Continues the checksum of an event over its salt, if it has one.
fn salted(checksum: u32, fields: &Fields<'_>) -> u32 {
    match fields.get(Field::Salt) {
        Some(salt) => crc32c::crc32c_append(checksum, salt),
        None => checksum,
    }
}

/// The labels in the flags of a record. `None` if the flags name no known author.
fn labels(flags: u8) -> Option<(Content, Properties)> {
    if flags & UNUSED != 0 || flags & (PROJECTED | IMPORTED) == PROJECTED | IMPORTED {
        return None;
    }
    event::labels(flags & LABELS)
}

/// CRC32C over `header`, except for the checksum itself.
fn header_crc(header: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[..CRC_AT]), &header[POSITION_AT..])
}

fn is_snapshot_stream(name: &[u8]) -> bool {
    name.starts_with(snapshot::PREFIX.as_bytes())
}

fn content_bytes(bytes: &[u8]) -> u64 {
    u64::from(u32_at(bytes, METADATA_LEN_AT)) + u64::from(u32_at(bytes, DATA_LEN_AT))
}

fn id_at(bytes: &[u8]) -> Option<EventId> {
    let id = bytes[ID_AT..CHECKSUM_AT].try_into().expect("sixteen bytes");
    EventId::new(Uuid::from_bytes(id))
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod origin_tests;

#[cfg(test)]
mod tests;

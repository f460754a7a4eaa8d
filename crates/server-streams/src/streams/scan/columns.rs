//! A page of a scan while it is filled: one array for each requested field.
//!
//! # Invariants
//! - Each requested column has one value for each row.
//! - A page stays within the memory that it was granted. A row that is larger than that is alone on
//!   its page, and is charged as a large event before it is copied.

use std::borrow::Cow;

use annals_core::Position;
use annals_core::conventions::CategoryRule;
use annals_log::Failure;
use annals_proto::annals::v1::scan_request::Field;
use annals_proto::annals::v1::{ScanPage, scan_page};
use annals_reading::Rows;
use annals_reading::metadata::custom_metadata;
use annals_server_common::records::frames::{ANSWER_BYTES_MAX, Frames, PREFIX};
use annals_server_common::records::page_budget::Space;
use annals_server_common::records::read_memory::{LargeEventCharge, ReadMemory};
use annals_store::Record;
use bytes::Bytes;
use prost::Message as _;

use super::request::Fields;

/// The maximum size of a page of a scan that has several rows, in bytes.
/// Limit (reads): –.
pub(crate) const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// The most bytes of a row's encoding besides its byte strings: its numbers, its id and the lengths.
/// Counting them for every row also bounds the rows of a page without columns.
const ROW_OVERHEAD: usize = 80;

/// The most bytes of a row. The rest of the largest message is left for the page's other fields.
const ROW_BYTES_MAX: usize = ANSWER_BYTES_MAX - 1024;

/// The rows of one page.
pub(super) struct Columns {
    fields: Fields,
    category_rule: CategoryRule,
    memory: ReadMemory,
    space: Space,
    /// The memory for a page that is larger than its space.
    charge: Option<LargeEventCharge>,
    /// The most bytes of all rows.
    capacity: usize,
    /// An upper bound of the encoded bytes of the rows.
    bytes: usize,
    state: Filling,
    values: Values,
}

/// Whether a page takes more rows.
pub(super) enum Filling {
    Open,
    Full,
    /// The first row needs this many bytes, and the memory for large events is used up.
    Lacking(usize),
    /// The first row has this many bytes, more than any message.
    TooLarge(usize),
}

#[derive(Default)]
struct Values {
    rows: u32,
    positions: Vec<u64>,
    streams: ByteStrings,
    categories: ByteStrings,
    revisions: Vec<u64>,
    types: ByteStrings,
    ids: Vec<u8>,
    created: Vec<u64>,
    created_by: ByteStrings,
    correlations: ByteStrings,
    tags: ByteStrings,
    is_json: Vec<bool>,
    data: ByteStrings,
    metadata: ByteStrings,
}

#[derive(Default)]
struct ByteStrings {
    bytes: Vec<u8>,
    lengths: Vec<u32>,
}

/// The byte strings of one row; `None` for those that are not requested.
struct Strings<'r> {
    stream: Option<&'r [u8]>,
    category: Option<&'r [u8]>,
    event_type: Option<&'r [u8]>,
    created_by: Option<&'r [u8]>,
    correlation: Option<Vec<u8>>,
    tags: Option<Vec<u8>>,
    data: Option<&'r [u8]>,
    metadata: Option<Cow<'r, [u8]>>,
}

impl Columns {
    /// Creates an empty page with the memory that is available now.
    pub(super) fn new(fields: Fields, category_rule: CategoryRule, memory: &ReadMemory) -> Columns {
        let space = memory.space(PAGE_BYTES_MAX);
        Columns {
            fields,
            category_rule,
            memory: memory.clone(),
            capacity: space.bytes(),
            space,
            charge: None,
            bytes: 0,
            state: Filling::Open,
            values: Values::default(),
        }
    }

    /// Waits until this empty page has memory for rows of this many bytes.
    pub(super) async fn reserve(&mut self, bytes: usize) {
        assert_eq!(self.values.rows, 0, "no page holds rows while it waits");
        self.state = Filling::Open;
        if bytes > self.capacity {
            // Release the earlier charge first, so that this reader does not wait for itself.
            self.charge = None;
            self.charge = self.memory.wait_for(Some(bytes)).await;
            self.capacity = bytes;
        }
    }

    pub(super) fn state(&self) -> &Filling {
        &self.state
    }

    pub(super) fn rows(&self) -> u32 {
        self.values.rows
    }

    /// Returns the bytes that [`Columns::reserve`] needs for the same rows.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the gRPC frame of a page with these rows. It holds the page's memory.
    pub(super) fn encode(self, header: ScanPage) -> Bytes {
        let values = self.values;
        let page = frame(&ScanPage {
            rows: values.rows,
            positions: values.positions,
            streams: values.streams.into_column(),
            categories: values.categories.into_column(),
            revisions: values.revisions,
            types: values.types.into_column(),
            ids: values.ids.into(),
            created: values.created,
            created_by: values.created_by.into_column(),
            correlations: values.correlations.into_column(),
            tags: values.tags.into_column(),
            is_json: values.is_json,
            data: values.data.into_column(),
            metadata: values.metadata.into_column(),
            ..header
        });
        match self.charge {
            Some(charge) => charge.hold(page),
            None => self.space.hold(page),
        }
    }

    /// Makes space for a row, or records why there is none.
    fn admit(&mut self, bytes: usize) -> bool {
        if self.bytes + bytes <= self.capacity {
            return true;
        }
        if self.values.rows > 0 {
            self.state = Filling::Full;
            return false;
        }
        if bytes > ROW_BYTES_MAX {
            self.state = Filling::TooLarge(bytes);
            return false;
        }
        let Some(charge) = self.memory.try_charge(bytes) else {
            self.state = Filling::Lacking(bytes);
            return false;
        };
        self.charge = Some(charge);
        self.capacity = bytes;
        true
    }
}

impl Rows for Columns {
    fn push(&mut self, record: &Record) -> bool {
        let fields = self.fields;
        let strings = Strings::of(record, fields, self.category_rule);
        let bytes = ROW_OVERHEAD + strings.bytes();
        if !self.admit(bytes) {
            return false;
        }
        self.bytes += bytes;

        let values = &mut self.values;
        values.rows += 1;
        values.streams.push(strings.stream);
        values.categories.push(strings.category);
        values.types.push(strings.event_type);
        values.created_by.push(strings.created_by);
        values.correlations.push(strings.correlation.as_deref());
        values.tags.push(strings.tags.as_deref());
        values.data.push(strings.data);
        values.metadata.push(strings.metadata.as_deref());
        if fields.has(Field::Position) {
            values.positions.push(record.position().get());
        }
        if fields.has(Field::Revision) {
            values.revisions.push(record.revision().get());
        }
        if fields.has(Field::Id) {
            values.ids.extend_from_slice(record.id().uuid().as_bytes());
        }
        if fields.has(Field::Created) {
            values.created.push(record.created().ticks());
        }
        if fields.has(Field::IsJson) {
            values.is_json.push(record.is_json());
        }
        true
    }

    fn push_entry(&mut self, position: Position, event_type: &str) -> bool {
        let event_type = self
            .fields
            .has(Field::Type)
            .then_some(event_type.as_bytes());
        let bytes = ROW_OVERHEAD + event_type.map_or(0, <[u8]>::len);
        if !self.admit(bytes) {
            return false;
        }
        self.bytes += bytes;

        self.values.rows += 1;
        self.values.types.push(event_type);
        if self.fields.has(Field::Position) {
            self.values.positions.push(position.get());
        }
        true
    }
}

impl<'r> Strings<'r> {
    fn of(record: &'r Record, fields: Fields, category_rule: CategoryRule) -> Self {
        let category = || {
            category_rule
                .category_of(record.stream())
                .unwrap_or("")
                .as_bytes()
        };
        let created_by = || record.created_by_slice().unwrap_or_default();
        let correlation = || record.correlation_id().unwrap_or_default().into_bytes();
        let tags = || record.tags().collect::<Vec<_>>().join("\0").into_bytes();
        Strings {
            stream: fields.has(Field::Stream).then(|| record.stream_slice()),
            category: fields.has(Field::Category).then(category),
            event_type: fields.has(Field::Type).then(|| record.event_type_slice()),
            created_by: fields.has(Field::CreatedBy).then(created_by),
            correlation: fields.has(Field::Correlation).then(correlation),
            tags: fields.has(Field::Tags).then(tags),
            data: fields.has(Field::Data).then(|| record.data_slice()),
            metadata: fields.has(Field::Metadata).then(|| custom_metadata(record)),
        }
    }

    fn bytes(&self) -> usize {
        let strings = [
            self.stream,
            self.category,
            self.event_type,
            self.created_by,
            self.correlation.as_deref(),
            self.tags.as_deref(),
            self.data,
            self.metadata.as_deref(),
        ];
        strings.into_iter().flatten().map(<[u8]>::len).sum()
    }
}

impl ByteStrings {
    fn push(&mut self, value: Option<&[u8]>) {
        if let Some(value) = value {
            let length = u32::try_from(value.len()).expect("a row fits into a message");
            self.bytes.extend_from_slice(value);
            self.lengths.push(length);
        }
    }

    fn into_column(self) -> Option<scan_page::Values> {
        if self.lengths.is_empty() {
            return None;
        }
        Some(scan_page::Values {
            bytes: self.bytes.into(),
            lengths: self.lengths,
        })
    }
}

/// Returns the failure for a row of this many bytes. Only an event whose correlation id makes up
/// much of its metadata can be that large.
pub(super) fn too_large(size: usize) -> Failure {
    Failure::AnswerTooLarge {
        size,
        max: ROW_BYTES_MAX,
    }
}

/// Returns the gRPC frame of a page.
pub(super) fn frame(page: &ScanPage) -> Bytes {
    let mut frames = Frames::default();
    frames.reserve(PREFIX + page.encoded_len());
    frames.push_response(page);
    frames.into_bytes()
}

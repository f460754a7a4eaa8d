//! The tables `events` and `system_events`, over `Events.Scan`.

use std::collections::BTreeSet;
use std::sync::Arc;

use annals_client::scan::{
    Field, HeldRows, OMITS_UNREADABLE, Plan as ScanPlan, Revisions, ScanPage, ScanQuery, Scanning,
    Values,
};
use annals_client::{Direction as ReadDirection, Place};
use arrow::array::ArrayRef;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};

use super::predicate::{Predicate, Test};
use super::ranges::{self, RANGE_POSITIONS_MIN, ScanPages};
use super::{Definition, Kind, Page, Pages, Pushed, Snapshot, bigint, owned_columns, timestamp};
use crate::engine::error::{Error, Result, excerpt};
use crate::engine::plan::{ColumnId, Comparison, Direction, Expr};
use crate::engine::settings::end_of_microsecond;
use crate::engine::types::{Type, Value, arrays, json};

/// Each column, with the field that it is made from.
const COLUMNS: [(&str, Type, Field); 13] = [
    ("position", Type::Int8, Field::Position),
    ("stream", Type::Text, Field::Stream),
    ("category", Type::Text, Field::Category),
    ("revision", Type::Int8, Field::Revision),
    ("type", Type::Text, Field::Type),
    ("id", Type::Uuid, Field::Id),
    ("created", Type::Timestamptz, Field::Created),
    ("correlation_id", Type::Text, Field::Correlation),
    ("data", Type::Json, Field::Data),
    ("metadata", Type::Json, Field::Metadata),
    ("bytes", Type::Bytea, Field::Data),
    ("created_by", Type::Text, Field::CreatedBy),
    ("tags", Type::Array(&Type::Text), Field::Tags),
];
/// The fields for which a request has a list of names.
const LISTED: [Field; 5] = [
    Field::Stream,
    Field::Category,
    Field::Type,
    Field::Correlation,
    Field::CreatedBy,
];
/// The fields that a redaction removes.
const CONTENT: [Field; 3] = [Field::Data, Field::Metadata, Field::CreatedBy];
/// The node's limit for the names of all lists.
const NAMES_MAX: usize = 1000;
/// The node's limit for the bytes of all names is 256 KiB.
const NAME_BYTES_MAX: usize = 200_000;
/// The node's limit for tags.
const TAGS_MAX: usize = 16;

pub(super) fn definition(name: &str, kind: Kind) -> Definition {
    let indexes = [
        &["stream", "revision"][..],
        &["category"],
        &["type"],
        &["correlation_id"],
        &["created"],
        &["tags"],
    ];
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    Definition {
        name: name.to_owned(),
        kind,
        columns: owned_columns(&COLUMNS.map(|(name, ty, _)| (name, ty))),
        nullable: owned(&[
            "category",
            "correlation_id",
            "data",
            "metadata",
            "bytes",
            "created_by",
        ]),
        indexes: indexes.map(owned).to_vec(),
        comment: match kind {
            Kind::SystemEvents => "The events of the streams whose name starts with $",
            _ => "The events of all streams that you may read",
        },
    }
}

/// The integers from `min` to `max`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    min: i64,
    max: i64,
}

impl Bounds {
    /// Positions, revisions and times are never negative.
    const ALL: Bounds = Bounds {
        min: 0,
        max: i64::MAX,
    };

    fn restrict(&mut self, test: &Test) -> Pushed {
        let mut pushed = Pushed::Exact;
        let (min, max) = match test {
            Test::Compare(Comparison::Less, value) => (0, value.int().saturating_sub(1)),
            Test::Compare(Comparison::LessOrEqual, value) => (0, value.int()),
            Test::Compare(Comparison::Greater, value) => (value.int().saturating_add(1), i64::MAX),
            Test::Compare(Comparison::GreaterOrEqual, value) => (value.int(), i64::MAX),
            Test::In(values) => {
                if values.len() > 1 {
                    pushed = Pushed::Inexact;
                }
                let numbers = values.iter().map(Value::int);
                (
                    numbers.clone().min().unwrap_or(0),
                    numbers.max().unwrap_or(-1),
                )
            }
            _ => return Pushed::Nothing,
        };
        self.min = self.min.max(min);
        self.max = self.max.min(max);
        pushed
    }

    fn is_empty(self) -> bool {
        self.min > self.max
    }
}

/// What a node is asked for.
#[derive(Clone, Debug)]
pub(super) struct EventScan {
    is_system: bool,
    /// The names that each of the [`LISTED`] fields must have one of.
    names: [Option<BTreeSet<String>>; 5],
    /// The tags of which an event must have all.
    tags: BTreeSet<String>,
    /// The tags in conditions that the node does not evaluate. Their unreadable events are reported too.
    mentioned_tags: BTreeSet<String>,
    stream_prefix: String,
    positions: Bounds,
    /// In microseconds. At each end, either this or `positions` is bounded, as in the request.
    times: Bounds,
    revisions: Bounds,
    direction: Option<ReadDirection>,
    limit: Option<u64>,
    pub(super) allows_any_order: bool,
}

impl EventScan {
    pub(super) fn new(is_system: bool) -> Self {
        EventScan {
            is_system,
            names: Default::default(),
            tags: BTreeSet::new(),
            mentioned_tags: BTreeSet::new(),
            stream_prefix: String::new(),
            positions: Bounds::ALL,
            times: Bounds::ALL,
            revisions: Bounds::ALL,
            direction: None,
            limit: None,
            allows_any_order: false,
        }
    }

    pub(super) fn push(&mut self, predicate: &Predicate) -> Pushed {
        let (_, _, field) = COLUMNS[predicate.column];
        predicate.offer(|test| {
            let mut narrowed = self.clone();
            let pushed = narrowed.restrict(field, test);
            if !narrowed.fits_request() {
                return Pushed::Nothing;
            }
            *self = narrowed;
            pushed
        })
    }

    /// Records the constants with which a condition that the node does not evaluate compares the tags.
    pub(super) fn note_tags(&mut self, condition: &Expr, columns: &[ColumnId]) {
        let is_tags = |expr: &Expr| {
            let column = columns.iter().position(|id| expr.as_column() == Some(*id));
            column.is_some_and(|column| COLUMNS[column].2 == Field::Tags)
        };
        for operation in condition.walk() {
            if !operation.args.iter().any(is_tags) {
                continue;
            }
            for constant in operation.args.iter().filter_map(Expr::as_constant) {
                self.mentioned_tags
                    .extend(tags_in(constant).map(str::to_owned));
            }
        }
    }

    /// True if the scan reports the unreadable events with each of the tags in a constant.
    pub(super) fn checks_tags(&self, constant: &Value<'_>) -> bool {
        tags_in(constant).all(|tag| self.mentioned_tags.contains(tag) || self.tags.contains(tag))
    }

    /// Warns if an event with a mentioned tag may not be read. Only a scan by that tag reports this.
    async fn check_mentioned_tags(&self, snapshot: &Snapshot, query: &ScanQuery) -> Result<()> {
        if self.mentioned_tags.len() > TAGS_MAX && snapshot.may_read_everything().await? {
            return Ok(());
        }
        for tag in &self.mentioned_tags {
            let by_tag = ScanQuery {
                tags: vec![tag.clone()],
                after: query.after,
                until: query.until,
                as_of: query.as_of,
                system: query.system,
                snapshot: query.snapshot,
                ..ScanQuery::default()
            };
            let mut scanning = snapshot.client().events().scan(&by_tag).await?;
            while let Some(page) = scanning.next().await? {
                if page.omits_unreadable {
                    snapshot.warnings.add(OMITS_UNREADABLE.to_owned());
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn restrict(&mut self, field: Field, test: &Test) -> Pushed {
        match (field, test) {
            (Field::Position, _) => self.positions.restrict(test),
            (Field::Created, _) => self.times.restrict(test),
            (Field::Revision, _) => self.revisions.restrict(test),
            (Field::Stream, Test::Prefix(prefix)) if prefix.starts_with(&self.stream_prefix) => {
                self.stream_prefix.clone_from(prefix);
                Pushed::Exact
            }
            (Field::Tags, Test::Contains(values)) => {
                let tags = values.iter().map(|tag| tag.str().to_owned());
                self.tags.extend(tags);
                Pushed::Exact
            }
            (_, Test::In(values)) => {
                let Some(list) = LISTED.iter().position(|listed| *listed == field) else {
                    return Pushed::Nothing;
                };
                // To the node the empty name matches nothing, but the type of an event may be empty.
                let names: BTreeSet<_> = values.iter().map(|name| name.str().to_owned()).collect();
                if names.contains("") {
                    return Pushed::Nothing;
                }
                self.names[list] = Some(
                    self.names[list]
                        .as_ref()
                        .map_or_else(|| names.clone(), |earlier| earlier & &names),
                );
                Pushed::Exact
            }
            _ => Pushed::Nothing,
        }
    }

    fn fits_request(&self) -> bool {
        let names: usize = self.names.iter().flatten().map(BTreeSet::len).sum();
        let has_one_start = self.positions.min == 0 || self.times.min == 0;
        let has_one_end = self.positions.max == i64::MAX || self.times.max == i64::MAX;
        let has_few_names = names + self.tags.len() <= NAMES_MAX && self.tags.len() <= TAGS_MAX;
        let all_names = self.names.iter().flatten().flatten().chain(&self.tags);
        let has_short_names = all_names.map(String::len).sum::<usize>() <= NAME_BYTES_MAX;
        has_few_names && has_short_names && has_one_start && has_one_end
    }

    /// Takes an order if that of the log satisfies it. Along the log, positions increase, times
    /// never decrease, and the revisions of one stream increase.
    pub(super) fn push_order_and_limit(
        &mut self,
        order: &[(usize, Direction)],
        limit: Option<u64>,
    ) -> bool {
        let is_one_stream = self.names[0]
            .as_ref()
            .is_some_and(|streams| streams.len() == 1);
        let descending = order.first().map(|(_, direction)| direction.descending);
        for (column, direction) in order {
            match COLUMNS[*column].2 {
                _ if Some(direction.descending) != descending => return false,
                Field::Position => break,
                Field::Revision if is_one_stream => break,
                Field::Created => {}
                _ => return false,
            }
        }
        self.direction = descending.map(|descending| {
            if descending {
                ReadDirection::Backwards
            } else {
                ReadDirection::Forwards
            }
        });
        self.limit = limit;
        true
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.direction.is_some()
    }

    /// Returns the request, or `None` if no event can match.
    fn query(&self, as_of: u64) -> Option<ScanQuery> {
        let has_empty_list = self.names.iter().flatten().any(BTreeSet::is_empty);
        if has_empty_list
            || [self.positions, self.times, self.revisions]
                .iter()
                .any(|bounds| bounds.is_empty())
        {
            return None;
        }
        let after = match (self.positions.min, self.times.min) {
            (0, 0) => None,
            (position, 0) => Some(Place::Position(position as u64 - 1)),
            (_, time) => Some(end_of_microsecond(time - 1)),
        };
        let until = match (self.positions.max, self.times.max) {
            (i64::MAX, i64::MAX) => None,
            (position, i64::MAX) => Some(Place::Position(position as u64)),
            (_, time) => Some(end_of_microsecond(time)),
        };
        let revisions = Revisions {
            min: self.revisions.min as u64,
            max: Some(self.revisions.max as u64),
        };
        let [streams, categories, types, correlations, created_by] = self
            .names
            .clone()
            .map(|names| names.into_iter().flatten().collect());
        Some(ScanQuery {
            streams,
            categories,
            types,
            correlations,
            created_by,
            tags: self.tags.iter().cloned().collect(),
            stream_prefix: self.stream_prefix.clone(),
            after,
            until,
            revisions: if self.revisions == Bounds::ALL {
                None
            } else {
                Some(revisions)
            },
            as_of: Some(Place::Position(as_of)),
            direction: self.direction.unwrap_or(ReadDirection::Forwards),
            limit: self.limit,
            system: self.is_system,
            fields: Vec::new(),
            explain: false,
            hidden: false,
            snapshot: None,
        })
    }

    pub(super) async fn read(
        &self,
        snapshot: &Snapshot,
        as_of: u64,
        indexes: Vec<usize>,
    ) -> Result<Pages> {
        let Some(mut query) = self.query(as_of) else {
            return Ok(stream::empty().boxed());
        };
        query.snapshot = Some(snapshot.fixed);
        self.check_mentioned_tags(snapshot, &query).await?;
        let fields: BTreeSet<_> = indexes.iter().map(|index| COLUMNS[*index].2).collect();
        query.fields = fields.into_iter().collect();

        // Before a scan is split, a request for no rows finds the positions of its bounds.
        let is_split = self.is_split(&query, as_of);
        let limit = if is_split { Some(0) } else { query.limit };
        let first = ScanQuery {
            limit,
            ..query.clone()
        };
        let scanning = snapshot.client().events().scan(&first).await?;
        note_content(snapshot, &query, &scanning);
        if is_split {
            let ranges = ranges::split(scanning.after(), scanning.until(), snapshot.ranges_max);
            let pages = ranges::read_at_once(snapshot, &query, ranges);
            return Ok(convert_in_parallel(pages, indexes, snapshot.ranges_max));
        }
        let pages = ranges::pages(scanning, Arc::clone(&snapshot.warnings));
        Ok(pages.map_ok(move |page| convert(&page, &indexes)).boxed())
    }

    /// True if it may have many rows, and may read several ranges of them at once.
    fn is_split(&self, query: &ScanQuery, as_of: u64) -> bool {
        let has_keys =
            !(query.streams.is_empty() && query.correlations.is_empty() && query.tags.is_empty());
        let is_long = as_of >= 2 * RANGE_POSITIONS_MIN && !has_keys && self.limit.is_none();
        is_long && self.allows_any_order && !self.is_ordered()
    }

    pub(super) async fn explain(&self, snapshot: &Snapshot, as_of: u64) -> Result<Vec<String>> {
        let Some(mut query) = self.query(as_of) else {
            return Ok(vec![
                "reads: nothing, because no event can match".to_owned(),
            ]);
        };
        query.explain = true;
        let scanning = snapshot.client().events().scan(&query).await?;

        let mut lines = Vec::from_iter(self.direction.map(describe_order));
        lines.extend(self.limit.map(|limit| format!("limit: {limit}")));
        let ranges = ranges::split(scanning.after(), scanning.until(), snapshot.ranges_max);
        if self.is_split(&query, as_of) && ranges.len() > 1 {
            lines.push(format!("parallel ranges: {}", ranges.len()));
        }
        lines.push(format!("as of: {as_of}"));
        // The node reports its choice only to callers who may read the whole log.
        lines.extend(scanning.plan().map(describe_lists));
        Ok(lines)
    }
}

/// Returns the strings in a value or an array.
fn tags_in<'a>(constant: &'a Value<'a>) -> impl Iterator<Item = &'a str> {
    let values: &[Value<'a>] = match constant {
        Value::Array(elements) => &elements[..],
        value => std::slice::from_ref(value),
    };
    let texts = values.iter().filter(|it| matches!(it, Value::Text(_)));
    texts.map(Value::str)
}

fn describe_order(direction: ReadDirection) -> String {
    match direction {
        ReadDirection::Forwards => "order: position".to_owned(),
        ReadDirection::Backwards => "order: position DESC".to_owned(),
    }
}

fn describe_lists(plan: &ScanPlan) -> String {
    if plan.lists.is_empty() {
        return "reads: nothing, because no event matches".to_owned();
    }
    let lists = excerpt(&plan.lists.join(", "));
    format!("reads: {lists} ({} entries)", plan.entries)
}

/// Records a read whose result an erasure can affect.
fn note_content(snapshot: &Snapshot, query: &ScanQuery, scanning: &Scanning) {
    let has_content = query.fields.iter().any(|field| CONTENT.contains(field));
    if has_content || !query.created_by.is_empty() {
        let rows = HeldRows::events(query, scanning.after(), scanning.until(), snapshot.latest);
        snapshot
            .reads
            .add_events(rows, query.system, snapshot.latest);
    }
}

/// Converts pages on several threads, because validating their JSON takes longer than receiving it.
fn convert_in_parallel(pages: ScanPages, indexes: Vec<usize>, threads: usize) -> Pages {
    let start = move |page: ScanPage| {
        let indexes = indexes.clone();
        tokio::task::spawn_blocking(move || convert(&page, &indexes)).map_err(Error::internal)
    };
    pages.map_ok(start).try_buffer_unordered(threads).boxed()
}

fn convert(page: &ScanPage, indexes: &[usize]) -> Page {
    let arrays = indexes.iter().map(|index| column(page, *index)).collect();
    (page.rows as usize, arrays)
}

/// Converts one column of a page. The client has checked its length.
fn column(page: &ScanPage, index: usize) -> ArrayRef {
    let (_, ty, field) = COLUMNS[index];
    let values: Vec<Value<'_>> = match field {
        Field::Position => page.positions.iter().copied().map(bigint).collect(),
        Field::Revision => page.revisions.iter().copied().map(bigint).collect(),
        Field::Created => page.created.iter().copied().map(timestamp).collect(),
        Field::Id => page
            .ids
            .as_chunks()
            .0
            .iter()
            .map(|id| Value::text(uuid::Uuid::from_bytes(*id).to_string()))
            .collect(),
        Field::Stream => split(&page.streams).map(text).collect(),
        Field::Type => split(&page.types).map(text).collect(),
        Field::Category => split(&page.categories).map(optional_text).collect(),
        Field::Correlation => split(&page.correlations).map(optional_text).collect(),
        Field::CreatedBy => split(&page.created_by).map(optional_text).collect(),
        Field::Tags => split(&page.tags).map(tag_array).collect(),
        Field::Metadata => split(&page.metadata).map(as_json).collect(),
        Field::Data if ty == Type::Json => split(&page.data).map(as_json).collect(),
        Field::Data => split(&page.data)
            .map(|data| {
                if as_json(data).is_null() {
                    Value::Bytes(data.into())
                } else {
                    Value::Null
                }
            })
            .collect(),
        Field::IsJson | Field::Unspecified => unreachable!("no column has this field"),
    };
    arrays::build(ty, &values)
}

fn text(bytes: &[u8]) -> Value<'_> {
    Value::Text(String::from_utf8_lossy(bytes))
}

fn optional_text(bytes: &[u8]) -> Value<'_> {
    if bytes.is_empty() {
        Value::Null
    } else {
        text(bytes)
    }
}

/// Converts the tags of one event, which are separated by U+0000.
fn tag_array(bytes: &[u8]) -> Value<'static> {
    let joined = String::from_utf8_lossy(bytes);
    let tags = joined.split_terminator('\0');
    Value::Array(tags.map(|tag| Value::text(tag.to_owned())).collect())
}

fn split(column: &Option<Values>) -> impl Iterator<Item = &[u8]> {
    column.iter().flat_map(|column| {
        let mut rest = &column.bytes[..];
        column.lengths.iter().map(move |length| {
            let (value, after) = rest.split_at(*length as usize);
            rest = after;
            value
        })
    })
}

/// Returns the bytes as `json`, or NULL if they are not valid JSON. The server does not validate
/// the content type that a writer declares, so that is ignored.
pub(super) fn as_json(bytes: &[u8]) -> Value<'_> {
    match std::str::from_utf8(bytes) {
        Ok(text) if json::is_valid(text) => Value::Json(text.into()),
        _ => Value::Null,
    }
}

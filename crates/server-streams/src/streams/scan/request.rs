//! Parsed scan requests.

use annals_core::query::TAGS_MAX;
use annals_core::{Position, Timestamp};
use annals_log::Failure;
use annals_proto::annals::v1::scan_request::Field;
use annals_proto::annals::v1::{Place, ScanRequest, ScanSnapshot};
use annals_reading::{Conditions, ReadScope, Snapshot};
use annals_server_common::records::span::moment;
use annals_server_common::records::span::{RequestedPlace, RequestedSpan};
use annals_store::{Direction, Store};

/// The maximum number of names in all lists of a scan.
/// Limit (reads): INVALID_ARGUMENT.
pub(crate) const NAMES_MAX: usize = 1_000;

/// The maximum size of the names and the prefix of a scan, in bytes. They stay in memory as long as the
/// scan.
/// Limit (reads): INVALID_ARGUMENT.
pub(crate) const NAME_BYTES_MAX: usize = 256 * 1024;

/// Planning counts some thousand entries of each tag, which costs about as much as this many other names.
const NAMES_PER_TAG: usize = 16;

/// A valid scan request.
#[derive(Debug)]
pub(super) struct ScanQuery {
    pub(super) conditions: Conditions,
    /// Its bounds are positions or times, never revisions.
    pub(super) span: RequestedSpan,
    pub(super) direction: Direction,
    /// The most rows.
    pub(super) limit: u64,
    pub(super) fields: Fields,
    pub(super) explain: bool,
    /// The snapshot of an earlier call. It is not checked yet.
    pub(super) snapshot: Option<ScanSnapshot>,
}

/// The columns that are sent: one bit for each [`Field`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields(u32);

impl Fields {
    fn parse(numbers: &[i32]) -> Result<Fields, Failure> {
        let mut bits = 0;
        for &number in numbers {
            match Field::try_from(number) {
                Ok(Field::Unspecified) | Err(_) => {
                    let why = format!("{number} is not a field that this server can send");
                    return Err(Failure::invalid("fields", why));
                }
                Ok(field) => bits |= 1 << field as u32,
            }
        }
        Ok(Fields(bits))
    }

    pub(super) fn has(self, field: Field) -> bool {
        self.0 & (1 << field as u32) != 0
    }

    /// True if the index of an event's type has all of them.
    pub(super) fn are_indexed(self) -> bool {
        let indexed = (1 << Field::Position as u32) | (1 << Field::Type as u32);
        self.0 & !indexed == 0
    }
}

impl ScanQuery {
    /// Parses a request.
    ///
    /// # Errors
    /// [`Failure::Invalid`] names the first invalid field.
    pub(super) fn parse(request: ScanRequest) -> Result<ScanQuery, Failure> {
        check_names(&request)?;
        let bound = |place: Option<Place>, field| {
            let point = place.map(|place| moment(place, field)).transpose()?;
            Ok::<_, Failure>(point.map(RequestedPlace::Moment))
        };
        let as_of = request.as_of.map(|place| moment(place, "as_of"));
        let span = RequestedSpan {
            as_of: as_of.transpose()?,
            after: bound(request.after, "after")?,
            until: bound(request.until, "until")?,
            hidden: request.hidden,
        };
        let revisions = request.revisions.unwrap_or_default();
        let conditions = Conditions {
            streams: request.streams.into_iter().collect(),
            categories: request.categories.into_iter().collect(),
            types: request.types.into_iter().collect(),
            correlations: request.correlations.into_iter().collect(),
            created_by: request.created_by.into_iter().collect(),
            tags: request.tags.into_iter().collect(),
            stream_prefix: request.stream_prefix,
            revisions: revisions.min..=revisions.max.unwrap_or(u64::MAX),
            system: request.system,
            hidden: request.hidden,
            snapshot: None,
        };
        let direction = if request.backwards {
            Direction::Backward
        } else {
            Direction::Forward
        };
        Ok(ScanQuery {
            conditions,
            span,
            direction,
            limit: request.limit.unwrap_or(u64::MAX),
            fields: Fields::parse(&request.fields)?,
            explain: request.explain,
            snapshot: request.snapshot,
        })
    }

    /// Returns the number of distinct names that planning looks up. A tag counts as several.
    pub(super) fn names(&self) -> usize {
        let conditions = &self.conditions;
        conditions.streams.len()
            + conditions.categories.len()
            + conditions.types.len()
            + conditions.correlations.len()
            + conditions.tags.len() * NAMES_PER_TAG
    }
}

/// Returns only the conditions of a request.
pub(crate) fn parse_conditions(request: ScanRequest) -> Result<Conditions, Failure> {
    Ok(ScanQuery::parse(request)?.conditions)
}

/// Checks the snapshot that a call continues with. Blocking.
pub(crate) fn admit_snapshot(
    store: &Store,
    scope: &ReadScope,
    requested: ScanSnapshot,
) -> Result<Snapshot, Failure> {
    let snapshot = parse_snapshot(store, requested)?;
    snapshot.admit(store, scope)?;
    Ok(snapshot)
}

/// Converts a snapshot from a request. This node must have reached it.
pub(crate) fn parse_snapshot(store: &Store, requested: ScanSnapshot) -> Result<Snapshot, Failure> {
    if requested.position > store.tail().get() {
        let why =
            "this node has not reached the snapshot: send its position as annals-min-position";
        return Err(Failure::invalid("snapshot", why));
    }
    Ok(Snapshot {
        position: Position::new(requested.position),
        time: Timestamp::from_ticks(requested.time),
        groups: requested.groups,
    })
}

fn check_names(request: &ScanRequest) -> Result<(), Failure> {
    let tags = request.tags.len();
    if tags > TAGS_MAX {
        let why = format!("a scan can have at most {TAGS_MAX} tags, not {tags}");
        return Err(Failure::invalid("tags", why));
    }
    let lists = [
        &request.streams,
        &request.categories,
        &request.types,
        &request.correlations,
        &request.created_by,
        &request.tags,
    ];
    let names: usize = lists.iter().map(|list| list.len()).sum();
    if names > NAMES_MAX {
        let why = format!("a scan can have at most {NAMES_MAX} names in its lists, not {names}");
        return Err(Failure::invalid("streams", why));
    }
    let listed_bytes: usize = lists.into_iter().flatten().map(String::len).sum();
    let bytes = listed_bytes + request.stream_prefix.len();
    if bytes > NAME_BYTES_MAX {
        let why = format!(
            "the names of a scan must not exceed {NAME_BYTES_MAX} bytes, but they have {bytes}"
        );
        return Err(Failure::invalid("streams", why));
    }
    Ok(())
}

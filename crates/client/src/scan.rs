//! Scans: the events that match a set of conditions, as of one log position. Annals only.
//!
//! A scan returns an event only if the caller would have got it by reading its stream when the scan started.
//! If that is no longer possible, the scan fails: see [`Error::is_overtaken`].
//!
//! # Invariants
//!
//! - [`Scanning::next`] returns `None` only after the server has reported the end of the scan. A
//!   connection that ends early is resumed or reported as an error.
//! - A resumed scan has the same position and snapshot, and continues after the last page that was returned.
//! - Each requested column of a returned page has exactly one value for each row.

mod held;

use std::time::{Duration, UNIX_EPOCH};

use annals_proto::annals::v1::ScanRequest;
pub use annals_proto::annals::v1::scan_page::{Plan, Values};
pub use annals_proto::annals::v1::scan_request::{Field, Revisions};
pub use annals_proto::annals::v1::{ScanPage, ScanSnapshot};
use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use bytes::Bytes;
use tonic::{Code, Status, Streaming};
use uuid::Uuid;

pub use self::held::{Held, HeldRows};
use crate::client::{Deadline, rpc};
use crate::event::{BINARY, JSON};
use crate::read::service;
use crate::{Client, Direction, Error, Place, Recorded};

/// The delays before the attempts to resume. Together they take about ten seconds, which is longer
/// than an election. They start again whenever the scan makes progress.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(2))
    .with_max_times(9);

/// The warning for a page with `omits_unreadable`.
pub const OMITS_UNREADABLE: &str =
    "the result may be incomplete: events with these tags are in streams that you may not read";

/// The columns that [`events`] needs.
pub const EVENT_FIELDS: [Field; 10] = [
    Field::Position,
    Field::Stream,
    Field::Revision,
    Field::Type,
    Field::Id,
    Field::Created,
    Field::CreatedBy,
    Field::IsJson,
    Field::Data,
    Field::Metadata,
];

/// The conditions of a scan, all of which must hold. An event must match one name of each list
/// that is not empty. Together the lists may have 1,000 names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanQuery {
    /// Names of streams. Indexes such as `$ce-order` are not streams, and match nothing.
    pub streams: Vec<String>,
    /// Categories, by the [conventions](crate::Client::conventions) of the log.
    pub categories: Vec<String>,
    /// Event types.
    pub types: Vec<String>,
    /// Correlation ids.
    pub correlations: Vec<String>,
    /// Names of authors. They have no index, so the other conditions determine the cost.
    pub created_by: Vec<String>,
    /// Tags. Unlike with the other lists, an event must have all of them. At most 16.
    pub tags: Vec<String>,
    /// A prefix that the stream's name must have.
    pub stream_prefix: String,
    /// Only events after this position or time.
    pub after: Option<Place>,
    /// Only events up to this position or time, inclusive.
    pub until: Option<Place>,
    /// Only events with these revisions in their stream.
    pub revisions: Option<Revisions>,
    /// The position or time as of which the log is read. `None`: its end.
    pub as_of: Option<Place>,
    /// The order of the rows.
    pub direction: Direction,
    /// The maximum number of rows. With 0 the scan only reports its position and its range.
    pub limit: Option<u64>,
    /// False: only streams whose name does not start with `$`. True: only those whose name does.
    pub system: bool,
    /// The columns to return. With none, pages have only the number of their rows.
    pub fields: Vec<Field>,
    /// Reads no events, and only reports [`Scanning::plan`].
    pub explain: bool,
    /// Includes truncated, expired and deleted events that have not been scavenged. Requires
    /// permission to read `$all`.
    pub hidden: bool,
    /// The [snapshot](Scanning::snapshot) of an earlier scan, whose deletions, retention and permissions apply.
    /// `None`: the present ones.
    pub snapshot: Option<ScanSnapshot>,
}

impl Default for ScanQuery {
    /// All events outside of system streams, forwards, with [`EVENT_FIELDS`].
    fn default() -> Self {
        ScanQuery {
            streams: Vec::new(),
            categories: Vec::new(),
            types: Vec::new(),
            correlations: Vec::new(),
            created_by: Vec::new(),
            tags: Vec::new(),
            stream_prefix: String::new(),
            after: None,
            until: None,
            revisions: None,
            as_of: None,
            direction: Direction::Forwards,
            limit: None,
            system: false,
            fields: EVENT_FIELDS.to_vec(),
            explain: false,
            hidden: false,
            snapshot: None,
        }
    }
}

impl ScanQuery {
    fn request(&self) -> ScanRequest {
        ScanRequest {
            streams: self.streams.clone(),
            categories: self.categories.clone(),
            types: self.types.clone(),
            correlations: self.correlations.clone(),
            created_by: self.created_by.clone(),
            tags: self.tags.clone(),
            stream_prefix: self.stream_prefix.clone(),
            after: self.after.map(Into::into),
            until: self.until.map(Into::into),
            revisions: self.revisions,
            as_of: self.as_of.map(Into::into),
            backwards: self.direction == Direction::Backwards,
            limit: self.limit,
            system: self.system,
            fields: self.fields.iter().map(|field| i32::from(*field)).collect(),
            explain: self.explain,
            hidden: self.hidden,
            snapshot: self.snapshot,
        }
    }

    /// Narrows the query to the rows that follow a page.
    fn advance(&mut self, page: &ScanPage) -> Result<(), Error> {
        let (after, until) = match self.direction {
            Direction::Forwards => (page.through, page.until),
            Direction::Backwards => (page.after, page.through),
        };
        self.as_of = Some(Place::Position(page.as_of));
        self.snapshot = page.snapshot;
        self.after = Some(Place::Position(after));
        self.until = Some(Place::Position(until));
        if let Some(limit) = &mut self.limit {
            *limit = limit
                .checked_sub(u64::from(page.rows))
                .ok_or(Error::Protocol("a scan returned more rows than its limit"))?;
        }
        Ok(())
    }
}

/// A scan in progress. Dropping it cancels the scan.
pub struct Scanning {
    client: Client,
    /// The query for the rows that have not been returned yet.
    rest: ScanQuery,
    pages: Streaming<ScanPage>,
    /// The page that reports the position, the range and the plan. It has no rows.
    first: ScanPage,
    through: u64,
    is_done: bool,
    backoff: ExponentialBackoff,
}

impl Scanning {
    pub(crate) async fn open(client: Client, query: &ScanQuery) -> Result<Self, Error> {
        let mut backoff = BACKOFF.build();
        let (first, pages) = loop {
            match start(&client, query).await {
                Ok(started) => break started,
                // `Client::call` has looked for a node already. Only a broken call is repeated.
                Err(error) if is_broken(&error) => {
                    pause(&client, &mut backoff, error).await?;
                }
                Err(error) => return Err(error),
            }
        };
        let mut rest = query.clone();
        rest.advance(&first)?;
        Ok(Scanning {
            client,
            rest,
            pages,
            through: first.through,
            is_done: first.done,
            first,
            backoff,
        })
    }

    /// Returns the log position that the scan reflects.
    pub fn as_of(&self) -> u64 {
        self.first.as_of
    }

    /// Returns the state of the log that it applies. Scans that share it are consistent with each other.
    pub fn snapshot(&self) -> Option<ScanSnapshot> {
        self.first.snapshot
    }

    /// Returns the position after which the range of the scan starts.
    pub fn after(&self) -> u64 {
        self.first.after
    }

    /// Returns the position at which the range of the scan ends, inclusive.
    pub fn until(&self) -> u64 {
        self.first.until
    }

    /// Returns the progress. Forwards, all rows up to this position have been returned. Backwards,
    /// all rows above it.
    pub fn through(&self) -> u64 {
        self.through
    }

    /// Returns the lists that the node reads. `None` unless the caller may read `$all`.
    pub fn plan(&self) -> Option<&Plan> {
        self.first.plan.as_ref()
    }

    /// Returns the next page, or `None` once the scan is complete. A page can have no rows: the node
    /// reports its progress about every second.
    ///
    /// If the node fails, the scan resumes on another one.
    ///
    /// # Errors
    /// The node rejects the scan, or no node was available for about ten seconds. A client from
    /// [`Client::on_channel`] does not resume.
    pub async fn next(&mut self) -> Result<Option<ScanPage>, Error> {
        while !self.is_done {
            let cause = match self.pages.message().await {
                Ok(Some(page)) => {
                    self.accept(&page)?;
                    return Ok(Some(page));
                }
                Ok(None) => ended_early(),
                Err(status) => status.into(),
            };
            self.resume(cause).await?;
        }
        Ok(None)
    }

    /// Returns all remaining events. The query must have all of [`EVENT_FIELDS`].
    ///
    /// # Errors
    /// As [`Scanning::next`].
    pub async fn collect(mut self) -> Result<Vec<Recorded>, Error> {
        let mut all = Vec::new();
        while let Some(page) = self.next().await? {
            all.extend(events(&page)?);
        }
        Ok(all)
    }

    /// Checks a page, and records its progress.
    fn accept(&mut self, page: &ScanPage) -> Result<(), Error> {
        if page.as_of != self.first.as_of {
            return Err(Error::Protocol("a scan changed its position"));
        }
        check_columns(page, &self.rest.fields)?;
        self.rest.advance(page)?;
        if page.through != self.through {
            self.backoff = BACKOFF.build();
        }
        self.through = page.through;
        self.is_done = page.done;
        Ok(())
    }

    async fn resume(&mut self, mut cause: Error) -> Result<(), Error> {
        loop {
            if !cause.is_retryable() {
                return Err(cause);
            }
            pause(&self.client, &mut self.backoff, cause).await?;
            match start(&self.client, &self.rest).await {
                Ok((first, pages)) => {
                    self.pages = pages;
                    return self.accept(&first);
                }
                Err(error) => cause = error,
            }
        }
    }
}

/// Sends the request, and waits for the first page.
async fn start(
    client: &Client,
    query: &ScanQuery,
) -> Result<(ScanPage, Streaming<ScanPage>), Error> {
    // The node must have reached the snapshot, which can be later than `as_of`.
    let waiting = query
        .snapshot
        .map(|snapshot| client.at_least(snapshot.position));
    let client = waiting.as_ref().unwrap_or(client);
    let message = query.request();
    let mut pages = rpc!(client, service.scan(&message), Deadline::None).await?;
    let first = pages.message().await?.ok_or_else(ended_early)?;
    if first.rows > 0 {
        return Err(Error::Protocol("the first page of a scan has rows"));
    }
    Ok((first, pages))
}

/// Drops the connection and waits before the next attempt. Returns `cause` if there is to be none.
async fn pause(
    client: &Client,
    backoff: &mut ExponentialBackoff,
    cause: Error,
) -> Result<(), Error> {
    match backoff.next() {
        Some(delay) if !client.is_fixed() => {
            client.disconnect().await;
            tokio::time::sleep(delay).await;
            Ok(())
        }
        Some(_) | None => Err(cause),
    }
}

/// Returns true if the call was interrupted. A node that has waited in vain for a position does not
/// count: repeating that call would only delay the error.
fn is_broken(error: &Error) -> bool {
    match error {
        Error::Status(status) => error.is_retryable() && status.code() != Code::DeadlineExceeded,
        _ => false,
    }
}

fn ended_early() -> Error {
    Status::unavailable("the scan ended before it was complete").into()
}

/// Checks that each of these columns has one value for each row.
fn check_columns(page: &ScanPage, fields: &[Field]) -> Result<(), Error> {
    let rows = page.rows as usize;
    let is_complete = |column: &Option<Values>| match column {
        Some(values) => {
            let bytes: u64 = values.lengths.iter().map(|length| u64::from(*length)).sum();
            values.lengths.len() == rows && bytes == values.bytes.len() as u64
        }
        None => rows == 0,
    };
    for field in fields {
        let is_valid = match field {
            Field::Unspecified => true,
            Field::Position => page.positions.len() == rows,
            Field::Stream => is_complete(&page.streams),
            Field::Category => is_complete(&page.categories),
            Field::Revision => page.revisions.len() == rows,
            Field::Type => is_complete(&page.types),
            Field::Id => page.ids.len() == rows * size_of::<Uuid>(),
            Field::Created => page.created.len() == rows,
            Field::CreatedBy => is_complete(&page.created_by),
            Field::Correlation => is_complete(&page.correlations),
            Field::Tags => is_complete(&page.tags),
            Field::IsJson => page.is_json.len() == rows,
            Field::Data => is_complete(&page.data),
            Field::Metadata => is_complete(&page.metadata),
        };
        if !is_valid {
            return Err(Error::Protocol("a column of a scan is incomplete"));
        }
    }
    Ok(())
}

/// Returns the rows of a page as events. Their data and metadata share the page's memory.
///
/// # Errors
/// The page lacks one of [`EVENT_FIELDS`].
pub fn events(page: &ScanPage) -> Result<Vec<Recorded>, Error> {
    partial_events(page, &EVENT_FIELDS)
}

/// As [`events`], for a scan of these columns. The other parts of each event are empty or zero.
///
/// # Errors
/// The page lacks one of them.
pub fn partial_events(page: &ScanPage, fields: &[Field]) -> Result<Vec<Recorded>, Error> {
    check_columns(page, fields)?;
    let column = |field, values: &Option<Values>| {
        if fields.contains(&field) {
            split(values.as_ref())
        } else {
            Vec::new()
        }
    };
    let streams = column(Field::Stream, &page.streams);
    let types = column(Field::Type, &page.types);
    let authors = column(Field::CreatedBy, &page.created_by);
    let data = column(Field::Data, &page.data);
    let metadata = column(Field::Metadata, &page.metadata);
    let (ids, _) = page.ids.as_chunks();

    let mut events = Vec::new();
    for row in 0..page.rows as usize {
        let text = |column: &[Bytes]| String::from_utf8_lossy(&cell(column, row)).into_owned();
        let content_type = if cell(&page.is_json, row) {
            JSON
        } else {
            BINARY
        };
        let nanoseconds = cell(&page.created, row).saturating_mul(100);
        events.push(Recorded {
            stream: text(&streams),
            revision: cell(&page.revisions, row),
            position: cell(&page.positions, row),
            id: Uuid::from_bytes(cell(ids, row)),
            event_type: text(&types),
            created: UNIX_EPOCH + Duration::from_nanos(nanoseconds),
            created_by: Some(text(&authors)).filter(|author| !author.is_empty()),
            content_type: content_type.to_owned(),
            metadata: cell(&metadata, row),
            data: cell(&data, row),
        });
    }
    Ok(events)
}

/// Returns the value of a row, or the default if the column was not requested.
fn cell<T: Clone + Default>(column: &[T], row: usize) -> T {
    column.get(row).cloned().unwrap_or_default()
}

/// Splits a column that [`check_columns`] has accepted.
fn split(column: Option<&Values>) -> Vec<Bytes> {
    let Some(column) = column else {
        return Vec::new();
    };
    let mut rest = column.bytes.clone();
    let lengths = column.lengths.iter();
    lengths
        .map(|length| rest.split_to(*length as usize))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(through: u64, rows: u32) -> ScanPage {
        ScanPage {
            as_of: 100,
            after: 10,
            until: 90,
            through,
            rows,
            ..ScanPage::default()
        }
    }

    #[test]
    fn the_rest_of_a_scan_has_its_position_and_excludes_the_returned_rows() {
        for (direction, after, until) in [
            (Direction::Forwards, 40, 90),
            (Direction::Backwards, 10, 40),
        ] {
            let mut query = ScanQuery {
                direction,
                limit: Some(5),
                ..ScanQuery::default()
            };
            query.advance(&page(40, 3)).expect("within the limit");
            assert_eq!(query.as_of, Some(Place::Position(100)));
            assert_eq!(query.after, Some(Place::Position(after)));
            assert_eq!(query.until, Some(Place::Position(until)));
            assert_eq!(query.limit, Some(2));
            assert!(query.advance(&page(50, 3)).is_err());
        }
    }

    #[test]
    fn a_column_must_have_one_value_for_each_row() {
        let is_valid = |lengths: &[u32]| {
            let streams = Values {
                bytes: Bytes::from_static(b"abc"),
                lengths: lengths.to_vec(),
            };
            let page = ScanPage {
                streams: Some(streams),
                ..page(40, 2)
            };
            check_columns(&page, &[Field::Stream]).is_ok()
        };
        assert!(is_valid(&[1, 2]));
        assert!(!is_valid(&[3]));
        assert!(!is_valid(&[1, 3]));
        assert!(events(&page(40, 1)).is_err());
    }
}

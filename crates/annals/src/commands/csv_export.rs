//! A read with `-o csv` is an export: it has the events of one position, or fails.

use annals_client::export::{Entry, ExportCheck};
use annals_client::system_streams::names;
use annals_client::{Client, Cursor, Direction, Place, Query, ReadOptions, Resolved, Source};

use crate::events::Events;
use crate::failure::Failure;

/// The number of entries that are checked together.
const BATCH_ENTRIES: usize = 5_000;

/// Checks the events of a read while they are printed.
pub(super) struct CsvExport {
    client: Client,
    check: ExportCheck,
    unchecked: Vec<Entry>,
}

impl CsvExport {
    /// Returns `None` if the output is not an export. Call it before the read starts.
    pub(super) async fn begin(
        client: &Client,
        query: &Query,
        events: &Events,
    ) -> Result<Option<Self>, Failure> {
        if !events.is_export() {
            return Ok(None);
        }
        let name = query.stream.as_deref().unwrap_or_default();
        if name.starts_with(names::AT) || name.starts_with(names::LOAD) {
            return Err(Failure::usage(
                "for CSV, use the plain name of the stream with --at, --since, --until or --snapshot",
            ));
        }

        // The unread events of the read can block its connection.
        let client = client.with_own_connection();
        let check = ExportCheck::begin(&client, query).await?;
        Ok(Some(CsvExport {
            client,
            check,
            unchecked: Vec::new(),
        }))
    }

    /// Takes the next event of a read that reflects the position `as_of`.
    pub(super) async fn add(&mut self, event: &Resolved, as_of: u64) -> Result<(), Failure> {
        self.unchecked.push(Entry::new(event));
        if self.unchecked.len() < BATCH_ENTRIES {
            return Ok(());
        }
        self.check(as_of, false).await
    }

    /// Checks the events since the last check. `is_last` is true if the source has no more.
    pub(super) async fn check(&mut self, as_of: u64, is_last: bool) -> Result<(), Failure> {
        let entries = std::mem::take(&mut self.unchecked);
        self.check
            .check(&self.client, as_of, &entries, is_last)
            .await?;
        Ok(())
    }
}

/// Returns the source and the range of a read as a query.
pub(super) fn query_of(options: &ReadOptions) -> Query {
    let (stream, from) = match &options.source {
        Source::Stream { name, from, .. } => (Some(name.clone()), *from),
        Source::All { from, .. } => (None, *from),
    };
    let is_log = stream.is_none();
    let place = if is_log {
        Place::Position
    } else {
        Place::Revision
    };
    let mut query = Query {
        stream,
        direction: options.direction,
        ..Query::default()
    };
    match (options.direction, from) {
        (Direction::Forwards, Cursor::Start) | (Direction::Backwards, Cursor::End) => {}
        (Direction::Forwards, Cursor::At(first)) => query.after = first.checked_sub(1).map(place),
        (Direction::Forwards, Cursor::End) => query.after = Some(place(u64::MAX)),
        // Backwards in the log, the protocol excludes the position.
        (Direction::Backwards, Cursor::At(end)) if is_log => {
            query.until = Some(place(end.saturating_sub(1)))
        }
        (Direction::Backwards, Cursor::At(first)) => query.until = Some(place(first)),
        (Direction::Backwards, Cursor::Start) => query.until = Some(place(0)),
    }
    query
}

//! Reads of the streams of connectors. They block, and check no permissions.

use std::ops::ControlFlow;

use annals_core::system_streams::connectors::{self, ConnectorEntry};
use annals_core::{Revision, StreamName, Timestamp};
use annals_log::Failure;
use annals_store::{Direction, PageLimit, Record, Store};
use serde::de::DeserializeOwned;

const TICKS_PER_MILLISECOND: u64 = 10_000;

/// The limit for reading the record at one end of a stream.
const ONE_RECORD: PageLimit = PageLimit {
    records: 1,
    bytes: 1024 * 1024,
};

/// All connectors by name.
pub type Entries = std::collections::BTreeMap<String, ConnectorEntry>;

/// Returns the stream with the definitions.
pub(crate) fn definitions() -> StreamName {
    StreamName::new(connectors::DEFINITIONS).expect("our own names are valid")
}

/// Converts milliseconds since 1970.
pub(crate) fn timestamp_of(millis: u64) -> Timestamp {
    Timestamp::from_ticks(millis.saturating_mul(TICKS_PER_MILLISECOND))
}

/// Returns the real time in milliseconds since 1970, which is the unit of versions and reports.
pub(crate) fn now_millis(store: &Store) -> u64 {
    store.wall_time().ticks() / TICKS_PER_MILLISECOND
}

/// Passes the visible events of a stream to `visit`, and returns the value with which that stops.
pub(crate) fn scan<T>(
    store: &Store,
    stream: &StreamName,
    direction: Direction,
    limit: PageLimit,
    mut visit: impl FnMut(Record) -> ControlFlow<T>,
) -> Result<Option<T>, Failure> {
    let view = store.view(stream, store.now())?;
    let mut next = match direction {
        Direction::Forward => Some(Revision::FIRST),
        Direction::Backward => view.head.last,
    };
    while let Some(from) = next {
        let page = store.read_stream(&view, from, direction, limit)?;
        next = page.next;
        for record in page.records {
            if record.is_reclaimed() {
                continue;
            }
            if let ControlFlow::Break(value) = visit(record) {
                return Ok(Some(value));
            }
        }
    }
    Ok(None)
}

/// Returns the first visible event of a stream in the given direction.
pub(crate) fn first_event(
    store: &Store,
    stream: &StreamName,
    direction: Direction,
) -> Result<Option<Record>, Failure> {
    scan(store, stream, direction, ONE_RECORD, ControlFlow::Break)
}

/// Parses the JSON document in the latest event of a stream. A stream without events has the default document.
pub(crate) fn parse<T: DeserializeOwned + Default>(latest: Option<&Record>) -> Result<T, Failure> {
    let Some(record) = latest else {
        return Ok(T::default());
    };
    annals_json::from_slice(record.data_slice()).map_err(|error| {
        let stream = record.stream();
        crate::invalid(format!(
            "the last event of {stream} cannot be read: {error}"
        ))
    })
}

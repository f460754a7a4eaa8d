//! Reads the pages of a scan of events, with one request or with several at once.
//!
//! A node serves a request on one thread. If the order of the rows does not matter, the scan is split into
//! ranges of positions. They have the same snapshot, so together they return exactly the rows of the whole.
//! They share the statement's connection, which is safe because all of them are read as their pages arrive.

use std::sync::Arc;

use annals_client::Place;
use annals_client::scan::{OMITS_UNREADABLE, ScanPage, ScanQuery, Scanning};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use super::{Snapshot, Warnings};
use crate::engine::error::{Error, Result};

/// A shorter range is not worth a request of its own.
pub(super) const RANGE_POSITIONS_MIN: u64 = 4096;

pub(super) type ScanPages = BoxStream<'static, Result<ScanPage>>;

/// Returns the pages of a request. The client resumes on another node if this one fails, and never ends early.
pub(super) fn pages(scanning: Scanning, warnings: Arc<Warnings>) -> ScanPages {
    let pages = stream::try_unfold(scanning, |mut scanning| async move {
        let page = scanning.next().await?;
        Ok::<_, Error>(page.map(|page| (page, scanning)))
    });
    let warn = move |page: &ScanPage| {
        if page.omits_unreadable {
            warnings.add(OMITS_UNREADABLE.to_owned());
        }
    };
    pages.inspect_ok(warn).boxed()
}

/// Splits the positions after `after` and up to `until` into adjacent ranges with the same kind of bounds.
pub(super) fn split(after: u64, until: u64, count_max: usize) -> Vec<(u64, u64)> {
    let length = until - after;
    let count = (length / RANGE_POSITIONS_MIN).clamp(1, count_max as u64);
    let bound = |index: u64| until.min(after + index * length.div_ceil(count));
    (0..count)
        .map(|index| (bound(index), bound(index + 1)))
        .collect()
}

/// Returns the pages of all ranges of a query, in any order.
pub(super) fn read_at_once(
    snapshot: &Snapshot,
    query: &ScanQuery,
    ranges: Vec<(u64, u64)>,
) -> ScanPages {
    assert!(query.snapshot.is_some() && query.limit.is_none());
    let read = |(after, until)| {
        let part = ScanQuery {
            after: Some(Place::Position(after)),
            until: Some(Place::Position(until)),
            ..query.clone()
        };
        read_later(snapshot, part)
    };
    stream::select_all(ranges.into_iter().map(read)).boxed()
}

/// Sends the request when its first page is needed.
fn read_later(snapshot: &Snapshot, query: ScanQuery) -> ScanPages {
    let client = snapshot.client();
    let warnings = Arc::clone(&snapshot.warnings);
    let opened = stream::once(async move {
        let scanning = client.events().scan(&query).await?;
        Ok::<_, Error>(pages(scanning, warnings))
    });
    opened.try_flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_each_position_once() {
        assert_eq!(split(7, 7, 4), [(7, 7)]);
        assert_eq!(split(0, 8191, 4), [(0, 8191)]);
        assert_eq!(split(10, 8203, 4), [(10, 4107), (4107, 8203)]);
        assert_eq!(
            split(0, 100_000, 3),
            [(0, 33_334), (33_334, 66_668), (66_668, 100_000)]
        );
    }
}

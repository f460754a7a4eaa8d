//! Updates result streams after a generation was built without writing them, and truncates them after a
//! reset.
//!
//! Each view is compared with the latest event of its result stream. So is each partition that ever had a
//! result, because it may no longer have a view. Only differences are written, so a new runner can safely
//! start over.

use std::collections::BTreeSet;

use annals_core::Revision;
use annals_core::projection::{Partition, Projection, Step, View};
use annals_log::Failure;
use annals_projector::messages::{Partitions, Source};
use annals_projector::plain_json;
use annals_store::{Direction, PageLimit, Record, Store};
use bytes::Bytes;

use crate::lineage::Lineage;
use crate::states::NULL;
use crate::{emitted, step, uncaused};

const PAGE: PageLimit = PageLimit {
    records: 500,
    bytes: 1024 * 1024,
};

/// The place at which the comparison continues. It goes through the views first.
#[derive(Clone)]
pub(crate) enum ResultCursor {
    /// In the views, after this partition.
    Views(Option<Partition>),
    /// In the stream that lists the partitions, at this revision.
    Partitions(Revision),
}

/// Returns a step with the results of the next page that differ, and the cursor after that page. Blocking.
pub(crate) fn compare(
    store: &Store,
    projection: &Projection,
    source: &Source,
    cursor: ResultCursor,
) -> Result<(Step, ResultCursor), Failure> {
    let id = projection.id;
    let live = &projection.live;
    let mut step = step::empty(projection, live);

    // Collect a page of partitions: first those that have a view, later those that have lost theirs.
    let mut views: Vec<(Partition, Option<View>)> = Vec::new();
    let next = match cursor {
        ResultCursor::Views(after) => {
            let page = store.projection_views(id, live.number, "", after.as_ref(), PAGE)?;
            for (partition, view) in page.views {
                views.push((partition, Some(view)));
            }
            match views.last() {
                Some((last, _)) => ResultCursor::Views(Some(last.clone())),
                None => ResultCursor::Partitions(Revision::FIRST),
            }
        }
        ResultCursor::Partitions(from) => {
            let stream = store.view(&projection.name.partitions(), store.now())?;
            let page = store.read_stream(&stream, from, Direction::Forward, PAGE)?;
            for partition in page.records.iter().filter_map(partition_in) {
                if views.iter().any(|(listed, _)| *listed == partition) {
                    continue;
                }
                let stored = store.projection_view(id, live.number, &partition)?;
                if stored.view.is_none() {
                    views.push((partition, None));
                }
            }
            step.completes_results = page.next.is_none();
            ResultCursor::Partitions(page.next.unwrap_or(from))
        }
    };

    // Write a result for each partition whose stream has a different one.
    let has_partitions = source.partitions() != Partitions::None;
    let lineage = Lineage::starting_at(step.after.get());
    let metadata = step::event_metadata(projection, step.after, &lineage, b"{}");
    for (partition, view) in views {
        // With partitions, the root is the shared state. It has no result, and its stream has links.
        if has_partitions && partition.is_root() {
            continue;
        }
        let json = view.as_ref().and_then(result_of);
        let event_id = uncaused::result_id(projection.id, source, &partition);
        let built = step::result(
            projection,
            source,
            partition,
            event_id,
            metadata.clone(),
            json,
        );
        // A result that cannot be written fails the partition's next event, which reports the reason.
        let Ok(result) = built else {
            continue;
        };

        let head = store.head(&result.stream)?;
        let latest = match head.last {
            Some(last) => store.record_at(&result.stream, last)?,
            None => None,
        };
        let latest_data = latest.map(|record| record.data()).unwrap_or_default();
        if head.tombstoned || latest_data == result.event.data() {
            continue;
        }
        if head.last.is_none() && has_partitions {
            step.partitions
                .push((result.partition.clone(), metadata.clone()));
        }
        step.results.push(result);
    }
    Ok((step, next))
}

/// Returns the data of the result event for a view, or `None` if the view has no result.
pub(crate) fn result_of(view: &View) -> Option<Bytes> {
    let json = match &view.result {
        Some(result) => result.clone(),
        None => plain_json(&view.state),
    };
    if json == NULL { None } else { Some(json) }
}

/// Returns the partition that a record in the list of partitions names.
fn partition_in(record: &Record) -> Option<Partition> {
    let name = std::str::from_utf8(record.data_slice()).ok()?;
    Partition::new(name).ok()
}

/// Returns a step that truncates the result streams of one page of the partitions from before a reset,
/// and the revision at which the next page starts. The list of partitions is truncated last, so a runner
/// that is interrupted starts again and misses nothing. Blocking.
pub(crate) fn truncate(
    store: &Store,
    projection: &Projection,
    source: &Source,
    from: Revision,
) -> Result<(Step, Option<Revision>), Failure> {
    let list = projection.name.partitions();
    let mut streams = BTreeSet::new();
    let mut next = None;

    // Partitions that get no new result must not keep their old one, so all known partitions are visited.
    if from > Revision::FIRST || emitted::reset_point(store, projection, &list)?.is_some() {
        let view = store.view(&list, store.now())?;
        let page = store.read_stream(
            &view,
            from.max(view.first_visible),
            Direction::Forward,
            PAGE,
        )?;
        for partition in page.records.iter().filter_map(partition_in) {
            streams.extend(step::result_stream(projection, source, &partition).ok());
        }
        next = page.next;
    }
    if next.is_none() {
        streams.extend(step::result_stream(projection, source, &Partition::root()).ok());
        streams.insert(list);
    }

    let mut step = step::empty(projection, &projection.live);
    for stream in streams {
        if let Some(before) = emitted::reset_point(store, projection, &stream)? {
            step.truncated.push((stream, before));
        }
    }
    Ok((step, next))
}

//! Truncates the streams that a projection writes after a reset, and deletes them with it on request.
//!
//! Others may write to these streams too. So both happen only if all visible events of a stream are from
//! this projection. An emitted event is recognized by its id, and a result by `$v` in its metadata.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use annals_core::projection::{Id, OwnStream, Projection, STREAMS, Step, cause_of};
use annals_core::system_streams::metadata_keys::VERSION;
use annals_core::{Revision, State, StreamName};
use annals_log::Failure;
use annals_store::{Direction, PageLimit, Record, Store};

use crate::lineage::Lineage;
use crate::step;

const PAGE: PageLimit = PageLimit {
    records: 500,
    bytes: 1024 * 1024,
};
const TRACKED: &str = "$StreamTracked";
/// The number of target streams that a runner remembers. Every other target costs it a read.
const REMEMBERED_MAX: usize = 10_000;

/// The streams to which a runner has recently emitted.
#[derive(Default)]
pub(crate) struct RecentTargets(HashSet<StreamName>);

impl RecentTargets {
    /// Returns the target streams of a step that are not among the recent ones.
    pub(crate) fn new_in(&self, step: &Step) -> BTreeSet<StreamName> {
        let emitted = step.emitted.iter().map(|(stream, _)| stream);
        let results = step
            .results
            .iter()
            .flat_map(|result| std::iter::once(&result.stream).chain(&result.link));
        emitted
            .chain(results)
            .filter(|stream| !self.0.contains(*stream))
            .cloned()
            .collect()
    }

    pub(crate) fn extend(&mut self, streams: BTreeSet<StreamName>) {
        if self.0.len() > REMEMBERED_MAX {
            self.0.clear();
        }
        self.0.extend(streams);
    }
}

/// Adds to a step what must precede its first write to these streams: their truncation after a reset,
/// and a note that tracks them if `tracks` is set. Blocking.
pub(crate) fn prepare(
    store: &Store,
    projection: &Projection,
    tracks: bool,
    streams: &BTreeSet<StreamName>,
    step: &mut Step,
) -> Result<(), Failure> {
    // A note shares the lineage of an event that caused it, because a projection can read these notes too.
    let emitted: HashMap<_, _> = step
        .emitted
        .iter()
        .map(|(stream, event)| (stream, event.metadata()))
        .collect();
    for stream in streams {
        if let Some(before) = reset_point(store, projection, stream)? {
            step.truncated.push((stream.clone(), before));
        }
        if tracks
            && let Some(metadata) = emitted.get(stream)
            && !is_latest_own(store, projection, 0..projection.epoch + 1, stream)?
        {
            let note = step::note(
                TRACKED,
                stream.as_bytes().clone(),
                Lineage::fields_in(metadata),
            );
            step.notes.push((OwnStream::EmittedStreams, note));
        }
    }
    Ok(())
}

/// Returns the revision before which a stream has to be truncated, if it contains events that the projection
/// wrote before its last reset, and no others. Blocking.
pub(crate) fn reset_point(
    store: &Store,
    projection: &Projection,
    stream: &StreamName,
) -> Result<Option<Revision>, Failure> {
    if projection.epoch == 0 || !is_latest_own(store, projection, 0..projection.epoch, stream)? {
        return Ok(None);
    }
    let Some(last) = last_if_own(store, projection, 0..projection.epoch, stream)? else {
        return Ok(None);
    };
    let is_truncated = store.view(stream, store.now())?.first_visible > last;
    Ok(if is_truncated {
        None
    } else {
        Some(last.next())
    })
}

/// True if the projection wrote the latest event of a stream, in one of these epochs.
fn is_latest_own(
    store: &Store,
    projection: &Projection,
    epochs: Range<u32>,
    stream: &StreamName,
) -> Result<bool, Failure> {
    let Some(last) = store.head(stream)?.last else {
        return Ok(false);
    };
    let latest = store.record_at(stream, last)?;
    Ok(latest.is_some_and(|record| is_own(store, projection, epochs, &record)))
}

/// Some streams that can be deleted with a projection.
pub(crate) struct Deletable {
    /// Each with its last revision.
    pub(crate) streams: Vec<(StreamName, Revision)>,
    /// The revision at which the list continues.
    pub(crate) next: Option<Revision>,
}

/// Reads a page of the list of tracked streams. Blocking.
pub(crate) fn deletable(
    store: &Store,
    projection: &Projection,
    from: Revision,
) -> Result<Deletable, Failure> {
    let list = store.view(&projection.name.emitted_streams(), store.now())?;
    let page = store.read_stream(&list, from, Direction::Forward, PAGE)?;
    let mut streams = Vec::new();
    for stream in page
        .records
        .iter()
        .filter_map(|record| StreamName::from_utf8(record.data()).ok())
    {
        if let Some(last) = last_if_own(store, projection, 0..projection.epoch + 1, &stream)? {
            streams.push((stream, last));
        }
    }
    Ok(Deletable {
        streams,
        next: page.next,
    })
}

/// Returns the last revision of a stream if the projection has emitted all its visible events, in these epochs.
fn last_if_own(
    store: &Store,
    projection: &Projection,
    epochs: Range<u32>,
    stream: &StreamName,
) -> Result<Option<Revision>, Failure> {
    let view = store.view(stream, store.now())?;
    let State::Live(last) = view.state else {
        return Ok(None);
    };
    if stream.is_metastream() {
        return Ok(None);
    }
    let mut next = Some(view.first_visible);
    while let Some(from) = next {
        let page = store.read_stream(&view, from, Direction::Forward, PAGE)?;
        if !page
            .records
            .iter()
            .all(|record| is_own(store, projection, epochs.clone(), record))
        {
            return Ok(None);
        }
        next = page.next;
    }
    Ok(Some(last))
}

/// Returns true if the projection wrote a record in one of these epochs.
fn is_own(store: &Store, projection: &Projection, epochs: Range<u32>, record: &Record) -> bool {
    if epochs
        .clone()
        .rev()
        .any(|epoch| cause_of(record.id(), projection.id, epoch).is_some())
    {
        return true;
    }
    let Some((writer, epoch)) = result_writer(record) else {
        return false;
    };
    if writer == projection.id {
        return epochs.contains(&epoch);
    }
    // A deleted projection of the same name has left its results in the streams of this one.
    record.stream().starts_with(STREAMS) && store.projections().get(writer).is_none()
}

/// Returns the projection and the epoch of a result, of a link to one, or of an event that names a partition.
pub(crate) fn result_writer(record: &Record) -> Option<(Id, u32)> {
    // A client's event may have copied `$v` from the event that it reacts to.
    let is_result = [step::RESULT, step::RESULT_REMOVED].contains(&record.event_type());
    let has_derived_id = record.id().uuid().get_version_num() == 8;
    if !is_result && !has_derived_id {
        return None;
    }
    let version: String = annals_json::field(record.metadata_slice(), VERSION)?;
    let mut parts = version.split(':');
    let id = parts.next()?.parse().ok()?;
    let epoch = parts.next()?.parse().ok()?;
    Some((Id::new(id), epoch))
}

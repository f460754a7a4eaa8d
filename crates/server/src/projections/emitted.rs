//! The streams that a projection emits to: truncated after a reset, and deleted with it on demand.
//!
//! Anybody may write to them. So both happen only to a stream that shows nothing but events of this
//! projection, which their ids tell.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::time::SystemTime;

use annals_core::projection::{OwnStream, Projection, Step, cause_of};
use annals_core::{Revision, State, StreamName};
use annals_store::{Direction, PageLimit, Record, Store};

use super::lineage::Lineage;
use super::step;
use crate::status::Failure;

const PAGE: PageLimit = PageLimit { records: 500, bytes: 1024 * 1024 };
const TRACKED: &str = "$StreamTracked";
/// Streams that a runner remembers. Others cost it a read each.
const REMEMBERED_MAX: usize = 10_000;

/// The streams to which a runner has emitted lately.
#[derive(Default)]
pub(super) struct RecentTargets(HashSet<StreamName>);

impl RecentTargets {
    /// Returns the streams of a step that are not among them.
    pub(super) fn others(&self, step: &Step) -> BTreeSet<StreamName> {
        step.emitted.iter().map(|(stream, _)| stream).filter(|stream| !self.0.contains(*stream)).cloned().collect()
    }

    pub(super) fn extend(&mut self, streams: BTreeSet<StreamName>) {
        if self.0.len() > REMEMBERED_MAX {
            self.0.clear();
        }
        self.0.extend(streams);
    }
}

/// Adds to a step what is due before it emits to these streams. Blocking.
pub(super) fn prepare(
    store: &Store,
    projection: &Projection,
    tracks: bool,
    streams: &BTreeSet<StreamName>,
    step: &mut Step,
) -> Result<(), Failure> {
    // A note shares the lineage of an event that caused it, because a projection can read these notes too.
    let emitted: HashMap<_, _> = step.emitted.iter().map(|(stream, event)| (stream, event.metadata())).collect();
    for stream in streams {
        let newest = store.head(stream)?.last.map(|last| store.record_at(stream, last)).transpose()?.flatten();
        let was_emitted_in = |epochs| newest.as_ref().is_some_and(|record| is_own(projection, epochs, record));
        if was_emitted_in(0..projection.epoch)
            && let Some(last) = last_if_own(store, projection, 0..projection.epoch, stream)?
        {
            step.truncated.push((stream.clone(), last.next()));
        }
        if tracks
            && !was_emitted_in(0..projection.epoch + 1)
            && let Some(metadata) = emitted.get(stream)
        {
            let note = step::note(TRACKED, stream.as_bytes().clone(), Lineage::fields_in(metadata));
            step.notes.push((OwnStream::EmittedStreams, note));
        }
    }
    Ok(())
}

/// Some streams that can be deleted with a projection.
pub(super) struct Deletable {
    /// Each with its last revision.
    pub(super) streams: Vec<(StreamName, Revision)>,
    /// The revision at which the list goes on.
    pub(super) next: Option<Revision>,
}

/// Reads a page of the list of tracked streams. Blocking.
pub(super) fn deletable(store: &Store, projection: &Projection, from: Revision) -> Result<Deletable, Failure> {
    let list = store.view(&projection.name.emitted_streams(), SystemTime::now().into())?;
    let page = store.read_stream(&list, from, Direction::Forward, PAGE)?;
    let mut streams = Vec::new();
    for stream in page.records.iter().filter_map(|record| StreamName::from_utf8(record.data()).ok()) {
        streams.extend(last_if_own(store, projection, 0..projection.epoch + 1, &stream)?.map(|last| (stream, last)));
    }
    Ok(Deletable { streams, next: page.next })
}

/// Returns the last revision of a stream if the projection has emitted all that it shows, in these epochs.
fn last_if_own(
    store: &Store,
    projection: &Projection,
    epochs: Range<u32>,
    stream: &StreamName,
) -> Result<Option<Revision>, Failure> {
    let view = store.view(stream, SystemTime::now().into())?;
    let (State::Live(last), false) = (view.state, stream.is_metastream()) else { return Ok(None) };
    let mut next = Some(view.first_visible);
    while let Some(from) = next {
        let page = store.read_stream(&view, from, Direction::Forward, PAGE)?;
        if !page.records.iter().all(|record| is_own(projection, epochs.clone(), record)) {
            return Ok(None);
        }
        next = page.next;
    }
    Ok(Some(last))
}

fn is_own(projection: &Projection, epochs: Range<u32>, record: &Record) -> bool {
    epochs.rev().any(|epoch| cause_of(record.id(), projection.id, epoch).is_some())
}

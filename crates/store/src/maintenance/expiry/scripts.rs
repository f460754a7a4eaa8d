//! Finds the scripts of projections that [`Retention::LastScripts`] does not keep.
//!
//! The events of the registry show the change with which each definition went out of use. None comes into use
//! again. The search reads all of these events and their predecessors, but no stream of results. The restatement
//! of a definition is not counted as a script. It is kept while it is the latest event of its stream.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use annals_core::projection::{DELETED, Name, Projection, REGISTRY, is_definition};
use annals_core::system_streams::{Retention, SystemStream};
use annals_core::{Position, Revision};

use super::name_of;
use crate::error::Error;
use crate::format::record::Record;
use crate::store::Store;

/// One pass over the changes of all projections.
#[derive(Debug)]
pub(super) struct ScriptSearch {
    /// The next event of the registry. `None` after the last one.
    next: Option<Revision>,
    /// What each name kept before that event.
    kept: BTreeMap<Name, Kept>,
    /// The events that have expired with the last change, and that are not examined yet. The oldest is the last,
    /// so that the record of a deletion is not reclaimed before the scripts.
    expired: Vec<(Name, Revision)>,
}

/// The events of one `$projections-NAME` that have not expired.
#[derive(Debug, Default)]
struct Kept {
    /// The latest definitions, oldest first.
    recent: VecDeque<Revision>,
    /// The definitions of the live generation and of the rebuild.
    in_use: Vec<Revision>,
    /// The latest event, if it is a restatement.
    restatement: Option<Revision>,
}

impl Kept {
    fn revisions(&self) -> BTreeSet<Revision> {
        let all = self.recent.iter().chain(&self.in_use);
        all.chain(&self.restatement).copied().collect()
    }
}

impl ScriptSearch {
    pub(super) fn new() -> ScriptSearch {
        ScriptSearch {
            next: Some(Revision::FIRST),
            kept: BTreeMap::new(),
            expired: Vec::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next.is_none() && self.expired.is_empty()
    }

    /// Examines one event. Returns a script that has expired and is not reclaimed, and that had already
    /// expired at the position `through`. Blocking.
    pub(super) fn step(
        &mut self,
        store: &Store,
        through: Position,
    ) -> Result<Option<Record>, Error> {
        let Some((name, revision)) = self.expired.pop() else {
            self.read_change(store, through)?;
            return Ok(None);
        };
        store.record_at(&name.definitions(), revision)
    }

    /// Reads the next event of the registry, and notes the events that expire with it.
    fn read_change(&mut self, store: &Store, through: Position) -> Result<(), Error> {
        let Some(next) = self.next.take() else {
            return Ok(());
        };
        let change = store.stored_record_at(&name_of(REGISTRY), next)?;
        let Some(change) = change.filter(|change| change.position() <= through) else {
            return Ok(());
        };
        self.next = Some(next.next());
        // As in a restore, an event that is no entry changes nothing.
        let Ok(entry) = Projection::decode(change.data()) else {
            return Ok(());
        };

        // Record what the change has written and what it uses.
        let kept = self.kept.entry(entry.name.clone()).or_default();
        let mut candidates = kept.revisions();
        let newest = entry.newest_definition();
        if kept.recent.back().is_none_or(|last| *last < newest) {
            kept.recent.push_back(newest);
            kept.restatement = None;
        }
        if kept.recent.len() as u64 > scripts_max(&entry.name) {
            kept.recent.pop_front();
        }
        kept.in_use = vec![entry.definition, newest];
        if let Some(revision) = restatement_before(store, &change, &entry)? {
            kept.restatement = Some(revision);
        }

        // A deleted projection keeps nothing, unless its name is in use again.
        let remaining = kept.revisions();
        let is_gone = change.event_type() == DELETED
            && store.projections().named(entry.name.as_str()).is_none();
        if is_gone {
            candidates.extend(remaining);
            self.kept.remove(&entry.name);
        } else {
            candidates.retain(|revision| !remaining.contains(revision));
        }
        for revision in candidates.into_iter().rev() {
            self.expired.push((entry.name.clone(), revision));
        }
        Ok(())
    }
}

/// Returns the number of scripts to which a projection can be rolled back.
fn scripts_max(name: &Name) -> u64 {
    let retention = SystemStream::of(name.definitions().as_str()).map(|row| row.retention);
    let Some(Retention::LastScripts(scripts)) = retention else {
        return u64::MAX;
    };
    scripts
}

/// Returns the revision of the restatement that directly precedes an event of the registry, if there is one.
fn restatement_before(
    store: &Store,
    change: &Record,
    entry: &Projection,
) -> Result<Option<Revision>, Error> {
    let position = Position::new(change.position().get() - 1);
    let Some(record) = store.stored_record(position)? else {
        return Ok(None);
    };
    // A stub does not show what it was. But the registry refers to every definition that a change writes.
    let is_restatement = record.stream() == entry.name.definitions().as_str()
        && is_definition(record.stream(), position, record.id(), record.event_type())
        && record.revision() > entry.newest_definition();
    if is_restatement {
        Ok(Some(record.revision()))
    } else {
        Ok(None)
    }
}

//! Finds the scripts of projections that [`Retention::LastScripts`] does not keep.
//!
//! The events of the registry show the change with which each definition went out of use. None comes into use
//! again. The search reads all of these events and the stubs of the scripts, but no stream of results.

use std::collections::BTreeMap;

use annals_core::projection::{DELETED, Id, Name, Projection, REGISTRY};
use annals_core::system_streams::{Retention, SystemStream};
use annals_core::{Position, Revision};

use super::{last_beyond, name_of};
use crate::error::Error;
use crate::record::Record;
use crate::store::Store;

/// One pass over the changes of all projections.
#[derive(Debug)]
pub(super) struct ScriptSearch {
    /// The next event of the registry. `None` after the last one.
    next: Option<Revision>,
    /// The definitions that each projection used before that event.
    in_use: BTreeMap<Id, Vec<Revision>>,
    /// The definitions that the last change has put out of use, and that are not examined yet.
    unused: Vec<(Name, Revision)>,
}

impl ScriptSearch {
    pub(super) fn new() -> ScriptSearch {
        ScriptSearch {
            next: Some(Revision::FIRST),
            in_use: BTreeMap::new(),
            unused: Vec::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next.is_none() && self.unused.is_empty()
    }

    /// Examines one event. Returns a script that has expired and is not reclaimed, and that was already out of
    /// use at the position `through`. Blocking.
    pub(super) fn step(
        &mut self,
        store: &Store,
        through: Position,
    ) -> Result<Option<Record>, Error> {
        let Some((name, revision)) = self.unused.pop() else {
            self.read_change(store, through)?;
            return Ok(None);
        };
        if is_recent(store, &name, revision)? {
            return Ok(None);
        }
        store.record_at(&name.definitions(), revision)
    }

    /// Reads the next event of the registry, and notes the definitions that it puts out of use.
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

        // Compare the definitions before and after the change.
        let mut used = Vec::new();
        if change.event_type() != DELETED {
            used.push(entry.definition);
            used.extend(entry.rebuild.as_ref().map(|rebuild| rebuild.definition));
        }
        for revision in self.in_use.remove(&entry.id).unwrap_or_default() {
            if !used.contains(&revision) {
                self.unused.push((entry.name.clone(), revision));
            }
        }
        if !used.is_empty() {
            self.in_use.insert(entry.id, used);
        }
        Ok(())
    }
}

/// True if a projection has this name, and can be rolled back to the definition.
fn is_recent(store: &Store, name: &Name, revision: Revision) -> Result<bool, Error> {
    let stream = name.definitions();
    let retention = SystemStream::of(stream.as_str()).map(|row| row.retention);
    let Some(Retention::LastScripts(scripts)) = retention else {
        return Ok(true);
    };
    if store.projections().named(name.as_str()).is_none() {
        return Ok(false);
    }
    Ok(Some(revision) > last_beyond(&store.head(&stream)?, scripts))
}

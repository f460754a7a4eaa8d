//! Everything that each projection has ever run, according to the registry's events.
//!
//! The current entry is not enough. An update keeps the states that an earlier script has folded, and
//! the results of replaced generations and of deleted projections stay in the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use annals_core::projection::{DELETED, Generation, Id, Inline, Outline, Projection, REGISTRY};
use annals_core::{Position, Revision, StreamName};
use annals_log::{Failure, blocking};
use annals_projector::messages::Partitions;
use annals_store::Store;

use crate::definition::{Definition, decode_filter};
use crate::source::SourceFilter;

/// The history of one projection.
pub(super) struct History {
    /// Its entry after its last change.
    pub(super) entry: Projection,
    /// In the order in which they started.
    pub(super) runs: Vec<Run>,
    /// The indexes in `runs` of those that the last change has not ended, at most two. A change examines only
    /// these, because an owner can make any number of changes.
    open: Vec<usize>,
    /// The position at which the live generation of `entry` became live.
    pub(super) live_since: Position,
}

/// A period in which one generation had one definition and one role.
pub(super) struct Run {
    pub(super) generation: u32,
    definition: Revision,
    pub(super) is_live: bool,
    pub(super) emits: bool,
    /// The position at which the generation was created.
    pub(super) created_at: Position,
    /// It has folded only events after this position.
    pub(super) after: Position,
    /// The position of the change that ended it. `None` if it continues.
    pub(super) ended_at: Option<Position>,
    /// `None` if the event with the definition is gone.
    pub(super) script: Option<Arc<Script>>,
}

/// What a definition reads.
pub(super) struct Script {
    pub(super) filter: SourceFilter,
    /// True if the state of each partition follows from the stream with the same name.
    pub(super) is_by_stream: bool,
}

impl Script {
    pub(super) fn of(store: &Store, definition: &Definition) -> Result<Script, Failure> {
        let is_keyed_by_stream = Inline::is_definition(&definition.query)
            && Inline::parse(&definition.query).is_ok_and(|inline| inline.is_keyed_by_stream());
        Ok(Script::new(definition.filter(store)?, is_keyed_by_stream))
    }

    fn of_outline(store: &Store, outline: &Outline) -> Result<Script, Failure> {
        let filter = decode_filter(store, &outline.source, outline.is_inline)?;
        Ok(Script::new(filter, outline.is_keyed_by_stream))
    }

    /// `is_keyed_by_stream` has a meaning only for an inline projection.
    fn new(filter: SourceFilter, is_keyed_by_stream: bool) -> Script {
        let source = filter.source();
        let is_by_stream = if filter.is_inline {
            is_keyed_by_stream
        } else {
            source.partitions() == Partitions::ByStream
                && source.streams.is_empty()
                && !source.bi_state
        };
        Script {
            filter,
            is_by_stream,
        }
    }
}

impl History {
    /// Returns the definitions that are known.
    pub(super) fn scripts(&self) -> impl Iterator<Item = &Arc<Script>> {
        self.runs.iter().filter_map(|run| run.script.as_ref())
    }

    pub(super) fn resolves_links(&self) -> bool {
        self.scripts().any(|script| script.filter.resolves_links())
    }

    fn new(entry: Projection, at: Position) -> History {
        History {
            entry,
            runs: Vec::new(),
            open: Vec::new(),
            live_since: at,
        }
    }

    /// Records the entry after a change.
    fn record(&mut self, entry: Projection, at: Position) {
        if entry.live.number != self.entry.live.number {
            self.live_since = at;
        }

        // End the runs that the entry no longer has, and start the new ones.
        let mut current = vec![self.run(&entry, &entry.live, entry.definition, at)];
        if let Some(rebuild) = &entry.rebuild {
            current.push(self.run(&entry, &rebuild.generation, rebuild.definition, at));
        }
        for open in std::mem::take(&mut self.open) {
            let run = &mut self.runs[open];
            match current.iter().position(|new| new.continues(run)) {
                Some(index) => {
                    current.remove(index);
                    self.open.push(open);
                }
                None => run.ended_at = Some(at),
            }
        }
        for run in current {
            self.open.push(self.runs.len());
            self.runs.push(run);
        }
        self.entry = entry;
    }

    /// Returns a run that starts with the change at this position.
    fn run(
        &self,
        entry: &Projection,
        generation: &Generation,
        definition: Revision,
        at: Position,
    ) -> Run {
        // A generation that the previous entry did not have is new, because numbers are never used again.
        let mut runs = self.open.iter().map(|open| &self.runs[*open]);
        let earlier = runs.find(|run| run.generation == generation.number);
        Run {
            generation: generation.number,
            definition,
            is_live: generation.number == entry.live.number,
            emits: entry.emits,
            created_at: earlier.map_or(at, |run| run.created_at),
            // A failed partition folds earlier events when it is retried.
            after: if generation.failed > 0 || earlier.is_none() {
                Position::START
            } else {
                generation.checkpoint.position
            },
            ended_at: None,
            script: None,
        }
    }

    /// Reads the definition of each run. Blocking.
    fn load_scripts(&mut self, store: &Store) -> Result<(), Failure> {
        let stream = self.entry.name.definitions();
        let mut scripts = BTreeMap::new();
        for run in &mut self.runs {
            if let Some(script) = scripts.get(&run.definition) {
                run.script = Some(Arc::clone(script));
                continue;
            }
            let Some(record) = store.stored_record_at(&stream, run.definition)? else {
                continue;
            };
            if let Some(outline) = Outline::parse(record.data_slice())
                && let Ok(script) = Script::of_outline(store, &outline)
            {
                let script = Arc::new(script);
                scripts.insert(run.definition, Arc::clone(&script));
                run.script = Some(script);
            }
        }
        Ok(())
    }
}

impl Run {
    fn continues(&self, earlier: &Run) -> bool {
        self.generation == earlier.generation
            && self.definition == earlier.definition
            && self.is_live == earlier.is_live
            && self.emits == earlier.emits
    }
}

/// Returns the history of every projection that was ever created.
pub(super) async fn load(store: &Store) -> Result<Vec<Arc<History>>, Failure> {
    let store = store.clone();
    blocking(move || read(&store)).await
}

fn read(store: &Store) -> Result<Vec<Arc<History>>, Failure> {
    let stream = StreamName::new(REGISTRY).expect("our own names are valid");
    let end = Revision::after(store.head(&stream)?.last);
    let mut histories: BTreeMap<Id, History> = BTreeMap::new();
    let mut last_changes = BTreeMap::new();
    for revision in (0..end.get()).map(Revision::saturating) {
        let Some(record) = store.record_at(&stream, revision)? else {
            continue;
        };
        let entry = Projection::decode(record.data())
            .map_err(|error| Failure::broken("reading the registry", &error))?;
        let at = record.position();
        last_changes.insert(entry.id, (at, record.event_type() == DELETED));
        histories
            .entry(entry.id)
            .or_insert_with(|| History::new(entry.clone(), at))
            .record(entry, at);
    }

    let mut loaded = Vec::with_capacity(histories.len());
    for (id, mut history) in histories {
        if let Some((deleted_at, true)) = last_changes.get(&id) {
            for run in &mut history.runs {
                run.ended_at.get_or_insert(*deleted_at);
            }
        }
        history.load_scripts(store)?;
        loaded.push(Arc::new(history));
    }
    Ok(loaded)
}

#[cfg(test)]
pub(super) mod tests {
    use annals_core::projection::Rebuild;

    use super::*;
    use crate::fixtures;

    /// Returns the history of a projection that had these entries, from the positions 10, 20 and so on.
    pub(in crate::erasure) fn history_of(entries: &[Projection]) -> History {
        let mut history = History::new(entries[0].clone(), Position::new(10));
        for (entry, at) in entries.iter().zip((10..).step_by(10)) {
            history.record(entry.clone(), Position::new(at));
        }
        history
    }

    #[test]
    fn a_change_examines_only_the_runs_that_have_not_ended() {
        // Each generation has two definitions, and is then reset.
        let entry = |change: u32| {
            let mut entry = fixtures::projection();
            entry.live.number = 1 + change / 2;
            entry.definition = Revision::saturating(u64::from(change));
            entry
        };
        let entries: Vec<Projection> = (0..1_000).map(entry).collect();

        let history = history_of(&entries);
        assert_eq!(history.open, [999]);
        assert_eq!(history.runs[998].ended_at, Some(Position::new(10_000)));
        assert_eq!(history.runs[999].created_at, Position::new(9_990));
    }

    #[test]
    fn a_generation_keeps_its_age_when_it_becomes_live() {
        let created = fixtures::projection();
        let second = Generation {
            number: 2,
            ..created.live
        };
        let rebuilding = Projection {
            rebuild: Some(Rebuild {
                generation: second,
                definition: created.definition.next(),
                fault: None,
                is_confirmed: false,
                schema: None,
            }),
            ..created.clone()
        };
        let switched = Projection {
            live: second,
            definition: created.definition.next(),
            ..created.clone()
        };

        let history = history_of(&[created, rebuilding, switched]);
        let runs: Vec<_> = history
            .runs
            .iter()
            .map(|run| {
                let ended_at = run.ended_at.map(Position::get);
                (run.generation, run.is_live, run.created_at.get(), ended_at)
            })
            .collect();
        assert_eq!(
            runs,
            [
                (1, true, 10, Some(30)),
                (2, false, 20, Some(30)),
                (2, true, 20, None)
            ]
        );
        assert_eq!(history.live_since, Position::new(30));
    }
}

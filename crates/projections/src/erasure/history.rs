//! Everything that each projection has ever run, according to the registry's events.
//!
//! The current entry is not enough. An update keeps the states that an earlier script has folded, and
//! the results of replaced generations and of deleted projections stay in the log.
//!
//! An account can make any number of changes, so the scripts are loaded for one batch of projections at a time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use annals_core::projection::{DELETED, Generation, Id, Inline, Outline, Projection, REGISTRY};
use annals_core::{Position, Revision, StreamName};
use annals_log::{Failure, blocking};
use annals_projector::messages::Partitions;
use annals_store::Store;

use crate::definition::{Definition, decode_filter};
use crate::source::SourceFilter;

/// The memory for the scripts of one projection, and the size at which a batch is complete. It is enough for
/// tens of thousands of ordinary scripts with different sources, or for about 15 of the largest.
const SCRIPTS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The histories of all projections that were ever created, in the order of their creation.
pub(super) struct Histories {
    /// Those that no batch has had yet. They lack their scripts.
    remaining: VecDeque<History>,
}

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
    /// `None` if the definition cannot be read, or is beyond [`SCRIPTS_BYTES_MAX`].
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

    /// Estimates the memory for it and its outline, in bytes.
    fn memory_bytes(&self, outline: &Outline) -> usize {
        let source = self.filter.source();
        let names = source.streams.len() + source.categories.len() + source.event_types.len();
        512 + 3 * outline.source.len() + 128 * names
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

    /// True if the projection had not been deleted at a position.
    pub(super) fn has_outlasted(&self, position: Position) -> bool {
        let mut ends = self.runs.iter().map(|run| run.ended_at);
        ends.any(|end| end.is_none_or(|end| end > position))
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

    /// Reads the definition of each run, latest first. Equal ones share their memory. Once `bytes_max` is
    /// reached, all others stay unknown. Returns the bytes that it has used. Blocking.
    fn load_scripts(&mut self, store: &Store, bytes_max: usize) -> Result<usize, Failure> {
        let stream = self.entry.name.definitions();
        let mut by_revision: BTreeMap<Revision, Option<Arc<Script>>> = BTreeMap::new();
        let mut by_outline: HashMap<Outline, Arc<Script>> = HashMap::new();
        let mut bytes = 0;
        for run in self.runs.iter_mut().rev() {
            if let Some(script) = by_revision.get(&run.definition) {
                run.script = script.clone();
                continue;
            }
            let record = store.stored_record_at(&stream, run.definition)?;
            let Some(outline) = record.and_then(|record| Outline::parse(record.data_slice()))
            else {
                continue;
            };
            if let Some(script) = by_outline.get(&outline) {
                run.script = Some(Arc::clone(script));
            } else if bytes < bytes_max
                && let Ok(script) = Script::of_outline(store, &outline)
            {
                bytes += script.memory_bytes(&outline);
                let script = Arc::new(script);
                by_outline.insert(outline, Arc::clone(&script));
                run.script = Some(script);
            }
            by_revision.insert(run.definition, run.script.clone());
        }
        Ok(bytes)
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

impl Histories {
    /// Reads the changes of all projections, but no script.
    pub(super) async fn load(store: &Store) -> Result<Histories, Failure> {
        let store = store.clone();
        let remaining = blocking(move || read(&store)).await?;
        Ok(Histories { remaining })
    }

    /// Returns the next histories with their scripts, or `None` after the last one. Drop a batch before the next.
    pub(super) async fn next_batch(
        &mut self,
        store: &Store,
    ) -> Result<Option<Vec<Arc<History>>>, Failure> {
        if self.remaining.is_empty() {
            return Ok(None);
        }
        let store = store.clone();
        let mut remaining = std::mem::take(&mut self.remaining);
        let (batch, rest) = blocking(move || {
            let batch = take_batch(&store, &mut remaining, SCRIPTS_BYTES_MAX);
            (batch, remaining)
        })
        .await;
        self.remaining = rest;
        batch.map(Some)
    }
}

/// Takes histories, and loads their scripts until those have `bytes_max`. Each projection has that limit for
/// itself, so that none makes the scripts of another one unknown. Blocking.
fn take_batch(
    store: &Store,
    remaining: &mut VecDeque<History>,
    bytes_max: usize,
) -> Result<Vec<Arc<History>>, Failure> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < bytes_max
        && let Some(mut history) = remaining.pop_front()
    {
        bytes += history.load_scripts(store, bytes_max)?;
        batch.push(Arc::new(history));
    }
    Ok(batch)
}

/// Returns the histories without their scripts. Blocking.
fn read(store: &Store) -> Result<VecDeque<History>, Failure> {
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

    let mut loaded = VecDeque::with_capacity(histories.len());
    for (id, mut history) in histories {
        if let Some((deleted_at, true)) = last_changes.get(&id) {
            for run in &mut history.runs {
                run.ended_at.get_or_insert(*deleted_at);
            }
        }
        loaded.push_back(history);
    }
    Ok(loaded)
}

#[cfg(test)]
pub(super) mod tests {
    use annals_core::projection::{Change, Mode, Name, Rebuild};
    use annals_core::{Batch, Housekeeping, Proposal, Timestamp};
    use annals_projector::messages::Source;
    use annals_store::{Mark, Options};
    use bytes::Bytes;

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

    fn apply(store: &Store, command: Housekeeping) {
        let mark = Mark {
            index: store.mark().map_or(1, |mark| mark.index + 1),
            opaque: Bytes::new(),
        };
        let batch = Batch {
            stamped: Timestamp::from_ticks(1),
            proposals: vec![Proposal::of_node(command.into())],
        };
        store.apply(mark, Some(batch)).expect("applied");
    }

    /// Creates a projection, and edits it so that it reads each of the categories in turn.
    fn define(store: &Store, name: &str, categories: &[&str]) {
        for (index, category) in categories.iter().enumerate() {
            let source = Source {
                categories: vec![(*category).to_owned()],
                all_events: true,
                ..Source::default()
            };
            let name = Name::new(name).expect("a name");
            let definition = Definition::default().with_source(&source).encode();
            let change = if index == 0 {
                Change::Create {
                    name,
                    mode: Mode::Continuous,
                    emits: false,
                    definition,
                }
            } else {
                Change::Update {
                    name,
                    definition,
                    emits: None,
                }
            };
            apply(store, Housekeeping::ChangeProjection(change));
        }
    }

    /// Returns the category of each run, or `?` if its script is unknown.
    fn categories(history: &History) -> Vec<&str> {
        let mut categories = Vec::new();
        for run in &history.runs {
            categories.push(match &run.script {
                Some(script) => script.filter.source().categories[0].as_str(),
                None => "?",
            });
        }
        categories
    }

    #[test]
    fn a_reclaimed_script_is_still_known() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path(), Options::default()).expect("a new store");
        define(&store, "p", &["user", "order"]);
        let positions = (1..=store.tail().get()).map(Position::new).collect();
        apply(&store, Housekeeping::Expire { positions });

        let name = Name::new("p").expect("a name");
        let reclaimed = Definition::load(&store, &name, Revision::FIRST).expect("an outline");
        assert!(reclaimed.is_empty());
        assert!(reclaimed.empty_reason().contains("reclaimed"));

        let mut remaining = read(&store).expect("readable");
        let batch = take_batch(&store, &mut remaining, SCRIPTS_BYTES_MAX).expect("readable");
        assert_eq!(categories(&batch[0]), ["user", "order"]);
    }

    #[test]
    fn the_scripts_of_one_projection_neither_exceed_the_limit_nor_displace_others() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path(), Options::default()).expect("a new store");
        define(&store, "greedy", &["c", "a", "b", "c"]);
        define(&store, "modest", &["user"]);

        // The limit is reached by one script.
        let mut remaining = read(&store).expect("readable");
        for expected in [vec!["c", "?", "?", "c"], vec!["user"]] {
            let batch = take_batch(&store, &mut remaining, 1).expect("readable");
            assert_eq!(batch.len(), 1);
            assert_eq!(categories(&batch[0]), expected);
        }
        assert!(remaining.is_empty());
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

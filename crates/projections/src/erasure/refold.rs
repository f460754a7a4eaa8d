//! Folds partitions again from their own streams, and replaces their views through corrections.
//!
//! The fold runs beside the runner, which may be on another node. A correction names the checkpoint up to
//! which it has folded. If the runner has moved on, the projection is fenced, which makes the runner
//! pause, and only the new events of these partitions are folded before the next attempt.
//!
//! An event that the projection has skipped or rejected stays out, even if the script could now fold it.
//! An event on which the script now fails is left out too: it may depend on the erased event, and must not
//! keep the content in the state. Both count as missing, unless the script skips failed events.

use std::collections::BTreeMap;
use std::sync::Arc;

use annals_core::projection::{
    Answer, FailedPartition, Id, OwnStream, Partition, Projection, Reason, Step, View,
};
use annals_core::{Command, Position, Revision, StreamName};
use annals_log::{Author, Failure};
use annals_projector::messages::{Define, Event, Fold, OnError, Only};
use annals_store::Store;
use bytes::Bytes;

use super::exposure::{Reach, Received};
use super::history::Script;
use super::inputs::Inputs;
use super::partition::{PartitionPage, PartitionReader};
use super::{fence, outputs, propose, with_store};
use crate::blame::BatchOutcome;
use crate::definition::Definition;
use crate::failures::Disposal;
use crate::folder::{FoldError, Folder};
use crate::handle::Projections;
use crate::lineage::Ledger;
use crate::query::Skips;
use crate::states::{StateSource, bytes_of, view_of};
use crate::{failures, owner, step};

/// The limits of one correction. Only its last partition exceeds the bytes.
const BATCH_PARTITIONS: usize = 256;
const BATCH_LETTERS: usize = 256;
const BATCH_BYTES: usize = 256 * 1024;

/// The number of partitions whose history a preview checks.
const PREVIEW_PARTITIONS_MAX: usize = 64;

/// The outcome for one generation.
pub(super) enum Refolded {
    /// Its partitions are corrected, or it no longer exists.
    Done {
        /// The first event that a new state lacks, apart from erased ones.
        first_missing: Option<Position>,
        /// True if a new state may include an event that had been skipped.
        has_unknown_skips: bool,
    },
    /// It cannot be corrected in this way, for this reason.
    Impossible(String),
}

/// The reason why a [`Refolder`] stops.
enum Stop {
    /// What it has folded may be outdated. Start again from the projection's entry.
    Changed,
    Impossible(String),
    Infrastructure(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        // The reason is recorded permanently, and the stream may be named after the erased content.
        if matches!(failure, Failure::AccessDenied { .. }) {
            return Stop::Impossible("its owner lacks a permission on a stream".to_owned());
        }
        match owner::fault_reason(&failure) {
            Some(reason) => Stop::Impossible(reason),
            None => Stop::Infrastructure(failure),
        }
    }
}

impl From<FoldError> for Stop {
    fn from(error: FoldError) -> Stop {
        match error {
            FoldError::InvalidScript(_) | FoldError::EmptyScript(_) => {
                Stop::Impossible("its script cannot be loaded".to_owned())
            }
            FoldError::Infrastructure(Failure::ProjectionRejected(_)) => {
                Stop::Impossible("the leader may not run scripts".to_owned())
            }
            FoldError::Infrastructure(failure) => Stop::Infrastructure(failure),
        }
    }
}

/// Corrects the partitions of a generation that have received inputs.
pub(super) async fn refold(
    projections: &Projections,
    id: Id,
    generation: u32,
    reach: &Reach,
    inputs: &Arc<Inputs>,
) -> Result<Refolded, Failure> {
    let streams: Vec<_> = reach.streams.clone().into_iter().collect();
    let mut progress = Progress::default();
    while progress.streams < streams.len() {
        // The checkpoint of an inline projection is valid only while it is detached.
        let mut entry = projections.log.store().projections().get(id).cloned();
        if entry.as_ref().is_some_and(|entry| entry.inline.is_some()) {
            entry = fence(projections, id).await?;
        }
        let Some(entry) = entry.filter(|entry| entry.generation(generation).is_some()) else {
            break;
        };

        let result = match Refolder::start(projections, entry, generation, inputs).await {
            Ok(refolder) => refolder.run(&streams, &mut progress).await,
            Err(stop) => Err(stop),
        };
        match result {
            Ok(()) | Err(Stop::Changed) => {}
            Err(Stop::Impossible(why)) => return Ok(Refolded::Impossible(why)),
            Err(Stop::Infrastructure(failure)) => return Err(failure),
        }
    }
    Ok(Refolded::Done {
        first_missing: progress.first_missing,
        has_unknown_skips: progress.has_unknown_skips,
    })
}

/// Returns the first event that retention has removed from the first few of these partitions.
pub(super) async fn first_missing(
    projections: &Projections,
    entry: &Projection,
    reach: &Reach,
    inputs: &Arc<Inputs>,
) -> Result<Option<Position>, Failure> {
    let name = entry.name.clone();
    let revision = entry.definition;
    let inputs = Arc::clone(inputs);
    let streams = reach.streams.keys().take(PREVIEW_PARTITIONS_MAX);
    let readers: Vec<_> = streams.map(PartitionReader::new).collect();
    with_store(projections, move |store| {
        let filter = Definition::load(store, &name, revision)?.filter(store)?;
        let mut missing = Vec::new();
        for mut reader in readers {
            // Retention removes the oldest events, so the first page shows it.
            reader.read(
                store,
                &filter,
                annals_core::Principal::node(),
                &inputs,
                store.tail(),
            )?;
            missing.extend(reader.first_missing);
        }
        Ok(missing.into_iter().min())
    })
    .await
}

/// What is committed so far.
#[derive(Default)]
struct Progress {
    /// The number of streams that are done.
    streams: usize,
    first_missing: Option<Position>,
    has_unknown_skips: bool,
}

/// A partition that is being folded.
struct Refolding {
    partition: Partition,
    reader: PartitionReader,
    /// The dead letters that replace those of its skipped events, which the erasure redacts.
    letters: Vec<(OwnStream, annals_core::Event)>,
}

/// Folds partitions of one generation with one definition.
struct Refolder<'p> {
    projections: &'p Projections,
    inputs: Arc<Inputs>,
    /// The entry on which the next correction is based.
    entry: Arc<Projection>,
    generation: u32,
    run_as: Option<String>,
    script: Arc<Script>,
    folder: Folder,
    skips: Skips,
    /// The last redaction before the first event of the batch was read.
    last_redaction: Option<Position>,
    /// The new views of the batch.
    views: BTreeMap<String, View>,
}

impl<'p> Refolder<'p> {
    async fn start(
        projections: &'p Projections,
        entry: Arc<Projection>,
        generation: u32,
        inputs: &Arc<Inputs>,
    ) -> Result<Refolder<'p>, Stop> {
        let name = entry.name.clone();
        let revision = definition_of(&entry, generation);
        let definition = with_store(projections, move |store| {
            Definition::load(store, &name, revision)
        })
        .await?;
        let script = Script::of(projections.log.store(), &definition)?;
        if !script.is_by_stream {
            let why = "its new definition is not partitioned by stream";
            return Err(Stop::Impossible(why.to_owned()));
        }

        // As in a rebuild, the clock follows the events. What the script emits is dropped.
        let define = Define {
            name: entry.name.to_string(),
            script: definition.query,
            emit_enabled: true,
            deterministic: true,
            ..Define::default()
        };
        let engines = projections.engines.shared(entry.id);
        let folder = Folder::new(define, engines, Arc::default()).await?;
        Ok(Refolder {
            projections,
            inputs: Arc::clone(inputs),
            entry,
            generation,
            run_as: definition.run_as,
            script: Arc::new(script),
            folder,
            skips: Skips::default(),
            last_redaction: None,
            views: BTreeMap::new(),
        })
    }

    /// Corrects the remaining streams in batches.
    async fn run(
        mut self,
        streams: &[(StreamName, Received)],
        progress: &mut Progress,
    ) -> Result<(), Stop> {
        while progress.streams < streams.len() {
            self.last_redaction = self.store().registers().last_redaction;
            self.views.clear();

            // Fold partitions until the batch is full.
            let failed = self.read_failures().await?;
            let mut batch = Vec::new();
            let mut examined = 0;
            for (stream, received) in streams[progress.streams..].iter().take(BATCH_PARTITIONS) {
                examined += 1;
                let partition = Partition::new(stream.to_string())
                    .expect("the name of a stream fits into that of a partition");
                if self.is_corrected(&partition, received.redacted_at).await? {
                    continue;
                }
                let mut refolding = Refolding {
                    partition,
                    reader: PartitionReader::new(stream),
                    letters: Vec::new(),
                };
                self.catch_up(&mut refolding, &failed).await?;
                batch.push(refolding);
                let bytes: usize = self.views.values().map(bytes_of).sum();
                let letters: usize = batch.iter().map(|it| it.letters.len()).sum();
                if bytes >= BATCH_BYTES || letters >= BATCH_LETTERS {
                    break;
                }
            }

            if !batch.is_empty() {
                self.commit(&mut batch, failed).await?;
                let on_error = self.folder.source().on_error();
                progress.has_unknown_skips |= self.skips.are_incomplete(on_error);
            }
            progress.streams += examined;
            let missing = first_missing_in(&batch).into_iter();
            progress.first_missing = missing.chain(progress.first_missing).min();
        }
        Ok(())
    }

    /// Commits the views of a batch, and catches up with the runner as often as that takes.
    async fn commit(
        &mut self,
        batch: &mut [Refolding],
        mut failed: BTreeMap<Partition, FailedPartition>,
    ) -> Result<(), Stop> {
        let mut writes_results = self.generation == self.entry.live.number;
        loop {
            let step = self.correction(batch, &failed, writes_results).await?;
            let owner = owner::owner(self.projections, self.run_as.as_deref())?;
            let author = Author::Projection { owner: &owner };
            let command = Command::Project(Box::new(step));
            let answer = match propose(self.projections, author, command).await {
                Ok(outcome) => outcome.into_projection().map_err(Failure::from)?.ok(),
                Err(
                    Failure::AccessDenied { .. }
                    | Failure::AppendTooLarge { .. }
                    | Failure::SchemaMismatch(_)
                    | Failure::Invalid { .. },
                ) => None,
                Err(failure) => return Err(Stop::Infrastructure(failure)),
            };

            match answer {
                Some(Answer::Stepped(_)) => {
                    // The next batch starts from whatever the entry is by then.
                    if let Some(entry) = self.store().projections().get(self.entry.id)
                        && self.can_continue(entry)
                    {
                        self.entry = Arc::clone(entry);
                    }
                    return Ok(());
                }
                Some(_) => {
                    self.fence().await?;
                    failed = self.read_failures().await?;
                    for refolding in batch.iter_mut() {
                        self.catch_up(refolding, &failed).await?;
                    }
                }
                // The states matter more than a result that cannot be written.
                None if writes_results => writes_results = false,
                None => {
                    let why = "the log rejects a corrected state";
                    return Err(Stop::Impossible(why.to_owned()));
                }
            }
        }
    }

    /// Makes the runner pause, and continues from the new entry.
    async fn fence(&mut self) -> Result<(), Stop> {
        let fenced = fence(self.projections, self.entry.id).await?;
        let Some(fenced) = fenced.filter(|entry| self.can_continue(entry)) else {
            return Err(Stop::Changed);
        };

        // Another erasure may have fenced and corrected the same partitions. These views could bring
        // back what it has removed. If it has not fenced yet, it will correct them after this one.
        let is_only_change = fenced.version == self.entry.version.wrapping_add(1);
        if !is_only_change && self.store().registers().last_redaction != self.last_redaction {
            return Err(Stop::Changed);
        }
        self.entry = fenced;
        Ok(())
    }

    /// True if an entry is detached, and still has the generation with the same definition.
    fn can_continue(&self, entry: &Projection) -> bool {
        entry.inline.is_none()
            && entry.generation(self.generation).is_some()
            && definition_of(entry, self.generation) == definition_of(&self.entry, self.generation)
    }

    /// Folds the events of a partition that its stored view should hold, and that are not folded yet.
    async fn catch_up(
        &mut self,
        refolding: &mut Refolding,
        failed: &BTreeMap<Partition, FailedPartition>,
    ) -> Result<(), Stop> {
        let until = match failed.get(&refolding.partition) {
            Some(failure) => failure.through,
            None => self.empty_step().after,
        };
        loop {
            let page = self.read(&mut refolding.reader, until).await?;
            let mut events = Vec::with_capacity(page.events.len());
            for event in page.events {
                let position = Position::new(event.position);
                if self.skips.positions.contains(&position) {
                    self.leave_out(refolding, position);
                    self.keep_skip(refolding, &event);
                } else {
                    events.push(event);
                }
            }
            self.fold(refolding, &events).await?;
            if page.at_end {
                return Ok(());
            }
        }
    }

    /// Records a skip again, so that the next erasure also leaves the event out.
    fn keep_skip(&self, refolding: &mut Refolding, event: &Event) {
        let would_forget = self.skips.would_forget(Position::new(event.position));
        if !would_forget || refolding.letters.len() >= BATCH_LETTERS {
            return;
        }
        // It names no partition, because it says nothing about where that one is stopped now.
        refolding.letters.extend(failures::dead_letter(
            &self.entry,
            &mut Ledger::default(),
            event,
            None,
            &Reason::new(failures::REASON_ERASED),
            Disposal::SkippedEarlier,
        ));
    }

    fn leave_out(&self, refolding: &mut Refolding, position: Position) {
        if self.folder.source().on_error() != OnError::Skip {
            refolding.reader.record_missing(position);
        }
    }

    async fn read(
        &self,
        reader: &mut PartitionReader,
        until: Position,
    ) -> Result<PartitionPage, Failure> {
        let owner = owner::owner(self.projections, self.run_as.as_deref())?;
        let script = Arc::clone(&self.script);
        let inputs = Arc::clone(&self.inputs);
        let mut moved = reader.clone();
        let (moved, page) = with_store(self.projections, move |store| {
            let page = moved.read(store, &script.filter, owner, &inputs, until)?;
            Ok((moved, page))
        })
        .await?;
        *reader = moved;
        Ok(page)
    }

    async fn fold(&mut self, refolding: &mut Refolding, mut events: &[Event]) -> Result<(), Stop> {
        let partition = refolding.partition.clone();
        let name = partition.as_str();
        let options = Fold {
            only: Some(Only {
                after: [(name.to_owned(), 0)].into(),
            }),
            ..Fold::default()
        };
        while let Some(first) = events.first() {
            let states = StateSource::Memory(&self.views);
            let BatchOutcome::Done(folded) = self.folder.fold(events, &options, states).await?
            else {
                self.leave_out(refolding, Position::new(first.position));
                events = &events[1..];
                continue;
            };

            events = &events[folded.outcomes.len()..];
            for change in folded.changes.iter().filter(|of| of.partition == name) {
                let Some(view) = view_of(self.folder.source(), change) else {
                    self.views.remove(name);
                    continue;
                };
                // Copy the bytes, or the view would keep the engine's whole reply in memory.
                let state = Bytes::copy_from_slice(&view.state);
                let result = view.result.as_deref().map(Bytes::copy_from_slice);
                self.views.insert(name.to_owned(), View { state, result });
            }
        }
        Ok(())
    }

    /// Returns the step that replaces the views of a batch.
    async fn correction(
        &self,
        batch: &[Refolding],
        failed: &BTreeMap<Partition, FailedPartition>,
        writes_results: bool,
    ) -> Result<Step, Stop> {
        let mut step = Step {
            is_correction: true,
            first_missing: first_missing_in(batch),
            ..self.empty_step()
        };
        for Refolding {
            partition, letters, ..
        } in batch
        {
            step.notes.extend(letters.iter().cloned());
            let view = self.views.get(partition.as_str()).cloned();
            if view.as_ref().is_some_and(|view| !is_json(view)) {
                let why = "its script produces a state that is not JSON";
                return Err(Stop::Impossible(why.to_owned()));
            }
            step.views.push((partition.clone(), view));

            // The reason may quote the content. The runner retries the partition from the new view.
            if let Some(failure) = failed.get(partition) {
                // The runner has yet to write the dead letter of a pending skip.
                let is_skipped = failures::pending_skip(failure).is_some();
                let retried = FailedPartition {
                    through: failure.through,
                    reason: Reason::new(""),
                    failed_with: if is_skipped {
                        failures::SKIP_REQUESTED
                    } else {
                        None
                    },
                };
                step.failures.push((partition.clone(), Some(retried)));
            }
        }

        let entry = Arc::clone(&self.entry);
        let script = Arc::clone(&self.script);
        let redactions = self.last_redaction.unwrap_or_default();
        let step = with_store(self.projections, move |store| {
            if writes_results {
                let source = script.filter.source();
                outputs::add_results(store, &entry, source, redactions, &mut step)?;
            }
            if let Some(schema) = entry.indexed_schema(step.generation) {
                step.keys = step::key_changes(store, schema, &step)?;
            }
            Ok(step)
        });
        Ok(step.await?)
    }

    /// True if an earlier call has corrected a partition after the redaction. Only results record that.
    async fn is_corrected(
        &self,
        partition: &Partition,
        redacted_at: Position,
    ) -> Result<bool, Failure> {
        if self.generation != self.entry.live.number || !self.folder.source().produces_results {
            return Ok(false);
        }
        let entry = Arc::clone(&self.entry);
        let script = Arc::clone(&self.script);
        let partition = partition.clone();
        with_store(self.projections, move |store| {
            let source = script.filter.source();
            let found = outputs::correction_of(store, &entry, source, &partition, redacted_at)?;
            Ok(found.is_some())
        })
        .await
    }

    /// Returns the failed partitions, and brings `skips` up to date.
    async fn read_failures(&mut self) -> Result<BTreeMap<Partition, FailedPartition>, Failure> {
        let id = self.entry.id;
        let generation = self.generation;
        let mut skips = std::mem::take(&mut self.skips);
        let (failed, skips) = with_store(self.projections, move |store| {
            // In this order, a skip is either still pending or has its dead letter.
            let failed = store.failed_partitions(id, generation)?;
            skips.update(store, id, generation)?;
            let pending = failed.values().filter_map(failures::pending_skip);
            skips.positions.extend(pending);
            Ok((failed, skips))
        })
        .await?;
        self.skips = skips;
        Ok(failed)
    }

    fn empty_step(&self) -> Step {
        let generation = self.entry.generation(self.generation);
        let generation = generation.expect("the refold stops when its generation is removed");
        step::empty(&self.entry, generation)
    }

    fn store(&self) -> &Store {
        self.projections.log.store()
    }
}

fn definition_of(entry: &Projection, generation: u32) -> Revision {
    if generation == entry.live.number {
        entry.definition
    } else {
        entry.newest_definition()
    }
}

fn first_missing_in(batch: &[Refolding]) -> Option<Position> {
    let missing = batch.iter().filter_map(|of| of.reader.first_missing);
    missing.min()
}

/// The output of an engine is untrusted.
fn is_json(view: &View) -> bool {
    let mut parts = std::iter::once(&view.state).chain(&view.result);
    parts.all(|json| annals_json::from_slice::<serde::de::IgnoredAny>(json).is_ok())
}

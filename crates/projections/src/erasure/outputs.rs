//! The events that a projection has written from states with erased content.
//!
//! Results and dead letters are *stale* if they were written between the first input and the correction.
//! They are found whether or not their stream still shows them. Emitted events belong to the application,
//! and which of them have data from a state cannot be traced, so they are only reported.

use std::collections::BTreeSet;
use std::sync::Arc;

use annals_core::erasure::{CopyKind, CopyState, CopyStatus};
use annals_core::projection::{Id, Partition, Projection, STREAMS, Step};
use annals_core::{Position, Revision, StreamName};
use annals_log::Failure;
use annals_projector::messages::{Partitions, Source};
use annals_store::{Author, Record, Store};
use serde::{Deserialize, Serialize};

use super::exposure::{Exposure, Reach, Received};
use super::history::{History, Script};
use super::inputs::Inputs;
use super::scan::{Scanner, Visitor};
use super::with_store;
use crate::definition::Definition;
use crate::emitted::result_writer;
use crate::handle::Projections;
use crate::lineage::Lineage;
use crate::results::result_of;
use crate::step;

/// The metadata by which a result shows that a correction has written it.
#[derive(Serialize, Deserialize)]
struct CorrectionMark {
    /// The number of the generation.
    #[serde(rename = "$correctedGeneration")]
    generation: u32,
    /// The state lacks the events of all redactions up to this position.
    #[serde(rename = "$correctedThrough")]
    redactions: u64,
}

/// Adds a result for each view of a correction. Blocking.
///
/// It is written even if it equals the last one, because that one is about to be redacted.
pub(super) fn add_results(
    store: &Store,
    entry: &Projection,
    source: &Source,
    redactions: Position,
    correction: &mut Step,
) -> Result<(), Failure> {
    if !source.produces_results {
        return Ok(());
    }
    let mark = CorrectionMark {
        generation: correction.generation,
        redactions: redactions.get(),
    };
    let mark = serde_json::to_vec(&mark).expect("numbers are serializable");
    let lineage = Lineage::starting_at(correction.after.get());
    let metadata = step::event_metadata(entry, correction.after, &lineage, &mark);

    for (partition, view) in &correction.views {
        let json = view.as_ref().and_then(result_of);
        let has_result = json.is_some();
        let id = step::random_id();
        // A result that cannot be written now could not be written before either.
        let Ok(result) = step::result(entry, source, partition.clone(), id, metadata.clone(), json)
        else {
            continue;
        };
        let head = store.head(&result.stream)?;
        if head.tombstoned || (head.last.is_none() && !has_result) {
            continue;
        }
        if head.last.is_none() {
            let new_partition = (partition.clone(), metadata.clone());
            correction.partitions.push(new_partition);
        }
        correction.results.push(result);
    }
    Ok(())
}

/// Returns the position of the first result with which the live generation of a partition was corrected
/// after a redaction. Blocking.
pub(super) fn correction_of(
    store: &Store,
    entry: &Projection,
    source: &Source,
    partition: &Partition,
    redacted_at: Position,
) -> Result<Option<Position>, Failure> {
    // The results in a stream that all partitions share do not name their partition.
    let pattern = source.partition_result_stream.as_ref();
    if pattern.is_some_and(|pattern| !pattern.contains("{0}")) {
        return Ok(None);
    }
    let Ok(stream) = step::result_stream(entry, source, partition) else {
        return Ok(None);
    };

    // A restore may have brought back states from before a correction.
    let after = redacted_at.max(entry.live.recomputed_through.unwrap_or_default());
    let mut first = None;
    visit_backwards(store, &stream, after, |record| {
        if result_writer(record).is_some_and(|(writer, _)| writer == entry.id)
            && record.marks().author == Author::Projection
            && let Ok(mark) = serde_json::from_slice::<CorrectionMark>(record.metadata_slice())
            && mark.generation == entry.live.number
            && mark.redactions >= redacted_at.get()
        {
            first = Some(record.position());
        }
        Ok(())
    })?;
    Ok(first)
}

/// Returns the stale results and dead letters of a projection whose states are free of the content.
pub(super) async fn stale(
    projections: &Projections,
    history: &Arc<History>,
    exposure: &Exposure,
    clean_after: Position,
    rebuild: bool,
) -> Result<Vec<Position>, Failure> {
    let Some(reach) = exposure.outputs.clone() else {
        return Ok(Vec::new());
    };
    if needs_permission(exposure, &reach, rebuild) {
        return Ok(Vec::new());
    }

    let id = history.entry.id;
    let known = Arc::clone(history);
    let received = Arc::clone(&reach);
    let search = with_store(projections, move |store| {
        let mut search = StaleSearch::new(store, id, clean_after)?;
        search.add_dead_letters(store, &known, &received)?;
        if received.obstacle.is_none() {
            search.add_partition_results(store, &known, &received)?;
        }
        Ok(search)
    })
    .await?;

    // The results of any partition may be stale, and `outputTo` can put them into any stream.
    if reach.obstacle.is_some() && may_have_results(history) {
        let scanner = Scanner::new(projections);
        return Ok(scanner.scan(reach.first..=clean_after, search).await?.found);
    }
    Ok(search.found)
}

/// Returns the entries for the copies that an erasure does not remove from a projection's outputs.
pub(super) async fn remaining(
    projections: &Projections,
    history: &Arc<History>,
    exposure: &Exposure,
    inputs: &Arc<Inputs>,
    rebuild: bool,
) -> Result<Vec<CopyStatus>, Failure> {
    let name = history.entry.name.as_str();
    let manual = |kind, detail: &str| CopyStatus::new(kind, name, CopyState::Manual, detail);
    let mut copies = Vec::new();

    let first_event = inputs.list.iter().map(|input| input.position).min();
    if let Some(recorded) = history.recorded_reason
        && first_event.is_some_and(|first| first < recorded)
    {
        let detail = format!(
            "before cluster version 3, the reason of a fault was written to the permanent stream \
             $projections-$registry, last at position {recorded}. Check whether it quotes an erased event"
        );
        copies.push(manual(CopyKind::ParkedEvents, &detail));
    }
    let Some(reach) = exposure.outputs.clone() else {
        return Ok(copies);
    };

    let known = Arc::clone(history);
    let received = Arc::clone(&reach);
    let inputs = Arc::clone(inputs);
    let (has_dead_letters, has_emitted) = with_store(projections, move |store| {
        let has_dead_letters = store.head(&known.entry.name.failures())?.last.is_some();
        let has_emitted = may_have_emitted_state(store, &known, &received, &inputs)?;
        Ok((has_dead_letters, has_emitted))
    })
    .await?;

    let has_outputs = has_dead_letters || may_have_results(history);
    if has_outputs && needs_permission(exposure, &reach, rebuild) {
        let detail = "the projection was deleted, but any of its results and dead letters may have erased \
                      content. Run `annals erasure retry` with `--rebuild` to redact them";
        copies.push(manual(CopyKind::ResultStreams, detail));
    }
    if has_emitted {
        let detail = format!(
            "the script may have copied erased content from its state into events that it emitted for \
             later events, after position {}. Check the script, and redact such events",
            reach.first
        );
        copies.push(manual(CopyKind::EmittedEvents, &detail));
    }
    Ok(copies)
}

/// True if all results of a deleted projection would be redacted. Nothing would write them again.
fn needs_permission(exposure: &Exposure, reach: &Reach, rebuild: bool) -> bool {
    !exposure.exists && reach.obstacle.is_some() && !rebuild
}

fn may_have_results(history: &History) -> bool {
    history.runs.iter().any(|run| match &run.script {
        Some(script) => script.filter.source().produces_results,
        None => true,
    })
}

/// True if a script that may emit can have handled an event with a state that had the content. Blocking.
///
/// The events that it emitted for the erased events themselves are not meant. The job finds them.
fn may_have_emitted_state(
    store: &Store,
    history: &History,
    reach: &Reach,
    inputs: &Inputs,
) -> Result<bool, Failure> {
    for run in &history.runs {
        let has_ended_before = run.ended_at.is_some_and(|end| end < reach.first);
        let is_clean = run.created_at > reach.redacted_at;
        if !run.is_live || !run.emits || has_ended_before || is_clean {
            continue;
        }
        let script = match &run.script {
            Some(script) if script.filter.is_inline => continue,
            Some(script) if reach.obstacle.is_none() => script,
            Some(_) | None => return Ok(true),
        };
        for (stream, received) in &reach.streams {
            if has_later_event(store, script, stream, received.first, inputs)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// True if the partition of a stream has an event after a position that is not erased. Blocking.
fn has_later_event(
    store: &Store,
    script: &Script,
    stream: &StreamName,
    after: Position,
    inputs: &Inputs,
) -> Result<bool, Failure> {
    let mut is_found = false;
    visit_backwards(store, stream, after, |record| {
        if !is_found && script.filter.may_receive(stream, record.event_type()) {
            is_found = !inputs.is_erased(store, record.position())?;
        }
        Ok(())
    })?;

    // The deletion of the stream reaches a `$deleted` handler, and `$any` if the script reads the log.
    let source = script.filter.source();
    if source.handles_deletions || source.needs_whole_log() {
        is_found |= store.head(stream)?.tombstoned;
        visit_backwards(store, &stream.metastream(), after, |_| {
            is_found = true;
            Ok(())
        })?;
    }
    Ok(is_found)
}

/// Collects the stale outputs of one projection.
struct StaleSearch {
    id: Id,
    /// The projection and its live definition, unless it was deleted.
    current: Option<(Arc<Projection>, Script)>,
    clean_after: Position,
    found: Vec<Position>,
}

impl Visitor for StaleSearch {
    fn visit(&mut self, store: &Store, record: &Record) -> Result<(), Failure> {
        let is_stale = record.event_type_slice() == step::RESULT.as_bytes()
            && record.position() <= self.clean_after
            && record.marks().author == Author::Projection
            && result_writer(record).is_some_and(|(writer, _)| writer == self.id);
        if is_stale && !self.is_current(store, record)? {
            self.found.push(record.position());
        }
        Ok(())
    }
}

impl StaleSearch {
    fn new(store: &Store, id: Id, clean_after: Position) -> Result<StaleSearch, Failure> {
        let mut current = None;
        if let Some(entry) = store.projections().get(id) {
            let definition = Definition::load(store, &entry.name, entry.definition)?;
            current = Some((Arc::clone(entry), Script::of(&definition)?));
        }
        Ok(StaleSearch {
            id,
            current,
            clean_after,
            found: Vec::new(),
        })
    }

    /// Adds the dead letters whose reason can quote an input or a state.
    fn add_dead_letters(
        &mut self,
        store: &Store,
        history: &History,
        reach: &Reach,
    ) -> Result<(), Failure> {
        #[derive(Deserialize)]
        struct DeadLetter {
            partition: Option<String>,
        }
        let stream = history.entry.name.failures();
        visit_backwards(store, &stream, reach.first, |record| {
            if record.is_reclaimed() || record.position() > self.clean_after {
                return Ok(());
            }
            let letter = serde_json::from_slice::<DeadLetter>(record.metadata_slice());
            let partition = letter.ok().and_then(|letter| letter.partition);
            let is_unaffected = reach.obstacle.is_none()
                && partition
                    .and_then(|name| StreamName::new(name).ok())
                    .is_some_and(|stream| !reach.streams.contains_key(&stream));
            if !is_unaffected {
                self.found.push(record.position());
            }
            Ok(())
        })
    }

    /// Adds the results of the partitions that have received inputs, under every name they have had.
    fn add_partition_results(
        &mut self,
        store: &Store,
        history: &History,
        reach: &Reach,
    ) -> Result<(), Failure> {
        for (stream, &Received { first, redacted_at }) in &reach.streams {
            let partition = Partition::new(stream.to_string())
                .expect("the name of a stream fits into that of a partition");
            let mut corrected_at = None;
            if let Some((entry, script)) = &self.current {
                let source = script.filter.source();
                corrected_at = correction_of(store, entry, source, &partition, redacted_at)?;
            }

            let mut result_streams = BTreeSet::new();
            for source in history.scripts().map(|script| script.filter.source()) {
                if source.produces_results {
                    let named = step::result_stream(&history.entry, source, &partition);
                    result_streams.extend(named.ok());
                }
            }
            for results in &result_streams {
                visit_backwards(store, results, first, |record| {
                    if corrected_at.is_some_and(|correction| record.position() >= correction) {
                        return Ok(());
                    }
                    self.visit(store, record)
                })?;
            }
        }
        Ok(())
    }

    /// True if a result is the last one of its partition, and equals what the clean state produces.
    /// The runner writes no new result then.
    fn is_current(&self, store: &Store, result: &Record) -> Result<bool, Failure> {
        let Some((entry, script)) = &self.current else {
            return Ok(false);
        };
        let source = script.filter.source();
        let stream = result.stream_name();
        if !source.produces_results || store.head(&stream)?.last != Some(result.revision()) {
            return Ok(false);
        }
        let Some(partition) = partition_with_results_in(entry, source, &stream) else {
            return Ok(false);
        };
        let stored = store.projection_view(entry.id, entry.live.number, &partition)?;
        let expected = stored.view.as_ref().and_then(result_of);
        Ok(expected.is_some_and(|json| json == result.data_slice()))
    }
}

/// Returns the partition whose results a script writes to a stream.
fn partition_with_results_in(
    entry: &Projection,
    source: &Source,
    stream: &StreamName,
) -> Option<Partition> {
    let partition = if source.partitions() == Partitions::None {
        Partition::root()
    } else {
        let default_pattern = format!("{STREAMS}{}-{{0}}-result", entry.name);
        let pattern = source.partition_result_stream.as_ref();
        let (prefix, suffix) = pattern.unwrap_or(&default_pattern).split_once("{0}")?;
        let name = stream.as_str().strip_prefix(prefix);
        match name.and_then(|rest| rest.strip_suffix(suffix)) {
            Some(name) => Partition::new(name.to_owned()).ok()?,
            None => Partition::root(),
        }
    };
    let named = step::result_stream(entry, source, &partition).ok()?;
    if named == *stream {
        Some(partition)
    } else {
        None
    }
}

/// Visits the records of a stream that are after a position, latest first, including hidden ones and
/// stubs. Blocking.
fn visit_backwards(
    store: &Store,
    stream: &StreamName,
    after: Position,
    mut visit: impl FnMut(&Record) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let end = Revision::after(store.head(stream)?.last);
    for revision in (0..end.get()).rev().map(Revision::saturating) {
        let position = store.position_at(stream, revision)?;
        let Some(position) = position.filter(|position| *position > after) else {
            break;
        };
        if let Some(record) = store.stored_record(position)? {
            visit(&record)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, partition};

    #[test]
    fn the_name_of_a_result_stream_yields_its_partition() {
        let found = |pattern: Option<&str>, stream: &str| {
            let source = Source {
                partitions: Partitions::Custom.into(),
                partition_result_stream: pattern.map(str::to_owned),
                ..Source::default()
            };
            let stream = StreamName::new(stream.to_owned()).expect("a valid name");
            partition_with_results_in(&fixtures::projection(), &source, &stream)
        };
        let ada = Some(partition("ada"));
        assert_eq!(found(None, "$projections-totals-ada-result"), ada);
        assert_eq!(found(Some("total-{0}"), "total-ada"), ada);
        assert_eq!(found(Some("total-{0}"), "sum-ada"), None);
        assert_eq!(found(Some("totals"), "totals"), None);
    }
}

//! The events that a projection has written from states with erased content.
//!
//! A correction writes new results, and `stale` finds the earlier ones. Emitted events belong to the
//! application, and which of them have data from a state cannot be traced, so they are only reported.

use std::sync::Arc;

use annals_core::erasure::{CopyKind, CopyState, CopyStatus};
use annals_core::projection::{Partition, Projection, Step};
use annals_core::system_streams::metadata_keys::{
    CORRECTED_GENERATION, CORRECTED_PARTITION, CORRECTED_THROUGH,
};
use annals_core::{Position, Revision, StreamName};
use annals_log::Failure;
use annals_projector::messages::{Partitions, Source};
use annals_store::{Author, Record, Store};

use super::exposure::{Exposure, Reach};
use super::history::{History, Script};
use super::inputs::Inputs;
use super::with_store;
use crate::emitted::result_writer;
use crate::handle::Projections;
use crate::lineage::Lineage;
use crate::results::result_of;
use crate::{step, uncaused};

/// The metadata by which a result shows that a correction has written it.
struct CorrectionMark {
    /// The number of the generation.
    generation: u32,
    /// The state lacks the events of all redactions up to this position.
    redactions: u64,
    /// The partition, if the name of the result's stream does not show it.
    partition: Option<String>,
}

impl CorrectionMark {
    fn parse(metadata: &[u8]) -> Option<CorrectionMark> {
        Some(CorrectionMark {
            generation: annals_json::field(metadata, CORRECTED_GENERATION)?,
            redactions: annals_json::field(metadata, CORRECTED_THROUGH)?,
            partition: annals_json::field(metadata, CORRECTED_PARTITION),
        })
    }

    fn to_json(&self) -> Vec<u8> {
        let mut json = serde_json::json!({
            CORRECTED_GENERATION: self.generation,
            CORRECTED_THROUGH: self.redactions,
        });
        if let Some(partition) = &self.partition {
            json[CORRECTED_PARTITION] = partition.as_str().into();
        }
        json.to_string().into_bytes()
    }
}

/// Returns the name of the stream to which a script writes the results of all partitions, if it does.
pub(super) fn shared_stream(source: &Source) -> Option<&str> {
    let pattern = source.partition_result_stream.as_deref();
    pattern.filter(|pattern| !pattern.contains("{0}"))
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
    let lineage = Lineage::starting_at(correction.after.get());
    for (partition, view) in &correction.views {
        let mark = CorrectionMark {
            generation: correction.generation,
            redactions: redactions.get(),
            partition: shared_stream(source).map(|_| partition.as_str().to_owned()),
        };
        let metadata = step::event_metadata(entry, correction.after, &lineage, &mark.to_json());
        let json = view.as_ref().and_then(result_of);
        let has_result = json.is_some();
        let id = uncaused::result_id(entry.id, source, partition);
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
    let Ok(stream) = step::result_stream(entry, source, partition) else {
        return Ok(None);
    };

    // A restore may have brought back states from before a correction.
    let after = redacted_at.max(entry.live.recomputed_through.unwrap_or_default());
    let mut first = None;
    visit_backwards(store, &stream, after, |record| {
        if result_writer(record).is_some_and(|(writer, _)| writer == entry.id)
            && record.marks().author == Author::Projection
            && let Some(mark) = CorrectionMark::parse(record.metadata_slice())
            && mark.generation == entry.live.number
            && mark.redactions >= redacted_at.get()
            && mark.partition.is_none_or(|name| name == partition.as_str())
        {
            first = Some(record.position());
        }
        Ok(())
    })?;
    Ok(first)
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
             later events, after position {}, or into the names of their streams. Check the script, and redact such events",
            reach.first
        );
        copies.push(manual(CopyKind::EmittedEvents, &detail));
    }
    Ok(copies)
}

/// True if all results of a deleted projection would be redacted. Nothing would write them again.
pub(super) fn needs_permission(exposure: &Exposure, reach: &Reach, rebuild: bool) -> bool {
    !exposure.exists && reach.obstacle.is_some() && !rebuild
}

pub(super) fn may_have_results(history: &History) -> bool {
    history.runs.iter().any(|run| match &run.script {
        Some(script) => script.filter.source().produces_results,
        None => true,
    })
}

/// True if any script of a projection may have written partition keys to the log that it computed from events.
pub(super) fn may_have_computed_keys(history: &History) -> bool {
    history.runs.iter().any(|run| match &run.script {
        Some(script) => {
            let source = script.filter.source();
            source.produces_results && source.partitions() == Partitions::Custom
        }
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

/// Visits the records of a stream that are after a position, latest first, including hidden ones and
/// stubs. Blocking.
pub(super) fn visit_backwards(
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

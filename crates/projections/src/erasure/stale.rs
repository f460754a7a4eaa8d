//! Finds the results and dead letters that a projection has written from states with erased content.
//!
//! A result is *stale* if its partition had received an input when it was written. It is found whether or
//! not its stream still shows it, and even if a scavenge has removed it: another projection, an external system or a
//! backup may still have its content. The partition of an input is known in three cases:
//!
//! - The script has one state, or a shared one. Every partition counts then.
//! - The partition is the input's stream.
//! - The input has caused a result in a stream of its partition. A stub keeps the id that shows this.
//!
//! # Invariants
//! The job destroys a stale result, and the results that follow from it. So a result that may belong to
//! another partition is never called stale. It is *uncertain*, and is reported instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annals_core::erasure::{CopyKind, CopyState, CopyStatus, Progress};
use annals_core::projection::{Partition, Projection, STREAMS, cause_of};
use annals_core::system_streams::metadata_keys::COMMIT_POSITION;
use annals_core::{Position, StreamName};
use annals_log::Failure;
use annals_projector::messages::{Partitions, Source};
use annals_store::{Author, Record, Store};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::exposure::{Exposure, Reach};
use super::finished::Unaccepted;
use super::history::{History, Run, Script};
use super::outputs::{self, visit_backwards};
use super::scan::{Scanner, Visitor};
use super::{Erased, with_store};
use crate::definition::Definition;
use crate::emitted::result_writer;
use crate::failures::quotes_nothing;
use crate::feed::NO_END;
use crate::handle::Projections;
use crate::results::result_of;
use crate::step;
use crate::uncaused::{Origin, PartitionHash};

/// Returns the outputs to redact, and an entry for the results that may have the content and remain.
///
/// What the projection has written after `clean_after` is free of the content. `None` means that its states
/// are not corrected. Nothing is redacted then, because the next result would repeat the content.
///
/// `among` limits the search to the results that an earlier run has left.
pub(super) async fn find(
    projections: &Projections,
    history: &Arc<History>,
    exposure: &Exposure,
    clean_after: Option<Position>,
    among: Option<Unaccepted>,
    rebuild: bool,
) -> Result<Erased, Failure> {
    // A rebuild has written nothing yet, but it will once it is live.
    let Some(reach) = exposure.outputs.clone() else {
        let none = Summary::default();
        return Ok(Erased {
            copies: Vec::from_iter(results_entry(history, clean_after.is_some(), &none, &none)),
            ..Erased::default()
        });
    };
    if outputs::needs_permission(exposure, &reach, rebuild) {
        return Ok(Erased::default());
    }

    let known = Arc::clone(history);
    let received = Arc::clone(&reach);
    let mut search = with_store(projections, move |store| {
        let mut search = StaleSearch::new(store, known, received, clean_after)?;
        search.among = among;
        if search.is_corrected {
            search.add_dead_letters(store)?;
        }
        if search.reach.obstacle.is_none() {
            search.add_partition_results(store)?;
        }
        Ok(search)
    })
    .await?;

    // The result streams are unknown, because `outputTo` can name any stream.
    if reach.obstacle.is_some() && outputs::may_have_results(history) {
        let range = reach.first..=search.clean_after;
        let trace = Trace::new(search);
        let trace = Scanner::new(projections).scan(range, trace).await?;
        search = trace.finish();
    }
    Ok(search.into_erased())
}

/// Like [`find`], but returns only dead letters. A restore can bring back some that a scavenge had removed.
pub(super) async fn find_dead_letters(
    projections: &Projections,
    history: &Arc<History>,
    exposure: &Exposure,
    clean_after: Option<Position>,
) -> Result<Erased, Failure> {
    assert!(clean_after.is_some(), "the states are corrected");
    let Some(reach) = exposure.outputs.clone() else {
        return Ok(Erased::default());
    };
    let history = Arc::clone(history);
    with_store(projections, move |store| {
        let mut search = StaleSearch::new(store, history, reach, clean_after)?;
        search.add_dead_letters(store)?;
        Ok(search.into_erased())
    })
    .await
}

/// Returns the entry for the results that remain or are still to come, if any may have the content.
fn results_entry(
    history: &History,
    is_corrected: bool,
    postponed: &Summary,
    uncertain: &Summary,
) -> Option<CopyStatus> {
    let mut details = Vec::new();
    if let Some(results) = postponed.describe() {
        details.push(format!(
            "results with erased content stay until its states are corrected: {results}"
        ));
    } else if !is_corrected && outputs::may_have_results(history) {
        details
            .push("new results may have erased content until its states are corrected".to_owned());
    }
    if let Some(mut results) = uncertain.describe() {
        // A restore can bring their content back. That changes this detail, and so undoes a confirmation.
        let Stubs { count, checksum } = uncertain.scavenged;
        if count > 0 {
            results += &format!(
                ". A scavenge has removed {count} of them (checksum {checksum:08x}), but their readers may \
                 still have the content"
            );
        }
        details.push(format!(
            "results were kept because it is unknown whether their partitions received the events: \
             {results}. Redact those that have erased content with `annals erasure create --event EVENT`"
        ));
    }
    if details.is_empty() {
        return None;
    }
    Some(CopyStatus::new(
        CopyKind::ResultStreams,
        history.entry.name.as_str(),
        CopyState::Manual,
        details.join(". Other "),
    ))
}

/// What is known about a result that was written after an input.
#[derive(Clone, Copy)]
enum Verdict {
    Stale,
    Uncertain,
}

/// Identifies a set of scavenged results, whatever the order in which they were added.
#[derive(Clone, Copy, Default)]
struct Stubs {
    count: u64,
    checksum: u32,
}

impl Stubs {
    fn add(&mut self, position: Position) {
        let hash = Sha256::digest(position.get().to_be_bytes());
        self.count += 1;
        self.checksum ^= u32::from_be_bytes(*hash.first_chunk().expect("a hash is longer"));
    }
}

/// A summary of results for the report.
#[derive(Default)]
struct Summary {
    count: u64,
    scavenged: Stubs,
    /// The first and the last position.
    range: Option<(Position, Position)>,
    /// The last result in each stream, for up to [`Progress::STAYING_MAX`] streams.
    streams: BTreeMap<String, Position>,
}

impl Summary {
    fn add(&mut self, result: &Record) {
        let position = result.position();
        let (first, last) = self.range.unwrap_or((position, position));
        self.range = Some((first.min(position), last.max(position)));
        self.count += 1;
        if result.is_reclaimed() {
            self.scavenged.add(position);
        }
        if let Some(last) = self.streams.get_mut(result.stream()) {
            *last = position.max(*last);
        } else if self.streams.len() < Progress::STAYING_MAX {
            self.streams.insert(result.stream().to_owned(), position);
        }
    }

    /// Returns where the results are, or `None` if there are none. The string is recorded permanently, so it names
    /// no stream.
    fn describe(&self) -> Option<String> {
        let (first, last) = self.range?;
        Some(format!(
            "{} at the positions {first} to {last}, in streams that the report lists as kept",
            self.count
        ))
    }
}

/// Collects the stale and the uncertain outputs of one projection.
struct StaleSearch {
    history: Arc<History>,
    reach: Arc<Reach>,
    /// The projection and its live definition, unless it was deleted.
    current: Option<(Arc<Projection>, Script)>,
    /// True if the states are free of the content.
    is_corrected: bool,
    clean_after: Position,
    /// The only results that can have the content, if an earlier run has accepted the others.
    among: Option<Unaccepted>,
    /// The outputs to redact.
    found: Vec<Position>,
    /// The stale results that stay until the states are corrected.
    postponed: Summary,
    uncertain: Summary,
}

impl StaleSearch {
    fn new(
        store: &Store,
        history: Arc<History>,
        reach: Arc<Reach>,
        clean_after: Option<Position>,
    ) -> Result<StaleSearch, Failure> {
        let mut current = None;
        if let Some(entry) = store.projections().get(history.entry.id) {
            let definition = Definition::load(store, &entry.name, entry.definition)?;
            current = Some((Arc::clone(entry), Script::of(store, &definition)?));
        }
        Ok(StaleSearch {
            history,
            reach,
            current,
            is_corrected: clean_after.is_some(),
            clean_after: clean_after.unwrap_or_else(|| store.tail()),
            among: None,
            found: Vec::new(),
            postponed: Summary::default(),
            uncertain: Summary::default(),
        })
    }

    fn into_erased(self) -> Erased {
        let entry = results_entry(
            &self.history,
            self.is_corrected,
            &self.postponed,
            &self.uncertain,
        );
        let postponed = self.postponed.streams.into_values();
        let uncertain = self.uncertain.streams.into_values();
        Erased {
            copies: Vec::from_iter(entry),
            redact: self.found,
            staying: postponed.chain(uncertain).collect(),
        }
    }

    /// If a record is an unredacted result of this projection from before the correction, returns the position
    /// of the last event that its state can include.
    fn folded_through(&self, record: &Record) -> Option<Position> {
        let is_candidate = record.event_type_slice() == step::RESULT.as_bytes()
            && record.position() <= self.clean_after
            && record.marks().author == Author::Projection
            && !record.is_redacted();
        if !is_candidate {
            return None;
        }

        // A stub has no metadata, but its id shows who has written it.
        if record.is_reclaimed() {
            let Some(origin) = Origin::of(record.id()) else {
                return self.cause(record);
            };
            let is_own = origin.projection == self.history.entry.id;
            return is_own.then_some(record.position());
        }

        let (writer, _) = result_writer(record)?;
        if writer != self.history.entry.id {
            return None;
        }
        let cause = annals_json::field(record.metadata_slice(), COMMIT_POSITION);
        Some(cause.map_or(record.position(), Position::new))
    }

    /// Returns the cause of a result of this projection, even from its stub. The results that follow a
    /// rebuild or a correction have none.
    fn cause(&self, record: &Record) -> Option<Position> {
        let is_result = [step::RESULT, step::RESULT_REMOVED].contains(&record.event_type());
        if !is_result || record.marks().author != Author::Projection {
            return None;
        }
        let entry = &self.history.entry;
        (0..=entry.epoch).find_map(|epoch| cause_of(record.id(), entry.id, epoch))
    }

    /// Returns the cause of a result, if that is an input.
    fn causing_input(&self, record: &Record) -> Option<Position> {
        let cause = self.cause(record)?;
        self.reach.positions.contains(&cause).then_some(cause)
    }

    /// True if any script of the projection writes the results of all partitions to a stream.
    fn is_shared(&self, stream: &str) -> bool {
        let mut scripts = self.history.scripts();
        scripts.any(|script| outputs::shared_stream(script.filter.source()) == Some(stream))
    }

    fn add(&mut self, store: &Store, result: &Record, verdict: Verdict) -> Result<(), Failure> {
        if let Some(unaccepted) = &self.among
            && !unaccepted.may_include(result)
        {
            return Ok(());
        }

        // In a preview, nothing is redacted yet, so the stored state is not the clean one.
        let has_clean_state = self.is_corrected && self.reach.redacted_at != NO_END;
        if has_clean_state && self.is_current(store, result)? {
            return Ok(());
        }
        match verdict {
            Verdict::Stale if self.is_corrected => self.found.push(result.position()),
            // The job redacts what an input has caused, whatever becomes of the states.
            Verdict::Stale if self.causing_input(result).is_some() => {}
            Verdict::Stale => self.postponed.add(result),
            Verdict::Uncertain => self.uncertain.add(result),
        }
        Ok(())
    }

    /// Adds the dead letters whose reason can quote an input or a state.
    fn add_dead_letters(&mut self, store: &Store) -> Result<(), Failure> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct DeadLetter {
            partition: Option<String>,
            position: u64,
            reason: String,
        }
        let reach = Arc::clone(&self.reach);
        let stream = self.history.entry.name.failures();
        visit_backwards(store, &stream, reach.first, |record| {
            if record.is_reclaimed() || record.position() > self.clean_after {
                return Ok(());
            }
            let letter: DeadLetter =
                annals_json::from_slice(record.metadata_slice()).unwrap_or_default();

            // The next erasure needs the record of a skip. It names only the stream of an event that remains.
            if reach.obstacle.is_none()
                && quotes_nothing(&letter.reason)
                && let Some(event) = store.stored_record(Position::new(letter.position))?
                && !event.is_reclaimed()
                && !annals_reading::is_erased(store, &event)?
            {
                return Ok(());
            }
            let is_unaffected = reach.obstacle.is_none()
                && letter
                    .partition
                    .and_then(|name| StreamName::new(name).ok())
                    .is_some_and(|stream| !reach.streams.contains_key(&stream));
            if !is_unaffected {
                self.found.push(record.position());
            }
            Ok(())
        })
    }

    /// Adds the results of the partitions whose streams have inputs, under every name they have had.
    fn add_partition_results(&mut self, store: &Store) -> Result<(), Failure> {
        let history = Arc::clone(&self.history);
        let reach = Arc::clone(&self.reach);

        // Find the period in which each partition had the content, and the streams with its results.
        let mut periods = BTreeMap::new();
        let mut by_hash = BTreeMap::new();
        let mut result_streams = BTreeMap::new();
        for (stream, received) in &reach.streams {
            let partition = Partition::new(stream.to_string())
                .expect("the name of a stream fits into that of a partition");
            let mut corrected_at = None;
            if let Some((entry, script)) = &self.current {
                let source = script.filter.source();
                let redacted_at = received.redacted_at;
                corrected_at =
                    outputs::correction_of(store, entry, source, &partition, redacted_at)?;
            }
            periods.insert(stream.as_str(), (received.first, corrected_at));
            by_hash.insert(PartitionHash::of(stream.as_str()), stream.as_str());

            for source in history.scripts().map(|script| script.filter.source()) {
                if source.produces_results
                    && let Ok(results) = step::result_stream(&history.entry, source, &partition)
                {
                    result_streams.insert(results, (stream.as_str(), received.first));
                }
            }
        }

        for (results, (owner, first)) in result_streams {
            let is_shared = self.is_shared(results.as_str());
            let after = if is_shared { reach.first } else { first };
            visit_backwards(store, &results, after, |record| {
                let Some(through) = self.folded_through(record).filter(|at| *at >= after) else {
                    return Ok(());
                };
                let period = if !is_shared {
                    periods.get(owner)
                } else if let Some(origin) = Origin::of(record.id()) {
                    let affected = by_hash.get(&origin.partition);
                    affected.and_then(|partition| periods.get(partition))
                } else if let Some(partition) = self.partition_of(store, record)? {
                    periods.get(partition.as_str())
                } else {
                    return self.add(store, record, Verdict::Uncertain);
                };
                if let Some(&(first, corrected_at)) = period
                    && through >= first
                    && corrected_at.is_none_or(|correction| record.position() < correction)
                {
                    self.add(store, record, Verdict::Stale)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Returns the partition of a result with a cause, if each partition is folded from one stream.
    fn partition_of(&self, store: &Store, result: &Record) -> Result<Option<String>, Failure> {
        let Some(cause) = self.cause(result) else {
            return Ok(None);
        };
        let Some(event) = store.stored_record(cause)? else {
            return Ok(None);
        };
        // The deletion of a stream can be an event in its metastream.
        let stream = event.stream();
        Ok(Some(stream.strip_prefix("$$").unwrap_or(stream).to_owned()))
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

/// Follows the inputs to their partitions in a scan of the log, if their streams do not show those.
struct Trace {
    search: StaleSearch,
    /// True if every result can depend on every input.
    has_one_state: bool,
    /// True if the result stream that an input has changed first is the only one that it can reach.
    has_fixed_streams: bool,
    /// The inputs whose partition is known.
    traced: BTreeSet<Position>,
    /// The result streams of those partitions, each with its first input.
    streams: BTreeMap<String, Position>,
}

impl Trace {
    fn new(search: StaleSearch) -> Trace {
        // Find the runs that can have written results from a state with the content.
        let reach = &search.reach;
        let is_exposed = |run: &&Run| {
            let may_be_live = run.is_live || run.ended_at.is_none();
            let has_ended_before = run.ended_at.is_some_and(|end| end < reach.first);
            may_be_live && !has_ended_before && run.created_at <= reach.redacted_at
        };
        let mut has_one_state = true;
        let mut has_fixed_streams = !reach.has_lost_link;
        let mut layouts = Vec::new();
        for run in search.history.runs.iter().filter(is_exposed) {
            let Some(source) = run.script.as_ref().map(|script| script.filter.source()) else {
                has_one_state = false;
                has_fixed_streams = false;
                continue;
            };
            has_one_state &= source.bi_state || source.partitions() == Partitions::None;
            // Another generation may have put the same event into another partition.
            layouts.push((
                run.generation,
                source.partitions(),
                source.bi_state,
                source.partition_result_stream.clone(),
            ));
        }
        layouts.dedup();
        Trace {
            search,
            has_one_state,
            has_fixed_streams: has_fixed_streams && layouts.len() == 1,
            traced: BTreeSet::new(),
            streams: BTreeMap::new(),
        }
    }

    fn finish(mut self) -> StaleSearch {
        // If the partition of every input is known, all other partitions are unaffected.
        if self.has_fixed_streams && self.traced == self.search.reach.positions {
            self.search.uncertain = Summary::default();
        }
        self.search
    }
}

impl Visitor for Trace {
    fn visit(&mut self, store: &Store, record: &Record) -> Result<(), Failure> {
        let input = self.search.causing_input(record);
        if let Some(input) = input
            && !self.has_one_state
            && !self.search.is_shared(record.stream())
        {
            self.traced.insert(input);
            self.streams
                .entry(record.stream().to_owned())
                .or_insert(input);
        }

        let through = self.search.folded_through(record);
        let Some(through) = through.filter(|at| *at >= self.search.reach.first) else {
            return Ok(());
        };
        let first_input = if self.has_one_state {
            self.search.reach.positions.first()
        } else {
            self.streams.get(record.stream())
        };
        let is_stale = input.is_some() || first_input.is_some_and(|first| *first <= through);
        let verdict = if is_stale {
            Verdict::Stale
        } else {
            Verdict::Uncertain
        };
        self.search.add(store, record, verdict)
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

#[cfg(test)]
mod tests {
    use super::super::history::tests::history_of;
    use super::*;
    use crate::fixtures::{self, partition};

    #[test]
    fn results_are_manual_while_the_states_are_even_if_none_remains() {
        // The script is unknown, so it may write results.
        let history = history_of(&[fixtures::projection()]);
        let none = Summary::default();
        let state = |is_corrected: bool| {
            results_entry(&history, is_corrected, &none, &none).map(|entry| entry.state)
        };
        assert_eq!(state(false), Some(CopyState::Manual));
        assert_eq!(state(true), None);
    }

    #[test]
    fn the_entry_for_uncertain_results_changes_if_a_restore_brings_one_back() {
        let history = history_of(&[fixtures::projection()]);
        let entry = |positions: &[u64]| {
            let mut scavenged = Stubs::default();
            for position in positions {
                scavenged.add(Position::new(*position));
            }
            let uncertain = Summary {
                count: 2,
                scavenged,
                range: Some((Position::new(5), Position::new(9))),
                ..Summary::default()
            };
            results_entry(&history, true, &Summary::default(), &uncertain)
        };
        assert_ne!(entry(&[5]), entry(&[]));
        assert_ne!(entry(&[5, 9]), entry(&[5]));
        assert_ne!(entry(&[5]), entry(&[9]));
        assert_eq!(entry(&[5, 9]), entry(&[9, 5]));
    }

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

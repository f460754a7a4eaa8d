//! Plans how a query repeats what the live generation of a projection did.
//!
//! Whether an event fails can depend on time, memory and permissions. The plan therefore follows the records of
//! what happened, and not what happens when the event is folded again. Where the records are not enough, it has a
//! [`Caveat`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use annals_core::projection::{Id, Mode, Projection, REGISTRY};
use annals_core::{Position, Revision, StreamName};
use annals_log::Failure;
use annals_projector::messages::{OnError, Partitions, Source};
use annals_store::{Author, Store};

use super::FailedPartitions;
use super::periods::{self, Fact, Lagging, Period};
use crate::definition::Definition;
use crate::failures::{self, DeadLetter, Disposal, quotes_nothing};
use crate::feed::NO_END;
use crate::owner::may_have_read_others;

/// The maximum number of scripts that one query loads.
const SCRIPTS_MAX: usize = 32;
/// The maximum number of changes of a projection since its last rebuild, for a query of past states.
/// Each pause and each resumption is one.
///
/// Limit (projections): the query is rejected until the projection is rebuilt.
const ENTRIES_MAX: usize = 100_000;
/// The maximum number of dead letters that one query reads.
const DEAD_LETTERS_MAX: usize = 100_000;

/// A reason why past states may differ from those that the projection had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caveat {
    /// The position is before the switch to the live generation.
    Replaced,
    /// The projection was not running at the position, and got a new script before it continued.
    LaterScript,
    /// A script has read the clock or random numbers.
    NotDeterministic,
    /// The projection has not got past an event that the query may fold.
    Blocked,
    /// The records of failed events are incomplete.
    UnknownFailures,
    /// States may have been folded again with the current script alone, and with skipped events.
    Refolded,
    /// An earlier owner has read events, with other permissions than the current one.
    OtherOwner,
    /// The owner's permissions may have changed since the generation started to read.
    ChangedPermissions,
}

impl Caveat {
    /// Returns the explanation for users, in printable ASCII.
    pub fn explanation(self) -> &'static str {
        match self {
            Caveat::Replaced => {
                "it was rebuilt or reset after that position, or created again, and these are the states of the new build"
            }
            Caveat::LaterScript => {
                "it was not running at that position, and a later script has folded the events that were waiting"
            }
            Caveat::NotDeterministic => {
                "its script uses the current time or random numbers, which cannot be repeated"
            }
            Caveat::Blocked => "it is blocked at a failed event, which these states may include",
            Caveat::UnknownFailures => {
                "it is not known for every failed event whether it was skipped, or by which script it was folded"
            }
            Caveat::OtherOwner => "it had another owner, who may have read other events",
            Caveat::ChangedPermissions => {
                "the permissions of its owner may have changed since it read the events"
            }
            Caveat::Refolded => {
                "an erasure or a restore may have folded partitions again, without earlier scripts and skips"
            }
        }
    }
}

/// One read of a range of the log by one script.
pub(super) struct Pass {
    pub(super) script: Arc<str>,
    /// The start of the range, exclusive.
    pub(super) after: Position,
    /// The end of the range, inclusive.
    pub(super) through: Position,
    /// If set, only these partitions are folded, each from where the previous script has left it.
    pub(super) resumed: Option<Lagging>,
    /// The partitions whose later events are left to the next script.
    pub(super) stopped: Lagging,
    /// The events that are not folded.
    pub(super) left_out: Arc<BTreeSet<Position>>,
}

impl Pass {
    /// Returns the pass of a script that folds all events.
    pub(super) fn whole_log(script: &str) -> Pass {
        Pass {
            script: script.into(),
            after: Position::START,
            through: NO_END,
            resumed: None,
            stopped: Lagging::new(),
            left_out: Arc::default(),
        }
    }

    /// Returns the partitions that are stopped at or before the event at this position.
    pub(super) fn stopped_at(&self, position: Position) -> Vec<String> {
        let stopped = self.stopped.iter();
        stopped
            .filter(|(_, through)| **through < position)
            .map(|(partition, _)| partition.clone())
            .collect()
    }

    /// Returns the first position after this one at which an event is left out or a partition stops.
    pub(super) fn next_exception(&self, position: Position) -> Position {
        let left_out = self.left_out.range(position.next()..).next().copied();
        let stops = self.stopped.values().map(|through| through.next());
        let later_stops = stops.filter(|stop| *stop > position);
        later_stops.chain(left_out).min().unwrap_or(NO_END)
    }
}

/// The plan of a query for past states.
pub(super) struct History {
    /// In the order in which they are folded. The first one starts at the start of the log.
    pub(super) passes: Vec<Pass>,
    /// True if one of the scripts has a state that all partitions share.
    pub(super) has_shared_state: bool,
    pub(super) caveats: Vec<Caveat>,
}

impl History {
    /// Plans the query for the states at `as_of`. `failed` must have been read before the call, so that a skip is
    /// either pending there or has its dead letter. Blocking.
    ///
    /// # Errors
    /// [`Failure::ProjectionRejected`]: an earlier script no longer exists, or there are too many.
    pub(super) fn load(
        store: &Store,
        projection: &Projection,
        failed: &FailedPartitions,
        as_of: Position,
    ) -> Result<History, Failure> {
        let records = Records::load(store, projection)?.ok_or_else(|| unavailable(projection))?;
        let was_quiet = records.was_quiet(projection);
        let mut periods = periods::periods(&records.first, records.facts);
        let current = periods.last_mut().expect("there is a current period");
        current.through = end_of(store, projection)?;
        let pending_skips = failed.values().filter_map(failures::pending_skip);
        current.left_out.extend(pending_skips);
        let scripts = load_scripts(store, projection, periods)?;

        let has_unknown_failures = records.lacks_dead_letters
            || scripts.iter().any(|script| {
                script.period.is_uncertain
                    || (was_quiet && script.source.on_error() == OnError::Skip)
            });

        // An erasure folds only partitions that follow from one stream. Its corrections have no entry.
        let current = scripts.last().expect("there is a current script");
        let may_be_corrected = current.source.partitions() == Partitions::ByStream
            && records.has_unlisted_changes
            && store.registers().last_redaction > Some(records.since);
        let may_be_refolded = may_be_corrected || projection.live.recomputed_through.is_some();
        let is_plain_fold = scripts.len() == 1 && current.period.left_out.is_empty();

        let has_predecessor =
            projection.live.number > 1 || records.first.definition > Revision::FIRST;
        let is_replaced = has_predecessor && as_of < records.since;
        let mut backlogs = records.backlogs.iter();
        let has_later_script = backlogs.any(|backlog| backlog.contains(&as_of));
        let mut owners = scripts.iter().flat_map(|script| &script.owners);
        let had_other_owner = owners.any(|owner| Some(owner) != current.owners.last());
        let has_changed_permissions = match current.owners.last() {
            Some(Some(owner)) => {
                let started = start_of(store, &records.first, records.since)?;
                may_have_read_others(store, owner, started, as_of)?
            }
            Some(None) | None => false,
        };
        let conditions = [
            (Caveat::Replaced, is_replaced),
            (Caveat::LaterScript, has_later_script),
            (Caveat::Blocked, is_blocked(projection, failed, as_of)),
            (Caveat::UnknownFailures, has_unknown_failures),
            (Caveat::Refolded, may_be_refolded && !is_plain_fold),
            (Caveat::OtherOwner, had_other_owner),
            (Caveat::ChangedPermissions, has_changed_permissions),
        ];
        let applicable = conditions.into_iter().filter(|(_, applies)| *applies);
        Ok(History {
            has_shared_state: scripts.iter().any(|script| script.source.bi_state),
            passes: passes(scripts),
            caveats: applicable.map(|(caveat, _)| caveat).collect(),
        })
    }
}

/// What the log has about the live generation, up to the projection's version.
struct Records {
    /// The entry with which the generation became live, and its position.
    first: Projection,
    since: Position,
    /// The later entries and the dead letters, in the order of the log.
    facts: Vec<Fact>,
    /// True if dead letters were redacted or reclaimed, or are too many to read.
    lacks_dead_letters: bool,
    /// True if the version has moved without an entry: by an erasure, or by a step that kept the checkpoint.
    has_unlisted_changes: bool,
    /// For each update of the projection while it was not running, the positions that it had yet to fold.
    backlogs: Vec<Range<Position>>,
}

impl Records {
    /// Returns `None` if the registry has no entry for the generation, or too many.
    fn load(store: &Store, projection: &Projection) -> Result<Option<Records>, Failure> {
        let mut end = store.tail();
        let mut entries = entries(store, projection, &mut end)?;
        let Some((since, first)) = entries.pop() else {
            return Ok(None);
        };
        let changes = projection.version.wrapping_sub(first.version) as usize;
        let has_unlisted_changes = changes > entries.len();
        let backlogs = backlogs(&first, &entries);

        let mut facts = Vec::new();
        for (position, entry) in entries {
            facts.push((position, Fact::Entry(Box::new(entry))));
        }
        let is_complete = add_dead_letters(store, projection, since, end, &mut facts)?;
        facts.sort_by_key(|(position, _)| *position);
        Ok(Some(Records {
            first,
            since,
            facts: facts.into_iter().map(|(_, fact)| fact).collect(),
            lacks_dead_letters: !is_complete,
            has_unlisted_changes,
            backlogs,
        }))
    }

    /// A rebuild writes no dead letters, and neither does a restored projection that catches up.
    fn was_quiet(&self, projection: &Projection) -> bool {
        self.first.live.checkpoint.position > Position::START
            || projection.live.quiet_through > Position::START
    }
}

/// The events that a generation has skipped or rejected, for an erasure that folds its partitions again.
#[derive(Default)]
pub(crate) struct Skips {
    pub(crate) positions: BTreeSet<Position>,
    /// For the events with dead letters, whether one of those outlasts an erasure in their partition.
    has_lasting_letter: BTreeMap<Position, bool>,
    /// True if records that were written cannot be read.
    lacks_records: bool,
    /// True if the generation has folded events without writing dead letters.
    was_quiet: bool,
    /// The end of the log at the last update, and the length of the registry at that position.
    read_through: Position,
    registry_len: u64,
}

impl Skips {
    /// Adds the skips that were recorded since the last call. Blocking.
    pub(crate) fn update(&mut self, store: &Store, id: Id, generation: u32) -> Result<(), Failure> {
        let tail = store.tail();
        let stream = StreamName::new(REGISTRY).expect("our own names are valid");
        let registry_len = store.stream_len_at(&stream, tail)?;
        let registry = store.projections();
        let Some(projection) = registry.get(id).filter(|it| it.live.number == generation) else {
            self.was_quiet = true;
            return Ok(());
        };

        // A fence pauses the runner only briefly, so the dead letters must not all be read again after each.
        if registry_len == self.registry_len {
            self.add_new_dead_letters(store, projection, tail)?;
        } else {
            self.add_all(store, projection)?;
        }
        self.read_through = tail;
        self.registry_len = registry_len;
        Ok(())
    }

    fn add_all(&mut self, store: &Store, projection: &Projection) -> Result<(), Failure> {
        let Some(records) = Records::load(store, projection)? else {
            self.lacks_records = true;
            return Ok(());
        };
        self.lacks_records |= records.lacks_dead_letters;
        self.was_quiet |= records.was_quiet(projection);
        for fact in &records.facts {
            self.add_letter(fact);
        }
        for period in periods::periods(&records.first, records.facts) {
            self.positions.extend(period.left_out);
        }
        Ok(())
    }

    fn add_new_dead_letters(
        &mut self,
        store: &Store,
        projection: &Projection,
        through: Position,
    ) -> Result<(), Failure> {
        let mut facts = Vec::new();
        let after = self.read_through;
        self.lacks_records |= !add_dead_letters(store, projection, after, through, &mut facts)?;
        for (_, fact) in &facts {
            self.add_letter(fact);
        }
        Ok(())
    }

    fn add_letter(&mut self, fact: &Fact) {
        if let Fact::Failure(letter) = fact
            && letter.disposal() != Disposal::Stopped
        {
            let position = Position::new(letter.position);
            self.positions.insert(position);
            *self.has_lasting_letter.entry(position).or_default() |= quotes_nothing(&letter.reason);
        }
    }

    /// True if an erasure in the partition of a skipped event would redact every record of that skip.
    pub(crate) fn would_forget(&self, position: Position) -> bool {
        self.has_lasting_letter.get(&position) == Some(&false)
    }

    /// True if a script with this policy may have skipped other events too.
    pub(crate) fn are_incomplete(&self, on_error: OnError) -> bool {
        self.lacks_records || (self.was_quiet && on_error == OnError::Skip)
    }
}

/// Returns [`Records::backlogs`]. `entries` are the ones after `first`, newest first.
fn backlogs(first: &Projection, entries: &[(Position, Projection)]) -> Vec<Range<Position>> {
    let mut backlogs = Vec::new();
    let mut previous = first;
    for (position, entry) in entries.iter().rev() {
        if entry.definition != previous.definition && !previous.is_running() {
            backlogs.push(entry.live.checkpoint.position.next()..*position);
        }
        previous = entry;
    }
    backlogs
}

/// Returns the registry's entries for the live generation with their positions, newest first. If the projection
/// has changed in the meantime, lowers `end` to the position of that change.
///
/// The entries lack their declarations, which are most of their size. There are none if they exceed [`ENTRIES_MAX`].
fn entries(
    store: &Store,
    projection: &Projection,
    end: &mut Position,
) -> Result<Vec<(Position, Projection)>, Failure> {
    let stream = StreamName::new(REGISTRY).expect("our own names are valid");
    let length = Revision::after(store.head(&stream)?.last).get();
    let mut entries = Vec::new();
    for revision in (0..length).rev().map(Revision::saturating) {
        let Some(record) = store.record_at(&stream, revision)? else {
            continue;
        };
        let entry = Projection::decode(record.data())
            .map_err(|error| Failure::broken("reading the registry", &error))?;
        if entry.id != projection.id {
            continue;
        }
        if entry.version > projection.version {
            *end = record.position().min(*end);
            continue;
        }
        if entry.live.number != projection.live.number {
            break;
        }
        if entries.len() == ENTRIES_MAX {
            return Ok(Vec::new());
        }
        let is_creation = entry.version == 0;
        let entry = Projection {
            schema: None,
            inline: None,
            rebuild: None,
            ..entry
        };
        entries.push((record.position(), entry));
        if is_creation {
            break;
        }
    }
    Ok(entries)
}

/// Adds the dead letters that were written between two positions. Returns false if some cannot be read.
fn add_dead_letters(
    store: &Store,
    projection: &Projection,
    after: Position,
    through: Position,
    facts: &mut Vec<(Position, Fact)>,
) -> Result<bool, Failure> {
    let stream = projection.name.failures();
    let length = Revision::after(store.head(&stream)?.last).get();
    let mut is_complete = true;
    for revision in (0..length).rev().take(DEAD_LETTERS_MAX) {
        // Hidden dead letters count too.
        let Some(record) = store.stored_record_at(&stream, Revision::saturating(revision))? else {
            return Ok(false);
        };
        let position = record.position();
        if position < after {
            return Ok(is_complete);
        }
        if record.is_reclaimed() {
            is_complete = false;
        } else if position <= through
            && record.marks().author == Author::Projection
            && let Some(letter) = DeadLetter::parse(record.metadata_slice())
        {
            facts.push((position, Fact::Failure(letter)));
        }
    }
    Ok(is_complete && length <= DEAD_LETTERS_MAX as u64)
}

/// Returns the position after which a generation has read its source. `first` is the entry with which it became
/// live, at `since`. A rebuild starts earlier, at its definition.
fn start_of(store: &Store, first: &Projection, since: Position) -> Result<Position, Failure> {
    if first.live.checkpoint.position == Position::START {
        return Ok(since);
    }
    let position = store.position_at(&first.name.definitions(), first.definition)?;
    position.ok_or(Failure::Broken)
}

/// Returns the last position that a projection folds. One that is not continuous ends at its definition.
fn end_of(store: &Store, projection: &Projection) -> Result<Position, Failure> {
    if projection.mode == Mode::Continuous {
        return Ok(NO_END);
    }
    let position = store.position_at(&projection.name.definitions(), projection.definition)?;
    position.ok_or(Failure::Broken)
}

/// A period with its script.
struct Script {
    text: Arc<str>,
    source: Source,
    /// The accounts as which it has run, oldest first. `None` without authentication.
    owners: Vec<Option<String>>,
    period: Period,
}

/// Loads the script of each period. Consecutive periods with the same script become one.
fn load_scripts(
    store: &Store,
    projection: &Projection,
    periods: Vec<Period>,
) -> Result<Vec<Script>, Failure> {
    let mut scripts: Vec<Script> = Vec::new();
    for mut period in periods {
        let definition = Definition::load(store, &projection.name, period.definition)?;
        let mut owners = Vec::new();
        if let Some(same) = scripts.pop_if(|last| *last.text == *definition.query) {
            period.left_out.extend(same.period.left_out);
            owners = same.owners;
        }
        owners.push(definition.run_as.clone());
        if definition.is_empty() || scripts.len() == SCRIPTS_MAX {
            return Err(unavailable(projection));
        }
        scripts.push(Script {
            source: definition.decode_source()?,
            text: definition.query.into(),
            owners,
            period,
        });
    }
    Ok(scripts)
}

fn unavailable(projection: &Projection) -> Failure {
    Failure::ProjectionRejected(format!(
        "The past states of projection '{}' cannot be computed: it was updated too often, or one of its \
         scripts is empty or no longer exists. Rebuild it.",
        projection.name
    ))
}

/// Returns the passes of the scripts. Each first catches up the partitions that the previous one has left stopped.
fn passes(scripts: Vec<Script>) -> Vec<Pass> {
    let mut passes = Vec::new();
    let mut after = Position::START;
    let mut resumed = Lagging::new();
    for Script { text, period, .. } in scripts {
        let left_out = Arc::new(period.left_out);
        let pass = |after, through, resumed| Pass {
            script: Arc::clone(&text),
            after,
            through,
            resumed,
            stopped: period.stopped.clone(),
            left_out: Arc::clone(&left_out),
        };
        if let Some(earliest) = resumed.values().min().copied() {
            passes.push(pass(earliest, after, Some(resumed)));
        }
        passes.push(pass(after, period.through, None));
        after = period.through;
        resumed = period.stopped;
    }
    passes
}

/// True if the projection or a partition is blocked at an event up to `as_of`.
fn is_blocked(projection: &Projection, failed: &FailedPartitions, as_of: Position) -> bool {
    let stopped = failed
        .values()
        .filter(|failure| !failure.is_retried(projection.definition));
    let mut failed_events = stopped
        .map(|failure| failure.through.next())
        .chain(failures::faulted_at(projection));
    failed_events.any(|position| position <= as_of)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str, through: Position, stopped: &[(&str, u64)]) -> Script {
        let lagging = |(name, through): &(&str, u64)| ((*name).to_owned(), Position::new(*through));
        Script {
            text: text.into(),
            source: Source::default(),
            owners: Vec::new(),
            period: Period {
                definition: Revision::FIRST,
                through,
                left_out: BTreeSet::from([Position::new(6)]),
                stopped: stopped.iter().map(lagging).collect(),
                is_uncertain: false,
            },
        }
    }

    #[test]
    fn a_new_script_catches_up_the_stopped_partitions_first() {
        let old = script("old", Position::new(10), &[("a", 3), ("b", 7)]);
        let passes = passes(vec![old, script("new", NO_END, &[])]);
        let ranges: Vec<_> = passes
            .iter()
            .map(|pass| (&*pass.script, pass.after.get(), pass.through.get()))
            .collect();
        assert_eq!(
            ranges,
            [("old", 0, 10), ("new", 3, 10), ("new", 10, u64::MAX)]
        );
        assert_eq!(passes[1].resumed.as_ref(), Some(&passes[0].stopped));
        assert_eq!(passes[2].resumed, None);
    }

    #[test]
    fn a_batch_ends_before_a_stop_or_a_skip() {
        let pass = passes(vec![script("old", NO_END, &[("a", 3)])]).remove(0);
        let next = |position| pass.next_exception(Position::new(position)).get();
        assert_eq!([next(1), next(4), next(6)], [4, 6, u64::MAX]);
        assert!(pass.stopped_at(Position::new(3)).is_empty());
        assert_eq!(pass.stopped_at(Position::new(4)), ["a"]);
    }
}

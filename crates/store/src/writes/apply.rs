//! Applying an entry of the replicated log.
//!
//! [`decide`] decides each command of the entry on the heads that the commands before it left. Its
//! events become records and [`Effects`]. Records go to RocksDB's memory at once. Heads, runs and
//! the mark of the last entry gather in [`crate::memory::delta`] and are written before anything is
//! flushed. So after a crash an entry is in the state entirely, or it is applied again.
//!
//! The idempotency window and the effects run ahead of the disk while an entry is applied. They are
//! not rolled back after a failure: the node must stop, and [`Writer`] rejects all further entries.
//! Only an entry with a single command can be abandoned safely, because it enters the window after
//! it is committed.

use std::cell::RefCell;
use std::sync::Arc;

use annals_core::access::policies::Policies;
use annals_core::decide::{Heads, decide};
use annals_core::erasure::{self, Holds};
use annals_core::origin::Origin;
use annals_core::projection::Registry;
use annals_core::query::Indexes;
use annals_core::scavenge::Facts;
use annals_core::system_streams::ERASED_EVENT_TYPE;
use annals_core::tag::{Tag, TagList};
use annals_core::{
    Batch, Command, EventId, Head, Housekeeping, Outcome, Position, Proposal, Registers, Revision,
    StreamName, Timestamp, clock,
};
use bytes::{Bytes, BytesMut};
use tokio::sync::watch;

use crate::IndexName;
use crate::disk::database::Reach;
use crate::error::Error;
use crate::format::applied_state::Mark;
use crate::format::record::{Author, Marks, Record, WriteMark};
use crate::format::tags::tags_of;
use crate::memory::idempotency_window::IdempotencyWindow;
use crate::memory::policies::PoliciesCache;
use crate::reads::tags;
use crate::state::State;
use crate::writes::conventions::ConventionsCache;
use crate::writes::effects::Effects;
use crate::writes::resent::{self, Resent};

/// The state of the single writer that applies entries.
pub(crate) struct Writer {
    pub(crate) remembered: IdempotencyWindow,
    /// Memory for records, many from one allocation.
    arena: BytesMut,
    holds: HoldsCache,
    /// The commands of the latest entry that have sent erased content again.
    pub(crate) resent: Option<Resent>,
    /// The notice of earlier entries, until it is dismissed.
    earlier_resent: watch::Receiver<Option<Resent>>,
    policies: PoliciesCache,
    conventions: ConventionsCache,
    stopped: bool,
}

/// The legal holds that were parsed last, with the revision of `$holds` that has them.
type HoldsCache = RefCell<(Option<Revision>, Arc<Holds>)>;

/// The size of one such allocation. A record that is retained keeps its whole allocation alive, and
/// a larger size would save little.
const ARENA_BYTES: usize = 64 * 1024;

impl Writer {
    pub(crate) fn new(
        remembered: IdempotencyWindow,
        earlier_resent: watch::Receiver<Option<Resent>>,
    ) -> Self {
        Writer {
            remembered,
            arena: BytesMut::with_capacity(ARENA_BYTES),
            holds: HoldsCache::default(),
            resent: None,
            earlier_resent,
            policies: PoliciesCache::default(),
            conventions: ConventionsCache::default(),
            stopped: false,
        }
    }

    /// Applies an entry. See [`crate::Store::apply`].
    pub(crate) fn apply(
        &mut self,
        state: &State,
        mark: Mark,
        batch: Option<Batch>,
    ) -> Result<Vec<Outcome>, Error> {
        if !self.is_next(state, &mark)? {
            return Ok(Vec::new());
        }
        let result = self.apply_entry(state, mark, batch);
        self.stopped = result.is_err();
        result
    }

    /// See [`crate::Store::try_apply`].
    pub(crate) fn try_apply(
        &mut self,
        state: &State,
        mark: Mark,
        batch: Batch,
    ) -> Result<Option<Vec<Outcome>>, Error> {
        if !self.is_next(state, &mark)? {
            return Ok(Some(Vec::new()));
        }
        // Audit entries are a second command.
        let is_small = matches!(
            &batch.proposals[..],
            [only] if only.audit.is_none() && !may_take_long(&only.command)
        );
        if !is_small || state.is_something_due() {
            return Ok(None);
        }
        match self.try_apply_entry(state, mark, batch) {
            Ok(outcomes) => Ok(Some(outcomes)),
            Err(error) if error.is_out_of_reach() => Ok(None),
            Err(error) => {
                self.stopped = true;
                Err(error)
            }
        }
    }

    /// See [`crate::Store::dry_run`].
    pub(crate) fn dry_run(&self, state: &State, proposal: &Proposal) -> Result<Outcome, Error> {
        if self.stopped {
            return Err(Error::Stopped);
        }
        let mut effects = Effects::new(state);
        let known = LogHeads {
            prefetched: Prefetched::default(),
            created: effects.newest_time(),
            effects: RefCell::new(&mut effects),
            remembered: &self.remembered,
            holds: &self.holds,
            policies: &self.policies,
        };
        Ok(decide(&known, proposal)?.outcome)
    }

    /// True if an entry is the next one; false if it was applied before.
    fn is_next(&self, state: &State, mark: &Mark) -> Result<bool, Error> {
        if self.stopped {
            return Err(Error::Stopped);
        }
        match state.mark() {
            Some(applied) if mark.index <= applied.index => return Ok(false),
            Some(applied) => {
                assert_eq!(
                    mark.index,
                    applied.index + 1,
                    "entries are applied without gaps"
                );
            }
            // Some logs number from 0, some from 1.
            None => assert!(
                mark.index <= 1,
                "the first entry has index {}, not 0 or 1",
                mark.index
            ),
        }
        Ok(true)
    }

    fn apply_entry(
        &mut self,
        state: &State,
        mark: Mark,
        batch: Option<Batch>,
    ) -> Result<Vec<Outcome>, Error> {
        let mut effects = Effects::new(state);
        let outcomes = match batch {
            Some(batch) => self.decide_all(state, &mut effects, batch)?,
            None => Vec::new(),
        };
        self.save_resent(state, Reach::Disk)?;
        self.remember(effects.added_after(self.remembered.tail()));
        state.commit(effects.seal(), Some(mark))?;
        Ok(outcomes)
    }

    fn try_apply_entry(
        &mut self,
        state: &State,
        mark: Mark,
        batch: Batch,
    ) -> Result<Vec<Outcome>, Error> {
        let mut effects = Effects::within(state, Reach::Memory);
        let outcomes = self.decide_all(state, &mut effects, batch)?;
        self.save_resent(state, Reach::Memory)?;
        let added = effects.added_after(self.remembered.tail()).to_vec();
        state.try_commit(effects.seal(), mark)?;
        self.remember(&added);
        Ok(outcomes)
    }

    /// Saves the notice if the commands that were just decided have sent erased content again.
    fn save_resent(&self, state: &State, reach: Reach) -> Result<(), Error> {
        let Some(resent) = self.resent else {
            return Ok(());
        };
        let earlier = *self.earlier_resent.borrow();
        resent.with(earlier).save(&state.database, reach)
    }

    /// Takes events into the idempotency window.
    fn remember(&mut self, records: &[Record]) {
        for record in records {
            self.remembered
                .push(record.position(), record.stream_slice(), record.id());
        }
    }

    /// Decides the commands. The events of the last one do not enter the idempotency window here.
    fn decide_all(
        &mut self,
        state: &State,
        effects: &mut Effects<'_>,
        batch: Batch,
    ) -> Result<Vec<Outcome>, Error> {
        let created = batch.stamped.max(effects.newest_time());
        let mut outcomes = Vec::with_capacity(batch.proposals.len());
        let commands = batch.proposals.iter().map(|proposal| &proposal.command);
        self.remembered.prefetch(commands.flat_map(appended));
        for proposal in &batch.proposals {
            let outcome = self.decide_one(state, effects, proposal, created)?;
            if proposal.audit.is_some() {
                self.decide_audit(state, effects, proposal, &outcome, created)?;
            }
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    /// Appends the audit entries of a command with this outcome. That cannot be rejected, because `$audit` is
    /// never tombstoned.
    #[cold]
    fn decide_audit(
        &mut self,
        state: &State,
        effects: &mut Effects<'_>,
        proposal: &Proposal,
        outcome: &Outcome,
        created: Timestamp,
    ) -> Result<(), Error> {
        if let Some(append) = proposal.audit_append(outcome) {
            self.decide_one(state, effects, &append, created)?;
        }
        Ok(())
    }

    /// Decides one command, and adds what it writes to the effects.
    #[inline(always)]
    fn decide_one(
        &mut self,
        state: &State,
        effects: &mut Effects<'_>,
        proposal: &Proposal,
        created: Timestamp,
    ) -> Result<Outcome, Error> {
        let command = &proposal.command;
        // Later commands must detect retries of events that earlier commands in this entry
        // wrote.
        self.remember(effects.added_after(self.remembered.tail()));
        let known = LogHeads {
            prefetched: Prefetched::read(state, command)?,
            effects: RefCell::new(effects),
            remembered: &self.remembered,
            holds: &self.holds,
            policies: &self.policies,
            created,
        };
        let decision = decide(&known, proposal)?;
        resent::notice(&known, command, &decision.outcome, &mut self.resent)?;
        let prefetched = known.prefetched;
        if let Outcome::Node(id) = decision.outcome {
            effects.take_node(id);
        }
        // Reclaim first, because the reclaimed events precede the events that report the
        // scavenge.
        for position in &decision.reclaimed {
            let record = prefetched.record(*position, effects)?;
            effects.reclaim(&record);
        }

        // Apply the changes to registers and projections.
        let registers = effects.registers();
        effects.set_registers(registers.with(decision.registers));
        if let Some(projections) = decision.projections {
            effects.fold(*projections)?;
        }

        let author = author_of(command);
        let origin = Origin::of(proposal, || effects.projections());
        let mut is_clock_held =
            clock::may_stay_held(command, &decision.events) && effects.is_clock_held()?;

        // Timestamp each event and write its record.
        let mut original_times = decision.created.into_iter();
        let mut remaining = decision.events.len();
        for placed in decision.events {
            remaining -= 1;
            let created = match original_times.next() {
                Some(original) => {
                    // An imported event that gets the current time releases the clock.
                    is_clock_held &= original < created;
                    original.max(effects.newest_time()).min(created)
                }
                None if is_clock_held => effects.newest_time(),
                None => created,
            };
            // The batches of an import are cut at arbitrary places, so each event is a write of its own.
            let write = if remaining > 0 && author != Author::Import {
                WriteMark::Continues
            } else {
                WriteMark::Ends
            };
            let marks = Marks {
                write,
                is_clock_held,
                author,
            };
            // The arena would keep the allocation of a large record after the record is dropped.
            let memory = if Record::encoded_len(&placed) > ARENA_BYTES {
                &mut BytesMut::new()
            } else {
                &mut self.arena
            };
            let tags = if placed.stream.is_system() {
                TagList::default()
            } else {
                tags_of(&placed.event)
            };
            let key = self
                .conventions
                .correlation_key_for(effects, &placed.event)?;
            let record =
                Record::encode_with_fields(&placed, created, marks, &origin, &tags, key, memory);

            // An imported placeholder stands for an event that its source has redacted.
            let is_placeholder = author == Author::Import
                && record.event_type() == ERASED_EVENT_TYPE
                && record.revision() != Revision::TOMBSTONE;
            if is_placeholder {
                effects.add(record.to_redacted_stub(), placed.stream)?;
            } else if record.fills_gap() {
                effects.mark_inline_incomplete(&record);
                effects.add(record.to_stub(), placed.stream)?;
            } else {
                effects.fold_inline(&record)?;
                effects.add(record, placed.stream)?;
            }
        }
        Ok(decision.outcome)
    }
}

fn author_of(command: &Command) -> Author {
    match command {
        Command::Project(_) => Author::Projection,
        Command::Import(_) => Author::Import,
        Command::Append(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Housekeeping(_) => Author::Caller,
    }
}

/// True if a small command may read many events, or change the registry of projections.
fn may_take_long(command: &Command) -> bool {
    match command {
        Command::Housekeeping(command) => {
            matches!(
                command,
                Housekeeping::Reclaim(_)
                    | Housekeeping::Expire { .. }
                    | Housekeeping::ChangeProjection(_)
                    | Housekeeping::Erasure(_)
            )
        }
        Command::Project(step) => step.attach.is_some(),
        Command::Append(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Import(_) => false,
    }
}

/// The events that a client wants to append, with their streams' names.
fn appended(command: &Command) -> impl Iterator<Item = (&[u8], EventId)> {
    let append = match command {
        Command::Append(append) => Some(append),
        _ => None,
    };
    append.into_iter().flat_map(|append| {
        append.events.iter().filter_map(|(target, event)| {
            let target = append.targets.get(usize::try_from(*target).ok()?)?;
            Some((&target.stream.as_bytes()[..], event.id()))
        })
    })
}

/// The state of the log before a command.
struct LogHeads<'a, 's> {
    /// Heads that are looked up are kept for the commands that follow.
    effects: RefCell<&'a mut Effects<'s>>,
    remembered: &'a IdempotencyWindow,
    holds: &'a HoldsCache,
    policies: &'a PoliciesCache,
    /// The creation time of the entry's events.
    created: Timestamp,
    prefetched: Prefetched,
}

/// The first events that a step of a scavenge names, in the order of their positions. Single reads would take several
/// times as long, and appends wait meanwhile.
#[derive(Default)]
struct Prefetched(Vec<Record>);

impl Prefetched {
    /// No further record is kept once they have this many bytes.
    const BYTES_MAX: usize = 16 * 1024 * 1024;

    fn read(state: &State, command: &Command) -> Result<Prefetched, Error> {
        let mut positions = match command {
            Command::Housekeeping(Housekeeping::Reclaim(step)) => step.positions.clone(),
            Command::Housekeeping(Housekeeping::Expire { positions }) => positions.clone(),
            _ => return Ok(Prefetched::default()),
        };
        let tail = state.tail();
        positions.retain(|at| *at > Position::START && *at <= tail);
        positions.sort_unstable();
        positions.dedup();

        let mut records = Vec::with_capacity(positions.len());
        let mut bytes = 0;
        for record in state.look_up(&positions, Reach::Disk) {
            let record = record?;
            bytes += record.encoded().len();
            records.push(record);
            if bytes >= Prefetched::BYTES_MAX {
                break;
            }
        }
        Ok(Prefetched(records))
    }

    /// Returns the record at any position. One that was not prefetched is read, and not kept.
    fn record(&self, at: Position, effects: &Effects<'_>) -> Result<Record, Error> {
        match self.0.binary_search_by_key(&at, Record::position) {
            Ok(index) => Ok(self.0[index].clone()),
            Err(_) => effects.record(at),
        }
    }
}

impl LogHeads<'_, '_> {
    fn record_at(&self, stream: &StreamName, revision: Revision) -> Result<Option<Record>, Error> {
        let mut effects = self.effects.borrow_mut();
        let Some(position) = effects.position_of(stream, revision)? else {
            return Ok(None);
        };
        effects.record(position).map(Some)
    }
}

impl Indexes<Error> for LogHeads<'_, '_> {
    fn newest_with_tag(
        &self,
        tag: &Tag,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        let effects = self.effects.borrow();
        effects.newest_with_tag(tag.as_str(), after, through)
    }

    fn newest_of_type(
        &self,
        event_type: &str,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        let mut effects = self.effects.borrow_mut();
        effects.newest_of_type(event_type, after, through)
    }

    fn application_type(&self, at: Position) -> Result<Option<String>, Error> {
        Ok(tags::application_type(&self.effects.borrow().record(at)?))
    }

    fn entries(&self, index: &StreamName) -> Result<Option<u64>, Error> {
        let effects = self.effects.borrow();
        let index = IndexName::parse(index);
        index.map(|index| effects.index_len(&index)).transpose()
    }
}

impl Heads for LogHeads<'_, '_> {
    type Error = Error;

    fn indexes(&self) -> &dyn Indexes<Error> {
        self
    }

    fn tail(&self) -> Position {
        self.effects.borrow().tail()
    }

    fn head(&self, stream: &StreamName) -> Result<Head, Error> {
        self.effects.borrow_mut().head(stream).cloned()
    }

    fn event_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<(EventId, Position)>, Error> {
        Ok(self
            .record_at(stream, revision)?
            .map(|record| (record.id(), record.position())))
    }

    fn remembered(
        &self,
        stream: &StreamName,
        id: EventId,
    ) -> Result<Option<(Revision, Position)>, Error> {
        let Some(position) = self.remembered.find(stream.as_bytes(), id) else {
            return Ok(None);
        };
        let record = self.effects.borrow().record(position)?;
        let same = record.id() == id && record.stream() == stream.as_str();
        Ok(same.then(|| (record.revision(), position)))
    }

    fn is_remembered(&self, stream: &StreamName, id: EventId) -> Result<bool, Error> {
        Ok(self.remembered.find(stream.as_bytes(), id).is_some())
    }

    fn newest_data(&self, stream: &StreamName) -> Result<Bytes, Error> {
        let Some(last) = self.effects.borrow_mut().head(stream)?.last else {
            return Ok(Bytes::new());
        };
        self.data_at(stream, last)
    }

    fn data_at(&self, stream: &StreamName, revision: Revision) -> Result<Bytes, Error> {
        Ok(self
            .record_at(stream, revision)?
            .map_or_else(Bytes::new, |record| record.data()))
    }

    fn last_node(&self) -> u64 {
        self.effects.borrow().last_node()
    }

    fn time(&self) -> Timestamp {
        self.created
    }

    fn registers(&self) -> Registers {
        self.effects.borrow().registers()
    }

    fn projections(&self) -> Registry {
        self.effects.borrow().projections()
    }

    fn event(&self, at: Position) -> Result<Facts, Error> {
        let record = self.prefetched.record(at, &self.effects.borrow())?;
        Ok(record.facts())
    }

    fn tags_of(&self, event: &annals_core::Event) -> TagList {
        tags_of(event)
    }

    fn id_and_type(&self, at: Position) -> Result<(EventId, String), Error> {
        let record = self.effects.borrow().record(at)?;
        Ok((record.id(), record.event_type().to_owned()))
    }

    fn holds(&self) -> Result<Arc<Holds>, Error> {
        let stream = erasure::holds_stream();
        let latest = self.head(&stream)?.last;
        let (cached_revision, cached) = &mut *self.holds.borrow_mut();
        if *cached_revision != latest {
            *cached = Arc::new(Holds::parse(&self.newest_data(&stream)?));
            *cached_revision = latest;
        }
        Ok(Arc::clone(cached))
    }

    fn policies(&self) -> Result<Option<Arc<Policies>>, Error> {
        let effects = self.effects.borrow();
        let Some(at) = effects.registers().policies else {
            return Ok(None);
        };
        self.policies.get(at, || effects.record(at)).map(Some)
    }
}

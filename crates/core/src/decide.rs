//! The rules that decide commands.
//!
//! [`decide`] examines the heads of the streams that a command names. It returns either the events
//! to write, each with its revision and position, or a rejection that changes nothing. It is called
//! only in `apply`, on every node, in log order. Therefore:
//!
//! - it reads no clock, no randomness, no configuration, and iterates nothing
//!   whose order is not part of its arguments;
//! - positions and revisions are dense: each event gets the next of both;
//! - a command is applied entirely or not at all, over all its streams;
//! - a retried command gets the same outcome as the first time.
//!
//! This file has the rules of appends and deletions, and what all rules share. Each other command, and each
//! check that applies to all commands, has a module below it.
//!
//! The rules are in docs/reference/protocol.md#expected-state and the sections after it. They are
//! tested against a small, independent model (`tests/core/model.rs`).

mod access;
mod condition;
mod conventions;
mod erasure;
mod housekeeping;
mod import;
mod indexing;
mod lease;
mod protection;
mod registry;
mod scavenge;
mod step;
mod version;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

pub use self::protection::stale_snapshot;
use crate::access::policies::{self, Policies};
use crate::erasure::{Holds, holds_stream};
pub use crate::event::own_id;
use crate::event::{Content, Event, EventId, EventType, Properties};
use crate::head::{Head, State};
use crate::metadata::{self, Metadata};
use crate::scavenge::Facts;
use crate::tag::TagList;
use crate::{
    Actual, Append, Appended, Command, Expected, Outcome, Position, Proposal, Registers, Rejection,
    Revision, Role, StreamName, Target, Timestamp, Violation,
};
use crate::{cluster_version, projection, query, snapshot};

/// The state of the log that decisions depend on, as of the previous command.
pub trait Heads {
    /// A failed read. It stops the node: a guess would make replicas differ.
    type Error;

    /// The position of the latest event.
    fn tail(&self) -> Position;
    /// The head of a stream; the default one where it was never touched.
    fn head(&self, stream: &StreamName) -> Result<Head, Self::Error>;
    /// The id and position of the event at a revision.
    fn event_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<(EventId, Position)>, Self::Error>;
    /// Returns the revision and position of this id in this stream, if it is among the last
    /// [`crate::limits::REMEMBERED_IDS`] events of the whole log (the idempotency window).
    fn remembered(
        &self,
        stream: &StreamName,
        id: EventId,
    ) -> Result<Option<(Revision, Position)>, Self::Error>;
    /// True if [`Heads::remembered`] would find this id. An implementation should not read the event for that.
    fn is_remembered(&self, stream: &StreamName, id: EventId) -> Result<bool, Self::Error> {
        Ok(self.remembered(stream, id)?.is_some())
    }
    /// Returns the data of the stream's latest event. Empty if the stream has no events.
    fn newest_data(&self, stream: &StreamName) -> Result<Bytes, Self::Error>;
    /// Returns the data of the event at a revision, or of its stub. The default has none, so the definitions of
    /// projections are never restated.
    fn data_at(&self, _stream: &StreamName, _revision: Revision) -> Result<Bytes, Self::Error> {
        Ok(Bytes::new())
    }
    /// The highest node id that was ever allocated.
    fn last_node(&self) -> u64;
    /// The creation time of the command's events.
    fn time(&self) -> Timestamp;
    /// The registers.
    fn registers(&self) -> Registers;
    /// All projections.
    fn projections(&self) -> projection::Registry;
    /// The event at a position, which is above the start and not above the tail.
    fn event(&self, at: Position) -> Result<Facts, Self::Error>;
    /// The id and the type of the event at such a position. Its stub has both.
    fn id_and_type(&self, at: Position) -> Result<(EventId, String), Self::Error>;
    /// The legal holds that are in force. An implementation may cache them by the revision of `$holds`.
    fn holds(&self) -> Result<Arc<Holds>, Self::Error> {
        let data = self.newest_data(&holds_stream())?;
        Ok(Arc::new(Holds::parse(&data)))
    }
    /// The permissions by prefix that are in force. An implementation may cache them by
    /// [`Registers::policies`].
    fn policies(&self) -> Result<Option<Arc<Policies>>, Self::Error> {
        if self.registers().policies.is_none() {
            return Ok(None);
        }
        let data = self.newest_data(&policies::stream())?;
        Ok(Some(Arc::new(Policies::parse_stored(&data))))
    }
    /// The tags of an event that is about to be written. The default finds only those in JSON metadata.
    fn tags_of(&self, event: &Event) -> TagList {
        TagList::in_json(event.metadata())
    }
    /// The indexes, for conditions and for checks on indexes. The default panics when it is used.
    fn indexes(&self) -> &dyn query::Indexes<Self::Error> {
        &query::NoIndexes
    }
}

/// The result of deciding a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The outcome to return to the caller.
    pub outcome: Outcome,
    /// The events to write, in position order, the first at the tail's next.
    pub events: Vec<Placed>,
    /// The registers that change.
    pub registers: Registers,
    /// The positions of events to reclaim, ascending. Only their stubs stay. Some may be stubs
    /// already.
    pub reclaimed: Vec<Position>,
    /// For imports, the original creation time of each of `events`; otherwise empty. The timestamps
    /// that they get never decrease and are never later than [`Heads::time`].
    pub created: Vec<Timestamp>,
    /// The effects on projections, if there are any.
    pub projections: Option<Box<projection::Effects>>,
}

impl Decision {
    /// A decision that writes nothing.
    pub(crate) fn of(outcome: Outcome) -> Self {
        Decision {
            outcome,
            events: Vec::new(),
            registers: Registers::default(),
            reclaimed: Vec::new(),
            created: Vec::new(),
            projections: None,
        }
    }
}

/// An event with its assigned revision and position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// Its stream.
    pub stream: StreamName,
    /// Its revision in that stream.
    pub revision: Revision,
    /// Its position in the log.
    pub position: Position,
    /// The event.
    pub event: Event,
}

impl Placed {
    /// Updates the head of the event's stream to include the event.
    pub fn advance(&self, head: &mut Head) {
        if self.revision == Revision::TOMBSTONE {
            head.tombstoned = true;
        } else {
            assert_eq!(
                self.revision,
                Revision::after(head.last),
                "revisions of {} are dense",
                self.stream
            );
            head.last = Some(self.revision);
        }
    }

    /// Returns the cluster version that takes effect after this event, if the event raises it.
    pub fn raised_cluster_version(&self) -> Option<cluster_version::ClusterVersion> {
        let Placed {
            stream,
            position,
            event,
            ..
        } = self;
        cluster_version::raised_by(
            stream.as_str(),
            *position,
            event.id(),
            event.event_type().as_str(),
            event.data(),
        )
    }

    /// True for an event of an application stream, unless it is the tombstone.
    #[inline]
    pub(crate) fn is_ordinary(&self) -> bool {
        !self.stream.is_system() && self.revision != Revision::TOMBSTONE
    }

    /// The stream whose metadata this event is, and that metadata.
    pub fn describes(&self) -> Option<(StreamName, Metadata)> {
        let described = self.stream.described()?;
        Some((described, Metadata::parse(self.event.data())))
    }
}

/// Decides a proposal: first the permissions of its principal, and then its command.
///
/// # Errors
/// Returns the error of any failed read from `heads`.
pub fn decide<H: Heads>(heads: &H, proposal: &Proposal) -> Result<Decision, H::Error> {
    let command = &proposal.command;
    if let Some(denied) = access::denies(heads, &proposal.principal, command)? {
        return Ok(Decision::of(Outcome::Denied(denied)));
    }

    let decision = decide_command(heads, command)?;
    // Nearly all decisions end at this check.
    if decision.events.iter().all(Placed::is_ordinary) {
        return Ok(decision);
    }
    if let Some(rejection) = conventions::forbids(heads, &decision.events)? {
        return Ok(Decision::of(Outcome::Conventions(rejection)));
    }
    protection::enforce(heads, command, decision)
}

fn decide_command<H: Heads>(heads: &H, command: &Command) -> Result<Decision, H::Error> {
    match command {
        Command::Append(append) => decide_append(heads, append),
        Command::Delete { stream, expected } => decide_delete(heads, stream, *expected),
        Command::Tombstone { stream, expected } => decide_tombstone(heads, stream, *expected),
        Command::Import(import) => import::decide_import(heads, import),
        Command::Project(step) => step::decide_step(heads, step),
        Command::Housekeeping(command) => housekeeping::decide(heads, command),
    }
}

/// The result of checking one target of an append.
enum TargetCheck {
    /// As expected.
    AsExpected,
    /// The stream already has all of the append's events for this target. This is the last one.
    Repeated(Revision, Position),
    /// Not as expected.
    Conflict,
}

/// What an append found for one of its targets.
struct CheckedTarget {
    check: TargetCheck,
    /// The stream's last revision before the append.
    last: Option<Revision>,
    state: State,
}

impl CheckedTarget {
    /// Returns the revision and position of the target's last event, if the append is a retry.
    fn repeated_at(&self) -> Option<(Revision, Position)> {
        match self.check {
            TargetCheck::Repeated(revision, position) => Some((revision, position)),
            TargetCheck::AsExpected | TargetCheck::Conflict => None,
        }
    }
}

fn decide_append<H: Heads>(heads: &H, append: &Append) -> Result<Decision, H::Error> {
    // Group the event ids by target.
    let mut ids: Vec<Vec<EventId>> = vec![Vec::new(); append.targets.len()];
    if let [only_target] = ids.as_mut_slice() {
        only_target.reserve_exact(append.events.len());
    }
    for (target, event) in &append.events {
        ids[*target as usize].push(event.id);
    }

    // Compare each target with its expected state.
    let mut checked = Vec::with_capacity(append.targets.len());
    for (index, target) in append.targets.iter().enumerate() {
        if target.role == Role::Check
            && let Some(state) = condition::index_state(heads, target)?
        {
            checked.push(check_index(target.expected, state));
            continue;
        }
        let head = heads.head(&target.stream)?;
        let state = state_of(heads, &target.stream, &head)?;
        let check = check_target(heads, target, &ids[index], &head, state)?;
        checked.push(CheckedTarget {
            check,
            last: head.last,
            state,
        });
    }

    // A retry gets the outcome of the first attempt, and writes nothing.
    if is_retry(append, &checked) {
        let original = original_outcome(append, &checked, heads.tail());
        return Ok(Decision::of(Outcome::Appended(original)));
    }

    let violations = find_violations(append, &checked);
    if !violations.is_empty() {
        return Ok(Decision::of(rejection(heads, violations)));
    }

    if let Some(condition) = &append.condition
        && let Some(unsatisfied) = condition::unsatisfied(heads, condition)?
    {
        return Ok(Decision::of(Outcome::Unsatisfied(unsatisfied)));
    }

    // Assign positions and revisions.
    let mut place = Placing::new(heads);
    place.events = Vec::with_capacity(append.events.len());
    for (target, event) in &append.events {
        place.event(&append.targets[*target as usize].stream, event.clone())?;
    }

    // The outcome covers only the client's events, so build it before any undelete adds metadata.
    let position = place.tail;
    let mut revisions = Vec::with_capacity(append.targets.len());
    for (index, target) in append.targets.iter().enumerate() {
        let last = match place.heads.get(&target.stream) {
            Some(written) => written.last,
            None => checked[index].last,
        };
        revisions.push(last);
    }
    let outcome = Outcome::Appended(Appended {
        position,
        revisions,
        repeated: false,
    });

    // A write to a soft-deleted stream recreates it.
    for (target, found) in append.targets.iter().zip(&checked) {
        let is_live = matches!(found.state, State::Live(_));
        let may_recreate = !is_live || target.stream.is_metastream();
        if target.role == Role::Write && may_recreate {
            place.undelete(target, append)?;
        }
    }

    Ok(Decision {
        events: place.events,
        ..Decision::of(outcome)
    })
}

/// Compares the state of an index with its expected state.
fn check_index(expected: Expected, state: State) -> CheckedTarget {
    let check = if check_satisfied(expected, state, &Head::default()) {
        TargetCheck::AsExpected
    } else {
        TargetCheck::Conflict
    };
    CheckedTarget {
        check,
        last: Actual::from(state).last(),
        state,
    }
}

/// Returns true if every written target already has the append's events. Targets that are only
/// checked are ignored, because they may have changed since the first attempt.
fn is_retry(append: &Append, checked: &[CheckedTarget]) -> bool {
    if append.events.is_empty() {
        return false;
    }
    for (index, target) in append.targets.iter().enumerate() {
        if target.role == Role::Write && checked[index].repeated_at().is_none() {
            return false;
        }
    }
    true
}

/// Reconstructs the outcome that a retried append had the first time.
fn original_outcome(append: &Append, checked: &[CheckedTarget], tail: Position) -> Appended {
    let last_target = append
        .events
        .last()
        .map_or(0, |(target, _)| *target as usize);
    let position = match checked[last_target].repeated_at() {
        Some((_, position)) => position,
        None => tail,
    };

    let mut revisions = Vec::with_capacity(checked.len());
    for found in checked {
        let revision = match found.repeated_at() {
            Some((revision, _)) => Some(revision),
            None => found.last,
        };
        revisions.push(revision);
    }

    Appended {
        position,
        revisions,
        repeated: true,
    }
}

/// Returns the targets that cause an append to be rejected, if it is not a retry as a whole.
///
/// These are the targets with a conflict. If there are none, they are the targets that already have
/// their events, because an append cannot be repeated in part.
fn find_violations(append: &Append, checked: &[CheckedTarget]) -> Vec<Violation> {
    let has_conflict = checked
        .iter()
        .any(|found| matches!(found.check, TargetCheck::Conflict));

    let mut violations = Vec::new();
    for (index, found) in checked.iter().enumerate() {
        let is_violation = match found.check {
            TargetCheck::AsExpected => false,
            TargetCheck::Conflict => true,
            TargetCheck::Repeated(..) => !has_conflict,
        };
        if is_violation {
            let target = &append.targets[index];
            let index = u32::try_from(index).expect("an append has few targets");
            let stream = target.stream.clone();
            violations.push(violation(index, stream, target.expected, found.state));
        }
    }
    violations
}

/// The state of a stream. A metastream shares the tombstone of its stream, and so do snapshots.
pub(crate) fn state_of<H: Heads>(
    heads: &H,
    stream: &StreamName,
    head: &Head,
) -> Result<State, H::Error> {
    if stream.is_system()
        && let Some(parent) = snapshot::parent(stream)
        && heads.head(&parent)?.tombstoned
    {
        return Ok(State::Tombstoned);
    }
    Ok(head.state())
}

/// Compares one target of an append with its expected state, and detects a retry. `ids` are the ids
/// of the append's events for this target, in order.
fn check_target<H: Heads>(
    heads: &H,
    target: &Target,
    ids: &[EventId],
    head: &Head,
    state: State,
) -> Result<TargetCheck, H::Error> {
    let satisfied = |is_satisfied: bool| {
        if is_satisfied {
            TargetCheck::AsExpected
        } else {
            TargetCheck::Conflict
        }
    };
    match target.role {
        Role::Check => return Ok(satisfied(check_satisfied(target.expected, state, head))),
        Role::Write if state == State::Tombstoned => return Ok(TargetCheck::Conflict),
        Role::Write => {}
    }

    // Without an exact expected revision, only the idempotency window can detect a retry.
    let before = match target.expected {
        Expected::Any | Expected::Exists | Expected::SoftDeleted => {
            let known = remembered(heads, &target.stream, ids)?;
            return Ok(
                known.unwrap_or_else(|| satisfied(write_satisfied(target.expected, state, head)))
            );
        }
        Expected::Tombstoned => return Ok(TargetCheck::Conflict),
        Expected::NoStream => None,
        Expected::Exactly(revision) => Some(revision),
    };
    // If the stream has advanced past the expected revision, an earlier attempt of this append may
    // have advanced it. Compare the ids at the expected revisions.
    if !ids.is_empty() && before < head.last {
        let start = Revision::after(before);
        if let Some((revision, position)) = find_at_revisions(heads, &target.stream, start, ids)? {
            return Ok(TargetCheck::Repeated(revision, position));
        }
        if target.expected != Expected::NoStream {
            return Ok(TargetCheck::Conflict);
        }
        // "No stream" also recreates a soft-deleted stream. The latest recreation is at the
        // stream's truncation point, so look for a retry there. Older ones can be found only in the
        // idempotency window.
        if let Some(recreated_at) = head.metadata.truncate_before {
            if let Some((revision, position)) =
                find_at_revisions(heads, &target.stream, recreated_at, ids)?
            {
                return Ok(TargetCheck::Repeated(revision, position));
            }
            if let Some(known) = remembered(heads, &target.stream, ids)? {
                return Ok(known);
            }
        }

        // A soft-deleted stream counts as no stream, unless this is a partial retry of the append
        // that first created it.
        let first_id = heads.event_at(&target.stream, start)?.map(|(id, _)| id);
        let is_partial_retry = first_id == Some(ids[0]);
        let is_soft_deleted = matches!(state, State::SoftDeleted(_));
        return Ok(satisfied(is_soft_deleted && !is_partial_retry));
    }
    Ok(satisfied(write_satisfied(target.expected, state, head)))
}

/// Looks the ids up in the idempotency window, for appends without an exact expected revision.
/// `None` if the first id is new, whatever follows it.
fn remembered<H: Heads>(
    heads: &H,
    stream: &StreamName,
    ids: &[EventId],
) -> Result<Option<TargetCheck>, H::Error> {
    let Some((first, others)) = ids.split_first() else {
        return Ok(None);
    };
    let Some(mut place) = heads.remembered(stream, *first)? else {
        return Ok(None);
    };

    // Only the first and the last event are read. A small append can name the same large event 100,000 times.
    if let Some((last, middle)) = others.split_last() {
        for id in middle {
            if !heads.is_remembered(stream, *id)? {
                return Ok(Some(TargetCheck::Conflict));
            }
        }
        match heads.remembered(stream, *last)? {
            Some(of_last) => place = of_last,
            None => return Ok(Some(TargetCheck::Conflict)),
        }
    }
    let (revision, position) = place;
    Ok(Some(TargetCheck::Repeated(revision, position)))
}

/// Returns the revision and position of the last event if the stream has exactly these ids,
/// starting at `from`. This detects retries of appends with an exact expected revision, however old
/// they are.
fn find_at_revisions<H: Heads>(
    heads: &H,
    stream: &StreamName,
    from: Revision,
    ids: &[EventId],
) -> Result<Option<(Revision, Position)>, H::Error> {
    let mut revision = from;
    let mut last = None;
    for id in ids {
        match heads.event_at(stream, revision)? {
            Some((stored_id, position)) if stored_id == *id => last = Some((revision, position)),
            Some(_) | None => return Ok(None),
        }
        revision = revision.next();
    }
    Ok(last)
}

fn write_satisfied(expected: Expected, state: State, head: &Head) -> bool {
    match (expected, state) {
        (_, State::Tombstoned) | (Expected::Tombstoned, _) => false,
        (Expected::Any, _) => true,
        (Expected::NoStream, State::Empty | State::SoftDeleted(_)) => true,
        (Expected::NoStream, State::Live(_)) => false,
        (Expected::Exists, State::Live(_)) => true,
        // A stream that has only metadata exists.
        (Expected::Exists, State::Empty) => head.metadata.present,
        (Expected::Exists, State::SoftDeleted(_)) => false,
        (Expected::SoftDeleted, State::SoftDeleted(_)) => true,
        (Expected::SoftDeleted, State::Empty | State::Live(_)) => false,
        (Expected::Exactly(revision), State::Live(last) | State::SoftDeleted(last)) => {
            revision == last
        }
        (Expected::Exactly(_), State::Empty) => false,
    }
}

/// As [`write_satisfied`], for a stream that is only checked. A check can also match a tombstone.
fn check_satisfied(expected: Expected, state: State, head: &Head) -> bool {
    match (expected, state) {
        (Expected::Any | Expected::NoStream | Expected::Tombstoned, State::Tombstoned) => true,
        _ => write_satisfied(expected, state, head),
    }
}

fn decide_delete<H: Heads>(
    heads: &H,
    stream: &StreamName,
    expected: Expected,
) -> Result<Decision, H::Error> {
    let head = heads.head(stream)?;
    let state = state_of(heads, stream, &head)?;
    let allowed = match state {
        State::Tombstoned => false,
        State::Empty => head.metadata.present && !matches!(expected, Expected::Exactly(_)),
        State::Live(_) | State::SoftDeleted(_) => write_satisfied(expected, state, &head),
    };
    if !allowed {
        return Ok(rejected(heads, stream, expected, state));
    }

    let mut place = Placing::new(heads);
    place.soft_delete(stream, &head)?;
    Ok(place.decided(head.last))
}

/// True if a stream can have a tombstone of its own. A metastream cannot, because the deletion, truncation
/// and recreation of its stream append to it.
fn may_end(stream: &StreamName) -> bool {
    !stream.is_metastream()
}

fn decide_tombstone<H: Heads>(
    heads: &H,
    stream: &StreamName,
    expected: Expected,
) -> Result<Decision, H::Error> {
    let head = heads.head(stream)?;
    let state = state_of(heads, stream, &head)?;
    let allowed = match (state, expected) {
        // Here `Exists` also matches a soft-deleted stream.
        (State::SoftDeleted(_), Expected::Exists) => true,
        _ => write_satisfied(expected, state, &head),
    };
    if !allowed || !may_end(stream) {
        return Ok(rejected(heads, stream, expected, state));
    }
    let mut place = Placing::new(heads);
    place.tombstone(stream);
    Ok(place.decided(head.last))
}

fn rejected<H: Heads>(
    heads: &H,
    stream: &StreamName,
    expected: Expected,
    state: State,
) -> Decision {
    let violation = violation(0, stream.clone(), expected, state);
    Decision::of(rejection(heads, vec![violation]))
}

pub(crate) fn rejection<H: Heads>(heads: &H, violations: Vec<Violation>) -> Outcome {
    Outcome::Rejected(Rejection {
        as_of: heads.tail(),
        violations,
    })
}

pub(crate) fn violation(
    target: u32,
    stream: StreamName,
    expected: Expected,
    state: State,
) -> Violation {
    Violation {
        target,
        stream,
        expected,
        actual: Actual::from(state),
    }
}

/// Assigns positions and revisions to the events of a command.
pub(crate) struct Placing<'a, H> {
    known: &'a H,
    /// The heads of the streams written by this command, as they will be.
    heads: BTreeMap<StreamName, Head>,
    tail: Position,
    events: Vec<Placed>,
}

impl<'a, H: Heads> Placing<'a, H> {
    pub(crate) fn new(known: &'a H) -> Self {
        Placing {
            known,
            heads: BTreeMap::new(),
            tail: known.tail(),
            events: Vec::new(),
        }
    }

    /// The position of the next event.
    pub(crate) fn next_position(&self) -> Position {
        self.tail.next()
    }

    /// The position of the last placed event, or the tail of the log if there is none.
    pub(crate) fn tail(&self) -> Position {
        self.tail
    }

    /// The last revision of a stream, including the events placed here.
    pub(crate) fn last(&mut self, stream: &StreamName) -> Result<Option<Revision>, H::Error> {
        match self.heads.get(stream) {
            Some(head) => Ok(head.last),
            None => Ok(self.known.head(stream)?.last),
        }
    }

    /// Places the event that ends a stream. Returns its revision.
    pub(crate) fn end(&mut self, stream: &StreamName, event: Event) -> Revision {
        self.tail = self.tail.next();
        let revision = Revision::TOMBSTONE;
        self.events.push(Placed {
            stream: stream.clone(),
            revision,
            position: self.tail,
            event,
        });
        revision
    }

    /// The events, in the order of their positions.
    pub(crate) fn into_events(self) -> Vec<Placed> {
        self.events
    }

    /// Places an event. Returns its revision.
    pub(crate) fn event(
        &mut self,
        stream: &StreamName,
        event: Event,
    ) -> Result<Revision, H::Error> {
        let head = match self.heads.get_mut(stream) {
            Some(head) => head,
            None => self
                .heads
                .entry(stream.clone())
                .or_insert(self.known.head(stream)?),
        };
        self.tail = self.tail.next();
        let placed = Placed {
            stream: stream.clone(),
            revision: Revision::after(head.last),
            position: self.tail,
            event,
        };
        placed.advance(head);
        let revision = placed.revision;
        self.events.push(placed);
        Ok(revision)
    }

    fn metadata(&mut self, stream: &StreamName, json: Bytes) -> Result<(), H::Error> {
        let metastream = stream.metastream();
        let event = own_event(
            &metastream,
            self.tail.next(),
            EventType::METADATA,
            Content::Json,
            json,
        );
        self.event(&metastream, event).map(|_| ())
    }

    /// Hides the events of a stream before a revision, unless they are hidden already.
    pub(crate) fn truncate(
        &mut self,
        stream: &StreamName,
        before: Revision,
    ) -> Result<(), H::Error> {
        let head = self.known.head(stream)?;
        if head.tombstoned || head.metadata.truncate_before >= Some(before) {
            return Ok(());
        }
        let json = self.known.newest_data(&stream.metastream())?;
        self.metadata(stream, metadata::with_truncate_before(&json, before))
    }

    /// Hides all events of a stream. `head` is its head.
    pub(crate) fn soft_delete(&mut self, stream: &StreamName, head: &Head) -> Result<(), H::Error> {
        // The events stay in the log until a scavenge, and new metadata can show them again. So the ACL
        // stays too.
        let json = if head.metadata.acl.is_some() {
            metadata::soft_delete_keeping_acl(&self.known.newest_data(&stream.metastream())?)
        } else {
            Bytes::from_static(Metadata::SOFT_DELETE)
        };
        self.metadata(stream, json)
    }

    /// Closes a stream permanently.
    pub(crate) fn tombstone(&mut self, stream: &StreamName) {
        let event = own_event(
            stream,
            self.tail.next(),
            EventType::TOMBSTONE,
            Content::Binary,
            Bytes::new(),
        );
        self.end(stream, event);
    }

    /// Recreates a soft-deleted stream after the append wrote to it or to its metadata. Only new
    /// events become visible (docs/reference/protocol.md#deleted-streams).
    pub(crate) fn undelete(&mut self, target: &Target, append: &Append) -> Result<(), H::Error> {
        let (stream, writes_metadata) = match target.stream.described() {
            Some(described) => (described, true),
            None => (target.stream.clone(), false),
        };
        // Most streams are not deleted. Return before anything else is looked up or copied.
        let head = self.known.head(&stream)?;
        if !head.metadata.hides_everything() {
            return Ok(());
        }
        let metastream = stream.metastream();

        // Start from the metadata that this append writes, or else from the stored metadata.
        let last_written = append
            .events
            .iter()
            .rfind(|(index, _)| append.targets[*index as usize].stream == metastream);
        let json = match last_written {
            Some((_, event)) => event.data().clone(),
            None if writes_metadata => return Ok(()),
            None => self.known.newest_data(&metastream)?,
        };

        // A metadata write recreates the stream, unless it deletes the stream again or the stream's
        // own target takes care of it.
        if writes_metadata {
            let also_written = append
                .targets
                .iter()
                .any(|other| other.role == Role::Write && other.stream == stream);
            if also_written || Metadata::parse(&json).hides_everything() {
                return Ok(());
            }
        }
        self.metadata(
            &stream,
            metadata::with_truncate_before(&json, Revision::after(head.last)),
        )
    }

    fn decided(self, last: Option<Revision>) -> Decision {
        let outcome = Outcome::Appended(Appended {
            position: self.tail,
            revisions: vec![last],
            repeated: false,
        });
        Decision {
            events: self.events,
            ..Decision::of(outcome)
        }
    }
}

/// Creates an event that the cluster itself writes. Its id is derived from its stream and position,
/// so all nodes create the same event.
pub(crate) fn own_event(
    stream: &StreamName,
    position: Position,
    event_type: &'static str,
    content: Content,
    data: Bytes,
) -> Event {
    let event_type = EventType::new(event_type).expect("our own types are valid");
    Event::new(
        own_id(stream.as_str(), position),
        event_type,
        content,
        Properties::Opaque,
        Bytes::new(),
        data,
    )
}

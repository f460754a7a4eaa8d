//! A store so simple that it is right by inspection: a vector of events, each
//! question answered by going through all of it.

pub(crate) mod tags;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use annals_core::access::{ADMINS, account_stream};
use annals_core::cluster_version::ClusterVersion;
use annals_core::decide::{Heads, Placed, decide};
use annals_core::erasure::{Redacted, Started};
use annals_core::import::NO_TIME;
use annals_core::lease::Acquire;
use annals_core::origin::{Origin, SaltSeed};
use annals_core::projection::{
    Change, Ending, Id, Mode, Name, Partition, Reason, Registry, Step, View,
};
use annals_core::query::Indexes;
use annals_core::scavenge::Facts;
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Head, Housekeeping,
    Import, Imported, Outcome, Position, Principal, Proof, Properties, Proposal, Registers,
    Revision, Role, State, StreamName, Target, Timestamp, metadata, snapshot,
};
use annals_store::{CatchUp, Direction, IndexName, Located, Mark, PageLimit, Record, Store};
use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

#[derive(Default, Clone)]
pub(crate) struct Reference {
    pub(crate) events: Vec<(Placed, Timestamp)>,
    pub(crate) last_node: u64,
    pub(crate) applied: u64,
    pub(crate) registers: Registers,
    /// Positions that are reclaimed. Their events are kept here: no answer may depend on them.
    pub(crate) reclaimed: BTreeSet<Position>,
    /// Those of them that a redaction names.
    pub(crate) redacted: BTreeSet<Position>,
    /// The tags under which the event at each position is indexed.
    tags: BTreeMap<Position, Vec<String>>,
    /// The bytes that the author, the salt and the tags add to the record at each position.
    field_bytes: BTreeMap<Position, usize>,
    /// The positions of the events after which their atomic write continues.
    inside_writes: BTreeSet<Position>,
    pub(crate) projections: Registry,
    /// By projection, generation and partition.
    pub(crate) views: BTreeMap<(Id, u32, Partition), View>,
    /// The creation time of the entry's events.
    now: Timestamp,
    /// True if the latest event left the clock of the log held.
    is_clock_held: bool,
}

impl Heads for Reference {
    type Error = Infallible;

    fn tags_of(&self, event: &Event) -> annals_core::tag::TagList {
        annals_store::tags_of(event)
    }

    fn tail(&self) -> Position {
        Position::new(self.events.len() as u64)
    }

    fn head(&self, stream: &StreamName) -> Result<Head, Infallible> {
        let mut head = Head::default();
        let covered_stream = stream.snapshot_of();
        let mut covered = Head::default();
        for (placed, _) in &self.events {
            if Some(&placed.stream) == covered_stream.as_ref() {
                placed.advance(&mut covered);
            }
            if placed.stream == *stream {
                placed.advance(&mut head);
                if covered_stream.is_some()
                    && let Some(through) = snapshot::through(placed.event.metadata())
                    && placed.revision != Revision::TOMBSTONE
                {
                    head.add_snapshot(through, &covered);
                }
            }
            if let Some((described, metadata)) = placed.describes()
                && described == *stream
            {
                head.set_metadata(metadata);
            }
            let event_type = placed.event.event_type().as_str();
            let started = Started::from_event(&placed.stream, event_type, placed.event.data());
            for (erased, length) in started.iter().flat_map(Started::stream_lengths) {
                if erased == *stream {
                    head.erased_before = length;
                    head.has_erasure = true;
                }
            }
            for position in redaction_in(placed).iter().flat_map(Redacted::positions) {
                let index = usize::try_from(position.get() - 1).expect("a small log");
                let (event, _) = &self.events[index];
                if event.stream == *stream {
                    head.redact(event.revision, placed.position);
                }
            }
        }
        Ok(head)
    }

    fn event_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<(EventId, Position)>, Infallible> {
        let found = self
            .events
            .iter()
            .find(|(placed, _)| placed.stream == *stream && placed.revision == revision);
        Ok(found.map(|(placed, _)| (placed.event.id(), placed.position)))
    }

    fn remembered(
        &self,
        stream: &StreamName,
        id: EventId,
    ) -> Result<Option<(Revision, Position)>, Infallible> {
        let found = self
            .events
            .iter()
            .rfind(|(placed, _)| placed.stream == *stream && placed.event.id() == id);
        Ok(found.map(|(placed, _)| (placed.revision, placed.position)))
    }

    fn newest_data(&self, stream: &StreamName) -> Result<Bytes, Infallible> {
        let newest = self
            .events
            .iter()
            .rfind(|(placed, _)| placed.stream == *stream);
        Ok(newest.map_or_else(Bytes::new, |(placed, _)| placed.event.data().clone()))
    }

    fn last_node(&self) -> u64 {
        self.last_node
    }

    fn time(&self) -> Timestamp {
        self.now
    }

    fn registers(&self) -> Registers {
        self.registers
    }

    fn indexes(&self) -> &dyn Indexes<Infallible> {
        self
    }

    fn projections(&self) -> Registry {
        self.projections.clone()
    }

    fn event(&self, at: Position) -> Result<Facts, Infallible> {
        let (placed, created) = &self.events[usize::try_from(at.get() - 1).expect("small")];
        let bytes = placed.event.metadata().len() + placed.event.data().len();
        Ok(Facts {
            stream: placed.stream.clone(),
            revision: placed.revision,
            created: *created,
            bytes: bytes as u64,
        })
    }
    fn id_and_type(&self, at: Position) -> Result<(EventId, String), Infallible> {
        let (placed, _) = &self.events[usize::try_from(at.get() - 1).expect("small")];
        Ok((placed.event.id(), placed.event.event_type().to_string()))
    }
}

impl Reference {
    pub(crate) fn apply(&mut self, batch: &Batch) -> Vec<Outcome> {
        self.applied += 1;
        let created = batch.stamped.max(self.newest_time());
        self.now = created;
        let mut outcomes = Vec::new();
        for proposal in &batch.proposals {
            let command = &proposal.command;
            let Ok(decision) = decide(self, proposal);
            if let Outcome::Node(id) = decision.outcome {
                self.last_node = id;
            }
            let mut is_held = annals_core::clock::may_stay_held(command, &decision.events)
                && (self.is_clock_held || self.newest_time() == Timestamp::default());
            let origin = Origin::of(proposal, || self.projections.clone());
            if let Some((_, inner)) = decision.events.split_last()
                && !matches!(command, Command::Import(_))
            {
                self.inside_writes
                    .extend(inner.iter().map(|placed| placed.position));
            }
            self.registers = self.registers.with(decision.registers);
            self.reclaimed.extend(decision.reclaimed);
            let effects = decision
                .projections
                .map(|effects| *effects)
                .unwrap_or_default();
            self.projections = effects.registry.unwrap_or_else(|| self.projections.clone());
            self.views
                .retain(|(id, generation, _), _| !effects.removed.contains(&(*id, *generation)));
            if let Some(folded) = effects.folded {
                for (partition, view) in folded.views {
                    let key = (folded.projection, folded.generation, partition);
                    match view {
                        Some(view) => drop(self.views.insert(key, view)),
                        None => drop(self.views.remove(&key)),
                    }
                }
            }
            let mut own_times = decision.created.into_iter();
            for placed in decision.events {
                self.registers.raised_version = placed
                    .raised_cluster_version()
                    .or(self.registers.raised_version);
                if placed.stream.as_str() == annals_core::access::policies::STREAM
                    && placed.revision != Revision::TOMBSTONE
                {
                    self.registers.policies = Some(placed.position);
                }
                if let Some(redacted) = redaction_in(&placed) {
                    self.registers.last_redaction = Some(placed.position);
                    for position in redacted.positions() {
                        self.reclaimed.insert(position);
                        self.redacted.insert(position);
                    }
                }
                let own = own_times.next().unwrap_or(if is_held {
                    Timestamp::default()
                } else {
                    created
                });
                is_held &= own < created || created == Timestamp::default();
                self.is_clock_held = is_held;
                let created = own.max(self.newest_time()).min(created);
                let tags = tags::tags_of(&placed);
                self.field_bytes
                    .insert(placed.position, field_bytes(&origin, &tags));
                self.tags.insert(placed.position, tags);
                self.events.push((placed, created));
            }
            outcomes.push(decision.outcome);
        }
        outcomes
    }

    pub(crate) fn mark(&self) -> Option<Mark> {
        (self.applied > 0).then(|| mark(self.applied))
    }

    pub(crate) fn newest_time(&self) -> Timestamp {
        self.events
            .last()
            .map_or(Timestamp::default(), |(_, created)| *created)
    }

    /// Every stream that was written or given metadata, in byte order.
    pub(crate) fn streams(&self) -> Vec<StreamName> {
        let mut names: Vec<StreamName> = self
            .events
            .iter()
            .flat_map(|(placed, _)| [Some(placed.stream.clone()), placed.stream.described()])
            .flatten()
            .collect();
        names.sort();
        names.dedup();
        names
    }

    pub(crate) fn index(&self, index: &IndexName) -> Vec<&(Placed, Timestamp)> {
        let belongs = |(placed, _): &&(Placed, Timestamp)| match index {
            IndexName::Category(category) => {
                let deleted = deleted_by(placed);
                let stream = deleted.as_ref().unwrap_or(&placed.stream);
                self.registers.category_rule().category_of(stream.as_str()) == Some(category)
            }
            IndexName::EventType(of) if of == "$deleted" => deleted_by(placed).is_some(),
            IndexName::EventType(of) => {
                placed.event.event_type().as_str() == of && of != EventType::LINK
            }
            IndexName::Correlation(id) => {
                let found = metadata::correlation_id(placed.event.metadata());
                // Projections derive ids of version 8. Their writes to metadata and results are not
                // indexed.
                let is_internal = placed.stream.is_metastream()
                    || placed.stream.as_str().starts_with("$projections-");
                let is_derived = placed.event.id().uuid().get_version_num() == 8;
                let is_bookkeeping = is_internal && is_derived;
                !is_bookkeeping && found.as_ref() == Some(id)
            }
            IndexName::Streams => placed.revision == Revision::FIRST && !placed.stream.is_system(),
        };
        self.events.iter().filter(belongs).collect()
    }

    /// The visible events of a stream, in order.
    pub(crate) fn visible(&self, stream: &StreamName, now: Timestamp) -> Vec<&(Placed, Timestamp)> {
        let Ok(head) = self.head(stream);
        match head.state() {
            State::Live(_) => {}
            State::Empty | State::SoftDeleted(_) | State::Tombstoned => return Vec::new(),
        }
        let now = now.max(self.newest_time());
        let not_before = head
            .metadata
            .max_age_seconds
            .map(|seconds| now.minus_seconds(seconds));
        self.events
            .iter()
            .filter(|(placed, created)| {
                placed.stream == *stream
                    && placed.revision >= head.first_visible()
                    && not_before.is_none_or(|not_before| *created >= not_before)
            })
            .collect()
    }
}

/// The stream whose deletion the indexes report for this event.
fn deleted_by(event: &Placed) -> Option<StreamName> {
    let deleted = match event.describes() {
        _ if event.revision == Revision::TOMBSTONE => event.stream.clone(),
        Some((described, metadata)) if metadata.hides_everything() => described,
        Some(_) | None => return None,
    };
    (!deleted.is_system()).then_some(deleted)
}

fn redaction_in(placed: &Placed) -> Option<Redacted> {
    Redacted::in_event(
        placed.stream.as_str(),
        placed.position,
        placed.event.id(),
        placed.event.event_type().as_str(),
        placed.event.data(),
    )
}

/// The mark of the entry with this index.
pub(crate) fn mark(index: u64) -> Mark {
    Mark {
        index,
        opaque: Bytes::from(format!("opaque {index}")),
    }
}

/// Returns the size of a record's optional fields: flags, a length before each value, and a total length.
fn field_bytes(origin: &Origin<'_>, tags: &[String]) -> usize {
    let author = origin.created_by.as_ref().map_or(0, |name| 2 + name.len());
    let salt = origin.seed.map_or(0, |_| 2 + 16);
    let tags = if tags.is_empty() {
        0
    } else {
        2 + tags.join("\0").len()
    };
    match author + salt + tags {
        0 => 0,
        values => 1 + values + 2,
    }
}

/// The first of some events that a page holds.
pub(crate) fn page<'a>(
    reference: &Reference,
    events: impl Iterator<Item = &'a (Placed, Timestamp)>,
    limit: PageLimit,
) -> Vec<&'a (Placed, Timestamp)> {
    let mut bytes = 0;
    events
        .enumerate()
        .take_while(|(index, (placed, _))| {
            bytes += 62 + placed.stream.as_str().len() + placed.event.size();
            bytes += reference.field_bytes[&placed.position];
            *index == 0 || (*index < limit.records && bytes <= limit.bytes)
        })
        .map(|(_, event)| event)
        .collect()
}

/// Asserts that records are exactly these events.
pub(crate) fn assert_same<'a>(
    records: impl IntoIterator<Item = &'a Record>,
    events: impl IntoIterator<Item = &'a (Placed, Timestamp)>,
) {
    let told = |record: &Record| {
        let event = Event::new(
            record.id(),
            EventType::new(record.event_type().to_owned()).expect("a type"),
            record.content(),
            record.properties(),
            record.metadata(),
            record.data(),
        );
        let placed = Placed {
            stream: record.stream_name(),
            revision: record.revision(),
            position: record.position(),
            event,
        };
        (placed, record.created())
    };
    let told: Vec<_> = records.into_iter().map(told).collect();
    let expected: Vec<_> = events.into_iter().cloned().collect();
    assert_eq!(told, expected);
}

/// Runs every query on a store and compares each result.
pub(crate) fn assert_store_is(store: &Store, reference: &Reference) {
    assert_eq!(store.tail(), reference.tail());
    assert_eq!(*store.watch_tail().borrow(), reference.tail());
    assert_eq!(store.mark(), reference.mark());
    assert_eq!(store.newest_time(), reference.newest_time());
    assert_eq!(store.registers(), reference.registers);
    assert_eq!(*store.watch_registers().borrow(), reference.registers);
    let tail = reference.events.len() as u64;
    let limits = [
        (0, 0),
        (1, usize::MAX),
        (3, usize::MAX),
        (usize::MAX, 300),
        (usize::MAX, usize::MAX),
    ]
    .map(|(records, bytes)| PageLimit { records, bytes });
    for limit in limits {
        for from in [0, 1, tail / 2, tail, tail + 3] {
            let read = |direction| {
                store
                    .read_all(Position::new(from), direction, limit)
                    .expect("readable")
            };
            let forward = reference
                .events
                .iter()
                .filter(|(placed, _)| placed.position.get() >= from);
            assert_same(&read(Direction::Forward), page(reference, forward, limit));
            let backward = reference
                .events
                .iter()
                .rev()
                .filter(|(placed, _)| placed.position.get() <= from);
            assert_same(&read(Direction::Backward), page(reference, backward, limit));
        }
    }
    for at in 0..=tail + 1 {
        let expected = at
            .checked_sub(1)
            .and_then(|index| reference.events.get(usize::try_from(index).expect("small")));
        assert_same(
            &store.record(Position::new(at)).expect("readable"),
            expected,
        );
    }
    assert_eq!(
        store.chain(Position::new(tail + 1)).expect("readable"),
        None
    );
    for stream in reference.streams() {
        assert_stream_is(store, reference, &stream, &limits);
    }
    let never = StreamName::new("never-touched").expect("a name");
    assert_eq!(store.head(&never).expect("readable"), Head::default());
    assert_indexes_are(store, reference, &limits);
    tags::assert_tags_are(store, reference);
    assert_lists_are(store, reference);
    assert_past_is(store, reference);
    assert_views_are(store, reference);
}

/// Reads each view and for pages of them.
fn assert_views_are(store: &Store, reference: &Reference) {
    assert_eq!(store.projections(), reference.projections);
    assert_eq!(*store.watch_projections().borrow(), reference.projections);
    let mut count = 0;
    for projection in reference.projections.iter() {
        let id = projection.id;
        let live = projection.live;
        let own = reference
            .views
            .iter()
            .filter(|((of, generation, _), _)| (*of, *generation) == (id, live.number));
        let own: Vec<(Partition, View)> = own
            .map(|((.., name), view)| (name.clone(), view.clone()))
            .collect();
        count += own.len();
        for name in ["", "x", "x-1", "y"] {
            let name = Partition::new(name).expect("short");
            let found = store
                .projection_view(id, live.number, &name)
                .expect("readable");
            assert_eq!(found.as_of, live.checkpoint.position);
            assert_eq!(
                found.view.as_ref(),
                own.iter()
                    .find(|(own, _)| *own == name)
                    .map(|(_, view)| view)
            );
        }
        for (prefix, after, records) in [
            ("", None, 100),
            ("x", None, 1),
            ("x", Some("x"), 9),
            ("", Some("x-1"), 9),
        ] {
            let after = after.map(|name| Partition::new(name).expect("short"));
            let limit = PageLimit {
                records,
                bytes: usize::MAX,
            };
            let page = store
                .projection_views(id, live.number, prefix, after.as_ref(), limit)
                .expect("readable");
            let expected = own.iter().filter(|(name, _)| {
                name.as_str().starts_with(prefix) && Some(name) > after.as_ref()
            });
            assert_eq!(
                page.views,
                expected.take(records).cloned().collect::<Vec<_>>(),
                "{prefix} {after:?}"
            );
        }
        assert!(
            store
                .projection_view(id, live.number + 1, &Partition::root())
                .is_err()
        );
    }
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    assert_eq!(
        store.stored_views(&[], all).expect("readable").views.len(),
        count,
        "no view of what is gone"
    );
}

/// Reads the log as it was at every time and every few positions.
fn assert_past_is(store: &Store, reference: &Reference) {
    let created = |(_, created): &(Placed, Timestamp)| created.ticks();
    let newest = reference.events.last().map_or(0, created);
    for ticks in reference
        .events
        .iter()
        .map(created)
        .flat_map(|at| [at.saturating_sub(1), at, at + 1])
        .chain([0])
    {
        let located = store
            .locate(Timestamp::from_ticks(ticks))
            .expect("readable");
        let before = reference
            .events
            .iter()
            .filter(|event| created(event) <= ticks)
            .count();
        assert_eq!(
            located,
            Located {
                position: Position::new(before as u64),
                is_final: ticks < newest
            },
            "{ticks}"
        );
        assert!(
            store.is_boundary(located.position).expect("readable"),
            "{ticks}"
        );
    }
    for (placed, _) in &reference.events {
        let at = placed.position;
        let is_inside = reference.inside_writes.contains(&at);
        assert_eq!(store.is_boundary(at).expect("readable"), !is_inside, "{at}");
    }
    let streams = reference.streams();
    let indexes = [
        "$ce-a",
        "$et-One",
        "$et-$>",
        "$bc-x",
        "$streams",
        "$ce-never",
    ];
    let indexes = indexes
        .map(|name| IndexName::parse(&StreamName::new(name).expect("a name")).expect("an index"));
    let indexed = indexes.each_ref().map(|index| reference.index(index));
    let until = |events: &[&(Placed, Timestamp)], at| {
        events
            .iter()
            .filter(|(placed, _)| placed.position <= at)
            .count()
    };
    for at in (0..reference.events.len() as u64 + 2)
        .step_by(1 + reference.events.len() / 40)
        .map(Position::new)
    {
        for stream in &streams {
            let is_counted = |placed: &Placed| {
                placed.stream == *stream && placed.revision != Revision::TOMBSTONE
            };
            let events: Vec<_> = reference
                .events
                .iter()
                .filter(|(placed, _)| is_counted(placed))
                .collect();
            assert_eq!(
                store.stream_len_at(stream, at).expect("readable"),
                until(&events, at) as u64,
                "{stream} {at}"
            );
        }
        for (index, events) in indexes.iter().zip(&indexed) {
            assert_eq!(
                store.index_len_at(index, at).expect("readable"),
                until(events, at) as u64,
                "{index:?} {at}"
            );
        }
    }
}

fn assert_stream_is(
    store: &Store,
    reference: &Reference,
    stream: &StreamName,
    limits: &[PageLimit],
) {
    let Ok(head) = reference.head(stream);
    assert_eq!(store.head(stream).expect("readable"), head, "{stream}");
    for now in [
        Timestamp::default(),
        Timestamp::from_ticks(reference.newest_time().ticks() + 15_000_000),
    ] {
        let view = store.view(stream, now).expect("readable");
        assert_eq!(view.state, head.state());
        assert_eq!(view.head, head);
        let visible = reference.visible(stream, now);
        for limit in limits {
            for from in [0, 1, 3, i64::MAX as u64].map(Revision::saturating) {
                let forward: Vec<_> = visible
                    .iter()
                    .copied()
                    .filter(|(placed, _)| placed.revision >= from)
                    .collect();
                let backward: Vec<_> = visible
                    .iter()
                    .rev()
                    .copied()
                    .filter(|(placed, _)| placed.revision <= from)
                    .collect();
                for (direction, events) in [
                    (Direction::Forward, forward),
                    (Direction::Backward, backward),
                ] {
                    let read = store
                        .read_stream(&view, from, direction, *limit)
                        .expect("readable");
                    let expected = page(reference, events.iter().copied(), *limit);
                    let next = events
                        .get(expected.len())
                        .map(|(placed, _)| placed.revision);
                    assert_same(&read.records, expected);
                    let at_hand = store
                        .try_read_stream(&view, from, direction, *limit)
                        .expect("readable");
                    assert!(
                        at_hand.is_none_or(|at_hand| at_hand == read),
                        "what is at hand is the same, or nothing"
                    );
                    assert_eq!(
                        read.next, next,
                        "{stream} {direction:?} from {from} {limit:?}"
                    );
                }
            }
        }
    }
    for revision in (0..8)
        .map(Revision::saturating)
        .chain([Revision::TOMBSTONE])
    {
        let found = store.record_at(stream, revision).expect("readable");
        let Ok(expected) = reference.event_at(stream, revision);
        assert_eq!(
            found.map(|record| (record.id(), record.position())),
            expected
        );
    }
}

fn assert_indexes_are(store: &Store, reference: &Reference, limits: &[PageLimit]) {
    let names = [
        "$ce-a",
        "$ce-b",
        "$ce-$$a",
        "$et-One",
        "$et-Two",
        "$et-$>",
        "$et-$metadata",
        "$et-$deleted",
        "$bc-x",
        "$bc-7",
        "$streams",
    ];
    for name in names {
        let index = IndexName::parse(&StreamName::new(name).expect("a name")).expect("an index");
        let events = reference.index(&index);
        assert_eq!(
            store.index_len(&index).expect("readable"),
            events.len() as u64,
            "{name}"
        );
        for limit in limits {
            for from in [0, 1, events.len() / 2, events.len(), events.len() + 1] {
                for direction in [Direction::Forward, Direction::Backward] {
                    let links = store
                        .read_index(&index, from as u64, direction, *limit)
                        .expect("readable");
                    let numbers: Vec<usize> = match direction {
                        Direction::Forward => (from..events.len()).collect(),
                        Direction::Backward => (0..events.len().min(from + 1)).rev().collect(),
                    };
                    let expected = page(
                        reference,
                        numbers.iter().map(|number| events[*number]),
                        *limit,
                    );
                    let revisions: Vec<u64> = links.iter().map(|link| link.revision).collect();
                    let told: Vec<u64> = numbers
                        .iter()
                        .take(expected.len())
                        .map(|number| *number as u64)
                        .collect();
                    assert_eq!(revisions, told, "{name}");
                    assert_same(links.iter().map(|link| &link.record), expected);
                }
            }
        }
    }
}

fn assert_lists_are(store: &Store, reference: &Reference) {
    for (prefix, after, limit, system) in [
        ("", "", usize::MAX, true),
        ("", "", usize::MAX, false),
        ("", "a-1", 2, false),
        ("a", "", usize::MAX, true),
        ("a-", "a-1", usize::MAX, false),
        ("$", "", usize::MAX, false),
        ("$$", "", usize::MAX, true),
        ("b", "a-1", usize::MAX, true),
        ("a", "b", usize::MAX, true),
    ] {
        let expected: Vec<_> = reference
            .streams()
            .into_iter()
            .filter(|name| {
                name.as_str().starts_with(prefix)
                    && name.as_str() > after
                    && (system || !name.is_system())
            })
            .take(limit)
            .map(|name| {
                let Ok(head) = reference.head(&name);
                (name, head)
            })
            .collect();
        let listed = store
            .list_streams(prefix, after, limit, system)
            .expect("readable");
        assert_eq!(listed, expected, "{prefix} {after} {limit} {system}");
    }
}

pub(crate) fn any_stream() -> impl Strategy<Value = StreamName> {
    prop_oneof![
        4 => Just("a-1"),
        2 => Just("a-2"),
        2 => Just("b-1"),
        1 => Just("plain"),
        1 => Just("$system"),
        2 => Just("$$a-1"),
        1 => Just("$$b-1"),
        1 => Just("$snapshot-state@a-1"),
    ]
    .prop_map(|name| StreamName::new(name).expect("a name"))
}

fn any_event() -> impl Strategy<Value = Event> {
    let data = prop_oneof![
        Just(&b"{}"[..]),
        Just(&br#"{"$maxCount":2}"#[..]),
        Just(&br#"{"$maxAge":2,"x":1}"#[..]),
        Just(&br#"{"$tb":2}"#[..]),
        Just(&br#"{"$tb":9223372036854775807}"#[..]),
        Just(&br#"{"$acl":{"$w":"bob"}}"#[..]),
        Just(&[0u8; 100][..]),
    ];
    let metadata = prop_oneof![
        2 => Just(&b""[..]),
        2 => Just(&br#"{"$correlationId":"x"}"#[..]),
        1 => Just(&br#"{"$correlationId":7}"#[..]),
        1 => Just(&br#"{"$through":0}"#[..]),
        1 => Just(&br#"{"$through":2}"#[..]),
        1 => Just(&br#"{"$tags":["a"]}"#[..]),
        1 => Just(&br#"{"$tags":["b","ab"]}"#[..]),
        1 => Just(&br#"{"$tags":["a","b"],"$correlationId":"x"}"#[..]),
    ];
    let event_type = prop_oneof![4 => Just("One"), 2 => Just("Two"), 1 => Just(EventType::LINK)];
    (1..30u128, event_type, any::<bool>(), metadata, data).prop_map(
        |(id, event_type, json, metadata, data)| {
            Event::new(
                EventId::new(Uuid::from_u128(id)).expect("not nil"),
                EventType::new(event_type).expect("a type"),
                if json { Content::Json } else { Content::Binary },
                Properties::Opaque,
                Bytes::from_static(metadata),
                Bytes::from_static(data),
            )
        },
    )
}

fn any_expected() -> impl Strategy<Value = Expected> {
    prop_oneof![
        6 => Just(Expected::Any),
        2 => Just(Expected::NoStream),
        1 => Just(Expected::Exists),
        1 => Just(Expected::SoftDeleted),
        2 => (0..4u64).prop_map(|revision| Expected::Exactly(Revision::saturating(revision))),
    ]
}

fn any_append() -> impl Strategy<Value = Command> {
    let targets = proptest::collection::vec(
        (any_stream(), any_expected(), proptest::bool::weighted(0.85)),
        1..3,
    );
    let events = proptest::collection::vec((any::<proptest::sample::Index>(), any_event()), 0..5);
    let check = proptest::option::weighted(0.1, tags::any_index_check());
    let condition = proptest::option::weighted(0.2, tags::any_condition());
    (targets, events, check, condition).prop_map(|(targets, events, check, condition)| {
        let mut once: Vec<Target> = Vec::new();
        for (stream, expected, write) in targets {
            if once.iter().all(|target| target.stream != stream) {
                let role = if write { Role::Write } else { Role::Check };
                once.push(Target {
                    stream,
                    expected,
                    role,
                });
            }
        }
        let writes: Vec<usize> = (0..once.len())
            .filter(|index| once[*index].role == Role::Write)
            .collect();
        let events = events
            .into_iter()
            .filter(|_| !writes.is_empty())
            .map(|(index, event)| (u32::try_from(*index.get(&writes)).expect("few"), event))
            .collect();
        once.extend(check);
        Command::Append(Append {
            condition,
            targets: once,
            events,
        })
    })
}

fn any_import() -> impl Strategy<Value = Command> {
    let revision = prop_oneof![
        12 => Just(None),
        3 => (0..4u64).prop_map(Revision::new),
        1 => Just(Some(Revision::TOMBSTONE)),
    ];
    let created = prop_oneof![
        5 => (0..60_000_000u64).prop_map(Timestamp::from_ticks),
        1 => Just(NO_TIME),
    ];
    let imported = (any_stream(), revision, created, any_event())
        .prop_map(|(stream, revision, created, event)| Imported {
            stream,
            revision,
            created,
            event,
        })
        .prop_filter("a metastream has no tombstone", |imported| {
            imported.revision != Some(Revision::TOMBSTONE) || !imported.stream.is_metastream()
        });
    let events = proptest::collection::vec(imported, 1..5);
    (events, proptest::bool::weighted(0.2)).prop_map(|(events, keeps_times)| {
        Command::Import(Import {
            events,
            keeps_times,
        })
    })
}

/// The version after the latest real one. It has no rules of its own.
pub(crate) const NEWEST_CLUSTER_VERSION: ClusterVersion =
    ClusterVersion::new(ClusterVersion::NEWEST.get() + 1).expect("it is above the oldest");

fn any_change() -> impl Strategy<Value = Change> {
    let name = || {
        prop_oneof![4 => Just("p"), 1 => Just("q")]
            .prop_map(|name| Name::new(name).expect("a name"))
    };
    prop_oneof![
        4 => name().prop_map(|name| Change::Create {
            name,
            mode: Mode::Continuous,
            emits: true,
            definition: Bytes::from_static(b"{}"),
        }),
        1 => name().prop_map(|name| Change::Update { name, definition: Bytes::from_static(b"{}"), emits: None }),
        2 => name().prop_map(|name| Change::Enable { name }),
        1 => name().prop_map(|name| Change::Disable { name, abort: false }),
        1 => name().prop_map(|name| Change::Reset { name }),
        1 => name().prop_map(|name| Change::Delete { name }),
        1 => (1..3u32, 0..4u64).prop_map(|(id, after)| Change::End {
            projection: Id::new(id),
            version: 0,
            generation: 1,
            after: Position::new(after),
            ending: Ending::Faulted(Reason::new("a reason")),
        }),
    ]
}

/// Most do not begin where their projection stands, but enough do.
fn any_step() -> impl Strategy<Value = Step> {
    let partition = || {
        let name = prop_oneof![1 => Just(""), 2 => Just("x"), 1 => Just("x-1"), 1 => Just("y")];
        name.prop_map(|name| Partition::new(name).expect("short"))
    };
    let view = (any::<bool>(), any::<bool>()).prop_map(|(large, differs)| View {
        state: Bytes::from(vec![b'7'; if large { 900 } else { 1 }]),
        result: differs.then(|| Bytes::from_static(b"null")),
    });
    let views =
        proptest::collection::vec((partition(), proptest::option::weighted(0.8, view)), 0..4);
    let emitted = proptest::collection::vec((any_stream(), any_event()), 0..2);
    let id = prop_oneof![4 => Just(1u32), 1 => Just(2)];
    let generation = prop_oneof![3 => Just(1u32), 1 => Just(2)];
    let after = prop_oneof![2 => Just(0u64), 1 => Just(2), 1 => Just(4)];
    (id, generation, after, views, emitted).prop_map(|(id, generation, after, views, emitted)| {
        let step = Step::new(
            Id::new(id),
            generation,
            Position::new(after),
            Position::new(after + 2),
        );
        Step {
            views,
            emitted,
            version: generation - 1,
            ..step
        }
    })
}

fn boot(node: u64) -> Uuid {
    Uuid::from_u128(u128::from(node))
}

pub(crate) fn any_command() -> impl Strategy<Value = Command> {
    let plain = || any_stream().prop_filter("not a metastream", |stream| !stream.is_metastream());
    prop_oneof![
        20 => any_append(),
        5 => any_import(),
        2 => (plain(), any_expected()).prop_map(|(stream, expected)| Command::Delete { stream, expected }),
        1 => (plain(), any_expected()).prop_map(|(stream, expected)| Command::Tombstone { stream, expected }),
        1 => (0..5u64).prop_map(|above| Command::Housekeeping(Housekeeping::AllocateNode { above })),
        2 => (1..4u64, 1..4u32).prop_map(|(node, seconds)| {
            Command::Housekeeping(Housekeeping::AcquireLease(Acquire { node, boot: boot(node), seconds }))
        }),
        1 => (1..4u64).prop_map(|node| Command::Housekeeping(Housekeeping::ReleaseLease { node, boot: boot(node) })),
        1 => (ClusterVersion::OLDEST.get()..=NEWEST_CLUSTER_VERSION.get()).prop_map(|to| {
            let to = ClusterVersion::new(to).expect("a supported version");
            Command::Housekeeping(Housekeeping::RaiseClusterVersion { to })
        }),
        5 => any_change().prop_map(|change| Command::Housekeeping(Housekeeping::ChangeProjection(change))),
        8 => any_step().prop_map(|step| Command::Project(Box::new(step))),
    ]
}

/// The login name of an account in `$admins`.
pub(crate) const ADMINISTRATOR: &str = "admin";

/// The login name of an account without groups.
pub(crate) const ORDINARY: &str = "eve";

/// Returns the principal of an account that [`create_accounts`] creates.
fn account(name: &str, groups: Vec<String>) -> Arc<Principal> {
    Arc::new(Principal {
        name: name.to_owned(),
        groups,
        proof: Proof::Account(Revision::FIRST),
    })
}

pub(crate) fn administrator() -> Arc<Principal> {
    account(ADMINISTRATOR, vec![ADMINS.to_owned()])
}

/// Returns the proposals that write the first event of each account. `apply` does not read its content.
pub(crate) fn create_accounts() -> Vec<Proposal> {
    let create = |name: &str| {
        let stream = account_stream(name).expect("a login name");
        Proposal::of_node(filler(stream.as_str(), 1, 1).proposals.remove(0).command)
    };
    vec![create(ADMINISTRATOR), create(ORDINARY)]
}

/// Any command of any principal. Those of accounts are denied until [`create_accounts`] is applied.
pub(crate) fn any_proposal() -> impl Strategy<Value = Proposal> {
    let principal = prop_oneof![
        2 => Just(Principal::open()),
        1 => Just(Principal::node()),
        1 => Just(Principal::vouched("ann")),
        3 => Just(administrator()),
        3 => Just(account(ORDINARY, Vec::new())),
    ];
    let seed = proptest::option::weighted(0.2, any::<[u8; 16]>().prop_map(SaltSeed));
    (principal, seed, any_command()).prop_map(|(principal, seed, command)| Proposal {
        principal,
        seed,
        audit: None,
        command,
    })
}

pub(crate) fn any_batch() -> impl Strategy<Value = Batch> {
    (
        0..60_000_000u64,
        proptest::collection::vec(any_proposal(), 0..6),
    )
        .prop_map(|(ticks, proposals)| Batch {
            stamped: Timestamp::from_ticks(ticks),
            proposals,
        })
}

/// Returns a command as a node without accounts proposes it.
pub(crate) fn proposal(command: Command) -> Proposal {
    Proposal {
        principal: Principal::open(),
        seed: None,
        audit: None,
        command,
    }
}

/// As [`proposal`], for the commands of one entry.
pub(crate) fn proposals(commands: Vec<Command>) -> Vec<Proposal> {
    commands.into_iter().map(proposal).collect()
}

/// Returns the command with which a new cluster starts its log.
pub(crate) fn raise_to_newest() -> Command {
    let to = ClusterVersion::NEWEST;
    Housekeeping::RaiseClusterVersion { to }.into()
}

/// Returns the first entry of a new cluster with accounts. It leaves the clock of the log held.
pub(crate) fn first_entry() -> Batch {
    let mut proposals = vec![Proposal::of_node(raise_to_newest())];
    proposals.extend(create_accounts());
    Batch {
        stamped: Timestamp::default(),
        proposals,
    }
}

/// Returns the whole log in which these entries follow [`first_entry`].
pub(crate) fn started(batches: Vec<Batch>) -> Vec<Batch> {
    std::iter::once(first_entry()).chain(batches).collect()
}

/// A batch that appends this many small events to one stream.
pub(crate) fn filler(stream: &str, first_id: u128, events: u64) -> Batch {
    let event = |offset: u64| {
        Event::new(
            EventId::new(Uuid::from_u128(first_id + u128::from(offset))).expect("not nil"),
            EventType::new("Filler").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from(format!("{offset}")),
        )
    };
    let stream = StreamName::new(stream.to_owned()).expect("a name");
    Batch {
        stamped: Timestamp::from_ticks(1_000),
        proposals: proposals(vec![Command::Append(Append::single(
            stream,
            Expected::Any,
            (0..events).map(event).collect(),
        ))]),
    }
}

/// Returns an entry that appends one event with this many bytes of data.
pub(crate) fn one_event(stream: &str, id: u128, bytes: usize) -> Batch {
    let event = Event::new(
        EventId::new(Uuid::from_u128(id)).expect("not nil"),
        EventType::new("Filler").expect("a type"),
        Content::Binary,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from(vec![b'x'; bytes]),
    );
    let stream = StreamName::new(stream.to_owned()).expect("a name");
    let append = Append::single(stream, Expected::Any, vec![event]);
    Batch {
        stamped: Timestamp::from_ticks(1_000),
        proposals: proposals(vec![Command::Append(append)]),
    }
}

/// Options that make disk, cache and ring all take part.
pub(crate) fn small() -> annals_store::Options {
    annals_store::Options {
        memtable_bytes: 64 * 1024,
        block_cache_bytes: 1024 * 1024,
        ring_bytes: 500,
        compression: annals_store::Compression::Lz4,
        newest_cluster_version: NEWEST_CLUSTER_VERSION,
    }
}

/// Entries that are the same in every process: appends to some fifty streams
/// with metadata, correlation ids, deletions and repetitions among them. The first
/// entry records the cluster version, as in a new cluster.
pub(crate) fn workload(entries: u64) -> Vec<Batch> {
    let mut seed = 0x2545_F491_4F6C_DD1D_u64;
    let mut random = move |below: u64| {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed % below
    };
    (0..entries)
        .map(|entry| workload_batch(entry, &mut random))
        .collect()
}

fn workload_batch(entry: u64, random: &mut impl FnMut(u64) -> u64) -> Batch {
    let mut commands = Vec::new();
    if entry == 0 {
        commands.push(raise_to_newest());
    }
    for _ in 0..=random(4) {
        let stream = StreamName::new(format!("{}-{}", ["a", "b"][random(2) as usize], random(25)))
            .expect("a name");
        let of = if random(20) == 0 {
            stream.metastream()
        } else {
            stream.clone()
        };
        let events = (0..=random(6)).map(|_| {
            let data = match random(4) {
                0 => format!(r#"{{"$maxCount":{}}}"#, random(9)),
                _ => "x".repeat(random(900) as usize),
            };
            let metadata = if random(3) == 0 {
                r#"{"$correlationId":"x"}"#
            } else {
                ""
            };
            Event::new(
                // Few enough that some are appended again.
                EventId::new(Uuid::from_u128(u128::from(random(20_000)) + 1)).expect("not nil"),
                EventType::new(["One", "Two"][random(2) as usize]).expect("a type"),
                Content::Json,
                Properties::Opaque,
                Bytes::from_static(metadata.as_bytes()),
                Bytes::from(data),
            )
        });
        let events = events.collect();
        commands.push(match random(30) {
            0 => Command::Delete {
                stream,
                expected: Expected::Any,
            },
            1 => Command::Housekeeping(Housekeeping::AllocateNode { above: 0 }),
            _ => Command::Append(Append::single(of, Expected::Any, events)),
        });
    }
    Batch {
        stamped: Timestamp::from_ticks(entry * 3_000_000),
        proposals: proposals(commands),
    }
}

/// The same with a projection that takes a step in each entry, and restarts now and then.
pub(crate) fn projecting_workload(entries: u64) -> Vec<Batch> {
    let mut batches = workload(entries);
    let name = Name::new("p").expect("a name");
    let change = |change| proposal(Housekeeping::ChangeProjection(change).into());
    let mut after = 0;
    let mut generation = 1;
    for (entry, batch) in (0..).zip(&mut batches) {
        if entry == 0 {
            let definition = Bytes::from_static(b"{}");
            let mode = Mode::Continuous;
            let name = name.clone();
            batch.proposals.push(change(Change::Create {
                name,
                mode,
                emits: true,
                definition,
            }));
            continue;
        }
        if entry % 150 == 0 {
            batch
                .proposals
                .push(change(Change::Reset { name: name.clone() }));
            (after, generation) = (0, generation + 1);
        }
        let mut step = Step::new(
            Id::new(1),
            generation,
            Position::new(after),
            Position::new(entry),
        );
        step.version = generation - 1;
        let partition = |number: u64| Partition::new(format!("x-{}", number % 40)).expect("short");
        let state = Bytes::from(vec![b'7'; 10 + entry as usize % 700]);
        step.views.push((
            partition(entry),
            Some(View {
                state,
                result: None,
            }),
        ));
        step.views.push((partition(entry * 7 + 1), None));
        let event = Event::new(
            EventId::new(Uuid::from_u128(u128::from(entry) + 1_000_000)).expect("not nil"),
            EventType::new("Emitted").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from(entry.to_string()),
        );
        step.emitted
            .push((StreamName::new("emitted-1").expect("a name"), event));
        batch
            .proposals
            .push(proposal(Command::Project(Box::new(step))));
        after = entry;
    }
    batches
}

/// Has a node that catches up take over the views of another one, if there may be any.
pub(crate) fn pull_views(catch_up: &mut CatchUp, from: &Store, residue: &[u8]) {
    let mut after = Bytes::new();
    while catch_up.lacks_views(residue).expect("readable") {
        let page = from
            .stored_views(
                &after,
                PageLimit {
                    records: 3,
                    bytes: usize::MAX,
                },
            )
            .expect("readable");
        after = page.views.last().map_or(after, |(key, _)| key.clone());
        catch_up.take_views(page).expect("views");
    }
}

/// Applies entries from the one after the store's mark on.
pub(crate) fn apply_rest(store: &Store, entries: &[Batch]) {
    for (index, batch) in (1..).zip(entries) {
        store
            .apply(mark(index), Some(batch.clone()))
            .expect("applied");
    }
}

/// Asserts that two stores hold the same log and have the same totals.
pub(crate) fn assert_equal(a: &Store, b: &Store) {
    assert_eq!(a.mark(), b.mark());
    assert_eq!(a.tail(), b.tail());
    assert_eq!(a.newest_time(), b.newest_time());
    assert_eq!(
        a.chain(a.tail()).expect("readable"),
        b.chain(b.tail()).expect("readable")
    );
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    assert_eq!(a.projections(), b.projections());
    let views = |store: &Store| store.stored_views(&[], all).expect("readable").views;
    assert!(views(a) == views(b), "the views differ");
    let records = |store: &Store| {
        store
            .read_all(Position::START, Direction::Forward, all)
            .expect("readable")
    };
    assert!(records(a) == records(b), "the records differ");
    let streams = |store: &Store| {
        store
            .list_streams("", "", usize::MAX, true)
            .expect("readable")
    };
    assert_eq!(streams(a), streams(b));
    for (stream, _) in streams(a) {
        let read = |store: &Store| {
            let view = store.view(&stream, Timestamp::default()).expect("readable");
            store
                .read_stream(&view, Revision::FIRST, Direction::Forward, all)
                .expect("readable")
        };
        assert_eq!(read(a), read(b), "{stream}");
    }
    for name in [
        "$ce-a",
        "$ce-b",
        "$et-One",
        "$et-Two",
        "$et-$metadata",
        "$bc-x",
        "$bc-7",
        "$streams",
    ] {
        let index = IndexName::parse(&StreamName::new(name).expect("a name")).expect("an index");
        let read = |store: &Store| {
            store
                .read_index(&index, 0, Direction::Forward, all)
                .expect("readable")
        };
        assert!(read(a) == read(b), "{name} differs");
    }
}

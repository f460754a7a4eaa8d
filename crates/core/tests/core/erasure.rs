//! The rules of erasures and legal holds, on a log in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use annals_core::decide::{Heads, Placed, decide};
use annals_core::erasure::{
    self, Answer, Change, EVENTS_MAX, HOLDS_MAX, Hold, Holds, InvalidHold, Protection, Redacted,
    Rejection, Request, SNAPSHOT_PAUSE_SECONDS, Scope, Started, Subject,
};
use annals_core::projection::{self, Id, Mode, Name, Registry, Step};
use annals_core::reserve::ReserveUse;
use annals_core::scavenge::Facts;
use annals_core::system_streams::names;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Head, Housekeeping, Import,
    Imported, Outcome, Position, Properties, Proposal, Reclaim, Registers, Revision, State,
    StreamName, Timestamp,
};
use bytes::Bytes;
use uuid::Uuid;

#[derive(Default)]
struct Log {
    events: Vec<(Placed, Timestamp)>,
    heads: BTreeMap<StreamName, Head>,
    registers: Registers,
    projections: Registry,
    /// The positions of the events that were redacted or scavenged.
    stubs: BTreeSet<u64>,
    now: Timestamp,
}

impl Log {
    fn run(&mut self, command: impl Into<Command>) -> Outcome {
        let Ok(decision) = decide(self, &Proposal::of_node(command.into()));
        self.registers = self.registers.with(decision.registers);
        self.stubs
            .extend(decision.reclaimed.iter().map(|at| at.get()));
        if let Some(registry) = decision.projections.and_then(|effects| effects.registry) {
            self.projections = registry;
        }
        for placed in decision.events {
            placed.advance(self.heads.entry(placed.stream.clone()).or_default());
            if let Some((stream, metadata)) = placed.describes() {
                self.heads.entry(stream).or_default().set_metadata(metadata);
            }
            for position in redaction_in(&placed).iter().flat_map(Redacted::positions) {
                let event = self.at(position).0.clone();
                let head = self.heads.entry(event.stream).or_default();
                head.redact(event.revision, placed.position);
                self.stubs.insert(position.get());
            }
            let event_type = placed.event.event_type().as_str();
            let started = Started::from_event(&placed.stream, event_type, placed.event.data());
            for (erased, length) in started.iter().flat_map(Started::stream_lengths) {
                self.heads.entry(erased).or_default().erased_before = length;
            }
            self.events.push((placed, self.now));
        }
        decision.outcome
    }

    /// Runs a command that must be rejected without any effect.
    #[track_caller]
    fn rejects(&mut self, command: impl Into<Command>) -> Rejection {
        let tail = self.tail();
        let registry = self.projections.clone();
        let outcome = self.run(command);
        assert_eq!(self.tail(), tail, "a rejected command writes nothing");
        assert_eq!(self.projections, registry);
        match outcome {
            Outcome::Erasure(Answer::Rejected(rejection)) => *rejection,
            other => panic!("not rejected: {other:?}"),
        }
    }

    #[track_caller]
    fn applies(&mut self, change: Change) {
        let outcome = self.run(change);
        assert_eq!(outcome, Outcome::Erasure(Answer::Applied(self.tail())));
    }

    /// Appends one event, and returns its position.
    #[track_caller]
    fn append(&mut self, stream: &str, data: &str) -> u64 {
        match self.run(self.append_command(stream, data)) {
            Outcome::Appended(appended) => appended.position.get(),
            other => panic!("not appended: {other:?}"),
        }
    }

    fn append_command(&self, stream: &str, data: &str) -> Command {
        let events = vec![self.next_event(data)];
        Command::Append(Append::single(name(stream), Expected::Any, events))
    }

    fn next_event(&self, data: &str) -> Event {
        Event::new(
            EventId::new(Uuid::from_u128(self.tail().next().get().into())).expect("not nil"),
            EventType::new("Noted").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from(data.to_owned()),
        )
    }

    fn start_scavenge(&mut self) {
        let id = Uuid::from_u128(self.tail().get().into());
        self.run(Command::Housekeeping(Housekeeping::StartScavenge { id }));
    }

    /// Proposes every event up to a position, or up to the end of the scavenge.
    fn scavenge_through(&mut self, through: u64) {
        let scavenge = self.registers.scavenge.expect("it was started");
        let through = through.min(scavenge.point.get());
        self.run(Command::Housekeeping(Housekeeping::Reclaim(Reclaim {
            scavenge: scavenge.id,
            from: scavenge.cursor,
            through: Position::new(through),
            positions: (scavenge.cursor.get() + 1..=through)
                .map(Position::new)
                .collect(),
        })));
    }

    fn scavenge(&mut self) {
        self.start_scavenge();
        self.scavenge_through(u64::MAX);
    }

    fn state(&self, stream: &str) -> State {
        self.heads[&name(stream)].state()
    }

    fn started(&self, id: u128) -> Started {
        let Ok(data) = self.newest_data(&erasure::stream_of(Uuid::from_u128(id)));
        annals_json::from_slice(&data).expect("the first event of an erasure")
    }

    fn at(&self, position: Position) -> &(Placed, Timestamp) {
        &self.events[usize::try_from(position.get() - 1).expect("small")]
    }

    fn of_stream(&self, stream: &StreamName) -> impl Iterator<Item = &Placed> {
        let events = self.events.iter().map(|(placed, _)| placed);
        events.filter(move |placed| placed.stream == *stream)
    }
}

impl Heads for Log {
    type Error = Infallible;

    fn tail(&self) -> Position {
        Position::new(self.events.len() as u64)
    }

    fn head(&self, stream: &StreamName) -> Result<Head, Infallible> {
        Ok(self.heads.get(stream).cloned().unwrap_or_default())
    }

    fn event_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<(EventId, Position)>, Infallible> {
        let found = self
            .of_stream(stream)
            .find(|placed| placed.revision == revision);
        Ok(found.map(|placed| (placed.event.id(), placed.position)))
    }

    fn remembered(
        &self,
        stream: &StreamName,
        id: EventId,
    ) -> Result<Option<(Revision, Position)>, Infallible> {
        let found = self
            .of_stream(stream)
            .find(|placed| placed.event.id() == id);
        Ok(found.map(|placed| (placed.revision, placed.position)))
    }

    fn newest_data(&self, stream: &StreamName) -> Result<Bytes, Infallible> {
        let newest = self.of_stream(stream).last();
        Ok(newest.map_or_else(Bytes::new, |placed| placed.event.data().clone()))
    }

    fn last_node(&self) -> u64 {
        0
    }

    fn time(&self) -> Timestamp {
        self.now
    }

    fn registers(&self) -> Registers {
        self.registers
    }

    fn projections(&self) -> Registry {
        self.projections.clone()
    }

    fn event(&self, at: Position) -> Result<Facts, Infallible> {
        let (placed, created) = self.at(at);
        Ok(Facts {
            stream: placed.stream.clone(),
            revision: placed.revision,
            created: *created,
            bytes: placed.event.data().len() as u64,
        })
    }

    fn id_and_type(&self, at: Position) -> Result<(EventId, String), Infallible> {
        let (placed, _) = self.at(at);
        Ok((placed.event.id(), placed.event.event_type().to_string()))
    }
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

fn name(text: &str) -> StreamName {
    StreamName::new(text.to_owned()).expect("a name")
}

fn start(id: u128, subject: Subject) -> Change {
    Change::Start(Request {
        id: Uuid::from_u128(id),
        subject,
        reason: "ticket 12".to_owned(),
        rebuild: false,
        emitted: false,
        actor: annals_core::erasure::Actor::Cluster,
    })
}

fn positions(numbers: &[u64]) -> Vec<Position> {
    numbers.iter().copied().map(Position::new).collect()
}

fn erase_events(id: u128, numbers: &[u64]) -> Change {
    start(id, Subject::events(positions(numbers)))
}

fn erase_stream(id: u128, stream: &str, tombstone: bool) -> Change {
    let stream = name(stream);
    start(id, Subject::stream(stream, tombstone))
}

fn redact_more(id: u128, numbers: &[u64]) -> Change {
    Change::Redact {
        erasure: Uuid::from_u128(id),
        positions: positions(numbers),
    }
}

/// Returns the hold `case` on a prefix.
fn hold(prefix: &str, immutable: bool) -> Hold {
    Hold {
        name: "case".to_owned(),
        scope: Scope::Prefix(prefix.to_owned()),
        reason: "litigation".to_owned(),
        immutable,
    }
}

fn lift() -> Change {
    Change::LiftHold("case".to_owned())
}

fn delete(stream: &str) -> Command {
    Command::Delete {
        stream: name(stream),
        expected: Expected::Any,
    }
}

fn tombstone(stream: &str) -> Command {
    Command::Tombstone {
        stream: name(stream),
        expected: Expected::Any,
    }
}

fn create_projection(log: &mut Log) {
    let create = projection::Change::Create {
        name: Name::new("p").expect("a name"),
        mode: Mode::Continuous,
        emits: true,
        definition: Bytes::from_static(b"{}"),
    };
    log.run(Command::Housekeeping(Housekeeping::ChangeProjection(
        create,
    )));
}

fn all_changes() -> [Change; 6] {
    let of_stream = Hold {
        scope: Scope::Stream("a-1".to_owned()),
        ..hold("", false)
    };
    [
        erase_events(1, &[1, 9]),
        erase_stream(1, "a-1", true),
        redact_more(1, &[2]),
        Change::PlaceHold(hold("a-", true)),
        Change::PlaceHold(of_stream),
        lift(),
    ]
}

#[test]
fn a_redaction_names_each_event_once_and_has_no_content() {
    let mut log = Log::default();
    for stream in ["a-1", "a-1", "b-1"] {
        log.append(stream, r#""secret""#);
    }
    log.applies(erase_events(1, &[3, 2, 3]));

    let redacted = redaction_in(&log.events[3].0).expect("a redaction");
    let named: Vec<_> = redacted
        .named
        .iter()
        .map(|event| (event.stream.as_str(), event.revision, event.position))
        .collect();
    assert_eq!(named, [("a-1", 1, 2), ("b-1", 0, 3)]);
    assert_eq!(log.started(1).positions, [2, 3]);
    for (placed, _) in &log.events[3..] {
        assert!(!String::from_utf8_lossy(placed.event.data()).contains("secret"));
    }
}

#[test]
fn a_redaction_has_the_stream_and_type_only_of_events_that_the_request_names() {
    let mut log = Log::default();
    let named = log.append("a-1", "{}");
    let result = log.append("total-ada@example.com", "{}");
    log.applies(erase_stream(1, "a-1", false));
    let later = log.append("a-1", "{}");
    log.applies(redact_more(1, &[named, result, later]));

    let (placed, _) = log.events.last().expect("a redaction");
    let redacted = redaction_in(placed).expect("a redaction");
    let streams = Vec::from_iter(redacted.named.iter().map(|event| event.stream.as_str()));
    assert_eq!(streams, ["a-1"]);
    let copies = Vec::from_iter(redacted.copies.iter().map(|copy| copy.position));
    assert_eq!(copies, [result, later]);
    assert!(!String::from_utf8_lossy(placed.event.data()).contains("ada@"));
    assert!(log.stubs.contains(&result));
}

#[test]
fn an_event_that_a_client_wrote_is_not_a_redaction() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.applies(erase_events(1, &[1]));

    // The same event at another position does not have the id that `apply` derives.
    let copy = Placed {
        position: Position::new(9),
        ..log.events[1].0.clone()
    };
    assert!(redaction_in(&log.events[1].0).is_some());
    assert_eq!(redaction_in(&copy), None);
}

#[test]
fn a_retried_request_writes_nothing_and_its_id_is_not_for_another_request() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("a-1", "{}");
    log.applies(erase_events(1, &[1]));
    let tail = log.tail();

    log.applies(erase_events(1, &[1]));
    assert_eq!(log.tail(), tail);
    assert!(matches!(
        log.rejects(erase_events(1, &[2])),
        Rejection::IdTaken { .. }
    ));
}

#[test]
fn an_equal_request_of_another_party_is_no_retry() {
    let by = |incarnation| {
        Change::Start(Request {
            id: Uuid::from_u128(1),
            subject: Subject::events(positions(&[1])),
            reason: "ticket 12".to_owned(),
            rebuild: false,
            emitted: false,
            actor: erasure::Actor::Account {
                name: "ann".to_owned(),
                incarnation: Uuid::from_u128(incarnation),
                was_admin: false,
            },
        })
    };
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.applies(by(1));
    log.applies(by(1));
    for other in [by(2), erase_events(1, &[1])] {
        assert!(matches!(log.rejects(other), Rejection::IdTaken { .. }));
    }
}

#[test]
fn a_retried_append_does_not_bring_a_redacted_event_back() {
    let mut log = Log::default();
    let append = log.append_command("a-1", "{}");
    log.run(append.clone());
    log.applies(erase_events(1, &[1]));
    let tail = log.tail();

    assert!(matches!(log.run(append), Outcome::Appended(appended) if appended.repeated));
    assert_eq!(log.tail(), tail);
}

#[test]
fn further_redactions_need_an_erasure_and_may_name_stubs() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("a-1", "{}");
    assert!(matches!(
        log.rejects(redact_more(1, &[1])),
        Rejection::NoErasure { .. }
    ));

    log.applies(erase_events(1, &[1]));
    log.applies(redact_more(1, &[1, 2]));
    assert_eq!(log.stubs, BTreeSet::from([1, 2]));
    log.applies(erase_events(2, &[1]));
    assert_eq!(log.started(2).first_redaction, 2);
}

#[test]
fn one_event_that_cannot_be_redacted_rejects_the_whole_request() {
    let mut log = Log::default();
    let ordinary = log.append("a-1", "{}");
    let metadata = log.append("$$a-1", "{}");
    let settings = log.append("$settings", "{}");
    log.run(tombstone("b-1"));
    let mut protected = vec![
        (metadata, Protection::KeepsData),
        (settings, Protection::KeepsData),
        (log.tail().get(), Protection::Tombstone),
    ];

    // The server depends on the events that these commands write, except for the list of projections.
    let other = log.append("c-1", "{}");
    log.applies(erase_events(1, &[other]));
    log.applies(Change::PlaceHold(hold("x-", false)));
    create_projection(&mut log);
    for (placed, _) in &log.events {
        let position = placed.position.get();
        if position > other && placed.stream.as_str() != names::PROJECTION_LIST {
            protected.push((position, Protection::InUse));
        }
    }

    for (position, why) in protected {
        let rejection = log.rejects(erase_events(2, &[ordinary, position]));
        assert_eq!(rejection, Rejection::Protected { position, why });
    }
    for position in [0, log.tail().get() + 1] {
        let rejection = log.rejects(erase_events(2, &[ordinary, position]));
        assert_eq!(rejection, Rejection::NoEvent { position });
    }
}

#[test]
fn erasing_a_stream_deletes_it_and_records_its_last_revision() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("a-1", "{}");

    log.applies(erase_stream(1, "a-1", false));
    assert_eq!(
        log.state("a-1"),
        State::SoftDeleted(Revision::saturating(1))
    );
    assert_eq!(log.started(1).streams[0].last_revision, 1);

    // A deleted stream can be erased again, also after its tombstone.
    log.applies(erase_stream(2, "a-1", true));
    log.applies(erase_stream(3, "a-1", true));
    assert_eq!(log.state("a-1"), State::Tombstoned);
    assert_eq!(log.started(3).streams[0].last_revision, 1);

    assert!(matches!(
        log.rejects(erase_stream(4, "b-1", false)),
        Rejection::NoStream { .. }
    ));
    assert!(matches!(
        log.rejects(erase_stream(4, "$erasures", false)),
        Rejection::Protected { .. }
    ));
}

#[test]
fn no_metadata_reveals_the_events_of_an_erased_stream() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("a-1", "{}");
    log.applies(erase_stream(1, "a-1", false));
    log.append("a-1", "{}");

    // This replaces the `$tb` of the deletion, before the job has redacted anything.
    log.append("$$a-1", "{}");

    let head = &log.heads[&name("a-1")];
    assert_eq!(head.metadata.truncate_before, None);
    assert_eq!(head.first_visible(), Revision::saturating(2));
}

#[test]
fn one_erasure_removes_all_its_streams_and_events_or_none() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("b-1", "{}");
    let single = log.append("c-1", "{}");
    let erase = |streams: &[&str]| {
        let subject = Subject {
            events: positions(&[single]),
            streams: streams.iter().map(|stream| name(stream)).collect(),
            tombstone: false,
        };
        start(1, subject)
    };

    let rejection = log.rejects(erase(&["a-1", "d-1"]));
    assert!(matches!(rejection, Rejection::NoStream { .. }));
    assert_eq!(log.state("a-1"), State::Live(Revision::FIRST));

    log.applies(erase(&["a-1", "b-1", "a-1"]));
    for stream in ["a-1", "b-1"] {
        assert_eq!(log.state(stream), State::SoftDeleted(Revision::FIRST));
    }
    assert_eq!(log.started(1).streams.len(), 2);
    assert_eq!(log.started(1).positions, [single]);
}

#[test]
fn a_hold_prevents_every_kind_of_erasure_until_it_is_lifted() {
    let mut log = Log::default();
    let held = log.append("a-1", "{}");
    let free = log.append("b-1", "{}");
    log.applies(Change::PlaceHold(hold("a-", false)));
    log.applies(erase_events(1, &[free]));

    let expected = Rejection::Held {
        hold: "case".to_owned(),
        stream: "a-1".to_owned(),
    };
    assert_eq!(log.rejects(erase_events(2, &[held])), expected);
    assert_eq!(log.rejects(erase_stream(2, "a-1", false)), expected);
    assert_eq!(log.rejects(redact_more(1, &[held])), expected);

    log.applies(lift());
    log.applies(erase_events(2, &[held]));
}

#[test]
fn holds_have_unique_names_and_a_maximum_number() {
    let mut log = Log::default();
    assert!(matches!(log.rejects(lift()), Rejection::NoHold { .. }));
    log.applies(Change::PlaceHold(hold("a-", false)));
    log.applies(Change::PlaceHold(hold("a-", false)));
    assert_eq!(log.tail().get(), 1, "the second is a retry");
    assert!(matches!(
        log.rejects(Change::PlaceHold(hold("b-", false))),
        Rejection::HoldExists { .. }
    ));

    let numbered = |number: usize| Hold {
        name: number.to_string(),
        ..hold("a-", false)
    };
    let full = Holds {
        holds: (0..HOLDS_MAX).map(numbered).collect(),
    };
    log.append("$holds", &serde_json::to_string(&full).expect("JSON"));
    assert_eq!(
        log.rejects(Change::PlaceHold(hold("a-", false))),
        Rejection::TooManyHolds
    );
}

#[test]
fn a_hold_covers_its_streams_and_their_metadata() {
    let of_stream = |stream: &str| Hold {
        scope: Scope::Stream(stream.to_owned()),
        ..hold("", false)
    };
    assert!(of_stream("a-1").covers("$$a-1"));
    assert!(!of_stream("a-1").covers("a-10"));
    assert!(hold("a-1", false).covers("a-10"));

    assert_eq!(of_stream("$audit").check(), Ok(()));
    assert_eq!(hold("$", false).check(), Err(InvalidHold::SystemStream));
    assert!(matches!(
        hold("", false).check(),
        Err(InvalidHold::Scope(_))
    ));
    let unnamed = Hold {
        name: String::new(),
        ..of_stream("a-1")
    };
    assert_eq!(unnamed.check(), Err(InvalidHold::Name));
    let unexplained = Hold {
        reason: " ".to_owned(),
        ..of_stream("a-1")
    };
    assert_eq!(unexplained.check(), Err(InvalidHold::Reason));
}

#[test]
fn no_command_can_hide_events_under_an_immutable_hold() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("$$a-1", r#"{"$maxCount":5}"#);
    create_projection(&mut log);
    log.applies(Change::PlaceHold(hold("a-", true)));

    let truncation = log.next_event(r#"{"$maxCount":5,"$tb":1}"#);
    let import = Import {
        events: vec![Imported {
            stream: name("$$a-1"),
            revision: None,
            created: log.now,
            event: truncation.clone(),
        }],
        keeps_times: false,
    };
    let step = Step {
        emitted: vec![(name("$$a-1"), truncation)],
        ..Step::new(Id::new(1), 1, Position::START, Position::new(1))
    };
    let commands = [
        delete("a-1"),
        tombstone("a-1"),
        log.append_command("$$a-1", r#"{"$maxCount":4}"#),
        log.append_command("$$a-1", r#"{"$maxCount":5,"$maxAge":60}"#),
        Command::Import(import),
        Command::Project(Box::new(step)),
    ];
    let expected = Rejection::Immutable {
        hold: "case".to_owned(),
        stream: "a-1".to_owned(),
    };
    for command in commands {
        assert_eq!(log.rejects(command), expected);
    }

    // Appends and a longer retention hide nothing.
    log.append("a-1", "{}");
    log.append("$$a-1", r#"{"$maxCount":6}"#);
    log.append("$$a-1", "{}");
}

#[test]
fn a_scavenge_keeps_held_events_until_the_hold_is_lifted() {
    let mut log = Log::default();
    let deleted = log.append("a-1", "{}");
    let tombstoned = log.append("a-2", "{}");
    let expired = log.append("a-3", "{}");
    let free = log.append("b-1", "{}");
    log.applies(Change::PlaceHold(hold("a-", false)));
    log.run(delete("a-1"));
    log.run(tombstone("a-2"));
    log.append("$$a-3", r#"{"$maxAge":1}"#);
    log.run(delete("b-1"));
    log.now = log.now.plus_seconds(10);

    log.scavenge();
    assert_eq!(log.stubs, BTreeSet::from([free]));
    log.applies(lift());
    log.scavenge();
    assert_eq!(
        log.stubs,
        BTreeSet::from([deleted, tombstoned, expired, free])
    );
}

#[test]
fn a_hold_that_is_placed_during_a_scavenge_protects_the_remaining_events() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("a-1", "{}");
    log.run(delete("a-1"));
    log.start_scavenge();
    log.scavenge_through(1);
    log.applies(Change::PlaceHold(hold("a-", false)));
    log.scavenge_through(u64::MAX);
    assert_eq!(log.stubs, BTreeSet::from([1]));
}

#[test]
fn a_scavenge_keeps_the_record_of_erasures_and_holds() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.applies(erase_events(1, &[1]));
    log.applies(Change::PlaceHold(hold("x-", false)));
    let own_stream = erasure::stream_of(Uuid::from_u128(1));
    for stream in ["$redactions", "$erasures", "$holds", own_stream.as_str()] {
        log.append(&format!("$${stream}"), r#"{"$tb":9}"#);
    }
    log.scavenge();
    assert_eq!(log.stubs, BTreeSet::from([1]));
}

#[test]
fn snapshots_of_a_stream_are_paused_after_a_redaction_in_it() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.append("b-1", "{}");
    log.applies(erase_events(1, &[1]));

    log.now = log.now.plus_seconds(SNAPSHOT_PAUSE_SECONDS - 1);
    let snapshot = log.append_command("$snapshot-state@a-1", "{}");
    let stream = "a-1".to_owned();
    assert_eq!(log.rejects(snapshot), Rejection::SnapshotsPaused { stream });
    log.append("$snapshot-state@b-1", "{}");

    log.now = log.now.plus_seconds(1);
    log.append("$snapshot-state@a-1", "{}");
}

#[test]
fn no_snapshot_of_a_stream_is_imported_after_a_redaction_in_it() {
    let mut log = Log::default();
    log.append("a-1", "{}");
    log.applies(erase_events(1, &[1]));

    log.now = log.now.plus_seconds(SNAPSHOT_PAUSE_SECONDS);
    let import = Command::Import(Import {
        events: vec![Imported {
            stream: name("$snapshot-state@a-1"),
            revision: None,
            created: log.now,
            event: log.next_event("{}"),
        }],
        keeps_times: false,
    });
    let stream = "a-1".to_owned();
    assert_eq!(log.rejects(import), Rejection::SnapshotImported { stream });
}

#[test]
fn a_redacted_snapshot_does_not_compete_with_later_ones() {
    let revision = Revision::saturating;
    let covered = Head {
        last: Some(revision(9)),
        ..Head::default()
    };
    let mut snapshots = Head {
        last: Some(revision(0)),
        ..Head::default()
    };
    snapshots.add_snapshot(revision(9), &covered);
    snapshots.redact(revision(0), Position::new(20));

    snapshots.last = Some(revision(1));
    snapshots.add_snapshot(revision(8), &covered);
    snapshots.redact(revision(0), Position::new(30));
    let through = snapshots.furthest.map(|furthest| furthest.through);
    assert_eq!(through, Some(revision(8)));
}

#[test]
fn commands_are_decoded_as_they_were_encoded_and_count_as_housekeeping() {
    for change in all_changes() {
        let proposal = Proposal::of_node(Command::from(change));
        let encoded = proposal.encode();
        // The envelope of a node's own command has its flags, its proof and an empty name.
        let command_len = encoded.len() - 6;
        assert!(
            command_len <= proposal.command.encoded_len(),
            "an upper bound"
        );
        assert!(Proposal::is_housekeeping(&encoded), "{proposal:?}");
        assert_eq!(proposal.reserve_use(), ReserveUse::Unlimited);
        for len in 0..encoded.len() {
            assert!(Proposal::decode(encoded.slice(..len)).is_err());
        }
        assert_eq!(Proposal::decode(encoded).expect("valid"), proposal);
    }
    assert!(!delete("a-1").is_housekeeping());
}

#[test]
fn a_command_with_too_many_events_is_not_decoded() {
    let numbers: Vec<u64> = (0..=EVENTS_MAX as u64).collect();
    let decode =
        |numbers| Proposal::decode(Proposal::of_node(redact_more(1, numbers).into()).encode());
    assert!(decode(&numbers[1..]).is_ok());
    assert!(decode(&numbers).is_err());
}

#[test]
fn outcomes_are_decoded_as_they_were_encoded() {
    let answers = [
        Answer::Applied(Position::new(7)),
        Rejection::TooManyHolds.into(),
        Rejection::NoEvent { position: u64::MAX }.into(),
        Rejection::Protected {
            position: 3,
            why: Protection::InUse,
        }
        .into(),
    ];
    for answer in answers {
        let outcome = Outcome::Erasure(answer);
        assert_eq!(Outcome::decode(outcome.encode()).expect("valid"), outcome);
    }
}

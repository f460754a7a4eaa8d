//! The rules of projections against a small model.
//!
//! The model knows streams as lists of texts and a projection as a few numbers. It is written from
//! the rules in the documentation of `annals_core::projection`, not from their code. Random changes
//! and steps, of which many begin where the projection does not stand, are decided by both; every
//! outcome, every event and every view must agree.

mod erasure;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use annals_core::decide::{Heads, Placed, decide};
use annals_core::projection::{
    Answer, Change, Digest, Ending, Id, Mode, Name, Partition, REGISTRY, Reason, Registry,
    RegistryReplay, ResultEvent, RunStatus, Step, View, emitted_id,
};
use annals_core::scavenge::Facts;
use annals_core::{
    Append, Command, Content, Denied, Event, EventId, EventType, Expected, Head, Housekeeping,
    Outcome, Position, Principal, Projection, Properties, Proposal, Registers, Revision,
    StreamName, Timestamp,
};
use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

// ------------------------------------------- the least that `decide` needs

#[derive(Default)]
struct Log {
    heads: BTreeMap<StreamName, Head>,
    events: Vec<Placed>,
    registry: Registry,
    /// By projection, generation and partition.
    views: BTreeMap<(u32, u32, String), (u64, View)>,
    last_redaction: Option<Position>,
}

impl Log {
    fn run(&mut self, command: &Command) -> Outcome {
        self.propose(&Proposal::of_node(command.clone()))
    }

    fn propose(&mut self, proposal: &Proposal) -> Outcome {
        let encoded = proposal.encode();
        assert_eq!(Proposal::decode(encoded.clone()).as_ref(), Ok(proposal));
        assert!(Proposal::decode(encoded.slice(..encoded.len() - 1)).is_err());
        let Ok(decision) = decide(self, proposal);
        for placed in decision.events {
            assert_eq!(placed.position, self.tail().next());
            placed.advance(self.heads.entry(placed.stream.clone()).or_default());
            if let Some((stream, metadata)) = placed.describes() {
                self.heads.entry(stream).or_default().metadata = metadata;
            }
            self.events.push(placed);
        }
        let effects = decision
            .projections
            .map(|effects| *effects)
            .unwrap_or_default();
        self.registry = effects.registry.unwrap_or(self.registry.clone());
        for (id, generation) in effects.removed {
            self.views
                .retain(|(of, number, _), _| (*of, *number) != (id.get(), generation));
        }
        if let Some(folded) = effects.folded {
            for (partition, view) in folded.views {
                let key = (
                    folded.projection.get(),
                    folded.generation,
                    partition.as_str().to_owned(),
                );
                match view {
                    Some(view) => drop(self.views.insert(key, (folded.position.get(), view))),
                    None => drop(self.views.remove(&key)),
                }
            }
        }
        assert_eq!(
            Outcome::decode(decision.outcome.encode()).as_ref(),
            Ok(&decision.outcome)
        );
        decision.outcome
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
        let mut events = self.events.iter();
        let found = events.find(|placed| placed.stream == *stream && placed.revision == revision);
        Ok(found.map(|placed| (placed.event.id(), placed.position)))
    }
    fn remembered(
        &self,
        _: &StreamName,
        _: EventId,
    ) -> Result<Option<(Revision, Position)>, Infallible> {
        Ok(None)
    }
    fn newest_data(&self, stream: &StreamName) -> Result<Bytes, Infallible> {
        let found = self
            .events
            .iter()
            .rev()
            .find(|placed| placed.stream == *stream);
        Ok(found
            .map(|placed| placed.event.data().clone())
            .unwrap_or_default())
    }
    fn last_node(&self) -> u64 {
        0
    }
    fn time(&self) -> Timestamp {
        Timestamp::default()
    }
    fn registers(&self) -> Registers {
        let is_document = |placed: &&Placed| placed.stream.as_str() == "$policies";
        let document = self.events.iter().rfind(is_document);
        Registers {
            last_redaction: self.last_redaction,
            policies: document.map(|placed| placed.position),
            ..Registers::default()
        }
    }
    fn projections(&self) -> Registry {
        self.registry.clone()
    }
    fn event(&self, _: Position) -> Result<Facts, Infallible> {
        unreachable!("nobody scavenges here")
    }
    fn id_and_type(&self, _: Position) -> Result<(EventId, String), Infallible> {
        unreachable!("nothing is redacted")
    }
}

// ---------------------------------------------------------------- the model

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    id: u32,
    status: &'static str,
    emits: bool,
    definition: u64,
    epoch: u32,
    version: u32,
    generation: u32,
    checkpoint: u64,
    /// The cause of the last event that it has emitted.
    emitted_through: u64,
    /// The steps that have led to the checkpoint.
    steps: Vec<String>,
    views: BTreeMap<String, (u64, String)>,
}

#[derive(Default)]
struct Model {
    /// Stream, type, data.
    events: Vec<(String, String, String)>,
    ended: BTreeSet<String>,
    deleted: BTreeSet<String>,
    projections: BTreeMap<String, Entry>,
    last_id: u32,
}

impl Model {
    fn write(&mut self, stream: &str, event_type: &str, data: &str) -> u64 {
        self.events
            .push((stream.into(), event_type.into(), data.into()));
        self.events.iter().filter(|event| event.0 == stream).count() as u64 - 1
    }

    /// A deleted stream is recreated with what was just written to it.
    fn undelete(&mut self, streams: &[String], lengths_before: &BTreeMap<String, u64>) {
        let mut seen = BTreeSet::new();
        for stream in streams.iter().filter(|stream| seen.insert(stream.as_str())) {
            if self.deleted.remove(stream) {
                let data = format!(
                    r#"{{"$tb":{}}}"#,
                    lengths_before.get(stream).copied().unwrap_or(0)
                );
                self.write(&format!("$${stream}"), "$metadata", &data);
            }
        }
    }

    fn lengths(&self) -> BTreeMap<String, u64> {
        let mut lengths = BTreeMap::new();
        self.events
            .iter()
            .for_each(|event| *lengths.entry(event.0.clone()).or_insert(0) += 1);
        lengths
    }
}

// ------------------------------------------------------------- what happens

#[derive(Clone, Debug)]
enum Happening {
    Create(&'static str),
    Update(&'static str, Option<bool>),
    Enable(&'static str),
    Disable(&'static str, bool),
    Reset(&'static str),
    Delete(&'static str),
    /// Projection, places by which `after` is wrong, generations and versions by which it is wrong,
    /// what it ends with.
    End(&'static str, u64, u32, u32, bool),
    Step(RandomStep),
    /// A client appends to a stream, deletes it, or ends it.
    Client(&'static str, u8),
}

#[derive(Clone, Debug)]
struct RandomStep {
    of: &'static str,
    wrong_after: u64,
    wrong_generation: u32,
    wrong_version: u32,
    reach: u64,
    emitted: Vec<&'static str>,
    results: Vec<&'static str>,
    views: Vec<(&'static str, Option<u8>)>,
    is_anns: bool,
}

fn name() -> impl Strategy<Value = &'static str> {
    prop_oneof![5 => Just("p"), 1 => Just("q"), 1 => Just("never")]
}

fn happening() -> impl Strategy<Value = Happening> {
    let rarely_wrong = || prop_oneof![6 => Just(0u64), 1 => 1..3u64];
    let wrong_generation = || prop_oneof![9 => Just(0u32), 1 => Just(1u32)];
    let stream = || prop_oneof![4 => Just("a"), 4 => Just("b"), 1 => Just("$system")];
    let partition = || prop::sample::select(vec!["", "x", "y"]);
    let step = (
        name(),
        rarely_wrong(),
        (wrong_generation(), wrong_generation()),
        0..4u64,
        prop::collection::vec(stream(), 0..3),
        prop::collection::vec(partition(), 0..3),
        prop::collection::vec(
            (partition(), prop::option::weighted(0.8, any::<u8>())),
            0..3,
        ),
        any::<bool>(),
    );
    let step = step.prop_map(
        |(
            of,
            wrong_after,
            (wrong_generation, wrong_version),
            reach,
            emitted,
            results,
            views,
            is_anns,
        )| {
            Happening::Step(RandomStep {
                of,
                wrong_version,
                wrong_after,
                wrong_generation,
                reach,
                emitted,
                results,
                views,
                is_anns,
            })
        },
    );
    prop_oneof![
        3 => prop::sample::select(vec!["p", "q"]).prop_map(Happening::Create),
        2 => (name(), any::<Option<bool>>()).prop_map(|(name, emits)| Happening::Update(name, emits)),
        3 => name().prop_map(Happening::Enable),
        1 => (name(), any::<bool>()).prop_map(|(name, abort)| Happening::Disable(name, abort)),
        1 => name().prop_map(Happening::Reset),
        1 => name().prop_map(Happening::Delete),
        1 => (name(), rarely_wrong(), wrong_generation(), wrong_generation(), any::<bool>())
            .prop_map(|(name, after, generation, version, fault)| Happening::End(name, after, generation, version, fault)),
        16 => step,
        4 => (prop::sample::select(vec!["a", "b"]), prop_oneof![8 => Just(0u8), 3 => Just(1), 1 => Just(2)])
            .prop_map(|(stream, what)| Happening::Client(stream, what)),
    ]
}

fn stream(text: &str) -> StreamName {
    StreamName::new(text.to_owned()).expect("a name")
}

fn event(id: u128, event_type: &str, data: &str) -> Event {
    Event::new(
        EventId::new(Uuid::from_u128(id)).expect("not nil"),
        EventType::new(event_type.to_owned()).expect("a type"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from(data.to_owned()),
    )
}

fn for_ann(command: Command) -> Proposal {
    let ann = Principal {
        name: "ann".into(),
        groups: Vec::new(),
        proof: annals_core::Proof::Account(Revision::FIRST),
    };
    Proposal {
        principal: Arc::new(ann),
        seed: None,
        audit: None,
        command,
    }
}

/// Both, with what they have in common.
struct Both {
    log: Log,
    model: Model,
    /// Each history of steps has a digest of its own.
    digests: BTreeMap<Vec<String>, Digest>,
}

impl Both {
    fn new() -> Both {
        let mut both = Both {
            log: Log::default(),
            model: Model::default(),
            digests: BTreeMap::new(),
        };
        both.append("$user-ann", "{}");
        both
    }

    fn append(&mut self, to: &str, data: &str) {
        let id = self.log.events.len() as u128 + 1_000_000;
        let events = vec![event(id, "T", data)];
        let outcome = self.log.run(&Command::Append(Append::single(
            stream(to),
            Expected::Any,
            events,
        )));
        let before = self.model.lengths();
        match self.model.ended.contains(to) {
            true => assert!(matches!(outcome, Outcome::Rejected(_))),
            false => {
                self.model.write(to, "T", data);
                self.model.undelete(&[to.to_owned()], &before);
            }
        }
    }

    fn change(&mut self, change: Change) -> Answer {
        let outcome = self
            .log
            .run(&Command::Housekeeping(Housekeeping::ChangeProjection(
                change,
            )));
        outcome
            .into_projection()
            .expect("about a projection")
            .expect("nobody ends its stream")
    }

    fn happens(&mut self, what: &Happening) {
        let named = |text: &str| Name::new(text.to_owned()).expect("a name");
        match what {
            Happening::Client(to, 0) => self.append(to, "{}"),
            Happening::Client(to, 1) => {
                self.log.run(&Command::Delete {
                    stream: stream(to),
                    expected: Expected::Any,
                });
                let exists = self.model.events.iter().any(|event| event.0 == *to);
                if exists && !self.model.ended.contains(*to) {
                    self.model.write(
                        &format!("$${to}"),
                        "$metadata",
                        r#"{"$tb":9223372036854775807}"#,
                    );
                    self.model.deleted.insert((*to).into());
                }
            }
            Happening::Client(to, _) => {
                self.log.run(&Command::Tombstone {
                    stream: stream(to),
                    expected: Expected::Any,
                });
                if self.model.ended.insert((*to).into()) {
                    self.model.deleted.remove(*to);
                    self.model.write(to, "$streamDeleted", "");
                }
            }
            Happening::Create(name) => {
                let answer = self.change(Change::Create {
                    name: named(name),
                    mode: Mode::Continuous,
                    emits: true,
                    definition: Bytes::from_static(b"{1}"),
                });
                if self.model.projections.contains_key(*name) {
                    assert_eq!(answer, Answer::NameTaken);
                    return;
                }
                let definition =
                    self.model
                        .write(&format!("$projections-{name}"), "$ProjectionUpdated", "{1}");
                self.model
                    .write("$projections-$all", "$ProjectionCreated", name);
                self.model.write(REGISTRY, "$ProjectionChanged", "");
                self.model.last_id += 1;
                let entry = Entry {
                    id: self.model.last_id,
                    status: "running",
                    emits: true,
                    definition,
                    epoch: 0,
                    version: 0,
                    generation: 1,
                    checkpoint: 0,
                    emitted_through: 0,
                    steps: vec![format!("{} 1", self.model.last_id)],
                    views: BTreeMap::new(),
                };
                self.model.projections.insert((*name).into(), entry);
                self.is_answered(answer, name);
            }
            Happening::Update(name, emits) => {
                let answer = self.change(Change::Update {
                    name: named(name),
                    definition: Bytes::from_static(b"{2}"),
                    emits: *emits,
                });
                if self.model.projections.contains_key(*name) {
                    let revision = self.model.write(
                        &format!("$projections-{name}"),
                        "$ProjectionUpdated",
                        "{2}",
                    );
                    self.changes(name, |entry| {
                        entry.definition = revision;
                        entry.emits = emits.unwrap_or(entry.emits);
                        match entry.status {
                            "completed" => entry.begins_anew(),
                            "faulted" => entry.status = "running",
                            _ => {}
                        }
                        true
                    });
                }
                self.is_answered(answer, name);
            }
            Happening::Enable(name) => {
                let answer = self.change(Change::Enable { name: named(name) });
                self.changes(name, |entry| {
                    std::mem::replace(&mut entry.status, "running") != "running"
                });
                self.is_answered(answer, name);
            }
            Happening::Disable(name, abort) => {
                let answer = self.change(Change::Disable {
                    name: named(name),
                    abort: *abort,
                });
                self.changes(name, |entry| {
                    let runs = entry.status == "running";
                    if runs {
                        entry.status = if *abort { "aborted" } else { "stopped" };
                    }
                    runs
                });
                self.is_answered(answer, name);
            }
            Happening::Reset(name) => {
                let answer = self.change(Change::Reset { name: named(name) });
                self.changes(name, |entry| {
                    entry.begins_anew();
                    true
                });
                self.is_answered(answer, name);
            }
            Happening::Delete(name) => {
                let answer = self.change(Change::Delete { name: named(name) });
                match self.model.projections.get_mut(*name) {
                    None => assert_eq!(answer, Answer::NotFound),
                    Some(entry) if entry.status == "running" => assert_eq!(answer, Answer::Runs),
                    Some(entry) => {
                        entry.views.clear();
                        self.is_answered(answer, name);
                        self.model
                            .write("$projections-$all", "$ProjectionDeleted", name);
                        self.model.write(REGISTRY, "$ProjectionDeleted", "");
                        self.model.projections.remove(*name);
                    }
                }
            }
            Happening::End(name, wrong_after, wrong_generation, wrong_version, fault) => {
                let Some(entry) = self.model.projections.get(*name).cloned() else {
                    return;
                };
                let answer = self.change(Change::End {
                    projection: Id::new(entry.id),
                    version: entry.version + wrong_version,
                    generation: entry.generation + wrong_generation,
                    after: Position::new(entry.checkpoint + wrong_after),
                    ending: if *fault {
                        Ending::Faulted(Reason::new("why"))
                    } else {
                        Ending::Completed
                    },
                });
                if *wrong_generation > 0 {
                    assert_eq!(answer, Answer::Superseded(None));
                } else if *wrong_after > 0 || *wrong_version > 0 || entry.status != "running" {
                    self.is_superseded(answer, &entry);
                } else {
                    self.changes(name, |entry| {
                        entry.status = if *fault { "faulted" } else { "completed" };
                        true
                    });
                    self.is_answered(answer, name);
                }
            }
            Happening::Step(step) => self.steps(step),
        }
    }

    fn steps(&mut self, random: &RandomStep) {
        let Some(entry) = self.model.projections.get(random.of).cloned() else {
            return;
        };
        let name = Name::new(random.of.to_owned()).expect("a name");
        let after = entry.checkpoint + random.wrong_after;
        let through = after + random.reach;
        let mut step = Step::new(
            Id::new(entry.id),
            entry.generation + random.wrong_generation,
            Position::new(after),
            Position::new(through),
        );
        step.version = entry.version + random.wrong_version;
        let mut written = Vec::new();
        for (number, to) in (0..).zip(&random.emitted) {
            let id = emitted_id(
                Id::new(entry.id),
                entry.epoch,
                Position::new(through),
                number,
            )
            .uuid()
            .as_u128();
            step.emitted.push((stream(to), event(id, "Emitted", "{}")));
            written.push(((*to).to_owned(), "Emitted", "{}".to_owned()));
        }
        for of in &random.results {
            step.partitions.push((
                Partition::new(*of).expect("short"),
                Bytes::from_static(b"{}"),
            ));
            written.push((
                format!("$projections-{}-partitions", random.of),
                "$partition",
                (*of).to_owned(),
            ));
        }
        for of in &random.results {
            let partition = Partition::new(*of).expect("short");
            let to = name.results_of(&partition).expect("a name");
            written.push((to.to_string(), "Result", "{3}".to_owned()));
            let link = (!partition.is_root()).then(|| name.results());
            if link.is_some() {
                written.push((
                    format!("$projections-{}-result", random.of),
                    "$>",
                    format!("@{to}"),
                ));
            }
            step.results.push(ResultEvent {
                partition,
                stream: to,
                event: event(9, "Result", "{3}"),
                link,
            });
        }
        for (of, state) in &random.views {
            let view = state.map(|state| View {
                state: Bytes::from(vec![state]),
                result: None,
            });
            step.views.push((Partition::new(*of).expect("short"), view));
        }
        let digest = step.digest_after(self.digests.get(&entry.steps).copied().unwrap_or_default());
        let told = format!("{step:?}");

        let command = Command::Project(Box::new(step));
        let is_denied = random.is_anns && random.emitted.contains(&"$system");
        let outcome = match random.is_anns {
            true => self.log.propose(&for_ann(command)),
            false => self.log.run(&command),
        };
        if is_denied {
            assert!(
                matches!(outcome, Outcome::Denied(Denied::Permission { .. })),
                "{outcome:?}"
            );
            return;
        }
        let ended = (0u32..)
            .zip(&written)
            .find(|(_, event)| self.model.ended.contains(&event.0));
        let answer = outcome.into_projection().expect("about a projection");
        let is_next = random.wrong_after == 0
            && random.wrong_version == 0
            && through <= self.model.events.len() as u64;
        if random.wrong_generation > 0 {
            assert_eq!(answer, Ok(Answer::Superseded(None)));
        } else if !is_next || entry.status != "running" {
            self.is_superseded(answer.expect("decided before its events"), &entry);
        } else if let Some((number, _)) = ended {
            let rejection = answer.expect_err("a stream has ended");
            assert_eq!(
                rejection
                    .violations
                    .iter()
                    .map(|violation| violation.target)
                    .collect::<Vec<_>>(),
                [number]
            );
        } else {
            let before = self.model.lengths();
            let mut last = 0;
            for (to, event_type, data) in &written {
                // The link names the revision that its result has just got.
                let data = if *event_type == "$>" {
                    format!("{last}{data}")
                } else {
                    data.clone()
                };
                last = self.model.write(to, event_type, &data);
            }
            let streams: Vec<String> = written.into_iter().map(|event| event.0).collect();
            self.model.undelete(&streams, &before);
            let entry = self
                .model
                .projections
                .get_mut(random.of)
                .expect("found above");
            entry.checkpoint = through;
            entry.version += u32::from(random.reach == 0);
            if !random.emitted.is_empty() {
                entry.emitted_through = through;
            }
            entry.steps.push(told);
            for (of, state) in &random.views {
                match state {
                    Some(state) => drop(
                        entry
                            .views
                            .insert((*of).into(), (through, format!("{state}"))),
                    ),
                    None => drop(entry.views.remove(*of)),
                }
            }
            let Ok(Answer::Stepped(checkpoint)) = answer else {
                panic!("{answer:?}")
            };
            assert_eq!(
                (checkpoint.position.get(), checkpoint.digest),
                (through, digest)
            );
            self.digests.insert(entry.steps.clone(), digest);
        }
    }

    /// Changes an entry of the model, which then has another version.
    fn changes(&mut self, name: &str, change: impl FnOnce(&mut Entry) -> bool) {
        if let Some(entry) = self.model.projections.get_mut(name)
            && change(entry)
        {
            entry.version += 1;
            self.model.write(REGISTRY, "$ProjectionChanged", "");
        }
    }

    fn is_answered(&self, answer: Answer, name: &str) {
        match (answer, self.model.projections.get(name)) {
            (Answer::NotFound, None) => {}
            (Answer::Changed(projection), Some(entry)) => self.is_same(&projection, entry),
            other => panic!("{other:?}"),
        }
    }

    fn is_superseded(&self, answer: Answer, entry: &Entry) {
        let Answer::Superseded(Some(checkpoint)) = answer else {
            panic!("{answer:?}")
        };
        assert_eq!(checkpoint.position.get(), entry.checkpoint);
        assert_eq!(
            checkpoint.digest,
            self.digests.get(&entry.steps).copied().unwrap_or_default()
        );
    }

    fn is_same(&self, projection: &Projection, entry: &Entry) {
        let status = match &projection.status {
            RunStatus::Running => "running",
            RunStatus::Stopped => "stopped",
            RunStatus::Aborted => "aborted",
            RunStatus::Faulted(reason) if reason.as_str() == "why" => "faulted",
            RunStatus::Faulted(_) => "another reason",
            RunStatus::Completed => "completed",
        };
        let found = Entry {
            id: projection.id.get(),
            status,
            emits: projection.emits,
            definition: projection.definition.get(),
            epoch: projection.epoch,
            version: projection.version,
            generation: projection.live.number,
            checkpoint: projection.live.checkpoint.position.get(),
            steps: entry.steps.clone(),
            emitted_through: entry.emitted_through,
            views: self
                .log
                .views
                .iter()
                .filter(|((id, generation, _), _)| {
                    (*id, *generation) == (entry.id, entry.generation)
                })
                .map(|((.., of), (at, view))| (of.clone(), (*at, format!("{}", view.state[0]))))
                .collect(),
        };
        assert_eq!(found, *entry);
        let digest = self.digests.get(&entry.steps).copied().unwrap_or_default();
        assert_eq!(projection.live.checkpoint.digest, digest);
    }

    /// A restore that ends here has the same projections, and they emit nothing twice and leave
    /// nothing out.
    fn can_be_restored(&self) {
        let mut replay = RegistryReplay::default();
        for Placed {
            stream,
            position,
            event,
            ..
        } in &self.log.events
        {
            replay.event(
                stream.as_str(),
                *position,
                event.id(),
                event.event_type().as_str(),
                event.data(),
                true,
            );
        }

        // An application appends events with ids that claim that each projection has emitted for the whole log.
        let mut end = self
            .log
            .events
            .last()
            .map_or(Position::START, |placed| placed.position);
        for projection in replay.registry().iter() {
            let forged = emitted_id(projection.id, projection.epoch, end, 0);
            end = end.next();
            replay.event("order-1", end, forged, "Forged", b"{}", false);
        }

        let restored = replay.registry();
        assert_eq!(
            (restored.len(), restored.last_id()),
            (self.model.projections.len(), self.model.last_id)
        );
        for (name, entry) in &self.model.projections {
            let own = restored.named(name).expect("it is restored");
            assert_eq!(
                (own.id.get(), own.definition.get(), own.emits, own.epoch),
                (entry.id, entry.definition, entry.emits, entry.epoch)
            );
            assert_eq!(
                own.is_running(),
                !matches!(entry.status, "stopped" | "aborted")
            );
            assert_eq!(own.live.checkpoint.position, Position::START);
            assert!(
                (entry.emitted_through..=entry.checkpoint).contains(&own.live.quiet_through.get())
            );
        }
    }

    fn are_same(&self) {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("ours");
        let events: Vec<_> = self
            .log
            .events
            .iter()
            .map(|placed| {
                let event = &placed.event;
                let data = if placed.stream.as_str() == REGISTRY {
                    String::new()
                } else {
                    text(event.data())
                };
                (
                    placed.stream.to_string(),
                    event.event_type().to_string(),
                    data,
                )
            })
            .collect();
        assert_eq!(events, self.model.events);
        assert_eq!(self.log.registry.len(), self.model.projections.len());
        for (name, entry) in &self.model.projections {
            self.is_same(
                self.log.registry.named(name).expect("the model has it"),
                entry,
            );
        }
        let views: usize = self
            .model
            .projections
            .values()
            .map(|entry| entry.views.len())
            .sum();
        assert_eq!(self.log.views.len(), views, "and no view of what is gone");
        let distinct: BTreeSet<_> = self.digests.values().map(|digest| digest.get()).collect();
        assert_eq!(
            distinct.len(),
            self.digests.len(),
            "another history, another digest"
        );
    }
}

impl Entry {
    fn begins_anew(&mut self) {
        self.epoch += 1;
        self.generation += 1;
        (self.checkpoint, self.emitted_through) = (0, 0);
        self.steps = vec![format!("{} {}", self.id, self.generation)];
        self.views.clear();
        if matches!(self.status, "faulted" | "completed") {
            self.status = "running";
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn changes_and_steps_are_decided_as_the_model_does(happenings in prop::collection::vec(happening(), 1..60)) {
        let mut both = Both::new();
        for what in &happenings {
            both.happens(what);
            both.are_same();
            both.can_be_restored();
        }
    }
}

#[test]
fn a_result_may_go_to_another_stream_only_if_its_owner_may_write_that() {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    let result = |to: &str| {
        let mut step = Step::new(Id::new(1), 1, Position::START, Position::new(1));
        let partition = Partition::new("x").expect("short");
        let stream = stream(to);
        step.results.push(ResultEvent {
            partition,
            stream,
            event: event(9, "Result", "{}"),
            link: None,
        });
        for_ann(Command::Project(Box::new(step)))
    };
    for foreign in ["$projections-q", "$projections-p-y-result", "$settings"] {
        let outcome = both.log.propose(&result(foreign));
        assert!(
            matches!(outcome, Outcome::Denied(_)),
            "{foreign}: {outcome:?}"
        );
    }
    assert!(matches!(
        both.log.propose(&result("$projections-p-x-result")),
        Outcome::Projection(Answer::Stepped(_))
    ));
}

#[test]
fn an_emitted_event_needs_the_permission_of_its_owner_on_its_tags() {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    both.append("$$a", r#"{"$acl":{"$w":"ann"}}"#);
    both.append("$settings", r#"{"$userStreamAcl":{"$w":[]}}"#);
    let emit = |metadata: &'static str| {
        let mut step = Step::new(Id::new(1), 1, Position::START, Position::new(1));
        let emitted = Event::new(
            EventId::new(Uuid::from_u128(9)).expect("not nil"),
            EventType::new("T").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::from(metadata),
            Bytes::new(),
        );
        step.emitted.push((stream("a"), emitted));
        for_ann(Command::Project(Box::new(step)))
    };

    let tagged = both.log.propose(&emit(r#"{"$tags":["x"]}"#));
    let Outcome::Denied(Denied::Permission { stream: index, .. }) = tagged else {
        panic!("{tagged:?}");
    };
    assert_eq!(index.as_str(), "$tag-x");
    let untagged = both.log.propose(&emit("{}"));
    assert!(matches!(untagged, Outcome::Projection(_)), "{untagged:?}");
}

#[test]
fn an_emitted_event_needs_the_permission_of_its_owner_on_a_reserved_type() {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    let document = r#"{
        "streamPolicies": {"bob": {"$r": [], "$w": ["bob"], "$d": [], "$mr": [], "$mw": []}},
        "streamRules": [{"startsWith": "$et-Pay", "policy": "bob"}]
    }"#;
    both.append("$policies", document);
    let emit = |event_type: &str| {
        let mut step = Step::new(Id::new(1), 1, Position::START, Position::new(1));
        step.emitted.push((stream("a"), event(9, event_type, "{}")));
        for_ann(Command::Project(Box::new(step)))
    };

    let reserved = both.log.propose(&emit("Payment"));
    let Outcome::Denied(Denied::Permission { stream: index, .. }) = reserved else {
        panic!("{reserved:?}");
    };
    assert_eq!(index.as_str(), "$et-Payment");
    let free = both.log.propose(&emit("T"));
    assert!(matches!(free, Outcome::Projection(_)), "{free:?}");
}

#[test]
fn a_rebuild_replaces_the_live_generation_only_at_the_same_checkpoint() {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    let name = Name::new("p").expect("a name");
    let step = |both: &mut Both, generation, after, through| {
        let mut step = Step {
            version: 1,
            ..Step::new(
                Id::new(1),
                generation,
                Position::new(after),
                Position::new(through),
            )
        };
        step.views.push((
            Partition::root(),
            Some(View {
                state: Bytes::from_static(b"1"),
                result: None,
            }),
        ));
        matches!(
            both.log.run(&Command::Project(Box::new(step))),
            Outcome::Projection(Answer::Stepped(_))
        )
    };
    let switch = |both: &mut Both, version| {
        matches!(
            both.change(Change::Switch {
                name: name.clone(),
                version
            }),
            Answer::Changed(_)
        )
    };
    both.change(Change::Rebuild {
        name: name.clone(),
        definition: Bytes::from_static(b"{2}"),
    });
    assert!(step(&mut both, 1, 0, 2) && step(&mut both, 2, 0, 1));
    assert!(!switch(&mut both, 1), "the new one is behind");
    assert!(step(&mut both, 2, 1, 3));
    assert!(
        !switch(&mut both, 1),
        "the old one has not emitted for all that the new one has passed"
    );
    assert!(step(&mut both, 1, 2, 3));
    assert!(!switch(&mut both, 0), "somebody has changed it");
    assert!(switch(&mut both, 1));
    let live = both.log.registry.named("p").expect("it is there");
    assert_eq!(
        (live.live.number, live.definition.get(), &live.rebuild),
        (2, 1, &None)
    );
    assert_eq!(
        both.log.views.keys().map(|key| key.1).collect::<Vec<_>>(),
        [2]
    );
    assert!(!step(&mut both, 1, 3, 4), "the old one is gone");
}

#[test]
fn a_rebuild_that_lacks_events_replaces_nothing_until_that_generation_is_confirmed() {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    let name = Name::new("p").expect("a name");
    both.change(Change::Rebuild {
        name: name.clone(),
        definition: Bytes::from_static(b"{2}"),
    });
    let first_missing = Some(Position::new(1));
    for (generation, first_missing) in [(1, None), (2, first_missing)] {
        let step = Step::new(Id::new(1), generation, Position::START, Position::new(2));
        both.log.run(&Command::Project(Box::new(Step {
            version: 1,
            first_missing,
            ..step
        })));
    }
    let mut is_applied = |change| matches!(both.change(change), Answer::Changed(_));
    assert!(!is_applied(Change::Switch {
        name: name.clone(),
        version: 1
    }));
    assert!(
        !is_applied(Change::ConfirmRebuild {
            name: name.clone(),
            generation: 3
        }),
        "it is another rebuild"
    );
    assert!(is_applied(Change::ConfirmRebuild {
        name: name.clone(),
        generation: 2
    }));
    assert!(is_applied(Change::Switch { name, version: 2 }));
    let live = both.log.registry.named("p").expect("it is there").live;
    assert_eq!((live.number, live.first_missing), (2, first_missing));
}

#[test]
fn behaviour_102_a_cancelled_rebuild_leaves_no_view() {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    let name = Name::new("p").expect("a name");
    both.change(Change::Rebuild {
        name: name.clone(),
        definition: Bytes::from_static(b"{2}"),
    });
    let mut step = Step {
        version: 1,
        ..Step::new(Id::new(1), 2, Position::START, Position::new(1))
    };
    step.views.push((
        Partition::root(),
        Some(View {
            state: Bytes::from_static(b"1"),
            result: None,
        }),
    ));
    both.log.run(&Command::Project(Box::new(step)));
    assert_eq!(both.log.views.len(), 1);
    let Answer::Changed(after) = both.change(Change::CancelRebuild { name }) else {
        panic!("it is there")
    };
    assert_eq!(
        (
            after.live.number,
            after.definition.get(),
            both.log.views.len()
        ),
        (1, 0, 0)
    );
}

#[test]
fn an_owners_change_has_no_effect_once_the_projection_has_another_definition() {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    let name = Name::new("p").expect("a name");
    let reset_if = |projection, definition| Change::IfDefined {
        projection: Id::new(projection),
        definition: Revision::saturating(definition),
        change: Box::new(Change::Reset { name: name.clone() }),
    };

    assert!(matches!(both.change(reset_if(1, 0)), Answer::Changed(reset) if reset.epoch == 1));
    assert_eq!(
        both.change(reset_if(2, 0)),
        Answer::NotFound,
        "it is another projection with this name"
    );
    both.change(Change::Rebuild {
        name: name.clone(),
        definition: Bytes::from_static(b"{2}"),
    });
    assert_eq!(both.change(reset_if(1, 0)), Answer::NotFound);
    assert!(matches!(both.change(reset_if(1, 1)), Answer::Changed(reset) if reset.epoch == 2));
}

// ------------------------------------------------------- shares of accounts

mod shares {
    use annals_core::projection::{Answer, Change, Mode, Name};
    use annals_core::share::{Exhausted, Kind};
    use annals_core::{Command, Housekeeping, Outcome};
    use bytes::Bytes;

    use super::Log;

    const SCRIPT: &str = "fromAll()";
    const INLINE: &str = r#"{"inline": {}}"#;

    fn named(name: &str) -> Name {
        Name::new(name).expect("a name")
    }

    fn defined_by(owner: &str, query: &str) -> Bytes {
        let json =
            serde_json::json!({ "query": query, "runAs": owner, "charged": owner != "admin" });
        json.to_string().into()
    }

    /// Applies a change, which only a share may prevent.
    fn apply(log: &mut Log, change: Change) -> Result<(), Exhausted> {
        let outcome = log.run(&Command::Housekeeping(Housekeeping::ChangeProjection(
            change,
        )));
        match outcome {
            Outcome::Projection(Answer::Changed(_)) => Ok(()),
            Outcome::Projection(Answer::ShareExhausted(exhausted)) => Err(exhausted),
            other => panic!("{other:?}"),
        }
    }

    fn create(log: &mut Log, name: &str, owner: &str, query: &str) -> Result<(), Exhausted> {
        let change = Change::Create {
            name: named(name),
            mode: Mode::Continuous,
            emits: false,
            definition: defined_by(owner, query),
        };
        apply(log, change)
    }

    fn update(log: &mut Log, name: &str, owner: &str, query: &str) -> Result<(), Exhausted> {
        let change = Change::Update {
            name: named(name),
            definition: defined_by(owner, query),
            emits: None,
        };
        apply(log, change)
    }

    fn rebuild_inline(log: &mut Log, name: &str) -> Result<(), Exhausted> {
        let change = Change::Rebuild {
            name: named(name),
            definition: defined_by("ann", INLINE),
        };
        apply(log, change)
    }

    #[test]
    fn an_account_has_a_share_of_the_projections_until_it_deletes_one() {
        let log = &mut Log::default();
        for number in 0..Kind::Projection.limits().account {
            assert_eq!(create(log, &format!("p{number}"), "ann", SCRIPT), Ok(()));
        }
        let exhausted = Err(Exhausted::Account(Kind::Projection));
        assert_eq!(create(log, "more", "ann", SCRIPT), exhausted);
        assert_eq!(update(log, "p0", "ann", SCRIPT), Ok(()));
        assert_eq!(create(log, "other", "bob", SCRIPT), Ok(()));
        assert_eq!(update(log, "other", "ann", SCRIPT), exhausted);

        // The charges are part of the stored registry.
        let stored = annals_core::projection::Registry::decode(log.registry.encode());
        assert_eq!(stored.as_ref(), Ok(&log.registry));

        let disable = Change::Disable {
            name: named("p0"),
            abort: false,
        };
        assert_eq!(apply(log, disable), Ok(()));
        assert_eq!(create(log, "more", "ann", SCRIPT), exhausted);
        assert_eq!(apply(log, Change::Delete { name: named("p0") }), Ok(()));
        assert_eq!(create(log, "more", "ann", SCRIPT), Ok(()));
    }

    #[test]
    fn no_edit_or_rebuild_exceeds_the_share_of_inline_projections() {
        let log = &mut Log::default();
        for number in 1..Kind::InlineProjection.limits().account {
            assert_eq!(create(log, &format!("p{number}"), "ann", INLINE), Ok(()));
        }
        assert_eq!(create(log, "a", "ann", SCRIPT), Ok(()));
        assert_eq!(create(log, "b", "ann", SCRIPT), Ok(()));
        assert_eq!(rebuild_inline(log, "a"), Ok(()));

        let exhausted = Err(Exhausted::Account(Kind::InlineProjection));
        assert_eq!(create(log, "c", "ann", INLINE), exhausted);
        assert_eq!(update(log, "b", "ann", INLINE), exhausted);
        assert_eq!(rebuild_inline(log, "b"), exhausted);
        assert_eq!(rebuild_inline(log, "p1"), Ok(()));

        let cancel = Change::CancelRebuild { name: named("a") };
        assert_eq!(apply(log, cancel), Ok(()));
        assert_eq!(update(log, "b", "ann", INLINE), Ok(()));
    }

    #[test]
    fn two_accounts_cannot_race_for_names_that_share_streams() {
        let log = &mut Log::default();
        assert_eq!(create(log, "shop", "ann", SCRIPT), Ok(()));
        assert_eq!(create(log, "shop-daily", "ann", SCRIPT), Ok(()));
        let of_bob = Change::Create {
            name: named("shop-weekly"),
            mode: Mode::Continuous,
            emits: false,
            definition: defined_by("bob", SCRIPT),
        };
        let outcome = log.run(&Housekeeping::ChangeProjection(of_bob).into());
        assert_eq!(outcome, Outcome::Projection(Answer::NameTaken));
    }

    #[test]
    fn all_accounts_together_leave_a_reserve_for_administrators() {
        let log = &mut Log::default();
        for number in 0..Kind::InlineProjection.limits().all_accounts {
            let name = format!("team{number}");
            assert_eq!(create(log, &name, &name, INLINE), Ok(()));
        }
        assert_eq!(
            create(log, "late", "ann", INLINE),
            Err(Exhausted::AllAccounts(Kind::InlineProjection))
        );
        assert_eq!(create(log, "late", "admin", INLINE), Ok(()));
    }
}

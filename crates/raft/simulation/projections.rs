//! A projection and its runners.
//!
//! The script is a function here. It counts the events of each client's stream, hashes their order,
//! and emits one event for each. Several independent runners take steps concurrently, each on any
//! node, so a step with an old checkpoint must have no effect. Occasionally a runner disables or
//! resets the projection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annals_core::projection::{
    Answer, Change, Mode, Name, Partition, RunStatus, Step, View, emitted_id,
};
use annals_core::{
    Command, Content, Event, EventType, Housekeeping, Outcome, Position, Projection, Properties,
    Proposal, StreamName,
};
use annals_store::{PageLimit, Record};
use bytes::Bytes;
use tokio::time::Instant;

use super::clients::{ask, somewhere};
use super::disk::StoredProjections;
use super::random::Random;
use super::world::World;
use crate::state::event_store::EventStore;

const NAME: &str = "counter";
/// The stream to which it emits.
const EMITTED: &str = "emitted";

/// True if the projection reads this event.
fn is_source(record: &Record) -> bool {
    record.stream().starts_with("s-") && record.event_type() == "simulated"
}

/// The state of a partition: the number of its events, and a number for their order.
#[derive(Clone, Copy, Default)]
struct Fold(u64, u64);

impl Fold {
    fn then(self, at: Position) -> Fold {
        Fold(self.0 + 1, self.1.wrapping_mul(31).wrapping_add(at.get()))
    }

    fn to_state(self) -> Bytes {
        format!("[{},{}]", self.0, self.1).into()
    }

    fn of_state(state: &[u8]) -> Option<Fold> {
        let text = std::str::from_utf8(state).ok()?;
        let (count, order) = text.strip_prefix('[')?.strip_suffix(']')?.split_once(',')?;
        Some(Fold(count.parse().ok()?, order.parse().ok()?))
    }
}

/// Runs one runner until `until`.
pub(crate) async fn runner(world: Arc<World>, number: u64, until: Instant) {
    let mut random = Random::new(world.seed).fork(80_000 + number);
    while Instant::now() < until {
        tokio::time::sleep(random.duration(0..150)).await;
        let host = somewhere(&world, &mut random);
        let disturbs = random.chance(15);
        work(&world, &mut random, host, disturbs).await;
    }
}

/// Takes steps until every event is folded. False if that did not succeed now.
pub(crate) async fn must_finish(world: &Arc<World>, host: u64, attempt: u64) -> bool {
    let mut random = Random::new(world.seed).fork(90_000 + attempt);
    for _ in 0..500 {
        let Some(projections) = look(world, host) else {
            return false;
        };
        let found = projections.registry.named(NAME);
        if found.is_some_and(|projection| world.oracle().is_projected(projection)) {
            return true;
        }
        work(world, &mut random, host, false).await;
        if world.oracle().violation().is_some() {
            return false;
        }
    }
    false
}

/// The projections at a machine, if it runs a member that may show them.
fn look(world: &Arc<World>, host: u64) -> Option<StoredProjections> {
    let projections = world.node(host)?.running()?.machine.store().projections()?;
    world.oracle().projected(host, &projections);
    Some(projections)
}

/// Does what a runner does next, as the machine sees the projection.
async fn work(world: &Arc<World>, random: &mut Random, host: u64, disturbs: bool) {
    let Some(projections) = look(world, host) else {
        return;
    };
    let name = Name::new(NAME).expect("a plain name");
    let timeout = random.duration(50..2_500);
    let found = projections.registry.named(NAME).cloned();
    let change = match found {
        None => Change::Create {
            name,
            mode: Mode::Continuous,
            emits: true,
            definition: Bytes::from_static(b"{}"),
        },
        Some(_) if disturbs && random.chance(500) => Change::Reset { name },
        Some(_) if disturbs => Change::Disable { name, abort: false },
        Some(projection) if projection.status != RunStatus::Running => Change::Enable { name },
        Some(projection) => {
            let mut states = BTreeMap::new();
            for ((id, generation, partition), state) in projections.views {
                if (id, generation) == (projection.id.get(), projection.live.number) {
                    states.insert(partition, Fold::of_state(&state).unwrap_or_default());
                }
            }
            let after = projection.live.checkpoint.position;
            let Some(first) = fold(world, random, host, &projection, after, &mut states) else {
                return;
            };
            // Send the next step before the outcome of the first is known.
            let second = match random.chance(300) {
                true => fold(world, random, host, &projection, first.through, &mut states),
                false => None,
            };
            let first = propose(world, timeout, host, Command::Project(Box::new(first)));
            match second {
                None => first.await,
                Some(second) => {
                    tokio::join!(
                        first,
                        propose(world, timeout, host, Command::Project(Box::new(second)))
                    );
                }
            }
            return;
        }
    };
    propose(
        world,
        timeout,
        host,
        Command::Housekeeping(Housekeeping::ChangeProjection(change)),
    )
    .await;
}

/// Builds a step from the events after a position. `None` if there is nothing to fold.
fn fold(
    world: &Arc<World>,
    random: &mut Random,
    host: u64,
    projection: &Projection,
    after: Position,
    states: &mut BTreeMap<String, Fold>,
) -> Option<Step> {
    let node = world.node(host)?;
    let store = node.running()?.machine.store();
    let most = random.within(1..20) as usize;
    let mut step = Step {
        version: projection.version,
        ..Step::new(projection.id, projection.live.number, after, after)
    };
    let mut changed = BTreeMap::new();
    while step.emitted.len() < most {
        let limit = PageLimit {
            records: 50,
            bytes: usize::MAX,
        };
        let Ok(records) = store.read_forward(step.through.next(), limit);
        if records.is_empty() {
            break;
        }
        for record in &records {
            if step.emitted.len() == most {
                break;
            }
            step.through = record.position();
            if !is_source(record) {
                continue;
            }
            let state = states.entry(record.stream().to_owned()).or_default();
            *state = state.then(record.position());
            changed.insert(record.stream().to_owned(), *state);
            let event = Event::new(
                emitted_id(projection.id, projection.epoch, record.position(), 0),
                EventType::new("emitted").expect("a plain type"),
                Content::Json,
                Properties::Opaque,
                Bytes::new(),
                Bytes::from(format!("{} {}", projection.epoch, record.position())),
            );
            step.emitted
                .push((StreamName::new(EMITTED).expect("a plain name"), event));
        }
    }
    for (partition, state) in changed {
        let view = View {
            state: state.to_state(),
            result: None,
        };
        step.views
            .push((Partition::new(partition).expect("a short name"), Some(view)));
    }
    (!step.emitted.is_empty()).then_some(step)
}

async fn propose(world: &Arc<World>, timeout: Duration, host: u64, command: Command) {
    let deadline = Instant::now() + timeout;
    let encoded = Proposal::of_node(command.clone()).encode();
    let answer = ask(world, host, move |node| {
        Box::pin(async move { node.append(encoded, deadline).await })
    })
    .await;
    let told = match &command {
        Command::Project(step) => format!("a step from {} to {}", step.after, step.through),
        other => format!("{other:?}"),
    };
    world.note(format_args!("{told} at h{host}: {answer:?}"));
    let mut oracle = world.oracle();
    match answer {
        Some(Ok(Outcome::Projection(Answer::Stepped(_)))) => oracle.counts.steps += 1,
        Some(Ok(Outcome::Projection(Answer::Superseded(_)))) => oracle.counts.superseded += 1,
        Some(Ok(Outcome::Projection(_)) | Err(_)) | None => {}
        Some(Ok(other)) => oracle.fail("projections", format!("{told} was answered {other:?}")),
    }
}

/// The events that the projection reads and emits, as the history has them.
#[derive(Default)]
pub(crate) struct Causes {
    /// The events that it reads: their positions and streams.
    sources: Vec<(Position, String)>,
    /// The number of them that have caused an event, by epoch.
    emitted: BTreeMap<u32, usize>,
}

impl Causes {
    /// Takes in the next event of the history. An emitted one names its epoch and its cause.
    pub(crate) fn add(&mut self, record: &Record) -> Result<(), String> {
        if is_source(record) {
            self.sources
                .push((record.position(), record.stream().to_owned()));
        }
        if record.stream() != EMITTED {
            return Ok(());
        }
        let data = String::from_utf8_lossy(record.data_slice()).into_owned();
        let epoch = data
            .split(' ')
            .next()
            .and_then(|epoch| epoch.parse().ok())
            .unwrap_or(u32::MAX);
        let count = self.emitted.entry(epoch).or_insert(0);
        let expected = self
            .sources
            .get(*count)
            .map(|(cause, _)| format!("{epoch} {cause}"));
        *count += 1;
        if expected.as_ref() == Some(&data) {
            return Ok(());
        }
        Err(format!(
            "event {} was emitted for {data:?}, where {expected:?} is next",
            record.position()
        ))
    }

    /// Recomputes the fold from the history and compares it with what a node shows.
    pub(crate) fn verify(&self, projections: &StoredProjections) -> Result<(), String> {
        let Some(projection) = projections.registry.named(NAME) else {
            return Ok(());
        };
        let checkpoint = projection.live.checkpoint.position;
        let mut expected: BTreeMap<(u32, u32, String), Fold> = BTreeMap::new();
        for (position, stream) in self
            .sources
            .iter()
            .take_while(|(position, _)| *position <= checkpoint)
        {
            let key = (projection.id.get(), projection.live.number, stream.clone());
            let state = expected.entry(key).or_default();
            *state = state.then(*position);
        }
        let expected: BTreeMap<_, Bytes> = expected
            .into_iter()
            .map(|(key, state)| (key, state.to_state()))
            .collect();
        if expected == projections.views {
            return Ok(());
        }
        Err(format!(
            "the views up to {checkpoint} are {:?}, the fold is {expected:?}",
            projections.views
        ))
    }

    /// True if every source event has caused its event in this epoch.
    pub(crate) fn are_done(&self, projection: &Projection) -> bool {
        self.emitted.get(&projection.epoch).copied().unwrap_or(0) == self.sources.len()
    }
}

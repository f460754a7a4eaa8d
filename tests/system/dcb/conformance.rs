//! The three properties that <https://dcb.events> requires of an event store, under concurrent writers.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use proptest::prelude::*;
use proptest::sample::subsequence;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};

use super::api::{Api, Event, Item, Outcome, append_if, event, probe};
use super::nodes::{self, api_without};
use crate::support::TestCluster;

const WRITERS: usize = 20;

/// The events by which a paused node falls behind. `apply` does not search that many for one condition.
const LAG_EVENTS: usize = 1_200;

#[test]
fn the_properties_hold_on_one_node() {
    Scene::new(nodes::start(1, &[]), Fault::None).check_properties();
}

#[test]
fn the_properties_hold_while_leaders_are_killed() {
    Scene::new(nodes::start(3, &[]), Fault::KillLeader).check_properties();
}

#[test]
fn the_properties_hold_if_the_accepting_node_is_far_behind() {
    let cluster = nodes::start(3, &[]);
    let fault = Fault::Lag(cluster.follower());
    Scene::new(cluster, fault).check_properties();
}

/// What happens in the middle of each load.
#[derive(Clone, Copy)]
enum Fault {
    None,
    KillLeader,
    /// The node on this port accepts all appends. It is paused while the others commit many events.
    Lag(u16),
}

struct Scene {
    cluster: Mutex<TestCluster>,
    fault: Fault,
    readers: Api,
    writers: Api,
}

/// The progress of one load.
struct Load<'s> {
    scene: &'s Scene,
    goal: usize,
    appended: AtomicUsize,
}

impl Load<'_> {
    fn is_complete(&self) -> bool {
        self.appended.load(Ordering::Relaxed) >= self.goal
    }

    /// Sends an append. The writer whose append completes half of the load causes the fault, while the
    /// other writers continue.
    fn append(&self, writer: usize, request: &Value) -> Outcome {
        let outcome = self.scene.writers.rotated(writer).append(request);
        if let Outcome::Appended(_) = outcome
            && self.appended.fetch_add(1, Ordering::Relaxed) == self.goal / 2
        {
            self.scene.cause_fault();
        }
        outcome
    }
}

impl Scene {
    fn new(cluster: TestCluster, fault: Fault) -> Scene {
        let (readers, writers) = match fault {
            Fault::None | Fault::KillLeader => {
                (Api::new(&cluster.ports()), Api::new(&cluster.ports()))
            }
            Fault::Lag(port) => (api_without(&cluster, port), Api::new(&[port])),
        };
        Scene {
            cluster: Mutex::new(cluster),
            fault,
            readers,
            writers,
        }
    }

    fn check_properties(&self) {
        decisions_are_based_on_the_last_match(self);
        no_event_appears_between_two_that_were_seen(self);
        unrelated_writers_never_conflict(self);
    }

    fn cause_fault(&self) {
        let mut cluster = self.cluster.lock().expect("no fault has failed");
        match self.fault {
            Fault::None => {}
            Fault::KillLeader => {
                let leader = cluster.leader();
                cluster.kill(leader);
                cluster.restart(leader);
            }
            Fault::Lag(port) => {
                cluster.pause(port);
                self.readers.fill(LAG_EVENTS);
                cluster.resume(port);
            }
        }
    }

    /// Runs writers, each on a thread, until they have made `goal` appends. `turn` gets the number of its
    /// writer, the number of that writer's earlier turns, and its source of random values.
    fn run<T: Send>(
        &self,
        writers: usize,
        goal: usize,
        turn: impl Fn(&Load<'_>, usize, usize, &mut TestRunner) -> T + Sync,
    ) -> Vec<T> {
        let load = Load {
            scene: self,
            goal,
            appended: AtomicUsize::new(0),
        };
        let write = |writer: usize| {
            let mut random = TestRunner::new(Config {
                rng_seed: RngSeed::Fixed(writer as u64),
                ..Config::default()
            });
            let mut results = Vec::new();
            while results.is_empty() || !load.is_complete() {
                results.push(turn(&load, writer, results.len(), &mut random));
                assert!(results.len() < 100 * goal, "hardly any append succeeds");
            }
            results
        };
        thread::scope(|scope| {
            let write = &write;
            let threads: Vec<_> = (0..writers)
                .map(|writer| scope.spawn(move || write(writer)))
                .collect();
            let results = threads.into_iter().map(|thread| thread.join());
            results
                .flat_map(|result| result.expect("a writer has failed"))
                .collect()
        })
    }
}

fn draw<S: Strategy>(strategy: S, random: &mut TestRunner) -> S::Value {
    strategy.new_tree(random).expect("a value").current()
}

/// Returns between `min` and `max` of ten names.
fn names(prefix: &str, min: usize, max: usize) -> impl Strategy<Value = Vec<String>> + use<> {
    let all: Vec<String> = (0..10).map(|number| format!("{prefix}{number}")).collect();
    subsequence(all, min..=max)
}

fn random_query(random: &mut TestRunner) -> Vec<Item> {
    let item =
        (names("Type", 0, 4), names("tag", 0, 3)).prop_map(|(types, tags)| Item { types, tags });
    draw(proptest::collection::vec(item, 0..=3), random)
}

fn random_events(min: usize, max: usize, random: &mut TestRunner) -> Vec<Value> {
    let any_event = (names("Type", 1, 1), names("tag", 0, 3))
        .prop_map(|(types, tags)| event("decisions", &types[0], &tags));
    draw(proptest::collection::vec(any_event, min..=max), random)
}

/// A conditional append, and what became of it.
#[derive(Debug)]
struct Attempt {
    query: Vec<Item>,
    /// The position of the last match that the writer has read; 0 if there was none.
    last_match: u64,
    events: Vec<Value>,
    outcome: Outcome,
}

fn decisions_are_based_on_the_last_match(scene: &Scene) {
    const APPENDS: usize = 300;

    let attempts = scene.run(WRITERS, APPENDS, |load, writer, turn, random| {
        // All writers begin with the condition that the log is empty, so there are certainly conflicts.
        let mut query = Vec::new();
        let mut last_match = 0;
        if turn > 0 {
            query = random_query(random);
            let newest = scene.readers.rotated(writer + turn).newest(&query, 1);
            last_match = newest.first().map_or(0, |event| event.position);
        }
        let events = random_events(1, 2, random);
        let outcome = load.append(writer, &append_if(&events, &query, Some(last_match)));
        Attempt {
            query,
            last_match,
            events,
            outcome,
        }
    });

    let appended: Vec<u64> = attempts
        .iter()
        .filter_map(|attempt| match attempt.outcome {
            Outcome::Appended(position) => Some(position),
            Outcome::Conflict(_) => None,
        })
        .collect();
    let conflicts = attempts.len() - appended.len();
    assert!(appended.len() >= APPENDS, "only {} appends", appended.len());
    assert!(conflicts >= WRITERS - 1, "only {conflicts} conflicts");

    // A conflict may name an event of the fault, which can be later than every append of a writer.
    let end = scene.readers.write(&[probe()]);
    let log = scene.readers.log_through(end);
    for attempt in &attempts {
        assert_is_justified(attempt, &log);
    }
}

/// Compares the outcome of an attempt with the whole log.
fn assert_is_justified(attempt: &Attempt, log: &[Event]) {
    let is_own = |event: &&Event| attempt.events.iter().any(|own| own["id"] == event.id);
    let written: Vec<u64> = log
        .iter()
        .filter(is_own)
        .map(|event| event.position)
        .collect();
    let mut matches = log.iter().filter(|event| event.matches(&attempt.query));

    match attempt.outcome {
        Outcome::Appended(last) => {
            let first = last + 1 - attempt.events.len() as u64;
            assert_eq!(written, Vec::from_iter(first..=last), "{attempt:?}");
            let before = matches.rfind(|event| event.position < first);
            let before = before.map_or(0, |event| event.position);
            assert_eq!(before, attempt.last_match, "{attempt:?}");
        }
        Outcome::Conflict(position) => {
            assert!(written.is_empty(), "{attempt:?} wrote {written:?}");
            assert!(position > attempt.last_match, "{attempt:?}");
            assert!(
                matches.any(|event| event.position == position),
                "{attempt:?}"
            );
        }
    }
}

fn no_event_appears_between_two_that_were_seen(scene: &Scene) {
    const APPENDS: usize = 100;
    const WINDOW: usize = 6;

    // Each writer also polls, so the number of polls does not depend on the speed of a reader.
    let polls = scene.run(5, APPENDS, |load, writer, turn, random| {
        let request = json!({ "events": random_events(2, 5, random) });
        let outcome = load.append(writer, &request);
        assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
        let newest = scene.writers.rotated(writer + turn).newest(&[], WINDOW);
        let ascending = newest.iter().rev();
        ascending.map(|event| event.position).collect::<Vec<u64>>()
    });

    // A node that has restarted may be at the very beginning of the log for a moment.
    let full_polls = polls.iter().filter(|poll| poll.len() == WINDOW).count();
    assert!(full_polls >= APPENDS / 2, "only {full_polls} polls");

    // No later reader may find more between the ends of a poll than the poll did.
    let end = scene.readers.write(&[probe()]);
    let log = scene.readers.log_through(end);
    let positions: Vec<u64> = log.iter().map(|event| event.position).collect();
    let windows: BTreeSet<&[u64]> = positions.windows(WINDOW).collect();
    for poll in &polls {
        let is_contiguous = windows.contains(poll.as_slice()) || positions.starts_with(poll);
        assert!(is_contiguous, "a poll returned {poll:?}");
    }
}

fn unrelated_writers_never_conflict(scene: &Scene) {
    const APPENDS: usize = 200;

    let appends = scene.run(WRITERS, APPENDS, |load, writer, turn, _| {
        let tag = format!("unrelated:{writer}:{turn}");
        let events = [event("unrelated", "Unrelated", &[&tag])];
        let request = append_if(&events, &[Item::new(&[], &[&tag])], None);
        match load.append(writer, &request) {
            Outcome::Appended(position) => (position, vec![tag]),
            conflict @ Outcome::Conflict(_) => panic!("{conflict:?} for the new tag {tag}"),
        }
    });
    assert!(appends.len() >= APPENDS, "only {} appends", appends.len());

    // Each of them is in the log once, also if it was retried.
    let acknowledged = BTreeSet::from_iter(appends);
    let (end, _) = acknowledged.last().expect("there were appends");
    let mut log = scene.readers.log_through(*end);
    log.retain(|event| event.event_type == "Unrelated");
    let found: BTreeSet<_> = log
        .into_iter()
        .map(|event| (event.position, event.tags))
        .collect();
    assert_eq!(found, acknowledged);
}

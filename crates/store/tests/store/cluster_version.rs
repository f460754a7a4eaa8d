//! Cluster versions: which rules hold from which event on, and what a node does that does not know
//! them.

use std::io;

use annals_core::cluster_version::{self, ClusterVersion};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Outcome,
    Position, Properties, StreamName,
};
use annals_store::verify::{Audience, Problems, verify};
use annals_store::{CatchUpError, Direction, Error, OpenError, Options, PageLimit, Record, Store};
use bytes::Bytes;
use tempfile::TempDir;
use uuid::Uuid;

use crate::common::{apply_rest, assert_equal, filler, mark, proposals, small};

struct Nobody;

impl Audience for Nobody {
    fn event(&mut self, _: &Record) -> io::Result<()> {
        Ok(())
    }
    fn progress(&mut self, _: &'static str, _: u64, _: u64) {}
}

fn version(number: u16) -> ClusterVersion {
    ClusterVersion::new(number).expect("not below the oldest")
}

fn store(newest: u16) -> (TempDir, Store) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = open(&data, newest).expect("opens");
    (data, store)
}

fn open(data: &TempDir, newest: u16) -> Result<Store, OpenError> {
    Store::open(
        data.path(),
        Options {
            newest_cluster_version: version(newest),
            ..small()
        },
    )
}

fn entry(command: impl Into<Command>) -> Batch {
    Batch {
        stamped: annals_core::Timestamp::from_ticks(1_000),
        proposals: proposals(vec![command.into()]),
    }
}

fn raise(to: u16) -> Batch {
    entry(Housekeeping::RaiseClusterVersion { to: version(to) })
}

/// A log in which the rules are raised once, between other events.
fn raised() -> Vec<Batch> {
    vec![filler("a-1", 1, 5), raise(4), filler("a-1", 100, 5)]
}

#[test]
fn the_cluster_version_rises_one_at_a_time_and_persists() {
    let (data, store) = store(9);
    let answers: Vec<Outcome> = (1..)
        .zip([3, 3, 4, 4, 6, 5])
        .flat_map(|(index, to)| store.apply(mark(index), Some(raise(to))).expect("applied"))
        .collect();
    assert_eq!(
        answers,
        [3, 3, 4, 4, 4, 5].map(|now| Outcome::ClusterVersion(version(now)))
    );
    assert_eq!(
        store.tail(),
        Position::new(3),
        "an event for each that was applied"
    );
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    let events = store
        .read_all(Position::START, Direction::Forward, all)
        .expect("readable");
    let told: Vec<_> = events
        .iter()
        .map(|event| (event.stream().to_owned(), event.data()))
        .collect();
    assert_eq!(
        told,
        [r#"{"version":3}"#, r#"{"version":4}"#, r#"{"version":5}"#]
            .map(|data| (cluster_version::STREAM.to_owned(), Bytes::from(data)))
    );
    drop(store);
    assert_eq!(
        open(&data, 5).expect("opens").registers().cluster_version(),
        version(5)
    );
}

#[test]
fn only_the_first_event_of_a_log_skips_versions() {
    let (_data, new) = store(5);
    assert!(new.cluster_versions().is_log_empty);
    let outcomes = new.apply(mark(1), Some(raise(5))).expect("applied");
    assert_eq!(outcomes, [Outcome::ClusterVersion(version(5))]);
    assert_eq!(new.tail(), Position::new(1));
    assert!(!new.cluster_versions().is_log_empty);

    let (_data, old) = store(5);
    apply_rest(&old, &[filler("a-1", 1, 1), raise(5)]);
    assert_eq!(old.registers().cluster_version(), ClusterVersion::OLDEST);
}

#[test]
fn an_unsupported_cluster_version_is_neither_applied_nor_opened() {
    let (data, store) = store(3);
    store
        .apply(mark(1), Some(filler("a-1", 1, 5)))
        .expect("applied");
    let rejected = store.apply(mark(2), Some(raise(4)));
    assert!(
        matches!(rejected, Err(Error::ClusterVersion { .. })),
        "{rejected:?}"
    );
    assert!(matches!(
        store.apply(mark(3), Some(filler("a-1", 9, 1))),
        Err(Error::Stopped)
    ));
    drop(store);

    let store = open(&data, 4).expect("nothing of it was applied");
    assert_eq!(
        (store.mark(), store.registers().cluster_version()),
        (Some(mark(1)), ClusterVersion::OLDEST)
    );
    apply_rest(&store, &raised());
    drop(store);
    let rejected = open(&data, 3);
    assert!(
        matches!(rejected, Err(OpenError::ClusterVersion { .. })),
        "{rejected:?}"
    );
}

#[test]
fn a_catch_up_derives_the_cluster_version_from_the_events() {
    let (_leader_data, leader) = store(4);
    apply_rest(&leader, &raised());
    leader.flush().expect("flushed");
    let point = leader
        .durable()
        .expect("readable")
        .expect("something was applied");
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    let records = leader
        .read_all(Position::START, Direction::Forward, all)
        .expect("readable");
    let records: Vec<Bytes> = records
        .iter()
        .map(|record| record.encoded().clone())
        .collect();

    let (follower_data, follower) = store(4);
    let mut catch_up = follower.begin_catch_up().expect("begins");
    catch_up.ingest(records.clone()).expect("it follows");
    catch_up
        .finish(point.mark, &point.residue)
        .expect("the same log");
    assert_equal(&follower, &leader);
    assert_eq!(follower.registers(), leader.registers());
    follower.flush().expect("flushed");
    drop(follower);
    let mut problems = Problems::default();
    verify(follower_data.path(), &mut problems, &mut Nobody).expect("nobody listens");
    assert!(problems.is_empty(), "{problems:?}");

    let (_earlier_data, earlier) = store(3);
    let rejected = earlier.begin_catch_up().expect("begins").ingest(records);
    assert!(
        matches!(
            rejected,
            Err(CatchUpError::Store(Error::ClusterVersion { .. }))
        ),
        "{rejected:?}"
    );
}

#[test]
fn an_appended_event_raises_nothing() {
    let (_data, store) = store(4);
    let event = Event::new(
        EventId::new(Uuid::from_u128(1)).expect("not nil"),
        EventType::new(cluster_version::RAISED).expect("a type"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from_static(br#"{"version":4}"#),
    );
    let stream = StreamName::new(cluster_version::STREAM).expect("a name");
    let append = Command::Append(Append::single(stream, Expected::Any, vec![event]));
    store.apply(mark(1), Some(entry(append))).expect("applied");
    assert_eq!(store.registers().cluster_version(), ClusterVersion::OLDEST);
}

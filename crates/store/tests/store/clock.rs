//! What a store does after a clock that was a year ahead has got into its log.

use std::time::{Duration, SystemTime};

use annals_core::lease::{Acquire, SECONDS_MAX};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Position,
    Properties, StreamName, Timestamp,
};
use annals_store::{ClockSource, ScanLimit, Store};
use bytes::Bytes;
use tempfile::TempDir;
use uuid::Uuid;

use crate::common::{filler, first_entry, mark, proposals, small};

const HOUR: u64 = 3_600;
const YEAR: u64 = 365 * 24 * HOUR;

fn real() -> Timestamp {
    SystemTime::now().into()
}

fn a_year_ahead() -> Timestamp {
    real().plus_seconds(YEAR)
}

fn apply(store: &Store, stamped: Timestamp, batch: Batch) {
    let index = store.mark().map_or(1, |last| last.index + 1);
    let batch = Batch { stamped, ..batch };
    store.apply(mark(index), Some(batch)).expect("applied");
}

fn batch_of(command: Command) -> Batch {
    Batch {
        stamped: Timestamp::default(),
        proposals: proposals(vec![command]),
    }
}

/// Returns a store whose stream `a-1` keeps events for an hour. At position 2 is one that has
/// expired, and at position 3 one that has not.
fn store() -> (TempDir, Store) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let metadata = Event::new(
        EventId::new(Uuid::from_u128(u128::MAX)).expect("not nil"),
        EventType::new("$metadata").expect("a type"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from_static(br#"{"$maxAge":3600}"#),
    );
    let metastream = StreamName::new("a-1").expect("a name").metastream();
    let append = Append::single(metastream, Expected::Any, vec![metadata]);
    let long_ago = real().minus_seconds(3 * HOUR);
    apply(&store, long_ago, batch_of(Command::Append(append)));
    apply(&store, long_ago, filler("a-1", 1, 1));
    apply(&store, real().minus_seconds(600), filler("a-1", 2, 1));
    (data, store)
}

/// Starts a scavenge at this time, and returns the positions that it reclaims.
fn scavenge(store: &Store, started: Timestamp) -> Vec<u64> {
    let id = Uuid::from_u128(1);
    let start = Command::Housekeeping(Housekeeping::StartScavenge { id });
    apply(store, started, batch_of(start));
    let mut scavenge = store.registers().scavenge.expect("started");
    let limit = ScanLimit {
        records: 100,
        bytes: usize::MAX,
    };
    let mut positions = Vec::new();
    while scavenge.cursor < scavenge.point {
        let gone = store.find_certainly_gone(&scavenge, limit);
        let step = gone.expect("readable").step;
        assert!(step.through > scavenge.cursor);
        scavenge.cursor = step.through;
        positions.extend(step.positions.iter().map(|position| position.get()));
    }
    positions
}

#[test]
fn a_scavenge_after_a_restart_does_not_count_the_downtime() {
    let (_data, store) = store();
    store.set_clock(ClockSource {
        machine: a_year_ahead,
        is_restart: true,
        ..ClockSource::default()
    });
    assert_eq!(scavenge(&store, store.now()), [2]);
}

#[test]
fn the_time_since_an_event_with_a_held_clock_is_no_downtime() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    apply(&store, real(), first_entry());
    let created = store.created(store.tail()).expect("readable");
    assert_eq!(created, Some(Timestamp::default()));

    let restarted = real();
    store.set_clock(ClockSource {
        is_restart: true,
        ..ClockSource::default()
    });
    assert!(store.certain_time().expect("readable") >= restarted);
}

#[test]
fn a_scavenge_after_a_jump_reclaims_what_has_really_expired() {
    let (_data, store) = store();
    apply(&store, a_year_ahead(), filler("a-1", 3, 1));
    let later = a_year_ahead().plus_seconds(2 * HOUR);
    apply(&store, later, filler("a-1", 4, 1));
    assert!(store.now() >= later);
    assert_eq!(scavenge(&store, store.now()), [2, 4]);
}

#[test]
fn a_lease_that_was_taken_under_a_wrong_clock_expires() {
    let (_data, store) = store();
    let acquire = |node, boot, seconds| {
        let request = Acquire {
            node,
            boot: Uuid::from_u128(boot),
            seconds,
        };
        batch_of(Housekeeping::AcquireLease(request).into())
    };
    let holder = || store.registers().lease.expect("granted").node;

    // No stall of this test outlasts the first lease.
    apply(&store, a_year_ahead(), acquire(1, 1, SECONDS_MAX));
    apply(&store, store.now(), acquire(2, 1, 1));
    assert_eq!(holder(), 1);

    // Another boot of the node takes it over for a second. A stall only adds to the time that passes.
    apply(&store, store.now(), acquire(1, 2, 1));
    let lease = store.registers().lease.expect("granted");
    assert!(lease.since > real().plus_seconds(YEAR / 2));
    std::thread::sleep(Duration::from_millis(1_200));
    apply(&store, store.now(), acquire(2, 1, 1));
    assert_eq!(holder(), 2);
}

#[test]
fn a_real_time_after_a_jump_is_ambiguous() {
    let (_data, store) = store();
    let is_ambiguous = |time| store.is_ambiguous(time).expect("readable");
    assert!(!is_ambiguous(real()));

    apply(&store, a_year_ahead(), filler("a-1", 3, 1));
    assert!(is_ambiguous(real()));
    assert!(!is_ambiguous(real().minus_seconds(HOUR)));
    for position in 1..=4 {
        let created = store.created(Position::new(position)).expect("readable");
        assert!(!is_ambiguous(created.expect("an event")), "{position}");
    }
}

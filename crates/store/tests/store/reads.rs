//! Reads from a store, whatever was applied to it and whenever it was flushed or opened again.

use std::ops::ControlFlow;

use annals_core::{Batch, Position, Revision, StreamName, Timestamp};
use annals_store::{Direction, IndexName, Options, PageLimit, Store};
use proptest::prelude::*;

use crate::common;
use crate::common::{
    NEWEST_CLUSTER_VERSION, Reference, any_batch, apply_rest, assert_store_is, filler, first_entry,
    mark, proposals, small, workload,
};

#[derive(Clone, Debug)]
enum Step {
    Apply(Batch),
    ApplyNothing,
    Flush,
    Reopen,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => any_batch().prop_map(Step::Apply),
        1 => Just(Step::ApplyNothing),
        1 => Just(Step::Flush),
        1 => Just(Step::Reopen),
    ]
}

fn agrees(steps: Vec<Step>, options: &Options) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let mut store = Store::open(data.path(), options.clone()).expect("opens");
    let mut reference = Reference::default();
    for step in std::iter::once(Step::Apply(first_entry())).chain(steps) {
        match step {
            Step::Apply(batch) => {
                let expected = reference.apply(&batch);
                let outcomes = store
                    .apply(common::mark(reference.applied), Some(batch))
                    .expect("applied");
                assert_eq!(outcomes, expected);
            }
            Step::ApplyNothing => {
                reference.applied += 1;
                assert_eq!(
                    store
                        .apply(common::mark(reference.applied), None)
                        .expect("applied"),
                    []
                );
            }
            Step::Flush => assert_eq!(store.flush().expect("flushed"), reference.mark()),
            Step::Reopen => {
                drop(store);
                store = Store::open(data.path(), options.clone()).expect("opens again");
                assert_eq!(store.mark(), reference.mark(), "a clean stop loses nothing");
            }
        }
    }
    assert_store_is(&store, &reference);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(120))]

    #[test]
    fn a_store_returns_the_same_results_as_the_reference(steps in proptest::collection::vec(any_step(), 1..25)) {
        agrees(steps, &small());
    }

    #[test]
    fn results_are_the_same_when_everything_is_in_memory(steps in proptest::collection::vec(any_step(), 1..15)) {
        agrees(steps, &Options { newest_cluster_version: NEWEST_CLUSTER_VERSION, ..Options::default() });
    }
}

#[test]
fn long_lists_are_read_in_full() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let mut reference = Reference::default();
    let entries = workload(80);
    for batch in &entries {
        reference.apply(batch);
    }
    apply_rest(&store, &entries);
    assert_store_is(&store, &reference);
}

#[test]
fn a_scan_does_not_overwrite_the_records_that_its_visitor_keeps() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    store
        .apply(mark(1), Some(filler("a-1", 1, 50)))
        .expect("applied");
    let limit = PageLimit {
        records: 100,
        bytes: usize::MAX,
    };
    let mut kept = Vec::new();
    let stopped = store.scan_all(Position::START, limit, |record| {
        let position = record.position().get();
        if position.is_multiple_of(3) {
            kept.push(record.clone());
        }
        match position {
            40 => ControlFlow::Break("stopped"),
            _ => ControlFlow::Continue(()),
        }
    });
    assert_eq!(stopped.expect("readable"), Some("stopped"));
    let stored = |position| store.record(Position::new(position)).expect("readable");
    let expected: Vec<_> = (3..40).step_by(3).filter_map(stored).collect();
    assert_eq!(kept.len(), 13);
    assert_eq!(kept, expected);
}

#[test]
fn readers_are_not_disturbed_by_what_is_applied_meanwhile() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let entries = workload(400);
    let limit = PageLimit {
        records: 100,
        bytes: usize::MAX,
    };
    std::thread::scope(|scope| {
        let forward = || {
            let mut at = Position::new(1);
            while store.mark().is_none_or(|mark| mark.index < 400) || at <= store.tail() {
                for record in store
                    .read_all(at, Direction::Forward, limit)
                    .expect("readable")
                {
                    assert_eq!(record.position(), at);
                    at = at.next();
                }
            }
        };
        let streams = || {
            let stream = StreamName::new("a-7").expect("a name");
            while store.mark().is_none_or(|mark| mark.index < 400) {
                let view = store.view(&stream, Timestamp::default()).expect("readable");
                let page = store
                    .read_stream(&view, Revision::TOMBSTONE, Direction::Backward, limit)
                    .expect("readable");
                assert!(
                    page.records
                        .iter()
                        .is_sorted_by_key(|record| std::cmp::Reverse(record.revision()))
                );
                if let (Some(first), annals_core::State::Live(last)) =
                    (page.records.first(), view.state)
                {
                    assert_eq!(
                        first.revision(),
                        last,
                        "the head is there as soon as it is told"
                    );
                }
            }
        };
        scope.spawn(forward);
        scope.spawn(streams);
        apply_rest(&store, &entries);
    });
}

#[test]
fn a_stream_snapshot_reflects_one_position_despite_concurrent_applies() {
    const ENTRIES: u64 = 4_000;
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let is_applied = || store.mark().is_some_and(|mark| mark.index == ENTRIES);
    let position = |stream: &StreamName, revision: u64| {
        let record = store
            .record_at(stream, Revision::saturating(revision))
            .expect("readable");
        record.map(|record| record.position())
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let stream = StreamName::new("a-1").expect("a name");
            for at_hand in [false, true].into_iter().cycle() {
                if is_applied() {
                    break;
                }
                let snapshot = match at_hand {
                    false => Some(
                        store
                            .snapshot(&stream, Timestamp::default())
                            .expect("readable"),
                    ),
                    true => store.try_snapshot(&stream, Timestamp::default()),
                };
                let Some(snapshot) = snapshot else { continue };
                let next = snapshot.view.head.last.map_or(0, |last| last.get() + 1);
                let newest = next.checked_sub(1).and_then(|last| position(&stream, last));
                assert!(
                    newest.is_none_or(|newest| newest <= snapshot.as_of),
                    "{newest:?} is beyond {}",
                    snapshot.as_of
                );
                let following = position(&stream, next);
                assert!(
                    following.is_none_or(|following| following > snapshot.as_of),
                    "{following:?} was missed"
                );
            }
        });
        scope.spawn(|| {
            let index =
                IndexName::parse(&StreamName::new("$ce-a").expect("a name")).expect("an index");
            let limit = PageLimit {
                records: 1,
                bytes: 1,
            };
            while !is_applied() {
                let (as_of, len) = store.index_snapshot(&index).expect("readable");
                let entry = |number| {
                    store
                        .read_index(&index, number, Direction::Forward, limit)
                        .expect("readable")
                };
                let newest = len
                    .checked_sub(1)
                    .map(|last| entry(last)[0].record.position());
                assert!(
                    newest.is_none_or(|newest| newest <= as_of),
                    "{newest:?} is beyond {as_of}"
                );
                let following = entry(len).first().map(|link| link.record.position());
                assert!(
                    following.is_none_or(|following| following > as_of),
                    "{following:?} was missed"
                );
            }
        });
        for entry in 1..=ENTRIES {
            let stream = if entry % 3 == 0 { "b-1" } else { "a-1" };
            store
                .apply(mark(entry), Some(filler(stream, u128::from(entry) * 10, 2)))
                .expect("applied");
        }
    });
}

#[test]
fn an_event_is_hidden_once_it_is_older_than_the_maximum_age() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let seconds = |seconds: u64| Timestamp::from_ticks(seconds * Timestamp::TICKS_PER_SECOND);
    let stream = StreamName::new("a-1").expect("a name");
    for second in 1..=9 {
        // Event n is created in second n.
        let batch = Batch {
            stamped: seconds(second),
            ..filler("a-1", second.into(), 1)
        };
        store.apply(mark(second), Some(batch)).expect("applied");
    }
    let metadata = annals_core::Event::new(
        annals_core::EventId::new(uuid::Uuid::from_u128(99)).expect("not nil"),
        annals_core::EventType::new("$metadata").expect("a type"),
        annals_core::Content::Json,
        annals_core::Properties::Opaque,
        bytes::Bytes::new(),
        bytes::Bytes::from_static(br#"{"$maxAge":3}"#),
    );
    let append = annals_core::Append::single(
        stream.metastream(),
        annals_core::Expected::Any,
        vec![metadata],
    );
    let batch = Batch {
        stamped: seconds(9),
        proposals: proposals(vec![annals_core::Command::Append(append)]),
    };
    store.apply(mark(10), Some(batch)).expect("applied");
    let limit = PageLimit {
        records: 100,
        bytes: usize::MAX,
    };
    // A clock that is behind the latest event counts as being at it.
    for (now, visible) in [(0, 6..=9), (9, 6..=9), (10, 7..=9), (12, 9..=9)] {
        let view = store.view(&stream, seconds(now)).expect("readable");
        for (direction, from) in [
            (Direction::Forward, Revision::FIRST),
            (Direction::Backward, Revision::TOMBSTONE),
        ] {
            let page = store
                .read_stream(&view, from, direction, limit)
                .expect("readable");
            let mut created: Vec<_> = page.records.iter().map(|record| record.created()).collect();
            created.sort_unstable();
            assert_eq!(
                created,
                visible.clone().map(seconds).collect::<Vec<_>>(),
                "at second {now}"
            );
            assert_eq!(page.next, None);
        }
    }
    let view = store.view(&stream, seconds(13)).expect("readable");
    assert!(
        store
            .read_stream(&view, Revision::FIRST, Direction::Forward, limit)
            .expect("readable")
            .records
            .is_empty()
    );
}

#[test]
fn non_blocking_reads_succeed_only_from_memory() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), Options::default()).expect("opens");
    apply_rest(&store, &workload(80));
    let stream = StreamName::new("a-7").expect("a name");
    let now = Timestamp::default();
    let limit = PageLimit {
        records: 100,
        bytes: usize::MAX,
    };
    let snapshot = store.snapshot(&stream, now).expect("readable");
    assert_eq!(store.try_snapshot(&stream, now), Some(snapshot.clone()));
    let read = store
        .read_stream(&snapshot.view, Revision::FIRST, Direction::Forward, limit)
        .expect("readable");
    assert!(!read.records.is_empty());
    let at_hand = |store: &Store| {
        store
            .try_read_stream(&snapshot.view, Revision::FIRST, Direction::Forward, limit)
            .expect("readable")
    };
    assert_eq!(at_hand(&store), Some(read));
    drop(store);
    let store = Store::open(data.path(), Options::default()).expect("opens again");
    assert_eq!(
        (store.try_snapshot(&stream, now), at_hand(&store)),
        (None, None),
        "it would have to be read from disk"
    );
}

#[test]
fn a_stream_that_grows_is_read_to_its_end_each_time() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let stream = StreamName::new("a-1").expect("a name");
    let limit = PageLimit {
        records: 1_000,
        bytes: usize::MAX,
    };
    let mut written = 0;
    // Beyond what is remembered of a list, with events of others between its own.
    for entry in 1..=120 {
        let name = if entry % 4 == 0 { "b-1" } else { "a-1" };
        store
            .apply(mark(entry), Some(filler(name, u128::from(entry) * 10, 2)))
            .expect("applied");
        written += if name == "a-1" { 2 } else { 0 };
        let view = store.view(&stream, Timestamp::default()).expect("readable");
        for (direction, from) in [
            (Direction::Forward, Revision::FIRST),
            (Direction::Backward, Revision::TOMBSTONE),
        ] {
            let read = store
                .read_stream(&view, from, direction, limit)
                .expect("readable")
                .records;
            let mut revisions: Vec<u64> =
                read.iter().map(|record| record.revision().get()).collect();
            revisions.sort_unstable();
            assert_eq!(
                revisions,
                (0..written).collect::<Vec<_>>(),
                "{direction:?} after entry {entry}"
            );
            assert!(read.iter().all(|record| record.stream() == "a-1"));
        }
    }
}

#[test]
fn records_are_found_however_far_apart_they_are() {
    const EVENTS: u64 = 5_000;
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let applied = store.apply(mark(1), Some(filler("a-1", 1, EVENTS)));
    applied.expect("applied");
    store.flush().expect("flushed");
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    let log = store.read_all(Position::START, Direction::Forward, all);
    let log = log.expect("read");

    // Bursts of neighbours, at distances on both sides of each limit between scans and lookups.
    for period in [1, 6, 7, 10, 30, 64, 65, 100] {
        for burst in [1, 3, 4, 12] {
            let mut wanted = log.clone();
            wanted.retain(|record| record.position().get() % period < burst);
            for direction in [Direction::Forward, Direction::Backward] {
                if direction == Direction::Backward {
                    wanted.reverse();
                }
                let positions: Vec<Position> =
                    wanted.iter().map(|record| record.position()).collect();
                let found = store.records_at(&positions, all).expect("read");
                assert_eq!(found, wanted, "{burst} of every {period}, {direction:?}");
            }
        }
    }
}

#[test]
fn the_reads_of_scans_add_no_records_to_the_block_cache() {
    const EVENTS: u64 = 5_000;
    let data = tempfile::tempdir().expect("a temporary directory");
    let options = Options {
        ring_bytes: 0,
        ..Options::default()
    };
    let store = Store::open(data.path(), options).expect("opens");
    let applied = store.apply(mark(1), Some(filler("a-1", 1, EVENTS)));
    applied.expect("applied");
    store.flush().expect("flushed");
    let cached = || store.statistics().block_cache_bytes;
    let before = cached();
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };

    for step in [1, 500] {
        let positions: Vec<Position> = (1..=EVENTS).step_by(step).map(Position::new).collect();
        let records = store.records_at(&positions, all).expect("read");
        assert!(records.iter().map(|record| record.position()).eq(positions));
    }
    for (from, direction) in [(1, Direction::Forward), (EVENTS, Direction::Backward)] {
        let records = store.read_all(Position::new(from), direction, all);
        assert_eq!(records.expect("read").len() as u64, EVENTS);
    }
    assert_eq!(cached(), before);

    // The measurement works: a read of an index does fill the cache.
    let index = IndexName::Category("a".to_owned());
    let read = store.read_index(&index, 0, Direction::Forward, all);
    read.expect("read");
    assert!(cached() > before);
}

#[test]
fn a_head_that_was_looked_up_follows_later_appends() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let stream = StreamName::new("later").expect("valid");
    let last = |store: &Store| store.head(&stream).expect("read").last;
    let mut entries = (1..).zip([first_entry(), filler("later", 1, 1), filler("later", 2, 1)]);

    // The first lookup finds no stream. The second one follows a restart, and reads the database.
    for (count, before) in [(2, None), (1, Revision::new(0))] {
        let store = Store::open(data.path(), small()).expect("opens");
        assert_eq!(last(&store), before);
        for (index, batch) in entries.by_ref().take(count) {
            store.apply(mark(index), Some(batch)).expect("applied");
        }
        let after = last(&store);
        assert!(after > before);
        store.flush().expect("flushed");
        assert_eq!(last(&store), after);
    }
}

//! Reclaiming: what goes, what stays, and that all stores come to the same.

use std::collections::BTreeMap;
use std::io;

use annals_core::scavenge::Phase;
use annals_core::tag::Tag;
use annals_core::{
    Batch, Command, Expected, Housekeeping, Outcome, Position, Revision, StreamName, Timestamp,
};
use annals_store::verify::{Audience, Problems, verify};
use annals_store::{CatchUp, Direction, IndexName, ListName, PageLimit, Record, ScanLimit, Store};
use bytes::Bytes;
use proptest::prelude::*;
use tempfile::TempDir;
use uuid::Uuid;

use crate::common::{
    Reference, any_batch, apply_rest, assert_equal, filler, mark, proposals, pull_views, small,
    started, workload,
};

const ALL: PageLimit = PageLimit {
    records: usize::MAX,
    bytes: usize::MAX,
};

fn store() -> (TempDir, Store) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    (data, store)
}

/// A store, the entries that were applied to it, and the model that they were applied
/// to as well.
struct Run {
    store: Store,
    entries: Vec<Batch>,
    reference: Reference,
}

impl Run {
    fn new(store: Store) -> Run {
        Run {
            store,
            entries: Vec::new(),
            reference: Reference::default(),
        }
    }

    /// Applies an entry; nothing that is reclaimed changes what becomes of it.
    fn apply(&mut self, batch: Batch) -> Vec<Outcome> {
        let expected = self.reference.apply(&batch);
        self.entries.push(batch.clone());
        let outcomes = self
            .store
            .apply(mark(self.entries.len() as u64), Some(batch))
            .expect("applied");
        assert_eq!(outcomes, expected);
        outcomes
    }

    fn command(&mut self, command: Command) -> Outcome {
        let batch = Batch {
            stamped: self.store.newest_time(),
            proposals: proposals(vec![command]),
        };
        self.apply(batch).remove(0)
    }

    fn start(&mut self, id: u128) {
        self.command(Command::Housekeeping(Housekeeping::StartScavenge {
            id: Uuid::from_u128(id),
        }));
    }

    /// Applies one step as the leader does. False if no scavenge runs.
    fn step(&mut self, records: usize) -> bool {
        let Some(scavenge) = self
            .store
            .registers()
            .scavenge
            .filter(annals_core::Scavenge::is_running)
        else {
            return false;
        };
        let limit = ScanLimit {
            records,
            bytes: usize::MAX,
        };
        let gone = self.store.find_gone(&scavenge, limit).expect("readable");
        assert!(gone.step.through > scavenge.cursor, "it gets on");
        let found = gone.step.positions.clone();
        let step = Batch {
            stamped: self.store.newest_time(),
            proposals: proposals(vec![Command::Housekeeping(Housekeeping::Reclaim(
                gone.step,
            ))]),
        };
        let next = mark(self.entries.len() as u64 + 1);
        assert_eq!(
            self.store.try_apply(next, step.clone()).expect("applied"),
            None,
            "it may read much"
        );
        self.apply(step);
        assert!(
            found.iter().all(|at| self.reference.reclaimed.contains(at)),
            "nothing came between looking and deciding"
        );
        true
    }

    fn scavenge(&mut self, id: u128) {
        self.start(id);
        while self.step(7) {}
    }

    /// Asserts that exactly what the model reclaimed is gone from the store.
    fn assert_reclaimed(&self) {
        assert_eq!(
            self.store.registers().scavenge,
            self.reference.registers.scavenge
        );
        let records = self
            .store
            .read_all(Position::START, Direction::Forward, ALL)
            .expect("readable");
        for record in records {
            let at = record.position();
            let reclaimed = self.reference.reclaimed.contains(&at);
            assert_eq!(record.is_reclaimed(), reclaimed, "{at}");
            assert_eq!(
                self.store.record(at).expect("readable").is_none(),
                reclaimed,
                "{at}"
            );
            let stream = record.stream_name();
            let by_revision = self
                .store
                .record_at(&stream, record.revision())
                .expect("readable");
            assert_eq!(by_revision.is_none(), reclaimed, "{at}");
            if reclaimed && !stream.is_metastream() {
                assert!(
                    record.data().is_empty() && record.metadata().is_empty(),
                    "{at}"
                );
            }
        }
        assert_skips(&self.store);
    }
}

/// Asserts that readers skip exactly the stubs that they are not shown, except the first entry of a list.
fn assert_skips(store: &Store) {
    let log = records(store);
    let mut streams: BTreeMap<String, Vec<&Record>> = BTreeMap::new();
    let mut tags: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for record in &log {
        if record.revision() != Revision::TOMBSTONE {
            let stream = record.stream().to_owned();
            streams.entry(stream).or_default().push(record);
        }
        for tag in record.tags() {
            tags.entry(tag).or_default().push(record);
        }
    }

    // `shown` has the positions of the entries that are not skipped.
    let check = |list: ListName<'_>, shown: Vec<Position>| {
        // In a long log, a sample of the starts is enough.
        for from in log
            .iter()
            .map(Record::position)
            .step_by(1 + log.len() / 100)
        {
            let next = |direction| {
                store
                    .next_unskipped(list, from, direction)
                    .expect("readable")
            };
            let after = shown.iter().copied().find(|at| *at >= from);
            let before = shown.iter().copied().rfind(|at| *at <= from);
            assert_eq!(next(Direction::Forward), after, "{list:?} from {from}");
            assert_eq!(next(Direction::Backward), before, "{list:?} from {from}");
        }
    };
    let unskipped = |entries: &[&Record], reports_deletions: bool| {
        let mut shown = Vec::new();
        for record in entries {
            let is_deletion = reports_deletions && record.deleted_stream().is_some();
            if shown.is_empty() || !record.is_reclaimed() || is_deletion {
                shown.push(record.position());
            }
        }
        shown
    };
    let whole = log.iter().filter(|record| !record.is_reclaimed());
    check(ListName::Log, whole.map(Record::position).collect());
    for (stream, entries) in &streams {
        if entries.iter().any(|record| record.is_reclaimed()) {
            check(ListName::Stream(&name(stream)), unskipped(entries, false));
        }
    }
    for (tag, entries) in &tags {
        let tag = Tag::new(*tag).expect("a tag");
        check(ListName::Tag(&tag), unskipped(entries, false));
    }
    for (index, reports_deletions) in [
        ("$ce-a", true),
        ("$et-$deleted", true),
        ("$et-One", false),
        ("$et-$metadata", false),
        ("$bc-x", false),
        ("$streams", false),
    ] {
        let index = IndexName::parse(&name(index)).expect("an index");
        let links = store.read_index(&index, 0, Direction::Forward, ALL);
        let links = links.expect("readable");
        let entries: Vec<&Record> = links.iter().map(|link| &link.record).collect();
        check(
            ListName::Index(&index),
            unskipped(&entries, reports_deletions),
        );
    }
}

fn durable(store: &Store) -> annals_store::Durable {
    store.flush().expect("flushed");
    store
        .durable()
        .expect("readable")
        .expect("something was applied")
}

fn records(store: &Store) -> Vec<Record> {
    store
        .read_all(Position::START, Direction::Forward, ALL)
        .expect("readable")
}

/// Takes over what is durable on another node, as of `point`. That node may be further.
fn take_over(mut catch_up: CatchUp, from: &Store, point: annals_store::Durable) {
    let known = catch_up.position();
    let there = records(from);
    if catch_up.lacks_stubs(&point.residue).expect("readable") {
        let stubs = there
            .iter()
            .filter(|record| record.is_reclaimed() && record.position() <= known);
        let stubs: Vec<Bytes> = stubs.map(|record| record.encoded().clone()).collect();
        for chunk in stubs.chunks(3) {
            catch_up
                .reclaim(chunk.to_vec())
                .expect("stubs of what is here");
        }
    }
    let missing = there
        .iter()
        .filter(|record| record.position() > known && record.position() <= point.position);
    let missing: Vec<Bytes> = missing.map(|record| record.encoded().clone()).collect();
    for chunk in missing.chunks(5) {
        catch_up.ingest(chunk.to_vec()).expect("it follows");
    }
    pull_views(&mut catch_up, from, &point.residue);
    catch_up
        .finish(point.mark, &point.residue)
        .expect("the same log");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    // One that applied everything, one that applied it again after a restart, one that
    // began empty, one that knew the beginning whole: all hold the same bytes, and
    // nothing that is decided later tells them apart.
    #[test]
    fn a_store_that_caught_up_has_reclaimed_the_same_events(
        before in proptest::collection::vec(any_batch(), 1..10),
        steps in proptest::collection::vec((1..9usize, proptest::option::of(any_batch())), 0..12),
        after in proptest::collection::vec(any_batch(), 0..6),
        known in 0..20usize,
        taken in 0..30usize,
    ) {
        let (_data, leader) = store();
        let mut run = Run::new(leader.clone());
        for batch in started(before) {
            run.apply(batch);
        }
        run.start(1);
        let mut points = vec![(run.entries.len(), durable(&leader))];
        for (records, batch) in steps {
            run.step(records);
            if let Some(batch) = batch {
                run.apply(batch);
            }
            points.push((run.entries.len(), durable(&leader)));
        }
        while run.step(20) {}
        for batch in after {
            run.apply(batch);
        }
        run.scavenge(2);
        run.assert_reclaimed();

        // From a point of the past, although the leader has reclaimed more since.
        let (applied, point) = points.swap_remove(taken % points.len());
        let known = known.min(applied - 1);
        for known in [0, known] {
            let (data, follower) = store();
            apply_rest(&follower, &run.entries[..known]);
            take_over(follower.begin_catch_up().expect("begins"), &leader, point.clone());
            apply_rest(&follower, &run.entries);
            assert_equal(&follower, &leader);
            prop_assert_eq!(follower.registers().scavenge, leader.registers().scavenge);
            drop(follower);
            let follower = Store::open(data.path(), small()).expect("opens again");
            assert_skips(&follower);
            assert_equal(&follower, &leader);
            prop_assert_eq!(follower.registers().scavenge, leader.registers().scavenge);
        }
        let (data, again) = store();
        apply_rest(&again, &run.entries[..known]);
        drop(again);
        let again = Store::open(data.path(), small()).expect("opens again");
        apply_rest(&again, &run.entries);
        assert_equal(&again, &leader);
        drop((again, leader, run));
        assert_intact(data.path());
    }
}

struct Nobody;

impl Audience for Nobody {
    fn event(&mut self, _: &Record) -> io::Result<()> {
        Ok(())
    }
    fn progress(&mut self, _: &'static str, _: u64, _: u64) {}
}

fn assert_intact(data: &std::path::Path) {
    let mut problems = Problems::default();
    verify(data, &mut problems, &mut Nobody).expect("nobody objects");
    assert!(problems.is_empty(), "{problems:?}");
}

fn name(text: &str) -> StreamName {
    StreamName::new(text.to_owned()).expect("a name")
}

#[test]
fn a_deleted_stream_is_reclaimed_at_once_and_its_revisions_continue() {
    let (data, store) = store();
    let mut run = Run::new(store.clone());
    run.apply(filler("a-1", 1, 5));
    run.apply(filler("b-1", 100, 5));
    run.command(Command::Delete {
        stream: name("a-1"),
        expected: Expected::Any,
    });
    let chain = store.chain(store.tail()).expect("readable");
    let tail = store.tail();
    run.scavenge(1);
    run.assert_reclaimed();
    let scavenge = store.registers().scavenge.expect("it ran");
    assert_eq!(
        (scavenge.phase, scavenge.events, scavenge.bytes),
        (Phase::Completed, 5, 5)
    );
    assert_eq!(
        store.chain(tail).expect("readable"),
        chain,
        "the chain hash is of what was written"
    );
    // Known forever, under an exact expected revision.
    let again = filler("a-1", 1, 5).proposals.remove(0).command;
    let Command::Append(mut append) = again else {
        panic!("an append")
    };
    append.targets[0].expected = Expected::NoStream;
    let Outcome::Appended(appended) = run.command(Command::Append(append)) else {
        panic!("not rejected")
    };
    assert!(appended.repeated);
    run.apply(filler("a-1", 200, 1));
    assert_eq!(
        store.head(&name("a-1")).expect("readable").last,
        Some(Revision::saturating(5))
    );
    // What said that it is deleted has been replaced, and goes now.
    run.scavenge(2);
    assert_eq!(
        store
            .registers()
            .scavenge
            .map(|scavenge| (scavenge.events, scavenge.bytes)),
        Some((1, 0))
    );
    run.scavenge(3);
    assert_eq!(
        store.registers().scavenge.map(|scavenge| scavenge.events),
        Some(0)
    );
    drop((run, store));
    assert_intact(data.path());
}

#[test]
fn a_scavenge_does_not_read_the_stubs_of_an_earlier_one() {
    let (_data, store) = store();
    let mut run = Run::new(store.clone());
    run.apply(filler("a-1", 1, 500));
    run.command(Command::Tombstone {
        stream: name("a-1"),
        expected: Expected::Any,
    });
    run.scavenge(1);
    run.start(2);
    assert!(run.step(2));
    let scavenge = store.registers().scavenge.expect("it runs");
    assert_eq!(
        scavenge.cursor,
        Position::new(501),
        "a stub and the tombstone"
    );
}

#[test]
fn a_scavenge_resumes_after_a_restart() {
    let (data, store) = store();
    let mut run = Run::new(store);
    for batch in workload(60) {
        run.apply(batch);
    }
    run.start(1);
    for _ in 0..5 {
        assert!(run.step(11));
    }
    let before = run.store.registers().scavenge;
    run.store.flush().expect("flushed");
    let Run {
        store,
        entries,
        reference,
    } = run;
    drop(store);
    let store = Store::open(data.path(), small()).expect("opens again");
    let mut run = Run {
        store,
        entries,
        reference,
    };
    assert_eq!(run.store.registers().scavenge, before);
    while run.step(11) {}
    run.assert_reclaimed();
    assert!(
        run.store
            .registers()
            .scavenge
            .is_some_and(|scavenge| scavenge.events > 0)
    );
}

#[test]
fn what_is_reclaimed_is_gone_from_memory_too() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), annals_store::Options::default()).expect("opens");
    let mut run = Run::new(store.clone());
    run.apply(filler("a-1", 1, 100));
    let bytes = store.statistics().ring_bytes;
    run.command(Command::Tombstone {
        stream: name("a-1"),
        expected: Expected::Any,
    });
    run.scavenge(1);
    run.assert_reclaimed();
    assert!(
        store.statistics().ring_bytes < bytes + 2_000,
        "the ring holds the stubs, not the records"
    );
    let view = store
        .view(&name("a-1"), Timestamp::default())
        .expect("readable");
    assert!(
        store
            .read_stream(&view, Revision::FIRST, Direction::Forward, ALL)
            .expect("readable")
            .records
            .is_empty()
    );
}

#[test]
fn stubs_that_belong_elsewhere_are_rejected() {
    let (_data, leader) = store();
    let mut run = Run::new(leader.clone());
    run.apply(filler("a-1", 1, 5));
    run.command(Command::Delete {
        stream: name("a-1"),
        expected: Expected::Any,
    });
    run.scavenge(1);
    let stubs: Vec<Bytes> = records(&leader)
        .iter()
        .filter(|record| record.is_reclaimed())
        .map(|record| record.encoded().clone())
        .collect();
    let (_other_data, other) = store();
    other
        .apply(mark(1), Some(filler("b-1", 1, 3)))
        .expect("applied");
    let rejected = other
        .begin_catch_up()
        .expect("begins")
        .reclaim(vec![stubs[0].clone()]);
    assert!(rejected.is_err(), "it is of another event");
    let rejected = other
        .begin_catch_up()
        .expect("begins")
        .reclaim(vec![stubs[4].clone()]);
    assert!(rejected.is_err(), "there is no such event here");
    let whole = records(&other)[0].encoded().clone();
    let rejected = other.begin_catch_up().expect("begins").reclaim(vec![whole]);
    assert!(rejected.is_err(), "it is no stub");
}

#[test]
fn compaction_frees_the_space_of_reclaimed_events() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    let mut run = Run::new(store.clone());
    let mut seed = 1u64;
    for entry in 0..200u128 {
        let mut batch = filler(
            ["keep-1", "drop-1"][entry as usize % 2],
            entry * 100 + 1,
            100,
        );
        for proposal in &mut batch.proposals {
            let Command::Append(append) = &mut proposal.command else {
                continue;
            };
            for (_, event) in &mut append.events {
                // Data that lz4 cannot make smaller.
                let data: Vec<u8> = std::iter::repeat_with(|| {
                    seed = seed
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1_442_695_040_888_963_407);
                    seed.to_be_bytes()[0]
                })
                .take(1_000)
                .collect();
                *event = annals_core::Event::new(
                    event.id(),
                    event.event_type().clone(),
                    event.content(),
                    event.properties(),
                    Bytes::new(),
                    Bytes::from(data),
                );
            }
        }
        run.apply(batch);
    }
    run.command(Command::Delete {
        stream: name("drop-1"),
        expected: Expected::Any,
    });
    run.start(1);
    while run.step(1_000) {}
    store.flush().expect("flushed");
    let given = store
        .compact_reclaimed()
        .expect("compacted")
        .expect("there is something to give back");
    assert!(given.is_last);
    assert!(given.before > 20_000_000, "{given:?}");
    assert!(given.after < given.before * 6 / 10, "{given:?}");
    assert_eq!(store.compact_reclaimed().expect("nothing to do"), None);
    run.assert_reclaimed();
    // Remembered, once it is on the disk.
    store.flush().expect("flushed");
    drop((run, store));
    let store = Store::open(data.path(), small()).expect("opens again");
    assert_eq!(store.compact_reclaimed().expect("nothing to do"), None);
    drop(store);
    assert_intact(data.path());
}

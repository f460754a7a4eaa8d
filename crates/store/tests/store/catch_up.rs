//! A node that takes over another one's records.

use annals_core::decide::Placed;
use annals_core::projection::{Change, Id, Inline, Name, Partition, Step, View};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Position,
    Properties, Reclaim, Revision, StreamName, Timestamp,
};
use annals_store::verify::{Audience, Problems, verify};
use annals_store::{
    CatchUp, CatchUpError, Direction, Durable, PageLimit, Record, Store, ViewError,
};
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::common;
use crate::common::{
    Reference, any_batch, apply_rest, assert_equal, assert_store_is, mark, projecting_workload,
    proposals, pull_views, small, started, workload,
};

fn store() -> (TempDir, Store) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    (data, store)
}

fn durable(store: &Store) -> Durable {
    store.flush().expect("flushed");
    store
        .durable()
        .expect("readable")
        .expect("something was applied")
}

/// The records to pull after a position, up to another.
fn pulled(from: &Store, after: Position, up_to: Position) -> Vec<Bytes> {
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    let records = from
        .read_all(after.next(), Direction::Forward, all)
        .expect("readable");
    records
        .iter()
        .filter(|record| record.position() <= up_to)
        .map(|record| record.encoded().clone())
        .collect()
}

fn ingest(catch_up: &mut CatchUp, from: &Store, up_to: Position, chunk: usize) {
    for chunk in pulled(from, catch_up.position(), up_to).chunks(chunk) {
        catch_up.ingest(chunk.to_vec()).expect("it follows");
    }
}

fn catch_up(store: &Store, from: &Store, chunk: usize) {
    let point = durable(from);
    let mut catch_up = store.begin_catch_up().expect("begins");
    ingest(&mut catch_up, from, point.position, chunk);
    assert_eq!(catch_up.position(), point.position);
    pull_views(&mut catch_up, from, &point.residue);
    catch_up
        .finish(point.mark, &point.residue)
        .expect("the same log");
}

fn states(data: &TempDir) -> Vec<String> {
    let entries = std::fs::read_dir(data.path()).expect("readable");
    let names = entries.map(|entry| {
        entry
            .expect("readable")
            .file_name()
            .into_string()
            .expect("a name")
    });
    names.filter(|name| name.starts_with("state-")).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn a_store_that_caught_up_behaves_like_one_that_applied_the_log(
        batches in proptest::collection::vec(any_batch(), 1..20),
        known in 0..20usize,
        pulled_until in 1..20usize,
        chunk in 1..20usize,
    ) {
        let batches = started(batches);
        let pulled_until = pulled_until.min(batches.len());
        let known = known.min(pulled_until - 1);
        let (_leader_data, leader) = store();
        let (data, mut follower) = store();
        let mut reference = Reference::default();
        for (index, batch) in (1..).zip(&batches[..pulled_until]) {
            reference.apply(batch);
            leader.apply(mark(index), Some(batch.clone())).expect("applied");
        }
        apply_rest(&follower, &batches[..known]);
        catch_up(&follower, &leader, chunk);
        assert_store_is(&follower, &reference);
        for batch in &batches[pulled_until..] {
            let expected = reference.apply(batch);
            let outcomes = follower.apply(mark(reference.applied), Some(batch.clone())).expect("applied");
            prop_assert_eq!(&outcomes, &expected);
            let outcomes = leader.apply(mark(reference.applied), Some(batch.clone())).expect("applied");
            prop_assert_eq!(&outcomes, &expected);
        }
        assert_store_is(&follower, &reference);
        assert_equal(&follower, &leader);
        drop(follower);
        follower = Store::open(data.path(), small()).expect("opens again");
        assert_store_is(&follower, &reference);
        assert_eq!(states(&data).len(), 1);
    }
}

#[test]
fn the_leader_may_be_further_than_what_is_taken_over() {
    let (_leader_data, leader) = store();
    let entries = workload(40);
    apply_rest(&leader, &entries[..20]);
    let point = durable(&leader);
    apply_rest(&leader, &entries);
    let (_data, follower) = store();
    let mut catch_up = follower.begin_catch_up().expect("begins");
    ingest(&mut catch_up, &leader, point.position, 10);
    catch_up
        .finish(point.mark, &point.residue)
        .expect("the same log");
    apply_rest(&follower, &entries);
    assert_equal(&follower, &leader);
}

#[test]
fn views_ahead_of_the_log_are_shown_once_the_log_reaches_them() {
    let (_leader_data, leader) = store();
    let entries = projecting_workload(200);
    apply_rest(&leader, &entries[..100]);
    let point = durable(&leader);
    let (data, follower) = store();
    apply_rest(&follower, &entries[..20]);
    let mut catch_up = follower.begin_catch_up().expect("begins");
    ingest(&mut catch_up, &leader, point.position, 100);
    assert!(catch_up.lacks_views(&point.residue).expect("readable"));
    // The leader continues between the pages, and restarts at entry 150.
    let mut after = Bytes::new();
    let mut applied = 100;
    while catch_up.lacks_views(&point.residue).expect("readable") {
        let limit = PageLimit {
            records: 4,
            bytes: usize::MAX,
        };
        let page = leader.stored_views(&after, limit).expect("readable");
        after = page.views.last().map_or(after, |(key, _)| key.clone());
        catch_up.take_views(page).expect("views");
        applied += 9;
        apply_rest(&leader, &entries[..applied.min(190)]);
    }
    let pulled_at = leader.mark().expect("entries were applied").index;
    catch_up
        .finish(point.mark, &point.residue)
        .expect("the same log");

    let live = |store: &Store| {
        store
            .projections()
            .named("p")
            .expect("it is there")
            .live
            .number
    };
    let read = |store: &Store| store.projection_view(Id::new(1), live(store), &Partition::root());
    assert!(matches!(read(&follower), Err(ViewError::Behind { .. })));
    drop(follower);
    let follower = Store::open(data.path(), small()).expect("opens again");
    let problems = problems(&data, follower);
    assert!(problems.is_empty(), "{problems:?}");
    let follower = Store::open(data.path(), small()).expect("opens again");
    assert!(matches!(read(&follower), Err(ViewError::Behind { .. })));
    apply_rest(&follower, &entries[..pulled_at as usize]);
    assert!(read(&follower).is_ok());
    assert_equal(&follower, &leader);
    apply_rest(&follower, &entries);
    apply_rest(&leader, &entries);
    assert_equal(&follower, &leader);
}

#[test]
fn a_catch_up_cannot_finish_without_the_views() {
    let (_leader_data, leader) = store();
    apply_rest(&leader, &projecting_workload(10));
    let point = durable(&leader);
    let (_data, follower) = store();
    let mut catch_up = follower.begin_catch_up().expect("begins");
    ingest(&mut catch_up, &leader, point.position, 100);
    let rejected = catch_up.finish(point.mark, &point.residue);
    assert!(
        matches!(rejected, Err(CatchUpError::NoViews)),
        "{rejected:?}"
    );

    let mut catch_up = follower.begin_catch_up().expect("begins");
    let mut page = leader
        .stored_views(
            &[],
            PageLimit {
                records: 1,
                bytes: usize::MAX,
            },
        )
        .expect("readable");
    let mut damaged = page.views[0].1.to_vec();
    damaged[3] ^= 1;
    page.views[0].1 = damaged.into();
    let rejected = catch_up.take_views(page);
    assert!(
        matches!(rejected, Err(CatchUpError::View(_))),
        "{rejected:?}"
    );
}

#[test]
fn a_restored_log_has_its_projections_without_views() {
    let (_leader_data, leader) = store();
    apply_rest(&leader, &projecting_workload(10));
    let (_data, restored) = store();
    let mut catch_up = restored.begin_catch_up().expect("begins");
    ingest(&mut catch_up, &leader, leader.tail(), 100);
    catch_up.finish_alone(mark(1)).expect("a whole log");
    let live = restored
        .projections()
        .named("p")
        .expect("it is restored")
        .live;
    assert_eq!(live.checkpoint.position, Position::START);
    let stream = Name::new("p").expect("a name").definitions();
    assert!(
        restored
            .record_at(&stream, Revision::FIRST)
            .expect("readable")
            .is_some()
    );
}

fn problems(data: &TempDir, store: Store) -> Vec<String> {
    store.close().expect("closed");
    drop(store);
    let mut problems = Problems::default();
    verify(data.path(), &mut problems, &mut Nobody).expect("nobody listens");
    problems.told
}

struct Nobody;

impl Audience for Nobody {
    fn event(&mut self, _: &Record) -> std::io::Result<()> {
        Ok(())
    }
    fn progress(&mut self, _: &'static str, _: u64, _: u64) {}
}

#[test]
fn a_catch_up_that_is_dropped_leaves_nothing_behind() {
    let (_leader_data, leader) = store();
    apply_rest(&leader, &workload(20));
    let (data, follower) = store();
    apply_rest(&follower, &workload(5));
    let tail = follower.tail();
    let head_mark = follower.mark();
    let mut catch_up = follower.begin_catch_up().expect("begins");
    ingest(&mut catch_up, &leader, leader.tail(), 10);
    assert_eq!(states(&data).len(), 2);
    assert_eq!(
        (follower.tail(), follower.mark()),
        (tail, head_mark),
        "the served state does not move"
    );
    drop(catch_up);
    assert_eq!(states(&data), ["state-1"]);
    apply_rest(&follower, &workload(20));
    assert_equal(&follower, &leader);
}

#[test]
fn a_state_that_was_left_over_by_a_crash_is_removed() {
    let (data, follower) = store();
    apply_rest(&follower, &workload(5));
    let left = data.path().join("state-7");
    std::fs::create_dir(&left).expect("writable");
    std::fs::write(left.join("MANIFEST"), "cut short").expect("writable");
    drop(follower);
    let follower = Store::open(data.path(), small()).expect("opens");
    assert_eq!(follower.mark(), Some(mark(5)));
    assert_eq!(states(&data), ["state-1"]);
}

#[test]
fn records_that_do_not_follow_are_rejected() {
    let (_leader_data, leader) = store();
    apply_rest(&leader, &workload(10));
    let (_data, follower) = store();
    let records = pulled(&leader, Position::START, leader.tail());
    let begin = || follower.begin_catch_up().expect("begins");

    let gap = begin().ingest(records[1..].to_vec());
    assert!(
        matches!(gap, Err(CatchUpError::DoesNotFollow { .. })),
        "{gap:?}"
    );
    let twice = begin().ingest(vec![records[0].clone(), records[0].clone()]);
    assert!(
        matches!(twice, Err(CatchUpError::DoesNotFollow { .. })),
        "{twice:?}"
    );
    let mut flipped = records[0].to_vec();
    let last = flipped.len() - 1;
    flipped[last] ^= 1;
    let flipped = begin().ingest(vec![Bytes::from(flipped)]);
    assert!(
        matches!(flipped, Err(CatchUpError::Record { .. })),
        "{flipped:?}"
    );
    assert_eq!(follower.tail(), Position::START);
}

#[test]
fn a_record_after_the_tombstone_of_its_stream_is_rejected() {
    let record = |position: u64, revision, event_type: &'static str| {
        let event = Event::new(
            EventId::new(uuid::Uuid::from_u128(position.into())).expect("not nil"),
            EventType::new(event_type).expect("a type"),
            Content::Binary,
            Properties::Opaque,
            Bytes::new(),
            Bytes::new(),
        );
        let placed = Placed {
            stream: StreamName::new("order-1").expect("a name"),
            revision,
            position: Position::new(position),
            event,
        };
        let record = Record::encode(&placed, Timestamp::from_ticks(1), &mut BytesMut::new());
        record.encoded().clone()
    };
    let (_data, follower) = store();
    let mut catch_up = follower.begin_catch_up().expect("begins");
    let tombstone = record(1, Revision::TOMBSTONE, EventType::TOMBSTONE);
    catch_up.ingest(vec![tombstone]).expect("it follows");

    let after = catch_up.ingest(vec![record(2, Revision::FIRST, "Placed")]);
    assert!(
        matches!(after, Err(CatchUpError::DoesNotFollow { .. })),
        "{after:?}"
    );
}

#[test]
fn a_mark_that_belongs_to_another_position_is_rejected() {
    let (_leader_data, leader) = store();
    apply_rest(&leader, &workload(10));
    let point = durable(&leader);
    let (_data, follower) = store();
    let mut catch_up = follower.begin_catch_up().expect("begins");
    ingest(
        &mut catch_up,
        &leader,
        Position::new(point.position.get() - 1),
        100,
    );
    let rejected = catch_up.finish(point.mark, &point.residue);
    assert!(
        matches!(rejected, Err(CatchUpError::Position { .. })),
        "{rejected:?}"
    );
    assert_eq!(follower.tail(), Position::START);
}

#[test]
fn another_history_is_noticed() {
    let (_leader_data, leader) = store();
    let (_other_data, other) = store();
    leader
        .apply(mark(1), Some(common::filler("a-1", 1, 3)))
        .expect("applied");
    other
        .apply(mark(1), Some(common::filler("a-2", 1, 3)))
        .expect("applied");
    leader
        .apply(mark(2), Some(common::filler("b-1", 10, 3)))
        .expect("applied");
    let point = durable(&leader);
    let mut catch_up = other.begin_catch_up().expect("begins");
    ingest(&mut catch_up, &leader, point.position, 100);
    let rejected = catch_up.finish(point.mark, &point.residue);
    assert!(
        matches!(rejected, Err(CatchUpError::Diverged { .. })),
        "{rejected:?}"
    );
}

#[test]
fn a_catch_up_never_takes_a_state_back() {
    let (_leader_data, leader) = store();
    let entries = workload(20);
    apply_rest(&leader, &entries[..10]);
    let point = durable(&leader);
    let (data, follower) = store();
    let mut catch_up = follower.begin_catch_up().expect("begins");
    ingest(&mut catch_up, &leader, point.position, 100);
    apply_rest(&follower, &entries);
    let rejected = catch_up.finish(point.mark, &point.residue);
    assert!(
        matches!(
            rejected,
            Err(CatchUpError::Outdated {
                mark: 10,
                applied: 20
            })
        ),
        "{rejected:?}"
    );
    assert_eq!(follower.mark(), Some(mark(20)));
    assert_eq!(states(&data), ["state-1"]);
}

#[test]
fn reads_continue_while_another_state_takes_over() {
    let (_leader_data, leader) = store();
    let entries = workload(100);
    apply_rest(&leader, &entries);
    let (data, follower) = store();
    apply_rest(&follower, &entries[..50]);
    let reader = follower.clone();
    let last = leader.tail();
    let reads = std::thread::spawn(move || {
        let limit = PageLimit {
            records: 50,
            bytes: usize::MAX,
        };
        let mut at = Position::new(1);
        while at <= last {
            let page = reader
                .read_all(at, Direction::Forward, limit)
                .expect("readable");
            for record in &page {
                assert_eq!(record.position(), at);
                at = at.next();
            }
        }
    });
    catch_up(&follower, &leader, 7);
    reads.join().expect("all was read");
    assert_equal(&follower, &leader);
    assert_eq!(states(&data), ["state-2"]);
}

/// Entries of an inline projection that is stopped and attached again and again, while events come,
/// are hidden and are reclaimed. Each number is one thing that happens. Returns the counts by key.
fn inline_entries(leader: &Store, happenings: &[(u8, u8)]) -> (Vec<Batch>, [u64; 3]) {
    let inline =
        Inline::parse(r#"{"inline":{"key":"/data","on":{"In":{"n":{"add":1}},"Out":"remove"}}}"#)
            .expect("valid");
    let mut entries = projecting_workload(1);
    let name = Name::new("p").expect("a name");
    apply_rest(leader, &entries);
    let mut apply = |command: Command| {
        entries.push(Batch {
            stamped: Default::default(),
            proposals: proposals(vec![command]),
        });
        apply_rest(leader, &entries);
    };
    // The counts, and those at the position up to which a runner has read.
    let mut counts = [0; 3];
    let mut read = (leader.tail(), [0; 3]);
    let stream = |key: u8| StreamName::new(format!("in-{key}")).expect("a name");
    for (number, (what, key)) in (1 << 64..).zip(happenings.iter().copied().chain([(6, 0), (7, 0)]))
    {
        let id = uuid::Uuid::from_u128(number);
        match what {
            0..=5 => {
                let count = &mut counts[usize::from(key)];
                *count = if what < 4 { *count + 1 } else { 0 };
                let id = EventId::new(id).expect("not nil");
                let kind = EventType::new(if what < 4 { "In" } else { "Out" }).expect("a type");
                let event = Event::new(
                    id,
                    kind,
                    Content::Json,
                    Properties::Opaque,
                    Bytes::new(),
                    key.to_string().into(),
                );
                apply(Command::Append(Append::single(
                    stream(what % 2),
                    Expected::Any,
                    vec![event],
                )));
            }
            6 => read = (leader.tail(), counts),
            7 | 8 => {
                let known = leader
                    .projections()
                    .named("p")
                    .expect("it is there")
                    .clone();
                let mut step = Step::new(known.id, 1, known.live.checkpoint.position, read.0);
                let view = |n| {
                    (n > 0).then(|| View {
                        state: format!(r#"{{"n":{n}}}"#).into(),
                        result: None,
                    })
                };
                step.views = (0..)
                    .zip(read.1)
                    .map(|(key, n)| (Partition::new(format!("{key}")).expect("short"), view(n)))
                    .collect();
                apply(Command::Project(Box::new(Step {
                    version: known.version,
                    attach: Some(inline.clone().into()),
                    ..step
                })));
            }
            9 => {
                apply(
                    Housekeeping::ChangeProjection(Change::Disable {
                        name: name.clone(),
                        abort: false,
                    })
                    .into(),
                );
                apply(Housekeeping::ChangeProjection(Change::Enable { name: name.clone() }).into());
                read = (leader.tail(), counts);
            }
            _ => {
                apply(Command::Delete {
                    stream: stream(key % 2),
                    expected: Expected::Any,
                });
                apply(Housekeeping::StartScavenge { id }.into());
                let point = leader.registers().scavenge.expect("it was started").point;
                let positions = (1..=point.get()).map(Position::new).collect();
                apply(
                    Housekeeping::Reclaim(Reclaim {
                        scavenge: id,
                        from: Position::START,
                        through: point,
                        positions,
                    })
                    .into(),
                );
            }
        }
    }
    (entries, counts)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn behaviour_106_inline_views_come_with_a_catch_up_from_any_later_moment(
        happenings in proptest::collection::vec((0..11u8, 0..3u8), 5..40),
        mut moments in proptest::array::uniform3(any::<proptest::sample::Index>()),
    ) {
        let ((_first_data, first), (_leader_data, leader), (_data, follower)) = (store(), store(), store());
        let (entries, counts) = inline_entries(&first, &happenings);
        moments.sort_by_key(|moment| moment.index(entries.len()));
        let [snapshot, records, views] = moments.map(|moment| &entries[..=moment.index(entries.len())]);
        apply_rest(&leader, snapshot);
        let point = durable(&leader);
        let mut catch_up = follower.begin_catch_up().expect("begins");
        apply_rest(&leader, records);
        ingest(&mut catch_up, &leader, point.position, 100);
        apply_rest(&leader, views);
        pull_views(&mut catch_up, &leader, &point.residue);
        catch_up.finish(point.mark, &point.residue).expect("the same log");
        apply_rest(&follower, &entries);
        let hash = |store: &Store| store.hash_views(Id::new(1), 1).expect("readable");
        prop_assert_eq!(hash(&follower), hash(&first));
        for (key, n) in counts.into_iter().enumerate() {
            let key = Partition::new(key.to_string()).expect("short");
            let found = follower.projection_view(Id::new(1), 1, &key).expect("readable");
            let state = found.view.map(|view| view.state).filter(|state| state != "{}");
            prop_assert_eq!(state, (n > 0).then(|| format!(r#"{{"n":{n}}}"#).into()));
            prop_assert_eq!(found.as_of, first.tail());
        }
    }
}

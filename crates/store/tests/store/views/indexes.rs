//! Index entries follow their views through steps, rebuilds and catch-ups, and a verification checks that.

use annals_core::projection::{Answer, Change, Step};
use annals_core::{Command, Outcome, Position};
use annals_store::{Direction, PageLimit};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use rocksdb::{DB, IteratorMode, Options};
use serde_json::json;
use tempfile::TempDir;

use crate::common::apply_rest;
use crate::history::{EVERYTHING, History, INDEXES, Write, any_write, definition, name, problems};

const COLUMN: &str = "view_indexes";

fn write(partition: &str, number: i64) -> Write {
    (partition.to_owned(), Some(json!({ "n": number })))
}

fn column_names(data: &TempDir) -> Vec<String> {
    DB::list_cf(&Options::default(), data.path().join("state-1")).expect("there is a state")
}

fn open_raw(data: &TempDir) -> DB {
    let path = data.path().join("state-1");
    DB::open_cf(&Options::default(), path, column_names(data)).expect("opens")
}

fn entries(database: &DB) -> Vec<Vec<u8>> {
    let column = database.cf_handle(COLUMN).expect("a column");
    let items = database.iterator_cf(column, IteratorMode::Start);
    items.map(|item| item.expect("readable").0.into()).collect()
}

#[test]
fn a_step_without_its_keys_is_not_applied() {
    let mut history = History::new();
    let step = Step {
        keys: Vec::new(),
        ..history.step(1, &[write("a", 1)])
    };
    let outcome = history.apply(vec![Command::Project(Box::new(step))]);
    assert!(matches!(
        outcome,
        Some(Outcome::Projection(Answer::Superseded(_)))
    ));
}

#[test]
fn indexes_change_by_a_rebuild_and_not_by_an_update() {
    let mut history = History::of(&[vec![write("a", 1), write("b", 2)]], false);
    let update = |indexes| Change::Update {
        name: name(),
        definition: definition(indexes),
        emits: None,
    };
    let rejected = Some(Outcome::Projection(Answer::IndexesChanged));
    assert_eq!(history.change(update(r#"[["d"]]"#)), rejected);
    assert_ne!(history.change(update(INDEXES)), rejected);

    history.change(Change::Rebuild {
        name: name(),
        definition: definition(r#"[["n"]]"#),
    });
    history.commit(history.step(2, &[write("a", -2), write("c", 0)]));
    history.commit(history.step(1, &[]));
    let version = history.projection().version;
    history.change(Change::Switch {
        name: name(),
        version,
    });
    assert_eq!(history.projection().live.number, 2);

    // An update that was checked against the old generation comes too late.
    assert_eq!(history.change(update(INDEXES)), rejected);

    let data = history.close();
    assert_eq!(problems(&data), Vec::<String>::new());
    let prefix = b"\0\0\0\x01\0\0\0\x02\0\x02";
    let expected = [
        [&prefix[..], b"\x7f\xff\xff\xff\xff\xff\xff\xfe\0a"].concat(),
        [&prefix[..], b"\x80\0\0\0\0\0\0\0\0c"].concat(),
    ];
    assert_eq!(entries(&open_raw(&data)), expected);
}

#[test]
fn a_verification_finds_entries_that_are_missing_outdated_or_without_a_view() {
    let data = History::of(&[vec![write("a", 1)]], false).close();
    assert_eq!(problems(&data), Vec::<String>::new());

    let database = open_raw(&data);
    let column = database.cf_handle(COLUMN).expect("a column");
    let stored = entries(&database);
    let mut outdated = stored[1].clone();
    outdated[10] ^= 1;
    let orphaned = [&stored[2][..], b"b"].concat();
    database.delete_cf(column, &stored[0]).expect("written");
    database.put_cf(column, outdated, b"").expect("written");
    database.put_cf(column, orphaned, b"").expect("written");
    database.flush_cf(column).expect("flushed");
    drop(database);

    let view = |name| format!("the view of partition {name:?} of projection 1, generation 1");
    let expected = [
        format!("{} is missing from index 0", view("a")),
        format!("{} has an outdated entry in index 1", view("a")),
        format!("{} does not exist, but is in index 2", view("ab")),
    ];
    assert_eq!(problems(&data), expected);
}

#[test]
fn a_verification_finds_keys_that_do_not_belong_to_their_state() {
    let mut history = History::new();
    let step = Step {
        keys: history.step(1, &[write("a", 2)]).keys,
        ..history.step(1, &[write("a", 1)])
    };
    history.commit(step);
    let found = problems(&history.close());
    assert!(
        matches!(&found[..], [one] if one.contains("do not match its state")),
        "{found:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// The follower has older entries of its own, and pulls each page of views at a later time.
    #[test]
    fn a_catch_up_during_writes_derives_the_same_entries(
        writes in vec(vec(any_write(), 1..8), 5..25),
        is_inline in any::<bool>(),
        before in any::<Index>(),
        snapshot in any::<Index>(),
        entries_per_page in 0..4_usize,
    ) {
        let expected = History::of(&writes, is_inline);
        let log = &expected.entries;
        let leader = History::empty();
        let follower = History::empty();
        let mut applied = 1 + snapshot.index(log.len());
        apply_rest(&follower.store, &log[..before.index(applied)]);
        apply_rest(&leader.store, &log[..applied]);
        leader.store.flush().expect("flushed");
        let point = leader.store.durable().expect("readable").expect("something was applied");

        let mut catch_up = follower.store.begin_catch_up().expect("begins");
        let records = leader.store.read_all(Position::START, Direction::Forward, EVERYTHING);
        let mut records = records.expect("readable");
        records.retain(|record| record.position() > catch_up.position());
        let encoded = records.iter().map(|record| record.encoded().clone());
        catch_up.ingest(encoded.collect()).expect("it follows");

        let mut after = Bytes::new();
        while catch_up.lacks_views(&point.residue).expect("readable") {
            applied = log.len().min(applied + entries_per_page);
            apply_rest(&leader.store, &log[..applied]);
            let limit = PageLimit { records: 3, ..EVERYTHING };
            let page = leader.store.stored_views(&after, limit).expect("readable");
            after = page.views.last().map_or(after, |(key, _)| key.clone());
            catch_up.take_views(page).expect("valid views");
        }
        catch_up.finish(point.mark, &point.residue).expect("the same log");
        apply_rest(&follower.store, log);

        prop_assert_eq!(follower.states(), expected.states());
        prop_assert_eq!(problems(&follower.close()), Vec::<String>::new());
        prop_assert_eq!(problems(&expected.close()), Vec::<String>::new());
    }
}

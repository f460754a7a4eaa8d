//! A scrub removes redacted records and replaced views from every file of a store.
//!
//! Each test first shows that the search finds its marker. The files are searched while the store is
//! open, because closing it deletes obsolete files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use annals_core::erasure::{self, Request, Subject};
use annals_core::projection::Change;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Outcome, Position,
    Properties, StreamName,
};
use annals_store::search::{Encoding, Marker};
use annals_store::{
    Compression, Options, ScanLimit, Scrub, ScrubError, ScrubObstacle, ScrubStep, Store,
};
use bytes::Bytes;
use serde_json::json;
use uuid::Uuid;

use crate::common::{apply_rest, pull_views};
use crate::history::{EVERYTHING, History, Write, name, problems};

const MARKER: &str = "ada.lovelace@example.com";

/// Returns the files of all states, with the encoding that a search needs.
fn files(data: &Path) -> Vec<(PathBuf, Encoding)> {
    let list = |directory: &Path| {
        let entries = fs::read_dir(directory).expect("a directory");
        entries.map(|entry| entry.expect("readable").path())
    };
    let states = list(data).filter(|path| path.is_dir());
    let with_encoding = |path: PathBuf| {
        let encoding = match file_name(&path) {
            name if name.ends_with(".sst") => Encoding::Table,
            name if name.starts_with("MANIFEST-") => Encoding::Journal,
            name if name.starts_with("LOG") => Encoding::InfoLog,
            _ => Encoding::Plain,
        };
        (path, encoding)
    };
    states
        .flat_map(|state| list(&state))
        .map(with_encoding)
        .collect()
}

fn file_name(path: &Path) -> &str {
    let name = path.file_name().expect("a file");
    name.to_str().expect("UTF-8")
}

/// Returns the files that contain [`MARKER`].
fn files_with_marker(data: &Path) -> Vec<PathBuf> {
    let marker = Marker::new(MARKER).expect("not empty");
    let search = || -> io::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for (path, encoding) in files(data) {
            if marker.is_in_file(&path, encoding)? {
                found.push(path);
            }
        }
        Ok(found)
    };
    // An automatic compaction may be writing or deleting a file.
    for _ in 0..1_000 {
        if let Ok(found) = search() {
            return found;
        }
        thread::sleep(Duration::from_millis(10));
    }
    search().expect("all files can be decoded")
}

#[track_caller]
fn assert_on_disk(history: &History) {
    history.store.flush().expect("flushed");
    assert_ne!(files_with_marker(history.data.path()), [] as [PathBuf; 0]);
}

#[track_caller]
fn assert_gone(data: &Path) {
    assert_eq!(files_with_marker(data), [] as [PathBuf; 0]);
}

/// Runs a scrub until it is done, or waits for something that only the test can release.
fn advance(scrub: &mut Scrub) -> ScrubStep {
    for _ in 0..10_000 {
        match scrub.step(None).expect("a step succeeds") {
            ScrubStep::Continues => {}
            ScrubStep::Waits(ScrubObstacle::Manifest | ScrubObstacle::ObsoleteFile) => {
                thread::sleep(Duration::from_millis(5));
            }
            end => return end,
        }
    }
    panic!("the scrub does not end");
}

fn scrub_all(store: &Store) {
    let mut scrub = store.scrub(Position::START, store.tail());
    assert_eq!(advance(&mut scrub), ScrubStep::Done);
}

fn stream(name: &str) -> StreamName {
    StreamName::new(name.to_owned()).expect("a name")
}

/// Appends events with this data, and returns the position of the last one.
fn append(history: &mut History, to: &str, data: impl IntoIterator<Item = String>) -> Position {
    let event = |data: String| {
        Event::new(
            EventId::new(Uuid::new_v4()).expect("not nil"),
            EventType::new("Noted").expect("a type"),
            Content::Binary,
            Properties::Opaque,
            Bytes::new(),
            data.into(),
        )
    };
    let events = data.into_iter().map(event).collect();
    let append = Append::single(stream(to), Expected::Any, events);
    history.apply(vec![Command::Append(append)]);
    history.store.tail()
}

fn append_marker(history: &mut History) -> Position {
    append(history, "person-1", [MARKER.repeat(3)])
}

/// Appends about 70 KB for each entry, which is a little more than one file has.
fn fill(history: &mut History, entries: usize) {
    for _ in 0..entries {
        let data = (0..200).map(|_| (0..8).map(|_| Uuid::new_v4().to_string()).collect());
        append(history, "filler-1", data);
    }
}

fn redact(history: &mut History, positions: Vec<Position>) {
    let request = Request {
        id: Uuid::new_v4(),
        subject: Subject::events(positions),
        reason: "a test".into(),
        rebuild: false,
        emitted: false,
        actor: annals_core::erasure::Actor::Cluster,
    };
    let outcome = history.apply(vec![erasure::Change::Start(request).into()]);
    let is_applied = matches!(outcome, Some(Outcome::Erasure(erasure::Answer::Applied(_))));
    assert!(is_applied, "{outcome:?}");
}

fn scavenge(history: &mut History) {
    let id = Uuid::new_v4();
    history.apply(vec![Housekeeping::StartScavenge { id }.into()]);
    let limit = ScanLimit {
        records: 1_000,
        bytes: usize::MAX,
    };
    while let Some(scavenge) = history.store.registers().scavenge
        && scavenge.is_running()
    {
        let gone = history.store.find_gone(&scavenge, limit).expect("readable");
        history.apply(vec![Housekeeping::Reclaim(gone.step).into()]);
    }
}

/// Returns a state whose indexed column has this text.
fn state(partition: &str, text: &str) -> Write {
    (partition.to_owned(), Some(json!({ "t": text })))
}

fn write_states(history: &mut History, writes: &[Write]) {
    history.commit(history.step(1, writes));
}

/// Returns a log with the marker in an event and in a state, both of which are in files.
fn with_marker() -> (History, Position) {
    let mut history = History::new();
    fill(&mut history, 2);
    let position = append_marker(&mut history);
    write_states(&mut history, &[state("a", MARKER), state("b", "kept")]);
    fill(&mut history, 2);
    assert_on_disk(&history);
    (history, position)
}

fn erase(history: &mut History, position: Position) {
    redact(history, vec![position]);
    write_states(history, &[state("a", "corrected")]);
}

#[test]
fn redacted_events_are_removed_wherever_they_are_in_the_log() {
    let mut history = History::new();
    let mut positions = Vec::new();
    for _ in 0..5 {
        positions.push(append_marker(&mut history));
        fill(&mut history, 6);
    }
    // This one is flushed together with its stub.
    positions.push(append_marker(&mut history));
    redact(&mut history, positions);
    assert_on_disk(&history);

    scrub_all(&history.store);
    assert_gone(history.data.path());
    assert_eq!(problems(&history.close()), Vec::<String>::new());
}

#[test]
fn redacted_events_are_found_and_removed_after_each_change_of_the_compression() {
    let mut history = History::new();
    let mut positions = Vec::new();
    let mut files_with_content = 0;
    for compression in [Compression::Zstd, Compression::Lz4, Compression::Zstd] {
        let elsewhere = tempfile::tempdir().expect("a directory");
        history.store.flush().expect("flushed");
        history.store = Store::open(elsewhere.path(), Options::default()).expect("opens");
        let options = Options {
            compression,
            newest_cluster_version: crate::common::NEWEST_CLUSTER_VERSION,
            ..Options::default()
        };
        history.store = Store::open(history.data.path(), options).expect("opens");

        // A block that does not shrink would be stored without compression.
        positions.push(append(&mut history, "secret", [MARKER.repeat(50)]));
        history.store.flush().expect("flushed");
        let found = files_with_marker(history.data.path()).len();
        assert!(found > files_with_content, "{compression:?}");
        files_with_content = found;
    }

    redact(&mut history, positions);
    scrub_all(&history.store);
    assert_gone(history.data.path());
}

#[test]
fn events_that_were_scavenged_but_not_compacted_are_removed() {
    let mut history = History::new();
    append_marker(&mut history);
    assert_on_disk(&history);
    history.apply(vec![Command::Delete {
        stream: stream("person-1"),
        expected: Expected::Any,
    }]);
    scavenge(&mut history);
    assert_on_disk(&history);

    scrub_all(&history.store);
    assert_gone(history.data.path());
    assert_eq!(history.store.pending_compaction().expect("readable"), 0);
}

#[test]
fn an_index_key_is_removed_from_the_tables_and_from_the_manifest() {
    let mut history = History::new();
    write_states(&mut history, &[state("a", MARKER)]);
    history.store.flush().expect("flushed");
    write_states(&mut history, &[state("a", "corrected")]);
    history.store.flush().expect("flushed");
    let found = files_with_marker(history.data.path());
    let is_manifest = |path: &PathBuf| file_name(path).starts_with("MANIFEST-");
    assert!(found.iter().any(is_manifest), "{found:?}");

    let states = history.states();
    scrub_all(&history.store);
    assert_gone(history.data.path());
    assert_eq!(history.states(), states);
    assert_eq!(problems(&history.close()), Vec::<String>::new());
}

#[test]
fn the_states_of_a_deleted_projection_are_removed_from_the_last_level() {
    let mut history = History::new();
    write_states(&mut history, &[state("a", MARKER)]);
    scrub_all(&history.store);
    history.change(Change::Disable {
        name: name(),
        abort: false,
    });
    history.change(Change::Delete { name: name() });
    assert_eq!(history.store.projections().iter().count(), 0);
    assert_on_disk(&history);

    scrub_all(&history.store);
    assert_gone(history.data.path());
}

#[test]
fn a_scrub_waits_for_a_snapshot_and_removes_what_was_kept_for_it() {
    let (mut history, position) = with_marker();
    let store = history.store.clone();
    let mut scrub = None;
    let exported = store.export_views(usize::MAX, |_| {
        // Automatic compactions move both versions into the same files.
        erase(&mut history, position);
        for round in 0..12 {
            write_states(&mut history, &[state("a", &round.to_string())]);
            store.flush().expect("flushed");
        }
        let scrub = scrub.insert(store.scrub(Position::START, store.tail()));
        assert_eq!(advance(scrub), ScrubStep::Waits(ScrubObstacle::Snapshot));
        assert_on_disk(&history);
        false
    });
    exported.expect("exported");

    assert_eq!(advance(&mut scrub.expect("started")), ScrubStep::Done);
    assert_gone(history.data.path());
}

#[test]
fn a_scrub_waits_for_a_scan_that_uses_an_old_file() {
    let (mut history, position) = with_marker();
    erase(&mut history, position);
    let store = &history.store;
    let mut scrub = store.scrub(Position::START, store.tail());
    let scanned = store.scan_all(Position::new(1), EVERYTHING, |_| {
        let mut steps = std::iter::repeat_with(|| scrub.step(None).expect("a step succeeds"));
        let waits = ScrubStep::Waits(ScrubObstacle::ObsoleteFile);
        assert_eq!(
            steps.find(|step| *step != ScrubStep::Continues),
            Some(waits)
        );
        assert_on_disk(&history);
        assert_eq!(steps.next(), Some(waits));
        std::ops::ControlFlow::Break(())
    });
    assert_eq!(scanned.expect("readable"), Some(()));

    assert_eq!(advance(&mut scrub), ScrubStep::Done);
    assert_gone(history.data.path());
}

#[test]
fn a_scrub_waits_for_a_catch_up_and_then_scrubs_the_new_state() {
    let (mut leader, position) = with_marker();
    erase(&mut leader, position);
    let follower = History::empty();
    for entries in [leader.entries.len() - 3, leader.entries.len()] {
        apply_rest(&follower.store, &leader.entries[..entries]);
        follower.store.flush().expect("flushed");
    }
    fill(&mut leader, 1);
    leader.store.flush().expect("flushed");

    // The copy has hard links to the files that the scrub replaces.
    let mut catch_up = follower.store.begin_catch_up().expect("begun");
    let mut scrub = follower.store.scrub(Position::START, follower.store.tail());
    let waits = ScrubStep::Waits(ScrubObstacle::OtherState);
    assert_eq!(advance(&mut scrub), waits);
    assert_on_disk(&follower);

    let next = catch_up.position().next();
    let forward = annals_store::Direction::Forward;
    let records = leader.store.read_all(next, forward, EVERYTHING);
    let records = records.expect("readable");
    let encoded = records.iter().map(|record| record.encoded().clone());
    catch_up.ingest(encoded.collect()).expect("ingested");
    let durable = leader.store.durable().expect("readable").expect("flushed");
    pull_views(&mut catch_up, &leader.store, &durable.residue);
    let finished = catch_up.finish(durable.mark, &durable.residue);
    finished.expect("finished");
    assert_on_disk(&follower);

    assert_eq!(advance(&mut scrub), ScrubStep::Done);
    assert_gone(follower.data.path());
}

#[test]
fn a_start_removes_the_copy_of_a_catch_up_that_crashed() {
    let data = History::empty().close();
    let copy = data.path().join("state-2.tmp");
    fs::create_dir(&copy).expect("created");
    fs::write(copy.join("000008.sst"), MARKER).expect("written");
    Store::open(data.path(), Options::default()).expect("opens");
    assert!(!copy.exists());
}

#[test]
fn a_scrub_that_is_interrupted_after_any_step_can_be_repeated() {
    for steps in 0..10 {
        let (mut history, position) = with_marker();
        erase(&mut history, position);
        let mut scrub = history.store.scrub(Position::START, history.store.tail());
        for _ in 0..steps {
            scrub.step(None).expect("a step succeeds");
        }
        drop(scrub);

        let data = history.close();
        let store = Store::open(data.path(), Options::default()).expect("opens");
        scrub_all(&store);
        assert_gone(data.path());
    }
}

#[test]
fn a_scrub_fails_if_its_compactions_do_not_run() {
    let (mut history, position) = with_marker();
    erase(&mut history, position);
    let mut scrub = history.store.scrub(Position::START, history.store.tail());
    assert_eq!(scrub.step(None).expect("flushed"), ScrubStep::Continues);
    history.store.close().expect("closed");

    let mut steps = std::iter::repeat_with(|| scrub.step(None));
    let end = steps.find(|step| !matches!(step, Ok(ScrubStep::Continues)));
    let is_incomplete = matches!(end, Some(Err(ScrubError::Incomplete { column: "records" })));
    assert!(is_incomplete, "{end:?}");
}

#[test]
fn a_scrub_of_a_position_that_is_not_applied_fails() {
    let history = History::new();
    let store = &history.store;
    let step = store.scrub(Position::START, store.tail().next()).step(None);
    assert!(matches!(step, Err(ScrubError::NotApplied { .. })));
}

/// Returns the table files that are large enough to have the events of [`fill`].
fn large_files(data: &Path) -> BTreeSet<PathBuf> {
    let is_large = |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.len() > 40_000);
    let tables = files(data).into_iter();
    let tables = tables.filter(|(_, encoding)| *encoding == Encoding::Table);
    tables.map(|(path, _)| path).filter(is_large).collect()
}

#[test]
fn a_repeated_scrub_rewrites_no_records() {
    let (mut history, position) = with_marker();
    erase(&mut history, position);
    scrub_all(&history.store);
    let before = large_files(history.data.path());
    assert!(!before.is_empty());

    scrub_all(&history.store);
    assert_eq!(large_files(history.data.path()), before);
}

#[test]
fn a_scrub_ends_while_states_keep_changing() {
    let (mut history, position) = with_marker();
    erase(&mut history, position);
    let store = history.store.clone();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for round in 0_u64.. {
                write_states(&mut history, &[state("b", &round.to_string())]);
                thread::sleep(Duration::from_micros(200));
                if is_done.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        let scrubs = scope
            .spawn(|| (0..5).for_each(|_| scrub_all(&store)))
            .join();
        is_done.store(true, Ordering::Relaxed);
        scrubs.expect("all scrubs succeed");
    });
    assert_gone(history.data.path());
    drop(store);
    assert_eq!(problems(&history.close()), Vec::<String>::new());
}

/// Measures the bytes that a scrub of one redaction writes, in logs of different lengths.
#[test]
#[ignore = "writes several gigabytes"]
fn the_cost_of_a_redaction_does_not_grow_with_the_log() {
    let written = |entries: usize| {
        let mut history = History::empty();
        let data = tempfile::tempdir().expect("a directory");
        history.store = Store::open(data.path(), Options::default()).expect("opens");
        history.data = data;
        let position = append_marker(&mut history);
        for _ in 0..entries {
            fill(&mut history, 1);
            // Only the number of entries is needed.
            history
                .entries
                .last_mut()
                .expect("applied")
                .proposals
                .clear();
        }
        history.store.flush().expect("flushed");
        redact(&mut history, vec![position]);
        let before = history.store.statistics().compacted_bytes;
        scrub_all(&history.store);
        history.store.statistics().compacted_bytes - before
    };
    let short = written(1_000);
    let long = written(40_000);
    println!("{short} bytes in a short log, {long} bytes in a long one");
    assert!(long <= 3 * short);
}

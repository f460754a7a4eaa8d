//! Reads of a small store, source by source.

mod access_changes;
mod erased;
mod fork;
mod scan;
mod scope;
mod skip;
mod system_scan;

use std::sync::Arc;

use annals_core::cluster_version::ClusterVersion;
use annals_core::filter::{Filter, Subject, TooCostly};
use annals_core::query::Query;
use annals_core::tag::Tag;
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Position,
    Principal, Properties, Proposal, Revision, StreamName, Timestamp,
};
use annals_store::{Direction, IndexName, Mark, Options, PageLimit, Record, ScanLimit, Store};
use bytes::Bytes;
use proptest::prelude::*;
use tempfile::TempDir;
use uuid::Uuid;

use crate::{
    Backlog, Bound, Cursor, Error, Page, ReadOptions, ReadScope, RecordedEvent, ResolvedEvent,
    SelectedBy, Selection, Sink, Source, Span, Start, Step, failing, merged,
};

const OPTIONS: ReadOptions = ReadOptions {
    resolve_links: true,
    scope: ReadScope::ALL,
};
const LIMIT: PageLimit = PageLimit {
    records: 100,
    bytes: 1 << 20,
};

/// Keeps what it gets.
#[derive(Default)]
struct Kept {
    events: Vec<ResolvedEvent<Record>>,
    checkpoints: Vec<u64>,
    /// None: it does not take events on which the filter cannot decide.
    undecided: Option<Vec<u64>>,
}

impl Sink for Kept {
    type Error = Error;

    fn event(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), Error> {
        self.events.push(event.to_owned());
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.events.len()
    }

    fn checkpoint(&mut self, at: Position) {
        self.checkpoints.push(at.get());
    }

    fn undecided(&mut self, at: Position, why: TooCostly) -> Result<(), Error> {
        self.undecided.as_mut().ok_or(why)?.push(at.get());
        Ok(())
    }
}

impl Kept {
    /// The positions of the events, or of what links led to.
    fn positions(&self) -> Vec<u64> {
        let position = |event: &RecordedEvent<Record>| event.position().get();
        self.events
            .iter()
            .filter_map(|resolved| resolved.event.as_ref().map(position))
            .collect()
    }
}

/// Makes a store with an event in each of these streams, in this order.
fn store(streams: &[&str]) -> (TempDir, Store) {
    let events: Vec<_> = streams.iter().map(|stream| (*stream, "T", "")).collect();
    store_of(&events)
}

/// Makes a store with these events: stream, type, data. The directory comes first, so that it is dropped last. Without
/// it, closing the store would retry a flush for several seconds.
fn store_of(events: &[(&str, &str, &'static str)]) -> (TempDir, Store) {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    for (index, (stream, event_type, data)) in (1..).zip(events) {
        append(&store, index, stream, event_type, data);
    }
    (directory, store)
}

fn append(store: &Store, index: u64, stream: &str, event_type: &str, data: &'static str) {
    let id = EventId::new(Uuid::from_u128(u128::from(index))).expect("not nil");
    let event_type = EventType::new(event_type).expect("a type");
    let event = Event::new(
        id,
        event_type,
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        data.into(),
    );
    apply(
        store,
        index,
        Command::Append(Append::single(name(stream), Expected::Any, vec![event])),
    );
}

/// Returns a command as a node without accounts proposes it.
fn proposal(command: Command) -> Proposal {
    Proposal {
        principal: Principal::open(),
        seed: None,
        audit: None,
        command,
    }
}

fn apply(store: &Store, index: u64, command: Command) {
    let batch = Batch {
        stamped: Timestamp::from_ticks(1),
        proposals: vec![proposal(command)],
    };
    store
        .apply(
            Mark {
                index,
                opaque: Bytes::new(),
            },
            Some(batch),
        )
        .expect("applied");
}

fn name(text: &str) -> StreamName {
    StreamName::new(text.to_owned()).expect("a name")
}

fn stream(text: &str) -> Source {
    Source::Stream {
        name: name(text),
        start: Start::Beginning,
    }
}

fn log(by: SelectedBy) -> Source {
    Source::All {
        start: Start::Beginning,
        selection: Some(Selection {
            by,
            checkpoint_every: 2,
        }),
    }
}

fn category(text: &str) -> IndexName {
    IndexName::Category(text.to_owned())
}

fn prefix(text: &str) -> SelectedBy {
    SelectedBy::Filter(Filter::prefixes(Subject::Stream, vec![text.to_owned()]).expect("a filter"))
}

/// All kinds of sources of the events of category `a`.
fn sources() -> [Source; 4] {
    let index = Source::Index {
        index: category("a"),
        start: Start::Beginning,
    };
    [
        stream("a-1"),
        index,
        log(prefix("a-")),
        log(SelectedBy::Index(category("a"))),
    ]
}

fn read(cursor: &mut Cursor, store: &Store, limit: PageLimit) -> Result<(Kept, Step), Error> {
    let mut page = Page::new(store, &OPTIONS, None, limit, Kept::default());
    let step = cursor.read(&mut page)?;
    Ok((page.into_sink(), step))
}

/// Reads to the end, in pages of two events.
fn read_all(cursor: &mut Cursor, store: &Store) -> Vec<u64> {
    let mut seen = Vec::new();
    loop {
        let (kept, step) = read(
            cursor,
            store,
            PageLimit {
                records: 2,
                ..LIMIT
            },
        )
        .expect("read");
        seen.extend(kept.positions());
        if step.at_end {
            return seen;
        }
    }
}

#[test]
fn a_counted_read_ends_with_what_was_there_when_it_began() {
    let (_directory, store) = store(&["a-1", "b", "a-1", "a-1", "b", "a-1"]);
    for (number, source) in sources().into_iter().enumerate() {
        let mut cursor =
            Cursor::counted(&store, source, Direction::Forward, u64::MAX).expect("begun");
        assert_eq!(cursor.as_of(), Some(store.tail()));
        append(&store, 7 + number as u64, "a-1", "T", "");
        assert_eq!(
            read_all(&mut cursor, &store)[..4],
            [1, 3, 4, 6],
            "source {number}"
        );
        assert!(read_all(&mut cursor, &store).is_empty(), "it is over");
    }
}

#[test]
fn a_counted_read_takes_as_many_as_are_wanted_in_either_direction() {
    let (_directory, store) = store(&["a-1", "b", "a-1", "a-1", "b", "a-1"]);
    for source in sources() {
        let mut cursor = Cursor::counted(&store, source, Direction::Forward, 3).expect("begun");
        assert_eq!(read_all(&mut cursor, &store), [1, 3, 4]);
    }
    let from_end = [
        Source::Stream {
            name: name("a-1"),
            start: Start::End,
        },
        Source::Index {
            index: category("a"),
            start: Start::End,
        },
        Source::All {
            start: Start::End,
            selection: Some(Selection {
                by: prefix("a-"),
                checkpoint_every: 1,
            }),
        },
        Source::All {
            start: Start::End,
            selection: Some(Selection {
                by: SelectedBy::Index(category("a")),
                checkpoint_every: 1,
            }),
        },
    ];
    for source in from_end {
        let mut cursor =
            Cursor::counted(&store, source, Direction::Backward, u64::MAX).expect("begun");
        assert_eq!(read_all(&mut cursor, &store), [6, 4, 3, 1]);
    }
}

#[test]
fn a_page_of_several_lists_ends_with_the_event_that_fills_it() {
    const SIZES: [usize; 8] = [1, 9_000, 1, 1, 9_000, 9_000, 1, 9_000];
    let streams = ["a-4", "a-3", "a-2", "a-1", "b-4", "b-3", "a-4", "b-1"];
    let events = streams.iter().zip(SIZES);
    let events = events.map(|(stream, bytes)| (*stream, "T", &*"x".repeat(bytes).leak()));
    let (_directory, store) = store_of(&Vec::from_iter(events));
    let lists = [
        "b-1", "b-3", "b-4", "b-4", "a-1", "a-2", "a-3", "$ce-b", "a-4",
    ];
    let parts = lists.map(|list| merged::Part::new(name(list)));
    let limit = PageLimit {
        records: 100,
        bytes: 8_000,
    };

    let tail = store.tail();
    for direction in [Direction::Forward, Direction::Backward] {
        let mut expected = Vec::from_iter(1..=8);
        if direction == Direction::Backward {
            expected.reverse();
        }
        let mut found = Vec::new();
        while let Some(from) = expected.get(found.len()) {
            let from = Position::new(*from);
            let read = merged::read(&parts, &store, from, tail, direction, limit, store.now());
            let stretch = read.expect("readable");
            let large = stretch
                .records
                .iter()
                .filter(|record| record.size() > 9_000);
            assert!(
                large.count() <= 1 && !stretch.records.is_empty(),
                "from {from}"
            );
            found.extend(stretch.records.iter().map(|record| record.position().get()));
            assert!(
                !stretch.is_last || found.len() == expected.len(),
                "from {from}"
            );
        }
        assert_eq!(found, expected);
    }
}

#[test]
fn several_streams_and_indexes_are_read_in_the_order_of_the_log() {
    let streams = [
        "a-1", "b-1", "c-1", "a-2", "b-1", "b-1", "c-1", "a-1", "d-1", "b-2", "a-1", "c-1",
    ];
    let (_directory, store) = store(&streams);
    let merged = |start| Source::Merged {
        lists: vec![name("$ce-a"), name("b-1"), name("a-1"), name("x")],
        with_deletions: false,
        start,
    };
    let expected = [1, 2, 4, 5, 6, 8, 11];
    for count in 0..=8 {
        let mut forward = Cursor::counted(
            &store,
            merged(Start::Beginning),
            Direction::Forward,
            count as u64,
        )
        .expect("begun");
        assert_eq!(
            read_all(&mut forward, &store),
            expected[..expected.len().min(count)]
        );
        let mut backward = Cursor::counted(
            &store,
            merged(Start::End),
            Direction::Backward,
            count as u64,
        )
        .expect("begun");
        let found = read_all(&mut backward, &store);
        assert!(expected.iter().rev().take(count).eq(&found), "{found:?}");
    }
    for after in 0..=12 {
        let start = Start::At(Position::new(after));
        let mut cursor = Cursor::subscription(&store, merged(start)).expect("begun");
        let expected: Vec<u64> = expected.into_iter().filter(|at| *at > after).collect();
        assert_eq!(
            (read_all(&mut cursor, &store), cursor.passed()),
            (expected, Some(12)),
            "after {after}"
        );
    }
    let mut cursor = Cursor::subscription(&store, merged(Start::End)).expect("begun");
    append(&store, 13, "c-1", "T", "");
    append(&store, 14, "a-9", "T", "");
    assert_eq!(read_all(&mut cursor, &store), [14]);
}

proptest! {
    // Opening a store takes longer than reading it a hundred times.
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn a_span_shows_what_a_filter_over_the_whole_log_leaves(
        streams in proptest::collection::vec(0..4usize, 1..25),
        limits in proptest::collection::vec(proptest::array::uniform3(proptest::option::of(0..27u64)), 40),
    ) {
        let names = ["a-1", "b-1", "a-2", "c"];
        let streams: Vec<&str> = streams.into_iter().map(|stream| names[stream]).collect();
        let (_directory, store) = store(&streams);
        for [as_of, after, until] in limits {
            agrees_with_a_filter(&store, &streams, as_of, after, until)?;
        }
    }
}

/// The same end of a list as of the log.
fn end_of(start: Start<Position>) -> Start<Revision> {
    if start == Start::End {
        Start::End
    } else {
        Start::Beginning
    }
}

/// Reads each kind of source within a span, in both directions, and subscribes after its beginning.
fn agrees_with_a_filter(
    store: &Store,
    streams: &[&str],
    as_of: Option<u64>,
    after: Option<u64>,
    until: Option<u64>,
) -> Result<(), TestCaseError> {
    let place = |at: Option<u64>| at.map(|at| Bound::Position(Position::new(at)));
    let span = Span {
        as_of: as_of.map(Position::new),
        after: place(after),
        until: place(until),
        hidden: false,
        placeholders: false,
    };
    let is_within = |at: u64| {
        as_of.is_none_or(|as_of| at <= as_of)
            && after.is_none_or(|after| at > after)
            && until.is_none_or(|until| at <= until)
    };
    let positions = |chosen: fn(&str) -> bool| -> Vec<u64> {
        (1..)
            .zip(streams)
            .filter(|(at, stream)| chosen(stream) && is_within(*at))
            .map(|(at, _)| at)
            .collect()
    };
    type Make = fn(Start<Position>) -> Source;
    type Chosen = fn(&str) -> bool;
    let of_stream: Make = |start| Source::Stream {
        name: name("a-1"),
        start: end_of(start),
    };
    let of_index: Make = |start| Source::Index {
        index: category("a"),
        start: end_of(start),
    };
    let selected: Make = |start| Source::All {
        start,
        selection: Some(Selection {
            by: SelectedBy::Index(category("a")),
            checkpoint_every: 1,
        }),
    };
    let filtered: Make = |start| Source::All {
        start,
        selection: Some(Selection {
            by: prefix("a-"),
            checkpoint_every: 1,
        }),
    };
    let all: Make = |start| Source::All {
        start,
        selection: None,
    };
    let merged: Make = |start| Source::Merged {
        lists: vec![name("$ce-a"), name("a-1")],
        with_deletions: false,
        start,
    };
    let sources: [(Make, Chosen); 6] = [
        (of_stream, |stream| stream == "a-1"),
        (of_index, |stream| stream.starts_with("a-")),
        (selected, |stream| stream.starts_with("a-")),
        (filtered, |stream| stream.starts_with("a-")),
        (all, |_| true),
        (merged, |stream| stream.starts_with("a-")),
    ];
    for (number, (source, chosen)) in sources.into_iter().enumerate() {
        let mut expected = positions(chosen);
        for (start, direction) in [
            (Start::Beginning, Direction::Forward),
            (Start::End, Direction::Backward),
        ] {
            let mut cursor = match Cursor::within(store, &span, source(start), direction, u64::MAX)
            {
                Err(Error::EmptyIndex { .. }) => continue,
                cursor => cursor.expect("begun"),
            };
            prop_assert_eq!(
                read_all(&mut cursor, store),
                expected.clone(),
                "source {} {:?}",
                number,
                direction
            );
            expected.reverse();
        }
        let place = Position::new(after.unwrap_or(0));
        let source = source(Start::Beginning)
            .after(store, Bound::Position(place))
            .expect("read");
        let behind = (1..)
            .zip(streams)
            .filter(|(at, stream)| chosen(stream) && *at > place.get())
            .map(|(at, _)| at);
        let mut cursor = Cursor::subscription(store, source).expect("begun");
        prop_assert_eq!(
            read_all(&mut cursor, store),
            behind.collect::<Vec<u64>>(),
            "subscription {}",
            number
        );
    }
    Ok(())
}

#[test]
fn a_span_of_a_stream_accepts_revisions_and_shows_hidden_events_on_request() {
    let (_directory, store) = store(&["a", "b", "a", "a", "b", "a"]);
    let metadata = Event::new(
        EventId::new(Uuid::from_u128(77)).expect("not nil"),
        EventType::new("$metadata").expect("a type"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        r#"{"$tb":2}"#.into(),
    );
    apply(
        &store,
        7,
        Command::Append(Append::single(name("$$a"), Expected::Any, vec![metadata])),
    );
    let read = |span: Span| {
        let cursor = Cursor::within(&store, &span, stream("a"), Direction::Forward, u64::MAX);
        read_all(&mut cursor.expect("begun"), &store)
    };
    let number = |number| Some(Bound::Number(number));
    assert_eq!(
        read(Span::default()),
        [4, 6],
        "the metadata hide two events"
    );
    let hidden = Span {
        hidden: true,
        ..Span::default()
    };
    assert_eq!(read(hidden), [1, 3, 4, 6]);
    assert_eq!(
        read(Span {
            after: number(0),
            until: number(2),
            ..hidden
        }),
        [3, 4]
    );
    assert_eq!(
        read(Span {
            as_of: Some(Position::new(3)),
            ..Span::default()
        }),
        [0; 0],
        "they were not hidden then"
    );
}

/// A change of a stream that has snapshots.
#[derive(Clone, Copy, Debug)]
enum Change {
    Append,
    /// Hides all but this many of its events.
    Truncate(u64),
    Delete,
    /// An application reads the stream, and keeps what it read.
    Fold,
    /// It appends that as a snapshot, however late.
    Snapshot,
}

fn any_change() -> impl Strategy<Value = Change> {
    prop_oneof![
        5 => Just(Change::Append),
        1 => (1..4u64).prop_map(Change::Truncate),
        1 => Just(Change::Delete),
        3 => Just(Change::Fold),
        3 => Just(Change::Snapshot),
    ]
}

fn event_with(id: u64, metadata: String, data: String) -> Event {
    let id = EventId::new(Uuid::from_u128(u128::from(id))).expect("not nil");
    let event_type = EventType::new("T").expect("a type");
    Event::new(
        id,
        event_type,
        Content::Json,
        Properties::Opaque,
        metadata.into(),
        data.into(),
    )
}

/// Loads the stream `a`. Returns the revisions that the snapshot was made of, and those after it.
fn load(store: &Store, as_of: Option<Position>) -> (Vec<u64>, Vec<u64>) {
    let source = Source::Loaded {
        name: name("$snapshot-s@a"),
        stream: name("a"),
    };
    let span = Span {
        as_of,
        ..Span::default()
    };
    let mut cursor =
        Cursor::within(store, &span, source, Direction::Forward, u64::MAX).expect("begun");
    let mut folded = Vec::new();
    let mut behind = Vec::new();
    loop {
        let (kept, step) = read(
            &mut cursor,
            store,
            PageLimit {
                records: 2,
                ..LIMIT
            },
        )
        .expect("read");
        for event in kept.events {
            let event = event.event.expect("no link");
            match event.stream().as_str() {
                "a" => behind.push(event.revision()),
                _ => folded = annals_json::from_slice(&event.data()).expect("revisions"),
            }
        }
        if step.at_end {
            return (folded, behind);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5))]

    #[test]
    fn a_stream_is_the_same_from_its_snapshot_on(changes in proptest::collection::vec(any_change(), 100..300)) {
        let (_directory, store) = started_store();
        // Of the present life of the stream: its events with their positions.
        let mut events: Vec<(u64, u64)> = Vec::new();
        let (mut next, mut known) = (0, Vec::new());
        let (mut index, mut first) = (1, 0);
        for change in changes {
            let append = |stream: &str, event| Command::Append(Append::single(name(stream), Expected::Any, vec![event]));
            let id = index + 1;
            let command = match change {
                Change::Append => append("a", event_with(id, String::new(), "{}".to_owned())),
                Change::Truncate(kept) => {
                    let Some((last, _)) = events.last() else { continue };
                    // Hidden events stay hidden: a state that was folded without them would lack
                    // them.
                    first = first.max(events[0].0).max((last + 1).saturating_sub(kept));
                    let metadata = format!(r#"{{"$tb":{first}}}"#);
                    append("$$a", event_with(id, String::new(), metadata))
                }
                Change::Delete => Command::Delete { stream: name("a"), expected: Expected::Any },
                Change::Fold => {
                    let (mut folded, behind) = load(&store, None);
                    folded.extend(behind);
                    known = folded;
                    continue;
                }
                Change::Snapshot => {
                    let Some(through) = known.last() else { continue };
                    let metadata = format!(r#"{{"$through":{through}}}"#);
                    append("$snapshot-s@a", event_with(id, metadata, format!("{known:?}")))
                }
            };
            index += 1;
            apply(&store, index, command);
            match change {
                Change::Append => {
                    events.push((next, store.tail().get()));
                    next += 1;
                }
                Change::Delete => events.clear(),
                Change::Truncate(_) | Change::Fold | Change::Snapshot => {}
            }
            let (folded, behind) = load(&store, None);
            let loaded: Vec<u64> = folded.iter().chain(&behind).copied().collect();
            let visible = match Cursor::counted(&store, stream("a"), Direction::Forward, u64::MAX) {
                Ok(mut cursor) => read_all(&mut cursor, &store),
                Err(error) => panic!("{error}"),
            };
            let all: Vec<u64> = events.iter().map(|(revision, _)| *revision).collect();
            // What was truncated since may still be in the snapshot. Nothing else differs.
            prop_assert!(all.ends_with(&loaded), "{:?} of {:?}", loaded, all);
            prop_assert!(loaded.len() >= visible.len(), "{:?}, and {:?} are visible", loaded, visible);
            prop_assert_eq!(loaded.last(), all.last());
        }
    }
}

/// Makes the store of a new cluster. Position 1 is the event that records its version.
fn started_store() -> (TempDir, Store) {
    let (directory, store) = store(&[]);
    next(
        &store,
        Command::Housekeeping(Housekeeping::RaiseClusterVersion {
            to: ClusterVersion::NEWEST,
        }),
    );
    (directory, store)
}

/// Applies a command as the next entry.
fn next(store: &Store, command: Command) {
    apply(
        store,
        store.mark().map_or(1, |mark| mark.index + 1),
        command,
    );
}

/// Appends an event with this metadata and data.
fn write(store: &Store, stream: &str, metadata: &str, data: &str) {
    let event = event_with(
        100 + store.tail().get(),
        metadata.to_owned(),
        data.to_owned(),
    );
    next(
        store,
        Command::Append(Append::single(name(stream), Expected::Any, vec![event])),
    );
}

/// Saves a snapshot of the stream `a`. Its data names the revision that it reaches.
fn save(store: &Store, through: u64) {
    write(
        store,
        "$snapshot-s@a",
        &format!(r#"{{"$through":{through}}}"#),
        &format!("[{through}]"),
    );
}

/// Runs a scavenge to its end.
fn scavenge(store: &Store) {
    let id = Uuid::from_u128(u128::from(store.tail().get()));
    next(
        store,
        Command::Housekeeping(Housekeeping::StartScavenge { id }),
    );
    while let Some(running) = store
        .registers()
        .scavenge
        .filter(|scavenge| scavenge.is_running())
    {
        let gone = store
            .find_gone(
                &running,
                ScanLimit {
                    records: 100,
                    bytes: 1 << 20,
                },
            )
            .expect("read");
        next(
            store,
            Command::Housekeeping(Housekeeping::Reclaim(gone.step)),
        );
    }
}

/// Makes a store whose stream `a` has this many events.
fn store_to_load(events: u64) -> (TempDir, Store) {
    let (directory, store) = started_store();
    for _ in 0..events {
        write(&store, "a", "", "{}");
    }
    (directory, store)
}

#[test]
fn a_snapshot_comes_first_and_the_events_after_it_are_counted() {
    let (_directory, store) = store_to_load(4);
    assert_eq!(
        load(&store, None),
        (vec![], vec![0, 1, 2, 3]),
        "there is none yet"
    );
    save(&store, 1);
    assert_eq!(load(&store, None), (vec![1], vec![2, 3]));

    let source = Source::Loaded {
        name: name("$snapshot-s@a"),
        stream: name("a"),
    };
    let mut cursor = Cursor::counted(&store, source, Direction::Forward, 2).expect("begun");
    assert_eq!(cursor.since_snapshot(), 2);
    let (kept, step) = read(&mut cursor, &store, LIMIT).expect("read");
    assert_eq!(
        (kept.positions(), step.at_end),
        (vec![6, 4], true),
        "it counts as an event"
    );
    // As after a page that was dropped.
    cursor.rewind(&store, 0, Position::new(6), 2).expect("read");
    assert_eq!(read_all(&mut cursor, &store), [6, 4]);

    save(&store, 0);
    save(&store, 3);
    assert_eq!(load(&store, None), (vec![3], vec![]));
    assert_eq!(
        load(&store, Some(Position::new(7))),
        (vec![1], vec![2, 3]),
        "the furthest one at that time"
    );
    assert_eq!(
        load(&store, Some(Position::new(5))),
        (vec![], vec![0, 1, 2, 3])
    );
}

#[test]
fn a_slow_writer_does_not_replace_the_furthest_snapshot() {
    for retention in [None, Some(r#"{"$maxCount":1}"#)] {
        let (_directory, store) = store_to_load(10);
        if let Some(retention) = retention {
            write(&store, "$$$snapshot-s@a", "", retention);
        }
        save(&store, 8);
        write(&store, "$$a", "", r#"{"$tb":8}"#);
        save(&store, 4);
        assert_eq!(load(&store, None), (vec![8], vec![9]));
        scavenge(&store);
        assert_eq!(
            load(&store, None),
            (vec![8], vec![9]),
            "a scavenge keeps it"
        );
    }
}

#[test]
fn a_load_uses_the_next_best_snapshot_if_the_furthest_one_is_truncated() {
    let (_directory, store) = store_to_load(10);
    save(&store, 8);
    save(&store, 7);
    save(&store, 6);
    write(&store, "$$a", "", r#"{"$tb":6}"#);
    write(&store, "$$$snapshot-s@a", "", r#"{"$maxCount":3,"$tb":1}"#);
    assert_eq!(load(&store, None), (vec![7], vec![8, 9]));
}

#[test]
fn a_snapshot_stream_shows_the_furthest_snapshot() {
    let (_directory, store) = store_to_load(4);
    save(&store, 3);
    save(&store, 1);
    let mut cursor =
        Cursor::counted(&store, stream("$snapshot-s@a"), Direction::Forward, 9).expect("begun");
    assert_eq!(read_all(&mut cursor, &store), [6]);

    // Deleting the snapshots makes room for one that covers less.
    next(
        &store,
        Command::Delete {
            stream: name("$snapshot-s@a"),
            expected: Expected::Any,
        },
    );
    save(&store, 1);
    assert_eq!(load(&store, None), (vec![1], vec![2, 3]));
}

#[test]
fn a_snapshot_that_was_ahead_of_its_stream_is_never_used() {
    let (_directory, store) = store_to_load(2);
    save(&store, 0);
    save(&store, 2);
    write(&store, "a", "", "{}");
    let then = store.tail();
    assert_eq!(load(&store, None), (vec![0], vec![1, 2]));
    save(&store, 1);
    assert_eq!(load(&store, None), (vec![1], vec![2]));
    assert_eq!(load(&store, Some(then)), (vec![0], vec![1, 2]));
}

#[test]
fn a_snapshot_is_not_used_across_events_that_are_gone() {
    // The events of these stores were written in 1970, so they expire at once.
    let (_directory, store) = store_to_load(4);
    save(&store, 1);
    write(&store, "$$a", "", r#"{"$maxAge":60}"#);
    assert_eq!(load(&store, None), (vec![], vec![]));
}

#[test]
fn a_snapshot_expires_with_the_last_event_before_it() {
    let (_directory, store) = store_to_load(4);
    save(&store, 3);
    let snapshot = store.tail();
    let snapshots = || {
        let source = stream("$snapshot-s@a");
        let mut cursor = Cursor::counted(&store, source, Direction::Forward, 9).expect("begun");
        read_all(&mut cursor, &store)
    };

    // The events were written in the first tick of 1970. Readers use their own clock, unlike a scavenge.
    write(&store, "$$a", "", r#"{"$maxAge":60}"#);
    assert!(snapshots().is_empty());
    scavenge(&store);
    write(&store, "$$a", "", "{}");
    assert_eq!(snapshots(), [snapshot.get()], "nothing had expired for it");
    write(&store, "$$a", "", r#"{"$maxAge":60}"#);

    // A later event does not keep the snapshot.
    let event = event_with(1, String::new(), "{}".to_owned());
    let append = Append::single(name("a"), Expected::Any, vec![event]);
    let batch = Batch {
        stamped: Timestamp::from_ticks(100 * Timestamp::TICKS_PER_SECOND),
        proposals: vec![proposal(Command::Append(append))],
    };
    let mark = Mark {
        index: store.mark().expect("entries were applied").index + 1,
        opaque: Bytes::new(),
    };
    store.apply(mark, Some(batch)).expect("applied");
    let later = store.tail();
    scavenge(&store);
    assert_eq!(store.record(snapshot).expect("read"), None);
    assert!(store.record(later).expect("read").is_some());
}

#[test]
fn a_node_that_catches_up_from_stubs_finds_the_same_furthest_snapshot() {
    let (_directory, store) = store_to_load(10);
    save(&store, 8);
    save(&store, 4);
    store.flush().expect("flushed");
    let durable = store
        .durable()
        .expect("read")
        .expect("entries were applied");
    let head = store.head(&name("$snapshot-s@a")).expect("read");

    // The source replaces and reclaims both snapshots while the other node pulls the records.
    save(&store, 9);
    scavenge(&store);
    let mut records = store
        .read_all(Position::START, Direction::Forward, LIMIT)
        .expect("read");
    records.retain(|record| record.position() <= durable.position);
    assert_eq!(
        records
            .iter()
            .filter(|record| record.is_reclaimed())
            .count(),
        2
    );

    let (_other_directory, other) = self::store(&[]);
    let mut catch_up = other.begin_catch_up().expect("begun");
    catch_up
        .ingest(
            records
                .iter()
                .map(|record| record.encoded().clone())
                .collect(),
        )
        .expect("ingested");
    catch_up
        .finish(durable.mark, &durable.residue)
        .expect("finished");
    assert_eq!(other.head(&name("$snapshot-s@a")).expect("read"), head);
}

/// Reads an index with resolved links. Returns the data and metadata of each entry, and whether it
/// resolves.
fn entries(store: &Store, index: &str) -> Vec<(Bytes, Bytes, bool)> {
    let index = IndexName::parse(&name(index)).expect("an index");
    let mut cursor = Cursor::subscription(
        store,
        Source::Index {
            index,
            start: Start::Beginning,
        },
    )
    .expect("begun");
    let options = ReadOptions {
        resolve_links: true,
        ..OPTIONS.clone()
    };
    let mut page = Page::new(store, &options, None, LIMIT, Kept::default());
    assert!(cursor.read(&mut page).expect("read").at_end);
    let describe = |event: ResolvedEvent<Record>| match event.link {
        Some(RecordedEvent::Entry(entry)) => (entry.data, entry.metadata, event.event.is_some()),
        other => panic!("{other:?} is no entry"),
    };
    page.into_sink().events.into_iter().map(describe).collect()
}

#[test]
fn a_category_reports_soft_and_hard_deletions_also_after_a_scavenge() {
    let (_directory, store) = started_store();
    let entry = |data: &'static str, metadata: &'static str, resolves| {
        (data.into(), metadata.into(), resolves)
    };
    let soft = |resolves| entry("1@$$a-1", r#"{"$o":"a-1","$deleted":-1}"#, resolves);
    let hard = entry(
        "9223372036854775807@a-2",
        r#"{"$o":"a-2","$deleted":-1}"#,
        false,
    );
    write(&store, "a-1", "", "{}");
    write(&store, "$$a-1", "", r#"{"$maxCount":5}"#);
    next(
        &store,
        Command::Delete {
            stream: name("a-1"),
            expected: Expected::Any,
        },
    );
    next(
        &store,
        Command::Tombstone {
            stream: name("a-2"),
            expected: Expected::Any,
        },
    );
    assert_eq!(
        entries(&store, "$ce-a"),
        [entry("0@a-1", "", false), soft(true), hard.clone()]
    );
    assert_eq!(entries(&store, "$et-$deleted"), [soft(true), hard.clone()]);

    // Reads of the category's events, as projections and `$idx-ce-` make them, have no metadata
    // events.
    let merged = Source::Merged {
        lists: vec![name("$ce-a")],
        with_deletions: false,
        start: Start::Beginning,
    };
    for source in [merged, log(SelectedBy::Index(category("a")))] {
        let mut cursor =
            Cursor::counted(&store, source, Direction::Forward, u64::MAX).expect("begun");
        assert_eq!(read_all(&mut cursor, &store), [2, 5]);
    }

    // Recreating the stream replaces its metadata, so the scavenge reclaims the deletion's event.
    write(&store, "a-1", "", "{}");
    scavenge(&store);
    assert_eq!(
        entries(&store, "$ce-a"),
        [soft(false), hard, entry("1@a-1", "", true)]
    );
}

#[test]
fn a_cached_stream_is_read_without_blocking() {
    let (_directory, store) = store(&["a", "b", "a"]);
    let mut cursor =
        Cursor::try_counted(&store, &stream("a"), Direction::Forward, 10).expect("in memory");
    let mut page = Page::new(&store, &OPTIONS, None, LIMIT, Kept::default());
    let step = cursor
        .try_read(&mut page, LIMIT)
        .expect("in memory")
        .expect("readable");
    assert_eq!(
        (page.into_sink().positions(), step.at_end),
        (vec![1, 3], true)
    );
    assert!(
        Cursor::try_counted(&store, &stream("c"), Direction::Forward, 10).is_none(),
        "nothing is known of it"
    );
}

#[test]
fn a_source_without_events_is_named() {
    let (_directory, store) = store(&["a"]);
    let missing = |source| {
        Cursor::counted(&store, source, Direction::Forward, 1)
            .expect("begun")
            .missing()
            .cloned()
    };
    assert_eq!(missing(stream("b")), Some(name("b")));
    assert_eq!(
        missing(Source::Index {
            index: category("b"),
            start: Start::Beginning
        }),
        Some(name("$ce-b"))
    );
    assert_eq!(missing(stream("a")), None);
    let selected = Cursor::counted(
        &store,
        log(SelectedBy::Index(category("b"))),
        Direction::Forward,
        1,
    );
    assert!(matches!(selected, Err(Error::EmptyIndex { .. })));
}

#[test]
fn a_subscription_to_a_stream_ends_with_its_tombstone() {
    let (_directory, store) = store(&["a-1", "b", "a-1", "a-1"]);
    let mut cursor = Cursor::subscription(&store, stream("a-1")).expect("begun");
    apply(
        &store,
        5,
        Command::Tombstone {
            stream: name("a-1"),
            expected: Expected::Any,
        },
    );
    let mut seen = Vec::new();
    let deleted = loop {
        let (kept, step) = read(
            &mut cursor,
            &store,
            PageLimit {
                records: 2,
                ..LIMIT
            },
        )
        .expect("read");
        seen.extend(kept.events.iter().map(|event| event.original().revision()));
        if step.at_end {
            break step.deleted;
        }
    };
    assert_eq!(seen, [0, 1, 2, Revision::TOMBSTONE.get()]);
    assert_eq!(deleted, Some(name("a-1")));
    assert!(matches!(
        Cursor::subscription(&store, stream("a-1")),
        Err(Error::Deleted { .. })
    ));
}

#[test]
fn a_subscription_reports_how_far_it_has_examined() {
    let (_directory, store) = store(&["a-1", "b", "b", "b", "a-1", "b", "b"]);
    let mut cursor = Cursor::subscription(&store, log(prefix("a-"))).expect("begun");
    let (kept, step) = read(&mut cursor, &store, LIMIT).expect("read");
    assert_eq!(
        (kept.positions(), kept.checkpoints, step.at_end),
        (vec![1, 5], vec![2, 4, 6], true)
    );
    assert_eq!(
        (cursor.take_checkpoint(), cursor.take_checkpoint()),
        (Some(Position::new(7)), None)
    );
    let mut cursor =
        Cursor::subscription(&store, log(SelectedBy::Index(category("a")))).expect("begun");
    let (kept, _) = read(&mut cursor, &store, LIMIT).expect("read");
    assert_eq!(
        (kept.positions(), kept.checkpoints, cursor.passed()),
        (vec![1, 5], vec![5], Some(7))
    );
}

#[test]
fn events_that_were_dropped_are_read_again() {
    let (_directory, store) = store(&["a-1", "b", "a-1", "a-1", "b", "a-1"]);
    for (number, source) in sources().into_iter().enumerate() {
        let mut cursor = Cursor::counted(&store, source, Direction::Forward, 4).expect("begun");
        assert_eq!(
            read_all(&mut cursor, &store),
            [1, 3, 4, 6],
            "source {number}"
        );
        cursor
            .rewind(&store, 1, Position::new(3), 3)
            .expect("gone back");
        assert_eq!(read_all(&mut cursor, &store), [3, 4, 6], "source {number}");
    }
    for (number, source) in sources().into_iter().enumerate() {
        let mut cursor = Cursor::subscription(&store, source).expect("begun");
        assert_eq!(
            read_all(&mut cursor, &store),
            [1, 3, 4, 6],
            "source {number}"
        );
        cursor
            .rewind(&store, 1, Position::new(3), 3)
            .expect("gone back");
        assert_eq!(read_all(&mut cursor, &store), [3, 4, 6], "source {number}");
    }
}

/// The streams of the events for tests of [`scanned_store`].
const SCANNED: [&str; 7] = ["a-1", "a-1", "b", "a-1", "a-1", "b", "a-1"];

/// Makes a store that keeps no recent records, so that a read of the log scans the database.
fn scanned_store() -> (TempDir, Store) {
    let directory = tempfile::tempdir().expect("a directory");
    let options = Options {
        ring_bytes: 0,
        ..Options::default()
    };
    let store = Store::open(directory.path(), options).expect("a new store");
    for (index, stream) in (1..).zip(SCANNED) {
        append(&store, index, stream, "T", "");
        assert!(!store.is_recent(store.tail()));
    }
    (directory, store)
}

fn whole_log() -> Source {
    Source::All {
        start: Start::Beginning,
        selection: None,
    }
}

/// Reads to the end. Returns the positions of the events and the checkpoints of each page.
fn pages(mut cursor: Cursor, store: &Store, limit: PageLimit) -> Vec<(Vec<u64>, Vec<u64>)> {
    let mut pages = Vec::new();
    loop {
        let (kept, step) = read(&mut cursor, store, limit).expect("read");
        pages.push((kept.positions(), kept.checkpoints));
        if step.at_end {
            return pages;
        }
    }
}

#[test]
fn a_scan_of_the_log_makes_the_same_pages_as_a_read_from_memory() {
    let (_scanned_directory, scanned) = scanned_store();
    let (_recent_directory, recent) = store(&SCANNED);
    assert!(recent.is_recent(Position::new(1)));
    for source in [whole_log, || log(prefix("a-"))] {
        for (records, bytes) in [
            (100, 1 << 20),
            (1, 1 << 20),
            (3, 1 << 20),
            (100, 150),
            (100, 1),
        ] {
            let limit = PageLimit { records, bytes };
            let subscribed = |store: &Store| {
                let cursor = Cursor::subscription(store, source()).expect("begun");
                pages(cursor, store, limit)
            };
            assert_eq!(subscribed(&scanned), subscribed(&recent), "{limit:?}");
            let counted = |store: &Store| {
                let cursor =
                    Cursor::counted(store, source(), Direction::Forward, 4).expect("begun");
                pages(cursor, store, limit)
            };
            assert_eq!(counted(&scanned), counted(&recent), "{limit:?}");
        }
    }
}

#[test]
fn an_error_during_a_scan_of_the_log_costs_no_event() {
    let (_directory, store) = scanned_store();
    let mut cursor = Cursor::subscription(&store, whole_log()).expect("begun");
    failing::after(Some(2));
    let (kept, step) = read(&mut cursor, &store, LIMIT).expect("a partial page");
    assert_eq!((kept.positions(), step.at_end), (vec![1, 2], false));
    failing::after(Some(0));
    assert!(read(&mut cursor, &store, LIMIT).is_err());
    assert_eq!(read_all(&mut cursor, &store), [3, 4, 5, 6, 7]);
}

#[test]
fn an_error_at_any_event_of_a_page_costs_no_event() {
    let (_directory, store) = store(&["a-1", "a-1", "b", "a-1", "a-1", "b", "a-1"]);
    for failing_one in 0..5 {
        for (number, source) in sources().into_iter().enumerate() {
            let mut cursor = Cursor::subscription(&store, source).expect("begun");
            failing::after(Some(failing_one));
            let mut seen = Vec::new();
            let mut told = 0;
            loop {
                match read(&mut cursor, &store, LIMIT) {
                    Ok((kept, step)) => {
                        seen.extend(kept.positions());
                        if step.at_end {
                            break;
                        }
                    }
                    Err(_) => told += 1,
                }
            }
            assert_eq!(
                seen,
                [1, 2, 4, 5, 7],
                "source {number}, event {failing_one}"
            );
            assert_eq!(
                told,
                usize::from(failing_one == 0),
                "source {number}, event {failing_one}"
            );
        }
    }
}

/// A name on which the filter below takes too many steps.
fn endless() -> String {
    format!("X-{}b", "a".repeat(60))
}

fn exploding() -> SelectedBy {
    SelectedBy::Filter(Filter::regex(Subject::Stream, "X-((?!x)a+)+$").expect("valid"))
}

#[test]
fn a_name_that_a_filter_cannot_decide_ends_a_read_after_the_earlier_events() {
    let (_directory, store) = store(&["X-a", "b", "X-aa", &endless(), "X-a"]);
    let mut cursor = Cursor::subscription(&store, log(exploding())).expect("begun");
    let (kept, step) = read(&mut cursor, &store, LIMIT).expect("what comes before it");
    assert_eq!((kept.positions(), step.at_end), (vec![1, 3], false));
    for _ in 0..2 {
        assert!(
            matches!(read(&mut cursor, &store, LIMIT), Err(Error::Undecided(_))),
            "it is told, again and again"
        );
    }
}

#[test]
fn a_costly_filter_ends_each_page_early_and_skips_nothing() {
    let long = "a".repeat(400);
    let names: Vec<_> = (0..40).map(|number| format!("{long}-{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let (_directory, store) = store(&names);

    // The first needs backtracking, and the second a large automaton.
    for expression in ["(?!x)a*b|-39$", "a[ab]{900}c|-39$"] {
        let filter = Filter::regex(Subject::Stream, expression).expect("valid");
        let mut cursor =
            Cursor::subscription(&store, log(SelectedBy::Filter(filter))).expect("begun");
        assert!(!cursor.is_quick_when_live(false));

        let mut pages = 0;
        let mut positions = Vec::new();
        loop {
            let (kept, step) = read(&mut cursor, &store, LIMIT).expect("within the limit");
            pages += 1;
            positions.extend(kept.positions());
            if step.at_end {
                break;
            }
        }
        assert!(pages >= 7, "{expression}: {pages}");
        assert_eq!(positions, [40], "{expression}");
    }
}

#[test]
fn a_name_that_a_filter_cannot_decide_is_reported_to_a_sink_that_continues() {
    let (_directory, store) = store(&["X-a", "b", &endless(), "X-aa"]);
    let mut cursor = Cursor::subscription(&store, log(exploding())).expect("begun");
    let sink = Kept {
        undecided: Some(Vec::new()),
        ..Kept::default()
    };
    let mut page = Page::new(&store, &OPTIONS, None, LIMIT, sink);
    let step = cursor.read(&mut page).expect("read");
    let kept = page.into_sink();
    assert_eq!(
        (kept.positions(), step.at_end, kept.undecided),
        (vec![1, 3, 4], true, Some(vec![3]))
    );
}

#[test]
fn nothing_newer_than_the_permission_check_is_read() {
    let (_directory, store) = store(&["a-1"]);
    let all = Source::All {
        start: Start::Beginning,
        selection: None,
    };
    let mut cursors: Vec<_> = sources()
        .into_iter()
        .chain([all])
        .map(|source| Cursor::subscription(&store, source).expect("begun"))
        .collect();
    // Permissions are looked at as of here; then somebody writes.
    let as_of = store.tail();
    append(&store, 2, "a-1", "T", "");
    for (number, cursor) in cursors.iter_mut().enumerate() {
        let mut read = |as_of| {
            let mut page = Page::new(&store, &OPTIONS, Some(as_of), LIMIT, Kept::default());
            let step = cursor.read(&mut page).expect("read");
            (page.into_sink().positions(), step.at_end)
        };
        assert_eq!(read(as_of), (vec![1], true), "cursor {number}");
        assert_eq!(read(store.tail()), (vec![2], true), "cursor {number}");
    }
}

#[test]
fn a_link_to_an_entry_of_an_index_leads_to_the_event() {
    let circle = ("order-2", "$>", "1@$ce-order");
    let links = [
        ("links", "$>", "0@$ce-order"),
        ("links", "$>", "0@$et-T"),
        ("links", "$>", "2@$ce-order"),
        ("links", "$>", "1@$ce-order"),
        ("links", "$>", "3@$ce-order"),
    ];
    let events = [
        ("order-1", "T", "{}"),
        circle,
        ("order-3", "$>", "0@order-1"),
    ];
    let (_directory, store) = store_of(&[&events[..], &links[..]].concat());
    let mut cursor =
        Cursor::counted(&store, stream("links"), Direction::Forward, 10).expect("begun");
    let (kept, _) = read(&mut cursor, &store, LIMIT).expect("read");
    let leads_to = |resolved: &ResolvedEvent<Record>| {
        resolved.event.as_ref().map(|event| event.position().get())
    };
    // The third is an entry for a link, which leads where that link leads. The fourth leads in a
    // circle, and there is no entry for the last.
    assert_eq!(
        kept.events.iter().map(leads_to).collect::<Vec<_>>(),
        [Some(1), Some(1), Some(1), None, None]
    );
    assert!(kept.events.iter().all(|event| event.link.is_some()));
}

#[test]
fn the_backlog_of_a_counted_read_is_what_it_may_still_examine() {
    let (_directory, store) = store(&["a-1", "b-1", "a-1", "a-1", "b-1"]);
    let remaining = |cursor: &Cursor| match cursor.backlog() {
        Backlog::Counted { remaining, .. } => remaining,
        other => panic!("{other:?}"),
    };
    for (source, entries) in sources().into_iter().zip([3, 3, 5, 3]) {
        let mut cursor =
            Cursor::counted(&store, source, Direction::Forward, u64::MAX).expect("a cursor");
        assert_eq!(remaining(&cursor), entries);
        read_all(&mut cursor, &store);
        assert_eq!(remaining(&cursor), 0);
    }
    for (count, entries) in [(2, 2), (u64::MAX, 3)] {
        let from_end = Source::Stream {
            name: name("a-1"),
            start: Start::End,
        };
        let cursor = Cursor::counted(&store, from_end, Direction::Backward, count);
        assert_eq!(remaining(&cursor.expect("a cursor")), entries);
    }
}

#[test]
fn expired_events_are_not_part_of_the_backlog() {
    // These five were created in 1970.
    let (_directory, store) = store(&["a-1"; 5]);
    write(&store, "$$a-1", "", r#"{"$maxAge":3600}"#);
    let recent = (1..=2).map(|id| event_with(900 + id, String::new(), String::new()));
    let append = Append::single(name("a-1"), Expected::Any, recent.collect());
    let batch = Batch {
        stamped: Timestamp::from(std::time::SystemTime::now()),
        proposals: vec![proposal(Command::Append(append))],
    };
    let mark = Mark {
        index: 7,
        opaque: Bytes::new(),
    };
    store.apply(mark, Some(batch)).expect("applied");

    for (start, direction) in [
        (Start::Beginning, Direction::Forward),
        (Start::End, Direction::Backward),
    ] {
        let source = Source::Stream {
            name: name("a-1"),
            start,
        };
        let mut cursor = Cursor::counted(&store, source, direction, u64::MAX).expect("a cursor");
        let expected = Backlog::Counted {
            remaining: 2,
            is_of_stream: true,
        };
        assert_eq!(cursor.backlog(), expected, "{direction:?}");
        assert_eq!(read_all(&mut cursor, &store).len(), 2);
    }
}

#[test]
fn a_subscription_knows_its_backlog_after_its_first_page() {
    let (_directory, store) = store(&["a-1", "a-1", "a-1"]);
    let behind = |cursor: &Cursor| match cursor.backlog() {
        Backlog::Following { next, end } => end - next,
        other => panic!("{other:?}"),
    };
    let one = PageLimit {
        records: 1,
        ..LIMIT
    };
    for source in sources() {
        let mut cursor = Cursor::subscription(&store, source).expect("a cursor");
        assert_eq!(cursor.backlog(), Backlog::Unknown);
        read(&mut cursor, &store, one).expect("read");
        assert_eq!(behind(&cursor), 2);
        read(&mut cursor, &store, LIMIT).expect("read");
        assert_eq!(behind(&cursor), 0);
    }
}

#[test]
fn a_step_bounds_the_entries_that_a_filter_examines() {
    let (_directory, store) = store(&["b-1"; 20]);
    let mut cursor = Cursor::subscription(&store, log(prefix("a-"))).expect("a cursor");
    let step = PageLimit {
        records: 5,
        ..LIMIT
    };
    let mut page = Page::new(&store, &OPTIONS, None, LIMIT, Kept::default()).within(step);
    assert!(!cursor.read(&mut page).expect("read").at_end);
    assert_eq!(cursor.passed(), Some(5));
}

#[test]
fn the_known_length_of_an_index_ends_with_a_visible_entry() {
    use crate::VisibleLen::{AtMost, Known};

    let (_directory, store) = started_store();
    write(&store, "$$a-secret", "", r#"{"$acl":{"$r":"bob"}}"#);
    for stream in ["a-secret", "a-public"].into_iter().chain(["a-secret"; 10]) {
        write(&store, stream, "", "{}");
    }
    let index = IndexName::parse(&name("$ce-a")).expect("an index");
    let scope = scan::scope_of_ann();
    for (len, expected) in [(1, Known(0)), (4, Known(2)), (12, AtMost(4))] {
        let found = crate::visible_len(&store, &scope, &index, len).expect("read");
        assert_eq!(found, expected, "{len}");
    }
}

#[test]
fn a_checkpoint_beyond_an_index_is_noticed_at_the_first_visible_entry_that_it_skips() {
    let (_directory, store) = started_store();
    write(&store, "$$a-secret", "", r#"{"$acl":{"$r":"bob"}}"#);
    write(&store, "a-public", "", "{}");
    let scope = scan::scope_of_ann();
    let up_to = |checkpoint| crate::SkippedEntries::up_to(&store, category("a"), checkpoint);
    assert!(up_to(0).expect("read").is_none());
    let mut harmless = up_to(1).expect("read").expect("beyond the end");
    let mut harmful = up_to(3).expect("read").expect("beyond the end");

    write(&store, "a-secret", "", "{}");
    assert!(!harmful.has_new_visible(&store, &scope).expect("read"));
    assert!(!harmful.is_complete());

    write(&store, "a-public", "", "{}");
    write(&store, "a-secret", "", "{}");
    assert!(harmful.has_new_visible(&store, &scope).expect("read"));
    assert!(!harmless.has_new_visible(&store, &scope).expect("read"));
    assert!(harmless.is_complete());
}

#[test]
fn an_index_with_only_hidden_entries_is_missing_after_a_search_in_steps() {
    let (_directory, store) = started_store();
    for stream in ["a-secret", "b-secret"] {
        let acl = r#"{"$acl":{"$r":"bob"}}"#;
        write(&store, &format!("$${stream}"), "", acl);
    }
    write(&store, "a-public", "", "{}");
    for stream in ["a-secret", "b-secret"].repeat(10) {
        write(&store, stream, "", "{}");
    }

    let scope = scan::scope_of_ann();
    for (of, last) in [("a", Some(0)), ("b", None)] {
        let source = Source::Index {
            index: category(of),
            start: Start::Beginning,
        };
        let mut cursor = Cursor::counted(&store, source, Direction::Forward, 0).expect("begun");
        assert!(!cursor.trim_hidden_end(&store, &scope).expect("read"));
        assert_eq!(cursor.missing(), None);
        assert!(cursor.trim_hidden_end(&store, &scope).expect("read"));
        assert_eq!(cursor.last(), last);
        assert_eq!(cursor.missing().is_some(), last.is_none());
    }
}

#[test]
fn a_query_fails_at_an_unreadable_match_only_until_it_is_deleted() {
    let (_directory, store) = started_store();
    write(&store, "$$secret", "", r#"{"$acl":{"$r":"bob"}}"#);
    write(&store, "secret", "", "{}");
    write(&store, "public", "", "{}");
    let public = store.tail().get();

    let options = ReadOptions {
        scope: scan::scope_of_ann(),
        ..OPTIONS
    };
    let read_as_ann = || -> Result<Vec<u64>, Error> {
        let source = Source::Query {
            query: Arc::new(Query::new(Vec::new()).expect("a query")),
            fails_if_unreadable: true,
            start: Start::Beginning,
        };
        let mut cursor = Cursor::counted(&store, source, Direction::Forward, u64::MAX)?;
        let mut seen = Vec::new();
        loop {
            let mut page = Page::new(&store, &options, None, LIMIT, Kept::default());
            let step = cursor.read(&mut page)?;
            seen.extend(page.into_sink().positions());
            if step.at_end {
                return Ok(seen);
            }
        }
    };
    assert!(matches!(read_as_ann(), Err(Error::Unreadable)));

    let tombstone = Command::Tombstone {
        stream: name("secret"),
        expected: Expected::Any,
    };
    next(&store, tombstone);
    assert_eq!(read_as_ann().expect("read"), [public]);
}

#[test]
fn a_read_of_a_tag_can_fail_at_an_unreadable_event_until_it_is_deleted() {
    let (_directory, store) = started_store();
    write(&store, "$$secret", "", r#"{"$acl":{"$r":"bob"}}"#);
    write(&store, "secret", r#"{"$tags":["a"]}"#, "{}");
    write(&store, "public", r#"{"$tags":["a"]}"#, "{}");
    let public = store.tail().get();

    // Returns the results of a counted read and of a subscription.
    let options = ReadOptions {
        scope: scan::scope_of_ann(),
        ..OPTIONS
    };
    let read_as_ann = |fails_if_unreadable: bool| {
        let source = || Source::Tag {
            tag: Tag::new("a").expect("a tag"),
            fails_if_unreadable,
            start: Start::Beginning,
        };
        let cursors = [
            Cursor::counted(&store, source(), Direction::Forward, u64::MAX),
            Cursor::subscription(&store, source()),
        ];
        cursors.map(|cursor| -> Result<Vec<u64>, Error> {
            let mut cursor = cursor?;
            let mut seen = Vec::new();
            loop {
                let mut page = Page::new(&store, &options, None, LIMIT, Kept::default());
                let step = cursor.read(&mut page)?;
                seen.extend(page.into_sink().positions());
                if step.at_end {
                    return Ok(seen);
                }
            }
        })
    };
    for result in read_as_ann(true) {
        assert!(matches!(result, Err(Error::Unreadable)), "{result:?}");
    }
    for result in read_as_ann(false) {
        assert_eq!(result.expect("read"), [public]);
    }

    let tombstone = Command::Tombstone {
        stream: name("secret"),
        expected: Expected::Any,
    };
    next(&store, tombstone);
    for result in read_as_ann(true) {
        assert_eq!(result.expect("read"), [public]);
    }
}

#[test]
fn a_counted_read_of_the_log_reports_the_positions_that_it_has_passed() {
    let (_directory, store) = store(&["a-1"; 5]);
    let passed = |start, direction| {
        let source = Source::All {
            start,
            selection: None,
        };
        let cursor = Cursor::counted(&store, source, direction, u64::MAX).expect("a cursor");
        cursor.positions_passed()
    };
    let third = Start::At(Position::new(3));
    assert_eq!(passed(Start::Beginning, Direction::Forward), Some(0));
    assert_eq!(passed(third, Direction::Forward), Some(2));
    assert_eq!(passed(Start::End, Direction::Backward), Some(0));
    // Backwards, the start is exclusive.
    assert_eq!(passed(third, Direction::Backward), Some(3));
}

//! Reads after a scavenge: they skip stubs, and nothing else.

use annals_core::query::QueryItem;

use super::*;
use crate::{Conditions, Plan, Rows, Scan, ScanRange};

const DIRECTIONS: [Direction; 2] = [Direction::Forward, Direction::Backward];

/// Counts the stubs that a read examines.
#[derive(Default)]
struct Counting {
    /// The positions of the events, with the revisions under which they are returned.
    events: Vec<(u64, u64)>,
    stubs: usize,
    needs_all_stubs: bool,
}

impl Sink for Counting {
    type Error = Error;

    fn event(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), Error> {
        let original = event.original();
        let revision = match original {
            RecordedEvent::Entry(entry) => entry.number,
            RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => {
                record.revision().get()
            }
        };
        self.events.push((original.position().get(), revision));
        Ok(())
    }

    fn bytes(&self) -> usize {
        0
    }

    fn reclaimed(&mut self, _: &Record) {
        self.stubs += 1;
    }

    fn may_skip_stubs_after(&self, _: Position) -> bool {
        !self.needs_all_stubs
    }
}

impl Rows for Counting {
    fn push(&mut self, record: &Record) -> bool {
        let row = (record.position().get(), record.revision().get());
        self.events.push(row);
        true
    }
}

fn tag(text: &str) -> Tag {
    Tag::new(text).expect("a tag")
}

/// Appends events of the type `T`, with the correlation id `c` and the tags `x` and `y`.
fn fill(store: &Store, stream: &str, count: u64) {
    let metadata = r#"{"$correlationId":"c","$tags":["x","y"]}"#;
    let first_id = 100 + store.tail().get();
    let ids = first_id..first_id + count;
    let events = ids.map(|id| event_with(id, metadata.to_owned(), "{}".to_owned()));
    let append = Append::single(name(stream), Expected::Any, events.collect());
    next(store, Command::Append(append));
}

/// Returns a source of each kind that has the events of [`fill`] in the stream `a-1`.
fn every_source(direction: Direction) -> Vec<Source> {
    fn start<T>(direction: Direction) -> Start<T> {
        match direction {
            Direction::Forward => Start::Beginning,
            Direction::Backward => Start::End,
        }
    }
    let mut sources = Vec::new();
    for list in ["a-1", "$ce-a", "$et-T", "$bc-c", "$tag-x", "$streams"] {
        sources.push(Source::named(name(list), start(direction)));
    }
    let selections = [
        None,
        Some(prefix("a-")),
        Some(SelectedBy::Index(category("a"))),
        Some(SelectedBy::Tag(tag("x"))),
    ];
    for by in selections {
        let selection = by.map(|by| Selection {
            by,
            checkpoint_every: 2,
        });
        let start = start(direction);
        sources.push(Source::All { start, selection });
    }
    let of_tags = |tags: &[&str]| QueryItem {
        tags: tags.iter().copied().map(tag).collect(),
        ..QueryItem::default()
    };
    let of_type = QueryItem {
        types: vec![EventType::new("T").expect("a type")],
        ..QueryItem::default()
    };
    let queries = [
        vec![],
        vec![of_tags(&["x", "y"])],
        vec![of_tags(&["x"]), of_tags(&["unused"])],
        vec![of_type],
    ];
    for items in queries {
        sources.push(Source::Query {
            query: Arc::new(Query::new(items).expect("a query")),
            fails_if_unreadable: false,
            start: start(direction),
        });
    }
    sources.push(Source::Merged {
        lists: vec![name("$ce-a"), name("$bc-c"), name("a-1")],
        with_deletions: false,
        start: start(direction),
    });
    sources
}

/// Starts counted reads of every source in both directions, and subscriptions.
fn every_cursor(store: &Store) -> Vec<Cursor> {
    let mut cursors = Vec::new();
    for direction in DIRECTIONS {
        for source in every_source(direction) {
            cursors.push(Cursor::counted(store, source, direction, u64::MAX).expect("begun"));
        }
    }
    for source in every_source(Direction::Forward) {
        cursors.push(Cursor::subscription(store, source).expect("begun"));
    }
    cursors
}

fn drain(cursor: &mut Cursor, store: &Store, records: usize, needs_all_stubs: bool) -> Counting {
    let mut sink = Counting {
        needs_all_stubs,
        ..Counting::default()
    };
    loop {
        let limit = PageLimit { records, ..LIMIT };
        let mut page = Page::new(store, &OPTIONS, None, limit, sink);
        let step = cursor.read(&mut page).expect("read");
        sink = page.into_sink();
        if step.at_end {
            return sink;
        }
    }
}

/// Asserts that each read returns what it returns without skipping, and ends at the same place. Returns the
/// most stubs that one of them has examined.
fn compare_reads(store: &Store, records: usize) -> usize {
    let mut stubs_max = 0;
    for mut cursor in every_cursor(store) {
        let begun = cursor.clone();
        let mut thorough = cursor.clone();
        let expected = drain(&mut thorough, store, records, true);
        let found = drain(&mut cursor, store, records, false);
        assert_eq!(found.events, expected.events, "{begun:?}");
        assert_eq!(cursor.passed(), thorough.passed(), "{begun:?}");
        stubs_max = stubs_max.max(found.stubs);
    }
    stubs_max
}

/// Asserts that scans by each kind of plan return the events of category `a` that are not reclaimed. Returns
/// the most stubs that one of them has examined.
fn compare_scans(store: &Store, records: usize) -> u64 {
    let tail = store.tail();
    let range = ScanRange {
        after: Position::START,
        until: tail,
        as_of: tail,
    };
    let mut expected = Vec::new();
    for at in 1..=tail.get() {
        let record = store.record(Position::new(at)).expect("read");
        if let Some(record) = record.filter(|record| record.stream().starts_with("a-")) {
            expected.push((at, record.revision().get()));
        }
    }
    let in_category = Conditions {
        categories: ["a".to_owned()].into(),
        hidden: true,
        ..Conditions::default()
    };
    let with_tag = Conditions {
        tags: ["x".to_owned()].into(),
        ..Conditions::default()
    };
    let shortest = |conditions: &Conditions| {
        Plan::shortest(store, &ReadScope::ALL, conditions, range).expect("planned")
    };

    let mut stubs_max = 0;
    for direction in DIRECTIONS {
        for plan in [
            Plan::of_log(range),
            shortest(&in_category),
            shortest(&with_tag),
        ] {
            let conditions = in_category.clone();
            let mut scan =
                Scan::new(store, conditions, range, plan, direction, u64::MAX).expect("begun");
            let mut rows = Counting::default();
            while !scan.is_done() {
                let step = PageLimit { records, ..LIMIT };
                scan.read(store, &ReadScope::ALL, step, &mut rows)
                    .expect("read");
            }
            if direction == Direction::Backward {
                rows.events.reverse();
            }
            assert_eq!(rows.events, expected, "{direction:?}");
            stubs_max = stubs_max.max(scan.scavenged());
        }
    }
    stubs_max
}

/// The most stubs that a read of the tests below may examine: a page, and a few short ranges.
const STUBS_MAX: usize = 600;

#[test]
fn a_read_examines_few_of_many_stubs() {
    let (_directory, store) = started_store();
    write(&store, "$$a-1", "", r#"{"$maxCount":1}"#);
    for _ in 0..3 {
        fill(&store, "a-2", 1);
        fill(&store, "a-1", 1_000);
    }
    scavenge(&store);
    // Now even a read of the stream starts at its stubs.
    write(&store, "$$a-1", "", "{}");
    assert!(compare_reads(&store, 100) <= STUBS_MAX);
    assert!(compare_scans(&store, 100) <= STUBS_MAX as u64);
}

#[test]
fn a_list_skips_its_stubs_although_other_events_are_between_them() {
    let (_directory, store) = started_store();
    write(&store, "$$a-1", "", r#"{"$maxCount":1}"#);
    for _ in 0..500 {
        fill(&store, "a-1", 2);
        write(&store, "b-1", "", "{}");
    }
    scavenge(&store);
    for list in ["$ce-a", "$bc-c", "$tag-x"] {
        let source = Source::named(name(list), Start::Beginning);
        let mut cursor =
            Cursor::counted(&store, source, Direction::Forward, u64::MAX).expect("begun");
        let found = drain(&mut cursor, &store, 100, false);
        assert_eq!((found.events.len(), found.stubs), (1, 100), "{list}");
    }
}

#[test]
fn a_plan_prefers_the_list_with_the_fewest_events_that_are_left() {
    let (_directory, store) = started_store();
    write(&store, "$$a-1", "", r#"{"$maxCount":1}"#);
    fill(&store, "a-1", 1_000);
    for _ in 0..10 {
        write(&store, "b-1", "", "{}");
    }
    scavenge(&store);
    let range = ScanRange {
        after: Position::START,
        until: store.tail(),
        as_of: store.tail(),
    };
    let of_other_stream = Conditions {
        streams: ["b-1".to_owned()].into(),
        ..Conditions::default()
    };
    let in_category = Conditions {
        categories: ["a".to_owned()].into(),
        ..of_other_stream.clone()
    };
    let with_tag = Conditions {
        tags: ["x".to_owned()].into(),
        ..of_other_stream
    };
    for (conditions, list) in [(in_category, "$ce-a"), (with_tag, "$tag-x")] {
        let plan = Plan::shortest(&store, &ReadScope::ALL, &conditions, range).expect("planned");
        assert_eq!(plan.lists(), [list]);
    }
}

#[test]
fn a_jump_is_correct_wherever_a_page_ends() {
    let (_directory, store) = started_store();
    write(&store, "$$a-1", "", r#"{"$maxCount":1}"#);
    // Each end of each list has events that a jump could repeat or miss.
    fill(&store, "a-2", 2);
    fill(&store, "a-1", 16);
    fill(&store, "a-2", 1);
    fill(&store, "a-1", 16);
    scavenge(&store);
    for records in 1..=40 {
        compare_reads(&store, records);
        compare_scans(&store, records);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn skipping_stubs_changes_no_result(
        writes in prop::collection::vec((1..4u8, 1..90u64, 0..6u8), 1..8),
        records in 1..50usize,
    ) {
        let (_directory, store) = started_store();
        fill(&store, "a-1", 1);
        for (number, count, then) in writes {
            let stream = format!("a-{number}");
            fill(&store, &stream, count);
            let metastream = format!("$${stream}");
            match then {
                0 | 1 => write(&store, &metastream, "", r#"{"$maxCount":1}"#),
                2 => write(&store, &metastream, "", "{}"),
                3 => next(&store, Command::Delete { stream: name(&stream), expected: Expected::Any }),
                _ => write(&store, "b-1", "", "{}"),
            }
            scavenge(&store);
        }
        compare_reads(&store, records);
        compare_scans(&store, records);
    }
}

//! Scans, compared with reads of each stream.

mod indexed;
mod strict;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use annals_core::access::Proof;
use proptest::sample::{select, subsequence};

use super::*;
use crate::{Conditions, Plan, Rows, Scan, ScanRange, Snapshot};

const ANY_STEP: PageLimit = PageLimit {
    records: usize::MAX,
    bytes: usize::MAX,
};

/// A value that is one byte too long for an index.
fn unindexed() -> String {
    "x".repeat(509)
}

fn application_streams() -> Vec<String> {
    let names = ["a-1", "a-2", "a-1-x", "ab-1", "b-é @/", "plain", "-1"];
    let long = [
        format!("{}-1", unindexed()),
        format!("{}-", "y".repeat(508)),
    ];
    names.map(str::to_owned).into_iter().chain(long).collect()
}

fn types() -> Vec<String> {
    let names = ["T", "U", "$>", "$deleted", "$metadata", "new\nline"];
    let names = names.map(str::to_owned);
    names.into_iter().chain([unindexed()]).collect()
}

fn correlations() -> Vec<String> {
    vec!["c".to_owned(), "7".to_owned(), "\t".to_owned(), unindexed()]
}

/// Returns the tags of an event: a frequent one, a less frequent one, and a rare one.
fn tags_of_event(id: u128) -> Vec<String> {
    let divisors = [2, 3, 40]
        .into_iter()
        .filter(|divisor| id.is_multiple_of(*divisor));
    divisors.map(|divisor| format!("by:{divisor}")).collect()
}

/// A change of the log.
#[derive(Clone, Debug)]
enum Write {
    /// Events with these types and correlation ids. They have the same time.
    Append(String, Vec<(String, Option<String>)>),
    Metadata(String, &'static str),
    Snapshot(u64),
    /// An event with a correlation id that `$bc-…` leaves out.
    ProjectionResult,
    Defaults(&'static str),
    Policies(&'static str),
    Delete(String),
    Tombstone(String),
    Scavenge,
    /// Moves heads and runs from memory to the database.
    Flush,
}

fn any_write() -> impl Strategy<Value = Write> {
    let stream = || select(application_streams());
    let event = (select(types()), prop::option::of(select(correlations())));
    let events = prop::collection::vec(event, 1..12);
    let metadata = select(vec![
        "{}",
        r#"{"$tb":3}"#,
        r#"{"$maxCount":2}"#,
        r#"{"$maxAge":3600}"#,
        r#"{"$acl":{"$r":"ann"}}"#,
        r#"{"$acl":{"$r":"bob","$mr":"ann"}}"#,
    ]);
    let defaults = select(vec!["{}", r#"{"$userStreamAcl":{"$r":"bob"}}"#]);
    let policies = select(vec![
        r#"{"streamPolicies":{"p":{"$r":[],"$w":[],"$d":[],"$mr":[],"$mw":[]}},
            "streamRules":[{"startsWith":"a-1","policy":"p"},{"startsWith":"any","policy":"p"}]}"#,
        r#"{"streamPolicies":{"p":{"$r":["ann"],"$w":[],"$d":[],"$mr":[],"$mw":[]},
                              "q":{"$r":[],"$w":[],"$d":[],"$mr":[],"$mw":[]}},
            "streamRules":[{"startsWith":"a-2","policy":"p","allowStreamAcl":true},
                           {"startsWith":"a","policy":"p"}],
            "defaultStreamRules":{"userStreams":"q","systemStreams":"q"}}"#,
    ]);
    prop_oneof![
        60 => (stream(), events).prop_map(|(stream, events)| Write::Append(stream, events)),
        10 => (stream(), metadata).prop_map(|(stream, json)| Write::Metadata(stream, json)),
        6 => (0..6u64).prop_map(Write::Snapshot),
        2 => Just(Write::ProjectionResult),
        2 => defaults.prop_map(Write::Defaults),
        2 => policies.prop_map(Write::Policies),
        3 => stream().prop_map(Write::Delete),
        2 => stream().prop_map(Write::Tombstone),
        2 => Just(Write::Scavenge),
        1 => Just(Write::Flush),
    ]
}

/// Applies a write. The store may reject it, for example after a tombstone.
fn perform(store: &Store, write: Write, stamped: Timestamp) {
    let first_id = u128::from(store.tail().get()) + 1;
    let event = |id: u128, event_type: &str, metadata: String, data: &'static str| {
        Event::new(
            EventId::new(Uuid::from_u128(id)).expect("not nil"),
            EventType::new(event_type.to_owned()).expect("a type"),
            Content::Json,
            Properties::Opaque,
            metadata.into(),
            data.into(),
        )
    };
    let correlated = |id: Option<String>| serde_json::json!({ "$correlationId": id }).to_string();
    let append =
        |stream: &str, events| Command::Append(Append::single(name(stream), Expected::Any, events));
    let expected = Expected::Any;
    let command = match write {
        Write::Append(stream, events) => {
            let events = events.into_iter().zip(first_id..);
            let events = events.map(|((event_type, correlation), id)| {
                let metadata = serde_json::json!({
                    "$correlationId": correlation,
                    "$tags": tags_of_event(id),
                });
                event(id, &event_type, metadata.to_string(), "0@a-1")
            });
            append(&stream, events.collect())
        }
        // Any event of a metastream sets the metadata, whatever its type.
        Write::Metadata(stream, json) => {
            let event = event(first_id, "U", String::new(), json);
            append(&format!("$${stream}"), vec![event])
        }
        Write::Snapshot(through) => {
            let event = event(first_id, "T", format!(r#"{{"$through":{through}}}"#), "{}");
            append("$snapshot-s@a-1", vec![event])
        }
        Write::ProjectionResult => {
            let version_8 = 0x8 << 76 | first_id;
            let event = event(version_8, "T", correlated(Some("c".to_owned())), "{}");
            append("$projections-p-result", vec![event])
        }
        Write::Defaults(json) => {
            append("$settings", vec![event(first_id, "T", String::new(), json)])
        }
        Write::Policies(json) => {
            append("$policies", vec![event(first_id, "T", String::new(), json)])
        }
        Write::Delete(stream) => Command::Delete {
            stream: name(&stream),
            expected,
        },
        Write::Tombstone(stream) => Command::Tombstone {
            stream: name(&stream),
            expected,
        },
        Write::Scavenge => return scavenge(store),
        Write::Flush => return drop(store.flush().expect("flushed")),
    };
    let mark = Mark {
        index: store.mark().map_or(1, |mark| mark.index + 1),
        opaque: Bytes::new(),
    };
    let batch = Batch {
        stamped,
        proposals: vec![proposal(command)],
    };
    store.apply(mark, Some(batch)).expect("applied");
}

/// A scan, and the way in which it is run.
#[derive(Clone, Debug)]
struct Query {
    conditions: Conditions,
    /// Positions in thousandths of the log.
    bounds: [u64; 3],
    direction: Direction,
    limit: u64,
    is_by_account: bool,
    is_long: bool,
    step_entries: usize,
    rows_per_page: usize,
    /// True if each page is read by a new scan.
    resumes: bool,
}

fn any_conditions() -> impl Strategy<Value = Conditions> {
    let some_of = |mut names: Vec<String>, others: &[&str]| {
        names.extend(others.iter().map(|name| (*name).to_owned()));
        let some = subsequence(names, 1..=3).prop_map(BTreeSet::from_iter);
        prop_oneof![5 => Just(BTreeSet::new()), 2 => some]
    };
    let other_streams = ["", "a\n", "$$a-1", "$snapshot-s@a-1", "$ce-a"];
    let categories = vec![unindexed(), "y".repeat(508)];
    let names = (
        some_of(application_streams(), &other_streams),
        some_of(categories, &["a", "ab", "b", "", "plain", "$snapshot"]),
        some_of(types(), &["", "$streamDeleted"]),
        some_of(correlations(), &[""]),
        some_of(tags_of_event(0), &["by:", ""]),
    );
    let prefix = prop_oneof![4 => Just(""), 1 => select(vec!["a", "a-", "a-1", "-", "$$a-"])];
    let revisions = prop_oneof![
        6 => Just(0..=u64::MAX),
        1 => Just(0..=0u64),
        2 => (0..9u64, 0..40u64).prop_map(|(min, max)| min..=max),
    ];
    let flag = || prop::bool::weighted(0.25);
    (names, prefix, revisions, flag(), flag()).prop_map(
        |((streams, categories, types, correlations, tags), prefix, revisions, system, hidden)| {
            Conditions {
                streams,
                categories,
                types,
                correlations,
                tags,
                stream_prefix: prefix.to_owned(),
                revisions,
                system,
                hidden,
                ..Conditions::default()
            }
        },
    )
}

fn any_query() -> impl Strategy<Value = Query> {
    let bounds = prop_oneof![Just([0, 1_000, 1_000]), prop::array::uniform3(0..=1_000u64)];
    let direction = select(vec![Direction::Forward, Direction::Backward]);
    let limit = prop_oneof![3 => Just(u64::MAX), 1 => 0..9u64];
    let sizes = || select(vec![3, 50, usize::MAX]);
    let flags = any::<[bool; 3]>();
    (
        any_conditions(),
        bounds,
        direction,
        limit,
        sizes(),
        sizes(),
        flags,
    )
        .prop_map(
            |(conditions, mut bounds, direction, limit, step_entries, rows_per_page, flags)| {
                bounds.sort_unstable();
                Query {
                    conditions,
                    bounds,
                    direction,
                    limit,
                    is_by_account: flags[0],
                    is_long: flags[1],
                    step_entries,
                    rows_per_page,
                    resumes: flags[2],
                }
            },
        )
}

pub(super) fn scope_of_ann() -> ReadScope {
    ReadScope::of(Arc::new(Principal {
        name: "ann".to_owned(),
        groups: Vec::new(),
        proof: Proof::Account(Revision::FIRST),
    }))
}

/// Returns what reads of all streams return, in the order of the log.
fn read_each_stream(store: &Store, scope: &ReadScope, hidden: bool) -> Vec<Record> {
    let options = ReadOptions {
        resolve_links: false,
        scope: scope.clone(),
    };
    let span = Span {
        hidden,
        ..Span::default()
    };
    let mut records = Vec::new();
    for (name, _) in store.list_streams("", "", 1_000, true).expect("listed") {
        if !scope.includes(store, &name).expect("checked") {
            continue;
        }
        let source = stream(name.as_str());
        let mut cursor = match Cursor::within(store, &span, source, Direction::Forward, u64::MAX) {
            Err(Error::Deleted { .. }) => continue,
            begun => begun.expect("begun"),
        };
        let mut page = Page::new(store, &options, None, ANY_STEP, Kept::default());
        assert!(cursor.read(&mut page).expect("read").at_end);
        for event in page.into_sink().events {
            let Some(RecordedEvent::Written(record)) = event.event else {
                panic!("a stream has only events");
            };
            records.push(record);
        }
    }
    records.sort_by_key(Record::position);
    records
}

/// The conditions, written without the code under test.
fn meets(conditions: &Conditions, record: &Record) -> bool {
    let stream = record.stream();
    let is_system = stream.starts_with('$');
    let category = stream.find('-').map(|end| &stream[..end]);
    let category = category.filter(|category| !category.is_empty() && !is_system);
    let metadata: serde_json::Value =
        annals_json::from_slice(record.metadata_slice()).unwrap_or_default();
    let allows = |names: &BTreeSet<String>, value: Option<&str>| {
        names.is_empty() || names.iter().any(|name| Some(name.as_str()) == value)
    };
    let tags = metadata["$tags"].as_array().cloned().unwrap_or_default();
    is_system == conditions.system
        && conditions
            .tags
            .iter()
            .all(|tag| tags.contains(&tag.as_str().into()))
        && stream.starts_with(&conditions.stream_prefix)
        && conditions.revisions.contains(&record.revision().get())
        && allows(&conditions.streams, Some(stream))
        && allows(&conditions.categories, category)
        && allows(&conditions.types, Some(record.event_type()))
        && allows(
            &conditions.correlations,
            metadata["$correlationId"].as_str(),
        )
}

/// Keeps the positions of rows, up to a number.
struct Found {
    positions: Vec<u64>,
    rows_max: usize,
}

impl Rows for Found {
    fn push(&mut self, record: &Record) -> bool {
        let fits = self.positions.len() < self.rows_max;
        if fits {
            self.positions.push(record.position().get());
        }
        fits
    }
}

/// Runs a scan to its end, and returns the positions of its rows.
fn run(store: &Store, scope: &ReadScope, query: &Query, mut range: ScanRange) -> Vec<u64> {
    let begin = |range, limit| {
        let conditions = query.conditions.clone();
        let plan = Plan::shortest(store, scope, &conditions, range).expect("planned");
        let scan = Scan::new(store, conditions, range, plan, query.direction, limit);
        let scan = scan.expect("begun");
        if query.is_long {
            scan.with_shortcut(store, scope)
        } else {
            scan
        }
    };
    let step = PageLimit {
        records: query.step_entries,
        ..ANY_STEP
    };
    let mut positions = Vec::new();
    let mut scan = begin(range, query.limit);
    while !scan.is_done() {
        let mut page = Found {
            positions: Vec::new(),
            rows_max: query.rows_per_page,
        };
        scan.read(store, scope, step, &mut page).expect("read");
        let has_rows = !page.positions.is_empty();
        positions.extend(page.positions);
        if query.resumes && has_rows {
            match query.direction {
                Direction::Forward => range.after = scan.through(),
                Direction::Backward => range.until = scan.through(),
            }
            scan = begin(range, query.limit - positions.len() as u64);
        }
    }
    positions
}

proptest! {
    // Making a store takes longer than scanning it a hundred times.
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 200,
        ..ProptestConfig::with_cases(12)
    })]

    #[test]
    fn a_scan_returns_what_reads_of_the_streams_return(
        writes in prop::collection::vec(any_write(), 10..90),
        queries in prop::collection::vec(any_query(), 250),
        ring_bytes in select(vec![0, 1 << 20]),
    ) {
        let directory = tempfile::tempdir().expect("a directory");
        let options = Options { ring_bytes, ..Options::default() };
        let store = Store::open(directory.path(), options).expect("a new store");
        let raise = Housekeeping::RaiseClusterVersion { to: ClusterVersion::NEWEST };
        next(&store, Command::Housekeeping(raise));

        // The first half was written in 1970, so that `$maxAge` hides it.
        let old = writes.len() / 2;
        let now = Timestamp::from(SystemTime::now());
        for (number, write) in writes.into_iter().enumerate() {
            perform(&store, write, if number < old { Timestamp::from_ticks(1) } else { now });
        }

        let scopes = [ReadScope::ALL, scope_of_ann()];
        let readable = scopes.each_ref().map(|scope| {
            [false, true].map(|hidden| read_each_stream(&store, scope, hidden))
        });
        for query in queries {
            let [after, until, as_of] =
                query.bounds.map(|share| Position::new(store.tail().get() * share / 1_000));
            let caller = usize::from(query.is_by_account);
            let mut expected: Vec<u64> = readable[caller][usize::from(query.conditions.hidden)]
                .iter()
                .filter(|record| after < record.position() && record.position() <= until)
                .filter(|record| meets(&query.conditions, record))
                .map(|record| record.position().get())
                .collect();
            if query.direction == Direction::Backward {
                expected.reverse();
            }
            expected.truncate(usize::try_from(query.limit).unwrap_or(usize::MAX));

            let range = ScanRange { after, until, as_of };
            let found = run(&store, &scopes[caller], &query, range);
            prop_assert_eq!(found, expected, "{:?}", query);
        }
    }
}

fn whole_range(store: &Store) -> ScanRange {
    ScanRange {
        after: Position::START,
        until: store.tail(),
        as_of: store.tail(),
    }
}

fn set_of(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn the_plan_has_the_shortest_lists_that_contain_all_matching_events() {
    let (_directory, store) = store_of(&[
        ("a-1", "T", ""),
        ("a-1", "T", ""),
        ("a-2", "U", ""),
        ("b-1", "T", ""),
        ("b-1", "$>", "0@a-1"),
        ("c", "T", ""),
    ]);
    let plan = |streams: &[&str], types: &[&str], prefix: &str| {
        let conditions = Conditions {
            streams: set_of(streams),
            types: set_of(types),
            stream_prefix: prefix.to_owned(),
            ..Conditions::default()
        };
        let plan = Plan::shortest(&store, &ReadScope::ALL, &conditions, whole_range(&store));
        let plan = plan.expect("planned");
        format!("{} in {}", plan.entries(), plan.lists().join(" "))
    };
    assert_eq!(plan(&[], &[], "a"), "6 in $all");
    assert_eq!(plan(&[], &["T"], "a-"), "3 in $ce-a");
    assert_eq!(plan(&["a-1", "c", "none"], &["T"], ""), "3 in a-1 c");
    assert_eq!(plan(&["a-1", "c"], &["U"], ""), "1 in $et-U");
    assert_eq!(plan(&[], &["U", "$>"], ""), "6 in $all");
    assert_eq!(plan(&[], &["none"], ""), "0 in ");
}

#[test]
fn only_a_reader_of_a_tag_learns_that_its_scan_omits_an_unreadable_event() {
    let (_directory, store) = started_store();
    let for_bob = r#"{"$acl":{"$r":"bob"}}"#;
    write(&store, "$$secret", "", for_bob);
    write(&store, "$$$tag-closed", "", for_bob);
    write(&store, "secret", r#"{"$tags":["a","closed"]}"#, "{}");
    write(&store, "public", r#"{"$tags":["a","b","closed"]}"#, "{}");

    let scope = scope_of_ann();
    let omits = |tag: &str, streams: &[&str]| {
        let conditions = Conditions {
            tags: set_of(&[tag]),
            streams: set_of(streams),
            ..Conditions::default()
        };
        let range = whole_range(&store);
        let plan = Plan::shortest(&store, &scope, &conditions, range).expect("planned");
        let scan = Scan::new(
            &store,
            conditions,
            range,
            plan,
            Direction::Forward,
            u64::MAX,
        );
        let mut scan = scan.expect("begun");
        let mut found = Found {
            positions: Vec::new(),
            rows_max: usize::MAX,
        };
        while !scan.is_done() {
            scan.read(&store, &scope, ANY_STEP, &mut found)
                .expect("read");
        }
        scan.omits_unreadable()
    };

    // The result does not depend on the streams, although their lists are shorter than that of the tag.
    let selections: [&[&str]; 4] = [&[], &["secret"], &["public"], &["missing"]];
    for streams in selections {
        assert!(omits("a", streams), "{streams:?}");
        assert!(!omits("b", streams), "{streams:?}");
        assert!(!omits("closed", streams), "{streams:?}");
    }

    // An event that nobody would get is not missing.
    write(&store, "$$secret", "", r#"{"$acl":{"$r":"bob"},"$tb":1}"#);
    assert!(!omits("a", &[]));
}

/// The time at which a test changes the log. The position of the scan is fixed before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    BeforePlan,
    AfterFirstRow,
}

/// The positions of the events that `ann` can read before the change, counted from the first of them.
const ROWS_BEFORE: [u64; 3] = [0, 3, 5];

/// Scans these streams, or the log, as `ann`. Returns the rows as in [`ROWS_BEFORE`], or `None` if it is overtaken.
fn rows_despite(
    change: fn(&Store),
    streams: &[&str],
    when: When,
    age_seconds: u64,
) -> Option<Vec<u64>> {
    let (_directory, store) = started_store();
    write_now(&store, "$$secret-1", r#"{"$acl":{"$r":"bob"}}"#);
    write_now(&store, "$$old-1", r#"{"$tb":1}"#);
    write_now(&store, "$$cam-1", r#"{"$maxCount":1}"#);
    let first = store.tail().get() + 1;
    for stream in ["a-1", "old-1", "cam-1", "a-1", "secret-1", "cam-1"] {
        write_now(&store, stream, "{}");
    }
    let range = whole_range(&store);
    let scope = scope_of_ann();
    let mut snapshot = Snapshot::take(&store, &scope);
    snapshot.time = snapshot.time.minus_seconds(age_seconds);
    if when == When::BeforePlan {
        change(&store);
    }

    let conditions = Conditions {
        streams: set_of(streams),
        snapshot: Some(snapshot),
        ..Conditions::default()
    };
    let mut found = Found {
        positions: Vec::new(),
        rows_max: 1,
    };
    let run = || -> Result<(), crate::Error> {
        snapshot.admit(&store, &scope)?;
        let plan = Plan::shortest(&store, &scope, &conditions, range)?;
        let mut scan = Scan::new(
            &store,
            conditions,
            range,
            plan,
            Direction::Forward,
            u64::MAX,
        )?;
        if when == When::AfterFirstRow {
            while found.positions.is_empty() {
                scan.read(&store, &scope, ANY_STEP, &mut found)?;
            }
            change(&store);
        }
        found.rows_max = usize::MAX;
        while !scan.is_done() {
            scan.read(&store, &scope, ANY_STEP, &mut found)?;
        }
        Ok(())
    };
    match run() {
        Ok(()) => Some(found.positions.iter().map(|at| at - first).collect()),
        Err(crate::Error::Overtaken) => None,
        Err(error) => panic!("{error}"),
    }
}

/// Appends an event or metadata with the present time, so that a snapshot before it stays recent.
fn write_now(store: &Store, stream: &str, json: &'static str) {
    let write = match stream.strip_prefix("$$") {
        Some(described) => Write::Metadata(described.to_owned(), json),
        None => Write::Append(stream.to_owned(), vec![("T".to_owned(), None)]),
    };
    perform(store, write, store.now());
}

/// Asserts the result of a scan of the log and of a scan of streams, for a change before and during it.
fn assert_rows(changes: &[fn(&Store)], age_seconds: u64, expected: Option<&[u64]>) {
    let selections: [&[&str]; 2] = [&[], &["a-1", "old-1", "cam-1", "secret-1"]];
    for (number, change) in changes.iter().enumerate() {
        for when in [When::BeforePlan, When::AfterFirstRow] {
            for streams in selections {
                let rows = rows_despite(*change, streams, when, age_seconds);
                assert_eq!(rows.as_deref(), expected, "{number} {when:?} {streams:?}");
            }
        }
    }
}

/// Changes that hide a row.
const HIDING: [fn(&Store); 4] = [
    |store| write_now(store, "cam-1", "{}"),
    |store| write_now(store, "$$a-1", r#"{"$tb":2}"#),
    |store| perform(store, Write::Delete("a-1".to_owned()), store.now()),
    |store| perform(store, Write::Tombstone("a-1".to_owned()), store.now()),
];

#[test]
fn a_recent_snapshot_keeps_the_events_that_were_hidden_since() {
    assert_rows(&HIDING, 0, Some(&ROWS_BEFORE[..]));
}

#[test]
fn an_old_snapshot_does_not_reveal_the_events_that_were_hidden_since() {
    assert_rows(&HIDING, 3_600, None);
}

#[test]
fn a_snapshot_does_not_gain_events() {
    let changes: [fn(&Store); 6] = [
        |_| {},
        |store| write_now(store, "a-1", "{}"),
        |store| write_now(store, "$$cam-1", "{}"),
        |store| write_now(store, "$$secret-1", "{}"),
        |store| perform(store, Write::Tombstone("secret-1".to_owned()), store.now()),
        scavenge,
    ];
    for age_seconds in [0, 3_600] {
        assert_rows(&changes, age_seconds, Some(&ROWS_BEFORE[..]));
    }
}

#[test]
fn a_scavenged_row_or_a_lost_permission_fails_a_scan() {
    let changes: [fn(&Store); 3] = [
        |store| {
            write_now(store, "cam-1", "{}");
            scavenge(store);
        },
        |store| write_now(store, "$$a-1", r#"{"$acl":{"$r":"bob"}}"#),
        |store| {
            perform(
                store,
                Write::Defaults(r#"{"$userStreamAcl":{"$r":"bob"}}"#),
                store.now(),
            )
        },
    ];
    assert_rows(&changes, 0, None);
}

#[test]
fn an_old_snapshot_fails_for_a_lost_permission_whatever_its_conditions() {
    let close: fn(&Store) = |store| write_now(store, "$$a-1", r#"{"$acl":{"$r":"bob"}}"#);
    assert_eq!(
        rows_despite(close, &["cam-1"], When::BeforePlan, 0),
        Some(vec![5])
    );
    assert_eq!(
        rows_despite(close, &["cam-1"], When::BeforePlan, 3_600),
        None
    );
}

#[test]
fn a_snapshot_whose_acl_may_be_scavenged_fails_whatever_its_conditions() {
    let close: fn(&Store) = |store| {
        write_now(store, "$$a-1", r#"{"$acl":{"$r":"bob"}}"#);
        scavenge(store);
    };
    assert_eq!(rows_despite(close, &["cam-1"], When::BeforePlan, 0), None);
}

#[test]
fn an_event_does_not_expire_during_a_scan() {
    let (_directory, store) = started_store();
    let append = || Write::Append("a-1".to_owned(), vec![("T".to_owned(), None)]);
    write(&store, "$$a-1", "", r#"{"$maxAge":3600}"#);
    let now = store.now();
    perform(&store, append(), now);

    let range = whole_range(&store);
    let plan = Plan::of_log(range);
    let scan = Scan::new(
        &store,
        Conditions::default(),
        range,
        plan,
        Direction::Forward,
        u64::MAX,
    );
    let mut scan = scan.expect("begun");
    let later = Timestamp::from_ticks(now.ticks() + 7_200 * Timestamp::TICKS_PER_SECOND);
    perform(&store, append(), later);

    let mut found = Found {
        positions: Vec::new(),
        rows_max: usize::MAX,
    };
    while !scan.is_done() {
        scan.read(&store, &ReadScope::ALL, ANY_STEP, &mut found)
            .expect("read");
    }
    assert_eq!(found.positions, [range.as_of.get()]);
}

#[test]
fn the_plan_reads_the_rarest_tag_unless_another_list_is_shorter() {
    let (_directory, store) = started_store();
    for (stream, event_type, count) in [("a-1", "T", 200), ("b-1", "U", 3), ("c-1", "V", 100)] {
        let events = vec![(event_type.to_owned(), None); count];
        let append = Write::Append(stream.to_owned(), events);
        perform(&store, append, Timestamp::from_ticks(1));
    }
    let plan = |tags: &[&str], types: &[&str]| {
        let conditions = Conditions {
            tags: set_of(tags),
            types: set_of(types),
            ..Conditions::default()
        };
        let plan = Plan::shortest(&store, &ReadScope::ALL, &conditions, whole_range(&store));
        plan.expect("planned")
    };

    assert_eq!(plan(&["by:2"], &[]).lists(), ["$tag-by:2"]);
    assert_eq!(plan(&["by:2", "by:40"], &[]).lists(), ["$tag-by:40"]);
    assert_eq!(plan(&["by:40"], &[]).entries(), 7);
    assert_eq!(plan(&["by:2"], &["U"]).lists(), ["$et-U"]);
    assert_eq!(plan(&["by:2", "none"], &[]).entries(), 0);

    // A frequent tag is chosen by its estimate, although its upper bound exceeds the other list.
    let frequent = plan(&["by:3"], &["T"]);
    assert_eq!(frequent.lists(), ["$tag-by:3"]);
    assert!(frequent.entries() > 200);
}

#[test]
fn progress_between_rows_is_rounded_towards_the_start() {
    let (_directory, store) = store(&[]);
    let events = vec![("T".to_owned(), None); 3_000];
    let append = Write::Append("a-1".to_owned(), events);
    perform(&store, append, Timestamp::from_ticks(1));
    let step = PageLimit {
        records: 1_100,
        ..ANY_STEP
    };

    for (direction, expected) in [
        (Direction::Forward, [1_024, 2_048, 3_000]),
        (Direction::Backward, [2_048, 1_024, 0]),
    ] {
        let conditions = Conditions {
            stream_prefix: "b".to_owned(),
            ..Conditions::default()
        };
        let range = whole_range(&store);
        let plan = Plan::of_log(range);
        let scan = Scan::new(&store, conditions, range, plan, direction, u64::MAX);
        let mut scan = scan.expect("begun");
        let mut rows = Found {
            positions: Vec::new(),
            rows_max: 1,
        };
        for through in expected {
            let read = scan.read(&store, &ReadScope::ALL, step, &mut rows);
            read.expect("read");
            assert_eq!(scan.through().get(), through, "{direction:?}");
        }
        assert!(scan.is_done());
    }
}

#[test]
fn an_incomplete_list_of_restricted_streams_is_reported() {
    let (_directory, store) = store(&["$$a", "$$b", "c", "d"]);
    perform(
        &store,
        Write::Tombstone("c".to_owned()),
        Timestamp::from_ticks(1),
    );
    for _ in ["in memory", "in the database"] {
        let mut names = BTreeSet::new();
        let visit = |name: &[u8]| names.extend([String::from_utf8_lossy(name).into_owned()]);
        assert!(store.visit_restricted_streams(3, visit).expect("listed"));
        assert_eq!(names, set_of(&["a", "b", "c"]));
        assert!(!store.visit_restricted_streams(2, |_| {}).expect("listed"));
        store.flush().expect("flushed");
    }
}

#[test]
fn a_step_over_the_log_ends_with_the_record_that_exceeds_its_bytes() {
    struct Ignored;
    impl Rows for Ignored {
        fn push(&mut self, _: &Record) -> bool {
            true
        }
    }

    let (_directory, store) = scanned_store();
    let range = whole_range(&store);
    let plan = Plan::of_log(range);
    let scan = Scan::new(
        &store,
        Conditions::default(),
        range,
        plan,
        Direction::Forward,
        100,
    );
    let mut scan = scan.expect("begun");

    let first = store.record(Position::new(1)).expect("readable");
    let step = PageLimit {
        records: 100,
        bytes: first.expect("it exists").encoded().len() + 1,
    };
    scan.read(&store, &ReadScope::ALL, step, &mut Ignored)
        .expect("read");
    assert_eq!(scan.examined(), 2);
}

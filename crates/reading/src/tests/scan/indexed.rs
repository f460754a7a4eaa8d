//! Scans without records, compared with scans that check each record.

use super::*;
use crate::tests::erased::{import_gap, import_placeholder, redact};

/// Keeps the position and the type of each row.
#[derive(Default)]
struct Typed {
    rows: Vec<(u64, String)>,
    /// The number of rows that came from an index.
    entries: usize,
    /// The number of further rows that fit on the page.
    space: usize,
}

impl Typed {
    fn keep(&mut self, position: Position, event_type: &str) -> bool {
        if self.space == 0 {
            return false;
        }
        self.space -= 1;
        self.rows.push((position.get(), event_type.to_owned()));
        true
    }
}

impl Rows for Typed {
    fn push(&mut self, record: &Record) -> bool {
        self.keep(record.position(), record.event_type())
    }

    fn push_entry(&mut self, position: Position, event_type: &str) -> bool {
        let is_kept = self.keep(position, event_type);
        self.entries += usize::from(is_kept);
        is_kept
    }
}

fn begin(store: &Store, scope: &ReadScope, types: &[&str], range: ScanRange) -> Scan {
    let conditions = Conditions {
        types: set_of(types),
        snapshot: Some(Snapshot::take(store, scope)),
        ..Conditions::default()
    };
    let plan = Plan::shortest(store, scope, &conditions, range).expect("planned");
    Scan::new(store, conditions, range, plan, Direction::Forward, u64::MAX).expect("begun")
}

fn read_page(scan: &mut Scan, store: &Store, scope: &ReadScope, found: &mut Typed) {
    found.space = 5;
    scan.read(store, scope, ANY_STEP, found).expect("read");
}

fn finish(mut scan: Scan, store: &Store, scope: &ReadScope, mut found: Typed) -> Typed {
    while !scan.is_done() {
        read_page(&mut scan, store, scope, &mut found);
    }
    found
}

/// Asserts that both kinds of scans have the same rows. Returns how many came from an index.
fn compare(store: &Store, scope: &ReadScope, types: &[&str], range: ScanRange) -> usize {
    let scan = begin(store, scope, types, range);
    let expected = finish(scan.clone(), store, scope, Typed::default());
    let found = finish(scan.without_records(), store, scope, Typed::default());
    assert_eq!(found.rows, expected.rows, "{types:?} in {range:?}");
    found.entries
}

fn append_types(stream: &str, types: &[&str]) -> Write {
    let events = types.iter().map(|name| ((*name).to_owned(), None));
    Write::Append(stream.to_owned(), events.collect())
}

/// Makes a store with 4 old events in `a-1`, and 60 in other streams.
fn store_to_count() -> (TempDir, Store) {
    let (directory, store) = started_store();
    let old = Timestamp::from_ticks(1);
    perform(&store, append_types("a-1", &["T", "U", "T", "U"]), old);
    for number in 0..20 {
        let write = append_types(&format!("b-{number}"), &["T", "T", "U"]);
        perform(&store, write, old);
    }
    (directory, store)
}

/// Asserts how many rows come from an index, for an administrator and for an ordinary account.
fn assert_entries(store: &Store, expected: [usize; 2]) {
    let range = whole_range(store);
    for (scope, entries) in [ReadScope::ALL, scope_of_ann()].iter().zip(expected) {
        assert_eq!(compare(store, scope, &[], range), entries);
        compare(store, scope, &["U"], range);
    }
}

#[test]
fn only_the_records_of_a_restricted_stream_are_read() {
    let stream = || "a-1".to_owned();
    for write in [
        Write::Metadata(stream(), r#"{"$tb":3}"#),
        Write::Metadata(stream(), r#"{"$maxCount":2}"#),
        Write::Metadata(stream(), r#"{"$maxAge":3600}"#),
        Write::Metadata(stream(), r#"{"$acl":{"$r":"bob"}}"#),
        Write::Delete(stream()),
        Write::Tombstone(stream()),
    ] {
        let (_directory, store) = store_to_count();
        perform(&store, write, store.now());
        assert_entries(&store, [60, 60]);
        scavenge(&store);
        assert_entries(&store, [60, 60]);
    }
}

#[test]
fn an_index_does_not_decide_system_events_links_long_types_and_imported_stubs() {
    let (_directory, store) = store_to_count();
    import_placeholder(&store, 4);
    assert_entries(&store, [64, 64]);

    let unusual = append_types("c-1", &["$>", "$deleted", "new\nline", &unindexed()]);
    for write in [unusual, Write::Snapshot(1), Write::ProjectionResult] {
        perform(&store, write, store.now());
        assert_entries(&store, [64, 64]);
    }

    // An ordinary event follows the stub.
    import_gap(&store, 5);
    assert_entries(&store, [65, 65]);
}

#[test]
fn closed_defaults_and_rules_make_an_account_read_each_record() {
    let rules = r#"{"streamPolicies":{"p":{"$r":[],"$w":[],"$d":[],"$mr":[],"$mw":[]}},
                    "streamRules":[{"startsWith":"a-1","policy":"p"}]}"#;
    let closed = r#"{"$userStreamAcl":{"$r":"bob"}}"#;
    for write in [Write::Defaults(closed), Write::Policies(rules)] {
        let (_directory, store) = store_to_count();
        perform(&store, write, store.now());
        assert_entries(&store, [64, 0]);
    }
}

#[test]
fn a_redaction_applies_to_a_running_scan() {
    let (_directory, store) = store_to_count();
    let scope = ReadScope::ALL;
    let mut scan = begin(&store, &scope, &[], whole_range(&store)).without_records();
    let mut found = Typed::default();
    read_page(&mut scan, &store, &scope, &mut found);

    redact(&store, &[20]);
    let found = finish(scan, &store, &scope, found);
    let positions: Vec<u64> = found.rows.iter().map(|(position, _)| *position).collect();
    let expected: Vec<u64> = (2..=65).filter(|position| *position != 20).collect();
    assert_eq!(positions, expected);
    assert_entries(&store, [0, 0]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 200,
        ..ProptestConfig::with_cases(12)
    })]

    #[test]
    fn a_scan_without_records_has_the_same_rows(
        writes in prop::collection::vec(any_write(), 10..60),
        bounds in prop::collection::vec(prop::array::uniform3(0..=1_000u64), 20),
    ) {
        let (_directory, store) = started_store();
        for write in writes {
            perform(&store, write, Timestamp::from_ticks(1));
        }
        for mut shares in bounds {
            shares.sort_unstable();
            let [after, until, as_of] = shares.map(|share| Position::new(store.tail().get() * share / 1_000));
            let range = ScanRange { after, until, as_of };
            for scope in [ReadScope::ALL, scope_of_ann()] {
                for types in [&[][..], &["T"], &["T", "U", "V"], &["U", "$deleted"]] {
                    compare(&store, &scope, types, range);
                }
            }
        }
    }
}

//! Strict reads, compared with the plain reads at the time of their snapshot.

use super::*;
use crate::StrictRead;

/// Stands for a query in the list of sources.
const QUERY: &str = "query";

const SOURCES: [&str; 15] = [
    "$all",
    QUERY,
    "a-1",
    "a-2",
    "plain",
    "$$a-1",
    "$snapshot-s@a-1",
    "$ce-a",
    "$ce-ab",
    "$et-T",
    "$et-U",
    "$et-$metadata",
    "$bc-c",
    "$streams",
    "$tag-by:3",
];

/// The positions of an event and of the link to it.
type Item = [Option<u64>; 2];

#[derive(Clone, Debug)]
struct Request {
    source: &'static str,
    direction: Direction,
    count: u64,
    options: ReadOptions,
}

impl Request {
    fn new(source: &'static str) -> Request {
        Request {
            source,
            direction: Direction::Forward,
            count: u64::MAX,
            options: ReadOptions {
                resolve_links: true,
                scope: scope_of_ann(),
            },
        }
    }

    fn source(&self) -> Source {
        let start = match self.direction {
            Direction::Forward => Start::Beginning,
            Direction::Backward => Start::End,
        };
        let tag = |text: &str| Tag::of_stream(&name(text)).expect("a tag");
        match self.source {
            "$all" => Source::All {
                start,
                selection: None,
            },
            QUERY => Source::Query {
                query: Arc::new(annals_core::query::Query::of_tag(tag("$tag-by:2"))),
                fails_if_unreadable: false,
                start,
            },
            other if other.starts_with("$tag-") => Source::Tag {
                tag: tag(other),
                fails_if_unreadable: false,
                start: end_of(start),
            },
            other => Source::named(name(other), end_of(start)),
        }
    }

    /// Reads plainly, or strictly in a snapshot.
    fn run(&self, store: &Store, snapshot: Option<Snapshot>) -> Result<Vec<Item>, Error> {
        let begin =
            |span: &Span| Cursor::within(store, span, self.source(), self.direction, self.count);
        let span = Span::default();
        let (mut strict, mut cursor) = match snapshot {
            Some(_) => StrictRead::begin(store, &self.options.scope, snapshot, span, begin)
                .map(|(strict, cursor)| (Some(strict), cursor))?,
            None => (None, begin(&span)?),
        };

        let limit = PageLimit {
            records: 7,
            ..ANY_STEP
        };
        let mut items = Vec::new();
        loop {
            let mut page = Page::new(store, &self.options, None, limit, Kept::default());
            let step = match &mut strict {
                Some(strict) => strict.read(&mut cursor, &mut page)?,
                None => cursor.read(&mut page)?,
            };
            for resolved in page.into_sink().events {
                let records = [resolved.event, resolved.link];
                items.push(records.map(|record| record.map(|record| record.position().get())));
            }
            if step.at_end {
                return Ok(items);
            }
        }
    }
}

fn all_requests() -> Vec<Request> {
    let orders = [
        (Direction::Forward, u64::MAX),
        (Direction::Backward, u64::MAX),
        (Direction::Backward, 2),
    ];
    let mut requests = Vec::new();
    for source in SOURCES {
        for (direction, count) in orders {
            for scope in [ReadScope::ALL, scope_of_ann()] {
                requests.extend([false, true].map(|resolve_links| Request {
                    source,
                    direction,
                    count,
                    options: ReadOptions {
                        resolve_links,
                        scope: scope.clone(),
                    },
                }));
            }
        }
    }
    requests
}

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 200,
        ..ProptestConfig::with_cases(8)
    })]

    #[test]
    fn a_strict_read_returns_what_it_would_have_in_its_snapshot_or_fails(
        before in prop::collection::vec(any_write(), 10..50),
        after in prop::collection::vec(any_write(), 12),
    ) {
        let (_directory, store) = started_store();
        let now = Timestamp::from(SystemTime::now());
        for write in before {
            perform(&store, write, now);
        }

        // Without a change, no read fails.
        let mut reads = Vec::new();
        for request in all_requests() {
            let snapshot = Snapshot::take(&store, &request.options.scope);
            if let Ok(items) = request.run(&store, None) {
                let strict = request.run(&store, Some(snapshot));
                prop_assert_eq!(strict.as_ref().ok(), Some(&items), "{:?}", request);
                reads.push((request, snapshot, items));
            }
        }

        for write in after {
            perform(&store, write.clone(), now);
            for (request, snapshot, expected) in &reads {
                match request.run(&store, Some(*snapshot)) {
                    Ok(items) => prop_assert_eq!(&items, expected, "{:?} {:?}", write, request),
                    Err(Error::Overtaken | Error::Deleted { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
}

/// Returns true if a change fails a strict read. Otherwise the change must not affect it.
fn is_overtaken(store: &Store, request: &Request, change: impl FnOnce()) -> bool {
    let snapshot = Snapshot::take(store, &request.options.scope);
    let expected = request.run(store, None).expect("read");
    change();
    match request.run(store, Some(snapshot)) {
        Ok(items) => {
            assert_eq!(items, expected);
            false
        }
        Err(Error::Overtaken) => true,
        Err(error) => panic!("{error}"),
    }
}

/// Appends a link to the first event of `a-1`.
fn link_now(store: &Store, stream: &str) {
    let link = ("$>".to_owned(), None);
    perform(
        store,
        Write::Append(stream.to_owned(), vec![link]),
        store.now(),
    );
}

#[test]
fn a_permission_that_only_the_notice_of_a_deletion_needs_fails_a_strict_read() {
    let (_directory, store) = started_store();
    write_now(&store, "a-1", "{}");
    perform(&store, Write::Delete("a-1".to_owned()), store.now());
    let latest = Request {
        direction: Direction::Backward,
        count: 1,
        ..Request::new("$ce-a")
    };
    let close = || write_now(&store, "$$a-1", r#"{"$tb":9,"$acl":{"$r":"bob"}}"#);
    assert!(is_overtaken(&store, &latest, close));
}

#[test]
fn a_scavenge_of_the_event_behind_the_notice_of_a_deletion_fails_a_strict_read() {
    let (_directory, store) = started_store();
    write_now(&store, "a-1", "{}");
    perform(&store, Write::Delete("a-1".to_owned()), store.now());
    let latest = Request {
        direction: Direction::Backward,
        count: 1,
        options: ReadOptions {
            resolve_links: true,
            scope: ReadScope::ALL,
        },
        ..Request::new("$ce-a")
    };
    let replace = || {
        write_now(&store, "$$a-1", "{}");
        scavenge(&store);
    };
    assert!(is_overtaken(&store, &latest, replace));
}

#[test]
fn a_target_that_becomes_visible_fails_a_strict_read() {
    let (_directory, store) = started_store();
    write_now(&store, "a-1", "{}");
    link_now(&store, "plain");
    for hiding in [r#"{"$tb":1}"#, r#"{"$acl":{"$r":"bob"}}"#] {
        write_now(&store, "$$a-1", hiding);
        let reveal = || write_now(&store, "$$a-1", "{}");
        assert!(is_overtaken(&store, &Request::new("plain"), reveal));
    }
}

#[test]
fn a_truncation_fails_a_strict_read_only_if_it_gets_there() {
    let (_directory, store) = started_store();
    write_now(&store, "$$a-1", r#"{"$maxCount":3}"#);
    for _ in 0..3 {
        write_now(&store, "a-1", "{}");
    }
    for (count, expected) in [(2, false), (3, true)] {
        let latest = Request {
            direction: Direction::Backward,
            count,
            ..Request::new("a-1")
        };
        let append = || write_now(&store, "a-1", "{}");
        assert_eq!(is_overtaken(&store, &latest, append), expected);
    }
}

#[test]
fn a_scavenge_of_a_closed_stream_does_not_fail_a_strict_read_of_its_index() {
    let (_directory, store) = started_store();
    write_now(&store, "a-1", "{}");
    write_now(&store, "a-1", "{}");
    write_now(&store, "$$a-1", r#"{"$tb":1,"$acl":{"$r":"bob"}}"#);
    assert!(!is_overtaken(&store, &Request::new("$ce-a"), || scavenge(
        &store
    )));
}

#[test]
fn a_scavenge_fails_a_strict_read_of_links_only_if_it_removes_a_visible_target() {
    let (_directory, store) = started_store();
    link_now(&store, "plain");
    let links = Request::new("plain");
    assert!(!is_overtaken(&store, &links, || scavenge(&store)));

    write_now(&store, "a-1", "{}");
    write_now(&store, "a-1", "{}");
    let remove = || {
        write_now(&store, "$$a-1", r#"{"$tb":1}"#);
        scavenge(&store);
    };
    assert!(is_overtaken(&store, &links, remove));
    assert!(!is_overtaken(&store, &links, || scavenge(&store)));
}

#[test]
fn an_old_snapshot_does_not_reveal_when_the_target_of_a_link_was_closed() {
    let (_directory, store) = started_store();
    let forge = || Snapshot {
        time: Timestamp::from_ticks(1),
        ..Snapshot::take(&store, &scope_of_ann())
    };
    link_now(&store, "b-1");
    let index = store.mark().expect("a mark").index + 1;
    append(&store, index, "b-1", "$>", "0@$$a-1");
    let before = forge();
    write_now(&store, "$$a-1", r#"{"$acl":{"$r":"bob","$mr":"bob"}}"#);
    let after = forge();
    write_now(&store, "a-1", "{}");
    for snapshot in [before, after] {
        let read = Request::new("$ce-b").run(&store, Some(snapshot));
        assert!(read.expect("read").is_empty());
    }
}

#[test]
fn an_old_snapshot_does_not_lose_a_link_to_an_index_that_was_closed() {
    let (_directory, store) = started_store();
    write_now(&store, "a-1", "{}");
    let index = store.mark().expect("a mark").index + 1;
    append(&store, index, "b-1", "$>", "0@$ce-a");
    let old = Snapshot {
        time: Timestamp::from_ticks(1),
        ..Snapshot::take(&store, &scope_of_ann())
    };
    let links = Request::new("$ce-b");
    assert_eq!(links.run(&store, Some(old)).expect("read").len(), 1);

    write_now(&store, "$$$ce-a", r#"{"$acl":{"$r":"bob"}}"#);
    let read = links.run(&store, Some(old));
    assert!(matches!(read, Err(Error::Overtaken)), "{read:?}");
}

#[test]
fn the_first_event_of_a_stream_fails_a_strict_read_of_its_earlier_snapshots() {
    let (_directory, store) = started_store();
    perform(&store, Write::Snapshot(0), store.now());
    let snapshots = Request::new("$snapshot-s@a-1");
    let append = || write_now(&store, "a-1", "{}");
    assert!(is_overtaken(&store, &snapshots, append));
}

#[test]
fn a_scavenge_fails_a_strict_read_of_the_log_whatever_the_clocks_say() {
    for is_running in [false, true] {
        let (_directory, store) = started_store();
        write_now(&store, "a-1", "{}");
        write_now(&store, "a-1", "{}");
        write_now(&store, "$$a-1", r#"{"$tb":1}"#);
        let start = || {
            let id = Uuid::from_u128(1);
            next(
                &store,
                Command::Housekeeping(Housekeeping::StartScavenge { id }),
            );
        };
        if is_running {
            start();
        }

        // The entries of this scavenge have a time before that of the snapshot.
        let reclaim = || {
            if !is_running {
                start();
            }
            let running = store.registers().scavenge.expect("started");
            let limit = ScanLimit {
                records: 2,
                bytes: 1 << 20,
            };
            let gone = store.find_gone(&running, limit).expect("read");
            next(
                &store,
                Command::Housekeeping(Housekeeping::Reclaim(gone.step)),
            );
        };
        assert!(is_overtaken(&store, &Request::new("$all"), reclaim));
    }
}

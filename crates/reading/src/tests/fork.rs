//! A read returns the same events with and without forks.

use annals_core::query::QueryItem;

use super::*;

/// Reads to the end with two forks of `stride` entries at a time. Returns the positions, and how often the second
/// fork was used.
fn read_with_forks(mut cursor: Cursor, store: &Store, stride: u64) -> (Vec<u64>, usize) {
    let limit = PageLimit {
        records: 3,
        ..LIMIT
    };
    let mut seen = Vec::new();
    let mut used_ahead = 0;
    while let Some(next) = cursor.next() {
        let forks = [next, next + stride].map(|start| cursor.fork(start..start + stride));
        if forks[0].is_none() {
            break;
        }
        for (ahead, (fork, mut forked)) in forks.into_iter().flatten().enumerate() {
            let page = Page::new(store, &OPTIONS, None, limit, Kept::default());
            let mut page = page.before(Some(fork.end()));
            let step = forked.read(&mut page).expect("read");
            if !fork.follows(&cursor) {
                break;
            }
            fork.join(&cursor, &mut forked);
            cursor = forked;
            used_ahead += ahead;
            seen.extend(page.into_sink().positions());
            if step.at_end {
                return (seen, used_ahead);
            }
        }
    }
    seen.extend(read_all(&mut cursor, store));
    (seen, used_ahead)
}

#[test]
fn forks_of_any_length_skip_and_repeat_nothing() {
    let mut events = vec![("$$a-1", "$metadata", r#"{"$tb":3}"#)];
    for number in 0..60 {
        let is_wanted = number % 3 != 0 && !(20..35).contains(&number);
        events.push(if is_wanted {
            ("a-1", "T", "")
        } else {
            ("b", "U", "")
        });
    }
    let (_directory, store) = store_of(&events);
    let source = |kind: usize| {
        let item = QueryItem {
            types: vec![EventType::new("T").expect("a type")],
            tags: Vec::new(),
        };
        let query = Source::Query {
            query: Arc::new(Query::new(vec![item]).expect("a query")),
            fails_if_unreadable: true,
            start: Start::Beginning,
        };
        let all = Source::All {
            start: Start::Beginning,
            selection: None,
        };
        sources()
            .into_iter()
            .chain([query, all])
            .nth(kind)
            .expect("a source")
    };
    let span = Span {
        until: Some(Bound::Position(Position::new(55))),
        ..Span::default()
    };

    for kind in 0..6 {
        let mut used_ahead = 0;
        for count in (0..25).chain([u64::MAX]) {
            let cursor = Cursor::within(&store, &span, source(kind), Direction::Forward, count)
                .expect("begun");
            let expected = read_all(&mut cursor.clone(), &store);
            for stride in 1..8 {
                let (found, used) = read_with_forks(cursor.clone(), &store, stride);
                assert_eq!(
                    found, expected,
                    "source {kind}, count {count}, stride {stride}"
                );
                used_ahead += used;
            }
        }
        assert!(used_ahead > 0, "source {kind}");
    }
}

#[test]
fn a_page_that_was_read_ahead_is_outdated_by_anything_but_ordinary_appends() {
    let (_directory, store) = store(&["a-1"]);
    let cases = [
        ("a-1", false),
        ("$$a-1", true),
        ("$settings", true),
        ("$user-ann", true),
        ("$unlisted", true),
        ("b", false),
    ];
    for (index, (stream, is_outdated)) in (2..).step_by(2).zip(cases) {
        let since = store.tail();
        assert!(!crate::may_have_changed_visibility(&store, since));
        append(&store, index, stream, "T", "{}");
        append(&store, index + 1, "b", "T", "");
        assert_eq!(
            crate::may_have_changed_visibility(&store, since),
            is_outdated,
            "{stream}"
        );
    }
}

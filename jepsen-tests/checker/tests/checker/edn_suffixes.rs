//! Exports of reads that saw only the end of a stream, and of appends that expected a revision:
//! they hold enough for other checkers to notice a wrong server.

use annals_checker::edn::{self, Share};
use annals_checker::history::{Direction, Expected, Outcome, Read, Record, Retention, Seen};

use crate::exported::cycles::anomaly;
use crate::exported::{Dialect, LIST_APPEND, SET_FULL, lines};
use crate::fake;
use crate::fake::Bug;
use crate::golden::*;

/// The values with which operations were successful.
fn successful(dialect: Dialect, records: &[Record]) -> Vec<String> {
    let lines = lines(dialect, records);
    let successful = lines.iter().filter(|line| line.contains(":type :ok"));
    let value = |line: &String| {
        let (_, value) = line
            .split_once(":value ")
            .expect("an operation has a value");
        value
            .strip_suffix('}')
            .expect("a line ends its map")
            .to_owned()
    };
    successful.map(value).collect()
}

/// Exports one more read after [`four`] appends.
fn exported(dialect: Dialect, read: Read) -> String {
    let mut values = successful(dialect, &four_and([Record::Read(read)]));
    assert_eq!(
        values.len(),
        6,
        "four appends, the read, and the last read: {values:?}"
    );
    values.remove(4)
}

fn newest(invoke: u64, event: Seen) -> Read {
    let target = stream(&event.stream);
    Read {
        direction: Direction::Backwards,
        limit: 1,
        ..read(invoke, invoke + 5, target, saw(&[event], None))
    }
}

#[test]
fn a_read_of_the_end_is_one_of_the_whole_list() {
    let of_a = r#"[[:r "a" [1 2 4]]]"#;
    assert_eq!(exported(LIST_APPEND, newest(80, event(4, "a", 2, 4))), of_a);
    let later = [event(2, "a", 1, 2), event(4, "a", 2, 4)];
    let from_revision_1 = Read {
        from: Some(1),
        ..read(80, 90, stream("a"), saw(&later, None))
    };
    assert_eq!(exported(LIST_APPEND, from_revision_1), of_a);
}

#[test]
fn a_read_of_the_end_of_the_log_is_one_of_everything() {
    let from_position_3 = || Read {
        from: Some(3),
        ..read(80, 90, all(), saw(&log()[2..], Some(4)))
    };
    assert_eq!(exported(SET_FULL, from_position_3()), "[1 2 3 4]");
    assert_eq!(
        exported(LIST_APPEND, from_position_3()),
        r#"[[:r "a" [1 2 4]] [:r "b" [3]]]"#
    );

    let saw_one = saw(&log()[3..], Some(4));
    let backwards = || Read {
        direction: Direction::Backwards,
        limit: 1,
        ..read(80, 90, all(), saw_one.clone())
    };
    assert_eq!(exported(SET_FULL, backwards()), "[1 2 3 4]");
    assert_eq!(
        exported(LIST_APPEND, backwards()),
        r#"[[:r "a" [1 2 4]]]"#,
        "nothing is said of where \"b\" ended"
    );
}

#[test]
fn an_event_that_a_read_leaves_out_is_not_put_back() {
    let hole = Read {
        from: Some(1),
        ..read(80, 90, stream("a"), saw(&[event(4, "a", 2, 4)], None))
    };
    assert_eq!(exported(LIST_APPEND, hole), r#"[[:r "a" [1 4]]]"#);
    let hole = Read {
        from: Some(2),
        ..read(80, 90, all(), saw(&log()[2..], None))
    };
    assert_eq!(exported(SET_FULL, hole), "[1 3 4]");
}

#[test]
fn an_acknowledged_append_reads_what_it_expected() {
    let with = |outcome: Outcome| {
        let mut records = four();
        records[2] = expect(40, 50, "b", 3, Expected::NoStream, acked(3, &[0]));
        records[3] = expect(60, 70, "a", 4, Expected::Revision(1), outcome);
        end(records, &log())
    };
    let values = successful(LIST_APPEND, &with(acked(4, &[2])));
    assert_eq!(
        values[2..4],
        [
            r#"[[:r "b" []] [:append "b" 3]]"#,
            r#"[[:r "a" [1 2]] [:append "a" 4]]"#
        ]
    );

    let lines = lines(LIST_APPEND, &with(unknown()));
    let unknown = lines
        .iter()
        .find(|line| line.contains(":type :info"))
        .expect("its fate is unknown");
    assert!(unknown.contains(r#":value [[:append "a" 4]]"#), "{unknown}");
}

/// The shares of the linearizable reads and of the expectations.
fn shares(records: &[Record]) -> (Share, Share) {
    edn::list_append(records, &mut std::io::sink()).expect("it can be written")
}

#[test]
fn what_nobody_observed_is_left_out_and_counted() {
    let one_read = |records: &[Record]| shares(records).0;
    let after_four = |read: Read| one_read(&four_and([Record::Read(read)]));
    let a = |from: usize, to: usize| -> Vec<Seen> {
        log()
            .into_iter()
            .filter(|event| *event.stream == *"a")
            .skip(from)
            .take(to - from)
            .collect()
    };

    let page = Read {
        limit: 2,
        ..read(80, 90, stream("a"), saw(&a(0, 2), None))
    };
    assert_eq!(
        after_four(page),
        Share {
            all: 1,
            end_unknown: 1,
            ..Share::default()
        }
    );
    let nothing = Read {
        from: Some(7),
        ..read(80, 90, stream("a"), saw(&[], None))
    };
    assert_eq!(
        after_four(nothing),
        Share {
            all: 1,
            end_unknown: 1,
            ..Share::default()
        }
    );

    // Revision 2 of "a" is lost: what the list was before revision 3 is not known.
    let mut records = four();
    records.push(Record::Read(newest(80, event(5, "a", 3, 5))));
    records.push(expect(
        100,
        110,
        "a",
        5,
        Expected::Revision(2),
        acked(5, &[3]),
    ));
    let unobserved = Share {
        all: 1,
        unobserved: 1,
        ..Share::default()
    };
    assert_eq!(shares(&end(records, &log()[..3])), (unobserved, unobserved));

    // A truncated stream lacks events that were never taken back.
    let mut records = four();
    let sets = Retention {
        max_count: Some(1),
        truncate_before: None,
    };
    records.push(appends(
        80,
        90,
        vec![metadata("a", 50, sets)],
        acked(5, &[0]),
    ));
    records.push(Record::Read(newest(100, event(4, "a", 2, 4))));
    let log = [log(), vec![event(5, "$$a", 0, 50)]].concat();
    assert_eq!(
        one_read(&end(records, &log)),
        Share {
            all: 1,
            no_list: 1,
            ..Share::default()
        }
    );
}

#[test]
fn a_leader_that_asks_no_quorum_shows_a_stale_read() {
    let with_read_at = |invoke| {
        let records = vec![
            append(0, 10, "a", 1, acked(1, &[0])),
            append(20, 30, "a", 2, acked(2, &[1])),
            Record::Read(newest(invoke, event(1, "a", 0, 1))),
        ];
        lines(
            LIST_APPEND,
            &end(records, &[event(1, "a", 0, 1), event(2, "a", 1, 2)]),
        )
    };
    assert_eq!(
        anomaly(&with_read_at(25)),
        None,
        "the second append was under way"
    );
    assert!(
        anomaly(&with_read_at(40)).is_some(),
        "the second append was acknowledged"
    );
}

#[test]
fn an_expectation_that_was_judged_too_early_shows_a_lost_update() {
    let with_second_expecting = |revision| {
        let records = vec![
            append(0, 10, "a", 1, acked(1, &[0])),
            expect(20, 40, "a", 2, Expected::Revision(0), acked(2, &[1])),
            expect(20, 40, "a", 3, Expected::Revision(revision), acked(3, &[2])),
        ];
        lines(
            LIST_APPEND,
            &end(
                records,
                &[
                    event(1, "a", 0, 1),
                    event(2, "a", 1, 2),
                    event(3, "a", 2, 3),
                ],
            ),
        )
    };
    assert_eq!(anomaly(&with_second_expecting(1)), None);
    assert!(
        anomaly(&with_second_expecting(0)).is_some(),
        "both followed the first event"
    );
}

#[test]
fn a_long_stream_is_several_lists() {
    let seen = |revision: u64| event(revision + 1, "a", revision, u128::from(revision) + 1);
    let with_last_read_of = |revision: u64| {
        let mut records = Vec::new();
        for at in 0..201u64 {
            let expected = at
                .checked_sub(1)
                .map_or(Expected::NoStream, Expected::Revision);
            records.push(expect(
                at * 20,
                at * 20 + 5,
                "a",
                u128::from(at) + 1,
                expected,
                acked(at + 1, &[at]),
            ));
            records.push(Record::Read(newest(
                at * 20 + 10,
                seen(if at == 200 { revision } else { at }),
            )));
        }
        end(records, &(0..201).map(seen).collect::<Vec<_>>())
    };
    let right = with_last_read_of(200);
    let values = successful(LIST_APPEND, &right);
    assert_eq!(
        values[202],
        r#"[[:r "a [100..]" [101]] [:append "a [100..]" 102]]"#
    );
    assert_eq!(values[401], r#"[[:r "a [200..]" [201]]]"#);
    assert_eq!(anomaly(&lines(LIST_APPEND, &right)), None);
    for stale in [199, 150, 99] {
        assert!(
            anomaly(&lines(LIST_APPEND, &with_last_read_of(stale))).is_some(),
            "stale by {}",
            200 - stale
        );
    }
}

#[test]
fn a_correct_server_is_strictly_serializable() {
    for seed in 0..200 {
        assert_eq!(
            anomaly(&lines(LIST_APPEND, &fake::history(seed, None))),
            None,
            "seed {seed}"
        );
    }
}

#[test]
fn wrong_servers_are_not() {
    for bug in [
        Bug::S4LocalReadAsLinearizable,
        Bug::S5NoQuorumCheck,
        Bug::S6ReadIndexAfterRead,
        Bug::S9JudgedBeforePropose,
    ] {
        let is_found =
            |seed| anomaly(&lines(LIST_APPEND, &fake::history(seed, Some(bug)))).is_some();
        assert!((0..20).any(is_found), "{bug:?}");
    }
}

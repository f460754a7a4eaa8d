//! Bad histories of projections, each next to a good one that differs in little.

use annals_checker::Property::{P2, P17, P18, P19, P20, P21, P22};
use annals_checker::history::{EmittedKind, Installed, Record, Seen, Source};
use annals_checker::{Settings, Validity, check};

use crate::golden;
use crate::golden::projections::*;
use crate::golden::{acked, append, bad, end, event, good};

const SECOND: u64 = 1_000_000_000;

/// Stream `a-1` has the events 1 and 3, and `a-2` has 4.
fn log() -> Vec<Seen> {
    vec![
        event(1, "a-1", 0, 1),
        event(2, "b-1", 0, 2),
        event(3, "a-1", 1, 3),
        event(4, "a-2", 0, 4),
    ]
}

fn history(steps: Vec<Record>, log: &[Seen]) -> Vec<Record> {
    let mut records = vec![
        append(0, 10, "a-1", 1, acked(1, &[0])),
        append(20, 30, "b-1", 2, acked(2, &[0])),
        append(40, 50, "a-1", 3, acked(3, &[1])),
        append(60, 70, "a-2", 4, acked(4, &[0])),
    ];
    records.extend(steps);
    end(records, log)
}

/// One state, and these steps.
fn total(steps: Vec<Record>) -> Vec<Record> {
    let whole = vec![
        script(false, None, Some((2, 1))),
        read(1, 80, true, "", &[1, 3, 4]),
        released(65),
    ];
    history(
        [whole, steps, vec![states(1, &[("", &[1, 3, 4])])]].concat(),
        &log(),
    )
}

#[test]
fn each_event_causes_what_the_script_emits() {
    let of = |kind, events: &[(&str, &str, u128)]| {
        let steps = vec![
            script(false, Some(kind), None),
            released(65),
            read(1, 80, true, "", &[1]),
            emitted(events),
            states(1, &[("", &[1, 3, 4])]),
        ];
        // Their own places in the log do not matter.
        let mut log = log();
        log.extend(
            (0..events.len() as u64).map(|at| event(5 + at, "out", at, 90 + u128::from(at))),
        );
        history(steps, &log)
    };
    let links = |events: &[(&str, u128)]| {
        let events: Vec<_> = events
            .iter()
            .map(|(data, cause)| ("$>", *data, *cause))
            .collect();
        of(EmittedKind::Links, &events)
    };
    good(
        "all links",
        &links(&[("0@a-1", 1), ("1@a-1", 3), ("0@a-2", 4)]),
    );
    bad(P17, "one is missing", &links(&[("0@a-1", 1), ("0@a-2", 4)]));
    bad(
        P17,
        "one is there twice",
        &links(&[("0@a-1", 1), ("0@a-1", 1), ("1@a-1", 3), ("0@a-2", 4)]),
    );
    bad(
        P17,
        "not in order",
        &links(&[("1@a-1", 3), ("0@a-1", 1), ("0@a-2", 4)]),
    );
    bad(
        P17,
        "of another source",
        &links(&[("0@a-1", 1), ("0@b-1", 2), ("1@a-1", 3), ("0@a-2", 4)]),
    );
    bad(
        P17,
        "of another cause",
        &links(&[("0@a-1", 1), ("1@a-1", 4), ("0@a-2", 4)]),
    );

    let first = r#"{"of":1}"#;
    let last = r#"{"of":4}"#;
    let odd = ("Echoed", r#"{"of":3}"#, 3);
    let echoes = |events: &[_]| of(EmittedKind::Echoes, events);
    let all = [
        ("Echoed", first, 1),
        ("Even", first, 1),
        odd,
        ("Echoed", last, 4),
        ("Even", last, 4),
    ];
    good("all echoes", &echoes(&all));
    bad(P17, "half of what one event causes", &echoes(&all[..4]));
}

#[test]
fn what_nobody_emits_is_still_a_phantom() {
    let mut log = log();
    log.push(event(5, "$projections-p", 0, 90));
    good("its definition", &history(Vec::new(), &log));
    log.push(event(6, "out", 0, 91));
    bad(
        P2,
        "a stream to which no projection emits",
        &history(Vec::new(), &log),
    );
}

#[test]
fn a_state_is_that_of_the_first_events() {
    good("of one event", &total(vec![read(1, 20, true, "", &[1])]));
    good("of none", &total(vec![read(1, 20, true, "", &[])]));
    bad(
        P18,
        "without the first one",
        &total(vec![read(1, 52, true, "", &[3])]),
    );
    bad(
        P18,
        "in another order",
        &total(vec![read(1, 52, true, "", &[3, 1])]),
    );
    bad(
        P18,
        "one twice",
        &total(vec![read(1, 52, false, "", &[1, 1])]),
    );
    bad(
        P18,
        "of another source",
        &total(vec![read(1, 52, false, "", &[1, 2])]),
    );
    bad(
        P18,
        "of a partition that is not there",
        &total(vec![read(1, 52, false, "a-1", &[1])]),
    );
}

#[test]
fn states_do_not_go_back() {
    let two = |first, node, linearizable| {
        total(vec![
            read(first, 52, false, "", &[1, 3]),
            read(node, 58, linearizable, "", &[1]),
        ])
    };
    good("another node lags", &two(1, 2, false));
    bad(P18, "a linearizable read lags", &two(1, 2, true));
    bad(P18, "a node goes back", &two(1, 1, false));
    let and_killed = |mut records: Vec<Record>| {
        records.push(golden::fault("F1", "kill", 57, 57, Installed::Installed));
        records
    };
    good(
        "node 2 goes back and was killed",
        &and_killed(two(2, 2, false)),
    );
    bad(
        P18,
        "node 1 goes back and node 2 was killed",
        &and_killed(two(1, 1, false)),
    );
    let at_once = vec![read(1, 52, true, "", &[1, 3]), read(2, 54, true, "", &[1])];
    good("two reads at the same time", &total(at_once));
}

#[test]
fn at_the_end_all_nodes_have_all_events() {
    let of = |finals: Vec<Record>| {
        let steps = vec![
            script(true, None, None),
            read(1, 80, true, "a-1", &[1, 3]),
            released(65),
        ];
        history([steps, finals].concat(), &log())
    };
    let all: &[(&str, &[u64])] = &[("a-1", &[1, 3]), ("a-2", &[4])];
    let less: &[(&str, &[u64])] = &[("a-1", &[1]), ("a-2", &[4])];
    good("all the same", &of(vec![states(1, all), states(2, all)]));
    bad(P19, "one lags", &of(vec![states(1, all), states(2, less)]));
    bad(
        P19,
        "one lacks a partition",
        &of(vec![states(1, all), states(2, &all[..1])]),
    );
    bad(
        P18,
        "all lack an event",
        &of(vec![states(1, less), states(2, less)]),
    );

    let unknown = |records: &[Record], settings: &Settings| {
        let verdict = check(records, settings);
        assert_eq!(verdict.validity, Validity::Unknown, "{}", verdict.table());
    };
    unknown(&of(Vec::new()), &Settings::default());
    let two = Settings {
        final_nodes: vec![1, 2],
        ..Settings::default()
    };
    let mut one = of(vec![states(1, all)]);
    one.push(golden::held(1, Source::Local, &log()));
    one.push(golden::held(2, Source::Local, &log()));
    unknown(&one, &two);
}

#[test]
fn a_projection_goes_on() {
    good(
        "at an event for which its script loops",
        &total(vec![faulted(2, 3)]),
    );
    bad(P20, "at another event", &total(vec![faulted(2, 1)]));
    bad(
        P20,
        "at an event of another source",
        &total(vec![faulted(2, 2)]),
    );

    bad(
        P20,
        "after its script was replaced",
        &total(vec![faulted(6, 3)]),
    );

    let late =
        |seconds, positions| total(vec![read(1, 90 + seconds * SECOND, true, "", positions)]);
    good("all is folded 11 s later", &late(11, &[1, 3, 4]));
    // Its other reads are over: a state that lags behind them would go back as well.
    let standing = |seconds| {
        let steps = vec![
            script(false, None, None),
            released(65),
            read(1, 90 + seconds * SECOND, true, "", &[1]),
            states(1, &[("", &[1, 3, 4])]),
        ];
        history(steps, &log())
    };
    good("not yet after 9 s", &standing(9));
    bad(P20, "not yet after 11 s", &standing(11));
}

#[test]
fn a_state_has_the_events_of_its_position_and_those_that_were_waited_for() {
    let at = |invoke, linearizable, positions: &[u64], as_of, at_least| {
        total(vec![with(
            read(1, invoke, linearizable, "", positions),
            |read| (read.as_of, read.at_least) = (Some(as_of), at_least),
        )])
    };
    good(
        "what was waited for is not selected",
        &at(52, false, &[1], 1, Some(2)),
    );
    bad(P18, "less than it says", &at(52, false, &[1], 3, None));
    bad(P18, "more than it says", &at(52, false, &[1, 3], 2, None));
    bad(
        P21,
        "without what was waited for",
        &at(52, false, &[1], 2, Some(3)),
    );
    bad(
        P21,
        "without what came before that",
        &at(52, false, &[], 0, Some(2)),
    );
    good("the append is under way", &at(45, true, &[1], 2, None));
    bad(
        P21,
        "the append was acknowledged",
        &at(52, true, &[1], 2, None),
    );
}

#[test]
fn a_rebuild_is_shown_whole_and_for_good() {
    // An edition adds its number to each position.
    let of = |invoke, edition, numbers: &[u64]| {
        with(read(1, invoke, true, "", numbers), |read| {
            read.state.edition = edition
        })
    };
    let first = |invoke| of(invoke, 1, &[2, 4, 5]);
    let second = |invoke| of(invoke, 2, &[3, 5, 6]);
    good(
        "one after the other",
        &total(vec![rebuilding(1), first(90), second(100)]),
    );
    bad(P22, "half of each", &total(vec![of(90, 1, &[1, 4, 5])]));
    bad(
        P22,
        "the original again",
        &total(vec![first(90), of(100, 0, &[1, 3, 4])]),
    );
    bad(
        P22,
        "the first rebuild again",
        &total(vec![rebuilding(1), second(90), first(100)]),
    );
    good(
        "one without an answer comes late",
        &total(vec![second(90), first(100)]),
    );
}

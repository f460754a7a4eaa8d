//! Which conditions and orders a scan of `events` takes from the plan. Taking too much gives a wrong result.

use super::predicate::Test;
use super::*;
use crate::engine::functions::Context;
use crate::engine::plan::{Comparison, Node, Optimizer, Plan};
use crate::engine::tests::{context, program};

/// Returns the operators of `SELECT * FROM events` with these clauses, from the last one to the scan.
fn operators(clauses: &str, context: &Context) -> Vec<Node> {
    let sql = format!("SELECT * FROM events {clauses}");
    let program = program(&sql, &context.settings).expect(&sql);
    let optimizer = Optimizer {
        context,
        parameters: &[],
        steps: &program.steps,
        results: &[],
    };

    let mut operators = Vec::new();
    let mut next = Some(optimizer.optimize(program.query));
    while let Some(Plan { node, mut inputs }) = next {
        operators.push(node);
        next = inputs.pop();
    }
    operators
}

fn scan(operators: &[Node]) -> &Scan {
    let Some(Node::Scan(scan)) = operators.last() else {
        panic!("the plan does not start with a scan: {operators:?}");
    };
    scan
}

/// Checks how much of a condition the node evaluates. The plan must filter unless that is all of it.
#[track_caller]
fn assert_pushed(condition: &str, context: &Context, expected: Pushed) {
    let operators = operators(&format!("WHERE {condition}"), context);
    let scan = scan(&operators);
    let is_filtered = operators.iter().any(|node| matches!(node, Node::Filter(_)));
    let actual = if scan.exact.is_empty() && scan.inexact.is_empty() {
        assert!(is_filtered, "{condition} is lost");
        Pushed::Nothing
    } else if is_filtered {
        Pushed::Inexact
    } else {
        Pushed::Exact
    };
    assert_eq!(actual, expected, "{condition}");
}

#[test]
fn a_condition_leaves_the_plan_if_the_node_evaluates_all_of_it() {
    for condition in [
        "stream = 'a'",
        "'a' = stream",
        "stream = 'a' || 'b'",
        "type IN ('A', 'B', NULL)",
        "type = 'A' OR type IN ('B', 'C')",
        "stream LIKE 'order-%'",
        r"type LIKE 'a\_b'",
        "starts_with(stream, 'order-')",
        "position BETWEEN 2 AND 4",
        "position > 2 AND created < '2024-01-01'",
        "'a' = ANY (tags)",
        "tags @> '{a,b}'",
        "tags && '{a}'",
    ] {
        assert_pushed(condition, &context("UTC"), Pushed::Exact);
    }
}

#[test]
fn a_condition_stays_in_the_plan_if_it_only_narrows_the_scan() {
    for condition in [
        "position IN (1, 9)",
        "stream LIKE 'order-_'",
        "stream LIKE 'order-%1'",
        "created::date = '2024-01-01'",
        // A request has one start, one end and one prefix.
        "position > 2 AND created > '2024-01-01'",
        "position < 2 AND created < '2024-01-01'",
        "stream LIKE 'a%' AND stream LIKE 'b%'",
    ] {
        assert_pushed(condition, &context("UTC"), Pushed::Inexact);
    }
}

#[test]
fn a_condition_that_a_request_cannot_express_is_not_sent() {
    for condition in [
        "stream <> 'a'",
        "position <> 1",
        "type NOT IN ('A', 'B')",
        "type = 'A' OR stream = 'a'",
        "type = ''",
        "type LIKE 'A%'",
        "stream LIKE '%-1'",
        "stream ILIKE 'order-%'",
        "stream = type",
        "correlation_id IS NULL",
        "tags && '{a,b}'",
        "tags @> '{a,NULL}'",
        "'a' = ALL (tags)",
        "created::date <> '2024-01-01'",
    ] {
        assert_pushed(condition, &context("UTC"), Pushed::Nothing);
    }
}

#[test]
fn a_list_beyond_the_limit_of_the_node_is_not_sent() {
    let list = |count: usize| {
        let names: Vec<String> = (0..count).map(|number| format!("n{number}")).collect();
        format!("'{{{}}}'", names.join(","))
    };
    for (condition, pushed) in [
        (format!("stream = ANY ({})", list(1000)), Pushed::Exact),
        (format!("stream = ANY ({})", list(1001)), Pushed::Nothing),
        (format!("tags @> {}", list(16)), Pushed::Exact),
        (format!("tags @> {}", list(17)), Pushed::Nothing),
    ] {
        assert_pushed(&condition, &context("UTC"), pushed);
    }
}

#[test]
fn nothing_is_sent_if_pushdown_is_off() {
    let mut context = context("UTC");
    context.settings.pushdown = false;
    assert_pushed("stream = 'a'", &context, Pushed::Nothing);
}

#[test]
fn a_sort_is_omitted_only_if_the_log_has_that_order() {
    for (clauses, needs_sort) in [
        ("ORDER BY position", false),
        ("ORDER BY position DESC", false),
        ("ORDER BY position, type DESC", false),
        ("ORDER BY created, position", false),
        ("ORDER BY created DESC, position", true),
        ("ORDER BY created, type", true),
        ("ORDER BY revision", true),
        ("WHERE stream = 'a' ORDER BY revision", false),
        ("WHERE stream IN ('a', 'b') ORDER BY revision", true),
        ("ORDER BY -position", true),
    ] {
        let operators = operators(clauses, &context("UTC"));
        let is_sorted = operators.iter().any(|node| matches!(node, Node::Sort(_)));
        assert_eq!(is_sorted, needs_sort, "{clauses}");
    }
}

#[test]
fn the_range_for_a_date_contains_that_whole_day_in_the_zone_of_the_session() {
    for (zone, day, from, before) in [
        (
            "UTC",
            "2024-03-10",
            "2024-03-10 00:00:00+00",
            "2024-03-11 00:00:00+00",
        ),
        (
            "2",
            "2024-03-10",
            "2024-03-09 22:00:00+00",
            "2024-03-10 22:00:00+00",
        ),
        // This day has 25 hours. A zone that changes its clocks gets a margin of a day.
        (
            "Europe/Berlin",
            "2024-10-27",
            "2024-10-25 22:00:00+00",
            "2024-10-28 22:00:00+00",
        ),
    ] {
        let context = context(zone);
        let operators = operators(&format!("WHERE created::date = '{day}'"), &context);
        let scan = scan(&operators);
        let predicate = Predicate::recognize(&scan.inexact[0], &scan.columns, context.zone());
        let tests = predicate.expect("the scan has taken it").tests;
        let [
            Test::Compare(Comparison::GreaterOrEqual, start),
            Test::Compare(Comparison::Less, end),
        ] = &tests[..]
        else {
            panic!("{tests:?} is no range");
        };
        let in_utc = |value: &Value<'_>| value.to_text(Zone::default()).expect("a valid time");
        assert_eq!([in_utc(start), in_utc(end)], [from, before], "{zone}");
    }
}

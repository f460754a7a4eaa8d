//! The order of joins, and the keys that they pass to scans.

use super::*;
use crate::engine::tests::{context, program};
use crate::engine::types::Zone;

fn optimized(sql: &str) -> Plan {
    let context = context("UTC");
    let program = program(sql, &context.settings).expect(sql);
    Optimizer::for_resolved(&context).optimize(program.query)
}

fn joins(plan: &Plan) -> impl Iterator<Item = &Plan> {
    let is_join = |plan: &&Plan| matches!(plan.node, Node::Join { .. } | Node::GroupJoin { .. });
    plan.walk().filter(is_join)
}

fn scans(plan: &Plan) -> impl Iterator<Item = &Scan> {
    plan.walk().filter_map(|plan| match &plan.node {
        Node::Scan(scan) => Some(&**scan),
        _ => None,
    })
}

/// Returns the name of the column whose scan gets keys, if there is one.
fn keyed_column(from: &str) -> Option<String> {
    let from = from.replace('#', "(VALUES ('a'), ('b')) v(k)");
    let plan = optimized(&format!("SELECT 1 FROM {from}"));
    let transfer = joins(&plan).find_map(Plan::key_transfer)?;
    let name = scans(&plan).find_map(|scan| scan.column_name(transfer.column));
    name.map(str::to_owned)
}

#[test]
fn a_join_passes_its_most_selective_keys() {
    for (from, column) in [
        ("# JOIN events ON stream = k", "stream"),
        ("events JOIN # ON 'x-' || k = stream", "stream"),
        ("events, # WHERE type = k AND stream = k", "stream"),
        ("# LEFT JOIN events ON type = k", "type"),
        ("events RIGHT JOIN # ON k = ANY (tags)", "tags"),
        ("# JOIN events ON tags @> ARRAY[k]", "tags"),
        ("# JOIN events ON ARRAY[k, 'c'] <@ tags", "tags"),
        ("# JOIN events ON tags && ARRAY[k]", "tags"),
        ("# JOIN events ON ARRAY[k] && tags", "tags"),
        ("# WHERE EXISTS (SELECT FROM events WHERE type = k)", "type"),
        ("events WHERE EXISTS (SELECT FROM # WHERE type = k)", "type"),
        (
            "events WHERE (SELECT count(*) FROM # WHERE type = k) > 1",
            "type",
        ),
        (
            "events WHERE stream IN (SELECT k FROM # WHERE k < type)",
            "stream",
        ),
        ("events WHERE (stream, 1) IN (SELECT k, 1 FROM #)", "stream"),
        (
            "# JOIN (SELECT DISTINCT type FROM events) e ON type = k",
            "type",
        ),
        (
            "# JOIN (SELECT DISTINCT ON (type) * FROM events) e ON type = k",
            "type",
        ),
    ] {
        assert_eq!(keyed_column(from).as_deref(), Some(column), "{from}");
    }
}

#[test]
fn a_join_passes_no_keys_if_other_rows_affect_its_result() {
    for from in [
        "events LEFT JOIN # ON stream = k",
        "# FULL JOIN events ON stream = k",
        "events WHERE NOT EXISTS (SELECT FROM # WHERE type = k)",
        "events WHERE revision = 0 OR EXISTS (SELECT FROM # WHERE type = k)",
        "events WHERE (SELECT count(*) FROM # WHERE type = k) < 1",
        "events WHERE (SELECT max(k) FROM # WHERE type = k) IS NULL",
        "# JOIN events ON stream = k OR type = k",
        "# JOIN events ON k = ALL (tags)",
        "# JOIN events ON tags && ARRAY[k, 'c']",
        "# JOIN events ON tags <@ ARRAY[k]",
        "# JOIN events ON ARRAY[k] @> tags",
        "# JOIN (SELECT * FROM events LIMIT 9) e ON stream = k",
        "# JOIN (SELECT DISTINCT ON (type) * FROM events) e ON stream = k",
        "# JOIN (SELECT max(stream) AS m FROM events GROUP BY type) e ON m = k",
        "# JOIN (SELECT type FROM events GROUP BY ROLLUP (type)) e ON type = k",
    ] {
        assert_eq!(keyed_column(from), None, "{from}");
    }
}

/// Returns the number of requests with keys that a join on `stream` makes for these names.
fn requests_with_keys(names: impl Iterator<Item = String>) -> usize {
    let plan = optimized("SELECT 1 FROM (VALUES ('a')) v(k) JOIN events ON stream = k");
    let join = joins(&plan).next().expect("a join");
    let transfer = join.key_transfer().expect("it passes keys");
    let mut side = join.inputs[1].clone();
    let keys: Vec<_> = names.map(Value::text).collect();
    transfer.restrict(&mut side, &keys, Zone::parse("UTC").expect("a time zone"));
    scans(&side).filter(|scan| !scan.exact.is_empty()).count()
}

#[test]
fn keys_are_split_or_dropped_to_fit_the_limits_of_a_scan() {
    assert_eq!(requests_with_keys((0..500).map(|n| n.to_string())), 1);
    assert_eq!(requests_with_keys((0..1001).map(|n| n.to_string())), 3);
    assert_eq!(requests_with_keys((0..300).map(|n| format!("{n:1024}"))), 3);
    assert_eq!(requests_with_keys((0..1).map(|_| "a".repeat(300_000))), 0);
}

#[test]
fn each_join_has_an_equality_if_the_conditions_allow_it() {
    for clauses in [
        "events a, events b, events c WHERE a.id = c.id AND b.id = c.id",
        "events a CROSS JOIN events b JOIN events c ON a.id = c.id AND b.id = c.id",
        "events a, events b, events c WHERE a.type < b.type AND a.id = c.id AND b.id = c.id",
        "events a, events b WHERE (a.id = b.id AND a.type = 'A') OR (b.id = a.id AND b.type = 'B')",
        "events a LEFT JOIN events b ON a.id = b.id AND a.type = 'A' OR a.id = b.id AND b.type = 'B'",
    ] {
        let is_equality = |condition: &Expr| condition.op == Op::Compare(Comparison::Equal);
        for join in joins(&optimized(&format!("SELECT 1 FROM {clauses}"))) {
            let mut conditions = join.node.expressions().into_iter();
            assert!(conditions.any(is_equality), "{clauses}");
        }
    }
}

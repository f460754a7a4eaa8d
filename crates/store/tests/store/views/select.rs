//! A select returns what a filter and a sort over all states return, whatever its plan and its pages are.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use annals_core::projection::schema::Value;
use annals_core::projection::select::{
    Columns, Condition, Operand, Operator, Order, Rejection, Request, SORT_KEY_BYTES_MAX,
};
use annals_store::{PageLimit, Row, SelectError, SelectPage};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use crate::history::{EVERYTHING, History, PROJECTION, Write, any_partition, any_text, any_write};

const FIELDS: [&str; 5] = ["t", "n", "d", "f", "partition"];

/// Executes a select in steps of some states. Returns its last page, with the rows of all.
fn run(history: &History, request: &Request, step: usize) -> Result<SelectPage, SelectError> {
    let limit = PageLimit {
        records: step,
        ..EVERYTHING
    };
    history
        .store
        .select(PROJECTION, 1, request, |mut selection| {
            let mut rows = Vec::new();
            loop {
                let mut page = selection.step(limit)?;
                rows.append(&mut page.rows);
                if page.is_last {
                    return Ok(SelectPage { rows, ..page });
                }
            }
        })?
}

/// Returns the rows of all pages.
fn paged(history: &History, mut request: Request, step: usize) -> Vec<Row> {
    let mut rows = Vec::new();
    loop {
        let page = run(history, &request, step).expect("a valid select");
        assert!(
            !page.rows.is_empty() || request.after.is_empty(),
            "a page was promised"
        );
        assert!(page.rows.len() as u64 <= request.limit.unwrap_or(u64::MAX));
        rows.extend(page.rows);
        match page.next {
            Some(next) => request.after = next,
            None => return rows,
        }
    }
}

fn partitions(rows: &[Row]) -> Vec<&str> {
    rows.iter().map(|row| row.partition.as_str()).collect()
}

fn ordered_by(column: &str, descending: bool) -> Vec<Order> {
    let column = column.to_owned();
    vec![Order { column, descending }]
}

/// Returns the value of a field, by rules that share no code with the store.
fn value_of(field: &str, partition: &str, state: &serde_json::Value) -> Value {
    let value = match field {
        "partition" => Some(Value::Text(partition.to_owned())),
        "t" => state["t"].as_str().map(|text| Value::Text(text.to_owned())),
        "n" => state["n"].as_i64().map(Value::Bigint),
        "d" => state["d"].as_f64().map(Value::Double),
        _ => state["f"].as_bool().map(Value::Boolean),
    };
    value.unwrap_or(Value::Null)
}

fn holds(condition: &Condition, value: &Value) -> bool {
    if *value == Value::Null {
        return condition.operator == Operator::IsNull;
    }
    let holds_for = |operand: &Operand| {
        let Operand::Typed(operand) = operand else {
            panic!("these tests have no literals");
        };
        let ordering = value.compare(operand);
        match (condition.operator, value, operand) {
            (Operator::Prefix, Value::Text(text), Value::Text(prefix)) => text.starts_with(prefix),
            (Operator::NotEqual, ..) => ordering.is_ne(),
            (Operator::Less, ..) => ordering.is_lt(),
            (Operator::LessOrEqual, ..) => ordering.is_le(),
            (Operator::Greater, ..) => ordering.is_gt(),
            (Operator::GreaterOrEqual, ..) => ordering.is_ge(),
            _ => ordering.is_eq(),
        }
    };
    condition.operator == Operator::IsNotNull || condition.operands.iter().any(holds_for)
}

fn any_condition() -> impl Strategy<Value = Condition> {
    use Operator::*;
    let of = |field: &'static str, value: BoxedStrategy<Value>| (Just(field), vec(value, 3));
    let field = prop_oneof![
        3 => of("t", any_text().prop_map(Value::Text).boxed()),
        2 => of("n", select(vec![-1, 0, 1, i64::MAX]).prop_map(Value::Bigint).boxed()),
        1 => of("d", select(vec![-1.5, 0.0, 1.0]).prop_map(Value::Double).boxed()),
        2 => of("f", any::<bool>().prop_map(Value::Boolean).boxed()),
        1 => of("partition", any_partition().prop_map(Value::Text).boxed()),
    ];
    let operator = select(vec![
        Equal,
        Equal,
        In,
        In,
        NotEqual,
        Less,
        LessOrEqual,
        Greater,
        GreaterOrEqual,
        Prefix,
        IsNull,
        IsNotNull,
    ]);
    (field, operator, 0..=3_usize).prop_map(|((field, mut values), operator, listed)| {
        let is_text = matches!(values[0], Value::Text(_));
        let operator = if operator == Prefix && !is_text {
            Equal
        } else {
            operator
        };
        values.truncate(match operator {
            IsNull | IsNotNull => 0,
            In => listed,
            _ => 1,
        });
        Condition {
            column: field.to_owned(),
            operator,
            operands: values.into_iter().map(Operand::Typed).collect(),
        }
    })
}

/// Half of the orders are those of an index.
fn any_order() -> impl Strategy<Value = Vec<Order>> {
    let order = |(column, descending): (&str, bool)| Order {
        column: column.to_owned(),
        descending,
    };
    let indexed = select(vec![
        "t",
        "t n",
        "t n partition",
        "n",
        "t d",
        "f t",
        "f t d",
    ]);
    prop_oneof![
        vec(
            (select(FIELDS.to_vec()), any::<bool>()).prop_map(order),
            0..3
        ),
        (indexed, any::<bool>()).prop_map(move |(columns, descending)| {
            let columns = columns.split(' ');
            columns
                .map(|column| order((column, descending)))
                .collect::<Vec<_>>()
        }),
    ]
}

/// Asserts that the pages of a request have exactly the matching states, in its order.
fn assert_selects(history: &History, request: Request, step: usize) {
    let mut states = history.states();
    states.retain(|partition, state| {
        let mut conditions = request.conditions.iter();
        conditions.all(|condition| holds(condition, &value_of(&condition.column, partition, state)))
    });
    let rows = paged(history, request.clone(), step);
    let mut found = partitions(&rows);

    let is_in_order = |one: &&str, next: &&str| {
        let mut ordering = Ordering::Equal;
        for Order { column, descending } in &request.order {
            let value = |partition: &str| value_of(column, partition, &states[partition]);
            let ascending = value(one).compare(&value(next));
            ordering = ordering.then(if *descending {
                ascending.reverse()
            } else {
                ascending
            });
        }
        ordering.is_le()
    };
    assert!(found.is_sorted_by(is_in_order), "{request:?}: {found:?}");
    found.sort_unstable();
    assert_eq!(
        found,
        states.keys().map(String::as_str).collect::<Vec<_>>(),
        "{request:?}"
    );
    for row in &rows {
        let state = &states[row.partition.as_str()];
        let values = FIELDS[..4].iter().map(|field| value_of(field, "", state));
        assert_eq!(row.values, values.collect::<Vec<_>>());
    }

    let count = Request {
        conditions: request.conditions,
        count_only: true,
        ..Request::default()
    };
    let counted = run(history, &count, step).expect("a valid select");
    assert_eq!(
        (counted.count, counted.rows.len()),
        (states.len() as u64, 0)
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_select_equals_a_filter_over_all_states(
        writes in vec(vec(any_write(), 1..20), 1..12),
        is_inline in any::<bool>(),
        requests in vec((vec(any_condition(), 0..4), any_order(), 0..8_u64, 1..20_usize), 150),
    ) {
        let history = History::of(&writes, is_inline);
        for (conditions, order, limit, step) in requests {
            let mut request = Request { conditions, order, columns: Columns::All, ..Request::default() };
            let needs_limit = matches!(
                run(&history, &request, step),
                Err(SelectError::Rejected(Rejection::OrderNeedsIndex))
            );
            if limit > 0 || needs_limit {
                request.limit = Some(limit.max(1));
            }
            assert_selects(&history, request, step);
        }
    }

    #[test]
    fn paging_beside_writes_returns_each_unchanged_state_once(
        initial in vec(any_write(), 30..60),
        later in vec(any_write(), 0..15),
        order in any_order(),
    ) {
        let mut history = History::of(&[initial], false);
        let changed: BTreeSet<&str> = later.iter().map(|(name, _)| name.as_str()).collect();
        let mut unchanged: Vec<String> = history.states().into_keys().collect();
        unchanged.retain(|name| !changed.contains(name.as_str()));

        let mut request = Request { order, limit: Some(2), ..Request::default() };
        let mut writes = later.chunks(1);
        let mut rows = Vec::new();
        loop {
            let page = run(&history, &request, 5).expect("a valid select");
            rows.extend(page.rows);
            let Some(next) = page.next else { break };
            request.after = next;
            history.commit(history.step(1, writes.next().unwrap_or_default()));
        }
        let mut found = partitions(&rows);
        found.retain(|name| !changed.contains(name));
        found.sort_unstable();
        prop_assert_eq!(found, unchanged);
    }
}

fn numbered(count: usize, state: impl Fn(usize) -> serde_json::Value) -> Vec<Write> {
    let write = |number| (format!("{number:04}"), Some(state(number)));
    (0..count).map(write).collect()
}

#[test]
fn all_steps_of_a_select_read_one_snapshot() {
    let mut history = History::of(&[numbered(3, |n| json!({ "n": n }))], false);
    let store = history.store.clone();
    let request = Request {
        order: ordered_by("n", false),
        ..Request::default()
    };
    let one = PageLimit {
        records: 1,
        ..EVERYTHING
    };
    let rows = store.select(PROJECTION, 1, &request, |mut selection| {
        let mut rows = selection.step(one).expect("readable").rows;
        let moved = ("0000".to_owned(), Some(json!({ "n": 9 })));
        history.commit(history.step(1, &[moved, ("0001".to_owned(), None)]));
        rows.extend(selection.step(EVERYTHING).expect("readable").rows);
        rows
    });
    assert_eq!(partitions(&rows.expect("valid")), ["0000", "0001", "0002"]);
}

#[test]
fn an_index_spares_the_states_that_do_not_match() {
    let history = History::of(&[numbered(500, |n| json!({ "n": n }))], false);
    let request = Request {
        order: ordered_by("n", true),
        limit: Some(2),
        ..Request::default()
    };
    let page = run(&history, &request, usize::MAX).expect("a valid select");
    assert_eq!(partitions(&page.rows), ["0499", "0498"]);
    assert_eq!(page.examined, 3, "the third shows that a page follows");
}

#[test]
fn cut_texts_are_sorted_even_if_they_do_not_fit_into_memory_at_once() {
    let start = "x".repeat(SORT_KEY_BYTES_MAX - 100);
    let state = |number: usize| json!({ "t": format!("{start}{:03}", number * 7 % 150) });
    let history = History::of(&[numbered(150, state)], false);
    let request = Request {
        order: ordered_by("t", true),
        ..Request::default()
    };
    let page = run(&history, &request, 10).expect("a valid select");
    let ends = page.rows.iter().map(|row| {
        let number: usize = row.partition.as_str().parse().expect("a number");
        number * 7 % 150
    });
    assert!(ends.eq((0..150).rev()));
    assert!(page.examined > 3 * 150, "it took several passes");
}

#[test]
fn the_memory_of_a_sort_includes_more_than_its_keys() {
    // The keys alone have 2.5 MB, which would fit.
    const STATES: usize = 10_000;
    let state = |number: usize| json!({ "t": format!("{number:0240}") });
    let writes = numbered(STATES, state);
    let entries: Vec<Vec<Write>> = writes.chunks(1_000).map(<[Write]>::to_vec).collect();
    let history = History::of(&entries, false);
    let mut unindexed_order = ordered_by("d", false);
    unindexed_order.extend(ordered_by("t", true));
    let request = Request {
        order: unindexed_order,
        limit: Some(STATES as u64),
        ..Request::default()
    };
    let page = run(&history, &request, 1_000).expect("a valid select");
    assert_eq!(page.rows.len(), STATES);
    assert_eq!(page.examined, 3 * STATES as u64, "two passes, and the rows");
}

#[test]
fn a_text_that_is_too_long_to_sort_is_an_error() {
    let long = json!({ "t": "x".repeat(SORT_KEY_BYTES_MAX + 1) });
    let history = History::of(&[numbered(1, |_| long.clone())], false);
    let request = Request {
        order: ordered_by("t", false),
        ..Request::default()
    };
    let rejected = run(&history, &request, 10);
    assert!(matches!(
        rejected,
        Err(SelectError::Rejected(Rejection::SortKeyTooLong))
    ));
}

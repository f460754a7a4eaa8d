//! The choice of paths, and rejected requests. The tests of the store compare the results with a filter.

use super::*;
use crate::projection::select::Operator::{Equal, Greater, In, IsNull, Prefix};
use crate::projection::select::{Condition, Operand, Operator, Order};

fn plan(generation: u32, request: &Request) -> Result<Plan, Rejection> {
    let columns = r#"{"status":"text","delay":"bigint","gate":"text","load":"double"}"#;
    let indexes = r#"[["status","delay"],["gate"],["delay"]]"#;
    let schema = Schema::declared(Some(columns), Some(indexes)).expect("valid");
    let schema = schema.expect("it has columns");
    Plan::new(Id::new(1), generation, &schema, request)
}

fn condition(column: &str, operator: Operator, literals: &[&str]) -> Condition {
    let operand = |literal: &&str| Operand::Literal((*literal).to_owned());
    Condition {
        column: column.to_owned(),
        operator,
        operands: literals.iter().map(operand).collect(),
    }
}

/// A name in `order` that starts with `-` is descending.
fn request(conditions: &[&Condition], order: &[&str], limit: Option<u64>) -> Request {
    let sort = |name: &&str| Order {
        column: name.trim_start_matches('-').to_owned(),
        descending: name.starts_with('-'),
    };
    Request {
        conditions: conditions.iter().copied().cloned().collect(),
        order: order.iter().map(sort).collect(),
        limit,
        ..Request::default()
    }
}

#[test]
fn the_longest_run_of_equalities_wins_and_then_the_order() {
    let delayed = condition("status", Equal, &["Delayed"]);
    let late = condition("delay", Greater, &["15"]);
    let no_gate = condition("gate", IsNull, &[]);
    let named = condition("partition", In, &["a", "b"]);
    let page = Some(50);
    for (request, index, sorts) in [
        (request(&[], &[], None), None, false),
        (request(&[], &["-partition"], None), None, false),
        (request(&[&late], &[], None), Some(2), false),
        (request(&[&delayed], &["-delay"], page), Some(0), false),
        (
            request(&[&delayed], &["status", "-delay"], None),
            Some(0),
            false,
        ),
        (request(&[&no_gate, &late], &[], None), Some(1), false),
        (request(&[&no_gate], &["delay"], page), Some(1), true),
        (request(&[&no_gate], &["delay"], None), Some(2), false),
        (request(&[&delayed, &named], &[], None), None, false),
        (request(&[], &["status", "-delay"], page), None, true),
        (request(&[], &["load"], Some(SORTED_ROWS_MAX)), None, true),
    ] {
        let plan = plan(1, &request).expect("a valid request");
        assert_eq!((plan.index(), plan.sorts()), (index, sorts), "{request:?}");
    }
}

#[test]
fn an_order_without_an_index_needs_a_limit() {
    for limit in [None, Some(SORTED_ROWS_MAX + 1)] {
        let rejected = plan(1, &request(&[], &["load"], limit)).err();
        assert_eq!(rejected, Some(Rejection::OrderNeedsIndex));
    }
}

#[test]
fn a_wrong_condition_is_rejected_with_the_reason() {
    let typed = |value| Condition {
        operands: vec![Operand::Typed(value)],
        ..condition("load", Equal, &[])
    };
    for (condition, why) in [
        (condition("Status", Equal, &["a"]), "no column \"Status\""),
        (condition("delay", Equal, &["1.5"]), "not a valid bigint"),
        (condition("delay", Equal, &[]), "takes 1 values"),
        (condition("delay", IsNull, &["1"]), "takes 0 values"),
        (condition("delay", Prefix, &["1"]), "only a text column"),
        (condition("gate", In, &["a"; VALUES_MAX + 1]), "1000 values"),
        (typed(Value::Bigint(1)), "of the type double"),
        (typed(Value::Null), "of the type double"),
        (typed(Value::Double(f64::NAN)), "finite"),
    ] {
        let rejected = plan(1, &request(&[&condition], &[], None)).expect_err(why);
        assert!(rejected.to_string().contains(why), "{rejected}");
    }
}

#[test]
fn a_token_belongs_to_one_select_of_one_generation() {
    let first = request(&[], &["delay"], Some(1));
    let place = Place::Key(vec![1, 2]);
    let after = plan(1, &first).expect("valid").token(&place);
    let second = Request {
        after: after.clone(),
        ..first
    };
    assert_eq!(plan(1, &second).expect("valid").start(), Some(&place));
    assert_eq!(plan(2, &second).err(), Some(Rejection::StaleToken));

    let reversed = Request {
        after: after.clone(),
        ..request(&[], &["-delay"], Some(1))
    };
    assert_eq!(plan(1, &reversed).err(), Some(foreign_token()));
    for len in 1..after.len() {
        let cut = Request {
            after: after.slice(..len),
            ..second.clone()
        };
        assert_eq!(plan(1, &cut).err(), Some(foreign_token()));
    }
}

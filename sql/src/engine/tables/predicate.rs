//! Recognizes the conditions that compare one column with constants.

use super::Pushed;
use crate::engine::functions::pattern::like_prefix;
use crate::engine::plan::{ColumnId, Comparison, Expr, Op};
use crate::engine::types::datetime::{DAY, HOUR, MINUTE, SECOND};
use crate::engine::types::{Type, Value, Zone};

/// A test of one column. No value in it is NULL.
#[derive(Clone, Debug)]
pub(crate) enum Test {
    /// Never `Equal`: that is `In` with one value.
    Compare(Comparison, Value<'static>),
    In(Vec<Value<'static>>),
    Prefix(String),
    /// The column is an array that has all of these elements. There is at least one.
    Contains(Vec<Value<'static>>),
    IsNull,
    IsNotNull,
}

/// Tests that every row passes if it satisfies a condition.
#[derive(Clone, Debug)]
pub(crate) struct Predicate {
    /// The index of the column in its table.
    pub(crate) column: usize,
    pub(crate) tests: Vec<Test>,
    /// True if the converse holds too.
    pub(crate) is_equivalent: bool,
}

impl Predicate {
    pub(crate) fn recognize(
        condition: &Expr,
        columns: &[ColumnId],
        zone: Zone,
    ) -> Option<Predicate> {
        let on = |operand: &Expr, test: Test| {
            let column = columns
                .iter()
                .position(|id| operand.as_column() == Some(*id))?;
            Some(Predicate {
                column,
                tests: vec![test],
                is_equivalent: true,
            })
        };
        match (&condition.op, &condition.args[..]) {
            (Op::Column(_), []) => on(condition, Test::In(vec![Value::Bool(true)])),
            (Op::IsNull, [operand]) => on(operand, Test::IsNull),
            (Op::Not, [negated]) => match negated.op {
                Op::IsNull => on(&negated.args[0], Test::IsNotNull),
                Op::Column(_) => on(negated, Test::In(vec![Value::Bool(false)])),
                _ => None,
            },
            (Op::In(_), [operand, array]) => {
                let values = array
                    .as_constant()?
                    .elements()
                    .iter()
                    .filter(|value| !value.is_null());
                on(operand, Test::In(values.cloned().collect()))
            }
            (Op::Compare(comparison), [left, right]) => {
                let (operand, comparison, value) = match right.as_constant() {
                    Some(value) => (left, *comparison, value),
                    None => (right, comparison.swapped(), left.as_constant()?),
                };
                match comparison {
                    _ if value.is_null() => on(operand, Test::In(Vec::new())),
                    _ if operand.as_column().is_none() => {
                        let (column, tests) = time_range(operand, comparison, value, zone)?;
                        Some(Predicate {
                            tests,
                            is_equivalent: false,
                            ..on(column, Test::IsNotNull)?
                        })
                    }
                    Comparison::Equal => on(operand, Test::In(vec![value.clone()])),
                    _ => on(operand, Test::Compare(comparison, value.clone())),
                }
            }
            (
                Op::Quantified {
                    comparison: Comparison::Equal,
                    is_all: false,
                },
                [element, operand],
            ) => {
                let elements = std::slice::from_ref(element.as_constant()?);
                on(operand, contains(elements)?)
            }
            (Op::Call(function), [left, right]) if matches!(left.ty, Type::Array(_)) => {
                let (operand, elements) =
                    match (function.name, left.as_constant(), right.as_constant()) {
                        ("@>", _, Some(Value::Array(elements))) => (left, elements),
                        ("<@", Some(Value::Array(elements)), _) => (right, elements),
                        ("&&", _, Some(Value::Array(elements))) if elements.len() == 1 => {
                            (left, elements)
                        }
                        _ => return None,
                    };
                on(operand, contains(elements)?)
            }
            (Op::Call(function), [operand, pattern]) => {
                let Some(Value::Text(pattern)) = pattern.as_constant() else {
                    return None;
                };
                match (function.name, like_prefix(pattern)) {
                    ("starts_with" | "^@", _) => on(operand, Test::Prefix(pattern.to_string())),
                    ("~~", (whole, "")) => on(operand, Test::In(vec![Value::text(whole)])),
                    ("~~", (prefix, rest)) if rest == "%" || !prefix.is_empty() => {
                        Some(Predicate {
                            is_equivalent: rest == "%",
                            ..on(operand, Test::Prefix(prefix))?
                        })
                    }
                    _ => None,
                }
            }
            (Op::Or, alternatives) => Predicate::any_equality(alternatives, columns, zone),
            _ => None,
        }
    }

    /// Offers each test, and returns how much of the predicate was taken.
    pub(super) fn offer(&self, mut push: impl FnMut(&Test) -> Pushed) -> Pushed {
        let outcomes: Vec<_> = self.tests.iter().map(&mut push).collect();
        match outcomes[..] {
            [first, ..] if outcomes.iter().all(|outcome| *outcome == first) => first,
            _ => Pushed::Inexact,
        }
    }

    /// Recognizes `a = 1 OR a IN (2, 3)`.
    fn any_equality(alternatives: &[Expr], columns: &[ColumnId], zone: Zone) -> Option<Predicate> {
        let mut column = None;
        let mut all = Vec::new();
        for alternative in alternatives {
            let predicate = Predicate::recognize(alternative, columns, zone)?;
            match &predicate.tests[..] {
                [Test::In(values)]
                    if predicate.is_equivalent
                        && *column.get_or_insert(predicate.column) == predicate.column =>
                {
                    all.extend_from_slice(values);
                }
                _ => return None,
            }
        }
        Some(Predicate {
            column: column?,
            tests: vec![Test::In(all)],
            is_equivalent: true,
        })
    }
}

/// Returns the test that an array has all of these elements, unless there are none or one is NULL.
fn contains(elements: &[Value<'static>]) -> Option<Test> {
    if elements.is_empty() || elements.iter().any(Value::is_null) {
        return None;
    }
    Some(Test::Contains(elements.to_vec()))
}

/// For a comparison of `x::date` or `date_trunc(unit, x)`, returns `x` and a range that contains
/// all matching instants.
fn time_range<'a>(
    operand: &'a Expr,
    comparison: Comparison,
    value: &Value<'_>,
    zone: Zone,
) -> Option<(&'a Expr, Vec<Test>)> {
    let (instant, start, length) = match (&operand.op, &operand.args[..], value) {
        (Op::Cast(_), [instant], Value::Date(days)) => (instant, zone.to_utc(days * DAY), DAY),
        (Op::Call(function), [unit, instant], Value::Timestamptz(start))
            if function.name == "date_trunc" =>
        {
            let Some(Value::Text(unit)) = unit.as_constant() else {
                return None;
            };
            let length = match unit.to_ascii_lowercase().as_str() {
                "second" => SECOND,
                "minute" => MINUTE,
                "hour" => HOUR,
                "day" => DAY,
                "week" => 7 * DAY,
                "month" => 31 * DAY,
                "quarter" => 92 * DAY,
                "year" => 366 * DAY,
                _ => return None,
            };
            (instant, *start, length)
        }
        _ => return None,
    };
    if instant.ty != Type::Timestamptz {
        return None;
    }

    // A change of the zone's offset stretches a unit, or repeats its start, by at most a day.
    let margin = if zone.is_constant() || length < DAY {
        0
    } else {
        DAY
    };
    let from = Test::Compare(
        Comparison::GreaterOrEqual,
        Value::Timestamptz(start - margin),
    );
    let before = Test::Compare(
        Comparison::Less,
        Value::Timestamptz(start + length + margin),
    );
    let tests = match comparison {
        Comparison::Equal => vec![from, before],
        Comparison::Greater | Comparison::GreaterOrEqual => vec![from],
        Comparison::Less | Comparison::LessOrEqual => vec![before],
        Comparison::NotEqual => return None,
    };
    Some((instant, tests))
}

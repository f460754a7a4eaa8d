//! Finds the keys of a join among its conditions.
//!
//! A row has a list of keys: one for equalities, and one for each element of an array that a condition
//! searches. Two rows can only match if they have a key in common.

use super::flow::Layout;
use crate::engine::plan::{Comparison, Expr, Op, Row};
use crate::engine::types::{Type, Value};

/// The conditions of a join, divided by what a hash table can do for them.
#[derive(Default)]
pub(super) struct JoinKeys {
    /// The operands of each equality. Here and below, the kept side is first and the streamed one second.
    pub(super) equalities: Vec<[Expr; 2]>,
    /// The operands of the first condition that searches an array.
    search: Option<[Part; 2]>,
    /// All conditions but the equalities.
    pub(super) others: Vec<Expr>,
}

/// An operand of a condition, and which of its values the other operand must have.
#[derive(Clone)]
enum Part {
    Value(Expr),
    AnyElement(Expr),
    AllElements(Expr),
}

/// The parts from which the keys of one side are built.
pub(super) struct RowKeys(Vec<Part>);

impl JoinKeys {
    pub(super) fn of(conditions: &[Expr], sides: [&Layout; 2]) -> JoinKeys {
        let mut keys = JoinKeys::default();
        for condition in conditions {
            match parts(condition).and_then(|parts| in_order_of(sides, parts)) {
                Some([Part::Value(kept), Part::Value(streamed)]) => {
                    keys.equalities.push([kept, streamed]);
                }
                search => {
                    keys.search = keys.search.or(search);
                    keys.others.push(condition.clone());
                }
            }
        }
        keys
    }

    /// True if each row has exactly one key, which can be computed for any row.
    pub(super) fn are_plain(&self) -> bool {
        let mut operands = self.equalities.iter().flatten();
        self.search.is_none() && !operands.any(Expr::may_reject_values)
    }

    pub(super) fn of_side(&self, side: usize) -> RowKeys {
        let values = self
            .equalities
            .iter()
            .map(|it| Part::Value(it[side].clone()));
        let search = self.search.iter().map(|it| it[side].clone());
        RowKeys(values.chain(search).collect())
    }
}

/// Returns the operands of a condition that holds only if they have a value in common.
fn parts(condition: &Expr) -> Option<[Part; 2]> {
    let [left, right] = <[Expr; 2]>::try_from(condition.args.clone()).ok()?;
    match condition.op {
        Op::Compare(Comparison::Equal) => Some([Part::Value(left), Part::Value(right)]),
        Op::Quantified {
            comparison: Comparison::Equal,
            is_all: false,
        } => Some([Part::Value(left), Part::AnyElement(right)]),
        Op::Call(function) if matches!(left.ty, Type::Array(_)) => {
            array_parts(function.name, left, right)
        }
        _ => None,
    }
}

fn array_parts(operator: &str, left: Expr, right: Expr) -> Option<[Part; 2]> {
    match operator {
        "&&" => Some([Part::AnyElement(left), Part::AnyElement(right)]),
        "@>" => Some([Part::AnyElement(left), Part::AllElements(right)]),
        "<@" => Some([Part::AllElements(left), Part::AnyElement(right)]),
        _ => None,
    }
}

/// Returns the part of each side, if each uses the columns of one.
fn in_order_of(sides: [&Layout; 2], mut parts: [Part; 2]) -> Option<[Part; 2]> {
    if !parts[0].is_of(sides[0]) {
        parts.reverse();
    }
    if parts[0].is_of(sides[0]) && parts[1].is_of(sides[1]) {
        return Some(parts);
    }
    None
}

impl Part {
    fn expr(&self) -> &Expr {
        let (Part::Value(expr) | Part::AnyElement(expr) | Part::AllElements(expr)) = self;
        expr
    }

    fn is_of(&self, side: &Layout) -> bool {
        let columns = self.expr().columns();
        let is_available = columns.iter().all(|id| side.columns.contains(id));
        is_available && !columns.is_empty() && !self.expr().is_volatile()
    }

    /// Returns the keys of which a matching row must have one, or `None` if any row could match.
    fn keys(&self, row: &Row<'_>) -> Option<Vec<Vec<u8>>> {
        let value = self.expr().evaluate(row).ok()?;
        Some(match self {
            _ if value.is_null() => Vec::new(),
            Part::Value(_) => vec![value.key()],
            Part::AnyElement(_) => distinct_keys(value.elements()),
            // One element is enough to find the candidates. Every array contains the empty one.
            Part::AllElements(_) => distinct_keys(value.elements().get(..1)?),
        })
    }
}

/// NULL has no key, because it equals nothing.
fn distinct_keys(values: &[Value<'_>]) -> Vec<Vec<u8>> {
    let present = values.iter().filter(|value| !value.is_null());
    let mut keys: Vec<_> = present.map(Value::key).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

impl RowKeys {
    /// Returns the distinct keys of a row, or `None` if it must be compared with all rows.
    ///
    /// That includes a row whose key cannot be computed. Another condition may exclude it, and
    /// otherwise the comparison reports the error.
    pub(super) fn of_row(&self, row: &Row<'_>) -> Option<Vec<Vec<u8>>> {
        let mut keys = vec![Vec::new()];
        for part in &self.0 {
            keys = concatenations(&keys, &part.keys(row)?);
            if keys.is_empty() {
                break;
            }
        }
        Some(keys)
    }
}

fn concatenations(starts: &[Vec<u8>], ends: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    for start in starts {
        keys.extend(ends.iter().map(|end| [&start[..], end].concat()));
    }
    keys
}

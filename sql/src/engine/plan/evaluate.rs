//! Evaluates expressions one row at a time.
//!
//! `AND`, `OR`, `CASE` and `coalesce` evaluate from left to right, and only as far as necessary.
//! Events of different types have different JSON, so statements rely on that:
//! `type = 'Paid' AND (data->>'amount')::int > 0` must not fail on events of another type.

use std::borrow::Cow;

use arrow::array::ArrayRef;

use super::{ColumnId, Expr, Modifier, Op};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::{Arguments, Body, Context};
use crate::engine::types::{Rounding, Value, arrays, cast, datetime};

/// One row of a batch.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    /// The column of each array.
    pub(crate) columns: &'a [ColumnId],
    pub(crate) arrays: &'a [ArrayRef],
    pub(crate) index: usize,
    pub(crate) context: &'a Context,
}

impl<'a> Row<'a> {
    /// Returns a row for expressions without columns.
    pub(crate) fn empty(context: &'a Context) -> Self {
        Row {
            columns: &[],
            arrays: &[],
            index: 0,
            context,
        }
    }
}

impl Expr {
    pub(crate) fn evaluate<'a>(&'a self, row: &Row<'a>) -> Result<Value<'a>> {
        let argument = |index: usize| self.args[index].evaluate(row);
        Ok(match &self.op {
            Op::Column(id) => {
                let Some(place) = row.columns.iter().position(|column| column == id) else {
                    return Err(Error::internal(
                        "an expression uses a column that its input lacks",
                    ));
                };
                arrays::read(&row.arrays[place], row.index, self.ty)
            }
            Op::Constant(value) => value.view(),
            Op::Fail(error) => return Err(Error::clone(error)),
            Op::Call(function) => {
                let Body::Scalar(body) = function.body else {
                    return Err(Error::internal(
                        "a set-returning function is used as a scalar",
                    ));
                };
                let call = |values: &[Value<'_>]| {
                    if function.is_strict && values.iter().any(Value::is_null) {
                        return Ok(Value::Null);
                    }
                    body(&Arguments {
                        values,
                        ty: self.ty,
                        context: row.context,
                    })
                };
                match self.args.len() {
                    1 => call(&[argument(0)?])?,
                    2 => match (function.borrowing, [argument(0)?, argument(1)?]) {
                        (Some(body), [Value::Json(Cow::Borrowed(json)), Value::Text(key)]) => {
                            body(json, &key, self.ty)?
                        }
                        (_, values) => call(&values)?,
                    },
                    _ => call(&self.evaluate_arguments(row)?)?,
                }
            }
            Op::Cast(modifier) => modify(self.convert(argument(0)?, row.context)?, *modifier)?,
            Op::Compare(comparison) => match (argument(0)?, argument(1)?) {
                (Value::Null, _) | (_, Value::Null) => Value::Null,
                (left, right) => Value::Bool(comparison.holds(left.compare(&right))),
            },
            Op::Quantified { comparison, is_all } => {
                let value = argument(0)?;
                let Value::Array(elements) = argument(1)? else {
                    return Ok(Value::Null);
                };
                let compare = |element: &Value<'_>| match value.is_null() || element.is_null() {
                    true => Ok(Value::Null),
                    false => Ok(Value::Bool(comparison.holds(value.compare(element)))),
                };
                decide(elements.iter().map(compare), !is_all)?
            }
            Op::In(keys) => match argument(0)? {
                _ if keys.is_empty() => Value::Bool(false),
                Value::Null => Value::Null,
                value if keys.contains(&value.key()) => Value::Bool(true),
                _ if keys.contains(&Value::Null.key()) => Value::Null,
                _ => Value::Bool(false),
            },
            Op::IsDistinct => Value::Bool(argument(0)?.compare(&argument(1)?).is_ne()),
            Op::IsNull => Value::Bool(argument(0)?.is_null()),
            Op::Not => match argument(0)? {
                Value::Bool(flag) => Value::Bool(!flag),
                _ => Value::Null,
            },
            Op::And => decide((0..self.args.len()).map(argument), false)?,
            Op::Or => decide((0..self.args.len()).map(argument), true)?,
            Op::Case => {
                let default = self.args.len() - 1;
                for condition in (0..default).step_by(2) {
                    if argument(condition)?.is_true() {
                        return argument(condition + 1);
                    }
                }
                argument(default)?
            }
            Op::Coalesce => {
                let mut values = (0..self.args.len()).map(argument);
                values
                    .find(|value| !matches!(value, Ok(Value::Null)))
                    .unwrap_or(Ok(Value::Null))?
            }
            Op::Extreme(wanted) => {
                let values = self
                    .evaluate_arguments(row)?
                    .into_iter()
                    .filter(|value| !value.is_null());
                let extreme = values.reduce(|best, next| {
                    if next.compare(&best) == *wanted {
                        next
                    } else {
                        best
                    }
                });
                extreme.unwrap_or(Value::Null)
            }
            Op::Array => Value::Array(
                self.evaluate_arguments(row)?
                    .into_iter()
                    .map(Value::into_owned)
                    .collect(),
            ),
            Op::Subscript => match (argument(0)?, argument(1)?) {
                (Value::Array(elements), Value::Int(index @ 1..)) => elements
                    .get(index as usize - 1)
                    .cloned()
                    .unwrap_or(Value::Null),
                _ => Value::Null,
            },
            Op::Slice => match (argument(0)?, argument(1)?, argument(2)?) {
                (Value::Array(elements), Value::Int(first), Value::Int(last)) => {
                    let until_last = elements.iter().take(last.max(0) as usize);
                    Value::Array(
                        until_last
                            .skip(first.max(1) as usize - 1)
                            .cloned()
                            .collect(),
                    )
                }
                _ => Value::Null,
            },
            Op::Key => match argument(0)? {
                Value::Null => Value::Null,
                value => Value::Bytes(value.key().into()),
            },
            Op::Parameter(_)
            | Op::Step(_)
            | Op::Aggregate(_)
            | Op::Window(_)
            | Op::Correlated(_)
            | Op::Grouping => {
                return Err(Error::internal("an expression was not planned"));
            }
        })
    }

    /// Converts the value of a cast's operand.
    fn convert<'a>(&self, value: Value<'a>, context: &Context) -> Result<Value<'a>> {
        let source = self.args[0].ty;
        if source.is_system() || self.ty.is_system() {
            return context.catalog.cast(value, source, self.ty, context.zone());
        }
        cast::apply(value, self.ty, context.zone())
    }

    pub(crate) fn evaluate_arguments<'a>(&'a self, row: &Row<'a>) -> Result<Vec<Value<'a>>> {
        self.args
            .iter()
            .map(|argument| argument.evaluate(row))
            .collect()
    }
}

/// Combines truth values until one equals `decisive`: false for `AND`, true for `OR`.
fn decide<'a>(
    values: impl Iterator<Item = Result<Value<'a>>>,
    decisive: bool,
) -> Result<Value<'a>> {
    let mut outcome = Value::Bool(!decisive);
    for value in values {
        match value? {
            Value::Bool(flag) if flag == decisive => return Ok(Value::Bool(decisive)),
            Value::Null => outcome = Value::Null,
            _ => {}
        }
    }
    Ok(outcome)
}

fn modify(value: Value<'_>, modifier: Modifier) -> Result<Value<'_>> {
    Ok(match (value, modifier) {
        (Value::Text(text), Modifier::Length(length)) => {
            Value::text(text.chars().take(length).collect::<String>())
        }
        (Value::Numeric(number), Modifier::Digits { precision, scale }) => {
            let rounded = number.round(scale, Rounding::HalfAwayFromZero)?;
            if rounded.signum() != 0 && rounded.integer_digits() > precision - scale {
                return Err(Error::new(code::OUT_OF_RANGE, "numeric field overflow"));
            }
            Value::Numeric(rounded)
        }
        (Value::Timestamp(micros), Modifier::Fraction(digits)) => {
            Value::Timestamp(datetime::round(micros, digits)?)
        }
        (Value::Timestamptz(micros), Modifier::Fraction(digits)) => {
            Value::Timestamptz(datetime::round(micros, digits)?)
        }
        (value, _) => value,
    })
}

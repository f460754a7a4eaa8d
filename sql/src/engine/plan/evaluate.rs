//! Evaluates expressions one row at a time.
//!
//! `AND`, `OR`, `CASE` and `coalesce` evaluate from left to right, and only as far as necessary.
//! Events of different types have different JSON, so statements rely on that:
//! `type = 'Paid' AND (data->>'amount')::int > 0` must not fail on events of another type.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashSet;

use arrow::array::ArrayRef;

use super::{ColumnId, Comparison, Expr, Modifier, Op};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::{Arguments, Body, Context, Function};
use crate::engine::types::{Numeric, Rounding, Type, Value, arrays, cast, datetime};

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

    fn read(&self, id: ColumnId, ty: Type) -> Result<Value<'a>> {
        match self.columns.iter().position(|column| *column == id) {
            Some(place) => Ok(arrays::read(&self.arrays[place], self.index, ty)),
            None => Err(Error::internal(
                "an expression uses a column that its input lacks",
            )),
        }
    }
}

impl Expr {
    pub(crate) fn evaluate<'a>(&'a self, row: &Row<'a>) -> Result<Value<'a>> {
        let argument = |index: usize| self.args[index].evaluate(row);
        Ok(match &self.op {
            Op::Column(id) => row.read(*id, self.ty)?,
            Op::Constant(value) => value.view(),
            Op::Fail(error) => return Err(Error::clone(error)),
            Op::Call(function) => self.call(function, row)?,
            Op::Cast(modifier) => modify(self.convert(argument(0)?, row.context)?, *modifier)?,
            Op::Compare(comparison) => compare(&argument(0)?, *comparison, &argument(1)?),
            Op::Quantified { comparison, is_all } => {
                quantify(&argument(0)?, *comparison, *is_all, &argument(1)?)?
            }
            Op::In(keys) => look_up(&argument(0)?, keys),
            Op::IsDistinct => Value::Bool(argument(0)?.compare(&argument(1)?).is_ne()),
            Op::IsNull => Value::Bool(argument(0)?.is_null()),
            Op::Not => match argument(0)? {
                Value::Bool(flag) => Value::Bool(!flag),
                _ => Value::Null,
            },
            Op::And => decide((0..self.args.len()).map(argument), false)?,
            Op::Or => decide((0..self.args.len()).map(argument), true)?,
            Op::Case => self.case(row)?,
            Op::Coalesce => self.coalesce(row)?,
            Op::Extreme(wanted) => extreme(self.evaluate_arguments(row)?, *wanted),
            Op::Array => array_of(self.evaluate_arguments(row)?),
            Op::Subscript => subscript(&argument(0)?, &argument(1)?),
            Op::Slice => slice(&argument(0)?, &argument(1)?, &argument(2)?),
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

    /// Calls a scalar function. With one or two arguments, it allocates no list for them.
    fn call<'a>(&'a self, function: &Function, row: &Row<'a>) -> Result<Value<'a>> {
        let apply = |values: &[Value<'_>]| self.apply(function, values, row.context);
        match &self.args[..] {
            [only] => apply(&[only.evaluate(row)?]),
            [first, second] => match (
                function.borrowing,
                [first.evaluate(row)?, second.evaluate(row)?],
            ) {
                (Some(body), [Value::Json(Cow::Borrowed(json)), Value::Text(key)]) => {
                    body(json, &key, self.ty)
                }
                (_, values) => apply(&values),
            },
            _ => apply(&self.evaluate_arguments(row)?),
        }
    }

    fn apply(
        &self,
        function: &Function,
        values: &[Value<'_>],
        context: &Context,
    ) -> Result<Value<'static>> {
        let Body::Scalar(body) = function.body else {
            return Err(Error::internal(
                "a set-returning function is used as a scalar",
            ));
        };
        if function.is_strict && values.iter().any(Value::is_null) {
            return Ok(Value::Null);
        }
        body(&Arguments {
            values,
            ty: self.ty,
            context,
        })
    }

    fn case<'a>(&'a self, row: &Row<'a>) -> Result<Value<'a>> {
        let (branches, default) = self.args.as_chunks::<2>();
        for [condition, result] in branches {
            if condition.evaluate(row)?.is_true() {
                return result.evaluate(row);
            }
        }
        default[0].evaluate(row)
    }

    fn coalesce<'a>(&'a self, row: &Row<'a>) -> Result<Value<'a>> {
        for argument in &self.args {
            let value = argument.evaluate(row)?;
            if !value.is_null() {
                return Ok(value);
            }
        }
        Ok(Value::Null)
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

fn compare(left: &Value<'_>, comparison: Comparison, right: &Value<'_>) -> Value<'static> {
    if left.is_null() || right.is_null() {
        return Value::Null;
    }
    Value::Bool(comparison.holds(left.compare(right)))
}

/// Compares a value with any element of an array, or with all.
fn quantify(
    value: &Value<'_>,
    comparison: Comparison,
    is_all: bool,
    array: &Value<'_>,
) -> Result<Value<'static>> {
    let Value::Array(elements) = array else {
        return Ok(Value::Null);
    };
    let results = elements.iter().map(|it| Ok(compare(value, comparison, it)));
    decide(results, !is_all)
}

/// Returns `value = ANY (array)`, given the keys of the elements.
fn look_up(value: &Value<'_>, keys: &HashSet<Vec<u8>>) -> Value<'static> {
    match value {
        _ if keys.is_empty() => Value::Bool(false),
        Value::Null => Value::Null,
        _ if keys.contains(&value.key()) => Value::Bool(true),
        _ if keys.contains(&Value::Null.key()) => Value::Null,
        _ => Value::Bool(false),
    }
}

/// Returns the first of the greatest or the least values, and ignores NULL.
fn extreme(values: Vec<Value<'_>>, wanted: Ordering) -> Value<'_> {
    let mut best = Value::Null;
    for value in values {
        if best.is_null() || (!value.is_null() && value.compare(&best) == wanted) {
            best = value;
        }
    }
    best
}

fn array_of(elements: Vec<Value<'_>>) -> Value<'static> {
    Value::Array(elements.into_iter().map(Value::into_owned).collect())
}

/// Returns the element at an index that is counted from 1, or NULL if there is none.
fn subscript(array: &Value<'_>, index: &Value<'_>) -> Value<'static> {
    let (Value::Array(elements), Value::Int(index @ 1..)) = (array, index) else {
        return Value::Null;
    };
    elements
        .get(*index as usize - 1)
        .cloned()
        .unwrap_or(Value::Null)
}

/// Returns the elements from `first` to `last`, inclusive, as far as the array has them.
fn slice(array: &Value<'_>, first: &Value<'_>, last: &Value<'_>) -> Value<'static> {
    let (Value::Array(elements), &Value::Int(first), &Value::Int(last)) = (array, first, last)
    else {
        return Value::Null;
    };
    let until_last = elements.iter().take(last.max(0) as usize);
    Value::Array(
        until_last
            .skip(first.max(1) as usize - 1)
            .cloned()
            .collect(),
    )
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
            Value::Numeric(fit_digits(&number, precision, scale)?)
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

/// Converts a number to `numeric(precision, scale)`.
fn fit_digits(number: &Numeric, precision: i64, scale: i64) -> Result<Numeric> {
    let rounded = number.round(scale, Rounding::HalfAwayFromZero)?;
    if rounded.signum() != 0 && rounded.integer_digits() > precision - scale {
        return Err(Error::new(code::OUT_OF_RANGE, "numeric field overflow"));
    }
    Ok(rounded)
}

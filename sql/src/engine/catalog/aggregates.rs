//! The functions that read or return several rows: aggregates, `row_number` and set-returning ones.

use postgres_types::Type;
use sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArgumentClause, FunctionArgumentList, WindowSpec,
};

use super::functions::unnamed_arguments;
use super::query::{SortOrder, remove_duplicates};
use super::scope::{Computed, Row, Scalar, Scope};
use super::types::{array_of, element_of, is_integer};
use super::value::Value;
use super::{Result, unsupported};
use crate::engine::Error;

/// Computes an aggregate from the arguments for each row. Except for `count`, there is at least one.
type Fold = fn(Vec<Row>) -> Value;

pub(super) fn is_aggregate(name: &str) -> bool {
    matches!(
        name,
        "count" | "min" | "max" | "sum" | "bool_and" | "bool_or" | "array_agg" | "string_agg"
    )
}

impl Scope<'_> {
    pub(super) fn aggregate(
        &self,
        name: &str,
        list: &FunctionArgumentList,
        filter: Option<&Expr>,
    ) -> Result<Scalar> {
        let is_count_of_rows = name == "count" && list.to_string() == "*";
        let arguments = if is_count_of_rows {
            Vec::new()
        } else {
            unnamed_arguments(&list.args)?
        };
        let order_by = match &list.clauses[..] {
            [] => &[][..],
            [FunctionArgumentClause::OrderBy(items)] => items,
            _ => return Err(unsupported(list)),
        };

        let is_distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
        if is_distinct && order_by.iter().any(|item| !arguments.contains(&&item.expr)) {
            let message =
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
            return Err(Error::new("42P10", message));
        }

        // The columns in an aggregate need not be grouped, so they are not recorded as used.
        self.has_aggregates.set(false);
        let ((mut inputs, filter), used) = self.tracking(|| {
            let inputs = self.scalars(
                arguments
                    .iter()
                    .copied()
                    .chain(order_by.iter().map(|item| &item.expr)),
            )?;
            Ok((
                inputs,
                filter
                    .iter()
                    .map(|filter| self.condition(filter))
                    .collect::<Result<Vec<_>>>()?,
            ))
        })?;
        // An aggregate of nothing but outer columns would belong to the outer query.
        let is_outer = used.is_empty() && !inputs.iter().all(|input| input.is_constant);
        if self.has_aggregates.replace(true) || is_outer {
            return Err(unsupported(format!("this use of {name}")));
        }

        let mut order = SortOrder::default();
        for (offset, item) in order_by.iter().enumerate() {
            order.push(arguments.len() + offset, item);
        }
        let (ty, fold) = self.fold(name, &mut inputs[..arguments.len()])?;
        let is_count = name == "count";
        let skips_nulls = name != "array_agg" && !is_count_of_rows;
        Ok(Scalar::new(ty, move |frame| {
            let mut rows = Vec::new();
            for row in frame.group {
                let frame = frame.with_row(row);
                if frame.satisfies(&filter)? {
                    rows.push(frame.all(&inputs)?);
                }
            }
            rows.retain(|row| !(skips_nulls && row[0].is_null()));
            if is_distinct {
                remove_duplicates(&mut rows);
                rows.sort();
            }
            rows.sort_by(|left, right| order.compare(left, right));
            Ok(if rows.is_empty() && !is_count {
                Value::Null
            } else {
                fold(rows)
            })
        }))
    }

    /// Checks the arguments of an aggregate, and returns its type and its function.
    fn fold(&self, name: &str, arguments: &mut [Scalar]) -> Result<(Type, Fold)> {
        fn firsts(rows: Vec<Row>) -> impl Iterator<Item = Value> {
            rows.into_iter().map(|mut row| row.swap_remove(0))
        }

        for argument in arguments.iter_mut() {
            if name == "string_agg" || argument.ty == Type::UNKNOWN {
                *argument = self.coerce(argument.clone(), &Type::TEXT)?;
            }
        }
        let ty = arguments
            .first()
            .map_or(Type::VOID, |argument| argument.ty.clone());
        let signature: (Type, Fold) = match (name, arguments.len()) {
            ("count", 0 | 1) => (Type::INT8, |rows| Value::Int(rows.len() as i64)),
            ("min", 1) => (ty, |rows| firsts(rows).min().into()),
            ("max", 1) => (ty, |rows| firsts(rows).max().into()),
            ("bool_and", 1) if ty == Type::BOOL => (ty, |rows| firsts(rows).min().into()),
            ("bool_or", 1) if ty == Type::BOOL => (ty, |rows| firsts(rows).max().into()),
            ("sum", 1) if is_integer(&ty) && ty != Type::INT8 => (Type::INT8, |rows| {
                Value::Int(firsts(rows).map(|value| value.int()).sum())
            }),
            ("array_agg", 1) => (array_of(&ty)?, |rows| Value::array(firsts(rows))),
            ("string_agg", 2) => (Type::TEXT, |rows| {
                let pieces = rows.iter().flat_map(|row| [&row[1], &row[0]]).skip(1);
                pieces
                    .filter(|piece| !piece.is_null())
                    .map(Value::text)
                    .collect::<String>()
                    .into()
            }),
            _ => return Err(unsupported(format!("{name} with these arguments"))),
        };
        Ok(signature)
    }

    pub(super) fn row_number(&self, window: &WindowSpec) -> Result<Scalar> {
        let partition_keys = window.partition_by.len();
        let keys = self.scalars(
            window
                .partition_by
                .iter()
                .chain(window.order_by.iter().map(|item| &item.expr)),
        )?;
        let mut order = SortOrder::default();
        for (offset, item) in window.order_by.iter().enumerate() {
            order.push(partition_keys + offset, item);
        }
        Ok(self.compute(
            Type::INT8,
            Computed::RowNumber {
                keys,
                partition_keys,
                order,
            },
        ))
    }

    /// Returns the type of a set-returning function's results, and an expression for an array of
    /// them. Returns `None` for any other function.
    pub(super) fn set_function(
        &self,
        name: &str,
        arguments: &[Scalar],
    ) -> Result<Option<(Type, Scalar)>> {
        let element = arguments.first().and_then(|array| element_of(&array.ty));
        let set = |arguments, body: fn(&[Value]) -> Value| {
            Scalar::strict(Type::ANYARRAY, arguments, move |_, values| Ok(body(values)))
        };
        Ok(Some(match (name, arguments, element) {
            ("unnest", [array], Some(element)) => (element.clone(), array.clone()),
            ("generate_subscripts", [array, dimension], Some(_)) => {
                let arguments = vec![array.clone(), self.coerce(dimension.clone(), &Type::INT4)?];
                (
                    Type::INT4,
                    set(arguments, |values| {
                        if values[1].int() == 1 {
                            Value::array(values[0].indexes())
                        } else {
                            Value::Null
                        }
                    }),
                )
            }
            ("_pg_expandarray", [array], Some(&Type::INT2)) => {
                let expand = |values: &[Value]| {
                    let numbered = values[0].items().iter().zip(1..);
                    Value::array(
                        numbered
                            .map(|(item, number)| Value::array([item.clone(), Value::Int(number)])),
                    )
                };
                (Type::RECORD, set(vec![array.clone()], expand))
            }
            ("generate_series", [_, _], _) => {
                let (ty, bounds) = self.unify(arguments.to_vec())?;
                if !is_integer(&ty) {
                    return Err(unsupported(format!("generate_series of {ty}")));
                }
                let series = Scalar::strict(Type::ANYARRAY, bounds, |catalog, bounds| {
                    let numbers = (bounds[0].int()..=bounds[1].int())
                        .map(|number| catalog.step().map(|()| number));
                    numbers.collect::<Result<Vec<_>>>().map(Value::array)
                });
                (ty, series)
            }
            // No table is partitioned.
            ("pg_partition_ancestors", [_], _) => (
                Type::REGCLASS,
                Scalar::constant(Type::ANYARRAY, Value::Null),
            ),
            _ => return Ok(None),
        }))
    }
}

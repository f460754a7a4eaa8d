//! Compiles expressions, except for operators and functions.

use postgres_types::Type;
use sqlparser::ast::{
    AccessExpr, BinaryOperator, CaseWhen, CastKind, DataType, Expr, Query, Subscript,
    TrimWhereField, UnaryOperator, Value as Literal,
};

use super::names::{normalize, parts};
use super::operators::Quantifier;
use super::scope::{Scalar, Scope};
use super::types::{array_of, element_of, type_by_name};
use super::value::Value;
use super::{Result, unsupported};
use crate::engine::Error;

impl Scope<'_> {
    pub(super) fn scalars<'e>(
        &self,
        exprs: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<Vec<Scalar>> {
        exprs.into_iter().map(|expr| self.scalar(expr)).collect()
    }

    pub(super) fn condition(&self, expr: &Expr) -> Result<Scalar> {
        self.coerce(self.scalar(expr)?, &Type::BOOL)
    }

    pub(super) fn scalar(&self, expr: &Expr) -> Result<Scalar> {
        match expr {
            Expr::Nested(inner) => self.scalar(inner),
            Expr::Collate { expr, collation } if is_bytewise(&parts(collation)) => {
                self.scalar(expr)
            }
            Expr::Value(literal) => self.literal(&literal.value),
            Expr::Identifier(name) => match normalize(name).as_str() {
                function @ ("current_schema" | "current_role") if name.quote_style.is_none() => {
                    self.function(function, Vec::new())
                }
                column => self.column(&[column.to_owned()]),
            },
            Expr::CompoundIdentifier(names) => {
                self.column(&names.iter().map(normalize).collect::<Vec<_>>())
            }
            Expr::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr,
                data_type,
                array: false,
                format: None,
            } => {
                let ty = match data_type {
                    // Clients compare `'f'::char` with columns of the type `"char"`. Both hold one character.
                    DataType::Char(None) => Type::CHAR,
                    _ => type_by_name(&data_type.to_string())?,
                };
                Ok(self.cast(self.scalar(expr)?, &ty))
            }
            Expr::TypedString(typed) => Ok(self.cast(
                self.literal(&typed.value.value)?,
                &type_by_name(&typed.data_type.to_string())?,
            )),
            Expr::Function(call) => self.call(call),
            Expr::Case {
                operand,
                conditions,
                else_result,
                ..
            } => self.case(operand.as_deref(), conditions, else_result.as_deref()),
            Expr::Array(array) if array.named => {
                let (element, items) = self.unify(self.scalars(&array.elem)?)?;
                Ok(Scalar::new(array_of(&element)?, move |frame| {
                    frame.all(&items).map(Value::array)
                }))
            }
            Expr::Subquery(query) => {
                let (ty, values) = self.subquery(query)?;
                Ok(Scalar::new(ty, move |frame| {
                    match frame.value(&values)?.items() {
                        [] => Ok(Value::Null),
                        [value] => Ok(value.clone()),
                        _ => Err(Error::new(
                            "21000",
                            "more than one row returned by a subquery used as an expression",
                        )),
                    }
                }))
            }
            Expr::UnaryOp {
                op: UnaryOperator::Minus,
                expr,
            } => self.binary(Scalar::constant(Type::INT2, 0), "-", self.scalar(expr)?),
            Expr::BinaryOp { left, op, right } => {
                self.binary(self.scalar(left)?, &symbol(op), self.scalar(right)?)
            }
            Expr::Substring {
                expr,
                substring_from: Some(from),
                substring_for,
                ..
            } => self.function(
                "substr",
                self.scalars(
                    [&**expr, &**from]
                        .into_iter()
                        .chain(substring_for.as_deref()),
                )?,
            ),
            Expr::Trim {
                expr,
                trim_where: None | Some(TrimWhereField::Both),
                trim_what,
                trim_characters: None,
            } => self.function(
                "btrim",
                self.scalars([&**expr].into_iter().chain(trim_what.as_deref()))?,
            ),
            _ => self.predicate(expr),
        }
    }

    /// Compiles the expressions that have their own syntax and return a Boolean.
    fn predicate(&self, expr: &Expr) -> Result<Scalar> {
        let is = |operand: Scalar, wanted: Value| {
            Scalar::new(Type::BOOL, move |frame| {
                Ok(Value::Bool(frame.value(&operand)? == wanted))
            })
        };
        let (positive, is_negated) = match expr {
            Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr,
            } => (self.condition(expr)?, true),
            Expr::IsNull(operand) => (is(self.scalar(operand)?, Value::Null), false),
            Expr::IsNotNull(operand) => (is(self.scalar(operand)?, Value::Null), true),
            Expr::IsTrue(operand) => (is(self.condition(operand)?, true.into()), false),
            Expr::IsNotTrue(operand) => (is(self.condition(operand)?, true.into()), true),
            Expr::IsFalse(operand) => (is(self.condition(operand)?, false.into()), false),
            Expr::IsNotFalse(operand) => (is(self.condition(operand)?, false.into()), true),
            Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
                let (_, sides) = self.unify(self.scalars([&**left, &**right])?)?;
                let same = Scalar::new(Type::BOOL, move |frame| {
                    Ok(Value::Bool(
                        frame.value(&sides[0])? == frame.value(&sides[1])?,
                    ))
                });
                (same, matches!(expr, Expr::IsDistinctFrom(..)))
            }
            Expr::Like {
                negated,
                any: false,
                expr,
                pattern,
                escape_char: None,
            } => (
                self.binary(self.scalar(expr)?, "~~", self.scalar(pattern)?)?,
                *negated,
            ),
            Expr::ILike {
                negated,
                any: false,
                expr,
                pattern,
                escape_char: None,
            } => (
                self.binary(self.scalar(expr)?, "~~*", self.scalar(pattern)?)?,
                *negated,
            ),
            Expr::Between {
                expr,
                negated,
                low,
                high,
            } => {
                let operand = self.scalar(expr)?;
                let above = self.binary(operand.clone(), ">=", self.scalar(low)?)?;
                (
                    self.binary(
                        above,
                        "AND",
                        self.binary(operand, "<=", self.scalar(high)?)?,
                    )?,
                    *negated,
                )
            }
            Expr::InList {
                expr,
                list,
                negated,
            } => {
                let (ty, mut items) = self.unify(self.scalars(list.iter().chain([&**expr]))?)?;
                let operand = items.pop().expect("added above");
                let array = Scalar::new(array_of(&ty)?, move |frame| {
                    frame.all(&items).map(Value::array)
                });
                (
                    self.quantified(operand, "=", Quantifier::Any, array)?,
                    *negated,
                )
            }
            Expr::InSubquery {
                expr,
                subquery,
                negated,
            } => (
                self.quantified(
                    self.scalar(expr)?,
                    "=",
                    Quantifier::Any,
                    self.array_subquery(subquery)?,
                )?,
                *negated,
            ),
            Expr::AnyOp {
                left,
                compare_op,
                right,
                ..
            }
            | Expr::AllOp {
                left,
                compare_op,
                right,
            } => {
                let quantifier = if matches!(expr, Expr::AnyOp { .. }) {
                    Quantifier::Any
                } else {
                    Quantifier::All
                };
                let array = match &**right {
                    Expr::Subquery(query) => self.array_subquery(query)?,
                    array => self.scalar(array)?,
                };
                (
                    self.quantified(self.scalar(left)?, &symbol(compare_op), quantifier, array)?,
                    false,
                )
            }
            Expr::Exists { subquery, negated } => {
                let rows = self.query(subquery)?.rows;
                (
                    Scalar::new(Type::BOOL, move |frame| {
                        Ok(Value::Bool(!rows(frame)?.is_empty()))
                    }),
                    *negated,
                )
            }
            _ => return Err(unsupported(expr)),
        };
        if !is_negated {
            return Ok(positive);
        }
        Ok(Scalar::strict(Type::BOOL, vec![positive], |_, values| {
            Ok(Value::Bool(!values[0].is_true()))
        }))
    }

    fn literal(&self, literal: &Literal) -> Result<Scalar> {
        Ok(match literal {
            Literal::Null => Scalar::constant(Type::UNKNOWN, Value::Null),
            Literal::Boolean(value) => Scalar::constant(Type::BOOL, *value),
            Literal::SingleQuotedString(text) | Literal::EscapedStringLiteral(text) => {
                Scalar::constant(Type::UNKNOWN, text.as_str())
            }
            Literal::DollarQuotedString(text) => {
                Scalar::constant(Type::UNKNOWN, text.value.as_str())
            }
            Literal::Number(digits, _) => {
                let number = digits
                    .parse::<i64>()
                    .map_err(|_| unsupported(format!("the number {digits}")))?;
                Scalar::constant(
                    if i32::try_from(number).is_ok() {
                        Type::INT4
                    } else {
                        Type::INT8
                    },
                    number,
                )
            }
            Literal::Placeholder(name) => self.parameter(name)?,
            _ => return Err(unsupported(literal)),
        })
    }

    fn parameter(&self, name: &str) -> Result<Scalar> {
        let Some(Ok(number @ 1..)) = name.strip_prefix('$').map(str::parse::<u16>) else {
            return Err(Error::new(
                "42P02",
                format!("there is no parameter {name:.20}"),
            ));
        };
        let index = usize::from(number) - 1;
        let known_type = {
            let mut types = self.catalog.parameter_types.borrow_mut();
            let count = types.len().max(index + 1);
            types.resize(count, None);
            types[index].clone()
        };
        let text = Scalar::new(Type::UNKNOWN, move |frame| {
            Ok(frame.catalog.parameters[index].as_deref().into())
        });
        let untyped = Scalar {
            is_constant: true,
            parameter: Some(index),
            ..text
        };
        Ok(match known_type {
            Some(ty) => self.cast(untyped, &ty),
            None => untyped,
        })
    }

    /// Compiles subscripts, and the fields of the record that `_pg_expandarray` returns.
    fn access(&self, root: &Expr, mut chain: &[AccessExpr]) -> Result<Scalar> {
        // In `table.column[1]`, the chain starts with the rest of the column's name.
        let mut scalar = if let Expr::Identifier(first) = root {
            let mut name = vec![normalize(first)];
            while let [AccessExpr::Dot(Expr::Identifier(part)), rest @ ..] = chain {
                name.push(normalize(part));
                chain = rest;
            }
            self.column(&name)?
        } else {
            self.scalar(root)?
        };

        for access in chain {
            scalar = match (access, element_of(&scalar.ty).cloned()) {
                (AccessExpr::Subscript(Subscript::Index { index }), Some(element)) => {
                    let index = self.coerce(self.scalar(index)?, &Type::INT4)?;
                    Scalar::strict(element, vec![scalar, index], |_, values| {
                        let offset = usize::try_from(values[1].int() - values[0].indexes().start);
                        Ok(offset
                            .ok()
                            .and_then(|offset| values[0].items().get(offset))
                            .cloned()
                            .into())
                    })
                }
                (AccessExpr::Dot(Expr::Identifier(field)), _) if scalar.ty == Type::RECORD => {
                    let (offset, ty) = match normalize(field).as_str() {
                        "x" => (0, Type::INT2),
                        "n" => (1, Type::INT4),
                        other => {
                            return Err(Error::new(
                                "42703",
                                format!("the record has no field \"{other}\""),
                            ));
                        }
                    };
                    Scalar::strict(ty, vec![scalar], move |_, values| {
                        Ok(values[0].items()[offset].clone())
                    })
                }
                _ => {
                    return Err(unsupported(format!(
                        "{access} on a value of type {}",
                        scalar.ty
                    )));
                }
            };
        }
        Ok(scalar)
    }

    fn case(
        &self,
        operand: Option<&Expr>,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
    ) -> Result<Scalar> {
        let operand = operand.map(|operand| self.scalar(operand)).transpose()?;
        let condition = |branch: &CaseWhen| match &operand {
            Some(operand) => self.binary(operand.clone(), "=", self.scalar(&branch.condition)?),
            None => self.condition(&branch.condition),
        };
        let mut conditions = branches.iter().map(condition).collect::<Result<Vec<_>>>()?;
        conditions.push(Scalar::constant(Type::BOOL, true));
        let (ty, results) = self.unify(
            self.scalars(
                branches
                    .iter()
                    .map(|branch| &branch.result)
                    .chain(otherwise),
            )?,
        )?;

        Ok(Scalar::new(ty, move |frame| {
            for (condition, result) in conditions.iter().zip(&results) {
                if frame.value(condition)?.is_true() {
                    return frame.value(result);
                }
            }
            Ok(Value::Null)
        }))
    }

    /// Compiles `ARRAY(query)`.
    pub(super) fn array_subquery(&self, query: &Query) -> Result<Scalar> {
        let (element, values) = self.subquery(query)?;
        Ok(Scalar {
            ty: array_of(&element)?,
            ..values
        })
    }

    /// Returns the type of a query's only column, and an expression for an array of its values.
    fn subquery(&self, query: &Query) -> Result<(Type, Scalar)> {
        let relation = self.query(query)?.with_known_types();
        let [column] = &relation.columns[..] else {
            return Err(Error::new("42601", "subquery must return only one column"));
        };
        let ty = column.ty.clone();
        let values = Scalar::new(Type::ANYARRAY, move |frame| {
            Ok(Value::array(
                (relation.rows)(frame)?.iter().map(|row| row[0].clone()),
            ))
        });
        Ok((ty, values))
    }
}

fn is_bytewise(collation: &[String]) -> bool {
    collation
        .last()
        .is_some_and(|name| ["default", "C", "POSIX"].contains(&name.as_str()))
}

/// Returns the symbol of an operator, also if it is written as `OPERATOR(pg_catalog.~)`.
fn symbol(operator: &BinaryOperator) -> String {
    match operator {
        BinaryOperator::PGCustomBinaryOperator(parts) => parts.last().cloned().unwrap_or_default(),
        _ => operator.to_string(),
    }
}

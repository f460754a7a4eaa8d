//! Expressions.

use sqlparser::ast::{self, CeilFloorKind, DateTimeField};

use super::catalog::one_based;
use super::literal::{self, data_type};
use super::{Binder, builtin_name, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::Body;
use crate::engine::plan::{Comparison, Expr, Op};
use crate::engine::types::Type;

/// Calls that only some clauses may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Special {
    Aggregate,
    Window,
    SetReturning,
}

impl Special {
    pub(crate) const ALL: &[Special] =
        &[Special::Aggregate, Special::Window, Special::SetReturning];

    pub(crate) fn of(expr: &Expr) -> Option<Special> {
        match &expr.op {
            Op::Aggregate(_) | Op::Grouping => Some(Special::Aggregate),
            Op::Window(_) => Some(Special::Window),
            Op::Call(function) if matches!(function.body, Body::Set(..)) => {
                Some(Special::SetReturning)
            }
            _ => None,
        }
    }

    pub(crate) fn is_in(self, expr: &Expr) -> bool {
        expr.walk().any(|inner| Special::of(inner) == Some(self))
    }
}

/// Rejects an expression that has one of these calls.
pub(crate) fn forbid(expr: &Expr, forbidden: &[Special], place: &str) -> Result<()> {
    let (sqlstate, calls) = match expr
        .walk()
        .filter_map(Special::of)
        .find(|special| forbidden.contains(special))
    {
        None => return Ok(()),
        Some(Special::Aggregate) => (code::GROUPING_ERROR, "aggregate"),
        Some(Special::Window) => (code::WINDOWING_ERROR, "window"),
        Some(Special::SetReturning) => (code::NOT_SUPPORTED, "set-returning"),
    };
    Err(Error::new(
        sqlstate,
        format!("{calls} functions are not allowed in {place}"),
    ))
}

/// Returns `x` of `LIKE ALL (x)`, which the parser takes for the call of a function.
fn all_operand(pattern: &ast::Expr) -> Option<&ast::Expr> {
    let ast::Expr::Function(function) = pattern else {
        return None;
    };
    let ast::FunctionArguments::List(list) = &function.args else {
        return None;
    };
    let [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(operand))] = &list.args[..] else {
        return None;
    };
    if !function.name.to_string().eq_ignore_ascii_case("all") {
        return None;
    }

    // A call with further clauses prints more than this.
    if function.to_string() == format!("{}({operand})", function.name) {
        Some(operand)
    } else {
        None
    }
}

impl Binder<'_> {
    pub(super) fn expr(&mut self, expr: &ast::Expr) -> Result<Expr> {
        self.nested(|binder| match binder.predicate(expr)? {
            Some(predicate) => Ok(predicate),
            None => binder.value(expr),
        })
    }

    pub(super) fn exprs<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e ast::Expr>,
    ) -> Result<Vec<Expr>> {
        exprs.into_iter().map(|expr| self.expr(expr)).collect()
    }

    pub(super) fn boolean(&mut self, expr: &ast::Expr, place: &str) -> Result<Expr> {
        let bound = self.expr(expr)?;
        self.coerce(bound, Type::Bool, place)
    }

    /// Binds a condition on single rows.
    pub(super) fn condition(&mut self, expr: &ast::Expr, place: &str) -> Result<Expr> {
        let condition = self.boolean(expr, place)?;
        forbid(&condition, Special::ALL, place)?;
        Ok(condition)
    }

    /// Binds an expression that is evaluated once for the statement.
    pub(super) fn constant(&mut self, expr: &ast::Expr, place: &str) -> Result<Expr> {
        let bound = self.expr(expr)?;
        forbid(&bound, Special::ALL, place)?;
        if !bound.columns().is_empty() || bound.is_volatile() {
            return Err(Error::unsupported(format!(
                "a column or random() in {place}"
            )));
        }
        Ok(bound)
    }

    /// Binds the expression if it has the syntax of a test.
    fn predicate(&mut self, expr: &ast::Expr) -> Result<Option<Expr>> {
        use ast::Expr as E;

        let bound = match expr {
            E::IsNull(operand) | E::IsNotNull(operand) => {
                let operand = self.expr(operand)?;
                Expr::test(Op::IsNull, vec![self.typed(operand)?])
                    .negated_if(matches!(expr, E::IsNotNull(_)))
            }
            E::IsTrue(operand)
            | E::IsFalse(operand)
            | E::IsUnknown(operand)
            | E::IsNotTrue(operand)
            | E::IsNotFalse(operand)
            | E::IsNotUnknown(operand) => {
                let truth = match expr {
                    E::IsTrue(_) | E::IsNotTrue(_) => Expr::bool(true),
                    E::IsFalse(_) | E::IsNotFalse(_) => Expr::bool(false),
                    _ => Expr::null(Type::Bool),
                };
                let differs = Expr::test(Op::IsDistinct, vec![self.boolean(operand, "IS")?, truth]);
                differs.negated_if(matches!(
                    expr,
                    E::IsTrue(_) | E::IsFalse(_) | E::IsUnknown(_)
                ))
            }
            E::IsDistinctFrom(left, right) | E::IsNotDistinctFrom(left, right) => {
                let left = self.expr(left)?;
                let right = self.expr(right)?;
                let operands = self.compare(left, Comparison::Equal, right)?.args;
                Expr::test(Op::IsDistinct, operands)
                    .negated_if(matches!(expr, E::IsNotDistinctFrom(..)))
            }
            E::Between {
                expr,
                negated,
                low,
                high,
            } => {
                let value = self.expr(expr)?;
                let same_value = self.copy(&value)?;
                let low = self.expr(low)?;
                let high = self.expr(high)?;
                let above = self.compare(value, Comparison::GreaterOrEqual, low)?;
                let below = self.compare(same_value, Comparison::LessOrEqual, high)?;
                Expr::test(Op::And, vec![above, below]).negated_if(*negated)
            }
            E::InList {
                expr,
                list,
                negated,
            } => self.in_list(expr, list)?.negated_if(*negated),
            E::InSubquery {
                expr,
                subquery,
                negated,
            } => self.in_subquery(expr, subquery)?.negated_if(*negated),
            E::Exists { subquery, negated } => self.exists(subquery)?.negated_if(*negated),
            E::AnyOp {
                left,
                compare_op,
                right,
                is_some: _,
            } => self.quantified(left, compare_op, false, right)?,
            E::AllOp {
                left,
                compare_op,
                right,
            } => self.quantified(left, compare_op, true, right)?,
            E::Like {
                negated,
                any,
                expr: operand,
                pattern,
                escape_char: None,
            }
            | E::ILike {
                negated,
                any,
                expr: operand,
                pattern,
                escape_char: None,
            } if *any || all_operand(pattern).is_some() => {
                let negation = if *negated { "!" } else { "" };
                let operator = if matches!(expr, E::Like { .. }) {
                    "~~"
                } else {
                    "~~*"
                };
                let patterns = if *any {
                    pattern
                } else {
                    all_operand(pattern).unwrap_or(pattern)
                };
                self.quantified_pattern(operand, &format!("{negation}{operator}"), !any, patterns)?
            }
            E::Like {
                negated,
                any: false,
                expr: operand,
                pattern,
                escape_char,
            }
            | E::ILike {
                negated,
                any: false,
                expr: operand,
                pattern,
                escape_char,
            } => {
                let operand = self.expr(operand)?;
                let mut pattern = self.expr(pattern)?;
                if let Some(escape) = escape_char {
                    let escape = self.literal(&escape.value)?;
                    pattern = self.call("like_escape", vec![pattern, escape])?;
                }
                let operator = if matches!(expr, E::Like { .. }) {
                    "~~"
                } else {
                    "~~*"
                };
                self.call(operator, vec![operand, pattern])?
                    .negated_if(*negated)
            }
            _ => return Ok(None),
        };
        Ok(Some(bound))
    }

    fn value(&mut self, expr: &ast::Expr) -> Result<Expr> {
        use ast::Expr as E;

        if let Some(digits) = literal::signed_number(expr) {
            return literal::number(&digits);
        }
        match expr {
            E::Identifier(name) => match self.keyword_function(name)? {
                Some(call) => Ok(call),
                None => self.column(std::slice::from_ref(name)),
            },
            E::CompoundIdentifier(path) => self.column(path),
            E::CompoundFieldAccess { root, access_chain } => self.subscript(root, access_chain),
            E::Nested(inner) => self.expr(inner),
            E::Value(value) => self.literal(&value.value),
            E::Interval(interval) => self.interval(interval),
            E::TypedString(ast::TypedString {
                data_type,
                value,
                uses_odbc_syntax: false,
            }) => {
                let literal = self.literal(&value.value)?;
                self.explicit_cast(literal, data_type)
            }
            E::Cast {
                kind: ast::CastKind::Cast | ast::CastKind::DoubleColon,
                expr,
                data_type: target,
                array: false,
                format: None,
            } => {
                // The elements of `ARRAY[...]::type[]` are cast one by one, so it may be empty.
                let operand = match (&**expr, data_type(target)?.0) {
                    (E::Array(ast::Array { elem, named: true }), ty @ Type::Array(element)) => {
                        let elements = self.exprs(elem)?;
                        Expr::new(Op::Array, self.cast_all(elements, *element)?, ty)
                    }
                    _ => self.expr(expr)?,
                };
                self.explicit_cast(operand, target)
            }
            E::Collate { expr, collation }
                if ["C", "POSIX", "default"].contains(&builtin_name(collation)?.as_str()) =>
            {
                let operand = self.expr(expr)?;
                self.coerce(operand, Type::Text, "COLLATE")
            }
            E::Array(ast::Array { elem, named: true }) if !elem.is_empty() => {
                let elements = self.exprs(elem)?;
                let (elements, ty) = self.unify("ARRAY", elements)?;
                Ok(Expr::new(Op::Array, elements, ty.array()?))
            }
            E::Case {
                operand,
                conditions,
                else_result,
                ..
            } => self.case(operand.as_deref(), conditions, else_result.as_deref()),
            E::UnaryOp { op, expr } => self.unary(op, expr),
            E::BinaryOp { left, op, right } => self.binary(left, op, right),
            E::Function(function) => self.function(function),
            E::Subquery(query) => self.scalar_subquery(query),
            _ => self.special_call(expr),
        }
    }

    /// Binds the functions that have a syntax of their own.
    fn special_call(&mut self, expr: &ast::Expr) -> Result<Expr> {
        use ast::Expr as E;

        let (name, arguments) = match expr {
            E::AtTimeZone {
                timestamp,
                time_zone,
            } => ("timezone", self.exprs([&**time_zone, timestamp])?),
            E::Extract {
                field,
                syntax: ast::ExtractSyntax::From,
                expr,
            } => {
                let unit = match field {
                    DateTimeField::Custom(name) => name.value.clone(),
                    known => known.to_string(),
                };
                ("extract", vec![literal::text(unit), self.expr(expr)?])
            }
            E::Ceil {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => ("ceil", vec![self.expr(expr)?]),
            E::Floor {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => ("floor", vec![self.expr(expr)?]),
            E::Position { expr, r#in } => ("strpos", self.exprs([&**r#in, expr])?),
            E::Substring {
                expr,
                substring_from,
                substring_for,
                special: _,
                shorthand,
            } => {
                let mut arguments = vec![self.expr(expr)?];
                arguments.push(match substring_from {
                    Some(start) => self.expr(start)?,
                    None if substring_for.is_some() => literal::number("1")?,
                    None => {
                        return Err(Error::unsupported("substring without a start or a length"));
                    }
                });
                arguments.extend(self.exprs(substring_for.as_deref())?);
                (if *shorthand { "substr" } else { "substring" }, arguments)
            }
            E::Trim {
                trim_where,
                trim_what,
                expr,
                trim_characters,
            } => {
                let characters = trim_what
                    .as_deref()
                    .into_iter()
                    .chain(trim_characters.iter().flatten());
                (
                    literal::trim_function(trim_where.as_ref()),
                    self.exprs([&**expr].into_iter().chain(characters))?,
                )
            }
            other => return Err(unsupported(other)),
        };
        self.call(name, arguments)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        branches: &[ast::CaseWhen],
        default: Option<&ast::Expr>,
    ) -> Result<Expr> {
        let operand = self
            .exprs(operand)?
            .pop()
            .map(|operand| self.typed(operand))
            .transpose()?;
        let mut conditions = Vec::new();
        let mut results = Vec::new();
        for branch in branches {
            conditions.push(match &operand {
                Some(operand) => {
                    let operand = self.copy(operand)?;
                    let value = self.expr(&branch.condition)?;
                    self.compare(operand, Comparison::Equal, value)?
                }
                None => self.boolean(&branch.condition, "CASE/WHEN")?,
            });
            results.push(self.expr(&branch.result)?);
        }
        results.push(
            self.exprs(default)?
                .pop()
                .unwrap_or(Expr::null(Type::Unknown)),
        );

        // If several types would do, PostgreSQL takes that of the default.
        results.rotate_right(1);
        let (mut results, ty) = self.unify("CASE", results)?;
        results.rotate_left(1);
        let default = results.pop();
        let pairs = conditions
            .into_iter()
            .zip(results)
            .flat_map(<[Expr; 2]>::from);
        let case = Expr::new(Op::Case, pairs.chain(default).collect(), ty);
        forbid(&case, &[Special::SetReturning], "CASE")?;
        Ok(case)
    }

    /// Binds `array[index]` and `array[first:last]`. The parser reads `t.a[1]` as `t` with two accesses.
    fn subscript(&mut self, root: &ast::Expr, accesses: &[ast::AccessExpr]) -> Result<Expr> {
        use ast::AccessExpr::{Dot, Subscript};
        use ast::Expr::Identifier;
        let (array, subscript) = match (root, accesses) {
            (ast::Expr::Nested(record), [Dot(Identifier(name))]) => {
                return self.record_field(record, name);
            }
            (_, [Subscript(subscript)]) => (self.expr(root)?, subscript),
            (Identifier(table), [Dot(Identifier(column)), Subscript(subscript)]) => {
                (self.column(&[table.clone(), column.clone()])?, subscript)
            }
            _ => {
                return Err(Error::unsupported(
                    "a field of a row, or a second subscript",
                ));
            }
        };
        let written = array.ty;
        let array = one_based(array);
        let Type::Array(element) = array.ty else {
            return Err(
                Error::unsupported(format!("a subscript of type {}", array.ty))
                    .with_hint("For JSON, use ->."),
            );
        };

        match subscript {
            ast::Subscript::Index { index } => {
                let index = self.index(written, Some(index), 0)?;
                Ok(Expr::new(Op::Subscript, vec![array, index], *element))
            }
            ast::Subscript::Slice {
                lower_bound,
                upper_bound,
                stride: None,
            } => {
                let first = self.index(written, lower_bound.as_ref(), 1)?;
                let last = self.index(written, upper_bound.as_ref(), i32::MAX.into())?;
                Ok(Expr::new(
                    Op::Slice,
                    vec![array, first, last],
                    Type::Array(element),
                ))
            }
            ast::Subscript::Slice { .. } => Err(unsupported(subscript)),
        }
    }

    /// Binds an index of an array, which a slice may omit.
    fn index(&mut self, array: Type, index: Option<&ast::Expr>, default: i64) -> Result<Expr> {
        let Some(index) = index else {
            return Ok(Expr::int(default));
        };
        let index = self.expr(index)?;
        let index = self.coerce(index, Type::Int8, "a subscript")?;
        self.one_based_index(array, index)
    }
}

//! Expressions. Tests are in [`super::predicate`], operators in [`super::operator`], and calls in
//! [`super::call`].

use sqlparser::ast::{self, CeilFloorKind, DateTimeField};

use super::catalog::one_based;
use super::literal::{self, data_type};
use super::{Binder, builtin_name, syntax_error, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::Body;
use crate::engine::parse::keywords;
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
    let mut calls = expr.walk().filter_map(Special::of);
    let (sqlstate, calls) = match calls.find(|special| forbidden.contains(special)) {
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

/// True if PostgreSQL allows a subscript directly after this expression.
fn takes_subscript(expr: &ast::Expr) -> bool {
    use ast::Expr as E;

    match expr {
        E::Identifier(_) | E::CompoundIdentifier(_) | E::Nested(_) | E::Subquery(_) => true,
        E::Value(ast::ValueWithSpan { value, span: _ }) => {
            matches!(value, ast::Value::Placeholder(_))
        }
        _ => false,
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

    /// Binds an expression by which rows are sorted or grouped.
    pub(super) fn key(&mut self, expr: &ast::Expr) -> Result<Expr> {
        let bound = self.expr(expr)?;
        self.comparable(bound)
    }

    pub(super) fn boolean(&mut self, expr: &ast::Expr, place: &str) -> Result<Expr> {
        let bound = self.expr(expr)?;
        forbid(&bound, &[Special::SetReturning], place)?;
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

    /// Binds an expression that is no test.
    fn value(&mut self, expr: &ast::Expr) -> Result<Expr> {
        use ast::Expr as E;

        if let Some(digits) = literal::signed_number(expr) {
            return literal::number(&digits);
        }
        match expr {
            E::Identifier(name) => self.identifier(name),
            E::CompoundIdentifier(path) => self.column(path),
            E::CompoundFieldAccess { root, access_chain } if takes_subscript(root) => {
                self.subscript(root, access_chain)
            }
            E::Nested(inner) => self.expr(inner),
            E::Value(ast::ValueWithSpan { value, span: _ }) => self.literal(value),
            E::Interval(interval) => self.interval(interval),
            E::TypedString(literal) => self.typed_string(literal),
            E::Cast {
                kind: ast::CastKind::Cast | ast::CastKind::DoubleColon,
                expr,
                data_type,
                format: None,
            } => self.written_cast(expr, data_type),
            E::Collate { expr, collation } => self.collate(expr, collation),
            E::Array(ast::Array { elem, named: true }) if !elem.is_empty() => self.array(elem),
            E::Case {
                case_token: _,
                end_token: _,
                operand,
                conditions,
                else_result,
            } => self.case(operand.as_deref(), conditions, else_result.as_deref()),
            E::UnaryOp { op, expr } => self.unary(op, expr),
            E::BinaryOp { left, op, right } => self.binary(left, op, right),
            E::Function(function) => self.function(function),
            E::Subquery(query) => self.scalar_subquery(query),
            _ => self.special_call(expr),
        }
    }

    /// Binds a name without a table: a keyword such as `current_role`, or a column.
    fn identifier(&mut self, name: &ast::Ident) -> Result<Expr> {
        if let Some(call) = self.keyword_function(name)? {
            return Ok(call);
        }
        if name.quote_style.is_none() && keywords::is_reserved(&name.value) {
            return Err(
                syntax_error(name).with_hint("A column with this name needs double quotes.")
            );
        }
        self.column(std::slice::from_ref(name))
    }

    /// Accepts the names of the only collation. PostgreSQL rejects two of them wherever they meet.
    fn collate(&mut self, operand: &ast::Expr, collation: &ast::ObjectName) -> Result<Expr> {
        let name = builtin_name(collation)?;
        if !matches!(name.as_str(), "C" | "POSIX" | "default") {
            return Err(unsupported(format!("COLLATE {collation}")));
        }
        if *self.collation.get_or_insert_with(|| name.clone()) != name {
            return Err(Error::unsupported("naming two collations in one statement"));
        }
        let operand = self.expr(operand)?;
        self.coerce(operand, Type::Text, "COLLATE")
    }

    fn written_cast(&mut self, operand: &ast::Expr, target: &ast::DataType) -> Result<Expr> {
        // The elements of `ARRAY[...]::type[]` are cast one by one, so it may be empty.
        let operand = match (operand, data_type(target)?.0) {
            (ast::Expr::Array(ast::Array { elem, named: true }), ty @ Type::Array(element)) => {
                let elements = self.exprs(elem)?;
                Expr::new(Op::Array, self.cast_all(elements, *element)?, ty)
            }
            _ => self.expr(operand)?,
        };
        self.explicit_cast(operand, target)
    }

    fn array(&mut self, elements: &[ast::Expr]) -> Result<Expr> {
        let elements = self.exprs(elements)?;
        let (elements, ty) = self.unify("ARRAY", elements)?;
        Ok(Expr::new(Op::Array, elements, ty.array()?))
    }

    /// Binds the functions that have a syntax of their own.
    fn special_call(&mut self, expr: &ast::Expr) -> Result<Expr> {
        use ast::Expr as E;

        let (name, arguments) = match expr {
            E::AtTimeZone {
                timestamp,
                time_zone,
            } => ("timezone", vec![&**time_zone, timestamp]),
            E::Ceil {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => ("ceil", vec![&**expr]),
            E::Floor {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => ("floor", vec![&**expr]),
            E::Position { expr, r#in } => ("strpos", vec![&**r#in, expr]),
            E::Trim {
                trim_where,
                trim_what,
                expr,
                trim_characters,
            } => {
                let mut arguments = vec![&**expr];
                arguments.extend(trim_what.as_deref());
                arguments.extend(trim_characters.iter().flatten());
                (literal::trim_function(trim_where.as_ref()), arguments)
            }
            E::Extract {
                field,
                syntax: ast::ExtractSyntax::From,
                expr,
            } => return self.extract_field(field, expr),
            // `special` means that the arguments have commas. `substr` has no other form.
            E::Substring {
                expr,
                substring_from,
                substring_for,
                special,
                shorthand,
            } if *special || !shorthand => {
                let name = if *shorthand { "substr" } else { "substring" };
                return self.substring(
                    name,
                    expr,
                    substring_from.as_deref(),
                    substring_for.as_deref(),
                );
            }
            other => return Err(unsupported(other)),
        };
        let arguments = self.exprs(arguments)?;
        self.call(name, arguments)
    }

    fn extract_field(&mut self, field: &DateTimeField, source: &ast::Expr) -> Result<Expr> {
        let unit = match field {
            DateTimeField::Custom(name) => name.value.clone(),
            known => known.to_string(),
        };
        let arguments = vec![literal::text(unit), self.expr(source)?];
        self.call("extract", arguments)
    }

    fn substring(
        &mut self,
        name: &str,
        string: &ast::Expr,
        start: Option<&ast::Expr>,
        length: Option<&ast::Expr>,
    ) -> Result<Expr> {
        let string = self.expr(string)?;
        let start = match (start, length) {
            (Some(start), _) => self.expr(start)?,
            (None, Some(_)) => literal::number("1")?,
            (None, None) => {
                return Err(Error::unsupported("substring without a start or a length"));
            }
        };
        let mut arguments = vec![string, start];
        arguments.extend(self.exprs(length)?);
        self.call(name, arguments)
    }

    /// Binds what follows `WHEN`: a condition, or a value to compare the operand of `CASE` with.
    fn when(&mut self, operand: Option<&Expr>, written: &ast::Expr) -> Result<Expr> {
        let Some(operand) = operand else {
            return self.boolean(written, "CASE/WHEN");
        };
        let operand = self.copy(operand)?;
        let value = self.expr(written)?;
        self.compare(operand, Comparison::Equal, value)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        branches: &[ast::CaseWhen],
        default: Option<&ast::Expr>,
    ) -> Result<Expr> {
        let operand = self.exprs(operand)?.pop();
        let operand = operand.map(|operand| self.typed(operand)).transpose()?;
        let mut conditions = Vec::new();
        let mut results = Vec::new();
        for ast::CaseWhen { condition, result } in branches {
            conditions.push(self.when(operand.as_ref(), condition)?);
            results.push(self.expr(result)?);
        }
        let default = self.exprs(default)?.pop();
        results.push(default.unwrap_or(Expr::null(Type::Unknown)));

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
            ast::Subscript::Slice {
                lower_bound: _,
                upper_bound: _,
                stride: Some(_),
            } => Err(unsupported(subscript)),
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

//! Operators, and comparisons with lists, arrays and rows.

use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::catalog::one_based;
use super::coerce::comparison_type;
use super::{Binder, syntax_error, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::{Comparison, Expr, Op};
use crate::engine::types::{Type, Value};

/// Returns the symbol of an operator, also for `OPERATOR(pg_catalog.=)`.
fn symbol(operator: &BinaryOperator) -> String {
    match operator {
        BinaryOperator::PGCustomBinaryOperator(path) => {
            let path = path.join(".");
            path.strip_prefix("pg_catalog.").unwrap_or(&path).to_owned()
        }
        other => other.to_string(),
    }
}

fn is_comparison(expr: &ast::Expr) -> bool {
    let ast::Expr::BinaryOp {
        left: _,
        op,
        right: _,
    } = expr
    else {
        return false;
    };
    Comparison::from_symbol(&op.to_string()).is_some()
}

/// `||` converts one operand to text if the other one is text, unless its type has a `||` of its own.
fn concatenates_text(operands: &[Expr]) -> bool {
    let is_text = |operand: &Expr| operand.ty.widens_to(Type::Text);
    operands.iter().any(is_text) && !operands.iter().any(has_concatenation)
}

fn has_concatenation(operand: &Expr) -> bool {
    matches!(
        operand.ty.representation(),
        Type::Array(_) | Type::Bytea | Type::Jsonb
    )
}

/// Returns the comparison that is false for equal values, but otherwise the same.
fn strict(comparison: Comparison) -> Comparison {
    match comparison {
        Comparison::LessOrEqual => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::Greater,
        other => other,
    }
}

/// Returns the elements of an array of patterns, which the statement must list.
fn listed_patterns(array: Expr) -> Result<Vec<Expr>> {
    match array.op {
        Op::Array => Ok(array.args),
        Op::Constant(Value::Array(elements)) => Ok(elements.iter().map(text_constant).collect()),
        _ => Err(
            Error::unsupported("matching with a computed array of patterns")
                .with_hint("List the patterns, as in ARRAY['a%', 'b%']."),
        ),
    }
}

fn text_constant(value: &Value<'static>) -> Expr {
    Expr::constant(value.clone(), Type::Text)
}

/// Returns the type of the elements on the right side of `ANY` or `ALL`.
fn element_type(array: Type) -> Result<Type> {
    match array {
        Type::Array(element) => Ok(*element),
        Type::Unknown => Ok(Type::Unknown),
        _ => Err(Error::new(
            code::DATATYPE_MISMATCH,
            "ANY and ALL require an array on the right side",
        )),
    }
}

impl Binder<'_> {
    pub(super) fn unary(&mut self, operator: &UnaryOperator, operand: &ast::Expr) -> Result<Expr> {
        match operator {
            UnaryOperator::Not => Ok(self.boolean(operand, "NOT")?.negated_if(true)),
            UnaryOperator::Minus | UnaryOperator::Plus => {
                let operand = self.expr(operand)?;
                self.call(&operator.to_string(), vec![operand])
            }
            other => Err(unsupported(other)),
        }
    }

    pub(super) fn binary(
        &mut self,
        left: &ast::Expr,
        operator: &BinaryOperator,
        right: &ast::Expr,
    ) -> Result<Expr> {
        if matches!(operator, BinaryOperator::And | BinaryOperator::Or) {
            return self.connective(left, operator, right);
        }
        let symbol = symbol(operator);
        if let Some(comparison) = Comparison::from_symbol(&symbol) {
            // PostgreSQL does not chain comparisons, as in `a < b < c`.
            if is_comparison(left) {
                return Err(syntax_error(symbol));
            }
            return self.compare_rows(left, comparison, right);
        }
        if symbol.contains(char::is_alphabetic) {
            return Err(unsupported(operator));
        }

        let mut operands = self.exprs([left, right])?;
        if symbol == "||" && concatenates_text(&operands) {
            operands = self.cast_all(operands, Type::Text)?;
        }
        self.call(&symbol, operands)
    }

    /// Binds a chain of `AND` or of `OR` without recursion, since tools generate long ones.
    fn connective(
        &mut self,
        mut left: &ast::Expr,
        operator: &BinaryOperator,
        right: &ast::Expr,
    ) -> Result<Expr> {
        let mut chain = vec![right];
        while let ast::Expr::BinaryOp {
            left: earlier,
            op,
            right,
        } = left
            && op == operator
        {
            chain.push(right);
            left = earlier;
        }
        chain.push(left);

        let place = operator.to_string();
        let operands = chain
            .into_iter()
            .rev()
            .map(|operand| self.boolean(operand, &place));
        let op = if *operator == BinaryOperator::And {
            Op::And
        } else {
            Op::Or
        };
        Ok(Expr::test(op, operands.collect::<Result<_>>()?))
    }

    /// Compares two values, or two rows such as `(a, b) > (1, 2)`.
    fn compare_rows(
        &mut self,
        left: &ast::Expr,
        comparison: Comparison,
        right: &ast::Expr,
    ) -> Result<Expr> {
        const FIELDS_MAX: usize = 32;

        let (lefts, rights) = match (left, right) {
            (ast::Expr::Tuple(lefts), ast::Expr::Tuple(rights))
                if lefts.len() == rights.len() && lefts.len() <= FIELDS_MAX =>
            {
                (self.exprs(lefts)?, self.exprs(rights)?)
            }
            _ => (vec![self.expr(left)?], vec![self.expr(right)?]),
        };

        // The first pair that is not equal decides.
        let mut pairs = lefts.into_iter().zip(rights).rev();
        let (left, right) = pairs.next().ok_or_else(|| syntax_error("()"))?;
        let mut rest = self.compare(left, comparison, right)?;
        for (left, right) in pairs {
            let decides = self.compare(left, strict(comparison), right)?;
            rest = match comparison {
                Comparison::Equal => Expr::test(Op::And, vec![decides, rest]),
                Comparison::NotEqual => Expr::test(Op::Or, vec![decides, rest]),
                _ => self.or_if_equal(decides, rest)?,
            };
        }
        Ok(rest)
    }

    /// Turns `a < b` into `a < b OR (a = b AND rest)`.
    fn or_if_equal(&mut self, decides: Expr, rest: Expr) -> Result<Expr> {
        let operands = self.copy(&decides)?.args;
        let is_equal = Expr::test(Op::Compare(Comparison::Equal), operands);
        let otherwise = Expr::test(Op::And, vec![is_equal, rest]);
        Ok(Expr::test(Op::Or, vec![decides, otherwise]))
    }

    pub(super) fn in_list(&mut self, value: &ast::Expr, list: &[ast::Expr]) -> Result<Expr> {
        if matches!(value, ast::Expr::Tuple(_)) {
            return self.row_in_list(value, list);
        }
        let value = self.expr(value)?;
        let elements = self.exprs(list)?;
        let elements = self.round_list(value.ty, elements)?;
        let ty = comparison_type(
            Comparison::Equal,
            [&value].into_iter().chain(&elements).map(|expr| expr.ty),
        )?;
        let array = Expr::new(Op::Array, self.cast_all(elements, ty)?, ty.array()?);
        self.quantified_array(value, Comparison::Equal, false, array)
    }

    /// Binds `(a, b) IN ((1, 2), (3, 4))` as a comparison with each row.
    fn row_in_list(&mut self, row: &ast::Expr, list: &[ast::Expr]) -> Result<Expr> {
        let equals = |other| self.compare_rows(row, Comparison::Equal, other);
        let equalities = list.iter().map(equals).collect::<Result<_>>()?;
        Ok(Expr::test(Op::Or, equalities))
    }

    /// Binds `left op ANY (right)` or `left op ALL (right)`.
    pub(super) fn quantified(
        &mut self,
        left: &ast::Expr,
        operator: &BinaryOperator,
        is_all: bool,
        right: &ast::Expr,
    ) -> Result<Expr> {
        let Some(comparison) = Comparison::from_symbol(&symbol(operator)) else {
            return self.quantified_pattern(left, &symbol(operator), is_all, right);
        };
        let value = self.expr(left)?;
        if let ast::Expr::Subquery(query) = right {
            return self.quantified_subquery(value, comparison, is_all, query);
        }
        let array = self.expr(right)?;
        self.quantified_array(value, comparison, is_all, array)
    }

    /// Binds `value LIKE ANY (ARRAY[...])`, and the same for other pattern operators and for `ALL`.
    pub(super) fn quantified_pattern(
        &mut self,
        value: &ast::Expr,
        operator: &str,
        is_all: bool,
        patterns: &ast::Expr,
    ) -> Result<Expr> {
        if !["~~", "~~*", "~", "~*"].contains(&operator.trim_start_matches('!')) {
            return Err(Error::unsupported(format!("{operator} with ANY or ALL")));
        }
        let value = self.expr(value)?;
        let array = self.expr(patterns)?;
        let array = self.coerce(array, Type::Text.array()?, operator)?;

        // Each pattern becomes a test of its own.
        let mut tests = Vec::new();
        for pattern in listed_patterns(array)? {
            let value = self.copy(&value)?;
            tests.push(self.call(operator, vec![value, pattern])?);
        }
        if tests.is_empty() {
            return Err(Error::unsupported(
                "matching with an empty array of patterns",
            ));
        }
        Ok(Expr::test(if is_all { Op::And } else { Op::Or }, tests))
    }

    pub(super) fn quantified_array(
        &mut self,
        value: Expr,
        comparison: Comparison,
        is_all: bool,
        array: Expr,
    ) -> Result<Expr> {
        let array = one_based(array);
        let element = element_type(array.ty)?;
        let ty = comparison_type(comparison, [value.ty, element])?;
        let operands = vec![self.cast(value, ty)?, self.cast(array, ty.array()?)?];
        Ok(Expr::test(Op::Quantified { comparison, is_all }, operands))
    }
}

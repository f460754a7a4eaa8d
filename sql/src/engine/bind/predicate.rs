//! Tests that are written with keywords: `IS`, `BETWEEN`, `IN`, `EXISTS`, `ANY`, `ALL` and `LIKE`.

use sqlparser::ast;

use super::call::Call;
use super::expr::{Special, forbid};
use super::{Binder, syntax_error};
use crate::engine::error::Result;
use crate::engine::plan::{Comparison, Expr, Op};
use crate::engine::types::Type;

/// `LIKE` or `ILIKE`.
struct Like<'q> {
    /// `~~` or `~~*`.
    operator: &'static str,
    is_negated: bool,
    is_any: bool,
    operand: &'q ast::Expr,
    pattern: &'q ast::Expr,
    escape: Option<&'q ast::Expr>,
}

impl<'q> Like<'q> {
    fn of(test: &'q ast::Expr) -> Option<Self> {
        let (operator, negated, any, operand, pattern, escape) = match test {
            ast::Expr::Like {
                negated,
                any,
                expr,
                pattern,
                escape_char,
            } => ("~~", negated, any, expr, pattern, escape_char),
            ast::Expr::ILike {
                negated,
                any,
                expr,
                pattern,
                escape_char,
            } => ("~~*", negated, any, expr, pattern, escape_char),
            _ => return None,
        };
        Some(Like {
            operator,
            is_negated: *negated,
            is_any: *any,
            operand,
            pattern,
            escape: escape.as_deref(),
        })
    }

    /// Returns the array of `LIKE ANY (array)` or `LIKE ALL (array)`.
    fn patterns(&self) -> Result<Option<&'q ast::Expr>> {
        match self.pattern {
            ast::Expr::Nested(_) | ast::Expr::Subquery(_) if self.is_any => Ok(Some(self.pattern)),
            other if self.is_any => Err(syntax_error(other)),
            // The parser takes `ALL (array)` for the call of a function.
            ast::Expr::Function(function) => Ok(Call::of(function)?.operand_of("all")),
            _ => Ok(None),
        }
    }
}

impl Binder<'_> {
    /// Binds the expression if it has the syntax of a test.
    pub(super) fn predicate(&mut self, expr: &ast::Expr) -> Result<Option<Expr>> {
        use ast::Expr as E;

        if let Some(like) = Like::of(expr) {
            return self.like(&like).map(Some);
        }
        let (test, is_negated) = match expr {
            E::IsNull(operand) => (self.null_test(operand), false),
            E::IsNotNull(operand) => (self.null_test(operand), true),
            E::IsTrue(operand) => (self.differs_from(operand, Expr::bool(true)), true),
            E::IsNotTrue(operand) => (self.differs_from(operand, Expr::bool(true)), false),
            E::IsFalse(operand) => (self.differs_from(operand, Expr::bool(false)), true),
            E::IsNotFalse(operand) => (self.differs_from(operand, Expr::bool(false)), false),
            E::IsUnknown(operand) => (self.differs_from(operand, Expr::null(Type::Bool)), true),
            E::IsNotUnknown(operand) => (self.differs_from(operand, Expr::null(Type::Bool)), false),
            E::IsDistinctFrom(left, right) => (self.distinct_test(left, right), false),
            E::IsNotDistinctFrom(left, right) => (self.distinct_test(left, right), true),
            E::Between {
                expr,
                negated,
                low,
                high,
            } => (self.between(expr, low, high), *negated),
            E::In {
                expr,
                target: ast::InTarget::List(list),
                negated,
                global: false,
            } => (self.in_list(expr, list), *negated),
            E::In {
                expr,
                target: ast::InTarget::Subquery(subquery),
                negated,
                global: false,
            } => (self.in_subquery(expr, subquery), *negated),
            E::Exists { subquery, negated } => (self.exists(subquery), *negated),
            // SOME is another word for ANY.
            E::AnyOp {
                left,
                compare_op,
                right,
                is_some: _,
            } => (self.quantified(left, compare_op, false, right), false),
            E::AllOp {
                left,
                compare_op,
                right,
            } => (self.quantified(left, compare_op, true, right), false),
            _ => return Ok(None),
        };
        Ok(Some(test?.negated_if(is_negated)))
    }

    fn null_test(&mut self, operand: &ast::Expr) -> Result<Expr> {
        let operand = self.expr(operand)?;
        Ok(Expr::test(Op::IsNull, vec![self.typed(operand)?]))
    }

    /// Binds `IS NOT TRUE`, or the same for another truth value.
    fn differs_from(&mut self, operand: &ast::Expr, truth: Expr) -> Result<Expr> {
        let operand = self.boolean(operand, "IS")?;
        Ok(Expr::test(Op::IsDistinct, vec![operand, truth]))
    }

    fn distinct_test(&mut self, left: &ast::Expr, right: &ast::Expr) -> Result<Expr> {
        let left = self.expr(left)?;
        let right = self.expr(right)?;
        let operands = self.compare(left, Comparison::Equal, right)?.args;
        Ok(Expr::test(Op::IsDistinct, operands))
    }

    fn between(&mut self, value: &ast::Expr, low: &ast::Expr, high: &ast::Expr) -> Result<Expr> {
        let value = self.expr(value)?;
        let same_value = self.copy(&value)?;
        let low = self.expr(low)?;
        let high = self.expr(high)?;

        let above = self.compare(value, Comparison::GreaterOrEqual, low)?;
        let below = self.compare(same_value, Comparison::LessOrEqual, high)?;
        let both = Expr::test(Op::And, vec![above, below]);
        forbid(&both, &[Special::SetReturning], "BETWEEN")?;
        Ok(both)
    }

    fn like(&mut self, like: &Like<'_>) -> Result<Expr> {
        // With an array of patterns, NOT applies to each of them.
        if let Some(patterns) = like.patterns()? {
            if like.escape.is_some() {
                return Err(syntax_error("ESCAPE"));
            }
            let negation = if like.is_negated { "!" } else { "" };
            let operator = format!("{negation}{}", like.operator);
            return self.quantified_pattern(like.operand, &operator, !like.is_any, patterns);
        }

        let operand = self.expr(like.operand)?;
        let mut pattern = self.expr(like.pattern)?;
        if let Some(escape) = like.escape {
            let escape = self.expr(escape)?;
            pattern = self.call("like_escape", vec![pattern, escape])?;
        }
        let matches = self.call(like.operator, vec![operand, pattern])?;
        Ok(matches.negated_if(like.is_negated))
    }
}

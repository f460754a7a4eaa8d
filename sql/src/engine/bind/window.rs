//! Window functions.

use std::sync::Arc;

use sqlparser::ast::{self, WindowFrameBound, WindowFrameUnits};

use super::expr::{Special, forbid};
use super::{Binder, name_of, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::window::{Bound, Ranking, WindowCall, WindowFunction};
use crate::engine::plan::{ColumnId, Direction, Expr, Node, Op, Plan, WindowUse};
use crate::engine::types::{Type, Value};

impl WindowUse {
    /// Returns the partition keys and the sort keys among the arguments of a window expression.
    pub(crate) fn keys<'a>(&self, expr: &'a Expr) -> &'a [Expr] {
        &expr.args[..self.partition_count + self.order.len()]
    }
}

/// Returns `row_number() OVER (PARTITION BY partition ORDER BY order)`.
pub(crate) fn row_number(partition: Vec<Expr>, order: Vec<(Expr, Direction)>) -> Expr {
    let function = WindowFunction::Ranking(Ranking::RowNumber);
    let call = WindowCall {
        name: "row_number",
        function,
        argument_count: 0,
        start: Bound::Unbounded,
        end: Bound::Peers,
    };
    window_expr(call, partition, order, vec![Expr::bool(true)], Type::Int8)
}

fn window_expr(
    call: WindowCall,
    mut partition: Vec<Expr>,
    order: Vec<(Expr, Direction)>,
    inputs: Vec<Expr>,
    ty: Type,
) -> Expr {
    let (keys, order): (Vec<_>, Vec<_>) = order.into_iter().unzip();
    let window = WindowUse {
        call,
        partition_count: partition.len(),
        order,
    };
    partition.extend(keys.into_iter().chain(inputs));
    Expr::new(Op::Window(Arc::new(window)), partition, ty)
}

impl Binder<'_> {
    pub(super) fn window_aggregate(
        &mut self,
        call: Expr,
        window: &ast::WindowType,
    ) -> Result<Expr> {
        match &call.op {
            Op::Aggregate(aggregate) if !aggregate.is_distinct && aggregate.order.is_empty() => {
                let filter = call.args[0].clone();
                let arguments = call.args[1..]
                    .iter()
                    .map(|argument| argument.clone().only_if(&filter));
                let inputs = [filter.clone()].into_iter().chain(arguments).collect();
                self.window(
                    aggregate.name,
                    WindowFunction::Aggregate(aggregate.as_ref().clone()),
                    inputs,
                    call.ty,
                    window,
                )
            }
            _ => Err(Error::unsupported(
                "DISTINCT or ORDER BY in the arguments of a window function",
            )),
        }
    }

    pub(super) fn window_ranking(
        &mut self,
        name: &'static str,
        ranking: Ranking,
        mut arguments: Vec<Expr>,
        ty: Type,
        window: &ast::WindowType,
    ) -> Result<Expr> {
        if ranking == Ranking::Tile && !arguments[0].columns().is_empty() {
            return Err(Error::unsupported("a column as the argument of ntile"));
        }
        arguments.insert(0, Expr::bool(true));
        self.window(
            name,
            WindowFunction::Ranking(ranking),
            arguments,
            ty,
            window,
        )
    }

    fn window(
        &mut self,
        name: &'static str,
        function: WindowFunction,
        mut inputs: Vec<Expr>,
        ty: Type,
        window: &ast::WindowType,
    ) -> Result<Expr> {
        let specification = match window {
            ast::WindowType::NamedWindow(name) => self.named_window(name)?,
            ast::WindowType::WindowSpec(specification) => self.inherit(specification)?,
        };
        let partition = self.exprs(&specification.partition_by)?;
        let partition = partition
            .into_iter()
            .map(|key| self.comparable(key))
            .collect::<Result<_>>()?;
        let mut order = self.sort_keys(&specification.order_by)?;

        let argument_count = inputs.len() - 1;
        let mut call = WindowCall {
            name,
            function,
            argument_count,
            start: Bound::Unbounded,
            end: Bound::Peers,
        };
        if let Some(ast::WindowFrame {
            units,
            start_bound,
            end_bound,
        }) = &specification.window_frame
        {
            let end_bound = end_bound.as_ref().unwrap_or(&WindowFrameBound::CurrentRow);
            let rank = |bound: &WindowFrameBound| match bound {
                WindowFrameBound::Preceding(_) => 0,
                WindowFrameBound::CurrentRow => 1,
                WindowFrameBound::Following(_) => 2,
            };
            if rank(start_bound) > rank(end_bound)
                || *start_bound == WindowFrameBound::Following(None)
                || *end_bound == WindowFrameBound::Preceding(None)
            {
                return Err(Error::new(
                    code::WINDOWING_ERROR,
                    "the window frame ends before it starts",
                ));
            }
            call.start = self.bound(*units, start_bound, &mut order, &mut inputs)?;
            call.end = self.bound(*units, end_bound, &mut order, &mut inputs)?;
        }

        let bound = window_expr(call, partition, order, inputs, ty);
        for argument in &bound.args {
            forbid(
                argument,
                &[Special::Window, Special::SetReturning],
                "window functions",
            )?;
        }
        Ok(bound)
    }

    fn named_window(&self, name: &ast::Ident) -> Result<ast::WindowSpec> {
        let wanted = name_of(name)?;
        for ast::NamedWindowDefinition(name, definition) in self
            .scopes
            .last()
            .into_iter()
            .flat_map(|scope| &scope.windows)
        {
            match definition {
                _ if name_of(name)? != wanted => {}
                ast::NamedWindowExpr::WindowSpec(specification)
                    if specification.window_name.is_none() =>
                {
                    return Ok(specification.clone());
                }
                _ => {
                    return Err(Error::unsupported(
                        "a named window that extends another one",
                    ));
                }
            }
        }
        Err(Error::new(
            code::UNDEFINED_OBJECT,
            format!("window \"{wanted}\" does not exist"),
        ))
    }

    /// Completes `OVER (name ORDER BY ...)` with the named window.
    fn inherit(&self, specification: &ast::WindowSpec) -> Result<ast::WindowSpec> {
        let Some(name) = &specification.window_name else {
            return Ok(specification.clone());
        };
        let mut base = self.named_window(name)?;
        let overrides_order = !base.order_by.is_empty() && !specification.order_by.is_empty();
        if overrides_order || base.window_frame.is_some() || !specification.partition_by.is_empty()
        {
            return Err(Error::new(
                code::WINDOWING_ERROR,
                format!("cannot override a clause of window {name}"),
            ));
        }
        base.order_by.extend(specification.order_by.iter().cloned());
        base.window_frame.clone_from(&specification.window_frame);
        Ok(base)
    }

    fn bound(
        &mut self,
        units: WindowFrameUnits,
        bound: &WindowFrameBound,
        order: &mut [(Expr, Direction)],
        inputs: &mut Vec<Expr>,
    ) -> Result<Bound> {
        let (offset, is_preceding) = match bound {
            WindowFrameBound::Preceding(None) | WindowFrameBound::Following(None) => {
                return Ok(Bound::Unbounded);
            }
            WindowFrameBound::CurrentRow if units == WindowFrameUnits::Rows => {
                return Ok(Bound::Rows(0));
            }
            WindowFrameBound::CurrentRow => return Ok(Bound::Peers),
            WindowFrameBound::Preceding(Some(offset)) => (self.expr(offset)?, true),
            WindowFrameBound::Following(Some(offset)) => (self.expr(offset)?, false),
        };
        let is_negative = match offset.as_constant() {
            Some(Value::Int(number)) => *number < 0,
            Some(Value::Numeric(number)) => number.signum() < 0,
            Some(Value::Interval(interval)) => interval.span() < 0,
            _ => {
                return Err(unsupported(bound)
                    .with_hint("The offset of a frame must be a number or an interval literal."));
            }
        };
        if is_negative {
            return Err(Error::new(
                code::INVALID_FRAME_OFFSET,
                "the offset of a frame must not be negative",
            ));
        }

        match (units, offset.as_constant(), order) {
            (WindowFrameUnits::Rows, Some(Value::Int(rows)), _) => {
                Ok(Bound::Rows(if is_preceding { -rows } else { *rows }))
            }
            (WindowFrameUnits::Range, _, [(key, direction)])
                if key.ty.is_number() == offset.ty.is_number() =>
            {
                if key.ty == Type::Date {
                    *key = self.cast(key.clone(), Type::Timestamp)?;
                }
                let operator = if is_preceding == direction.descending {
                    "+"
                } else {
                    "-"
                };
                let operands = vec![self.copy(key)?, offset];
                let limit = self.call(operator, operands)?;
                if limit.ty != key.ty && !limit.ty.is_integer() {
                    return Err(unsupported(bound));
                }
                inputs.push(limit);
                Ok(Bound::Key(inputs.len() - 1))
            }
            _ => Err(unsupported(format!("{units} {bound}"))),
        }
    }

    /// Moves the window functions of expressions into operators.
    pub(super) fn plan_windows(&mut self, mut plan: Plan, exprs: &mut [&mut Expr]) -> Result<Plan> {
        let mut calls = Vec::new();
        for expr in exprs {
            self.extract(expr, Special::Window, &mut calls);
        }

        // Calls with the same window share one sort, so that they agree on the order of peers.
        let keys_of = |(_, expr): &(ColumnId, Expr)| match &expr.op {
            Op::Window(window) => (window.keys(expr).to_vec(), window.order.clone()),
            _ => unreachable!("only window functions were extracted"),
        };
        while let Some(keys) = calls.first().map(keys_of) {
            self.count_relation()?;
            let same_window = calls.extract_if(.., |call| keys_of(call) == keys).collect();
            plan = self.then(plan, Node::Window(same_window))?;
        }
        Ok(plan)
    }

    /// Replaces the calls of one kind by columns, and adds their definitions to a list.
    pub(super) fn extract(
        &mut self,
        expr: &mut Expr,
        kind: Special,
        definitions: &mut Vec<(ColumnId, Expr)>,
    ) {
        if Special::of(expr) == Some(kind) {
            let name = match &expr.op {
                Op::Window(window) => window.call.name,
                Op::Call(function) => function.name,
                _ => "?column?",
            };
            *expr = self.define_as(name, expr.clone(), definitions);
        }
        for argument in &mut expr.args {
            self.extract(argument, kind, definitions);
        }
    }
}

//! Window functions.
//!
//! Calls with the same keys share one sort, so that they agree on the order of peers. Each window sees
//! the rows in the order that the previous one has left, so the windows run in PostgreSQL's order.

use std::cmp::Reverse;
use std::sync::Arc;

use sqlparser::ast::{self, WindowFrameBound, WindowFrameUnits};

use super::expr::{Special, forbid};
use super::{Binder, name_of, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::aggregate::Aggregate;
use crate::engine::functions::window::{Bound, Ranking, WindowCall, WindowFunction};
use crate::engine::plan::{ColumnId, Direction, Expr, Node, Op, Plan, WindowUse};
use crate::engine::types::{Type, Value};

/// The calls that neither the keys of a window nor the arguments of its functions may have.
const NOT_IN_WINDOWS: &[Special] = &[Special::Window, Special::SetReturning];

impl WindowUse {
    /// Returns the partition keys and the sort keys among the arguments of a window expression.
    pub(crate) fn keys<'a>(&self, expr: &'a Expr) -> &'a [Expr] {
        &expr.args[..self.partition_count + self.order.len()]
    }
}

/// The keys of a window.
#[derive(PartialEq)]
struct Keys {
    partition: Vec<Expr>,
    order: Vec<(Expr, Direction)>,
}

impl Keys {
    fn of(call: &Expr) -> Keys {
        let Op::Window(window) = &call.op else {
            unreachable!("the expression is a window function")
        };
        let (partition, sorted) = window.keys(call).split_at(window.partition_count);
        let order = sorted.iter().cloned().zip(window.order.iter().copied());
        Keys {
            partition: partition.to_vec(),
            order: order.collect(),
        }
    }

    /// Returns the expressions in the order in which PostgreSQL binds them.
    fn expressions(&self) -> impl Iterator<Item = Expr> {
        let sorted = self.order.iter().map(|(key, _)| key);
        sorted.chain(&self.partition).cloned()
    }

    /// Returns the keys of the window's sort, each as its index in `all_keys` and its direction.
    fn priority(&self, all_keys: &[Expr]) -> Vec<(Option<usize>, bool, bool)> {
        let partition = self.partition.iter().map(|key| (key, Direction::default()));
        let order = self.order.iter().map(|(key, direction)| (key, *direction));
        let describe = |(key, direction): (&Expr, Direction)| {
            let index = all_keys.iter().position(|known| known == key);
            (index, direction.descending, direction.nulls_first)
        };
        partition.chain(order).map(describe).collect()
    }

    /// Returns a call over this window. `inputs` starts with the result of `FILTER`.
    fn call(self, call: WindowCall, inputs: Vec<Expr>, ty: Type) -> Expr {
        let (sorted, order): (Vec<_>, Vec<_>) = self.order.into_iter().unzip();
        let window = WindowUse {
            call,
            partition_count: self.partition.len(),
            order,
        };
        let arguments = self.partition.into_iter().chain(sorted).chain(inputs);
        Expr::new(Op::Window(Arc::new(window)), arguments.collect(), ty)
    }
}

/// The clauses of a window, which may come from `OVER` and from a named window.
struct Syntax {
    partition_by: Vec<ast::Expr>,
    order_by: Vec<ast::OrderByExpr>,
    frame: Option<ast::WindowFrame>,
}

impl Syntax {
    /// Returns the clauses, and the name of the window that they extend.
    fn of(specification: &ast::WindowSpec) -> (Syntax, Option<ast::Ident>) {
        let ast::WindowSpec {
            window_name,
            partition_by,
            order_by,
            window_frame,
        } = specification.clone();
        (
            Syntax {
                partition_by,
                order_by,
                frame: window_frame,
            },
            window_name,
        )
    }

    /// Returns the clauses of an entry of the `WINDOW` clause.
    fn of_definition(definition: &ast::NamedWindowExpr) -> Result<Syntax> {
        if let ast::NamedWindowExpr::WindowSpec(specification) = definition
            && let (syntax, None) = Syntax::of(specification)
        {
            return Ok(syntax);
        }
        Err(Error::unsupported(
            "a named window that extends another one",
        ))
    }

    /// True if these clauses would replace one of a named window. Only an order and a frame may be added.
    fn overrides(&self, named: &Syntax) -> bool {
        let overrides_order = !named.order_by.is_empty() && !self.order_by.is_empty();
        overrides_order || named.frame.is_some() || !self.partition_by.is_empty()
    }

    /// Completes a named window with the clauses of `OVER (name ORDER BY ...)`.
    fn extend(mut self, added: Syntax, name: &ast::Ident) -> Result<Syntax> {
        if added.overrides(&self) {
            let message = format!("cannot override a clause of window {name}");
            return Err(Error::new(code::WINDOWING_ERROR, message));
        }
        self.order_by.extend(added.order_by);
        self.frame = added.frame;
        Ok(self)
    }
}

/// Returns `row_number() OVER (PARTITION BY partition ORDER BY order)`.
pub(crate) fn row_number(partition: Vec<Expr>, order: Vec<(Expr, Direction)>) -> Expr {
    let call = with_default_frame("row_number", WindowFunction::Ranking(Ranking::RowNumber), 0);
    Keys { partition, order }.call(call, vec![Expr::bool(true)], Type::Int8)
}

fn with_default_frame(
    name: &'static str,
    function: WindowFunction,
    argument_count: usize,
) -> WindowCall {
    WindowCall {
        name,
        function,
        argument_count,
        start: Bound::Unbounded,
        end: Bound::Peers,
    }
}

fn check_frame(start: &WindowFrameBound, end: &WindowFrameBound) -> Result<()> {
    use WindowFrameBound::{CurrentRow, Following, Preceding};

    match (start, end) {
        (Following(None), _)
        | (_, Preceding(None))
        | (Following(_), CurrentRow)
        | (CurrentRow | Following(_), Preceding(_)) => Err(Error::new(
            code::WINDOWING_ERROR,
            "the window frame ends before it starts",
        )),
        _ => Ok(()),
    }
}

fn check_offset(offset: &Expr, bound: &WindowFrameBound) -> Result<()> {
    match is_negative(offset) {
        Some(false) => Ok(()),
        Some(true) => Err(Error::new(
            code::INVALID_FRAME_OFFSET,
            "the offset of a frame must not be negative",
        )),
        None => Err(unsupported(bound)
            .with_hint("The offset of a frame must be a number or an interval literal.")),
    }
}

/// Returns `None` unless the offset is a literal that has a sign.
fn is_negative(offset: &Expr) -> Option<bool> {
    match offset.as_constant()? {
        Value::Int(number) => Some(*number < 0),
        Value::Numeric(number) => Some(number.signum() < 0),
        Value::Interval(interval) => Some(interval.span() < 0),
        _ => None,
    }
}

/// Returns the operator that leads from the key of a row to the limit of its `RANGE` frame.
fn range_operator(is_preceding: bool, direction: Direction) -> &'static str {
    if is_preceding == direction.descending {
        "+"
    } else {
        "-"
    }
}

/// Returns the aggregate of a call, if it can run over a window.
fn plain_aggregate(call: &Expr) -> Result<&Aggregate> {
    match &call.op {
        Op::Aggregate(aggregate) if !aggregate.is_distinct && aggregate.order.is_empty() => {
            Ok(aggregate)
        }
        _ => Err(Error::unsupported(
            "DISTINCT or ORDER BY in the arguments of a window function",
        )),
    }
}

fn check_tile_count(count: &Expr) -> Result<()> {
    if !count.columns().is_empty() || count.is_volatile() {
        return Err(Error::unsupported(
            "a column or random() as the argument of ntile",
        ));
    }
    Ok(())
}

fn duplicate_window(name: &str) -> Error {
    let message = format!("window \"{name}\" is already defined");
    Error::new(code::WINDOWING_ERROR, message)
}

fn undefined_window(name: &str) -> Error {
    let message = format!("window \"{name}\" does not exist");
    Error::new(code::UNDEFINED_OBJECT, message)
}

/// Returns the name for the column of a call that is moved into an operator.
fn function_name(call: &Expr) -> &'static str {
    match &call.op {
        Op::Window(window) => window.call.name,
        Op::Call(function) => function.name,
        _ => "?column?",
    }
}

impl Binder<'_> {
    /// Turns the call of an aggregate into one over a window.
    pub(super) fn window_aggregate(
        &mut self,
        call: Expr,
        window: &ast::WindowType,
    ) -> Result<Expr> {
        let aggregate = plain_aggregate(&call)?;
        let inputs = self.filtered_inputs(&call.args[0], &call.args[1..])?;
        let function = WindowFunction::Aggregate(aggregate.clone());
        self.window(aggregate.name, function, inputs, call.ty, window)
    }

    /// Returns the filter, followed by arguments that are evaluated only for the rows that pass it.
    fn filtered_inputs(&mut self, filter: &Expr, arguments: &[Expr]) -> Result<Vec<Expr>> {
        let mut inputs = vec![filter.clone()];
        for argument in arguments {
            inputs.push(argument.clone().only_if(&self.copy(filter)?));
        }
        Ok(inputs)
    }

    pub(super) fn window_ranking(
        &mut self,
        name: &'static str,
        ranking: Ranking,
        mut arguments: Vec<Expr>,
        ty: Type,
        window: &ast::WindowType,
    ) -> Result<Expr> {
        if ranking == Ranking::Tile {
            check_tile_count(&arguments[0])?;
        }

        // A ranking function has no `FILTER`, so all rows pass.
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
        for input in &inputs {
            forbid(input, NOT_IN_WINDOWS, "window functions")?;
        }
        let syntax = self.window_syntax(window)?;
        let mut keys = self.window_keys(&syntax)?;
        let mut call = with_default_frame(name, function, inputs.len() - 1);
        if let Some(frame) = &syntax.frame {
            (call.start, call.end) = self.frame(frame, &mut keys.order, &mut inputs)?;
        }
        Ok(keys.call(call, inputs, ty))
    }

    /// Checks the definitions of a `WINDOW` clause, and returns their keys.
    pub(super) fn window_clause(
        &mut self,
        definitions: &[ast::NamedWindowDefinition],
    ) -> Result<Vec<Expr>> {
        let mut names = Vec::new();
        let mut keys = Vec::new();
        for ast::NamedWindowDefinition(identifier, _) in definitions {
            self.count_relation()?;
            let name = name_of(identifier)?;
            if names.contains(&name) {
                return Err(duplicate_window(&name));
            }
            names.push(name);
            let syntax = self.named_window(identifier)?;
            keys.extend(self.window_keys(&syntax)?.expressions());
        }
        Ok(keys)
    }

    fn window_keys(&mut self, syntax: &Syntax) -> Result<Keys> {
        let partition = syntax.partition_by.iter().map(|key| self.key(key));
        let keys = Keys {
            partition: partition.collect::<Result<_>>()?,
            order: self.sort_keys(&syntax.order_by)?,
        };
        for key in keys.expressions() {
            forbid(&key, NOT_IN_WINDOWS, "window functions")?;
        }
        Ok(keys)
    }

    fn window_syntax(&self, window: &ast::WindowType) -> Result<Syntax> {
        match window {
            ast::WindowType::NamedWindow(name) => self.named_window(name),
            ast::WindowType::WindowSpec(specification) => match Syntax::of(specification) {
                (syntax, None) => Ok(syntax),
                (added, Some(name)) => self.named_window(&name)?.extend(added, &name),
            },
        }
    }

    fn named_window(&self, name: &ast::Ident) -> Result<Syntax> {
        let wanted = name_of(name)?;
        let definitions = self
            .scopes
            .last()
            .into_iter()
            .flat_map(|scope| &scope.windows);
        for ast::NamedWindowDefinition(name, definition) in definitions {
            if name_of(name)? == wanted {
                return Syntax::of_definition(definition);
            }
        }
        Err(undefined_window(&wanted))
    }

    /// Returns the start and the end of a frame. A `RANGE` offset adds an input, and may convert the key.
    fn frame(
        &mut self,
        frame: &ast::WindowFrame,
        order: &mut [(Expr, Direction)],
        inputs: &mut Vec<Expr>,
    ) -> Result<(Bound, Bound)> {
        let ast::WindowFrame {
            units,
            start_bound,
            end_bound,
        } = frame;
        let end_bound = end_bound.as_ref().unwrap_or(&WindowFrameBound::CurrentRow);
        check_frame(start_bound, end_bound)?;
        if *units == WindowFrameUnits::Groups && order.is_empty() {
            return Err(Error::new(
                code::WINDOWING_ERROR,
                "GROUPS mode requires an ORDER BY clause",
            ));
        }
        let start = self.bound(*units, start_bound, order, inputs)?;
        let end = self.bound(*units, end_bound, order, inputs)?;
        Ok((start, end))
    }

    fn bound(
        &mut self,
        units: WindowFrameUnits,
        bound: &WindowFrameBound,
        order: &mut [(Expr, Direction)],
        inputs: &mut Vec<Expr>,
    ) -> Result<Bound> {
        // Bind the offset, if the bound has one.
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
        check_offset(&offset, bound)?;

        // `ROWS` counts rows. `RANGE` compares the only sort key with a limit, which becomes an input.
        match (units, offset.as_constant(), order) {
            (WindowFrameUnits::Rows, Some(Value::Int(rows)), _) => {
                Ok(Bound::Rows(if is_preceding { -rows } else { *rows }))
            }
            (WindowFrameUnits::Range, _, [(key, direction)])
                if key.ty.is_number() == offset.ty.is_number() =>
            {
                let operator = range_operator(is_preceding, *direction);
                let limit = self.range_limit(key, operator, offset)?;
                inputs.push(limit.ok_or_else(|| unsupported(bound))?);
                Ok(Bound::Key(inputs.len() - 1))
            }
            _ => Err(unsupported(format!("{units} {bound}"))),
        }
    }

    /// Returns the key at which a `RANGE` frame starts or ends, or `None` if that has another type.
    fn range_limit(
        &mut self,
        key: &mut Expr,
        operator: &str,
        offset: Expr,
    ) -> Result<Option<Expr>> {
        if key.ty == Type::Date {
            *key = self.cast(key.clone(), Type::Timestamp)?;
        }
        let operands = vec![self.copy(key)?, offset];
        let limit = self.call(operator, operands)?;
        if limit.ty != key.ty && !limit.ty.is_integer() {
            return Ok(None);
        }
        Ok(Some(limit))
    }

    /// Moves the window functions of expressions into operators. `all_keys` has the keys of the query's
    /// other clauses, in the order in which PostgreSQL binds them.
    pub(super) fn plan_windows(
        &mut self,
        mut plan: Plan,
        exprs: &mut [&mut Expr],
        mut all_keys: Vec<Expr>,
    ) -> Result<Plan> {
        // Collect the calls of each window.
        let mut calls = self.extract_all(exprs, Special::Window);
        let mut windows = Vec::new();
        while let Some(keys) = calls.first().map(|(_, call)| Keys::of(call)) {
            self.count_relation()?;
            let same_window: Vec<_> = calls
                .extract_if(.., |(_, call)| Keys::of(call) == keys)
                .collect();
            all_keys.extend(keys.expressions());
            windows.push((keys, same_window));
        }

        // PostgreSQL starts with the window whose key it has bound last. A window whose keys are a prefix
        // of another's runs after that one, so `OVER ()` is the last.
        windows.sort_by_cached_key(|(keys, _)| Reverse(keys.priority(&all_keys)));
        for (_, calls) in windows {
            plan = self.then(plan, Node::Window(calls))?;
        }
        Ok(plan)
    }

    /// Replaces the calls of one kind by columns, and returns their definitions.
    pub(super) fn extract_all(
        &mut self,
        exprs: &mut [&mut Expr],
        kind: Special,
    ) -> Vec<(ColumnId, Expr)> {
        let mut definitions = Vec::new();
        for expr in exprs {
            self.extract(expr, kind, &mut definitions);
        }
        definitions
    }

    fn extract(&mut self, expr: &mut Expr, kind: Special, definitions: &mut Vec<(ColumnId, Expr)>) {
        if Special::of(expr) == Some(kind) {
            *expr = self.define_as(function_name(expr), expr.clone(), definitions);
        }
        for argument in &mut expr.args {
            self.extract(argument, kind, definitions);
        }
    }
}

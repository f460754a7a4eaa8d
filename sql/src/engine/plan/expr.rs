//! Typed expressions. The operands of each operation already have the types that it requires.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::sync::Arc;

use super::{ColumnId, ColumnSet, Direction, Plan};
use crate::engine::error::Error;
use crate::engine::functions::Function;
use crate::engine::functions::aggregate::{Aggregate, Fold};
use crate::engine::functions::window::WindowCall;
use crate::engine::types::{Type, Value};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Expr {
    pub(crate) op: Op,
    pub(crate) args: Vec<Expr>,
    pub(crate) ty: Type,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Op {
    Column(ColumnId),
    Constant(Value<'static>),
    /// A parameter, counted from 0. The optimizer replaces it by its value.
    Parameter(usize),
    /// The result of a step. The optimizer replaces it by its value.
    Step(usize),
    /// Stands for a step that has failed. The statement fails only if this is evaluated.
    Fail(Arc<Error>),
    Call(&'static Function),
    Cast(Modifier),
    Compare(Comparison),
    /// Compares a value with the elements of an array.
    Quantified {
        comparison: Comparison,
        is_all: bool,
    },
    /// `= ANY` of a constant array, with the keys of its elements.
    In(Arc<HashSet<Vec<u8>>>),
    IsDistinct,
    IsNull,
    Not,
    And,
    Or,
    /// Conditions and results in turn, then the default.
    Case,
    Coalesce,
    /// `greatest` or `least`.
    Extreme(Ordering),
    Array,
    Subscript,
    /// The elements of an array from one index to another.
    Slice,
    /// The result of [`Value::key`], or NULL for NULL.
    Key,

    // The binder moves the remaining operations into operators of their own.
    /// The result of `FILTER`, then an input row of the aggregate.
    Aggregate(Arc<Aggregate>),
    /// The partition keys, the sort keys, then an input row of the call.
    Window(Arc<WindowUse>),
    /// A subquery that uses its arguments.
    Correlated(Arc<Correlated>),
    /// The function `grouping`.
    Grouping,
}

impl Op {
    pub(super) fn may_fail(&self) -> bool {
        match self {
            Op::Call(function) => !matches!(function.name, "~~" | "~~*" | "!~~" | "!~~*"),
            Op::Cast(_) | Op::Fail(_) => true,
            _ => false,
        }
    }
}

/// What a cast does after the conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Modifier {
    None,
    /// `varchar(length)`
    Length(usize),
    /// `timestamp(digits)`
    Fraction(u32),
    /// `numeric(precision, scale)`
    Digits {
        precision: i64,
        scale: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug, PartialEq)]
pub(crate) struct WindowUse {
    pub(crate) call: WindowCall,
    pub(crate) partition_count: usize,
    pub(crate) order: Vec<Direction>,
}

/// A subquery that depends on the outer row, as aggregates over the rows that match that row.
#[derive(Debug)]
pub(crate) struct Correlated {
    /// The columns by which the other fields refer to the arguments.
    pub(crate) arguments: Vec<ColumnId>,
    /// If it uses the arguments and is no function call, it runs for each outer row.
    pub(crate) inner: Plan,
    pub(crate) conditions: Vec<Expr>,
    pub(crate) aggregates: Vec<(ColumnId, Expr)>,
    pub(crate) result: Expr,
}

impl Correlated {
    /// Makes the subquery use a new argument instead of a column of the outer query.
    pub(crate) fn add_argument(&mut self, outer: ColumnId, argument: ColumnId) {
        let column = Op::Column(argument);
        self.arguments.push(argument);
        self.inner.replace_column(outer, &column);
        self.result.replace_column(outer, &column);
        let calls = self.aggregates.iter_mut().map(|(_, call)| call);
        for expr in calls.chain(&mut self.conditions) {
            expr.replace_column(outer, &column);
        }
    }
}

impl PartialEq for Correlated {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Comparison {
    const SYMBOLS: [(Comparison, &str); 6] = [
        (Comparison::Equal, "="),
        (Comparison::NotEqual, "<>"),
        (Comparison::Less, "<"),
        (Comparison::LessOrEqual, "<="),
        (Comparison::Greater, ">"),
        (Comparison::GreaterOrEqual, ">="),
    ];

    pub(crate) fn from_symbol(symbol: &str) -> Option<Self> {
        Self::SYMBOLS
            .iter()
            .find(|(_, known)| *known == symbol)
            .map(|(comparison, _)| *comparison)
    }

    pub(crate) fn symbol(self) -> &'static str {
        Self::SYMBOLS[self as usize].1
    }

    pub(crate) fn holds(self, ordering: Ordering) -> bool {
        match self {
            Comparison::Equal => ordering.is_eq(),
            Comparison::NotEqual => ordering.is_ne(),
            Comparison::Less => ordering.is_lt(),
            Comparison::LessOrEqual => ordering.is_le(),
            Comparison::Greater => ordering.is_gt(),
            Comparison::GreaterOrEqual => ordering.is_ge(),
        }
    }

    /// Returns the comparison that means the same with its operands swapped.
    pub(crate) fn swapped(self) -> Self {
        match self {
            Comparison::Less => Comparison::Greater,
            Comparison::LessOrEqual => Comparison::GreaterOrEqual,
            Comparison::Greater => Comparison::Less,
            Comparison::GreaterOrEqual => Comparison::LessOrEqual,
            symmetric => symmetric,
        }
    }
}

impl Expr {
    pub(crate) fn new(op: Op, args: Vec<Expr>, ty: Type) -> Expr {
        Expr { op, args, ty }
    }

    pub(crate) fn column(id: ColumnId, ty: Type) -> Expr {
        Expr::new(Op::Column(id), Vec::new(), ty)
    }

    pub(crate) fn constant(value: Value<'static>, ty: Type) -> Expr {
        Expr::new(Op::Constant(value), Vec::new(), ty)
    }

    pub(crate) fn null(ty: Type) -> Expr {
        Expr::constant(Value::Null, ty)
    }

    pub(crate) fn bool(flag: bool) -> Expr {
        Expr::constant(Value::Bool(flag), Type::Bool)
    }

    pub(crate) fn int(number: i64) -> Expr {
        Expr::constant(Value::Int(number), Type::Int8)
    }

    pub(crate) fn test(op: Op, args: Vec<Expr>) -> Expr {
        Expr::new(op, args, Type::Bool)
    }

    pub(crate) fn compare(self, comparison: Comparison, other: Expr) -> Expr {
        Expr::test(Op::Compare(comparison), vec![self, other])
    }

    pub(crate) fn negated_if(self, is_negated: bool) -> Expr {
        if is_negated {
            Expr::test(Op::Not, vec![self])
        } else {
            self
        }
    }

    /// Returns an expression that is NULL, and does not evaluate this one, unless a condition holds.
    pub(crate) fn only_if(self, condition: &Expr) -> Expr {
        let ty = self.ty;
        if condition.as_constant().is_some_and(Value::is_true) {
            return self;
        }
        Expr::new(Op::Case, vec![condition.clone(), self, Expr::null(ty)], ty)
    }

    /// Returns an expression whose Arrow values compare as this one's SQL values do.
    pub(crate) fn keyed(self) -> Expr {
        if self.ty.needs_key() {
            Expr::new(Op::Key, vec![self], Type::Bytea)
        } else {
            self
        }
    }

    /// Returns an aggregate of this expression, over all rows.
    pub(crate) fn folded(
        self,
        name: &'static str,
        fold: Fold,
        order: Vec<(Expr, Direction)>,
        ty: Type,
    ) -> Expr {
        let (keys, order): (Vec<_>, Vec<_>) = order.into_iter().unzip();
        let args: Vec<_> = [Expr::bool(true), self].into_iter().chain(keys).collect();
        let inputs = args[1..].iter().map(|input| input.ty).collect();
        let aggregate = Aggregate {
            name,
            fold,
            is_distinct: false,
            order,
            inputs,
            result: ty,
        };
        Expr::new(Op::Aggregate(Arc::new(aggregate)), args, ty)
    }

    pub(crate) fn as_column(&self) -> Option<ColumnId> {
        if let Op::Column(id) = self.op {
            Some(id)
        } else {
            None
        }
    }

    pub(crate) fn as_constant(&self) -> Option<&Value<'static>> {
        if let Op::Constant(value) = &self.op {
            Some(value)
        } else {
            None
        }
    }

    /// Returns the partition keys of a window function. Other expressions have none.
    pub(crate) fn partition(&self) -> &[Expr] {
        match &self.op {
            Op::Window(window) => &self.args[..window.partition_count],
            _ => &[],
        }
    }

    /// Returns this expression and all within it.
    pub(crate) fn walk(&self) -> impl Iterator<Item = &Expr> {
        let mut pending = vec![self];
        std::iter::from_fn(move || {
            let next = pending.pop()?;
            pending.extend(&next.args);
            Some(next)
        })
    }

    pub(crate) fn columns(&self) -> ColumnSet {
        self.walk().filter_map(Expr::as_column).collect()
    }

    pub(crate) fn is_volatile(&self) -> bool {
        self.walk()
            .any(|expr| matches!(expr.op, Op::Call(function) if function.is_volatile))
    }

    /// True if it calls a function whose result can depend on the order of the rows.
    pub(crate) fn observes_order(&self) -> bool {
        self.walk().any(|expr| match &expr.op {
            Op::Aggregate(aggregate) => !aggregate.ignores_order(),
            Op::Window(_) => true,
            _ => false,
        })
    }

    /// True if some values of its columns could make the expression fail.
    pub(crate) fn may_fail(&self) -> bool {
        self.walk().any(|expr| expr.op.may_fail())
    }

    /// Like [`Expr::may_fail`], but allows the operators with which keys are commonly made.
    pub(crate) fn may_reject_values(&self) -> bool {
        self.walk().any(|inner| match inner.op {
            Op::Call(function) if matches!(function.name, "->" | "->>" | "||") => false,
            _ => inner.op.may_fail(),
        })
    }

    /// Replaces each of the `old` columns by the one at the same place in `new`.
    pub(super) fn rename(&mut self, old: &[ColumnId], new: &[ColumnId]) {
        if let Some(place) = old.iter().position(|id| self.as_column() == Some(*id)) {
            self.op = Op::Column(new[place]);
        }
        for argument in &mut self.args {
            argument.rename(old, new);
        }
    }

    /// Replaces columns by their definitions.
    pub(crate) fn substitute(&mut self, definitions: &[(ColumnId, Expr)]) {
        if let Some((_, definition)) = definitions
            .iter()
            .find(|(id, _)| self.as_column() == Some(*id))
        {
            *self = definition.clone();
            return;
        }
        for argument in &mut self.args {
            argument.substitute(definitions);
        }
    }

    /// Replaces a column by another column or a constant. Each use keeps its type, which may be a
    /// wider integer.
    pub(crate) fn replace_column(&mut self, id: ColumnId, replacement: &Op) {
        if self.as_column() == Some(id) {
            self.op = replacement.clone();
        }
        for argument in &mut self.args {
            argument.replace_column(id, replacement);
        }
    }

    /// Splits a condition at `AND`.
    pub(crate) fn conjuncts(self) -> Vec<Expr> {
        match self.op {
            Op::And => self.args.into_iter().flat_map(Expr::conjuncts).collect(),
            Op::Constant(Value::Bool(true)) => Vec::new(),
            _ => vec![self],
        }
    }
}

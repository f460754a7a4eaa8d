//! `GROUP BY`, with `ROLLUP`, `CUBE` and `GROUPING SETS`.

use sqlparser::ast;

use super::expr::{Special, forbid};
use super::select::result_column;
use super::{Binder, Field, name_of, scope, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::parse::too_complex;
use crate::engine::plan::{ColumnId, ColumnSet, Comparison, Expr, JoinKind, Node, Op, Plan};
use crate::engine::types::{Type, Value};

const SETS_MAX: usize = 256;

/// A bound `GROUP BY` clause.
#[derive(Debug, Default)]
pub(crate) struct Grouping {
    keys: Vec<Expr>,
    /// The indexes of the keys in each grouping set. A plain clause has at most one set.
    sets: Vec<Vec<usize>>,
}

/// The operator that is being built, and what the expressions above it may use.
struct Groups {
    grouping: Grouping,
    /// The column of each key.
    key_columns: Vec<Expr>,
    /// The column with the index of the grouping set, if there are several.
    set_column: Option<Expr>,
    aggregates: Vec<(ColumnId, Expr)>,
    /// The columns of the input. Others belong to an outer query, and are constant here.
    input: ColumnSet,
}

impl Grouping {
    /// Returns `values[set]`, where `set` is the index of a grouping set.
    fn by_set(
        &self,
        set: Expr,
        ty: Type,
        value: impl Fn(&[usize]) -> Value<'static>,
    ) -> Result<Expr> {
        let values = Expr::constant(
            Value::Array(self.sets.iter().map(|keys| value(keys)).collect()),
            ty.array()?,
        );
        Ok(Expr::new(Op::Subscript, vec![values, set], ty))
    }
}

impl Binder<'_> {
    pub(super) fn group_by(
        &mut self,
        clause: &ast::GroupByExpr,
        fields: &[Field],
    ) -> Result<Option<Grouping>> {
        let items = match clause {
            ast::GroupByExpr::Expressions(items, modifiers) if modifiers.is_empty() => items,
            other => return Err(unsupported(other)),
        };
        if items.is_empty() {
            return Ok(None);
        }

        // Each item offers alternatives, and the clause has a set for each combination of them.
        let too_many = || too_complex(format!("it has more than {SETS_MAX} grouping sets"));
        let mut grouping = Grouping {
            keys: Vec::new(),
            sets: vec![Vec::new()],
        };
        for item in items {
            let lists = match item {
                ast::Expr::Rollup(lists)
                | ast::Expr::Cube(lists)
                | ast::Expr::GroupingSets(lists) => lists.iter().map(Vec::as_slice).collect(),
                ast::Expr::Tuple(list) => vec![list.as_slice()],
                single => vec![std::slice::from_ref(single)],
            };
            let mut units = Vec::new();
            for list in lists {
                let unit = list
                    .iter()
                    .map(|key| self.group_key(key, fields, &mut grouping.keys));
                units.push(unit.collect::<Result<Vec<_>>>()?);
            }
            let alternatives: Vec<Vec<usize>> = match item {
                ast::Expr::Rollup(_) => (0..=units.len())
                    .rev()
                    .map(|length| units[..length].concat())
                    .collect(),
                ast::Expr::Cube(_) if units.len() > SETS_MAX.ilog2() as usize => {
                    return Err(too_many());
                }
                ast::Expr::Cube(_) => {
                    let subset = |mask: usize| {
                        (0..units.len())
                            .filter(|unit| mask >> unit & 1 == 1)
                            .flat_map(|unit| units[unit].clone())
                            .collect()
                    };
                    (0..1 << units.len()).rev().map(subset).collect()
                }
                _ => units,
            };
            if grouping.sets.len() * alternatives.len() > SETS_MAX {
                return Err(too_many());
            }
            let combined = grouping.sets.iter().flat_map(|set| {
                alternatives
                    .iter()
                    .map(move |added| [set.as_slice(), added].concat())
            });
            grouping.sets = combined.collect();
        }
        if grouping.sets.len() > 1 && grouping.keys.iter().any(|key| key.columns().is_empty()) {
            return Err(Error::unsupported("a constant in a grouping set"));
        }
        Ok(Some(grouping))
    }

    /// Binds a key, and returns its index. A name means an input column rather than a result.
    fn group_key(
        &mut self,
        expr: &ast::Expr,
        fields: &[Field],
        keys: &mut Vec<Expr>,
    ) -> Result<usize> {
        let mut bare = expr;
        while let ast::Expr::Nested(inner) = bare {
            bare = inner;
        }
        let is_input = match (bare, self.scopes.last()) {
            (ast::Expr::Identifier(name), Some(scope)) => {
                scope::find(&scope.fields, &name_of(name)?)?.is_some()
            }
            _ => false,
        };
        let result = if is_input {
            None
        } else {
            result_column(expr, fields, "GROUP BY")?
        };
        let key = match result {
            Some(field) => field.expr.clone(),
            None => self.expr(expr)?,
        };
        forbid(&key, &[Special::Aggregate, Special::Window], "GROUP BY")?;
        let key = self.comparable(key)?;
        Ok(keys
            .iter()
            .position(|known| *known == key)
            .unwrap_or_else(|| {
                keys.push(key);
                keys.len() - 1
            }))
    }

    /// Adds the aggregation to a plan, and rewrites the expressions above it to use its columns.
    pub(super) fn plan_grouping(
        &mut self,
        mut plan: Plan,
        mut grouping: Grouping,
        exprs: &mut [&mut Expr],
    ) -> Result<Plan> {
        // Set-returning functions in keys run before the rows are grouped.
        let written_keys = grouping.keys.clone();
        plan = self.plan_set_returning(plan, &mut grouping.keys.iter_mut().collect::<Vec<_>>())?;

        let mut keys = Vec::new();
        let mut key_columns = Vec::new();
        for key in &grouping.keys {
            let name = key
                .as_column()
                .map_or_else(|| "key".to_owned(), |id| self.columns[id].0.clone());
            key_columns.push(self.define_as(&name, key.clone(), &mut keys));
        }
        let set_key = if grouping.sets.len() > 1 {
            Some(self.define("grouping set", Type::Int8))
        } else {
            None
        };
        let set_column = set_key.as_ref().map(|(_, column)| column.clone());
        grouping.keys = written_keys;
        let mut groups = Groups {
            grouping,
            key_columns,
            set_column,
            aggregates: Vec::new(),
            input: plan.outputs(),
        };
        for expr in exprs {
            self.rewrite_grouped(expr, &mut groups)?;
        }
        let Groups {
            grouping,
            mut aggregates,
            ..
        } = groups;

        // With several sets, each input row is repeated for each set, with NULL for the keys that
        // the set lacks. The outer join keeps a set without keys even if there are no rows.
        if let Some((set_key, _)) = set_key {
            let (set_id, set) = self.define("grouping set", Type::Int8);
            let (is_row_id, is_row) = self.define("is_row", Type::Bool);
            let rows = (1..=grouping.sets.len())
                .map(|index| vec![Expr::int(index as i64)])
                .collect();
            let sets = Plan::leaf(Node::Values {
                columns: vec![set_id],
                rows,
            });
            let marked = plan.then(Node::Compute(vec![(is_row_id, Expr::bool(true))]));
            let is_total =
                grouping.by_set(set.clone(), Type::Bool, |keys| Value::Bool(keys.is_empty()))?;
            plan = sets.with(
                marked,
                Node::Join {
                    kind: JoinKind::Left,
                    conditions: Vec::new(),
                },
            );
            plan = plan.then(Node::Filter(vec![Expr::test(
                Op::Or,
                vec![is_row.clone(), is_total],
            )]));

            for (index, (_, key)) in keys.iter_mut().enumerate() {
                let is_in_set = grouping.by_set(set.clone(), Type::Bool, |keys| {
                    Value::Bool(keys.contains(&index))
                })?;
                *key = key.clone().only_if(&is_in_set);
            }
            keys.push((set_key, set));
            for (_, aggregate) in &mut aggregates {
                aggregate.args[0] = aggregate.args[0]
                    .clone()
                    .only_if(&is_row.clone().compare(Comparison::Equal, Expr::bool(true)));
            }
        }
        self.then(plan, Node::Aggregate { keys, aggregates })
    }

    fn rewrite_grouped(&mut self, expr: &mut Expr, groups: &mut Groups) -> Result<()> {
        // A column may have been widened to another integer type without a cast.
        let key_of = |expr: &Expr| {
            let is_same = |key: &Expr| {
                key == expr || (key.as_column().is_some() && key.as_column() == expr.as_column())
            };
            groups.grouping.keys.iter().position(is_same)
        };
        if let Some(key) = key_of(expr) {
            expr.op = groups.key_columns[key].op.clone();
            expr.args.clear();
            return Ok(());
        }
        match &expr.op {
            Op::Aggregate(aggregate) => {
                *expr = self.define_as(aggregate.name, expr.clone(), &mut groups.aggregates)
            }
            Op::Grouping => {
                let keys = expr.args.iter().map(key_of).collect::<Option<Vec<_>>>();
                let keys = keys.ok_or_else(|| {
                    Error::new(
                        code::GROUPING_ERROR,
                        "arguments to GROUPING must be grouping expressions",
                    )
                })?;
                let mask = |set: &[usize]| {
                    Value::Int(
                        keys.iter()
                            .fold(0, |mask, key| mask * 2 + i64::from(!set.contains(key))),
                    )
                };
                *expr = groups.grouping.by_set(
                    groups.set_column.clone().unwrap_or(Expr::int(1)),
                    Type::Int4,
                    mask,
                )?;
            }
            Op::Column(id) if groups.input.contains(id) => {
                let name = &self.columns[*id].0;
                let message = format!(
                    "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
                );
                return Err(Error::new(code::GROUPING_ERROR, message));
            }
            _ => {
                for argument in &mut expr.args {
                    self.rewrite_grouped(argument, groups)?;
                }
            }
        }
        Ok(())
    }
}

//! `GROUP BY`, with `ROLLUP`, `CUBE` and `GROUPING SETS`.
//!
//! One aggregation computes all grouping sets. Each input row is repeated for each set, with NULL for
//! the keys that the set lacks.

use std::ops::ControlFlow;

use sqlparser::ast;

use super::coerce::keeps_values;
use super::expr::{Special, forbid};
use super::literal::is_relabeling;
use super::results::result_column;
use super::{Binder, Field, name_of, syntax_error, unsupported, without_brackets};
use crate::engine::error::{Error, Result, code};
use crate::engine::parse::too_complex;
use crate::engine::plan::{ColumnId, ColumnSet, Comparison, Expr, JoinKind, Node, Op, Plan};
use crate::engine::types::{Type, Value};

const SETS_MAX: usize = 256;

/// The indexes of some keys.
type KeySet = Vec<usize>;

/// A bound `GROUP BY` clause.
#[derive(Debug, Default)]
pub(crate) struct Grouping {
    /// No two of them are equal.
    keys: Vec<Expr>,
    /// A plain clause has at most one set.
    sets: Vec<KeySet>,
    /// True if the clause names a key more than once.
    repeats_key: bool,
}

/// The operator that is being built, and what the expressions above it may use.
struct Groups {
    grouping: Grouping,
    /// The column and the definition of each key.
    keys: Vec<(ColumnId, Expr)>,
    /// The column with the number of the grouping set, if there are several.
    set_column: Option<ColumnId>,
    aggregates: Vec<(ColumnId, Expr)>,
    /// The columns of the input. Others belong to an outer query, and are constant here.
    input: ColumnSet,
}

impl Grouping {
    pub(super) fn keys(&self) -> &[Expr] {
        &self.keys
    }

    /// Returns the index of a key, and adds the key if it is new.
    fn add_key(&mut self, key: Expr) -> Result<usize> {
        let Some(index) = self.index_of(&key) else {
            self.keys.push(key);
            return Ok(self.keys.len() - 1);
        };
        // In PostgreSQL it depends on the spelling whether these are one key or two.
        if key.is_volatile() {
            return Err(Error::unsupported(
                "grouping twice by the same use of random()",
            ));
        }
        self.repeats_key = true;
        Ok(index)
    }

    /// Replaces each set by its combinations with the alternatives of one more item.
    fn combine(&mut self, alternatives: &[KeySet]) -> Result<()> {
        if self.sets.len() * alternatives.len() > SETS_MAX {
            return Err(too_many_sets());
        }
        for set in std::mem::take(&mut self.sets) {
            self.sets.extend(
                alternatives
                    .iter()
                    .map(|added| [set.as_slice(), added].concat()),
            );
        }
        Ok(())
    }

    /// Rejects the keys for which several sets could give another answer than PostgreSQL's.
    fn check_sets(&self, has_relabeling: bool) -> Result<()> {
        if self.has_key_without_column() {
            return Err(Error::unsupported(
                "a constant or random() in a grouping set",
            ));
        }

        // A set may have one of two such keys and lack the other. Which of them an expression means
        // depends on conversions that PostgreSQL makes in other places than the binder.
        if (self.repeats_key && has_relabeling) || self.has_widened_key() {
            return Err(Error::unsupported(
                "a value and its conversion as keys of grouping sets",
            ));
        }
        Ok(())
    }

    /// True if a key is constant or volatile, so that it is no function of the input's columns.
    fn has_key_without_column(&self) -> bool {
        let mut keys = self.keys.iter();
        keys.any(|key| key.columns().is_empty() || key.is_volatile())
    }

    /// True if one key could be an implicit conversion of another.
    fn has_widened_key(&self) -> bool {
        let is_widened = |key: &Expr| {
            let mut others = self.keys.iter().filter(|other| *other != key);
            others.any(|other| is_widening(other, key))
        };
        self.keys.iter().any(is_widened)
    }

    /// Returns the index of a key.
    fn index_of(&self, key: &Expr) -> Option<usize> {
        self.keys.iter().position(|known| known == key)
    }

    /// Returns a test of the grouping set whose number is `set`.
    fn test_set(&self, set: &Expr, test: impl Fn(&[usize]) -> bool) -> Result<Expr> {
        self.by_set(set.clone(), Type::Bool, |keys| Value::Bool(test(keys)))
    }

    /// Returns the index of the key that has the value of an expression.
    fn key_of(&self, expr: &Expr) -> Option<usize> {
        self.index_of(expr).or_else(|| {
            self.keys
                .iter()
                .position(|key| is_widened_column(key, expr))
        })
    }

    /// Returns `values[set]`, where `set` is the number of a grouping set.
    fn by_set(
        &self,
        set: Expr,
        ty: Type,
        value: impl Fn(&[usize]) -> Value<'static>,
    ) -> Result<Expr> {
        let values = self.sets.iter().map(|keys| value(keys)).collect();
        let array = Expr::constant(Value::Array(values), ty.array()?);
        Ok(Expr::new(Op::Subscript, vec![array, set], ty))
    }
}

impl Groups {
    fn into_node(self) -> Node {
        Node::Aggregate {
            keys: self.keys,
            aggregates: self.aggregates,
        }
    }

    /// Returns the result of `grouping(arguments)`: a bit for each argument that the set lacks.
    fn missing_keys(&self, arguments: &[Expr]) -> Result<Expr> {
        let keys = self.keys_among(arguments)?;
        let mask = |set: &[usize]| Value::Int(missing_bits(&keys, set));
        self.grouping.by_set(self.set_number(), Type::Int4, mask)
    }

    /// Returns the key that each argument of `grouping` names.
    fn keys_among(&self, arguments: &[Expr]) -> Result<KeySet> {
        let message = "arguments to GROUPING must be grouping expressions";
        let keys = arguments.iter().map(|it| self.grouping.index_of(it));
        keys.collect::<Option<_>>()
            .ok_or_else(|| Error::new(code::GROUPING_ERROR, message))
    }

    /// Returns the number of the grouping set of a group, counted from 1.
    fn set_number(&self) -> Expr {
        match self.set_column {
            Some(id) => Expr::column(id, Type::Int8),
            None => Expr::int(1),
        }
    }

    /// Makes each key NULL in the rows of the sets that lack it.
    fn hide_missing_keys(&mut self, set: &Expr) -> Result<()> {
        for (index, (_, key)) in self.keys.iter_mut().enumerate() {
            let is_in_set = self.grouping.test_set(set, |keys| keys.contains(&index))?;
            *key = key.clone().only_if(&is_in_set);
        }
        Ok(())
    }

    /// Makes all aggregates skip the rows for which a condition is not true.
    fn aggregate_only_if(&mut self, condition: &Expr) {
        for (_, aggregate) in &mut self.aggregates {
            let filter = &mut aggregate.args[0];
            *filter = filter.clone().only_if(condition);
        }
    }
}

/// Returns a bit for each key, which is 1 if the set lacks it. The first key has the highest bit.
fn missing_bits(keys: &[usize], set: &[usize]) -> i64 {
    let add_bit = |mask, key| mask * 2 + i64::from(!set.contains(key));
    keys.iter().fold(0, add_bit)
}

/// True if both are one column. An integer or a string changes to a wider type without a cast.
fn is_widened_column(narrow: &Expr, wide: &Expr) -> bool {
    let is_no_narrower = narrow.ty == wide.ty || keeps_values(narrow.ty, wide.ty);
    narrow.as_column().is_some() && narrow.op == wide.op && is_no_narrower
}

/// True if `wide` could be an implicit conversion of `narrow`.
fn is_widening(narrow: &Expr, wide: &Expr) -> bool {
    let is_cast = matches!(wide.op, Op::Cast(_)) && wide.args[0] == *narrow;
    is_widened_column(narrow, wide)
        || (is_cast && narrow.ty != wide.ty && narrow.ty.widens_to(wide.ty))
}

fn has_relabeling(syntax: &impl ast::Visit) -> bool {
    let test = |expr: &ast::Expr| {
        if is_relabeling(expr) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    ast::visit_expressions(syntax, test).is_break()
}

fn too_many_sets() -> Error {
    too_complex(format!("it has more than {SETS_MAX} grouping sets"))
}

/// Returns each prefix of the units, the longest first.
fn rollup(units: &[KeySet]) -> Vec<KeySet> {
    (0..=units.len())
        .rev()
        .map(|length| units[..length].concat())
        .collect()
}

/// Returns each subset of the units.
fn cube(units: &[KeySet]) -> Result<Vec<KeySet>> {
    if units.len() > SETS_MAX.ilog2() as usize {
        return Err(too_many_sets());
    }
    let masks = (0..1 << units.len()).rev();
    Ok(masks.map(|mask| subset(units, mask)).collect())
}

/// Returns the keys of the units whose bits are set. The first unit has the lowest bit.
fn subset(units: &[KeySet], mask: usize) -> KeySet {
    let chosen = (0..units.len()).filter(|unit| mask >> unit & 1 == 1);
    chosen.flat_map(|unit| units[unit].clone()).collect()
}

/// Returns the items of the clause, and rejects the forms of other databases.
fn items_of(clause: &ast::GroupByExpr) -> Result<&[ast::Expr]> {
    match clause {
        ast::GroupByExpr::Expressions(items, modifiers) if modifiers.is_empty() => Ok(items),
        other => Err(unsupported(other)),
    }
}

impl Binder<'_> {
    /// Binds the clause, if there is one. `fields` is the bound form of `select_list`.
    pub(super) fn group_by(
        &mut self,
        clause: &ast::GroupByExpr,
        select_list: &[ast::SelectItem],
        fields: &mut [Field],
    ) -> Result<Option<Grouping>> {
        let items = items_of(clause)?;
        if items.is_empty() {
            return Ok(None);
        }

        // Each item offers alternatives, and the clause has a set for each combination of them.
        let mut grouping = Grouping::default();
        grouping.sets.push(KeySet::new());
        for item in items {
            let alternatives = self.alternatives(item, fields, &mut grouping)?;
            grouping.combine(&alternatives)?;
        }
        if grouping.sets.len() > 1 {
            grouping
                .check_sets(has_relabeling(clause) || select_list.iter().any(has_relabeling))?;
        }
        Ok(Some(grouping))
    }

    /// Returns the sets that one item of the clause stands for.
    fn alternatives(
        &mut self,
        item: &ast::Expr,
        fields: &mut [Field],
        grouping: &mut Grouping,
    ) -> Result<Vec<KeySet>> {
        let mut unit = |list: &[ast::Expr]| -> Result<KeySet> {
            list.iter()
                .map(|key| grouping.add_key(self.group_key(key, fields)?))
                .collect()
        };
        let mut units = |lists: &[Vec<ast::Expr>]| -> Result<Vec<KeySet>> {
            lists.iter().map(|list| unit(list)).collect()
        };
        match item {
            ast::Expr::Rollup(lists) | ast::Expr::Cube(lists)
                if lists.iter().any(Vec::is_empty) =>
            {
                Err(syntax_error(")"))
            }
            ast::Expr::Rollup(lists) => Ok(rollup(&units(lists)?)),
            ast::Expr::Cube(lists) => cube(&units(lists)?),
            ast::Expr::GroupingSets(lists) => units(lists),
            ast::Expr::Tuple(list) => Ok(vec![unit(list)?]),
            single => Ok(vec![unit(std::slice::from_ref(single))?]),
        }
    }

    /// Binds a key. A name means an input column rather than a result.
    fn group_key(&mut self, expr: &ast::Expr, fields: &mut [Field]) -> Result<Expr> {
        let key = if !self.names_input_column(expr)?
            && let Some(index) = result_column(expr, fields, "GROUP BY")?
        {
            // A literal that is a key can no longer take its type from a `UNION`.
            fields[index].expr = self.typed(fields[index].expr.clone())?;
            fields[index].expr.clone()
        } else {
            self.expr(expr)?
        };
        forbid(&key, &[Special::Aggregate, Special::Window], "GROUP BY")?;
        self.comparable(key)
    }

    fn names_input_column(&self, expr: &ast::Expr) -> Result<bool> {
        let (ast::Expr::Identifier(name), Some(scope)) =
            (without_brackets(expr), self.scopes.last())
        else {
            return Ok(false);
        };
        Ok(scope.column(&name_of(name)?)?.is_some())
    }

    /// Adds the aggregation to a plan, and rewrites the expressions above it to use its columns.
    pub(super) fn plan_grouping(
        &mut self,
        mut plan: Plan,
        grouping: Grouping,
        exprs: &mut [&mut Expr],
    ) -> Result<Plan> {
        // Set-returning functions in keys run before the rows are grouped.
        let mut keys = grouping.keys.clone();
        plan = self.plan_set_returning(plan, &mut Vec::from_iter(&mut keys))?;

        // Collect the aggregates.
        let mut groups = Groups {
            grouping,
            keys: self.define_keys(keys),
            set_column: None,
            aggregates: Vec::new(),
            input: plan.outputs(),
        };
        if groups.grouping.sets.len() > 1 {
            groups.set_column = Some(self.define("grouping set", Type::Int8).0);
        }
        for expr in exprs {
            self.rewrite_grouped(expr, &mut groups)?;
        }

        match groups.set_column {
            None => self.then(plan, groups.into_node()),
            Some(set_column) => {
                let repeated = self.repeat_for_sets(plan, set_column, &mut groups)?;
                self.then(repeated, groups.into_node()).map(Plan::fenced)
            }
        }
    }

    fn define_keys(&mut self, keys: Vec<Expr>) -> Vec<(ColumnId, Expr)> {
        let mut definitions = Vec::new();
        for key in keys {
            let name = key
                .as_column()
                .map_or("key", |id| &self.columns[id].0)
                .to_owned();
            self.define_new(&name, key, &mut definitions);
        }
        definitions
    }

    /// Repeats each input row for each grouping set, and makes the number of the set a key.
    fn repeat_for_sets(
        &mut self,
        plan: Plan,
        set_column: ColumnId,
        groups: &mut Groups,
    ) -> Result<Plan> {
        let (set_id, set) = self.define("grouping set", Type::Int8);
        let (is_row_id, is_row) = self.define("is_row", Type::Bool);

        // A set sees only its own keys.
        groups.hide_missing_keys(&set)?;
        groups.keys.push((set_column, set.clone()));

        // A set without keys has a group even if there are no rows. The outer join then pads it with a
        // row, which the aggregates must skip.
        groups.aggregate_only_if(&is_row.clone().compare(Comparison::Equal, Expr::bool(true)));
        let sets = numbers(set_id, groups.grouping.sets.len());
        let repeated = pair_with_marked_rows(sets, plan, is_row_id);

        // The other sets have no group without rows.
        let is_total = groups.grouping.test_set(&set, <[usize]>::is_empty)?;
        let is_kept = Expr::test(Op::Or, vec![is_row, is_total]);
        Ok(repeated.then(Node::Filter(vec![is_kept])))
    }

    /// Replaces the keys and the aggregates within an expression by their columns.
    fn rewrite_grouped(&mut self, expr: &mut Expr, groups: &mut Groups) -> Result<()> {
        if let Some(key) = groups.grouping.key_of(expr) {
            *expr = Expr::column(groups.keys[key].0, expr.ty);
            return Ok(());
        }
        match &expr.op {
            Op::Aggregate(aggregate) => {
                *expr = self.define_as(aggregate.name, expr.clone(), &mut groups.aggregates)
            }
            Op::Grouping => *expr = groups.missing_keys(&expr.args)?,
            Op::Column(id) if groups.input.contains(id) => {
                return Err(ungrouped(&self.columns[*id].0));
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

/// Pairs each set with each row. If there are no rows, the sets stay, and `marker` is NULL instead of true.
fn pair_with_marked_rows(sets: Plan, rows: Plan, marker: ColumnId) -> Plan {
    let marked = rows.then(Node::Compute(vec![(marker, Expr::bool(true))]));
    let join = Node::Join {
        kind: JoinKind::Left,
        conditions: Vec::new(),
    };
    sets.with(marked, join)
}

/// Returns a table with the numbers from 1 to `last`.
fn numbers(column: ColumnId, last: usize) -> Plan {
    let rows = (1..=last)
        .map(|number| vec![Expr::int(number as i64)])
        .collect();
    Plan::leaf(Node::Values {
        columns: vec![column],
        rows,
    })
}

fn ungrouped(name: &str) -> Error {
    let message = format!(
        "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
    );
    Error::new(code::GROUPING_ERROR, message)
}

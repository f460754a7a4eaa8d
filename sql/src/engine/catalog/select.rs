//! Compiles one `SELECT`. Its steps are those of SQL, in this order: `FROM` and `WHERE`, groups,
//! `HAVING`, window functions, set-returning functions, the select list, `DISTINCT` and `ORDER BY`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use sqlparser::ast::{
    AccessExpr, Distinct, Expr, GroupByExpr, OrderByExpr, Select, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr,
};

use super::from::{Joins, Tracked};
use super::names::{normalize, parts};
use super::query::{SortOrder, remove_duplicates, result_column};
use super::scope::{Computed, Frame, Relation, Row, Scalar, Scope};
use super::value::Value;
use super::{Result, types, unsupported};
use crate::engine::{Column, Error};

/// The select list, followed by the values that only `ORDER BY` needs.
#[derive(Default)]
struct Outputs<'a> {
    columns: Vec<Column>,
    scalars: Vec<Scalar>,
    /// The expression of each column, unless it comes from `*`.
    sources: Vec<Option<&'a Expr>>,
    /// The fields that each of these expressions uses outside of aggregates.
    uses: Vec<BTreeSet<usize>>,
}

struct Plan {
    joins: Joins,
    /// `None` if the rows are not grouped.
    group_keys: Option<Vec<Scalar>>,
    having: Vec<Scalar>,
    computed: Vec<Computed>,
    outputs: Vec<Scalar>,
    width: usize,
    is_distinct: bool,
    order: SortOrder,
}

/// The input for one row of the result: a row, or a group with one of its rows.
struct Unit {
    row: Row,
    group: Vec<Row>,
    computed: Vec<Value>,
}

impl Scope<'_> {
    pub(super) fn select(&self, select: &Select, order_by: &[OrderByExpr]) -> Result<Relation> {
        let group_by = plain_group_by(select)?;
        let is_distinct = select.distinct == Some(Distinct::Distinct);

        let mut scope = self.child();
        let joins = scope.from(&select.from, select.selection.as_ref())?;
        if scope.has_aggregates.get() {
            return Err(Error::new(
                "42803",
                "aggregate functions are not allowed in FROM and WHERE",
            ));
        }
        scope.used.take();

        let mut outputs = scope.select_list(&select.projection)?;
        let having = select
            .having
            .iter()
            .map(|expr| scope.condition(expr))
            .collect::<Result<Vec<_>>>()?;
        let mut order = SortOrder::default();
        for item in order_by {
            let same_expression = || {
                outputs
                    .sources
                    .iter()
                    .position(|source| *source == Some(&item.expr))
            };
            let index = result_column(&item.expr, &outputs.columns)?.or_else(same_expression);
            if index.is_none() && is_distinct {
                return Err(Error::new(
                    "42P10",
                    "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
                ));
            }
            order.push(index.unwrap_or(outputs.scalars.len()), item);
            if index.is_none() {
                outputs.scalars.push(scope.scalar(&item.expr)?);
            }
        }

        let is_grouped = scope.has_aggregates.get() || !group_by.is_empty() || !having.is_empty();
        let plan = Plan {
            joins,
            group_keys: if is_grouped {
                Some(scope.group_keys(group_by, &outputs)?)
            } else {
                None
            },
            having,
            computed: scope.computed.take(),
            outputs: outputs.scalars,
            width: outputs.columns.len(),
            is_distinct,
            order,
        };
        Ok(Relation::new(outputs.columns, move |frame| {
            plan.run(&frame.child()).map(Rc::new)
        }))
    }

    fn select_list<'e>(&self, items: &'e [SelectItem]) -> Result<Outputs<'e>> {
        let mut outputs = Outputs::default();
        let mut add = |name: String, (scalar, used): Tracked, source| {
            outputs.columns.push(Column {
                name,
                ty: scalar.ty.clone(),
            });
            outputs.scalars.push(scalar);
            outputs.sources.push(source);
            outputs.uses.push(used);
        };
        for item in items {
            let table = match item {
                SelectItem::UnnamedExpr(expr) => {
                    add(
                        column_name(expr).unwrap_or_else(|| "?column?".to_owned()),
                        self.tracking(|| self.scalar(expr))?,
                        Some(expr),
                    );
                    continue;
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    add(
                        normalize(alias),
                        self.tracking(|| self.scalar(expr))?,
                        Some(expr),
                    );
                    continue;
                }
                SelectItem::Wildcard(_) if !self.fields.iter().any(|field| field.is_merged) => None,
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    _,
                ) => parts(name).pop(),
                _ => return Err(unsupported(item)),
            };

            let is_selected = |index: &usize| {
                table
                    .as_ref()
                    .is_none_or(|table| self.fields[*index].table == *table)
            };
            let indexes: Vec<_> = (0..self.fields.len()).filter(is_selected).collect();
            if indexes.is_empty() {
                return Err(Error::new(
                    "42P01",
                    format!("missing FROM-clause entry for {item}"),
                ));
            }
            for index in indexes {
                add(
                    self.fields[index].column.name.clone(),
                    self.tracking(|| Ok(self.field(index, 0)))?,
                    None,
                );
            }
        }
        Ok(outputs)
    }

    /// Compiles `GROUP BY`, and checks that it determines all columns that are used outside of
    /// aggregates.
    fn group_keys(&self, group_by: &[Expr], outputs: &Outputs<'_>) -> Result<Vec<Scalar>> {
        let mut keys = Vec::new();
        let mut key_sources = Vec::new();
        let mut grouped = BTreeSet::new();
        for expr in group_by {
            // Unlike in ORDER BY, an input column takes precedence over a result column.
            let is_input = matches!(expr, Expr::Identifier(_))
                && self.tracking(|| Ok(self.scalar(expr).is_ok()))?.0;
            let expr = match result_column(expr, &outputs.columns)? {
                Some(index) if !is_input => {
                    outputs.sources[index].ok_or_else(|| unsupported("GROUP BY a column of *"))?
                }
                _ => expr,
            };
            let (key, used) = self.tracking(|| self.scalar(expr))?;
            let is_column = matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
            if !is_column && !outputs.sources.contains(&Some(expr)) {
                return Err(unsupported(
                    "GROUP BY an expression that is not in the select list",
                ));
            }
            keys.push(key);
            key_sources.push(Some(expr));
            if is_column {
                grouped.extend(used);
            }
        }

        // A key such as `length(name)` determines its own value, but not that of `name`.
        let mut needed = self.used.take();
        for (source, used) in outputs.sources.iter().zip(&outputs.uses) {
            if !key_sources.contains(source) {
                needed.extend(used);
            }
        }
        match needed.difference(&grouped).next() {
            None => Ok(keys),
            Some(index) => {
                let name = &self.fields[*index].column.name;
                let message = format!(
                    "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
                );
                Err(Error::new("42803", message))
            }
        }
    }
}

/// Returns the expressions of `GROUP BY`, and rejects the clauses that are not implemented.
fn plain_group_by(select: &Select) -> Result<&[Expr]> {
    if select.into.is_some() {
        return Err(Error::new(
            "25006",
            "cannot execute SELECT INTO in a read-only transaction",
        ));
    }
    let has_other_clause = matches!(select.distinct, Some(Distinct::On(_)))
        || select.top.is_some()
        || select.qualify.is_some()
        || select.prewhere.is_some()
        || !(select.named_window.is_empty()
            && select.lateral_views.is_empty()
            && select.connect_by.is_empty())
        || !(select.sort_by.is_empty()
            && select.cluster_by.is_empty()
            && select.distribute_by.is_empty());
    match &select.group_by {
        GroupByExpr::Expressions(keys, modifiers) if modifiers.is_empty() && !has_other_clause => {
            Ok(keys)
        }
        _ => Err(unsupported("a clause of this SELECT")),
    }
}

/// Returns the name that PostgreSQL gives to a result column without an alias.
fn column_name(expr: &Expr) -> Option<String> {
    inherited_name(expr).or_else(|| match expr {
        Expr::Nested(expr) | Expr::Collate { expr, .. } => column_name(expr),
        Expr::Cast { data_type, .. } => {
            let ty = types::type_by_name(&data_type.to_string()).ok()?;
            Some(ty.name().trim_start_matches('_').to_owned())
        }
        Expr::Case { .. } => Some("case".to_owned()),
        _ => None,
    })
}

/// Returns the name of an expression, if a cast or a `CASE` around it would keep that name.
fn inherited_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(normalize(name)),
        Expr::CompoundIdentifier(names) => names.last().map(normalize),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(field) => Some(field),
                AccessExpr::Subscript(_) => None,
            });
            inherited_name(field.unwrap_or(root))
        }
        Expr::Function(call) => parts(&call.name).pop(),
        Expr::Substring {
            shorthand: true, ..
        } => Some("substr".to_owned()),
        Expr::Substring { .. } => Some("substring".to_owned()),
        Expr::Trim { .. } => Some("btrim".to_owned()),
        Expr::Nested(expr) | Expr::Collate { expr, .. } | Expr::Cast { expr, .. } => {
            inherited_name(expr)
        }
        Expr::Case { else_result, .. } => inherited_name(else_result.as_deref()?),
        Expr::Exists { negated: false, .. } => Some("exists".to_owned()),
        Expr::Array(_) => Some("array".to_owned()),
        Expr::Subquery(query) => match &*query.body {
            SetExpr::Select(select) => match select.projection.first()? {
                SelectItem::UnnamedExpr(expr) => column_name(expr),
                SelectItem::ExprWithAlias { alias, .. } => Some(normalize(alias)),
                _ => None,
            },
            _ => None,
        },
        _ => None,
    }
}

impl Unit {
    fn frame<'a>(&'a self, frame: &Frame<'a>) -> Frame<'a> {
        frame
            .with_row(&self.row)
            .with_group(&self.group, &self.computed)
    }
}

impl Plan {
    fn run(&self, frame: &Frame<'_>) -> Result<Vec<Row>> {
        let mut units = Vec::new();
        for unit in self.group(frame, self.joins.run(frame)?)? {
            if unit.frame(frame).satisfies(&self.having)? {
                units.push(Unit {
                    computed: vec![Value::Null; self.computed.len()],
                    ..unit
                });
            }
        }
        self.number_rows(frame, &mut units)?;

        let mut rows = Vec::new();
        for unit in &mut units {
            self.project(frame, unit, &mut rows)?;
        }
        if self.is_distinct {
            remove_duplicates(&mut rows);
        }
        rows.sort_by(|left, right| self.order.compare(left, right));
        for row in &mut rows {
            row.truncate(self.width);
        }
        Ok(rows)
    }

    fn group(&self, frame: &Frame<'_>, rows: Vec<Row>) -> Result<Vec<Unit>> {
        let unit = |row, group| Unit {
            row,
            group,
            computed: Vec::new(),
        };
        let Some(keys) = &self.group_keys else {
            return Ok(rows.into_iter().map(|row| unit(row, Vec::new())).collect());
        };
        // Without keys there is one group, even if there are no rows.
        if keys.is_empty() {
            return Ok(vec![unit(Row::new(), rows)]);
        }
        let mut groups = BTreeMap::<Row, Vec<Row>>::new();
        for row in rows {
            let key = frame.with_row(&row).all(keys)?;
            groups.entry(key).or_default().push(row);
        }
        Ok(groups
            .into_values()
            .map(|group| unit(group[0].clone(), group))
            .collect())
    }

    fn number_rows(&self, frame: &Frame<'_>, units: &mut [Unit]) -> Result<()> {
        for (slot, computed) in self.computed.iter().enumerate() {
            let Computed::RowNumber {
                keys,
                partition_keys,
                order,
            } = computed
            else {
                continue;
            };
            let values = units
                .iter()
                .map(|unit| unit.frame(frame).all(keys))
                .collect::<Result<Vec<_>>>()?;
            let mut indexes: Vec<_> = (0..units.len()).collect();
            indexes.sort_by(|left, right| order.compare(&values[*left], &values[*right]));

            let mut counts = HashMap::<&[Value], i64>::new();
            for index in indexes {
                let count = counts.entry(&values[index][..*partition_keys]).or_default();
                *count += 1;
                units[index].computed[slot] = Value::Int(*count);
            }
        }
        Ok(())
    }

    /// Adds one row, or one for each result of the longest set-returning function.
    fn project(&self, frame: &Frame<'_>, unit: &mut Unit, rows: &mut Vec<Row>) -> Result<()> {
        let mut sets = Vec::new();
        for (slot, computed) in self.computed.iter().enumerate() {
            if let Computed::Set(set) = computed {
                sets.push((
                    slot,
                    frame
                        .with_row(&unit.row)
                        .with_group(&unit.group, &[])
                        .value(set)?,
                ));
            }
        }
        let count = sets.iter().map(|(_, set)| set.items().len()).max();
        for index in 0..count.unwrap_or(1) {
            frame.catalog.step()?;
            for (slot, set) in &sets {
                unit.computed[*slot] = set.items().get(index).cloned().unwrap_or(Value::Null);
            }
            rows.push(unit.frame(frame).all(&self.outputs)?);
        }
        Ok(())
    }
}

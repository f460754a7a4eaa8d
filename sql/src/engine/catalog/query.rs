//! Compiles the outer parts of a query: `WITH`, set operations, `VALUES`, `ORDER BY` and `LIMIT`.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::HashSet;
use std::rc::Rc;

use postgres_types::Type;
use sqlparser::ast::{
    Cte, Expr, LimitClause, OrderByExpr, OrderByKind, Query, SetExpr, SetOperator, SetQuantifier,
    TableAlias, Value as Literal, Values,
};

use super::names::normalize;
use super::scope::{Frame, Relation, Row, Rows, Scalar, Scope};
use super::types::common_type;
use super::value::Value;
use super::{Result, unsupported};
use crate::engine::{Column, Error};

/// Compares rows by some of their values.
#[derive(Default)]
pub(super) struct SortOrder(Vec<SortKey>);

struct SortKey {
    index: usize,
    is_descending: bool,
    nulls_first: bool,
}

impl SortOrder {
    /// Adds the value at an index as the least significant key.
    pub(super) fn push(&mut self, index: usize, item: &OrderByExpr) {
        let is_descending = item.options.asc == Some(false);
        let nulls_first = item.options.nulls_first.unwrap_or(is_descending);
        self.0.push(SortKey {
            index,
            is_descending,
            nulls_first,
        });
    }

    pub(super) fn compare(&self, left: &[Value], right: &[Value]) -> Ordering {
        let mut orderings = self.0.iter().map(|key| {
            let left = &left[key.index];
            let right = &right[key.index];
            // NULL is the greatest value.
            let is_reversed = if left.is_null() || right.is_null() {
                key.nulls_first
            } else {
                key.is_descending
            };
            if is_reversed {
                right.cmp(left)
            } else {
                left.cmp(right)
            }
        });
        orderings
            .find(|ordering| ordering.is_ne())
            .unwrap_or(Ordering::Equal)
    }
}

impl Scope<'_> {
    pub(super) fn query(&self, query: &Query) -> Result<Relation> {
        if query.fetch.is_some() || !query.locks.is_empty() || query.for_clause.is_some() {
            return Err(unsupported("FETCH or FOR"));
        }
        let mut scope = self.child();
        if let Some(with) = &query.with {
            for table in &with.cte_tables {
                let relation = scope.common_table(table, with.recursive)?;
                scope
                    .common_tables
                    .push((normalize(&table.alias.name), relation));
            }
        }

        let order_by = match query.order_by.as_ref().map(|order_by| &order_by.kind) {
            None => &[][..],
            Some(OrderByKind::Expressions(items)) => items,
            Some(OrderByKind::All(_)) => return Err(unsupported("ORDER BY ALL")),
        };
        let body = match &*query.body {
            SetExpr::Select(select) => scope.select(select, order_by)?,
            body => sorted(scope.set_expression(body)?, order_by)?,
        };

        let count = |expr: Option<&Expr>| match expr {
            Some(expr) => self.coerce(self.scalar(expr)?, &Type::INT8),
            None => Ok(Scalar::constant(Type::INT8, Value::Null)),
        };
        let bounds = match &query.limit_clause {
            None => None,
            Some(LimitClause::LimitOffset {
                limit,
                offset,
                limit_by,
            }) if limit_by.is_empty() => Some((
                count(offset.as_ref().map(|offset| &offset.value))?,
                count(limit.as_ref())?,
            )),
            Some(clause) => return Err(unsupported(clause)),
        };
        Ok(Relation::new(body.columns.clone(), move |frame| {
            let rows = (body.rows)(&frame.child())?;
            let Some((offset, limit)) = &bounds else {
                return Ok(rows);
            };
            let rest = rows.iter().skip(row_count(frame, offset)?.unwrap_or(0));
            Ok(Rc::new(
                rest.take(row_count(frame, limit)?.unwrap_or(usize::MAX))
                    .cloned()
                    .collect(),
            ))
        }))
    }

    fn set_expression(&self, body: &SetExpr) -> Result<Relation> {
        match body {
            SetExpr::Select(select) => self.select(select, &[]),
            SetExpr::Query(query) => self.query(query),
            SetExpr::Values(values) => self.values(values),
            SetExpr::SetOperation {
                left,
                op: SetOperator::Union,
                set_quantifier,
                right,
            } => union(
                self.set_expression(left)?,
                self.set_expression(right)?,
                is_distinct(*set_quantifier)?,
            ),
            SetExpr::SetOperation { op, .. } => Err(unsupported(op)),
            SetExpr::Table(_) => Err(unsupported("TABLE")),
            _ => Err(Error::new(
                "25006",
                "cannot change data in a read-only transaction",
            )),
        }
    }

    fn values(&self, values: &Values) -> Result<Relation> {
        let width = values.rows.first().map_or(0, |row| row.content.len());
        if values.rows.iter().any(|row| row.content.len() != width) {
            return Err(Error::new(
                "42601",
                "VALUES lists must all be the same length",
            ));
        }
        let mut columns = Vec::new();
        let mut rows = vec![Vec::new(); values.rows.len()];
        for index in 0..width {
            let (ty, cells) =
                self.unify(self.scalars(values.rows.iter().map(|row| &row.content[index]))?)?;
            columns.push(Column {
                name: format!("column{}", index + 1),
                ty,
            });
            for (row, cell) in rows.iter_mut().zip(cells) {
                row.push(cell);
            }
        }
        Ok(Relation::new(columns, move |frame| {
            rows.iter()
                .map(|row| frame.all(row))
                .collect::<Result<_>>()
                .map(Rc::new)
        }))
    }

    /// Compiles one table of `WITH`.
    fn common_table(&mut self, table: &Cte, is_recursive: bool) -> Result<Relation> {
        let query = &*table.query;
        let is_bare = query.with.is_none()
            && query.order_by.is_none()
            && query.limit_clause.is_none()
            && query.fetch.is_none();
        let (first, quantifier, step) = match &*query.body {
            SetExpr::SetOperation {
                left,
                op: SetOperator::Union,
                set_quantifier,
                right,
            } if is_recursive && is_bare => (left, set_quantifier, right),
            _ => return renamed(self.query(query)?.with_known_types(), &table.alias),
        };
        let first = renamed(self.set_expression(first)?.with_known_types(), &table.alias)?;
        let is_distinct = is_distinct(*quantifier)?;

        // The recursive term sees the rows of the previous round under the table's name.
        let previous_round = Rc::new(RefCell::new(Rows::default()));
        let readable = previous_round.clone();
        let working_table = Relation::new(first.columns.clone(), move |_| {
            Ok(readable.borrow().clone())
        });
        self.common_tables
            .push((normalize(&table.alias.name), working_table));
        let step = self.set_expression(step)?;
        let (_, working_table) = self.common_tables.pop().expect("pushed above");
        if Rc::strong_count(&working_table.rows) == 1 {
            // The second term does not refer to the table.
            return union(first, step, is_distinct);
        }
        common_columns(&first, &step)?;

        Ok(Relation::new(first.columns.clone(), move |frame| {
            let mut all = Vec::new();
            let mut seen = HashSet::new();
            let mut round = converted(frame, &first, &first.columns)?;
            loop {
                round.retain(|row| !is_distinct || seen.insert(row.clone()));
                if round.is_empty() {
                    return Ok(Rc::new(all));
                }
                all.extend_from_slice(&round);
                previous_round.replace(Rc::new(round));
                round = converted(frame, &step, &first.columns)?;
            }
        }))
    }
}

/// Applies the column names of an alias.
pub(super) fn renamed(mut relation: Relation, alias: &TableAlias) -> Result<Relation> {
    if alias.columns.len() > relation.columns.len() {
        return Err(Error::new(
            "42P10",
            format!("too many column names for \"{}\"", alias.name.value),
        ));
    }
    for (column, name) in relation.columns.iter_mut().zip(&alias.columns) {
        column.name = normalize(&name.name);
    }
    Ok(relation)
}

/// Returns the index of the result column that `ORDER BY` or `GROUP BY` refers to by number or name.
pub(super) fn result_column(expr: &Expr, columns: &[Column]) -> Result<Option<usize>> {
    match expr {
        Expr::Identifier(name) => {
            let name = normalize(name);
            let mut indexes = (0..columns.len()).filter(|index| columns[*index].name == name);
            match (indexes.next(), indexes.next()) {
                (index, None) => Ok(index),
                _ => Err(Error::new(
                    "42702",
                    format!("column reference \"{name}\" is ambiguous"),
                )),
            }
        }
        Expr::Value(literal) => match &literal.value {
            Literal::Number(number, _) => match number.parse::<usize>() {
                Ok(number) if (1..=columns.len()).contains(&number) => Ok(Some(number - 1)),
                _ => Err(Error::new(
                    "42P10",
                    format!("position {number} is not in select list"),
                )),
            },
            _ => Ok(None),
        },
        _ => Ok(None),
    }
}

pub(super) fn remove_duplicates(rows: &mut Vec<Row>) {
    let mut seen = HashSet::new();
    rows.retain(|row| seen.insert(row.clone()));
}

fn sorted(relation: Relation, order_by: &[OrderByExpr]) -> Result<Relation> {
    let mut order = SortOrder::default();
    for item in order_by {
        let index = result_column(&item.expr, &relation.columns)?;
        order.push(
            index.ok_or_else(|| unsupported(format!("ORDER BY {}", item.expr)))?,
            item,
        );
    }
    Ok(Relation::new(relation.columns.clone(), move |frame| {
        let mut rows = Rc::unwrap_or_clone((relation.rows)(frame)?);
        rows.sort_by(|left, right| order.compare(left, right));
        Ok(Rc::new(rows))
    }))
}

fn is_distinct(quantifier: SetQuantifier) -> Result<bool> {
    match quantifier {
        SetQuantifier::All => Ok(false),
        SetQuantifier::Distinct | SetQuantifier::None => Ok(true),
        _ => Err(unsupported(quantifier)),
    }
}

fn union(left: Relation, right: Relation, is_distinct: bool) -> Result<Relation> {
    let columns = common_columns(&left, &right)?;
    Ok(Relation::new(columns.clone(), move |frame| {
        let mut rows = converted(frame, &left, &columns)?;
        rows.extend(converted(frame, &right, &columns)?);
        if is_distinct {
            remove_duplicates(&mut rows);
        }
        Ok(Rc::new(rows))
    }))
}

fn common_columns(left: &Relation, right: &Relation) -> Result<Vec<Column>> {
    if left.columns.len() != right.columns.len() {
        return Err(Error::new(
            "42601",
            "each UNION query must have the same number of columns",
        ));
    }
    let pairs = left.columns.iter().zip(&right.columns);
    pairs
        .map(|(left, right)| {
            Ok(Column {
                name: left.name.clone(),
                ty: common_type([&left.ty, &right.ty])?,
            })
        })
        .collect()
}

/// Returns the rows of a relation with the types of these columns.
fn converted(frame: &Frame<'_>, relation: &Relation, columns: &[Column]) -> Result<Vec<Row>> {
    let convert = |row: &Row| {
        frame.catalog.step()?;
        let cast = |index: usize| {
            frame.catalog.cast(
                row[index].clone(),
                &relation.columns[index].ty,
                &columns[index].ty,
            )
        };
        (0..row.len()).map(cast).collect()
    };
    (relation.rows)(frame)?.iter().map(convert).collect()
}

fn row_count(frame: &Frame<'_>, count: &Scalar) -> Result<Option<usize>> {
    match frame.value(count)? {
        Value::Null => Ok(None),
        count => usize::try_from(count.int())
            .map(Some)
            .map_err(|_| Error::new("2201W", "LIMIT and OFFSET must not be negative")),
    }
}

//! Compiles `FROM` and `WHERE` into joins from left to right.
//!
//! Each condition is applied at the first join that has all of its columns. If one is an equality
//! between the two sides, the right rows are looked up in a hash table.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use postgres_types::Type;
use sqlparser::ast::{
    BinaryOperator, Expr, JoinConstraint, JoinOperator, TableAlias, TableFactor, TableWithJoins,
};

use super::functions::unnamed_arguments;
use super::names::{self, normalize, parts};
use super::objects::is_system_schema;
use super::query::renamed;
use super::scope::{Field, Frame, Relation, Row, Scalar, Scope};
use super::value::Value;
use super::{Result, unsupported};
use crate::engine::{Column, Error};

/// The rows of `FROM` that satisfy `WHERE`.
#[derive(Default)]
pub(super) struct Joins {
    /// The conditions that refer to no table of this query.
    preconditions: Vec<Scalar>,
    steps: Vec<Step>,
}

/// Joins one more table to the rows so far.
struct Step {
    source: Relation,
    /// The index of the table's first field.
    start: usize,
    /// True if the source depends on the left row.
    is_lateral: bool,
    /// True for `LEFT JOIN`.
    is_outer: bool,
    /// Two expressions that must be equal: one of the left row, and one of the right row.
    key: Option<(Scalar, Scalar)>,
    conditions: Vec<Scalar>,
    /// The conditions of `WHERE` for an outer join. They also apply to rows without a match.
    filters: Vec<Scalar>,
}

/// An expression, and the fields that it refers to.
pub(super) type Tracked = (Scalar, BTreeSet<usize>);

impl Scope<'_> {
    /// Adds the fields of the tables to this scope.
    pub(super) fn from(
        &mut self,
        tables: &[TableWithJoins],
        selection: Option<&Expr>,
    ) -> Result<Joins> {
        let mut joins = Joins::default();
        for table in tables {
            joins.steps.push(self.add_table(&table.relation, false)?);
            for join in &table.joins {
                let (constraint, is_outer) = match &join.join_operator {
                    JoinOperator::Join(on)
                    | JoinOperator::Inner(on)
                    | JoinOperator::CrossJoin(on) => (on, false),
                    JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (on, true),
                    _ => return Err(unsupported("a join other than an inner or a left one")),
                };
                let mut step = self.add_table(&join.relation, is_outer)?;
                self.constrain(&mut step, constraint)?;
                joins.steps.push(step);
            }
        }

        for expr in selection.map(conjuncts).unwrap_or_default() {
            let (condition, used) = self.tracking(|| self.condition(expr))?;
            let step = used
                .last()
                .and_then(|last| joins.steps.iter_mut().rfind(|step| step.start <= *last));
            match step {
                None => joins.preconditions.push(condition),
                Some(step) if step.is_outer => step.filters.push(condition),
                Some(step) => self.add_condition(step, expr, condition)?,
            }
        }
        Ok(joins)
    }

    fn constrain(&mut self, step: &mut Step, constraint: &JoinConstraint) -> Result<()> {
        match constraint {
            JoinConstraint::None => {}
            JoinConstraint::Natural => return Err(unsupported("NATURAL JOIN")),
            JoinConstraint::On(expr) => {
                for expr in conjuncts(expr) {
                    self.add_condition(step, expr, self.condition(expr)?)?;
                }
            }
            JoinConstraint::Using(names) => {
                for name in names.iter().map(parts) {
                    let mut right_fields = step.start..self.fields.len();
                    let right = right_fields
                        .find(|index| name.first() == Some(&self.fields[*index].column.name));
                    let right = right
                        .ok_or_else(|| Error::new("42703", "a column of USING does not exist"))?;
                    self.fields[right].is_merged = true;
                    step.conditions.push(self.binary(
                        self.column(&name)?,
                        "=",
                        self.field(right, 0),
                    )?);
                }
            }
        }
        Ok(())
    }

    fn add_condition(&self, step: &mut Step, expr: &Expr, condition: Scalar) -> Result<()> {
        step.conditions.push(condition);
        let Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        } = expr
        else {
            return Ok(());
        };
        // Compiling a subquery twice would double the work at each level of nesting.
        let is_column =
            |expr: &Expr| matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
        if step.key.is_some() || step.start == 0 || !is_column(left) || !is_column(right) {
            return Ok(());
        }

        let mut sides: [Tracked; 2] = [
            self.tracking(|| self.scalar(left))?,
            self.tracking(|| self.scalar(right))?,
        ];
        sides.sort_by_key(|(_, used)| used.first().copied());
        let [(left, left_used), (right, right_used)] = sides;
        let is_right =
            |used: &BTreeSet<usize>| used.first().is_some_and(|index| *index >= step.start);
        if !is_right(&left_used) && is_right(&right_used) {
            let ty = super::types::common_type([&left.ty, &right.ty])?;
            step.key = Some((self.cast(left, &ty), self.cast(right, &ty)));
        }
        Ok(())
    }

    fn add_table(&mut self, factor: &TableFactor, is_outer: bool) -> Result<Step> {
        let ((name, source, alias), used) = self.tracking(|| self.source(factor))?;
        let (table, source) = match alias {
            Some(alias) => (normalize(&alias.name), renamed(source, alias)?),
            None => (name, source),
        };
        let start = self.fields.len();
        for column in source.columns.iter().cloned() {
            self.fields.push(Field {
                table: table.clone(),
                column,
                is_merged: false,
            });
        }
        let is_lateral = !used.is_empty();
        Ok(Step {
            source,
            start,
            is_lateral,
            is_outer,
            key: None,
            conditions: Vec::new(),
            filters: Vec::new(),
        })
    }

    /// Returns the default name of a table in `FROM`, its rows and its alias.
    fn source<'f>(
        &self,
        factor: &'f TableFactor,
    ) -> Result<(String, Relation, Option<&'f TableAlias>)> {
        let (name, arguments, alias, with_ordinality) = match factor {
            TableFactor::Table {
                name,
                alias,
                args: None,
                version: None,
                sample: None,
                ..
            } => {
                let mut name = parts(name);
                let relation = self.table(&name)?;
                return Ok((name.pop().unwrap_or_default(), relation, alias.as_ref()));
            }
            TableFactor::Derived {
                lateral,
                subquery,
                alias,
                sample: None,
            } => {
                let relation = match self.parent {
                    Some(parent) if !lateral => parent.query(subquery)?.nested(1),
                    _ => self.query(subquery)?,
                };
                return Ok((String::new(), relation.with_known_types(), alias.as_ref()));
            }
            TableFactor::Table {
                name,
                alias,
                args: Some(args),
                with_ordinality,
                ..
            } => (
                parts(name).pop(),
                unnamed_arguments(&args.args)?,
                alias,
                with_ordinality,
            ),
            TableFactor::Function {
                name,
                alias,
                args,
                with_ordinality,
                ..
            } => (
                parts(name).pop(),
                unnamed_arguments(args)?,
                alias,
                with_ordinality,
            ),
            TableFactor::UNNEST {
                alias,
                array_exprs,
                with_ordinality,
                with_offset: false,
                ..
            } => (
                Some("unnest".to_owned()),
                array_exprs.iter().collect(),
                alias,
                with_ordinality,
            ),
            _ => return Err(unsupported(factor)),
        };
        let name = name.unwrap_or_default();
        let column_name = alias
            .as_ref()
            .map_or_else(|| name.clone(), |alias| normalize(&alias.name));
        let relation = self.function_table(&name, self.scalars(arguments)?, column_name)?;
        Ok((
            name,
            if *with_ordinality {
                numbered(relation)
            } else {
                relation
            },
            alias.as_ref(),
        ))
    }

    fn table(&self, name: &[String]) -> Result<Relation> {
        for (level, scope) in self.levels().enumerate() {
            let common = scope
                .common_tables
                .iter()
                .rfind(|(candidate, _)| name == std::slice::from_ref(candidate));
            if let Some((_, relation)) = common {
                return Ok(relation.clone().nested(level));
            }
        }
        let class = self.catalog.class_named(name)?;
        if !is_system_schema(class.schema) {
            return Err(unsupported(format!("the table {}", class.name))
                .with_hint("Query the catalog and the data separately."));
        }
        let oid = class.oid;
        Ok(Relation::new(class.columns.clone(), move |frame| {
            Ok(frame.catalog.rows_of(oid))
        }))
    }

    fn function_table(
        &self,
        name: &str,
        arguments: Vec<Scalar>,
        column_name: String,
    ) -> Result<Relation> {
        let column = |name: &str, ty| Column {
            name: name.to_owned(),
            ty,
        };
        if name == "pg_get_keywords" {
            let rows = || {
                names::keywords()
                    .map(|(word, category)| vec![word.into(), category.into()])
                    .collect()
            };
            let columns = vec![column("word", Type::TEXT), column("catcode", Type::CHAR)];
            return Ok(Relation::new(columns, move |_| Ok(Rc::new(rows()))));
        }

        // Any other function is a table of one row.
        let Some((ty, set)) = self.set_function(name, &arguments)? else {
            let scalar = self.function(name, arguments)?;
            let columns = vec![column(&column_name, scalar.ty.clone())];
            return Ok(Relation::new(columns, move |frame| {
                Ok(Rc::new(vec![vec![frame.value(&scalar)?]]))
            }));
        };
        let is_record = ty == Type::RECORD;
        let columns = if is_record {
            vec![column("x", Type::INT2), column("n", Type::INT4)]
        } else {
            vec![column(&column_name, ty)]
        };
        Ok(Relation::new(columns, move |frame| {
            let row = |item: &Value| {
                if is_record {
                    item.items().to_vec()
                } else {
                    vec![item.clone()]
                }
            };
            Ok(Rc::new(
                frame.value(&set)?.items().iter().map(row).collect(),
            ))
        }))
    }
}

/// Implements `WITH ORDINALITY`.
fn numbered(relation: Relation) -> Relation {
    let mut columns = relation.columns.clone();
    columns.push(Column {
        name: "ordinality".to_owned(),
        ty: Type::INT8,
    });
    Relation::new(columns, move |frame| {
        let mut rows = Rc::unwrap_or_clone((relation.rows)(frame)?);
        for (row, number) in rows.iter_mut().zip(1..) {
            row.push(Value::Int(number));
        }
        Ok(Rc::new(rows))
    })
}

/// Splits a condition at `AND`.
fn conjuncts(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Nested(inner) => conjuncts(inner),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::And,
            right,
        } => [conjuncts(left), conjuncts(right)].concat(),
        _ => vec![expr],
    }
}

impl Joins {
    pub(super) fn run(&self, frame: &Frame<'_>) -> Result<Vec<Row>> {
        let mut rows = if frame.satisfies(&self.preconditions)? {
            vec![Row::new()]
        } else {
            Vec::new()
        };
        for step in &self.steps {
            let mut joined = Vec::new();
            if step.is_lateral {
                for left in &rows {
                    step.join(frame, std::slice::from_ref(left), &mut joined)?;
                }
            } else if !rows.is_empty() {
                step.join(frame, &rows, &mut joined)?;
            }
            rows = joined;
        }
        Ok(rows)
    }
}

impl Step {
    /// Joins left rows for which the source has the same rows. There must be at least one.
    fn join(&self, frame: &Frame<'_>, lefts: &[Row], joined: &mut Vec<Row>) -> Result<()> {
        let rights = (self.source.rows)(&frame.with_row(&lefts[0]))?;
        let width = self.start + self.source.columns.len();
        let mut row = vec![Value::Null; width];

        // Without a key, all right rows are in the same bucket.
        let mut buckets = HashMap::<Value, Vec<&Row>>::new();
        match &self.key {
            None => drop(buckets.insert(Value::Null, rights.iter().collect())),
            Some((_, right_key)) => {
                for right in rights.iter() {
                    frame.catalog.step()?;
                    row[self.start..].clone_from_slice(right);
                    buckets
                        .entry(frame.with_row(&row).value(right_key)?)
                        .or_default()
                        .push(right);
                }
            }
        }

        for left in lefts {
            row[..self.start].clone_from_slice(left);
            let key = match &self.key {
                Some((left_key, _)) => frame.with_row(left).value(left_key)?,
                None => Value::Null,
            };
            let mut has_match = false;
            for right in buckets.get(&key).into_iter().flatten() {
                frame.catalog.step()?;
                row[self.start..].clone_from_slice(right);
                if frame.with_row(&row).satisfies(&self.conditions)? {
                    has_match = true;
                    self.emit(frame, &row, joined)?;
                }
            }
            if self.is_outer && !has_match {
                row[self.start..].fill(Value::Null);
                self.emit(frame, &row, joined)?;
            }
        }
        Ok(())
    }

    fn emit(&self, frame: &Frame<'_>, row: &[Value], joined: &mut Vec<Row>) -> Result<()> {
        if frame.with_row(row).satisfies(&self.filters)? {
            joined.push(row.to_vec());
        }
        Ok(())
    }
}

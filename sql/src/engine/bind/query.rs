//! Whole queries: `WITH`, set operations, `VALUES` and `LIMIT`.

use std::cmp::Ordering;

use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};

use super::call::direction;
use super::coerce::common_type;
use super::expr::{Special, forbid};
use super::from::rename;
use super::scope::Scope;
use super::select::result_column;
use super::subquery::forbid_correlated;
use super::{Binder, COLUMNS_MAX, Field, NamedQuery, Relation, name_of, read_only, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::aggregate::Fold;
use crate::engine::plan::{ColumnId, Comparison, Expr, JoinKind, Node, Op, Plan, Step, StepKind};
use crate::engine::types::Type;

fn names_and_types(fields: &[Field]) -> Vec<(String, Type)> {
    fields
        .iter()
        .map(|field| (field.name.clone(), field.expr.ty))
        .collect()
}

fn is_all(quantifier: SetQuantifier) -> Result<bool> {
    match quantifier {
        SetQuantifier::All => Ok(true),
        SetQuantifier::Distinct | SetQuantifier::None => Ok(false),
        other => Err(unsupported(other)),
    }
}

impl Binder<'_> {
    /// Binds a query. Its untyped literals become text.
    pub(super) fn typed_query(&mut self, query: &ast::Query) -> Result<Relation> {
        let relation = self.query(query)?;
        Ok(self.untyped_as_text(relation))
    }

    fn untyped_as_text(&mut self, mut relation: Relation) -> Relation {
        let columns = relation.columns();
        for (field, id) in relation.fields.iter_mut().zip(columns) {
            if field.expr.ty == Type::Unknown {
                field.expr.ty = Type::Text;
                self.columns[id].1 = Type::Text;
            }
        }
        relation
    }

    fn query(&mut self, query: &ast::Query) -> Result<Relation> {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause: None,
            settings: None,
            format_clause: None,
            pipe_operators,
        } = query
        else {
            return Err(unsupported(query));
        };
        if !locks.is_empty() {
            return Err(read_only());
        }
        let order_by = match order_by {
            _ if !pipe_operators.is_empty() => return Err(unsupported(query)),
            None => &[][..],
            Some(ast::OrderBy {
                kind: ast::OrderByKind::Expressions(items),
                interpolate: None,
            }) => items,
            Some(other) => return Err(unsupported(other)),
        };

        let enclosing = self.named_queries.len();
        if let Some(with) = with {
            self.with(with)?;
        }
        let mut relation = self.body(body, order_by)?;
        relation.plan = self.limit(relation.plan, limit_clause.as_ref(), fetch.as_ref())?;
        self.named_queries.truncate(enclosing);
        Ok(relation)
    }

    fn body(&mut self, body: &SetExpr, order_by: &[ast::OrderByExpr]) -> Result<Relation> {
        self.count_relation()?;
        self.nested(|binder| {
            let mut relation = match body {
                SetExpr::Select(select) => return binder.select(select, order_by),
                SetExpr::Query(query) => binder.query(query)?,
                SetExpr::Values(values) => binder.values(values)?,
                SetExpr::SetOperation {
                    left,
                    op,
                    set_quantifier,
                    right,
                } => {
                    let left = binder.body(left, &[])?;
                    let right = binder.body(right, &[])?;
                    binder.set_operation(left, *op, is_all(*set_quantifier)?, right)?
                }
                SetExpr::Insert(_)
                | SetExpr::Update(_)
                | SetExpr::Delete(_)
                | SetExpr::Merge(_) => return Err(read_only()),
                SetExpr::Table(_) => return Err(unsupported(body)),
            };

            let mut keys = Vec::new();
            for item in order_by {
                let Some(field) = result_column(&item.expr, &relation.fields, "ORDER BY")? else {
                    return Err(Error::unsupported(
                        "ordering this query by anything but the names or numbers of its columns",
                    ));
                };
                keys.push((binder.comparable(field.expr.clone())?, direction(item)?));
            }
            relation.plan = relation.plan.then(Node::Sort(keys));
            Ok(relation)
        })
    }

    fn limit(
        &mut self,
        plan: Plan,
        clause: Option<&ast::LimitClause>,
        fetch: Option<&ast::Fetch>,
    ) -> Result<Plan> {
        let (limit, offset) = match clause {
            None if fetch.is_none() => return Ok(plan),
            None => (None, None),
            Some(ast::LimitClause::LimitOffset {
                limit,
                offset,
                limit_by,
            }) if limit_by.is_empty() => (limit.as_ref(), offset.as_ref()),
            Some(other) => return Err(unsupported(other)),
        };
        let mut number = |expr: Option<&ast::Expr>, default: Expr, place: &str| match expr {
            Some(expr) => {
                let number =
                    self.within(Scope::default(), |binder| binder.row_count(expr, place))?;
                if number.ty.is_number() {
                    self.cast(number, Type::Int8)
                } else {
                    self.coerce(number, Type::Int8, place)
                }
            }
            None => Ok(default),
        };
        let offset = number(
            offset.map(|offset| &offset.value),
            Expr::null(Type::Int8),
            "OFFSET",
        )?;
        let count = match fetch {
            None => number(limit, Expr::null(Type::Int8), "LIMIT")?,
            Some(ast::Fetch {
                with_ties: false,
                percent: false,
                quantity,
            }) if limit.is_none() => number(quantity.as_ref(), Expr::int(1), "FETCH")?,
            Some(other) => return Err(unsupported(other)),
        };
        Ok(plan.then(Node::Limit { offset, count }))
    }

    fn values(&mut self, values: &ast::Values) -> Result<Relation> {
        if values.explicit_row || values.value_keyword {
            return Err(unsupported(values));
        }
        let rows = values.rows.iter().map(|row| self.exprs(&row.content));
        let mut rows = rows.collect::<Result<Vec<_>>>()?;
        let width = rows.first().map_or(0, Vec::len);
        if width > COLUMNS_MAX || rows.iter().any(|row| row.len() != width) {
            return Err(Error::new(
                code::SYNTAX_ERROR,
                "VALUES lists must all be the same length",
            ));
        }

        let mut columns = Vec::new();
        for index in 0..width {
            let ty = common_type("VALUES", rows.iter().map(|row| row[index].ty))?;
            for row in &mut rows {
                forbid(&row[index], Special::ALL, "VALUES")?;
                forbid_correlated(&row[index])?;
                row[index] = self.cast(row[index].clone(), ty)?;
            }
            columns.push((format!("column{}", index + 1), ty));
        }
        let (columns, fields) = self.define_all(&columns);
        Ok(Relation {
            plan: Plan::leaf(Node::Values { columns, rows }),
            fields,
        })
    }

    /// Converts the columns of a query to the types of a set operation.
    fn convert(
        &mut self,
        relation: Relation,
        columns: &[(String, Type)],
    ) -> Result<(Plan, Vec<ColumnId>)> {
        let mut definitions = Vec::new();
        let mut converted = Vec::new();
        for (field, (name, ty)) in relation.fields.into_iter().zip(columns) {
            let mut expr = self.cast(field.expr, *ty)?;
            if expr.as_column().is_none() {
                expr = self.define_as(name, expr, &mut definitions);
            }
            converted.extend(expr.as_column());
        }
        Ok((relation.plan.then(Node::Compute(definitions)), converted))
    }

    /// Returns the names and types of the columns of a set operation.
    fn common_columns(
        left: &[Field],
        operator: SetOperator,
        right: &[Field],
    ) -> Result<Vec<(String, Type)>> {
        if left.len() != right.len() {
            return Err(Error::new(
                code::SYNTAX_ERROR,
                format!("each {operator} query must have the same number of columns"),
            ));
        }
        let column = |(left, right): (&Field, &Field)| {
            Ok((
                left.name.clone(),
                common_type(&operator.to_string(), [left.expr.ty, right.expr.ty])?,
            ))
        };
        left.iter().zip(right).map(column).collect()
    }

    fn union(
        &mut self,
        left: Relation,
        operator: SetOperator,
        right: Relation,
    ) -> Result<Relation> {
        let common = Self::common_columns(&left.fields, operator, &right.fields)?;
        let (left, left_columns) = self.convert(left, &common)?;
        let (right, right_columns) = self.convert(right, &common)?;
        let (columns, fields) = self.define_all(&common);
        Ok(Relation {
            plan: left.with(
                right,
                Node::Union {
                    columns,
                    sources: vec![left_columns, right_columns],
                },
            ),
            fields,
        })
    }

    fn set_operation(
        &mut self,
        left: Relation,
        operator: SetOperator,
        is_all: bool,
        right: Relation,
    ) -> Result<Relation> {
        match operator {
            SetOperator::Union => {
                let union = self.union(left, operator, right)?;
                return if is_all {
                    Ok(union)
                } else {
                    self.distinct(union)
                };
            }
            SetOperator::Minus => return Err(unsupported(operator)),
            SetOperator::Intersect | SetOperator::Except => {}
        }

        // Count how often each distinct row occurs on each side.
        let [left, right] = [(left, true), (right, false)].map(|(mut side, is_left)| {
            let (id, expr) = self.define("is_left", Type::Bool);
            side.fields.push(Field {
                name: "is_left".to_owned(),
                expr,
            });
            side.plan = side
                .plan
                .then(Node::Compute(vec![(id, Expr::bool(is_left))]));
            side
        });
        let mut union = self.union(left, operator, right)?;
        let is_left = union.fields.pop().expect("the column was added").expr;
        let Relation { mut plan, fields } = self.distinct(union)?;
        let Node::Aggregate { aggregates, .. } = &mut plan.node else {
            unreachable!("DISTINCT is an aggregation")
        };
        let [on_left, on_right] = [false, true].map(|is_right| {
            let mut count = Expr::bool(true).folded("count", Fold::Count, Vec::new(), Type::Int8);
            count.args[0] = is_left.clone().negated_if(is_right);
            self.define_as("count", count, aggregates)
        });

        // Return each row as often as the operation requires.
        let copies = match (operator, is_all) {
            (SetOperator::Intersect, _) => Expr::new(
                Op::Extreme(Ordering::Less),
                vec![on_left, on_right],
                Type::Int8,
            ),
            (_, true) => self.call("-", vec![on_left, on_right])?,
            (_, false) => on_left.only_if(&on_right.compare(Comparison::Equal, Expr::int(0))),
        };
        let node = if is_all {
            let series = self.call("generate_series", vec![Expr::int(1), copies])?;
            Node::Expand {
                calls: vec![(vec![self.define("copy", Type::Int8).0], series)],
                ordinality: None,
                keeps_empty: false,
            }
        } else {
            Node::Filter(vec![copies.compare(Comparison::Greater, Expr::int(0))])
        };
        Ok(Relation {
            plan: plan.then(node),
            fields,
        })
    }

    fn with(&mut self, with: &ast::With) -> Result<()> {
        let first = self.named_queries.len();
        // With RECURSIVE, each name is in scope in all queries of the clause.
        if with.recursive {
            for query in &with.cte_tables {
                self.named_queries.push(NamedQuery {
                    name: name_of(&query.alias.name)?,
                    step: None,
                    columns: Vec::new(),
                });
            }
        }
        for query in &with.cte_tables {
            let name = name_of(&query.alias.name)?;
            if self.named_queries[first..]
                .iter()
                .any(|known| known.name == name && known.step.is_some())
            {
                return Err(Error::new(
                    code::DUPLICATE_ALIAS,
                    format!("WITH query name \"{name}\" specified more than once"),
                ));
            }
            if query.from.is_some() {
                return Err(unsupported(query));
            }
            let mut relation = if with.recursive {
                self.recursive(query)?
            } else {
                self.typed_query(&query.query)?
            };
            rename(&mut relation.fields, &query.alias)?;
            self.check_runs_once(&relation.plan)?;

            let columns = names_and_types(&relation.fields);
            self.named_queries.push(NamedQuery {
                name,
                step: Some(self.steps.len()),
                columns,
            });
            self.steps.push(Step {
                kind: StepKind::Table { uses: 0 },
                outputs: relation.columns(),
                plan: relation.plan,
            });
        }
        Ok(())
    }

    fn recursive(&mut self, query: &ast::Cte) -> Result<Relation> {
        let (first, quantifier, repeated) = match (&*query.query, &*query.query.body) {
            (
                ast::Query {
                    with: None,
                    order_by: None,
                    limit_clause: None,
                    fetch: None,
                    locks,
                    ..
                },
                SetExpr::SetOperation {
                    left,
                    op: SetOperator::Union,
                    set_quantifier,
                    right,
                },
            ) if locks.is_empty() => (left, set_quantifier, right),
            _ => return self.typed_query(&query.query),
        };
        let is_all = is_all(*quantifier)?;
        let first = self.body(first, &[])?;
        let mut first = self.untyped_as_text(first);
        let name = rename(&mut first.fields, &query.alias)?;
        let columns = names_and_types(&first.fields);

        // Within the second term, the name stands for the rows of the previous iteration.
        let work_table = self.steps.len();
        self.steps.push(Step {
            kind: StepKind::WorkTable { uses: 0 },
            plan: Plan::unit(),
            outputs: Vec::new(),
        });
        self.named_queries.push(NamedQuery {
            name,
            step: Some(work_table),
            columns: columns.clone(),
        });
        let repeated = self.body(repeated, &[])?;
        self.named_queries.pop();

        if self.steps[work_table].kind == (StepKind::WorkTable { uses: 0 }) {
            return self.set_operation(first, SetOperator::Union, is_all, repeated);
        }
        if self.steps[work_table].kind != (StepKind::WorkTable { uses: 1 })
            || !is_linear(&repeated.plan, work_table)
        {
            let message = "a recursive reference must appear once, and not within an aggregate, a subquery or an outer join";
            return Err(Error::new(code::INVALID_RECURSION, message));
        }
        if Self::common_columns(&first.fields, SetOperator::Union, &repeated.fields)? != columns {
            return Err(Error::new(
                code::DATATYPE_MISMATCH,
                "the terms of a recursive query have different types",
            )
            .with_hint("Cast the output of the non-recursive term."));
        }
        if !is_all {
            for field in &first.fields {
                self.comparable(field.expr.clone())?;
            }
        }

        let (repeated, repeated_columns) = self.convert(repeated, &columns)?;
        let sources = vec![first.columns(), repeated_columns];
        let (columns, fields) = self.define_all(&columns);
        let node = Node::Recursive {
            columns,
            sources,
            work_table,
            is_distinct: !is_all,
        };
        Ok(Relation {
            plan: first.plan.with(repeated, node),
            fields,
        })
    }
}

/// True if the plan reads the work table only in places where PostgreSQL allows it.
fn is_linear(plan: &Plan, work_table: usize) -> bool {
    let reads = |input: &Plan| {
        input.any(&|node| matches!(node, Node::Stored { step, .. } if *step == work_table))
    };
    let forbidden = match &plan.node {
        Node::Aggregate { aggregates, .. } if !aggregates.is_empty() => &plan.inputs[..],
        Node::Join {
            kind: JoinKind::Full,
            ..
        }
        | Node::Recursive { .. } => &plan.inputs[..],
        Node::Join {
            kind: JoinKind::Left,
            ..
        }
        | Node::Lateral { keeps_empty: true }
        | Node::GroupJoin { .. } => &plan.inputs[1..],
        Node::Join {
            kind: JoinKind::Right,
            ..
        } => &plan.inputs[..1],
        _ => &[],
    };
    !forbidden.iter().any(reads) && plan.inputs.iter().all(|input| is_linear(input, work_table))
}

//! Whole queries: their clauses, `VALUES` and `LIMIT`.

use sqlparser::ast::{self, SetExpr};

use super::call::direction;
use super::expr::{Special, forbid};
use super::results::result_column;
use super::scope::Scope;
use super::set::is_all;
use super::subquery::forbid_correlated;
use super::{Binder, COLUMNS_MAX, Relation, read_only, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::{Expr, Node, Plan};
use crate::engine::types::Type;

/// The clauses of a query that PostgreSQL has.
pub(super) struct Syntax<'q> {
    with: Option<&'q ast::With>,
    body: &'q SetExpr,
    order_by: Option<&'q [ast::OrderByExpr]>,
    count: Option<Count<'q>>,
    offset: Option<&'q ast::Expr>,
}

#[derive(Clone, Copy)]
enum Count<'q> {
    Limit(&'q ast::Expr),
    /// Without a number, it is one row.
    Fetch(Option<&'q ast::Expr>),
}

impl<'q> Syntax<'q> {
    /// Rejects the clauses of other databases.
    pub(super) fn of(query: &'q ast::Query) -> Result<Self> {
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
        if !pipe_operators.is_empty() {
            return Err(unsupported(query));
        }

        let (limit, offset) = limit_and_offset(limit_clause.as_ref())?;
        let fetch = fetch.as_ref().map(fetch_count).transpose()?;
        let syntax = Syntax {
            with: with.as_ref(),
            body,
            order_by: order_by.as_ref().map(sort_items).transpose()?,
            count: at_most_one(limit.map(Count::Limit), fetch, "LIMIT")?,
            offset,
        };
        syntax.without_brackets()
    }

    /// Brackets around the whole body do not make a subquery. The clauses within and around them
    /// belong to one query, so `(SELECT ... LIMIT 2) ORDER BY 1` sorts first.
    fn without_brackets(self) -> Result<Self> {
        let SetExpr::Query(inner) = self.body else {
            return Ok(self);
        };
        let inner = Syntax::of(inner)?;
        Ok(Syntax {
            with: at_most_one(self.with, inner.with, "WITH")?,
            body: inner.body,
            order_by: at_most_one(self.order_by, inner.order_by, "ORDER BY")?,
            count: at_most_one(self.count, inner.count, "LIMIT")?,
            offset: at_most_one(self.offset, inner.offset, "OFFSET")?,
        })
    }

    /// Returns the body, unless the query has other clauses.
    pub(super) fn only_body(&self) -> Option<&'q SetExpr> {
        match self {
            Syntax {
                with: None,
                body,
                order_by: None,
                count: None,
                offset: None,
            } => Some(body),
            _ => None,
        }
    }
}

fn at_most_one<T>(first: Option<T>, second: Option<T>, clause: &str) -> Result<Option<T>> {
    if first.is_some() && second.is_some() {
        return Err(Error::new(
            code::SYNTAX_ERROR,
            format!("multiple {clause} clauses not allowed"),
        ));
    }
    Ok(first.or(second))
}

fn sort_items(clause: &ast::OrderBy) -> Result<&[ast::OrderByExpr]> {
    match clause {
        ast::OrderBy {
            kind: ast::OrderByKind::Expressions(items),
            interpolate: None,
        } => Ok(items),
        other => Err(unsupported(other)),
    }
}

fn limit_and_offset(
    clause: Option<&ast::LimitClause>,
) -> Result<(Option<&ast::Expr>, Option<&ast::Expr>)> {
    match clause {
        None => Ok((None, None)),
        Some(ast::LimitClause::LimitOffset {
            limit,
            offset,
            limit_by,
        }) if limit_by.is_empty() => {
            // The word ROWS after an offset has no meaning.
            let offset = offset.as_ref().map(|ast::Offset { value, rows: _ }| value);
            Ok((limit.as_ref(), offset))
        }
        Some(other) => Err(unsupported(other)),
    }
}

fn fetch_count(clause: &ast::Fetch) -> Result<Count<'_>> {
    match clause {
        ast::Fetch {
            with_ties: false,
            percent: false,
            quantity,
        } => Ok(Count::Fetch(quantity.as_ref())),
        other => Err(unsupported(other)),
    }
}

impl Binder<'_> {
    /// Binds a query. Its untyped literals and parameters become text.
    pub(super) fn typed_query(&mut self, query: &ast::Query) -> Result<Relation> {
        let relation = self.query(query)?;
        self.untyped_as_text(relation)
    }

    pub(super) fn untyped_as_text(&mut self, mut relation: Relation) -> Result<Relation> {
        let columns = relation.columns();
        for (field, id) in relation.fields.iter_mut().zip(columns) {
            if field.expr.ty == Type::Unknown {
                self.infer_result_column(&field.expr, Type::Text)?;
                field.expr.ty = Type::Text;
                self.columns[id].1 = Type::Text;
            }
        }
        Ok(relation)
    }

    fn query(&mut self, query: &ast::Query) -> Result<Relation> {
        let Syntax {
            with,
            body,
            order_by,
            count,
            offset,
        } = Syntax::of(query)?;

        // The names of WITH are in scope until the end of this query.
        let enclosing = self.named_queries.len();
        if let Some(with) = with {
            self.with(with)?;
        }
        let mut relation = self.body(body, order_by.unwrap_or_default())?;
        if count.is_some() || offset.is_some() {
            relation.plan = relation.plan.then(self.limit(count, offset)?);
        }
        self.named_queries.truncate(enclosing);
        Ok(relation)
    }

    pub(super) fn body(
        &mut self,
        body: &SetExpr,
        order_by: &[ast::OrderByExpr],
    ) -> Result<Relation> {
        self.count_relation()?;
        self.nested(|binder| {
            let relation = match body {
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
            binder.sort_by_columns(relation, order_by)
        })
    }

    /// Binds the `ORDER BY` of a query that is no `SELECT`.
    fn sort_by_columns(
        &mut self,
        mut relation: Relation,
        order_by: &[ast::OrderByExpr],
    ) -> Result<Relation> {
        let mut keys = Vec::new();
        for item in order_by {
            let (expr, direction) = direction(item)?;
            let Some(index) = result_column(expr, &relation.fields, "ORDER BY")? else {
                return Err(Error::unsupported(
                    "ordering this query by anything but the names or numbers of its columns",
                ));
            };
            keys.push((
                self.comparable(relation.fields[index].expr.clone())?,
                direction,
            ));
        }
        relation.plan = relation.plan.then(Node::Sort(keys));
        Ok(relation)
    }

    fn limit(&mut self, count: Option<Count<'_>>, offset: Option<&ast::Expr>) -> Result<Node> {
        let offset = match offset {
            None => Expr::null(Type::Int8),
            Some(offset) => self.limit_number(offset, "OFFSET")?,
        };
        let count = match count {
            None => Expr::null(Type::Int8),
            Some(Count::Limit(count)) => self.limit_number(count, "LIMIT")?,
            Some(Count::Fetch(Some(count))) => self.limit_number(count, "FETCH")?,
            Some(Count::Fetch(None)) => Expr::int(1),
        };
        Ok(Node::Limit { offset, count })
    }

    /// Binds a number of rows. A fraction is rounded.
    fn limit_number(&mut self, expr: &ast::Expr, place: &str) -> Result<Expr> {
        let number = self.within(Scope::default(), |binder| binder.row_count(expr, place))?;
        if number.ty.is_number() {
            return self.cast(number, Type::Int8);
        }
        self.coerce(number, Type::Int8, place)
    }

    fn values(&mut self, values: &ast::Values) -> Result<Relation> {
        let mut rows = self.rows(values)?;
        let width = rows.first().map_or(0, Vec::len);
        if width > COLUMNS_MAX || rows.iter().any(|row| row.len() != width) {
            return Err(Error::new(
                code::SYNTAX_ERROR,
                "VALUES lists must all be the same length",
            ));
        }

        // Each column gets the common type of its values.
        let mut columns = Vec::new();
        for index in 0..width {
            let written = rows.iter().map(|row| row[index].clone()).collect();
            let (converted, ty) = self.unify("VALUES", written)?;
            for (row, value) in rows.iter_mut().zip(converted) {
                row[index] = value;
            }
            columns.push((format!("column{}", index + 1), ty));
        }
        let (columns, fields) = self.define_all(&columns);
        let plan = Plan::leaf(Node::Values { columns, rows });
        Ok(Relation { plan, fields })
    }

    fn rows(&mut self, values: &ast::Values) -> Result<Vec<Vec<Expr>>> {
        let ast::Values {
            explicit_row: false,
            value_keyword: false,
            rows,
        } = values
        else {
            return Err(unsupported(values));
        };
        let mut bound = Vec::new();
        for ast::Parens {
            opening_token: _,
            content,
            closing_token: _,
        } in rows
        {
            bound.push(self.exprs(content)?);
        }
        for value in bound.iter().flatten() {
            forbid(value, Special::ALL, "VALUES")?;
            forbid_correlated(value)?;
        }
        Ok(bound)
    }
}

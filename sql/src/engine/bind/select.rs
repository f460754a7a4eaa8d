//! One `SELECT` with its `ORDER BY`. The clauses are planned in the order in which they apply.

use sqlparser::ast::{self, SelectItem};

use super::call::direction;
use super::expr::{Special, forbid};
use super::group::Grouping;
use super::literal::{column_name, signed_number};
use super::window::row_number;
use super::{
    Binder, COLUMNS_MAX, Field, Relation, name_of, path_of, read_only, syntax_error, unsupported,
};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::{Body, Function};
use crate::engine::plan::{Comparison, Direction, Expr, Node, Op, Plan};
use crate::engine::types::Type;

/// The expressions of a `SELECT` that are evaluated after `WHERE`.
struct Clauses {
    fields: Vec<Field>,
    grouping: Option<Grouping>,
    having: Option<Expr>,
    distinct_on: Vec<Expr>,
    order: Vec<(Expr, Direction)>,
}

impl Clauses {
    fn expressions(&mut self) -> Vec<&mut Expr> {
        let fields = self.fields.iter_mut().map(|field| &mut field.expr);
        let keys = self.order.iter_mut().map(|(key, _)| key);
        fields
            .chain(&mut self.having)
            .chain(&mut self.distinct_on)
            .chain(keys)
            .collect()
    }
}

/// Returns the result column that a number or a plain name refers to.
pub(crate) fn result_column<'f>(
    expr: &ast::Expr,
    fields: &'f [Field],
    clause: &str,
) -> Result<Option<&'f Field>> {
    if let Some(digits) = signed_number(expr) {
        let field = digits
            .parse::<usize>()
            .ok()
            .and_then(|number| fields.get(number.checked_sub(1)?));
        let message = format!("{clause} position {digits} is not in select list");
        return field
            .map(Some)
            .ok_or_else(|| Error::new(code::INVALID_COLUMN_REFERENCE, message));
    }
    match expr {
        ast::Expr::Nested(inner) => result_column(inner, fields, clause),
        ast::Expr::Value(value) if !matches!(value.value, ast::Value::Placeholder(_)) => {
            Err(Error::new(
                code::SYNTAX_ERROR,
                format!("non-integer constant in {clause}"),
            ))
        }
        ast::Expr::Identifier(name) => {
            let name = name_of(name)?;
            let mut matching = fields.iter().filter(|field| field.name == name);
            let first = matching.next();
            if matching.any(|other| Some(&other.expr) != first.map(|first| &first.expr)) {
                return Err(Error::new(
                    code::AMBIGUOUS_COLUMN,
                    format!("{clause} \"{name}\" is ambiguous"),
                ));
            }
            Ok(first)
        }
        _ => Ok(None),
    }
}

/// Rejects the clauses of other databases.
fn check_clauses(select: &ast::Select) -> Result<()> {
    let ast::Select {
        select_token: _,
        optimizer_hints: _,
        distinct: _,
        select_modifiers: None,
        top: None,
        top_before_distinct: _,
        projection: _,
        exclude: None,
        into,
        from: _,
        lateral_views,
        prewhere: None,
        selection: _,
        connect_by,
        group_by: _,
        cluster_by,
        distribute_by,
        sort_by,
        having: _,
        named_window: _,
        qualify: None,
        window_before_qualify: _,
        value_table_mode: None,
        flavor: ast::SelectFlavor::Standard,
    } = select
    else {
        return Err(unsupported(select));
    };
    if into.is_some() {
        return Err(read_only());
    }
    if lateral_views.len()
        + connect_by.len()
        + cluster_by.len()
        + distribute_by.len()
        + sort_by.len()
        > 0
    {
        return Err(unsupported(select));
    }
    Ok(())
}

impl Binder<'_> {
    pub(super) fn select(
        &mut self,
        select: &ast::Select,
        order_by: &[ast::OrderByExpr],
    ) -> Result<Relation> {
        check_clauses(select)?;
        let mut source = self.sources(&select.from)?;
        source.scope.windows.clone_from(&select.named_window);
        let (conditions, mut clauses) = self.within(source.scope, |binder| {
            let conditions = binder.where_clause(select.selection.as_ref())?;
            Ok((conditions, binder.clauses(select, order_by)?))
        })?;
        let mut plan = self.then(source.plan, Node::Filter(conditions))?;

        let has_aggregates = clauses
            .expressions()
            .iter()
            .any(|expr| Special::Aggregate.is_in(expr));
        if has_aggregates || clauses.grouping.is_some() || clauses.having.is_some() {
            let grouping = clauses.grouping.take().unwrap_or_default();
            plan = self.plan_grouping(plan, grouping, &mut clauses.expressions())?;
            plan = self.then(
                plan,
                Node::Filter(clauses.having.take().into_iter().collect()),
            )?;
        }
        plan = self.plan_windows(plan, &mut clauses.expressions())?;
        plan = self.plan_set_returning(plan, &mut clauses.expressions())?;
        plan = self.plan_results(plan, &mut clauses)?;

        let Clauses {
            fields,
            distinct_on,
            mut order,
            ..
        } = clauses;
        let mut relation = Relation { plan, fields };
        if select.distinct == Some(ast::Distinct::Distinct) {
            let before = relation.columns();
            if !order
                .iter()
                .all(|(key, _)| key.as_column().is_some_and(|id| before.contains(&id)))
            {
                let message =
                    "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
                return Err(Error::new(code::INVALID_COLUMN_REFERENCE, message));
            }
            relation = self.distinct(relation)?;
            let renamed: Vec<_> = before
                .into_iter()
                .zip(relation.fields.iter().map(|field| field.expr.clone()))
                .collect();
            for (key, _) in &mut order {
                key.substitute(&renamed);
            }
        } else if !distinct_on.is_empty() {
            relation.plan = self.plan_distinct_on(relation.plan, distinct_on, &order)?;
        }
        relation.plan = relation.plan.then(Node::Sort(order));
        Ok(relation)
    }

    /// Binds the conditions that `AND` joins in a `WHERE` clause.
    fn where_clause(&mut self, clause: Option<&ast::Expr>) -> Result<Vec<Expr>> {
        let mut pending = Vec::from_iter(clause);
        let mut conditions = Vec::new();
        while let Some(next) = pending.pop() {
            match next {
                ast::Expr::Nested(inner) => pending.push(inner),
                ast::Expr::BinaryOp {
                    left,
                    op: ast::BinaryOperator::And,
                    right,
                } => pending.extend([&**right, &**left]),
                ast::Expr::InSubquery {
                    expr,
                    subquery,
                    negated: false,
                } if let ast::Expr::Tuple(row) = &**expr => {
                    let condition = self.nested(|binder| binder.row_in_subquery(row, subquery))?;
                    forbid(&condition, Special::ALL, "WHERE")?;
                    conditions.push(condition);
                }
                other => conditions.push(self.condition(other, "WHERE")?),
            }
        }
        Ok(conditions)
    }

    fn clauses(&mut self, select: &ast::Select, order_by: &[ast::OrderByExpr]) -> Result<Clauses> {
        let fields = self.select_list(&select.projection)?;
        let grouping = self.group_by(&select.group_by, &fields)?;
        let having = select
            .having
            .as_ref()
            .map(|having| self.boolean(having, "HAVING"))
            .transpose()?;
        if let Some(having) = &having {
            forbid(having, &[Special::Window, Special::SetReturning], "HAVING")?;
        }

        let mut key = |expr: &ast::Expr, clause: &str| {
            let key = match result_column(expr, &fields, clause)? {
                Some(field) => field.expr.clone(),
                None => self.expr(expr)?,
            };
            self.comparable(key)
        };
        let mut distinct_on = Vec::new();
        if let Some(ast::Distinct::On(exprs)) = &select.distinct {
            distinct_on = exprs
                .iter()
                .map(|expr| key(expr, "DISTINCT ON"))
                .collect::<Result<_>>()?;
        }
        let order = order_by
            .iter()
            .map(|item| Ok((key(&item.expr, "ORDER BY")?, direction(item)?)));
        let order = order.collect::<Result<_>>()?;
        Ok(Clauses {
            fields,
            grouping,
            having,
            distinct_on,
            order,
        })
    }

    fn select_list(&mut self, items: &[SelectItem]) -> Result<Vec<Field>> {
        let is_plain = |options: &ast::WildcardAdditionalOptions| options.to_string().is_empty();
        let mut fields = Vec::new();
        for item in items {
            match item {
                SelectItem::UnnamedExpr(expr) => fields.push(Field {
                    expr: self.expr(expr)?,
                    name: column_name(expr, &self.subquery_names),
                }),
                SelectItem::ExprWithAlias { expr, alias } => fields.push(Field {
                    expr: self.expr(expr)?,
                    name: name_of(alias)?,
                }),
                SelectItem::Wildcard(options) if is_plain(options) => match self.scopes.last() {
                    Some(scope) if !scope.tables.is_empty() => {
                        fields.extend(scope.fields.iter().cloned())
                    }
                    _ => return Err(syntax_error("*")),
                },
                SelectItem::QualifiedWildcard(
                    ast::SelectItemQualifiedWildcardKind::ObjectName(table),
                    options,
                ) if is_plain(options) => {
                    fields.extend(self.scope_table(&path_of(table)?)?.fields.iter().cloned());
                }
                other => return Err(unsupported(other)),
            }
            if fields.len() > COLUMNS_MAX {
                return Err(Error::new(
                    code::LIMIT_EXCEEDED,
                    format!("a query can have at most {COLUMNS_MAX} columns"),
                ));
            }
        }

        // A literal may stay untyped, so that `UNION` can give it the type of the other side.
        for field in &mut fields {
            if field.expr.as_constant().is_none() {
                field.expr = self.typed(field.expr.clone())?;
            }
        }
        Ok(fields)
    }

    /// Moves the set-returning functions of expressions into an operator.
    pub(super) fn plan_set_returning(
        &mut self,
        plan: Plan,
        exprs: &mut [&mut Expr],
    ) -> Result<Plan> {
        let mut calls = Vec::new();
        for expr in exprs {
            self.extract(expr, Special::SetReturning, &mut calls);
        }
        if calls.is_empty() {
            return Ok(plan);
        }
        for (_, call) in &calls {
            if let Op::Call(Function {
                name,
                body: Body::Set(_, [_, _, ..]),
                ..
            }) = call.op
            {
                return Err(Error::unsupported(format!("{name} outside of FROM")));
            }
        }
        let calls = calls
            .into_iter()
            .map(|(id, call)| (vec![id], call))
            .collect();
        self.then(
            plan,
            Node::Expand {
                calls,
                ordinality: None,
                keeps_empty: false,
            },
        )
    }

    /// Makes a column of each result and each key. Equal expressions share one, so that
    /// `SELECT random() AS r ... ORDER BY r` sorts by the values that it returns.
    fn plan_results(&mut self, plan: Plan, clauses: &mut Clauses) -> Result<Plan> {
        let available = plan.outputs();
        let names: Vec<_> = clauses
            .fields
            .iter()
            .map(|field| field.name.clone())
            .collect();
        let mut definitions = Vec::new();
        for (index, expr) in clauses.expressions().into_iter().enumerate() {
            // A column that was cast to a wider integer needs a new one with that type.
            if expr
                .as_column()
                .is_some_and(|id| available.contains(&id) && self.columns[id].1 == expr.ty)
            {
                continue;
            }
            *expr = match names.get(index) {
                Some(name) if expr.is_volatile() => {
                    let (id, column) = self.define(name, expr.ty);
                    definitions.push((id, expr.clone()));
                    column
                }
                name => self.define_as(
                    name.map_or("key", String::as_str),
                    expr.clone(),
                    &mut definitions,
                ),
            };
        }
        self.then(plan, Node::Compute(definitions))
    }

    /// Keeps the first row of each group.
    fn plan_distinct_on(
        &mut self,
        plan: Plan,
        keys: Vec<Expr>,
        order: &[(Expr, Direction)],
    ) -> Result<Plan> {
        let leading = order
            .iter()
            .take_while(|(key, _)| keys.contains(key))
            .count();
        let is_leading = |key: &Expr| order[..leading].iter().any(|(sorted, _)| sorted == key);
        if leading < order.len() && !keys.iter().all(is_leading) {
            let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
            return Err(Error::new(code::INVALID_COLUMN_REFERENCE, message));
        }
        let (id, number) = self.define("row_number", Type::Int8);
        let numbered = plan.then(Node::Window(vec![(
            id,
            row_number(keys, order[leading..].to_vec()),
        )]));
        Ok(numbered.then(Node::Filter(vec![
            number.compare(Comparison::Equal, Expr::int(1)),
        ])))
    }

    /// Removes duplicate rows.
    pub(super) fn distinct(&mut self, relation: Relation) -> Result<Relation> {
        let Relation { plan, mut fields } = relation;
        if fields.is_empty() {
            return Err(Error::unsupported("DISTINCT without columns"));
        }
        let mut keys = Vec::new();
        for field in &mut fields {
            let key = self.comparable(field.expr.clone())?;
            field.expr = self.define_as(&field.name, key, &mut keys);
        }
        Ok(Relation {
            plan: plan.then(Node::Aggregate {
                keys,
                aggregates: Vec::new(),
            }),
            fields,
        })
    }
}

//! One `SELECT` with its `ORDER BY`. The clauses are planned in the order in which they apply.

use sqlparser::ast::{self, SelectItem};

use super::expr::{Special, forbid};
use super::group::Grouping;
use super::literal::column_name;
use super::results::Results;
use super::{
    Binder, COLUMNS_MAX, Field, Relation, name_of, path_of, read_only, syntax_error, unsupported,
};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::{Expr, Node, Op, Plan};

/// The clauses of a `SELECT` that PostgreSQL has.
struct Syntax<'q> {
    distinct: Option<&'q ast::Distinct>,
    select_list: &'q [SelectItem],
    from: &'q [ast::TableWithJoins],
    condition: Option<&'q ast::Expr>,
    group_by: &'q ast::GroupByExpr,
    having: Option<&'q ast::Expr>,
    windows: &'q [ast::NamedWindowDefinition],
}

impl<'q> Syntax<'q> {
    /// Rejects the clauses of other databases.
    fn of(select: &'q ast::Select) -> Result<Self> {
        let ast::Select {
            select_token: _,
            // Hints are comments.
            optimizer_hints: _,
            distinct,
            select_modifiers: None,
            top: None,
            top_before_distinct: _,
            projection,
            exclude: None,
            into,
            from,
            lateral_views,
            prewhere: None,
            selection,
            connect_by,
            group_by,
            cluster_by,
            distribute_by,
            sort_by,
            having,
            named_window,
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
        let foreign = [
            lateral_views.len(),
            connect_by.len(),
            cluster_by.len(),
            distribute_by.len(),
            sort_by.len(),
        ];
        if foreign != [0; 5] {
            return Err(unsupported(select));
        }
        Ok(Syntax {
            distinct: distinct.as_ref(),
            select_list: projection,
            from,
            condition: selection.as_ref(),
            group_by,
            having: having.as_ref(),
            windows: named_window,
        })
    }
}

/// The expressions of a `SELECT` that are evaluated after `WHERE`.
struct Clauses {
    results: Results,
    grouping: Option<Grouping>,
    having: Option<Expr>,
    /// The keys of the `WINDOW` clause. Even if no function uses them, they must be grouped, and an
    /// aggregate among them groups the query.
    window_keys: Vec<Expr>,
}

impl Clauses {
    fn expressions(&mut self) -> Vec<&mut Expr> {
        let fields = self.results.fields.iter_mut().map(|field| &mut field.expr);
        fields
            .chain(&mut self.having)
            .chain(&mut self.window_keys)
            .collect()
    }

    fn is_grouped(&mut self) -> bool {
        let has_aggregates = self
            .expressions()
            .iter()
            .any(|expr| Special::Aggregate.is_in(expr));
        has_aggregates || self.grouping.is_some() || self.having.is_some()
    }

    /// True if the order of the rows of `FROM` can show in the result, other than among equal sort keys.
    fn observes_order(&mut self) -> bool {
        let is_used_by_call = self.expressions().iter().any(|expr| expr.observes_order());
        is_used_by_call
            || self.results.has_distinct_on()
            || !(self.is_grouped() || self.results.is_sorted())
    }

    /// True if a result that can distinguish equal values is not itself a partition key of every window.
    /// PostgreSQL does not move a condition on it into the query.
    fn has_result_beside_partitions(&self) -> bool {
        let results = self.results.fields.iter().map(|field| &field.expr);
        let (windowed, plain): (Vec<_>, Vec<_>) = results.partition(|it| Special::Window.is_in(it));
        let parts = windowed.into_iter().flat_map(Expr::walk);
        let windows: Vec<_> = parts
            .filter(|it| Special::of(it) == Some(Special::Window))
            .collect();

        let distinguishes = |result: &&Expr| result.walk().any(|it| it.ty.needs_key());
        let is_beside = |result: &Expr| windows.iter().any(|it| !it.partition().contains(result));
        plain.into_iter().filter(distinguishes).any(is_beside)
    }

    /// Returns the keys of `ORDER BY`, of `GROUP BY` and of `DISTINCT`, in this order.
    fn keys(&self) -> Vec<Expr> {
        let mut keys: Vec<_> = self
            .results
            .sort_keys()
            .into_iter()
            .map(|(key, _)| key)
            .collect();
        keys.extend(self.grouping.iter().flat_map(Grouping::keys).cloned());
        keys.extend(self.results.keys().cloned());
        keys
    }
}

/// True if `*` has none of the options of other databases.
fn is_plain(options: &ast::WildcardAdditionalOptions) -> bool {
    matches!(
        options,
        ast::WildcardAdditionalOptions {
            wildcard_token: _,
            opt_ilike: None,
            opt_exclude: None,
            opt_except: None,
            opt_replace: None,
            opt_rename: None,
            opt_alias: None,
        }
    )
}

impl Binder<'_> {
    pub(super) fn select(
        &mut self,
        select: &ast::Select,
        order_by: &[ast::OrderByExpr],
    ) -> Result<Relation> {
        // Bind all clauses with the names of FROM in scope.
        let syntax = Syntax::of(select)?;
        let mut source = self.sources(syntax.from)?;
        source.scope.windows = syntax.windows.to_vec();
        let (conditions, mut clauses) = self.within(source.scope, |binder| {
            let conditions = binder.where_clause(syntax.condition)?;
            Ok((conditions, binder.clauses(&syntax, order_by)?))
        })?;

        if clauses.observes_order() {
            source.plan = self.keep_subquery_order(source.plan);
        }
        let filtered = self.then(source.plan, Node::Filter(conditions))?;
        self.plan_clauses(filtered, clauses)
    }

    /// Each step replaces the calls that it evaluates by its columns, in all later expressions.
    fn plan_clauses(&mut self, mut plan: Plan, mut clauses: Clauses) -> Result<Relation> {
        let mut keys = clauses.keys();
        let has_set_returning_key = keys.iter().any(|key| Special::SetReturning.is_in(key));

        // GROUP BY and HAVING.
        if clauses.is_grouped() {
            let grouping = clauses.grouping.take().unwrap_or_default();
            let mut exprs = clauses.expressions();
            // Only the order of the windows still depends on the keys, and `random()` does not matter to it.
            keys.retain(|key| !key.is_volatile());
            exprs.extend(&mut keys);
            plan = self.plan_grouping(plan, grouping, &mut exprs)?;
            plan = self.then(plan, Node::Filter(Vec::from_iter(clauses.having.take())))?;
        }

        // Window functions see the groups, and not the rows of set-returning functions.
        let is_fenced = clauses.has_result_beside_partitions();
        keys.append(&mut clauses.window_keys);
        plan = self.plan_windows(plan, &mut clauses.expressions(), keys)?;
        let mut relation = self.plan_results(plan, clauses.results, has_set_returning_key)?;
        if is_fenced {
            relation.plan = relation.plan.fenced();
        }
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
                } => {
                    pending.extend([&**right, &**left]);
                }
                other => conditions.push(self.where_condition(other)?),
            }
        }
        Ok(conditions)
    }

    /// Here `IN (SELECT ...)` can be a join, because NULL and false mean the same.
    fn where_condition(&mut self, condition: &ast::Expr) -> Result<Expr> {
        if let ast::Expr::In {
            expr,
            target: ast::InTarget::Subquery(subquery),
            negated: false,
            global: false,
        } = condition
        {
            let bound = self.nested(|binder| binder.in_condition(expr, subquery))?;
            forbid(&bound, Special::ALL, "WHERE")?;
            return Ok(bound);
        }
        self.condition(condition, "WHERE")
    }

    fn clauses(&mut self, syntax: &Syntax<'_>, order_by: &[ast::OrderByExpr]) -> Result<Clauses> {
        let mut results = Results::new(self.select_list(syntax.select_list)?);
        let grouping = self.group_by(syntax.group_by, syntax.select_list, &mut results.fields)?;
        let having = syntax
            .having
            .map(|having| self.having(having))
            .transpose()?;
        self.result_keys(&mut results, order_by, syntax.distinct)?;
        let window_keys = self.window_clause(syntax.windows)?;
        Ok(Clauses {
            results,
            grouping,
            having,
            window_keys,
        })
    }

    fn having(&mut self, condition: &ast::Expr) -> Result<Expr> {
        let bound = self.boolean(condition, "HAVING")?;
        forbid(&bound, &[Special::Window], "HAVING")?;
        Ok(bound)
    }

    fn select_list(&mut self, items: &[SelectItem]) -> Result<Vec<Field>> {
        let mut fields = Vec::new();
        for item in items {
            fields.extend(self.select_item(item)?);
            if fields.len() > COLUMNS_MAX {
                let message = format!("a query can have at most {COLUMNS_MAX} columns");
                return Err(Error::new(code::LIMIT_EXCEEDED, message));
            }
        }

        // A literal or a parameter may stay untyped, so that `UNION` can give it the type of the other side.
        for field in &mut fields {
            if !matches!(field.expr.op, Op::Constant(_) | Op::Parameter(_)) {
                field.expr = self.typed(field.expr.clone())?;
            }
        }
        Ok(fields)
    }

    fn select_item(&mut self, item: &SelectItem) -> Result<Vec<Field>> {
        use ast::SelectItemQualifiedWildcardKind::ObjectName;

        match item {
            SelectItem::UnnamedExpr(expr) => {
                let bound = self.expr(expr)?;
                Ok(vec![Field::new(
                    column_name(expr, &self.subquery_names),
                    bound,
                )])
            }
            SelectItem::ExprWithAlias { expr, alias } => {
                Ok(vec![Field::new(name_of(alias)?, self.expr(expr)?)])
            }
            SelectItem::Wildcard(options) if is_plain(options) => self.all_fields(),
            SelectItem::QualifiedWildcard(ObjectName(table), options) if is_plain(options) => {
                Ok(self.scope_table(&path_of(table)?)?.fields.clone())
            }
            other => Err(unsupported(other)),
        }
    }

    /// Returns what `*` stands for.
    fn all_fields(&self) -> Result<Vec<Field>> {
        match self.scopes.last() {
            Some(scope) if !scope.tables.is_empty() => Ok(scope.fields.clone()),
            _ => Err(syntax_error("*")),
        }
    }
}

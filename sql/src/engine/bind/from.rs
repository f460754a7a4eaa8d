//! The `FROM` clause: tables, subqueries, functions and joins.

use std::sync::Arc;

use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};

use super::attach::has_correlated;
use super::expr::{Special, forbid};
use super::scope::{self, Scope, ambiguous_long_name};
use super::{
    Binder, Field, NamedQuery, builtin_name, name_of, path_of, syntax_error, unreserved_name,
    unsupported,
};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::{Body, Function, record};
use crate::engine::plan::{ColumnId, Comparison, Expr, JoinKind, Node, Op, Plan, StepKind};
use crate::engine::tables::{Definition, Scan};
use crate::engine::types::Type;
use crate::engine::types::system::truncate_name;

/// A part of a `FROM` clause.
pub(crate) struct Source {
    pub(crate) plan: Plan,
    pub(crate) scope: Scope,
}

/// Renames the first fields, as an alias with columns does.
pub(crate) fn rename(fields: &mut [Field], alias: &ast::TableAlias) -> Result<String> {
    let name = alias_name(alias)?;
    check_column_count(&name, fields.len(), alias.columns.len())?;
    for (field, column) in fields.iter_mut().zip(&alias.columns) {
        field.name = unreserved_name(&column.name)?;
    }
    Ok(name)
}

/// Returns the name of an alias. Its columns must not have types.
fn alias_name(alias: &ast::TableAlias) -> Result<String> {
    match alias {
        ast::TableAlias {
            explicit: _,
            name,
            columns,
            at: None,
        } if !columns.iter().any(has_type) => unreserved_name(name),
        _ => Err(unsupported(alias)),
    }
}

fn has_type(column: &ast::TableAliasColumnDef) -> bool {
    let ast::TableAliasColumnDef { name: _, data_type } = column;
    data_type.is_some()
}

fn check_column_count(table: &str, available: usize, specified: usize) -> Result<()> {
    if specified > available {
        let message = format!(
            "table \"{table}\" has {available} columns available but {specified} columns specified"
        );
        return Err(Error::new(code::INVALID_COLUMN_REFERENCE, message));
    }
    Ok(())
}

fn source(
    plan: Plan,
    mut fields: Vec<Field>,
    name: &str,
    alias: Option<&ast::TableAlias>,
    is_scalar: bool,
) -> Result<Source> {
    let name = match alias {
        Some(alias) => rename(&mut fields, alias)?,
        None => name.to_owned(),
    };
    Ok(Source {
        plan,
        scope: Scope::of(name, fields, is_scalar),
    })
}

/// Rejects the joins of other databases.
fn kind_and_constraint(join: &ast::Join) -> Result<(JoinKind, &JoinConstraint)> {
    use JoinOperator::{CrossJoin, FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};

    let ast::Join {
        relation: _,
        global,
        join_operator,
    } = join;
    let (kind, constraint) = match join_operator {
        CrossJoin(constraint) | Join(constraint) | Inner(constraint) => {
            (JoinKind::Inner, constraint)
        }
        Left(constraint) | LeftOuter(constraint) => (JoinKind::Left, constraint),
        Right(constraint) | RightOuter(constraint) => (JoinKind::Right, constraint),
        FullOuter(constraint) => (JoinKind::Full, constraint),
        _ => return Err(unsupported(join)),
    };
    let is_cross = matches!(join_operator, CrossJoin(_));
    if *global || is_cross != (*constraint == JoinConstraint::None) {
        return Err(syntax_error(join));
    }
    Ok((kind, constraint))
}

/// Returns the names of the columns that `USING` or `NATURAL` compares.
fn shared_names(constraint: &JoinConstraint, left: &Scope, right: &Scope) -> Result<Vec<String>> {
    match constraint {
        JoinConstraint::None | JoinConstraint::On(_) => Ok(Vec::new()),
        JoinConstraint::Using(written) => using_names(written),
        JoinConstraint::UsingAlias(_, _) => Err(Error::unsupported("an alias after USING")),
        JoinConstraint::Natural => Ok(natural_names(left, right)),
    }
}

/// Returns the names that both sides have, in the order of the left one.
fn natural_names(left: &Scope, right: &Scope) -> Vec<String> {
    let is_shared = |name: &String| right.fields.iter().any(|field| field.name == *name);
    let names = left.fields.iter().map(|field| field.name.clone());
    names.filter(is_shared).collect()
}

fn using_names(written: &[ast::ObjectName]) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for path in written {
        let name = unqualified_name(path)?;
        if names.contains(&name) {
            let message = format!("column name \"{name}\" appears more than once in USING clause");
            return Err(Error::new(code::DUPLICATE_COLUMN, message));
        }
        names.push(name);
    }
    Ok(names)
}

fn unqualified_name(path: &ast::ObjectName) -> Result<String> {
    match &path.0[..] {
        [ast::ObjectNamePart::Identifier(name)] => unreserved_name(name),
        _ => Err(syntax_error(path)),
    }
}

fn shared_column(side: &Scope, name: &str) -> Result<Expr> {
    let index = scope::find(&side.fields, name)?.ok_or_else(|| scope::undefined_column(name))?;
    Ok(side.fields[index].expr.clone())
}

/// Returns the hint for a table that does not exist.
fn table_hint(projections: &[Arc<Definition>], name: &str) -> String {
    let similar = projections
        .iter()
        .find(|table| table.name.eq_ignore_ascii_case(name));
    match similar {
        Some(table) => format!("Write \"{}\", with the double quotes.", table.name),
        None => "The tables are events, system_events, streams, and the projections whose states you may read.".to_owned(),
    }
}

/// Returns the schema in which a path has found a table.
fn schema_of(path: &[String], table: &Definition) -> String {
    match path {
        [.., schema, _] => schema.clone(),
        _ if table.is_of_catalog() => "pg_catalog".to_owned(),
        _ => "public".to_owned(),
    }
}

fn undefined_table(path: &[String]) -> Error {
    let message = format!("relation \"{}\" does not exist", path.join("."));
    Error::new(code::UNDEFINED_TABLE, message)
}

/// Returns the point in time of `AS OF`, and rejects the version clauses of other databases.
fn as_of_clause<'q>(
    version: Option<&'q ast::TableVersion>,
    table: &TableFactor,
) -> Result<Option<&'q ast::Expr>> {
    match version {
        None => Ok(None),
        Some(ast::TableVersion::ForSystemTimeAsOf(as_of)) => Ok(Some(as_of)),
        Some(_) => Err(unsupported(table)),
    }
}

/// Rejects a `WITH` query of which two copies could return different rows, or would share a work table.
fn check_repeatable(query: &Plan) -> Result<()> {
    if query.is_volatile() || query.any(&|node| matches!(node, Node::Recursive { .. })) {
        return Err(Error::unsupported(
            "a second use of this correlated WITH query",
        ));
    }
    Ok(())
}

/// Returns the columns of a function that names them, such as `json_each`.
fn declared_columns(call: &Expr) -> Option<Vec<(String, Type)>> {
    let Op::Call(Function {
        body: Body::Set(_, columns @ [_, ..]),
        ..
    }) = call.op
    else {
        return None;
    };
    let owned = columns.iter().map(|(name, ty)| ((*name).to_owned(), *ty));
    Some(owned.collect())
}

/// The only column of a function has the name of the alias, or else that of the function.
fn scalar_column_name(function: &str, alias: Option<&ast::TableAlias>) -> Result<String> {
    match alias {
        Some(alias) => name_of(&alias.name),
        None => Ok(function.to_owned()),
    }
}

impl Binder<'_> {
    pub(super) fn sources(&mut self, items: &[ast::TableWithJoins]) -> Result<Source> {
        let Some((first, others)) = items.split_first() else {
            return Ok(Source {
                plan: Plan::unit(),
                scope: Scope::default(),
            });
        };
        let mut left = self.joined(first, &Scope::default())?;
        for item in others {
            let right = self.joined(item, &left.scope)?;
            left = self.join(left, right, JoinKind::Inner, &JoinConstraint::None)?;
        }
        Ok(left)
    }

    /// Binds a table with its joins. Functions among them can use the names in `earlier`.
    fn joined(&mut self, item: &ast::TableWithJoins, earlier: &Scope) -> Result<Source> {
        let ast::TableWithJoins { relation, joins } = item;
        let mut left = self.factor(relation, earlier)?;
        for join in joins {
            let (kind, constraint) = kind_and_constraint(join)?;
            let right = self.factor(&join.relation, &earlier.clone().merge(left.scope.clone())?)?;
            left = self.join(left, right, kind, constraint)?;
        }
        Ok(left)
    }

    fn join(
        &mut self,
        left: Source,
        right: Source,
        kind: JoinKind,
        constraint: &JoinConstraint,
    ) -> Result<Source> {
        let mut scope = left.scope.joined(&right.scope, kind)?;
        let mut conditions = self.on_conditions(&scope, constraint)?;

        // Each pair of shared columns becomes one, in front of all others.
        let names = shared_names(constraint, &left.scope, &right.scope)?;
        scope.fields.retain(|field| !names.contains(&field.name));
        for (index, name) in names.into_iter().enumerate() {
            let pair = [
                shared_column(&left.scope, &name)?,
                shared_column(&right.scope, &name)?,
            ];
            conditions.push(self.compare(pair[0].clone(), Comparison::Equal, pair[1].clone())?);
            scope
                .fields
                .insert(index, Field::new(name, self.merged_column(pair, kind)?));
        }

        let plan = self.join_plans(left.plan, right.plan, kind, conditions)?;
        Ok(Source { plan, scope })
    }

    fn on_conditions(&mut self, scope: &Scope, constraint: &JoinConstraint) -> Result<Vec<Expr>> {
        let JoinConstraint::On(condition) = constraint else {
            return Ok(Vec::new());
        };
        let bind = |binder: &mut Self| binder.condition(condition, "JOIN conditions");
        Ok(self.within(scope.clone(), bind)?.conjuncts())
    }

    /// Returns the value of a column that both sides of a join have. Equal values can differ, as 1
    /// and 1.0 do. An inner join prefers a side that already has the common type and digits.
    fn merged_column(&mut self, pair: [Expr; 2], kind: JoinKind) -> Result<Expr> {
        let [left, right] = pair.each_ref().map(|side| (side.ty, self.digits.of(side)));
        let (mut pair, ty) = self.unify("JOIN/USING", pair.into())?;
        let common = if left == right { left } else { (ty, None) };
        let value = match kind {
            JoinKind::Inner if left != common && right == common => pair.remove(1),
            JoinKind::Inner | JoinKind::Left => pair.remove(0),
            JoinKind::Right => pair.remove(1),
            JoinKind::Full => Expr::new(Op::Coalesce, pair, ty),
        };
        if left == right {
            return Ok(value);
        }
        Ok(self.without_digits(value))
    }

    fn join_plans(
        &mut self,
        left: Plan,
        right: Plan,
        kind: JoinKind,
        mut conditions: Vec<Expr>,
    ) -> Result<Plan> {
        if !right.free_columns().is_disjoint(&left.outputs()) {
            return self.lateral(left, right, kind, conditions);
        }
        if !conditions.iter().any(has_correlated) {
            return Ok(left.with(right, Node::Join { kind, conditions }));
        }

        // A subquery in the condition of an outer join decides which rows are padded. So the padded
        // side is filtered once for each row of the other.
        match kind {
            JoinKind::Inner => {
                let filter = Node::Filter(std::mem::take(&mut conditions));
                self.then(left.with(right, Node::Join { kind, conditions }), filter)
            }
            JoinKind::Left if !right.is_volatile() => self.lateral(left, right, kind, conditions),
            JoinKind::Right if !left.is_volatile() => {
                self.lateral(right, left, JoinKind::Left, conditions)
            }
            _ => Err(Error::unsupported(
                "a correlated subquery in the condition of this outer join",
            )),
        }
    }

    /// Joins each row of the left side with the rows that the right side returns for it.
    fn lateral(
        &mut self,
        left: Plan,
        mut right: Plan,
        kind: JoinKind,
        mut conditions: Vec<Expr>,
    ) -> Result<Plan> {
        match kind {
            JoinKind::Inner => {}
            JoinKind::Left => {
                right = self.then(right, Node::Filter(std::mem::take(&mut conditions)))?;
            }
            JoinKind::Right | JoinKind::Full => {
                let message =
                    "the combining JOIN type must be INNER or LEFT for a LATERAL reference";
                return Err(Error::new(code::INVALID_COLUMN_REFERENCE, message));
            }
        }

        let joined = self.run_for_each_row(left, right, kind);
        self.then(joined, Node::Filter(conditions))
    }

    /// A function only expands the rows of the left side. Anything else needs a plan for each row.
    fn run_for_each_row(&mut self, left: Plan, mut right: Plan, kind: JoinKind) -> Plan {
        if right.is_function_call()
            && let Node::Expand { keeps_empty, .. } = &mut right.node
        {
            *keeps_empty = kind == JoinKind::Left;
            return left.then(right.node);
        }
        self.repeat_for_each(left, right, kind)
    }

    fn factor(&mut self, factor: &TableFactor, earlier: &Scope) -> Result<Source> {
        self.count_relation()?;
        let source = self.factor_source(factor, earlier)?;
        self.digits.add(&self.steps, &source.plan);
        Ok(source)
    }

    fn factor_source(&mut self, factor: &TableFactor, earlier: &Scope) -> Result<Source> {
        match factor {
            TableFactor::Table {
                name,
                alias,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                json_path: None,
                sample: None,
                index_directives,
                inheritance: None,
            } if with_hints.is_empty() && partitions.is_empty() && index_directives.is_empty() => {
                let alias = alias.as_ref();
                match args {
                    None if !with_ordinality => {
                        self.table(name, as_of_clause(version.as_ref(), factor)?, alias)
                    }
                    Some(ast::TableFunctionArgs {
                        args,
                        settings: None,
                    }) if version.is_none() => {
                        self.function_source(name, args, *with_ordinality, alias, earlier)
                    }
                    _ => Err(unsupported(factor)),
                }
            }
            TableFactor::Function {
                lateral: _,
                name,
                args,
                with_ordinality,
                alias,
            } => self.function_source(name, args, *with_ordinality, alias.as_ref(), earlier),
            TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset: false,
                with_offset_alias: None,
                with_ordinality,
            } => {
                let arguments = self.within(earlier.clone(), |binder| binder.exprs(array_exprs))?;
                self.table_function("unnest", arguments, *with_ordinality, alias.as_ref())
            }
            TableFactor::Derived {
                lateral,
                subquery,
                alias,
                sample: None,
            } => {
                let visible = if *lateral { Some(earlier) } else { None };
                self.derived(subquery, visible, alias.as_ref())
            }
            TableFactor::NestedJoin {
                table_with_joins,
                alias,
            } => self.nested_join(table_with_joins, alias.as_ref(), earlier),
            other => Err(unsupported(other)),
        }
    }

    /// Binds a call whose arguments can use the names in `earlier`.
    fn function_source(
        &mut self,
        name: &ast::ObjectName,
        arguments: &[ast::FunctionArg],
        has_ordinality: bool,
        alias: Option<&ast::TableAlias>,
        earlier: &Scope,
    ) -> Result<Source> {
        let arguments = self.within(earlier.clone(), |binder| binder.arguments(arguments))?;
        self.table_function(&builtin_name(name)?, arguments, has_ordinality, alias)
    }

    /// Binds a join in brackets. An alias hides the names of its tables.
    fn nested_join(
        &mut self,
        join: &ast::TableWithJoins,
        alias: Option<&ast::TableAlias>,
        earlier: &Scope,
    ) -> Result<Source> {
        let nested = self.joined(join, earlier)?;
        if alias.is_none() {
            return Ok(nested);
        }
        source(nested.plan, nested.scope.fields, "", alias, false)
    }

    /// Binds a subquery. A lateral one sees the names of the earlier items.
    fn derived(
        &mut self,
        query: &ast::Query,
        earlier: Option<&Scope>,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Source> {
        let relation = match earlier {
            Some(earlier) => self.within(earlier.clone(), |binder| binder.typed_query(query))?,
            None => self.typed_query(query)?,
        };
        let unnamed = format!("subquery {}", self.relations);
        source(relation.plan, relation.fields, &unnamed, alias, false)
    }

    fn table(
        &mut self,
        name: &ast::ObjectName,
        as_of: Option<&ast::Expr>,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Source> {
        let path = path_of(name)?;
        let is_named =
            |query: &NamedQuery| matches!(&path[..], [name] if truncate_name(name) == query.name);
        let named = self.named_queries.iter().rposition(is_named);
        if let [name] = &path[..]
            && named.is_some()
            && truncate_name(name) != name
            && self.definition(&path).is_ok()
        {
            return Err(ambiguous_long_name(name));
        }
        match named {
            Some(_) if as_of.is_some() => Err(Error::unsupported("AS OF on a WITH query")),
            Some(index) => self.named_source(index, alias),
            None => self.table_source(&path, as_of, alias),
        }
    }

    /// Binds a use of the `WITH` query with this index.
    fn named_source(&mut self, index: usize, alias: Option<&ast::TableAlias>) -> Result<Source> {
        let NamedQuery {
            name,
            step,
            columns,
        } = self.named_queries[index].clone();
        let Some(step) = step else {
            let message = format!(
                "recursive query \"{name}\" does not have the form non-recursive-term UNION [ALL] recursive-term"
            );
            return Err(Error::new(code::INVALID_RECURSION, message));
        };
        let (columns, fields) = self.define_all(&columns);
        source(self.read_step(step, columns)?, fields, &name, alias, false)
    }

    fn table_source(
        &mut self,
        path: &[String],
        as_of: Option<&ast::Expr>,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Source> {
        let table = self.definition(path)?;
        let as_of = as_of.map(|as_of| self.point_in_time(as_of)).transpose()?;
        let (columns, fields) = self.define_all(&table.columns);
        let plan = self.scan(Arc::clone(&table), columns, as_of)?;
        let mut source = source(plan, fields, &table.name, alias, false)?;
        source.scope.tables[0].is_of_catalog = table.is_of_catalog();
        if alias.is_none() {
            source.scope.tables[0].schema = Some(schema_of(path, &table));
        }
        Ok(source)
    }

    fn point_in_time(&mut self, as_of: &ast::Expr) -> Result<Expr> {
        reject_quoted_number(as_of)?;
        let as_of = self.constant(as_of, "AS OF")?;
        self.typed(as_of)
    }

    fn scan(
        &mut self,
        table: Arc<Definition>,
        columns: Vec<ColumnId>,
        as_of: Option<Expr>,
    ) -> Result<Plan> {
        self.uses_log |= !table.is_of_catalog();
        let mut scan = Scan::new(table, columns, as_of, self.settings)?;
        scan.register(&mut self.state_uses);

        // Each iteration of a recursive query may read the table.
        if self.has_recursive_query() {
            scan.expect_repeated_reads();
        }
        Ok(Plan::of_scan(scan))
    }

    fn has_recursive_query(&self) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| matches!(step.kind, StepKind::WorkTable { .. }))
    }

    /// Returns a plan for the rows of a `WITH` query.
    fn read_step(&mut self, step: usize, columns: Vec<ColumnId>) -> Result<Plan> {
        let query = &mut self.steps[step];
        let is_first_use = query.kind == StepKind::Table { uses: 0 };
        if let StepKind::Table { uses } | StepKind::WorkTable { uses } = &mut query.kind {
            *uses += 1;
        }
        if query.plan.free_columns().is_empty() {
            return Ok(Plan::leaf(Node::Stored { step, columns }));
        }

        // A query that uses an outer row cannot run ahead of the statement, so each use gets a copy.
        let copy = query.inlined(columns);
        if !is_first_use {
            check_repeatable(&copy)?;
            self.count_copy(&copy)?;
        }
        Ok(copy)
    }

    /// Counts the copy of a plan against the limits of the statement, as if it had been written twice.
    fn count_copy(&mut self, copy: &Plan) -> Result<()> {
        for plan in copy.walk() {
            self.count_relation()?;
            let expressions = plan.node.expressions().into_iter();
            self.count_operations(expressions.flat_map(Expr::walk).count())?;
            self.count_use(&plan.node);
        }
        Ok(())
    }

    /// Counts another use of the `WITH` query that an operator reads, so that it is not inlined.
    pub(super) fn count_use(&mut self, node: &Node) {
        if let Node::Stored { step, .. } = node
            && let StepKind::Table { uses } = &mut self.steps[*step].kind
        {
            *uses += 1;
        }
    }

    fn definition(&mut self, path: &[String]) -> Result<Arc<Definition>> {
        if let Some(table) = self.catalog_table(path)? {
            return Ok(table);
        }

        // In `public`, a built-in table hides a projection of the same name.
        let (schema, name) = self.schema_and_name(path)?;
        match (schema, Definition::builtin(name)) {
            ("public", Some(table)) => Ok(table),
            ("public" | "projections", _) => self.projection_table(name, path),
            _ => Err(undefined_table(path)),
        }
    }

    fn schema_and_name<'p>(&self, path: &'p [String]) -> Result<(&'p str, &'p str)> {
        match path {
            [name] => Ok(("public", name)),
            [schema, name] => Ok((schema, name)),
            [database, schema, name] if *database == self.settings.database => Ok((schema, name)),
            _ => Err(undefined_table(path)),
        }
    }

    /// Fails if the projections have not been fetched yet. The statement is then bound again.
    fn projection_table(&mut self, name: &str, path: &[String]) -> Result<Arc<Definition>> {
        self.needs_projections = true;
        let projections = self.projections.unwrap_or_default();
        match projections.iter().find(|table| table.name == name) {
            Some(table) => Ok(Arc::clone(table)),
            None => Err(undefined_table(path).with_hint(table_hint(projections, name))),
        }
    }

    fn table_function(
        &mut self,
        name: &str,
        arguments: Vec<Expr>,
        has_ordinality: bool,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Source> {
        for argument in &arguments {
            forbid(argument, Special::ALL, "functions in FROM")?;
        }
        if let Some(function) = record::find(name) {
            return self.record_function(function, arguments, has_ordinality, alias);
        }
        if name == "unnest" && arguments.len() > 1 {
            return self.unnest_several(arguments, has_ordinality, alias);
        }

        // Name the columns of the result.
        let call = self.call(name, arguments)?;
        let mut columns = match declared_columns(&call) {
            Some(columns) => columns,
            None => vec![(scalar_column_name(name, alias)?, call.ty)],
        };
        if has_ordinality {
            columns.push(("ordinality".to_owned(), Type::Int8));
        }

        // The function expands a table of one row.
        let (mut ids, fields) = self.define_all(&columns);
        let ordinality = if has_ordinality { ids.pop() } else { None };
        let node = Node::Expand {
            calls: vec![(ids, call)],
            ordinality,
            keeps_empty: false,
        };
        source(
            self.then(Plan::unit(), node)?,
            fields,
            name,
            alias,
            columns.len() == 1,
        )
    }

    /// Binds `unnest(a, b)`, which has a column for each array and as many rows as the longest.
    fn unnest_several(
        &mut self,
        arrays: Vec<Expr>,
        has_ordinality: bool,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Source> {
        let mut calls = Vec::new();
        let mut columns = Vec::new();
        for array in arrays {
            let call = self.call("unnest", vec![array])?;
            columns.push(("unnest".to_owned(), call.ty));
            calls.push(call);
        }
        if has_ordinality {
            columns.push(("ordinality".to_owned(), Type::Int8));
        }

        let (ids, fields) = self.define_all(&columns);
        let node = Node::Expand {
            ordinality: ids.get(calls.len()).copied(),
            calls: ids.iter().map(|id| vec![*id]).zip(calls).collect(),
            keeps_empty: false,
        };
        source(
            self.then(Plan::unit(), node)?,
            fields,
            "unnest",
            alias,
            false,
        )
    }
}

/// Rejects `AS OF '2013'`, which could mean a year or a log position.
fn reject_quoted_number(as_of: &ast::Expr) -> Result<()> {
    if let ast::Expr::Value(literal) = as_of
        && let ast::Value::SingleQuotedString(text) = &literal.value
        && text.trim().parse::<u64>().is_ok()
    {
        return Err(ambiguous_point_in_time(text));
    }
    Ok(())
}

fn ambiguous_point_in_time(text: &str) -> Error {
    let message = format!("ambiguous point in time: \"{text}\"");
    Error::new(code::INVALID_PARAMETER, message).with_hint(
        "Write a log position without quotes, or a timestamp such as '2026-01-31T10:15:00Z'.",
    )
}

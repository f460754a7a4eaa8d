//! The `FROM` clause: tables, subqueries, functions and joins.

use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};

use super::expr::{Special, forbid};
use super::scope::{self, Scope};
use super::subquery::forbid_correlated;
use super::{Binder, Field, builtin_name, name_of, path_of, syntax_error, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::{Body, Function};
use crate::engine::plan::{Comparison, Expr, JoinKind, Node, Op, Plan, StepKind};
use crate::engine::tables::{Definition, Scan};
use crate::engine::types::Type;

/// A part of a `FROM` clause.
pub(crate) struct Source {
    pub(crate) plan: Plan,
    pub(crate) scope: Scope,
}

/// Renames the first fields, as an alias with columns does.
pub(crate) fn rename(fields: &mut [Field], alias: &ast::TableAlias) -> Result<String> {
    let ast::TableAlias {
        explicit: _,
        name,
        columns,
        at: None,
    } = alias
    else {
        return Err(unsupported(alias));
    };
    let name = name_of(name)?;
    if columns
        .iter()
        .any(|ast::TableAliasColumnDef { name: _, data_type }| data_type.is_some())
    {
        return Err(unsupported(alias));
    }
    if alias.columns.len() > fields.len() {
        let message = format!(
            "table \"{name}\" has {} columns available but {} columns specified",
            fields.len(),
            alias.columns.len()
        );
        return Err(Error::new(code::INVALID_COLUMN_REFERENCE, message));
    }
    for (field, column) in fields.iter_mut().zip(&alias.columns) {
        field.name = name_of(&column.name)?;
    }
    Ok(name)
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
        for join @ ast::Join {
            relation: _,
            global: _,
            join_operator,
        } in joins
        {
            let (kind, constraint) = match join_operator {
                JoinOperator::CrossJoin(constraint)
                | JoinOperator::Join(constraint)
                | JoinOperator::Inner(constraint) => (JoinKind::Inner, constraint),
                JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => {
                    (JoinKind::Left, constraint)
                }
                JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => {
                    (JoinKind::Right, constraint)
                }
                JoinOperator::FullOuter(constraint) => (JoinKind::Full, constraint),
                _ => return Err(unsupported(join)),
            };
            let is_cross = matches!(join.join_operator, JoinOperator::CrossJoin(_));
            if join.global || is_cross != (*constraint == JoinConstraint::None) {
                return Err(syntax_error(join));
            }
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
        let mut scope = left.scope.clone().merge(right.scope.clone())?;
        for (index, table) in scope.tables.iter_mut().enumerate() {
            let is_left = index < left.scope.tables.len();
            table.is_padded |= match kind {
                JoinKind::Inner => false,
                JoinKind::Left => !is_left,
                JoinKind::Right => is_left,
                JoinKind::Full => true,
            };
        }
        let mut conditions = Vec::new();
        let shared_names = match constraint {
            JoinConstraint::None => Vec::new(),
            JoinConstraint::On(condition) => {
                let condition = self.within(scope.clone(), |binder| {
                    binder.condition(condition, "JOIN conditions")
                })?;
                forbid_correlated(&condition)?;
                conditions = condition.conjuncts();
                Vec::new()
            }
            JoinConstraint::Using(names) => names
                .iter()
                .map(|name| Ok(path_of(name)?.join(".")))
                .collect::<Result<_>>()?,
            JoinConstraint::Natural => {
                let names = left.scope.fields.iter().map(|field| field.name.clone());
                names
                    .filter(|name| right.scope.fields.iter().any(|field| field.name == *name))
                    .collect()
            }
        };

        // Each pair of shared columns becomes one, in front of all others.
        let mut merged = Vec::new();
        for name in &shared_names {
            let [left, right] = [&left.scope.fields, &right.scope.fields].map(|fields| {
                let index =
                    scope::find(fields, name)?.ok_or_else(|| scope::undefined_column(name))?;
                Ok::<_, Error>(fields[index].expr.clone())
            });
            let is_equal = self.compare(left?, Comparison::Equal, right?)?;
            let expr = match kind {
                JoinKind::Inner | JoinKind::Left => is_equal.args[0].clone(),
                JoinKind::Right => is_equal.args[1].clone(),
                JoinKind::Full => {
                    Expr::new(Op::Coalesce, is_equal.args.clone(), is_equal.args[0].ty)
                }
            };
            merged.push(Field {
                name: name.clone(),
                expr,
            });
            conditions.push(is_equal);
        }
        merged.extend(
            scope
                .fields
                .into_iter()
                .filter(|field| !shared_names.contains(&field.name)),
        );
        scope.fields = merged;

        let is_lateral = !right.plan.free_columns().is_disjoint(&left.plan.outputs());
        let plan = match is_lateral {
            true => lateral(left.plan, right.plan, kind, conditions)?,
            false => left.plan.with(right.plan, Node::Join { kind, conditions }),
        };
        Ok(Source { plan, scope })
    }

    fn factor(&mut self, factor: &TableFactor, earlier: &Scope) -> Result<Source> {
        self.count_relation()?;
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
                index_hints,
            } if with_hints.is_empty() && partitions.is_empty() && index_hints.is_empty() => {
                match (args, version) {
                    (
                        Some(ast::TableFunctionArgs {
                            args,
                            settings: None,
                        }),
                        None,
                    ) => {
                        let arguments =
                            self.within(earlier.clone(), |binder| binder.arguments(args))?;
                        self.table_function(
                            &builtin_name(name)?,
                            arguments,
                            *with_ordinality,
                            alias.as_ref(),
                        )
                    }
                    (None, None) if !with_ordinality => self.table(name, None, alias.as_ref()),
                    (None, Some(ast::TableVersion::ForSystemTimeAsOf(as_of)))
                        if !with_ordinality =>
                    {
                        self.table(name, Some(as_of), alias.as_ref())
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
            } => {
                let arguments = self.within(earlier.clone(), |binder| binder.arguments(args))?;
                self.table_function(
                    &builtin_name(name)?,
                    arguments,
                    *with_ordinality,
                    alias.as_ref(),
                )
            }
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
                lateral: false,
                subquery,
                alias,
                sample: None,
            } => {
                let relation = self.typed_query(subquery)?;
                let unnamed = format!("subquery {}", self.relations);
                source(
                    relation.plan,
                    relation.fields,
                    &unnamed,
                    alias.as_ref(),
                    false,
                )
            }
            TableFactor::Derived {
                lateral: true,
                subquery: _,
                alias: _,
                sample: _,
            } => Err(Error::unsupported("a LATERAL subquery").with_hint(
                "Use a subquery in the select list, DISTINCT ON, or a window function.",
            )),
            TableFactor::NestedJoin {
                table_with_joins,
                alias,
            } => {
                let nested = self.joined(table_with_joins, earlier)?;
                if alias.is_none() {
                    return Ok(nested);
                }
                source(nested.plan, nested.scope.fields, "", alias.as_ref(), false)
            }
            other => Err(unsupported(other)),
        }
    }

    fn table(
        &mut self,
        name: &ast::ObjectName,
        as_of: Option<&ast::Expr>,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Source> {
        let path = path_of(name)?;
        if let [name] = &path[..]
            && let Some(query) = self
                .named_queries
                .iter()
                .rev()
                .find(|query| query.name == *name)
        {
            if as_of.is_some() {
                return Err(Error::unsupported("AS OF on a WITH query"));
            }
            let Some(step) = query.step else {
                let message = format!(
                    "recursive query \"{name}\" does not have the form non-recursive-term UNION [ALL] recursive-term"
                );
                return Err(Error::new(code::INVALID_RECURSION, message));
            };
            let (columns, fields) = self.define_all(&query.columns.clone());
            if let StepKind::Table { uses } | StepKind::WorkTable { uses } =
                &mut self.steps[step].kind
            {
                *uses += 1;
            }
            return source(
                Plan::leaf(Node::Stored { step, columns }),
                fields,
                name,
                alias,
                false,
            );
        }

        let table = self.definition(&path)?;
        let as_of = match as_of {
            Some(as_of) => {
                reject_quoted_number(as_of)?;
                let as_of = self.constant(as_of, "AS OF")?;
                Some(self.typed(as_of)?)
            }
            None => None,
        };
        self.uses_log = true;
        let (columns, fields) = self.define_all(&table.columns);
        let name = table.name.clone();
        let scan = Scan::new(table, columns, as_of, self.settings)?;
        source(
            Plan::leaf(Node::Scan(Box::new(scan))),
            fields,
            &name,
            alias,
            false,
        )
    }

    fn definition(&mut self, path: &[String]) -> Result<std::sync::Arc<Definition>> {
        let undefined = || {
            Error::new(
                code::UNDEFINED_TABLE,
                format!("relation \"{}\" does not exist", path.join(".")),
            )
        };
        let (schema, name) = match path {
            [name] => ("public", name),
            [schema, name] => (schema.as_str(), name),
            [database, schema, name] if *database == self.settings.database => {
                (schema.as_str(), name)
            }
            _ => return Err(undefined()),
        };
        match (schema, Definition::builtin(name)) {
            ("public", Some(table)) => return Ok(table),
            ("public" | "projections", _) => {}
            ("pg_catalog" | "information_schema", _) => {
                return Err(Error::unsupported(
                    "using the catalog together with other tables",
                ));
            }
            _ => return Err(undefined()),
        }

        self.needs_projections = self.projections.is_none();
        let projections = self.projections.unwrap_or_default();
        projections.iter().find(|table| table.name == *name).cloned().ok_or_else(|| {
            undefined().with_hint(match projections.iter().find(|table| table.name.eq_ignore_ascii_case(name)) {
                Some(table) => format!("Write \"{}\", with the double quotes.", table.name),
                None => "The tables are events, system_events, streams, and the projections whose states you may read.".to_owned(),
            })
        })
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
            forbid_correlated(argument)?;
        }
        let call = self.call(name, arguments)?;
        let mut columns = match call.op {
            Op::Call(Function {
                body: Body::Set(_, columns @ [_, ..]),
                ..
            }) => columns
                .iter()
                .map(|(name, ty)| ((*name).to_owned(), *ty))
                .collect(),
            _ => vec![(
                alias.map_or(Ok(name.to_owned()), |alias| name_of(&alias.name))?,
                call.ty,
            )],
        };
        if has_ordinality {
            columns.push(("ordinality".to_owned(), Type::Int8));
        }

        let (mut ids, fields) = self.define_all(&columns);
        let ordinality = if has_ordinality { ids.pop() } else { None };
        let node = Node::Expand {
            calls: vec![(ids, call)],
            ordinality,
            keeps_empty: false,
        };
        source(
            Plan::unit().then(node),
            fields,
            name,
            alias,
            columns.len() == 1,
        )
    }
}

/// Joins a function that uses the columns of the left side.
fn lateral(left: Plan, right: Plan, kind: JoinKind, conditions: Vec<Expr>) -> Result<Plan> {
    let is_supported = right.is_function_call()
        && (kind == JoinKind::Inner || (kind == JoinKind::Left && conditions.is_empty()));
    match right.node {
        Node::Expand {
            calls, ordinality, ..
        } if is_supported => {
            let expanded = left.then(Node::Expand {
                calls,
                ordinality,
                keeps_empty: kind == JoinKind::Left,
            });
            Ok(expanded.then(Node::Filter(conditions)))
        }
        _ => Err(
            Error::unsupported("this join with a function that uses the other side")
                .with_hint("Use CROSS JOIN, or LEFT JOIN with ON true."),
        ),
    }
}

/// Rejects `AS OF '2013'`, which could mean a year or a log position.
fn reject_quoted_number(as_of: &ast::Expr) -> Result<()> {
    let ast::Expr::Value(literal) = as_of else {
        return Ok(());
    };
    match &literal.value {
        ast::Value::SingleQuotedString(text) if text.trim().parse::<u64>().is_ok() => {
            Err(Error::new(code::INVALID_PARAMETER, format!("ambiguous point in time: \"{text}\"")).with_hint(
                "Write a log position without quotes, or a timestamp such as '2026-01-31T10:15:00Z'.",
            ))
        }
        _ => Ok(()),
    }
}

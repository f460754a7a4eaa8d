//! `WITH` and `WITH RECURSIVE`. Each query of the clause becomes a step.

use sqlparser::ast::{self, SetExpr, SetOperator};

use super::from::rename;
use super::query::Syntax;
use super::set::{common_columns, is_all};
use super::{Binder, Field, NamedQuery, Relation, name_of, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::{Expr, JoinKind, Node, Plan, Step, StepKind};
use crate::engine::types::Type;

/// One query of a `WITH` clause.
struct Definition<'q> {
    name: String,
    alias: &'q ast::TableAlias,
    query: &'q ast::Query,
    is_materialized: bool,
}

impl<'q> Definition<'q> {
    fn of(definition: &'q ast::Cte) -> Result<Self> {
        let ast::Cte {
            alias,
            query,
            from: None,
            materialized,
            closing_paren_token: _,
        } = definition
        else {
            return Err(unsupported(definition));
        };
        let name = name_of(&alias.name)?;
        let is_materialized = *materialized == Some(ast::CteAsMaterialized::Materialized);
        Ok(Definition {
            name,
            alias,
            query,
            is_materialized,
        })
    }
}

fn names_and_types(fields: &[Field]) -> Vec<(String, Type)> {
    fields
        .iter()
        .map(|field| (field.name.clone(), field.expr.ty))
        .collect()
}

/// Returns the steps whose rows a plan reads.
fn steps_read(plan: &Plan) -> Vec<usize> {
    match plan.node {
        Node::Stored { step, .. } => vec![step],
        _ => plan.inputs.iter().flat_map(steps_read).collect(),
    }
}

impl Binder<'_> {
    /// Binds the queries of a clause, and brings their names into scope.
    pub(super) fn with(&mut self, with: &ast::With) -> Result<()> {
        let ast::With {
            with_token: _,
            recursive,
            cte_tables,
        } = with;
        let definitions: Vec<_> = cte_tables
            .iter()
            .map(Definition::of)
            .collect::<Result<_>>()?;

        // With RECURSIVE, each name is in scope in all queries of the clause.
        if *recursive {
            for definition in &definitions {
                let name = definition.name.clone();
                self.named_queries.push(NamedQuery {
                    name,
                    step: None,
                    columns: Vec::new(),
                });
            }
        }

        for (index, definition) in definitions.iter().enumerate() {
            let name = &definition.name;
            if definitions[..index]
                .iter()
                .any(|earlier| earlier.name == *name)
            {
                let message = format!("WITH query name \"{name}\" specified more than once");
                return Err(Error::new(code::DUPLICATE_ALIAS, message));
            }
            self.named_query(definition, *recursive)?;
        }
        Ok(())
    }

    fn named_query(&mut self, definition: &Definition<'_>, may_recurse: bool) -> Result<()> {
        let mut relation = match Syntax::of(definition.query)?.only_body() {
            Some(SetExpr::SetOperation {
                left,
                op: SetOperator::Union,
                set_quantifier,
                right,
            }) if may_recurse => {
                self.recursive(definition.alias, left, is_all(*set_quantifier)?, right)?
            }
            _ => self.typed_query(definition.query)?,
        };
        let name = rename(&mut relation.fields, definition.alias)?;
        self.check_runs_once(&relation.plan)?;
        if definition.is_materialized {
            relation.plan = relation.plan.fenced();
        }

        let columns = names_and_types(&relation.fields);
        let step = Step {
            kind: StepKind::Table { uses: 0 },
            outputs: relation.columns(),
            plan: relation.plan,
        };
        self.add_named_step(name, columns, step);
        Ok(())
    }

    /// Adds a step, brings its name into scope, and returns its index.
    fn add_named_step(&mut self, name: String, columns: Vec<(String, Type)>, step: Step) -> usize {
        let index = self.steps.len();
        self.steps.push(step);
        self.named_queries.push(NamedQuery {
            name,
            step: Some(index),
            columns,
        });
        index
    }

    /// Binds `first UNION repeated`, where the second term may use the name of the query.
    fn recursive(
        &mut self,
        alias: &ast::TableAlias,
        first: &SetExpr,
        is_all: bool,
        repeated: &SetExpr,
    ) -> Result<Relation> {
        // The first term decides the types.
        let first = self.body(first, &[])?;
        let mut first = self.untyped_as_text(first)?;
        let name = rename(&mut first.fields, alias)?;

        // Within the second term, the name stands for the rows of the previous iteration.
        let unused = StepKind::WorkTable { uses: 0 };
        let step = Step {
            kind: unused,
            plan: Plan::unit(),
            outputs: first.columns(),
        };
        self.digits.add(&self.steps, &first.plan);
        let work_table = self.add_named_step(name, names_and_types(&first.fields), step);
        let repeated = self.body(repeated, &[])?;
        self.named_queries.pop();

        if self.steps[work_table].kind == unused {
            return self.set_operation(first, SetOperator::Union, is_all, repeated);
        }
        self.check_recursion(&repeated.plan, work_table)?;
        self.keep_volatile_steps(&repeated.plan);
        self.plan_recursion(first, repeated, work_table, !is_all)
    }

    fn check_recursion(&self, repeated: &Plan, work_table: usize) -> Result<()> {
        let is_used_once = self.steps[work_table].kind == StepKind::WorkTable { uses: 1 };
        if is_used_once && is_linear(repeated, work_table) {
            return Ok(());
        }
        let message = "a recursive reference must appear once, and not within an aggregate, a subquery or an outer join";
        Err(Error::new(code::INVALID_RECURSION, message))
    }

    /// Keeps the `WITH` queries that call `random()` from being inlined into a plan that runs
    /// repeatedly. Each iteration must see the same rows.
    fn keep_volatile_steps(&mut self, repeated: &Plan) {
        let is_volatile = |node: &Node| node.expressions().into_iter().any(Expr::is_volatile);
        let mut pending = steps_read(repeated);
        while let Some(index) = pending.pop() {
            let step = &mut self.steps[index];
            if step.kind != (StepKind::Table { uses: 1 }) {
                continue;
            }
            if step.plan.any(&is_volatile) {
                step.kind = StepKind::Table { uses: 2 };
            } else {
                pending.extend(steps_read(&step.plan));
            }
        }
    }

    fn plan_recursion(
        &mut self,
        first: Relation,
        repeated: Relation,
        work_table: usize,
        is_distinct: bool,
    ) -> Result<Relation> {
        // Check the types.
        let columns = names_and_types(&first.fields);
        if common_columns(&first.fields, SetOperator::Union, &repeated.fields)? != columns {
            let error = Error::new(
                code::DATATYPE_MISMATCH,
                "the terms of a recursive query have different types",
            );
            return Err(error.with_hint("Cast the output of the non-recursive term."));
        }
        if is_distinct {
            for field in &first.fields {
                self.comparable(field.expr.clone())?;
            }
        }

        // Combine the terms.
        let (repeated, repeated_columns) = self.convert(repeated, &columns)?;
        let sources = vec![first.columns(), repeated_columns];
        let (columns, fields) = self.define_all(&columns);
        self.steps[work_table].outputs.clone_from(&columns);
        let plan = first.plan.with(
            repeated,
            Node::Recursive {
                columns,
                sources,
                work_table,
                is_distinct,
            },
        );
        Ok(Relation { plan, fields })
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

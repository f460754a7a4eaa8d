//! Resolves the names and types of a parsed statement by PostgreSQL's rules, and builds its plan.
//!
//! The binder accepts a list of constructs, and rejects everything else. The parser knows the syntax
//! of many databases, so each node of its tree is taken apart completely: a clause that is ignored
//! would be a wrong answer. No plan can write, or read anything but the tables of [`super::tables`].

mod attach;
mod call;
mod catalog;
mod coerce;
mod expr;
mod from;
mod group;
mod literal;
mod operator;
mod order;
mod predicate;
mod query;
mod record;
mod results;
mod scope;
mod select;
mod set;
mod subquery;
mod window;
mod with;

use std::collections::HashMap;
use std::sync::Arc;

use sqlparser::ast;

use self::scope::Scope;
use self::subquery::SubqueryNames;
use super::Settings;
use super::catalog::Catalog;
use super::error::{Error, Result, code, excerpt};
use super::parse::{keywords, too_complex};
use super::plan::{ColumnId, Expr, KnownDigits, Op, Plan, Program, Step};
use super::tables::{Definition, StateUses};
use super::types::Type;
use super::types::system::truncate_name;

/// The depth of expressions and queries. The code that optimizes and runs them is recursive.
const DEPTH_MAX: usize = 400;
/// The number of operations. Some constructs copy an operand, so it can exceed that of the tokens.
const OPERATIONS_MAX: usize = 500_000;
/// The number of tables, subqueries and `WITH` queries.
const RELATIONS_MAX: usize = 250;
/// PostgreSQL's limit for the columns of a query.
const COLUMNS_MAX: usize = 1664;

/// A named column of a table or a query.
#[derive(Clone, Debug)]
struct Field {
    name: String,
    expr: Expr,
}

impl Field {
    fn new(name: impl Into<String>, expr: Expr) -> Field {
        Field {
            name: name.into(),
            expr,
        }
    }
}

/// A bound query. Each field is a column of the plan, and no two are the same one.
#[derive(Debug)]
struct Relation {
    plan: Plan,
    fields: Vec<Field>,
}

impl Relation {
    fn columns(&self) -> Vec<ColumnId> {
        self.fields
            .iter()
            .map(|field| field.expr.as_column().expect("a query returns columns"))
            .collect()
    }
}

/// A `WITH` query that is in scope.
#[derive(Clone, Debug)]
struct NamedQuery {
    name: String,
    /// `None` while the first term of a recursive query is bound.
    step: Option<usize>,
    columns: Vec<(String, Type)>,
}

pub(crate) struct Binder<'a> {
    settings: &'a Settings,
    /// `None` if they have not been fetched. Binding then fails if it needs them.
    projections: Option<&'a [Arc<Definition>]>,
    /// The type of each parameter. `Unknown` until it is declared or inferred.
    pub(crate) parameters: Vec<Type>,
    /// True if the statement names a table that can only be a projection.
    pub(crate) needs_projections: bool,
    /// True if the statement asks the catalog about tables.
    pub(crate) needs_table_list: bool,
    pub(crate) catalog: Arc<Catalog>,
    /// True if the statement reads a table or asks for its position.
    pub(crate) uses_log: bool,

    columns: Vec<(String, Type)>,
    /// The digits of the columns of the `FROM` items that have been bound.
    digits: KnownDigits,
    /// The result columns that are a parameter without a type, with the index of that parameter.
    untyped_parameters: HashMap<ColumnId, usize>,
    steps: Vec<Step>,
    /// The names of the enclosing queries, the innermost last.
    scopes: Vec<Scope>,
    named_queries: Vec<NamedQuery>,
    subquery_names: SubqueryNames,
    /// The collation that the statement has named.
    collation: Option<String>,
    depth: usize,
    operations: usize,
    relations: usize,
    state_uses: StateUses,
}

impl<'a> Binder<'a> {
    pub(crate) fn new(
        settings: &'a Settings,
        projections: Option<&'a [Arc<Definition>]>,
        parameters: Vec<Type>,
    ) -> Self {
        Binder {
            settings,
            projections,
            parameters,
            needs_projections: false,
            needs_table_list: false,
            catalog: Arc::new(Catalog::without_tables(&settings.user)),
            uses_log: false,
            columns: Vec::new(),
            digits: KnownDigits::default(),
            untyped_parameters: HashMap::new(),
            steps: Vec::new(),
            scopes: Vec::new(),
            named_queries: Vec::new(),
            subquery_names: SubqueryNames::new(),
            collation: None,
            depth: 0,
            operations: 0,
            relations: 0,
            state_uses: StateUses::default(),
        }
    }

    pub(crate) fn bind(&mut self, query: &ast::Query) -> Result<Program> {
        let relation = self.typed_query(query)?;
        let names = relation.fields.iter().map(|field| field.name.clone());
        let outputs = names.zip(relation.columns()).collect();
        let program = Program {
            columns: std::mem::take(&mut self.columns),
            steps: std::mem::take(&mut self.steps),
            query: relation.plan,
            outputs,
        };
        catalog::check_set_config(&program)?;
        Ok(program)
    }

    /// Allocates a column.
    fn define(&mut self, name: &str, ty: Type) -> (ColumnId, Expr) {
        let id = self.columns.len();
        self.columns.push((name.to_owned(), ty));
        (id, Expr::column(id, ty))
    }

    /// Returns a column for an expression. An equal one among the definitions is used again, unless it
    /// is volatile: two calls of `random()` have two results.
    fn define_as(
        &mut self,
        name: &str,
        expr: Expr,
        definitions: &mut Vec<(ColumnId, Expr)>,
    ) -> Expr {
        match definitions.iter().find(|(_, known)| *known == expr) {
            Some((id, _)) if !expr.is_volatile() => Expr::column(*id, expr.ty),
            _ => self.define_new(name, expr, definitions),
        }
    }

    /// Allocates a column for an expression, and adds it to a list of definitions.
    fn define_new(
        &mut self,
        name: &str,
        expr: Expr,
        definitions: &mut Vec<(ColumnId, Expr)>,
    ) -> Expr {
        let (id, column) = self.define(name, expr.ty);
        if let (Op::Parameter(index), Type::Unknown) = (&expr.op, expr.ty) {
            self.untyped_parameters.insert(id, *index);
        }
        definitions.push((id, expr));
        column
    }

    /// Allocates the columns of a table.
    fn define_all(&mut self, columns: &[(String, Type)]) -> (Vec<ColumnId>, Vec<Field>) {
        let mut ids = Vec::new();
        let mut fields = Vec::new();
        for (name, ty) in columns {
            let (id, expr) = self.define(name, *ty);
            ids.push(id);
            fields.push(Field::new(name, expr));
        }
        (ids, fields)
    }

    /// Binds something that is nested in the current construct.
    fn nested<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == DEPTH_MAX {
            return Err(too_complex(format!(
                "it is nested more than {DEPTH_MAX} levels deep"
            )));
        }
        self.count_operations(1)?;
        self.depth += 1;
        let bound = bind(self);
        self.depth -= 1;
        bound
    }

    fn count_operations(&mut self, count: usize) -> Result<()> {
        self.operations += count;
        if self.operations > OPERATIONS_MAX {
            return Err(too_complex(format!(
                "it has more than {OPERATIONS_MAX} operations"
            )));
        }
        Ok(())
    }

    fn count_relation(&mut self) -> Result<()> {
        self.relations += 1;
        if self.relations > RELATIONS_MAX {
            return Err(too_complex(format!(
                "it has more than {RELATIONS_MAX} tables and subqueries"
            )));
        }
        Ok(())
    }

    /// Copies an operand that a construct evaluates more than once.
    fn copy(&mut self, expr: &Expr) -> Result<Expr> {
        if expr.is_volatile() {
            return Err(
                Error::unsupported("random() in this place").with_hint("Compute it in a subquery.")
            );
        }
        self.count_operations(expr.walk().count())?;
        Ok(expr.clone())
    }
}

/// Returns an identifier as PostgreSQL reads it, which ignores all but the first 63 bytes.
fn name_of(identifier: &ast::Ident) -> Result<String> {
    Ok(truncate_name(&full_name_of(identifier)?).to_owned())
}

/// Like [`name_of`], for a place that can name a projection. Those can have longer names.
fn full_name_of(identifier: &ast::Ident) -> Result<String> {
    let ast::Ident {
        value,
        quote_style,
        span: _,
    } = identifier;
    match quote_style {
        None => Ok(value.to_ascii_lowercase()),
        Some('"') => Ok(value.clone()),
        Some(_) => Err(syntax_error(identifier)),
    }
}

/// Like [`name_of`], for a place where a reserved word needs quotes.
fn unreserved_name(identifier: &ast::Ident) -> Result<String> {
    if identifier.quote_style.is_none() && keywords::is_reserved(&identifier.value) {
        return Err(syntax_error(identifier).with_hint("This name needs double quotes."));
    }
    name_of(identifier)
}

fn without_brackets(mut expr: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

fn path_of(name: &ast::ObjectName) -> Result<Vec<String>> {
    let part = |part: &ast::ObjectNamePart| {
        full_name_of(part.as_ident().ok_or_else(|| syntax_error(part))?)
    };
    name.0.iter().map(part).collect()
}

/// Returns the name of a function, a type or a collation, without its schema.
fn builtin_name(name: &ast::ObjectName) -> Result<String> {
    let path = path_of(name)?;
    Ok(match &path[..] {
        [schema, name] if schema == schema_of_builtin(name) => name.clone(),
        _ => path.join("."),
    })
}

fn schema_of_builtin(name: &str) -> &'static str {
    if name.starts_with("_pg_") {
        "information_schema"
    } else {
        "pg_catalog"
    }
}

fn syntax_error(near: impl std::fmt::Display) -> Error {
    Error::new(
        code::SYNTAX_ERROR,
        format!("syntax error at or near \"{}\"", excerpt(&near.to_string())),
    )
}

fn unsupported(construct: impl std::fmt::Display) -> Error {
    Error::unsupported(format!("\"{}\"", excerpt(&construct.to_string())))
}

pub(crate) fn read_only() -> Error {
    Error::new(code::READ_ONLY, "annals-sql is read-only")
        .with_hint("Append events with a client library or the annals command.")
}

#[cfg(test)]
mod tests;

//! `pg_catalog` and `information_schema`, through which clients discover tables and types.
//!
//! Clients query them with correlated subqueries, `regclass` casts and set-returning functions,
//! which the engine rejects. The tables are small, so this module evaluates such a query row by row.
//! It compiles the syntax tree into closures, and rejects whatever it does not implement.
//!
//! - A statement reads either the catalog or the data, never both.
//! - A [`Catalog`] serves one statement, and lists only the tables that the caller may read.

mod aggregates;
mod contents;
mod expression;
mod from;
mod functions;
mod names;
mod objects;
mod operators;
mod privileges;
mod query;
mod scope;
mod select;
mod types;
mod value;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::ControlFlow;

use postgres_types::Type;
use sqlparser::ast::{Expr, Query, TableFactor, Visit as _, Visitor};

pub(crate) use self::names::{parse_identifiers, quote_identifier};
use self::objects::Class;
use self::scope::{Frame, Relation, Rows, Scope};
pub(crate) use self::types::{type_by_name, type_length};
pub(crate) use self::value::{format_array, parse_array};
use crate::engine::{Column, Error, Statement, Table};
use crate::session::Variables;

type Result<T, E = Error> = std::result::Result<T, E>;

/// The maximum number of rows that one statement may produce or examine, over all of its steps.
const STEPS_MAX: u64 = 5_000_000;

/// The catalog at the start of a statement, and the state of that statement.
pub(crate) struct Catalog {
    classes: Vec<Class>,
    /// The index into `classes` for each OID.
    class_indexes: HashMap<i64, usize>,
    cursors: Vec<String>,
    variables: RefCell<Variables>,
    /// The rows of the tables that have been read, by OID.
    contents: RefCell<HashMap<i64, Rows>>,
    /// `None` until a parameter's type is declared or inferred.
    parameter_types: RefCell<Vec<Option<Type>>>,
    parameters: Vec<Option<String>>,
    assignments: RefCell<Vec<Assignment>>,
    steps: Cell<u64>,
}

/// The types of a statement.
pub(crate) struct Description {
    pub(crate) parameters: Vec<Type>,
    pub(crate) columns: Vec<Column>,
}

/// The result of a statement.
pub(crate) struct Answer {
    pub(crate) columns: Vec<Column>,
    /// The values in the text format.
    pub(crate) rows: Vec<Vec<Option<String>>>,
    /// The calls of `set_config`, which the session has yet to apply.
    pub(crate) assignments: Vec<Assignment>,
}

/// A call of `set_config`.
pub(crate) struct Assignment {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) is_local: bool,
}

impl Catalog {
    pub(crate) fn new(tables: &[Table], variables: &Variables, cursors: Vec<String>) -> Catalog {
        let classes = objects::classes(tables);
        Catalog {
            class_indexes: classes
                .iter()
                .enumerate()
                .map(|(index, class)| (class.oid, index))
                .collect(),
            classes,
            cursors,
            variables: RefCell::new(variables.clone()),
            contents: RefCell::default(),
            parameter_types: RefCell::default(),
            parameters: Vec::new(),
            assignments: RefCell::default(),
            steps: Cell::new(0),
        }
    }

    pub(crate) fn describe(
        self,
        statement: &Statement,
        declared: &[Option<Type>],
    ) -> Result<Description> {
        self.parameter_types.replace(declared.to_vec());
        let columns = self.compile(statement)?.columns;
        let parameters = self
            .parameter_types
            .take()
            .into_iter()
            .map(|ty| ty.unwrap_or(Type::TEXT));
        Ok(Description {
            parameters: parameters.collect(),
            columns,
        })
    }

    /// Runs a statement with parameters in the text format.
    pub(crate) fn execute(
        mut self,
        statement: &Statement,
        types: &[Type],
        parameters: Vec<Option<String>>,
    ) -> Result<Answer> {
        self.parameter_types
            .replace(types.iter().cloned().map(Some).collect());
        self.parameters = parameters;
        let relation = self.compile(statement)?;
        let expected = self.parameter_types.borrow().len();
        if expected > self.parameters.len() {
            return Err(Error::new(
                "42P02",
                format!("there is no parameter ${expected}"),
            ));
        }

        let mut rows = Vec::new();
        for row in (relation.rows)(&Frame::root(&self))?.iter() {
            let values = row.iter().zip(&relation.columns);
            rows.push(
                values
                    .map(|(value, column)| self.text_of(value, &column.ty))
                    .collect(),
            );
        }
        Ok(Answer {
            columns: relation.columns,
            rows,
            assignments: self.assignments.take(),
        })
    }

    fn compile(&self, statement: &Statement) -> Result<Relation> {
        match statement {
            Statement::Query(query) => Ok(Scope::root(self).query(query)?.with_known_types()),
            _ => Err(unsupported("this statement")),
        }
    }

    /// Counts one row against [`STEPS_MAX`].
    fn step(&self) -> Result<()> {
        self.steps.set(self.steps.get() + 1);
        if self.steps.get() > STEPS_MAX {
            return Err(Error::new(
                "54000",
                format!("a catalog query may examine at most {STEPS_MAX} rows"),
            ));
        }
        Ok(())
    }

    fn user(&self) -> String {
        self.variables.borrow().settings.user.clone()
    }
}

fn unsupported(what: impl std::fmt::Display) -> Error {
    Error::new(
        "0A000",
        format!(
            "{:.200} is not supported in a catalog query",
            what.to_string()
        ),
    )
}

/// Returns true if a statement is for the catalog: it names one of its tables, or it names no table
/// and needs one of its functions or types.
pub(crate) fn answers(statement: &Statement) -> bool {
    let mut references = References::default();
    if let Statement::Query(query) = statement {
        let _ = query.visit(&mut references);
    }
    references.catalog_table || (references.catalog_function && !references.other_table)
}

#[derive(Default)]
struct References {
    common_tables: Vec<String>,
    catalog_table: bool,
    other_table: bool,
    catalog_function: bool,
}

impl Visitor for References {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let tables = query.with.iter().flat_map(|with| &with.cte_tables);
        self.common_tables
            .extend(tables.map(|table| names::normalize(&table.alias.name)));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, args, .. } = factor {
            match &names::parts(name)[..] {
                [.., function] if args.is_some() => {
                    self.catalog_function |= functions::is_catalog_only(function)
                }
                [table] if self.common_tables.contains(table) => {}
                [table] if objects::is_in_pg_catalog(table) => self.catalog_table = true,
                [.., schema, _] if objects::is_system_schema(schema) => self.catalog_table = true,
                _ => self.other_table = true,
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.catalog_function |= match expr {
            Expr::Function(call) => names::parts(&call.name)
                .last()
                .is_some_and(|name| functions::is_catalog_only(name)),
            Expr::Cast { data_type, .. } => {
                type_by_name(&data_type.to_string()).is_ok_and(|ty| types::is_oid(&ty))
            }
            _ => false,
        };
        ControlFlow::Continue(())
    }
}

//! What the tables, types and functions of the catalog need from the binder.

use std::sync::Arc;

use sqlparser::ast;

use super::{Binder, name_of};
use crate::engine::catalog::{self, Catalog};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::Function;
use crate::engine::plan::{Expr, Modifier, Node, Op, Program};
use crate::engine::tables::Definition;
use crate::engine::types::system::{REGCLASS, REGTYPE};
use crate::engine::types::{System, Type};

impl Binder<'_> {
    /// Makes the catalog of the statement list the tables. Fails if they have yet to be fetched.
    pub(super) fn list_tables(&mut self) -> Result<()> {
        let is_listed = std::mem::replace(&mut self.needs_table_list, true);
        let Some(projections) = self.projections else {
            return Err(Error::internal("the projections have not been fetched"));
        };
        if !is_listed {
            self.catalog = Arc::new(Catalog::new(&self.settings.user, projections));
        }
        Ok(())
    }

    /// Finds a table of the catalog. A name without a schema is looked up in `pg_catalog` first.
    pub(super) fn catalog_table(&mut self, path: &[String]) -> Result<Option<Arc<Definition>>> {
        let class = match path {
            [name] => catalog::system_table("pg_catalog", name),
            [schema, name] => catalog::system_table(schema, name),
            [database, schema, name] if *database == self.settings.database => {
                catalog::system_table(schema, name)
            }
            _ => None,
        };
        let Some(class) = class else {
            return Ok(None);
        };
        self.list_tables()?;
        Ok(Some(Definition::of_catalog(class)))
    }

    /// Prepares for values of a type. Those of `regclass` are written as the names of tables.
    pub(super) fn use_type(&mut self, ty: Type) -> Result<()> {
        if ty.innermost() == REGCLASS {
            self.list_tables()?;
        }
        Ok(())
    }

    /// Converts the argument for a parameter that takes any type, or any array.
    ///
    /// A function sees only the representation of a value. So unless it only passes the value on,
    /// it gets the text of a type that has its own.
    pub(super) fn polymorphic_argument(
        &mut self,
        function: &Function,
        index: usize,
        argument: Expr,
    ) -> Result<Expr> {
        let mut argument = self.typed(argument)?;
        if function.parameter(index) == Type::AnyArray {
            argument = one_based(argument);
        }
        if !argument.ty.has_own_text() || function.ignores_text() {
            return Ok(argument);
        }
        match argument.ty {
            Type::Array(_) => self.cast(argument, Type::Array(&Type::Text)),
            ty if ty.is_oid() => self.cast(argument, Type::Text),
            ty => Err(Error::unsupported(format!(
                "{} of type {ty}",
                function.name
            ))),
        }
    }

    /// Binds `(record).name`. Only `_pg_expandarray` returns records.
    pub(super) fn record_field(&mut self, record: &ast::Expr, name: &ast::Ident) -> Result<Expr> {
        let record = self.expr(record)?;
        let (index, ty) = match (record.ty, name_of(name)?.as_str()) {
            (Type::System(System::Entry(element)), "x") => (1, *element),
            (Type::System(System::Entry(_)), "n") => (2, Type::Int4),
            _ => return Err(Error::unsupported("a field of a row")),
        };
        Ok(Expr::new(Op::Subscript, vec![record, Expr::int(index)], ty))
    }

    /// Converts an index of an array of this type to one that counts from 1.
    pub(super) fn one_based_index(&mut self, array: Type, index: Expr) -> Result<Expr> {
        if array.zero_based_element().is_none() {
            return Ok(index);
        }
        self.call("+", vec![index, Expr::int(1)])
    }
}

/// Returns a parameter. If its value is the name of an object, that is looked up when the statement runs.
pub(super) fn parameter(index: usize, ty: Type) -> Expr {
    let supplied = Expr::new(Op::Parameter(index), Vec::new(), ty.before_lookup());
    if supplied.ty == ty {
        return supplied;
    }
    Expr::new(Op::Cast(Modifier::None), vec![supplied], ty)
}

/// Returns the elements of a vector as an ordinary array. Other expressions stay as they are.
pub(super) fn one_based(expr: Expr) -> Expr {
    match expr.ty.zero_based_element() {
        Some(element) => Expr::new(Op::Cast(Modifier::None), vec![expr], Type::Array(element)),
        None => expr,
    }
}

/// Returns the type that results from an explicit cast. A vector keeps its first index as an array.
pub(super) fn cast_result(source: Type, written: Type) -> Type {
    match (source.zero_based_element(), written) {
        // This cast fails for a vector that has any element, and so a first index.
        (Some(_), Type::Array(&REGTYPE)) => written,
        (Some(_), Type::Array(element)) => Type::System(System::FromZero(element)),
        _ => written,
    }
}

/// Rejects `set_config` where its statement could see the change, or would not make the call.
///
/// The session applies the changes for later statements. So the calls must be the last results of the
/// main query, and no other result may depend on the time zone.
pub(super) fn check_set_config(program: &Program) -> Result<()> {
    let sets = |node: &Node| {
        node.expressions()
            .into_iter()
            .any(|expr| calls(expr, "set_config"))
    };
    let steps = program.steps.iter().map(|step| &step.plan);
    let is_nested = steps
        .chain(&program.query.inputs)
        .any(|plan| plan.any(&sets));
    if !is_nested && !sets(&program.query.node) {
        return Ok(());
    }

    let returns_text = program
        .outputs
        .iter()
        .all(|(_, id)| program.columns[*id].1.is_string());
    match &program.query.node {
        Node::Compute(results) if !is_nested && returns_text && ends_with_set_config(results) => {
            Ok(())
        }
        _ => Err(Error::new(
            code::NOT_SUPPORTED,
            "set_config is not supported in this place",
        )
        .with_hint("Use a statement of its own, or SET.")),
    }
}

/// True if only `set_config` follows `set_config`, and reads no setting once one may have changed.
fn ends_with_set_config(results: &[(usize, Expr)]) -> bool {
    let exprs = results.iter().map(|(_, expr)| expr);
    let from_first_call = exprs.skip_while(|expr| !calls(expr, "set_config"));
    from_first_call.enumerate().all(|(index, expr)| {
        let has_nested_call = expr
            .args
            .iter()
            .any(|argument| calls(argument, "set_config"));
        let reads_change = index > 0 && calls(expr, "current_setting");
        is_call(expr, "set_config") && !has_nested_call && !reads_change
    })
}

fn is_call(expr: &Expr, name: &str) -> bool {
    matches!(expr.op, Op::Call(function) if function.name == name)
}

fn calls(expr: &Expr, name: &str) -> bool {
    expr.walk().any(|inner| is_call(inner, name))
}

//! The columns that the expressions of a query can name.

use sqlparser::ast;

use super::{Binder, Field, full_name_of};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::{Expr, JoinKind, Op};
use crate::engine::types::Value;
use crate::engine::types::system::{OID, truncate_name};

/// The names that a `FROM` clause introduces.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    /// What `*` and unqualified names refer to. `USING` merges two columns into one.
    pub(crate) fields: Vec<Field>,
    pub(crate) tables: Vec<ScopeTable>,
    /// The definitions of the `WINDOW` clause.
    pub(crate) windows: Vec<ast::NamedWindowDefinition>,
}

#[derive(Clone, Debug)]
pub(crate) struct ScopeTable {
    pub(crate) name: String,
    /// The schema that may precede the name. Only a table without an alias has one.
    pub(crate) schema: Option<String>,
    pub(crate) fields: Vec<Field>,
    /// True for a function that returns single values. The table's name then stands for the value.
    pub(crate) is_scalar: bool,
    /// True if an outer join may replace its row by NULL.
    pub(crate) is_padded: bool,
    /// Set for a table of the catalog, which has the system column `tableoid`.
    pub(crate) oid: Option<i64>,
}

/// Returns the error for the name of a projection whose first 63 bytes are also an alias or a `WITH` query.
pub(super) fn ambiguous_long_name(name: &str) -> Error {
    let message = format!(
        "table reference \"{name}\" is ambiguous, because another name starts with the same 63 bytes"
    );
    Error::new(code::AMBIGUOUS_ALIAS, message)
}

impl ScopeTable {
    /// Returns a column that `*` does not include.
    fn system_column(&self, name: &str) -> Option<Expr> {
        if name != "tableoid" {
            return None;
        }
        let oid = Expr::constant(Value::Int(self.oid?), OID);
        // The first column is NULL only where an outer join has found no row.
        let is_missing = Expr::test(Op::IsNull, vec![self.fields[0].expr.clone()]);
        Some(oid.only_if(&is_missing.negated_if(true)))
    }

    /// An alias has been truncated, but the name of a projection has not.
    fn has_name(&self, written: &str) -> bool {
        match self.schema {
            Some(_) => self.name == written,
            None => self.name == truncate_name(written),
        }
    }

    fn has_path(&self, path: &[String], database: &str) -> bool {
        match path {
            [name] => self.has_name(name),
            [schema, name] => self.has_name(name) && self.schema.as_ref() == Some(schema),
            [first, _, _] => first == database && self.has_path(&path[1..], database),
            _ => false,
        }
    }
}

impl Scope {
    pub(crate) fn of(name: String, fields: Vec<Field>, is_scalar: bool) -> Scope {
        let table = ScopeTable {
            name,
            schema: None,
            fields: fields.clone(),
            is_scalar,
            is_padded: false,
            oid: None,
        };
        Scope {
            fields,
            tables: vec![table],
            windows: Vec::new(),
        }
    }

    /// Finds a column by a name without a table.
    fn column(&self, name: &str) -> Result<Option<Expr>> {
        if let Some(index) = find(&self.fields, name)? {
            return Ok(Some(self.fields[index].expr.clone()));
        }
        let tables = self.tables.iter();
        only_match(tables.filter_map(|table| table.system_column(name)), name)
    }

    /// Returns the names of two joined items.
    pub(crate) fn joined(&self, right: &Scope, kind: JoinKind) -> Result<Scope> {
        let mut scope = self.clone().merge(right.clone())?;
        for (index, table) in scope.tables.iter_mut().enumerate() {
            table.is_padded |= kind.pads(usize::from(index >= self.tables.len()));
        }
        Ok(scope)
    }

    /// Appends the names of another item of the same `FROM` clause.
    pub(crate) fn merge(mut self, other: Scope) -> Result<Scope> {
        for table in other.tables {
            if self.tables.iter().any(|known| known.name == table.name) {
                let message = format!("table name \"{}\" specified more than once", table.name);
                return Err(Error::new(code::DUPLICATE_ALIAS, message));
            }
            self.tables.push(table);
        }
        self.fields.extend(other.fields);
        Ok(self)
    }
}

/// Returns the index of the only field with a name.
pub(crate) fn find(fields: &[Field], name: &str) -> Result<Option<usize>> {
    let matching = (0..fields.len()).filter(|index| fields[*index].name == name);
    only_match(matching, name)
}

fn only_match<T>(mut matching: impl Iterator<Item = T>, name: &str) -> Result<Option<T>> {
    let first = matching.next();
    if matching.next().is_some() {
        return Err(Error::new(
            code::AMBIGUOUS_COLUMN,
            format!("column reference \"{name}\" is ambiguous"),
        ));
    }
    Ok(first)
}

pub(crate) fn undefined_column(name: &str) -> Error {
    Error::new(
        code::UNDEFINED_COLUMN,
        format!("column \"{name}\" does not exist"),
    )
}

impl Binder<'_> {
    /// Binds with the names of a query in scope.
    pub(super) fn within<T>(
        &mut self,
        scope: Scope,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.scopes.push(scope);
        let bound = bind(self);
        self.scopes.pop();
        bound
    }

    /// Finds a table by its name or alias, which may follow the name of a schema.
    pub(super) fn scope_table(&self, path: &[String]) -> Result<&ScopeTable> {
        let tables = self.scopes.iter().rev().flat_map(|scope| &scope.tables);
        let mut matching = tables.filter(|table| table.has_path(path, &self.settings.database));
        let found = matching.next();
        if let Some(innermost) = found
            && let Some(other) = matching.find(|table| table.name != innermost.name)
        {
            return Err(ambiguous_long_name(
                other.name.as_str().max(&innermost.name),
            ));
        }
        found.ok_or_else(|| {
            Error::new(
                code::UNDEFINED_TABLE,
                format!("missing FROM-clause entry for table \"{}\"", path.join(".")),
            )
        })
    }

    /// Returns the columns of a table if a name stands for its whole row.
    pub(super) fn whole_row(&self, name: &ast::Ident) -> Result<Option<Vec<Field>>> {
        let name = full_name_of(name)?;
        let is_column = self
            .scopes
            .iter()
            .flat_map(|scope| &scope.fields)
            .any(|field| field.name == truncate_name(&name));
        match self.scope_table(&[name]) {
            Ok(table)
                if !is_column
                    && !table.is_scalar
                    && !table.is_padded
                    && !table.fields.is_empty() =>
            {
                Ok(Some(table.fields.clone()))
            }
            _ => Ok(None),
        }
    }

    pub(super) fn column(&self, identifiers: &[ast::Ident]) -> Result<Expr> {
        let path = identifiers
            .iter()
            .map(full_name_of)
            .collect::<Result<Vec<_>>>()?;
        let (name, qualifier) = path.split_last().expect("a name has a part");
        let name = truncate_name(name);
        if !qualifier.is_empty() {
            let table = self.scope_table(qualifier)?;
            let field = find(&table.fields, name)?.map(|index| table.fields[index].expr.clone());
            let found = field.or_else(|| table.system_column(name));
            return found.ok_or_else(|| undefined_column(&path.join(".")));
        }

        for scope in self.scopes.iter().rev() {
            if let Some(expr) = scope.column(name)? {
                return Ok(expr);
            }
        }
        match self.scope_table(&path) {
            Ok(table) if table.is_scalar => Ok(table.fields[0].expr.clone()),
            Ok(_) => Err(Error::unsupported(format!(
                "using the whole row \"{name}\" as a value"
            ))),
            Err(_) => Err(self.misspelled_column(name)),
        }
    }

    /// Returns the error for an unknown column, with a hint if one differs only in case.
    fn misspelled_column(&self, name: &str) -> Error {
        let error = undefined_column(name);
        let mut fields = self.scopes.iter().flat_map(|scope| &scope.fields);
        match fields.find(|field| field.name.eq_ignore_ascii_case(name)) {
            Some(field) => {
                error.with_hint(format!("Write \"{}\", with the double quotes.", field.name))
            }
            None => error,
        }
    }
}

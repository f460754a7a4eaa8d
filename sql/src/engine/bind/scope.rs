//! The columns that the expressions of a query can name.

use sqlparser::ast;

use super::{Binder, Field, full_name_of};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::{Expr, JoinKind};
use crate::engine::types::system::truncate_name;

/// The hidden columns that each table has in PostgreSQL.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "ctid", "xmin", "xmax", "cmin", "cmax"];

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
    pub(crate) is_of_catalog: bool,
}

/// Returns the error for the name of a projection whose first 63 bytes are also an alias or a `WITH` query.
pub(super) fn ambiguous_long_name(name: &str) -> Error {
    let message = format!(
        "table reference \"{name}\" is ambiguous, because another name starts with the same 63 bytes"
    );
    Error::new(code::AMBIGUOUS_ALIAS, message)
}

impl ScopeTable {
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
            is_of_catalog: false,
        };
        Scope {
            fields,
            tables: vec![table],
            windows: Vec::new(),
        }
    }

    /// Finds a column by a name without a table. A name that PostgreSQL may take for a system column
    /// of the catalog is rejected, because it would find another column here.
    pub(crate) fn column(&self, name: &str) -> Result<Option<&Field>> {
        let hides = |table: &ScopeTable| {
            table.is_of_catalog && table.fields.iter().all(|field| field.name != name)
        };
        if SYSTEM_COLUMNS.contains(&name) && self.tables.iter().any(hides) {
            return Err(Error::unsupported(format!("the system column {name}")));
        }
        Ok(find(&self.fields, name)?.map(|index| &self.fields[index]))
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
    let mut matching = (0..fields.len()).filter(|index| fields[*index].name == name);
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
            let fields = &self.scope_table(qualifier)?.fields;
            let index = find(fields, name)?.ok_or_else(|| undefined_column(&path.join(".")))?;
            return Ok(fields[index].expr.clone());
        }

        for scope in self.scopes.iter().rev() {
            if let Some(field) = scope.column(name)? {
                return Ok(field.expr.clone());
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

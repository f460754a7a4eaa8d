//! The functions `has_…_privilege`. The caller may read all that the catalog lists, and do nothing else.
//!
//! Their arguments are an optional role, an object, and a list of privileges. Roles and objects are
//! given by name or by OID.

use super::{Arguments, Registry, Scalar, invalid_parameter};
use crate::engine::catalog::{Class, SCHEMAS, io_functions};
use crate::engine::error::{Error, Result, code, excerpt};
use crate::engine::types::Type::{self, Bool, Int2, Text};
use crate::engine::types::Value;
use crate::engine::types::system::{OID, REGCLASS, REGNAMESPACE, REGROLE};

/// The privileges on each kind of object. The caller has only the first.
const TABLE: &[&str] = &[
    "select",
    "insert",
    "update",
    "delete",
    "truncate",
    "references",
    "trigger",
];
const COLUMN: &[&str] = &["select", "insert", "update", "references"];
const SCHEMA: &[&str] = &["usage", "create"];
const DATABASE: &[&str] = &["connect", "create", "temp", "temporary"];
const FUNCTION: &[&str] = &["execute"];

pub(super) fn register(r: &mut Registry) {
    let mut add = |name, object: &[Type], body: Scalar| {
        for role in [&[][..], &[Text], &[OID]] {
            let parameters = [role, object, &[Text]].concat();
            r.scalar(name, &parameters, Bool, body).reading_tables();
        }
    };
    for object in [Text, OID] {
        add("has_table_privilege", &[object], |a| on_table(a, TABLE));
        add("has_any_column_privilege", &[object], |a| {
            on_table(a, COLUMN)
        });
        add("has_column_privilege", &[object, Text], on_column);
        add("has_column_privilege", &[object, Int2], on_column);
        add("has_schema_privilege", &[object], on_schema);
        add("has_database_privilege", &[object], on_database);
    }
    add("has_function_privilege", &[OID], on_function);
}

/// Checks the role, if there is one, and returns the `N` arguments that identify the object.
fn object<'a, const N: usize>(arguments: &Arguments<'a>) -> Result<&'a [Value<'a>; N]> {
    let without_privileges = &arguments.values[..arguments.len() - 1];
    let (role, object) = without_privileges
        .split_last_chunk()
        .expect("every overload has them");
    if let [Value::Text(name)] = role {
        arguments.context.catalog.oid_of(name, REGROLE)?;
    }
    Ok(object)
}

/// Finds a table. An unknown name is an error, but an unknown OID is not.
fn table<'a>(arguments: &Arguments<'a>, name_or_oid: &Value<'_>) -> Result<Option<&'a Class>> {
    let catalog = &arguments.context.catalog;
    let oid = match name_or_oid {
        Value::Text(name) => catalog.object_oid(name, REGCLASS)?,
        oid => oid.int(),
    };
    Ok(catalog.class(oid))
}

fn on_table(arguments: &Arguments<'_>, privileges: &[&str]) -> Result<Value<'static>> {
    let [name_or_oid] = object(arguments)?;
    let exists = table(arguments, name_or_oid)?.is_some();
    is_granted(exists, arguments, privileges)
}

fn on_function(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let [oid] = object(arguments)?;
    let is_listed = io_functions().iter().any(|(known, _)| *known == oid.int());
    if !is_listed {
        return Err(Error::unsupported("a function that pg_proc does not list"));
    }
    is_granted(true, arguments, FUNCTION)
}

fn on_column(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let [name_or_oid, column] = object(arguments)?;
    let exists = match table(arguments, name_or_oid)? {
        Some(table) => has_column(table, column)?,
        None => false,
    };
    is_granted(exists, arguments, COLUMN)
}

/// An unknown name is an error, but an unknown number is not.
fn has_column(table: &Class, column: &Value<'_>) -> Result<bool> {
    match column {
        Value::Int(number @ 0..) => Ok((1..=table.columns.len() as i64).contains(number)),
        Value::Text(name) if table.columns.iter().any(|(known, _)| known == name) => Ok(true),
        Value::Text(name) => {
            let message = format!("column \"{}\" does not exist", excerpt(name));
            Err(Error::new(code::UNDEFINED_COLUMN, message))
        }
        _ => Err(Error::unsupported("a system column")),
    }
}

fn on_schema(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let oid = match object(arguments)? {
        [Value::Text(name)] => arguments.context.catalog.oid_of(name, REGNAMESPACE)?,
        [oid] => oid.int(),
    };
    let exists = SCHEMAS.iter().any(|(known, _)| *known == oid);
    is_granted(exists, arguments, SCHEMA)
}

/// Any name leads to the same database.
fn on_database(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let [_database] = object(arguments)?;
    is_granted(true, arguments, DATABASE)
}

/// Returns whether the caller has any of the privileges that the last argument lists, or NULL if the
/// object does not exist.
fn is_granted(
    exists: bool,
    arguments: &Arguments<'_>,
    privileges: &[&str],
) -> Result<Value<'static>> {
    let list = arguments[arguments.len() - 1].str().to_ascii_lowercase();
    let mut has_any = false;
    for wanted in list.split(',').map(str::trim) {
        if !privileges.contains(&wanted.trim_end_matches(" with grant option")) {
            let message = format!("unrecognized privilege type: \"{}\"", excerpt(wanted));
            return Err(invalid_parameter(message));
        }
        has_any |= wanted == privileges[0];
    }
    Ok(if exists {
        Value::Bool(has_any)
    } else {
        Value::Null
    })
}

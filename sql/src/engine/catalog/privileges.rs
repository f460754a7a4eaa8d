//! The functions `has_…_privilege`. The caller may read all that the catalog lists, and do nothing else.

use postgres_types::Type;

use super::functions::{Body, Signature};
use super::objects::SCHEMAS;
use super::value::Value;
use super::{Catalog, Result, unsupported};
use crate::engine::Error;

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

/// Returns the signature of one of these functions, or `None` for any other name.
pub(super) fn function(name: &str, argument_count: usize) -> Option<Signature> {
    let (object, body): (_, Body) = match name {
        "has_table_privilege" => (vec![Type::REGCLASS], |catalog, values| {
            on_table(catalog, values, TABLE)
        }),
        "has_any_column_privilege" => (vec![Type::REGCLASS], |catalog, values| {
            on_table(catalog, values, COLUMN)
        }),
        "has_column_privilege" => (vec![Type::REGCLASS, Type::ANY], on_column),
        "has_schema_privilege" => (vec![Type::REGNAMESPACE], on_schema),
        // Any name leads to the same database.
        "has_database_privilege" => (vec![Type::ANY], |_, values| {
            is_granted(true, values, DATABASE)
        }),
        _ => return None,
    };
    // The first argument may name a role. There are no roles but the caller and the owner.
    let role = if argument_count > object.len() + 1 {
        vec![Type::REGROLE]
    } else {
        Vec::new()
    };
    let parameters = [role, object, vec![Type::TEXT]].concat();
    let required = parameters.len();
    Some((parameters, required, Type::BOOL, body))
}

fn on_table(catalog: &Catalog, values: &[Value], privileges: &[&str]) -> Result<Value> {
    let table = values[values.len() - 2].int();
    is_granted(catalog.class(table).is_some(), values, privileges)
}

fn on_schema(_: &Catalog, values: &[Value]) -> Result<Value> {
    let schema = values[values.len() - 2].int();
    is_granted(
        SCHEMAS.iter().any(|(oid, _)| *oid == schema),
        values,
        SCHEMA,
    )
}

fn on_column(catalog: &Catalog, values: &[Value]) -> Result<Value> {
    let Some(table) = catalog.class(values[values.len() - 3].int()) else {
        return is_granted(false, values, COLUMN);
    };
    match &values[values.len() - 2] {
        Value::Int(number @ 0..) => {
            let exists = (1..=table.columns.len() as i64).contains(number);
            is_granted(exists, values, COLUMN)
        }
        Value::Text(name) if table.columns.iter().any(|column| column.name == **name) => {
            is_granted(true, values, COLUMN)
        }
        Value::Text(name) => Err(Error::new(
            "42703",
            format!("column \"{name:.200}\" does not exist"),
        )),
        _ => Err(unsupported("this column")),
    }
}

/// Returns whether the caller has any of the privileges that the last argument lists, or NULL if the
/// object does not exist.
fn is_granted(exists: bool, values: &[Value], privileges: &[&str]) -> Result<Value> {
    let list = values[values.len() - 1].text().to_ascii_lowercase();
    let mut has_any = false;
    for wanted in list.split(',').map(str::trim) {
        if !privileges.contains(&wanted.trim_end_matches(" with grant option")) {
            return Err(Error::new(
                "22023",
                format!("unrecognized privilege type: \"{wanted:.100}\""),
            ));
        }
        has_any |= wanted == privileges[0];
    }
    Ok(if exists { has_any.into() } else { Value::Null })
}

//! PostgreSQL's types: their names, and their rows in `pg_type`.

use std::sync::LazyLock;

use postgres_types::{Kind, Type};

use super::names::parse_identifiers;
use crate::engine::error::{Error, Result};

/// A row of `pg_type`.
pub(super) struct TypeInfo {
    pub(super) ty: Type,
    pub(super) array: Option<Type>,
    /// In bytes. Negative if it varies.
    pub(super) length: i16,
    pub(super) category: &'static str,
    /// The start of the names of its input and output functions.
    pub(super) prefix: &'static str,
}

pub(super) static TYPES: LazyLock<Vec<TypeInfo>> = LazyLock::new(|| {
    let by_oid = |oid: &str| Type::from_oid(oid.parse().expect("an OID"));
    let mut types = Vec::new();
    for line in include_str!("types.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let [_name, oid, array, length, category, prefix] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            panic!("invalid line in types.txt: {line}");
        };
        let ty = by_oid(oid).expect("a built-in type");
        let length = length.parse().expect("a length");
        types.push(TypeInfo {
            ty,
            array: by_oid(array),
            length,
            category,
            prefix,
        });
        types.extend(by_oid(array).map(|ty| TypeInfo {
            ty,
            array: None,
            length: -1,
            category: "A",
            prefix: "array_",
        }));
    }
    types
});

/// The names that SQL has for some types. The first for a type is the one that is displayed.
const SQL_NAMES: &[(&str, Type)] = &[
    ("boolean", Type::BOOL),
    ("smallint", Type::INT2),
    ("integer", Type::INT4),
    ("int", Type::INT4),
    ("bigint", Type::INT8),
    ("real", Type::FLOAT4),
    ("double precision", Type::FLOAT8),
    ("float", Type::FLOAT8),
    ("numeric", Type::NUMERIC),
    ("decimal", Type::NUMERIC),
    ("\"char\"", Type::CHAR),
    ("character", Type::BPCHAR),
    ("char", Type::BPCHAR),
    ("character varying", Type::VARCHAR),
    ("time without time zone", Type::TIME),
    ("timestamp without time zone", Type::TIMESTAMP),
    ("timestamp with time zone", Type::TIMESTAMPTZ),
];

/// The first OID of the input and output functions.
const FUNCTION_OID_START: i64 = 13_000;

/// Returns the OIDs and names of the input and output functions of all types.
pub(crate) fn io_functions() -> &'static [(i64, String)] {
    static FUNCTIONS: LazyLock<Vec<(i64, String)>> = LazyLock::new(|| {
        let prefixes: std::collections::BTreeSet<_> =
            TYPES.iter().map(|info| info.prefix).collect();
        let names = prefixes
            .into_iter()
            .flat_map(|prefix| ["in", "out", "recv", "send"].map(|end| format!("{prefix}{end}")));
        (FUNCTION_OID_START..).zip(names).collect()
    });
    &FUNCTIONS
}

/// Returns the size of a type's values in bytes, or a negative number if it varies.
pub(crate) fn type_length(ty: &Type) -> i16 {
    TYPES
        .iter()
        .find(|info| info.ty == *ty)
        .map_or(-1, |info| info.length)
}

/// Finds a type by any of its names, such as `int`, `pg_catalog.int4` or `text[]`.
pub(crate) fn type_by_name(text: &str) -> Result<Type> {
    if let Some(element) = text
        .strip_suffix("[]")
        .filter(|element| !element.ends_with(']'))
    {
        return array_of(&type_by_name(element.trim_end())?);
    }
    if text.contains('(') {
        return Err(Error::unsupported(format!(
            "the modifier of the type {text:.100}"
        )));
    }
    let ty = with_sql_name(text).or_else(|| with_catalog_name(text));
    ty.ok_or_else(|| Error::new("42704", format!("type \"{text:.100}\" does not exist")))
}

/// Finds a type by keywords such as `double precision`. They have neither quotes nor a schema.
fn with_sql_name(text: &str) -> Option<Type> {
    let mut names = SQL_NAMES.iter();
    let (_, ty) = names.find(|(name, _)| name.eq_ignore_ascii_case(text) && !name.contains('"'))?;
    Some(ty.clone())
}

/// Finds a type by its name in `pg_type`, which may have quotes and a schema.
fn with_catalog_name(text: &str) -> Option<Type> {
    let path = parse_identifiers(text)?;
    let name = match &path[..] {
        [name] => name,
        [schema, name] if schema == "pg_catalog" => name,
        _ => return None,
    };
    let info = TYPES.iter().find(|info| info.ty.name() == name)?;
    Some(info.ty.clone())
}

/// Returns the name of a type as `format_type` does.
pub(super) fn display_name(ty: &Type) -> String {
    match element_of(ty) {
        Some(element) if !is_vector(ty) => format!("{}[]", display_name(element)),
        _ => SQL_NAMES
            .iter()
            .find(|(_, candidate)| candidate == ty)
            .map_or(ty.name(), |(name, _)| name)
            .to_owned(),
    }
}

fn array_of(element: &Type) -> Result<Type> {
    let array = TYPES
        .iter()
        .find(|info| info.ty == *element)
        .and_then(|info| info.array.clone());
    array.ok_or_else(|| Error::unsupported(format!("an array of {element}")))
}

pub(super) fn element_of(ty: &Type) -> Option<&Type> {
    match ty.kind() {
        Kind::Array(element) => Some(element),
        _ => None,
    }
}

/// Returns true for the arrays whose first index is 0, and that are written without braces.
fn is_vector(ty: &Type) -> bool {
    matches!(*ty, Type::INT2_VECTOR | Type::OID_VECTOR)
}

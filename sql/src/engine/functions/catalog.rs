//! The functions with which clients describe the objects of the catalog.
//!
//! They are compared with PostgreSQL in `tests/sql/catalog.sql`. One that looks at tables must be
//! marked with `reading_tables`, or its statement would have a catalog without any.

use postgres_types::Type as WireType;

use super::{Arguments, Body, Registry, RowSet, Scalar, privileges};
use crate::engine::catalog::{self, Class, parse_identifiers, quote_identifier};
use crate::engine::error::{Error, Result, code};
use crate::engine::types::Type::{self, AnyArray, Bool, Int2, Int4, Int8, Text};
use crate::engine::types::system::{
    CHAR, INT2_VECTOR, NAME, NODE_TREE, OID, OID_VECTOR, REGCLASS, REGNAMESPACE, REGROLE, REGTYPE,
    VOID,
};
use crate::engine::types::{System, Value};

/// The name of `_pg_expandarray` outside of `FROM`, where it returns records instead of two columns.
pub(crate) const EXPAND_TO_RECORDS: &str = "_pg_expandarray as records";

/// The number of the encoding UTF8.
const UTF8: i64 = 6;

const NULL: Scalar = |_| Ok(Value::Null);

pub(super) fn register(registry: &mut Registry) {
    register_session(registry);
    register_names(registry);
    register_precisions(registry);
    register_tables(registry);
    register_missing_objects(registry);
    register_arrays(registry);
    register_expansion(registry);
    privileges::register(registry);
}

fn register_session(r: &mut Registry) {
    let set_config = r.scalar("set_config", &[Text, Text, Bool], Text, set_config);
    set_config.accepting_nulls().is_volatile = true;

    r.scalar("current_schemas", &[Bool], Type::Array(&NAME), |a| {
        let path = ["pg_catalog", "public"].into_iter();
        let shown = path.skip(usize::from(!a[0].is_true()));
        Ok(Value::Array(shown.map(Value::text).collect()))
    });
    r.scalar("pg_is_in_recovery", &[], Bool, |_| Ok(Value::Bool(false)));
    r.scalar("pg_advisory_unlock_all", &[], VOID, |_| Ok(Value::text("")));
    r.scalar("getdatabaseencoding", &[], NAME, |_| {
        Ok(Value::text("UTF8"))
    });
    r.scalar("pg_encoding_to_char", &[Int4], NAME, |a| match a[0].int() {
        UTF8 => Ok(Value::text("UTF8")),
        _ => Err(Error::unsupported("an encoding other than UTF8")),
    });
    r.scalar("pg_char_to_encoding", &[NAME], Int4, |a| match a[0].str() {
        "UTF8" | "utf8" => Ok(Value::Int(UTF8)),
        _ => Err(Error::unsupported("an encoding other than UTF8")),
    });

    // No session has a schema for temporary tables.
    r.scalar("pg_my_temp_schema", &[], OID, |_| Ok(Value::Int(0)));
    r.scalar("pg_is_other_temp_schema", &[OID], Bool, |_| {
        Ok(Value::Bool(false))
    });
}

fn register_names(r: &mut Registry) {
    r.scalar("quote_ident", &[Text], Text, |a| {
        Ok(Value::text(quote_identifier(a[0].str())))
    });
    r.scalar("parse_ident", &[Text], Type::Array(&Text), |a| {
        let names = parse_identifiers(a[0].str())
            .ok_or_else(|| super::invalid_parameter("string is not a valid identifier"))?;
        Ok(Value::Array(names.into_iter().map(Value::text).collect()))
    });
    let keywords = Body::Set(keywords, &[("word", Text), ("catcode", CHAR)]);
    r.add("pg_get_keywords", &[], Text, keywords);

    r.scalar("to_regclass", &[Text], REGCLASS, find_object)
        .reading_tables();
    r.scalar("to_regnamespace", &[Text], REGNAMESPACE, find_object);
    r.scalar("to_regrole", &[Text], REGROLE, find_object);
    r.scalar("to_regtype", &[Text], REGTYPE, find_object);
    r.scalar("pg_get_userbyid", &[OID], NAME, role_name);
    r.scalar("format_type", &[OID, Int4], Text, format_type)
        .accepting_nulls();
    r.scalar("pg_type_is_visible", &[OID], Bool, |a| {
        Ok(if is_type(&a[0]) {
            Value::Bool(true)
        } else {
            Value::Null
        })
    });
    for name in [
        "pg_function_is_visible",
        "pg_collation_is_visible",
        "pg_conversion_is_visible",
        "pg_statistics_obj_is_visible",
    ] {
        r.scalar(name, &[OID], Bool, |_| Ok(Value::Bool(true)));
    }
}

/// The functions of `information_schema` that describe a type with a modifier.
fn register_precisions(r: &mut Registry) {
    r.scalar("_pg_char_max_length", &[OID, Int4], Int4, |a| {
        unmodified_type(a).map(|_| Value::Null)
    });
    r.scalar("_pg_numeric_precision", &[OID, Int4], Int4, |a| {
        Ok(match unmodified_type(a)? {
            Some(WireType::INT2) => Value::Int(16),
            Some(WireType::INT4) => Value::Int(32),
            Some(WireType::INT8) => Value::Int(64),
            Some(WireType::FLOAT4) => Value::Int(24),
            Some(WireType::FLOAT8) => Value::Int(53),
            _ => Value::Null,
        })
    });
    r.scalar("_pg_numeric_scale", &[OID, Int4], Int4, |a| {
        Ok(match unmodified_type(a)? {
            Some(WireType::INT2 | WireType::INT4 | WireType::INT8) => Value::Int(0),
            _ => Value::Null,
        })
    });
    r.scalar("_pg_datetime_precision", &[OID, Int4], Int4, |a| {
        Ok(match unmodified_type(a)? {
            Some(WireType::DATE) => Value::Int(0),
            Some(WireType::TIME | WireType::TIMETZ | WireType::INTERVAL) => Value::Int(6),
            Some(WireType::TIMESTAMP | WireType::TIMESTAMPTZ) => Value::Int(6),
            _ => Value::Null,
        })
    });
}

/// Returns the type whose OID is the first argument. The second must be -1, for no modifier.
fn unmodified_type(arguments: &Arguments<'_>) -> Result<Option<WireType>> {
    if arguments[1].int() != -1 {
        return Err(Error::unsupported("a type modifier"));
    }
    let oid = u32::try_from(arguments[0].int()).ok();
    Ok(oid.and_then(WireType::from_oid))
}

fn register_tables(r: &mut Registry) {
    let mut add = |name, parameters: &[Type], result, body: Scalar| {
        r.scalar(name, parameters, result, body).reading_tables();
    };
    add("pg_table_is_visible", &[OID], Bool, |a| {
        Ok(class(a).map_or(Value::Null, |class| Value::Bool(class.is_visible())))
    });
    add("obj_description", &[OID], Text, description);
    add("obj_description", &[OID, Text], Text, description);
    add("pg_get_indexdef", &[OID], Text, index_definition);
    add(
        "pg_get_indexdef",
        &[OID, Int4, Bool],
        Text,
        index_definition,
    );
    add("pg_get_constraintdef", &[OID], Text, constraint_definition);
    add(
        "pg_get_constraintdef",
        &[OID, Bool],
        Text,
        constraint_definition,
    );
}

/// There are no such objects or comments here, and sizes are not known.
fn register_missing_objects(r: &mut Registry) {
    r.scalar("pg_get_expr", &[NODE_TREE, OID], Text, NULL);
    r.scalar("pg_get_expr", &[NODE_TREE, OID, Bool], Text, NULL);
    r.scalar("col_description", &[OID, Int4], Text, NULL);
    r.scalar("shobj_description", &[OID, Text], Text, NULL);
    r.scalar("pg_get_serial_sequence", &[Text, Text], Text, NULL);
    for name in ["pg_get_viewdef", "pg_get_triggerdef", "pg_get_ruledef"] {
        r.scalar(name, &[OID], Text, NULL);
        r.scalar(name, &[OID, Bool], Text, NULL);
    }
    for name in [
        "pg_get_partkeydef",
        "pg_get_statisticsobjdef_columns",
        "pg_get_function_result",
        "pg_get_function_sqlbody",
        "pg_get_function_arguments",
        "pg_get_function_identity_arguments",
    ] {
        r.scalar(name, &[OID], Text, NULL);
    }
    for name in [
        "pg_table_size",
        "pg_relation_size",
        "pg_total_relation_size",
        "pg_indexes_size",
        "pg_database_size",
        "pg_tablespace_size",
    ] {
        r.scalar(name, &[OID], Int8, NULL);
        r.scalar(name, &[Text], Int8, NULL);
    }
    r.scalar("pg_stat_get_numscans", &[OID], Int8, NULL);
    r.scalar("pg_size_pretty", &[Int8], Text, |_| {
        Err(Error::unsupported("pg_size_pretty of a number"))
    });
    r.scalar("pg_tablespace_location", &[OID], Text, |_| {
        Ok(Value::text(""))
    });
    r.scalar("pg_relation_is_publishable", &[REGCLASS], Bool, |_| {
        Ok(Value::Bool(false))
    });
    r.set("pg_partition_ancestors", &[REGCLASS], REGCLASS, |_| {
        Ok(Box::new(std::iter::empty()))
    });
}

/// The functions that show the first index of an array, and those with which clients collect strings.
fn register_arrays(r: &mut Registry) {
    let texts = Type::Array(&Text);
    r.scalar("||", &[texts, texts], texts, concatenate)
        .accepting_nulls();

    r.scalar("array_append", &[texts, Text], texts, append)
        .accepting_nulls();

    r.scalar("array_lower", &[AnyArray, Int4], Int4, lower_bound::<1>);
    r.scalar("array_upper", &[AnyArray, Int4], Int4, upper_bound::<1>);
    r.set(
        "generate_subscripts",
        &[AnyArray, Int4],
        Int4,
        subscripts::<1>,
    );

    let cast_vectors = System::CAST_ELEMENTS.map(|element| Type::System(System::FromZero(element)));
    for array in [INT2_VECTOR, OID_VECTOR].into_iter().chain(cast_vectors) {
        r.scalar("array_lower", &[array, Int4], Int4, lower_bound::<0>);
        r.scalar("array_upper", &[array, Int4], Int4, upper_bound::<0>);
        r.set("generate_subscripts", &[array, Int4], Int4, subscripts::<0>);
        r.scalar("array_position", &[array, array.innermost()], Int4, |a| {
            let index = a[0].elements().iter().position(|element| *element == a[1]);
            Ok(index.map_or(Value::Null, |index| Value::Int(index as i64)))
        });
    }
}

/// `information_schema._pg_expandarray` numbers the elements from 1, whatever their indexes are.
fn register_expansion(r: &mut Registry) {
    let numbers: &[_] = &[("x", Int2), ("n", Int4)];
    let oids: &[_] = &[("x", OID), ("n", Int4)];
    for (array, element, columns) in [
        (INT2_VECTOR, &Int2, numbers),
        (Type::Array(&Int2), &Int2, numbers),
        (OID_VECTOR, &OID, oids),
        (Type::Array(&OID), &OID, oids),
    ] {
        let record = Type::System(System::Entry(element));
        r.add(
            "_pg_expandarray",
            &[array],
            record,
            Body::Set(numbered, columns),
        );
        r.set(EXPAND_TO_RECORDS, &[array], record, |a| {
            Ok(Box::new(
                numbered(a)?.map(|fields| vec![Value::Array(fields.into())]),
            ))
        });
    }
}

fn set_config(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let [Value::Text(name), Value::Text(value), is_local] = arguments.values else {
        return Err(Error::unsupported("set_config with NULL").with_hint("Use RESET."));
    };
    let session = arguments.context.session()?;
    session
        .set_config(name, value, is_local.is_true())
        .map(Value::text)
}

fn keywords(_: &Arguments<'_>) -> Result<RowSet> {
    let row = |(word, category)| vec![Value::text(word), Value::text(category)];
    Ok(Box::new(catalog::keywords().map(row)))
}

/// Returns NULL if no object has the name. A name that cannot be parsed is still an error.
fn find_object(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    const MISSING: [&str; 3] = [
        code::UNDEFINED_TABLE,
        code::UNDEFINED_OBJECT,
        code::UNDEFINED_SCHEMA,
    ];
    match arguments
        .context
        .catalog
        .object_oid(arguments[0].str(), arguments.ty)
    {
        Err(error) if MISSING.contains(&error.code) => Ok(Value::Null),
        oid => oid.map(Value::Int),
    }
}

fn role_name(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let oid = arguments[0].int();
    let mut roles = arguments.context.catalog.roles().into_iter();
    Ok(match roles.find(|(known, _)| *known == oid) {
        Some((_, name)) => Value::text(name),
        None => Value::text(format!("unknown (OID={oid})")),
    })
}

fn is_type(oid: &Value<'_>) -> bool {
    u32::try_from(oid.int()).is_ok_and(|oid| WireType::from_oid(oid).is_some())
}

fn format_type(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    match (&arguments[0], &arguments[1]) {
        (Value::Null, _) => Ok(Value::Null),
        (oid, _) if oid.int() != 0 && !is_type(oid) => Ok(Value::text("???")),
        (_, Value::Int(0..)) => Err(Error::unsupported("a type modifier")),
        (oid, _) => Ok(Value::text(
            arguments.context.catalog.object_name(oid.int(), REGTYPE),
        )),
    }
}

/// Returns the table or index whose OID is the first argument.
fn class<'a>(arguments: &Arguments<'a>) -> Option<&'a Class> {
    arguments.context.catalog.class(arguments[0].int())
}

fn description(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    if arguments
        .get(1)
        .is_some_and(|table| table.str() != "pg_class")
    {
        return Ok(Value::Null);
    }
    let comment = class(arguments).and_then(|class| class.comment);
    Ok(comment.map_or(Value::Null, Value::text))
}

/// Returns the definition of an index, or the name of one of its columns.
fn index_definition(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let Some(index) = class(arguments).filter(|class| class.index.is_some()) else {
        return Ok(Value::Null);
    };
    let number = arguments.get(1).map_or(0, Value::int);
    let text = if number == 0 {
        index.index_definition(arguments.get(2).is_some_and(Value::is_true))
    } else {
        let column = usize::try_from(number - 1)
            .ok()
            .and_then(|place| index.columns.get(place));
        column.map(|(name, _)| quote_identifier(name))
    };
    Ok(Value::text(text.unwrap_or_default()))
}

/// A primary key has the OID of its index.
fn constraint_definition(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    Ok(match class(arguments) {
        Some(key) if key.index.as_ref().is_some_and(|index| index.is_primary) => {
            Value::text(format!("PRIMARY KEY ({})", key.column_list()))
        }
        _ => Value::Null,
    })
}

/// Returns the indexes of an array in a dimension. Only the first dimension has any.
fn indexes<const FIRST: i64>(arguments: &Arguments<'_>) -> std::ops::Range<i64> {
    match arguments[1].int() {
        1 => FIRST..FIRST + arguments[0].elements().len() as i64,
        _ => 0..0,
    }
}

fn lower_bound<const FIRST: i64>(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    Ok(indexes::<FIRST>(arguments)
        .min()
        .map_or(Value::Null, Value::Int))
}

fn upper_bound<const FIRST: i64>(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    Ok(indexes::<FIRST>(arguments)
        .max()
        .map_or(Value::Null, Value::Int))
}

fn subscripts<const FIRST: i64>(arguments: &Arguments<'_>) -> Result<RowSet> {
    Ok(Box::new(
        indexes::<FIRST>(arguments).map(|index| vec![Value::Int(index)]),
    ))
}

fn numbered(arguments: &Arguments<'_>) -> Result<RowSet> {
    let elements = arguments[0].elements().to_vec();
    let rows = elements.into_iter().zip(1..);
    Ok(Box::new(rows.map(|(element, number)| {
        vec![element, Value::Int(number)]
    })))
}

/// Joins two arrays. NULL counts as an empty one, unless both are NULL.
fn concatenate(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    if arguments.iter().all(Value::is_null) {
        return Ok(Value::Null);
    }
    Value::check_size(arguments.iter().map(Value::size).sum())?;
    let arrays = arguments.iter().filter(|array| !array.is_null());
    Ok(Value::Array(
        arrays.flat_map(Value::elements).cloned().collect(),
    ))
}

/// Adds an element to the end of an array. NULL counts as an empty array.
fn append(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    Value::check_size(arguments.iter().map(Value::size).sum())?;
    let mut elements = match &arguments[0] {
        Value::Null => Vec::new(),
        array => array.elements().to_vec(),
    };
    elements.push(arguments[1].to_static());
    Ok(Value::Array(elements.into()))
}

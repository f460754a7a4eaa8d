//! `json_to_record`, `json_to_recordset` and their variants for `jsonb`.
//!
//! Their columns are defined by each statement, so they are not in the registry of overloads. The binder
//! passes the JSON value, and then [`Column::to_argument`] for each column.

use std::sync::LazyLock;

use postgres_types::Type as WireType;

use super::json::{expect, rows};
use super::{Arguments, Function, Registry, RowSet, invalid_parameter};
use crate::engine::error::{Error, Result, code};
use crate::engine::types::json::{self, Kind};
use crate::engine::types::{Type, Value, Zone, cast};

static FUNCTIONS: LazyLock<Registry> = LazyLock::new(|| {
    let mut r = Registry(Vec::new());
    r.set("json_to_record", &[Type::Json], Type::Json, record);
    r.set("jsonb_to_record", &[Type::Jsonb], Type::Jsonb, record);
    r.set("json_to_recordset", &[Type::Json], Type::Json, record_set);
    r.set(
        "jsonb_to_recordset",
        &[Type::Jsonb],
        Type::Jsonb,
        record_set,
    );
    r
});

/// Rejects calls outside of `FROM`.
pub(super) fn register(r: &mut Registry) {
    for function in &FUNCTIONS.0 {
        r.reject(
            function.name,
            &function.parameters,
            "Call it in FROM, and define its columns: AS t(a int, b text).",
        );
    }
}

/// Returns the function with this name, if it is one of these.
pub(crate) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.0.iter().find(|function| function.name == name)
}

/// The definition of a column.
pub(crate) struct Column<'a> {
    pub(crate) name: &'a str,
    pub(crate) ty: Type,
    /// The number of characters of a `varchar`.
    pub(crate) length_max: Option<usize>,
}

impl<'a> Column<'a> {
    /// Encodes the definition as a text array.
    pub(crate) fn to_argument(&self) -> Value<'static> {
        let oid = self.ty.to_wire().oid();
        let length = self.length_max.map(|length| length.to_string());
        let parts = [
            self.name.to_owned(),
            oid.to_string(),
            length.unwrap_or_default(),
        ];
        Value::Array(parts.map(Value::text).into())
    }

    fn from_argument(argument: &'a Value<'_>) -> Self {
        let parts = argument.elements();
        let wire = parts[1].str().parse().ok().and_then(WireType::from_oid);
        Column {
            name: parts[0].str(),
            ty: wire
                .as_ref()
                .and_then(Type::from_wire)
                .expect("the binder has encoded a type"),
            length_max: parts[2].str().parse().ok(),
        }
    }

    /// Returns the value of this column for an object. A missing key is NULL.
    fn read(&self, object: &str, zone: Zone) -> Result<Value<'static>> {
        let Some(field) = json::field(object, self.name) else {
            return Ok(Value::Null);
        };
        match (convert(field, self.ty, zone)?, self.length_max) {
            (Value::Text(text), Some(length)) => fit(&text, length),
            (value, _) => Ok(value),
        }
    }
}

fn columns<'a>(arguments: &Arguments<'a>) -> Vec<Column<'a>> {
    arguments.values[1..]
        .iter()
        .map(Column::from_argument)
        .collect()
}

fn record(arguments: &Arguments<'_>) -> Result<RowSet> {
    let object = expect(arguments, Kind::Object)?;
    rows(std::iter::once(row(
        object,
        &columns(arguments),
        arguments.context.zone(),
    )))
}

fn record_set(arguments: &Arguments<'_>) -> Result<RowSet> {
    let objects = json::elements(expect(arguments, Kind::Array)?);
    let columns = columns(arguments);
    rows(objects.map(|object| row(object, &columns, arguments.context.zone())))
}

fn row(object: &str, columns: &[Column<'_>], zone: Zone) -> Result<Vec<Value<'static>>> {
    if Kind::of(object) != Kind::Object {
        return Err(invalid_parameter(
            "the function needs a JSON array of objects",
        ));
    }
    columns
        .iter()
        .map(|column| column.read(object, zone))
        .collect()
}

/// Converts a JSON value by parsing its text, so `1.5` is no `integer`, but `"1"` is.
fn convert(value: &str, ty: Type, zone: Zone) -> Result<Value<'static>> {
    match (Kind::of(value), ty) {
        (Kind::Null, _) => Ok(Value::Null),
        (Kind::String, Type::Json | Type::Jsonb) => {
            let mut quoted = String::new();
            json::quote(&json::unquote(value)?, &mut quoted);
            cast::parse(&quoted, ty, zone)
        }
        (Kind::String, _) => cast::parse(&json::unquote(value)?, ty, zone),
        (Kind::Array, Type::Array(element_type)) => convert_array(value, *element_type, zone),
        (_, Type::Array(_)) => Err(Error::new(code::INVALID_TEXT, "expected JSON array")),
        _ => cast::parse(value, ty, zone),
    }
}

fn convert_array(array: &str, element_type: Type, zone: Zone) -> Result<Value<'static>> {
    let mut elements = Vec::new();
    for element in json::elements(array) {
        if Kind::of(element) == Kind::Array {
            return Err(Error::unsupported("an array of several dimensions"));
        }
        Value::check_size(elements.len() * size_of::<Value<'_>>())?;
        elements.push(convert(element, element_type, zone)?);
    }
    Ok(Value::Array(elements.into()))
}

/// Cuts a string to the length of a `varchar`. Unlike a cast, it may remove only spaces.
fn fit(text: &str, length: usize) -> Result<Value<'static>> {
    if text.trim_end_matches(' ').chars().count() > length {
        let message = format!("value too long for type character varying({length})");
        return Err(Error::new(code::STRING_TOO_LONG, message));
    }
    Ok(Value::text(text.chars().take(length).collect::<String>()))
}

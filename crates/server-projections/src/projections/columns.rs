//! Converts the columns, indexes and values of projections to and from their messages.

use annals_core::projection::Schema;
use annals_core::projection::schema::{self, ColumnType};
use annals_core::projection::select::Operand;
use annals_proto::annals::v1::value::Kind;
use annals_proto::annals::v1::{Column, Index, Value, column};

/// Returns all columns of a schema, in the order of their declaration.
pub(super) fn columns(schema: Option<&Schema>) -> Vec<Column> {
    let declared = schema.map(Schema::columns).unwrap_or_default();
    declared.iter().map(column).collect()
}

pub(super) fn column(declared: &schema::Column) -> Column {
    let column_type = match declared.column_type {
        ColumnType::Text => column::Type::Text,
        ColumnType::Bigint => column::Type::Bigint,
        ColumnType::Double => column::Type::Double,
        ColumnType::Boolean => column::Type::Boolean,
        ColumnType::Timestamptz => column::Type::Timestamptz,
    };
    Column {
        name: declared.name.clone(),
        r#type: column_type.into(),
        pointer: declared.pointer.clone(),
    }
}

pub(super) fn indexes(schema: Option<&Schema>) -> Vec<Index> {
    let Some(schema) = schema else {
        return Vec::new();
    };
    let index = |number| {
        let names = schema.index_names(number).into_iter();
        Index {
            columns: names.map(str::to_owned).collect(),
        }
    };
    (0..schema.indexes().len()).map(index).collect()
}

pub(super) fn value(value: schema::Value) -> Value {
    let kind = match value {
        schema::Value::Null => None,
        schema::Value::Text(text) => Some(Kind::Text(text)),
        schema::Value::Bigint(number) => Some(Kind::Bigint(number)),
        schema::Value::Double(number) => Some(Kind::Double(number)),
        schema::Value::Boolean(flag) => Some(Kind::Boolean(flag)),
        schema::Value::Timestamptz(micros) => Some(Kind::Timestamptz(micros)),
    };
    Value { kind }
}

/// Converts a value in a condition. The plan of the select validates it.
pub(super) fn operand(value: Value) -> Operand {
    Operand::Typed(match value.kind {
        Some(Kind::Literal(literal)) => return Operand::Literal(literal),
        None => schema::Value::Null,
        Some(Kind::Text(text)) => schema::Value::Text(text),
        Some(Kind::Bigint(number)) => schema::Value::Bigint(number),
        Some(Kind::Double(number)) => schema::Value::Double(number),
        Some(Kind::Boolean(flag)) => schema::Value::Boolean(flag),
        Some(Kind::Timestamptz(micros)) => schema::Value::Timestamptz(micros),
    })
}

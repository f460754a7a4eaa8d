//! Values in Arrow arrays.
//!
//! Within a statement all integers are `Int64`; results have the width of their type. `numeric`,
//! `uuid`, `json` and `jsonb` are strings in their text format.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Date32Array, Float32Array, Float64Array,
    Int64Array, IntervalMonthDayNanoArray, ListArray, StringBuilder, Time64MicrosecondArray,
    TimestampMicrosecondArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{
    DataType, Date32Type, Field, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit,
    TimestampMicrosecondType,
};

use super::{Interval, Numeric, Type, Value, Zone};
use crate::engine::error::{Error, Result};

/// The limit for the values of one column of one batch.
const COLUMN_BYTES_MAX: usize = 256 << 20;

impl Type {
    /// Returns the Arrow type within a statement.
    pub(crate) fn to_arrow(self) -> DataType {
        match self {
            Type::Bool => DataType::Boolean,
            Type::Int2 | Type::Int4 | Type::Int8 => DataType::Int64,
            Type::Float4 => DataType::Float32,
            Type::Float8 => DataType::Float64,
            Type::Bytea => DataType::Binary,
            Type::Date => DataType::Date32,
            Type::Time => DataType::Time64(TimeUnit::Microsecond),
            Type::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            Type::Timestamptz => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            Type::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            Type::Array(element) => DataType::new_list(element.to_arrow(), true),
            Type::System(system) => system.representation().to_arrow(),
            _ => DataType::Utf8,
        }
    }

    /// Returns the Arrow type in a result.
    pub(crate) fn to_result_arrow(self) -> DataType {
        match self {
            Type::Int2 => DataType::Int16,
            Type::Int4 => DataType::Int32,
            Type::Array(element) => DataType::new_list(element.to_result_arrow(), true),
            _ => self.to_arrow(),
        }
    }
}

/// Returns one value of an array of this type.
pub(crate) fn read(array: &dyn Array, row: usize, ty: Type) -> Value<'_> {
    if array.is_null(row) {
        return Value::Null;
    }
    match array.data_type() {
        DataType::Utf8 => read_string(array.as_string::<i32>().value(row), ty),
        DataType::Boolean => Value::Bool(array.as_boolean().value(row)),
        DataType::Int16 => Value::Int(array.as_primitive::<Int16Type>().value(row).into()),
        DataType::Int32 => Value::Int(array.as_primitive::<Int32Type>().value(row).into()),
        DataType::Int64 => Value::Int(array.as_primitive::<Int64Type>().value(row)),
        DataType::Float32 => Value::Real(array.as_primitive::<Float32Type>().value(row)),
        DataType::Float64 => Value::Float(array.as_primitive::<Float64Type>().value(row)),
        DataType::Binary => Value::Bytes(array.as_binary::<i32>().value(row).into()),
        DataType::Date32 => Value::Date(array.as_primitive::<Date32Type>().value(row).into()),
        DataType::Time64(_) => {
            Value::Time(array.as_primitive::<Time64MicrosecondType>().value(row))
        }
        DataType::Timestamp(_, zone) => {
            let micros = array.as_primitive::<TimestampMicrosecondType>().value(row);
            if zone.is_some() {
                Value::Timestamptz(micros)
            } else {
                Value::Timestamp(micros)
            }
        }
        DataType::Interval(_) => {
            from_interval(array.as_primitive::<IntervalMonthDayNanoType>().value(row))
        }
        DataType::List(_) => read_list(&array.as_list::<i32>().value(row), ty),
        other => unreachable!("no SQL type is represented as {other}"),
    }
}

fn read_string(text: &str, ty: Type) -> Value<'_> {
    match ty {
        Type::Numeric => {
            Value::Numeric(Numeric::parse(text).expect("the array has printed numbers"))
        }
        Type::Json => Value::Json(text.into()),
        Type::Jsonb => Value::Jsonb(text.into()),
        _ => Value::text(text),
    }
}

fn from_interval(interval: IntervalMonthDayNano) -> Value<'static> {
    Value::Interval(Interval {
        months: interval.months.into(),
        days: interval.days.into(),
        micros: interval.nanoseconds / 1000,
    })
}

fn read_list(elements: &dyn Array, ty: Type) -> Value<'static> {
    let element_type = match ty {
        Type::Array(element) => *element,
        _ => Type::Unknown,
    };
    let values = (0..elements.len()).map(|index| read(elements, index, element_type).into_owned());
    Value::Array(values.collect())
}

/// Appends the text format of one value of a result. Returns false, and appends nothing, for NULL.
pub(crate) fn write_text(
    array: &dyn Array,
    row: usize,
    zone: Zone,
    out: &mut String,
) -> Result<bool> {
    let value = read(array, row, Type::Unknown);
    let start = out.len();
    value.write_text(zone, out)?;
    if let Cow::Owned(replaced) = sendable(&out[start..]) {
        out.truncate(start);
        out.push_str(&replaced);
    }
    Ok(!value.is_null())
}

/// Replaces U+0000 by U+FFFD. PostgreSQL cannot have that character, so its clients would cut the value there.
/// Any writer can put it into a name or an id, and an error would fail the statements of every reader.
pub(crate) fn sendable(text: &str) -> Cow<'_, str> {
    if text.contains('\0') {
        Cow::Owned(text.replace('\0', "\u{fffd}"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Builds an array. It stops at the first error, and if the values get too large.
pub(crate) fn collect<'a>(
    ty: Type,
    values: impl Iterator<Item = Result<Value<'a>>>,
) -> Result<ArrayRef> {
    let mut collected = Vec::with_capacity(values.size_hint().0);
    let mut bytes = 0;
    for value in values {
        let value = value?;
        bytes += value.size();
        if bytes > COLUMN_BYTES_MAX {
            return Err(Error::out_of_memory());
        }
        collected.push(value);
    }
    Ok(build(ty, &collected))
}

/// Builds an array of values that have this type.
pub(crate) fn build(ty: Type, values: &[Value<'_>]) -> ArrayRef {
    match ty {
        Type::Bool => Arc::new(convert::<BooleanArray, _>(values, Value::is_true)),
        Type::Int2 | Type::Int4 | Type::Int8 => {
            Arc::new(convert::<Int64Array, _>(values, Value::int))
        }
        Type::Float4 => Arc::new(convert::<Float32Array, _>(values, |real| {
            real.float() as f32
        })),
        Type::Float8 => Arc::new(convert::<Float64Array, _>(values, Value::float)),
        Type::Date => Arc::new(convert::<Date32Array, _>(values, |days| days.int() as i32)),
        Type::Time => Arc::new(convert::<Time64MicrosecondArray, _>(values, Value::int)),
        Type::Timestamp => Arc::new(convert::<TimestampMicrosecondArray, _>(values, Value::int)),
        Type::Timestamptz => {
            let instants: TimestampMicrosecondArray = convert(values, Value::int);
            Arc::new(instants.with_timezone("UTC"))
        }
        Type::Interval => Arc::new(convert::<IntervalMonthDayNanoArray, _>(values, to_interval)),
        Type::Bytea => Arc::new(convert::<BinaryArray, _>(values, Value::bytes)),
        Type::Array(element_type) => build_lists(*element_type, values),
        Type::System(system) => build(system.representation(), values),
        _ => build_strings(values),
    }
}

/// Collects what a function makes of each value that is not NULL.
fn convert<'a, 'b, A: FromIterator<Option<T>>, T>(
    values: &'a [Value<'b>],
    to_native: impl Fn(&'a Value<'b>) -> T,
) -> A {
    let natives = values.iter().map(|value| match value {
        Value::Null => None,
        _ => Some(to_native(value)),
    });
    natives.collect()
}

fn to_interval(value: &Value<'_>) -> IntervalMonthDayNano {
    let interval = value.interval();
    IntervalMonthDayNano::new(
        interval.months as i32,
        interval.days as i32,
        interval.micros * 1000,
    )
}

fn build_lists(element_type: Type, values: &[Value<'_>]) -> ArrayRef {
    let lists = values.iter().map(|value| match value {
        Value::Null => &[],
        _ => value.elements(),
    });
    let elements: Vec<_> = lists.clone().flatten().map(Value::view).collect();
    let present: NullBuffer = values.iter().map(|value| !value.is_null()).collect();
    Arc::new(ListArray::new(
        Arc::new(Field::new_list_field(element_type.to_arrow(), true)),
        OffsetBuffer::from_lengths(lists.map(<[_]>::len)),
        build(element_type, &elements),
        Some(present),
    ))
}

fn build_strings(values: &[Value<'_>]) -> ArrayRef {
    // With the exact capacity, each string is copied once.
    let lengths = values.iter().map(|value| match value {
        Value::Null | Value::Numeric(_) => 0,
        text => text.str().len(),
    });
    let mut builder = StringBuilder::with_capacity(values.len(), lengths.sum());
    for value in values {
        match value {
            Value::Null => builder.append_null(),
            Value::Numeric(number) => {
                // What is written becomes the start of the next value.
                let _ = write!(builder, "{number}");
                builder.append_value("");
            }
            text => builder.append_value(text.str()),
        }
    }
    Arc::new(builder.finish())
}

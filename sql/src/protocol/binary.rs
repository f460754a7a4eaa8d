//! The binary format of values.
//!
//! Results are encoded from Arrow arrays. A string array may hold any type in its text form.
//! Parameters are converted into their text form, so that each type has only one parser.

use std::fmt::Write as _;

use arrow::array::{Array, AsArray as _};
use arrow::datatypes::{
    DataType, Date32Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit,
    TimestampMicrosecondType,
};
use bytes::{BufMut as _, BytesMut};
use datafusion_common::ScalarValue;
use postgres_types::{Kind, Type};

use super::array_text::{format_array, parse_array};
use super::backend::length_field;
use super::{Reader, text};
use crate::engine::{self, Error, Zone};

/// PostgreSQL counts from 2000-01-01, Arrow from 1970-01-01.
const EPOCH_DAYS: i32 = 10_957;
const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * DAY_MICROS;
const DAY_MICROS: i64 = 86_400_000_000;

const JSONB_VERSION: u8 = 1;
const NUMERIC_NEGATIVE: u16 = 0x4000;

/// Writes a value with its length.
pub(super) fn put_value(
    array: &dyn Array,
    row: usize,
    ty: &Type,
    out: &mut BytesMut,
) -> Result<(), Error> {
    if array.is_null(row) || array.data_type().is_null() {
        out.put_i32(-1);
        return Ok(());
    }
    with_length(out, |out| put_content(array, row, ty, out))
}

fn with_length(
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), Error>,
) -> Result<(), Error> {
    out.put_i32(0);
    let start = out.len();
    write(out)?;
    let length = length_field(out.len() - start)?;
    out[start - 4..start].copy_from_slice(&length);
    Ok(())
}

fn put_content(array: &dyn Array, row: usize, ty: &Type, out: &mut BytesMut) -> Result<(), Error> {
    match (array.data_type(), ty) {
        (DataType::Utf8, _) => put_from_text(array.as_string::<i32>().value(row), ty, out)?,
        (DataType::Boolean, &Type::BOOL) => out.put_u8(array.as_boolean().value(row).into()),
        (DataType::Int16, &Type::INT2) => out.put_i16(array.as_primitive::<Int16Type>().value(row)),
        (DataType::Int32, &Type::INT4) => out.put_i32(array.as_primitive::<Int32Type>().value(row)),
        (DataType::Int64, &Type::INT8) => out.put_i64(array.as_primitive::<Int64Type>().value(row)),
        (DataType::Float32, &Type::FLOAT4) => {
            out.put_f32(array.as_primitive::<Float32Type>().value(row))
        }
        (DataType::Float64, &Type::FLOAT8) => {
            out.put_f64(array.as_primitive::<Float64Type>().value(row))
        }
        (DataType::Binary, &Type::BYTEA) => out.put_slice(array.as_binary::<i32>().value(row)),
        (DataType::Date32, &Type::DATE) => {
            let days = array.as_primitive::<Date32Type>().value(row);
            out.put_i32(
                days.checked_sub(EPOCH_DAYS)
                    .ok_or_else(|| out_of_range(ty))?,
            );
        }
        (DataType::Time64(TimeUnit::Microsecond), &Type::TIME) => {
            out.put_i64(array.as_primitive::<Time64MicrosecondType>().value(row));
        }
        (DataType::Timestamp(TimeUnit::Microsecond, _), &Type::TIMESTAMP | &Type::TIMESTAMPTZ) => {
            let micros = array.as_primitive::<TimestampMicrosecondType>().value(row);
            out.put_i64(
                micros
                    .checked_sub(EPOCH_MICROS)
                    .ok_or_else(|| out_of_range(ty))?,
            );
        }
        (DataType::Interval(IntervalUnit::MonthDayNano), &Type::INTERVAL) => {
            let interval = array.as_primitive::<IntervalMonthDayNanoType>().value(row);
            out.put_i64(interval.nanoseconds / 1000);
            out.put_i32(interval.days);
            out.put_i32(interval.months);
        }
        (DataType::List(_), _) => {
            let Kind::Array(element) = ty.kind() else {
                return Err(no_binary_format(ty));
            };
            let items = array.as_list::<i32>().value(row);
            put_array_header(items.len(), items.logical_null_count() > 0, element, out)?;
            for index in 0..items.len() {
                put_value(items.as_ref(), index, element, out)?;
            }
        }
        _ => return Err(no_binary_format(ty)),
    }
    Ok(())
}

fn put_array_header(
    length: usize,
    has_nulls: bool,
    element: &Type,
    out: &mut BytesMut,
) -> Result<(), Error> {
    // An empty array has no dimension. The first index of any other is 1.
    out.put_i32((length > 0).into());
    out.put_i32(has_nulls.into());
    out.put_u32(element.oid());
    if length > 0 {
        out.put_slice(&length_field(length)?);
        out.put_i32(1);
    }
    Ok(())
}

fn put_from_text(text: &str, ty: &Type, out: &mut BytesMut) -> Result<(), Error> {
    fn parse<T: std::str::FromStr>(text: &str, ty: &Type) -> Result<T, Error> {
        text.parse().map_err(|_| no_binary_format(ty))
    }

    let text = engine::sendable(text);
    let text: &str = &text;
    match *ty {
        Type::TEXT
        | Type::VARCHAR
        | Type::BPCHAR
        | Type::NAME
        | Type::CHAR
        | Type::JSON
        | Type::VOID => {
            out.put_slice(text.as_bytes());
        }
        Type::JSONB => {
            out.put_u8(JSONB_VERSION);
            out.put_slice(text.as_bytes());
        }
        Type::BOOL => out.put_u8((text == "t").into()),
        Type::INT2 => out.put_i16(parse(text, ty)?),
        Type::INT4 => out.put_i32(parse(text, ty)?),
        Type::INT8 => out.put_i64(parse(text, ty)?),
        Type::OID | Type::XID => out.put_u32(parse(text, ty)?),
        Type::FLOAT4 => out.put_f32(parse(text, ty)?),
        Type::UUID => out.put_slice(parse::<uuid::Uuid>(text, ty)?.as_bytes()),
        Type::NUMERIC => put_numeric(text, out).ok_or_else(|| out_of_range(ty))?,
        _ => {
            let (Kind::Array(element), Some(items)) = (ty.kind(), parse_array(text)) else {
                return Err(no_binary_format(ty));
            };
            put_array_header(items.len(), items.contains(&None), element, out)?;
            for item in items {
                match item {
                    Some(item) => with_length(out, |out| put_from_text(&item, element, out))?,
                    None => out.put_i32(-1),
                }
            }
        }
    }
    Ok(())
}

/// Writes a decimal number as digits in base 10,000. The weight is the exponent of the first digit.
fn put_numeric(text: &str, out: &mut BytesMut) -> Option<()> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));

    // Pad both parts, so that the decimal point is between two groups of four.
    let whole_width = whole.len().next_multiple_of(4);
    let whole_padding = "0".repeat(whole_width - whole.len());
    let fraction_padding = "0".repeat(fraction.len().next_multiple_of(4) - fraction.len());
    let padded = [&whole_padding, whole, fraction, &fraction_padding].concat();
    let groups = (0..padded.len())
        .step_by(4)
        .map(|start| padded.get(start..start + 4)?.parse().ok());
    let all_digits: Vec<u16> = groups.collect::<Option<_>>()?;

    // Leading and trailing zeros are not stored.
    let first = all_digits.iter().position(|digit| *digit != 0);
    let last = all_digits.iter().rposition(|digit| *digit != 0);
    let (digits, weight) = match first.zip(last) {
        Some((first, last)) => (
            &all_digits[first..=last],
            (whole_width / 4) as i64 - 1 - first as i64,
        ),
        None => (&all_digits[..0], 0),
    };

    let is_negative = text.starts_with('-') && !digits.is_empty();
    out.put_u16(digits.len().try_into().ok()?);
    out.put_i16(weight.try_into().ok()?);
    out.put_u16(if is_negative { NUMERIC_NEGATIVE } else { 0 });
    out.put_u16(fraction.len().try_into().ok()?);
    for digit in digits {
        out.put_u16(*digit);
    }
    Some(())
}

/// Converts a parameter from the binary format to the text format.
pub(crate) fn parameter_text(bytes: &[u8], ty: &Type) -> Result<String, Error> {
    let mut reader = Reader(bytes);
    let result = read_value(&mut reader, ty).and_then(|text| reader.finish().map(|()| text));
    result.map_err(|error| match error.code {
        "08P01" => invalid(ty),
        _ => error,
    })
}

fn read_value(reader: &mut Reader<'_>, ty: &Type) -> Result<String, Error> {
    let rest = reader.0.len();
    let value = match *ty {
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR | Type::JSON => {
            return text(reader.bytes(rest)?);
        }
        Type::JSONB => match reader.bytes(rest)? {
            [JSONB_VERSION, json @ ..] => return text(json),
            _ => return Err(invalid(ty)),
        },
        Type::NUMERIC => return read_numeric(reader),
        Type::UUID => return Ok(uuid::Uuid::from_bytes(reader.array()?).to_string()),
        Type::BOOL => ScalarValue::from(reader.array()? != [0]),
        Type::INT2 => ScalarValue::from(i16::from_be_bytes(reader.array()?)),
        Type::INT4 => ScalarValue::from(reader.i32()?),
        Type::INT8 => ScalarValue::from(reader.i64()?),
        Type::OID | Type::REGCLASS | Type::REGTYPE => ScalarValue::from(i64::from(reader.u32()?)),
        Type::FLOAT4 => ScalarValue::from(f32::from_be_bytes(reader.array()?)),
        Type::FLOAT8 => ScalarValue::from(f64::from_be_bytes(reader.array()?)),
        Type::BYTEA => ScalarValue::Binary(Some(reader.bytes(rest)?.to_vec())),
        Type::DATE => match reader.i32()? {
            i32::MAX => return Ok("infinity".to_owned()),
            i32::MIN => return Ok("-infinity".to_owned()),
            days => ScalarValue::Date32(Some(
                days.checked_add(EPOCH_DAYS)
                    .ok_or_else(|| out_of_range(ty))?,
            )),
        },
        Type::TIME => match reader.i64()? {
            micros @ 0..=DAY_MICROS => ScalarValue::Time64Microsecond(Some(micros)),
            _ => return Err(out_of_range(ty)),
        },
        Type::TIMESTAMP | Type::TIMESTAMPTZ => {
            let micros = match reader.i64()? {
                i64::MAX => return Ok("infinity".to_owned()),
                i64::MIN => return Ok("-infinity".to_owned()),
                micros => micros
                    .checked_add(EPOCH_MICROS)
                    .ok_or_else(|| out_of_range(ty))?,
            };
            let zone = if *ty == Type::TIMESTAMPTZ {
                Some("UTC".into())
            } else {
                None
            };
            ScalarValue::TimestampMicrosecond(Some(micros), zone)
        }
        Type::INTERVAL => {
            let nanos = reader
                .i64()?
                .checked_mul(1000)
                .ok_or_else(|| out_of_range(ty))?;
            let days = reader.i32()?;
            let months = reader.i32()?;
            ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(months, days, nanos)))
        }
        _ => match ty.kind() {
            Kind::Array(element) => return read_array(reader, element),
            _ => return Err(no_binary_format(ty)),
        },
    };
    let mut text = String::new();
    engine::write_text(value.to_array()?.as_ref(), 0, Zone::default(), &mut text)?;
    Ok(text)
}

fn read_array(reader: &mut Reader<'_>, element: &Type) -> Result<String, Error> {
    let dimensions = reader.i32()?;
    let _has_nulls = reader.i32()?;
    if reader.u32()? != element.oid() {
        return Err(Error::new(
            "42804",
            format!("the elements of the array are not of type {element}"),
        ));
    }
    if dimensions == 0 {
        return Ok("{}".to_owned());
    }
    let length = reader.u32()?;
    let first_index = reader.i32()?;
    if dimensions != 1 || first_index != 1 {
        return Err(Error::new(
            "0A000",
            "an array must have one dimension that starts at 1",
        ));
    }

    let mut items = Vec::new();
    for _ in 0..length {
        let item = reader
            .nullable()?
            .map(|bytes| parameter_text(bytes, element));
        items.push(item.transpose()?);
    }
    Ok(format_array(&items))
}

fn read_numeric(reader: &mut Reader<'_>) -> Result<String, Error> {
    let count = reader.u16()?;
    let weight = i32::from(i16::from_be_bytes(reader.array()?));
    let mut text = match reader.u16()? {
        0 => String::new(),
        NUMERIC_NEGATIVE => "-".to_owned(),
        _ => {
            return Err(Error::new(
                "0A000",
                "numeric NaN and infinity are not supported",
            ));
        }
    };
    let scale = reader.u16()?;
    let digits = (0..count)
        .map(|_| reader.u16())
        .collect::<Result<Vec<_>, _>>()?;
    if digits.iter().any(|digit| *digit > 9999) {
        return Err(invalid(&Type::NUMERIC));
    }
    // Eight bytes could otherwise expand to 200,000 digits.
    if weight > 250 || scale > 1000 {
        return Err(Error::new(
            "22003",
            "a numeric parameter may have at most 1,000 digits",
        ));
    }

    let digit_at = |exponent: i32| {
        let index = usize::try_from(weight - exponent).ok();
        index
            .and_then(|index| digits.get(index))
            .copied()
            .unwrap_or(0)
    };
    let _ = write!(text, "{}", digit_at(weight.max(0)));
    for exponent in (0..weight).rev() {
        let _ = write!(text, "{:04}", digit_at(exponent));
    }
    if scale > 0 {
        text.push('.');
        let end = text.len() + usize::from(scale);
        for group in 1..=scale.div_ceil(4) {
            let _ = write!(text, "{:04}", digit_at(-i32::from(group)));
        }
        text.truncate(end);
    }
    Ok(text)
}

fn invalid(ty: &Type) -> Error {
    Error::new(
        "22P03",
        format!("incorrect binary data format for type {ty}"),
    )
}

fn out_of_range(ty: &Type) -> Error {
    let code = if *ty == Type::NUMERIC {
        "22003"
    } else {
        "22008"
    };
    Error::new(code, format!("{ty} out of range"))
}

fn no_binary_format(ty: &Type) -> Error {
    Error::new(
        "0A000",
        format!("the binary format is not supported for this value of type {ty}"),
    )
    .with_hint("Cast it to text.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_survives_the_binary_format() {
        let numbers = [
            "0",
            "0.00",
            "1",
            "-12.50",
            "10000",
            "99990000.0001",
            "0.00000012",
            "123456789.123456789",
        ];
        let mut cases = numbers.map(|number| (number, Type::NUMERIC)).to_vec();
        cases.push((r#"{a,NULL,"NULL","b \"c\"",""}"#, Type::TEXT_ARRAY));
        cases.push(("{}", Type::INT4_ARRAY));
        for (text, ty) in cases {
            let mut bytes = BytesMut::new();
            put_from_text(text, &ty, &mut bytes).expect("a valid value");
            assert_eq!(parameter_text(&bytes, &ty).expect("a valid value"), text);
        }
    }

    #[test]
    fn a_parameter_of_the_wrong_length_is_rejected() {
        for bytes in [&[0; 3][..], &[0; 5][..]] {
            assert_eq!(
                parameter_text(bytes, &Type::INT4)
                    .expect_err("invalid")
                    .code,
                "22P03"
            );
        }
    }
}

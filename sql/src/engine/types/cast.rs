//! The casts that are supported, and the parsing of each type's text format.

use super::datetime::{self, DAY};
use super::json::{self, Kind};
use super::{Interval, Numeric, Type, Value, Zone, float, system};
use crate::engine::error::{Error, Result, code, excerpt};

/// True if an explicit cast between these types is supported.
pub(crate) fn exists(source: Type, target: Type) -> bool {
    match (source, target) {
        (Type::System(_), _) | (_, Type::System(_)) => {
            source == target || system::casts(source, target)
        }
        (Type::Text, _) | (_, Type::Text) => true,
        (Type::Array(source), Type::Array(target)) => exists(*source, *target),
        (Type::Bool, Type::Int4)
        | (Type::Int4 | Type::Jsonb, Type::Bool)
        | (Type::Json, Type::Jsonb)
        | (Type::Jsonb, Type::Json)
        | (Type::Timestamp | Type::Timestamptz, Type::Date | Type::Time | Type::Timestamp) => true,
        _ if target.is_number() && (source.is_number() || source == Type::Jsonb) => true,
        _ => source.widens_to(target),
    }
}

/// Converts a value. The cast must [exist](exists).
pub(crate) fn apply(value: Value<'_>, target: Type, zone: Zone) -> Result<Value<'_>> {
    Ok(match (value, target) {
        (Value::Null, _) => Value::Null,
        (Value::Text(text) | Value::Json(text) | Value::Jsonb(text), Type::Text) => {
            Value::Text(text)
        }
        (Value::Bool(flag), Type::Text) => Value::text(flag.to_string()),
        (other, Type::Text) => Value::text(other.to_text(zone)?),
        (Value::Text(text), _) => parse(&text, target, zone)?,

        (Value::Bool(flag), Type::Int4) => Value::Int(flag.into()),
        (Value::Int(number), Type::Bool) => Value::Bool(number != 0),
        (number @ (Value::Int(_) | Value::Numeric(_) | Value::Real(_) | Value::Float(_)), _) => {
            convert_number(number, target)?
        }

        (Value::Json(text), Type::Jsonb) => json::normalize(&text)?,
        (Value::Jsonb(text), Type::Json) => Value::Json(text),
        (Value::Jsonb(text), _) if target != Type::Jsonb => from_jsonb(&text, target)?,

        (Value::Date(days), _) => from_local(days * DAY, target, zone)?,
        (Value::Timestamp(micros), _) => from_local(micros, target, zone)?,
        (Value::Timestamptz(micros), _) if target != Type::Timestamptz => {
            from_local(zone.to_local(micros), target, zone)?
        }

        (Value::Array(elements), Type::Array(target)) => {
            let converted = elements
                .iter()
                .map(|element| apply(element.clone(), *target, zone));
            Value::Array(converted.collect::<Result<_>>()?)
        }
        (unchanged, _) => unchanged,
    })
}

/// Converts between the types of numbers. Each conversion rounds only once.
fn convert_number(number: Value<'_>, target: Type) -> Result<Value<'_>> {
    match (&number, target) {
        (Value::Int(whole), Type::Numeric) => Ok(Value::Numeric((*whole).into())),
        (Value::Int(whole), Type::Float4) => Ok(Value::Real(*whole as f32)),
        (Value::Int(whole), Type::Float8) => Ok(Value::Float(*whole as f64)),
        (Value::Int(whole), _) => integer(Some(*whole), target),

        (Value::Numeric(_), Type::Numeric) => Ok(number),
        (Value::Numeric(exact), Type::Float4 | Type::Float8) => {
            float::parse(&exact.to_string(), target)
        }
        (Value::Numeric(exact), _) => integer(exact.to_int(), target),

        (Value::Real(_), Type::Numeric) => {
            Numeric::from_float(number.float(), float::REAL_DIGITS).map(Value::Numeric)
        }
        (_, Type::Numeric) => {
            Numeric::from_float(number.float(), float::DOUBLE_DIGITS).map(Value::Numeric)
        }
        (_, Type::Float4) => float::narrow(number.float()),
        (_, Type::Float8) => Ok(Value::Float(number.float())),
        _ if number.float().is_nan() => integer(None, target),
        _ => {
            let rounded = number.float().round_ties_even() as i128;
            integer(rounded.try_into().ok(), target)
        }
    }
}

/// Converts a `jsonb` scalar to a boolean or a number.
fn from_jsonb(jsonb: &str, target: Type) -> Result<Value<'static>> {
    match Kind::of(jsonb) {
        Kind::Boolean if target == Type::Bool => Ok(Value::Bool(jsonb == "true")),
        Kind::Number if target.is_number() => {
            convert_number(Value::Numeric(Numeric::parse(jsonb)?), target)
        }
        kind => {
            let message = format!("cannot cast jsonb {} to type {target}", kind.name());
            Err(Error::new(code::INVALID_PARAMETER, message))
        }
    }
}

/// Converts a wall-clock time to a date or time type.
fn from_local(local: i64, target: Type, zone: Zone) -> Result<Value<'static>> {
    let local = datetime::checked(local)?;
    Ok(match target {
        Type::Date => Value::Date(local.div_euclid(DAY)),
        Type::Time => Value::Time(local.rem_euclid(DAY)),
        Type::Timestamp => Value::Timestamp(local),
        _ => Value::Timestamptz(datetime::checked(zone.to_utc(local))?),
    })
}

/// Checks that the result of checked arithmetic exists and fits into an integer type.
pub(crate) fn integer(number: Option<i64>, ty: Type) -> Result<Value<'static>> {
    match (number, ty) {
        (Some(number), Type::Int2) if i16::try_from(number).is_ok() => Ok(Value::Int(number)),
        (Some(number), Type::Int4) if i32::try_from(number).is_ok() => Ok(Value::Int(number)),
        (Some(number), _) if ty.is_oid() && u32::try_from(number).is_ok() => Ok(Value::Int(number)),
        (Some(number), Type::Int8) => Ok(Value::Int(number)),
        _ => Err(Error::new(code::OUT_OF_RANGE, format!("{ty} out of range"))),
    }
}

pub(crate) fn invalid_input(ty: Type, text: &str) -> Error {
    Error::new(
        code::INVALID_TEXT,
        format!("invalid input syntax for type {ty}: \"{}\"", excerpt(text)),
    )
}

/// Parses the text format of a type.
pub(crate) fn parse(text: &str, ty: Type, zone: Zone) -> Result<Value<'static>> {
    let invalid = || invalid_input(ty, text);
    Ok(match ty {
        Type::Text | Type::Unknown | Type::Any => Value::text(text.to_owned()),
        Type::Bool => Value::Bool(parse_bool(text).ok_or_else(invalid)?),
        Type::Int2 | Type::Int4 | Type::Int8 => parse_integer(text, ty)?,
        Type::Numeric => Value::Numeric(Numeric::parse(text)?),
        Type::Float4 | Type::Float8 => float::parse(text, ty)?,
        Type::Bytea => Value::Bytes(parse_bytes(text).ok_or_else(invalid)?.into()),
        Type::Uuid => Value::text(parse_uuid(text).ok_or_else(invalid)?),
        Type::Json | Type::Jsonb if !json::is_valid(text) => return Err(invalid()),
        Type::Json => Value::Json(text.to_owned().into()),
        Type::Jsonb => json::normalize(text)?,
        Type::Time => Value::Time(datetime::parse_time(text)?),
        Type::Date => parse_date(text, zone)?,
        Type::Timestamp | Type::Timestamptz => {
            let (local, written_zone) = datetime::parse(text, ty)?;
            from_local(local, ty, written_zone.unwrap_or(zone))?
        }
        Type::Interval => Value::Interval(Interval::parse(text)?),
        Type::Array(element_type) => {
            parse_elements(split_array(text).ok_or_else(invalid)?, *element_type, zone)?
        }
        Type::System(system) => system.parse(text)?,
        Type::AnyArray => return Err(invalid()),
    })
}

fn parse_integer(text: &str, ty: Type) -> Result<Value<'static>> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};

    match text.trim_ascii().parse() {
        Ok(number) => integer(Some(number), ty),
        Err(error) if matches!(error.kind(), PosOverflow | NegOverflow) => integer(None, ty),
        Err(_) => Err(invalid_input(ty, text)),
    }
}

/// Returns the canonical form. Unlike the library, PostgreSQL does not accept a URN.
fn parse_uuid(text: &str) -> Option<String> {
    if text.starts_with("urn:") {
        return None;
    }
    Some(uuid::Uuid::try_parse(text).ok()?.to_string())
}

/// Checks a time after the date, but ignores it: the day of `24:00` is the one that is written.
fn parse_date(text: &str, zone: Zone) -> Result<Value<'static>> {
    datetime::parse(text, Type::Date)?;
    let date = text.trim_ascii().split([' ', 'T', 't']).next();
    let (midnight, _) = datetime::parse(date.unwrap_or_default(), Type::Date)?;
    from_local(midnight, Type::Date, zone)
}

fn parse_elements(texts: Vec<Option<String>>, ty: Type, zone: Zone) -> Result<Value<'static>> {
    let elements = texts.into_iter().map(|text| match text {
        Some(text) => parse(&text, ty, zone),
        None => Ok(Value::Null),
    });
    elements.collect::<Result<_>>().map(Value::Array)
}

pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    let text = text.trim_ascii().to_ascii_lowercase();
    match text.as_str() {
        "" => None,
        "1" | "on" => Some(true),
        "0" | "of" | "off" => Some(false),
        start if "true".starts_with(start) || "yes".starts_with(start) => Some(true),
        start if "false".starts_with(start) || "no".starts_with(start) => Some(false),
        _ => None,
    }
}

/// Parses the hex format, or text without backslashes.
fn parse_bytes(text: &str) -> Option<Vec<u8>> {
    let Some(hex) = text.strip_prefix("\\x") else {
        return if text.contains('\\') {
            None
        } else {
            Some(text.into())
        };
    };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let pairs = hex.as_bytes().chunks(2);
    pairs
        .map(|pair| Some((digit(pair[0])? * 16 + digit(*pair.get(1)?)?) as u8))
        .collect()
}

/// Splits `{a,"b c",NULL}` into its elements.
fn split_array(text: &str) -> Option<Vec<Option<String>>> {
    let inner = text.trim_ascii().strip_prefix('{')?.strip_suffix('}')?;
    let mut rest = inner.trim_ascii();
    let mut elements = Vec::new();
    while !rest.is_empty() {
        if !elements.is_empty() {
            rest = rest.strip_prefix(',')?.trim_ascii_start();
        }
        let (element, after) = match rest.strip_prefix('"') {
            Some(quoted) => split_quoted(quoted)?,
            None => split_unquoted(rest)?,
        };
        elements.push(element);
        rest = after.trim_ascii_start();
    }
    Some(elements)
}

/// Returns the element before the closing quote, and the text after that.
fn split_quoted(text: &str) -> Option<(Option<String>, &str)> {
    let mut element = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '"' => return Some((Some(element), characters.as_str())),
            '\\' => element.push(characters.next()?),
            other => element.push(other),
        }
    }
}

/// Returns the element before the next comma, which may be NULL, and the text from that comma on.
fn split_unquoted(text: &str) -> Option<(Option<String>, &str)> {
    let (element, after) = text.split_at(text.find(',').unwrap_or(text.len()));
    let element = element.trim_ascii();
    if element.is_empty() || element.contains(['{', '}', '"', '\\']) {
        return None;
    }
    if element.eq_ignore_ascii_case("null") {
        return Some((None, after));
    }
    Some((Some(element.to_owned()), after))
}

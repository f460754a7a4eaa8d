//! One value of any type, and PostgreSQL's order of values in the collation `C`.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use super::{Interval, Numeric, json};
use crate::engine::error::{Error, Result};

/// A value. Strings may be borrowed from a batch or from a constant.
///
/// `==` compares representations. SQL's equality is [`Value::compare`].
#[derive(Clone, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Bool(bool),
    /// An integer of any width, within the range of its type.
    Int(i64),
    Real(f32),
    Float(f64),
    Numeric(Numeric),
    /// Text, or a UUID in its canonical form.
    Text(Cow<'a, str>),
    /// Valid JSON, as it was written.
    Json(Cow<'a, str>),
    /// JSON in the form that [`json::normalize`] returns.
    Jsonb(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// Days since 1970.
    Date(i64),
    /// Microseconds since midnight.
    Time(i64),
    /// Microseconds since 1970 on a wall clock.
    Timestamp(i64),
    /// Microseconds since 1970 in UTC.
    Timestamptz(i64),
    Interval(Interval),
    Array(Arc<[Value<'static>]>),
}

impl PartialEq for Value<'_> {
    fn eq(&self, other: &Self) -> bool {
        if std::mem::discriminant(self) != std::mem::discriminant(other) {
            return false;
        }
        match self {
            Value::Real(_) | Value::Float(_) => self.float().to_bits() == other.float().to_bits(),
            Value::Numeric(number) => number == other.numeric(),
            Value::Json(text) | Value::Jsonb(text) => text == other.str(),
            Value::Interval(interval) => *interval == other.interval(),
            Value::Array(elements) => **elements == *other.elements(),
            _ => self.compare(other).is_eq(),
        }
    }
}

impl<'a> Value<'a> {
    pub(crate) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Value::Text(text.into())
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    pub(crate) fn is_true(&self) -> bool {
        matches!(self, Value::Bool(true))
    }

    /// Returns the same value without copying its string.
    pub(crate) fn view(&self) -> Value<'_> {
        match self {
            Value::Text(text) => Value::Text(Cow::Borrowed(text)),
            Value::Json(text) => Value::Json(Cow::Borrowed(text)),
            Value::Jsonb(text) => Value::Jsonb(Cow::Borrowed(text)),
            Value::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
            other => other.clone(),
        }
    }

    pub(crate) fn into_owned(self) -> Value<'static> {
        match self {
            Value::Null => Value::Null,
            Value::Bool(flag) => Value::Bool(flag),
            Value::Int(number) => Value::Int(number),
            Value::Real(number) => Value::Real(number),
            Value::Float(number) => Value::Float(number),
            Value::Numeric(number) => Value::Numeric(number),
            Value::Text(text) => Value::Text(text.into_owned().into()),
            Value::Json(text) => Value::Json(text.into_owned().into()),
            Value::Jsonb(text) => Value::Jsonb(text.into_owned().into()),
            Value::Bytes(bytes) => Value::Bytes(bytes.into_owned().into()),
            Value::Date(days) => Value::Date(days),
            Value::Time(micros) => Value::Time(micros),
            Value::Timestamp(micros) => Value::Timestamp(micros),
            Value::Timestamptz(micros) => Value::Timestamptz(micros),
            Value::Interval(interval) => Value::Interval(interval),
            Value::Array(elements) => Value::Array(elements),
        }
    }

    pub(crate) fn to_static(&self) -> Value<'static> {
        self.view().into_owned()
    }

    /// Estimates the memory that an owned copy takes.
    pub(crate) fn size(&self) -> usize {
        let heap = match self {
            Value::Text(text) | Value::Json(text) | Value::Jsonb(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::Numeric(number) => number.size(),
            Value::Array(elements) => elements.iter().map(Value::size).sum(),
            _ => 0,
        };
        size_of::<Value<'_>>() + heap
    }

    // The binder has checked the types of all operands, so the accessors panic on another one.

    /// Returns an integer, or the days or microseconds of a date or time.
    pub(crate) fn int(&self) -> i64 {
        match self {
            Value::Int(number)
            | Value::Date(number)
            | Value::Time(number)
            | Value::Timestamp(number)
            | Value::Timestamptz(number) => *number,
            _ => unreachable!("the value is no integer"),
        }
    }

    /// Returns a `double precision`, or the exact value of a `real`.
    pub(crate) fn float(&self) -> f64 {
        match self {
            Value::Real(number) => f64::from(*number),
            Value::Float(number) => *number,
            _ => unreachable!("the value is no float"),
        }
    }

    pub(crate) fn numeric(&self) -> &Numeric {
        let Value::Numeric(number) = self else {
            unreachable!("the value is no numeric")
        };
        number
    }

    pub(crate) fn str(&self) -> &str {
        let (Value::Text(text) | Value::Json(text) | Value::Jsonb(text)) = self else {
            unreachable!("the value is no string")
        };
        text
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Value::Bytes(bytes) => bytes,
            other => other.str().as_bytes(),
        }
    }

    pub(crate) fn interval(&self) -> Interval {
        let Value::Interval(interval) = self else {
            unreachable!("the value is no interval")
        };
        *interval
    }

    pub(crate) fn elements(&self) -> &[Value<'static>] {
        let Value::Array(elements) = self else {
            unreachable!("the value is no array")
        };
        elements
    }

    /// Compares two values of one comparable type. NULL is the greatest.
    pub(crate) fn compare(&self, other: &Value<'_>) -> Ordering {
        match (self, other) {
            (Value::Null, _) | (_, Value::Null) => self.is_null().cmp(&other.is_null()),
            (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
            (Value::Real(_) | Value::Float(_), _) => {
                float_key(self.float()).cmp(&float_key(other.float()))
            }
            (Value::Numeric(left), Value::Numeric(right)) => left.compare(right),
            (Value::Text(_) | Value::Bytes(_), _) => self.bytes().cmp(other.bytes()),
            (Value::Interval(left), Value::Interval(right)) => left.span().cmp(&right.span()),
            (Value::Jsonb(_) | Value::Array(_), _) => self.key().cmp(&other.key()),
            _ => self.int().cmp(&other.int()),
        }
    }

    /// Returns bytes that compare as the values of this type do.
    pub(crate) fn key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        self.write_key(&mut key);
        key
    }

    /// Appends the key. No key is a prefix of another one, so keys can be concatenated.
    pub(crate) fn write_key(&self, key: &mut Vec<u8>) {
        const END: u8 = 0;
        const PRESENT: u8 = 1;
        const NULL: u8 = 2;

        key.push(if self.is_null() { NULL } else { PRESENT });
        match self {
            Value::Null => {}
            Value::Bool(flag) => key.push(u8::from(*flag)),
            Value::Real(_) | Value::Float(_) => key.extend(float_key(self.float()).to_be_bytes()),
            Value::Numeric(number) => number.write_key(key),
            Value::Text(_) | Value::Json(_) | Value::Bytes(_) => {
                for byte in self.bytes() {
                    key.push(*byte);
                    if *byte == END {
                        key.push(u8::MAX);
                    }
                }
                key.extend([END, END]);
            }
            Value::Jsonb(text) => json::write_key(text, key),
            Value::Interval(interval) => key.extend((interval.span() ^ i128::MIN).to_be_bytes()),
            Value::Array(elements) => {
                for element in elements.iter() {
                    element.write_key(key);
                }
                key.push(END);
            }
            _ => key.extend((self.int() ^ i64::MIN).to_be_bytes()),
        }
    }

    /// Rejects a string or an array that would exceed the size of one value. Call it before
    /// allocating.
    pub(crate) fn check_size(bytes: usize) -> Result<()> {
        const BYTES_MAX: usize = 64 << 20;
        if bytes > BYTES_MAX {
            let message = format!("a value would exceed the limit of {} MiB", BYTES_MAX >> 20);
            return Err(Error::new(
                crate::engine::error::code::LIMIT_EXCEEDED,
                message,
            ));
        }
        Ok(())
    }
}

/// Orders floats as PostgreSQL does: both zeros are equal, and NaN is the greatest.
fn float_key(number: f64) -> u64 {
    if number.is_nan() {
        return u64::MAX;
    }
    let bits = (number + 0.0).to_bits();
    if number < 0.0 { !bits } else { bits | 1 << 63 }
}

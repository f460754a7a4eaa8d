//! The values of catalog queries, their text forms and their casts.

use std::rc::Rc;

use postgres_types::Type;

use super::types::{self, display_name, element_of, is_number, is_oid, is_string, is_vector};
use super::{Catalog, Result, unsupported};
use crate::engine::Error;

/// A value. Its type is known from the expression that has produced it. Values of one type are
/// ordered as in PostgreSQL with the collation `C`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Value {
    Bool(bool),
    Int(i64),
    Text(Rc<str>),
    /// An array of one dimension, or the fields of a record.
    Array {
        items: Rc<[Value]>,
        first_index: i8,
    },
    Null,
}

impl Value {
    pub(super) fn array(items: impl IntoIterator<Item = impl Into<Value>>) -> Value {
        Value::Array {
            items: items.into_iter().map(Into::into).collect(),
            first_index: 1,
        }
    }

    pub(super) fn vector(items: impl IntoIterator<Item = i64>) -> Value {
        Value::Array {
            items: items.into_iter().map(Value::Int).collect(),
            first_index: 0,
        }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    pub(super) fn is_true(&self) -> bool {
        matches!(self, Value::Bool(true))
    }

    /// # Panics
    /// The value is NULL or of another type.
    pub(super) fn int(&self) -> i64 {
        match self {
            Value::Int(number) => *number,
            _ => panic!("the expression was checked to be a number"),
        }
    }

    /// # Panics
    /// The value is NULL or of another type.
    pub(super) fn text(&self) -> &str {
        match self {
            Value::Text(text) => text,
            _ => panic!("the expression was checked to be a string"),
        }
    }

    /// Returns the elements of an array. NULL has none.
    pub(super) fn items(&self) -> &[Value] {
        match self {
            Value::Array { items, .. } => items,
            _ => &[],
        }
    }

    /// Returns the indexes of an array's elements.
    pub(super) fn indexes(&self) -> std::ops::Range<i64> {
        match self {
            Value::Array { items, first_index } => {
                i64::from(*first_index)..i64::from(*first_index) + items.len() as i64
            }
            _ => 0..0,
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Value {
        Value::Bool(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Value {
        Value::Int(value)
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Value {
        Value::Text(value.into())
    }
}

impl From<String> for Value {
    fn from(value: String) -> Value {
        Value::Text(value.into())
    }
}

impl From<&Type> for Value {
    fn from(ty: &Type) -> Value {
        Value::Int(ty.oid().into())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Null, Into::into)
    }
}

impl Catalog {
    /// Returns the text form of a value, or `None` for NULL.
    pub(super) fn text_of(&self, value: &Value, ty: &Type) -> Option<String> {
        Some(match value {
            Value::Null => return None,
            Value::Bool(value) => if *value { "t" } else { "f" }.to_owned(),
            Value::Int(oid) if is_oid(ty) && *ty != Type::OID => self.object_name(*oid, ty),
            Value::Int(number) => number.to_string(),
            Value::Text(text) => text.to_string(),
            Value::Array { items, first_index } => {
                let element = element_of(ty).unwrap_or(&Type::INT8);
                let texts: Vec<_> = items
                    .iter()
                    .map(|item| self.text_of(item, element))
                    .collect();
                let joined = |separator| {
                    texts
                        .iter()
                        .flatten()
                        .cloned()
                        .collect::<Vec<_>>()
                        .join(separator)
                };
                match first_index {
                    _ if is_vector(ty) => joined(" "),
                    _ if *ty == Type::RECORD => format!("({})", joined(",")),
                    0 => format!("[0:{}]={}", items.len() as i64 - 1, format_array(&texts)),
                    _ => format_array(&texts),
                }
            }
        })
    }

    pub(super) fn cast(&self, value: Value, from: &Type, to: &Type) -> Result<Value> {
        match (&value, element_of(from), element_of(to)) {
            _ if value.is_null() || from == to => Ok(value),
            (Value::Text(text), ..) if is_string(from) => self.parse(text, to),
            (Value::Bool(value), ..) if is_string(to) => self.parse(&value.to_string(), to),
            _ if is_string(to) && *to != Type::CHAR => {
                self.parse(&self.text_of(&value, from).unwrap_or_default(), to)
            }
            (Value::Bool(value), ..) if *to == Type::INT4 => Ok(Value::Int((*value).into())),
            (Value::Int(number), ..) if is_number(to) => checked(Some(*number), to),
            (Value::Array { items, first_index }, Some(from), Some(to)) => {
                let items = items.iter().map(|item| self.cast(item.clone(), from, to));
                Ok(Value::Array {
                    items: items.collect::<Result<_>>()?,
                    first_index: *first_index,
                })
            }
            _ => Err(unsupported(format!(
                "the cast from {} to {}",
                display_name(from),
                display_name(to)
            ))),
        }
    }

    fn parse(&self, text: &str, ty: &Type) -> Result<Value> {
        let invalid = || {
            Error::new(
                "22P02",
                format!(
                    "invalid input syntax for type {}: \"{text:.100}\"",
                    display_name(ty)
                ),
            )
        };
        match (ty, element_of(ty)) {
            (&Type::CHAR, _) if !text.is_ascii() => Err(unsupported("a \"char\" outside of ASCII")),
            (&Type::CHAR, _) => Ok(text.chars().take(1).collect::<String>().into()),
            _ if is_string(ty) => Ok(text.into()),
            (&Type::BOOL, _) => match text.trim().to_ascii_lowercase().as_str() {
                "t" | "true" | "on" | "yes" | "1" => Ok(true.into()),
                "f" | "false" | "off" | "no" | "0" => Ok(false.into()),
                _ => Err(invalid()),
            },
            _ if is_number(ty) => match text.trim().parse() {
                Ok(number) => checked(Some(number), ty),
                Err(_) if is_oid(ty) && *ty != Type::OID => {
                    self.object_oid(text, ty).map(Value::Int)
                }
                Err(_) => Err(invalid()),
            },
            (_, Some(element)) if !is_vector(ty) => {
                let items = parse_array(text).ok_or_else(invalid)?.into_iter();
                let items = items.map(|item| self.cast(item.into(), &Type::TEXT, element));
                Ok(Value::array(items.collect::<Result<Vec<_>>>()?))
            }
            _ => Err(unsupported(format!("a value of type {}", display_name(ty)))),
        }
    }
}

/// Checks that a number fits its type. `None` stands for an overflow.
pub(super) fn checked(number: Option<i64>, ty: &Type) -> Result<Value> {
    let fits = |number: &i64| match *ty {
        Type::INT2 => i16::try_from(*number).is_ok(),
        Type::INT4 => i32::try_from(*number).is_ok(),
        // A larger one would have to be rounded.
        Type::FLOAT4 => number.unsigned_abs() <= 1 << f32::MANTISSA_DIGITS,
        _ if is_oid(ty) => u32::try_from(*number).is_ok(),
        _ => true,
    };
    let error = || Error::new("22003", format!("{} out of range", types::display_name(ty)));
    number.filter(fits).map(Value::Int).ok_or_else(error)
}

/// Returns the text form of an array from the text forms of its elements.
pub(crate) fn format_array(items: &[Option<String>]) -> String {
    let is_special =
        |character: char| character.is_ascii_whitespace() || "\"\\{},\x0b".contains(character);
    let format = |item: &Option<String>| match item {
        None => "NULL".to_owned(),
        Some(text)
            if text.is_empty()
                || text.eq_ignore_ascii_case("null")
                || text.contains(is_special) =>
        {
            format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        }
        Some(text) => text.clone(),
    };
    format!(
        "{{{}}}",
        items.iter().map(format).collect::<Vec<_>>().join(",")
    )
}

/// Returns the elements of an array in its text form, or `None` unless it has one dimension.
pub(crate) fn parse_array(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        if !items.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut item = String::new();
            let mut characters = quoted.chars();
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => item.push(characters.next()?),
                    character => item.push(character),
                }
            }
            items.push(Some(item));
            rest = characters.as_str().trim_start();
        } else {
            let (item, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let item = item.trim_end();
            if item.is_empty() || item.contains(['"', '\\', '{', '}']) {
                return None;
            }
            items.push(if item.eq_ignore_ascii_case("null") {
                None
            } else {
                Some(item.to_owned())
            });
            rest = after;
        }
    }
    Some(items)
}

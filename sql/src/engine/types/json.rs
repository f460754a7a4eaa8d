//! Reads JSON in place, without building a tree.
//!
//! Except for [`is_valid`], every function requires valid JSON. Only the functions for `jsonb`
//! recurse, and [`normalize`] limits the depth of those values.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{Numeric, Value};
use crate::engine::error::{Error, Result, code};

const JSONB_DEPTH_MAX: usize = 200;

/// The type of a JSON value, in the order of `jsonb`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Null = 1,
    String,
    Number,
    Boolean,
    Array,
    Object,
}

impl Kind {
    pub(crate) fn of(json: &str) -> Kind {
        match json.trim_ascii_start().as_bytes()[0] {
            b'{' => Kind::Object,
            b'[' => Kind::Array,
            b'"' => Kind::String,
            b't' | b'f' => Kind::Boolean,
            b'n' => Kind::Null,
            _ => Kind::Number,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::String => "string",
            Kind::Number => "number",
            Kind::Boolean => "boolean",
            Kind::Array => "array",
            Kind::Object => "object",
        }
    }

    pub(crate) fn is_scalar(self) -> bool {
        !matches!(self, Kind::Array | Kind::Object)
    }
}

/// Checks the syntax, at any depth. As for PostgreSQL's `json`, numbers have no range, and `\u`
/// escapes need not be characters.
pub(crate) fn is_valid(text: &str) -> bool {
    annals_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// Returns the length of the value at the start of a text.
fn value_length(bytes: &[u8]) -> usize {
    if !matches!(bytes[0], b'"' | b'{' | b'[') {
        let is_end = |byte: &u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
        return bytes.iter().position(is_end).unwrap_or(bytes.len());
    }
    let mut depth = 0_usize;
    let mut index = 0;
    loop {
        match bytes[index] {
            b'"' => {
                index += 1;
                while bytes[index] != b'"' {
                    index += if bytes[index] == b'\\' { 2 } else { 1 };
                }
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        index += 1;
        if depth == 0 {
            return index;
        }
    }
}

/// Returns the elements of an array, or the keys and values of an object in turn.
fn children(json: &str, kind: Kind) -> impl Iterator<Item = &str> {
    let mut rest = if Kind::of(json) == kind {
        &json.trim_ascii_start()[1..]
    } else {
        ""
    };
    std::iter::from_fn(move || {
        let start = rest
            .bytes()
            .position(|byte| !matches!(byte, b',' | b':') && !byte.is_ascii_whitespace())?;
        rest = &rest[start..];
        if rest.starts_with([']', '}']) {
            return None;
        }
        let (child, after) = rest.split_at(value_length(rest.as_bytes()));
        rest = after;
        Some(child)
    })
}

/// Returns the elements of an array. Other values have none.
pub(crate) fn elements(json: &str) -> impl Iterator<Item = &str> {
    children(json, Kind::Array)
}

/// Returns the quoted keys and the values of an object. Other values have none.
pub(crate) fn members(json: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut children = children(json, Kind::Object);
    std::iter::from_fn(move || Some((children.next()?, children.next()?)))
}

/// Returns the value of a key. If the key is repeated, the last one counts.
pub(crate) fn field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    fields(json, name).last()
}

/// Returns all values of a key.
pub(crate) fn fields<'a>(json: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let matching = members(json).filter(move |(key, _)| is_key(key, name));
    matching.map(|(_, value)| value)
}

/// True if a quoted key denotes this name.
fn is_key(quoted: &str, name: &str) -> bool {
    // An escape is longer than its character, so a shorter key cannot match.
    quoted.len() >= name.len() + 2 && unquote(quoted).is_ok_and(|key| key == name)
}

/// Returns an element of an array. A negative index counts from the end.
pub(crate) fn element(json: &str, index: i64) -> Option<&str> {
    let index = if index < 0 {
        elements(json).count() as i64 + index
    } else {
        index
    };
    elements(json).nth(usize::try_from(index).ok()?)
}

/// Returns the content of a JSON string.
pub(crate) fn unquote(string: &str) -> Result<Cow<'_, str>> {
    if !string.contains('\\') {
        return Ok(Cow::Borrowed(&string[1..string.len() - 1]));
    }
    let Ok(content) = annals_json::from_str::<String>(string) else {
        let message = "invalid input syntax for type json: a string has half of a surrogate pair";
        return Err(Error::new(code::INVALID_TEXT, message));
    };
    if content.contains('\0') {
        let message = "unsupported Unicode escape sequence: \\u0000 cannot be converted to text";
        return Err(Error::new(code::UNTRANSLATABLE_CHARACTER, message));
    }
    Ok(Cow::Owned(content))
}

/// Appends a text as a JSON string.
pub(crate) fn quote(text: &str, out: &mut String) {
    out.push_str(&serde_json::to_string(text).expect("a string can be serialized"));
}

/// Returns a value as `->>` does: a string without quotes, `null` as NULL, and others as written.
pub(crate) fn to_text(json: &str) -> Result<Value<'_>> {
    let json = json.trim_ascii();
    Ok(match Kind::of(json) {
        Kind::Null => Value::Null,
        Kind::String => Value::Text(unquote(json)?),
        _ => Value::text(json),
    })
}

/// Returns the text of the `jsonb` value: keys are unique and sorted by length, then by bytes, and
/// numbers have no exponent.
pub(crate) fn normalize(json: &str) -> Result<Value<'static>> {
    let mut out = String::with_capacity(json.len());
    write_normalized(json.trim_ascii(), 0, &mut out)?;
    Ok(Value::Jsonb(out.into()))
}

fn write_normalized(json: &str, depth: usize, out: &mut String) -> Result<()> {
    if depth > JSONB_DEPTH_MAX {
        let message = format!("a jsonb value cannot have more than {JSONB_DEPTH_MAX} levels");
        return Err(Error::new(code::TOO_COMPLEX, message));
    }
    match Kind::of(json) {
        Kind::Null | Kind::Boolean => out.push_str(json),
        Kind::String => quote(&unquote(json)?, out),
        Kind::Number => {
            let _ = write!(out, "{}", Numeric::parse(json)?);
        }
        Kind::Array => {
            out.push('[');
            for (index, element) in elements(json).enumerate() {
                out.push_str(if index > 0 { ", " } else { "" });
                write_normalized(element, depth + 1, out)?;
            }
            out.push(']');
        }
        Kind::Object => {
            let mut sorted = BTreeMap::new();
            for (key, value) in members(json) {
                let key = unquote(key)?;
                sorted.insert((key.len(), key), value);
            }
            out.push('{');
            for (index, ((_, key), value)) in sorted.iter().enumerate() {
                out.push_str(if index > 0 { ", " } else { "" });
                quote(key, out);
                out.push_str(": ");
                write_normalized(value, depth + 1, out)?;
            }
            out.push('}');
        }
    }
    Value::check_size(out.len())
}

/// Appends bytes that sort as `jsonb` values do.
pub(crate) fn write_key(jsonb: &str, key: &mut Vec<u8>) {
    // At the top level, PostgreSQL sorts the empty array before all other values.
    if jsonb == "[]" {
        key.push(0);
    } else {
        write_nested_key(jsonb, key);
    }
}

fn write_nested_key(jsonb: &str, key: &mut Vec<u8>) {
    let kind = Kind::of(jsonb);
    key.push(kind as u8);
    match kind {
        Kind::Null => {}
        Kind::Boolean => key.push(u8::from(jsonb == "true")),
        Kind::String => {
            Value::Text(unquote(jsonb).expect("jsonb has valid strings")).write_key(key)
        }
        Kind::Number => Numeric::parse(jsonb)
            .expect("jsonb has valid numbers")
            .write_key(key),
        Kind::Array | Kind::Object => {
            key.extend((children(jsonb, kind).count() as u64).to_be_bytes());
            for child in children(jsonb, kind) {
                write_nested_key(child, key);
            }
        }
    }
}

/// The operator `@>` of `jsonb`.
pub(crate) fn contains(outer: &str, inner: &str) -> bool {
    // Only at the top level does an array contain a scalar.
    if Kind::of(outer) == Kind::Array && Kind::of(inner).is_scalar() {
        return elements(outer).any(|element| contains_nested(element, inner));
    }
    contains_nested(outer, inner)
}

fn contains_nested(outer: &str, inner: &str) -> bool {
    match Kind::of(inner) {
        kind if kind != Kind::of(outer) => false,
        Kind::Object => members(inner).all(|(wanted_key, wanted)| {
            members(outer).any(|(key, value)| key == wanted_key && contains_nested(value, wanted))
        }),
        Kind::Array => elements(inner)
            .all(|wanted| elements(outer).any(|element| contains_nested(element, wanted))),
        Kind::Number => Value::Jsonb(outer.into())
            .compare(&Value::Jsonb(inner.into()))
            .is_eq(),
        _ => outer == inner,
    }
}

//! Functions of strings, bytes and arrays. As in the collation `C`, only ASCII letters have a case.

use md5::{Digest as _, Md5};

use super::{Arguments, Registry, invalid_parameter};
use crate::engine::catalog::quote_identifier;
use crate::engine::error::{Error, Result, code};
use crate::engine::types::Type::{self, Any, AnyArray, Bool, Bytea, Int4, Text};
use crate::engine::types::Value;
use crate::engine::types::text::write_hex;

pub(super) fn register(registry: &mut Registry) {
    register_concatenation(registry);
    register_characters(registry);
    register_searching(registry);
    register_substrings(registry);
    register_padding(registry);
    register_replacement(registry);
    register_bytes(registry);
    register_arrays(registry);
}

fn register_concatenation(r: &mut Registry) {
    r.scalar("||", &[Text, Text], Text, |a| join(a, "", a));
    r.scalar("concat", &[Any], Text, |a| join(a, "", a))
        .variadic()
        .accepting_nulls();
    r.scalar("format", &[Text, Any], Text, format)
        .variadic()
        .accepting_nulls();
    r.scalar("concat_ws", &[Text, Any], Text, |a| match &a[0] {
        Value::Null => Ok(Value::Null),
        separator => join(&a[1..], separator.str(), a),
    })
    .variadic()
    .accepting_nulls();
}

fn register_characters(r: &mut Registry) {
    for name in ["length", "char_length", "character_length"] {
        r.scalar(name, &[Text], Int4, |a| count(a[0].str().chars().count()));
    }
    r.scalar("lower", &[Text], Text, |a| {
        text(a[0].str().to_ascii_lowercase())
    });
    r.scalar("upper", &[Text], Text, |a| {
        text(a[0].str().to_ascii_uppercase())
    });
    r.scalar("initcap", &[Text], Text, initcap);
    r.scalar("reverse", &[Text], Text, |a| {
        text(a[0].str().chars().rev().collect::<String>())
    });
    r.scalar("ascii", &[Text], Int4, |a| {
        count(a[0].str().chars().next().map_or(0, |first| first as usize))
    });
    r.scalar("chr", &[Int4], Text, |a| {
        match u32::try_from(a[0].int()).ok().and_then(char::from_u32) {
            Some(character) if character != '\0' => text(character),
            _ => Err(Error::new(
                code::LIMIT_EXCEEDED,
                "requested character not valid for encoding",
            )),
        }
    });
}

fn register_searching(r: &mut Registry) {
    for name in ["starts_with", "^@"] {
        r.scalar(name, &[Text, Text], Bool, |a| {
            Ok(Value::Bool(a[0].str().starts_with(a[1].str())))
        });
    }
    r.scalar("split_part", &[Text, Text, Int4], Text, split_part);
    r.scalar("strpos", &[Text, Text], Int4, |a| {
        let offset = a[0].str().find(a[1].str());
        count(offset.map_or(0, |offset| a[0].str()[..offset].chars().count() + 1))
    });
}

fn register_substrings(r: &mut Registry) {
    for parameters in [&[Text][..], &[Text, Text]] {
        r.scalar("btrim", parameters, Text, |a| {
            text(a[0].str().trim_matches(|next| is_trimmed(a, next)))
        });
        r.scalar("ltrim", parameters, Text, |a| {
            text(a[0].str().trim_start_matches(|next| is_trimmed(a, next)))
        });
        r.scalar("rtrim", parameters, Text, |a| {
            text(a[0].str().trim_end_matches(|next| is_trimmed(a, next)))
        });
    }
    for name in ["substr", "substring"] {
        r.scalar(name, &[Text, Int4], Text, substring);
        r.scalar(name, &[Text, Int4, Int4], Text, substring);
    }
    r.reject(
        "substring",
        &[Text, Text, Text],
        "Use a POSIX regular expression.",
    );
    r.scalar("left", &[Text, Int4], Text, left);
    r.scalar("right", &[Text, Int4], Text, right);
}

fn register_padding(r: &mut Registry) {
    for parameters in [&[Text, Int4][..], &[Text, Int4, Text]] {
        r.scalar("lpad", parameters, Text, |a| {
            pad(a).map(|(kept, padding)| Value::text(padding + &kept))
        });
        r.scalar("rpad", parameters, Text, |a| {
            pad(a).map(|(kept, padding)| Value::text(kept + &padding))
        });
    }
    r.scalar("repeat", &[Text, Int4], Text, |a| {
        let times = a[1].int().max(0) as usize;
        Value::check_size(a[0].str().len() * times)?;
        text(a[0].str().repeat(times))
    });
}

fn register_replacement(r: &mut Registry) {
    r.scalar("replace", &[Text, Text, Text], Text, replace);
    r.scalar("translate", &[Text, Text, Text], Text, |a| {
        let translate = |character| match a[1].str().chars().position(|from| from == character) {
            Some(index) => a[2].str().chars().nth(index),
            None => Some(character),
        };
        text(a[0].str().chars().filter_map(translate).collect::<String>())
    });
}

fn register_bytes(r: &mut Registry) {
    r.reject("||", &[Bytea, Bytea], "Convert the operands with encode().");
    r.scalar("length", &[Bytea], Int4, |a| count(a[0].bytes().len()));
    for ty in [Text, Bytea] {
        r.scalar("octet_length", &[ty], Int4, |a| count(a[0].bytes().len()));
        r.scalar("md5", &[ty], Text, |a| {
            text(hex(&Md5::digest(a[0].bytes())))
        });
    }
    r.scalar("encode", &[Bytea, Text], Text, |a| {
        if !a[1].str().eq_ignore_ascii_case("hex") {
            return Err(Error::unsupported("an encoding other than hex"));
        }
        Value::check_size(2 * a[0].bytes().len())?;
        text(hex(a[0].bytes()))
    });
    r.scalar("convert_from", &[Bytea, Text], Text, |a| {
        if !["utf8", "utf-8"].contains(&a[1].str().to_ascii_lowercase().as_str()) {
            return Err(Error::unsupported("an encoding other than UTF8"));
        }
        match std::str::from_utf8(a[0].bytes()) {
            Ok(converted) if !converted.contains('\0') => text(converted),
            _ => Err(Error::new(
                code::INVALID_ENCODING,
                "invalid byte sequence for encoding \"UTF8\"",
            )),
        }
    });
}

fn register_arrays(r: &mut Registry) {
    r.scalar("cardinality", &[AnyArray], Int4, |a| {
        count(a[0].elements().len())
    });
    r.scalar("array_length", &[AnyArray, Int4], Int4, |a| {
        match (a[0].elements().len(), a[1].int()) {
            (length @ 1.., 1) => count(length),
            _ => Ok(Value::Null),
        }
    });
    r.scalar("array_to_string", &[AnyArray, Text], Text, |a| {
        join(a[0].elements(), a[1].str(), a)
    });
    r.scalar(
        "string_to_array",
        &[Text, Text],
        Type::Array(&Text),
        string_to_array,
    )
    .accepting_nulls();
    r.set("unnest", &[AnyArray], Any, |a| {
        let rows: Vec<_> = a[0]
            .elements()
            .iter()
            .map(|element| vec![element.clone()])
            .collect();
        Ok(Box::new(rows.into_iter()))
    });
}

fn text(text: impl Into<String>) -> Result<Value<'static>> {
    Ok(Value::text(text.into()))
}

fn hex(bytes: &[u8]) -> String {
    let mut digits = String::new();
    write_hex(bytes, &mut digits);
    digits
}

fn count(count: usize) -> Result<Value<'static>> {
    Ok(Value::Int(count as i64))
}

/// Joins the text formats of all values but NULL.
fn join(
    values: &[Value<'_>],
    separator: &str,
    arguments: &Arguments<'_>,
) -> Result<Value<'static>> {
    let mut joined = String::new();
    for (index, value) in values.iter().filter(|value| !value.is_null()).enumerate() {
        joined.push_str(if index > 0 { separator } else { "" });
        value.write_text(arguments.context.zone(), &mut joined)?;
        Value::check_size(joined.len())?;
    }
    text(joined)
}

fn is_trimmed(arguments: &Arguments<'_>, character: char) -> bool {
    arguments.get(1).map_or(" ", Value::str).contains(character)
}

/// Returns the characters from `start` to before `end`, counted from 0, as far as they exist.
fn characters(string: &str, start: i64, end: i64) -> Result<Value<'static>> {
    let before_end = string.chars().take(end.max(0) as usize);
    text(before_end.skip(start.max(0) as usize).collect::<String>())
}

/// A negative count returns all but that many characters at the end.
fn left(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let string = arguments[0].str();
    let end = match arguments[1].int() {
        count @ 0.. => count,
        dropped => string.chars().count() as i64 + dropped,
    };
    characters(string, 0, end)
}

/// A negative count returns all but that many characters at the start.
fn right(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let string = arguments[0].str();
    let start = match arguments[1].int() {
        count @ 0.. => string.chars().count() as i64 - count,
        dropped => -dropped,
    };
    characters(string, start, i64::MAX)
}

fn substring(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let start = arguments[1].int() - 1;
    let end = match arguments.get(2).map(Value::int) {
        Some(..0) => {
            return Err(Error::new(
                code::SUBSTRING_ERROR,
                "negative substring length not allowed",
            ));
        }
        Some(length) => start + length,
        None => i64::MAX,
    };
    characters(arguments[0].str(), start, end)
}

/// Returns the part of the string that fits into the length, and the padding for the rest.
fn pad(arguments: &Arguments<'_>) -> Result<(String, String)> {
    let length = arguments[1].int().max(0) as usize;
    Value::check_size(length * size_of::<char>())?;
    let kept: String = arguments[0].str().chars().take(length).collect();
    let fill = arguments.get(2).map_or(" ", Value::str).chars().cycle();
    let padding = fill.take(length - kept.chars().count()).collect();
    Ok((kept, padding))
}

fn replace(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let string = arguments[0].str();
    let old = arguments[1].str();
    let new = arguments[2].str();
    if old.is_empty() {
        return text(string);
    }
    Value::check_size(string.len() + string.matches(old).count() * new.len())?;
    text(string.replace(old, new))
}

/// Splits a string. An empty delimiter does not split it.
fn split<'a>(string: &'a str, delimiter: &'a str) -> impl Iterator<Item = &'a str> {
    string.splitn(if delimiter.is_empty() { 1 } else { usize::MAX }, delimiter)
}

fn split_part(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let parts = || split(arguments[0].str(), arguments[1].str());
    let index = match arguments[2].int() {
        0 => return Err(invalid_parameter("field position must not be zero")),
        from_start @ 1.. => from_start - 1,
        from_end => parts().count() as i64 + from_end,
    };
    text(
        usize::try_from(index)
            .ok()
            .and_then(|index| parts().nth(index))
            .unwrap_or_default(),
    )
}

fn string_to_array(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    if arguments[0].is_null() {
        return Ok(Value::Null);
    }
    let string = arguments[0].str();
    let parts = || -> Box<dyn Iterator<Item = &str> + '_> {
        match &arguments[1] {
            _ if string.is_empty() => Box::new(std::iter::empty()),
            Value::Null => Box::new(string.split_inclusive(|_| true)),
            delimiter => Box::new(split(string, delimiter.str())),
        }
    };
    Value::check_size(parts().count() * size_of::<Value<'_>>())?;
    Ok(Value::Array(
        parts().map(|part| Value::text(part.to_owned())).collect(),
    ))
}

fn initcap(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let mut converted = String::new();
    for character in arguments[0].str().chars() {
        let is_within_word = converted.ends_with(|previous: char| previous.is_ascii_alphanumeric());
        converted.push(if is_within_word {
            character.to_ascii_lowercase()
        } else {
            character.to_ascii_uppercase()
        });
    }
    text(converted)
}

/// `format` with the specifiers `%s`, `%I` and `%%`.
fn format(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    if arguments[0].is_null() {
        return Ok(Value::Null);
    }
    let mut values = arguments[1..].iter();
    let mut characters = arguments[0].str().chars();
    let mut formatted = String::new();
    while let Some(character) = characters.next() {
        if character != '%' {
            formatted.push(character);
            continue;
        }
        match characters.next() {
            Some('%') => formatted.push('%'),
            Some(specifier @ ('s' | 'I')) => {
                let value = values
                    .next()
                    .ok_or_else(|| invalid_parameter("too few arguments for format()"))?;
                formatted.push_str(&format_value(value, specifier, arguments)?);
                Value::check_size(formatted.len())?;
            }
            _ => {
                return Err(Error::unsupported(
                    "a format specifier other than %s and %I",
                ));
            }
        }
    }
    text(formatted)
}

fn format_value(value: &Value<'_>, specifier: char, arguments: &Arguments<'_>) -> Result<String> {
    let written = value.to_text(arguments.context.zone())?;
    match specifier {
        's' => Ok(written),
        _ if value.is_null() => Err(Error::new(
            code::NULL_NOT_ALLOWED,
            "NULL is not an identifier",
        )),
        _ => Ok(quote_identifier(&written)),
    }
}

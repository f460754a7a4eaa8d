//! Functions and operators of `json` and `jsonb`.
//!
//! Both types are text, and a part of a normalized text is normalized, so they share their code.

use super::{Arguments, Body, Registry, RowSet, Scalar, SetReturning, invalid_parameter};
use crate::engine::error::{Error, Result, code};
use crate::engine::types::Type::{self, Any, Bool, Int4, Json, Jsonb, Text};
use crate::engine::types::json::{self, Kind};
use crate::engine::types::{Value, Zone};

const TEXTS: Type = Type::Array(&Text);

pub(super) fn register(r: &mut Registry) {
    for ty in [Json, Jsonb] {
        register_extraction(r, ty);
        register_inspection(r, ty);
        register_construction(r, ty);
    }
    register_expansion(r);
    register_jsonb(r);

    // The binder passes the name and the value of each column.
    r.scalar("row_to_json", &[Text, Any], Json, row_to_json)
        .variadic()
        .accepting_nulls();
}

/// Chooses between the names of a function for `json` and for `jsonb`.
fn name(ty: Type, for_json: &'static str, for_jsonb: &'static str) -> &'static str {
    if ty == Json { for_json } else { for_jsonb }
}

fn register_extraction(r: &mut Registry, ty: Type) {
    for (result, by_key, by_path, function) in [
        (
            ty,
            "->",
            "#>",
            name(ty, "json_extract_path", "jsonb_extract_path"),
        ),
        (
            Text,
            "->>",
            "#>>",
            name(ty, "json_extract_path_text", "jsonb_extract_path_text"),
        ),
    ] {
        r.scalar(by_key, &[ty, Text], result, |a| {
            part(json::field(a[0].str(), a[1].str()), a.ty)
        })
        .borrowing = Some(|json, key, ty| borrow_part(json::field(json, key), ty));
        r.scalar(by_key, &[ty, Int4], result, |a| {
            part(element(&a[0], a[1].int()), a.ty)
        });
        r.scalar(by_path, &[ty, TEXTS], result, |a| {
            at_path(a[0].str(), a[1].elements(), a.ty)
        });
        r.scalar(function, &[ty, Text], result, |a| {
            at_path(a[0].str(), &a[1..], a.ty)
        })
        .variadic();
    }
}

fn register_inspection(r: &mut Registry, ty: Type) {
    r.scalar(name(ty, "json_typeof", "jsonb_typeof"), &[ty], Text, |a| {
        Ok(Value::text(Kind::of(a[0].str()).name()))
    });
    r.scalar(
        name(ty, "json_array_length", "jsonb_array_length"),
        &[ty],
        Int4,
        |a| {
            let elements = json::elements(expect(a, Kind::Array)?);
            Ok(Value::Int(elements.count() as i64))
        },
    );
    r.set(
        name(ty, "json_object_keys", "jsonb_object_keys"),
        &[ty],
        Text,
        |a| {
            let members = json::members(expect(a, Kind::Object)?);
            rows(members.map(|(key, _)| Ok(vec![part(Some(key), Text)?])))
        },
    );
}

fn register_construction(r: &mut Registry, ty: Type) {
    r.scalar(name(ty, "to_json", "to_jsonb"), &[Any], ty, |a| {
        let mut out = String::new();
        a[0].write_json(a.context.zone(), &mut out)?;
        finish(out, a.ty)
    });
    let builders: [(&str, Scalar); 2] = [
        (name(ty, "json_build_array", "jsonb_build_array"), |a| {
            array(a.iter(), a.ty, a.context.zone())
        }),
        (
            name(ty, "json_build_object", "jsonb_build_object"),
            build_object,
        ),
    ];
    for (name, body) in builders {
        r.scalar(name, &[], ty, body).accepting_nulls();
        r.scalar(name, &[Any], ty, body)
            .accepting_nulls()
            .variadic();
    }
}

/// Registers the functions that return a row for each element or member.
fn register_expansion(r: &mut Registry) {
    let mut add = |name, ty, body, columns: &'static [(&str, Type)]| {
        let (_, value_type) = columns[columns.len() - 1];
        r.add(name, &[ty], value_type, Body::Set(body, columns));
    };
    let elements: SetReturning = elements;
    add("json_array_elements", Json, elements, &[("value", Json)]);
    add("jsonb_array_elements", Jsonb, elements, &[("value", Jsonb)]);
    for ty in [Json, Jsonb] {
        add(
            name(ty, "json_array_elements_text", "jsonb_array_elements_text"),
            ty,
            elements,
            &[("value", Text)],
        );
        add(
            name(ty, "json_each_text", "jsonb_each_text"),
            ty,
            each,
            &[("key", Text), ("value", Text)],
        );
    }
    add("json_each", Json, each, &[("key", Text), ("value", Json)]);
    add(
        "jsonb_each",
        Jsonb,
        each,
        &[("key", Text), ("value", Jsonb)],
    );
}

/// Registers what `json` lacks.
fn register_jsonb(r: &mut Registry) {
    r.scalar("@>", &[Jsonb, Jsonb], Bool, |a| {
        Ok(Value::Bool(json::contains(a[0].str(), a[1].str())))
    });
    r.scalar("<@", &[Jsonb, Jsonb], Bool, |a| {
        Ok(Value::Bool(json::contains(a[1].str(), a[0].str())))
    });
    r.scalar("?", &[Jsonb, Text], Bool, |a| {
        Ok(Value::Bool(has_key(a[0].str(), &a[1])))
    });
    r.scalar("?|", &[Jsonb, TEXTS], Bool, |a| {
        Ok(Value::Bool(keys(a).any(|key| has_key(a[0].str(), key))))
    });
    r.scalar("?&", &[Jsonb, TEXTS], Bool, |a| {
        Ok(Value::Bool(keys(a).all(|key| has_key(a[0].str(), key))))
    });
    r.scalar("||", &[Jsonb, Jsonb], Jsonb, concatenate);
    r.scalar("-", &[Jsonb, Text], Jsonb, without_key);
    r.scalar("jsonb_pretty", &[Jsonb], Text, |a| {
        let mut out = String::new();
        write_indented(a[0].str(), 0, &mut out)?;
        Ok(Value::text(out))
    });
}

fn row_to_json(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let mut out = String::from("{");
    for (index, pair) in arguments.chunks(2).enumerate() {
        out.push_str(if index > 0 { "," } else { "" });
        json::quote(pair[0].str(), &mut out);
        out.push(':');
        pair[1].write_json(arguments.context.zone(), &mut out)?;
    }
    out.push('}');
    Ok(Value::Json(out.into()))
}

/// Appends a `jsonb` value with a line for each element and member.
fn write_indented(jsonb: &str, depth: usize, out: &mut String) -> Result<()> {
    const INDENT: &str = "    ";
    if Kind::of(jsonb).is_scalar() {
        out.push_str(jsonb);
        return Value::check_size(out.len());
    }
    let members = json::members(jsonb).map(|(key, value)| (format!("{key}: "), value));
    let elements = json::elements(jsonb).map(|element| (String::new(), element));
    out.push_str(&jsonb[..1]);
    for (index, (label, child)) in members.chain(elements).enumerate() {
        out.push_str(if index > 0 { ",\n" } else { "\n" });
        out.push_str(&INDENT.repeat(depth + 1));
        out.push_str(&label);
        write_indented(child, depth + 1, out)?;
    }
    out.push('\n');
    out.push_str(&INDENT.repeat(depth));
    out.push_str(&jsonb[jsonb.len() - 1..]);
    Value::check_size(out.len())
}

/// Merges two objects, or else joins two arrays. Any other value counts as an array of itself.
fn concatenate(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    if arguments
        .iter()
        .all(|operand| Kind::of(operand.str()) == Kind::Object)
    {
        return object_of(
            arguments
                .iter()
                .flat_map(|operand| json::members(operand.str())),
        );
    }
    let mut elements = Vec::new();
    for operand in arguments.iter().map(Value::str) {
        match Kind::of(operand) {
            Kind::Array => elements.extend(json::elements(operand)),
            _ => elements.push(operand),
        }
    }
    json::normalize(&format!("[{}]", elements.join(",")))
}

/// Removes a key from an object, or a string from an array.
fn without_key(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let jsonb = arguments[0].str();
    let mut quoted = String::new();
    json::quote(arguments[1].str(), &mut quoted);
    match Kind::of(jsonb) {
        Kind::Object => object_of(json::members(jsonb).filter(|(key, _)| *key != quoted)),
        Kind::Array => {
            let others: Vec<_> = json::elements(jsonb)
                .filter(|element| *element != quoted)
                .collect();
            json::normalize(&format!("[{}]", others.join(",")))
        }
        _ => Err(invalid_parameter("cannot delete from scalar")),
    }
}

/// Builds a `jsonb` object from quoted keys and values. Of a repeated key, the last value counts.
fn object_of<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> Result<Value<'static>> {
    let members: Vec<_> = members
        .map(|(key, value)| format!("{key}:{value}"))
        .collect();
    json::normalize(&format!("{{{}}}", members.join(",")))
}

/// Converts a part of a JSON value to `json`, `jsonb` or text.
fn borrow_part(part: Option<&str>, ty: Type) -> Result<Value<'_>> {
    match (part, ty) {
        (None, _) => Ok(Value::Null),
        (Some(part), Json) => Ok(Value::Json(part.trim_ascii().into())),
        (Some(part), Jsonb) => Ok(Value::Jsonb(part.into())),
        (Some(part), _) => json::to_text(part),
    }
}

/// Like [`borrow_part`], but returns a copy.
fn part(part: Option<&str>, ty: Type) -> Result<Value<'static>> {
    borrow_part(part, ty).map(Value::into_owned)
}

fn element<'a>(value: &'a Value<'_>, index: i64) -> Option<&'a str> {
    // PostgreSQL stores a scalar `jsonb` as an array of one element, and this operator shows it.
    if matches!(value, Value::Jsonb(_))
        && Kind::of(value.str()).is_scalar()
        && matches!(index, -1 | 0)
    {
        return Some(value.str());
    }
    json::element(value.str(), index)
}

/// Returns the part at a path. If keys are repeated, the last value that has the whole path counts.
fn at_path(json: &str, path: &[Value<'_>], ty: Type) -> Result<Value<'static>> {
    // For the empty path, PostgreSQL keeps the space before a scalar that it does not convert.
    let is_converted = ty == Text && matches!(Kind::of(json), Kind::Null | Kind::String);
    if path.is_empty() && Kind::of(json).is_scalar() && !is_converted && ty != Jsonb {
        let written = json.trim_ascii_end().to_owned().into();
        return Ok(if ty == Json {
            Value::Json(written)
        } else {
            Value::Text(written)
        });
    }

    let mut found = vec![json];
    for step in path {
        if step.is_null() {
            return Ok(Value::Null);
        }
        let index = step.str().trim_ascii_start().parse::<i32>().ok();
        for parent in std::mem::take(&mut found) {
            match index {
                Some(index) if Kind::of(parent) == Kind::Array => {
                    found.extend(json::element(parent, index.into()))
                }
                _ => found.extend(json::fields(parent, step.str())),
            }
        }
    }
    part(found.pop(), ty)
}

/// Returns the first argument, which must be of this kind.
pub(super) fn expect<'a>(arguments: &'a Arguments<'_>, kind: Kind) -> Result<&'a str> {
    let found = Kind::of(arguments[0].str());
    if found != kind {
        return Err(invalid_parameter(format!(
            "the function needs a JSON {}, but got a JSON {}",
            kind.name(),
            found.name()
        )));
    }
    Ok(arguments[0].str())
}

/// Collects the rows of a set, within the size of one value.
pub(super) fn rows(rows: impl Iterator<Item = Result<Vec<Value<'static>>>>) -> Result<RowSet> {
    let mut collected = Vec::new();
    let mut bytes = 0;
    for row in rows {
        let row = row?;
        bytes += row.iter().map(Value::size).sum::<usize>();
        Value::check_size(bytes)?;
        collected.push(row);
    }
    Ok(Box::new(collected.into_iter()))
}

fn elements(arguments: &Arguments<'_>) -> Result<RowSet> {
    let elements = json::elements(expect(arguments, Kind::Array)?);
    rows(elements.map(|element| Ok(vec![part(Some(element), arguments.ty)?])))
}

fn each(arguments: &Arguments<'_>) -> Result<RowSet> {
    let members = json::members(expect(arguments, Kind::Object)?);
    rows(members.map(|(key, value)| {
        Ok(vec![
            part(Some(key), Text)?,
            part(Some(value), arguments.ty)?,
        ])
    }))
}

fn keys<'a>(arguments: &'a Arguments<'_>) -> impl Iterator<Item = &'a Value<'static>> + use<'a> {
    arguments[1].elements().iter().filter(|key| !key.is_null())
}

fn has_key(jsonb: &str, key: &Value<'_>) -> bool {
    let mut quoted = String::new();
    json::quote(key.str(), &mut quoted);
    jsonb == quoted
        || json::members(jsonb).any(|(key, _)| key == quoted)
        || json::elements(jsonb).any(|element| element == quoted)
}

fn finish(json: String, ty: Type) -> Result<Value<'static>> {
    if ty == Jsonb {
        json::normalize(&json)
    } else {
        Ok(Value::Json(json.into()))
    }
}

/// Builds an array of type `json` or `jsonb`.
pub(crate) fn array<'a, 'b: 'a>(
    values: impl Iterator<Item = &'a Value<'b>>,
    ty: Type,
    zone: Zone,
) -> Result<Value<'static>> {
    let mut out = String::from("[");
    for (index, value) in values.enumerate() {
        out.push_str(if index > 0 { ", " } else { "" });
        value.write_json(zone, &mut out)?;
    }
    out.push(']');
    finish(out, ty)
}

/// Builds an object from rows that start with a key and a value. `padding` follows the opening
/// brace and precedes the closing one.
pub(crate) fn object<'a, 'b: 'a>(
    pairs: impl Iterator<Item = &'a [Value<'b>]>,
    padding: &str,
    ty: Type,
    zone: Zone,
) -> Result<Value<'static>> {
    let mut out = format!("{{{padding}");
    for (index, pair) in pairs.enumerate() {
        out.push_str(if index > 0 { ", " } else { "" });
        write_key(&pair[0], zone, &mut out)?;
        out.push_str(" : ");
        pair[1].write_json(zone, &mut out)?;
    }
    out.push_str(padding);
    out.push('}');
    finish(out, ty)
}

/// Appends a scalar as a JSON string.
fn write_key(key: &Value<'_>, zone: Zone, out: &mut String) -> Result<()> {
    let mut written = String::new();
    match key {
        Value::Null => {
            let message = "the key of a JSON object must not be null";
            return Err(Error::new(code::NULL_NOT_ALLOWED, message));
        }
        Value::Json(_) | Value::Jsonb(_) | Value::Array(_) | Value::Real(_) | Value::Float(_) => {
            let message = "the key of a JSON object must not be JSON, an array or a float";
            return Err(invalid_parameter(message));
        }
        scalar => scalar.write_json(zone, &mut written)?,
    }
    if written.starts_with('"') {
        out.push_str(&written);
    } else {
        json::quote(&written, out);
    }
    Ok(())
}

fn build_object(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    if !arguments.len().is_multiple_of(2) {
        return Err(invalid_parameter(
            "argument list must have even number of elements",
        ));
    }
    object(
        arguments.chunks(2),
        "",
        arguments.ty,
        arguments.context.zone(),
    )
}

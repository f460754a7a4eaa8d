//! The document that expressions get.
//!
//! Normally the data and the metadata of an event are parsed once, for all expressions. If jq cannot represent one
//! of them whole, it stays text, and each expression gets only the fields that it [can read](super::paths). So an odd
//! or large value fails the expressions that read it, never turns into `null`, and does not affect other fields.
//! Only a key with half a surrogate pair makes its whole object unreadable.

use std::collections::{BTreeMap, BTreeSet};

use jaq_json::Val;

use super::object;
use super::paths::FieldPath;
use crate::json::{JsonTraits, as_json};

/// The parser of jq recurses, and its time for a number grows with the square of the length.
const DEPTH_MAX: usize = 64;
pub(super) const NUMBER_BYTES_MAX: usize = 1_000;
/// The maximum number of values that an expression can read of an event's data, and of its metadata, where an array counts as 4 and an object as 20.
///
/// Limit (connectors): the expression fails.
const WEIGHT_MAX: usize = 1 << 20;

/// The input of expressions.
#[derive(Clone)]
pub(crate) struct JqInput {
    /// An object with the fields that are parsed.
    parsed: Val,
    unparsed: Vec<(&'static str, Unparsed)>,
}

/// Data or metadata that jq cannot represent whole.
#[derive(Clone)]
enum Unparsed {
    Json(String),
    BinaryData,
    /// It has no fields, just like missing metadata.
    BinaryMetadata,
}

impl JqInput {
    /// Returns a document with these fields, `data`, and `metadata` if it is given.
    pub(crate) fn new<'a>(
        fields: impl IntoIterator<Item = (&'a str, Val)>,
        data: &[u8],
        metadata: Option<&[u8]>,
    ) -> Self {
        let mut fields = Vec::from_iter(fields);
        let mut unparsed = Vec::new();
        for (name, bytes) in [("metadata", metadata), ("data", Some(data))] {
            let Some(bytes) = bytes else { continue };
            let mut weight_left = WEIGHT_MAX;
            let is_metadata = name == "metadata";
            match as_json(bytes) {
                Some(json) => match parse(json, &mut weight_left) {
                    Ok(value) => fields.push((name, value)),
                    Err(_) => unparsed.push((name, Unparsed::Json(json.to_owned()))),
                },
                None if is_metadata && bytes.is_empty() => fields.push((name, Val::Null)),
                None if is_metadata => unparsed.push((name, Unparsed::BinaryMetadata)),
                None => unparsed.push((name, Unparsed::BinaryData)),
            }
        }
        JqInput {
            parsed: object(fields),
            unparsed,
        }
    }

    /// Returns a document with only these fields.
    pub(crate) fn of_fields<'a>(fields: impl IntoIterator<Item = (&'a str, Val)>) -> Self {
        JqInput {
            parsed: object(fields),
            unparsed: Vec::new(),
        }
    }

    /// Returns a document that has at least the values at these paths.
    ///
    /// # Errors
    /// jq cannot represent one of those values. The message begins with its path.
    pub(super) fn document_with(&self, paths: &[FieldPath]) -> Result<Val, String> {
        let mut document = self.parsed.clone();
        for (name, unparsed) in &self.unparsed {
            let wanted = below(name, paths.iter().map(Vec::as_slice));
            if wanted.is_empty() {
                continue;
            }
            let mut weight_left = WEIGHT_MAX;
            let value = match unparsed {
                Unparsed::Json(json) => parse_parts(json, &[name], &wanted, &mut weight_left)?,
                Unparsed::BinaryMetadata if !includes_whole(&wanted) => Val::Null,
                Unparsed::BinaryMetadata | Unparsed::BinaryData => {
                    return Err(format!(".{name} is not JSON"));
                }
            };
            // In jq, the sum of two objects has the fields of both.
            document = (document + object([(*name, value)])).expect("both are objects");
        }
        Ok(document)
    }
}

/// Returns the paths that reach the field `key` of an object, relative to that field.
fn below<'p>(key: &str, paths: impl Iterator<Item = &'p [String]>) -> Vec<&'p [String]> {
    let relative = |path: &'p [String]| match path.split_first() {
        Some((first, rest)) => (first == key).then_some(rest),
        // The whole object includes the whole field.
        None => Some(path),
    };
    paths.filter_map(relative).collect()
}

fn includes_whole(paths: &[&[String]]) -> bool {
    paths.iter().any(|path| path.is_empty())
}

/// Parses the parts of the value at `location` to which the relative paths `wanted` lead. Of duplicate keys the last
/// one applies, as in jq.
fn parse_parts(
    json: &str,
    location: &[&str],
    wanted: &[&[String]],
    weight_left: &mut usize,
) -> Result<Val, String> {
    let can_narrow = !includes_whole(wanted) && location.len() <= DEPTH_MAX;
    let members = can_narrow.then(|| wanted_members(json, wanted)).flatten();
    let Some(members) = members else {
        let describe = |reason| format!(".{} {reason}", location.join("."));
        return parse(json, weight_left).map_err(describe);
    };

    let mut fields = Vec::new();
    for (key, member) in members {
        let member_location = [location, &[key]].concat();
        let member_paths = below(key, wanted.iter().copied());
        let value = parse_parts(member, &member_location, &member_paths, weight_left)?;
        fields.push((key, value));
    }
    Ok(object(fields))
}

/// Returns the members of an object with which one of these paths begins. `None` if it is no object, or if one of
/// its keys is not Unicode.
fn wanted_members<'j, 'p>(
    json: &'j str,
    wanted: &[&'p [String]],
) -> Option<BTreeMap<&'p str, &'j str>> {
    let first_keys = wanted.iter().filter_map(|path| path.first());
    let keys: BTreeSet<&str> = first_keys.map(String::as_str).collect();
    let mut members = BTreeMap::new();
    let keep_wanted = |key: &str, member| {
        if let Some(key) = keys.get(key) {
            members.insert(*key, member);
        }
    };
    annals_json::for_each_field(json.as_bytes(), keep_wanted).ok()?;
    Some(members)
}

/// Parses valid JSON, and takes its [weight](annals_json::weight) from `weight_left`. Numbers keep all their digits.
/// An error completes a sentence that begins with the path of the value.
fn parse(json: &str, weight_left: &mut usize) -> Result<Val, &'static str> {
    // The weight is cheap to compute, and bounds the cost of the other checks.
    let weight = annals_json::weight(json.as_bytes());
    let too_large = "exceeds the limit on the values that an expression can read";
    *weight_left = weight_left.checked_sub(weight).ok_or(too_large)?;

    let traits = JsonTraits::of(json);
    if traits.has_lone_surrogate {
        Err("contains half a surrogate pair")
    } else if traits.depth > DEPTH_MAX {
        Err("is nested more than 64 levels deep")
    } else if traits.number_bytes_max > NUMBER_BYTES_MAX {
        Err("contains a number of more than 1,000 characters")
    } else if traits.has_duplicate_keys {
        Err("contains duplicate keys")
    } else {
        jaq_json::read::parse_single(json.as_bytes()).map_err(|_| "cannot be parsed by jq")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expression::JqExpression;
    use crate::expression::tests::value;

    #[test]
    fn a_value_that_jq_cannot_hold_fails_only_the_expressions_that_read_it() {
        let deep = "[".repeat(100) + &"]".repeat(100);
        for odd in [
            r#""\ud83d""#,
            r#"{"a": 1, "a": 2}"#,
            r#"{"\ud83d": 1}"#,
            &deep,
            &"9".repeat(1_001),
        ] {
            let data = format!(r#"{{"n": 1, "inner": {{"odd": {odd}, "n": 2}}}}"#);
            assert_eq!(
                value(".data.n + .data.inner.n", &data).as_deref(),
                Ok("3"),
                "{odd}"
            );
            for reading in [
                ".data.inner.odd",
                r#".["data"]"#,
                "{data}",
                ".",
                ".data.inner.odd? // 0",
                "tojson",
            ] {
                assert!(value(reading, &data).is_err(), "{reading} of {odd}");
            }
        }
        assert_eq!(value(".data.a", r#"{"a": 1, "a": 2}"#).as_deref(), Ok("2"));
    }

    #[test]
    fn the_fields_that_an_expression_reads_share_the_limit_on_values() {
        let objects = format!("[{}0]", r#"{"": 0},"#.repeat(30_000));
        let data = format!(r#"{{"first": {objects}, "second": {objects}, "third": 3}}"#);
        for reading in [".data.first | length", ".data.second | length"] {
            assert_eq!(value(reading, &data).as_deref(), Ok("30001"));
        }
        for reading in [".data.first == .data.second", ".data"] {
            let error = value(reading, &data).expect_err("it is too large");
            assert!(error.contains("limit on the values"), "{error}");
        }
    }

    #[test]
    fn a_field_is_readable_whatever_is_beside_it() {
        let members = |count, member: &str| {
            let members = (0..count).map(|index| format!(r#""k{index}": {member}"#));
            members.collect::<Vec<_>>().join(",")
        };
        let objects = format!("[{}0]", r#"{"a": 1},"#.repeat(1_000));
        for others in [
            members(60_000, r#"{"a": 1}"#),
            members(81, &objects),
            members(31, r#""\ud83d""#),
        ] {
            for data in [
                format!(r#"{{{others}, "order": {{"id": 7}}}}"#),
                format!(r#"{{"large": {{{others}}}, "order": {{"id": 7}}}}"#),
                format!(r#"{{"order": {{{others}, "id": 7}}}}"#),
            ] {
                assert_eq!(value(".data.order.id", &data).as_deref(), Ok("7"));
            }
        }
    }

    #[test]
    fn an_odd_field_does_not_change_the_result_of_an_expression_that_ignores_it() {
        let fields = r#""a": {"b": [1, {"c": 2}], "d": null}, "s": "text", "\u006e": 1"#;
        let plain = format!("{{{fields}}}");
        let odd = format!(r#"{{{fields}, "odd": "\ud83d"}}"#);
        for reading in [
            ".data.a",
            "[.data.a.b, .data.a, .data.a.b[1].c]",
            ".data | {a, n}",
            ".data | select(.n == 1) | .s",
            ".data.a | keys",
            ".data.a.d.e",
            ".data.missing.e",
            ".data.s.e",
            ".data.s.e | 1",
            r#"(.data.s.e? | "yes") // "no""#,
            "[.data | .s.e? | select(true) | 1]",
            "try .data.a.b.c catch .",
            ".data.a[.data.s]",
        ] {
            assert_eq!(value(reading, &odd), value(reading, &plain), "{reading}");
        }
    }

    #[test]
    fn metadata_never_turns_into_null() {
        let read = |expression: &str, metadata: &str| {
            let input = JqInput::new([], b"{}", Some(metadata.as_bytes()));
            JqExpression::try_from(expression.to_owned())?
                .value(&input)
                .map(|value| value.to_string())
        };
        assert_eq!(
            read(".metadata.user", r#"{"user": "ada", "odd": "\ud83d"}"#).as_deref(),
            Ok(r#""ada""#)
        );
        assert!(read(".metadata.odd", r#"{"odd": "\ud83d"}"#).is_err());
        assert!(read(".metadata", "binary").is_err());
        assert_eq!(read(".metadata.user", "binary").as_deref(), Ok("null"));
        assert_eq!(read(".metadata", "").as_deref(), Ok("null"));
    }
}

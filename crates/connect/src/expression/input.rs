//! The document that expressions get, and its gaps: the values in it that jq cannot represent.
//!
//! A gap holds `null`, or an object without its duplicate keys. No expression sees that, because one that can
//! read a gap fails. So an odd value in one field neither turns into `null` nor makes the other fields unusable.

use std::collections::BTreeMap;

use jaq_json::Val;
use serde_json::value::RawValue;

use super::object;
use super::paths::FieldPath;
use crate::json::{JsonTraits, as_json};

/// The parser of jq recurses, and its time for a number grows with the square of the length.
const DEPTH_MAX: usize = 64;
pub(super) const NUMBER_BYTES_MAX: usize = 1_000;
/// The maximum number of values that expressions can read of an event's data, and of its metadata, where an array counts as 4 and an object as 20.
///
/// Limit (connectors): an expression fails if it reads a field that did not fit.
const WEIGHT_MAX: usize = 1 << 20;
/// Bounds on the search for gaps: each level scans the text again. Beyond them, the enclosing value is the gap.
const GAP_DEPTH_MAX: usize = 6;
const GAPS_MAX: usize = 32;

/// The input of expressions.
#[derive(Clone)]
pub(crate) struct JqInput {
    pub(super) document: Val,
    gaps: Vec<InputGap>,
}

#[derive(Clone)]
struct InputGap {
    path: FieldPath,
    /// Completes a sentence that begins with the path.
    reason: &'static str,
    /// True if the fields of the value can be read, although the value as a whole cannot.
    has_fields: bool,
}

impl JqInput {
    /// Returns a document with these fields, `data`, and `metadata` if it is given.
    pub(crate) fn new<'a>(
        fields: impl IntoIterator<Item = (&'a str, Val)>,
        data: &[u8],
        metadata: Option<&[u8]>,
    ) -> Self {
        let mut fields = Vec::from_iter(fields);
        let mut gaps = Vec::new();
        for (name, bytes) in [("metadata", metadata), ("data", Some(data))] {
            let Some(bytes) = bytes else { continue };
            let path = vec![name.to_owned()];
            let mut weight_left = WEIGHT_MAX;
            let is_optional = name == "metadata";
            let value = match as_json(bytes) {
                Some(json) => parse(json, path, &mut gaps, &mut weight_left),
                None if is_optional && bytes.is_empty() => Val::Null,
                None => {
                    // Binary metadata has no fields, just like missing metadata.
                    gaps.push(InputGap {
                        path,
                        reason: "is not JSON",
                        has_fields: is_optional,
                    });
                    Val::Null
                }
            };
            fields.push((name, value));
        }
        JqInput {
            document: object(fields),
            gaps,
        }
    }

    /// Returns a document with only these fields.
    pub(crate) fn of_fields<'a>(fields: impl IntoIterator<Item = (&'a str, Val)>) -> Self {
        JqInput {
            document: object(fields),
            gaps: Vec::new(),
        }
    }

    /// Checks that none of these paths leads into a gap, or to a value that contains one.
    pub(super) fn check_readable(&self, paths: &[FieldPath]) -> Result<(), String> {
        for gap in &self.gaps {
            let touches = |path: &FieldPath| {
                gap.path.starts_with(path) || (!gap.has_fields && path.starts_with(&gap.path))
            };
            if paths.iter().any(touches) {
                return Err(format!(".{} {}", gap.path.join("."), gap.reason));
            }
        }
        Ok(())
    }
}

/// Parses valid JSON, and adds its gaps. Numbers keep all their digits. The [weight](annals_json::weight) of what
/// is parsed is taken from `weight_left`.
fn parse(json: &str, path: FieldPath, gaps: &mut Vec<InputGap>, weight_left: &mut usize) -> Val {
    let traits = JsonTraits::of(json);
    let weight = annals_json::weight(json.as_bytes());
    let reason = if traits.has_lone_surrogate {
        "contains half a surrogate pair"
    } else if traits.depth > DEPTH_MAX {
        "is nested more than 64 levels deep"
    } else if traits.number_bytes_max > NUMBER_BYTES_MAX {
        "contains a number of more than 1,000 characters"
    } else if traits.has_duplicate_keys {
        "contains duplicate keys"
    } else if weight > *weight_left {
        "does not fit into the limit on the values of an event"
    } else if let Ok(value) = jaq_json::read::parse_single(json.as_bytes()) {
        *weight_left -= weight;
        return value;
    } else {
        "cannot be parsed by jq"
    };

    // Narrow the gap down to the members of an object that cause it. Of duplicate keys the last one applies, as in jq.
    if path.len() < GAP_DEPTH_MAX
        && gaps.len() < GAPS_MAX
        && let Some(members) = members_by_size(json, *weight_left)
    {
        let known_gaps = gaps.len();
        let weight_before = *weight_left;
        let mut fields = Vec::new();
        for (key, member) in &members {
            let member_path = [&path[..], std::slice::from_ref(key)].concat();
            let value = parse(member.get(), member_path, gaps, weight_left);
            fields.push((key.as_str(), value));
            if gaps.len() >= GAPS_MAX {
                break;
            }
        }
        if gaps.len() < GAPS_MAX {
            gaps.push(InputGap {
                path,
                reason,
                has_fields: true,
            });
            return object(fields);
        }
        gaps.truncate(known_gaps);
        *weight_left = weight_before;
    }
    gaps.push(InputGap {
        path,
        reason,
        has_fields: false,
    });
    Val::Null
}

/// Returns the members of an object, shortest first, so that a large one cannot use up the weight that the small
/// ones need. `None` if it is no object, or has more than `limit` members.
fn members_by_size(json: &str, limit: usize) -> Option<Vec<(String, &RawValue)>> {
    let mut count = 0;
    annals_json::for_each_field(json.as_bytes(), |_, _| count += 1).ok()?;
    if count > limit {
        return None;
    }
    let by_key: BTreeMap<String, &RawValue> = annals_json::from_str(json).ok()?;
    let mut members = Vec::from_iter(by_key);
    members.sort_by_key(|(_, member)| member.get().len());
    Some(members)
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
    fn the_fields_of_an_event_share_the_limit_on_values() {
        let objects = format!("[{}0]", r#"{"": 0},"#.repeat(30_000));
        let data = format!(r#"{{"first": {objects}, "second": {objects}, "third": 3}}"#);
        assert_eq!(value(".data.first | length", &data).as_deref(), Ok("30001"));
        assert_eq!(value(".data.third", &data).as_deref(), Ok("3"));
        for reading in [".data.second | length", ".data"] {
            let error = value(reading, &data).expect_err("it is too large");
            assert!(error.contains("limit on the values"), "{error}");
        }
    }

    #[test]
    fn a_large_field_does_not_displace_a_small_one() {
        // The members of the first are too many gaps. Those of the second use up the limit before the small field.
        for count in [60_000, WEIGHT_MAX / 21 + 10] {
            let members: Vec<_> = (0..count)
                .map(|index| format!(r#""k{index}": {{"a": 1}}"#))
                .collect();
            let large = format!("{{{}}}", members.join(","));
            let data = format!(r#"{{"large": {large}, "order": {{"id": 7}}}}"#);
            assert_eq!(
                value(".data.order.id", &data).as_deref(),
                Ok("7"),
                "{count}"
            );
        }
    }

    #[test]
    fn many_gaps_become_one() {
        let members: Vec<_> = (0..100)
            .map(|index| format!(r#""k{index}": "\ud83d""#))
            .collect();
        let data = format!(r#"{{"n": 1, "odd": {{{}}}}}"#, members.join(","));
        assert_eq!(value(".data.n", &data).as_deref(), Ok("1"));
        assert!(value(".data.odd.k99", &data).is_err());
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

//! Reads parts of a document as text, without building it.
//!
//! Nothing here recurses, so the document may have any depth. Nothing is allocated for a field, unless its
//! key has escapes. `apply` reads metadata in this way, so what is accepted here is part of the log's format.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The text is not one JSON document of the expected kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongShape;

/// Calls `visit` with the key and the JSON text of each field, in their order. Repeated keys are
/// repeated.
///
/// # Errors
/// The text is not one object. The fields before the error have been visited.
pub fn for_each_field<'a>(
    json: &'a [u8],
    visit: impl FnMut(&str, &'a str),
) -> Result<(), WrongShape> {
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    deserializer
        .deserialize_map(FieldVisitor(visit))
        .map_err(|_| WrongShape)?;
    deserializer.end().map_err(|_| WrongShape)
}

/// Returns the JSON text of the last field with this key. `None` if there is none, or `json` is not
/// an object.
pub fn last_value<'a>(json: &'a [u8], wanted: &str) -> Option<&'a str> {
    let mut found = None;
    let keep_last = |key: &str, value| {
        if key == wanted {
            found = Some(value);
        }
    };
    for_each_field(json, keep_last).ok()?;
    found
}

/// Like [`last_value`], but for an object that may be damaged: bytes that are not UTF-8 are replaced, and
/// a field before a syntax error counts. Use it where overlooking a field is worse than finding one in invalid JSON.
pub fn salvage_value(json: &[u8], wanted: &str) -> Option<String> {
    let mut last = None;
    salvage_each(json, wanted, |value| last = Some(value.to_owned()));
    last
}

/// Like [`salvage_value`], but calls `visit` with the JSON text of every field that has this key.
pub fn salvage_each(json: &[u8], wanted: &str, visit: impl FnMut(&str)) {
    let text = String::from_utf8_lossy(json);
    let salvager = Salvager { wanted, visit };
    let _ = serde_json::Deserializer::from_str(&text).deserialize_map(salvager);
}

/// Removes `\uXXXX` from the start of a text, and returns its UTF-16 code unit.
pub(crate) fn take_unicode_escape(text: &mut &[u8]) -> Option<u16> {
    let (digits, rest) = text.strip_prefix(b"\\u")?.split_first_chunk::<4>()?;
    let mut unit = 0;
    for digit in digits {
        unit = unit * 16 + char::from(*digit).to_digit(16)?;
    }
    *text = rest;
    Some(u16::try_from(unit).expect("four hexadecimal digits have 16 bits"))
}

/// Calls `visit` with the JSON text of each element, in their order.
///
/// # Errors
/// The text is not one array. The elements before the error have been visited.
pub fn for_each_element<'a>(json: &'a str, visit: impl FnMut(&'a str)) -> Result<(), WrongShape> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    deserializer
        .deserialize_seq(ElementVisitor(visit))
        .map_err(|_| WrongShape)?;
    deserializer.end().map_err(|_| WrongShape)
}

/// Returns the nesting depth of arrays and objects in JSON; 0 for a scalar.
pub fn nesting_levels(json: &[u8]) -> usize {
    let mut level = 0_usize;
    let mut deepest = 0;
    for_each_byte_outside_strings(json, |byte| match byte {
        b'[' | b'{' => {
            level += 1;
            deepest = deepest.max(level);
        }
        b']' | b'}' => level = level.saturating_sub(1),
        _ => {}
    });
    deepest
}

/// Calls `visit` for each byte that is not part of a string. The text need not be valid JSON.
pub(crate) fn for_each_byte_outside_strings(json: &[u8], mut visit: impl FnMut(u8)) {
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in json {
        if in_string {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => in_string = false,
                _ => {}
            }
        } else if *byte == b'"' {
            in_string = true;
        } else {
            visit(*byte);
        }
    }
}

#[derive(Deserialize)]
#[serde(transparent)]
struct FieldKey<'a>(#[serde(borrow)] Cow<'a, str>);

struct FieldVisitor<F>(F);

impl<'a, F: FnMut(&str, &'a str)> Visitor<'a> for FieldVisitor<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((FieldKey(key), value)) = map.next_entry::<FieldKey<'a>, &'a RawValue>()? {
            self.0(&key, value.get());
        }
        Ok(())
    }
}

struct Salvager<'s, F> {
    wanted: &'s str,
    visit: F,
}

impl<'a, F: FnMut(&str)> Visitor<'a> for Salvager<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(is_wanted) = map.next_key_seed(KeyEquals(self.wanted))? {
            if is_wanted {
                (self.visit)(map.next_value::<&'a RawValue>()?.get());
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// Compares a key as bytes, so that it may have half a surrogate pair.
struct KeyEquals<'s>(&'s str);

impl<'a> DeserializeSeed<'a> for KeyEquals<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'a>>(self, key: D) -> Result<bool, D::Error> {
        key.deserialize_bytes(self)
    }
}

impl Visitor<'_> for KeyEquals<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_bytes<E>(self, key: &[u8]) -> Result<bool, E> {
        Ok(key == self.0.as_bytes())
    }
}

struct ElementVisitor<F>(F);

impl<'a, F: FnMut(&'a str)> Visitor<'a> for ElementVisitor<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON array")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut array: A) -> Result<(), A::Error> {
        while let Some(element) = array.next_element::<&'a RawValue>()? {
            self.0(element.get());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_value_is_salvaged_from_a_damaged_object() {
        let damaged: [&[u8]; 3] = [
            b"{\"a\": \"Jos\xe9\", \"a\": 1}",
            b"{\"\xe9\\ud800\": 0, \"\\u0061\": 1}",
            br#"{"a": 0, "a": 1, "b": ["#,
        ];
        for json in damaged {
            assert_eq!(last_value(json, "a"), None);
            assert_eq!(salvage_value(json, "a").as_deref(), Some("1"));
            assert_eq!(salvage_value(json, "c"), None);
        }
    }

    proptest! {
        /// Logs were decided with a map of the fields, so the two must agree on every input.
        #[test]
        fn the_last_value_is_the_one_that_a_map_keeps(
            json in r#"\{("(a|b|\\u0061|\\ud800)": ?(1|"x"|\{"a":2\}|\[|null),?){0,3}\} ?x?"#,
        ) {
            let map = serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(&json).ok();
            let expected = map.as_ref().and_then(|map| map.get("a")).map(|value| value.get());
            prop_assert_eq!(last_value(json.as_bytes(), "a"), expected);
        }
    }
}

//! Builds a `Value` in which every key is an ordinary key.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Map, Number, Value};

use crate::VALUES_MAX;
use crate::scan::for_each_byte_outside_strings;

/// A `Vec` allocates room for four values at once.
const ARRAY_WEIGHT: usize = 4;
/// A `BTreeMap` allocates a node of 640 bytes for its first member.
const OBJECT_WEIGHT: usize = 20;

/// With the feature `arbitrary_precision`, `serde_json` presents a number as an object with this key.
const NUMBER_KEY: &str = "$serde_json::private::Number";

/// Parses one document of any shape. Of duplicate keys, the last one counts.
///
/// # Errors
/// The text is not JSON, or exceeds [`DEPTH_MAX`](crate::DEPTH_MAX) or [`VALUES_MAX`].
pub fn tree(json: &[u8]) -> Result<Value, Error> {
    let may_be_too_heavy = json.len() >= VALUES_MAX / OBJECT_WEIGHT;
    if may_be_too_heavy && weight(json) > VALUES_MAX {
        return Err(de::Error::custom(format_args!(
            "the document has more than {VALUES_MAX} values, where an array counts as {ARRAY_WEIGHT} and an \
             object as {OBJECT_WEIGHT}"
        )));
    }
    let mut parser = serde_json::Deserializer::from_slice(json);
    let tree = TreeBuilder.deserialize(&mut parser)?;
    parser.end()?;
    Ok(tree)
}

/// Parses one object, as [`tree`] does.
///
/// # Errors
/// Those of [`tree`], or the document is not an object.
pub fn object(json: &[u8]) -> Result<Map<String, Value>, Error> {
    match tree(json)? {
        Value::Object(fields) => Ok(fields),
        _ => Err(de::Error::custom("expected an object")),
    }
}

/// Returns the memory that a tree of this text would take besides its strings, as a number of values. An array counts
/// as 4 and an object as 20, and an empty one as one more. It allocates nothing, and accepts any text.
///
/// ```
/// assert_eq!(annals_json::weight(br#"{"sizes": [1, 2], "note": "[{,"}"#), 20 + 4 + 3);
/// ```
pub fn weight(json: &[u8]) -> usize {
    // Each value but the outermost follows an opening bracket or a comma.
    let mut weight = 1;
    for_each_byte_outside_strings(json, |byte| match byte {
        b',' => weight += 1,
        b'[' => weight += ARRAY_WEIGHT,
        b'{' => weight += OBJECT_WEIGHT,
        _ => {}
    });
    weight
}

/// Any dependency of an application can enable that feature, so it is detected at run time.
fn has_arbitrary_precision() -> bool {
    "1e999".parse::<Number>().is_ok()
}

/// Builds the next value.
struct TreeBuilder;

impl<'de> DeserializeSeed<'de> for TreeBuilder {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeBuilder {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = array.next_element_seed(TreeBuilder)? {
            elements.push(element);
        }
        Ok(Value::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = object.next_key::<String>()? {
            if key == NUMBER_KEY && fields.is_empty() && has_arbitrary_precision() {
                let digits: String = object.next_value()?;
                return digits.parse().map(Value::Number).map_err(de::Error::custom);
            }
            let value = object.next_value_seed(TreeBuilder)?;
            fields.insert(key, value);
        }
        Ok(Value::Object(fields))
    }
}

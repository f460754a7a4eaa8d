//! Builds a `Value` in which every key is an ordinary key.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Map, Number, Value};

use crate::VALUES_MAX;

/// With the feature `arbitrary_precision`, `serde_json` presents a number as an object with this key.
const NUMBER_KEY: &str = "$serde_json::private::Number";

/// Parses one document of any shape. Of duplicate keys, the last one counts.
///
/// # Errors
/// The text is not JSON, or exceeds [`DEPTH_MAX`](crate::DEPTH_MAX) or [`VALUES_MAX`].
pub fn tree(json: &[u8]) -> Result<Value, Error> {
    let mut values_left = VALUES_MAX;
    let mut parser = serde_json::Deserializer::from_slice(json);
    let tree = TreeBuilder(&mut values_left).deserialize(&mut parser)?;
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

/// Any dependency of an application can enable that feature, so it is detected at run time.
fn has_arbitrary_precision() -> bool {
    "1e999".parse::<Number>().is_ok()
}

/// Builds the next value. It holds the number of values that the document may still have.
struct TreeBuilder<'a>(&'a mut usize);

impl<'de> DeserializeSeed<'de> for TreeBuilder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Value, D::Error> {
        let Some(values_left) = self.0.checked_sub(1) else {
            return Err(de::Error::custom(format_args!(
                "the document has more than {VALUES_MAX} values"
            )));
        };
        *self.0 = values_left;
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeBuilder<'_> {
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
        while let Some(element) = array.next_element_seed(TreeBuilder(self.0))? {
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
            let value = object.next_value_seed(TreeBuilder(self.0))?;
            fields.insert(key, value);
        }
        Ok(Value::Object(fields))
    }
}

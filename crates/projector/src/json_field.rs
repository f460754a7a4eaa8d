//! Finds one field of a JSON object without building the object, which could take many times the
//! memory of its text.

use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Returns the value of the last field with this key. `None` if there is none, or `json` is not an object.
pub(crate) fn json_field<'a>(json: &'a [u8], key: &str) -> Option<&'a RawValue> {
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let value = deserializer.deserialize_map(LastValue { key }).ok()?;
    deserializer.end().ok()?;
    value
}

struct LastValue<'k> {
    key: &'k str,
}

impl<'a> Visitor<'a> for LastValue<'_> {
    type Value = Option<&'a RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((key, value)) = map.next_entry::<String, &'a RawValue>()? {
            if key == self.key {
                found = Some(value);
            }
        }
        Ok(found)
    }
}

//! The metadata of an event as readers see them.
//!
//! The v2 protocol stores an event's properties as a protobuf `Struct`. v1 clients, consumer groups and
//! projections all get them as the same JSON object.

use std::borrow::Cow;

use annals_core::Content;
use annals_core::system_streams::metadata_keys::{PROPERTIES_ERROR, SCHEMA_FORMAT, SCHEMA_NAME};
use annals_store::Record;
use bytes::Bytes;
use prost::Message as _;
use prost_types::{Struct, Value, value::Kind};

/// Returns the event's metadata as a v1 client reads them, whether they were written by v1 or v2.
#[inline]
pub fn custom_metadata(record: &Record) -> Cow<'_, [u8]> {
    match record.properties().is_struct() {
        false => Cow::Borrowed(record.metadata_slice()),
        true => Cow::Owned(properties_as_json(
            &record.metadata(),
            record.event_type(),
            record.content(),
        )),
    }
}

/// Returns the properties of a v2 event as v1 clients see them: as a JSON object.
pub fn properties_as_json(properties: &Bytes, event_type: &str, content: Content) -> Vec<u8> {
    let decoded = Struct::decode(properties.clone()).map_err(|error| error.to_string());
    let rendered = decoded.and_then(|properties| {
        let fields = properties
            .fields
            .into_iter()
            .map(|(key, value)| Ok((key, as_json(value)?)));
        fields
            .collect::<Result<serde_json::Map<_, _>, &str>>()
            .map_err(str::to_owned)
    });
    let mut json = rendered.unwrap_or_else(|why| {
        serde_json::Map::from_iter([(PROPERTIES_ERROR.to_owned(), why.into())])
    });
    json.insert(SCHEMA_NAME.to_owned(), event_type.into());
    match content {
        Content::Json => {
            json.insert(SCHEMA_FORMAT.to_owned(), "Json".into());
        }
        // The schema format was stored as a property when the event was written.
        Content::Binary => {}
    }
    serde_json::to_vec(&json).expect("a JSON value with text keys can be written")
}

/// Converts a value by the JSON mapping of protobuf.
///
/// # Errors
/// The reason why the value has no JSON form.
pub fn as_json(value: Value) -> Result<serde_json::Value, &'static str> {
    /// From here on, doubles do not represent every integer.
    const INTEGERS: f64 = 9_007_199_254_740_992.0;
    Ok(match value.kind {
        None | Some(Kind::NullValue(_)) => serde_json::Value::Null,
        Some(Kind::BoolValue(yes)) => yes.into(),
        Some(Kind::StringValue(text)) => text.into(),
        #[allow(
            clippy::cast_possible_truncation,
            reason = "it is a whole number within the bounds"
        )]
        Some(Kind::NumberValue(number)) if number.fract() == 0.0 && number.abs() < INTEGERS => {
            (number as i64).into()
        }
        Some(Kind::NumberValue(number)) => serde_json::Number::from_f64(number)
            .ok_or("a number that JSON does not have")?
            .into(),
        Some(Kind::ListValue(list)) => list
            .values
            .into_iter()
            .map(as_json)
            .collect::<Result<Vec<_>, _>>()?
            .into(),
        Some(Kind::StructValue(fields)) => {
            let fields = fields
                .fields
                .into_iter()
                .map(|(key, value)| Ok((key, as_json(value)?)));
            serde_json::Value::Object(fields.collect::<Result<_, &str>>()?)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_of_every_type_become_json() {
        let value = |kind| Value { kind: Some(kind) };
        let nested = Struct {
            fields: [("b".to_owned(), value(Kind::BoolValue(true)))].into(),
        };
        let list = prost_types::ListValue {
            values: vec![value(Kind::NumberValue(1.0)), value(Kind::NumberValue(2.5))],
        };
        let fields = [
            ("text".to_owned(), value(Kind::StringValue("é".into()))),
            ("null".to_owned(), value(Kind::NullValue(0))),
            ("list".to_owned(), value(Kind::ListValue(list))),
            ("struct".to_owned(), value(Kind::StructValue(nested))),
        ];
        let bytes = Bytes::from(
            Struct {
                fields: fields.into(),
            }
            .encode_to_vec(),
        );
        let json: serde_json::Value =
            annals_json::from_slice(&properties_as_json(&bytes, "T", Content::Json))
                .expect("valid JSON");
        let expected = serde_json::json!({
            "text": "é", "null": null, "list": [1, 2.5], "struct": {"b": true}, "$schema.name": "T", "$schema.format": "Json",
        });
        assert_eq!(json, expected);
    }

    #[test]
    fn properties_that_cannot_be_rendered_say_so() {
        let infinite = Value {
            kind: Some(Kind::NumberValue(f64::INFINITY)),
        };
        let fields = Struct {
            fields: [("x".to_owned(), infinite)].into(),
        };
        for bytes in [
            Bytes::from(fields.encode_to_vec()),
            Bytes::from_static(b"\xff\xff"),
        ] {
            let json: serde_json::Value =
                annals_json::from_slice(&properties_as_json(&bytes, "T", Content::Binary))
                    .expect("valid JSON");
            assert!(json[PROPERTIES_ERROR].is_string(), "{json}");
            assert_eq!(json[SCHEMA_NAME], "T");
            assert!(json.get("x").is_none());
        }
    }
}

//! States as `google.protobuf.Value`, which the protocol has for JSON.

use std::collections::BTreeMap;

use prost_types::value::Kind;
use prost_types::{ListValue, NullValue, Struct, Value};
use serde::Deserialize;

use crate::status::Failure;

/// Not `serde_json::Value`. That parses the text under a special key as JSON, with a new limit of depth, and
/// a state may hold whatever an event has.
#[derive(Deserialize)]
#[serde(untagged)]
enum StateJson {
    Number(f64),
    String(String),
    Object(BTreeMap<String, StateJson>),
    Array(Vec<StateJson>),
    Bool(bool),
    Null,
}

/// Returns a state as the protocol has it. Nothing, and null, are an empty object. Numbers are doubles.
///
/// # Errors
/// It is no JSON. That cannot be: the engine has written it.
pub(super) fn value(json: Option<&[u8]>) -> Result<Value, Failure> {
    let json = json.map(serde_json::from_slice).transpose();
    let json = json.map_err(|error| Failure::broken("reading the state of a projection", &error))?;
    Ok(match json {
        None | Some(StateJson::Null) => of(StateJson::Object(BTreeMap::new())),
        Some(json) => of(json),
    })
}

fn of(json: StateJson) -> Value {
    let kind = match json {
        StateJson::Null => Kind::NullValue(NullValue::NullValue.into()),
        StateJson::Bool(value) => Kind::BoolValue(value),
        StateJson::Number(number) => Kind::NumberValue(number),
        StateJson::String(text) => Kind::StringValue(text),
        StateJson::Array(values) => Kind::ListValue(ListValue { values: values.into_iter().map(of).collect() }),
        StateJson::Object(fields) => {
            Kind::StructValue(Struct { fields: fields.into_iter().map(|(key, value)| (key, of(value))).collect() })
        }
    };
    Value { kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_has_a_meaning() {
        let state = value(Some(br#"{"$serde_json::private::RawValue": "[1]"}"#)).expect("a value");
        assert!(matches!(state.kind, Some(Kind::StructValue(_))), "{state:?}");
    }

    #[test]
    fn a_state_that_is_not_there_is_an_empty_object() {
        let empty = Some(Kind::StructValue(Struct::default()));
        assert_eq!(value(None).expect("a value").kind, empty);
        assert_eq!(value(Some(b"null")).expect("a value").kind, empty);
        assert_eq!(
            value(Some(b"[1.5,null]")).expect("a value").kind,
            Some(Kind::ListValue(ListValue {
                values: vec![Value { kind: Some(Kind::NumberValue(1.5)) }, of(StateJson::Null)],
            }))
        );
    }
}

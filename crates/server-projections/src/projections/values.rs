//! Encodes the JSON of a state as `google.protobuf.Value`, the type that the protocol has for JSON.
//!
//! The generated `Value` needs up to a hundred times the memory of its JSON, and its encoder
//! measures each part once for every level above it. So the wire format is written directly, in one
//! pass over the JSON.
//!
//! # Invariants
//! - Time and memory are proportional to the JSON. The output never exceeds [`encoded_len_max`] by
//!   more than one string.
//! - No key has a special meaning, as it would in `serde_json::Value`: a state may hold whatever an
//!   event has.

use std::fmt;

use annals_log::Failure;
use bytes::BufMut as _;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The maximum size of a state response for official clients, in bytes. Official clients accept no larger
/// message.
/// Limit (projections): RESOURCE_EXHAUSTED.
pub(crate) const RESPONSE_BYTES_MAX: usize = 17 * 1024 * 1024;

/// The compression flag and the length that precede a gRPC message.
const FRAME_HEADER_BYTES: usize = 5;
/// Bytes of a length of 128 or more. A varint may be padded, which saves moving what follows it.
const LONG_LENGTH_BYTES: usize = 4;

/// Tags of `Value`.
const NULL_VALUE: u8 = 0x08;
const NUMBER_VALUE: u8 = 0x11;
const STRING_VALUE: u8 = 0x1a;
const BOOL_VALUE: u8 = 0x20;
const STRUCT_VALUE: u8 = 0x2a;
const LIST_VALUE: u8 = 0x32;
/// The tag of `StateResp.state`, `ResultResp.result`, `Struct.fields`, `ListValue.values` and a map
/// entry's key.
const FIRST_FIELD: u8 = 0x0a;
/// The tag of a map entry's value.
const ENTRY_VALUE: u8 = 0x12;

/// Returns the most bytes that the response for JSON of this length can have.
pub(super) fn encoded_len_max(json_bytes: usize) -> usize {
    // The worst case is a list of digits: two bytes of JSON become eleven.
    (6 * json_bytes + 32).min(RESPONSE_BYTES_MAX)
}

/// Returns the gRPC frame of a `StateResp` or a `ResultResp`. A missing state and `null` become an
/// empty object. Numbers become doubles. Blocking for large states.
///
/// # Errors
/// [`Failure::QuotaExceeded`] if it would exceed [`RESPONSE_BYTES_MAX`]. [`Failure::ProjectionRejected`] if
/// a number or a string has no such form.
pub(super) fn response_frame(json: Option<&[u8]>) -> Result<Vec<u8>, Failure> {
    let json = json
        .filter(|json| json.trim_ascii() != b"null")
        .unwrap_or(b"{}");
    let mut encoder = ValueEncoder {
        out: Vec::with_capacity(encoded_len_max(json.len())),
    };
    encoder.out.put_bytes(0, FRAME_HEADER_BYTES);

    #[expect(
        clippy::disallowed_methods,
        reason = "the encoder builds no `Value`, and must pass on every key"
    )]
    let mut parser = serde_json::Deserializer::from_slice(json);
    let encoded = encoder
        .field(FIRST_FIELD)
        .deserialize(&mut parser)
        .and_then(|()| parser.end());
    let mut frame = encoder.out;
    if frame.len() > RESPONSE_BYTES_MAX {
        return Err(Failure::QuotaExceeded(format!(
            "The state takes more than {} MiB in this protocol. Read it as JSON with `annals projection state NAME --all` \
             or over HTTP.",
            RESPONSE_BYTES_MAX >> 20
        )));
    }
    // A script that replaces built-in functions can store JSON that has no `Value`, such as `1e999`.
    encoded.map_err(|error| {
        Failure::ProjectionRejected(format!(
            "This protocol cannot represent the state: {error}. Read it as JSON with `annals projection state NAME --all` \
             or over HTTP."
        ))
    })?;

    let length =
        u32::try_from(frame.len() - FRAME_HEADER_BYTES).expect("checked against the limit");
    frame[1..FRAME_HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
    frame.shrink_to_fit();
    Ok(frame)
}

struct ValueEncoder {
    out: Vec<u8>,
}

impl ValueEncoder {
    fn field(&mut self, tag: u8) -> ValueField<'_> {
        ValueField { encoder: self, tag }
    }

    /// Starts a field whose length is not known yet. Returns the offset of its content.
    fn open(&mut self, tag: u8) -> usize {
        self.out.push(tag);
        self.out.put_bytes(0, LONG_LENGTH_BYTES);
        self.out.len()
    }

    /// Writes the length of the field whose content begins at `start`.
    fn close(&mut self, start: usize) {
        let length = self.out.len() - start;
        let length_at = start - LONG_LENGTH_BYTES;
        if let Ok(short @ ..0x80) = u8::try_from(length) {
            self.out[length_at] = short;
            self.out.copy_within(start.., length_at + 1);
            self.out.truncate(length_at + 1 + length);
            return;
        }

        debug_assert!(
            length < 1 << (7 * LONG_LENGTH_BYTES),
            "states are far smaller than 256 MiB"
        );
        for (index, byte) in self.out[length_at..start].iter_mut().enumerate() {
            let continues = if index + 1 < LONG_LENGTH_BYTES {
                0x80
            } else {
                0
            };
            *byte = continues | ((length >> (7 * index)).to_le_bytes()[0] & 0x7f);
        }
    }

    fn string(&mut self, tag: u8, text: &str) {
        let start = self.open(tag);
        self.out.put_slice(text.as_bytes());
        self.close(start);
    }
}

/// Writes the next JSON value as a field of the type `Value`.
struct ValueField<'e> {
    encoder: &'e mut ValueEncoder,
    tag: u8,
}

impl<'de> DeserializeSeed<'de> for ValueField<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        if self.encoder.out.len() > RESPONSE_BYTES_MAX {
            return Err(D::Error::custom("the response is too large"));
        }
        let start = self.encoder.open(self.tag);
        json.deserialize_any(&mut *self.encoder)?;
        self.encoder.close(start);
        Ok(())
    }
}

/// Writes the one field that a `Value` has.
impl<'de> Visitor<'de> for &mut ValueEncoder {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.out.put_slice(&[NULL_VALUE, 0]);
        Ok(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.out.put_slice(&[BOOL_VALUE, u8::from(value)]);
        Ok(())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<(), E> {
        self.visit_f64(number as f64)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<(), E> {
        self.visit_f64(number as f64)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<(), E> {
        self.out.push(NUMBER_VALUE);
        self.out.put_f64_le(number);
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.string(STRING_VALUE, text);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let list = self.open(LIST_VALUE);
        while elements
            .next_element_seed(self.field(FIRST_FIELD))?
            .is_some()
        {}
        self.close(list);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let object = self.open(STRUCT_VALUE);
        while let Some(key) = members.next_key::<String>()? {
            let entry = self.open(FIRST_FIELD);
            self.string(FIRST_FIELD, &key);
            members.next_value_seed(self.field(ENTRY_VALUE))?;
            self.close(entry);
        }
        self.close(object);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use annals_proto::event_store::client::projections::StateResp;
    use prost::Message as _;
    use prost_types::value::Kind;
    use serde_json::{Value, json};

    use super::*;

    fn as_json(value: prost_types::Value) -> Value {
        match value.kind.expect("a kind") {
            Kind::NullValue(_) => Value::Null,
            Kind::NumberValue(number) => number.into(),
            Kind::StringValue(text) => text.into(),
            Kind::BoolValue(flag) => flag.into(),
            Kind::ListValue(list) => list.values.into_iter().map(as_json).collect(),
            Kind::StructValue(object) => object
                .fields
                .into_iter()
                .map(|(key, value)| (key, as_json(value)))
                .collect(),
        }
    }

    /// Returns the state as a client with generated code reads it.
    fn decoded(json: Option<&str>) -> Value {
        let frame = response_frame(json.map(str::as_bytes)).expect("encoded");
        let (header, message) = frame.split_at(FRAME_HEADER_BYTES);
        assert_eq!(
            header[1..],
            u32::try_from(message.len()).expect("small").to_be_bytes()
        );
        as_json(
            StateResp::decode(message)
                .expect("a response")
                .state
                .expect("a state"),
        )
    }

    #[test]
    fn generated_code_reads_what_was_encoded() {
        for length in [0, 1, 120, 125, 126, 127, 128, 20_000, 3_000_000] {
            let text = "x".repeat(length);
            let state =
                json!({ "a": [1.5, null, true, false, [], {}, [[text]]], "": { &text: "ä\n" } });
            assert_eq!(decoded(Some(&state.to_string())), state, "{length}");
        }
        assert_eq!(decoded(Some("[1,-2,null\t\t]")), json!([1.0, -2.0, null]));
    }

    #[test]
    fn a_number_beyond_a_double_is_not_an_internal_error() {
        let frame = response_frame(Some(b"[1e999]".as_slice()));
        assert!(matches!(frame, Err(Failure::ProjectionRejected(_))));
    }

    #[test]
    fn no_json_key_is_special() {
        assert!(decoded(Some(r#"{"$serde_json::private::RawValue": "[1]"}"#)).is_object());
    }

    #[test]
    fn a_missing_state_is_an_empty_object() {
        assert_eq!(decoded(None), json!({}));
        assert_eq!(decoded(Some("null")), json!({}));
    }

    #[test]
    fn the_response_is_proportional_to_the_state_and_limited() {
        let nested = |numbers: usize| {
            format!(
                "{}{}0{}",
                "[".repeat(60),
                "0,".repeat(numbers),
                "]".repeat(60)
            )
        };
        for state in [nested(0), nested(12), nested(250_000)] {
            assert!(
                response_frame(Some(state.as_bytes()))
                    .expect("encoded")
                    .len()
                    <= encoded_len_max(state.len())
            );
        }
        assert!(matches!(
            response_frame(Some(nested(2_000_000).as_bytes())),
            Err(Failure::QuotaExceeded(_))
        ));
    }
}

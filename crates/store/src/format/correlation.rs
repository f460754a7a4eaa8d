//! The correlation id of a record, whose metadata is JSON or a protobuf `Struct`.
//!
//! `Struct` is `map<string, Value> fields = 1`, and a map's entry is a message
//! `{ key = 1, value = 2 }`; of `Value` only `number_value = 2` and `string_value = 3` matter here.
//! A hand-written walk over it, because the store decodes nothing else of
//! protobuf. Bytes that are not a `Struct` have no correlation id.

use annals_core::Properties;
use annals_core::metadata::{self, CORRELATION_ID};

use crate::format::record::Record;

/// Returns the correlation id in the event's metadata, or what a stub keeps of it. It depends only on
/// the record.
pub(crate) fn of(record: &Record) -> Option<String> {
    if !record.is_whole() {
        return record.stub_correlation().map(str::to_owned);
    }
    let custom_key = record.custom_correlation_key();
    in_metadata(record.metadata_slice(), record.properties(), custom_key)
}

/// Returns the correlation id in metadata. A custom key takes precedence over the default one.
#[inline]
pub(crate) fn in_metadata(
    metadata: &[u8],
    properties: Properties,
    custom_key: Option<&str>,
) -> Option<String> {
    if let Some(key) = custom_key {
        let id = if properties.is_struct() {
            in_struct(metadata, key)
        } else {
            metadata::id_under(metadata, key)
        };
        if id.is_some() {
            return id;
        }
    }
    match properties {
        Properties::Opaque => metadata::correlation_id(metadata),
        Properties::Struct => in_struct(metadata, CORRELATION_ID),
    }
}

/// The value under the key as text, if it is a non-empty string or a whole number.
fn in_struct(bytes: &[u8], key: &str) -> Option<String> {
    match value_in(bytes, key)? {
        (2, number) => metadata::whole_number(f64::from_le_bytes(number.try_into().ok()?)),
        (3, text) if !text.is_empty() => std::str::from_utf8(text).ok().map(str::to_owned),
        _ => None,
    }
}

/// The value under the key: the number of the member of `Value` that it is, and its bytes.
pub(crate) fn value_in<'a>(bytes: &'a [u8], wanted: &str) -> Option<(u64, &'a [u8])> {
    let mut found = None;
    for field in Fields(bytes) {
        let (1, entry) = field? else { continue };
        let (mut key, mut value): (&[u8], &[u8]) = (b"", b"");
        for field in Fields(entry) {
            match field? {
                (1, bytes) => key = bytes,
                (2, bytes) => value = bytes,
                _ => {}
            }
        }
        if key == wanted.as_bytes() {
            // As protobuf has it: of several entries with one key, the last, and the last
            // member of a oneof that is set.
            found = None;
            for member in Fields(value) {
                found = Some(member?);
            }
        }
    }
    found
}

/// The fields of a message: number and, where it has a length, the bytes.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Iterator for Fields<'a> {
    /// `None` for malformed bytes; nothing follows it.
    type Item = Option<(u64, &'a [u8])>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_none() {
            self.0 = &[];
        }
        Some(field)
    }
}

impl<'a> Fields<'a> {
    fn field(&mut self) -> Option<(u64, &'a [u8])> {
        let tag = self.varint()?;
        let len = match tag & 7 {
            0 => {
                self.varint()?;
                0
            }
            1 => 8,
            2 => usize::try_from(self.varint()?).ok()?,
            5 => 4,
            _ => return None,
        };
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some((tag >> 3, bytes))
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0u64;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn in_struct(bytes: &[u8]) -> Option<String> {
        super::in_struct(bytes, CORRELATION_ID)
    }

    fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
        let mut out = vec![number << 3 | 2, u8::try_from(bytes.len()).expect("short")];
        out.extend_from_slice(bytes);
        out
    }

    fn entry(key: &str, value: &[u8]) -> Vec<u8> {
        field(1, &[field(1, key.as_bytes()), field(2, value)].concat())
    }

    #[test]
    fn a_string_under_the_key_is_the_correlation_id() {
        let number = [0x11, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f];
        let text = field(3, b"order-7");
        let properties = [entry("other", &number), entry("$correlationId", &text)].concat();
        assert_eq!(in_struct(&properties), Some("order-7".into()));
    }

    #[test]
    fn a_whole_number_under_the_key_is_its_text() {
        let number = |number: f64| {
            entry(
                "$correlationId",
                &[&[0x11], &number.to_le_bytes()[..]].concat(),
            )
        };
        assert_eq!(in_struct(&number(123.0)), Some("123".into()));
        assert_eq!(in_struct(&number(-5.0)), Some("-5".into()));
        for none in [1.5, f64::NAN, f64::INFINITY, 1e300] {
            assert_eq!(in_struct(&number(none)), None, "{none}");
        }
        assert_eq!(
            in_struct(&entry("other", &[0x11, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f])),
            None
        );
    }

    #[test]
    fn anything_else_is_none() {
        let boolean = [0x20, 1];
        assert_eq!(in_struct(&entry("$correlationId", &boolean)), None);
        assert_eq!(in_struct(&entry("$correlationId", &field(3, b""))), None);
        assert_eq!(in_struct(&entry("correlationId", &field(3, b"x"))), None);
        assert_eq!(in_struct(b""), None);
        assert_eq!(
            in_struct(&entry("$correlationId", &field(3, b"x"))[..10]),
            None
        );
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_walked_without_a_panic(bytes: Vec<u8>) {
            in_struct(&bytes);
        }
    }
}

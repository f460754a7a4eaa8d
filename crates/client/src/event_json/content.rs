//! The pair of fields for data or for metadata: a JSON value, and bytes in base64.
//!
//! | content | value | base64 |
//! |---|---|---|
//! | empty | | |
//! | JSON that a line can hold byte for byte | yes | |
//! | other JSON, up to [`BOTH_BYTES_MAX`] | yes, without whitespace | yes |
//! | anything else | | yes |
//!
//! So a reader that wants the value need not know how the writer has formatted it, and one that wants the bytes
//! gets them too.

use std::borrow::Cow;

use base64::Engine as _;
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::InvalidEvent;
use crate::printable;

/// The size up to which content is written in both fields. With it, the largest event has less than 22 MiB
/// as JSON, which the HTTP API relies on for its requests and its memory.
pub(super) const BOTH_BYTES_MAX: usize = 512 * 1024;

/// Data or metadata as it is written.
pub(super) struct Content<'a> {
    pub(super) value: Option<Cow<'a, RawValue>>,
    pub(super) base64: Option<Base64<'a>>,
}

/// Bytes that are encoded directly into the output, without a temporary string.
pub(super) struct Base64<'a>(&'a [u8]);

impl<'a> Content<'a> {
    /// Chooses the fields. An append does not validate content, so it can be anything even if `may_be_json` is true.
    pub(super) fn of(bytes: &'a [u8], may_be_json: bool) -> Self {
        if bytes.is_empty() {
            return Content {
                value: None,
                base64: None,
            };
        }
        let json = if may_be_json { as_json(bytes) } else { None };
        match json {
            Some(json) if is_exact(json, bytes) => Content {
                value: Some(Cow::Borrowed(json)),
                base64: None,
            },
            Some(json) if bytes.len() <= BOTH_BYTES_MAX => {
                let value = RawValue::from_string(without_whitespace(json));
                Content {
                    value: Some(Cow::Owned(value.expect("JSON needs no whitespace"))),
                    base64: Some(Base64(bytes)),
                }
            }
            Some(_) | None => Content {
                value: None,
                base64: Some(Base64(bytes)),
            },
        }
    }
}

impl Base64<'_> {
    pub(super) fn encoded_bytes(&self) -> usize {
        self.0.len().div_ceil(3) * 4
    }
}

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}

/// Returns the bytes that the fields `name` and `nameBase64` stand for. `keep` copies or shares the text of a value.
pub(super) fn decode(
    name: &'static str,
    value: Option<&RawValue>,
    base64: Option<&str>,
    keep: impl Fn(&[u8]) -> Bytes,
) -> Result<Bytes, InvalidEvent> {
    let Some(base64) = base64 else {
        return Ok(value.map_or_else(Bytes::new, |value| keep(value.get().as_bytes())));
    };
    let bytes = STANDARD
        .decode(base64)
        .map_err(|_| InvalidEvent::Base64(name))?;

    // Somebody may have edited only the value, for example to remove personal data. The edit must not be lost.
    if let Some(value) = value
        && !is_value_of(value, &bytes)
    {
        return Err(InvalidEvent::Contradiction(name));
    }
    Ok(bytes.into())
}

fn as_json(bytes: &[u8]) -> Option<&RawValue> {
    annals_json::from_slice(bytes).ok()
}

/// Returns true if a reader gets the bytes from the value alone. Whitespace around a value is lost, a line break
/// would end the line, other unsafe characters are escaped for a terminal, and `null` can mean "no metadata".
fn is_exact(json: &RawValue, bytes: &[u8]) -> bool {
    let text = json.get();
    let is_changed = |character: char| character != '\t' && printable::is_unsafe(character);
    text.len() == bytes.len() && text != "null" && !text.contains(is_changed)
}

/// Returns true if [`Content::of`] writes this value for these bytes, apart from whitespace and escapes for a terminal.
fn is_value_of(value: &RawValue, bytes: &[u8]) -> bool {
    if bytes.len() > BOTH_BYTES_MAX {
        return false;
    }
    let Some(json) = as_json(bytes) else {
        return false;
    };
    let given = without_whitespace(value);
    let written = without_whitespace(json);
    given == written || given == printable::json(&written)
}

/// Removes the whitespace between the tokens.
fn without_whitespace(json: &RawValue) -> String {
    let mut compact = String::with_capacity(json.get().len());
    let mut is_in_string = false;
    let mut is_escaped = false;
    for character in json.get().chars() {
        if is_escaped {
            is_escaped = false;
        } else if character == '\\' {
            is_escaped = true;
        } else if character == '"' {
            is_in_string = !is_in_string;
        } else if !is_in_string && character.is_ascii_whitespace() {
            continue;
        }
        compact.push(character);
    }
    compact
}

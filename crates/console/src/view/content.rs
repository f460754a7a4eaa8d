//! Displays event data and projection states as a JSON tree, as text or as a hex dump.
//!
//! The content is untrusted, so the size and the nesting of the output are bounded.

use std::fmt;

use annals_json::Parser;
use maud::{Html, html};
use serde::Deserializer as _;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::format::{clip, counted, size};

/// The number of bytes that are displayed as a tree or as text.
pub(crate) const TEXT_BYTES_MAX: usize = 32 * 1024;
/// The number of bytes that are displayed in a hex dump.
const HEX_BYTES_MAX: usize = 4 * 1024;
const HEX_BYTES_PER_LINE: usize = 16;
/// Larger documents are not searched for fields.
const SEARCHED_BYTES_MAX: usize = 8 * TEXT_BYTES_MAX;
/// Below this depth, and after this many members in total, a tree displays JSON as plain text.
const DEPTH_MAX: usize = 8;
const MEMBERS_MAX: usize = 1_000;
/// Levels of a tree from this depth on start collapsed.
const COLLAPSED_DEPTH: usize = 3;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum ContentView {
    /// A tree for JSON, text for other UTF-8, and a hex dump for everything else.
    Auto,
    Text,
    Hex,
}

/// Displays the start of some content, with a note if there is more.
pub(crate) fn show(bytes: &[u8], view: ContentView) -> Html {
    if bytes.is_empty() {
        return html! { p.quiet { "None." } };
    }
    let is_hex = match view {
        ContentView::Auto => !is_text(prefix(bytes, TEXT_BYTES_MAX)),
        ContentView::Text => false,
        ContentView::Hex => true,
    };
    let shown = prefix(
        bytes,
        if is_hex {
            HEX_BYTES_MAX
        } else {
            TEXT_BYTES_MAX
        },
    );

    let content = if is_hex {
        html! { pre.hex tabindex="0" { (hex_dump(shown)) } }
    } else if view == ContentView::Auto
        && let Ok(json) = annals_json::from_slice(shown)
    {
        let mut members_left = MEMBERS_MAX;
        html! { .tree { (tree("", json, 0, &mut members_left)) } }
    } else {
        html! { pre.long tabindex="0" { (String::from_utf8_lossy(shown)) } }
    };
    html! {
        (content)
        @if shown.len() < bytes.len() {
            p.quiet { "Showing the first " (size(shown.len() as u64)) " of " (size(bytes.len() as u64)) "." }
        }
    }
}

/// Returns a field of a JSON object, clipped to 1,000 characters, if it is a string or a number.
pub(crate) fn json_field(json: &[u8], name: &str) -> Option<String> {
    let value = raw_json_field(json, name)?.get();
    let text = if let Ok(string) = annals_json::from_str::<String>(value) {
        string
    } else if value.parse::<f64>().is_ok() {
        value.to_owned()
    } else {
        return None;
    };
    Some(clip(&text, 1_000))
}

/// Returns the first of these fields of an event's metadata that has an id.
pub(crate) fn first_id<'k>(metadata: &[u8], keys: impl Iterator<Item = &'k str>) -> Option<String> {
    let mut values = keys.filter_map(|key| json_field(metadata, key));
    values.find(|id| !id.is_empty())
}

/// Returns a field of a JSON object, unparsed. Of duplicate fields, the last one counts.
pub(crate) fn raw_json_field<'a>(json: &'a [u8], name: &str) -> Option<&'a RawValue> {
    if json.len() > SEARCHED_BYTES_MAX {
        return None;
    }
    let (_, value) = members(json).into_iter().rfind(|(key, _)| key == name)?;
    Some(value)
}

/// Returns the unparsed fields of a JSON object, or `None` for other content and for a large object.
pub(crate) fn object_fields(json: &[u8]) -> Option<Vec<(String, &RawValue)>> {
    if json.len() > TEXT_BYTES_MAX || !json.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let mut parser = Parser::of_bytes(json);
    parser.document().deserialize_map(MembersInOrder).ok()
}

fn prefix(bytes: &[u8], length_max: usize) -> &[u8] {
    &bytes[..bytes.len().min(length_max)]
}

fn is_text(prefix: &[u8]) -> bool {
    let is_utf8 = match std::str::from_utf8(prefix) {
        Ok(_) => true,
        // The prefix may end in the middle of a character.
        Err(error) => error.error_len().is_none(),
    };
    is_utf8 && !prefix.contains(&0)
}

fn tree(name: &str, json: &RawValue, depth: usize, members_left: &mut usize) -> Html {
    let members = members(json.get().as_bytes());
    let label = html! { @if depth > 0 { span.key { (name) ": " } } };
    let is_leaf = members.is_empty() || members.len() > *members_left || depth == DEPTH_MAX;
    if is_leaf {
        return html! { div { (label) (json.get()) } };
    }

    *members_left -= members.len();
    let children = html! {
        @for (name, value) in &members { (tree(name, value, depth + 1, members_left)) }
    };
    if depth == 0 {
        return children;
    }
    let noun = if json.get().starts_with('[') {
        "item"
    } else {
        "field"
    };
    html! {
        details open[depth < COLLAPSED_DEPTH] {
            summary { (label) span.quiet { (counted(members.len(), noun)) } }
            (children)
        }
    }
}

fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (index, line) in bytes.chunks(HEX_BYTES_PER_LINE).enumerate() {
        let mut digits = String::new();
        let mut text = String::new();
        for &byte in line {
            digits.push_str(&format!("{byte:02x} "));
            let is_printable = matches!(byte, b' '..=b'~');
            text.push(if is_printable { char::from(byte) } else { '.' });
        }
        let offset = index * HEX_BYTES_PER_LINE;
        dump.push_str(&format!("{offset:04x}  {digits:48} {text}\n"));
    }
    dump
}

/// Returns the unparsed members of an object or an array, in document order. Other values have none.
fn members(json: &[u8]) -> Vec<(String, &RawValue)> {
    Parser::of_bytes(json)
        .document()
        .deserialize_any(MembersInOrder)
        .unwrap_or_default()
}

struct MembersInOrder;

impl<'de> Visitor<'de> for MembersInOrder {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(entry) = object.next_entry()? {
            members.push(entry);
        }
        Ok(members)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(element) = array.next_element()? {
            let index = members.len().to_string();
            members.push((index, element));
        }
        Ok(members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_in_content_is_escaped_in_every_view() {
        for view in [ContentView::Auto, ContentView::Text, ContentView::Hex] {
            let html = show(br#"{"<img>":["<img>"]}"#, view).into_string();
            assert!(
                html.contains("&lt;img&gt;") && !html.contains("<img"),
                "{html}"
            );
        }
    }

    #[test]
    fn the_view_follows_the_content() {
        assert!(
            show(b"{\"a\":1}", ContentView::Auto)
                .into_string()
                .contains("class=\"tree\"")
        );
        assert!(
            show(b"plain", ContentView::Auto)
                .into_string()
                .contains("class=\"long\"")
        );
        assert!(
            show(b"\x00\xff", ContentView::Auto)
                .into_string()
                .contains("0000  00 ff")
        );
    }

    #[test]
    fn large_and_deep_content_is_bounded() {
        let large = show(&vec![b'a'; 1 << 20], ContentView::Auto).into_string();
        assert!(large.len() < TEXT_BYTES_MAX + 200);
        assert!(large.contains("the first 32 KiB of 1 MiB"));

        let deep = "[".repeat(1_000) + &"]".repeat(1_000);
        let html = show(deep.as_bytes(), ContentView::Auto).into_string();
        assert_eq!(html.matches("<details").count(), DEPTH_MAX - 1);
    }

    #[test]
    fn only_strings_and_numbers_are_returned_as_fields() {
        let json = br#"{"s":"old","s":"a\"b","n":9007199254740993,"o":{}}"#;
        assert_eq!(json_field(json, "s").as_deref(), Some("a\"b"));
        assert_eq!(json_field(json, "n").as_deref(), Some("9007199254740993"));
        assert_eq!(json_field(json, "o"), None);
        assert_eq!(json_field(b"not JSON", "s"), None);
    }
}

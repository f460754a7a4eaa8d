//! Tags: the labels under which an event can be found, whichever stream it is in.
//!
//! A client puts them into the event's metadata, as `"$tags": ["course:c1", "student:s7"]`.
//!
//! # Invariants
//! - Only events of application streams have tags.
//! - The tags of an event never change. Its stub keeps them, so they outlive an erasure.
//! - The admission gate rejects a `$tags` that would not be indexed completely. `apply` never rejects:
//!   it takes the first [`PER_EVENT_MAX`] valid ones.

use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

use annals_json::{for_each_element, for_each_field};
use annals_system_streams::{metadata_keys, names};
use memchr::memmem::Finder;
use serde::Deserialize;

use crate::StreamName;

/// The key in the metadata of an event.
pub const KEY: &str = metadata_keys::TAGS;

/// The maximum number of tags of one event.
/// Limit (tags): INVALID_ARGUMENT.
pub const PER_EVENT_MAX: usize = 32;

/// The maximum length of a tag, in bytes.
/// Limit (tags): INVALID_ARGUMENT.
pub const BYTES_MAX: usize = 256;

/// Separates the tags of a [`TagList`]. No tag has a control character.
const SEPARATOR: char = '\0';

/// Some writers of UTF-8 put this before the text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The reason why `$tags` cannot be indexed completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TagError {
    /// The value has another type.
    #[error("{KEY} must be a list of strings")]
    NotAList,
    /// The metadata has the key, but cannot be parsed.
    #[error("the metadata is not a valid object, so its {KEY} would be ignored")]
    Unparsable,
    /// Tags cannot be added to the metadata.
    #[error("to get tags, the metadata must be empty, or a JSON object without {KEY}")]
    NotExtensible,
    /// The metadata has the key, but starts with a byte order mark, which JSON does not allow.
    #[error("the metadata starts with a byte order mark, so its {KEY} would be ignored")]
    ByteOrderMark,
    /// The list is too long.
    #[error("an event can have at most {PER_EVENT_MAX} tags")]
    TooMany,
    /// A tag is empty, too long, or has a control character.
    #[error("a tag has 1 to {BYTES_MAX} bytes, and no control characters")]
    Invalid,
}

/// A valid tag. Tags are compared byte by byte.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag(String);

impl Tag {
    /// Validates a tag.
    ///
    /// # Errors
    /// [`TagError::Invalid`].
    pub fn new(tag: impl Into<String>) -> Result<Tag, TagError> {
        let tag = tag.into();
        check(&tag)?;
        Ok(Tag(tag))
    }

    /// Returns the tag whose index is read under this name (`$tag-X`), if it is one.
    pub fn of_stream(stream: &StreamName) -> Option<Tag> {
        Tag::new(stream.as_str().strip_prefix(names::TAG)?).ok()
    }

    /// Returns the name under which the index of this tag is read.
    pub fn stream(&self) -> StreamName {
        StreamName::new(format!("{}{}", names::TAG, self.0))
            .expect("a tag is shorter than a stream name may be")
    }

    /// Returns the text of the tag.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn check(tag: &str) -> Result<(), TagError> {
    let has_valid_length = (1..=BYTES_MAX).contains(&tag.len());
    let is_printable_ascii = tag.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    if has_valid_length && (is_printable_ascii || !tag.chars().any(char::is_control)) {
        Ok(())
    } else {
        Err(TagError::Invalid)
    }
}

/// The valid tags in the metadata of one event, and the first reason why there were others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TagList {
    encoded: String,
    /// The number of strings that were offered, including repeated and invalid ones.
    offered: usize,
    count: usize,
    problem: Option<TagError>,
}

impl TagList {
    /// Finds the tags in JSON metadata. Of several `$tags`, the last one counts.
    pub fn in_json(metadata: &[u8]) -> TagList {
        TagList::in_plain_json(metadata).unwrap_or_else(|| TagList::in_any_json(metadata))
    }

    /// A shortcut for the most common form, `{"$tags":["a","b"]}`: no other field, no space between the
    /// tokens and no escape. Returns `None` for any other metadata, and if a tag is invalid.
    fn in_plain_json(metadata: &[u8]) -> Option<TagList> {
        let after_key = metadata
            .strip_prefix(b"{\"")?
            .strip_prefix(KEY.as_bytes())?;
        let strings = after_key.strip_prefix(br#"":[""#)?;
        let strings = strings.strip_suffix(br#""]}"#)?;
        if memchr::memchr(b'\\', strings).is_some() {
            return None;
        }
        let mut rest = std::str::from_utf8(strings).ok()?;

        // Without escapes, a quotation mark can only end a string.
        let mut list = TagList::default();
        list.encoded.reserve(rest.len().min(BYTES_MAX));
        while let Some(end) = memchr::memchr(b'"', rest.as_bytes()) {
            list.push(&rest[..end]);
            rest = rest[end..].strip_prefix(r#"",""#)?;
        }
        list.push(rest);
        list.problem.is_none().then_some(list)
    }

    fn in_any_json(metadata: &[u8]) -> TagList {
        static QUOTED_KEY: LazyLock<Finder<'static>> =
            LazyLock::new(|| Finder::new(&format!("\"{KEY}\"")).into_owned());
        static ESCAPE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\\u00"));

        // Most metadata has no tags, and searching is cheaper than parsing. An escape may spell the key.
        let mut list = TagList::default();
        if !metadata.trim_ascii_start().starts_with(b"{") {
            if metadata.starts_with(BYTE_ORDER_MARK) && QUOTED_KEY.find(metadata).is_some() {
                list.reject(TagError::ByteOrderMark);
            }
            return list;
        }
        let has_key = QUOTED_KEY.find(metadata).is_some();
        if !has_key && ESCAPE.find(metadata).is_none() {
            return list;
        }

        let mut value = None;
        let parsed = for_each_field(metadata, |key, text| {
            if key == KEY {
                value = Some(text);
            }
        });
        if parsed.is_err() {
            if has_key || value.is_some() {
                list.reject(TagError::Unparsable);
            }
            return list;
        }

        // Serializers write `null` for a list that was not set.
        let Some(value) = value.filter(|value| *value != "null") else {
            return list;
        };
        // Each item is parsed on its own, so that an invalid one does not hide the rest.
        let visited = for_each_element(value, |item| match annals_json::from_str(item) {
            Ok(Text(tag)) => list.push(&tag),
            Err(_) => list.reject(TagError::NotAList),
        });
        if visited.is_err() {
            list.reject(TagError::NotAList);
        }
        list
    }

    /// Adds a tag, unless it is invalid, the list has it already, or the list is full.
    pub fn push(&mut self, tag: &str) {
        self.offered += 1;
        if self.offered > PER_EVENT_MAX {
            self.reject(TagError::TooMany);
        }
        if let Err(problem) = check(tag) {
            self.reject(problem);
            return;
        }
        if self.count == PER_EVENT_MAX || self.iter().any(|known| known == tag) {
            return;
        }
        if self.count > 0 {
            self.encoded.push(SEPARATOR);
        }
        self.encoded.push_str(tag);
        self.count += 1;
    }

    /// Notes that a part of `$tags` cannot be indexed.
    pub fn reject(&mut self, problem: TagError) {
        self.problem.get_or_insert(problem);
    }

    /// Returns the first reason why the list lacks a part of `$tags`.
    pub fn problem(&self) -> Option<TagError> {
        self.problem
    }

    /// Returns the tags in the client's order, each once.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        decode(&self.encoded)
    }

    /// Returns the form in which a record stores the tags. It is empty if there are none.
    pub fn encoded(&self) -> &str {
        &self.encoded
    }
}

/// Returns JSON metadata with these tags as its last field. The other fields keep their bytes.
///
/// # Errors
/// [`TagError::TooMany`], [`TagError::Invalid`] or [`TagError::NotExtensible`].
pub fn add_to_json(metadata: &[u8], tags: &[String]) -> Result<Vec<u8>, TagError> {
    if tags.len() > PER_EVENT_MAX {
        return Err(TagError::TooMany);
    }
    tags.iter().try_for_each(|tag| check(tag))?;

    // The capacity is enough unless a tag needs escapes.
    let list_bytes: usize = tags.iter().map(|tag| tag.len() + r#""","#.len()).sum();
    let mut json = Vec::with_capacity(metadata.len() + KEY.len() + r#"{"":[]}"#.len() + list_bytes);
    match metadata.trim_ascii() {
        [] => json.push(b'{'),
        object => reopen(object, &mut json)?,
    }
    json.push(b'"');
    json.extend_from_slice(KEY.as_bytes());
    json.extend_from_slice(b"\":");
    serde_json::to_writer(&mut json, tags).expect("strings can be written to memory");
    json.push(b'}');
    Ok(json)
}

/// Writes a JSON object that has no tags, up to the place where a further field would begin.
fn reopen(object: &[u8], out: &mut Vec<u8>) -> Result<(), TagError> {
    let mut has_fields = false;
    let mut has_tags = false;
    let parsed = for_each_field(object, |key, _| {
        has_fields = true;
        has_tags |= key == KEY;
    });
    let Some(before_brace) = object.strip_suffix(b"}") else {
        return Err(TagError::NotExtensible);
    };
    if parsed.is_err() || has_tags {
        return Err(TagError::NotExtensible);
    }
    out.extend_from_slice(before_brace);
    if has_fields {
        out.push(b',');
    }
    Ok(())
}

/// Returns the tags in [`TagList::encoded`].
pub fn decode(encoded: &str) -> impl Iterator<Item = &str> {
    encoded.split_terminator(SEPARATOR)
}

/// A JSON string, which is borrowed unless it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_shortcut_agrees_with_the_parser(
            json in r#"\{"\$tags":\[("(a|b|é|,| |\]|\}|"|\\"|\\u0061|\x01|\x7f){0,2}"(,|,|,|, |\],"x":\[)?){0,3}("a")?\]\}"#,
        ) {
            let metadata = json.as_bytes();
            prop_assert_eq!(TagList::in_json(metadata), TagList::in_any_json(metadata));
        }
    }

    #[test]
    fn tags_that_were_added_to_empty_metadata_take_the_shortcut() {
        let tags = ["course:c1".to_owned(), "a,é]}".to_owned()];
        let metadata = add_to_json(b"", &tags).expect("valid tags");
        let list = TagList::in_plain_json(&metadata).expect("the common form");
        assert_eq!(list.iter().collect::<Vec<_>>(), tags);
    }

    fn found(metadata: &str) -> (Vec<String>, Option<TagError>) {
        let list = TagList::in_json(metadata.as_bytes());
        (list.iter().map(str::to_owned).collect(), list.problem())
    }

    #[test]
    fn tags_are_found_however_the_json_spells_them() {
        for metadata in [
            r#"{"$tags":["a","b"]}"#,
            r#" { "x": 1, "$tags" : [ "a", "\u0062", "a" ] }"#,
            r#"{"\u0024tags":["a","b"]}"#,
            r#"{"$tags":["c"],"$tags":["a","b"]}"#,
        ] {
            let expected = (vec!["a".to_owned(), "b".to_owned()], None);
            assert_eq!(found(metadata), expected, "{metadata}");
        }
    }

    #[test]
    fn tags_are_added_only_to_an_object_without_tags() {
        let add = |metadata: &str| add_to_json(metadata.as_bytes(), &["a".to_owned()]);
        assert_eq!(add(""), Ok(br#"{"$tags":["a"]}"#.to_vec()));
        assert_eq!(
            add(r#" {"n": 1.10} "#),
            Ok(br#"{"n": 1.10,"$tags":["a"]}"#.to_vec())
        );
        for metadata in ["[]", "{} {}", "{", r#"{"$tags":null}"#] {
            assert_eq!(add(metadata), Err(TagError::NotExtensible), "{metadata}");
        }
    }

    #[test]
    fn other_metadata_has_no_tags_and_no_problem() {
        for metadata in [
            "",
            "binary \"$tags\"",
            r#"{"$tags":null}"#,
            r#"{"$tags":[]}"#,
            "\u{feff}{}",
            r#"{"inner":{"$tags":["a"]}}"#,
            r#"{"broken\u0041"#,
        ] {
            assert_eq!(found(metadata), (Vec::new(), None), "{metadata}");
        }
    }

    #[test]
    fn whatever_is_not_indexed_is_reported() {
        let long = format!(r#"{{"$tags":["{}","a"]}}"#, "x".repeat(BYTES_MAX + 1));
        for (metadata, indexed, problem) in [
            (r#"{"$tags":5}"#, 0, TagError::NotAList),
            (r#"{"$tags":"a"}"#, 0, TagError::NotAList),
            (r#"{"$tags":[5,"a"]}"#, 1, TagError::NotAList),
            (r#"{"$tags":["\ud800","a"]}"#, 1, TagError::NotAList),
            (r#"{"$tags":["","a"]}"#, 1, TagError::Invalid),
            (r#"{"$tags":["a\u0000b"]}"#, 0, TagError::Invalid),
            (r#"{"$tags":["a"],}"#, 0, TagError::Unparsable),
            (r#"{"\u0024tags":["a"],}"#, 0, TagError::Unparsable),
            ("\u{feff}{\"$tags\":[\"a\"]}", 0, TagError::ByteOrderMark),
            (long.as_str(), 1, TagError::Invalid),
        ] {
            let (tags, found_problem) = found(metadata);
            assert_eq!(tags.len(), indexed, "{metadata}");
            assert_eq!(found_problem, Some(problem), "{metadata}");
        }

        let many: Vec<String> = (0..=PER_EVENT_MAX).map(|n| n.to_string()).collect();
        let (tags, problem) = found(&serde_json::json!({ KEY: many }).to_string());
        assert_eq!(tags, many[..PER_EVENT_MAX]);
        assert_eq!(problem, Some(TagError::TooMany));
    }
}

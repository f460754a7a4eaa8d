//! Finds `$tags` in the metadata of an event, which is JSON or a protobuf `Struct`.

use annals_core::tag::{self, TagError, TagList};
use annals_core::{Event, Properties};

use crate::format::correlation::{Fields, value_in};

/// The members of `google.protobuf.Value` that matter here, by their field numbers.
const NULL_VALUE: u64 = 1;
const STRING_VALUE: u64 = 3;
const LIST_VALUE: u64 = 6;

/// Returns the tags that an event has if it is appended to an application stream.
#[inline]
pub fn tags_of(event: &Event) -> TagList {
    let metadata = event.metadata();
    if metadata.is_empty() {
        return TagList::default();
    }
    match event.properties() {
        Properties::Opaque => TagList::in_json(metadata),
        Properties::Struct => in_struct(metadata),
    }
}

fn in_struct(metadata: &[u8]) -> TagList {
    let mut list = TagList::default();
    match value_in(metadata, tag::KEY) {
        None | Some((NULL_VALUE, _)) => {}
        Some((LIST_VALUE, items)) => {
            // `ListValue` is `repeated Value values = 1`.
            for item in Fields(items) {
                match item.and_then(|(_, value)| string_in(value)) {
                    Some(tag) => list.push(tag),
                    None => list.reject(TagError::NotAList),
                }
            }
        }
        Some(_) => list.reject(TagError::NotAList),
    }
    list
}

/// Returns the string that a `Value` is. As in protobuf, the last member that is set counts.
fn string_in(value: &[u8]) -> Option<&str> {
    let (STRING_VALUE, text) = Fields(value).last()?? else {
        return None;
    };
    std::str::from_utf8(text).ok()
}

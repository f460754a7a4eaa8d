//! Tags, and queries by event type and tag.
//!
//! Tags are stored in the metadata of an event, as `"$tags": ["course:c1", "student:s7"]`.

use std::collections::BTreeMap;

use annals_system_streams::metadata_keys::TAGS;
use serde_json::value::{RawValue, to_raw_value};

use crate::{CodecError, NewEvent, Recorded};

/// The fields of metadata. Their values are not parsed, because that would round large numbers.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Declares the tags of each event of an enum.
///
/// An event can have 31 tags, each of 1 to 256 bytes and without control characters. Tags cannot be
/// added or changed later, and **they outlive an erasure**: use random ids or keyed hashes, and never
/// personal data.
pub trait Tagged {
    /// Returns the tags of this event, such as `course:c1`.
    fn tags(&self) -> Vec<String>;
}

/// Selects the events that match any of its items, whichever streams they are in.
///
/// ```
/// use annals_es::{Query, QueryItem};
///
/// // Everything about one course, and the enrolments of one student.
/// let query = Query::from(QueryItem::tag("course:c1"))
///     .or(QueryItem::tag("student:s7").of_types(["StudentEnrolled"]));
/// assert!(query.matches("CourseDefined", &["course:c1".into()]));
/// assert!(!query.matches("StudentRegistered", &["student:s7".into()]));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// Never empty. The server reads an empty list as "all events", which another item would narrow.
    items: Vec<QueryItem>,
}

/// Selects the events that have any of the types and all of the tags. The default selects all events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryItem {
    /// At most 64 event types. Empty: every type.
    pub types: Vec<String>,
    /// At most 16 tags.
    pub tags: Vec<String>,
}

impl Query {
    /// Adds an item.
    #[must_use]
    pub fn or(mut self, item: QueryItem) -> Self {
        self.items.push(item);
        self
    }

    /// Returns the items. There is at least one.
    pub fn items(&self) -> &[QueryItem] {
        &self.items
    }

    /// True if the query selects an event with this type and these tags.
    pub fn matches(&self, event_type: &str, tags: &[String]) -> bool {
        self.items.iter().any(|item| item.matches(event_type, tags))
    }

    pub(crate) fn items_mut(&mut self) -> &mut [QueryItem] {
        &mut self.items
    }
}

impl From<QueryItem> for Query {
    fn from(item: QueryItem) -> Self {
        Query { items: vec![item] }
    }
}

impl QueryItem {
    /// Selects the events with this tag.
    pub fn tag(tag: impl Into<String>) -> Self {
        QueryItem::default().and_tag(tag)
    }

    /// Requires another tag.
    #[must_use]
    pub fn and_tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.push(tag.into());
        self
    }

    /// Requires one of these types.
    #[must_use]
    pub fn of_types<T: Into<String>>(mut self, types: impl IntoIterator<Item = T>) -> Self {
        self.types = types.into_iter().map(Into::into).collect();
        self
    }

    /// True if the item selects an event with this type and these tags.
    pub fn matches(&self, event_type: &str, tags: &[String]) -> bool {
        let has_type = self.types.is_empty() || self.types.iter().any(|name| name == event_type);
        has_type && self.tags.iter().all(|tag| tags.contains(tag))
    }
}

impl NewEvent {
    /// Sets the tags in the metadata.
    ///
    /// # Errors
    /// The metadata is neither empty nor a JSON object.
    pub fn with_tags(mut self, tags: &[String]) -> Result<Self, CodecError> {
        let list = to_raw_value(tags).map_err(CodecError::Encode)?;
        let mut fields = if self.metadata.is_empty() {
            Fields::new()
        } else {
            annals_json::from_slice(&self.metadata).map_err(CodecError::Encode)?
        };
        fields.insert(TAGS.to_owned(), &list);
        let metadata = serde_json::to_vec(&fields).map_err(CodecError::Encode)?;
        self.metadata = metadata.into();
        Ok(self)
    }
}

impl Recorded {
    /// Returns the tags in the metadata.
    pub fn tags(&self) -> Vec<String> {
        tags_in(&self.metadata).unwrap_or_default()
    }
}

/// Returns the tags in the metadata of an event, or `None` if `$tags` is not a list of strings.
pub(crate) fn tags_in(metadata: &[u8]) -> Option<Vec<String>> {
    let fields: Fields<'_> = annals_json::from_slice(metadata).unwrap_or_default();
    let list = fields.get(TAGS).map_or("null", |list| list.get());
    let tags: Option<Vec<String>> = annals_json::from_str(list).ok()?;
    Some(tags.unwrap_or_default())
}

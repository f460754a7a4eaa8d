//! Queries by event type and tag, and the append condition that is built on them (dynamic consistency
//! boundaries, <https://dcb.events/specification/>).
//!
//! # Invariants
//! - A query matches only events of application streams. The server's own events never fail a
//!   condition.
//! - Whether an event matches depends only on what its stub keeps: stream, type and tags. So a condition
//!   is decided alike before and after a scavenge, an erasure, a catch-up or a restore.

mod condition;
mod search;

use annals_system_streams::names;

pub use self::condition::{Condition, SEEKS_MAX, Unsatisfied};
pub(crate) use self::search::NoIndexes;
pub use self::search::{Indexes, Search, SearchStep};
use crate::access::Grant;
use crate::tag::Tag;
use crate::{EventType, StreamName};

/// The maximum number of items of a query.
/// Limit (tags): INVALID_ARGUMENT.
pub const ITEMS_MAX: usize = 64;
/// The maximum number of types of one item.
/// Limit (tags): INVALID_ARGUMENT.
pub const TYPES_MAX: usize = 64;
/// The maximum number of tags of one item, and of a scan.
/// Limit (tags): INVALID_ARGUMENT.
pub const TAGS_MAX: usize = 16;
/// The maximum total length of the types and tags of a query, in bytes.
/// Limit (tags): INVALID_ARGUMENT.
pub const BYTES_MAX: usize = 16 * 1024;

/// Matches the events that have any of the types, and all of the tags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryItem {
    /// Empty for every type.
    pub types: Vec<EventType>,
    /// Empty for events with any tags or none.
    pub tags: Vec<Tag>,
}

/// Matches the events that match any of its items. It is within the limits, and has at least one item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    items: Vec<QueryItem>,
}

/// The reason why a query is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// It has too many items.
    #[error("a query can have at most {ITEMS_MAX} items")]
    TooManyItems,
    /// An item has too many types or tags.
    #[error("an item of a query can have at most {TYPES_MAX} types and {TAGS_MAX} tags")]
    ItemTooLarge,
    /// Its types and tags are too long.
    #[error("the types and tags of a query must not exceed {BYTES_MAX} bytes")]
    TooLarge,
    /// A type has no index.
    #[error(
        "a query cannot name the type of links, or a type that cannot be part of a stream name"
    )]
    TypeNotIndexed,
}

impl Query {
    /// Validates a query. Without items, it matches every event.
    ///
    /// # Errors
    /// [`QueryError`].
    pub fn new(mut items: Vec<QueryItem>) -> Result<Query, QueryError> {
        if items.len() > ITEMS_MAX {
            return Err(QueryError::TooManyItems);
        }
        for item in &items {
            if item.types.len() > TYPES_MAX || item.tags.len() > TAGS_MAX {
                return Err(QueryError::ItemTooLarge);
            }
            if item.types.iter().any(|name| type_index(name).is_none()) {
                return Err(QueryError::TypeNotIndexed);
            }
        }
        if items.is_empty() {
            items.push(QueryItem::default());
        }
        let query = Query { items };
        if query.text_bytes() > BYTES_MAX {
            return Err(QueryError::TooLarge);
        }
        Ok(query)
    }

    /// Returns the query for the events that have a tag.
    pub fn of_tag(tag: Tag) -> Query {
        let item = QueryItem {
            types: Vec::new(),
            tags: vec![tag],
        };
        Query { items: vec![item] }
    }

    /// Returns the items.
    pub fn items(&self) -> &[QueryItem] {
        &self.items
    }

    /// True if an event of an application stream matches. `has_tag` reports whether it has a tag.
    pub fn matches(&self, event_type: &str, has_tag: impl Fn(&str) -> bool) -> bool {
        self.items.iter().any(|item| {
            item.accepts_type(event_type) && item.tags.iter().all(|tag| has_tag(tag.as_str()))
        })
    }

    /// Returns the indexes that a reader of the query, or the author of a condition, must be permitted to read,
    /// each with the sources of that permission. There is at least one.
    ///
    /// The result of a query depends on every match, including those that the caller may not read. So the
    /// tags of an item, or its types if it has no tags, follow the defaults for application streams. A type
    /// beside a tag only selects from the events of that tag. An item that names nothing is about `$all`.
    pub fn permissions(&self) -> Vec<(StreamName, Grant)> {
        let mut needed = Vec::new();
        for item in &self.items {
            if item.types.is_empty() && item.tags.is_empty() {
                let log = StreamName::new(names::ALL).expect("our own names are valid");
                needed.push((log, Grant::AclOrDefaults));
            }
            for tag in &item.tags {
                needed.push((tag.stream(), Grant::AclOrApplicationDefaults));
            }
            let grant = if item.tags.is_empty() {
                Grant::AclOrApplicationDefaults
            } else {
                Grant::AclOrAnyAccount
            };
            for index in item.types.iter().filter_map(type_index) {
                needed.push((index, grant));
            }
        }
        needed.sort_by(|(a, _), (b, _)| a.as_str().cmp(b.as_str()));
        needed.dedup();
        needed
    }

    /// Returns the total length of the types and tags.
    fn text_bytes(&self) -> usize {
        let mut bytes = 0;
        for item in &self.items {
            let types = item.types.iter().map(|name| name.as_str().len());
            let tags = item.tags.iter().map(|tag| tag.as_str().len());
            bytes += types.chain(tags).sum::<usize>();
        }
        bytes
    }
}

impl QueryItem {
    /// True if an event of this type can match.
    pub fn accepts_type(&self, event_type: &str) -> bool {
        self.types.is_empty() || self.types.iter().any(|name| name.as_str() == event_type)
    }
}

/// True if a check on this stream is a check on an index. It does not use the table of system streams,
/// because that may change without a new cluster version.
#[inline]
pub fn is_index(stream: &StreamName) -> bool {
    const PREFIXES: [&str; 4] = [
        names::TAG,
        names::CATEGORY,
        names::EVENT_TYPE,
        names::CORRELATION,
    ];
    let name = stream.as_str();
    stream.is_system()
        && (name == names::STREAMS || PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
}

/// Returns the name of the index of a type, or `None` if events of that type are in no index.
fn type_index(event_type: &EventType) -> Option<StreamName> {
    let name = event_type.as_str();
    if name == EventType::LINK || name.chars().any(char::is_control) {
        return None;
    }
    StreamName::new(format!("{}{name}", names::EVENT_TYPE)).ok()
}

//! The indexes: virtual streams that are derived from other events.
//!
//! | name | its entries |
//! |---|---|
//! | `$ce-X` | each event of the streams of category X, and each deletion of one of them |
//! | `$et-$deleted` | each deletion of a stream that is not a system stream |
//! | `$et-X` | each event of type X, links excepted |
//! | `$bc-X` | each event whose metadata has the correlation id X |
//! | `$streams` | the first event of each stream that is not a system stream |
//!
//! A soft deletion is an event of the metastream.
//!
//! An index is a dense list of positions, stored in the same form as a stream's and written in the
//! same batch as the events. Its entry numbers serve as revisions. A value that cannot be part of a
//! stream name (too long, or with control characters) is not indexed, because no client could read
//! it.

use annals_core::conventions::CategoryRule;
use annals_core::system_streams::names::{CATEGORY, CORRELATION, EVENT_TYPE, STREAMS};
use annals_core::{EventType, Revision, StreamName};

use crate::disk::database::Reach;
use crate::disk::runs::Direction;
use crate::error::Error;
use crate::format::keys::{self, ListKind, is_valid_index_name};
use crate::format::record::Record;
use crate::reads::read::PageLimit;
use crate::state::State;

/// Names an index.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum IndexName {
    /// `$ce-X`
    Category(String),
    /// `$et-X`
    EventType(String),
    /// `$bc-X`
    Correlation(String),
    /// `$streams`
    Streams,
}

/// An entry of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its dense number in the index, from 0.
    pub revision: u64,
    /// The event that it points to.
    pub record: Record,
}

/// The event type under which deletions are indexed, as in KurrentDB. No event needs to have it.
pub const DELETIONS: &str = "$deleted";

impl IndexName {
    /// The index that is read under this stream name, if it is one.
    pub fn parse(stream: &StreamName) -> Option<IndexName> {
        let name = stream.as_str();
        if name == STREAMS {
            return Some(IndexName::Streams);
        }
        let after = |prefix: &str| {
            name.strip_prefix(prefix)
                .filter(|rest| !rest.is_empty())
                .map(str::to_owned)
        };
        after(CATEGORY)
            .map(IndexName::Category)
            .or_else(|| after(EVENT_TYPE).map(IndexName::EventType))
            .or_else(|| after(CORRELATION).map(IndexName::Correlation))
    }

    /// The stream name under which the index is read.
    ///
    /// # Panics
    /// When it was not made by [`IndexName::parse`] and its text cannot be
    /// part of a stream's name.
    pub fn name(&self) -> StreamName {
        let name = match self {
            IndexName::Category(category) => format!("{CATEGORY}{category}"),
            IndexName::EventType(event_type) => format!("{EVENT_TYPE}{event_type}"),
            IndexName::Correlation(id) => format!("{CORRELATION}{id}"),
            IndexName::Streams => STREAMS.to_owned(),
        };
        StreamName::new(name).expect("the name of an index is the name of a stream")
    }

    /// False if the index stays empty although events may have its value: for the type of links, and
    /// for values that cannot be part of a stream name.
    pub fn is_maintained(&self) -> bool {
        match self {
            IndexName::EventType(name) => name != EventType::LINK && is_valid_index_name(name),
            IndexName::Category(name) | IndexName::Correlation(name) => is_valid_index_name(name),
            IndexName::Streams => true,
        }
    }

    /// The key of its head.
    pub(crate) fn key(&self) -> Vec<u8> {
        let (kind, name) = match self {
            IndexName::Category(category) => (ListKind::Category, category.as_str()),
            IndexName::EventType(event_type) => (ListKind::EventType, event_type.as_str()),
            IndexName::Correlation(id) => (ListKind::Correlation, id.as_str()),
            IndexName::Streams => (ListKind::Streams, ""),
        };
        let mut key = Vec::with_capacity(1 + name.len());
        keys::head(kind, name.as_bytes(), &mut key);
        key
    }
}

impl State {
    /// See [`crate::Store::index_len`].
    pub(crate) fn index_len(&self, index: &IndexName) -> Result<u64, Error> {
        Ok(self
            .index_head(&index.key(), Reach::Disk)?
            .map_or(0, |head| head.count))
    }

    /// See [`crate::Store::read_index`].
    pub(crate) fn read_index(
        &self,
        index: &IndexName,
        from: u64,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Vec<Link>, Error> {
        let Some(head) = self.index_head(&index.key(), Reach::Disk)? else {
            return Ok(Vec::new());
        };
        // An index is created with its first entry.
        let last = head.count - 1;
        let (from, to) = match direction {
            Direction::Forward if from > last => return Ok(Vec::new()),
            Direction::Forward => (from, last),
            Direction::Backward => (from.min(last), 0),
        };
        let entries = self.read_list(head.list, from, to, direction, limit, Reach::Disk)?;
        Ok(entries
            .into_iter()
            .map(|(revision, record)| Link { revision, record })
            .collect())
    }
}

/// Calls `with` for each index that has an entry of this record, in the order in
/// which they come into being. `stream` is the record's, and `categories` applies before it.
#[inline]
pub(crate) fn indexes_of(
    record: &Record,
    stream: &StreamName,
    categories: CategoryRule,
    mut with: impl FnMut(ListKind, &str) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut with = |kind, name: &str| {
        if is_valid_index_name(name) {
            with(kind, name)
        } else {
            Ok(())
        }
    };
    if let Some(category) = categories.category_of(stream.as_str()) {
        with(ListKind::Category, category)?;
    }
    if record.event_type() != EventType::LINK {
        with(ListKind::EventType, record.event_type())?;
    }
    if let Some(correlation) = record.correlation_id()
        && !is_projection_bookkeeping(record)
    {
        with(ListKind::Correlation, &correlation)?;
    }
    if record.revision() == Revision::FIRST && !stream.is_system() {
        with(ListKind::Streams, "")?;
    }
    let may_delete = stream.is_system() || record.revision() == Revision::TOMBSTONE;
    if may_delete
        && let Some(deleted) = record.deleted_stream()
        && !deleted.is_system()
    {
        // A tombstone is an event of the stream itself, so its category has it already.
        if stream.is_metastream()
            && let Some(category) = categories.category_of(deleted.as_str())
        {
            with(ListKind::Category, category)?;
        }
        if record.event_type() != DELETIONS {
            with(ListKind::EventType, DELETIONS)?;
        }
    }
    Ok(())
}

/// True if a projection wrote this record to one of its own streams or to a metastream. It has the
/// correlation id of its cause, but readers of `$bc-…` expect only the events of their application.
fn is_projection_bookkeeping(record: &Record) -> bool {
    let stream = record.stream();
    let is_internal =
        stream.starts_with(annals_core::projection::STREAMS) || stream.starts_with("$$");
    is_internal && record.id().uuid().get_version_num() == 8
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> StreamName {
        StreamName::new(text).expect("a valid name")
    }

    #[test]
    fn an_index_is_parsed_from_the_name_under_which_it_is_read() {
        for (text, index) in [
            ("$ce-order", IndexName::Category("order".into())),
            (
                "$et-OrderPlaced",
                IndexName::EventType("OrderPlaced".into()),
            ),
            ("$et-$metadata", IndexName::EventType("$metadata".into())),
            ("$bc-a-b", IndexName::Correlation("a-b".into())),
            ("$streams", IndexName::Streams),
        ] {
            assert_eq!(IndexName::parse(&name(text)), Some(index.clone()));
            assert_eq!(index.name(), name(text));
        }
    }

    #[test]
    fn other_streams_are_no_index() {
        for text in [
            "order-1",
            "$ce-",
            "$ce",
            "$et",
            "$streams-1",
            "$$ce-order",
            "$category-order",
            "ce-order",
        ] {
            assert_eq!(IndexName::parse(&name(text)), None, "{text}");
        }
    }
}

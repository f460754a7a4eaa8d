//! Sources: what can be read, and the events of the log that are selected.

use std::sync::Arc;

use annals_core::filter::{Filter, TooCostly};
use annals_core::query::Query;
use annals_core::system_streams::names;
use annals_core::tag::Tag;
use annals_core::{Position, Revision, StreamName};
use annals_store::{IndexName, Record};

/// The place where a read starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start<T> {
    /// The first event.
    Beginning,
    /// Inclusive in a counted read, but for one that goes backwards in the log. Exclusive in a
    /// subscription.
    At(T),
    /// The last event.
    End,
}

/// The events to be read.
#[derive(Debug)]
pub enum Source {
    /// A stream.
    Stream {
        /// Its name.
        name: StreamName,
        /// The place.
        start: Start<Revision>,
    },
    /// A stream, starting with its latest snapshot. Only counted reads, forwards.
    Loaded {
        /// The stream of the snapshots.
        name: StreamName,
        /// The stream that they are of.
        stream: StreamName,
    },
    /// An index, as a stream of virtual links.
    Index {
        /// Its name.
        index: IndexName,
        /// The number of an entry.
        start: Start<Revision>,
    },
    /// The index of a tag, as a stream of virtual links. The revision of each is the position of its event.
    Tag {
        /// The tag.
        tag: Tag,
        /// True if a visible event that the reader may not read is an error. Otherwise it is omitted.
        fails_if_unreadable: bool,
        /// A position.
        start: Start<Revision>,
    },
    /// The events that match a query, as far as a read of their streams would return them.
    Query {
        /// The query.
        query: Arc<Query>,
        /// True if a match that the reader may not read is an error. Otherwise it is omitted.
        fails_if_unreadable: bool,
        /// The place.
        start: Start<Position>,
    },
    /// The whole log.
    All {
        /// The place.
        start: Start<Position>,
        /// The events that are wanted. None: all.
        selection: Option<Selection>,
    },
    /// Several streams and indexes in the order of the log, each event once.
    Merged {
        /// The names of the streams, or those under which indexes are read.
        lists: Vec<StreamName>,
        /// True if a category also yields the soft deletions of its streams, which are events of metastreams.
        with_deletions: bool,
        /// The place.
        start: Start<Position>,
    },
}

impl Source {
    /// Returns the stream or index that is read under this name.
    ///
    /// An index omits the events that the reader may not read. That of a tag fails instead, because a
    /// client may decide on its events, and the client's check would not notice an omitted one.
    pub fn named(name: StreamName, start: Start<Revision>) -> Source {
        if !name.is_system() {
            return Source::Stream { name, start };
        }
        if let Some(index) = IndexName::parse(&name) {
            return Source::Index { index, start };
        }
        match Tag::of_stream(&name) {
            Some(tag) => Source::Tag {
                tag,
                fails_if_unreadable: true,
                start,
            },
            None => Source::Stream { name, start },
        }
    }
}

/// A selection of the log's events.
#[derive(Debug)]
pub struct Selection {
    /// The rule.
    pub by: SelectedBy,
    /// Events examined from one checkpoint of a subscription to the next; at least 1.
    pub checkpoint_every: u64,
}

/// A rule that selects events of the log.
#[derive(Clone, Debug)]
pub enum SelectedBy {
    /// All but the bookkeeping of groups.
    Everything,
    /// Names of streams or types of events.
    Filter(Filter),
    /// All that is in no system stream: `$idx-all`.
    NotSystem,
    /// The events of an index, themselves: `$idx-ce-` and `$idx-et-`.
    Index(IndexName),
    /// The events with a tag: `$idx-tag-`.
    Tag(Tag),
}

impl SelectedBy {
    /// True if a read of the log delivers this record. Adds the steps of a filter to `steps`.
    ///
    /// # Errors
    /// [`TooCostly`]: the filter cannot decide.
    pub(crate) fn selects(&self, record: &Record, steps: &mut usize) -> Result<bool, TooCostly> {
        if is_bookkeeping(record.stream()) {
            return Ok(false);
        }
        match self {
            SelectedBy::Filter(filter) => {
                filter.passes(record.stream(), record.event_type(), steps)
            }
            SelectedBy::Everything => Ok(true),
            SelectedBy::NotSystem => Ok(!record.stream().starts_with('$')),
            // It is read from the index, which holds nothing else.
            SelectedBy::Index(_) | SelectedBy::Tag(_) => Ok(true),
        }
    }
}

/// True for streams that filtered reads omit. Otherwise a consumer group on `$all` would receive
/// its own checkpoints.
fn is_bookkeeping(stream: &str) -> bool {
    // A metastream is of the kind of the stream that it describes.
    let stream = stream.strip_prefix("$$").unwrap_or(stream);
    let of_group_on_all = stream
        .strip_prefix(names::GROUP)
        .and_then(|group| group.strip_prefix("$all::"));
    stream == names::EPOCHS
        || of_group_on_all
            .is_some_and(|rest| rest.ends_with("-checkpoint") || rest.ends_with("-parked"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bookkeeping_is_hidden_and_nothing_else() {
        assert!(is_bookkeeping(
            "$persistentsubscription-$all::group-checkpoint"
        ));
        assert!(is_bookkeeping("$persistentsubscription-$all::group-parked"));
        assert!(!is_bookkeeping(
            "$persistentsubscription-stream::group-parked"
        ));
        assert!(!is_bookkeeping("$settings"));
    }
}

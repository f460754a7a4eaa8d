//! The interface to a store with dynamic consistency boundaries.

use crate::{NewEvent, Position, Query, Recorded, Store, StoreError};

/// A store that reads by query, and appends on a condition. KurrentDB cannot do either.
/// [`query_conformance`](crate::testing::query_conformance) checks an implementation.
pub trait QueryStore: Store {
    /// Returns the matching events after a position, in the order of the log: `max` of them, or all that
    /// there are. The read sees every event whose position the store has reported before it started.
    /// It is rejected if a match is in a stream that the caller may not read.
    fn read_query(
        &self,
        query: &Query,
        after: Position,
        max: usize,
    ) -> impl Future<Output = Result<Matches, StoreError>> + Send;

    /// Appends all events atomically, in order, if the conditions hold. A retry with the same event ids
    /// returns the original result.
    fn append_if(
        &self,
        append: &ConditionalAppend,
    ) -> impl Future<Output = Result<AppendOutcome, StoreError>> + Send;
}

/// The result of [`QueryStore::read_query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matches {
    /// The events. Those that are erased, deleted or expired are left out.
    pub events: Vec<Recorded>,
    /// The position up to which the log was searched, inclusive: that of the last event if there are `max`
    /// of them, and otherwise the end of the log.
    pub through: Position,
}

/// Events, with the conditions for appending them. Events that no read returns any more still count for
/// both conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionalAppend {
    /// At least one event, each with its stream. The streams may be in any state.
    pub events: Vec<(String, NewEvent)>,
    /// No event after `after` may match this query.
    pub query: Query,
    /// [`Matches::through`] of the read on which the decision is based.
    pub after: Position,
    /// No event at all may have this tag. It is checked before the query.
    pub unused_tag: Option<String>,
}

/// The result of [`QueryStore::append_if`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The events are written. This is the position of the last one.
    Appended(Position),
    /// The event at this position matches the query. Nothing was written.
    Conflict(Position),
    /// The event at this position is the latest with [`ConditionalAppend::unused_tag`]. Nothing was
    /// written.
    TagUsed(Position),
}

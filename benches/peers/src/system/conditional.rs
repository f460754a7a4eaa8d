//! The interface of a system with tags and conditional appends (dynamic consistency boundaries).
//!
//! There is only one form of query: it matches the events that have any of the given tags. An
//! append's condition is that query for the tags of its own event.

use std::future::Future;

use super::{Event, System};
use crate::rows::Index;

/// An event with tags.
#[derive(Clone, Debug)]
pub(crate) struct Tagged {
    /// Only Annals stores it.
    pub(crate) stream: String,
    pub(crate) tags: Vec<String>,
    pub(crate) event: Event,
}

/// The response to a conditional append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The event is durable at this position.
    Written(u64),
    /// An event matches the condition. Nothing was written.
    Rejected,
    /// A serialization failure: nothing was decided or written, so the request can be retried.
    Aborted,
}

/// The response to a query.
#[derive(Clone, Debug, Default)]
pub(crate) struct Matches {
    /// The positions of the events, in the order in which they arrived.
    pub(crate) positions: Vec<u64>,
    /// The position for the condition of an append that is based on these events.
    pub(crate) after: u64,
}

impl Matches {
    /// Adds an event of the response.
    ///
    /// # Errors
    /// The event came without its data.
    pub(crate) fn add(&mut self, position: u64, data: &[u8]) -> anyhow::Result<()> {
        anyhow::ensure!(!data.is_empty(), "event {position} has no data");
        self.positions.push(position);
        self.after = self.after.max(position);
        Ok(())
    }
}

/// A single node that decides conditions.
pub(crate) trait ConditionalSystem: System {
    type Conditional: ConditionalClient;

    /// Prepares the node, and returns its clients. Call it only once.
    async fn conditional_clients(&mut self, count: usize)
    -> anyhow::Result<Vec<Self::Conditional>>;
}

/// A client with one request in flight.
pub(crate) trait ConditionalClient: Send + 'static {
    /// Appends the event, unless an event after the position `after` has one of its tags. With 0,
    /// no event may have one of them.
    fn append_if(
        &mut self,
        tagged: &Tagged,
        after: u64,
    ) -> impl Future<Output = anyhow::Result<Outcome>> + Send;

    /// Reads all events that have any of these tags.
    fn read_matches(
        &mut self,
        tags: &[String],
    ) -> impl Future<Output = anyhow::Result<Matches>> + Send;

    /// Calls `visit` with the position, the tags and the content of every event, in the order of
    /// the log.
    async fn read_back(&mut self, visit: impl FnMut(u64, &[String], &Event)) -> anyhow::Result<()>;
}

/// The only client of a node, in a replay through an index.
pub(crate) trait IndexClient {
    /// Appends events without a condition, and returns the position of the last one.
    async fn fill(&mut self, events: &[Tagged]) -> anyhow::Result<u64>;

    /// Does the maintenance that the system would have done long before a real replay.
    async fn prepare_reads(&mut self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Reads the events of a group, which is both this category and this tag.
    async fn read_group(
        &mut self,
        index: Index,
        category: &str,
        tag: &str,
    ) -> anyhow::Result<Matches>;
}

//! The cost of applying the events of one command.
//!
//! The bytes of an event say little about the work of `apply`. A tag of a few bytes is a key in an index, a
//! type or a correlation id that is new to the command reads and writes the head of a list, and an inline
//! projection reads and writes a document. The weights below follow the time that each takes.
//!
//! A new kind of index entry needs a weight here. The cost is for the admission gate and for quotas. `apply`
//! never computes it, so a weight can change without changing how an old log is decided.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use annals_core::conventions::CategoryRule;
use annals_core::limits::{APPEND_COST_MAX, APPEND_EVENTS_MAX, APPEND_STREAMS_MAX};
use annals_core::projection::inline::{self, Inline};
use annals_core::{Event, StreamName, tag};
use hashbrown::{DefaultHashBuilder, HashSet};

use crate::format::correlation;
use crate::format::tags::tags_of;
use crate::store::Store;

/// The cost of an event without its index entries.
pub const EVENT_COST: usize = 4;
/// The cost of each tag of each event. Its key goes to a place of its own in the index.
const TAG_COST: usize = 4;
/// The cost of each distinct type and correlation id.
const LIST_COST: usize = 8;
/// The cost of each distinct stream, which may have a category of its own.
const STREAM_COST: usize = 2 * LIST_COST;
/// The cost of one event for one inline projection.
const FOLD_COST: usize = 8;

const EVENT_COST_MAX: usize = EVENT_COST
    + tag::PER_EVENT_MAX * TAG_COST
    + 2 * LIST_COST
    + STREAM_COST
    + inline::PROJECTIONS_MAX * FOLD_COST;

/// A command with at most this many events cannot exceed [`APPEND_COST_MAX`].
pub const UNMEASURED_EVENTS_MAX: usize = 1_500;

const _: () = assert!(UNMEASURED_EVENTS_MAX * EVENT_COST_MAX <= APPEND_COST_MAX);
const _: () =
    assert!(APPEND_EVENTS_MAX * EVENT_COST + APPEND_STREAMS_MAX * STREAM_COST < APPEND_COST_MAX);

/// The events of a command exceed [`APPEND_COST_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the events have too many tags, distinct types, correlation ids or inline projections to be written \
     at once; any {UNMEASURED_EVENTS_MAX} events fit"
)]
pub struct CostExceeded;

/// Adds up the cost of the events of one command.
pub struct CostMeter {
    projections: Vec<Arc<Inline>>,
    categories: CategoryRule,
    correlation_key: Option<String>,
    /// The hashes of the lists that the events extend. Their seed is random, so no client can choose a
    /// collision.
    lists: HashSet<u64>,
    hasher: DefaultHashBuilder,
    total: usize,
}

#[derive(Hash)]
enum List<'a> {
    Stream(&'a str),
    EventType(&'a str),
    Correlation(&'a str),
}

impl CostMeter {
    /// Starts a command. `correlation_key` is the custom key of the log's naming conventions.
    pub fn new(store: &Store, correlation_key: Option<&str>) -> CostMeter {
        let registry = store.projections();
        let entries = registry.inline().iter();
        let projections = entries.filter_map(|entry| entry.inline.clone()).collect();
        CostMeter::with(projections, store.category_rule(), correlation_key)
    }

    fn with(
        projections: Vec<Arc<Inline>>,
        categories: CategoryRule,
        key: Option<&str>,
    ) -> CostMeter {
        CostMeter {
            projections,
            categories,
            correlation_key: key.map(str::to_owned),
            lists: HashSet::new(),
            hasher: DefaultHashBuilder::default(),
            total: 0,
        }
    }

    /// Counts a number of events at [`EVENT_COST`], without their index entries.
    pub fn after_unmeasured(mut self, events: usize) -> CostMeter {
        self.total += events * EVENT_COST;
        self
    }

    /// Adds an event, and returns its cost.
    ///
    /// # Errors
    /// [`CostExceeded`]. The command must be split.
    pub fn add(&mut self, stream: &StreamName, event: &Event) -> Result<usize, CostExceeded> {
        let name = stream.as_str();
        let event_type = event.event_type().as_str();

        // The entries in indexes.
        let mut cost = EVENT_COST;
        cost += self.if_new(List::Stream(name), STREAM_COST);
        cost += self.if_new(List::EventType(event_type), LIST_COST);
        if !event.metadata().is_empty() {
            cost += tags_of(event).iter().count() * TAG_COST;
            let key = self.correlation_key.as_deref();
            if let Some(id) = correlation::in_metadata(event.metadata(), event.properties(), key) {
                cost += self.if_new(List::Correlation(&id), LIST_COST);
            }
        }

        // The inline projections that select it.
        for projection in &self.projections {
            let category = self.categories.category_of(name);
            if projection.handler(name, category, event_type).is_some() {
                cost += FOLD_COST;
            }
        }

        self.total += cost;
        if self.total > APPEND_COST_MAX {
            return Err(CostExceeded);
        }
        Ok(cost)
    }

    /// Returns `cost` for the first event of the command in a list, and 0 for the others.
    fn if_new(&mut self, list: List<'_>, cost: usize) -> usize {
        let is_new = self.lists.insert(self.hasher.hash_one(list));
        if is_new { cost } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use annals_core::{Content, EventId, EventType, Properties};
    use bytes::Bytes;
    use uuid::Uuid;

    use super::*;

    /// Returns how many events fit into one append. `describe` returns the stream, the type and the
    /// metadata of the event with a number. Two inline projections select the type `Folded`.
    fn fitting(describe: impl Fn(usize) -> [String; 3]) -> usize {
        let folder = Inline::parse(r#"{"inline":{"on":{"Folded":"remove"}}}"#).expect("valid");
        let folder = Arc::new(folder);
        let projections = vec![folder; 2];
        let mut meter = CostMeter::with(projections, CategoryRule::DEFAULT, Some("saga"));
        for number in 0..APPEND_EVENTS_MAX {
            let [stream, event_type, metadata] = describe(number);
            let event = Event::new(
                EventId::new(Uuid::from_u128(1)).expect("an id"),
                EventType::new(event_type).expect("a type"),
                Content::Json,
                Properties::Opaque,
                Bytes::from(metadata),
                Bytes::new(),
            );
            let stream = StreamName::new(stream).expect("a name");
            if meter.add(&stream, &event).is_err() {
                return number;
            }
        }
        APPEND_EVENTS_MAX
    }

    fn with_metadata(metadata: String) -> [String; 3] {
        ["a-1".to_owned(), "T".to_owned(), metadata]
    }

    #[test]
    fn the_largest_append_may_repeat_its_lists() {
        let metadata = r#"{"$correlationId":"c"}"#;
        let ordinary = |n: usize| {
            [
                format!("a-{}", n % 500),
                format!("T{}", n % 7),
                metadata.to_owned(),
            ]
        };
        assert_eq!(fitting(ordinary), APPEND_EVENTS_MAX);
    }

    #[test]
    fn every_kind_of_index_entry_is_charged() {
        let tags: Vec<String> = (0..32).map(|tag| format!("\"{tag}\"")).collect();
        let tags = format!(r#"{{"$tags":[{}]}}"#, tags.join(","));
        assert_eq!(fitting(|_| with_metadata(tags.clone())), 3_878);
        let one_tag = r#"{"$tags":["a"]}"#;
        assert_eq!(fitting(|_| with_metadata(one_tag.to_owned())), 63_997);

        let types = |n: usize| ["a-1".to_owned(), format!("T{n}"), String::new()];
        assert_eq!(fitting(types), 42_665);
        let streams = |n: usize| [format!("a{n}-1"), "T".to_owned(), String::new()];
        assert_eq!(fitting(streams), 25_599);
        let folded = |_: usize| ["a-1".to_owned(), "Folded".to_owned(), String::new()];
        assert_eq!(fitting(folded), 25_598);
        for key in ["$correlationId", "saga"] {
            assert_eq!(
                fitting(|n| with_metadata(format!(r#"{{"{key}":{n}}}"#))),
                42_664
            );
        }
    }
}

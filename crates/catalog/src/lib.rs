//! The catalog: which event types exist, what is in them, who writes them and who reads them.
//!
//! # Invariants
//! - It stores nothing, and makes every request with its caller's credentials. So it shows nothing that the caller
//!   may not read, and nothing of an erased event.
//! - It reports the names and the JSON types of fields, never their values.
//! - It describes a type from a sample of at most [`SAMPLE_EVENTS_MAX`] events.

#![forbid(unsafe_code)]

pub mod asyncapi;
mod consumers;
mod sample;
mod shape;

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, SystemTime};

use annals_client::conventions::CategoryRule;
use annals_client::{Client, Error};
use annals_proto::annals::v1::SearchRequest;
use futures::{StreamExt as _, TryStreamExt as _, stream};

pub use self::consumers::{Consumer, ConsumerKind};
pub use self::sample::SAMPLE_EVENTS_MAX;
pub use self::shape::{Field, Inference};

/// The number of types that are sampled at once.
const CONCURRENT_SAMPLES: usize = 4;

/// The catalog as one caller sees it.
pub struct Catalog {
    client: Client,
    category_rule: CategoryRule,
    consumers: Vec<Consumer>,
}

/// An event in a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    /// Its position in the log.
    pub position: u64,
    /// Its timestamp.
    pub created: SystemTime,
}

/// The number of events of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// The caller can read exactly this many.
    Exactly(u64),
    /// The length of the type's index, which includes deleted events. Only for callers who may read `$all`.
    AtMost(u64),
    /// The size of the sample.
    AtLeast(u64),
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Count::Exactly(events) => write!(f, "{events}"),
            Count::AtMost(events) => write!(f, "≤ {events}"),
            Count::AtLeast(events) => write!(f, "≥ {events}"),
        }
    }
}

/// The description of one event type.
#[derive(Debug)]
pub struct EventType {
    /// The type, as applications append it.
    pub name: String,
    /// The number of its events.
    pub count: Count,
    /// The number of events from which all else is derived.
    pub sampled: u64,
    /// Its first readable event. `None` if that was not found in time, because many deleted events precede it.
    pub first: Option<Seen>,
    /// Its latest readable event. `None` if that was not found in time.
    pub last: Option<Seen>,
    /// The categories of the sample. The empty string stands for streams without one.
    pub categories: BTreeSet<String>,
    /// The authors of the sample.
    pub producers: BTreeSet<String>,
    /// The consumers that select an event of the sample.
    pub consumers: Vec<Consumer>,
    /// The structure of the sample's data. Empty with [`Detail::Summary`].
    pub data: Inference,
}

/// How much of a type is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// The first event and the newest ones, without their data.
    Summary,
    /// The newest events and others from all over the log, with their data.
    Fields,
}

/// A part of the list of types. It can be empty although more types follow.
#[derive(Debug)]
pub struct Page {
    /// The types, in the order of their names.
    pub types: Vec<EventType>,
    /// The value of `after` for the next page. `None` after the last one.
    pub next: Option<String>,
}

impl Catalog {
    /// The maximum number of types in a [`Page`].
    pub const PAGE_TYPES: u32 = 50;

    /// The time after which one scan of a sample ends, even if it has met only deleted or unreadable events.
    const SCAN_TIME_MAX: Duration = Duration::from_secs(5);

    /// Finds the consumers that the caller may see. Asking for connectors without the permission is an audited
    /// denial, so pass `with_connectors` only if the caller may have it.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub async fn open(client: &Client, with_connectors: bool) -> Result<Catalog, Error> {
        Ok(Catalog {
            client: client.clone(),
            category_rule: client.conventions().await?.conventions.category(),
            consumers: consumers::list(client, with_connectors).await?,
        })
    }

    /// Returns the rule for the categories of this log.
    pub fn category_rule(&self) -> CategoryRule {
        self.category_rule
    }

    /// Lists the types with a prefix. `after` is empty for the first page. A type is listed if the caller can read
    /// one of its newest or oldest 1,000 events.
    ///
    /// # Errors
    /// The cluster is unavailable, or the search has met too many types that the caller may not see.
    pub async fn list(&self, prefix: &str, after: &str, detail: Detail) -> Result<Page, Error> {
        let search = SearchRequest {
            prefix: prefix.to_owned(),
            after: after.to_owned(),
            limit: Catalog::PAGE_TYPES,
            types: true,
            ..SearchRequest::default()
        };
        let reply = self.client.events().search(&search).await?;

        let samples = reply
            .matches
            .into_iter()
            .map(|found| async move { self.describe(&found.name, detail).await });
        let types: Vec<Option<EventType>> = stream::iter(samples)
            .buffered(CONCURRENT_SAMPLES)
            .try_collect()
            .await?;
        Ok(Page {
            types: types.into_iter().flatten().collect(),
            next: reply.next,
        })
    }

    /// Describes one type. Returns `None` if the caller can read no such event.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub async fn describe(&self, name: &str, detail: Detail) -> Result<Option<EventType>, Error> {
        sample::describe(self, name, detail).await
    }
}

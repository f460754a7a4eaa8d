//! The interface between the toolkit and an event store.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use uuid::Uuid;

use crate::{BoxError, NewEvent, Position, Recorded};

/// An event store. Clones share it. [`conformance`](crate::testing::conformance) checks an implementation.
///
/// Reads see every append that was acknowledged before they started. Implementations do not retry;
/// their callers do.
pub trait Store: Clone + Send + Sync + 'static {
    /// Appends all parts atomically, in order. Each part has a distinct stream and at least one
    /// event. A retry with the same event ids returns the original result.
    fn append(&self, parts: &[Part]) -> impl Future<Output = Result<Appended, StoreError>> + Send;

    /// Returns the events of a stream from a revision on, inclusive: `max` of them, or all that there are.
    /// They include the placeholders of erased events ([`Recorded::is_erased`]).
    fn read(
        &self,
        stream: &str,
        from: u64,
        max: usize,
    ) -> impl Future<Output = Result<Vec<Recorded>, StoreError>> + Send;

    /// Like [`Store::read`], and also reports whether events are missing. The default looks for gaps in the
    /// revisions, so it cannot detect missing events after the last one that it reads.
    fn read_history(
        &self,
        stream: &str,
        from: u64,
        max: usize,
    ) -> impl Future<Output = Result<History, StoreError>> + Send {
        async move { Ok(History::new(from, self.read(stream, from, max).await?)) }
    }

    /// Returns the last event of a stream.
    fn last(
        &self,
        stream: &str,
    ) -> impl Future<Output = Result<Option<Recorded>, StoreError>> + Send;

    /// Like [`Store::last`], and also reports whether later events were erased. Both are as of one point
    /// in time. The default is for stores that cannot erase single events.
    fn end(&self, stream: &str) -> impl Future<Output = Result<StreamEnd, StoreError>> + Send {
        async move {
            Ok(StreamEnd {
                last: self.last(stream).await?,
                erased_through: None,
            })
        }
    }

    /// Subscribes to the events of these types after a position. Each is delivered once, in order.
    /// If there are none, a checkpoint shows that the store is available. A subscription that is
    /// not being read must not block other calls.
    fn follow(&self, after: Position, types: &[&str]) -> Subscription;

    /// Returns an id that distinguishes this log from all others, including restored copies of it.
    /// `None` if the store has no such id.
    fn log_id(&self) -> impl Future<Output = Result<Option<String>, StoreError>> + Send {
        async { Ok(None) }
    }

    /// Saves a snapshot of a stream under a name. It replaces the stored one, unless that covers a
    /// later revision. The order in which concurrent writers finish must not matter.
    fn save_snapshot(
        &self,
        stream: &str,
        name: &str,
        saved: SavedState,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        let metadata = serde_json::json!({ "through": saved.through.to_string() });
        let event = NewEvent {
            id: Uuid::new_v4(),
            event_type: "es.Snapshot".to_owned(),
            data: saved.state,
            metadata: metadata.to_string().into(),
        };
        let mut part = Part::replacing(snapshot_stream(stream, name), event);
        async move {
            // A conflict means that another writer has saved a snapshot since the comparison.
            let mut had_conflict = false;
            loop {
                let stored = self.end(&part.stream).await?;
                if stored.last.as_ref().and_then(through_of) > Some(saved.through) {
                    return Ok(());
                }
                part.expected = match stored.revision() {
                    Some(revision) => Expected::Exactly(revision),
                    // The stream exists, but all its snapshots are truncated or have expired.
                    None if had_conflict => Expected::Any,
                    None => Expected::NoStream,
                };
                match self.append(std::slice::from_ref(&part)).await {
                    Err(StoreError::Conflict(_)) => had_conflict = true,
                    result => return result.map(drop),
                }
            }
        }
    }

    /// Returns the most advanced snapshot of this name, if any, and at most `max` of the following
    /// events. A snapshot is ignored if the last event it covers is no longer in the stream.
    fn load_snapshot(
        &self,
        stream: &str,
        name: &str,
        max: usize,
    ) -> impl Future<Output = Result<(Option<SavedState>, History), StoreError>> + Send {
        async move {
            if let Some(snapshot) = self.last(&snapshot_stream(stream, name)).await?
                && let Some(through) = through_of(&snapshot)
            {
                // Read one event more, to verify that the last covered event still exists.
                let mut events = self.read(stream, through, max.saturating_add(1)).await?;
                if events
                    .first()
                    .is_some_and(|first| first.revision == through)
                {
                    events.remove(0);
                    let state = snapshot.data;
                    let history = History::new(through + 1, events);
                    return Ok((Some(SavedState { through, state }), history));
                }
            }
            Ok((None, self.read_history(stream, 0, max).await?))
        }
    }
}

/// Some events of a stream, from a revision on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The events, oldest first.
    pub events: Vec<Recorded>,
    /// True if events from that revision on were truncated or deleted, have expired, or were not imported.
    pub is_incomplete: bool,
    /// The last revision of the stream at the time of the read, even if its event is missing. `None` if it is
    /// unknown.
    pub last_revision: Option<u64>,
}

impl History {
    /// Returns a history that is complete if the revisions of the events count up from `from`.
    pub fn new(from: u64, events: Vec<Recorded>) -> History {
        let is_incomplete = events
            .iter()
            .zip(from..)
            .any(|(event, revision)| event.revision != revision);
        History {
            events,
            is_incomplete,
            last_revision: None,
        }
    }
}

/// The events of an append that go to one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The stream.
    pub stream: String,
    /// The state that it must be in.
    pub expected: Expected,
    /// Its new events.
    pub events: Vec<NewEvent>,
    /// True if only the last event of this stream is ever read. The store may drop the others.
    pub replaces: bool,
}

/// The state that a stream must be in for an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Any state.
    Any,
    /// It has no events.
    NoStream,
    /// Its last event has this revision.
    Exactly(u64),
}

/// The revision and position of the last event of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Appended {
    /// Its revision.
    pub revision: u64,
    /// Its position.
    pub position: Position,
}

/// The end of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamEnd {
    /// The last event that can be read.
    pub last: Option<Recorded>,
    /// The last revision of the stream, if its event was erased.
    pub erased_through: Option<u64>,
}

/// A snapshot as a store keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedState {
    /// The revision of the last event that is in the state.
    pub through: u64,
    /// The state, as JSON.
    pub state: Bytes,
}

/// A stream of subscribed events and checkpoints. It ends only after an error.
pub type Subscription = BoxStream<'static, Result<SubscriptionItem, StoreError>>;

/// An item of a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubscriptionItem {
    /// The next event.
    Event(Recorded),
    /// There are no more events of these types up to this position, inclusive. A checkpoint must
    /// promptly follow when the latest event has another type, because a caller may be waiting for
    /// its position.
    Checkpoint(Position),
}

/// The reason why a request to a store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A concurrency conflict: this stream is not at the expected revision. Nothing was written.
    #[error("wrong expected revision for stream {0} (concurrency conflict)")]
    Conflict(String),
    /// The outcome is unknown. An append may have been written: retry it with the same ids.
    #[error("the event store is unavailable: {0}")]
    Unavailable(#[source] BoxError),
    /// The store rejected the request, for example because of permissions or a limit. Nothing was
    /// written.
    #[error("the event store rejected the request: {0}")]
    Rejected(#[source] BoxError),
}

impl Part {
    /// Appends events to a stream that is in the expected state.
    pub fn new(stream: impl Into<String>, expected: Expected, events: Vec<NewEvent>) -> Self {
        Part {
            stream: stream.into(),
            expected,
            events,
            replaces: false,
        }
    }

    /// Appends an event that supersedes all earlier ones in its stream.
    pub fn replacing(stream: impl Into<String>, event: NewEvent) -> Self {
        Part {
            replaces: true,
            ..Part::new(stream, Expected::Any, vec![event])
        }
    }

    /// Checks the preconditions of [`Store::append`].
    pub(crate) fn check(parts: &[Part]) -> Result<(), StoreError> {
        let mut streams = std::collections::HashSet::new();
        let is_invalid = parts.is_empty()
            || parts
                .iter()
                .any(|part| part.events.is_empty() || !streams.insert(&part.stream));
        if is_invalid {
            return Err(StoreError::Rejected(
                "an append needs at least one part, and each part needs events and a distinct stream".into(),
            ));
        }
        Ok(())
    }
}

impl StreamEnd {
    /// Returns the revision that the next append must expect.
    pub fn revision(&self) -> Option<u64> {
        let last = self.last.as_ref().map(|last| last.revision);
        self.erased_through.or(last)
    }
}

impl Expected {
    /// Expects that this revision is still the last one, or that there still is none.
    pub fn at(revision: Option<u64>) -> Self {
        revision.map_or(Expected::NoStream, Expected::Exactly)
    }
}

impl SubscriptionItem {
    /// Returns the position up to which the subscription has processed the log.
    pub fn position(&self) -> Position {
        match self {
            SubscriptionItem::Event(event) => event.position,
            SubscriptionItem::Checkpoint(position) => *position,
        }
    }
}

/// Returns the last revision that a stored snapshot covers.
fn through_of(snapshot: &Recorded) -> Option<u64> {
    snapshot.meta("through")?.parse().ok()
}

fn snapshot_stream(stream: &str, name: &str) -> String {
    format!("snapshot-{name}-{stream}")
}

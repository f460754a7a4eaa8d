//! Read by query, decide, append on a condition (dynamic consistency boundaries).
//!
//! # Invariants
//! - Events are appended only if no event that matches the query was written since the decision.
//! - The last event of a command has a tag that identifies the command, and the append requires that no
//!   event has this tag. So a command is appended at most once, whatever its query and however much later
//!   it is repeated, and also if its events were erased.
//! - The read that builds the state also looks for that tag. So a command is never decided on a state that
//!   already has its events.
//! - Only events that can be decoded again are appended.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

use crate::backoff::{Backoff, RETRY_TIMEOUT, with_retries};
use crate::query::tags_in;
use crate::repository::{ATTEMPTS_MAX, PAGE};
use crate::stream_locks::StreamLocks;
use crate::{
    AppendOutcome, CodecError, ConditionalAppend, Decider, Decoder, Done, Envelope, Error,
    NewEvent, Position, Query, QueryItem, QueryStore, Tagged,
};

/// The start of the tag that identifies a command.
const COMMAND_TAG: &str = "es.command:";

/// Rules whose state is built from the events that match a query, instead of those of one stream.
///
/// [`Decider::NAME`] is the default stream of the events, and the scope of command ids: after a change of
/// the name, earlier commands are not recognised.
pub trait QueryDecider: Decider<Event: Tagged> {
    /// Returns the query for the events on which the decision depends. Only they are passed to
    /// [`Decider::evolve`], and only they cause a conflict. It can have 63 items.
    ///
    /// Name types as the enum does. Their serde aliases, and old types that are upcast to them, are added
    /// automatically.
    fn query(command: &Self::Command) -> Query;

    /// Returns the stream of a new event. It determines permissions, retention and erasure, and has no
    /// effect on conflicts.
    fn stream_of(_event: &Self::Event) -> String {
        Self::NAME.to_owned()
    }
}

/// Executes the commands of a [`QueryDecider`]. Clones are cheap.
///
/// Requests to an unavailable store are retried for 30 seconds, so a leader election only adds latency.
/// There are no snapshots: each command reads all events that match its query.
pub struct QueryRepository<D: Decider, S> {
    store: S,
    decoder: Arc<Decoder<D::Event>>,
    locks: Arc<StreamLocks>,
}

/// The state that results from the matching events up to a position.
#[derive(Default)]
struct Folded<D> {
    state: D,
    /// The log was searched up to this position.
    through: Position,
    /// The position of the last event in the state.
    last: Option<Position>,
    /// The position and id of the event with the tag of the command, if it was read.
    executed: Option<(Position, Uuid)>,
}

/// The locks that a command holds until it ends.
struct Turn {
    _guards: Vec<OwnedMutexGuard<()>>,
    has_waited: bool,
}

impl<D: QueryDecider, S: QueryStore> QueryRepository<D, S> {
    /// Creates a repository on this store.
    ///
    /// # Panics
    /// As [`Decoder::new`].
    pub fn new(store: S) -> Self {
        QueryRepository {
            store,
            decoder: Arc::new(Decoder::new(D::upcasts())),
            locks: Arc::default(),
        }
    }

    /// Reads the events that match the command's query, decides, and appends unless another such event
    /// was written in the meantime. After a conflict, it decides again on the latest state.
    ///
    /// The result has no [`Done::revision`].
    ///
    /// # Errors
    /// See [`Error`]. After [`StoreError::Unavailable`](crate::StoreError::Unavailable), or if the future is
    /// cancelled, the command may have been executed. To retry safely, use
    /// [`QueryRepository::execute_once`].
    pub async fn execute(&self, command: &D::Command) -> Result<Done<D>, Error<D::Rejection>> {
        self.execute_with(command, &Envelope::default()).await
    }

    /// Like [`QueryRepository::execute`], but idempotent. If a command with this id has ever appended
    /// events, nothing is decided, and the result has the original position.
    ///
    /// A command that was rejected or had nothing to do leaves no trace, so it is decided again. So is one
    /// whose last event can no longer be read, for example after an erasure. It may then be rejected, but it
    /// never appends again.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn execute_once(
        &self,
        command_id: Uuid,
        command: &D::Command,
    ) -> Result<Done<D>, Error<D::Rejection>> {
        self.execute_with(command, &Envelope::once(command_id))
            .await
    }

    /// Like [`QueryRepository::execute`], with an id or metadata.
    ///
    /// # Errors
    /// See [`Error`]. A query has no revision, so [`Envelope::if_revision`] always causes [`Error::Stale`].
    pub async fn execute_with(
        &self,
        command: &D::Command,
        envelope: &Envelope,
    ) -> Result<Done<D>, Error<D::Rejection>> {
        if envelope.if_revision.is_some() {
            return Err(Error::Stale);
        }
        let query = self.decoder.resolve(D::query(command))?;

        // A command without an id gets one too. The store remembers event ids only for a limited
        // number of events, and an append with an unknown outcome may be retried after that.
        let command_id = envelope.id.unwrap_or_else(Uuid::new_v4);
        let scoped_id = Uuid::new_v5(&command_id, D::NAME.as_bytes());
        let command_tag = format!("{COMMAND_TAG}{scoped_id}");

        let mut folded = Folded::<D>::default();
        let mut turn = None;
        let mut conflicts = 0;
        let mut backoff = Backoff::short();
        loop {
            // Bring the state up to date, and look for a duplicate. This also follows the final conflict.
            self.catch_up(&mut folded, &query, Some(&command_tag))
                .await?;
            if let Some((position, id)) = folded.executed {
                return Ok(done(folded.state, Vec::new(), Some(position), Some(id)));
            }
            if conflicts == ATTEMPTS_MAX {
                return Err(Error::Busy);
            }

            // Decide.
            let events = folded.state.decide(command).map_err(Error::Rejected)?;
            if events.is_empty() {
                return Ok(done(folded.state, events, folded.last, None));
            }
            let (state, encoded) =
                self.prepare(&folded.state, &query, &events, &command_tag, envelope)?;

            // Wait for this program's other commands on the same events, to avoid needless conflicts.
            // If there was one, the decision is out of date.
            if turn.is_none() {
                let taken = self.take_turn(contended_items(&query, &encoded));
                let taken = tokio::time::timeout(RETRY_TIMEOUT, taken).await;
                let taken = turn.insert(taken.map_err(|_| Error::Busy)?);
                if taken.has_waited {
                    continue;
                }
            }

            // Append. Only these retries share event ids, so a success refers to this very decision.
            let last_id = encoded.last().map(|(_, event)| event.id);
            let append = ConditionalAppend {
                events: encoded,
                query: query.clone(),
                after: folded.through,
                unused_tag: Some(command_tag.clone()),
            };
            match with_retries(|| self.store.append_if(&append)).await? {
                AppendOutcome::Appended(position) => {
                    return Ok(done(state, events, Some(position), last_id));
                }
                AppendOutcome::TagUsed(position) => {
                    // A concurrent duplicate was faster, or the events of the original cannot be read.
                    self.catch_up(&mut folded, &query, Some(&command_tag))
                        .await?;
                    let id = folded.executed.map(|(_, id)| id);
                    return Ok(done(folded.state, Vec::new(), Some(position), id));
                }
                AppendOutcome::Conflict(_) => {
                    conflicts += 1;
                    backoff.pause().await;
                }
            }
        }
    }

    /// Returns the state that results from the events of a query. It reflects every command that
    /// completed before this call.
    ///
    /// # Errors
    /// [`Error::Store`], [`Error::Codec`].
    pub async fn load(&self, query: Query) -> Result<D, Error<D::Rejection>> {
        let query = self.decoder.resolve(query)?;
        let mut folded = Folded::default();
        self.catch_up(&mut folded, &query, None).await?;
        Ok(folded.state)
    }

    /// Applies the matching events up to the end of the log, and notes the event with the command's tag.
    async fn catch_up(
        &self,
        folded: &mut Folded<D>,
        query: &Query,
        command_tag: Option<&String>,
    ) -> Result<(), Error<D::Rejection>> {
        let wanted = match command_tag {
            Some(tag) => query.clone().or(QueryItem::tag(tag)),
            None => query.clone(),
        };
        loop {
            let after = folded.through;
            let page = with_retries(|| self.store.read_query(&wanted, after, PAGE)).await?;
            for event in &page.events {
                // The event of the command is in the page even if it does not belong to the state.
                let tags = event.tags();
                if command_tag.is_some_and(|tag| tags.contains(tag)) {
                    folded.executed = Some((event.position, event.id));
                    if !query.matches(&event.event_type, &tags) {
                        continue;
                    }
                }
                folded.state.evolve(&self.decoder.decode(event)?);
                folded.last = Some(event.position);
            }
            folded.through = page.through;
            if page.events.len() < PAGE {
                return Ok(());
            }
        }
    }

    /// Returns the state after some events, as a later read would build it, and the events to append.
    fn prepare(
        &self,
        state: &D,
        query: &Query,
        events: &[D::Event],
        command_tag: &str,
        envelope: &Envelope,
    ) -> Result<(D, Vec<(String, NewEvent)>), CodecError> {
        let mut state = state.clone();
        let metadata = envelope.metadata_json();
        let mut encoded = Vec::with_capacity(events.len());
        for (index, event) in events.iter().enumerate() {
            let mut tags = event.tags();
            if index + 1 == events.len() {
                tags.push(command_tag.to_owned());
            }
            let untagged = NewEvent {
                metadata: metadata.clone(),
                ..NewEvent::encode(event)?
            };
            let new = untagged.with_tags(&tags)?;

            // Decoding catches values such as NaN, which is written as `null` and cannot be read.
            let decoded = self.decoder.decode_parts(&new.event_type, &new.data);
            let decoded = decoded.map_err(CodecError::Encode)?;
            if query.matches(&new.event_type, &tags) {
                state.evolve(&decoded);
            }
            encoded.push((D::stream_of(event), new));
        }
        Ok((state, encoded))
    }

    /// Takes the locks in sorted order, which prevents deadlocks.
    async fn take_turn(&self, keys: BTreeSet<String>) -> Turn {
        let mut guards = Vec::with_capacity(keys.len());
        let mut has_waited = false;
        for key in keys {
            if let Some(guard) = self.locks.try_lock(&key) {
                guards.push(guard);
            } else {
                has_waited = true;
                guards.push(self.locks.lock(&key).await);
            }
        }
        Turn {
            _guards: guards,
            has_waited,
        }
    }
}

/// A derived `Clone` would require the events to be `Clone` too.
impl<D: Decider, S: Clone> Clone for QueryRepository<D, S> {
    fn clone(&self) -> Self {
        QueryRepository {
            store: self.store.clone(),
            decoder: self.decoder.clone(),
            locks: self.locks.clone(),
        }
    }
}

/// Returns a lock name for each item that the new events match. An item that a command only reads, such
/// as a price list, must not make all commands wait for each other.
fn contended_items(query: &Query, events: &[(String, NewEvent)]) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for (_, event) in events {
        let tags = tags_in(&event.metadata).unwrap_or_default();
        for item in query.items() {
            if item.matches(&event.event_type, &tags) {
                keys.insert(item.tags.join("\n"));
            }
        }
    }
    keys
}

fn done<D: Decider>(
    state: D,
    events: Vec<D::Event>,
    position: Option<Position>,
    event_id: Option<Uuid>,
) -> Done<D> {
    Done {
        state,
        events,
        revision: None,
        position,
        event_id,
    }
}

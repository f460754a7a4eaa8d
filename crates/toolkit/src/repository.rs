//! Load, decide, append.
//!
//! # Invariants
//! - Events are appended only at the revision on which they were decided.
//! - The id of a command's last event is fixed before anything is read. Every load looks for it, so a
//!   command is never decided on a state that already has its events.
//! - Only events that can be decoded again are appended.
//! - Snapshots are a cache. One that cannot be written or decoded only costs time.
//! - No state is kept between commands, so an erased event is absent from every later load.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::SystemTime;

use uuid::Uuid;

use crate::backoff::{Backoff, RETRY_TIMEOUT, with_retries};
use crate::stream_locks::StreamLocks;
use crate::{
    Appended, BoxError, CodecError, Decider, Decoder, Envelope, Expected, History, Loaded,
    NewEvent, Part, Position, Recorded, SavedState, Snapshot, Store, StoreError, Tagged,
};

/// The number of events that are read in one request.
pub(crate) const PAGE: usize = 2_000;

/// The maximum number of attempts for a command that keeps running into concurrency conflicts.
pub(crate) const ATTEMPTS_MAX: usize = 10;

/// The entities of one kind in a store. Clones are cheap.
///
/// Requests to an unavailable store are retried for 30 seconds, so a leader election only adds
/// latency.
pub struct Repository<D: Decider, S> {
    store: S,
    decoder: Arc<Decoder<D::Event>>,
    snapshots: Option<SnapshotPolicy<D>>,
    tags: fn(&D::Event) -> Vec<String>,
    allows_incomplete: bool,
    locks: Arc<StreamLocks>,
}

#[derive(Clone)]
struct SnapshotPolicy<D> {
    name: Arc<str>,
    every: u64,
    encode: fn(&Loaded<D>) -> serde_json::Result<Vec<u8>>,
    decode: fn(&SavedState) -> serde_json::Result<Loaded<D>>,
}

/// The result of an executed command. Its events are durable.
#[derive(Debug)]
pub struct Done<D: Decider> {
    /// The state after the command. For a duplicate, the current state.
    pub state: D,
    /// The new events. Empty if there was nothing to do, or the command is a duplicate.
    pub events: Vec<D::Event>,
    /// The revision of its last event. If there was nothing to do, that of the entity. `None` for a
    /// [`QueryDecider`](crate::QueryDecider).
    pub revision: Option<u64>,
    /// The position of its last event, which can be
    /// [awaited](crate::read_model::Projector::wait_for) in a read model. If there was nothing to
    /// do, that of the last event in the state.
    pub position: Option<Position>,
    /// The id of its last event. `None` if there was nothing to do, or if it can no longer be read.
    pub event_id: Option<Uuid>,
}

/// The reason why a command was not executed, or an entity was not loaded. Nothing was written,
/// except possibly with [`StoreError::Unavailable`].
#[derive(Debug, thiserror::Error)]
pub enum Error<R> {
    /// The decider rejected the command.
    #[error("{0}")]
    Rejected(R),
    /// The entity is not at [`Envelope::if_revision`]. Show the current state to the sender.
    #[error("the entity has changed since it was read")]
    Stale,
    /// The command had ten concurrency conflicts, or waited 30 seconds for other commands on the
    /// same entity. Retry later.
    #[error("too many concurrent changes to the entity")]
    Busy,
    /// Events of this stream were truncated or deleted, have expired, or were not imported, and no snapshot
    /// covers them. See [`Repository::allow_incomplete`].
    #[error("the history of {0} is incomplete, because events were removed or hidden")]
    Incomplete(String),
    /// The store rejected the request, or is unavailable.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An event does not match its Rust type.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

impl<D: Decider, S: Store> Repository<D, S> {
    /// Creates a repository on this store.
    ///
    /// # Panics
    /// As [`Decoder::new`].
    pub fn new(store: S) -> Self {
        let decoder = Arc::new(Decoder::new(D::upcasts()));
        Repository {
            store,
            decoder,
            snapshots: None,
            tags: |_| Vec::new(),
            allows_incomplete: false,
            locks: Arc::default(),
        }
    }

    /// Saves a snapshot, in the background, after a command that had to read more than `every` events.
    #[must_use]
    pub fn snapshots(mut self, every: u64) -> Self
    where
        D: Snapshot,
    {
        let name = format!("{}.v{}", D::NAME, D::VERSION).into();
        self.snapshots = Some(SnapshotPolicy {
            name,
            every,
            encode: Loaded::to_snapshot,
            decode: Loaded::from_snapshot,
        });
        self
    }

    /// Uses the remaining events of a stream that lacks some, instead of failing with [`Error::Incomplete`]. A
    /// duplicate whose last event is missing may then be executed again.
    #[must_use]
    pub fn allow_incomplete(mut self) -> Self {
        self.allows_incomplete = true;
        self
    }

    /// Writes each event with its tags, so that a [`QueryDecider`](crate::QueryDecider) can depend on it.
    #[must_use]
    pub fn tagged(mut self) -> Self
    where
        D::Event: Tagged,
    {
        self.tags = Tagged::tags;
        self
    }

    /// Loads an entity, decides, and appends with optimistic concurrency. After a conflict, it
    /// decides again on the latest state.
    ///
    /// # Errors
    /// See [`Error`]. After [`StoreError::Unavailable`], or if the future is cancelled, the command
    /// may have been executed. To retry safely, use [`Repository::execute_once`].
    pub async fn execute(
        &self,
        id: &str,
        command: &D::Command,
    ) -> Result<Done<D>, Error<D::Rejection>> {
        self.execute_with(id, command, &Envelope::default()).await
    }

    /// Like [`Repository::execute`], but idempotent. If a command with this id has already appended
    /// to this entity, nothing is decided, and the result has the original revision and position.
    ///
    /// A command that was rejected or had nothing to do leaves no trace, so it is decided again.
    /// With snapshots, deduplication is guaranteed only for the latest 256 commands of an entity.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn execute_once(
        &self,
        id: &str,
        command_id: Uuid,
        command: &D::Command,
    ) -> Result<Done<D>, Error<D::Rejection>> {
        self.execute_with(id, command, &Envelope::once(command_id))
            .await
    }

    /// Like [`Repository::execute`], with an id, a condition or metadata.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn execute_with(
        &self,
        id: &str,
        command: &D::Command,
        envelope: &Envelope,
    ) -> Result<Done<D>, Error<D::Rejection>> {
        self.execute_command(id, command, envelope, || async { Ok(Vec::new()) })
            .await
    }

    /// Like [`Repository::execute_with`], atomically with a command for another entity of the same
    /// store. The result and [`Envelope::if_revision`] refer to this entity. The position covers
    /// the events of both.
    ///
    /// If this entity has nothing to do, the other does nothing either. If only the other has nothing to do, it is
    /// not part of the append, and may have changed by then.
    ///
    /// # Errors
    /// See [`Error`]. If both reject, the rejection is that of this entity.
    pub async fn execute_both<E: Decider<Rejection: Into<D::Rejection>>>(
        &self,
        id: &str,
        command: &D::Command,
        (others, other_id, other_command): (&Repository<E, S>, &str, &E::Command),
        envelope: &Envelope,
    ) -> Result<Done<D>, Error<D::Rejection>> {
        let stream = &E::stream(other_id);
        let decide_other = || async move {
            let loaded = others.load_stream(stream).await?;
            others.save_if_due(stream, loaded.replayed);
            let events = loaded
                .state
                .decide(other_command)
                .map_err(|rejection| Error::Rejected(rejection.into()))?;
            if events.is_empty() {
                return Ok(Vec::new());
            }
            let (_, part) = others.prepare(
                stream,
                &loaded.state,
                loaded.revision,
                &events,
                Uuid::new_v4(),
                envelope,
            )?;
            Ok(vec![part])
        };
        self.execute_command(id, command, envelope, decide_other)
            .await
    }

    /// Executes a command. `decide_other` returns additional parts for the append. It runs before
    /// each read of this entity, so that if it has seen the effects of a duplicate of this command,
    /// the read finds that duplicate.
    async fn execute_command<F: Future<Output = Result<Vec<Part>, Error<D::Rejection>>>>(
        &self,
        id: &str,
        command: &D::Command,
        envelope: &Envelope,
        decide_other: impl Fn() -> F,
    ) -> Result<Done<D>, Error<D::Rejection>> {
        let stream = D::stream(id);

        // Derive the id of the last event from the command id, so that a duplicate can find it.
        let last_id = match envelope.id {
            Some(command_id) => Uuid::new_v5(&command_id, stream.as_bytes()),
            None => Uuid::new_v4(),
        };

        // Serialize this program's commands on the stream, to avoid needless conflicts.
        let _guard = tokio::time::timeout(RETRY_TIMEOUT, self.locks.lock(&stream))
            .await
            .map_err(|_| Error::Busy)?;

        let mut other = decide_other().await;
        let (mut loaded, mut page) = self.first_page(&stream).await?;
        let mut backoff = Backoff::short();
        for attempt in 0.. {
            // Bring the state up to date. If it contains this command's last event, the command is
            // a duplicate. This check also follows the final conflict.
            if let Some(place) = self.replay(&stream, &mut loaded, page, last_id).await? {
                return Ok(Done::at(place, last_id, loaded.state, Vec::new()));
            }
            if attempt == ATTEMPTS_MAX {
                break;
            }

            // Check the sender's precondition, and decide.
            if envelope.if_revision.is_some() && envelope.if_revision != loaded.revision {
                return Err(Error::Stale);
            }
            let events = loaded.state.decide(command).map_err(Error::Rejected)?;
            if events.is_empty() {
                return Ok(Done {
                    state: loaded.state,
                    events,
                    revision: loaded.revision,
                    position: loaded.position,
                    event_id: None,
                });
            }

            // Append at the revision on which the decision was made. An error of the other entity
            // matters only now that this one has events.
            let (state, part) = self.prepare(
                &stream,
                &loaded.state,
                loaded.revision,
                &events,
                last_id,
                envelope,
            )?;
            let mut parts = other?;
            parts.push(part);
            match with_retries(|| self.store.append(&parts)).await {
                Ok(place) => {
                    self.save_if_due(&stream, loaded.replayed);
                    return Ok(Done::at(place, last_id, state, events));
                }
                Err(StoreError::Conflict(_)) => backoff.pause().await,
                Err(error) => return Err(error.into()),
            }

            // Another writer appended first. Read its events, and try again.
            other = decide_other().await;
            page = self.page_after(&stream, loaded.revision).await?;
        }
        Err(Error::Busy)
    }

    /// Loads an entity. The state reflects every command that completed before this call.
    ///
    /// # Errors
    /// [`Error::Incomplete`], [`Error::Store`], [`Error::Codec`].
    pub async fn load(&self, id: &str) -> Result<Loaded<D>, Error<D::Rejection>> {
        self.load_stream(&D::stream(id)).await
    }

    /// Loads an entity as of a point in time, inclusive, by the clock of the store. Snapshots are
    /// not used.
    ///
    /// # Errors
    /// [`Error::Incomplete`], [`Error::Store`], [`Error::Codec`].
    pub async fn load_at(
        &self,
        id: &str,
        at: SystemTime,
    ) -> Result<Loaded<D>, Error<D::Rejection>> {
        let stream = D::stream(id);
        let mut loaded = Loaded::default();
        let fold = |event: Recorded| {
            if event.created > at {
                return Ok(ControlFlow::Break(()));
            }
            self.fold(&mut loaded, &event).map(ControlFlow::Continue)
        };
        let page = self.page_after(&stream, None).await?;
        let visited = self.visit(&stream, page, fold).await?;
        loaded.is_incomplete = visited.is_incomplete;
        Ok(loaded)
    }

    /// Returns all events of an entity, oldest first: as the program sees them, and as they are stored.
    /// Erased events are omitted.
    ///
    /// # Errors
    /// [`Error::Incomplete`], [`Error::Store`], [`Error::Codec`].
    pub async fn history(
        &self,
        id: &str,
    ) -> Result<Vec<(D::Event, Recorded)>, Error<D::Rejection>> {
        let stream = D::stream(id);
        let mut events = Vec::new();
        let keep = |event: Recorded| {
            if !event.is_erased() {
                events.push((self.decoder.decode(&event)?, event));
            }
            Ok(ControlFlow::Continue(()))
        };
        let page = self.page_after(&stream, None).await?;
        self.visit(&stream, page, keep).await?;
        Ok(events)
    }

    async fn load_stream<R>(&self, stream: &str) -> Result<Loaded<D>, Error<R>> {
        let (mut loaded, page) = self.first_page(stream).await?;
        self.replay(stream, &mut loaded, page, Uuid::nil()).await?;
        Ok(loaded)
    }

    /// Returns the state after some events, and the append that writes them after `revision`.
    fn prepare(
        &self,
        stream: &str,
        state: &D,
        revision: Option<u64>,
        events: &[D::Event],
        last_id: Uuid,
        envelope: &Envelope,
    ) -> Result<(D, Part), CodecError> {
        let mut state = state.clone();
        let metadata = envelope.metadata_json();
        let mut encoded = Vec::with_capacity(events.len());
        for event in events {
            let tags = (self.tags)(event);
            let mut event = NewEvent {
                metadata: metadata.clone(),
                ..NewEvent::encode(event)?
            };
            if !tags.is_empty() {
                event = event.with_tags(&tags)?;
            }

            // Apply the event as a later load would decode it. This catches values such as NaN,
            // which is written as `null` and would make the entity unloadable.
            let decoded = self.decoder.decode_parts(&event.event_type, &event.data);
            state.evolve(&decoded.map_err(CodecError::Encode)?);
            encoded.push(event);
        }
        encoded.last_mut().expect("there are events").id = last_id;
        Ok((state, Part::new(stream, Expected::at(revision), encoded)))
    }

    /// Returns the state of the latest snapshot, or the default, and the first page of events after
    /// it.
    async fn first_page(&self, stream: &str) -> Result<(Loaded<D>, History), StoreError> {
        if let Some(policy) = &self.snapshots {
            let (saved, page) =
                with_retries(|| self.store.load_snapshot(stream, &policy.name, PAGE)).await?;
            match saved.as_ref().map(policy.decode).transpose() {
                Ok(loaded) => return Ok((loaded.unwrap_or_default(), page)),
                Err(error) => {
                    tracing::warn!(stream, %error, "ignoring a snapshot that cannot be decoded; increment Snapshot::VERSION")
                }
            }
        }
        Ok((Loaded::default(), self.page_after(stream, None).await?))
    }

    async fn page_after(&self, stream: &str, revision: Option<u64>) -> Result<History, StoreError> {
        let from = revision.map_or(0, |last| last + 1);
        with_retries(|| self.store.read_history(stream, from, PAGE)).await
    }

    /// Applies a page and all later ones. Returns the revision and position of the event with the
    /// id `wanted`, if the state includes it.
    async fn replay<R>(
        &self,
        stream: &str,
        loaded: &mut Loaded<D>,
        mut page: History,
        wanted: Uuid,
    ) -> Result<Option<Appended>, Error<R>> {
        // A snapshot of an incomplete state stays incomplete.
        page.is_incomplete |= loaded.is_incomplete;
        let mut found = loaded.find(wanted);
        let fold = |event: Recorded| {
            if event.id == wanted {
                found = Some(place(&event));
            }
            self.fold(loaded, &event).map(ControlFlow::Continue)
        };
        let visited = self.visit(stream, page, fold).await?;
        if visited.is_incomplete {
            loaded.is_incomplete = true;
            // An append must expect the last revision, even if that event is missing.
            loaded.revision = loaded.revision.max(visited.last_revision);
        }
        Ok(found)
    }

    fn fold(&self, loaded: &mut Loaded<D>, event: &Recorded) -> Result<(), CodecError> {
        if !event.is_erased() {
            loaded.state.evolve(&self.decoder.decode(event)?);
        }
        loaded.advance(event.id, place(event));
        loaded.replayed += 1;
        Ok(())
    }

    /// Calls `each` for the events of a page and of all later pages, until it returns `Break`. Returns the last
    /// page without its events. It is incomplete if any page was.
    async fn visit<R>(
        &self,
        stream: &str,
        mut page: History,
        mut each: impl FnMut(Recorded) -> Result<ControlFlow<()>, CodecError>,
    ) -> Result<History, Error<R>> {
        loop {
            let is_incomplete = page.is_incomplete;
            if is_incomplete && !self.allows_incomplete {
                return Err(Error::Incomplete(stream.to_owned()));
            }
            let events = std::mem::take(&mut page.events);
            let is_last = events.len() < PAGE;
            let revision = events.last().map(|last| last.revision);
            for event in events {
                if each(event)?.is_break() {
                    return Ok(page);
                }
            }
            if is_last {
                return Ok(page);
            }
            page = self.page_after(stream, revision).await?;
            page.is_incomplete |= is_incomplete;
        }
    }

    /// Saves a snapshot in the background, if a load has read too many events.
    pub(crate) fn save_if_due(&self, stream: &str, replayed: u64) {
        let policy = match &self.snapshots {
            Some(policy) if replayed > policy.every => policy.clone(),
            Some(_) | None => return,
        };
        let repository = self.clone();
        let stream = stream.to_owned();
        tokio::spawn(async move {
            if let Err(error) = repository.save(&stream, &policy).await {
                tracing::warn!(stream, %error, "failed to save a snapshot; the next command will retry");
            }
        });
    }

    /// Reloads the entity, and saves a snapshot. The command's own state cannot be used: two
    /// concurrent commands with the same id both succeed, but only the events of one are stored.
    async fn save(&self, stream: &str, policy: &SnapshotPolicy<D>) -> Result<(), BoxError> {
        let loaded = self.load_stream::<Infallible>(stream).await?;
        if let Some(through) = loaded.revision
            && loaded.replayed > policy.every
        {
            let saved = SavedState {
                through,
                state: (policy.encode)(&loaded)?.into(),
            };
            with_retries(|| {
                self.store
                    .save_snapshot(stream, &policy.name, saved.clone())
            })
            .await?;
        }
        Ok(())
    }
}

/// A derived `Clone` would require the events to be `Clone` too.
impl<D: Decider, S: Clone> Clone for Repository<D, S> {
    fn clone(&self) -> Self {
        Repository {
            store: self.store.clone(),
            decoder: self.decoder.clone(),
            snapshots: self.snapshots.clone(),
            tags: self.tags,
            allows_incomplete: self.allows_incomplete,
            locks: self.locks.clone(),
        }
    }
}

impl<D: Decider> Done<D> {
    fn at(place: Appended, id: Uuid, state: D, events: Vec<D::Event>) -> Self {
        Done {
            state,
            events,
            revision: Some(place.revision),
            position: Some(place.position),
            event_id: Some(id),
        }
    }
}

fn place(event: &Recorded) -> Appended {
    Appended {
        revision: event.revision,
        position: event.position,
    }
}

//! The event store as the consensus library's state machine.
//!
//! One task applies committed entries in order. The store's mark advances in the same write as each
//! entry's effects, so an entry is applied exactly once despite crashes. Entries that were applied
//! but not flushed are reapplied from the log at the next start.
//!
//! Entries are applied on a blocking thread. The exception is a single small entry that needs no
//! disk access, for which waking another thread would take longer than applying it.
//!
//! A node cannot continue after a failure to apply, because replicas would diverge. Any error here
//! ends the process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annals_core::{Batch, Command, Outcome};
use annals_store::{Mark, Store};
use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, alias};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::blocking;
use crate::codec::{self, EncodedMembership};
use crate::log::placeholder;
use crate::log::store::LogStore;
use crate::observer::Observer;
use crate::state::event_store::{CatchUp, EventStore, SnapshotStorage};
use crate::stop_process::stop_process;
use crate::types::{Applied, Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};

/// The most entries that are applied in one blocking task.
const CHUNK: usize = 64;

/// The largest entry that is applied inline. Applying this many bytes takes a tenth of a
/// millisecond, even with the smallest events.
const INLINE_BYTES_MAX: usize = 4 * 1024;

/// The consensus library, driving the state machine.
pub(crate) type Raft<M = StateMachine> = openraft::Raft<TypeConfig, M>;

pub(crate) type Snapshot<C = annals_store::CatchUp> =
    alias::SnapshotOf<TypeConfig, SnapshotData<C>>;

/// The data that accompanies a snapshot inside one process.
pub(crate) enum SnapshotData<C = annals_store::CatchUp> {
    /// Everything up to `position` is in the node's store.
    Pointer { position: u64, residue: Bytes },
    /// The state that a follower has pulled, ready to replace its current one.
    Pulled {
        catch_up: Box<C>,
        position: u64,
        residue: Bytes,
    },
}

/// The state machine. Clones share it; only one of them applies.
pub(crate) struct StateMachine<S = Store, L = LogStore> {
    shared: Arc<Shared<S, L>>,
}

impl<S, L> Clone for StateMachine<S, L> {
    fn clone(&self) -> Self {
        StateMachine {
            shared: self.shared.clone(),
        }
    }
}

struct Shared<S, L> {
    me: u64,
    store: S,
    log: L,
    observer: Arc<dyn Observer>,
    membership: Mutex<AppliedMembership>,
    /// The number of applied entries. Indexes start at 0, so this is also the next index.
    applied: watch::Sender<u64>,
    applied_bytes: AtomicU64,
    /// Set when this node's removal from the membership is applied.
    removed: watch::Sender<bool>,
}

/// The applied membership, and its encoding for the mark of each entry.
struct AppliedMembership {
    stored: StoredMembership,
    encoded: EncodedMembership,
}

impl AppliedMembership {
    fn new(stored: StoredMembership) -> Self {
        AppliedMembership {
            encoded: EncodedMembership::from(&stored),
            stored,
        }
    }
}

impl<S: EventStore, L: SnapshotStorage> StateMachine<S, L> {
    /// Creates the state machine of node `me` over an open store.
    ///
    /// # Errors
    /// The store's mark cannot be read.
    pub(crate) fn new(
        me: u64,
        store: S,
        log: L,
        observer: Arc<dyn Observer>,
        removed: watch::Sender<bool>,
    ) -> io::Result<Self> {
        let (applied, membership) = match store.mark() {
            Some(mark) => {
                let (applied, membership) = codec::decode_mark(&mark.opaque)?;
                (applied.index() + 1, membership)
            }
            None => (0, StoredMembership::default()),
        };
        Ok(StateMachine {
            shared: Arc::new(Shared {
                me,
                store,
                log,
                observer,
                membership: Mutex::new(AppliedMembership::new(membership)),
                applied: watch::Sender::new(applied),
                applied_bytes: AtomicU64::new(0),
                removed,
            }),
        })
    }

    /// Rebuilds the snapshot at startup if it is older than the durable state.
    ///
    /// After a crash the state can be ahead of both snapshot and log. An entry that a quorum has
    /// can be applied, and even flushed, before it is in this node's own log, and a catch-up
    /// replaces the state before its snapshot is stored. The log then starts after the state, and a
    /// follower that needs earlier entries could only be offered a snapshot that ends too early.
    pub(crate) async fn bring_snapshot_up_to_date(&self) -> io::Result<()> {
        let Some(mark) = self.shared.store.mark() else {
            return Ok(());
        };
        let included = match self.shared.log.snapshot() {
            Some(encoded) => codec::decode_snapshot(&encoded)?.0.last_log_id,
            None => None,
        };
        if included.is_none_or(|included| included.index() < mark.index) {
            self.clone().build_snapshot().await?;
        }
        Ok(())
    }

    /// Applies entries that have their batches, and responds to whoever waits for them.
    async fn apply_and_respond(
        &self,
        mut entries: Vec<EntryResponder<TypeConfig>>,
    ) -> io::Result<()> {
        // Fast path: apply a single small entry inline.
        if let [(entry, responder)] = &mut entries[..]
            && let Some(outcomes) = self.shared.try_apply(entry)
        {
            if let Some(responder) = responder.take() {
                responder.send(Applied(outcomes));
            }
            return Ok(());
        }

        // The store blocks; the runtime's threads must not.
        let shared = self.shared.clone();
        let apply = move || {
            for (entry, responder) in entries {
                let outcomes = shared.apply(entry);
                if let Some(responder) = responder {
                    responder.send(Applied(outcomes));
                }
            }
        };
        blocking::run(apply).await.map_err(io::Error::other)
    }

    /// The store to which entries are applied.
    pub(crate) fn store(&self) -> &S {
        &self.shared.store
    }

    /// The log beside which the snapshot is kept.
    pub(crate) fn log(&self) -> &L {
        &self.shared.log
    }

    /// Watches the number of applied entries.
    pub(crate) fn watch_applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    /// Bytes of all batches applied since the start.
    pub(crate) fn applied_bytes(&self) -> u64 {
        self.shared.applied_bytes.load(Ordering::Relaxed)
    }
}

impl<S: EventStore, L: SnapshotStorage> Shared<S, L> {
    fn apply(&self, entry: Entry) -> Vec<Outcome> {
        let log_id = entry.log_id;
        let mut bytes = 0;
        let mut contents = Contents::default();
        let batch = match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(payload) => {
                bytes = payload.batch.len();
                let batch = decode(&log_id, payload.batch);
                contents = Contents::of(&batch, payload.arrived);
                Some(batch)
            }
            EntryPayload::Membership(membership) => {
                let is_member =
                    |membership: &StoredMembership| membership.get_node(&self.me).is_some();
                let stored = StoredMembership::new(Some(log_id), membership);
                let leaves = !is_member(&stored);
                let before =
                    std::mem::replace(&mut *self.membership.lock(), AppliedMembership::new(stored));
                if leaves && is_member(&before.stored) {
                    self.removed.send_replace(true);
                }
                None
            }
        };
        let started = Instant::now();
        match self.store.apply(self.mark(&log_id), batch) {
            Ok(outcomes) => {
                self.applied(&log_id, bytes, started.elapsed(), contents);
                outcomes
            }
            Err(error) => stop_process(
                &format!("entry {} could not be applied", log_id.index()),
                &error,
            ),
        }
    }

    /// Applies an entry if that does not block. Otherwise returns none, and the entry is still
    /// to be applied.
    fn try_apply(&self, entry: &Entry) -> Option<Vec<Outcome>> {
        let EntryPayload::Normal(payload) = &entry.payload else {
            return None;
        };
        let log_id = &entry.log_id;
        let bytes = payload.batch.len();
        if bytes > INLINE_BYTES_MAX {
            return None;
        }
        let batch = decode(log_id, payload.batch.clone());
        let contents = Contents::of(&batch, payload.arrived);
        let started = Instant::now();
        match self.store.try_apply(self.mark(log_id), batch) {
            Ok(outcomes) => {
                let outcomes = outcomes?;
                self.applied(log_id, bytes, started.elapsed(), contents);
                Some(outcomes)
            }
            Err(error) => stop_process(
                &format!("entry {} could not be applied", log_id.index()),
                &error,
            ),
        }
    }

    fn mark(&self, log_id: &LogId) -> Mark {
        Mark {
            index: log_id.index(),
            opaque: codec::encode_mark(log_id, &self.membership.lock().encoded),
        }
    }

    /// Notifies watchers and the observer that an entry was applied.
    fn applied(&self, log_id: &LogId, bytes: usize, took: Duration, contents: Contents) {
        self.applied_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
        if contents.events > 0 {
            self.observer.applied(took, contents.events);
        }
        if let Some(arrived) = contents.client_write_arrived {
            self.observer
                .client_write_applied(arrived.elapsed(), contents.client_events);
        }
        self.applied.send_replace(log_id.index() + 1);
    }

    /// Returns the durable state, which becomes the current snapshot. Flushes if there is none
    /// yet.
    fn durable(&self) -> io::Result<(SnapshotMeta, u64, Bytes)> {
        let durable = match self.store.durable().map_err(io::Error::other)? {
            Some(durable) => durable,
            None => {
                self.store.flush().map_err(io::Error::other)?;
                self.store
                    .durable()
                    .map_err(io::Error::other)?
                    .ok_or_else(|| {
                        io::Error::other("nothing was applied yet, so there is no snapshot")
                    })?
            }
        };
        let (applied, membership) = codec::decode_mark(&durable.mark.opaque)?;
        let meta = SnapshotMeta {
            last_log_id: Some(applied),
            last_membership: membership,
        };
        Ok((meta, durable.position.get(), durable.residue))
    }
}

fn decode(log_id: &LogId, batch: Bytes) -> Batch {
    Batch::decode(batch).unwrap_or_else(|error| {
        stop_process(
            &format!("committed entry {} is not a valid batch", log_id.index()),
            &error,
        )
    })
}

/// What the observer is told about a batch.
#[derive(Clone, Copy, Default)]
struct Contents {
    events: usize,
    /// The part of `events` that clients have written.
    client_events: usize,
    /// The time at which the batch arrived, if it has a client's write.
    client_write_arrived: Option<Instant>,
}

impl Contents {
    fn of(batch: &Batch, arrived: Instant) -> Contents {
        let commands = || batch.proposals.iter().map(|proposal| &proposal.command);
        let has_client_write = commands().any(is_client_write);
        let client_writes = commands().filter(|command| is_client_write(command));
        Contents {
            events: commands().map(events).sum(),
            client_events: client_writes.map(events).sum(),
            client_write_arrived: has_client_write.then_some(arrived),
        }
    }
}

fn events(command: &Command) -> usize {
    match command {
        Command::Append(append) => append.events.len(),
        Command::Import(import) => import.events.len(),
        Command::Project(step) => step.emitted.len() + step.results.len(),
        Command::Delete { .. } | Command::Tombstone { .. } => 1,
        Command::Housekeeping(_) => 0,
    }
}

/// True for the writes of applications. Checkpoints and reports go to system streams.
fn is_client_write(command: &Command) -> bool {
    match command {
        Command::Append(append) => append
            .targets
            .iter()
            .any(|target| !target.stream.is_system()),
        Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => !stream.is_system(),
        Command::Import(_) | Command::Project(_) | Command::Housekeeping(_) => false,
    }
}

impl<S: EventStore, L: SnapshotStorage> RaftStateMachine<TypeConfig> for StateMachine<S, L> {
    type SnapshotData = SnapshotData<S::CatchUp>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        match self.shared.store.mark() {
            Some(mark) => {
                let (applied, membership) = codec::decode_mark(&mark.opaque)?;
                Ok((Some(applied), membership))
            }
            None => Ok((None, StoredMembership::default())),
        }
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut log = self.shared.log.clone();
        let mut chunks = entries.ready_chunks(CHUNK);
        while let Some(chunk) = chunks.next().await {
            let mut pending: Vec<_> = chunk.into_iter().collect::<Result<_, _>>()?;
            while !pending.is_empty() {
                let real = placeholder::take_real(&mut pending, &mut log).await?;
                self.apply_and_respond(real).await?;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: Self::SnapshotData,
    ) -> Result<(), io::Error> {
        let SnapshotData::Pulled {
            catch_up,
            position,
            residue,
        } = data
        else {
            return Err(io::Error::other(
                "the snapshot holds no data: the state is older than the snapshot that was made of it",
            ));
        };
        let last = meta
            .last_log_id
            .ok_or_else(|| io::Error::other("the snapshot includes no entry"))?;
        let encoded = codec::encode_snapshot(meta, position, &residue);
        let membership = AppliedMembership::new(meta.last_membership.clone());
        let mark = Mark {
            index: last.index(),
            opaque: codec::encode_mark(&last, &membership.encoded),
        };

        // Replace the state, then store the snapshot. After a crash between the two,
        // `bring_snapshot_up_to_date` rebuilds the snapshot.
        let finish = move || catch_up.finish(mark, &residue);
        blocking::run(finish)
            .await
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;

        self.shared.log.save_snapshot(encoded).await?;
        *self.shared.membership.lock() = membership;
        self.shared.applied.send_replace(last.index() + 1);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<S::CatchUp>>, io::Error> {
        let Some(encoded) = self.shared.log.snapshot() else {
            return Ok(None);
        };
        let (meta, position, residue) = codec::decode_snapshot(&encoded)?;
        Ok(Some(Snapshot {
            meta,
            snapshot: SnapshotData::Pointer { position, residue },
        }))
    }
}

impl<S: EventStore, L: SnapshotStorage> RaftSnapshotBuilder<TypeConfig> for StateMachine<S, L> {
    type SnapshotData = SnapshotData<S::CatchUp>;

    async fn build_snapshot(&mut self) -> Result<Snapshot<S::CatchUp>, io::Error> {
        let shared = self.shared.clone();
        let (meta, position, residue) = blocking::run(move || shared.durable())
            .await
            .map_err(io::Error::other)??;
        self.shared
            .log
            .save_snapshot(codec::encode_snapshot(&meta, position, &residue))
            .await?;
        Ok(Snapshot {
            meta,
            snapshot: SnapshotData::Pointer { position, residue },
        })
    }
}

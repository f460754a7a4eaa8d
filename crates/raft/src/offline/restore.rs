//! Builds a data directory from the records of a backup, for a new single-node cluster.
//!
//! The records are ingested into the state as in a catch-up. The node also needs three things to
//! continue from there: an empty log that continues after one placeholder entry, which stands for
//! the restored history and names the only member; a matching snapshot, for nodes that are added
//! later; and its own identity. Nothing is inherited from the original cluster, so its nodes and
//! this one never mistake each other for peers.
//!
//! Before the directory is completed, the restore can apply commands of its own ([`RestoredState`]).
//! Each is one more entry that the placeholder stands for.
//!
//! The directory contains the file `restoring` from the start until everything is durable. No node
//! starts on it meanwhile, and another attempt starts from scratch.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use annals_core::projection::{Id, Registry};
use annals_core::{Append, Batch, Command, Outcome, Position, Proposal, Timestamp};
use annals_store::{CatchUp, CatchUpError, ChainHash, Mark, Options, Store};
use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use uuid::Uuid;

use crate::codec::{self, EncodedMembership, LogIdForm};
use crate::error::OpenError;
use crate::identity::lineage::Lineage;
use crate::identity::{Identity, write_durably};
use crate::log::store::LogStore;
use crate::log::witness::Witness;
use crate::types::{LogId, Membership, NodeInfo, SnapshotMeta, StoredMembership, Vote};

const MARKER: &str = "restoring";

/// The only node of the new cluster.
const NODE: u64 = 1;

/// The entry that stands for the restored records, and that names the only member.
const BEFORE: LogIdForm = LogIdForm {
    term: 1,
    node: NODE,
    index: 1,
};

/// The names that an unfinished directory may hold, besides `state-*` and temporary files.
const OURS: [&str; 7] = [
    "LOCK",
    "identity",
    "peers",
    "HEAD",
    "log",
    "CURRENT_STATE",
    MARKER,
];

/// A restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory is not empty.
    #[error("the directory {} is not empty (it has {found}): restore into a new one", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The name of one file in it.
        found: String,
    },
    /// Another process uses it.
    #[error("the directory {} is in use by another process", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The disk failed.
    #[error("cannot write to {}", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The log or the witness cannot be created.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// The state cannot be created.
    #[error(transparent)]
    Store(#[from] annals_store::OpenError),
    /// The records do not form a valid log.
    #[error(transparent)]
    Records(#[from] CatchUpError),
    /// The restored state cannot be read back.
    #[error(transparent)]
    State(#[from] annals_store::Error),
}

/// A restore in progress. If it is dropped, the directory stays marked as unfinished.
#[derive(Debug)]
pub struct Restoration {
    data: PathBuf,
    store: Store,
    catch_up: CatchUp,
    _lock: File,
}

/// A state that has all restored records and views, and to which commands can be applied. If it is
/// dropped, the directory stays marked as unfinished.
#[derive(Debug)]
pub struct RestoredState {
    data: PathBuf,
    store: Store,
    identity: Identity,
    membership: StoredMembership,
    /// The last entry that the state has applied.
    applied: LogId,
    restored: Restored,
    _lock: File,
}

/// The result of a completed restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The new cluster.
    pub cluster: Uuid,
    /// The position of the latest restored event. Those of [`RestoredState::apply`] follow it.
    pub position: Position,
    /// The chain hash at that position.
    pub chain_hash: ChainHash,
}

/// True if a restore into this directory was started and not finished.
pub(crate) fn is_unfinished(data: &Path) -> bool {
    data.join(MARKER).exists()
}

impl Restoration {
    /// Starts a restore into an empty directory, which is created if necessary. The remains of an
    /// earlier attempt are removed. `what` is written to the marker file, for operators.
    ///
    /// # Errors
    /// [`RestoreError`]. Existing data is left untouched.
    pub fn start(data: &Path, what: &str) -> Result<Restoration, RestoreError> {
        let io = |source| RestoreError::Io {
            path: data.to_owned(),
            source,
        };
        crate::data_directory::create(data).map_err(io)?;
        if !is_unfinished(data)
            && let Some(found) = first_entry_in(data).map_err(io)?
        {
            return Err(RestoreError::NotEmpty {
                path: data.to_owned(),
                found,
            });
        }
        let lock = File::create(data.join("LOCK")).map_err(io)?;
        if lock.try_lock().is_err() {
            return Err(RestoreError::InUse {
                path: data.to_owned(),
            });
        }
        write_durably(data, MARKER, format!("{what}\n").as_bytes()).map_err(io)?;
        remove_attempt(data).map_err(io)?;
        let store = Store::open(data, Options::default())?;
        let catch_up = store.begin_catch_up()?;
        Ok(Restoration {
            data: data.to_owned(),
            store,
            catch_up,
            _lock: lock,
        })
    }

    /// The position of the last ingested record.
    pub fn position(&self) -> Position {
        self.catch_up.position()
    }

    /// The chain hash at that position.
    pub fn chain_hash(&self) -> ChainHash {
        self.catch_up.chain()
    }

    /// Ingests the next records, in their stored encoding. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`]: this attempt has failed and cannot continue.
    pub fn ingest(&mut self, records: Vec<Bytes>) -> Result<(), RestoreError> {
        Ok(self.catch_up.ingest(records)?)
    }

    /// Makes projections resume from the registry of a backup that ends at `saved_at`. Call it
    /// after the last record, which must not be before that position. The `discarded` projections
    /// start without views instead.
    pub fn restore_registry(&mut self, saved: &Registry, saved_at: Position, discarded: &[Id]) {
        self.catch_up.restore_registry(saved, saved_at, discarded);
    }

    /// Ingests views that were saved with that registry, in their stored encoding, except those of
    /// the same `discarded` projections. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`]: this attempt has failed and cannot continue.
    pub fn restore_views(
        &mut self,
        saved: Vec<(Bytes, Bytes)>,
        discarded: &[Id],
    ) -> Result<(), RestoreError> {
        Ok(self.catch_up.restore_views(saved, discarded)?)
    }

    /// The projections that the new cluster starts with.
    pub fn projections(&self) -> Registry {
        self.catch_up.restored_registry()
    }

    /// Ends the ingestion, for a node at this `host:port`, the only member of a new cluster. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`]: this attempt has failed and cannot continue.
    pub fn into_state(self, address: &str) -> Result<RestoredState, RestoreError> {
        let Restoration {
            data,
            store,
            catch_up,
            _lock,
        } = self;
        let identity = Identity {
            cluster: Uuid::new_v4(),
            node: NODE,
            incarnation: Uuid::new_v4(),
            lineage: Lineage::default(),
        };
        let membership = membership(identity, address).map_err(|source| RestoreError::Io {
            path: data.clone(),
            source,
        })?;
        let restored = Restored {
            cluster: identity.cluster,
            position: catch_up.position(),
            chain_hash: catch_up.chain(),
        };

        let applied = LogId::from(BEFORE);
        catch_up.finish_alone(mark_at(applied, &membership))?;
        Ok(RestoredState {
            data,
            store,
            identity,
            membership,
            applied,
            restored,
            _lock,
        })
    }
}

impl RestoredState {
    /// The store, for reads.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Applies a proposal at the current time, as the leader of the new cluster would. No admission
    /// gate checks it. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`]: this attempt has failed and cannot continue.
    pub fn apply(&mut self, proposal: Proposal) -> Result<Outcome, RestoreError> {
        self.apply_stamped(proposal, self.store.now())
    }

    /// Like [`RestoredState::apply`], but the events get the time of the latest event. So they do not
    /// prevent an import from keeping the timestamps of later events.
    ///
    /// # Errors
    /// As for [`RestoredState::apply`].
    pub fn append_undated(&mut self, append: Append) -> Result<Outcome, RestoreError> {
        // The store raises the stamp, because times never decrease along the log.
        self.apply_stamped(
            Proposal::of_node(Command::Append(append)),
            Timestamp::default(),
        )
    }

    fn apply_stamped(
        &mut self,
        proposal: Proposal,
        stamped: Timestamp,
    ) -> Result<Outcome, RestoreError> {
        self.applied = LogId::from(LogIdForm {
            index: self.applied.index() + 1,
            ..BEFORE
        });
        let batch = Batch {
            stamped,
            proposals: vec![proposal],
        };
        let mark = mark_at(self.applied, &self.membership);
        let mut outcomes = self.store.apply(mark, Some(batch))?;
        Ok(outcomes.pop().expect("each command has an outcome"))
    }

    /// Completes the directory. Everything is durable on return.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub async fn finish(self) -> Result<Restored, RestoreError> {
        let RestoredState {
            data,
            store,
            identity,
            membership,
            applied,
            restored,
            _lock,
        } = self;
        let io = |source| RestoreError::Io {
            path: data.clone(),
            source,
        };

        // Make the state durable.
        let durable = tokio::task::spawn_blocking(move || {
            store.flush()?;
            let durable = store.durable()?;
            store.close()?;
            Ok::<_, RestoreError>(durable)
        });
        let durable = durable
            .await
            .map_err(|error| io(io::Error::other(error)))??;
        let durable =
            durable.ok_or_else(|| io(io::Error::other("the restored state is missing")))?;
        assert_eq!(
            durable.mark.index,
            applied.index(),
            "every command is durable"
        );

        // Create an empty log that continues after the last entry, and a snapshot that includes it.
        let meta = SnapshotMeta {
            last_log_id: Some(applied),
            last_membership: membership,
        };
        let snapshot = codec::encode_snapshot(&meta, durable.position.get(), &durable.residue);

        let witness = Witness::create(&data).map_err(io)?;
        let mut log = LogStore::open(&data, witness, NODE, Arc::new(()))?;
        log.save_vote(&Vote::new(BEFORE.term, NODE))
            .await
            .map_err(io)?;
        log.save_snapshot(snapshot).await.map_err(io)?;
        log.purge(applied).await.map_err(io)?;
        log.close().await;

        // Everything else is durable. Write the identity, and remove the marker last.
        identity.store(&data).map_err(io)?;
        fs::remove_file(data.join(MARKER))
            .and_then(|()| File::open(&data)?.sync_all())
            .map_err(io)?;
        Ok(restored)
    }
}

/// Returns the mark of a state that has applied an entry.
fn mark_at(entry: LogId, membership: &StoredMembership) -> Mark {
    Mark {
        index: entry.index(),
        opaque: codec::encode_mark(&entry, &EncodedMembership::from(membership)),
    }
}

/// A membership of this node alone.
fn membership(identity: Identity, address: &str) -> io::Result<StoredMembership> {
    let info = NodeInfo {
        address: address.to_owned(),
        incarnation: *identity.incarnation.as_bytes(),
        ..NodeInfo::default()
    };
    let membership = Membership::new(vec![BTreeSet::from([NODE])], BTreeMap::from([(NODE, info)]));
    let membership = membership.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(StoredMembership::new(Some(BEFORE.into()), membership))
}

/// Returns the name of any file in the directory other than `lost+found` and the lock.
fn first_entry_in(data: &Path) -> io::Result<Option<String>> {
    for entry in fs::read_dir(data)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name != "lost+found" && name != "LOCK" {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Removes the remains of an unfinished attempt, except the lock and the marker.
fn remove_attempt(data: &Path) -> io::Result<()> {
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_ours = OURS.contains(&name.as_str())
            || name.starts_with("state-")
            || name.ends_with(".tmp")
            || name.ends_with(".next");
        if !is_ours || name == MARKER || name == "LOCK" {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

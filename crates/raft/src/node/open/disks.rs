//! Opens the data directory of a node, and locks it for as long as the node lives.

use std::fs::{File, TryLockError};
use std::time::{Duration, Instant};

use annals_store::Store;

use crate::config::Config;
use crate::error::OpenError;
use crate::identity::Identity;
use crate::identity::peer_boots::PeerBoots;
use crate::log::store::LogStore;
use crate::log::witness::Witness;
use crate::offline::restore;

/// How long to wait for another process to unlock the directory. A restart may overlap with the
/// exit of the previous process.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// The opened contents of a data directory.
pub(super) struct Disks {
    /// Includes this boot, which is already durable.
    pub(super) identity: Option<Identity>,
    pub(super) memory: PeerBoots,
    pub(super) store: Store,
    pub(super) log: LogStore,
}

impl Disks {
    pub(super) fn open(config: &Config) -> Result<Disks, OpenError> {
        let data = &config.data;
        let damaged = |why: &str| OpenError::Damaged {
            path: data.clone(),
            why: why.to_owned(),
        };
        let io = |action: &'static str| {
            move |source| OpenError::Io {
                action,
                path: data.clone(),
                source,
            }
        };
        if restore::is_unfinished(data) {
            return Err(damaged(
                "a restore into it was not finished: run `annals backup restore` again",
            ));
        }
        let identity = Identity::load(data)?;
        let node = identity.map_or(0, |identity| identity.node);
        let witness = match Witness::open(data).map_err(io("read the witness in"))? {
            Some(witness) => witness,
            // The witness is created before the identity, so it must have existed.
            None if identity.is_some() => {
                return Err(damaged(&format!(
                    "the witness HEAD is missing, so it is unknown what this node acknowledged: \
                     remove node {node} from the cluster and join it again as a new one (empty \
                     data directory)"
                )));
            }
            None => Witness::create(data).map_err(io("create the witness in"))?,
        };
        let log = LogStore::open(data, witness, node, config.observer.clone())?;
        let store = Store::open(data, config.store.clone())?;
        if identity.is_none() && (!log.is_pristine() || store.mark().is_some()) {
            return Err(damaged(
                "the identity file is missing, but the directory has data: restore the file, or \
                 join again with an empty data directory",
            ));
        }
        let memory = PeerBoots::load(data)?;
        // Record the boot last: a start that fails before it reaches any peer does not count.
        let identity = identity.map(Identity::started);
        if let Some(identity) = identity {
            identity.store(data).map_err(io("write the identity in"))?;
        }
        Ok(Disks {
            identity,
            memory,
            store,
            log,
        })
    }
}

pub(super) async fn lock(config: &Config) -> Result<File, OpenError> {
    let io = |action| {
        move |source| OpenError::Io {
            action,
            path: config.data.clone(),
            source,
        }
    };
    crate::data_directory::create(&config.data).map_err(io("create"))?;
    let file = File::create(config.data.join("LOCK")).map_err(io("lock"))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Err(TryLockError::WouldBlock) => {
                return Err(OpenError::InUse {
                    path: config.data.clone(),
                });
            }
            Err(TryLockError::Error(source)) => return Err(io("lock")(source)),
        }
    }
}

//! The groups that this node serves while it leads, by name.
//!
//! [`Groups::run`] fills the registry when the node becomes the leader, and clears it when the node
//! loses leadership or is drained.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::group::GroupName;
use annals_log::resumable::Work;
use annals_log::{Failure, Log};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::definition::Definition;
use crate::definition_log::Definitions;
use crate::handle::{Handle, Info};
use crate::journal;
use crate::runner::Shared;
use crate::stats::GroupStats;

/// The longest time that a drained node waits for its last checkpoints.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The groups of a node, if it leads.
pub struct Groups {
    pub(crate) log: Arc<Log>,
    pub(crate) leading: Mutex<Option<Arc<Leading>>>,
    /// Notified to stop serving and to load the definitions again.
    pub(crate) reload: Arc<Notify>,
    /// The latest term in which this node has started its groups.
    pub(crate) started_in_term: Mutex<Option<u64>>,
}

/// The groups that the leader serves.
pub struct Leading {
    pub(crate) log: Arc<Log>,
    /// [`Groups::reload`].
    pub(crate) reload: Arc<Notify>,
    pub(crate) term: u64,
    pub(crate) stop: CancellationToken,
    pub(crate) shared: Arc<Shared>,
    /// Locked for the whole of each change, so that changes are serialized.
    pub(crate) definitions: Arc<tokio::sync::Mutex<Definitions>>,
    pub(crate) handles: Mutex<BTreeMap<GroupName, Handle>>,
}

impl Groups {
    /// Creates the handle. It serves no group until [`Groups::run`] runs and this node leads.
    pub fn new(log: Arc<Log>) -> Groups {
        Groups {
            log,
            leading: Mutex::default(),
            reload: Arc::default(),
            started_in_term: Mutex::default(),
        }
    }

    /// Returns the groups that this node serves, if it leads.
    pub fn leading(&self) -> Option<Arc<Leading>> {
        self.leading.lock().clone()
    }

    /// Returns the work of every group that is defined, whichever node leads. Blocking.
    ///
    /// # Errors
    /// The failure of a read.
    pub fn defined_work(&self) -> Result<BTreeSet<Work>, Failure> {
        let definitions = journal::load_definitions(self.log.store())?;
        Ok(definitions.iter().map(Definition::work).collect())
    }

    /// Returns the progress of each group, if this node serves them.
    pub fn stats(&self) -> Vec<(GroupName, GroupStats)> {
        let Some(leading) = self.leading() else {
            return Vec::new();
        };
        leading
            .all()
            .into_iter()
            .map(|(name, handle)| (name, handle.stats()))
            .collect()
    }

    /// Waits until a drained node has stopped serving groups, for at most five seconds.
    pub async fn settled(&self) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while self.leading().is_some() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn end(&self) {
        if let Some(leading) = self.leading.lock().take() {
            leading.stop.cancel();
        }
    }

    /// Lets all runners write their final checkpoints, and disconnects their consumers.
    pub(crate) async fn close_all(&self) {
        let Some(leading) = self.leading() else {
            return;
        };
        let all = leading.all();
        let closing = all
            .iter()
            .map(|(_, handle)| handle.close(Failure::ShuttingDown));
        futures::future::join_all(closing).await;
    }
}

impl Leading {
    /// Returns the term in which this node leads and serves.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the group of this name.
    ///
    /// # Errors
    /// [`Failure::GroupNotFound`].
    pub fn group(&self, name: &GroupName) -> Result<Handle, Failure> {
        self.handles
            .lock()
            .get(name)
            .cloned()
            .ok_or_else(|| Failure::GroupNotFound(name.clone()))
    }

    /// Returns the state and statistics of a group, also if it is restarted meanwhile.
    ///
    /// # Errors
    /// [`Failure::GroupNotFound`], or [`Failure::NotReady`] if this node has stopped serving groups.
    pub async fn info(&self, name: &GroupName) -> Result<Info, Failure> {
        loop {
            // A handle is replaced or removed before its runner is closed.
            let asked = self.group(name)?;
            let info = asked.info().await;
            if info.is_ok() || self.group(name)?.has_runner_of(&asked) {
                return info;
            }
        }
    }

    /// Returns all groups, ordered by source and name.
    pub fn all(&self) -> Vec<(GroupName, Handle)> {
        self.handles
            .lock()
            .iter()
            .map(|(name, handle)| (name.clone(), handle.clone()))
            .collect()
    }
}

//! The handle of the log: reads of its state, and the status of this node. Writes are in `admission`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::Budget;
use annals_core::{Lease, Position};
use annals_raft::{BarrierError, Contact, Node, Route, Status, WaitLimits};
use annals_store::Store;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::admission::{Author, Component, Schemas};
use crate::audit::Audit;
use crate::authorization::Principals;
use crate::deadline::Deadline;
use crate::failure::Failure;
use crate::read_loops::ReadLoops;
use crate::resumable::Resumable;
use crate::tracer::ProposalTracer;

/// The settings of a [`Log`].
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// True if callers must authenticate.
    pub requires_authentication: bool,
    /// True if the checksum of each event that this node accepts covers a random salt.
    pub salts_events: bool,
    /// The longest time that a write may take once all of it has been received.
    pub write_timeout: Duration,
    /// The longest time that a request waits for this node or for a projection to catch up.
    pub request_timeout: Duration,
}

/// The handle through which the components of a node use the replicated log.
///
/// It does not expose its [`Node`], so the only way to write through it is the admission gate
/// ([`Log::propose`]).
pub struct Log {
    pub(crate) node: Node,
    pub(crate) principals: Arc<dyn Principals>,
    pub(crate) audit: Audit,
    pub(crate) read_loops: Arc<ReadLoops>,
    pub(crate) resumable: Resumable,
    pub(crate) schemas: Schemas,
    pub(crate) tracer: Option<Box<dyn ProposalTracer>>,
    pub(crate) settings: Settings,
    stopping: CancellationToken,
}

impl Log {
    /// Creates the handle for an open node. `stopping` is cancelled when the process is about to stop.
    ///
    /// The caller must run [`Log::write_audit_trail`]. Otherwise denials are not recorded.
    /// It must also run [`Log::follow_halts`].
    pub fn new(
        node: Node,
        settings: Settings,
        principals: Arc<dyn Principals>,
        resumable: Resumable,
        tracer: Option<Box<dyn ProposalTracer>>,
        stopping: CancellationToken,
    ) -> Log {
        Log {
            schemas: Schemas::new(node.store()),
            node,
            principals,
            audit: Audit::default(),
            read_loops: Arc::new(ReadLoops::new()),
            resumable,
            tracer,
            settings,
            stopping,
        }
    }

    /// Returns the event store of this node. Reads are local unless [`Log::read_barrier`] precedes them.
    #[inline]
    pub fn store(&self) -> &Store {
        self.node.store()
    }

    /// Returns the budget that all background work of this node shares.
    #[inline]
    pub fn background(&self) -> &Arc<Budget> {
        self.node.background()
    }

    /// Waits until [`Log::store`] shows every append that was acknowledged before this call, which makes the
    /// following reads linearizable.
    ///
    /// # Errors
    /// No leader was confirmed before the deadline, or the node is shutting down.
    #[inline]
    pub fn read_barrier(&self, deadline: Instant) -> BoxFuture<'_, Result<(), BarrierError>> {
        // Without the box, every crate that polls the future would compile it again.
        Box::pin(self.node.read_barrier(deadline))
    }

    /// Waits until [`Log::store`] shows the event at a position.
    ///
    /// # Errors
    /// The deadline has passed, or the node is shutting down.
    #[inline]
    pub fn wait_for(
        &self,
        at_least: Position,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), BarrierError>> {
        self.node.wait_for(at_least, deadline)
    }

    /// Awaits something that only the rest of the cluster can provide.
    ///
    /// # Errors
    /// [`Failure::NotReady`] as soon as this node is cut off, so that the client tries another node.
    pub async fn unless_cut_off<T>(&self, wait: impl Future<Output = T>) -> Result<T, Failure> {
        let mut contact = self.node.watch_contact();
        tokio::select! {
            biased; // a result that is available is used
            result = wait => Ok(result),
            _ = contact.wait_for(|contact| *contact != Contact::Current) => Err(Failure::NotReady),
        }
    }

    /// Returns the current status of this node and its view of the cluster.
    pub fn status(&self) -> Status {
        self.node.status()
    }

    /// Subscribes to changes of [`Log::status`].
    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.node.watch_status()
    }

    /// Returns the maintenance lease, if a node holds it now.
    pub fn held_lease(&self) -> Option<Lease> {
        self.node.held_lease()
    }

    /// Returns the token that is cancelled when the process is about to stop.
    pub fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }

    /// Returns true if callers must authenticate. Otherwise every caller is [`crate::Caller::open`].
    ///
    /// Only authentication itself asks this. Later code sees a caller like any other.
    #[inline]
    pub fn requires_authentication(&self) -> bool {
        self.settings.requires_authentication
    }

    /// Returns the time limits of a write that starts now: its client's deadline, or
    /// [`Settings::write_timeout`] if that is earlier.
    #[inline]
    pub fn patience(&self, deadline: Deadline) -> WaitLimits {
        deadline.patience(self.settings.write_timeout)
    }

    /// Returns [`Settings::request_timeout`].
    pub fn request_timeout(&self) -> Duration {
        self.settings.request_timeout
    }

    /// Returns the audit trail, for denials. The gate audits commands, and [`Log::audit_action`] other actions.
    pub fn audit(&self) -> &Audit {
        &self.audit
    }

    /// Writes the audit trail until the process stops.
    pub async fn write_audit_trail(&self) {
        let author = Author::Component(Component::Audit);
        let commit =
            |command, deadline: Instant| self.propose(author, command, Route::Forward, deadline);
        self.audit.run(commit, &self.stopping).await;
    }
}

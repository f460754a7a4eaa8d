//! Liveness and readiness of this process.
//!
//! *Live* means that the process's own tasks make progress. It never depends on a leader, a quorum
//! or lag, because a restart fixes none of these. *Ready* means that the node can serve clients: it
//! has recovered and is not stopping, it is in contact with a quorum ([`Contact`]), and an account
//! exists if authentication is enabled. Contact outlasts an election, so an election does not
//! remove all nodes from a load balancer at once. A new cluster is ready when it has raised its version.
//!
//! Readiness is only advice for load balancers. A node without contact still serves local reads and
//! its peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annals_access::Access;
use annals_core::Position;
use annals_log::Log;
use annals_raft::{Contact, Phase, Status};

/// The process is considered hung after this long without progress.
const TICK_AGE_MAX: Duration = Duration::from_secs(30);

/// The interval at which [`Health::tick`] has to be called.
pub const TICK: Duration = Duration::from_millis(500);

/// The state that determines liveness and readiness.
pub struct Health {
    started: Instant,
    /// Milliseconds after `started`.
    ticked: AtomicU64,
    stopping: AtomicBool,
    drained: AtomicBool,
    withdrawn: AtomicBool,
    /// Reports whether the first account exists.
    access: Arc<Access>,
    /// Reports whether a new cluster has raised its version.
    log: Arc<Log>,
}

/// A condition of readiness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// Its name in `/readyz/NAME`.
    pub name: &'static str,
    /// Why the check fails, or `None` if it passes.
    pub failure: Option<String>,
    /// True if the node is not ready when it fails. Other checks are only reported, also at
    /// `/readyz/NAME`.
    pub counts: bool,
}

impl Health {
    /// Creates the state of a live process.
    pub fn new(access: Arc<Access>, log: Arc<Log>) -> Self {
        Health {
            started: Instant::now(),
            ticked: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            drained: AtomicBool::new(false),
            withdrawn: AtomicBool::new(false),
            access,
            log,
        }
    }

    /// Records that tasks are making progress.
    pub fn tick(&self) {
        self.ticked.store(self.now(), Ordering::Relaxed);
    }

    /// Makes this node not ready, because it is about to stop.
    pub fn drain(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Records whether this node is drained. A drained node is not ready.
    pub fn set_drained(&self, drained: bool) {
        self.drained.store(drained, Ordering::Relaxed);
    }

    /// Records whether this node is withdrawn from load balancers. It is then not ready, but
    /// serves all clients and still offers itself in gossip.
    pub fn set_withdrawn(&self, withdrawn: bool) {
        self.withdrawn.store(withdrawn, Ordering::Relaxed);
    }

    /// Returns true if clients should move to another node because this one is stopping or drained.
    pub fn is_draining(&self) -> bool {
        self.stopping.load(Ordering::Relaxed) || self.drained.load(Ordering::Relaxed)
    }

    /// Returns the time since the process started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns true if the process makes progress.
    pub fn is_live(&self) -> bool {
        self.now()
            .saturating_sub(self.ticked.load(Ordering::Relaxed))
            < millis(TICK_AGE_MAX)
    }

    /// Returns true if this node may be sent work.
    pub fn is_ready(&self, status: &Status) -> bool {
        self.checks(status)
            .iter()
            .all(|check| check.failure.is_none() || !check.counts)
    }

    /// Returns all conditions of readiness.
    pub fn checks(&self, status: &Status) -> Vec<Check> {
        let mut stopping = None;
        if self.stopping.load(Ordering::Relaxed) {
            stopping = Some("this node is about to stop".to_owned());
        }
        let mut draining = None;
        if self.drained.load(Ordering::Relaxed) {
            draining =
                Some("this node is drained: restart it, or run `annals node resume`".to_owned());
        } else if self.withdrawn.load(Ordering::Relaxed) {
            draining = Some("this node is about to be removed from its cluster".to_owned());
        }
        let recovered = match status.phase {
            Phase::Ready if self.log.store().tail() == Position::START => {
                Some("the new cluster has not raised its version yet".to_owned())
            }
            Phase::Ready => None,
            phase @ (Phase::Waiting
            | Phase::Bootstrapping
            | Phase::Recovering
            | Phase::Removed
            | Phase::Outdated
            | Phase::ShuttingDown
            | Phase::Stopped) => Some(format!("this node is {}", phase.as_str())),
        };
        let mut accounts = None;
        if self.access.awaits_admin() {
            accounts = Some("the admin account has not been created yet".to_owned());
        } else if self.access.awaits_users_file() {
            accounts = Some("`users_file` has not been applied yet".to_owned());
        }
        let check = |name, failure| Check {
            name,
            failure,
            counts: true,
        };
        vec![
            check("serving", stopping),
            check("draining", draining),
            check("recovered", recovered),
            check("leader", contact_failure(status)),
            check("accounts", accounts),
            // A full disk does not affect readiness: reads continue, and no other node would accept
            // the appends.
            Check {
                name: "disk",
                failure: short_of_disk(status),
                counts: false,
            },
        ]
    }

    fn now(&self) -> u64 {
        millis(self.started.elapsed())
    }
}

/// Returns an explanation if this node's contact with its cluster is not good enough for clients.
fn contact_failure(status: &Status) -> Option<String> {
    // A node has a grace period of a few seconds after startup, even if it knows no leader.
    let is_starting = status.phase != Phase::Ready && status.leader.is_none();
    let failure = match status.contact {
        Contact::Current if is_starting => "no leader is known",
        Contact::Current => return None,
        Contact::Lagging => "this node is not up to date with the leader",
        Contact::Lost => "this node cannot reach a leader that has a quorum",
    };
    Some(failure.to_owned())
}

/// Returns an explanation if the leader rejects appends because its disk is nearly full. If there
/// is no leader, checks this node.
fn short_of_disk(status: &Status) -> Option<String> {
    let leader = status
        .leader
        .as_ref()
        .map_or(status.node, |(leader, _)| *leader);
    let member = status.members.iter().find(|member| member.id == leader)?;
    let disk = member.disk.filter(|disk| disk.rejects_appends)?;
    Some(format!(
        "appends are rejected: {} has {} MiB left on its disk (ANN-2010)",
        member.name,
        disk.free / 1024 / 1024
    ))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

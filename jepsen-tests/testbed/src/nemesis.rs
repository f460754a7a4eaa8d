//! The nemesis: injects faults into a cluster, one move at a time.
//!
//! A [`Move`] describes a fault and its duration. [`perform`] injects the fault, reverts it, and
//! reports the actual outcome as a [`Fault`]. [`plan`] generates moves from a seed. [`heal`]
//! reverts all remaining faults.
//!
//! Invariants
//! - `perform` runs for the duration of the fault, and reverts it completely unless it is
//!   cancelled. In that case, [`heal`] does the rest.
//! - A fault counts as installed only after its effect was observed: the process has exited, its
//!   threads are stopped, the rules are active, or the change is confirmed.
//! - "The leader" is resolved when the move starts. Plans name roles, because the leader is not
//!   known in advance.

mod clocks;
mod disks;
mod healing;
mod membership;
mod planning;
mod processes;
mod rejections;
mod schedule;
mod weather;

use std::time::Duration;

use annals_checker::history::{Fault, Installed, NodeNumber};
use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

pub use self::healing::heal;
pub use self::membership::replace_lost;
pub use self::planning::{CLASSES, plan};
pub use self::schedule::Schedule;
use crate::network::Cut;
use crate::process::ProcessState;
use crate::testbed::Testbed;
use crate::{Clock, cluster};

/// The nodes that a move hits. Numbers draw one of several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// The leader.
    Leader,
    /// A node that does not lead.
    Follower(u32),
    /// As many as may fail, the leader among them or not.
    Minority(u32),
    /// All nodes.
    All,
    /// This one.
    Node(NodeNumber),
}

/// The shape of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// As many as may fail against the rest.
    Halves(u32),
    /// One against all others.
    Isolated(Target),
    /// Two halves that share one node.
    Bridge,
    /// Each node sees its neighbours only. With three nodes this has no effect.
    Ring,
    /// One node receives no packets from its peers.
    Deaf(Target),
    /// No peer receives packets from one node.
    Mute(Target),
}

/// A fault of a part of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Weather {
    /// Packets are lost, this many of a hundred.
    Loss(u32),
    /// Packets are late.
    Delay {
        /// The delay.
        by: Duration,
        /// The largest deviation from it.
        jitter: Duration,
        /// True if packets may overtake each other.
        reorder: bool,
    },
    /// All packets to the node share this many bits per second.
    Bandwidth(u64),
}

/// The part of the network that is hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Region {
    /// Between the leader and one follower.
    Link(u32),
    /// All that arrives at one node.
    Node(Target),
    /// Everywhere.
    All,
}

/// A change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Changing {
    /// A new node learns and gets a vote; then a follower goes.
    Replace(u32),
    /// As above, but the leader goes.
    ReplaceLeader,
    /// Two new nodes come, then two old ones go.
    GrowAndShrink(u32),
    /// Leadership is handed over.
    Transfer,
    /// A follower is replaced; then its old process and disk come back, and
    /// must not get in.
    OldIdReturns(u32),
}

/// One move of the nemesis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "move", rename_all = "snake_case")]
pub enum Move {
    /// F1: SIGKILL, and started again.
    Kill {
        /// The nodes.
        target: Target,
        /// The time that they stay down.
        down: Duration,
    },
    /// F2: SIGSTOP, and SIGCONT.
    Pause {
        /// The nodes.
        target: Target,
        /// The time that they stay stopped.
        time: Duration,
        /// True if they stay stopped until another node leads, at most 30 s longer.
        until_led: bool,
    },
    /// F3: some nodes do not reach others.
    Partition {
        /// The shape of the partition.
        shape: Shape,
        /// The way in which packets are kept from arriving.
        how: Cut,
        /// Its length.
        time: Duration,
        /// True if clients do not reach the smaller side either.
        clients: bool,
        /// The period with which it comes and goes, half of it each.
        flapping: Option<Duration>,
    },
    /// F4: the network is bad.
    Network {
        /// The fault.
        weather: Weather,
        /// The part of the network.
        region: Region,
        /// Its length.
        time: Duration,
    },
    /// F11: members come and go.
    Membership(Changing),
    /// F12: a node is down for so long that its peers purge the log that it lacks. Needs load, and
    /// nodes with a short log retention: `log_keep_entries=100`, `memory_bytes=36700160`.
    LongOutage {
        /// The node.
        target: Target,
        /// The longest time: it ends when the log was purged beyond the node's own.
        time: Duration,
        /// The side that is killed in the middle of catching up.
        kill: Option<Party>,
    },
    /// F13: the wall clock jumps.
    Clock {
        /// The nodes.
        target: Target,
        /// Seconds forward or back.
        by: i64,
        /// The time until it is set right.
        time: Duration,
        /// The period with which it jumps to and fro.
        strobe: Option<Duration>,
    },
    /// F14: a node comes with a disk that is not its own, or not as it was.
    Disk(WrongDisk),
    /// F15: SIGTERM to one after the other, each started again.
    RollingRestart,
    /// F18: SIGKILL to the process in which a node runs the scripts of projections.
    Engine(Target),
}

/// A side of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Party {
    /// The node that catches up.
    Receiver,
    /// The leader, which helps it.
    Sender,
}

/// A disk that a node must not come with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WrongDisk {
    /// An empty one.
    Wiped(Target),
    /// Two nodes have each other's disks.
    Swapped(u32),
    /// A copy of its own as it was a while ago.
    Restored {
        /// The node.
        target: Target,
        /// The age of the copy.
        age: Duration,
    },
}

/// A move's target is not there: nothing was done.
#[derive(Debug)]
struct NobodyThere(String);

impl std::fmt::Display for NobodyThere {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NobodyThere {}

/// The outcome of a move.
pub(crate) struct Outcome {
    pub(crate) nodes: Vec<NodeNumber>,
    pub(crate) installed: Installed,
    pub(crate) detail: String,
    /// The time at which it was really begun, if later than the move.
    pub(crate) start: Option<annals_checker::history::Nanos>,
}

impl Outcome {
    fn installed(nodes: Vec<NodeNumber>, detail: impl Into<String>) -> Outcome {
        Outcome {
            nodes,
            installed: Installed::Installed,
            detail: detail.into(),
            start: None,
        }
    }

    fn skipped(why: impl Into<String>) -> Outcome {
        Outcome {
            nodes: Vec::new(),
            installed: Installed::Skipped,
            detail: why.into(),
            start: None,
        }
    }

    /// Sets the time at which the fault became active.
    fn since(mut self, start: annals_checker::history::Nanos) -> Outcome {
        self.start = Some(start);
        self
    }
}

impl Move {
    /// The same move in a fraction of the time, where its length is free. A leader that is cut off
    /// or stopped must stay so until another leads, and an outage must last until the log was
    /// purged. So at least 2 s are left of a partition, and all of an outage.
    #[must_use]
    pub fn hurried(self, by: f64) -> Move {
        let shorter =
            |time: Duration, least: Duration| time.div_f64(by.max(1.0)).max(least.min(time));
        match self {
            Move::Kill { target, down } => Move::Kill {
                target,
                down: shorter(down, Duration::ZERO),
            },
            Move::Pause {
                target,
                time,
                until_led,
            } => Move::Pause {
                target,
                time: shorter(time, Duration::ZERO),
                until_led,
            },
            Move::Partition {
                shape,
                how,
                time,
                clients,
                flapping,
            } => {
                let time = shorter(time, Duration::from_secs(2));
                Move::Partition {
                    shape,
                    how,
                    time,
                    clients,
                    flapping,
                }
            }
            Move::Network {
                weather,
                region,
                time,
            } => Move::Network {
                weather,
                region,
                time: shorter(time, Duration::from_secs(2)),
            },
            Move::Membership(_)
            | Move::LongOutage { .. }
            | Move::Clock { .. }
            | Move::Disk(_)
            | Move::RollingRestart
            | Move::Engine(_) => self,
        }
    }

    /// The class in the fault matrix.
    pub fn class(&self) -> &'static str {
        match self {
            Move::Kill { .. } => "F1",
            Move::Pause { .. } => "F2",
            Move::Partition { .. } => "F3",
            Move::Network { .. } => "F4",
            Move::Membership(_) => "F11",
            Move::LongOutage { .. } => "F12",
            Move::Clock { .. } => "F13",
            Move::Disk(_) => "F14",
            Move::RollingRestart => "F15",
            Move::Engine(_) => "F18",
        }
    }

    /// The name of the fault: `kill-leader`, `flapping-halves` …
    pub fn name(&self) -> String {
        match self {
            Move::Kill { target, .. } => format!("kill-{}", target.name()),
            Move::Pause { target, .. } => format!("pause-{}", target.name()),
            Move::Partition {
                shape,
                how,
                clients,
                flapping,
                ..
            } => {
                let shape = match shape {
                    Shape::Halves(_) => "halves".into(),
                    Shape::Isolated(target) => format!("isolate-{}", target.name()),
                    Shape::Bridge => "bridge".into(),
                    Shape::Ring => "ring".into(),
                    Shape::Deaf(target) => format!("one-way-in-{}", target.name()),
                    Shape::Mute(target) => format!("one-way-out-{}", target.name()),
                };
                let how = match how {
                    Cut::Drop => "",
                    Cut::Reset => "-reset",
                };
                let clients = if *clients { "-with-clients" } else { "" };
                format!(
                    "{}{shape}{how}{clients}",
                    if flapping.is_some() { "flapping-" } else { "" }
                )
            }
            Move::Network {
                weather, region, ..
            } => {
                let weather = match weather {
                    Weather::Loss(percent) => format!("loss-{percent}"),
                    Weather::Delay {
                        by, reorder: false, ..
                    } => format!("delay-{}", by.as_millis()),
                    Weather::Delay {
                        by, reorder: true, ..
                    } => format!("reorder-{}", by.as_millis()),
                    Weather::Bandwidth(_) => "bandwidth".into(),
                };
                let region = match region {
                    Region::Link(_) => "link".into(),
                    Region::Node(target) => target.name(),
                    Region::All => "all".into(),
                };
                format!("{weather}-{region}")
            }
            Move::Membership(changing) => match changing {
                Changing::Replace(_) => "replace-follower",
                Changing::ReplaceLeader => "replace-leader",
                Changing::GrowAndShrink(_) => "grow-and-shrink",
                Changing::Transfer => "transfer-leader",
                Changing::OldIdReturns(_) => "old-id-returns",
            }
            .into(),
            Move::LongOutage { kill, .. } => match kill {
                None => "long-outage",
                Some(Party::Receiver) => "long-outage-kill-receiver",
                Some(Party::Sender) => "long-outage-kill-sender",
            }
            .into(),
            Move::Clock {
                target, strobe, by, ..
            } => match strobe {
                Some(_) => format!("clock-strobe-{}", target.name()),
                None => format!("clock-jump-{}-{by:+}s", target.name()),
            },
            Move::Disk(wrong) => match wrong {
                WrongDisk::Wiped(target) => format!("wiped-disk-{}", target.name()),
                WrongDisk::Swapped(_) => "swapped-disks".into(),
                WrongDisk::Restored { target, .. } => format!("restored-disk-{}", target.name()),
            },
            Move::RollingRestart => "rolling-restart".into(),
            Move::Engine(target) => format!("kill-engine-{}", target.name()),
        }
    }
}

impl Target {
    fn name(self) -> String {
        match self {
            Target::Leader => "leader".into(),
            Target::Follower(_) => "follower".into(),
            Target::Minority(_) => "minority".into(),
            Target::All => "all".into(),
            Target::Node(node) => format!("node-{node}"),
        }
    }

    /// Looks up the nodes that it means now.
    ///
    /// # Errors
    /// The target depends on the leader, and there is none.
    pub async fn resolve(self, testbed: &Testbed) -> Result<Vec<NodeNumber>> {
        self.find(testbed)
            .await
            .map_err(|error| anyhow::Error::new(NobodyThere(format!("{error:#}"))))
    }

    async fn find(self, testbed: &Testbed) -> Result<Vec<NodeNumber>> {
        let nodes = testbed.nodes();
        let number = |number: u32| usize::try_from(number).unwrap_or(0);
        Ok(match self {
            Target::Leader => vec![wait_leader(testbed).await?],
            Target::Follower(drawn) => {
                let leader = wait_leader(testbed).await?;
                let others: Vec<_> = nodes.into_iter().filter(|node| *node != leader).collect();
                let drawn = others.get(number(drawn) % others.len().max(1)).copied();
                vec![drawn.context("there is no follower")?]
            }
            Target::Minority(drawn) => {
                let few = (nodes.len().max(1) - 1) / 2;
                (0..few)
                    .map(|at| nodes[(at + number(drawn)) % nodes.len()])
                    .collect()
            }
            Target::All => nodes,
            Target::Node(node) => vec![node],
        })
    }
}

/// Makes a move and takes it back.
pub async fn perform(testbed: &Testbed, what: &Move, clock: &Clock) -> Fault {
    let begin = clock();
    let outcome = match what {
        Move::Kill { target, down } => processes::kill(testbed, *target, *down).await,
        Move::Pause {
            target,
            time,
            until_led,
        } => processes::pause(testbed, *target, *time, *until_led).await,
        Move::RollingRestart => processes::rolling_restart(testbed).await,
        Move::Engine(target) => processes::kill_engine(testbed, *target).await,
        Move::LongOutage { target, time, kill } => {
            processes::long_outage(testbed, *target, *time, *kill).await
        }
        Move::Partition {
            shape,
            how,
            time,
            clients,
            flapping,
        } => weather::partition(testbed, *shape, *how, *time, *clients, *flapping).await,
        Move::Network {
            weather,
            region,
            time,
        } => weather::weather(testbed, *weather, *region, *time).await,
        Move::Membership(changing) => membership::change(testbed, *changing).await,
        Move::Clock {
            target,
            by,
            time,
            strobe,
        } => clocks::move_clock(testbed, *target, *by, *time, *strobe).await,
        Move::Disk(wrong) => disks::wrong_disk(testbed, *wrong).await,
    };
    let outcome = outcome.unwrap_or_else(|error| {
        // Moves look for their target before they do anything.
        let installed = match error.is::<NobodyThere>() {
            true => Installed::Skipped,
            false => Installed::Indeterminate,
        };
        Outcome {
            nodes: Vec::new(),
            installed,
            detail: format!("{error:#}"),
            start: None,
        }
    });
    Fault {
        class: what.class().into(),
        name: what.name(),
        nodes: outcome.nodes,
        start: outcome.start.unwrap_or(begin),
        end: clock(),
        installed: outcome.installed,
        detail: outcome.detail,
    }
}

/// Returns the leader, and waits for an election that is in progress.
async fn wait_leader(testbed: &Testbed) -> Result<NodeNumber> {
    for _ in 0..50 {
        if let Some(leader) = testbed.leader().await {
            return Ok(leader);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    anyhow::bail!("nobody leads")
}

/// Returns those of the nodes that are running and not reserved.
fn running(testbed: &Testbed, nodes: &[NodeNumber]) -> Vec<NodeNumber> {
    let runs = |node: &&NodeNumber| {
        matches!(testbed.state(**node), ProcessState::Running { .. })
            && !testbed.is_reserved(**node)
    };
    nodes.iter().filter(runs).copied().collect()
}

/// The highest term that any node knows.
async fn highest_term(testbed: &Testbed) -> u64 {
    testbed
        .statuses()
        .await
        .values()
        .map(|status| status.term)
        .max()
        .unwrap_or(0)
}

/// Describes the current leader, or reports that there is none.
async fn who_leads(testbed: &Testbed) -> String {
    match cluster::leader_of(&testbed.statuses().await) {
        Some((node, term)) => format!("node {node} leads in term {term}"),
        None => "nobody leads".into(),
    }
}

//! The status of a node.

use std::time::Duration;

use uuid::Uuid;

/// The status of a node at one point in time. Indexes are Raft log indexes, 0 if there is none yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The cluster this node belongs to, none before it was adopted.
    pub cluster: Option<Uuid>,
    /// The node's id, 0 before it was adopted.
    pub node: u64,
    /// The random id of this data directory.
    pub incarnation: Uuid,
    /// The phase of the node's process.
    pub phase: Phase,
    /// The node's role in the cluster.
    pub role: Role,
    /// Raft's term.
    pub term: u64,
    /// The id and address of the leader that this node knows. `None` during an election, and while
    /// `contact` is [`Contact::Lost`]. Until then it may name a leader that has been replaced.
    pub leader: Option<(u64, String)>,
    /// This node's connection to the majority of its cluster.
    pub contact: Contact,
    /// All members this node knows of, sorted by id.
    pub members: Vec<Member>,
    /// The last entry of the log.
    pub last_log: u64,
    /// The last entry that is known to be committed.
    pub committed: u64,
    /// The last entry that is applied.
    pub applied: u64,
    /// The last entry whose effects survive a crash without the log.
    pub durable: u64,
    /// The last entry that the current snapshot includes.
    pub snapshot: u64,
    /// The last entry that was purged from the log.
    pub purged: u64,
    /// On a leader: how long ago a quorum last confirmed it.
    pub quorum_acked_ago: Option<Duration>,
}

/// A node's connection to the majority of its cluster. It leaves `Current` only after
/// [`Config::contact_timeout`](crate::Config::contact_timeout), so an election does not change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// A quorum recently confirmed the leader, and this node receives that leader's entries.
    Current,
    /// A quorum recently confirmed the leader, but this node receives no entries, or has not
    /// caught up since it last received none.
    Lagging,
    /// This node reaches no leader that a quorum confirms. It names no leader and does not claim to
    /// be one. It cannot know whether a majority serves elsewhere.
    Lost,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The node id, which is never reused.
    pub id: u64,
    /// Its `host:port`.
    pub address: String,
    /// True if it votes; learners only follow.
    pub voter: bool,
    /// The last entry that is known to be on its disk. Known to leaders only.
    pub matched: Option<u64>,
    /// True if it has responded recently. A node that is not the leader knows this only for the
    /// leader and itself; for other members it is false.
    pub reachable: bool,
    /// Its display name, which need not be unique.
    pub name: String,
    /// True for a read replica, which never becomes a voter.
    pub replica: bool,
    /// The member that it replaces once it has caught up.
    pub replaces: Option<u64>,
    /// The release that it runs, from its latest report.
    pub version: Option<String>,
    /// Its applied index, from its latest report.
    pub applied: Option<u64>,
    /// The disk of its data directory, from its latest report.
    pub disk: Option<Disk>,
    /// How long a drain has been waiting on it, from its latest report; 0 if none is.
    pub drain_waiting_seconds: u64,
}

/// The disk of a node's data directory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Bytes that the process may still write.
    pub free: u64,
    /// The free bytes below which the node rejects appends while it leads.
    pub reserve: u64,
    /// True while it rejects appends. That ends when somewhat more than the reserve is free.
    pub rejects_appends: bool,
}

/// The phase of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Has no identity and waits to be adopted.
    Waiting,
    /// Has no identity, or its log is empty, and it forms a cluster together
    /// with the other nodes of its bootstrap list.
    Bootstrapping,
    /// Applies what was committed before it started, or looks for a leader
    /// for the first time.
    Recovering,
    /// Has applied what was committed when it started.
    Ready,
    /// Was removed from its cluster. Only an empty data directory lets it
    /// join again.
    Removed,
    /// Runs on an outdated copy of its disk, as a peer has shown, and no longer participates. The
    /// process must exit.
    Outdated,
    /// Is shutting down.
    ShuttingDown,
    /// Has closed its files.
    Stopped,
}

impl Phase {
    /// The name used in metrics and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Phase::Waiting => "waiting",
            Phase::Bootstrapping => "bootstrapping",
            Phase::Recovering => "recovering",
            Phase::Ready => "ready",
            Phase::Removed => "removed",
            Phase::Outdated => "outdated",
            Phase::ShuttingDown => "shutting-down",
            Phase::Stopped => "stopped",
        }
    }
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Accepts proposals, as long as a quorum confirms it.
    Leader,
    /// Follows a leader and may become one. Also a leader whose contact is [`Contact::Lost`].
    Follower,
    /// Is running for election.
    Candidate,
    /// Follows without a vote, or is not a member of any cluster.
    Learner,
}

impl Role {
    /// The name used in metrics and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Learner => "learner",
        }
    }
}

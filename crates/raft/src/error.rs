//! The errors of a node's operations.
//!
//! The important distinction is in [`AppendError`]: every variant but [`AppendError::Unknown`]
//! means that the command was definitely not applied and never will be.

use std::io;
use std::path::PathBuf;

use crate::config::InvalidConfig;

/// A node could not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The configuration cannot work.
    #[error("invalid node configuration: {0}")]
    Config(#[from] InvalidConfig),
    /// Another process, or another node of this one, has the directory open.
    #[error("the data directory {} is in use by another process", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A file or directory could not be read or written.
    #[error("could not {action} {}", path.display())]
    Io {
        /// The attempted action.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The data directory has a format that this release does not read. It was not changed.
    #[error(
        "the data directory {} has format {found}, but this release reads format {known}: start it \
         with the program that wrote it, run `annals log export`, and import that file into a new cluster",
        path.display()
    )]
    Format {
        /// The directory.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The format that this release reads.
        known: u32,
    },
    /// The identity file or the witness is damaged, or one of them is missing.
    #[error("the data directory {} is damaged: {why}", path.display())]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// A description of the damage.
        why: String,
    },
    /// The log ends before what the node had acknowledged. It has lost entries or votes on which
    /// the cluster relies, and must no longer participate.
    #[error(
        "the log of this node ends at {found} but it had acknowledged {acknowledged}: \
         remove node {node} from the cluster and join it again as a new one (empty data directory)"
    )]
    LogBehindWitness {
        /// The node.
        node: u64,
        /// The end of the log.
        found: String,
        /// The end that had been acknowledged.
        acknowledged: String,
    },
    /// A peer has proved that this directory is an older copy of the node's disk, which lacks
    /// entries that the node acknowledged.
    #[error("the data directory {} must not be used any more: {why}", path.display())]
    Outdated {
        /// The directory.
        path: PathBuf,
        /// The evidence, and instructions for the operator.
        why: String,
    },
    /// The node's address in the membership differs from its configured address.
    #[error(
        "the membership knows node {node} at {known}, but this process is configured to serve it \
         at {configured}{whose}: if the disks of two nodes were swapped, give each its own; to \
         change the address, remove node {node} from the cluster and join it again as a new one \
         (empty data directory)"
    )]
    OtherAddress {
        /// The node whose data directory this is.
        node: u64,
        /// Its address in the membership.
        known: String,
        /// The configured address.
        configured: String,
        /// A phrase that names the member with the configured address. Empty if there is none.
        whose: String,
    },
    /// The event store did not open.
    #[error("could not open the event store")]
    Store(#[from] annals_store::OpenError),
    /// Consensus did not start.
    #[error("could not start replication: {0}")]
    Raft(String),
}

/// An append has no outcome. All variants but `Unknown` mean that it was definitely not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The command must go to the leader, and this node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader and its address, where known.
        leader: Option<(u64, String)>,
    },
    /// Too many commands are already queued.
    #[error("too many appends are waiting")]
    Overloaded,
    /// There was no leader until the deadline, or the node has no cluster.
    #[error("the node is not ready: {0}")]
    NotReady(String),
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// The disk of the leader is nearly full.
    #[error("the disk has only {free} bytes left")]
    DiskFull {
        /// The free space in bytes.
        free: u64,
    },
    /// The command is larger than the leader's whole queue.
    #[error("the append has {bytes} bytes, but the limit is {max}")]
    TooLarge {
        /// The command's size in bytes.
        bytes: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The command was proposed, and may have been applied or may be applied later. Retry with the
    /// same event ids to find out.
    #[error("it is unknown whether the append was committed: {0}")]
    Unknown(String),
}

/// A read barrier was not reached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// No leader confirmed by a quorum was found until the deadline.
    #[error("no leader could be reached")]
    NoLeader,
    /// The deadline passed first.
    #[error("the deadline passed")]
    TimedOut,
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// The node that received the request is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader and its address, where known.
        leader: Option<(u64, String)>,
    },
}

/// An administrative request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// No leader could be reached. The request was not executed.
    #[error("no leader could be reached")]
    NoLeader,
    /// The named node is not a member. The request was not executed.
    #[error("{0}")]
    NotFound(String),
    /// The state of the cluster or of the named node does not allow the request. It was not
    /// executed.
    #[error("{0}")]
    Rejected(String),
    /// A required node did not respond. The request was not executed.
    #[error("{0}")]
    Unreachable(String),
    /// The request may be partly executed, not executed, or still in progress. Check the membership
    /// and retry; every request is safe to repeat.
    #[error("{0}")]
    Unknown(String),
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
}

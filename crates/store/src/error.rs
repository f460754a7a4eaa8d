//! Errors of the store and its disk.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use annals_core::Position;
use annals_core::cluster_version::ClusterVersion;

use crate::format::keys::Key;
use crate::format::record::Corruption;

/// A storage failure. It is never a rejection. After a failed apply the process must stop; after a
/// failed read the client gets an internal error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// RocksDB or the disk under it failed.
    #[error("cannot {attempted}")]
    Database {
        /// The operation that failed.
        attempted: &'static str,
        /// RocksDB's error.
        #[source]
        source: rocksdb::Error,
    },
    /// A stored value is not what was written.
    #[error("{key} is corrupt")]
    Corrupt {
        /// Its key.
        key: Key,
        /// The damage.
        #[source]
        source: Corruption,
    },
    /// An event is evicted, and the archive cannot be read. That may be temporary.
    #[error("cannot read the event at position {position} from the archive")]
    Archive {
        /// Its position.
        position: Position,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The log uses a cluster version that this release does not support.
    #[error(
        "the log uses cluster version {version}, but this release supports versions up to {known}: upgrade to a newer release"
    )]
    ClusterVersion {
        /// The version that the log switches to.
        version: ClusterVersion,
        /// The latest supported version.
        known: ClusterVersion,
    },
    /// A write failed before; nothing is written any more until a restart,
    /// because memory and disk may differ.
    #[error(
        "an earlier entry could not be applied; no further entries are applied until the node restarts"
    )]
    Stopped,
}

/// Counted for the process, not for each store: damage to a disk concerns the whole machine.
static CORRUPTIONS: AtomicU64 = AtomicU64::new(0);

/// The number of corruptions that this process has found.
pub(crate) fn corruptions() -> u64 {
    CORRUPTIONS.load(Ordering::Relaxed)
}

impl Error {
    /// A corruption that was found while serving requests or applying entries. It is counted.
    pub(crate) fn corrupt(key: Key, source: Corruption) -> Error {
        CORRUPTIONS.fetch_add(1, Ordering::Relaxed);
        Error::Corrupt { key, source }
    }

    /// A failure of RocksDB. Its checksum errors are counted with ours.
    pub(crate) fn database(attempted: &'static str, source: rocksdb::Error) -> Error {
        if source.kind() == rocksdb::ErrorKind::Corruption {
            CORRUPTIONS.fetch_add(1, Ordering::Relaxed);
        }
        Error::Database { attempted, source }
    }

    /// True if the only problem is that the disk would be needed
    /// ([`Reach::Memory`](crate::disk::database::Reach)).
    pub(crate) fn is_out_of_reach(&self) -> bool {
        match self {
            Error::Database { source, .. } => source.kind() == rocksdb::ErrorKind::Incomplete,
            Error::Corrupt { .. }
            | Error::Archive { .. }
            | Error::ClusterVersion { .. }
            | Error::Stopped => false,
        }
    }
}

/// A store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process, or another handle in this one, has it open.
    #[error("the state in {} is in use by another process", directory.display())]
    InUse {
        /// The state's directory.
        directory: PathBuf,
    },
    /// RocksDB cannot open it.
    #[error("cannot open the state in {}", directory.display())]
    Database {
        /// The state's directory.
        directory: PathBuf,
        /// RocksDB's error.
        #[source]
        source: rocksdb::Error,
    },
    /// A file or directory operation failed.
    #[error("cannot {attempted} {}", path.display())]
    Io {
        /// The operation that failed.
        attempted: &'static str,
        /// Its path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file that names the current state is missing or unreadable while there is a state with
    /// data. The store does not guess which state is current.
    #[error("{} is missing or invalid, but a state directory exists", path.display())]
    Pointer {
        /// The file.
        path: PathBuf,
    },
    /// The state that is named as the current one does not exist.
    #[error("the current state {} is missing", directory.display())]
    Missing {
        /// Its directory.
        directory: PathBuf,
    },
    /// Written in a format that this release does not know.
    #[error("the state in {} has format {found}, but this release reads format {known}", directory.display())]
    Format {
        /// The state's directory.
        directory: PathBuf,
        /// The format of the state.
        found: u32,
        /// The format that this release reads.
        known: u32,
    },
    /// The log uses a cluster version that this release does not support.
    #[error(
        "the log in {} uses cluster version {version}, but this release supports versions up to {known}: upgrade to a newer release",
        directory.display()
    )]
    ClusterVersion {
        /// The state's directory.
        directory: PathBuf,
        /// The cluster version of the log.
        version: ClusterVersion,
        /// The latest supported version.
        known: ClusterVersion,
    },
    /// It can be opened but not read.
    #[error("cannot read the state in {}", directory.display())]
    Unreadable {
        /// The state's directory.
        directory: PathBuf,
        /// The cause.
        #[source]
        source: Error,
    },
}

//! Errors of backups, restores and imports.

/// An error of a backup, a restore or an import.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or its location cannot be used.
    #[error(transparent)]
    Files(#[from] annals_segments::Error),
    /// An argument or other input is invalid, such as a place, a time or an id.
    #[error("{0}")]
    Invalid(String),
    /// The stubs for the events that the source of an import lacks could fill a disk.
    #[error(
        "keeping the revisions takes at least {stubs}. Stubs may take {mib_max} MiB, which is half of the usable disk \
         space; add disk space, omit the stream, or remove `revision` from its lines and `$tb` from its metadata"
    )]
    TooManyStubs {
        /// The stubs up to the gap that exceeds the limit.
        stubs: Stubs,
        /// The limit.
        mib_max: u64,
    },
    /// An import adds to this stream, which is soft-deleted in the target and stays so.
    #[error(
        "stream {0:?} is deleted in this cluster, and an import does not recreate it, so its events would be hidden. \
         Recreate it with `annals stream meta set`, or import it under another name with --rename"
    )]
    Deleted(String),
    /// The source of an import has metadata or a tombstone for this stream, which has other events in the target.
    #[error(
        "stream {0:?}: its metadata or deletion would also apply to the events in the stream that are not from this import; \
         import it under another name with --rename, or omit the metadata and set it with `annals stream meta set`. \
         If the source continues the same stream at its next revision, pass --append --same-history. If a scavenge \
         has removed the events in between, import the earlier parts of the export and this one as a single file"
    )]
    Truncation(String),
    /// This stream has events in the target that the source of an import neither repeats nor continues.
    #[error(
        "stream {0:?} has events in this cluster that the source neither repeats nor continues, and the import would \
         replace them, hide them or mix with them; import it under another name with --rename, or remove it from the source. \
         If the source continues the same stream at its next revision, pass --append --same-history. If a scavenge \
         has removed the events in between, import the earlier parts of the export and this one as a single file"
    )]
    Overlap(String),
    /// An import has stopped, because its next batch would hide or replace what another writer has added to this stream.
    #[error(
        "another writer has written to stream {0:?} during the import, and the next events of the source would hide or \
         replace that, so they were not written; import the stream under another name with --rename, or remove its \
         metadata and deletion from the source"
    )]
    OtherWriter(String),
    /// An import and another writer have hidden or replaced each other's events.
    #[error(
        "during the import, another writer has used {streams} of its streams, such as {stream:?}: it {effect}. Check \
         these streams and their metadata before the next scavenge"
    )]
    Interference {
        /// The number of streams.
        streams: usize,
        /// The first of them.
        stream: String,
        /// What the other writer has done to it, and the result.
        effect: &'static str,
    },
    /// A restore cannot apply the erasures of a backup. The string has the reason and the remedy.
    #[error("cannot apply the erasures: {0}")]
    Erasures(String),
    /// The requested backup or position does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The cluster is unreachable or rejected the request.
    #[error(transparent)]
    Cluster(#[from] annals_client::Error),
    /// The data directory cannot be made.
    #[error(transparent)]
    Restore(#[from] annals_raft::restore::RestoreError),
    /// A thread ended early.
    #[error("the operation was cancelled")]
    Cancelled,
}

impl Error {
    pub(crate) fn damaged(file: impl Into<String>, why: impl Into<String>) -> Self {
        annals_segments::Error::damaged(file, why).into()
    }
}

pub(crate) const MIB: u64 = 1 << 20;

/// The stubs that a source needs, as far as it has been read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stubs {
    /// Their number.
    pub count: u64,
    /// Their estimated size on the disk of each node.
    pub bytes: u64,
    /// The stream with the largest gap.
    pub largest_stream: String,
    /// The number of revisions in that gap.
    pub largest_gap: u64,
}

impl std::fmt::Display for Stubs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} stubs for missing events (about {} MiB on each node); the largest gap is {} events of stream {:?}",
            self.count,
            self.bytes.div_ceil(MIB),
            self.largest_gap,
            self.largest_stream
        )
    }
}

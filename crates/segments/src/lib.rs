//! The files in which a log is kept outside its cluster, and their storage.
//!
//! A range of the log's stored records is an immutable file ([`segment`]). A [`manifest`] lists such files, and those
//! with the [`states`] of projections. A [`place`] is a directory or a bucket, with one folder for each manifest.
//! An [`archive`] is such a folder, whose manifest follows from the names of its files.
//!
//! Three checks protect a copy: each record's own checksums, each file's SHA-256, and the cluster's chain hash at the
//! end of every file, recomputed from the records. The chain hash ties the copy to its log: no event is missing,
//! changed or reordered.
#![forbid(unsafe_code)]

pub mod archive;
mod error;
pub mod frames;
pub mod manifest;
pub mod place;
mod replaced;
pub mod segment;
pub mod states;

pub use error::Error;

/// The permissions of a new file that has events, before the umask applies. The group can read it, so that a
/// separate account can copy backups to another site.
pub const FILE_MODE: u32 = 0o640;

/// The version of manifests and of the records in segments. No other one is read.
pub const FORMAT: u32 = 2;

//! Backups of a cluster: their format and storage, and how they are made, verified and restored.
//!
//! A backup is a range of the log's stored records, in immutable files ([`segment`]) that a
//! [`manifest`] lists. The manifest is written last, so a backup without one is incomplete. A
//! *full* backup starts at the start of the log, and an *incremental* one starts where its parent
//! ends. A [`place`] is a directory or bucket that holds backups. Each backup also has the states
//! of all projections as of its last event (`states`).
//!
//! Three checks protect its integrity: each record's own checksums, each file's SHA-256, and the
//! cluster's chain hash at the end of every file, recomputed from the records. The chain hash ties
//! a backup to its log: no event is missing, changed or reordered.
//!
//! The folders `backups` and `imports` build on `format` and `error`.
//! Reading order: [`manifest`], [`segment`], [`place`]; then the operations [`create`], [`verify`]
//! and [`restore`], which applies later [`erasures`].
//! Export and import of single events are in [`history`], [`line`], [`admission`],
//! [`gaps`], [`stubs`], [`overlap`], [`races`] and [`import`].
//! [`compatibility`] checks a KurrentDB cluster before it is imported.
#![forbid(unsafe_code)]

mod backups;
mod error;
mod format;
mod imports;

// The folders are private: other crates import these modules from the root.
pub use backups::{access, create, erasures, restore, search, verify};
pub use format::{manifest, place, segment};
pub use imports::{
    admission, compatibility, gaps, history, import, line, overlap, owned, races, stubs,
};

pub use annals_core::{Cut, Position, Timestamp, rfc3339};
pub use error::Error;
pub use format::manifest::{Kind, Manifest};
pub use format::place::Place;

/// The permissions of a new file that has events, before the umask applies. The group can read it, so that a
/// separate account can copy backups to another site.
pub const FILE_MODE: u32 = 0o640;

//! Backups of a cluster: how they are made, verified and restored.
//!
//! A backup is the log's stored records up to some position, in immutable files ([`segment`]) that a
//! [`manifest`] lists. The manifest is written last, so a backup without one is incomplete.
//! A [`place`] is a directory or bucket that holds backups. Each backup also has the states
//! of all projections as of its last event (`states`).
//!
//! The folders `backups` and `imports` build on [`annals_segments`].
//! Reading order: [`manifest`], [`segment`], [`place`]; then the operations [`create`], [`verify`]
//! and [`restore`], which applies later [`erasures`].
//! Export and import of single events are in [`history`], [`line`], [`admission`],
//! [`target`], [`gaps`], [`stubs`], [`overlap`], [`races`], [`buffer`] and [`import`].
//! [`compatibility`] checks a KurrentDB cluster before it is imported.
#![forbid(unsafe_code)]

mod backups;
mod error;
mod imports;
mod unrestored;

// The folders are private: other crates import these modules from the root.
pub use backups::{access, create, erasures, restore, search, verify};
pub use imports::{
    admission, buffer, compatibility, gaps, history, import, line, overlap, owned, races, stubs,
    target,
};

pub use annals_core::{Cut, Position, Timestamp, rfc3339};
pub use annals_segments::manifest::{Kind, Manifest};
pub use annals_segments::place::Place;
pub use annals_segments::{Error as FileError, FILE_MODE, manifest, place, segment};
pub use error::Error;

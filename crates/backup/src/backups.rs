//! The operations on backups: creating, verifying, searching and restoring them.

pub mod access;
pub(crate) mod boundary;
pub mod create;
pub mod erasures;
pub mod restore;
pub mod search;
pub mod verify;

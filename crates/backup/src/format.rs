//! The files of a backup and their storage, and the record that a restore leaves for imports.

pub mod manifest;
pub mod place;
pub mod segment;
pub(crate) mod states;
pub(crate) mod unrestored;

//! RocksDB and its files, and the structures that are read directly from them.

pub(crate) mod database;
pub(crate) mod directory;
pub mod options;
pub(crate) mod pace;
pub(crate) mod priority;
pub(crate) mod runs;
pub(crate) mod skip_map;
pub(crate) mod stored_views;
pub(crate) mod table;
pub(crate) mod view_index;

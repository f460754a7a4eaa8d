//! Creates the data directory of a node.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// The permissions of a new data directory, before the umask applies. They protect every file in it.
const MODE: u32 = 0o750;

/// Creates a data directory that other users cannot enter, and its parents. An existing one is left unchanged.
pub(crate) fn create(data: &Path) -> io::Result<()> {
    if let Some(parent) = data.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(MODE).create(data)
}

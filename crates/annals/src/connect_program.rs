//! Finds and starts `annals-connect`, the program that contains the connectors.
//!
//! [`crate::programs`] says where it is looked for, and [`annals_program::connect`] describes the
//! interface.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use annals_program::connect::{PROGRAM, VERSION};

use crate::programs;

/// Returns the path of an `annals-connect` with the version of this program.
///
/// # Errors
/// There is none. The message explains how to get it.
pub(crate) async fn find() -> anyhow::Result<PathBuf> {
    first_matching(programs::installed(PROGRAM)).await
}

/// The `annals-connect` that was installed when a node started.
///
/// An upgrade replaces both programs while the old node still runs. The open file lets that node
/// start a worker of its own version, just as `/proc/self/exe` does for the projection engine.
pub(crate) struct Retained(Option<File>);

impl Retained {
    /// Opens the program, if it is installed.
    pub(crate) fn open() -> Self {
        let first = programs::installed(PROGRAM).into_iter().next();
        Retained(first.and_then(|path| File::open(path).ok()))
    }

    /// As [`find`], but falls back to the retained file. The path is valid while `self` exists.
    pub(crate) async fn find(&self) -> anyhow::Result<PathBuf> {
        let mut candidates = programs::installed(PROGRAM);
        if let Some(file) = &self.0 {
            // A child inherits the descriptor, and resolves this path before `exec` closes it.
            candidates.push(format!("/proc/self/fd/{}", file.as_raw_fd()).into());
        }
        first_matching(candidates).await
    }
}

async fn first_matching(candidates: Vec<PathBuf>) -> anyhow::Result<PathBuf> {
    match programs::first_matching(PROGRAM, candidates).await {
        Ok(path) => Ok(path),
        Err(problem) => anyhow::bail!(
            "connectors need the program {PROGRAM} {VERSION}, but {problem}. Install it from the same \
             release as annals, or build it: cargo build --workspace --bin {PROGRAM}"
        ),
    }
}

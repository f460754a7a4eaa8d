//! Resets the data directory of a replica that has left its cluster, so that it can rejoin.
//!
//! A replica with `leave_on_shutdown` requests its own removal during a graceful shutdown. Its data
//! directory is useless afterwards, because its id is never reused. Whatever stopped it may not
//! know that: after a failed liveness probe, a kubelet restarts the container with the same volume.
//! The replica therefore writes a marker file before it requests the removal. A start that finds
//! the file empties the directory and joins like any empty node. No data is lost, because a
//! replica's acknowledgements never count and a quorum has everything that it had.
//!
//! - The file is written before the cluster learns of the departure, and removed last. After a
//!   crash at any point the next start empties the directory again.
//! - The outcome of the removal may be unknown. The returning node has the same address, a new
//!   incarnation and is again a replica, so the leader then removes the former member
//!   ([`crate::membership::admin`]).
//! - Only the node's own files are removed, and only if it is still configured to leave on shutdown
//!   and has seeds to find its cluster again.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::config::Config;
use crate::error::OpenError;
use crate::identity::write_durably;

const FILE: &str = "leaving";

/// The files that a node creates in its data directory, except the lock, [`FILE`] and `state-*`.
const OURS: [&str; 8] = [
    "identity",
    "founders",
    "peers",
    "HEAD",
    "log",
    "CURRENT_STATE",
    "removed",
    "outdated",
];

/// Records that this node is about to leave. Durable on return.
pub(crate) fn announce(data: &Path) -> io::Result<()> {
    write_durably(
        data,
        FILE,
        b"this replica leaves its cluster; its next start empties the directory and joins anew\n",
    )
}

/// Empties the directory if this replica has left. The caller must hold the directory's lock.
///
/// # Errors
/// [`OpenError::Io`]: the next start resumes the reset.
pub(crate) fn reset_if_left(config: &Config) -> Result<(), OpenError> {
    if !(config.replica
        && config.leave_on_shutdown
        && config.seeds.is_some()
        && config.data.join(FILE).exists())
    {
        return Ok(());
    }
    tracing::info!("this replica had left its cluster: rejoining with an empty data directory");
    empty(&config.data).map_err(|source| OpenError::Io {
        action: "empty the directory of a replica that had left,",
        path: config.data.clone(),
        source,
    })
}

fn empty(data: &Path) -> io::Result<()> {
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !OURS.contains(&name.as_str()) && !name.starts_with("state-") {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    let directory = File::open(data)?;
    // The removals must be durable before the marker is removed.
    directory.sync_all()?;
    fs::remove_file(data.join(FILE))?;
    directory.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_made_goes_and_everything_else_stays() {
        let data = tempfile::tempdir().expect("a directory");
        let data = data.path();
        for directory in ["log", "state-1", "lost+found", "mine"] {
            fs::create_dir(data.join(directory)).expect("made");
            fs::write(data.join(directory).join("file"), "x").expect("written");
        }
        for file in [
            "identity",
            "HEAD",
            "CURRENT_STATE",
            "removed",
            "LOCK",
            "local-token",
            "notes",
        ] {
            fs::write(data.join(file), "x").expect("written");
        }
        announce(data).expect("written");
        empty(data).expect("emptied");
        let mut left: Vec<String> = fs::read_dir(data)
            .expect("readable")
            .map(|e| {
                e.expect("an entry")
                    .file_name()
                    .into_string()
                    .expect("text")
            })
            .collect();
        left.sort();
        assert_eq!(left, ["LOCK", "local-token", "lost+found", "mine", "notes"]);
    }
}

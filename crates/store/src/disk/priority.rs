//! The CPU priority of RocksDB's threads, which all databases of a process share.
//!
//! One flush keeps a CPU busy for a tenth of a second, which would delay every append on a small
//! machine. So flushes and compactions run below the priority of the other threads.
//!
//! Flushes must still get their share of a saturated CPU. At the lowest priority they got almost none
//! until the memtables were full, and appends then stalled for a second.

use std::io;

use rocksdb::Env;

/// The niceness of flushes, relative to the other threads. It gives them a third of the weight of
/// one such thread.
#[cfg(target_os = "linux")]
const FLUSH_NICENESS: i32 = 5;

/// Lowers the priority of compactions to the minimum (nice 19), and that of flushes slightly. Call
/// it after a database was opened. Repeated calls have no further effect.
pub(crate) fn lower() -> io::Result<()> {
    let mut threads = Env::new().map_err(io::Error::other)?;
    threads.lower_thread_pool_cpu_priority();
    #[cfg(target_os = "linux")]
    lower_flush_threads()?;
    Ok(())
}

/// RocksDB can set only the lowest priority, so this finds its flush threads by their name.
#[cfg(target_os = "linux")]
fn lower_flush_threads() -> io::Result<()> {
    use rustix::process::{getpriority_process, setpriority_process};

    let niceness = (getpriority_process(None)? + FLUSH_NICENESS).min(19);
    for thread in flush_threads()? {
        setpriority_process(Some(thread), niceness)?;
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn flush_threads() -> io::Result<Vec<rustix::process::Pid>> {
    let mut threads = Vec::new();
    for entry in std::fs::read_dir("/proc/self/task")? {
        let entry = entry?;
        // Other threads may end while the directory is read.
        let name = std::fs::read_to_string(entry.path().join("comm")).unwrap_or_default();
        if name.starts_with("rocksdb:high") {
            let id = entry.file_name().to_string_lossy().parse().ok();
            threads.extend(id.and_then(rustix::process::Pid::from_raw));
        }
    }
    Ok(threads)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;
    use crate::{Options, Store};

    #[test]
    fn flushes_run_slightly_below_the_priority_of_appends() {
        let directory = tempfile::tempdir().expect("a directory");
        let _store = Store::open(directory.path(), Options::default()).expect("opens");
        let own = getpriority_process(None).expect("a priority");

        let threads = flush_threads().expect("listed");
        assert!(!threads.is_empty(), "RocksDB has renamed its threads");
        for thread in threads {
            let niceness = getpriority_process(Some(thread)).expect("a priority");
            assert_eq!(niceness, (own + 5).min(19));
        }
    }
}

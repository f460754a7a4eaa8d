//! Measures the memory of the sessions, and ends those that use too much.
//!
//! The kernel limits each session's allocations (`session/process`). This adds a limit for their
//! sum, so that the kernel does not have to choose a process to kill.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::Listener;

const DEFAULT_TOTAL_BYTES: u64 = 4 << 30;
const INTERVAL: Duration = Duration::from_millis(100);

/// Runs until the program exits.
pub(super) async fn watch(listener: Arc<Listener>) {
    let session_max = listener.options.limits.session_memory_max;
    let total_max = listener.options.memory_max.unwrap_or_else(default_total);
    listener.metrics.memory_max.set(total_max as f64);
    loop {
        tokio::time::sleep(INTERVAL).await;

        // A session that is already being killed is about to free its memory.
        let sessions = listener.sessions.lock().clone();
        let mut usage: Vec<_> = sessions
            .iter()
            .filter(|(_, session)| !session.out_of_memory.is_cancelled())
            .filter_map(|(pid, session)| Some((private_bytes(*pid)?, *pid, session)))
            .collect();
        let mut total: u64 = usage.iter().map(|(bytes, ..)| bytes).sum();
        listener.metrics.memory.set(total as f64);

        usage.sort_unstable_by_key(|(bytes, ..)| std::cmp::Reverse(*bytes));
        for (bytes, pid, session) in usage {
            if total <= total_max && bytes <= session_max {
                break;
            }
            tracing::warn!(
                pid,
                bytes,
                total,
                "ending the largest session to free memory"
            );
            session.out_of_memory.cancel();
            total -= bytes;
        }
    }
}

/// Returns the resident memory of a process without its files, such as the program itself.
fn private_bytes(pid: u32) -> Option<u64> {
    let statm = std::fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    let mut pages = statm.split(' ').skip(1).map(str::parse::<u64>);
    let resident = pages.next()?.ok()?;
    let shared = pages.next()?.ok()?;
    Some(resident.saturating_sub(shared) * rustix::param::page_size() as u64)
}

/// Leaves a fifth of the cgroup's memory for the listener, and for growth between two measurements.
fn default_total() -> u64 {
    cgroup_limit().map_or(DEFAULT_TOTAL_BYTES, |limit| {
        DEFAULT_TOTAL_BYTES.min(limit / 5 * 4)
    })
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors.
fn cgroup_limit() -> Option<u64> {
    let memberships = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let limits = memberships.lines().filter_map(|line| {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => return None,
        };
        let read = |group: &Path| {
            let text = std::fs::read_to_string(Path::new(root).join(group).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        };
        Path::new(group.trim_start_matches('/'))
            .ancestors()
            .filter_map(read)
            .min()
    });
    limits.min()
}

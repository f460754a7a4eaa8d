//! Measures the memory of the sessions, and ends those that use too much.
//!
//! The kernel limits each session's allocations (`session/process`). This adds a limit for their
//! sum, so that the kernel does not have to choose a process to kill. The account that uses most pays,
//! so that many small sessions cannot displace the one large session of another account.

use std::collections::HashMap;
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
        let mut usage = Vec::new();
        for (pid, session) in &sessions {
            if !session.out_of_memory.is_cancelled()
                && let Some(bytes) = private_bytes(*pid)
            {
                usage.push(Usage {
                    pid: *pid,
                    user: &session.user,
                    bytes,
                });
            }
        }
        listener.metrics.memory.set(total_bytes(&usage) as f64);

        while let Some(index) = next_to_end(&usage, session_max, total_max) {
            let total = total_bytes(&usage);
            let Usage { pid, bytes, .. } = usage.swap_remove(index);
            tracing::warn!(pid, bytes, total, "ending a session to free memory");
            sessions[&pid].out_of_memory.cancel();
        }
    }
}

/// The memory of one session.
struct Usage<'a> {
    pid: u32,
    user: &'a str,
    bytes: u64,
}

fn total_bytes(usage: &[Usage<'_>]) -> u64 {
    usage.iter().map(|session| session.bytes).sum()
}

/// Returns the index of a session that has to end, unless all limits are kept.
fn next_to_end(usage: &[Usage<'_>], session_max: u64, total_max: u64) -> Option<usize> {
    if let Some(index) = usage.iter().position(|session| session.bytes > session_max) {
        return Some(index);
    }
    if total_bytes(usage) <= total_max {
        return None;
    }
    let mut by_user = HashMap::<&str, u64>::new();
    for session in usage {
        *by_user.entry(session.user).or_default() += session.bytes;
    }
    (0..usage.len()).max_by_key(|index| (by_user[usage[*index].user], usage[*index].bytes))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_account_that_uses_most_loses_its_largest_session() {
        let usage =
            [("ann", 40), ("eve", 30), ("eve", 35), ("eve", 20)].map(|(user, bytes)| Usage {
                pid: 0,
                user,
                bytes,
            });
        assert_eq!(next_to_end(&usage, 50, 125), None);
        assert_eq!(next_to_end(&usage, 50, 100), Some(2));
        assert_eq!(next_to_end(&usage, 39, 125), Some(0));
    }
}

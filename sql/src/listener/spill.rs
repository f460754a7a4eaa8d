//! Limits the temporary files of all sessions of an account.
//!
//! A session limits its own files, and fails the statement that exceeds them. It cannot see the other
//! sessions of its account, so the listener measures their sum, and ends the one that has most.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::Listener;

const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the program exits.
pub(super) async fn watch(listener: Arc<Listener>) {
    let account_max = listener.options.limits.spill_max;
    loop {
        tokio::time::sleep(INTERVAL).await;

        // A session that is already being killed is about to lose its files.
        let mut sessions: Vec<_> = listener.sessions.lock().values().cloned().collect();
        sessions.retain(|session| !session.out_of_disk.is_cancelled());
        let check = move || {
            let usage: Vec<_> = sessions
                .iter()
                .map(|session| (session.user.as_str(), bytes_in(&session.temp_dir)))
                .collect();
            for index in to_end(&usage, account_max) {
                sessions[index].out_of_disk.cancel();
            }
        };
        // This fails only while the program exits.
        let _ = tokio::task::spawn_blocking(check).await;
    }
}

/// Returns the indexes of the sessions that have to end, from the user and the bytes of each session.
fn to_end(usage: &[(&str, u64)], account_max: u64) -> Vec<usize> {
    let mut smallest_first: Vec<usize> = (0..usage.len()).collect();
    smallest_first.sort_by_key(|index| usage[*index].1);

    let mut kept = HashMap::<&str, u64>::new();
    let mut ending = Vec::new();
    for index in smallest_first {
        let (user, bytes) = usage[index];
        let total = kept.entry(user).or_default();
        // The only session of an account that has files is left to its own limit.
        if *total > 0 && *total + bytes > account_max {
            ending.push(index);
        } else {
            *total += bytes;
        }
    }
    ending
}

/// Returns the size of the files below a directory. Those that are removed meanwhile count as empty.
fn bytes_in(directory: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else {
        return 0;
    };
    let mut total = 0;
    for entry in entries.flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => total += bytes_in(&entry.path()),
            Ok(metadata) => total += metadata.len(),
            Err(_) => {}
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_above_the_limit_loses_its_largest_sessions() {
        let usage = [
            ("ann", 110),
            ("ann", 0),
            ("eve", 70),
            ("eve", 30),
            ("eve", 40),
        ];
        assert_eq!(to_end(&usage, 100), [2]);
        assert_eq!(to_end(&usage, 60), [4, 2]);
        assert!(to_end(&usage, 140).is_empty());
    }
}

//! Locks the notes that the reader of a source shares with the command.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning, because a panic aborts the process anyway.
pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

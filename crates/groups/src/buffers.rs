//! The memory that the groups of one account use for loaded events.
//!
//! Each group has a limit of its own, but one account can have many groups. Once they together hold
//! [`ACCOUNT_BYTES_MAX`], each reads only as much as its consumers need to continue. Groups of other
//! accounts and of administrators are not affected.
//!
//! The limit is checked before a read, so each group can exceed it by one batch.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The size of the events that all groups of an account that is no administrator may load, in bytes.
/// Limit (consumer groups): its groups stop reading ahead of their consumers.
const ACCOUNT_BYTES_MAX: usize = 128 * 1024 * 1024;

/// What a group with consumers may load beyond that, so that the account's other groups cannot stall it.
const GUARANTEED_BYTES: usize = 1024 * 1024;

/// The loaded bytes of each account that has groups.
#[derive(Default)]
pub(crate) struct Buffers(Mutex<HashMap<String, Weak<AtomicUsize>>>);

/// The part of one group in the loaded bytes of its account. Dropping it releases them.
pub(crate) struct Buffer {
    /// `None` for the group of an administrator.
    of_account: Option<Arc<AtomicUsize>>,
    bytes: usize,
}

impl Buffers {
    /// Returns an empty buffer for a group of this account.
    pub(crate) fn open(&self, account: Option<&str>) -> Buffer {
        let of_account = account.map(|account| {
            let mut accounts = self.0.lock();
            accounts.retain(|_, bytes| bytes.strong_count() > 0);
            let entry = accounts.entry(account.to_owned()).or_default();
            let bytes = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&bytes);
            bytes
        });
        Buffer {
            of_account,
            bytes: 0,
        }
    }
}

impl Buffer {
    /// Records the size of the group's loaded events.
    pub(crate) fn set(&mut self, bytes: usize) {
        if let Some(of_account) = &self.of_account {
            of_account.fetch_add(bytes, Ordering::Relaxed);
            of_account.fetch_sub(self.bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }

    /// True if the account's share allows the group to read another batch.
    pub(crate) fn has_room(&self, has_consumers: bool) -> bool {
        let Some(of_account) = &self.of_account else {
            return true;
        };
        of_account.load(Ordering::Relaxed) < ACCOUNT_BYTES_MAX
            || (has_consumers && self.bytes < GUARANTEED_BYTES)
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_groups_of_an_account_share_its_memory_and_none_is_stalled() {
        let buffers = Buffers::default();
        let mut full = buffers.open(Some("ann"));
        let mut other = buffers.open(Some("ann"));
        full.set(ACCOUNT_BYTES_MAX);

        assert!(!other.has_room(false));
        assert!(other.has_room(true));
        other.set(GUARANTEED_BYTES);
        assert!(!other.has_room(true));

        assert!(buffers.open(Some("bob")).has_room(false));
        assert!(buffers.open(None).has_room(false));
        drop(full);
        assert!(other.has_room(false));
    }
}

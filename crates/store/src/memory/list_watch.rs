//! Notifications of changes to one stream or index.
//!
//! Ten thousand subscribers to ten thousand idle streams must not slow down an append. A watcher of
//! the tail is woken by every entry, but a watcher of a list only by entries that change it.
//!
//! No change is missed. A watch is registered before its owner reads the list, and a commit wakes
//! watches while it publishes the change, under the lock that readers take ([`crate::state`]).
//! Wake-ups may be spurious.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::watch;

/// All watches, by the keys of the heads.
#[derive(Default)]
pub(crate) struct ListWatches {
    waking: Mutex<HashMap<Box<[u8]>, Waking>>,
    /// The size of the map. While it is 0, a commit takes no lock.
    lists: AtomicUsize,
}

/// The watchers of one list.
#[derive(Default)]
struct Waking {
    sender: watch::Sender<()>,
    watches: usize,
}

/// A watch on a stream or an index. Dropping it unregisters it.
pub struct ListWatch {
    all: Arc<ListWatches>,
    key: Box<[u8]>,
    changes: watch::Receiver<()>,
}

impl ListWatches {
    /// Registers a watch. Read the list afterwards, or a change may be missed.
    pub(crate) fn announce(self: &Arc<Self>, key: &[u8]) -> ListWatch {
        let mut waking = self.waking.lock();
        if !waking.contains_key(key) {
            waking.insert(key.into(), Waking::default());
        }
        let list = waking.get_mut(key).expect("inserted above");
        list.watches += 1;
        let changes = list.sender.subscribe();
        self.lists.store(waking.len(), Ordering::SeqCst);
        ListWatch {
            all: Arc::clone(self),
            key: key.into(),
            changes,
        }
    }

    /// Wakes the watchers of this list.
    pub(crate) fn wake(&self, key: &[u8]) {
        if self.lists.load(Ordering::SeqCst) > 0
            && let Some(list) = self.waking.lock().get(key)
        {
            list.sender.send_replace(());
        }
    }

    /// Wakes all watchers: any list may have changed.
    pub(crate) fn wake_all(&self) {
        for list in self.waking.lock().values() {
            list.sender.send_replace(());
        }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.waking.lock().len()
    }
}

impl ListWatch {
    /// Marks all changes until now as seen. The list has to be read after this.
    pub fn look(&mut self) {
        self.changes.mark_unchanged();
    }

    /// Returns true if the list may have changed since the previous call. The list has to be read after this.
    #[inline]
    pub fn take_change(&mut self) -> bool {
        let has_changed = self
            .changes
            .has_changed()
            .expect("the sender is there as long as there is an interest");
        if has_changed {
            self.look();
        }
        has_changed
    }

    /// Returns once the list may have changed since [`ListWatch::look`]. May be
    /// dropped and called again at any time.
    pub async fn changed(&mut self) {
        self.changes
            .changed()
            .await
            .expect("the sender is there as long as there is an interest");
    }
}

impl Drop for ListWatch {
    fn drop(&mut self) {
        let mut waking = self.all.waking.lock();
        let list = waking
            .get_mut(&self.key)
            .expect("there as long as there is an interest");
        list.watches -= 1;
        if list.watches == 0 {
            waking.remove(&self.key);
            self.all.lists.store(waking.len(), Ordering::SeqCst);
        }
    }
}

/// The first byte of the key under which a tag is watched. No [`ListKind`](crate::format::keys::ListKind) has it.
const WATCH_KIND: u8 = b'g';

/// The key under which the index of timers is watched. No other key starts with this byte.
pub(crate) const TIMERS_WATCH_KEY: &[u8] = b"m";

/// Writes the key under which a tag is watched into `out`.
pub(crate) fn watch_key(tag: &str, out: &mut Vec<u8>) {
    out.clear();
    out.push(WATCH_KIND);
    out.extend_from_slice(tag.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_woken(interest: &mut ListWatch) -> bool {
        let woken = interest.changes.has_changed().expect("the sender is there");
        interest.look();
        woken
    }

    #[test]
    fn a_change_wakes_only_the_watchers_of_its_list() {
        let watches = Arc::new(ListWatches::default());
        let (mut a, mut also_a, mut b) = (
            watches.announce(b"a"),
            watches.announce(b"a"),
            watches.announce(b"b"),
        );
        assert!(!is_woken(&mut a), "nothing has changed");
        watches.wake(b"a");
        watches.wake(b"c");
        assert!(is_woken(&mut a) && is_woken(&mut also_a) && !is_woken(&mut b));
        watches.wake_all();
        assert!(is_woken(&mut a) && is_woken(&mut b));
    }

    #[test]
    fn only_a_change_after_the_last_look_wakes_a_watcher() {
        let watches = Arc::new(ListWatches::default());
        let mut a = watches.announce(b"a");
        watches.wake(b"a");
        a.look();
        assert!(!is_woken(&mut a));
        watches.wake(b"a");
        assert!(is_woken(&mut a));
    }

    #[test]
    fn a_list_without_watchers_is_removed() {
        let watches = Arc::new(ListWatches::default());
        let first = watches.announce(b"a");
        let second = watches.announce(b"a");
        drop(first);
        assert_eq!(watches.len(), 1);
        drop(second);
        assert_eq!(
            (watches.len(), watches.lists.load(Ordering::SeqCst)),
            (0, 0)
        );
    }
}

//! Pinned strategies: each key has one consumer, and its messages keep their order.
//!
//! Only the first waiting message of a key may be delivered, to the one member that serves the key.
//! While another message of the key is in flight, delayed or being parked, the key is *busy* and
//! none is delivered. Each member has a set of messages that are ready for it, so neither a busy key
//! nor a member without a free slot causes a search through later messages.
//!
//! Invariants
//! - A key that is not busy has its first waiting message in the ready set of the
//!   member that it belongs to, and no other one anywhere; a busy one has none.
//! - Buckets are assigned by rendezvous hashing, so a member that joins or leaves moves only its
//!   own share of the keys.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{ConsumerId, Origin};

/// Buckets over which keys are spread.
const BUCKETS: u64 = 1_024;

/// Waiting messages by their keys.
#[derive(Debug, Default)]
pub(super) struct Pinned {
    waiting: HashMap<u64, BTreeSet<Origin>>,
    busy: HashSet<u64>,
    ready: BTreeMap<ConsumerId, BTreeSet<(Origin, u64)>>,
}

impl Pinned {
    /// Sets the members.
    pub(super) fn members(&mut self, members: impl Iterator<Item = ConsumerId>) {
        self.ready = members.map(|member| (member, BTreeSet::new())).collect();
        let free: Vec<u64> = self
            .waiting
            .keys()
            .copied()
            .filter(|key| !self.busy.contains(key))
            .collect();
        for key in free {
            self.make_ready(key);
        }
    }

    /// Adds a waiting message.
    pub(super) fn waits(&mut self, place: Origin, key: u64) {
        let places = self.waiting.entry(key).or_default();
        let before = places.first().copied();
        places.insert(place);
        if self.busy.contains(&key) || before.is_some_and(|before| before <= place) {
            return;
        }
        if let Some(ready) = self.member_of(key) {
            if let Some(before) = before {
                ready.remove(&(before, key));
            }
            ready.insert((place, key));
        }
    }

    /// Takes the next message for a member. Its key is busy from then on.
    pub(super) fn next(&mut self, member: ConsumerId) -> Option<Origin> {
        let (place, key) = self.ready.get_mut(&member)?.pop_first()?;
        if let Some(places) = self.waiting.get_mut(&key) {
            places.remove(&place);
            if places.is_empty() {
                self.waiting.remove(&key);
            }
        }
        self.busy.insert(key);
        Some(place)
    }

    /// Removes a waiting message if its key is busy, which means that it is in no ready set.
    /// Returns true if it did.
    pub(super) fn remove_if_busy(&mut self, place: Origin, key: u64) -> bool {
        if !self.busy.contains(&key) {
            return false;
        }
        let Some(places) = self.waiting.get_mut(&key) else {
            return false;
        };
        let is_removed = places.remove(&place);
        if places.is_empty() {
            self.waiting.remove(&key);
        }
        is_removed
    }

    /// Removes a waiting message. The next one of its key takes its turn.
    pub(super) fn remove(&mut self, place: Origin, key: u64) {
        if let Some(places) = self.waiting.get_mut(&key) {
            places.remove(&place);
            if places.is_empty() {
                self.waiting.remove(&key);
            }
        }
        if self.busy.contains(&key) {
            return;
        }
        if let Some(ready) = self.member_of(key) {
            ready.remove(&(place, key));
        }
        self.make_ready(key);
    }

    /// Records that no message of this key is in flight, delayed or being parked any more.
    pub(super) fn free(&mut self, key: u64) {
        self.busy.remove(&key);
        self.make_ready(key);
    }

    fn make_ready(&mut self, key: u64) {
        let Some(first) = self
            .waiting
            .get(&key)
            .and_then(|places| places.first().copied())
        else {
            return;
        };
        if let Some(ready) = self.member_of(key) {
            ready.insert((first, key));
        }
    }

    fn member_of(&mut self, key: u64) -> Option<&mut BTreeSet<(Origin, u64)>> {
        let bucket = key % BUCKETS;
        let member = self
            .ready
            .keys()
            .copied()
            .max_by_key(|member| xxh3_64_with_seed(&member.to_le_bytes(), bucket))?;
        self.ready.get_mut(&member)
    }
}

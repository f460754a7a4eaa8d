//! When this node last heard from each member.
//!
//! A request from a member counts as well as a response. A node that cannot connect to its leader
//! may still receive its entries, and be part of its quorum.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time of the latest message from each member, by node id.
#[derive(Default)]
pub(crate) struct LastHeard(Mutex<BTreeMap<u64, Instant>>);

impl LastHeard {
    /// Records a message from a member.
    pub(crate) fn note(&self, member: u64) {
        self.0.lock().insert(member, Instant::now());
    }

    /// Forgets nodes that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.lock().retain(|id, _| is_member(*id));
    }

    /// Returns the time since each member's latest message.
    pub(crate) fn ages(&self) -> BTreeMap<u64, Duration> {
        let heard = self.0.lock();
        heard.iter().map(|(id, at)| (*id, at.elapsed())).collect()
    }
}

//! The entries that followers have acknowledged to this leader.
//!
//! A follower that acknowledged an entry keeps it on disk for as long as the same leader leads,
//! because only another leader can truncate it. A follower that reports a conflict at such an entry
//! has therefore lost it, because its disk did not honour a sync or an older copy was put back. Its
//! vote and its acknowledgements can no longer be trusted. The consensus library relies on them,
//! and would end this process if it saw the loss, although the leader is not at fault. So the
//! response is intercepted, and the follower is instructed to stop.
//!
//! A response is compared with what had been acknowledged when its *request* was sent. A conflict
//! that travelled on one stream while another stream filled the gap is not a loss.
//!
//! The acknowledgements are kept in memory only. A new leader does not know what was acknowledged
//! to earlier leaders, so [`crate::identity::lineage`] has to detect those losses.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::types::Vote;

/// The highest acknowledged entry of each follower.
#[derive(Default)]
pub(crate) struct AckTracker {
    latest: Mutex<BTreeMap<u64, Ack>>,
}

struct Ack {
    /// The leadership it was acknowledged to.
    leadership: Vote,
    index: u64,
}

impl AckTracker {
    /// Records that a follower acknowledged all entries up to `index` to this leadership.
    pub(crate) fn note(&self, follower: u64, leadership: &Vote, index: u64) {
        let mut latest = self.latest.lock();
        let ack = latest.entry(follower).or_insert_with(|| Ack {
            leadership: *leadership,
            index,
        });
        if ack.leadership == *leadership {
            ack.index = ack.index.max(index);
        } else if ack.leadership < *leadership {
            *ack = Ack {
                leadership: *leadership,
                index,
            };
        }
    }

    /// The highest entry that a follower acknowledged to this leadership.
    pub(crate) fn acknowledged(&self, follower: u64, leadership: &Vote) -> Option<u64> {
        let latest = self.latest.lock();
        latest
            .get(&follower)
            .filter(|ack| ack.leadership == *leadership)
            .map(|ack| ack.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_acknowledgement_of_a_leadership_counts() {
        let acks = AckTracker::default();
        let first = Vote::new_committed(1, 1);
        let second = Vote::new_committed(3, 1);
        assert_eq!(acks.acknowledged(2, &first), None);
        acks.note(2, &first, 7);
        acks.note(2, &first, 5);
        assert_eq!(acks.acknowledged(2, &first), Some(7));
        assert_eq!(acks.acknowledged(3, &first), None);

        // Entries acknowledged to an earlier leadership may have been truncated since.
        assert_eq!(acks.acknowledged(2, &second), None);
        acks.note(2, &second, 4);
        acks.note(2, &first, 9);
        assert_eq!(acks.acknowledged(2, &second), Some(4));
    }
}

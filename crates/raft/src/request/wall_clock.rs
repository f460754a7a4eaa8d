//! Timestamps for entries: the log's time on the leader ([`annals_store::Store::now`]).
//!
//! That time ignores a clock that is ahead of the other voters', which [`crate::membership::poll`]
//! reads. So the first entry after a start waits briefly for a first comparison.
//!
//! Correctness does not depend on this module: the timestamp is an input from the leader.

use std::sync::Arc;
use std::time::Duration;

use annals_core::Timestamp;
use tokio::sync::{Notify, watch};

/// The longest time that an entry may wait for a first comparison.
const FIRST_COMPARISON: Duration = Duration::from_secs(1);

/// The clock of a node that may lead. Clones share it.
#[derive(Clone)]
pub(crate) struct WallClock(Arc<Inner>);

struct Inner {
    now: Box<dyn Fn() -> Timestamp + Send + Sync>,
    /// True once entries need not wait for a comparison any more.
    compared: watch::Sender<bool>,
    wanted: Notify,
}

impl WallClock {
    pub(crate) fn new(now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        WallClock(Arc::new(Inner {
            now: Box::new(now),
            compared: watch::Sender::new(false),
            wanted: Notify::new(),
        }))
    }

    /// A clock that is never compared with others.
    #[cfg(feature = "simulation")]
    pub(crate) fn alone(own: fn() -> Timestamp) -> Self {
        let clock = Self::new(own);
        clock.note_comparison();
        clock
    }

    /// Returns the timestamp for an entry that is proposed now.
    pub(crate) async fn stamp(&self) -> Timestamp {
        if !*self.0.compared.borrow() {
            self.0.wanted.notify_one();
            let mut compared = self.0.compared.subscribe();
            let first =
                tokio::time::timeout(FIRST_COMPARISON, compared.wait_for(|compared| *compared))
                    .await;
            if first.is_err() {
                tracing::warn!(
                    "no voter has reported its time yet; timestamping events with this node's \
                     clock"
                );
                self.0.compared.send_replace(true);
            }
        }
        (self.0.now)()
    }

    /// Returns when an entry waits for a comparison.
    pub(crate) async fn wanted(&self) {
        self.0.wanted.notified().await;
    }

    /// Notes that the clocks of a majority were compared.
    pub(crate) fn note_comparison(&self) {
        self.0
            .compared
            .send_if_modified(|compared| !std::mem::replace(compared, true));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_entry_waits_for_a_comparison_and_not_for_ever() {
        const COMPARISON: Duration = Duration::from_millis(100);
        let clock = WallClock::new(Timestamp::default);
        let started = Instant::now();
        let stamps = async {
            clock.stamp().await;
            started.elapsed()
        };
        let compares = async {
            clock.wanted().await;
            tokio::time::sleep(COMPARISON).await;
            clock.note_comparison();
        };
        let (waited, ()) = tokio::join!(stamps, compares);
        assert!(
            (COMPARISON..FIRST_COMPARISON).contains(&waited),
            "{waited:?}"
        );

        WallClock::new(Timestamp::default).stamp().await;
        assert!(started.elapsed() >= FIRST_COMPARISON);
    }
}

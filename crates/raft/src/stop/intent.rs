//! Whether this node is being stopped, and how long its drains have been waiting.
//!
//! Each drain registers a [`PendingDrain`] and counts only while that exists. A hook that is killed
//! therefore stops counting as soon as its call ends.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// How long a node counts as about to exit after a hook has finished or a drain was forced. A node
/// that still runs after that is one on which the quorum may depend, so other hooks must not
/// conclude that the whole cluster is being stopped.
const EXIT_EXPECTED_WITHIN: Duration = Duration::from_secs(10);

/// How close a node is to stopping. Later variants are closer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopState {
    /// Nothing is known to be stopping the node.
    Serving,
    /// A stop hook waits for its turn. The node is still a full voter.
    Stopping,
    /// The process may exit at any time, so no other node may rely on its vote.
    Cleared,
}

/// The drains in progress on this node. Clones share the state.
#[derive(Clone, Default)]
pub struct StopIntent(watch::Sender<Drains>);

#[derive(Default)]
struct Drains {
    next_id: u64,
    pending: BTreeMap<u64, Drain>,
    /// True once an operator has forced a drain.
    is_released: bool,
    /// When a hook last finished or a drain was last forced.
    exit_expected_since: Option<Instant>,
}

struct Drain {
    since: Instant,
    state: StopState,
}

/// A drain in progress. Dropping it withdraws the drain.
pub struct PendingDrain {
    intent: StopIntent,
    id: u64,
}

impl StopIntent {
    /// Registers a drain that starts to wait now. A stop hook passes [`StopState::Stopping`], any
    /// other drain [`StopState::Serving`].
    pub fn begin(&self, state: StopState) -> PendingDrain {
        let mut id = 0;
        self.0.send_modify(|drains| {
            id = drains.next_id;
            drains.next_id += 1;
            let since = Instant::now();
            drains.pending.insert(id, Drain { since, state });
        });
        PendingDrain {
            intent: self.clone(),
            id,
        }
    }

    /// Releases present and future hooks until [`StopIntent::resume`], and makes the state
    /// [`StopState::Cleared`] for a few seconds.
    pub fn release(&self) {
        self.0.send_modify(|drains| {
            drains.is_released = true;
            drains.exit_expected_since = Some(Instant::now());
        });
    }

    /// Undoes [`StopIntent::release`] and [`PendingDrain::finish`].
    pub fn resume(&self) {
        self.0.send_modify(|drains| {
            drains.is_released = false;
            drains.exit_expected_since = None;
        });
    }

    /// Waits until an operator has forced a drain, or a hook that is still running was cleared.
    ///
    /// A hook that has finished does not count. The node may have kept running for any time since,
    /// and another voter may have failed.
    pub async fn released(&self) {
        let mut changes = self.0.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = changes.wait_for(Drains::releases_hooks).await;
    }

    /// Waits until the state is [`StopState::Cleared`].
    pub async fn cleared(&self) {
        let mut changes = self.0.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = changes
            .wait_for(|drains| drains.state() == StopState::Cleared)
            .await;
    }

    /// The seconds for which the oldest drain has been waiting, at least 1. 0 if none is waiting.
    pub fn waiting_seconds(&self) -> u64 {
        let drains = self.0.borrow();
        drains
            .pending
            .values()
            .filter(|drain| drain.state != StopState::Cleared)
            .map(|drain| drain.since.elapsed().as_secs().max(1))
            .max()
            .unwrap_or(0)
    }

    /// The state of the drain that is closest to stopping the node.
    pub fn state(&self) -> StopState {
        self.0.borrow().state()
    }
}

impl Drains {
    fn releases_hooks(&self) -> bool {
        let mut states = self.pending.values().map(|drain| drain.state);
        self.is_released || states.any(|state| state == StopState::Cleared)
    }

    fn state(&self) -> StopState {
        self.state_at(Instant::now())
    }

    fn state_at(&self, now: Instant) -> StopState {
        let expects_exit = self
            .exit_expected_since
            .is_some_and(|since| now < since + EXIT_EXPECTED_WITHIN);
        if expects_exit {
            return StopState::Cleared;
        }
        let states = self.pending.values().map(|drain| drain.state);
        states.max().unwrap_or(StopState::Serving)
    }
}

impl PendingDrain {
    /// Records that this hook has stopped waiting and will let the process exit.
    pub fn clear(&self) {
        self.intent.0.send_modify(|drains| {
            let drain = drains.pending.get_mut(&self.id);
            drain.expect("it is registered until it is dropped").state = StopState::Cleared;
        });
    }

    /// Ends this hook. The state remains [`StopState::Cleared`] for a few seconds.
    pub fn finish(self) {
        self.intent
            .0
            .send_modify(|drains| drains.exit_expected_since = Some(Instant::now()));
    }
}

impl Drop for PendingDrain {
    fn drop(&mut self) {
        self.intent.0.send_modify(|drains| {
            drains.pending.remove(&self.id);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_counts_only_while_it_runs() {
        let intent = StopIntent::default();
        let first = intent.begin(StopState::Stopping);
        let second = intent.begin(StopState::Stopping);
        drop(first);
        assert_eq!(intent.state(), StopState::Stopping);
        assert_ne!(intent.waiting_seconds(), 0);

        second.clear();
        assert_eq!(intent.state(), StopState::Cleared);
        assert_eq!(intent.waiting_seconds(), 0);

        drop(second);
        assert_eq!(intent.state(), StopState::Serving);
    }

    #[test]
    fn an_ordinary_drain_waits_but_is_not_a_stop() {
        let intent = StopIntent::default();
        let _drain = intent.begin(StopState::Serving);
        assert_eq!(intent.state(), StopState::Serving);
        assert_ne!(intent.waiting_seconds(), 0);
    }

    #[test]
    fn a_finished_hook_warns_other_nodes_but_releases_no_later_hook() {
        let intent = StopIntent::default();
        let hook = intent.begin(StopState::Stopping);
        hook.clear();
        assert!(intent.0.borrow().releases_hooks());

        hook.finish();
        assert_eq!(intent.state(), StopState::Cleared);
        assert!(!intent.0.borrow().releases_hooks());

        intent.resume();
        assert_eq!(intent.state(), StopState::Serving);
    }

    #[test]
    fn a_node_that_keeps_running_counts_as_serving_again() {
        let finished = StopIntent::default();
        finished.begin(StopState::Stopping).finish();
        let forced = StopIntent::default();
        forced.release();

        let later = Instant::now() + EXIT_EXPECTED_WITHIN;
        assert_eq!(finished.0.borrow().state_at(later), StopState::Serving);
        assert_eq!(forced.0.borrow().state_at(later), StopState::Serving);
        assert!(forced.0.borrow().releases_hooks());
    }

    #[test]
    fn a_release_lasts_until_the_node_is_resumed() {
        let intent = StopIntent::default();
        intent.release();
        assert_eq!(intent.state(), StopState::Cleared);
        intent.resume();
        assert_eq!(intent.state(), StopState::Serving);
    }
}

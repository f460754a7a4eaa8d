//! The signal for long calls to end, so that their clients move to another node.
//!
//! It is raised when the node stops, is drained or is partitioned from its cluster. The last two
//! are reversible, so each long call takes the token that is current when it starts. It ends once
//! that token is cancelled, even if the node has recovered meanwhile.

use annals_log::Failure;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// The signal, and its causes.
pub struct Leaving {
    stopping: CancellationToken,
    state: Mutex<Signal>,
    /// Changed only while `state` is locked.
    drained: watch::Sender<bool>,
    close_connections: Notify,
}

struct Signal {
    /// Cancelled exactly while at least one cause holds.
    token: CancellationToken,
    is_cut_off: bool,
}

impl Leaving {
    /// Creates the signal, not yet raised. Cancelling `stopping` raises it.
    pub fn new(stopping: &CancellationToken) -> Self {
        Leaving {
            stopping: stopping.clone(),
            state: Mutex::new(Signal {
                token: stopping.child_token(),
                is_cut_off: false,
            }),
            drained: watch::Sender::new(false),
            close_connections: Notify::new(),
        }
    }

    /// Returns the token for a call that starts now. It is cancelled when the call has to end.
    pub fn token(&self) -> CancellationToken {
        self.state.lock().token.clone()
    }

    /// Returns true while new long calls are rejected.
    pub(crate) fn has_begun(&self) -> bool {
        self.state.lock().token.is_cancelled()
    }

    /// Returns the failure that ends a call whose token is cancelled. Its code is always
    /// UNAVAILABLE.
    pub fn failure(&self) -> Failure {
        if self.stopping.is_cancelled() || *self.drained.borrow() {
            Failure::ShuttingDown
        } else {
            Failure::NotReady
        }
    }

    /// Watches whether the node is drained.
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.drained.subscribe()
    }

    /// Closes the current client connections gracefully: their running calls continue.
    pub fn close_connections(&self) {
        self.close_connections.notify_waiters();
    }

    /// Waits for the next call of [`Leaving::close_connections`].
    pub async fn connections_closing(&self) {
        self.close_connections.notified().await;
    }

    /// Starts a drain: ends all long calls and rejects new ones.
    pub fn begin(&self) {
        let mut state = self.state.lock();
        self.drained.send_replace(true);
        self.update_token(&mut state);
    }

    /// Ends a drain. Long calls are accepted again unless another cause holds.
    pub fn end(&self) {
        let mut state = self.state.lock();
        self.drained.send_replace(false);
        self.update_token(&mut state);
    }

    /// Records whether the node is cut off from its cluster, which affects long calls as a drain
    /// does.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        let mut state = self.state.lock();
        state.is_cut_off = is_cut_off;
        self.update_token(&mut state);
    }

    fn update_token(&self, state: &mut Signal) {
        if state.is_cut_off || *self.drained.borrow() {
            state.token.cancel();
        } else if state.token.is_cancelled() {
            state.token = self.stopping.child_token();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_token_stays_cancelled_after_resume() {
        let stopping = CancellationToken::new();
        let leaving = Leaving::new(&stopping);
        let early = leaving.token();
        leaving.begin();
        assert!(early.is_cancelled() && leaving.has_begun() && *leaving.watch().borrow());
        leaving.end();
        let late = leaving.token();
        assert!(early.is_cancelled() && !late.is_cancelled() && !leaving.has_begun());
        stopping.cancel();
        assert!(late.is_cancelled() && leaving.has_begun());
        leaving.end();
        assert!(
            leaving.has_begun(),
            "a process that stops takes nobody any more"
        );
    }

    #[test]
    fn long_calls_are_accepted_only_when_no_cause_is_left() {
        let leaving = Leaving::new(&CancellationToken::new());
        leaving.set_cut_off(true);
        assert!(leaving.has_begun());
        assert_eq!(leaving.failure(), Failure::NotReady);

        leaving.begin();
        leaving.set_cut_off(false);
        assert!(leaving.has_begun(), "it is still drained");
        assert_eq!(leaving.failure(), Failure::ShuttingDown);

        leaving.set_cut_off(true);
        leaving.end();
        assert!(leaving.has_begun(), "it is still cut off");
        leaving.set_cut_off(false);
        assert!(!leaving.has_begun());
    }
}

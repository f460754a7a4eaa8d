//! Deadlines of writes.
//!
//! A write may take until its client's deadline, but at most `write_timeout_ms` after its last part
//! was received. So a client that allows ten seconds for a slow disk gets a definite response once
//! the disk is done. After a timeout the outcome of the write is unknown, which is of little use to
//! a client.

use std::time::{Duration, Instant};

use annals_raft::WaitLimits;

/// The maximum time that a write waits for a leader. An election takes less, and a client that
/// cannot reach the leader through this node should try another one.
/// Limit (requests): UNAVAILABLE `Server Is Not Ready`; ABORTED `Operation timed out` if the write had
/// reached a leader that was then lost.
pub const LEADERLESS_MAX: Duration = Duration::from_secs(2);

/// The time at which the client of a write stops waiting, if it has set a deadline.
#[derive(Clone, Copy, Debug)]
pub struct Deadline(Option<Instant>);

impl Deadline {
    /// No deadline: the write has no client, or its client has not set one.
    pub const NONE: Deadline = Deadline(None);

    /// Returns the deadline that is `timeout` from now.
    #[inline]
    pub fn after(timeout: Duration) -> Self {
        Deadline(Instant::now().checked_add(timeout))
    }

    /// Returns true if the client has stopped waiting.
    #[inline]
    pub fn has_passed(self) -> bool {
        self.0.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Returns the earlier of this deadline and `other`.
    #[inline]
    pub fn sooner(self, other: Instant) -> Instant {
        self.0.map_or(other, |deadline| deadline.min(other))
    }

    /// Returns the time limits of a write that has just been received completely.
    #[inline]
    pub fn patience(self, write_timeout: Duration) -> WaitLimits {
        WaitLimits {
            outcome: self.sooner(Instant::now() + write_timeout),
            leader: LEADERLESS_MAX,
        }
    }
}

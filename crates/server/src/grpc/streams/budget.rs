//! Memory for requests that are still being received, bounded over all calls.
//!
//! The permit for a message's bytes is acquired before the message is buffered, and held until its
//! append completes. Without it, a few hundred clients that each send half an append could exhaust
//! the memory.
//!
//! With accounts, the bytes also count towards the caller's share ([`crate::limits::shares`]).
//! Appends that each hold part of a share could deadlock. One append per account at a time
//! therefore has the *overdraft*: it leaves the share and may grow to the maximum size. The first
//! bytes of each append have a separate share, so that small appends do not wait for large ones.
//!
//! A small append waits for that share at most once, for all that it can still need. If each event
//! waited separately, the share would fill up with half-received appends under overload, and only
//! the one with the overdraft could finish. While it waits, its earlier events count only towards the
//! node's budget. They add up to at most one more share, because no append can overtake the queue.

use std::sync::Arc;
use std::time::Duration;

use annals_log::Failure;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::config::Config;
use crate::limits::shares::AccountShare;

/// Memory for appends that are being received, in appends of the largest size. A few of those must
/// not keep all others out.
pub(crate) const APPENDS_RECEIVED_AT_ONCE: usize = 4;

/// The bytes of an append that count as those of a small one.
const SMALL_BYTES: usize = 64 * 1024;

/// Bytes that all appends of one service may hold at a time.
#[derive(Clone)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    timeout: Duration,
}

/// Bytes that one append holds, released when dropped.
#[derive(Default)]
pub(crate) struct Held {
    of_node: Option<OwnedSemaphorePermit>,
    share: Option<Arc<AccountShare>>,
    /// The permits from the two parts of the share. Both are none while the append has the
    /// overdraft.
    as_small: Option<OwnedSemaphorePermit>,
    as_large: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
    waited: Duration,
}

impl Held {
    /// Starts an append that counts towards this share.
    pub(crate) fn within(share: Option<Arc<AccountShare>>) -> Held {
        Held {
            share,
            ..Held::default()
        }
    }

    /// Returns the time that the append has waited for memory.
    pub(crate) fn waited(&self) -> Duration {
        self.waited
    }

    /// Releases what was reserved for events that did not come.
    pub(crate) fn release_unused(&mut self) {
        let used = self.used();
        if let Some(reserved) = &mut self.as_small {
            drop(reserved.split(reserved.num_permits().saturating_sub(used)));
        }
    }

    /// Returns the bytes of the events so far.
    fn used(&self) -> usize {
        self.of_node
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Takes bytes from the account's share, or else the overdraft.
    async fn take_from_share(&mut self, bytes: u32, timeout: Duration) -> Result<(), Failure> {
        let Some(share) = &self.share else {
            return Ok(());
        };
        if self.overdraft.is_some() {
            return Ok(());
        }
        let total = self.used() + bytes as usize;
        let reserved = self
            .as_small
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
        if total <= reserved {
            return Ok(());
        }
        let (free, taken, bytes_if_waiting) = if total <= SMALL_BYTES {
            (&share.small_appends, &mut self.as_small, SMALL_BYTES as u32)
        } else {
            (&share.large_appends, &mut self.as_large, bytes)
        };
        if let Ok(permit) = free.clone().try_acquire_many_owned(bytes) {
            merge(taken, permit);
            return Ok(());
        }
        if total <= SMALL_BYTES {
            // Release the earlier events' part first. The appends ahead in the queue need it.
            *taken = None;
        }
        let started = Instant::now();
        tokio::select! {
            biased; // the overdraft frees the share for others
            Ok(overdraft) = share.overdraft.clone().acquire_owned() => self.overdraft = Some(overdraft),
            Ok(permit) = free.clone().acquire_many_owned(bytes_if_waiting) => merge(taken, permit),
            () = tokio::time::sleep(timeout) => return Err(Failure::Overloaded),
        }
        self.waited += started.elapsed();
        if self.overdraft.is_some() {
            self.as_small = None;
            self.as_large = None;
        }
        Ok(())
    }
}

fn merge(all: &mut Option<OwnedSemaphorePermit>, permit: OwnedSemaphorePermit) {
    match all {
        Some(all) => all.merge(permit),
        None => *all = Some(permit),
    }
}

impl Budget {
    /// Returns the budget for the appends that a service receives.
    pub(crate) fn of(config: &Config) -> Budget {
        Budget::new(
            append_bytes_max(config).saturating_mul(APPENDS_RECEIVED_AT_ONCE),
            config.write_timeout(),
        )
    }

    /// Creates a budget of this many bytes, at most 4 GiB. `timeout` is the longest time that a
    /// call waits for others to release memory.
    pub(crate) fn new(bytes: usize, timeout: Duration) -> Self {
        let free = Arc::new(Semaphore::new(
            bytes.min(u32::MAX as usize).min(Semaphore::MAX_PERMITS),
        ));
        Budget { free, timeout }
    }

    /// Takes more bytes for the append that `held` belongs to.
    ///
    /// # Errors
    /// [`Failure::Overloaded`] when they do not come free in time.
    pub(crate) async fn take(&self, held: &mut Held, bytes: usize) -> Result<(), Failure> {
        let count = u32::try_from(bytes).map_err(|_| Failure::Overloaded)?;
        held.take_from_share(count, self.timeout).await?;
        let permit = match self.free.clone().try_acquire_many_owned(count) {
            Ok(permit) => permit,
            Err(_) => {
                let started = Instant::now();
                let released = self.free.clone().acquire_many_owned(count);
                let Ok(Ok(permit)) = tokio::time::timeout(self.timeout, released).await else {
                    return Err(Failure::Overloaded);
                };
                held.waited += started.elapsed();
                permit
            }
        };
        merge(&mut held.of_node, permit);
        Ok(())
    }
}

/// The configured maximum of one append, in bytes.
pub(crate) fn append_bytes_max(config: &Config) -> usize {
    usize::try_from(config.append_bytes_max).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::shares::ShareSizes;

    /// Receives an append of 32 KiB in 16 events, and holds its memory for a commit of 10 ms.
    async fn append(budget: Budget, share: Arc<AccountShare>) {
        let mut held = Held::within(Some(share));
        for _ in 0..16 {
            budget.take(&mut held, 2_048).await.expect("in time");
            tokio::task::yield_now().await;
        }
        held.release_unused();
        let kept = held.as_small.as_ref();
        assert!(kept.is_none_or(|kept| kept.num_permits() == 16 * 2_048));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn appends_that_exceed_their_share_together_still_commit_many_at_a_time() {
        let sizes = ShareSizes {
            small_append_bytes: 16 * SMALL_BYTES,
            ..ShareSizes::of(&Config::default())
        };
        let share = Arc::new(AccountShare::new(sizes));
        let budget = Budget::new(1 << 30, Duration::from_secs(60));
        let started = Instant::now();
        let appends = (0..2_000).map(|_| tokio::spawn(append(budget.clone(), share.clone())));
        for appended in futures::future::join_all(appends).await {
            appended.expect("no append failed");
        }

        // One at a time, they would take 20 s. Sixteen at a time would take 1.25 s.
        assert!(started.elapsed() < Duration::from_secs(4));
        assert_eq!(share.small_appends.available_permits(), 16 * SMALL_BYTES);
    }

    #[tokio::test]
    async fn waiting_for_memory_times_out() {
        let budget = Budget::new(10, Duration::from_millis(10));
        let mut one = Held::default();
        let mut two = Held::default();
        budget.take(&mut one, 4).await.expect("free");
        budget.take(&mut one, 4).await.expect("free");
        assert_eq!(budget.take(&mut two, 3).await, Err(Failure::Overloaded));
        drop(one);
        budget.take(&mut two, 10).await.expect("given back");
    }
}

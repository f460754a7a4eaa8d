//! Memory for requests that are still being received, bounded over all calls.
//!
//! The permit for a message's bytes is acquired before the message is buffered, and held until its
//! append completes. Without it, a few hundred clients that each send half an append could exhaust
//! the memory.
//!
//! With accounts, appends that each hold part of a share could deadlock. So they first count towards two
//! smaller shares, and one call per account at a time has the *overdraft*: its appends leave those shares
//! and may grow to the maximum size. The first bytes of each append have a separate share, so that small
//! appends do not wait for large ones.
//!
//! A small append waits for that share at most once, for all that it can still need. If each event
//! waited separately, the share would fill up with half-received appends under overload, and only
//! the one with the overdraft could finish. While it waits, its earlier events count only towards the
//! pool of all appends. They add up to at most one more share, because no append can overtake the queue.
//!
//! # Invariants
//! No append waits for memory that cannot be granted, or that only its own call could release:
//! - An account's share of all appends holds the largest append, besides the two smaller shares
//!   ([`crate::limits::pools`]).
//! - The unfinished appends of one call have the overdraft together, and together they may hold only as
//!   much as the largest append.

use std::sync::{Arc, Weak};
use std::time::Duration;

use annals_core::limits::APPEND_COST_MAX;
use annals_log::Failure;
use annals_quota::{Guard, Key};
use annals_server_config::Config;
use tokio::time::Instant;

use crate::limits::pools::Pools;

/// Memory for appends that are being received, in appends of the largest size. Two of those must
/// not keep all others out.
pub(crate) const APPENDS_RECEIVED_AT_ONCE: usize = 3;

/// The bytes that are charged for one unit of an append's [cost](annals_store::CostMeter).
pub const BYTES_PER_COST: usize = 64;

/// The bytes of an append that count as those of a small one.
const SMALL_BYTES: usize = 64 * 1024;

/// Bytes that one append holds, released when dropped.
pub struct Held {
    key: Key,
    /// The bytes of the events so far.
    all: Guard,
    /// The same in the two smaller shares. Both are none while the append has the overdraft.
    as_small: Option<Guard>,
    as_large: Option<Guard>,
    overdraft: Option<Arc<Guard>>,
    /// What the other unfinished appends of the same call hold.
    siblings_bytes: usize,
    siblings_overdraft: Weak<Guard>,
    waited: Duration,
}

impl Held {
    /// Starts an append that counts towards the shares of a key.
    pub fn new(pools: &Pools, key: Key) -> Held {
        Held {
            all: pools.appends.empty(&key),
            key,
            as_small: None,
            as_large: None,
            overdraft: None,
            siblings_bytes: 0,
            siblings_overdraft: Weak::new(),
            waited: Duration::ZERO,
        }
    }

    /// Notes the other unfinished appends of the same call. They cannot continue while this one waits.
    pub fn set_siblings<'a>(&mut self, siblings: impl Iterator<Item = &'a Held>) {
        self.siblings_bytes = 0;
        self.siblings_overdraft = Weak::new();
        for sibling in siblings {
            self.siblings_bytes += sibling.all.amount();
            if let Some(overdraft) = &sibling.overdraft {
                self.siblings_overdraft = Arc::downgrade(overdraft);
            }
        }
    }

    /// Returns the time that the append has waited for memory.
    pub fn waited(&self) -> Duration {
        self.waited
    }

    /// Releases what was reserved for events that did not come.
    pub fn release_unused(&mut self) {
        if let Some(reserved) = &mut self.as_small {
            reserved.shrink_to(self.all.amount());
        }
    }

    /// Takes more bytes.
    ///
    /// # Errors
    /// [`Failure::Overloaded`] if they do not come free within the write timeout, or at once if the
    /// unfinished appends of the call hold too much.
    pub async fn take(
        &mut self,
        pools: &Pools,
        config: &Config,
        bytes: usize,
    ) -> Result<(), Failure> {
        if self.siblings_bytes + self.all.amount() + bytes > append_charge_max(config) {
            return Err(Failure::Overloaded);
        }
        self.take_from_smaller_share(pools, config, bytes).await?;
        if self.all.try_grow(bytes).is_err() {
            let started = Instant::now();
            let grown = tokio::time::timeout(config.write_timeout(), self.all.grow(bytes)).await;
            grown.map_err(|_| Failure::Overloaded)?;
            self.waited += started.elapsed();
        }
        Ok(())
    }

    /// Takes bytes from the share for small or for large appends, or else the overdraft.
    async fn take_from_smaller_share(
        &mut self,
        pools: &Pools,
        config: &Config,
        bytes: usize,
    ) -> Result<(), Failure> {
        let total = self.all.amount() + bytes;
        let reserved = self.as_small.as_ref().map_or(0, Guard::amount);
        if self.key == Key::Exempt || self.overdraft.is_some() || total <= reserved {
            return Ok(());
        }

        // Take the bytes if they are free. Only the overdraft may exceed a share, although a pool would
        // let any guard do so that has all of it.
        let is_small = total <= SMALL_BYTES;
        let (pool, guard) = if is_small {
            (&pools.small_appends, &mut self.as_small)
        } else {
            (&pools.large_appends, &mut self.as_large)
        };
        let guard = guard.get_or_insert_with(|| pool.empty(&self.key));
        let share = pool.size().share;
        if guard.amount() + bytes <= share && guard.try_grow(bytes).is_ok() {
            return Ok(());
        }

        // Otherwise wait for them or for the overdraft, unless the call has that already.
        self.overdraft = self.siblings_overdraft.upgrade();
        if self.overdraft.is_none() {
            let mut wanted = bytes;
            if is_small {
                // Release the earlier events' part first. The appends ahead in the queue need it.
                guard.shrink_to(0);
                wanted = SMALL_BYTES;
            }
            let can_fit = guard.amount() + wanted <= share;
            let started = Instant::now();
            self.overdraft = tokio::select! {
                biased; // the overdraft frees the share for others
                overdraft = pools.append_overdrafts.take(&self.key, 1) => Some(Arc::new(overdraft)),
                () = guard.grow(wanted), if can_fit => None,
                () = tokio::time::sleep(config.write_timeout()) => return Err(Failure::Overloaded),
            };
            self.waited += started.elapsed();
        }
        if self.overdraft.is_some() {
            self.as_small = None;
            self.as_large = None;
        }
        Ok(())
    }
}

/// The configured maximum of one append, in bytes.
pub fn append_bytes_max(config: &Config) -> usize {
    usize::try_from(config.append_bytes_max).unwrap_or(usize::MAX)
}

/// Returns the most bytes that one legal append is charged.
pub(crate) fn append_charge_max(config: &Config) -> usize {
    append_bytes_max(config).saturating_add(APPEND_COST_MAX * BYTES_PER_COST)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1024 * 1024;

    fn ann(pools: &Pools) -> Held {
        Held::new(pools, Key::account("ann"))
    }

    /// Receives an append of 32 KiB in 16 events, and holds its memory for a commit of 10 ms.
    async fn append(pools: Arc<Pools>, config: Arc<Config>) {
        let mut held = ann(&pools);
        for _ in 0..16 {
            held.take(&pools, &config, 2_048).await.expect("in time");
            tokio::task::yield_now().await;
        }
        held.release_unused();
        let kept = held.as_small.as_ref();
        assert!(kept.is_none_or(|kept| kept.amount() == 16 * 2_048));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn appends_that_exceed_their_share_together_still_commit_many_at_a_time() {
        let config = Arc::new(Config {
            account_memory_bytes: 16 << 20,
            write_timeout_ms: 60_000,
            ..Config::default()
        });
        let pools = Arc::new(Pools::new(&config));
        assert_eq!(pools.small_appends.size().share, 16 * SMALL_BYTES);
        let started = Instant::now();
        let appends = (0..2_000).map(|_| tokio::spawn(append(pools.clone(), config.clone())));
        for appended in futures::future::join_all(appends).await {
            appended.expect("no append failed");
        }

        // One at a time, they would take 20 s. Sixteen at a time would take 1.25 s.
        assert!(started.elapsed() < Duration::from_secs(4));
        assert_eq!(pools.small_appends.usage().used, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_memory_times_out() {
        let config = Config::default();
        let pools = Pools::new(&config);
        let others = pools
            .appends
            .try_take(&Key::Exempt, pools.appends.size().node - 8);
        assert!(others.is_ok());
        let mut held = ann(&pools);
        held.take(&pools, &config, 8).await.expect("free");
        assert_eq!(
            held.take(&pools, &config, 1).await,
            Err(Failure::Overloaded)
        );
        drop(others);
        held.take(&pools, &config, 1).await.expect("given back");
    }

    #[tokio::test]
    async fn the_largest_append_never_waits_for_itself_and_leaves_memory_for_other_accounts() {
        for append_bytes_max in [1, 1 << 20, 64 << 20, 256 << 20] {
            let config = Config {
                append_bytes_max,
                ..Config::default()
            };
            let pools = Pools::new(&config);
            let mut appends = [ann(&pools), Held::new(&pools, Key::account("ben"))];
            for held in &mut appends {
                for _ in 0..1_000 {
                    let taken = held.take(&pools, &config, append_charge_max(&config) / 1_000);
                    assert_eq!(taken.now_or_never(), Some(Ok(())), "{append_bytes_max}");
                }
            }
        }
    }

    #[tokio::test]
    async fn interleaved_appends_of_one_call_never_wait_for_each_other() {
        let config = Config::default();
        let pools = Pools::new(&config);
        let take = |held: &mut Held, bytes| held.take(&pools, &config, bytes).now_or_never();
        let mut first = ann(&pools);
        let mut second = ann(&pools);
        assert_eq!(take(&mut first, 30 * MIB), Some(Ok(())));

        // Another call has to wait for the overdraft, but the same call does not.
        assert_eq!(take(&mut second, 30 * MIB), None);
        second.set_siblings([&first].into_iter());
        assert_eq!(take(&mut second, 30 * MIB), Some(Ok(())));
        assert_eq!(take(&mut second, 30 * MIB), Some(Err(Failure::Overloaded)));
    }
}

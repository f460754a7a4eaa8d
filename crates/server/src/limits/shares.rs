//! Per-account memory quotas, called *shares*.
//!
//! The node's budgets bound all callers together. A share keeps one account from using them up,
//! over any protocol and from any address, loopback included. All shares follow from
//! `account_memory_bytes`. Anonymous callers have one share together. Without accounts there are no
//! shares.
//!
//! Invariant: memory is taken from the account's share first, and then from the node's budget. So
//! the calls of one account queue up at its share, and not in front of other accounts.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annals_log::Caller;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::Config;

const MIB: usize = 1024 * 1024;

/// The memory that building one page may use before its size is known: the largest event in the
/// store's buffer, as a record and as the target of a link, plus what the allocator has not yet
/// released.
const BYTES_PER_TURN: usize = 128 * MIB;

/// The most reads of one account that wait for one of its open reads to end.
pub(crate) const READS_WAITING_MAX: usize = 4_096;

/// The sizes of the parts of a share. Those that end in `_bytes` are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShareSizes {
    /// Large messages that are being received.
    pub(crate) inbound_bytes: usize,
    /// Small appends that are received and not yet committed.
    pub(crate) small_append_bytes: usize,
    /// The same for large ones. One append at a time may go beyond both.
    pub(crate) large_append_bytes: usize,
    /// Reads and subscriptions that are open.
    pub(crate) reads: usize,
    /// Pages that are being made.
    pub(crate) turns: usize,
    /// Pages that wait to be sent, beyond the smallest size.
    pub(crate) page_bytes: usize,
    /// Events that wait to be sent and do not fit into their pages.
    pub(crate) large_event_bytes: usize,
    /// Other responses that wait to be sent.
    pub(crate) response_bytes: usize,
}

impl ShareSizes {
    pub(crate) fn of(config: &Config) -> Self {
        let total = usize::try_from(config.account_memory_bytes)
            .unwrap_or(usize::MAX)
            .min(u32::MAX as usize);
        let received_by_all = usize::try_from(config.receive_bytes_max).unwrap_or(usize::MAX);
        ShareSizes {
            inbound_bytes: (total / 4).min(received_by_all / 2),
            small_append_bytes: total / 16,
            large_append_bytes: total / 32,
            reads: (total / MIB)
                .saturating_add(config.subscriptions_per_caller_max)
                .max(1),
            turns: (total / BYTES_PER_TURN).max(1),
            page_bytes: total / 8,
            large_event_bytes: total / 16 * 3,
            response_bytes: total / 8,
        }
    }
}

/// The share of one account. [`ShareSizes`] describes the parts.
#[derive(Debug)]
pub(crate) struct AccountShare {
    pub(crate) sizes: ShareSizes,
    /// The bytes in use.
    pub(crate) inbound: AtomicUsize,
    pub(crate) small_appends: Arc<Semaphore>,
    pub(crate) large_appends: Arc<Semaphore>,
    /// One permit, for the append that may go beyond the share.
    pub(crate) overdraft: Arc<Semaphore>,
    pub(crate) reads: Arc<Semaphore>,
    pub(crate) reads_waiting: Semaphore,
    pub(crate) turns: Arc<Semaphore>,
    pub(crate) pages: Arc<Semaphore>,
    pub(crate) large_events: BytePool,
    pub(crate) responses: BytePool,
}

impl AccountShare {
    pub(crate) fn new(sizes: ShareSizes) -> Self {
        let permits = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        AccountShare {
            sizes,
            inbound: AtomicUsize::new(0),
            small_appends: permits(sizes.small_append_bytes),
            large_appends: permits(sizes.large_append_bytes),
            overdraft: permits(1),
            reads: permits(sizes.reads),
            reads_waiting: Semaphore::new(READS_WAITING_MAX),
            turns: permits(sizes.turns),
            pages: permits(sizes.page_bytes),
            large_events: BytePool::new(sizes.large_event_bytes),
            responses: BytePool::new(sizes.response_bytes),
        }
    }
}

/// The shares of all accounts that have called this node. Only authenticated names get one, so
/// their number is bounded by the number of accounts.
#[derive(Debug)]
pub(crate) struct AccountShares {
    sizes: ShareSizes,
    by_login: Mutex<HashMap<String, Arc<AccountShare>>>,
}

impl AccountShares {
    pub(crate) fn new(config: &Config) -> Self {
        AccountShares {
            sizes: ShareSizes::of(config),
            by_login: Mutex::default(),
        }
    }

    /// Returns the share of a caller, or none on a node without accounts.
    pub(crate) fn of(&self, caller: &Caller) -> Option<Arc<AccountShare>> {
        caller.quota_name().map(|name| self.of_login(name))
    }

    /// Returns the share of an authenticated login name. The empty name stands for anonymous
    /// callers.
    pub(crate) fn of_login(&self, login: &str) -> Arc<AccountShare> {
        let mut by_login = self.by_login.lock();
        if let Some(share) = by_login.get(login) {
            return share.clone();
        }
        let share = Arc::new(AccountShare::new(self.sizes));
        by_login.insert(login.to_owned(), share.clone());
        share
    }
}

/// Finds the share for the credentials of a call that no handler has seen yet.
pub(crate) trait ShareLookup: Send + Sync {
    /// Returns the share of the account that the credentials are known to prove, or else that of
    /// anonymous callers. It checks no password.
    fn share_of(
        &self,
        authorization: Option<&[u8]>,
        certified_user: Option<&str>,
    ) -> Arc<AccountShare>;
}

/// A pool of bytes that are granted in request order. A request for more than its size gets the
/// whole pool.
#[derive(Debug)]
pub(crate) struct BytePool {
    free: Arc<Semaphore>,
    size: u32,
    waiting: AtomicUsize,
}

impl BytePool {
    /// Creates a pool of this many bytes, at least one and at most 4 GiB.
    pub(crate) fn new(bytes: usize) -> Self {
        let size = u32::try_from(bytes).unwrap_or(u32::MAX).max(1);
        BytePool {
            free: Arc::new(Semaphore::new(size as usize)),
            size,
            waiting: AtomicUsize::new(0),
        }
    }

    /// Returns true while a request waits for bytes.
    pub(crate) fn is_contended(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.free
            .clone()
            .try_acquire_many_owned(self.permits_for(bytes))
            .ok()
    }

    async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        /// Counts a request as waiting until it is served or cancelled.
        struct CountedAsWaiting<'a>(&'a AtomicUsize);
        impl Drop for CountedAsWaiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = CountedAsWaiting(&self.waiting);
        self.free
            .clone()
            .acquire_many_owned(self.permits_for(bytes))
            .await
            .expect("it is never closed")
    }

    fn permits_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.size)
    }
}

/// Bytes that are charged to an account and to the node, until this is dropped.
#[derive(Debug)]
pub(crate) struct MemoryCharge {
    pub(crate) bytes: usize,
    _of_account: Option<OwnedSemaphorePermit>,
    _of_node: OwnedSemaphorePermit,
}

impl MemoryCharge {
    /// Charges bytes if both pools have them now.
    pub(crate) fn try_new(
        account: Option<&BytePool>,
        node: &BytePool,
        bytes: usize,
    ) -> Option<Self> {
        let of_account = match account {
            Some(pool) => Some(pool.try_take(bytes)?),
            None => None,
        };
        Some(MemoryCharge {
            bytes,
            _of_account: of_account,
            _of_node: node.try_take(bytes)?,
        })
    }

    /// Waits until bytes can be charged.
    pub(crate) async fn new(account: Option<&BytePool>, node: &BytePool, bytes: usize) -> Self {
        let of_account = match account {
            Some(pool) => Some(pool.take(bytes).await),
            None => None,
        };
        MemoryCharge {
            bytes,
            _of_account: of_account,
            _of_node: node.take(bytes).await,
        }
    }
}

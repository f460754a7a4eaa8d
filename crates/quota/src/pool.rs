//! A limit for the node, with a share for each key.
//!
//! # Invariants
//! - Units are taken from the key's share first, and then from the node. So the calls of one account
//!   queue up at its share, and not in front of other accounts. Both queues are first in, first out.
//! - No guard waits for more than can be granted. One that needs more than a share, or than the node
//!   has, gets all of it. The size of a single request therefore needs a limit of its own.
//! - A cancelled or failed request holds nothing.
//! - A key that holds nothing and waits for nothing takes no memory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::key::Key;
use crate::table::Row;

/// The pools of this process. They register themselves, so that none can be missing from the metrics.
static POOLS: Mutex<Vec<Weak<Inner>>> = Mutex::new(Vec::new());

/// The limits of a pool, in the unit of its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// The limit of all keys together, or [`Size::UNLIMITED`].
    pub node: usize,
    /// The limit of one key.
    pub share: usize,
}

impl Size {
    /// The limit of a pool that only has shares.
    pub const UNLIMITED: usize = usize::MAX;
}

/// The limit that a request has reached, with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    /// The share of the request's key.
    Share(usize),
    /// The limit of the node.
    Node(usize),
}

/// A resource that callers share. Clones stand for the same pool.
#[derive(Clone)]
pub struct Pool(Arc<Inner>);

struct Inner {
    row: &'static Row,
    size: Size,
    node: Limit,
    /// Few keys are active at a time, so comparing them is cheaper than hashing. A tree also shrinks.
    shares: Mutex<BTreeMap<Key, Weak<Share>>>,
    /// The number of times that a request was not granted at once.
    exhaustions: AtomicU64,
    /// The number of requests that wait, for a share or for the node.
    waiting: AtomicUsize,
}

/// The share of one key. It exists while a guard refers to it.
struct Share {
    pool: Pool,
    key: Key,
    limit: Limit,
}

/// Units of a pool, released when dropped.
pub struct Guard {
    pool: Pool,
    /// None for [`Key::Exempt`].
    share: Option<Arc<Share>>,
    amount: usize,
}

/// The state of a pool, for its metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The units that are taken.
    pub used: usize,
    /// The limit of the node, if there is one.
    pub limit: Option<usize>,
    /// The number of requests that wait.
    pub waiting: usize,
    /// The number of times that a request was not granted at once, since the pool was created.
    pub exhaustions: u64,
}

/// Returns the state of each pool of this process.
pub fn usage() -> Vec<(&'static Row, Usage)> {
    let pools = POOLS.lock();
    let live = pools.iter().filter_map(Weak::upgrade).map(Pool);
    live.map(|pool| (pool.row(), pool.usage())).collect()
}

impl Pool {
    /// Creates a pool with the size in its row.
    ///
    /// # Panics
    /// If the row has no size.
    pub fn new(row: &'static Row) -> Pool {
        let size = row.size.expect("a configured pool is created with a size");
        Pool::with_size(row, size)
    }

    /// Creates a pool whose size follows from the configuration. Limits are at least 1.
    pub fn with_size(row: &'static Row, size: Size) -> Pool {
        let inner = Arc::new(Inner {
            row,
            size,
            node: Limit::new(size.node),
            shares: Mutex::default(),
            exhaustions: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
        });
        let mut pools = POOLS.lock();
        pools.retain(|pool| pool.strong_count() > 0);
        pools.push(Arc::downgrade(&inner));
        Pool(inner)
    }

    /// Returns the declaration of this pool.
    pub fn row(&self) -> &'static Row {
        self.0.row
    }

    /// Returns the limits of this pool.
    pub fn size(&self) -> Size {
        self.0.size
    }

    /// Returns the current state of this pool.
    pub fn usage(&self) -> Usage {
        let node = &self.0.node;
        let is_limited = self.0.size.node != Size::UNLIMITED;
        Usage {
            used: node.size - node.free.available_permits(),
            limit: is_limited.then_some(node.size),
            waiting: self.0.waiting.load(Ordering::Relaxed),
            exhaustions: self.0.exhaustions.load(Ordering::Relaxed),
        }
    }

    /// Returns a guard that holds nothing yet.
    pub fn empty(&self, key: &Key) -> Guard {
        Guard {
            pool: self.clone(),
            share: self.share_of(key),
            amount: 0,
        }
    }

    /// Takes units if they are free now.
    ///
    /// # Errors
    /// The limit that has too few left.
    pub fn try_take(&self, key: &Key, amount: usize) -> Result<Guard, Exhausted> {
        let mut guard = self.empty(key);
        guard.try_grow(amount)?;
        Ok(guard)
    }

    /// Waits for units. The caller must not hold another guard of this pool.
    ///
    /// The units are assigned in the order of the queue, even to a future that nobody polls. So no client may be able
    /// to stop the polling: see "Clients that do not read" in `docs/internals/serving.md`.
    pub async fn take(&self, key: &Key, amount: usize) -> Guard {
        let mut guard = self.empty(key);
        guard.grow(amount).await;
        guard
    }

    /// Returns true while a request waits for units that this key could release.
    pub fn is_contended(&self, key: &Key) -> bool {
        self.0.node.is_contended()
            || self
                .share_of(key)
                .is_some_and(|share| share.limit.is_contended())
    }

    /// Returns true while a key has a guard, or waits for one.
    pub fn is_used_by(&self, key: &Key) -> bool {
        let shares = self.0.shares.lock();
        shares
            .get(key)
            .is_some_and(|share| share.strong_count() > 0)
    }

    fn share_of(&self, key: &Key) -> Option<Arc<Share>> {
        if *key == Key::Exempt {
            return None;
        }
        let mut shares = self.0.shares.lock();
        let entry = shares.entry(key.clone()).or_default();
        if let Some(share) = entry.upgrade() {
            return Some(share);
        }
        let share = Arc::new(Share {
            pool: self.clone(),
            key: key.clone(),
            limit: Limit::new(self.0.size.share),
        });
        *entry = Arc::downgrade(&share);
        Some(share)
    }

    fn exhausted(&self, limit: Exhausted) -> Exhausted {
        self.0.exhaustions.fetch_add(1, Ordering::Relaxed);
        limit
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pool({})", self.0.row.name)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut shares = self.pool.0.shares.lock();
        // Another call may have created a new share for the key meanwhile.
        let entry = shares.get(&self.key);
        if entry.is_some_and(|share| share.strong_count() == 0) {
            shares.remove(&self.key);
        }
    }
}

impl Guard {
    /// Returns the units that were requested for this guard.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Takes more units if they are free now.
    ///
    /// # Errors
    /// The limit that has too few left. The guard keeps what it had.
    pub fn try_grow(&mut self, more: usize) -> Result<(), Exhausted> {
        let total = self.amount.saturating_add(more);
        let pool = &self.pool;
        let mut of_share = None;
        if let Some(share) = &self.share {
            of_share = share.limit.try_acquire(self.amount, total);
            if of_share.is_none() {
                return Err(pool.exhausted(Exhausted::Share(share.limit.size)));
            }
        }
        let Some(of_node) = pool.0.node.try_acquire(self.amount, total) else {
            return Err(pool.exhausted(Exhausted::Node(pool.0.node.size)));
        };
        keep(of_share, of_node);
        self.amount = total;
        Ok(())
    }

    /// Waits for more units. If this is cancelled, the guard keeps what it had.
    ///
    /// Guards that grow can wait for each other, so the caller needs a timeout unless this one is empty.
    pub async fn grow(&mut self, more: usize) {
        if self.try_grow(more).is_ok() {
            return;
        }
        let total = self.amount.saturating_add(more);
        let _waiting = Waiting::new(&self.pool.0.waiting);
        let mut of_share = None;
        if let Some(share) = &self.share {
            of_share = Some(share.limit.acquire(self.amount, total).await);
        }
        let of_node = self.pool.0.node.acquire(self.amount, total).await;
        keep(of_share, of_node);
        self.amount = total;
    }

    /// Releases all but `amount` units.
    pub fn shrink_to(&mut self, amount: usize) {
        if amount >= self.amount {
            return;
        }
        self.pool.0.node.release(amount, self.amount);
        if let Some(share) = &self.share {
            share.limit.release(amount, self.amount);
        }
        self.amount = amount;
    }

    /// Keeps these units until the last clone or slice of the result is dropped. Copies nothing.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(GuardedBytes {
            bytes,
            _guard: self,
        })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Guard({} of {})", self.amount, self.pool.0.row.name)
    }
}

/// Hands permits over to a guard, which releases them by their number.
fn keep(of_share: Option<SemaphorePermit<'_>>, of_node: SemaphorePermit<'_>) {
    if let Some(of_share) = of_share {
        of_share.forget();
    }
    of_node.forget();
}

struct GuardedBytes {
    bytes: Bytes,
    _guard: Guard,
}

impl AsRef<[u8]> for GuardedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// One limit, of the node or of a share.
struct Limit {
    size: usize,
    free: Semaphore,
    waiting: AtomicUsize,
}

impl Limit {
    fn new(size: usize) -> Limit {
        let size = size.clamp(1, Semaphore::MAX_PERMITS);
        Limit {
            size,
            free: Semaphore::new(size),
            waiting: AtomicUsize::new(0),
        }
    }

    /// Returns the permits that a guard of `larger` units has beyond one of `smaller` units.
    fn between(&self, smaller: usize, larger: usize) -> u32 {
        let permits = |amount: usize| u32::try_from(amount.min(self.size)).unwrap_or(u32::MAX);
        permits(larger) - permits(smaller)
    }

    fn try_acquire(&self, held: usize, total: usize) -> Option<SemaphorePermit<'_>> {
        self.free.try_acquire_many(self.between(held, total)).ok()
    }

    async fn acquire(&self, held: usize, total: usize) -> SemaphorePermit<'_> {
        let _waiting = Waiting::new(&self.waiting);
        let permit = self.free.acquire_many(self.between(held, total)).await;
        permit.expect("the semaphore is never closed")
    }

    fn release(&self, kept: usize, held: usize) {
        self.free.add_permits(self.between(kept, held) as usize);
    }

    fn is_contended(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }
}

/// Counts a request as waiting until it is served or cancelled.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Waiting(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::table::{PAGES, TABLE};

    fn poll<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    fn pool(node: usize, share: usize) -> Pool {
        Pool::with_size(&PAGES, Size { node, share })
    }

    fn assert_idle(pool: &Pool) {
        let usage = pool.usage();
        assert_eq!((usage.used, usage.waiting), (0, 0), "{pool:?}");
        assert!(pool.0.shares.lock().is_empty(), "{pool:?}");
    }

    /// The server repeats this for the pools whose sizes it derives from its options.
    #[test]
    fn in_every_pool_an_account_exhausts_only_its_share_and_a_cancellation_releases_all() {
        let eve = Key::account("eve");
        let ann = Key::account("ann");
        for row in TABLE {
            let Some(size) = row.size else { continue };
            let pool = Pool::new(row);
            let all = pool.try_take(&eve, size.share).expect("the pool is new");
            let rejection = pool.try_take(&eve, 1).err();
            assert_eq!(rejection, Some(Exhausted::Share(size.share)), "{pool:?}");

            let mut backlog = Box::pin(pool.take(&eve, 1));
            assert!(poll(backlog.as_mut()).is_none(), "{pool:?}");
            let mut other = Box::pin(pool.take(&ann, 1));
            let mut granted = poll(other.as_mut());
            if size.node == 1 {
                // Accounts take turns: the other one comes before the backlog of the first.
                drop(all);
                assert!(poll(backlog.as_mut()).is_none(), "{pool:?}");
                granted = poll(other.as_mut());
            } else {
                assert!(pool.is_contended(&eve) && !pool.is_contended(&ann));
                drop(all);
            }
            assert!(granted.is_some(), "{pool:?} has no share for each key");

            drop((backlog, other, granted));
            assert_idle(&pool);
        }
    }

    #[test]
    fn a_request_that_the_node_rejects_keeps_nothing_of_its_share() {
        let pool = pool(10, 8);
        let ann = Key::account("ann");
        let other = pool.try_take(&Key::Exempt, 9).expect("it has no share");
        let mut guard = pool.try_take(&ann, 1).expect("one is left");
        assert_eq!(guard.try_grow(7), Err(Exhausted::Node(10)));
        assert!(poll(pin!(guard.grow(7))).is_none());
        drop(other);
        assert_eq!(guard.try_grow(7), Ok(()));
        drop(guard);
        assert_idle(&pool);
    }

    #[test]
    fn a_guard_never_waits_for_itself_or_for_more_than_there_is() {
        let pool = pool(10, 4);
        let ann = Key::account("ann");
        let mut guard = poll(pin!(pool.take(&ann, 5))).expect("it gets the whole share");
        assert_eq!(pool.try_take(&ann, 1).err(), Some(Exhausted::Share(4)));
        assert!(poll(pin!(guard.grow(100))).is_some());
        assert_eq!((guard.amount(), pool.usage().used), (105, 10));

        guard.shrink_to(3);
        assert_eq!(pool.usage().used, 3);
        assert!(pool.try_take(&ann, 1).is_ok() && pool.try_take(&ann, 2).is_err());
        drop(guard);
        assert_idle(&pool);
    }

    #[test]
    fn idle_keys_take_no_memory() {
        let pool = pool(Size::UNLIMITED, 1);
        let take = |number: u32| pool.try_take(&Key::account(&number.to_string()), 1);
        let guards: Vec<_> = (0..10_000).map(take).collect();
        assert_eq!(pool.usage().used, 10_000);
        drop(guards);
        assert_idle(&pool);
    }

    #[test]
    fn attached_units_are_released_with_the_last_slice() {
        let pool = pool(10, 10);
        let guard = pool.try_take(&Key::Exempt, 4).expect("the pool is new");
        let slice = guard.attach_to(Bytes::from_static(b"page")).slice(1..);
        assert_eq!(pool.usage().used, 4);
        drop(slice);
        assert_idle(&pool);
    }
}

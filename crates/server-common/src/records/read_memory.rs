//! The memory of one read or subscription, charged to its account and to the node.
//!
//! - An open read has one of its account's slots.
//! - A page is made in one of the account's turns, because its size is not known before it is read.
//! - A page may have the bytes that [`ReadMemory::space`] grants. An event that does not fit is
//!   charged before it is copied. If that fails, the page ends before the event, and the reader
//!   waits for the memory while it holds none. Readers of small events never wait for those of
//!   large ones.
//! - While a reader waits, stalled readers lose their large events early ([`super::slow_readers`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annals_log::{Caller, Failure, blocking_in_turn};
use annals_quota::{Guard, Key};
use bytes::Bytes;

use super::page_budget::{PageBudget, Space};
use crate::context::Context;
use crate::limits::pools::{Pools, key_of};

/// The memory of one reader. Clones stand for the same reader.
#[derive(Clone)]
pub struct ReadMemory(Arc<Inner>);

struct Inner {
    caller: Caller,
    key: Key,
    pools: Arc<Pools>,
    pages: PageBudget,
    /// The number of this reader's [`LargeEventCharge`]s.
    charges: AtomicUsize,
    _slot: Guard,
}

/// The memory for one event that does not fit into its page.
pub struct LargeEventCharge {
    charge: Guard,
    reader: ReadMemory,
}

impl ReadMemory {
    /// Takes a slot for a new read. A burst of reads waits for slots, each until the request timeout.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: the account has too many open reads.
    pub async fn open(context: &Context, caller: &Caller) -> Result<ReadMemory, Failure> {
        let key = key_of(caller);
        let slot = take_slot(context, &key).await?;
        Ok(ReadMemory(Arc::new(Inner {
            caller: caller.clone(),
            pools: context.pools.clone(),
            pages: PageBudget::new(context.pools.pages.clone(), key.clone()),
            key,
            charges: AtomicUsize::new(0),
            _slot: slot,
        })))
    }

    /// Returns the key of the reader's shares.
    pub fn key(&self) -> &Key {
        &self.0.key
    }

    /// Returns the caller of the read.
    pub fn caller(&self) -> &Caller {
        &self.0.caller
    }

    /// Takes memory for a page of this many bytes, or for one of the smallest size.
    pub fn space(&self, wanted: usize) -> Space {
        self.0.pages.take_or(wanted, PageBudget::LEAST)
    }

    /// Makes a page on a thread that may block, in a turn of the account.
    pub async fn in_turn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        blocking_in_turn(&self.0.pools.page_reads, self.key(), work).await
    }

    /// Charges an event of this many bytes, if there is memory now.
    pub fn try_charge(&self, bytes: usize) -> Option<LargeEventCharge> {
        let charge = self.0.pools.large_events.try_take(self.key(), bytes).ok()?;
        Some(self.counted(charge))
    }

    /// Waits for the memory that the last page lacked, if it lacked any.
    pub async fn wait_for(&self, lacking: Option<usize>) -> Option<LargeEventCharge> {
        let charge = self.0.pools.large_events.take(self.key(), lacking?).await;
        Some(self.counted(charge))
    }

    /// Returns true if this reader holds memory that another one waits for.
    pub fn blocks_others(&self) -> bool {
        self.0.charges.load(Ordering::Relaxed) > 0
            && self.0.pools.large_events.is_contended(self.key())
    }

    fn counted(&self, charge: Guard) -> LargeEventCharge {
        self.0.charges.fetch_add(1, Ordering::Relaxed);
        LargeEventCharge {
            charge,
            reader: self.clone(),
        }
    }
}

async fn take_slot(context: &Context, key: &Key) -> Result<Guard, Failure> {
    let pools = &context.pools;
    if let Ok(slot) = pools.reads.try_take(key, 1) {
        return Ok(slot);
    }
    let waiting = pools.waiting_reads.try_take(key, 1);
    let _waiting = waiting.map_err(|_| Failure::Overloaded)?;
    let slot = tokio::time::timeout(context.config.request_timeout(), pools.reads.take(key, 1));
    slot.await.map_err(|_| Failure::Overloaded)
}

impl LargeEventCharge {
    /// Returns the bytes that were charged.
    pub fn bytes(&self) -> usize {
        self.charge.amount()
    }

    /// Returns the page with the event. The charge lasts until the last slice of it is dropped.
    pub fn hold(self, page: Bytes) -> Bytes {
        Bytes::from_owner(ChargedPage {
            page,
            _charge: self,
        })
    }
}

impl Drop for LargeEventCharge {
    fn drop(&mut self) {
        self.reader.0.charges.fetch_sub(1, Ordering::Relaxed);
    }
}

struct ChargedPage {
    page: Bytes,
    _charge: LargeEventCharge,
}

impl AsRef<[u8]> for ChargedPage {
    fn as_ref(&self) -> &[u8] {
        &self.page
    }
}

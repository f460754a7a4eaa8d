//! Flushes the state, renews the snapshot and purges the log, about once a second.
//!
//! The log must not grow without bound, and must never lose an entry that may still be needed. An
//! entry may be purged when its effects are *durable* (flushed, so they survive a crash without
//! it), the current snapshot includes it, it is too old to be needed by a follower that was briefly
//! offline, and no transfer needs it. Each round has three steps:
//!
//! 1. flush the state if too much is applied but not flushed;
//! 2. make the durable state the current snapshot;
//! 3. purge up to the lowest of these bounds.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;

use crate::blocking;
use crate::node::Node;
use crate::state::event_store::{EventStore, PurgedLog, SnapshotStorage};
use crate::state::machine::{Raft, StateMachine};
use crate::state::transfers::Transfers;
use crate::stop_process::stop_process;
use crate::types::{TypeConfig, index_of};

const INTERVAL: Duration = Duration::from_secs(1);

/// The fewest entries that are purged at a time, unless they are large. A smaller purge is not
/// worth its cost.
const PURGE_STEP: u64 = 1_000;

/// A log that exceeds `log_keep_bytes` by a quarter is purged however few entries that removes.
const EXCESS: u64 = 4;

/// When disk space is low, the log shrinks first, to an eighth of `log_keep_bytes`. Followers that
/// were offline for longer catch up from the state instead.
const LOW_SPACE_DIVISOR: u64 = 8;

/// A flush is forced once this multiple of the memtable size was applied without one.
const FORCED_FLUSH_FACTOR: u64 = 4;

/// Measures the bytes that were applied since `durable` last changed.
#[derive(Default)]
pub(crate) struct Unflushed {
    durable: u64,
    /// Bytes that had been applied when `durable` changed.
    bytes: u64,
}

impl Unflushed {
    /// The approximate bytes of entries that are applied and not durable, given the number of
    /// durable entries and all bytes applied so far.
    fn bytes(&mut self, durable: u64, applied_bytes: u64) -> u64 {
        if self.durable != durable {
            *self = Unflushed {
                durable,
                bytes: applied_bytes,
            };
        }
        applied_bytes - self.bytes
    }
}

/// Runs until the node stops.
pub(crate) async fn run(node: Node) {
    let stopping = node.stopping().clone();
    let mut unflushed = Unflushed::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = stopping.cancelled() => return,
        }
        node.log().tick();
        node.disk().measure(&node.config().data);
        if let Some(running) = node.running() {
            let limits = Limits::of(&node);
            let durable = flush_and_purge(
                &running.raft,
                &running.machine,
                node.transfers(),
                &limits,
                &mut unflushed,
            )
            .await;
            node.note_durable(durable);
        }
    }
}

/// The offset at which a node flushes its state, as a fraction of the flush interval. All nodes
/// apply the same entries at the same time, and would otherwise flush together. With staggered
/// flushes, one node has a busy disk while the others form a quorum.
///
/// Multiples of the golden ratio are far apart, whichever ids a cluster has.
pub(crate) fn flush_offset(node: u64) -> f64 {
    (node as f64 * 0.618_034).fract()
}

/// How much of its log a node retains, and when it flushes its state so that the rest can be
/// purged.
pub(crate) struct Limits {
    /// Applied entries that are kept.
    pub(crate) keep_entries: u64,
    /// Bytes of applied entries that are kept. The stricter of this and `keep_entries` applies.
    pub(crate) keep_bytes: u64,
    /// Entries that may be applied but not flushed.
    pub(crate) flush_entries: u64,
    /// As `flush_entries`, in bytes.
    pub(crate) flush_bytes: u64,
    /// The fewest entries that are purged at a time, unless they are large.
    pub(crate) step: u64,
}

impl Limits {
    fn of(node: &Node) -> Limits {
        let config = node.config();
        let is_short = node.disk().is_short();
        let keep_bytes = config.log_keep_bytes / if is_short { LOW_SPACE_DIVISOR } else { 1 };
        Limits {
            keep_entries: config.log_keep_entries,
            keep_bytes,
            flush_entries: config.flush_entries,
            flush_bytes: if is_short {
                keep_bytes
            } else {
                FORCED_FLUSH_FACTOR.saturating_mul(config.store.memtable_bytes as u64)
            },
            step: PURGE_STEP.min(config.log_keep_entries.max(1)),
        }
    }
}

/// Flushes the state and purges the log if either is due. Returns the number of entries whose
/// effects survive a crash without the log.
pub(crate) async fn flush_and_purge<S: EventStore, L: SnapshotStorage + PurgedLog>(
    raft: &Raft<StateMachine<S, L>>,
    machine: &StateMachine<S, L>,
    transfers: &Transfers,
    limits: &Limits,
    unflushed: &mut Unflushed,
) -> u64 {
    let applied = *machine.watch_applied().borrow();
    let bytes = machine.applied_bytes();
    let mut durable = durable(machine).await;
    // The state flushes itself when `memtable_bytes` were written to it. This flush is for
    // entries that wrote little, such as rejected appends: they too are purged only when their
    // effects are durable.
    if applied.saturating_sub(durable) >= limits.flush_entries
        || unflushed.bytes(durable, bytes) >= limits.flush_bytes
    {
        flush(machine.store()).await;
        durable = self::durable(machine).await;
    }

    // Purge what is outside both retention limits, durable, and not needed by a transfer.
    let log = machine.log();
    let beyond_entry_limit = applied.saturating_sub(limits.keep_entries);
    let beyond_byte_limit = log.first_within(limits.keep_bytes);
    let older = beyond_entry_limit.max(beyond_byte_limit);
    let purged = log.purged();
    let tolerated_bytes = limits.keep_bytes.saturating_add(limits.keep_bytes / EXCESS);
    let is_large = log.first_within(tolerated_bytes) > purged;
    let step = if is_large { 1 } else { limits.step };
    let bounds = Bounds {
        purged,
        older,
        durable,
        transfer: transfers.limit(),
    };
    if let Some(upto) = bounds.purge_upto(step)
        && let Err(error) = purge(raft, upto).await
    {
        tracing::warn!(%error, "the log could not be purged");
    }
    durable
}

/// The limits of a purge. All but `transfer` are numbers of entries, counted from the first.
struct Bounds {
    /// Entries that are already purged.
    purged: u64,
    /// Entries too old to be needed by a follower that was briefly offline.
    older: u64,
    /// Entries that survive a crash without the log.
    durable: u64,
    /// The highest entry that no transfer needs.
    transfer: Option<u64>,
}

impl Bounds {
    /// The highest index that may be purged, if that removes at least `step` entries.
    fn purge_upto(&self, step: u64) -> Option<u64> {
        let mut end = self.older.min(self.durable);
        if let Some(limit) = self.transfer {
            end = end.min(limit + 1);
        }
        if end < self.purged + step.max(1) {
            return None;
        }
        Some(end - 1)
    }
}

/// Returns the number of entries that survive a crash without the log.
pub(super) async fn durable<S: EventStore, L: SnapshotStorage>(
    machine: &StateMachine<S, L>,
) -> u64 {
    let store = machine.store().clone();
    match blocking::run(move || store.durable()).await {
        Ok(Ok(durable)) => durable.map_or(0, |durable| durable.mark.index + 1),
        Ok(Err(error)) => stop_process("the state could not be read", &error),
        // The runtime is shutting down.
        Err(_) => *machine.watch_applied().borrow(),
    }
}

pub(super) async fn flush<S: EventStore>(store: &S) {
    let store = store.clone();
    if let Ok(Err(error)) = blocking::run(move || store.flush()).await {
        stop_process("the state could not be flushed", &error);
    }
}

/// Requests a purge up to and including the entry `upto`, which must be durable in the state.
pub(super) async fn purge<M: RaftStateMachine<TypeConfig>>(
    raft: &Raft<M>,
    upto: u64,
) -> Result<(), String> {
    // The consensus library purges only what its snapshot includes, so renew that first.
    renew_snapshot(raft, upto).await?;
    tracing::debug!(upto, "purging the log");
    raft.trigger()
        .purge_log(upto)
        .await
        .map_err(|error| error.to_string())
}

/// Makes the durable state the current snapshot, unless that already includes the entry `upto`.
pub(super) async fn renew_snapshot<M: RaftStateMachine<TypeConfig>>(
    raft: &Raft<M>,
    upto: u64,
) -> Result<(), String> {
    let mut metrics = raft.metrics();
    let snapshot = |metrics: &crate::types::Metrics| index_of(metrics.snapshot.as_ref());
    if snapshot(&metrics.borrow_watched()) >= upto {
        return Ok(());
    }
    raft.trigger()
        .snapshot()
        .await
        .map_err(|error| error.to_string())?;
    let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
    while snapshot(&metrics.borrow_watched()) < upto {
        match tokio::time::timeout_at(deadline, metrics.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err("the node is stopping".into()),
            Err(_) => return Err("timed out waiting for the snapshot".into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_flush_far_from_each_other() {
        for first in 1..100 {
            let mut turns = [
                flush_offset(first),
                flush_offset(first + 1),
                flush_offset(first + 2),
            ];
            turns.sort_by(f64::total_cmp);
            let gaps = [
                turns[1] - turns[0],
                turns[2] - turns[1],
                turns[0] + 1.0 - turns[2],
            ];
            assert!(gaps.iter().all(|gap| *gap > 0.2), "{first}: {turns:?}");
        }
    }

    #[test]
    fn what_is_not_durable_counts_from_when_more_became_durable() {
        let mut unflushed = Unflushed::default();
        assert_eq!(unflushed.bytes(0, 500), 500);
        assert_eq!(unflushed.bytes(7, 600), 0);
        assert_eq!(unflushed.bytes(7, 900), 300);
        assert_eq!(unflushed.bytes(8, 950), 0);
    }
}

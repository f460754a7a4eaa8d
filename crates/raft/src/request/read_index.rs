//! Finds the read index: how much of the log a linearizable read must see.
//!
//! The leader confirms its leadership with a quorum, and every other node requests the index from
//! the leader. Both cost a round trip, so one round serves all reads that were waiting when it
//! started. Later reads wait for the next round, because an index from before a read started may
//! miss writes that were acknowledged meanwhile. Clocks are not involved.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::storage::RaftStateMachine;
use tokio::sync::{mpsc, oneshot};

use crate::error::BarrierError;
use crate::membership::admin::Peers;
use crate::state::machine::Raft;
use crate::types::{NodeInfo, TypeConfig};

/// Reads that may wait for a round.
const QUEUE: usize = 65_536;

/// The longest time that the leader may take to confirm that it leads.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

type ReadIndexResult = Result<u64, BarrierError>;

/// One round of confirmation in progress.
pub(crate) type Round = BoxFuture<'static, ReadIndexResult>;

/// A handle to a task that runs one round at a time.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    readers: mpsc::Sender<oneshot::Sender<ReadIndexResult>>,
}

impl ReadIndex {
    /// Returns the handle and the task, which the caller must spawn. `run_round` runs one round and
    /// returns the number of entries that must be applied.
    pub(crate) fn new<F>(run_round: F) -> (ReadIndex, impl Future<Output = ()>)
    where
        F: Fn() -> Round + Send + 'static,
    {
        let (readers, waiting) = mpsc::channel(QUEUE);
        (ReadIndex { readers }, run(waiting, run_round))
    }

    /// Returns the number of entries that must be applied to see everything that was
    /// acknowledged before this call.
    pub(crate) async fn get(&self) -> ReadIndexResult {
        let (reply, result) = oneshot::channel();
        self.readers
            .send(reply)
            .await
            .map_err(|_| BarrierError::ShuttingDown)?;
        result.await.map_err(|_| BarrierError::ShuttingDown)?
    }
}

async fn run<F>(mut waiting: mpsc::Receiver<oneshot::Sender<ReadIndexResult>>, run_round: F)
where
    F: Fn() -> Round,
{
    while let Some(first) = waiting.recv().await {
        let mut round = vec![first];
        while let Ok(reader) = waiting.try_recv() {
            round.push(reader);
        }
        let result = run_round().await;
        for reader in round {
            // The reader may have timed out.
            let _ = reader.send(result.clone());
        }
    }
}

/// Returns the number of entries that must be applied, confirmed by a quorum.
pub(crate) async fn confirm_with_quorum<M: RaftStateMachine<TypeConfig>>(
    raft: Raft<M>,
) -> Result<u64, BarrierError> {
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => Ok(linearizer.read_log_id().index() + 1),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            Err(BarrierError::NotLeader {
                leader: forward
                    .leader_id
                    .zip(forward.leader_node.map(|node| node.address)),
            })
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Err(BarrierError::NoLeader)
        }
        Err(RaftError::Fatal(_)) => Err(BarrierError::ShuttingDown),
    }
}

/// Gets the read index from the current leader, or from `leader_reads` if this node is the leader.
pub(crate) async fn request_from_leader<M: RaftStateMachine<TypeConfig>>(
    raft: Raft<M>,
    own: u64,
    leader_reads: ReadIndex,
    peers: Arc<dyn Peers>,
) -> Result<u64, BarrierError> {
    let (leader, node) = leader_of(&raft).ok_or(BarrierError::NoLeader)?;
    if leader == own {
        return leader_reads.get().await;
    }
    match tokio::time::timeout(READ_INDEX_TIMEOUT, peers.read_index(leader, &node)).await {
        Ok(Ok(applied)) => Ok(applied),
        Ok(Err(_)) | Err(_) => Err(BarrierError::NoLeader),
    }
}

/// The id and membership data of the leader that consensus knows.
pub(crate) fn leader_of<M: RaftStateMachine<TypeConfig>>(
    raft: &Raft<M>,
) -> Option<(u64, NodeInfo)> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let node = metrics.membership_config.get_node(&leader)?.clone();
    Some((leader, node))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn readers_that_come_during_a_round_share_the_next_one() {
        let rounds = Arc::new(AtomicU64::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let counter = rounds.clone();
        let opened = gate.clone();
        let (index, task) = ReadIndex::new(move || {
            let counter = counter.clone();
            let opened = opened.clone();
            async move {
                opened.acquire().await.expect("open").forget();
                Ok(counter.fetch_add(1, Ordering::SeqCst) + 1)
            }
            .boxed()
        });
        tokio::spawn(task);
        let first = tokio::spawn({
            let index = index.clone();
            async move { index.get().await }
        });
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        let later: Vec<_> = (0..10)
            .map(|_| {
                let index = index.clone();
                tokio::spawn(async move { index.get().await })
            })
            .collect();
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        gate.add_permits(10);
        assert_eq!(first.await.expect("answered"), Ok(1));
        for reader in later {
            assert_eq!(reader.await.expect("answered"), Ok(2));
        }
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
    }
}

//! Catch-up: brings a follower up to date when the entries that it needs were purged.
//!
//! A snapshot holds no data, only a log id, and the membership and latest event position at that
//! log id. The committed history is the same on every node, so a follower needs only the records
//! after its own position. It pulls them from the leader into a second state beside the one it
//! serves ([`annals_store::CatchUp`]). When the consensus library accepts the snapshot, the second
//! state atomically replaces the first.
//!
//! Events that the follower has may have been scavenged meanwhile, so their stubs are pulled first.
//! The leader may have scavenged more than the snapshot records, which is harmless
//! ([`annals_core::scavenge`]).
//!
//! The views of projections cannot be derived from records. If there are any, they are pulled last,
//! in their current state. Applying the log from the snapshot on converges to the same views
//! ([`annals_store::views`]).
//!
//! The leader retains the log from the offered entry on, during a transfer and for a while after
//! it, so that the follower can resume from the log where the snapshot ends.

use std::sync::Arc;
use std::time::Duration;

use annals_background::{Ceiling, Permit, Progress, StepSize, Task};
use annals_core::Position;
use annals_proto::annals::internal::v1 as pb;
use annals_store::{PageLimit, Record, StoredViews};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::blocking;
use crate::codec;
use crate::identity::Identity;
use crate::network::peer::{Channels, Purpose};
use crate::state::event_store::{CatchUp, EventStore, SnapshotStorage};
use crate::state::machine::{Raft, Snapshot, SnapshotData, StateMachine};
use crate::types::NodeInfo;

/// Records and bytes in one chunk of a pull.
const CHUNK: StepSize = StepSize {
    entries: 10_000,
    bytes: 1024 * 1024,
};

/// How long a pull may deliver nothing. It is well above [`annals_background::WAIT_MAX`].
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The most consecutive pulls that may fail without progress.
const ATTEMPTS: u32 = 10;

/// Serializes this node's catch-ups. A newer offer cancels an older one.
pub(crate) struct CatchUps {
    current: Mutex<CancellationToken>,
    turn: Semaphore,
}

impl Default for CatchUps {
    fn default() -> Self {
        CatchUps {
            current: Mutex::default(),
            turn: Semaphore::new(1),
        }
    }
}

/// The records of one pull, as they arrive.
pub(crate) type Chunks = BoxStream<'static, Result<pb::RecordChunk, Status>>;

/// A source of records to pull.
pub(crate) trait RecordSource: Send + Sync {
    /// Starts a pull from the node at `address`, which made the offer.
    fn pull<'a>(
        &'a self,
        address: &'a str,
        request: pb::PullRequest,
    ) -> BoxFuture<'a, Result<Chunks, Status>>;
}

/// A leader that is reached through the network.
pub(crate) struct Leader {
    pub(crate) identity: Identity,
    pub(crate) channels: Arc<Channels>,
    pub(crate) node: u64,
}

impl RecordSource for Leader {
    fn pull<'a>(
        &'a self,
        address: &'a str,
        request: pb::PullRequest,
    ) -> BoxFuture<'a, Result<Chunks, Status>> {
        Box::pin(async move {
            let mut client = self.channels.replication(address, Purpose::Snapshots)?;
            let request = self.identity.sign(self.node, &NodeInfo::default(), request);
            Ok(client.pull_records(request).await?.into_inner().boxed())
        })
    }
}

/// The follower's side of a catch-up.
pub(crate) struct Receiver<S: EventStore, L: SnapshotStorage> {
    pub(crate) raft: Raft<StateMachine<S, L>>,
    pub(crate) store: S,
    pub(crate) source: Box<dyn RecordSource>,
    pub(crate) catch_ups: Arc<CatchUps>,
    pub(crate) from: u64,
}

impl<S: EventStore, L: SnapshotStorage> Receiver<S, L> {
    /// Pulls and installs the offered snapshot, and reports its progress. Ends early if the leader
    /// stops listening or a newer offer arrives.
    pub(crate) async fn receive(
        self,
        offer: pb::SnapshotOffer,
        progress: mpsc::Sender<Result<pb::SnapshotProgress, Status>>,
    ) {
        let mine = CancellationToken::new();
        std::mem::replace(&mut *self.catch_ups.current.lock(), mine.clone()).cancel();
        let result = tokio::select! {
            // A fixed order keeps the simulation deterministic.
            biased;
            result = self.run(offer, &progress) => result,
            () = mine.cancelled() => Err(Status::aborted("a newer snapshot was offered")),
            () = progress.closed() => return,
        };
        if let Err(status) = result {
            tracing::warn!(%status, "catch-up failed");
            let _ = progress.send(Err(status)).await;
        }
    }

    async fn run(
        &self,
        offer: pb::SnapshotOffer,
        progress: &mpsc::Sender<Result<pb::SnapshotProgress, Status>>,
    ) -> Result<(), Status> {
        let invalid = |error: codec::CodecError| Status::invalid_argument(error.to_string());
        let vote = codec::decode_vote(&offer.vote).map_err(invalid)?;
        let meta = codec::decode_snapshot_meta(&offer.meta).map_err(invalid)?;
        let _turn = self.catch_ups.turn.acquire().await.expect("never closed");

        let store = self.store.clone();
        let mut catch_up = run_blocking(move || store.begin_catch_up()).await?;
        tracing::info!(from = self.from, after = %catch_up.position(), through = offer.position, "catching up");

        // Pull the stubs of scavenged events, then the new records, then the views.
        let lacks_stubs = catch_up
            .lacks_stubs(&offer.residue)
            .map_err(|error| Status::internal(error.to_string()))?;
        if lacks_stubs {
            catch_up = self.pull_stubs(catch_up, &offer, progress).await?;
        }
        catch_up = self.pull(catch_up, &offer, progress).await?;
        let lacks_views = catch_up
            .lacks_views(&offer.residue)
            .map_err(|error| Status::internal(error.to_string()))?;
        if lacks_views {
            catch_up = self.pull_views(catch_up, &offer, progress).await?;
        }

        // The consensus library decides whether the pulled state replaces the current one.
        let data = SnapshotData::Pulled {
            catch_up: Box::new(catch_up),
            position: offer.position,
            residue: offer.residue,
        };
        let response = self
            .raft
            .install_full_snapshot(
                vote,
                Snapshot {
                    meta,
                    snapshot: data,
                },
            )
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        tracing::info!(position = offer.position, "caught up");
        let last = pb::SnapshotProgress {
            position: offer.position,
            result: codec::encode_vote(&response.vote),
        };
        let _ = progress.send(Ok(last)).await;
        Ok(())
    }

    /// Pulls the records up to the offered position, and retries interrupted pulls.
    async fn pull(
        &self,
        mut catch_up: S::CatchUp,
        offer: &pb::SnapshotOffer,
        progress: &mpsc::Sender<Result<pb::SnapshotProgress, Status>>,
    ) -> Result<S::CatchUp, Status> {
        let mut failures = 0;
        while catch_up.position().get() < offer.position {
            let before = catch_up.position();
            let (back, failure) = self.pull_once(catch_up, offer, progress).await?;
            catch_up = back;
            let Some(status) = failure else { continue };
            failures = if catch_up.position() > before {
                1
            } else {
                failures + 1
            };
            if failures >= ATTEMPTS {
                return Err(status);
            }
            tracing::debug!(%status, position = %catch_up.position(), "a pull was interrupted; retrying");
            tokio::time::sleep(Duration::from_millis(100) * failures).await;
        }
        Ok(catch_up)
    }

    /// Pulls the stubs of scavenged events that this node already has.
    async fn pull_stubs(
        &self,
        mut catch_up: S::CatchUp,
        offer: &pb::SnapshotOffer,
        progress: &mpsc::Sender<Result<pb::SnapshotProgress, Status>>,
    ) -> Result<S::CatchUp, Status> {
        let through = catch_up.position().get();
        let mut scanned = 0;
        let mut failures = 0;
        while scanned < through {
            let before = scanned;
            let request = pb::PullRequest {
                after: scanned,
                through,
                stubs_only: true,
                ..Default::default()
            };
            let failure = match self.chunks(&offer.address, request).await {
                Ok(mut chunks) => loop {
                    let chunk = match next(&mut chunks).await {
                        Ok(Some(chunk)) => chunk,
                        Ok(None) => break Status::unavailable("the pull ended early"),
                        Err(status) => break status,
                    };
                    scanned = scanned.max(chunk.through);
                    catch_up =
                        run_blocking(move || catch_up.reclaim(chunk.records).map(|()| catch_up))
                            .await?;
                    // The position has not advanced, but the leader times out without a report.
                    report_progress(progress, catch_up.position()).await?;
                },
                Err(status) => status,
            };
            failures = if scanned > before { 1 } else { failures + 1 };
            if scanned < through && failures >= ATTEMPTS {
                return Err(failure);
            }
            if scanned < through {
                tokio::time::sleep(Duration::from_millis(100) * failures).await;
            }
        }
        Ok(catch_up)
    }

    /// Pulls the views of projections.
    async fn pull_views(
        &self,
        mut catch_up: S::CatchUp,
        offer: &pb::SnapshotOffer,
        progress: &mpsc::Sender<Result<pb::SnapshotProgress, Status>>,
    ) -> Result<S::CatchUp, Status> {
        let mut views_after = Bytes::new();
        let mut failures = 0;
        loop {
            let before = views_after.clone();
            let request = pb::PullRequest {
                views: true,
                views_after: before.clone(),
                ..Default::default()
            };
            let failure = match self.chunks(&offer.address, request).await {
                Ok(mut chunks) => loop {
                    let chunk = match next(&mut chunks).await {
                        Ok(Some(chunk)) => chunk,
                        Ok(None) => break Status::unavailable("the pull ended early"),
                        Err(status) => break status,
                    };
                    let is_last = chunk.views_end;
                    let views: Vec<_> = chunk
                        .views
                        .into_iter()
                        .map(|view| (view.key, view.value))
                        .collect();
                    views_after = views.last().map_or(views_after, |(key, _)| key.clone());
                    let page = StoredViews {
                        views,
                        from: chunk.views_from,
                        is_last,
                    };
                    catch_up =
                        run_blocking(move || catch_up.take_views(page).map(|()| catch_up)).await?;
                    report_progress(progress, catch_up.position()).await?;
                    if is_last {
                        return Ok(catch_up);
                    }
                },
                Err(status) => status,
            };
            failures = if views_after > before {
                1
            } else {
                failures + 1
            };
            if failures >= ATTEMPTS {
                return Err(failure);
            }
            tokio::time::sleep(Duration::from_millis(100) * failures).await;
        }
    }

    async fn chunks(&self, address: &str, request: pb::PullRequest) -> Result<Chunks, Status> {
        match tokio::time::timeout(IDLE_TIMEOUT, self.source.pull(address, request)).await {
            Ok(started) => started,
            Err(_) => Err(Status::deadline_exceeded("the pull got no response")),
        }
    }

    /// One stream of records. If the connection fails, the catch-up is returned and can resume.
    /// A bad record ends it.
    async fn pull_once(
        &self,
        mut catch_up: S::CatchUp,
        offer: &pb::SnapshotOffer,
        progress: &mpsc::Sender<Result<pb::SnapshotProgress, Status>>,
    ) -> Result<(S::CatchUp, Option<Status>), Status> {
        let after = catch_up.position().get();
        let through = offer.position;
        let request = pb::PullRequest {
            after,
            through,
            ..Default::default()
        };
        let mut chunks = match self.chunks(&offer.address, request).await {
            Ok(chunks) => chunks,
            Err(status) => return Ok((catch_up, Some(status))),
        };
        loop {
            let chunk = match next(&mut chunks).await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return Ok((catch_up, None)),
                Err(status) => return Ok((catch_up, Some(status))),
            };
            catch_up =
                run_blocking(move || catch_up.ingest(chunk.records).map(|()| catch_up)).await?;
            report_progress(progress, catch_up.position()).await?;
        }
    }
}

/// The next chunk of a pull; none at its end.
async fn next(chunks: &mut Chunks) -> Result<Option<pb::RecordChunk>, Status> {
    match tokio::time::timeout(IDLE_TIMEOUT, chunks.next()).await {
        Ok(chunk) => chunk.transpose(),
        Err(_) => Err(Status::deadline_exceeded("the pull stalled")),
    }
}

/// Reports the progress of a catch-up.
async fn report_progress(
    progress: &mpsc::Sender<Result<pb::SnapshotProgress, Status>>,
    position: Position,
) -> Result<(), Status> {
    let update = pb::SnapshotProgress {
        position: position.get(),
        result: Bytes::new(),
    };
    let sent = progress.send(Ok(update)).await;
    sent.map_err(|_| Status::cancelled("the leader abandoned this catch-up"))
}

/// Sends the records of `(after, through]`, or only the stubs among them, until the receiver
/// disconnects. This is background work, because the node also serves clients.
pub(crate) async fn send_records<S: EventStore>(
    store: S,
    request: pb::PullRequest,
    mut task: Task,
    mut ceiling: Ceiling,
    chunks: mpsc::Sender<Result<pb::RecordChunk, Status>>,
) {
    if request.views {
        return send_views(store, request.views_after, task, ceiling, chunks).await;
    }
    let mut next = Position::new(request.after).next();
    while next.get() <= request.through {
        // The log is retained during the transfer, so the transfer must not be slower than appends.
        let progress = Progress {
            done: next.get(),
            end: store.tail().next().get(),
        };
        let permit = task.admit_at(progress).await;
        let limit = chunk_limit(&permit);
        let reader = store.clone();
        let page = run_blocking(move || permit.run(|| reader.read_forward(next, limit))).await;
        let prepared = match page.and_then(|page| prepare_chunk(&page, next, &request)) {
            Ok(prepared) => prepared,
            Err(status) => {
                let _ = chunks.send(Err(status)).await;
                return;
            }
        };
        next = prepared.last.next();
        if chunks.send(Ok(prepared.chunk)).await.is_err() {
            return;
        }
        ceiling.wait_after(prepared.bytes_read as u64).await;
    }
}

fn chunk_limit(permit: &Permit) -> PageLimit {
    let size = permit.size(CHUNK);
    PageLimit {
        records: size.entries,
        bytes: size.bytes,
    }
}

/// One chunk of a pull, ready to be sent.
struct PreparedChunk {
    chunk: pb::RecordChunk,
    /// The last position that the chunk covers.
    last: Position,
    /// The size of all records that it covers, including those that are not sent.
    bytes_read: usize,
}

/// Selects what `request` asks for from a page of records that was read at position `from`.
#[allow(clippy::result_large_err)]
fn prepare_chunk(
    page: &[Record],
    from: Position,
    request: &pb::PullRequest,
) -> Result<PreparedChunk, Status> {
    let in_range: Vec<&Record> = page
        .iter()
        .filter(|record| record.position().get() <= request.through)
        .collect();
    let Some(last) = in_range.last().map(|record| record.position()) else {
        return Err(Status::out_of_range(format!("there is no record {from}")));
    };
    let bytes_read = in_range.iter().map(|record| record.encoded().len()).sum();
    let records = in_range
        .iter()
        .filter(|record| !request.stubs_only || record.is_reclaimed())
        .map(|record| record.encoded().clone())
        .collect();

    // Stubs are sparse, so the receiver cannot infer its progress from them.
    let through = if request.stubs_only { last.get() } else { 0 };
    let chunk = pb::RecordChunk {
        records,
        through,
        ..Default::default()
    };
    Ok(PreparedChunk {
        chunk,
        last,
        bytes_read,
    })
}

/// Sends all views after a key, as [`send_records`] does with records.
async fn send_views<S: EventStore>(
    store: S,
    mut after: Bytes,
    task: Task,
    mut ceiling: Ceiling,
    chunks: mpsc::Sender<Result<pb::RecordChunk, Status>>,
) {
    loop {
        let permit = task.admit().await;
        let limit = chunk_limit(&permit);
        let reader = store.clone();
        let from = after.clone();
        let read_views = move || permit.run(|| reader.stored_views(&from, limit));
        let page = match run_blocking(read_views).await {
            Ok(page) => page,
            Err(status) => {
                let _ = chunks.send(Err(status)).await;
                return;
            }
        };
        let StoredViews {
            views,
            from: views_from,
            is_last: views_end,
        } = page;
        let read: usize = views
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        after = views.last().map_or(after, |(key, _)| key.clone());
        let views = views
            .into_iter()
            .map(|(key, value)| pb::StoredView { key, value })
            .collect();
        let chunk = pb::RecordChunk {
            views,
            views_from,
            views_end,
            ..Default::default()
        };
        if chunks.send(Ok(chunk)).await.is_err() || views_end {
            return;
        }
        ceiling.wait_after(read as u64).await;
    }
}

/// Runs blocking work on a blocking thread, and converts its error to a status.
async fn run_blocking<T, E>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Status>
where
    T: Send + 'static,
    E: std::error::Error + Send + 'static,
{
    match blocking::run(work).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => {
            let source = error
                .source()
                .map(|source| format!(": {source}"))
                .unwrap_or_default();
            Err(Status::internal(format!("{error}{source}")))
        }
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use annals_background::{Budget, Kind, Settings};
    use annals_core::{
        Append, Batch, Command, Content, Event, EventId, EventType, Expected, Properties, Proposal,
        StreamName, Timestamp,
    };
    use annals_store::{Mark, Options, Store};
    use tokio::time::Instant;
    use uuid::Uuid;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn records_are_sent_no_faster_than_they_may_be() {
        const MIB: usize = 1024 * 1024;
        let data = tempfile::tempdir().expect("a directory");
        let store = Store::open(data.path(), Options::default()).expect("opens");
        let stream = StreamName::new("large").expect("a name");
        for index in 1..=8 {
            let event = Event::new(
                EventId::new(Uuid::from_u128(index)).expect("not nil"),
                EventType::new("large").expect("a type"),
                Content::Binary,
                Properties::Opaque,
                Bytes::new(),
                Bytes::from(vec![7; MIB]),
            );
            let append = Append::single(stream.clone(), Expected::Any, vec![event]);
            let batch = Batch {
                stamped: Timestamp::from_ticks(index as u64),
                proposals: vec![Proposal::of_node(Command::Append(append))],
            };
            let mark = Mark {
                index: index as u64,
                opaque: Bytes::new(),
            };
            store.apply(mark, Some(batch)).expect("applied");
        }
        let (chunks, mut sent) = mpsc::channel(2);
        let started = Instant::now();
        let request = pb::PullRequest {
            after: 0,
            through: 8,
            ..Default::default()
        };
        let budget = Arc::new(Budget::new(Settings::default()));
        let task = Task::new(&budget, Kind::NodeCatchUp, "");
        let ceiling = Ceiling::new(2 * MIB as u64);
        let sending = tokio::spawn(send_records(store, request, task, ceiling, chunks));
        let mut records = 0;
        while let Some(chunk) = sent.recv().await {
            records += chunk.expect("records").records.len();
        }
        sending.await.expect("ends");
        assert_eq!(records, 8);
        // The paused clock advances only during sleeps.
        let took = started.elapsed();
        assert!(
            took >= Duration::from_secs(4) && took < Duration::from_secs(5),
            "{took:?}"
        );
    }
}

//! Streams the stored records of a range of the log.
//!
//! They are read page by page as background work, and sent at `backup_bytes_per_second` at most if
//! that is set. Only two pages are in memory. Records that are reclaimed meanwhile
//! are sent as they are found, whole or as their stub: the chain hash is the same.
//!
//! The states of projections come first, at the same rate. They are read from one snapshot of the
//! store, whose tail is the end of the range.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::{Ceiling, Kind, Progress, StepSize, Task};
use annals_core::Position;
use annals_erasure::BackupRead;
use annals_log::{Failure, blocking, broken};
use annals_proto::annals::v1::records_reply::{Begin, Chunk, Content, End, Scavenge, View, Views};
use annals_proto::annals::v1::{RecordsReply, RecordsRequest};
use annals_quota::Guard;
use annals_server_common::consistency::reject_v1;
use annals_store::{Direction, PageLimit, Store, ViewError, ViewExport};
use bytes::Bytes;
use futures::Stream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::context::Context;

/// The limits of one message.
const CHUNK: StepSize = StepSize {
    entries: 10_000,
    bytes: 1024 * 1024,
};

pub(super) type Records = Pin<Box<dyn Stream<Item = Result<RecordsReply, Status>> + Send>>;

/// The range to be sent.
pub(super) struct RecordRange {
    begin: Begin,
    after: Position,
    through: Position,
    /// 0 means no limit besides the background budget.
    bytes_per_second: u64,
    /// The views as of `through`, if they were requested.
    views: Option<ViewPages>,
    /// Keeps erasures pending until the backup can appear in their reports.
    read: BackupRead,
}

/// The parts of an export of views, each with the time that reading it took. Dropping it ends the
/// export.
type ViewPages = mpsc::Receiver<(Result<ViewExport, ViewError>, Duration)>;

/// The projections as of one position.
struct ExportedStates {
    tail: Position,
    /// Encoded; empty if there never was a projection.
    registry: Bytes,
    views: ViewPages,
}

/// Starts exporting the current projection states of a store.
async fn export_states(store: Store) -> Result<ExportedStates, Failure> {
    let (sender, mut views) = mpsc::channel(1);
    // This thread waits for the client, so it must not be one of those that reads depend on.
    tokio::task::spawn_blocking(move || {
        let mut started = Instant::now();
        let exported = store.export_views(CHUNK.bytes, |part| {
            let sent = sender.blocking_send((Ok(part), started.elapsed()));
            started = Instant::now();
            sent.is_ok()
        });
        if let Err(error) = exported {
            let _ = sender.blocking_send((Err(error), Duration::ZERO));
        }
    });
    let first = views.recv().await.map(|(part, _)| part);
    match first.transpose()? {
        Some(ViewExport::Begin { tail, registry }) => {
            let registry = if registry.is_untouched() {
                Bytes::new()
            } else {
                registry.encode()
            };
            Ok(ExportedStates {
                tail,
                registry,
                views,
            })
        }
        Some(ViewExport::Views(_)) | None => Err(Failure::Broken),
    }
}

/// Checks that this node can send the requested range, and returns it.
pub(super) async fn resolve_range(
    context: &Context,
    request: RecordsRequest,
) -> Result<RecordRange, Status> {
    if !request.as_applied {
        let reached = context
            .log
            .read_barrier(Instant::now() + context.config.request_timeout())
            .await;
        reached.map_err(|error| reject_v1(context, &Failure::from(error)))?;
    }
    let read = context.erasures.begin_backup_read();
    let store = context.log.store().clone();
    let status = context.node.status();
    let Some(cluster) = status.cluster else {
        return Err(Status::unavailable(
            "this node has not joined a cluster yet",
        ));
    };
    if request.states && request.through > 0 {
        return Err(Status::invalid_argument(
            "states can be sent only with the log up to its end: omit `through`",
        ));
    }
    let (tail, registry, views) = if request.states {
        let states = export_states(store.clone())
            .await
            .map_err(|failure| reject_v1(context, &failure))?;
        (states.tail, states.registry, Some(states.views))
    } else {
        (store.tail(), Bytes::new(), None)
    };
    // Check that this node has the range, and that it continues the part that the caller has.
    let after = Position::new(request.after);
    let through = match Position::new(request.through) {
        requested if requested > Position::START => requested,
        _ => tail,
    };
    if after > tail {
        return Err(Status::failed_precondition(format!(
            "this node's latest event is at {tail}, before {after}: either the node is lagging, or \
             the log was restored to an earlier point and the backup cannot be resumed"
        )));
    }
    if through > tail || through < after {
        return Err(Status::out_of_range(format!(
            "invalid range from {after} to {through}: the log ends at {tail}"
        )));
    }
    if !request.after_hash.is_empty() {
        let hash = chain_hash(context, &store, after).await?;
        if hash != request.after_hash {
            return Err(Status::failed_precondition(format!(
                "at position {after} the chain hash is {hash} on this node but {} in the backup: \
                 this is a different log, so the backup cannot be resumed",
                request.after_hash.chars().take(32).collect::<String>()
            )));
        }
    }
    let scavenge = store.registers().own_scavenge().map(|last| Scavenge {
        id: last.id.to_string(),
        cursor: last.cursor.get(),
        events: last.events,
        commands: last.commands,
    });
    // The lower of both limits applies. 0 means none.
    let limits = [
        request.bytes_per_second,
        context.config.backup_bytes_per_second,
    ];
    let bytes_per_second = limits
        .into_iter()
        .filter(|limit| *limit > 0)
        .min()
        .unwrap_or(0);
    let begin = Begin {
        cluster: cluster.to_string(),
        node: status.node,
        through: through.get(),
        scavenge,
        registry,
    };
    Ok(RecordRange {
        begin,
        after,
        through,
        bytes_per_second,
        views,
        read,
    })
}

/// Sends the range, as long as the client reads it.
pub(super) fn send(context: Arc<Context>, wanted: RecordRange, permit: Guard) -> Records {
    let (replies, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let _permit = permit;
        let last = match send_all(&context, wanted, &replies).await {
            Ok(()) => return,
            Err(status) => status,
        };
        let _ = replies.send(Err(last)).await;
    });
    Box::pin(ReceiverStream::new(receiver))
}

type Replies = mpsc::Sender<Result<RecordsReply, Status>>;

async fn send_all(context: &Context, wanted: RecordRange, replies: &Replies) -> Result<(), Status> {
    let store = context.log.store().clone();
    let RecordRange {
        begin,
        after,
        through,
        bytes_per_second,
        views,
        read: _registered,
    } = wanted;
    send_message(context, replies, Content::Begin(begin)).await?;
    let mut task = Task::new(context.log.background(), Kind::Backup, "");
    let mut ceiling = Ceiling::new(bytes_per_second);
    if let Some(views) = views {
        send_views(context, views, &task, &mut ceiling, replies).await?;
    }
    let mut next = after.next();
    while next <= through {
        // A backup must gain on the log, however low the budget is.
        let progress = Progress {
            done: next.get(),
            end: store.tail().next().get(),
        };
        let permit = unless_stopping(context, task.admit_at(progress)).await?;
        let size = permit.size(CHUNK);
        let limit = PageLimit {
            records: size.entries,
            bytes: size.bytes,
        };
        let reader = store.clone();
        let read = move || permit.run(|| reader.read_all(next, Direction::Forward, limit));
        let page = blocking(read).await;
        let page = page.map_err(|error| reject_v1(context, &broken(&error)))?;
        let records: Vec<_> = page
            .into_iter()
            .take_while(|record| record.position() <= through)
            .collect();
        let Some(last) = records.last() else {
            return Err(Status::internal(format!(
                "record {next} is missing; see this node's log"
            )));
        };
        next = last.position().next();
        let sent: usize = records.iter().map(|record| record.encoded().len()).sum();
        let records = records
            .iter()
            .map(|record| record.encoded().clone())
            .collect();
        send_message(context, replies, Content::Chunk(Chunk { records })).await?;
        unless_stopping(context, ceiling.wait_after(sent as u64)).await?;
    }
    let hash = chain_hash(context, &store, through).await?;
    send_message(
        context,
        replies,
        Content::End(End {
            through: through.get(),
            hash,
        }),
    )
    .await
}

async fn send_views(
    context: &Context,
    mut pages: ViewPages,
    task: &Task,
    ceiling: &mut Ceiling,
    replies: &Replies,
) -> Result<(), Status> {
    while let Some((page, took)) = pages.recv().await {
        // The export reads only two pages ahead, so a wait here pauses it.
        let permit = unless_stopping(context, task.admit()).await?;
        permit.finish(took);
        let page = page.map_err(|error| reject_v1(context, &Failure::from(error)))?;
        let ViewExport::Views(page) = page else {
            return Err(reject_v1(context, &Failure::Broken));
        };
        let bytes: usize = page
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let views = page
            .into_iter()
            .map(|(key, value)| View { key, value })
            .collect();
        send_message(context, replies, Content::Views(Views { views })).await?;
        unless_stopping(context, ceiling.wait_after(bytes as u64)).await?;
    }
    Ok(())
}

/// Sends one message as soon as the channel has capacity. Waits for a slow client until the
/// connection ends.
async fn send_message(
    context: &Context,
    replies: &Replies,
    content: Content,
) -> Result<(), Status> {
    let reply = RecordsReply {
        content: Some(content),
    };
    let sent = unless_stopping(context, replies.send(Ok(reply))).await?;
    sent.map_err(|_| Status::cancelled("the client disconnected"))
}

/// Awaits something, or fails as soon as the node is about to stop.
async fn unless_stopping<T>(context: &Context, wait: impl Future<Output = T>) -> Result<T, Status> {
    let result = context.stopping.run_until_cancelled(wait).await;
    result.ok_or_else(|| reject_v1(context, &Failure::ShuttingDown))
}

async fn chain_hash(context: &Context, store: &Store, at: Position) -> Result<String, Status> {
    let store = store.clone();
    let hash = blocking(move || store.chain(at))
        .await
        .map_err(|error| reject_v1(context, &broken(&error)))?;
    hash.map(|hash| hash.to_string())
        .ok_or_else(|| Status::out_of_range(format!("there is no event at {at}")))
}

//! `Query`: folds a script on demand with the caller's permissions, and streams the states.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::projection::View;
use annals_core::projection::schema::ColumnReader;
use annals_core::projection::select::Rejection;
use annals_core::{PointInTime, Position};
use annals_log::audit::Decision;
use annals_log::{Failure, blocking};
use annals_projections::changes;
use annals_projections::permissions;
use annals_projections::query::{Caveat, LiveQuery, QuerySubject, QueryTurn, TIME_MAX};
use annals_proto::annals::v1::{PartitionState, QueryReply, QueryRequest, query_request};
use annals_server_common::consistency::{Freshness, reject_v1};
use annals_server_common::records::span;
use annals_server_common::records::span::moment;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::columns;
use super::own::state;
use crate::context::Shared;

/// The name of queries in errors and in the audit trail.
const OPERATION: &str = "projections:query";
/// The response header of a query by name whose caller may read other events than the owner.
const OTHER_PERMISSIONS: &str = "annals-other-permissions";
/// The size in bytes at which a query reply is ended. Clients accept it even if its last state has
/// the maximum size.
const QUERY_REPLY_BYTES: usize = 256 * 1024;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The bytes that a state counts in addition to its contents.
const STATE_OVERHEAD: usize = 24;

pub(super) type QueryReplies = ReceiverStream<Result<QueryReply, Status>>;

pub(super) async fn query(
    context: &Shared,
    request: Request<QueryRequest>,
) -> Result<Response<QueryReplies>, Failure> {
    // Only deployers may supply code. The script of a projection is for all readers of its states.
    let caller = match request.get_ref().of {
        Some(query_request::Of::Name(_)) => context.known(&request, OPERATION).await?,
        Some(query_request::Of::Script(_)) | None => context.deployer(&request, OPERATION).await?,
    };
    let wanted = Freshness::from_headers(request.metadata())?;
    let QueryRequest {
        of,
        partition,
        as_of,
        last,
        with_columns,
    } = request.into_inner();
    let point = as_of.map(|place| moment(place, "as_of")).transpose()?;
    let as_of = resolve(context, wanted, point).await?;

    // Nothing is read before the turn, because permissions can change and erasures can pass meanwhile.
    let turn = tokio::select! {
        turn = QueryTurn::take(&context.projections, &caller) => turn,
        () = context.stopping.cancelled() => return Err(Failure::ShuttingDown),
    };
    let registered = context.erasures.begin_content_read();

    // Find the script: either in the request, or that of an existing projection.
    let audited_name = match &of {
        Some(query_request::Of::Name(name)) => name.clone(),
        Some(query_request::Of::Script(_)) | None => String::new(),
    };
    let mut has_other_permissions = false;
    let mut build = (0, 0);
    let subject = match of {
        Some(query_request::Of::Script(script)) => QuerySubject::script(&script, last as usize),
        Some(query_request::Of::Name(name)) => {
            let projections = &context.projections;
            let current = changes::current(projections, &name);
            // A follower must know the projection and its ACL before it decides.
            wanted.linearizable().on_any_node().reach(context).await?;
            let (projection, definition) =
                permissions::read_contents(projections, &caller, &name, current).await?;
            has_other_permissions =
                !permissions::reads_like_owner(projections, &caller, &definition)?;
            build = (projection.id.get(), projection.live.number);
            if point.is_some() && last == 0 {
                QuerySubject::past_states(projections, projection, as_of).await?
            } else {
                QuerySubject::script(&definition.query, last as usize)
            }
        }
        None => {
            return Err(Failure::invalid(
                "script",
                "a query needs a script, or the name of a projection",
            ));
        }
    };
    let query = LiveQuery::begin(
        &context.projections,
        &caller,
        turn,
        subject,
        partition,
        as_of,
    )
    .await?;
    // A query writes nothing, so the admission gate does not see it. It can read the whole log.
    context
        .log
        .audit_action(&caller, OPERATION, &audited_name, Decision::Allowed)
        .await;

    // Run the query in a task of its own, which streams the replies.
    let (replies, receiver) = mpsc::channel(1);
    let context = context.clone();
    tokio::spawn(async move {
        let failure = tokio::select! {
            sent = send(query, as_of, build, with_columns, has_other_permissions, &replies) => match sent {
                Ok(()) => return,
                Err(failure) => failure,
            },
            () = replies.closed() => return,
            () = context.stopping.cancelled() => Failure::ShuttingDown,
        };
        // A stalled client must not keep an erasure pending.
        drop(registered);
        let _ = replies.send(Err(reject_v1(&context, &failure))).await;
    });
    let mut response = Response::new(ReceiverStream::new(receiver));
    if has_other_permissions {
        let headers = response.metadata_mut();
        headers.insert(OTHER_PERMISSIONS, MetadataValue::from_static("true"));
    }
    Ok(response)
}

/// Returns the position that a query reflects, once this node has it.
async fn resolve(
    context: &Shared,
    wanted: Freshness,
    point: Option<PointInTime>,
) -> Result<Position, Failure> {
    let store = context.log.store().clone();
    match point {
        Some(point @ PointInTime::Position(position)) => {
            wanted.covering(Some(position)).reach(context).await?;
            span::check_reached(point, store.tail(), "as_of")?;
            blocking(move || span::check_as_of(&store, position)).await?;
            Ok(position)
        }
        Some(time @ PointInTime::Time(_)) => {
            wanted.linearizable().reach(context).await?;
            Ok(blocking(move || span::locate(&store, time)).await?.position)
        }
        None => Ok(wanted.linearizable().reach(context).await?.as_of),
    }
}

/// Returns the explanations of the caveats so far. A caller with other permissions than the owner has a warning
/// already, and must not learn whether those of the owner have changed.
fn caveats(query: &LiveQuery, has_other_permissions: bool) -> Vec<String> {
    let is_shown =
        |caveat: &&Caveat| !has_other_permissions || **caveat != Caveat::ChangedPermissions;
    let shown = query.caveats().iter().filter(is_shown);
    shown
        .map(|caveat| caveat.explanation().to_owned())
        .collect()
}

/// Folds a query and sends its progress, then its states. `build` is the projection's id and generation.
async fn send(
    mut query: LiveQuery,
    as_of: Position,
    build: (u32, u32),
    with_columns: bool,
    has_other_permissions: bool,
    replies: &mpsc::Sender<Result<QueryReply, Status>>,
) -> Result<(), Failure> {
    let mut declared = Vec::new();
    let mut reader = ColumnReader::default();
    if with_columns && let Some(schema) = query.schema() {
        declared = columns::columns(Some(schema));
        reader = ColumnReader::new(schema.columns(), 0..declared.len());
    }
    let reader = Arc::new(reader);

    let reply = |query: &LiveQuery, partitions| {
        let position = query.position().min(as_of).get();
        let first_missing = query.first_missing().map_or(0, Position::get);
        Ok(QueryReply {
            as_of: as_of.get(),
            position,
            partitions,
            first_missing,
            columns: declared.clone(),
            projection_id: build.0,
            generation: build.1,
            caveats: caveats(query, has_other_permissions),
        })
    };

    // Fold.
    let mut reported_at = Instant::now();
    while query.position() < as_of {
        if reported_at.elapsed() >= PROGRESS_INTERVAL
            && replies.try_send(reply(&query, Vec::new())).is_ok()
        {
            reported_at = Instant::now();
        }
        query.advance().await?;
    }

    // Send the states. Each column can be as large as its state.
    let deadline = tokio::time::Instant::now() + TIME_MAX;
    let column_count = declared.len();
    loop {
        let mut views = Vec::new();
        let mut bytes = 0;
        while bytes < QUERY_REPLY_BYTES
            && let Some((partition, view)) = query.next_view()
        {
            let result_len = view.result.as_ref().map_or(0, |result| result.len());
            bytes += STATE_OVERHEAD + partition.len() + result_len;
            bytes += view.state.len() * (1 + column_count);
            views.push((partition, view));
        }
        let reader = reader.clone();
        let partitions = blocking(move || states(views, &reader, column_count, as_of)).await?;

        // A stalled caller must not keep its query slot.
        let sending = replies.send(reply(&query, partitions));
        let Ok(sent) = tokio::time::timeout_at(deadline, sending).await else {
            let message = "The client did not read the response in time.";
            return Err(Failure::QuotaExceeded(message.to_owned()));
        };
        if sent.is_err() || bytes < QUERY_REPLY_BYTES {
            return Ok(());
        }
    }
}

/// Returns the states of some views, each with the values of the first `column_count` columns.
fn states(
    views: Vec<(String, View)>,
    reader: &ColumnReader,
    column_count: usize,
    as_of: Position,
) -> Result<Vec<PartitionState>, Rejection> {
    let numbers: Vec<usize> = (0..column_count).collect();
    let mut states = Vec::with_capacity(views.len());
    for (partition, view) in views {
        let result_len = view.result.as_ref().map_or(0, |result| result.len());
        let found = reader.read(&view.state);
        let values = found.row(&numbers, view.state.len() + result_len)?;
        states.push(PartitionState {
            values: values.into_iter().map(columns::value).collect(),
            ..state(partition, view, as_of)
        });
    }
    Ok(states)
}

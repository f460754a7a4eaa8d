//! `Select` and `Tables`: the states of projections as rows with columns.
//!
//! The handler takes the first step of a select, so that a short one needs no task. A long one
//! continues in a task, which checks the caller's permission again before each reply.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::Position;
use annals_core::projection::select::{self, Columns, Operator};
use annals_core::projection::{Projection, Schema};
use annals_log::{Caller, Failure, blocking};
use annals_projections::changes::run_as;
use annals_projections::permissions::{self, Visibility};
use annals_projections::select::Select;
use annals_projections::waiting::is_folding;
use annals_proto::annals::v1::{
    Condition, Row, SelectReply, SelectRequest, Table, TablesRequest, condition,
};
use annals_server_common::consistency::reject_v1;
use annals_store::{SelectPage, SelectSummary};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::columns;
use super::own::reading;
use crate::context::Shared;

/// The longest time for which a select may hold its snapshot, including the time that it waits for its
/// client and for the background budget.
/// Limit (columns): RESOURCE_EXHAUSTED.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(600);
/// The interval at which a select that finds no rows reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

pub(super) type SelectReplies = BoxStream<'static, Result<SelectReply, Status>>;
pub(super) type Tables = BoxStream<'static, Result<Table, Status>>;

pub(super) async fn select(
    context: &Shared,
    request: Request<SelectRequest>,
) -> Result<SelectReplies, Failure> {
    let (caller, wanted) = reading(context, &request, None).await?;
    let mut request = request.into_inner();
    let name = std::mem::take(&mut request.name);
    let explain = request.explain;
    let allow_stalled = request.allow_stalled;
    let request = parse(request)?;

    // Errors can name columns, so they need the permission too.
    let projections = &context.projections;
    let account = run_as(&caller);
    let begin = Select::begin(projections, account, &name, request, wanted, allow_stalled);
    let select = permissions::read_contents(projections, &caller, &name, begin).await?;
    let mut running = RunningSelect {
        context: context.clone(),
        caller,
        name,
        select,
        examined: 0,
    };
    if explain {
        let reply = running.first_reply(SelectPage::default());
        return Ok(stream::iter([Ok(reply)]).boxed());
    }

    context.metrics.selects().began(running.select.summary());
    let page = running.step().await?;
    let is_complete = page.is_last;
    let first = stream::iter([Ok(running.first_reply(page))]);
    if is_complete {
        return Ok(first.boxed());
    }

    running.select.become_long()?;
    let (replies, receiver) = mpsc::channel(1);
    tokio::spawn(running.run(replies));
    Ok(first.chain(ReceiverStream::new(receiver)).boxed())
}

/// A select, and the caller to whom its rows are sent.
struct RunningSelect {
    context: Shared,
    caller: Caller,
    name: String,
    select: Select,
    /// The number of states that the steps so far have read.
    examined: u64,
}

impl RunningSelect {
    /// Sends all replies after the first. Unless the client has left, they end with the last page or
    /// with an error.
    async fn run(mut self, replies: mpsc::Sender<Result<SelectReply, Status>>) {
        let context = self.context.clone();
        let failure = tokio::select! {
            sent = self.send(&replies) => match sent {
                Ok(()) => return,
                Err(failure) => failure,
            },
            () = replies.closed() => return,
            () = context.stopping.cancelled() => Failure::ShuttingDown,
            () = tokio::time::sleep(TIME_MAX) => Failure::QuotaExceeded(format!(
                "The select takes more than {} s. Read it in pages, or add an index.",
                TIME_MAX.as_secs()
            )),
        };
        // A stalled client must not keep the snapshot.
        drop(self);
        let _ = replies.send(Err(reject_v1(&context, &failure))).await;
    }

    async fn send(
        &mut self,
        replies: &mpsc::Sender<Result<SelectReply, Status>>,
    ) -> Result<(), Failure> {
        let mut sent_at = Instant::now();
        // Rows are read only once the client has taken the previous reply.
        while let Ok(slot) = replies.reserve().await {
            let page = self.step().await?;
            let is_last = page.is_last;
            if page.rows.is_empty() && !is_last && sent_at.elapsed() < PROGRESS_INTERVAL {
                continue;
            }
            let projections = &self.context.projections;
            permissions::permit_read(projections, &self.caller, &self.name, Visibility::Contents)
                .await?;
            slot.send(Ok(self.reply(page)));
            sent_at = Instant::now();
            if is_last {
                break;
            }
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<SelectPage, Failure> {
        let page = self.select.step().await?;
        let examined = page.examined - self.examined;
        self.examined = page.examined;
        let metrics = self.context.metrics.selects();
        metrics.stepped(self.select.summary(), examined, page.rows.len());
        Ok(page)
    }

    fn first_reply(&self, page: SelectPage) -> SelectReply {
        let summary = self.select.summary();
        let projection = &summary.projection;
        let schema = projection.schema.as_deref();
        let declared = schema.map(Schema::columns).unwrap_or_default();
        let returned = summary.columns.iter().map(|number| &declared[*number]);
        SelectReply {
            columns: returned.map(columns::column).collect(),
            sorts: summary.sorts,
            stalled: self.select.stalled().unwrap_or_default().to_owned(),
            running: is_folding(&self.context.projections, projection),
            failed_partitions: projection.live.failed,
            first_missing: projection.live.first_missing.map_or(0, Position::get),
            generation: projection.live.number,
            projection_id: projection.id.get(),
            digest: projection.live.checkpoint.digest.get() as u64,
            ..self.reply(page)
        }
    }

    fn reply(&self, page: SelectPage) -> SelectReply {
        let summary = self.select.summary();
        let rows = page.rows.into_iter().map(|row| Row {
            partition: row.partition.as_str().to_owned(),
            values: row.values.into_iter().map(columns::value).collect(),
            state: annals_projector::plain_json(&row.state),
            as_of: row.failed_at.unwrap_or(summary.as_of).get(),
        });
        SelectReply {
            rows: rows.collect(),
            as_of: summary.as_of.get(),
            next: page.next.unwrap_or_default(),
            index: index_name(summary),
            examined: page.examined,
            count: page.count,
            ..SelectReply::default()
        }
    }
}

/// Returns the columns of the index that a select reads, or an empty string if it reads none.
fn index_name(summary: &SelectSummary) -> String {
    match (&summary.projection.schema, summary.index) {
        (Some(schema), Some(index)) => schema.index_names(index.into()).join(","),
        _ => String::new(),
    }
}

/// Converts a request. Whatever depends on the schema is validated when the select is planned.
pub fn parse(request: SelectRequest) -> Result<select::Request, Failure> {
    if request.all_columns && !request.columns.is_empty() {
        let message = "name columns or request all of them, not both";
        return Err(Failure::invalid("columns", message));
    }
    let columns = if request.all_columns {
        Columns::All
    } else {
        Columns::Named(request.columns)
    };
    let conditions = request.conditions.into_iter().map(parse_condition);
    let order = request.order.into_iter().map(|order| select::Order {
        column: order.column,
        descending: order.descending,
    });
    Ok(select::Request {
        conditions: conditions.collect::<Result<_, _>>()?,
        order: order.collect(),
        limit: request.limit,
        after: request.after,
        columns,
        with_state: request.with_state,
        count_only: request.count_only,
    })
}

fn parse_condition(condition: Condition) -> Result<select::Condition, Failure> {
    let operator = match condition.operator() {
        condition::Operator::Equal => Operator::Equal,
        condition::Operator::NotEqual => Operator::NotEqual,
        condition::Operator::Less => Operator::Less,
        condition::Operator::LessOrEqual => Operator::LessOrEqual,
        condition::Operator::Greater => Operator::Greater,
        condition::Operator::GreaterOrEqual => Operator::GreaterOrEqual,
        condition::Operator::In => Operator::In,
        condition::Operator::Prefix => Operator::Prefix,
        condition::Operator::IsNull => Operator::IsNull,
        condition::Operator::IsNotNull => Operator::IsNotNull,
        condition::Operator::Unspecified => {
            let message = "a condition has no operator, or one that this release does not know";
            return Err(Failure::invalid("conditions", message));
        }
    };
    Ok(select::Condition {
        column: condition.column,
        operator,
        operands: condition.values.into_iter().map(columns::operand).collect(),
    })
}

pub(super) async fn tables(
    context: &Shared,
    request: Request<TablesRequest>,
) -> Result<Tables, Failure> {
    let (caller, _) = reading(context, &request, None).await?;
    let principal = permissions::limited_principal(&context.projections, &caller)?;
    let store = context.log.store().clone();
    let mut readable = blocking(move || {
        let mut readable: Vec<Arc<Projection>> = Vec::new();
        for projection in store.projections().iter() {
            let visibility = permissions::visibility(&store, principal.as_deref(), projection)?;
            if visibility == Visibility::Contents {
                readable.push(projection.clone());
            }
        }
        Ok::<_, Failure>(readable)
    })
    .await?;

    readable.sort_unstable_by(|one, other| one.name.as_str().cmp(other.name.as_str()));
    let tables = readable.into_iter().map(|projection| Table {
        name: projection.name.to_string(),
        columns: columns::columns(projection.schema.as_deref()),
        indexes: columns::indexes(projection.schema.as_deref()),
    });
    Ok(stream::iter(tables.map(Ok)).boxed())
}

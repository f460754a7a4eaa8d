//! `annals.v1.Projections`: operations that the KurrentDB protocol cannot express.

use std::num::NonZero;

use annals_core::Position;
use annals_core::projection::{Change, Mode, Partition, Projection, Reason, View, is_restatement};
use annals_log::{Caller, Failure, blocking};
use annals_projections::changes;
use annals_projections::permissions::{self, ChangeKind, Visibility};
use annals_projections::progress::progress;
use annals_projections::waiting::{self, AtLeast, named};
use annals_projections::{Definition, node_of};
use annals_proto::annals::v1::projections_server::{Projections, ProjectionsServer};
use annals_proto::annals::v1::{
    ConfirmRebuildRequest, CreateAsReply, CreateAsRequest, DescribeReply, FailedReply,
    PartitionState, PartitionsReply, PartitionsRequest, ProjectionRequest, QueryRequest,
    RebuildReply, RebuildRequest, RetryReply, RetryRequest, SelectRequest, TablesRequest,
    UpdateAsReply, UpdateAsRequest, VersionsReply, WaitReply, WaitRequest, describe_reply,
    failed_reply, versions_reply,
};
use annals_server_common::consistency::{Freshness, reject_v1};
use annals_server_common::deadline;
use annals_server_common::projection_wait::{NAMES_MAX, at_least};
use annals_server_common::records::read_memory::ReadMemory;
use annals_store::{Direction, PageLimit, Store};
use tonic::{Request, Response, Status};

use super::columns;
use super::query::{QueryReplies, query};
use super::run_as;
use super::select::{SelectReplies, Tables, select, tables};
use super::statistics::REASON_WITHHELD;
use crate::context::Shared;

/// The default and maximum number of partitions in a page.
const PAGE_DEFAULT: u32 = 1_000;
const PAGE_MAX: u32 = 10_000;
/// The maximum size of a response in bytes, unless one state is larger.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
const VERSIONS_MAX: usize = 100;

/// The service.
pub(crate) fn service(context: Shared) -> ProjectionsServer<Service> {
    ProjectionsServer::new(Service(context))
        .max_decoding_message_size(annals_server_common::grpc::MESSAGE_BYTES_MAX)
}

pub(crate) struct Service(Shared);

#[tonic::async_trait]
impl Projections for Service {
    type QueryStream = QueryReplies;
    type SelectStream = SelectReplies;
    type TablesStream = Tables;

    async fn describe(
        &self,
        request: Request<ProjectionRequest>,
    ) -> Result<Response<DescribeReply>, Status> {
        self.0.answer(describe(&self.0, request).await)
    }

    async fn partitions(
        &self,
        request: Request<PartitionsRequest>,
    ) -> Result<Response<PartitionsReply>, Status> {
        self.0.answer(partitions(&self.0, request).await)
    }

    async fn select(
        &self,
        request: Request<SelectRequest>,
    ) -> Result<Response<SelectReplies>, Status> {
        self.0.answer(select(&self.0, request).await)
    }

    async fn tables(&self, request: Request<TablesRequest>) -> Result<Response<Tables>, Status> {
        self.0.answer(tables(&self.0, request).await)
    }

    async fn wait(&self, request: Request<WaitRequest>) -> Result<Response<WaitReply>, Status> {
        self.0.answer(wait(&self.0, request).await)
    }

    async fn failed(
        &self,
        request: Request<ProjectionRequest>,
    ) -> Result<Response<FailedReply>, Status> {
        self.0.answer(failed(&self.0, request).await)
    }

    async fn query(
        &self,
        request: Request<QueryRequest>,
    ) -> Result<Response<QueryReplies>, Status> {
        query(&self.0, request)
            .await
            .map_err(|failure| reject_v1(&self.0, &failure))
    }

    async fn create_as(
        &self,
        request: Request<CreateAsRequest>,
    ) -> Result<Response<CreateAsReply>, Status> {
        run_as::create(&self.0, request).await?;
        Ok(Response::new(CreateAsReply {}))
    }

    async fn update_as(
        &self,
        request: Request<UpdateAsRequest>,
    ) -> Result<Response<UpdateAsReply>, Status> {
        run_as::update(&self.0, request).await?;
        Ok(Response::new(UpdateAsReply {}))
    }

    async fn rebuild(
        &self,
        request: Request<RebuildRequest>,
    ) -> Result<Response<RebuildReply>, Status> {
        self.0.answer(rebuild(&self.0, request).await)
    }

    async fn confirm_rebuild(
        &self,
        request: Request<ConfirmRebuildRequest>,
    ) -> Result<Response<RebuildReply>, Status> {
        self.0.answer(confirm_rebuild(&self.0, request).await)
    }

    async fn cancel_rebuild(
        &self,
        request: Request<ProjectionRequest>,
    ) -> Result<Response<RebuildReply>, Status> {
        self.0.answer(cancel_rebuild(&self.0, request).await)
    }

    async fn retry(&self, request: Request<RetryRequest>) -> Result<Response<RetryReply>, Status> {
        self.0.answer(retry(&self.0, request, false).await)
    }

    async fn skip(&self, request: Request<RetryRequest>) -> Result<Response<RetryReply>, Status> {
        self.0.answer(retry(&self.0, request, true).await)
    }

    async fn versions(
        &self,
        request: Request<ProjectionRequest>,
    ) -> Result<Response<VersionsReply>, Status> {
        self.0.answer(versions(&self.0, request).await)
    }
}

/// Authenticates a read and waits for the consistency that it requires of the log. Returns the
/// caller, whose permission on the projection is not yet checked, and the position that views must
/// have reached.
pub(super) async fn reading<T>(
    context: &Shared,
    request: &Request<T>,
    position: Option<Position>,
) -> Result<(Caller, AtLeast), Failure> {
    let wanted = Freshness::from_headers(request.metadata())?.with_at_least(position);
    let deadline = deadline::of(request.metadata());
    let caller = context.known(request, permissions::READ).await?;
    let stamp = wanted.reach(context).await?;
    Ok((
        caller,
        at_least(
            context,
            wanted.derived(&stamp).unwrap_or_default(),
            deadline,
        ),
    ))
}

/// Returns the events that the live script selects, or `None` if there is no script. Blocking.
fn selection_of(
    store: &Store,
    projection: &Projection,
) -> Result<Option<describe_reply::Selection>, Failure> {
    let definition = Definition::load(store, &projection.name, projection.definition)?;
    if definition.is_empty() {
        return Ok(None);
    }
    let source = definition.decode_source()?;
    Ok(Some(describe_reply::Selection {
        all: source.all,
        streams: source.streams,
        categories: source.categories,
        all_types: source.all_events,
        types: source.event_types,
    }))
}

async fn describe(
    context: &Shared,
    request: Request<ProjectionRequest>,
) -> Result<DescribeReply, Failure> {
    let (caller, _) = reading(context, &request, None).await?;
    let name = &request.get_ref().name;

    // The entry is taken first, so that it is not newer than the permission.
    let projection = named(&context.projections, name);
    let visibility =
        permissions::permit_read(&context.projections, &caller, name, Visibility::Status).await?;
    let projection = projection?;
    let shown = |reason: &Reason| {
        if visibility == Visibility::Contents {
            reason.as_str().to_owned()
        } else {
            REASON_WITHHELD.to_owned()
        }
    };

    let tail = context.log.store().tail();
    let here = context.clone();
    let known = projection.clone();
    let progress = blocking(move || progress(&here.projections, &known, tail)).await?;
    let runs = projection
        .generations()
        .any(|generation| projection.takes_steps(generation.number));
    let node = node_of(&projection, &context.node.status()).unwrap_or(0);
    // The schema is a part of the script.
    let schema = if visibility == Visibility::Contents {
        projection.schema.as_deref()
    } else {
        None
    };
    let mut selection = None;
    if visibility == Visibility::Contents {
        let store = context.log.store().clone();
        let known = projection.clone();
        selection = blocking(move || selection_of(&store, &known)).await?;
    }
    Ok(DescribeReply {
        columns: columns::columns(schema),
        indexes: columns::indexes(schema),
        selection,
        node: if runs { node } else { 0 },
        inline: projection.inline.is_some(),
        generation: projection.live.number,
        position: progress.through.get(),
        tail: tail.get(),
        lag_ms: u64::try_from(progress.lag.as_millis()).unwrap_or(u64::MAX),
        failed_partitions: projection.live.failed,
        first_missing: projection.live.first_missing.map_or(0, Position::get),
        rebuild: projection
            .rebuild
            .as_ref()
            .map(|rebuild| describe_reply::Rebuilding {
                generation: rebuild.generation.number,
                position: rebuild.generation.checkpoint.position.get(),
                events: rebuild.generation.events,
                fault: rebuild.fault.as_ref().map(shown).unwrap_or_default(),
                first_missing: rebuild.generation.first_missing.map_or(0, Position::get),
                needs_confirmation: rebuild.needs_confirmation(),
            }),
    })
}

async fn partitions(
    context: &Shared,
    request: Request<PartitionsRequest>,
) -> Result<PartitionsReply, Failure> {
    let (caller, wanted) = reading(context, &request, None).await?;
    let PartitionsRequest {
        name,
        prefix,
        after,
        limit,
    } = request.into_inner();
    let after = after
        .map(Partition::new)
        .transpose()
        .map_err(|error| Failure::invalid("after", error.to_string()))?;
    let records = if limit == 0 {
        PAGE_DEFAULT
    } else {
        limit.min(PAGE_MAX)
    } as usize;
    let limit = PageLimit {
        records,
        bytes: PAGE_BYTES,
    };
    let page = waiting::page(&context.projections, &name, (prefix, after, limit), wanted);
    let mut page = permissions::read_contents(&context.projections, &caller, &name, page).await?;
    let next = page.views.last().map(|(last, _)| last.as_str().to_owned());
    let projection = named(&context.projections, &name)?;
    let first_missing = projection.live.first_missing.map_or(0, Position::get);
    if projection.inline.is_some() {
        // Documents that were removed while it was attached.
        page.views.retain(|(_, view)| view.state != "{}");
    }
    let partitions = page.views.into_iter().map(|(partition, view)| {
        let as_of = page
            .failures
            .get(&partition)
            .map_or(page.as_of, |failure| failure.through);
        state(partition.as_str().to_owned(), view, as_of)
    });
    Ok(PartitionsReply {
        partitions: partitions.collect(),
        as_of: page.as_of.get(),
        next,
        first_missing,
        running: waiting::is_folding(&context.projections, &projection),
        failed_partitions: projection.live.failed,
    })
}

pub(super) fn state(
    partition: String,
    View { state, result }: View,
    as_of: Position,
) -> PartitionState {
    PartitionState {
        partition,
        state: annals_projector::plain_json(&state),
        result,
        as_of: as_of.get(),
        values: Vec::new(),
    }
}

async fn wait(context: &Shared, request: Request<WaitRequest>) -> Result<WaitReply, Failure> {
    let WaitRequest { names, position } = request.get_ref();
    if !(1..=NAMES_MAX).contains(&names.len()) {
        return Err(Failure::invalid(
            "names",
            format!("specify 1 to {NAMES_MAX} projections"),
        ));
    }
    let (caller, wanted) = reading(context, &request, Some(Position::new(*position))).await?;
    let waits = names.iter().map(|name| {
        permissions::read_contents(
            &context.projections,
            &caller,
            name,
            waiting::all(&context.projections, name, wanted),
        )
    });
    futures::future::try_join_all(waits).await?;
    Ok(WaitReply {})
}

async fn failed(
    context: &Shared,
    request: Request<ProjectionRequest>,
) -> Result<FailedReply, Failure> {
    let (caller, _) = reading(context, &request, None).await?;
    let name = &request.get_ref().name;
    permissions::read_contents(
        &context.projections,
        &caller,
        name,
        read_failed(context, name),
    )
    .await
}

async fn read_failed(context: &Shared, name: &str) -> Result<FailedReply, Failure> {
    let store = context.log.store().clone();
    let projection = named(&context.projections, name)?;
    let definition = projection.definition;
    let failures =
        blocking(move || store.failed_partitions(projection.id, projection.live.number)).await?;
    let failures = failures
        .into_iter()
        .map(|(partition, failure)| failed_reply::Failure {
            partition: partition.as_str().to_owned(),
            position: failure.through.next().get(),
            reason: failure.reason.as_str().to_owned(),
            retried: failure.is_retried(definition),
        });
    Ok(FailedReply {
        failures: failures.collect(),
    })
}

async fn rebuild(
    context: &Shared,
    request: Request<RebuildRequest>,
) -> Result<RebuildReply, Failure> {
    const OPERATION: &str = "projections:rebuild";
    let caller = context.deployer(&request, OPERATION).await?;
    let deadline = deadline::of(request.metadata());
    let RebuildRequest {
        name,
        script,
        events_per_second,
    } = request.into_inner();
    let permit = permissions::permit_change(
        &context.projections,
        &caller,
        OPERATION,
        &name,
        ChangeKind::Modify,
    )
    .await?;
    let (before, old) = changes::current(&context.projections, &name).await?;
    if before.mode != Mode::Continuous || !(before.is_running() || before.is_faulted()) {
        return Err(Failure::ProjectionRejected(format!(
            "Projection '{name}' cannot be rebuilt: it must be continuous and enabled."
        )));
    }
    let script = script.unwrap_or_else(|| old.query.clone());
    let definition = changes::with_script(&context.projections, &before, old, script).await?;
    let permit = permit.for_script(&before, &definition.query);
    let definition = Definition {
        rebuild_rate: NonZero::new(events_per_second),
        has_earlier_states: false,
        ..definition
    };
    let definition = changes::check(&context.projections, &name, definition, before.emits).await?;
    let change = permit.guard(Change::Rebuild {
        name: before.name.clone(),
        definition,
    });
    let changed = changes::apply(
        &context.projections,
        &caller,
        change,
        context.log.patience(deadline),
    )
    .await?;
    Ok(RebuildReply {
        generation: changed.map_or(0, |projection| projection.last_generation),
    })
}

async fn confirm_rebuild(
    context: &Shared,
    request: Request<ConfirmRebuildRequest>,
) -> Result<RebuildReply, Failure> {
    const OPERATION: &str = "projections:confirmRebuild";
    let caller = context.deployer(&request, OPERATION).await?;
    let deadline = deadline::of(request.metadata());
    let ConfirmRebuildRequest { name, generation } = request.into_inner();
    let permit = permissions::permit_change(
        &context.projections,
        &caller,
        OPERATION,
        &name,
        ChangeKind::Modify,
    )
    .await?;
    let (projection, _) = changes::current(&context.projections, &name).await?;
    let change = permit.guard(Change::ConfirmRebuild {
        name: projection.name.clone(),
        generation,
    });
    let confirmed = changes::apply(
        &context.projections,
        &caller,
        change,
        context.log.patience(deadline),
    )
    .await?;

    // A rebuild that needed no confirmation, or had one already, may have switched meanwhile.
    if confirmed.is_none() {
        let (current, _) = changes::current(&context.projections, &name).await?;
        if current.live.number != generation {
            return Err(Failure::ProjectionRejected(format!(
                "Projection '{name}' is not building generation {generation}: the rebuild was cancelled or \
     replaced."
            )));
        }
    }
    Ok(RebuildReply { generation })
}

async fn cancel_rebuild(
    context: &Shared,
    request: Request<ProjectionRequest>,
) -> Result<RebuildReply, Failure> {
    const OPERATION: &str = "projections:cancelRebuild";
    let caller = context.deployer(&request, OPERATION).await?;
    let deadline = deadline::of(request.metadata());
    let permit = permissions::permit_change(
        &context.projections,
        &caller,
        OPERATION,
        &request.get_ref().name,
        ChangeKind::Modify,
    )
    .await?;
    let (projection, _) = changes::current(&context.projections, &request.get_ref().name).await?;
    let name = projection.name.clone();
    changes::apply(
        &context.projections,
        &caller,
        permit.guard(Change::CancelRebuild { name }),
        context.log.patience(deadline),
    )
    .await?;
    Ok(RebuildReply::default())
}

async fn retry(
    context: &Shared,
    request: Request<RetryRequest>,
    skips: bool,
) -> Result<RetryReply, Failure> {
    let operation = if skips {
        "projections:skip"
    } else {
        "projections:retry"
    };
    let caller = context.deployer(&request, operation).await?;
    let deadline = deadline::of(request.metadata());
    let RetryRequest { name, partition } = request.into_inner();
    let permit = permissions::permit_change(
        &context.projections,
        &caller,
        operation,
        &name,
        ChangeKind::Modify,
    )
    .await?;
    let positions = changes::retry(
        &context.projections,
        &caller,
        permit,
        &name,
        partition.as_deref(),
        skips,
        context.log.patience(deadline),
    )
    .await?;
    Ok(RetryReply {
        positions: positions.into_iter().map(Position::get).collect(),
    })
}

async fn versions(
    context: &Shared,
    request: Request<ProjectionRequest>,
) -> Result<VersionsReply, Failure> {
    let (caller, _) = reading(context, &request, None).await?;
    let name = &request.get_ref().name;
    permissions::read_contents(
        &context.projections,
        &caller,
        name,
        read_versions(context, &caller, name),
    )
    .await
}

async fn read_versions(
    context: &Shared,
    caller: &Caller,
    name: &str,
) -> Result<VersionsReply, Failure> {
    let store = context.log.store().clone();
    let projection = named(&context.projections, name)?;
    let memory = ReadMemory::open(context, caller).await?;
    let read = move || {
        let stream = store.view(&projection.name.definitions(), store.now())?;
        // Changes of the status are small, and must not displace the scripts.
        let limit = PageLimit {
            records: 100 * VERSIONS_MAX,
            bytes: PAGE_BYTES,
        };
        let newest = stream.head.last.unwrap_or(projection.definition);
        let mut records = store
            .read_stream(&stream, newest, Direction::Backward, limit)?
            .records;
        records.retain(|record| !is_restatement(record.data_slice()));
        records.truncate(VERSIONS_MAX);
        if !records
            .iter()
            .any(|record| record.revision() == projection.definition)
        {
            records.extend(store.record_at(&stream.stream, projection.definition)?);
        }
        let versions = records.iter().filter_map(|record| {
            let definition: Definition = annals_json::from_slice(record.data_slice()).ok()?;
            Some(versions_reply::Version {
                revision: record.revision().get(),
                created: definition.saved_at.unwrap_or(record.created().ticks()),
                user: definition.run_as.unwrap_or_default(),
                has_earlier_states: definition.has_earlier_states,
                script: definition.query,
                current: record.revision() == projection.definition,
            })
        });
        Ok(VersionsReply {
            versions: versions.collect(),
        })
    };
    memory.in_turn(read).await
}

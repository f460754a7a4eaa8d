//! `Projections`: scripts over the log, and their administration.
//!
//! Any node serves requests. A change is decided by the log; views and the registry exist on every
//! node. The system projections (`$by_category` and the others) are built-in indexes: they are
//! listed as running and cannot be stopped. Applications that enable them at startup therefore work
//! unchanged. Two of them can be updated ([`built_in`]). `$stream_by_category` has no index, so it is
//! listed as stopped and cannot be enabled.

mod built_in;
mod columns;
mod encoded;
pub(super) mod own;
mod query;
mod run_as;
pub mod select;
pub(crate) mod states;
mod statistics;
pub mod values;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annals_core::projection::{Change, Mode, Name};
use annals_log::{Caller, Failure};
use annals_projections::Definition;
use annals_projections::permissions::{self, ChangeKind, NameUsage};
use annals_projections::{changes, delegation, holds};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::projections::projections_server::{
    Projections, ProjectionsServer,
};
use annals_proto::event_store::client::projections::{
    CreateReq, CreateResp, DeleteReq, DeleteResp, DisableReq, DisableResp, EnableReq, EnableResp,
    ResetReq, ResetResp, ResultReq, ResultResp, StateReq, StateResp, StatisticsReq, StatisticsResp,
    UpdateReq, UpdateResp, create_req, update_req,
};
use annals_reading::metadata::as_json;
use annals_server_common::consistency::reject_v1;
use annals_server_common::deadline;
use annals_server_common::grpc::{MESSAGE_BYTES_MAX, ReplacesBody};
use futures::{Stream, stream};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use self::states::{AT_LEAST, ViewPart};
use self::statistics::{
    BUILT_IN, NO_STREAM_BY_CATEGORY, STREAM_BY_CATEGORY, mode_name, statistics,
};
use crate::context::{Context, Shared};

/// The maximum size of the `properties` of a request, as JSON.
const PROPERTIES_BYTES_MAX: usize = 4 * 1024;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> ReplacesBody<ProjectionsServer<Service>> {
    let service =
        ProjectionsServer::new(Service(context)).max_decoding_message_size(MESSAGE_BYTES_MAX);
    ReplacesBody(service)
}

pub(crate) struct Service(Arc<Context>);

type Statistics = Pin<Box<dyn Stream<Item = Result<StatisticsResp, Status>> + Send>>;

impl Service {
    /// Applies a change, if the caller may make it to the projection with this name.
    async fn change<T>(
        &self,
        request: Request<T>,
        operation: &'static str,
        kind: ChangeKind,
        target: Option<String>,
        change: impl AsyncFnOnce(&Shared, &Caller, T) -> Result<Change, Failure>,
    ) -> Result<(), Status> {
        let context = &self.0;
        let patience = context.log.patience(deadline::of(request.metadata()));
        let changed = async {
            let caller = context.deployer(&request, operation).await?;
            let target = match kind {
                ChangeKind::Create => String::new(),
                ChangeKind::StartOrStop | ChangeKind::Modify => {
                    name(target.unwrap_or_default())?.to_string()
                }
            };
            let permit =
                permissions::permit_change(&context.projections, &caller, operation, &target, kind)
                    .await?;
            let change = change(context, &caller, request.into_inner()).await?;
            holds::check_change(&context.projections, &caller, &change, patience.outcome).await?;
            let name = change.name().map(Name::to_string).unwrap_or_default();
            if matches!(change, Change::Update { .. } | Change::Disable { .. }) {
                changes::checkpoint(&context.projections, &name, patience).await?;
            }
            let changed = changes::apply(
                &context.projections,
                &caller,
                permit.guard(change),
                patience,
            )
            .await?;
            if let Some(projection) = changed {
                changes::fault_if_empty(&context.projections, projection, patience)
                    .await
                    .map_err(Failure::unfinished)?;
            }
            Ok(())
        };
        changed
            .await
            .map_err(|failure: Failure| reject_v1(context, &failure))
    }
}

fn name(name: String) -> Result<Name, Failure> {
    if name == STREAM_BY_CATEGORY {
        return Err(Failure::ProjectionRejected(
            NO_STREAM_BY_CATEGORY.to_owned(),
        ));
    }
    if BUILT_IN.contains(&&*name) {
        return Err(Failure::ProjectionRejected(format!(
            "{name} is built in: its streams are indexes, which are always available and cannot be \
             stopped or replaced. To configure categories and correlation ids, use `annals log conventions update`."
        )));
    }
    if name.trim().is_empty() {
        return Err(Failure::ProjectionRejected(
            "Projection name is required".to_owned(),
        ));
    }
    if name.starts_with(AT_LEAST) {
        return Err(Failure::invalid(
            "name",
            format!("names that start with {AT_LEAST} are reserved for reading states"),
        ));
    }
    Name::new(name).map_err(|error| Failure::invalid("name", error.to_string()))
}

/// Rejects the options of a new projection that would have no effect.
fn check_options(engine_version: i32, emits: bool, tracks_streams: bool) -> Result<(), Failure> {
    // The second engine of KurrentDB writes other streams, and does not transform states.
    if !matches!(engine_version, 0 | 1) {
        let why = format!(
            "engine version {engine_version} is not supported: set engine_version = 1 in the request or in \
             gaffer.toml, and check the script's results with `annals projection test`"
        );
        return Err(Failure::invalid("engine_version", why));
    }
    if tracks_streams && !emits {
        let why = "emitted streams can be tracked only if emitting is enabled";
        return Err(Failure::invalid("track_emitted_streams", why));
    }
    Ok(())
}

/// Returns the `properties` of a request as the metadata of an event. Deployment tools record there who has
/// deployed what.
fn properties_json(
    properties: impl IntoIterator<Item = (String, prost_types::Value)>,
) -> Result<Option<String>, Failure> {
    let invalid = |why: String| Failure::invalid("properties", why);
    let mut object = serde_json::Map::new();
    for (key, value) in properties {
        if key.starts_with('$') {
            return Err(invalid("keys that start with $ are reserved".to_owned()));
        }
        let value = as_json(value).map_err(|why| invalid(why.to_owned()))?;
        object.insert(key, value);
    }
    if object.is_empty() {
        return Ok(None);
    }
    let json = serde_json::Value::Object(object).to_string();
    if json.len() > PROPERTIES_BYTES_MAX {
        let why = format!("the properties may have at most {PROPERTIES_BYTES_MAX} bytes as JSON");
        return Err(invalid(why));
    }
    Ok(Some(json))
}

async fn create(context: &Shared, caller: &Caller, request: CreateReq) -> Result<Change, Failure> {
    create_as(context, caller, request, None).await
}

/// Returns the change that creates a projection. `run_as` is the owner that the caller requests.
async fn create_as(
    context: &Shared,
    caller: &Caller,
    request: CreateReq,
    run_as: Option<String>,
) -> Result<Change, Failure> {
    use create_req::options::{Continuous, Mode as RequestedMode, Transient};
    let options = request
        .options
        .ok_or_else(|| Failure::invalid("options", "options is missing"))?;
    let query = options.query;
    let (requested_name, mode, emits, track_emitted_streams) = match options.mode {
        Some(RequestedMode::OneTime(_)) => {
            (Uuid::new_v4().to_string(), Mode::OneTime, false, false)
        }
        Some(RequestedMode::Transient(Transient { name })) => (name, Mode::Transient, false, false),
        Some(RequestedMode::Continuous(Continuous {
            name,
            emit_enabled,
            track_emitted_streams,
        })) => (name, Mode::Continuous, emit_enabled, track_emitted_streams),
        None => return Err(Failure::invalid("mode", "mode is missing")),
    };
    check_options(options.engine_version, emits, track_emitted_streams)?;
    let name = name(requested_name)?;
    let projections = &context.projections;
    let owner = delegation::choose_owner(projections, caller, run_as).await?;
    let usage = NameUsage::NewProjection;
    permissions::permit_name(projections, caller, &name, usage).await?;

    let definition = Definition {
        query,
        mode: mode_name(mode).to_owned(),
        track_emitted_streams,
        run_as: owner.clone(),
        properties: properties_json(options.properties)?,
        ..Definition::default()
    };
    let definition = changes::check(projections, name.as_str(), definition, emits).await?;

    // This comes last, because loading the script takes time, in which other projections can be created.
    permissions::check_name_is_free(projections, owner.as_deref(), &name, usage).await?;
    Ok(Change::Create {
        name,
        mode,
        emits,
        definition,
    })
}

async fn update(context: &Shared, caller: &Caller, request: UpdateReq) -> Result<Change, Failure> {
    update_as(context, caller, request, None).await
}

/// Returns the change that edits a projection. Without `run_as`, it keeps its owner.
async fn update_as(
    context: &Shared,
    caller: &Caller,
    request: UpdateReq,
    run_as: Option<String>,
) -> Result<Change, Failure> {
    use update_req::options::EmitOption;
    let options = request
        .options
        .ok_or_else(|| Failure::invalid("options", "options is missing"))?;
    let name = name(options.name)?;
    let query = options.query;
    let emits = match options.emit_option {
        Some(EmitOption::EmitEnabled(emits)) => Some(emits),
        Some(EmitOption::NoEmitOptions(_)) => None,
        None => return Err(Failure::invalid("emit_option", "emit_option is missing")),
    };
    let (before, definition) = changes::current(&context.projections, name.as_str()).await?;
    let mut definition =
        changes::with_script(&context.projections, &before, definition, query).await?;
    definition.properties = properties_json(options.properties)?;
    if let Some(account) = run_as
        && definition.run_as.as_ref() != Some(&account)
    {
        delegation::permit_new_owner(&context.projections, caller, &before, &account).await?;
        definition.run_as = Some(account);
    }
    let definition = changes::check(
        &context.projections,
        name.as_str(),
        definition,
        emits.unwrap_or(before.emits),
    )
    .await?;
    Ok(Change::Update {
        name,
        definition,
        emits,
    })
}

#[tonic::async_trait]
impl Projections for Service {
    type StatisticsStream = Statistics;

    async fn create(&self, request: Request<CreateReq>) -> Result<Response<CreateResp>, Status> {
        self.change(
            request,
            "projections:create",
            ChangeKind::Create,
            None,
            create,
        )
        .await?;
        Ok(Response::new(CreateResp {}))
    }

    async fn update(&self, request: Request<UpdateReq>) -> Result<Response<UpdateResp>, Status> {
        if let Some(options) = &request.get_ref().options
            && built_in::is_configurable(&options.name)
        {
            let context = &self.0;
            let limits = context.log.patience(deadline::of(request.metadata()));
            let updated = async {
                let caller = context.deployer(&request, "projections:update").await?;
                built_in::update(context, &caller, &options.name, &options.query, limits).await
            };
            let updated = updated.await;
            updated.map_err(|failure| reject_v1(context, &failure))?;
            return Ok(Response::new(UpdateResp {}));
        }
        let target = request
            .get_ref()
            .options
            .as_ref()
            .map(|options| options.name.clone());
        self.change(
            request,
            "projections:update",
            ChangeKind::Modify,
            target,
            update,
        )
        .await?;
        Ok(Response::new(UpdateResp {}))
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        let requested = request.get_ref().options.clone().unwrap_or_default();
        let has_deleted = Arc::new(AtomicBool::new(false));
        let flag = has_deleted.clone();
        let change = async move |context: &Shared, caller: &Caller, request: DeleteReq| {
            let options = request.options.unwrap_or_default();
            let name = name(options.name)?;
            if options.delete_emitted_streams {
                let projections = &context.projections;
                changes::delete_emitted(projections, caller, name.as_str(), &flag).await?;
            }
            Ok(Change::Delete { name })
        };
        let target = Some(requested.name.clone());
        let deleted = self
            .change(
                request,
                "projections:delete",
                ChangeKind::Modify,
                target,
                change,
            )
            .await;
        if let Err(status) = &deleted
            && has_deleted.load(Ordering::Relaxed)
        {
            return Err(reject_v1(&self.0, &Failure::unfinished(status.message())));
        }
        deleted?;

        // Clients send false by default, so it cannot be rejected, and the protocol cannot return a warning.
        if !(requested.delete_state_stream && requested.delete_checkpoint_stream) {
            tracing::warn!(
                projection = %requested.name,
                "the states and the checkpoint were deleted with the projection, although the request did not ask \
                 for that; if it is created again, it starts from the first event and emits again"
            );
        }
        Ok(Response::new(DeleteResp {}))
    }

    async fn enable(&self, request: Request<EnableReq>) -> Result<Response<EnableResp>, Status> {
        let options = request.get_ref().options.clone().unwrap_or_default();
        if BUILT_IN.contains(&&*options.name) && options.name != STREAM_BY_CATEGORY {
            let caller = self.0.deployer(&request, "projections:enable").await;
            caller.map_err(|failure| reject_v1(&self.0, &failure))?;
            return Ok(Response::new(EnableResp {}));
        }
        let target = Some(options.name.clone());
        let change = async |_: &Shared, _: &Caller, _: EnableReq| {
            Ok(Change::Enable {
                name: name(options.name)?,
            })
        };
        self.change(
            request,
            "projections:enable",
            ChangeKind::StartOrStop,
            target,
            change,
        )
        .await?;
        Ok(Response::new(EnableResp {}))
    }

    async fn disable(&self, request: Request<DisableReq>) -> Result<Response<DisableResp>, Status> {
        let change = async |_: &Shared, _: &Caller, request: DisableReq| {
            let options = request.options.unwrap_or_default();
            Ok(Change::Disable {
                name: name(options.name)?,
                abort: !options.write_checkpoint,
            })
        };
        let target = request
            .get_ref()
            .options
            .as_ref()
            .map(|options| options.name.clone());
        self.change(
            request,
            "projections:disable",
            ChangeKind::StartOrStop,
            target,
            change,
        )
        .await?;
        Ok(Response::new(DisableResp {}))
    }

    async fn reset(&self, request: Request<ResetReq>) -> Result<Response<ResetResp>, Status> {
        let change = async |_: &Shared, _: &Caller, request: ResetReq| {
            Ok(Change::Reset {
                name: name(request.options.unwrap_or_default().name)?,
            })
        };
        let target = request
            .get_ref()
            .options
            .as_ref()
            .map(|options| options.name.clone());
        self.change(
            request,
            "projections:reset",
            ChangeKind::Modify,
            target,
            change,
        )
        .await?;
        Ok(Response::new(ResetResp {}))
    }

    async fn statistics(
        &self,
        request: Request<StatisticsReq>,
    ) -> Result<Response<Statistics>, Status> {
        let responses = statistics(&self.0, request).await;
        let responses = responses.map_err(|failure| reject_v1(&self.0, &failure))?;
        Ok(Response::new(Box::pin(stream::iter(
            responses.into_iter().map(Ok),
        ))))
    }

    async fn state(&self, request: Request<StateReq>) -> Result<Response<StateResp>, Status> {
        let options = request.get_ref().options.clone().unwrap_or_default();
        let read = states::read(
            &self.0,
            &request,
            &options.name,
            options.partition,
            ViewPart::State,
        )
        .await;
        read.map_err(|failure| reject_v1(&self.0, &failure))
    }

    async fn result(&self, request: Request<ResultReq>) -> Result<Response<ResultResp>, Status> {
        let options = request.get_ref().options.clone().unwrap_or_default();
        let read = states::read(
            &self.0,
            &request,
            &options.name,
            options.partition,
            ViewPart::Result,
        )
        .await;
        read.map_err(|failure| reject_v1(&self.0, &failure))
    }

    /// Does nothing, because runners restart automatically. It exists for clients that expect it.
    async fn restart_subsystem(&self, request: Request<Empty>) -> Result<Response<Empty>, Status> {
        let call = self.0.authorize(&request).await;
        call.map_err(|failure| reject_v1(&self.0, &failure))?;
        Ok(Response::new(Empty {}))
    }
}

#[cfg(test)]
mod tests {
    use prost_types::value::Kind;

    use super::*;

    #[test]
    fn options_without_effect_are_rejected() {
        assert!(check_options(0, false, false).is_ok());
        assert!(check_options(1, true, true).is_ok());
        assert!(check_options(2, false, false).is_err());
        assert!(check_options(1, false, true).is_err());
    }

    #[test]
    fn properties_are_limited_and_have_no_reserved_keys() {
        let json = |key: &str, length: usize| {
            let kind = Some(Kind::StringValue("x".repeat(length)));
            properties_json([(key.to_owned(), prost_types::Value { kind })]).ok()
        };
        assert_eq!(json("tool", 1), Some(Some(r#"{"tool":"x"}"#.to_owned())));
        assert_eq!(json("$tags", 1), None);
        assert_eq!(json("tool", PROPERTIES_BYTES_MAX), None);
    }
}

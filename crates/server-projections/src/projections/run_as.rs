//! `CreateAs` and `UpdateAs`: the changes of the KurrentDB protocol, with an account to run as.
//!
//! They are separate calls and not a header, because a server that ignores the header would run
//! the script with the permissions of its sender.

use annals_log::Caller;
use annals_projections::permissions::ChangeKind;
use annals_proto::annals::v1::{CreateAsRequest, UpdateAsRequest, create_as_request};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::projections::create_req::options::{
    Continuous, Mode, Transient,
};
use annals_proto::event_store::client::projections::update_req::options::EmitOption;
use annals_proto::event_store::client::projections::{
    CreateReq, UpdateReq, create_req, update_req,
};
use tonic::{Request, Status};

use super::Service;
use crate::context::Shared;

pub(super) async fn create(
    context: &Shared,
    request: Request<CreateAsRequest>,
) -> Result<(), Status> {
    let change = async |context: &Shared, caller: &Caller, request: CreateAsRequest| {
        let mode = request.mode.map(|mode| match mode {
            create_as_request::Mode::Continuous(continuous) => Mode::Continuous(Continuous {
                name: continuous.name,
                emit_enabled: continuous.emit,
                track_emitted_streams: continuous.track_emitted_streams,
            }),
            create_as_request::Mode::Transient(transient) => Mode::Transient(Transient {
                name: transient.name,
            }),
            create_as_request::Mode::OneTime(_) => Mode::OneTime(Empty {}),
        });
        let options = create_req::Options {
            mode,
            query: request.script,
            ..Default::default()
        };
        let creation = CreateReq {
            options: Some(options),
        };
        super::create_as(context, caller, creation, Some(request.run_as)).await
    };
    Service(context.clone())
        .change(
            request,
            "projections:create",
            ChangeKind::Create,
            None,
            change,
        )
        .await
}

pub(super) async fn update(
    context: &Shared,
    request: Request<UpdateAsRequest>,
) -> Result<(), Status> {
    let change = async |context: &Shared, caller: &Caller, request: UpdateAsRequest| {
        let emit_option = match request.emit {
            Some(emit) => EmitOption::EmitEnabled(emit),
            None => EmitOption::NoEmitOptions(Empty {}),
        };
        let options = update_req::Options {
            name: request.name,
            query: request.script,
            emit_option: Some(emit_option),
            ..Default::default()
        };
        let edit = UpdateReq {
            options: Some(options),
        };
        super::update_as(context, caller, edit, Some(request.run_as)).await
    };
    let target = Some(request.get_ref().name.clone());
    Service(context.clone())
        .change(
            request,
            "projections:update",
            ChangeKind::Modify,
            target,
            change,
        )
        .await
}

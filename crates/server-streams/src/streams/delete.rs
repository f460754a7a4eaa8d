//! `Delete` and `Tombstone`: soft and permanent deletion of a stream.

use annals_core::{Command, Expected, Position, StreamName};
use annals_log::{Caller, Deadline, Failure};
use annals_proto::event_store::client::streams::{
    DeleteReq, DeleteResp, TombstoneReq, TombstoneResp,
};
use annals_proto::event_store::client::streams::{
    delete_req, delete_resp, tombstone_req, tombstone_resp,
};
use annals_raft::Route;
use annals_server_common::records::convert;
use annals_server_common::{consistency, deadline};
use tonic::Request;

use super::append::{Writing, expected};
use crate::context::Context;

pub(super) async fn delete(
    context: &Context,
    request: Request<DeleteReq>,
) -> Result<DeleteResp, Failure> {
    let route = consistency::route(context, request.metadata());
    let deadline = deadline::of(request.metadata());
    let caller = context.caller(&request).await?;
    let options = request.into_inner().options.ok_or_else(no_options)?;
    let expected = expected!(
        delete_req::options::ExpectedStreamRevision,
        options.expected_stream_revision
    )?;
    let stream = convert::deletable(convert::stream(options.stream_identifier)?)?;
    let command = Command::Delete { stream, expected };
    let position = commit(context, &caller, "delete", command, route, deadline)
        .await?
        .get();
    let position = delete_resp::Position {
        commit_position: position,
        prepare_position: position,
    };
    Ok(DeleteResp {
        position_option: Some(delete_resp::PositionOption::Position(position)),
    })
}

pub(super) async fn tombstone(
    context: &Context,
    request: Request<TombstoneReq>,
) -> Result<TombstoneResp, Failure> {
    let route = consistency::route(context, request.metadata());
    let deadline = deadline::of(request.metadata());
    let caller = context.caller(&request).await?;
    let options = request.into_inner().options.ok_or_else(no_options)?;
    let (stream, expected) = parse_tombstone(options)?;
    let command = Command::Tombstone { stream, expected };
    let position = commit(context, &caller, "tombstone", command, route, deadline)
        .await?
        .get();
    let position = tombstone_resp::Position {
        commit_position: position,
        prepare_position: position,
    };
    Ok(TombstoneResp {
        position_option: Some(tombstone_resp::PositionOption::Position(position)),
    })
}

pub(super) fn parse_tombstone(
    options: tombstone_req::Options,
) -> Result<(StreamName, Expected), Failure> {
    let expected = expected!(
        tombstone_req::options::ExpectedStreamRevision,
        options.expected_stream_revision
    )?;
    Ok((
        convert::deletable(convert::stream(options.stream_identifier)?)?,
        expected,
    ))
}

fn no_options() -> Failure {
    Failure::invalid("options", "the options are missing")
}

/// Commits a deletion and records its metrics. Returns its position.
async fn commit(
    context: &Context,
    caller: &Caller,
    api: &'static str,
    command: Command,
    route: Route,
    deadline: Deadline,
) -> Result<Position, Failure> {
    let writing = Writing::new(api, context.metrics.clone());
    let outcome = context
        .log
        .append(caller, command, route, context.log.patience(deadline))
        .await;
    let result = match outcome.and_then(|outcome| Ok(outcome.into_append()?)) {
        Ok(Ok(appended)) => Ok(appended.position),
        Ok(Err(rejection)) => Err(Failure::from_rejection(rejection)),
        Err(failure) => Err(failure),
    };
    writing.finish(match &result {
        Ok(_) => "ok",
        Err(failure) => failure.label(),
    });
    result
}

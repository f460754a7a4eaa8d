//! `CheckHeld`: whether an erasure has affected the rows that a client holds.

use annals_core::system_streams::names;
use annals_core::{Position, StreamName};
use annals_erasure::check_held_states;
use annals_log::Failure;
use annals_projections::permissions::{self, Visibility};
use annals_proto::annals::v1::check_held_request::Rows;
use annals_proto::annals::v1::{CheckHeldReply, CheckHeldRequest};
use annals_reading::{Checked, HeldEvents};
use annals_server_common::consistency::{Freshness, Stamp};
use tonic::Request;

use super::search::Searcher;
use crate::context::Shared;
use crate::streams::scan::request::parse_conditions;

pub(super) async fn check(
    context: &Shared,
    request: Request<CheckHeldRequest>,
) -> Result<(Stamp, CheckHeldReply), Failure> {
    let wanted = Freshness::from_headers(request.metadata())?;
    let caller = context.authorize(&request).await?.caller;
    let stamp = wanted.reach(context).await?;
    let request = request.into_inner();
    let from = Position::new(request.checked);

    let mut searcher = Searcher::new(context, &caller)?;
    let checked = match request.rows {
        Some(Rows::Scan(scan)) => {
            let account = caller
                .login()
                .and_then(|login| StreamName::new(format!("{}{login}", names::ACCOUNT)).ok());
            let held = HeldEvents {
                conditions: parse_conditions(scan)?,
                after: Position::new(request.after),
                until: Position::new(request.until),
                read_since: Position::new(request.read_since),
                account,
            };
            searcher
                .run(move |store, scope, _| held.check(store, scope, from))
                .await?
        }
        Some(Rows::Projection(name)) => {
            permissions::permit_read(&context.projections, &caller, &name, Visibility::Contents)
                .await?;
            searcher
                .run(move |store, _, _| check_held_states(store, &name, from))
                .await?
        }
        None => return Err(Failure::invalid("rows", "name a scan or a projection")),
    };

    let mut reply = CheckHeldReply::default();
    match checked {
        Checked::Erased => reply.erased = true,
        Checked::Partly(position) => {
            reply.checked = position.get();
            reply.more = true;
        }
        Checked::Fully(position) => reply.checked = position.get(),
    }
    Ok((stamp, reply))
}

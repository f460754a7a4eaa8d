//! The header `annals-await`: the response to an append waits until projections have processed its
//! events.
//!
//! A committed append never fails because of this. The response header `annals-awaited` is
//! `reached` or `behind`.

use std::sync::Arc;

use annals_core::Position;
use annals_log::{Caller, Deadline, Failure};
use annals_projections::permissions::{self, Visibility};
use annals_projections::waiting;
use annals_server_common::projection_wait::{NAMES_MAX, at_least};
use tonic::Response;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::context::Shared;

const AWAIT: &str = "annals-await";
const AWAITED: &str = "annals-awaited";

/// The names of the projections that an append waits for, with commas between them.
#[derive(Clone)]
pub(crate) struct Awaited(Arc<str>);

impl Awaited {
    /// Parses the headers of an append; none if it waits for nothing.
    ///
    /// # Errors
    /// [`Failure::Invalid`].
    pub(crate) fn of(headers: &MetadataMap) -> Result<Option<Awaited>, Failure> {
        let Some(value) = headers.get(AWAIT) else {
            return Ok(None);
        };
        match value.to_str() {
            Ok(names) if names.split(',').count() <= NAMES_MAX => Ok(Some(Awaited(names.into()))),
            Ok(_) | Err(_) => Err(Failure::invalid(
                AWAIT,
                format!("{AWAIT} must list at most {NAMES_MAX} projections, in ASCII"),
            )),
        }
    }

    /// Waits until the projections on this node have reached a position. Returns false if one does
    /// not exist, is stalled, takes too long, or is not visible to the caller.
    pub(crate) async fn reach(
        &self,
        context: &Shared,
        caller: &Caller,
        position: Position,
        deadline: Deadline,
    ) -> bool {
        let wanted = at_least(context, position, deadline);
        let waiting = async move {
            if context
                .log
                .wait_for(position, wanted.deadline)
                .await
                .is_err()
            {
                return false;
            }
            let mut all_reached = true;
            for name in self.0.split(',') {
                let name = name.trim();
                let visibility =
                    permissions::visibility_of(&context.projections, caller, name).await;
                let is_visible =
                    visibility.is_ok_and(|visibility| visibility >= Visibility::Status);
                all_reached &= is_visible
                    && waiting::all(&context.projections, name, wanted)
                        .await
                        .is_ok();
            }
            all_reached
        };
        tokio::time::timeout_at(wanted.deadline.into(), waiting)
            .await
            .unwrap_or(false)
    }
}

/// Returns the response to an append at a position, after waiting for the requested projections.
pub(crate) async fn answer<T>(
    context: &Shared,
    caller: &Caller,
    awaited: Option<Awaited>,
    position: Position,
    deadline: Deadline,
    message: T,
) -> Response<T> {
    let mut response = Response::new(message);
    if let Some(awaited) = awaited {
        // On the heap, so that appends that wait for nothing do not carry its size.
        let word = if Box::pin(awaited.reach(context, caller, position, deadline)).await {
            "reached"
        } else {
            "behind"
        };
        response
            .metadata_mut()
            .insert(AWAITED, MetadataValue::from_static(word));
    }
    response
}

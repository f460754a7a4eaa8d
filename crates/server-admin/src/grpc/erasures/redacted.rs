//! `DescribeRedacted`: the names of redacted events, for the readers of `$redactions`.

use std::time::Instant;

use annals_core::access::Permission;
use annals_core::{Position, erasure};
use annals_log::{Failure, blocking};
use annals_proto::annals::v1::describe_redacted_reply::Stub;
use annals_proto::annals::v1::{DescribeRedactedReply, DescribeRedactedRequest};
use annals_store::{Record, Store};
use tonic::Request;

use crate::context::Context;

/// The maximum number of positions in a request. It keeps the reply below the 4 MiB that clients accept by default.
const POSITIONS_MAX: usize = 1_000;

pub(super) async fn describe(
    context: &Context,
    request: Request<DescribeRedactedRequest>,
    deadline: Instant,
) -> Result<DescribeRedactedReply, Failure> {
    let log = &context.log;
    let caller = context.caller(&request).await?;
    log.permit(&caller, Permission::Read, &erasure::redactions_stream())?;
    let positions = request.into_inner().positions;
    if positions.len() > POSITIONS_MAX {
        let why = format!("one request has at most {POSITIONS_MAX} positions");
        return Err(Failure::invalid("positions", why));
    }

    // The caller may have read the redaction from another node.
    log.read_barrier(deadline).await?;
    let store = log.store().clone();
    let stubs = blocking(move || stubs_at(&store, positions)).await?;
    Ok(DescribeRedactedReply { stubs })
}

/// Blocking.
fn stubs_at(store: &Store, positions: Vec<u64>) -> Result<Vec<Stub>, Failure> {
    let mut stubs = Vec::with_capacity(positions.len());
    for position in positions {
        // The permission covers only the events that `$redactions` lists.
        let record = store.local_record(Position::new(position))?;
        let Some(stub) = record.filter(Record::is_redacted) else {
            let why = format!("there is no redacted event at position {position}");
            return Err(Failure::invalid("positions", why));
        };
        stubs.push(Stub {
            position,
            stream: stub.stream().to_owned(),
            revision: stub.revision().get(),
            id: stub.id().uuid().to_string(),
            r#type: stub.event_type().to_owned(),
        });
    }
    Ok(stubs)
}

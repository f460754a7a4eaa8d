//! `State` and `Result`: the view of one partition, once it has reached a position.
//!
//! The memory for a large response is taken from its pool before the response is encoded.

use annals_core::Position;
use annals_core::projection::Partition;
use annals_log::{Caller, Failure, blocking};
use annals_projections::permissions;
use annals_projections::waiting::{self, AtLeast};
use annals_proto::OMIT_STATE;
use annals_quota::Guard;
use annals_server_common::consistency::Freshness;
use annals_server_common::consistency::INCOMPLETE;
use annals_server_common::deadline;
use annals_server_common::grpc;
use annals_server_common::limits::pools::key_of;
use annals_server_common::projection_wait;
use bytes::Bytes;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response};

use super::encoded::{EncodedBody, PIECE_BYTES};
use super::statistics::BUILT_IN;
use super::values::{encoded_len_max, response_frame};
use crate::context::Shared;

/// The response header that is `false` if the state does not follow the log, and absent otherwise.
const RUNNING: &str = "annals-running";

/// The prefix of a name that specifies the minimum position of a state, for clients that cannot
/// send headers: `$atleast-4711@totals`.
pub(super) const AT_LEAST: &str = "$atleast-";

/// The part of a view that a caller wants.
#[derive(Clone, Copy)]
pub(super) enum ViewPart {
    State,
    Result,
    /// Only the position that it reflects.
    Position,
}

/// A part of a view, with the memory for its response.
struct LoadedView {
    json: Option<Bytes>,
    as_of: Position,
    /// None for a response that is too small to count.
    memory: Option<Guard>,
}

/// Returns the response to `State` or `Result`. Its message is empty: [`super::encoded`] sends the
/// real one.
///
/// # Errors
/// As [`waiting::view`]. [`Failure::Overloaded`] if other large responses hold the memory for too
/// long.
pub(super) async fn read<T, R: Default>(
    context: &Shared,
    request: &Request<T>,
    name: &str,
    partition: String,
    part: ViewPart,
) -> Result<Response<R>, Failure> {
    let wanted = Freshness::from_headers(request.metadata())?;
    let caller = context.known(request, permissions::READ).await?;
    let deadline = deadline::of(request.metadata());
    let part = if request.metadata().contains_key(OMIT_STATE) {
        ViewPart::Position
    } else {
        part
    };
    let (name, position) = with_position(name)?;
    let partition = Partition::new(partition)
        .map_err(|error| Failure::invalid("partition", error.to_string()))?;

    // The Python client always requires the leader here, regardless of its node preference.
    let wanted = wanted.with_at_least(position);
    let stamp = wanted.on_any_node().reach(context).await?;
    let view = if BUILT_IN.contains(&name) {
        LoadedView {
            json: None,
            as_of: stamp.as_of,
            memory: None,
        }
    } else {
        let at_least = projection_wait::at_least(
            context,
            wanted.derived(&stamp).unwrap_or_default(),
            deadline,
        );
        permissions::read_contents(
            &context.projections,
            &caller,
            name,
            load(context, &caller, name, &partition, part, at_least),
        )
        .await?
    };

    let LoadedView {
        json,
        as_of,
        memory,
    } = view;
    let frame = match memory {
        Some(_) => blocking(move || response_frame(json.as_deref())).await?,
        None => response_frame(json.as_deref())?,
    };
    let mut response = stamp.at(as_of).answer(R::default());
    let patience = std::time::Duration::from_millis(context.config.stall_timeout_ms);
    let body = EncodedBody::new(frame, memory, patience);
    grpc::set_body(&mut response, Body::new(body));
    let registry = context.log.store().projections();
    if let Some(projection) = registry.named(name) {
        let headers = response.metadata_mut();
        if let Some(first) = projection.live.first_missing {
            headers.insert(INCOMPLETE, first.get().into());
        }
        if !waiting::is_folding(&context.projections, projection) {
            headers.insert(RUNNING, MetadataValue::from_static("false"));
        }
    }
    Ok(response)
}

/// Reads a part of a view, and takes the memory for its response.
async fn load(
    context: &Shared,
    caller: &Caller,
    name: &str,
    partition: &Partition,
    part: ViewPart,
    wanted: AtLeast,
) -> Result<LoadedView, Failure> {
    let pool = &context.pools.state_responses;
    let mut memory: Option<Guard> = None;
    loop {
        let found = waiting::view(&context.projections, name, partition, wanted).await?;
        let json = found.view.and_then(|view| match part {
            ViewPart::State => Some(view.state),
            ViewPart::Result => Some(view.result.unwrap_or(view.state)),
            ViewPart::Position => None,
        });
        let needed = encoded_len_max(json.as_ref().map_or(0, Bytes::len));
        if needed <= PIECE_BYTES {
            return Ok(LoadedView {
                json,
                as_of: found.as_of,
                memory: None,
            });
        }

        let key = key_of(caller);
        if memory
            .as_ref()
            .is_none_or(|memory| memory.amount() < needed)
        {
            drop(memory);
            memory = pool.try_take(&key, needed).ok();
        }
        if memory.is_some() {
            return Ok(LoadedView {
                json,
                as_of: found.as_of,
                memory,
            });
        }

        // Wait without the state, which is not counted, and read it again afterwards. It may grow
        // meanwhile.
        drop(json);
        let waiting = pool.take(&key, needed + needed / 8);
        let taken = tokio::time::timeout_at(wanted.deadline.into(), waiting).await;
        memory = Some(taken.map_err(|_elapsed| Failure::Overloaded)?);
    }
}

/// Splits a name that may start with [`AT_LEAST`].
fn with_position(name: &str) -> Result<(&str, Option<Position>), Failure> {
    let Some(rest) = name.strip_prefix(AT_LEAST) else {
        return Ok((name, None));
    };
    let parsed = rest
        .split_once('@')
        .and_then(|(position, name)| Some((name, Some(Position::new(position.parse().ok()?)))));
    parsed.ok_or_else(|| {
        Failure::invalid(
            "name",
            format!("expected {AT_LEAST}<position>@<projection>"),
        )
    })
}

//! The limits of a call that waits for projections.

use std::time::{Duration, Instant};

use annals_core::Position;
use annals_log::Deadline;
use annals_projections::waiting::AtLeast;

use crate::context::Context;

/// The maximum number of projections that one call waits for.
/// Limit (projections): INVALID_ARGUMENT.
pub const NAMES_MAX: usize = 16;

/// The time that a response needs to reach a client before its deadline.
const RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// Returns a wait for a position that ends early enough for the client to get the response.
pub fn at_least(context: &Context, position: Position, deadline: Deadline) -> AtLeast {
    let now = Instant::now();
    let left = deadline
        .sooner(now + context.config.request_timeout())
        .saturating_duration_since(now);
    AtLeast {
        position,
        deadline: now + left.saturating_sub(RESPONSE_MARGIN),
    }
}

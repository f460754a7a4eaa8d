//! Logs periodically why this node is not ready.
//!
//! The components log their state when it changes. That is not enough for an operator who looks at
//! the last lines of a node that has been stuck for an hour.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_server_monitoring::health::TICK;

use crate::context::Context;

/// How long a node may be unready before it logs why. A normal start takes less.
const FIRST_DELAY: Duration = Duration::from_secs(5);

/// The interval between later lines.
const INTERVAL: Duration = Duration::from_secs(15);

/// Runs until the node begins to stop.
pub(crate) async fn log_while_unready(context: Arc<Context>) {
    let mut ready_at = Instant::now();
    let mut next_line = ready_at + FIRST_DELAY;
    loop {
        tokio::time::sleep(TICK).await;
        if context.health.is_ready(&context.node.status()) {
            ready_at = Instant::now();
            next_line = ready_at + FIRST_DELAY;
            continue;
        }
        if Instant::now() < next_line {
            continue;
        }

        // Contacting the peers takes a while, so evaluate the checks afterwards.
        let details = context.node.waiting_for().await;
        if context.stopping.is_cancelled() {
            return;
        }
        let checks = context.health.checks(&context.node.status());
        let mut reasons: Vec<String> = checks
            .into_iter()
            .filter(|check| check.counts)
            .filter_map(|check| check.failure)
            .collect();
        if reasons.is_empty() {
            continue;
        }
        reasons.extend(details);
        let seconds = ready_at.elapsed().as_secs();
        tracing::warn!(seconds, "not ready: {}", reasons.join("; "));
        next_line = Instant::now() + INTERVAL;
    }
}

//! Starts scavenges on a schedule (`scavenge_schedule`).
//!
//! The id of a scheduled scavenge is derived from its start time, so two leaders start it only once.

use std::time::{Duration, Instant};

use annals_core::{Housekeeping, Timestamp};
use annals_log::{Author, Component, Failure};
use annals_raft::{LeaderTask, Route};
use annals_server_config::schedule::Schedule;
use uuid::Uuid;

use crate::context::{Context, Shared};

/// The longest sleep between two looks at the clock, which may be set in the meantime.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// Starts the scheduled scavenges whenever this node leads. Runs until the process stops.
pub async fn run(context: Shared) {
    let Some(text) = &context.config.scavenge_schedule else {
        return;
    };
    let schedule: Schedule = text.parse().expect("the configuration was validated");
    let task = LeaderTask {
        name: "scavenge schedule",
        stop: context.stopping.clone(),
        drained: None,
    };
    let context = &context;
    task.run(context.node.watch_status(), |leadership| async move {
        let result = leadership
            .stop
            .run_until_cancelled(follow(context, schedule))
            .await;
        result.unwrap_or(Ok(()))
    })
    .await;
}

async fn follow(context: &Context, schedule: Schedule) -> Result<(), Failure> {
    loop {
        // People choose the start times, so they are real times even while the log's time is ahead.
        let store = context.log.store();
        let seconds = |time: Timestamp| time.ticks() / Timestamp::TICKS_PER_SECOND;
        let now = seconds(store.wall_time());
        let last = super::last(context);
        let last_started = last.map(|last| seconds(store.wall_time_of(last.started)));
        let is_running = last.is_some_and(|last| last.is_running());

        if !is_running && let Some(start_time) = schedule.due(now, last_started) {
            let id = Uuid::new_v5(&Uuid::NAMESPACE_OID, &start_time.to_be_bytes());
            tracing::info!(%id, "starting the scheduled scavenge");
            let author = Author::Component(Component::Scavenger);
            let command = Housekeeping::StartScavenge { id }.into();
            let deadline = Instant::now() + context.config.request_timeout();
            context
                .log
                .propose(author, command, Route::LeaderOnly, deadline)
                .await?;
        }

        let until_next = schedule.next(now) - now;
        tokio::time::sleep(Duration::from_secs(until_next).min(SLEEP_MAX)).await;
    }
}

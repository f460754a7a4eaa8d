//! Scavenging (compaction): reclaims the disk space of deleted events.
//!
//! There are two tasks. On the leader, [`drive`] continues a running scavenge, whichever node
//! started it: it scans for reclaimable records ([`annals_store::Store::find_certainly_gone`]) and proposes
//! one step at a time. Its whole state is replicated, so a new leader resumes after the last step.
//! Steps of a deposed leader have no effect. On every node, [`compact_reclaimed`] rewrites the files
//! that the scavenge has passed.
//!
//! Both are background work ([`annals_background`]), and are also limited to
//! `scavenge_bytes_per_second` if that is set. Nodes take turns to rewrite their files, as far as
//! their clocks agree: an append needs only a majority, so it rarely waits for the slow node.

pub mod expiry;
pub mod schedule;

use std::time::{Duration, Instant};

use annals_background::{Ceiling, Kind, Permit, Progress, StepSize, Task};
use annals_core::scavenge::Answer;
use annals_core::{Command, Housekeeping, Scavenge, Timestamp};
use annals_log::resumable::{Work, WorkKind};
use annals_log::{Author, Caller, Component, Failure, blocking, broken};
use annals_raft::{LeaderTask, Leadership, Route, Status};
use annals_server_common::records::convert::shortened;
use annals_store::ScanLimit;
use uuid::Uuid;

use crate::context::{Context, Shared};

/// The most that one step scans. This limit ends a step if nothing is reclaimable.
const STEP_SIZE: StepSize = StepSize {
    entries: 20_000,
    bytes: 4 * 1024 * 1024,
};

/// The longest time to wait for a step to be applied, before the state is checked again.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a rewrite, and before one that follows steps.
const REWRITE_PAUSE: Duration = Duration::from_millis(500);

/// The length of one node's turn to rewrite files.
const TURN: Duration = Duration::from_secs(30);

/// The interval at which progress is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the last scavenge, whoever started it.
pub(crate) fn last(context: &Context) -> Option<Scavenge> {
    context.log.store().registers().own_scavenge()
}

/// Starts a scavenge with this id, unless one is running. A repeated call with the same id has no
/// further effect.
///
/// # Errors
/// The failure of the command.
pub(crate) async fn start(context: &Context, caller: &Caller, id: Uuid) -> Result<Answer, Failure> {
    command(
        context,
        caller,
        Command::Housekeeping(Housekeeping::StartScavenge { id }),
    )
    .await
}

/// Stops the running scavenge. With an id, only if it is that one.
///
/// # Errors
/// [`Failure::ScavengeNotFound`] if it is not running, or the failure of the command.
pub(crate) async fn stop(
    context: &Context,
    caller: &Caller,
    id: Option<Uuid>,
) -> Result<Scavenge, Failure> {
    match command(
        context,
        caller,
        Command::Housekeeping(Housekeeping::StopScavenge { id }),
    )
    .await?
    {
        Answer {
            carried_out: true,
            last: Some(last),
        } => Ok(last),
        _ => Err(Failure::ScavengeNotFound(
            id.map(|id| id.to_string()).unwrap_or_default(),
        )),
    }
}

/// Parses the id of a scavenge. None for the one that is running.
pub(crate) fn parse_id(text: &str) -> Result<Option<Uuid>, Failure> {
    if matches!(text, "" | "current") {
        return Ok(None);
    }
    Uuid::try_parse(text)
        .map(Some)
        .map_err(|_| Failure::ScavengeNotFound(shortened(text).to_owned()))
}

/// Always forwarded to the leader, even if the client requires the leader: a scavenge concerns the
/// whole cluster.
async fn command(context: &Context, caller: &Caller, command: Command) -> Result<Answer, Failure> {
    let deadline = Instant::now() + context.config.request_timeout();
    let author = Author::ComponentFor(Component::Scavenger, caller);
    Ok(context
        .log
        .propose(author, command, Route::Forward, deadline)
        .await?
        .into_scavenge()?)
}

/// Continues a running scavenge whenever this node leads. Runs until the process stops.
pub async fn drive(context: Shared) {
    // A drained node that still leads continues it: there may be no other node.
    let task = LeaderTask {
        name: "scavenge",
        stop: context.stopping.clone(),
        drained: None,
    };
    task.run(context.node.watch_status(), |leadership| {
        lead(context.clone(), leadership)
    })
    .await;
}

/// Runs each scavenge that is started and is not halted, until the leadership ends.
async fn lead(context: Shared, leadership: Leadership) -> Result<(), Failure> {
    let log = &context.log;
    let mut registers = log.store().watch_registers();
    while !leadership.stop.is_cancelled() {
        let running = registers
            .borrow_and_update()
            .scavenge
            .filter(Scavenge::is_running);
        let Some(scavenge) = running else {
            tokio::select! {
                () = leadership.stop.cancelled() => {}
                changed = registers.changed() => if changed.is_err() { return Ok(()) },
            }
            continue;
        };

        let work = Work::new(WorkKind::Scavenge, scavenge.id);
        let steps = take_steps(&context, &leadership, scavenge.id, &work);
        match log.attempt(&work, steps).await {
            Ok(Ok(())) => {}
            Ok(Err(failure)) => {
                log.note_failure(&work, &failure);
                return Err(failure);
            }
            Err(halt) => tokio::select! {
                () = leadership.stop.cancelled() => {}
                _ = log.halt_changed(&work, Some(halt)) => {}
                changed = registers.changed() => if changed.is_err() { return Ok(()) },
            },
        }
    }
    Ok(())
}

/// Continues one scavenge, until it or the leadership ends.
async fn take_steps(
    context: &Shared,
    leadership: &Leadership,
    id: Uuid,
    work: &Work,
) -> Result<(), Failure> {
    let registers = context.log.store().watch_registers();
    let mut logged_at = Instant::now();
    let mut task = Task::new(context.log.background(), Kind::Scavenge, "");
    let mut ceiling = Ceiling::new(context.config.scavenge_bytes_per_second);
    let mut needs_expiry = true;
    loop {
        let last = registers.borrow().scavenge;
        let Some(scavenge) = last.filter(|last| last.id == id && last.is_running()) else {
            return Ok(());
        };
        if needs_expiry && scavenge.cursor.get() == 0 {
            // This comes first, so that the scavenge also frees the disk space of these events.
            needs_expiry = false;
            let pass = leadership
                .stop
                .run_until_cancelled(expiry::pass(context, None));
            let Some(result) = pass.await else {
                return Ok(());
            };
            result?;
            continue;
        }
        if scavenge.cursor.get() == 0 || logged_at.elapsed() >= LOG_INTERVAL {
            logged_at = Instant::now();
            let Scavenge {
                cursor,
                point,
                events,
                bytes,
                ..
            } = scavenge;
            tracing::info!(%id, at = %cursor, of = %point, events, bytes, "scavenging");
        }

        // A scavenge must not be slower than appends, or the disk could fill up despite it.
        let progress = Progress {
            done: scavenge.cursor.get(),
            end: context.log.store().tail().get(),
        };
        let stop = &leadership.stop;
        let Some(permit) = stop.run_until_cancelled(task.admit_at(progress)).await else {
            return Ok(());
        };
        let scanned = step(context, &scavenge, permit).await?;
        context.log.note_progress(work);
        let Some(()) = stop.run_until_cancelled(ceiling.wait_after(scanned)).await else {
            return Ok(());
        };
    }
}

/// Runs one step. Returns the bytes that it scanned.
async fn step(context: &Shared, scavenge: &Scavenge, permit: Permit) -> Result<u64, Failure> {
    let started = Instant::now();
    let mut size = permit.size(STEP_SIZE);
    let ceiling = context.config.scavenge_bytes_per_second;
    if ceiling > 0 {
        // Scan at most a quarter of a second's worth of bytes.
        let bytes_max = usize::try_from(ceiling / 4).unwrap_or(usize::MAX);
        size.bytes = size.bytes.min(bytes_max.max(64 * 1024));
    }
    let limit = ScanLimit {
        records: size.entries,
        bytes: size.bytes,
    };
    let store = context.log.store().clone();
    let at = *scavenge;
    let gone = blocking(move || permit.run(|| store.find_certainly_gone(&at, limit))).await;
    let gone = gone.map_err(|error| broken(&error))?;
    // Commit the step, which reclaims the records that were found.
    let reclaim = Command::Housekeeping(Housekeeping::Reclaim(gone.step));
    let author = Author::Component(Component::Scavenger);
    let outcome = context
        .log
        .propose(author, reclaim, Route::LeaderOnly, started + STEP_TIMEOUT)
        .await?;
    let answer = outcome.into_scavenge()?;
    if answer.carried_out
        && let Some(ended) = answer.last
        && !ended.is_running()
    {
        let Scavenge {
            id,
            events,
            bytes,
            point,
            ..
        } = ended;
        tracing::info!(%id, events, bytes, %point, "scavenge completed");
    }
    Ok(gone.bytes as u64)
}

/// Rewrites this node's files to free the space of reclaimed records. Runs until the process stops.
pub async fn compact_reclaimed(context: Shared) {
    let mut registers = context.log.store().watch_registers();
    loop {
        let wait = until_turn(&context.node.status(), context.log.store().wall_time());
        if !wait.is_zero() {
            tokio::select! {
                () = context.stopping.cancelled() => return,
                () = tokio::time::sleep(wait) => continue,
            }
        }
        // Marked as seen first, so that later changes are noticed.
        registers.borrow_and_update();
        let store = context.log.store().clone();
        let compact = move |hook| store.compact_reclaimed_in_steps(Some(hook));
        let bytes_per_second = context.config.scavenge_bytes_per_second;
        let rewritten = context.log.compact_paced(bytes_per_second, compact).await;
        let pause = match rewritten {
            Ok(Ok(Some(rewritten))) => {
                tracing::info!(
                    from = %rewritten.from, through = %rewritten.through, before = rewritten.before, after = rewritten.after,
                    complete = rewritten.is_last,
                    "freed the disk space of reclaimed events"
                );
                REWRITE_PAUSE
            }
            Ok(Ok(None)) => {
                tokio::select! {
                    () = context.stopping.cancelled() => return,
                    changed = registers.changed() => if changed.is_err() { return },
                }
                // There are many steps per second. The pause lets one rewrite cover many of them.
                REWRITE_PAUSE
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot free the disk space of reclaimed events; retrying later");
                LOG_INTERVAL
            }
            // The runtime is going down.
            Err(_) => return,
        };
        tokio::select! {
            () = context.stopping.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Returns the time until it is this node's turn; zero during its turn. The members take turns by
/// the clock. Clocks that disagree only cost some latency.
fn until_turn(status: &Status, now: Timestamp) -> Duration {
    let members = status.members.len().max(1) as u64;
    let Some(index) = status
        .members
        .iter()
        .position(|member| member.id == status.node)
    else {
        return Duration::ZERO;
    };
    until_turn_of(now.since(Timestamp::default()), index as u64, members)
}

fn until_turn_of(now: Duration, index: u64, members: u64) -> Duration {
    let turns = now.as_secs() / TURN.as_secs();
    let to_come = (index + members - turns % members) % members;
    if to_come == 0 {
        return Duration::ZERO;
    }
    let into = now.saturating_sub(Duration::from_secs(turns * TURN.as_secs()));
    Duration::from_secs(to_come * TURN.as_secs()).saturating_sub(into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_take_turns_to_rewrite_files() {
        for millis in (1_790_000_000_000..1_790_000_100_000).step_by(700) {
            let now = Duration::from_millis(millis);
            let waits: Vec<Duration> = (0..3).map(|index| until_turn_of(now, index, 3)).collect();
            assert_eq!(
                waits.iter().filter(|wait| wait.is_zero()).count(),
                1,
                "{waits:?}"
            );
            assert!(waits.iter().all(|wait| *wait <= TURN * 2), "{waits:?}");
            for index in 0..3 {
                let then = now + until_turn_of(now, index, 3);
                assert!(
                    until_turn_of(then, index, 3).is_zero(),
                    "node {index} after {:?}",
                    until_turn_of(now, index, 3)
                );
            }
            assert!(
                until_turn_of(now, 0, 1).is_zero(),
                "who is alone need not wait"
            );
        }
    }
}

//! Sets, moves and cancels timers while nodes lag, are partitioned and are killed (P27).
//!
//! The scenario `revocation` runs a lighter load of timers, so the smoke run does not need this one.

use std::time::Duration;

use annals_checker::timers;
use annals_workload::{TimerLoad, start_timers};
use anyhow::Result;
use tokio::time::Instant;

use crate::enrolment;
use crate::harness::{Harness, Job, Report, Shape};
use crate::scenario::Amount;

/// The number of timers that one append sets: about 400 a second on three nodes.
const BATCH: usize = 32;

/// The minimum number of fired timers, and of withdrawn ones, in a conclusive run.
const OUTCOMES_MIN: usize = 10;

/// The time within which a healthy cluster must have fired all timers that are due.
const FIRING_TIME_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(job: Job, amount: Amount) -> Result<Report> {
    let mut harness = Harness::start(job, Shape::default()).await?;
    let load = start_timers(harness.endpoints.clone(), harness.job.seed, BATCH);
    enrolment::inject_faults(&mut harness, amount).await;
    stop_and_judge(&mut harness, load).await?;
    harness.conclude().await
}

/// Stops the load and reports its violations. All faults must have ended.
pub(crate) async fn stop_and_judge(harness: &mut Harness, mut load: TimerLoad) -> Result<()> {
    load.stop().await;
    let deadline = Instant::now() + FIRING_TIME_MAX;
    let (log, verdict) = loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let log = match load.log().await {
            Ok(log) => log,
            Err(error) => {
                harness.complain(format!("the log cannot be read at the end: {error:#}"));
                return Ok(());
            }
        };
        let verdict = timers::judge(&log);
        if verdict.pending.is_empty() || Instant::now() >= deadline {
            break (log, verdict);
        }
    };
    harness.save_lines("timers.jsonl", &log)?;

    let fired = verdict.fired;
    let withdrawn = verdict.withdrawn;
    let summary = format!("timers: {fired} fired, {withdrawn} cancelled or moved");
    println!("  {summary}");
    if fired.min(withdrawn) < OUTCOMES_MIN {
        harness.complain(format!("too few timers for a conclusion ({summary})"));
    }
    let mut violations = verdict.violations;
    for name in verdict.pending.keys() {
        violations.push(format!("P27: the timer {name} has never fired"));
    }
    harness.complain_of_some(violations);
    Ok(())
}

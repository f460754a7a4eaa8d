//! All features at once, on a cluster that is set up as in production.
//!
//! The nodes use TLS and accounts, and archive the log. An ordinary account appends and reads, and runs
//! consumer groups, projections, timers, conditional appends and erasures. The other scenarios test each
//! of these alone. Here every erasure flushes the state, purges the log and rewrites the archive under
//! all the others, and a node that was briefly down may need a catch-up.
//!
//! The administrator only compares hashes, restarts the groups, reads and confirms erasure reports, and
//! reads the log for the checks of timers and enrolments.

use std::time::Duration;

use annals_checker::Settings;
use annals_checker::history::NodeNumber;
use annals_workload::{
    Copies, Plan, ProjectionPlan, Recorder, create_application, start_enrolments, start_erasures,
    start_timers,
};
use anyhow::Result;

use crate::harness::{Harness, Job, Report, Shape};
use crate::mix::{CALM, make_faults};
use crate::offline::Tally;
use crate::scenario::Amount;
use crate::{enrolment, erasure, timers};

/// The name of the scenario.
pub(crate) const NAME: &str = "production";

/// The number of timers that one append sets.
const TIMER_BATCH: usize = 2;

/// The time that background work always gets. Faults keep latencies high, so with the default
/// an erasure takes a minute, and few of them would meet a fault.
const BACKGROUND_MS_PER_SECOND: u32 = 250;

/// The minimum number of erasure jobs that finish between the first fault and the last. The first of them
/// may have started earlier.
const JOBS_MIN: u64 = 2;

pub(crate) async fn run(
    job: Job,
    classes: &[&str],
    amount: Amount,
    settings: Settings,
) -> Result<Report> {
    let shape = Shape {
        tls: true,
        ..Shape::default()
    };
    let mut harness = Harness::prepare(job, shape).await?;
    harness.require_accounts()?;
    harness.set_on_all("background_min_ms_per_second", BACKGROUND_MS_PER_SECOND);
    harness.start_all().await?;
    harness.endpoints = create_application(&harness.endpoints).await?;

    // Start all loads. They are light, because they share two cores with the nodes.
    let seed = harness.job.seed;
    harness.share().await?;
    let projections = ProjectionPlan {
        readers: 3,
        read_every: Duration::from_millis(100),
        ..ProjectionPlan::default()
    };
    harness.project(projections).await?;
    let plan = Plan {
        appends_per_second: 60.0,
        reads_per_second: 30.0,
        subscriptions: 4,
        probe_every: Some(Duration::from_millis(200)),
        ..harness.plan()
    };
    let load = harness.load(plan);
    let timers = start_timers(harness.endpoints.clone(), seed, TIMER_BATCH);
    let enrolments = start_enrolments(harness.endpoints.clone(), seed);

    // The main history must not have these appends, because their events do not stay as they were sent.
    // Its checker needs every position of the log, so the projection writes no results.
    let erased_appends = Recorder::create(&harness.directory.join("erased-appends.jsonl"))?;
    let erasures = start_erasures(
        harness.endpoints.clone(),
        erased_appends.clone(),
        seed,
        Copies::States,
    )
    .await?;

    tokio::time::sleep(CALM).await;
    let jobs_before = erasures.jobs_finished();
    make_faults(&mut harness, classes, amount, &settings).await;
    let jobs = erasures.jobs_finished() - jobs_before;
    println!("  {jobs} erasure jobs finished during the faults");
    if jobs < JOBS_MIN {
        harness.complain("too few erasures during the faults for a conclusive run");
    }
    harness.heal().await;
    harness.release_projections().await;
    tokio::time::sleep(CALM).await;

    // The final reads need a log that no longer grows, so the other loads end first.
    enrolment::stop_and_judge(&mut harness, enrolments).await?;
    timers::stop_and_judge(&mut harness, timers).await?;
    let erasure_history = erasures.stop().await;
    erased_appends.finish()?;
    let stopped = harness.read_and_stop(Some(load)).await;
    erasure::search_and_judge(&mut harness, erasure_history)?;
    harness.check(stopped, settings).await
}

/// Reports what the files of a node must not show at the end of this scenario.
pub(crate) fn judge_files(harness: &mut Harness, node: NodeNumber, tally: &Tally) {
    // The loads ended before the final reads, which take longer than the archive may lag.
    if tally.unarchived > 0 {
        let count = tally.unarchived;
        harness.complain(format!(
            "the archive differs from node {node} in {count} events"
        ));
    }
    // The loads ignore most errors, so one that lacks a permission would silently test nothing.
    if tally.denials > 0 {
        let count = tally.denials;
        harness.complain(format!("the audit log of node {node} has {count} denials"));
    }
}

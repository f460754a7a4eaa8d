//! Enrols students in courses while nodes lag, are partitioned and are killed (P26).
//!
//! A lagging node finds no match for a condition that the leader's log already violates. Only the search
//! in `apply` can then reject the append. The scenario `revocation` runs the same load, so the smoke run
//! does not need this one.

use std::time::Duration;

use annals_checker::enrolment::{self, Outcome};
use annals_testbed::nemesis::{self, Move, Target};
use annals_workload::{EnrolmentLoad, start_enrolments};
use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::{Harness, Job, Report, Shape};
use crate::revocation;
use crate::scenario::{Amount, pause_between};

/// The minimum number of acknowledged appends, and of conflicts, in a conclusive run.
const OUTCOMES_MIN: usize = 10;

/// The time without faults at the start and at the end.
const CALM: Duration = Duration::from_secs(4);

pub(crate) async fn run(job: Job, amount: Amount) -> Result<Report> {
    let mut harness = Harness::start(job, Shape::default()).await?;
    let load = start_enrolments(harness.endpoints.clone(), harness.job.seed);
    inject_faults(&mut harness, amount).await;
    stop_and_judge(&mut harness, load).await?;
    harness.conclude().await
}

/// Lets nodes lag, partitions them and kills leaders, in turn. The cluster is healthy again afterwards.
pub(crate) async fn inject_faults(harness: &mut Harness, amount: Amount) {
    let mut rng = StdRng::seed_from_u64(harness.job.seed);
    let begin = tokio::time::Instant::now();
    tokio::time::sleep(CALM).await;
    for number in 0..amount.faults {
        if begin.elapsed() > harness.job.duration {
            break;
        }
        let fault = if number % 2 == 0 {
            revocation::fault(number / 2, &mut rng)
        } else {
            Move::Kill {
                target: Target::Leader,
                down: Duration::from_millis(rng.random_range(0..2_000)),
            }
        };
        harness.note(nemesis::perform(&harness.testbed, &fault, &harness.recorder.clock()).await);
        tokio::time::sleep(pause_between(&mut rng)).await;
    }
    harness.heal().await;
    tokio::time::sleep(CALM).await;
}

/// Stops the load and reports its violations. All faults must have ended.
pub(crate) async fn stop_and_judge(harness: &mut Harness, load: EnrolmentLoad) -> Result<()> {
    let (mut log, calls) = match load.stop().await {
        Ok(seen) => seen,
        Err(error) => {
            harness.complain(format!("the log cannot be read at the end: {error:#}"));
            return Ok(());
        }
    };
    log.retain(|event| event.stream == enrolment::STREAM);
    harness.save_lines("enrolments.jsonl", &log)?;
    harness.save_lines("enrolment-calls.jsonl", &calls)?;

    let mut written: usize = 0;
    let mut conflicts = 0;
    for call in &calls {
        match call.outcome {
            Outcome::Written(_) => written += 1,
            Outcome::Conflict(_) => conflicts += 1,
            Outcome::Invalid => {}
        }
    }
    let summary = format!("enrolments: {written} written, {conflicts} conflicts");
    println!("  {summary}");
    if written.min(conflicts) < OUTCOMES_MIN {
        harness.complain(format!("too few calls for a conclusion ({summary})"));
    }
    harness.complain_of_some(enrolment::judge(&log, &calls));
    Ok(())
}

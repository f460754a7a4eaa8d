//! Withdraws tokens, API keys and prefix rules while a follower lags or is partitioned (P14).
//!
//! Such a follower still accepts the old permission, and forwards the append to the leader. Only the
//! check in `apply` can then reject it. The same holds for the condition of an append, so the load of
//! [`crate::enrolment`] runs beside this one (P26), and so does that of [`crate::timers`] (P27).

use std::time::Duration;

use annals_checker::revocation::{self, Call, Kind, Outcome};
use annals_testbed::nemesis::{Move, Region, Shape as Cutting, Target, Weather};
use annals_testbed::{Cut, nemesis};
use annals_workload::{
    ADMIN, SIGNING_KEYS_FILE, signing_keys, start_enrolments, start_revocations, start_timers,
};
use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::{Harness, Job, Report, Shape};
use crate::scenario::Amount;
use crate::{enrolment, timers};

/// The minimum number of each outcome, for each kind of grant, in a conclusive run.
const OUTCOMES_MIN: usize = 3;

/// The number of timers that one append sets.
const TIMER_BATCH: usize = 4;

/// The time without faults at the start and at the end. It suffices for [`OUTCOMES_MIN`] revocations.
const CALM: Duration = Duration::from_secs(4);

pub(crate) async fn run(job: Job, amount: Amount) -> Result<Report> {
    let mut harness = Harness::prepare(job, Shape::default()).await?;
    configure(&harness)?;
    harness.start_all().await?;
    let load = start_revocations(harness.endpoints.clone(), harness.job.seed).await?;
    let logged_in = harness.endpoints.with_account(ADMIN);
    let enrolments = start_enrolments(logged_in.clone(), harness.job.seed);
    let timers = start_timers(logged_in, harness.job.seed, TIMER_BATCH);

    let mut rng = StdRng::seed_from_u64(harness.job.seed);
    let begin = tokio::time::Instant::now();
    tokio::time::sleep(CALM).await;
    for number in 0..amount.faults {
        if begin.elapsed() > harness.job.duration {
            break;
        }
        let fault = fault(number, &mut rng);
        harness.note(nemesis::perform(&harness.testbed, &fault, &harness.recorder.clock()).await);
        tokio::time::sleep(Duration::from_millis(rng.random_range(500..1_500))).await;
    }
    harness.heal().await;
    tokio::time::sleep(CALM).await;

    enrolment::stop_and_judge(&mut harness, enrolments).await?;
    timers::stop_and_judge(&mut harness, timers).await?;
    match load.stop().await {
        Ok((log, calls)) => {
            harness.save_lines("log.jsonl", &log)?;
            harness.save_lines("calls.jsonl", &calls)?;
            require_all_outcomes(&mut harness, &calls);
            harness.complain_of_some(revocation::judge(&log, &calls));
        }
        Err(error) => harness.complain(format!("the log cannot be read at the end: {error:#}")),
    }
    harness.conclude().await
}

/// Gives all nodes accounts, and the key that signs the workload's tokens.
fn configure(harness: &Harness) -> Result<()> {
    harness.require_accounts()?;
    let secrets = harness.directory.join("auth-secrets");
    std::fs::create_dir(&secrets)?;
    std::fs::write(secrets.join(SIGNING_KEYS_FILE), signing_keys())?;
    harness.set_on_all("auth_secrets_dir", secrets.display());
    Ok(())
}

/// Returns the faults in turn, so that even a run with two has a lagging and a partitioned follower.
pub(crate) fn fault(number: usize, rng: &mut StdRng) -> Move {
    let time = Duration::from_millis(rng.random_range(4_000..6_000));
    let isolate = |target| Move::Partition {
        shape: Cutting::Isolated(target),
        how: Cut::Drop,
        time,
        clients: false,
        flapping: None,
    };
    match number % 3 {
        0 => Move::Network {
            weather: Weather::Delay {
                by: Duration::from_millis(rng.random_range(80..150)),
                jitter: Duration::ZERO,
                reorder: false,
            },
            region: Region::Link(rng.random()),
            time,
        },
        1 => isolate(Target::Follower(rng.random())),
        _ => isolate(Target::Leader),
    }
}

/// Reports a run in which a kind of grant never worked, or never stopped working.
fn require_all_outcomes(harness: &mut Harness, calls: &[Call]) {
    for kind in Kind::ALL {
        let mut written = 0;
        let mut rejected = 0;
        let mut revoked = 0;
        for call in calls.iter().filter(|call| call.grant.kind == kind) {
            match call.outcome {
                Outcome::Written(_) => written += 1,
                Outcome::Rejected => rejected += 1,
                Outcome::Revoked => revoked += 1,
            }
        }
        let summary =
            format!("{kind:?}: {written} written, {rejected} rejected, {revoked} revoked");
        println!("  {summary}");
        if written.min(rejected).min(revoked) < OUTCOMES_MIN {
            harness.complain(format!("too few calls for a conclusion ({summary})"));
        }
    }
}

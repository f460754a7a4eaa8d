//! Random fault schedules, derived from a seed: one fault at a time, or several kinds concurrently.

mod disks;

use std::rc::Rc;
use std::time::Duration;

use annals_checker::Settings;
use annals_checker::history::Installed;
use annals_testbed::nemesis::{self, Schedule};
use annals_workload::{Plan, Running};
use anyhow::Result;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::Mutex;

use self::disks::Disks;
use crate::harness::{self, Harness, Job, Report, Shape};
use crate::scenario::{Amount, pause_between};

/// The fault-free period before the first fault and after the last.
pub(crate) const CALM: Duration = Duration::from_secs(4);

/// Injects one fault at a time, and heals each before the next.
pub(crate) async fn in_turn(
    job: Job,
    classes: &[&str],
    shape: Shape,
    amount: Amount,
    settings: Settings,
) -> Result<Report> {
    let mut harness = Harness::start(job, shape).await?;
    harness.follow_members();
    let load = harness.load(harness.plan());
    suffer(&mut harness, classes, amount, &settings).await;
    harness.finish(Some(load), settings).await
}

/// Like [`in_turn`], with consumer groups whose consumers are half of the load.
pub(crate) async fn with_groups(
    job: Job,
    classes: &[&str],
    amount: Amount,
    settings: Settings,
) -> Result<Report> {
    let mut harness = Harness::start(job, Shape::default()).await?;
    let load = share(&mut harness).await?;
    suffer(&mut harness, classes, amount, &settings).await;
    harness.finish(Some(load), settings).await
}

/// One in this many of the events that a group reads cannot be read at first.
const FAILING_ONE_IN: u32 = 100;

/// Like [`with_groups`], but reads of the source occasionally fail in the middle of a page.
pub(crate) async fn with_failing_reads(
    job: Job,
    amount: Amount,
    settings: Settings,
) -> Result<Report> {
    harness::require_seeded_bugs(&job.binary)?;
    let env = vec![("FAILING_READS".to_owned(), FAILING_ONE_IN.to_string())];
    let mut harness = Harness::start(
        job,
        Shape {
            env,
            ..Shape::default()
        },
    )
    .await?;
    let load = share(&mut harness).await?;
    let start = harness.recorder.now();
    suffer(&mut harness, &["F1"], amount, &settings).await;
    let nodes = harness.testbed.nodes();
    let logs = nodes
        .iter()
        .map(|node| std::fs::read_to_string(harness.testbed.log_file(*node)));
    let failed: usize = logs
        .map(|log| {
            log.unwrap_or_default()
                .matches("chosen to be unreadable")
                .count()
        })
        .sum();
    if failed == 0 {
        harness.complain("uncovered: every event could be read");
    }
    harness.noted(
        "F8",
        "failing-reads",
        &nodes,
        start,
        format!("{failed} reads of groups failed"),
    );
    harness.finish(Some(load), settings).await
}

/// Starts consumer groups, and a reduced load that leaves capacity for their consumers.
async fn share(harness: &mut Harness) -> Result<Running> {
    harness.share().await?;
    let plan = Plan {
        appends_per_second: 250.0,
        reads_per_second: 60.0,
        subscriptions: 2,
        probe_every: Some(Duration::from_millis(100)),
        ..harness.plan()
    };
    Ok(harness.load(plan))
}

/// Injects one fault at a time, and heals each before the next.
async fn suffer(harness: &mut Harness, classes: &[&str], amount: Amount, settings: &Settings) {
    tokio::time::sleep(CALM).await;
    make_faults(harness, classes, amount, settings).await;
    harness.heal().await;
    tokio::time::sleep(CALM).await;
}

/// Injects one fault at a time until the requested number or the time limit is reached.
///
/// More faults follow for a class whose faults left too little time for appends: see [`Schedule`].
pub(crate) async fn make_faults(
    harness: &mut Harness,
    classes: &[&str],
    amount: Amount,
    settings: &Settings,
) {
    let end = tokio::time::Instant::now() + harness.job.duration;
    let mut rng = StdRng::seed_from_u64(harness.job.seed);
    // Plan more moves than fit into the time. The rest are skipped.
    let moves = nemesis::plan(
        harness.job.seed,
        classes,
        harness.job.nodes,
        Duration::from_secs(4 * 3_600),
        0.0,
    );
    let mut schedule = Schedule::new(amount.faults, settings.minimum);
    for (_, each) in moves {
        if tokio::time::Instant::now() >= end {
            schedule.time_is_up();
        }
        if !schedule.wants(each.class()) {
            continue;
        }
        let fault = nemesis::perform(
            &harness.testbed,
            &each.hurried(amount.hurry),
            &harness.recorder.clock(),
        )
        .await;
        if fault.class == "F14" && fault.detail.starts_with("admitted") {
            harness.complain(format!(
                "a node was admitted with a wiped, swapped or outdated disk: {}",
                fault.name
            ));
        }
        let acked = match fault.installed {
            Installed::Installed => harness.recorder.acked_during(fault.start..=fault.end),
            Installed::Skipped | Installed::Indeterminate => 0,
        };
        schedule.record(&fault.class, acked);
        harness.note(fault);
        tokio::time::sleep(pause_between(&mut rng).div_f64(amount.hurry)).await;
    }
}

/// Injects several kinds of faults concurrently, each in its own lane. The mix changes every 30
/// seconds, and a quarter of the time is free of faults. One node runs on a volume that can
/// simulate power loss.
pub(crate) async fn at_once(job: Job, settings: Settings) -> Result<Report> {
    const SHIFT: Duration = Duration::from_secs(24);
    const REST: Duration = Duration::from_secs(6);
    const LANES: [&[&str]; 4] = [&["F1", "F2"], &["F3"], &["F4", "F13"], &["F11", "F12"]];

    let mut harness = Harness::prepare(
        job,
        Shape {
            fake_clock: true,
            ..Shape::small()
        },
    )
    .await?;
    let disks = Rc::new(Mutex::new(Disks::prepare(&harness).await?));
    harness.start_all().await?;
    harness.follow_members();
    let load = harness.load(harness.plan());
    tokio::time::sleep(CALM).await;
    let end = tokio::time::Instant::now() + harness.job.duration;
    let mut shift = 0_u64;
    while tokio::time::Instant::now() < end {
        let mut lanes = tokio::task::JoinSet::new();
        for (number, classes) in LANES.iter().enumerate() {
            // The process and network lanes always run. The others take turns, because two
            // concurrent membership changes would be inconclusive.
            if number >= 2 && shift % 2 != number as u64 % 2 {
                continue;
            }
            let seed = harness
                .job
                .seed
                .wrapping_mul(1_000_003)
                .wrapping_add(shift * 16 + number as u64);
            let moves = nemesis::plan(seed, classes, harness.job.nodes, SHIFT, 0.25);
            let testbed = harness.testbed.clone();
            let clock = harness.recorder.clock();
            lanes.spawn_local(async move {
                let begin = tokio::time::Instant::now();
                let mut done = Vec::new();
                for (at, each) in moves {
                    tokio::time::sleep_until(begin + at).await;
                    if begin.elapsed() >= SHIFT {
                        break;
                    }
                    done.push(nemesis::perform(&testbed, &each, &clock).await);
                }
                done
            });
        }
        // An unrecoverable disk costs a member, so this must not overlap with the membership lane.
        if shift.is_multiple_of(2) {
            let disks = disks.clone();
            let until = tokio::time::Instant::now() + SHIFT;
            lanes.spawn_local(async move { disks.lock().await.suffer_until(until).await });
        }
        while let Some(done) = lanes.join_next().await {
            for fault in done? {
                harness.note(fault);
            }
        }
        if !harness.heal().await {
            break;
        }
        tokio::time::sleep(REST).await;
        shift += 1;
    }
    harness.heal().await;
    tokio::time::sleep(CALM).await;
    let report = harness.finish(Some(load), settings).await?;
    disks.lock().await.discard().await?;
    Ok(report)
}

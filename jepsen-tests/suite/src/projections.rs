//! Projections under faults (P17 to P22).
//!
//! 1. Leaders are killed while the network is slow. Their last steps are in the logs of the other
//!    nodes but not yet applied when the runners restart or move, so the same step is proposed
//!    twice.
//! 2. Kills, pauses and partitions follow one at a time, chosen from the seed.
//! 3. A node stays down until the log entries that it lacks have been purged. It receives its
//!    states from another node.
//!
//! Throughout the run, the engines of a node are killed every few seconds.
//!
//! A second scenario, [`catch_up`], reads states from a node while it receives them from the leader.

use std::time::Duration;

use annals_checker::Settings;
use annals_checker::history::Record;
use annals_testbed::nemesis::{Move, Region, Target, Weather};
use annals_testbed::network::{Extent, Layer};
use annals_testbed::{Cut, Partition, Testbed, nemesis};
use annals_workload::{Plan, ProjectionPlan, Recorder};
use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;

use crate::harness::{Harness, Job, Report, Shape};
use crate::mix::{CALM, make_faults};
use crate::scenario::Amount;

/// The delay of each packet while leaders are replaced. The old leader's last entries are applied a
/// few such delays after the election. With 200 ms, no leader would be elected.
const DELAY: Duration = Duration::from_millis(60);

/// The time for which the network is slow, and the time in which leaders are killed meanwhile.
const SLOW: Duration = Duration::from_secs(9);
const KILLING: Duration = Duration::from_secs(7);

/// The minimum number of faults for which a run also includes a long outage of one node, which
/// takes 30 seconds.
const WITH_ABSENCE: usize = 2;

/// The delay of each packet between the leader and a follower that catches up.
const CATCH_UP_DELAY: Duration = Duration::from_millis(80);

/// The time limit for a catch-up over that link.
const CATCH_UP: Duration = Duration::from_secs(60);

pub(crate) async fn run(job: Job, amount: Amount, settings: Settings) -> Result<Report> {
    let mut harness = Harness::start(job, Shape::small()).await?;
    harness.project(ProjectionPlan::default()).await?;
    let plan = Plan {
        appends_per_second: 200.0,
        reads_per_second: 50.0,
        subscriptions: 2,
        probe_every: Some(Duration::from_millis(100)),
        ..harness.plan()
    };
    let load = harness.load(plan);
    let mut engines = JoinSet::new();
    engines.spawn_local(kill_engines(
        harness.testbed.clone(),
        harness.recorder.clone(),
        harness.job.seed,
    ));
    tokio::time::sleep(CALM).await;
    replace_slowly(&harness).await;
    make_faults(&mut harness, &["F1", "F2", "F3"], amount, &settings).await;
    if amount.faults >= WITH_ABSENCE {
        let away = Move::LongOutage {
            target: Target::Follower(0),
            time: Duration::from_secs(45),
            kill: None,
        };
        harness.note(nemesis::perform(&harness.testbed, &away, &harness.recorder.clock()).await);
    }
    engines.shutdown().await;
    harness.heal().await;
    harness.release_projections().await;
    tokio::time::sleep(CALM).await;
    harness.finish(Some(load), settings).await
}

/// Partitions a follower until it needs a catch-up, and reads its states while it catches up.
///
/// The views that it receives are newer than the snapshot, so it must not serve them until it has
/// applied the entries in between. On a fast network, that takes only milliseconds.
pub(crate) async fn catch_up(job: Job, rounds: usize, settings: Settings) -> Result<Report> {
    let mut harness = Harness::start(job, Shape::small()).await?;

    // The load is light, because a follower needs spare CPU time to flush and to close its gap.
    let projections = ProjectionPlan {
        readers: 2,
        read_every: Duration::from_millis(200),
        ..ProjectionPlan::default()
    };
    harness.project(projections).await?;
    let plan = Plan {
        appends_per_second: 25.0,
        reads_per_second: 5.0,
        subscriptions: 1,
        probe_every: Some(Duration::from_millis(500)),
        ..harness.plan()
    };
    let load = harness.load(plan);

    let end = tokio::time::Instant::now() + harness.job.duration;
    for _ in 0..rounds {
        tokio::time::sleep(CALM).await;
        read_during_catch_up(&harness).await?;
        if !harness.heal().await || tokio::time::Instant::now() >= end {
            break;
        }
    }
    harness.release_projections().await;
    tokio::time::sleep(CALM).await;
    harness.finish(Some(load), settings).await
}

/// One round of [`catch_up`].
async fn read_during_catch_up(harness: &Harness) -> Result<()> {
    let testbed = &harness.testbed;
    let (_, followers) = harness.roles().await?;
    let node = followers[0];
    let start = harness.recorder.now();

    // The follower keeps running, so that it serves reads throughout the catch-up.
    let partition = Partition::isolate(node, &testbed.nodes(), Cut::Drop);
    let cut = testbed.partition(&partition)?;
    let log_end = testbed.status(node).await?.last_log_index;
    let purged = harness.wait_purged_beyond(log_end).await?;

    // With a delay, the views advance during the transfer, and the entries after the snapshot
    // arrive at least one round trip after it is installed.
    let leader = harness.leader().await?;
    let delay = testbed.network().lay(Layer::Delay {
        extent: Extent::Link(leader, node),
        by: CATCH_UP_DELAY,
        jitter: Duration::ZERO,
        reorder: false,
    })?;
    let mut polling = harness.poll_states(node)?;
    testbed.network().lift(cut)?;

    // The follower can reach `purged` only by installing a snapshot.
    let deadline = tokio::time::Instant::now() + CATCH_UP;
    loop {
        let status = testbed.status(node).await;
        if status.is_ok_and(|status| status.applied_index >= purged) {
            break;
        }
        ensure!(
            tokio::time::Instant::now() < deadline,
            "node {node} did not catch up within {CATCH_UP:?}:\n{}",
            testbed.describe().await
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    // Continue to read while it applies the entries after the snapshot.
    tokio::time::sleep(Duration::from_secs(2)).await;
    polling.shutdown().await;
    testbed.network().lift(delay)?;
    let detail = format!("its log ended at {log_end}, the leader had purged to {purged}");
    harness.noted(
        "F3",
        "cut-off-then-delayed-catch-up",
        &[node],
        start,
        detail,
    );
    Ok(())
}

/// Kills one leader after the other while the network is slow.
async fn replace_slowly(harness: &Harness) {
    let clock = harness.recorder.clock();
    let weather = Weather::Delay {
        by: DELAY,
        jitter: Duration::ZERO,
        reorder: false,
    };
    let slow = Move::Network {
        weather,
        region: Region::All,
        time: SLOW,
    };
    // A node that restarts immediately may be re-elected, and then inherits no steps from another
    // leader.
    let kill = Move::Kill {
        target: Target::Leader,
        down: Duration::from_secs(1),
    };
    let kills = async {
        let end = tokio::time::Instant::now() + KILLING;
        while tokio::time::Instant::now() < end {
            // Steps are always in flight, each for a network round trip.
            tokio::time::sleep(Duration::from_secs(1)).await;
            harness.note(nemesis::perform(&harness.testbed, &kill, &clock).await);
        }
    };
    let (slow, ()) = tokio::join!(nemesis::perform(&harness.testbed, &slow, &clock), kills);
    harness.note(slow);
}

/// Kills the engines of a follower every few seconds.
async fn kill_engines(testbed: Testbed, recorder: Recorder, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x656e_6769_6e65);
    loop {
        tokio::time::sleep(Duration::from_millis(rng.random_range(2_000..6_000))).await;
        let fault = nemesis::perform(
            &testbed,
            &Move::Engine(Target::Follower(rng.random_range(0..2))),
            &recorder.clock(),
        )
        .await;
        recorder.record(Record::Fault(fault));
    }
}

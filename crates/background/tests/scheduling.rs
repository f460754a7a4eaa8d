//! The guarantees of the budget, on a paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annals_background::{Budget, Kind, Progress, Settings, StepSize, Task, WAIT_MAX};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const STEP: Duration = Duration::from_millis(1);
const PAGE: StepSize = StepSize {
    entries: 4_000,
    bytes: 4 << 20,
};

fn idle_node() -> Arc<Budget> {
    Arc::new(Budget::new(Settings::default()))
}

/// Returns the budget of a node whose reads become ever slower, which holds the share near its
/// minimum of 0.005, and the task that sends those reads.
async fn struggling_node() -> (Arc<Budget>, JoinHandle<()>) {
    let budget = idle_node();
    let observed = budget.clone();
    let reads = tokio::spawn(async move {
        let started = Instant::now();
        loop {
            let latency = Duration::from_millis(1).mul_f64(started.elapsed().as_secs_f64().exp2());
            observed.record_read(latency.min(Duration::from_secs(60)));
            sleep(Duration::from_millis(10)).await;
        }
    });
    sleep(Duration::from_secs(1)).await;
    assert!(budget.is_limited());
    (budget, reads)
}

/// Starts a task that runs steps of this cost without a pause. Returns its count of steps.
fn spawn_task(budget: &Arc<Budget>, kind: Kind, owner: &str, cost: Duration) -> Arc<AtomicU64> {
    let steps = Arc::new(AtomicU64::new(0));
    let counter = steps.clone();
    let task = Task::new(budget, kind, owner);
    tokio::spawn(async move {
        loop {
            let permit = task.admit().await;
            sleep(STEP).await;
            permit.finish(cost);
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    steps
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_neither_delays_nor_shortens_steps() {
    let task = Task::new(&idle_node(), Kind::Backup, "");
    let started = Instant::now();
    for _ in 0..1_000 {
        let permit = task.admit().await;
        assert_eq!(permit.size(PAGE), PAGE);
        permit.finish(Duration::from_secs(1));
    }
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn all_kinds_together_get_the_minimum_share() {
    let (budget, _reads) = struggling_node().await;
    let steps = Kind::ALL.map(|kind| spawn_task(&budget, kind, "", STEP));
    sleep(Duration::from_secs(10)).await;

    // 0.005 of ten seconds is 50 steps. A few more come from the initial share.
    let steps = steps.map(|steps| steps.load(Ordering::Relaxed));
    assert!((50..75).contains(&steps.iter().sum::<u64>()), "{steps:?}");
    assert!(steps.iter().all(|steps| *steps >= 6), "{steps:?}");
    for usage in budget.usage().kinds {
        assert!(usage.throttled > Duration::from_secs(8), "{usage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_account_gets_no_more_turns_by_opening_more_reads() {
    let (budget, _reads) = struggling_node().await;
    let greedy: Vec<_> = (0..200)
        .map(|_| spawn_task(&budget, Kind::Read, "greedy", STEP))
        .collect();
    let modest = spawn_task(&budget, Kind::Read, "modest", STEP);
    sleep(Duration::from_secs(10)).await;

    let greedy: u64 = greedy.iter().map(|of| of.load(Ordering::Relaxed)).sum();
    let modest = modest.load(Ordering::Relaxed);
    assert!(modest >= 20 && greedy < 2 * modest, "{greedy} and {modest}");
}

#[tokio::test(start_paused = true)]
async fn no_queue_waits_longer_than_the_maximum() {
    let (budget, _reads) = struggling_node().await;
    for account in 0..100 {
        let owner = account.to_string();
        spawn_task(&budget, Kind::Read, &owner, Duration::from_secs(1));
    }
    sleep(Duration::from_secs(1)).await;

    let started = Instant::now();
    let permit = Task::new(&budget, Kind::NodeCatchUp, "").admit().await;
    assert_eq!(started.elapsed(), WAIT_MAX);
    assert_eq!(permit.size(PAGE).bytes, 32 * 1024);
}

#[tokio::test(start_paused = true)]
async fn one_stalled_step_delays_the_next_by_a_second_at_most() {
    let (budget, _reads) = struggling_node().await;
    let task = Task::new(&budget, Kind::Backup, "");
    sleep(Duration::from_secs(3)).await;
    task.admit().await.finish(Duration::from_secs(30));

    let started = Instant::now();
    let _permit = task.admit().await;
    assert!(started.elapsed() < Duration::from_millis(1_100));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_wait_leaves_nothing_behind() {
    let (budget, _reads) = struggling_node().await;
    let task = Task::new(&budget, Kind::Read, "ann");
    task.admit().await.finish(Duration::from_secs(1));
    let cancelled = tokio::time::timeout(STEP, task.admit()).await;
    assert!(cancelled.is_err(), "it had to wait");
    sleep(STEP).await;

    assert_eq!(budget.usage().kinds[Kind::Read as usize].waiting, 0);
    let started = Instant::now();
    let _permit = task.admit().await;
    assert!(started.elapsed() < WAIT_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_does_not_block_others() {
    let (budget, _reads) = struggling_node().await;
    let task = Task::new(&budget, Kind::Group, "");
    task.admit().await.finish(Duration::from_secs(1));
    let mut neglected = std::pin::pin!(task.admit());
    let polled = tokio::time::timeout(STEP, &mut neglected).await;
    assert!(polled.is_err(), "it had to wait");

    let steps = spawn_task(&budget, Kind::Group, "", STEP);
    sleep(Duration::from_secs(4)).await;
    assert!(steps.load(Ordering::Relaxed) >= 10);
}

#[tokio::test(start_paused = true)]
async fn a_live_task_never_waits() {
    let (budget, _reads) = struggling_node().await;
    spawn_task(&budget, Kind::Read, "ann", Duration::from_secs(1));
    sleep(Duration::from_millis(10)).await;

    // Bursts of 10,000 entries arrive, and each takes three pages.
    let mut task = Task::new(&budget, Kind::Read, "ann");
    let started = Instant::now();
    let mut progress = Progress { done: 0, end: 0 };
    for _ in 0..300 {
        let permit = task.admit_at(progress).await;
        if progress.done == progress.end {
            progress.end += 10_000;
        }
        let passed = progress.done + permit.size(PAGE).entries as u64;
        progress.done = passed.min(progress.end);
    }
    assert_eq!(progress.done, 1_000_000);
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_task_catches_up_with_a_source_that_grows_faster_than_the_budget_allows() {
    let (budget, _reads) = struggling_node().await;
    let mut task = Task::new(&budget, Kind::Read, "ann");

    while budget.usage().share > Some(Settings::default().share_min) {
        task.admit().await.finish(STEP);
    }

    // The budget allows about 640 entries per second, and 50,000 are appended.
    let started = Instant::now();
    let end = || 6_000 + started.elapsed().as_millis() as u64 * 50;
    let mut done = 0;
    while done < end() {
        let permit = task.admit_at(Progress { done, end: end() }).await;
        done += permit.size(PAGE).entries as u64;
        permit.finish(STEP);
        assert!(started.elapsed() < Duration::from_secs(12), "at {done}");
    }
    assert!(started.elapsed() > Duration::from_secs(4), "it was charged");
}

//! A crash is simulated by copying the file at that instant, and opening the copy.

use std::future::pending;

use annals_quota::{Pool, Size, table};
use futures::FutureExt as _;
use futures::channel::oneshot;
use tempfile::TempDir;

use super::*;
use crate::blocking::{blocking, wait_for_network};
use crate::resumable::{CHECKPOINT_PROBATION, WorkKind};

struct Process {
    data: TempDir,
    attempts: Arc<Attempts>,
}

impl Process {
    fn start(file: &[u8]) -> Process {
        let data = tempfile::tempdir().expect("a directory");
        std::fs::write(data.path().join(FILE), file).expect("written");
        let attempts = Attempts::open(data.path());
        Process { data, attempts }
    }

    /// Starts a process that watches its attempts.
    fn after_first_crash() -> Process {
        Process::start(&[]).kill()
    }

    /// Returns the process that would follow if this one ended now.
    fn kill(&self) -> Process {
        Process::start(&std::fs::read(self.data.path().join(FILE)).expect("readable"))
    }

    /// Ends the process during the first step of an attempt.
    async fn crash_in(&self, work: &Work) -> Process {
        let crash = Box::pin(async { self.kill() });
        self.attempts.run(work, crash).await
    }

    /// Ends the process during a step that has committed a result.
    async fn crash_after_progress_in(&self, work: &Work) -> Process {
        let crash = Box::pin(async {
            self.attempts.note_progress(work);
            self.kill()
        });
        self.attempts.run(work, crash).await
    }

    /// Starts an attempt whose step lasts until the returned value is dropped, like a long read.
    async fn read_in(&self, work: &Work) -> Option<Arc<Step>> {
        let read = Box::pin(async { current_step() });
        self.attempts.run(work, read).await
    }
}

fn poisoned() -> Work {
    Work::new(WorkKind::Group, "orders::poisoned")
}

fn healthy() -> Work {
    Work::new(WorkKind::Erasure, "healthy")
}

/// Returns a process in which [`poisoned`] is a suspect.
async fn after_three_crashes() -> Process {
    let mut process = Process::start(&[]);
    for _ in 0..3 {
        process = process.crash_in(&poisoned()).await;
    }
    assert_eq!(process.attempts.points(&poisoned()), SUSPECT_POINTS);
    process
}

#[tokio::test]
async fn the_fourth_crash_suspends_work() {
    let process = after_three_crashes().await;
    assert_eq!(process.attempts.verdict(&poisoned()), None);
    let process = process.crash_in(&poisoned()).await;
    assert_eq!(process.attempts.verdict(&poisoned()), Some(Halt::Crashed));
    assert_eq!(process.attempts.verdict(&healthy()), None);
}

#[tokio::test]
async fn new_work_does_not_inherit_the_points_of_its_name() {
    let process = after_three_crashes().await;
    let created_again = Work {
        incarnation: Uuid::from_u128(1),
        ..poisoned()
    };
    assert_eq!(process.attempts.points(&created_again), 0);
}

#[tokio::test]
async fn after_an_orderly_stop_nothing_is_watched_or_suspected() {
    let process = after_three_crashes().await;
    process.attempts.close();
    let process = process.kill();
    assert_eq!(process.attempts.points(&poisoned()), 0);
    assert!(process.read_in(&poisoned()).await.is_none());
}

#[tokio::test]
async fn work_that_waits_is_not_blamed_for_kills() {
    let work = healthy();
    let mut process = Process::after_first_crash();
    for _ in 0..20 {
        let attempts = process.attempts.clone();
        let mut waiting = pin!(attempts.run(&work, pending::<()>()));
        assert!(poll_immediate(waiting.as_mut()).await.is_none());
        process = process.kill();
        assert_eq!(process.attempts.points(&work), 0);
    }
}

/// After the wait, the read needs a thread again. Those may all be assigned to work that waits behind the suspect.
#[tokio::test]
async fn a_read_that_waits_for_the_network_is_not_in_a_step_meanwhile() {
    let process = Arc::new(after_three_crashes().await);
    let waits = Pool::with_size(&table::ARCHIVE_READS, Size { node: 1, share: 1 });
    let (has_started, started) = oneshot::channel();
    let (respond, response) = oneshot::channel();

    // The process crashes when the read has resumed.
    let crashing = process.clone();
    let read = Box::pin(blocking(move || {
        wait_for_network(&waits, 1, async {
            has_started.send(()).expect("the test waits");
            response.await.expect("the test responds");
        });
        crashing.kill()
    }));
    let suspect_takes_a_step = async {
        started.await.expect("it starts");
        let suspect = poisoned();
        let step = tokio::time::timeout(Duration::from_secs(20), process.read_in(&suspect));
        step.await.expect("no other work is in a step");
        respond.send(()).expect("it waits");
    };

    let work = healthy();
    let (next, ()) = tokio::join!(process.attempts.run(&work, read), suspect_takes_a_step);
    assert_eq!(next.attempts.points(&work), EARLY_CRASH_POINTS);
}

#[tokio::test]
async fn a_kill_while_no_work_executes_drops_all_points() {
    let process = after_three_crashes().await.kill();
    assert_eq!(process.attempts.points(&poisoned()), 0);
}

#[tokio::test]
async fn two_culprits_that_crash_in_turns_do_not_clear_each_other() {
    let other = Work::new(WorkKind::Projection, "other");
    let mut process = Process::after_first_crash();
    for _ in 0..2 {
        process = process.crash_in(&poisoned()).await;
        process = process.crash_in(&other).await;
    }
    let process = process.crash_in(&poisoned()).await;
    assert_eq!(process.attempts.verdict(&poisoned()), Some(Halt::Crashed));
    assert_eq!(process.attempts.points(&other), SUSPECT_POINTS);
}

#[tokio::test]
async fn no_series_of_kills_suspends_work_that_makes_progress() {
    for kind in WorkKind::ALL {
        let work = Work::new(kind, "catching up");
        let mut process = Process::after_first_crash();
        for _ in 0..20 {
            // Some kills come before the first result of an attempt.
            process = process.crash_after_progress_in(&work).await;
            process = process.crash_in(&work).await;
            process = process.crash_in(&work).await;
            assert_eq!(process.attempts.verdict(&work), None);
        }
    }
}

#[tokio::test]
async fn work_that_reaches_the_place_of_its_crash_is_suspended_after_three_more() {
    let work = poisoned();
    let mut process = Process::after_first_crash();
    process = process.crash_after_progress_in(&work).await;
    for _ in 0..3 {
        assert_eq!(process.attempts.verdict(&work), None);
        process = process.crash_in(&work).await;
    }
    assert_eq!(process.attempts.verdict(&work), Some(Halt::Crashed));
}

#[tokio::test]
async fn the_progress_of_other_work_does_not_clear_a_suspect() {
    let process = after_three_crashes().await;
    let process = process.crash_after_progress_in(&healthy()).await;
    assert_eq!(process.attempts.points(&poisoned()), SUSPECT_POINTS);
}

#[tokio::test(start_paused = true)]
async fn work_that_runs_for_long_without_progress_is_suspended_after_nine_crashes() {
    let work = poisoned();
    let mut process = Process::after_first_crash();
    for _ in 0..9 {
        assert_eq!(process.attempts.verdict(&work), None);
        let crash = Box::pin(async {
            tokio::time::sleep(2 * EARLY_TIME).await;
            process.kill()
        });
        let next = process.attempts.run(&work, crash).await;
        process = next;
    }
    assert_eq!(process.attempts.verdict(&work), Some(Halt::Crashed));
}

#[tokio::test]
async fn busy_work_beside_the_culprit_is_not_suspended() {
    let mut process = Process::after_first_crash();
    for _ in 0..2 {
        let _reading = process.read_in(&healthy()).await;
        process = process.crash_in(&poisoned()).await;
    }
    assert_eq!(process.attempts.points(&healthy()), SUSPECT_POINTS);

    // A suspect's step excludes those of suspects and of other work, and it waits for them.
    let other = Work::new(WorkKind::Projection, "other");
    let reading = process.read_in(&healthy()).await;
    assert!(process.read_in(&poisoned()).now_or_never().is_none());
    assert!(process.read_in(&other).now_or_never().is_none());
    drop(reading);
    let reading = process.read_in(&other).await;
    assert!(process.read_in(&poisoned()).now_or_never().is_none());
    drop(reading);

    let process = process.crash_in(&poisoned()).await;
    assert_eq!(process.attempts.verdict(&poisoned()), Some(Halt::Crashed));
    assert_eq!(process.attempts.verdict(&healthy()), None);

    // The suspension clears everybody.
    process.attempts.advance_epoch(1);
    assert_eq!(process.attempts.points(&healthy()), 0);
}

#[tokio::test]
async fn points_outlast_the_events_that_a_node_reads_again_after_a_restart() {
    let process = Process::after_first_crash();
    process.attempts.advance_epoch(2);
    let process = process.crash_in(&poisoned()).await;
    for epoch in 0..=2 {
        process.attempts.advance_epoch(epoch);
    }
    assert_eq!(process.attempts.points(&poisoned()), EARLY_CRASH_POINTS);
}

#[tokio::test]
async fn a_blocking_read_of_a_spawned_task_is_part_of_the_attempt() {
    let process = Process::after_first_crash();
    let path = process.data.path().join(FILE);
    let attempt = Box::pin(async {
        let read = blocking(move || std::fs::read(path).expect("readable"));
        tokio::spawn(inherit(read)).await.expect("it ends")
    });
    let file = process.attempts.run(&poisoned(), attempt).await;
    let next = Process::start(&file);
    assert_eq!(next.attempts.points(&poisoned()), EARLY_CRASH_POINTS);
}

#[tokio::test(start_paused = true)]
async fn only_work_that_resumes_at_a_checkpoint_passes_its_probation() {
    let process = after_three_crashes().await;
    let is_watched_later = || {
        Box::pin(async {
            tokio::time::sleep(2 * CHECKPOINT_PROBATION).await;
            current_step().is_some()
        })
    };
    assert!(!process.attempts.run(&poisoned(), is_watched_later()).await);
    assert_eq!(process.attempts.points(&poisoned()), 0);
    assert!(process.attempts.run(&healthy(), is_watched_later()).await);
}

#[tokio::test]
async fn work_runs_although_the_file_is_damaged_or_cannot_be_written() {
    for file in [&[1; 5][..], &[0; 100], &[255; 100_000], &[1; 100_000]] {
        let process = Process::start(file);
        assert_eq!(process.attempts.verdict(&healthy()), None);
        process.read_in(&healthy()).await;
    }

    let data = tempfile::tempdir().expect("a directory");
    let attempts = Attempts::open(&data.path().join("missing"));
    assert_eq!(attempts.run(&healthy(), std::future::ready(7)).await, 7);
    attempts.close();
}

/// Lets work fail once a minute.
async fn fail(attempts: &Attempts, times: u32, failure: &Failure) {
    for _ in 0..times {
        tokio::time::sleep(Duration::from_secs(60)).await;
        attempts.note_failure(&poisoned(), failure);
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_fails_for_ten_minutes_without_progress_is_suspended() {
    let attempts = Process::start(&[]).attempts;
    for _ in 0..100 {
        attempts.note_failure(&poisoned(), &Failure::Broken);
    }
    fail(&attempts, 9, &Failure::Broken).await;
    assert_eq!(attempts.verdict(&poisoned()), None);

    attempts.note_progress(&poisoned());
    fail(&attempts, 10, &Failure::Broken).await;
    assert_eq!(attempts.verdict(&poisoned()), None);
    fail(&attempts, 1, &Failure::Broken).await;
    assert_eq!(attempts.verdict(&poisoned()), Some(Halt::Failed));
}

#[tokio::test(start_paused = true)]
async fn a_long_partition_or_a_full_disk_suspends_nothing() {
    let attempts = Process::start(&[]).attempts;
    let timeout = Failure::TimedOut(String::new());
    for failure in [Failure::NotReady, timeout, Failure::DiskFull { free: 0 }] {
        fail(&attempts, 100, &failure).await;
    }
    assert_eq!(attempts.verdict(&poisoned()), None);
}

//! Runs blocking reads outside the async runtime's threads, with a concurrency limit.
//!
//! Such work must not wait for other work of this kind, because that could deadlock. A caller may stop polling
//! its work without dropping it, as an event loop does while it handles a request: the work still runs and ends.

use std::any::Any;
use std::cell::Cell;
use std::num::NonZero;
use std::sync::{Arc, LazyLock};

use annals_quota::{Guard, Key, Pool};
use futures::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinHandle};
use tokio_util::task::AbortOnDropHandle;

use crate::resumable::{self, Step};

/// Limits concurrent reads. Each needs a thread, which holds memory for as long as it lives, and
/// hundreds of threads would be no faster on a few processors and one disk.
static PERMITS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    Arc::new(Semaphore::new((4 * processors).max(16)))
});

thread_local! {
    /// What the work on this thread holds.
    static HELD: Cell<Option<Held>> = const { Cell::new(None) };
    /// True within [`impatiently`].
    static IS_IMPATIENT: Cell<bool> = const { Cell::new(false) };
}

/// A pool of which some work holds one unit, and the key of its share.
type Turn = (Pool, Key);

/// The right to work on a blocking thread.
struct Held {
    turn: Option<Turn>,
    /// The step that is to blame if the process ends during the work.
    step: Option<Arc<Step>>,
    _unit: Option<Guard>,
    _permit: OwnedSemaphorePermit,
}

impl Held {
    async fn acquire(turn: Option<Turn>) -> Held {
        let mut unit = None;
        if let Some((pool, key)) = &turn {
            unit = Some(pool.take(key, 1).await);
        }
        let permit = PERMITS.clone().acquire_owned().await;
        Held {
            turn,
            step: None,
            _unit: unit,
            _permit: permit.expect("the semaphore is never closed"),
        }
    }

    /// Releases everything. The returned future acquires it again.
    fn pause(self) -> impl Future<Output = Held> {
        let turn = self.turn;
        let next_step = self.step.map(Step::pause);
        async move {
            // The step comes last, because other work may need a step in order to release a thread.
            let mut held = Held::acquire(turn).await;
            if let Some(next_step) = next_step {
                held.step = Some(next_step.await);
            }
            held
        }
    }
}

/// Releases what this thread holds, also after a panic.
struct Release;

impl Drop for Release {
    fn drop(&mut self) {
        HELD.set(None);
        IS_IMPATIENT.set(false);
    }
}

/// Runs `work` on a blocking thread, waiting first if the concurrency limit is reached. `work` may
/// wait for the disk, and for anything else only through [`wait_for_network`]. A panic in `work` is propagated.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Erase both types. Otherwise tokio's task machinery is compiled again for each caller.
    let result = run(None, Box::new(move || Box::new(work()))).await;
    *result.downcast().expect("the work returned this type")
}

/// As [`blocking`], but the work also holds one unit of a key's share in a pool.
pub async fn blocking_in_turn<T: Send + 'static>(
    pool: &Pool,
    key: &Key,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let turn = Some((pool.clone(), key.clone()));
    let result = run(turn, Box::new(move || Box::new(work()))).await;
    *result.downcast().expect("the work returned this type")
}

/// Waits for a future from within [`blocking`] work, without delaying other such work. Meanwhile the thread gives up
/// its permit, its turn and its step, and holds `amount` of a pool instead. The wait is not charged to the background budget.
///
/// Returns `None` if the pool is exhausted. Work without a turn shares the key `$server`.
pub fn wait_for_network<T>(pool: &Pool, amount: usize, wait: impl Future<Output = T>) -> Option<T> {
    let held = HELD.take();
    let key = match held.as_ref().and_then(|held| held.turn.as_ref()) {
        Some((_, key)) => key.clone(),
        None => Key::account("$server"),
    };
    let Ok(_guard) = pool.try_take(&key, amount) else {
        HELD.set(held);
        return None;
    };
    let resumed = held.map(Held::pause);

    let wait_and_resume = async {
        let result = wait.await;
        if let Some(resumed) = resumed {
            HELD.set(Some(resumed.await));
        }
        result
    };
    Some(annals_background::uncharged(|| {
        futures::executor::block_on(wait_and_resume)
    }))
}

/// Runs a part of [`blocking`] work that can do without evicted events, and should not wait long for them.
pub fn impatiently<T>(work: impl FnOnce() -> T) -> T {
    let before = IS_IMPATIENT.replace(true);
    let result = work();
    IS_IMPATIENT.set(before);
    result
}

/// True within [`impatiently`].
pub fn is_impatient() -> bool {
    IS_IMPATIENT.get()
}

type AnyResult = Box<dyn Any + Send>;
type Work = Box<dyn FnOnce() -> AnyResult + Send>;

async fn run(turn: Option<Turn>, work: Work) -> AnyResult {
    let mut acquiring = Box::pin(Held::acquire(turn));
    let joined = match acquiring.as_mut().now_or_never() {
        Some(held) => start(held, work).await,
        // A semaphore assigns a permit to the next waiter whether or not anyone polls it. So the wait gets its own task.
        None => {
            let queued = resumable::inherit(async move { start(acquiring.await, work).await });
            AbortOnDropHandle::new(tokio::spawn(queued)).await.flatten()
        }
    };
    match joined.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and so is the caller.
        Err(Err(_)) => std::future::pending().await,
    }
}

fn start(mut held: Held, work: Work) -> JoinHandle<AnyResult> {
    held.step = resumable::current_step();
    tokio::task::spawn_blocking(move || {
        HELD.set(Some(held));
        let _release = Release;
        work()
    })
}

#[cfg(test)]
mod tests {
    use annals_quota::{Size, table};
    use futures::channel::oneshot;

    use super::*;

    #[tokio::test]
    async fn queued_work_that_nobody_polls_does_not_block_other_work() {
        // The first ones take all threads and keep them until the gate opens. The rest join the queue.
        let gate = Arc::new(std::sync::OnceLock::new());
        let mut neglected = Vec::new();
        for _ in 0..5_000 {
            let gate = gate.clone();
            let work = blocking(move || *gate.wait());
            let mut work = Box::pin(tokio::task::unconstrained(work));
            assert!(work.as_mut().now_or_never().is_none());
            neglected.push(work);
        }
        gate.set(()).expect("it opens once");

        let other = tokio::time::timeout(std::time::Duration::from_secs(60), blocking(|| ()));
        other.await.expect("it gets a thread");
        futures::future::join_all(neglected).await;
    }

    #[tokio::test]
    async fn queued_work_that_is_dropped_does_not_run() {
        let turns = Pool::with_size(&table::PAGE_READS, Size { node: 1, share: 1 });
        let ann = Key::account("ann");
        let turn = turns.take(&ann, 1).await;
        let (has_run, outcome) = oneshot::channel();
        let dropped = blocking_in_turn(&turns, &ann, move || has_run.send(()));
        assert!(dropped.now_or_never().is_none());

        drop(turn);
        assert_eq!(outcome.await, Err(oneshot::Canceled));
        assert_eq!(turns.usage().used, 0);
    }

    #[tokio::test]
    async fn work_that_waits_for_the_network_holds_no_turn_and_only_its_own_share() {
        let size = Size { node: 2, share: 1 };
        let turns = Pool::with_size(&table::PAGE_READS, size);
        let waits = Pool::with_size(&table::ARCHIVE_READS, size);
        let ann = Key::account("ann");

        let (has_started, started) = oneshot::channel();
        let (respond, response) = oneshot::channel();
        let waiting = {
            let turns = turns.clone();
            let waits = waits.clone();
            move || {
                let result = wait_for_network(&waits, 1, async {
                    has_started.send(()).expect("the test waits");
                    response.await
                });
                (result, turns.usage().used)
            }
        };
        let others = async {
            started.await.expect("it starts");
            for (key, expected) in [(&ann, None), (&Key::account("bob"), Some(()))] {
                let waits = waits.clone();
                let work = move || wait_for_network(&waits, 1, async {});
                assert_eq!(blocking_in_turn(&turns, key, work).await, expected);
            }
            respond.send(7).expect("it waits");
        };

        let (resumed, ()) = tokio::join!(blocking_in_turn(&turns, &ann, waiting), others);
        assert_eq!(resumed, (Some(Ok(7)), 1));
        assert_eq!((turns.usage().used, waits.usage().used), (0, 0));
    }
}

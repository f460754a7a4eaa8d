//! Wakes live subscriptions in batches, so that fan-out does not delay appends.
//!
//! The runtime has no priorities. If an entry made ten thousand subscriptions runnable, each step of
//! an append would queue after all of them. A semaphore does not prevent that, because a task has to
//! run before it can wait for one. So a subscription waits with a waker of this module, which decides
//! when its task becomes runnable:
//!
//! - While fewer than [`BATCH`] woken subscriptions have yet to run, it wakes the task immediately.
//! - Otherwise the subscription is queued. A task that ends when the queue is empty wakes one batch
//!   at a time, and yields to other tasks and to the network before each.
//!
//! # Invariants
//! - A wakeup is delayed, but never lost. The subscription then reads all that is new in one page.
//! - The queue never waits for a subscription, so one that stalls delays no other.
//! - Accounts take turns, and the subscriptions of one account are woken in the order of their arrival.
//! - A subscription is in the queue at most once.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use annals_quota::Key;
use parking_lot::Mutex;
use tokio::runtime::Handle;

/// The number of subscriptions that are woken at a time. A busy worker of the runtime resumes a task
/// that has yielded after at most 61 others, so larger batches would accumulate in its queue.
const BATCH: usize = 32;

/// The wakeups of all subscriptions of a node.
#[derive(Clone, Default)]
pub(crate) struct FanOut(Arc<Mutex<Queue>>);

/// The handle through which one subscription waits for new events.
pub(super) struct Waiter(Arc<Subscriber>);

#[derive(Default)]
struct Queue {
    /// The queued subscriptions of each account. No list is empty.
    accounts: BTreeMap<Key, VecDeque<Arc<Subscriber>>>,
    /// The keys of `accounts`, in the order of their turns.
    turns: VecDeque<Key>,
    /// The number of subscriptions that were woken immediately, and have not run since.
    runnable: usize,
    /// True while a task runs [`FanOut::drain`].
    is_draining: bool,
}

/// The waker of one subscription.
struct Subscriber {
    fan_out: FanOut,
    account: Key,
    /// The store may notify from a thread that does not belong to the runtime.
    runtime: Handle,
    /// Locked before the queue, if both are needed.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The task to wake. `None` if it has been woken, or does not wait.
    task: Option<Waker>,
    is_queued: bool,
    /// True if it is counted in [`Queue::runnable`].
    is_runnable: bool,
}

/// Ends a wait when dropped, also if the wait is cancelled.
struct Waiting<'a>(&'a Subscriber);

impl FanOut {
    /// Returns the waiter for a new subscription of an account. Must be called within the runtime.
    pub(super) fn waiter(&self, account: &Key) -> Waiter {
        Waiter(Arc::new(Subscriber {
            fan_out: self.clone(),
            account: account.clone(),
            runtime: Handle::current(),
            state: Mutex::default(),
        }))
    }

    /// Wakes the queued subscriptions, until there are none.
    async fn drain(self) {
        loop {
            tokio::task::yield_now().await;
            let batch = self.0.lock().next_batch();
            if batch.is_empty() {
                return;
            }
            for subscriber in batch {
                subscriber.release();
            }
        }
    }
}

impl Waiter {
    /// Waits for `change`, and then for the subscription's turn. The future may be dropped at any time.
    pub(super) async fn wait<F: Future>(&mut self, change: F) -> F::Output {
        let waker = Waker::from(self.0.clone());
        let waiting = Waiting(&self.0);
        let mut change = pin!(change);
        poll_fn(|cx| {
            // Register the task first, because the change may happen during the poll.
            waiting.0.set_task(Some(cx.waker().clone()));
            change.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set_task(None);
    }
}

impl Queue {
    fn push(&mut self, subscriber: Arc<Subscriber>) {
        let queued = self.accounts.entry(subscriber.account.clone()).or_default();
        if queued.is_empty() {
            self.turns.push_back(subscriber.account.clone());
        }
        queued.push_back(subscriber);
    }

    /// Removes the first subscription of the account whose turn it is.
    fn pop(&mut self) -> Option<Arc<Subscriber>> {
        let account = self.turns.pop_front()?;
        let queued = self
            .accounts
            .get_mut(&account)
            .expect("an account with a turn has a list");
        let subscriber = queued.pop_front().expect("no list is empty");
        if queued.is_empty() {
            self.accounts.remove(&account);
        } else {
            self.turns.push_back(account);
        }
        Some(subscriber)
    }

    /// Removes the next batch. If it is empty, the draining task must end.
    fn next_batch(&mut self) -> Vec<Arc<Subscriber>> {
        let batch: Vec<_> = std::iter::from_fn(|| self.pop()).take(BATCH).collect();
        self.is_draining = !batch.is_empty();
        batch
    }
}

impl Subscriber {
    /// Records that the subscription is running, and which task to wake next.
    fn set_task(&self, task: Option<Waker>) {
        let mut state = self.state.lock();
        state.task = task;
        if std::mem::take(&mut state.is_runnable) {
            self.fan_out.0.lock().runnable -= 1;
        }
    }

    /// Wakes the task of a subscription that has left the queue.
    fn release(&self) {
        let mut state = self.state.lock();
        state.is_queued = false;
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl Wake for Subscriber {
    fn wake(self: Arc<Self>) {
        let mut state = self.state.lock();
        if state.task.is_none() || state.is_queued {
            return;
        }
        let mut queue = self.fan_out.0.lock();

        // A few subscriptions do not pay for the queue.
        if !queue.is_draining && queue.runnable < BATCH {
            queue.runnable += 1;
            state.is_runnable = true;
            let task = state.task.take().expect("checked above");
            drop((queue, state));
            task.wake();
            return;
        }

        state.is_queued = true;
        queue.push(self.clone());
        let was_draining = std::mem::replace(&mut queue.is_draining, true);
        drop((queue, state));
        if !was_draining {
            self.runtime.spawn(self.fan_out.clone().drain());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use futures::FutureExt as _;
    use futures::future::BoxFuture;
    use tokio::sync::watch;

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    /// A subscription that runs only when the test polls it.
    struct Manual {
        future: BoxFuture<'static, ()>,
        woken: Arc<Woken>,
    }

    impl Manual {
        fn poll(&mut self) {
            self.woken.0.store(false, Ordering::SeqCst);
            let waker = Waker::from(self.woken.clone());
            let polled = self.future.as_mut().poll(&mut Context::from_waker(&waker));
            assert!(polled.is_pending());
        }

        fn is_woken(&self) -> bool {
            self.woken.0.load(Ordering::SeqCst)
        }
    }

    /// Returns subscriptions that wait for every change of the tail.
    fn subscribe(
        fan_out: &FanOut,
        account: &str,
        tail: &watch::Sender<()>,
        count: usize,
    ) -> Vec<Manual> {
        let mut subscriptions = Vec::new();
        for _ in 0..count {
            let mut waiter = fan_out.waiter(&Key::account(account));
            let mut tail = tail.subscribe();
            let follow = async move { while waiter.wait(tail.changed()).await.is_ok() {} };
            let mut subscription = Manual {
                // The test polls many of them in one task, which would exhaust that task's budget.
                future: tokio::task::coop::unconstrained(follow).boxed(),
                woken: Arc::default(),
            };
            subscription.poll();
            subscriptions.push(subscription);
        }
        subscriptions
    }

    fn woken(subscriptions: &[Manual]) -> usize {
        subscriptions.iter().filter(|one| one.is_woken()).count()
    }

    async fn drained(fan_out: &FanOut) {
        for _ in 0..10_000 {
            if !fan_out.0.lock().is_draining {
                return;
            }
            tokio::task::yield_now().await;
        }
        panic!("the queue is not drained");
    }

    #[tokio::test]
    async fn a_few_subscriptions_are_woken_immediately_beside_many_idle_ones() {
        let fan_out = FanOut::default();
        let idle_tail = watch::Sender::new(());
        let _idle = subscribe(&fan_out, "a", &idle_tail, 10 * BATCH);
        let tail = watch::Sender::new(());
        let mut few = subscribe(&fan_out, "a", &tail, BATCH);
        for _ in 0..3 {
            tail.send_replace(());
            assert_eq!(woken(&few), BATCH);
            for subscription in &mut few {
                subscription.poll();
            }
        }
    }

    #[tokio::test]
    async fn other_tasks_run_between_the_batches() {
        const SUBSCRIPTIONS: usize = 10_000;
        let fan_out = FanOut::default();
        let tail = watch::Sender::new(());
        let started = Arc::new(AtomicUsize::new(0));
        let delivered = Arc::new(AtomicUsize::new(0));
        for _ in 0..SUBSCRIPTIONS {
            let mut waiter = fan_out.waiter(&Key::account("a"));
            let mut tail = tail.subscribe();
            let started = started.clone();
            let delivered = delivered.clone();
            tokio::spawn(async move {
                started.fetch_add(1, Ordering::SeqCst);
                waiter.wait(tail.changed()).await.expect("the tail exists");
                delivered.fetch_add(1, Ordering::SeqCst);
            });
        }
        while started.load(Ordering::SeqCst) < SUBSCRIPTIONS {
            tokio::task::yield_now().await;
        }

        // Each new task stands for one step of an append.
        tail.send_replace(());
        for _ in 0..SUBSCRIPTIONS {
            let before = delivered.load(Ordering::SeqCst);
            let delivered = delivered.clone();
            let step = tokio::spawn(async move { delivered.load(Ordering::SeqCst) });
            let ahead = step.await.expect("it does not panic") - before;
            assert!(ahead <= 2 * BATCH, "{ahead} subscriptions ran first");
        }
        assert_eq!(delivered.load(Ordering::SeqCst), SUBSCRIPTIONS);
    }

    #[tokio::test]
    async fn subscriptions_that_never_run_do_not_block_others() {
        let fan_out = FanOut::default();
        let tail = watch::Sender::new(());
        let stalled = subscribe(&fan_out, "a", &tail, 10 * BATCH);
        tail.send_replace(());
        assert_eq!(woken(&stalled), BATCH);
        drained(&fan_out).await;
        assert_eq!(woken(&stalled), stalled.len());

        let later = subscribe(&fan_out, "a", &tail, 1);
        tail.send_replace(());
        drained(&fan_out).await;
        assert_eq!(woken(&later), 1);
    }

    #[tokio::test]
    async fn an_account_does_not_queue_after_the_subscriptions_of_another() {
        let fan_out = FanOut::default();
        let tail = watch::Sender::new(());
        let _many = subscribe(&fan_out, "a", &tail, 10 * BATCH);
        tail.send_replace(());
        let modest = subscribe(&fan_out, "b", &tail, 1);
        tail.send_replace(());
        assert_eq!(woken(&modest), 0);

        let batch = fan_out.0.lock().next_batch();
        for subscriber in batch {
            subscriber.release();
        }
        assert_eq!(woken(&modest), 1);
    }

    #[tokio::test]
    async fn a_subscription_that_runs_early_keeps_one_place_and_misses_no_wakeup() {
        let fan_out = FanOut::default();
        let tail = watch::Sender::new(());
        let _stalled = subscribe(&fan_out, "a", &tail, BATCH);
        tail.send_replace(());
        let mut early = subscribe(&fan_out, "b", &tail, 1);
        for _ in 0..3 {
            early[0].poll();
            tail.send_replace(());
        }
        assert_eq!(fan_out.0.lock().accounts[&Key::account("b")].len(), 1);
        assert_eq!(woken(&early), 0);
        drained(&fan_out).await;
        assert_eq!(woken(&early), 1);
    }

    #[tokio::test]
    async fn dropped_subscriptions_leave_nothing() {
        let fan_out = FanOut::default();
        let tail = watch::Sender::new(());
        let subscriptions = subscribe(&fan_out, "a", &tail, 3 * BATCH);
        tail.send_replace(());
        drop(subscriptions);
        drained(&fan_out).await;
        assert_eq!(fan_out.0.lock().runnable, 0);
        assert_eq!(Arc::strong_count(&fan_out.0), 1);
    }
}

//! The budget of a node: a token bucket of working time, and the queues of the tasks that wait for it.
//!
//! A step may start while the balance is not negative. Its cost is not known before it ends, so an
//! estimate is charged at its start and corrected at its end.
//!
//! A task first waits to become the head of its queue, and then for the turn of that queue. Both
//! waits are first in, first out, so the queues take turns, however many tasks each has.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::controller::{Controller, Settings, Signal};

/// The longest time that the first task of a queue waits. It then runs a step even without budget.
pub const WAIT_MAX: Duration = Duration::from_secs(5);

/// The budget that is saved while it is not used: this much work, and the share of [`BURST_SPAN`].
const BURST: Duration = Duration::from_millis(2);
/// Several times the resolution of timers, so that waking up late loses no budget.
const BURST_SPAN: Duration = Duration::from_millis(10);

/// A debt that would take longer to repay is cancelled. Otherwise one stall of the disk would stop
/// all background work for minutes.
const REPAYMENT_MAX: Duration = Duration::from_secs(1);

/// A longer step counts as this long in the estimate for the next ones.
const ESTIMATE_MAX: Duration = Duration::from_millis(10);

/// The longest sleep of a waiting task, after which it looks at the share again.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A long read, or a subscription that is catching up. Connectors read in this way.
    Read,
    /// A consumer group that is catching up.
    Group,
    /// A projection that is catching up or being rebuilt.
    Projection,
    /// A search or a query.
    Scan,
    /// A backup.
    Backup,
    /// A scavenge, and the compaction that follows it.
    Scavenge,
    /// The transfer of the state to a node that is new or far behind.
    NodeCatchUp,
    /// A backlog of timers that are due.
    Timers,
}

impl Kind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Kind; 8] = [
        Kind::Read,
        Kind::Group,
        Kind::Projection,
        Kind::Scan,
        Kind::Backup,
        Kind::Scavenge,
        Kind::NodeCatchUp,
        Kind::Timers,
    ];

    /// Returns the label of the kind in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Kind::Read => "read",
            Kind::Group => "group",
            Kind::Projection => "projection",
            Kind::Scan => "scan",
            Kind::Backup => "backup",
            Kind::Scavenge => "scavenge",
            Kind::NodeCatchUp => "node_catch_up",
            Kind::Timers => "timers",
        }
    }
}

/// The state of a [`Budget`], for metrics.
#[derive(Clone, Debug)]
pub struct Usage {
    /// The seconds of background work that are allowed per second. `None` while the node is idle.
    pub share: Option<f64>,
    /// The usage of each kind, in the order of [`Kind::ALL`].
    pub kinds: [KindUsage; Kind::ALL.len()],
    /// The 99th percentile without background work, in seconds, in the order of [`Signal::ALL`].
    pub baselines: [Option<f64>; Signal::ALL.len()],
}

/// What one kind of work has done since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KindUsage {
    /// The time that its steps took.
    pub worked: Duration,
    /// The time that its tasks waited for the budget. A wait is added when it ends.
    pub throttled: Duration,
    /// The number of its tasks that are waiting now.
    pub waiting: u64,
}

/// The tasks of one kind and one owner.
pub(crate) type QueueKey = (Kind, Arc<str>);

/// A lock whose waiters are served in order.
type Turn = tokio::sync::Mutex<()>;

/// The budget for background work of one node.
pub struct Budget {
    state: Mutex<State>,
    /// Held by the task that gets the next step.
    next: Turn,
}

struct State {
    controller: Controller,
    /// The seconds of work that may start now. Negative after a step that took more.
    balance: f64,
    refilled_at: Instant,
    /// The time of the last charge. Its debt expires after [`REPAYMENT_MAX`].
    charged_at: Instant,
    /// The moving average of the time that a step takes.
    step_estimate: Duration,
    /// The queues in which a task is waiting, and some that have become empty.
    queues: HashMap<QueueKey, Weak<Turn>>,
    kinds: [KindUsage; Kind::ALL.len()],
}

/// The terms on which a step was admitted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admission {
    /// The share at that time. `None` on an idle node.
    pub(crate) share: Option<f64>,
    /// The estimate that was charged.
    pub(crate) charged: Duration,
}

impl Budget {
    /// Creates the budget of a node.
    ///
    /// # Panics
    /// The settings are outside their documented bounds.
    pub fn new(settings: Settings) -> Budget {
        let now = Instant::now();
        let state = State {
            controller: Controller::new(settings, now),
            balance: 0.0,
            refilled_at: now,
            charged_at: now,
            step_estimate: Duration::from_micros(200),
            queues: HashMap::new(),
            kinds: Default::default(),
        };
        Budget {
            state: Mutex::new(state),
            next: Turn::new(()),
        }
    }

    /// Records a sample of [`Signal::Read`]. It never waits for a background task.
    pub fn record_read(&self, latency: Duration) {
        let mut state = self.state.lock();
        state.controller.advance(Instant::now());
        state.controller.record_latency(Signal::Read, latency);
    }

    /// Records a sample of [`Signal::Write`]: a batch with this many events of clients. It never waits
    /// for a background task.
    pub fn record_write(&self, latency: Duration, events: usize) {
        let mut state = self.state.lock();
        state.controller.advance(Instant::now());
        state.controller.record_write(latency, events);
    }

    /// Records that an append was rejected or held back because the node is overloaded. The share
    /// then falls to its minimum.
    pub fn record_overload(&self) {
        self.state.lock().controller.record_overload();
    }

    /// Announces work that every node of the cluster starts at this time, until the guard is dropped.
    ///
    /// The nodes then measure their baselines at the same times, counted from this call. Otherwise each
    /// would take the latency that the others cause for its baseline.
    pub fn announce_cluster_wide_work(&self) -> ClusterWideGuard<'_> {
        let mut state = self.current();
        let now = state.refilled_at;
        state.controller.start_cluster_wide_work(now);
        ClusterWideGuard { budget: self }
    }

    /// True if the node has foreground work, so that steps may have to wait.
    pub fn is_limited(&self) -> bool {
        self.current().controller.share().is_some()
    }

    /// Returns the current share, and what each kind of work has used.
    pub fn usage(&self) -> Usage {
        let state = self.current();
        Usage {
            share: state.controller.share(),
            kinds: state.kinds,
            baselines: Signal::ALL.map(|signal| state.controller.baseline_p99(signal)),
        }
    }

    /// Waits until a task of this queue may run a step. The future may be dropped at any time.
    pub(crate) async fn admit(self: &Arc<Self>, key: &QueueKey) -> Admission {
        // Fast path: nobody is waiting and there is budget, or the node is idle.
        let has_turn = self.next.try_lock();
        if (has_turn.is_ok() || !self.is_limited())
            && let Ok(admission) = self.current().try_admit()
        {
            return admission;
        }
        drop(has_turn);

        // The wait holds locks that all other tasks need. It runs as a task of its own, so that a
        // caller that stops polling for a while cannot block them. Dropping the set aborts it.
        let budget = self.clone();
        let key = key.clone();
        let mut wait = JoinSet::new();
        wait.spawn(async move { budget.wait_in_queue(&key).await });
        match wait.join_next().await {
            Some(Ok(admission)) => admission,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and so is the caller.
            Some(Err(_)) | None => std::future::pending().await,
        }
    }

    /// Waits for the head of the queue, and then for the queue's turn.
    async fn wait_in_queue(&self, key: &QueueKey) -> Admission {
        let waiter = Waiter::new(self, key);
        let _head = waiter.queue.lock().await;
        match tokio::time::timeout(WAIT_MAX, self.wait_for_balance()).await {
            Ok(admission) => admission,
            Err(_) => self.current().charge_estimate(),
        }
    }

    async fn wait_for_balance(&self) -> Admission {
        let _turn = self.next.lock().await;
        loop {
            let attempt = self.current().try_admit();
            match attempt {
                Ok(admission) => return admission,
                Err(wait) => tokio::time::sleep(wait.min(SLEEP_MAX)).await,
            }
        }
    }

    /// Replaces the estimate that was charged for a step with the time that it took.
    pub(crate) fn settle(&self, kind: Kind, admission: Admission, took: Duration) {
        let mut state = self.current();
        if admission.share.is_some() {
            state.balance += admission.charged.as_secs_f64() - took.as_secs_f64();
            state.charged_at = state.refilled_at;
            state.step_estimate = (state.step_estimate * 7 + took.min(ESTIMATE_MAX)) / 8;
        }
        state.kinds[kind as usize].worked += took;
        state.controller.record_work(took, Instant::now());
    }

    /// Locks the state and brings it up to date.
    fn current(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.controller.advance(now);
        state.refill(now);
        state
    }
}

impl State {
    fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.refilled_at = now;
        let Some(share) = self.controller.share() else {
            self.balance = 0.0;
            return;
        };
        let time_to_repay = REPAYMENT_MAX.saturating_sub(now - self.charged_at);
        let debt_max = share * time_to_repay.as_secs_f64();
        let savings_max = BURST.as_secs_f64() + share * BURST_SPAN.as_secs_f64();
        let earned = share * elapsed.as_secs_f64();
        self.balance = (self.balance + earned).clamp(-debt_max, savings_max);
    }

    /// Admits a step, or returns the time until the balance allows one.
    fn try_admit(&mut self) -> Result<Admission, Duration> {
        if let Some(share) = self.controller.share()
            && self.balance < 0.0
        {
            self.controller.record_throttling(self.refilled_at);
            let wait = Duration::from_secs_f64(-self.balance / share);
            // A wait that is rounded to zero would never repay the debt.
            return Err(wait.max(Duration::from_micros(1)));
        }
        Ok(self.charge_estimate())
    }

    fn charge_estimate(&mut self) -> Admission {
        let share = self.controller.share();
        let charged = self.step_estimate;
        if share.is_some() {
            self.balance -= charged.as_secs_f64();
            self.charged_at = self.refilled_at;
        }
        Admission { share, charged }
    }

    fn queue(&mut self, key: &QueueKey) -> Arc<Turn> {
        if let Some(queue) = self.queues.get(key).and_then(Weak::upgrade) {
            return queue;
        }
        self.queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Turn::new(()));
        self.queues.insert(key.clone(), Arc::downgrade(&queue));
        queue
    }
}

/// Ends the work of [`Budget::announce_cluster_wide_work`] when it is dropped.
#[must_use = "the work ends when the guard is dropped"]
pub struct ClusterWideGuard<'b> {
    budget: &'b Budget,
}

impl Drop for ClusterWideGuard<'_> {
    fn drop(&mut self) {
        self.budget.current().controller.end_cluster_wide_work();
    }
}

/// A task that is waiting. It is counted until it is dropped.
struct Waiter<'b> {
    budget: &'b Budget,
    kind: Kind,
    queue: Arc<Turn>,
    since: Instant,
}

impl<'b> Waiter<'b> {
    fn new(budget: &'b Budget, key: &QueueKey) -> Waiter<'b> {
        let kind = key.0;
        let mut state = budget.state.lock();
        state.kinds[kind as usize].waiting += 1;
        Waiter {
            budget,
            kind,
            queue: state.queue(key),
            since: Instant::now(),
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.budget.state.lock();
        let usage = &mut state.kinds[self.kind as usize];
        usage.waiting -= 1;
        usage.throttled += self.since.elapsed();
    }
}

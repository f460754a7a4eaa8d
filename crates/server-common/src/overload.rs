//! Overload protection: bounds the latency of appends when more arrive than the cluster can commit.
//!
//! Every append of a client holds a [`Permit`] from its arrival until its outcome. The appends with
//! permits are the node's *backlog*. Normally the backlog is not limited, so queues absorb bursts,
//! elections and slow syncs. Once [`detector`] reports a standing queue, the backlog is limited to
//! what the node commits within `append_latency_target_ms` (Little's law). Beyond that limit:
//!
//! - A call with one append is rejected before its body is decoded ([`calls`]).
//! - A `BatchAppend` call is not read ([`Overload::must_wait`]). Nothing in it is rejected, so its
//!   appends keep their order.
//!
//! A rejection costs about a quarter of a small append, so a flood of them could use up the CPU.
//! Above a budget they are therefore delayed ([`Limit::delay_rejection`]). A delayed call occupies
//! one of its connection's streams, which slows its client down.
//!
//! The limit is divided among [`Flow`]s by max-min fairness, and only a flow above its share is
//! limited. A follower protects itself in the same way, and its latencies include the leader's
//! queue. The leader never rejects a forwarded append here.
//!
//! Invariants
//! - A rejected append has not reached the log, so it is never applied.
//! - A flow without appends in flight is never limited.
//! - Only appends of clients need a permit. Other commands wait for at most the backlog.

pub mod calls;
mod detector;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annals_log::Failure;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::detector::{Detector, Sample};

/// The cost of an append in addition to its size. Costs are in bytes.
const APPEND_COST: u64 = 1024;

/// The number of appends in flight below which they never count as overload. Their latency is that of the
/// disks and the network, which rejections would not reduce.
/// Limit (appends): `append_latency_target_ms` applies.
pub const BACKLOG_APPENDS_MIN: u64 = 64;
/// The size of the appends in flight, with 1 KiB for each, below which they never count as overload, in
/// bytes.
/// Limit (appends): `append_latency_target_ms` applies.
pub const BACKLOG_COST_MIN: u64 = 1024 * 1024;

/// A node is overloaded only while appends of at least this cost wait for their commit. Slow or
/// stalled uploads add to the backlog and to the latency, but put no load on the cluster.
const SUBMITTED_COST_MIN: u64 = BACKLOG_COST_MIN / 2;

/// A larger append can take several round trips to upload.
const SMALL_APPEND_COST_MAX: u64 = 64 * 1024;

/// The limit is lifted when it has not affected any append for this long. Clients whose
/// rejections are delayed must have had time to return.
const RECOVERY: Duration = REJECTION_DELAY_MAX.saturating_add(Duration::from_secs(1));

/// The time for which a computed share is used.
const SHARE_LIFETIME: Duration = Duration::from_millis(10);

/// The budget for immediate rejections is one for each of this much committed cost. With small
/// appends, they then take less than a tenth of the CPU time.
const COST_PER_REJECTION: u64 = 4 * APPEND_COST;

/// Rejections may run ahead of their budget by this long before they are delayed.
const REJECTION_BURST: Duration = Duration::from_millis(500);

/// The longest delay of a rejection.
const REJECTION_DELAY_MAX: Duration = Duration::from_secs(2);

/// The origin of appends, as far as fairness is concerned.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Sender {
    /// An account, by login name. The empty name stands for all anonymous callers.
    Account(Arc<str>),
    /// All callers whose credentials this node has not verified yet.
    Unverified,
    /// A connection to a node without accounts.
    Connection(SocketAddr),
}

/// The appends that have one share of the limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Flow {
    /// A sender's calls with one append each.
    Single(Sender),
    /// A sender's `BatchAppend` calls. They take every place that becomes free, so in a common flow
    /// they would displace the sender's other appends.
    Batch(Sender),
    /// A sender's calls with the header [`annals_proto::SYSTEM_APPEND`]. The header is not verified,
    /// because a sender gains only this one share by it.
    System(Sender),
}

/// The overload protection of a node. Clones share it.
#[derive(Clone)]
pub struct Overload(Arc<Mutex<State>>);

struct State {
    target: Duration,
    /// None if the protection is disabled.
    detector: Option<Detector>,
    total: Backlog,
    /// The cost of the appends in the backlog that have been received completely.
    submitted: u64,
    /// The flows that have appends in flight and, under overload, those that had some recently.
    flows: HashMap<Flow, Usage>,
    /// Set while the node is overloaded.
    limit: Option<Limit>,
}

/// Appends in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Backlog {
    appends: u64,
    cost: u64,
}

/// What one flow uses, and what it asks for.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    backlog: Backlog,
    /// The cost of its recent appends, including rejected ones. It decays so that it approximates
    /// the cost that arrives within the latency target.
    demand: u64,
    /// The size of its latest append, which is the estimate for those that are not received yet.
    latest_bytes: u64,
}

impl Usage {
    /// Counts an append whose size is not known yet. Returns its estimated cost.
    fn arrive(&mut self) -> u64 {
        let cost = APPEND_COST + self.latest_bytes;
        self.demand = self.demand.saturating_add(cost);
        cost
    }

    /// Returns true if the flow takes more than its share. The backlog alone does not show that: at
    /// the start of an overload, even a modest flow accumulates one behind the appends of others.
    fn exceeds(&self, share: u64) -> bool {
        self.backlog.cost >= share.max(1) && self.demand >= share / 2
    }
}

/// An append that was not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// The time for which the response should be withheld.
    pub delay: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    /// The cost of the backlog from which flows are limited.
    total: u64,
    /// The cost that one flow may always have in flight.
    share: u64,
    /// The time from which `share` must be computed again.
    share_expires: Instant,
    /// The last time at which an append was rejected or had to wait while the node was loaded.
    enforced_at: Instant,
    /// The time until which earlier rejections have used their budget.
    budget_used_until: Instant,
}

impl Limit {
    /// Charges a rejection to the budget, which is a token bucket, and returns its delay.
    fn delay_rejection(&mut self, target: Duration) -> Duration {
        let now = Instant::now();
        let price = target.mul_f64(COST_PER_REJECTION as f64 / self.total as f64);
        let debt = self.budget_used_until.saturating_duration_since(now) + price;
        let debt = debt.min(REJECTION_BURST + REJECTION_DELAY_MAX);
        self.budget_used_until = now + debt;
        debt.saturating_sub(REJECTION_BURST)
    }
}

impl Overload {
    /// Creates the protection for a latency target. A target of zero disables it.
    pub fn new(target: Duration) -> Self {
        let detector = if target.is_zero() {
            None
        } else {
            Some(Detector::new(target))
        };
        Overload(Arc::new(Mutex::new(State {
            target,
            detector,
            total: Backlog::default(),
            submitted: 0,
            flows: HashMap::new(),
            limit: None,
        })))
    }

    /// Returns a permit for an append that has just arrived.
    ///
    /// # Errors
    /// The node is overloaded, and the flow exceeds its share.
    pub fn try_admit(&self, flow: Flow) -> Result<Permit, Rejected> {
        let mut state = self.0.lock();
        let target = state.target;
        let Some((limit, usage)) = state.enforce(&flow) else {
            return Ok(self.permit(&mut state, flow));
        };
        usage.arrive();
        let delay = limit.delay_rejection(target);
        Err(Rejected { delay })
    }

    /// Returns a permit regardless of the limit, for a caller that observes [`Overload::must_wait`].
    pub fn admit(&self, flow: Flow) -> Permit {
        self.permit(&mut self.0.lock(), flow)
    }

    /// Returns true if the flow must not start another append. Nothing notifies the caller of a
    /// change, so it should ask again whenever one of its appends ends.
    pub fn must_wait(&self, flow: &Flow) -> bool {
        self.0.lock().enforce(flow).is_some()
    }

    /// Returns true while the backlog is limited.
    pub fn is_overloaded(&self) -> bool {
        let mut state = self.0.lock();
        state.lift_unused_limit();
        state.limit.is_some()
    }

    fn permit(&self, state: &mut State, flow: Flow) -> Permit {
        let usage = state.flows.entry(flow.clone()).or_default();
        let cost = usage.arrive();
        for backlog in [&mut usage.backlog, &mut state.total] {
            backlog.appends += 1;
            backlog.cost += cost;
        }
        Permit {
            overload: self.clone(),
            flow,
            cost,
            arrived: Instant::now(),
            stage: Stage::Receiving,
        }
    }
}

impl State {
    /// Returns the limit if it applies to the flow now, and records that it is still needed.
    fn enforce(&mut self, flow: &Flow) -> Option<(&mut Limit, &mut Usage)> {
        self.lift_unused_limit();
        let limit = self.limit.as_mut()?;
        if self.total.cost < limit.total || self.total.appends < BACKLOG_APPENDS_MIN {
            return None;
        }

        // Compute the share only while the limit is reached. Below it, every flow would be offered
        // all of the remainder.
        let now = Instant::now();
        if now >= limit.share_expires {
            let costs = self.flows.values().map(|usage| usage.backlog.cost);
            limit.share = fair_share(limit.total, costs.collect());
            limit.share_expires = now + SHARE_LIFETIME;
        }

        let usage = self.flows.get_mut(flow)?;
        if !usage.exceeds(limit.share) {
            return None;
        }
        if self.submitted >= SUBMITTED_COST_MIN {
            limit.enforced_at = now;
        }
        Some((limit, usage))
    }

    fn lift_unused_limit(&mut self) {
        let is_unused = |limit: &mut Limit| limit.enforced_at.elapsed() >= RECOVERY;
        if self.limit.take_if(is_unused).is_some() {
            self.flows.retain(|_, usage| usage.backlog.appends > 0);
            tracing::info!("no longer overloaded: all appends are accepted");
        }
    }

    /// Passes an append that is about to leave the backlog to the detector, and updates the limit.
    fn observe(&mut self, sample: Sample) {
        let Some(detector) = &mut self.detector else {
            return;
        };
        let Some(estimate) = detector.observe(sample, self.total.cost) else {
            return;
        };
        self.lift_unused_limit();
        let retained = (-estimate.interval.div_duration_f64(self.target)).exp();
        self.flows.retain(|_, usage| {
            usage.demand = (usage.demand as f64 * retained) as u64;
            usage.backlog.appends > 0 || usage.demand > 0
        });

        let total = estimate.backlog_at_target.max(BACKLOG_COST_MIN);
        let exceeds_limit = self.total.cost >= total && self.total.appends >= BACKLOG_APPENDS_MIN;
        let is_loaded = self.submitted >= SUBMITTED_COST_MIN;
        if let Some(limit) = &mut self.limit {
            limit.total = total;
        } else if estimate.has_standing_queue && exceeds_limit && is_loaded {
            tracing::warn!(
                appends_in_flight = self.total.appends,
                "overloaded: appends exceed `append_latency_target_ms`; rejecting the excess"
            );
            let now = Instant::now();
            self.limit = Some(Limit {
                total,
                share: total,
                share_expires: now,
                enforced_at: now,
                budget_used_until: now,
            });
        }
    }

    /// Changes the backlog of a flow that has a permit, and the total. Returns the flow's usage.
    fn update(&mut self, flow: &Flow, change: impl Fn(&mut Backlog)) -> &mut Usage {
        let usage = self.flows.get_mut(flow).expect("the flow has a permit");
        change(&mut usage.backlog);
        change(&mut self.total);
        usage
    }
}

/// Returns the max-min fair share of a limit: small flows keep what they have, and the others
/// divide the rest equally.
fn fair_share(limit: u64, mut costs: Vec<u64>) -> u64 {
    costs.sort_unstable();
    let mut remaining = limit;
    let mut flows = costs.len().max(1) as u64;
    for cost in costs {
        if flows == 1 || cost >= remaining / flows {
            break;
        }
        remaining -= cost;
        flows -= 1;
    }
    remaining / flows
}

/// The place of one append in the backlog, released when dropped.
pub struct Permit {
    overload: Overload,
    flow: Flow,
    cost: u64,
    arrived: Instant,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Receiving,
    /// The append waits for its outcome. If it ends in this stage, it has timed out or its client
    /// has cancelled it.
    Submitted,
    Committed,
    /// The append failed for a reason that says nothing about the load.
    Failed,
}

impl Permit {
    /// Records that the append has been received completely, and has this size.
    pub fn submit(&mut self, bytes: usize) {
        let estimate = self.cost;
        let cost = APPEND_COST + bytes as u64;
        let correct = |backlog: &mut Backlog| backlog.cost = backlog.cost - estimate + cost;
        let mut state = self.overload.0.lock();
        state.submitted += cost;
        let usage = state.update(&self.flow, correct);
        usage.demand = usage.demand.saturating_add(cost).saturating_sub(estimate);
        usage.latest_bytes = bytes as u64;
        self.cost = cost;
        self.stage = Stage::Submitted;
    }

    /// Removes the upload of a large append from its latency, because a slow network says nothing
    /// about this node's load. Its wait for memory still counts. Call it after [`Permit::submit`].
    ///
    /// A small append arrives in one piece, so all of its time counts, including that in the queues
    /// of its connection.
    pub fn exclude_upload(&mut self, waited_for_memory: Duration) {
        if self.cost > SMALL_APPEND_COST_MAX {
            let now = Instant::now();
            self.arrived = now.checked_sub(waited_for_memory).unwrap_or(now);
        }
    }

    /// Releases the permit of an append for which the log has returned this result.
    pub fn finish<T>(mut self, result: &Result<T, Failure>) {
        assert_eq!(
            self.stage,
            Stage::Submitted,
            "only submitted appends finish"
        );
        self.stage = match result {
            Ok(_) => Stage::Committed,
            Err(Failure::TimedOut(_) | Failure::Overloaded) => Stage::Submitted,
            Err(_) => Stage::Failed,
        };
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let cost = self.cost;
        let sample = Sample {
            cost,
            latency: self.arrived.elapsed(),
            is_committed: self.stage == Stage::Committed,
        };
        let mut state = self.overload.0.lock();
        match self.stage {
            Stage::Submitted | Stage::Committed => state.observe(sample),
            Stage::Receiving | Stage::Failed => {}
        }
        if self.stage != Stage::Receiving {
            state.submitted -= cost;
        }
        let usage = state.update(&self.flow, |backlog| {
            backlog.appends -= 1;
            backlog.cost -= cost;
        });
        if usage.backlog.appends == 0 && state.limit.is_none() {
            state.flows.remove(&self.flow);
        }
    }
}

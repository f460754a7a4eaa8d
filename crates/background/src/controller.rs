//! Chooses the share of background work from the latency of foreground work.
//!
//! No fixed latency target suits both a local SSD and a network disk in another zone. So the target
//! is relative to a *baseline*, the latency that the same node has without background work. The
//! baseline is learned whenever no background work runs. If background work never stops, the
//! controller *probes*: it holds the share at its minimum for a few seconds and measures then.
//! A baseline from a heavier load is replaced as soon as requests are much faster, and is measured
//! again when the [throughput](Throughput) of writes is much lower.
//!
//! Some work runs on all nodes at once, and each node's part slows the writes of the others. A node that
//! measured its baseline alone would then accept more latency, and the others would follow. During such
//! *cluster-wide work*, the nodes probe at the same times, and do not raise their baselines in between.
//!
//! Time is divided into windows. After each, the share is multiplied by a factor that depends on how
//! many requests were slow. The controller has no task and no clock: its caller passes the time.

use std::num::NonZero;
use std::time::Duration;

use tokio::time::Instant;

use crate::latency::Latency;
use crate::throughput::Throughput;

/// The interval at which the share is adjusted.
const WINDOW: Duration = Duration::from_millis(100);

/// The share with which background work starts on a busy node.
const SHARE_INITIAL: f64 = 0.02;

/// After a window without slow requests, the natural logarithm of the share grows by this much. The
/// share then doubles in about four windows.
const GAIN: f64 = 0.2;
/// The most that one window lowers the logarithm of the share: it is halved.
const DECREASE_MAX: f64 = std::f64::consts::LN_2;

/// The time for which background work still has effects after its last step. Its consumers have
/// buffers, and may run on the same machine or disk.
const SETTLE: Duration = Duration::from_secs(2);
/// The time for which a probe measures, after it has settled.
const MEASURE: Duration = Duration::from_secs(2);
/// An older baseline is measured again, because the foreground load may have changed.
const BASELINE_AGE_MAX: Duration = Duration::from_secs(120);
/// The shortest time from one probe to the next that is started for a missing or old baseline.
const PROBE_INTERVAL_MIN: Duration = Duration::from_secs(20);

/// The time from the start of cluster-wide work to its first probe, and between its probes. A higher
/// foreground load can throttle the work for this long. An earlier probe would measure the first steps
/// of a scrub, a purge of the log and a flush, which cannot be paused.
const JOINT_PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of a [`Budget`](crate::Budget).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    /// The factor by which background work may raise foreground latency. At least 1.
    pub tolerance: f64,
    /// The share that background work always gets, in seconds of work per second. Above 0.
    pub share_min: f64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            tolerance: 1.25,
            share_min: 0.005,
        }
    }
}

/// A latency that foreground work sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// The time from the arrival of a client's write in this node's log until it is applied here.
    /// On a follower it includes the leader's commit, and is what live subscribers wait for. Writes
    /// of background work, such as checkpoints, must not be reported: it would protect itself.
    Write,
    /// The time that a short read takes.
    Read,
}

impl Signal {
    /// All signals, in the order of their discriminants.
    pub const ALL: [Signal; 2] = [Signal::Write, Signal::Read];

    /// Returns the label of the signal in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Signal::Write => "write",
            Signal::Read => "read",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The share follows the latency.
    Adapting,
    /// A probe waits at the minimum share until the effects of earlier steps are over.
    Settling { until: Instant },
    /// A probe learns the baseline at the minimum share.
    Measuring { until: Instant },
}

/// Work that all nodes have started at the same time.
struct ClusterWideWork {
    /// The number of such tasks on this node. At least 1.
    tasks: usize,
    /// The time at which all nodes start their next probe.
    next_probe: Instant,
}

/// The state of the control loop.
pub(crate) struct Controller {
    settings: Settings,
    share_max: f64,
    /// The share outside of probes.
    share: f64,
    phase: Phase,
    latencies: [Latency; Signal::ALL.len()],
    throughput: Throughput,
    window_start: Instant,
    /// The time that steps took in this window.
    work: Duration,
    /// True if a step had to wait in this window.
    was_throttled: bool,
    /// True if the node limited appends in this window.
    was_overloaded: bool,
    /// The moving average of the share that steps really used.
    usage: f64,
    last_demand: Option<Instant>,
    /// The time since which the share is close to its minimum.
    near_min_since: Option<Instant>,
    last_probe: Option<Instant>,
    cluster_wide: Option<ClusterWideWork>,
}

impl Controller {
    pub(crate) fn new(settings: Settings, now: Instant) -> Controller {
        assert!(settings.tolerance >= 1.0, "{settings:?}");
        assert!(settings.share_min > 0.0, "{settings:?}");
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Controller {
            settings,
            // Steps also wait for the disk, so more of them than processors can be useful.
            share_max: (2.0 * processors as f64).max(settings.share_min),
            share: SHARE_INITIAL.max(settings.share_min),
            phase: Phase::Adapting,
            latencies: Signal::ALL.map(|_| Latency::new()),
            throughput: Throughput::default(),
            window_start: now,
            work: Duration::ZERO,
            was_throttled: false,
            was_overloaded: false,
            usage: 0.0,
            last_demand: None,
            near_min_since: None,
            last_probe: None,
            cluster_wide: None,
        }
    }

    /// Returns the current share, or `None` if the node is idle and there is no limit.
    pub(crate) fn share(&self) -> Option<f64> {
        self.protected().next()?;
        match self.phase {
            Phase::Adapting => Some(self.share),
            Phase::Settling { .. } | Phase::Measuring { .. } => Some(self.settings.share_min),
        }
    }

    /// Returns the 99th percentile of a signal without background work, in seconds.
    pub(crate) fn baseline_p99(&self, signal: Signal) -> Option<f64> {
        self.latencies[signal as usize].baseline_quantile(0.99)
    }

    /// Records the latency of foreground work.
    pub(crate) fn record_latency(&mut self, signal: Signal, latency: Duration) {
        self.latencies[signal as usize].record(latency);
    }

    /// Records a batch of clients' writes.
    pub(crate) fn record_write(&mut self, latency: Duration, events: usize) {
        self.record_latency(Signal::Write, latency);
        self.throughput.record(events);
    }

    /// Records that a step has ended, and how long it took.
    pub(crate) fn record_work(&mut self, took: Duration, now: Instant) {
        self.work += took;
        self.last_demand = Some(now);
    }

    /// Records that a step is waiting for the budget.
    pub(crate) fn record_throttling(&mut self, now: Instant) {
        self.was_throttled = true;
        self.last_demand = Some(now);
    }

    /// Records that an append was rejected or held back because the node is overloaded.
    pub(crate) fn record_overload(&mut self) {
        self.was_overloaded = true;
    }

    /// Records that a task has started, and that the other nodes have started theirs now too.
    pub(crate) fn start_cluster_wide_work(&mut self, now: Instant) {
        let tasks = self.cluster_wide.as_ref().map_or(0, |work| work.tasks);
        self.cluster_wide = Some(ClusterWideWork {
            tasks: tasks + 1,
            next_probe: now + JOINT_PROBE_INTERVAL,
        });
    }

    /// Records that such a task has ended.
    pub(crate) fn end_cluster_wide_work(&mut self) {
        let work = self.cluster_wide.as_mut().expect("the work was started");
        work.tasks -= 1;
        if work.tasks == 0 {
            self.cluster_wide = None;
        }
    }

    /// Ends the current window if it is over. Call it before any other method.
    pub(crate) fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.window_start);
        if elapsed < WINDOW {
            return;
        }
        for latency in &mut self.latencies {
            latency.update_activity(elapsed);
        }
        let used = self.work.div_duration_f64(elapsed);
        self.usage += (used - self.usage) / 4.0;

        // Learn the baseline if nothing disturbs it. Otherwise compare the window with it.
        let has_demand = self.last_demand.is_some_and(|at| now - at < SETTLE);
        if has_demand || self.cluster_wide.is_some() {
            self.start_joint_probe_if_due(now);
            self.control(now);
            self.lower_outdated_baselines(elapsed);
        } else {
            self.learn(now);
            self.phase = Phase::Adapting;
            self.near_min_since = None;
            self.share = self.share.max(SHARE_INITIAL).min(self.share_max);
        }

        // Rejections hold latency constant, so it no longer shows what background work costs.
        if self.was_overloaded {
            self.share = self.settings.share_min;
        }

        // Start the next window.
        for latency in &mut self.latencies {
            latency.clear_window();
        }
        self.throughput.end_window();
        self.window_start = now;
        self.work = Duration::ZERO;
        self.was_throttled = false;
        self.was_overloaded = false;
    }

    /// Evaluates a window in which there was background work.
    fn control(&mut self, now: Instant) {
        if self.share().is_none() {
            // Steps run without a limit, so whatever a probe measured now would be wrong.
            self.phase = Phase::Adapting;
            self.near_min_since = None;
            return;
        }
        match self.phase {
            Phase::Settling { until } if now >= until => self.start_measuring(now),
            Phase::Settling { .. } => {}
            Phase::Measuring { until } => {
                self.learn(now);
                if now >= until {
                    self.phase = Phase::Adapting;
                    self.last_probe = Some(now);
                }
            }
            Phase::Adapting if self.is_past_peak(now) => {
                self.latencies[Signal::Write as usize].discard_baseline();
                self.throughput = Throughput::default();
                self.reset_share();
                let until = now + SETTLE;
                self.phase = Phase::Settling { until };
            }
            Phase::Adapting if self.needs_probe(now) => {
                let until = now + SETTLE;
                self.phase = Phase::Settling { until };
            }
            Phase::Adapting => {
                self.adjust_share();
                // During cluster-wide work, the other nodes may be what keeps the latency high.
                if self.cluster_wide.is_none() {
                    self.probe_if_stuck_at_minimum(now);
                }
            }
        }
    }

    /// Replaces the baselines that were measured under a heavier load.
    fn lower_outdated_baselines(&mut self, elapsed: Duration) {
        for signal in Signal::ALL {
            if self.latencies[signal as usize].lower_outdated_baseline(elapsed) {
                // The new baseline includes the effect of the current share. If that is large, the
                // next windows are much faster again, and replace it once more.
                self.reset_share();
            }
        }
    }

    /// Gives up a share that was reached with an outdated baseline.
    fn reset_share(&mut self) {
        self.share = self.share.min(SHARE_INITIAL).max(self.settings.share_min);
    }

    /// Starts a probe if the other nodes start theirs now.
    fn start_joint_probe_if_due(&mut self, now: Instant) {
        let Some(work) = &mut self.cluster_wide else {
            return;
        };
        if now < work.next_probe {
            return;
        }
        // The schedule is kept even if this node is late, because the others keep it.
        while work.next_probe <= now {
            work.next_probe += JOINT_PROBE_INTERVAL;
        }
        let until = now + SETTLE;
        self.phase = Phase::Settling { until };
    }

    fn learn(&mut self, now: Instant) {
        for latency in &mut self.latencies {
            latency.learn(now);
        }
        self.throughput.learn(now);
    }

    fn start_measuring(&mut self, now: Instant) {
        let until = now + MEASURE;
        self.phase = Phase::Measuring { until };
        self.near_min_since = None;
    }

    /// Returns the latencies that the share depends on now.
    fn protected(&self) -> impl Iterator<Item = &Latency> {
        self.latencies.iter().filter(|latency| latency.is_active())
    }

    fn has_just_probed(&self, now: Instant) -> bool {
        self.last_probe
            .is_some_and(|at| now - at < PROBE_INTERVAL_MIN)
    }

    /// True if the baseline of writes is from a peak that is over, and this node may measure it again.
    fn is_past_peak(&self, now: Instant) -> bool {
        self.throughput.has_fallen() && self.cluster_wide.is_none() && !self.has_just_probed(now)
    }

    /// True if protected work has no recent baseline.
    fn needs_probe(&self, now: Instant) -> bool {
        let lacks_baseline = self.protected().any(|latency| {
            let age = latency.baseline_age(now);
            age.is_none_or(|age| age > BASELINE_AGE_MAX)
        });
        lacks_baseline && !self.has_just_probed(now)
    }

    /// Moves the share towards the value at which the pressure is 1.
    fn adjust_share(&mut self) {
        let tolerance = self.settings.tolerance;
        let pressures = self
            .protected()
            .filter_map(|latency| latency.pressure(tolerance));
        let Some(pressure) = pressures.reduce(f64::max) else {
            return;
        };
        let change = (GAIN * (1.0 - pressure)).max(-DECREASE_MAX);

        // A share that is not used up has no effect. Do not raise it further, and lower it from
        // the level that is used.
        let effective = if self.was_throttled {
            self.share
        } else if change < 0.0 {
            self.share.min(2.0 * self.usage)
        } else {
            return;
        };
        self.share = (effective * change.exp()).clamp(self.settings.share_min, self.share_max);
    }

    /// If throttling does not bring the latency down, its cause is something else, such as more
    /// foreground load. The baseline is then out of date.
    fn probe_if_stuck_at_minimum(&mut self, now: Instant) {
        if self.share > 2.0 * self.settings.share_min {
            self.near_min_since = None;
            return;
        }
        let since = *self.near_min_since.get_or_insert(now);
        if now - since >= SETTLE {
            self.start_measuring(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node whose commit latency is a function of the share that background work uses.
    struct Simulation {
        controller: Controller,
        now: Instant,
        /// The share that background work would use without a limit.
        demand: f64,
        /// The events of each commit.
        events: usize,
    }

    impl Simulation {
        fn new() -> Simulation {
            let now = Instant::now();
            Simulation {
                controller: Controller::new(Settings::default(), now),
                now,
                demand: 0.0,
                events: 1,
            }
        }

        /// Returns the share that was used in each window of these seconds.
        fn run(&mut self, seconds: u32, millis: impl Fn(f64) -> f64) -> Vec<f64> {
            let windows = 0..seconds * 10;
            windows.map(|_| self.run_window(&millis)).collect()
        }

        /// Runs 100 commits. Their latencies are spread evenly from half of `millis(share used)` to
        /// all of it. Returns the share that was used.
        fn run_window(&mut self, millis: impl Fn(f64) -> f64) -> f64 {
            let share = self.controller.share().unwrap_or(f64::INFINITY);
            let used = share.min(self.demand);
            if self.demand > 0.0 {
                self.controller.record_work(WINDOW.mul_f64(used), self.now);
            }
            if self.demand > share {
                self.controller.record_throttling(self.now);
            }
            for commit in 1..=100 {
                let seconds = millis(used) / 1e3 * (0.5 + f64::from(commit) / 200.0);
                let latency = Duration::from_secs_f64(seconds);
                self.controller.record_write(latency, self.events);
            }
            self.now += WINDOW;
            self.controller.advance(self.now);
            used
        }
    }

    /// The latency doubles for each share of 0.2, so a quarter more is reached at 0.05.
    fn contended(share: f64) -> f64 {
        4.0 * (1.0 + 5.0 * share)
    }

    fn mean(shares: &[f64]) -> f64 {
        shares.iter().sum::<f64>() / shares.len() as f64
    }

    #[track_caller]
    fn assert_near_tolerance(shares: &[f64]) {
        let mean = mean(shares);
        assert!((0.04..0.08).contains(&mean), "mean share {mean}");
        assert!(shares.iter().all(|share| contended(*share) < 6.0));
    }

    #[test]
    fn the_share_settles_where_latency_reaches_the_tolerance() {
        let mut node = Simulation::new();
        node.run(5, contended);
        node.demand = 2.0;
        assert_near_tolerance(&node.run(60, contended));
    }

    #[test]
    fn work_that_does_not_affect_latency_gets_all_it_wants() {
        let mut node = Simulation::new();
        node.run(5, |_| 4.0);
        node.demand = 1.5;
        let shares = node.run(10, |_| 4.0);
        assert!(shares[30..].iter().all(|share| *share == 1.5), "{shares:?}");
    }

    #[test]
    fn a_node_without_foreground_work_has_no_limit() {
        let mut node = Simulation::new();
        assert_eq!(node.controller.share(), None);
        node.run(1, contended);
        assert!(node.controller.share().is_some());
        node.controller
            .advance(node.now + Duration::from_millis(400));
        assert_eq!(node.controller.share(), None);
    }

    #[test]
    fn foreground_work_that_starts_later_gets_a_baseline_from_a_probe() {
        let mut node = Simulation::new();
        node.demand = 2.0;
        let probing = node.run(6, contended);
        assert!(probing[1..40].iter().all(|share| *share == 0.005));
        assert_near_tolerance(&node.run(30, contended));
    }

    #[test]
    fn latency_with_another_cause_does_not_throttle_for_long() {
        let mut node = Simulation::new();
        node.run(5, |_| 4.0);
        node.demand = 1.0;
        let shares = node.run(15, |_| 40.0);
        assert!(shares.iter().all(|share| *share >= 0.005), "{shares:?}");
        assert_eq!(shares.last(), Some(&1.0));
    }

    /// Runs three nodes whose latency depends on the work of all of them. Each reaches the tolerance at
    /// another total share. Returns the total share of each window after the first minute.
    fn run_three_nodes(is_announced: bool) -> Vec<f64> {
        let mut nodes = [(); 3].map(|()| Simulation::new());
        for node in &mut nodes {
            node.run(5, contended);
            if is_announced {
                node.controller.start_cluster_wide_work(node.now);
            }
            node.demand = 2.0;
        }

        let mut shares = [0.0; 3];
        let mut totals = Vec::new();
        for _ in 0..6_000 {
            for (index, node) in nodes.iter_mut().enumerate() {
                let others = shares.iter().sum::<f64>() - shares[index];
                let sensitivity = 1.0 + index as f64 / 4.0;
                let millis = |own| contended((own + others) * sensitivity);
                shares[index] = node.run_window(millis);
            }
            totals.push(shares.iter().sum());
        }
        totals.split_off(600)
    }

    #[test]
    fn nodes_that_work_at_the_same_time_do_not_raise_each_others_baselines() {
        let announced = mean(&run_three_nodes(true));
        assert!((0.04..0.1).contains(&announced), "{announced}");

        // Otherwise each node takes the work of the others for foreground load.
        let unannounced = mean(&run_three_nodes(false));
        assert!(unannounced > 2.0 * announced, "{unannounced}");
    }

    #[test]
    fn a_higher_load_throttles_cluster_wide_work_until_the_next_joint_probe() {
        let mut node = Simulation::new();
        node.run(5, |_| 4.0);
        node.controller.start_cluster_wide_work(node.now);
        node.demand = 1.0;
        node.run(20, |_| 4.0);

        // The first probe runs from 60 to 64 seconds after the start.
        let shares = node.run(60, |_| 40.0);
        assert!(shares[30..430].iter().all(|share| *share == 0.005));
        assert_eq!(shares.last(), Some(&1.0));

        node.controller.end_cluster_wide_work();
        let shares = node.run(15, |_| 400.0);
        assert_eq!(shares.last(), Some(&1.0), "the node probes alone again");
    }

    #[track_caller]
    fn assert_throttled(shares: &[f64]) {
        assert!(shares.iter().all(|share| *share < 0.12), "{shares:?}");
        assert!(mean(shares) > 0.03, "{shares:?}");
    }

    #[test]
    fn a_baseline_from_saturation_does_not_admit_work_that_starts_after_the_peak() {
        for saturated in [10.0, 100.0] {
            for calm_seconds in [0, 1, 3] {
                let mut node = Simulation::new();
                node.run(5, |_| saturated);
                node.run(calm_seconds, contended);
                node.demand = 2.0;
                assert_throttled(&node.run(60, contended));

                // The next probe removes the effect of the first steps from the baseline.
                node.run(70, contended);
                assert_near_tolerance(&node.run(30, contended));
            }
        }
    }

    #[test]
    fn a_lower_throughput_ends_a_peak_even_if_the_latency_stays() {
        // Requests that the node cannot keep up with queue in the clients, where it does not see them.
        let capped = |share: f64| contended(share).min(5.5);
        let mut node = Simulation::new();
        node.events = 10;
        node.run(5, |_| 5.5);
        node.events = 5;
        node.demand = 2.0;
        assert_throttled(&node.run(60, capped));
    }

    #[test]
    fn an_occasional_large_append_is_not_a_peak() {
        let mut node = Simulation::new();
        for window in 0..600 {
            if window == 50 {
                node.demand = 1.0;
            }
            node.events = if window % 10 == 0 { 20 } else { 1 };
            let share = node.run_window(|_| 4.0);
            assert!(window < 80 || share == 1.0, "{share} in window {window}");
        }
    }

    #[test]
    fn throughput_that_fluctuates_does_not_starve_background_work() {
        let mut node = Simulation::new();
        node.run(5, |_| 4.0);
        node.demand = 1.0;
        let mut shares = Vec::new();
        for second in 0..600 {
            node.events = if second % 2 == 0 { 10 } else { 1 };
            shares.extend(node.run(1, |_| 4.0));
        }
        assert!(mean(&shares) > 0.7, "{}", mean(&shares));
    }

    #[test]
    fn a_baseline_from_saturation_does_not_outlast_an_idle_period() {
        let mut node = Simulation::new();
        node.run(5, |_| 100.0);
        node.now += Duration::from_secs(1);
        node.controller.advance(node.now);
        node.demand = 2.0;
        let shares = node.run(20, contended);
        assert_eq!(shares[0], 2.0, "the node was idle");
        assert_throttled(&shares[1..]);
    }

    #[test]
    fn running_work_is_throttled_within_a_second_after_a_peak() {
        for phase in 0..4 {
            let mut node = Simulation::new();
            node.demand = 2.0;
            node.run(15, |_| 100.0);
            for _ in 0..phase {
                assert_eq!(node.run_window(|_| 100.0), 2.0);
            }
            assert_throttled(&node.run(20, contended)[10..]);
        }
    }

    #[test]
    fn running_work_is_throttled_within_a_second_when_the_load_rises() {
        let mut node = Simulation::new();
        node.run(5, |_| 4.0);
        node.demand = 2.0;
        assert_eq!(node.run(10, |_| 4.0).last(), Some(&2.0));
        let shares = node.run(3, |share| 3.0 * contended(share));
        assert!(
            shares[10..].iter().all(|share| *share <= 0.01),
            "{shares:?}"
        );
    }

    #[test]
    fn latency_that_fluctuates_is_not_a_lower_load() {
        let mut node = Simulation::new();
        for second in 0..60 {
            if second == 6 {
                node.demand = 1.0;
            }
            let millis = if second % 2 == 0 { 4.0 } else { 5.5 };
            let shares = node.run(1, |_| millis);
            assert!(second < 10 || mean(&shares) == 1.0, "{shares:?}");
        }
    }

    #[test]
    fn a_node_that_rejects_appends_allows_only_the_minimum() {
        let mut node = Simulation::new();
        node.run(5, |_| 250.0);
        node.demand = 2.0;
        node.run(10, |_| 250.0);
        node.controller.record_overload();
        assert_eq!(node.run(1, |_| 250.0)[..2], [2.0, 0.005]);
    }

    #[test]
    fn an_unused_share_does_not_delay_the_response_to_pressure() {
        let mut node = Simulation::new();
        node.run(5, |_| 4.0);
        node.demand = 2.0;
        node.run(10, |_| 4.0);

        // A consumer reads little, but what it does with the events is expensive.
        let amplified = |share: f64| contended(5.0 * share);
        node.demand = 0.04;
        node.run(3, |_| 4.0);
        let shares = node.run(1, amplified);
        assert!(shares[3] <= 0.011, "{shares:?}");
    }
}

//! Tests against a model of a cluster: a queue that commits a fixed number of appends per step.

use std::collections::VecDeque;

use super::*;

const TARGET: Duration = Duration::from_millis(250);
const STEP: Duration = Duration::from_millis(10);
const STEPS_PER_SECOND: usize = 100;
/// Appends that the model commits per step.
const CAPACITY: usize = 100;
const APPEND_BYTES: usize = 1024;

fn account(name: &str) -> Flow {
    Flow::Single(Sender::Account(name.into()))
}

struct Model {
    overload: Overload,
    queue: VecDeque<Permit>,
    /// Appends that are committed per step.
    capacity: usize,
    /// The time after which clients cancel an append.
    deadline: Duration,
    results: Results,
}

#[derive(Debug, Default)]
struct Results {
    committed: usize,
    cancelled: usize,
    rejected: HashMap<Flow, usize>,
    latency_max: Duration,
    /// The longest delay of a rejection.
    delay_max: Duration,
}

impl Model {
    fn new(target: Duration) -> Self {
        Model {
            overload: Overload::new(target),
            queue: VecDeque::new(),
            capacity: CAPACITY,
            deadline: Duration::MAX,
            results: Results::default(),
        }
    }

    fn offer(&mut self, flow: &Flow, appends: usize, bytes: usize) {
        for _ in 0..appends {
            match self.overload.try_admit(flow.clone()) {
                Ok(permit) => self.enqueue(permit, bytes),
                Err(Rejected { delay }) => {
                    *self.results.rejected.entry(flow.clone()).or_default() += 1;
                    self.results.delay_max = self.results.delay_max.max(delay);
                }
            }
        }
    }

    fn enqueue(&mut self, mut permit: Permit, bytes: usize) {
        permit.submit(bytes);
        self.queue.push_back(permit);
    }

    async fn step(&mut self) {
        tokio::time::advance(STEP).await;
        let deadline = self.deadline;
        let is_late = |permit: &Permit| permit.arrived.elapsed() > deadline;
        while self.queue.front().is_some_and(is_late) {
            self.queue.pop_front();
            self.results.cancelled += 1;
        }
        for permit in self.queue.drain(..self.capacity.min(self.queue.len())) {
            self.results.committed += 1;
            self.results.latency_max = self.results.latency_max.max(permit.arrived.elapsed());
            permit.finish(&Ok(()));
        }
    }

    /// Calls `load` before each step, and returns the results of these seconds.
    async fn run(&mut self, seconds: usize, load: impl Fn(&mut Model)) -> Results {
        for _ in 0..seconds * STEPS_PER_SECOND {
            load(self);
            self.step().await;
        }
        std::mem::take(&mut self.results)
    }
}

/// Returns the load of one account, as a percentage of the capacity.
fn percent(percent: usize) -> impl Fn(&mut Model) {
    move |model| model.offer(&account("app"), CAPACITY * percent / 100, APPEND_BYTES)
}

#[tokio::test(start_paused = true)]
async fn overload_keeps_the_throughput_and_bounds_the_latency() {
    let mut model = Model::new(TARGET);
    let onset = model.run(4, percent(300)).await;
    assert!(onset.latency_max < Duration::from_secs(3), "{onset:?}");

    let steady = model.run(5, percent(300)).await;
    assert_eq!(steady.committed, 5 * STEPS_PER_SECOND * CAPACITY);
    assert!(steady.latency_max <= TARGET + 2 * STEP, "{steady:?}");
    assert!(model.overload.is_overloaded());
}

#[tokio::test(start_paused = true)]
async fn the_limit_follows_the_capacity() {
    let mut model = Model::new(TARGET);
    model.run(4, percent(300)).await;
    for capacity in [CAPACITY / 2, CAPACITY * 2] {
        model.capacity = capacity;
        model.run(2, percent(300)).await;
        let steady = model.run(1, percent(300)).await;
        assert_eq!(steady.committed, STEPS_PER_SECOND * capacity);
        assert!(steady.latency_max <= TARGET + 2 * STEP, "{steady:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_is_lifted_after_the_overload() {
    let mut model = Model::new(TARGET);
    model.run(4, percent(300)).await;
    model.run(4, percent(50)).await;
    assert!(!model.overload.is_overloaded());

    model.run(1, percent(0)).await;
    let state = model.overload.0.lock();
    assert_eq!(state.total, Backlog::default());
    assert_eq!(state.submitted, 0);
    assert!(state.flows.is_empty());
}

/// Opens calls that never send their append.
fn stalled_calls(model: &Model) -> Vec<Permit> {
    let calls = 0..10_000;
    Vec::from_iter(calls.map(|_| model.overload.admit(account("app"))))
}

#[tokio::test(start_paused = true)]
async fn slow_and_stalled_uploads_are_not_overload() {
    let mut model = Model::new(TARGET);
    let _stalled = stalled_calls(&model);
    for _ in 0..10 {
        let upload = model.overload.try_admit(account("app")).expect("admitted");
        tokio::time::advance(2 * TARGET).await;
        model.enqueue(upload, 32 * 1024);
        model.step().await;
        assert!(!model.overload.is_overloaded());
    }
}

#[tokio::test(start_paused = true)]
async fn large_appends_are_slow_if_they_wait_for_memory_but_not_if_their_upload_is() {
    for (waited_for_memory, is_overload) in [(Duration::ZERO, false), (2 * TARGET, true)] {
        let model = Model::new(TARGET);
        let _stalled = stalled_calls(&model);
        for _ in 0..10 {
            let Ok(mut upload) = model.overload.try_admit(account("uploader")) else {
                break;
            };
            tokio::time::advance(2 * TARGET).await;
            upload.submit(600 * 1024);
            upload.exclude_upload(waited_for_memory);
            upload.finish(&Ok(()));
            if model.overload.is_overloaded() {
                break;
            }
        }
        assert_eq!(model.overload.is_overloaded(), is_overload);
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_do_not_prolong_an_overload() {
    let mut model = Model::new(TARGET);
    model.run(4, percent(300)).await;
    let _stalled = stalled_calls(&model);
    model.run(4, percent(10)).await;
    let later = model.run(1, percent(10)).await;
    assert!(later.rejected.is_empty(), "{later:?}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_not_rejected() {
    let mut model = Model::new(TARGET);
    model.run(1, percent(50)).await;
    let two_seconds_of_work = 2 * STEPS_PER_SECOND * CAPACITY;
    model.offer(&account("app"), two_seconds_of_work, APPEND_BYTES);
    let results = model.run(5, percent(50)).await;
    assert!(results.latency_max > 4 * TARGET, "{results:?}");
    assert!(results.rejected.is_empty(), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stall_causes_no_rejections() {
    let mut model = Model::new(TARGET);
    model.run(1, percent(80)).await;

    // An election: one append ends with an unknown outcome, and then nothing is committed.
    model.capacity = 0;
    let first_second = model.run(1, percent(80)).await;
    let in_flight = model.queue.pop_front().expect("appends are waiting");
    in_flight.finish::<()>(&Err(Failure::TimedOut(String::new())));
    let second_second = model.run(1, percent(80)).await;

    model.capacity = CAPACITY;
    let afterwards = model.run(10, percent(80)).await;
    for results in [first_second, second_second, afterwards] {
        assert!(results.rejected.is_empty(), "{results:?}");
    }
    assert!(model.queue.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_small_backlog_on_a_slow_disk_is_not_limited() {
    let few_large = (BACKLOG_APPENDS_MIN as usize - 1, 1024 * 1024);
    let many_small = (400, APPEND_BYTES);
    for (clients, bytes) in [few_large, many_small] {
        let mut model = Model::new(TARGET);
        model.capacity = 1;
        let closed_loop = |model: &mut Model| {
            model.offer(&account("app"), clients - model.queue.len(), bytes);
        };
        let results = model.run(5, closed_loop).await;
        assert!(results.latency_max > 2 * TARGET, "{results:?}");
        assert!(results.rejected.is_empty(), "{results:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn overload_is_detected_if_clients_cancel_their_appends() {
    let mut model = Model::new(TARGET);
    model.deadline = 2 * TARGET;
    let onset = model.run(4, percent(300)).await;
    assert!(onset.cancelled > 0);
    let steady = model.run(2, percent(300)).await;
    assert_eq!(steady.cancelled, 0);
}

#[tokio::test(start_paused = true)]
async fn a_flood_does_not_get_a_modest_account_rejected() {
    let mut model = Model::new(TARGET);
    let load = |model: &mut Model| {
        model.offer(&account("flood"), 3 * CAPACITY, APPEND_BYTES);
        model.offer(&account("modest"), CAPACITY / 20, APPEND_BYTES);
    };
    let results = model.run(8, load).await;
    assert_eq!(Vec::from_iter(results.rejected.keys()), [&account("flood")]);
}

#[tokio::test(start_paused = true)]
async fn a_modest_account_is_not_rejected_for_waiting_behind_many_floods() {
    let mut model = Model::new(TARGET);
    let floods = Vec::from_iter((0..30).map(|number| account(&format!("flood-{number}"))));
    let load = |model: &mut Model| {
        for flood in &floods {
            model.offer(flood, CAPACITY / 10, APPEND_BYTES);
        }
        model.offer(&account("modest"), CAPACITY / 100, APPEND_BYTES);
    };
    let onset = model.run(5, load).await;
    assert_eq!(onset.rejected.get(&account("modest")), None);
    let steady = model.run(1, load).await;
    assert_eq!(steady.rejected.get(&account("modest")), None);
    assert!(steady.latency_max <= 2 * TARGET, "{steady:?}");
}

#[tokio::test(start_paused = true)]
async fn calls_that_arrive_together_are_limited_before_their_size_is_known() {
    const BYTES: usize = 100 * APPEND_BYTES;
    let mut model = Model::new(TARGET);
    let floods = Vec::from_iter((0..30).map(|number| account(&format!("flood-{number}"))));
    let load = |model: &mut Model| {
        for flood in &floods {
            model.offer(flood, CAPACITY / 10, BYTES);
        }
    };
    model.run(5, load).await;

    // The clients pause until the backlog is gone. Then only the headers of many calls arrive.
    while !model.queue.is_empty() {
        model.step().await;
    }
    let calls = floods.iter().cycle().take(30_000);
    let admitted = calls.filter_map(|flood| model.overload.try_admit(flood.clone()).ok());
    let permits = Vec::from_iter(admitted);
    let appends_in_half_a_second = CAPACITY * STEPS_PER_SECOND / 2;
    assert!(permits.len() < appends_in_half_a_second);
}

#[tokio::test(start_paused = true)]
async fn rejections_are_delayed_only_above_their_budget() {
    for (load, delay) in [(120, Duration::ZERO), (300, REJECTION_DELAY_MAX)] {
        let mut model = Model::new(TARGET);
        model.run(8, percent(load)).await;
        let steady = model.run(1, percent(load)).await;
        assert!(!steady.rejected.is_empty());
        assert_eq!(steady.delay_max, delay, "at {load} %");
    }
}

#[tokio::test(start_paused = true)]
async fn shares_are_measured_in_bytes() {
    let mut model = Model::new(TARGET);
    let load = |model: &mut Model| {
        model.offer(&account("large"), 2 * CAPACITY, 100 * APPEND_BYTES);
        model.offer(&account("small"), CAPACITY * 6 / 10, APPEND_BYTES);
    };
    model.run(10, load).await;
    let steady = model.run(2, load).await;
    assert_eq!(Vec::from_iter(steady.rejected.keys()), [&account("large")]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_call_waits_and_does_not_displace_single_appends() {
    let mut model = Model::new(TARGET);
    let batch = Flow::Batch(Sender::Account("app".into()));
    let load = |model: &mut Model| {
        while model.queue.len() < 10_000 && !model.overload.must_wait(&batch) {
            let permit = model.overload.admit(batch.clone());
            model.enqueue(permit, APPEND_BYTES);
        }
        model.offer(&account("app"), CAPACITY / 20, APPEND_BYTES);
    };
    let onset = model.run(4, load).await;
    let steady = model.run(2, load).await;
    assert!(onset.rejected.is_empty() && steady.rejected.is_empty());
    assert_eq!(steady.committed, 2 * STEPS_PER_SECOND * CAPACITY);
    assert!(steady.latency_max <= TARGET + 3 * STEP, "{steady:?}");
}

/// Returns the flow of an account's calls with the header for system streams.
fn system_appends(name: &str) -> Flow {
    let mut headers = http::HeaderMap::new();
    let yes = http::HeaderValue::from_static("1");
    headers.insert(annals_proto::SYSTEM_APPEND, yes);
    calls::flow_of(Sender::Account(name.into()), &headers)
}

#[tokio::test(start_paused = true)]
async fn an_account_that_overloads_the_node_can_still_change_permissions() {
    let mut model = Model::new(TARGET);
    model.run(4, percent(300)).await;
    percent(300)(&mut model);

    let plain = calls::flow_of(Sender::Account("app".into()), &http::HeaderMap::new());
    assert!(model.overload.try_admit(plain).is_err());
    assert!(model.overload.try_admit(system_appends("app")).is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_header_for_system_streams_does_not_escape_the_limit() {
    let mut model = Model::new(TARGET);
    let flood = system_appends("app");
    let load = |model: &mut Model| model.offer(&flood, 3 * CAPACITY, APPEND_BYTES);
    model.run(4, load).await;
    let steady = model.run(2, load).await;
    assert!(steady.rejected.contains_key(&flood), "{steady:?}");
    assert!(steady.latency_max <= TARGET + 2 * STEP, "{steady:?}");
}

#[tokio::test(start_paused = true)]
async fn a_target_of_zero_disables_the_limit() {
    let mut model = Model::new(Duration::ZERO);
    let results = model.run(3, percent(300)).await;
    assert!(results.rejected.is_empty());
}

#[test]
fn small_flows_keep_what_they_have_and_the_others_divide_the_rest() {
    assert_eq!(fair_share(100, vec![]), 100);
    assert_eq!(fair_share(100, vec![500]), 100);
    assert_eq!(fair_share(100, vec![500, 10]), 90);
    assert_eq!(fair_share(100, vec![500, 10, 60]), 45);
    assert_eq!(fair_share(100, vec![10, 20]), 90);
}

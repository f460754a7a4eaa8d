//! Erasures in the states, results and failures of projections, on real nodes.

mod outputs;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use annals_client::erasures::{CopyStatus, Report, Request, Retry, State, Subject};
use annals_client::{Client, Expected, Lifetime, NewEvent, Projections};
use serde_json::{Value, json};

use crate::support::{Policy, Running, Serve, WAIT_TIMEOUT, free_ports, wait_ready};

/// The content that must disappear.
const SECRET: &str = "ada-7f3a@example.com";

const STATES: &str = "projection-states";

/// Returns a script that collects the values of its events. `source` includes the partitioning.
fn collecting(source: &str) -> String {
    format!(
        "{source}.when({{ $init: () => ({{ seen: [] }}), A(s, e) {{ s.seen.push(e.data.v); /* more */ }} }})"
    )
}

/// A script with one state for each stream of the category `user`.
fn by_stream() -> String {
    collecting("fromCategory('user').foreachStream()")
}

/// Adds statements to the handler of a script from [`collecting`].
fn and(script: &str, statements: &str) -> String {
    script.replace("/* more */", statements)
}

fn event(value: &str) -> NewEvent {
    NewEvent::new("A", true, json!({ "v": value, "k": "key" }).to_string())
}

fn row<'r>(copies: &'r [CopyStatus], kind: &str, name: &str) -> Option<&'r CopyStatus> {
    let mut rows = copies.iter();
    rows.find(|row| row.kind == kind && row.name == name)
}

#[track_caller]
fn assert_state(report: &Report, name: &str, expected: State) {
    let state = row(&report.copies, STATES, name).map(|row| row.state);
    assert_eq!(state, Some(expected), "{name}: {:#?}", report.copies);
}

async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !is_so().await {
        assert!(began.elapsed() < WAIT_TIMEOUT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

struct Fixture {
    nodes: Running,
    client: Client,
    admin: Client,
    projections: Projections,
}

impl Fixture {
    fn start(nodes: u16) -> Fixture {
        Fixture::of(Running::dev_with(Policy::WholeLog, nodes, &[]))
    }

    fn of(nodes: Running) -> Fixture {
        let client = Client::from_connection_string(&nodes.app_url()).expect("a valid address");
        let admin = Client::from_connection_string(&nodes.admin_url()).expect("a valid address");
        Fixture {
            nodes,
            admin,
            projections: client.projections(),
            client,
        }
    }

    async fn create(&self, name: &str, script: &str) {
        let lifetime = Lifetime::Continuous {
            name: name.into(),
            emit: script.contains("emit("),
            track_emitted_streams: false,
        };
        let created = self.projections.create(&lifetime, script).await;
        created.expect("created");
    }

    async fn append_event(&self, stream: &str, event: NewEvent) -> u64 {
        let appended = self.client.append(stream, Expected::Any, vec![event]).await;
        appended.expect("appended").position.expect("a position")
    }

    async fn append(&self, stream: &str, value: &str) -> u64 {
        self.append_event(stream, event(value)).await
    }

    /// Appends three events to `user-1` and one to `user-2`, and waits for these projections. Returns the
    /// position of the second event, which has the secret.
    async fn fill(&self, names: &[&str]) -> u64 {
        self.append("user-1", "a").await;
        let secret = self.append("user-1", SECRET).await;
        self.append("user-2", "other").await;
        let last = self.append("user-1", "b").await;
        if !names.is_empty() {
            self.wait(names, last).await;
        }
        secret
    }

    async fn wait(&self, names: &[&str], position: u64) {
        let has_arrived = async || self.projections.wait(names, position).await.is_ok();
        until("the projections have caught up", has_arrived).await;
    }

    async fn state(&self, name: &str, partition: &str) -> Value {
        let state = self.projections.state(name, partition).await;
        state.expect("a state")
    }

    async fn seen(&self, name: &str, partition: &str) -> Value {
        self.state(name, partition).await["seen"].clone()
    }

    fn partitions(&self, name: &str) -> Vec<Value> {
        let listed = self
            .nodes
            .run(&["projection", "state", "--all", name, "-o", "json"]);
        let lines = listed.exits(0).lines();
        lines.iter().map(|line| line["partition"].clone()).collect()
    }

    async fn generation(&self, name: &str) -> u32 {
        let described = self.projections.describe(name).await;
        described.expect("described").generation
    }

    async fn warning(&self, name: &str) -> String {
        let info = self.projections.info(name).await;
        info.expect("it exists").warning
    }

    /// Returns the data of a stream's events, without the placeholders of erased ones.
    fn data(&self, stream: &str) -> Vec<Value> {
        let read = self.nodes.run(&["stream", "read", stream, "-o", "json"]);
        let mut events = read.exits(0).lines();
        events.retain(|event| event["type"] != "$erased");
        events.iter().map(|event| event["data"].clone()).collect()
    }

    fn scavenge(&self) {
        let scavenge = ["log", "scavenge", "start", "--wait"];
        self.nodes.run_as_admin(&scavenge).exits(0);
    }

    /// True if any event of the log has the secret, including those of system streams.
    fn log_has_secret(&self) -> bool {
        let read = self.nodes.run(&["log", "read", "-o", "json"]);
        read.exits(0).out.contains(SECRET)
    }

    /// Erases events with those that were emitted for them, and waits for the job.
    async fn erase(&self, subject: Subject, rebuild: bool) -> Report {
        let mut request = Request::new(subject, "a test");
        request.rebuild = rebuild;
        request.emitted = true;
        let started = self.admin.erasures().start(&request).await;
        self.finished(started.expect("started")).await
    }

    async fn redact(&self, position: u64) -> Report {
        self.erase(Subject::positions([position]), false).await
    }

    async fn retry(&self, report: &Report, rebuild: bool) -> Report {
        let retry = Retry {
            rebuild,
            ..Retry::default()
        };
        let retried = self.admin.erasures().retry(report.id, retry).await;
        self.finished(retried.expect("retried")).await
    }

    /// Waits for the job of an erasure. The nodes may still be scrubbing their files.
    async fn finished(&self, mut report: Report) -> Report {
        let began = Instant::now();
        while !report.job_finished {
            assert!(began.elapsed() < 2 * WAIT_TIMEOUT, "{:#?}", report.copies);
            tokio::time::sleep(Duration::from_millis(50)).await;
            let status = self.admin.erasures().status(report.id).await;
            report = status.expect("a report");
        }
        report
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partition_is_folded_again_with_its_results_and_index() {
    let cluster = Fixture::start(1);
    let options = "options({ columns: { second: 'text' }, indexes: [['second']] });";
    let script = and(&by_stream(), "s.second = s.seen[1];");
    let script = format!("{options}{script}.outputState()");
    cluster.create("p", &script).await;
    cluster.create("q", &collecting("fromStream('else')")).await;
    let secret = cluster.fill(&["p"]).await;
    let find = |value: &str| {
        let condition = format!("second={value}");
        let arguments = [
            "projection",
            "state",
            "--rows",
            "p",
            "--where",
            &condition,
            "--count",
        ];
        cluster.nodes.run(&arguments).exits(0).out
    };
    assert_eq!(find(SECRET).trim(), "1");

    let report = cluster.redact(secret).await;
    assert_state(&report, "p", State::Done);
    assert!(row(&report.copies, STATES, "q").is_none());
    assert_eq!(cluster.seen("p", "user-1").await, json!(["a", "b"]));
    assert_eq!(cluster.seen("p", "user-2").await, json!(["other"]));
    assert_eq!(find(SECRET).trim(), "0");
    assert_eq!(find("b").trim(), "1");
    assert_eq!(cluster.warning("p").await, "");
    assert_eq!(cluster.generation("p").await, 1);
    assert!(!cluster.log_has_secret());

    // The runner continues from the corrected state, and a repeated job keeps the later results.
    let last = cluster.append("user-1", "c").await;
    cluster.wait(&["p"], last).await;
    let results = cluster.data("$projections-p-user-1-result");
    assert_eq!(results[results.len() - 2]["seen"], json!(["a", "b"]));
    assert_eq!(results[results.len() - 1]["seen"], json!(["a", "b", "c"]));
    assert_state(&cluster.retry(&report, false).await, "p", State::Done);
    assert_eq!(cluster.data("$projections-p-user-1-result"), results);

    // It also keeps them once the projection is gone.
    cluster.projections.disable("p").await.expect("disabled");
    cluster.projections.delete("p").await.expect("deleted");
    assert_state(&cluster.retry(&report, true).await, "p", State::Done);
    assert_eq!(cluster.data("$projections-p-user-1-result"), results);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_retry_after_a_hold_redacts_only_the_results_that_the_hold_has_protected() {
    let cluster = Fixture::start(1);
    let script = |name: &str| {
        let output = format!("outputTo('{name}', '{name}-{{0}}')");
        format!("{}.outputState().{output}", by_stream())
    };
    let names = ["held", "free"];
    for name in names {
        cluster.create(name, &script(name)).await;
    }
    let secret = cluster.fill(&names).await;
    let admin = |arguments: &[&str]| cluster.nodes.run_as_admin(arguments).exits(0);
    admin(&["hold", "create", "case", "--prefix=held-", "--reason=x"]);
    let report = cluster.redact(secret).await;
    assert!(cluster.log_has_secret());

    // After a rebuild, the search no longer recognizes the results of the correction.
    for name in names {
        let changed = format!("{} // changed", script(name));
        let rebuilt = cluster.projections.rebuild(name, Some(&changed), None);
        rebuilt.await.expect("started");
        let is_live = async || cluster.generation(name).await == 2;
        until("the rebuild is live", is_live).await;
    }
    let last = cluster.append("user-1", "c").await;
    cluster.wait(&names, last).await;
    let streams = names.map(|name| format!("{name}-user-1"));
    let mut clean = streams.each_ref().map(|stream| cluster.data(stream));
    for results in &mut clean {
        results.retain(|result| !result.to_string().contains(SECRET));
    }

    admin(&["hold", "delete", "case", "--yes"]);
    cluster.retry(&report, false).await;
    assert!(!cluster.log_has_secret());
    assert_eq!(streams.each_ref().map(|stream| cluster.data(stream)), clean);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_busy_partition_is_corrected_without_losing_or_emitting_twice() {
    let cluster = Fixture::start(3);
    let emitting = and(&by_stream(), "emit('out', 'Seen', { v: e.data.v });");
    let names = ["p", "second", "third"];
    cluster.create("p", &emitting).await;
    cluster.create("second", &by_stream()).await;
    cluster.create("third", &by_stream()).await;
    let secret = cluster.fill(&names).await;
    let second_secret = cluster.append("user-1", SECRET).await;

    // Two erasures run at once, while events keep arriving for the same partition.
    let mut expected = vec!["a".to_owned(), "b".to_owned()];
    let mut last = 0;
    let is_done = AtomicBool::new(false);
    let erasures = async {
        let reports = tokio::join!(cluster.redact(secret), cluster.redact(second_secret));
        is_done.store(true, Ordering::Relaxed);
        reports.0
    };
    let appends = async {
        while !is_done.load(Ordering::Relaxed) {
            let value = expected.len().to_string();
            last = cluster.append("user-1", &value).await;
            expected.push(value);
        }
    };
    let (report, ()) = tokio::join!(erasures, appends);

    cluster.wait(&names, last).await;
    for name in names {
        assert_state(&report, name, State::Done);
        assert_eq!(
            cluster.seen(name, "user-1").await,
            json!(expected),
            "{name}"
        );
    }
    expected.insert(1, "other".to_owned());
    let emitted = cluster.data("out");
    let emitted: Value = emitted.iter().map(|data| data["v"].clone()).collect();
    assert_eq!(emitted, json!(expected));

    // Its state had the secret when it handled later events.
    let warned = row(&report.copies, "emitted-events", "p").map(|row| row.state);
    assert_eq!(warned, Some(State::Manual));
    assert!(row(&report.copies, "emitted-events", "second").is_none());
    cluster.nodes.run(&["cluster", "hash"]).exits(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_erased_stream_loses_its_state_unless_the_script_handles_deletions() {
    let cluster = Fixture::start(1);
    let handling = by_stream().replace("$init", "$deleted(s) { s.deleted = true; }, $init");
    let emitting = and(&by_stream(), "emit('out', 'Seen', s);");
    cluster.create("handling", &handling).await;
    cluster.create("plain", &emitting).await;
    cluster.create("stopped", &by_stream()).await;
    cluster.fill(&["handling", "plain", "stopped"]).await;
    let stopped = cluster.projections.disable("stopped").await;
    stopped.expect("disabled");

    let report = cluster.erase(Subject::stream("user-1"), false).await;
    for name in ["plain", "stopped"] {
        assert_state(&report, name, State::Done);
        assert_eq!(cluster.partitions(name), ["user-2"]);
        assert_eq!(cluster.warning(name).await, "");
    }
    cluster.wait(&["handling"], report.as_of).await;
    let state = cluster.state("handling", "user-1").await;
    assert_eq!(state, json!({ "seen": [], "deleted": true }));
    assert!(row(&report.copies, "emitted-events", "plain").is_none());
    assert!(!cluster.log_has_secret());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partition_lacks_the_events_that_were_truncated_before_the_erasure_but_no_later_ones() {
    let cluster = Fixture::start(1);
    let truncate_before = async |revision: u64| {
        let metadata = json!({ "$tb": revision }).to_string();
        let truncated = cluster
            .client
            .set_metadata("user-1", Expected::Any, metadata);
        truncated.await.expect("truncated");
    };
    cluster.create("p", &by_stream()).await;

    // This one reads the erased event only as a stub. Otherwise it would need a rebuild.
    cluster
        .create("late", &collecting("fromCategory('user')"))
        .await;
    cluster.projections.disable("late").await.expect("disabled");
    let secret = cluster.fill(&["p"]).await;
    truncate_before(1).await;

    let request = Request::new(Subject::positions([secret]), "a test");
    let preview = cluster.admin.erasures().preview(&request).await;
    let preview = preview.expect("a preview");
    let expected = row(&preview.copies, STATES, "p").expect("a row");
    assert!(expected.detail.contains("incomplete"), "{expected:?}");
    assert_eq!(cluster.seen("p", "user-1").await, json!(["a", SECRET, "b"]));

    let report = cluster.redact(secret).await;
    assert_state(&report, "p", State::Done);
    assert_eq!(cluster.seen("p", "user-1").await, json!(["b"]));
    assert!(cluster.warning("p").await.contains("incomplete"));

    // A retry changes neither the corrected state, nor one that never had the content.
    cluster.projections.enable("late").await.expect("enabled");
    let last = cluster.append("user-1", "c").await;
    cluster.wait(&["p", "late"], last).await;
    let late = cluster.seen("late", "").await;
    truncate_before(4).await;
    for _ in 0..2 {
        let retried = cluster.retry(&report, true).await;
        assert_eq!(cluster.seen("p", "user-1").await, json!(["b", "c"]));
        assert_eq!(cluster.seen("late", "").await, late);
        let detail =
            |report: &Report| row(&report.copies, STATES, "p").map(|row| row.detail.clone());
        assert_eq!(detail(&retried), detail(&report));
        assert!(row(&retried.copies, STATES, "late").is_none());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_projections_are_manual_until_a_rebuild_is_allowed() {
    let cluster = Fixture::start(1);
    let keyed = collecting("fromCategory('user').partitionBy(e => e.streamId)");
    let keyed = format!("{keyed}.outputState().outputTo('totals', 'total-{{0}}')");
    let shared = "fromCategory('user').foreachStream().when({ $init: () => ({}), \
                  $initShared: () => ({ seen: [] }), A([s, all], e) { all.seen.push(e.data.v); return [s, all]; } })";
    let inline = r#"{"inline": {"key": "/data/k", "on": {"A": {"v": {"max": "/data/v"}, "n": {"add": 1}}}}}"#;
    let names = ["keyed", "shared", "inline"];
    for (name, script) in names.into_iter().zip([&keyed, shared, inline]) {
        cluster.create(name, script).await;
    }
    cluster.create("stopped", shared).await;
    let secret = cluster
        .fill(&["keyed", "shared", "inline", "stopped"])
        .await;
    let stopped = cluster.projections.disable("stopped").await;
    stopped.expect("disabled");

    let report = cluster.redact(secret).await;
    for name in names {
        assert_state(&report, name, State::Manual);
    }
    assert!(cluster.log_has_secret());

    // The second retry finds the new generations, and does not rebuild again.
    for _ in 0..2 {
        let report = cluster.retry(&report, true).await;
        for name in names {
            assert_state(&report, name, State::Done);
            assert_eq!(cluster.generation(name).await, 2, "{name}");
        }
        assert_state(&report, "stopped", State::Manual);
    }
    assert_eq!(cluster.seen("keyed", "user-1").await, json!(["a", "b"]));
    assert_eq!(cluster.seen("shared", "").await, json!(["a", "other", "b"]));
    assert_eq!(cluster.state("inline", "key").await["n"], 3);
    assert!(!cluster.log_has_secret());
    let latest = |stream| cluster.data(stream).pop().expect("a result");
    assert_eq!(latest("total-user-1"), json!({ "seen": ["a", "b"] }));
    assert_eq!(latest("total-user-2"), json!({ "seen": ["other"] }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_inline_projection_by_stream_is_corrected_and_attached_again() {
    let cluster = Fixture::start(1);
    let inline = r#"{"inline": {"key": "/streamId", "on": {"A": {"n": {"add": 1}}}}}"#;
    cluster.create("p", inline).await;
    let secret = cluster.fill(&["p"]).await;
    let is_attached = async || {
        let described = cluster.projections.describe("p").await;
        described.expect("described").inline
    };
    until("it is attached", is_attached).await;

    assert_state(&cluster.redact(secret).await, "p", State::Done);
    assert_eq!(cluster.state("p", "user-1").await["n"], 2);
    until("it is attached again", is_attached).await;
    cluster.append("user-1", "c").await;
    assert_eq!(cluster.state("p", "user-1").await["n"], 3);
    assert_eq!(cluster.warning("p").await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_event_is_followed_through_links_and_earlier_scripts() {
    let cluster = Fixture::start(1);
    let teams = collecting("fromCategory('team').foreachStream()");
    cluster.create("teams", &teams).await;
    cluster
        .create("one", &collecting("fromStream('team-1')"))
        .await;
    cluster
        .create("unrelated", &collecting("fromStream('team-3')"))
        .await;
    cluster
        .create("edited", &collecting("fromCategory('user')"))
        .await;
    let secret = cluster.fill(&["edited"]).await;
    let mut last = 0;
    for (stream, target) in [
        ("team-1", "0@user-1"),
        ("team-1", "1@user-1"),
        ("team-2", "1@$ce-user"),
        ("team-3", "0@user-2"),
    ] {
        let link = NewEvent::new("$>", false, target);
        // Only an administrator may link to an entry of an index.
        let author = if target.contains("$ce-") {
            &cluster.admin
        } else {
            &cluster.client
        };
        let appended = author.append(stream, Expected::Any, vec![link]).await;
        last = appended.expect("appended").position.expect("a position");
    }
    cluster.wait(&["teams", "one", "unrelated"], last).await;
    assert_eq!(cluster.seen("teams", "team-2").await, json!([SECRET]));
    let other_source = collecting("fromCategory('else')");
    let edited = cluster.projections.update("edited", &other_source, None);
    edited.await.expect("edited");

    let report = cluster.redact(secret).await;
    assert_state(&report, "teams", State::Done);
    assert_state(&report, "one", State::Manual);
    assert_state(&report, "edited", State::Manual);
    assert!(row(&report.copies, STATES, "unrelated").is_none());
    assert_eq!(cluster.seen("teams", "team-1").await, json!(["a"]));
    assert_eq!(cluster.partitions("teams"), ["team-1", "team-3"]);
    assert_eq!(cluster.warning("teams").await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_failure_quotes_an_erased_event() {
    let cluster = Fixture::start(1);
    let quotes_event = "if (e.data.v.includes('@')) throw new Error(e.data.v);";
    let quotes_state = "if (s.seen.length == 3) throw new Error(s.seen.join());";
    let whole = collecting("fromCategory('user')");
    cluster.create("faulted", &and(&whole, quotes_event)).await;
    cluster
        .create("isolated", &and(&by_stream(), quotes_state))
        .await;
    let secret = cluster.fill(&[]).await;
    let reason = async |name| cluster.projections.info(name).await.expect("exists").reason;
    for name in ["faulted", "isolated"] {
        until(name, async || reason(name).await.contains(SECRET)).await;
    }

    let report = cluster.redact(secret).await;
    for name in ["faulted", "isolated"] {
        assert_state(&report, name, State::Done);
        assert!(!reason(name).await.contains(SECRET));
    }
    assert!(!cluster.log_has_secret());

    // The partition resumes automatically, and the fault still names its event.
    let has_resumed = async || cluster.seen("isolated", "user-1").await == json!(["a", "b"]);
    until("the partition has resumed", has_resumed).await;
    let skipped = cluster.projections.skip("faulted", None).await;
    assert_eq!(skipped.expect("skipped"), [secret]);
    cluster.wait(&["faulted"], report.as_of).await;
    assert_eq!(
        cluster.seen("faulted", "").await,
        json!(["a", "other", "b"])
    );
}

/// The job, the runner and the halts meet only in a node.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_projection_whose_runner_is_halted_is_manual_instead_of_being_awaited() {
    let cluster = Fixture::start(1);
    let keyed = collecting("fromCategory('user').partitionBy(e => e.data.k)");
    cluster.create("p", &keyed).await;
    let secret = cluster.fill(&["p"]).await;
    let work = |action: &str| {
        cluster
            .nodes
            .run_as_admin(&["work", action, "projection", "p"])
            .exits(0);
    };
    work("cancel");

    let report = cluster.erase(Subject::positions([secret]), true).await;
    assert_state(&report, "p", State::Manual);

    work("retry");
    assert_state(&cluster.retry(&report, true).await, "p", State::Done);
    assert_eq!(cluster.seen("p", "key").await, json!(["a", "other", "b"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rebuild_that_awaits_confirmation_is_corrected_too() {
    let cluster = Fixture::start(1);
    cluster.create("p", &by_stream()).await;
    cluster.append("user-0", "gone").await;
    let deleted = cluster.client.delete("user-0", Expected::Any).await;
    deleted.expect("deleted");
    let secret = cluster.fill(&["p"]).await;
    let rebuilding = cluster.projections.rebuild("p", None, None).await;
    rebuilding.expect("started");
    let has_caught_up = async || {
        let described = cluster.projections.describe("p").await;
        let rebuild = described.expect("described").rebuild;
        rebuild.is_some_and(|rebuild| rebuild.position > secret)
    };
    until("the rebuild has read the event", has_caught_up).await;

    assert_state(&cluster.redact(secret).await, "p", State::Done);
    let confirmed = cluster.projections.confirm_rebuild("p", 2).await;
    confirmed.expect("confirmed");
    until("it is live", async || cluster.generation("p").await == 2).await;
    assert_eq!(cluster.seen("p", "user-1").await, json!(["a", "b"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_results_of_deleted_projections_are_redacted() {
    let cluster = Fixture::start(1);
    let whole = collecting("fromCategory('user')");
    cluster
        .create("streams", &format!("{}.outputState()", by_stream()))
        .await;
    cluster
        .create("whole", &format!("{whole}.outputState()"))
        .await;
    let secret = cluster.fill(&["streams", "whole"]).await;
    for name in ["streams", "whole"] {
        cluster.projections.disable(name).await.expect("disabled");
        cluster.projections.delete(name).await.expect("deleted");
    }

    let report = cluster.redact(secret).await;
    let manual = row(&report.copies, "result-streams", "whole").map(|row| row.state);
    assert_eq!(manual, Some(State::Manual));
    assert!(row(&report.copies, "result-streams", "streams").is_none());

    let report = cluster.retry(&report, true).await;
    assert!(row(&report.copies, "result-streams", "whole").is_none());
    assert!(!cluster.log_has_secret());
    assert_eq!(cluster.data("$projections-streams-user-2-result").len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_state_is_corrected_on_a_full_disk() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let start = |reserve: u64| {
        let node = Serve::new(port, directory.path())
            .bootstrap_alone()
            .set(&format!("disk_reserve_bytes={reserve}"))
            .spawn();
        Fixture::of(node)
    };
    let cluster = start(1 << 20);
    wait_ready(port);
    Policy::WholeLog.ensure(port);
    let large = and(&by_stream(), "s.padding = 'x'.repeat(200000);");
    cluster.create("p", &format!("{large}.outputState()")).await;
    cluster.create("whole", &collecting("fromAll()")).await;
    let secret = cluster.fill(&["p", "whole"]).await;
    assert_eq!(cluster.nodes.terminate(), Some(0));

    // A third of the reserve is used, so appends are rejected.
    let disk = rustix::fs::statvfs(directory.path()).expect("the file system has statistics");
    let cluster = start(disk.f_bavail * disk.f_frsize / 2 * 3);
    let is_rejected = async || {
        let unselected = vec![NewEvent::new("B", true, "{}")];
        let appended = cluster
            .client
            .append("b-1", Expected::Any, unselected)
            .await;
        appended.is_err_and(|error| error.to_string().contains("ANN-2010"))
    };
    until("appends are rejected", is_rejected).await;

    let report = cluster.erase(Subject::positions([secret]), true).await;
    assert_state(&report, "p", State::Done);
    assert_state(&report, "whole", State::Manual);
    assert_eq!(cluster.seen("p", "user-1").await, json!(["a", "b"]));
    assert!(!cluster.log_has_secret());
}

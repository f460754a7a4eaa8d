//! Erasures in backups, restores, exports and imports, with the real binary.

mod imports;
mod permissions;
mod reports;

use std::fs;
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::signed_in::{metrics_with_names, run, run_with_input};
use crate::support::{CommandOutput, Running, Serve, address, annals, eventually, free_ports};

/// The content to erase.
const MARKER: &str = "ada-7f3a91c2@example.com";

const CHANGES_ACCOUNTS: &str = "it changes accounts, which the key of the administrator cannot";

/// Copies the address into a state, a result and an emitted event.
const PROFILES: &str = "fromCategory('user').foreachStream().when({
    Registered(s, e) { s.email = e.body.email; emit('mails', 'Welcome', { to: e.body.email }); },
}).outputState()";

/// Reads no stream of a user.
const ORDERS: &str =
    "fromCategory('order').when({ $init: () => ({ n: 0 }), Placed(s) { s.n += 1; } })";

/// A cluster that is backed up, and a directory for its backups and restores.
struct Site {
    node: Running,
    directory: TempDir,
    why_no_accounts: Option<&'static str>,
}

impl Site {
    fn new() -> Site {
        Site {
            node: Running::dev(1, &[]),
            directory: tempfile::tempdir().expect("a directory"),
            why_no_accounts: None,
        }
    }

    /// Returns a site that has no accounts, also after a restore.
    fn without_accounts(reason: &'static str) -> Site {
        Site {
            node: Running::dev_without_accounts(reason, 1, &[]),
            directory: tempfile::tempdir().expect("a directory"),
            why_no_accounts: Some(reason),
        }
    }

    /// Returns a site with both projections, of which only `profiles` has copied the marker. The
    /// states of `orders` cannot be recomputed.
    fn with_copies() -> Site {
        let site = Site::new();
        let server = site.node.url();
        for (name, script) in [("profiles", PROFILES), ("orders", ORDERS)] {
            let create = [
                "projection",
                "create",
                name,
                "--emit",
                "--file",
                "-",
                "--server",
                &server,
            ];
            run_with_input(&create, script).exits(0);
        }
        site.append("order-1", "Placed", &json!({}));
        site.register("user-1", MARKER);
        site.register("user-2", "bob@example.com");
        eventually("the projections have folded everything", || {
            let has_results = read(&site.node, "$projections-profiles-user-2-result").len() == 1;
            (has_results && state(&site.node, "orders", "")?["n"] == 1).then_some(())
        });
        site.node
            .run(&["stream", "delete", "order-1", "--yes"])
            .exits(0);
        site
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn append(&self, stream: &str, event_type: &str, data: &Value) {
        let line = json!({ "type": event_type, "data": data }).to_string();
        run_with_input(
            &["stream", "append", stream, "--server", &self.node.url()],
            &line,
        )
        .exits(0);
    }

    fn register(&self, stream: &str, email: &str) {
        self.append(stream, "Registered", &json!({ "email": email }));
    }

    /// Takes a backup, and returns its id and its last position.
    fn back_up(&self, more: &[&str]) -> (String, u64) {
        let create = [
            "backup",
            "create",
            "--to",
            &self.path("backups"),
            "-o",
            "json",
        ];
        let backup = self.node.run(&[&create[..], more].concat()).exits(0).json();
        let id = backup["backup"].as_str().expect("an id").to_owned();
        (id, backup["through"].as_u64().expect("a position"))
    }

    /// Runs a command that starts an erasure, waits for its job, and returns its id.
    fn erase(&self, command: &[&str]) -> String {
        let id = self.start_erasure(command);
        wait_for_erasure(&self.node, &id);
        id
    }

    /// Runs a command that starts an erasure, and returns its id.
    fn start_erasure(&self, command: &[&str]) -> String {
        let flags = ["--reason", "ticket 7", "--yes", "-o", "json"];
        let started = self
            .node
            .run(&[command, &flags[..]].concat())
            .exits(0)
            .json();
        started["id"].as_str().expect("an id").to_owned()
    }

    fn restore(&self, name: &str, more: &[&str]) -> Restore {
        let data = self.path(name);
        let port = free_ports(1);
        let from = self.path("backups");
        let node = address(port);
        let restore = [
            "backup",
            "restore",
            "--from",
            &from,
            "--data",
            &data,
            "--node-address",
            &node,
            "-o",
            "json",
        ];
        let ran = run(&[&restore[..], more].concat());
        Restore {
            ran,
            data,
            port,
            why_no_accounts: self.why_no_accounts,
        }
    }

    fn search(&self, more: &[&str]) -> CommandOutput {
        let from = self.path("backups");
        let verify = [
            "backup", "verify", "--from", &from, "--search", MARKER, "-o", "json",
        ];
        run(&[&verify[..], more].concat())
    }
}

/// A data directory that a restore has created, or has not.
struct Restore {
    ran: CommandOutput,
    data: String,
    port: u16,
    why_no_accounts: Option<&'static str>,
}

impl Restore {
    fn report(&self) -> Value {
        assert_eq!(self.ran.code, 0, "{:#?}", self.ran);
        self.ran.json()
    }

    /// Asserts that the directory is intact, and that none of its files has the marker before a node
    /// has ever run on it. Then starts a node.
    fn start_without_marker(&self) -> Running {
        self.report();
        run(&["node", "verify", "--data", &self.data]).exits(0);
        run(&["node", "verify", "--data", &self.data, "--search", MARKER]).exits(0);
        self.start()
    }

    fn start(&self) -> Running {
        let mut serve = Serve::new(self.port, &self.data);
        if let Some(reason) = self.why_no_accounts {
            serve = serve.without_accounts(reason);
        }
        serve.log_level("warn").kill_on_drop().start()
    }

    fn assert_rejected(&self, code: i32, message: &str) {
        assert!(
            self.ran.code == code && self.ran.err.contains(message),
            "{:#?}",
            self.ran
        );
        assert!(!Path::new(&self.data).exists(), "nothing is written");
    }
}

fn read(node: &Running, stream: &str) -> Vec<Value> {
    node.run(&["stream", "read", stream, "-o", "json"]).lines()
}

fn state(node: &Running, projection: &str, partition: &str) -> Option<Value> {
    let ran = node.run(&["projection", "state", "--all", projection, "-o", "json"]);
    let line = ran
        .lines()
        .into_iter()
        .find(|line| line["partition"] == partition)?;
    Some(line["state"].clone())
}

fn serves_marker(node: &Running) -> bool {
    let log = node.run(&["log", "export", "--system"]).exits(0).out;
    let states = node
        .run(&["projection", "state", "--all", "profiles", "-o", "json"])
        .out;
    log.contains(MARKER) || states.contains(MARKER)
}

/// Waits until no copy is pending, and returns the report.
fn wait_for_erasure(node: &Running, id: &str) -> Value {
    eventually("the erasure ends", || {
        let report = node
            .run(&["erasure", "show", id, "-o", "json"])
            .lines()
            .pop()?;
        let copies = report["copies"].as_array()?;
        copies
            .iter()
            .all(|copy| copy["state"] != "pending")
            .then_some(report)
    })
}

/// Returns the ids of the backups that a report lists.
fn listed_backups(report: &Value) -> Vec<String> {
    let mut ids = Vec::new();
    for copy in report["copies"].as_array().expect("a list") {
        if copy["kind"] == "backup" && copy["state"] == "manual" {
            let name = copy["name"].as_str().expect("a name");
            ids.extend(name.rsplit('/').next().map(str::to_owned));
        }
    }
    ids
}

#[test]
fn a_restore_from_before_a_redaction_never_has_the_marker() {
    let site = Site::with_copies();
    let (old, _) = site.back_up(&[]);
    let id = site.erase(&["erasure", "create", "--event", "user-1@0", "--emitted"]);
    let (new, _) = site.back_up(&[]);

    // The older backup has the marker in its records and in its states, and the newer one has none.
    let found = site.search(&[]).exits(4).json();
    let matches = found["search"]["matches"].as_array().expect("a list");
    assert_eq!(matches.len(), 2, "{found}");
    assert!(
        matches.iter().all(|file| file.to_string().contains(&old)),
        "{found}"
    );
    site.search(&["--backup", &new]).exits(0);

    // The operator has to choose, and can choose the content.
    site.restore("undecided", &["--backup", &old])
        .assert_rejected(2, "--erasures-from");
    let ignored = site.restore("ignored", &["--backup", &old, "--ignore-later-erasures"]);
    run(&[
        "node",
        "verify",
        "--data",
        &ignored.data,
        "--search",
        MARKER,
    ])
    .exits(4);
    assert!(serves_marker(&ignored.start()));

    let restore = site.restore("erased", &["--backup", &old, "--erasures-from", &new]);
    assert_eq!(
        restore.report()["applied"]["erasures"][0]["id"],
        id.as_str()
    );
    assert_eq!(restore.report()["recomputed"], json!(["profiles"]));
    let node = restore.start_without_marker();
    assert!(!serves_marker(&node));

    // The job runs again. Other states are kept or recomputed, and nothing is emitted twice.
    let report = wait_for_erasure(&node, &id);
    assert_eq!(listed_backups(&report), [old]);
    let bob = eventually("the states are recomputed", || {
        state(&node, "profiles", "user-2")
    });
    assert_eq!(bob["email"], "bob@example.com");
    assert_eq!(state(&node, "orders", ""), Some(json!({ "n": 1 })));
    let mails = read(&node, "mails");
    let whole = mails.iter().filter(|mail| mail["type"] != "$erased");
    assert_eq!(whole.count(), 1);
    assert_eq!(read(&node, "user-1")[0]["type"], "$erased");
    assert!(!serves_marker(&node));

    // A node that is added later gets the same log.
    let port = free_ports(1);
    let second = Serve::new(port, site.path("second")).log_level("warn");
    let second = second.kill_on_drop().spawn();
    eventually("the node is added", || {
        (node.run(&["cluster", "add", &address(port)]).code == 0).then_some(())
    });
    crate::support::wait_ready(second.port);
    node.run(&["cluster", "hash"]).exits(0);

    // States that were saved after the job stay valid, even if it is retried later.
    site.node.run(&["erasure", "retry", &id, "--yes"]).exits(0);
    wait_for_erasure(&site.node, &id);
    let (latest, _) = site.back_up(&[]);
    let restore = site.restore("clean", &["--backup", &new, "--erasures-from", &latest]);
    assert_eq!(restore.report()["recomputed"], json!([]));
}

#[test]
fn a_backup_applies_its_own_erasures_at_every_position() {
    let site = Site::with_copies();
    let (_, before) = site.back_up(&[]);
    let id = site.erase(&["erasure", "create", "user-1", "--emitted"]);
    let finished = read(&site.node, &format!("$erasure-{id}"))
        .pop()
        .expect("its progress");
    let finished = finished["position"].to_string();
    site.append("other", "Noted", &json!({}));
    site.back_up(&[]);

    let end = site.restore("end", &[]);
    assert_eq!(end.report()["applied"]["erasures"], json!([]));
    assert_eq!(end.report()["recomputed"], json!([]));
    assert!(!serves_marker(&end.start_without_marker()));

    // The job has finished at this position, but the only states before it are those of the earlier backup.
    let after_job = site.restore("after-job", &["--to-position", &finished]);
    assert!(!serves_marker(&after_job.start_without_marker()));

    let earlier = site.restore("earlier", &["--to-position", &before.to_string()]);
    assert_eq!(
        earlier.report()["applied"]["erasures"][0]["deletedStreams"],
        json!(["user-1"])
    );
    let node = earlier.start_without_marker();
    node.run(&["stream", "read", "user-1"]).exits(3);
    wait_for_erasure(&node, &id);
}

#[test]
fn a_restore_erases_all_streams_of_an_erasure_and_keeps_the_emitted_events_that_it_kept() {
    let site = Site::with_copies();
    site.register("user-3", "cy@example.com");
    site.register("user-4", "di@example.com");
    eventually("all are emitted", || {
        (read(&site.node, "mails").len() == 4).then_some(())
    });
    let (old, _) = site.back_up(&[]);
    let id = site.erase(&[
        "erasure", "create", "user-1", "user-3", "--event", "user-4@0",
    ]);
    let (kept, _) = site.back_up(&[]);
    site.node
        .run(&["erasure", "retry", &id, "--emitted", "--yes"])
        .exits(0);
    wait_for_erasure(&site.node, &id);
    let (redacted, _) = site.back_up(&[]);

    let flags = [
        "--backup",
        &old,
        "--erasures-from",
        &kept,
        "--ignore-later-erasures",
    ];
    let restore = site.restore("kept", &flags);
    let deleted = &restore.report()["applied"]["erasures"][0]["deletedStreams"];
    assert_eq!(*deleted, json!(["user-1", "user-3"]));
    let node = restore.start();
    assert_eq!(wait_for_erasure(&node, &id)["emitted"], false);
    let [placeholder] = &read(&node, "user-4")[..] else {
        panic!("the stream has one event");
    };
    assert_eq!(placeholder["type"], "$erased");
    let mails = read(&node, "mails");
    let intact = mails.iter().filter(|mail| mail["type"] != "$erased");
    assert_eq!(intact.count(), 4);

    let restore = site.restore(
        "redacted",
        &["--backup", &old, "--erasures-from", &redacted],
    );
    let node = restore.start_without_marker();
    assert_eq!(wait_for_erasure(&node, &id)["emitted"], true);
    let mails = read(&node, "mails");
    let placeholders = mails.iter().filter(|mail| mail["type"] == "$erased");
    assert_eq!((mails.len(), placeholders.count()), (4, 3));
}

#[test]
fn an_unfinished_job_in_the_newer_backup_is_rejected_if_copies_may_remain() {
    let site = Site::with_copies();
    let (old, _) = site.back_up(&[]);
    let id = site.erase(&["erasure", "create", "user-1", "--emitted"]);
    site.back_up(&[]);

    // A restore to the request, which the link in `$erasures` ends, has the job at its start.
    let request = &read(&site.node, &format!("$erasure-{id}"))[0];
    let requested = (request["position"].as_u64().expect("a position") + 1).to_string();
    let cut = site.restore("cut", &["--to-position", &requested]);
    assert!(!serves_marker(&cut.start_without_marker()));

    // A backup that ends there does not list the copies yet.
    let stalled = site.restore(
        "stalled",
        &["--to-position", &requested, "--ignore-later-erasures"],
    );
    assert_eq!(stalled.report()["applied"]["unfinished"], json!([id]));
    let unfinished = site.path("unfinished");
    truncate_backup(
        &site.path("backups"),
        &unfinished,
        requested.parse().expect("a position"),
    );
    let flags = ["--backup", &old, "--erasures-from", &unfinished];
    site.restore("outdated", &flags)
        .assert_rejected(2, "records erasures");
    let flags = [&flags[..], &["--ignore-later-erasures"]].concat();
    let rejected = site.restore("rejected", &flags);
    rejected.assert_rejected(4, "had not finished");
}

/// Writes a backup without states that has the records of the latest backup up to a position.
#[tokio::main(flavor = "current_thread")]
async fn truncate_backup(from: &str, to: &str, through: u64) {
    use annals_backup::segment::{self, Builder, Reached};

    let source = annals_backup::Place::open(from).expect("a location");
    let manifest = source.backup(None).await.expect("a backup");
    let mut builder = Builder::new(Reached::START).expect("zstd");
    let mut reached = Reached::START;
    for file in &manifest.segments {
        let bytes = fs::read(Path::new(from).join(&manifest.id).join(&file.file)).expect("a file");
        let copy = |record: annals_backup::segment::Record, _| {
            if record.position().get() > through {
                return Ok(());
            }
            builder.add_record(&record)
        };
        reached = segment::read(file, &bytes, reached, copy).expect("intact");
    }

    let (file, bytes) = builder.finish().expect("zstd").expect("records");
    let manifest = annals_backup::Manifest {
        through,
        through_hash: file.hash.clone(),
        segments: vec![file.clone()],
        states: Vec::new(),
        ..manifest
    };
    let folder = Path::new(to).join(&manifest.id);
    fs::create_dir_all(&folder).expect("a folder");
    fs::write(folder.join(&file.file), bytes).expect("written");
    fs::write(
        folder.join("manifest.json"),
        manifest.encode().expect("JSON"),
    )
    .expect("written");
}

#[test]
fn a_hold_that_was_lifted_later_does_not_prevent_the_erasure() {
    let site = Site::new();
    site.register("user-1", MARKER);
    let hold = |name, stream| {
        let place = [
            "hold", "create", name, "--stream", stream, "--reason", "a case",
        ];
        site.node.run(&place).exits(0);
    };
    hold("earlier", "user-1");
    let (old, _) = site.back_up(&[]);
    site.node
        .run(&["hold", "delete", "earlier", "--yes"])
        .exits(0);
    site.erase(&["erasure", "create", "user-1", "--tombstone"]);
    hold("later", "user-2");
    site.back_up(&[]);

    let restore = site.restore(
        "data",
        &["--backup", &old, "--erasures-from", &site.path("backups")],
    );
    assert_eq!(
        restore.report()["applied"]["liftedHolds"],
        json!(["earlier"])
    );
    assert_eq!(restore.report()["applied"]["placedHolds"], json!(["later"]));
    let node = restore.start_without_marker();
    let holds = node.run(&["hold", "ls"]).exits(0).out;
    assert!(
        holds.contains("later") && !holds.contains("earlier"),
        "{holds}"
    );
}

#[test]
fn erasures_of_another_log_or_of_an_older_backup_are_rejected() {
    let site = Site::new();
    site.register("user-2", "another@example.com");
    let (first, _) = site.back_up(&[]);
    site.register("user-1", MARKER);
    site.back_up(&[]);
    site.restore("older", &["--erasures-from", &first])
        .assert_rejected(4, "is not newer");
    site.restore("missing", &["--erasures-from", "none"])
        .assert_rejected(3, "neither");

    let other = Site::new();
    for _ in 0..5 {
        other.register("user-1", MARKER);
    }
    let (id, _) = other.back_up(&[]);
    let foreign = other.path(&format!("backups/{id}"));
    site.restore("foreign", &["--erasures-from", &foreign])
        .assert_rejected(4, "of another log");
}

#[test]
fn a_backup_that_runs_during_an_erasure_is_listed_and_can_be_restored() {
    let site = Site::new();
    site.register("user-1", MARKER);
    let filler = json!({ "text": "x".repeat(500_000) });
    for _ in 0..6 {
        site.append("filler", "Filled", &filler);
    }

    // The rate limit keeps the backup running after it has read the marker.
    let mut running = annals()
        .args([
            "backup",
            "create",
            "--to",
            &site.path("backups"),
            "--rate",
            "300000",
            "-o",
            "json",
        ])
        .args(["--server", &site.node.admin_url()])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    eventually("the backup reads", || {
        let metrics = crate::support::get(site.node.port, "/metrics").body;
        let name = "annals_background_work_seconds_total{kind=\"backup\"} ";
        let seconds = metrics.lines().find_map(|line| line.strip_prefix(name))?;
        (seconds != "0").then_some(())
    });
    let id = site.start_erasure(&["erasure", "create", "--event", "user-1@0"]);
    assert!(
        running.try_wait().expect("a process").is_none(),
        "the backup still runs"
    );

    // The first report that is not pending must name the backup.
    let report = wait_for_erasure(&site.node, &id);
    let output = CommandOutput::from_output(&running.wait_with_output().expect("it exits"));
    let during = output.exits(0).json()["backup"]
        .as_str()
        .expect("an id")
        .to_owned();

    assert_eq!(listed_backups(&report), [during]);
    site.back_up(&[]);
    site.restore("data", &[]).start_without_marker();
}

#[test]
fn the_search_covers_files_that_no_manifest_lists_and_fails_on_damage() {
    let site = Site::new();
    let (clean, _) = site.back_up(&[]);
    site.register("user-1", MARKER);
    let (interrupted, _) = site.back_up(&[]);
    let folder = Path::new(&site.path("backups")).join(&interrupted);
    fs::remove_file(folder.join("manifest.json")).expect("removed");
    site.search(&[]).exits(4);
    site.search(&["--backup", &clean]).exits(0);

    let file = fs::read_dir(&folder)
        .expect("a folder")
        .next()
        .expect("a file");
    let file = file.expect("readable").path();
    let bytes = fs::read(&file).expect("readable");
    fs::write(&file, &bytes[..20]).expect("written");
    let found = site.search(&[]).exits(1).json();
    assert_eq!(
        found["search"]["undecoded"].as_array().map(Vec::len),
        Some(1)
    );
}

#[test]
fn an_import_keeps_the_revisions_of_redacted_events_and_reports_holds() {
    let site = Site::without_accounts(CHANGES_ACCOUNTS);
    for email in ["first@example.com", MARKER, "third@example.com"] {
        site.register("user-1", email);
    }
    for stream in ["user-2", "user-2", "user-3"] {
        site.register(stream, MARKER);
    }
    site.erase(&[
        "erasure", "create", "--event", "user-1@1", "user-2@0", "user-2@1",
    ]);
    site.erase(&["erasure", "create", "user-3"]);
    let hold = [
        "hold", "create", "case-9", "--prefix", "user-", "--reason", "a case",
    ];
    site.node.run(&hold).exits(0);

    let file = site.path("export.ndjson");
    let exported = site
        .node
        .run(&["log", "export", "--system", "--to", &file])
        .exits(0);
    assert!(
        exported.err.contains("an erasure has removed") && exported.err.contains("case-9"),
        "{exported:#?}"
    );
    let lost_tags = "no longer fail conditions";
    assert!(exported.err.contains(lost_tags), "{exported:#?}");
    let lines = fs::read_to_string(&file).expect("the export");
    assert!(lines.contains("$redactions") && !lines.contains(MARKER));

    let assert_revisions = |node: &Running| {
        let erased = |stream: &str| -> Vec<bool> {
            let events = read(node, stream);
            events
                .iter()
                .map(|event| event["type"] == "$erased")
                .collect()
        };
        assert_eq!(erased("user-1"), [false, true, false]);
        assert_eq!(erased("user-2"), [true, true]);
        assert!(erased("user-3").is_empty());
    };
    let source = site.node.url();
    let by_prefix = site.path("prefix.ndjson");
    for origin in [["--file", &file], ["--from", &source]] {
        let target = Running::dev_without_accounts(CHANGES_ACCOUNTS, 1, &[]);
        let import = [&["log", "import", "--system"], &origin[..]].concat();
        let imported = target.run(&import).exits(0);
        assert!(imported.err.contains("case-9"), "{imported:#?}");
        assert!(imported.err.contains(lost_tags), "{imported:#?}");
        if origin[0] == "--from" {
            let export = ["log", "export", "--prefix", "user-", "--to", &by_prefix];
            target.run(&export).exits(0);
        }
        assert_revisions(&target);
        assert!(read(&target, "$redactions").is_empty());
    }

    // Imported placeholders are exported again.
    let third = Running::dev_without_accounts(CHANGES_ACCOUNTS, 1, &[]);
    third.run(&["log", "import", "--file", &by_prefix]).exits(0);
    assert_revisions(&third);
}

#[test]
fn an_export_selects_by_streams_prefixes_and_correlation_ids_including_hidden_events() {
    let site = Site::new();
    for stream in ["user-1", "user-10", "cart-1", "order-1-a", "order-2-a"] {
        site.append(stream, "Noted", &json!({}));
    }
    for correlation in ["checkout-1", "checkout-2"] {
        let line =
            json!({ "type": "Paid", "data": {}, "metadata": { "$correlationId": correlation } });
        let append = ["stream", "append", "payments", "--server", &site.node.url()];
        run_with_input(&append, &line.to_string()).exits(0);
    }
    site.node
        .run(&["stream", "delete", "cart-1", "--yes"])
        .exits(0);

    let streams = |more: &[&str]| -> Vec<Value> {
        let export = [
            "log", "export", "--stream", "user-1", "--stream", "cart-1", "--prefix", "order-1-",
        ];
        let lines = site
            .node
            .run(&[&export[..], more].concat())
            .exits(0)
            .lines();
        lines.iter().map(|line| line["stream"].clone()).collect()
    };
    assert_eq!(streams(&[]), ["user-1", "cart-1", "order-1-a", "$$cart-1"]);
    assert_eq!(
        streams(&["--correlation", "checkout-1"]),
        ["user-1", "cart-1", "order-1-a", "payments", "$$cart-1"]
    );

    // A mistyped name must not pass for a person without data.
    let export = ["log", "export", "--stream", "user-1", "--stream", "usr-10"];
    let warnings = site.node.run(&export).exits(0).err;
    assert!(warnings.contains("\"usr-10\" has no events"), "{warnings}");
    assert!(!warnings.contains("user-1"), "{warnings}");
}

#[test]
fn an_export_of_named_streams_has_the_events_of_the_log_without_scanning_it() {
    let site = Site::new();
    let server = site.node.url();
    let append = |stream: &str, line: &Value, count: usize| {
        let lines = format!("{line}\n").repeat(count);
        run_with_input(&["stream", "append", stream, "--server", &server], &lines).exits(0);
    };

    // One stream has several pages, and the others have everything that a plain read omits.
    let event = json!({ "type": "T", "data": {} });
    for stream in ["a-long", "a-deleted", "other", "a-ended", "a-long"] {
        append(stream, &event, if stream == "a-long" { 600 } else { 2 });
    }
    let snapshot = json!({ "type": "S", "data": {}, "metadata": { "$through": 0 } });
    for stream in ["x@a-long", "x@a-long", "x@other", "y@a-ended"] {
        append(&format!("$snapshot-{stream}"), &snapshot, 1);
    }
    for change in [
        &["meta", "set", "a-long", r#"{"$maxCount":9}"#][..],
        &["meta", "set", "a-long", r#"{"$maxCount":5}"#],
        &["delete", "a-deleted"],
        &["tombstone", "a-ended"],
    ] {
        let command = [&["stream"][..], change, &["--yes"]].concat();
        site.node.run(&command).exits(0);
    }

    let scan_seconds = || {
        let metrics = metrics_with_names(site.node.port);
        let name = r#"annals_background_work_seconds_total{kind="read"}"#;
        let value = metrics.lines().find_map(|line| line.strip_prefix(name));
        value.expect("the metric exists").to_owned()
    };
    for after in ["0", "700"] {
        let export = |selection: &[&str]| {
            let command = [&["log", "export", "--after-position", after][..], selection].concat();
            site.node.run(&command).exits(0).out
        };
        let before = scan_seconds();
        let named = export(&["--stream=a-long", "--stream=a-deleted", "--stream=a-ended"]);
        assert_eq!(scan_seconds(), before, "the log is not scanned");
        assert_eq!(named, export(&["--prefix=a-"]));
        assert_ne!(scan_seconds(), before, "a prefix needs a scan");
    }
}

#[test]
fn an_event_that_was_emitted_for_a_link_is_redacted() {
    const MAILER: &str = "fromCategory('team').foreachStream().when({
        Registered(s, e) { emit('mails', 'Welcome', { to: e.body.email }); },
    })";
    let site = Site::new();
    site.register("user-1", MARKER);
    let link = [
        "stream", "append", "team-1", "--type", "$>", "--binary", "--data", "0@user-1",
    ];
    site.node.run(&link).exits(0);
    let server = site.node.url();
    let create = [
        "projection",
        "create",
        "mailer",
        "--emit",
        "--file",
        "-",
        "--server",
        &server,
    ];
    run_with_input(&create, MAILER).exits(0);
    eventually("the marker is emitted", || {
        let mails = site.node.run(&["stream", "read", "mails", "-o", "json"]);
        mails.out.contains(MARKER).then_some(())
    });

    site.erase(&["erasure", "create", "user-1", "--emitted"]);
    let log = site.node.run(&["log", "read", "-o", "json"]).exits(0);
    assert!(!log.out.contains(MARKER), "{log:?}");
}

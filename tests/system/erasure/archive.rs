//! The archive: recovery from it, and erasures in it. Only real nodes can be frozen, and lose their disks.

use std::fs;
use std::path::{Path, PathBuf};

use annals_client::Lifetime;
use annals_proto::annals::v1::Erasure;
use annals_proto::annals::v1::erasure_copy::State;
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::cluster::{EXIT_FOUND, Fixture, utf8};
use super::copies::{ADA, Copies, append, event, new_marker};
use super::erasures::{self, Erasures};
use super::until;
use crate::support::{CommandOutput, run};

const EXIT_USAGE: i32 = 2;
/// The exit code of a command that has found damage.
const EXIT_DAMAGED: i32 = 4;

/// A directory that all nodes share.
struct Location(TempDir);

impl Location {
    fn new() -> Location {
        Location(tempfile::tempdir().expect("a directory"))
    }

    async fn start_cluster(&self, nodes: u16) -> Fixture {
        let archive = format!("archive={}", utf8(self.0.path()));
        Fixture::start(nodes, &[&archive, "archive_interval_ms=50"]).await
    }

    /// Starts a cluster whose only event is evicted on all nodes. It is in the stream [`ADA`], and has the marker.
    async fn start_evicted_cluster(&self, nodes: u16, marker: &str) -> Fixture {
        let archive = format!("archive={}", utf8(self.0.path()));
        let options = [&archive, "archive_interval_ms=50", "archive_local_days=0"];
        let cluster = Fixture::start(nodes, &options).await;
        let position = append(&cluster.admin().await, ADA, event("Noted", &json!(marker))).await;
        for port in cluster.nodes.ports() {
            until("the event is evicted", async || {
                ensure!(evicted_position(&cluster, port)? >= position);
                Ok(())
            })
            .await;
        }
        cluster
    }

    /// Runs `annals backup COMMAND` on it.
    fn backup(&self, command: &str, more: &[&str]) -> CommandOutput {
        let from = [
            "backup",
            command,
            "--from",
            utf8(self.0.path()),
            "-o",
            "json",
        ];
        run(&[&from, more].concat())
    }

    /// Replaces the data of a cluster's only node, which must be down, with a restore from this location.
    fn replace_disk(&self, cluster: &Fixture, more: &[&str]) {
        let port = cluster.nodes.first();
        let data = cluster.nodes.data(port);
        fs::remove_dir_all(&data).expect("removed");
        let address = format!("127.0.0.1:{port}");
        let target = ["--data", utf8(&data), "--node-address", &address];
        self.backup("restore", &[&target, more].concat()).exits(0);
    }

    /// Waits until the archive has all that the cluster has now. Returns that position.
    async fn wait_until_current(&self, cluster: &Fixture) -> u64 {
        let status = cluster.admin().await.cluster().status().await;
        let tail = status.expect("a status").tail;
        until("the archive is current", async || {
            let listed: Value = serde_json::from_str(&self.backup("ls", &[]).out)?;
            ensure!(listed["through"].as_u64() >= Some(tail), "{listed}");
            Ok(())
        })
        .await;
        tail
    }

    /// Returns the files of records, sorted by their first position.
    fn record_files(&self) -> Vec<PathBuf> {
        let paths_in = |directory: &Path| {
            let entries = fs::read_dir(directory).expect("a directory");
            Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()))
        };
        let mut folders = paths_in(self.0.path());
        folders.retain(|path| utf8(path).contains("/archive-"));
        let mut files = paths_in(&folders[0]);
        files.retain(|path| utf8(path).contains("/records-") && utf8(path).ends_with(".zst"));
        files.sort();
        files
    }
}

fn evicted_position(cluster: &Fixture, port: u16) -> anyhow::Result<u64> {
    let metrics = cluster.get(port, "/metrics");
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix("annals_archive_evicted_position "));
    Ok(value.unwrap_or_default().parse()?)
}

fn state_of_archive(report: &Erasure) -> State {
    let row = report.copies.iter().find(|copy| copy.kind == "archive");
    row.expect("the archive has a row").state()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_cluster_is_restored_from_its_archive_unless_a_file_is_missing() {
    let location = Location::new();
    let mut cluster = location.start_cluster(3).await;
    Copies::make(&cluster).await;
    location.wait_until_current(&cluster).await;

    // The next leader continues the archive.
    let first_leader = cluster.leader().await;
    cluster.nodes.kill(first_leader);
    cluster.wait_until_current().await;
    let mut position = 0;
    for number in 0..3 {
        append(
            &cluster.admin().await,
            "order-1",
            event("Placed", &json!(number)),
        )
        .await;
        position = location.wait_until_current(&cluster).await;
    }
    let expected = cluster.admin().await.cluster().hash(Some(position)).await;
    cluster.kill_all();

    let target = tempfile::tempdir().expect("a directory");
    let restore = |name: &str, more: &[&str]| {
        let data = target.path().join(name);
        location.backup("restore", &[&["--data", utf8(&data)], more].concat())
    };
    location.backup("verify", &[]).exits(0);
    let restored = restore("whole", &["--to-position", &position.to_string()]).exits(0);
    let restored: Value = serde_json::from_str(&restored.out).expect("JSON");
    assert_eq!(restored["hash"], expected.expect("a hash").hash);
    run(&[
        "node",
        "verify",
        "--data",
        utf8(&target.path().join("whole")),
    ])
    .exits(0);

    // Neither a truncated file nor a missing one passes for the end of the archive.
    let files = location.record_files();
    let damaged = &files[files.len() - 2];
    let content = fs::read(damaged).expect("a file");
    fs::write(damaged, &content[..content.len() - 1]).expect("written");
    location.backup("verify", &[]).exits(EXIT_DAMAGED);
    restore("truncated", &[]).exits(EXIT_DAMAGED);

    fs::remove_file(damaged).expect("removed");
    location.backup("verify", &[]).exits(EXIT_DAMAGED);
    let advice = restore("missing", &[]).exits(EXIT_DAMAGED).err;
    let (_, rest) = advice
        .split_once("--to-position ")
        .expect("it names the remedy");
    let before_gap: String = rest.chars().take_while(char::is_ascii_digit).collect();
    assert_eq!(location.backup("ls", &[]).json()["state"], "gap");

    // The missing file may have recorded an erasure.
    let before_gap = ["--to-position", &before_gap];
    restore("without erasures", &before_gap).exits(EXIT_USAGE);
    restore(
        "before the gap",
        &[&before_gap[..], &["--ignore-later-erasures"]].concat(),
    )
    .exits(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_erasure_waits_for_a_frozen_leader_and_then_leaves_no_content_in_the_archive() {
    let location = Location::new();
    let mut cluster = location.start_cluster(3).await;
    let copies = Copies::make(&cluster).await;
    location.wait_until_current(&cluster).await;

    // An earlier erasure makes the leader seal the marked event, and save the states with its content.
    let client = cluster.admin().await;
    let other = append(&client, "note-1", event("Noted", &json!({}))).await;
    let earlier = erasures::of_event(other);
    Erasures(client.clone())
        .start(&earlier)
        .await
        .expect("started");
    Erasures(client).wait(&earlier.id).await;
    let found = location
        .backup("verify", &["--search", &copies.marker])
        .exits(EXIT_FOUND);
    assert!(
        found.out.contains("/records-") && found.out.contains("/states-"),
        "{found:?}"
    );

    let follower = cluster.follower().await;
    let frozen = cluster.leader().await;
    cluster.nodes.pause(frozen);
    let request = erasures::of_event(copies.position);
    let erasures = Erasures(cluster.client(follower));
    until("another node leads", async || {
        Ok(erasures.start(&request).await?)
    })
    .await;
    let report = erasures.wait_until_pending(&request.id, 2).await;
    assert_eq!(state_of_archive(&report), State::Pending);

    cluster.nodes.resume(frozen);
    let report = erasures.wait(&request.id).await;
    assert_eq!(state_of_archive(&report), State::Done);
    location
        .backup("verify", &["--search", &copies.marker])
        .exits(0);
}

/// They come faster than a node scrubs its files, and than the leader uploads.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_erasure_is_done_and_events_are_evicted_although_erasures_keep_coming() {
    let location = Location::new();
    let archive = format!("archive={}", utf8(location.0.path()));
    let options = [&archive, "archive_interval_ms=1000", "archive_local_days=0"];
    let cluster = Fixture::start(1, &options).await;
    let copies = Copies::make(&cluster).await;
    location.wait_until_current(&cluster).await;
    let client = cluster.admin().await;
    let erasures = Erasures(client.clone());
    let first = erasures::of_event(copies.position);
    erasures.start(&first).await.expect("started");
    let kept = append(&client, "kept-1", event("Noted", &json!({}))).await;

    until(
        "the first erasure is done, and an event is evicted",
        async || {
            let position = append(&client, "note-1", event("Noted", &json!({}))).await;
            let later = erasures::of_event(position);
            erasures.start(&later).await?;
            until("its job has finished", async || {
                ensure!(erasures.get(&later.id).await?.job_finished);
                Ok(())
            })
            .await;

            let report = erasures.get(&first.id).await?;
            ensure!(state_of_archive(&report) == State::Done, "{report:#?}");
            ensure!(evicted_position(&cluster, cluster.nodes.first())? >= kept);
            Ok(())
        },
    )
    .await;
    location
        .backup("verify", &["--search", &copies.marker])
        .exits(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_erasure_rewrites_files_in_which_only_a_scavenge_has_removed_something() {
    let location = Location::new();
    let cluster = location.start_cluster(1).await;
    let port = cluster.nodes.first();
    let client = cluster.admin().await;
    let erasures = Erasures(client.clone());
    let erase_new_event = async || {
        let position = append(&client, "note-1", event("Noted", &json!({}))).await;
        location.wait_until_current(&cluster).await;
        let request = erasures::of_event(position);
        erasures.start(&request).await.expect("started");
        assert_eq!(
            state_of_archive(&erasures.wait(&request.id).await),
            State::Done
        );
    };

    // The first erasure seals the marked event, so the second one has no position in its file.
    let marker = new_marker();
    append(&client, ADA, event("Noted", &json!({ "email": marker }))).await;
    append(&client, ADA, event("Noted", &json!({}))).await;
    erase_new_event().await;

    // The record of its completion causes one more review, which would remove what the scavenge leaves.
    let last_of = |stream: &str| {
        let read = cluster.command(port, &["stream", "read", stream, "-o", "json"]);
        read.lines().pop().unwrap_or_default()
    };
    until("the reviews have ended", async || {
        let completed = last_of("$erasure-confirmations")["position"].as_u64();
        let cleaned = last_of("$archive")["data"]["status"]["cleanedThrough"].as_u64();
        ensure!(completed.is_some() && cleaned >= completed, "{cleaned:?}");
        Ok(())
    })
    .await;
    cluster
        .command(
            port,
            &["stream", "meta", "set", ADA, r#"{"$tb":1}"#, "--yes"],
        )
        .exits(0);
    cluster
        .command(port, &["log", "scavenge", "start", "--wait"])
        .exits(0);
    location
        .backup("verify", &["--search", &marker])
        .exits(EXIT_FOUND);

    erase_new_event().await;
    location.backup("verify", &["--search", &marker]).exits(0);
}

/// A repeated job would fold the states of projections again, without the events that were scavenged since.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_does_not_repeat_an_erasure_that_is_older_than_the_archive() {
    let mut cluster = Fixture::start(1, &[]).await;
    let port = cluster.nodes.first();
    let position = append(&cluster.admin().await, ADA, event("Noted", &json!({}))).await;
    let erasures = Erasures(cluster.admin().await);
    let request = erasures::of_event(position);
    erasures.start(&request).await.expect("started");
    erasures.wait(&request.id).await;

    let location = Location::new();
    cluster.nodes.kill(port);
    let option = format!("--set=archive={}", utf8(location.0.path()));
    cluster.nodes.add_argument(port, &option);
    cluster
        .nodes
        .add_argument(port, "--set=archive_interval_ms=50");
    cluster.spawn(port);
    cluster.wait_until_current().await;
    location.wait_until_current(&cluster).await;
    let opening = cluster.read("$archive").await[0].position;
    location.wait_until_current(&cluster).await;
    cluster.kill_all();

    // Counts the records of the job that a restore adds after its end.
    let added_by_restore_to = |end: u64| {
        let target = tempfile::tempdir().expect("a directory");
        let data = utf8(target.path());
        let arguments = ["--data", data, "--to-position", &end.to_string()];
        location.backup("restore", &arguments).exits(0);
        let dump = run(&["node", "verify", "--dump", "-", "--data", data]);
        let is_added = |line: &&Value| {
            let stream = line["stream"].as_str().expect("a stream");
            stream.ends_with(&request.id) && line["position"].as_u64() > Some(end)
        };
        dump.exits(0).lines().iter().filter(is_added).count()
    };
    assert_eq!(added_by_restore_to(opening), 0);

    // An earlier log does not say how old the archive is.
    assert_eq!(added_by_restore_to(opening - 1), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_archive_that_is_no_longer_written_is_reported_as_a_backup() {
    let location = Location::new();
    let mut cluster = location.start_cluster(1).await;
    let port = cluster.nodes.first();
    let marker = new_marker();
    let position = append(&cluster.admin().await, ADA, event("Noted", &json!(marker))).await;
    location.wait_until_current(&cluster).await;

    let next_location = Location::new();
    cluster.nodes.kill(port);
    cluster.nodes.add_argument(
        port,
        &format!("--set=archive={}", utf8(next_location.0.path())),
    );
    cluster.spawn(port);
    cluster.wait_until_current().await;
    next_location.wait_until_current(&cluster).await;

    let erasures = Erasures(cluster.admin().await);
    let request = erasures::of_event(position);
    erasures.start(&request).await.expect("started");
    let report = erasures.wait(&request.id).await;
    assert_eq!(state_of_archive(&report), State::Done);
    let manual = erasures::in_state(&report, State::Manual);
    assert_eq!(manual.len(), 1, "{report:#?}");
    assert!(
        manual[0].name.starts_with(utf8(location.0.path())),
        "{report:#?}"
    );
    location
        .backup("verify", &["--search", &marker])
        .exits(EXIT_FOUND);
    next_location
        .backup("verify", &["--search", &marker])
        .exits(0);

    // Once the old folder is a link to the new one, deleting it would delete the live archive.
    let folder_of = |location: &Location| {
        let files = location.record_files();
        files[0].parent().expect("a folder").to_owned()
    };
    let old_folder = folder_of(&location);
    fs::remove_dir_all(&old_folder).expect("removed");
    std::os::unix::fs::symlink(folder_of(&next_location), old_folder).expect("a link");
    let report = erasures.wait(&request.id).await;
    assert!(
        erasures::in_state(&report, State::Manual).is_empty(),
        "{report:#?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_leader_saves_recent_states_and_repairs_a_deleted_file_or_folder() {
    let location = Location::new();
    let cluster = location.start_cluster(1).await;
    location.wait_until_current(&cluster).await;
    let copies = Copies::make(&cluster).await;
    let has_records_and_states = async || {
        let found = location.backup("verify", &["--search", &copies.marker]);
        ensure!(
            found.out.contains("/records-") && found.out.contains("/states-"),
            "{found:?}"
        );
        Ok(())
    };
    until("the states are saved", has_records_and_states).await;

    let files = location.record_files();
    assert!(files.len() > 1, "{files:?}");
    fs::remove_file(&files[1]).expect("removed");
    location.wait_until_current(&cluster).await;

    let folder = files[0].parent().expect("a folder");
    for entry in fs::read_dir(folder).expect("a directory") {
        let path = entry.expect("an entry").path();
        if utf8(&path).contains("/states-") {
            // The leader may just have replaced it.
            let _ = fs::remove_file(path);
        }
    }
    until("the states are saved again", has_records_and_states).await;

    // A rename is atomic, so it does not race with an upload.
    let elsewhere = tempfile::tempdir().expect("a directory");
    fs::rename(folder, elsewhere.path().join("deleted")).expect("moved");
    until("the archive is whole again", has_records_and_states).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_archive_with_a_gap_does_not_let_a_backup_bring_erased_content_back() {
    let location = Location::new();
    let mut cluster = location.start_cluster(1).await;
    let port = cluster.nodes.first();
    let client = cluster.admin().await;
    Copies::make(&cluster).await;
    let unrelated = append(&client, "note-1", event("Noted", &json!({}))).await;
    let create = [
        "backup",
        "create",
        "--to",
        utf8(location.0.path()),
        "-o",
        "json",
    ];
    let backup = cluster.command(port, &create).exits(0).json();
    let backup = backup["backup"].as_str().expect("an id");
    let request = erasures::of_event(unrelated);
    Erasures(client.clone())
        .start(&request)
        .await
        .expect("started");
    Erasures(client).wait(&request.id).await;
    until("the archive has the end of the job", async || {
        let tail = cluster.admin().await.cluster().status().await?.tail;
        let listed = location.backup("ls", &[]).lines();
        ensure!(
            listed
                .iter()
                .any(|line| line["through"].as_u64() >= Some(tail))
        );
        Ok(())
    })
    .await;
    cluster.kill_all();

    let target = tempfile::tempdir().expect("a directory");
    let restore = |name: &str, more: &[&str]| {
        let data = target.path().join(name);
        location.backup("restore", &[&["--data", utf8(&data)], more].concat())
    };
    let verified = location.backup("verify", &[]).exits(0).lines();
    assert_eq!(verified[0]["backup"], backup);
    let archive = verified[1]["backup"].as_str().expect("an id");
    let with_erasures = ["--backup", backup, "--erasures-from", archive];
    let restored = restore("intact", &with_erasures).exits(0).json();
    assert_eq!(
        restored["recomputed"],
        json!([]),
        "no projection has read the event"
    );

    fs::remove_file(&location.record_files()[0]).expect("removed");
    restore("latest", &[]).exits(EXIT_DAMAGED);
    restore("backup", &["--backup", backup]).exits(EXIT_USAGE);
    restore("with erasures", &with_erasures).exits(EXIT_DAMAGED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_backup_does_not_bring_back_what_only_an_archive_elsewhere_records_as_erased() {
    let archive = Location::new();
    let backups = Location::new();
    let mut cluster = archive.start_cluster(1).await;
    let client = cluster.admin().await;
    let position = append(&client, ADA, event("Noted", &json!({}))).await;
    archive.wait_until_current(&cluster).await;
    let create = ["backup", "create", "--to", utf8(backups.0.path())];
    cluster.command(cluster.nodes.first(), &create).exits(0);

    let target = tempfile::tempdir().expect("a directory");
    let restore = |name: &str, more: &[&str]| {
        let data = target.path().join(name);
        backups.backup("restore", &[&["--data", utf8(&data)], more].concat())
    };
    restore("before the erasure", &[]).exits(0);

    let request = erasures::of_event(position);
    let erasures = Erasures(client);
    erasures.start(&request).await.expect("started");
    erasures.wait(&request.id).await;
    archive.wait_until_current(&cluster).await;
    cluster.kill_all();

    // The error names the archive in a form that the option accepts.
    let files = archive.record_files();
    let folder = files[0].parent().expect("a folder");
    let advice = restore("after it", &[]).exits(EXIT_USAGE).err;
    let option = format!("--erasures-from {},", utf8(folder));
    assert!(advice.contains(&option), "{advice}");
    let restored = restore("with it", &["--erasures-from", utf8(folder)]).exits(0);
    assert_eq!(restored.json()["applied"]["erasures"][0]["events"], 1);

    // An archive that cannot be found may record any erasure.
    let moved = target.path().join(folder.file_name().expect("a name"));
    fs::rename(folder, &moved).expect("moved");
    let advice = restore("without it", &[]).exits(EXIT_USAGE).err;
    assert!(advice.contains(utf8(archive.0.path())), "{advice}");
    let (_, advised) = advice.split_once("is lost, pass ").expect("advice");
    let advised = Vec::from_iter(advised.split([' ', ',']).take(3));
    restore("as advised", &advised).exits(0);
    restore("from its new place", &["--erasures-from", utf8(&moved)]).exits(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lost_states_are_saved_again_although_lost_events_keep_the_review_failing() {
    let location = Location::new();
    let mut cluster = location.start_evicted_cluster(1, "unrelated").await;
    let port = cluster.nodes.first();
    let script = tempfile::NamedTempFile::new().expect("a file");
    fs::write(script.path(), "fromStream('order-1').when({})").expect("written");
    let create = ["projection", "create", "orders", "--file"];
    cluster
        .command(port, &[&create[..], &[utf8(script.path())]].concat())
        .exits(0);
    location.wait_until_current(&cluster).await;

    // One of these files has the evicted event. After a restart, no cache has it either.
    cluster.nodes.kill(port);
    let mut files = location.record_files();
    let kept = files.pop().expect("a file");
    let folder = kept.parent().expect("a folder");
    let state_files = || {
        let entries = fs::read_dir(folder).expect("a directory");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        let is_state = |path: &str| path.contains("/states-") && path.ends_with(".zst");
        Vec::from_iter(paths.filter(|path| is_state(utf8(path))))
    };
    for file in files.into_iter().chain(state_files()) {
        fs::remove_file(file).expect("removed");
    }
    cluster.spawn(port);

    // Only the first review saves the states unless they are lost, because all later ones repeat it.
    for _ in 0..2 {
        until("the states are saved", async || {
            ensure!(!state_files().is_empty());
            Ok(())
        })
        .await;
        assert_eq!(location.backup("ls", &[]).json()["state"], "gap");
        for file in state_files() {
            fs::remove_file(file).expect("removed");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_state_that_a_person_has_removed_leaves_the_archive_before_the_report_is_done() {
    let location = Location::new();
    let cluster = location.start_cluster(1).await;
    let port = cluster.nodes.first();
    let script = tempfile::NamedTempFile::new().expect("a file");
    let one_state = "fromAll().when({ $init: () => ({ seen: [] }), Noted(s, e) { s.seen.push(e.body.email); } })";
    fs::write(script.path(), one_state).expect("written");
    cluster
        .command(
            port,
            &[
                "projection",
                "create",
                "seen",
                "--file",
                utf8(script.path()),
            ],
        )
        .exits(0);
    let client = cluster.admin().await;
    let marker = new_marker();
    let position = append(&client, ADA, event("Noted", &json!({ "email": marker }))).await;
    let at_least = position.to_string();
    cluster
        .command(
            port,
            &["projection", "state", "seen", "--at-least", &at_least],
        )
        .exits(0);

    // The job cannot recompute a state that all events share.
    let erasures = Erasures(client);
    let request = erasures::of_event(position);
    erasures.start(&request).await.expect("started");
    let report = erasures.wait(&request.id).await;
    let manual = erasures::in_state(&report, State::Manual);
    assert_eq!(manual.len(), 1, "{report:#?}");
    location
        .backup("verify", &["--search", &marker])
        .exits(EXIT_FOUND);

    cluster
        .command(port, &["projection", "delete", "seen", "--yes"])
        .exits(0);
    let confirm = [
        "erasure",
        "confirm",
        &request.id,
        &manual[0].key,
        "--reason",
        "deleted",
        "--yes",
    ];
    cluster.command(port, &confirm).exits(0);
    assert_eq!(
        state_of_archive(&erasures.wait(&request.id).await),
        State::Done
    );
    location.backup("verify", &["--search", &marker]).exits(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_old_archive_does_not_bring_back_what_a_successor_from_an_earlier_point_has_erased() {
    let location = Location::new();
    let mut cluster = location.start_cluster(1).await;
    let client = cluster.admin().await;
    let shared = append(&client, ADA, event("Noted", &json!({}))).await;
    append(&client, "note-1", event("Noted", &json!({}))).await;
    location.wait_until_current(&cluster).await;
    cluster.kill_all();
    let old = location.backup("ls", &[]).json();
    let old = old["backup"].as_str().expect("an id");

    let port = cluster.nodes.first();
    location.replace_disk(&cluster, &["--to-position", &shared.to_string()]);
    cluster.spawn(port);
    cluster.wait_until_current().await;
    let client = cluster.admin().await;
    let target = tempfile::tempdir().expect("a directory");
    let erase_and_restore_old = async |position: u64| {
        let request = erasures::of_event(position);
        let erasures = Erasures(client.clone());
        erasures.start(&request).await.expect("started");
        erasures.wait(&request.id).await;
        let data = target.path().join(position.to_string());
        location.backup("restore", &["--data", utf8(&data), "--backup", old])
    };

    let unshared = append(&client, "note-2", event("Noted", &json!({}))).await;
    erase_and_restore_old(unshared).await.exits(0);
    erase_and_restore_old(shared).await.exits(EXIT_USAGE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_evicted_event_cannot_be_read_while_its_archive_is_gone_and_moves_to_the_next_one() {
    let location = Location::new();
    let marker = new_marker();
    let mut cluster = location.start_evicted_cluster(1, &marker).await;
    let port = cluster.nodes.first();
    let data = cluster.nodes.data(port);
    cluster.nodes.terminate(port);
    let dump = run(&["node", "verify", "--dump", "-", "--data", utf8(&data)]).exits(0);
    assert!(dump.out.contains(r#""evicted":true"#), "{dump:?}");

    // Without the option, the node would close the archive, and reports would advise deleting it.
    let without_archive = run(&[
        "serve",
        "--data",
        utf8(&data),
        "--listen",
        &format!("127.0.0.1:{port}"),
    ]);
    assert!(
        without_archive.err.contains("evicted events"),
        "{without_archive:?}"
    );

    let elsewhere = tempfile::tempdir().expect("a directory");
    let files = location.record_files();
    let folder = files[0].parent().expect("a folder");
    fs::rename(folder, elsewhere.path().join("moved")).expect("moved");
    cluster.spawn(port);
    cluster.wait_until_current().await;
    let failed = cluster.command(port, &["stream", "read", ADA]);
    assert!(
        failed.code != 0 && failed.err.contains("ANN-2028"),
        "{failed:?}"
    );
    until("doctor reports the loss", async || {
        let printed = cluster.command(port, &["doctor"]);
        ensure!(printed.out.contains("a file is missing"), "{printed:?}");
        Ok(())
    })
    .await;
    let other = append(&cluster.admin().await, "note-1", event("Noted", &json!({}))).await;

    // A projection waits, and can be managed meanwhile.
    let lifetime = Lifetime::Continuous {
        name: "seen".to_owned(),
        emit: false,
        track_emitted_streams: false,
    };
    let script = "fromCategory('user').foreachStream().when({ Noted: () => ({ seen: true }) })";
    let created = cluster
        .admin()
        .await
        .projections()
        .create(&lifetime, script)
        .await;
    created.expect("created");
    cluster.command(port, &["projection", "ls"]).exits(0);

    // A new location cannot be filled, so nothing may suggest deleting the old one.
    let next_location = Location::new();
    cluster.nodes.kill(port);
    cluster.nodes.add_argument(
        port,
        &format!("--set=archive={}", utf8(next_location.0.path())),
    );
    cluster.spawn(port);
    cluster.wait_until_current().await;
    let grades = || {
        let findings = cluster.command(port, &["doctor", "-o", "json"]).lines();
        let of_archive = findings
            .into_iter()
            .filter(|finding| finding["check"] == "archive");
        Vec::from_iter(of_archive.map(|finding| finding["grade"].clone()))
    };
    assert_eq!(grades()[0], "FAIL");
    let erasures = Erasures(cluster.admin().await);
    let request = erasures::of_event(other);
    erasures.start(&request).await.expect("started");
    until("the old folder is listed", async || {
        let report = cluster
            .command(port, &["erasure", "show", &request.id, "-o", "json"])
            .json();
        let mut rows = report["copies"].as_array().into_iter().flatten();
        let row = rows.find(|row| row["kind"] == "backup" && row["name"] != "");
        assert_eq!(row.context("no row")?["state"], "pending");
        Ok(())
    })
    .await;

    fs::rename(elsewhere.path().join("moved"), folder).expect("moved back");
    let report = erasures.wait(&request.id).await;
    assert_eq!(
        erasures::in_state(&report, State::Manual).len(),
        1,
        "{report:#?}"
    );
    fs::remove_dir_all(folder).expect("removed");
    cluster.nodes.kill(port);
    cluster.spawn(port);
    cluster.wait_until_current().await;
    let read = cluster
        .command(port, &["stream", "read", ADA, "-o", "json"])
        .exits(0);
    assert_eq!(read.lines()[0]["data"], marker);
}

//! The commands that erase events and manage legal holds: previews, retries and exit codes.

use annals_client::connectors::{ConnectorEntry, REPORT, reports};
use annals_client::{Client, Expected, NewEvent};
use serde_json::{Value, json};

use crate::support::signed_in::run_with_input;
use crate::support::{CommandOutput, Running, Serve, free_ports, wait_listening, wait_ready};

const ID: &str = "0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10";

/// Starts a node whose stream `customer-7` has three events.
fn node_with_events() -> Running {
    let node = Running::dev(1, &[]);
    for number in 0..3 {
        run(
            &node,
            &format!("stream append customer-7 --type Noted --data {number}"),
        )
        .exits(0);
    }
    node
}

fn run(node: &Running, command: &str) -> CommandOutput {
    node.run(&command.split(' ').collect::<Vec<_>>())
}

/// Returns the revisions of the events that are not placeholders.
fn visible_revisions(node: &Running) -> Vec<Value> {
    let events = run(node, "stream read customer-7 -o json").exits(0).lines();
    events
        .iter()
        .filter(|event| event["type"] != "$erased")
        .map(|event| event["revision"].clone())
        .collect()
}

fn erasures(node: &Running) -> Vec<Value> {
    run(node, "erasure ls -o json").exits(0).lines()
}

#[test]
fn a_dry_run_shows_what_remains_and_changes_nothing() {
    let node = node_with_events();
    let event = run(
        &node,
        "erasure create --event customer-7@1 --reason r --dry-run",
    )
    .exits(0);
    assert!(event.out.contains("customer-7@1, type Noted"), "{event:?}");

    // Only a stream that stays has placeholders.
    let advice = "erase the whole stream";
    assert!(event.out.contains(advice), "{event:?}");
    let whole = "erasure create customer-7 --event customer-7@1 --reason r --dry-run";
    let whole = run(&node, whole).exits(0);
    assert!(!whole.out.contains(advice), "{whole:?}");

    let stream = run(
        &node,
        "erasure create customer-7 --reason r --dry-run --yes -o json",
    );
    let preview = stream.exits(0).json();
    assert_eq!(preview["eventCount"], 3);
    let name = json!({"kind": "stream-name", "value": "customer-7"});
    assert_eq!(preview["kept"]["entries"][0], name);
    assert_eq!(visible_revisions(&node), [0, 1, 2]);
    assert!(erasures(&node).is_empty());

    // Only an erasure of a parked entry itself ends the delivery of an event that stays.
    let admin = |command: &str| {
        let arguments: Vec<&str> = command.split(' ').collect();
        node.run_as_admin(&arguments).exits(0)
    };
    let parked = "$persistentsubscription-customer-7::mailer-parked";
    admin(&format!(
        "stream append {parked} --type $> --binary --data 0@customer-7"
    ));
    let warning = "cannot be retried";
    for (subject, is_warned) in [
        (format!("--event {parked}@0"), true),
        ("--event customer-7@0".to_owned(), false),
    ] {
        let preview = admin(&format!("erasure create {subject} --reason r --dry-run"));
        assert_eq!(preview.out.contains(warning), is_warned, "{preview:?}");
    }
}

#[test]
fn a_command_that_is_repeated_with_its_id_starts_one_erasure() {
    let node = node_with_events();
    let dry_run = format!("erasure create customer-7 --reason r --id {ID} --dry-run");
    run(&node, &dry_run).exits(0);
    let erase = format!("erasure create customer-7 --reason r --id {ID} --yes --wait -o json");
    assert_eq!(run(&node, &erase).exits(0).json()["state"], "done");

    // The repetition must not erase an event that was appended in between.
    run(&node, "stream append customer-7 --type Returned").exits(0);
    assert_eq!(run(&node, &erase).exits(0).json()["id"], ID);
    assert_eq!(visible_revisions(&node), [3]);
    assert_eq!(erasures(&node).len(), 1);

    run(&node, &dry_run).exits(4);

    // The id cannot be used for another request.
    run(
        &node,
        &format!("erasure create --event customer-7@3 --reason r --id {ID} --yes"),
    )
    .exits(4);
}

#[test]
fn a_manual_copy_has_an_exit_code_of_its_own() {
    let node = node_with_events();
    let directory = tempfile::tempdir().expect("a directory");
    let backups = directory.path().join("backups");
    node.run(&["backup", "create", "--to", &backups.to_string_lossy()])
        .exits(0);

    let redact =
        format!("erasure create --event customer-7@1 --reason r --id {ID} --yes --wait -o json");
    assert_eq!(run(&node, &redact).exits(6).json()["state"], "manual");
    assert_eq!(visible_revisions(&node), [0, 2]);
    let status = run(&node, &format!("erasure show {ID}")).exits(6);
    assert!(status.out.contains("backup"), "{status:?}");
}

#[test]
fn an_erasure_that_waits_for_a_node_is_pending_at_the_timeout() {
    let directory = tempfile::tempdir().expect("a directory");
    let serve = |name: &str| Serve::new(free_ports(1), directory.path().join(name));
    let node = serve("voter").bootstrap_alone().set("voters_max=1").start();
    run(&node, "stream append customer-7 --type Noted").exits(0);

    // The learner receives the event, and is down when it is erased.
    let learner = serve("learner").spawn();
    wait_listening(learner.port);
    run(&node, &format!("cluster add 127.0.0.1:{}", learner.port)).exits(0);
    wait_ready(learner.port);
    drop(learner);

    let redact = "erasure create --event customer-7@0 --reason r --yes --wait --timeout 2s -o json";
    assert_eq!(run(&node, redact).exits(5).json()["state"], "pending");
}

#[test]
fn a_hold_rejects_an_erasure_until_it_is_lifted() {
    let node = node_with_events();
    run(&node, "hold create case-17 --prefix customer- --reason r").exits(0);
    let info = node
        .run_as_admin(&["stream", "show", "customer-7", "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(info["holds"], json!(["case-17"]));
    assert!(
        run(&node, "hold ls --stream order-1 -o json")
            .exits(0)
            .out
            .is_empty()
    );

    let redact = "erasure create --event customer-7@1 --reason r --yes --wait";
    let rejected = run(&node, redact).exits(4);
    assert!(rejected.err.contains("case-17"), "{rejected:?}");
    assert_eq!(visible_revisions(&node), [0, 1, 2]);

    run(&node, "hold delete case-17 --yes").exits(0);
    run(&node, redact).exits(0);
    assert_eq!(visible_revisions(&node), [0, 2]);
}

#[test]
fn what_does_not_exist_is_not_found() {
    let node = node_with_events();
    run(
        &node,
        "erasure create --event customer-7@3 --reason r --yes",
    )
    .exits(3);
    run(&node, "erasure create customer-8 --reason r --yes").exits(3);
    run(&node, &format!("erasure show {ID}")).exits(3);
    run(&node, "hold delete case-17 --yes").exits(3);
    run(&node, "erasure show 4711").exits(2);
}

/// Imports the only event of a stream, with its time. That leaves the clock of the log held.
fn import(node: &Running, stream: &str, created: &str) {
    let id = uuid::Uuid::now_v7().to_string();
    let event =
        json!({"stream": stream, "id": id, "type": "Noted", "created": created, "data": {}});
    let server = node.url();
    let arguments = [
        "log", "import", "--append", "--file", "-", "--server", &server,
    ];
    run_with_input(&arguments, &format!("{event}\n")).exits(0);
}

#[test]
fn an_erasure_after_an_import_has_the_current_time() {
    let node = Running::dev(1, &[]);
    import(&node, "customer-7", "2020-01-01T00:00:00Z");
    run(
        &node,
        "erasure create --event customer-7@0 --reason r --yes --wait",
    )
    .exits(0);

    for stream in ["$redactions", "$erasures"] {
        let first = run(&node, &format!("stream read {stream} --limit 1 -o json"));
        let first = first.exits(0).json();
        let created = first["created"].as_str().expect("a time");
        assert!(created > "2021", "{first}");
    }
}

#[tokio::test]
async fn a_connector_that_is_deleted_during_an_import_may_have_sent_the_next_events() {
    let node = Running::dev(1, &[]);
    import(&node, "customer-7", "2020-01-01T00:00:00Z");

    // A worker has reported that it sends all events to a target.
    let client = Client::from_connection_string(&node.admin_url()).expect("a client");
    let connectors = client.connectors();
    let applied = connectors.apply("crm", ConnectorEntry::default()).await;
    applied.expect("the connector is created");
    let target = json!({
        "name": "the CRM", "removal": "unsupported", "selections": [{}],
        "after": 0, "firstRedaction": 0, "erasedBefore": 0,
    });
    let report = json!({"version": 1, "history": {"systems": [target]}});
    let report = NewEvent::new(REPORT, true, report.to_string());
    let stream = reports("crm");
    let reported = client.append(&stream, Expected::Any, vec![report]).await;
    reported.expect("the report is appended");

    // The worker needs some seconds to notice the deletion, in which the import can advance by years.
    connectors.delete("crm").await.expect("it is deleted");
    import(&node, "customer-8", "2022-01-01T00:00:00Z");

    let erased = run(
        &node,
        "erasure create --event customer-8@0 --reason r --yes --wait",
    )
    .exits(6);
    assert!(
        erased.out.contains("the CRM may have the events"),
        "{erased:?}"
    );

    // A worker can write anything. That must neither fail the report nor close it.
    let garbage = NewEvent::new(REPORT, true, "7");
    let reported = client.append(&stream, Expected::Any, vec![garbage]).await;
    reported.expect("the report is appended");
    let erased = run(
        &node,
        "erasure create --event customer-7@0 --reason r --yes --wait",
    )
    .exits(6);
    assert!(
        erased.out.contains("$connector-crm cannot be read"),
        "{erased:?}"
    );
}

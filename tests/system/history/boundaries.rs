//! A restore, export or point-in-time read never exposes part of an atomic write without reporting
//! it.

use std::path::Path;

use annals_client::{Expected, StreamAppend};
use serde_json::json;

use super::node::{Node, event};
use crate::support::CommandOutput;
use crate::support::signed_in::run_with_input;

const TWO_FOR_ONE: &str =
    "fromStream('in').when({ Added(s, e) { emit('x', 'X', {}); emit('y', 'Y', {}); } })";

#[track_caller]
fn assert_rejected(ran: &CommandOutput, before: u64, after: u64) {
    let nearest = format!("the nearest valid positions are {before} and {after}");
    assert!(
        ran.code != 0 && ran.err.contains(&nearest) && ran.out.is_empty(),
        "{nearest}: {ran:#?}"
    );
}

/// Tries every way to look at the log as of a position inside the write after `before` and up to `after`.
fn assert_cannot_be_cut(node: &Node, before: u64, after: u64) {
    let inside = (after - 1).to_string();
    let restore = node.restore(&["--to-position", &inside]);
    assert_rejected(&restore.ran, before, after);
    assert!(!restore.data.exists(), "nothing is written");

    let file = node.path("export");
    let by_name = format!("$at-{inside}@$all");
    for command in [
        &["log", "export", "--until", &inside, "--to", &file][..],
        &["log", "export", "--since", &inside],
        &["log", "read", "--at", &inside],
        &["stream", "read", &by_name],
        &["stream", "read", "$ce-a", "--at", &inside],
        &["projection", "query", "p", "--at", &inside],
    ] {
        assert_rejected(&node.run(command), before, after);
    }
    assert!(!Path::new(&file).exists(), "nothing is written");

    // A position beyond the end is a bound, and the export does not reach it.
    for bound in ["--since", "--until"] {
        let beyond = node.run(&["log", "export", bound, "99999999"]).exits(0);
        assert!(!beyond.err.contains("99999999"), "{beyond:#?}");
    }

    // Readers resume and page at any event, and are told.
    for command in [
        &["log", "read", "--until", &inside][..],
        &["log", "export", "--after-position", &inside],
    ] {
        let ran = node.run(command).exits(0);
        assert!(
            ran.err.contains("warning") && ran.err.contains("inside an append"),
            "{ran:#?}"
        );
    }

    for valid in [before, after] {
        let restored = node
            .restore(&["--to-position", &valid.to_string()])
            .ran
            .exits(0)
            .json();
        assert_eq!(restored["position"], valid);
        let read = node
            .run(&["log", "read", "--at", &valid.to_string(), "-o", "json"])
            .exits(0);
        assert!(!read.err.contains("inside an append"), "{read:#?}");
        assert_eq!(read.lines().last().expect("an event")["position"], valid);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_position_inside_an_append_or_a_step_is_rejected_with_the_nearest_valid_ones() {
    let node = Node::start();
    node.create_projection("p", TWO_FOR_ONE).await;
    let append = node.append("a-1", &[1, 2, 3, 4]).await;
    node.back_up(&[]);
    let part =
        |stream: &str| StreamAppend::new(stream, Expected::Any, vec![event("Added", &json!({}))]);
    let transfer = node
        .client
        .append_many(&[part("a-2"), part("a-3")])
        .await
        .expect("appended")
        .position;
    let cause = node.append("in", &[1]).await;
    node.state("p", cause);
    let step = node.read("y")[0]["position"].as_u64().expect("a position");
    node.back_up(&[]);

    assert_cannot_be_cut(&node, append - 4, append);
    assert_cannot_be_cut(&node, transfer - 2, transfer);
    assert_cannot_be_cut(&node, step - 2, step);

    // A restored log knows the boundaries too, also where only stubs are left.
    node.run(&["stream", "delete", "a-1", "--yes"]).exits(0);
    node.run(&["log", "scavenge", "start", "--wait"]).exits(0);
    node.back_up(&[]);
    let restored = node.restore(&[]).start();
    assert_rejected(
        &restored.run(&["log", "read", "--at", &(append - 2).to_string()]),
        append - 4,
        append,
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_position_that_an_append_to_a_deleted_stream_returned_can_be_read() {
    let node = Node::start();
    node.append("a-1", &[1]).await;
    node.run(&["stream", "delete", "a-1", "--yes"]).exits(0);
    let returned = node.append("a-1", &[2, 3]).await;
    let read = node
        .run(&[
            "stream",
            "read",
            "a-1",
            "--at",
            &returned.to_string(),
            "-o",
            "json",
        ])
        .exits(0);
    assert_eq!(read.lines().len(), 2);

    // A restore to there would leave the stream deleted.
    node.back_up(&[]);
    assert_rejected(
        &node.restore(&["--to-position", &returned.to_string()]).ran,
        returned - 2,
        returned + 1,
    );
}

#[test]
fn each_imported_event_is_a_boundary() {
    let node = Node::start();
    let line = |n: u32| json!({ "stream": "a", "id": format!("00000000-0000-4000-8000-{n:012}"), "type": "T" });
    let lines = format!("{}\n{}\n", line(1), line(2));
    run_with_input(
        &[
            "log",
            "import",
            "--file",
            "-",
            "--server",
            &node.running.url(),
        ],
        &lines,
    )
    .exits(0);
    let first = node.read("a")[0]["position"].to_string();
    assert_eq!(
        node.run(&["stream", "read", "a", "--at", &first, "-o", "json"])
            .exits(0)
            .lines()
            .len(),
        1
    );
}

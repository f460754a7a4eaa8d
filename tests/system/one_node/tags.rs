//! Tags, queries and append conditions on the command line.

use serde_json::json;

use crate::support::signed_in::run_with_input;
use crate::support::{CommandOutput, Running};

/// Runs a command whose words are separated by spaces.
fn run(node: &Running, command: &str, input: &str) -> CommandOutput {
    let server = node.url();
    let mut words: Vec<&str> = command.split(' ').collect();
    words.extend(["--server", &server]);
    run_with_input(&words, input)
}

/// Runs a command that prints events, and returns their types as one string.
fn types(node: &Running, command: &str) -> String {
    let events = run(node, &format!("{command} -o json"), "")
        .exits(0)
        .lines();
    let types = events
        .iter()
        .map(|event| event["type"].as_str().expect("a type"));
    types.collect()
}

#[test]
fn events_are_found_by_their_tags() {
    let node = Running::dev(1, &[]);
    run(
        &node,
        r#"stream append a-1 --type A --tag x --tag y --metadata {"n":1}"#,
        "",
    )
    .exits(0);
    let lines = "{\"type\":\"B\",\"tags\":[\"x\"]}\n{\"type\":\"C\"}\n";
    run(&node, "stream append b-1", lines).exits(0);

    let query = r#"--query {"items":[{"tags":["y"]},{"types":["C"]}]}"#;
    assert_eq!(types(&node, "log read --tag x"), "AB");
    assert_eq!(types(&node, "log read --tag x --tag y"), "A");
    assert_eq!(types(&node, "log read --tag x --type B --type C"), "B");
    assert_eq!(types(&node, &format!("log read {query} --backwards")), "CA");
    assert_eq!(
        types(&node, "log tail --tag x --from start --limit 2"),
        "AB"
    );
    assert_eq!(
        types(&node, &format!("log tail {query} --from start --limit 2")),
        "AC"
    );
    assert!(
        run(&node, "stream read a-1", "")
            .exits(0)
            .out
            .contains("x y")
    );
    run(&node, r#"log read --query {"items":[{"tag":"x"}]}"#, "").exits(2);

    // The output has the tags twice, and can be appended again.
    let printed = run(&node, "stream read a-1 -o json", "").exits(0);
    assert_eq!(printed.json()["tags"], json!(["x", "y"]));
    assert_eq!(
        printed.json()["metadata"],
        json!({"n": 1, "$tags": ["x", "y"]})
    );
    run(&node, "stream append copy-1", &printed.out).exits(0);
    assert_eq!(types(&node, "log read --tag y"), "AA");
}

#[test]
fn an_append_whose_condition_fails_exits_with_4_and_writes_nothing() {
    let node = Running::dev(1, &[]);
    let claim = "stream append a-1 --type A --tag x --fail-if-tag x -o json";
    let position = run(&node, claim, "").exits(0).json()["position"].clone();
    let conflict = run(&node, claim, "").exits(4);
    assert!(conflict.err.contains("ANN-2026"), "{}", conflict.err);
    run(
        &node,
        &format!("{claim} --after {position} --expect no-stream"),
        "",
    )
    .exits(4);
    run(&node, "stream append a-1 --type A --after 1", "").exits(2);

    // More lines than one batch has, all of which match the condition, are still one append.
    let lines = "{\"type\":\"B\",\"tags\":[\"x\"]}\n".repeat(501);
    let append = format!(
        r#"stream append a-1 --fail-if-query {{"items":[{{"tags":["x"]}}]}} --after {position}"#
    );
    run(&node, &append, &lines).exits(0);
    run(&node, &append, &lines).exits(4);
    assert_eq!(types(&node, "stream read a-1").len(), 502);
}

#[test]
fn an_import_warns_about_tags_that_are_not_indexed() {
    let node = Running::dev(1, &[]);
    let import = |stream: &str, tags: serde_json::Value| {
        let line = json!({
            "stream": stream,
            "id": "00000000-0000-4000-8000-000000000001",
            "type": "A",
            "json": true,
            "data": 1,
            "metadata": { "$tags": tags },
        });
        let command = "log import --file - --allow-new-times";
        run(&node, command, &line.to_string()).exits(0).err
    };

    let valid = import("a-1", json!(["x"]));
    assert!(!valid.contains("invalid tags"), "{valid}");
    let invalid = import("b-1", json!("x"));
    assert!(invalid.contains("invalid tags"), "{invalid}");
    assert_eq!(types(&node, "log read --tag x"), "A");
}

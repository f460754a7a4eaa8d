//! `annals projection`: scripts on this machine and on a real node, and the scripts of the documentation.

mod own_calls;
mod sandbox;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::support::signed_in::{run, run_with_input};
use crate::support::{CommandOutput, Policy, Running, eventually};

const COUNT: &str = "fromStream('s').when({\n  $init: () => ({ n: 0 }),\n  A: (s, e) => { s.n += e.data.by; },\n});\n";

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

/// Folds the events of the documentation with one of its scripts. Returns the states by partition and
/// the events that were emitted, in the form of the files beside the scripts.
fn tried(script: &Path) -> Value {
    let events = docs().join("projections/shop.ndjson");
    let ran = run(&[
        "projection",
        "test",
        text(script),
        "--events",
        text(&events),
        "-o",
        "json",
    ])
    .exits(0);
    let mut states = serde_json::Map::new();
    let mut emitted = Vec::new();
    for line in ran.lines() {
        if let Some(events) = line["emitted"].as_array() {
            let shown = |event: &Value| json!({ "stream": event["stream"], "type": event["type"], "data": event["data"] });
            emitted.extend(events.iter().map(shown));
        } else {
            states.insert(
                line["partition"].as_str().expect("a partition").to_owned(),
                line["state"].clone(),
            );
        }
    }
    let mut made = json!({ "states": states });
    if !emitted.is_empty() {
        made["emitted"] = emitted.into();
    }
    made
}

#[test]
fn the_scripts_of_the_documentation_make_what_it_says() {
    let page = fs::read_to_string(docs().join("concepts/projections.md")).expect("the page");
    let files = fs::read_dir(docs().join("projections"))
        .expect("the scripts")
        .flatten();
    let scripts: Vec<PathBuf> = files
        .map(|file| file.path())
        .filter(|path| path.extension().is_some_and(|end| end == "js"))
        .collect();
    assert_eq!(scripts.len(), 10);
    for script in scripts {
        let expected =
            fs::read_to_string(script.with_extension("json")).expect("the expected states");
        let shown = fs::read_to_string(&script).expect("a script");
        let is_shown = page.contains(&format!("```js\n{shown}```\n\n```json\n{expected}```\n"));
        assert!(
            is_shown,
            "docs/concepts/projections.md does not have {} as it is, with its .json below",
            script.display()
        );
        let expected: Value = serde_json::from_str(&expected).expect("JSON");
        assert_eq!(tried(&script), expected, "{}", script.display());
    }
}

#[test]
fn behaviour_111_a_server_makes_the_same_of_the_scripts_of_the_documentation() {
    let node = Running::dev_with(Policy::WholeLog, 1, &[]);
    node.run(&[
        "log",
        "import",
        "--file",
        text(&docs().join("projections/shop.ndjson")),
        "--no-verify",
    ])
    .exits(0);
    let files = fs::read_dir(docs().join("projections"))
        .expect("the scripts")
        .flatten()
        .map(|file| file.path());
    let mut scripts: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|end| end == "js"))
        .map(|path| (tried(&path), path))
        .collect();
    // Others would count what these emit.
    scripts.sort_by_key(|(tried, _)| tried.get("emitted").is_some());
    for (tried, script) in scripts {
        let name = script
            .file_stem()
            .and_then(|name| name.to_str())
            .expect("a name");
        node.run(&[
            "projection",
            "create",
            name,
            "--file",
            text(&script),
            "--emit",
        ])
        .exits(0);
        for command in [["state", "--all", name].as_slice(), &["query", name]] {
            let lines = node
                .run(&[&["projection"], command, &["-o", "json"]].concat())
                .exits(0)
                .lines();
            let states: Value = lines
                .iter()
                .map(|line| {
                    (
                        line["partition"].as_str().expect("a name"),
                        line["state"].clone(),
                    )
                })
                .collect();
            assert_eq!(states, tried["states"], "{command:?}");
        }
        let emitted = tried["emitted"].as_array().cloned().unwrap_or_default();
        for stream in emitted.iter().filter_map(|event| event["stream"].as_str()) {
            let written = node
                .run(&["stream", "read", stream, "-o", "json"])
                .exits(0)
                .lines();
            let due = emitted.iter().filter(|event| event["stream"] == stream);
            assert!(
                written
                    .iter()
                    .map(|event| &event["type"])
                    .eq(due.map(|event| &event["type"])),
                "{stream}"
            );
        }
    }
}

#[test]
fn a_script_is_tried_step_by_step() {
    let directory = tempfile::tempdir().expect("a directory");
    let script = directory.path().join("count.js");
    let events = directory.path().join("events");
    fs::write(&script, COUNT).expect("written");
    let lines = "{\"stream\":\"s\",\"type\":\"A\",\"data\":{\"by\":2}}\n{\"stream\":\"s\",\"type\":\"B\"}\n\
                 {\"stream\":\"t\",\"type\":\"A\"}\n{\"stream\":\"s\",\"type\":\"A\",\"data\":{\"by\":3}}\n";
    fs::write(&events, lines).expect("written");
    let tested = run(&[
        "projection",
        "test",
        text(&script),
        "--events",
        text(&events),
    ])
    .exits(0)
    .out;
    let expected = "0@s  A\n    state: {\"n\":2}\n1@s  B  (no handler)\n2@s  A\n    state: {\"n\":5}\n\n\
                    3 events read, 2 folded\n\nPARTITION           STATE\n(whole projection)  {\"n\":5}\n";
    assert_eq!(tested, expected);

    // The last event has no data.
    fs::write(&events, "{\"stream\":\"s\",\"type\":\"A\",\"data\":null}\n").expect("written");
    let failed = run(&[
        "projection",
        "test",
        text(&script),
        "--events",
        text(&events),
    ])
    .exits(1)
    .err;
    assert!(
        failed.contains("A 0@s cannot be folded") && failed.contains("count.js:3:"),
        "{failed}"
    );
    assert!(
        failed.contains("3 |   A: (s, e) => { s.n += e.data.by; },"),
        "{failed}"
    );
    fs::write(&events, "no event\n").expect("written");
    run(&[
        "projection",
        "test",
        text(&script),
        "--events",
        text(&events),
    ])
    .exits(2);
}

#[test]
fn scripts_are_tried_in_the_time_zone_of_servers() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("hours.js");
    fs::write(
        &file,
        "fromAll().when({ OrderPlaced: (s, e) => new Date(e.created).getHours() })",
    )
    .expect("written");
    let mut annals = crate::support::annals();
    annals
        .env("TZ", "EST5")
        .args(["projection", "test", text(&file), "-o", "json", "--events"]);
    let ran = CommandOutput::from_output(
        &annals
            .arg(docs().join("projections/shop.ndjson"))
            .output()
            .expect("runs"),
    )
    .exits(0);
    assert_eq!(ran.lines().last().expect("a state")["state"], 8);
}

#[test]
fn events_are_read_from_an_export_as_the_script_selects_them() {
    let node = Running::dev_with(Policy::WholeLog, 1, &[]);
    for (stream, event_type) in [
        ("order-1", "A"),
        ("other-1", "A"),
        ("order-2", "B"),
        ("order-1", "A"),
    ] {
        node.run(&[
            "stream",
            "append",
            stream,
            "--type",
            event_type,
            "--data",
            "{\"by\":1}",
        ])
        .exits(0);
    }
    let directory = tempfile::tempdir().expect("a directory");
    let export = directory.path().join("events.ndjson");
    fs::write(&export, node.run(&["log", "export"]).exits(0).out).expect("written");
    let tested = |script: &str, more: &[&str]| {
        let command = [
            "projection",
            "test",
            "-",
            "-o",
            "json",
            "--events",
            text(&export),
        ];
        let lines = run_with_input(&[&command, more].concat(), script)
            .exits(0)
            .lines();
        let events = lines.iter().filter(|line| line.get("position").is_some());
        let place = |line: &Value| {
            format!(
                "{}@{}",
                line["revision"],
                line["stream"].as_str().expect("a stream")
            )
        };
        (
            events.map(place).collect::<Vec<_>>(),
            lines.last().expect("a state")["state"].clone(),
        )
    };
    let handlers = ".when({ A: (s) => ({ n: (s.n ?? 0) + 1 }) })";
    let all = tested(&format!("fromAll(){handlers}"), &[]);
    assert_eq!(
        all,
        (
            // A test run also lists the events that have no handler.
            ["0@order-1", "0@other-1", "0@order-2", "1@order-1"]
                .map(str::to_owned)
                .to_vec(),
            json!({ "n": 3 })
        )
    );
    let category = tested(&format!("fromCategory('order'){handlers}"), &[]);
    assert_eq!(
        category,
        (
            ["0@order-1", "0@order-2", "1@order-1"]
                .map(str::to_owned)
                .to_vec(),
            json!({ "n": 2 })
        )
    );
    assert_eq!(
        tested(&format!("fromAll(){handlers}"), &["--limit", "1"]).1,
        json!({ "n": 1 })
    );
    assert_eq!(
        tested("fromAll().when({ $any: (s, e) => e.eventType })", &[]).1,
        json!("A")
    );
}

#[test]
fn a_dry_run_partitions_links_as_the_server_does() {
    let node = Running::dev_with(Policy::WholeLog, 1, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let script = directory.path().join("script.js");
    let handlers = "{ A: (s, e) => [e.streamId, e.category, e.linkMetadata.$o] }";
    fs::write(
        &script,
        format!("fromCategory('k').foreachStream().when({handlers})"),
    )
    .expect("written");

    // The same events in the node and in a file.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = annals_client::Client::from_connection_string(&node.app_url()).expect("valid");
        for (stream, event_type, data) in [
            ("src", "A", "{}"),
            ("k-a", "$>", "0@src"),
            ("k-b", "A", "{}"),
        ] {
            let event = annals_client::NewEvent::new(event_type, event_type == "A", data);
            client
                .append(stream, annals_client::Expected::Any, vec![event])
                .await
                .expect("appended");
        }
    });
    let events = directory.path().join("events.ndjson");
    fs::write(&events, node.run(&["log", "export"]).exits(0).out).expect("written");

    node.run(&["projection", "create", "p", "--file", text(&script)])
        .exits(0);
    let expected = json!({ "k-a": ["src", "k", "k-a"], "k-b": ["k-b", "k", "k-b"] });
    let from_file = [
        "projection",
        "test",
        text(&script),
        "--events",
        text(&events),
    ];
    for command in [&["projection", "query", "p"][..], &from_file] {
        let lines = node
            .run(&[command, &["-o", "json"]].concat())
            .exits(0)
            .lines();
        let states = lines.iter().filter(|line| line.get("state").is_some());
        let states: Value = states
            .map(|line| {
                (
                    line["partition"].as_str().expect("a name"),
                    line["state"].clone(),
                )
            })
            .collect();
        assert_eq!(states, expected, "{command:?}");
    }
}

/// A node with a script that counts events, as the projection `count`.
struct Counting {
    node: Running,
    directory: tempfile::TempDir,
}

impl Counting {
    fn begin() -> Counting {
        let counting = Counting {
            node: Running::dev(1, &[]),
            directory: tempfile::tempdir().expect("a directory"),
        };
        counting.append(1);
        let file = counting.script(COUNT);
        let created = counting
            .node
            .run(&["projection", "create", "count", "--file", &file])
            .exits(0)
            .out;
        assert_eq!(created, "projection count was created: Running\n");
        counting
    }

    fn append(&self, by: u64) {
        let data = json!({ "by": by }).to_string();
        self.node
            .run(&["stream", "append", "s", "--type", "A", "--data", &data])
            .exits(0);
    }

    /// Writes a script to the only file, and returns its path.
    fn script(&self, script: &str) -> String {
        let file = self.directory.path().join("script.js");
        fs::write(&file, script).expect("written");
        text(&file).to_owned()
    }

    #[track_caller]
    fn counts(&self, n: u64) {
        let mut last = Value::Null;
        let what = format!("the state has n = {n}");
        eventually(&what, || {
            last = self
                .node
                .run(&["projection", "state", "count", "-o", "json"])
                .exits(0)
                .json();
            (last["n"] == n).then_some(())
        });
    }

    fn status(&self) -> Value {
        self.node
            .run(&["projection", "show", "count", "-o", "json"])
            .exits(0)
            .json()
    }
}

#[test]
fn a_projection_is_created_read_changed_and_deleted() {
    let counting = Counting::begin();
    let projection = |words: &[&str]| counting.node.run(&[&["projection"], words].concat());
    counting.counts(1);
    counting.append(2);
    counting.counts(3);
    assert_eq!(projection(&["state", "count"]).exits(0).out, "{\"n\":3}\n");
    assert_eq!(
        projection(&["state", "count", "--result"]).exits(0).out,
        "{\"n\":3}\n"
    );
    assert_eq!(
        projection(&["state", "count", "--partition", "none"])
            .exits(0)
            .out,
        "{}\n"
    );
    let again = projection(&["create", "count", "--file", &counting.script(COUNT)]).exits(4);
    assert!(again.err.contains("exists"), "{}", again.err);

    let shown = counting.status();
    assert_eq!(
        (&shown["status"], &shown["mode"]),
        (&json!("Running"), &json!("Continuous"))
    );
    assert_eq!(shown["script"], COUNT);
    assert!(projection(&["show", "count"]).exits(0).out.ends_with(COUNT));
    let listed = projection(&["ls", "-o", "json"]).exits(0).lines();
    assert_eq!(
        listed.iter().map(|info| &info["name"]).collect::<Vec<_>>(),
        ["count"]
    );
    assert!(
        projection(&["ls", "--system"])
            .exits(0)
            .out
            .contains("$by_category")
    );

    // What comes while it stands still is folded afterwards, once.
    projection(&["pause", "count"]).exits(0);
    assert_eq!(counting.status()["status"], "Stopped");
    counting.append(4);
    assert_eq!(projection(&["state", "count"]).exits(0).out, "{\"n\":3}\n");
    projection(&["resume", "count"]).exits(0);
    counting.counts(7);
    projection(&["pause", "count", "--abort"]).exits(0);
    assert!(
        counting.status()["status"]
            .as_str()
            .is_some_and(|status| status.contains("Aborted"))
    );
    projection(&["resume", "count"]).exits(0);

    // The new script goes on with the old state.
    let minus = counting.script(&COUNT.replace("+=", "-="));
    projection(&["update", "count", "--file", &minus]).exits(0);
    counting.append(1);
    counting.counts(6);
    projection(&["reset", "count"]).exits(2);
    projection(&["reset", "count", "--yes"]).exits(0);
    eventually("all is folded again, by the new script", || {
        (projection(&["state", "count", "-o", "json"])
            .exits(0)
            .json()["n"]
            == -8)
            .then_some(())
    });

    projection(&["delete", "count", "--yes"]).exits(0);
    projection(&["state", "count"]).exits(3);
    assert!(projection(&["ls", "-o", "json"]).exits(0).out.is_empty());
}

#[test]
fn a_script_with_an_error_is_rejected_and_shown() {
    let counting = Counting::begin();
    let node = &counting.node;
    let wrong = counting.script("fromStream('s').when({\n  A: (s, e) => { s.n += ; },\n});\n");
    for command in [["create", "wrong"], ["update", "count"]] {
        let rejected = node
            .run(&["projection", command[0], command[1], "--file", &wrong])
            .exits(1)
            .err;
        assert!(
            rejected.contains("script.js:2:") && rejected.contains("s.n += ;"),
            "{rejected}"
        );
    }
    node.run(&["projection", "show", "wrong"]).exits(3);
    counting.append(1);
    counting.counts(2);
}

#[test]
fn applying_a_script_rebuilds_only_if_it_has_changed() {
    let counting = Counting::begin();
    let apply = |script: &str| {
        let file = counting.script(script);
        counting
            .node
            .run(&["projection", "apply", "count", "--file", &file])
            .exits(0)
            .out
    };
    counting.append(1);
    counting.counts(2);
    assert!(apply(COUNT).contains("is unchanged"));
    assert!(apply(&COUNT.replace("e.data.by", "100")).contains("was rebuilt"));
    counting.counts(200);

    // An update keeps the states of the other script.
    let file = counting.script(COUNT);
    counting
        .node
        .run(&["projection", "update", "count", "--file", &file])
        .exits(0);
    assert!(apply(COUNT).contains("was rebuilt"));
    counting.counts(2);
    assert!(apply(COUNT).contains("is unchanged"));

    let misspelt = counting
        .node
        .run(&["projection", "show", "counts"])
        .exits(3);
    assert!(
        misspelt.err.ends_with("did you mean: count\n"),
        "{}",
        misspelt.err
    );
}

#[test]
fn an_earlier_version_does_not_cancel_the_rebuild_of_a_later_one() {
    let counting = Counting::begin();
    let node = &counting.node;
    let version =
        |number: u32| counting.script(&format!("{COUNT}\n// Deployed as version {number}"));

    // Without its first event, a rebuild waits for a confirmation.
    counting.append(1);
    counting.counts(2);
    node.run(&["stream", "meta", "set", "s", r#"{"$tb":1}"#, "--yes"])
        .exits(0);
    node.run(&["projection", "apply", "count", "--file", &version(3)]);

    node.run(&[
        "projection",
        "apply",
        "count",
        "--file",
        &version(2),
        "--accept-incomplete",
    ])
    .exits(4);
    let other = counting.script("fromStream('s').when({})\n// Deployed as version 3");
    node.run(&[
        "projection",
        "apply",
        "count",
        "--file",
        &other,
        "--accept-incomplete",
    ])
    .exits(4);
    node.run(&["projection", "rebuild", "count", "--accept-incomplete"])
        .exits(4);
    node.run(&[
        "projection",
        "apply",
        "count",
        "--file",
        &version(3),
        "--accept-incomplete",
    ])
    .exits(0);
}

#[test]
fn the_parked_commands_report_whatever_is_blocked() {
    let counting = Counting::begin();
    let node = &counting.node;
    let parked = |words: &[&str]| node.run(&[&["projection", "parked"], words].concat());
    let blocked = |name: &str| parked(&["ls", name, "-o", "json"]).exits(0).json();
    let file = counting.script("fromStream('s').when({ A: () => { throw new Error('no') } })");

    node.run(&["projection", "apply", "count", "--file", &file])
        .exits(1);
    assert_eq!(blocked("count")["blocked"], "rebuild");
    parked(&["retry", "count"]).exits(1);
    parked(&["drop", "count", "--yes"]).exits(1);

    node.run(&["projection", "create", "whole", "--file", &file])
        .exits(1);
    assert_eq!(blocked("whole")["blocked"], "projection");

    let file = counting.script(
        "fromStream('s').partitionBy(e => e.streamId).when({ A: () => { throw new Error('no') } })",
    );
    node.run(&["projection", "create", "parts", "--file", &file])
        .exits(0);
    assert_eq!(blocked("parts")["partition"], "s");
    parked(&["drop", "parts", "--partition", "other", "--yes"]).exits(1);
}

#[test]
fn a_list_of_states_that_is_cut_off_has_a_note() {
    let counting = Counting::begin();
    let node = &counting.node;
    counting.append(2);
    let file = counting
        .script("fromStream('s').partitionBy(e => 'p' + e.data.by).when({ A: () => ({ n: 1 }) })");
    node.run(&["projection", "create", "parts", "--file", &file])
        .exits(0);
    let list = |limit: &str| {
        node.run(&["projection", "state", "parts", "--all", "--limit", limit])
            .exits(0)
    };
    eventually("both states exist", || {
        list("3").out.contains("p2").then_some(())
    });
    assert!(list("1").err.contains("more states"));
    assert!(!list("3").err.contains("more states"));
}

#[test]
fn a_state_is_printed_although_it_is_too_deep_for_protobuf() {
    let counting = Counting::begin();
    let node = &counting.node;
    let deep = format!("{}1{}", r#"{"a":"#.repeat(60), "}".repeat(60));
    let file = counting.script(&format!("fromStream('s').when({{ A: () => ({deep}) }})"));
    node.run(&["projection", "create", "deep", "--file", &file])
        .exits(0);
    for flags in [&[][..], &["--result"]] {
        eventually("it has folded the event", || {
            let ran = node
                .run(&[&["projection", "state", "deep", "-o", "json"], flags].concat())
                .exits(0);
            (ran.out.split_whitespace().collect::<String>() == deep).then_some(())
        });
    }
}

/// Data for which [`COUNT`] throws, because `by` cannot be converted to a number.
const NOT_ADDABLE: &str = r#"{"by":{"valueOf":0,"toString":0}}"#;

#[test]
fn a_projection_that_fails_goes_on_with_the_same_event() {
    let counting = Counting::begin();
    let node = &counting.node;
    node.run(&[
        "stream",
        "append",
        "s",
        "--type",
        "A",
        "--data",
        NOT_ADDABLE,
    ])
    .exits(0);
    eventually("it stands still", || {
        (counting.status()["status"] == "Faulted").then_some(())
    });
    let reason = counting.status()["reason"]
        .as_str()
        .expect("a reason")
        .to_owned();
    assert!(
        reason.contains("count") && reason.contains("(line 3"),
        "{reason}"
    );
    counting.append(5);
    counting.counts(1);
    assert!(
        node.run(&["projection", "state", "count"])
            .err
            .contains("this state is stale")
    );
    assert!(node.run(&["doctor"]).out.contains("ANN-3020"));
    let again = node.run(&["projection", "resume", "count"]).exits(1).err;
    assert!(again.contains("but it failed"), "{again}");
    let checked = "Number.isInteger(e.data.by) ? e.data.by : 10";
    let patient = counting.script(&COUNT.replace("e.data.by", checked));
    node.run(&["projection", "update", "count", "--file", &patient])
        .exits(0);
    counting.counts(16);
}

#[test]
fn what_a_script_emits_has_to_be_allowed() {
    let counting = Counting::begin();
    let node = &counting.node;
    let links = counting.script("fromStream('s').when({ A: (s, e) => { linkTo('links', e); } })");
    let rejected = node
        .run(&["projection", "create", "links", "--file", &links])
        .exits(1)
        .err;
    assert!(
        rejected.contains("'emit' is not allowed") && rejected.contains("--emit"),
        "{rejected}"
    );
    node.run(&["projection", "update", "links", "--file", &links, "--emit"])
        .exits(0);
    counting.append(2);
    eventually("both links are there", || {
        let links = node.run(&["stream", "read", "links", "-o", "json", "--resolve-links"]);
        (links.code == 0 && links.lines().len() == 2 && links.lines()[1]["data"]["by"] == 2)
            .then_some(())
    });
}

#[test]
fn behaviour_81_a_one_time_projection_ends_by_itself() {
    let counting = Counting::begin();
    let node = &counting.node;
    let file = counting.script(COUNT);
    let created = node
        .run(&[
            "projection",
            "create",
            "--one-time",
            "--file",
            &file,
            "-o",
            "json",
        ])
        .exits(0)
        .json();
    assert!(
        created["status"]
            .as_str()
            .is_some_and(|status| status.contains("Completed")),
        "{created}"
    );
    counting.append(2);
    counting.counts(3);
    let name = created["name"].as_str().expect("a name");
    assert_eq!(
        node.run(&["projection", "state", name]).exits(0).out,
        "{\"n\":1}\n"
    );
}

#[test]
fn a_state_can_be_read_with_an_append_in_it() {
    let node = Running::dev(1, &[]);
    let append = |data: &str, event_type: &str| {
        let ran = node.run(&[
            "stream", "append", "s", "--type", event_type, "--data", data, "-o", "json",
        ]);
        ran.exits(0).json()["position"].to_string()
    };
    append(r#"{"by":1}"#, "A");
    let create = [
        "projection",
        "create",
        "count",
        "--file",
        "-",
        "--server",
        &node.url(),
    ];
    run_with_input(&create, COUNT).exits(0);
    let state = |position: &str| {
        node.run(&[
            "projection",
            "state",
            "count",
            "--at-least",
            position,
            "-o",
            "json",
        ])
    };
    for n in 2..30 {
        let position = append(r#"{"by":1}"#, "A");
        assert_eq!(state(&position).exits(0).json(), json!({ "n": n }));
    }
    // Nothing that it selects: it need not move.
    let other = node
        .run(&[
            "stream", "append", "t", "--type", "A", "--data", "{}", "-o", "json",
        ])
        .exits(0)
        .json();
    assert_eq!(
        state(&other["position"].to_string()).exits(0).json(),
        json!({ "n": 29 })
    );
    // One that stands still says so, and does not let its reader wait.
    let position = append(NOT_ADDABLE, "A");
    let rejected = state(&position).exits(4);
    assert!(
        rejected.err.contains("is faulted before position"),
        "{}",
        rejected.err
    );
    assert_eq!(
        state(&other["position"].to_string()).exits(0).json(),
        json!({ "n": 29 })
    );
}

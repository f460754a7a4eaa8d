//! Export from one cluster and import into another one, with the real binary.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::signed_in::{run, run_with_input};
use crate::support::{CommandOutput, Running, signal};

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Writes some streams with every kind of event.
fn fill(node: &Running) {
    for (stream, events) in [
        ("order-1", 700),
        ("order-2", 30),
        ("gone-1", 5),
        ("ended-1", 5),
    ] {
        let line = "{\"type\":\"T\",\"data\":{\"x\": 1.50}}\n";
        run_with_input(
            &["stream", "append", stream, "--server", &node.url()],
            &line.repeat(events),
        )
        .exits(0);
    }
    node.run(&[
        "stream", "append", "bytes", "--type", "B", "--data", "no json", "--binary",
    ])
    .exits(0);
    node.run(&["stream", "delete", "gone-1", "--yes"]).exits(0);
    node.run(&["stream", "tombstone", "ended-1", "--yes"])
        .exits(0);
}

fn events(node: &Running) -> Vec<Value> {
    let read = node.run(&["log", "read", "-o", "json"]).exits(0).lines();
    let own = |event: &Value| {
        let stream = event["stream"].as_str().expect("a stream");
        !stream.starts_with('$') || (stream.starts_with("$$") && !stream.starts_with("$$$"))
    };
    let mut events: Vec<Value> = read.into_iter().filter(own).collect();
    for event in &mut events {
        let fields = event.as_object_mut().expect("an object");
        fields.remove("position");
        // The author of an imported event is the account that has imported it.
        fields.remove("createdBy");
    }
    events
}

fn report(ran: CommandOutput) -> Value {
    let report = ran.exits(0).json();
    assert_eq!(report["equal"], true, "{report}");
    report
}

#[test]
fn a_history_moves_from_one_server_to_another_with_order_ids_and_times() {
    let old = Running::dev(1, &[]);
    let new = Running::dev(1, &[]);
    fill(&old);
    let directory = tempfile::tempdir().expect("a directory");
    let state = directory.path().join("state.json");
    let arguments = [
        "log",
        "import",
        "--from",
        &old.admin_url(),
        "--state",
        text(&state),
        "-o",
        "json",
    ];
    let first = report(new.run(&arguments));
    assert_eq!(
        (&first["timesKept"], &first["someWereThere"]),
        (&json!(true), &json!(false))
    );
    let moved = events(&old);
    assert_eq!(events(&new), moved);
    assert_eq!(first["events"], moved.len());

    // The state is not overwritten, and a resumed import finds the new events.
    assert_eq!(new.run(&arguments).code, 2);
    old.run(&["stream", "append", "order-2", "--type", "T", "--data", "{}"])
        .exits(0);
    let second = report(new.run(&[&arguments[..], &["--resume"]].concat()));
    assert_eq!(
        (&second["events"], &second["resumed"]),
        (&json!(1), &json!(true))
    );
    assert_eq!(events(&new), events(&old));

    // An import from the beginning doubles nothing.
    let again = report(new.run(&["log", "import", "--from", &old.admin_url(), "-o", "json"]));
    assert_eq!(
        (&again["someWereThere"], &again["events"]),
        (&json!(true), &json!(moved.len() + 1))
    );
    assert_eq!(events(&new), events(&old));
}

#[test]
fn lines_of_json_come_back_as_they_were() {
    let old = Running::dev(1, &[]);
    let new = Running::dev(1, &[]);
    fill(&old);
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("events.ndjson");
    let rest = directory.path().join("rest.ndjson");
    old.run(&["log", "export", "--to", text(&file)]).exits(0);
    assert_eq!(
        old.run(&["log", "export", "--to", text(&file)]).code,
        1,
        "nothing is overwritten"
    );
    report(new.run(&["log", "import", "--file", text(&file), "-o", "json"]));
    assert_eq!(events(&new), events(&old));

    // In two parts, through standard output and standard input.
    let exported = std::fs::read_to_string(&file).expect("readable");
    let lines: Vec<&str> = exported.lines().collect();
    let middle: Value = serde_json::from_str(lines[lines.len() / 2]).expect("JSON");
    let after = middle["position"].to_string();
    let second = old
        .run(&["log", "export", "--after-position", &after])
        .exits(0);
    assert_eq!(
        second.out.lines().collect::<Vec<_>>(),
        lines[lines.len() / 2 + 1..]
    );
    std::fs::write(&rest, lines[..=lines.len() / 2].join("\n") + "\n").expect("written");
    old.run(&[
        "log",
        "export",
        "--after-position",
        &after,
        "--to",
        text(&rest),
    ])
    .exits(0);
    assert_eq!(std::fs::read_to_string(&rest).expect("readable"), exported);
    let other = Running::dev(1, &[]);
    let ran = run_with_input(
        &[
            "log",
            "import",
            "--file",
            "-",
            "-o",
            "json",
            "--server",
            &other.url(),
        ],
        &exported,
    );
    report(ran);
    assert_eq!(events(&other), events(&old));
    let only = old.run(&["log", "export", "--prefix", "order-2"]).exits(0);
    assert_eq!(only.out.lines().count(), 30);
}

#[test]
fn what_does_not_fit_is_rejected_with_its_line() {
    let node = Running::dev(1, &[]);
    node.run(&["stream", "append", "taken", "--type", "T", "--data", "{}"])
        .exits(0);
    let id = "00000000-0000-4000-8000-000000000001";
    let event = format!("{{\"stream\":\"taken\",\"id\":\"{id}\",\"type\":\"T\"}}\n");
    let import = |input: &str, more: &[&str]| {
        run_with_input(
            &[
                &["log", "import", "--file", "-", "--server", &node.url()][..],
                more,
            ]
            .concat(),
            input,
        )
    };
    let rejected = import(&event, &[]);
    assert!(
        rejected.code == 4 && rejected.err.contains("taken"),
        "{rejected:?}"
    );
    import(&event, &["--append"]).exits(0);
    import(&event, &["--append"]).exits(0);
    assert_eq!(
        node.run(&["stream", "read", "taken", "-o", "json"])
            .exits(0)
            .lines()
            .len(),
        2
    );
    let wrong = import(&format!("{event}no json\n"), &["--append"]);
    assert!(wrong.code == 2 && wrong.err.contains("line 2"), "{wrong:?}");
    assert_eq!(node.run(&["log", "import", "--file", "/nowhere"]).code, 3);
    assert_eq!(node.run(&["log", "import"]).code, 2);
}

#[test]
fn events_that_no_cluster_can_import_are_named_renamed_or_skipped() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("events.ndjson");
    let rejected = directory.path().join("rejected.ndjson");
    let long = "x".repeat(600);
    let event = |number: u32, stream: &str, event_type: &str| {
        let id = format!("00000000-0000-4000-8000-{number:012}");
        format!(
            "{{\"stream\":\"{stream}\",\"revision\":{number},\"id\":\"{id}\",\"type\":\"{event_type}\"}}\n"
        )
    };
    let lines = [
        event(0, "a", "T"),
        event(0, &long, "T"),
        event(1, "a", &"T".repeat(1_025)),
        event(2, "a", "T"),
        "no json\n".to_owned(),
        event(7, "links", "T"),
    ];
    std::fs::write(&file, lines.concat()).expect("written");

    // The first invalid event ends the import. The events before it are imported.
    let node = Running::dev(1, &[]);
    let ended = node.run(&["log", "import", "--file", text(&file)]).exits(2);
    assert!(
        ended.err.contains("line 2: stream \"xxx") && ended.err.contains("this one has 600"),
        "{}",
        ended.err
    );
    assert_eq!(events(&node).len(), 1);

    // All other events are imported, the invalid ones are kept as they came, and the exit code says
    // so.
    let skipping = [
        "log",
        "import",
        "--file",
        text(&file),
        "--skip-rejected",
        text(&rejected),
        "-o",
        "json",
    ];
    let ran = node.run(&skipping).exits(4);
    let told = ran.json();
    assert_eq!(
        (&told["events"], &told["skipped"], &told["equal"]),
        (&json!(3), &json!(3), &json!(true)),
        "{told}"
    );
    assert_eq!(told["stubs"], 8, "for revision 1 of a, and 0 to 6 of links");
    for reason in [
        "line 2: ",
        "line 3: stream \"a\": an event type must be",
        "line 5: ",
        "rejected.ndjson",
    ] {
        assert!(ran.err.contains(reason), "{}", ran.err);
    }
    assert_eq!(
        std::fs::read_to_string(&rejected).expect("written"),
        [&*lines[1], &lines[2], &lines[4]].concat()
    );
    assert_eq!(events(&node).len(), 3);
    node.run(&skipping).exits(2);

    // Under another name the stream can be imported.
    std::fs::write(&file, &lines[1]).expect("written");
    report(node.run(&[
        "log",
        "import",
        "--file",
        text(&file),
        "--rename",
        &format!("{long}=short"),
        "-o",
        "json",
    ]));
    assert_eq!(
        node.run(&["stream", "read", "short", "-o", "json"])
            .exits(0)
            .lines()
            .len(),
        1
    );
}

#[test]
fn a_link_leads_to_the_same_event_if_standard_input_lacks_earlier_ones() {
    let old = Running::dev(1, &[]);
    let new = Running::dev(1, &[]);
    let line = "{\"type\":\"T\",\"data\":{}}\n".repeat(5);
    run_with_input(&["stream", "append", "cut", "--server", &old.url()], &line).exits(0);
    run_with_input(
        &["stream", "append", "whole", "--server", &old.url()],
        &line,
    )
    .exits(0);
    for target in ["4@cut", "4@whole"] {
        old.run(&[
            "stream", "append", "links", "--type", "$>", "--data", target, "--binary",
        ])
        .exits(0);
    }
    // Like a stream without its first events.
    let exported = old.run(&["log", "export"]).exits(0).out;
    let is_left = |line: &&str| {
        let event: Value = serde_json::from_str(line).expect("JSON");
        event["stream"] != "cut" || event["revision"].as_u64() >= Some(2)
    };
    let left: String = exported
        .lines()
        .filter(is_left)
        .map(|line| format!("{line}\n"))
        .collect();
    let arguments = [
        "log",
        "import",
        "--file",
        "-",
        "-o",
        "json",
        "--server",
        &new.url(),
    ];
    let told = report(run_with_input(&arguments, &left));
    assert_eq!(
        (&told["events"], &told["stubs"], &told["movedLinks"]),
        (&json!(10), &json!(2), &json!(0)),
        "{told}"
    );
    let cut = new.run(&["stream", "read", "cut", "-o", "json"]).exits(0);
    let revisions = Vec::from_iter(cut.lines().iter().map(|event| event["revision"].clone()));
    assert_eq!(revisions, [2, 3, 4]);
}

#[test]
fn an_import_goes_on_when_the_node_that_takes_it_is_restarted() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let node = Running::dev(1, &["--data", text(&data)]);
    let port = node.port;
    let lines: String = (1..=60_000_u32)
        .map(|number| {
            format!(
                "{{\"stream\":\"s-{}\",\"id\":\"00000000-0000-4000-8000-{number:012}\",\"type\":\"T\",\"data\":{number}}}\n",
                number % 7
            )
        })
        .collect();
    let file = directory.path().join("events.ndjson");
    std::fs::write(&file, lines).expect("written");
    let url = node.url();
    let importing = std::thread::spawn(move || {
        run(&[
            "log",
            "import",
            "--file",
            text(&file),
            "-o",
            "json",
            "--server",
            &url,
        ])
    });
    crate::support::eventually("it is under way", || {
        let tail = node.run(&["cluster", "show", "-o", "json"]).json()["tail"].as_u64()?;
        (tail > 1_000).then_some(())
    });
    signal(node.child.id(), "KILL");
    drop(node);
    let node = Running::dev_at(port, 1, &["--data", text(&data)]);
    let told = report(importing.join().expect("it ends"));
    assert_eq!(
        (&told["events"], &told["streams"]),
        (&json!(60_000), &json!(7))
    );
    let read = node
        .run(&["stream", "read", "s-3", "-o", "json"])
        .exits(0)
        .lines();
    let numbers: Vec<u64> = read
        .iter()
        .map(|event| event["data"].as_u64().expect("a number"))
        .collect();
    let expected: Vec<u64> = (1..=60_000).filter(|number| number % 7 == 3).collect();
    assert_eq!(numbers, expected);
}

#[test]
fn a_new_stream_keeps_its_revisions_when_it_is_imported_with_append() {
    let node = Running::dev(1, &[]);
    // An export after a scavenge: revisions 0 and 1 are gone.
    let lines = [
        json!({ "stream": "a", "revision": 2, "id": uuid::Uuid::new_v4(), "type": "T", "data": {} }),
        json!({ "stream": "$$a", "revision": 0, "id": uuid::Uuid::new_v4(), "type": "$metadata", "data": { "$tb": 2 } }),
    ];
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("events.ndjson");
    std::fs::write(&file, format!("{}\n{}\n", lines[0], lines[1])).expect("written");

    let imported = node
        .run(&["log", "import", "--append", "--file", text(&file)])
        .exits(0);
    assert!(
        imported.err.contains("2 stubs for missing events"),
        "{imported:#?}"
    );
    let read = node.run(&["stream", "read", "a", "-o", "json"]).exits(0);
    let revisions = Vec::from_iter(read.lines().iter().map(|event| event["revision"].clone()));
    assert_eq!(revisions, [2]);
}

//! An import writes stubs for missing events, so that revisions, links and `$tb` keep their meaning. It does
//! not act on events that the target has from elsewhere.

use std::fs;

use annals_client::{Expected, NewEvent, Query};
use serde_json::{Value, json};

use super::node::Node;
use crate::support::CommandOutput;
use crate::support::signed_in::run_with_input;

/// The flags for a source that continues the streams of the target.
const CONTINUE: &[&str] = &["--append", "--same-history"];

/// An event whose data is its revision in the source.
fn event(stream: &str, revision: u64) -> Value {
    json!({ "stream": stream, "revision": revision, "id": uuid::Uuid::new_v4(), "type": "T", "data": revision })
}

fn truncation(stream: &str, before: u64) -> Value {
    let id = uuid::Uuid::new_v4();
    json!({ "stream": format!("$${stream}"), "revision": 0, "id": id, "type": "$metadata", "data": { "$tb": before } })
}

/// Metadata with this revision in the source.
fn metadata(stream: &str, revision: u64, data: Value) -> Value {
    let mut event = truncation(stream, 0);
    event["revision"] = revision.into();
    event["data"] = data;
    event
}

fn tombstone(stream: &str) -> Value {
    let mut event = event(stream, u64::MAX / 2);
    event["type"] = "$streamDeleted".into();
    event
}

fn lines(events: &[Value]) -> String {
    events.iter().map(|event| format!("{event}\n")).collect()
}

fn import(node: &Node, events: &[Value], flags: &[&str]) -> CommandOutput {
    let file = node.path("events");
    fs::write(&file, lines(events)).expect("written");
    node.run(&[&["log", "import", "--file", &file], flags].concat())
}

fn import_piped(node: &Node, events: &[Value], flags: &[&str]) -> CommandOutput {
    run_with_input(
        &[
            &[
                "log",
                "import",
                "--file",
                "-",
                "--server",
                &node.running.url(),
            ],
            flags,
        ]
        .concat(),
        &lines(events),
    )
}

/// Returns the source revisions of the events that a stream shows.
fn visible(node: &Node, stream: &str) -> Vec<u64> {
    node.read(stream)
        .iter()
        .map(|event| event["data"].as_u64().expect("a revision"))
        .collect()
}

/// Returns the revision and id of each event that a stream shows, or of the event that it links to.
async fn shown(node: &Node, stream: &str) -> Vec<(u64, uuid::Uuid)> {
    let query = Query {
        stream: Some(stream.to_owned()),
        resolve_links: true,
        ..Query::default()
    };
    let read = async { node.client.events().read(&query).await?.collect().await };
    match read.await {
        Ok(events) => Vec::from_iter(events.iter().map(|event| (event.revision, event.id))),
        Err(annals_client::Error::StreamNotFound(_)) => Vec::new(),
        Err(error) => panic!("cannot read {stream}: {error}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_scavenged_source_keeps_its_revisions_and_links() {
    // Each stream has three events, and loses some of them in another way.
    let old = Node::start();
    let streams = ["truncated", "emptied", "limited", "deleted", "redacted"];
    for stream in streams {
        old.append(stream, &[1, 2, 3]).await;
        for revision in 0..3 {
            let link = format!("{revision}@{stream}");
            let link = NewEvent::new("$>", false, link);
            let linked = old.client.append("links", Expected::Any, vec![link]).await;
            linked.expect("appended");
        }
    }
    for (stream, json) in [
        ("truncated", r#"{"owner": "ada"}"#),
        ("truncated", r#"{"$tb": 1}"#),
        ("emptied", r#"{"$tb": 3}"#),
        ("limited", r#"{"$maxCount": 1}"#),
        ("redacted", r#"{"$tb": 1}"#),
    ] {
        old.run(&["stream", "meta", "set", stream, json, "--yes"])
            .exits(0);
    }
    old.run(&["stream", "delete", "deleted", "--yes"]).exits(0);
    old.run(&["log", "scavenge", "start", "--wait"]).exits(0);
    old.run(&[
        "erasure",
        "create",
        "--event",
        "redacted@1",
        "--reason",
        "r",
        "--yes",
        "--wait",
    ])
    .exits(0);

    let file = old.path("export");
    old.run(&["log", "export", "--to", &file]).exits(0);
    let url = old.running.admin_url();
    for source in [["--file", &file], ["--from", &url]] {
        let new = Node::start();
        let import = [&["log", "import", "-o", "json"], &source[..]].concat();
        let first = new.run(&import).exits(0);
        assert!(first.err.contains("takes 11 stubs"), "{first:#?}");
        assert_eq!(first.json()["stubs"], 11);

        // Only an import of the streams that lack events warns about their tags.
        assert!(first.err.contains("tags and types"), "{first:#?}");
        let complete = new
            .run(&[&import[..], &["--prefix", "links"]].concat())
            .exits(0);
        assert!(!complete.err.contains("tags and types"), "{complete:#?}");

        // A repeated import writes nothing.
        let repeated = new.run(&import).exits(0).json();
        assert_eq!(repeated["position"], first.json()["position"]);
        assert_eq!(repeated["someWereThere"], true);

        assert_eq!(shown(&new, "links").await, shown(&old, "links").await);
        let metadata = new.client.metadata("truncated").await.expect("read");
        assert_eq!(metadata.map(|(revision, _)| revision), Some(1));
        for stream in streams {
            assert_eq!(shown(&new, stream).await, shown(&old, stream).await);

            // An application continues with the revision that it has saved.
            let next = NewEvent::new("T", true, "{}".to_owned());
            let appended = new.client.append(stream, Expected::Exactly(2), vec![next]);
            appended.await.expect(stream);
            let last = shown(&new, stream).await.pop();
            assert_eq!(last.map(|(revision, _)| revision), Some(3), "{stream}");
        }
    }
}

#[test]
fn stubs_that_would_fill_the_disk_are_not_written() {
    let node = Node::start();
    let source = [event("huge", 1_000_000_000_000_000), event("small", 0)];
    for flags in [&[][..], &["--append"]] {
        for ran in [
            import(&node, &source, flags),
            import_piped(&node, &source, flags),
        ] {
            let rejected = ran.exits(4);
            let names_gap = rejected.err.contains("1000000000000000 stubs");
            assert!(names_gap && rejected.err.contains("huge"), "{rejected:#?}");
        }
    }
    assert_eq!(node.run(&["log", "export"]).exits(0).out, "");

    // A `$tb` alone needs no stubs. The source does not say whether the stream ever had events.
    let imported = import(&node, &[truncation("huge", 1_000_000_000_000_000)], &[]).exits(0);
    assert!(imported.err.contains("but no events"), "{imported:#?}");
}

#[test]
fn a_stream_keeps_its_revisions_when_it_is_continued() {
    let node = Node::start();
    import(&node, &[event("a", 0), event("a", 1)], &[]).exits(0);
    // The next revision does not prove that the stream is the same.
    let source = [truncation("a", 1), event("a", 2)];
    let rejected = import(&node, &source, &["--append"]).exits(2);
    assert!(rejected.err.contains("--same-history"), "{rejected:#?}");
    import(&node, &source, CONTINUE).exits(0);
    import(&node, &[event("a", 4)], &["--append"]).exits(0);
    // This gap is longer than a batch.
    import_piped(&node, &[event("a", 5), event("a", 1_200)], &["--append"]).exits(0);
    assert_eq!(visible(&node, "a"), [1, 2, 4, 5, 1_200]);
    for event in node.read("a") {
        assert_eq!(event["revision"], event["data"]);
    }

    // A first import cannot keep the revision of a repeated line.
    let line = event("b", 0);
    let rejected = import(&node, &[line.clone(), line], &[]).exits(2);
    assert!(rejected.err.contains("cannot be kept"), "{rejected:#?}");
}

#[test]
fn a_truncation_hides_the_same_events_wherever_the_gap_is() {
    let node = Node::start();
    // The revisions before and after `$tb: 10` in the source.
    let cases: [(&[u64], &[u64]); 5] = [
        (&[], &[10, 11]),
        (&[0, 1], &[10, 11]),
        (&[2, 3], &[10, 11]),
        (&[], &[8, 9, 10, 11]),
        (&[8, 9, 10], &[11]),
    ];
    for (mode, flags) in [&[][..], &["--append"]].into_iter().enumerate() {
        for (case, (before, after)) in cases.into_iter().enumerate() {
            let stream = format!("s-{mode}-{case}");
            let mut events: Vec<Value> = before
                .iter()
                .map(|revision| event(&stream, *revision))
                .collect();
            events.push(truncation(&stream, 10));
            events.extend(after.iter().map(|revision| event(&stream, *revision)));
            import(&node, &events, flags).exits(0);
            assert_eq!(visible(&node, &stream), [10, 11], "{stream}");
        }
    }

    // A `$tb` can precede the events that it hides, also on standard input.
    let source = [
        truncation("piped", 10),
        event("piped", 9),
        event("piped", 10),
    ];
    import_piped(&node, &source, &[]).exits(0);
    assert_eq!(visible(&node, "piped"), [10]);
}

#[test]
fn appended_events_do_not_push_unrelated_ones_out_of_a_max_count() {
    let node = Node::start();
    let limit = metadata("a", 0, json!({ "$maxCount": 2 }));
    let history = [0, 1, 2].map(|revision| event("a", revision));
    import(&node, &[limit, history[0].clone(), history[1].clone()], &[]).exits(0);

    // An event is not related because it has the next revision.
    for revision in [0, 2] {
        let unrelated = [event("a", revision)];
        let rejected = import(&node, &unrelated, &["--append"]).exits(2);
        assert!(rejected.err.contains("$maxCount"), "{rejected:#?}");
        import_piped(&node, &unrelated, &["--append"]).exits(2);
        assert_eq!(visible(&node, "a"), [0, 1]);
    }

    // The same history has hidden the same events in the source.
    import(&node, &history, &["--append"]).exits(0);
    assert_eq!(visible(&node, "a"), [1, 2]);

    // An event that a rejected attempt has written does not make its source related.
    let limit = metadata("c", 0, json!({ "$maxCount": 3 }));
    import(&node, &[limit, event("c", 0), event("c", 1)], &[]).exits(0);
    let unrelated = [2, 3, 4].map(|revision| event("c", revision));
    let state = node.path("state");
    import(&node, &unrelated[..1], &["--append", "--state", &state]).exits(0);
    for flags in [&["--append"][..], &["--state", &state, "--resume"]] {
        import(&node, &unrelated, flags).exits(2);
        import_piped(&node, &unrelated, &["--append"]).exits(2);
        assert_eq!(visible(&node, "c"), [0, 1, 2]);
    }

    // A resumed import may hide its own events, but not those that an application wrote between its runs.
    let state = node.path("second state");
    let source = [0, 2, 3].map(|revision| event("f", revision));
    import(&node, &source[..1], &["--append", "--state", &state]).exits(0);
    node.run(&["stream", "append", "f", "--type", "T", "--data", "1"])
        .exits(0);
    node.run(&["stream", "meta", "set", "f", r#"{"$maxCount": 2}"#, "--yes"])
        .exits(0);
    let resume = [
        "--state",
        &state,
        "--resume",
        "--allow-new-times",
        "--no-verify",
    ];
    import(&node, &source[..2], &resume).exits(0);
    import(&node, &source, &resume).exits(2);
    assert_eq!(visible(&node, "f"), [1, 2]);

    // One event in common does not make the others related.
    let first = event("d", 0);
    let limit = metadata("d", 0, json!({ "$maxCount": 3 }));
    import(
        &node,
        &[limit, first.clone(), event("d", 1), event("d", 2)],
        &[],
    )
    .exits(0);
    let diverged = [first, event("d", 3), event("d", 4)];
    import(&node, &diverged, &["--append", "--no-verify"]).exits(2);
    assert_eq!(visible(&node, "d"), [0, 1, 2]);

    // The stubs of the same history are not events that it could hide.
    let mut growing = vec![metadata("e", 0, json!({ "$maxCount": 5 })), event("e", 5)];
    import(&node, &growing, &[]).exits(0);
    growing.extend((6..12).map(|revision| event("e", revision)));
    import(&node, &growing[1..], &["--append"]).exits(0);
    assert_eq!(visible(&node, "e"), [7, 8, 9, 10, 11]);

    // Stubs count too.
    let limit = metadata("b", 0, json!({ "$maxCount": 3 }));
    import(&node, &[limit, event("b", 0)], &[]).exits(0);
    let mut stub = event("b", 3);
    stub["type"] = "$scavenged".into();
    stub["data"] = json!({});
    for line in [event("b", 3), stub] {
        let source = [line];
        let rejected = import(&node, &source, &["--append"]).exits(2);
        assert!(rejected.err.contains("$maxCount"), "{rejected:#?}");
        import_piped(&node, &source, &["--append"]).exits(2);
    }
    import(&node, &[event("b", 2)], &["--append"]).exits(0);
    assert_eq!(visible(&node, "b"), [0, 2]);
}

#[test]
fn an_event_is_not_appended_after_the_stub_that_took_its_revision() {
    let node = Node::start();
    let history = [0, 1, 2].map(|revision| event("a", revision));
    import(&node, &[history[0].clone(), history[2].clone()], &[]).exits(0);

    let rejected = import(&node, &history, &[]).exits(4);
    assert!(rejected.err.contains("has a stub"), "{rejected:#?}");
    assert!(!rejected.err.contains("--append"), "{rejected:#?}");
    for source in [&history[..], &history[1..2]] {
        let rejected = import(&node, source, &["--append"]).exits(2);
        assert!(rejected.err.contains("stub at revision 1"), "{rejected:#?}");
        import_piped(&node, source, &["--append"]).exits(2);
    }
    assert_eq!(visible(&node, "a"), [0, 2]);

    // The stub can also be from the same source.
    let rejected = import(&node, &[event("b", 1), event("b", 0)], &["--append"]).exits(2);
    assert!(rejected.err.contains("cannot be kept"), "{rejected:#?}");
}

#[test]
fn events_that_cannot_keep_their_revisions_get_no_stubs() {
    let node = Node::start();
    import(&node, &[0, 1, 2].map(|revision| event("a", revision)), &[]).exits(0);
    let imported = import(&node, &[event("a", 1), event("a", 4)], &["--append"]).exits(0);
    assert!(!imported.err.contains("stubs"), "{imported:#?}");
    import_piped(&node, &[event("a", 1), event("a", 9)], &["--append"]).exits(0);
    let revisions = Vec::from_iter(node.read("a").iter().map(|event| event["revision"].clone()));
    assert_eq!(revisions, [0, 1, 2, 3, 4, 5, 6]);
}

#[test]
fn an_imported_truncation_does_not_hide_the_events_that_were_there_before() {
    let node = Node::start();
    import(&node, &[event("a", 0), event("a", 1)], &[]).exits(0);
    let source = [event("a", 0), event("a", 1), truncation("a", 1)];
    let rejected = import(&node, &source, &["--append"]).exits(2);
    assert!(rejected.err.contains("--rename"), "{rejected:#?}");
    assert_eq!(visible(&node, "a"), [0, 1]);

    // Standard input shows the `$tb` only after the events.
    let rejected = import_piped(&node, &source, &["--append"]).exits(2);
    assert!(rejected.err.contains("--rename"), "{rejected:#?}");
    assert_eq!(visible(&node, "a"), [0, 1, 0, 1]);
}

#[test]
fn an_import_with_a_truncation_can_be_repeated() {
    let node = Node::start();
    import(&node, &[event("continued", 0)], &[]).exits(0);
    let source = [
        metadata("owned", 0, json!({ "owner": "ada" })),
        event("owned", 0),
        event("new", 0),
        event("new", 1),
        truncation("new", 1),
        event("continued", 1),
        event("continued", 2),
        truncation("continued", 2),
    ];
    for _ in 0..2 {
        import(&node, &source, CONTINUE).exits(0);
        assert_eq!(visible(&node, "new"), [1]);
        assert_eq!(visible(&node, "continued"), [2]);
    }
}

#[test]
fn imported_metadata_does_not_reveal_what_the_target_has_truncated() {
    let node = Node::start();
    let history = [event("a", 0), event("a", 1), truncation("a", 1)];
    import(&node, &history, &[]).exits(0);

    // The server obeys an event of any type in a metadata stream.
    let owner = metadata("a", 0, json!({ "owner": "ada" }));
    let mut of_another_type = owner.clone();
    of_another_type["type"] = "X".into();
    for replacement in [truncation("a", 0), owner, of_another_type] {
        let alone = [replacement.clone()];
        let repeating = [history[0].clone(), history[1].clone(), replacement];
        for source in [&alone[..], &repeating] {
            import(&node, source, &["--append"]).exits(4);
            import_piped(&node, source, &["--append"]).exits(4);
            assert_eq!(visible(&node, "a"), [1]);
        }
    }
    let continuing = [event("a", 2), metadata("a", 0, json!({}))];
    import(&node, &continuing, &["--append"]).exits(4);
    import_piped(&node, &continuing, &["--append"]).exits(4);
    assert_eq!(visible(&node, "a"), [1, 2]);

    // Appending to the stream of an account would change its password in the same way.
    let rejected = import(&node, &[event("b", 0)], &["--append", "--system"]).exits(2);
    assert!(rejected.err.contains("passwords"), "{rejected:#?}");
    for stream in ["b", "$snapshot-state@b"] {
        let rename = format!("{stream}=$user-admin");
        let flags = ["--append", "--rename", &rename];
        let rejected = import(&node, &[event(stream, 1)], &flags).exits(2);
        assert!(rejected.err.contains("system stream"), "{rejected:#?}");
    }
}

#[test]
fn imported_metadata_and_tombstones_do_not_act_on_unrelated_events() {
    let node = Node::start();
    import(&node, &[event("a", 0), event("a", 1)], &[]).exits(0);
    let log = node.run(&["log", "export"]).exits(0).out;

    let retention = metadata("a", 0, json!({ "$maxCount": 1 }));
    let permissions = metadata("a", 0, json!({ "$acl": { "$r": "$all" } }));
    // The stubs before this one would have its limit too.
    let after_gap = metadata("a", 3, json!({ "$maxCount": 1 }));
    for line in [retention, permissions, after_gap, tombstone("a")] {
        let source = [line];
        for (flag, exit_code) in [("--append", 2), ("--no-verify", 4)] {
            import(&node, &source, &[flag]).exits(exit_code);
            import_piped(&node, &source, &[flag]).exits(exit_code);
            assert_eq!(visible(&node, "a"), [0, 1]);
        }
    }
    assert_eq!(node.run(&["log", "export"]).exits(0).out, log);
}

#[test]
fn a_resumed_import_repeats_or_continues_each_stream() {
    let node = Node::start();
    import(&node, &[event("taken", 0)], &[]).exits(0);
    let state = node.path("state");
    let resume = ["--system", "--state", &state, "--resume"];
    let mut source = vec![event("a", 0)];
    let rejected = import(&node, &source, &resume).exits(2);
    assert!(
        rejected.err.contains("no import to resume"),
        "{rejected:#?}"
    );
    import(&node, &source, &["--system", "--state", &state]).exits(0);

    // A run that was killed has written more than its state says.
    let outdated = fs::read(&state).expect("saved");
    source.extend([event("a", 1), metadata("a", 0, json!({ "owner": "ada" }))]);
    import(&node, &source, &resume).exits(0);
    fs::write(&state, &outdated).expect("written");
    source.extend([event("a", 2), metadata("a", 1, json!({ "owner": "bob" }))]);
    import(&node, &source, &resume).exits(0);

    node.run(&["stream", "meta", "set", "a", r#"{"$tb": 1}"#, "--yes"])
        .exits(0);
    // An application writes to the target between two runs.
    node.run(&["stream", "append", "own", "--type", "T", "--data", "0"])
        .exits(0);
    let mut without_revision = event("own", 0);
    without_revision
        .as_object_mut()
        .expect("an object")
        .remove("revision");
    for line in [
        event("taken", 0),
        event("$user-admin", 0),
        event("$user-admin", 1),
        metadata("a", 2, json!({})),
        metadata("a", 3, json!({})),
        event("own", 1),
        without_revision,
        metadata("own", 0, json!({ "$maxCount": 1 })),
        tombstone("own"),
    ] {
        let longer = [&source[..], &[line]].concat();
        let rejected = import(&node, &longer, &resume).exits(4);
        assert!(
            rejected.err.contains("neither repeats nor continues"),
            "{rejected:#?}"
        );
    }
    assert_eq!(visible(&node, "a"), [1, 2]);
}

#[test]
fn a_resumed_import_does_not_take_the_events_of_another_for_its_own() {
    let node = Node::start();
    let modes: [(&[&str], _); 3] = [(&[], 4), (&["--append"], 2), (CONTINUE, 2)];
    for (mode, (flags, exit_code)) in modes.into_iter().enumerate() {
        let name = format!("s-{mode}");
        let state = node.path(&name);
        let first = [flags, &["--state", &state]].concat();
        let resume = [&first[..], &["--resume"]].concat();
        let own = event(&name, 0);
        import(&node, std::slice::from_ref(&own), &first).exits(0);
        import(&node, &[event(&name, 1)], &["--append"]).exits(0);

        for rest in [
            vec![truncation(&name, 2)],
            vec![tombstone(&name)],
            vec![event(&name, 2), truncation(&name, 2)],
        ] {
            let source = [vec![own.clone()], rest].concat();
            import(&node, &source, &resume).exits(exit_code);
        }

        let limit = metadata(&name, 0, json!({ "$maxCount": 2 }));
        import(&node, &[limit, event(&name, 2)], CONTINUE).exits(0);
        import(&node, &[own, event(&name, 3)], &resume).exits(exit_code);
        assert_eq!(visible(&node, &name), [1, 2]);
    }
}

#[test]
fn a_resumed_import_that_appends_governs_its_own_events_after_a_crash() {
    let node = Node::start();
    let state = node.path("state");
    let resume = ["--state", &state, "--resume"];
    let source = [event("a", 1), event("a", 3), truncation("a", 3)];
    import(&node, &source[..1], &["--append", "--state", &state]).exits(0);

    // The state lacks the second event and the stub before it.
    let outdated = fs::read(&state).expect("saved");
    import(&node, &source[..2], &resume).exits(0);
    fs::write(&state, outdated).expect("written");
    import(&node, &source, &resume).exits(0);
    assert_eq!(visible(&node, "a"), [3]);
}

#[test]
fn a_state_file_is_rejected_by_another_cluster_and_with_other_flags() {
    let node = Node::start();
    let state = node.path("state");
    let source = [event("a", 0), event("b", 0)];
    import(&node, &source[..1], &["--state", &state]).exits(0);

    // The other cluster has another event at the same revision.
    let other = Node::start();
    import(&other, &[event("a", 0), event("a", 1)], &[]).exits(0);
    let file = node.path("events");
    fs::write(&file, lines(&source)).expect("written");
    let resume = [
        "log", "import", "--file", &file, "--state", &state, "--resume",
    ];
    let rejected = other.run(&resume).exits(2);
    assert!(rejected.err.contains("another cluster"), "{rejected:#?}");

    // Other flags would split a stream, or skip events. Only a stream that is still to come can be renamed.
    let resume_with = |flags: &[&str]| node.run(&[&resume[..], flags].concat());
    let split = resume_with(&["--rename", "a=c"]).exits(2);
    assert!(split.err.contains("would split"), "{split:#?}");
    resume_with(&["--prefix", "b"]).exits(2);
    resume_with(&["--rename", "b=c"]).exits(0);
    resume_with(&[]).exits(2);
}

#[test]
fn an_import_is_resumed_after_an_erasure_in_source_and_target() {
    let node = Node::start();
    let state = node.path("state");
    let resume = ["--state", &state, "--resume"];
    let mut source = vec![event("erased", 0)];
    import(&node, &source, &["--state", &state]).exits(0);

    node.run(&[
        "erasure", "create", "erased", "--reason", "r", "--yes", "--wait",
    ])
    .exits(0);
    source.extend([truncation("erased", u64::MAX / 2), event("other", 0)]);
    import(&node, &source, &resume).exits(0);
    assert_eq!(visible(&node, "other"), [0]);
}

#[test]
fn events_are_not_appended_to_a_stream_that_stays_deleted() {
    let node = Node::start();
    for stream in ["a", "piped", "continued"] {
        import(&node, &[event(stream, 0)], &[]).exits(0);
        node.run(&["stream", "delete", stream, "--yes"]).exits(0);
    }
    let rejected = import(&node, &[event("a", 1)], &["--append"]).exits(4);
    assert!(rejected.err.contains("is deleted"), "{rejected:#?}");
    import_piped(&node, &[event("piped", 1)], &["--append"]).exits(4);

    // Nothing is written either if the `$tb` is of an unrelated history, or a later line is invalid.
    let log = node.run(&["log", "export"]).exits(0).out;
    for (source, exit_code) in [
        ([event("a", 0), truncation("a", 1)], 4),
        ([event("a", 0), metadata("a", 1, json!({ "$tb": 1 }))], 2),
        ([event("a", 0), truncation("a", 0)], 4),
        ([event("a", 1), json!("not an event")], 2),
    ] {
        import(&node, &source, CONTINUE).exits(exit_code);
        assert_eq!(node.run(&["log", "export"]).exits(0).out, log);
    }

    node.run(&["stream", "meta", "set", "a", "{}", "--yes"])
        .exits(0);
    import(&node, &[event("a", 1)], &["--append"]).exits(0);
    assert_eq!(visible(&node, "a"), [1]);

    // A history recreates the stream with its own `$tb`.
    let after_deletion = metadata("continued", 1, json!({ "$tb": 1 }));
    let recreation = [event("continued", 1), after_deletion];
    import(&node, &recreation, CONTINUE).exits(0);
    assert_eq!(visible(&node, "continued"), [1]);
}

#[test]
fn a_truncation_is_rejected_unless_the_source_continues_the_stream() {
    let node = Node::start();
    // The revisions before the `$tb`, the `$tb`, and the revisions after it. The last `$tb` is a deletion.
    let cases: [(&[u64], u64, &[u64]); 5] = [
        (&[], 102, &[]),
        (&[], 102, &[103]),
        (&[], 1, &[0, 1]),
        (&[5, 6, 7], 6, &[]),
        (&[0], u64::MAX / 2, &[]),
    ];
    for (case, (earlier, before, later)) in cases.into_iter().enumerate() {
        let stream = format!("s-{case}");
        let existing = [0, 1, 2];
        let unrelated = existing.map(|revision| event(&stream, revision));
        import(&node, &unrelated, &[]).exits(0);

        let mut events: Vec<Value> = earlier
            .iter()
            .map(|revision| event(&stream, *revision))
            .collect();
        events.push(truncation(&stream, before));
        events.extend(later.iter().map(|revision| event(&stream, *revision)));
        let flags = ["--append"];
        let rejected = import(&node, &events, &flags).exits(2);
        assert!(rejected.err.contains("--rename"), "{rejected:#?}");
        assert_eq!(visible(&node, &stream), existing, "{stream}");

        // Standard input is imported up to the `$tb`.
        let state = node.path(&format!("state-{case}"));
        let flags = ["--append", "--state", &state];
        let rejected = import_piped(&node, &events, &flags).exits(2);
        assert!(rejected.err.contains("--rename"), "{rejected:#?}");

        // The state remembers `--append`.
        if !earlier.is_empty() {
            let flags = ["--resume", "--state", &state];
            import_piped(&node, &events, &flags).exits(2);
        }
        assert_eq!(
            visible(&node, &stream),
            [&existing[..], earlier].concat(),
            "{stream}"
        );
    }
}

#[test]
fn a_truncation_does_not_count_the_revisions_of_later_gaps() {
    let node = Node::start();
    let cases: [(u64, &[u64]); 3] = [(2, &[0, 4]), (6, &[1, 3, 5, 6, 9]), (2, &[0, 1, 2, 7])];
    for (case, (before, revisions)) in cases.into_iter().enumerate() {
        let stream = format!("s-{case}");
        let mut events = vec![truncation(&stream, before)];
        events.extend(revisions.iter().map(|revision| event(&stream, *revision)));
        import(&node, &events, &[]).exits(0);
        let expected: Vec<u64> = revisions
            .iter()
            .copied()
            .filter(|revision| *revision >= before)
            .collect();
        assert_eq!(visible(&node, &stream), expected, "{stream}");
    }
}

#[test]
fn a_time_before_1970_is_reported_as_such() {
    let node = Node::start();
    for (created, reason) in [
        ("1969-12-31T23:59:59Z", "before 1970"),
        ("0001-01-01T00:00:00Z", "before 1970"),
        ("1970-01-01T00:00:00+01:00", "before 1970"),
        ("1969-02-30T00:00:00Z", "not an RFC 3339 time"),
    ] {
        let mut old = event("a", 0);
        old["created"] = created.into();
        let rejected = import(&node, &[old], &[]).exits(2);
        assert!(rejected.err.contains(reason), "{rejected:#?}");
    }
}

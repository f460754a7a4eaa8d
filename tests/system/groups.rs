//! `annals group` on a real node. Tests with the official clients cover consumers.

use crate::support::signed_in::{metrics_with_names, run};
use crate::support::{Running, eventually, url};

#[test]
fn a_group_is_defined_listed_shown_and_deleted() {
    let node = Running::dev(1, &[]);
    node.run(&[
        "stream", "append", "orders-1", "--type", "T", "--data", "{}",
    ])
    .exits(0);
    node.run(&[
        "group",
        "create",
        "orders-1",
        "mailer",
        "--strategy",
        "Pinned",
        "--max-retries",
        "3",
    ])
    .exits(0);
    node.run(&[
        "group",
        "create",
        "$all",
        "audit",
        "--filter-stream",
        "orders-",
        "--from",
        "end",
    ])
    .exits(0);

    let groups = node
        .run_as_admin(&["group", "ls", "-o", "json"])
        .exits(0)
        .lines();
    let names: Vec<_> = groups
        .iter()
        .map(|group| (group["source"].as_str(), group["group"].as_str()))
        .collect();
    assert_eq!(
        names,
        [
            (Some("$all"), Some("audit")),
            (Some("orders-1"), Some("mailer"))
        ]
    );
    assert_eq!(
        node.run(&["group", "ls", "orders-1", "-o", "json"])
            .exits(0)
            .lines()
            .len(),
        1
    );
    assert!(node.run(&["group", "ls"]).exits(0).out.contains("mailer"));

    let info = node
        .run(&["group", "show", "orders-1", "mailer", "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(
        (info["strategy"].as_str(), info["from"].as_str()),
        (Some("Pinned"), Some("0"))
    );
    eventually("the event is loaded", || {
        let info = node
            .run(&["group", "show", "orders-1", "mailer", "-o", "json"])
            .exits(0)
            .json();
        (info["waiting"] == 1 && info["newest"] == "0").then_some(())
    });
    eventually("the group is in the metrics", || {
        let metrics = metrics_with_names(node.port);
        metrics
            .contains("annals_group_lag_events{group=\"mailer\",source=\"orders-1\"} 1")
            .then_some(())
    });
    assert!(
        node.run(&["group", "parked", "ls", "orders-1", "mailer"])
            .exits(0)
            .out
            .is_empty()
    );

    let again = node
        .run(&["group", "create", "orders-1", "mailer"])
        .exits(4);
    assert!(again.err.contains("exists"), "{}", again.err);
    node.run(&["group", "delete", "orders-1", "mailer"])
        .exits(2);
    node.run(&["group", "delete", "orders-1", "mailer", "--yes"])
        .exits(0);
    node.run(&["group", "show", "orders-1", "mailer"]).exits(3);
    node.run(&["group", "parked", "retry", "orders-1", "mailer"])
        .exits(3);
}

#[test]
fn parked_events_are_not_dropped_during_a_replay() {
    let node = Running::dev(1, &[]);
    let admin = |command: &str| node.run_as_admin(&command.split(' ').collect::<Vec<_>>());
    let listed = || {
        let ran = admin("group parked ls orders-1 mailer -o json");
        ran.exits(0).lines().len()
    };

    // Park two events, with the links that a server would write.
    for _ in 0..2 {
        admin("stream append orders-1 --type T --data {}").exits(0);
    }
    admin("group create orders-1 mailer --from end").exits(0);
    let append = "stream append $persistentsubscription-orders-1::mailer-parked --type $> --binary";
    for revision in 0..2 {
        admin(&format!("{append} --data {revision}@orders-1")).exits(0);
    }

    // Without a consumer, the replay does not end.
    admin("group parked retry orders-1 mailer --count 1").exits(0);
    for flags in ["--count 1 --yes", "--yes"] {
        let ran = admin(&format!("group parked drop orders-1 mailer {flags}")).exits(1);
        assert!(ran.err.contains("nothing was dropped"), "{ran:#?}");
    }
    assert_eq!(listed(), 2);

    // Once the retried event is processed, the drop applies to the other one.
    admin("group consume orders-1 mailer --limit 1").exits(0);
    eventually("the replay has ended", || {
        let shown = admin("group show orders-1 mailer").exits(0);
        (!shown.out.contains("ReplayingParkedMessages")).then_some(())
    });
    assert_eq!(listed(), 1);

    // The command reports the number that the server has dropped, not the number that was requested.
    let ran = admin("group parked drop orders-1 mailer --count 2 --yes").exits(0);
    assert!(ran.out.contains("has dropped 1 parked event"), "{ran:#?}");
    let ran = admin("group parked drop orders-1 mailer --yes").exits(0);
    assert!(ran.out.contains("has dropped nothing"), "{ran:#?}");
    assert_eq!(listed(), 0);
}

#[test]
fn an_update_keeps_the_settings_that_official_clients_cannot_send() {
    let node = Running::dev(1, &[]);
    let admin = |command: &str| node.run_as_admin(&command.split(' ').collect::<Vec<_>>());
    admin("group create orders-1 mailer").exits(0);
    admin("group update orders-1 mailer --strategy PinnedByCorrelation").exits(0);
    admin("group update orders-1 mailer --retry-delay 2s..5m").exits(0);
    admin("group update orders-1 mailer --retry-delay 5m..2s").exits(2);
    admin("group update orders-1 mailer --max-retries 3").exits(0);
    let shown = admin("group show orders-1 mailer -o json").exits(0);
    assert!(shown.out.contains("PinnedByCorrelation"), "{shown:#?}");
    assert!(shown.out.contains("2s..5m"), "{shown:#?}");
}

#[test]
fn a_definition_is_a_source_although_its_name_looks_like_the_states_of_a_projection() {
    let node = Running::dev(1, &[]);
    let admin = |command: &str| node.run_as_admin(&command.split(' ').collect::<Vec<_>>());
    let create_group = "group create $projections-cart-state g";
    admin(create_group).exits(1);

    let directory = tempfile::tempdir().expect("a directory");
    let script = directory.path().join("cart.js");
    std::fs::write(&script, "fromStream('cart').when({})").expect("written");
    admin(&format!(
        "projection create cart-state --file {}",
        script.display()
    ))
    .exits(0);
    admin(create_group).exits(0);
}

#[test]
fn what_no_group_can_be_is_told() {
    let node = Running::dev(1, &[]);
    let rejected = node.run(&["group", "create", "s", "g", "--strategy", "Best"]);
    assert!(
        rejected.code != 0 && rejected.err.contains("unknown consumer strategy"),
        "{}",
        rejected.err
    );
    node.run(&["group", "create", "s", "g", "--filter-stream", "x"])
        .exits(2);
    for verb in ["retry", "drop"] {
        let ran = node
            .run(&["group", "parked", verb, "s", "g", "--count", "0"])
            .exits(2);
        assert!(ran.err.contains("invalid value '0'"), "{ran:#?}");
    }
    let long = "x".repeat(500);
    let rejected = node.run(&["group", "create", "s", &long]);
    assert!(
        rejected.code != 0 && rejected.err.contains("too long"),
        "{}",
        rejected.err
    );
}

#[test]
fn groups_are_there_again_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().to_str().expect("text").to_owned();
    let node = Running::dev(1, &["--data", &data]);
    node.run(&["group", "create", "orders-1", "mailer"])
        .exits(0);
    assert_eq!(node.terminate(), Some(0));
    let node = Running::dev(1, &["--data", &data]);
    let server = url(node.port);
    eventually("the group is served", || {
        let info = run(&["group", "show", "orders-1", "mailer", "--server", &server]);
        (info.code == 0).then_some(())
    });
}

/// A position of the source is another event in the target, so a copied checkpoint would skip events.
#[test]
fn an_import_omits_groups_and_their_checkpoints_and_says_so() {
    let checkpoints = "$persistentsubscription-$all::audit-checkpoint";
    let lines = [
        ("$persistentSubscriptionConfig", "PersistentConfig1"),
        (checkpoints, "$SubscriptionCheckpoint"),
        ("orders-1", "Placed"),
    ]
    .map(|(stream, event_type)| {
        let id = uuid::Uuid::new_v4().to_string();
        let event = serde_json::json!({ "stream": stream, "id": id, "type": event_type, "data": "C:900/P:900" });
        format!("{event}\n")
    });
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("export.ndjson");
    std::fs::write(&file, lines.concat()).expect("written");

    let node = Running::dev(1, &[]);
    let file = file.to_str().expect("text");
    let imported = node
        .run(&["log", "import", "--system", "--file", file])
        .exits(0);
    assert!(
        imported.err.contains("annals group create"),
        "{imported:#?}"
    );
    node.run(&["stream", "read", "orders-1"]).exits(0);
    node.run(&["stream", "read", checkpoints]).exits(3);
    node.run(&["group", "create", "$all", "audit"]).exits(0);
}

#[test]
fn groups_whose_names_are_alike_have_their_own_parked_events() {
    let node = Running::dev(1, &[]);
    node.run(&["group", "create", "X::Invoice", "mailer"])
        .exits(0);
    node.run(&["group", "create", "X", "Invoice::mailer"])
        .exits(0);
    node.run(&["stream", "append", "X", "--type", "T", "--data", "{}"])
        .exits(0);
    let parked = "$persistentsubscription-X::Invoice%3A%3Amailer-parked";
    node.run(&[
        "stream", "append", parked, "--type", "$>", "--data", "0@X", "--binary",
    ])
    .exits(0);
    assert_eq!(
        node.run(&[
            "group",
            "parked",
            "ls",
            "X::Invoice",
            "mailer",
            "-o",
            "json"
        ])
        .exits(0)
        .lines()
        .len(),
        0
    );
    let listed = node
        .run(&[
            "group",
            "parked",
            "ls",
            "X",
            "Invoice::mailer",
            "-o",
            "json",
        ])
        .exits(0)
        .lines();
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0]["stream"], "X");
}

#[test]
fn a_new_group_has_none_of_the_parked_events_of_an_earlier_one() {
    let node = Running::dev(1, &[]);
    node.run(&["stream", "append", "X", "--type", "T", "--data", "{}"])
        .exits(0);
    let stream = "$persistentsubscription-X::mailer-parked";
    let park = [
        "stream", "append", stream, "--type", "$>", "--data", "0@X", "--binary",
    ];
    let list = ["group", "parked", "ls", "X", "mailer", "-o", "json"];

    // A deletion that fails after it has removed the definition leaves this state.
    node.run(&park).exits(0);
    node.run(&["group", "create", "X", "mailer"]).exits(0);
    assert_eq!(node.run(&list).exits(0).lines().len(), 0);

    node.run(&park).exits(0);
    assert_eq!(node.run(&list).exits(0).lines().len(), 1);
}

#[test]
fn the_exit_code_of_a_program_acknowledges_retries_or_parks() {
    let node = Running::dev(1, &[]);
    for kind in ["Good", "Invalid", "Failing", "Last"] {
        node.run(&["stream", "append", "s", "--type", kind])
            .exits(0);
    }
    let create = "group create s g --max-retries 2 --retry-delay none";
    node.run(&create.split(' ').collect::<Vec<_>>()).exits(0);
    let script = r#"read -r event; echo "$event"; case "$event" in *Invalid*) exit 65;; *Failing*) exit 1;; esac"#;
    let consume = [
        "group",
        "consume",
        "s",
        "g",
        "--limit",
        "6",
        "--server",
        &node.url(),
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut seen: Vec<_> = run(&consume)
        .exits(0)
        .lines()
        .iter()
        .map(|event| event["revision"].as_u64())
        .collect();
    seen.sort();
    assert_eq!(seen, [0, 1, 2, 2, 2, 3].map(Some));
    eventually("two are parked, with their reasons", || {
        let parked = node.run(&["group", "parked", "ls", "s", "g"]).exits(0).out;
        let is_exhausted =
            |line: &str| line.contains("retry count of 2") && line.contains("exit status: 1");
        (parked.contains("exit status: 65") && parked.lines().any(is_exhausted)).then_some(())
    });
    node.run(&["group", "consume", "s", "none"]).exits(3);
}

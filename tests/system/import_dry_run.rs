//! `annals log import --dry-run` between two real nodes. No KurrentDB server can be installed, so the source is Annals.
//!
//! The rules have unit tests. This shows that they get their input, and that a node agrees with them.

use serde_json::Value;

use crate::support::Running;

/// Returns the examples of one check as a string.
fn examples(report: &Value, check: &str) -> String {
    let findings = report["findings"].as_array().expect("a list");
    let finding = findings.iter().find(|finding| finding["check"] == check);
    finding.map_or_else(String::new, |finding| finding["examples"].to_string())
}

#[test]
fn a_dry_run_reports_consumers_and_scripts_and_writes_nothing() {
    let source = Running::dev(1, &[]);
    let target = Running::dev(1, &[]);
    let on_source = |arguments: &[&str]| source.run_as_admin(arguments).exits(0);

    // The policy of test nodes would decide instead of the ACLs.
    let open = r#"{"streamPolicies":{},"streamRules":[]}"#;
    let kind = "$policy-updated";
    on_source(&[
        "stream",
        "append",
        "$policies",
        "--type",
        kind,
        "--data",
        open,
    ]);

    // The account `app` may read the stream of one group, but may not delete it.
    on_source(&["stream", "append", "order-1", "--type", "T", "--data", "{}"]);
    let acl = r#"{"$acl":{"$d":"$admins"}}"#;
    on_source(&["stream", "meta", "set", "order-1", acl]);
    on_source(&["group", "create", "order-1", "mails"]);
    on_source(&["group", "create", "order-2", "mails"]);

    // KurrentDB stores a definition even if its script has an error.
    for (stream, definition) in [
        ("$projections-broken", r#"{"query":"fromAll("}"#),
        (
            "$projections-sound",
            r#"{"query":"fromAll().when({ $any() {} })"}"#,
        ),
    ] {
        let kind = "$ProjectionUpdated";
        on_source(&[
            "stream", "append", stream, "--type", kind, "--data", definition,
        ]);
    }

    let from = source.admin_url();
    let dry_run = ["log", "import", "--dry-run", "--from", &from, "-o", "json"];
    let report = target.run_as_admin(&dry_run).exits(4).json();
    assert_eq!(examples(&report, "unchecked"), "", "{report}");
    let scripts = examples(&report, "scripts");
    assert!(scripts.contains("SyntaxError"), "{report}");
    assert!(!scripts.contains("sound"), "{report}");

    // The node denies exactly the consumer that was reported.
    let consumers = examples(&report, "consumers");
    assert!(consumers.contains(": app"), "{report}");
    for (stream, is_denied) in [("order-1", true), ("order-2", false)] {
        assert_eq!(consumers.contains(stream), is_denied, "{report}");
        source
            .run_as_admin(&[
                "auth", "check", "app", "consume", stream, "--group", "mails",
            ])
            .exits(i32::from(is_denied));
    }

    let read = target.run_as_admin(&["log", "read", "-o", "json"]).exits(0);
    let events = read.lines();
    assert!(events.iter().all(|event| event["stream"] != "order-1"));
}

//! Destructive commands require confirmation. Without a terminal and without `--yes`, they change
//! nothing and report why.
//!
//! Every command is in one of two lists in this file. A new command fails the test until it is
//! added to one of them.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::support::{CommandOutput, Running, annals_path, eventually, run, run_with_input};

/// Destructive commands, each with arguments that would carry it out, and the flag that confirms
/// it.
const DESTROY: &[(&str, &[&str], &str)] = &[
    ("stream delete", &["order-1"], "--yes"),
    ("stream tombstone", &["order-1"], "--yes"),
    (
        "stream meta set",
        &["order-1", "{\"$maxCount\": 1}"],
        "--yes",
    ),
    ("erasure create", &["order-1", "--reason", "r"], "--yes"),
    (
        "erasure create",
        &["--event", "order-1@0", "--reason", "r"],
        "--yes",
    ),
    (
        "erasure retry",
        &["0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10", "--rebuild"],
        "--yes",
    ),
    (
        "erasure confirm",
        &[
            "0f6d5b52-3b1c-4b62-9a53-7d5f3f1f4a10",
            "backup",
            "--reason",
            "r",
        ],
        "--yes",
    ),
    ("hold delete", &["case-17"], "--yes"),
    ("group delete", &["order-1", "mailer"], "--yes"),
    ("group parked drop", &["order-1", "mailer"], "--yes"),
    ("projection parked drop", &["totals"], "--yes"),
    ("projection reset", &["totals"], "--yes"),
    ("projection delete", &["totals"], "--yes"),
    ("connector reset", &["reports", "--to", "start"], "--yes"),
    (
        "connector parked drop",
        &["reports", "--event", "0@order-1"],
        "--yes",
    ),
    ("connector parked drop", &["reports"], "--yes"),
    ("connector delete", &["reports"], "--yes"),
    ("user delete", &["ann"], "--yes"),
    ("auth provider delete", &["corp"], "--yes"),
    ("auth policy delete", &[], "--yes"),
    ("cluster remove", &["2"], "--yes"),
    ("cluster replace", &["2", "--with", "127.0.0.1:1"], "--yes"),
    ("cluster scale", &["1"], "--yes"),
    // Needs a stopped node: tested separately below.
    ("node recover", &[], "--yes-lose-data"),
];

/// Commands that destroy nothing, or whose effect a single command undoes.
const KEEP: &[&str] = &[
    "serve",
    "dev",
    "stream append",
    "stream diff",
    "stream read",
    "stream tail",
    "stream ls",
    "stream show",
    "stream meta show",
    "log locate",
    "log read",
    "log tail",
    "group create",
    "group update",
    "group ls",
    "group show",
    "group consume",
    "group consumers",
    "group parked ls",
    // Parked events go back to the consumers.
    "group parked retry",
    "projection test",
    "projection apply",
    "projection create",
    "projection ls",
    "projection show",
    "projection state",
    "projection query",
    "sql",
    "projection parked ls",
    "projection parked retry",
    "projection versions",
    "projection grant",
    "projection revoke",
    // The old script is in the stream of definitions.
    "projection update",
    "projection rebuild",
    "projection resume",
    "projection pause",
    "connector test",
    "connector apply",
    "connector run",
    "connector ls",
    "connector show",
    "connector pause",
    "connector resume",
    "connector parked ls",
    "connector parked retry",
    "user ls",
    "user show",
    "user create",
    "user update",
    "user password",
    "user key create",
    "user key ls",
    // Like a new password: a new key restores the access.
    "user key revoke",
    "user key generate",
    "user delegates",
    "user disable",
    "user enable",
    "user revoke",
    "auth provider apply",
    "auth provider ls",
    "auth provider show",
    "auth login",
    "auth logout",
    "auth token",
    "auth whoami",
    "cluster show",
    "cluster add",
    "cluster promote",
    "cluster transfer-leader",
    // Nothing is gone but the way back to an earlier release.
    "cluster raise",
    "cluster hash",
    "node drain",
    "node resume",
    "node check",
    "node show",
    "node log-level",
    "node logs",
    // It removes what was deleted before, with a confirmation, and runs on a schedule.
    "log scavenge start",
    "log scavenge show",
    "log scavenge stop",
    "work ls",
    "work retry",
    // A retry resumes the work.
    "work cancel",
    "erasure show",
    "erasure ls",
    // The previous setting stays in the stream of the timer.
    "timer set",
    "timer cancel",
    "timer ls",
    "timer release",
    "catalog ls",
    "catalog show",
    "catalog export",
    "schema infer",
    "schema check",
    "schema ls",
    "schema show",
    // The previous document stays in the stream.
    "schema apply",
    "schema delete",
    "hold create",
    "hold ls",
    // The previous document stays in the stream.
    "auth policy apply",
    "auth policy show",
    "log conventions show",
    // It is rejected once there are events that it would affect.
    "log conventions update",
    "auth check",
    "backup create",
    "backup ls",
    "backup verify",
    // Writes only into an empty directory.
    "backup restore",
    // Writes only to a new file.
    "log export",
    "log import",
    "cluster bench append",
    "cluster bench read",
    "cluster bench subscribe",
    "cluster bench mixed",
    // Overwrites nothing.
    "cluster certs",
    // Writes events only to a new file.
    "node verify",
    "doctor",
    "explain",
    // Changes a file of the user, not a server.
    "context create",
    "context ls",
    "context select",
    "context delete",
    "node config",
    "new",
    "completion",
];

#[test]
fn every_command_is_known_to_destroy_or_to_keep() {
    let commands = crate::support::commands();
    let all: BTreeSet<String> = commands.keys().cloned().collect();
    let listed: BTreeSet<String> = KEEP
        .iter()
        .copied()
        .chain(DESTROY.iter().map(|(command, ..)| *command))
        .map(str::to_owned)
        .collect();
    assert_eq!(all, listed);
    for (command, ..) in DESTROY {
        assert!(!KEEP.contains(command), "{command} is in both lists");
    }
    for (command, help) in &commands {
        let destroys = DESTROY.iter().find(|(name, ..)| name == command);
        let asks = help.contains("--yes");
        assert_eq!(
            asks,
            destroys.is_some(),
            "{command}: what destroys has --yes, and nothing else has it"
        );
    }
}

/// Starts a cluster that has one of everything that can be destroyed.
fn furnished() -> Running {
    let nodes = Running::dev_without_accounts(
        "it changes accounts, which the key of the administrator cannot",
        3,
        &[],
    );
    for data in ["1", "2"] {
        nodes
            .run(&["stream", "append", "order-1", "--type", "T", "--data", data])
            .exits(0);
    }
    nodes
        .run(&[
            "hold",
            "create",
            "case-17",
            "--stream",
            "invoice-1",
            "--reason",
            "r",
        ])
        .exits(0);
    nodes
        .run(&["group", "create", "order-1", "mailer"])
        .exits(0);
    let parked = "$persistentsubscription-order-1::mailer-parked";
    nodes
        .run(&[
            "stream",
            "append",
            parked,
            "--type",
            "$>",
            "--binary",
            "--data",
            "0@order-1",
        ])
        .exits(0);
    let server = nodes.url();
    let script = "fromCategory('order').when({ T: (state) => ({ n: (state.n ?? 0) + 1 }) })";
    let create = [
        "projection",
        "create",
        "totals",
        "--file",
        "-",
        "--server",
        &server,
    ];
    run_with_input(&create, script).exits(0);
    let create = [
        "user",
        "create",
        "ann",
        "--password-stdin",
        "--server",
        &server,
    ];
    run_with_input(&create, "secret-enough-1\n").exits(0);
    nodes
}

/// Lists everything that the commands above would change.
fn there(nodes: &Running) -> Vec<String> {
    let commands: [&[&str]; 8] = [
        &["stream", "ls"],
        &["stream", "read", "order-1"],
        &["group", "parked", "ls", "order-1", "mailer"],
        &["user", "ls"],
        &["projection", "state", "totals"],
        &["erasure", "ls"],
        &["hold", "ls"],
        &["group", "ls", "-o", "json"],
    ];
    let mut found: Vec<String> = commands[..7]
        .iter()
        .map(|command| nodes.run(command).exits(0).out)
        .collect();
    // The status of groups changes by itself, but not their existence.
    found.extend(
        nodes
            .run(commands[7])
            .exits(0)
            .lines()
            .iter()
            .map(|group| group["group"].to_string()),
    );
    let status = nodes
        .run(&["cluster", "show", "-o", "json"])
        .exits(0)
        .json();
    let members = status["nodes"].as_array().expect("members").iter();
    found.extend(members.map(|node| format!("{} at {}", node["id"], node["address"])));
    found
}

#[track_caller]
fn is_rejected(ran: CommandOutput, flag: &str) {
    let ran = ran.exits(2);
    assert!(
        ran.err.contains(&format!("use {flag} to confirm")) && ran.err.contains("Nothing was done"),
        "{}",
        ran.err
    );
    assert!(ran.out.is_empty(), "{}", ran.out);
}

#[test]
fn where_nobody_can_be_asked_nothing_is_destroyed() {
    let nodes = furnished();
    let before = there(&nodes);
    assert!(before.len() >= 10, "{before:#?}");
    for (command, arguments, flag) in DESTROY
        .iter()
        .filter(|(command, ..)| *command != "node recover")
    {
        let words: Vec<&str> = command.split(' ').collect();
        is_rejected(nodes.run(&[&words[..], arguments].concat()), flag);
        // An answer on standard input that is no terminal does not count.
        let server = nodes.url();
        let piped = [&words[..], arguments, &["--server", &server]].concat();
        is_rejected(
            run_with_input(&piped, "y\nyes\norder-1\nmailer\nann\n"),
            flag,
        );
        assert_eq!(there(&nodes), before, "{command}");
    }
}

#[test]
fn a_stopped_node_keeps_its_cluster_where_nobody_can_be_asked() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().to_str().expect("text");
    let node = Running::dev(1, &["--data", data]);
    node.run(&["stream", "append", "s", "--type", "T"]).exits(0);
    let address = format!("127.0.0.1:{}", node.port);
    assert_eq!(node.terminate(), Some(0));
    let before = run(&["node", "verify", "--data", data]).exits(0).out;
    let recover = [
        "node",
        "recover",
        "--data",
        data,
        "--unsafe-new-membership",
        &address,
    ];
    let ran = run(&recover).exits(2);
    assert!(ran.err.contains("use --yes-lose-data"), "{}", ran.err);
    assert_eq!(
        run(&["node", "verify", "--data", data]).exits(0).out,
        before
    );
}

/// Runs a command at a terminal and types a line. Returns the exit code and the output.
fn typed(server: &str, arguments: &str, line: &str) -> (Option<i32>, String) {
    typed_after(server, arguments, line, |_| ())
}

/// As [`typed`], but first calls `before_typing` with the output of the terminal.
fn typed_after(
    server: &str,
    arguments: &str,
    line: &str,
    before_typing: impl FnOnce(&mut std::process::ChildStdout),
) -> (Option<i32>, String) {
    let command = format!(
        "'{}' {arguments} --server '{server}'",
        annals_path().display()
    );
    let mut child = Command::new("script")
        .args(["--quiet", "--return", "--command", &command, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is there: it gives a command a terminal");
    before_typing(child.stdout.as_mut().expect("piped"));
    let mut stdin = child.stdin.take().expect("piped");
    stdin
        .write_all(format!("{line}\n").as_bytes())
        .expect("it reads");
    let status = eventually("it ends", || child.try_wait().expect("our child"));
    drop(stdin);
    let mut said = String::new();
    let _ = std::io::Read::read_to_string(&mut child.stdout.take().expect("piped"), &mut said);
    (status.code(), said)
}

#[test]
fn an_event_that_is_parked_while_the_prompt_is_open_is_not_dropped() {
    let node = Running::dev(1, &[]);
    let admin = |command: &str| {
        node.run_as_admin(&command.split(' ').collect::<Vec<_>>())
            .exits(0)
    };
    let park = "stream append $persistentsubscription-s::g-parked --type $> --binary --data 0@s";
    admin("stream append s --type T --data {}");
    admin("group create s g --from end");
    admin(park);

    let (code, said) = typed_after(&node.admin_url(), "group parked drop s g", "g", |output| {
        let mut prompt = Vec::new();
        while !prompt.ends_with(b"to confirm: ") {
            let mut byte = [0];
            std::io::Read::read_exact(output, &mut byte).expect("a prompt");
            prompt.extend(byte);
        }
        admin(park);
    });
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(admin("group parked ls s g -o json").lines().len(), 1);
}

#[test]
fn at_a_terminal_the_name_is_consent_and_nothing_else_is() {
    let node = Running::dev(1, &[]);
    let server = node.app_url();
    for stream in ["order-1", "order-2"] {
        node.run(&["stream", "append", stream, "--type", "T"])
            .exits(0);
    }
    for line in ["y", "yes", "order-2", ""] {
        let (code, said) = typed(&server, "stream delete order-1", line);
        assert_eq!(code, Some(1), "{line:?}: {said}");
        assert!(
            said.contains("Type order-1 to confirm") && said.contains("Nothing was done"),
            "{said}"
        );
        node.run(&["stream", "read", "order-1"]).exits(0);
    }
    let (code, said) = typed(&server, "stream delete order-1", "order-1");
    assert_eq!(code, Some(0), "{said}");
    node.run(&["stream", "read", "order-1"]).exits(3);
    node.run(&["stream", "read", "order-2"]).exits(0);
}

#[test]
fn metadata_that_hides_nothing_is_set_without_a_question() {
    let node = Running::dev(1, &[]);
    let set = |metadata: &str, more: &[&str]| {
        node.run(&[&["stream", "meta", "set", "s", metadata], more].concat())
    };
    // There are no events yet that could be hidden.
    set("{\"$maxCount\": 5}", &[]).exits(0);
    node.run(&["stream", "append", "s", "--type", "T"]).exits(0);
    set("{\"$maxCount\": 5, \"owner\": \"shop\"}", &[]).exits(0);
    is_rejected(set("{\"$maxCount\": 4, \"owner\": \"shop\"}", &[]), "--yes");
    set("{\"$maxCount\": 4}", &["--yes"]).exits(0);
    set("{}", &[]).exits(0);
}

#[test]
fn a_dump_overwrites_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data").display().to_string();
    let node = Running::dev(1, &["--data", &data]);
    assert_eq!(node.terminate(), Some(0));
    let file = directory.path().join("mine");
    std::fs::write(&file, "mine").expect("written");
    let ran = run(&[
        "node",
        "verify",
        "--data",
        &data,
        "--dump",
        file.to_str().expect("text"),
    ])
    .exits(4);
    assert!(ran.err.contains("already exists"), "{}", ran.err);
    assert_eq!(std::fs::read_to_string(&file).expect("there"), "mine");
}

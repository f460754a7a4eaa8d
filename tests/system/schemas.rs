//! Tests that the output of every command with `-o json` matches its schema in `docs/schemas`.
//!
//! The page `docs/reference/json.md` lists the commands. Each of them runs here, and the test fails
//! if one was not run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use jsonschema::Validator;
use serde_json::Value;

use crate::support::signed_in::{run, run_with_input};
use crate::support::{
    CommandOutput, Running, Serve, eventually, free_ports, url, wait_listening, wait_ready,
};

/// The output of a command, as documented on the page.
struct Printed {
    /// `one object`, `one object per line` or `one object, on standard error`.
    how: String,
    schema: Validator,
}

/// All commands with a schema, and those that were run.
struct Commands {
    printed: BTreeMap<String, Printed>,
    seen: BTreeSet<String>,
}

impl Commands {
    fn listed() -> Commands {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        let page = fs::read_to_string(docs.join("reference/json.md")).expect("the page");
        let rows = page.lines().filter_map(|line| {
            let cells: Vec<&str> = line
                .strip_prefix("| `annals ")?
                .trim_end_matches(" |")
                .split(" | ")
                .collect();
            let [command, how, link] = cells[..] else {
                panic!("a row of three: {line}")
            };
            let file = link
                .split_once("](")
                .expect("a link")
                .1
                .trim_end_matches(')');
            let text = fs::read_to_string(docs.join("reference").join(file)).expect("the schema");
            let schema: Value = serde_json::from_str(&text).expect("JSON");
            jsonschema::meta::validate(&schema)
                .unwrap_or_else(|error| panic!("{file} is no schema: {error}"));
            let schema = jsonschema::options()
                .should_validate_formats(true)
                .build(&schema)
                .expect("a schema");
            Some((
                command.trim_end_matches('`').to_owned(),
                Printed {
                    how: how.to_owned(),
                    schema,
                },
            ))
        });
        Commands {
            printed: rows.collect(),
            seen: BTreeSet::new(),
        }
    }

    /// Checks that the output is not empty and matches the schema.
    #[track_caller]
    fn check(&mut self, command: &str, ran: CommandOutput) -> CommandOutput {
        let printed = self
            .printed
            .get(command)
            .unwrap_or_else(|| panic!("{command} is not on the page"));
        let text = if printed.how.ends_with("standard error") {
            &ran.err
        } else {
            &ran.out
        };
        let lines: Vec<&str> = text.lines().collect();
        assert!(!lines.is_empty(), "{command} prints nothing: {ran:#?}");
        assert!(
            printed.how == "one object per line" || lines.len() == 1,
            "{command} prints more than one: {ran:#?}"
        );
        for line in lines {
            let value: Value = serde_json::from_str(line)
                .unwrap_or_else(|error| panic!("{command}: {error}: {line}"));
            let wrong: Vec<String> = printed
                .schema
                .iter_errors(&value)
                .map(|error| format!("{error} at {}", error.instance_path()))
                .collect();
            assert!(wrong.is_empty(), "{command}: {wrong:#?}: {line}");
        }
        self.seen.insert(command.to_owned());
        ran
    }

    /// Runs a command that must succeed.
    #[track_caller]
    fn run(&mut self, command: &str, more: &[&str]) -> CommandOutput {
        let words: Vec<&str> = command.split(' ').collect();
        let ran = run(&[&words, more, &["-o", "json"]].concat()).exits(0);
        self.check(command, ran)
    }

    /// Runs a command against a server.
    #[track_caller]
    fn at(&mut self, server: &str, command: &str, more: &[&str]) -> CommandOutput {
        self.run(command, &[more, &["--server", server]].concat())
    }
}

#[test]
fn what_commands_print_is_as_their_schemas_say() {
    let mut commands = Commands::listed();
    assert!(commands.printed.len() > 50, "the page was read");
    let directory = tempfile::tempdir().expect("a directory");
    without_a_server(&mut commands, directory.path());
    of_events(&mut commands, directory.path());
    of_members(&mut commands, directory.path());
    // It needs annals-sql, and prints any object. `tests/sql/test_cli_and_api.py` checks its output.
    commands.seen.insert("sql".to_owned());
    // It needs a provider, and prints what `whoami` does. `tests/identity/test_login.py` compares the two.
    commands.seen.insert("auth login".to_owned());
    let missing: Vec<&String> = commands
        .printed
        .keys()
        .filter(|name| !commands.seen.contains(*name))
        .collect();
    assert!(missing.is_empty(), "never run: {missing:?}");
}

#[test]
fn a_schema_rejects_what_it_does_not_name() {
    let commands = Commands::listed();
    let is_valid = |command: &str, value: &Value| commands.printed[command].schema.is_valid(value);
    let right = serde_json::json!({ "login": "ann", "fullName": "", "groups": ["$ops"], "disabled": false });
    assert!(is_valid("user show", &right));
    let changed = |name: &str, value: Option<Value>| {
        let mut object = right.as_object().expect("an object").clone();
        match value {
            Some(value) => object.insert(name.to_owned(), value),
            None => object.remove(name),
        };
        Value::Object(object)
    };
    assert!(
        !is_valid("user show", &changed("password", Some("x".into()))),
        "what is not named"
    );
    assert!(
        !is_valid("user show", &changed("login", None)),
        "what is missing"
    );
    assert!(
        !is_valid("user show", &changed("disabled", Some("no".into()))),
        "another type"
    );
    let line = serde_json::json!({
        "stream": "s", "revision": 0, "position": 1, "id": "00000000-0000-0000-0000-000000000001", "type": "T",
        "created": "2026-01-01T00:00:00Z", "json": true, "data": 1
    });
    assert!(is_valid("stream read", &line));
    for (name, value) in [("created", "yesterday"), ("id", "1"), ("json", "yes")] {
        let mut line = line.clone();
        line[name] = value.into();
        assert!(!is_valid("stream read", &line), "{name}");
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

fn without_a_server(commands: &mut Commands, directory: &Path) {
    commands.run("explain", &[]);
    commands.run("explain", &["ANN-1001"]);
    let mut annals = crate::support::annals();
    annals.env("XDG_CONFIG_HOME", directory);
    let context = [
        "context",
        "create",
        "prod",
        "kurrentdb://annals.example:2113",
        "--user",
        "ada",
        "--password",
        "env://P",
    ];
    assert!(annals.args(context).status().expect("runs").success());
    let mut annals = crate::support::annals();
    annals.env("XDG_CONFIG_HOME", directory);
    let listed = annals
        .args(["context", "ls", "-o", "json"])
        .output()
        .expect("runs");
    commands.check("context ls", CommandOutput::from_output(&listed).exits(0));
}

/// A single node with a data directory of its own.
struct Node {
    running: Running,
    data: PathBuf,
}

impl Node {
    /// Starts a node that waits to be added to a cluster, or one that forms its own.
    fn serve(directory: &Path, name: &str, more: &[&str]) -> Node {
        let port = free_ports(1);
        let data = directory.join(name);
        let mut serve = Serve::new(port, &data)
            .without_accounts("it changes accounts, which the key of the administrator cannot")
            .node_name(name)
            .log_to(directory.join(format!("{name}.log")));
        if !more.is_empty() {
            serve = serve.bootstrap_alone().args(more);
        }
        let running = serve.spawn();
        wait_listening(port);
        Node { running, data }
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.running.port)
    }
}

/// Streams, groups, accounts, backups and operations of one node.
fn of_events(commands: &mut Commands, directory: &Path) {
    let node = Node::serve(
        directory,
        "first",
        &["--set", "voters_max=1", "--set", "connector_worker=true"],
    );
    wait_ready(node.running.port);
    let server = node.running.url();
    erasures(commands, &server);
    policies(commands, &server);
    streams(commands, &server);
    groups(commands, &server);
    projections(commands, &server, directory);
    connectors(commands, &server, directory);
    accounts(commands, &server);
    providers(commands, &server, directory);
    commands.at(&server, "log scavenge start", &["--wait"]);
    commands.at(&server, "log scavenge show", &[]);
    scavenge_is_stopped(commands);
    moved(commands, &server, directory);
    let local = [
        "--local",
        "--data",
        text(&node.data),
        "--listen",
        &node.address(),
    ]
    .map(str::to_owned);
    let local: Vec<&str> = local.iter().map(String::as_str).collect();
    commands.run("node show", &local);
    commands.run("node check", &local);
    commands.at(&server, "node log-level", &["debug", "--for", "1m"]);
    commands.at(&server, "node log-level", &["--reset"]);
    commands.at(&server, "node logs", &["--last", "0"]);
    // The checks of this machine's disk may fail.
    let looked = run(&[
        "doctor",
        "--data",
        text(&node.data),
        "--server",
        &server,
        "-o",
        "json",
    ]);
    commands.check("doctor", looked);
    commands.at(&server, "node drain", &["--timeout", "30s"]);
    commands.at(&server, "node show", &[]);
    commands.at(&server, "node resume", &[]);
    // Commands for a stopped node.
    let data = node.data.clone();
    let address = node.address();
    assert_eq!(node.running.terminate(), Some(0));
    commands.run("node verify", &["--data", text(&data)]);
    let recover = [
        "--data",
        text(&data),
        "--unsafe-new-membership",
        &address,
        "--yes-lose-data",
    ];
    commands.run("node recover", &recover);
}

fn streams(commands: &mut Commands, server: &str) {
    let event = [
        "order-1",
        "--type",
        "OrderPlaced",
        "--data",
        "{\"total\": 42}",
        "--metadata",
        "{\"by\": \"me\"}",
    ];
    commands.at(server, "stream append", &event);
    commands.at(
        server,
        "stream append",
        &[
            "order-1", "--type", "Photo", "--binary", "--data", "no json",
        ],
    );
    let lines = run_with_input(
        &[
            "stream", "append", "order-2", "-o", "json", "--server", server,
        ],
        "{\"type\":\"T\"}\n",
    );
    commands.check("stream append", lines.exits(0));
    commands.at(
        server,
        "stream meta set",
        &[
            "order-1",
            "{\"$maxAge\": 86400, \"owner\": \"shop\"}",
            "--yes",
        ],
    );
    commands.at(server, "stream meta show", &["order-1"]);
    commands.at(server, "stream read", &["order-1", "--backwards"]);
    commands.at(
        server,
        "stream tail",
        &["order-1", "--from", "start", "--limit", "1"],
    );
    commands.at(server, "log tail", &["--from", "start", "--limit", "2"]);
    commands.at(server, "stream diff", &["order-1", "--at", "0"]);
    commands.at(server, "log locate", &["1h", "--stream", "order-1"]);
    commands.at(server, "stream show", &["order-1"]);
    commands.at(server, "stream append", &["gone-1", "--type", "T"]);
    commands.at(server, "stream delete", &["order-2", "--yes"]);
    commands.at(server, "stream tombstone", &["gone-1", "--yes"]);
    commands.at(server, "stream show", &["gone-1"]);
    let links = commands.at(server, "stream read", &["$ce-order", "--resolve-links"]);
    let links = links.lines();
    assert!(
        links
            .iter()
            .any(|line| line["link"]["stream"] == "$ce-order"),
        "{links:#?}"
    );
    let gone = links
        .iter()
        .any(|line| line["type"] == "$>" && line.get("link").is_none());
    assert!(gone, "an event that is gone: {links:#?}");
    commands.at(server, "stream ls", &["--system"]);
    commands.at(server, "log read", &[]);
}

fn policies(commands: &mut Commands, server: &str) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let document = r#"{
        "streamPolicies": {"closed": {"$r": [], "$w": [], "$d": [], "$mr": [], "$mw": []}},
        "streamRules": [{"startsWith": "vault-", "policy": "closed"}]
    }"#;
    fs::write(file.path(), document).expect("written");

    commands.at(server, "auth policy show", &[]);
    let path = file.path().to_str().expect("UTF-8");
    commands.at(server, "auth policy apply", &[path]);
    commands.at(server, "auth policy show", &[]);
    commands.at(server, "auth policy delete", &["--yes"]);

    commands.at(server, "log conventions show", &[]);
    commands.at(server, "log conventions update", &[]);
}

/// It runs before there are backups and connectors, so that every copy ends as done.
fn erasures(commands: &mut Commands, server: &str) {
    for _ in 0..2 {
        commands.at(server, "stream append", &["customer-7", "--type", "T"]);
    }
    commands.at(
        server,
        "hold create",
        &["a", "--stream", "customer-7", "--reason", "r"],
    );
    commands.at(
        server,
        "hold create",
        &["b", "--prefix", "invoice-", "--reason", "r"],
    );
    let timer = ["customer-7", "due", "--in", "1d", "--type", "T"];
    commands.at(server, "timer set", &timer);
    commands.at(server, "timer ls", &[]);
    commands.at(server, "timer cancel", &timer[..2]);
    commands.at(server, "timer release", &[]);
    let schema = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&schema, "{}").expect("written");
    let with_file = ["Described", schema.path().to_str().expect("UTF-8")];
    commands.at(
        server,
        "stream append",
        &[
            "described-1",
            "--type",
            "Described",
            "--data",
            r#"{"a": 1}"#,
        ],
    );
    commands.at(server, "catalog ls", &[]);
    commands.at(server, "catalog show", &with_file[..1]);
    commands.at(server, "schema check", &with_file);
    commands.at(server, "schema apply", &with_file);
    commands.at(server, "schema ls", &[]);
    commands.at(server, "schema delete", &with_file[..1]);
    commands.at(server, "hold ls", &[]);
    commands.at(server, "stream show", &["customer-7"]);
    commands.at(server, "hold delete", &["a", "--yes"]);

    let command = "erasure create";
    for subject in ["--event=customer-7@0", "customer-7"] {
        commands.at(server, command, &[subject, "--reason", "r", "--dry-run"]);
        let report = commands
            .at(server, command, &[subject, "--reason", "r", "--yes"])
            .json();
        let id = report["id"].as_str().expect("an id");
        commands.at(server, "erasure show", &[id, "--wait"]);
        commands.at(server, "erasure retry", &[id, "--wait"]);
        commands.at(
            server,
            "erasure confirm",
            &[id, "backup", "--reason", "r", "--yes"],
        );
    }
    commands.at(server, "erasure ls", &[]);
}

fn groups(commands: &mut Commands, server: &str) {
    commands.at(server, "group create", &["order-1", "mailer"]);
    commands.at(server, "group ls", &[]);
    commands.at(
        server,
        "group consumers",
        &["order-1", "mailer", "--set", "ann"],
    );
    commands.at(server, "group show", &["order-1", "mailer"]);
    commands.at(
        server,
        "group consume",
        &["order-1", "mailer", "--limit", "1"],
    );
    // The link that a server writes when a consumer parks an event.
    let parked = "$persistentsubscription-order-1::mailer-parked";
    let link = [
        "--type",
        "$>",
        "--binary",
        "--data",
        "0@order-1",
        "--metadata",
    ];
    let metadata = "{\"added\": \"2026-01-01T00:00:00.0000000Z\", \"reason\": \"no address\"}";
    run(&[
        &["stream", "append", parked],
        &link[..],
        &[metadata, "--server", server],
    ]
    .concat())
    .exits(0);
    commands.at(server, "group parked ls", &["order-1", "mailer"]);
    commands.at(server, "group parked drop", &["order-1", "mailer", "--yes"]);
    commands.at(server, "group parked retry", &["order-1", "mailer"]);
    commands.at(
        server,
        "group update",
        &["order-1", "mailer", "--max-retries", "3"],
    );
    commands.at(server, "work cancel", &["group", "order-1::mailer"]);
    commands.at(server, "work ls", &[]);
    commands.at(server, "work retry", &["group", "order-1::mailer"]);
    commands.at(server, "group delete", &["order-1", "mailer", "--yes"]);
}

fn projections(commands: &mut Commands, server: &str, directory: &Path) {
    let file = directory.join("links.js");
    let script = "fromCategory('order').foreachStream()\
                  .when({ $any: (state, event) => { linkTo('links', event); log(event); state.n = 1; } })\
                  .transformBy((state) => state.n)";
    fs::write(&file, script).expect("written");
    let file = text(&file);
    let events = directory.join("order.ndjson");
    fs::write(&events, r#"{"stream": "order-1", "type": "T", "data": {}}"#).expect("written");
    commands.run("projection test", &[file, "--events", text(&events)]);
    commands.at(
        server,
        "projection create",
        &["links", "--file", file, "--emit"],
    );
    commands.at(server, "projection apply", &["links", "--file", file]);
    commands.at(server, "projection ls", &["--system"]);
    commands.at(server, "projection show", &["links"]);
    commands.at(
        server,
        "projection state",
        &["links", "--partition", "order-1"],
    );
    commands.at(
        server,
        "projection state --result",
        &["links", "--partition", "order-1"],
    );
    commands.at(server, "projection update", &["links", "--file", file]);
    commands.at(server, "projection state --all", &["links"]);
    commands.at(server, "projection state --rows", &["links"]);
    commands.at(server, "projection state --rows", &["links", "--count"]);
    commands.at(server, "projection query", &["links"]);
    commands.at(
        server,
        "projection rebuild",
        &["links", "--accept-incomplete"],
    );
    commands.at(server, "projection versions", &["links"]);
    commands.at(server, "projection grant", &["links", "ann"]);
    commands.at(server, "projection revoke", &["links", "ann"]);
    commands.at(server, "projection parked retry", &["links"]);
    commands.at(server, "projection parked drop", &["links", "--yes"]);
    let failing =
        "fromCategory('order').foreachStream().when({ $any: () => { throw new Error('no') } })";
    crate::support::run_with_input(
        &[
            "projection",
            "create",
            "failing",
            "--file",
            "-",
            "--server",
            server,
        ],
        failing,
    )
    .exits(0);
    commands.at(server, "projection parked ls", &["failing"]);
    commands.at(server, "projection pause", &["links"]);
    commands.at(server, "projection resume", &["links"]);
    commands.at(server, "projection reset", &["links", "--yes"]);
    commands.at(server, "projection delete", &["links", "--yes"]);
}

fn connectors(commands: &mut Commands, server: &str, directory: &Path) {
    let definition = "name = 'hook'
        source = { categories = ['hook'], from = 'start', where = '1' }
        target = { kind = 'http', url = 'http://127.0.0.1:1', allow_private = true }";
    let file = directory.join("hook.toml");
    std::fs::write(&file, definition).expect("written");
    commands.at(server, "stream append", &["hook-1", "--type", "T"]);
    commands.at(server, "connector test", &[text(&file)]);
    commands.at(server, "connector apply", &[text(&file)]);
    crate::support::eventually("the node's own worker has parked the event", || {
        commands
            .at(server, "connector ls", &[])
            .out
            .contains("\"parked\":1")
            .then_some(())
    });
    for command in ["show", "parked ls", "pause", "resume", "parked retry"] {
        commands.at(server, &format!("connector {command}"), &["hook"]);
    }
    commands.at(
        server,
        "connector parked drop",
        &["hook", "--event", "0@hook-1", "--yes"],
    );
    commands.at(server, "connector parked drop", &["hook", "--yes"]);
    commands.at(server, "connector reset", &["hook", "--to", "end", "--yes"]);
    commands.at(server, "connector delete", &["hook", "--yes"]);
}

fn accounts(commands: &mut Commands, server: &str) {
    for (command, more) in [
        ("user create", &["--group", "$ops"][..]),
        ("user password", &[]),
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        let common = ["ann", "--password-stdin", "-o", "json", "--server", server];
        let ran =
            run_with_input(&[&words, &common[..], more].concat(), "secret-enough-1\n").exits(0);
        commands.check(command, ran);
    }
    commands.at(server, "auth check", &["ann", "read", "order-1"]);
    commands.at(server, "user ls", &[]);
    commands.at(server, "user show", &["ann"]);
    commands.at(server, "user update", &["ann", "--full-name", "Ann"]);
    let key = commands.at(server, "user key create", &["ann", "--expires", "1d"]);
    commands.at(server, "user key ls", &["ann"]);
    let id = key.json()["id"].as_str().expect("an id").to_owned();
    commands.at(server, "user key revoke", &["ann", &id]);
    commands.at(server, "user key generate", &[]);
    commands.at(server, "user delegates", &["ann", "analysts"]);
    commands.at(server, "user disable", &["ann"]);
    commands.at(server, "user enable", &["ann"]);
    commands.at(server, "user delete", &["ann", "--yes"]);
}

fn providers(commands: &mut Commands, server: &str, directory: &Path) {
    let file = directory.join("corp.toml");
    let definition = "name = 'corp'\n\
        [oidc]\nissuer = 'http://127.0.0.1:1'\naudience = 'annals'\n\
        [groups]\nteam = ['shop']\n";
    fs::write(&file, definition).expect("written");

    let applied = commands.at(server, "auth provider apply", &[text(&file)]);
    assert!(applied.err.contains("reports a problem"), "{applied:#?}");
    commands.at(server, "auth provider ls", &[]);
    commands.at(server, "auth provider show", &["corp"]);
    commands.at(server, "user revoke", &["corp:ann"]);
    commands.at(server, "user enable", &["corp:ann"]);
    commands.at(server, "auth provider delete", &["corp", "--yes"]);
    commands.at(server, "auth whoami", &[]);
}

/// Stops a scavenge that takes long enough.
fn scavenge_is_stopped(commands: &mut Commands) {
    let node = Running::dev(1, &["--set", "scavenge_bytes_per_second=65536"]);
    let server = node.url();
    let line = format!("{{\"type\":\"T\",\"data\":\"{}\"}}\n", "x".repeat(60_000));
    for stream in ["much-1", "much-2"] {
        run_with_input(
            &["stream", "append", stream, "--server", &server],
            &line.repeat(50),
        )
        .exits(0);
        run(&["stream", "delete", stream, "--yes", "--server", &server]).exits(0);
    }
    commands.at(&server, "log scavenge start", &[]);
    commands.at(&server, "log scavenge stop", &[]);
    commands.at(&server, "log scavenge show", &[]);
}

/// Backups, export and import.
fn moved(commands: &mut Commands, server: &str, directory: &Path) {
    let place = directory.join("backups");
    let lines = directory.join("events");
    let state = directory.join("state");
    commands.at(server, "backup create", &["--to", text(&place)]);
    fs::create_dir(place.join("20260101T000000Z-full-000000")).expect("made");
    fs::write(
        place.join("20260101T000000Z-full-000000/manifest.json"),
        "cut of",
    )
    .expect("written");
    let listed = commands.run("backup ls", &["--from", text(&place)]).lines();
    assert!(
        listed.iter().any(|line| line["state"] == "unreadable"),
        "{listed:#?}"
    );
    commands.run("backup verify", &["--from", text(&place)]);
    let data = directory.join("restored");
    commands.run(
        "backup restore",
        &["--from", text(&place), "--data", text(&data)],
    );
    commands.at(server, "log export", &["--to", text(&lines)]);
    let other = Running::dev(1, &[]);
    let from = other.admin_url();
    let checked =
        other.run_as_admin(&["log", "import", "--dry-run", "--from", &from, "-o", "json"]);
    commands.check("log import", checked);
    commands.at(
        &other.url(),
        "log import",
        &["--file", text(&lines), "--state", text(&state)],
    );
    commands.at(
        &other.url(),
        "log import",
        &["--file", text(&lines), "--no-verify"],
    );
}

/// Changes of the membership, and commands that compare three nodes.
fn of_members(commands: &mut Commands, directory: &Path) {
    let three = Running::dev(3, &[]);
    let server = three.url();
    commands.at(&server, "cluster show", &[]);
    run(&["stream", "append", "s", "--type", "T", "--server", &server]).exits(0);
    eventually("all have an event", || {
        (run(&["cluster", "hash", "--server", &server]).code == 0).then_some(())
    });
    commands.at(&server, "cluster hash", &[]);
    commands.at(&server, "cluster raise", &[]);
    commands.at(&server, "cluster transfer-leader", &[]);
    commands.at(&server, "cluster scale", &["3"]);
    drop(three);

    // One voter, and learners that are not promoted by themselves, so that each step is manual.
    let voter = Node::serve(directory, "voter", &["--set", "voters_max=1"]);
    wait_ready(voter.running.port);
    let server = url(voter.running.port);
    let learner = Node::serve(directory, "learner", &[]);
    commands.at(&server, "cluster add", &[&learner.address()]);
    commands.at(&server, "cluster show", &[]);
    wait_ready(learner.running.port);
    eventually("it has caught up", || {
        let ran = run(&[
            "cluster", "promote", "learner", "-o", "json", "--server", &server,
        ]);
        (ran.code == 0)
            .then(|| commands.check("cluster promote", ran))
            .map(|_| ())
    });
    commands.at(&server, "cluster remove", &["learner", "--yes"]);
    let mut lost = Node::serve(directory, "lost", &[]);
    commands.at(&server, "cluster add", &[&lost.address()]);
    lost.running.child.kill().expect("our child");
    lost.running.child.wait().expect("our child");
    let new = Node::serve(directory, "new", &[]);
    // The command is rejected for as long as the cluster still considers the killed node running.
    let address = new.address();
    eventually("the lost node can be replaced", || {
        let ran = run(&[
            "cluster", "replace", "lost", "--with", &address, "--yes", "-o", "json", "--server",
            &server,
        ]);
        if ran.code != 0 {
            return None;
        }
        commands.check("cluster replace", ran);
        Some(())
    });
    // This removes the only voter, which first makes the other node a voter.
    wait_ready(new.running.port);
    commands.at(&url(new.running.port), "cluster scale", &["1", "--yes"]);
}

//! Every place that can hold user data has a rule in `docs/reference/erasure-rules.md`, and the search
//! for erased content covers every file that a node writes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use annals_client::system_streams::{NamePattern, TABLE, UNLISTED};
use annals_server::verify::search::{FILE_TYPES, column_families, file_type};
use serde_json::json;

use crate::support::signed_in::{run, run_with_input};
use crate::support::{CommandOutput, Running, eventually};

const RULES: &str = include_str!("../../docs/reference/erasure-rules.md");

const MARKER: &str = "ada.lovelace@example.com";

const PROJECTION: &str = r#"
options({ columns: { email: "text" }, indexes: [["email"]] });
fromCategory("person").foreachStream().when({ Noted: (state, event) => event.data });
"#;

/// Returns the names in the first column of a section's table. Each row must have a rule.
fn names_with_rule(heading: &str) -> BTreeSet<String> {
    let section = RULES.split("\n## ").find(|text| text.starts_with(heading));
    let section = section.expect("the page has this section");
    let mut names = BTreeSet::new();
    for row in section.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let is_complete = cells.len() == 3 && !cells.contains(&"");
        assert!(is_complete, "a row has names, contents and a rule: {row}");
        for name in cells[0].split(", ") {
            let is_new = names.insert(name.trim_matches('`').to_owned());
            assert!(is_new, "{name} has two rules");
        }
    }
    names
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Returns all files below a directory, relative to it.
fn files_in(root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root).expect("a directory") {
        let entry = entry.expect("readable");
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            files.extend(files_in(&entry.path()).iter().map(|file| name.join(file)));
        } else {
            files.push(name);
        }
    }
    files
}

/// Starts a node that has the marker in an event, in a state and in an index.
fn used_node(directory: &Path) -> Running {
    let node = Running::dev(1, &["--data", text(&directory.join("data"))]);
    let server = node.url();
    let event = json!({ "type": "Noted", "data": { "email": MARKER } });
    let append = ["stream", "append", "person-1", "--server", &server];
    run_with_input(&append, &event.to_string()).exits(0);

    let script = directory.join("people.js");
    fs::write(&script, PROJECTION).expect("written");
    let script = text(&script);
    let create = ["projection", "create", "people", "--file", script];
    run(&[&create[..], &["--server", &server]].concat()).exits(0);
    let find = [
        "projection",
        "state",
        "--rows",
        "people",
        "--server",
        &server,
    ];
    eventually("the event is folded", || {
        run(&find).out.contains(MARKER).then_some(())
    });
    node
}

fn search(data: &Path, marker: &str) -> CommandOutput {
    let data = text(data);
    run(&[
        "node", "verify", "--data", data, "--search", marker, "-o", "json",
    ])
}

#[test]
fn every_column_family_has_a_rule() {
    let columns: BTreeSet<String> = column_families().map(str::to_owned).collect();
    assert_eq!(names_with_rule("Column families"), columns);
}

#[test]
fn every_system_stream_has_a_rule() {
    let rows = TABLE.iter().chain([UNLISTED]);
    let mut patterns: BTreeSet<String> = rows
        .map(|row| match row.pattern {
            NamePattern::Exact(name) => name.to_owned(),
            NamePattern::Prefix(prefix) => format!("{prefix}*"),
        })
        .collect();
    // Metadata streams have no row.
    patterns.insert("$$*".to_owned());
    assert_eq!(names_with_rule("System streams"), patterns);
}

#[test]
fn every_type_of_file_in_a_data_directory_has_a_rule() {
    let patterns = FILE_TYPES.iter().map(|(pattern, _)| (*pattern).to_owned());
    let patterns: BTreeSet<String> = patterns.collect();
    assert_eq!(names_with_rule("Files of a data directory"), patterns);
}

/// Some files exist only after a rare event, so no test would find them in a directory.
#[test]
fn every_file_name_in_the_sources_has_a_type() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates");
    let mut names = BTreeSet::new();
    for name in [
        "access",
        "log",
        "raft",
        "server",
        "server-admin",
        "server-backup",
        "server-common",
        "server-config",
        "server-groups",
        "server-monitoring",
        "server-projections",
        "server-streams",
        "server-transport",
        "store",
    ] {
        let sources = crates.join(name).join("src");
        for file in files_in(&sources) {
            let source = fs::read_to_string(sources.join(file)).unwrap_or_default();
            let code = source.split("#[cfg(test)]").next().expect("a first part");
            names.extend(names_in_data_directory(code));
        }
    }
    assert!(names.contains("restoring") && names.contains("LOCK"));
    names.remove("log");
    names.retain(|name| file_type(Path::new(name)).is_none());
    assert_eq!(names, BTreeSet::new());
}

/// Returns the literals and the constants that this code passes to `data.join`.
fn names_in_data_directory(code: &str) -> Vec<String> {
    let literal_after = |start: &str| {
        let (_, rest) = code.split_once(start)?;
        Some(rest.split('"').next()?.to_owned())
    };
    let calls = code.split("data.join(").skip(1);
    let arguments = calls.filter_map(|call| call.split(')').next());
    let names = arguments.filter_map(|argument| match argument.strip_prefix('"') {
        Some(literal) => Some(literal.trim_end_matches('"').to_owned()),
        None => literal_after(&format!("const {argument}: &str = \"")),
    });
    names.collect()
}

#[test]
fn every_file_of_a_running_node_and_of_its_backup_has_a_rule() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = used_node(directory.path());
    let backups = directory.path().join("backups");
    let create = ["backup", "create", "--to", text(&backups)];
    run(&[&create[..], &["--server", &node.url()]].concat()).exits(0);

    for file in files_in(&directory.path().join("data")) {
        assert!(file_type(&file).is_some(), "{} has no type", file.display());
    }

    let patterns = names_with_rule("Files of a backup");
    let files = files_in(&backups);
    assert!(files.len() >= 3, "{files:?}");
    for file in files {
        let name = file.file_name().and_then(|name| name.to_str());
        let name = name.expect("a name");
        let matches = |pattern: &String| match pattern.split_once('*') {
            Some((start, end)) => name.starts_with(start) && name.ends_with(end),
            None => name == pattern,
        };
        assert!(patterns.iter().any(matches), "{name} has no rule");
    }
}

#[test]
fn a_search_finds_a_marker_and_never_passes_a_file_that_it_cannot_decode() {
    let directory = tempfile::tempdir().expect("a directory");
    assert_eq!(used_node(directory.path()).terminate(), Some(0));
    let data = directory.path().join("data");

    // The event, the state and the index entry are in one table file each.
    let found = search(&data, MARKER).exits(4).json();
    let matches = found["search"]["matches"].as_array().expect("a list");
    let matches: Vec<&str> = matches.iter().filter_map(|path| path.as_str()).collect();
    let tables: Vec<&&str> = matches
        .iter()
        .filter(|path| path.ends_with(".sst"))
        .collect();
    assert!(tables.len() >= 3, "{matches:?}");
    assert!(matches.iter().any(|path| path.starts_with("log/")));
    search(&data, "nobody@example.com").exits(0);

    // RocksDB does not know this file.
    let mut table = fs::read(data.join(tables[0])).expect("readable");
    let orphan = "state-1/999999.sst";
    fs::write(data.join(orphan), &table).expect("written");
    let found = search(&data, MARKER).exits(4).json();
    let matches = found["search"]["matches"].as_array().expect("a list");
    assert!(matches.contains(&json!(orphan)), "{matches:?}");

    table[10] ^= 1;
    fs::write(data.join(orphan), &table).expect("written");
    fs::write(data.join("notes.gz"), "").expect("written");
    let found = search(&data, "nobody@example.com").exits(1).json();
    let undecoded = &found["search"]["undecoded"];
    assert_eq!(undecoded[0]["path"], "notes.gz");
    assert_eq!(undecoded[1]["path"], orphan);
}

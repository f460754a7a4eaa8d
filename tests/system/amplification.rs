//! Every entry point has a row in the amplification benchmark, and every row has its entry point.
//!
//! This only compares names. The long run `amplification` makes the requests.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use prost_reflect::DescriptorPool;

#[test]
fn the_rows_of_the_benchmark_are_for_exactly_the_entry_points() {
    let entry_points: BTreeSet<String> = [rpcs(), routes(), sql()].into_iter().flatten().collect();
    let rows = rows();
    let missing: Vec<_> = entry_points.difference(&rows).collect();
    assert!(
        missing.is_empty(),
        "add rows to benches/amplification/rows.py for {missing:#?}"
    );
    let stale: Vec<_> = rows.difference(&entry_points).collect();
    assert!(
        stale.is_empty(),
        "benches/amplification/rows.py has rows for entry points that do not exist: {stale:#?}"
    );
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the entry points that have a row.
fn rows() -> BTreeSet<String> {
    let output = Command::new("python3")
        .arg("-B")
        .arg(repository().join("benches/amplification/rows.py"))
        .output()
        .expect("Python is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let listed = String::from_utf8_lossy(&output.stdout);
    listed.lines().map(str::to_owned).collect()
}

fn rpcs() -> Vec<String> {
    let pool = DescriptorPool::decode(annals_proto::FILE_DESCRIPTOR_SET).expect("our descriptors");
    let mut names = Vec::new();
    for service in pool.services() {
        for method in service.methods() {
            names.push(format!("rpc {}/{}", service.full_name(), method.name()));
        }
    }
    names
}

fn routes() -> Vec<String> {
    let mut names = Vec::new();
    for path in annals_server::run::node_paths() {
        names.push(format!("GET {path}"));
    }
    for (method, path) in annals_console::routes() {
        names.push(format!("{method} {path}"));
    }
    names
}

/// Returns the entry points of `annals-sql`. It is in another workspace, so they come from its source. If
/// this misses one that has a row, that row counts as stale.
fn sql() -> Vec<String> {
    let source = |file: &str| {
        let path = repository().join("sql/src").join(file);
        std::fs::read_to_string(path).expect("the file is there")
    };
    let frontend = source("protocol/frontend.rs");
    let mut names = Vec::new();

    // The first message of a connection, and the tags of later ones.
    for variant in variants(&frontend, "Startup") {
        names.push(format!("sql startup {variant}"));
    }
    for tag in between(&frontend, "if !b\"", "\".contains(&tag)").chars() {
        names.push(format!("sql message {tag}"));
    }

    // The kinds of statements.
    for variant in variants(&source("session/command/mod.rs"), "Command") {
        names.push(format!("sql statement {variant}"));
    }

    // The paths of the HTTP port, which are the patterns of a `match`.
    for line in source("listener/http.rs").lines() {
        if line.trim_start().starts_with("\"/") {
            names.push(format!("sql GET {}", between(line, "\"", "\"")));
        }
    }
    names
}

/// Returns the names of the variants of an enum in formatted source code.
fn variants<'a>(source: &'a str, name: &str) -> Vec<&'a str> {
    let body = between(source, &format!("enum {name} {{"), "\n}");
    body.lines()
        .filter_map(|line| line.strip_prefix("    "))
        .filter(|line| line.starts_with(char::is_uppercase))
        .filter_map(|line| line.split([' ', '(', ',']).next())
        .collect()
}

/// Returns the text between the first `before` and the next `after`.
fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    let rest = text.split_once(before).map(|(_, rest)| rest);
    let found = rest.and_then(|rest| rest.split_once(after));
    let (inner, _) = found.unwrap_or_else(|| panic!("there is no {before}…{after}"));
    inner
}

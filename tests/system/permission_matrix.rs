//! The permission matrix: every RPC and every HTTP route, for each kind of caller and of defaults.
//!
//! `matrix.txt` has the expected results. It is read when the test runs, so a changed row needs no
//! compilation. An RPC or a route without a row fails the test.

mod callers;
mod cluster;
mod table;

use std::collections::BTreeSet;

use callers::Response;
use cluster::Fixture;
use table::{Protocol, Row};

/// The letters of the callers in the table, and their login names.
const CALLERS: [(char, Option<&str>); 4] = [
    ('n', None),
    ('u', Some("ann")),
    ('o', Some("olga")),
    ('a', Some("admin")),
];

#[test]
fn every_rpc_has_a_row() {
    let tested: BTreeSet<_> = table::rows()
        .iter()
        .filter(|row| row.protocol == Protocol::Rpc)
        .map(|row| row.method().full_name().to_owned())
        .collect();
    let mut missing = Vec::new();
    for service in table::descriptors().services() {
        missing.extend(
            service
                .methods()
                .map(|method| method.full_name().to_owned())
                .filter(|name| !tested.contains(name)),
        );
    }
    assert!(
        missing.is_empty(),
        "add rows to matrix.txt for {missing:#?}"
    );
}

#[test]
fn every_http_route_has_a_row() {
    let mut routes: Vec<_> = annals_server::run::node_paths()
        .into_iter()
        .map(|path| ("GET", path.to_owned()))
        .collect();
    routes.extend(annals_console::routes());

    // A row counts for the most specific route that it matches.
    let mut tested = BTreeSet::new();
    for row in table::rows() {
        let Some(method) = row.protocol.http_method() else {
            continue;
        };
        let matching = routes
            .iter()
            .filter(|(own, pattern)| *own == method && matches(pattern, &row.target));
        let route = matching.min_by_key(|(_, pattern)| pattern.matches('{').count());
        tested.insert(
            route.unwrap_or_else(|| panic!("line {} of matrix.txt matches no route", row.line)),
        );
    }
    let missing: Vec<_> = routes
        .iter()
        .filter(|route| !tested.contains(route))
        .collect();
    assert!(
        missing.is_empty(),
        "add rows to matrix.txt for {missing:#?}"
    );
}

/// Returns true if a path with a query matches a pattern such as `/streams/{name}` or `/stats/{*rest}`.
fn matches(pattern: &str, target: &str) -> bool {
    let mut segments = target.split('?').next().unwrap_or_default().split('/');
    for expected in pattern.split('/') {
        match segments.next() {
            Some(_) if expected.starts_with("{*") => return true,
            Some(segment) if expected.starts_with('{') || segment == expected => {}
            Some(_) | None => return false,
        }
    }
    segments.next().is_none()
}

#[test]
fn the_matrix_holds_without_settings() {
    check(0, None);
}

#[test]
fn the_matrix_holds_under_open_defaults() {
    check(1, Some("$all"));
}

#[test]
fn the_matrix_holds_under_closed_defaults() {
    check(2, Some("$admins"));
}

#[test]
fn the_matrix_holds_under_an_open_default_policy() {
    let mut node = Fixture::start(Some("$admins"));
    node.open_by_default_policy();
    check_node(1, node);
}

#[test]
fn a_node_certificate_is_an_administrator_only_on_request() {
    let mut node = Fixture::start(None);
    let mut differences = Vec::new();
    for row in table::rows() {
        // A node has no account of its own, and may call the node-to-node services in any case.
        let is_comparable = row.protocol == Protocol::Rpc
            && !row.body.contains("<me>")
            && !row.method().full_name().starts_with("annals.internal.");
        if !is_comparable {
            continue;
        }
        for (letter, login) in [('n', cluster::VIA_NODE), ('a', cluster::AS_NODE)] {
            let response = node.call(&row, Some(login));
            let expected = if row.expected[0].contains(letter) {
                letter
            } else {
                '-'
            };
            if cell(&row, &response, letter) != expected {
                differences.push(format!("line {}, {login}: {response:?}", row.line));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn an_external_identity_has_the_permissions_of_an_account_in_its_groups() {
    let mut node = Fixture::start(None);
    node.add_provider();
    let mut differences = Vec::new();
    for row in table::rows() {
        // It has no account of its own, and no password with which to sign in to the console.
        let is_console = matches!(
            row.protocol,
            Protocol::Page | Protocol::Follow | Protocol::Form
        );
        if is_console || row.body.contains("<me>") || row.target.contains("<me>") {
            continue;
        }
        for (letter, name) in [('u', "corp:ann"), ('o', "corp:olga"), ('a', "corp:admin")] {
            let response = node.call(&row, Some(name));
            let expected = if row.expected[0].contains(letter) {
                letter
            } else {
                '-'
            };
            if cell(&row, &response, letter) != expected {
                let text = response.text.escape_debug().to_string();
                differences.push(format!(
                    "line {}, {name}: {} {text:.300}",
                    row.line, response.status
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Runs all rows on a node whose `$settings` give every permission to `grantee`, and compares one column.
fn check(column: usize, grantee: Option<&str>) {
    check_node(column, Fixture::start(grantee));
}

fn check_node(column: usize, mut node: Fixture) {
    let mut differences = Vec::new();
    for row in table::rows() {
        // Shown if the test fails or hangs.
        println!("line {}: {}", row.line, row.target);
        let mut found = String::new();
        let mut details = String::new();
        for (letter, login) in CALLERS {
            let response = node.call(&row, login);
            let result = cell(&row, &response, letter);
            if row.expected[column].chars().nth(found.len()) != Some(result) {
                details += &format!(
                    "\n    {letter}: {} {:.300}",
                    response.status,
                    response.text.escape_debug().to_string()
                );
            }
            found.push(result);
        }
        if found != row.expected[column] {
            let Row {
                line,
                target,
                expected,
                ..
            } = &row;
            differences.push(format!(
                "line {line}, {target}: expected {}, found {found}{details}",
                expected[column]
            ));
        }
    }
    assert!(
        differences.is_empty(),
        "column {} of matrix.txt:\n{}",
        column + 1,
        differences.join("\n")
    );
}

/// Returns the caller's letter if it was allowed, `-` if it was denied, and `?` for any other failure.
fn cell(row: &Row, response: &Response, letter: char) -> char {
    let is_hidden = row.shows.is_some() && ["404", "NotFound"].contains(&response.status.as_str());
    if response.is_denied() || is_hidden {
        return '-';
    }
    if !response.is_success() {
        return if row.errors.contains(&response.status) {
            letter
        } else {
            '?'
        };
    }
    match &row.shows {
        Some(text) if !response.text.contains(text) => '-',
        Some(_) | None => letter,
    }
}

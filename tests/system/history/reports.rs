//! Time ranges, combined filters, finding states and CSV, on the command line and in the HTTP API.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use annals_client::Expected;
use serde_json::{Value, json};

use super::node::{Node, event};
use crate::support::Account;
use crate::support::signed_in::{get, run, run_with_input};

/// The stream, type and time of each event. Its data are `{"n": index}`.
const HISTORY: [(&str, &str, &str); 7] = [
    ("account-1", "Paid", "2023-12-31T23:59:59.9999999Z"),
    ("account-1", "Paid", "2024-01-01T00:00:00Z"),
    ("card-1", "Paid", "2024-01-10T12:00:00Z"),
    ("account-2", "Opened", "2024-01-15T12:00:00Z"),
    ("account-2", "Paid", "2024-01-20T12:00:00Z"),
    ("account-1", "Paid", "2024-01-31T23:59:59.9999999Z"),
    ("account-1", "Paid", "2024-02-01T00:00:00Z"),
];

const FLIGHTS: &str = "options({
    columns: { status: 'text', delay: 'bigint', note: 'text' },
    indexes: [['status', 'delay']],
});
fromCategory('flight').foreachStream().when({ Set: (state, event) => event.data })";

fn node_with_history() -> Node {
    let node = Node::start();
    let mut lines = String::new();
    for (n, (stream, event_type, created)) in HISTORY.into_iter().enumerate() {
        let id = uuid::Uuid::from_u128(n as u128 + 1);
        let event = json!({ "stream": stream, "id": id, "type": event_type, "created": created, "data": { "n": n } });
        lines += &format!("{event}\n");
    }
    let url = node.running.url();
    run_with_input(&["log", "import", "--file", "-", "--server", &url], &lines).exits(0);
    node
}

/// Returns a node whose projection `flights` has folded these states.
async fn node_with_flights(states: &[Value]) -> Node {
    let node = Node::start();
    node.create_projection("flights", FLIGHTS).await;
    let mut position = 0;
    for (n, state) in states.iter().enumerate() {
        let events = vec![event("Set", state)];
        let stream = format!("flight-{n}");
        let appended = node.client.append(&stream, Expected::Any, events);
        position = appended.await.expect("appended").position.unwrap_or(0);
    }
    node.state("flights", position);
    node
}

fn flights() -> [Value; 4] {
    [
        json!({ "status": "Delayed", "delay": 20, "note": "" }),
        json!({ "status": "Boarding", "delay": 0, "note": "x" }),
        json!({ "status": "Delayed", "delay": 100, "note": "fog, \"thick\"\n" }),
        json!({ "status": "Delayed", "delay": 3 }),
    ]
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn number(event: &Value) -> u64 {
    event["data"]["n"].as_u64().expect("a number")
}

fn printed_numbers(node: &Node, command: &str) -> Vec<u64> {
    let ran = node.run(&words(&format!("{command} -o json"))).exits(0);
    ran.lines().iter().map(number).collect()
}

/// Follows `next` through all pages, and returns the items of the array `key`.
fn all_pages(node: &Node, path: &str, cursor: &str, key: &str) -> Vec<Value> {
    let mut items = Vec::new();
    let mut next = String::new();
    loop {
        let response = get(node.running.port, &format!("{path}{next}"));
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        let page = response.json();
        items.extend(page[key].as_array().expect("an array").clone());
        next = match &page["next"] {
            Value::Null => return items,
            Value::String(token) => format!("&{cursor}={token}"),
            number => format!("&{cursor}={number}"),
        };
    }
}

fn request_for(path: &str) -> String {
    let authorization = Account::Application.header();
    format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n{authorization}\r\n\r\n")
}

/// Returns the body of a streamed response. HTTP/1.0 has no chunks.
fn download(node: &Node, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", node.running.port)).expect("connected");
    let request = request_for(path);
    stream.write_all(request.as_bytes()).expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    assert!(head.contains("content-type: text/csv"), "{response}");
    body.to_owned()
}

#[test]
fn january_has_the_same_events_on_the_command_line_and_in_the_api() {
    let node = node_with_history();
    let cases: [(&str, &str, &[u64]); 6] = [
        ("stream read account-1", "streams/account-1?", &[1, 5]),
        (
            "stream read $ce-account --type Paid",
            "streams/$ce-account?type=Paid",
            &[1, 4, 5],
        ),
        (
            "log read --filter-type ^Paid$ --filter-stream account-",
            "all?type=Paid&category=account",
            &[1, 4, 5],
        ),
        (
            "log read --category account --type Paid",
            "events?category=account&type=Paid",
            &[1, 4, 5],
        ),
        (
            "log read --stream card-1 --stream account-2",
            "events?stream=card-1&stream=account-2",
            &[2, 3, 4],
        ),
        (
            "log read --type Paid --filter-stream card",
            "events?type=Paid&prefix=card",
            &[2],
        ),
    ];
    for (command, path, expected) in cases {
        let reversed: Vec<u64> = expected.iter().rev().copied().collect();
        let command = format!("{command} --since 2024-01-01 --until 2024-01");
        let printed = |flags: &str| printed_numbers(&node, &format!("{command}{flags}"));
        assert_eq!(printed(""), expected, "{command}");
        assert_eq!(
            printed(" --backwards --limit 1"),
            reversed[..1],
            "{command}"
        );

        let path = format!("/api/{path}&since=2024-01-01&until=2024-01");
        for (direction, expected) in [("forwards", expected), ("backwards", &reversed)] {
            let path = format!("{path}&direction={direction}&limit=1");
            let events = all_pages(&node, &path, "from", "events");
            let numbers: Vec<u64> = events.iter().map(number).collect();
            assert_eq!(numbers, expected, "{path}");
        }

        let csv = node.run(&words(&format!("{command} -o csv"))).exits(0).out;
        assert_eq!(csv.lines().count(), 1 + expected.len(), "{csv}");
        assert_eq!(download(&node, &format!("{path}&format=csv")), csv);
    }

    let in_berlin = "stream read account-1 --since 2024-01+01:00 --until 2024-01+01:00";
    assert_eq!(printed_numbers(&node, in_berlin), [0, 1]);

    // A deleted stream stays in the log, but a search by the indexes does not find it.
    node.run(&words("stream delete card-1 --yes")).exits(0);
    assert_eq!(printed_numbers(&node, "log read --filter-stream card"), [2]);
    let found = node.run(&words("log read --category card -o csv")).exits(0);
    assert_eq!(
        found.out,
        "position,stream,revision,type,id,created,data,metadata,data_hex,metadata_hex,created_by,link_stream,link_created_by\n"
    );
}

#[tokio::test]
async fn an_export_has_every_event_once_however_many_pages_it_takes() {
    let node = Node::start();
    let amounts: Vec<i64> = (0..2_500).collect();
    node.append("cart-1", &amounts).await;
    let printed = node.run(&words("stream read cart-1 -o csv")).exits(0).out;
    assert_eq!(printed.lines().count(), 1 + amounts.len());
    for path in ["streams/cart-1?", "all?", "events?text=amount"] {
        let path = format!("/api/{path}&format=csv");
        assert!(download(&node, &path) == printed, "{path}");
        let limited = download(&node, &format!("{path}&limit=1001"));
        assert!(limited.lines().eq(printed.lines().take(1_002)), "{path}");
    }
    let missing = get(node.running.port, "/api/streams/cart-2?format=csv");
    assert_eq!(missing.status, 404);
}

#[tokio::test]
async fn states_are_found_sorted_counted_and_paged() {
    let node = node_with_flights(&flights()).await;
    let find = "projection state --rows flights --where status=Delayed";
    let ran = |flags: &str| node.run(&words(&format!("{find} {flags}")));
    let path = "/api/projections/flights/states?where=status=Delayed";

    // NULL and the empty string differ.
    let csv = "partition,delay,note\nflight-2,100,\"fog, \"\"thick\"\"\n\"\nflight-0,20,\"\"\nflight-3,3,\n";
    let printed = ran("--order -delay --columns delay,note -o csv").exits(0);
    assert_eq!(printed.out, csv);
    let query = "order=-delay&columns=delay,note&format=csv";
    assert_eq!(download(&node, &format!("{path}&{query}")), csv);

    assert_eq!(ran("--where delay>3 --count").exits(0).out, "2\n");
    let counted = get(node.running.port, &format!("{path}&count=true"));
    assert_eq!(counted.json()["count"], 3);

    let first = ran("--order delay --limit 2 -o json").exits(0);
    let (_, token) = first.err.trim_end().rsplit_once(' ').expect("a token");
    let second = ran(&format!("--order delay --limit 2 -o json --after {token}")).exits(0);
    assert_eq!(second.err, "");
    let printed = [first.lines(), second.lines()].concat();
    let served = all_pages(
        &node,
        &format!("{path}&order=delay&limit=2"),
        "after",
        "states",
    );
    for found in [printed, served] {
        let states: Vec<&Value> = found.iter().map(|row| &row["state"]).collect();
        assert_eq!(states, [&flights()[3], &flights()[0], &flights()[2]]);
        let columns = json!({ "status": "Delayed", "delay": 3, "note": null });
        assert_eq!(found[0]["columns"], columns);
    }

    // A mistake is an error, not an empty result.
    for (condition, code) in [("stat=x", 1), ("delay=soon", 1), ("note==x", 2)] {
        ran(&format!("--where {condition}")).exits(code);
        let response = get(node.running.port, &format!("{path}&where={condition}"));
        assert_eq!(response.status, 400, "{condition}");
    }

    let described = node.run(&words("projection show flights -o json"));
    let described = described.exits(0).json();
    assert_eq!(described["indexes"], json!([["status", "delay"]]));
    let delay = json!({ "name": "delay", "type": "bigint", "pointer": "/delay" });
    assert_eq!(described["columns"][1], delay);
}

#[tokio::test]
async fn a_page_of_large_states_ends_early_and_loses_none() {
    let large = json!({ "status": "Delayed", "padding": "x".repeat(400_000) });
    let node = node_with_flights(&vec![large; 14]).await;
    let path = "/api/projections/flights/states?where=status=Delayed";
    assert!(get(node.running.port, path).json()["next"].is_string());

    let states = all_pages(&node, path, "after", "states");
    let mut partitions: Vec<String> = states
        .iter()
        .map(|row| row["partition"].to_string())
        .collect();
    partitions.sort();
    partitions.dedup();
    assert_eq!((states.len(), partitions.len()), (14, 14));
}

#[test]
fn what_is_not_available_is_rejected_before_anything_happens() {
    let node = node_with_history();
    node.run(&words("stream delete card-1 --yes -o csv"))
        .exits(2);
    assert_eq!(node.read("card-1").len(), 1);

    let ran = run(&["sql", "SELECT 1", "--server", &node.running.url()]).exits(5);
    assert!(ran.err.contains("ANN-2020"), "{ran:#?}");
}

#[test]
fn a_dry_run_rejects_the_columns_that_a_server_would_reject() {
    let test = ["projection", "test", "-", "--events", "/dev/null"];
    run_with_input(&test, FLIGHTS).exits(0);
    let ran = run_with_input(&test, &FLIGHTS.replace("'bigint'", "'number'")).exits(1);
    assert!(ran.err.contains("columns: "), "{ran:#?}");
}

#[test]
fn a_dry_run_warns_about_an_argument_once() {
    let ran = crate::support::annals()
        .args(["projection", "test", "/dev/null", "--events", "/dev/null"])
        .args(["--server", "kurrentdb://localhost:1"])
        .env("TZ", "Asia/Tokyo")
        .output()
        .expect("runs");
    let said = String::from_utf8_lossy(&ran.stderr);
    assert_eq!(said.matches("warning:").count(), 1, "{said}");
}

#[tokio::test]
async fn an_export_fails_if_a_truncation_overtakes_it() {
    // More than the buffers of the node and of the connection can hold.
    const EVENTS: usize = 64;
    let node = Node::start();
    let data = json!("x".repeat(900_000));
    for _ in 0..EVENTS {
        let events = vec![event("Large", &data)];
        let appending = node.client.append("large-1", Expected::Any, events);
        appending.await.expect("appended");
    }

    let mut stream = TcpStream::connect(("127.0.0.1", node.running.port)).expect("connected");
    let request = request_for("/api/streams/large-1?format=csv");
    stream.write_all(request.as_bytes()).expect("sent");
    stream.read_exact(&mut [0]).expect("the export starts");
    let metadata = json!({ "$tb": EVENTS - 1 });
    let events = vec![event("$metadata", &metadata)];
    let truncating = node.client.append("$$large-1", Expected::Any, events);
    truncating.await.expect("truncated");

    // The response is aborted, which the client may see as a reset.
    let mut rest = Vec::new();
    let outcome = stream.read_to_end(&mut rest);
    let rest = String::from_utf8_lossy(&rest);
    let last_line = rest.lines().last().unwrap_or_default();
    assert!(outcome.is_err() || last_line.starts_with("\"error: the export is incomplete"));
}

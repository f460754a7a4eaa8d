//! The HTTP interface for browsers and other clients: host names, metrics, sessions and unread
//! responses.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{ADMIN, Fixture};
use crate::support::raw::{self, DATA, END_HEADERS, END_STREAM, HEADERS, Raw};
use crate::support::{Account, HttpResponse, Running, WAIT_TIMEOUT, eventually, get, http};

const ANN: (&str, &str) = ("ann", "a-long-password");
const GOSSIP: &str = "/event_store.client.gossip.Gossip/Read";
const EMPTY_MESSAGE: &str = "\0\0\0\0\0";

pub(super) fn basic((login, password): (&str, &str)) -> String {
    format!(
        "authorization: Basic {}",
        BASE64_STANDARD.encode(format!("{login}:{password}"))
    )
}

/// Sends a request, as HTTP/1.0 so that the response has no chunks. With a body it is a POST.
fn send(port: u16, host: &str, path: &str, headers: &[&str], body: &str) -> TcpStream {
    let method = if body.is_empty() { "GET" } else { "POST" };
    let headers: String = headers
        .iter()
        .map(|header| format!("{header}\r\n"))
        .collect();
    let head = format!(
        "{method} {path} HTTP/1.0\r\nhost: {host}\r\ncontent-length: {}\r\n{headers}\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
    stream
        .set_read_timeout(Some(WAIT_TIMEOUT))
        .expect("a valid timeout");
    stream
        .write_all((head + body).as_bytes())
        .expect("the node reads");
    stream
}

pub(super) fn exchange(
    port: u16,
    host: &str,
    path: &str,
    headers: &[&str],
    body: &str,
) -> HttpResponse {
    let mut bytes = Vec::new();
    // The node may close the connection without reading the body of a request that it rejects.
    let _ = send(port, host, path, headers, body).read_to_end(&mut bytes);
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").expect("a response");
    let status = head
        .split_whitespace()
        .nth(1)
        .and_then(|status| status.parse().ok())
        .expect("a status");
    HttpResponse {
        status,
        head: head.to_owned(),
        body: body.to_owned(),
    }
}

/// Returns true if a call passes the host check, and is then rejected only for its protocol.
fn is_grpc_admitted_over_http1(port: u16, host: &str, header: &str) -> bool {
    let response = exchange(
        port,
        host,
        GOSSIP,
        &["content-type: application/grpc", header],
        EMPTY_MESSAGE,
    );
    let is_denied = response.head.contains("grpc-status: 7");
    let is_unimplemented = response.head.contains("grpc-status: 12");
    assert!(is_denied || is_unimplemented, "{}", response.head);
    assert_eq!(response.body, "");
    is_unimplemented
}

fn is_grpc_served_over_http2(port: u16, authority: &str) -> bool {
    let headers = [
        raw::field(b":method", b"POST"),
        raw::field(b":scheme", b"http"),
        raw::field(b":path", GOSSIP.as_bytes()),
        raw::field(b":authority", authority.as_bytes()),
        raw::field(b"content-type", b"application/grpc"),
    ];
    let mut connection = Raw::open(port, &[]);
    connection.send(HEADERS, END_HEADERS, 1, &headers.concat());
    connection.send(DATA, END_STREAM, 1, EMPTY_MESSAGE.as_bytes());
    // A rejection has no message: its headers end the call.
    connection.wait_for(&[HEADERS]).expect("a response").flags & END_STREAM == 0
}

#[test]
fn a_web_page_cannot_reach_a_node_without_tls_by_any_protocol() {
    let node = Running::dev_without_accounts(
        "it is about the protection of such a node",
        1,
        &["--set", "allowed_hosts=proxy.example"],
    );
    let port = node.port;
    let paths = [
        "/",
        "/info",
        "/gossip",
        "/readyz",
        "/metrics",
        "/stats",
        "/api/all",
        "/streams",
        "/openapi.json",
    ];
    let known = [
        "localhost:1",
        "LOCALHOST.",
        "127.0.0.1",
        "[::1]:2113",
        "host.docker.internal",
        "proxy.example:443",
    ];
    let foreign = [
        "evil.example",
        "localhost.evil.example",
        "127.0.0.1.evil.example:2113",
        "evil",
        "evil.local",
    ];
    for host in known.into_iter().chain(foreign) {
        let is_known = known.contains(&host);
        for path in paths {
            assert_eq!(
                exchange(port, host, path, &[], "").status,
                if is_known { 200 } else { 403 },
                "{host}{path}"
            );
        }
        assert_eq!(
            is_grpc_admitted_over_http1(port, host, "te: trailers"),
            is_known,
            "{host}"
        );
        assert_eq!(is_grpc_served_over_http2(port, host), is_known, "{host}");
    }

    // Without rebinding, the browser names the page's origin.
    for origin in [
        "origin: http://evil.example",
        "origin: null",
        "origin: http://localhost:3000",
    ] {
        for path in ["/gossip", "/metrics", "/stats", "/api/all"] {
            let response = exchange(port, "localhost:2113", path, &[origin], "");
            assert_eq!(response.status, 403, "{origin} {path}");
            assert!(
                !response.head.contains("access-control-allow-origin"),
                "{}",
                response.head
            );
        }
    }
    let own_origin = "origin: http://localhost:2113";
    assert_eq!(
        exchange(port, "localhost:2113", "/api/all", &[own_origin], "").status,
        200
    );
    assert!(
        !is_grpc_admitted_over_http1(port, "localhost:2113", own_origin),
        "no page makes gRPC calls"
    );
}

#[test]
fn only_callers_with_permission_see_names_in_metrics() {
    let nodes = Fixture::start(1, true);
    nodes.create(ANN.0, ANN.1, &[]);
    nodes.create("prometheus", ANN.1, &["--group", "$monitoring"]);
    nodes.admin(&[
        "stream",
        "meta",
        "set",
        "secret-stream",
        r#"{"$acl":{"$r":"$admins"}}"#,
    ]);
    nodes.append(ADMIN, "secret-stream").exits(0);
    nodes.admin(&["group", "create", "secret-stream", "secret-group"]);
    nodes.admin(&["group", "create", "open-stream", "open-group"]);
    let script = nodes.cluster.path("script.js");
    std::fs::write(&script, "fromStream('secret-stream').when({})").expect("written");
    nodes.admin(&[
        "projection",
        "create",
        "secret-projection",
        "--file",
        script.to_str().expect("UTF-8"),
    ]);
    let scrape = |who| http(nodes.first, "GET", "/metrics", &[&basic(who)]).expect("answered");

    let all_names = [
        "secret-stream",
        "secret-group",
        "secret-projection",
        "open-group",
    ];
    for who in [ADMIN, ("prometheus", ANN.1)] {
        eventually("all names are in the metrics", || {
            let metrics = scrape(who).body;
            all_names
                .iter()
                .all(|name| metrics.contains(name))
                .then_some(())
        });
    }
    let of_ann = scrape(ANN).body;
    assert!(
        of_ann.contains("open-group") && !of_ann.contains("secret-"),
        "{of_ann}"
    );
    assert_eq!(scrape(("ann", "wrong")).status, 401);
    for path in [
        "/",
        "/ping",
        "/info",
        "/gossip",
        "/livez",
        "/readyz",
        "/metrics",
        "/stats",
        "/openapi.json",
    ] {
        let body = get(nodes.first, path).body;
        assert!(
            all_names.iter().all(|name| !body.contains(name)),
            "{path}: {body}"
        );
    }

    // Alerts still have a series for each group and projection, and no other label is hidden.
    let anonymous = get(nodes.first, "/metrics").body;
    let count = |prefix| {
        anonymous
            .lines()
            .filter(|line| line.starts_with(prefix))
            .count()
    };
    assert_eq!(count("annals_group_parked{"), 2);
    assert_eq!(count("annals_projection_faulted{"), 1);
    assert_eq!(count("annals_group_source_end{"), 0);
    for line in anonymous.lines().filter(|line| line.contains("hidden-")) {
        assert!(
            line.starts_with("annals_group_") || line.starts_with("annals_projection_"),
            "{line}"
        );
    }
}

/// Returns the token of a new session.
pub(super) fn sign_in(port: u16, (login, password): (&str, &str)) -> String {
    let form = format!("token=t&login={login}&password={password}");
    let response = exchange(
        port,
        "localhost",
        "/sign-in",
        &["cookie: annals-token=t"],
        &form,
    );
    let (_, cookie) = response
        .head
        .split_once("__Host-annals-session=")
        .expect("a session");
    cookie.split(';').next().expect("a value").to_owned()
}

pub(super) fn with_session(port: u16, token: &str, path: &str, form: &str) -> u16 {
    let cookie = format!("cookie: annals-token=t; __Host-annals-session={token}");
    exchange(
        port,
        "localhost",
        path,
        &[&cookie, "accept: text/html"],
        form,
    )
    .status
}

pub(super) fn any_file_contains(directory: &Path, needle: &[u8]) -> bool {
    std::fs::read_dir(directory)
        .expect("a directory")
        .flatten()
        .any(|entry| {
            if entry.path().is_dir() {
                return any_file_contains(&entry.path(), needle);
            }
            let bytes = std::fs::read(entry.path()).unwrap_or_default();
            bytes.windows(needle.len()).any(|window| window == needle)
        })
}

#[test]
fn a_session_is_a_random_token_that_ends_on_all_nodes_at_sign_out() {
    let mut nodes = Fixture::start(3, true);
    nodes.create(ANN.0, ANN.1, &[]);
    let ports = [nodes.first, nodes.first + 1, nodes.first + 2];
    let token = eventually("the node has the account", || {
        (exchange(ports[0], "localhost", "/stats", &[&basic(ANN)], "").status == 200)
            .then(|| sign_in(ports[0], ANN))
    });
    let other_token = sign_in(ports[0], ANN);
    for port in ports {
        eventually("the session is valid", || {
            (with_session(port, &token, "/groups", "") == 200).then_some(())
        });
    }
    let as_header = format!("authorization: Session {token}");
    assert_eq!(
        exchange(ports[0], "localhost", "/api/streams/s-1", &[&as_header], "").status,
        401
    );

    assert_eq!(with_session(ports[1], &token, "/sign-out", "token=t"), 303);
    for port in ports {
        eventually("the session has ended", || {
            (with_session(port, &token, "/groups", "") == 401).then_some(())
        });
        assert_eq!(with_session(port, &other_token, "/groups", ""), 200);
    }
    let data = nodes.cluster.data(ports[0]);
    assert!(
        any_file_contains(&data, b"SessionStarted"),
        "the files can be searched"
    );
    for secret in [&other_token, ANN.1] {
        assert!(!any_file_contains(&data, secret.as_bytes()));
    }

    // Without a quorum one can still sign in and out, but a session of the cluster cannot be ended.
    for port in &ports[1..] {
        nodes.cluster.kill(*port);
    }
    let local_token = sign_in(ports[0], ANN);
    assert_eq!(with_session(ports[0], &local_token, "/", ""), 200);
    assert_eq!(
        with_session(ports[0], &local_token, "/sign-out", "token=t"),
        303
    );
    assert_eq!(with_session(ports[0], &local_token, "/", ""), 401);
    assert_eq!(
        with_session(ports[0], &other_token, "/sign-out", "token=t"),
        503
    );
}

fn append_large(port: u16, who: (&str, &str), stream: &str, data: &str) {
    let headers = [&basic(who), "content-type: application/json"];
    let body = format!(r#"{{"type":"T","data":"{data}"}}"#);
    assert_eq!(
        exchange(
            port,
            "localhost",
            &format!("/api/streams/{stream}"),
            &headers,
            &body
        )
        .status,
        201
    );
}

fn open_subscriptions(port: u16) -> f64 {
    let metrics = get(port, "/metrics").body;
    let series = metrics
        .lines()
        .filter(|line| line.starts_with("annals_subscriptions_active{"));
    series
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

#[test]
fn an_account_that_reads_nothing_keeps_nobody_out_and_holds_nothing_once_it_is_disabled() {
    let nodes = Fixture::start(1, true);
    let port = nodes.first;
    nodes.create(ANN.0, ANN.1, &[]);
    let large = "x".repeat(15_000_000);
    append_large(port, ANN, "large-1", &large);
    append_large(port, ANN, "large-1", "small");

    // One subscription is idle. The others are more than the account has memory for.
    let subscribe = |who, query: &str| {
        send(
            port,
            "localhost",
            &format!("/api/subscribe?{query}"),
            &[&basic(who)],
            "",
        )
    };
    let mut unread: Vec<_> = (0..8)
        .map(|_| subscribe(ANN, "stream=large-1&from=start"))
        .collect();
    unread.push(subscribe(ANN, "stream=idle-1"));
    eventually("all have subscribed", || {
        (open_subscriptions(port) == 9.0).then_some(())
    });

    let lines = BufReader::new(subscribe(ADMIN, "stream=large-1&from=start"))
        .lines()
        .map(|line| line.expect("read"));
    let events =
        lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    let data: Vec<Value> = events
        .take(2)
        .map(|mut event| event["data"].take())
        .collect();
    assert!(
        data == [json!(large), json!("small")],
        "another account gets both events, whole and in order"
    );

    nodes.admin(&["user", "disable", ANN.0]);
    eventually("the subscriptions have ended", || {
        (open_subscriptions(port) == 0.0).then_some(())
    });
    drop(unread);
}

#[test]
fn readers_of_large_events_take_turns_and_each_gets_every_event() {
    // The memory for large events is enough for one at a time.
    let node = Running::dev(1, &["--set", "memory_bytes=36700160"]);
    let sizes = [10, 700_000, 20, 30, 900_000, 800_000, 40];
    let key = Account::Application.key();
    let application = (Account::Application.login(), key.as_str());
    for size in sizes {
        append_large(node.port, application, "mixed-1", &"x".repeat(size));
    }
    let read = |arguments: &[&str]| {
        let events = node
            .run(&[arguments, &["-o", "json"]].concat())
            .exits(0)
            .lines();
        let read_sizes: Vec<_> = events
            .iter()
            .map(|event| event["data"].as_str().map_or(0, str::len))
            .collect();
        assert_eq!(read_sizes, sizes, "{arguments:?}");
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| read(&["stream", "read", "mixed-1"]));
            scope.spawn(|| {
                read(&[
                    "stream", "tail", "mixed-1", "--from", "start", "--limit", "7",
                ])
            });
        }
    });
}

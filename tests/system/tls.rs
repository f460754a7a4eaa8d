//! TLS on real processes: one node and three, access by certificate, and certificates that are
//! replaced while a node runs.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;

use annals_client::Client;
use annals_proto::annals::internal::v1 as pb;
use annals_proto::annals::internal::v1::coordination_client::CoordinationClient;
use tempfile::TempDir;
use tonic::{Code, Request, Status};
use uuid::Uuid;

use crate::support::secure::{self, Certs, Forged, Identity};
use crate::support::signed_in::run;
use crate::support::{
    Account, Serve, TestCluster, address, annals, eventually, free_ports, http, signal,
};

const NODE: &str = "node-127.0.0.1";

fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn append(url: &str, stream: &str) -> crate::support::CommandOutput {
    run(&[
        "stream", "append", stream, "--type", "T", "--data", "{}", "--server", url,
    ])
}

/// Returns the value of a metric, with its labels as they are printed.
fn metric(certs: &Certs, port: u16, name: &str) -> Option<f64> {
    let metrics = certs.http(port, "/metrics")?.body;
    metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

#[test]
fn one_command_makes_what_nodes_and_users_need() {
    let certs = Certs::new("127.0.0.1,a.example", "admin");
    for name in ["ca", NODE, "node-a.example", "user-admin"] {
        let Identity { certificate, key } = certs.of(name);
        let mode = |file: &Path| fs::metadata(file).expect("a file").permissions().mode() & 0o777;
        assert_eq!((mode(&certificate), mode(&key)), (0o644, 0o600), "{name}");
        assert!(
            secure::is_key(&key) && !secure::is_key(&certificate),
            "{name}"
        );
    }
    let before = text(&certs.path("node-127.0.0.1.crt"));
    let again = certs.make(&["--nodes", "b.example,127.0.0.1"]).exits(4);
    assert!(
        again.err.contains("node-127.0.0.1.crt already exists"),
        "{}",
        again.err
    );
    assert_eq!(text(&certs.path("node-127.0.0.1.crt")), before);
    assert!(!certs.path("node-b.example.crt").exists(), "all or none");
    let ca = text(&certs.ca());
    let more = certs.make(&["--nodes", "b.example"]).exits(0);
    assert_eq!(more.out.lines().count(), 2, "{}", more.out);
    assert_eq!(text(&certs.ca()), ca, "the CA that was there signs");
    certs.make(&[]).exits(2);
    certs.make(&["--nodes", "a.example:2113"]).exits(2);
    certs.make(&["--user", "a/b"]).exits(2);
}

#[test]
fn one_node_serves_clients_and_http_over_tls() {
    let certs = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one(&certs, place.path());
    let url = certs.url(node.port);
    append(&url, "s").exits(0);
    append(&certs.url_as(node.port, &certs.of("user-admin")), "s").exits(0);
    let read = run(&["stream", "read", "s", "-o", "json", "--server", &url])
        .exits(0)
        .lines();
    assert_eq!(read.len(), 2);
    assert!(certs.get(node.port, "/").body.contains("tls=true"));
    let expires = metric(
        &certs,
        node.port,
        "annals_tls_certificate_expiry_timestamp_seconds{file=\"certificate\"}",
    );
    let now = std::time::SystemTime::UNIX_EPOCH
        .elapsed()
        .expect("after 1970")
        .as_secs_f64();
    let days = (expires.expect("told") - now) / 86_400.0;
    assert!((364.0..365.1).contains(&days), "{days}");
    assert_eq!(node.terminate(), Some(0));
}

#[test]
fn who_does_not_speak_tls_is_told_so() {
    let certs = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one(&certs, place.path());
    let answer = http(node.port, "GET", "/readyz", &[]).expect("an answer in clear text");
    assert_eq!(answer.status, 400);
    assert!(answer.body.contains("requires TLS"), "{answer:?}");
    let rejected = append(&crate::support::url(node.port), "s");
    assert!(
        rejected.code != 0 && rejected.err.contains("requires TLS"),
        "{}",
        rejected.err
    );
    eventually("they are counted", || {
        metric(
            &certs,
            node.port,
            "annals_tls_handshakes_failed_total{reason=\"clear_text\"}",
        )
        .filter(|n| *n >= 2.0)
    });
}

#[test]
fn who_says_nothing_does_not_hold_a_connection() {
    let certs = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one_with(
        &certs,
        place.path(),
        &["--set", "first_byte_timeout_ms=300"],
    );
    let failed = |reason| {
        metric(
            &certs,
            node.port,
            &format!("annals_tls_handshakes_failed_total{{reason=\"{reason}\"}}"),
        )
    };
    let silent = certs.connect(node.port).expect("a handshake");
    eventually("one that is silent after its handshake is let go", || {
        failed("silent").filter(|n| *n == 1.0)
    });
    let mut stuck = std::net::TcpStream::connect(("127.0.0.1", node.port)).expect("it listens");
    stuck
        .write_all(&[22, 3, 1])
        .expect("the beginning of a handshake");
    eventually("one that does not finish its handshake is let go", || {
        failed("timeout").filter(|n| *n == 1.0)
    });
    assert_eq!(stuck.read(&mut [0; 1]).ok(), Some(0), "closed");
    let mut garbage = std::net::TcpStream::connect(("127.0.0.1", node.port)).expect("it listens");
    garbage.write_all(&[22; 64]).expect("taken");
    eventually("what is no handshake is let go", || {
        failed("failed").filter(|n| *n == 1.0)
    });
    drop(silent);
}

#[test]
fn a_client_trusts_only_the_ca_that_it_names() {
    let certs = Certs::new("127.0.0.1", "admin");
    let other = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one(&certs, place.path());
    let rejected = append(&other.url(node.port), "s").exits(5);
    assert!(
        rejected.err.contains("UnknownIssuer") || rejected.err.contains("BadSignature"),
        "{}",
        rejected.err
    );
    let unnamed = append(&format!("kurrentdb://127.0.0.1:{}", node.port), "s");
    assert!(
        unnamed.code != 0 && unnamed.err.contains("tlsCaFile"),
        "{}",
        unnamed.err
    );
    let unverified = append(
        &format!("{}&tlsVerifyCert=false", certs.url(node.port)),
        "s",
    );
    assert!(
        unverified.code != 0 && unverified.err.contains("tlsVerifyCert"),
        "{}",
        unverified.err
    );
    let missing = append(
        &format!("kurrentdb://127.0.0.1:{}?tlsCaFile=/no/such", node.port),
        "s",
    );
    assert!(
        missing.code != 0 && missing.err.contains("/no/such"),
        "{}",
        missing.err
    );
    let key = certs.of(NODE).key;
    let wrong = append(
        &format!(
            "kurrentdb://127.0.0.1:{}?tlsCaFile={}",
            node.port,
            key.display()
        ),
        "s",
    );
    assert!(
        wrong.code != 0 && wrong.err.contains("contains no PEM certificate"),
        "{}",
        wrong.err
    );
}

/// Starts a node that must fail. Returns its error message.
fn rejected(arguments: &[&str]) -> String {
    let place = directory();
    let data = place.path().join("data");
    run(&[
        &["serve", "--data", data.to_str().expect("text")],
        arguments,
    ]
    .concat())
    .exits(2)
    .err
}

#[test]
fn nobody_listens_beyond_this_machine_without_tls() {
    let said = rejected(&["--listen", "0.0.0.0:1", "--node-address", "a.example:1"]);
    assert!(
        said.contains("cannot listen on 0.0.0.0:1 without TLS") && said.contains("--tls-cert"),
        "{said}"
    );
    assert!(
        said.contains("--insecure") && said.contains("could read and write all data"),
        "{said}"
    );
    let own = "127.0.0.1:1";
    let list = "127.0.0.1:1,b.example:1";
    let said = rejected(&["--listen", own, "--bootstrap", list]);
    assert!(
        said.contains("cannot form a cluster with b.example:1"),
        "{said}"
    );
}

#[test]
fn who_listens_without_tls_all_the_same_is_warned() {
    let port = free_ports(1);
    let place = directory();
    let log = place.path().join("log");
    let _node = Serve::new(port, place.path().join("data"))
        .without_accounts("it is about the warning of such a node")
        .listen_on_all_interfaces()
        .bootstrap_alone()
        .log_to(&log)
        .start();
    assert!(
        text(&log).contains("INSECURE: no TLS and no authentication"),
        "{}",
        text(&log)
    );
}

#[test]
fn a_node_that_is_not_insecure_adds_nobody_elsewhere_without_tls() {
    let port = free_ports(1);
    let place = directory();
    let node = Serve::new(port, place.path()).bootstrap_alone().start();
    let rejected = node.run(&["cluster", "add", "node-4.example:2113"]);
    assert!(
        rejected.code != 0 && rejected.err.contains("without TLS"),
        "{}",
        rejected.err
    );
}

#[test]
fn a_node_says_which_file_is_wrong_and_why() {
    let certs = Certs::new("127.0.0.1,a.example", "admin");
    let other = Certs::new("127.0.0.1", "admin");
    let start = |own: &Identity, ca: &Path| {
        let file = |path: &Path| path.to_str().expect("text").to_owned();
        let certificate = file(&own.certificate);
        let key = file(&own.key);
        let ca = file(ca);
        rejected(&[
            "--listen",
            "127.0.0.1:1",
            "--tls-cert",
            &certificate,
            "--tls-key",
            &key,
            "--tls-ca",
            &ca,
        ])
    };
    let own = certs.of(NODE);
    let ca = certs.ca();
    let missing = certs.path("missing.crt");
    let said = start(
        &Identity {
            certificate: missing,
            ..own.clone()
        },
        &ca,
    );
    assert!(
        said.contains("missing.crt") && said.contains("No such file"),
        "{said}"
    );
    let said = start(
        &Identity {
            key: own.certificate.clone(),
            ..own.clone()
        },
        &ca,
    );
    assert!(
        said.contains("`tls_key`") && said.contains("no private key"),
        "{said}"
    );
    let said = start(
        &Identity {
            certificate: own.key.clone(),
            ..own.clone()
        },
        &ca,
    );
    assert!(
        said.contains("`tls_cert`") && said.contains("no certificate"),
        "{said}"
    );
    let said = start(
        &Identity {
            key: certs.of("user-admin").key,
            ..own.clone()
        },
        &ca,
    );
    assert!(
        said.contains("user-admin.key cannot be used with the certificate"),
        "{said}"
    );
    let said = start(&own, &other.ca());
    assert!(said.contains("cannot be verified with the CA"), "{said}");
    let said = start(&certs.of("user-admin"), &ca);
    assert!(said.contains("is not valid for 127.0.0.1"), "{said}");
    let ours: &[&str] = &["annals://annals/node/127.0.0.1"];
    let web = Forged {
        common_name: "x",
        uris: ours,
        only_server: true,
        ..Forged::default()
    };
    let said = start(&certs.forge("web", &web), &ca);
    assert!(said.contains("serverAuth and clientAuth"), "{said}");
    let said = start(
        &certs.forge(
            "old",
            &Forged {
                common_name: "x",
                uris: ours,
                expired: true,
                ..Forged::default()
            },
        ),
        &ca,
    );
    assert!(said.contains("old.crt is valid from"), "{said}");
    let said = start(
        &certs.forge(
            "bare",
            &Forged {
                common_name: "x",
                ..Forged::default()
            },
        ),
        &ca,
    );
    assert!(said.contains("annals://annals/node/127.0.0.1"), "{said}");
    let file = |name| certs.path(name).to_str().expect("text").to_owned();
    let certificate = file("node-127.0.0.1.crt");
    let key = file("node-127.0.0.1.key");
    let said = rejected(&[
        "--listen",
        "127.0.0.1:1",
        "--node-address",
        "b.example:1",
        "--tls-cert",
        &certificate,
        "--tls-key",
        &key,
    ]);
    assert!(said.contains("is not valid for b.example"), "{said}");
    let said = rejected(&["--listen", "127.0.0.1:1", "--tls-cert", "c"]);
    assert!(said.contains("`tls_cert` and `tls_key`"), "{said}");
}

/// Starts three nodes over mutual TLS.
fn start_three() -> TestCluster {
    TestCluster::new(3).tls("admin").start()
}

/// Returns a connection string that finds the leader.
fn discovery_url(cluster: &TestCluster) -> String {
    let hosts: Vec<String> = cluster.ports().into_iter().map(address).collect();
    format!(
        "kurrentdb+discover://{}?tls=true&tlsCaFile={}&maxDiscoverAttempts=100",
        hosts.join(","),
        cluster.certs().ca().display()
    )
}

#[test]
fn three_nodes_work_over_mutual_tls_and_replace_their_leader() {
    let mut three = start_three();
    let leader = three.leader_among(&three.ports());
    for port in three.ports() {
        // A follower forwards if the client does not require the leader.
        append(&format!("{}&nodePreference=follower", three.url(port)), "s").exits(0);
        append(&three.url(port), "s").exits(0);
    }
    let follower = three.url(three.follower()) + "&nodePreference=follower";
    run(&["group", "create", "s", "g", "--server", &follower]).exits(0);
    run(&["group", "show", "s", "g", "--server", &follower]).exits(0);

    three.kill(leader);
    three.leader_among(&three.running());
    let everywhere = discovery_url(&three);
    eventually("an append without the old leader", || {
        (append(&everywhere, "s").code == 0).then_some(())
    });
    three.restart(leader);
    let hash = eventually("the returned node to catch up", || {
        let ran = run(&["cluster", "hash", "-o", "json", "--server", &everywhere]);
        (ran.code == 0)
            .then(|| ran.json())
            .filter(|hash| hash["position"].as_u64() >= Some(7))
    });
    assert_eq!(hash["equal"], true);
    // No node may run with --insecure.
    assert!(!three.logs().contains("INSECURE"));
}

/// Returns a client for a node's coordination service that uses this certificate.
async fn coordination(
    url: &str,
) -> Result<CoordinationClient<tonic::transport::Channel>, annals_client::Error> {
    Ok(CoordinationClient::new(
        Client::from_connection_string(url)
            .expect("valid")
            .channel()
            .await?,
    ))
}

async fn probe(url: &str) -> Result<pb::ProbeReply, Status> {
    let mut client = coordination(url)
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(client
        .probe(pb::ProbeRequest::default())
        .await?
        .into_inner())
}

/// Returns a request that claims to come from this member.
fn signed(to: &pb::ProbeReply, from: &pb::ProbeReply) -> Request<pb::GreetRequest> {
    let uuid = |bytes: &[u8]| Uuid::from_slice(bytes).expect("16 bytes").to_string();
    let mut request = Request::new(pb::GreetRequest {});
    let headers = [
        ("annals-cluster", uuid(&to.cluster)),
        ("annals-to", to.node.to_string()),
        ("annals-to-incarnation", uuid(&to.incarnation)),
        ("annals-from", from.node.to_string()),
        ("annals-from-incarnation", uuid(&from.incarnation)),
    ];
    for (name, value) in headers {
        request
            .metadata_mut()
            .insert(name, value.parse().expect("plain text"));
    }
    request
}

#[test]
fn only_nodes_may_call_what_nodes_say_to_each_other() {
    let three = start_three();
    let certs = three.certs();
    let port = three.first();
    let foreign = Certs::new("127.0.0.1", "admin");
    let forge = |name, uri: &str, expired| {
        certs.forge(
            name,
            &Forged {
                common_name: "x",
                uris: &[uri],
                expired,
                ..Forged::default()
            },
        )
    };
    let ours = "annals://annals/node/127.0.0.1";
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let denied = |what: &str, result: Result<pb::ProbeReply, Status>| {
            let status = result.expect_err(what);
            assert_eq!(status.code(), Code::PermissionDenied, "{what}: {status}");
            assert!(
                status
                    .message()
                    .contains("only nodes of the cluster `annals`"),
                "{what}: {status}"
            );
        };
        denied("no certificate", probe(&certs.url(port)).await);
        denied(
            "a user",
            probe(&certs.url_as(port, &certs.of("user-admin"))).await,
        );
        let other = forge("other", "annals://other/node/127.0.0.1", false);
        denied(
            "a node of another cluster",
            probe(&certs.url_as(port, &other)).await,
        );
        // These fail before a call can be made.
        for (what, own) in [
            ("expired", forge("expired", ours, true)),
            ("of another CA", foreign.of(NODE)),
        ] {
            let status = probe(&certs.url_as(port, &own)).await.expect_err(what);
            assert_ne!(status.code(), Code::PermissionDenied, "{what}: {status}");
        }
        let own = probe(&certs.url_as(port, &certs.of(NODE)))
            .await
            .expect("a node of this cluster");

        // A node may only speak for itself.
        let from = probe(&certs.url_as(three.ports()[1], &certs.of(NODE)))
            .await
            .expect("a node of this cluster");
        let elsewhere = forge("elsewhere", "annals://annals/node/elsewhere.example", false);
        let mut client = coordination(&certs.url_as(port, &elsewhere))
            .await
            .expect("a node, but which");
        let status = client
            .greet(signed(&own, &from))
            .await
            .expect_err("not that one");
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        assert!(status.message().contains("elsewhere.example"), "{status}");
        let mut client = coordination(&certs.url_as(port, &certs.of(NODE)))
            .await
            .expect("that one");
        let answer = client.greet(signed(&own, &from)).await;
        assert!(
            answer.as_ref().map_or_else(Status::code, |_| Code::Ok) != Code::PermissionDenied,
            "{answer:?}"
        );
    });
    let failed = metric(
        certs,
        port,
        "annals_tls_handshakes_failed_total{reason=\"failed\"}",
    );
    assert!(failed >= Some(2.0), "{failed:?}");
}

#[test]
fn nodes_find_a_place_where_clients_have_taken_all() {
    let certs = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one_with(&certs, place.path(), &["--set", "connections_max=3"]);
    let held: Vec<_> = std::iter::repeat_with(|| certs.connect(node.port))
        .take(3)
        .collect();
    assert!(held.iter().all(Option::is_some), "three places");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        probe(&certs.url_as(node.port, &certs.of(NODE)))
            .await
            .expect("a node has a place");
        for (who, url) in [
            ("nobody", certs.url(node.port)),
            ("a user", certs.url_as(node.port, &certs.of("user-admin"))),
        ] {
            let status = probe(&url).await.expect_err(who);
            assert_ne!(
                status.code(),
                Code::PermissionDenied,
                "{who} was served: {status}"
            );
        }
    });
    drop(held);
    certs.wait_ready(node.port);
}

#[test]
fn a_node_of_another_cluster_or_another_ca_cannot_join() {
    let certs = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one(&certs, place.path());
    let other = certs.forge(
        "other",
        &Forged {
            common_name: "x",
            uris: &["annals://other/node/127.0.0.1"],
            ..Forged::default()
        },
    );
    let foreign = Certs::new("127.0.0.1", "admin");
    for (what, ca, own, name) in [
        ("another cluster", certs.ca(), other, "other"),
        ("another CA", foreign.ca(), foreign.of(NODE), "annals"),
    ] {
        let port = free_ports(1);
        let place = directory();
        let data = place.path().join("data");
        let log = place.path().join("log");
        let _waiting = secure::serve(&ca, &own, port, &data, &log)
            .flag("--cluster-name", name)
            .spawn();
        eventually(what, || text(&log).contains("listening").then_some(()));
        let added = run(&[
            "cluster",
            "add",
            &format!("127.0.0.1:{port}"),
            "--server",
            &certs.url(node.port),
        ]);
        assert_ne!(added.code, 0, "{what}: {added:?}");
        let status = run(&[
            "cluster",
            "show",
            "-o",
            "json",
            "--server",
            &certs.url(node.port),
        ])
        .exits(0)
        .json();
        assert_eq!(status["nodes"].as_array().map(Vec::len), Some(1), "{what}");
    }
    // A node of this cluster can join.
    let port = free_ports(1);
    let place = directory();
    let data = place.path().join("data");
    let log = place.path().join("log");
    let _second = secure::serve(&certs.ca(), &certs.of(NODE), port, &data, &log).spawn();
    eventually("the second node", || {
        text(&log).contains("listening").then_some(())
    });
    run(&[
        "cluster",
        "add",
        &format!("127.0.0.1:{port}"),
        "--server",
        &certs.url(node.port),
    ])
    .exits(0);
    certs.wait_ready(port);
}

/// Replaces a certificate and its key, as when a mounted secret changes.
fn exchange(own: &Identity, new: &Identity) {
    fs::copy(&new.certificate, &own.certificate).expect("copied");
    fs::copy(&new.key, &own.key).expect("copied");
}

#[test]
fn certificates_are_exchanged_while_a_subscription_goes_on() {
    let certs = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one(&certs, place.path());
    let url = Account::Application.sign_in(&certs.url(node.port));
    let own = certs.of(NODE);
    append(&url, "s").exits(0);
    let mut tail = annals()
        .args([
            "stream", "tail", "s", "--from", "start", "-o", "json", "--limit", "3", "--server",
            &url,
        ])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut lines = BufReader::new(tail.stdout.take().expect("piped")).lines();
    lines.next().expect("the first event").expect("text");

    // A new certificate of the same CA.
    let first = certs.server_certificate(node.port).expect("shown");
    assert_eq!(first, secure::certificate_in(&own.certificate));
    let new = certs.forge(
        "new",
        &Forged {
            common_name: "new",
            uris: &["annals://annals/node/127.0.0.1"],
            ..Forged::default()
        },
    );
    exchange(&own, &new);
    let second = secure::certificate_in(&new.certificate);
    eventually("the new certificate", || {
        (certs.server_certificate(node.port)? == second).then_some(())
    });
    assert_ne!(first, second);
    append(&url, "s").exits(0);
    lines.next().expect("the second event").expect("text");

    // An invalid certificate: the old one stays in use, and each attempt to load the new one is
    // reported once.
    fs::write(&own.certificate, "nonsense").expect("written");
    let rejected = "annals_tls_reloads_total{result=\"rejected\"}";
    eventually("the rejection", || {
        metric(&certs, node.port, rejected).filter(|n| *n == 1.0)
    });
    signal(node.child.id(), "HUP");
    eventually("the rejection, asked again", || {
        metric(&certs, node.port, rejected).filter(|n| *n == 2.0)
    });
    assert_eq!(certs.server_certificate(node.port).expect("shown"), second);
    let log = text(&place.path().join("log"));
    assert_eq!(
        log.matches("the new certificates are invalid").count(),
        2,
        "{log}"
    );
    assert!(log.contains("node-127.0.0.1.crt"), "{log}");

    append(&url, "s").exits(0);
    lines.next().expect("the third event").expect("text");
    assert!(tail.wait().expect("our child").success());
    // The subscription was never opened again, so the connection survived.
    assert_eq!(
        metric(
            &certs,
            node.port,
            "annals_subscriptions_total{kind=\"stream\"}"
        ),
        Some(1.0)
    );
    assert_eq!(
        metric(&certs, node.port, "annals_tls_reloads_total{result=\"ok\"}"),
        Some(1.0)
    );
}

#[test]
fn a_ca_is_exchanged_by_way_of_both() {
    let certs = Certs::new("127.0.0.1", "admin");
    let next = Certs::new("127.0.0.1", "admin");
    let place = directory();
    let node = secure::one(&certs, place.path());
    let renewed = next.of("user-admin");
    assert_ne!(
        append(&certs.url_as(node.port, &renewed), "s").code,
        0,
        "of a CA that is not known yet"
    );
    fs::write(certs.ca(), text(&certs.ca()) + &text(&next.ca())).expect("written");
    eventually("both are known", || {
        (append(&certs.url_as(node.port, &renewed), "s").code == 0).then_some(())
    });
    // Now the node's own may come from the new one.
    exchange(&certs.of(NODE), &next.of(NODE));
    let own = secure::certificate_in(&next.of(NODE).certificate);
    eventually("the new certificate", || {
        (certs.server_certificate(node.port)? == own).then_some(())
    });
    fs::copy(next.ca(), certs.ca()).expect("copied");
    let before = certs.of("user-admin");
    eventually("the old one is not known any more", || {
        (append(&next.url_as(node.port, &before), "s").code != 0).then_some(())
    });
    append(&next.url_as(node.port, &renewed), "s").exits(0);
}

#[test]
fn a_users_certificate_is_what_its_account_may_do() {
    let certs = Certs::new("127.0.0.1", "admin,eve");
    let place = directory();
    let node = secure::one(&certs, place.path());
    let admin = certs.url_as(node.port, &certs.of("user-admin"));
    eventually("there is an administrator", || {
        run(&["user", "show", "admin", "--server", &admin])
            .code
            .eq(&0)
            .then_some(())
    });
    append(&admin, "s").exits(0);
    run(&["group", "create", "s", "group", "--server", &admin]).exits(0);
    let anonymous = certs.url(node.port);
    let ran = crate::support::run(&[
        "stream", "append", "s", "--type", "T", "--server", &anonymous,
    ]);
    assert!(ran.code != 0 && ran.err.contains("credentials"), "{ran:?}");
    let ran = append(&certs.url_as(node.port, &certs.of("user-eve")), "s");
    assert!(
        ran.code != 0 && ran.err.contains("credentials"),
        "there is no account eve: {ran:?}"
    );
    // Credentials take precedence over a certificate, even if they are wrong.
    let ran = append(&admin.replace("://", "://admin:wrong@"), "s");
    assert!(ran.code != 0 && ran.err.contains("credentials"), "{ran:?}");
}

#[test]
fn a_user_of_a_follower_is_the_same_at_the_leader() {
    let three = start_three();
    for port in three.ports() {
        let admin = three.certs().url_as(port, &three.certs().of("user-admin"));
        eventually("the administrator makes a group through any node", || {
            run(&[
                "group",
                "create",
                "s",
                &format!("group-{port}"),
                "--server",
                &admin,
            ])
            .code
            .eq(&0)
            .then_some(())
        });
        let nobody = crate::support::run(&["group", "ls", "--server", &three.url(port)]);
        assert!(
            nobody.code != 0 && nobody.err.contains("credentials"),
            "{nobody:?}"
        );
    }
}

#[test]
fn a_cluster_gets_a_new_ca_and_keeps_its_leader() {
    let mut three = start_three();
    three.leader_among(&three.ports());
    let term = three.status(three.first()).expect("answers")["term"].clone();
    let next = Certs::new("127.0.0.1", "admin");
    let taken = |three: &TestCluster, times: f64| {
        for port in three.ports() {
            eventually("the new files are in use", || {
                metric(
                    three.certs(),
                    port,
                    "annals_tls_reloads_total{result=\"ok\"}",
                )
                .filter(|n| *n >= times)
            });
        }
        append(&discovery_url(three), "s").exits(0);
    };
    fs::write(
        three.certs().ca(),
        text(&three.certs().ca()) + &text(&next.ca()),
    )
    .expect("written");
    taken(&three, 1.0);
    exchange(&three.certs().of(NODE), &next.of(NODE));
    taken(&three, 2.0);
    fs::copy(next.ca(), three.certs().ca()).expect("copied");
    taken(&three, 3.0);
    assert_eq!(
        three.status(three.first()).expect("answers")["term"],
        term,
        "nobody had a reason to vote"
    );
    // All connections of this node are opened again.
    let follower = three.follower();
    three.kill(follower);
    three.restart(follower);
    append(&three.url(follower), "s").exits(0);
}

#[test]
fn a_node_certificate_is_an_administrator_through_every_node() {
    let three = start_three();
    three.certs().make(&["--user", "eve"]).exits(0);
    let named_like_a_node = Forged {
        common_name: "$node",
        ..Forged::default()
    };
    let impostor = three.certs().forge("impostor", &named_like_a_node);
    for port in three.ports() {
        // Without a preference for the leader, a follower forwards appends and relays group calls.
        let url_as =
            |identity: &Identity| three.certs().url_as(port, identity) + "&nodePreference=random";
        let node = url_as(&three.certs().of(NODE));
        let group = format!("group-{port}");
        append(&node, "s").exits(0);
        eventually("the node creates a group", || {
            let ran = run(&["group", "create", "s", &group, "--server", &node]);
            (ran.code == 0).then_some(())
        });

        // The leader sees a node certificate on the relayed calls of these callers too.
        for other in [
            three.url(port) + "&nodePreference=random",
            url_as(&three.certs().of("user-eve")),
            url_as(&impostor),
            node.replace("://", "://admin:wrong@"),
        ] {
            let ran = crate::support::run(&["group", "create", "s", "stolen", "--server", &other]);
            assert!(
                ran.code != 0 && ran.err.contains("credentials"),
                "{other}: {ran:?}"
            );
        }
    }

    let node = three.certs().url_as(three.first(), &three.certs().of(NODE));
    run(&["stream", "delete", "s", "--yes", "--server", &node]).exits(0);
    eventually("the audit trail names the node", || {
        let entries = run(&["stream", "read", "$audit", "-o", "json", "--server", &node]).lines();
        entries.into_iter().find(|entry| {
            entry["data"]["who"] == "$node" && entry["data"]["act"] == "streams:delete"
        })
    });
}

/// Returns the options for a public certificate.
fn public_options(public: &Identity) -> [String; 4] {
    [
        "--set".to_owned(),
        format!("tls_public_cert={}", public.certificate.display()),
        "--set".to_owned(),
        format!("tls_public_key={}", public.key.display()),
    ]
}

#[test]
fn the_public_certificate_serves_only_its_own_names_and_is_never_trusted() {
    let certs = Certs::new("127.0.0.1", "admin");
    // `annals cluster certs` would add the name localhost, which is the public name here.
    let only_address = Forged {
        uris: &["annals://annals/node/127.0.0.1"],
        ..Forged::default()
    };
    certs.forge(NODE, &only_address);
    let public_ca = Certs::new("localhost", "admin");
    let public = public_ca.of("node-localhost");
    let place = directory();
    let options = public_options(&public);
    let node = secure::one_with(
        &certs,
        place.path(),
        &options.each_ref().map(String::as_str),
    );
    let by_name = |url: String| url.replace("127.0.0.1:", "localhost:");
    let public_url = by_name(public_ca.url(node.port));

    // The name selects the certificate.
    append(&public_url, "s").exits(0);
    append(&certs.url(node.port), "s").exits(0);
    append(&by_name(certs.url(node.port)), "s").exits(5);
    let expiry = "annals_tls_certificate_expiry_timestamp_seconds{file=\"public\"}";
    assert!(metric(&certs, node.port, expiry).is_some());

    // Clients authenticate only with certificates of the cluster's CA.
    let url_as = |identity: &Identity| by_name(public_ca.url_as(node.port, identity));
    append(&url_as(&certs.of("user-admin")), "s").exits(0);
    assert_ne!(append(&url_as(&public_ca.of("user-admin")), "s").code, 0);
    assert_ne!(append(&url_as(&public), "s").code, 0);

    // Invalid files keep the old public certificate, and do not block the node certificate.
    fs::write(&public.key, "").expect("written");
    let rejected = "annals_tls_reloads_total{result=\"rejected\"}";
    eventually("the files are rejected", || {
        metric(&certs, node.port, rejected).filter(|count| *count >= 1.0)
    });
    let renewed = certs.forge("renewed", &only_address);
    exchange(&certs.of(NODE), &renewed);
    eventually("the node certificate is renewed", || {
        let presented = certs.server_certificate(node.port)?;
        (presented == secure::certificate_in(&renewed.certificate)).then_some(())
    });
    append(&public_url, "s").exits(0);

    // Valid files replace it.
    let next_ca = Certs::new("localhost", "admin");
    exchange(&public, &next_ca.of("node-localhost"));
    eventually("the public certificate is renewed", || {
        (append(&by_name(next_ca.url(node.port)), "s").code == 0).then_some(())
    });
}

#[test]
fn a_public_certificate_that_cannot_be_presented_is_reported() {
    let certs = Certs::new("127.0.0.1,a.example", "admin");
    let start = |public: &Identity| {
        let Identity { certificate, key } = certs.of(NODE);
        let certificate = certificate.display().to_string();
        let key = key.display().to_string();
        let listen = format!("127.0.0.1:{}", free_ports(1));
        let options = public_options(public);
        let mut arguments = vec![
            "--listen",
            &listen,
            "--tls-cert",
            &certificate,
            "--tls-key",
            &key,
        ];
        arguments.extend(options.iter().map(String::as_str));
        rejected(&arguments)
    };
    let said = start(&certs.forge("only-address", &Forged::default()));
    assert!(said.contains("contains no DNS name"), "{said}");
    let said = start(&Identity {
        key: certs.of(NODE).key,
        ..certs.of("node-a.example")
    });
    assert!(
        said.contains("cannot be used with the certificate"),
        "{said}"
    );
}

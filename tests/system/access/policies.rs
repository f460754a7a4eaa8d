//! Permissions by prefix, on nodes with TLS and accounts.

use std::fs;

use serde_json::{Value, json};

use crate::support::secure::Certs;
use crate::support::{CommandOutput, TestCluster, eventually, run, run_with_input};

const PASSWORD: &str = "the-password-of-all";

const GUIDE: &str = include_str!("../../../docs/guides/permissions.md");

/// A cluster whose accounts all have the same password.
struct Fixture {
    nodes: TestCluster,
}

impl Fixture {
    /// Starts nodes, and creates accounts with one group each.
    fn start(size: u16, accounts: &[(&str, &str)]) -> Fixture {
        let nodes = TestCluster::new(size)
            .tls("admin")
            .admin_password(PASSWORD)
            .start();
        let cluster = Fixture { nodes };
        for (login, group) in accounts {
            let create = format!("user create {login} --group {group} --password-stdin");
            cluster.feed("admin", &create, PASSWORD).exits(0);
        }
        cluster
    }

    fn url(&self, port: u16, login: &str) -> String {
        self.nodes.url_as(port, (login, PASSWORD))
    }

    /// Runs a command whose arguments are separated by spaces.
    fn run(&self, login: &str, command: &str) -> CommandOutput {
        run_at(&self.url(self.nodes.first(), login), command)
    }

    fn feed(&self, login: &str, command: &str, input: &str) -> CommandOutput {
        let server = self.url(self.nodes.first(), login);
        let mut arguments: Vec<&str> = command.split(' ').collect();
        arguments.extend(["--server", &server]);
        run_with_input(&arguments, input)
    }

    fn apply(&self, document: &str) -> CommandOutput {
        self.feed("admin", "auth policy apply - -o json", document)
    }

    /// Asserts that a command is denied, and that the error names the cause.
    #[track_caller]
    fn denies(&self, login: &str, command: &str, cause: &str) {
        let denied = self.run(login, command).exits(1);
        let is_explained = denied.err.contains("access denied") && denied.err.contains(cause);
        assert!(is_explained, "{command}: {denied:#?}");
    }
}

fn run_at(server: &str, command: &str) -> CommandOutput {
    let mut arguments: Vec<&str> = command.split(' ').collect();
    arguments.extend(["--server", server]);
    run(&arguments)
}

fn append(stream: &str) -> String {
    format!("stream append {stream} --type T --data {{}}")
}

/// A document in which one account has every permission on `order-…`.
fn owned_by(login: &str) -> String {
    let owner = [login];
    let policy = json!({"$r": owner, "$w": owner, "$d": owner, "$mr": owner, "$mw": owner});
    let rule = json!({"startsWith": "order-", "policy": "orders"});
    json!({"streamPolicies": {"orders": policy}, "streamRules": [rule]}).to_string()
}

/// Starts a node with the document and the accounts of the guide, and one order.
fn cluster_of_the_guide() -> Fixture {
    let accounts = [
        ("shop", "orders"),
        ("billing", "billing-team"),
        ("report", "readers"),
        ("worker", "$connectors"),
        ("olga", "$ops"),
    ];
    let cluster = Fixture::start(1, &accounts);
    let (_, rest) = GUIDE.split_once("```json\n").expect("an example");
    let (document, _) = rest.split_once("```").expect("the example ends");
    cluster.apply(document).exits(0);
    cluster.run("shop", &append("order-1")).exits(0);
    cluster
}

#[test]
fn the_example_of_the_guide_gives_each_caller_its_streams_and_names_the_cause_of_a_denial() {
    let cluster = cluster_of_the_guide();
    let rule = r#"the rule for "order-" (policy "order-streams") does not grant"#;
    let default = r#"the default policy "closed" does not grant"#;

    // The application owns its streams and nothing else.
    let retention = r#"stream meta set order-1 {"$maxCount":9} --yes"#;
    cluster.run("shop", retention).exits(0);
    cluster.denies("shop", &append("invoice-1"), default);
    cluster.denies("shop", "log read", r#"the rule for "$all""#);
    cluster.denies("billing", &append("order-1"), &format!("{rule} $w"));
    cluster.denies("billing", &append("$$order-1"), &format!("{rule} $mw"));

    // The connector reads the log and writes its own streams. The operator reads nothing.
    cluster.run("worker", &append("payment-1")).exits(0);
    cluster.run("worker", "log read").exits(0);
    cluster.denies("worker", "stream read $policies", "is reserved");
    cluster.run("olga", "cluster show").exits(0);
    cluster.denies("olga", "stream read order-1", &format!("{rule} $r"));

    // The application also owns its event types.
    let foreign = "stream append payment-1 --type OrderPaid --data {}";
    cluster.denies("worker", foreign, r#"the rule for "$et-Order""#);
    for (login, index, code) in [
        ("shop", "$et-OrderPaid", 0),
        ("worker", "$et-OrderPaid", 1),
        ("worker", "$et-T", 0),
    ] {
        let check = format!("auth check {login} write {index}");
        cluster.run(login, &check).exits(code);
    }

    // An index shows the read model only what it may read.
    for (login, stream) in [("shop", "order-1"), ("admin", "payment-1")] {
        let paid = format!("stream append {stream} --type OrderPaid --data {{}}");
        cluster.run(login, &paid).exits(0);
    }
    for index in ["$ce-order", "$et-OrderPaid"] {
        let read_index = format!("stream read {index} --resolve-links -o json");
        let shown = cluster.run("report", &read_index).exits(0);
        assert!(shown.out.contains("order-1"), "{shown:#?}");
        assert!(!shown.out.contains("payment-1"), "{shown:#?}");
    }

    // The revisions of the other indexes would count the events of other teams.
    for index in ["$et-T", "$bc-1", "$ce-payment", "$streams"] {
        cluster.denies("report", &format!("stream read {index}"), default);
    }

    // A rule gives the tags with a prefix to their owner.
    for (tag, code) in [("order:7", 0), ("payment:7", 1)] {
        let check = format!("auth check shop write $tag-{tag}");
        cluster.run("admin", &check).exits(code);
    }

    // The explanation is the one in the guide, and in the audit trail.
    let explained = cluster.run("admin", "auth check billing write order-1");
    let explained = explained.exits(1).out;
    assert!(explained.starts_with("denied: ") && GUIDE.contains(&explained));
    let why = json!(format!("{rule} $w"));
    eventually("the denial is audited", || {
        let entries = cluster.run("admin", "stream read $audit -o json").lines();
        entries
            .into_iter()
            .find(|entry| entry["data"]["why"] == why)
    });

    // Other names of a stream follow its rule.
    for name in ["$at-1@order-1", "$load-s@order-1", "$snapshot-s@order-1"] {
        let check = format!("auth check report read {name} -o json");
        let answer = cluster.run("report", &check).exits(0).json();
        assert_eq!(answer["source"], "policy", "{name}");
    }
    let server_stream = "auth check admin write $holds";
    cluster.run("admin", server_stream).exits(1);
    cluster.denies(
        "report",
        "auth check shop read order-1",
        "permissions:check",
    );
}

#[test]
fn the_example_of_the_guide_covers_consumer_groups_and_projections() {
    let cluster = cluster_of_the_guide();

    // The owner manages the groups of its category, and the listed account consumes.
    let create = "group create $ce-order invoicing --resolve-links";
    cluster.denies("billing", create, "does not grant $manage");
    cluster.run("shop", create).exits(0);
    cluster.denies("shop", "group create $ce-orderbook g", "not in $ops");
    let consume = "group consume $ce-order invoicing --limit 1";
    cluster.denies("report", consume, "does not grant $consume");
    let consumed = cluster.run("billing", consume).exits(0);
    assert!(consumed.out.contains("order-1"), "{consumed:#?}");
    let check = "auth check billing consume $ce-order --group invoicing";
    cluster.run("admin", check).exits(0);

    // A denial does not reveal that a group has its own list of consumers.
    let list = "$persistentsubscription-$ce-order::listed-consumers";
    let set_list = format!(r#"stream meta set {list} {{"$acl":{{"$r":"shop"}}}}"#);
    cluster.run("admin", &set_list).exits(0);
    for (login, cause) in [("report", "the rule for"), ("billing", "the list of")] {
        let check = format!("auth check {login} consume $ce-order --group listed");
        let denied = cluster.run("admin", &check).exits(1);
        assert!(denied.out.contains(cause), "{denied:#?}");
    }
    let delete = "group delete $ce-order invoicing --yes";
    cluster.run("shop", delete).exits(0);

    // Only the owner of a prefix creates projections there, and it creates none elsewhere.
    let script = "fromCategory('order').when({T: () => ({seen: true})})";
    let create = |login: &str, name: &str| {
        cluster.feed(login, &format!("projection create {name} --file -"), script)
    };
    let open_to_olga = r#"stream meta set $ce-draft {"$acl":{"$r":"olga"}}"#;
    cluster.run("admin", open_to_olga).exits(0);
    let squat = "projection create order-totals --file -";
    let readable = "fromCategory('draft').when({T: () => ({seen: true})})";
    let squatted = cluster.feed("olga", squat, readable).exits(1);
    assert!(squatted.err.contains("grant $manage"), "{squatted:#?}");
    assert!(squatted.err.contains("order-totals"), "{squatted:#?}");
    let elsewhere = create("shop", "totals").exits(1);
    assert!(
        elsewhere.err.contains("not in $deployers"),
        "{elsewhere:#?}"
    );

    // The name is checked before the script, whose checks can depend on the projection that has the name.
    let unchecked = cluster.feed("olga", squat, "not a script").exits(1);
    assert!(unchecked.err.contains("grant $manage"), "{unchecked:#?}");
    create("shop", "order-totals").exits(0);

    let state = "projection state order-totals";
    eventually("the reader sees the state", || {
        let state = cluster.run("report", state);
        state.out.contains("seen").then_some(())
    });
    cluster.denies("billing", state, "projections:read");
    cluster.denies("billing", "stream read $projections-order-totals", "$r");
    let disable = "projection pause order-totals";
    cluster.denies("report", disable, "projections:disable");
    cluster.run("shop", disable).exits(0);
}

/// Only a real node runs the script that emits the streams.
#[test]
fn a_deletion_that_is_denied_after_its_first_stream_is_no_rejection() {
    let cluster = Fixture::start(1, &[("ann", "$deployers")]);
    let undeletable = r#"stream meta set ledger-1 {"$acl":{"$d":"$admins"}}"#;
    cluster.run("admin", undeletable).exits(0);
    cluster.run("ann", &append("order-1")).exits(0);
    let script =
        "fromStream('order-1').when({T() {emit('ledger-1', 'C', {}); emit('copy-1', 'C', {});}})";
    let create = "projection create copier --emit --track-emitted-streams --file -";
    cluster.feed("ann", create, script).exits(0);
    let has_copy = || cluster.run("ann", "stream read copy-1").code == 0;
    eventually("the events are emitted", || has_copy().then_some(()));

    let delete = "projection delete copier --emitted-streams --yes";
    let failed = cluster.run("ann", delete);
    assert!(failed.err.contains("at least in part"), "{failed:#?}");
    assert!(!has_copy());

    // The second attempt deletes nothing, so it is a rejection.
    let denied = cluster.run("ann", delete).exits(1);
    assert!(!denied.err.contains("at least in part"), "{denied:#?}");
}

#[test]
fn a_write_that_would_not_change_permissions_as_it_seems_to_is_rejected() {
    let cluster = Fixture::start(1, &[("ann", "staff"), ("bob", "staff")]);
    let old_acl = r#"stream meta set order-1 {"$acl":{"$w":"bob"}}"#;
    cluster.run("admin", old_acl).exits(0);

    // Applying is idempotent, and does not overwrite another change.
    let first = cluster.apply(&owned_by("ann")).exits(0).json();
    assert_eq!(first, json!({"changed": true, "revision": 0}));
    let shown = cluster.run("admin", "auth policy show").exits(0).out;
    let again = cluster.apply(&shown).exits(0).json();
    assert_eq!(again, json!({"changed": false, "revision": 0}));
    let stale = "auth policy apply - --expected-revision 7";
    cluster.feed("admin", stale, &owned_by("bob")).exits(4);

    let shadowed = owned_by("bob").replace(
        r#""streamRules":["#,
        r#""streamRules":[{"startsWith":"o","policy":"orders"},"#,
    );
    let imported = json!({"id": "6f1c1f0e-3c1b-4a52-9d53-0b7c1d2e4a10", "stream": "$policies", "type": "$policy-updated", "data": {}});
    let run = |command: &str| cluster.run("admin", command);
    for (rejected, cause) in [
        (
            cluster.apply(&shadowed),
            "rule 2 (\"order-\") never applies",
        ),
        (run(&append("$policies")), "$policy-updated"),
        (
            cluster.feed(
                "admin",
                "log import --system --file -",
                &format!("{imported}\n"),
            ),
            "missing field `streamPolicies`",
        ),
        (run("stream delete $policies --yes"), "auth policy delete"),
        (
            run(r#"stream meta set $policies {"$tb":9} --yes"#),
            "auth policy delete",
        ),
        (run(&old_acl.replace("bob", "eve")), "would have no effect"),
    ] {
        let is_explained = rejected.code != 0 && rejected.err.contains(cause);
        assert!(is_explained, "{cause}: {rejected:#?}");
    }

    // The first document is still in force, and the ACL that it overrides can be sent back.
    run(old_acl).exits(0);
    cluster.run("ann", &append("order-1")).exits(0);
    cluster.denies("bob", &append("order-1"), "the rule for");

    run("auth policy delete --yes").exits(0);
    cluster.run("bob", &append("order-1")).exits(0);
    cluster.denies("ann", &append("order-1"), "the $acl of the stream");
}

#[test]
fn defaults_that_seem_stricter_than_the_default_policy_are_rejected() {
    let cluster = Fixture::start(1, &[("ann", "staff"), ("bob", "staff")]);
    let mut document: Value = serde_json::from_str(&owned_by("ann")).expect("JSON");
    document["defaultStreamRules"] = json!({"userStreams": "orders", "systemStreams": "orders"});
    cluster.apply(&document.to_string()).exits(0);
    let set_defaults = |login: &str, defaults: Value| {
        let command = format!("stream append $settings --type T --data {defaults}");
        cluster.run(login, &command)
    };

    for kind in ["$userStreamAcl", "$systemStreamAcl"] {
        let closed = json!({kind: {"$r": "$admins"}});
        let rejected = set_defaults("admin", closed.clone()).exits(1);
        assert!(rejected.err.contains("grants $r to ann"), "{rejected:#?}");
        let denied = set_defaults("bob", closed).exits(1);
        assert!(denied.err.contains("access denied"), "{denied:#?}");
    }

    // Equal defaults keep the streams closed when the document is removed.
    set_defaults("admin", json!({"$userStreamAcl": {"$w": "ann"}})).exits(0);
    cluster.run("admin", "auth policy delete --yes").exits(0);
    cluster.run("ann", &append("cart-1")).exits(0);
    cluster.denies("bob", &append("cart-1"), "$settings");
}

#[test]
fn no_append_through_a_lagging_follower_uses_a_replaced_rule() {
    let mut cluster = Fixture::start(3, &[("ann", "staff"), ("bob", "staff")]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");

    for round in 0..3 {
        // The follower knows the rule for Ann, and has an open connection from her.
        cluster.apply(&owned_by("ann")).exits(0);
        let follower = cluster.nodes.follower();
        let ann = runtime.block_on(connect(cluster.nodes.certs(), follower, "ann"));
        let event = || vec![annals_client::NewEvent::new("T", true, "{}")];
        let any = annals_client::Expected::Any;
        let before = runtime.block_on(ann.append("order-1", any, event()));
        assert_eq!(before.expect("she owns it").revision, Some(round));

        // The change is acknowledged without the follower.
        let admin = cluster.url(cluster.nodes.leader(), "admin");
        cluster.nodes.pause(follower);
        let arguments = ["auth", "policy", "apply", "-", "--server", &admin];
        run_with_input(&arguments, &owned_by("bob")).exits(0);

        // The append is sent before the follower resumes, so it competes with the change.
        let late = event();
        let denial = runtime.block_on(async {
            let mut attempt = Box::pin(ann.append("order-1", any, late.clone()));
            let early = tokio::time::timeout(SEND_TIME, &mut attempt).await;
            assert!(early.is_err(), "a stopped node responded: {early:?}");
            cluster.nodes.resume(follower);
            let mut result = attempt.await;
            while result.as_ref().is_err_and(|error| error.is_retryable()) {
                result = ann.append("order-1", any, late.clone()).await;
            }
            result.expect_err("she no longer owns it")
        });
        assert!(denial.to_string().contains("the rule for"), "{denial}");
    }
}

/// The time that a request gets to reach a stopped node. If it is too short, the test is only weaker.
const SEND_TIME: std::time::Duration = std::time::Duration::from_millis(200);

/// Returns a client that uses only the node on this port.
async fn connect(certs: &Certs, port: u16, login: &str) -> annals_client::Client {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

    let ca = Certificate::from_pem(fs::read(certs.ca()).expect("a file"));
    let endpoint = Endpoint::from_shared(format!("https://127.0.0.1:{port}")).expect("an address");
    let endpoint = endpoint.tls_config(ClientTlsConfig::new().ca_certificate(ca));
    let channel = endpoint.expect("a CA").connect().await.expect("connected");

    let basic = BASE64_STANDARD.encode(format!("{login}:{PASSWORD}"));
    let mut headers = tonic::metadata::MetadataMap::new();
    let authorization = format!("Basic {basic}").parse().expect("ASCII");
    headers.insert("authorization", authorization);
    annals_client::Client::on_channel(channel, headers)
}

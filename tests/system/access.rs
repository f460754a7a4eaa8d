//! Accounts and permissions on real nodes with authentication, tested through the command line.

mod account_streams;
mod declared;
mod keys;
mod lifetimes;
mod mistakes;
mod policies;
mod run_as;
mod tokens;
mod web;

use std::fs;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use crate::support::{
    CommandOutput, Running, Serve, TestCluster, eventually, free_ports, http, run, run_with_input,
    wait_ready,
};

const ADMIN: (&str, &str) = ("admin", "first-password");

/// Nodes with authentication, and the commands that the tests run as different accounts.
struct Fixture {
    cluster: TestCluster,
    /// The node to which commands go.
    first: u16,
}

impl Fixture {
    /// Starts `count` nodes of one cluster, with or without a given administrator's password.
    fn start(count: u16, given: bool) -> Fixture {
        let mut cluster = TestCluster::new(count).own_accounts();
        if given {
            cluster = cluster.admin_password(&format!("{}\n", ADMIN.1));
        }
        Fixture::of(cluster.start())
    }

    fn of(cluster: TestCluster) -> Fixture {
        Fixture {
            first: cluster.first(),
            cluster,
        }
    }

    fn url(&self, port: u16, who: Option<(&str, &str)>) -> String {
        match who {
            Some(credentials) => self.cluster.url_as(port, credentials),
            None => self.cluster.url(port),
        }
    }

    fn run(&self, who: Option<(&str, &str)>, arguments: &[&str]) -> CommandOutput {
        run(&[arguments, &["--server", &self.url(self.first, who)]].concat())
    }

    /// Runs a command as the administrator, whose account exists shortly after the node is ready.
    fn admin(&self, arguments: &[&str]) -> CommandOutput {
        eventually("the administrator is there", || {
            self.run(Some(ADMIN), &["user", "show", "admin"])
                .code
                .eq(&0)
                .then_some(())
        });
        self.run(Some(ADMIN), arguments).exits(0)
    }

    fn create(&self, login: &str, password: &str, more: &[&str]) {
        self.admin(&["user", "ls"]);
        let server = self.url(self.first, Some(ADMIN));
        let arguments = [
            &[
                "user",
                "create",
                login,
                "--password-stdin",
                "--server",
                &server,
            ],
            more,
        ]
        .concat();
        run_with_input(&arguments, &format!("{password}\n")).exits(0);
    }

    fn append(&self, who: (&str, &str), stream: &str) -> CommandOutput {
        self.run(
            Some(who),
            &["stream", "append", stream, "--type", "T", "--data", "{}"],
        )
    }

    /// Returns the events of the audit stream in order.
    fn audited(&self) -> Vec<serde_json::Value> {
        let events = self.run(Some(ADMIN), &["stream", "read", "$audit", "-o", "json"]);
        events
            .lines()
            .into_iter()
            .map(|event| event["data"].clone())
            .collect()
    }
}

#[test]
fn without_credentials_nothing_is_told_and_with_wrong_ones_neither() {
    let nodes = Fixture::start(1, true);
    nodes.admin(&["stream", "append", "s-1", "--type", "T", "--data", "{}"]);
    for arguments in [
        &["stream", "read", "s-1"][..],
        &["stream", "append", "s-1", "--type", "T", "--data", "{}"],
        &["stream", "delete", "s-1", "--yes"],
        &["log", "read"],
        &["log", "tail", "--limit", "1"],
        &["stream", "ls"],
        &["group", "ls"],
        &["group", "create", "s-1", "g"],
        &["user", "ls"],
        &["user", "show", "admin"],
        &["cluster", "add", "127.0.0.1:1"],
        &["node", "log-level", "debug"],
        &["node", "logs"],
    ] {
        let ran = nodes.run(None, arguments);
        assert!(
            ran.code != 0 && ran.err.contains("credentials") && ran.out.is_empty(),
            "{arguments:?}: {ran:#?}"
        );
        let ran = nodes.run(Some(("admin", "wrong")), arguments);
        assert!(
            ran.code != 0 && ran.err.contains("credentials") && ran.out.is_empty(),
            "{arguments:?}: {ran:#?}"
        );
    }
    for open in ["/ping", "/info", "/gossip", "/livez", "/readyz", "/metrics"] {
        assert_eq!(
            http(nodes.first, "GET", open, &[])
                .expect("answered")
                .status,
            200,
            "{open}"
        );
    }
    for closed in ["/stats", "/stats/proc"] {
        let rejected = http(nodes.first, "GET", closed, &[]).expect("answered");
        assert_eq!(rejected.status, 401, "{closed}");
        assert!(
            rejected.head.contains("www-authenticate: Basic"),
            "{}",
            rejected.head
        );
    }
}

#[test]
fn the_first_administrators_password_is_drawn_and_left_for_the_operator() {
    let nodes = Fixture::start(1, false);
    let file = nodes.cluster.data(nodes.first).join("admin-password");
    let password = eventually("there is a password", || fs::read_to_string(&file).ok());
    let who = Some(("admin", password.trim()));
    eventually("it is the administrator's", || {
        nodes.run(who, &["user", "ls"]).code.eq(&0).then_some(())
    });
    let changeit = nodes.run(Some(("admin", "changeit")), &["user", "ls"]);
    assert!(
        changeit.err.contains("credentials"),
        "no default password: {changeit:#?}"
    );
}

#[test]
fn a_password_file_that_holds_none_stops_the_start() {
    let directory = tempfile::tempdir().expect("a directory");
    let missing = format!(
        "admin_password_file={}",
        directory.path().join("none").display()
    );
    let data = directory.path().join("data");
    let data = data.to_str().expect("text");
    let ran = run(&[
        "serve",
        "--listen",
        "127.0.0.1:1",
        "--data",
        data,
        "--set",
        &missing,
    ]);
    let listen = run(&[
        "serve",
        "--listen",
        "127.0.0.1:0",
        "--data",
        data,
        "--set",
        &missing,
    ])
    .exits(2);
    assert!(
        listen.err.contains("admin_password_file") || ran.err.contains("admin_password_file"),
        "{listen:#?}"
    );
    assert!(!Path::new(data).exists(), "nothing was touched");
}

#[test]
fn accounts_have_the_permissions_that_the_lists_give_them() {
    let nodes = Fixture::start(1, true);
    let ann = ("ann", "anns");
    let bob = ("bob", "bobs");
    nodes.create(
        ann.0,
        ann.1,
        &["--group", "sales", "--full-name", "Ann Example"],
    );
    nodes.create(bob.0, bob.1, &[]);

    nodes.append(ann, "order-1").exits(0);
    nodes
        .run(Some(bob), &["stream", "read", "order-1"])
        .exits(0);
    for arguments in [
        &["log", "read"][..],
        &["stream", "read", "$settings"],
        &["user", "show", "ann"],
    ] {
        assert!(
            nodes
                .run(Some(bob), arguments)
                .err
                .contains("access denied"),
            "{arguments:?}"
        );
    }
    nodes.run(Some(ann), &["user", "show", "ann"]).exits(0);

    let acl = r#"{"$acl":{"$r":["sales"],"$w":"ann","$d":[],"$mw":"ann"}}"#;
    nodes
        .run(Some(ann), &["stream", "meta", "set", "order-1", acl])
        .exits(0);
    for arguments in [
        &["stream", "read", "order-1"][..],
        &["stream", "append", "order-1", "--type", "T", "--data", "{}"],
        &["stream", "meta", "set", "order-1", "{}"],
        &["stream", "delete", "order-1", "--yes"],
    ] {
        let ran = nodes.run(Some(bob), arguments);
        assert!(
            ran.code == 1 && ran.err.contains("access denied"),
            "{arguments:?}: {ran:#?}"
        );
    }
    nodes.append(ann, "order-1").exits(0);
    assert!(
        nodes
            .run(Some(ann), &["stream", "delete", "order-1", "--yes"])
            .err
            .contains("access denied")
    );
    nodes.admin(&["stream", "read", "order-1"]);

    let seen = |who| {
        nodes
            .run(Some(who), &["stream", "ls", "-o", "json"])
            .exits(0)
            .out
    };
    assert!(seen(ann).contains("order-1") && !seen(bob).contains("order-1"));

    // A link to an event that the user may not read leads nowhere.
    nodes.append(bob, "links").exits(0);
    let link = [
        "stream",
        "append",
        "links",
        "--type",
        "$>",
        "--data",
        "0@order-1",
        "--binary",
    ];
    assert!(nodes.run(Some(bob), &link).err.contains("access denied"));
    nodes.run(Some(ann), &link).exits(0);
    let resolved = |who| {
        let read = nodes
            .run(
                Some(who),
                &["stream", "read", "links", "--resolve-links", "-o", "json"],
            )
            .exits(0);
        read.lines()
            .iter()
            .filter(|event| event["stream"] == "order-1")
            .count()
    };
    assert_eq!((resolved(ann), resolved(bob)), (1, 0));

    // The defaults, for streams without an access list of their own.
    let settings =
        r#"{"$userStreamAcl":{"$r":"sales","$w":"$all"},"$systemStreamAcl":{"$r":"sales"}}"#;
    let append = [
        "stream",
        "append",
        "$settings",
        "--type",
        "update",
        "--data",
    ];
    nodes.admin(&[&append[..], &[settings]].concat());
    let ignored = nodes.run(
        Some(ADMIN),
        &[&append[..], &[r#"{"userStreamAcl":{"$r":"$all"}}"#]].concat(),
    );
    assert!(
        ignored.code != 0 && ignored.err.contains("unknown key `userStreamAcl`"),
        "{}",
        ignored.err
    );
    nodes
        .run(Some(ann), &["log", "read", "--limit", "1"])
        .exits(0);
    nodes.append(bob, "order-2").exits(0);
    let denied = nodes.run(Some(bob), &["stream", "read", "order-2"]).err;
    assert!(
        denied.contains("the account \"bob\" has no permission to streams:read on \"order-2\""),
        "{denied}"
    );

    let audited = eventually("the denials are told", || {
        let audited = nodes.audited();
        let told = |act: &str, on: &str| {
            audited.iter().any(|act_of| {
                act_of["act"] == act
                    && act_of["on"] == on
                    && act_of["who"] == "bob"
                    && act_of["decision"] == "denied"
            })
        };
        (told("streams:read", "order-2") && told("streams:write", "order-1")).then_some(audited)
    });
    let created: Vec<_> = audited
        .iter()
        .filter(|act| act["act"] == "users:create")
        .collect();
    assert_eq!(created.len(), 2, "those that somebody made");
    assert!(created.iter().all(|act| act["who"] == "admin"
        && act["from"] == "127.0.0.1"
        && act["decision"] == "allowed"));
    assert!(
        audited
            .iter()
            .any(|act| act["act"] == "streams:metadataWrite" && act["on"] == "$settings")
    );
    let text = serde_json::to_string(&audited).expect("JSON");
    assert!(
        !text.contains("anns") && !text.contains("argon2") && !text.contains(ADMIN.1),
        "secrets are not told"
    );
}

/// Returns the streams named `order-…` that these events lead to.
fn orders(read: &CommandOutput) -> Vec<String> {
    let stream = |event: &serde_json::Value| match event["dataBase64"].as_str() {
        Some(link) if event["type"] == "$>" => {
            let link =
                String::from_utf8(BASE64_STANDARD.decode(link).expect("base64")).expect("text");
            link.split_once('@')
                .expect("a number and a stream")
                .1
                .to_owned()
        }
        _ => event["stream"].as_str().expect("a stream").to_owned(),
    };
    read.lines()
        .iter()
        .map(stream)
        .filter(|stream| stream.starts_with("order-"))
        .collect()
}

/// With authentication, as on a development node without it, a read model on a category works. It
/// shows the events that its account may read.
#[test]
fn an_index_shows_to_each_account_what_it_may_read() {
    let nodes = Fixture::start(1, true);
    let ann = ("ann", "anns");
    let bob = ("bob", "bobs");
    nodes.create(ann.0, ann.1, &[]);
    nodes.create(bob.0, bob.1, &[]);
    for stream in [
        "order-secret",
        "order-secret",
        "order-open",
        "order-secret",
        "order-open",
    ] {
        nodes.append(ann, stream).exits(0);
    }
    nodes
        .run(
            Some(ann),
            &[
                "stream",
                "meta",
                "set",
                "order-secret",
                r#"{"$acl":{"$r":"ann"}}"#,
            ],
        )
        .exits(0);
    let link = [
        "stream",
        "append",
        "order-links",
        "--type",
        "$>",
        "--data",
        "0@order-secret",
        "--binary",
    ];
    nodes.run(Some(ann), &link).exits(0);

    let tail = [
        "stream",
        "tail",
        "$ce-order",
        "--from",
        "start",
        "--limit",
        "2",
    ];
    for (index, mine, his) in [("$ce-order", 6, 2), ("$et-T", 5, 2), ("$streams", 3, 1)] {
        for more in [
            &[][..],
            &["--resolve-links"],
            &["--backwards"],
            &["--limit", "10"],
        ] {
            let arguments = [&["stream", "read", index, "-o", "json"], more].concat();
            let read = |who| orders(&nodes.run(Some(who), &arguments).exits(0));
            assert_eq!(read(ann).len(), mine, "{arguments:?}: {:?}", read(ann));
            assert_eq!(read(bob), vec!["order-open"; his], "{arguments:?}");
        }
    }
    let followed = nodes.run(Some(bob), &tail).exits(0);
    assert!(
        !followed.out.contains("secret") && followed.out.contains("order-open"),
        "{}",
        followed.out
    );
    assert!(
        nodes
            .run(None, &["stream", "read", "$ce-order"])
            .err
            .contains("credentials"),
        "without an account"
    );

    // An index may have an access list of its own.
    nodes.admin(&[
        "stream",
        "meta",
        "set",
        "$ce-order",
        r#"{"$acl":{"$r":"ann"}}"#,
    ]);
    nodes
        .run(Some(ann), &["stream", "read", "$ce-order"])
        .exits(0);
    assert!(
        nodes
            .run(Some(bob), &["stream", "read", "$ce-order"])
            .err
            .contains("access denied")
    );
}

#[test]
fn an_account_that_is_disabled_or_has_another_password_is_nobody_also_in_running_calls() {
    let nodes = Fixture::start(1, true);
    let ann = ("ann", "anns");
    nodes.create(ann.0, ann.1, &[]);
    nodes.append(ann, "s").exits(0);
    let url = nodes.url(nodes.first, Some(ann));
    let follow = |limit: &str| {
        let mut command = crate::support::annals();
        command.args([
            "stream", "tail", "s", "--from", "end", "--limit", limit, "--server", &url,
        ]);
        command
            .stderr(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .expect("runs")
    };
    let mut following = follow("100");
    let metrics = || {
        http(nodes.first, "GET", "/metrics", &[])
            .expect("answered")
            .body
    };
    eventually("she follows", || {
        metrics()
            .contains("annals_subscriptions_active{kind=\"stream\"} 1")
            .then_some(())
    });
    nodes.admin(&["user", "disable", "ann"]);
    assert!(nodes.append(ann, "s").err.contains("credentials"));
    nodes.admin(&["stream", "append", "s", "--type", "T", "--data", "{}"]);
    let ended = eventually("she does not follow any more", || {
        following.try_wait().expect("our child")
    });
    assert!(!ended.success());
    let said = CommandOutput::from_output(&following.wait_with_output().expect("ended"));
    assert!(
        said.out.is_empty() && said.err.contains("credentials"),
        "{said:#?}"
    );

    nodes.admin(&["user", "enable", "ann"]);
    nodes.append(ann, "s").exits(0);
    let server = nodes.url(nodes.first, Some(ADMIN));
    run_with_input(
        &[
            "user",
            "password",
            "ann",
            "--password-stdin",
            "--server",
            &server,
        ],
        "other\n",
    )
    .exits(0);
    assert!(nodes.append(ann, "s").err.contains("credentials"));
    nodes.append(("ann", "other"), "s").exits(0);
    nodes.admin(&["user", "delete", "ann", "--yes"]);
    assert!(
        nodes
            .append(("ann", "other"), "s")
            .err
            .contains("credentials")
    );
    nodes.run(Some(ADMIN), &["user", "show", "ann"]).exits(3);

    let own = nodes.run(Some(ADMIN), &["user", "disable", "admin"]);
    assert!(
        own.code == 1 && own.err.contains("your own permissions"),
        "{own:#?}"
    );
}

#[test]
fn accounts_and_permissions_hold_on_every_node_and_outlive_the_leader() {
    let mut nodes = Fixture::start(3, true);
    let ann = ("ann", "anns");
    let bob = ("bob", "bobs");
    nodes.create(ann.0, ann.1, &[]);
    nodes.create(bob.0, bob.1, &[]);
    nodes.append(ann, "s").exits(0);
    nodes.admin(&[
        "stream",
        "meta",
        "set",
        "s",
        r#"{"$acl":{"$r":"ann","$w":"ann"}}"#,
    ]);
    let ports: Vec<u16> = (nodes.first..nodes.first + 3).collect();
    let on = |port: u16, who, arguments: &[&str]| {
        run(&[arguments, &["--server", &nodes.url(port, Some(who))]].concat())
    };
    let append = ["stream", "append", "s", "--type", "T", "--data", "{}"];
    for port in &ports {
        on(*port, ann, &append).exits(0);
        assert!(
            on(*port, bob, &append).err.contains("access denied"),
            "{port}"
        );
        eventually("the node knows", || {
            on(*port, bob, &["stream", "read", "s"])
                .err
                .contains("access denied")
                .then_some(())
        });
        on(*port, ann, &["stream", "read", "s"]).exits(0);
    }
    let status = on(ports[0], ADMIN, &["cluster", "show", "-o", "json"])
        .exits(0)
        .json();
    let members = status["nodes"].as_array().expect("nodes");
    let leader = members
        .iter()
        .find(|node| node["role"] == "leader")
        .and_then(|node| node["address"].as_str());
    let leader: u16 = leader
        .and_then(|address| address.rsplit(':').next()?.parse().ok())
        .expect("a leader");
    nodes.cluster.kill(leader);
    let left: Vec<u16> = ports
        .iter()
        .copied()
        .filter(|port| *port != leader)
        .collect();
    let on = |port: u16, who, arguments: &[&str]| {
        run(&[arguments, &["--server", &nodes.url(port, Some(who))]].concat())
    };
    eventually("somebody leads", || {
        std::thread::sleep(Duration::from_millis(100));
        on(left[0], ann, &append).code.eq(&0).then_some(())
    });
    for port in left {
        assert!(on(port, bob, &append).err.contains("access denied"));
        on(port, ADMIN, &["user", "show", "bob"]).exits(0);
    }
}

#[test]
fn a_consumer_needs_its_permission_on_every_node() {
    let nodes = Fixture::start(3, true);
    let ann = ("ann", "anns-password");
    nodes.create(ann.0, ann.1, &[]);
    let group = ["$ce-order", "a::b"];
    nodes.admin(&[&["group", "create"], &group[..], &["--resolve-links"]].concat());

    // Two of the three nodes relay their consumers to the leader.
    for port in nodes.first..nodes.first + 3 {
        let url = format!("{}&nodePreference=random", nodes.url(port, Some(ann)));
        let consume = [&["group", "consume"], &group[..], &["--server", &url]].concat();
        nodes.admin(&["stream", "append", "order-1", "--type", "T", "--data", "{}"]);
        let denied = run(&[&consume[..], &["--limit", "1"]].concat());
        assert!(denied.code != 0 && denied.out.is_empty(), "{denied:#?}");

        nodes.admin(&[&["group", "consumers"], &group[..], &["--set", "ann,sales"]].concat());
        let shown = nodes
            .admin(&[&["group", "consumers"], &group[..], &["-o", "json"]].concat())
            .json();
        assert_eq!(shown["allowed"], serde_json::json!(["ann", "sales"]));
        let child = crate::support::annals()
            .args(&consume)
            .stdout(std::process::Stdio::piped())
            .spawn()
            .expect("runs");
        let mut consumer = Running::new(child, port);
        let output = consumer.child.stdout.as_mut().expect("a pipe");
        std::io::Read::read_exact(output, &mut [0]).expect("she receives an event");

        nodes.admin(&[&["group", "consumers"], &group[..], &["--reset"]].concat());
        let ended = eventually("she is disconnected", || {
            consumer.child.try_wait().expect("our child")
        });
        assert!(!ended.success());
    }
}

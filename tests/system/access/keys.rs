//! Service accounts and API keys.

use annals_client::{Client, Cursor, Error, Expected, Item, NewEvent, Source, Subscription};
use tokio::runtime::Runtime;
use tonic::transport::{Certificate, Channel, ClientTlsConfig};

use super::web::{any_file_contains, basic, exchange, sign_in, with_session};
use super::*;
use crate::support::{WAIT_TIMEOUT, address, get};

/// A key that was created through the command line.
struct Key {
    id: String,
    secret: String,
}

impl Key {
    fn of(created: &CommandOutput) -> Key {
        let created = created.json();
        let field = |name: &str| created[name].as_str().expect("a string").to_owned();
        Key {
            id: field("id"),
            secret: field("secret"),
        }
    }

    fn create(nodes: &Fixture, login: &str, more: &[&str]) -> Key {
        Key::of(&nodes.admin(&[&["user", "key", "create", login, "-o", "json"], more].concat()))
    }

    /// Returns the random part that must never be stored or logged.
    fn canary(&self) -> &str {
        self.secret.rsplit('_').next().expect("a secret")
    }
}

/// Returns a client that uses only this node of a cluster with TLS, whatever its role is.
async fn client_of(cluster: &TestCluster, port: u16, credentials: (&str, &str)) -> Client {
    let ca = Certificate::from_pem(fs::read(cluster.certs().ca()).expect("a file"));
    let endpoint = Channel::from_shared(format!("https://{}", address(port))).expect("a URL");
    let endpoint = endpoint.tls_config(ClientTlsConfig::new().ca_certificate(ca));
    let channel = endpoint
        .expect("a valid CA")
        .connect()
        .await
        .expect("connected");
    let mut headers = tonic::metadata::MetadataMap::new();
    let encoded = BASE64_STANDARD.encode(format!("{}:{}", credentials.0, credentials.1));
    headers.insert(
        "authorization",
        format!("Basic {encoded}").parse().expect("ASCII"),
    );
    Client::on_channel(channel, headers)
}

fn client(url: &str) -> Client {
    Client::from_connection_string(url).expect("a valid connection string")
}

async fn append(client: &Client, stream: &str) -> Result<(), Error> {
    let events = vec![NewEvent::new("T", true, "{}")];
    client
        .append(stream, Expected::Any, events)
        .await
        .map(|_| ())
}

async fn subscribe(client: &Client, stream: &str) -> Subscription {
    let source = Source::Stream {
        name: stream.to_owned(),
        from: Cursor::Start,
        resolve_links: false,
    };
    client.subscribe(source).await.expect("subscribed")
}

async fn next_revision(subscription: &mut Subscription) -> Result<u64, Error> {
    let next_event = async {
        loop {
            if let Item::Event(resolved) = subscription.next().await? {
                return Ok(resolved.event.expect("not a link").revision);
            }
        }
    };
    let next = tokio::time::timeout(WAIT_TIMEOUT, next_event).await;
    next.expect("an event or an error")
}

#[track_caller]
fn assert_rejected(ran: &CommandOutput, message: &str) {
    assert!(ran.code != 0 && ran.err.contains(message), "{ran:#?}");
}

#[test]
fn keys_rotate_through_a_follower_and_a_revoked_one_appends_nothing_even_if_the_follower_lags() {
    let mut cluster = TestCluster::new(3)
        .tls("ann")
        .admin_password(ADMIN.1)
        .log_level("info,annals_access=trace,annals_log=trace")
        .start();
    let follower = cluster.follower();
    let server = format!(
        "{}&nodePreference=leader",
        cluster.admin_url(cluster.leader())
    );
    let admin = |arguments: &[&str]| run(&[arguments, &["--server", &server]].concat()).exits(0);
    let runtime = Runtime::new().expect("a runtime");
    let create = ["user", "key", "create", "shop", "-o", "json"];
    admin(&["user", "create", "shop", "--service"]);

    // A key works on the follower as soon as the leader has acknowledged it.
    let old = Key::of(&admin(&create));
    let old_client = runtime.block_on(client_of(&cluster, follower, ("shop", &old.secret)));
    runtime
        .block_on(append(&old_client, "s"))
        .expect("appended");
    let mut old_subscription = runtime.block_on(subscribe(&old_client, "s"));
    assert_eq!(
        runtime.block_on(next_revision(&mut old_subscription)).ok(),
        Some(0)
    );

    // A second key does not disturb the first.
    let keys = runtime
        .block_on(client_of(&cluster, follower, ADMIN))
        .keys();
    let created = runtime
        .block_on(keys.create("shop", "", None))
        .expect("created");
    let new = Key {
        id: created.key.id,
        secret: created.secret,
    };
    let new_client = runtime.block_on(client_of(&cluster, follower, ("shop", &new.secret)));
    runtime
        .block_on(append(&old_client, "s"))
        .expect("appended");
    assert_eq!(
        runtime.block_on(next_revision(&mut old_subscription)).ok(),
        Some(1)
    );
    let mut new_subscription = runtime.block_on(subscribe(&new_client, "t"));

    // The follower is frozen during the revocation, and finds an append waiting when it resumes.
    cluster.pause(follower);
    admin(&["user", "key", "revoke", "shop", &old.id]);
    let late = runtime.spawn(async move { append(&old_client, "late").await });
    std::thread::sleep(Duration::from_millis(100));
    cluster.resume(follower);
    let late = runtime.block_on(late).expect("no panic");
    assert!(matches!(late, Err(Error::Unauthenticated)), "{late:?}");

    // Only the calls with the revoked key end.
    runtime
        .block_on(append(&new_client, "s"))
        .expect("appended");
    runtime
        .block_on(append(&new_client, "t"))
        .expect("appended");
    let ended = runtime.block_on(next_revision(&mut old_subscription));
    assert!(matches!(ended, Err(Error::Unauthenticated)), "{ended:?}");
    assert_eq!(
        runtime.block_on(next_revision(&mut new_subscription)).ok(),
        Some(0)
    );

    // The audit trail names the keys. No file of any node has their secrets.
    let log = admin(&["log", "read", "-o", "json"]).out;
    assert!(
        log.contains(&format!("removed the key {}", old.id)),
        "{log}"
    );
    assert!(!log.contains("\"late\""), "{log}");
    assert!(any_file_contains(&cluster.path(""), old.id.as_bytes()));
    for key in [old, new] {
        assert!(!log.contains(key.canary()));
        assert!(!any_file_contains(
            &cluster.path(""),
            key.canary().as_bytes()
        ));
    }
}

#[test]
fn a_key_is_rejected_after_its_expiry_and_the_metrics_warn_before() {
    let nodes = Fixture::start(1, true);
    nodes.admin(&["user", "create", "shop", "--service"]);
    let brief = Key::create(&nodes, "shop", &["--expires", "1s"]);
    let soon = Key::create(&nodes, "shop", &["--expires", "13d"]);
    Key::create(&nodes, "shop", &["--expires", "15d"]);
    Key::create(&nodes, "shop", &[]);

    eventually("one key has expired, and one will soon", || {
        let metrics = get(nodes.first, "/metrics").body;
        let lines = [
            "annals_api_keys_expired 1\n",
            "annals_api_keys_expiring 1\n",
        ];
        lines
            .iter()
            .all(|line| metrics.contains(line))
            .then_some(())
    });
    assert_rejected(&nodes.append(("shop", &brief.secret), "s"), "credentials");
    nodes.append(("shop", &soon.secret), "s").exits(0);
    eventually("the reason is audited", || {
        let entries = nodes.audited();
        entries
            .iter()
            .any(|entry| entry["why"] == "the API key has expired")
            .then_some(())
    });
}

#[test]
fn the_key_of_an_administrator_creates_no_credentials() {
    let nodes = Fixture::start(1, true);
    nodes.create("ann", "a-long-password", &[]);
    let key = Key::create(&nodes, "admin", &[]);
    let with_key = ("admin", key.secret.as_str());
    let provider = nodes.cluster.path("corp.toml");
    let definition = "name = 'corp'\n[oidc]\nissuer = 'http://127.0.0.1:1'\naudience = 'annals'\n\
        [groups]\nall = ['$admins']\n";
    fs::write(&provider, definition).expect("written");

    // It is an administrator in other respects.
    nodes.run(Some(with_key), &["user", "ls"]).exits(0);
    nodes.append(with_key, "$mine").exits(0);

    let raw_append = [
        "stream",
        "append",
        "$user-eve",
        "--type",
        "$User",
        "--data",
        "{}",
    ];
    for arguments in [
        &["user", "key", "create", "admin"][..],
        &["user", "key", "create", "ann"],
        &["user", "create", "eve", "--service"],
        &["user", "create", "eve", "--password-stdin"],
        &["user", "password", "ann", "--password-stdin"],
        &["user", "update", "ann", "--group", "$admins"],
        &["user", "enable", "ann"],
        &["user", "delegates", "admin", "sales"],
        &[
            "auth",
            "provider",
            "apply",
            provider.to_str().expect("UTF-8"),
        ],
        &raw_append,
        &["stream", "delete", "$user-ann", "--yes"],
    ] {
        assert_rejected(
            &nodes.run(Some(with_key), arguments),
            "an API key cannot change",
        );
    }

    // It is accepted by the HTTP API, but starts no console session.
    let header = basic(with_key);
    let read = exchange(
        nodes.first,
        "localhost",
        "/api/streams/$mine",
        &[&header],
        "",
    );
    assert_eq!(read.status, 200, "{read:?}");
    let form = format!("token=t&login=admin&password={}", key.secret);
    let cookie = ["cookie: annals-token=t"];
    let signed_in = exchange(nodes.first, "localhost", "/sign-in", &cookie, &form);
    assert!(!signed_in.head.contains("annals-session="), "{signed_in:?}");
}

#[test]
fn keys_follow_the_life_of_their_account() {
    let nodes = Fixture::start(1, true);
    nodes.create("ann", "a-long-password", &[]);
    nodes.admin(&["user", "create", "shop", "--service"]);
    let key = Key::create(&nodes, "ann", &[]);
    let with_key = ("ann", key.secret.as_str());
    let set_password = |login: &str, password: &str| {
        let server = nodes.url(nodes.first, Some(ADMIN));
        run_with_input(
            &[
                "user",
                "password",
                login,
                "--password-stdin",
                "--server",
                &server,
            ],
            password,
        )
    };

    // A key belongs to one account. Keys and passwords cannot be confused.
    assert_rejected(&nodes.append(("shop", &key.secret), "s"), "credentials");
    assert_rejected(&nodes.append(("shop", "guess"), "s"), "credentials");
    assert_rejected(&set_password("shop", "a-long-password"), "has no password");
    assert_rejected(&set_password("ann", &key.secret), "form of an API key");

    nodes.admin(&["user", "update", "ann", "--group", "sales"]);
    set_password("ann", "another-password").exits(0);
    nodes.append(with_key, "s").exits(0);

    nodes.admin(&["user", "disable", "ann"]);
    assert_rejected(&nodes.append(with_key, "s"), "credentials");
    nodes.admin(&["user", "enable", "ann"]);
    nodes.append(with_key, "s").exits(0);

    nodes.admin(&["user", "delete", "ann", "--yes"]);
    nodes.create("ann", "a-long-password", &[]);
    assert_rejected(&nodes.append(with_key, "s"), "credentials");

    // An account can revoke its own key, also by its full text, but cannot create one.
    let ann = Some(("ann", "a-long-password"));
    let own = Key::create(&nodes, "ann", &[]);
    nodes
        .run(ann, &["user", "key", "revoke", "ann", &own.secret])
        .exits(0);
    assert_rejected(&nodes.append(("ann", &own.secret), "s"), "credentials");
    assert_rejected(&nodes.run(ann, &["user", "key", "create", "ann"]), "denied");
}

#[test]
fn concurrent_creations_lose_no_key_and_their_number_is_bounded() {
    let nodes = Fixture::start(1, true);
    nodes.admin(&["user", "create", "shop", "--service"]);
    let runtime = Runtime::new().expect("a runtime");
    let keys = client(&nodes.url(nodes.first, Some(ADMIN))).keys();
    for _ in 0..4 {
        let creations = (0..4).map(|_| keys.create("shop", "", None));
        runtime
            .block_on(futures::future::try_join_all(creations))
            .expect("created");
    }
    let listed = runtime.block_on(keys.list("shop")).expect("listed");
    assert_eq!(listed.keys.len(), 16);
    let another = nodes.run(Some(ADMIN), &["user", "key", "create", "shop"]);
    assert_rejected(&another, "at most 16 keys");
}

#[test]
fn the_console_shows_a_new_key_once_and_changes_of_keys_end_no_session() {
    let nodes = Fixture::start(1, true);
    let session = sign_in(nodes.first, ADMIN);
    let cookie = format!("cookie: annals-token=t; __Host-annals-session={session}");
    let send = |path: &str, form: &str| {
        exchange(
            nodes.first,
            "localhost",
            path,
            &[&cookie, "accept: text/html"],
            form,
        )
    };
    let between = |text: &str, before: &str, after: &str| {
        let (_, rest) = text.split_once(before).expect("the page has it");
        rest.split(after).next().expect("a value").to_owned()
    };

    let form = "token=t&login=admin&days=1";
    let preview = send("/actions/create-key", form).body;
    let digest = between(&preview, "name=\"previewed\" value=\"", "\"");
    let confirmed = format!("{form}&previewed={digest}&seen=&confirm=true");
    let secret = between(
        &send("/actions/create-key", &confirmed).body,
        "<pre>",
        "</pre>",
    );
    nodes.append(("admin", &secret), "s").exits(0);

    // Reloading the page creates no second key, and the list has no secret.
    assert_eq!(send("/actions/create-key", &confirmed).status, 400);
    let listed = nodes
        .admin(&["user", "key", "ls", "admin", "-o", "json"])
        .lines();
    assert_eq!(listed.len(), 1);
    let id = listed[0]["id"].as_str().expect("an id");
    let page = send("/users/admin/keys", "").body;
    assert!(page.contains(id) && !page.contains(&secret), "{page}");

    nodes.admin(&["user", "key", "revoke", "admin", id]);
    assert_eq!(with_session(nodes.first, &session, "/users", ""), 200);

    // Any other change ends the session, and a later change of keys does not revive it.
    nodes.admin(&["user", "update", "admin", "--full-name", "Other"]);
    Key::create(&nodes, "admin", &[]);
    assert_ne!(with_session(nodes.first, &session, "/users", ""), 200);
}

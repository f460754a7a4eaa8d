//! A cluster with authentication, and its accounts.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use annals_client::{Client, Item, Query, Recorded, Resolved};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use crate::support::{
    CommandOutput, HttpResponse, TestCluster, WAIT_TIMEOUT, address, eventually, run,
    run_with_input,
};

pub(crate) const ADMIN: Account = Account { login: "admin" };
pub(crate) const ANN: Account = Account { login: "ann" };
pub(crate) const BOB: Account = Account { login: "bob" };
/// An operator.
pub(crate) const OLGA: Account = Account { login: "olga" };

/// The password of every account.
const PASSWORD: &str = "a-long-password";

#[derive(Clone, Copy)]
pub(crate) struct Account {
    pub(crate) login: &'static str,
}

impl Account {
    pub(crate) fn url(self, port: u16) -> String {
        let login = self.login;
        format!("kurrentdb://{login}:{PASSWORD}@127.0.0.1:{port}?tls=false")
    }

    /// Returns a client that uses only this node, and reads linearizably.
    pub(crate) fn client(self, port: u16) -> Client {
        Client::on_channel(channel(port), self.headers()).linearizable()
    }

    pub(crate) fn headers(self) -> MetadataMap {
        let mut headers = MetadataMap::new();
        headers.insert("authorization", self.basic().parse().expect("ASCII"));
        headers
    }

    /// Sends a request as HTTP/1.0, so that the response has no chunks. With a body it is a POST.
    pub(crate) fn http(self, port: u16, path: &str, body: &str) -> HttpResponse {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let request = format!(
            "{method} {path} HTTP/1.0\r\nhost: localhost\r\nauthorization: {}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            self.basic(),
            body.len()
        );
        let mut stream = TcpStream::connect(address(port)).expect("the node listens");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("valid");
        stream.write_all(request.as_bytes()).expect("sent");

        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        let (head, body) = response.split_once("\r\n\r\n").expect("a response");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        HttpResponse {
            status: status.expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    fn basic(self) -> String {
        let credentials = BASE64_STANDARD.encode(format!("{}:{PASSWORD}", self.login));
        format!("Basic {credentials}")
    }
}

/// A cluster that has all accounts.
pub(crate) struct Fixture {
    pub(crate) cluster: TestCluster,
}

impl Fixture {
    /// Starts the nodes with these options, and creates all accounts.
    pub(crate) fn start(count: u16, options: &[&str]) -> Fixture {
        let cluster = TestCluster::new(count)
            .admin_password(PASSWORD)
            .options(options)
            .log_level("warn")
            .start();

        let server = ADMIN.url(cluster.first());
        eventually("the administrator exists", || {
            let listed = run(&["user", "ls", "--server", &server]);
            (listed.code == 0).then_some(())
        });
        for (account, groups) in [(ANN, &[][..]), (BOB, &[]), (OLGA, &["--group", "$ops"])] {
            let create = ["user", "create", account.login, "--password-stdin"];
            let arguments = [&create[..], groups, &["--server", &server]].concat();
            run_with_input(&arguments, PASSWORD).exits(0);
        }
        Fixture { cluster }
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, account: Account, arguments: &[&str]) -> CommandOutput {
        run(&[arguments, &["--server", &account.url(self.cluster.first())]].concat()).exits(0)
    }

    /// Appends an event of type `T`.
    #[track_caller]
    pub(crate) fn append(&self, account: Account, stream: &str) {
        let append = ["stream", "append", stream, "--type", "T", "--data", "{}"];
        self.run(account, &append);
    }

    /// Stops the nodes and verifies their files. Returns the dump of each.
    pub(crate) fn stop_and_verify(&mut self) -> Vec<Vec<Value>> {
        for port in self.cluster.ports() {
            assert_eq!(self.cluster.terminate(port), Some(0));
        }
        let mut dumps = Vec::new();
        for port in self.cluster.ports() {
            let data = self.cluster.data(port);
            let verified = run(&["node", "verify", "--data", text(&data), "--dump", "-"]).exits(0);
            dumps.push(verified.lines());
        }
        dumps
    }
}

pub(crate) fn channel(port: u16) -> Channel {
    let endpoint = Channel::from_shared(format!("http://127.0.0.1:{port}"));
    endpoint.expect("a valid URL").connect_lazy()
}

pub(crate) async fn read_resolved(client: &Client, query: Query) -> Vec<Resolved> {
    let mut reading = client.events().read(&query).await.expect("a read");
    let mut events = Vec::new();
    while let Some(item) = reading.next().await.expect("a response") {
        if let Item::Event(resolved) = item {
            events.push(*resolved);
        }
    }
    events
}

/// Reads without resolving links.
pub(crate) async fn read(client: &Client, query: Query) -> Vec<Recorded> {
    let events = read_resolved(client, query).await.into_iter();
    events
        .map(|resolved| resolved.event.expect("an event"))
        .collect()
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

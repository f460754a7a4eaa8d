//! A cluster with authentication, and its accounts.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::path::{Path, PathBuf};

use annals_client::{Client, Item, Query, Recorded, Resolved};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use crate::support::{
    CommandOutput, HttpResponse, Running, Serve, WAIT_TIMEOUT, address, eventually, free_ports,
    run, run_with_input, spawn_cluster, wait_ready,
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

/// The nodes of one cluster, on consecutive ports.
pub(crate) struct Nodes {
    processes: Vec<Running>,
    pub(crate) first: u16,
    count: u16,
    directory: tempfile::TempDir,
}

impl Nodes {
    /// Starts the nodes with these options, and creates all accounts.
    pub(crate) fn start(count: u16, options: &[&str]) -> Nodes {
        let directory = tempfile::tempdir().expect("a directory");
        let password_file = directory.path().join("password");
        fs::write(&password_file, PASSWORD).expect("written");
        let first = free_ports(count);
        let processes = spawn_cluster(first..first + count, |port| {
            let data = directory.path().join(port.to_string());
            let mut node = Serve::new(port, data).admin_password_file(&password_file);
            for option in options {
                node = node.set(option);
            }
            node.log_level("warn").kill_on_drop()
        });
        let nodes = Nodes {
            processes,
            first,
            count,
            directory,
        };
        for port in nodes.ports() {
            wait_ready(port);
        }

        let server = ADMIN.url(first);
        eventually("the administrator exists", || {
            let listed = run(&["user", "ls", "--server", &server]);
            (listed.code == 0).then_some(())
        });
        for (account, groups) in [(ANN, &[][..]), (BOB, &[]), (OLGA, &["--group", "$ops"])] {
            let create = ["user", "create", account.login, "--password-stdin"];
            let arguments = [&create[..], groups, &["--server", &server]].concat();
            run_with_input(&arguments, PASSWORD).exits(0);
        }
        nodes
    }

    pub(crate) fn ports(&self) -> Range<u16> {
        self.first..self.first + self.count
    }

    /// Returns a path in the temporary directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the port of a node that is not the leader.
    pub(crate) fn follower(&self) -> u16 {
        let status = self.run(ADMIN, &["cluster", "status", "-o", "json"]).json();
        let members = status["nodes"].as_array().expect("a list");
        let leader = members.iter().find(|node| node["id"] == status["leader"]);
        let leader_address = &leader.expect("a leader")["address"];
        let follower = self.ports().find(|port| *leader_address != address(*port));
        follower.expect("there are several nodes")
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, account: Account, arguments: &[&str]) -> CommandOutput {
        run(&[arguments, &["--server", &account.url(self.first)]].concat()).exits(0)
    }

    /// Appends an event of type `T`.
    #[track_caller]
    pub(crate) fn append(&self, account: Account, stream: &str) {
        let append = ["stream", "append", stream, "--type", "T", "--data", "{}"];
        self.run(account, &append);
    }

    /// Stops the nodes and verifies their files. Returns the dump of each.
    pub(crate) fn stop_and_verify(&mut self) -> Vec<Vec<Value>> {
        for process in self.processes.drain(..) {
            assert_eq!(process.terminate(), Some(0));
        }
        let mut dumps = Vec::new();
        for port in self.ports() {
            let data = self.path(&port.to_string());
            let verified = run(&["verify", "--data", text(&data), "--dump", "-"]).exits(0);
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

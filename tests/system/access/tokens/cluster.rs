//! Nodes with TLS, accounts and an `auth_secrets_dir`, and requests to them that are never retried.

use std::fs;
use std::io::{Read as _, Write as _};
use std::ops::Range;
use std::path::PathBuf;

use annals_client::Client;
use annals_proto::annals::v1;
use annals_proto::annals::v1::identities_client::IdentitiesClient;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tokio::runtime::Runtime;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::support::secure::{self, Certs};
use crate::support::{
    CommandOutput, HttpResponse, Running, Serve, eventually, free_ports, run, spawn_cluster,
};

const PASSWORD: &str = "first-password";

pub(super) struct Cluster {
    processes: Vec<Running>,
    /// The port of the first node. Commands go there.
    pub(super) first: u16,
    voters: u16,
    options: Vec<String>,
    pub(super) runtime: Runtime,
    certs: Certs,
    directory: tempfile::TempDir,
}

impl Cluster {
    pub(super) fn start(voters: u16, options: &[&str]) -> Cluster {
        let mut cluster = Cluster {
            processes: Vec::new(),
            first: free_ports(voters),
            voters,
            options: options.iter().map(|option| (*option).to_owned()).collect(),
            runtime: Runtime::new().expect("a runtime"),
            certs: Certs::new("127.0.0.1", "admin"),
            directory: tempfile::tempdir().expect("a directory"),
        };
        fs::write(cluster.path("password"), PASSWORD).expect("written");
        fs::create_dir(cluster.path("secrets")).expect("created");
        cluster.restart();
        cluster
    }

    /// Kills all nodes, and starts the voters again.
    pub(super) fn restart(&mut self) {
        self.processes.clear();
        self.processes = spawn_cluster(self.ports(), |port| self.serve(port));
        for port in self.ports() {
            self.certs.wait_ready(port);
        }
    }

    /// Adds an empty replica that listens on `port`, and that the other nodes reach at `address`.
    pub(super) fn add_replica(&mut self, port: u16, address: &str) {
        let replica = self.serve(port).flag("--node-address", address);
        let replica = replica.args(["--replica"]).join([self.first]);
        self.processes.push(replica.spawn());
        self.certs.wait_ready(port);
    }

    /// Returns the ports of the voters.
    pub(super) fn ports(&self) -> Range<u16> {
        self.first..self.first + self.voters
    }

    /// Creates or replaces a file in `auth_secrets_dir` atomically.
    pub(super) fn write_secret(&self, name: &str, content: &str) {
        fs::write(self.path("next"), content).expect("written");
        fs::rename(self.path("next"), self.path("secrets").join(name)).expect("renamed");
    }

    /// Returns the log of all nodes.
    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).expect("a log")
    }

    pub(super) fn metrics(&self) -> String {
        self.certs.get(self.first, "/metrics").body
    }

    /// Runs a command as the administrator. It must succeed.
    #[track_caller]
    pub(super) fn admin(&self, arguments: &[&str]) -> CommandOutput {
        self.try_admin(arguments).exits(0)
    }

    pub(super) fn try_admin(&self, arguments: &[&str]) -> CommandOutput {
        run(&[arguments, &["--server", &self.admin_url()]].concat())
    }

    /// Stores a provider, and returns its problem.
    pub(super) fn apply(&self, definition: &str) -> Option<String> {
        let identities = self.admin_client().identities();
        let applied = self.runtime.block_on(identities.apply_provider(definition));
        applied.expect("a valid definition").problem
    }

    /// Makes the first node fetch the keys of its providers, and returns the first one's problem.
    pub(super) fn refresh(&self) -> Option<String> {
        let identities = self.admin_client().identities();
        let providers = self.runtime.block_on(identities.providers());
        providers.expect("listed").remove(0).problem
    }

    /// Returns the author of each event in a stream.
    pub(super) fn authors(&self, stream: &str) -> Vec<String> {
        let events = self.read(stream);
        let authors = events.iter().map(|event| event["createdBy"].as_str());
        authors
            .map(|name| name.expect("an author").to_owned())
            .collect()
    }

    pub(super) fn audit_trail(&self) -> Vec<Value> {
        let events = self.read("$audit");
        events.iter().map(|event| event["data"].clone()).collect()
    }

    /// Returns a new connection to a node.
    pub(super) fn channel(&self, port: u16) -> Channel {
        let client = Client::from_connection_string(&self.certs.url(port)).expect("valid");
        self.runtime.block_on(client.channel()).expect("connected")
    }

    pub(super) fn who_am_i(
        &self,
        port: u16,
        authorization: &str,
    ) -> Result<v1::WhoAmIReply, Status> {
        self.runtime
            .block_on(who_am_i(self.channel(port), authorization))
    }

    /// Returns the code with which the first node responds to a token.
    pub(super) fn code_for(&self, token: &str) -> Code {
        let result = self.who_am_i(self.first, &bearer(token));
        result.map_or_else(|status| status.code(), |_| Code::Ok)
    }

    /// Appends an event through the HTTP API. HTTP/1.0 keeps the response free of chunks.
    pub(super) fn append(&self, port: u16, authorization: &str, stream: &str) -> HttpResponse {
        let body = r#"[{"type":"T","data":{}}]"#;
        let request = format!(
            "POST /api/streams/{stream} HTTP/1.0\r\nhost: 127.0.0.1\r\nauthorization: {authorization}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut connection = self.certs.connect(port).expect("the node listens");
        connection.write_all(request.as_bytes()).expect("sent");

        // The node may close the connection without ending TLS first.
        let mut response = Vec::new();
        let _ = connection.read_to_end(&mut response);
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").expect("a response");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        HttpResponse {
            status: status.expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    /// Reads a stream after the first node has applied every acknowledged write.
    fn read(&self, stream: &str) -> Vec<Value> {
        let read = ["stream", "read", stream, "-o", "json"];
        // Listing the providers includes a read barrier.
        self.refresh();
        eventually(&format!("{stream} exists"), || {
            let output = self.try_admin(&read);
            (output.code == 0).then(|| output.lines())
        })
    }

    fn serve(&self, port: u16) -> Serve {
        let identity = self.certs.of("node-127.0.0.1");
        let data = self.path(&port.to_string());
        let mut node = secure::serve(&self.certs.ca(), &identity, port, &data, &self.path("log"))
            .set("authentication=true")
            .set(&format!(
                "auth_secrets_dir={}",
                self.path("secrets").display()
            ))
            .admin_password_file(&self.path("password"));
        for option in &self.options {
            node = node.set(option);
        }
        node.kill_on_drop()
    }

    fn admin_url(&self) -> String {
        let url = self.certs.url(self.first);
        url.replace("://", &format!("://admin:{PASSWORD}@"))
    }

    fn admin_client(&self) -> Client {
        Client::from_connection_string(&self.admin_url()).expect("valid")
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

pub(super) async fn who_am_i(
    channel: Channel,
    authorization: &str,
) -> Result<v1::WhoAmIReply, Status> {
    let request = authorized(v1::WhoAmIRequest {}, authorization);
    let response = IdentitiesClient::new(channel).who_am_i(request).await?;
    Ok(response.into_inner())
}

pub(super) fn authorized<T>(message: T, authorization: &str) -> Request<T> {
    let mut request = Request::new(message);
    let value = authorization.parse().expect("ASCII");
    request.metadata_mut().insert("authorization", value);
    request
}

pub(super) fn bearer(token: &str) -> String {
    format!("Bearer {token}")
}

/// Returns the header of a client that can only send a name and a password.
pub(super) fn as_password(token: &str) -> String {
    basic("$token", token)
}

pub(super) fn basic(login: &str, password: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{login}:{password}"))
    )
}

//! Nodes with TLS, accounts and an `auth_secrets_dir`, and requests to them that are never retried.

use std::fs;
use std::io::{Read as _, Write as _};

use annals_client::Client;
use annals_proto::annals::v1;
use annals_proto::annals::v1::identities_client::IdentitiesClient;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tokio::runtime::Runtime;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::support::{CommandOutput, HttpResponse, TestCluster, address, eventually};

const PASSWORD: &str = "first-password";

pub(super) struct Fixture {
    pub(super) nodes: TestCluster,
    /// The port of the first node. Commands go there.
    pub(super) first: u16,
    pub(super) runtime: Runtime,
}

impl Fixture {
    pub(super) fn start(voters: u16, options: &[&str]) -> Fixture {
        let nodes = TestCluster::new(voters)
            .tls("admin")
            .admin_password(PASSWORD);
        let secrets = nodes.path("secrets");
        fs::create_dir(&secrets).expect("created");
        let nodes = nodes
            .options(&[&format!("auth_secrets_dir={}", secrets.display())])
            .options(options)
            .start();
        Fixture {
            first: nodes.first(),
            nodes,
            runtime: Runtime::new().expect("a runtime"),
        }
    }

    /// Kills all nodes, and starts them again.
    pub(super) fn restart(&mut self) {
        let ports = self.nodes.ports();
        for port in &ports {
            self.nodes.kill(*port);
        }
        self.nodes.restart_all(&ports);
    }

    /// Adds an empty replica that listens on `port`, and that the other nodes reach at `node_address`.
    pub(super) fn add_replica(&mut self, port: u16, node_address: &str) {
        let seed = address(self.first);
        self.nodes.add_node(
            port,
            &["--node-address", node_address, "--replica", "--join", &seed],
        );
        self.nodes.restart(port);
    }

    /// Creates or replaces a file in `auth_secrets_dir` atomically.
    pub(super) fn write_secret(&self, name: &str, content: &str) {
        fs::write(self.nodes.path("next"), content).expect("written");
        fs::rename(
            self.nodes.path("next"),
            self.nodes.path("secrets").join(name),
        )
        .expect("renamed");
    }

    pub(super) fn metrics(&self) -> String {
        self.nodes.certs().get(self.first, "/metrics").body
    }

    /// Runs a command as the administrator. It must succeed.
    #[track_caller]
    pub(super) fn admin(&self, arguments: &[&str]) -> CommandOutput {
        self.try_admin(arguments).exits(0)
    }

    pub(super) fn try_admin(&self, arguments: &[&str]) -> CommandOutput {
        self.nodes.run(self.first, arguments)
    }

    /// Stores a provider, and returns its problem.
    pub(super) fn apply(&self, definition: &str) -> Option<String> {
        let identities = self.nodes.client(self.first).identities();
        let applied = self.runtime.block_on(identities.apply_provider(definition));
        applied.expect("a valid definition").problem
    }

    /// Makes the first node fetch the keys of its providers, and returns the first one's problem.
    pub(super) fn refresh(&self) -> Option<String> {
        let identities = self.nodes.client(self.first).identities();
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
        let client = Client::from_connection_string(&self.nodes.url(port)).expect("valid");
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
        let mut connection = self.nodes.certs().connect(port).expect("the node listens");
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
        let identities = self.nodes.client(self.first).identities();
        let providers = self.runtime.block_on(identities.providers());
        providers.expect("listed");
        eventually(&format!("{stream} exists"), || {
            let output = self.try_admin(&read);
            (output.code == 0).then(|| output.lines())
        })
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

//! A node with TLS and accounts, and the objects that the rows of the table refer to.

use std::collections::HashMap;
use std::fs;
use std::time::Duration;

use annals_client::Client;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use tonic::transport::Channel;
use uuid::Uuid;

use super::callers::{self, Response};
use super::table::{self, Protocol, Recovery, Row};
use crate::support::oidc::TestIssuer;
use crate::support::{CommandOutput, TestCluster, eventually};

/// The password of every account.
const PASSWORD: &str = "the-same-for-all";
/// The console's token against forged forms. Any value works if cookie and form agree.
const FORM_TOKEN: &str = "matrix";

/// In place of a login: a caller with the node certificate that acts as a node.
pub(crate) const AS_NODE: &str = "$node";
/// In place of a login: a node that presents its certificate on behalf of an anonymous client.
pub(crate) const VIA_NODE: &str = "$via-node";

pub(crate) struct Fixture {
    cluster: TestCluster,
    channel: Channel,
    runtime: tokio::runtime::Runtime,
    /// The objects and the abbreviations of `fixtures.txt`, by their placeholders.
    definitions: Vec<(String, String)>,
    /// The names of the objects that exist and that no allowed call has changed, by their placeholders.
    objects: HashMap<String, String>,
    /// The session cookies, by login name.
    sessions: HashMap<String, String>,
    /// The provider of the callers whose login starts with `corp:`.
    issuer: Option<TestIssuer>,
}

impl Fixture {
    /// Starts a node. If there is a `grantee`, `$settings` gives it every permission on all streams.
    pub(crate) fn start(grantee: Option<&str>) -> Fixture {
        let cluster = TestCluster::new(1)
            .tls("admin")
            .admin_password(PASSWORD)
            .start();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let channel = connect(&runtime, &cluster.url(cluster.first()));

        let fixtures = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/permission_matrix/fixtures.txt"
        );
        let fixtures = fs::read_to_string(fixtures).expect("the file is there");
        let lines = fixtures
            .lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.split_once(" = "));
        let definitions = lines
            .map(|(name, text)| (name.trim().to_owned(), text.to_owned()))
            .collect();
        let objects = HashMap::new();
        let mut node = Fixture {
            cluster,
            channel,
            runtime,
            definitions,
            objects,
            sessions: HashMap::new(),
            issuer: None,
        };

        node.create("start", "");
        if let Some(grantee) = grantee {
            let acl = serde_json::json!({ "$r": grantee, "$w": grantee, "$d": grantee, "$mr": grantee, "$mw": grantee });
            let settings =
                serde_json::json!({ "$userStreamAcl": acl, "$systemStreamAcl": acl }).to_string();
            node.run(&[
                "stream",
                "append",
                "$settings",
                "--type",
                "update",
                "--data",
                &settings,
            ]);
        }
        let connector = node.cluster.path("hook.toml");
        let definition = "name = 'hook'
            source = { categories = ['hook'], from = 'start' }
            target = { kind = 'http', url = 'http://127.0.0.1:1', allow_private = true }";
        fs::write(&connector, definition).expect("written");
        node.run(&["connector", "apply", connector.to_str().expect("UTF-8")]);
        node
    }

    /// Adds `defaultStreamRules` that give every permission on all streams to every account.
    pub(crate) fn open_by_default_policy(&mut self) {
        let mut document =
            self.run(&["auth", "policy", "show", "-o", "json"]).json()["document"].take();
        let all = ["$all"];
        document["streamPolicies"]["open"] =
            serde_json::json!({ "$r": all, "$w": all, "$d": all, "$mr": all, "$mw": all });
        document["defaultStreamRules"] =
            serde_json::json!({ "userStreams": "open", "systemStreams": "open" });
        let file = self.cluster.path("policies.json");
        fs::write(&file, document.to_string()).expect("written");
        self.run(&["auth", "policy", "apply", file.to_str().expect("UTF-8")]);
    }

    /// Defines the provider `corp`, whose identities can then be used in place of logins.
    pub(crate) fn add_provider(&mut self) {
        let issuer = TestIssuer::start();
        self.create("external", &issuer.url());
        self.issuer = Some(issuer);
    }

    /// Returns the `authorization` header of an account or of an external identity.
    fn authorization(&self, login: &str) -> String {
        let Some(subject) = login.strip_prefix("corp:") else {
            return basic(login);
        };
        let issuer = self.issuer.as_ref().expect("the provider was added");
        let token = issuer.token(subject, &[], Duration::from_secs(3_600));
        format!("Bearer {token}")
    }

    /// Makes the call of a row as an account, or without credentials.
    pub(crate) fn call(&mut self, row: &Row, login: Option<&str>) -> Response {
        let request =
            format!("{} {}", row.target, row.body).replace("<me>", login.unwrap_or("nobody"));
        let expanded = self.expand(&request);
        let (target, body) = expanded.split_once(' ').expect("it has both");

        // An earlier row may have restarted a part of the node.
        let response = eventually(&format!("line {} is served", row.line), || {
            let response = self.send(row, login, target, body);
            (!response.is_unavailable() || row.errors.contains(&response.status))
                .then_some(response)
        });
        if !response.is_denied() {
            self.objects
                .retain(|placeholder, _| !request.contains(placeholder));
            match row.recovery {
                None => {}
                Some(Recovery::Resume) => {
                    self.create("resume", "");
                    self.cluster.wait_ready(self.cluster.first());
                }
                Some(Recovery::SignIn) => self.sessions.clear(),
                Some(Recovery::Restart) => {
                    let port = self.cluster.first();
                    self.cluster.wait_for_exit(port);
                    self.cluster.restart(port);
                    self.channel = connect(&self.runtime, &self.cluster.url(port));
                }
            }
        }
        response
    }

    fn send(&mut self, row: &Row, login: Option<&str>, target: &str, body: &str) -> Response {
        let mut headers: Vec<_> = login
            .map(|login| format!("authorization: {}", self.authorization(login)))
            .into_iter()
            .collect();
        match row.protocol {
            Protocol::Rpc => self.rpc(login, target, body, row.shows.is_some()),
            Protocol::Get => self.http(&format!("GET {target}"), &headers, ""),
            Protocol::Delete => self.http(&format!("DELETE {target}"), &headers, ""),
            Protocol::Post | Protocol::Put => {
                let method = row.protocol.http_method().expect("both are HTTP");
                headers.push("content-type: application/json".to_owned());
                self.http(&format!("{method} {target}"), &headers, body)
            }
            Protocol::Page | Protocol::Follow => {
                let kind = if row.protocol == Protocol::Page {
                    "text/html"
                } else {
                    "text/event-stream"
                };
                let headers = [self.cookies(login), format!("accept: {kind}")];
                self.http(&format!("GET {target}"), &headers, "")
            }
            Protocol::Form => {
                let cookies = self.cookies(login);
                let preview = self.post_form(&cookies, target, body);
                let field =
                    |name: &str| preview.between(&format!("name=\"{name}\" value=\""), "\"");
                let Some((previewed, seen)) = field("previewed").zip(field("seen")) else {
                    assert_ne!(
                        preview.status, "200",
                        "line {}: the form is incomplete",
                        row.line
                    );
                    return preview;
                };
                let typed = preview
                    .between("Type <code>", "</code>")
                    .unwrap_or_default();
                let confirmed =
                    format!("{body}&previewed={previewed}&seen={seen}&typed={typed}&confirm=true");
                self.post_form(&cookies, target, &confirmed)
            }
        }
    }

    /// Replaces the placeholders in a request, and creates the objects that they stand for.
    fn expand(&mut self, request: &str) -> String {
        let mut request = request.to_owned();
        for (placeholder, text) in self.definitions.clone() {
            if !request.contains(&placeholder) {
                continue;
            }
            if placeholder.starts_with('@') {
                request = request.replace(&placeholder, &text);
            } else if placeholder.starts_with('<') {
                if !self.objects.contains_key(&placeholder) {
                    let name = format!("x{}", Uuid::new_v4().simple());
                    self.create(&placeholder, &name);
                    self.objects.insert(placeholder.clone(), name);
                }
                request = request.replace(&placeholder, &self.objects[&placeholder]);
            }
        }
        if request.contains("<node>") {
            let status = self.rpc(Some("admin"), "Cluster/Status", "", false);
            request = request.replace("<node>", status.between("node:", ",").expect("an id"));
        }
        request
            .replace("<uuid>", &Uuid::new_v4().to_string())
            .replace("<password>", PASSWORD)
    }

    /// Makes, as the administrator, the calls that `fixtures.txt` has under a key.
    fn create(&mut self, key: &str, name: &str) {
        for (_, call) in self
            .definitions
            .clone()
            .iter()
            .filter(|(own, _)| own == key)
        {
            let call = self.expand(&call.replace("<it>", name));
            let (call, awaited) = call.split_once(" => ").unwrap_or((&call, ""));
            let (method, messages) = call.split_once(' ').unwrap_or((call, ""));
            let response = eventually(method, || {
                let response = self.rpc(Some("admin"), method, messages, true);
                let is_early = response.is_unavailable()
                    || response.is_success() && !response.text.contains(awaited);
                (!is_early).then_some(response)
            });
            assert!(response.is_success(), "{call}: {response:?}");
        }
    }

    fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.cluster.run(self.cluster.first(), arguments).exits(0)
    }

    fn rpc(&self, login: Option<&str>, method: &str, messages: &str, reads_all: bool) -> Response {
        let authorization = login.map(|login| self.authorization(login));
        let (channel, header) = match login {
            Some(AS_NODE) => (self.node_channel(), Some(("annals-as-node", "true"))),
            Some(VIA_NODE) => (self.node_channel(), None),
            Some(_) | None => {
                let header = authorization
                    .as_deref()
                    .map(|value| ("authorization", value));
                (self.channel.clone(), header)
            }
        };
        let method = table::method(method);
        self.runtime
            .block_on(callers::rpc(channel, header, &method, messages, reads_all))
    }

    /// Returns a new connection with the node certificate.
    fn node_channel(&self) -> Channel {
        let certs = self.cluster.certs();
        let url = certs.url_as(self.cluster.first(), &certs.of("node-127.0.0.1"));
        connect(&self.runtime, &url)
    }

    fn http(&self, request_line: &str, headers: &[String], body: &str) -> Response {
        callers::http(
            self.cluster.certs(),
            self.cluster.first(),
            request_line,
            headers,
            body,
        )
    }

    fn post_form(&self, cookies: &str, path: &str, fields: &str) -> Response {
        let headers = [
            cookies.to_owned(),
            "content-type: application/x-www-form-urlencoded".to_owned(),
        ];
        self.http(
            &format!("POST {path}"),
            &headers,
            &format!("token={FORM_TOKEN}&{fields}"),
        )
    }

    /// Returns the `Cookie` header of a caller's browser. Signs in if necessary.
    fn cookies(&mut self, login: Option<&str>) -> String {
        let anonymous = format!("cookie: annals-token={FORM_TOKEN}");
        let Some(login) = login else { return anonymous };
        if !self.sessions.contains_key(login) {
            let response = self.post_form(
                &anonymous,
                "/sign-in",
                &format!("login={login}&password={PASSWORD}"),
            );
            let session = response
                .between("set-cookie: ", ";")
                .unwrap_or_else(|| panic!("{response:?}"));
            self.sessions.insert(login.to_owned(), session.to_owned());
        }
        format!("{anonymous}; {}", self.sessions[login])
    }
}

fn basic(login: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{login}:{PASSWORD}"))
    )
}

fn connect(runtime: &tokio::runtime::Runtime, url: &str) -> Channel {
    let client = Client::from_connection_string(url).expect("valid");
    runtime.block_on(client.channel()).expect("connected")
}

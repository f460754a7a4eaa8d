//! The few things that the console needs from its node and cannot request as a client.

use std::net::SocketAddr;

use annals_client::sql::Endpoint;
use annals_client::{Client, ErrorCode};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue};
use tonic::transport::Channel;

/// The node that serves the console.
pub trait ServingNode: Send + Sync {
    /// Returns the node's metrics in the Prometheus text format.
    fn metrics(&self) -> String;

    /// Returns a connection to the member at `address` (`host:port`), for requests that need no permissions.
    fn member_channel(&self, address: &str) -> Option<Channel>;

    /// Starts a session for the user whose password is in the headers, and returns its token.
    fn start_session(
        &self,
        headers: HeaderMap,
        peer: SocketAddr,
    ) -> BoxFuture<'_, Result<String, SignInError>>;

    /// Returns the identity providers through which users can sign in.
    fn sign_in_providers(&self) -> Vec<SignInProvider>;

    /// Starts a sign-in through the provider with this name.
    fn start_sign_in<'a>(
        &'a self,
        provider: &'a str,
    ) -> BoxFuture<'a, Result<SignInRedirect, SignInError>>;

    /// Completes a sign-in that any node has started, and returns the token of its session.
    fn finish_sign_in<'a>(
        &'a self,
        callback: SignInCallback<'a>,
        peer: SocketAddr,
    ) -> BoxFuture<'a, Result<String, SignInError>>;

    /// Returns the session that a token identifies, unless it has ended.
    fn resume_session<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Option<BrowserSession>>;

    /// Ends a session on all nodes. After an error, which describes the cause, the session may still be valid.
    fn end_session<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// Returns a user name and a short-lived password with which `annals-sql` can act for a session.
    /// `authorization` is [`BrowserSession::authorization`]. Returns `None` if the user must sign in again.
    fn session_ticket(&self, authorization: &str) -> Option<(String, String)>;

    /// Returns the account whose quotas a request with this `authorization` header uses: the empty name
    /// unless the node has accepted the header before, and `None` without authentication.
    fn quota_name(&self, authorization: &[u8]) -> Option<String>;

    /// Records in the audit trail that the caller in `headers` has requested `action` on `object`.
    fn audit(
        &self,
        headers: HeaderMap,
        peer: SocketAddr,
        action: String,
        object: String,
    ) -> BoxFuture<'_, ()>;

    /// Returns the warnings and failures that `annals doctor` can find from inside the cluster. It sends
    /// no request for which the caller lacks the role, because each denial is recorded in the audit trail.
    fn health_issues(
        &self,
        client: Client,
        is_operator: bool,
        is_admin: bool,
    ) -> BoxFuture<'_, Vec<HealthIssue>>;
}

/// The session of a user who has signed in.
pub struct BrowserSession {
    /// A login name, or `<provider>:<subject>`.
    pub login: String,
    /// The `authorization` header for the user's requests. The node verifies the session on each request.
    pub authorization: HeaderValue,
}

/// An identity provider through which users can sign in.
pub struct SignInProvider {
    /// The name, which needs no escaping in a path.
    pub name: String,
    /// The URL to which the provider sends the browser back.
    pub redirect_url: String,
}

/// The start of a sign-in through a provider.
pub struct SignInRedirect {
    /// The URL at the provider.
    pub url: String,
    /// The secret that the browser must present when it returns, in URL-safe base64.
    pub secret: String,
}

/// The request with which a browser returns from a provider. All of it is untrusted.
pub struct SignInCallback<'a> {
    /// The name of the provider, from the path.
    pub provider: &'a str,
    /// [`SignInRedirect::secret`], from the cookie. Empty without one.
    pub secret: &'a str,
    /// The parameter `state`.
    pub state: &'a str,
    /// The parameter `code`.
    pub code: &'a str,
    /// The parameter `iss`.
    pub issuer: Option<&'a str>,
    /// The parameters `error` and `error_description`.
    pub error: Option<(&'a str, &'a str)>,
}

/// The reason why a user has no session.
#[derive(Debug)]
pub enum SignInError {
    /// No provider of that name has a client for the console.
    UnknownProvider,
    /// The callback does not belong to an attempt of this browser.
    UnknownAttempt,
    /// The provider or the node has rejected the user.
    Rejected,
    /// The provider cannot be used now.
    ProviderUnavailable,
    /// The cluster cannot serve the request. The string describes the cause.
    Cluster(String),
}

/// A warning or a failure that `annals doctor` has found.
pub struct HealthIssue {
    /// The error code, which links to an explanation.
    pub code: ErrorCode,
    /// True for a failure, false for a warning.
    pub is_failure: bool,
    /// The name of the check that found it, such as `groups`.
    pub check: &'static str,
    /// What the check found.
    pub message: String,
    /// How to fix it.
    pub advice: &'static str,
}

/// The configuration of the console, and the static content that it shows.
pub struct ConsoleOptions {
    /// Whether to serve the pages.
    pub pages: bool,
    /// Whether to serve the HTTP API.
    pub api: bool,
    /// Whether the pages offer and accept no actions.
    pub read_only: bool,
    /// The name of the cluster, shown on every page.
    pub name: Option<String>,
    /// The colour of the cluster's name, as a CSS class.
    pub colour: String,
    /// True if callers must authenticate.
    pub has_accounts: bool,
    /// True if the port uses TLS.
    pub has_tls: bool,
    /// The node's `host:port`.
    pub address: String,
    /// The address of `annals-sql`, if the node has one.
    pub sql: Option<Endpoint>,
    /// All options of the node with their values at startup. Only operators can see them.
    pub configuration: Vec<OptionValue>,
    /// The metadata that marks a large event which a subscription has received without its content.
    pub content_omitted: &'static [u8],
    /// The limits of a node, as Markdown.
    pub limits: String,
    /// Error codes, each with its explanation as Markdown.
    pub explanations: &'static [(&'static str, &'static str)],
}

/// A configuration option of the node.
pub struct OptionValue {
    /// The key in the configuration file.
    pub name: &'static str,
    /// The effective value, as JSON.
    pub value: String,
    /// The file, variable or flag that set it, or `default`.
    pub origin: String,
    /// The documentation, as Markdown.
    pub doc: &'static str,
}

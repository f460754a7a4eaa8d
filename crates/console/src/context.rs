//! The state that all requests share, and the state of one request for a page.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use annals_client::Client;
use annals_client::identities::WhoAmI;
use annals_proto::annals::v1::StatusReply;
use axum::BoxError;
use http::HeaderMap;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::budget::BodyBudget;
use crate::metrics::{MetricsHistory, SAMPLE_INTERVAL, Scraped};
use crate::node::{ConsoleOptions, ServingNode};
use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};

/// The console and the HTTP API of one node.
pub struct Console {
    pub(crate) node: Arc<dyn ServingNode>,
    pub(crate) options: ConsoleOptions,
    pub(crate) budget: BodyBudget,
    pub(crate) history: Mutex<MetricsHistory>,
    pub(crate) stopping: CancellationToken,
}

impl Console {
    /// Creates the console, and starts sampling the node's metrics for its charts.
    ///
    /// Cancelling `stopping` ends the sampling and all streams of server-sent events. Must be called
    /// within a Tokio runtime.
    pub fn start(
        node: Box<dyn ServingNode>,
        options: ConsoleOptions,
        stopping: CancellationToken,
    ) -> Arc<Console> {
        let node: Arc<dyn ServingNode> = node.into();
        let budget = {
            let node = node.clone();
            BodyBudget::new(move |authorization| node.quota_name(authorization))
        };
        let console = Arc::new(Console {
            node,
            options,
            budget,
            history: Mutex::default(),
            stopping: stopping.clone(),
        });
        if console.options.pages {
            let sampling = console.clone().sample_metrics();
            tokio::spawn(stopping.run_until_cancelled_owned(sampling));
        }
        console
    }

    async fn sample_metrics(self: Arc<Self>) {
        loop {
            let console = self.clone();
            tokio::task::spawn_blocking(move || {
                // Scrape under the lock, so that samples are added in the order in which they were taken.
                let mut history = console.history.lock();
                history.add(Scraped(console.node.metrics()));
            });
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}

/// Everything that is known about a request for a page.
///
/// The role checks only decide what a page offers. The node enforces the permissions.
#[derive(Clone)]
pub(crate) struct RequestContext {
    pub(crate) console: Arc<Console>,
    /// A client of this node, with the caller's credentials.
    pub(crate) client: Client,
    pub(crate) peer: SocketAddr,
    /// The path without empty segments, still percent-encoded.
    pub(crate) path: String,
    /// The segments that the route names, decoded.
    pub(crate) path_params: Parameters,
    /// The form fields, followed by the query parameters.
    pub(crate) params: Parameters,
    /// The token that every form must send back.
    pub(crate) csrf_token: String,
    /// The login name of the session.
    pub(crate) login: Option<String>,
    /// The caller, which need not have an account. Set by [`RequestContext::authenticate`].
    pub(crate) user: Option<WhoAmI>,
    /// The cluster status at the start of the request. The page reflects the log at least up to its tail.
    pub(crate) status: StatusReply,
    /// Set once the node has denied access to parked messages. Live updates do not retry, because
    /// each denial is recorded in the audit trail.
    pub(crate) parked_denied: Arc<OnceLock<HttpProblem>>,
}

impl RequestContext {
    /// Verifies the session with the node, and loads the caller and the cluster status.
    pub(crate) async fn authenticate(&mut self) -> Result<()> {
        if self.console.options.has_accounts {
            if self.login.is_none() {
                return Err(HttpProblem::unauthenticated());
            }
            self.user = Some(self.client.identities().who_am_i().await?);
        }
        self.status = self.client.cluster().status().await?;
        Ok(())
    }

    /// Returns the segment that the route calls `{name}`.
    pub(crate) fn segment(&self, name: &str) -> &str {
        self.path_params
            .raw(name)
            .expect("the route has this segment")
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.user.is_some() || !self.console.options.has_accounts
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.has_role("$admins")
    }

    pub(crate) fn is_operator(&self) -> bool {
        self.is_admin() || self.has_role("$ops")
    }

    /// Returns true if the caller may create projections and change its own.
    pub(crate) fn is_deployer(&self) -> bool {
        self.is_operator() || self.has_role("$deployers")
    }

    /// Without authentication, every caller has every role.
    fn has_role(&self, role: &str) -> bool {
        if !self.console.options.has_accounts {
            return true;
        }
        let Some(user) = &self.user else {
            return false;
        };
        user.groups.iter().any(|group| group == role)
    }

    /// Returns the URL of this page with some parameters replaced. An empty value removes a parameter.
    pub(crate) fn url_with(&self, changes: &[(&str, &str)]) -> String {
        self.params.url_with(&self.path, changes)
    }

    /// Returns the metrics of a member, with the names of groups and projections hidden. Fails if the
    /// member does not respond promptly.
    pub(crate) async fn metrics_of(&self, node: u64) -> Result<Scraped> {
        let scraped = self.scrape(node, HeaderMap::new()).await;
        scraped.map_err(|cause| HttpProblem::no_metrics(node, &cause.to_string()))
    }

    /// Like [`RequestContext::metrics_of`], but with the names that the caller may see.
    pub(crate) async fn named_metrics_of(&self, node: u64) -> Result<Scraped> {
        let credentials = self.client.headers().into_headers();
        let scraped = self.scrape(node, credentials).await;
        scraped.map_err(|cause| HttpProblem::no_metrics(node, &cause.to_string()))
    }

    async fn scrape(
        &self,
        node: u64,
        headers: HeaderMap,
    ) -> std::result::Result<Scraped, BoxError> {
        let channel = if node == self.status.node {
            self.client.channel().await?
        } else {
            let member = self.status.nodes.iter().find(|member| member.id == node);
            let address = &member.ok_or("it is not a member")?.address;
            let channel = self.console.node.member_channel(address);
            channel.ok_or("cannot connect to its address")?
        };
        Scraped::fetch(channel, headers).await
    }
}

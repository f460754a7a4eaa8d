//! The listener's connection to the cluster, for logins and health checks.

use std::time::Duration;

use annals_client::identities::WhoAmI;
use annals_client::{Client, Credentials, Error, Settings};
use annals_proto::annals::v1::InfoReply;
use parking_lot::Mutex;

/// The time for one attempt to reach a node. Two attempts fit into the login timeout.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// What a node says about a password.
pub(super) enum Verdict {
    Accepted(WhoAmI),
    Rejected,
}

pub(super) struct Nodes {
    settings: Settings,
    /// A client without credentials. All logins share its connection.
    anonymous: Mutex<Client>,
}

impl Nodes {
    pub(super) fn new(settings: Settings) -> Self {
        Nodes {
            anonymous: Mutex::new(Client::new(settings.clone())),
            settings,
        }
    }

    /// Returns the state of a node. If the current node does not respond, it tries another one.
    pub(super) async fn info(&self) -> Result<InfoReply, Error> {
        match self.try_info().await {
            Ok(info) => Ok(info),
            Err(_) => self.try_info().await,
        }
    }

    async fn try_info(&self) -> Result<InfoReply, Error> {
        let maintenance = self.anonymous.lock().maintenance();
        let result = tokio::time::timeout(ATTEMPT_TIMEOUT, maintenance.info()).await;
        let result =
            result.unwrap_or_else(|_| Err(Error::NoNode("the request timed out".to_owned())));

        // A node that is drained or has no leader still responds, but another may be better.
        if !result.as_ref().is_ok_and(|info| info.ready) {
            *self.anonymous.lock() = Client::new(self.settings.clone());
        }
        result
    }

    /// Checks a password, an API key or a token, and returns whose it is.
    pub(super) async fn check(&self, user: &str, password: &str) -> Result<Verdict, Error> {
        // The header separates user and password with a colon, so `a:b` and `c` would pass for the
        // user `a` with the password `b:c`. That would get around the throttle of `a`.
        if user.contains(':') {
            return Ok(Verdict::Rejected);
        }
        let credentials = Some(Credentials {
            user: user.to_owned(),
            password: password.to_owned(),
        });
        let headers = Client::new(Settings {
            credentials,
            ..self.settings.clone()
        })
        .headers();
        let anonymous = self.anonymous.lock().clone();
        let client = Client::on_channel(anonymous.channel().await?, headers);

        match client.identities().who_am_i().await {
            // A node that does not authenticate has checked nothing.
            Ok(caller) if caller.name.is_empty() => Ok(Verdict::Rejected),
            Ok(caller) => Ok(Verdict::Accepted(caller)),
            Err(Error::Unauthenticated) => Ok(Verdict::Rejected),
            Err(error) => Err(error),
        }
    }
}

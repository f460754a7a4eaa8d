//! The listener's connection to the cluster, for logins, the credentials of sessions, and health checks.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use annals_client::identities::WhoAmI;
use annals_client::{Client, Credentials, Error, Settings};
use annals_proto::annals::v1::InfoReply;
use parking_lot::Mutex;

use crate::control::LoginCredentials;

/// The time for one attempt to reach a node. Two attempts fit into the login timeout.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// The interval at which the credentials of a session are checked again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(400);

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

    /// Returns once credentials have expired, or a node rejects them. As on a node, other errors are
    /// temporary and end nothing.
    pub(super) async fn credentials_ended(&self, credentials: &LoginCredentials) {
        let LoginCredentials {
            login,
            password,
            address,
            expires,
            ..
        } = credentials;
        let rejected = async {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                let checking = self.check(login, password, *address);
                let result = tokio::time::timeout(ATTEMPT_TIMEOUT, checking).await;
                if matches!(result, Ok(Ok(Verdict::Rejected))) {
                    return;
                }
            }
        };
        // The expiry must not wait for a node.
        let expired = async {
            while expires.is_none_or(|expires| SystemTime::now() < expires) {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = rejected => {}
            () = expired => {}
        }
    }

    /// Checks a password, an API key or a token from a client's address, and returns whose it is.
    pub(super) async fn check(
        &self,
        user: &str,
        password: &str,
        address: SocketAddr,
    ) -> Result<Verdict, Error> {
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
        .for_address(address)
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

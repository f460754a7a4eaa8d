//! The measured server or cluster, and the connections to it.

use std::sync::Arc;

use annals_client::{Client, Error, Settings};
use tonic::metadata::MetadataValue;

use crate::outage::{Outages, Route};
pub use crate::wire::Connection;

/// Number of clients that share a connection. With more, the limits of a single HTTP/2 connection
/// would dominate. Fewer would approach one connection per client, which is not how applications
/// connect.
const CLIENTS_PER_CONNECTION: usize = 16;

const REQUIRES_LEADER: &str = "requires-leader";
const CONSISTENCY: &str = "annals-consistency";

/// A server or a cluster.
#[derive(Clone)]
pub struct Target {
    settings: Settings,
    spread: bool,
    outages: Arc<Outages>,
}

/// Consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Consistency {
    /// Returns everything that was acknowledged before the read, on any node.
    Linearizable,
    /// Returns the node's local state, which may be stale.
    Local,
    /// A linearizable read that only the leader serves.
    Leader,
}

impl Target {
    /// Connects to the node that the connection string selects. With `spread`, the connections are
    /// distributed over all hosts in it.
    pub fn new(settings: Settings, spread: bool) -> Self {
        Target {
            settings,
            spread,
            outages: Arc::default(),
        }
    }

    /// Returns the reason if a measurement ended early because no node was responding.
    pub fn gave_up(&self) -> Option<&str> {
        self.outages.end()
    }

    /// Returns the number of requests that were retried because they got no response.
    pub(crate) fn repeated(&self) -> u64 {
        self.outages.requests()
    }

    /// Connects this many clients.
    ///
    /// # Errors
    /// A node cannot be reached.
    pub async fn connect(&self, clients: usize) -> Result<Connections, Error> {
        let count = clients
            .div_ceil(CLIENTS_PER_CONNECTION)
            .max(self.nodes().len().min(clients))
            .max(1);
        self.open(count).await
    }

    /// Opens this many connections, at least one.
    pub(crate) async fn open(&self, count: usize) -> Result<Connections, Error> {
        assert!(count > 0, "clients need a connection");
        let nodes = self.nodes();
        let mut connections = Vec::with_capacity(count);
        for settings in nodes.iter().cycle().take(count) {
            let client = Client::new(settings.clone());
            let channel = client.channel().await?;
            let mut headers = client.headers();
            if self.spread {
                headers.remove(REQUIRES_LEADER);
            }
            // If one of several nodes fails, its connections fail over to another.
            let route = Route::new(self.settings.clone(), self.outages.clone(), channel.clone());
            connections.push(Connection::new(channel, headers, route));
        }
        Ok(Connections(connections))
    }

    /// Returns the settings for each node to connect to.
    fn nodes(&self) -> Vec<Settings> {
        if !self.spread {
            return vec![self.settings.clone()];
        }
        let one = |host: &_| Settings {
            hosts: vec![Clone::clone(host)],
            discover: false,
            ..self.settings.clone()
        };
        self.settings.hosts.iter().map(one).collect()
    }
}

/// Connections that clients share.
pub struct Connections(Vec<Connection>);

impl Connections {
    /// Returns the connection of the client with this number.
    pub(crate) fn of(&self, client: usize) -> Connection {
        self.0[client % self.0.len()].clone()
    }

    /// Sets the consistency of the reads.
    #[must_use]
    pub(crate) fn with(mut self, consistency: Consistency) -> Self {
        for headers in self.0.iter_mut().map(Connection::headers_mut) {
            headers.remove(REQUIRES_LEADER);
            match consistency {
                Consistency::Linearizable => {
                    headers.insert(CONSISTENCY, MetadataValue::from_static("linearizable"));
                }
                Consistency::Local => {}
                Consistency::Leader => {
                    headers.insert(REQUIRES_LEADER, MetadataValue::from_static("true"));
                }
            }
        }
        self
    }
}

impl Consistency {
    /// True if a read must return everything that was acknowledged before it.
    pub(crate) fn sees_all(self) -> bool {
        match self {
            Consistency::Linearizable | Consistency::Leader => true,
            Consistency::Local => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_means_every_host_without_looking_for_the_leader() {
        let settings: Settings = "kurrentdb://a:1,b:2?tls=false".parse().expect("valid");
        let found = Target::new(settings.clone(), false).nodes();
        assert_eq!((found.len(), found[0].discover), (1, true));
        let spread = Target::new(settings, true).nodes();
        let hosts: Vec<_> = spread
            .iter()
            .map(|settings| settings.hosts[0].to_string())
            .collect();
        assert_eq!(hosts, ["a:1", "b:2"]);
        assert!(spread.iter().all(|settings| !settings.discover));
    }
}

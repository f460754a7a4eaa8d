//! Nodes that can be killed, restarted and paused.

use std::path::PathBuf;

use annals_client::Client;
use annals_proto::annals::v1::StatusReply;
use tempfile::TempDir;

use super::api::Api;
use crate::support::{Running, Serve, eventually, free_ports, http, signal, url, wait_ready};

pub(crate) struct Cluster {
    pub(crate) ports: Vec<u16>,
    /// In the order of `ports`.
    nodes: Vec<Running>,
    settings: &'static [&'static str],
    /// Dropped last, after the nodes have ended.
    directory: TempDir,
}

impl Cluster {
    /// Starts this many nodes with these settings, and waits until all are ready.
    pub(crate) fn start(count: u16, settings: &'static [&'static str]) -> Cluster {
        let first = free_ports(count);
        let mut cluster = Cluster {
            ports: (first..first + count).collect(),
            nodes: Vec::new(),
            settings,
            directory: tempfile::tempdir().expect("a temporary directory"),
        };
        cluster.nodes = cluster
            .ports
            .iter()
            .map(|port| cluster.spawn(*port))
            .collect();
        for port in &cluster.ports {
            wait_ready(*port);
        }
        cluster
    }

    /// Returns a path that is removed with the cluster.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn spawn(&self, port: u16) -> Running {
        let mut serve = Serve::new(port, self.path(&port.to_string()))
            .insecure()
            .log_level("error")
            .bootstrap(self.ports.clone())
            .kill_on_drop();
        for setting in self.settings {
            serve = serve.set(setting);
        }
        serve.spawn()
    }

    fn index_of(&self, port: u16) -> usize {
        let index = self.ports.iter().position(|known| *known == port);
        index.expect("a port of this cluster")
    }

    /// Returns a client for all nodes.
    pub(crate) fn api(&self) -> Api {
        Api::new(&self.ports)
    }

    /// Returns a client for all nodes but one.
    pub(crate) fn api_without(&self, port: u16) -> Api {
        let mut others = self.ports.clone();
        others.retain(|other| *other != port);
        Api::new(&others)
    }

    /// Returns the port of the node that reports itself as the leader. No node may be paused.
    pub(crate) fn leader(&self) -> u16 {
        let is_leader = |port: &u16| {
            let info = http(*port, "GET", "/info", &[]).filter(|info| info.status == 200);
            info.is_some_and(|info| info.json()["state"] == "leader")
        };
        eventually("a leader", || self.ports.iter().copied().find(is_leader))
    }

    pub(crate) fn follower(&self) -> u16 {
        let leader = self.leader();
        let mut ports = self.ports.iter().copied();
        ports.find(|port| *port != leader).expect("several nodes")
    }

    /// Returns the status of the leader.
    pub(crate) fn status(&self) -> StatusReply {
        let status = with_client(self.leader(), async |client| {
            client.cluster().status().await
        });
        status.expect("a status")
    }

    pub(crate) fn kill(&mut self, port: u16) {
        let index = self.index_of(port);
        self.nodes[index].kill();
    }

    /// Starts a node that was killed, and waits until it is ready.
    pub(crate) fn restart(&mut self, port: u16) {
        let index = self.index_of(port);
        self.nodes[index] = self.spawn(port);
        wait_ready(port);
    }

    /// Pauses a node during an action. Requests wait in its sockets meanwhile, so it handles them before
    /// it has received what the others have committed.
    pub(crate) fn while_paused<T>(&self, port: u16, action: impl FnOnce() -> T) -> T {
        let pid = self.nodes[self.index_of(port)].child.id();
        signal(pid, "STOP");
        let result = action();
        signal(pid, "CONT");
        result
    }
}

/// Makes calls for which there is no HTTP endpoint.
pub(crate) fn with_client<T>(port: u16, calls: impl AsyncFnOnce(Client) -> T) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let client = Client::from_connection_string(&url(port)).expect("a connection string");
        calls(client).await
    })
}

//! Nodes that change their IP addresses while DNS is wrong.
//!
//! DNS never becomes correct in these tests, so they succeed only through announcements. The nodes
//! share a port and listen on different loopback addresses, as pods do.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use annals_raft::{ClearText, Config, Connect, Phase, Resolved, Secured, Seeds};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::support::{Server, addresses, config, eventually};

const DISCOVERY: &str = "discovery.test";

/// A name server and a load balancer.
#[derive(Default)]
struct Network {
    /// The lookup of a name without a record never returns.
    records: Mutex<BTreeMap<String, SocketAddr>>,
    /// Where [`DISCOVERY`] leads.
    endpoints: Mutex<BTreeMap<usize, SocketAddr>>,
}

impl Connect for Network {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            if address.starts_with(DISCOVERY) {
                return Ok(self.endpoints.lock().values().copied().collect());
            }
            let record = self.records.lock().get(address).copied();
            match record {
                Some(record) => Ok(vec![record]),
                None => std::future::pending().await,
            }
        })
    }

    fn secure<'a>(
        &'a self,
        host: &'a str,
        stream: TcpStream,
    ) -> BoxFuture<'a, io::Result<Secured>> {
        ClearText.secure(host, stream)
    }
}

/// Seeds whose name has no records, as in a negative cache.
struct NoRecords;

impl Seeds for NoRecords {
    fn resolve(&self) -> BoxFuture<'_, Resolved> {
        Box::pin(std::future::ready(Resolved {
            empty: vec!["seeds.test".to_owned()],
            ..Resolved::default()
        }))
    }
}

/// Seeds that resolve, but lead to no other node.
struct NoSeeds;

impl Seeds for NoSeeds {
    fn resolve(&self) -> BoxFuture<'_, Resolved> {
        Box::pin(std::future::ready(Resolved::default()))
    }
}

struct Pods {
    // Dropped before their directories.
    servers: BTreeMap<usize, Server>,
    dirs: Vec<TempDir>,
    network: Arc<Network>,
    port: u16,
    adjust: fn(&mut Config),
}

impl Pods {
    fn new(adjust: fn(&mut Config)) -> Pods {
        let free: SocketAddr = addresses(1)[0].parse().expect("a socket address");
        Pods {
            servers: BTreeMap::new(),
            dirs: Vec::from_iter((0..4).map(|_| tempfile::tempdir().expect("a directory"))),
            network: Arc::default(),
            port: free.port(),
            adjust,
        }
    }

    /// Starts pods 0 to 2 at 127.0.0.10 to 127.0.0.12, with DNS records that never change.
    fn with_records(adjust: fn(&mut Config)) -> Pods {
        let mut pods = Pods::new(adjust);
        let hosts = [(0, 10), (1, 11), (2, 12)];

        // All records must exist before the first node starts, because a lookup without a record
        // never returns.
        for (pod, host) in hosts {
            let record = pods.at(host);
            pods.network.records.lock().insert(pods.name(pod), record);
        }
        for (pod, host) in hosts {
            pods.start(pod, host);
        }
        pods.wait_until_all_append();
        pods
    }

    fn name(&self, pod: usize) -> String {
        format!("pod-{pod}.test:{}", self.port)
    }

    fn at(&self, host: u8) -> SocketAddr {
        SocketAddr::new(IpAddr::from([127, 0, 0, host]), self.port)
    }

    /// Starts a pod at 127.0.0.`host`.
    fn start(&mut self, pod: usize, host: u8) {
        let listen = self.at(host);
        let founders = [self.name(0), self.name(1), self.name(2)];
        let mut config = config(self.dirs[pod].path(), &self.name(pod), &founders);
        config.connect = self.network.clone();
        config.announce_ip = Some(listen.ip());
        config.announce_to = Some(format!("{DISCOVERY}:{}", self.port));
        (self.adjust)(&mut config);
        self.network.endpoints.lock().insert(pod, listen);
        let server = Server::open_at(config, listen).expect("it starts");
        self.servers.insert(pod, server);
    }

    fn kill(&mut self, pod: usize) {
        self.servers.remove(&pod).expect("it runs").kill();
    }

    fn wait_until_all_append(&self) {
        for server in self.servers.values() {
            eventually("the node is ready", || {
                server.status().phase == Phase::Ready
            });
            eventually("the node appends", || server.append("s", 1).is_ok());
        }
        let tail = self.servers.values().map(Server::tail).max();
        for server in self.servers.values() {
            eventually("the node has all events", || Some(server.tail()) >= tail);
        }
    }
}

fn with_seeds(config: &mut Config) {
    config.bootstrap.clear();
    config.seeds = Some(Arc::new(NoRecords));
    config.expect = 3;
}

#[test]
fn nodes_that_move_one_by_one_need_no_announce_to() {
    let mut pods = Pods::with_records(|config| config.announce_to = None);
    for (pod, host) in [(2, 22), (1, 21)] {
        pods.kill(pod);
        pods.start(pod, host);
        pods.wait_until_all_append();
    }
}

#[test]
fn nodes_that_all_move_find_each_other_although_their_names_lead_to_the_wrong_nodes() {
    let mut pods = Pods::with_records(|_| {});
    for pod in 0..3 {
        pods.kill(pod);
    }
    // An endpoint that is gone, two reused IP addresses and a new one.
    pods.network.endpoints.lock().insert(9, pods.at(99));
    let moves = [(0, 11), (1, 12), (2, 30)];
    for (pod, host) in moves {
        pods.start(pod, host);
    }
    pods.wait_until_all_append();

    // Each node can tell an operator's tools where all of them are.
    for server in pods.servers.values() {
        for (pod, host) in moves {
            eventually("the node knows the current IP address", || {
                server.node.ip_of(&pods.name(pod)) == Some(pods.at(host).ip())
            });
        }
    }
}

#[test]
fn wrong_announcements_do_not_hide_correct_dns_records() {
    let mut pods = Pods::with_records(|config| config.announce_ip = Some([127, 0, 0, 10].into()));
    pods.kill(1);
    pods.start(1, 11);
    pods.wait_until_all_append();
}

#[test]
fn a_cluster_forms_and_grows_without_any_dns_record() {
    let mut pods = Pods::new(with_seeds);
    for (pod, host) in [(0, 10), (1, 11), (2, 12)] {
        pods.start(pod, host);
    }
    pods.wait_until_all_append();
    pods.start(3, 13);
    pods.wait_until_all_append();
    assert_eq!(pods.servers[&3].status().members.len(), 4);
}

#[test]
fn a_sole_founder_joins_the_cluster_at_announce_to() {
    let mut pods = Pods::with_records(|_| {});
    pods.adjust = |config| {
        config.bootstrap.clear();
        config.seeds = Some(Arc::new(NoSeeds));
        config.expect = 1;
    };
    pods.start(3, 13);
    pods.wait_until_all_append();
    assert_eq!(pods.servers[&3].status().members.len(), 4);
}

#[test]
fn a_waiting_node_names_each_unreachable_member_and_the_reason() {
    let mut pods = Pods::with_records(|config| config.announce_to = None);
    for pod in 0..3 {
        pods.kill(pod);
    }
    pods.start(0, 11);

    let server = &pods.servers[&0];
    let reasons = server.run(server.node.waiting_for()).join("; ");
    let wrong_node = format!(
        "cannot reach {} ({}: the node there is {})",
        pods.name(1),
        pods.at(11),
        pods.name(0)
    );
    let dead = format!("cannot reach {} ({}: ", pods.name(2), pods.at(12));
    for expected in ["waiting for a leader", &wrong_node, &dead] {
        assert!(reasons.contains(expected), "{reasons}");
    }
}

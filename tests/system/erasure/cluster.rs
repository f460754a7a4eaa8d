//! A cluster with TLS and accounts, whose nodes can be killed and whose files can be searched.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use annals_client::{Client, Error, ReadOptions, Recorded};
use anyhow::{bail, ensure};
use base64::Engine as _;
use serde_json::Value;

use super::until;
use crate::support::{CommandOutput, TestCluster, eventually, run, send_request};

/// The password of every account.
pub(crate) const PASSWORD: &str = "correct-horse-battery";

/// The exit code of a search that has found the string.
pub(crate) const EXIT_FOUND: i32 = 4;

/// The last bytes of a complete SST file (`kBlockBasedTableMagicNumber` of RocksDB).
const TABLE_MAGIC: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();

pub(crate) struct Fixture {
    pub(crate) nodes: TestCluster,
    /// The administrator's connection to each node. A restart replaces it.
    clients: BTreeMap<u16, Client>,
}

// Processes.
impl Fixture {
    /// Starts a new cluster, and waits until the administrator can use every node.
    pub(crate) async fn start(count: u16, options: &[&str]) -> Fixture {
        let nodes = TestCluster::new(count)
            .tls("unused")
            .admin_password(PASSWORD)
            .options(options);
        let mut cluster = Fixture {
            nodes,
            clients: BTreeMap::new(),
        };
        for port in cluster.nodes.ports() {
            cluster
                .nodes
                .add_argument(port, &format!("--node-name=node-{port}"));
            cluster.spawn(port);
        }
        cluster.wait_until_current().await;
        cluster
    }

    /// Starts a node without waiting for it.
    pub(crate) fn spawn(&mut self, port: u16) {
        self.nodes.spawn(port);
        self.clients.insert(port, self.connect(port, "admin"));
    }

    /// Kills a node while it writes no SST file, because a search cannot decode an incomplete one.
    /// RocksDB also compacts on an idle node. A shutdown could remove what an erasure has left.
    pub(crate) fn kill_for_search(&mut self, port: u16) {
        let pid = self.nodes.pid(port);
        let data = self.nodes.data(port);
        eventually("the node writes no SST file", || {
            self.nodes.pause(port);
            eventually("the node is paused", || is_paused(pid).then_some(()));
            if has_incomplete_table(&data) {
                self.nodes.resume(port);
                return None;
            }
            Some(())
        });
        self.nodes.kill(port);
    }

    /// Kills all running nodes, so that their files can be searched.
    pub(crate) fn kill_all(&mut self) {
        for port in self.nodes.running() {
            self.kill_for_search(port);
        }
    }

    /// Waits until every running node has applied all that was acknowledged before this call.
    pub(crate) async fn wait_until_current(&self) {
        for port in self.nodes.running() {
            let client = self.client(port).linearizable();
            until("a linearizable read", async || {
                let read = client.read(ReadOptions::stream("$clusterVersion")).await?;
                Ok(read.collect().await?)
            })
            .await;
        }
    }

    /// Waits for a leader, and returns its port.
    pub(crate) async fn leader(&self) -> u16 {
        until("a leader", async || {
            for port in self.nodes.running() {
                if let Ok(status) = self.client(port).cluster().status().await
                    && status.leader == status.node
                {
                    return Ok(port);
                }
            }
            bail!("no running node leads")
        })
        .await
    }

    /// Returns the port of a running node that does not lead.
    pub(crate) async fn follower(&self) -> u16 {
        let leader = self.leader().await;
        let follower = self
            .nodes
            .running()
            .into_iter()
            .find(|port| *port != leader);
        follower.expect("another node is running")
    }
}

// Requests.
impl Fixture {
    /// Returns a connection string with which this node serves the requests, even as a follower.
    fn url(&self, port: u16, login: &str) -> String {
        let url = self.nodes.url_as(port, (login, PASSWORD));
        format!("{url}&nodePreference=follower")
    }

    pub(crate) fn connect(&self, port: u16, login: &str) -> Client {
        Client::from_connection_string(&self.url(port, login)).expect("a connection string")
    }

    /// Returns the administrator's connection to a node.
    pub(crate) fn client(&self, port: u16) -> Client {
        self.clients[&port].clone()
    }

    /// Returns the administrator's connection to the leader.
    pub(crate) async fn admin(&self) -> Client {
        self.client(self.leader().await)
    }

    /// Runs a command as the administrator.
    pub(crate) fn command(&self, port: u16, arguments: &[&str]) -> CommandOutput {
        run(&[arguments, &["--server", &self.url(port, "admin")]].concat())
    }

    /// Sends a GET request as the administrator, and returns the body of the response.
    pub(crate) fn get(&self, port: u16, path: &str) -> String {
        let credentials =
            base64::engine::general_purpose::STANDARD.encode(format!("admin:{PASSWORD}"));
        let header = format!("authorization: Basic {credentials}");
        let connection = self.nodes.certs().connect(port).expect("the node listens");
        let response = send_request(connection, "GET", path, &[&header]).expect("a response");
        assert!(
            [200, 404, 410].contains(&response.status),
            "GET {path}: {response:?}"
        );
        response.body
    }

    /// Returns the visible events of a stream, which need not exist.
    pub(crate) async fn read_with_placeholders(&self, stream: &str) -> Vec<Recorded> {
        let client = self.admin().await.linearizable();
        let read = async {
            client
                .read(ReadOptions::stream(stream))
                .await?
                .collect()
                .await
        };
        match read.await {
            Ok(events) => events,
            Err(Error::StreamNotFound(_) | Error::StreamDeleted(_)) => Vec::new(),
            Err(error) => panic!("cannot read {stream}: {error}"),
        }
    }

    /// As [`Fixture::read_with_placeholders`], but only the events that have content.
    pub(crate) async fn read(&self, stream: &str) -> Vec<Recorded> {
        let mut events = self.read_with_placeholders(stream).await;
        events.retain(|event| !event.is_erased());
        events
    }

    /// Waits until the audit trail has an entry of the administrator for this action and object.
    pub(crate) async fn assert_audited(&self, action: &str, object: &str) {
        until(&format!("the audit entry {action} {object}"), async || {
            for event in self.read("$audit").await {
                let entry: Value = serde_json::from_slice(&event.data)?;
                if entry["act"] == action && entry["on"] == object && entry["who"] == "admin" {
                    return Ok(());
                }
            }
            bail!("there is none")
        })
        .await;
    }

    /// Asserts that all running nodes have the same events and the same projection states.
    pub(crate) async fn assert_replicas_equal(&self) {
        let tail = self.admin().await.cluster().status().await;
        let tail = tail.expect("a status").tail;
        until("the replicas are equal", async || {
            let mut replicas = Vec::new();
            for port in self.nodes.running() {
                let cluster = self.client(port).cluster();
                let reply = cluster.hash_with_views(Some(tail)).await?;
                replicas.push((reply.hash, reply.projections));
            }
            let are_equal = replicas.windows(2).all(|pair| pair[0] == pair[1]);
            ensure!(are_equal, "{replicas:#?}");
            Ok(())
        })
        .await;
    }
}

// Files.
impl Fixture {
    /// Runs the search that decodes the files of a stopped node.
    pub(crate) fn search(&self, port: u16, marker: &str) -> CommandOutput {
        let data = self.nodes.data(port);
        run(&["node", "verify", "--data", utf8(&data), "--search", marker])
    }

    /// Asserts that neither the files nor the log of a stopped node have the marker, and that the files
    /// are intact.
    pub(crate) fn assert_files_clean(&self, port: u16, marker: &str) {
        let data = self.nodes.data(port);
        let uncompressed = files_containing(&data, marker);
        assert!(uncompressed.is_empty(), "the marker is in {uncompressed:?}");
        self.search(port, marker).exits(0);
        run(&["node", "verify", "--data", utf8(&data)]).exits(0);

        let log = self.nodes.log(port);
        let quoting: Vec<&str> = log.lines().filter(|line| line.contains(marker)).collect();
        assert!(quoting.is_empty(), "node {port} has logged {quoting:#?}");
    }
}

/// True if every thread of a process has stopped. Without `/proc`, that is assumed.
fn is_paused(pid: u32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else {
        return true;
    };
    threads.flatten().all(|thread| {
        let status = fs::read_to_string(thread.path().join("status"));
        status.is_ok_and(|status| status.contains("\nState:\tT"))
    })
}

fn has_incomplete_table(directory: &Path) -> bool {
    let mut entries = fs::read_dir(directory).expect("a data directory");
    entries.any(|entry| {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            return has_incomplete_table(&path);
        }
        let is_table = path.extension().is_some_and(|extension| extension == "sst");
        is_table && !fs::read(&path).expect("a file").ends_with(&TABLE_MAGIC)
    })
}

pub(crate) fn utf8(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}

/// Returns the files below a directory that have the marker as plain bytes. This misses compressed
/// copies, but it does not depend on the product's own search.
pub(crate) fn files_containing(directory: &Path, marker: &str) -> Vec<PathBuf> {
    let output = std::process::Command::new("grep")
        .args(["--recursive", "--files-with-matches", "--fixed-strings"])
        .args([marker, utf8(directory)])
        .env("LC_ALL", "C")
        .output();
    let output = CommandOutput::from_output(&output.expect("grep is installed"));
    assert!([0, 1].contains(&output.code), "{output:#?}");
    output.out.lines().map(PathBuf::from).collect()
}

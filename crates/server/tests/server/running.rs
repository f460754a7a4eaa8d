//! A node that belongs to one test, and ends with it.

use std::net::TcpListener;
use std::thread::JoinHandle;
use std::time::Duration;

use annals_proto::annals::v1::StatusRequest;
use annals_proto::annals::v1::cluster_client::ClusterClient;
use annals_server::Config;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::Channel;

/// A node with its own thread, runtime, port and data directory. Dropping it ends the node at once.
pub(crate) struct RunningNode {
    pub(crate) address: String,
    /// Requests a graceful shutdown.
    pub(crate) stop: CancellationToken,
    kill: CancellationToken,
    thread: Option<JoinHandle<()>>,
    _data: TempDir,
}

/// Returns a listener on a free port. The node takes it over, so no other process can get the port.
pub(crate) fn listen() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    listener
}

/// Fails until a new cluster has recorded its version, so that this event precedes everything in a test.
pub(crate) async fn check_first_event(channel: &Channel) -> Result<(), Status> {
    let mut cluster = ClusterClient::new(channel.clone());
    let status = cluster.status(StatusRequest {}).await?.into_inner();
    if status.tail == 0 {
        return Err(Status::unavailable("the log is empty"));
    }
    Ok(())
}

impl RunningNode {
    /// Starts a node that forms a cluster alone, unless `change` sets other members.
    pub(crate) fn start(listener: TcpListener, change: impl FnOnce(&mut Config)) -> RunningNode {
        let data = tempfile::tempdir().expect("a directory");
        let address = listener.local_addr().expect("bound").to_string();
        let mut config = Config {
            insecure: true,
            node_address: Some(address.clone()),
            bootstrap: vec![address.clone()],
            data: data.path().to_owned(),
            disk_reserve_bytes: 1,
            bootstrap_wait_heartbeats: 0,
            ..Config::default()
        };
        change(&mut config);

        let stop = CancellationToken::new();
        let kill = CancellationToken::new();
        let thread = std::thread::spawn({
            let stop = stop.clone();
            let kill = kill.clone();
            move || run(config, listener, stop, &kill)
        });
        RunningNode {
            address,
            stop,
            kill,
            thread: Some(thread),
            _data: data,
        }
    }

    /// Waits until the node has shut down without an error.
    pub(crate) async fn join(mut self) {
        let thread = self.thread.take().expect("it is joined only once");
        tokio::task::spawn_blocking(|| thread.join())
            .await
            .expect("joined")
            .expect("it ends well");
    }
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        // A graceful shutdown would wait for the test's clients, whose thread is blocked here.
        self.kill.cancel();
        if let Some(thread) = self.thread.take() {
            let ended = thread.join();
            assert!(ended.is_ok() || std::thread::panicking(), "the node failed");
        }
    }
}

fn run(config: Config, listener: TcpListener, stop: CancellationToken, kill: &CancellationToken) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
        let node = annals_server::run(config, Some(listener), stop);
        if let Some(result) = kill.run_until_cancelled(node).await {
            result.expect("the node runs");
        }
    });
    runtime.shutdown_timeout(Duration::from_secs(3));
}

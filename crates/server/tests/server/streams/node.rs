//! The node that the tests call.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use annals_server::Config;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::requests::*;

pub(crate) const APPEND_BYTES_MAX: u64 = 20 * 1024 * 1024;
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// A node on its own thread, because each test has its own runtime.
pub(crate) struct Node {
    pub(crate) address: String,
    pub(crate) stop: CancellationToken,
}

pub(crate) fn start(name: &str) -> Node {
    start_with(name, |_| {})
}

/// The same, with changes to the configuration.
pub(crate) fn start_with(name: &str, change: impl FnOnce(&mut Config)) -> Node {
    let listener = listen();
    let bootstrap = vec![listener.local_addr().expect("bound").to_string()];
    start_on(listener, name, bootstrap, change)
}

/// Three nodes that form a cluster, configured alike.
pub(crate) fn start_three(name: &str, change: impl Fn(&mut Config)) -> [Node; 3] {
    let listeners = [listen(), listen(), listen()];
    let bootstrap: Vec<String> = listeners
        .iter()
        .map(|listener| listener.local_addr().expect("bound").to_string())
        .collect();
    let mut number = 0;
    listeners.map(|listener| {
        number += 1;
        start_on(
            listener,
            &format!("{name}-{number}"),
            bootstrap.clone(),
            &change,
        )
    })
}

fn listen() -> std::net::TcpListener {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    listener
}

fn start_on(
    listener: std::net::TcpListener,
    name: &str,
    bootstrap: Vec<String>,
    change: impl FnOnce(&mut Config),
) -> Node {
    let data: PathBuf = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("streams-{name}"));
    let _ = std::fs::remove_dir_all(&data);
    let address = listener.local_addr().expect("bound").to_string();
    let mut config = Config {
        insecure: true,
        node_address: Some(address.clone()),
        bootstrap,
        data,
        append_bytes_max: APPEND_BYTES_MAX,
        disk_reserve_bytes: 1,
        bootstrap_wait_heartbeats: 0,
        // The time that a read waits for a demanded position.
        request_timeout_ms: 2_000,
        ..Config::default()
    };
    change(&mut config);
    let stop = CancellationToken::new();
    let token = stop.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async move {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
            annals_server::run(config, Some(listener), token)
                .await
                .expect("the node runs");
        });
    });
    Node { address, stop }
}

pub(crate) async fn shared() -> Channel {
    static NODE: OnceLock<Node> = OnceLock::new();
    connect(&NODE.get_or_init(|| start("shared")).address).await
}

/// A connection to a node that takes appends.
pub(crate) async fn connect(address: &str) -> Channel {
    let endpoint: Endpoint = format!("http://{address}").parse().expect("an address");
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        let attempt = async {
            let channel = endpoint
                .connect()
                .await
                .map_err(|error| Status::unavailable(error.to_string()))?;
            append(&channel, &fresh("warm-up"), Any, &[event("Ready")]).await?;
            Ok::<_, Status>(channel)
        };
        match attempt.await {
            Ok(channel) => return channel,
            Err(status) if tokio::time::Instant::now() > deadline => {
                panic!("the node does not serve: {status}")
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

pub(crate) async fn assert_serving(channel: &Channel) {
    let stream = fresh("canary");
    append(channel, &stream, NoStream, &[event("Canary")])
        .await
        .expect("the node takes appends");
    assert_eq!(
        revisions(
            &read(channel, forwards(&stream))
                .await
                .expect("the node reads")
        ),
        [0]
    );
}

/// Returns the value of a series, which is given with its labels.
pub(crate) fn metric(address: &str, series: &str) -> f64 {
    use std::io::{Read as _, Write as _};

    let mut connection = std::net::TcpStream::connect(address).expect("it listens");
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).expect("sent");
    let mut response = String::new();
    connection.read_to_string(&mut response).expect("text");
    let value = response
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    let value = value.unwrap_or_else(|| panic!("there is no series {series}"));
    value.trim().parse().expect("a number")
}

//! The node that the tests call.

use std::time::Duration;

use annals_server::Config;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::requests::*;
pub(crate) use crate::running::RunningNode as Node;
use crate::running::{check_first_event, listen};

pub(crate) const APPEND_BYTES_MAX: u64 = 20 * 1024 * 1024;
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) fn start() -> Node {
    start_with(|_| {})
}

/// The same, with changes to the configuration.
pub(crate) fn start_with(change: impl FnOnce(&mut Config)) -> Node {
    start_on(listen(), change)
}

/// Three nodes that form a cluster, configured alike.
pub(crate) fn start_three(change: impl Fn(&mut Config)) -> [Node; 3] {
    let listeners = [listen(), listen(), listen()];
    let bootstrap: Vec<String> = listeners
        .iter()
        .map(|listener| listener.local_addr().expect("bound").to_string())
        .collect();
    listeners.map(|listener| {
        start_on(listener, |config| {
            config.bootstrap = bootstrap.clone();
            change(config);
        })
    })
}

fn start_on(listener: std::net::TcpListener, change: impl FnOnce(&mut Config)) -> Node {
    Node::start(listener, |config| {
        config.append_bytes_max = APPEND_BYTES_MAX;
        // The time that a read waits for a demanded position.
        config.request_timeout_ms = 2_000;
        change(config);
    })
}

/// Starts a node, and connects to it once it accepts appends.
pub(crate) async fn serving() -> (Node, Channel) {
    let node = start();
    let channel = connect(&node.address).await;
    (node, channel)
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
            check_first_event(&channel).await?;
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

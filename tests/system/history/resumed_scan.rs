//! A scan of the Rust client whose connection breaks.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annals_client::scan::ScanQuery;
use annals_client::{Client, Direction, Expected, NewEvent};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::node::Node;
use crate::support::{Account, url};

const EVENT_BYTES: usize = 100_000;
const EVENTS: u64 = 60;
/// More than a page, and less than half of the events.
const BYTES_PER_CONNECTION: u64 = 2_500_000;

/// Starts a proxy that closes each connection after [`BYTES_PER_CONNECTION`] from the node. Returns its
/// port, and the number of its connections.
async fn breaking_proxy(node_port: u16) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = connections.clone();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            counter.fetch_add(1, Ordering::Relaxed);
            let node = TcpStream::connect(("127.0.0.1", node_port)).await;
            let mut node = node.expect("the node listens");
            tokio::spawn(async move {
                let (mut from_client, mut to_client) = client.split();
                let (from_node, mut to_node) = node.split();
                let mut from_node = from_node.take(BYTES_PER_CONNECTION);
                tokio::select! {
                    _ = tokio::io::copy(&mut from_client, &mut to_node) => {}
                    _ = tokio::io::copy(&mut from_node, &mut to_client) => {}
                }
            });
        }
    });
    (port, connections)
}

#[tokio::test]
async fn a_scan_resumes_as_of_its_position_and_returns_each_event_once() {
    let node = Node::start();
    for (stream, direction) in [("a-1", Direction::Forwards), ("b-1", Direction::Backwards)] {
        for _ in 0..EVENTS {
            let events = vec![NewEvent::new("Large", false, vec![7; EVENT_BYTES])];
            let appended = node.client.append(stream, Expected::Any, events).await;
            appended.expect("appended");
        }
        let (port, connections) = breaking_proxy(node.running.port).await;
        let url = Account::Application.sign_in(&url(port));
        let client = Client::from_connection_string(&url).expect("valid");
        let query = ScanQuery {
            streams: vec![stream.to_owned()],
            direction,
            ..ScanQuery::default()
        };

        let scanning = client.events().scan(&query).await.expect("started");
        node.append(stream, &[1]).await;
        let events = scanning.collect().await.expect("resumed");

        let mut revisions: Vec<u64> = events.iter().map(|event| event.revision).collect();
        if direction == Direction::Backwards {
            revisions.reverse();
        }
        assert_eq!(revisions, Vec::from_iter(0..EVENTS));
        assert!(connections.load(Ordering::Relaxed) >= 3);
    }
}

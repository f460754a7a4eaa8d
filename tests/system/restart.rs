//! The amount of data that a node reads at startup does not depend on the size of its events.

use std::path::Path;

use annals_client::{Client, Expected, NewEvent};
use bytes::Bytes;

use crate::support::{Running, Serve, free_ports, url};

const MIB: u64 = 1024 * 1024;
const EVENTS: u64 = 120;

/// A start reads the newest segment of the log in full. That has 32 MiB at most.
const READ_BYTES_MAX: u64 = 40 * MIB;

fn start(data: &Path, port: u16) -> Running {
    Serve::new(port, data)
        .without_accounts("each lookup of an account can load a block with one large event")
        .log_level("warn")
        .bootstrap_alone()
        .start()
}

/// Returns the bytes that a process has read, whether from the disk or from the page cache.
fn bytes_read(node: &Running) -> u64 {
    let io =
        std::fs::read_to_string(format!("/proc/{}/io", node.child.id())).expect("Linux counts I/O");
    let count = io
        .lines()
        .find_map(|line| line.strip_prefix("rchar: "))
        .expect("a line rchar");
    count.parse().expect("a number")
}

/// Returns a mebibyte that does not compress.
fn noise() -> Bytes {
    let mut state = 1_u64;
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < MIB {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        bytes.extend_from_slice(&state.to_be_bytes()[..4]);
    }
    bytes.into()
}

#[tokio::test]
async fn a_start_reads_no_event_bodies_and_still_recognises_retries() {
    let data = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let connect = || Client::from_connection_string(&url(port)).expect("a connection string");
    let body = noise();
    let events: Vec<NewEvent> = (0..EVENTS)
        .map(|_| NewEvent::new("Large", false, body.clone()))
        .collect();

    let node = start(data.path(), port);
    let client = connect();
    let mut positions = Vec::new();
    for event in &events {
        positions.push(
            client
                .append("large-1", Expected::Any, vec![event.clone()])
                .await
                .expect("appended")
                .position,
        );
    }
    drop(client);
    assert_eq!(
        tokio::task::spawn_blocking(|| node.terminate())
            .await
            .expect("stopped"),
        Some(0)
    );

    let node = start(data.path(), port);
    let read = bytes_read(&node);
    assert!(
        read < READ_BYTES_MAX,
        "a start with {EVENTS} MiB of events read {} MiB",
        read / MIB
    );

    let client = connect();
    for index in [0, events.len() - 1] {
        let retried = client
            .append("large-1", Expected::Any, vec![events[index].clone()])
            .await
            .expect("a retry");
        assert_eq!(retried.position, positions[index]);
    }
    drop(client);
    assert_eq!(
        tokio::task::spawn_blocking(|| node.terminate())
            .await
            .expect("stopped"),
        Some(0)
    );
}

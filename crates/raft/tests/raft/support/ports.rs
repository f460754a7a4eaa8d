//! Reserves ports across the processes of all test suites.
//!
//! A node that restarts must get its port back, so a listener cannot hold the port. The reservation
//! is an abstract Unix socket instead, which the kernel releases when the process exits.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

/// Below the ephemeral range, so that no outgoing connection takes the port of a stopped node.
const PORTS: Range<u16> = 10_000..30_000;

/// Returns a free port that stays reserved until this process exits.
pub(super) fn reserve() -> u16 {
    // A random start avoids the ports that the previous test has just used.
    let start = rand::random_range(PORTS);
    for port in (start..PORTS.end).chain(PORTS.start..start) {
        let name = format!("annals-test-port-{port}");
        let name = SocketAddr::from_abstract_name(name).expect("a short name");
        let Ok(reservation) = UnixListener::bind_addr(&name) else {
            continue;
        };
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            std::mem::forget(reservation);
            return port;
        }
    }
    panic!("no port in {PORTS:?} is free");
}

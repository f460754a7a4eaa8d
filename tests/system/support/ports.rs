//! Reserves ports, so that tests in other threads and processes do not choose the same ones.
//!
//! A port is free while its node is being started or restarted, so binding it is no reservation.
//! Instead, its owner binds the abstract Unix socket `annals-test-port-<port>`, which the kernel
//! releases even if the owner is killed. The harnesses in other languages use the same names.

use std::cell::RefCell;
use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

use uuid::Uuid;

/// Below the ephemeral range, so that no outgoing connection takes a port before its node binds it.
const PORTS: Range<u16> = 10_000..30_000;

thread_local! {
    /// Each test has its own thread. If reservations lasted as long as the process, `cargo test`
    /// could reach the limit of open files.
    static RESERVATIONS: RefCell<Vec<UnixListener>> = const { RefCell::new(Vec::new()) };
}

/// Reserves `count` consecutive free ports until the calling thread ends, and returns the first.
pub(crate) fn free_ports(count: u16) -> u16 {
    let choices = u64::from(PORTS.end - PORTS.start - count);
    for _ in 0..1_000 {
        // A random choice makes it unlikely that a port is reused while late clients still call it.
        let (_, random) = Uuid::new_v4().as_u64_pair();
        let first = PORTS.start + u16::try_from(random % choices).expect("below 2^16");
        let reserved: Option<Vec<UnixListener>> = (first..first + count).map(reserve).collect();
        if let Some(reserved) = reserved {
            RESERVATIONS.with_borrow_mut(|all| all.extend(reserved));
            return first;
        }
    }
    panic!("no {count} consecutive free ports");
}

/// Releases all ports of the calling thread, for a test that runs any number of cases.
pub(crate) fn release_ports() {
    RESERVATIONS.with_borrow_mut(Vec::clear);
}

fn reserve(port: u16) -> Option<UnixListener> {
    let name = SocketAddr::from_abstract_name(format!("annals-test-port-{port}"));
    let reservation = UnixListener::bind_addr(&name.expect("a short name")).ok()?;
    TcpListener::bind(("127.0.0.1", port)).ok()?;
    Some(reservation)
}

#[test]
fn a_reserved_port_cannot_be_reserved_again() {
    let first = free_ports(2);
    assert!(reserve(first).is_none());
    assert!(reserve(first + 1).is_none());
}

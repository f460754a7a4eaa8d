//! Revocations of an external identity, also on a node that has not applied them.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tonic::Code;

use super::cluster::{Fixture, bearer};
use super::{HOUR, MAPPINGS, cluster_with_provider};
use crate::support::oidc::TestIssuer;
use crate::support::{address, eventually, free_ports};

/// A proxy in front of a node. While it is closed, the node receives no replication, but its own
/// requests still reach the leader.
struct Gate {
    address: String,
    is_open: watch::Sender<bool>,
}

impl Gate {
    async fn in_front_of(port: u16) -> Gate {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (is_open, watching) = watch::channel(true);
        let gate = Gate {
            address: listener.local_addr().expect("bound").to_string(),
            is_open,
        };
        tokio::spawn(async move {
            while let Ok((peer, _)) = listener.accept().await {
                tokio::spawn(relay(peer, port, watching.clone()));
            }
        });
        gate
    }

    fn set_open(&self, is_open: bool) {
        self.is_open.send_replace(is_open);
    }
}

/// Relays one connection until either side ends it.
async fn relay(mut peer: TcpStream, port: u16, mut is_open: watch::Receiver<bool>) -> Option<()> {
    let mut node = TcpStream::connect(address(port)).await.ok()?;
    let (mut from_peer, mut to_peer) = peer.split();
    let (mut from_node, mut to_node) = node.split();
    let inbound = async {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let length = from_peer.read(&mut buffer).await.ok()?;
            if length == 0 {
                return Some(());
            }
            is_open.wait_for(|is_open| *is_open).await.ok()?;
            to_node.write_all(&buffer[..length]).await.ok()?;
        }
    };
    tokio::select! {
        result = inbound => result,
        result = tokio::io::copy(&mut from_node, &mut to_peer) => result.ok().map(drop),
    }
}

/// Starts a leader, and a replica behind a gate. Returns the port of the replica.
fn leader_and_replica() -> (Fixture, u16, Gate) {
    // The replica must not give up on its leader while the gate is closed.
    let mut cluster = Fixture::start(1, &["election_min_ms=20000", "election_max_ms=21000"]);
    let replica = free_ports(1);
    let gate = cluster.runtime.block_on(Gate::in_front_of(replica));
    cluster.add_replica(replica, &gate.address);
    (cluster, replica, gate)
}

/// Checks that an identity cannot append through a node that has not applied the command that ends it.
fn assert_no_append_through_lagging_node(end_ann: impl Fn(&Fixture, &TestIssuer)) {
    let (cluster, replica, gate) = leader_and_replica();
    let issuer = TestIssuer::start();
    let mappings = "[subjects]\nann = ['orders']\nbob = ['orders']";
    cluster.apply(&issuer.definition("corp", mappings));
    let ann = bearer(&issuer.token("ann", &[], HOUR));
    let bob = bearer(&issuer.token("bob", &[], HOUR));
    assert_eq!(cluster.append(replica, &ann, "order-1").status, 201);

    gate.set_open(false);
    std::thread::scope(|scope| {
        // The lagging replica can still append, so only the revocation can stop the second append.
        let as_bob = scope.spawn(|| cluster.append(replica, &bob, "order-1"));
        eventually("the leader has the forwarded event", || {
            (cluster.authors("order-1").len() == 2).then_some(())
        });

        end_ann(&cluster, &issuer);
        assert!(cluster.who_am_i(replica, &ann).is_ok(), "the replica lags");
        let as_ann = scope.spawn(|| cluster.append(replica, &ann, "order-1"));

        // Give it time to be forwarded. If it arrives later, it must be rejected all the same.
        std::thread::sleep(Duration::from_secs(1));
        gate.set_open(true);
        let response = as_ann.join().expect("a response");
        assert!([401, 503, 504].contains(&response.status), "{response:?}");
        as_bob.join().expect("a response");
    });

    eventually("the replica has caught up", || {
        cluster.who_am_i(replica, &ann).err()
    });
    assert_eq!(cluster.append(replica, &ann, "order-1").status, 401);
    assert_eq!(cluster.append(replica, &bob, "order-1").status, 201);
    assert_eq!(
        cluster.authors("order-1"),
        ["corp:ann", "corp:bob", "corp:bob"]
    );
}

#[test]
fn a_revoked_identity_cannot_append_through_a_lagging_node() {
    assert_no_append_through_lagging_node(|cluster, _| {
        cluster.admin(&["user", "revoke", "corp:ann"]);
    });
}

#[test]
fn an_identity_whose_mapping_was_removed_cannot_append_through_a_lagging_node() {
    assert_no_append_through_lagging_node(|cluster, issuer| {
        cluster.apply(&issuer.definition("corp", "[subjects]\nbob = ['orders']"));
    });
}

#[test]
fn a_lagging_node_does_not_reject_the_tokens_of_a_new_provider() {
    let (cluster, replica, gate) = leader_and_replica();
    let issuer = TestIssuer::start();
    let ann = bearer(&issuer.token("ann", &["shop"], HOUR));

    gate.set_open(false);
    cluster.apply(&issuer.definition("corp", MAPPINGS));
    let status = cluster.who_am_i(replica, &ann).expect_err("it cannot know");
    assert_eq!(status.code(), Code::Unavailable);

    gate.set_open(true);
    eventually("the token is accepted", || {
        let result = cluster.who_am_i(replica, &ann);
        if let Err(status) = &result {
            assert_eq!(status.code(), Code::Unavailable);
        }
        result.ok()
    });
}

#[test]
fn tokens_from_before_a_revocation_never_work_again() {
    let (cluster, issuer) = cluster_with_provider(1);
    let wait_for_accepted_token = || {
        eventually("a new token is accepted", || {
            let token = issuer.token("ann", &["shop"], HOUR);
            (cluster.code_for(&token) == Code::Ok).then_some(token)
        })
    };

    let first = wait_for_accepted_token();
    cluster.admin(&["user", "revoke", "corp:ann", "--sign-out"]);
    assert_eq!(cluster.code_for(&first), Code::Unauthenticated);

    let second = wait_for_accepted_token();
    cluster.admin(&["user", "revoke", "corp:ann"]);
    assert_eq!(cluster.code_for(&second), Code::Unauthenticated);
    assert_eq!(
        cluster.code_for(&issuer.token("bob", &["shop"], HOUR)),
        Code::Ok
    );

    cluster.admin(&["user", "enable", "corp:ann"]);
    wait_for_accepted_token();
    assert_eq!(cluster.code_for(&first), Code::Unauthenticated);
    assert_eq!(cluster.code_for(&second), Code::Unauthenticated);
}

//! A call that a follower relays to the leader has the guards of a direct call.

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_client::PersistentSubscriptionsClient;
use tonic::Code;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

use super::cluster::{Fixture, authorized, basic};
use crate::support::{eventually, run_with_input};

const OWNER: [u8; 4] = [127, 0, 0, 2];
const STRANGER: [u8; 4] = [127, 0, 0, 3];

/// Makes a call as `ann` that only operators may make, and claims to be somewhere else.
fn call(cluster: &Fixture, port: u16, source: [u8; 4], password: &str) -> Code {
    let ca = std::fs::read(cluster.nodes.certs().ca()).expect("the CA");
    let endpoint = Endpoint::from_shared(format!("https://127.0.0.1:{port}"))
        .expect("an address")
        .local_address(Some(source.into()))
        .tls_config(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)))
        .expect("valid");
    let mut request = authorized(Empty {}, &basic("ann", password));
    let claimed = "192.0.2.1:1".parse().expect("ASCII");
    request.metadata_mut().insert("annals-for-address", claimed);
    cluster.runtime.block_on(async {
        let channel = endpoint.connect().await.expect("the node listens");
        let mut client = PersistentSubscriptionsClient::new(channel);
        let result = client.restart_subsystem(request).await;
        result.expect_err("she is no operator").code()
    })
}

#[test]
fn a_follower_throttles_guesses_and_the_audit_trail_names_the_client() {
    const PASSWORD: &str = "anns-password";
    let cluster = Fixture::start(3, &[]);
    let follower = cluster.nodes.follower();
    let admin = cluster.nodes.admin_url(cluster.first);
    let create = [
        "user",
        "create",
        "ann",
        "--password-stdin",
        "--server",
        &admin,
    ];
    run_with_input(&create, &format!("{PASSWORD}\n")).exits(0);
    eventually("the owner is authenticated", || {
        (call(&cluster, follower, OWNER, PASSWORD) == Code::PermissionDenied).then_some(())
    });

    // After the sixth guess the stranger has to wait for two seconds.
    for guess in 0..6 {
        let code = call(&cluster, follower, STRANGER, &format!("guess-{guess}"));
        assert_eq!(code, Code::Unauthenticated);
    }
    let right_guess = call(&cluster, follower, STRANGER, PASSWORD);
    assert_eq!(right_guess, Code::Unauthenticated);
    let owner = call(&cluster, follower, OWNER, PASSWORD);
    assert_eq!(owner, Code::PermissionDenied);

    eventually("both addresses are audited", || {
        let entries = cluster.audit_trail();
        let has = |action: &str, from: &str| {
            entries
                .iter()
                .any(|entry| entry["act"] == action && entry["from"] == from)
        };
        (has("subscriptions:restart", "127.0.0.2") && has("authenticate", "127.0.0.3"))
            .then_some(())
    });
}

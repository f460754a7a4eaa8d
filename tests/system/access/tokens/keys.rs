//! The keys of a provider: rotation, withdrawal, files, and outages.

use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use annals_proto::annals::v1;
use annals_proto::annals::v1::events_client::EventsClient;
use futures::{StreamExt as _, stream};
use serde_json::json;
use tonic::Code;

use super::cluster::{Fixture, authorized, bearer, who_am_i};
use super::{HOUR, MAPPINGS, cluster_with_provider};
use crate::support::oidc::{Behavior, FLOOD_BYTES, TestIssuer, signing_input};
use crate::support::{WAIT_TIMEOUT, address, eventually, free_ports};

#[test]
fn a_rotation_under_load_fails_no_call_and_causes_one_fetch() {
    let (cluster, issuer) = cluster_with_provider(1);
    let token = RwLock::new(issuer.token("ann", &["shop"], HOUR));
    let appended = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let fetches_before = issuer.key_fetches();

    let append_until_done = || {
        while !is_done.load(Ordering::Relaxed) {
            let authorization = bearer(&token.read().expect("not poisoned"));
            let response = cluster.append(cluster.first, &authorization, "order-1");
            assert_eq!(response.status, 201, "{response:?}");
            appended.fetch_add(1, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..8).map(|_| scope.spawn(append_until_done)).collect();
        let wait_for_more_appends = || {
            let goal = appended.load(Ordering::Relaxed) + 40;
            while appended.load(Ordering::Relaxed) < goal
                && !writers.iter().any(|writer| writer.is_finished())
            {
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
        };
        wait_for_more_appends();
        issuer.rotate();
        *token.write().expect("not poisoned") = issuer.token("ann", &["shop"], HOUR);
        wait_for_more_appends();
        is_done.store(true, Ordering::Relaxed);
    });
    assert_eq!(issuer.key_fetches(), fetches_before + 1);
}

#[test]
fn a_withdrawn_key_ends_its_tokens_and_their_open_calls() {
    let (cluster, issuer) = cluster_with_provider(1);
    let old = issuer.token("ann", &["shop"], HOUR);
    let request = v1::EventsRequest {
        stream: "order-1".to_owned(),
        ..Default::default()
    };
    let mut events = EventsClient::new(cluster.channel(cluster.first));
    let watching = events.watch(authorized(request, &bearer(&old)));
    let mut messages = cluster
        .runtime
        .block_on(watching)
        .expect("open")
        .into_inner();

    issuer.rotate();
    assert_eq!(cluster.refresh(), None);
    assert_eq!(cluster.code_for(&old), Code::Ok);

    issuer.withdraw_old_keys();
    assert_eq!(cluster.refresh(), None);
    assert_eq!(cluster.code_for(&old), Code::Unauthenticated);
    assert_eq!(
        cluster.code_for(&issuer.token("ann", &["shop"], HOUR)),
        Code::Ok
    );

    let end = async {
        loop {
            match messages.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return Code::Ok,
                Err(status) => return status.code(),
            }
        }
    };
    let ended = async { tokio::time::timeout(WAIT_TIMEOUT, end).await };
    assert_eq!(cluster.runtime.block_on(ended), Ok(Code::Unauthenticated));
}

#[test]
fn random_key_ids_cause_one_fetch_in_ten_seconds() {
    let (cluster, issuer) = cluster_with_provider(1);
    let claims = issuer.claims("ann", &["shop"], HOUR);
    let channel = cluster.channel(cluster.first);
    let fetches_before = issuer.key_fetches();
    let start = Instant::now();

    let calls = stream::iter(0..10_000).for_each_concurrent(50, async |_| {
        let header = json!({ "alg": "ES256", "kid": uuid::Uuid::new_v4().to_string() });
        let token = format!("{}.AAAA", signing_input(&header, &claims));
        let result = who_am_i(channel.clone(), &bearer(&token)).await;
        assert_eq!(result.expect_err("rejected").code(), Code::Unauthenticated);
    });
    cluster.runtime.block_on(calls);

    let fetches = (issuer.key_fetches() - fetches_before) as u64;
    let allowed = 1 + start.elapsed().as_secs() / 10;
    assert!((1..=allowed).contains(&fetches), "{fetches} of {allowed}");
    assert_eq!(cluster.code_for(&issuer.sign(&claims)), Code::Ok);
    let counted = r#"annals_oidc_tokens_total{provider="corp",result="rejected"} 10000"#;
    assert!(cluster.metrics().contains(counted));
}

#[test]
fn known_keys_work_while_the_provider_fails_and_after_a_restart() {
    let (mut cluster, issuer) = cluster_with_provider(1);
    let new_token = || bearer(&issuer.token("ann", &["shop"], HOUR));

    for (behavior, expected) in [
        (Behavior::Down, "has failed"),
        (Behavior::Redirect, "status 302"),
        (Behavior::Flood, "is larger than"),
        (Behavior::Hang, "has not responded"),
    ] {
        issuer.set_behavior(behavior);
        eventually(&format!("{behavior:?} is reported"), || {
            cluster
                .refresh()
                .filter(|problem| problem.contains(expected))
        });
        assert_eq!(
            cluster
                .append(cluster.first, &new_token(), "order-1")
                .status,
            201
        );
        cluster.admin(&["stream", "append", "order-2", "--type", "T", "--data", "{}"]);
    }
    assert!(issuer.flooded_bytes_max() < FLOOD_BYTES / 10);

    // The node replays its log, and reads the keys from its data directory.
    issuer.set_behavior(Behavior::Down);
    cluster.restart();
    assert_eq!(
        cluster
            .append(cluster.first, &new_token(), "order-1")
            .status,
        201
    );
    let findings = cluster.try_admin(&["doctor", "-o", "json"]).lines();
    let finding = findings
        .iter()
        .find(|finding| finding["check"] == "providers");
    assert_eq!(finding.expect("it is checked")["grade"], "WARN");

    // A new node has no keys, and needs none to apply the same events.
    let replica = free_ports(1);
    cluster.add_replica(replica, &address(replica));
    cluster.admin(&["cluster", "hash"]);
    let status = cluster
        .who_am_i(replica, &new_token())
        .expect_err("no keys");
    assert_eq!(status.code(), Code::Unavailable);

    issuer.set_behavior(Behavior::Normal);
    eventually("the new node gets the keys", || {
        cluster.who_am_i(replica, &new_token()).ok()
    });
}

#[test]
fn a_token_of_kubernetes_works_through_a_file_that_is_replaced() {
    const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
    const SUBJECT: &str = "system:serviceaccount:shop:api";
    let cluster = Fixture::start(1, &[]);
    let signer = TestIssuer::start();
    let token_of = |subject: &str| {
        let mut claims = signer.claims(subject, &[], HOUR);
        claims.as_object_mut().expect("an object").remove("groups");
        claims["iss"] = json!(ISSUER);
        claims["aud"] = json!(["annals"]);
        claims["nbf"] = claims["iat"].clone();
        claims["kubernetes.io"] =
            json!({ "namespace": "shop", "serviceaccount": { "name": "api" } });
        signer.sign(&claims)
    };
    let definition = format!(
        "name = 'k8s'\n[oidc]\nissuer = '{ISSUER}'\naudience = 'annals'\njwks_file = 'k8s.json'\n\
         [subjects]\n'{SUBJECT}' = ['orders']"
    );

    let problem = cluster.apply(&definition).expect("the file is missing");
    assert!(problem.contains("k8s.json"), "{problem}");
    let old = token_of(SUBJECT);
    assert_eq!(cluster.code_for(&old), Code::Unavailable);

    cluster.write_secret("k8s.json", &signer.jwks().to_string());
    let caller = eventually("the file is read", || {
        cluster.who_am_i(cluster.first, &bearer(&old)).ok()
    });
    assert_eq!(caller.name, format!("k8s:{SUBJECT}"));
    let unmapped = token_of("system:serviceaccount:shop:default");
    assert_eq!(cluster.code_for(&unmapped), Code::Unauthenticated);

    signer.rotate();
    signer.withdraw_old_keys();
    cluster.write_secret("k8s.json", &signer.jwks().to_string());
    eventually("the old key is withdrawn", || {
        (cluster.code_for(&old) == Code::Unauthenticated).then_some(())
    });
    assert_eq!(cluster.code_for(&token_of(SUBJECT)), Code::Ok);
    assert_eq!(signer.key_fetches(), 0);
}

#[test]
fn the_token_for_fetching_keys_is_read_before_each_fetch() {
    let cluster = Fixture::start(1, &[]);
    let issuer = TestIssuer::start();
    cluster.write_secret("token", "first\n");
    let settings = format!("jwks_token_file = 'token'\n{MAPPINGS}");
    assert_eq!(cluster.apply(&issuer.definition("k8s", &settings)), None);
    assert_eq!(issuer.last_authorization(), Some(bearer("first")));

    cluster.write_secret("token", "second\n");
    assert_eq!(cluster.refresh(), None);
    assert_eq!(issuer.last_authorization(), Some(bearer("second")));
}

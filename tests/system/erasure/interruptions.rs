//! Erasures while nodes are cut off, and requests that their clients cancel.

use std::time::Duration;

use annals_proto::annals::v1::erasure_copy::State;
use serde_json::json;

use super::cluster::Fixture;
use super::copies::{ADA, Copies, append, event, new_marker};
use super::erasures::{self, Erasures, state_of_node};

/// The time after which a client gives up a request that cannot succeed.
const PATIENCE: Duration = Duration::from_millis(500);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_follower_that_is_cut_off_stays_pending_and_erases_when_it_returns() {
    let mut cluster = Fixture::start(3, &[]).await;
    let copies = Copies::make(&cluster).await;
    let absent = cluster.follower().await;
    cluster.nodes.pause(absent);

    // The other nodes must purge their logs without waiting for it.
    let request = erasures::of_event(copies.position);
    let erasures = Erasures(cluster.admin().await);
    erasures.start(&request).await.expect("started");
    let report = erasures.wait_until_pending(&request.id, 1).await;
    assert_eq!(state_of_node(&report, absent), State::Pending);

    cluster.nodes.resume(absent);
    let report = erasures.wait(&request.id).await;
    cluster.wait_until_current().await;
    copies.assert_erased(&mut cluster, &report).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_that_is_cut_off_confirms_no_erasure_and_erases_when_it_returns() {
    let mut cluster = Fixture::start(3, &[]).await;
    let copies = Copies::make(&cluster).await;
    let old_leader = cluster.leader().await;
    let mut followers = cluster.nodes.running();
    followers.retain(|port| *port != old_leader);

    // The leader has no majority, and the client gives up.
    for port in &followers {
        cluster.nodes.pause(*port);
    }
    let request = erasures::of_stream(ADA);
    let isolated = Erasures(cluster.client(old_leader));
    let started = tokio::time::timeout(PATIENCE, isolated.start(&request)).await;
    assert!(!matches!(started, Ok(Ok(_))), "{started:?}");

    // The others elect a leader, to which the client repeats its request.
    cluster.nodes.pause(old_leader);
    for port in &followers {
        cluster.nodes.resume(*port);
    }
    cluster.wait_until_current().await;
    let erasures = Erasures(cluster.admin().await);
    erasures.start(&request).await.expect("started");
    let report = erasures.wait_until_pending(&request.id, 1).await;
    assert_eq!(state_of_node(&report, old_leader), State::Pending);

    cluster.nodes.resume(old_leader);
    let report = erasures.wait(&request.id).await;
    cluster.wait_until_current().await;
    assert_eq!(cluster.read("$erasures").await.len(), 1);
    copies.assert_erased(&mut cluster, &report).await;
}

/// The point at which each request is cancelled depends on the machine. The assertions hold for any point.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cancelled_request_erases_everything_or_nothing() {
    const DELAYS_MS: [u64; 7] = [0, 1, 2, 3, 5, 10, 50];
    let mut cluster = Fixture::start(3, &[]).await;
    let client = cluster.admin().await;
    let erasures = Erasures(client.clone());
    let marker = new_marker();

    for delay in DELAYS_MS {
        let stream = format!("customer-{delay}");
        for _ in 0..2 {
            let marked = event("Noted", &json!({ "email": marker }));
            append(&client, &stream, marked).await;
        }
        let request = erasures::of_stream(&stream);
        let delay = Duration::from_millis(delay);
        if let Ok(started) = tokio::time::timeout(delay, erasures.start(&request)).await {
            started.expect("a request that was not cancelled succeeds");
        }

        // If the stream is gone, the job must finish without the client. Otherwise the request may
        // still take effect, and repeating it must not start a second erasure.
        let remaining = cluster.read(&stream).await.len();
        if remaining > 0 {
            assert_eq!(remaining, 2);
            erasures.start(&request).await.expect("started");
        }
        erasures.wait(&request.id).await;
        assert_eq!(cluster.read(&stream).await, []);
        cluster.assert_audited("streams:erase", &stream).await;
    }

    assert_eq!(cluster.read("$erasures").await.len(), DELAYS_MS.len());
    cluster.kill_all();
    for port in cluster.nodes.ports() {
        cluster.assert_files_clean(port, &marker);
    }
}

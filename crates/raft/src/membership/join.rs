//! Finds the cluster of an empty node, or other nodes with which to start one.
//!
//! A node with an empty data directory probes its *seeds* repeatedly until it is a member. Each
//! round decides the next step from the responses alone ([`decide`], a pure function):
//!
//! - A seed belongs to an existing cluster: request to be added. The leader adopts nodes as
//!   learners, one at a time ([`crate::membership::admin`]). A repeated request is harmless.
//! - All seeds resolve, respond and are empty, and at least `expect` nodes have the same `expect`:
//!   the first `expect` by address are the founders. Each founder reports that list when it is
//!   probed, and the first one forms the cluster when all report the same list
//!   ([`crate::membership::bootstrap`]). The other nodes join it.
//! - Otherwise: wait, and log the reason whenever it changes.
//!
//! A seed that does not respond could be the remainder of a cluster, so no new cluster is formed
//! while one is silent. For the same reason, a node that a cluster addresses as a member, because
//! its disk was lost, forms none. It tries to join, and is rejected under its old address until an
//! operator has it replace its former self ([`crate::membership::admin`], `replaces`).
//!
//! The nodes that respond at `announce_to` are additional seeds ([`crate::membership::discovery`]).
//! They can always lead to an existing cluster. They count as founders, and make up for a name
//! without records, only once the census is complete ([`merge_census`]). A sole founder always
//! waits for the records. No cluster is formed before `announce_to` has been tried several times.
//!
//! This cannot detect an existing cluster if no seed leads to any of its members.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use annals_proto::annals::internal::v1 as pb;
use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures::future::join_all;
use rand::RngExt as _;
use uuid::Uuid;

use crate::membership::admin;
use crate::membership::bootstrap::{self, Attempt};
use crate::membership::bootstrap_list::joined;
use crate::node::Node;
use crate::seeds::Resolved;
use crate::status::Phase;

/// The initial delay between two rounds. The backoff restarts from it after every change.
const PAUSE: Duration = Duration::from_millis(250);

/// The longest delay between two rounds.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The pauses while nothing changes.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(PAUSE)
    .with_factor(1.5)
    .with_max_delay(PAUSE_MAX)
    .without_max_times();

/// The longest delay while a cluster is being formed.
const FOUNDING_DELAY_MAX: Duration = Duration::from_millis(500);

/// The timeout of a join request, from the leader's probe to the commit of the membership.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for resolving the seeds' names.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The response of one seed, or the reason why there is none.
#[derive(Clone, Debug)]
struct SeedProbe {
    at: String,
    reply: Result<pb::ProbeReply, String>,
}

/// A node's own state.
#[derive(Clone, Debug)]
struct OwnState {
    probe: pb::ProbeReply,
    /// True if its identity comes from starting a cluster, which may not exist yet.
    is_founder: bool,
    /// The id by which a cluster has addressed this node, although it has no identity.
    addressed_as: Option<u64>,
}

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
enum JoinStep {
    /// Send a join request to one of these addresses.
    Join(Vec<String>),
    /// Form a cluster of these sorted addresses, which include this node's.
    Start(Vec<String>),
    /// Wait, for this reason.
    Wait(String),
}

/// Runs until the node is a member of a cluster, or stops. A node with a non-empty log needs no
/// seeds, because the log has the members' addresses.
pub(crate) async fn run(node: Node) {
    if node.has_log_data() {
        return;
    }
    let stopping = node.stopping().clone();
    let mut pauses = BACKOFF.build();
    let mut logged = String::new();
    let mut census = node.inner.census.subscribe();
    loop {
        if !matches!(
            node.phase(),
            Phase::Waiting | Phase::Bootstrapping | Phase::Recovering
        ) {
            return;
        }
        let (state, longest) = tokio::select! {
            state = discover(&node) => state,
            () = stopping.cancelled() => return,
        };
        if state != logged {
            tracing::info!("{state}");
            *node.inner.join_state.lock() = Some(state.clone());
            logged = state;
            pauses = BACKOFF.build();
        }
        let pause = pauses
            .next()
            .expect("the backoff is unlimited")
            .min(longest);
        let mut phase = node.watch_phase();
        // Jitter keeps nodes that started together from probing in lockstep.
        let pause = pause.mul_f64(rand::rng().random_range(0.75..1.25));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = census.changed() => {}
            _ = phase.wait_for(|phase| *phase == Phase::Ready) => {}
            () = stopping.cancelled() => return,
        }
    }
}

/// Probes the seeds once and takes one step. Returns what the node is waiting for, and the longest
/// delay until the next round.
async fn discover(node: &Node) -> (String, Duration) {
    let Some(seeds) = node.config().seeds.clone() else {
        return (
            "this node waits to be added (annals cluster add)".to_owned(),
            PAUSE_MAX,
        );
    };
    let resolved = match tokio::time::timeout(RESOLVE_TIMEOUT, seeds.resolve()).await {
        Ok(resolved) => resolved,
        Err(_) => Resolved {
            missing: vec!["no name server responded".to_owned()],
            ..Resolved::default()
        },
    };

    // Probe all seeds concurrently.
    let census = node.inner.census.borrow().clone();
    let (mut seen, sampled) = tokio::join!(
        probe_all(node, resolved.addresses),
        probe_all(node, census.addresses())
    );

    // The census must have been complete throughout the round.
    let is_complete = census.is_complete() && node.inner.census.borrow().is_complete();
    merge_census(&mut seen, sampled, is_complete);
    let mut missing = resolved.missing;
    if !census_replaces_records(is_complete, node.config().expect) {
        missing.extend(resolved.empty);
    }

    // The seeds may all be empty although `announce_to` leads to an existing cluster.
    if let Some(announce_to) = &node.config().announce_to
        && !census.has_searched()
    {
        missing.push(format!("{announce_to} (still looking for a cluster there)"));
    }

    let own = OwnState {
        probe: node.probe(),
        is_founder: node.founders().is_written(),
        addressed_as: node.addressed_as(),
    };
    match decide(&own, &seen, &missing) {
        JoinStep::Join(at) => {
            node.founders().propose(Vec::new());
            (join(node, &at).await, PAUSE_MAX)
        }
        JoinStep::Start(list) => (start(node, &list, &seen).await, FOUNDING_DELAY_MAX),
        JoinStep::Wait(why) => {
            node.founders().propose(Vec::new());
            (why, PAUSE_MAX)
        }
    }
}

/// True if a cluster may be formed although a seed's name has no DNS records.
///
/// A sole founder needs no other node's agreement, so it does not rely on the census: a few seconds
/// in which `announce_to` leads only to itself would create a second cluster.
fn census_replaces_records(is_complete: bool, expect: usize) -> bool {
    is_complete && expect > 1
}

/// Probes each of these addresses once, except this node's.
async fn probe_all(node: &Node, addresses: Vec<String>) -> Vec<SeedProbe> {
    let others: BTreeSet<String> = addresses
        .into_iter()
        .filter(|address| *address != node.config().address)
        .collect();
    let probes = others.into_iter().map(|at| async {
        let reply = bootstrap::probe(node, &at).await;
        SeedProbe { at, reply }
    });
    join_all(probes).await
}

/// Adds the nodes that were found through `announce_to` to the seeds. An incomplete census may have
/// missed a member of an existing cluster, so its empty nodes must not add up to a new one.
fn merge_census(seen: &mut Vec<SeedProbe>, sampled: Vec<SeedProbe>, is_complete: bool) {
    for probe in sampled {
        let Ok(reply) = &probe.reply else {
            if is_complete {
                seen.push(probe);
            }
            continue;
        };
        // A seed may lead to the same node under another name.
        let is_duplicate = seen
            .iter()
            .filter_map(|seed| seed.reply.as_ref().ok())
            .any(|seed| seed.incarnation == reply.incarnation);
        if !is_duplicate && (is_complete || reply.has_identity) {
            seen.push(probe);
        }
    }
}

/// Sends a join request to each address until one succeeds. Returns a status message.
async fn join(node: &Node, at: &[String]) -> String {
    let own = &node.config().address;
    let mut rejections = Vec::new();
    for address in at {
        let rejection = match request_join(node, address).await {
            Ok(id) => {
                return format!(
                    "this node was added to the cluster of {address} as node {id}; it waits for \
                     the log"
                );
            }
            Err(rejection) => rejection,
        };
        let rejection = format!("{address}: {rejection}");
        if !rejections.contains(&rejection) {
            rejections.push(rejection);
        }
    }
    format!(
        "this node ({own}) has not been added to its cluster yet: {}",
        rejections.join("; ")
    )
}

async fn request_join(node: &Node, address: &str) -> Result<u64, String> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let mut client = node
        .channels()
        .coordination(address)
        .map_err(|status| status.message().to_owned())?;
    let timeout_ms = u32::try_from(JOIN_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let request = pb::JoinRequest {
        address: node.config().address.clone(),
        timeout_ms,
    };
    match tokio::time::timeout_at(
        (deadline + Duration::from_secs(1)).into(),
        client.join(request),
    )
    .await
    {
        Ok(Ok(reply)) => admin::read_reply(reply.into_inner()).map_err(|error| error.to_string()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("no response".to_owned()),
    }
}

/// Participates in forming a cluster of `list`. Returns a status message.
async fn start(node: &Node, list: &[String], seen: &[SeedProbe]) -> String {
    let list = node.founders().propose(list.to_vec());
    let own = &node.config().address;
    if list.first() == Some(own) {
        return match bootstrap::attempt(node, &list).await {
            Attempt::Done => "this node waits for the log of its cluster".to_owned(),
            Attempt::Wait(why) => format!("waiting to start a cluster of {}: {why}", joined(&list)),
        };
    }

    // Another node coordinates. Mention a founder with a different list, which would block it.
    let other = seen.iter().find_map(|seen| {
        let reply = seen.reply.as_ref().ok()?;
        let differs =
            list.contains(&reply.address) && !reply.bootstrap.is_empty() && reply.bootstrap != list;
        differs.then(|| format!("; {} has seen {}", reply.address, joined(&reply.bootstrap)))
    });
    let first = list.first().map(String::as_str).unwrap_or_default();
    format!(
        "waiting for {first} to start a cluster of {}{}",
        joined(&list),
        other.unwrap_or_default()
    )
}

/// Decides the next step from the seeds' responses and the names that did not resolve.
fn decide(own: &OwnState, seen: &[SeedProbe], missing: &[String]) -> JoinStep {
    let others: Vec<(&str, &pb::ProbeReply)> = seen
        .iter()
        .filter_map(|seen| Some((seen.at.as_str(), seen.reply.as_ref().ok()?)))
        .filter(|(_, reply)| reply.incarnation != own.probe.incarnation)
        .collect();
    if let Some(step) = join_existing(own, &others) {
        return step;
    }
    if let Some(step) = resume_bootstrap(own, &others) {
        return step;
    }
    plan_bootstrap(own, &others, seen, missing)
}

/// Handles the case that a seed belongs to an existing cluster.
fn join_existing(own: &OwnState, others: &[(&str, &pb::ProbeReply)]) -> Option<JoinStep> {
    let members: Vec<_> = others
        .iter()
        .filter(|(_, reply)| reply.has_identity && reply.initialized)
        .collect();
    let mut clusters: Vec<_> = members.iter().map(|(_, reply)| &reply.cluster).collect();
    clusters.sort();
    clusters.dedup();
    match clusters[..] {
        [] => None,
        [cluster] if own.probe.has_identity && *cluster != own.probe.cluster => {
            Some(JoinStep::Wait(format!(
                "this node has an identity in the cluster {}, but its seeds belong to the cluster {}: \
             correct `join`, or empty the data directory",
                name(&own.probe.cluster),
                name(cluster)
            )))
        }
        [_] => Some(JoinStep::Join(
            members.iter().map(|(at, _)| (*at).to_owned()).collect(),
        )),
        [first, second, ..] => {
            let of = |cluster: &[u8]| {
                let member = members
                    .iter()
                    .find(|(_, reply)| reply.cluster[..] == *cluster);
                member.map_or("", |(at, _)| *at)
            };
            Some(JoinStep::Wait(format!(
                "the seeds {} and {} belong to different clusters, {} and {}: correct `join`",
                of(first),
                of(second),
                name(first),
                name(second)
            )))
        }
    }
}

/// Handles the case that this node or another one has started to form a cluster.
fn resume_bootstrap(own: &OwnState, others: &[(&str, &pb::ProbeReply)]) -> Option<JoinStep> {
    if own.probe.has_identity {
        return Some(if own.is_founder {
            JoinStep::Start(own.probe.bootstrap.clone())
        } else {
            JoinStep::Wait(format!(
                "this node has an identity in the cluster {} and waits for a seed that belongs to it",
                name(&own.probe.cluster)
            ))
        });
    }
    let (at, founding) = others.iter().find(|(_, reply)| reply.has_identity)?;
    let is_founder = founding.bootstrap.contains(&own.probe.address)
        && may_start(&own.probe)
        && own.addressed_as.is_none();
    Some(if is_founder {
        JoinStep::Start(founding.bootstrap.clone())
    } else {
        JoinStep::Wait(format!(
            "{at} is about to start a cluster of {}: this node will join it",
            joined(&founding.bootstrap)
        ))
    })
}

/// Handles the case that no node has a cluster.
fn plan_bootstrap(
    own: &OwnState,
    others: &[(&str, &pb::ProbeReply)],
    seen: &[SeedProbe],
    missing: &[String],
) -> JoinStep {
    let silent = seen
        .iter()
        .filter_map(|seen| Some(format!("{} ({})", seen.at, seen.reply.as_ref().err()?)));
    let absent: Vec<String> = missing.iter().cloned().chain(silent).collect();

    // Some nodes may only join.
    if !may_start(&own.probe) {
        let absent = if absent.is_empty() {
            String::new()
        } else {
            format!("; no response: {}", absent.join(", "))
        };
        return JoinStep::Wait(format!(
            "waiting for a seed that belongs to a cluster{absent}"
        ));
    }
    if let Some(node) = own.addressed_as {
        return JoinStep::Wait(format!(
            "a cluster addresses this node as its node {node}, whose disk is lost: waiting for a \
             seed that belongs to it"
        ));
    }

    // Collect the candidates. The first `expect` by address are the founders.
    let mut founders = vec![&own.probe.address];
    for (at, reply) in others.iter().filter(|(_, reply)| may_start(reply)) {
        if reply.expect != own.probe.expect {
            return JoinStep::Wait(format!(
                "`bootstrap_expect` is {} here, but {} at {at}: it must be the same on all nodes",
                own.probe.expect, reply.expect
            ));
        }
        if founders.contains(&&reply.address) {
            return JoinStep::Wait(format!(
                "two nodes have the address {}, one of them found at {at}: each needs a `node_address` of its own",
                reply.address
            ));
        }
        founders.push(&reply.address);
    }
    founders.sort();
    let here = founders.len();
    let expected = usize::try_from(own.probe.expect).unwrap_or(usize::MAX);
    let founders: Vec<String> = founders.into_iter().take(expected).cloned().collect();

    // Form a cluster only if every seed has responded and there are enough founders.
    if !absent.is_empty() {
        return JoinStep::Wait(format!(
            "{here} of {expected} empty nodes are here; a cluster is started only when every seed \
             responds, because a silent seed may belong to a cluster: {}",
            absent.join(", ")
        ));
    }
    if here < expected {
        return JoinStep::Wait(format!(
            "{here} of {expected} empty nodes are here: {}",
            joined(&founders)
        ));
    }
    if founders.contains(&own.probe.address) {
        JoinStep::Start(founders)
    } else {
        JoinStep::Wait(format!(
            "{} are about to start a cluster: this node will join it",
            joined(&founders)
        ))
    }
}

/// True if an empty node may be one of the initial members of a cluster.
fn may_start(probe: &pb::ProbeReply) -> bool {
    probe.expect > 0 && !probe.replica
}

fn name(cluster: &[u8]) -> String {
    Uuid::from_slice(cluster).map_or_else(|_| "?".to_owned(), |cluster| cluster.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty(address: &str, expect: u32) -> pb::ProbeReply {
        pb::ProbeReply {
            address: address.to_owned(),
            incarnation: address.as_bytes().to_vec().into(),
            expect,
            ..pb::ProbeReply::default()
        }
    }

    fn founding(address: &str, cluster: u8, list: &[&str]) -> pb::ProbeReply {
        pb::ProbeReply {
            has_identity: true,
            cluster: vec![cluster; 16].into(),
            bootstrap: list.iter().map(|address| (*address).to_owned()).collect(),
            ..empty(address, 3)
        }
    }

    fn member(address: &str, cluster: u8) -> pb::ProbeReply {
        pb::ProbeReply {
            initialized: true,
            ..founding(address, cluster, &[])
        }
    }

    fn own(probe: pb::ProbeReply) -> OwnState {
        OwnState {
            probe,
            is_founder: false,
            addressed_as: None,
        }
    }

    fn seen(replies: &[pb::ProbeReply]) -> Vec<SeedProbe> {
        replies
            .iter()
            .map(|reply| SeedProbe {
                at: reply.address.clone(),
                reply: Ok(reply.clone()),
            })
            .collect()
    }

    fn silent(at: &str) -> SeedProbe {
        SeedProbe {
            at: at.to_owned(),
            reply: Err("rejected".to_owned()),
        }
    }

    fn start(list: &[&str]) -> JoinStep {
        JoinStep::Start(list.iter().map(|address| (*address).to_owned()).collect())
    }

    #[track_caller]
    fn waits(step: JoinStep, words: &str) {
        match step {
            JoinStep::Wait(why) => assert!(why.contains(words), "{why}"),
            other => panic!("expected it to wait, not {other:?}"),
        }
    }

    #[test]
    fn as_many_empty_nodes_as_expected_start_a_cluster_in_the_order_of_their_addresses() {
        let three = [empty("c:1", 3), empty("a:1", 3), empty("b:1", 3)];
        for node in &three {
            assert_eq!(
                decide(&own(node.clone()), &seen(&three), &[]),
                start(&["a:1", "b:1", "c:1"])
            );
        }
        waits(
            decide(&own(three[0].clone()), &seen(&three[..2]), &[]),
            "2 of 3 empty nodes",
        );
        assert_eq!(decide(&own(empty("a:1", 1)), &[], &[]), start(&["a:1"]));
    }

    #[test]
    fn one_more_than_expected_joins_those_who_start() {
        let four = [
            empty("a:1", 3),
            empty("b:1", 3),
            empty("c:1", 3),
            empty("d:1", 3),
        ];
        assert_eq!(
            decide(&own(four[1].clone()), &seen(&four), &[]),
            start(&["a:1", "b:1", "c:1"])
        );
        waits(
            decide(&own(four[3].clone()), &seen(&four), &[]),
            "this node will join it",
        );
    }

    #[test]
    fn a_silent_seed_prevents_bootstrap() {
        let three = [empty("a:1", 3), empty("b:1", 3), empty("c:1", 3)];
        let mut seen = seen(&three);
        waits(
            decide(
                &own(three[0].clone()),
                &seen,
                &["d.example cannot be resolved".into()],
            ),
            "d.example",
        );
        seen.push(silent("d:1"));
        waits(decide(&own(three[0].clone()), &seen, &[]), "d:1 (rejected)");
    }

    #[test]
    fn only_a_complete_census_supplies_founders() {
        let own = own(empty("a:1", 3));
        let sampled = seen(&[empty("b:1", 3), empty("c:1", 3)]);
        let alias = SeedProbe {
            at: "b.cluster.local:1".into(),
            reply: Ok(empty("b:1", 3)),
        };
        let step = |sampled: &[SeedProbe], is_complete| {
            let mut seeds = vec![alias.clone()];
            merge_census(&mut seeds, sampled.to_vec(), is_complete);
            decide(&own, &seeds, &[])
        };
        waits(step(&sampled, false), "2 of 3 empty nodes");
        assert_eq!(step(&sampled, true), start(&["a:1", "b:1", "c:1"]));

        let with_silent = [&sampled[..], &[silent("d:1")]].concat();
        waits(step(&with_silent, true), "d:1 (rejected)");

        let with_member = [sampled, seen(&[member("d:1", 7)])].concat();
        for is_complete in [false, true] {
            assert_eq!(
                step(&with_member, is_complete),
                JoinStep::Join(vec!["d:1".into()])
            );
        }
    }

    #[test]
    fn a_sole_founder_does_not_rely_on_the_census() {
        assert!(census_replaces_records(true, 3));
        assert!(!census_replaces_records(false, 3));
        assert!(!census_replaces_records(true, 1));
    }

    #[test]
    fn an_existing_cluster_is_joined() {
        let found = [empty("b:1", 3), empty("c:1", 3), member("d:1", 7)];
        for own in [
            own(empty("a:1", 3)),
            OwnState {
                addressed_as: Some(4),
                ..own(empty("a:1", 3))
            },
        ] {
            assert_eq!(
                decide(&own, &seen(&found), &[]),
                JoinStep::Join(vec!["d:1".into()])
            );
        }
        let mut seen = seen(&found);
        seen.push(silent("e:1"));
        assert_eq!(
            decide(&own(empty("a:1", 3)), &seen, &["x".into()]),
            JoinStep::Join(vec!["d:1".into()])
        );
    }

    #[test]
    fn seeds_of_two_clusters_are_a_configuration_error() {
        let two = [member("b:1", 7), member("c:1", 8)];
        waits(
            decide(&own(empty("a:1", 0)), &seen(&two), &[]),
            "the seeds b:1 and c:1 belong to different clusters",
        );
        waits(
            decide(&own(founding("a:1", 9, &[])), &seen(&two[..1]), &[]),
            "correct `join`",
        );
    }

    #[test]
    fn a_node_that_a_cluster_calls_starts_no_other() {
        let three = [empty("a:1", 3), empty("b:1", 3), empty("c:1", 3)];
        let addressed_as = OwnState {
            addressed_as: Some(4),
            ..own(three[0].clone())
        };
        waits(
            decide(&addressed_as, &seen(&three), &[]),
            "addresses this node as its node 4",
        );
    }

    #[test]
    fn a_bootstrap_in_progress_is_resumed_by_the_nodes_on_its_list() {
        let list = ["a:1", "b:1", "c:1"];
        let found = [founding("a:1", 7, &list), empty("c:1", 3), empty("0:1", 3)];
        assert_eq!(
            decide(&own(empty("b:1", 3)), &seen(&found), &[]),
            start(&list)
        );
        waits(
            decide(&own(empty("d:1", 3)), &seen(&found), &[]),
            "a:1 is about to start a cluster",
        );
        waits(
            decide(&own(empty("0:1", 3)), &seen(&found), &[]),
            "a:1 is about to start a cluster",
        );
    }

    #[test]
    fn a_node_with_an_identity_stays_with_its_cluster() {
        let list = ["a:1", "b:1", "c:1"];
        let founder = OwnState {
            is_founder: true,
            ..own(founding("a:1", 7, &list))
        };
        let found = [empty("b:1", 3), empty("c:1", 3), empty("0:1", 3)];
        assert_eq!(decide(&founder, &seen(&found), &[]), start(&list));
        // Adopted by a cluster, and killed before it had an entry of its log.
        let adopted = own(founding("a:1", 7, &[]));
        waits(
            decide(&adopted, &seen(&found), &[]),
            "waits for a seed that belongs to it",
        );
        assert_eq!(
            decide(&adopted, &seen(&[member("b:1", 7)]), &[]),
            JoinStep::Join(vec!["b:1".into()])
        );
    }

    #[test]
    fn replicas_and_nodes_that_expect_nobody_only_join() {
        let replica = |address| pb::ProbeReply {
            replica: true,
            ..empty(address, 3)
        };
        let found = [
            empty("a:1", 3),
            empty("b:1", 3),
            replica("c:1"),
            empty("d:1", 0),
        ];
        waits(
            decide(&own(found[0].clone()), &seen(&found), &[]),
            "2 of 3 empty nodes are here",
        );
        waits(
            decide(&own(found[2].clone()), &seen(&found), &[]),
            "waiting for a seed that belongs to a cluster",
        );
        waits(
            decide(&own(found[3].clone()), &seen(&found), &[]),
            "waiting for a seed that belongs to a cluster",
        );
    }

    #[test]
    fn configuration_errors_are_reported() {
        let found = [empty("a:1", 3), empty("b:1", 2)];
        waits(
            decide(&own(found[0].clone()), &seen(&found), &[]),
            "`bootstrap_expect` is 3 here, but 2 at b:1",
        );
        let twin = pb::ProbeReply {
            incarnation: vec![9].into(),
            ..empty("a:1", 3)
        };
        waits(
            decide(&own(found[0].clone()), &seen(&[twin]), &[]),
            "two nodes have the address a:1",
        );
    }

    #[test]
    fn a_seed_that_leads_to_the_node_itself_is_nobody_else() {
        let own = own(empty("a.example:1", 2));
        let mut seen = seen(&[empty("b:1", 2)]);
        seen.push(SeedProbe {
            at: "10.0.0.1:1".into(),
            reply: Ok(own.probe.clone()),
        });
        assert_eq!(decide(&own, &seen, &[]), start(&["a.example:1", "b:1"]));
    }
}

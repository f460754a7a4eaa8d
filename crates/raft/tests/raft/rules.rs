//! Cluster versions in a cluster whose nodes run different releases.

use annals_core::cluster_version::ClusterVersion;
use annals_raft::{AdminError, AdminRequest, Config, OpenError, Phase};

use crate::support::{Cluster, INITIAL_EVENTS, Server, eventually, position};

/// A node of this release.
fn release(config: &mut Config) {
    config.store.newest_cluster_version = ClusterVersion::OLDEST;
}

/// A node of the next release, which supports one more cluster version.
fn next_release(config: &mut Config) {
    config.store.newest_cluster_version = ClusterVersion::OLDEST.next();
}

fn all_have(cluster: &Cluster, version: ClusterVersion) -> bool {
    cluster
        .running()
        .all(|server| server.node.store().registers().raised_version == Some(version))
}

#[test]
fn the_cluster_version_is_raised_permanently_once_all_members_support_it() {
    let mut cluster = Cluster::start(3, release);
    cluster.server(0).append("a-1", 3).expect("appended");
    assert_eq!(
        cluster
            .server(0)
            .administer(AdminRequest::RaiseClusterVersion),
        Ok(u64::from(ClusterVersion::OLDEST.get())),
        "nobody knows more"
    );

    cluster.adjust = next_release;
    for place in 0..3 {
        if place == 2 {
            cluster
                .server(0)
                .administer(AdminRequest::TransferLeadership { to: Some(1) })
                .expect("handed over");
            let rejected = cluster
                .server(0)
                .administer(AdminRequest::RaiseClusterVersion);
            assert!(
                matches!(&rejected, Err(AdminError::Rejected(why)) if why.contains("node 3")),
                "{rejected:?}"
            );
        }
        cluster.stop(place);
        cluster.start_node(place);
        eventually("it is ready", || {
            cluster.server(place).status().phase == Phase::Ready
        });
        cluster.server(place).append("a-1", 1).expect("appended");
    }
    let version = ClusterVersion::OLDEST.next();
    assert_eq!(
        cluster
            .server(0)
            .administer(AdminRequest::RaiseClusterVersion),
        Ok(u64::from(version.get()))
    );
    assert_eq!(
        cluster
            .server(0)
            .administer(AdminRequest::RaiseClusterVersion),
        Ok(u64::from(version.get())),
        "and again"
    );
    eventually("it holds everywhere", || all_have(&cluster, version));
    cluster.server(0).append("a-1", 1).expect("appended");
    cluster.assert_equal();

    // Neither a member nor a new node may know less from now on.
    cluster.adjust = release;
    let new = cluster.add_place();
    let address = cluster.addresses[new].clone();
    let rejected = cluster.server(0).administer(AdminRequest::AddNode {
        address,
        replaces: None,
    });
    assert!(
        matches!(&rejected, Err(AdminError::Rejected(why)) if why.contains("newer release")),
        "{rejected:?}"
    );
    let back = cluster.a_follower();
    cluster.stop(back);
    let rejected = Server::open(cluster.config(back)).err();
    assert!(
        matches!(
            rejected,
            Some(OpenError::Store(
                annals_store::OpenError::ClusterVersion { .. }
            ))
        ),
        "{rejected:?}"
    );
}

#[test]
fn a_new_cluster_begins_with_the_newest_cluster_version() {
    let cluster = Cluster::start(3, next_release);
    eventually("they hold", || {
        all_have(&cluster, ClusterVersion::OLDEST.next())
    });
}

#[test]
fn a_new_cluster_with_one_member_of_an_earlier_release_begins_with_the_oldest_version() {
    // The first node has the earlier release. Any of the three may become the leader.
    let cluster = Cluster::start(3, |config| {
        if config.bootstrap[0] == config.address {
            release(config);
        } else {
            next_release(config);
        }
    });
    let outcome = cluster.server(1).append("a-1", 1).expect("appended");
    assert_eq!(position(&outcome), INITIAL_EVENTS + 1);
    assert!(all_have(&cluster, ClusterVersion::OLDEST));
}

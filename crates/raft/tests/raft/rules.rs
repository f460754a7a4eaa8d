//! Cluster versions in a cluster whose nodes run different releases.

use annals_core::cluster_version::ClusterVersion;
use annals_raft::{AdminError, AdminRequest, Config, OpenError, Phase};

use crate::support::{Cluster, Server, eventually};

/// A node of the first release.
fn release(config: &mut Config) {
    config.store.newest_cluster_version = ClusterVersion::FIRST;
}

/// A node of the next release, which supports one more cluster version.
fn next_release(config: &mut Config) {
    config.store.newest_cluster_version = ClusterVersion::SECOND;
}

fn all_have(cluster: &Cluster, level: ClusterVersion) -> bool {
    cluster
        .running()
        .all(|server| server.node.store().registers().cluster_version() == level)
}

#[test]
fn the_cluster_version_is_raised_permanently_once_all_members_support_it() {
    let mut cluster = Cluster::start(3, release);
    cluster.server(0).append("a-1", 3).expect("appended");
    assert_eq!(
        cluster
            .server(0)
            .administer(AdminRequest::RaiseClusterVersion),
        Ok(1),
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
    let level = ClusterVersion::SECOND;
    assert_eq!(
        cluster
            .server(0)
            .administer(AdminRequest::RaiseClusterVersion),
        Ok(u64::from(level.get()))
    );
    assert_eq!(
        cluster
            .server(0)
            .administer(AdminRequest::RaiseClusterVersion),
        Ok(u64::from(level.get())),
        "and again"
    );
    eventually("it holds everywhere", || all_have(&cluster, level));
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
    eventually("they hold", || all_have(&cluster, ClusterVersion::SECOND));
}

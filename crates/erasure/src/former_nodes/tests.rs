//! The rows about nodes that have left the cluster.

use super::*;

const CURRENT: Uuid = Uuid::from_u128(7);
const FORMER: Uuid = Uuid::from_u128(6);

fn departed(cluster: Uuid, node: u64, recorded_at: u64) -> Departures {
    let mut departures = Departures {
        cluster: CURRENT,
        ..Departures::default()
    };
    let former = FormerNode {
        removal: None,
        recorded_at,
    };
    departures
        .former
        .nodes
        .insert(NodeKey { cluster, node }, former);
    departures
}

fn only_row(departures: &Departures, has_scrubbed: bool) -> CopyStatus {
    let mut rows = departures.rows(|_| has_scrubbed);
    assert_eq!(rows.len(), 1, "{rows:?}");
    rows.remove(0)
}

#[test]
fn a_former_node_is_manual_unless_it_had_reported_the_scrub() {
    let departures = departed(CURRENT, 4, 1);
    assert_eq!(only_row(&departures, false).state, CopyState::Manual);
    assert_eq!(only_row(&departures, true).state, CopyState::Done);
}

#[test]
fn the_key_of_a_row_names_the_cluster_unless_it_is_the_current_one() {
    for (cluster, node, key) in [
        (CURRENT, 4, "node-files:4".to_owned()),
        (FORMER, 4, format!("node-files:4@{FORMER}")),
        (
            FORMER,
            NodeKey::WHOLE_CLUSTER,
            format!("former-cluster:{FORMER}"),
        ),
    ] {
        assert_eq!(only_row(&departed(cluster, node, 1), false).key, key);
    }
}

#[test]
fn a_confirmation_covers_one_departure_of_one_node() {
    let scope =
        |cluster, node, recorded_at| only_row(&departed(cluster, node, recorded_at), false).scope;
    let confirmed = scope(CURRENT, 4, 1);
    assert!(confirmed.is_shared());
    assert_ne!(confirmed, scope(FORMER, 4, 1));
    assert_ne!(confirmed, scope(CURRENT, 5, 1));
    assert_ne!(confirmed, scope(CURRENT, 4, 2));
}

#[test]
fn missing_records_need_a_confirmation_in_each_report() {
    let departures = Departures {
        is_incomplete: true,
        ..Departures::default()
    };
    let row = only_row(&departures, true);
    assert_eq!(row.state, CopyState::Manual);
    assert_eq!(row.scope, CopyScope::Erasure);
}

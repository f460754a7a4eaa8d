//! A restore recovers the states of projections, or reports that they will be recomputed.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::node::Node;
use crate::support::{eventually, run};

const INVOICES: &str = "fromCategory('cart').when({
    $init: () => ({ n: 0 }),
    Added(s, e) { s.n += 1; emit('invoices', 'Issued', { number: s.n }); },
})";
const INLINE: &str = r#"{"inline": {"category": "cart", "key": "/streamId", "on": {"Added": {"sum": {"add": "/data/amount"}}}}}"#;
const PICKY: &str = "fromCategory('cart').foreachStream().when({
    Added(s, e) { if (e.streamId == 'cart-3') throw new Error('no'); s.seen = true; },
})";

/// Appends one event to a new cart, and waits for its invoice. Returns the position of the event.
async fn check_out(node: &Node, cart: u32) -> u64 {
    let position = node.append(&format!("cart-{cart}"), &[10]).await;
    node.state("invoices", position);
    position
}

fn invoices(node: &Node) -> Vec<Value> {
    node.read("invoices")
        .iter()
        .map(|event| event["data"]["number"].clone())
        .collect()
}

fn show(node: &Node, name: &str) -> Value {
    node.run(&["projection", "show", name, "-o", "json"])
        .exits(0)
        .json()
}

fn partitions(node: &Node, name: &str) -> Vec<(Value, Value)> {
    let listed = node
        .run(&["projection", "state", "--all", name, "-o", "json"])
        .exits(0)
        .lines();
    listed
        .iter()
        .map(|line| (line["partition"].clone(), line["state"].clone()))
        .collect()
}

/// Fills a node with five carts, of which two were deleted after the projections had folded them.
async fn shop(node: Node) -> Node {
    for (name, script) in [
        ("invoices", INVOICES),
        ("inline", INLINE),
        ("picky", PICKY),
        ("stopped", PICKY),
    ] {
        node.create_projection(name, script).await;
    }
    for cart in 1..=5 {
        check_out(&node, cart).await;
    }
    for (name, count) in [("inline", 5), ("picky", 4), ("stopped", 4)] {
        eventually("all carts are folded", || {
            (partitions(&node, name).len() == count).then_some(())
        });
    }
    node.run(&["projection", "pause", "stopped"]).exits(0);
    for cart in ["cart-1", "cart-2"] {
        node.run(&["stream", "delete", cart, "--yes"]).exits(0);
    }
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn states_over_deleted_streams_come_back_from_a_backup() {
    let old = shop(Node::start()).await;
    old.run(&["log", "scavenge", "start", "--wait"]).exits(0);
    old.back_up(&[]);
    check_out(&old, 6).await;
    eventually("the cart is folded", || {
        (partitions(&old, "picky").len() == 5).then_some(())
    });
    old.back_up(&[]);

    let restore = old.restore(&[]);
    assert!(!restore.ran.err.contains("warning"), "{:#?}", restore.ran);
    let new = restore.start();
    for name in ["invoices", "inline", "picky", "stopped"] {
        assert_eq!(partitions(&new, name), partitions(&old, name), "{name}");
        for field in ["status", "reason", "warning", "events"] {
            assert_eq!(
                show(&new, name)[field],
                show(&old, name)[field],
                "{field} of {name}"
            );
        }
    }
    check_out(&new, 7).await;
    assert_eq!(invoices(&new), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(partitions(&new, "inline").len(), 7);

    // The new cluster has had no scavenge, and still knows that events are gone.
    new.run(&["log", "scavenge", "show"]).exits(3);
    assert!(
        new.run(&["log", "locate", "1", "-o", "json"])
            .exits(0)
            .json()["scavenged"]
            .is_u64()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_between_backups_continues_from_saved_states_and_says_so() {
    let reason = "it asserts exact positions, which accounts and audit entries would move";
    let old = shop(Node::without_accounts(reason)).await;
    let full = old.back_up(&[])["through"].as_u64().expect("a position");
    check_out(&old, 6).await;
    let between = old.append("other", &[1]).await;
    check_out(&old, 7).await;
    old.back_up(&[]);

    let exact = old
        .restore(&["--to-position", &full.to_string()])
        .ran
        .exits(0)
        .json();
    assert_eq!(exact["recomputed"], json!([]));

    let restore = old.restore(&["--to-position", &between.to_string()]);
    assert_eq!(
        restore.ran.json()["recomputed"],
        json!(["invoices", "inline", "picky"])
    );
    assert!(
        restore
            .ran
            .err
            .contains("projection invoices are recomputed"),
        "{:#?}",
        restore.ran
    );
    let new = restore.start_without_accounts(reason);
    check_out(&new, 8).await;
    assert_eq!(invoices(&new), [1, 2, 3, 4, 5, 6, 7]);
    eventually("the inline projection has caught up", || {
        (partitions(&new, "inline").len() == 7).then_some(())
    });
    assert!(
        partitions(&new, "inline")
            .iter()
            .all(|(_, state)| *state == json!({ "sum": 10 }))
    );
    let warning = show(&new, "invoices")["warning"].to_string();
    assert!(
        warning.contains("recomputed") && !warning.contains("incomplete"),
        "{warning}"
    );
    assert_eq!(show(&new, "stopped")["warning"], Value::Null);

    // Before the first backup there are no states to continue from.
    let new = old
        .restore(&["--to-position", &(full - 1).to_string()])
        .start_without_accounts(reason);
    assert_eq!(new.state("invoices", full - 1), json!({ "n": 4 }));
    let warning = show(&new, "invoices")["warning"].to_string();
    assert!(
        warning.contains("recomputed") && warning.contains("incomplete"),
        "{warning}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_uses_the_states_of_an_earlier_full_backup() {
    let old = shop(Node::start()).await;
    let first = old.back_up(&[])["through"].as_u64().expect("a position");
    check_out(&old, 6).await;
    old.back_up(&[]);

    let restore = old.restore(&["--to-position", &first.to_string()]);
    assert_eq!(restore.ran.json()["recomputed"], json!([]));
    let new = restore.start();
    check_out(&new, 7).await;
    assert_eq!(invoices(&new), [1, 2, 3, 4, 5, 6]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn damaged_states_fail_the_verification_and_the_restore() {
    let node = Node::start();
    node.create_projection("invoices", INVOICES).await;
    check_out(&node, 1).await;
    let backup = node.back_up(&[]);
    let place = node.path("backups");
    let verified = run(&["backup", "verify", "--from", &place, "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(
        (&verified["files"], &verified["fileBytes"]),
        (&backup["files"], &backup["fileBytes"])
    );

    let folder = Path::new(&place).join(backup["backup"].as_str().expect("an id"));
    let mut entries = fs::read_dir(folder).expect("readable").flatten();
    let file = entries
        .find(|entry| entry.file_name().to_string_lossy().starts_with("states-"))
        .expect("states")
        .path();
    let mut bytes = fs::read(&file).expect("readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).expect("written");
    run(&["backup", "verify", "--from", &place]).exits(4);
    node.restore(&[]).ran.exits(4);
}

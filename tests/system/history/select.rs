//! Selects on a real node, for a script and an inline projection: through removals, an edit, a rebuild,
//! a restore and a crash.

use annals_client::select::{Row, StateQuery, Summary, Value};
use annals_client::{Client, Error, Expected, Place};
use serde_json::json;

use super::node::{Node, event};
use crate::support::{Account, http};

const SCRIPT: &str = "options({ columns: COLUMNS, indexes: INDEXES });
fromCategory('cart').foreachStream().when({
    $init: () => ({ sum: 0 }),
    Added(s, e) { if (e.data.amount == 666) throw new Error('no'); s.sum += e.data.amount; },
    Emptied: () => null,
})";
const INLINE: &str = r#"{"inline": {"category": "cart", "key": "/streamId", "columns": COLUMNS, "indexes": INDEXES,
    "on": {"Added": {"sum": {"add": "/data/amount"}}, "Emptied": "remove"}}}"#;
const PROJECTIONS: [(&str, &str); 2] = [("script", SCRIPT), ("inline", INLINE)];

const SUM: &str = r#"{"sum": "bigint"}"#;
const BY_SUM: &str = r#"[["sum"]]"#;

fn declaring(template: &str, columns: &str, indexes: &str) -> String {
    template
        .replace("COLUMNS", columns)
        .replace("INDEXES", indexes)
}

/// Selects the sums from 5 on, the greatest first.
fn large_sums(limit: Option<u64>) -> StateQuery {
    StateQuery {
        conditions: vec!["sum>=5".parse().expect("a condition")],
        order: vec![
            "-sum".parse().expect("an order"),
            "-partition".parse().expect("an order"),
        ],
        columns: Some(vec!["sum".to_owned()]),
        limit,
        ..StateQuery::default()
    }
}

/// Runs a linearizable select. A server waits for some seconds only, so a timeout is retried.
async fn select(
    client: &Client,
    name: &str,
    query: &StateQuery,
) -> Result<(Summary, Vec<Row>), Error> {
    let projections = client.linearizable().projections();
    let mut attempts = 0;
    loop {
        attempts += 1;
        match projections.select(name, query).await {
            Err(error) if error.is_retryable() && attempts < 10 => {}
            Err(error) => return Err(error),
            Ok(mut selecting) => {
                return Ok((selecting.summary().clone(), selecting.collect().await?));
            }
        }
    }
}

/// Asserts that the select of large sums equals a filter over the partitions. Returns its index.
async fn assert_equals_partitions(node: &Node, name: &str) -> String {
    let selected = select(&node.client, name, &large_sums(Some(10_000))).await;
    let (summary, rows) = selected.expect("selected");
    let projections = node.client.projections();
    let listed = projections.partitions(name, "", None, 10_000).await;
    let mut expected = Vec::new();
    for listed in listed.expect("listed").partitions {
        let state: serde_json::Value = serde_json::from_slice(&listed.state).expect("JSON");
        let sum = state["sum"].as_i64().expect("a sum");
        if sum >= 5 {
            expected.push((sum, listed.partition));
        }
    }
    expected.sort();
    assert!(expected.len() > 5, "{name}: {expected:?}");
    let expected = expected.into_iter().rev();
    let expected: Vec<_> = expected
        .map(|(sum, name)| (name, vec![Value::BigInt(sum)]))
        .collect();
    let found: Vec<_> = rows
        .into_iter()
        .map(|row| (row.partition, row.values))
        .collect();
    assert_eq!(found, expected, "{name}");
    summary.index
}

/// Changes and empties some of 20 carts. Each `round` does so differently.
async fn shop(node: &Node, round: i64) {
    for cart in 0..20 {
        let stream = format!("cart-{cart}");
        if (cart + round) % 7 == 0 {
            let emptied = vec![event("Emptied", &json!({}))];
            node.client
                .append(&stream, Expected::Any, emptied)
                .await
                .expect("appended");
        } else {
            node.append(&stream, &[(cart * 5 + round * 3) % 11 - 2, 1])
                .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_select_equals_the_partitions_after_a_rebuild_a_restore_and_a_crash() {
    let old = Node::start();
    shop(&old, 0).await;
    for (name, template) in PROJECTIONS {
        old.create_projection(name, &declaring(template, SUM, "[]"))
            .await;
    }
    shop(&old, 1).await;

    // An edit changes columns, and only a rebuild changes indexes.
    let projections = old.client.projections();
    for (name, template) in PROJECTIONS {
        assert_eq!(assert_equals_partitions(&old, name).await, "");
        let more_columns = r#"{"sum": "bigint", "real": ["double", "/sum"]}"#;
        let edited = declaring(template, more_columns, "[]");
        projections
            .update(name, &edited, None)
            .await
            .expect("edited");
        assert_eq!(
            projections
                .describe(name)
                .await
                .expect("described")
                .columns
                .len(),
            2
        );

        let mut first_page = projections
            .select(name, &large_sums(Some(1)))
            .await
            .expect("selected");
        first_page.collect().await.expect("complete");
        let indexed = declaring(template, SUM, BY_SUM);
        let rejected = projections
            .update(name, &indexed, None)
            .await
            .expect_err("another index");
        assert!(rejected.to_string().contains("use a rebuild"), "{rejected}");
        projections
            .rebuild(name, Some(&indexed), None)
            .await
            .expect("started");
        old.wait_for_generation(name, 2).await;
        let (rebuilt, _) = select(&old.client, name, &large_sums(None))
            .await
            .expect("selected");
        assert_eq!(first_page.summary().generation, 1);
        assert_eq!(rebuilt.generation, 2);

        let second_page = StateQuery {
            after: first_page.next_page().cloned(),
            ..large_sums(Some(1))
        };
        let rejected = select(&old.client, name, &second_page)
            .await
            .expect_err("a stale token");
        assert!(rejected.to_string().contains("first page"), "{rejected}");
    }
    shop(&old, 2).await;
    for (name, _) in PROJECTIONS {
        assert_eq!(assert_equals_partitions(&old, name).await, "sum");
    }

    // A restore derives the entries from the states. `start` verifies them.
    old.back_up(&[]);
    let restore = old.restore(&[]);
    let data = restore.data.clone();
    let mut new = restore.start();
    shop(&new, 3).await;
    new.crash_and_restart(&data);
    shop(&new, 4).await;
    for (name, _) in PROJECTIONS {
        assert_eq!(assert_equals_partitions(&new, name).await, "sum");
    }
    assert_eq!(new.running.terminate(), Some(0));
    crate::support::run(&["node", "verify", "--data", data.to_str().expect("UTF-8")]).exits(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stalled_projection_is_an_error_unless_the_caller_allows_it() {
    let node = Node::start();
    node.create_projection("p", &declaring(SCRIPT, SUM, BY_SUM))
        .await;
    let failed_at = node.append("cart-1", &[5, 666]).await;
    let tail = node.append("cart-2", &[6]).await;
    let tolerant = StateQuery {
        allow_stalled: true,
        ..large_sums(None)
    };

    select(&node.client, "p", &large_sums(None))
        .await
        .expect_err("a partition has failed");
    let (summary, rows) = select(&node.client, "p", &tolerant).await.expect("allowed");
    assert!(summary.stalled.contains("cart-1"), "{summary:?}");
    assert_eq!((summary.running, summary.failed_partitions), (true, 1));
    assert!(rows[0].as_of >= tail, "{rows:?}");
    assert_eq!(rows[1].as_of, failed_at - 1);

    node.run(&["projection", "pause", "p"]).exits(0);
    let missed = node.append("cart-3", &[7]).await;
    select(&node.client, "p", &large_sums(None))
        .await
        .expect_err("it is stopped");
    let (summary, rows) = select(&node.client, "p", &tolerant).await.expect("allowed");
    assert!(!summary.running && summary.as_of < missed, "{summary:?}");
    assert_eq!(rows.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_read_of_states_says_whether_the_projection_runs() {
    let node = Node::start();
    node.create_projection("p", &declaring(SCRIPT, SUM, BY_SUM))
        .await;
    node.append("cart-1", &[5]).await;
    select(&node.client, "p", &large_sums(None))
        .await
        .expect("the event is folded");

    let assert_warns = |expected: bool| {
        let commands: [&[&str]; 4] = [
            &["projection", "state", "p", "--partition", "cart-1"],
            &[
                "projection",
                "state",
                "--result",
                "p",
                "--partition",
                "cart-1",
            ],
            &["projection", "state", "--all", "p"],
            &["projection", "state", "--rows", "p"],
        ];
        for command in commands {
            let ran = node.run(command).exits(0);
            assert_eq!(ran.err.contains("warning:"), expected, "{ran:?}");
        }
        let authorization = Account::Application.header();
        let headers = [authorization.as_str(), "annals-consistency: local"];
        for read in [
            "state?partition=cart-1",
            "states",
            "states?order=partition",
            "states?count=true",
            "states?format=csv",
        ] {
            let path = format!("/api/projections/p/{read}");
            let response = http(node.running.port, "GET", &path, &headers).expect("a response");
            assert_eq!(response.status, 200, "{read}: {}", response.body);
            let is_marked = response.head.contains("annals-running: false");
            assert_eq!(is_marked, expected, "{read}: {}", response.head);
        }
    };

    assert_warns(false);
    node.run(&["work", "cancel", "projection", "p"]).exits(0);
    assert_warns(true);
    node.run(&["work", "retry", "projection", "p"]).exits(0);
    assert_warns(false);
    node.run(&["projection", "pause", "p"]).exits(0);
    assert_warns(true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_long_select_returns_all_rows_and_counts_them() {
    let node = Node::start();
    let by_amount = declaring(INLINE, SUM, BY_SUM).replace("/streamId", "/data/amount");
    node.create_projection("p", &by_amount).await;
    node.append("cart-1", &Vec::from_iter(0..9_000)).await;

    let (_, rows) = select(&node.client, "p", &large_sums(None))
        .await
        .expect("selected");
    let expected = (5..9_000).rev().map(|sum| vec![Value::BigInt(sum)]);
    assert!(rows.into_iter().map(|row| row.values).eq(expected));

    let count = StateQuery {
        count_only: true,
        ..StateQuery::default()
    };
    let mut counting = node
        .client
        .projections()
        .select("p", &count)
        .await
        .expect("selected");
    assert_eq!(counting.collect().await.expect("complete").len(), 0);
    assert_eq!(counting.count(), 9_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_of_one_stream_has_its_past_columns_and_reads_no_other_stream() {
    let node = Node::start();
    node.create_projection("p", &declaring(SCRIPT, SUM, BY_SUM))
        .await;
    node.append("cart-2", &[1]).await;
    let then = node.append("cart-1", &[3, 4]).await;
    node.append("cart-1", &[5]).await;

    // A projection that lagged would miss the deleted event itself, and every query would report that.
    let selected = select(&node.client, "p", &large_sums(None)).await;
    selected.expect("the projection has caught up");
    node.run(&["stream", "delete", "cart-2", "--yes"]).exits(0);

    // Only a query that reads the deleted stream notices that its event is missing.
    let projections = node.client.projections();
    for (partition, is_complete) in [(Some("cart-1"), true), (None, false)] {
        let query = projections.query_columns("p", partition, Some(Place::Position(then)));
        let mut replies = query.await.expect("started");
        let mut last = None;
        while let Some(reply) = replies.next().await.expect("folded") {
            last = Some(reply);
        }
        let mut last = last.expect("a reply");
        assert_eq!(last.first_missing == 0, is_complete);
        assert_eq!(last.columns[0].name, "sum");
        assert_eq!(
            Value::from(last.partitions.remove(0).values.remove(0)),
            Value::BigInt(7)
        );
    }
}

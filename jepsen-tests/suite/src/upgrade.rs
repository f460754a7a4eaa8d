//! A rolling upgrade: the nodes are upgraded one at a time, and then the cluster version is raised.
//!
//! All nodes start with the program that `--older` names. Under load, each is shut down gracefully
//! and restarted with the program under test. The first node is rolled back once, as an operator
//! may do until the cluster version is raised. A leader is killed between two upgrades, so that
//! each release both leads and follows the other.

use std::time::Duration;

use annals_checker::Settings;
use annals_checker::history::NodeNumber;
use annals_testbed::nemesis::{self, Move, Target};
use anyhow::{Context as _, Result};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::{self, Harness, Job, READY, Report, Shape};

/// The time limit for a graceful shutdown.
const STOPPED: Duration = Duration::from_secs(30);

pub(crate) async fn run(job: Job, settings: Settings) -> Result<Report> {
    let older = job
        .older
        .as_deref()
        .context("this scenario needs the program of an earlier release: --older PATH")?;
    let older = harness::require_binary(older)?;
    let mut rng = StdRng::seed_from_u64(job.seed);
    let mut harness = Harness::prepare(job, Shape::small()).await?;
    let nodes = harness.testbed.nodes();
    for node in &nodes {
        harness.respec(*node, |spec| spec.binary = Some(older.clone()));
    }
    harness.start_all().await?;
    let load = harness.load(harness.plan());
    for (turn, node) in nodes.iter().enumerate() {
        tokio::time::sleep(Duration::from_millis(rng.random_range(2_000..4_000))).await;
        let mut steps = vec![("upgrade", None)];
        if turn == 0 {
            steps = vec![
                ("upgrade", None),
                ("roll-back", Some(older.clone())),
                ("upgrade", None),
            ];
        }
        for (name, binary) in steps {
            harness.respec(*node, |spec| spec.binary = binary);
            if !restart(&mut harness, *node, name).await? {
                return harness.finish(Some(load), settings).await;
            }
            tokio::time::sleep(Duration::from_millis(rng.random_range(500..2_000))).await;
        }
        let kill = Move::Kill {
            target: Target::Leader,
            down: Duration::from_millis(rng.random_range(0..1_500)),
        };
        harness.note(nemesis::perform(&harness.testbed, &kill, &harness.recorder.clock()).await);
    }
    if harness.heal().await {
        match harness.testbed.raise_cluster_version().await {
            Ok(version) => println!("  cluster version {version} is active"),
            Err(error) => harness.complain(format!(
                "the cluster version cannot be raised after the upgrade: {error:#}"
            )),
        }
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    harness.finish(Some(load), settings).await
}

/// Shuts a node down gracefully and restarts it. Returns false if it does not recover.
async fn restart(harness: &mut Harness, node: NodeNumber, name: &str) -> Result<bool> {
    let start = harness.recorder.now();
    harness.testbed.terminate(node, STOPPED).await?;
    harness.testbed.start_node(node).await?;
    let ready = harness.testbed.wait_ready(node, READY).await;
    harness.noted("F15", name, &[node], start, "");
    if let Err(error) = &ready {
        harness.complain(format!(
            "node {node} did not recover after its {name}: {error:#}"
        ));
    }
    Ok(ready.is_ok())
}
